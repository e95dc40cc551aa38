//! The stream from a client, cut into frames.
//!
//! ```text
//! after startup:   +--------+-----------+---------------+      startup packets have no tag:   +-----------+------+
//!                  | tag u8 | length i32| body          |                                     | length i32| body |
//!                  +--------+-----------+---------------+                                     +-----------+------+
//!                             counts itself and the body
//! ```
//!
//! Invariants: a length is checked as soon as its header is there, before a byte of the body is waited for; the buffer
//! grows as bytes arrive and not as a header promises; what a message takes above a connection's small share comes from a
//! budget that all connections of the core have together, and is taken before the message is read, so that whoever has begun
//! can end. Others wait. A message that gets no part is passed over, and its sender told; so is a statement that is longer than the
//! database would run, before it comes. A wrong length or tag cannot be recovered from and ends the connection.
//!
//! Absent: what is in a body. That is [`super::message`].

use super::message::{tag, violation};
use crate::{
    base::{limits, sqlstate::SqlState},
    env::signal::{Signal, Wait},
    error::{Error, Result},
};
use std::{cell::Cell, ops::Range, rc::Rc};

/// A buffer's first size; most clients never need more.
const SMALL_BYTES: usize = 8 << 10;
/// A buffer may be this large without asking the budget, and is cut back to it when it is empty.
const FREE_BYTES: usize = 64 << 10;
/// Longest message of the kinds that carry only a name or nothing, as in PostgreSQL.
const SHORT_MESSAGE_BYTES_MAX: usize = 10_000;
/// Longest SASL message. Those of SCRAM have about 150 bytes.
const SASL_BYTES_MAX: usize = 1024;
/// Bytes of a frame's tag and length.
pub const HEADER_BYTES: usize = 5;

/// What all connections of a core may hold in large messages.
pub struct Budget {
    used_bytes: Cell<usize>,
    bytes_max: usize,
    /// Longer statements are of no use.
    text_bytes_max: usize,
    /// Set when some are given back.
    freed: Signal,
}

impl Budget {
    /// A budget; longer messages are refused, and so are longer statements.
    pub fn new(bytes_max: usize, text_bytes_max: usize) -> Budget {
        Budget { used_bytes: Cell::new(0), bytes_max, text_bytes_max, freed: Signal::new() }
    }

    /// Bytes taken now.
    pub fn used_bytes(&self) -> usize {
        self.used_bytes.get()
    }

    fn change(&self, from: usize, to: usize) -> bool {
        let used = self.used_bytes.get() - from + to;
        if to > from && used > self.bytes_max {
            return false;
        }
        self.used_bytes.set(used);
        if to < from {
            self.freed.set();
        }
        true
    }

    /// Whether others may have to wait for what is held.
    pub fn is_tight(&self) -> bool {
        2 * self.used_bytes.get() > self.bytes_max
    }

    /// Waits until some are given back.
    pub fn freed(&self) -> Wait {
        self.freed.wait()
    }

    /// A message has waited for others for too long.
    pub fn used_up(&self) -> Error {
        Error::new(SqlState::OUT_OF_MEMORY, "out of memory for messages from clients")
            .with_detail(format!("Messages of others hold {} of {} bytes.", self.used_bytes(), self.bytes_max))
            .with_hint("Send smaller messages, fewer at a time, or give the node more memory (--memory).")
    }

    /// Why a message can never be taken, if it cannot.
    fn check(&self, tag: u8, bytes: usize) -> Result<()> {
        let text_bytes = match tag {
            tag::QUERY => bytes.saturating_sub(HEADER_BYTES + 1),
            // Beside the text it names the types of its parameters.
            tag::PARSE => bytes.saturating_sub(HEADER_BYTES + 4 + 4 * limits::PARAMETERS_MAX),
            _ => 0,
        };
        let (what, detail) = if text_bytes > self.text_bytes_max {
            ("statement", format!("Its cores have memory to run statements of up to {} bytes.", self.text_bytes_max))
        } else if bytes.saturating_sub(FREE_BYTES) > self.bytes_max {
            ("message", format!("Messages to one of its cores may have {} bytes together.", self.bytes_max))
        } else {
            return Ok(());
        };
        let message = format!("a {what} of {} bytes is too long for this node", bytes - HEADER_BYTES);
        Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
            .with_detail(detail)
            .with_hint("Use COPY, send fewer rows at a time, or give the node more memory (--memory)."))
    }
}

