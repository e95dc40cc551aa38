//! Which positions of each keyspace a tablet owns, and since when.
//!
//! Partitions move between tablets while they are read and written. A request routed by an old catalog, or one with an old
//! snapshot and a new catalog, would look for rows in the wrong tablet. So each tablet keeps a row about itself, which changes
//! in the same transaction as the catalog and is replicated like any other. `guard.rs` checks every access against it.
//!
//! A keyspace without an entry has never had a partition moved to or from this tablet, so every catalog that knows the keyspace
//! agrees on what the tablet owns.

use crate::{
    base::{
        ids::{KeyspaceId, PartitionId, TabletId},
        key, msgpack,
        position::Intervals,
        time::Timestamp,
        write::{Write, WriteKind},
    },
    catalog::{Catalog, Keyspace, SQL_KEYSPACE, SYSTEM_STORAGE},
    error::{Error, Result},
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// In a stored row: the commit timestamp of that row, which is not known when it is written.
const AT_COMMIT: Timestamp = Timestamp(1);

/// The earlier periods of a keyspace are kept while they have this many interval bounds together. Every step of a move rewrites the
/// row, so without a limit one idle transaction would make each move slower than the last.
const HISTORY_BOUNDS_MAX: usize = 8192;

/// Periods that are kept whatever their size: a move adds up to two, and statements that are running should outlast it.
const PERIODS_MIN: usize = 4;

/// Positions of one keyspace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    pub keyspace: KeyspaceId,
    pub positions: Intervals,
}

impl Span {
    /// Whether the two have a position in common.
    pub fn overlaps(&self, other: &Span) -> bool {
        self.keyspace == other.keyspace && self.positions.overlaps(&other.positions)
    }
}

/// Names one attempt to copy rows into a tablet. It is never used twice, so a late page of an earlier attempt is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MigrationToken(pub u64);

/// What a tablet has of a keyspace from one timestamp until the next period.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Period {
    from: Timestamp,
    pub owned: Intervals,
    /// Not owned, though the tree may have rows there: copies that have arrived early, or rows that have moved away.
    pub strays: Intervals,
}

/// The ownership row of a tablet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ownership {
    /// Oldest period first; the last is the current one.
    keyspaces: BTreeMap<KeyspaceId, Vec<Period>>,
    /// Owned, but about to move: writers wait.
    closed: Option<Span>,
    incoming: Vec<(MigrationToken, Span)>,
    /// The catalog version that the last change was based on. A storage that this version lacks was created after the change.
    catalog_version: u64,
    /// The time of the last rebuild after which the row was made to agree with the catalog.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    reconciled: Option<Timestamp>,
    #[serde(skip)]
    committed_at: Timestamp,
}

impl Ownership {
    /// The periods of a keyspace from the one that includes `snapshot` on. `None` if the keyspace has no entry; empty if that
    /// time has been forgotten.
    pub fn since(&self, keyspace: KeyspaceId, snapshot: Timestamp) -> Option<&[Period]> {
        let periods = self.keyspaces.get(&keyspace)?;
        Some(periods.iter().rposition(|period| period.from <= snapshot).map_or(&[], |first| &periods[first..]))
    }

    /// The current period of a keyspace.
    pub fn current(&self, keyspace: KeyspaceId) -> Option<&Period> {
        self.keyspaces.get(&keyspace)?.last()
    }

    /// Whether the tablet has owned a position in any period that it remembers.
    pub fn has_owned(&self, keyspace: KeyspaceId, position: &[u8]) -> bool {
        self.keyspaces.get(&keyspace).into_iter().flatten().any(|period| period.owned.contains(position))
    }

    /// The positions that take no writes now.
    pub fn closed(&self) -> Option<&Span> {
        self.closed.as_ref()
    }

    /// The copies that the tablet accepts.
    pub fn incoming(&self) -> &[(MigrationToken, Span)] {
        &self.incoming
    }

    /// The positions that a migration may fill.
    pub fn expected(&self, token: MigrationToken) -> Option<&Span> {
        self.incoming.iter().find(|(expected, _)| *expected == token).map(|(_, span)| span)
    }

