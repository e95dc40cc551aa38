//! The owner's side: what each request does.

use super::{
    FragmentRequest, Shard,
    mailbox::{Answer, Ask},
    request::{Request, Response},
    tablet::Tablet,
    wire::{self, Place, Refused},
};
use crate::{
    base::{
        ids::{ShardId, TabletId},
        pack::Pack,
        time::Timestamp,
        write::Write,
    },
    env::{TaskClass, queue::Receiver},
    error::{Error, Result},
    txn::{Decision, Failure, Holdings, LoadStep, Look, ReadView, TableUse, Waiting, Whole, Writer},
};
use std::{
    cell::Cell,
    panic::{AssertUnwindSafe, catch_unwind},
    time::Duration,
};

/// How often a flush under way is looked after.
const FAILURE_CHECK: Duration = Duration::from_millis(100);

/// How far a request came without waiting.
pub(super) enum Begun {
    Answered(Result<Response>),
    Waits(Request),
    Writes(Writer, Vec<Write>, Vec<TableUse>),
    Changes(Writer, Vec<u8>, Box<FragmentRequest>),
    Loads(Writer, Pack, Vec<TableUse>, LoadStep),
    /// True: the end of those who hold the table.
    Fences(Waiting, bool),
}

impl Shard {
    /// Carries a request out.
    pub(super) async fn handle(&self, tablet: TabletId, request: Request) -> Result<Response> {
        let tablet = self.tablet(tablet)?;
        tablet.carry_on(tablet.begin_request(request)).await
    }

    /// Takes requests of other cores, for ever.
    pub(super) async fn take_requests(&self, mut requests: Receiver<Ask>) {
        let mut batch = Vec::new();
        while requests.recv_many(&mut batch).await {
            for ask in batch.drain(..) {
                // What fails here is answered by what it leaves behind; the requests after it have nothing to do with it.
                let taken = catch_unwind(AssertUnwindSafe(|| self.take_ask(ask)));
                if taken.is_err() {
                    tracing::error!("a request of another core failed inside the server");
                }
                self.0.env.yield_if_needed().await;
            }
        }
    }

    fn take_ask(&self, ask: Ask) {
        match ask {
            Ask::Call { from, number, tablet, request } => self.take_call(from, number, tablet, request),
            Ask::Fragment { from, number, serial, tablet, request } => {
                self.produce(from, number, serial, tablet, *request);
            }
            Ask::Cancel { from, serial } => self.0.producers.borrow().cancel(from, serial),
            Ask::Deliver(message) => self.deliver(self.id(), message),
            Ask::Encoded(bytes) => match wire::decode_ask(&bytes, &self.catalog()) {
                Ok(ask) => self.take_ask(ask),
                Err(refused) => self.refuse(refused),
            },
        }
    }

    /// Tells who waits that what was asked cannot be read.
    fn refuse(&self, refused: Refused) {
        let Refused { place, error } = refused;
        let own = self.id();
        let (to, answer) = match place {
            Some(Place::Call { from, number }) => (from, Answer::Reply { from: own, number, result: Err(error) }),
            Some(Place::Stream { from, number }) => (from, Answer::End { from: own, number, result: Err(error) }),
            None => return tracing::error!(%error, "a request of another core was dropped"),
        };
        match self.peer(to) {
            Ok(peer) => peer.answer(answer),
            Err(error) => tracing::error!(%error, "a request came from nowhere"),
        }
    }

    fn take_call(&self, from: ShardId, number: u32, tablet: TabletId, request: Request) {
        count(&self.0.requests, 1);
        let mut reply = Reply { shard: self.clone(), from, number, result: None };
        let tablet = match self.tablet(tablet) {
            Ok(tablet) => tablet,
            Err(error) => return reply.result = Some(Err(error)),
        };
        match tablet.begin_request(request) {
            Begun::Answered(answer) => reply.result = Some(answer),
            begun => {
                let class = match begun {
                    Begun::Loads(..) => TaskClass::Load,
                    _ => TaskClass::Query,
                };
                let handler = async move {
                    count(&tablet.shard.0.running, 1);
                    let _running = Running(&tablet.shard);
                    reply.result = Some(tablet.carry_on(begun).await);
                    drop(reply);
                };
                self.0.env.spawn(class, handler).detach();
            }
        }
    }
}

