//! Periodic maintenance of a core's trees and log, and their health.

use super::{Replication, TabletSet, recovery::Notes};
use crate::{
    base::sqlstate::SqlState,
    env::TaskClass,
    error::Error,
    storage::{
        lsm::{Backlog, Lsm, Statistics},
        reserve::{DiskReserve, ReserveUse},
    },
    tablet::raft::{Ailing, Replicas, Turn},
    txn::Transactions,
};

const REBUILD_HINT: &str = "The replica is rebuilt from a sound one by itself. If this stays, start the nodes that have the other \
    replicas; without a sound one, restore a backup.";

/// The state of a core's periodic maintenance.
#[derive(Default)]
pub struct Upkeep {
    notes: Notes,
    turn: Turn,
}

impl Upkeep {
    /// Runs one round. Returns the transactions that it has visited: quiescent replicas take turns.
    pub async fn tick(&mut self, tablets: &TabletSet) -> Vec<Transactions> {
        let (env, own) = (tablets.env(), tablets.own());
        own.snapshots().park();
        own.lsm().memory().tick();
        let due = tablets.raft().map(|replicas| replicas.due(&mut self.turn)).unwrap_or_default();
        let replicated = due.iter().filter_map(|replica| replica.lsm()).map(|lsm| lsm.backlog());
        let backlog = replicated.fold(own.lsm().backlog(), Backlog::max);
        for (class, backlog) in [(TaskClass::Flush, backlog.flush), (TaskClass::Compaction, backlog.compaction)] {
            env.set_shares(class, shares(class, backlog));
        }
        tablets.modes().iter().for_each(Replication::limit_log);
        self.notes.look(env, own.lsm(), tablets.log()).await;
        due.iter().for_each(|replica| replica.tend(env.now()));
        let visited: Vec<_> = due.iter().filter_map(|replica| replica.transactions()).chain([own.clone()]).collect();
        visited.iter().for_each(Transactions::tick);
        visited
    }
}

impl TabletSet {
    /// All LSM trees of the core, its own first.
    pub(super) fn trees(&self) -> Vec<Lsm> {
        std::iter::once(self.own().lsm().clone()).chain(self.modes().iter().flat_map(Replication::trees)).collect()
    }

    /// The disk reserves of this node and its peers.
    pub fn reserve(&self) -> &DiskReserve {
        self.own().lsm().memory().disk_reserve()
    }

    /// Starts a flush of every tree that has none in flight.
    pub fn flush_memtables(&self) {
        self.trees().iter().filter(|tree| tree.holds_unflushed()).for_each(Lsm::write_out);
    }

    /// The unhealthy replicas here, and those that follow a leader here.
    pub fn unhealthy_replicas(&self) -> Vec<Ailing> {
        self.raft().map(Replicas::ailing).unwrap_or_default()
    }

    /// What keeps the core from working as it should, each with what to do about it.
    pub fn troubles(&self) -> Vec<Error> {
        let trees = self.trees();
        // Trees are on one disk, so one that is full speaks for all.
        let full = self.log().failure().into_iter().chain(trees.iter().find_map(Lsm::failure));
        let mut troubles: Vec<Error> = full.collect();
        if troubles.is_empty() {
            let reserve = || self.reserve().own_refusal(ReserveUse::Reached);
            troubles.extend(self.raft().and_then(Replicas::disk_failure).or_else(reserve));
        }
        troubles.extend(self.own().lsm().damage());
        for replica in self.raft().map(Replicas::damaged).unwrap_or_default() {
            let damage = replica.lsm().map_or_else(|| Vec::from_iter(replica.integrity.damage()), |lsm| lsm.damage());
            troubles.extend(damage.into_iter().map(|error| error.with_hint(REBUILD_HINT)));
        }
        if troubles.is_empty() {
            troubles.extend(trees.iter().find_map(Lsm::compaction_failure).map(|failure| stuck(&failure)));
        }
        troubles.extend(self.own().lsm().memory().overflow());
        troubles.extend(self.multi().clock_troubles(self.own().shard().0 == 0));
        troubles
    }

    /// Figures of all trees together.
    pub fn tree_statistics(&self) -> Statistics {
        let add = |mut sum: Statistics, tree: Statistics| {
            sum.add(&tree);
            sum
        };
        self.trees().iter().map(Lsm::statistics).reduce(add).unwrap_or_default()
    }
}

