//! The records of a log.

use super::{Listing, Report, folders::Core, looker::Looker, names::Names, stored_key, when};
use crate::{
    error::Result,
    tablet::raft as replicas,
    txn::{Decision, Record},
};
use serde_json::Value;
use std::{collections::VecDeque, path::Path};

const COLUMNS: &[&str] = &["end", "bytes", "kind", "transaction", "at", "writes", "first", "stored key"];

/// Shows the last records, and where their files are.
pub async fn look(looker: &Looker, core: &Core, report: &mut Report) {
    let Some(range) = report.note(core.log_range(&looker.env).await) else { return };
    let (mut rows, mut records) = (VecDeque::new(), 0);
    let read = looker.log(core, range, |end, bytes| {
        records += 1;
        let mut row = vec![Value::from(end.0), Value::from(bytes.len())];
        row.extend(describe(&looker.names, bytes)?);
        rows.push_back(row);
        if rows.len() > looker.rows_max {
            rows.pop_front();
        }
        Ok(())
    });
    if let Some(contents) = report.note(read.await) {
        let segments = contents.segments.iter().map(|(path, base)| {
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            vec![Value::from(name), Value::from(base.0)]
        });
        report.listings.push(Listing {
            title: format!("segments of the log of core {}, in {}", core.shard, folder(&core.log)),
            columns: &["file", "begins at"],
            rows: segments.collect(),
        });
    }
    let shown =
        if records > rows.len() { format!("the last {} of {records}", rows.len()) } else { records.to_string() };
    let title =
        format!("records of the log of core {} that recovery replays, from {} on: {shown}", core.shard, range.0.0);
    report.listings.push(Listing { title, columns: COLUMNS, rows: rows.into() });
}

fn folder(path: &Path) -> String {
    path.display().to_string()
}

/// Kind, transaction, time, number of writes, and the first key in two forms.
fn describe(names: &Names, bytes: &[u8]) -> Result<[Value; 6]> {
    let none = || Value::Null;
    if bytes.first() == Some(&replicas::MARK) {
        let (tablet, record) = replicas::Record::decode(bytes)?;
        let (kind, entries) = match record {
            replicas::Record::Wrote(write) => ("raft", Value::from(write.entries.len())),
            replicas::Record::Base(_) => ("raft base", none()),
            replicas::Record::Removed => ("raft end", none()),
        };
        return Ok([kind.into(), none(), none(), entries, format!("tablet {tablet}").into(), none()]);
    }
    let (kind, transaction, at, writes) = match Record::decode(bytes)? {
        Record::Commit { at, writes, .. } => ("commit", None, Some(at), Some(writes)),
        Record::DeleteRange { at, start, end, writes } => {
            let range = format!("from {} to {}", names.of(start), names.of(end));
            return Ok(["delete range".into(), none(), when(at), writes.len().into(), range.into(), stored_key(start)]);
        }
        Record::Prepare { transaction, proposed, writes, .. } => {
            ("prepare", Some(transaction), Some(proposed), Some(writes))
        }
        Record::Provisional { transaction, at, writes } => ("provisional", Some(transaction), Some(at), Some(writes)),
        Record::Decided { transaction, decision: Decision::Commit(at) } => {
            ("committed", Some(transaction), Some(at), None)
        }
        Record::Decided { transaction, decision: Decision::Abort } => ("aborted", Some(transaction), None, None),
        Record::Loaded { extent } => {
            let tables = format!("in SSTables, by byte {} of manifest {}", extent.bytes, extent.manifest);
            return Ok(["loaded".into(), none(), none(), none(), tables.into(), none()]);
        }
        Record::Ingested { transaction, at, sstable } => {
            let sstable = crate::storage::lsm::Sstable::parse(sstable)?;
            let (entries, first) = (sstable.entries().into(), sstable.first_key());
            let transaction = transaction.0.into();
            return Ok(["ingested".into(), transaction, when(at), entries, names.of(first).into(), stored_key(first)]);
        }
        Record::Forgotten { transactions } => ("forgotten", transactions.first().copied(), None, None),
    };
    let first = writes.and_then(|writes| writes.iter().next());
    Ok([
        kind.into(),
        transaction.map_or(none(), |transaction| transaction.0.into()),
        at.map_or(none(), when),
        writes.map_or(none(), |writes| writes.len().into()),
        first.map_or(none(), |(key, _)| names.of(key).into()),
        first.map_or(none(), |(key, _)| stored_key(key)),
    ])
}
