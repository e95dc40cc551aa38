//! Applies the stream. A transaction of the target has one or more whole transactions of the source, and their position.

#![cfg_attr(not(test), expect(clippy::disallowed_methods, reason = "paces commits and checks"))]

use super::{
    START_OVER,
    apply::Mapping,
    hash_partition, is_transient,
    pgoutput::{Lsn, Message, malformed},
    pipeline::{Expected, Pipeline},
    postponed, refusal,
    schema::{self, Copied, Table},
    servers::{SILENCE_MAX, Servers, Source},
    set_aside,
    slot::{self, Stream},
    state::{self, List, State},
    tell,
};
use crate::{Result, base::sqlstate::SqlState, cli::pg::Connection};
use indicatif::ProgressBar;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

/// While more transactions wait, they join the open one for this long.
const BATCH_TIME: Duration = Duration::from_millis(200);
/// Without changes, the position is stored or the state is read at this interval.
const IDLE_INTERVAL: Duration = Duration::from_millis(500);
const SCHEMA_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a check of the schema is at least this many times as long as the check.
const SCHEMA_PAUSE_FACTOR: u32 = 20;

/// The advisory lock of the target that `--compare` holds while it has the stream. It ends with that command's session.
const TAKEOVER: &str = "1684632436, 1919250540";

/// Where following stops.
#[derive(Clone, Copy)]
pub enum Until {
    /// When another command ends the replication.
    End,
    /// When this position or a later one is stored.
    After(Lsn),
    /// When this position is stored. It needs [`take_over`].
    Exactly(Lsn),
}

impl Until {
    pub fn goal(self) -> Option<Lsn> {
        match self {
            Until::End => None,
            Until::After(goal) | Until::Exactly(goal) => Some(goal),
        }
    }
}

/// Waits for the follower's open transaction, and makes it give up the slot before the next.
pub fn take_over(target: &mut Connection) -> Result<()> {
    target.query(&format!("SELECT pg_advisory_lock({TAKEOVER})")).map(drop)
}

pub fn hand_back(target: &mut Connection) -> Result<()> {
    target.query(&format!("SELECT pg_advisory_unlock({TAKEOVER})")).map(drop)
}

pub fn follow(servers: &Servers, until: Until) -> Result<()> {
    loop {
        match follow_once(servers, until) {
            Err(error) if postponed::make_way(servers, &error)? => {}
            outcome => return outcome.or_else(|error| set_aside::after(servers, error)),
        }
    }
}

fn follow_once(servers: &Servers, until: Until) -> Result<()> {
    let (mut target, mut source) = (servers.target()?, servers.source()?);
    let mut passed_over = Vec::new();
    if let Until::Exactly(_) = until {
        passed_over = List::SET_ASIDE.load(&mut target)?;
    } else {
        target.query(&format!("SELECT pg_advisory_xact_lock_shared({TAKEOVER})"))?;
        set_aside::copy_again(servers, &mut source, &mut target)?;
    }
    let state = State::following(&mut target)?;
    let stream = Stream::open(servers, &state)?;
    // No other reader can confirm a position from here on.
    let confirmed = slot::confirmed(&mut source, &state.slot)?;
    State::load(&mut target)?.filter(|now| now.position == state.position).ok_or_else(state::overtaken)?;
    if confirmed > state.position {
        return Err(refusal(format!("the slot is at {confirmed}, but the target only at {}", state.position))
            .with_detail("Another program has read the slot, or the target was restored from a backup.")
            .with_hint(START_OVER));
    }
    // Printing definitions takes table locks. It must neither hold up the stream, nor make an application lose a deadlock.
    source.connection.query("SET lock_timeout = '200ms'")?;
    let copied = Copied::load(&mut source, &mut target, &state)?;
    source.connection.set_timeout(SILENCE_MAX);
    target.query(&source.set_search_path)?;
    target.set_timeout(SILENCE_MAX);
    let mut follower = Follower {
        stream,
        pipeline: Pipeline::new(target),
        mappings: BTreeMap::new(),
        received: state.position,
        is_within_transaction: false,
        batch: None,
        until,
        passed_over,
        state,
        copied,
    };
    let outcome = follower.run(&mut source);
    if outcome.as_ref().is_err_and(|error| !is_transient(error)) {
        // A changed schema is the likely cause, and the clearer one.
        follower.copied.check(&mut source)?;
    }
    outcome
}

