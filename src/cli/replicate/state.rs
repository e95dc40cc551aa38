//! The state of a replication, in the target's schema `distdb_replicate`.
//!
//! Every transaction on the target first locks the state's row, and checks that it is what the command has read. So of two
//! commands, or of a commit in doubt and its repetition, only one takes effect.
//! The tables are UNLOGGED, which in distdb is as durable and only keeps them out of the target's own publications.

use super::{pgoutput::Lsn, refusal, value, values};
use crate::{
    Error, Result,
    base::sqlstate::SqlState,
    cli::pg::{Connection, literal},
};

pub const SCHEMA: &str = "distdb_replicate";
/// Locks the row of slot `$1`, if it is still at position `$2`.
pub const GUARD: &str =
    "UPDATE distdb_replicate.state SET updated_at = now() WHERE slot = $1 AND lsn = $2 AND phase = 'following'";
/// Moves slot `$1` to position `$2`, after `$3` more changes.
pub const ADVANCE: &str = "UPDATE distdb_replicate.state SET lsn = $2, changes = changes + $3 WHERE slot = $1";

/// Also covers the way in which definitions are hashed.
const FORMAT: &str = "1";
const CREATE: &str = "\
    CREATE SCHEMA distdb_replicate; \
    CREATE UNLOGGED TABLE distdb_replicate.state (slot text PRIMARY KEY, format int NOT NULL, source text NOT NULL, \
        phase text NOT NULL DEFAULT 'copying', lsn text NOT NULL DEFAULT '0/0', changes bigint NOT NULL DEFAULT 0, \
        has_owners bool NOT NULL DEFAULT true, updated_at timestamptz NOT NULL DEFAULT now()) WITH (replication = 'raft'); \
    CREATE UNLOGGED TABLE distdb_replicate.lists (list text, place int, entry text NOT NULL, PRIMARY KEY (list, place)) \
        WITH (replication = 'raft')";
const ENTRIES_PER_INSERT: usize = 500;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// The source may have the slot and the publication. The target has only the state.
    Copying,
    Following,
    /// Only the slot, the publication and the state are left to drop.
    Finished,
    /// The same, without a comparison.
    Abandoned,
}

impl Phase {
    fn name(self) -> &'static str {
        match self {
            Phase::Copying => "copying",
            Phase::Following => "following",
            Phase::Finished => "finished",
            Phase::Abandoned => "abandoned",
        }
    }

    pub fn has_ended(self) -> bool {
        matches!(self, Phase::Finished | Phase::Abandoned)
    }
}

#[derive(Clone)]
pub struct State {
    /// Also the name of the publication.
    pub slot: String,
    pub source: String,
    pub phase: Phase,
    /// The target has all transactions up to here.
    pub position: Lsn,
    /// Applied since the copy.
    pub changes: u64,
    pub has_owners: bool,
}

impl State {
    pub fn load(target: &mut Connection) -> Result<Option<State>> {
        let is_trusted = format!(
            "SELECT r.rolsuper FROM pg_namespace n JOIN pg_roles r ON r.oid = n.nspowner WHERE n.nspname = '{SCHEMA}'"
        );
        let foreign = || {
            refusal(format!("the target's schema {SCHEMA} was not made by this release of the command"))
                .with_hint("Use the release that began the replication, or another database.")
        };
        match value(target, &is_trusted)?.as_str() {
            "" => return Ok(None),
            "t" => {}
            // It holds statements that a superuser will run.
            _ => return Err(foreign()),
        }
        let query = "SELECT format, slot, source, phase, lsn, changes, has_owners FROM distdb_replicate.state";
        let row = match target.texts(query) {
            Err(error) if error.state() == SqlState::UNDEFINED_TABLE => {
                return if value(target, &is_trusted)?.is_empty() { Ok(None) } else { Err(foreign()) };
            }
            rows => rows?.pop(),
        };
        let [format, slot, source, phase, position, changes, has_owners] = row.ok_or_else(foreign)?;
        let phases = [Phase::Copying, Phase::Following, Phase::Finished, Phase::Abandoned];
        let phase = phases.into_iter().find(|it| it.name() == phase && format == FORMAT).ok_or_else(foreign)?;
        let (position, changes) = (position.parse()?, changes.parse().map_err(|_| foreign())?);
        Ok(Some(State { slot, source, phase, position, changes, has_owners: has_owners == "t" }))
    }

    /// Fails unless the copy is complete and the replication goes on.
    pub fn following(target: &mut Connection) -> Result<State> {
        State::load(target)?.filter(|state| state.phase == Phase::Following).ok_or_else(overtaken)
    }

