//! `distdb restore`: a backup becomes a node that can be started, fills an empty cluster, or gives one table or database back.

use super::{
    door::Door,
    follow::warn,
    http,
    inspect::damaged,
    progress::{bytes, with_bar},
    show,
    store::{Location, StoreFlags},
    table::printable,
};
use crate::{
    Error, Result,
    base::{ids::TableId, sqlstate::SqlState},
    config,
    node::backup::{
        self, Restored,
        logical::{self, NodeCopy, Saved, Source},
    },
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

With --database, one whole database goes into a cluster or node that is in use. Roles are matched by name, and missing ones are \
created without login.

Given a whole location, the command takes the newest backup. If the location has backups of more than one node or cluster, it lists \
them and stops: choose with --source, or name one backup.

A restore never overwrites data: the target must be empty, or the name of the table or database free.";

const EXAMPLES: &str = "\
Examples:
  distdb restore /mnt/backups --data-dir /srv/new                            the newest backup there
  distdb restore /mnt/backups/backup-20261218-045012 --data-dir /srv/new     a specific one
  distdb restore /mnt/backups --http-port 18000                              into the cluster of that node
  distdb restore /mnt/backups --table orders --as orders_old                 one table, beside the current one
  distdb restore /mnt/backups --database shop --as shop_old                  one database
  distdb restore /mnt/backups --to '2026-03-01 14:30:00+00'                  a moment that `backup --follow` has saved
  distdb restore s3://acme/distdb --key-file backup.key                      from object storage

With --data-dir, the last line of the output is the command that starts the node.";

/// They would have no effect on a restore into a directory.
const CONNECTION_FLAGS: [&str; 8] =
    ["host", "http_port", "user", "password_file", "no_password", "sslmode", "sslrootcert", "token_file"];

/// The arguments of `restore`.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub struct Restore {
    /// Directory or s3://BUCKET/PREFIX that was given to `distdb backup`, or one backup in it
    #[arg(value_name = "DIR", required_unless_present = "discard")]
    from: Option<PathBuf>,
    /// New data directory [default: restore into a running cluster]
    #[arg(long, value_name = "DIR", conflicts_with_all = CONNECTION_FLAGS)]
    data_dir: Option<String>,
    /// New directory for the write-ahead logs, to put them on another device [default: DATA_DIR/wal]
    #[arg(long, value_name = "DIR", requires = "data_dir", conflicts_with_all = CONNECTION_FLAGS)]
    wal_dir: Option<String>,
    /// Restore only this table, into a cluster or node in use: TABLE, SCHEMA.TABLE or DATABASE.SCHEMA.TABLE
    #[arg(long, value_name = "TABLE", group = "part", conflicts_with_all = ["data_dir", "wal_dir", "discard"])]
    table: Option<String>,
    /// Restore only this database, into a cluster or node in use
    #[arg(long, value_name = "NAME", group = "part", conflicts_with_all = ["data_dir", "wal_dir", "discard"])]
    database: Option<String>,
    /// New name of that database, or of that table, also in another schema or database [default: its name in the backup]
    #[arg(long = "as", value_name = "NAME", requires = "part", conflicts_with_all = ["data_dir", "wal_dir", "discard"])]
    new_name: Option<String>,
    /// Restore the state at this time from what `backup --follow` has saved, such as -10m, or in UTC unless it has a zone [default: the latest]
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, conflicts_with = "discard")]
    to: Option<String>,
    /// If the location has backups of several nodes or clusters: the one to restore, as the error without this flag names it
    #[arg(long, value_name = "ID", conflicts_with = "discard")]
    source: Option<String>,
    /// Restore nothing, but drop the hidden rows that an interrupted restore has left in a running cluster
    #[arg(long, conflicts_with_all = ["from", "data_dir", "wal_dir"])]
    discard: bool,
    #[command(flatten)]
    store: StoreFlags,
    #[command(flatten)]
    door: Door,
}

