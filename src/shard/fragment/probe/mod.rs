//! Probes: the first entries of some ranges of an index, over tablets of this core. Row programs and the scans of the key-value
//! calls send them. The call has keys and no plan, and the reply has stored bytes (`rpc/probe.rs`).
//!
//! A probe of one tablet is answered at once if all that it reads is in memory. Any other starts over as a future, which merges its
//! tablets and waits for read barriers, commits and the disk. A call can be neither cancelled nor resumed, so it gives up as soon as it
//! fails or proves long. The caller then reads in the general way, which also reports the error.
//!
//! A caller that has not asked the oracle needs entries that are both those of its snapshot and the latest ones (`kv/reads.rs` has
//! the argument). A change that was acknowledged before the call is either pending when the read begins, or in the tree, where the
//! cursor or the read of a row comes across it. The call gives up in both cases.
//!
//! If the statement reads nothing else, any snapshot will do for which that holds. So the leader first waits for the pending commits
//! and tries again at its own clock, with the same checks. The caller's older snapshot keeps the versions from being collected.
//!
//! The read barrier covers only that older snapshot, so a successor may already have committed below the later one. That is harmless
//! if a majority has all that the reply shows, because the successor's commits then follow it. But a leader applies the decision of a
//! commit of several tablets before it replicates it. Such a commit takes a second barrier, which gives the clock to a majority.

mod layout;
mod reply;

pub use layout::Layout;

use super::{
    owner::{Fragments, TabletContext},
    position::{Part, Position},
    short::{ROWS_READ_MAX, TIME_MAX, confirm, recheck},
};
use crate::{
    base::{
        boxed::{Boxed, boxed},
        row::long::Unread,
        time::Timestamp,
    },
    error::{Error, Result},
    rpc::{
        Handling, Response,
        calls::{FragmentReply, Probe},
        probe::{RANGES_MAX, ranges, with_snapshot},
    },
    storage::lsm::{Direction, Step},
    txn::{Broken, Failure, ReadView},
};
use reply::Reply;
use std::{
    pin::{Pin, pin},
    task::{Context, Poll, Waker},
};

/// The longest page that a claim reads. A call that reads a whole range has a higher limit.
const PAGE_ENTRIES_MAX: usize = 120;
/// The most entries that are read without a look at the clock: at once, and in a future.
const ENTRIES_AT_ONCE_MAX: usize = 256;
const ENTRIES_BETWEEN_YIELDS: usize = 64;
/// How often a probe that is alone moves to a later snapshot.
const LATER_SNAPSHOTS_MAX: usize = 2;

/// Why a read has no reply.
enum Halt {
    /// It takes a future.
    Waits,
    /// The entries are too many or too long, or the caller's catalog is outdated.
    GivesUp,
    /// The entries of the snapshot may not be the latest ones.
    Changed,
    Failed,
}

impl From<Error> for Halt {
    fn from(_: Error) -> Halt {
        Halt::Failed
    }
}

impl From<Failure> for Halt {
    fn from(_: Failure) -> Halt {
        Halt::Failed
    }
}

/// Handles a [`Probe`].
#[inline]
pub(super) fn serve(tablet: TabletContext, call: Probe) -> Handling<Response> {
    let fragments = tablet.fragments.clone();
    match serve_at_once(tablet, &call) {
        Err(halt @ (Halt::Waits | Halt::Changed)) if call.is_alone || matches!(halt, Halt::Waits) => {
            Handling::pending(serve_later(fragments, call, halt), |reply| {
                Response::Fragment(FragmentReply::Probe(reply))
            })
        }
        reply => Handling::done(Response::Fragment(FragmentReply::Probe(reply.ok()))),
    }
}

fn serve_at_once(tablet: TabletContext, call: &Probe) -> Result<Vec<u8>, Halt> {
    if ranges(&call.ranges).nth(RANGES_MAX).is_some() {
        return Err(Halt::GivesUp);
    }
    let [(id, positions)] = &call.parts[..] else { return Err(Halt::Waits) };
    let follower = || call.followers.iter().find(|(own, _)| own == id).map(|(_, follower)| *follower);
    if *id != tablet.id || tablet.is_replicated() && !tablet.has_majority(follower()) {
        return Err(Halt::Waits);
    }
    tablet.transactions.check_accepts()?;
    let (catalog, mut part) = (tablet.fragments.catalog(), Part::new(tablet, positions.clone()));
    let reply = read_at_once(&mut part, Layout::find(&catalog, call).ok_or(Halt::Failed)?, call)?;
    if part.tablet.is_replicated() {
        at_once(pin!(recheck(std::slice::from_ref(&part), &call.view, &[])))??;
    }
    Ok(reply)
}

