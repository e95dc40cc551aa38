//! The source of timestamps on a core.

use crate::{base::time::Timestamp, env::Env, txn::Sequencer};
use std::sync::Arc;

/// The node's sequencer, with this core's wall clock.
pub struct Clock {
    pub(super) sequencer: Arc<Sequencer>,
    pub(super) env: Env,
}

impl Clock {
    /// Allocates a timestamp, for example as a transaction's id.
    pub fn next(&self) -> Timestamp {
        self.sequencer.draw(self.env.wall_micros())
    }

    /// The last timestamp allocated: what a snapshot taken now would see.
    pub fn now(&self) -> Timestamp {
        self.sequencer.last()
    }

    /// The sequencer that all cores share.
    pub fn shared(&self) -> &Arc<Sequencer> {
        &self.sequencer
    }
}
