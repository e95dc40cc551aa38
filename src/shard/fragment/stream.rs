//! Streams of batches between a fragment and its reader.
//!
//! A fragment that only reads, and loses its leader before it has given anything, is run again with the next one. An aggregate
//! gives nothing until its end, and leaders move also when all is well. A plain scan gives the same rows in the same order on
//! every replica, so it is run again at any point, and the rows that the reader has are skipped.

use super::{
    exchange::NO_TABLET,
    owner::{Fragments, StreamPeer},
    producer,
    runner::Runner,
};
use crate::{
    base::{
        batch::Batch,
        boxed::boxed,
        ids::{Seat, ShardId, TabletId},
        limits::{
            FRAGMENT_BATCHES_MAX, FRAGMENT_WINDOW_BYTES, FRAGMENTS_PER_PEER_MAX, STATEMENT_FRAGMENTS_PER_PEER_MAX,
            WAITING_FRAGMENTS_PER_PEER_MAX,
        },
        time::Timestamp,
    },
    env::{TaskClass, queue::TrySendError},
    error::{Error, Result},
    rpc::{
        Distant, FragmentRequest, Location, Next, Origin, Summary, is_elsewhere,
        mailbox::{Answer, Ask},
        peer::stopping,
    },
    sql::{
        self,
        execute::memory::{Budget, Held},
        plan::{Node, expressions::is_volatile},
        routing::Target,
    },
    txn::is_misrouted,
};
use std::{
    collections::VecDeque,
    future::poll_fn,
    mem,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};

/// How often one fragment is run again after it has lost its leader.
const RERUNS_MAX: u32 = 3;
/// A damaged leader takes a moment to hand over, so a fragment that meets damage is run again more often, with a pause.
const DAMAGE_RERUNS_MAX: u32 = 100;
const RERUN_PAUSE: Duration = Duration::from_millis(100);

/// The batches that a fragment puts out. Dropping it stops the fragment.
pub struct FragmentStream {
    source: Source,
    context: Arc<sql::expr::Context>,
    summary: Summary,
    /// Present if the fragment only reads, and its leader can change.
    rerun: Option<Box<Rerun>>,
    /// Until its first rows: where it was sent, if the reader could send it elsewhere. See [`FragmentStream::take_refused`].
    target: Option<Box<Target>>,
}

/// How a fragment was started.
struct Rerun {
    fragments: Fragments,
    tablet: TabletId,
    request: FragmentRequest,
    max: usize,
    began: Duration,
    reruns: u32,
    /// The rows that the reader has got, and how many of them the current run has yet to repeat.
    given: usize,
    to_skip: usize,
}

/// Whether a plan's rows and their order depend on nothing but the snapshot.
fn is_repeatable(mut plan: &Node) -> bool {
    loop {
        plan = match plan {
            Node::Scan(scan) => return !scan.table.is_multi() && !scan.filter.iter().any(is_volatile),
            Node::Filter { input, predicate } if !is_volatile(predicate) => input,
            Node::Project { input, expressions } if !expressions.iter().any(is_volatile) => input,
            Node::Limit { input, .. } => input,
            _ => return false,
        };
    }
}

impl Rerun {
    /// Whether the fragment can be run again after an error without the reader noticing.
    fn may_follow(&self, error: &Error) -> bool {
        let may_resume = || {
            // A failover of a leader-follower tablet may lose rows; the handover of a damaged leader does not.
            let is_lossless =
                error.is_damaged_replica() || self.fragments.router().topology().leadership(self.tablet).is_none();
            is_lossless && self.request.view.snapshot != Timestamp::MAX && is_repeatable(&self.request.plan)
        };
        // A follower is read on one particular core.
        let awaits_successor = error.is_damaged_replica() && self.tablet.as_follower().is_none();
        let reruns_max = if awaits_successor { DAMAGE_RERUNS_MAX } else { RERUNS_MAX };
        is_elsewhere(error, false) && self.reruns < reruns_max && (self.given == 0 || may_resume())
    }

