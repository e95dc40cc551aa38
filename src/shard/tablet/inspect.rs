//! Lists the log, the memtables and the SSTables of a running core. Nothing is changed, and no listing has more than `limit`
//! entries or much more than [`LISTING_BYTES_MAX`].

use super::{TabletSet, raft};
use crate::{
    base::{ids::TabletId, time::Timestamp},
    catalog::{Catalog, key_text},
    cluster::proto::{LogEntry, LogListing, MemtableEntry, MemtableListing, SstableEntry, SstableListing},
    error::Result,
    replication::raft::{Entry, Payload},
    storage::{
        log::{BackwardReader, StoredRecord},
        lsm::{Lsm, NewestVersions, sstables_of},
    },
    txn::{Decision, Record},
};
use std::cmp::Reverse;

/// The text of keys after which a listing is truncated.
const LISTING_BYTES_MAX: usize = 2 << 20;
/// The keys that are shown of one log record.
const RECORD_KEYS_MAX: usize = 16;

/// The newest records of the log, newest first. A Raft write gives an entry for each of its own.
pub async fn log(tablets: &TabletSet, limit: usize) -> Result<LogListing> {
    let (catalog, mut reader) = (tablets.catalog(), BackwardReader::new(tablets.log()));
    let (mut entries, mut bytes) = (Vec::new(), 0);
    while let Some(record) = reader.previous().await? {
        let (common, raft_entries) = open_record(&catalog, &record, TabletId::home(tablets.core()))?;
        let whole = raft_entries.is_empty().then(|| Ok(common.clone()));
        for entry in raft_entries.iter().rev().map(|entry| raft_entry(&catalog, entry, &common)).chain(whole) {
            if entries.len() >= limit || bytes > LISTING_BYTES_MAX {
                return Ok(LogListing { entries, is_truncated: true });
            }
            let entry = entry?;
            bytes += entry.keys.iter().map(String::len).sum::<usize>();
            entries.push(entry);
            tablets.env().yield_if_needed().await;
        }
    }
    Ok(LogListing { entries, is_truncated: !reader.is_at_beginning() })
}

/// Describes a record of the log, and gives the Raft entries in it.
fn open_record(catalog: &Catalog, record: &StoredRecord, home: TabletId) -> Result<(LogEntry, Vec<Entry>)> {
    let of = |tablet: TabletId, kind: &str| LogEntry {
        tablet: tablet.0,
        position: record.end.0,
        kind: kind.into(),
        bytes: record.bytes as u64,
        ..LogEntry::default()
    };
    let replica = raft::Record::tablet_of(&record.payload);
    if record.payload.len() < record.bytes {
        return Ok((of(replica.unwrap_or(home), "oversized"), Vec::new()));
    }
    if replica.is_none() {
        return Ok((transaction_record(catalog, &record.payload, of(home, ""))?, Vec::new()));
    }
    Ok(match raft::Record::decode(&record.payload)? {
        (tablet, raft::Record::Wrote(write)) => (of(tablet, "raft_state"), write.entries),
        (tablet, raft::Record::Base(_)) => (of(tablet, "raft_base"), Vec::new()),
        (tablet, raft::Record::Removed) => (of(tablet, "raft_removed"), Vec::new()),
    })
}

fn raft_entry(catalog: &Catalog, entry: &Entry, record: &LogEntry) -> Result<LogEntry> {
    let of = |kind: &str, bytes: usize| LogEntry {
        kind: kind.into(),
        bytes: bytes as u64,
        index: Some(entry.id.index.0),
        ..record.clone()
    };
    match &entry.payload {
        Payload::Command(bytes) => transaction_record(catalog, bytes, of("", bytes.len())),
        Payload::Noop => Ok(of("raft_noop", 0)),
        Payload::Membership(_) => Ok(of("raft_membership", 0)),
    }
}

