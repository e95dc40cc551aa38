//! Rebuilds outdated indexes (`sql/bind/outdated_indexes.rs`), fills the GIN indexes that were recorded without entries, and makes
//! those indexes global that are marked for it (`catalog/index_conversion.rs`).
//!
//! A node that finds an outdated index first withdraws it from the others. Once all nodes compute the same keys, the leader of the
//! system tablet runs REINDEX CONCURRENTLY for one index after the other. The catalog is the whole state of the job, so a restart or
//! another leader carries on, and the indexes of a restored backup are found too.

mod statement;
mod withdraw;

use super::state::shared::Core;
use crate::{
    base::{boxed::boxed, datetime::tzdb, ids::ShardId, sqlstate::SqlState},
    catalog::{Catalog, Index, IndexState, Object, Table, index::Outdated, index_conversion, system_tablet},
    cluster::JobId,
    error::{Error, Result},
    shard::Shard,
    sql::bind::{
        index_routines::{Callees, routines_of},
        index_zones::has_unknown_time_zone,
        outdated_indexes,
    },
};
use statement::{drop_copy, execute, make_global, names_of};
use std::{
    collections::{BTreeMap, BTreeSet},
    rc::{Rc, Weak},
    time::Duration,
};

const POLL: Duration = Duration::from_secs(1);
/// The polls between failed rebuilds double up to this. Each attempt uses up one of the table's index numbers.
const REBUILD_PAUSE_MAX: u32 = 1 << 15;
/// The same for a GIN index, which is filled in place.
const FILL_PAUSE_MAX: u32 = 30;
/// The most troubles that a node reports. `distdb verify` names all indexes.
const TROUBLES_MAX: usize = 20;

/// The members whose time zone rules differ from this node's, and the outdated indexes.
pub fn troubles(shard: &Shard) -> Vec<Error> {
    let catalog = shard.catalog();
    // During a rolling upgrade they are expected, and no rebuild would help.
    let is_trouble = |reason: &Outdated| *reason != Outdated::Corrected || all_nodes_agree(shard, *reason);
    let indexes = indexes(&catalog).filter(|(_, index)| index.copy_of.is_none()).filter_map(|(table, index)| {
        let reason = outdated_indexes::reason(&catalog, table, index).filter(is_trouble)?;
        let (database, name) = names_of(&catalog, table, index)?;
        let remedy = match is_left_to_owner(&catalog, table, index) {
            true => "With the TimeZone and search_path of the application, run",
            false => {
                "The cluster rebuilds it once all nodes agree. If that fails, drop it, or correct the rows and run"
            }
        };
        let hint = format!("Queries do not read it. {remedy} REINDEX INDEX {name} in database \"{database}\".");
        Some(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, reason.describe(index)).with_hint(hint))
    });
    disagreement(shard).into_iter().chain(indexes).take(TROUBLES_MAX).collect()
}

fn disagreement(shard: &Shard) -> Option<Error> {
    let (topology, own) = (shard.control().topology(), tzdb::version());
    let others = topology.live_members().filter(|(node, _)| *node != shard.router().node());
    let differing = Vec::from_iter(others.filter_map(|(_, member)| {
        let release = member.build.time_zones.as_deref().unwrap_or(tzdb::UNRECORDED_VERSION);
        (release != own).then(|| format!("{} has {release}", member.name))
    }));
    if differing.is_empty() {
        return None;
    }
    let message = format!("this node has the time zone rules {own}, but {}", differing.join(", "));
    Some(
        Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .with_hint("Install the same release of tzdata on all nodes, and restart those that had another."),
    )
}

fn indexes(catalog: &Catalog) -> impl Iterator<Item = (&Table, &Index)> {
    catalog.tables_to_back_up().flat_map(|table| table.indexes.iter().map(move |index| (&**table, index)))
}

/// Whether a rebuild would give an index that all nodes can trust.
fn all_nodes_agree(shard: &Shard, reason: Outdated) -> bool {
    match reason {
        Outdated::Corrected => outdated_indexes::are_all_upgraded(|feature| shard.router().is_enabled(feature)),
        Outdated::OtherZones => false,
        Outdated::MixedZones => disagreement(shard).is_none(),
    }
}

/// A rebuild runs functions as the table's owner, and those of a stale index may have been replaced by another role.
fn is_left_to_owner(catalog: &Catalog, table: &Table, index: &Index) -> bool {
    let path = index.zone_rules.as_ref().map(|rules| rules.search_path.as_slice()).unwrap_or_default();
    let is_foreign = |oid| !catalog.is_owned_by(Object::Table(table.id), catalog.owner(Object::Routine(oid)));
    has_unknown_time_zone(catalog, index)
        || index.state == IndexState::Stale
            && routines_of(catalog, index, path, &mut Callees::new()).into_iter().any(is_foreign)
}

fn is_due(shard: &Shard, catalog: &Catalog, table: &Table, index: &Index) -> bool {
    if is_to_convert(catalog, table, index) || index.awaits_entries() {
        return true;
    }
    index.state.is_built()
        && outdated_indexes::reason(catalog, table, index).is_some_and(|reason| all_nodes_agree(shard, reason))
        && !is_left_to_owner(catalog, table, index)
}

