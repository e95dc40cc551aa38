//! Resolves the distributed transactions that the surviving replicas leave in doubt, and finds those that they have only in part.
//!
//! The rule is that of a running cluster: a known decision holds, and otherwise a transaction commits if all participants have
//! prepared. But here a missing prepare may have been lost, so a rollback can undo what a client saw committed.

use super::{
    replicas::Source,
    report::{Notes, list, time},
};
use crate::{
    base::{
        ids::{TabletId, TransactionId},
        time::Timestamp,
    },
    catalog::{Catalog, key_text},
    error::Result,
    txn::Decision,
};
use std::collections::{BTreeMap, BTreeSet};

/// What all sources together know of a transaction.
#[derive(Default)]
pub(super) struct Evidence {
    participants: BTreeSet<TabletId>,
    /// The tablets that have a record of it, and the first key of each.
    witnesses: BTreeMap<TabletId, Option<Vec<u8>>>,
    proposed: Timestamp,
    decision: Option<Decision>,
    is_in_doubt: bool,
}

impl Evidence {
    fn absent(&self) -> impl Iterator<Item = TabletId> {
        self.participants.iter().copied().filter(|tablet| !self.witnesses.contains_key(tablet))
    }

    fn outcome(&self) -> Decision {
        let by_prepares =
            if self.absent().next().is_none() { Decision::Commit(self.proposed) } else { Decision::Abort };
        self.decision.unwrap_or(by_prepares)
    }
}

/// Decides every prepared transaction.
pub(super) fn resolve(sources: &mut [Source]) -> Result<BTreeMap<TransactionId, Evidence>> {
    let mut all: BTreeMap<TransactionId, Evidence> = BTreeMap::new();
    for source in sources.iter_mut() {
        for (id, part) in std::mem::take(&mut source.replica.transactions) {
            let evidence = all.entry(id).or_default();
            evidence.participants.extend(part.participants);
            evidence.witnesses.insert(source.tablet, part.first_key);
            evidence.proposed = evidence.proposed.max(part.proposed);
            evidence.is_in_doubt |= source.replica.is_prepared(id);
            if !matches!(evidence.decision, Some(Decision::Commit(_))) {
                evidence.decision = part.decision.or(evidence.decision);
            }
        }
    }
    for (id, evidence) in all.iter().filter(|(_, evidence)| evidence.is_in_doubt) {
        for source in sources.iter_mut().filter(|source| source.replica.is_prepared(*id)) {
            source.replica.decide(*id, evidence.outcome())?;
        }
    }
    Ok(all)
}

/// Lists the undecided and the partial transactions. A tablet without any replica is reported by itself, and not with each commit.
pub(super) fn describe(
    all: &BTreeMap<TransactionId, Evidence>,
    sources: &[Source],
    catalog: &Catalog,
    notes: &mut Notes,
) {
    let logged_after: BTreeMap<TabletId, Timestamp> = sources.iter().map(|it| (it.tablet, it.logged_after)).collect();
    for (id, evidence) in all {
        let (kind, what) = match (evidence.decision, evidence.outcome()) {
            (None, Decision::Commit(_)) if evidence.is_in_doubt => {
                ("undecided", "is committed, as all its tablets have prepared it".to_owned())
            }
            (None, Decision::Abort) if evidence.is_in_doubt => {
                let absent = list(evidence.absent());
                ("undecided", format!("is rolled back, as its prepare is missing in tablet {absent}"))
            }
            (Some(Decision::Commit(at)), _) => {
                let behind = list(evidence.absent().filter(|it| logged_after.get(it).is_some_and(|after| *after < at)));
                if behind.is_empty() {
                    continue;
                }
                ("partial", format!("was committed, but its writes are missing in tablet {behind}"))
            }
            _ => continue,
        };
        let keys = list(evidence.witnesses.values().flatten().map(|key| key_text::stored_key(catalog, key)));
        let keys = if keys.is_empty() { keys } else { format!("; it wrote {keys} and possibly more") };
        notes.add(kind, format!("transaction {id} of {} {what}{keys}", time(Timestamp(id.0))));
    }
    if !notes.has("undecided") && !notes.has("partial") {
        notes.add("transactions", "the surviving logs show none that is undecided or partial".to_owned());
    }
}