impl Tablet {
    pub(super) async fn carry_on(&self, begun: Begun) -> Result<Response> {
        match begun {
            Begun::Answered(answer) => answer,
            Begun::Waits(request) => self.finish_request(request).await,
            Begun::Writes(writer, writes, tables) => self.write(&writer, writes, &tables).await,
            Begun::Changes(writer, key, change) => Box::pin(self.change_row(writer, key, *change)).await,
            Begun::Loads(writer, pack, tables, step) => {
                self.confirm_for(writer.transaction).await?;
                let loaded = Box::pin(self.transactions.load(&writer, pack, &tables, step)).await;
                loaded.map(|()| Response::Done).map_err(|failure| self.error(failure))
            }
            Begun::Fences(waiting, drains) => {
                // First: it may take so long that another one leads meanwhile, and then this one again, without the fence.
                if drains {
                    Box::pin(self.shard.tell_of_fence(self.id)).await?;
                }
                let done = match drains {
                    false => self.transactions.fence(waiting).await.map(Response::Holders),
                    true => self.transactions.drain(waiting).await.map(|()| Response::Done),
                };
                self.confirm().await?;
                done.map_err(|failure| self.error(failure))
            }
        }
    }

    async fn write(&self, writer: &Writer, writes: Vec<Write>, tables: &[TableUse]) -> Result<Response> {
        self.confirm_for(writer.transaction).await?;
        let written = self.transactions.write(writer, writes, tables).await;
        written.map(|()| Response::Done).map_err(|failure| self.error(failure))
    }

    /// The part of a request that takes effect at once, in the order of arrival.
    pub(super) fn begin_request(&self, request: Request) -> Begun {
        let transactions = &self.transactions;
        match request {
            Request::Get { view, key }
                if self.is_replicated() || !matches!(transactions.try_check_read(&view, &key), Ok(true)) =>
            {
                return Begun::Waits(Request::Get { view, key });
            }
            Request::Get { view, key } => match transactions.look_with(&view, &key, <[u8]>::to_vec) {
                Ok(Look::Value(value)) => return Begun::Answered(Ok(Response::Value(value))),
                Ok(Look::Own(value)) => return Begun::Answered(Ok(Response::OwnValue(value))),
                Ok(Look::Wait(_) | Look::Read) => return Begun::Waits(Request::Get { view, key }),
                Err(failure) => return Begun::Answered(Err(self.error(failure))),
            },
            Request::Write { transaction, snapshot, statement, writes, tables, patience } => {
                return match transactions.begin(transaction, statement, snapshot, patience) {
                    Ok(writer) => Begun::Writes(writer, writes, tables),
                    Err(failure) => Begun::Answered(Err(self.error(failure))),
                };
            }
            Request::ChangeRow { key, change } => {
                let Some(modify) = &change.modify else {
                    return Begun::Answered(Err(Error::internal("a row is to be changed, and nobody says how")));
                };
                let begun =
                    transactions.begin(modify.transaction, modify.statement, change.view.snapshot, modify.patience);
                return match begun {
                    Ok(writer) => Begun::Changes(writer, key, change),
                    Err(failure) => Begun::Answered(Err(self.error(failure))),
                };
            }
            Request::Load { transaction, snapshot, statement, writes, tables, step, patience } => {
                return match transactions.begin(transaction, statement, snapshot, patience) {
                    Ok(writer) => Begun::Loads(writer, writes, tables, step),
                    Err(failure) => Begun::Answered(Err(self.error(failure))),
                };
            }
            Request::Decide { transaction, decision, .. } => {
                if decision == Decision::Abort {
                    transactions.abort(transaction);
                }
                return Begun::Waits(request);
            }
            Request::Rollback { transaction, ref statements, keep_locks } => {
                transactions.rollback(transaction, statements.clone(), keep_locks);
                return if self.is_replicated() { Begun::Waits(request) } else { Begun::Answered(Ok(Response::Done)) };
            }
            Request::Forget { transactions: over } => transactions.forget(&over),
            Request::Unfence { transaction, only } => transactions.unfence(transaction, only),
            Request::LetFinish { table, transaction, holders } => transactions.let_finish(table, transaction, &holders),
            Request::Fence { table, transaction } | Request::Drain { table, transaction } => {
                return match transactions.ask(table, transaction) {
                    Ok(waiting) => Begun::Fences(waiting, matches!(request, Request::Drain { .. })),
                    Err(failure) => Begun::Answered(Err(self.error(failure))),
                };
            }
            Request::InstallCatalog(catalog) => transactions.install_catalog(catalog),
            Request::Over { transactions } => {
                return Begun::Answered(Ok(Response::Over(self.shard.0.sessions.over(transactions))));
            }
            Request::Waits => {
                return Begun::Answered(Ok(Response::Waits(transactions.sequencer().waits().oldest())));
            }
            Request::Status => return Begun::Answered(Ok(Response::Status(Box::new(self.shard.status())))),
            Request::Cancel { session, how } => {
                let handler = self.shard.0.on_cancel.borrow().clone();
                let found = handler.is_some_and(|handler| handler(session, how));
                return Begun::Answered(Ok(Response::Found(found)));
            }
            other => return Begun::Waits(other),
        }
        Begun::Answered(Ok(Response::Done))
    }

