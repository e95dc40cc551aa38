//! Starts the stages of a plan, producers before their consumers.

use super::{Input, Stage};
use crate::{
    base::{batch::Batch, boxed::boxed, ids::Seat, join::try_join_all, position::Intervals},
    coordinator::{
        execution::query::{
            gather::targets_of,
            inner_plan::{InnerPlan, Parent},
        },
        state::shared::Core,
    },
    error::Result,
    fragment::{
        FragmentStream,
        exchange::{FanIn, NO_TABLET, as_interruption, no_free_streams, read_filter, read_outbox_id},
    },
    rpc::{FragmentRequest, Reread, is_elsewhere},
    sql::{
        execute::partition::union_of_filters,
        plan::{
            Gather, Node, Targets,
            exchange::{Distribution, Exchange, KeyFilter, OutboxId, Port, Receive, connected, sources},
        },
        routing::Target,
    },
};
use std::{rc::Rc, sync::Arc, time::Duration};

/// How long fragments may take to start. They wait for free streams, which may belong to queries that wait for streams themselves.
const START_MAX: Duration = Duration::from_secs(30);

/// What all stages of one gather are started with.
pub(super) struct Starter<'a> {
    pub parent: &'a Parent,
    pub core: &'a Rc<Core>,
    pub workers: Vec<Seat>,
}

/// Where one fragment runs.
enum Site {
    Tablet(Target),
    Worker(Seat),
}

/// The running producers of an exchange.
struct Started {
    input: Input,
    outboxes: Vec<OutboxId>,
    /// The Bloom filter that they have built; empty for none.
    filter: Vec<u64>,
}

/// The running producers of all exchanges of a fragment.
#[derive(Default)]
struct Inputs<'p> {
    running: Vec<(usize, Input)>,
    /// In the order of its sources.
    outboxes: Vec<(&'p Exchange, Vec<OutboxId>)>,
}

