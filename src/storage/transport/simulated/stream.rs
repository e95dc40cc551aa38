//! The two ends of a stream: what is lost on the way is sent again, and what comes is passed on once and in order.
//!
//! Pieces have numbers. Both ends are fed and answer; when a piece counts as lost is for the connection to say.

use super::super::frame::{Body, Decoder, Violation};
use bytes::Bytes;
use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

/// The end that sends.
#[derive(Default)]
pub(super) struct Outgoing {
    next: u64,
    bytes: usize,
    /// Pieces that the other side may not have, by their numbers, and when each was last sent.
    under_way: VecDeque<(u64, Duration, Bytes)>,
}

impl Outgoing {
    /// A piece is sent for the first time; gives its number.
    pub fn send(&mut self, now: Duration, piece: Bytes) -> u64 {
        let number = self.next;
        self.next += 1;
        self.bytes += piece.len();
        self.under_way.push_back((number, now, piece));
        number
    }

    /// The other side has a piece. Gives when it was last sent, if that was not known before.
    pub fn received(&mut self, number: u64) -> Option<Duration> {
        let at = self.under_way.iter().position(|(under_way, ..)| *under_way == number)?;
        let (_, sent, piece) = self.under_way.remove(at)?;
        self.bytes -= piece.len();
        Some(sent)
    }

    /// What was last sent before a time and has not come: it is sent again now.
    pub fn lost(&mut self, before: Duration, now: Duration) -> Vec<(u64, Bytes)> {
        let lost = self.under_way.iter_mut().filter(|(_, sent, _)| *sent < before);
        lost.map(|(number, sent, piece)| {
            *sent = now;
            (*number, piece.clone())
        })
        .collect()
    }

    /// Bytes that the other side may not have.
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

/// The end that receives.
#[derive(Default)]
pub(super) struct Incoming {
    next: u64,
    /// Pieces that have overtaken others.
    early: BTreeMap<u64, Bytes>,
    decoder: Decoder,
}

impl Incoming {
    /// A piece has come, maybe not for the first time.
    pub fn receive(&mut self, number: u64, piece: Bytes) {
        if number == self.next {
            self.decoder.take(piece);
            self.next += 1;
        } else if number > self.next {
            self.early.insert(number, piece);
        }
        while let Some(piece) = self.early.remove(&self.next) {
            self.decoder.take(piece);
            self.next += 1;
        }
    }

    /// The next frame, as [`Decoder::next`].
    pub fn frame(&mut self) -> Result<Option<Option<Body>>, Violation> {
        self.decoder.next()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::frame::{Cancel, encode};

    fn ids(incoming: &mut Incoming) -> Vec<u64> {
        let next = || incoming.frame().unwrap();
        let id = |body| match body {
            Some(Body::Cancel(Cancel { id })) => id,
            other => panic!("{other:?}"),
        };
        std::iter::from_fn(next).map(id).collect()
    }

    #[test]
    fn what_is_lost_comes_later_and_nothing_comes_twice() {
        let (mut out, mut incoming, at) = (Outgoing::default(), Incoming::default(), Duration::from_millis);
        let pieces: Vec<Bytes> = (0..4).map(|id| encode(Body::Cancel(Cancel { id }))).collect();
        for (number, piece) in (0..).zip(&pieces) {
            assert_eq!(out.send(at(number), piece.clone()), number);
        }
        for number in [0, 2, 2, 0] {
            incoming.receive(number, pieces[number as usize].clone());
        }
        assert_eq!(ids(&mut incoming), [0]);
        assert_eq!((out.received(2), out.received(2), out.received(0)), (Some(at(2)), None, Some(at(0))));
        let lost = out.lost(at(2), at(9));
        assert_eq!(lost, [(1, pieces[1].clone())]);
        assert!(out.lost(at(3), at(9)).is_empty(), "it was sent again just now");
        incoming.receive(1, lost[0].1.clone());
        assert_eq!(ids(&mut incoming), [1, 2]);
        incoming.receive(3, pieces[3].clone());
        assert_eq!(ids(&mut incoming), [3]);
        assert_eq!((out.received(1), out.received(3), out.bytes()), (Some(at(9)), Some(at(3)), 0));
    }
}
