//! Where the checks read: at the leaders with one snapshot, or on one replica of a multi-leader tablet.

use super::{cursor::Unit, gaps::Gaps};
use crate::{
    base::{
        ids::{Seat, TabletId},
        join::try_join_all,
        key,
        sqlstate::SqlState,
        time::Timestamp,
    },
    catalog::Catalog,
    cluster::proto::Proto,
    error::{Error, Result},
    replication::multi::proto::ScanRequest,
    rpc::{
        Router,
        calls::{self, KeyValue, ScanVersions},
    },
    shard::Shard,
    txn::{ReadView, Snapshot, Span},
};
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
    time::Duration,
};

/// How long a tablet's leader has to answer. It is several elections.
const LEADER_WAIT: Duration = Duration::from_secs(8);
/// Tablets that are asked for values at the same time. Each reply has about a megabyte at most.
const TABLETS_AT_ONCE: usize = 8;

/// A snapshot, and a catalog whose tables and indexes have all their keys in it.
pub(super) struct Basis {
    pub router: Router,
    pub catalog: Arc<Catalog>,
    snapshot: Snapshot,
    /// The tablets that were given up, and the one that a read has last waited for in vain.
    leaderless: BTreeSet<TabletId>,
    silent: Cell<Option<TabletId>>,
    /// The replicas that are known to have the snapshot.
    pub ready: RefCell<BTreeSet<(TabletId, Seat)>>,
}

impl Basis {
    /// The snapshot has all that was acknowledged before the call.
    pub async fn take(shard: &Shard, gaps: &Gaps) -> Result<Basis> {
        shard.control().refresh_catalog().await?;
        let catalog = shard.catalog();
        shard.kv().catch_up().await?;
        Ok(Basis {
            router: shard.router().clone(),
            catalog,
            snapshot: shard.begin_snapshot(),
            leaderless: gaps.tablets.clone(),
            silent: Cell::default(),
            ready: RefCell::default(),
        })
    }

    pub fn timestamp(&self) -> Timestamp {
        self.snapshot.timestamp()
    }

    pub fn silent_tablet(&self) -> Option<TabletId> {
        self.silent.get()
    }

    /// Awaits a call of a tablet's leader, for a limited time.
    pub async fn at_leader<T>(&self, tablet: TabletId, call: impl Future<Output = Result<T>>) -> Result<T> {
        if !self.leaderless.contains(&tablet)
            && let Some(reply) = self.router.env().timeout(LEADER_WAIT, call).await
        {
            return reply;
        }
        self.silent.set(Some(tablet));
        Err(Error::new(SqlState::CANNOT_CONNECT_NOW, format!("the leader of tablet {tablet} does not answer")))
    }

    /// The call that reads a page at the snapshot.
    pub fn scan(&self, unit: &Unit, keys: Range<Vec<u8>>) -> ScanVersions {
        let (keyspace, positions) =
            unit.part.as_ref().map(|part| (part.keyspace.id, part.positions.clone())).unwrap_or_default();
        let (view, owned) = (ReadView::at(self.timestamp()), Span { keyspace, positions });
        ScanVersions { view, start: keys.start, end: keys.end, limit: unit.limit, owned }
    }
}

/// The first keys of a range with their values, in order.
pub(super) struct Page {
    pub entries: Vec<KeyValue>,
    /// Where the rest of the range begins, if there may be any.
    pub next: Option<Vec<u8>>,
}

impl Page {
    fn new(unit: &Unit, mut entries: Vec<KeyValue>, has_more: bool) -> Page {
        let next = entries.last().filter(|_| has_more).map(|(last, _)| key::successor(last));
        entries.retain(|(key, _)| unit.has(key));
        Page { entries, next }
    }

    /// From the reply to [`Basis::scan`].
    pub fn of_versions(unit: &Unit, versions: Vec<calls::Version>) -> Page {
        let has_more = ScanVersions::may_have_more(&versions, unit.limit);
        Page::new(unit, versions.into_iter().map(|(entry, _)| entry).collect(), has_more)
    }

    pub fn get(&self, key: &[u8]) -> Option<&[u8]> {
        let place = self.entries.binary_search_by(|(other, _)| other.as_slice().cmp(key)).ok()?;
        Some(&self.entries[place].1)
    }
}

/// See the module.
#[derive(Clone, Copy)]
pub(super) enum Source<'a> {
    Leaders(&'a Basis),
    /// Each read sees its current state. Its rows are records.
    Replica(&'a Basis, &'a Unit, Seat),
}

