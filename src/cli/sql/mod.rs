//! `distdb sql`: a SQL shell for the terminal and for scripts.
//!
//! [`split`] cuts input into statements and backslash commands, [`shell`] runs them, and [`output`] prints the results.

mod buffer;
mod command;
mod complete;
mod copy;
mod describe;
mod editor;
mod json;
mod listing;
mod output;
mod pager;
mod report;
mod script;
mod shell;
mod split;
mod syntax;

use super::{login::variable, pg::TargetArgs};
use crate::Result;
use clap::Args;
use output::{Format, Style};
use script::Script;
use shell::{Shell, Stop};
use std::{
    io::{self, IsTerminal},
    path::PathBuf,
    process::ExitCode,
};

pub const LONG_ABOUT: &str = "\
Run SQL on a node, interactively or from a script.

Statements end with a semicolon and may span lines. Tab completes keywords, tables and columns, Ctrl-C cancels the
running statement, and \\? lists the backslash commands. If standard input is not a terminal, it is read as a script.

Examples:
  distdb sql
  distdb sql postgresql://127.0.0.1:5434/shop
  distdb sql --host db1.example --user ann --sslrootcert server.crt
  distdb sql -f schema.sql
  distdb sql --csv -c 'SELECT * FROM users' > users.csv
  distdb sql --format json -c 'SELECT * FROM users' | jq length

Exit status: 0 on success; 1 if a statement of a script failed; 69 if the node does not answer or the connection is
lost; 130 if a script was interrupted.";

/// The arguments of `sql`.
#[derive(Args)]
pub struct Sql {
    /// A URL such as postgresql://USER@HOST:PORT/DATABASE; only the host is required. By default, the node on this machine
    url: Option<String>,
    /// Run these statements and exit; may be repeated
    #[arg(long, short, value_name = "SQL", allow_hyphen_values = true, conflicts_with = "file")]
    command: Vec<String>,
    /// Run this script and exit; - is standard input; may be repeated
    #[arg(long, short)]
    file: Vec<PathBuf>,
    /// Go on with a script after an error; the exit status is still 1
    #[arg(long)]
    continue_on_error: bool,
    /// How to print rows [default: auto at a terminal, else table]
    #[arg(long, value_enum)]
    format: Option<Format>,
    /// The same as --format csv
    #[arg(long, conflicts_with = "format")]
    csv: bool,
    /// Print rows without column names and row counts
    #[arg(long, short = 't')]
    rows_only: bool,
    /// Print values exactly as stored: do not escape control characters or disarm spreadsheet formulas
    #[arg(long)]
    raw: bool,
    /// Print the time that each statement takes, on standard error
    #[arg(long)]
    timing: bool,
    /// Where to keep the history [default: ~/.distdb_history]
    #[arg(long, value_name = "FILE")]
    history: Option<PathBuf>,
    /// Do not read or write a history file
    #[arg(long, conflicts_with = "history")]
    no_history: bool,
    #[command(flatten)]
    target: TargetArgs,
}

impl Sql {
    /// Connects and runs the input. Errors of statements are printed here, and show only in the exit status.
    pub fn run(mut self) -> Result<ExitCode> {
        let target = self.target.resolve(self.url.as_deref(), "distdb sql")?;
        let width = editor::screen_size().map(|(columns, _)| columns);
        let usual = if width.is_some() && !self.rows_only { Format::Auto } else { Format::Table };
        let format = if self.csv { Format::Csv } else { self.format.unwrap_or(usual) };
        let width = width.or_else(|| variable("COLUMNS")?.parse().ok()).unwrap_or(usize::MAX);
        let style =
            Style { format, rows_only: self.rows_only, raw: self.raw, is_terminal: io::stdout().is_terminal(), width };
        let mut shell = Shell::connect(target, style)?;
        shell.timing = self.timing;
        shell.continue_on_error = self.continue_on_error;
        if self.command.is_empty() && self.file.is_empty() {
            if io::stdin().is_terminal() {
                let default = || std::env::home_dir().map(|home| home.join(".distdb_history"));
                return editor::run(shell, self.history.or_else(default).filter(|_| !self.no_history));
            }
            self.file.push("-".into());
        }
        // A misspelt name is reported before the first script has changed anything.
        let mut scripts = self.file.iter().map(|path| Script::open(path)).collect::<Result<Vec<_>>>()?;
        scripts.extend(self.command.into_iter().map(Script::from_text));
        let status = match scripts.into_iter().try_for_each(|script| shell.run(script)) {
            Ok(()) | Err(Stop::Quit) => u8::from(shell.has_failed),
            Err(Stop::Failed) => 1,
            Err(Stop::Disconnected) => 69,
            Err(Stop::Interrupted) => 130,
            Err(Stop::OutputClosed) => 141,
        };
        shell.close();
        Ok(ExitCode::from(status))
    }
}