impl Starter<'_> {
    /// Starts the fragments of a gather, and everything below them.
    pub async fn top(&self, gather: &Gather) -> Result<Stage> {
        let (streams, inputs) = self.fragments(&gather.input, &gather.targets, None).await?;
        Ok(self.stage(streams, inputs))
    }

    fn stage(&self, streams: Vec<FragmentStream>, inputs: Vec<(usize, Input)>) -> Stage {
        Stage { streams: FanIn::new(self.core.shard.fragments(), streams, self.parent.in_background), inputs }
    }

    /// Starts the fragments of a plan, after their inputs. With a distribution they are producers.
    async fn fragments(
        &self,
        plan: &Arc<Node>,
        targets: &Targets,
        distribution: Option<Distribution>,
    ) -> Result<(Vec<FragmentStream>, Vec<(usize, Input)>)> {
        let sites = self.sites(plan, targets)?;
        let inputs = if sites.is_empty() { Inputs::default() } else { self.inputs(plan, sites.len()).await? };
        let start = |(consumer, site): (usize, Site)| {
            let mut plan = match inputs.outboxes.is_empty() {
                true => plan.clone(),
                false => {
                    let ends =
                        inputs.outboxes.iter().map(|(exchange, outboxes)| self.end_of(exchange, outboxes, consumer));
                    Arc::new(connected(plan, ends))
                }
            };
            if let Some(distribution) = distribution.clone() {
                plan = Arc::new(Node::Port(Box::new(Port::Send { input: plan, distribution })));
            }
            Box::pin(self.fragment(plan, site))
        };
        let starting = try_join_all(sites.into_iter().enumerate().map(start).collect());
        let streams = self.core.shard.env().timeout(START_MAX, starting).await.ok_or_else(no_free_streams)??;
        Ok((streams, inputs.running))
    }

    /// What one consumer reads of an exchange.
    fn end_of(&self, exchange: &Exchange, outboxes: &[OutboxId], consumer: usize) -> Receive {
        let types = exchange.types.clone();
        if !exchange.is_local {
            return Receive { producers: outboxes.to_vec(), consumer, types };
        }
        // A producer may run on a core that is no worker, such as one of a node that is leaving.
        let is_read = |(number, outbox): &(usize, &OutboxId)| {
            self.workers.iter().position(|seat| *seat == outbox.seat).unwrap_or(number % self.workers.len()) == consumer
        };
        let producers = outboxes.iter().enumerate().filter(is_read).map(|(_, outbox)| *outbox).collect();
        Receive { producers, consumer: 0, types }
    }

    /// Where the fragments of a plan run. The transaction is told what they read there.
    fn sites(&self, plan: &Arc<Node>, targets: &Targets) -> Result<Vec<Site>> {
        if matches!(targets, Targets::Workers) {
            return Ok(self.workers.iter().copied().map(Site::Worker).collect());
        }
        let gather = Gather::new(plan.clone(), targets.clone(), Vec::new());
        let targets = targets_of(&gather, &self.parent.context.session.catalog, &self.parent.context)?;
        if let Some(recorder) = self.parent.recorder.as_ref().filter(|recorder| recorder.is_recording()) {
            // The stages below record their own reads.
            let reads = sources(plan).into_iter().filter(|source| !matches!(source, Node::Exchange(_)));
            let plan = Arc::new(Node::Append { inputs: reads.cloned().collect() });
            let read = Reread::Scans { plan, context: self.parent.fragment_context.clone() };
            targets.iter().for_each(|target| recorder.add(target.tablet, read.clone()));
        }
        Ok(targets.into_iter().map(Site::Tablet).collect())
    }

    async fn fragment(&self, plan: Arc<Node>, site: Site) -> Result<FragmentStream> {
        let (parent, shard) = (self.parent, &self.core.shard);
        let request = FragmentRequest {
            plan,
            context: parent.fragment_context.clone(),
            view: parent.view,
            positions: Intervals::default(),
            modify: None,
            watched: parent.clock.is_some(),
            in_background: parent.in_background,
            time_left: parent.deadline.map(|deadline| deadline.saturating_sub(shard.env().now())),
        };
        match site {
            Site::Tablet(Target { tablet, positions }) => {
                let (tablet, view) = match &parent.followers {
                    Some(followers) => followers.route(shard.kv(), tablet, parent.view).await?,
                    None => (tablet, parent.view),
                };
                shard.fragments().start(tablet, FragmentRequest { view, positions, ..request }).await
            }
            Site::Worker(seat) => match shard.fragments().start_at(seat, NO_TABLET, request.clone()).await {
                // Any core can stand in for that of a node which has just failed.
                Err(error) if is_elsewhere(&error, false) => {
                    let own = Seat { node: shard.router().node(), core: shard.id() };
                    shard.fragments().start_at(own, NO_TABLET, request).await
                }
                started => started,
            },
        }
    }

    /// Starts the producers of a fragment's exchanges: first those that build filters, and the build sides of joins before the others.
    async fn inputs<'p>(&self, plan: &'p Node, consumers: usize) -> Result<Inputs<'p>> {
        let mut exchanges: Vec<(usize, &Exchange)> = Vec::new();
        for (source, node) in sources(plan).into_iter().enumerate() {
            if let Node::Exchange(exchange) = node {
                exchanges.push((source, &**exchange));
            }
        }
        let mut order: Vec<usize> = (0..exchanges.len()).rev().collect();
        order.sort_by_key(|&number| !matches!(exchanges[number].1.filter, Some(KeyFilter::Build { .. })));
        let outboxes = exchanges.iter().map(|&(_, exchange)| (exchange, Vec::new())).collect();
        let mut inputs = Inputs { running: Vec::new(), outboxes };
        let mut filters = vec![Vec::new(); exchanges.len()];
        for number in order {
            let (source, exchange) = exchanges[number];
            let consumers = if exchange.is_local { 1 } else { consumers };
            let mut distribution = Distribution { keys: exchange.keys.clone(), consumers, ..Distribution::default() };
            match exchange.filter {
                Some(KeyFilter::Build { words }) => distribution.built_words = words,
                Some(KeyFilter::Apply { is_left }) => {
                    let builder = if is_left { number + 1 } else { number.wrapping_sub(1) };
                    distribution.applied = filters.get_mut(builder).map(std::mem::take).unwrap_or_default();
                }
                None => {}
            }
            let Started { input, outboxes, filter } = match &exchange.targets {
                Some(targets) => boxed(self.producers(&exchange.input, targets, distribution)).await?,
                None => self.produce_here(&exchange.input, distribution).await?,
            };
            (inputs.outboxes[number].1, filters[number]) = (outboxes, filter);
            inputs.running.push((source, input));
        }
        Ok(inputs)
    }

    async fn producers(&self, plan: &Arc<Node>, targets: &Targets, distribution: Distribution) -> Result<Started> {
        let words = distribution.built_words;
        let (mut streams, inputs) = self.fragments(plan, targets, Some(distribution)).await?;
        let announced = streams.iter_mut().map(|stream| Box::pin(read_outbox_id(stream)));
        let outboxes = try_join_all(announced.collect()).await.map_err(as_interruption)?;
        let mut filter = Vec::new();
        if words > 0 {
            let _held = self.core.shard.scratch().budget().hold((streams.len() + 1) * words * size_of::<u64>());
            let built = streams.iter_mut().map(|stream| Box::pin(read_filter(stream)));
            filter = union_of_filters(try_join_all(built.collect()).await.map_err(as_interruption)?, words);
        }
        Ok(Started { input: Input::Fragments(self.stage(streams, inputs)), outboxes, filter })
    }

    /// Runs a plan of the coordinator to its end. Only the statement's own task can serve its host calls.
    async fn produce_here(&self, plan: &Arc<Node>, distribution: Distribution) -> Result<Started> {
        let words = distribution.built_words;
        let mut outbox = Box::new(self.core.shard.fragments().open_outbox(distribution, self.parent.context.clone())?);
        let mut plan = Box::new(InnerPlan::new(plan.clone(), Vec::new()));
        let mut run = Some(Batch { rows: 1, columns: Vec::new() });
        while let Some(batch) = plan.next(run.take(), self.parent, self.core).await? {
            outbox.send(batch).await?;
        }
        let (filter, outboxes) = (union_of_filters([outbox.finish().await?], words), vec![outbox.id()]);
        Ok(Started { input: Input::Coordinator { plan, _outbox: outbox }, outboxes, filter })
    }
}
