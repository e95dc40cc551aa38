//! Finds out what can be carried over, without changing either side.
//!
//! The target itself is the judge: the schema is tried there in a transaction that rolls back.

use super::{
    during, finish, is_transient, refusal,
    schema::{IS_OWN, Item, Kind, Schema, Table},
    servers::{Servers, Source},
    state::SCHEMA,
    tell, value, values,
};
use crate::{
    Error, Result,
    base::sqlstate::SqlState,
    cli::{pg::Connection, progress, table::printable},
};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Copy)]
pub struct Options {
    pub has_owners: bool,
    pub skips_unsupported: bool,
}

pub struct Plan {
    /// Those that the target accepts, in an order that works.
    pub items: Vec<Item>,
    /// Those to publish.
    pub tables: Vec<Table>,
    pub losses: Vec<String>,
    pub fingerprint: BTreeSet<String>,
    pub has_owners: bool,
}

impl Plan {
    /// Prints all findings, and then fails if one of them stands in the way.
    pub fn make(servers: &Servers, source: &mut Source, target: &mut Connection, options: Options) -> Result<Plan> {
        require_empty(target)?;
        if !source.connection.query(&format!("SELECT FROM pg_namespace WHERE nspname = '{SCHEMA}'"))?.is_empty() {
            return Err(refusal("the source is itself the target of a replication").with_hint("Finish that one first."));
        }
        let schema = Schema::read(source, options.has_owners).map_err(during("cannot read the source's schema"))?;
        let (items, losses) = try_items(target, &schema)?;
        for note in schema.items.iter().filter(|item| item.kind == Kind::Note) {
            tell(format!("note: {}: {}", note.object, note.text));
        }
        note_differences(source, target)?;
        losses.iter().for_each(|loss| tell(format!("cannot be carried over: {loss}")));
        let copied = BTreeSet::from_iter(items.iter().filter(|item| item.kind == Kind::Rows).map(|item| &item.text));
        let tables = Vec::from_iter(schema.tables.into_iter().filter(|table| copied.contains(&table.name)));
        require_identities(&tables)?;
        if !losses.is_empty() && !options.skips_unsupported {
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, "parts of the database cannot be carried over")
                .with_hint("Change them in the source, or go on without them with --skip-unsupported."));
        }
        require_access(source, &tables)?;
        servers.replication()?;
        require_ownership(source, &tables)?;
        Ok(Plan { items, tables, losses, fingerprint: schema.fingerprint, has_owners: options.has_owners })
    }
}

fn require_empty(target: &mut Connection) -> Result<()> {
    let query = format!(
        "SELECT format('%I.%I', n.nspname, c.name) FROM (SELECT oid, relname, relnamespace FROM pg_class UNION ALL \
         SELECT oid, proname, pronamespace FROM pg_proc WHERE oid NOT IN (SELECT objid FROM pg_depend WHERE deptype = 'e')) \
         c (oid, name, namespace) JOIN pg_namespace n ON n.oid = c.namespace \
         WHERE {IS_OWN} AND n.nspname <> '{SCHEMA}' ORDER BY c.oid LIMIT 1"
    );
    match value(target, &query)?.as_str() {
        "" => Ok(()),
        name => Err(refusal(format!("the target database is not empty: it has {name}"))
            .with_hint("Make a new one with CREATE DATABASE, and name it with --database.")),
    }
}

fn require_identities(tables: &[Table]) -> Result<()> {
    let names = Vec::from_iter(tables.iter().filter(|table| !table.has_identity).map(|table| table.name.as_str()));
    if names.is_empty() {
        return Ok(());
    }
    Err(refusal(format!("these tables have no usable replica identity: {}", names.join(", ")))
        .with_detail("Publishing them would make their updates and deletes fail in the source.")
        .with_hint(
            "Give each a primary key that is neither deferrable nor generated. A table without virtual columns may \
             have ALTER TABLE … REPLICA IDENTITY FULL instead.",
        ))
}

fn require_access(source: &mut Source, tables: &[Table]) -> Result<()> {
    if value(&mut source.connection, "SELECT current_setting('wal_level', true)")? != "logical" {
        return Err(refusal("the source's wal_level is not logical").with_hint(match source.postgres_version {
            Some(_) => "Run ALTER SYSTEM SET wal_level = logical there, and restart it.",
            None => "Upgrade its nodes.",
        }));
    }
    let mut queries = tables.iter().map(|table| format!("SELECT * FROM ONLY {} LIMIT 0", table.name));
    let read = source.with_search_path(|source| queries.try_for_each(|it| source.connection.query(&it).map(drop)));
    read.and_then(|()| finish::sequence_values(source).map(drop)).map_err(|error| {
        during("cannot read the source")(error).with_hint("Connect as a role that sees all rows and sequences.")
    })
}

