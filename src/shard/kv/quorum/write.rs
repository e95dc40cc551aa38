//! Writes at W: mutations are cut into operations, and each goes to the nearest live replica of its tablet.

use super::Quorums;
use crate::{
    base::{
        boxed::boxed,
        ids::{NodeId, Seat, TabletId},
        join::join_all,
        limits::TRANSACTION_BUFFER_BYTES_MAX,
        merge::{self, Change, Mutation, VersionVector},
        modes::Quorum,
        sqlstate::SqlState,
        time::Timestamp,
    },
    cluster::proto::{Hint, Proto},
    error::{Effect, Error, Result},
    kv::records::Retry,
    replication::multi::proto::{Entry, MutateReply, MutateRequest, Operation},
    rpc::calls,
};
use bytes::Bytes;
use prost::Message;
use std::collections::BTreeMap;

/// Bytes of the mutations of one operation, unless it has a single one.
const OPERATION_BYTES_MAX: usize = TRANSACTION_BUFFER_BYTES_MAX;

/// What became of one mutation.
#[derive(Clone, Debug)]
pub struct Receipt {
    pub stamp: Timestamp,
    pub tablet: TabletId,
    /// The origin and sequence number of its operation. `None` if only substitutes have it.
    pub operation: Option<(NodeId, u64)>,
    /// The nodes that have synced it, and how many of them are substitutes.
    pub acks: usize,
    pub hinted: usize,
    /// The origin's new record, if that was wanted.
    pub record: Option<Vec<u8>>,
}

/// How mutations are written.
#[derive(Clone, Copy, Debug, Default)]
pub struct WriteOptions {
    /// The receipts have the new records.
    pub wants_records: bool,
    /// The session has read all their keys at R since the client asked for the write. That may save the origin a round of messages.
    pub follows_read: bool,
    /// The limits of siblings and of the elements of a set do not apply. An origin of release 0.4 applies them anyway.
    pub is_restore: bool,
}

/// Mutations that one origin applies atomically, each with its place in the caller's list.
#[derive(Default)]
struct Batch {
    places: Vec<usize>,
    mutations: Vec<Mutation>,
    bytes: usize,
}

/// How far the batches of one tablet got.
#[derive(Default)]
struct Progress {
    receipts: Vec<(usize, Receipt)>,
    /// With the batch that failed and those after it.
    failure: Option<(Error, Vec<Batch>)>,
}

