//! Takes an outdated index out of use on the nodes to which it looks current.
//!
//! This node writes other keys, so those nodes would miss its rows. So would this node, if it went back to its old build or rules.

use crate::{
    base::ids::TableId,
    catalog::{
        Index, IndexState, Table,
        index::{MIXED_RELEASES, Outdated, ZoneRules},
    },
    coordinator::{
        jobs::{CatalogTransaction, pause::Purpose},
        state::shared::Core,
    },
    error::Result,
    shard::Shard,
    sql::bind::outdated_indexes,
};
use std::rc::Rc;

/// Whether another node may still trust an index, and can be told not to.
pub fn is_needed(shard: &Shard, index: &Index, reason: Outdated) -> bool {
    match reason {
        Outdated::OtherZones => true,
        Outdated::MixedZones => false,
        Outdated::Corrected => index.state == IndexState::Valid && !super::all_nodes_agree(shard, reason),
    }
}

/// Withdraws all such indexes of a table.
pub async fn withdraw(core: &Rc<Core>, id: TableId) -> Result<()> {
    let mut transaction = CatalogTransaction::begin_with_table(core, id, Purpose::Withdrawal).await?;
    let catalog = transaction.catalog();
    let Some(old) = catalog.table(id) else { return Ok(()) };
    let mut table = Table::clone(old);
    for index in &mut table.indexes {
        match outdated_indexes::reason(&catalog, old, index).filter(|reason| is_needed(&core.shard, index, *reason)) {
            None => {}
            // A node with older functions cannot tell that the index is outdated.
            Some(Outdated::Corrected) => index.state = IndexState::Stale,
            Some(_) => {
                // An index without a record calls no routine, so any settings will do.
                let unrecorded = || Box::new(ZoneRules { time_zone: "UTC".into(), ..ZoneRules::default() });
                let rules = index.zone_rules.get_or_insert_with(unrecorded);
                (rules.release, rules.zones) = (MIXED_RELEASES.into(), None);
            }
        }
    }
    if table.indexes == old.indexes {
        transaction.rollback().await;
        return Ok(());
    }
    table.version += 1;
    transaction.catalog_mut()?.put_table(table);
    transaction.commit().await
}
