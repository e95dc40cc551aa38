//! Running a query plan: the coordinator's own operators over what the fragments send.
//!
//! The plan is cut at its exchanges: every `Gather` becomes one fragment per tablet that can have rows, all started at
//! once; the executor asks for a source when it needs one. A merging exchange holds the head of every stream and gives out
//! the smallest rows first. While many results wait for their clients, the fragments of an exchange that may send any number of
//! rows are run one after the other instead. So are those of an ordered scan of a range table, always. In a cluster, a
//! short fragment runs once on each core instead (`starter.rs`). On a single node, a short scan needs no fragment (`program/scan.rs`).

use super::{
    inner_plan::{InnerPlan, Parent, without_with_rows},
    merging::Merging,
    past::PastFeed,
    policy_scans::PolicyScans,
    reroute::{MapSearches, reroute},
    rounds::Rounds,
    starter::{FragmentStarter, is_multi, read_directly, reread},
    subplans::Correlated,
};
use crate::{
    base::{
        batch::Batch,
        boxed::boxed,
        ids::TabletId,
        limits::{EXCHANGES_STARTED_AT_ONCE_MAX, FRAGMENT_BATCHES_MAX, SHORT_BATCH_BYTES},
    },
    catalog::{Catalog, Keyspace},
    coordinator::{
        execution::{
            admission::followers::Followers,
            multi::{RowFragment, ScannedReplicas, each_scan},
            nested::visibility::QueryVisibility,
            program::scan::is_single_node,
            stages::StagedGather,
            views::{ViewScan, ViewScans},
        },
        state::{connection::Connection, replicas::ReplicaAccess, shared::Core},
    },
    error::{Error, Result},
    fragment::{
        FragmentStream,
        scratch::{Scratch, ScratchFile},
    },
    kv::{InnerReads, ReadSet},
    rpc::Reread,
    sql::{
        self,
        execute::{
            Clock, Executor, Measurements, Source, Step, SubplanMeasurements,
            memory::{Budget, Held, too_many_results},
            merge::Merge,
        },
        expr::Context,
        plan::{Gather, Node, exchange::has_exchange},
        routing::{self, OrderedTargets, Target},
    },
    txn::{ReadView, Snapshot, is_misrouted},
};
use std::{collections::VecDeque, ops::Range, rc::Rc, sync::Arc, time::Duration};

/// What a query's operators and fragments take without any rows, about.
const QUERY_BYTES: usize = 8 << 10;

/// A query that is being run.
pub struct Query {
    pub(crate) executor: Executor,
    /// Rows that there is no memory for.
    scratch: ScratchFile,
    feeds: Vec<Feed>,
    context: Arc<Context>,
    /// The same without the rows of WITH queries, which only the coordinator reads.
    pub(crate) fragment_context: Arc<Context>,
    view: ReadView,
    /// Rows that were made but not fetched.
    leftover: Option<Batch>,
    /// The last batch, which may wait for its client until the next one is asked for.
    held: Held,
    /// Whether there was room for that batch. What is left of it takes no more, so it is never refused.
    is_admitted: bool,
    /// Keeps what the query reads from being collected.
    pub(crate) snapshot: Option<Rc<Snapshot>>,
    pub(crate) visibility: QueryVisibility,
    pub(crate) policies: Option<Box<PolicyScans>>,
    started: bool,
    /// It reads one tablet after the other, so that another run at its snapshot gives the rows in the same order.
    pub(crate) is_serial: bool,
    pub in_background: bool,
    /// No transaction needs to repeat its reads, so it may send them to other tablets than it has recorded (`reroute.rs`).
    pub follows_moves: bool,
    /// Its short scans may do without fragments; in a cluster, only first rounds (`rounds.rs`).
    pub(crate) reads_directly: bool,
    searches: MapSearches,
    pub(crate) followers: Option<Rc<Followers>>,
    /// For fragments that start from now on, on the core's clock; none if later statements may read on.
    pub deadline: Option<Duration>,
    /// What fragments did, by source; empty unless the query is watched.
    fragments: Vec<Measurements>,
    access: ReplicaAccess,
    scanned: ScannedReplicas,
    clock: Option<Clock>,
    /// Gets the reads of the queries that this one starts.
    recorder: Option<InnerReads>,
}

