//! `distdb restore`: a backup becomes a node that can be started, fills an empty cluster, or gives one table back.

use super::{
    complain,
    door::Door,
    http,
    inspect::damaged,
    progress::{bytes, with_bar},
    say, show,
    table::printable,
};
use crate::{
    Error, Result,
    base::sqlstate::SqlState,
    config,
    node::backup::{self, Restored, logical},
};
use clap::Args;
use std::path::{Path, PathBuf};

/// What `distdb restore --help` says first.
pub const LONG_ABOUT: &str = "\
Restore a backup into a new data directory, or into a running cluster.

With --data-dir, any backup becomes a single node. Everything is verified as it is copied. If a file is damaged, the command names \
it and leaves nothing behind.

Without it, a logical backup, which is what a cluster's backup is, goes into a running cluster or node of any size. All files are \
verified first. The tables and roles appear together at the end; an interrupted restore shows none, and can be run again.

With --table, one table of either kind of backup goes into a cluster or node that is in use, with its indexes, constraints, triggers, \
sequences, owner and grants. Types and functions that it needs are created if they are missing. Foreign keys to other tables come \
back as NOT VALID. The command lists everything that differs from the backup. A single node's files are first copied to $TMPDIR.

A restore never overwrites data: the target must be empty, or the table's name free.";

const EXAMPLES: &str = "\
Examples:
  distdb restore /mnt/backups --data-dir /srv/new                            the newest backup there
  distdb restore /mnt/backups/backup-20261218-045012 --data-dir /srv/new     a specific one
  distdb restore /mnt/backups --http-port 18000                              into the cluster of that node
  distdb restore /mnt/backups --table orders --as orders_old                 one table, beside the current one

With --data-dir, the last line of the output is the command that starts the node.";

/// They would have no effect on a restore into a directory.
const CONNECTION_FLAGS: [&str; 8] =
    ["host", "http_port", "user", "password_file", "no_password", "sslmode", "sslrootcert", "token_file"];

/// The arguments of `restore`.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub struct Restore {
    /// Directory that was given to `distdb backup`, or one backup in it
    #[arg(value_name = "DIR", required_unless_present = "discard")]
    from: Option<PathBuf>,
    /// New data directory [default: restore into a running cluster]
    #[arg(long, value_name = "DIR", conflicts_with_all = CONNECTION_FLAGS)]
    data_dir: Option<String>,
    /// New directory for the write-ahead logs, to put them on another device [default: DATA_DIR/wal]
    #[arg(long, value_name = "DIR", requires = "data_dir", conflicts_with_all = CONNECTION_FLAGS)]
    wal_dir: Option<String>,
    /// Restore only this table, into a cluster or node in use: TABLE, SCHEMA.TABLE or DATABASE.SCHEMA.TABLE
    #[arg(long, value_name = "TABLE", conflicts_with_all = ["data_dir", "wal_dir", "discard"])]
    table: Option<String>,
    /// New name of that table, also in another schema or database [default: its name in the backup]
    #[arg(long = "as", value_name = "NAME", requires = "table", conflicts_with_all = ["data_dir", "wal_dir", "discard"])]
    new_name: Option<String>,
    /// Restore nothing, but drop the hidden rows that an interrupted restore has left in a running cluster
    #[arg(long, conflicts_with_all = ["from", "data_dir", "wal_dir"])]
    discard: bool,
    #[command(flatten)]
    door: Door,
}

impl Restore {
    /// Copies, and says what to do next.
    pub fn run(self) -> Result<()> {
        let from = self.from.map(config::expand_home).transpose()?;
        let (Some(from), Some(data_dir)) = (&from, self.data_dir) else {
            let choice = self.table.map(|name| logical::TableChoice { name, new_name: self.new_name });
            return into_cluster(from.as_deref(), choice, self.door);
        };
        let own_logs = self.wal_dir.is_some();
        let config = config::load_some([("data_dir", Some(data_dir)), ("wal_dir", self.wal_dir)])?;
        let (logs, data) = (config.wal_dir(), config.data_dir);
        let restored = with_bar("restoring", |watch| backup::restore(from, &data, &logs, watch))?;
        warn_of_skipped(&restored.from)?;
        show(&render(&restored, &data, own_logs.then_some(&logs)));
        Ok(())
    }
}

/// Without a backup, it discards an interrupted restore.
fn into_cluster(from: Option<&Path>, choice: Option<logical::TableChoice>, door: Door) -> Result<()> {
    let from = from.map(backup::choose).transpose()?;
    if let Some(from) = from.as_ref().filter(|from| choice.is_none() && !logical::is_logical(from)) {
        let message = format!("{} is a copy of a single node's files, and needs --data-dir", from.display());
        return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
            .with_hint("Restore it into a new data directory. That node can then grow into a cluster."));
    }
    let address = door.address()?;
    // Later requests wait for a node that does not answer.
    http::get(address, "/health")?;
    let post = |path: &str, body: &[u8]| http::post_bytes(address, path, body.to_vec());
    let Some(from) = from else {
        return logical::discard(&post).map(|()| show("the cluster has no unfinished restore now\n"));
    };
    if let Some(choice) = choice {
        let (done, rows) = with_bar("restoring", |watch| logical::restore_table(&from, &choice, &post, watch))?;
        show(&format!("restored {} from {}: {rows} rows\n", printable(&done.name), from.display()));
        done.notes.iter().flatten().for_each(|note| show(&format!("note: {}\n", printable(note))));
        return Ok(());
    }
    damaged(&with_bar("verifying", |watch| logical::verify(&from, None, watch))?.damage)?;
    let logical::Loaded { tables, rows, bytes: size } =
        with_bar("restoring", |watch| logical::restore(&from, &post, watch))?;
    show(&format!(
        "restored {}: {tables} tables with {rows} rows, {} copied and verified\n",
        from.display(),
        bytes(size)
    ));
    warn_of_skipped(&from)
}

fn warn_of_skipped(from: &Path) -> Result<()> {
    let skipped = if logical::is_logical(from) { logical::skipped_tables(from)? } else { Vec::new() };
    for table in skipped {
        let message = format!("{} is empty: it was unavailable when the backup was made", printable(&table));
        let hint = "Foreign keys to it are NOT VALID. `distdb restore --table` gets its rows from an earlier backup.";
        complain(&say("warning", &Error::new(SqlState::WARNING, message).with_hint(hint)));
    }
    Ok(())
}

fn render(restored: &Restored, data: &Path, logs: Option<&PathBuf>) -> String {
    let Restored { from, node_id, shards, copied_bytes } = restored;
    let logs = logs.map_or(String::new(), |logs| format!(" --wal-dir {}", logs.display()));
    format!(
        "restored {} to {}, {} copied and verified; start the node with\ndistdb start --node-id {node_id} --cores {shards} --data-dir {}{logs}\n",
        from.display(),
        data.display(),
        bytes(*copied_bytes),
        data.display()
    )
}