/// The open transaction of the target.
struct Batch {
    began_at: Instant,
    changes: u64,
}

struct Follower {
    stream: Stream,
    pipeline: Pipeline,
    /// As the target has committed it.
    state: State,
    copied: Copied,
    /// `None` for a table that is passed over.
    mappings: BTreeMap<u32, Option<Mapping>>,
    /// All transactions up to here are committed or in the batch.
    received: Lsn,
    /// Between a Begin and a Commit of the source.
    is_within_transaction: bool,
    batch: Option<Batch>,
    until: Until,
    /// The tables of the target that will be copied again.
    passed_over: Vec<String>,
}

impl Follower {
    fn run(&mut self, source: &mut Source) -> Result<()> {
        let until = self.until.goal();
        let mut goal = Some(until.map_or_else(|| source.position(), Ok)?);
        if until.is_none() {
            tell(format!("Following the slot {}. End with --finish or --abandon.", self.state.slot));
        }
        let spinner = ProgressBar::new_spinner();
        let (mut stored_at, mut check_at) = (Instant::now(), Instant::now() + SCHEMA_INTERVAL);
        loop {
            if let Some(message) = self.stream.poll()? {
                self.take(message, source)?;
            }
            let has_arrived = goal.is_some_and(|goal| self.received >= goal);
            if self.is_within_transaction || !(has_arrived || self.is_due(stored_at)?) {
                continue;
            }
            if self.batch.is_some() || self.received > self.state.position {
                self.commit()?;
            } else if State::load(self.pipeline.flush(&mut self.stream)?)?.is_none_or(|it| it.phase.has_ended()) {
                return Ok(());
            }
            stored_at = Instant::now();
            spinner.set_message(format!("{} changes applied, at {}", self.state.changes, self.state.position));
            if has_arrived && until.is_some() {
                return Ok(());
            } else if has_arrived {
                goal = None;
                spinner.suspend(|| tell("The target has caught up."));
            }
            if stored_at >= check_at {
                match self.copied.check(source) {
                    Err(error) if error.state() != SqlState::LOCK_NOT_AVAILABLE => return Err(error),
                    _ => check_at = Instant::now() + SCHEMA_INTERVAL.max(stored_at.elapsed() * SCHEMA_PAUSE_FACTOR),
                }
            }
        }
    }

    fn is_due(&mut self, stored_at: Instant) -> Result<bool> {
        Ok(match &self.batch {
            Some(batch) => batch.began_at.elapsed() >= BATCH_TIME || !self.stream.has_input()?,
            None => stored_at.elapsed() >= IDLE_INTERVAL,
        })
    }

    fn take(&mut self, message: Message, source: &mut Source) -> Result<()> {
        match (message, self.is_within_transaction) {
            (Message::Keepalive(position) | Message::Begin(position), false)
                if let Until::Exactly(goal) = self.until
                    && position >= goal =>
            {
                self.received = goal;
            }
            (Message::Keepalive(_), true) => {}
            (Message::Keepalive(position), false) => self.received = self.received.max(position),
            (Message::Begin(_), false) => self.is_within_transaction = true,
            (Message::Commit(position), true) if position > self.received => {
                (self.received, self.is_within_transaction) = (position, false);
            }
            (Message::Relation(relation), _) => {
                let table = self.copied.tables.iter().find(|table| table.oid == relation.oid);
                let table = table.ok_or_else(|| schema::changed(&format!("table {} was published", relation.name)))?;
                let mapping = Mapping::new(&relation, table, self.pipeline.flush(&mut self.stream)?)?;
                self.mappings.insert(relation.oid, (!self.passed_over.contains(&table.target)).then_some(mapping));
            }
            (Message::Row(oid, change), true) => {
                self.batch()?.changes += 1;
                if let Some(mapping) = self.mappings.get(&oid).ok_or_else(malformed)? {
                    mapping.apply(&change, &mut self.pipeline, &mut self.stream)?;
                }
            }
            (Message::Truncate(oids), true) => self.truncate(&oids, source)?,
            _ => return Err(malformed()),
        }
        if self.pipeline.is_full() {
            self.pipeline.flush(&mut self.stream)?;
        }
        Ok(())
    }

