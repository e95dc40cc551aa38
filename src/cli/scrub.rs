//! `distdb scrub`: reads every file of a node and says what is damaged.

use super::{
    inspect::{Place, damaged},
    progress::{bytes, with_bar},
    show,
    store::{Location, StoreFlags},
};
use crate::{
    Result,
    base::sqlstate::SqlState,
    node::{
        backup::{
            logical::{self, Saved},
            store::Store,
        },
        inspect::{Folders, Scrubbed, scrub},
    },
};
use clap::Args;

/// What `distdb scrub --help` says first.
pub const LONG_ABOUT: &str = "\
Read every SSTable and write-ahead log of a node or backup, and report damaged files before a statement runs into them.

It verifies all checksums, the order of all keys, that indexes and filters find each key, that the logs can be read to the end, \
and that no file is missing, truncated or outdated according to the other files. In a logical backup it compares every chunk with the manifest. \
Nothing is modified, and the node may be running.";

const EXAMPLES: &str = "\
Examples:
  distdb scrub                                                    ./data
  distdb scrub --data-dir /srv/distdb --max-rate 50               throttled, beside a busy node
  distdb scrub --data-dir /mnt/backups                            every backup there
  distdb scrub --data-dir /mnt/backups/backup-20261218-045012     one backup
  distdb scrub --data-dir s3://acme/distdb --key-file backup.key  backups in object storage

Exit status 1: a file is damaged or unreadable. Restore a damaged single node from a backup; in a cluster, replace the node.";

/// The arguments of `scrub`.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub struct Scrub {
    #[command(flatten)]
    place: Place,
    /// Maximum read rate in MiB per second [default: unlimited]
    #[arg(long, value_name = "MIB", value_parser = clap::value_parser!(u32).range(1..))]
    max_rate: Option<u32>,
    #[command(flatten)]
    store: StoreFlags,
}

impl Scrub {
    /// Reads, and says what was found.
    pub fn run(self) -> Result<()> {
        let (folders, rate) = (self.place.folders()?, self.max_rate.map(|rate| u64::from(rate) << 20));
        if self.store.is_shared(&folders.data) {
            return damaged(&check_store(&self.store.open(&folders.data)?, rate)?);
        }
        let check = |folders: Folders| -> Result<_> {
            if logical::is_logical(&folders.data) {
                let verified = with_bar("checking", |watch| logical::verify(&folders.data, rate, watch))?;
                show(&render_logical(&verified));
                return Ok(verified.damage);
            }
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
        damage.extend(check_changes(&Store::directory(&folders.data), rate)?);
        damaged(&damage)
    }
}

/// The damage in a bucket or an encrypted directory.
fn check_store(location: &Location, rate: Option<u64>) -> Result<Vec<crate::Error>> {
    let (store, mut damage) = (&location.store, Vec::new());
    let names = match &location.backup {
        Some(name) => vec![name.clone()],
        None => Saved::newest(store).and_then(|_| Saved::names(store))?,
    };
    for name in names {
        show(&format!("{}\n", store.path(&name).display()));
        match with_bar("checking", |watch| Saved::open(store, &name)?.verify(rate, watch)) {
            Ok(verified) => {
                show(&render_logical(&verified));
                damage.extend(verified.damage);
            }
            Err(error) => damage.push(error),
        }
    }
    if location.backup.is_none() {
        damage.extend(check_changes(store, rate)?);
    }
    Ok(damage)
}

/// The damage in what `distdb backup --follow` has saved.
fn check_changes(store: &Store, rate: Option<u64>) -> Result<Vec<crate::Error>> {
    let (files, damage) = logical::changes::verify(store, rate)?;
    if files > 0 {
        show(&format!("read {files} change files\n{}\n", summary(&damage)));
    }
    Ok(damage)
}

fn render_logical(verified: &logical::Verified) -> String {
    let logical::Verified { chunks, rows, bytes: read, damage } = verified;
    format!("read {}: {chunks} chunks with {rows} rows\n{}\n", bytes(*read), summary(damage))
}

fn summary(damage: &[crate::Error]) -> String {
    let damaged = damage.iter().filter(|error| error.state() == SqlState::DATA_CORRUPTED).count();
    let mut found = match damaged {
        0 => "nothing is damaged".to_owned(),
        1 => "1 file is damaged".to_owned(),
        count => format!("{count} files are damaged"),
    };
    match damage.len() - damaged {
        0 => {}
        1 => found.push_str("; 1 file could not be read"),
        count => found.push_str(&format!("; {count} files could not be read")),
    }
    found
}

fn render(scrubbed: &Scrubbed) -> String {
    let Scrubbed { tables, versions, logs, records, bytes: read, damage } = scrubbed;
    let found = summary(damage);
    format!(
        "read {}: {tables} SSTables with {versions} versions, {logs} logs with {records} records\n{found}\n",
        bytes(*read)
    )
}
