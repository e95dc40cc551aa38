//! `distdb node`: nodes of a cluster come and go.

use super::{
    door::{Door, jobs},
    show,
};
use crate::Result;
use clap::{Args, Subcommand};

const EXAMPLES: &str = "\
Examples:
  distdb node remove node4                    its replicas move to the other nodes, then it stops
  distdb node remove node1 --http-port 8001   sent to another node: node1 may be down
  distdb status                               shows the progress

To add a node, use `distdb start --join`; see `distdb token --help`.";

/// The arguments of `node`.
#[derive(Args)]
#[command(after_help = EXAMPLES, disable_help_subcommand = true)]
pub struct Node {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Move a node's replicas to the other nodes and remove it; runs in the background
    Remove {
        /// Name of the node
        name: String,
        #[command(flatten)]
        door: Door,
    },
}

impl Node {
    /// Asks, and says what has begun.
    pub fn run(self) -> Result<()> {
        let Command::Remove { name, door } = self.command;
        let answer = door.command("/cluster/remove", &[("node", &name)])?;
        show(&jobs(&answer));
        Ok(())
    }
}
