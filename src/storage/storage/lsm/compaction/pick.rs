//! What to compact next: a pure choice from the shape of the tree.
//!
//! - Level 0 takes whatever is flushed; its tables may overlap. Its *depth* is how many of them overlap at worst. While much
//!   is written it may be some tables deep, as merging a few at once costs less; a tree at rest is worth reading fast.
//! - Levels 1 and up are disjoint runs, each about ten times larger than the one above. A level that is too large hands
//!   one table at a time down, the one that drags the least data of the next level along.
//! - A table that overlaps nothing on its way is moved by a manifest edit alone, so sorted loads cost no rewriting.
//! - Tables with data that is nobody's any more or was deleted with a range of keys, with decided provisional versions, or mostly
//!   of garbage, are rewritten when there is nothing more urgent.
//! - A tree at rest is rid of deleted rows and old versions: a table that hides much of what it lies over is merged with it.
//!   Each such choice brings the table deeper, so there is an end to them.
//! - A damaged table is never read. It sinks as far as nothing is in its way; what lies over it and cannot pass stays.
//!
//! Invariant that every choice keeps: what moves down from level 0 takes all older tables of level 0 that it overlaps
//! along, so that the younger source always has the newer versions.

use crate::base::time::Timestamp;
use crate::base::{ids::StorageId, key, limits::DELETED_RANGES_MAX};
use crate::storage::lsm::cleanup::DEAD_BYTES_MIN;
use crate::storage::lsm::manifest::edit::{LEVELS, State, TableMeta};
use crate::storage::lsm::options::Options;
use crate::storage::lsm::retention::Gone;
use std::collections::BTreeSet;
use std::fmt;
use std::rc::Rc;

/// A compaction of level 0 takes no more than this, beyond what correctness asks for.
const LEVEL_ZERO_BYTES_MAX: u64 = 1 << 30;
/// Overlapping tables of level 0 that are merged when nothing has been written out for a while.
const LEVEL_ZERO_DEPTH_AT_REST: usize = 2;
/// A table is not moved down to where it would overlap more than this many tables' worth of the level below that.
const GRANDPARENT_TABLES_MAX: u64 = 10;
/// At rest, no more than one in so many versions of two levels is left to be garbage.
const VERSIONS_PER_HIDDEN: u64 = 4;

/// Fewer tombstones do not make a table worth merging while the tree is written to.
const DENSE_TOMBSTONES_MIN: u64 = 4096;

/// Why a compaction was chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// All data of the tables is nobody's any more, or deleted with ranges.
    Gone,
    /// Level 0 is deep.
    Depth,
    /// A level is larger than it should be.
    Size,
    /// Nothing is in the way further down.
    Move,
    /// Parts of the table are nobody's any more, deleted, decided, or garbage.
    Rewrite,
    /// Much of what the table lies over is deleted or replaced by it.
    Hidden,
}

/// What to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Choice {
    pub reason: Reason,
    /// Level and number of the tables taken, the upper level's first.
    pub inputs: Vec<(usize, u64)>,
    /// Where the result goes; `None`: the tables are only removed.
    pub target: Option<usize>,
    /// The tables go there as they are.
    pub is_move: bool,
}

/// What the choice depends on beside the tables.
#[derive(Clone, Debug, Default)]
pub struct Situation {
    pub horizon: Timestamp,
    pub later: crate::storage::lsm::later::ByStorage,
    pub gone: Rc<Gone>,
    /// Tables with provisional versions that are decided, so that writing the table anew settles them.
    pub settled: BTreeSet<u64>,
    /// Nothing has been written out for a while, and nothing will be soon.
    pub at_rest: bool,
    /// A large merge may not fit on the disk, so dropped data goes first.
    pub is_short_of_space: bool,
    /// Tables that cannot be read as they should.
    pub damaged: BTreeSet<u64>,
}

/// The best thing to do, if there is anything.
pub fn pick(state: &State, situation: &Situation, options: &Options) -> Option<Choice> {
    wholly_gone(state, situation)
        .or_else(|| sink(state, situation))
        .or_else(|| level_zero_moves(state, options))
        .or_else(|| situation.is_short_of_space.then(|| rewrite(state, situation, |_, it| has_gone(it, situation)))?)
        .or_else(|| forget_ranges(state, situation))
        .or_else(|| largest_need(state, situation, options))
        .or_else(|| rewrite(state, situation, |level, table| gains_by_rewriting(state, level, table, situation)))
        .or_else(|| hidden(state, situation))
}