    /// Stray positions that no migration is filling: their rows can be deleted.
    pub fn abandoned(&self) -> Vec<Span> {
        let of_keyspace = |(&keyspace, periods): (&KeyspaceId, &Vec<Period>)| {
            let filled = self.incoming.iter().filter(|(_, span)| span.keyspace == keyspace);
            let strays = periods.last()?.strays.clone();
            let positions = filled.fold(strays, |strays, (_, span)| strays.without(&span.positions));
            (!positions.is_empty()).then_some(Span { keyspace, positions })
        };
        self.keyspaces.iter().filter_map(of_keyspace).collect()
    }

    /// The catalog version that the last change was based on.
    pub fn catalog_version(&self) -> u64 {
        self.catalog_version
    }

    /// Stands for a row that cannot be decoded: the tablet then serves nothing.
    pub(super) fn unreadable() -> Ownership {
        Ownership { catalog_version: u64::MAX, ..Ownership::default() }
    }

    pub(super) fn is_unreadable(&self) -> bool {
        self.catalog_version == u64::MAX
    }

    pub(super) fn committed_at(&self) -> Timestamp {
        self.committed_at
    }

    /// Prepares a change of what `tablet` has of a keyspace: gives the keyspace an entry, and drops the periods before `horizon`
    /// and the keyspaces that were dropped.
    pub fn prepare(&mut self, tablet: TabletId, keyspace: KeyspaceId, catalog: &Catalog, horizon: Timestamp) {
        self.catalog_version = self.catalog_version.max(catalog.version());
        let exists = |id: KeyspaceId| !catalog.header().has_issued_oid(id.0) || catalog.keyspace(id).is_some();
        self.keyspaces.retain(|id, _| exists(*id));
        self.incoming.retain(|(_, span)| exists(span.keyspace));
        for periods in self.keyspaces.values_mut() {
            periods.drain(..periods.iter().rposition(|period| period.from <= horizon).unwrap_or(0));
            limit_history(periods);
        }
        if let Some(known) = catalog.keyspace(keyspace) {
            let first = || Period { from: Timestamp::MIN, owned: known.owned_by(tablet), strays: Intervals::default() };
            self.keyspaces.entry(keyspace).or_insert_with(|| vec![first()]);
        }
    }

    /// The argument of the last [`Ownership::reconcile`].
    pub fn reconciled(&self) -> Option<Timestamp> {
        self.reconciled
    }

    /// Makes the row agree with the catalog, after a rebuild from a replica that may have missed moves. Copies start over, since it
    /// may have missed their pages too. `may_have_had` selects the keyspaces of which the tablet may have rows.
    pub fn reconcile(
        &mut self,
        tablet: TabletId,
        catalog: &Catalog,
        rebuilt: Timestamp,
        may_have_had: impl Fn(&Keyspace) -> bool,
    ) {
        self.catalog_version = self.catalog_version.max(catalog.version());
        (self.closed, self.incoming, self.reconciled) = (None, Vec::new(), Some(rebuilt));
        for keyspace in crate::catalog::repartition::movable(catalog) {
            let owned = keyspace.owned_by(tablet);
            match self.current(keyspace.id).map(|now| now.owned == owned) {
                Some(false) => self.begin_period(keyspace.id, |period| {
                    period.strays = period.strays.union(&period.owned).without(&owned);
                    period.owned = owned;
                }),
                None if !owned.is_empty() || may_have_had(keyspace) => {
                    let strays = keyspace.positions(|_, _| true).without(&owned);
                    self.keyspaces.insert(keyspace.id, vec![Period { from: Timestamp::MIN, owned, strays }]);
                }
                Some(true) | None => {}
            }
        }
    }

    /// Makes writers of these positions wait; `None` lets them go on.
    pub fn set_closed(&mut self, span: Option<Span>) {
        self.closed = span;
    }

    /// Accepts copies of rows at these positions under a token.
    pub fn expect_copy(&mut self, token: MigrationToken, span: &Span) {
        self.cancel_copies(span);
        self.incoming.push((token, span.clone()));
        self.begin_period(span.keyspace, |period| period.strays = period.strays.union(&span.positions));
    }

    /// Refuses further pages of the migrations that overlap these positions.
    pub fn cancel_copies(&mut self, span: &Span) {
        self.incoming.retain(|(_, other)| !other.overlaps(span));
    }