    /// The rows of a batch that the reader has not got yet.
    fn new_rows(&mut self, batch: Batch) -> Option<Batch> {
        let skipped = self.to_skip.min(batch.rows);
        self.to_skip -= skipped;
        self.given += batch.rows - skipped;
        match skipped {
            0 => Some(batch),
            _ => (skipped < batch.rows).then(|| batch.slice(skipped, batch.rows - skipped)),
        }
    }

    async fn start(&self) -> Result<Source> {
        if self.reruns > 1 {
            self.fragments.env().sleep(RERUN_PAUSE).await;
        }
        let passed = self.fragments.env().now().saturating_sub(self.began);
        let time_left = self.request.time_left.map(|left| left.saturating_sub(passed));
        let request = FragmentRequest { time_left, ..self.request.clone() };
        Ok(self.fragments.fragment_within(self.tablet, Origin::ThisNode, request, self.max).await?.source)
    }
}

enum Source {
    /// The rows are on this core: the driver runs in the reader's task.
    Local(Box<Runner>),
    Remote(Remote),
    /// The rows are on another node.
    Distant(Distant),
    /// All rows have come with the reply to a call.
    Ready(VecDeque<Batch>, Held),
    /// The next leader is looked for in the reader's task.
    Lost,
    /// It did not start, and fails when it is read.
    Refused(Error),
    Ended,
}

/// A stream from another core.
struct Remote {
    fragments: Fragments,
    target: ShardId,
    number: u32,
    serial: u64,
    /// Batches taken for which no credit was given yet.
    taken: usize,
    taken_bytes: usize,
    ended: bool,
}

/// The reader's end of a stream from another core.
#[derive(Default)]
pub(super) struct Stream {
    batches: VecDeque<(Batch, usize)>,
    /// Memory of the batches, whose sizes stand beside them.
    held: Option<Held>,
    end: Option<Result<Box<Summary>>>,
    waker: Option<Waker>,
    /// The reader is gone; the place is freed when the end comes.
    abandoned: bool,
}

impl Fragments {
    /// Starts a fragment on the tablet that holds its rows.
    pub async fn start(&self, tablet: TabletId, request: FragmentRequest) -> Result<FragmentStream> {
        self.own_fragment(tablet, request, STATEMENT_FRAGMENTS_PER_PEER_MAX).await
    }

    /// Starts a fragment on one replica of a multi-leader tablet. It is not run again elsewhere if that fails.
    pub async fn start_at(&self, seat: Seat, tablet: TabletId, request: FragmentRequest) -> Result<FragmentStream> {
        match self.router().locate_fragment_at((seat, tablet), &request, self.scratch().budget()).await? {
            Location::Core(core) => self.fragment_core(core, tablet, request, STATEMENT_FRAGMENTS_PER_PEER_MAX).await,
            Location::Node(distant) => Ok(FragmentStream::new(Source::Distant(distant), request.context)),
        }
    }

    /// Starts a fragment for another one that runs here.
    pub(super) async fn start_nested(&self, tablet: TabletId, request: FragmentRequest) -> Result<FragmentStream> {
        self.own_fragment(tablet, request, FRAGMENTS_PER_PEER_MAX).await
    }

    async fn own_fragment(&self, tablet: TabletId, mut request: FragmentRequest, max: usize) -> Result<FragmentStream> {
        self.router().set_expected(&mut request.view, tablet);
        let rerun = (self.router().local_core(tablet).is_none() && request.modify.is_none()).then(|| {
            let (fragments, request, began) = (self.clone(), request.clone(), self.env().now());
            Box::new(Rerun { fragments, tablet, request, max, began, reruns: 0, given: 0, to_skip: 0 })
        });
        Ok(FragmentStream { rerun, ..self.fragment_within(tablet, Origin::ThisNode, request, max).await? })
    }

