//! Keyspaces: how tables are partitioned and replicated, and which tablet has each partition.
//!
//! A partition is an interval of positions. A split or merge only adds or drops a bound. Rows move when a partition has a
//! `target`; that mark is the whole state of the job, so a move survives any crash and ends with its keyspace.

use super::{Partitioner, Table};
use crate::base::{
    ids::{KeyspaceId, TabletId},
    modes::{Failover, Links, is_default},
    position::Intervals,
    zone::Zone,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, ops::Range};

/// How the tablets of a keyspace are replicated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicationMode {
    #[default]
    Raft,
    Leader,
    Multi,
}

impl ReplicationMode {
    /// The hash partitions of a table that declares none; `None` if that follows the cores. A leader-follower table has one, since
    /// only transactions within one tablet commit without their followers.
    #[doc(hidden)]
    pub fn default_partitions(self) -> Option<u16> {
        (self == ReplicationMode::Leader).then_some(1)
    }

    /// The value of the table option `replication`.
    pub fn name(self) -> &'static str {
        match self {
            ReplicationMode::Raft => "raft",
            ReplicationMode::Leader => "leader",
            ReplicationMode::Multi => "multi",
        }
    }
}

/// The replication options of a table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replication {
    pub mode: ReplicationMode,
    /// `None` follows the cluster's replication factor.
    pub factor: Option<u8>,
    /// Multi-leader: the option `topology`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub links: Links,
    /// Leader-follower: how many followers must have a write before it is acknowledged.
    #[serde(default, skip_serializing_if = "is_default")]
    pub sync_followers: u8,
    #[serde(default, skip_serializing_if = "is_default")]
    pub failover: Failover,
    /// Raft and leader-follower: the zone that should have the leaders.
    #[serde(default, skip_serializing_if = "is_default")]
    pub leader_zone: Option<Zone>,
}

/// The partitioning that a new table asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Partitioning {
    /// `None`: as many partitions as the default keyspace begins with.
    Hash {
        partitions: Option<u16>,
    },
    Ring {
        partitions_per_node: u16,
    },
    /// The encoded starts of all partitions but the first, strictly ascending.
    Range {
        bounds: Vec<Vec<u8>>,
    },
    /// Ranges whose bounds the cluster chooses, or the default hash partitions if the table has no key for ranges.
    Auto,
}

/// The options of a new table that select its keyspace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placement {
    pub partitioning: Partitioning,
    pub replication: Replication,
}

impl Default for Placement {
    fn default() -> Placement {
        Placement { partitioning: Partitioning::Hash { partitions: None }, replication: Replication::default() }
    }
}

/// The positions from `start` up to the start of the next partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Partition {
    pub start: Vec<u8>,
    pub tablet: TabletId,
    /// The tablet that its rows are being moved to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<TabletId>,
    /// It becomes part of the partition before it as soon as both are at rest in one tablet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_merging: bool,
    /// Its lower bound came from a split by size, so it may be dropped again when the partition has become small.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_automatic: bool,
    /// Its lower bound came from a split by load, so the periodic check may drop it again when the partition is cold.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_split_by_load: bool,
}

impl Partition {
    /// A partition at rest.
    pub fn new(start: Vec<u8>, tablet: TabletId) -> Partition {
        Partition { start, tablet, target: None, is_merging: false, is_automatic: false, is_split_by_load: false }
    }

    /// The tablet that has it once no move is pending.
    pub fn destination(&self) -> TabletId {
        self.target.unwrap_or(self.tablet)
    }

    /// Has its rows move to a tablet, unless they are there.
    pub fn move_to(&mut self, tablet: TabletId) {
        self.target = Some(tablet).filter(|tablet| *tablet != self.tablet);
    }
}

/// A partition map with its options, shared by the tables that are placed alike.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Stored", into = "Stored")]
pub struct Keyspace {
    pub id: KeyspaceId,
    pub name: String,
    pub replication: Replication,
    partitioner: Partitioner,
    /// Ascending, never empty; the first starts at the least position.
    partitions: Vec<Partition>,
    /// Derived: the end of the last partition, and the positions of each tablet.
    end: Option<Vec<u8>>,
    owned: BTreeMap<TabletId, Intervals>,
}

