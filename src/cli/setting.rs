//! `distdb setting`: what holds for all nodes of a running cluster.

use super::{door::Door, http, show, table};
use crate::{
    Error, Result,
    base::{
        limits::{
            ANTI_ENTROPY_SECONDS, AUTO_SPLIT_BYTES, AUTO_SPLIT_OPS, OP_LOG_BYTES, SCRUB_BYTES_PER_SECOND, SLOT_BYTES,
            SLOT_RETENTION_SECONDS, SPLIT_BYTES,
        },
        sqlstate::SqlState,
    },
    config,
};
use clap::{Args, Subcommand, ValueEnum};
use indicatif::HumanBytes;
use serde_json::Value;

const EXAMPLES: &str = "\
Examples:
  distdb setting list
  distdb setting set max-transfer-rate 16MiB     also applies to transfers in progress
  distdb setting set replace-after 3600          before a node is taken down for an hour
  distdb setting set split-bytes 256MiB          partitions above this size are split
  distdb setting set hot-spot-interval 60        look for hot partitions every minute
  distdb setting set history-retention 3600      keep an hour for AS OF SYSTEM TIME
  distdb setting reset replace-after

Send the command to any node. The cluster stores these settings, and they override each node's startup options.";

/// The arguments of `setting`.
#[derive(Args)]
#[command(after_help = EXAMPLES, disable_help_subcommand = true)]
pub struct Setting {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Show all cluster settings
    List(Door),
    /// Change a setting on all nodes
    Set {
        name: Name,
        /// The value, written as for `distdb start`
        value: String,
        #[command(flatten)]
        door: Door,
    },
    /// Return to each node's startup option
    Reset {
        name: Name,
        #[command(flatten)]
        door: Door,
    },
}

#[derive(Clone, Copy, ValueEnum)]
enum Name {
    /// Bytes per second at which a node sends tablet snapshots
    MaxTransferRate,
    /// Seconds after which an unreachable node's replicas are rebuilt on other nodes
    ReplaceAfter,
    /// Size above which a partition is split in two [default: 1GiB]
    SplitBytes,
    /// Seconds between checks that split hot partitions and merge cold ones; `reset` turns them off [new nodes and clusters: 10]
    HotSpotInterval,
    /// Operations that a core keeps for multi-leader replicas that are behind [default: 1GiB]
    OpLogBytes,
    /// Free disk space that each node keeps for DROP and TRUNCATE; 0 turns that off [default: 128MiB per core]
    DiskReserve,
    /// Seconds between comparisons of multi-leader replicas [default: 86400]
    AntiEntropyInterval,
    /// Bytes per second at which a node verifies its files; 0 turns that off [default: 16MiB]
    ScrubRate,
    /// Seconds between two passes of the scrub [default: nine times the last pass, at least 20]
    ScrubInterval,
    /// Seconds of history kept for AS OF SYSTEM TIME and `backup --as-of` [default: 0]
    HistoryRetention,
    /// Size up to which an `auto` table or a global index stays in one partition [default: 8MiB]
    AutoSplitBytes,
    /// Operations per second from which a core gives away parts of `auto` tables; 0 also stops index conversions [default: 10000]
    AutoSplitOps,
    /// Seconds of lag after which a replication slot is invalidated [default: 86400]
    SlotRetention,
    /// Growth of a node's data after which a replication slot that has not read it is invalidated [default: 64GiB]
    SlotBytes,
}

