//! The calls of one user as futures. The blocking handles wrap these.

use super::{
    AsyncTable, Consistency, CrdtOp, DriverOptions, Key, PartitionMap, Receipt, Record, Rows,
    batch::{Item, Kind, Ticket},
    dispatch::Delivery,
    job::{Operation, Settings},
    lock, unexpected,
    users::{Progress, Users},
    worker::Worker,
};
use crate::{
    base::{
        join::join_all,
        locking::{LockStrategy, TransactionOptions},
        session::SessionToken,
        sqlstate::SqlState,
    },
    error::{Effect, Error, Result},
    transport::kv::{self, Call, Empty, ItemEffect, MergeKind, Outcome, Request},
};
use bytes::Bytes;
use std::{
    future::poll_fn,
    ops::Deref,
    sync::{Arc, Mutex, MutexGuard, atomic::Ordering},
    task::Poll,
    time::Duration,
};

/// Records of one page of a range, and the memory of all pages.
const PAGE_RECORDS: u32 = 10_000;
const RANGE_BYTES_MAX: usize = 256 << 20;
/// Operations of one batch call that are in flight together.
const MANY_AT_ONCE: usize = 512;

/// What all handles of a driver share.
struct Shared {
    worker: Worker,
    users: Mutex<Users>,
}

/// One user's calls on one namespace, as futures that are `Send` and need no particular executor. Cheap to clone.
///
/// Any number of calls may be in flight, in no defined order. A call that is dropped may still take effect.
#[derive(Clone)]
pub struct AsyncKvClient {
    shared: Arc<Shared>,
    settings: Arc<Settings>,
    user: Arc<str>,
}

impl AsyncKvClient {
    /// Starts a driver, and returns its anonymous user once a contact has answered.
    pub async fn connect(options: DriverOptions) -> Result<AsyncKvClient> {
        let request =
            Request { namespace: "records".into(), read_from_any: options.load_balance_reads, ..Request::default() };
        let delivery = Delivery { node: None, timeout: options.timeout };
        let shared = Arc::new(Shared { worker: Worker::start(options)?, users: Mutex::default() });
        let settings = Arc::new(Settings { request, delivery, doubtful_writes: None });
        let client = AsyncKvClient { shared, settings, user: "".into() };
        client.ping().await?;
        Ok(client)
    }

    /// The same handle for another user. Handles of one user share that user's session token and contexts.
    pub fn user(&self, user: &str) -> AsyncKvClient {
        AsyncKvClient { shared: self.shared.clone(), settings: self.settings.clone(), user: user.into() }
    }

    /// The same handle for another namespace than `records`.
    pub fn namespace(&self, name: &str) -> AsyncKvClient {
        self.with(|settings| settings.request.namespace = name.into())
    }

    /// The rows of `table` or `schema.table`, with this handle's user, options and transaction.
    pub fn table(&self, name: &str) -> AsyncTable {
        AsyncTable::new(self.clone(), name)
    }

    /// The same handle with W and R of a level. Only multi-leader namespaces take them; others answer 22023.
    pub fn with_consistency(&self, level: Consistency) -> AsyncKvClient {
        self.with(|Settings { request, .. }| {
            (request.write_quorum, request.read_quorum) = (level.name().into(), level.name().into())
        })
    }

    /// The same with W and R as numbers.
    pub fn with_quorums(&self, write: u8, read: u8) -> AsyncKvClient {
        self.with(|Settings { request, .. }| {
            (request.write_quorum, request.read_quorum) = (write.to_string(), read.to_string())
        })
    }

    /// The same handle with or without substitutes for the unreachable replicas of a multi-leader namespace.
    pub fn with_sloppy(&self, sloppy: bool) -> AsyncKvClient {
        self.with(|settings| settings.request.sloppy = Some(sloppy))
    }

    /// The same handle with another [`DriverOptions::load_balance_reads`].
    pub fn with_load_balance_reads(&self, load_balance_reads: bool) -> AsyncKvClient {
        self.with(|settings| settings.request.read_from_any = load_balance_reads)
    }

