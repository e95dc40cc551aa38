//! The open key-value transactions of a node.
//!
//! Each is a task on the core that began it, with a queue of calls. The registry maps random ids to these queues, so any core or
//! thread can use a transaction. Calls run one at a time in the order of arrival; an abort interrupts the running one.
//!
//! Invariant: an entry is removed in the step that decides how its transaction ends, so it ends once.

use super::{
    listing::{Listing, Page},
    mixed::DeferredWrite,
    multi::RecordOptions,
    namespace::{Record, RecordKey},
    rows::{RowCall, RowSet},
    transaction::RecordTransaction,
};
use crate::{
    base::{boxed::boxed, limits::RECORD_TRANSACTIONS_MAX, locking::KeyLock, sqlstate::SqlState, time::Timestamp},
    env::{
        Env, TaskClass,
        queue::{self, Receiver, Sender, TrySendError},
        signal::Wait,
    },
    error::{Effect, Error, Result},
};
use futures_lite::future;
use std::{
    collections::BTreeMap,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

/// A transaction without a call for so long is aborted.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// Calls that may wait for one transaction.
const QUEUED_MAX: usize = 64;

/// A transaction, or the error that has rolled it back. That stays until the client ends it, so that a commit cannot succeed.
type Slot = Result<RecordTransaction>;
type Call = Box<dyn for<'s> FnOnce(&'s mut Slot) -> Pin<Box<dyn Future<Output = ()> + 's>> + Send>;

enum Request {
    Call(Call),
    Commit(Sender<Result<Timestamp>>),
}

struct Entry {
    requests: Sender<Request>,
    /// Takes the sender that is dropped when the locks are released.
    abort: Sender<Sender<()>>,
}

enum End {
    Commit(Sender<Result<Timestamp>>),
    Abort(Option<Sender<()>>),
}

/// The open transactions of a node. Clones share them.
#[derive(Clone, Default)]
pub struct TransactionRegistry(Arc<Mutex<BTreeMap<u128, Entry>>>);

impl TransactionRegistry {
    /// Runs a transaction on this core until it is ended, has been idle for too long, or `stop` resolves.
    pub(super) fn start(&self, env: &Env, transaction: RecordTransaction, stop: Wait) -> Result<TransactionHandle> {
        let mut random = [0; 16];
        env.fill_random(&mut random);
        let handle = TransactionHandle { registry: self.clone(), id: u128::from_le_bytes(random) };
        let ((requests, calls), (abort, aborts)) = (queue::bounded(QUEUED_MAX), queue::bounded(1));
        let mut entries = self.entries();
        if entries.len() >= RECORD_TRANSACTIONS_MAX {
            let message = format!("this node has {RECORD_TRANSACTIONS_MAX} open key-value transactions");
            return Err(Error::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, message)
                .with_hint("Commit or abort those that are not needed any more."));
        }
        entries.insert(handle.id, Entry { requests, abort });
        drop(entries);
        let task = TransactionTask { env: env.clone(), handle: handle.clone() };
        env.spawn(TaskClass::Query, task.run(transaction, calls, aborts, stop)).detach();
        Ok(handle)
    }

    /// Whether no core of the node has an open transaction.
    pub fn is_empty(&self) -> bool {
        self.entries().is_empty()
    }

    pub(super) fn find(&self, id: &str) -> Result<TransactionHandle> {
        let id = u128::from_str_radix(id, 16).ok().filter(|_| id.len() == 32);
        let id = id.filter(|id| self.entries().contains_key(id)).ok_or_else(not_open)?;
        Ok(TransactionHandle { registry: self.clone(), id })
    }

    fn entries(&self) -> MutexGuard<'_, BTreeMap<u128, Entry>> {
        // No change of the map can panic half-way.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct TransactionTask {
    env: Env,
    handle: TransactionHandle,
}

impl TransactionTask {
    async fn run(
        self,
        transaction: RecordTransaction,
        calls: Receiver<Request>,
        aborts: Receiver<Sender<()>>,
        stop: Wait,
    ) {
        let mut slot = Ok(transaction);
        let stopped = async {
            stop.await;
            self.handle.registry.entries().remove(&self.handle.id);
            End::Abort(None)
        };
        let aborted = async {
            match receive(aborts).await {
                Some(done) => End::Abort(Some(done)),
                None => future::pending().await,
            }
        };
        match (future::or(future::or(aborted, stopped), self.serve(&mut slot, calls)).await, slot) {
            (End::Commit(reply), Ok(transaction)) => drop(reply.try_send(transaction.commit().await)),
            (End::Commit(reply), Err(error)) => drop(reply.try_send(Err(error))),
            (End::Abort(_done), Ok(transaction)) => transaction.rollback().await,
            (End::Abort(_), Err(_)) => {}
        }
    }

