//! Streams of batches between a fragment and its reader.
//!
//! A fragment that only reads, and loses its leader before it has given anything, is run once more with the next one. An aggregate
//! gives nothing until its end, and leaders move also when all is well.

use super::{FragmentRequest, Summary, driver::Driver};
use crate::{
    base::{
        batch::Batch,
        hash::HashMap,
        ids::{ShardId, TabletId},
        limits::{FRAGMENT_BATCHES_MAX, FRAGMENTS_PER_PEER_MAX, STATEMENT_FRAGMENTS_PER_PEER_MAX},
    },
    env::{TaskClass, queue::TrySendError, signal::Signal},
    error::{Effect, Error, Result},
    shard::{
        Shard,
        call::{Peer, stopping},
        handle::count,
        mailbox::{Answer, Ask},
        nodes::{Asker, Distant, Found, is_elsewhere},
        request::Request,
    },
    sql::{self, execute::memory::Held},
};
use std::{
    cell::Cell,
    collections::VecDeque,
    future::poll_fn,
    mem,
    rc::Rc,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};

/// The batches that a fragment puts out. Dropping it stops the fragment.
pub struct FragmentStream {
    source: Source,
    context: Arc<sql::expr::Context>,
    summary: Summary,
    /// As long as the fragment could be run again without the reader noticing.
    rerun: Option<Box<Rerun>>,
}

/// How a fragment was started.
struct Rerun {
    shard: Shard,
    tablet: TabletId,
    request: FragmentRequest,
    max: usize,
    began: Duration,
}

impl Rerun {
    async fn start(&self) -> Result<Source> {
        let passed = self.shard.env().now().saturating_sub(self.began);
        let time_left = self.request.time_left.map(|left| left.saturating_sub(passed));
        let request = FragmentRequest { time_left, ..self.request.clone() };
        Ok(self.shard.fragment_within(self.tablet, Asker::Own, request, self.max).await?.source)
    }
}

enum Source {
    /// The rows are on this core: the driver runs in the reader's task.
    Local(Box<Driver>),
    Remote(Remote),
    /// The rows are on another node.
    Distant(Distant),
    /// The next leader is looked for in the reader's task.
    Lost(Box<Rerun>),
    Ended,
}

/// A stream from another core.
struct Remote {
    shard: Shard,
    target: ShardId,
    number: u32,
    serial: u64,
    /// Batches taken for which no credit was given yet.
    taken: usize,
    ended: bool,
}

/// The reader's end of a stream from another core.
#[derive(Default)]
pub(in crate::shard) struct Stream {
    batches: VecDeque<(Batch, usize)>,
    /// Memory of the batches, whose sizes stand beside them.
    held: Option<Held>,
    end: Option<Result<Box<Summary>>>,
    waker: Option<Waker>,
    /// The reader is gone; the place is freed when the end comes.
    abandoned: bool,
}

impl Shard {
    /// Starts a fragment on the tablet that holds its rows.
    pub async fn fragment(&self, tablet: TabletId, request: FragmentRequest) -> Result<FragmentStream> {
        self.own_fragment(tablet, request, STATEMENT_FRAGMENTS_PER_PEER_MAX).await
    }

    /// Starts a fragment for another one that runs here.
    pub(super) async fn fragment_for_fragment(
        &self,
        tablet: TabletId,
        request: FragmentRequest,
    ) -> Result<FragmentStream> {
        self.own_fragment(tablet, request, FRAGMENTS_PER_PEER_MAX).await
    }

    async fn own_fragment(&self, tablet: TabletId, request: FragmentRequest, max: usize) -> Result<FragmentStream> {
        let rerun = (tablet.home_shard().is_none() && request.modify.is_none()).then(|| {
            Box::new(Rerun { shard: self.clone(), tablet, request: request.clone(), max, began: self.env().now() })
        });
        Ok(FragmentStream { rerun, ..self.fragment_within(tablet, Asker::Own, request, max).await? })
    }