impl Restore {
    /// Copies, and says what to do next.
    pub fn run(self) -> Result<()> {
        let Some(from) = &self.from else {
            return logical::discard(&connect(self.door)?)
                .map(|()| show("the cluster has no unfinished restore now\n"));
        };
        let location = self.store.open(from)?;
        let (source, from) = self.choose(&location)?;
        if self.data_dir.is_some() {
            return self.into_folder(source.as_deref(), &from);
        }
        if source.is_none() && self.table.is_none() && self.database.is_none() {
            let message = format!("{} is a copy of a single node's files, and needs --data-dir", from.display());
            return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
                .with_hint("Restore it into a new data directory. That node can then grow into a cluster."));
        }
        let post = connect(self.door)?;
        let source = match source {
            Some(source) => source,
            None => Box::new(with_bar("copying", |watch| NodeCopy::start(&from, watch))?),
        };
        let choice = |name: String| logical::TableChoice { name, new_name: self.new_name };
        match (self.table, self.database) {
            (Some(name), _) => one_table(&*source, &choice(name), &post),
            (_, Some(name)) => one_database(&*source, &choice(name), &post),
            _ => whole_cluster(&*source, &post),
        }
    }

    /// What to restore, and the path of the newest backup that it may come from. `None` for a copy of a single node's files.
    fn choose(&self, location: &Location) -> Result<(Option<Box<dyn Source>>, PathBuf)> {
        let Location { store, backup: named } = location;
        let backups = backup::select(store, named.as_deref(), self.source.as_deref())?;
        let newest = backups.first().map_or("", String::as_str);
        let path = store.path(newest);
        let source: Box<dyn Source> = match super::follow::replay(location, &backups, self.to.as_deref())? {
            Some(replay) => Box::new(replay),
            None if store.is_shared() || logical::is_logical(&path) => Box::new(Saved::open(store, newest)?),
            None => return Ok((None, path)),
        };
        Ok((Some(source), path))
    }

    fn into_folder(self, source: Option<&dyn Source>, from: &Path) -> Result<()> {
        let own_logs = self.wal_dir.is_some();
        let config = config::load_some([("data_dir", self.data_dir), ("wal_dir", self.wal_dir)])?;
        let (logs, data) = (config.wal_dir(), config.data_dir);
        let restored = with_bar("restoring", |watch| match source {
            Some(source) => logical::restore_to_folder(source, &data, &logs, watch),
            None => backup::restore(from, &data, &logs, watch),
        })?;
        source.into_iter().for_each(|source| warn_of_tables(source, |_| true));
        show(&render(&restored, &data, own_logs.then_some(&logs)));
        Ok(())
    }
}

fn connect(door: Door) -> Result<impl Fn(&str, &[u8]) -> Result<serde_json::Value>> {
    let address = door.address()?;
    // Later requests wait for a node that does not answer.
    http::get(address, "/health")?;
    Ok(move |path: &str, body: &[u8]| http::post_bytes(address, path, body.to_vec()))
}

fn one_table(source: &dyn Source, choice: &logical::TableChoice, post: logical::Post<'_>) -> Result<()> {
    let (done, rows) = with_bar("restoring", |watch| logical::restore_table_from(source, choice, post, watch))?;
    show(&format!("restored {} from {}: {rows} rows\n", printable(&done.name), source.path().display()));
    done.notes.iter().flatten().for_each(|note| show(&format!("note: {}\n", printable(note))));
    warn_of_tables(source, |table| table == done.table);
    Ok(())
}

fn one_database(source: &dyn Source, choice: &logical::TableChoice, post: logical::Post<'_>) -> Result<()> {
    let (done, logical::Loaded { tables, rows, .. }) =
        with_bar("restoring", |watch| logical::restore_database(source, choice, post, watch))?;
    let (name, from) = (printable(&done.name), source.path());
    show(&format!("restored database {name} from {}: {tables} tables with {rows} rows\n", from.display()));
    done.notes.iter().flatten().for_each(|note| show(&format!("note: {}\n", printable(note))));
    warn_of_tables(source, |table| done.tables.contains(&table));
    Ok(())
}

fn whole_cluster(source: &dyn Source, post: logical::Post<'_>) -> Result<()> {
    damaged(&with_bar("verifying", |watch| source.check(watch))?)?;
    let logical::Loaded { tables, rows, bytes: size } =
        with_bar("restoring", |watch| logical::restore_from(source, post, watch))?;
    show(&format!(
        "restored {}: {tables} tables with {rows} rows, {} copied and verified\n",
        source.path().display(),
        bytes(size)
    ));
    warn_of_tables(source, |_| true);
    Ok(())
}

/// Names the restored tables that lack rows of the restored moment. `is_restored` gets their ids in the backup.
fn warn_of_tables(source: &dyn Source, is_restored: impl Fn(TableId) -> bool) {
    source.table_warnings().iter().filter(|(table, _)| is_restored(*table)).for_each(|(_, warning)| warn(warning));
    for part in source.skipped().into_iter().filter(|part| is_restored(part.table)) {
        let message = format!("{} is empty: it was unavailable when the backup was made", part.name);
        let hint = "Foreign keys to it are NOT VALID. `distdb restore --table` gets its rows from an earlier backup.";
        warn(&Error::new(SqlState::WARNING, message).with_hint(hint));
    }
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
