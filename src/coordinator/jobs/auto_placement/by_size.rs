//! Splits, merges and moves the partitions of `auto` keyspaces by their sizes, so that each core has the same share of a large one.
//!
//! A small keyspace has one partition, which never moves for its size. The limits leave room between a split and a merge, and each
//! move makes the shares more even, so the changes end while the data stays the same.

use super::{
    Streaks,
    layout::{Layout, Part, PartitionKey},
};
use crate::{
    base::ids::Seat,
    cluster::{
        Topology,
        proto::{CutRequest, Proto},
    },
    coordinator::{
        jobs::sizes::{AUTO_PIECE_SHARE, auto_split_bytes_on},
        state::shared::Core,
    },
    rpc::calls,
    txn::{bound_room, excess_of_pieces},
};
use std::{collections::BTreeMap, time::Duration};

/// A core may have to read thousands of blocks to find the pieces of a partition.
const SAMPLING_MAX: Duration = Duration::from_secs(60);

/// Neighbours are merged if together they were below this share of the split size for so many rounds.
const MERGED_SHARE_MAX: f64 = 0.5;
const SMALL_ROUNDS: u32 = 6;
/// A core gives partitions away if it has so many times its share of a keyspace.
const HEAVY_RATIO: f64 = 1.5;
/// A move takes at most this part of the difference between two cores. All of it would only swap their roles.
const GAP_SHARE_MAX: f64 = 0.7;
/// The most such moves of a keyspace in one round.
const MOVES_MAX: usize = 64;

/// The partitions that could be merged into the one before them.
pub(super) type History = Streaks<PartitionKey>;

/// Bytes by core.
type Shares = BTreeMap<Seat, u64>;

fn shares<'a>(parts: impl IntoIterator<Item = &'a Part>) -> Shares {
    let mut shares = Shares::new();
    parts.into_iter().for_each(|part| *shares.entry(part.core).or_default() += part.bytes);
    shares
}

fn split_bytes(topology: &Topology, layout: &Layout) -> f64 {
    auto_split_bytes_on(&topology.settings, layout.cores().len(), layout.bytes()) as f64
}

/// Whether a keyspace is about to be one small partition again.
pub(super) fn belongs_home(topology: &Topology, layout: &Layout) -> bool {
    layout.parts[1..].iter().all(|part| part.partition.is_merging)
        && !layout.parts[0].is_pinned()
        && layout.bytes() <= topology.settings.auto_split_bytes()
}

/// Plans one kind of change for each keyspace. Without `may_balance` it only splits.
pub(super) async fn decide(
    core: &Core,
    topology: &Topology,
    layouts: &mut [Layout],
    may_balance: bool,
    small: &mut History,
) {
    small.begin_round();
    let mut totals = shares(layouts.iter().flat_map(|layout| &layout.parts));
    for layout in layouts {
        let (limit, own) = (split_bytes(topology, layout), shares(&layout.parts));
        let mut planner = Planner { layout, limit, own, totals: &mut totals };
        // Backwards, since a split renumbers the partitions behind it.
        for pid in (0..planner.layout.parts.len()).rev() {
            let bytes = planner.layout.parts[pid].bytes as f64;
            if bytes > limit {
                planner.split(core, pid, (bytes / (AUTO_PIECE_SHARE * limit)).round() as usize).await;
            }
        }
        if may_balance && !planner.layout.is_changed() {
            planner.merge(small);
        }
        if may_balance
            && !planner.layout.is_changed()
            && let Some(pid) = planner.even_out()
        {
            planner.split(core, pid, 2).await;
        }
        core.shard.env().yield_if_needed().await;
    }
}

struct Planner<'a> {
    layout: &'a mut Layout,
    /// The size above which a partition is split.
    limit: f64,
    /// Of this keyspace, and of all.
    own: Shares,
    totals: &'a mut Shares,
}

