//! Commits the splits of hot partitions and the merges of cold ones, whether requested or found by `load_splits.rs`.

use super::{change_catalog, core_load::CoreLoads, load::Load, placement::pool_tablets};
use crate::{
    base::{ids::TabletId, limits::PARTITIONS_PER_KEYSPACE_MAX, sqlstate::SqlState},
    catalog::Keyspace,
    cluster::Topology,
    coordinator::state::shared::Core,
    error::{Error, Result},
};
use std::rc::Rc;

/// A new bound in a partition, one of whose parts goes to another tablet.
pub struct Split {
    pub pid: usize,
    pub bound: Vec<u8>,
    pub target: TabletId,
    /// The part below the bound moves, and not that above.
    pub moves_lower: bool,
}

/// Changes of the partition map that a load was measured in.
#[derive(Default)]
pub struct Repartitioning {
    pub splits: Vec<Split>,
    pub merges: Vec<[usize; 2]>,
}

impl Repartitioning {
    /// Splits partitions at these bounds. Each upper half goes to the other tablet whose core has the least of this load.
    pub fn halving(topology: &Topology, load: &Load, bounds: Vec<(usize, Vec<u8>)>) -> Repartitioning {
        let (mut cores, mut changes) = (CoreLoads::of(topology, [load]), Repartitioning::default());
        for (pid, bound) in bounds {
            let own = load.keyspace.partitions()[pid].destination();
            let mut others = pool_tablets(topology, &load.keyspace, pid);
            others.retain(|tablet| *tablet != own);
            let least = others.iter().map(|tablet| cores.peak(*tablet)).fold(f64::INFINITY, f64::min);
            others.retain(|tablet| cores.peak(*tablet) <= least);
            let target = load.keyspace.split_target(pid, &others);
            cores.shift(own, target, load.ops[pid] as f64 / 2.0);
            changes.splits.push(Split { pid, bound, target, moves_lower: false });
        }
        changes
    }

    /// Commits the changes; the rows move afterwards. Fails with 40001 if a bound has changed since the load was measured.
    pub(crate) async fn commit(&self, core: &Rc<Core>, load: &Load) -> Result<()> {
        if self.splits.is_empty() && self.merges.is_empty() {
            return Ok(());
        }
        if load.ops.len() + self.splits.len() > PARTITIONS_PER_KEYSPACE_MAX {
            return Err(too_many_partitions());
        }
        change_catalog(core, |catalog| {
            let current = catalog.keyspace(load.keyspace.id).filter(|current| has_same_bounds(current, &load.keyspace));
            let changed = self.apply(current.ok_or_else(concurrent_change)?);
            catalog.put_keyspace(changed);
            Ok(())
        })
        .await
    }

    /// The keyspace with these changes.
    pub fn apply(&self, keyspace: &Keyspace) -> Keyspace {
        let mut changed =
            keyspace.edited(|all| self.merges.iter().for_each(|[_, upper]| all[*upper].is_merging = true));
        for split in &self.splits {
            let pid = changed.pid_at(&split.bound);
            changed = changed.split_at(split.bound.clone(), changed.partitions()[pid].destination()).edited(|all| {
                all[pid + 1].is_split_by_load = true;
                all[pid + usize::from(!split.moves_lower)].move_to(split.target);
            });
        }
        changed
    }
}

fn has_same_bounds(left: &Keyspace, right: &Keyspace) -> bool {
    // The targets were chosen for these replication options.
    left.replication == right.replication
        && left.partitions().iter().map(|it| &it.start).eq(right.partitions().iter().map(|it| &it.start))
}

/// The error of an action whose partition is not the one that it was asked for any more.
pub fn concurrent_change() -> Error {
    let error = Error::new(SqlState::SERIALIZATION_FAILURE, "the partition was changed concurrently");
    error.with_hint("List the partitions again, and repeat the request if it is still needed.")
}

/// The error of a split beyond the limit.
pub fn too_many_partitions() -> Error {
    let message = format!("a table can have at most {PARTITIONS_PER_KEYSPACE_MAX} partitions");
    Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message).with_hint("Merge some first.")
}