    /// The same handle, sending every call to one node. Without `forwarding`, a key of another node fails with 55000.
    pub fn through_node(&self, name: &str, forwarding: bool) -> AsyncKvClient {
        self.with(|settings| (settings.delivery.node, settings.request.direct) = (Some(name.into()), !forwarding))
    }

    /// The value of a key. Of several siblings it gives the newest, and a later write replaces none that the user has not seen.
    pub async fn get(&self, key: impl Into<Key>) -> Result<Option<Vec<u8>>> {
        self.get_value(key.into()).await
    }

    /// A record with all its siblings. The user's next write of the key replaces them.
    pub async fn get_record(&self, key: impl Into<Key>) -> Result<Option<Record>> {
        self.read(key.into(), Call::Get, true, Duration::ZERO).await
    }

    /// Writes a value. In a vector namespace it replaces the versions that the user has seen, and is a sibling of the others.
    /// Once it has a sibling, every further write adds one until [`AsyncKvClient::get_record`] has shown them.
    pub async fn put(&self, key: impl Into<Key>, value: impl AsRef<[u8]>) -> Result<Receipt> {
        self.write(key.into(), Some(Bytes::copy_from_slice(value.as_ref())), None).await
    }

    /// The same with the [`Record::context`] of a read by any user or driver.
    pub async fn put_with_context(
        &self,
        key: impl Into<Key>,
        value: impl AsRef<[u8]>,
        context: &str,
    ) -> Result<Receipt> {
        self.write(key.into(), Some(Bytes::copy_from_slice(value.as_ref())), Some(context.into())).await
    }

    /// Removes a key; it is no error if there is none. In a vector namespace it removes the versions that the user has seen, or
    /// all if the user has seen none or has since written a sibling.
    pub async fn delete(&self, key: impl Into<Key>) -> Result<Receipt> {
        self.write(key.into(), None, None).await
    }

    /// [`AsyncKvClient::get`] for each key, with the results in the same order. The values share no snapshot.
    pub async fn get_many<K: Into<Key>>(&self, keys: impl IntoIterator<Item = K>) -> Vec<Result<Option<Vec<u8>>>> {
        let keys: Vec<Key> = keys.into_iter().map(Into::into).collect();
        self.many(keys, |key| self.get_value(key)).await
    }

    /// [`AsyncKvClient::put`] for each pair, with the results in the same order. Each write succeeds or fails by itself, and they
    /// take effect in any order.
    pub async fn put_many<K: Into<Key>, V: AsRef<[u8]>>(
        &self,
        records: impl IntoIterator<Item = (K, V)>,
    ) -> Vec<Result<Receipt>> {
        let records: Vec<(Key, Bytes)> =
            records.into_iter().map(|(key, value)| (key.into(), Bytes::copy_from_slice(value.as_ref()))).collect();
        self.many(records, |(key, value)| self.write(key, Some(value), None)).await
    }

    /// The same with [`AsyncKvClient::delete`].
    pub async fn delete_many<K: Into<Key>>(&self, keys: impl IntoIterator<Item = K>) -> Vec<Result<Receipt>> {
        let keys: Vec<Key> = keys.into_iter().map(Into::into).collect();
        self.many(keys, |key| self.write(key, None, None)).await
    }

    /// Changes a counter or set, and creates it if there is none.
    pub async fn apply_crdt(&self, key: impl Into<Key>, op: impl Into<CrdtOp>) -> Result<Receipt> {
        let call = kv::CrdtRequest { key: Some(key.into().encode()), op: Some(op.into().encode()) };
        self.change(Call::ApplyCrdt(call), Duration::ZERO).await.map(Receipt::decode)
    }

