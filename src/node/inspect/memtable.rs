//! What a core has in memory, or would have after a start.

use super::{
    Listing, Report,
    folders::Core,
    looker::Looker,
    replay::{State, replay},
    stored_key,
    tablet::Tablet,
    when,
};
use crate::{base::time::Timestamp, storage::lsm::DeletedRange};
use serde_json::Value;
use std::{cmp::Reverse, collections::BTreeMap};

const COLUMNS: &[&str] = &["table", "index", "partition", "key", "at", "state", "value bytes", "stored key"];

/// Shows the first versions by key.
pub async fn look(looker: &Looker, core: &Core, report: &mut Report) {
    let mut versions: BTreeMap<(Vec<u8>, Reverse<Timestamp>, State), Option<usize>> = BTreeMap::new();
    let (mut count, mut bytes) = (0u64, 0u64);
    let mut deleted = Vec::new();
    let mut visit = |key: &[u8], at: Timestamp, value: Option<&[u8]>, state: State| {
        (count, bytes) = (count + 1, bytes + (key.len() + value.map_or(0, <[u8]>::len)) as u64);
        versions.insert((key.to_vec(), Reverse(at), state), value.map(<[u8]>::len));
        if versions.len() > looker.rows_max {
            versions.pop_last();
        }
    };
    let mut visit_deleted = |range: DeletedRange| {
        let keys = [&range.start, &range.end].map(|key| Value::from(looker.names.of(key)));
        deleted.push(keys.into_iter().chain([when(range.at)]).collect());
    };
    for tablet in Tablet::all(looker, core).await {
        let Some(tablet) = report.note(tablet) else { continue };
        report.note(replay(looker, &tablet, &mut visit, &mut visit_deleted).await);
    }
    let shown =
        if count > versions.len() as u64 { format!(", the first {} of them", versions.len()) } else { String::new() };
    let rows = versions.into_iter().map(|((key, Reverse(at), state), value)| {
        let value = value.map_or(Value::from("deleted"), Value::from);
        let rest = [when(at), state.name().into(), value, stored_key(&key)];
        looker.names.parts(&key).into_iter().map(Value::from).chain(rest).collect()
    });
    report.listings.push(Listing {
        title: format!("memtables of core {}: {count} versions, {bytes} bytes{shown}", core.shard),
        columns: COLUMNS,
        rows: rows.collect(),
    });
    if !deleted.is_empty() {
        let title = "key ranges deleted since the last flush".into();
        report.listings.push(Listing { title, columns: &["from", "to", "at"], rows: deleted });
    }
}