/// The most tables of level 0 that overlap at one key, of those that damage does not keep there.
pub fn level_zero_depth(state: &State, damaged: &BTreeSet<u64>) -> usize {
    depth(&mergeable(state, 0, damaged))
}

/// By how much level 0 becomes shallower without these tables.
pub(super) fn depth_removed(state: &State, removed: &[(usize, u64)]) -> usize {
    let mut tables = Vec::from_iter(&state.levels[0]);
    let before = depth(&tables);
    tables.retain(|table| !removed.contains(&(0, table.number)));
    before.saturating_sub(depth(&tables))
}

fn depth(tables: &[&TableMeta]) -> usize {
    let covers =
        |table: &&TableMeta| tables.iter().filter(|other| other.overlaps(table.smallest(), table.smallest())).count();
    tables.iter().map(covers).max().unwrap_or(0)
}

/// Tables of a level that can be merged into the next one, in the level's order. What is damaged cannot, nor what lies over
/// damage there or over an older table that stays.
fn mergeable<'a>(state: &'a State, level: usize, damaged: &BTreeSet<u64>) -> Vec<&'a TableMeta> {
    let is_damaged = |table: &&TableMeta| damaged.contains(&table.number);
    let mut staying: Vec<&TableMeta> = state.levels.get(level + 1).into_iter().flatten().filter(is_damaged).collect();
    let mut free = Vec::new();
    // The oldest of level 0 comes last.
    for table in state.levels[level].iter().rev() {
        match is_damaged(&table) || is_touching(&staying, table) {
            true => staying.push(table),
            false => free.push(table),
        }
    }
    free.reverse();
    free
}

pub(super) fn numbers<'a>(level: usize, tables: impl IntoIterator<Item = &'a TableMeta>) -> Vec<(usize, u64)> {
    tables.into_iter().map(|table| (level, table.number)).collect()
}

/// Every table with its level.
pub fn tables(state: &State) -> impl Iterator<Item = (usize, &TableMeta)> {
    state.levels.iter().enumerate().flat_map(|(level, tables)| tables.iter().map(move |table| (level, table)))
}

/// Whether all keys of a table are nobody's any more.
fn is_wholly_gone(meta: &TableMeta, gone: &Gone) -> bool {
    let properties = &meta.properties;
    let index_of = |key| key::split(key).map(|(storage, index, ..)| (storage, index));
    let is_of_index = || {
        let index = index_of(meta.smallest()).filter(|index| gone.indexes.contains(index));
        index.is_some() && index == index_of(meta.largest())
    };
    properties.homeless == 0
        && (properties.storages.iter().all(|storage| gone.storages.contains(storage)) || is_of_index())
}

/// Whether all of a table was deleted with one range, and everybody sees that.
fn is_wholly_deleted(state: &State, table: &TableMeta, situation: &Situation) -> bool {
    let mut deleted = state.deleted.iter().filter(|range| range.at <= situation.horizon);
    deleted.any(|range| newest(table) < range.at && range.has(table.smallest()) && range.has(table.largest()))
        && table.provisionals().is_empty()
}

fn wholly_gone(state: &State, situation: &Situation) -> Option<Choice> {
    let is_gone =
        |table: &TableMeta| is_wholly_gone(table, &situation.gone) || is_wholly_deleted(state, table, situation);
    let gone = tables(state).filter(|(_, table)| is_gone(table));
    let inputs: Vec<_> = gone.map(|(level, table)| (level, table.number)).collect();
    (!inputs.is_empty()).then_some(Choice { reason: Reason::Gone, inputs, target: None, is_move: false })
}

/// A damaged table moves as far down as it can, which takes no reading: what is newer has levels to be merged into then.
fn sink(state: &State, situation: &Situation) -> Option<Choice> {
    let damaged = tables(state).filter(|(_, table)| situation.damaged.contains(&table.number));
    let mut free = damaged.filter(|(level, table)| *level > 0 || !lies_on_older(state, table));
    free.find_map(|(level, table)| {
        let is_free = |target: &usize| overlapping(state, *target, table.smallest(), table.largest()).is_empty();
        let target = (level + 1..LEVELS).take_while(is_free).last()?;
        let inputs = vec![(level, table.number)];
        Some(Choice { reason: Reason::Move, inputs, target: Some(target), is_move: true })
    })
}

/// Whether a table of level 0 has keys in the range of an older one there.
fn lies_on_older(state: &State, table: &TableMeta) -> bool {
    let mut older = state.levels[0].iter().filter(|other| other.number < table.number);
    older.any(|other| other.overlaps(table.smallest(), table.largest()))
}