/// A whole message in the buffer. Good until the next call of `Input::space` or `Input::spare`.
#[derive(Clone, Debug)]
pub struct Frame {
    pub tag: u8,
    body: Range<usize>,
    /// Why it was passed over.
    refused: Option<Error>,
}

/// A message that is passed over as it comes.
struct Refused {
    tag: u8,
    left_bytes: usize,
    error: Error,
}

/// Bytes that came and are not used yet: `buffer[start..end]`.
pub struct Input {
    buffer: Vec<u8>,
    start: usize,
    end: usize,
    refused: Option<Refused>,
    /// How much of `budget` this buffer holds.
    charged_bytes: usize,
    budget: Rc<Budget>,
}

impl Input {
    /// An empty buffer.
    pub fn new(budget: Rc<Budget>) -> Input {
        Input { buffer: vec![0; SMALL_BYTES], start: 0, end: 0, refused: None, charged_bytes: 0, budget }
    }

    /// Whether nothing is buffered, not even part of a message.
    pub fn is_empty(&self) -> bool {
        self.start == self.end
    }

    /// Whether it has a part of the budget.
    pub fn holds_memory(&self) -> bool {
        self.charged_bytes > 0
    }

    /// The bytes that a startup packet is read from.
    fn pending(&self) -> &[u8] {
        &self.buffer[self.start..self.end]
    }

    /// The body of a frame just taken, or why there is none.
    #[inline]
    pub fn body(&self, frame: &Frame) -> Result<&[u8]> {
        match &frame.refused {
            Some(error) => Err(error.clone()),
            None => Ok(&self.buffer[frame.body.clone()]),
        }
    }

    /// Tag and full size of the next message, once its header is there. An error is fatal.
    fn header(&self) -> Result<Option<(u8, usize)>> {
        if self.refused.is_some() {
            return Ok(None);
        }
        let Some((header, _)) = self.pending().split_first_chunk::<HEADER_BYTES>() else {
            return match self.pending().first() {
                Some(&tag) => message_bytes_max(tag).map(|_| None),
                None => Ok(None),
            };
        };
        let [tag, length @ ..] = *header;
        let bytes_max = message_bytes_max(tag)?;
        let length = i32::from_be_bytes(length);
        match usize::try_from(length) {
            Ok(bytes) if (4..=bytes_max).contains(&bytes) => Ok(Some((tag, bytes + 1))),
            _ => Err(violation(format!("invalid message length {length} for message type {:?}", char::from(tag)))
                .with_hint(format!("Messages of this type have 4 to {bytes_max} bytes."))),
        }
    }

    /// Takes the next message if all of it is here. An error is fatal.
    pub fn take_frame(&mut self) -> Result<Option<Frame>> {
        if let Some(refused) = &mut self.refused {
            let bytes = refused.left_bytes.min(self.end - self.start);
            refused.left_bytes -= bytes;
            self.start += bytes;
            let passed = self.refused.take_if(|refused| refused.left_bytes == 0);
            let body = self.start..self.start;
            return Ok(passed.map(|Refused { tag, error, .. }| Frame { tag, body, refused: Some(error) }));
        }
        match self.take_whole() {
            None if !self.is_empty() => self.header().map(|_| None),
            frame => Ok(frame),
        }
    }

    /// The same without the errors and the refused messages, which it leaves to [`Input::take_frame`].
    #[inline]
    pub fn take_whole(&mut self) -> Option<Frame> {
        let (tag, bytes) = self.whole()?;
        let body = self.start + HEADER_BYTES..self.start + bytes;
        self.start += bytes;
        Some(Frame { tag, body, refused: None })
    }

