//! What a leader knows of one follower, and how much it may send to it.
//!
//! ```text
//! Probe      one append at a time, until the place is found where the logs agree
//! Replicate  appends go out before earlier ones are acknowledged, within a window of count and bytes
//! Snapshot   nothing, until a snapshot has arrived or failed
//! ```

use super::entry::{Index, ReplicaId};
use std::collections::VecDeque;

/// How entries are sent to a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flow {
    /// `waiting`: one append is out, and nobody has answered since.
    Probe {
        waiting: bool,
    },
    Replicate,
    /// One up to this entry was sent; 0 while the driver makes it.
    Snapshot(Index),
}

/// See the module.
#[derive(Debug)]
pub(super) struct Progress {
    pub id: ReplicaId,
    /// Its log is known to agree with the leader's, durably, up to here.
    pub matched: Index,
    /// The next entry to send.
    pub next: Index,
    pub flow: Flow,
    /// Heard of since the leader last counted its followers.
    pub recently_active: bool,
    /// Not heard of between the last two times that the leader counted: nothing is kept for it.
    pub is_away: bool,
    /// The last entry that the snapshot on its way to it has.
    described: Index,
    /// The latest round of heartbeats that it answered.
    pub round: u64,
    /// It was among the first majority to answer since heartbeats last went to all.
    pub is_quick: bool,
    /// Since the last tick, an append has followed its answer to a heartbeat.
    pub is_probed: bool,
    /// The others have been a quicker majority without it (`spare.rs`).
    pub is_spare: bool,
    window: Window,
}

/// Appends on their way: the last index of each, and its bytes.
#[derive(Debug, Default)]
struct Window {
    appends: VecDeque<(Index, usize)>,
    bytes: usize,
}

impl Progress {
    pub fn new(id: ReplicaId, next: Index) -> Progress {
        Progress {
            id,
            matched: Index(0),
            next,
            flow: Flow::Probe { waiting: false },
            recently_active: true,
            is_away: false,
            described: Index(u64::MAX),
            round: 0,
            is_quick: false,
            is_probed: false,
            is_spare: false,
            window: Window::default(),
        }
    }

    fn enter(&mut self, flow: Flow) {
        self.flow = flow;
        self.window.appends.clear();
        self.window.bytes = 0;
    }

    /// Whether an append may go to it.
    pub fn may_send(&self, appends_max: usize, bytes_max: usize) -> bool {
        match self.flow {
            Flow::Probe { waiting } => !waiting,
            Flow::Replicate => self.window.appends.len() < appends_max && self.window.bytes < bytes_max,
            Flow::Snapshot(_) => false,
        }
    }

    /// An append with entries up to `last` was sent; without any, if that is what `next` has.
    pub fn sent(&mut self, last: Index, bytes: usize) {
        match &mut self.flow {
            Flow::Probe { waiting } => *waiting = true,
            Flow::Replicate if last >= self.next => {
                self.next = last.next();
                self.window.appends.push_back((last, bytes));
                self.window.bytes += bytes;
            }
            Flow::Replicate | Flow::Snapshot(_) => {}
        }
    }

    /// It has everything up to `last`. Tells whether this is news.
    pub fn accepted(&mut self, last: Index) -> bool {
        let news = last > self.matched;
        self.matched = self.matched.max(last);
        self.next = self.next.max(last.next());
        match self.flow {
            Flow::Probe { .. } if self.matched == last => self.enter(Flow::Replicate),
            Flow::Snapshot(index) if index > Index(0) && self.matched >= index => self.enter(Flow::Replicate),
            _ => self.free_to(last),
        }
        news
    }

    fn free_to(&mut self, last: Index) {
        while let Some((index, bytes)) = self.window.appends.front()
            && *index <= last
        {
            self.window.bytes -= bytes;
            self.window.appends.pop_front();
        }
    }

    /// It does not have `previous`; the logs may agree at `hint`. Tells whether this is news and not a late message.
    pub fn refused(&mut self, previous: Index, hint: Index) -> bool {
        match self.flow {
            Flow::Replicate if previous > self.matched => {
                self.next = self.matched.next();
                self.enter(Flow::Probe { waiting: false });
            }
            Flow::Probe { .. } if self.next.previous() == previous => {
                self.next = previous.min(hint.next()).max(self.matched.next());
                self.flow = Flow::Probe { waiting: false };
            }
            _ => return false,
        }
        true
    }

    /// It answered a heartbeat, so a probe that got no answer may have been lost, and so may a full window.
    pub fn answered(&mut self, appends_max: usize, bytes_max: usize) {
        if let Flow::Probe { waiting } = &mut self.flow {
            *waiting = false;
        }
        // Room for one: the next append shows what is missing.
        if !self.may_send(appends_max, bytes_max)
            && let Some((_, bytes)) = self.window.appends.pop_front()
        {
            self.window.bytes -= bytes;
        }
    }

    /// It has said something.
    pub fn heard(&mut self) {
        (self.recently_active, self.is_away) = (true, false);
    }

    /// The leader has counted who is there.
    pub fn begin_check(&mut self) {
        self.is_away = !self.recently_active;
        self.recently_active = false;
    }

    /// It may need entries behind this.
    pub fn needs_from(&self) -> Index {
        match self.flow {
            Flow::Probe { .. } => self.next.previous(),
            Flow::Replicate => self.matched,
            Flow::Snapshot(_) => self.described,
        }
    }

    /// A snapshot up to `index` is being made for it.
    pub fn snapshot_described(&mut self, index: Index) {
        self.described = index;
    }

    /// What it needs is no longer in the log.
    pub fn want_snapshot(&mut self) {
        self.described = Index(u64::MAX);
        self.enter(Flow::Snapshot(Index(0)));
    }

    /// A snapshot up to `index` is on its way.
    pub fn snapshot_sent(&mut self, index: Index) {
        self.enter(Flow::Snapshot(index));
    }

    /// The snapshot has arrived, or failed; it shows by a probe.
    pub fn snapshot_done(&mut self, arrived: bool) {
        if let Flow::Snapshot(index) = self.flow {
            let from = if arrived { index.max(self.matched) } else { self.matched };
            self.next = from.next();
            // After a success the acknowledgement is on its way: wait for it, or for the next heartbeat.
            self.enter(Flow::Probe { waiting: arrived });
        }
    }

    /// Gives memory back that is not in use.
    pub fn release_memory(&mut self) {
        self.window.appends.shrink_to_fit();
    }
}
