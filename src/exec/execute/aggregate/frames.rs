//! An aggregate over the frames of a window.
//!
//! A frame that only grows adds its new rows to one state. Other frames are each a group of their own. Where states can be
//! merged, a long frame takes the states of whole blocks of rows from a segment tree, so its cost is logarithmic.

use super::accumulator::{Accumulator, Argument};
use crate::{
    base::{
        batch::{Batch, Column, value_bytes},
        fiber,
        limits::BATCH_ROWS,
        sqlstate::SqlState,
        types::DataType,
        value::Value,
    },
    error::{Error, Result},
    sql::expr::{Aggregate, Context, evaluate_borrowed},
};
use std::ops::Range;

/// The rows of a frame, in order: those before the excluded rows, the current row if it stays, and those after.
pub(crate) type FrameRows = [Range<usize>; 3];

/// Rows in a block of the lowest level of the tree, and blocks in one of the next level.
const FANOUT: usize = 16;
/// Frames up to this length add their rows one by one.
const SHORT_FRAME_ROWS: usize = 4 * FANOUT;
/// Work of adding a row or a state, in the units of [`fiber::charge`].
const ROW_UNITS: usize = 20;

/// One aggregate call over some whole partitions.
pub(crate) struct FrameAggregate {
    aggregate: Aggregate,
    bytes_max: usize,
    growing: Option<Growing>,
    /// The states of the blocks at each level, from the lowest. Built for the first long frame.
    tree: Vec<Column>,
    tree_bytes: usize,
}

/// The state and result of the latest frame.
struct Growing {
    accumulator: Accumulator,
    rows: Range<usize>,
    result: Value,
}

/// The states of some frames, numbered from 0.
pub(crate) struct FrameStates {
    accumulator: Accumulator,
    count: usize,
}

impl FrameStates {
    pub fn results(&self) -> Result<Column> {
        self.accumulator.results(0, self.count)
    }

    /// The states, to be merged into others.
    pub fn partial(&self) -> Result<Column> {
        self.accumulator.states(0, self.count)
    }

    pub fn bytes(&self) -> usize {
        self.accumulator.bytes()
    }
}