    /// Begins one if none is open.
    fn batch(&mut self) -> Result<&mut Batch> {
        if self.batch.is_none() {
            self.pipeline.push("BEGIN", &[], Expected::Success)?;
            if !matches!(self.until, Until::Exactly(_)) {
                let is_free = format!("SELECT WHERE pg_try_advisory_xact_lock_shared({TAKEOVER})");
                self.pipeline.push(&is_free, &[], Expected::State)?;
            }
            // The rows of one statement come one by one, and may collide in between.
            self.pipeline.push("SET CONSTRAINTS ALL DEFERRED", &[], Expected::Success)?;
            let values = [&self.state.slot, &self.state.position.to_string()];
            self.pipeline.push(state::GUARD, &values.map(|it| Some(it.as_bytes())), Expected::State)?;
        }
        Ok(self.batch.get_or_insert_with(|| Batch { began_at: Instant::now(), changes: 0 }))
    }

    fn commit(&mut self) -> Result<()> {
        let changes = self.batch()?.changes;
        let values = [&self.state.slot, &self.received.to_string(), &changes.to_string()];
        self.pipeline.push(state::ADVANCE, &values.map(|it| Some(it.as_bytes())), Expected::State)?;
        // A wrong row count is no error to the target, so COMMIT must wait for the answers.
        self.pipeline.flush(&mut self.stream)?;
        self.pipeline.push("COMMIT", &[], Expected::Success)?;
        self.pipeline.flush(&mut self.stream)?;
        (self.batch, self.state.position) = (None, self.received);
        self.state.changes += changes;
        self.stream.confirm(self.received);
        Ok(())
    }

    fn truncate(&mut self, oids: &[u32], source: &mut Source) -> Result<()> {
        self.batch()?.changes += 1;
        let (emptied, kept): (Vec<&Table>, _) = self.copied.tables.iter().partition(|table| oids.contains(&table.oid));
        let mut whole = BTreeSet::new();
        for table in emptied {
            if kept.iter().all(|other| other.target != table.target) {
                whole.insert(table.target.as_str());
            } else if let Some(bound) = &table.bound {
                self.pipeline.push(&format!("DELETE FROM {} WHERE {bound}", table.target), &[], Expected::Success)?;
            } else {
                hash_partition::empty(table, &mut source.connection, &mut self.pipeline, &mut self.stream)?;
            }
        }
        if whole.is_empty() {
            return Ok(());
        }
        let (target, whole) = (self.pipeline.flush(&mut self.stream)?, Vec::from_iter(whole));
        match target.query(&format!("SAVEPOINT emptying; TRUNCATE {}; RELEASE emptying", whole.join(", "))) {
            // The batch has deferred checks for one of them, or a table that is not published refers to one.
            Err(error) if matches!(error.state(), SqlState::OBJECT_IN_USE | SqlState::FEATURE_NOT_SUPPORTED) => {
                target.query("ROLLBACK TO emptying; RELEASE emptying")?;
                whole.iter().try_for_each(|it| self.pipeline.push(&format!("DELETE FROM {it}"), &[], Expected::Success))
            }
            outcome => outcome.map(drop),
        }
    }
}
