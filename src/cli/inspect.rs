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
Show what lies in the files of a node: its logs, what a start makes of them, its tables, and how they hang together.

Nothing is changed, and the node may run: what looks damaged is looked at again before it is told. Damage is told by file and \
offset, and what could be read is shown. `distdb scrub` looks for all of it.

The column `stored key` of log, memtable and one sstable has what `distdb inspect key` takes.";

const EXAMPLES: &str = "\
Examples:
  distdb inspect manifest                            the trees of ./data, core by core
  distdb inspect sstable --data-dir /srv/distdb      every table, with its first and last key
  distdb inspect sstable data/shard_0/0000000012.table --limit 5
  distdb inspect log --core 0 --limit 20             the last records that a start would read
  distdb inspect memtable --json
  distdb inspect key 0000000a000000030180000007      whose key it is, and where its versions are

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
    /// The records that a start would read
    Log(Look),
    /// What these records leave in memory: what is in no table yet
    Memtable(Look),
    /// All tables, or the versions in one
    Sstable {
        /// A table's file
        file: Option<PathBuf>,
        #[command(flatten)]
        look: Look,
    },
    /// What the trees are made of
    Manifest(Look),
    /// What the bytes of a stored key mean, and where its versions are
    Key {
        /// The key in hexadecimal, as the others show it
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
    /// Lines of each list
    #[arg(long, value_name = "NUMBER", default_value_t = 100)]
    limit: usize,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// Where a node's files are.
#[derive(Args)]
pub struct Place {
    /// The node's data folder, or one backup [default: ./data] [env: DISTDB_DATA_DIR]
    #[arg(long, value_name = "FOLDER")]
    data_dir: Option<String>,
    /// Folder of its logs, if they lie elsewhere [default: DATA_DIR/wal] [env: DISTDB_WAL_DIR]
    #[arg(long, value_name = "FOLDER")]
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
        Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("\"{text}\" is no key in hexadecimal"))
            .with_hint("Write two digits for each byte, as 0000000a00000003.")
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
