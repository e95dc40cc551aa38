//! Tells the user of pg_dump what it will leave out. Without `--verbose` it prints only the warnings that come with the login.

use super::connection::{Connection, Startup};
use crate::{
    base::sqlstate::SqlState,
    catalog::{
        Catalog, Engine, Replication, Role, SQL_KEYSPACE, Table, TableKind, auto,
        dump_tools::{DUMPALL_VERSION, DumpTool, MEMBERSHIP, has_options},
        expiry, publication,
    },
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
    match DumpTool::of(|name| connection.settings.get(name)) {
        Some(DumpTool::Dump) => {
            warn_of_tables(connection);
            warn_of_options(connection);
        }
        Some(DumpTool::All15) => warn_of_memberships(connection),
        Some(DumpTool::All16) => connection.settings.show_as("server_version", VERSION_WITH_OPTIONS),
        None => {}
    }
}

/// Whether CREATE TABLE without options would place a table as it is.
fn has_default_options(catalog: &Catalog, table: &Table) -> bool {
    let is_placed = match auto::is_default_in(catalog, table.schema) {
        true => {
            table.is_auto && catalog.keyspace(table.keyspace).is_some_and(|it| it.replication == Replication::default())
        }
        false => !table.is_auto && table.keyspace == SQL_KEYSPACE,
    };
    is_placed && table.partition_columns.is_none() && table.engine == Engine::Lsm
}

fn warn_of_tables(connection: &mut Connection) {
    let (catalog, mut names, mut has_multi) = (connection.catalog(), Vec::new(), false);
    for table in catalog.user_tables().filter(|table| table.kind != TableKind::Temporary) {
        if let Some(schema) = catalog.schema(table.schema).filter(|schema| schema.database == connection.database)
            && !has_default_options(&catalog, table)
        {
            names.push(format!("{}.{}", quote(&schema.name), quote(&table.name)));
            has_multi |= table.is_multi();
        }
    }
    if names.is_empty() {
        return;
    }
    let message = format!("pg_dump leaves out the replication, partitioning and engine of {}", listed(&names));
    let mut warning = Error::new(SqlState::WARNING, message).with_hint("distdb dump keeps them.");
    if has_multi {
        warning = warning
            .with_detail("Multi-leader tables lose their CRDT types and siblings, and are read outside the snapshot.");
    }
    connection.warning(warning);
}

fn warn_of_options(connection: &mut Connection) {
    let (catalog, database) = (connection.catalog(), connection.database);
    let tables = Vec::from_iter(expiry::tables(&catalog).filter_map(|(table, _)| {
        let schema = catalog.schema(table.schema).filter(|schema| schema.database == database)?;
        Some(format!("{}.{}", quote(&schema.name), quote(&table.name)))
    }));
    let publications = publication::of_database(&catalog, database).filter(|it| it.has_generated_columns);
    let publications = Vec::from_iter(publications.map(|it| quote(&it.name)));
    for (option, names) in [(expiry::TTL, tables), ("publish_generated_columns", publications)] {
        if !names.is_empty() {
            let message = format!("pg_dump leaves out the option {option} of {}", listed(&names));
            connection.warning(Error::new(SqlState::WARNING, message).with_hint("distdb dump keeps it."));
        }
    }
}

fn warn_of_memberships(connection: &mut Connection) {
    let catalog = connection.catalog();
    let is_concerned = |role: &&Role| role.member_of.iter().any(|it| has_options(role, it));
    let names = Vec::from_iter(catalog.roles().iter().filter(is_concerned).map(|role| role.name.clone()));
    if names.is_empty() {
        return;
    }
    let message = format!("only distdb can restore the memberships with INHERIT or SET options of {}", listed(&names));
    let detail = format!("The dump has them as the setting {MEMBERSHIP}, which grants nothing in PostgreSQL.");
    let hint = format!("For PostgreSQL, run pg_dumpall 16 or later with PGOPTIONS='-c {DUMPALL_VERSION}=16'.");
    connection.warning(Error::new(SqlState::WARNING, message).with_detail(detail).with_hint(hint));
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
