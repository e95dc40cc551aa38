//! What holds for all nodes of a cluster. It is part of the [`Topology`](super::Topology), so it is changed once, and every node
//! hears of it.

use crate::{
    base::{
        limits::{
            ANTI_ENTROPY_SECONDS, AUTO_SPLIT_BYTES, AUTO_SPLIT_BYTES_MIN, AUTO_SPLIT_OPS, OP_LOG_BYTES,
            REPLACE_AFTER_SECONDS, SCRUB_BYTES_PER_SECOND, SLOT_BYTES, SLOT_RETENTION_SECONDS, SPLIT_BYTES,
            SPLIT_BYTES_MIN, TABLETS_PER_CORE, TRANSFER_BYTES_PER_SECOND_MIN,
        },
        sqlstate::SqlState,
    },
    error::{Error, Result},
};
use serde::{Deserialize, Serialize};

/// What `hot_spot_interval` may be.
const HOT_SPOT_INTERVAL_SECONDS: std::ops::RangeInclusive<u64> = 1..=86_400;

/// The default reserve has room for a log segment, a flush and the rewrite of an SSTable on each core.
const DISK_RESERVE_BYTES_PER_CORE: u64 = 128 << 20;

/// What `history_retention` may be: up to 30 days.
const HISTORY_RETENTION_SECONDS: std::ops::RangeInclusive<u64> = 0..=30 * 86_400;

/// How a leader makes sure that it still is one, before it answers a read. It never changes: a lease holds only if all replicas
/// keep to it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Reads {
    /// By a round of messages (read index; Ongaro's thesis, 6.4). Clocks do not matter.
    #[default]
    Quorum,
    /// By a majority's promise to elect nobody else for a while (6.4.1). Monotonic clocks must run at the same rate, within a
    /// tenth, also while a machine is suspended.
    Lease,
}

/// See the module. Where one is `None`, each node goes by what it was started with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Settings {
    /// Bytes a second at which a node sends whole partitions, all its cores together.
    pub max_transfer_rate: Option<u64>,
    /// Seconds of silence after which a node's copies are made anew on others.
    pub replace_after: Option<u64>,
    /// The size above which a partition is split; `None` is [`SPLIT_BYTES`].
    pub split_bytes: Option<u64>,
    /// The size up to which a partition of an `auto` keyspace is not split for its size; `None` is 8 MiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auto_split_bytes: Option<u64>,
    /// The operations a second from which a core gives such partitions away; `None` is 10,000. With 0, load decides nothing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auto_split_ops: Option<u64>,
    /// Seconds for which Raft tables can be read as of a past time; `None` is 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub history_retention: Option<u64>,
    /// Counts the times that history has begun anew. Earlier generations may have been collected.
    #[serde(skip_serializing_if = "crate::base::modes::is_default")]
    pub history_generation: u64,
    /// Seconds that a replication slot may lag; `None` is a day.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slot_retention: Option<u64>,
    /// Bytes by which a node's data may grow after a slot's position; `None` is 64 GiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slot_bytes: Option<u64>,
    #[serde(skip_serializing_if = "crate::base::modes::is_default")]
    pub slots: super::slots::SlotHold,
    /// Seconds between two checks for hot and cold partitions; `None` turns them off.
    pub hot_spot_interval: Option<u64>,
    /// Until when balancing is paused after a cancelled job, in seconds since the Unix epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub balancing_paused_until: Option<u64>,
    /// The bytes of operations that a core keeps for multi-leader replicas that are behind; `None` is 1 GiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub op_log_bytes: Option<u64>,
    /// The free bytes of a node's file systems that rows may not take; `None` depends on its cores.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_reserve: Option<u64>,
    /// Seconds between two comparisons of a multi-leader replica with each peer; `None` is a day.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub anti_entropy_interval: Option<u64>,
    /// Bytes a second at which a node's scrub reads; 0 turns it off, and `None` is 16 MiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scrub_rate: Option<u64>,
    /// Seconds between two passes of the scrub; `None` depends on how long a pass takes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scrub_interval: Option<u64>,
    pub reads: Reads,
    /// Tablets are split until there are so many for each core. Only small simulated clusters have another number.
    pub tablets_per_core: usize,
    /// The cluster began with one tablet for each core, and needs no more while it has as many cores as then.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub starts_compact: bool,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            max_transfer_rate: None,
            replace_after: None,
            split_bytes: None,
            auto_split_bytes: None,
            auto_split_ops: None,
            history_retention: None,
            history_generation: 0,
            slot_retention: None,
            slot_bytes: None,
            slots: Default::default(),
            hot_spot_interval: None,
            balancing_paused_until: None,
            op_log_bytes: None,
            disk_reserve: None,
            anti_entropy_interval: None,
            scrub_rate: None,
            scrub_interval: None,
            reads: Reads::default(),
            tablets_per_core: TABLETS_PER_CORE,
            starts_compact: false,
        }
    }
}

impl Settings {
    /// The size above which a partition is split.
    pub fn split_bytes(&self) -> u64 {
        self.split_bytes.unwrap_or(SPLIT_BYTES)
    }

    /// The size up to which a partition of an `auto` keyspace stays whole, unless `split_bytes` is less.
    pub fn auto_split_bytes(&self) -> u64 {
        self.auto_split_bytes.unwrap_or(AUTO_SPLIT_BYTES)
    }

