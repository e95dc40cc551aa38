//! Keeps indexes in step with the cluster's time zone release.
//!
//! The topology has the release of each member. Once all have the same, that is the cluster's, and the leader of the system tablet
//! rebuilds the indexes that depend on other rules (`sql/bind/index_zones.rs`). Until then every node reports the difference.

use super::{
    Session,
    state::{
        connection::{Connection, Startup},
        identity::Principal,
        shared::Core,
    },
};
use crate::{
    base::{boxed::boxed, datetime::tzdb, features::Feature, ids::ShardId, sqlstate::SqlState},
    catalog::{Catalog, Index, Table, key_text::name_path, system_tablet},
    error::{Error, Result},
    shard::Shard,
    sql::{
        bind::index_zones::{has_unknown_settings, mismatch, recorded_settings, reindex_statement},
        names::quote,
    },
};
use std::{
    collections::BTreeMap,
    rc::{Rc, Weak},
    time::Duration,
};

const POLL: Duration = Duration::from_secs(1);
/// The pause after a rebuild has failed for a reason that may pass.
const RETRY_PAUSE: Duration = Duration::from_secs(3);
/// The SQLSTATE classes of such reasons: connections, conflicts, locks and elections.
const TRANSIENT_CLASSES: [&str; 4] = ["08", "40", "55", "57"];
/// The most troubles that a node reports. `distdb verify` names all indexes.
const TROUBLES_MAX: usize = 20;

/// The members and indexes whose time zone rules differ from this node's.
pub fn troubles(shard: &Shard) -> Vec<Error> {
    let catalog = shard.catalog();
    let indexes = mismatches(shard, &catalog).into_iter().map(|(_, _, error)| error);
    disagreement(shard).into_iter().chain(indexes).take(TROUBLES_MAX).collect()
}

fn disagreement(shard: &Shard) -> Option<Error> {
    let (topology, own) = (shard.control().topology(), tzdb::version());
    let others = topology.live_members().filter(|(node, _)| *node != shard.router().node());
    let differing = Vec::from_iter(others.filter_map(|(_, member)| {
        let release = member.build.time_zones.as_deref().unwrap_or(tzdb::UNRECORDED_VERSION);
        (release != own).then(|| format!("{} has {release}", member.name))
    }));
    if differing.is_empty() || !topology.is_enabled(Feature::BoundDefinitions) {
        return None;
    }
    let message = format!("this node has the time zone rules {own}, but {}", differing.join(", "));
    Some(
        Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .with_hint("Install the same release of tzdata on all nodes, and restart those that had another."),
    )
}

fn mismatches<'c>(shard: &Shard, catalog: &'c Catalog) -> Vec<(&'c Table, &'c Index, Error)> {
    let are_recorded = shard.router().is_enabled(Feature::BoundDefinitions);
    let indexes =
        catalog.tables_to_back_up().flat_map(|table| table.indexes.iter().map(move |index| (&**table, index)));
    indexes.filter_map(|(table, index)| Some((table, index, mismatch(catalog, table, index, are_recorded)?))).collect()
}

/// Logs new troubles on the first core, and rebuilds indexes on the leader's, until the core stops.
pub(super) async fn run(core: Weak<Core>) {
    let (mut logged_at, mut rebuilt_at) = (None, None);
    let (mut logged, mut failed) = (Vec::<Error>::new(), BTreeMap::new());
    while let Some(core) = core.upgrade().filter(|core| !core.stopping.get()) {
        let (shard, mut pause) = (&core.shard, POLL);
        let versions = Some((shard.catalog().version(), shard.control().topology().version));
        if shard.id() == ShardId(0) && logged_at != versions {
            let current = troubles(shard);
            for new in current.iter().filter(|new| logged.iter().all(|old| old.message() != new.message())) {
                tracing::warn!("{}. {}", new.message(), new.hint().unwrap_or_default());
            }
            (logged, logged_at) = (current, versions);
        }
        if rebuilt_at != versions && shard.tablets().peek(system_tablet(&shard.catalog())).is_some() {
            if rebuild_all(&core, &mut failed).await {
                rebuilt_at = versions;
            } else {
                pause = RETRY_PAUSE;
            }
        }
        let env = shard.env().clone();
        drop(core);
        env.sleep(pause).await;
    }
}

/// False if a rebuild must be tried again. `failed` has the oids of the indexes that cannot be built, with their tables' versions.
async fn rebuild_all(core: &Rc<Core>, failed: &mut BTreeMap<u32, u32>) -> bool {
    let (catalog, mut is_complete) = (core.shard.catalog(), true);
    let outdated = mismatches(&core.shard, &catalog);
    failed
        .retain(|oid, version| outdated.iter().any(|(table, index, _)| (index.oid, table.version) == (*oid, *version)));
    for (table, index, _) in outdated {
        if has_unknown_settings(index) || failed.contains_key(&index.oid) || disagreement(&core.shard).is_some() {
            continue;
        }
        let Some((database, statement)) = reindex_statement(&catalog, table, index) else { continue };
        let Err(error) = boxed(execute(core, database, &statement, index)).await else {
            tracing::info!("index \"{}\" was rebuilt with the time zone rules {}", index.name, tzdb::version());
            continue;
        };
        tracing::warn!(%error, "index \"{}\" could not be rebuilt with the time zone rules {}", index.name, tzdb::version());
        if TRANSIENT_CLASSES.iter().any(|class| error.state().as_str().starts_with(class)) {
            is_complete = false;
        } else {
            failed.insert(index.oid, table.version);
        }
    }
    is_complete
}

/// Runs a statement that builds an index, in a session of its own.
pub(super) async fn execute(core: &Rc<Core>, database: String, statement: &str, index: &Index) -> Result<()> {
    // The database's own defaults must not stop a rebuild.
    let settings = [
        ("lock_timeout", "10s"),
        ("statement_timeout", "0"),
        ("transaction_timeout", "0"),
        ("default_transaction_read_only", "off"),
    ];
    let mut parameters = settings.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec();
    parameters.extend(recorded_settings(index));
    let startup = Startup { user: "distdb".into(), database, parameters, ..Startup::default() };
    let mut connection = Connection::open(core.clone(), &Principal::trusted(), startup)?;
    if has_unknown_settings(index) {
        // The application's search path was not recorded, and a function may call its neighbours by their bare names.
        let catalog = core.shard.catalog();
        let called = index.stored_sql().flat_map(|sql| &sql.meanings().routines);
        let mut path = Vec::from_iter(connection.settings.search_path().iter().map(|schema| quote(schema)));
        path.extend(called.filter_map(|it| name_path(&catalog, it.oid)).map(|[_, schema, _]| quote(schema)));
        connection.set("search_path", Some(path.join(", ").as_str()), false, false)?;
    }
    let mut session = Session::new(connection);
    let running = async {
        if let Some(parsed) = session.parse_script(statement).await?.next()? {
            session.start_simple(&parsed, 1).await?;
        }
        session.end_batch().await
    };
    let outcome = running.await;
    if let Err(error) = &outcome {
        session.fail(error).await;
    }
    outcome
}