/// Reads and writes go on without compaction, for a while.
fn stuck(failure: &Error) -> Error {
    let error = Error::new(SqlState::IO_ERROR, format!("tables are not compacted: {failure}"));
    error.with_hint(failure.hint().unwrap_or("Reads become slower, and what was deleted keeps its room. See the log."))
}

/// What a class gets of a busy core: its usual part, or as much as statements when these would have to wait for it soon.
fn shares(class: TaskClass, backlog: f64) -> usize {
    let (usual, most) = (class.default_shares() as f64, TaskClass::Query.default_shares() as f64);
    (usual + (most - usual) * backlog) as usize
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        env::sim::{Disk, Faults, Simulation},
        shard::tests::{commit_one, count_rows, now, open_alone, put},
    };
    use std::time::Duration;

    #[test]
    fn shares_grow_with_the_backlog() {
        let of_compaction = [0.0, 0.5, 1.0].map(|backlog| shares(TaskClass::Compaction, backlog));
        assert_eq!(of_compaction, [200, 600, 1000]);
    }

    /// Whoever has data on a disk is served it, whatever has filled the disk since.
    #[test]
    fn a_core_starts_on_a_full_disk_and_writes_once_there_is_room() {
        let simulation = Simulation::new(5);
        let node = simulation.node(Disk::new());
        let (env, disk) = (node.env(), node.disk().clone());
        let own = env.clone();
        let done = simulation.block_on(&env, 10_000_000, async move {
            let open = || open_alone(&own, "/node".into());
            let shard = open().await;
            commit_one(&shard, 0, vec![put("one", "1")]).await.unwrap();
            shard.transactions().lsm().flush().await.unwrap();
            commit_one(&shard, 0, vec![put("two", "2")]).await.unwrap();
            shard.close().await.unwrap();
            let manifests = || {
                disk.files().iter().filter(|(path, _)| path.extension().is_some_and(|end| end == "manifest")).count()
            };
            for has_room in [false, false, true] {
                disk.set_faults(Faults { capacity_bytes: Some(0), ..Faults::default() });
                let shard = open().await;
                assert_eq!(count_rows(&shard, now(&shard)).await, 2);
                own.sleep(Duration::from_secs(5)).await;
                let refused = commit_one(&shard, 0, vec![put("three", "3")]).await.unwrap_err();
                assert_eq!(refused.state().as_str(), "53100", "{refused:?}");
                let troubles = shard.status().troubles;
                assert!(troubles.iter().any(|trouble| trouble.state().as_str() == "53100"), "{troubles:?}");
                if has_room {
                    disk.set_faults(Faults::default());
                    own.sleep(Duration::from_secs(5)).await;
                    commit_one(&shard, 0, vec![put("three", "3")]).await.unwrap();
                    shard.transactions().lsm().flush().await.unwrap();
                    assert!(shard.status().troubles.is_empty());
                } else {
                    assert_eq!(manifests(), 1, "tries leave nothing: {:?}", disk.files());
                }
                shard.close().await.unwrap();
            }
            let shard = open().await;
            assert_eq!(count_rows(&shard, now(&shard)).await, 3);
            shard.close().await.unwrap();
        });
        assert!(done.is_some(), "{:?}", node.halt_reason());
    }

    /// What fills the log's device is needed by a memtable alone: that is written out, and nobody is refused.
    #[test]
    fn a_full_log_is_emptied_by_itself() {
        let simulation = Simulation::new(4);
        let node = simulation.node(Disk::new());
        let (env, disk) = (node.env(), node.disk().clone());
        let own = env.clone();
        let written = simulation.block_on(&env, 10_000_000, async move {
            let shard = open_alone(&own, "/node".into()).await;
            let used: u64 = disk.files().iter().map(|(_, len)| len).sum();
            // Room for one more segment, and for tables.
            disk.set_faults(Faults { capacity_bytes: Some(used + (1 << 20) + 500_000), ..Faults::default() });
            for number in 0..2000 {
                commit_one(&shard, 0, vec![put(&number.to_string(), "1")]).await.unwrap();
            }
            let status = shard.status();
            assert!(status.log.written_bytes > 7 << 20 && status.lsm.flushes > 1, "{status:?}");
            assert!(status.troubles.is_empty(), "{status:?}");
            shard.close().await.unwrap();
        });
        assert!(written.is_some(), "{:?}", node.halt_reason());
    }
}