    /// The records of a partition key between two clustering keys, which are both included. Outside a transaction, every 10,000
    /// records are read at another snapshot. Fails with 54000 beyond 256 MiB.
    pub async fn get_range(
        &self,
        partition_key: impl AsRef<[u8]>,
        from: impl AsRef<[u8]>,
        to: impl AsRef<[u8]>,
    ) -> Result<Vec<Record>> {
        let [partition_key, from, to] =
            [partition_key.as_ref(), from.as_ref(), to.as_ref()].map(Bytes::copy_from_slice);
        let mut range =
            kv::RangeRequest { partition_key, from: Some(from), to: Some(to), limit: PAGE_RECORDS, after: None };
        let (mut records, mut bytes) = (Vec::new(), 0);
        while bytes <= RANGE_BYTES_MAX {
            let Outcome::Page(page) = self.call(Call::ScanRange(range.clone())).await? else {
                return Err(other_result());
            };
            bytes += prost::Message::encoded_len(&page) + page.records.len() * size_of::<Record>();
            records.extend(page.records.into_iter().map(Record::decode));
            range.after = page.next;
            if range.after.is_none() {
                return Ok(records);
            }
        }
        Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "the range has too many records")
            .with_hint("Read it in parts."))
    }

    /// The keys whose value is a JSON object with this text in an indexed field: ascending, and each once.
    pub async fn secondary_query(&self, field: &str, value: &str) -> Result<Vec<Key>> {
        match self.call(Call::ListByIndex(kv::IndexRequest { field: field.into(), value: value.into() })).await? {
            Outcome::Keys(list) => Ok(list.keys.into_iter().map(Key::decode).collect()),
            _ => Err(other_result()),
        }
    }

    /// Runs SQL as one transaction, and gives the result of its last statement. `params` are `$1`, `$2`, … as text.
    pub async fn execute(&self, sql: &str, params: &[Option<&str>]) -> Result<Rows> {
        self.run_sql(Call::Execute(kv::SqlRequest { sql: sql.into(), params: serde_json::json!(params).to_string() }))
            .await
    }

    /// Runs statements that change the schema.
    pub async fn execute_ddl(&self, sql: &str) -> Result<()> {
        self.run_sql(Call::ExecuteDdl(kv::SqlRequest { sql: sql.into(), params: String::new() })).await.map(drop)
    }

    /// Begins an optimistic transaction, whose snapshot is taken now.
    pub async fn begin_transaction(&self) -> Result<AsyncTransaction> {
        self.begin_transaction_with(TransactionOptions::default()).await
    }

    /// The same with other options.
    pub async fn begin_transaction_with(&self, options: TransactionOptions) -> Result<AsyncTransaction> {
        let call = kv::BeginRequest {
            two_phase_locking: options.lock_strategy == LockStrategy::TwoPhase,
            lock_timeout_ms: Some(u64::try_from(options.lock_timeout.as_millis()).unwrap_or(u64::MAX)),
            mixed: options.mixed,
        };
        let begin =
            if options.shared_read_locks { Call::BeginSharedTransaction(call) } else { Call::BeginTransaction(call) };
        let Outcome::Transaction(begun) = self.call(begin).await? else {
            return Err(other_result());
        };
        let client = self.with(|settings| {
            (settings.request.tx_id, settings.doubtful_writes) = (begun.tx_id, Some(Arc::default()));
            settings.delivery.timeout = settings.delivery.timeout.saturating_add(options.lock_timeout);
        });
        Ok(AsyncTransaction { client, is_open: true })
    }

    /// The names of the cluster's nodes, as a server knows them now.
    pub async fn ping(&self) -> Result<Vec<String>> {
        let Outcome::Members(members) = self.call(Call::Ping(Empty {})).await? else { return Err(other_result()) };
        Ok(members.nodes.into_iter().map(|member| member.name).collect())
    }

    /// What the user has written and read, for the `session` of the HTTP API, `SET distdb.session` or another driver.
    pub fn session_token(&self) -> String {
        let token = self.users().progress(&self.user).token;
        if token.is_empty() { SessionToken::default().to_string() } else { token }
    }

    /// Has the user see at least what the session of such a token has.
    pub fn resume_session(&self, token: &str) -> Result<()> {
        self.users().resume(&self.user, token)
    }

    /// The cached map of the namespace, or with `update` the current one.
    pub(super) async fn partition_map(&self, update: bool) -> Result<PartitionMap> {
        match self
            .call(if update { Call::UpdatePartitionMap(Empty {}) } else { Call::GetPartitionMap(Empty {}) })
            .await?
        {
            Outcome::Map(map) => PartitionMap::new(map),
            _ => Err(other_result()),
        }
    }

    fn with(&self, change: impl FnOnce(&mut Settings)) -> AsyncKvClient {
        let mut client = self.clone();
        change(Arc::make_mut(&mut client.settings));
        client
    }

    fn users(&self) -> MutexGuard<'_, Users> {
        lock(&self.shared.users)
    }

    fn owner(&self) -> [&str; 2] {
        [&self.user, &self.settings.request.namespace]
    }

    /// Queues many calls together, so that they share batches. A transaction takes one step at a time.
    async fn many<T, F: Future>(&self, inputs: Vec<T>, call: impl Fn(T) -> F) -> Vec<F::Output> {
        let at_once = if self.settings.request.tx_id.is_empty() { MANY_AT_ONCE } else { 1 };
        let (mut results, mut inputs) = (Vec::with_capacity(inputs.len()), inputs.into_iter());
        while !inputs.as_slice().is_empty() {
            let calls: Vec<_> = inputs.by_ref().take(at_once).map(|input| Box::pin(call(input))).collect();
            results.extend(join_all(calls).await);
        }
        results
    }

    /// Adds an operation to a batch. `None` if it has to be sent singly.
    async fn join_batch(&self, item: Item<'_>) -> Option<Ticket> {
        poll_fn(|context| match self.settings.may_batch(item.kind == Kind::Write) {
            true => self.shared.worker.lanes.poll_push(&self.settings.request, &item, context.waker()),
            false => Poll::Ready(None),
        })
        .await
    }

    async fn get_value(&self, key: Key) -> Result<Option<Vec<u8>>> {
        let mut spent = Duration::ZERO;
        let ticket = self.join_batch(Item { kind: Kind::Get, key: key.parts(), value: None, clock: 0 }).await;
        if let Some(ticket) = ticket {
            if let Some(effect) = ticket.effect(self.settings.delivery.timeout).await? {
                self.forget_context(key);
                return match effect {
                    ItemEffect::Found(value) => Ok(Some(value.to_vec())),
                    ItemEffect::Absent(_) => Ok(None),
                    _ => Err(other_result()),
                };
            }
            spent = ticket.spent();
        }
        // Boxed, so that a batched get does not pay for moving the larger future.
        Ok(Box::pin(self.read(key, Call::Get, false, spent)).await?.map(|record| record.value))
    }

    /// A namespace with batches of gets has no siblings, so a context is of an earlier namespace with its name.
    fn forget_context(&self, key: Key) {
        let mut users = self.users();
        if users.has_contexts() {
            users.set_context(self.owner(), &key.encode(), None);
        }
    }

    async fn read(
        &self,
        key: Key,
        call: fn(kv::GetRequest) -> Call,
        shows_siblings: bool,
        spent: Duration,
    ) -> Result<Option<Record>> {
        let key = key.encode();
        let call = call(kv::GetRequest { key: Some(key.clone()) });
        let Outcome::Lookup(lookup) = self.call_with(call, spent).await? else {
            return Err(other_result());
        };
        let record = lookup.record.map(Record::decode);
        if shows_siblings || record.as_ref().is_none_or(|record| record.versions.len() <= 1) {
            self.users().set_context(self.owner(), &key, record.as_ref().and_then(|record| record.context.as_ref()));
        }
        Ok(record)
    }

    /// Writes a value, or removes the key (`None`).
    async fn write(&self, key: Key, value: Option<Bytes>, context: Option<String>) -> Result<Receipt> {
        let (key, mut spent) = (key.encode(), Duration::ZERO);
        let context = context.or_else(|| self.users().context(self.owner(), &key));
        let sent = self.users().progress(&self.user);
        let clock = SessionToken::clock_in(&sent.token).0;
        let item =
            Item { kind: Kind::Write, key: [&key.partition_key, &key.clustering_key], value: value.as_deref(), clock };
        if context.is_none()
            && let Some(ticket) = self.join_batch(item).await
        {
            match ticket.effect(self.settings.delivery.timeout).await? {
                Some(&ItemEffect::Committed(timestamp)) => {
                    return self.receipt_of(&ticket, timestamp, sent).map(Receipt::decode);
                }
                Some(_) => return Err(other_result().with_effect(Effect::Unknown)),
                None => spent = ticket.spent(),
            }
        }
        Box::pin(self.write_alone(key, value, context, spent)).await
    }

    /// Ends a write that its batch has committed.
    fn receipt_of(&self, ticket: &Ticket, timestamp: u64, sent: Progress) -> Result<kv::Receipt> {
        let Some(operation) = ticket.replicated() else {
            return Ok(kv::Receipt { timestamp, ..kv::Receipt::default() });
        };
        let (receipt, session) = operation.response(timestamp, &sent.token)?;
        self.advance(sent, session).map(|()| receipt)
    }

    /// Takes the token of a response, which is empty if the call has not changed it.
    fn advance(&self, sent: Progress, received: String) -> Result<()> {
        if received.is_empty() {
            return Ok(());
        }
        let advanced = self.users().advance(&self.user, sent, received);
        advanced.map_err(|_| unexpected("a session token that is not valid").with_effect(Effect::Unknown))
    }

    async fn write_alone(
        &self,
        key: kv::Key,
        value: Option<Bytes>,
        context: Option<String>,
        spent: Duration,
    ) -> Result<Receipt> {
        let is_put = value.is_some();
        let call = match value {
            Some(value) => Call::Put(kv::PutRequest { key: Some(key.clone()), value, context }),
            None => Call::Delete(kv::DeleteRequest { key: Some(key.clone()), context }),
        };
        let receipt = self.change(call, spent).await.inspect_err(|error| {
            // The context may be of a namespace that was dropped and created again.
            if error.state() == SqlState::INVALID_PARAMETER_VALUE {
                self.users().set_context(self.owner(), &key, None);
            }
        })?;
        // The receipt's context covers all siblings, also those of other writers, which this user has not seen. No context covers
        // the user's own version alone: a vector includes the earlier siblings that were written through the same node.
        if let Some(kv::MergeState { kind: Some(MergeKind::Siblings(siblings)) }) = &receipt.state {
            let is_only_version = is_put && siblings.versions.len() == 1;
            self.users().set_context(self.owner(), &key, is_only_version.then_some(&siblings.context));
        }
        Ok(Receipt::decode(receipt))
    }

    async fn change(&self, call: Call, spent: Duration) -> Result<kv::Receipt> {
        let Outcome::Receipt(receipt) = self.send_write(call, spent).await? else {
            return Err(other_result().with_effect(Effect::Unknown));
        };
        Ok(receipt)
    }

    pub(super) async fn call_rows(&self, call: Call) -> Result<kv::TableRows> {
        let outcome =
            if kv::is_write(&call) { self.send_write(call, Duration::ZERO).await } else { self.call(call).await };
        let Outcome::TableRows(rows) = outcome? else { return Err(other_result().with_effect(Effect::Unknown)) };
        Ok(rows)
    }

    /// A transaction does not commit while one of its writes has no definite answer.
    async fn send_write(&self, call: Call, spent: Duration) -> Result<Outcome> {
        let doubtful = self.settings.doubtful_writes.as_deref();
        doubtful.inspect(|count| _ = count.fetch_add(1, Ordering::SeqCst));
        let outcome = self.call_with(call, spent).await;
        if !outcome.as_ref().is_err_and(|error| error.effect() == Effect::Unknown) {
            doubtful.inspect(|count| _ = count.fetch_sub(1, Ordering::SeqCst));
        }
        outcome
    }

    async fn run_sql(&self, call: Call) -> Result<Rows> {
        let Outcome::Rows(rows) = self.call(call).await? else {
            return Err(other_result().with_effect(Effect::Unknown));
        };
        Ok(Rows::decode(rows))
    }

    fn call(&self, call: Call) -> impl Future<Output = Result<Outcome>> {
        self.call_with(call, Duration::ZERO)
    }

    async fn call_with(&self, call: Call, spent: Duration) -> Result<Outcome> {
        let (sent, delivery) = (self.users().progress(&self.user), &self.settings.delivery);
        let operation = Operation { settings: self.settings.clone(), session: sent.token.clone(), call, spent };
        let response = self.shared.worker.call(operation).await?;
        self.advance(sent, response.session)?;
        match response.result {
            Some(Outcome::NotOwner(_)) => {
                let message = format!(
                    "NotOwner: node \"{}\" does not serve this key",
                    delivery.node.as_deref().unwrap_or_default()
                );
                Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                    .with_hint("Allow forwarding, or let the driver choose the node."))
            }
            result => result.ok_or_else(|| other_result().with_effect(Effect::Unknown)),
        }
    }
}

