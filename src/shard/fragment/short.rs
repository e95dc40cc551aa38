//! Short reads: one call runs a fragment over all the tablets that this core leads, and replies with all its rows.
//!
//! That saves a stream, an executor and a batch for each tablet. A call can be neither cancelled nor resumed, so it gives up as soon
//! as it fails or proves long. The caller then starts ordinary fragments, which also report the error.

use super::{
    limited::Limited,
    owner::{Fragments, TabletContext},
    position::Part,
    source::Source,
};
use crate::{
    base::{
        batch::Batch,
        boxed::boxed,
        ids::TabletId,
        join::try_join_all,
        limits::{BATCH_BYTES, BATCH_ROWS},
        position::Intervals,
    },
    error::{Error, Result},
    rpc::{FragmentRequest, calls::ReadShort},
    sql::{
        execute::{self, Executor, Step},
        plan::Scan,
    },
    tablet::raft::FollowerTerm,
    txn::{ReadView, TableUse},
};
use std::time::Duration;

/// It gives up after reading so many stored rows, or after so long, not counting the read barriers.
pub(super) const ROWS_READ_MAX: usize = 2 * BATCH_ROWS;
pub(super) const TIME_MAX: Duration = Duration::from_millis(250);

/// Handles [`ReadShort`].
pub(super) async fn read(tablet: TabletContext, call: ReadShort) -> Result<Option<Vec<Batch>>> {
    let (fragments, mut request) = (&tablet.fragments, call.request);
    fragments.0.started.update(|count| count + 1);
    let first = (tablet.id, std::mem::take(&mut request.positions));
    let Ok(parts) = confirm(fragments, std::iter::once(first).chain(call.others), &call.followers).await else {
        return Ok(None);
    };
    Ok(fragments.env().timeout(TIME_MAX, run(fragments, parts, &request)).await.and_then(Result::ok).flatten())
}

/// The parts of a read, once it is certain that this core leads all their tablets. `followers` are the caller's replicas.
pub(super) async fn confirm(
    fragments: &Fragments,
    tablets: impl Iterator<Item = (TabletId, Intervals)>,
    followers: &[(TabletId, FollowerTerm)],
) -> Result<Vec<Part>> {
    let parts = tablets.map(|(id, positions)| Ok(Part::new(fragments.tablet(id)?, positions)));
    let parts: Vec<Part> = parts.collect::<Result<_>>()?;
    let follower = |part: &Part| followers.iter().find(|(id, _)| *id == part.tablet.id).map(|(_, follower)| *follower);
    let doubtful = parts.iter().filter(|part| part.tablet.is_replicated() && !part.tablet.has_majority(follower(part)));
    // All ask in the same turn, so their rounds share one message to each other core.
    try_join_all(doubtful.map(|part| Box::pin(part.tablet.read_barrier())).collect()).await?;
    for Part { tablet, .. } in &parts {
        tablet.transactions.check_accepts().map_err(|failure| tablet.error(failure))?;
    }
    Ok(parts)
}

/// Follows the read: fails if the schema was outdated, or a lease has expired meanwhile.
pub(super) async fn recheck(parts: &[Part], view: &ReadView, scanned: &[TableUse]) -> Result<()> {
    for Part { tablet, .. } in parts {
        tablet.transactions.check_schema(view, scanned).await.map_err(|failure| tablet.error(failure))?;
        tablet.recheck_lease().await?;
    }
    Ok(())
}

async fn run(fragments: &Fragments, parts: Vec<Part>, request: &FragmentRequest) -> Result<Option<Vec<Batch>>> {
    let FragmentRequest { plan, context, view, .. } = request;
    let _readers: Vec<_> = parts.iter().map(|part| part.tablet.transactions.add_reader()).collect();
    let open = |scan: Scan| match scan.table.is_multi() || request.modify.is_some() {
        true => Err(not_short()),
        false => Ok((TableUse::of(&scan.table), Source::over(parts, scan, context, *view)?)),
    };
    let (table, mut source);
    let batches = if let Some(limited) = Limited::of(plan, context) {
        (table, source) = open(limited.scan())?;
        limited.read(&mut source, fragments.env(), context, ROWS_READ_MAX).await?
    } else {
        let executor = Box::new(Executor::within(plan, context.clone(), fragments.scratch().budget().clone(), None)?);
        let [execute::Source::Scan(scan)] = executor.sources() else { return Err(not_short()) };
        (table, source) = open(scan.clone())?;
        boxed(execute_all(fragments, executor, &mut source)).await?
    };
    if batches.is_some() {
        recheck(source.parts(), view, &[table]).await?;
    }
    Ok(batches)
}

fn not_short() -> Error {
    Error::internal("a fragment is not a short read")
}

/// All rows of a fragment with any operators, unless it proves long.
async fn execute_all(
    fragments: &Fragments,
    mut executor: Box<Executor>,
    source: &mut Source,
) -> Result<Option<Vec<Batch>>> {
    let (mut batches, mut bytes) = (Vec::new(), 0);
    loop {
        match fragments.env().run_preemptible(|| executor.next()).await? {
            Step::Need(number) if source.rows_read() < ROWS_READ_MAX => executor.feed(number, source.next().await?)?,
            Step::Need(_) | Step::Spill => return Ok(None),
            Step::Batch(batch) if batch.rows == 0 => fragments.env().yield_if_needed().await,
            Step::Batch(batch) => {
                bytes += batch.bytes();
                if bytes > BATCH_BYTES {
                    return Ok(None);
                }
                batches.push(batch);
            }
            Step::Done => return Ok(Some(batches)),
        }
    }
}
