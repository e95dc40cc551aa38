//! The small side of a join, brought to a core that holds a part of the large side.
//!
//! The fragment reads it from all cores by itself, one after the other, before it reads anything else. These streams depend
//! on no others (what is brought holds nothing that is brought) and have places of their own, so cores never wait for each
//! other.

use super::{
    FragmentStream,
    keyspaces::keyspace_of,
    moves::{MapSearch, parts_within},
    owner::TabletContext,
};
use crate::{
    base::{batch::Batch, boxed::boxed},
    catalog::Keyspace,
    error::{Error, Result},
    rpc::FragmentRequest,
    sql::{
        execute::Measurements,
        expr::Context,
        plan::{Gather, Targets, first_scan},
        routing::{self, Target},
    },
    txn::{ReadView, is_moved},
};
use std::sync::Arc;

/// See the module.
pub struct Brought {
    tablet: TabletContext,
    gather: Gather,
    context: Arc<Context>,
    view: ReadView,
    /// Those that were not asked yet, the next one last.
    targets: Vec<Target>,
    stream: Option<FragmentStream>,
    /// The target that was asked last, until it has given rows.
    asked: Option<Target>,
    search: MapSearch,
    watched: bool,
    measured: Measurements,
}

impl Brought {
    /// Nothing is asked for yet.
    pub fn new(
        tablet: TabletContext,
        gather: &Gather,
        context: Arc<Context>,
        view: ReadView,
        watched: bool,
    ) -> Result<Brought> {
        if gather.merge.is_some() || matches!(gather.targets, Targets::InOrder { .. }) {
            return Err(Error::internal("rows that cannot be brought to a core"));
        }
        let scan = first_scan(&gather.input).ok_or_else(|| Error::internal("a fragment without a table"))?;
        let keyspace = keyspace_of(&tablet, &scan.table, scan.index, &context)?;
        let mut targets = routing::targets(gather, &keyspace, &context)?;
        // Each begins with itself, so that not all of them ask the same one.
        let own = targets.partition_point(|target| target.tablet < tablet.id);
        targets.rotate_left(own);
        targets.reverse();
        let (gather, search, measured) = (gather.clone(), MapSearch::default(), Measurements::default());
        Ok(Brought { tablet, gather, context, view, targets, stream: None, asked: None, search, watched, measured })
    }

    /// What the fragments did, after the end.
    pub fn measured(self) -> Measurements {
        self.measured
    }

    /// The next rows; `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Batch>> {
        loop {
            match (self.read().await, self.asked.take()) {
                // A transaction's own writes do not move with their rows.
                (Err(error), Some(refused)) if is_moved(&error) && self.view.transaction.is_none() => {
                    boxed(self.reroute(refused, error)).await?;
                }
                (batch, _) => return batch,
            }
        }
    }

    /// Replaces a target with the tablets that had its rows at the snapshot, or returns its `refusal`.
    async fn reroute(&mut self, refused: Target, refusal: Error) -> Result<()> {
        let Some(scan) = first_scan(&self.gather.input) else { return Err(refusal) };
        let differs = |map: &Keyspace| !map.owned_by(refused.tablet).covers(&refused.positions);
        let map = self
            .search
            .next(self.tablet.fragments.router(), (scan.keyspace(), self.view.snapshot), differs)
            .await
            .ok_or(refusal)?;
        self.targets.extend(parts_within(routing::targets(&self.gather, &map, &self.context)?, &refused));
        self.stream = None;
        Ok(())
    }

    async fn read(&mut self) -> Result<Option<Batch>> {
        loop {
            if self.stream.is_none() {
                self.asked = self.targets.pop();
                let Some(Target { tablet, positions }) = self.asked.clone() else { return Ok(None) };
                let (plan, context) = (self.gather.input.clone(), self.context.clone());
                let request = FragmentRequest {
                    plan,
                    context,
                    view: self.view,
                    positions,
                    modify: None,
                    watched: self.watched,
                    in_background: false,
                    // It ends with the fragment that reads it.
                    time_left: None,
                };
                // A stream of this core holds a driver, and so, in turn, could hold one of these.
                self.stream = Some(boxed(self.tablet.fragments.start_nested(tablet, request)).await?);
            }
            let Some(stream) = &mut self.stream else { continue };
            match boxed(stream.next()).await? {
                Some(batch) => return Ok(Some(batch)),
                None => {
                    self.measured.add(stream.summary().measured);
                    self.stream = None;
                }
            }
        }
    }
}
