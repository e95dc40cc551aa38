//! What a run has given up. A node, replica or tablet that does not answer is waited for once, not for every page.

use super::{Finding, FindingKind};
use crate::{
    base::ids::{NodeId, Seat, TabletId},
    error::{Error, Result},
    rpc::Router,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// How often a page is tried again.
const RETRIES_MAX: u32 = 3;

/// See the module.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Gaps {
    /// Of the current page.
    failures: u32,
    nodes: BTreeSet<NodeId>,
    replicas: BTreeSet<(TabletId, NodeId)>,
    /// Those without a leader.
    pub tablets: BTreeSet<TabletId>,
    /// What the step has yet to report.
    #[serde(skip)]
    pub notes: Vec<Finding>,
}

impl Gaps {
    pub fn failures(&self) -> u32 {
        self.failures
    }

    pub fn reset_failures(&mut self) {
        self.failures = 0;
    }

    /// Counts a failure of the page. `silent` is the tablet whose leader has not answered, if that was the cause.
    pub fn may_retry(&mut self, silent: Option<TabletId>) -> bool {
        let may_retry = self.failures < RETRIES_MAX && silent.is_none_or(|tablet| !self.tablets.contains(&tablet));
        self.failures = self.failures.saturating_add(1);
        self.tablets.extend(silent.filter(|_| !may_retry));
        may_retry
    }

    pub fn has_replica(&self, tablet: TabletId, seat: Seat) -> bool {
        self.nodes.contains(&seat.node) || self.replicas.contains(&(tablet, seat.node))
    }

    /// Gives a replica's error back while the page can be tried again. Then the run goes on without the replica.
    pub fn give_up(&mut self, router: &Router, (tablet, seat): (TabletId, Seat), error: Error) -> Result<()> {
        if self.failures < RETRIES_MAX {
            return Err(error);
        }
        let message = if router.is_reachable(seat) {
            self.replicas.insert((tablet, seat.node));
            format!("its replica of tablet {tablet} was not compared: {}", error.message())
        } else {
            self.nodes.insert(seat.node);
            "it does not answer, so its replicas were not compared".to_owned()
        };
        let node = format!("node {}", router.topology().name_of(seat.node));
        self.notes.push(Finding::note(FindingKind::Unchecked, node, message));
        Ok(())
    }
}