/// Where a source of the executor gets its batches.
pub(crate) enum Feed {
    /// Fragments that are not started yet.
    Waiting {
        plan: Arc<Node>,
        targets: Vec<Target>,
        merge: Option<Vec<sql::plan::SortKey>>,
    },
    /// In whatever order rows come.
    Streams(Vec<FragmentStream>),
    /// One fragment at a time. The next starts when the one before has ended and more rows are needed.
    Serial {
        plan: Arc<Node>,
        stream: Option<FragmentStream>,
        later: Later,
    },
    Merge(Merging),
    /// One row of a multi-leader table, which is not read yet.
    Row(RowFragment),
    /// Rows made from the catalog.
    Ready(VecDeque<Batch>),
    /// Rows made from the state of the cluster.
    View(Box<ViewScan>),
    /// Values of a subquery for the rows that the executor asks about.
    Subquery(Box<Correlated>),
    /// A plan that is run anew whenever the executor asks.
    Inner(Box<InnerPlan>),
    /// Fragments that read exchanges.
    Staged(Box<StagedGather>),
    /// A table as of a past time.
    Past(Box<PastFeed>),
    /// A scan of which few rows are expected to be read.
    Rounds(Box<Rounds>),
}

/// The fragments of a serial exchange that have not started.
pub(crate) enum Later {
    Listed(std::vec::IntoIter<Target>),
    InOrder(OrderedTargets),
    /// Those that replace a refused one, and then the others.
    Rerouted(std::vec::IntoIter<Target>, Box<Later>),
}

/// Where a query runs.
pub struct Place<'a> {
    pub catalog: &'a Catalog,

    pub scratch: &'a Scratch,
    pub access: ReplicaAccess,
}

impl<'a> Place<'a> {
    /// On the core of a connection.
    pub fn of(connection: &'a Connection, catalog: &'a Catalog) -> Place<'a> {
        Place { catalog, scratch: connection.core.shard.scratch(), access: connection.replicas() }
    }
}

impl Query {
    /// Sets up a plan; nothing runs before the first `next`.
    pub fn new(
        node: &Node,
        context: Arc<Context>,
        view: ReadView,
        snapshot: Option<Rc<Snapshot>>,
        place: Place<'_>,
        clock: Option<Clock>,
    ) -> Result<Query> {
        let Place { catalog, scratch, access } = place;
        let (watched, context) = (clock.is_some(), context.with_current_settings(false));
        let budget = scratch.budget();
        let executor = Executor::within(node, context.clone(), budget.clone(), clock.clone())?;
        let (held, scratch) = (budget.hold_result(0), scratch.file(context.temporary_bytes_max));
        let (mut feeds, mut views) = (Vec::new(), ViewScans::default());
        for source in executor.sources() {
            feeds.push(match source {
                Source::Gather(gather) if has_exchange(&gather.input) => {
                    Feed::Staged(Box::new(StagedGather::new(gather.clone())))
                }
                Source::Gather(gather) if let Some(rounds) = Rounds::of(gather, budget) => {
                    Feed::Rounds(Box::new(rounds))
                }
                Source::Gather(gather) => match RowFragment::new(gather, catalog, &context)? {
                    Some(row) if !watched => Feed::Row(row),
                    _ => Feed::exchange(gather, catalog, &context)?,
                },
                Source::Virtual { relation, columns, .. } => {
                    let plan = (!executor.may_change_settings()).then_some(node);
                    Feed::View(Box::new(views.add(plan, relation, columns, &context)))
                }
                Source::Subquery { number, slots, types } => {
                    Feed::Subquery(Box::new(Correlated::new(*number, slots.clone(), types.clone(), &context)?))
                }
                Source::Inner { plan, slots, is_tentative, is_gated } => {
                    Feed::Inner(InnerPlan::new(plan.clone(), slots.clone()).of_source(*is_tentative, *is_gated).into())
                }
                Source::Past(scan) => Feed::Past(Box::new(PastFeed::new((**scan).clone()))),
                Source::Scan(_) | Source::Receive(_) => return Err(Error::internal("a scan outside of a fragment")),
            });
        }
        let fragments = if watched { vec![Measurements::default(); feeds.len()] } else { Vec::new() };
        let fragment_context = without_with_rows(node, context.clone());
        Ok(Query {
            fragment_context: fragment_context.with_current_settings(!executor.may_change_settings()),
            executor,
            scratch,
            feeds,
            context,
            view,
            leftover: None,
            held,
            is_admitted: false,
            snapshot,
            visibility: QueryVisibility::default(),
            policies: None,
            started: false,
            is_serial: false,
            in_background: false,
            follows_moves: false,
            reads_directly: false,
            searches: MapSearches::new(),
            followers: None,
            deadline: None,
            fragments,
            access,
            scanned: ScannedReplicas::default(),
            clock,
            recorder: None,
        })
    }

