//! Tells the user of pg_dump what it will leave out. Without `--verbose` it prints only the warnings that come with the login.

use super::connection::{Connection, Startup};
use crate::{
    base::sqlstate::SqlState,
    catalog::{Catalog, Defaults, Engine, Role, SQL_KEYSPACE, TableKind},
    error::Error,
    sql::names::quote,
};

const NAMES_MAX: usize = 10;
/// The first version for which pg_dumpall writes the options of memberships.
const VERSION_WITH_OPTIONS: &str = "16.0 (distdb)";

fn listed(names: &[String]) -> String {
    let more = if names.len() > NAMES_MAX { format!(" and {} more", names.len() - NAMES_MAX) } else { String::new() };
    names[..names.len().min(NAMES_MAX)].join(", ") + &more
}

/// Prepares a new session of pg_dump or pg_dumpall for the options that PostgreSQL 15 lacks.
pub fn greet(connection: &mut Connection) {
    match connection.settings.initial().get("application_name").map(String::as_str) {
        Some("pg_dump") => {
            warn_of_tables(connection);
            warn_of_sequences(connection);
        }
        Some("pg_dumpall") => keep_memberships(connection),
        _ => {}
    }
}

fn warn_of_sequences(connection: &mut Connection) {
    let catalog = connection.catalog();
    if catalog.database_by_id(connection.database).is_some_and(|it| it.defaults == Defaults::Postgres) {
        return;
    }
    let names =
        catalog.sequences().filter(|it| it.options.is_ordered && !catalog.is_temporary(it.schema)).filter_map(|it| {
            let schema = catalog.schema(it.schema).filter(|schema| schema.database == connection.database)?;
            Some(format!("{}.{}", quote(&schema.name), quote(&it.name)))
        });
    let names = Vec::from_iter(names);
    if !names.is_empty() {
        let message = format!("pg_dump leaves out the option ORDER of {}", listed(&names));
        let hint =
            "distdb dump keeps it. Or restore into a database with DEFAULTS postgres, whose sequences all have it.";
        connection.warning(Error::new(SqlState::WARNING, message).with_hint(hint));
    }
}

fn warn_of_tables(connection: &mut Connection) {
    let (catalog, mut names, mut has_multi) = (connection.catalog(), Vec::new(), false);
    for table in catalog.user_tables().filter(|table| table.kind != TableKind::Temporary) {
        if let Some(schema) = catalog.schema(table.schema).filter(|schema| schema.database == connection.database)
            && (table.keyspace != SQL_KEYSPACE || table.partition_columns.is_some() || table.engine != Engine::Lsm)
        {
            names.push(format!("{}.{}", quote(&schema.name), quote(&table.name)));
            has_multi |= table.is_multi();
        }
    }
    if names.is_empty() {
        return;
    }
    let message = format!("pg_dump leaves out the replication, partitioning and engine of {}", listed(&names));
    let mut warning =
        Error::new(SqlState::WARNING, message).with_hint("distdb dump keeps them, and includes kv.records.");
    if has_multi {
        warning = warning
            .with_detail("Multi-leader tables lose their CRDT types and siblings, and are read outside the snapshot.");
    }
    connection.warning(warning);
}

/// Reports a later version to a new session of pg_dumpall if plain GRANT statements would give members more, or less, than they
/// have. It then writes their options, or stops if it is too old for that.
fn keep_memberships(connection: &mut Connection) {
    let catalog = connection.catalog();
    let has_options = |role: &&Role| {
        role.member_of.iter().any(|it| it.forbids_set || it.inherits.is_some_and(|inherits| inherits != role.inherits))
    };
    let names = Vec::from_iter(catalog.roles().iter().filter(has_options).map(|role| role.name.clone()));
    if names.is_empty() {
        return;
    }
    connection.settings.show_as("server_version", VERSION_WITH_OPTIONS);
    let message =
        format!("the options INHERIT and SET in the memberships of {} need pg_dumpall 16 or later", listed(&names));
    let hint = "This session reports version 16, so that such a pg_dumpall writes them and an older one stops.";
    connection.warning(Error::new(SqlState::WARNING, message).with_hint(hint));
}

/// There are no templates, but the script of `pg_dumpall` ends unless it can connect to `template1`. It gets a session that
/// refuses changes, which would be meant for all new databases. Returns the warning for such a session.
pub fn replace_template(startup: &mut Startup, catalog: &Catalog) -> Option<Error> {
    if startup.database != "template1" || catalog.database("template1").is_some() {
        return None;
    }
    "postgres".clone_into(&mut startup.database);
    startup.parameters.push(("default_transaction_read_only".to_owned(), "on".to_owned()));
    let message = "there is no database \"template1\": this session uses \"postgres\", and is read-only";
    Some(Error::new(SqlState::WARNING, message).with_hint("Connect to \"postgres\" to create databases and roles."))
}
