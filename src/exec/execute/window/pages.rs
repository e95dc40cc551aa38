//! A partition that does not fit in memory, as pages in the temporary file.
//!
//! Window functions read rows far from the current one, and an operator cannot wait for a read in the middle of a computation. So the
//! computation is a future that is polled by its operator, without a runtime: it is pending while it needs a page that is not in the
//! cache, or while its next batch has not been taken.

use super::layout::{Keys, Place};
use crate::{
    base::{
        batch::{Batch, Column, ColumnData, rows_within},
        limits::BATCH_ROWS,
    },
    error::{Error, Result},
    sql::{
        execute::{
            Step,
            operator::Environment,
            spill::{Fetched, Run, block_bytes},
        },
        plan::SortKey,
    },
};
use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    future::{Future, poll_fn},
    ops::Range,
    pin::Pin,
    rc::Rc,
    task::{self, Poll, Waker},
};

/// Enough for the current row and both ends of a few frames. Together they take a quarter of what an operator may hold.
const CACHED_PAGES: usize = 16;

/// Where a page ends.
#[derive(Clone, Copy)]
struct PageEnd {
    /// The row after its last one.
    row: usize,
    /// The peer group of its last row.
    group: usize,
}

/// Writes the rows of one partition. Each gets the number of its peer group as a last column.
#[derive(Default)]
pub(super) struct PageWriter {
    run: Run,
    ends: Vec<PageEnd>,
    unwritten: Batch,
    /// The latest row, and its peer group.
    last: Option<(Batch, i64)>,
}

impl PageWriter {
    /// The latest row.
    pub fn last_row(&self) -> Option<&Batch> {
        self.last.as_ref().map(|(row, _)| row)
    }

    pub fn bytes(&self) -> usize {
        self.unwritten.bytes() + self.ends.capacity() * size_of::<PageEnd>()
    }

    pub fn push(&mut self, rows: &Batch, order: &[SortKey], environment: &mut Environment) -> Result<()> {
        let (context, page_bytes) = (environment.context.clone(), block_bytes(environment.memory.operator_bytes()));
        let mut start = 0;
        while start < rows.rows {
            let next = start..rows.rows.min(start + BATCH_ROWS - self.unwritten.rows);
            let mut batch = rows.slice(start, rows_within(&rows.columns, next, page_bytes));
            start += batch.rows;
            let keys = Keys::of(order, &batch, &context)?;
            let mut groups = vec![match &self.last {
                None => 0,
                Some((last, group)) => group + i64::from(Keys::of(order, last, &context)?.differ(0, &keys, 0)),
            }];
            for row in 1..batch.rows {
                groups.push(groups[row - 1] + i64::from(keys.differ(row - 1, &keys, row)));
            }
            drop(keys);
            self.last = Some((batch.slice(batch.rows - 1, 1), groups[batch.rows - 1]));
            batch.columns.push(Column { data: ColumnData::Int8(groups), nulls: None });
            self.unwritten.append(&batch);
            if self.unwritten.rows >= BATCH_ROWS || self.unwritten.bytes() >= page_bytes {
                self.write(environment);
            }
        }
        Ok(())
    }

    fn write(&mut self, environment: &mut Environment) {
        let page = std::mem::take(&mut self.unwritten);
        if let Some(&group) = groups_of(&page).last() {
            environment.spill.write(&mut self.run, &page, &mut environment.memory);
            self.ends.push(PageEnd { row: self.run.rows as usize, group: group as usize });
        }
    }

    /// Ends the partition, and prepares a computation over its pages.
    pub fn finish<F: Future<Output = Result<()>> + 'static>(
        mut self,
        compute: impl FnOnce(Rc<Pages>) -> F,
        environment: &mut Environment,
    ) -> PagedPartition {
        self.write(environment);
        let pages = Rc::new(Pages { ends: self.ends, ..Pages::default() });
        PagedPartition { run: self.run, computation: Box::pin(compute(pages.clone())), pages }
    }
}

fn groups_of(page: &Batch) -> &[i64] {
    match page.columns.last().map(|column| &column.data) {
        Some(ColumnData::Int8(groups)) => groups,
        _ => &[],
    }
}

/// The partition as its computation sees it.
#[derive(Default)]
pub(super) struct Pages {
    ends: Vec<PageEnd>,
    /// Pages with their numbers and bytes, the latest used first.
    cache: RefCell<VecDeque<(usize, Rc<Batch>, usize)>>,
    /// What the computation is pending for.
    wanted: Cell<Option<usize>>,
    output: RefCell<Option<Batch>>,
    /// What the computation holds itself.
    pub state_bytes: Cell<usize>,
}

