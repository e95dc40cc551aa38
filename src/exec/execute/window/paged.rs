//! The results of window calls over a spilled partition, page by page.
//!
//! Both ends of a frame move forward with the current row, so each call reads few pages at a time. An aggregate over a long sliding
//! frame reads only the pages at its ends, and merges the states of the pages between, which one pass computes beforehand.

use super::{
    FIRST_BATCH_ROWS,
    frame::Framing,
    functions::{Arguments, Outcome, RESULT_UNITS, uses_frame},
    layout::Place,
    next_batch_rows, only_grows,
    pages::Pages,
};
use crate::{
    base::{
        batch::{Batch, Column},
        fiber,
        value::Value,
    },
    error::Result,
    sql::{
        execute::aggregate::frames::{FrameAggregate, FrameRows, FrameStates, Leaves, Results},
        expr::{Aggregate, Context, Expr, evaluate_borrowed},
        plan::window::{Computed, WindowCall, WindowFunction},
    },
};
use std::{collections::BTreeSet, ops::Range, rc::Rc, sync::Arc};

/// One call at work.
struct Call<'a> {
    call: &'a WindowCall,
    framing: &'a Framing,
    pages: &'a Pages,
    context: &'a Context,
    /// The pages where each end of the latest RANGE frame was found.
    cursors: [usize; 2],
    /// Of a frame that only grows: its state, its end and its result.
    grown: Option<(FrameStates, usize, Value)>,
    /// The state of each page, and the tree over them.
    page_states: Option<(Column, FrameAggregate)>,
}

/// Puts out all rows of the partition with their results.
pub(super) async fn compute(
    pages: Rc<Pages>,
    calls: Vec<(WindowCall, Framing)>,
    context: Arc<Context>,
    batch_bytes: usize,
) -> Result<()> {
    let (pages, context, mut running) = (&*pages, &*context, Vec::new());
    for (call, framing) in &calls {
        running.push(Call { call, framing, pages, context, cursors: [0; 2], grown: None, page_states: None });
    }
    let mut batch_rows = FIRST_BATCH_ROWS;
    for number in 0..pages.count() {
        let (page, places) = (pages.page(number).await, pages.places(number).await);
        let mut done = 0;
        while done < page.rows {
            let mut batch = page.slice(done, batch_rows);
            batch.columns.pop();
            for call in &mut running {
                let results = call.results(&batch, &places[done..done + batch.rows]).await?;
                batch.columns.push(results);
            }
            done += batch.rows;
            batch_rows = next_batch_rows(batch_rows, &batch, batch_bytes);
            pages.state_bytes.set(running.iter().map(Call::bytes).sum());
            pages.emit(batch).await;
        }
    }
    Ok(())
}

