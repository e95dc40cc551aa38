//! The one task that changes a replica.
//!
//! Every change reads before it writes, so changes of one key must not overlap. The writer takes all jobs that wait, computes them
//! into one [`Batch`], and commits that. It computes the next batch during the sync, and commits it only after that has succeeded.

use super::{
    batch::{Batch, Staged},
    collect,
    fence::{self, Fences, Sweep},
    index, losers, not_yet, push,
    replica::Replica,
};
use crate::{
    base::{
        boxed::boxed,
        ids::{IndexId, NodeId, StorageId},
        sqlstate::SqlState,
        time::Timestamp,
    },
    env::{
        Stage,
        signal::{OneshotSender, Signal, oneshot},
    },
    error::{Effect, Error, Result},
    replication::multi::{
        AppliedSet,
        proto::{Fence, MergeRequest, MutateRequest, Operation},
    },
    txn::UnlockedCommit,
};
use bytes::Bytes;
use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    rc::Rc,
};

/// Jobs that may wait for one replica. Each belongs to a call that waits, so their bytes are bounded by the callers.
const JOBS_MAX: usize = 1 << 16;
/// A batch takes no further job once it has so many bytes.
const BATCH_BYTES: usize = 1 << 20;

/// Where operations come from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    /// They are relayed to the next replicas of the topology.
    Push(NodeId),
    Pull,
    Hint,
}

/// A change of the replica.
pub(super) enum Work {
    Mutate(MutateRequest),
    Receive(Vec<Operation>, Source),
    /// With the stamp up to which the sender is known to have had all deletes.
    Merge(MergeRequest, Timestamp),
    /// The records include these operations now. The rest is the state of the replica that had them.
    Adopt {
        applied: AppliedSet,
        mark: Timestamp,
        promise: Timestamp,
        fences: Fences,
    },
    /// A step of a move of rows, and whether it is the first.
    Fence(Fence, bool),
    Sweep(Sweep),
    Retire(bool),
    /// The conflict log has these rows of the queue of losers.
    ForgetLosers(Vec<(Vec<u8>, u64)>),
    /// Indexes one more page of rows.
    BuildIndex(StorageId, IndexId),
    /// Purges and truncates one page.
    Collect,
}

impl Work {
    /// These scan the LSM tree, so they would miss what other jobs of their batch have written.
    fn runs_alone(&self) -> bool {
        matches!(self, Work::BuildIndex(..) | Work::Collect | Work::Sweep(_))
    }

    /// These change only records, the op log and the applied set, which the next batch can take over before they are published.
    fn may_overlap(&self) -> bool {
        matches!(self, Work::Mutate(_) | Work::Receive(..))
    }
}

/// What a job has done.
#[derive(Default)]
pub(super) struct Outcome {
    /// The operations that the replica has originated.
    pub operations: Vec<Operation>,
    /// The positions of the received operations that were new here, ascending.
    pub received: Vec<usize>,
    /// The new record of each mutation.
    pub records: Vec<Bytes>,
    /// Records that have changed, or rows that were removed.
    pub changed: u32,
    /// The positions of the entries that were too old to merge.
    pub too_old: Vec<u32>,
    /// Where a sweep goes on.
    pub next: Option<Vec<u8>>,
}

struct Job {
    work: Work,
    reply: OneshotSender<Result<Outcome>>,
}

/// The jobs that wait for the writer.
#[derive(Default)]
pub(super) struct Queue {
    jobs: RefCell<VecDeque<Job>>,
    queued: Signal,
    is_closed: Cell<bool>,
}

impl Queue {
    /// Has the writer do a job, and waits until it is durable. Dropping the future does not withdraw the job.
    pub async fn submit(&self, work: Work) -> Result<Outcome> {
        if self.is_closed.get() {
            return Err(not_yet("the replica has stopped"));
        }
        if self.jobs.borrow().len() >= JOBS_MAX {
            let error = Error::new(SqlState::INSUFFICIENT_RESOURCES, "too many writes wait for a replica");
            return Err(error.with_hint("Try again later, or with fewer connections."));
        }
        let (reply, outcome) = oneshot();
        self.jobs.borrow_mut().push_back(Job { work, reply });
        self.queued.set();
        outcome.await.unwrap_or_else(|| {
            let error = Error::new(SqlState::STATEMENT_COMPLETION_UNKNOWN, "the replica has stopped during the write");
            Err(error.with_effect(Effect::Unknown))
        })
    }

