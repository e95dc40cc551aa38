//! What the records of a log leave in memory: the versions that no table has yet.

use super::{looker::Looker, tablet::Tablet};
use crate::{
    base::{ids::TransactionId, time::Timestamp},
    error::Result,
    storage::{
        log::LogPosition,
        lsm::{DeletedRange, Sstable, Stored},
    },
    txn::{Decision, Record},
};
use std::collections::BTreeMap;

/// What is known of a version's transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    Committed,
    /// It may have been rolled back, or still be.
    Open,
    /// It will be committed if all its participants have promised it.
    Prepared,
    /// Committed if a majority has its Raft entry, which this replica's files do not show yet.
    Unconfirmed,
}

impl State {
    /// For people.
    pub fn name(self) -> &'static str {
        match self {
            State::Committed => "committed",
            State::Open => "open",
            State::Prepared => "prepared",
            State::Unconfirmed => "unconfirmed",
        }
    }
}

/// What later records say of earlier ones.
#[derive(Default)]
struct Outcomes {
    /// What became of provisional versions, and when they count as written; `None`: they were rolled back.
    versions: BTreeMap<Timestamp, Option<(State, Timestamp)>>,
    /// Decisions about prepared transactions, and where they end in the log.
    decisions: BTreeMap<TransactionId, (Decision, LogPosition)>,
}

impl Outcomes {
    /// Reads as far as there is no damage.
    async fn read(looker: &Looker, tablet: &Tablet<'_>) -> Outcomes {
        let mut outcomes = Outcomes::default();
        let mut prepared: BTreeMap<TransactionId, Vec<Timestamp>> = BTreeMap::new();
        let read = tablet.records(looker, |end, bytes| {
            match Record::decode(bytes)? {
                Record::Commit { at, versions, .. } => outcomes.resolve(versions, Some((State::Committed, at))),
                Record::Prepare { transaction, proposed, versions, .. } => {
                    outcomes.resolve(versions.clone(), Some((State::Prepared, proposed)));
                    prepared.insert(transaction, versions);
                }
                Record::Decided { transaction, decision } => {
                    let committed = match decision {
                        Decision::Commit(at) => Some((State::Committed, at)),
                        Decision::Abort => None,
                    };
                    outcomes.resolve(prepared.remove(&transaction).unwrap_or_default(), committed);
                    outcomes.decisions.insert(transaction, (decision, end));
                }
                Record::DeleteRange { .. }
                | Record::Provisional { .. }
                | Record::Ingested { .. }
                | Record::Forgotten { .. }
                | Record::Loaded { .. } => {}
            }
            Ok(())
        });
        if let Err(error) = read.await {
            // Whoever reads the same records next meets it as well, and tells.
            tracing::debug!(%error, "reading a log for its decisions");
        }
        outcomes
    }

    fn resolve(&mut self, versions: Vec<Timestamp>, outcome: Option<(State, Timestamp)>) {
        self.versions.extend(versions.into_iter().map(|version| (version, outcome)));
    }
}

/// Visits the versions of a tablet that are in its log and in no SSTable yet, and the key ranges that were deleted there.
pub async fn replay(
    looker: &Looker,
    tablet: &Tablet<'_>,
    mut visit: impl FnMut(&[u8], Timestamp, Option<&[u8]>, State),
    mut visit_deleted: impl FnMut(DeletedRange),
) -> Result<()> {
    let flushed =
        Stored::read(&looker.env, &tablet.tree).await?.map_or_else(Default::default, |tree| tree.state.flushed);
    // The log is read twice: what is committed at its end may be more than fits in memory.
    let outcomes = Outcomes::read(looker, tablet).await;
    let read = tablet.records(looker, |end, bytes| {
        let (writes, applied, outcome) = match Record::decode(bytes)? {
            Record::Commit { at, writes, .. } => (writes, end, Some((State::Committed, at))),
            Record::DeleteRange { at, start, end: behind, writes } => {
                if end > flushed {
                    visit_deleted(DeletedRange { start: start.into(), end: behind.into(), at });
                }
                (writes, end, Some((State::Committed, at)))
            }
            Record::Provisional { at, writes, .. } => {
                (writes, end, outcomes.versions.get(&at).copied().unwrap_or(Some((State::Open, at))))
            }
            Record::Prepare { transaction, proposed, writes, .. } => match outcomes.decisions.get(&transaction) {
                None => (writes, LogPosition(u64::MAX), Some((State::Prepared, proposed))),
                Some((Decision::Commit(at), decided)) => (writes, *decided, Some((State::Committed, *at))),
                Some((Decision::Abort, decided)) => (writes, *decided, None),
            },
            Record::Ingested { at, sstable, .. } => {
                let outcome = outcomes.versions.get(&at).copied().unwrap_or(Some((State::Open, at)));
                let Some((state, at)) = outcome.filter(|_| end > flushed) else { return Ok(()) };
                let state =
                    if state == State::Committed && !tablet.is_confirmed(end) { State::Unconfirmed } else { state };
                return Sstable::parse(sstable)?.for_each(|key, value| visit(key, at, value, state));
            }
            Record::Decided { .. } | Record::Forgotten { .. } | Record::Loaded { .. } => return Ok(()),
        };
        if let Some((state, at)) = outcome.filter(|_| applied > flushed) {
            let state =
                if state == State::Committed && !tablet.is_confirmed(applied) { State::Unconfirmed } else { state };
            writes.iter().for_each(|(key, value)| visit(key, at, value, state));
        }
        Ok(())
    });
    read.await
}