    /// The exchanges that the coordinator reads.
    pub fn gathers(&self) -> impl Iterator<Item = &Gather> {
        self.executor
            .sources()
            .iter()
            .filter_map(|source| if let Source::Gather(it) = source { Some(it) } else { None })
    }

    /// Has a transaction remember what will be read.
    pub fn remember(&mut self, reads: &mut ReadSet) {
        if !self.list_reads(&mut |tablet, read| reads.add(tablet, read)) {
            reads.give_up();
        }
        if self.follows_moves
            || self
                .feeds
                .iter()
                .any(|feed| matches!(feed, Feed::Subquery(_) | Feed::Inner(_) | Feed::Staged(_) | Feed::Rounds(_)))
        {
            self.recorder = Some(reads.inner_reads());
        }
    }

    /// The same for a query that another one starts.
    pub(crate) fn record(&mut self, recorder: &InnerReads) {
        if !self.list_reads(&mut |tablet, read| recorder.add(tablet, read)) {
            recorder.give_up();
        }
        self.recorder = Some(recorder.clone());
    }

    /// Tells what its own fragments will read; false if some of that cannot be read again.
    fn list_reads(&self, add: &mut dyn FnMut(TabletId, Reread)) -> bool {
        let mut is_complete = true;
        for feed in &self.feeds {
            match feed {
                // Nothing is promised of these rows. Those of other tables that are joined there cannot be read again.
                Feed::Waiting { plan, .. } | Feed::Serial { plan, .. } if is_multi(plan) => {
                    each_scan(plan, &mut |scan| is_complete &= scan.table.is_multi())
                }
                Feed::Waiting { plan, targets, .. } => {
                    let read = reread(plan, &self.view, &self.fragment_context);
                    targets.iter().for_each(|target| add(target.tablet, read.clone()))
                }
                Feed::Serial { plan, later: Later::InOrder(targets), .. } => {
                    let read = reread(plan, &self.view, &self.fragment_context);
                    targets.tablets().into_iter().for_each(|tablet| add(tablet, read.clone()))
                }
                _ => {}
            }
        }
        is_complete
    }

