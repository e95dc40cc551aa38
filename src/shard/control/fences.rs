//! The calls for table locks that cover all tablets which one core leads. `kv/transaction/fence_calls.rs` is the other side.
//!
//! A reply names the tablets that it covers. A tablet that is led elsewhere is left out, and the caller addresses it by itself.
//! Each handler registers its waits before it returns, so that a later unlock withdraws them.

use super::takeover::Takeover;
use crate::{
    base::{ids::TabletId, join::join_all},
    error::Result,
    rpc::{
        Handling, Response,
        calls::{self, ControlReply, Undrained},
        is_elsewhere,
    },
    tablet::{Tablet, TabletSet},
    txn::{Failure, Waiting},
};
use std::rc::Rc;

/// The addressed tablet, followed by those of `others` that this core leads.
fn led_here(tablets: &TabletSet, addressed: Tablet, others: &[TabletId]) -> Vec<Tablet> {
    std::iter::once(addressed).chain(others.iter().filter_map(|id| tablets.get(*id))).collect()
}

/// Drops the results of the tablets that have lost their leadership, except the first: the router follows that one to its leader.
fn covered<T>(results: Vec<Result<T>>) -> Result<Vec<T>> {
    let has_moved = |result: &Result<T>| result.as_ref().is_err_and(|error| is_elsewhere(error, false));
    results.into_iter().enumerate().filter(|(place, it)| *place == 0 || !has_moved(it)).map(|(_, it)| it).collect()
}

/// Returns a result once the tablet's leadership is confirmed. A deposed leader's result means nothing, even if it is an error.
async fn vouch<T>(tablet: &Tablet, result: Result<T, Failure>) -> Result<(TabletId, T)> {
    tablet.strict_barrier().await?;
    result.map(|value| (tablet.id, value)).map_err(|failure| tablet.error(failure))
}

/// Starts [`calls::FenceTablets`].
pub(super) fn fence(tablets: &TabletSet, addressed: Tablet, call: calls::FenceTablets) -> Handling<Response> {
    let ask = |tablet: Tablet| match ask_for_fence(&tablet, &call) {
        Ok(waiting) => Ok((tablet, waiting)),
        Err(failure) => Err(tablet.error(failure)),
    };
    let asked = covered(led_here(tablets, addressed, &call.others).into_iter().map(ask).collect());
    let fencing = async move {
        let mut vouching = Vec::new();
        // In order, because the first tablet decides between two transactions that want the same lock.
        for (tablet, waiting) in asked? {
            let fenced = take_fence(&tablet, waiting, &call).await;
            let has_failed = fenced.is_err();
            vouching.push(Box::pin(async move { vouch(&tablet, fenced).await }));
            if has_failed {
                break;
            }
        }
        covered(join_all(vouching).await)
    };
    Handling::pending(fencing, |fenced| Response::Control(ControlReply::FenceTablets(fenced)))
}

fn ask_for_fence(tablet: &Tablet, call: &calls::FenceTablets) -> Result<Waiting, Failure> {
    tablet.transactions.check_accepts()?;
    tablet.transactions.check_expected_fence(call.table, call.transaction, call.expected)?;
    Ok(tablet.transactions.ask(call.table, call.transaction)?.sparing_key_share(call.spares_key_share))
}

async fn take_fence(tablet: &Tablet, waiting: Waiting, call: &calls::FenceTablets) -> Result<Undrained, Failure> {
    let holders = tablet.transactions.fence(waiting, call.is_shared).await?;
    let is_drained = holders.is_empty() && tablet.transactions.try_drain(call.table, call.transaction).await?;
    Ok((!is_drained).then_some(holders))
}

/// Starts [`calls::ConfirmFences`].
pub(super) fn confirm(
    tablets: &TabletSet,
    takeover: Rc<Takeover>,
    addressed: Tablet,
    call: calls::ConfirmFences,
) -> Handling<Response> {
    let led = led_here(tablets, addressed, &call.others);
    let confirming = async move {
        // One record covers the core. It comes first: it may take so long that a leadership moves away and back.
        if let Some(tablet) = led.iter().find(|tablet| !takeover.is_system(tablet.id)) {
            takeover.record_table_lock(tablet.id).await?;
        }
        covered(join_all(led.iter().map(|tablet| Box::pin(confirm_on(tablet, &call))).collect()).await)
    };
    Handling::pending(confirming, |confirmed| Response::Control(ControlReply::ConfirmFences(confirmed)))
}

async fn confirm_on(tablet: &Tablet, call: &calls::ConfirmFences) -> Result<TabletId> {
    let held = call.tables.iter().try_for_each(|table| tablet.transactions.confirm_fence(*table, call.transaction));
    tablet.durable_barrier().await?;
    held.map(|()| tablet.id).map_err(|failure| tablet.error(failure))
}

/// Executes [`calls::UnfenceTablets`].
pub(super) fn unfence(tablets: &TabletSet, addressed: Tablet, call: &calls::UnfenceTablets) -> Handling<Response> {
    let led = led_here(tablets, addressed, &call.others);
    for tablet in &led {
        tablet.transactions.unfence(call.transaction, call.only);
    }
    Handling::done(Response::Control(ControlReply::UnfenceTablets(led.iter().map(|tablet| tablet.id).collect())))
}

/// Starts [`calls::AwaitWriters`].
pub(super) fn await_writers(tablet: Tablet, call: &calls::AwaitWriters) -> Handling<Response> {
    let waiting = match tablet.transactions.ask(call.table, call.transaction) {
        Ok(waiting) => waiting.sparing_key_share(call.spares_key_share),
        Err(failure) => return Handling::Done(Err(tablet.error(failure))),
    };
    let awaiting = async move { vouch(&tablet, tablet.transactions.await_writers(waiting).await).await };
    Handling::pending(awaiting, |_| Response::Control(ControlReply::AwaitWriters(())))
}
