//! The timestamp oracle, which orders all transactions of a cluster.
//!
//! The leader of the system tablet allocates *epochs*: the upper part of timestamps, each once and after all earlier ones. Between
//! two epochs a node allocates timestamps by itself ([`Sequencer`]), never in an epoch that may still be allocated. So a snapshot
//! that begins with a new epoch sees everything acknowledged before on any node, and a commit on one tablet needs no oracle call.
//!
//! Epochs are reserved in advance by a row of the system tablet, and a new leader starts behind the reservation. An epoch is
//! allocated only after a read barrier, or if the leader and the caller's follower are a majority.
//!
//! An epoch has a few thousand timestamps, and writes must go on while the oracle is down. So epochs *lapse*: a leader skips one
//! every [`LAPSE`], and a new leader skips [`OWN_EPOCHS_MAX`]. A node that runs out continues into those that have certainly lapsed
//! since the last epoch it has seen. This is the only assumption about clocks: none runs eight times as fast as another.
//!
//! # Making the range last
//!
//! An epoch uses up a millisecond of the range, so more than 1,000 a second outrun the wall clock. Smaller epochs would make writers
//! wait for the oracle, and a limit on the rate would make readers wait. The oracle does this instead:
//!
//! - **Requests share an answer.** The oracle works on one answer at a time, and gives it to every request that had arrived when that
//!   work began and has passed its own barrier in that term. Whatever preceded such a request also preceded the work.
//! - **Epochs have a ceiling**, which rises by one each millisecond. It is [`LEAD_MAX_MILLIS`] ahead of the wall clock, or as far
//!   as the epochs were when the term began or a restore moved them. So a cluster that is far ahead never waits for the clock.
//!   Lapsing is slower than the ceiling, so beyond that lead only an election adds to it.
//! - **At the ceiling the oracle polls the clocks** of all members (`clock_poll.rs`), and answers with the timestamp after the latest.
//!   That costs a round trip and no epoch. If the poll fails, the request waits for the ceiling to rise.
//!
//! A polled answer promises what an epoch does: it is later than every earlier answer, and than every timestamp that was drawn before
//! the request. A running member's clock is at or after all that it has drawn. Its earlier processes drew before the first answer that
//! this one got, which was an epoch, because a node refuses polls until then. Former members drew before the last epoch, because that
//! must be of the same topology. The answer lies in the last epoch, so it lets no node draw further than before, and neither the
//! reservation nor lapsing changes.
//!
//! Writes end at [`Timestamp::END`]. Epochs go on to [`EPOCHS_END`], so that nodes still start and the data can be dumped.

use super::clock_poll::latest_clock;
use crate::{
    base::{
        boxed::boxed,
        ids::PartitionId,
        key,
        limits::OWN_EPOCHS_MAX,
        time::Timestamp,
        write::{Write, WriteKind},
    },
    catalog::SYSTEM_STORAGE,
    env::signal::Signal,
    error::{Error, Result},
    rpc::Router,
    tablet::{Tablet, raft::FollowerTerm},
    txn::{Broken, ReadView, Sequencer, Whole, out_of_timestamps},
};
use std::{cell::Cell, time::Duration};

/// Epochs that are reserved at once: about so many milliseconds.
const RESERVATION: u64 = 3_000;
/// Rounding may take half of what lapses. It is slower than the wall clock, which therefore catches up.
const LAPSE: Duration = Duration::from_millis(Sequencer::OWN_EPOCH_MILLIS / 16);
/// A day, so that quiet hours can make up for busy ones without any poll.
const LEAD_MAX_MILLIS: u64 = 86_400_000;
/// The time in which the ceiling rises by an epoch. No poll is worth a longer wait.
const RISE: Duration = Duration::from_millis(1);
/// No poll follows a failed one for so long, so that calls do not pile up at a slow member.
const POLL_PAUSE: Duration = Duration::from_millis(10);
/// The first epoch that is refused. The rest of the range is for what nodes draw by themselves.
const EPOCHS_END: u64 = (1 << 42) - (1 << 30);