    /// The next rows; `None` after the last.
    pub async fn next(&mut self, core: &Rc<Core>) -> Result<Option<Batch>> {
        if let Some(batch) = self.leftover.take() {
            return Ok(Some(batch));
        }
        self.held.change(0);
        self.is_admitted = false;
        if !std::mem::replace(&mut self.started, true) && !self.executor.may_change_settings() {
            match self.is_watched() {
                true => boxed(self.start_timed(core)).await?,
                false => self.start(0..EXCHANGES_STARTED_AT_ONCE_MAX, core).await?,
            }
        }
        loop {
            match core.shard.env().run_preemptible(|| self.executor.next()).await? {
                Step::Batch(batch) => {
                    // A plan may need nothing that is waited for: others get their turn, and a cancel request is seen.
                    core.shard.env().yield_if_needed().await;
                    if batch.rows > 0 {
                        self.policies.iter_mut().for_each(|policies| policies.note_rows());
                        // It is there a second time in the form that it is sent in.
                        self.held.change(QUERY_BYTES + 2 * batch.bytes());
                        return Ok(Some(batch));
                    }
                }
                Step::Done => {
                    self.policies.iter_mut().for_each(|policies| policies.end());
                    return self.note_seen(core).await.map(|()| None);
                }
                Step::Spill => {
                    self.scratch.carry_out(&mut self.executor).await?;
                    core.shard.env().yield_if_needed().await;
                }
                Step::Need(source) => {
                    let began = self.executor.is_watched().then(|| core.shard.env().now());
                    self.policies.iter_mut().try_for_each(|policies| policies.begin(source))?;
                    self.start(source..source + 1, core).await?;
                    if let Feed::Row(row) = &self.feeds[source] {
                        let batches = boxed(row.run(core, &self.access, &self.context)).await?;
                        self.feeds[source] = Feed::Ready(batches);
                    }
                    let batch = match &mut self.feeds[source] {
                        Feed::Subquery(_) | Feed::Inner(_) | Feed::Past(_) | Feed::Staged(_) | Feed::Rounds(_) => {
                            self.ask(source, core).await?
                        }
                        Feed::View(scan) => boxed(scan.next(core)).await?,
                        _ => self.next_of_exchange(source, core).await?,
                    };
                    if let Some(began) = began {
                        self.executor.add_time(source, core.shard.env().now().saturating_sub(began));
                    }
                    self.policies.iter_mut().for_each(|policies| policies.note_fed(source, batch.is_some()));
                    self.executor.feed(source, batch)?;
                    core.shard.env().yield_if_needed().await;
                }
            }
        }
    }

    async fn next_of_exchange(&mut self, source: usize, core: &Rc<Core>) -> Result<Option<Batch>> {
        loop {
            let (starter, feeds, fragments) = self.exchanges(core);
            let error = match feeds[source].next(&starter, fragments.get_mut(source)).await {
                Err(error) if is_misrouted(&error) => error,
                batch => return batch,
            };
            let Source::Gather(gather) = &self.executor.sources()[source] else { return Err(error) };
            let (gather, mut searches) = (Gather::clone(gather), std::mem::take(&mut self.searches));
            let (starter, feeds, _) = self.exchanges(core);
            boxed(reroute(&starter, (&gather, &mut feeds[source]), &mut searches, error)).await?;
            self.searches = searches;
            self.recorder.iter().for_each(InnerReads::give_up);
            self.start(source..source + 1, core).await?;
        }
    }

