//! The calls on records and transactions. With a `tx_id` a call is a step of that transaction; otherwise it is one of its own.

use crate::{
    base::{locking::KeyLock, modes::Quorum, session::SessionToken, sqlstate::SqlState, text::shorten},
    coordinator::{
        Consistency, Coordinator, Listing, LockStrategy, MergeState, Principal, Record, RecordChange, RecordKey,
        RecordOptions, Sibling, TransactionHandle, TransactionOptions, WriteReceipt,
    },
    error::{Error, Result},
    server::auth::check_change,
    transport::kv::{self, Call, CrdtOp, MergeKind, Outcome},
};
use bytes::Bytes;
use std::{cell::RefCell, time::Duration};

/// What all these calls take.
pub(super) struct Target<'a> {
    pub coordinator: &'a Coordinator,
    pub principal: &'a Principal,
    namespace: &'a str,
    pub transaction: Option<TransactionHandle>,
    pub options: RecordOptions,
    received: SessionToken,
}

impl<'a> Target<'a> {
    pub fn of(
        coordinator: &'a Coordinator,
        principal: &'a Principal,
        namespace: &'a str,
        request: &kv::Request,
    ) -> Result<Target<'a>> {
        let consistency = consistency_of(request)?;
        let received: SessionToken =
            if request.session.is_empty() { Default::default() } else { request.session.parse()? };
        let options = RecordOptions {
            consistency,
            read_from_any: request.read_from_any,
            session: RefCell::new(received.clone()),
        };
        let transaction = match request.tx_id.as_str() {
            "" => None,
            id => Some(coordinator.records().transaction(kv::split_transaction_id(id)?.1)?),
        };
        Ok(Target { coordinator, principal, namespace, transaction, options, received })
    }

    /// The token for the response; empty if it is the request's.
    pub fn session(&self) -> String {
        let token = self.options.session.borrow();
        if *token == self.received { String::new() } else { token.to_string() }
    }

    /// The answer to a request that must not be forwarded, if it would have to be.
    pub async fn redirect(&self, request: &kv::Request) -> Result<Option<kv::NotOwner>> {
        let Some(key) = request.key().filter(|_| request.direct && self.transaction.is_none()) else { return Ok(None) };
        let from_follower = request.read_from_any && !request.is_write();
        self.coordinator.routes().redirect(self.namespace, record_key(Some(&key))?, from_follower).await
    }

    pub async fn run(&self, call: &Call) -> Result<Outcome> {
        let outcome = self.carry_out(call).await?;
        if let (Some(transaction), Outcome::Lookup(_) | Outcome::Page(_) | Outcome::Keys(_)) =
            (&self.transaction, &outcome)
        {
            Box::pin(transaction.note_leader_use(&self.options)).await;
        }
        Ok(outcome)
    }

    /// What is rare is boxed, or every call would have to have room for it.
    async fn carry_out(&self, call: &Call) -> Result<Outcome> {
        match call {
            Call::Get(get) => self.get(get, KeyLock::None).await,
            Call::GetForUpdate(get) => self.get(get, KeyLock::Exclusive).await,
            Call::GetForShare(get) => self.get(get, KeyLock::Shared).await,
            Call::Put(_) | Call::Delete(_) | Call::ApplyCrdt(_) => self.change(call).await,
            Call::ScanRange(range) => Box::pin(self.scan(range)).await,
            Call::ListByIndex(lookup) => Box::pin(self.list_by_index(lookup)).await,
            Call::BeginTransaction(begin) => Box::pin(self.begin(begin, false)).await,
            Call::BeginSharedTransaction(begin) => Box::pin(self.begin(begin, true)).await,
            Call::CommitTransaction(_) => {
                let transaction = self.require_transaction()?;
                Box::pin(transaction.note_leader_use(&self.options)).await;
                let timestamp = Box::pin(transaction.commit()).await?.0;
                Ok(Outcome::Receipt(kv::Receipt { timestamp, ..kv::Receipt::default() }))
            }
            Call::AbortTransaction(_) => {
                self.require_transaction()?.abort()?.await;
                Ok(Outcome::Receipt(kv::Receipt::default()))
            }
            _ => Err(Error::internal("this is no call on records")),
        }
    }

    async fn get(&self, call: &kv::GetRequest, lock: KeyLock) -> Result<Outcome> {
        let key = record_key(call.key.as_ref())?;
        if lock != KeyLock::None {
            self.require_transaction()?;
        }
        let record = match self.reading_transaction(lock != KeyLock::None).await? {
            Some(transaction) => Box::pin(transaction.get_locked(self.namespace, key, lock)).await?,
            None => self.coordinator.records().get(self.namespace, key, &self.options).await?,
        };
        Ok(Outcome::Lookup(kv::Lookup { record: record.as_ref().map(encode_record) }))
    }

    async fn change(&self, call: &Call) -> Result<Outcome> {
        let ((key, change), records) = (decode_change(call)?, self.coordinator.records());
        check_change(self.coordinator, self.principal, self.namespace, change).await?;
        if let Some(transaction) = &self.transaction {
            Box::pin(records.change_in(transaction, self.namespace, key, change, &self.options)).await?;
            return Ok(Outcome::Receipt(kv::Receipt::default()));
        }
        Ok(Outcome::Receipt(encode_receipt(records.change(self.namespace, key, change, &self.options).await?)))
    }

    async fn scan(&self, call: &kv::RangeRequest) -> Result<Outcome> {
        let listing = Listing::new(call.limit as usize)?;
        let listing = if let Some(cursor) = &call.after { listing.after(cursor)? } else { listing };
        let listing = listing.within(&call.partition_key, call.from.as_deref(), call.to.as_deref())?;
        let page = match self.reading_transaction(false).await? {
            Some(transaction) => transaction.list(self.namespace, listing).await?,
            None => self.coordinator.records().list(self.namespace, &listing, &self.options).await?,
        };
        let records = page.records.iter().map(encode_record).collect();
        Ok(Outcome::Page(kv::Page { records, next: page.next.map(Bytes::from) }))
    }

    async fn list_by_index(&self, kv::IndexRequest { field, value }: &kv::IndexRequest) -> Result<Outcome> {
        let found = match self.reading_transaction(false).await? {
            Some(transaction) => transaction.query_index(self.namespace, field, value).await?,
            None => self.coordinator.records().query_index(self.namespace, field, value, &self.options).await?,
        };
        let encode = |[partition, clustering]: [Vec<u8>; 2]| kv::Key {
            partition_key: partition.into(),
            clustering_key: clustering.into(),
        };
        Ok(Outcome::Keys(kv::KeyList { keys: found.into_iter().map(encode).collect() }))
    }

    async fn begin(&self, call: &kv::BeginRequest, shared_read_locks: bool) -> Result<Outcome> {
        if self.transaction.is_some() {
            return Err(invalid("transactions cannot be nested", "Send BeginTransaction without a tx_id."));
        }
        let mut options =
            TransactionOptions::default().with_mixed(call.mixed).with_shared_read_locks(shared_read_locks);
        if call.two_phase_locking {
            options.lock_strategy = LockStrategy::TwoPhase;
        }
        options.lock_timeout = call.lock_timeout_ms.map_or(options.lock_timeout, Duration::from_millis);
        let id = self.coordinator.records().begin(options).await?.id();
        Ok(Outcome::Transaction(kv::Transaction { tx_id: format!("{}-{id}", self.coordinator.routes().own_id()) }))
    }

    fn require_transaction(&self) -> Result<&TransactionHandle> {
        self.transaction.as_ref().ok_or_else(|| invalid("the call needs a tx_id", "BeginTransaction gives one."))
    }

    /// The transaction that a read is part of. Even a mixed one reads a multi-leader namespace from outside.
    async fn reading_transaction(&self, for_update: bool) -> Result<Option<&TransactionHandle>> {
        let Some(transaction) = &self.transaction else { return Ok(None) };
        if !Box::pin(self.coordinator.records().is_multi(self.namespace, &self.options)).await? {
            return Ok(Some(transaction));
        }
        Box::pin(transaction.check_mixed(for_update)).await.map(|()| None)
    }
}

