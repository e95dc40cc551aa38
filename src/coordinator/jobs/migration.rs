//! Moves the rows at some positions of a keyspace from one tablet to another, while they are read and written.
//!
//! 1. The source's leader copies all rows and index entries, and then what has changed meanwhile, until that is little.
//! 2. It pauses the READ COMMITTED sessions (`pause.rs`), and lets the other open writers of the positions finish (`txn/drain.rs`).
//!    It closes the positions, so that writers wait, and copies the last changes.
//! 3. One transaction changes the catalog and the ownership rows of both tablets (`txn/ownership.rs`).
//! 4. The source deletes the rows that were left behind (`cleanup.rs`).
//!
//! All state is in the catalog and the two rows. After a crash the next leader starts the copy over. Every change of a row is
//! conditional on what was read, so of two leaders that try the same move one is refused.

use super::{
    CATALOG_LOCK_TIMEOUT,
    catalog_transaction::CatalogTransaction,
    pause::{Pause, Survey},
    postponed::Attempts,
    tablet::{TabletClient, changed},
};
use crate::{
    base::{boxed::boxed, sqlstate::SqlState, time::Timestamp},
    coordinator::state::shared::Core,
    error::{Error, Result},
    rpc::calls,
    tablet::transfers::Meter,
    txn::{MigrationToken, Snapshot, Span, Transactions, Wanted, Writers},
};
use std::{rc::Rc, time::Duration};

/// How long rows are copied before the changes of those already copied are.
const ROUND: Duration = Duration::from_secs(60);

/// Rounds after which the positions are closed however much is written to them.
const ROUNDS_AT_END_MAX: usize = 5;

/// Bytes of changes that may be left when the positions are closed.
const LAST_BYTES_MAX: usize = 1 << 20;

/// How long writers may be kept waiting; after that the positions are opened again.
const CLOSED_MAX: Duration = Duration::from_secs(10);

/// How long the switch waits for a moment without open writers, which it might abort. A bulk load is waited for much longer.
const SMALL_WRITERS_WAIT: Duration = Duration::from_millis(500);
/// How long new writers wait for the open ones. Those that are left then fail; after a pause none of them is READ COMMITTED.
const DRAIN_MAX: Duration = Duration::from_secs(2);
const WRITERS_POLL: Duration = Duration::from_millis(5);

/// Attempts at the switch for one copy: another migration may change one of the two rows at the same time.
const SWITCH_TRIES_MAX: usize = 5;

/// What one pass has copied.
struct Pass {
    /// It has the changes up to this time.
    at: Timestamp,
    bytes: usize,
    /// Where the rest begins, if the round ended first.
    next: Option<Vec<u8>>,
}

/// How fast a pass copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pace {
    /// Within the transfer rate, for one round at most.
    Round,
    /// Within the transfer rate, to the end.
    Limited,
    /// Writers are waiting.
    Unlimited,
}

/// The rows that an attempt has copied.
pub(super) struct Copied {
    span: Span,
    token: MigrationToken,
    /// The changes after this time are missing.
    since: Timestamp,
    /// When the attempt began, on the core's clock.
    pub updated: Duration,
    /// Another leader of a leader-follower tablet may lack rows that were copied.
    leader: Transactions,
    /// Keeps the tombstones that later passes must see.
    _snapshot: Snapshot,
}

/// One move.
pub(super) struct Migration<'a> {
    pub core: &'a Rc<Core>,
    pub span: Span,
    pub source: TabletClient<'a>,
    pub target: TabletClient<'a>,
    pub meter: &'a Meter,
    /// When an earlier attempt first gave way to sessions.
    pub gave_way_at: Option<Duration>,
}

/// While it lives, the cleanup leaves the source's closed positions alone.
struct Closing<'a>(&'a Core);

impl Drop for Closing<'_> {
    fn drop(&mut self) {
        self.0.closing.set(None);
    }
}