/// The state of the system tablet's leader.
#[derive(Default)]
pub(super) struct Oracle {
    /// The term that the epochs are valid for.
    term: Cell<u64>,
    last: Cell<u64>,
    /// When `last` was allocated.
    last_at: Cell<Duration>,
    /// The version of the topology at that time. `None` before the term's first epoch.
    topology: Cell<Option<u64>>,
    /// Epochs before this one may be allocated.
    reserved: Cell<u64>,
    /// The epoch and the time from which the ceiling rises.
    base: Cell<(u64, Duration)>,
    polls_paused_until: Cell<Duration>,
    /// How many answers were begun, and the last that was finished.
    begun: Cell<u64>,
    answer: Cell<Answer>,
    is_busy: Cell<bool>,
    changed: Signal,
}

#[derive(Clone, Copy, Default)]
struct Answer {
    number: u64,
    term: u64,
    at: Timestamp,
}

/// Held by the caller that works on the next answer. If that caller gives up, another one takes over.
struct BusyGuard<'a>(&'a Oracle);

impl Drop for BusyGuard<'_> {
    fn drop(&mut self) {
        self.0.is_busy.set(false);
        self.0.changed.set();
    }
}

pub(super) fn reservation_key() -> Vec<u8> {
    // The catalog's rows have another index number.
    [&key::prefix(SYSTEM_STORAGE, key::system::EPOCHS, PartitionId(0)), &b"epochs"[..]].concat()
}

impl Oracle {
    /// A timestamp after all that any node drew before the call. `follower` is the caller's replica of the system tablet.
    pub async fn allocate(
        &self,
        router: &Router,
        system: &Tablet,
        follower: Option<FollowerTerm>,
    ) -> Result<Timestamp> {
        let begun_before = self.begun.get();
        system.read_barrier_with(follower).await?;
        let term = system.term();
        loop {
            let answer = self.answer.get();
            if answer.number > begun_before && answer.term == term {
                return Ok(answer.at);
            }
            if !self.is_busy.replace(true) {
                break;
            }
            self.changed.wait().await;
        }
        let _guard = BusyGuard(self);
        if self.term.get() != term {
            boxed(self.begin_term(system, term)).await?;
        }
        loop {
            self.begun.update(|begun| begun + 1);
            let at = match self.next_epoch(router, system).await? {
                None => boxed(self.poll_or_wait(router)).await,
                epoch => epoch,
            };
            if let Some(at) = at {
                self.answer.set(Answer { number: self.begun.get(), term, at });
                return Ok(at);
            }
        }
    }

    async fn begin_term(&self, system: &Tablet, term: u64) -> Result<()> {
        let reserved = stored_reservation(system).await?;
        // The request may have waited since an earlier term, whose reservation is outdated.
        system.transactions.check_leads().map_err(|failure| system.error(failure))?;
        let (last, now) = (reserved.min(EPOCHS_END) + OWN_EPOCHS_MAX, system.env().now());
        self.term.set(term);
        self.last.set(last);
        self.last_at.set(now);
        self.topology.set(None);
        self.reserved.set(reserved);
        self.base.set((last, now));
        Ok(())
    }

    /// Allocates an epoch and returns its first timestamp. `None` at the ceiling.
    async fn next_epoch(&self, router: &Router, system: &Tablet) -> Result<Option<Timestamp>> {
        let (env, transactions) = (system.env(), &system.transactions);
        // Epochs never go back, so they do not follow a clock that is far ahead of the others.
        let wall = env.wall_micros().min(transactions.sequencer().peer_clocks().agreed_micros(env));
        let (wall, now) = (Timestamp::of_wall(wall).millis(), env.now());
        let floor = transactions.with_catalog(|catalog| catalog.clock_floor_millis());
        if floor > self.last.get() {
            self.base.set((floor, now));
        }
        let lapsed = now.saturating_sub(self.last_at.get()).div_duration_f64(LAPSE) as u64;
        let topology = Some(router.topology().version);
        let is_due = lapsed > 0 || wall.max(floor) > self.last.get() || topology != self.topology.get();
        if !is_due && self.last.get() >= self.ceiling(system, wall, now) {
            return Ok(None);
        }
        loop {
            let epoch = (self.last.get() + lapsed.max(1)).max(wall).max(floor);
            if epoch >= EPOCHS_END {
                return Err(out_of_timestamps().with_hint("Load a dump of the data into a new cluster."));
            }
            if epoch < self.reserved.get() {
                self.last.set(epoch);
                self.last_at.set(now);
                self.topology.set(topology);
                return Ok(Some(Timestamp::from_millis(epoch)));
            }
            boxed(self.reserve(system, epoch + RESERVATION)).await?;
            // Timestamps were allocated in that epoch, maybe also by a former leader whose reservation was lost.
            self.last.update(|last| last + 1);
            self.reserved.set(epoch + RESERVATION);
        }
    }