impl<'a> Source<'a> {
    pub fn basis(self) -> &'a Basis {
        let (Source::Leaders(basis) | Source::Replica(basis, ..)) = self;
        basis
    }

    /// A multi-leader replica leaves out tombstones, and first builds the index that it is asked for.
    pub async fn page(self, unit: &Unit, keys: Range<Vec<u8>>) -> Result<Page> {
        let (basis, tablet) = (self.basis(), unit.tablet);
        let (Source::Replica(_, _, seat), Some(part)) = (self, &unit.part) else {
            let versions = basis.at_leader(tablet, basis.router.call(tablet, basis.scan(unit, keys))).await?;
            return Ok(Page::of_versions(unit, versions));
        };
        let (table, version, start, end) = (part.table.id.0, part.table.version, keys.start.into(), keys.end.into());
        let request = Proto(ScanRequest { table, version, start, end, limit: unit.limit, freshness: None });
        let Proto(reply) = basis.router.call_replica(seat, tablet, calls::ScanRecords { request }).await?;
        let entries = reply.entries.into_iter().map(|entry| (entry.key.into(), entry.record.into()));
        Ok(Page::new(unit, entries.collect(), reply.has_more))
    }

    /// What `keep` makes of the value of each key, which it gets with the key's place. Only that is held in memory.
    pub async fn get<T>(self, keys: &[&[u8]], keep: impl Fn(usize, Vec<u8>) -> T) -> Result<Vec<Option<T>>> {
        let mut by_tablet = BTreeMap::<TabletId, Vec<usize>>::new();
        for (place, key) in keys.iter().enumerate() {
            let tablet = match self {
                Source::Leaders(basis) => basis.catalog.tablet_of_key(key),
                Source::Replica(_, unit, _) => Some(unit.tablet),
            };
            by_tablet.entry(tablet.ok_or_else(|| Error::internal("a key has no tablet"))?).or_default().push(place);
        }
        let (kept, keep) = (&RefCell::new(Vec::from_iter(keys.iter().map(|_| None))), &keep);
        for round in Vec::from_iter(by_tablet).chunks(TABLETS_AT_ONCE) {
            let reads = round.iter().map(|(tablet, places)| {
                Box::pin(async move {
                    let mut rest = places.as_slice();
                    while !rest.is_empty() {
                        let values = self.get_some(*tablet, rest.iter().map(|at| keys[*at].to_vec()).collect()).await?;
                        let answered = rest.split_off(..values.len()).filter(|answered| !answered.is_empty());
                        let answered = answered.ok_or_else(|| Error::internal("a read got too much or nothing"))?;
                        for (place, value) in answered.iter().zip(values) {
                            kept.borrow_mut()[*place] = value.map(|value| keep(*place, value));
                        }
                    }
                    Ok::<_, Error>(())
                })
            });
            try_join_all(reads.collect()).await?;
        }
        Ok(kept.take())
    }

    pub async fn get_one(self, key: &[u8]) -> Result<Option<Vec<u8>>> {
        Ok(self.get(&[key], |_, value| value).await?.pop().flatten())
    }

    /// The values of the first keys.
    pub async fn get_some(self, tablet: TabletId, keys: Vec<Vec<u8>>) -> Result<Vec<Option<Vec<u8>>>> {
        match self {
            Source::Leaders(basis) => {
                let call = calls::GetMany { view: ReadView::at(basis.timestamp()), keys };
                basis.at_leader(tablet, basis.router.call(tablet, call)).await
            }
            Source::Replica(basis, _, seat) => {
                basis.router.call_at(seat, tablet, calls::GetMany { view: ReadView::at(Timestamp::MAX), keys }).await
            }
        }
    }

    /// Whether a row that was read earlier had this value while an index entry existed, or did not.
    ///
    /// At a snapshot that goes without saying. A replica writes a row and its entries in one commit, and a record never returns
    /// to an earlier state. So it is enough that the record is the same before and after the entry is read.
    pub async fn held_together(self, row: (&[u8], Option<&[u8]>), (entry, exists): (&[u8], bool)) -> Result<bool> {
        Ok(matches!(self, Source::Leaders(_))
            || self.get_one(entry).await?.is_some() == exists && self.get_one(row.0).await?.as_deref() == row.1)
    }

    /// The words that say where a fault of an index is.
    pub fn place(self) -> String {
        match self {
            Source::Replica(basis, _, seat) if basis.router.has_other_nodes() => {
                format!(" on {}", basis.router.topology().name_of(seat.node))
            }
            _ => String::new(),
        }
    }
}
