//! `distdb stop`: stops a running node and waits until it has stopped.

#![cfg_attr(not(test), expect(clippy::disallowed_methods, reason = "limits the wait for the node"))]

use super::{door::Door, endpoint::Endpoint, http, show};
use crate::{Error, Result, base::sqlstate::SqlState, env::shutdown};
use clap::Args;
use serde_json::Value;
use std::time::{Duration, Instant};

/// What `distdb stop --help` says first.
pub const LONG_ABOUT: &str = "\
Stop a running node as SIGTERM does, and wait until it has stopped.

Clients get 5 seconds to finish their transactions. The node stays a member of its cluster and catches up when it is started \
again; `distdb node remove` takes it out for good.";

const POLL_EVERY: Duration = Duration::from_millis(20);
/// How long the process may outlive the node's listener. One that embeds the node does not end with it.
const EXIT_MAX: Duration = Duration::from_secs(2);

/// The arguments of `stop`.
#[derive(Args)]
pub struct Stop {
    /// Seconds to wait for the node to stop
    #[arg(long, value_name = "SECONDS", default_value_t = 120)]
    timeout: u32,
    #[command(flatten)]
    door: Door,
}

impl Stop {
    pub fn run(self) -> Result<()> {
        let address = self.door.address()?;
        let node = http::post(address, "/stop")?;
        let name = node["node_id"].as_str().unwrap_or("the node");
        if !wait_until(Duration::from_secs(self.timeout.into()), || !is_serving(address, &node)) {
            let message = format!("{name} is still stopping after {} seconds", self.timeout);
            return Err(Error::new(SqlState::QUERY_CANCELED, message).with_hint("Its log says what it is waiting for."));
        }
        // The process releases its data directory last, and the next command may start a node on it.
        if let Some(process) = node["process_id"].as_u64().filter(|_| address.is_local) {
            wait_until(EXIT_MAX, || shutdown::has_ended(process));
        }
        show(&format!("{name} has stopped\n"));
        Ok(())
    }
}

/// Whether the process that has accepted the command still listens. A supervisor may already have started another.
fn is_serving(address: &Endpoint, node: &Value) -> bool {
    match http::get(address, "/health") {
        Ok(answer) => {
            // A node that cannot check passwords any more leaves out the process.
            let is_same = |now: Value| now["process_id"].is_null() || now["process_id"] == node["process_id"];
            serde_json::from_str(&answer.body).is_ok_and(is_same)
        }
        Err(_) => http::is_listening(address),
    }
}

/// Whether the condition came true in time.
fn wait_until(time: Duration, is_true: impl Fn() -> bool) -> bool {
    let began = Instant::now();
    while !is_true() {
        if began.elapsed() >= time {
            return false;
        }
        shutdown::pause(POLL_EVERY);
    }
    true
}