impl Call<'_> {
    fn bytes(&self) -> usize {
        let page_states = self.page_states.as_ref().map_or(0, |(states, tree)| states.held_bytes() + tree.bytes());
        page_states + self.grown.as_ref().map_or(0, |(state, ..)| 2 * state.bytes())
    }

    fn over_frames(&self, aggregate: &Aggregate) -> FrameAggregate {
        FrameAggregate::new(aggregate, self.context.memory_bytes_max)
    }

    /// The results for some consecutive rows, which are `own`.
    async fn results(&mut self, own: &Batch, places: &[Place]) -> Result<Column> {
        let call = self.call;
        let frames = match &call.computed {
            Computed::Function(function, _) if !uses_frame(*function) => Vec::new(),
            _ => self.framing.paged_frames(own, places, (self.pages, &mut self.cursors), self.context).await?,
        };
        match &call.computed {
            Computed::Function(function, arguments) => {
                self.function((*function, arguments), own, places, &frames).await
            }
            Computed::Aggregate(aggregate) if only_grows(&call.frame) => self.growing(aggregate, &frames).await,
            Computed::Aggregate(aggregate) => self.sliding(aggregate, &frames).await,
        }
    }

    async fn value(&self, argument: Option<&Expr>, row: usize) -> Result<Value> {
        let Some(argument) = argument else { return Ok(Value::Null) };
        let number = self.pages.page_of(row);
        let page = self.pages.page(number).await;
        let column = evaluate_borrowed(argument, &page, self.context)?;
        Ok(column.value(row - self.pages.rows_of(number).start))
    }

    async fn function(
        &self,
        (function, expressions): (WindowFunction, &[Expr]),
        own: &Batch,
        places: &[Place],
        frames: &[FrameRows],
    ) -> Result<Column> {
        let mut arguments =
            Arguments::new(expressions, own, places.first().map_or(0, |first| first.row), self.context)?;
        if function == WindowFunction::Ntile {
            arguments.buckets = Some(self.value(expressions.first(), 0).await?);
        }
        let mut results = Results::new(self.call.data_type, self.context.memory_bytes_max);
        for (number, place) in places.iter().enumerate() {
            fiber::charge(RESULT_UNITS);
            let value = match arguments.outcome(function, place, frames.get(number).cloned().unwrap_or_default())? {
                Outcome::Value(value) => value,
                Outcome::Row(row) => self.value(expressions.first(), row).await?,
            };
            results.push(value)?;
        }
        Ok(results.finish())
    }

    async fn growing(&mut self, aggregate: &Aggregate, frames: &[FrameRows]) -> Result<Column> {
        let (adder, mut results) =
            (self.over_frames(aggregate), Results::new(aggregate.data_type, self.context.memory_bytes_max));
        for [frame, ..] in frames {
            let (mut state, mut end, mut result) = match self.grown.take().filter(|grown| grown.1 <= frame.end) {
                Some(grown) => grown,
                None => (adder.states(1)?, 0, adder.states(1)?.results()?.value(0)),
            };
            let grows = end < frame.end;
            while end < frame.end {
                let number = self.pages.page_of(end);
                let (page, rows) = (self.pages.page(number).await, self.pages.rows_of(number));
                adder.extend(&mut state, &page, within(&(end..frame.end), &rows), self.context)?;
                end = frame.end.min(rows.end);
            }
            if grows {
                result = state.results()?.value(0);
            }
            results.push(result.clone())?;
            self.grown = Some((state, end, result));
        }
        Ok(results.finish())
    }

    async fn sliding(&mut self, aggregate: &Aggregate, frames: &[FrameRows]) -> Result<Column> {
        // Rows that are read, and whole pages whose states are merged, each with the number of its frame.
        let (mut read, mut merged, mut numbers) = (Vec::new(), Vec::new(), BTreeSet::new());
        for (group, frame) in (0_u32..).zip(frames) {
            for range in frame.iter().filter(|range| !range.is_empty()) {
                let (first, last) = (self.pages.page_of(range.start), self.pages.page_of(range.end - 1));
                if last > first + 1 && aggregate.is_splittable() {
                    read.push((group, range.start..self.pages.rows_of(first).end));
                    read.push((group, self.pages.rows_of(last).start..range.end));
                    merged.push((group, first + 1..last));
                    numbers.extend([first, last]);
                } else {
                    fiber::charge(RESULT_UNITS * (last + 1 - first));
                    read.push((group, range.clone()));
                    numbers.extend(first..=last);
                }
            }
        }
        let mut states = self.over_frames(aggregate).states(frames.len())?;
        // In ascending order, which aggregates such as `array_agg` keep.
        for number in numbers {
            let (page, rows) = (self.pages.page(number).await, self.pages.rows_of(number));
            let ranges = read.iter().map(|(group, range)| (*group, within(range, &rows)));
            let ranges: Vec<(u32, Range<usize>)> = ranges.filter(|(_, range)| !range.is_empty()).collect();
            self.over_frames(aggregate).add_ranges(&mut states, Leaves::Rows(&page), ranges, self.context)?;
        }
        if !merged.is_empty() && self.page_states.is_none() {
            self.page_states = Some((self.state_of_each_page(aggregate).await?, self.over_frames(aggregate)));
        }
        if let Some((of_pages, tree)) = &mut self.page_states {
            tree.add_ranges(&mut states, Leaves::States(of_pages), merged, self.context)?;
        }
        states.results()
    }

    async fn state_of_each_page(&self, aggregate: &Aggregate) -> Result<Column> {
        let (adder, mut all) = (self.over_frames(aggregate), Column::new(aggregate.state_type()));
        for number in 0..self.pages.count() {
            let (page, mut state) = (self.pages.page(number).await, adder.states(1)?);
            adder.extend(&mut state, &page, 0..page.rows, self.context)?;
            all.append(&state.partial()?);
        }
        Ok(all)
    }
}

/// The part of a range that is on a page, counted from the page's first row.
fn within(range: &Range<usize>, page: &Range<usize>) -> Range<usize> {
    let place = |row: usize| row.clamp(page.start, page.end) - page.start;
    place(range.start)..place(range.end)
}
