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
Make a node of a backup, in a new data folder.

Everything that is read is checked: each record of the logs, each block and each key of the tables. What is damaged is named, \
and then there is no node and nothing is left behind. A folder that has something in it is refused, so a backup never lies \
over data.";

const EXAMPLES: &str = "\
Examples:
  distdb restore /mnt/backups --data-dir /srv/new                        the newest backup there
  distdb restore /mnt/backups/backup-20261218-045012 --data-dir /srv/new     a certain one

The last line of the output is the command that starts the node.";

/// The arguments of `restore`.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub struct Restore {
    /// Folder that `distdb backup` was given, or one backup in it
    #[arg(value_name = "DIR")]
    from: PathBuf,
    /// New folder for the node's data
    #[arg(long, value_name = "FOLDER")]
    data_dir: String,
    /// New folder for its logs, if they shall lie on another device [default: DATA_DIR/wal]
    #[arg(long, value_name = "FOLDER")]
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
        "{} is in {}, {} copied and checked; start it with\ndistdb start --node-id {node_id} --cores {shards} --data-dir {}{logs}\n",
        from.display(),
        data.display(),
        bytes(*copied_bytes),
        data.display()
    )
}
