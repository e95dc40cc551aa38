//! The small side of a join, brought to a core that holds a part of the large side.
//!
//! The fragment reads it from all cores by itself, one after the other, before it reads anything else. These streams depend
//! on no others (what is brought holds nothing that is brought) and have places of their own, so cores never wait for each
//! other.

use super::{FragmentStream, owner::TabletContext, source::keyspace_of};
use crate::{
    base::{batch::Batch, boxed::boxed},
    error::{Error, Result},
    rpc::FragmentRequest,
    sql::{
        execute::Measurements,
        expr::Context,
        plan::{Gather, Node, Targets, table_of},
        routing::{self, Target},
    },
    txn::ReadView,
};
use std::sync::Arc;

/// See the module.
pub struct Brought {
    tablet: TabletContext,
    plan: Arc<Node>,
    context: Arc<Context>,
    view: ReadView,
    /// Those that were not asked yet, the next one last.
    targets: Vec<Target>,
    stream: Option<FragmentStream>,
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
        let table = table_of(&gather.input).ok_or_else(|| Error::internal("a fragment without a table"))?;
        let keyspace = keyspace_of(&tablet, table, &context)?;
        let mut targets = routing::targets(gather, &keyspace, &context)?;
        // Each begins with itself, so that not all of them ask the same one.
        let own = targets.partition_point(|target| target.tablet < tablet.id);
        targets.rotate_left(own);
        targets.reverse();
        let (plan, measured) = (gather.input.clone(), Measurements::default());
        Ok(Brought { tablet, plan, context, view, targets, stream: None, watched, measured })
    }

    /// What the fragments did, after the end.
    pub fn measured(self) -> Measurements {
        self.measured
    }

    /// The next rows; `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Batch>> {
        loop {
            if self.stream.is_none() {
                let Some(Target { tablet, positions }) = self.targets.pop() else { return Ok(None) };
                let (plan, context) = (self.plan.clone(), self.context.clone());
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