/// What frames are made of. One [`FrameAggregate`] must always get the same.
#[derive(Clone, Copy)]
pub(crate) enum Leaves<'a> {
    Rows(&'a Batch),
    States(&'a Column),
}

/// Results of a window call for a batch, within a bound on their size.
pub(crate) struct Results {
    column: Column,
    bytes_left: usize,
}

impl Results {
    pub fn new(data_type: DataType, bytes_max: usize) -> Results {
        Results { column: Column::new(data_type), bytes_left: bytes_max }
    }

    pub fn push(&mut self, value: Value) -> Result<()> {
        self.bytes_left = self.bytes_left.checked_sub(value_bytes(&value)).ok_or_else(too_large)?;
        self.column.push(value);
        Ok(())
    }

    pub fn finish(self) -> Column {
        self.column
    }
}

fn too_large() -> Error {
    Error::new(SqlState::OUT_OF_MEMORY, "the results of a window function do not fit in memory")
        .with_hint("Use smaller frames or partitions.")
}

impl FrameAggregate {
    pub fn new(aggregate: &Aggregate, bytes_max: usize) -> FrameAggregate {
        FrameAggregate { aggregate: aggregate.clone(), bytes_max, growing: None, tree: Vec::new(), tree_bytes: 0 }
    }

    pub fn bytes(&self) -> usize {
        self.tree_bytes + self.growing.as_ref().map_or(0, |growing| 2 * growing.accumulator.bytes())
    }

    /// The results for frames that begin with their partition.
    pub fn growing(
        &mut self,
        rows: &Batch,
        frames: impl Iterator<Item = Range<usize>>,
        context: &Context,
    ) -> Result<Column> {
        let mut results = Results::new(self.aggregate.data_type, self.bytes_max);
        for frame in frames {
            let mut growing = match self.growing.take() {
                Some(known) if known.rows.start == frame.start && known.rows.end <= frame.end => known,
                _ => {
                    let accumulator = self.accumulator(1)?;
                    let result = accumulator.results(0, 1)?.value(0);
                    Growing { accumulator, rows: frame.start..frame.start, result }
                }
            };
            if growing.rows.end < frame.end {
                self.add_rows(
                    &mut growing.accumulator,
                    rows,
                    (growing.rows.end..frame.end).map(|row| (0, row)),
                    context,
                )?;
                (growing.rows, growing.result) = (frame, growing.accumulator.results(0, 1)?.value(0));
            }
            results.push(growing.result.clone())?;
            self.growing = Some(growing);
        }
        Ok(results.finish())
    }

    /// The results for any frames.
    pub fn sliding(&mut self, rows: &Batch, frames: &[FrameRows], context: &Context) -> Result<Column> {
        let ranges = (0..).zip(frames).flat_map(|(group, frame)| frame.iter().map(move |range| (group, range.clone())));
        let mut states = self.states(frames.len())?;
        self.add_ranges(&mut states, Leaves::Rows(rows), ranges.collect(), context)?;
        states.results()
    }

    /// So many empty frames.
    pub fn states(&self, count: usize) -> Result<FrameStates> {
        Ok(FrameStates { accumulator: self.accumulator(count)?, count })
    }

    /// Adds consecutive rows to frame 0, one by one.
    pub fn extend(&self, state: &mut FrameStates, rows: &Batch, range: Range<usize>, context: &Context) -> Result<()> {
        self.add_rows(&mut state.accumulator, rows, range.map(|row| (0, row)), context)
    }

    /// Adds ranges of leaves, each to the frame of its number.
    pub fn add_ranges(
        &mut self,
        states: &mut FrameStates,
        leaves: Leaves<'_>,
        ranges: Vec<(u32, Range<usize>)>,
        context: &Context,
    ) -> Result<()> {
        let is_long = |range: &Range<usize>| range.len() > SHORT_FRAME_ROWS;
        if self.tree.is_empty() && self.aggregate.is_splittable() && ranges.iter().any(|(_, range)| is_long(range)) {
            self.build_tree(leaves, context)?;
        }
        // What each frame takes of the leaves, and then of each level.
        let mut taken: Vec<Vec<(u32, Range<usize>)>> = vec![Vec::new(); self.tree.len() + 1];
        for (group, mut range) in ranges {
            for (level, pieces) in taken.iter_mut().enumerate() {
                if level == self.tree.len() || !is_long(&range) {
                    pieces.push((group, range));
                    break;
                }
                let blocks = range.start.div_ceil(FANOUT)..range.end / FANOUT;
                pieces.extend([(group, range.start..blocks.start * FANOUT), (group, blocks.end * FANOUT..range.end)]);
                range = blocks;
            }
        }
        for (level, pieces) in taken.into_iter().enumerate() {
            let members = pieces.into_iter().flat_map(|(group, range)| range.map(move |member| (group, member)));
            let from = level.checked_sub(1).map_or(leaves, |level| Leaves::States(&self.tree[level]));
            self.add(&mut states.accumulator, from, members, context)?;
        }
        Ok(())
    }

    fn add(
        &self,
        accumulator: &mut Accumulator,
        from: Leaves<'_>,
        members: impl Iterator<Item = (u32, usize)>,
        context: &Context,
    ) -> Result<()> {
        match from {
            Leaves::Rows(rows) => self.add_rows(accumulator, rows, members, context),
            Leaves::States(states) => add_states(accumulator, states, members),
        }
    }

    fn build_tree(&mut self, leaves: Leaves<'_>, context: &Context) -> Result<()> {
        let mut count = match leaves {
            Leaves::Rows(rows) => rows.rows,
            Leaves::States(states) => states.len(),
        };
        while count > SHORT_FRAME_ROWS {
            let (blocks, members) =
                (count.div_ceil(FANOUT), (0..count).map(|member| ((member / FANOUT) as u32, member)));
            let mut accumulator = self.accumulator(blocks)?;
            self.add(&mut accumulator, self.tree.last().map_or(leaves, Leaves::States), members, context)?;
            let states = accumulator.states(0, blocks)?;
            self.tree_bytes += states.bytes();
            self.tree.push(states);
            count = blocks;
        }
        Ok(())
    }

    fn accumulator(&self, groups: usize) -> Result<Accumulator> {
        let mut accumulator = Accumulator::new(&self.aggregate)?;
        accumulator.resize(groups);
        Ok(accumulator)
    }

    /// Adds rows, each to a group, unless FILTER drops them. Arguments and FILTER are columns of `rows`.
    fn add_rows(
        &self,
        accumulator: &mut Accumulator,
        rows: &Batch,
        members: impl Iterator<Item = (u32, usize)>,
        context: &Context,
    ) -> Result<()> {
        let evaluate = |expr| evaluate_borrowed(expr, rows, context);
        let arguments = self.aggregate.arguments.iter().map(evaluate).collect::<Result<Vec<_>>>()?;
        let filter = self.aggregate.filter.as_ref().map(evaluate).transpose()?;
        let is_kept = |(_, row): &(u32, usize)| {
            fiber::charge(ROW_UNITS);
            filter.as_ref().is_none_or(|filter| filter.value(*row).as_bool() == Some(true))
        };
        in_batches(members.filter(is_kept), |groups, rows| {
            let taken: Vec<Argument<'_>> = arguments.iter().map(|column| Argument::Owned(column.take(rows))).collect();
            accumulator.update(groups, &taken)?;
            if accumulator.bytes() > self.bytes_max { Err(too_large()) } else { Ok(()) }
        })
    }
}

/// Merges the states of blocks, each into a group.
fn add_states(
    accumulator: &mut Accumulator,
    states: &Column,
    members: impl Iterator<Item = (u32, usize)>,
) -> Result<()> {
    in_batches(members, |groups, blocks| {
        fiber::charge(ROW_UNITS * groups.len());
        accumulator.merge(groups, &states.take(blocks))
    })
}

/// Calls `take` with the groups and the places of some members at a time.
fn in_batches(
    mut members: impl Iterator<Item = (u32, usize)>,
    mut take: impl FnMut(&[u32], &[u32]) -> Result<()>,
) -> Result<()> {
    loop {
        let batch = members.by_ref().take(BATCH_ROWS).map(|(group, place)| (group, place as u32));
        let (groups, places): (Vec<u32>, Vec<u32>) = batch.unzip();
        if groups.is_empty() {
            return Ok(());
        }
        take(&groups, &places)?;
    }
}