/// Tables of level 0 that nothing older overlaps, and that find room further down.
fn level_zero_moves(state: &State, options: &Options) -> Option<Choice> {
    let zero = state.levels.first()?;
    let moved = zero.iter().rev().find_map(|table| {
        let target = if lies_on_older(state, table) { 0 } else { resting_level(state, table, 0, options) };
        (target > 0).then_some((table.number, target))
    });
    moved.map(|(number, target)| Choice {
        reason: Reason::Move,
        inputs: vec![(0, number)],
        target: Some(target),
        is_move: true,
    })
}

/// How far down a table can go without overlapping anything on the way, or too much below.
fn resting_level(state: &State, table: &TableMeta, from: usize, options: &Options) -> usize {
    let overlapped = |level: usize| overlapping(state, level, table.smallest(), table.largest());
    let mut target = from;
    for (level, tables) in state.levels.iter().enumerate().skip(from + 1) {
        let below: u64 = overlapped(level + 1).iter().map(|table| table.weight()).sum();
        if !overlapped(level).is_empty() || below > GRANDPARENT_TABLES_MAX * options.table_bytes {
            break;
        }
        target = level;
        // Where it fits, it stays: deeper levels are for what pushes it there.
        let bytes: u64 = tables.iter().map(|table| table.weight()).sum();
        if bytes + table.weight() <= options.level_bytes_max(level) {
            break;
        }
    }
    target
}

/// Tables of a level from 1 on, which lie there in the order of their keys.
pub(super) fn overlapping<'a>(state: &'a State, level: usize, smallest: &[u8], largest: &[u8]) -> &'a [TableMeta] {
    let tables = state.levels.get(level).map(Vec::as_slice).unwrap_or_default();
    let from = tables.partition_point(|table| table.largest() < smallest);
    let count = tables[from..].partition_point(|table| table.smallest() <= largest);
    &tables[from..from + count]
}

/// The level that is furthest over its target; level 0, which every lookup reads, goes first unless another is far worse.
fn largest_need(state: &State, situation: &Situation, options: &Options) -> Option<Choice> {
    let zero = mergeable(state, 0, &situation.damaged);
    let depth_wanted = match situation.at_rest {
        true => options.level_zero_depth.min(LEVEL_ZERO_DEPTH_AT_REST),
        // A quarter of the way to the maximum, which is half of the way to where writers are slowed.
        false if is_early_for_spills(state, &zero) => {
            options.level_zero_depth + options.level_zero_depth_max.saturating_sub(options.level_zero_depth) / 4
        }
        false => options.level_zero_depth,
    };
    let zero_percent = (depth(&zero) * 100 / depth_wanted.max(1)) as u64;
    let percent = |level: usize| {
        let bytes: u64 = mergeable(state, level, &situation.damaged).iter().map(|table| table.weight()).sum();
        bytes.saturating_mul(100) / options.level_bytes_max(level).max(1)
    };
    let (worst, level) =
        (1..LEVELS - 1).map(|level| (percent(level), level)).max_by_key(|&(p, level)| (p, LEVELS - level))?;
    match (zero_percent >= 100, worst > 100) {
        (true, true) if worst > 2 * zero_percent => one_table_down(state, level, situation, options),
        // A move costs nothing, and leaves less for the merge to rewrite.
        (true, true) => one_table_down(state, level, situation, options)
            .filter(|choice| choice.is_move)
            .or_else(|| level_zero(state, &zero)),
        (true, false) => level_zero(state, &zero),
        (false, true) => one_table_down(state, level, situation, options),
        (false, false) => None,
    }
}

/// Whether level 0 is mostly the spills of large transactions, and small beside what a merge would rewrite in level 1. More spills
/// will follow, and each merge would rewrite the same data again.
fn is_early_for_spills(state: &State, zero: &[&TableMeta]) -> bool {
    let bytes: u64 = zero.iter().map(|table| table.weight()).sum();
    let spills = zero.iter().filter(|table| !table.provisionals().is_empty());
    let below = state.levels[1].iter().filter(|table| is_touching(zero, table));
    2 * spills.map(|table| table.weight()).sum::<u64>() > bytes
        && below.map(|table| table.weight()).sum::<u64>() > 2 * bytes
}

