//! A driver's copy of the partition map of one namespace.

use super::unexpected;
use crate::{
    base::{
        ids::{NodeId, Seat, ShardId},
        key,
        position::{HASH_POSITION_BYTES, Position, hash_to_number},
    },
    error::Result,
    transport::kv,
};
use std::collections::BTreeMap;

/// Keys whose encoding cannot be longer than this are encoded on the stack.
const STACK_BYTES: usize = 128;

/// A map that was checked to have partitions in order, each with a known tablet.
#[doc(hidden)]
pub struct PartitionMap {
    /// As it came, for a router to pass on.
    pub message: kv::PartitionMap,
    buckets: u16,
    /// Where each partition begins, if the map is by hash.
    hash_starts: Vec<u128>,
    replicas: BTreeMap<u32, Vec<Seat>>,
}

impl PartitionMap {
    pub fn new(message: kv::PartitionMap) -> Result<PartitionMap> {
        let seats = |tablet: &kv::Tablet| (tablet.id, tablet.replicas.iter().map(decode_seat).collect());
        let (replicas, partitions) = (BTreeMap::from_iter(message.tablets.iter().map(seats)), &message.partitions);
        let is_valid = !partitions.is_empty()
            && partitions.is_sorted_by(|lower, upper| lower.start < upper.start)
            && partitions.iter().all(|partition| replicas.contains_key(&partition.tablet));
        let hashed = partitions.iter().filter(|_| message.buckets > 0);
        let hash_starts = hashed
            .map(|partition| hash_to_number(&partition.start) + u128::from(partition.start.len() > HASH_POSITION_BYTES))
            .collect();
        match u16::try_from(message.buckets) {
            Ok(buckets) if is_valid => Ok(PartitionMap { message, buckets, hash_starts, replicas }),
            _ => Err(unexpected("a partition map that is not valid")),
        }
    }

    /// Whether each tablet has one replica that takes its writes.
    pub fn has_leaders(&self) -> bool {
        self.message.replication != "multi"
    }

    /// Whether any replica may answer a read.
    pub fn has_readable_replicas(&self) -> bool {
        self.message.replication != "raft"
    }

    /// The partition that has a key.
    pub fn partition_of(&self, key: &kv::Key) -> usize {
        self.partition_of_parts([&key.partition_key, &key.clustering_key])
    }

    pub(super) fn partition_of_parts(&self, [partition_key, clustering_key]: [&[u8]; 2]) -> usize {
        let bytes_max = 2 * (partition_key.len() + clustering_key.len() + 3);
        let (mut stack, mut heap) = ([0u8; STACK_BYTES], Vec::new());
        let encoded = if bytes_max <= STACK_BYTES {
            &mut stack[..]
        } else {
            heap.resize(bytes_max, 0);
            &mut heap[..]
        };
        let mut length = key::write_bytes(partition_key, encoded);
        if self.message.includes_clustering_key {
            length += key::write_bytes(clustering_key, &mut encoded[length..]);
        }
        let after = match self.buckets {
            0 => self.message.partitions.partition_point(|partition| partition.start[..] <= encoded[..length]),
            buckets => {
                let position = hash_to_number(&Position::of_hashed_key(&encoded[..length], buckets));
                self.hash_starts.partition_point(|start| *start <= position)
            }
        };
        after.saturating_sub(1)
    }

    /// The tablet that has a key, and its replicas.
    pub fn tablet_of(&self, key: &kv::Key) -> (u32, &[Seat]) {
        let tablet = self.message.partitions[self.partition_of(key)].tablet;
        (tablet, self.replicas.get(&tablet).map_or(&[], Vec::as_slice))
    }

    /// All tablets with their replicas.
    pub(super) fn tablets(&self) -> impl Iterator<Item = (u32, &[Seat])> {
        self.replicas.iter().map(|(tablet, replicas)| (*tablet, &replicas[..]))
    }

    /// The name of the node with each partition's first replica.
    pub fn owners(&self) -> BTreeMap<usize, String> {
        let members = self.message.members.iter().flat_map(|members| &members.nodes);
        let names: BTreeMap<NodeId, &String> = members.map(|member| (NodeId(member.id), &member.name)).collect();
        let owner = |tablet| Some(names.get(&self.replicas.get(tablet)?.first()?.node)?.to_string());
        self.message
            .partitions
            .iter()
            .map(|partition| owner(&partition.tablet).unwrap_or_default())
            .enumerate()
            .collect()
    }
}

pub(super) fn decode_seat(seat: &kv::Seat) -> Seat {
    Seat { node: NodeId(seat.node), core: ShardId(u16::try_from(seat.core).unwrap_or_default()) }
}