    pub fn close(&self) {
        self.is_closed.set(true);
        self.jobs.take().into_iter().for_each(|job| job.reply.send(Err(not_yet("the replica has stopped"))));
    }
}

/// The jobs of a batch.
type Computed = Vec<(Job, Result<Outcome>)>;

pub(super) async fn run(replica: Rc<Replica>) {
    let (replica, queue) = (&replica, &replica.queue);
    let (mut begun, mut done) = (None::<Batch<'_>>, Computed::new());
    loop {
        begun = begun.filter(Batch::is_current);
        if begun.is_none() {
            // What was computed for a batch that is given up is computed again.
            done.drain(..).rev().for_each(|(job, _)| queue.jobs.borrow_mut().push_front(job));
        }
        if done.is_empty() && queue.jobs.borrow().is_empty() {
            begun = None;
            queue.queued.wait().await;
            // What else arrives in this turn of the event loop shares the commit.
            replica.env().after_turn(Stage::Replicate).await;
        }
        match commit_batch(replica, begun.take(), &mut done).await {
            Ok(next) => begun = next,
            Err(error) => {
                let waiting = if done.is_empty() { queue.jobs.take() } else { VecDeque::new() };
                let failed = done.drain(..).map(|(job, _)| job).chain(waiting);
                failed.for_each(|job| job.reply.send(Err(error.clone())));
            }
        }
        replica.env().yield_if_needed().await;
    }
}

async fn begin_batch(replica: &Rc<Replica>) -> Result<Batch<'_>> {
    let writer = replica.transactions().unlocked_writer().await.map_err(|failure| replica.tablet.error(failure))?;
    Ok(Batch::new(replica, writer))
}

/// Computes waiting jobs into `done`, commits them and answers them. Returns the next batch, if it has begun one. Jobs that are in
/// `done` afterwards belong to that; without one they must be computed again.
async fn commit_batch<'a>(
    replica: &'a Rc<Replica>,
    begun: Option<Batch<'a>>,
    done: &mut Computed,
) -> Result<Option<Batch<'a>>> {
    let mut batch = match begun {
        Some(batch) => batch,
        None => begin_batch(replica).await?,
    };
    // Those that arrive meanwhile must not keep the first ones waiting.
    let waiting = done.len() + replica.queue.jobs.borrow().len();
    while batch.bytes() < BATCH_BYTES && done.len() < waiting {
        let fits = |job: &mut Job| done.is_empty() || !job.work.runs_alone();
        let Some(mut job) = replica.queue.jobs.borrow_mut().pop_front_if(fits) else { break };
        let (outcome, is_last) = (compute(&mut batch, &mut job.work).await, job.work.runs_alone());
        done.push((job, outcome));
        if is_last {
            break;
        }
    }
    let Some(mut staged) = batch.finish().await? else {
        done.drain(..).for_each(|(job, outcome)| answer(replica, job, outcome));
        return Ok(None);
    };
    let commit = staged.writer.commit(std::mem::take(&mut staged.changes));
    let Some(commit) = commit.map_err(|failure| replica.tablet.error(failure))? else { return Ok(None) };
    // The next batch draws its stamps after this one, so the promise holds.
    staged.state.promise = commit.at;
    let (jobs, written, state) = (std::mem::take(done), std::mem::take(&mut staged.written), staged.state.clone());
    let may_overlap = jobs.iter().all(|(job, _)| job.work.may_overlap());
    replica.committing.replace(Some((commit.end, state.applied.clone())));
    let computing = async {
        if !may_overlap || !await_overlapping_job(replica).await {
            return None;
        }
        let mut next = begin_batch(replica).await.ok()?.after(state, written);
        while next.bytes() < BATCH_BYTES && done.len() < JOBS_MAX && await_overlapping_job(replica).await {
            let Some(mut job) = replica.queue.jobs.borrow_mut().pop_front() else { break };
            let outcome = compute(&mut next, &mut job.work).await;
            done.push((job, outcome));
        }
        Some(next)
    };
    let (is_durable, next) = futures_lite::future::zip(publish(replica, staged, commit, jobs), computing).await;
    Ok(next.filter(|_| is_durable))
}