    /// Writes all memtables out, or tells why that does not get on.
    async fn flush(&self) -> Result<()> {
        let lsm = self.transactions.lsm();
        let failing = async {
            loop {
                self.shard.0.env.sleep(FAILURE_CHECK).await;
                if let Some(error) = lsm.failure() {
                    return Err(error);
                }
            }
        };
        futures_lite::future::or(lsm.flush(), failing).await
    }

    /// The rest, which may wait.
    async fn finish_request(&self, request: Request) -> Result<Response> {
        let transactions = &self.transactions;
        if request.needs_leader() {
            self.confirm().await?;
        } else if let Some(transaction) = request.needs_leader_of() {
            self.confirm_for(transaction).await?;
        }
        let done = match request {
            Request::Confirm | Request::Rollback { .. } => Ok(Response::Done),
            Request::Draw | Request::CatalogVersion | Request::LoadCatalog => {
                return Box::pin(self.finish_for_system(request)).await;
            }
            Request::TimeOf { key } => Box::pin(self.time_of(key)).await.map(Response::Drawn),
            Request::Get { view, key } => self.read(&view, vec![key]).await.map(one_value),
            Request::GetMany { view, keys } => self.read(&view, keys).await.map(Response::Values),
            Request::CommitOne { snapshot, writes, tables } => self.commit_one(snapshot, writes, &tables).await,
            Request::Reread { reads, from, to } => {
                // Boxed like all that is rare and large: every request would have to have room for it.
                return Box::pin(self.reread(&reads, from, to)).await.map(Response::Unchanged);
            }
            Request::CommitTransaction { transaction } => {
                transactions.commit(transaction).await.map(Response::Committed)
            }
            Request::Prepare { transaction, participants } => {
                transactions.prepare(transaction, participants).await.map(Response::Prepared)
            }
            Request::Decide { transaction, decision, hurry } => {
                transactions.decide(transaction, decision, hurry).await.map(|()| Response::Done)
            }
            Request::Outcome { transaction } => transactions.outcome(transaction).await.map(Response::Outcome),
            Request::Recovered => {
                while !self.shard.0.recovered.get() {
                    self.shard.0.on_recovered.wait().await;
                }
                Ok(Response::Done)
            }
            Request::Ping { topology } => return Ok(self.shard.reach()?.pong(self.shard.id(), topology)),
            Request::Announce(_) | Request::ChangeTopology(_) | Request::InstallTopology(_) | Request::TakePart(_) => {
                return Box::pin(self.finish_for_cluster(request)).await;
            }
            Request::Holdings | Request::Page(_) | Request::Fill { .. } | Request::Sweep { .. } => {
                return Box::pin(self.finish_for_partition(request)).await;
            }
            Request::Flush => self.flush().await.map(|()| Response::Done).map_err(Into::into),
            Request::Run(closure) => {
                closure(&self.shard).await;
                Ok(Response::Done)
            }
            Request::Write { .. }
            | Request::ChangeRow { .. }
            | Request::Load { .. }
            | Request::Forget { .. }
            | Request::Fence { .. }
            | Request::LetFinish { .. }
            | Request::Drain { .. }
            | Request::Unfence { .. }
            | Request::InstallCatalog(_)
            | Request::Over { .. }
            | Request::Waits
            | Request::Status
            | Request::Cancel { .. } => Err(Error::internal("a request was begun and not ended").into()),
        };
        done.map_err(|failure| self.error(failure))
    }

    async fn commit_one(
        &self,
        snapshot: Timestamp,
        writes: Vec<Write>,
        tables: &[TableUse],
    ) -> std::result::Result<Response, Failure> {
        let committed = self.transactions.commit_one(snapshot, writes, tables).await;
        // That a row is there was read.
        if let Err(Failure::Duplicate { .. }) = committed {
            Box::pin(self.confirm()).await?;
        }
        Ok(match committed? {
            Whole::Committed(at) => Response::Committed(at),
            Whole::Locked(writes) => Response::Locked(writes),
        })
    }