fn other_result() -> Error {
    unexpected("the result of another call")
}

/// A transaction over keys of any nodes. The calls of [`AsyncKvClient`] on it, and on handles made from it, are its steps.
///
/// It reads a snapshot and its own writes. The commit fails with 40001 if a key that was read or written has changed. It is
/// aborted when it is dropped, and after 30 seconds without a call.
pub struct AsyncTransaction {
    client: AsyncKvClient,
    is_open: bool,
}

impl AsyncTransaction {
    /// Locks a key until the transaction ends, and returns its newest value. Fails with 55P03 after the lock timeout.
    pub async fn get_for_update(&self, key: impl Into<Key>) -> Result<Option<Vec<u8>>> {
        self.get_for_update_in(&self.client.settings.request.namespace, key).await
    }

    /// The same for a key of another namespace.
    pub async fn get_for_update_in(&self, namespace: &str, key: impl Into<Key>) -> Result<Option<Vec<u8>>> {
        Ok(self
            .client
            .namespace(namespace)
            .read(key.into(), Call::GetForUpdate, false, Duration::ZERO)
            .await?
            .map(|record| record.value))
    }

    /// As [`AsyncTransaction::get_for_update`], with a lock that other readers may hold too.
    pub async fn get_for_share(&self, key: impl Into<Key>) -> Result<Option<Vec<u8>>> {
        self.get_for_share_in(&self.client.settings.request.namespace, key).await
    }