async fn serve_later(fragments: Fragments, mut call: Probe, halt: Halt) -> Result<Option<Vec<u8>>> {
    let asked = std::mem::take(&mut call.parts);
    let Ok(mut parts) = confirm(&fragments, asked.into_iter(), &call.followers).await else { return Ok(None) };
    let _readers: Vec<_> = parts.iter().map(|part| part.tablet.transactions.add_reader()).collect();
    let catalog = fragments.catalog();
    let Some(layout) = Layout::find(&catalog, &call) else { return Ok(None) };
    let reading = pin!(async {
        // A replicated tablet has mostly waited only for its read barrier.
        let at_once = match &mut parts[..] {
            [part] if part.tablet.is_replicated() && matches!(halt, Halt::Waits) => read_at_once(part, layout, &call),
            _ => Err(halt),
        };
        let reply = match at_once {
            Err(Halt::Waits) => read(&fragments, &mut parts, layout, &call).await,
            reply => reply,
        };
        let reply = match (reply, &mut parts[..]) {
            (Err(Halt::Changed), [part]) if call.is_alone => {
                boxed(read_later_snapshot(part, layout, &call)).await.ok()?
            }
            (reply, _) => reply.ok()?,
        };
        recheck(&parts, &call.view, &[]).await.ok().map(|()| reply)
    });
    // A key-value scan has no better way to read a slow tablet.
    Ok(if call.wants_versions { reading.await } else { fragments.env().timeout(TIME_MAX, reading).await.flatten() })
}

/// The latest entries, after those of the caller's snapshot have proved outdated.
async fn read_later_snapshot(part: &mut Part, layout: Layout<'_>, call: &Probe) -> Result<Vec<u8>, Halt> {
    let (fragments, transactions) = (part.tablet.fragments.clone(), part.tablet.transactions.clone());
    let (mut later, mut ranges) = (call.of(Vec::new(), call.ranges.clone()), Vec::new());
    layout.each_range(call, &part.positions, &mut |range| {
        ranges.push(range);
        Ok(())
    })?;
    for _ in 0..LATER_SNAPSHOTS_MAX {
        for range in &ranges {
            transactions.await_commits_in(range).await;
        }
        later.view.snapshot = transactions.sequencer().last().max(call.view.snapshot);
        let reply = match read_at_once(part, layout, &later) {
            Err(Halt::Waits) => read(&fragments, std::slice::from_mut(part), layout, &later).await,
            reply => reply,
        };
        if !matches!(reply, Err(Halt::Changed)) {
            if reply.is_ok() && transactions.has_unreplicated_commit_after(call.view.snapshot) {
                part.tablet.read_barrier().await?;
            }
            // A leader that steps down forgets which decisions those were.
            transactions.check_leads()?;
            recheck(std::slice::from_ref(part), &later.view, &[]).await?;
            return Ok(with_snapshot(later.view.snapshot, &reply?));
        }
    }
    Err(Halt::Changed)
}

/// A probe without a call, of one tablet of this core that has no replicas. `None` if it takes [`read_here`].
pub fn try_read_here(fragments: &Fragments, layout: Layout<'_>, call: &Probe) -> Option<Vec<u8>> {
    let [(tablet, positions)] = &call.parts[..] else { return None };
    read_at_once(&mut Part::new(fragments.tablet(*tablet).ok()?, positions.clone()), layout, call).ok()
}

/// The same in any case. It has no time limit, since its caller can drop it. `None` if it proves long.
pub fn read_here<'a>(
    fragments: &'a Fragments,
    layout: Layout<'a>,
    mut call: Probe,
) -> Boxed<'a, Result<Option<Vec<u8>>>> {
    Box::pin(async move {
        let parts = call.parts.drain(..).map(|(tablet, positions)| Ok(Part::new(fragments.tablet(tablet)?, positions)));
        let mut parts = parts.collect::<Result<Vec<_>>>()?;
        match read(fragments, &mut parts, layout, &call).await {
            Err(Halt::Failed) => Err(Error::internal("a probe has failed")),
            reply => Ok(reply.ok()),
        }
    })
}

/// The outcome of a check that does not have to wait.
#[inline(always)]
fn at_once<T>(check: Pin<&mut impl Future<Output = T>>) -> Result<T, Halt> {
    match check.poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(outcome) => Ok(outcome),
        Poll::Pending => Err(Halt::Waits),
    }
}