/// An outdated index is rebuilt first.
fn is_to_convert(catalog: &Catalog, table: &Table, index: &Index) -> bool {
    index_conversion::is_pending(table, index) && outdated_indexes::reason(catalog, table, index).is_none()
}

async fn rebuild(core: &Rc<Core>, catalog: &Catalog, table: &Table, index: &Index) -> Result<()> {
    if is_to_convert(catalog, table, index) {
        boxed(make_global(core, table, index)).await?;
        tracing::info!("index \"{}\" was made global", index.name);
    } else {
        boxed(execute(core, "REINDEX", table, index)).await?;
        tracing::info!("index \"{}\" was rebuilt", index.name);
    }
    Ok(())
}

fn is_leader(shard: &Shard) -> bool {
    shard.tablets().peek(system_tablet(&shard.catalog())).is_some()
}

/// Logs new troubles and withdraws indexes on the first core, and rebuilds them on the leader's, until the core stops.
pub(super) async fn run(core: Weak<Core>) {
    let (mut withdrawn_at, mut rebuilt_at) = (None, None);
    let (mut logged, mut backoffs) = (Vec::<Error>::new(), BTreeMap::new());
    while let Some(core) = core.upgrade().filter(|core| !core.stopping.get()) {
        let shard = &core.shard;
        let versions = Some((shard.catalog().version(), shard.control().topology().version));
        if shard.id() == ShardId(0) && withdrawn_at != versions {
            let current = troubles(shard);
            for new in current.iter().filter(|new| logged.iter().all(|old| old.message() != new.message())) {
                tracing::warn!("{}. {}", new.message(), new.hint().unwrap_or_default());
            }
            logged = current;
            if withdraw_all(&core).await {
                withdrawn_at = versions;
            }
        }
        if is_leader(shard) && rebuilt_at != versions && rebuild_all(&core, &mut backoffs).await {
            rebuilt_at = versions;
        }
        let env = shard.env().clone();
        drop(core);
        env.sleep(POLL).await;
    }
}

/// False if it must be tried again.
async fn withdraw_all(core: &Rc<Core>) -> bool {
    let (shard, catalog, mut is_complete) = (&core.shard, core.shard.catalog(), true);
    let trusted = indexes(&catalog).filter(|(table, index)| {
        outdated_indexes::reason(&catalog, table, index).is_some_and(|reason| withdraw::is_needed(shard, index, reason))
    });
    for table in BTreeSet::from_iter(trusted.map(|(table, _)| table.id)) {
        if let Err(error) = boxed(withdraw::withdraw(core, table)).await {
            tracing::debug!(%error, "an outdated index is still in use");
            is_complete = false;
        }
    }
    is_complete
}

/// The pause after the last failure to rebuild an index, and what is left of it, in polls.
#[derive(Default)]
struct Backoff {
    pause: u32,
    left: u32,
}

/// False if it must be tried again. `backoffs` is by the oids of the indexes.
async fn rebuild_all(core: &Rc<Core>, backoffs: &mut BTreeMap<u32, Backoff>) -> bool {
    let (catalog, mut earlier) = (core.shard.catalog(), std::mem::take(backoffs));
    let is_clean = drop_copies(core).await;
    for (table, index) in indexes(&catalog).filter(|(table, index)| is_due(&core.shard, &catalog, table, index)) {
        let Backoff { pause, left } = earlier.remove(&index.oid).unwrap_or_default();
        let has_copy = !is_clean && table.indexes.iter().any(|index| index.copy_of.is_some());
        if left > 0 || has_copy || core.stopping.get() || !is_leader(&core.shard) {
            backoffs.insert(index.oid, Backoff { pause, left: left.saturating_sub(1) });
            if left > 0 && index_conversion::is_pending(table, index) {
                let cause = format!("an attempt has failed (see the log), and the next begins in {left} seconds");
                core.shard.tablets().transfers().note_obstacle(core.shard.env(), JobId::Index(index.oid), &cause);
            }
        } else if let Err(error) = rebuild(core, &catalog, table, index).await {
            tracing::warn!(%error, "index \"{}\" could not be rebuilt", index.name);
            let pause = (2 * pause).clamp(1, if index.awaits_entries() { FILL_PAUSE_MAX } else { REBUILD_PAUSE_MAX });
            backoffs.insert(index.oid, Backoff { pause, left: pause });
            // The next poll tries again.
            drop_copies(core).await;
        }
    }
    is_clean && backoffs.is_empty()
}

/// Drops what failed or interrupted rebuilds have left. False if it must be tried again.
async fn drop_copies(core: &Rc<Core>) -> bool {
    let (catalog, mut is_clean) = (core.shard.catalog(), true);
    for (table, index) in indexes(&catalog).filter(|(_, index)| index.copy_of.is_some()) {
        // A former leader would drop the copy that its successor is filling.
        is_clean &= is_leader(&core.shard) && boxed(drop_copy(core, table, index)).await.is_ok();
    }
    is_clean
}
