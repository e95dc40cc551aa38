//! Databases and schemas.

use super::edit::skipping;
use crate::{
    base::{
        boxed::boxed,
        ids::{DatabaseId, RoleId, SchemaId},
        sqlstate::SqlState,
    },
    catalog::{Database, Locale, Object, Preset, Schema},
    coordinator::{
        execution::{Execution, nested, plan::CachedPlan},
        state::activity::cluster_activity::ClusterActivity,
    },
    error::{Error, Result},
    rpc::{
        Stop,
        activity::{ActivityRequest, SessionReport},
    },
    sql::{names::quote, syntax::objects::SchemaScript, system},
};
use std::time::Duration;

/// As in PostgreSQL, DROP DATABASE gives sessions so long to end: a client may have closed its connection just before.
const CLOSING_TIME_MAX: Duration = Duration::from_secs(5);
const CLOSING_PAUSE: Duration = Duration::from_millis(50);

pub fn create_database(
    execution: &mut Execution<'_>,
    name: &str,
    owner: RoleId,
    (defaults, locale): (Preset, &Locale),
) -> Result<()> {
    super::concurrent::check_alone(execution, "CREATE DATABASE")?;
    if execution.connection.catalog().database(name).is_some() {
        let message = format!("database \"{name}\" already exists");
        return Err(Error::new(SqlState::DUPLICATE_DATABASE, message));
    }
    if defaults == Preset::Scalable {
        crate::catalog::auto::mark(execution.connection.catalog_mut()?);
    }
    let catalog = execution.connection.catalog_mut()?;
    let database = DatabaseId(catalog.next_oid());
    catalog.put_database(Database::new(database, name).with_locale(defaults, locale.clone()));
    let id = SchemaId(catalog.next_oid());
    catalog.put_schema(Schema { id, database, name: "public".into() });
    catalog.adopt(Object::Database(database), owner);
    catalog.adopt(Object::Schema(id), owner);
    catalog.return_records_to(database);
    Ok(())
}

/// Precedes the locks of DROP DATABASE, which would wait for the transactions of other sessions and stop their writes. Fails with
/// 55006 unless those sessions end soon.
pub async fn require_unused(execution: &Execution<'_>, name: &str) -> Result<()> {
    super::concurrent::check_alone(execution, "DROP DATABASE")?;
    let (connection, shard) = (&*execution.connection, &execution.connection.core.shard);
    let database = connection.catalog().database(name).map(|database| database.id);
    let Some(database) = database.filter(|database| *database != connection.database) else { return Ok(()) };
    crate::kv::slots::check_inactive(shard.kv(), database).await?;
    let (began, request) = (shard.env().now(), ActivityRequest { sessions: true, ..ActivityRequest::default() });
    loop {
        let activity = connection.cancel.race(boxed(ClusterActivity::collect(&connection.core, request))).await?;
        let count = activity.sessions().filter(|(_, it)| it.database == database.0 && is_of_client(it)).count();
        // The sessions of a node that is down or cut off can do nothing. One that is only slow may have some.
        let topology = shard.control().topology();
        let reached = topology.members.keys().filter(|node| !shard.control().misses(**node));
        let slow = reached.map(|node| topology.name_of(*node)).find(|name| activity.missing.contains(name));
        let detail = match (count, slow) {
            (0, None) => return Ok(()),
            (0, Some(node)) => format!("Node {node} has not told which sessions it has."),
            (1, _) => "There is 1 other session using the database.".to_owned(),
            _ => format!("There are {count} other sessions using the database."),
        };
        if shard.env().now().saturating_sub(began) >= CLOSING_TIME_MAX {
            let message = format!("database \"{name}\" is being accessed by other users");
            return Err(Error::new(SqlState::OBJECT_IN_USE, message)
                .with_detail(detail)
                .with_hint("Close the sessions, or end them with DROP DATABASE … WITH (FORCE)."));
        }
        shard.env().sleep(CLOSING_PAUSE).await;
    }
}

/// DROP DATABASE misses a session whose node is out of reach, or that connects at that moment. Nobody could ever connect to what such a
/// session creates.
pub fn require_own_database(execution: &Execution<'_>) -> Result<()> {
    let connection = &*execution.connection;
    if connection.catalog().database_by_id(connection.database).is_some() {
        return Ok(());
    }
    Err(Error::new(SqlState::INVALID_CATALOG_NAME, "the database of this session was dropped")
        .with_hint("Connect again."))
}

/// The node's own jobs have no address, and the idle sessions of a shard-local handle belong to no call.
fn is_of_client(session: &SessionReport) -> bool {
    let is_pooled = session.remote == "embedded" && session.application == "shard-local" && session.transaction == 0;
    !session.remote.is_empty() && !is_pooled
}