    /// From the commit on, the tablet owns positions that were copied to it.
    pub fn take(&mut self, span: &Span) {
        self.cancel_copies(span);
        self.begin_period(span.keyspace, |period| {
            period.owned = period.owned.union(&span.positions);
            period.strays = period.strays.without(&span.positions);
        });
    }

    /// From the commit on, the tablet no longer owns these positions.
    pub fn give(&mut self, span: &Span) {
        self.closed = None;
        self.begin_period(span.keyspace, |period| {
            period.owned = period.owned.without(&span.positions);
            period.strays = period.strays.union(&span.positions);
        });
    }

    /// The stray rows at these positions have been deleted.
    pub fn mark_swept(&mut self, span: &Span) {
        self.begin_period(span.keyspace, |period| period.strays = period.strays.without(&span.positions));
    }

    fn begin_period(&mut self, keyspace: KeyspaceId, change: impl FnOnce(&mut Period)) {
        let Some(periods) = self.keyspaces.get_mut(&keyspace) else { return };
        let Some(mut next) = periods.last().cloned() else { return };
        change(&mut next);
        periods.push(Period { from: AT_COMMIT, ..next });
    }

    /// The write that stores this row.
    pub fn to_write(&self) -> Result<Write> {
        let row = msgpack::encode(self);
        let row =
            row.map_err(|cause| Error::internal("a tablet's ownership row cannot be encoded").with_cause(cause))?;
        Ok(Write { key: row_key(), kind: WriteKind::Put(row) })
    }

    pub(super) fn from_row(row: &[u8], at: Timestamp) -> Result<Ownership> {
        let mut ownership = match msgpack::decode::<Ownership>(row) {
            Ok(ownership) => ownership,
            Err(cause) => msgpack::decode::<BucketOwnership>(row)
                .map_err(|_| Error::corrupt(format!("a tablet's ownership row cannot be decoded: {cause}")))?
                .upgrade(at),
        };
        ownership.committed_at = at;
        let periods = ownership.keyspaces.values_mut().flatten();
        periods.filter(|period| period.from == AT_COMMIT).for_each(|period| period.from = at);
        Ok(ownership)
    }
}

/// Drops the oldest periods beyond the limit. A transaction with a snapshot in one of them then fails with 40001.
fn limit_history(periods: &mut Vec<Period>) {
    let mut bounds = 0;
    let fit = periods.iter().rev().take_while(|period| {
        // A long bound counts as several.
        let all = period.owned.bounds().iter().chain(period.strays.bounds());
        bounds += 1 + all.map(|bound| 1 + bound.len() / super::SHORT_BOUND_BYTES).sum::<usize>();
        bounds <= HISTORY_BOUNDS_MAX
    });
    let kept = fit.count().max(PERIODS_MIN);
    periods.drain(..periods.len().saturating_sub(kept));
}

pub(super) fn row_key() -> Vec<u8> {
    // Indexes 0 to 2 of the system storage are the catalog, the reserved epochs and the topology.
    key::prefix(SYSTEM_STORAGE, key::system::OWNERSHIP, PartitionId(0)).to_vec()
}

/// The row of format 1, which moved whole buckets of the default keyspace. Trees and Raft logs of that format still have it.
#[derive(Deserialize)]
struct BucketOwnership {
    terms: Vec<BucketTerm>,
    littered: Vec<PartitionId>,
    closed: Vec<PartitionId>,
}

#[derive(Deserialize)]
struct BucketTerm {
    partition: PartitionId,
    from: Timestamp,
    until: Timestamp,
}