impl Name {
    fn key(self) -> &'static str {
        match self {
            Name::MaxTransferRate => "max_transfer_rate",
            Name::ReplaceAfter => "replace_after",
            Name::SplitBytes => "split_bytes",
            Name::HotSpotInterval => "hot_spot_interval",
            Name::OpLogBytes => "op_log_bytes",
            Name::DiskReserve => "disk_reserve",
            Name::AntiEntropyInterval => "anti_entropy_interval",
            Name::ScrubRate => "scrub_rate",
            Name::HistoryRetention => "history_retention",
            Name::ScrubInterval => "scrub_interval",
            Name::AutoSplitBytes => "auto_split_bytes",
            Name::AutoSplitOps => "auto_split_ops",
            Name::SlotRetention => "slot_retention",
            Name::SlotBytes => "slot_bytes",
        }
    }

    /// The bytes or seconds that a text stands for.
    fn read(self, text: String) -> Result<u64> {
        let load = |text| config::load_some([(self.key(), Some(text))]);
        match self {
            Name::MaxTransferRate => Ok(load(text)?.max_transfer_rate),
            Name::ReplaceAfter => Ok(load(text)?.replace_after.as_secs()),
            Name::SplitBytes | Name::OpLogBytes | Name::SlotBytes => config::parse_bytes(&text).ok_or_else(|| {
                let message = format!("{} cannot be \"{text}\"", self.key().replace('_', "-"));
                let error = Error::new(SqlState::INVALID_PARAMETER_VALUE, message);
                error.with_hint("Give a size of at least 1MiB, for example 256MiB.")
            }),
            Name::AutoSplitBytes => config::parse_bytes(&text).ok_or_else(|| {
                Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("auto-split-bytes cannot be \"{text}\""))
                    .with_hint("Give a size, for example 8MiB.")
            }),
            Name::AutoSplitOps => text.parse().map_err(|_| {
                Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("auto-split-ops cannot be \"{text}\""))
                    .with_hint("Give operations per second, or 0 to place tables by their size alone.")
            }),
            Name::DiskReserve => config::parse_bytes(&text).ok_or_else(|| {
                Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("disk-reserve cannot be \"{text}\""))
                    .with_hint("Give a size, for example 2GiB, or 0 to keep no reserve.")
            }),
            Name::ScrubRate => config::parse_bytes(&text).ok_or_else(|| {
                Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("scrub-rate cannot be \"{text}\""))
                    .with_hint("Give bytes per second, for example 16MiB, or 0 to turn the scrub off.")
            }),
            Name::AntiEntropyInterval | Name::ScrubInterval | Name::HistoryRetention | Name::SlotRetention => {
                text.parse().map_err(|_| {
                    let message = format!("{} cannot be \"{text}\"", self.key().replace('_', "-"));
                    Error::new(SqlState::INVALID_PARAMETER_VALUE, message).with_hint("Give a number of seconds.")
                })
            }
            Name::HotSpotInterval => text.parse().map_err(|_| {
                Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("hot-spot-interval cannot be \"{text}\""))
                    .with_hint(
                        "Give a number of seconds. `distdb setting reset hot-spot-interval` turns the checks off.",
                    )
            }),
        }
    }

    /// Its line among all settings.
    fn line(self, settings: &Value) -> String {
        let value = match (self, settings[self.key()].as_u64()) {
            (Name::SplitBytes, bytes) => HumanBytes(bytes.unwrap_or(SPLIT_BYTES)).to_string(),
            (Name::AutoSplitBytes, bytes) => HumanBytes(bytes.unwrap_or(AUTO_SPLIT_BYTES)).to_string(),
            (Name::AutoSplitOps, Some(0)) => "off".into(),
            (Name::AutoSplitOps, ops) => format!("{}/s", ops.unwrap_or(AUTO_SPLIT_OPS)),
            (Name::OpLogBytes, bytes) => HumanBytes(bytes.unwrap_or(OP_LOG_BYTES)).to_string(),
            (Name::DiskReserve, Some(bytes)) => HumanBytes(bytes).to_string(),
            (Name::DiskReserve, None) => "128 MiB per core, at most a quarter of the disk".into(),
            (Name::AntiEntropyInterval, seconds) => {
                format!("{} s", seconds.unwrap_or(ANTI_ENTROPY_SECONDS))
            }
            (Name::HotSpotInterval, None) | (Name::ScrubRate, Some(0)) => "off".into(),
            (Name::HistoryRetention, seconds) => format!("{} s", seconds.unwrap_or(0)),
            (Name::SlotRetention, seconds) => format!("{} s", seconds.unwrap_or(SLOT_RETENTION_SECONDS)),
            (Name::SlotBytes, bytes) => HumanBytes(bytes.unwrap_or(SLOT_BYTES)).to_string(),
            (Name::ScrubRate, bytes) => format!("{}/s", HumanBytes(bytes.unwrap_or(SCRUB_BYTES_PER_SECOND))),
            (Name::ScrubInterval, None) => "nine times the last pass, at least 20 s".into(),
            (_, None) => "not set: each node uses its startup option".into(),
            (Name::MaxTransferRate, Some(bytes)) => format!("{}/s", HumanBytes(bytes)),
            (Name::ReplaceAfter | Name::HotSpotInterval | Name::ScrubInterval, Some(seconds)) => format!("{seconds} s"),
        };
        line(&self.key().replace('_', "-"), &value)
    }
}

/// Names have a fixed width, so that a new setting does not shift the lines that scripts match.
fn line(name: &str, value: &str) -> String {
    format!("{name:<17}  {}\n", table::printable(value))
}

impl Setting {
    /// Asks, and shows all settings as they are then.
    pub fn run(self) -> Result<()> {
        let answer = match self.command {
            Command::List(door) => {
                serde_json::from_str(&http::get(door.address()?, "/cluster")?.body).unwrap_or_default()
            }
            Command::Set { name, value, door } => {
                door.command("/cluster/set", &[("name", name.key()), ("value", &name.read(value)?.to_string())])?
            }
            Command::Reset { name, door } => door.command("/cluster/reset", &[("name", name.key())])?,
        };
        let settings = &answer["settings"];
        let reads = settings["reads"].as_str().ok_or_else(|| {
            Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, "this node is not serving yet")
                .with_hint("`distdb status` says what it is waiting for.")
        })?;
        let lines: String = Name::value_variants().iter().map(|name| name.line(settings)).collect();
        show(&(lines + &line("reads", &format!("{reads}, fixed at bootstrap"))));
        Ok(())
    }
}