    /// Starts a fragment for another node that does not reach the tablet's leader.
    pub(in crate::shard) async fn fragment_passed_on(
        &self,
        tablet: TabletId,
        request: FragmentRequest,
    ) -> Result<FragmentStream> {
        self.fragment_within(tablet, Asker::Other, request, FRAGMENTS_PER_PEER_MAX).await
    }

    async fn fragment_within(
        &self,
        tablet: TabletId,
        asker: Asker,
        request: FragmentRequest,
        max: usize,
    ) -> Result<FragmentStream> {
        if let Some(core) = tablet.home_shard() {
            return self.fragment_core(core, tablet, request, max).await;
        }
        if let Some(here) = self.tablet_here(tablet) {
            match here.confirm().await {
                Ok(()) => return self.fragment_core(self.id(), tablet, request, max).await,
                // Another replica has taken over just now. It is looked for as if this one had never led.
                Err(error) if is_elsewhere(&error, false) => {}
                Err(error) => return Err(error),
            }
        }
        let nodes = self.reach()?;
        match Box::pin(nodes.fragment(self, tablet, asker, &request)).await? {
            Found::Here(core) => self.fragment_core(core, tablet, request, max).await,
            Found::There(distant) => Ok(FragmentStream::new(Source::Distant(distant), request.context)),
        }
    }

    /// Starts a fragment for another node, on a core of this one.
    pub(in crate::shard) async fn fragment_on(
        &self,
        core: ShardId,
        tablet: TabletId,
        request: FragmentRequest,
    ) -> Result<FragmentStream> {
        self.call_core(core, tablet, Request::Confirm).await?;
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
        if target == self.id() {
            count(&self.0.fragments, 1);
            let driver = Driver::new(self.tablet(tablet)?, request)?;
            return Ok(FragmentStream::new(Source::Local(Box::new(driver)), context));
        }
        let peer = self.peer(target)?;
        let number = peer
            .streams
            .take_within(Stream { held: Some(self.scratch().budget().hold(0)), ..Stream::default() }, max)
            .await;
        count(&self.0.next_serial, 1);
        let serial = self.0.next_serial.get();
        let mut unsent = Unsent { peer, number: Some(number) };
        let ask = Ask::Fragment { from: self.id(), number, serial, tablet, request: Box::new(request) };
        let ask = peer.packed(ask, || self.catalog())?;
        peer.requests.send(ask).await.map_err(|_| stopping())?;
        unsent.number = None;
        let remote = Remote { shard: self.clone(), target, number, serial, taken: 0, ended: false };
        Ok(FragmentStream::new(Source::Remote(remote), context))
    }

    /// Runs a fragment here for a reader on another core.
    pub(in crate::shard) fn produce(
        &self,
        from: ShardId,
        number: u32,
        serial: u64,
        tablet: TabletId,
        request: FragmentRequest,
    ) {
        count(&self.0.fragments, 1);
        let producer = self.0.producers.borrow_mut().start(from, serial);
        let class = if request.in_background { TaskClass::Background } else { TaskClass::Query };
        let mut end = End { shard: self.clone(), from, number, serial, result: None };
        // Made here, so that a transaction it writes for is known before anything that is sent later arrives.
        let driver = self.tablet(tablet).and_then(|tablet| Driver::new(tablet, request));
        let work = async move {
            let shard = end.shard.clone();
            end.result = Some(match driver {
                Ok(driver) => drive(&shard, driver, from, number, &producer).await,
                Err(error) => Err(error),
            });
            drop(end);
        };
        self.0.env.spawn(class, work).detach();
    }
}

