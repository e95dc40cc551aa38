//! An `auto` keyspace with the sizes and loads of its partitions, and the changes that a round has planned for it.

use super::{Reports, per_second};
use crate::{
    base::{
        ids::{KeyspaceId, Seat, TabletId},
        limits::PARTITIONS_PER_KEYSPACE_MAX,
    },
    catalog::{Catalog, IndexState, Keyspace, Partition, Table, replacement},
    cluster::{Pool, Topology, proto::WeightedPosition},
    coordinator::{jobs::placement::pool_of, state::shared::Core},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    sync::Arc,
};

/// A partition by its keyspace and lower bound.
pub(super) type PartitionKey = (KeyspaceId, Vec<u8>);

/// The cores that can take partitions of a pool, each with the tablets that it leads.
type Targets = BTreeMap<Seat, Vec<TabletId>>;

/// A partition with its measurements.
pub(super) struct Part {
    pub partition: Partition,
    /// The core that serves it after the planned changes.
    pub core: Seat,
    /// The core that has measured it.
    pub reporter: Seat,
    pub bytes: u64,
    pub is_divisible: bool,
    /// Operations a second.
    pub ops: f64,
    /// Their positions, ascending. Only a busy core reports them.
    pub samples: Vec<WeightedPosition>,
}

impl Part {
    /// Whether its load has decided where it lies. Its size must not undo that.
    pub fn is_pinned(&self) -> bool {
        self.partition.is_split_by_load
    }
}

/// One keyspace during a round of placement.
pub(super) struct Layout {
    pub table: Arc<Table>,
    /// As it was measured.
    pub keyspace: Arc<Keyspace>,
    pub parts: Vec<Part>,
    targets: Rc<Targets>,
}

/// The core that is meant to lead a tablet.
pub(super) fn core_of(topology: &Topology, tablet: TabletId) -> Option<Seat> {
    topology.tablets.get(&tablet)?.wanted.first().map(|place| place.seat)
}

/// The keyspaces that are at rest, and all of whose partitions were measured.
pub(super) async fn collect(core: &Core, catalog: &Catalog, topology: &Topology, reports: &Reports) -> Vec<Layout> {
    let (mut measured, mut pools, mut layouts) = (BTreeMap::new(), BTreeMap::new(), Vec::new());
    for (seat, report) in reports {
        let keyed = report.partitions.iter().map(|it| ((it.keyspace, &it.start[..]), (*seat, report, it)));
        measured.extend(keyed);
        core.shard.env().yield_if_needed().await;
    }
    // A table or index that is being filled has the bounds for its final size.
    let copied = BTreeSet::from_iter(replacement::pending(catalog).map(|pending| pending.change.table));
    for table in catalog.tables().filter(|it| catalog.schema(it.schema).is_some() && !copied.contains(&it.id)) {
        let is_building =
            |id| table.indexes.iter().any(|it| it.keyspace == Some(id) && it.state == IndexState::Building);
        let keyspaces = BTreeSet::from_iter(table.keyspaces()).into_iter().filter_map(|id| catalog.keyspace(id));
        for keyspace in keyspaces.filter(|it| it.is_auto() && !it.is_changing() && !is_building(it.id)) {
            let parts = keyspace.partitions().iter().enumerate().map(|(pid, partition)| {
                let (reporter, report, demand) = *measured.get(&(keyspace.id.0, &partition.start[..]))?;
                let mut samples = demand.samples.clone();
                samples.sort_by(|one, other| one.position.cmp(&other.position));
                (demand.end.as_deref() == keyspace.end_of(pid)).then_some(Part {
                    partition: partition.clone(),
                    core: core_of(topology, partition.tablet)?,
                    reporter,
                    bytes: demand.bytes,
                    is_divisible: demand.is_divisible,
                    ops: per_second(report, demand.ops as f64),
                    samples,
                })
            });
            let Some(parts) = parts.collect::<Option<Vec<Part>>>() else { continue };
            let pool = pool_of(topology, keyspace);
            let targets = Rc::clone(pools.entry(pool).or_insert_with(|| Rc::new(targets(topology, pool, reports))));
            layouts.push(Layout { table: table.clone(), keyspace: keyspace.clone(), parts, targets });
        }
        core.shard.env().yield_if_needed().await;
    }
    layouts
}

fn targets(topology: &Topology, pool: Pool, reports: &Reports) -> Targets {
    let mut targets = Targets::new();
    for (tablet, _) in topology.open_tablets(pool) {
        if let Some(core) = core_of(topology, tablet).filter(|core| reports.contains_key(core)) {
            targets.entry(core).or_default().push(tablet);
        }
    }
    targets
}

impl Layout {
    /// The cores that can take its partitions.
    pub fn cores(&self) -> impl ExactSizeIterator<Item = Seat> {
        self.targets.keys().copied()
    }

    pub fn bytes(&self) -> u64 {
        self.parts.iter().map(|part| part.bytes).sum()
    }

    pub fn key(&self, pid: usize) -> PartitionKey {
        (self.keyspace.id, self.parts[pid].partition.start.clone())
    }

    /// How many more partitions it may have.
    pub fn room(&self) -> usize {
        PARTITIONS_PER_KEYSPACE_MAX.saturating_sub(self.parts.len())
    }

    /// Plans a move. A keyspace keeps to one tablet of each core, so that more transactions commit in one phase.
    pub fn move_to(&mut self, pid: usize, core: Seat) {
        let Some(tablets) = self.targets.get(&core).filter(|_| self.parts[pid].core != core) else { return };
        let used = tablets.iter().find(|tablet| !self.keyspace.owned_by(**tablet).is_empty());
        if let Some(tablet) = used.or(tablets.first()) {
            self.parts[pid].partition.move_to(*tablet);
            self.parts[pid].core = core;
        }
    }

    /// Plans a split into pieces, which share the measurements by their weights. The first keeps the partition's lower bound.
    pub fn cut(&mut self, pid: usize, pieces: &[WeightedPosition]) {
        let (whole, total) = (&self.parts[pid], pieces.iter().map(|piece| piece.weight).sum::<u64>().max(1));
        let parts = Vec::from_iter(pieces.iter().enumerate().map(|(number, piece)| {
            let (share, mut partition) = (piece.weight as f64 / total as f64, whole.partition.clone());
            if number > 0 {
                (partition.start, partition.is_automatic) = (piece.position.to_vec(), true);
            }
            let (bytes, ops) = ((whole.bytes as f64 * share) as u64, whole.ops * share);
            Part { partition, bytes, ops, samples: Vec::new(), ..*whole }
        }));
        if !parts.is_empty() {
            self.parts.splice(pid..=pid, parts);
        }
    }

    pub fn is_changed(&self) -> bool {
        !self.parts.iter().map(|part| &part.partition).eq(self.keyspace.partitions())
    }

    /// Puts the planned changes into a catalog, unless the keyspace or its contents were replaced since the measurement.
    pub fn apply(&self, catalog: &mut Catalog) {
        if catalog.keyspace(self.keyspace.id) == Some(&self.keyspace)
            && catalog.table(self.table.id).is_some_and(|table| table.storage == self.table.storage)
        {
            let partitions = self.parts.iter().map(|part| part.partition.clone()).collect();
            catalog.put_keyspace(self.keyspace.edited(|all| *all = partitions));
        }
    }
}
