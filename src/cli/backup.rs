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
Copy a running node into a folder on this machine, without stopping it.

A backup is the whole node at one moment: everything that was acknowledged before the command began is in it, and no \
transaction is there in part. Each gets a folder of its own, named by the time. What an earlier backup in the same \
place has already is read, checked and linked, not copied, so later ones are small; each can be removed by itself all the \
same. Should an earlier one be damaged, that is said, and the new one gets its files from the node. \
A backup that was cut off is called .partial, is never restored, and the next one goes on with what it has.

Put the folder on another disk than the node's, and copy it to another machine: with `rsync -aH`, so that links stay links.";

const EXAMPLES: &str = "\
Examples:
  distdb backup /mnt/backups
  distdb backup /mnt/backups --keep 7          of the backups there, only the newest 7 stay
  distdb backup /mnt/backups --http-port 18000

Then:
  distdb scrub --data-dir /mnt/backups/backup-20261218-045012     reads all of it and checks it
  distdb restore /mnt/backups --data-dir /srv/new                 the newest, as a node that can be started

A node of a cluster is refused: its partitions have their copies on other nodes.";

/// The arguments of `backup`.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub struct Backup {
    /// Folder for backups of this node, and nothing else
    #[arg(value_name = "DIR")]
    place: PathBuf,
    /// Remove all but the newest so many once this one is whole [default: all stay]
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
            let hint = "That backup cannot be restored: remove it. The new one is whole.";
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
        "{} copied: {tables_copied} tables and the logs; {tables_linked} tables were there already\n",
        bytes(*copied_bytes)
    ));
    for folder in removed {
        text.push_str(&format!("removed {}\n", folder.display()));
    }
    text
}
