//! Stores `--defaults` at the first start, and compares it with what is stored at later ones.

use super::change_catalog;
use crate::{
    base::{features::Feature, sqlstate::SqlState},
    catalog::{Catalog, Preset, Table, defaults},
    coordinator::state::shared::Core,
    error::{Error, Result},
};
use std::{rc::Rc, sync::Arc, time::Duration};

/// How long the choice is tried to be stored, and the pause between two attempts.
const STORE_TIME_MAX: Duration = Duration::from_secs(60);
const STORE_PAUSE: Duration = Duration::from_millis(200);

/// Makes `wanted` the defaults if nothing has been created yet, and fails if others apply. A node that joins a running cluster
/// only compares. All nodes may call it at once.
pub async fn settle(core: &Rc<Core>, wanted: Preset, is_joining: bool) -> Result<()> {
    let (env, deadline) = (core.shard.env(), core.shard.env().now() + STORE_TIME_MAX);
    let store = |catalog: &mut Catalog| {
        if is_to_be_stored(catalog, wanted, is_joining)? {
            defaults::choose(catalog, wanted);
        }
        Ok(())
    };
    while is_to_be_stored(&core.shard.catalog(), wanted, is_joining)? {
        let feature = if wanted == Preset::Scalable { Feature::AutoPartitioning } else { Feature::PostgresDefaults };
        match core.shard.router().require_feature(feature) {
            // Older nodes have these defaults, and could not read the row.
            Err(_) if wanted == Preset::Distdb => return Ok(()),
            enabled => enabled?,
        }
        // Storing it twice changes nothing, so even an attempt with an unknown outcome can be repeated.
        match change_catalog(core, store).await {
            Ok(()) => return Ok(()),
            Err(error) if error.state() == SqlState::CONFIG_FILE_ERROR => return Err(error),
            Err(error) if core.stopping.get() || env.now() >= deadline => return Err(error),
            Err(error) => tracing::debug!(%error, "the defaults are not stored yet"),
        }
        env.sleep(STORE_PAUSE).await;
    }
    Ok(())
}

fn is_to_be_stored(catalog: &Catalog, wanted: Preset, is_joining: bool) -> Result<bool> {
    let is_unused = || {
        let is_plain = |table: &Arc<Table>| table.indexes.is_empty() && !table.needs_pipeline();
        !catalog.is_restoring() && catalog.first_user_object().is_none() && catalog.tables().all(is_plain)
    };
    let stored = match defaults::chosen(catalog) {
        None if !is_joining && is_unused() => return Ok(true),
        chosen => chosen.unwrap_or_default(),
    };
    if stored == wanted {
        return Ok(false);
    }
    let (wanted, stored) = (wanted.name(), stored.name());
    let message = format!("--defaults {wanted} is refused: the databases were set up with the defaults {stored}");
    Err(Error::new(SqlState::CONFIG_FILE_ERROR, message).with_hint(format!(
        "Leave --defaults (DISTDB_DEFAULTS) out. A new database gets other defaults by CREATE DATABASE name DEFAULTS {wanted}."
    )))
}
