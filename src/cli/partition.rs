//! `distdb partition`: where copies of partitions are, and how many partitions there are, by hand.

use super::{
    door::{Door, jobs},
    rebuild, show,
};
use crate::Result;
use clap::{Args, Subcommand};

const EXAMPLES: &str = "\
Examples:
  distdb partition move 65540 --from node1/0 --to node4/1     to another node
  distdb partition move 65540 --from node1/0 --to node1/1     to another core of the same node
  distdb partition split 65540                                into two halves, online
  distdb partition merge 65541 --into 65540                   the reverse
  distdb partition rebuild --dry-run                          after a node was lost: what can be rebuilt

http://127.0.0.1:8000/cluster lists all tablets and replicas. The cluster rebalances automatically and may
move other replicas in response. It splits tablets until it has about four per core, and merges them when
it has more than eight per core.

These commands act on tablets, which hold parts of many tables. To split or move one table, see
docs/partitioning.md.";

/// The arguments of `partition`.
#[derive(Args)]
#[command(after_help = EXAMPLES, disable_help_subcommand = true)]
pub struct Partition {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Move a replica to another core; runs in the background
    Move {
        /// Number of the tablet
        #[arg(value_name = "TABLET")]
        partition: u32,
        /// Current location of the replica, such as node1/0
        #[arg(long, value_name = "NODE/CORE")]
        from: String,
        /// New location of the replica
        #[arg(long, value_name = "NODE/CORE")]
        to: String,
        #[command(flatten)]
        door: Door,
    },
    /// Merge a tablet into another; runs in the background
    Merge {
        /// Number of the tablet that will be empty
        #[arg(value_name = "TABLET")]
        partition: u32,
        /// Number of the tablet that receives the rows
        #[arg(long, value_name = "TABLET")]
        into: u32,
        #[command(flatten)]
        door: Door,
    },
    /// Rebuild tablets that have lost too many replicas
    #[command(long_about = rebuild::LONG_ABOUT)]
    Rebuild(rebuild::Rebuild),
    /// Split a tablet in two; runs in the background
    Split {
        /// Number of the tablet
        #[arg(value_name = "TABLET")]
        partition: u32,
        #[command(flatten)]
        door: Door,
    },
}

impl Partition {
    /// Asks, and says what has begun.
    pub fn run(self) -> Result<()> {
        let answer =
            match self.command {
                Command::Move { partition, from, to, door } => door
                    .command("/cluster/move", &[("partition", &partition.to_string()), ("from", &from), ("to", &to)])?,
                Command::Merge { partition, into, door } => door
                    .command("/cluster/merge", &[("partition", &partition.to_string()), ("into", &into.to_string())])?,
                Command::Rebuild(rebuild) => return rebuild.run(),
                Command::Split { partition, door } => {
                    door.command("/cluster/split", &[("partition", &partition.to_string())])?
                }
            };
        show(&jobs(&answer));
        Ok(())
    }
}
