//! `distdb scrub`: reads every file of a node and says what is damaged.

use super::{
    inspect::{Place, damaged},
    progress::{bytes, with_bar},
    show,
};
use crate::{
    Result,
    base::sqlstate::SqlState,
    node::inspect::{Scrubbed, scrub},
};
use clap::Args;

/// What `distdb scrub --help` says first.
pub const LONG_ABOUT: &str = "\
Read every table and log of a node, and say which are damaged, before a statement meets the damage.

Checked are all checksums, the order of all keys, that indexes and filters lead to each of them, that the logs can be read to \
their ends, and that no file is missing, cut off or an old one, as far as others tell. Nothing is changed, and the node may run \
meanwhile.";

const EXAMPLES: &str = "\
Examples:
  distdb scrub                                                    ./data
  distdb scrub --data-dir /srv/distdb --max-rate 50               beside a node that has work to do
  distdb scrub --data-dir /mnt/backups/backup-20261218-045012     a backup

Exit status 1: something is damaged, or could not be read. Restore a damaged node from a backup, or remove it from its cluster
and add it anew.";

/// The arguments of `scrub`.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub struct Scrub {
    #[command(flatten)]
    place: Place,
    /// Read no more than so many MiB a second [default: as fast as the disk]
    #[arg(long, value_name = "MIB", value_parser = clap::value_parser!(u32).range(1..))]
    max_rate: Option<u32>,
}

impl Scrub {
    /// Reads, and says what was found.
    pub fn run(self) -> Result<()> {
        let (folders, rate) = (self.place.folders()?, self.max_rate.map(|rate| u64::from(rate) << 20));
        let check = |folders| -> Result<_> {
            let scrubbed = with_bar("checking", |watch| scrub(folders, rate, watch))?;
            show(&render(&scrubbed));
            Ok(scrubbed.damage)
        };
        let backups = folders.backups()?;
        if backups.is_empty() {
            return damaged(&check(folders)?);
        }
        let mut damage = Vec::new();
        for backup in backups {
            show(&format!("{}\n", backup.data.display()));
            damage.extend(check(backup).unwrap_or_else(|error| vec![error]));
        }
        damaged(&damage)
    }
}

fn render(scrubbed: &Scrubbed) -> String {
    let Scrubbed { tables, versions, logs, records, bytes: read, damage } = scrubbed;
    let damaged = damage.iter().filter(|error| error.state() == SqlState::DATA_CORRUPTED).count();
    let mut found = match damaged {
        0 => "nothing is damaged".to_owned(),
        1 => "1 file is damaged".to_owned(),
        count => format!("{count} files are damaged"),
    };
    match damage.len() - damaged {
        0 => {}
        1 => found.push_str(", as far as it could be read: 1 file could not"),
        count => found.push_str(&format!(", as far as they could be read: {count} files could not")),
    }
    format!(
        "read {}: {tables} tables with {versions} versions, {logs} logs with {records} records\n{found}\n",
        bytes(*read)
    )
}