    /// Starts a fragment for another node that does not reach the tablet's leader.
    pub(crate) async fn start_forwarded(&self, tablet: TabletId, request: FragmentRequest) -> Result<FragmentStream> {
        self.fragment_within(tablet, Origin::OtherNode, request, FRAGMENTS_PER_PEER_MAX).await
    }

    async fn fragment_within(
        &self,
        tablet: TabletId,
        origin: Origin,
        request: FragmentRequest,
        max: usize,
    ) -> Result<FragmentStream> {
        match self.router().locate_fragment(tablet, origin, &request, self.scratch().budget()).await? {
            Location::Core(core) => self.fragment_core(core, tablet, request, max).await,
            Location::Node(distant) => Ok(FragmentStream::new(Source::Distant(distant), request.context)),
        }
    }

    /// Starts a fragment for another node, on a core of this one.
    pub async fn start_on(&self, core: ShardId, tablet: TabletId, request: FragmentRequest) -> Result<FragmentStream> {
        if tablet != NO_TABLET {
            self.router().check_leader(core, tablet).await?;
        }
        self.fragment_core(core, tablet, request, FRAGMENTS_PER_PEER_MAX).await
    }

    /// Starts a fragment on a core of this node.
    async fn fragment_core(
        &self,
        target: ShardId,
        tablet: TabletId,
        request: FragmentRequest,
        max: usize,
    ) -> Result<FragmentStream> {
        let context = request.context.clone();
        if target == self.core() {
            self.0.started.update(|count| count + 1);
            let driver = Runner::new(self, tablet, request)?;
            return Ok(FragmentStream::new(Source::Local(Box::new(driver)), context));
        }
        let peer = self.peer(target)?;
        let number = peer
            .streams
            .take_within(Stream { held: Some(self.scratch().budget().hold_result(0)), ..Stream::default() }, max)
            .await;
        self.0.next_serial.update(|serial| serial + 1);
        let serial = self.0.next_serial.get();
        let mut unsent = Unsent { peer, number: Some(number) };
        let ask = Ask::Fragment { from: self.core(), number, serial, tablet, request: Box::new(request) };
        let ask = peer.mailbox.packed(ask, || self.catalog())?;
        peer.mailbox.requests.send(ask).await.map_err(|_| stopping())?;
        unsent.number = None;
        let remote = Remote { fragments: self.clone(), target, number, serial, taken: 0, taken_bytes: 0, ended: false };
        Ok(FragmentStream::new(Source::Remote(remote), context))
    }

    /// Runs a fragment here for a reader on another core.
    pub(crate) fn produce(&self, from: ShardId, number: u32, serial: u64, tablet: TabletId, request: FragmentRequest) {
        self.0.started.update(|count| count + 1);
        producer::start(self, from, number, serial, tablet, request);
    }
}

/// Frees the place of a stream whose fragment was not sent.
struct Unsent<'a> {
    peer: StreamPeer<'a>,
    number: Option<u32>,
}

impl Drop for Unsent<'_> {
    fn drop(&mut self) {
        if let Some(number) = self.number {
            self.peer.streams.free(number);
        }
    }
}

impl FragmentStream {
    fn new(source: Source, context: Arc<sql::expr::Context>) -> FragmentStream {
        FragmentStream { source, context, summary: Summary::default(), rerun: None, target: None }
    }

    /// The same for a reader that calls [`FragmentStream::take_refused`].
    pub fn with_target(self, target: Option<Box<Target>>) -> FragmentStream {
        FragmentStream { target, ..self }
    }

    /// Stands for a fragment that another node has refused at its start, so that its reader need not give up the others.
    pub fn refused(error: Error, context: Arc<sql::expr::Context>) -> FragmentStream {
        FragmentStream::new(Source::Refused(error), context)
    }

