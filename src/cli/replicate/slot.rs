//! The slot and the publication in the source, and the stream of the slot.

#![cfg_attr(not(test), expect(clippy::disallowed_methods, reason = "paces the reports to the source"))]

use super::{
    PAUSE_STEP, START_OVER,
    pgoutput::{self, Lsn, Message},
    refusal,
    schema::Table,
    servers::{self, Servers, Source},
    state::State,
    value,
};
use crate::{
    Error, Result,
    base::sqlstate::SqlState,
    cli::pg::{Connection, Event, identifier, literal},
    env::shutdown,
};
use postgres_protocol::message::frontend::CopyData;
use std::time::{Duration, Instant};

const REPORT_INTERVAL: Duration = Duration::from_millis(500);
/// Each report asks for an answer, so a source that is silent for this long is gone.
const SILENCE_MAX: Duration = Duration::from_secs(300);
/// A follower needs a moment to see that the replication has ended.
const RELEASE_POLLS: usize = 100;

/// Creates both anew. Returns the slot's start, and a session whose transaction reads the snapshot there.
pub fn create(servers: &Servers, source: &mut Source, slot: &str, tables: &[Table]) -> Result<(Lsn, Connection)> {
    remove(source, slot)?;
    // FOR ALL TABLES would break the updates of a later table that has no replica identity.
    let names = only(tables);
    let (name, members) = (identifier(slot), if tables.is_empty() { "" } else { "FOR TABLE" });
    let options = if source.publishes_generated_columns() { "WITH (publish_generated_columns = stored)" } else { "" };
    source.connection.query(&format!("CREATE PUBLICATION {name} {members} {names} {options}"))?;
    with_snapshot(servers, source, &name, tables)
}

/// The source's present position, and a session whose transaction reads the snapshot there.
pub fn snapshot(servers: &Servers, source: &mut Source, slot: &str, tables: &[Table]) -> Result<(Lsn, Connection)> {
    let name = format!("{slot}_{}", value(&mut source.connection, "SELECT left(md5(gen_random_uuid()::text), 8)")?);
    let (position, mut snapshot) = with_snapshot(servers, source, &format!("{} TEMPORARY", identifier(&name)), tables)?;
    // It would make the source keep its log.
    snapshot.query(&format!("SELECT pg_drop_replication_slot({})", literal(&name)))?;
    Ok((position, snapshot))
}

fn only(tables: &[Table]) -> String {
    Vec::from_iter(tables.iter().map(|table| format!("ONLY {}", table.name))).join(", ")
}

/// Creates a slot. `name` is quoted, and may be followed by an option.
fn with_snapshot(servers: &Servers, source: &Source, name: &str, tables: &[Table]) -> Result<(Lsn, Connection)> {
    let mut snapshot = servers.replication()?;
    snapshot.query("BEGIN READ ONLY ISOLATION LEVEL REPEATABLE READ")?;
    let mut created = snapshot.texts(&format!("CREATE_REPLICATION_SLOT {name} LOGICAL pgoutput USE_SNAPSHOT"))?;
    let [_, position]: [String; 2] = created.pop().unwrap_or_default();
    if !tables.is_empty() {
        snapshot.query(&format!("LOCK TABLE {} IN ACCESS SHARE MODE", only(tables)))?;
    }
    // In PostgreSQL, a table that was truncated or rewritten before the lock looks empty to the snapshot.
    let rewritten = format!(
        "SELECT FROM pg_class WHERE oid = ANY ({}) AND relfilenode <> pg_relation_filenode(oid)",
        Table::oids(tables)
    );
    if source.postgres_version.is_some() && !snapshot.query(&rewritten)?.is_empty() {
        return Err(Error::new(SqlState::SERIALIZATION_FAILURE, "a table was rewritten as its snapshot was taken"));
    }
    snapshot.set_timeout(servers::SILENCE_MAX);
    Ok((position.parse()?, snapshot))
}