impl Quorums<'_> {
    /// Writes mutations of any tablets, and returns a receipt for each. Those of one key keep their order. They are atomic only as
    /// far as they share a tablet and fit one operation.
    pub async fn write(self, mutations: Vec<Mutation>, wants_records: bool) -> Result<Vec<Receipt>> {
        self.write_with(mutations, WriteOptions { wants_records, ..WriteOptions::default() }).await
    }

    /// The same with all options.
    pub async fn write_with(self, mutations: Vec<Mutation>, options: WriteOptions) -> Result<Vec<Receipt>> {
        match self.salted_keys() {
            Some(salted) => boxed(self.write_salted(&salted, mutations, options)).await,
            None if mutations.len() == 1 => {
                let tablet = self.tablet_of(&*self.keyspace()?, &mutations[0].key)?;
                self.write_operation(tablet, &mutations, options).await
            }
            None => boxed(self.write_rows(mutations, options)).await,
        }
    }

    /// The same without regard to salting.
    pub(super) async fn write_rows(self, mutations: Vec<Mutation>, options: WriteOptions) -> Result<Vec<Receipt>> {
        let mut pending: Vec<(usize, Mutation)> = mutations.into_iter().enumerate().collect();
        let (mut receipts, mut retry) = (Vec::with_capacity(pending.len()), Retry::default());
        while !pending.is_empty() {
            let failure = self.write_round(&mut pending, &mut receipts, options).await.err();
            let Some(error) = failure else { break };
            if receipts.is_empty() {
                return Err(error);
            }
            // The caller cannot repeat what is partly done. Rows of a partition that has moved meanwhile are routed anew here.
            boxed(retry.after(self.kv, error)).await.map_err(partly_written)?;
            if self.router().catalog().table(self.table.id).is_none_or(|table| table.version != self.table.version) {
                let changed = Error::new(SqlState::SERIALIZATION_FAILURE, "the table was changed during the write");
                return Err(partly_written(changed));
            }
        }
        receipts.sort_unstable_by_key(|(place, _)| *place);
        Ok(receipts.into_iter().map(|(_, receipt)| receipt).collect())
    }

    /// Fails with 57P03 if any tablet of the table is known to have too few live replicas for a write, or if this node's clock
    /// is far off.
    pub fn check_writable(self) -> Result<()> {
        self.check_clock()?;
        self.keyspace()?.tablets().try_for_each(|(tablet, _)| self.check_tablet(tablet))
    }

    /// The same for the tablet of one user key.
    pub fn check_key_writable(self, key: &[u8]) -> Result<()> {
        self.check_clock()?;
        self.check_tablet(self.tablet_of(&*self.keyspace()?, key)?)
    }

    fn check_clock(self) -> Result<()> {
        self.router().tablets().multi().peer_clocks().check(self.router().env())
    }

    fn check_tablet(self, tablet: TabletId) -> Result<()> {
        let replicas = self.router().replicas_of(tablet);
        let live = self.live_replicas(&replicas) + self.write_substitutes(tablet, &replicas).len();
        match self.write_quorum(replicas.len()) {
            needed if live < needed => Err(self.too_few("write", tablet, needed, live)),
            _ => Ok(()),
        }
    }

    fn live_replicas(self, replicas: &[Seat]) -> usize {
        replicas.iter().filter(|seat| self.router().takes_writes(**seat)).count()
    }

    fn write_substitutes(self, tablet: TabletId, replicas: &[Seat]) -> Vec<Seat> {
        let mut substitutes = self.substitutes(tablet, replicas);
        substitutes.retain(|seat| self.router().takes_writes(*seat));
        substitutes
    }

    /// Writes to all tablets at once. After a failure, `pending` has what was not written.
    async fn write_round(
        self,
        pending: &mut Vec<(usize, Mutation)>,
        receipts: &mut Vec<(usize, Receipt)>,
        options: WriteOptions,
    ) -> Result<()> {
        let by_tablet = self.batches(std::mem::take(pending))?;
        // A single origin refuses by itself, and knows better.
        for &tablet in by_tablet.keys().filter(|_| by_tablet.len() > 1) {
            self.known_replicas(tablet).await?;
            self.check_tablet(tablet)?;
        }
        let writes = by_tablet.into_iter().map(|(tablet, all)| Box::pin(self.write_tablet(tablet, all, options)));
        let mut worst: Option<Error> = None;
        for Progress { receipts: written, failure } in join_all(writes.collect()).await {
            receipts.extend(written);
            let Some((error, rest)) = failure else { continue };
            pending.extend(rest.into_iter().flat_map(|batch| batch.places.into_iter().zip(batch.mutations)));
            worst = worst.into_iter().chain([error]).max_by_key(gravity);
        }
        worst.map_or(Ok(()), Err)
    }

    fn batches(self, mutations: Vec<(usize, Mutation)>) -> Result<BTreeMap<TabletId, Vec<Batch>>> {
        let (keyspace, mut by_tablet) = (self.keyspace()?, BTreeMap::<TabletId, Vec<Batch>>::new());
        for (place, mutation) in mutations {
            let batches = by_tablet.entry(self.tablet_of(&keyspace, &mutation.key)?).or_default();
            let bytes = mutation.key.len() + mutation.change.bytes();
            let mut batch = batches.pop_if(|last| last.bytes + bytes <= OPERATION_BYTES_MAX).unwrap_or_default();
            batch.places.push(place);
            batch.mutations.push(mutation);
            batch.bytes += bytes;
            batches.push(batch);
        }
        Ok(by_tablet)
    }

    async fn write_tablet(self, tablet: TabletId, batches: Vec<Batch>, options: WriteOptions) -> Progress {
        let (mut progress, mut batches) = (Progress::default(), batches.into_iter());
        for batch in batches.by_ref() {
            match self.write_operation(tablet, &batch.mutations, options).await {
                Ok(receipts) => progress.receipts.extend(batch.places.into_iter().zip(receipts)),
                Err(error) => {
                    progress.failure = Some((error, vec![batch]));
                    break;
                }
            }
        }
        progress.failure.iter_mut().for_each(|(_, rest)| rest.extend(batches.by_ref()));
        progress
    }

    async fn write_operation(
        self,
        tablet: TabletId,
        mutations: &[Mutation],
        WriteOptions { wants_records, follows_read, is_restore }: WriteOptions,
    ) -> Result<Vec<Receipt>> {
        if mutations.iter().any(|mutation| mutation.change.is_stamped()) {
            self.router().tablets().multi().peer_clocks().settled(self.router().env()).await;
            self.check_clock()?;
        }
        let replicas = self.known_replicas(tablet).await?;
        let (needed, substitutes) = (self.write_quorum(replicas.len()), self.write_substitutes(tablet, &replicas));
        let contexts = mutations.iter().filter_map(|mutation| mutation.change.context());
        let after = contexts.map(VersionVector::latest).fold(self.session.borrow().clock(), Timestamp::max);
        if !substitutes.is_empty() {
            self.check_tablet(tablet)?;
        }
        if replicas.len() > 1 && mutations.iter().any(|mutation| mutation.change.removes_what_origin_has()) {
            boxed(self.catch_up_origin(tablet, &replicas)).await?;
        }
        // Only a table that is sloppy itself keeps its tombstones long enough for a write that no replica knows of.
        let may_lack_origin =
            !substitutes.is_empty() && self.table.multi.as_ref().is_some_and(|options| options.sloppy);
        let reply = if may_lack_origin && self.live_replicas(&replicas) == 0 {
            self.without_origin(&replicas, mutations, after)?
        } else {
            let request = MutateRequest {
                table: self.table.id.0,
                version: self.table.version,
                mutations: merge::encode_mutations(mutations).into(),
                acks: needed as u32,
                is_majority: self.write_rule() == Quorum::Majority,
                uncapped_acks: self.write_quorum(u8::MAX.into()) as u32,
                is_sloppy: !substitutes.is_empty(),
                after: after.0,
                wants_records,
                is_restore,
                coordinator: self.router().node().0,
                // Substitutes may have answered a sloppy read.
                follows_read: follows_read && substitutes.is_empty() && self.read_quorum(replicas.len()) >= needed,
                ..MutateRequest::default()
            };
            self.router().call(tablet, calls::Mutate { request: Proto(request) }).await.map_err(interrupted)?.0
        };
        let (hinted, refusal) = match &reply.operation {
            Some(operation) => boxed(self.leave_hints(tablet, operation, &reply.down, substitutes)).await,
            None => (0, None),
        };
        let acks = reply.acks as usize + hinted;
        if acks < needed {
            return Err(quorum_missed(acks, needed, refusal));
        }
        if reply.stamps.len() != mutations.len() {
            return Err(Error::internal("an origin has answered for other mutations").with_effect(Effect::Unknown));
        }
        let operation = reply.id.map(|id| (NodeId(id.node), id.sequence));
        let mut session = self.session.borrow_mut();
        if let Some((origin, sequence)) = operation {
            session.note_operation(tablet, origin, sequence);
        }
        session.note_catalog(reply.catalog);
        let mut records = reply.records.into_iter().filter(|_| wants_records).map(Vec::from);
        let stamps = reply.stamps.into_iter().map(Timestamp).inspect(|stamp| session.observe(*stamp));
        Ok(stamps.map(|stamp| Receipt { stamp, tablet, operation, acks, hinted, record: records.next() }).collect())
    }

    /// Gives the replica that will be the origin all that the session has read, since it may not have answered those reads.
    async fn catch_up_origin(self, tablet: TabletId, replicas: &[Seat]) -> Result<()> {
        let freshness = self.session_freshness(tablet);
        let origin = replicas.iter().find(|seat| self.router().takes_writes(**seat));
        let Some(origin) = origin.filter(|_| !freshness.operations.is_empty()) else { return Ok(()) };
        let caught_up = self.router().call_replica(*origin, tablet, calls::CatchUp { request: Proto(freshness) }).await;
        caught_up.map(drop).map_err(|error| error.with_effect(Effect::NotDone))
    }

    /// Makes the records here, for substitutes alone to keep. That needs mutations that do not depend on the old record.
    fn without_origin(self, replicas: &[Seat], mutations: &[Mutation], after: Timestamp) -> Result<MutateReply> {
        if !mutations.iter().all(|mutation| mutation.change.is_blind()) {
            let message = format!("no replica of a partition of table \"{}\" is available", self.table.name);
            return Err(Error::new(SqlState::CANNOT_CONNECT_NOW, message)
                .with_detail("Without a replica, substitutes take only writes under conflict = 'lww'.")
                .with_hint("Start one of the nodes that system.partitions lists for it."));
        }
        let down = replicas.iter().map(|seat| seat.node.0).collect();
        let (mut reply, mut operation) = (MutateReply { down, ..MutateReply::default() }, Operation::default());
        // Each record is stamped after the one before, and the first after all that the session has seen.
        let mut previous = Bytes::from(Change::Delete.apply(None, after)?);
        for Mutation { key, change } in mutations {
            previous = change.apply(Some(&previous), self.router().tablets().multi().stamp()?)?.into();
            operation.stamp = merge::latest_stamp(&previous)?.0;
            operation.entries.push(Entry { key: Bytes::copy_from_slice(key), record: previous.clone() });
            reply.stamps.push(operation.stamp);
            reply.records.push(previous.clone());
        }
        Ok(MutateReply { operation: Some(operation), ..reply })
    }

    /// Has one substitute keep the operation for each replica that is down, as far as there are any. Returns how many do, and the
    /// failure of another.
    async fn leave_hints(
        self,
        tablet: TabletId,
        operation: &Operation,
        down: &[u32],
        substitutes: Vec<Seat>,
    ) -> (usize, Option<Error>) {
        let (operation, mut substitutes) = (Bytes::from(operation.encode_to_vec()), substitutes.into_iter());
        let (mut hinted, mut refusal) = (0, None);
        for &hinted_for in down {
            let hint = Hint { tablet: tablet.0, hinted_for, operation: operation.clone() };
            for seat in substitutes.by_ref() {
                match self.router().call_seat(seat, calls::StoreHint { hint: Proto(hint.clone()) }).await {
                    Ok(()) => {
                        hinted += 1;
                        break;
                    }
                    Err(error) => refusal = refusal.into_iter().chain([error]).max_by_key(gravity),
                }
            }
        }
        (hinted, refusal)
    }
}