/// Waits until the first job of the queue can be computed during the sync. False if it cannot, or the sync is over.
async fn await_overlapping_job(replica: &Replica) -> bool {
    while replica.committing.borrow().is_some() {
        let first = replica.queue.jobs.borrow().front().map(|job| job.work.may_overlap());
        match first {
            Some(may_overlap) => return may_overlap,
            None => replica.queue.queued.wait().await,
        }
    }
    false
}

/// Waits for the sync of a commit, publishes its state and answers its jobs. False if the sync has failed.
async fn publish(replica: &Rc<Replica>, staged: Staged<'_>, commit: UnlockedCommit, jobs: Computed) -> bool {
    let finished = staged.writer.finish(commit).await;
    replica.committing.take();
    // Ends the next batch's wait for jobs.
    replica.queue.queued.set();
    if let Err(failure) = finished {
        let error = replica.tablet.error(failure);
        jobs.into_iter().for_each(|(job, _)| job.reply.send(Err(error.clone())));
        return false;
    }
    replica.host.losers.update(|count| count + staged.losers);
    replica.state.replace(staged.state);
    replica.indexes.borrow_mut().publish(staged.indexes);
    replica.active_at.set(replica.env().now());
    jobs.into_iter().for_each(|(job, outcome)| answer(replica, job, outcome));
    true
}

async fn compute(batch: &mut Batch<'_>, work: &mut Work) -> Result<Outcome> {
    match work {
        Work::Mutate(request) => batch.mutate(request).await,
        Work::Receive(operations, source) => batch.receive(operations, *source).await,
        Work::Merge(request, complete) => batch.merge(request, *complete).await,
        Work::Adopt { applied, mark, promise, fences } => {
            // A new replica must stamp above every purge mark. A ready one has held the marks down with its own promise.
            if !batch.replica.is_ready() || !batch.replica.is_ahead(*promise) {
                batch.replica.host.sequencer.observe(*promise);
            }
            batch.state.applied.union(applied);
            if !batch.replica.is_ready() {
                (batch.state.has_copied, batch.state.mark) = (true, *mark);
                batch.state.fences.adopt(fences);
            }
            Ok(Outcome::default())
        }
        Work::Fence(fence, is_first) => {
            batch.state.fences.set(&batch.catalog, fence, *is_first).map(|()| Outcome::default())
        }
        Work::Sweep(sweep) => {
            boxed(fence::sweep_page(batch, sweep)).await.map(|next| Outcome { next, ..Outcome::default() })
        }
        Work::ForgetLosers(rows) => {
            losers::forget(batch, rows);
            Ok(Outcome::default())
        }
        Work::Retire(is_retired) => {
            batch.state.is_retired = *is_retired;
            Ok(Outcome::default())
        }
        Work::BuildIndex(storage, id) => {
            boxed(index::build_page(batch, *storage, *id)).await.map(|()| Outcome::default())
        }
        Work::Collect => boxed(collect::page(batch)).await.map(|changed| Outcome { changed, ..Outcome::default() }),
    }
}

/// Pushes the job's operations, also if its caller has gone away, and replies.
fn answer(replica: &Rc<Replica>, job: Job, outcome: Result<Outcome>) {
    match (&outcome, job.work) {
        (Ok(outcome), Work::Receive(operations, Source::Push(sender))) => {
            let new = operations.into_iter().enumerate().filter(|(at, _)| outcome.received.binary_search(at).is_ok());
            push::enqueue(replica, &Vec::from_iter(new.map(|(_, operation)| operation)), Some(sender));
        }
        (Ok(outcome), _) => push::enqueue(replica, &outcome.operations, None),
        (Err(_), _) => {}
    }
    job.reply.send(outcome);
}
