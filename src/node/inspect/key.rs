//! One stored key: what its bytes mean, and where its versions are.

use super::{
    Listing, Report,
    folders::Core,
    looker::Looker,
    names::Names,
    replay::{State, replay},
    tablet::Tablet,
    when,
};
use crate::{
    base::{
        key::{PREFIX_BYTES, split},
        time::Timestamp,
    },
    storage::lsm::Stored,
};
use serde_json::Value;

const COLUMNS: &[&str] = &["core", "where", "at", "value bytes"];

/// Takes the bytes apart.
pub fn decode(names: &Names, bytes: &[u8]) -> Listing {
    let mut rows: Vec<Vec<Value>> = Vec::new();
    match split(bytes) {
        None => rows.push(vec!["too short".into(), format!("a stored key has {PREFIX_BYTES} bytes or more").into()]),
        Some((storage, index, partition, _)) => {
            let [table, index_name, _, values] = names.parts(bytes);
            rows.push(vec!["storage".into(), format!("{storage}: {table}").into()]);
            rows.push(vec!["index".into(), format!("{index}: {index_name}").into()]);
            rows.push(vec!["partition".into(), partition.0.into()]);
            rows.push(vec!["columns".into(), values.into()]);
        }
    }
    Listing { title: "key".into(), columns: &["part", "value"], rows }
}

/// Looks for its versions in all tables that may have some, and in the log.
pub async fn find(looker: &Looker, core: &Core, key: &[u8], report: &mut Report) {
    let mut rows = Vec::new();
    for dir in core.trees() {
        let Some(Some(tree)) = report.note(Stored::read(&looker.env, dir).await) else { continue };
        for range in tree.state.deleted.iter().filter(|range| range.has(key)) {
            rows.push(row(core, format!("{}, with a range of keys", dir.display()), range.at, None));
        }
        let may_have = || tree.tables().filter(|(_, table)| table.overlaps(key, key));
        looker.expect(may_have().map(|(_, table)| table.file_bytes).sum());
        for (level, meta) in may_have() {
            let Some(table) = report.note(tree.open(meta).await) else { continue };
            let read = looker.table(&table, |version| {
                if version.key == key {
                    let place = format!("{} at {}, level {level}", tree.path(meta).display(), version.offset);
                    rows.push(row(core, place, version.at, version.value));
                }
            });
            report.note(read.await);
        }
    }
    let mut deleted = Vec::new();
    let mut visit = |found: &[u8], at: Timestamp, value: Option<&[u8]>, state: State| {
        if found == key {
            rows.push(row(core, format!("{}, {}", core.log.display(), state.name()), at, value));
        }
    };
    for tablet in Tablet::all(looker, core).await {
        let Some(tablet) = report.note(tablet) else { continue };
        report.note(replay(looker, &tablet, &mut visit, |range| deleted.push(range)).await);
    }
    for range in deleted.iter().filter(|range| range.has(key)) {
        rows.push(row(core, format!("{}, with a range of keys", core.log.display()), range.at, None));
    }
    if !rows.is_empty() {
        report.listings.push(Listing { title: "its versions".into(), columns: COLUMNS, rows });
    }
}

fn row(core: &Core, place: String, at: Timestamp, value: Option<&[u8]>) -> Vec<Value> {
    let bytes = value.map_or(Value::from("deleted"), |value| Value::from(value.len()));
    vec![core.shard.0.into(), place.into(), when(at), bytes]
}