/// Orders errors by how much the caller must know of them: first one whose effect is unknown, then one that is final.
fn gravity(error: &Error) -> (bool, bool) {
    (error.effect() == Effect::Unknown, !error.is_retryable())
}

/// The error of a sloppy write that too few nodes have. `refusal` is that of a substitute.
fn quorum_missed(acks: usize, needed: usize, refusal: Option<Error>) -> Error {
    let count = format!("{acks} of the {needed} nodes of the write quorum have it.");
    match refusal {
        Some(refusal) if acks == 0 && refusal.effect() == Effect::NotDone => refusal,
        Some(refusal) => outcome_unknown(format!("{count} A substitute has failed: {refusal}.")),
        None => outcome_unknown(count),
    }
}

fn outcome_unknown(detail: impl Into<String>) -> Error {
    Error::new(SqlState::STATEMENT_COMPLETION_UNKNOWN, "the write was not confirmed, and may still spread")
        .with_detail(detail)
        .with_hint("Read the rows before writing again: a repeated increment may count twice.")
        .with_effect(Effect::Unknown)
}

/// The error of a call to an origin, as clients get it.
fn interrupted(error: Error) -> Error {
    match error.effect() {
        Effect::Unknown if error.state() != SqlState::STATEMENT_COMPLETION_UNKNOWN => {
            outcome_unknown(error.message()).with_cause(error)
        }
        Effect::Unknown | Effect::NotDone => error,
    }
}

/// The error of a write after an earlier part of it has succeeded. It must not invite a repetition.
pub fn partly_written(error: Error) -> Error {
    match error.is_retryable() || error.has_lost_leader() {
        true => outcome_unknown(format!("A part of it was written, and then: {error}.")).with_cause(error),
        false => error.with_effect(Effect::Unknown),
    }
}
