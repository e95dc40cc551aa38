//! `distdb backup`: a copy of a running node.

use super::{
    complain,
    door::Door,
    http,
    progress::{bytes, with_bar},
    say, show,
};
use crate::{
    Result, config,
    node::backup::{self, Made},
};
use clap::Args;
use std::path::PathBuf;

/// What `distdb backup --help` says first.
pub const LONG_ABOUT: &str = "\
Back up a running node into a directory on this machine, without stopping it.

A backup is a consistent copy of the whole node: it has every transaction that was acknowledged before the command started, and \
no partial transaction. Each backup gets its own directory, named after the time. Backups are incremental: SSTables that an \
earlier backup in the same directory already has are verified and hard-linked, so any backup can be deleted independently. If an \
earlier backup is damaged, the command warns and copies those files from the node. An interrupted backup ends in .partial and \
is never restored; the next backup reuses its files.

Keep the directory on another disk than the node's, and copy it to another machine with `rsync -aH` to preserve the links.";

const EXAMPLES: &str = "\
Examples:
  distdb backup /mnt/backups
  distdb backup /mnt/backups --keep 7          keep only the newest 7 backups
  distdb backup /mnt/backups --http-port 18000

Then:
  distdb scrub --data-dir /mnt/backups                verify all backups
  distdb restore /mnt/backups --data-dir /srv/new     restore the newest one

Only a single node can be backed up, not a member of a cluster.";

/// The arguments of `backup`.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub struct Backup {
    /// Directory that holds only backups of this node
    #[arg(value_name = "DIR")]
    place: PathBuf,
    /// After a successful backup, delete all but this many of the newest [default: keep all]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u16).range(1..))]
    keep: Option<u16>,
    #[command(flatten)]
    door: Door,
}

impl Backup {
    /// Copies, and says what came of it.
    pub fn run(self) -> Result<()> {
        let address = self.door.address()?;
        let place = config::expand_home(self.place)?;
        let ask = Box::new(move |path: &str| http::post(address, path));
        let made = with_bar("copying", |watch| backup::make(&place, self.keep.map(usize::from), ask, watch))?;
        for damage in &made.damage {
            let hint = "That backup cannot be restored: delete it. The new backup is intact.";
            complain(&say("warning", &damage.clone().with_hint(hint)));
        }
        show(&render(&made));
        Ok(())
    }
}

/// What was made, a line each.
fn render(made: &Made) -> String {
    let Made { folder, node_id, tables_copied, tables_linked, copied_bytes, removed, damage: _ } = made;
    let mut text = format!("{node_id} is saved in {}\n", folder.display());
    text.push_str(&format!(
        "{} copied: {tables_copied} SSTables and the write-ahead logs; {tables_linked} SSTables linked from earlier backups\n",
        bytes(*copied_bytes)
    ));
    for folder in removed {
        text.push_str(&format!("removed {}\n", folder.display()));
    }
    text
}