    /// The next batch of a source that runs other queries.
    async fn ask(&mut self, source: usize, core: &Rc<Core>) -> Result<Option<Batch>> {
        let mut parent = Box::new(Parent {
            context: self.context.clone(),
            fragment_context: self.fragment_context.clone(),
            view: self.view,
            access: self.access.clone(),
            followers: self.followers.clone(),
            in_background: self.in_background,
            follows_moves: self.follows_moves,
            reads_directly: self.reads_directly,
            deadline: self.deadline,
            clock: self.clock.clone(),
            recorder: self.recorder.clone(),
            policy_watch: self.policies.as_ref().map(|policies| policies.watch.clone()),
        });
        match (&mut self.feeds[source], self.executor.asked(source)) {
            (Feed::Staged(staged), _) => boxed(staged.next(&parent, core)).await,
            (Feed::Rounds(rounds), _) => rounds.next(&parent, core).await,
            (Feed::Past(past), _) => past.next(&parent, core).await,
            (Feed::Inner(inner), asked) => {
                if let Some(rows) = asked.as_ref().and_then(|_| self.scratch.take_work_table(source)) {
                    inner.add_work_table(rows, &mut parent);
                }
                inner.wanted = self.executor.wanted_of_source();
                let rows = inner.next(asked, &parent, core).await;
                inner.expanded.take().into_iter().for_each(|expanded| self.executor.end_iterations(source, expanded));
                rows
            }
            (Feed::Subquery(subquery), Some(asked)) => subquery.values(asked, &parent, core).await.map(Some),
            _ => Err(Error::internal("a subquery was not asked anything")),
        }
    }

    /// Adds what it has read of multi-leader tables to the session's token. It does so itself after its last rows.
    pub async fn note_seen(&self, core: &Core) -> Result<()> {
        if self.scanned.is_empty() { Ok(()) } else { boxed(self.scanned.note_seen(&core.shard, &self.access)).await }
    }

    /// To be called before a batch goes to a client, which may take any time over it: 53200 if too many results wait.
    pub fn check_room(&mut self, budget: &Budget) -> Result<()> {
        if self.is_admitted {
            return Ok(());
        }
        let streams = || self.feeds.iter().flat_map(Feed::streams);
        if self.held.bytes() > SHORT_BATCH_BYTES && streams().any(FragmentStream::is_crowding) {
            return Err(too_many_results("Too many queries of this core wait for their clients.".into()));
        }
        budget.check_results(self.held.bytes() + streams().map(FragmentStream::held_bytes).sum::<usize>())?;
        self.is_admitted = true;
        Ok(())
    }

    /// What every operator did, after the end of a query that is watched. Its subqueries are added to `subplans`.
    pub async fn measurements(mut self, subplans: &mut SubplanMeasurements) -> Measurements {
        for (feed, measured) in self.feeds.iter_mut().zip(&mut self.fragments) {
            let streams = match feed {
                Feed::Streams(streams) | Feed::Merge(Merging { streams, .. }) => streams.as_mut_slice(),
                Feed::Serial { stream, .. } => stream.as_mut_slice(),
                Feed::Subquery(subquery) => {
                    for (number, measured) in std::mem::take(&mut subquery.measured) {
                        subplans.entry(number).or_default().add(measured);
                    }
                    continue;
                }
                Feed::Staged(staged) => {
                    *measured = boxed(staged.measurements(subplans)).await;
                    continue;
                }
                Feed::Inner(inner) => {
                    *measured = inner.measurements(subplans).await;
                    continue;
                }
                Feed::Rounds(rounds) => {
                    *measured = rounds.measurements().await;
                    continue;
                }
                Feed::Waiting { .. } | Feed::Row(_) | Feed::Ready(_) | Feed::Past(_) | Feed::View(_) => continue,
            };
            // Fragments tell what they did when they end, and a LIMIT may have had enough before. Each may go as far as it could
            // have run ahead of its reader; what fails there is no part of the answer.
            for stream in streams {
                for _ in 0..=FRAGMENT_BATCHES_MAX {
                    let Ok(Some(_)) = stream.next().await else { break };
                }
                note(stream, Some(measured));
            }
        }
        let operators = self.executor.measured().to_vec();
        Measurements { operators, sources: self.fragments, ..Measurements::default() }
    }

    /// Whether its operators are measured.
    pub fn is_watched(&self) -> bool {
        self.clock.is_some()
    }

    /// Keeps rows for the next `next`.
    pub fn put_back(&mut self, batch: Option<Batch>) {
        self.leftover = batch;
    }

