//! Merges what the cores of a node list of their logs, memtables or SSTables (`tablet/inspect.rs`).

use crate::{
    base::{
        ids::{Seat, ShardId},
        sqlstate::SqlState,
    },
    cluster::proto::{LogEntry, MemtableEntry, SstableEntry},
    coordinator::{
        partitions::member,
        state::{cold_sort, shared::Core},
    },
    error::{Error, Result},
    rpc::{Router, calls},
};
use serde_json::{Value, json};

/// What can be listed of a node's storage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StorageListing {
    /// The newest records of each core's log.
    Wal,
    /// The newest versions.
    Memtable,
    Sstables,
}

/// An entry before it is known to be within the limit.
struct Candidate {
    /// The least ranks are shown.
    rank: u64,
    /// Its core, and its place in that core's listing.
    place: (ShardId, usize),
    entry: Entry,
}

enum Entry {
    Log(LogEntry),
    Memtable(MemtableEntry),
    Sstable(SstableEntry),
}

pub(super) async fn list(core: &Core, name: &str, listing: StorageListing, limit: usize) -> Result<Value> {
    let topology = core.shard.control().topology();
    let node = member(&topology, name)?;
    let (mut chosen, mut is_truncated) = (Vec::new(), false);
    // One core after the other, so that at most two listings are held, however many cores there are.
    for id in (0..topology.members.get(&node).map_or(0, |member| member.cores)).map(ShardId) {
        let asked = ask(core.shard.router(), Seat { node, core: id }, listing, limit).await;
        let (entries, has_more) = asked.map_err(|error| unreachable(name, error))?;
        chosen.extend(entries.into_iter().enumerate().map(|(place, entry)| {
            // Log positions of different cores cannot be compared, so each core gets its share.
            let rank = if let Entry::Memtable(version) = &entry { u64::MAX - version.timestamp } else { place as u64 };
            Candidate { rank, place: (id, place), entry }
        }));
        is_truncated |= has_more || chosen.len() > limit;
        cold_sort::by_key(&mut chosen, |candidate| (candidate.rank, candidate.place));
        chosen.truncate(limit);
    }
    cold_sort::by_key(&mut chosen, |candidate| candidate.place);
    let mut entries = Vec::with_capacity(chosen.len());
    for candidate in chosen {
        entries.push(entry_json(candidate.place.0, candidate.entry));
        core.shard.env().yield_if_needed().await;
    }
    let mut listed = json!({ "node": name, "truncated": is_truncated });
    listed["entries"] = entries.into();
    Ok(listed)
}

/// One core's entries, and whether it has more.
async fn ask(router: &Router, seat: Seat, listing: StorageListing, limit: usize) -> Result<(Vec<Entry>, bool)> {
    Ok(match listing {
        StorageListing::Wal => {
            let log = router.call_seat(seat, calls::ListLog { limit }).await?.0;
            (log.entries.into_iter().map(Entry::Log).collect(), log.is_truncated)
        }
        StorageListing::Memtable => {
            let versions = router.call_seat(seat, calls::ListMemtables { limit }).await?.0;
            (versions.entries.into_iter().map(Entry::Memtable).collect(), versions.is_truncated)
        }
        StorageListing::Sstables => {
            let tables = router.call_seat(seat, calls::ListSstables { limit }).await?.0;
            (tables.entries.into_iter().map(Entry::Sstable).collect(), tables.is_truncated)
        }
    })
}

/// Turns the ways in which a call can be lost into 57P03. An error in reading the node's files stays as it is.
fn unreachable(node: &str, error: Error) -> Error {
    if matches!(error.state().as_str().get(..2), Some("XX" | "58")) {
        return error;
    }
    Error::new(SqlState::CANNOT_CONNECT_NOW, format!("node \"{node}\" does not answer"))
        .with_detail(error.message())
        .with_hint("/nodes shows its state. `distdb inspect` reads the files of a node that is stopped.")
}

fn entry_json(core: ShardId, entry: Entry) -> Value {
    match entry {
        Entry::Log(record) => json!({
            "core": core,
            "tablet": record.tablet,
            "position": record.position,
            "kind": record.kind,
            "keys": record.keys,
            "key_count": record.key_count,
            "bytes": record.bytes,
            "index": record.index,
            "timestamp": record.timestamp.map(|at| at.to_string()),
        }),
        Entry::Memtable(version) => json!({
            "core": core,
            "tablet": version.tablet,
            "key": version.key,
            "timestamp": version.timestamp.to_string(),
            "deleted": version.value_bytes.is_none(),
            "value_bytes": version.value_bytes.unwrap_or(0),
        }),
        Entry::Sstable(table) => json!({
            "core": core,
            "tablet": table.tablet,
            "file": table.file,
            "level": table.level,
            "bytes": table.bytes,
            "versions": table.versions,
            "tombstones": table.tombstones,
            "first_key": table.first_key,
            "last_key": table.last_key,
        }),
    }
}