/// Reads ranges that follow each other in one tree, straight from its cursors.
fn read_at_once(part: &mut Part, layout: Layout<'_>, call: &Probe) -> Result<Vec<u8>, Halt> {
    if call.limit as usize > ENTRIES_AT_ONCE_MAX || layout.entries.partitioner().buckets() > 1 {
        return Err(Halt::Waits);
    }
    let must_be_latest = must_be_latest(&part.tablet.fragments, call);
    at_once(pin!(check_part(part, layout, call, must_be_latest)))??;
    let (part, mut reply) = (&*part, Reply::new(layout, call, must_be_latest));
    let transactions = &part.tablet.transactions;
    let direction = if call.reverse { Direction::Backward } else { Direction::Forward };
    layout.each_range(call, &part.positions, &mut |range| {
        if reply.is_full() {
            return Ok(());
        } else if must_be_latest && !transactions.is_settled(&range, call.view.snapshot) {
            return Err(Halt::Changed);
        }
        let mut cursor = transactions.try_cursor(&call.view, range, direction);
        let cursor = cursor.as_mut().ok_or(Halt::Waits)?;
        while !reply.is_full() {
            match cursor.try_next()? {
                Step::Entry if reply.seen < ENTRIES_AT_ONCE_MAX => {
                    if reply.seen == 0 {
                        transactions.demand().count_read(cursor.key());
                    }
                    reply.add(part, (cursor.key(), cursor.value()), cursor.timestamp())?;
                }
                Step::Entry | Step::Load => return Err(Halt::Waits),
                Step::End => break,
            }
        }
        if must_be_latest && cursor.has_passed_newer() { Err(Halt::Changed) } else { Ok(()) }
    })?;
    Ok(reply.finish(&part.tablet.fragments))
}

/// Merges the ranges of all parts and buckets, and the transaction's own writes.
async fn read(fragments: &Fragments, parts: &mut [Part], layout: Layout<'_>, call: &Probe) -> Result<Vec<u8>, Halt> {
    let (must_be_latest, mut ranges) = (must_be_latest(fragments, call), Vec::with_capacity(parts.len()));
    for (number, part) in parts.iter_mut().enumerate() {
        check_part(part, layout, call, must_be_latest).await?;
        layout.each_range(call, &part.positions, &mut |range| {
            let is_readable = !must_be_latest || part.tablet.transactions.is_settled(&range, call.view.snapshot);
            is_readable.then(|| ranges.push((number, range))).ok_or(Halt::Changed)
        })?;
    }
    let (mut position, mut reply) =
        (Position::new(ranges, true, call.reverse), Reply::new(layout, call, must_be_latest));
    position.unread = unread(call);
    while !reply.is_full() && position.advance(parts, call.view).await? {
        // The read of a row may wait for a commit.
        position.release_permit();
        let Some((scan, part)) = position.current() else { break };
        let entry = (scan.key(), scan.value());
        match reply.add(&parts[part], entry, scan.timestamp()) {
            Err(Halt::Waits) => Box::pin(reply.await_row(&parts[part].tablet, entry)).await?,
            added => added?,
        }
        if reply.seen > ROWS_READ_MAX && !call.wants_versions {
            return Err(Halt::GivesUp);
        } else if reply.seen.is_multiple_of(ENTRIES_BETWEEN_YIELDS) {
            fragments.env().yield_if_needed().await;
        }
    }
    if must_be_latest && position.has_passed_newer() { Err(Halt::Changed) } else { Ok(reply.finish(fragments)) }
}

/// Whether the call may read a batch of jobs.
#[inline]
fn is_page(call: &Probe) -> bool {
    (2..=PAGE_ENTRIES_MAX).contains(&(call.limit as usize))
}

/// The columns whose long values the caller does not need.
fn unread(call: &Probe) -> Unread {
    if call.columns == 0 || call.wants_versions {
        return Unread::default();
    }
    let rests = std::iter::successors(Some(call.columns), |bits| Some(bits & (bits - 1)).filter(|rest| *rest != 0));
    Unread::all_but(rests.map(|bits| bits.trailing_zeros() as usize))
}

#[inline]
fn must_be_latest(fragments: &Fragments, call: &Probe) -> bool {
    call.must_be_latest && !fragments.router().tablets().own().is_broken(Broken::IgnoresNewerRows)
}

/// Fails unless the tablet owned the positions at the snapshot. For the latest entries it must still own them, and the caller's
/// catalog must be current.
async fn check_part(part: &mut Part, layout: Layout<'_>, call: &Probe, must_be_latest: bool) -> Result<(), Halt> {
    part.check_ownership(&call.view, layout.entries, call.index).await?;
    // Such ranges are cut to the positions.
    part.has_strays = part.has_strays && !layout.orders_keys(call.index);
    if must_be_latest {
        let transactions = &part.tablet.transactions;
        transactions.check_scan(&ReadView::at(Timestamp::MAX), layout.entries.id, &part.positions).await?;
        if !transactions.accepts_catalog(call.view.schema.map_or(0, |schema| schema.catalog)) {
            return Err(Halt::GivesUp);
        }
    }
    Ok(())
}
