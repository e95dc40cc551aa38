//! `distdb cert`: the certificates by which the nodes of a cluster know each other.

use super::show;
use crate::{
    Result,
    config::{self, certificates},
    env::wall_seconds,
};
use clap::{Args, Subcommand};
use std::path::PathBuf;

/// What `distdb cert --help` says first.
pub const LONG_ABOUT: &str = "\
Make and check the certificates by which the nodes of a cluster know each other.

Nodes talk to each other over QUIC with mutual TLS: each shows a certificate, and talks only to nodes whose \
certificate was signed by the authority of its own cluster. The authority is a pair of files, made once. With its key \
anybody can add nodes to the cluster: keep ca.key off the machines that serve, and safe.";

const EXAMPLES: &str = "\
Examples:
  distdb cert init --certs-dir certs --cluster main
  distdb cert node --certs-dir certs --node-id node1 --host db1.example --host 10.0.0.1
  distdb cert node --certs-dir certs --node-id node2 --host 10.0.0.2
  distdb cert check --certs-dir certs --node-id node1

Then copy ca.crt, node-ID.crt and node-ID.key, but not ca.key, to the machine of each node.
Existing files are never overwritten. To renew a certificate, move its old files away first, and
restart the node with the new ones. From thirty days before its end the node's log says so every day.";

/// The arguments of `cert`.
#[derive(Args)]
#[command(after_help = EXAMPLES, disable_help_subcommand = true)]
pub struct Cert {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Make the authority of a new cluster: ca.crt and ca.key
    Init {
        #[command(flatten)]
        folder: Folder,
        /// Name of the cluster: lower-case letters, digits, hyphens
        #[arg(long, value_name = "NAME", default_value = "distdb")]
        cluster: String,
        /// How long it holds
        #[arg(long, value_name = "DAYS", default_value_t = 3650, value_parser = clap::value_parser!(u32).range(1..=36500))]
        days: u32,
    },
    /// Make the certificate of a node: node-ID.crt and node-ID.key
    Node {
        #[command(flatten)]
        folder: Folder,
        /// Name of the node, as its setting node_id has it
        #[arg(long, value_name = "ID")]
        node_id: String,
        /// Name or address of its machine; may be given more than once
        #[arg(long, value_name = "HOST", required = true)]
        host: Vec<String>,
        /// How long it holds
        #[arg(long, value_name = "DAYS", default_value_t = 1825, value_parser = clap::value_parser!(u32).range(1..=36500))]
        days: u32,
    },
    /// Read a node's files as other nodes would, and say what is wrong with them, or until when they hold
    Check {
        #[command(flatten)]
        folder: Folder,
        /// Name of the node
        #[arg(long, value_name = "ID")]
        node_id: String,
    },
}

#[derive(Args)]
struct Folder {
    /// Folder of the certificates
    #[arg(long, value_name = "DIR")]
    certs_dir: PathBuf,
}

impl Folder {
    fn path(self) -> Result<PathBuf> {
        config::expand_home(self.certs_dir)
    }
}

impl Cert {
    /// Makes, or reads, and says what.
    pub fn run(self) -> Result<()> {
        match self.command {
            Command::Init { folder, cluster, days } => {
                let files = certificates::create_authority(&folder.path()?, &cluster, days)?;
                show(&format!(
                    "made the authority of cluster {cluster}\n  {}  for every node\n  {}  secret: with it nodes are added\n",
                    files.certificate.display(),
                    files.key.display()
                ));
            }
            Command::Node { folder, node_id, host, days } => {
                let (files, cluster) = certificates::create_node(&folder.path()?, &node_id, &host, days)?;
                show(&format!(
                    "made the certificate of node {node_id} of cluster {cluster}\n  {}\n  {}  secret: for this node alone\n",
                    files.certificate.display(),
                    files.key.display()
                ));
            }
            Command::Check { folder, node_id } => {
                let (credentials, cluster) = certificates::load(&folder.path()?, &node_id)?;
                let now = wall_seconds();
                let day = certificates::last_day(&credentials, &node_id, now)?;
                show(&format!("fit for node {node_id} of cluster {cluster} until {day}\n"));
                if let Some(reminder) = certificates::reminder(&credentials, &node_id, now) {
                    show(&format!("{reminder}\n"));
                }
            }
        }
        Ok(())
    }
}
