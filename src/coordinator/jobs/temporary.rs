//! Drops the temporary schemas of sessions that have ended, also by a crash (see `state/temporary.rs`).

use super::{change_catalog, led_here, running};
use crate::{
    base::ids::Seat,
    catalog::{Catalog, Schema, Table, system_tablet},
    coordinator::state::{
        shared::Core,
        temporary::{drop_schema, session_of},
    },
    error::Result,
};
use std::{
    rc::{Rc, Weak},
    time::Duration,
};

/// How often a core looks for such schemas.
const POLL: Duration = Duration::from_secs(1);

pub(super) async fn run(core: Weak<Core>) {
    while let Some(core) = running(&core) {
        let catalog = core.shard.catalog();
        if catalog.has_application_sql()
            && catalog.temporary_schemas().any(|schema| is_abandoned(&core, &catalog, schema))
            && let Err(error) = drop_abandoned(&core).await
        {
            tracing::debug!(%error, "the temporary tables of a session that has ended stay for now");
        }
        let env = core.shard.env().clone();
        drop((core, catalog));
        env.sleep(POLL).await;
    }
}

/// Only the core of a session knows that it has ended. The leader of the system tablet stands in for nodes that have left.
fn is_abandoned(core: &Core, catalog: &Catalog, schema: &Schema) -> bool {
    let (router, process_id) = (core.shard.router(), session_of(schema).unwrap_or_default());
    match core.seat_of(process_id) {
        Some(seat) => {
            seat == Seat { node: router.node(), core: router.core() } && core.session_activity(process_id).is_none()
        }
        None => led_here(core, system_tablet(catalog)).is_some(),
    }
}

async fn drop_abandoned(core: &Rc<Core>) -> Result<()> {
    change_catalog(core, |catalog| {
        let before = catalog.clone();
        for schema in before.temporary_schemas().filter(|schema| is_abandoned(core, &before, schema)) {
            drop_schema(catalog, schema)?;
        }
        // A permanent table may have lost a default or a trigger.
        for id in catalog.tables_changed_since(&before) {
            if let Some(table) = catalog.table(id).cloned() {
                catalog.put_table(Table { version: table.version + 1, ..Table::clone(&table) });
            }
        }
        Ok(())
    })
    .await
}
