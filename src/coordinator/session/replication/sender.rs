//! Runs START_REPLICATION: paces the rounds of a change stream, and moves the slot as the client confirms.

use super::{
    command::StreamOptions,
    feedback::Feedback,
    messages::{Messages, OVERSHOOT_MAX, Status},
    pgoutput::Encoder,
    require_replication, slot_client,
};
use crate::{
    base::{
        boxed::{Boxed, boxed},
        ids::RoleId,
        sqlstate::SqlState,
        time::Timestamp,
    },
    catalog::publication,
    coordinator::{
        changes::{ChangeStream, Event, Scope},
        execution::views::slot_views::lsn_text,
        state::{
            cancel::Cancel,
            connection::{Connection, UNIX_TO_2000_MICROS},
        },
    },
    env::Env,
    error::{Error, Result},
    kv::slots::{self, SlotReader},
    shard::Shard,
    sql::settings::duration_millis,
};
use futures_lite::future::{or, pending};
use std::{rc::Rc, time::Duration};

/// The pause after a round with changes. It doubles after each round without any, up to the maximum.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// The listener gets messages in batches of about this size.
const BATCH_BYTES: usize = 64 << 10;
/// How long the end of a stream waits for the system tablet.
const RELEASE_TIME_MAX: Duration = Duration::from_secs(10);

/// A running replication stream. The listener moves its bytes in both directions.
pub struct ReplicationSender {
    shard: Shard,
    role: RoleId,
    cancel: Rc<Cancel>,
    slot: SlotReader,
    rounds: Rounds,
}

impl ReplicationSender {
    pub(super) async fn open(
        connection: &mut Connection,
        slot: &str,
        after: Timestamp,
        options: StreamOptions,
    ) -> Result<ReplicationSender> {
        let (shard, database) = (connection.core.shard.clone(), connection.database);
        let after = checked_start(&shard, after).await?;
        warn_of_missing_publications(connection, &options.publications);
        let slot = slots::acquire(shard.kv(), slot, Some(database), slot_client(connection)).await?;
        let start = after.max(slot.confirmed());
        let scope =
            Scope::Publications { database, names: options.publications.clone(), has_messages: options.has_messages };
        let stream = ChangeStream::open(&shard, scope, start).await;
        slot.check()?;
        let timeout = duration_millis(&connection.settings.show("wal_sender_timeout")?).filter(|millis| *millis > 0);
        // Debezium starts at the LSN of its last row, and skips all up to a row with that LSN. If that row's transaction is
        // confirmed, the match would be a new row of a transaction that is close behind.
        let avoided = (after <= slot.confirmed()).then_some(after.0);
        let rounds = Rounds {
            stream: stream?,
            encoder: Encoder::new(connection.facts(), options, avoided),
            messages: Messages::default(),
            feedback: Feedback::new(start, slot.confirmed(), timeout.map(Duration::from_millis), shard.env().now()),
            pause: PAUSE_MIN,
            next_at: Duration::ZERO,
        };
        Ok(ReplicationSender {
            shard,
            role: connection.login.last_role(),
            cancel: connection.cancel.clone(),
            slot,
            rounds,
        })
    }

    /// The next CopyData messages, with their frames. It returns within a second, possibly with none, and the future may be
    /// dropped at any time. Without `has_room` it only watches for a reason to end the stream.
    pub fn messages(&mut self, has_room: bool) -> Boxed<'_, Result<Vec<u8>>> {
        boxed(async move {
            let ReplicationSender { shard, role, cancel, slot, rounds } = self;
            let (env, slot, tick) = (shard.env(), &*slot, rounds.feedback.tick());
            let work = async { if has_room { rounds.encode(env, slot).await } else { pending().await } };
            let work = cancel.race(or(async { Err(slot.failed().await) }, work));
            env.timeout(tick, work).await.transpose()?;
            // After the read, so that no change from after a revocation gets out.
            require_replication(&shard.catalog(), *role)?;
            if !has_room {
                return Ok(Vec::new());
            }
            rounds.add_keepalive(env);
            slot.sent(rounds.feedback.sent());
            slot.confirm(rounds.feedback.confirmed());
            if rounds.feedback.is_served(env.now()) {
                slot.served();
            }
            Ok(std::mem::take(&mut rounds.messages.bytes))
        })
    }

    /// Takes the body of a CopyData message from the client. An error ends the connection.
    pub fn receive(&mut self, body: &[u8]) -> Result<()> {
        self.rounds.feedback.receive(&Status::read(body)?, self.shard.env().now());
        self.slot.confirm(self.rounds.feedback.confirmed());
        Ok(())
    }

    /// Fails if the client has been silent for too long. An error ends the connection.
    pub fn check_client(&self) -> Result<()> {
        if !self.rounds.feedback.has_timed_out(self.shard.env().now()) {
            return Ok(());
        }
        Err(Error::new(SqlState::CONNECTION_FAILURE, "terminating walsender process due to replication timeout")
            .with_hint("Send status updates more often, or raise wal_sender_timeout."))
    }

    /// Stores the last confirmation, and frees the slot for the next reader.
    pub fn close(self) -> Boxed<'static, Result<()>> {
        let ReplicationSender { shard, slot, .. } = self;
        boxed(async move {
            shard.env().timeout(RELEASE_TIME_MAX, slot.release()).await.unwrap_or_else(|| {
                Err(Error::new(SqlState::QUERY_CANCELED, "the slot's position could not be stored in time")
                    .with_hint("The next reader may get confirmed transactions again."))
            })
        })
    }
}