impl Pages {
    pub fn count(&self) -> usize {
        self.ends.len()
    }

    pub fn rows(&self) -> usize {
        self.ends.last().map_or(0, |end| end.row)
    }

    /// The number of the page with a row.
    pub fn page_of(&self, row: usize) -> usize {
        self.ends.partition_point(|end| end.row <= row)
    }

    pub fn rows_of(&self, page: usize) -> Range<usize> {
        page.checked_sub(1).map_or(0, |before| self.ends[before].row)..self.ends[page].row
    }

    pub async fn page(&self, number: usize) -> Rc<Batch> {
        poll_fn(|_| {
            let mut cache = self.cache.borrow_mut();
            let place = cache.iter().position(|entry| entry.0 == number);
            let Some(entry) = place.and_then(|place| cache.remove(place)) else {
                self.wanted.set(Some(number));
                return Poll::Pending;
            };
            let page = entry.1.clone();
            cache.push_front(entry);
            Poll::Ready(page)
        })
        .await
    }

    /// The first row of a peer group. After the last group comes the end of the rows.
    pub async fn start_of(&self, group: usize) -> usize {
        let number = self.ends.partition_point(|end| end.group < group);
        if number == self.count() {
            return self.rows();
        }
        let page = self.page(number).await;
        self.rows_of(number).start + groups_of(&page).partition_point(|&other| (other as usize) < group)
    }

    /// Of each row of a page.
    pub async fn places(&self, number: usize) -> Vec<Place> {
        let (page, groups) = (self.page(number).await, 0..self.ends.last().map_or(0, |end| end.group + 1));
        let mut places: Vec<Place> = Vec::with_capacity(page.rows);
        for (row, &group) in self.rows_of(number).zip(groups_of(&page)) {
            let group = group as usize;
            let peers = match places.last() {
                Some(before) if before.group == group => before.peers.clone(),
                Some(_) => row..self.start_of(group + 1).await,
                None => self.start_of(group).await..self.start_of(group + 1).await,
            };
            places.push(Place { row, partition: 0..self.rows(), peers, group, groups: groups.clone() });
        }
        places
    }

    /// Puts out rows with their results.
    pub async fn emit(&self, batch: Batch) {
        self.output.replace(Some(batch));
        poll_fn(|_| if self.output.borrow().is_some() { Poll::Pending } else { Poll::Ready(()) }).await;
    }
}

/// A spilled partition whose results are being put out.
pub(super) struct PagedPartition {
    run: Run,
    pages: Rc<Pages>,
    computation: Pin<Box<dyn Future<Output = Result<()>>>>,
}

impl PagedPartition {
    pub fn disk_bytes(&self) -> u64 {
        self.run.bytes
    }

    pub fn bytes(&self) -> usize {
        let cached: usize = self.pages.cache.borrow().iter().map(|entry| entry.2).sum();
        cached + self.pages.ends.capacity() * size_of::<PageEnd>() + self.pages.state_bytes.get()
    }

    /// Must not be called again after the end.
    pub fn next(&mut self, environment: &mut Environment) -> Result<Step> {
        loop {
            if let Some(number) = self.pages.wanted.get() {
                let page = match environment.spill.peek(&self.run, number as u32)? {
                    Fetched::Batch(page) => page,
                    Fetched::Wait => return Ok(Step::Spill),
                    Fetched::End => return Err(Error::internal("a window reads beyond its partition")),
                };
                let (mut cache, bytes) = (self.pages.cache.borrow_mut(), page.bytes());
                cache.truncate(CACHED_PAGES - 1);
                cache.push_front((number, Rc::new(page), bytes));
                // Pages of very long rows are larger than planned.
                while cache.len() > 1
                    && cache.iter().map(|entry| entry.2).sum::<usize>() > environment.memory.operator_bytes()
                {
                    cache.pop_back();
                }
                self.pages.wanted.set(None);
            }
            if let Poll::Ready(ended) = self.computation.as_mut().poll(&mut task::Context::from_waker(Waker::noop())) {
                environment.spill.discard(std::mem::take(&mut self.run));
                return ended.map(|()| Step::Done);
            }
            if let Some(batch) = self.pages.output.take() {
                return Ok(Step::Batch(batch));
            }
        }
    }
}
