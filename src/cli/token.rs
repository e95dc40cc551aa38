//! `distdb token`: what a new node shows to become a member of a cluster.

use super::{door::Door, show};
use crate::Result;
use clap::{Args, Subcommand};

const EXAMPLES: &str = "\
Example: a fourth node for the cluster of node1
  distdb cert node --certs-dir certs --node-id node4 --host 10.0.0.4
  distdb token create --http-port 8000
  distdb start --node-id node4 --host 10.0.0.4 --certs-dir certs --join 10.0.0.1:5000 --token TOKEN";

/// The arguments of `token`.
#[derive(Args)]
#[command(after_help = EXAMPLES, disable_help_subcommand = true)]
pub struct Token {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Create a token that lets one node join; it expires after 24 hours
    Create {
        #[command(flatten)]
        door: Door,
    },
}

impl Token {
    /// Prints the token, and nothing else.
    pub fn run(self) -> Result<()> {
        let Command::Create { door } = self.command;
        let answer = door.command("/cluster/token", &[])?;
        show(&format!("{}\n", answer["token"].as_str().unwrap_or_default()));
        Ok(())
    }
}