    /// Its target, if the tablet has refused it before any rows because it did not own them at the snapshot.
    pub fn take_refused(&mut self) -> Option<Target> {
        self.target.take_if(|_| matches!(self.source, Source::Ended)).map(|target| *target)
    }

    /// The rows of a short read, which count against `budget` until the end.
    pub fn ready(batches: Vec<Batch>, budget: &Budget, context: Arc<sql::expr::Context>) -> FragmentStream {
        let held = budget.hold_result(batches.iter().map(Batch::bytes).sum());
        FragmentStream::new(Source::Ready(batches.into(), held), context)
    }

    /// The next batch; `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Batch>> {
        loop {
            let next = match &mut self.source {
                Source::Ended => return Ok(None),
                Source::Lost => {
                    let rerun =
                        self.rerun.as_ref().ok_or_else(|| Error::internal("a lost fragment cannot be run again"))?;
                    self.source = match boxed(rerun.start()).await {
                        Err(error) if is_misrouted(&error) => Source::Refused(error),
                        source => source?,
                    };
                    continue;
                }
                Source::Refused(error) => Next::End(Err(error.clone())),
                Source::Local(driver) => match driver.next().await {
                    Ok(Some(batch)) => Next::Batch(batch),
                    Ok(None) => Next::End(Ok(Box::new(driver.take_summary()))),
                    Err(error) => Next::End(Err(error)),
                },
                Source::Ready(batches, _) => {
                    batches.pop_front().map_or_else(|| Next::End(Ok(Box::default())), Next::Batch)
                }
                Source::Remote(remote) => poll_fn(|context| remote.poll_next(context)).await,
                Source::Distant(distant) => poll_fn(|context| distant.poll_next(context)).await,
            };
            if let Some(batch) = self.take(next)? {
                return Ok(Some(batch));
            }
        }
    }

    /// The next batch of whichever stream has one; `None` when all have ended. What other cores have sent comes first, so
    /// that they go on; then this core works on its own rows; only then it waits.
    pub async fn next_of(streams: &mut [FragmentStream]) -> Result<Option<Batch>> {
        loop {
            if let Some(ready) = streams.iter_mut().find(|stream| stream.is_ready()) {
                if let Some(batch) = ready.next().await? {
                    return Ok(Some(batch));
                }
            } else if let Some(local) = streams.iter().position(FragmentStream::is_local) {
                if let Some(batch) = FragmentStream::next_unless_failed(streams, local).await? {
                    return Ok(Some(batch));
                }
            } else if streams.iter().all(|stream| matches!(stream.source, Source::Ended)) {
                return Ok(None);
            } else if let Some(batch) = poll_fn(|context| FragmentStream::poll_remote(streams, context)).await? {
                return Ok(Some(batch));
            }
        }
    }

    /// The next batch of one stream, unless another one fails first: then the statement does, and more work would be in vain.
    pub async fn next_unless_failed(streams: &mut [FragmentStream], at: usize) -> Result<Option<Batch>> {
        let Some((before, [stream, after @ ..])) = streams.split_at_mut_checked(at) else { return Ok(None) };
        let failed = poll_fn(|context| {
            let failure = before.iter().chain(&*after).find_map(|other| other.failure(context));
            failure.map_or(Poll::Pending, |error| Poll::Ready(Err(error)))
        });
        futures_lite::future::or(stream.next(), failed).await
    }

    /// See [`Distant::failure`].
    fn failure(&self, context: &Context<'_>) -> Option<Error> {
        let error = match &self.source {
            Source::Distant(distant) => distant.failure(context),
            Source::Remote(remote) => {
                remote.fragments.peer(remote.target).ok()?.streams.with(remote.number, |stream| {
                    stream.waker = Some(context.waker().clone());
                    stream.end.as_ref()?.as_ref().err().filter(|_| stream.batches.is_empty()).cloned()
                })?
            }
            Source::Local(_) | Source::Lost | Source::Ready(..) | Source::Refused(_) | Source::Ended => None,
        };
        let is_refusal = |error: &Error| self.target.is_some() && is_misrouted(error);
        error.filter(|error| !is_refusal(error) && !self.rerun.as_ref().is_some_and(|rerun| rerun.may_follow(error)))
    }

    /// The next of any stream from another core; `None` when one has ended or is lost.
    fn poll_remote(streams: &mut [FragmentStream], context: &mut Context<'_>) -> Poll<Result<Option<Batch>>> {
        for stream in streams {
            let next = match &mut stream.source {
                Source::Remote(remote) => remote.poll_next(context),
                Source::Distant(distant) => distant.poll_next(context),
                Source::Local(_) | Source::Lost | Source::Ready(..) | Source::Refused(_) | Source::Ended => {
                    Poll::Pending
                }
            };
            if let Poll::Ready(next) = next {
                return Poll::Ready(stream.take(next));
            }
        }
        Poll::Pending
    }

    fn take(&mut self, next: Next) -> Result<Option<Batch>> {
        if matches!(next, Next::Batch(_)) {
            self.target = None;
        }
        match (next, &mut self.rerun) {
            (Next::Batch(batch), None) => Ok(Some(batch)),
            (Next::Batch(batch), Some(rerun)) => Ok(rerun.new_rows(batch)),
            (Next::End(Err(error)), Some(rerun)) if rerun.may_follow(&error) => {
                (rerun.reruns, rerun.to_skip) = (rerun.reruns + 1, rerun.given);
                self.source = Source::Lost;
                Ok(None)
            }
            (Next::End(end), _) => {
                self.source = Source::Ended;
                self.target.take_if(|_| !end.as_ref().is_err_and(is_misrouted));
                self.summary = *end?;
                self.context.add_setting_changes(mem::take(&mut self.summary.setting_changes));
                Ok(None)
            }
        }
    }

    /// Whether the work is this core's, which does it only while `next` is awaited.
    pub fn is_local(&self) -> bool {
        matches!(self.source, Source::Local(_) | Source::Lost)
    }

    /// Whether something from another core is here already.
    pub fn is_ready(&self) -> bool {
        if let Source::Distant(distant) = &self.source {
            return distant.is_ready();
        }
        let Source::Remote(remote) = &self.source else {
            return matches!(self.source, Source::Ready(..) | Source::Refused(_));
        };
        let Ok(peer) = remote.fragments.peer(remote.target) else { return true };
        peer.streams.with(remote.number, |stream| !stream.batches.is_empty() || stream.end.is_some()).unwrap_or(true)
    }

    /// Bytes that are counted on this core for batches that the reader has not taken yet.
    pub fn held_bytes(&self) -> usize {
        let held = |stream: &mut Stream| stream.held.as_ref().map(Held::bytes);
        match &self.source {
            Source::Distant(distant) => distant.held_bytes(),
            Source::Ready(_, held) => held.bytes(),
            Source::Remote(remote) => {
                let peer = remote.fragments.peer(remote.target).ok();
                peer.and_then(|peer| peer.streams.with(remote.number, held)?).unwrap_or(0)
            }
            Source::Local(_) | Source::Lost | Source::Refused(_) | Source::Ended => 0,
        }
    }

    /// Whether it has one of the last places for fragments on another core, and may keep it for long.
    pub fn is_crowding(&self) -> bool {
        let Source::Remote(remote) = &self.source else { return false };
        remote.fragments.peer(remote.target).is_ok_and(|peer| {
            let is_running = peer.streams.with(remote.number, |stream| stream.end.is_none()) == Some(true);
            is_running && peer.streams.len() > WAITING_FRAGMENTS_PER_PEER_MAX
        })
    }

    /// What was changed, once `next` has given `None`.
    pub fn summary(&mut self) -> Summary {
        mem::take(&mut self.summary)
    }
}

