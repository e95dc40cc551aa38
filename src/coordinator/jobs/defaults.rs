//! Stores the defaults at the first start, and compares `--defaults` with them at later ones.

use super::change_catalog;
use crate::{
    base::{features::Feature, sqlstate::SqlState},
    catalog::{
        Catalog, Preset, Table,
        defaults::{self, Choice},
    },
    coordinator::state::shared::Core,
    error::{Error, Result},
};
use std::{rc::Rc, sync::Arc, time::Duration};

/// How long the choice is tried to be stored, and the pause between two attempts.
const STORE_TIME_MAX: Duration = Duration::from_secs(60);
const STORE_PAUSE: Duration = Duration::from_millis(200);

/// Makes `wanted` the defaults if nothing has been created yet, and fails if the flag contradicts those that apply.
/// All nodes may call it at once.
pub async fn settle(core: &Rc<Core>, wanted: Preset, choice: Choice) -> Result<()> {
    let (env, deadline) = (core.shard.env(), core.shard.env().now() + STORE_TIME_MAX);
    let store = |catalog: &mut Catalog| {
        if is_to_be_stored(catalog, wanted, choice)? {
            defaults::choose(catalog, wanted, choice);
        }
        Ok(())
    };
    while is_to_be_stored(&core.shard.catalog(), wanted, choice)? {
        // Nodes of release 0.4 begin with the defaults `distdb`, and may serve already.
        if choice == Choice::Assumed && core.shard.router().require_feature(Feature::CorrectedResults).is_err() {
            return Ok(());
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

fn is_to_be_stored(catalog: &Catalog, wanted: Preset, choice: Choice) -> Result<bool> {
    let is_unused = || {
        let is_plain = |table: &Arc<Table>| table.indexes.is_empty() && !table.needs_pipeline();
        !catalog.is_restoring() && catalog.first_user_object().is_none() && catalog.tables().all(is_plain)
    };
    let stored = match (choice, defaults::chosen(catalog)) {
        (Choice::Assumed, chosen) => return Ok(chosen.is_none() && is_unused()),
        (Choice::Given, _) if !defaults::is_given(catalog) && is_unused() => return Ok(true),
        (_, chosen) => chosen.unwrap_or_default(),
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