impl Migration<'_> {
    /// One attempt. If it gives way to sessions, it leaves its copy in `attempts`.
    pub async fn run(&self, attempts: &mut Attempts) -> Result<()> {
        let leader = self.transactions()?;
        if self.gave_way_at.is_some() {
            // Nothing is copied while the obstacle lasts.
            boxed(self.survey()).await?;
        }
        let (_snapshot, updated) = (self.core.shard.begin_snapshot(), self.core.shard.env().now());
        // The passes go by the source's clock, which must not be behind that snapshot.
        self.core.shard.control().share_clock().await;
        let (token, since) = match &attempts.copied {
            Some(it) if it.span == self.span && it.leader.check_leads().is_ok() => (it.token, it.since),
            _ => (self.announce().await?, Timestamp::MIN),
        };
        let mut since = self.copy(token, since).await?;
        attempts.copied = Some(Copied { span: self.span.clone(), token, since, updated, leader, _snapshot });
        let mut tries = 1;
        loop {
            since = self.await_writers(token, since).await?;
            match boxed(self.switch(token, since)).await {
                Err(error) if error.state() == SqlState::SERIALIZATION_FAILURE && tries < SWITCH_TRIES_MAX => {
                    tries += 1
                }
                switched => return switched,
            }
        }
    }

    /// The source's open transactions. They go to each new leader, so the move ends if that is on another core.
    fn transactions(&self) -> Result<Transactions> {
        super::led_here(self.core, self.source.tablet).ok_or_else(changed)
    }

    /// The first step of a pause, if the move takes one.
    async fn survey(&self) -> Result<Option<Survey>> {
        Survey::of_move(self.core, &self.transactions()?, &self.span, self.gave_way_at).await
    }

    /// Has the target accept copies, after deleting what earlier attempts or an earlier ownership left at these positions.
    async fn announce(&self) -> Result<MigrationToken> {
        let keyspace = self.span.keyspace;
        let mut row = self.target.read_ownership(keyspace).await?;
        if row.ownership.current(keyspace).is_some_and(|now| now.owned.overlaps(&self.span.positions)) {
            return Err(changed());
        }
        if row.ownership.current(keyspace).is_some_and(|now| now.strays.overlaps(&self.span.positions)) {
            self.target.commit(row, |ownership| ownership.cancel_copies(&self.span)).await?;
            row = self.target.read_ownership(keyspace).await?;
            self.target.sweep(&self.span).await?;
        }
        let token = MigrationToken(self.core.shard.sequencer().next().0);
        self.target.commit(row, |ownership| ownership.expect_copy(token, &self.span)).await?;
        Ok(token)
    }

    /// Copies what was written after `since` until little has changed meanwhile; gives the time after which changes are missing.
    async fn copy(&self, token: MigrationToken, mut since: Timestamp) -> Result<Timestamp> {
        let (mut rest, mut rounds_at_end) = ((since == Timestamp::MIN).then(Vec::new), 0);
        loop {
            let changes = match since {
                Timestamp::MIN => None,
                _ => Some(self.pass(token, self.wanted(since, Vec::new(), rest.clone()), Pace::Limited).await?),
            };
            let more = match rest.take() {
                Some(from) => Some(self.pass(token, self.wanted(Timestamp::MIN, from, None), Pace::Round).await?),
                None => None,
            };
            let bytes = changes.iter().chain(&more).map(|pass| pass.bytes).sum::<usize>();
            since = changes.iter().chain(&more).map(|pass| pass.at).min().unwrap_or(since);
            rest = more.and_then(|more| more.next);
            rounds_at_end += usize::from(rest.is_none());
            if rest.is_none() && (bytes <= LAST_BYTES_MAX || rounds_at_end > ROUNDS_AT_END_MAX) {
                return Ok(since);
            }
        }
    }

    /// Waits for a moment at which the switch aborts no transaction, and keeps the copy up to date.
    async fn await_writers(&self, token: MigrationToken, mut since: Timestamp) -> Result<Timestamp> {
        let env = self.core.shard.env();
        let (began, mut has_met_large) = (env.now(), false);
        loop {
            let transactions = self.transactions()?;
            let writers = transactions.writers_of(self.span.keyspace);
            let wait_max = match writers {
                Writers::None => Duration::ZERO,
                Writers::Small => SMALL_WRITERS_WAIT,
                Writers::Large => transactions.options().large_writers_wait,
            };
            if env.now() < began + wait_max && !self.core.stopping.get() {
                if writers == Writers::Large {
                    // It need not hold up the core's other moves if it is READ COMMITTED.
                    boxed(self.survey()).await?;
                    has_met_large = true;
                    let cause =
                        format!("a bulk load or another large transaction writes to tablet {}", self.source.tablet);
                    super::note_obstacle_of_moves(self.core, &cause);
                }
                env.sleep(if has_met_large { SMALL_WRITERS_WAIT } else { WRITERS_POLL }).await;
            } else if std::mem::take(&mut has_met_large) {
                since = self.copy(token, since).await?;
            } else {
                return Ok(since);
            }
        }
    }

    fn wanted(&self, since: Timestamp, from: Vec<u8>, until: Option<Vec<u8>>) -> Wanted {
        Wanted { span: self.span.clone(), since, from, until }
    }

    async fn pass(&self, token: MigrationToken, mut wanted: Wanted, pace: Pace) -> Result<Pass> {
        let env = self.core.shard.env();
        let began = env.now();
        let mut pass = Pass { at: Timestamp::MAX, bytes: 0, next: None };
        loop {
            if super::is_withdrawn(self.core, &self.span, self.source.tablet, self.target.tablet) {
                return Err(changed());
            }
            let page = self.source.ask(calls::ReadPage { wanted: wanted.clone() }).await?;
            // That of the first page: later changes of its keys were not seen.
            pass.at = pass.at.min(page.at);
            let bytes = page.writes.iter().map(|write| write.key.len() + write.value().map_or(0, <[u8]>::len)).sum();
            pass.bytes += bytes;
            if !page.writes.is_empty() {
                if pace != Pace::Unlimited {
                    self.core.shard.tablets().pace_transfer(bytes).await;
                }
                let row_bytes = super::meters::row_bytes(&page.writes);
                self.target.ask(calls::Fill { token, writes: page.writes }).await?;
                self.meter.add(row_bytes);
            }
            match page.next {
                Some(next) if pace == Pace::Round && env.now() >= began + ROUND => {
                    pass.next = Some(next);
                    return Ok(pass);
                }
                Some(next) => wanted.from = next,
                None => return Ok(pass),
            }
        }
    }

    /// Closes the positions, copies the last changes, and makes the target their owner.
    async fn switch(&self, token: MigrationToken, since: Timestamp) -> Result<()> {
        let mut survey = boxed(self.survey()).await?;
        let mut transaction = CatalogTransaction::begin(self.core, CATALOG_LOCK_TIMEOUT).await?;
        if survey.is_none() {
            // The schema change that it has waited for may have put an `auto` table into the keyspace.
            survey = boxed(self.survey()).await?;
        }
        let pause = match survey {
            Some(survey) => Some(boxed(survey.pause()).await?),
            None => None,
        };
        let env = self.core.shard.env().clone();
        self.core.closing.set(Some(self.source.tablet));
        let _closing = Closing(self.core);
        let written =
            env.timeout(CLOSED_MAX, self.close_and_write(&mut transaction, pause.as_ref(), token, since)).await;
        let switched = match written.unwrap_or_else(|| Err(Error::internal("the last changes took too long"))) {
            Ok(()) => transaction.commit().await,
            Err(error) => {
                transaction.rollback().await;
                Err(error)
            }
        };
        if switched.is_err() {
            // If the commit is not decided yet, this waits for it.
            self.source.reopen().await?;
        }
        // These reads wait until the tablets know the decision. Before that, they would refuse the paused sessions.
        for client in [&self.source, &self.target].into_iter().filter(|_| switched.is_ok()) {
            if let Err(error) = client.ask(calls::GetOwnership).await {
                tracing::debug!(%error, tablet = %client.tablet, "a tablet has not confirmed a move");
            }
        }
        switched
    }

    async fn close_and_write(
        &self,
        transaction: &mut CatalogTransaction,
        pause: Option<&Pause>,
        token: MigrationToken,
        since: Timestamp,
    ) -> Result<()> {
        let (span, catalog) = (&self.span, transaction.catalog());
        let keyspace = catalog.keyspace(span.keyspace).ok_or_else(changed)?;
        let moved = keyspace.after_move(&span.positions, self.source.tablet, self.target.tablet).ok_or_else(changed)?;
        let (env, transactions) = (self.core.shard.env(), self.transactions()?);
        let (drain, until) = (transactions.drain_span(span.clone()), env.now() + DRAIN_MAX);
        pause.map_or(Ok(()), |pause| pause.check_bystanders(&transactions.writers_in(span)))?;
        while !drain.is_done() && env.now() < until && !self.core.stopping.get() {
            env.sleep(WRITERS_POLL).await;
        }
        let row = self.source.read_ownership(span.keyspace).await?;
        // A leader that has stepped down sees no writers, although its successor has them.
        transactions.check_leads().map_err(|_| changed())?;
        self.source.commit(row, |ownership| ownership.set_closed(Some(span.clone()))).await?;
        drop(drain);
        self.pass(token, self.wanted(since, Vec::new(), None), Pace::Unlimited).await?;
        let mut source = self.source.read_ownership(span.keyspace).await?;
        let mut target = self.target.read_ownership(span.keyspace).await?;
        if source.ownership.closed() != Some(span) || target.ownership.expected(token).is_none() {
            return Err(changed());
        }
        source.ownership.give(span);
        target.ownership.take(span);
        transaction.catalog_mut()?.put_keyspace(moved);
        for (client, row) in [(&self.source, source), (&self.target, target)] {
            transaction.write(client.tablet, row.read_at, vec![row.ownership.to_write()?]).await?;
        }
        Ok(())
    }
}