/// Fills in the kind, the timestamp and the keys.
fn transaction_record(catalog: &Catalog, bytes: &[u8], entry: LogEntry) -> Result<LogEntry> {
    let (kind, at, range, writes) = match Record::decode(bytes)? {
        Record::Commit { at, writes, .. } => ("commit", Some(at), None, Some(writes)),
        Record::DeleteRange { at, start, end, writes } => ("delete_range", Some(at), Some([start, end]), Some(writes)),
        Record::Prepare { proposed, writes, .. } => ("prepare", Some(proposed), None, Some(writes)),
        Record::Provisional { at, writes, .. } => ("provisional", Some(at), None, Some(writes)),
        Record::Decided { decision: Decision::Commit(at), .. } => ("committed", Some(at), None, None),
        Record::Decided { decision: Decision::Abort, .. } => ("aborted", None, None, None),
        Record::Forgotten { .. } => ("forgotten", None, None, None),
        Record::Ingested { at, .. } => ("ingested", Some(at), None, None),
        Record::Loaded { .. } => ("loaded", None, None, None),
    };
    let written = writes.iter().flat_map(|writes| writes.iter()).map(|(key, _)| key);
    let keys = range.into_iter().flatten().chain(written).take(RECORD_KEYS_MAX);
    Ok(LogEntry {
        kind: kind.into(),
        keys: keys.map(|key| key_text::stored_key(catalog, key)).collect(),
        key_count: (range.map_or(0, |range| range.len()) + writes.map_or(0, |writes| writes.len())) as u64,
        timestamp: at.map(|Timestamp(at)| at),
        ..entry
    })
}

/// The newest versions of all memtables, by tablet and key.
pub async fn memtables(tablets: &TabletSet, limit: usize) -> MemtableListing {
    let (catalog, mut newest) = (tablets.catalog(), NewestVersions::new(limit));
    for (tablet, lsm) in trees(tablets) {
        newest.add(tablets.env(), tablet, &lsm).await;
    }
    let (mut shown, mut bytes, mut is_truncated) = (Vec::new(), 0, newest.is_truncated());
    for (tablet, version) in newest.iter() {
        if bytes > LISTING_BYTES_MAX {
            is_truncated = true;
            break;
        }
        let (key, value_bytes) = (key_text::stored_key(&catalog, version.key), version.value.map(|it| it.len() as u64));
        bytes += key.len();
        shown.push((version.key, MemtableEntry { tablet: tablet.0, key, timestamp: version.timestamp.0, value_bytes }));
        tablets.env().yield_if_needed().await;
    }
    shown.sort_unstable_by_key(|(key, entry)| (entry.tablet, *key, Reverse(entry.timestamp)));
    MemtableListing { entries: shown.into_iter().map(|(_, entry)| entry).collect(), is_truncated }
}

/// The SSTables by tablet and level.
pub async fn sstables(tablets: &TabletSet, limit: usize) -> SstableListing {
    let (catalog, mut entries, mut bytes) = (tablets.catalog(), Vec::new(), 0);
    for (tablet, lsm) in trees(tablets) {
        for (level, file, meta) in sstables_of(&lsm) {
            if entries.len() >= limit || bytes > LISTING_BYTES_MAX {
                return SstableListing { entries, is_truncated: true };
            }
            let [first_key, last_key] =
                [meta.smallest(), meta.largest()].map(|key| key_text::stored_key(&catalog, key));
            bytes += first_key.len() + last_key.len();
            entries.push(SstableEntry {
                tablet: tablet.0,
                file,
                level: level as u32,
                bytes: meta.file_bytes,
                versions: meta.properties.entries,
                tombstones: meta.properties.tombstones,
                first_key,
                last_key,
            });
            tablets.env().yield_if_needed().await;
        }
    }
    SstableListing { entries, is_truncated: false }
}

/// The trees of all replicas on the core, followers included, by tablet.
fn trees(tablets: &TabletSet) -> Vec<(TabletId, Lsm)> {
    let replicas = tablets.raft().into_iter().flat_map(|replicas| replicas.all());
    let mut trees: Vec<_> = replicas.filter_map(|replica| Some((replica.tablet, replica.lsm()?))).collect();
    trees.extend(tablets.local_id().map(|tablet| (tablet, tablets.own().lsm().clone())));
    trees.sort_unstable_by_key(|(tablet, _)| *tablet);
    trees
}