    /// The operations a second from which a core gives such partitions away, or 0.
    pub fn auto_split_ops(&self) -> u64 {
        self.auto_split_ops.unwrap_or(AUTO_SPLIT_OPS)
    }

    /// For how long history is kept.
    pub fn history_retention(&self) -> std::time::Duration {
        std::time::Duration::from_secs(self.history_retention.unwrap_or(0))
    }

    /// The generation of the history that is kept, if any is.
    pub fn history(&self) -> Option<u64> {
        (!self.history_retention().is_zero()).then_some(self.history_generation)
    }

    /// Gives up the history so far, because a part of it is lost.
    pub fn restart_history(&mut self) {
        self.history_generation += u64::from(self.history().is_some());
    }

    /// How far a replication slot may lag.
    pub fn slot_retention(&self) -> std::time::Duration {
        std::time::Duration::from_secs(self.slot_retention.unwrap_or(SLOT_RETENTION_SECONDS))
    }

    /// By how much a node's data may grow after a slot's position.
    pub fn slot_bytes(&self) -> u64 {
        self.slot_bytes.unwrap_or(SLOT_BYTES)
    }

    /// The quota of a core's op logs.
    pub fn op_log_bytes(&self) -> u64 {
        self.op_log_bytes.unwrap_or(OP_LOG_BYTES)
    }

    /// The reserve of a node on a file system of this size.
    pub fn disk_reserve(&self, cores: usize, size_bytes: u64) -> u64 {
        self.disk_reserve.unwrap_or((DISK_RESERVE_BYTES_PER_CORE * cores as u64).min(size_bytes / 4))
    }

    /// The time between two rounds of anti-entropy.
    pub fn anti_entropy_interval(&self) -> std::time::Duration {
        std::time::Duration::from_secs(self.anti_entropy_interval.unwrap_or(ANTI_ENTROPY_SECONDS))
    }

    /// Bytes a second at which a node's scrub reads.
    pub fn scrub_rate(&self) -> u64 {
        self.scrub_rate.unwrap_or(SCRUB_BYTES_PER_SECOND)
    }

    /// Changes one by its name; fails with 22023 if there is none that can be changed, or the value makes no sense.
    pub(super) fn set(&mut self, name: &str, value: Option<u64>) -> Result<()> {
        let refused = |message: String| Error::new(SqlState::INVALID_PARAMETER_VALUE, message);
        let had_history = self.history().is_some();
        let (setting, allowed) = match name {
            "history_retention" => (&mut self.history_retention, HISTORY_RETENTION_SECONDS),
            "slot_retention" => (&mut self.slot_retention, 1..=*HISTORY_RETENTION_SECONDS.end()),
            "slot_bytes" => (&mut self.slot_bytes, 1 << 20..=i64::MAX as u64),
            "max_transfer_rate" => (&mut self.max_transfer_rate, TRANSFER_BYTES_PER_SECOND_MIN..=u64::MAX),
            "replace_after" => (&mut self.replace_after, REPLACE_AFTER_SECONDS),
            "split_bytes" => (&mut self.split_bytes, SPLIT_BYTES_MIN..=u64::MAX),
            "auto_split_bytes" => (&mut self.auto_split_bytes, AUTO_SPLIT_BYTES_MIN..=u64::MAX),
            "auto_split_ops" => (&mut self.auto_split_ops, 0..=u64::MAX),
            "hot_spot_interval" => (&mut self.hot_spot_interval, HOT_SPOT_INTERVAL_SECONDS),
            "op_log_bytes" => (&mut self.op_log_bytes, 1 << 20..=u64::MAX),
            "disk_reserve" => (&mut self.disk_reserve, 0..=i64::MAX as u64),
            "anti_entropy_interval" => (&mut self.anti_entropy_interval, 1..=365 * 86_400),
            "scrub_rate" => (&mut self.scrub_rate, 0..=u64::MAX),
            "scrub_interval" => (&mut self.scrub_interval, 1..=365 * 86_400),
            _ => {
                let error = refused(format!("\"{name}\" is no setting that can be changed"));
                return Err(error.with_hint(
                    "These are max_transfer_rate, replace_after, split_bytes, hot_spot_interval, op_log_bytes, \
                     disk_reserve, anti_entropy_interval, history_retention, scrub_rate, scrub_interval, \
                     slot_retention, slot_bytes, auto_split_bytes and auto_split_ops.",
                ));
            }
        };
        if let Some(value) = value.filter(|value| !allowed.contains(value)) {
            let hint = format!("Give a number from {} to {}.", allowed.start(), allowed.end());
            return Err(refused(format!("{name} cannot be {value}")).with_hint(hint));
        }
        *setting = value;
        if !had_history {
            self.restart_history();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_makes_no_sense_changes_nothing() {
        let mut settings = Settings::default();
        settings.set("replace_after", Some(60)).unwrap();
        for (name, value) in [("replace_after", 0), ("replace_after", u64::MAX), ("max_transfer_rate", 1), ("reads", 1)]
        {
            assert_eq!(settings.set(name, Some(value)).unwrap_err().state(), SqlState::INVALID_PARAMETER_VALUE);
        }
        assert_eq!(settings, Settings { replace_after: Some(60), ..Settings::default() });
        settings.set("replace_after", None).unwrap();
        assert_eq!(settings, Settings::default());
    }
}