    /// The same for a key of another namespace.
    pub async fn get_for_share_in(&self, namespace: &str, key: impl Into<Key>) -> Result<Option<Vec<u8>>> {
        let record =
            self.client.namespace(namespace).read(key.into(), Call::GetForShare, false, Duration::ZERO).await?;
        Ok(record.map(|record| record.value))
    }

    /// Makes all writes durable, or none. After 40003 it is not known which.
    pub async fn commit(mut self) -> Result<()> {
        if self.client.settings.doubtful_writes.as_ref().is_some_and(|count| count.load(Ordering::SeqCst) > 0) {
            return Err(Error::new(SqlState::TRANSACTION_ROLLBACK, "a write of the transaction got no answer")
                .with_hint("The transaction was rolled back. Run it again."));
        }
        self.is_open = false;
        self.client.change(Call::CommitTransaction(Empty {}), Duration::ZERO).await.map(drop)
    }

    /// Discards the writes, and returns when the locks are released.
    pub async fn abort(mut self) -> Result<()> {
        self.is_open = false;
        match self.client.call(Call::AbortTransaction(Empty {})).await {
            Err(error) if error.state() != SqlState::UNDEFINED_OBJECT => Err(error),
            _ => Ok(()),
        }
    }
}

impl Deref for AsyncTransaction {
    type Target = AsyncKvClient;

    fn deref(&self) -> &AsyncKvClient {
        &self.client
    }
}

impl Drop for AsyncTransaction {
    fn drop(&mut self) {
        if self.is_open {
            let (settings, call) = (self.client.settings.clone(), Call::AbortTransaction(Empty {}));
            self.client.shared.worker.post(Operation { settings, session: String::new(), call, spent: Duration::ZERO });
        }
    }
}