    async fn read(&self, view: &ReadView, keys: Vec<Vec<u8>>) -> std::result::Result<Vec<Option<Vec<u8>>>, Failure> {
        let values = self.transactions.get_many(view, &keys).await?;
        // Afterwards: a partition that has left since would be found empty.
        self.transactions.check_read(view, &keys).await?;
        self.transactions.check_schema(view, &[]).await?;
        self.confirm_again().await?;
        Ok(values)
    }

    async fn time_of(&self, key: Option<Vec<u8>>) -> std::result::Result<Timestamp, Failure> {
        // Waits for a commit that was acknowledged, and whose time is not known here yet.
        self.read(&ReadView::at(Timestamp::MAX), key.into_iter().collect()).await?;
        Ok(self.transactions.sequencer().last())
    }

    /// Requests for the time and the catalog, which the system tablet holds.
    async fn finish_for_system(&self, request: Request) -> Result<Response> {
        match request {
            Request::Draw => Ok(Response::Epoch { at: self.draw().await?, catalog: self.shard.catalog().version() }),
            Request::CatalogVersion => self.stored_catalog_version().await.map(Response::CatalogVersion),
            Request::LoadCatalog if self.is_replicated() => self.read_catalog().await.map(Response::Catalog),
            Request::LoadCatalog => self.shard.current_catalog().await.map(Response::Catalog),
            _ => Err(Error::internal("a request was taken for one to the system tablet")),
        }
    }

    /// What is about partitions that go from one tablet to another.
    async fn finish_for_partition(&self, request: Request) -> Result<Response> {
        let (transactions, tells_time) = (&self.transactions, matches!(request, Request::Holdings | Request::Page(_)));
        let done = match request {
            Request::Holdings => {
                let holdings = transactions.ownership(&ReadView::at(Timestamp::MAX)).await;
                holdings.map(|holdings| Response::Holdings {
                    holdings: holdings.map(|holdings| Holdings::clone(&holdings)),
                    at: transactions.sequencer().last(),
                })
            }
            Request::Page(wanted) => transactions.page(&wanted).await.map(Response::Page),
            Request::Fill { courier, writes } => transactions.fill(courier, writes).await.map(Response::Committed),
            Request::Sweep { span, from } => transactions.sweep_from(span, from).await.map(Response::Value),
            _ => return Err(Error::internal("a request was taken for one about partitions")),
        };
        if tells_time {
            // So that the next leader hears of it.
            self.confirm().await?;
        }
        done.map_err(|failure| self.error(failure))
    }

    /// What is about the nodes of a cluster, and where replicas are.
    async fn finish_for_cluster(&self, request: Request) -> Result<Response> {
        match request {
            Request::Announce(sign) => self.note_alive(sign).await.map(Response::Topology),
            Request::ChangeTopology(change) => self.change_topology(&change).await.map(Response::Topology),
            Request::InstallTopology(topology) => self.shard.install_topology(topology).await.map(|()| Response::Done),
            Request::TakePart(part) => {
                let missing = || Error::internal("a node that is alone was sent a snapshot");
                let replicas = self.shard.0.replicas.as_ref().ok_or_else(missing)?;
                replicas.take_part(part.into()).await.map(|answer| Response::TookPart(answer.to_vec()))
            }
            _ => Err(Error::internal("a request was taken for one about the cluster")),
        }
    }
}

fn one_value(mut values: Vec<Option<Vec<u8>>>) -> Response {
    Response::Value(values.pop().flatten())
}

/// Sends the answer when it is dropped, so that the caller gets one also when the handler panicked.
struct Reply {
    shard: Shard,
    from: ShardId,
    number: u32,
    result: Option<Result<Response>>,
}

impl Drop for Reply {
    fn drop(&mut self) {
        let result = self.result.take().unwrap_or_else(|| {
            let lost = Error::internal("the request failed inside the server");
            Err(lost.with_effect(crate::error::Effect::Unknown))
        });
        if let Ok(peer) = self.shard.peer(self.from) {
            peer.answer(Answer::Reply { from: self.shard.id(), number: self.number, result });
        }
    }
}

/// Counts a request that is being handled, until it is dropped.
struct Running<'a>(&'a Shard);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.0.running.set(self.0.0.running.get().saturating_sub(1));
    }
}

pub(super) fn count(counter: &Cell<u64>, more: u64) {
    counter.set(counter.get() + more);
}
