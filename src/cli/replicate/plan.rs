//! Finds out what can be carried over, without changing either side.

use super::{
    Options,
    answers::{settings, stemming},
    during, refusal,
    schema::{Exclusions, IS_OWN, Kind, Schema, Table},
    servers::{Servers, Source},
    state::SCHEMA,
    tell,
    trial::Trial,
    value, values,
};
use crate::{Error, Result, base::sqlstate::SqlState, cli::pg::Connection};
use std::collections::{BTreeMap, BTreeSet};

pub struct Plan {
    /// With all losses and differences.
    pub trial: Trial,
    /// Those to publish.
    pub tables: Vec<Table>,
    pub exclusions: Exclusions,
    pub fingerprint: BTreeSet<String>,
    /// As [`settings::fingerprint`] gives them.
    pub settings: BTreeMap<String, String>,
    pub has_owners: bool,
}

impl Plan {
    /// Prints all findings, and then fails if one of them stands in the way.
    pub fn make(servers: &Servers, source: &mut Source, target: &mut Connection, options: &Options) -> Result<Plan> {
        require_empty(target)?;
        if !source.connection.query(&format!("SELECT FROM pg_namespace WHERE nspname = '{SCHEMA}'"))?.is_empty() {
            return Err(refusal("the source is itself the target of a replication").with_hint("Finish that one first."));
        }
        require_publishing(source)?;
        servers.replication()?;
        let (exclusions, inaccessible) = Exclusions::choose(source, options)?;
        let read = Schema::read(source, options.has_owners, &exclusions);
        let mut schema = read.map_err(during("cannot read the source's schema"))?;
        let settings = settings::fingerprint(servers, source).map_err(during("cannot read the settings"))?;
        let items = settings::items(servers, source, &schema.items, options.has_owners);
        schema.items.extend(items.map_err(during("cannot read the settings"))?);
        let mut trial = Trial::run(source, target, &schema)?;
        let rows = trial.items.iter().filter(|item| item.kind == Kind::Rows);
        let copied = BTreeSet::from_iter(rows.map(|item| &item.text));
        let tables = Vec::from_iter(schema.tables.into_iter().filter(|table| copied.contains(&table.name)));
        trial.losses.extend(inaccessible);
        trial.differences.extend(stemming::differences(source, &tables, &trial.items)?);
        for note in schema.items.iter().filter(|item| item.kind == Kind::Note) {
            tell(format!("note: {}: {}", note.object, note.text));
        }
        for setting in trial.items.iter().filter(|item| item.kind == Kind::Setting) {
            tell(format!("note: {}: the target's database stores the source's value", setting.object));
        }
        let publications = format!("SELECT pubname FROM pg_publication WHERE pubname !~ '^{SCHEMA}_' ORDER BY 1");
        for name in values(&mut source.connection, &publications)? {
            tell(format!("note: publication {name}: it stays with the source, like the slots of its readers"));
        }
        trial.losses.iter().for_each(|loss| tell(format!("cannot be carried over: {loss}")));
        trial.differences.iter().for_each(|difference| tell(format!("changes answers: {difference}")));
        require_identities(&tables)?;
        require_consent(&trial, options)?;
        Ok(Plan {
            trial,
            tables,
            exclusions,
            fingerprint: schema.fingerprint,
            settings,
            has_owners: options.has_owners,
        })
    }
}

fn require_consent(trial: &Trial, options: &Options) -> Result<()> {
    let has_losses = !trial.losses.is_empty() && !options.skips_unsupported;
    let (message, hint) = match (has_losses, !trial.differences.is_empty() && !options.accepts_differences) {
        (false, false) => return Ok(()),
        (true, false) => (
            "parts of the database cannot be carried over",
            "Change them in the source, or go on without them with --skip-unsupported.",
        ),
        (false, true) => (
            "the application would get other answers from the target",
            "Remove the causes above, or go on with --accept-differences.",
        ),
        (true, true) => (
            "parts of the database cannot be carried over, and the application would get other answers",
            "Remove the causes above, or go on with --skip-unsupported and --accept-differences.",
        ),
    };
    Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_hint(hint))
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
             have ALTER TABLE … REPLICA IDENTITY FULL instead. Or leave them out with --exclude-table.",
        ))
}

fn require_publishing(source: &mut Source) -> Result<()> {
    if value(&mut source.connection, "SELECT current_setting('wal_level', true)")? != "logical" {
        return Err(refusal("the source's wal_level is not logical").with_hint(match source.postgres_version {
            Some(_) => "Run ALTER SYSTEM SET wal_level = logical there, and restart it.",
            None => "Upgrade its nodes.",
        }));
    }
    if value(&mut source.connection, "SELECT has_database_privilege(current_database(), 'CREATE')")? == "t" {
        return Ok(());
    }
    let message = "the source's role cannot publish the tables: it lacks CREATE on the database";
    Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message)
        .with_hint("Grant it, or connect as the database's owner."))
}
