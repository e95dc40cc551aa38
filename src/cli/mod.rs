//! Row 12: the command line.
//!
//! One command a file or folder. A command starts a node, is a client of a running one, or makes what a node is given; none opens
//! what a node stores.
//! Arguments are refused early, with what to write instead; what a command prints for people is aligned text on standard
//! output, everything about its own course goes to standard error.
//!
//! Start at [`main`].

mod backup;
mod cert;
mod demo;
mod door;
mod dump;
mod endpoint;
mod follow;
mod formula;
mod http;
mod import;
mod inspect;
mod job;
mod login;
mod node;
mod partition;
mod pg;
mod progress;
mod rebuild;
mod recover;
mod replicate;
mod restore;
mod router;
pub mod s3;
mod scrub;
mod setting;
mod sql;
mod start;
mod status;
mod stop;
mod store;
mod stream;
pub mod table;
mod token;
mod verify;
mod version;

/// The allocator of the `distdb` program.
pub use mimalloc::MiMalloc as Allocator;

use crate::{Error, Result, base::sqlstate::SqlState, env::stderr, observe::logging};
use clap::{Parser, Subcommand};
use std::process::ExitCode;

const EXIT_STATUS: &str = "\
Exit status:
  0   success
  1   failure; the error message says why
  2   invalid command line
  69  no node answers at that address
  70  the node stopped itself: a disk failed or an invariant was violated
  78  invalid configuration, or the machine does not meet a requirement";

/// A distributed SQL database that speaks the PostgreSQL protocol.
#[derive(Parser)]
#[command(name = "distdb", version, after_help = EXIT_STATUS, max_term_width = 110)]
#[command(arg_required_else_help = true)]
struct CommandLine {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Start a node and serve until Ctrl-C or SIGTERM
    #[command(long_about = start::LONG_ABOUT)]
    Start(start::Start),
    /// Stop a running node and wait until it has stopped
    #[command(long_about = stop::LONG_ABOUT)]
    Stop(stop::Stop),
    /// Start a three-node demo cluster on this machine
    #[command(long_about = demo::LONG_ABOUT)]
    Demo(demo::Demo),
    /// Serve the key-value protocol, and pass each call to the right node
    #[command(long_about = router::LONG_ABOUT)]
    Router(router::Router),
    /// Run SQL, interactively or from a script
    #[command(long_about = sql::LONG_ABOUT)]
    Sql(sql::Sql),
    /// Load a CSV, TSV or JSON file into a table
    #[command(long_about = import::LONG_ABOUT)]
    Import(Box<import::Import>),
    /// Print a database as SQL, with its modes, partitioning and records
    #[command(long_about = dump::LONG_ABOUT)]
    Dump(dump::Dump),
    /// Copy a PostgreSQL or distdb database, and follow its changes
    #[command(long_about = replicate::LONG_ABOUT)]
    Replicate(replicate::Replicate),
    /// Show the health of a running node
    Status(status::Status),
    /// Back up a running node or cluster
    #[command(long_about = backup::LONG_ABOUT)]
    Backup(backup::Backup),
    /// Restore a backup into a new data directory or an empty cluster
    #[command(long_about = restore::LONG_ABOUT)]
    Restore(restore::Restore),
    /// Make a new cluster of the surviving directories after a majority is lost
    #[command(long_about = recover::LONG_ABOUT)]
    Recover(recover::Recover),
    /// Check every file of a node or backup for corruption
    #[command(long_about = scrub::LONG_ABOUT)]
    Scrub(scrub::Scrub),
    /// Check indexes, constraints and replicas of a running node or cluster
    #[command(long_about = verify::LONG_ABOUT)]
    Verify(verify::Verify),
    /// Show the contents of a node's files
    #[command(long_about = inspect::LONG_ABOUT)]
    Inspect(inspect::Inspect),
    /// Create and check node and client certificates
    #[command(long_about = cert::LONG_ABOUT)]
    Cert(cert::Cert),
    /// Create a join token for a new node
    Token(token::Token),
    /// List the nodes of a cluster, or remove one
    Node(node::Node),
    /// Move replicas, or split and merge tablets
    Partition(partition::Partition),
    /// List running moves, splits and removals, or cancel one
    Job(job::Job),
    /// Show and change cluster-wide settings
    Setting(setting::Setting),
    /// Print the version
    Version,
}