    /// Tag and full size of the next message, if all of it is here and its header is valid.
    #[inline]
    fn whole(&self) -> Option<(u8, usize)> {
        let pending = self.pending();
        let &[tag, length @ ..] = pending.first_chunk::<HEADER_BYTES>()?;
        let length = u32::from_be_bytes(length) as usize;
        let is_whole = (4..pending.len()).contains(&length) && length <= length_max(tag)? && self.refused.is_none();
        is_whole.then(|| (tag, length + 1))
    }

    /// Takes the next message's part of the budget, if it is a long one; `false` if others have it now. One that could never fit
    /// is refused. An error is fatal.
    pub fn reserve(&mut self) -> Result<bool> {
        let Some((tag, bytes)) = self.header()? else { return Ok(true) };
        let charge = bytes.saturating_sub(FREE_BYTES);
        if let Err(error) = self.budget.check(tag, bytes) {
            self.refuse(error);
        } else if charge > self.charged_bytes {
            if !self.budget.change(self.charged_bytes, charge) {
                return Ok(false);
            }
            self.charged_bytes = charge;
        }
        Ok(true)
    }

    /// Passes the next message over as it comes. Whoever asks for its body gets the error.
    pub fn refuse(&mut self, error: Error) {
        if let Ok(Some((tag, left_bytes))) = self.header() {
            self.refused = Some(Refused { tag, left_bytes, error });
        }
    }

    /// The tag of the next message, if all of it is here.
    #[inline]
    pub fn next_tag(&self) -> Option<u8> {
        self.whole().map(|(tag, _)| tag)
    }

    /// The messages that are not taken yet, of which the last may be incomplete.
    #[inline]
    pub fn unread(&self) -> &[u8] {
        if self.refused.is_some() { &[] } else { self.pending() }
    }

    /// Takes whole messages of this total length, which the caller has read from [`Input::unread`].
    #[inline]
    pub fn skip(&mut self, bytes: usize) {
        debug_assert!(bytes <= self.unread().len());
        self.start += bytes;
    }

    /// The tag and the body of each whole message that is here and not taken yet. Their lengths are checked when they are taken.
    pub fn waiting(&self) -> impl Iterator<Item = (u8, &[u8])> {
        let mut rest = self.unread();
        std::iter::from_fn(move || {
            let (&[tag, length @ ..], after) = rest.split_first_chunk::<HEADER_BYTES>()?;
            let bytes = usize::try_from(i32::from_be_bytes(length)).ok()?.checked_sub(4)?;
            let (body, after) = after.split_at_checked(bytes)?;
            rest = after;
            Some((tag, body))
        })
    }

    /// Takes the messages that follow `frame` and have its tag, and joins their bodies to its body, in place.
    pub fn join(&mut self, mut frame: Frame) -> Result<Frame> {
        while let Some((tag, bytes)) = self.header()? {
            if tag != frame.tag || self.end - self.start < bytes {
                break;
            }
            let body = self.start + HEADER_BYTES..self.start + bytes;
            let length = body.len();
            self.start = body.end;
            self.buffer.copy_within(body, frame.body.end);
            frame.body.end += length;
        }
        Ok(frame)
    }

    /// Takes a startup packet's body if all of it is here. An error is fatal.
    pub fn take_startup(&mut self) -> Result<Option<&[u8]>> {
        let Some((length, _)) = self.pending().split_first_chunk::<4>() else { return Ok(None) };
        let length = i32::from_be_bytes(*length);
        let bytes = match usize::try_from(length) {
            Ok(bytes) if (8..=limits::STARTUP_BYTES_MAX).contains(&bytes) => bytes,
            _ => {
                return Err(violation(format!("invalid length of startup packet: {length}"))
                    .with_hint("This port speaks PostgreSQL's frontend/backend protocol, version 3."));
            }
        };
        if self.end - self.start < bytes {
            return Ok(None);
        }
        let body = self.start + 4..self.start + bytes;
        self.start += bytes;
        Ok(Some(&self.buffer[body]))
    }