/// What CREATE PUBLICATION needs.
fn require_ownership(source: &mut Source, tables: &[Table]) -> Result<()> {
    let query = format!(
        "SELECT 'it does not own ' || oid::regclass::text FROM pg_class \
         WHERE oid = ANY ({}) AND NOT pg_has_role(relowner, 'USAGE') \
         UNION ALL SELECT 'it lacks CREATE on the database' WHERE NOT has_database_privilege(current_database(), 'CREATE') \
         ORDER BY 1 LIMIT 1",
        Table::oids(tables)
    );
    let why = value(&mut source.connection, &query)?;
    if why.is_empty() {
        return Ok(());
    }
    let message = printable(&format!("the source's role cannot publish the tables: {why}"));
    Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message)
        .with_hint("Connect as a superuser, or as a member of the tables' owners that has CREATE on the database."))
}

fn note_differences(source: &mut Source, target: &mut Connection) -> Result<()> {
    let locale = "SELECT coalesce(to_jsonb(d) ->> 'datlocale', to_jsonb(d) ->> 'daticulocale', datcollate::text) \
        FROM pg_database d WHERE datname = current_database()";
    let (theirs, ours) = (value(&mut source.connection, locale)?, value(target, locale)?);
    let normal = |name: &str| name.to_lowercase().replace('-', "");
    if normal(&theirs) != normal(&ours) {
        tell(format!("note: the source's locale is {theirs} and the target's {ours}, so order and case may differ"));
    }
    let publications = format!("SELECT pubname FROM pg_publication WHERE pubname !~ '^{SCHEMA}_' ORDER BY 1");
    for name in values(&mut source.connection, &publications)? {
        tell(format!("note: publication {name}: it stays with the source, like the slots of its readers"));
    }
    Ok(())
}

/// Runs statements within a transaction, which survives their refusal. Returns the reason for that.
pub fn try_statement(target: &mut Connection, sql: &str) -> Result<Option<String>> {
    target.query("SAVEPOINT trial")?;
    match target.query(sql) {
        Ok(_) => target.query("RELEASE trial").map(|_| None),
        Err(error) if is_transient(&error) => Err(error),
        Err(error) => target.query("ROLLBACK TO trial; RELEASE trial").map(|_| Some(error.message().to_owned())),
    }
}

/// The items that work, and the descriptions of the others. Repeating those that fail finds the order of their dependencies.
fn try_items(target: &mut Connection, schema: &Schema) -> Result<(Vec<Item>, Vec<String>)> {
    let targets = BTreeMap::from_iter(schema.tables.iter().map(|table| (&table.name, &table.target)));
    let (mut accepted, mut failed) = (Vec::new(), Vec::<(&Item, String)>::new());
    let bar = progress::phase_bar().with_message("trying the schema");
    bar.set_length(schema.items.len() as u64);
    target.query("BEGIN")?;
    for phase in schema.items.chunk_by(|a, b| a.phase == b.phase) {
        let mut round = Vec::from_iter(phase);
        while !round.is_empty() {
            let before = accepted.len();
            for item in std::mem::take(&mut round) {
                let refused = match (item.kind, targets.get(&item.text)) {
                    (Kind::Loss, _) => Some(item.text.clone()),
                    (Kind::Note | Kind::Refresh, _) => None,
                    (Kind::Rows, Some(table)) => try_statement(target, &format!("SELECT FROM {table} LIMIT 0"))?,
                    _ => try_statement(target, &item.text)?,
                };
                match refused {
                    Some(why) => failed.push((item, why)),
                    None => accepted.push(item.clone()),
                }
                bar.set_position(accepted.len() as u64);
            }
            if accepted.len() > before {
                round.extend(failed.drain(..).map(|(item, _)| item));
            }
        }
    }
    target.query("ROLLBACK")?;
    bar.finish_and_clear();
    let missing = BTreeSet::from_iter(failed.iter().map(|(item, _)| &item.object));
    let causes = failed.iter().filter(|(item, _)| !missing.contains(&item.holder));
    Ok((accepted, causes.map(|(item, why)| format!("{}: {why}", item.object)).collect()))
}
