//! Reads several streams at once.
//!
//! Each stream has a task of its own. So a fragment on this core keeps running while the reader is busy elsewhere, and a stream
//! that waits never keeps the reader from the others.

use super::as_interruption;
use crate::{
    base::batch::Batch,
    env::{Task, TaskClass, signal::Signal},
    error::{Error, Result},
    fragment::{FragmentStream, Fragments},
    sql::execute::{
        Measurements,
        memory::{Budget, Held},
    },
};
use std::{cell::RefCell, collections::VecDeque, rc::Rc};

/// Batches of one stream that wait for the reader, beside those in the stream's own window.
const AHEAD_BATCHES_MAX: usize = 2;

/// Dropping it stops the streams.
pub struct FanIn {
    shared: Rc<Shared>,
    /// The stream that was read last, so that all get their turn.
    last: usize,
    _tasks: Vec<Task<()>>,
}

struct Shared {
    lanes: RefCell<Vec<Lane>>,
    arrived: Signal,
    measured: RefCell<Measurements>,
}

#[derive(Default)]
struct Lane {
    batches: VecDeque<(Batch, Held)>,
    end: Option<Result<()>>,
    taken: Signal,
}

impl Lane {
    fn take(&mut self) -> Option<Batch> {
        let (batch, _) = self.batches.pop_front()?;
        self.taken.set();
        Some(batch)
    }
}

impl FanIn {
    pub fn new(fragments: &Fragments, streams: Vec<FragmentStream>, in_background: bool) -> FanIn {
        let lanes = RefCell::new(streams.iter().map(|_| Lane::default()).collect());
        let shared = Rc::new(Shared { lanes, arrived: Signal::new(), measured: RefCell::default() });
        let class = if in_background { TaskClass::Background } else { TaskClass::Query };
        let spawn = |(lane, stream): (usize, FragmentStream)| {
            let pump = Pump { shared: shared.clone(), lane, budget: fragments.scratch().budget().clone() };
            fragments.env().spawn(class, Box::pin(pump.run(fragments.clone(), stream)))
        };
        let tasks = streams.into_iter().enumerate().map(spawn).collect();
        FanIn { shared, last: 0, _tasks: tasks }
    }

    /// How many streams it reads.
    pub fn streams(&self) -> usize {
        self.shared.lanes.borrow().len()
    }

    /// The next batch of any stream; `None` when all have ended.
    pub async fn next(&mut self) -> Result<Option<Batch>> {
        loop {
            {
                let mut lanes = self.shared.lanes.borrow_mut();
                check(&lanes)?;
                for _ in 0..lanes.len() {
                    self.last = (self.last + 1) % lanes.len();
                    if let Some(batch) = lanes[self.last].take() {
                        return Ok(Some(batch));
                    }
                }
                if lanes.iter().all(|lane| lane.end.is_some()) {
                    return Ok(None);
                }
            }
            self.shared.arrived.wait().await;
        }
    }

    /// The next batch of one stream, unless another one fails first.
    pub async fn next_of(&mut self, stream: usize) -> Result<Option<Batch>> {
        loop {
            {
                let mut lanes = self.shared.lanes.borrow_mut();
                check(&lanes)?;
                let lane = lanes.get_mut(stream).ok_or_else(|| Error::internal("there is no such stream"))?;
                let batch = lane.take();
                if batch.is_some() || lane.end.is_some() {
                    return Ok(batch);
                }
            }
            self.shared.arrived.wait().await;
        }
    }

    /// What the fragments did that have ended.
    pub fn take_measured(&mut self) -> Measurements {
        self.shared.measured.take()
    }
}

/// The error of a stream whose earlier rows were all read.
fn check(lanes: &[Lane]) -> Result<()> {
    let mut ends = lanes.iter().filter(|lane| lane.batches.is_empty()).filter_map(|lane| lane.end.as_ref());
    ends.try_for_each(Clone::clone)
}

/// Moves the batches of one stream into its lane.
struct Pump {
    shared: Rc<Shared>,
    lane: usize,
    budget: Budget,
}

impl Pump {
    fn with_lane<T>(&self, work: impl FnOnce(&mut Lane) -> T) -> T {
        work(&mut self.shared.lanes.borrow_mut()[self.lane])
    }

    async fn run(self, fragments: Fragments, mut stream: FragmentStream) {
        let end = loop {
            let ahead_max = if self.budget.has_many_results() { 1 } else { AHEAD_BATCHES_MAX };
            while self.with_lane(|lane| lane.batches.len()) >= ahead_max {
                self.with_lane(|lane| lane.taken.wait()).await;
            }
            match stream.next().await {
                Ok(Some(batch)) => {
                    let held = self.budget.hold_result(batch.bytes());
                    self.with_lane(|lane| lane.batches.push_back((batch, held)));
                    self.shared.arrived.set();
                }
                Ok(None) => break Ok(()),
                Err(error) => break Err(as_interruption(error)),
            }
            fragments.env().yield_if_needed().await;
        };
        self.shared.measured.borrow_mut().add(stream.summary().measured);
        self.with_lane(|lane| lane.end = Some(end));
    }
}

impl Drop for Pump {
    /// The reader gets an end also if the task has panicked.
    fn drop(&mut self) {
        self.with_lane(|lane| {
            lane.end.get_or_insert_with(|| Err(Error::internal("a part of the query failed inside the server")));
        });
        self.shared.arrived.set();
    }
}
