//! The promises of Raft, checked from outside after every step. Checks draw no random numbers and change nothing.

use super::super::{Entry, EntryId, Event, Group, Index, Payload, ReplicaId, Term};
use std::collections::BTreeMap;

/// What is known of all replicas together.
#[derive(Default)]
pub struct Checks {
    leaders: BTreeMap<Term, ReplicaId>,
    /// Every entry that was ever in a log: what it carries, and the term of the one before.
    entries: BTreeMap<EntryId, (Payload, Option<Term>)>,
    /// What is committed, in order, with the term in which that was first known.
    committed: Vec<(EntryId, Term)>,
    /// Per replica, up to where its commits were looked at.
    seen: BTreeMap<ReplicaId, Index>,
    /// What the last reads saw.
    read: Index,
    /// How often something of note came about, to show that runs are not empty.
    pub elections: usize,
    pub reads: usize,
    pub snapshots: usize,
    pub changes: usize,
}

impl Checks {
    /// How far anybody knows the log to be committed.
    pub fn committed(&self) -> Index {
        Index(self.committed.len() as u64)
    }

    /// What a read that begins now must see: all that is committed anywhere, for somebody may have been told.
    pub fn read_floor(&self) -> Index {
        self.committed().max(self.read)
    }

    /// Linearizability: a read sees what was there when it began.
    pub fn read(&mut self, index: Index, floor: Index) -> Result<(), String> {
        self.reads += 1;
        self.read = self.read.max(index);
        if index < floor {
            return Err(format!("a read saw {} when {} was committed before it began", index.0, floor.0));
        }
        Ok(())
    }

    pub fn event(&mut self, id: ReplicaId, event: &Event, group: &Group) -> Result<(), String> {
        match event {
            Event::BecameLeader { term, .. } => {
                self.elections += 1;
                let leader = *self.leaders.entry(*term).or_insert(id);
                if leader != id {
                    return Err(format!("election safety: {leader} and {id} lead term {}", term.0));
                }
                self.is_complete(id, *term, group)
            }
            Event::Contradiction { index } => Err(format!("{id} was asked to cut off committed {}", index.0)),
            Event::LostEntries { index } => Err(format!("{id} has lost acknowledged entries up to {}", index.0)),
            Event::MembershipChanged(_) => {
                self.changes += 1;
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Leader completeness: what was committed in earlier terms is in the log.
    fn is_complete(&self, id: ReplicaId, term: Term, group: &Group) -> Result<(), String> {
        let log = &group.core.log;
        for (entry, committed_in) in &self.committed {
            if *committed_in < term && entry.index > log.base().index && log.id_at(entry.index) != Some(*entry) {
                return Err(format!("leader completeness: {id} leads term {} without {entry}", term.0));
            }
        }
        Ok(())
    }

    /// State machine safety: nobody applies what is not committed, or another entry.
    pub fn applied(&mut self, id: ReplicaId, entry: &Entry) -> Result<(), String> {
        self.agrees(id, entry.id, "applied")
    }

    fn agrees(&self, id: ReplicaId, entry: EntryId, what: &str) -> Result<(), String> {
        match self.committed.get(entry.index.0 as usize - 1) {
            Some((committed, _)) if *committed == entry => Ok(()),
            found => Err(format!("state machine safety: {id} {what} {entry} where {found:?} is committed")),
        }
    }

    /// Looks at one replica's log after a step.
    pub fn look(&mut self, id: ReplicaId, group: &Group) -> Result<(), String> {
        let log = &group.core.log;
        let (base, commit, last) = (log.base().index, log.commit(), log.last().index);
        if log.applied() > commit || log.durable() > last || commit > last {
            return Err(format!("{id} has applied {}, committed {} of {}", log.applied().0, commit.0, last.0));
        }
        // Log matching, by induction: an id stands for one payload and one predecessor.
        let seen = self.seen.get(&id).copied().unwrap_or_default();
        let from = seen.max(base).next();
        for entry in log.slice(from, usize::MAX) {
            let before = log.term_at(entry.id.index.previous());
            let known = self.entries.entry(entry.id).or_insert_with(|| (entry.payload.clone(), before));
            if (&known.0, known.1) != (&entry.payload, before) {
                return Err(format!("log matching: {entry} of {id} after {before:?}, elsewhere {known:?}"));
            }
        }
        for index in (seen.0 + 1..=commit.0).map(Index) {
            let Some(entry) = log.id_at(index) else { continue };
            if index == self.committed().next() {
                self.committed.push((entry, group.core.term));
            }
            self.agrees(id, entry, "committed")?;
        }
        // A crash may take its knowledge back.
        self.seen.insert(id, commit);
        Ok(())
    }
}
