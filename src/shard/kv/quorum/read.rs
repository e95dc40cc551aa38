//! Point reads at R with read repair, and scans of one replica that has caught up with R - 1 others.

use super::Quorums;
use crate::{
    base::{
        boxed::boxed,
        ids::{NodeId, Seat, ShardId, TabletId},
        join::{join_all, try_join_all},
        merge,
        modes::Conflict,
        sqlstate::SqlState,
        time::Timestamp,
    },
    cluster::proto::Proto,
    control::topology_fits_catalog,
    error::{Effect, Error, Result},
    replication::multi::proto::{Entry, Freshness, MergeRequest, OperationId, Position, ReadRequest, ScanRequest},
    rpc::calls::{self, Version},
    txn::stale_snapshot,
};
use bytes::Bytes;
use std::{cmp::Ordering, collections::BTreeMap, future::poll_fn, ops::Range, pin::Pin, task::Poll, time::Duration};

/// Keys in one request to a replica.
const KEYS_AT_ONCE: usize = 1024;

/// After so long without an answer a further replica is asked. A node that has just died is not suspected yet.
const HEDGE_AFTER: Duration = Duration::from_millis(100);

/// How long a read waits for its repairs. They go on afterwards.
const REPAIR_WAIT: Duration = Duration::from_secs(1);

/// How long a session's read waits for the heartbeat that confirms the topology, and how often it looks.
const HEARTBEAT_WAIT: Duration = Duration::from_secs(3);
const HEARTBEAT_POLL: Duration = Duration::from_millis(20);

/// One replica's records of some keys; empty where it has none.
struct Answer {
    replica: Seat,
    records: Vec<Bytes>,
    /// The replica had all operations of the session token.
    is_fresh: bool,
}