/// Understands the arguments of the process, runs the command and reports how it ended.
pub fn main() -> ExitCode {
    let _flush = FlushOnExit;
    let outcome = match CommandLine::parse().command {
        Command::Start(start) => start.run(),
        Command::Stop(stop) => stop.run(),
        Command::Demo(demo) => demo.run(),
        Command::Router(router) => on_io_backend(|| router.run()),
        Command::Sql(sql) => match sql.run() {
            Ok(status) => return status,
            Err(error) => Err(error),
        },
        Command::Import(import) => import.run(),
        Command::Dump(dump) => dump.run(),
        Command::Replicate(replicate) => replicate.run(),
        Command::Status(status) => status.run(),
        Command::Backup(backup) => on_io_backend(|| backup.run()),
        Command::Restore(restore) => on_io_backend(|| restore.run()),
        Command::Recover(recover) => match on_io_backend(|| recover.run()) {
            Ok(status) => return status,
            Err(error) => Err(error),
        },
        Command::Scrub(scrub) => on_io_backend(|| scrub.run()),
        Command::Verify(verify) => match verify.run() {
            Ok(status) => return status,
            Err(error) => Err(error),
        },
        Command::Inspect(inspect) => on_io_backend(|| inspect.run()),
        Command::Cert(cert) => cert.run(),
        Command::Token(token) => token.run(),
        Command::Node(node) => node.run(),
        Command::Partition(partition) => partition.run(),
        Command::Job(job) => job.run(),
        Command::Setting(setting) => setting.run(),
        Command::Version => version::run(),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            complain(&report(&error));
            ExitCode::from(exit_code(&error))
        }
    }
}

/// Runs a command on the I/O back end that `DISTDB_IO_BACKEND` or the file of `DISTDB_CONFIG` names.
fn on_io_backend<T>(command: impl FnOnce() -> Result<T>) -> Result<T> {
    let _backend = crate::config::load_some([("io_backend", None)])?.select_io_backend()?;
    command()
}

/// Writes out the last log lines when `main` returns or unwinds.
struct FlushOnExit;

impl Drop for FlushOnExit {
    fn drop(&mut self) {
        stderr::flush();
    }
}

/// For commands that run a node: from here on, nothing waits for standard error.
fn start_logging(filter: &str) -> Result<()> {
    stderr::detach().map_err(|error| Error::io("cannot start the thread that writes the log", error))?;
    logging::init_with(filter, || stderr::Writer, stderr::is_terminal())
}

/// Writes to standard error; the exit status stays right if that fails.
fn complain(text: &str) {
    stderr::write(text.as_bytes());
}

/// Writes to standard output; a reader that has gone (`| head`) is no error.
fn show(text: &str) {
    use std::io::Write;
    let _ = std::io::stdout().write_all(text.as_bytes());
}

/// An error as people read it.
fn report(error: &Error) -> String {
    say("error", error)
}

/// What happened, and how bad that is, then what to do.
fn say(severity: &str, error: &Error) -> String {
    let mut text = format!("{severity}: {}\n", error.message());
    for (label, line) in [("detail", error.detail()), ("hint", error.hint())] {
        if let Some(line) = line {
            text.push_str(&format!("{label}: {line}\n"));
        }
    }
    text
}

fn exit_code(error: &Error) -> u8 {
    match error.state() {
        SqlState::CONFIG_FILE_ERROR | SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE => 78,
        SqlState::CONNECTION_FAILURE => 69,
        _ => 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_command_line_is_sound() {
        CommandLine::command().debug_assert();
    }

    #[test]
    fn help_teaches() {
        let mut command = CommandLine::command();
        let start = command.find_subcommand_mut("start").expect("start").render_long_help().to_string();
        for word in ["--pg-port", "DISTDB_PG_PORT", "Examples:", "psql -h 127.0.0.1 -p 5433", "--wal-dir", "--config"] {
            assert!(start.contains(word), "{word} is missing in\n{start}");
        }
        let cert = command.find_subcommand_mut("cert").expect("cert").render_long_help().to_string();
        for word in ["mutual TLS", "distdb cert node --certs-dir", "Existing files are never", "ca.key"] {
            assert!(cert.contains(word), "{word} is missing in\n{cert}");
        }
        for (name, words) in [
            ("backup", ["distdb backup /mnt/backups --keep 7", "without stopping it", "distdb restore"]),
            ("restore", ["distdb restore /mnt/backups --data-dir", "--wal-dir", "Everything is verified"]),
            ("recover", ["distdb recover --data-dir", "must stay off", "4: recovered, but faults"]),
            ("scrub", ["--max-rate 50", "the order of all keys", "Exit status 1"]),
            ("verify", ["distdb verify --database shop", "REINDEX INDEX", "could not be checked"]),
            ("inspect", ["distdb inspect key 00", "sstable", "Nothing is modified"]),
        ] {
            let help = command.find_subcommand_mut(name).expect("a command").render_long_help().to_string();
            let help = help.split_whitespace().collect::<Vec<_>>().join(" ");
            for word in words {
                assert!(help.contains(word), "{word} is missing in\n{help}");
            }
        }
    }

    #[test]
    fn errors_say_what_to_do() {
        let error = Error::new(SqlState::CONFIG_FILE_ERROR, "--port: \"x\" is not a port").with_hint("Give a number.");
        assert_eq!(report(&error), "error: --port: \"x\" is not a port\nhint: Give a number.\n");
        assert_eq!(exit_code(&error), 78);
    }
}