pub(super) fn invalid(message: impl Into<String>, hint: &str) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message).with_hint(hint)
}

pub(super) fn consistency_of(request: &kv::Request) -> Result<Consistency> {
    let (write, read) = (quorum("write_quorum", &request.write_quorum)?, quorum("read_quorum", &request.read_quorum)?);
    Ok(Consistency { write, read, sloppy: request.sloppy })
}

fn quorum(name: &str, text: &str) -> Result<Option<Quorum>> {
    let refuse = || {
        invalid(format!("{name} cannot be \"{}\"", shorten(text)), "Give one, quorum, all, or a number of replicas.")
    };
    if text.is_empty() { Ok(None) } else { Quorum::parse(text).map(Some).ok_or_else(refuse) }
}

fn record_key(key: Option<&kv::Key>) -> Result<RecordKey<'_>> {
    let key = key.ok_or_else(|| invalid("the call has no key", "Give its field `key`."))?;
    Ok(RecordKey { partition: &key.partition_key, clustering: &key.clustering_key })
}

fn decode_change(call: &Call) -> Result<(RecordKey<'_>, RecordChange<'_>)> {
    let (key, change) = match call {
        Call::Put(put) => (&put.key, RecordChange::Write { value: Some(&put.value), context: put.context.as_deref() }),
        Call::Delete(delete) => (&delete.key, RecordChange::Write { value: None, context: delete.context.as_deref() }),
        Call::ApplyCrdt(kv::CrdtRequest { key, op: Some(op) }) => match op {
            CrdtOp::Increment(amount) => (key, RecordChange::Increment(*amount)),
            CrdtOp::Add(element) => (key, RecordChange::Add(element.as_bytes())),
            CrdtOp::Remove(element) => (key, RecordChange::Remove(element.as_bytes())),
        },
        _ => return Err(invalid("the call has no op", "Give increment, add or remove.")),
    };
    Ok((record_key(key.as_ref())?, change))
}

