//! `distdb cert`: the certificates by which the nodes of a cluster know each other and their clients.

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
Create and check the certificates with which the nodes of a cluster authenticate each other.

Nodes communicate over QUIC with mutual TLS, and accept only peers whose certificate was signed by their own cluster's \
certificate authority (CA). The CA is a pair of files, created once. Anyone with its key can issue node certificates: keep \
ca.key safe, and off the database machines.

A client certificate lets a driver or router read and write all data over QUIC. It cannot act as a node.";

const EXAMPLES: &str = "\
Examples:
  distdb cert init --certs-dir certs --cluster main
  distdb cert node --certs-dir certs --node-id node1 --host db1.example --host 10.0.0.1
  distdb cert node --certs-dir certs --node-id node2 --host 10.0.0.2
  distdb cert check --certs-dir certs --node-id node1
  distdb cert client --certs-dir certs --name app
  distdb cert client --certs-dir certs --name router --host 10.0.0.9

Then copy ca.crt, node-ID.crt and node-ID.key, but not ca.key, to the machine of each node.
Existing files are never overwritten. To renew a certificate, move the old files away and create new
ones. A running node loads them within seconds, and warns from 30 days before a certificate expires.";

/// The arguments of `cert`.
#[derive(Args)]
#[command(after_help = EXAMPLES, disable_help_subcommand = true)]
pub struct Cert {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Create the certificate authority of a new cluster: ca.crt and ca.key
    Init {
        #[command(flatten)]
        folder: Folder,
        /// Name of the cluster: lower-case letters, digits, hyphens
        #[arg(long, value_name = "NAME", default_value = "distdb")]
        cluster: String,
        /// Validity period
        #[arg(long, value_name = "DAYS", default_value_t = 3650, value_parser = clap::value_parser!(u32).range(1..=36500))]
        days: u32,
    },
    /// Create the certificate of a node: node-ID.crt and node-ID.key
    Node {
        #[command(flatten)]
        folder: Folder,
        /// Name of the node, as given to `distdb start --node-id`
        #[arg(long, value_name = "ID")]
        node_id: String,
        /// Host name or IP address of the node; can be repeated
        #[arg(long, value_name = "HOST", required = true)]
        host: Vec<String>,
        /// Validity period. Apple's systems refuse a --tls-cert of 825 days or more
        #[arg(long, value_name = "DAYS", default_value_t = certificates::SERVER_DAYS, value_parser = clap::value_parser!(u32).range(1..=36500))]
        days: u32,
    },
    /// Create the certificate of a driver or router: client-NAME.crt and client-NAME.key
    Client {
        #[command(flatten)]
        folder: Folder,
        /// Name of the client: lower-case letters, digits, hyphens
        #[arg(long, value_name = "NAME", default_value = "client")]
        name: String,
        /// For a router: a host name or IP address at which clients reach it; can be repeated
        #[arg(long, value_name = "HOST")]
        host: Vec<String>,
        /// Validity period
        #[arg(long, value_name = "DAYS", default_value_t = 1825, value_parser = clap::value_parser!(u32).range(1..=36500))]
        days: u32,
    },
    /// Validate a node's certificate and show when it expires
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
    /// Directory of the certificates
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
                    "created the certificate authority of cluster {cluster}\n  {}  copy to every node\n  {}  secret: signs node certificates\n",
                    files.certificate.display(),
                    files.key.display()
                ));
            }
            Command::Node { folder, node_id, host, days } => {
                let (files, cluster) = certificates::create_node(&folder.path()?, &node_id, &host, days)?;
                show(&format!(
                    "created the certificate of node {node_id} of cluster {cluster}\n  {}\n  {}  secret: copy to this node only\n",
                    files.certificate.display(),
                    files.key.display()
                ));
            }
            Command::Client { folder, name, host, days } => {
                let (files, cluster) = certificates::create_client(&folder.path()?, &name, &host, days)?;
                show(&format!(
                    "created the certificate of client {name} of cluster {cluster}\n  {}\n  {}  secret: gives access to all data\n",
                    files.certificate.display(),
                    files.key.display()
                ));
            }
            Command::Check { folder, node_id } => {
                let (credentials, cluster) = certificates::load(&folder.path()?, &node_id)?;
                let now = wall_seconds();
                let day = certificates::last_day(&credentials, &node_id, now)?;
                show(&format!("valid for node {node_id} of cluster {cluster} until {day}\n"));
                if let Some(reminder) = certificates::reminder(&credentials, &node_id, now) {
                    show(&format!("{reminder}\n"));
                }
            }
        }
        Ok(())
    }
}