/// Frees the place of a stream whose fragment was not sent.
struct Unsent<'a> {
    peer: &'a Peer,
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
        FragmentStream { source, context, summary: Summary::default(), rerun: None }
    }

    /// The next batch; `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Batch>> {
        loop {
            let next = match &mut self.source {
                Source::Ended => return Ok(None),
                Source::Lost(rerun) => {
                    self.source = Box::pin(rerun.start()).await?;
                    continue;
                }
                Source::Local(driver) => match driver.next().await {
                    Ok(Some(batch)) => Next::Batch(batch),
                    Ok(None) => Next::End(Ok(Box::new(driver.take_summary()))),
                    Err(error) => Next::End(Err(error)),
                },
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
            Source::Remote(remote) => remote.shard.peer(remote.target).ok()?.streams.with(remote.number, |stream| {
                stream.waker = Some(context.waker().clone());
                stream.end.as_ref()?.as_ref().err().filter(|_| stream.batches.is_empty()).cloned()
            })?,
            Source::Local(_) | Source::Lost(_) | Source::Ended => None,
        };
        error.filter(|error| self.rerun.is_none() || !is_elsewhere(error, false))
    }

    /// The next of any stream from another core; `None` when one has ended or is lost.
    fn poll_remote(streams: &mut [FragmentStream], context: &mut Context<'_>) -> Poll<Result<Option<Batch>>> {
        for stream in streams {
            let next = match &mut stream.source {
                Source::Remote(remote) => remote.poll_next(context),
                Source::Distant(distant) => distant.poll_next(context),
                Source::Local(_) | Source::Lost(_) | Source::Ended => Poll::Pending,
            };
            if let Poll::Ready(next) = next {
                return Poll::Ready(stream.take(next));
            }
        }
        Poll::Pending
    }

    fn take(&mut self, next: Next) -> Result<Option<Batch>> {
        match (next, self.rerun.take()) {
            (Next::Batch(batch), _) => Ok(Some(batch)),
            (Next::End(Err(error)), Some(rerun)) if is_elsewhere(&error, false) => {
                self.source = Source::Lost(rerun);
                Ok(None)
            }
            (Next::End(end), _) => {
                self.source = Source::Ended;
                self.summary = *end?;
                self.context.add_setting_changes(mem::take(&mut self.summary.setting_changes));
                Ok(None)
            }
        }
    }

    /// Whether the work is this core's, which does it only while `next` is awaited.
    pub fn is_local(&self) -> bool {
        matches!(self.source, Source::Local(_) | Source::Lost(_))
    }

    /// Whether something from another core is here already.
    pub fn is_ready(&self) -> bool {
        if let Source::Distant(distant) = &self.source {
            return distant.is_ready();
        }
        let Source::Remote(remote) = &self.source else { return false };
        let Ok(peer) = remote.shard.peer(remote.target) else { return true };
        peer.streams.with(remote.number, |stream| !stream.batches.is_empty() || stream.end.is_some()).unwrap_or(true)
    }

    /// What was changed, once `next` has given `None`.
    pub fn summary(&mut self) -> Summary {
        mem::take(&mut self.summary)
    }
}

/// What a stream gives.
pub(in crate::shard) enum Next {
    Batch(Batch),
    End(Result<Box<Summary>>),
}