    async fn serve(&self, slot: &mut Slot, mut calls: Receiver<Request>) -> End {
        let mut requests = Vec::new();
        loop {
            // A terminated session ends the idle time, so that its locks are released at once.
            let terminated = async {
                match &*slot {
                    Ok(transaction) => transaction.terminated().await,
                    Err(_) => future::pending().await,
                }
                None
            };
            let received = future::or(self.env.timeout(IDLE_MAX, calls.recv_many(&mut requests)), terminated).await;
            match received {
                // The entry was removed for an abort, which is on its way.
                Some(false) => return future::pending().await,
                None if self.expire() => return End::Abort(None),
                Some(true) | None => {}
            }
            for request in requests.drain(..) {
                match request {
                    Request::Call(call) => call(slot).await,
                    Request::Commit(reply) => return End::Commit(reply),
                }
            }
        }
    }

    /// Removes the entry, unless a request has just arrived.
    fn expire(&self) -> bool {
        let (mut entries, id) = (self.handle.registry.entries(), &self.handle.id);
        entries.get(id).is_some_and(|entry| entry.requests.is_empty()) && entries.remove(id).is_some()
    }
}

/// Names an open transaction. Its calls may be awaited on any thread, and fail with 42704 once it has ended.
///
/// After 40001 or 40P01 the transaction is rolled back: further calls fail with 25P02, and the commit with the first error. Other
/// errors, 55P03 among them, change nothing.
#[derive(Clone)]
pub struct TransactionHandle {
    registry: TransactionRegistry,
    id: u128,
}

impl TransactionHandle {
    /// 128 random bits, in hexadecimal.
    pub fn id(&self) -> String {
        format!("{:032x}", self.id)
    }

    /// A record as the transaction sees it; with `for_update` its newest version, locked.
    pub async fn get(&self, namespace: &str, key: RecordKey<'_>, for_update: bool) -> Result<Option<Record>> {
        self.get_locked(namespace, key, if for_update { KeyLock::Exclusive } else { KeyLock::None }).await
    }

    /// The same with any lock.
    pub async fn get_locked(&self, namespace: &str, key: RecordKey<'_>, lock: KeyLock) -> Result<Option<Record>> {
        let (namespace, partition, clustering) =
            (namespace.to_owned(), key.partition.to_vec(), key.clustering.to_vec());
        self.call(async move |transaction| {
            transaction.get(&namespace, RecordKey { partition: &partition, clustering: &clustering }, lock).await
        })
        .await
    }

    /// Buffers a new value of a record, or its deletion (`None`).
    pub async fn write(&self, namespace: &str, key: RecordKey<'_>, value: Option<Vec<u8>>) -> Result<()> {
        let (namespace, partition, clustering) =
            (namespace.to_owned(), key.partition.to_vec(), key.clustering.to_vec());
        self.call(async move |transaction| {
            let key = RecordKey { partition: &partition, clustering: &clustering };
            transaction.write(&namespace, key, value.as_deref()).await
        })
        .await
    }

    /// Makes a call on rows a step of the transaction.
    pub async fn call_rows(&self, call: RowCall) -> Result<RowSet> {
        self.call(async move |transaction| boxed(transaction.call_rows(&call)).await).await
    }

    /// A page of records as the transaction sees them.
    pub async fn list(&self, namespace: &str, listing: Listing) -> Result<Page> {
        let namespace = namespace.to_owned();
        self.call(async move |transaction| transaction.list(&namespace, &listing).await).await
    }

    /// See [`Records::query_index`](super::Records::query_index).
    pub async fn query_index(&self, namespace: &str, field: &str, value: &str) -> Result<Vec<[Vec<u8>; 2]>> {
        let (namespace, field, value) = (namespace.to_owned(), field.to_owned(), value.to_owned());
        self.call(async move |transaction| transaction.query_index(&namespace, &field, &value).await).await
    }

    /// Fails with 0A000 unless the transaction may read or write multi-leader namespaces, or with `for_update` lock their records.
    pub async fn check_mixed(&self, for_update: bool) -> Result<()> {
        self.call(async move |transaction| transaction.check_mixed(for_update)).await
    }

