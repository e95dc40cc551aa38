//! Tables: all of a core, or the versions in one.

use super::{Listing, Report, folders::Core, hex, looker::Looker, stored_key, when};
use crate::{
    base::{key, sqlstate::SqlState},
    error::{Error, Result},
    storage::lsm::{Stored, open_table},
};
use serde_json::Value;
use std::path::Path;

const TABLES: &[&str] = &["file", "level", "bytes", "versions", "deleted", "oldest", "newest", "first key", "last key"];
const VERSIONS: &[&str] = &["block", "storage", "index", "partition", "stored key", "at", "value bytes", "value"];

/// Shows what the end of each file says.
pub async fn all(looker: &Looker, core: &Core, report: &mut Report) {
    for dir in core.trees() {
        let Some(Some(tree)) = report.note(Stored::read(&looker.env, dir).await) else { continue };
        let mut rows = Vec::new();
        for (level, meta) in tree.tables() {
            if report.note(tree.open(meta).await).is_none() {
                continue;
            }
            let (properties, path) = (&meta.properties, tree.path(meta));
            rows.push(vec![
                path.file_name().unwrap_or_default().to_string_lossy().into(),
                level.into(),
                meta.file_bytes.into(),
                properties.entries.into(),
                properties.tombstones.into(),
                when(meta.stamp.unwrap_or(properties.oldest)),
                when(meta.stamp.unwrap_or(properties.newest)),
                looker.names.of(meta.smallest()).into(),
                looker.names.of(meta.largest()).into(),
            ]);
        }
        let title = format!("SSTables of core {}, in {}", core.shard, dir.display());
        report.listings.push(Listing { title, columns: TABLES, rows });
    }
}

/// Shows the first versions in a file, and checks all of it.
pub async fn one(looker: &Looker, path: &Path) -> Result<Report> {
    let no_table = || {
        let message = format!("{} is not an SSTable", path.display());
        let error = Error::new(SqlState::INVALID_PARAMETER_VALUE, message);
        error.with_hint("Their names are numbers and end with .table: `distdb inspect sstable` shows them.")
    };
    let mut report = Report::default();
    let Some(table) = report.note(open_table(&looker.env, path).await) else { return Ok(report) };
    let table = table.ok_or_else(no_table)?;
    let (mut rows, mut count) = (Vec::new(), 0u64);
    looker.expect(table.meta.file_bytes);
    let read = looker.table(&table, |version| {
        count += 1;
        if rows.len() < looker.rows_max {
            let mut row = vec![Value::from(version.offset)];
            match key::split(version.key) {
                Some((storage, index, partition, _)) => {
                    row.extend([storage.0.into(), index.0.into(), partition.0.into()]);
                }
                None => row.extend([Value::Null, Value::Null, Value::Null]),
            }
            let value = version.value.map_or([Value::from("deleted"), Value::Null], |value| {
                [Value::from(value.len()), Value::from(hex(value))]
            });
            rows.push(row.into_iter().chain([stored_key(version.key), when(version.at)]).chain(value).collect());
        }
    });
    let is_whole = report.note(read.await).is_some();
    let shown = if count > rows.len() as u64 { format!(", the first {} of them", rows.len()) } else { String::new() };
    let state = if is_whole { "intact" } else { "damaged; before the damage" };
    let title = format!("{}, {} bytes, {state}: {count} versions{shown}", path.display(), table.meta.file_bytes);
    report.listings.push(Listing { title, columns: VERSIONS, rows });
    Ok(report)
}