impl Remote {
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Next> {
        let Ok(peer) = self.shard.peer(self.target) else { return Poll::Ready(Next::End(Err(stopping()))) };
        let next = peer.streams.with(self.number, |stream| match (stream.batches.pop_front(), stream.end.take()) {
            (Some((batch, bytes)), end) => {
                stream.end = end;
                stream.let_go(bytes);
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
            Some(None) => return Poll::Pending,
            None => Next::End(Err(stopping())),
        };
        match &next {
            Next::Batch(_) => {
                self.taken += 1;
                if self.taken >= FRAGMENT_BATCHES_MAX / 2 {
                    let batches = mem::take(&mut self.taken);
                    peer.answer(Answer::Credit { from: self.shard.id(), serial: self.serial, batches });
                }
            }
            Next::End(_) => {
                self.ended = true;
                peer.streams.free(self.number);
            }
        }
        Poll::Ready(next)
    }
}

impl Drop for Remote {
    fn drop(&mut self) {
        if self.ended {
            return;
        }
        let Ok(peer) = self.shard.peer(self.target) else { return };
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
        let cancel = Ask::Cancel { from: self.shard.id(), serial: self.serial };
        let Ok(cancel) = peer.packed(cancel, || self.shard.catalog()) else { return };
        if let Err(TrySendError::Full(cancel)) = peer.requests.try_send(cancel) {
            let requests = peer.requests.clone();
            let sending = async move {
                // A core that is gone needs no cancel.
                let _ = requests.send(cancel).await;
            };
            self.shard.env().spawn(TaskClass::Query, sending).detach();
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
    pub fn take_batch(peer: &Peer, number: u32, batch: Batch) {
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
    pub fn take_end(peer: &Peer, number: u32, result: Result<Box<Summary>>) {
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

/// Runs a driver to its end, as fast as the reader takes batches.
async fn drive(
    shard: &Shard,
    mut driver: Driver,
    from: ShardId,
    number: u32,
    producer: &Producer,
) -> Result<Box<Summary>> {
    let peer = shard.peer(from)?;
    loop {
        while producer.credit.get() == 0 && !producer.cancelled.get() {
            producer.changed.wait().await;
        }
        if producer.cancelled.get() {
            return Ok(Box::default());
        }
        let cancelled = async {
            while !producer.cancelled.get() {
                producer.changed.wait().await;
            }
            Ok(None)
        };
        match futures_lite::future::or(driver.next(), cancelled).await? {
            None if producer.cancelled.get() => return Ok(Box::default()),
            None => return Ok(Box::new(driver.take_summary())),
            Some(batch) => {
                producer.credit.set(producer.credit.get() - 1);
                peer.answer(Answer::Batch { from: shard.id(), number, batch });
            }
        }
    }
}

/// Sends the end of a stream when it is dropped, so that the reader gets one also when the driver panicked.
struct End {
    shard: Shard,
    from: ShardId,
    number: u32,
    serial: u64,
    result: Option<Result<Box<Summary>>>,
}

impl Drop for End {
    fn drop(&mut self) {
        self.shard.0.producers.borrow_mut().finish(self.from, self.serial);
        let result = self.result.take().unwrap_or_else(|| {
            Err(Error::internal("a part of the query failed inside the server").with_effect(Effect::Unknown))
        });
        if let Ok(peer) = self.shard.peer(self.from) {
            peer.answer(Answer::End { from: self.shard.id(), number: self.number, result });
        }
    }
}

/// Fragments that run here for readers on other cores, by reader and serial.
#[derive(Default)]
pub(in crate::shard) struct Producers(HashMap<(ShardId, u64), Rc<Producer>>);

pub(in crate::shard) struct Producer {
    /// Batches that may be sent now.
    credit: Cell<usize>,
    cancelled: Cell<bool>,
    changed: Signal,
}

impl Producers {
    fn start(&mut self, from: ShardId, serial: u64) -> Rc<Producer> {
        let credit = Cell::new(FRAGMENT_BATCHES_MAX);
        let producer = Rc::new(Producer { credit, cancelled: Cell::new(false), changed: Signal::new() });
        self.0.insert((from, serial), producer.clone());
        producer
    }

    fn finish(&mut self, from: ShardId, serial: u64) {
        self.0.remove(&(from, serial));
    }

    /// The reader has taken batches.
    pub fn credit(&self, from: ShardId, serial: u64, batches: usize) {
        if let Some(producer) = self.0.get(&(from, serial)) {
            producer.credit.set(producer.credit.get() + batches);
            producer.changed.set();
        }
    }

    /// The reader is gone; it may have ended before.
    pub fn cancel(&self, from: ShardId, serial: u64) {
        if let Some(producer) = self.0.get(&(from, serial)) {
            producer.cancelled.set(true);
            producer.changed.set();
        }
    }
}
