//! `distdb inspect`: what lies in the files of a node.

use super::{progress::with_bar, show, table};
use crate::{
    Error, Result,
    base::sqlstate::SqlState,
    config,
    node::inspect::{self, Folders, Listing, Report, Subject},
};
use clap::{Args, Subcommand};
use serde_json::{Map, Value};
use std::path::PathBuf;

/// What `distdb inspect --help` says first.
pub const LONG_ABOUT: &str = "\
Show the contents of a node's files: write-ahead logs, memtables, SSTables and manifests.

Nothing is modified, and the node may be running: a file that looks damaged is read again before it is reported. Damage is \
reported by file and offset, along with whatever could be read. Use `distdb scrub` for a complete check.

`distdb inspect key` takes the values in the `stored key` column of log, memtable and sstable FILE.";

const EXAMPLES: &str = "\
Examples:
  distdb inspect manifest                            the LSM trees of ./data, core by core
  distdb inspect sstable --data-dir /srv/distdb      every SSTable, with its first and last key
  distdb inspect sstable data/shard_0/0000000012.table --limit 5
  distdb inspect log --core 0 --limit 20             the last records that recovery would replay
  distdb inspect memtable --json
  distdb inspect key 0000000a000000030180000007      decode a key and find its versions

Exit status 1: something is damaged.";

/// The arguments of `inspect`.
#[derive(Args)]
#[command(after_help = EXAMPLES, disable_help_subcommand = true)]
pub struct Inspect {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// The write-ahead log records that recovery would replay
    Log(Look),
    /// The row versions that are in the log and not yet in an SSTable
    Memtable(Look),
    /// All SSTables, or the row versions in one
    Sstable {
        /// An SSTable file
        file: Option<PathBuf>,
        #[command(flatten)]
        look: Look,
    },
    /// The levels and files of each LSM tree
    Manifest(Look),
    /// Decode a stored key and find its versions
    Key {
        /// The key in hexadecimal, as the other subcommands print it
        key: String,
        #[command(flatten)]
        look: Look,
    },
}

#[derive(Args)]
struct Look {
    #[command(flatten)]
    place: Place,
    /// Only this core's files
    #[arg(long, value_name = "NUMBER")]
    core: Option<u16>,
    /// Maximum number of rows in each list
    #[arg(long, value_name = "NUMBER", default_value_t = 100)]
    limit: usize,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// Where a node's files are.
#[derive(Args)]
pub struct Place {
    /// Data directory of a node, a backup, or a directory of backups [default: ./data] [env: DISTDB_DATA_DIR]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<String>,
    /// Directory of the write-ahead logs [default: DATA_DIR/wal] [env: DISTDB_WAL_DIR]
    #[arg(long, value_name = "DIR")]
    wal_dir: Option<String>,
}

impl Place {
    /// As flags, variables and defaults say.
    pub fn folders(self) -> Result<Folders> {
        let config = config::load_some([("data_dir", self.data_dir), ("wal_dir", self.wal_dir)])?;
        Ok(Folders { logs: config.wal_dir(), data: config.data_dir })
    }
}

impl Inspect {
    /// Looks and prints.
    pub fn run(self) -> Result<()> {
        let (subject, look) = match self.command {
            Command::Log(look) => (Subject::Log, look),
            Command::Memtable(look) => (Subject::Memtable, look),
            Command::Sstable { file, look } => (Subject::Table(file), look),
            Command::Manifest(look) => (Subject::Manifest, look),
            Command::Key { key, look } => (Subject::Key(bytes_of(&key)?), look),
        };
        let (folders, core, limit) = (look.place.folders()?, look.core, look.limit);
        // As for `distdb restore`, a directory of backups stands for the newest one.
        let folders = folders.backups()?.into_iter().next().unwrap_or(folders);
        let report = with_bar("reading", |watch| inspect::inspect(folders, core, subject, limit, watch))?;
        match look.json {
            true => show(&format!("{}\n", json(&report))),
            false => report.listings.iter().for_each(|listing| show(&render(listing))),
        }
        damaged(&report.damage)
    }
}

/// All but the last of what is wrong is printed here; the last one is the command's own error.
pub fn damaged(damage: &[Error]) -> Result<()> {
    let Some((last, others)) = damage.split_last() else { return Ok(()) };
    others.iter().for_each(|error| super::complain(&super::report(error)));
    Err(last.clone())
}

fn bytes_of(text: &str) -> Result<Vec<u8>> {
    let digits: Option<Vec<u8>> = text.chars().map(|digit| Some(digit.to_digit(16)? as u8)).collect();
    let digits = digits.filter(|digits| digits.len().is_multiple_of(2)).ok_or_else(|| {
        Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("\"{text}\" is not a hexadecimal key"))
            .with_hint("Write two digits for each byte, for example 0000000a00000003.")
    })?;
    Ok(digits.chunks(2).map(|pair| pair[0] << 4 | pair[1]).collect())
}

fn json(report: &Report) -> Value {
    let listing = |listing: &Listing| {
        let row = |row: &Vec<Value>| {
            let names = listing.columns.iter().map(|name| name.replace(' ', "_"));
            Value::Object(names.zip(row.iter().cloned()).collect::<Map<_, _>>())
        };
        serde_json::json!({ "title": listing.title, "rows": listing.rows.iter().map(row).collect::<Vec<_>>() })
    };
    let damage: Vec<&str> = report.damage.iter().map(Error::message).collect();
    serde_json::json!({ "lists": report.listings.iter().map(listing).collect::<Vec<_>>(), "damage": damage })
}

fn render(listing: &Listing) -> String {
    let mut rows = vec![listing.columns.iter().map(ToString::to_string).collect::<Vec<_>>()];
    rows.extend(listing.rows.iter().map(|row| row.iter().map(super::status::plain).collect()));
    let rows = if listing.rows.is_empty() { String::new() } else { table::render(&rows, true) };
    format!("{}\n{rows}\n", table::printable(&listing.title))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_read_from_hexadecimal() {
        assert_eq!(bytes_of("00fFa0").expect("a key"), [0, 0xFF, 0xA0]);
        for broken in ["0", "0g", "0x00", "ää"] {
            assert!(bytes_of(broken).is_err(), "{broken}");
        }
    }

    #[test]
    fn lists_are_shown_as_text_and_json() {
        let listing = Listing {
            title: "two".into(),
            columns: &["name", "value bytes"],
            rows: vec![vec!["a".into(), 10.into()], vec!["bb".into(), Value::Null]],
        };
        assert_eq!(render(&listing), "two\nname  value bytes\na     10\nbb    -\n\n");
        let report = Report { listings: vec![listing], damage: vec![Error::corrupt("x is damaged")] };
        let expected = r#"{"damage":["x is damaged"],"lists":[{"rows":[{"name":"a","value_bytes":10},{"name":"bb","value_bytes":null}],"title":"two"}]}"#;
        assert_eq!(json(&report).to_string(), expected);
    }
}