    /// Takes a SASL response's body if all of it is here. Any other message is a fatal error.
    pub fn take_sasl(&mut self) -> Result<Option<Vec<u8>>> {
        let Some((&[tag, length @ ..], rest)) = self.pending().split_first_chunk::<HEADER_BYTES>() else {
            return Ok(None);
        };
        if tag != b'p' {
            return Err(violation(format!("expected SASL response, got message type {tag}")));
        }
        let length = i32::from_be_bytes(length);
        let Ok(bytes @ 4..=SASL_BYTES_MAX) = usize::try_from(length) else {
            return Err(violation(format!("invalid length of SASL response: {length}")));
        };
        let body = rest.get(..bytes - 4).map(<[u8]>::to_vec);
        self.start += if body.is_some() { bytes + 1 } else { 0 };
        Ok(body)
    }

    /// Room that is there anyway, perhaps none. What was taken before is gone.
    pub fn spare(&mut self) -> &mut [u8] {
        if self.is_empty() {
            (self.start, self.end) = (0, 0);
        }
        &mut self.buffer[self.end..]
    }

    /// Gives the memory of a long message back, unless more is there already. What was taken before is gone.
    #[inline]
    pub fn trim(&mut self) {
        if self.is_empty() && (self.charged_bytes > 0 || self.buffer.len() > FREE_BYTES) {
            (self.start, self.end) = (0, 0);
            self.buffer.truncate(FREE_BYTES);
            self.buffer.shrink_to_fit();
            self.budget.change(self.charged_bytes, 0);
            self.charged_bytes = 0;
        }
    }

    /// Room for the next read, never empty. What was taken before is gone. For a long message, [`Input::reserve`] comes first.
    pub fn space(&mut self) -> &mut [u8] {
        if self.is_empty() {
            let was_full = self.end == self.buffer.len();
            self.trim();
            (self.start, self.end) = (0, 0);
            if was_full && self.buffer.len() < FREE_BYTES {
                self.buffer.resize(FREE_BYTES, 0);
            }
        } else if self.buffer.len() - self.end < SMALL_BYTES / 2 {
            self.make_room();
        }
        &mut self.buffer[self.end..]
    }

    /// Moves what is there to the front, or doubles the buffer up to what the message needs.
    fn make_room(&mut self) {
        let held = self.end - self.start;
        self.buffer.copy_within(self.start..self.end, 0);
        (self.start, self.end) = (0, held);
        if self.buffer.len() - held < self.buffer.len() / 2 {
            let needed = self.header().ok().flatten().map_or(0, |(_, bytes)| bytes);
            let bytes =
                if needed > self.buffer.len() { (self.buffer.len() * 2).min(needed) } else { self.buffer.len() };
            self.buffer.resize(bytes.max(held + SMALL_BYTES), 0);
        }
    }

    /// Says how much of [`Input::space`] was filled.
    pub fn filled(&mut self, bytes: usize) {
        self.end = (self.end + bytes).min(self.buffer.len());
    }
}

impl Drop for Input {
    fn drop(&mut self) {
        self.budget.change(self.charged_bytes, 0);
    }
}

/// The longest length that a message of a type may have; an unknown type is a fatal error.
fn message_bytes_max(tag: u8) -> Result<usize> {
    length_max(tag).ok_or_else(|| violation(format!("invalid frontend message type {tag}")))
}

