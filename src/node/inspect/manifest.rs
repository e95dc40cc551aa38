//! What the trees of a core are made of.

use super::{Listing, Report, folders::Core, looker::Looker, when};
use crate::storage::lsm::{DeletedRange, Stored};
use serde_json::Value;
use std::rc::Rc;

/// A line for each tree, and one for each of its levels.
pub async fn look(looker: &Looker, core: &Core, report: &mut Report) {
    for dir in core.trees() {
        let Some(Some(tree)) = report.note(Stored::read(&looker.env, dir).await) else { continue };
        let state = &tree.state;
        let facts = [
            ("next file", state.next_number),
            ("log position up to which all is in SSTables", state.flushed.0),
            ("bytes of transaction state", state.attachment.len() as u64),
        ];
        report.listings.push(Listing {
            title: format!("LSM tree of core {}, in {}", core.shard, dir.display()),
            columns: &["fact", "value"],
            rows: facts.into_iter().map(|(name, value)| vec![name.into(), value.into()]).collect(),
        });
        let levels = state.levels.iter().enumerate().filter(|(_, tables)| !tables.is_empty());
        let levels = levels.map(|(level, tables)| {
            let sum =
                |of: fn(&crate::storage::lsm::manifest::edit::TableMeta) -> u64| tables.iter().map(of).sum::<u64>();
            let names: Vec<String> = tables.iter().map(|table| table.number.to_string()).collect();
            let figures = [sum(|table| table.file_bytes), sum(|table| table.properties.entries)];
            let mut row = vec![Value::from(level), Value::from(tables.len())];
            row.extend(figures.map(Value::from));
            row.push(names.join(" ").into());
            row
        });
        report.listings.push(Listing {
            title: "its levels".into(),
            columns: &["level", "tables", "bytes", "versions", "numbers"],
            rows: levels.collect(),
        });
        if !state.deleted.is_empty() {
            let row = |range: &Rc<DeletedRange>| {
                let keys = [&range.start, &range.end].map(|key| looker.names.of(key).into());
                keys.into_iter().chain([when(range.at)]).collect()
            };
            report.listings.push(Listing {
                title: "deleted key ranges that its SSTables may still contain".into(),
                columns: &["from", "to", "at"],
                rows: state.deleted.iter().map(row).collect(),
            });
        }
    }
}