    /// Commits the slot's name before the source gets it, so that no kill leaves a slot that the command cannot find.
    pub fn create(target: &mut Connection, source: &str) -> Result<State> {
        target
            .query(&format!(
                "{CREATE}; INSERT INTO distdb_replicate.state (slot, format, source) \
             VALUES ('{SCHEMA}_' || left(md5(gen_random_uuid()::text), 16), {FORMAT}, {})",
                literal(source)
            ))
            .map_err(overtaken_if_duplicate)?;
        State::load(target)?.ok_or_else(overtaken)
    }

    pub fn remove(target: &mut Connection) -> Result<()> {
        target.query("DROP SCHEMA IF EXISTS distdb_replicate CASCADE").map(drop)
    }

    /// Begins a transaction, locks the state, and returns it as it is now. Fails if its phase has changed.
    pub fn begin(&self, target: &mut Connection) -> Result<State> {
        let lock = "BEGIN; SET LOCAL lock_timeout = '5s'; UPDATE distdb_replicate.state SET updated_at = now(); \
            SET LOCAL lock_timeout = 0";
        target.query(lock).map_err(|error| match error.state() {
            SqlState::LOCK_NOT_AVAILABLE => Error::new(error.state(), "another command is writing to the target")
                .with_hint("Stop the other distdb replicate, or wait for it."),
            _ => error,
        })?;
        State::load(target)?.filter(|now| now.slot == self.slot && now.phase == self.phase).ok_or_else(overtaken)
    }

    /// Stores the state, and commits the transaction of [`State::begin`].
    pub fn commit(&self, target: &mut Connection) -> Result<()> {
        let (phase, position, has_owners) = (self.phase.name(), self.position, self.has_owners);
        let values = format!("phase = '{phase}', lsn = '{position}', has_owners = {has_owners}");
        target.query(&format!("UPDATE distdb_replicate.state SET {values}; COMMIT")).map(drop)
    }
}

/// Texts that the copy stores for later.
#[derive(Clone, Copy)]
pub struct List(&'static str);

impl List {
    /// The fingerprint of the source's schema.
    pub const DEFINITIONS: List = List("definition");
    /// The names of the published tables.
    pub const TABLES: List = List("table");
    /// What was not carried over.
    pub const LOSSES: List = List("left out");
    /// The statements to run when the replication ends.
    pub const AT_END: List = List("at end");
    /// The tables and schemas that are left out.
    pub const EXCLUDED: List = List("excluded");
    /// The accepted differences in the application's answers.
    pub const DIFFERENCES: List = List("difference");
    /// The generated columns among them, which are not compared.
    pub const RECOMPUTED: List = List("recomputed");
    /// In turns, a setting of the source and the hash of its value.
    pub const SETTINGS: List = List("setting");
    /// In turns, an object that the rows did not fit and the statement that creates it.
    pub const POSTPONED: List = List("postponed");
    /// The tables of the target that must be copied again.
    pub const SET_ASIDE: List = List("set aside");

    /// Appends entries, within a transaction that has locked the state.
    pub fn store<'a>(self, target: &mut Connection, entries: impl IntoIterator<Item = &'a String>) -> Result<()> {
        let count = format!("SELECT count(*) FROM distdb_replicate.lists WHERE list = '{}'", self.0);
        let places = value(target, &count)?.parse().unwrap_or(0usize)..;
        let rows = places.zip(entries).map(|(place, it)| format!("('{}', {place}, {})", self.0, literal(it)));
        for rows in Vec::from_iter(rows).chunks(ENTRIES_PER_INSERT) {
            target.query(&format!("INSERT INTO distdb_replicate.lists VALUES {}", rows.join(", ")))?;
        }
        Ok(())
    }

    pub fn clear(self, target: &mut Connection) -> Result<()> {
        target.query(&format!("DELETE FROM distdb_replicate.lists WHERE list = '{}'", self.0)).map(drop)
    }

    pub fn load(self, target: &mut Connection) -> Result<Vec<String>> {
        values(target, &format!("SELECT entry FROM distdb_replicate.lists WHERE list = '{}' ORDER BY place", self.0))
    }
}

/// Starts another attempt.
pub fn overtaken() -> Error {
    Error::new(SqlState::SERIALIZATION_FAILURE, "the stored state has changed meanwhile")
        .with_hint("Run the command again.")
}

/// The last statement of a killed command may take effect after the next command has looked.
pub fn overtaken_if_duplicate(error: Error) -> Error {
    let duplicates = [SqlState::DUPLICATE_SCHEMA, SqlState::DUPLICATE_OBJECT, SqlState::UNIQUE_VIOLATION];
    if duplicates.contains(&error.state()) { overtaken() } else { error }
}
