//! `distdb job`: the progress of background jobs, and their cancellation.

use super::{
    door::{Door, jobs},
    endpoint::Endpoint,
    http, progress, show, table,
};
use crate::{Error, Result, base::sqlstate::SqlState};
use clap::{Args, Subcommand};
use indicatif::HumanDuration;
use serde_json::Value;
use std::time::Duration;

const EXAMPLES: &str = "\
Examples:
  distdb job list                         ids, bytes and time left
  distdb job cancel replica-65540-1       the replica stays where it was
  distdb job cancel node-4                the node stays in the cluster

Cancelling any job but a change of replication pauses automatic balancing for ten minutes, so that the cluster
does not start the same job again. Repairs and removals of nodes go on.
To slow jobs down instead: distdb setting set max-transfer-rate 8MiB";

/// The arguments of `job`.
#[derive(Args)]
#[command(after_help = EXAMPLES, disable_help_subcommand = true)]
pub struct Job {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Show the running jobs, with estimates of the bytes and the time left
    List {
        /// Print JSON instead of a table
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        door: Door,
    },
    /// Cancel a job; fails if it has ended or must go on
    Cancel {
        /// The id that `distdb job list` shows
        id: String,
        #[command(flatten)]
        door: Door,
    },
}

impl Job {
    /// Asks a node, and prints its answer.
    pub fn run(self) -> Result<()> {
        match self.command {
            Command::List { json: true, door } => show(&format!("{:#}\n", Value::from(list(door.address()?)?))),
            Command::List { door, .. } => show(&render(&list(door.address()?)?)),
            Command::Cancel { id, door } => {
                if !id.chars().all(|c| c.is_ascii_alphanumeric() || c == '-') {
                    return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, "this is not the id of a job")
                        .with_hint("`distdb job list` shows the ids, such as replica-65540-1."));
                }
                let cancelled = jobs(&door.command("/cluster/actions/cancel_job", &[("id", &id)])?);
                let cancelled = table::printable(cancelled.trim_end());
                show(&format!("{cancelled}\n"));
                if !id.starts_with("table-") {
                    show("Automatic balancing is paused for ten minutes.\n");
                }
            }
        }
        Ok(())
    }
}

fn list(address: &Endpoint) -> Result<Vec<Value>> {
    let answer = http::get(address, "/cluster/jobs")?;
    let body: Value = serde_json::from_str(&answer.body).unwrap_or_default();
    body["jobs"].as_array().cloned().ok_or_else(|| answer.error())
}

fn render(jobs: &[Value]) -> String {
    if jobs.is_empty() {
        return "No jobs are running.\n".into();
    }
    let mut rows =
        vec![["id", "job", "state", "copied", "left", "time left", "cancellable"].map(String::from).to_vec()];
    for job in jobs {
        let text = |key: &str| job[key].as_str().unwrap_or_default().to_owned();
        let bytes = |key: &str| job[key].as_u64().map(progress::bytes).unwrap_or_default();
        let time = job["seconds_left"].as_u64().map(|seconds| HumanDuration(Duration::from_secs(seconds)).to_string());
        let cancellable = if job["cancellable"] == true { "yes" } else { "no" };
        rows.push(vec![
            text("id"),
            text("job"),
            text("state"),
            bytes("bytes_done"),
            bytes("bytes_left"),
            time.unwrap_or_default(),
            cancellable.into(),
        ]);
    }
    table::render(&rows, true)
}
