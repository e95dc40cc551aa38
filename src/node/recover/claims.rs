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
    catalog::Keyspace,
    error::Result,
    tablet::multi::stored_marks,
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
    /// A multi-leader replica's purge mark and promise.
    marks: (Timestamp, Timestamp),
}

impl Claim {
    /// `None` if no partition of the keyspace has moved to or from the tablet, so that it owns all rows that it has.
    fn owned(&self, keyspace: KeyspaceId) -> Option<&Intervals> {
        self.ownership.current(keyspace).map(|period| &period.owned)
    }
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
            let marks = stored_marks(source.replica.lsm()).await?;
            all.push(Claim { tablet: source.tablet, ownership, committed_at, marks });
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

    /// The merged record of a key of a multi-leader table. `None` if the row is deleted.
    pub fn merge(&self, found: &[Candidate<'_>]) -> Result<Option<Vec<u8>>> {
        let mut merged: Option<Vec<u8>> = None;
        for candidate in found {
            // A peer that has purged tombstones without waiting for this replica has seen the record, and knows what became of it.
            let own = &self.all[candidate.source];
            let latest = merge::latest_stamp(candidate.value)?;
            let is_ahead = |peer: &Claim| peer.tablet == own.tablet && peer.marks.0 > own.marks.0.max(own.marks.1);
            if self.all.iter().any(|peer| is_ahead(peer) && peer.marks.0 >= latest) {
                continue;
            }
            merged = Some(match merged {
                Some(old) => merge::merge(&old, candidate.value)?.unwrap_or(old),
                None => candidate.value.to_vec(),
            });
        }
        Ok(merged.filter(|record| !merge::is_purgeable(record, Timestamp::MAX)))
    }
}
