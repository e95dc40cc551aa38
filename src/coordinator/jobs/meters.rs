//! Measures the moves of rows that a core carries out, also those that wait for their turn.

use super::led_here;
use crate::{
    base::{
        boxed::boxed,
        ids::{IndexId, KeyspaceId, TabletId},
        key,
        write::Write,
    },
    catalog::Table,
    cluster::JobId,
    coordinator::state::shared::Core,
    tablet::transfers::Meter,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

/// Samples of each table from which the size of a move is estimated.
const SAMPLES: usize = 64;

/// A keyspace, and the source and target of its rows.
type Move = (KeyspaceId, TabletId, TabletId);

#[derive(Default)]
pub(super) struct Meters(BTreeMap<Move, Rc<Meter>>);

impl Meters {
    /// Keeps a meter for exactly those moves whose source is led here.
    pub async fn follow(&mut self, core: &Core, moves: &BTreeSet<Move>) {
        let mut old = std::mem::take(&mut self.0);
        for &own in moves.iter().filter(|(_, source, _)| led_here(core, *source).is_some()) {
            let meter = match old.remove(&own) {
                Some(meter) => meter,
                None => {
                    let total = boxed(estimate(core, own)).await;
                    core.shard.tablets().transfers().begin(core.shard.env(), JobId::Rows(own.0, own.1, own.2), total)
                }
            };
            self.0.insert(own, meter);
        }
    }

    /// Hands out the meter for an attempt. The next attempt gets a new one, with a new estimate.
    pub fn take(&mut self, own: Move) -> Option<Rc<Meter>> {
        self.0.remove(&own).inspect(|meter| meter.restart())
    }
}

async fn estimate(core: &Core, (id, source, target): Move) -> Option<u64> {
    let (catalog, transactions) = (core.shard.catalog(), led_here(core, source)?);
    let tables: Vec<&Table> = crate::catalog::index_keyspace::tables_in(&catalog, id).map(|table| &**table).collect();
    let keyspace = catalog.keyspace(id)?;
    let samples = transactions.sample_positions(keyspace, &tables, &keyspace.moving(source, target), SAMPLES).await;
    Some(samples.ok()?.iter().map(|sample| sample.bytes).sum())
}

/// The bytes of a page that the estimate covers: those of rows, without index entries.
pub(super) fn row_bytes(writes: &[Write]) -> usize {
    let rows = writes.iter().filter(|it| key::split(&it.key).is_some_and(|(_, index, ..)| index == IndexId::PRIMARY));
    rows.map(|write| write.key.len() + write.value().map_or(0, <[u8]>::len)).sum()
}