/// Drops those of the two that exist.
pub fn remove(source: &mut Source, slot: &str) -> Result<()> {
    for _ in 0..RELEASE_POLLS {
        if !is_active(source, slot)? {
            break;
        }
        shutdown::pause(PAUSE_STEP);
    }
    if !property(source, slot, "slot_name")?.is_empty() {
        match source.connection.query(&format!("SELECT pg_drop_replication_slot({})", literal(slot))) {
            // PostgreSQL itself drops a slot whose creation fails.
            Err(error) if error.state() != SqlState::UNDEFINED_OBJECT => return Err(error),
            _ => {}
        }
    }
    if has_publication(source, slot)? {
        source.connection.query(&format!("DROP PUBLICATION IF EXISTS {}", identifier(slot)))?;
    }
    Ok(())
}

pub fn is_active(source: &mut Source, slot: &str) -> Result<bool> {
    Ok(property(source, slot, "active")? == "t")
}

/// The source sends nothing before this position, whatever a reader asks for.
pub fn confirmed(source: &mut Source, slot: &str) -> Result<Lsn> {
    property(source, slot, "confirmed_flush_lsn")?.parse()
}

fn property(source: &mut Source, slot: &str, column: &str) -> Result<String> {
    let query = format!("SELECT {column} FROM pg_replication_slots WHERE slot_name = {}", literal(slot));
    value(&mut source.connection, &query)
}

fn has_publication(source: &mut Source, slot: &str) -> Result<bool> {
    Ok(!source.connection.query(&format!("SELECT FROM pg_publication WHERE pubname = {}", literal(slot)))?.is_empty())
}

/// The publication's random name identifies the source under any address.
pub fn require_publication(source: &mut Source, state: &State) -> Result<()> {
    if has_publication(source, &state.slot)? {
        return Ok(());
    }
    Err(refusal(format!("the target replicates another source, {}", state.source))
        .with_hint("Name that source, or another target."))
}

/// The messages of a slot.
pub struct Stream {
    connection: Connection,
    /// The target has committed this position.
    stored: Lsn,
    reported_at: Instant,
}

impl Stream {
    /// Fails with 55006 while the slot has another reader.
    pub fn open(servers: &Servers, state: &State) -> Result<Stream> {
        let (mut connection, name) = (servers.replication()?, identifier(&state.slot));
        connection.set_timeout(SILENCE_MAX);
        connection.start(&format!(
            "START_REPLICATION SLOT {name} LOGICAL {} (proto_version '1', publication_names {})",
            state.position,
            literal(&name)
        ))?;
        loop {
            match connection.next()? {
                Event::CopyOut => {
                    return Ok(Stream { connection, stored: state.position, reported_at: Instant::now() });
                }
                event => check(event)?,
            }
        }
    }

    /// `None` after a short silence.
    pub fn poll(&mut self) -> Result<Option<Message>> {
        self.keep_alive()?;
        match self.connection.poll()? {
            Some(Event::CopyData(data)) => Message::parse(data),
            Some(event) => check(event).map(|()| None),
            None => Ok(None),
        }
    }

    pub fn has_input(&mut self) -> Result<bool> {
        self.connection.has_input()
    }

    /// The next report lets the source forget the changes up to here.
    pub fn confirm(&mut self, stored: Lsn) {
        self.stored = stored;
    }

    /// Sends a report if one is due. The source ends a stream whose reader is silent.
    pub fn keep_alive(&mut self) -> Result<()> {
        if self.reported_at.elapsed() < REPORT_INTERVAL {
            return Ok(());
        }
        self.reported_at = Instant::now();
        let report = pgoutput::status_update(self.stored);
        self.connection.send(|out| CopyData::new(&report[..]).map(|message| message.write(out)))
    }
}

/// Fails for an event that ends the stream.
fn check(event: Event) -> Result<()> {
    match event {
        Event::Failed(error) => Err(match error.state() {
            SqlState::UNDEFINED_OBJECT | SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE => error.with_hint(START_OVER),
            _ => error,
        }),
        Event::Complete(_) | Event::Ready => {
            Err(Error::new(SqlState::CONNECTION_FAILURE, "the source ended the stream"))
        }
        _ => Ok(()),
    }
}
