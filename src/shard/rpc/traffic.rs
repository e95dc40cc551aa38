//! Counts the calls and messages of a core. Divided by the statements that it ran, they show what a statement costs without
//! timing it.

use crate::observe::metrics::{Counter, ShardRegistry};

/// The counters of one core. Clones share them.
#[derive(Clone, Default)]
pub struct Traffic {
    /// Calls of tablets, wherever they are served. A retry by the leader search is not counted again.
    pub tablet_calls: Counter,
    /// The tablet calls that ask the timestamp oracle for an epoch.
    pub oracle_calls: Counter,
    /// Calls and fragments sent to another core of this node.
    pub core_requests: Counter,
    /// Everything put into a queue of another core: requests, replies, batches, credit and Raft messages.
    pub core_messages: Counter,
    /// Rows and index entries that scans have read on this core, before their filters.
    pub scanned_rows: Counter,
    /// Lookups and scanned versions that tablets have spent on the change streams of this core.
    pub change_steps: Counter,
}

impl Traffic {
    /// Shows the counters among the core's metrics.
    pub fn expose(&self, registry: &ShardRegistry) {
        registry.expose("distdb_tablet_calls", "Calls of tablets on any core or node", &self.tablet_calls);
        registry.expose("distdb_oracle_calls", "Requests for an epoch to the timestamp oracle", &self.oracle_calls);
        registry.expose("distdb_core_requests", "Calls and fragments sent to other cores", &self.core_requests);
        registry.expose("distdb_core_messages", "Messages of any kind sent to other cores", &self.core_messages);
        registry.expose("distdb_scanned_rows", "Rows and index entries read by scans", &self.scanned_rows);
        registry.expose("distdb_change_steps", "Lookups and scanned versions of change streams", &self.change_steps);
    }
}