    /// The feeds with their measurements, and the means to start their fragments.
    fn exchanges<'a>(&'a mut self, core: &'a Core) -> (FragmentStarter<'a>, &'a mut [Feed], &'a mut [Measurements]) {
        let starter = FragmentStarter {
            shard: &core.shard,
            context: &self.fragment_context,
            view: self.view,
            watched: !self.fragments.is_empty(),
            followers: self.followers.as_deref(),
            in_background: self.in_background,
            follows_moves: self.follows_moves,
            deadline: self.deadline,
            access: &self.access,
            scanned: &self.scanned,
        };
        (starter, &mut self.feeds, &mut self.fragments)
    }

    /// Starts the first sources, and charges each with its round trip, within which a short fragment also does all its work.
    async fn start_timed(&mut self, core: &Rc<Core>) -> Result<()> {
        for source in 0..self.feeds.len().min(EXCHANGES_STARTED_AT_ONCE_MAX) {
            let began = core.shard.env().now();
            self.start(source..source + 1, core).await?;
            self.executor.add_time(source, core.shard.env().now().saturating_sub(began));
        }
        Ok(())
    }

    /// Starts the fragments of some sources, so that all cores work at the same time. None waits for the start of another: each
    /// leader asks others first whether it still leads.
    async fn start(&mut self, sources: Range<usize>, core: &Rc<Core>) -> Result<()> {
        if self.reads_directly && is_single_node(&core.shard) {
            let feeds = self.feeds.iter_mut().zip(self.executor.sources()).skip(sources.start).take(sources.len());
            read_directly(&core.shard, feeds, (&self.fragment_context, self.view)).await;
        }
        let is_serial = self.is_serial;
        let (starter, feeds, _) = self.exchanges(core);
        for feed in feeds.iter_mut().skip(sources.start).take(sources.len()) {
            let Feed::Waiting { plan, targets, merge } = feed else { continue };
            let mut targets = std::mem::take(targets);
            let is_unbounded = !starter.watched && !sends_few_rows(plan);
            if merge.is_none()
                && targets.len() > 1
                && (is_serial || is_unbounded && core.shard.scratch().budget().has_many_results())
            {
                // This core's own rows come first: they need no window.
                targets.sort_by_key(|target| core.shard.router().local_core(target.tablet) != Some(core.shard.id()));
                *feed = Feed::Serial { plan: plan.clone(), stream: None, later: Later::Listed(targets.into_iter()) };
                continue;
            }
            let streams = starter.start_all(plan, targets).await?;
            *feed = match merge.take() {
                Some(keys) if streams.len() > 1 => {
                    let merge = Merge::new(keys, streams.len(), starter.context.clone());
                    let held = core.shard.scratch().budget().hold(0);
                    Feed::Merge(Merging::new(merge, streams, held))
                }
                _ => Feed::Streams(streams),
            };
        }
        Ok(())
    }
}

/// Whether a fragment usually sends much less than it reads.
fn sends_few_rows(plan: &Node) -> bool {
    matches!(plan, Node::Aggregate { .. } | Node::TopN { .. } | Node::Limit { .. } | Node::Sample { .. })
}

/// Adds what an ended fragment did.
pub(crate) fn note(stream: &mut FragmentStream, measured: Option<&mut Measurements>) {
    if let Some(measured) = measured {
        measured.add(stream.summary().measured);
    }
}

/// Where an exchange's fragments run.
pub fn targets_of(gather: &Gather, catalog: &Catalog, context: &Context) -> Result<Vec<Target>> {
    routing::targets(gather, keyspace_of(gather, catalog)?, context)
}

pub(super) fn keyspace_of<'c>(gather: &Gather, catalog: &'c Catalog) -> Result<&'c Arc<Keyspace>> {
    let scan = sql::plan::first_scan(&gather.input).ok_or_else(|| Error::internal("a fragment without a table"))?;
    catalog.keyspace(scan.keyspace()).ok_or_else(|| Error::internal("a table without a keyspace"))
}