/// The oldest of these tables of level 0, with what must and may go along, into level 1.
fn level_zero<'a>(state: &'a State, zero: &[&'a TableMeta]) -> Option<Choice> {
    let oldest = *zero.last()?;
    let (mut taken, mut bytes) = (vec![oldest], oldest.weight());
    // Newer ones that overlap come along up to a bound. Each brings all older ones that overlap what is taken by then.
    for &newer in zero.iter().rev().skip(1) {
        let mut trial = taken.clone();
        if !is_touching(&trial, newer) || bytes + newer.weight() > LEVEL_ZERO_BYTES_MAX {
            continue;
        }
        trial.push(newer);
        close_over_older(zero, &mut trial);
        bytes = trial.iter().map(|table| table.weight()).sum();
        taken = trial;
    }
    let smallest = taken.iter().map(|table| table.smallest()).min()?;
    let largest = taken.iter().map(|table| table.largest()).max()?;
    taken.sort_by_key(|table| std::cmp::Reverse(table.number));
    let mut inputs = numbers(0, taken);
    inputs.extend(numbers(1, overlapping(state, 1, smallest, largest)));
    Some(Choice { reason: Reason::Depth, inputs, target: Some(1), is_move: false })
}

fn is_touching(taken: &[&TableMeta], table: &TableMeta) -> bool {
    taken.iter().any(|other| other.overlaps(table.smallest(), table.largest()))
}

pub(super) fn close_over_older<'a>(zero: &[&'a TableMeta], taken: &mut Vec<&'a TableMeta>) {
    loop {
        let is_missing = |table: &&TableMeta| {
            let is_taken = taken.iter().any(|other| other.number == table.number);
            let is_under =
                |other: &&TableMeta| other.number > table.number && other.overlaps(table.smallest(), table.largest());
            !is_taken && taken.iter().any(is_under)
        };
        let Some(missing) = zero.iter().copied().find(is_missing) else { return };
        taken.push(missing);
    }
}

/// The table of a level that is cheapest to hand down.
fn one_table_down(state: &State, level: usize, situation: &Situation, options: &Options) -> Option<Choice> {
    let cost = |table: &&TableMeta| {
        let below: u64 =
            overlapping(state, level + 1, table.smallest(), table.largest()).iter().map(|t| t.weight()).sum();
        (below.saturating_mul(1000) / table.weight().max(1), table.number)
    };
    let table = mergeable(state, level, &situation.damaged).into_iter().min_by_key(cost)?;
    let target = resting_level(state, table, level, options);
    if target > level {
        let inputs = vec![(level, table.number)];
        return Some(Choice { reason: Reason::Move, inputs, target: Some(target), is_move: true });
    }
    let mut inputs = vec![(level, table.number)];
    inputs.extend(numbers(level + 1, overlapping(state, level + 1, table.smallest(), table.largest())));
    Some(Choice { reason: Reason::Size, inputs, target: Some(level + 1), is_move: false })
}

/// Writers wait when there are too many deleted ranges. So these come before a tree that may never be in shape.
fn forget_ranges(state: &State, situation: &Situation) -> Option<Choice> {
    let has_many = state.deleted.len() > DELETED_RANGES_MAX / 2;
    has_many.then(|| rewrite(state, situation, |_, table| has_deleted(state, table, situation)))?
}

/// A table that gains by being written anew.
fn rewrite(state: &State, situation: &Situation, gains: impl Fn(usize, &TableMeta) -> bool) -> Option<Choice> {
    let mut sound = tables(state).filter(|(level, table)| *level > 0 && !situation.damaged.contains(&table.number));
    if let Some((level, table)) = sound.find(|(level, table)| gains(*level, table)) {
        let inputs = vec![(level, table.number)];
        return Some(Choice { reason: Reason::Rewrite, inputs, target: Some(level), is_move: false });
    }
    // Level 0 can only be rewritten by merging it down.
    let zero = mergeable(state, 0, &situation.damaged);
    zero.iter().any(|table| gains(0, table)).then(|| level_zero(state, &zero))?
}

/// Whether a table may have something that was deleted with a range, for all who read.
fn has_deleted(state: &State, table: &TableMeta, situation: &Situation) -> bool {
    let mut deleted = state.deleted.iter().filter(|range| range.at <= situation.horizon);
    deleted.any(|range| table.may_have(range) && !table.rid_of.contains(&range.at))
}

/// Whether a table has rows of a dropped storage. Entries of dropped indexes are not tracked, and go with any rewrite.
fn has_gone(table: &TableMeta, situation: &Situation) -> bool {
    table.properties.storages.iter().any(|storage| situation.gone.storages.contains(storage))
}