impl Keyspace {
    /// A keyspace with partitions in ascending order. The first is extended down to the least position, partitions that are ready
    /// to merge are merged, and a bound that is given twice counts once.
    pub fn new(
        id: KeyspaceId,
        name: String,
        replication: Replication,
        partitioner: Partitioner,
        mut partitions: Vec<Partition>,
    ) -> Keyspace {
        match partitions.first_mut() {
            Some(first) => (first.start, first.is_merging) = (partitioner.start(), false),
            None => partitions.push(Partition::new(partitioner.start(), TabletId::default())),
        }
        for pid in 1..partitions.len() {
            let lower = partitions[pid - 1].destination();
            if partitions[pid].is_merging {
                partitions[pid].move_to(lower);
            }
        }
        partitions.dedup_by(|upper, lower| {
            let is_together = upper.tablet == lower.tablet && upper.target.or(lower.target).is_none();
            upper.start == lower.start || upper.is_merging && is_together
        });
        let end = partitioner.end();
        let mut keyspace = Keyspace { id, name, replication, partitioner, partitions, end, owned: BTreeMap::new() };
        let mut intervals: BTreeMap<TabletId, Vec<_>> = BTreeMap::new();
        for (pid, partition) in keyspace.partitions.iter().enumerate() {
            intervals.entry(partition.tablet).or_default().push((partition.start.as_slice(), keyspace.end_of(pid)));
        }
        let owned = intervals.into_iter().map(|(tablet, own)| (tablet, Intervals::from_sorted(own))).collect();
        keyspace.owned = owned;
        keyspace
    }

    /// A hash keyspace of `count` equal partitions, dealt round robin to the tablets.
    pub fn hashed(id: KeyspaceId, name: &str, buckets: u16, count: usize, tablets: &[TabletId]) -> Keyspace {
        let partitioner = Partitioner::Hash { buckets };
        let starts = partitioner.equal_intervals(count).into_iter();
        let partitions = starts.zip(tablets.iter().cycle()).map(|(start, tablet)| Partition::new(start, *tablet));
        Keyspace::new(id, name.into(), Replication::default(), partitioner, partitions.collect())
    }

    /// The name of a range keyspace whose bounds the cluster chooses.
    pub const AUTO: &'static str = "auto";
    /// The name of a hash keyspace whose tables have left the number of partitions to the cluster. Earlier releases did not record that.
    pub const FOLLOWS_CORES: &'static str = "hash by cores";

    /// Whether the cluster chooses its bounds. It then has the rows of one table, or the entries of one index.
    pub fn is_auto(&self) -> bool {
        self.name == Keyspace::AUTO
    }

    /// Whether it is also in one piece. Dealing leaves such keyspaces together, so that their transactions commit in one phase.
    pub fn is_unsplit_auto(&self) -> bool {
        self.partitions.len() == 1 && self.is_auto()
    }

    /// The same keyspace with changed partitions.
    pub fn edited(&self, edit: impl FnOnce(&mut Vec<Partition>)) -> Keyspace {
        let mut partitions = self.partitions.clone();
        edit(&mut partitions);
        Keyspace::new(self.id, self.name.clone(), self.replication, self.partitioner.clone(), partitions)
    }

    /// How it computes positions.
    #[inline]
    pub fn partitioner(&self) -> &Partitioner {
        &self.partitioner
    }

    /// The partitions in the order of their positions. The index in this list is what users call the `pid`.
    pub fn partitions(&self) -> &[Partition] {
        &self.partitions
    }

    /// The upper bound of a partition, which is not part of it.
    pub fn end_of(&self, pid: usize) -> Option<&[u8]> {
        self.partitions.get(pid + 1).map(|next| next.start.as_slice()).or(self.end.as_deref())
    }

    /// The positions of the partitions that a predicate selects.
    pub fn positions(&self, mut selects: impl FnMut(usize, &Partition) -> bool) -> Intervals {
        let selected = self.partitions.iter().enumerate().filter(|(pid, partition)| selects(*pid, partition));
        Intervals::from_sorted(selected.map(|(pid, partition)| (partition.start.as_slice(), self.end_of(pid))))
    }

    /// The partition that has a position.
    #[inline]
    pub fn pid_at(&self, position: &[u8]) -> usize {
        // The first word nearly always decides, which saves a call of memcmp for each step.
        let head = |bytes: &[u8]| bytes.first_chunk().map(|head| u64::from_be_bytes(*head));
        let is_reached = |partition: &Partition| match (head(&partition.start), head(position)) {
            (Some(start), Some(own)) if start != own => start < own,
            _ => partition.start.as_slice() <= position,
        };
        self.partitions.partition_point(is_reached).saturating_sub(1)
    }

    /// The range partitions that overlap the keys from `start` to before `end`. A partition's bound consists of whole columns of the
    /// partition key, so a key compares with it as its position does.
    #[inline]
    pub fn pids_between(&self, start: &[u8], end: Option<&[u8]>) -> Range<usize> {
        let all = &self.partitions;
        self.pid_at(start)..end.map_or(all.len(), |end| all.partition_point(|it| *it.start < *end))
    }

    /// The tablet that has a position.
    #[inline]
    pub fn tablet_at(&self, position: &[u8]) -> TabletId {
        self.partitions[self.pid_at(position)].tablet
    }