pub async fn drop_database(execution: &mut Execution<'_>, name: &str, if_exists: bool) -> Result<()> {
    let Some(database) = execution.connection.catalog().database(name).map(|database| database.id) else {
        let message = format!("database \"{name}\" does not exist");
        if if_exists {
            skipping(execution, SqlState::SUCCESSFUL_COMPLETION, format!("{message}, skipping"));
            return Ok(());
        }
        return Err(Error::new(SqlState::INVALID_CATALOG_NAME, message));
    };
    if database == execution.connection.database {
        return Err(Error::new(SqlState::OBJECT_IN_USE, "cannot drop the currently open database"));
    }
    crate::kv::slots::check_inactive(execution.connection.core.shard.kv(), database).await?;
    execution.connection.catalog_mut()?.remove_database(database);
    Ok(())
}

pub fn create_schema(execution: &mut Execution<'_>, name: &str, if_not_exists: bool, owner: RoleId) -> Result<()> {
    let database = execution.connection.database;
    let existing = execution.connection.catalog().resolve_schema(database, name).map(|schema| schema.id);
    if let Some(id) = existing
        && execution.connection.catalog_mut()?.claim_schema(id)
    {
        execution.connection.catalog_mut()?.set_owner(Object::Schema(id), owner);
        return Ok(());
    }
    if existing.is_some() || system::namespace_oid(name).is_some() {
        let message = format!("schema \"{name}\" already exists");
        if if_not_exists {
            skipping(execution, SqlState::DUPLICATE_SCHEMA, format!("{message}, skipping"));
            return Ok(());
        }
        return Err(Error::new(SqlState::DUPLICATE_SCHEMA, message));
    }
    let catalog = execution.connection.catalog_mut()?;
    let id = SchemaId(catalog.next_oid());
    catalog.put_schema(Schema { id, database, name: name.to_string() });
    catalog.adopt(Object::Schema(id), owner);
    Ok(())
}

/// The client has written it, so its names need privileges that those of [`nested::run_sql`] do not.
async fn run_element(execution: &mut Execution<'_>, text: &str) -> Result<()> {
    let parsed = nested::parse(execution, text).await?;
    let plan = boxed(CachedPlan::with_types(execution.connection, parsed, &[])).await?;
    nested::run(execution, &plan, Vec::new()).await.map(drop)
}

/// Creates a schema and its elements. They find it first in the search path, and belong to its owner.
pub async fn run_script(execution: &mut Execution<'_>, script: &SchemaScript) -> Result<()> {
    let id = SchemaId(execution.connection.catalog().oids_end());
    nested::run_sql(execution, &script.head, &[], Vec::new()).await?;
    let (catalog, connection) = (execution.connection.catalog(), &mut *execution.connection);
    let schema = catalog.schema(id).ok_or_else(|| Error::unsupported("CREATE SCHEMA kv with elements"))?;
    let path = connection.settings.get("search_path").unwrap_or_default();
    let first: Vec<String> = [quote(&schema.name), path.clone()].into_iter().filter(|part| !part.is_empty()).collect();
    connection.set("search_path", Some(&first.join(", ")), true, false)?;
    let definer = connection.set_definer(Some(catalog.owner(Object::Schema(id))));
    let mut outcome = Ok(());
    for element in &script.elements {
        outcome = run_element(execution, element).await;
        if outcome.is_err() {
            break;
        }
    }
    execution.connection.set_definer(definer);
    outcome.and(execution.connection.set("search_path", Some(&path), true, false))
}

/// Ends the sessions that are connected to a database, on every node, if the role may end them all.
pub async fn end_sessions(execution: &Execution<'_>, database: DatabaseId) -> Result<()> {
    let (core, catalog) = (&execution.connection.core, execution.connection.catalog());
    crate::kv::slots::check_inactive(core.shard.kv(), database).await?;
    let activity =
        ClusterActivity::collect(core, ActivityRequest { sessions: true, ..ActivityRequest::default() }).await?;
    let sessions: Vec<_> = activity.sessions().map(|(_, it)| it).filter(|it| it.database == database.0).collect();
    let (roles, own) = (catalog.roles(), execution.connection.actor(&catalog).role);
    let may_end = |role: RoleId| {
        let is_entitled = [role, RoleId::SIGNAL_BACKEND].iter().any(|it| roles.has_privileges_of(own, *it));
        roles.is_superuser(own) || is_entitled && !roles.is_superuser(role)
    };
    if !sessions.iter().all(|session| may_end(RoleId(session.role))) {
        return Err(Error::new(
            SqlState::INSUFFICIENT_PRIVILEGE,
            "permission denied to stop the sessions of the database",
        )
        .with_hint("It takes the privileges of their roles or of pg_signal_backend."));
    }
    for session in sessions {
        core.stop(session.process_id, Stop { secret: None, ends: true }).await?;
    }
    Ok(())
}
