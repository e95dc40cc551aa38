//! Every job was either claimed once or is still in the queue.

use super::{Reader, Verification};
use crate::{
    ledger::{Ledger, Outcome},
    operation::{Failure, Row},
};
use std::collections::BTreeSet;

pub(super) async fn verify(
    reader: &mut Reader<'_>,
    ledger: &Ledger,
    shown: &mut BTreeSet<u64>,
    found: &mut Verification,
) -> Result<(), Failure> {
    let (plan, mut left) = (reader.plan, BTreeSet::new());
    let visit = |job: &Row| {
        left.insert(job.id);
        if let Err(what) = plan.check_row(job) {
            found.wrong(what);
        }
    };
    reader.scan(0..u64::MAX, visit).await?;
    let claims = ledger.claims();
    let mut seen = left.clone();
    for &id in &claims.taken {
        if !seen.insert(id) {
            let how = if left.contains(&id) { "and is still in the queue" } else { "twice" };
            found.wrong(format!("job {id} was claimed {how}"));
        }
    }
    let before: Vec<u64> = match plan.history.counts.get() {
        Some(jobs) => jobs.keys().copied().collect(),
        None => plan.own.clone().collect(),
    };
    // One claim may rightly find every job locked or gone, but only because others have taken them.
    if claims.empty > 0 && claims.taken.is_empty() && claims.unknown == 0 && !before.is_empty() {
        found.wrong(format!("none of {} claims took a job, although the queue had some", claims.empty));
    }
    let mut unknown_claims = claims.unknown;
    for (id, outcome) in before.into_iter().map(|id| (id, Outcome::Acknowledged)).chain(ledger.inserted()) {
        let mut is_accounted_for = seen.remove(&id);
        if !is_accounted_for && unknown_claims > 0 && (outcome == Outcome::Acknowledged || shown.contains(&id)) {
            (is_accounted_for, unknown_claims) = (true, unknown_claims - 1);
        }
        found.compare(shown, Some(outcome), is_accounted_for, "job", id);
    }
    seen.into_iter().for_each(|id| found.compare(shown, None, true, "job", id));
    found.unknown_done += claims.unknown - unknown_claims;
    found.unknown_not_done += unknown_claims;
    Ok(())
}
