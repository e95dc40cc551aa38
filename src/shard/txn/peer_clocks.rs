//! The wall clocks of the other nodes, as the pings of the first core find them. All cores compare the node's own clock with them.
//!
//! A peer's clock is kept as its lead over this node's monotonic clock. So a jump of this node's wall clock shows at once, and not
//! only after the next ping.

use crate::{
    base::{limits::CLOCK_OFFSET_MAX, sqlstate::SqlState},
    env::Env,
    error::{Error, Result},
};
use std::{
    sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering},
    time::Duration,
};

/// More than a node has neighbours.
const PEERS_MAX: usize = 8;
/// How long a write waits for the first comparison after a start or a partition, and how often it looks.
const FIRST_WAIT_MAX: Duration = Duration::from_secs(3);
const FIRST_WAIT_PAUSE: Duration = Duration::from_millis(10);

/// The clocks of the peers that answer pings. A reader may see a mix of two lists, but each value is a recent one of some peer.
#[derive(Default)]
pub struct PeerClocks {
    lead_micros: [AtomicI64; PEERS_MAX],
    count: AtomicUsize,
    /// The node has just started, and its peers have not had time to answer.
    is_pending: AtomicBool,
}

impl PeerClocks {
    /// Those of a node that has heard of none yet.
    pub(super) fn new(is_in_cluster: bool) -> PeerClocks {
        PeerClocks { is_pending: AtomicBool::new(is_in_cluster), ..PeerClocks::default() }
    }

    /// Replaces the clocks. Each is a peer's wall time less this node's monotonic time, in microseconds.
    pub fn set(&self, lead_micros: impl Iterator<Item = i64>) {
        let stored = self.lead_micros.iter().zip(lead_micros).map(|(slot, lead)| slot.store(lead, Ordering::Relaxed));
        self.count.store(stored.fold(0, |count, ()| count + 1), Ordering::Release);
    }

    /// The peers that can be reached have answered.
    pub fn settle(&self) {
        self.is_pending.store(false, Ordering::Release);
    }

    /// Waits until then, so that a node which starts with a wrong clock does not take itself for cut off.
    pub async fn settled(&self, env: &Env) {
        wait_while(env, || self.is_pending.load(Ordering::Acquire)).await;
    }

    /// Waits until a peer has answered. After a partition, a write may reach its quorum before the next ping is sent.
    pub async fn compared(&self, env: &Env) {
        wait_while(env, || self.count.load(Ordering::Acquire) == 0).await;
    }

    /// How far this node's wall clock is ahead of its peers', in microseconds. More than half of them are at least this far
    /// from it. `None` if it reaches none.
    pub fn offset_micros(&self, env: &Env) -> Option<i64> {
        let last = self.count.load(Ordering::Acquire).checked_sub(1)?;
        let own = env.wall_micros().saturating_sub(env.now().as_micros() as i64);
        let mut offsets = self.lead_micros.each_ref().map(|lead| own.saturating_sub(lead.load(Ordering::Relaxed)));
        offsets[..=last].sort_unstable_by_key(|offset| offset.unsigned_abs());
        Some(offsets[last / 2])
    }

    /// The same if it is too large for the node to stamp writes.
    pub fn skew_micros(&self, env: &Env) -> Option<i64> {
        self.offset_micros(env).filter(|offset| u128::from(offset.unsigned_abs()) > CLOCK_OFFSET_MAX.as_micros())
    }

    /// This node's wall time in microseconds, or that of its peers while its own is far from theirs. Of two nodes either may be
    /// wrong, and the earlier time counts: a step into the future cannot be undone.
    pub fn agreed_micros(&self, env: &Env) -> i64 {
        let skew = self.skew_micros(env).filter(|skew| *skew > 0 || self.count.load(Ordering::Acquire) > 1);
        env.wall_micros().saturating_sub(skew.unwrap_or(0))
    }

    /// Fails with 57P03 while this node's clock is too far from its peers' to stamp writes.
    pub fn check(&self, env: &Env) -> Result<()> {
        let Some(skew) = self.skew_micros(env) else { return Ok(()) };
        let (seconds, side) =
            ((skew.unsigned_abs() + 500_000) / 1_000_000, if skew > 0 { "ahead of" } else { "behind" });
        let message = format!("the clock of this node is {seconds} seconds {side} the clocks of other nodes");
        Err(Error::new(SqlState::CANNOT_CONNECT_NOW, message)
            .with_detail("The node refuses writes to multi-leader tables while the difference is more than a minute.")
            .with_hint("Correct the clock, and run NTP on all nodes. Until then, write multi-leader tables through another node."))
    }
}

async fn wait_while(env: &Env, condition: impl Fn() -> bool) {
    let until = env.recently() + FIRST_WAIT_MAX;
    while condition() && env.now() < until {
        env.sleep(FIRST_WAIT_PAUSE).await;
    }
}