impl BucketOwnership {
    /// A copy that was in flight is abandoned; the move starts over.
    fn upgrade(mut self, at: Timestamp) -> Ownership {
        fn positions(buckets: impl IntoIterator<Item = PartitionId>) -> Intervals {
            buckets.into_iter().fold(Intervals::default(), |all, bucket| all.union(&Intervals::bucket(bucket)))
        }
        let mut changes = BTreeSet::from([Timestamp::MIN]);
        for time in self.terms.iter_mut().flat_map(|term| [&mut term.from, &mut term.until]) {
            *time = if *time == AT_COMMIT { at } else { *time };
            changes.extend(Some(*time).filter(|time| *time != Timestamp::MAX));
        }
        let strays = positions(self.littered);
        let period = |from| {
            let owned = self.terms.iter().filter(|term| (term.from..term.until).contains(&from));
            Period { from, owned: positions(owned.map(|term| term.partition)), strays: strays.clone() }
        };
        let closed = Some(positions(self.closed)).filter(|closed| !closed.is_empty());
        Ownership {
            keyspaces: BTreeMap::from([(SQL_KEYSPACE, changes.into_iter().map(period).collect())]),
            closed: closed.map(|positions| Span { keyspace: SQL_KEYSPACE, positions }),
            ..Ownership::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn committed(ownership: &Ownership, at: u64) -> Ownership {
        Ownership::from_row(ownership.to_write().unwrap().value().unwrap(), Timestamp(at)).unwrap()
    }

    fn owned_at(ownership: &Ownership, at: u64) -> Option<Intervals> {
        Some(ownership.since(SQL_KEYSPACE, Timestamp(at))?.first()?.owned.clone())
    }

    #[test]
    fn old_snapshots_see_old_ownership_until_the_horizon_passes() {
        let (catalog, mut ownership) = (Catalog::bootstrap(2), Ownership::default());
        let keyspace = catalog.keyspace(SQL_KEYSPACE).unwrap();
        let span = Span { keyspace: SQL_KEYSPACE, positions: keyspace.positions(|pid, _| pid == 2) };
        ownership.prepare(TabletId(0), SQL_KEYSPACE, &catalog, Timestamp::MIN);
        ownership.give(&span);
        let mut ownership = committed(&ownership, 50);
        assert_eq!(owned_at(&ownership, 49), Some(keyspace.owned_by(TabletId(0))));
        assert_eq!(owned_at(&ownership, 50), Some(keyspace.owned_by(TabletId(0)).without(&span.positions)));
        assert_eq!(ownership.abandoned(), std::slice::from_ref(&span));
        ownership.prepare(TabletId(0), SQL_KEYSPACE, &catalog, Timestamp(60));
        ownership.expect_copy(MigrationToken(7), &span);
        let ownership = committed(&ownership, 70);
        assert_eq!((owned_at(&ownership, 49), ownership.abandoned()), (None, Vec::new()));
    }

    #[test]
    fn an_old_snapshot_does_not_let_the_row_grow_without_bound() {
        let (catalog, mut ownership) = (Catalog::bootstrap(2), Ownership::default());
        let bounds: Vec<[u8; 4]> = (0..1000u32).map(u32::to_be_bytes).collect();
        let positions = Intervals::from_sorted(bounds.chunks(2).map(|pair| (&pair[0][..], Some(&pair[1][..]))));
        let span = Span { keyspace: SQL_KEYSPACE, positions };
        for at in 10..40 {
            ownership.prepare(TabletId(1), SQL_KEYSPACE, &catalog, Timestamp::MIN);
            ownership.take(&span);
            ownership = committed(&ownership, at);
        }
        assert!(ownership.keyspaces[&SQL_KEYSPACE].len() <= 10);
        assert_eq!((owned_at(&ownership, 9), owned_at(&ownership, 35).is_some()), (None, true));
    }

    #[test]
    fn a_format_1_row_is_read() {
        let term = |partition, from, until| serde_json::json!({ "partition": partition, "from": from, "until": until });
        let terms = [term(0, 0, u64::MAX), term(4, 0, 1), term(5, 20, u64::MAX)];
        let row = serde_json::json!({ "terms": terms, "closed": [], "littered": [4], "courier": null, "since": 20 });
        let ownership = Ownership::from_row(&msgpack::encode(&row).unwrap(), Timestamp(30)).unwrap();
        let [zero, four, five] = [0, 4, 5].map(|bucket| Intervals::bucket(PartitionId(bucket)));
        assert_eq!(owned_at(&ownership, 19), Some(zero.union(&four)));
        assert_eq!(owned_at(&ownership, 29), Some(zero.union(&four).union(&five)));
        assert_eq!(owned_at(&ownership, 30), Some(zero.union(&five)));
        assert_eq!(ownership.abandoned(), [Span { keyspace: SQL_KEYSPACE, positions: four }]);
    }
}
