//! `distdb dump`: prints a database as SQL. The node says what to print and to read (`sql/system/dump`).

mod rows;
mod script;

use self::script::Script;
use super::pg::{Connection, Row, TargetArgs, literal};
use crate::{
    Error, Result,
    base::{
        dump_step::{Action, Step, WARNING_PREFIX},
        sqlstate::SqlState,
    },
};
use clap::Args;
use std::{collections::BTreeSet, path::PathBuf};

pub const LONG_ABOUT: &str = "\
Print a database as SQL, from which psql restores it into an empty database of distdb.

Unlike pg_dump, it keeps replication modes, partitioning, CRDT columns and siblings. Rows are read at one \
snapshot, except those of multi-leader tables, which have none. Reads and writes go on meanwhile. Warnings on standard error \
name what is left out. The restore of a dump that was cut off ends with an error.

Examples:
  distdb dump --output all.sql
  psql -h 127.0.0.1 -p 5433 -U distdb -q -f all.sql distdb
  distdb dump postgresql://db1/shop | gzip > shop.sql.gz
  distdb dump --database shop --schema-only --no-owner";

/// For the dump and for its restore, whatever the role or the database has stored.
pub const SETTINGS: &str = "\
SET statement_timeout = 0;
SET transaction_timeout = 0;
SET idle_in_transaction_session_timeout = 0;
SET idle_session_timeout = 0;
SET client_encoding = 'UTF8';
SET datestyle = 'ISO, MDY';
SET intervalstyle = 'postgres';
SET extra_float_digits = 1;
SET bytea_output = 'hex';
SET array_nulls = on;
SET check_function_bodies = off;
";

const BEGIN_ATTEMPTS: usize = 5;

#[derive(Args)]
pub struct Dump {
    /// A URL such as postgresql://USER@HOST:PORT/DATABASE; only the host is required. By default, the node on this machine
    url: Option<String>,
    /// Write to this file, which appears or is replaced only when the dump is complete [default: standard output]
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Leave out rows and the values of sequences
    #[arg(long, short)]
    schema_only: bool,
    /// Leave out roles, owners and privileges
    #[arg(long)]
    no_owner: bool,
    /// The replicas of multi-leader tables to read; fewer than all may lack acknowledged writes
    #[arg(long, value_name = "QUORUM", default_value = "all", value_parser = ["all", "quorum", "one"])]
    read_quorum: String,
    #[command(flatten)]
    target: TargetArgs,
}

impl Dump {
    /// Connects, and writes the dump.
    pub fn run(self) -> Result<()> {
        let connection = &mut Connection::open(&self.target.resolve(self.url.as_deref(), "distdb dump")?)?;
        let mut script = Script::open(self.output)?;
        script.write(SETTINGS)?;
        let settings = format!(
            "{SETTINGS} SET client_min_messages = notice; SET distdb.mixed_transactions = off; \
            SET distdb.sloppy = off; SET distdb.read_quorum = {}",
            literal(&self.read_quorum)
        );
        let listing = format!("SELECT * FROM pg_catalog.distdb_dump({}, {})", !self.schema_only, !self.no_owner);
        let outcome = connection.query(&settings).and_then(|_| write(connection, &listing, &mut script));
        script.finish(outcome)
    }
}

fn write(connection: &mut Connection, listing: &str, script: &mut Script) -> Result<()> {
    let steps = begin(connection, listing)?;
    script
        .expect_tables(steps.iter().filter(|step| matches!(step.action, Action::Copy | Action::CopySiblings)).count());
    for step in &steps {
        match step.action {
            Action::Lock => {}
            Action::Warn => script.warn(&step.statement)?,
            Action::Print | Action::PrintChecked => script.statement(&step.statement)?,
            Action::PrintResult => {
                for text in connection.query(&step.query)?.iter().flatten().flatten() {
                    match text.strip_prefix(WARNING_PREFIX) {
                        Some(warning) => script.warn(warning)?,
                        None => script.statement(text)?,
                    }
                }
            }
            Action::Copy | Action::CopySiblings => rows::copy(connection, step, script)?,
        }
    }
    connection.query("ROLLBACK")?;
    let now = BTreeSet::from_iter(list(connection, listing)?);
    let has_changed = steps.iter().any(|step| step.action == Action::PrintChecked && !now.contains(step));
    if has_changed { Err(changed("a schema or a type was changed during the dump")) } else { Ok(()) }
}

/// Locks the tables and takes the snapshot. The catalog has no snapshots, so the steps must be the same before and afterwards.
fn begin(connection: &mut Connection, listing: &str) -> Result<Vec<Step>> {
    for _ in 0..BEGIN_ATTEMPTS {
        let steps = list(connection, listing)?;
        connection.query("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY")?;
        let mut locks = steps.iter().filter(|step| step.action == Action::Lock);
        match locks.try_for_each(|step| connection.query(&step.query).map(drop)) {
            Ok(()) if list(connection, listing)? == steps => return Ok(steps),
            Err(error) if error.state() != SqlState::UNDEFINED_TABLE => return Err(error),
            _ => connection.query("ROLLBACK")?,
        };
    }
    Err(changed("the schema keeps changing"))
}

/// The steps that a query of `distdb_dump` returns.
pub fn list(connection: &mut Connection, listing: &str) -> Result<Vec<Step>> {
    let rows = connection.query(listing).map_err(|error| match error.message().contains("distdb_dump(") {
        true => other_release(),
        false => error,
    })?;
    let step = |row: Row| {
        let [action, statement, query] = <[Option<String>; 3]>::try_from(row).ok()?;
        Some(Step { action: Action::named(&action?)?, statement: statement?, query: query? })
    };
    rows.into_iter().map(|row| step(row).ok_or_else(other_release)).collect()
}

fn other_release() -> Error {
    Error::new(SqlState::FEATURE_NOT_SUPPORTED, "a node runs a release that this command cannot dump")
        .with_hint("Upgrade the nodes and this command to the same release, or use distdb backup.")
}

fn changed(message: &str) -> Error {
    Error::new(SqlState::SERIALIZATION_FAILURE, message).with_hint("Dump again when no schema change is running.")
}
