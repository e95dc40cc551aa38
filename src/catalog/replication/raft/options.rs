//! What a driver may choose, the same for all groups of a node.

use crate::base::limits;
use crate::error::{Error, Result};

/// See the module. Times are in ticks.
#[derive(Clone, Debug)]
pub struct Options {
    /// A follower that hears nothing for so long, and up to as long again, stands for election.
    pub election_ticks: u32,
    /// A leader that is awake sends heartbeats this often.
    pub heartbeat_ticks: u32,
    /// Ask whether an election would be won before calling one, so that a replica that was cut off disturbs nobody.
    pub pre_vote: bool,
    /// A leader that does not hear from a majority within an election timeout steps down, and followers that hear from
    /// a leader refuse to elect another.
    pub check_quorum: bool,
    /// Answer reads without a round of messages while a majority has promised not to elect anybody else. This rests on
    /// clocks: whoever reads must ask [`super::Group::lease_holds`] again after reading. Needs `check_quorum`.
    pub lease_reads: bool,
    /// A round of reads asks only the majority that answered the last heartbeats first. If one of these fails, the reads wait for
    /// the next heartbeats or for [`super::Group::widen_round`]. A follower is probed for lost appends once a tick at most.
    pub narrow_rounds: bool,
    /// A leader is busy if in about two ticks so many of its writes began before the previous one was committed. It then sends entries
    /// at once only to a majority, and to the others at the next tick or [`super::Group::release_deferred_appends`].
    pub busy_overlaps: Option<u32>,
    /// A group that had nothing to do for so long sleeps; 0: never.
    pub sleep_ticks: u32,
    /// Tell followers at once that entries are committed, and not with the next append or heartbeat.
    pub announce_commits: bool,
    /// Appends tell of commits up to a multiple of this, and heartbeats of the rest: followers then apply so many at once.
    pub commit_stride: u64,
    /// Bytes of entries in one append; one entry goes even if it is larger.
    pub append_bytes_max: usize,
    /// Appends on their way to one follower.
    pub inflight_appends_max: usize,
    /// Bytes of entries on their way to one follower.
    pub inflight_bytes_max: usize,
    /// Bytes of committed entries given out at once; one entry goes even if it is larger.
    pub apply_bytes_max: usize,
    /// Bytes of entries that are not committed; beyond it a leader refuses proposals.
    pub uncommitted_bytes_max: usize,
    /// Bytes of entries in memory; beyond it applied ones are let go, and who still needs them gets a snapshot. For followers
    /// that are there and lag behind, a leader keeps a few times as much.
    pub log_bytes_max: usize,
    /// The same for entries that all replicas have. What is let go of soon is used again while it is in the processor's caches.
    pub spread_bytes_max: usize,
    /// Reads that wait for their round; further ones are refused.
    pub reads_waiting_max: usize,
    /// A rule that is left out, to show that the checks in `tests` find out.
    #[doc(hidden)]
    pub broken: Option<Broken>,
}

/// Rules that a control leaves out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Broken {
    /// A vote is given, and forgotten by a crash.
    VotesNotPersisted,
    /// An entry of an earlier term counts as committed once a majority has it.
    CommitOfEarlierTerm,
    /// A leader answers reads without asking whether it still is one.
    ReadWithoutQuorum,
    /// An append is acknowledged before it is durable.
    AckBeforeDurable,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            election_ticks: 10,
            heartbeat_ticks: 2,
            pre_vote: true,
            check_quorum: true,
            lease_reads: false,
            narrow_rounds: false,
            busy_overlaps: None,
            sleep_ticks: 10,
            announce_commits: true,
            commit_stride: 1,
            append_bytes_max: 256 << 10,
            inflight_appends_max: 64,
            inflight_bytes_max: 4 << 20,
            apply_bytes_max: 1 << 20,
            uncommitted_bytes_max: 16 << 20,
            log_bytes_max: 16 << 20,
            spread_bytes_max: 8 << 10,
            reads_waiting_max: 4096,
            broken: None,
        }
    }
}

impl Options {
    /// Whether they make sense together.
    pub fn check(&self) -> Result<()> {
        let wrong = |what: &str| Err(Error::internal(format!("raft options: {what}")));
        if self.heartbeat_ticks == 0 || self.election_ticks <= self.heartbeat_ticks {
            return wrong("an election timeout must be longer than the time between heartbeats");
        }
        if self.lease_reads && !self.check_quorum {
            return wrong("a lease needs followers that refuse to elect another leader");
        }
        if self.append_bytes_max == 0 || self.append_bytes_max > limits::RAFT_APPEND_BYTES_MAX {
            return wrong("an append is larger than a message may be");
        }
        if self.inflight_appends_max == 0 || self.inflight_bytes_max < self.append_bytes_max {
            return wrong("one append must fit into what may be on its way");
        }
        if self.commit_stride == 0
            || self.apply_bytes_max == 0
            || self.uncommitted_bytes_max == 0
            || self.log_bytes_max == 0
        {
            return wrong("a bound is zero");
        }
        if self.uncommitted_bytes_max > limits::LOG_RECORD_BYTES_MAX / 2 {
            return wrong("what is not committed must fit into one record of the log");
        }
        Ok(())
    }

    /// The simulator links this crate without `cfg(test)`, so debug assertions also mark a test build.
    pub(super) fn is_broken(&self, rule: Broken) -> bool {
        cfg!(any(test, debug_assertions)) && self.broken == Some(rule)
    }
}
