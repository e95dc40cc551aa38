//! Tells the user of pg_dump what it will leave out. Without `--verbose` it prints only the warnings that come with the login.

use super::connection::{Connection, Startup};
use crate::{
    base::sqlstate::SqlState,
    catalog::{Catalog, Engine, Role, SQL_KEYSPACE, TableKind},
    error::Error,
    sql::names::quote,
};

const NAMES_MAX: usize = 10;

/// Warns a new session of pg_dump if tables of its database have options that PostgreSQL lacks.
pub fn warn(connection: &mut Connection) {
    if connection.settings.initial().get("application_name").is_none_or(|name| name != "pg_dump") {
        return;
    }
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
    let more = if names.len() > NAMES_MAX { format!(" and {} more", names.len() - NAMES_MAX) } else { String::new() };
    names.truncate(NAMES_MAX);
    let message = format!("pg_dump leaves out the replication, partitioning and engine of {}{more}", names.join(", "));
    let mut warning =
        Error::new(SqlState::WARNING, message).with_hint("distdb dump keeps them, and includes kv.records.");
    if has_multi {
        warning = warning
            .with_detail("Multi-leader tables lose their CRDT types and siblings, and are read outside the snapshot.");
    }
    connection.warning(warning);
}

/// Warns a new session of pg_dumpall if its GRANT statements would give members more, or less, than they have.
pub fn warn_of_memberships(connection: &mut Connection) {
    if connection.settings.initial().get("application_name").is_none_or(|name| name != "pg_dumpall") {
        return;
    }
    let catalog = connection.catalog();
    let has_options = |role: &&Role| {
        role.member_of.iter().any(|it| it.forbids_set || it.inherits.is_some_and(|inherits| inherits != role.inherits))
    };
    let mut names = Vec::from_iter(catalog.roles().iter().filter(has_options).map(|role| role.name.as_str()));
    if names.is_empty() {
        return;
    }
    let more = if names.len() > NAMES_MAX { format!(" and {} more", names.len() - NAMES_MAX) } else { String::new() };
    names.truncate(NAMES_MAX);
    let message = format!("pg_dumpall leaves out INHERIT and SET in the memberships of {}{more}", names.join(", "));
    let hint = "Restored roles may have more privileges. Grant the options again, as pg_auth_members shows them.";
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
