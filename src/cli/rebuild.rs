//! `distdb partition rebuild`.

use super::{door::Door, show, table};
use crate::Result;
use clap::Args;
use serde_json::Value;

/// What `distdb partition rebuild --help` says first.
pub const LONG_ABOUT: &str = "\
Rebuild the tablets that have lost too many replicas, from the replicas that are left.

First run `distdb node replace` for each node whose data is lost. Only that makes a tablet lost, and it keeps the old data \
directory from joining again. Each tablet then continues from the survivor with the most recent log, and gets its other replicas \
back in the background.

With one of two Raft replicas left, no acknowledged write is lost. With one of three the latest writes may be, and a tablet without \
a survivor starts empty. Both need --accept-data-loss. A transaction that was committing on such a tablet may be rolled back in \
all its tables, although its client saw it commit. `distdb status` lists each one.

Most nodes of the cluster must be up. If they are lost, see `distdb recover`.";

/// The arguments of `partition rebuild`.
#[derive(Args)]
pub struct Rebuild {
    /// Number of the tablet [default: all that are lost]
    #[arg(value_name = "TABLET")]
    partition: Option<u32>,
    /// Show the tablets, their tables and what may be lost, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Rebuild even if acknowledged writes, or all rows of a tablet, are lost
    #[arg(long)]
    accept_data_loss: bool,
    /// Rebuild nothing, but remove the rolled-back transactions from `distdb status`
    #[arg(long, conflicts_with_all = ["partition", "dry_run", "accept_data_loss"])]
    dismiss_rollbacks: bool,
    #[command(flatten)]
    door: Door,
}

impl Rebuild {
    /// Sends the request, and prints a line for each tablet.
    pub fn run(self) -> Result<()> {
        if self.dismiss_rollbacks {
            self.door.command("/cluster/rebuild", &[("dismiss_rollbacks", "true")])?;
            show("the list of rolled-back transactions is empty now\n");
            return Ok(());
        }
        let (dry_run, accepts) = (self.dry_run.to_string(), self.accept_data_loss.to_string());
        let partition = self.partition.map(|number| number.to_string());
        let mut words = vec![("dry_run", dry_run.as_str()), ("accept_data_loss", accepts.as_str())];
        words.extend(partition.as_deref().map(|number| ("partition", number)));
        let answer = self.door.command("/cluster/rebuild", &words)?;
        show(&render(answer["partitions"].as_array().map_or(&[][..], Vec::as_slice), self.dry_run));
        Ok(())
    }
}

fn render(partitions: &[Value], is_dry_run: bool) -> String {
    if partitions.is_empty() {
        return "no tablet is lost; a node's replicas count as lost after `distdb node replace`\n".into();
    }
    let mut rows = vec![Vec::from(["tablet", "source", "lost", "state", "tables"].map(String::from))];
    for partition in partitions {
        let (source, lost) = match partition["source"].as_str() {
            Some(source) if partition["complete"] == true => (source, "nothing"),
            Some(source) => (source, "possibly the latest writes"),
            None => ("none", "all rows"),
        };
        let state = match partition["serving"] == true {
            true => "serving",
            false if is_dry_run => "planned",
            false => "starting",
        };
        let tables = Vec::from_iter(partition["tables"].as_array().into_iter().flatten().filter_map(Value::as_str));
        let tables = table::printable(&tables.join(", "));
        rows.push(vec![partition["partition"].to_string(), source.into(), lost.into(), state.into(), tables]);
    }
    let next = match partitions.iter().all(|partition| partition["complete"] == true) {
        _ if is_dry_run => "nothing was changed\n",
        true => "`distdb status` shows the replicas that are being added\n",
        false => {
            "indexes and foreign keys may not match the rows that are left: REINDEX the tables, and run `distdb verify`\n\
             `distdb status` lists the transactions that were rolled back\n"
        }
    };
    table::render(&rows, true) + next
}
