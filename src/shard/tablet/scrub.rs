//! The background scrub: reads every SSTable of a core at a limited rate, so that damage is found while sound copies exist.
//!
//! It only detects. A replica with a damaged file is rebuilt (`raft/integrity.rs`); a single node reports it.

use super::TabletSet;
use crate::{
    base::boxed::boxed,
    cluster::{Settings, proto::RepairStatus},
    env::Env,
    error::{Error, Result},
    storage::{lsm::Lsm, reserve::ReserveUse},
};
use std::{cell::Cell, time::Duration};

/// The first pass begins so soon after a start, because a node that was down is the likeliest to have damage.
const FIRST_PASS_AFTER: Duration = Duration::from_secs(5);
/// Unless `scrub_interval` is set, the scrub rests so many times as long as its last pass took, and at least [`REST_MIN`].
const REST_FACTOR: u32 = 9;
const REST_MIN: Duration = Duration::from_secs(20);
/// How soon a changed setting takes effect.
const POLL: Duration = Duration::from_secs(1);

/// The progress of a core's scrub since the node started.
#[derive(Default)]
pub(super) struct Scrub {
    passes: Cell<u64>,
    read_bytes: Cell<u64>,
    /// Of the pass in flight.
    remaining_bytes: Cell<u64>,
    damaged_files: Cell<u64>,
    /// When the last pass ended, in seconds since the Unix epoch.
    ended_at: Cell<u64>,
}

impl TabletSet {
    /// Scrubs until it is cancelled. The node's `cores` share the rate.
    pub async fn scrub(self, settings: impl Fn() -> Settings, cores: u16) {
        let (env, scrub) = (self.env(), self.scrub_state());
        let rate = || settings().scrub_rate().div_ceil(cores.max(1).into());
        let damage_found = || self.raft().map_or(0, |replicas| replicas.repairs().found());
        let (mut ended, mut rest, mut known_damage) = (env.now(), FIRST_PASS_AFTER, 0);
        loop {
            env.sleep(POLL).await;
            let interval = settings().scrub_interval.filter(|_| scrub.passes.get() > 0).map(Duration::from_secs);
            // One damaged file makes others on the same disk likely.
            let is_due = env.now() >= ended + interval.unwrap_or(rest) || damage_found() > known_damage;
            if !is_due || rate() == 0 {
                continue;
            }
            let began = env.now();
            if let Err(error) = scrub.pass(env, self.trees(), &rate).await {
                tracing::info!(%error, "the scrub has ended early");
            }
            scrub.remaining_bytes.set(0);
            (ended, known_damage) = (env.now(), damage_found());
            rest = (ended.saturating_sub(began) * REST_FACTOR).max(REST_MIN);
        }
    }

    /// What the scrub has done, and the state of repairs and of the disk.
    pub fn repair_status(&self) -> RepairStatus {
        let (scrub, trees) = (self.scrub_state(), self.trees());
        let is_full = self.reserve().own_use() >= ReserveUse::Reached
            || self.log().failure().is_some()
            || trees.iter().any(|tree| tree.failure().is_some());
        RepairStatus {
            scrub_passes: scrub.passes.get(),
            scrub_read_bytes: scrub.read_bytes.get(),
            scrub_remaining_bytes: scrub.remaining_bytes.get(),
            scrub_damaged_files: scrub.damaged_files.get(),
            scrub_ended_at: scrub.ended_at.get(),
            damaged_files: trees.iter().map(|tree| tree.damage().len() as u64).sum(),
            damaged_replicas: self.raft().map_or(0, |replicas| replicas.damaged().len() as u64),
            repairs: self.raft().map_or(0, |replicas| replicas.repairs().done()),
            is_disk_full: is_full || self.raft().is_some_and(|replicas| replicas.disk_failure().is_some()),
        }
    }
}

impl Scrub {
    /// Verifies the files that the trees have now. Later ones are left to the next pass.
    async fn pass(&self, env: &Env, trees: Vec<Lsm>, rate: &impl Fn() -> u64) -> Result<()> {
        let work: Vec<_> = trees.into_iter().map(|tree| (tree.unverified_tables(), tree)).collect();
        self.remaining_bytes.set(work.iter().flat_map(|(tables, _)| tables).map(|(_, bytes)| bytes).sum());
        for (tables, tree) in work {
            for (number, file_bytes) in tables {
                let pace = async |bytes: u64| {
                    self.read_bytes.update(|read| read + bytes);
                    wait_for(env, bytes, rate).await
                };
                let is_damaged = boxed(tree.verify(number, pace)).await?;
                self.damaged_files.update(|count| count + u64::from(is_damaged));
                self.remaining_bytes.update(|left| left.saturating_sub(file_bytes));
            }
        }
        self.passes.update(|passes| passes + 1);
        self.ended_at.set(u64::try_from(env.wall_micros() / 1_000_000).unwrap_or(0));
        Ok(())
    }
}

/// Waits as long as `bytes` take at the rate, which may change meanwhile.
async fn wait_for(env: &Env, mut bytes: u64, rate: &impl Fn() -> u64) -> Result<()> {
    while bytes > 0 {
        let rate = rate();
        if rate == 0 {
            return Err(Error::internal("scrub_rate was set to 0"));
        }
        let part = bytes.min(rate);
        env.sleep(Duration::from_secs_f64(part as f64 / rate as f64)).await;
        bytes -= part;
    }
    Ok(())
}
