//! Finds the local indexes of `auto` tables whose reads would pay for making them global.

use super::{Reports, Streaks, per_second};
use crate::{
    base::ids::TableId,
    catalog::{
        Catalog,
        index_conversion::{Conversion, is_convertible, of_index},
        index_keyspace,
    },
    coordinator::state::shared::Core,
    txn::Broken,
};
use std::collections::BTreeMap;

/// A global entry usually adds a participant to its commit, which costs about as much as so many hops.
const HOPS_PER_ENTRY: f64 = 4.0;
/// Fewer saved hops than this share of `auto-split-ops` are not worth a rebuild, however few entries are written.
const SAVED_SHARE_MIN: f64 = 0.01;
/// Both must hold for so many rounds in a row.
const ROUNDS: u32 = 3;

/// The conversions that are due. `streaks` is by the oids of the indexes.
pub(super) fn decide(
    core: &Core,
    catalog: &Catalog,
    reports: &Reports,
    hot_ops: f64,
    streaks: &mut Streaks<u32>,
) -> Vec<(TableId, Conversion)> {
    streaks.begin_round();
    let mut rates = BTreeMap::<(TableId, u32), (f64, f64)>::new();
    for report in reports.values() {
        for used in &report.indexes {
            let (saved, written) = rates.entry((TableId(used.table), used.oid)).or_default();
            *saved += per_second(report, used.saved_hops);
            *written += per_second(report, used.written_entries as f64);
        }
    }
    let ignores_writes = core.shard.transactions().is_broken(Broken::IgnoresIndexWrites);
    let due = rates.into_iter().filter_map(|((id, oid), (saved, written))| {
        let table = catalog.table(id).filter(|table| index_keyspace::obstacle(catalog, table).is_none())?;
        let index = table.indexes.iter().find(|index| index.oid == oid)?;
        let pays = (saved > HOPS_PER_ENTRY * written || ignores_writes) && saved >= SAVED_SHARE_MIN * hot_ops;
        let is_due = pays && is_convertible(table, index) && of_index(index).is_none() && streaks.extend(oid) >= ROUNDS;
        let (saved_hops, written_entries) = (saved.ceil() as u64, written as u64);
        is_due
            .then(|| (id, Conversion { oid, decided_at: core.shard.env().wall_micros(), saved_hops, written_entries }))
    });
    due.collect()
}