    /// The last epoch that requests alone may bring about.
    fn ceiling(&self, system: &Tablet, wall: u64, now: Duration) -> u64 {
        if [Broken::SparesEpochs, Broken::PollsNoPeers].into_iter().any(|rule| system.transactions.is_broken(rule)) {
            return 0;
        }
        let (base, since) = self.base.get();
        (wall + LEAD_MAX_MILLIS).max(base + now.saturating_sub(since).as_millis() as u64)
    }

    /// An answer within the last epoch, or `None` once the ceiling has risen.
    async fn poll_or_wait(&self, router: &Router) -> Option<Timestamp> {
        let (env, began) = (router.env(), router.env().now());
        if began >= self.polls_paused_until.get() {
            // The other half is for what nodes draw until the next epoch.
            let middle = Timestamp(Timestamp::from_millis(self.last.get()).0 + Timestamp::from_millis(1).0 / 2);
            match env.timeout(RISE, latest_clock(router, self.topology.get()?)).await.flatten() {
                Some(latest) if latest < middle => return Some(latest.max(self.answer.get().at).next()),
                Some(_) => {}
                None => self.polls_paused_until.set(env.now() + POLL_PAUSE),
            }
        }
        env.sleep((began + RISE).saturating_sub(env.now())).await;
        None
    }

    async fn reserve(&self, system: &Tablet, until: u64) -> Result<()> {
        // The reservation may be the first write after a restart.
        system.transactions.sequencer().observe(Timestamp::from_millis(self.last.get() + 1));
        let write = Write { key: reservation_key(), kind: WriteKind::Put(until.to_be_bytes().to_vec()) };
        match system.transactions.commit_one(Timestamp::MAX, vec![write], &[]).await {
            Ok(Whole::Committed(_)) => Ok(()),
            Ok(Whole::Locked(_)) => Err(Error::internal("the reservation of epochs is locked")),
            Err(failure) => Err(system.error(failure)),
        }
    }
}

/// The limit up to which former leaders may have allocated epochs.
async fn stored_reservation(system: &Tablet) -> Result<u64> {
    let snapshot = system.transactions.begin_snapshot();
    let view = ReadView::at(snapshot.timestamp());
    let stored = system.transactions.get(&view, &reservation_key()).await.map_err(|failure| system.error(failure))?;
    let Some(bytes) = stored else { return Ok(0) };
    bytes.try_into().map(u64::from_be_bytes).map_err(|_| Error::corrupt("the reservation of epochs cannot be decoded"))
}

#[cfg(test)]
mod tests {
    use super::Oracle;
    use crate::{base::ids::TabletId, shard::tests::alone};
    use futures_lite::future::poll_once;
    use std::pin::pin;

    #[test]
    fn a_cancelled_request_for_an_epoch_blocks_no_other() {
        let dir = tempfile::tempdir().unwrap();
        alone(dir.path().into(), |shard| async move {
            let (oracle, tablet) = (Oracle::default(), shard.tablets().require(TabletId(0)).unwrap());
            {
                let mut asking = pin!(oracle.allocate(shard.router(), &tablet, None));
                while !oracle.is_busy.get() {
                    assert!(poll_once(asking.as_mut()).await.is_none());
                    shard.env().sleep(std::time::Duration::ZERO).await;
                }
            }
            oracle.allocate(shard.router(), &tablet, None).await.unwrap();
        });
    }
}