fn encode_record(record: &Record) -> kv::Record {
    let RecordKey { partition, clustering } = record.key();
    let key = kv::Key {
        partition_key: Bytes::copy_from_slice(partition),
        clustering_key: Bytes::copy_from_slice(clustering),
    };
    kv::Record {
        key: Some(key),
        value: Bytes::copy_from_slice(record.value()),
        timestamp: record.timestamp.0,
        state: record.state().cloned().map(encode_state),
    }
}

fn encode_receipt(WriteReceipt { timestamp, multi }: WriteReceipt) -> kv::Receipt {
    let Some(multi) = multi else { return kv::Receipt { timestamp: timestamp.0, ..kv::Receipt::default() } };
    kv::Receipt {
        timestamp: timestamp.0,
        op_id: multi.op_id.unwrap_or_default(),
        acks: multi.acks as u32,
        hinted: multi.hinted as u32,
        state: multi.state.map(encode_state),
    }
}

fn encode_state(state: MergeState) -> kv::MergeState {
    let version = |Sibling { value, timestamp, vector }| kv::Version {
        value: value.unwrap_or_default().into(),
        timestamp: timestamp.0,
        vector: vector.into_iter().map(|(node, stamp)| kv::Stamp { node, timestamp: stamp.0 }).collect(),
    };
    let kind = match state {
        MergeState::Counter(count) => MergeKind::Counter(count),
        MergeState::Set(elements) => MergeKind::Elements(kv::Elements { elements }),
        MergeState::Siblings { context, versions } => {
            MergeKind::Siblings(kv::Siblings { context, versions: versions.into_iter().map(version).collect() })
        }
    };
    kv::MergeState { kind: Some(kind) }
}
