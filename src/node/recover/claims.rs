//! Which source has the valid version of a key, when the sources are from different moments of a partition move.
//!
//! An ownership row was true when it was committed. So of two tablets that claim a position, the one with the later row has
//! taken it over, whatever the catalog says. Without any claim, the copies that a move has left are better than nothing.

use super::replicas::Source;
use crate::{
    base::{
        ids::{KeyspaceId, TabletId},
        merge,
        position::Intervals,
        time::Timestamp,
    },
    catalog::{Keyspace, Table},
    error::Result,
    tablet::multi::StoredState,
    txn::Ownership,
};
use std::cmp::Reverse;

/// A key's value in one source.
pub(super) struct Candidate<'a> {
    /// The index of the source.
    pub source: usize,
    pub value: &'a [u8],
    pub at: Timestamp,
}

struct Claim {
    tablet: TabletId,
    ownership: Ownership,
    committed_at: Timestamp,
    multi: StoredState,
    is_damaged: bool,
}

impl Claim {
    /// `None` if no partition of the keyspace has moved to or from the tablet, so that it owns all rows that it has.
    fn owned(&self, keyspace: KeyspaceId) -> Option<&Intervals> {
        self.ownership.current(keyspace).map(|period| &period.owned)
    }

    /// Whether it may have purged a delete of a record that a multi-leader peer still has. Damage can uncover deleted records too.
    fn is_ahead_of(&self, peer: &Claim, stamp: Timestamp) -> bool {
        self.tablet == peer.tablet
            && !self.is_damaged
            && self.multi.mark() >= stamp
            && (peer.is_damaged || self.multi.has_left_behind(&peer.multi))
    }
}

/// What becomes of a key of a multi-leader table.
pub(super) struct Merged<'a> {
    /// `None` if the row is deleted.
    pub record: Option<Vec<u8>>,
    /// The records that are left out because they could undo a purged delete.
    pub late: Vec<&'a [u8]>,
}

/// What each source says about itself, in the order of the sources.
pub(super) struct Claims {
    all: Vec<Claim>,
    /// The sources that have an ownership row, the latest first.
    by_age: Vec<usize>,
}

impl Claims {
    /// To be called once all transactions are decided.
    pub async fn read(sources: &[Source]) -> Result<Claims> {
        let mut all = Vec::new();
        for source in sources {
            let (ownership, committed_at) = source.replica.ownership().await?;
            let (multi, is_damaged) = (StoredState::read(source.replica.lsm()).await?, !source.gaps.is_empty());
            all.push(Claim { tablet: source.tablet, ownership, committed_at, multi, is_damaged });
        }
        let mut by_age: Vec<usize> = (0..all.len()).filter(|it| all[*it].committed_at > Timestamp::MIN).collect();
        by_age.sort_by_key(|source| Reverse(all[*source].committed_at));
        Ok(Claims { all, by_age })
    }

    fn is_first_owner(&self, tablet: TabletId, keyspace: KeyspaceId) -> bool {
        self.all.iter().any(|claim| claim.tablet == tablet && claim.owned(keyspace).is_none())
    }

    /// The tablets to which the catalog gives positions of a keyspace that no source owns.
    pub fn unclaimed(&self, keyspace: &Keyspace) -> Vec<TabletId> {
        let owned = self.all.iter().filter_map(|claim| claim.owned(keyspace.id));
        let claimed = owned.fold(Intervals::default(), |all, more| all.union(more));
        let others = keyspace.tablets().filter(|(tablet, _)| !self.is_first_owner(*tablet, keyspace.id));
        others.filter(|(_, positions)| !claimed.covers(positions)).map(|(tablet, _)| tablet).collect()
    }

    /// The value of a key of a Raft or leader-follower table. `None` if its owner has deleted it.
    pub fn choose<'a>(&self, keyspace: &Keyspace, position: &[u8], found: &[Candidate<'a>]) -> Option<&'a [u8]> {
        let owns = |source: &usize| self.all[*source].owned(keyspace.id).is_some_and(|owned| owned.contains(position));
        if let Some(owner) = self.by_age.iter().copied().find(owns) {
            return found.iter().find(|candidate| candidate.source == owner).map(|candidate| candidate.value);
        }
        let is_usable = |candidate: &&Candidate<'a>| {
            let claim = &self.all[candidate.source];
            claim.owned(keyspace.id).is_none()
                || claim.ownership.has_owned(keyspace.id, position)
                || !self.is_first_owner(keyspace.tablet_at(position), keyspace.id)
        };
        // A copy has a later timestamp than the row that it was made from, and than some changes that it lacks.
        let rank = |it: &&Candidate<'a>| (self.all[it.source].owned(keyspace.id).is_none(), it.at);
        found.iter().filter(is_usable).max_by_key(rank).map(|candidate| candidate.value)
    }

    /// Merges the records of a key of a multi-leader table. Its hint comes with the tablet that has the key.
    ///
    /// As in a running cluster, the writes that no replica has waited for are merged last, unless they are too old for that.
    pub fn merge<'a>(
        &self,
        table: &Table,
        found: &[Candidate<'a>],
        hint: Option<(TabletId, &'a [u8])>,
    ) -> Result<Merged<'a>> {
        let (mut merged, mut undelivered, mut late) = (None::<Vec<u8>>, Vec::from_iter(hint), Vec::new());
        let records = Vec::from_iter(found.iter().map(|candidate| candidate.value));
        for candidate in found.iter().filter(|it| merge::vote(it.value, &records).is_none_or(|vote| vote.is_ge())) {
            let (own, latest) = (&self.all[candidate.source], merge::latest_stamp(candidate.value)?);
            let ahead = || self.all.iter().filter(|peer| peer.is_ahead_of(own, latest));
            if ahead().next().is_none() {
                merged = Some(match merged {
                    Some(old) => merge::merge(&old, candidate.value)?.unwrap_or(old),
                    None => candidate.value.to_vec(),
                });
            } else if !ahead().any(|peer| peer.multi.includes(&own.multi)) {
                undelivered.push((own.tablet, candidate.value));
            }
        }
        for (tablet, record) in undelivered {
            let (replicas, latest) = (self.all.iter().filter(|it| it.tablet == tablet), merge::latest_stamp(record)?);
            let is_old = replicas.map(|it| it.multi.late_bound(table)).any(|bound| latest <= bound);
            let (changed, may_undo_delete) = match &merged {
                Some(old) => (merge::merge(old, record)?, is_old && merge::may_be_reinserted(old, record)?),
                None => (Some(record.to_vec()), is_old),
            };
            match changed {
                Some(_) if may_undo_delete => late.push(record),
                changed => merged = changed.or(merged),
            }
        }
        Ok(Merged { record: merged.filter(|record| !merge::is_purgeable(record, Timestamp::MAX)), late })
    }
}
