//! What a replica does with what a leader sends: it takes entries over, acknowledges them, sleeps when told to.

use super::core::Core;
use super::duties::{Event, Snapshot};
use super::entry::{Entry, EntryId, Index, ReplicaId};
use super::log::Mismatch;
use super::message::Body;

impl Core {
    pub fn on_append(&mut self, from: ReplicaId, previous: EntryId, commit: Index, entries: Vec<Entry>) {
        self.hear_leader(from);
        if previous.index < self.log.commit() {
            // It is late. What is committed is the same everywhere.
            return self.send_when_durable(from, Body::AppendAccepted { last: self.log.commit() });
        }
        match self.merge(previous, entries) {
            Ok(agreed) => {
                // Behind that, entries here may contradict the leader's.
                self.log.commit_to(commit.min(agreed));
                self.send_when_durable(from, Body::AppendAccepted { last: agreed });
            }
            Err(Mismatch::Hint(hint)) => {
                self.send(from, Body::AppendRefused { previous: previous.index, hint });
            }
            Err(Mismatch::Committed(index)) => self.out.events.push(Event::Contradiction { index }),
        }
    }

    pub fn on_heartbeat(&mut self, from: ReplicaId, commit: Index, round: u64) {
        // A heartbeat never names more than this replica has acknowledged.
        if commit > self.log.last().index {
            return self.out.events.push(Event::LostEntries { index: commit });
        }
        self.hear_leader(from);
        self.log.commit_to(commit);
        self.send(from, Body::HeartbeatAnswer { round });
    }

    pub fn on_sleep(&mut self, from: ReplicaId, last: EntryId) {
        self.hear_leader(from);
        if self.log.last() == last {
            self.log.commit_to(last.index);
            self.sleep();
        } else {
            self.send(from, Body::Awake);
        }
    }

    pub fn on_install(&mut self, from: ReplicaId, snapshot: Box<Snapshot>) {
        self.hear_leader(from);
        let id = snapshot.id;
        let last = if id.index <= self.log.commit() {
            self.log.commit()
        } else if self.log.id_at(id.index) == Some(id) {
            self.log.commit_to(id.index);
            id.index
        } else {
            self.install(snapshot);
            id.index
        };
        self.send_when_durable(from, Body::AppendAccepted { last });
    }
}