impl Remote {
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Next> {
        let Ok(peer) = self.fragments.peer(self.target) else { return Poll::Ready(Next::End(Err(stopping()))) };
        let next = peer.streams.with(self.number, |stream| match (stream.batches.pop_front(), stream.end.take()) {
            (Some((batch, bytes)), end) => {
                stream.end = end;
                stream.let_go(bytes);
                self.taken_bytes += bytes;
                Some(Next::Batch(batch))
            }
            (None, Some(end)) => Some(Next::End(end)),
            (None, None) => {
                stream.waker = Some(context.waker().clone());
                None
            }
        });
        let next = match next {
            Some(Some(next)) => next,
            Some(None) => {
                self.give_credit();
                return Poll::Pending;
            }
            None => Next::End(Err(stopping())),
        };
        match &next {
            Next::Batch(_) => {
                self.taken += 1;
                let is_half = self.taken >= FRAGMENT_BATCHES_MAX / 2 || self.taken_bytes >= FRAGMENT_WINDOW_BYTES / 2;
                // While many results wait, the next batch is not made before it is asked for.
                if is_half && !self.fragments.scratch().budget().has_many_results() {
                    self.give_credit();
                }
            }
            Next::End(_) => {
                self.ended = true;
                peer.streams.free(self.number);
            }
        }
        Poll::Ready(next)
    }

