//! `distdb recover`: shows the plan of a recovery, asks, and prints the report.

use super::{complain, progress::phase_bar, show, table::printable, verify::INCOMPLETE};
use crate::{
    Error, Result,
    base::sqlstate::SqlState,
    config,
    node::{
        Progress,
        inspect::Folders,
        recover::{self, Operator, Report},
    },
};
use clap::Args;
use indicatif::ProgressBar;
use std::{
    io::{BufRead, Read},
    path::PathBuf,
    process::ExitCode,
};

/// What `distdb recover --help` says first.
pub const LONG_ABOUT: &str = "\
Make a new cluster of the data directories that are left after a majority of the nodes is lost for good.

This is the last resort: writes that had reached no survivor are lost, even if they were acknowledged. If the other nodes can come \
back, start them instead. If a majority is left, use `distdb node replace`.

Stop all nodes, bring the surviving directories to one machine, and name them in one command. It shows its plan, with the \
transactions that are undecided or partial and with what may be missing, and asks before it changes anything. It then copies the \
newest rows into the first directory, moves sequences and timestamps ahead, and runs the checks of `distdb verify`.

The original files are kept. If the command is interrupted, run it again with the same directories.";

const EXAMPLES: &str = "\
Examples:
  distdb recover --data-dir /srv/node1                       the last node of three
  distdb recover --data-dir /srv/node1 /mnt/node4 --yes      two of five, without the question
  distdb recover --data-dir /srv/node1 < /dev/null           only show the plan

Afterwards start the survivors with their usual flags, and add empty nodes with `distdb token create`. The old members cannot join \
the new cluster, and must stay off.

Exit status 0: recovered, and the checks have found nothing. 3: recovered, but something could not be checked. 4: recovered, but \
faults were found. With any other status the recovery is not complete.";

/// The exit status of a recovery whose checks have found faults. `verify` has 1 for that, which here means that it is not done.
const FAULTS: u8 = 4;

/// The longest answer that is read.
const ANSWER_BYTES_MAX: u64 = 256;

/// The arguments of `recover`.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub struct Recover {
    /// Data directories of all surviving nodes; the first needs room for a copy of all rows
    #[arg(long, value_name = "DIR", required = true, num_args = 1..)]
    data_dir: Vec<PathBuf>,
    /// Their log directories, in the same order, if any node ran with --wal-dir [default: DATA_DIR/wal]
    #[arg(long, value_name = "DIR", num_args = 1..)]
    wal_dir: Vec<PathBuf>,
    /// Carry out the plan without asking
    #[arg(long, short)]
    yes: bool,
}

struct Terminal {
    bar: ProgressBar,
    asks: bool,
}

impl Operator for Terminal {
    fn confirm(&self, plan: &[String]) -> Result<()> {
        self.bar.suspend(|| {
            show_lines(plan);
            if self.asks { ask() } else { Ok(()) }
        })
    }

    fn progress(&self, phase: &'static str, progress: Progress) {
        self.bar.set_message(phase);
        self.bar.set_length(progress.all_bytes);
        self.bar.set_position(progress.done_bytes);
    }
}

impl Recover {
    /// Recovers, and says what to do next.
    pub fn run(self) -> Result<ExitCode> {
        if !self.wal_dir.is_empty() && self.wal_dir.len() != self.data_dir.len() {
            return Err(Error::new(
                SqlState::CONFIG_FILE_ERROR,
                "--wal-dir and --data-dir name different numbers of directories",
            )
            .with_hint("Give one --wal-dir for each --data-dir, in the same order, or none."));
        }
        let (mut directories, mut logs) = (Vec::new(), self.wal_dir.into_iter());
        for data in self.data_dir {
            let data = config::expand_home(data)?;
            let logs = logs.next().map(config::expand_home).transpose()?.unwrap_or_else(|| data.join("wal"));
            directories.push(Folders { data, logs });
        }
        let bar = phase_bar();
        let report = recover::recover(directories.clone(), Terminal { bar: bar.clone(), asks: !self.yes });
        bar.finish_and_clear();
        let report = report?;
        show_report(&report, &directories);
        if report.faults > 0 {
            complain(
                "warning: the recovered data has faults\nhint: `distdb verify --help` says how to repair each kind.\n",
            );
            return Ok(ExitCode::from(FAULTS));
        }
        Ok(if report.unchecked > 0 { ExitCode::from(INCOMPLETE) } else { ExitCode::SUCCESS })
    }
}

fn ask() -> Result<()> {
    complain("Carry out this plan? [yes/no] ");
    let mut answer = String::new();
    let read = std::io::stdin().lock().take(ANSWER_BYTES_MAX).read_line(&mut answer);
    if read.is_ok() && ["y", "yes"].contains(&answer.trim().to_lowercase().as_str()) {
        return Ok(());
    }
    complain("\n");
    Err(Error::new(SqlState::QUERY_CANCELED, "the plan was not confirmed, and nothing was changed")
        .with_hint("Answer yes, or add --yes."))
}

fn show_lines(lines: &[String]) {
    lines.iter().for_each(|line| show(&format!("{}\n", printable(line))));
}

fn show_report(report: &Report, directories: &[Folders]) {
    if report.is_resumed {
        show("An earlier run began this recovery, and it is complete now. Its report:\n");
        show_lines(&report.plan);
    }
    show_lines(&report.results);
    let nodes = report.nodes.join(", ");
    show(&format!(
        "recovered: the new cluster {} consists of {nodes}; the file RECOVERED has this report\n\nNext:\n\
         1. Start {nodes} with the usual flags. The old members must stay off.\n\
         2. Add nodes with empty directories (`distdb token create`), and make a backup.\n\
         3. Once you have checked the data, delete the original files:\n",
        report.cluster
    ));
    for root in directories.iter().flat_map(|folders| [&folders.data, &folders.logs]) {
        show(&format!("   {}\n", root.join(&report.originals).display()));
    }
}
