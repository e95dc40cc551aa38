//! `distdb restore`: a backup becomes a node that can be started.

use super::{
    progress::{bytes, with_bar},
    show,
};
use crate::{
    Result, config,
    node::backup::{self, Restored},
};
use clap::Args;
use std::path::{Path, PathBuf};

/// What `distdb restore --help` says first.
pub const LONG_ABOUT: &str = "\
Restore a backup into a new data directory.

Everything is verified as it is copied: each log record, and each block and key of the SSTables. If a file is damaged, the \
command names it and leaves nothing behind. The target directory must be empty, so a restore never overwrites data.";

const EXAMPLES: &str = "\
Examples:
  distdb restore /mnt/backups --data-dir /srv/new                        the newest backup there
  distdb restore /mnt/backups/backup-20261218-045012 --data-dir /srv/new     a specific one

The last line of the output is the command that starts the node.";

/// The arguments of `restore`.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub struct Restore {
    /// Directory that was given to `distdb backup`, or one backup in it
    #[arg(value_name = "DIR")]
    from: PathBuf,
    /// New data directory
    #[arg(long, value_name = "DIR")]
    data_dir: String,
    /// New directory for the write-ahead logs, to put them on another device [default: DATA_DIR/wal]
    #[arg(long, value_name = "DIR")]
    wal_dir: Option<String>,
}

impl Restore {
    /// Copies, and says how to start the node.
    pub fn run(self) -> Result<()> {
        let own_logs = self.wal_dir.is_some();
        let config = config::load_some([("data_dir", Some(self.data_dir)), ("wal_dir", self.wal_dir)])?;
        let (logs, data) = (config.wal_dir(), config.data_dir);
        let from = config::expand_home(self.from)?;
        let restored = with_bar("restoring", |watch| backup::restore(&from, &data, &logs, watch))?;
        show(&render(&restored, &data, own_logs.then_some(&logs)));
        Ok(())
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