    /// The tablet that has a row or index entry that lies in this keyspace.
    #[inline]
    pub fn tablet_of_key(&self, table: &Table, user_key: &[u8]) -> Option<TabletId> {
        debug_assert!(
            crate::base::key::split(user_key).and_then(|it| table.own_keyspace_of(it.1)).is_none_or(|id| id == self.id)
        );
        self.partitioner.position_of_key(table, user_key).map(|position| self.tablet_at(&position))
    }

    /// The tablets that have partitions, ascending, each with its positions.
    pub fn tablets(&self) -> impl ExactSizeIterator<Item = (TabletId, &Intervals)> {
        self.owned.iter().map(|(tablet, positions)| (*tablet, positions))
    }

    /// The tablet that has all partitions, if one does.
    #[inline]
    pub fn only_tablet(&self) -> Option<TabletId> {
        (self.owned.len() == 1).then(|| self.partitions[0].tablet)
    }

    /// The positions that a tablet has.
    pub fn owned_by(&self, tablet: TabletId) -> Intervals {
        self.owned.get(&tablet).cloned().unwrap_or_default()
    }

    /// Whether any partition is being moved or merged.
    pub fn is_changing(&self) -> bool {
        self.partitions.iter().any(|partition| partition.target.is_some() || partition.is_merging)
    }
}

/// A keyspace as the catalog stores it.
#[derive(Serialize, Deserialize)]
struct Stored {
    id: KeyspaceId,
    name: String,
    /// Format 1: the tablet of each bucket.
    #[serde(default, skip_serializing)]
    partitions: Vec<TabletId>,
    #[serde(default)]
    replication: Replication,
    #[serde(default)]
    partitioner: Option<Partitioner>,
    #[serde(default)]
    intervals: Vec<Partition>,
}

impl TryFrom<Stored> for Keyspace {
    type Error = &'static str;

    fn try_from(stored: Stored) -> Result<Keyspace, &'static str> {
        let Stored { id, name, partitions: by_bucket, replication, partitioner, intervals } = stored;
        match (partitioner, u16::try_from(by_bucket.len())) {
            (None, Ok(buckets @ 1..)) => Ok(Keyspace::hashed(id, &name, buckets, by_bucket.len(), &by_bucket)),
            (Some(partitioner), _) if !intervals.is_empty() && intervals.is_sorted_by(|a, b| a.start < b.start) => {
                Ok(Keyspace::new(id, name, replication, partitioner, intervals))
            }
            _ => Err("a keyspace has no valid list of partitions"),
        }
    }
}

impl From<Keyspace> for Stored {
    fn from(keyspace: Keyspace) -> Stored {
        let Keyspace { id, name, replication, partitioner, partitions: intervals, .. } = keyspace;
        Stored { id, name, partitions: Vec::new(), replication, partitioner: Some(partitioner), intervals }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::key::partition_of;

    #[test]
    fn a_format_1_keyspace_keeps_every_key_in_its_bucket_and_tablet() {
        #[derive(Serialize)]
        struct Released {
            id: u32,
            name: &'static str,
            partitions: Vec<u32>,
        }
        let released = Released { id: 2, name: "sql", partitions: vec![7, 9, 9, 8, 7, 9, 8] };
        let keyspace: Keyspace = rmp_serde::from_slice(&rmp_serde::to_vec_named(&released).unwrap()).unwrap();
        for key in (0..2000u32).map(u32::to_be_bytes) {
            let (bucket, position) = (partition_of(&key, 7), keyspace.partitioner().position(&key));
            assert_eq!(position.bucket(), bucket);
            assert_eq!(keyspace.tablet_at(&position).0, released.partitions[usize::from(bucket.0)]);
        }
        let again: Keyspace = rmp_serde::from_slice(&rmp_serde::to_vec_named(&keyspace).unwrap()).unwrap();
        assert_eq!(again, keyspace);
    }

    #[test]
    fn a_merge_waits_until_both_partitions_are_in_one_tablet() {
        let keyspace = Keyspace::hashed(KeyspaceId(9), "k", 1, 3, &[TabletId(0), TabletId(1)]);
        let marked = keyspace.edited(|partitions| {
            partitions[1].is_merging = true;
            partitions[1].move_to(TabletId(0));
        });
        assert_eq!((marked.partitions().len(), marked.is_changing()), (3, true));
        let moved = marked.edited(|partitions| (partitions[1].tablet, partitions[1].target) = (TabletId(0), None));
        assert_eq!((moved.partitions().len(), moved.is_changing()), (2, false));
        assert_eq!(moved.owned_by(TabletId(0)), keyspace.positions(|_, _| true));
    }
}
