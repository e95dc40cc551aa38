//! `distdb verify`: has a running node check indexes, constraints and replicas, and prints what it finds.

use super::{complain, door::Door, endpoint::Endpoint, http, progress::counting_bar, show, table::printable};
use crate::{Error, Result, base::sqlstate::SqlState};
use clap::Args;
use serde::Deserialize;
use serde_json::{Value, json};
use std::{collections::BTreeSet, process::ExitCode};

/// What `distdb verify --help` says first.
pub const LONG_ABOUT: &str = "\
Check that the data of a running node or cluster is consistent, and name each bad key.

  Indexes       every row has its entries, with the right INCLUDE values, and every entry has its row
  Constraints   NOT NULL, CHECK, domains, primary and unique keys, foreign keys
  Replicas      all replicas of a tablet have the same rows, in every replication mode

It checks every table of every database through any one node, and needs an administrator's credentials if the node has passwords. \
It takes no locks and changes no rows. Clients may go on writing: their writes cause no findings. It reads all rows and index \
entries on every replica, so run it when the cluster has capacity to spare.

`distdb scrub` checks the files instead: their checksums and their structure.";

const EXAMPLES: &str = "\
Examples:
  distdb verify                                      everything
  distdb verify --database shop                      one database
  distdb verify --database shop --table app.orders   one table
  distdb verify --http-port 18000 > findings.txt

To repair:
  missing entry, stray entry, wrong entry    REINDEX INDEX name
  unique                                     change or delete all but one of the rows, then REINDEX
  not null, check, foreign key, bad row      change or delete the row; for a generated column, SET it to DEFAULT
  replica                                    if it lacks a write: POST /cluster/actions/anti_entropy; else replace its node

Exit status 0: all is consistent. 1: faults were found, or the command failed. 3: no faults were found, but something could not be \
checked, such as the replicas on a node that is down.";

/// The exit status of a run that has found no fault, but is incomplete.
pub(super) const INCOMPLETE: u8 = 3;
/// How often a step is sent while the cluster cannot serve it. The node waits for leaders by itself.
const TRIES_MAX: u32 = 3;
/// The notes that are remembered, so that each is printed once.
const NOTES_MAX: usize = 10_000;

/// The arguments of `verify`.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub struct Verify {
    /// Check only this database [default: all, or distdb with --table]
    #[arg(long, short, value_name = "NAME")]
    database: Option<String>,
    /// Check only this table, given as NAME or SCHEMA.NAME
    #[arg(long, short, value_name = "NAME")]
    table: Option<String>,
    #[command(flatten)]
    door: Door,
}

/// The answer to one request.
#[derive(Deserialize)]
struct Step {
    cursor: Option<String>,
    findings: Vec<Finding>,
    rows: u64,
    entries: u64,
    tables: u64,
    table: Option<String>,
    done: u64,
    total: u64,
}

#[derive(Deserialize)]
struct Finding {
    kind: String,
    table: String,
    key: Option<String>,
    message: String,
}

/// The sums over all steps.
#[derive(Default)]
struct Totals {
    tables: u64,
    rows: u64,
    entries: u64,
    faults: u64,
    unchecked: u64,
    notes: BTreeSet<String>,
}

impl Verify {
    /// Sends steps until the node has checked everything.
    pub fn run(self) -> Result<ExitCode> {
        let (address, bar, mut totals) = (self.door.address()?, counting_bar(), Totals::default());
        let mut request = json!({ "database": self.database, "table": self.table });
        loop {
            let step = send(address, &request).inspect_err(|_| bar.finish_and_clear())?;
            let lines = totals.add(&step);
            bar.suspend(|| show(&lines));
            let Some(cursor) = step.cursor else { break };
            request["cursor"] = cursor.into();
            bar.set_length(step.total);
            bar.set_position(step.done);
            bar.set_message(format!("{} rows, {}", totals.rows, printable(&step.table.unwrap_or_default())));
        }
        bar.finish_and_clear();
        show(&totals.summary());
        if totals.faults > 0 {
            complain("hint: `distdb verify --help` says how to repair each kind of fault.\n");
            return Ok(ExitCode::FAILURE);
        }
        Ok(if totals.unchecked > 0 { ExitCode::from(INCOMPLETE) } else { ExitCode::SUCCESS })
    }
}

fn send(address: &Endpoint, request: &Value) -> Result<Step> {
    let mut tries = 1;
    loop {
        match http::post_bytes(address, "/actions/verify", request.to_string().into_bytes()) {
            Ok(answer) => {
                return serde_json::from_value(answer)
                    .map_err(|cause| Error::new(SqlState::PROTOCOL_VIOLATION, format!("unexpected answer: {cause}")));
            }
            Err(error)
                if tries < TRIES_MAX && (error.is_retryable() || error.state() == SqlState::CANNOT_CONNECT_NOW) =>
            {
                tries += 1;
            }
            Err(error) => return Err(error),
        }
    }
}

impl Totals {
    /// Counts a step, and gives the lines to print for it.
    fn add(&mut self, step: &Step) -> String {
        (self.tables, self.rows, self.entries) = (step.tables, self.rows + step.rows, self.entries + step.entries);
        let mut lines = String::new();
        for Finding { kind, table, key, message } in &step.findings {
            let key = key.as_ref().map(|key| format!("{key}: "));
            let line = format!("{}: {table}: {}{message}", kind.replace('_', " "), key.as_deref().unwrap_or_default());
            if key.is_some() {
                self.faults += 1;
            } else if self.notes.contains(&line) {
                continue;
            } else {
                self.unchecked += u64::from(kind != "skipped");
                self.notes.extend((self.notes.len() < NOTES_MAX).then(|| line.clone()));
            }
            lines.push_str(&printable(&line));
            lines.push('\n');
        }
        lines
    }

    fn summary(&self) -> String {
        let count = |count: u64, one: &str, many: &str| format!("{count} {}", if count == 1 { one } else { many });
        let (tables, rows) = (count(self.tables, "table", "tables"), count(self.rows, "row", "rows"));
        let entries = count(self.entries, "index entry", "index entries");
        let faults = if self.faults == 0 { "no faults".to_owned() } else { count(self.faults, "fault", "faults") };
        let unchecked = match self.unchecked {
            0 => String::new(),
            parts => format!("; {} could not be checked", count(parts, "part", "parts")),
        };
        format!("checked {tables} with {rows} and {entries}\n{faults} found{unchecked}\n")
    }
}