    /// Tells the fragment of the batches taken since the last time.
    fn give_credit(&mut self) {
        self.taken_bytes = 0;
        if let (batches @ 1.., Ok(peer)) = (mem::take(&mut self.taken), self.fragments.peer(self.target)) {
            peer.mailbox.answer(Answer::Credit { from: self.fragments.core(), serial: self.serial, batches });
        }
    }
}

impl Drop for Remote {
    fn drop(&mut self) {
        if self.ended {
            return;
        }
        let Ok(peer) = self.fragments.peer(self.target) else { return };
        let over = peer.streams.with(self.number, |stream| {
            stream.batches.clear();
            stream.held = None;
            stream.waker = None;
            stream.abandoned = true;
            stream.end.is_some()
        });
        if over == Some(true) {
            peer.streams.free(self.number);
            return;
        }
        let cancel = Ask::Cancel { from: self.fragments.core(), serial: self.serial };
        let Ok(cancel) = peer.mailbox.packed(cancel, || self.fragments.catalog()) else { return };
        if let Err(TrySendError::Full(cancel)) = peer.mailbox.requests.try_send(cancel) {
            let requests = peer.mailbox.requests.clone();
            let sending = async move {
                // A core that is gone needs no cancel.
                let _ = requests.send(cancel).await;
            };
            self.fragments.env().spawn(TaskClass::Query, sending).detach();
        }
    }
}

impl Stream {
    fn let_go(&mut self, bytes: usize) {
        if let Some(held) = &mut self.held {
            held.change(held.bytes().saturating_sub(bytes));
        }
    }

    /// A batch has arrived.
    pub fn take_batch(peer: StreamPeer<'_>, number: u32, batch: Batch) {
        let waker = peer.streams.with(number, |stream| {
            if !stream.abandoned {
                let bytes = batch.bytes();
                stream.batches.push_back((batch, bytes));
                if let Some(held) = &mut stream.held {
                    held.change(held.bytes() + bytes);
                }
            }
            stream.waker.take()
        });
        if let Some(Some(waker)) = waker {
            waker.wake();
        }
    }

    /// The fragment has ended.
    pub fn take_end(peer: StreamPeer<'_>, number: u32, result: Result<Box<Summary>>) {
        let state = peer.streams.with(number, |stream| {
            stream.end = Some(result);
            (stream.abandoned, stream.waker.take())
        });
        match state {
            Some((true, _)) => {
                peer.streams.free(number);
            }
            Some((false, Some(waker))) => waker.wake(),
            _ => {}
        }
    }
}