impl Quorums<'_> {
    /// The merged record of one user key. It may be a tombstone.
    pub async fn read_one(self, key: &[u8]) -> Result<Option<Vec<u8>>> {
        // At R = 1 a replica of this core is the whole quorum.
        if self.read_quorum(usize::MAX) == 1 && self.salted_keys().is_none() && !self.lacks_topology() {
            let (tablet, multi) = (self.tablet_of(&*self.keyspace()?, key)?, self.router().tablets().multi());
            if let Some(record) = multi.read_local(tablet, self.table, key, self.session).await {
                if let Some(record) = &record {
                    self.session.borrow_mut().observe(merge::latest_stamp(record)?);
                }
                return Ok(record);
            }
        }
        Ok(boxed(self.read(&[key.to_vec()])).await?.pop().flatten())
    }

    /// The merged records of user keys of any tablets, in order. Some may be tombstones.
    pub async fn read(self, keys: &[Vec<u8>]) -> Result<Vec<Option<Vec<u8>>>> {
        let salted = self.salted_keys();
        let mut records = self.read_rows(keys).await?;
        if let Some(salted) = salted {
            for (key, record) in keys.iter().zip(&mut records) {
                boxed(self.merge_buckets(&salted, key, record)).await?;
            }
        }
        Ok(records)
    }

    /// The same without regard to salting.
    pub(super) async fn read_rows(self, keys: &[Vec<u8>]) -> Result<Vec<Option<Vec<u8>>>> {
        if self.lacks_session_catalog() {
            boxed(self.fetch_session_catalog()).await?;
        }
        let (keyspace, mut by_tablet) = (self.keyspace()?, BTreeMap::<TabletId, Vec<usize>>::new());
        for (place, key) in keys.iter().enumerate() {
            by_tablet.entry(self.tablet_of(&keyspace, key)?).or_default().push(place);
        }
        let reads = by_tablet.iter().map(|(tablet, places)| {
            Box::pin(async move {
                let mut records = Vec::with_capacity(places.len());
                for chunk in places.chunks(KEYS_AT_ONCE) {
                    let keys: Vec<Bytes> = chunk.iter().map(|place| Bytes::copy_from_slice(&keys[*place])).collect();
                    records.extend(self.read_tablet(*tablet, &keys).await?);
                }
                Ok::<_, Error>(records)
            })
        });
        let (found, mut records) = (try_join_all(reads.collect()).await?, vec![None; keys.len()]);
        for (place, record) in by_tablet.values().flatten().zip(found.into_iter().flatten()) {
            if !record.is_empty() {
                self.session.borrow_mut().observe(merge::latest_stamp(&record)?);
                records[*place] = Some(Vec::from(record));
            }
        }
        Ok(records)
    }

    /// The replica of a tablet to scan. It has all that the session has seen, and all that R - 1 others had applied.
    pub async fn prepare_scan(self, tablet: TabletId) -> Result<Seat> {
        let (nearest, freshness) = self.scan_freshness(tablet).await?;
        // In a cluster the call also passes by a replica that is being synchronised.
        if freshness == Freshness::default() && !self.router().has_other_nodes() {
            return Ok(nearest);
        }
        let position = self.router().call(tablet, calls::CatchUp { request: Proto(freshness) }).await;
        let position = position.map_err(not_done)?.0;
        Ok(Seat { node: NodeId(position.node), core: ShardId(position.core as u16) })
    }

    /// Adds to the session token all that a scan which has begun on a replica may see.
    pub async fn finish_scan(self, tablet: TabletId, replica: Seat) -> Result<()> {
        let call = calls::CatchUp { request: Proto(Freshness::default()) };
        let position = self.router().call_replica(replica, tablet, call).await.map_err(not_done)?;
        self.note_position(tablet, Some(position.0));
        self.session.borrow_mut().observe(self.router().tablets().multi().now());
        Ok(())
    }

    /// The first live records or index entries in a range of user keys of one tablet, at R, and whether more may follow.
    pub async fn scan_page(self, tablet: TabletId, keys: Range<Vec<u8>>, limit: u32) -> Result<(Vec<Version>, bool)> {
        let (table, version, freshness) =
            (self.table.id.0, self.table.version, Some(self.scan_freshness(tablet).await?.1));
        let request = ScanRequest { table, version, start: keys.start.into(), end: keys.end.into(), limit, freshness };
        let reply = self.router().call(tablet, calls::ScanRecords { request: Proto(request) }).await;
        let reply = reply.map_err(not_done)?.0;
        self.note_position(tablet, reply.position);
        let version = |Entry { key, record }: Entry| {
            let stamp = if record.is_empty() { Timestamp::MIN } else { merge::header(&record)?.stamp };
            self.session.borrow_mut().observe(stamp);
            Ok(((Vec::from(key), Vec::from(record)), stamp))
        };
        Ok((reply.entries.into_iter().map(version).collect::<Result<_>>()?, reply.has_more))
    }

    /// The nearest replica, and what it needs before a scan. Substitutes count towards R, but their hints are not scanned.
    async fn scan_freshness(self, tablet: TabletId) -> Result<(Seat, Freshness)> {
        if self.lacks_session_catalog() {
            let version = self.router().catalog_version();
            boxed(self.fetch_session_catalog()).await?;
            if self.router().catalog_version() > version {
                // The caller has chosen its tablets by the older catalog.
                return Err(stale_snapshot().with_stale_catalog());
            }
        }
        if let Some(salted) = self.salted_keys() {
            boxed(self.merge_back(&salted, tablet)).await.map_err(not_done)?;
        }
        let replicas = self.known_replicas(tablet).await?;
        let needed = self.read_quorum(replicas.len());
        let live = replicas.iter().filter(|seat| self.router().is_reachable(**seat)).count();
        let has_quorum = live >= needed || live > 0 && live + self.substitutes(tablet, &replicas).len() >= needed;
        let nearest =
            replicas.first().filter(|_| has_quorum).ok_or_else(|| self.too_few("read", tablet, needed, live))?;
        Ok((*nearest, Freshness { others: needed.min(live) as u32 - 1, ..self.session_freshness(tablet) }))
    }

    /// Whether rows that the session has used may have moved without this node's knowledge. The replicas of a move refuse such
    /// reads, but one that was replaced while its node was cut off has taken no part in it.
    fn lacks_session_catalog(self) -> bool {
        let version = self.session.borrow().catalog();
        version > 0 && version > self.router().catalog().version() || self.lacks_topology()
    }

    /// Whether this node may know of such a move, but not that its replica of the target was replaced before.
    fn lacks_topology(self) -> bool {
        !topology_fits_catalog(self.router()) && !self.session.borrow().is_empty()
    }

    async fn fetch_session_catalog(self) -> Result<()> {
        self.kv.control().try_refresh_catalog().await;
        let env = self.router().env();
        let until = env.now() + HEARTBEAT_WAIT;
        while self.lacks_topology() && env.now() < until {
            env.sleep(HEARTBEAT_POLL).await;
        }
        if self.lacks_session_catalog() {
            let error = Error::new(
                SqlState::CANNOT_CONNECT_NOW,
                "this node does not know where rows of this session have moved",
            );
            return Err(error.with_hint(match self.lacks_topology() {
                true => "Connect to another node, or try again when this one reaches the system tablet.",
                false => "Connect to another node, or forget what the session has seen: RESET distdb.session.",
            }));
        }
        Ok(())
    }

    pub(super) fn session_freshness(self, tablet: TabletId) -> Freshness {
        let operations = self.session.borrow().operations(tablet).into_iter();
        Freshness {
            operations: operations.map(|(node, sequence)| OperationId { node: node.0, sequence }).collect(),
            ..Freshness::default()
        }
    }

    fn note_position(self, tablet: TabletId, position: Option<Position>) {
        let (mut session, position) = (self.session.borrow_mut(), position.unwrap_or_default());
        session.note_catalog(position.catalog);
        for id in position.operations {
            session.note_operation(tablet, NodeId(id.node), id.sequence);
        }
    }

    async fn read_tablet(self, tablet: TabletId, keys: &[Bytes]) -> Result<Vec<Bytes>> {
        let replicas = self.known_replicas(tablet).await?;
        let needed = self.read_quorum(replicas.len());
        // Taken once, since each answer adds its replica's position to the token.
        let session = self.session_freshness(tablet);
        let (answers, failure) = self.ask_replicas(tablet, (&replicas, needed), keys, &session).await?;
        let mut merged = vec![Bytes::new(); keys.len()];
        answers.iter().try_for_each(|answer| merge_into(&mut merged, &answer.records))?;
        if answers.iter().any(|answer| answer.records != merged) {
            boxed(self.outvote_damage(tablet, keys, &mut merged, &answers)).await?;
            boxed(self.repair(tablet, keys, &merged, &answers)).await;
        }
        let mut answered = answers.len();
        if answered < needed {
            let substitutes = self.substitutes(tablet, &replicas);
            answered += boxed(self.ask_substitutes(substitutes, needed - answered, keys, &mut merged)).await?;
        }
        // Substitutes have only recent writes. So they cannot tell that a key is absent, nor that the session has seen nothing newer.
        let is_complete = !answers.is_empty() || !merged.iter().any(Bytes::is_empty);
        let is_fresh = session.operations.is_empty() || answers.iter().any(|answer| answer.is_fresh);
        if answered >= needed && is_complete && is_fresh {
            return Ok(merged);
        }
        Err(match failure {
            Some(error) if answers.is_empty() && !error.has_lost_leader() => not_done(error),
            Some(error) => self.too_few("read", tablet, needed, answers.len()).with_detail(format!(
                "The read quorum is {needed}, and {} replicas of tablet {tablet} have answered. Another one: {error}.",
                answers.len()
            )),
            None => self.too_few("read", tablet, needed, answers.len()),
        })
    }

    /// Asks the nearest replicas until `needed` have answered or none is left. Also returns the last failure of one.
    ///
    /// One answer with the session's operations is enough. So the first replica must have them, and any that is asked in its place.
    async fn ask_replicas(
        self,
        tablet: TabletId,
        (replicas, needed): (&[Seat], usize),
        keys: &[Bytes],
        session: &Freshness,
    ) -> Result<(Vec<Answer>, Option<Error>)> {
        let router = self.router();
        let (mut replicas, uses_digests) =
            (std::borrow::Cow::from(replicas), needed > 1 && self.uses_digests(replicas));
        if uses_digests {
            // The next node gets this one's writes first, so its records are the most likely to be equal.
            replicas.to_mut().sort_by_key(|seat| seat.node.0.wrapping_sub(router.node().0));
        }
        let mut spare = replicas.iter().copied().filter(|seat| router.is_reachable(*seat)).enumerate().peekable();
        // At R = 1 the own replica answers, however long its disk takes.
        let may_hedge = needed > 1 || spare.peek().is_some_and(|(_, seat)| seat.node != router.node());
        let (mut asking, mut answers, mut failure) = (Vec::new(), Vec::<Answer>::new(), None);
        let mut wanted = if uses_digests { 1 } else { needed };
        while answers.len() < needed {
            let more = spare.by_ref().take(wanted.saturating_sub(answers.len() + asking.len()));
            asking.extend(more.map(|(place, replica)| {
                let known = answers.first().filter(|_| uses_digests).map(|it| it.records.clone()).unwrap_or_default();
                Box::pin(self.ask_replica(
                    tablet,
                    replica,
                    keys,
                    known,
                    (place == 0 || place >= needed).then_some(session),
                ))
            }));
            let outcome = match spare.peek() {
                _ if asking.is_empty() => break,
                Some(_) if may_hedge => router.env().timeout(HEDGE_AFTER, first_ready(&mut asking)).await,
                _ => Some(first_ready(&mut asking).await),
            };
            wanted = wanted.max(needed);
            match outcome {
                None => wanted += 1,
                Some(Ok(answer)) => answers.push(answer),
                Some(Err(error)) if error.is_retryable() => return Err(error),
                Some(Err(error)) => failure = Some(error),
            }
        }
        Ok((answers, failure))
    }

    /// Whether this node's replica is read first, so that the others need not send long CRDT records that equal its own.
    fn uses_digests(self, replicas: &[Seat]) -> bool {
        self.table.multi.as_ref().is_some_and(|options| options.conflict == Conflict::Crdt)
            && replicas.first().is_some_and(|seat| seat.node == self.router().node())
    }

    /// `known` has another replica's records of the keys, or none.
    async fn ask_replica(
        self,
        tablet: TabletId,
        replica: Seat,
        keys: &[Bytes],
        known: Vec<Bytes>,
        session: Option<&Freshness>,
    ) -> Result<Answer> {
        let (table, version, mut records) = (self.table.id.0, self.table.version, Vec::with_capacity(keys.len()));
        let digests = Vec::from_iter(known.iter().map(|record| match record.len() >= merge::LONG_RECORD_BYTES {
            true => Bytes::copy_from_slice(&merge::digest(record)),
            false => Bytes::new(),
        }));
        while let Some(rest @ [_, ..]) = keys.get(records.len()..) {
            let digests = digests.get(records.len()..).unwrap_or_default().to_vec();
            let request = ReadRequest { table, version, keys: rest.to_vec(), freshness: session.cloned(), digests };
            let call = calls::ReadRecords { request: Proto(request) };
            let mut reply = self.router().call_replica(replica, tablet, call).await?.0;
            for &position in &reply.unchanged {
                let both = reply.records.get_mut(position as usize).zip(known.get(records.len() + position as usize));
                let (record, known) =
                    both.ok_or_else(|| Error::internal("a replica has confirmed an unknown record"))?;
                record.clone_from(known);
            }
            if reply.records.is_empty() {
                return Err(Error::internal("a replica has answered a read without records"));
            }
            self.note_position(tablet, reply.position);
            records.extend(reply.records);
        }
        Ok(Answer { replica, records, is_fresh: session.is_some() })
    }

    /// Merges in what up to `wanted` substitutes keep of the keys. Returns how many have answered.
    async fn ask_substitutes(
        self,
        substitutes: Vec<Seat>,
        wanted: usize,
        keys: &[Bytes],
        merged: &mut [Bytes],
    ) -> Result<usize> {
        let mut answered = 0;
        for seat in substitutes {
            let call = calls::ReadHints { keys: keys.iter().map(|key| key.to_vec()).collect() };
            if let Ok(records) = self.router().call_seat(seat, call).await {
                merge_into(merged, &Vec::from_iter(records.into_iter().map(|it| Bytes::from(it.unwrap_or_default()))))?;
                answered += 1;
            }
            if answered == wanted {
                break;
            }
        }
        Ok(answered)
    }

    /// Where answers contradict each other, asks all replicas and takes the record of most. Fails with XX001 for a tie, since an
    /// UPDATE would write a damaged value to all replicas.
    async fn outvote_damage(
        self,
        tablet: TabletId,
        keys: &[Bytes],
        merged: &mut [Bytes],
        answers: &[Answer],
    ) -> Result<()> {
        let is_disputed = |place: &usize| {
            let records = records_at(answers.iter(), *place);
            records.iter().any(|record| merge::vote(record, &records).is_some())
        };
        let disputed = Vec::from_iter((0..keys.len()).filter(is_disputed));
        if disputed.is_empty() {
            return Ok(());
        }
        // With the operations of the first answers, no replica differs because it lags.
        let (router, session) = (self.router(), self.session_freshness(tablet));
        let reachable = router.replicas_of(tablet).into_iter().filter(|seat| router.is_reachable(*seat));
        let asking = reachable.map(|seat| Box::pin(self.ask_replica(tablet, seat, keys, Vec::new(), Some(&session))));
        let later: Vec<Answer> = join_all(asking.collect()).await.into_iter().flatten().collect();
        for place in disputed {
            let earlier = answers.iter().filter(|answer| later.iter().all(|other| other.replica != answer.replica));
            let records = records_at(later.iter().chain(earlier), place);
            merged[place].clear();
            for record in &records {
                match merge::vote(record, &records) {
                    Some(Ordering::Less) => {}
                    Some(Ordering::Equal) => return Err(undecided(&self.table.name)),
                    _ => merge_into(&mut merged[place..=place], &[Bytes::copy_from_slice(record)])?,
                }
            }
        }
        Ok(())
    }

    /// Sends the merged records to the replicas that have answered with others. A repair that fails is left to the op log.
    async fn repair(self, tablet: TabletId, keys: &[Bytes], merged: &[Bytes], answers: &[Answer]) {
        let repairs = answers.iter().filter(|answer| answer.records != merged).map(|answer| {
            let stale = keys.iter().zip(merged).zip(&answer.records).filter(|((_, merged), own)| merged != own);
            let entries = stale.map(|((key, record), _)| Entry { key: key.clone(), record: record.clone() }).collect();
            // The token has the positions of all replicas that have answered.
            let operations = self.session_freshness(tablet).operations;
            let call =
                calls::MergeRecords { request: Proto(MergeRequest { entries, operations, ..MergeRequest::default() }) };
            Box::pin(self.router().call_replica(answer.replica, tablet, call))
        });
        let outcomes = self.router().env().timeout(REPAIR_WAIT, join_all(repairs.collect())).await;
        for error in outcomes.into_iter().flatten().filter_map(Result::err) {
            tracing::debug!(%error, %tablet, "a read repair has failed");
        }
    }
}

