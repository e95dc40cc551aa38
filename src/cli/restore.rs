//! `distdb restore`: a backup becomes a node that can be started, or fills an empty cluster.

use super::{
    door::Door,
    http,
    inspect::damaged,
    progress::{bytes, with_bar},
    show,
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

The target must be empty, so a restore never overwrites data.";

const EXAMPLES: &str = "\
Examples:
  distdb restore /mnt/backups --data-dir /srv/new                            the newest backup there
  distdb restore /mnt/backups/backup-20261218-045012 --data-dir /srv/new     a specific one
  distdb restore /mnt/backups --http-port 18000                              into the cluster of that node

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
            return into_cluster(from.as_deref(), self.door);
        };
        let own_logs = self.wal_dir.is_some();
        let config = config::load_some([("data_dir", Some(data_dir)), ("wal_dir", self.wal_dir)])?;
        let (logs, data) = (config.wal_dir(), config.data_dir);
        let restored = with_bar("restoring", |watch| backup::restore(from, &data, &logs, watch))?;
        show(&render(&restored, &data, own_logs.then_some(&logs)));
        Ok(())
    }
}

/// Without a backup, it discards an interrupted restore.
fn into_cluster(from: Option<&Path>, door: Door) -> Result<()> {
    let from = from.map(backup::choose).transpose()?;
    if let Some(from) = from.as_ref().filter(|from| !logical::is_logical(from)) {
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
    damaged(&with_bar("verifying", |watch| logical::verify(&from, None, watch))?.damage)?;
    let logical::Loaded { tables, rows, bytes: size } =
        with_bar("restoring", |watch| logical::restore(&from, &post, watch))?;
    show(&format!(
        "restored {}: {tables} tables with {rows} rows, {} copied and verified\n",
        from.display(),
        bytes(size)
    ));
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