impl Planner<'_> {
    /// The core with the least of this keyspace, and how much that is.
    fn lightest(&self) -> Option<(Seat, u64)> {
        let of = |shares: &Shares, core: Seat| shares.get(&core).copied().unwrap_or(0);
        let least = self.layout.cores().map(|core| (of(&self.own, core), of(self.totals, core), core)).min();
        least.map(|(bytes, _, core)| (core, bytes))
    }

    /// Takes a partition out of the shares.
    fn lift(&mut self, pid: usize) {
        let part = &self.layout.parts[pid];
        for shares in [&mut self.own, &mut *self.totals] {
            shares.entry(part.core).and_modify(|bytes| *bytes = bytes.saturating_sub(part.bytes));
        }
    }

    /// Gives a lifted partition to the lightest core.
    fn deal(&mut self, pid: usize) {
        let Some((core, _)) = self.lightest() else { return };
        self.layout.move_to(pid, core);
        for shares in [&mut self.own, &mut *self.totals] {
            *shares.entry(core).or_default() += self.layout.parts[pid].bytes;
        }
    }

    /// Cuts a partition that still has its measured number into equal pieces, and deals all but the first.
    async fn split(&mut self, core: &Core, pid: usize, pieces: usize) {
        let (part, keyspace) = (&self.layout.parts[pid], &self.layout.keyspace);
        if !part.is_divisible || self.layout.room() == 0 {
            return;
        }
        let request = Proto(CutRequest {
            keyspace: keyspace.id.0,
            start: part.partition.start.clone().into(),
            end: keyspace.end_of(pid).map(|end| end.to_vec().into()),
            pieces: pieces.clamp(2, self.layout.room() + 1) as u32,
        });
        let asking = core.shard.router().call_seat(part.reporter, calls::FindPieces { request });
        // The next round asks again.
        let Some(Ok(Proto(found))) = core.shard.env().timeout(SAMPLING_MAX, asking).await else { return };
        // The core that was asked does not know the other cuts of this round.
        if excess_of_pieces(&found.pieces) > bound_room(self.layout.parts.iter().map(|part| &part.partition)) {
            return;
        }
        self.layout.cut(pid, &found.pieces);
        let new = pid + 1..pid + found.pieces.len();
        new.clone().for_each(|pid| self.lift(pid));
        for pid in new {
            self.deal(pid);
            core.shard.env().yield_if_needed().await;
        }
    }

    fn merge(&mut self, small: &mut History) {
        let mut run = self.layout.parts[0].bytes;
        for pid in 1..self.layout.parts.len() {
            let (lower, upper) = (&self.layout.parts[pid - 1], &self.layout.parts[pid]);
            let may_go = upper.partition.is_automatic && !upper.is_pinned() && !lower.is_pinned();
            run += upper.bytes;
            if !may_go || run as f64 >= MERGED_SHARE_MAX * self.limit {
                run = upper.bytes;
            } else if small.extend(self.layout.key(pid)) >= SMALL_ROUNDS {
                self.layout.parts[pid].partition.is_merging = true;
            }
        }
    }

    /// Moves partitions off the cores that have too much. Gives one that has to be halved first.
    fn even_out(&mut self) -> Option<usize> {
        let mean = self.layout.bytes() as f64 / self.layout.cores().len().max(1) as f64;
        let heavy = HEAVY_RATIO * mean.max(AUTO_PIECE_SHARE * self.limit);
        let is_free = |part: &Part| !part.is_pinned() && part.partition.target.is_none();
        for _ in 0..MOVES_MAX {
            let parts = &self.layout.parts;
            let heaviest = shares(parts.iter().filter(|part| is_free(part))).into_iter().max_by_key(|(_, it)| *it);
            let (source, most) = heaviest.filter(|(_, bytes)| *bytes as f64 > heavy)?;
            let room = GAP_SHARE_MAX * most.saturating_sub(self.lightest()?.1) as f64;
            let largest_within = |bytes_max: f64| {
                let own = (0..parts.len()).filter(|pid| parts[*pid].core == source && is_free(&parts[*pid]));
                own.filter(|pid| (1.0..=bytes_max).contains(&(parts[*pid].bytes as f64)))
                    .max_by_key(|pid| parts[*pid].bytes)
            };
            let Some(pid) = largest_within(room) else {
                let stays_apart = |pid: &usize| parts[*pid].bytes as f64 > MERGED_SHARE_MAX * self.limit;
                return largest_within(2.0 * room).filter(stays_apart);
            };
            self.lift(pid);
            self.deal(pid);
        }
        None
    }
}
