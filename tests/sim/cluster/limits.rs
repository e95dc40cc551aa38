//! Limits and time-outs that a run draws from its seed.
//!
//! With their real values a run would take hours to fill a queue or to outlast a time-out, and the code behind them would never run.

use distdb::{base::generate::Random, cluster::Settings, shard};
use std::time::Duration;

/// What differs from the usual values in one run. The default changes nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct Limits {
    /// The entries in each of a tablet's lists of aborted transactions.
    pub aborts_remembered: Option<usize>,
    /// How long a transaction may be idle on a tablet.
    pub idle: Option<Duration>,
    /// How long a prepared transaction waits for its coordinator.
    pub in_doubt: Option<Duration>,
    /// The bytes that a transaction buffers before it spills.
    pub buffer_bytes: Option<usize>,
    /// The seconds of silence after which a node's replicas are rebuilt on other nodes.
    pub replace_after: Option<u64>,
    /// The bytes of operations that are kept for multi-leader replicas that are behind.
    pub op_log_bytes: Option<u64>,
}

impl Limits {
    /// Makes each limit tiny in two runs of three.
    pub fn draw(random: &mut Random) -> Limits {
        let mut one_of = |choices: [u64; 2]| choices.get(random.below(3) as usize).copied();
        Limits {
            aborts_remembered: one_of([1, 2]).map(|entries| entries as usize),
            idle: one_of([1000, 3000]).map(Duration::from_millis),
            in_doubt: one_of([100, 1000]).map(Duration::from_millis),
            buffer_bytes: one_of([256, 2048]).map(|bytes| bytes as usize),
            replace_after: one_of([3, 8]),
            op_log_bytes: one_of([4 << 10, 64 << 10]),
        }
    }

    /// Applies those that a core is started with.
    pub fn apply(&self, options: &mut shard::Options) {
        let options = &mut options.transactions;
        options.aborts_remembered_max = self.aborts_remembered.unwrap_or(options.aborts_remembered_max);
        options.idle_max = self.idle.unwrap_or(options.idle_max);
        options.in_doubt_after = self.in_doubt.unwrap_or(options.in_doubt_after);
        options.buffer_bytes_max = self.buffer_bytes.unwrap_or(options.buffer_bytes_max);
        if self.buffer_bytes.is_some() {
            // Nearly every transaction spills, so a move would wait to the end of the run.
            options.large_writers_wait = Duration::from_secs(1);
        }
    }

    /// Applies those that are settings of the cluster.
    pub fn settings(&self, usual: Settings) -> Settings {
        Settings {
            replace_after: self.replace_after.or(usual.replace_after),
            op_log_bytes: self.op_log_bytes.or(usual.op_log_bytes),
            ..usual
        }
    }
}
