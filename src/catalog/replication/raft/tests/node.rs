//! A replica with a disk and a state, as a driver would keep them: writes become durable when the simulation says so, and
//! a crash loses those that are not.

use super::super::{Duties, Entry, EntryId, Group, GroupId, Index, Membership, Message, Options, Payload, ReplicaId};
use super::super::{ReadReady, Snapshot, Stored, Write};
use super::checks::Checks;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

pub const GROUP: GroupId = GroupId(1);

/// What a state machine has taken in: the commands in order, each with its entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct State {
    pub applied: Index,
    pub commands: Vec<(EntryId, Vec<u8>)>,
}

impl State {
    fn apply(&mut self, entry: &Entry) {
        self.applied = entry.id.index;
        if let Payload::Command(bytes) = &entry.payload {
            self.commands.push((entry.id, bytes.to_vec()));
        }
    }
}

pub struct Node {
    pub id: ReplicaId,
    /// `None`: it is down.
    pub group: Option<Group>,
    options: Arc<Options>,
    /// What a crash leaves.
    pub stored: Stored,
    stored_state: State,
    /// Writes that are not durable, oldest first.
    pub writes: VecDeque<Write>,
    pub state: State,
    to_apply: VecDeque<Entry>,
    /// Reads under way: what was committed when they began.
    pub reads: BTreeMap<u64, Index>,
    /// Reads whose index is known, and not applied yet.
    ready: Vec<ReadReady>,
    pub outbox: Vec<Message>,
    /// Snapshots that others want.
    pub wanted: Vec<ReplicaId>,
    duties: Duties,
}

impl Node {
    pub fn new(id: ReplicaId, options: Arc<Options>, members: Arc<Membership>, seed: u64) -> Node {
        let stored = Stored { membership: members, ..Stored::default() };
        let mut node = Node {
            id,
            group: None,
            options,
            stored,
            stored_state: State::default(),
            writes: VecDeque::new(),
            state: State::default(),
            to_apply: VecDeque::new(),
            reads: BTreeMap::new(),
            ready: Vec::new(),
            outbox: Vec::new(),
            wanted: Vec::new(),
            duties: Duties::default(),
        };
        node.start(seed);
        node
    }

    pub fn start(&mut self, seed: u64) {
        self.state = self.stored_state.clone();
        let stored = Stored { applied: self.state.applied, ..self.stored.clone() };
        self.group = Some(Group::new(self.options.clone(), GROUP, self.id, seed, stored).unwrap());
    }

    /// Stops at once. Of the writes under way, the first `kept` had made it.
    pub fn crash(&mut self, kept: usize, snapshots: &[State]) {
        for _ in 0..kept.min(self.writes.len()) {
            self.keep_write(snapshots);
        }
        self.group = None;
        self.writes.clear();
        self.to_apply.clear();
        self.reads.clear();
        self.ready.clear();
        self.outbox.clear();
        self.wanted.clear();
    }

    fn keep_write(&mut self, snapshots: &[State]) -> Option<Write> {
        let write = self.writes.pop_front()?;
        self.stored.record(&write);
        if let Some(snapshot) = &write.snapshot {
            self.stored_state = snapshots[snapshot.handle as usize].clone();
        }
        Some(write)
    }

    /// The oldest write becomes durable.
    pub fn sync(&mut self, snapshots: &[State]) {
        let Some(write) = self.keep_write(snapshots) else { return };
        if write.snapshot.is_some() {
            self.state = self.stored_state.clone();
            self.to_apply.clear();
        }
        self.group.as_mut().unwrap().persisted(write.number);
    }

    /// Applies up to so many entries.
    pub fn apply(&mut self, count: usize) {
        for _ in 0..count {
            let Some(entry) = self.to_apply.pop_front() else { break };
            self.state.apply(&entry);
        }
        let Some(group) = &mut self.group else { return };
        group.applied(self.state.applied);
    }

    /// Keeps the state, and lets go of the log up to some places before it.
    pub fn flush(&mut self, behind: u64) {
        let group = self.group.as_mut().unwrap();
        self.stored_state = self.state.clone();
        let compacted = group.compact(Index(self.state.applied.0.saturating_sub(behind)));
        if let Some((base, membership)) = compacted
            && base.index > self.stored.base.index
        {
            self.stored.entries.retain(|entry| entry.id.index > base.index);
            (self.stored.base, self.stored.membership) = (base, membership);
        }
    }

    /// Takes duties and carries out those that need no decision.
    pub fn work(&mut self, checks: &mut Checks) -> Result<(), String> {
        let Some(group) = &mut self.group else { return Ok(()) };
        let mut duties = std::mem::take(&mut self.duties);
        if group.take(&mut duties) {
            for event in &duties.events {
                checks.event(self.id, event, group)?;
            }
            checks.look(self.id, group)?;
            self.outbox.append(&mut duties.messages);
            self.writes.extend(duties.write.take());
            for entry in &duties.apply {
                checks.applied(self.id, entry)?;
            }
            self.to_apply.extend(duties.apply.drain(..));
            self.ready.append(&mut duties.reads);
            self.reads.retain(|context, _| !duties.reads_failed.contains(context));
            self.wanted.append(&mut duties.snapshots_wanted);
        }
        duties.clear();
        self.duties = duties;
        self.finish_reads(checks)
    }

    fn finish_reads(&mut self, checks: &mut Checks) -> Result<(), String> {
        let mut failure = Ok(());
        let (applied, reads) = (self.state.applied, &mut self.reads);
        self.ready.retain(|ready| {
            if ready.index > applied {
                return true;
            }
            if let Some(floor) = reads.remove(&ready.context)
                && failure.is_ok()
            {
                failure = checks.read(ready.index, floor);
            }
            false
        });
        failure
    }

    /// Makes a snapshot of the state for somebody.
    pub fn make_snapshot(&mut self, to: ReplicaId, snapshots: &mut Vec<State>) -> Option<Snapshot> {
        let group = self.group.as_mut()?;
        let snapshot = group.describe_snapshot(to, snapshots.len() as u64)?;
        group.send_snapshot(to, snapshot.clone());
        assert_eq!(snapshot.id.index, self.state.applied, "a snapshot is of what was applied");
        snapshots.push(self.state.clone());
        Some(snapshot)
    }
}