#[inline]
fn length_max(tag: u8) -> Option<usize> {
    match tag {
        tag::QUERY | tag::PARSE | tag::BIND | tag::COPY_DATA | tag::FUNCTION_CALL => Some(limits::MESSAGE_BYTES_MAX),
        tag::DESCRIBE | tag::EXECUTE | tag::CLOSE | tag::FLUSH | tag::SYNC | tag::TERMINATE => {
            Some(SHORT_MESSAGE_BYTES_MAX)
        }
        tag::COPY_DONE | tag::COPY_FAIL => Some(SHORT_MESSAGE_BYTES_MAX),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn push(input: &mut Input, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            // An error comes again when the frame is taken.
            let _ = input.reserve();
            let space = input.space();
            let count = space.len().min(bytes.len());
            space[..count].copy_from_slice(&bytes[..count]);
            input.filled(count);
            bytes = &bytes[count..];
        }
    }

    #[test]
    fn a_promised_length_allocates_nothing_and_a_large_message_is_given_back() {
        let budget = Rc::new(Budget::new(32 << 20, usize::MAX));
        let mut input = Input::new(budget.clone());
        let length = 32 << 20;
        push(&mut input, b"Q");
        push(&mut input, &i32::to_be_bytes(length));
        assert!(input.take_frame().unwrap().is_none());
        assert!(input.buffer.len() <= FREE_BYTES);
        push(&mut input, &vec![b'x'; length as usize - 4]);
        let frame = input.take_frame().unwrap().unwrap();
        assert_eq!(input.body(&frame).unwrap().len(), length as usize - 4);
        assert_eq!(budget.used_bytes(), length as usize + 1 - FREE_BYTES);
        input.space();
        assert_eq!((budget.used_bytes(), input.buffer.len()), (0, FREE_BYTES));
    }

    #[test]
    fn lengths_and_tags_that_cannot_be_are_refused_before_the_body_comes() {
        let cases: [(u8, i32); 8] =
            [(b'Q', 0), (b'Q', 3), (b'Q', -1), (b'Q', i32::MIN), (b'P', i32::MAX), (b'S', 10_001), (b'p', 8), (0, 4)];
        for (tag, length) in cases {
            let mut input = Input::new(Rc::new(Budget::new(0, usize::MAX)));
            push(&mut input, &[tag]);
            push(&mut input, &length.to_be_bytes());
            assert_eq!(input.take_frame().unwrap_err().state(), SqlState::PROTOCOL_VIOLATION, "{tag} {length}");
        }
    }

    #[test]
    fn the_budget_is_taken_before_a_long_message_comes_and_given_back() {
        let budget = Rc::new(Budget::new(1 << 20, usize::MAX));
        let begin = |bytes: i32| {
            let mut input = Input::new(budget.clone());
            push(&mut input, &[&b"Q"[..], &bytes.to_be_bytes()].concat());
            input
        };
        let (mut first, mut second) = (begin(700 << 10), begin(700 << 10));
        assert!(first.reserve().unwrap());
        assert!(!second.reserve().unwrap());
        drop(first);
        assert!(second.reserve().unwrap());
        drop(second);
        assert_eq!(budget.used_bytes(), 0);
        // What could never fit is passed over, and only that.
        let mut third = begin(2 << 20);
        assert!(third.reserve().unwrap());
        let body = vec![b'x'; (2 << 20) - 4];
        for piece in body.chunks(50_000) {
            assert!(third.take_frame().unwrap().is_none());
            push(&mut third, piece);
        }
        push(&mut third, b"S\0\0\0\x04");
        let frame = third.take_frame().unwrap().unwrap();
        assert_eq!((frame.tag, third.body(&frame).unwrap_err().state()), (b'Q', SqlState::PROGRAM_LIMIT_EXCEEDED));
        assert_eq!(third.next_tag(), Some(b'S'));
        assert!(budget.used_bytes() == 0 && third.buffer.len() <= FREE_BYTES);
    }

    #[test]
    fn copy_data_in_a_row_is_joined() {
        let mut input = Input::new(Rc::new(Budget::new(0, usize::MAX)));
        push(&mut input, b"d\0\0\0\x06abd\0\0\0\x04d\0\0\0\x07cdec\0\0\0\x04");
        let frame = input.take_frame().unwrap().unwrap();
        let frame = input.join(frame).unwrap();
        assert_eq!(input.body(&frame).unwrap(), b"abcde");
        assert_eq!(input.next_tag(), Some(b'c'));
    }
}