/// Turns the events of a stream into messages.
struct Rounds {
    stream: ChangeStream,
    encoder: Encoder,
    messages: Messages,
    feedback: Feedback,
    pause: Duration,
    /// When the next round begins, on the core's clock.
    next_at: Duration,
}

impl Rounds {
    /// Encodes events until the batch is full or the round ends. No event is lost if the future is dropped.
    async fn encode(&mut self, env: &Env, slot: &SlotReader) -> Result<()> {
        if self.add_keepalive(env) {
            return Ok(());
        }
        if let Some(rest) = self.next_at.checked_sub(env.now()) {
            env.sleep(rest).await;
        }
        let Rounds { stream, encoder, messages, feedback, pause, next_at } = self;
        while messages.bytes.len() < BATCH_BYTES {
            let event = stream.next().await;
            slot.check()?;
            let (length, is_commit) = (messages.bytes.len(), matches!(event, Ok(Event::Commit(_))));
            match event? {
                Event::Begin { timestamp, catalog } => {
                    (messages.clock, *pause) = (env.wall_micros() - UNIX_TO_2000_MICROS, PAUSE_MIN);
                    feedback.begin();
                    encoder.begin(messages, timestamp, catalog)?;
                }
                Event::Truncate { tables, cascade, restart_identity } => {
                    encoder.truncate(messages, &tables, (cascade, restart_identity))?
                }
                Event::Message { is_transactional, lsn, prefix, content } => {
                    encoder.message(messages, (is_transactional, lsn), (&prefix, &content))?;
                    if !is_transactional {
                        *pause = PAUSE_MIN;
                        feedback.commit(lsn, env.now());
                    }
                }
                Event::Row { table, old, new } => encoder.row(messages, &table, old.as_deref(), new.as_deref())?,
                Event::Stored { .. } => return Err(Error::internal("a stored row in the stream of a publication")),
                Event::Commit(position) => {
                    encoder.commit(messages)?;
                    feedback.commit(position, env.now());
                }
                Event::Closed(position) => {
                    feedback.close(position, env.now());
                    (*next_at, *pause) = (env.now() + *pause, PAUSE_MAX.min(*pause * 2));
                    break;
                }
            }
            slot.count(u64::from(is_commit), (messages.bytes.len() - length) as u64);
        }
        Ok(())
    }

    /// False if none is due.
    fn add_keepalive(&mut self, env: &Env) -> bool {
        self.messages.clock = env.wall_micros() - UNIX_TO_2000_MICROS;
        let Some((position, wants_reply)) = self.feedback.keepalive(env.now()) else { return false };
        self.messages.keepalive(position, wants_reply);
        true
    }
}

/// A start in the future would silently skip the commits until then.
async fn checked_start(shard: &Shard, start: Timestamp) -> Result<Timestamp> {
    if start <= slots::present(shard.kv()).await? {
        return Ok(start);
    }
    let present = slots::position(shard.kv()).await?;
    if start.0 <= present.0 + OVERSHOOT_MAX {
        return Ok(start.min(present));
    }
    let (start, present) = (lsn_text(start), lsn_text(present));
    let message = format!("requested starting point {start} is ahead of the stream's position {present}");
    Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
        .with_hint("The position may be from another cluster. 0/0 starts at the slot's confirmed position."))
}

/// It is no error, because a publication may have existed at the slot's position, or may be created later.
fn warn_of_missing_publications(connection: &mut Connection, names: &[String]) {
    let (catalog, database) = (connection.catalog(), connection.database);
    for name in names.iter().filter(|name| publication::named(&catalog, database, name).is_none()) {
        let warning = Error::new(SqlState::UNDEFINED_OBJECT, format!("publication \"{name}\" does not exist"));
        connection.warning(warning.with_hint("The stream has only the changes that are made while it exists."));
    }
}