/// Whether much of a table would go.
fn gains_by_rewriting(state: &State, level: usize, table: &TableMeta, situation: &Situation) -> bool {
    let properties = &table.properties;
    if situation.settled.contains(&table.number) || has_gone(table, situation) || has_deleted(state, table, situation) {
        return true;
    }
    let is_bottom =
        (level + 1..LEVELS).all(|deeper| overlapping(state, deeper, table.smallest(), table.largest()).is_empty());
    let tombstones = if is_bottom && level > 0 { properties.tombstones } else { 0 };
    let garbage = properties.superseded + tombstones;
    level > 0 && (is_past(table, situation) && garbage * 2 > properties.entries || has_past_journals(table, situation))
}

/// Whether a table has change journals that all can go. While the tree is written to, only if it has nothing else.
fn has_past_journals(table: &TableMeta, situation: &Situation) -> bool {
    let storages = &table.properties.storages;
    storages.contains(&StorageId::JOURNAL)
        && (situation.at_rest || storages.len() == 1)
        && table.provisionals().is_empty()
        && newest(table) <= situation.horizon
}

/// Whether everybody who reads a table sees the newest version of each of its keys, so that older ones can go.
fn is_past(table: &TableMeta, situation: &Situation) -> bool {
    let properties = &table.properties;
    // A single tombstone may outlast a rewrite (rule 7 of `keep.rs`), which would then be repeated without end.
    let is_past_later = || {
        !situation.later.is_empty()
            && properties.entries > 1
            && properties.homeless == 0
            && properties.storages.iter().all(|storage| newest(table) <= situation.later.of(*storage))
    };
    table.provisionals().is_empty() && (newest(table) <= situation.horizon || is_past_later())
}

/// The latest time that anything in a table counts as written at, if all of it is decided.
pub(super) fn newest(table: &TableMeta) -> Timestamp {
    table.properties.newest.max(table.stamp.unwrap_or_default())
}

/// A table and the next tables below it, if much of both may go. While the tree is written to, only a table full of tombstones.
fn hidden(state: &State, situation: &Situation) -> Option<Choice> {
    let is_dense =
        |table: &TableMeta| table.properties.tombstones >= DENSE_TOMBSTONES_MIN.max(table.properties.entries / 2);
    let past = tables(state).filter(|(_, table)| (situation.at_rest || is_dense(table)) && is_past(table, situation));
    let mut free = past.filter(|(level, table)| *level > 0 || !lies_on_older(state, table));
    free.find_map(|(level, table)| {
        let below = |target| (target, overlapping(state, target, table.smallest(), table.largest()));
        let (target, below) = (level + 1..LEVELS).map(below).find(|(_, below)| !below.is_empty())?;
        let is_damaged = |table: &TableMeta| situation.damaged.contains(&table.number);
        let properties = &table.properties;
        // Each version may hide one below, and a tombstone goes with what it hides.
        let hidden = properties.entries + properties.tombstones;
        let all = properties.entries + below.iter().map(|table| table.properties.entries).sum::<u64>();
        let hides_much = hidden * VERSIONS_PER_HIDDEN >= all || may_hide_many_bytes(table, below);
        if !hides_much || is_damaged(table) || below.iter().any(is_damaged) {
            return None;
        }
        let mut inputs = vec![(level, table.number)];
        inputs.extend(numbers(target, below));
        Some(Choice { reason: Reason::Hidden, inputs, target: Some(target), is_move: false })
    })
}

/// Whether a table's tombstones would free much of a merge if they were all for one of the tables below, as for that with the longest rows.
fn may_hide_many_bytes(table: &TableMeta, below: &[TableMeta]) -> bool {
    let below = below.iter().map(|table| &table.properties);
    let hidden =
        below.clone().map(|it| table.properties.tombstones.min(it.entries) * (it.raw_bytes / it.entries.max(1)));
    let all = table.properties.raw_bytes + below.map(|it| it.raw_bytes).sum::<u64>();
    hidden.max().is_some_and(|hidden| hidden >= DEAD_BYTES_MIN.max(all / VERSIONS_PER_HIDDEN))
}

impl fmt::Display for Choice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}:", self.reason)?;
        for (level, number) in &self.inputs {
            write!(f, " L{level}/{number}")?;
        }
        match (self.target, self.is_move) {
            (None, _) => write!(f, " removed"),
            (Some(level), true) => write!(f, " moved to L{level}"),
            (Some(level), false) => write!(f, " merged into L{level}"),
        }
    }
}
