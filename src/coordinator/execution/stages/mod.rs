//! Runs a `Gather` whose fragment reads exchanges.
//!
//! The exchanges cut it into a tree of stages. The coordinator starts them from the leaves up (`start.rs`), because a consumer must
//! know where its producers are. It reads only the topmost stage. It holds the streams of all others, so dropping the query stops
//! every stage on every node.

mod start;

use super::query::inner_plan::{InnerPlan, Parent};
use crate::{
    base::{batch::Batch, boxed::boxed, limits::FRAGMENT_BATCHES_MAX},
    coordinator::state::shared::Core,
    error::{Error, Result},
    fragment::exchange::{Admission, FanIn, Sender},
    sql::{
        execute::{Measurements, Step, SubplanMeasurements, memory::Held, merge::Merge},
        plan::Gather,
    },
};
use start::Starter;
use std::rc::Rc;

/// See the module. Nothing runs before the first rows are asked for.
pub struct StagedGather {
    gather: Gather,
    state: State,
}

enum State {
    Waiting,
    Running(Box<Running>),
    /// With the stages, if they are watched.
    Ended(Option<Stage>),
}

struct Running {
    top: Stage,
    /// With its memory.
    merge: Option<(Merge, Held)>,
    _admission: Admission,
}

/// The fragments of one plan.
struct Stage {
    streams: FanIn,
    /// The producers of its exchanges, each with its number among the sources of the plan.
    inputs: Vec<(usize, Input)>,
}

enum Input {
    Fragments(Stage),
    /// The plan has run here, and its rows wait in the outbox.
    Coordinator {
        plan: Box<InnerPlan>,
        _outbox: Box<Sender>,
    },
}

impl StagedGather {
    pub fn new(gather: Gather) -> StagedGather {
        StagedGather { gather, state: State::Waiting }
    }

    /// The next rows; `None` after the last.
    pub async fn next(&mut self, parent: &Parent, core: &Rc<Core>) -> Result<Option<Batch>> {
        if matches!(self.state, State::Waiting) {
            self.state = State::Running(Box::new(boxed(Running::start(&self.gather, parent, core)).await?));
        }
        let State::Running(running) = &mut self.state else { return Ok(None) };
        let batch = running.next(core.shard.scratch().budget().batch_bytes()).await?;
        if batch.is_none() {
            running.top.finish_inputs().await;
            if let State::Running(running) = std::mem::replace(&mut self.state, State::Ended(None)) {
                self.state = State::Ended(parent.clock.is_some().then_some(running.top));
            }
        }
        Ok(batch)
    }

    /// What all stages did. The subqueries of those that ran here are added to `subplans`.
    pub async fn measurements(&mut self, subplans: &mut SubplanMeasurements) -> Measurements {
        match &mut self.state {
            State::Waiting | State::Ended(None) => Measurements::default(),
            State::Ended(Some(top)) => top.measurements(subplans).await,
            State::Running(running) => {
                // A LIMIT has had enough, and fragments report only when they end. Each may go as far as it could have run ahead.
                for _ in 0..=running.top.streams.streams() * 2 * FRAGMENT_BATCHES_MAX {
                    match running.top.streams.next().await {
                        Ok(Some(_)) => continue,
                        Ok(None) => running.top.finish_inputs().await,
                        Err(_) => {}
                    }
                    break;
                }
                running.top.measurements(subplans).await
            }
        }
    }
}

impl Running {
    async fn start(gather: &Gather, parent: &Parent, core: &Rc<Core>) -> Result<Running> {
        let fragments = core.shard.fragments();
        let admission = fragments.admit(&parent.context, fragments.workers().len()).await;
        let starter = Starter { parent, core, workers: fragments.workers() };
        let top = starter.top(gather).await?;
        let merge = gather.merge.clone().filter(|_| top.streams.streams() > 1).map(|keys| {
            let merge = Merge::new(keys, top.streams.streams(), parent.fragment_context.clone());
            (merge, core.shard.scratch().budget().hold(0))
        });
        Ok(Running { top, merge, _admission: admission })
    }

    async fn next(&mut self, batch_bytes: usize) -> Result<Option<Batch>> {
        let Some((merge, held)) = &mut self.merge else { return self.top.streams.next().await };
        loop {
            match merge.next_within(batch_bytes)? {
                Step::Batch(batch) => return Ok(Some(batch)),
                Step::Done => return Ok(None),
                Step::Spill => return Err(Error::internal("a merge does not spill")),
                Step::Need(stream) => {
                    merge.feed(stream, self.top.streams.next_of(stream).await?)?;
                    held.change(merge.bytes());
                }
            }
        }
    }
}

impl Stage {
    /// Waits for the summaries of all producers below, after this stage has ended.
    async fn finish_inputs(&mut self) {
        let mut pending = vec![self];
        while let Some(stage) = pending.pop() {
            for (_, input) in &mut stage.inputs {
                // The result is complete, so the loss of a producer no longer matters. Its own producers may not end then.
                if let Input::Fragments(producers) = input
                    && matches!(producers.streams.next().await, Ok(None))
                {
                    pending.push(producers);
                }
            }
        }
    }

    async fn measurements(&mut self, subplans: &mut SubplanMeasurements) -> Measurements {
        let mut measured = self.streams.take_measured();
        for (source, input) in &mut self.inputs {
            measured.sources.resize(measured.sources.len().max(*source + 1), Measurements::default());
            measured.sources[*source] = match input {
                Input::Fragments(producers) => boxed(producers.measurements(subplans)).await,
                Input::Coordinator { plan, .. } => plan.measurements(subplans).await,
            };
        }
        measured
    }
}
