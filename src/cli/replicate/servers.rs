//! Opens sessions on the source and the target, with settings under which both write and read values alike.

use super::{during, pgoutput::Lsn, refusal, value};
use crate::{
    Error, Result,
    base::sqlstate::SqlState,
    base::text::name_list::schema_names,
    cli::{
        dump,
        pg::{Connection, Target, identifier, literal},
    },
};
use std::{cell::Cell, time::Duration};

/// Without `row_security`, a policy that would hide rows raises an error.
const SETTINGS: &str = "\
SET standard_conforming_strings = on;
SET quote_all_identifiers = off;
SET search_path = '';
SET timezone = 'UTC';
SET row_security = off;
SET lock_timeout = 0;
SET jit = off;
SET client_min_messages = error;
SET default_transaction_read_only = off;
SET default_transaction_isolation = 'read committed';
SET distdb.read_from = 'leader';
";
const POSTGRES_VERSION_MIN: u32 = 14;
/// A server that should be sending, and is silent for this long, is taken for gone.
pub const SILENCE_MAX: Duration = Duration::from_secs(600);

/// The addresses of both sides.
pub struct Servers {
    source: Target,
    target: Target,
    were_reached: Cell<bool>,
}

/// An ordinary session on the source.
pub struct Source {
    pub connection: Connection,
    /// The major version, or `None` for distdb.
    pub postgres_version: Option<u32>,
    /// Sets the search path that the source's sessions begin with. The bodies of its routines may rely on that.
    pub set_search_path: String,
    pub target_database: String,
}

impl Servers {
    pub fn new(source: Target, target: Target) -> Servers {
        Servers { source, target, were_reached: Cell::new(false) }
    }

    /// Whether both have answered once. Each attempt connects to the target first.
    pub fn were_reached(&self) -> bool {
        self.were_reached.get()
    }

    /// Without the user and the password.
    pub fn source_name(&self) -> String {
        format!("{}/{}", self.source.address(), self.source.database)
    }

    /// A session in which ordinary triggers and foreign keys do not act.
    pub fn target(&self) -> Result<Connection> {
        let mut connection = Connection::open(&self.target).map_err(during("the target"))?;
        configure(&mut connection)?;
        if !is_distdb(&mut connection)? {
            return Err(refusal("the target is not a distdb node").with_hint("Name the source first."));
        }
        let set = connection.query("SET session_replication_role = replica");
        set.map_err(|error| during("the target")(error).with_hint("Connect to the target as a superuser."))?;
        Ok(connection)
    }

    pub fn source(&self) -> Result<Source> {
        let mut connection = Connection::open(&self.source).map_err(source_refused)?;
        self.were_reached.set(true);
        let path = literal(&search_path(&mut connection)?);
        configure(&mut connection)?;
        let number: u32 = value(&mut connection, "SHOW server_version_num")?.parse().unwrap_or(0);
        let postgres_version = (!is_distdb(&mut connection)?).then_some(number / 10_000);
        if postgres_version.is_some_and(|version| version < POSTGRES_VERSION_MIN) {
            return Err(Error::unsupported(format!("a source older than PostgreSQL {POSTGRES_VERSION_MIN}"))
                .with_hint("Upgrade it, or move the database with pg_dump."));
        }
        let set_search_path = format!("SELECT pg_catalog.set_config('search_path', {path}, false)");
        Ok(Source { connection, postgres_version, set_search_path, target_database: self.target.database.clone() })
    }

    /// Sessions on the source and the target that have the settings which an application would get.
    pub fn plain_sessions(&self) -> Result<(Connection, Connection)> {
        Ok((Connection::open(&self.source)?, Connection::open(&self.target)?))
    }

    /// A replication connection to the source.
    pub fn replication(&self) -> Result<Connection> {
        let mut source = self.source.clone();
        source.parameters.push(("replication".into(), "database".into()));
        let mut connection = Connection::open(&source).map_err(source_refused)?;
        configure(&mut connection)?;
        Ok(connection)
    }
}

impl Source {
    /// A position after every acknowledged commit, which the stream reaches without further writes.
    pub fn position(&mut self) -> Result<Lsn> {
        let query = match self.postgres_version {
            // An asynchronous commit may lie beyond the flushed log. With an id, this query's own commit gets it flushed.
            Some(_) => "SELECT pg_current_wal_insert_lsn(), pg_current_xact_id()",
            None => "SELECT distdb_stream_position()",
        };
        value(&mut self.connection, query)?.parse()
    }

    /// Does work under the source's own search path. Even planning a query can run the routines of a table's indexes.
    pub fn with_search_path<T>(&mut self, work: impl FnOnce(&mut Source) -> Result<T>) -> Result<T> {
        self.connection.query(&self.set_search_path)?;
        let result = work(self)?;
        self.connection.query("SET search_path = ''")?;
        Ok(result)
    }

    /// Whether publications have the option `publish_generated_columns`.
    pub fn publishes_generated_columns(&self) -> bool {
        self.postgres_version.is_none_or(|version| version >= 18)
    }
}

fn configure(connection: &mut Connection) -> Result<()> {
    for setting in dump::SETTINGS.lines().chain(SETTINGS.lines()) {
        match connection.query(setting) {
            // An older server lacks some.
            Err(error) if error.state() != SqlState::UNDEFINED_OBJECT => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// With the role's name in place of `$user`, which in the target would mean another role.
fn search_path(source: &mut Connection) -> Result<String> {
    let (path, user) = (value(source, "SHOW search_path")?, value(source, "SELECT current_user")?);
    let Some(names) = schema_names(&path).filter(|names| names.iter().any(|it| it == "$user")) else { return Ok(path) };
    let names = names.iter().filter(|it| !it.is_empty()).map(|it| identifier(if it == "$user" { &user } else { it }));
    Ok(Vec::from_iter(names).join(", "))
}

fn is_distdb(connection: &mut Connection) -> Result<bool> {
    Ok(value(connection, "SELECT version()")?.contains("(distdb "))
}

/// The usual hints name flags, which select the target.
fn source_refused(error: Error) -> Error {
    let hint = match error.state() {
        SqlState::INSUFFICIENT_PRIVILEGE => "Connect as a superuser, or as the tables' owner with REPLICATION.",
        SqlState::INVALID_PASSWORD | SqlState::INVALID_AUTHORIZATION_SPECIFICATION => {
            "Check the user, sslmode and sslrootcert in the source's URL, and --source-password-file."
        }
        _ => "Check the source's URL, and that its server runs.",
    };
    during("the source")(error).with_hint(hint)
}