    /// Records in a session that the transaction has used the leaders of leader-follower namespaces, so that no follower that
    /// lacks what it has read or will commit serves the session. Call it after a read, and just before the commit.
    pub async fn note_leader_use(&self, options: &RecordOptions) {
        // A transaction that has ended or failed commits nothing.
        let tablets = self.call(async |transaction| Ok(transaction.tablets_with_followers())).await.unwrap_or_default();
        tablets.into_iter().for_each(|tablet| options.session.borrow_mut().note_leader_use(tablet));
    }

    pub(super) async fn defer(&self, write: DeferredWrite) -> Result<()> {
        self.call(async move |transaction| transaction.defer(write)).await
    }

    /// Ends the transaction after the calls that were made before, whether it commits or not. Returns the commit timestamp,
    /// or zero after calls on rows.
    pub async fn commit(&self) -> Result<Timestamp> {
        let (reply, replies) = queue::bounded(1);
        self.send(Request::Commit(reply))?;
        receive(replies).await.unwrap_or_else(|| Err(interrupted()))
    }

    /// Ends the transaction at once. The future resolves when its locks are released, and need not be awaited.
    pub fn abort(&self) -> Result<impl Future<Output = ()> + use<>> {
        let entry = self.registry.entries().remove(&self.id).ok_or_else(not_open)?;
        let (done, released) = queue::bounded(1);
        entry.abort.try_send(done).map_err(|_| not_open())?;
        Ok(async {
            receive::<()>(released).await;
        })
    }

    async fn call<T: Send + 'static>(
        &self,
        work: impl AsyncFnOnce(&mut RecordTransaction) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let (reply, replies) = queue::bounded(1);
        let call: Call =
            Box::new(move |slot| Box::pin(async move { drop(reply.try_send(run_call(slot, work).await)) }));
        self.send(Request::Call(call))?;
        receive(replies).await.unwrap_or_else(|| Err(not_open()))
    }

    fn send(&self, request: Request) -> Result<()> {
        let (mut entries, is_last) = (self.registry.entries(), matches!(request, Request::Commit(_)));
        match entries.get(&self.id).ok_or_else(not_open)?.requests.try_send(request) {
            Ok(()) if is_last => drop(entries.remove(&self.id)),
            Ok(()) => {}
            Err(TrySendError::Closed(_)) => {
                entries.remove(&self.id);
                return Err(not_open());
            }
            Err(TrySendError::Full(_)) => {
                let error = Error::new(SqlState::INSUFFICIENT_RESOURCES, "too many calls wait for this transaction");
                return Err(error.with_hint("A transaction runs one call at a time. Wait for the earlier answers."));
            }
        }
        Ok(())
    }
}

async fn run_call<T>(slot: &mut Slot, work: impl AsyncFnOnce(&mut RecordTransaction) -> Result<T>) -> Result<T> {
    let transaction = slot.as_mut().map_err(|cause| {
        Error::new(SqlState::IN_FAILED_SQL_TRANSACTION, "the transaction was rolled back after an error")
            .with_detail(format!("{}: {cause}", cause.state()))
            .with_hint("Abort it, and run it again.")
    })?;
    // Only the commit can have an effect.
    let mut outcome = work(transaction).await.map_err(|error| error.with_effect(Effect::NotDone));
    if !outcome.as_ref().is_err_and(|error| transaction.is_ended_by(error)) {
        // The call may have moved the snapshot.
        outcome = transaction.seal().await.and(outcome);
    }
    if let Some(error) = outcome.as_ref().err().filter(|error| transaction.is_ended_by(error)) {
        // Dropping it releases its locks in the background.
        *slot = Err(error.clone());
    }
    outcome
}

/// The only message of a queue; `None` if its sender was dropped without one.
async fn receive<T>(mut receiver: Receiver<T>) -> Option<T> {
    let mut messages = Vec::with_capacity(1);
    receiver.recv_many(&mut messages).await;
    messages.pop()
}

fn interrupted() -> Error {
    Error::new(SqlState::STATEMENT_COMPLETION_UNKNOWN, "the node stopped during the commit")
        .with_effect(Effect::Unknown)
}

fn not_open() -> Error {
    let hint = format!(
        "A transaction is valid on the node that began it, until its commit or abort or {} seconds without a call.",
        IDLE_MAX.as_secs()
    );
    Error::new(SqlState::UNDEFINED_OBJECT, "there is no such open transaction").with_hint(hint)
}
