//! `distdb router`: the routing tier of the key-value protocol.

use crate::{
    Error, Result,
    client::{self, DriverOptions},
    config::{self, NodeAddress},
    env::{shutdown, wall_seconds},
};
use clap::Args;
use std::path::PathBuf;

/// What `distdb router --help` says first.
pub const LONG_ABOUT: &str = "\
Serve the key-value protocol until Ctrl-C or SIGTERM, and pass each call to a node that serves its key.

Drivers connect to a router as to a node, and then talk to no other address. A router stores nothing, so several can \
run side by side: give drivers all their addresses. It needs a client certificate that is valid for its host.";

const EXAMPLES: &str = "\
Examples:
  distdb cert client --certs-dir certs --name router --host 127.0.0.1
  distdb router --certs-dir certs --nodes 127.0.0.1:5000,127.0.0.1:5032";

/// The arguments of `router`.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub struct Router {
    /// Comma-separated host:port list of some nodes; the router learns of the others
    #[arg(long, value_name = "ADDRESSES", default_value = "127.0.0.1:5000")]
    nodes: String,
    /// Directory with ca.crt, client-NAME.crt and client-NAME.key
    #[arg(long, value_name = "DIR")]
    certs_dir: PathBuf,
    /// Name of the router's certificate
    #[arg(long, value_name = "NAME", default_value = "router")]
    name: String,
    /// Host name or address to listen on, as in the certificate; 0.0.0.0 listens on all
    #[arg(long, value_name = "HOST", default_value = "127.0.0.1")]
    host: String,
    /// UDP port to listen on
    #[arg(long, value_name = "PORT", default_value_t = 7000, value_parser = clap::value_parser!(u16).range(1..))]
    port: u16,
    /// Spread the reads of all clients over the replicas of multi-leader and leader-follower namespaces
    #[arg(long)]
    load_balance_reads: bool,
    /// Log level: error, warn, info, debug, trace or off
    #[arg(long, value_name = "FILTER", default_value = "info")]
    log: String,
}

impl Router {
    /// Ends when the router has stopped.
    pub fn run(self) -> Result<()> {
        let mut options = DriverOptions::load(&self.nodes, config::expand_home(self.certs_dir)?, &self.name)?;
        options.load_balance_reads = self.load_balance_reads;
        let address = NodeAddress { host: self.host.clone(), port: self.port }.look_up()?;
        if !address.ip().is_unspecified() {
            options.credentials.check_host(&self.host, wall_seconds())?;
        }
        super::start_logging(&self.log)?;
        shutdown::install().map_err(|error| Error::io("cannot wait for signals", error))?;
        let router = client::Router::start(address, options)?;
        tracing::info!("routing: drivers connect to UDP {}", router.address());
        shutdown::wait();
        Ok(())
    }
}
