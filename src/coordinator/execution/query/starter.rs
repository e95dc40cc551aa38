//! Starts the fragments of a query on their tablets, or reads a short scan without them.

use super::{gather::Feed, short::is_short};
use crate::{
    base::{
        boxed::boxed,
        ids::{Seat, TabletId},
        join::{join_all, try_join_all},
        position::Intervals,
    },
    coordinator::{
        execution::{
            admission::followers::Followers,
            multi::ScannedReplicas,
            program::scan::{self, Extent},
        },
        state::replicas::ReplicaAccess,
    },
    error::Result,
    fragment::FragmentStream,
    rpc::{FragmentRequest, Reread, calls::ReadShort, reads::follower_terms},
    shard::Shard,
    sql::{
        self,
        execute::Source,
        expr::Context,
        plan::{Node, first_rows},
        routing::Target,
    },
    txn::{ReadView, is_misrouted},
};
use std::{sync::Arc, time::Duration};

/// What all fragments of a query are started with.
pub(crate) struct FragmentStarter<'a> {
    pub shard: &'a Shard,
    pub context: &'a Arc<Context>,
    pub view: ReadView,
    pub watched: bool,
    pub followers: Option<&'a Followers>,
    pub in_background: bool,
    /// See `reroute.rs`.
    pub follows_moves: bool,
    pub deadline: Option<Duration>,
    pub access: &'a ReplicaAccess,
    pub scanned: &'a ScannedReplicas,
}

impl FragmentStarter<'_> {
    /// Starts a fragment on each target, all at once. In a cluster, a short one runs once for all targets that a core leads. So there
    /// may be fewer streams than targets, but there is one at least if there is a target.
    pub async fn start_all(&self, plan: &Arc<Node>, targets: Vec<Target>) -> Result<Vec<FragmentStream>> {
        let is_ordinary = !self.watched && !self.in_background && self.followers.is_none();
        let may_call = self.shard.router().leaders_can_change() && !self.shard.scratch().budget().has_many_results();
        if !is_ordinary || !may_call || !is_short(plan, self.context) {
            return self.start_each(plan, targets).await;
        }
        let groups = self.shard.router().by_leader(targets.into_iter().map(|it| (it.tablet, it.positions)));
        let reading = groups.into_iter().map(|(seat, parts)| Box::pin(self.read_short(plan, seat, parts)));
        Ok(try_join_all(reading.collect()).await?.into_iter().flatten().collect())
    }

    async fn start_each(&self, plan: &Arc<Node>, targets: Vec<Target>) -> Result<Vec<FragmentStream>> {
        try_join_all(targets.into_iter().map(|target| Box::pin(self.start(plan, target))).collect()).await
    }

    /// Reads the tablets of one core with a call, or else with streams, which also find their leaders.
    async fn read_short(
        &self,
        plan: &Arc<Node>,
        seat: Option<Seat>,
        parts: Vec<(TabletId, Intervals)>,
    ) -> Result<Vec<FragmentStream>> {
        if let (Some(seat), [(tablet, positions), others @ ..]) = (seat, &parts[..]) {
            let request = Box::new(self.request(plan, self.view, positions.clone()));
            let call =
                ReadShort { others: others.to_vec(), followers: follower_terms(self.shard.router(), &parts), request };
            if let Ok(Some(batches)) = self.shard.router().call_at(seat, *tablet, call).await {
                return Ok(vec![FragmentStream::ready(batches, self.shard.scratch().budget(), self.context.clone())]);
            }
        }
        self.start_each(plan, parts.into_iter().map(|(tablet, positions)| Target { tablet, positions }).collect()).await
    }

    fn request(&self, plan: &Arc<Node>, view: ReadView, positions: Intervals) -> FragmentRequest {
        FragmentRequest {
            plan: plan.clone(),
            context: self.context.clone(),
            view,
            positions,
            modify: None,
            watched: self.watched,
            in_background: self.in_background,
            time_left: self.deadline.map(|deadline| deadline.saturating_sub(self.shard.env().now())),
        }
    }

    async fn start(&self, plan: &Arc<Node>, target: Target) -> Result<FragmentStream> {
        let (tablet, view) = match self.followers {
            Some(followers) => boxed(followers.route(self.shard.kv(), target.tablet, self.view)).await?,
            None => (target.tablet, self.view),
        };
        let kept = (self.follows_moves && self.followers.is_none()).then(|| Box::new(target.clone()));
        let request = self.request(plan, view, target.positions);
        let started = if is_multi(plan) {
            // Boxed: every fragment would have to have room for it.
            boxed(async {
                let seat = self.scanned.choose(self.shard, self.access, plan, target.tablet).await?;
                self.shard.fragments().start_at(seat, target.tablet, request).await
            })
            .await
        } else {
            self.shard.fragments().start(tablet, request).await
        };
        let stream = match started {
            Err(error) if kept.is_some() && is_misrouted(&error) => {
                FragmentStream::refused(error, self.context.clone())
            }
            stream => stream?,
        };
        Ok(stream.with_target(kept))
    }
}

/// Gives their rows to those waiting feeds that are short scans. All ask at once, so that another core wakes up only once.
pub(crate) async fn read_directly<'a>(
    shard: &Shard,
    feeds: impl Iterator<Item = (&'a mut Feed, &'a Source)>,
    (context, view): (&Arc<Context>, ReadView),
) {
    let mut reads = Vec::new();
    for (feed, source) in feeds {
        let (Feed::Waiting { .. }, Source::Gather(gather)) = (&*feed, source) else { continue };
        let Some(extent) = Extent::of_all(gather, context) else { continue };
        reads.push(Box::pin(async move {
            let Feed::Waiting { plan, targets, .. } = &*feed else { return };
            let Some(found) = scan::read(shard, (plan, targets), extent, (context, view)).await else { return };
            let batches = Vec::from_iter(Some(found.batch).filter(|batch| batch.rows > 0));
            *feed = Feed::Streams(vec![FragmentStream::ready(batches, shard.scratch().budget(), context.clone())]);
        }));
    }
    if !reads.is_empty() {
        join_all(reads).await;
    }
}

/// What a transaction remembers of a fragment that reads at this view.
pub(crate) fn reread(plan: &Arc<Node>, view: &ReadView, context: &Arc<Context>) -> Reread {
    let marked = if view.transaction.is_none() { first_rows::marked(plan) } else { None };
    Reread::Scans { plan: marked.map_or_else(|| plan.clone(), Arc::new), context: context.clone() }
}

/// Whether a fragment runs on the replicas of a multi-leader table.
pub(crate) fn is_multi(plan: &Node) -> bool {
    sql::plan::table_of(plan).is_some_and(|table| table.is_multi())
}