/// The record of one key in each answer.
fn records_at<'a>(answers: impl Iterator<Item = &'a Answer>, place: usize) -> Vec<&'a [u8]> {
    answers.filter_map(|answer| answer.records.get(place)).map(|record| &record[..]).collect()
}

fn undecided(table: &str) -> Error {
    Error::corrupt(format!("replicas of table \"{table}\" have different values for the same write of a row"))
        .with_detail("One of them is damaged, and the replicas within reach have no majority.")
        .with_hint("Start all nodes. `distdb verify` names the row and its replicas.")
}

/// Merges records pairwise. An empty one stands for none.
fn merge_into(merged: &mut [Bytes], records: &[Bytes]) -> Result<()> {
    for (known, record) in merged.iter_mut().zip(records).filter(|(_, record)| !record.is_empty()) {
        if known.is_empty() {
            *known = record.clone();
        } else if let Some(newer) = merge::merge(known, record)? {
            *known = newer.into();
        }
    }
    Ok(())
}

/// Removes the first future that completes, and gives its output.
async fn first_ready<F: Future>(futures: &mut Vec<Pin<Box<F>>>) -> F::Output {
    poll_fn(|context| {
        for place in 0..futures.len() {
            if let Poll::Ready(output) = futures[place].as_mut().poll(context) {
                futures.remove(place);
                return Poll::Ready(output);
            }
        }
        Poll::Pending
    })
    .await
}

/// A read changes nothing that a client could see, even if its answer was lost.
fn not_done(error: Error) -> Error {
    error.with_effect(Effect::NotDone)
}
