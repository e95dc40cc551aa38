//! Measures a core's free disk space, and reports to the other nodes when only the reserve is left.
//!
//! Near the reserve, the core also flushes early and shortens its log. Little is then left to be written when rows are refused,
//! and garbage collection finds the rows of a dropped table in SSTables.

use crate::{
    base::ids::{Seat, ShardId},
    env::TaskClass,
    rpc::{Router, calls},
    storage::reserve::{Headroom, ReserveUse},
};
use std::time::Duration;

/// The next measurement comes before a node that writes so fast can reach its reserve.
const WRITE_BYTES_PER_MILLISECOND: u64 = 2 << 20;
const POLL_MIN: Duration = Duration::from_millis(20);
const POLL_MAX: Duration = Duration::from_secs(2);
/// How often a core repeats its report, and how long that counts.
const REPORT_EVERY: Duration = Duration::from_millis(500);
const REPORT_LASTS: Duration = Duration::from_secs(2);
/// Memtables are flushed early only if they amount to one in so many bytes of the reserve.
const FLUSH_SHARE: u64 = 16;

/// Runs until it is cancelled.
pub async fn run(router: Router) {
    let (env, tablets, cores) = (router.env(), router.tablets(), router.cores().len() as u64);
    let mut report_at = Duration::ZERO;
    loop {
        // The other cores are assumed to hold as much.
        let unflushed = tablets.own().lsm().memory().unflushed_bytes() as u64 * cores;
        let (before, headroom) = (tablets.reserve().own_use(), measure(&router, unflushed).await);
        tablets.reserve().update(headroom, env.now());
        let used = tablets.reserve().own_use();
        if before == ReserveUse::Untouched && used > before {
            tracing::warn!("only the reserve of the disk is left: free some space, or DROP or TRUNCATE a table");
        } else if used == ReserveUse::Untouched && used < before {
            tracing::info!("the disk has room beyond its reserve again");
        }
        if used > before || used > ReserveUse::Untouched && env.now() >= report_at {
            report_at = env.now() + REPORT_EVERY;
            report(&router, used);
        }
        let headroom = headroom.filter(|it| it.reserve_bytes > 0);
        tablets.log().save_space(headroom.is_some_and(|it| it.available_bytes() < it.reserve_bytes));
        if headroom.is_some_and(|it| unflushed > it.available_bytes().max(it.reserve_bytes / FLUSH_SHARE)) {
            tablets.flush_memtables();
        }
        let pause = headroom.map(|it| Duration::from_millis(it.available_bytes() / WRITE_BYTES_PER_MILLISECOND));
        env.sleep(pause.map_or(POLL_MAX, |pause| pause.clamp(POLL_MIN, POLL_MAX))).await;
    }
}

/// The headroom of the data's or the log's file system, whichever is less.
async fn measure(router: &Router, unflushed: u64) -> Option<Headroom> {
    let (tablets, settings) = (router.tablets(), router.topology().settings);
    let of = async |directory, pending: u64| {
        let (free, size) = router.env().disk_space(directory).await?;
        let reserve_bytes = settings.disk_reserve(router.cores().len(), size);
        Some(Headroom { free_bytes: free.saturating_sub(pending), reserve_bytes })
    };
    let both = [of(tablets.own().lsm().dir(), unflushed).await, of(tablets.log().options().dir.as_path(), 0).await];
    both.into_iter().flatten().min_by_key(|it| (std::cmp::Reverse(it.reserve_use()), it.available_bytes()))
}

fn report(router: &Router, used: ReserveUse) {
    for (&node, member) in router.topology().members.iter().filter(|(node, _)| **node != router.node()) {
        for core in (0..member.cores).map(ShardId) {
            let call = calls::ReportReserveUse { node: router.node(), is_half_used: used == ReserveUse::HalfUsed };
            let sender = router.clone();
            // The next report makes up for one that is lost.
            let sending = async move { drop(sender.call_urgent(Seat { node, core }, call).await) };
            router.env().spawn(TaskClass::Replication, sending).detach();
        }
    }
}

/// Takes another node's report.
pub fn receive(router: &Router, report: &calls::ReportReserveUse) {
    let used = if report.is_half_used { ReserveUse::HalfUsed } else { ReserveUse::Reached };
    router.tablets().reserve().note_peer(report.node, used, router.env().now() + REPORT_LASTS);
}
