//! `distdb backup`: a copy of a running node or cluster.

use super::{
    complain,
    door::{Door, show_warning},
    endpoint::Endpoint,
    http,
    progress::{bytes, with_bar},
    say, show,
    store::StoreFlags,
    table,
};
use crate::{
    Error, Result,
    base::{sqlstate::SqlState, system_time},
    node::backup::{
        self, Made, Rules,
        logical::{self, Saved, Source},
        store::Store,
    },
};
use clap::Args;
use serde_json::{Value, json};
use std::path::PathBuf;

/// What `distdb backup --help` says first.
pub const LONG_ABOUT: &str = "\
Back up a running node or cluster into a directory on this machine or into object storage, without stopping it.

A backup has every transaction that was acknowledged before the command started, and no partial transaction. For a single node it \
is a copy of the files, so the command must run on the node's machine, as its user or as root. \
Pointed at any node of a cluster, it makes a logical backup: \
the catalog and all rows at one timestamp, which can be restored into any number of nodes. Multi-leader tables have no common \
timestamp; their rows are saved as they are when they are read.

Each backup gets its own directory, named after the time. Backups are incremental: files that an earlier backup in the same \
directory already has are verified and hard-linked, so any backup can be deleted independently. If an earlier backup is damaged, \
the command warns and copies those files from the node. An interrupted backup ends in .partial and is never restored; the next \
backup reuses its files.

A backup records the node or cluster that it is of. The command refuses a location whose newest backup is another one's, so that an \
empty node cannot replace the backups of a lost one. A restored or recovered node, or an earlier copy of its files, counts as another one; a node that has grown into \
a cluster does not. --keep deletes only backups that are known to be of the same node or cluster.

Keep the directory on another disk than the node's, and copy it to another machine with `rsync -aH` to preserve the links.

With s3://BUCKET/PREFIX, or with a key, the backup is logical and shares its chunks with the others there. Object storage needs \
AWS_REGION or AWS_ENDPOINT_URL, or those settings in a profile. As in the AWS SDKs, the credentials come from AWS_ACCESS_KEY_ID and \
AWS_SECRET_ACCESS_KEY, the profile, a web identity, or the role of the container or instance.";

const EXAMPLES: &str = "\
Examples:
  distdb backup /mnt/backups
  distdb backup /mnt/backups --keep 7          keep only the newest 7 backups
  distdb backup /mnt/backups --follow          go on saving the changes
  distdb backup /mnt/backups --start-over      once, after the node was restored
  distdb backup /mnt/backups --http-port 18000
  distdb backup s3://acme/distdb --keep 7 --key-file backup.key
  distdb backup /mnt/undo --as-of '2026-03-01 14:30:00+00'

Then:
  distdb scrub --data-dir /mnt/backups                verify all backups
  distdb restore /mnt/backups --data-dir /srv/new     restore the newest one as a single node
  distdb restore /mnt/backups --http-port 18000       restore a cluster's into an empty cluster";

/// The arguments of `backup`.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub struct Backup {
    /// Directory or s3://BUCKET/PREFIX that holds only backups of this node or cluster
    #[arg(value_name = "DIR")]
    place: PathBuf,
    /// After a successful backup, delete all but this many of the newest of this node or cluster [default: keep all]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u16).range(1..))]
    keep: Option<u16>,
    /// Go on although the location has the backups of another node or cluster, which stay. With --follow, also accept a gap in the changes
    #[arg(long)]
    start_over: bool,
    /// Make a logical backup of a single node too, which needs no access to its files
    #[arg(long)]
    logical: bool,
    /// Leave out the rows of tables that cannot be read, and name these tables; implies --logical
    #[arg(long)]
    skip_unavailable: bool,
    /// Save the data of a past time within `history-retention`, such as -10m, or in UTC unless it has a zone; implies --logical
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, conflicts_with = "keep")]
    as_of: Option<String>,
    #[command(flatten)]
    changes: super::follow::FollowFlags,
    #[command(flatten)]
    store: StoreFlags,
    #[command(flatten)]
    door: Door,
}

impl Backup {
    /// Copies, and says what came of it.
    pub fn run(self) -> Result<()> {
        let as_of_micros = self.as_of.as_deref().map(logical::past_micros).transpose()?;
        let address = self.door.address()?;
        let location = self.store.open(&self.place)?;
        let (place, store) = (location.path(), location.store);
        if location.backup.is_some() {
            let message = format!("{} is itself a backup", place.display());
            return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .with_hint("Name the place that it lies in."));
        }
        let rules = Rules { keep: self.keep.map(usize::from), starts_over: self.start_over };
        // Only the members of a cluster list partitions there.
        let is_cluster = cluster(address)?.get("partitions").is_some();
        let options = logical::ExportOptions { skips_unavailable: self.skip_unavailable, as_of_micros };
        if self.logical
            || self.changes.follow
            || store.is_shared()
            || logical::changes::is_followed(&store)?
            || options != logical::ExportOptions::default()
            || is_cluster
        {
            let post = |path: &str, body: &[u8]| post(address, path, body);
            if self.changes.follow {
                return self.changes.run(&store, rules, &post);
            }
            return save_logical(&store, rules, &options, &post).map(drop);
        }
        let ask = Box::new(move |path: &str| http::post(address, path));
        let made = with_bar("copying", |watch| backup::make_with(&place, rules, ask, watch))?;
        warn_of_damage(&made.damage);
        show(&render(&made));
        Ok(())
    }
}

fn cluster(address: &Endpoint) -> Result<Value> {
    Ok(serde_json::from_str(&http::get(address, "/cluster")?.body).unwrap_or_default())
}

/// Sends a request of a logical backup. During an upgrade, a member of release 0.4 names its cluster only under `/cluster`.
fn post(address: &Endpoint, path: &str, body: &[u8]) -> Result<Value> {
    let mut answer = http::post_bytes(address, path, body.to_vec()).inspect(show_warning)?;
    if let Some(begun) =
        answer.as_object_mut().filter(|it| path.starts_with("/backup/begin") && !it.contains_key("source"))
        && let Some(id) = cluster(address)?["cluster"].as_str().filter(|id| id.bytes().any(|digit| digit != b'0'))
    {
        begun.insert("source".into(), json!({ "id": id }));
    }
    Ok(answer)
}

/// Makes a logical backup, and reports it.
pub(super) fn save_logical(
    store: &Store,
    rules: Rules,
    options: &logical::ExportOptions,
    post: logical::Post<'_>,
) -> Result<Saved> {
    let (made, saved) = with_bar("copying", |watch| logical::make_in(store, rules, options, post, watch))?;
    warn_of_damage(&made.damage);
    made.incomplete_tables.iter().for_each(|table| complain(&say("warning", &incomplete(table))));
    let skipped = if options.as_of_micros.is_some() { skipped_in_past } else { skipped };
    saved.skipped().iter().for_each(|table| complain(&say("warning", &skipped(&table.name))));
    show(&render_logical(&made, options.as_of_micros));
    Ok(saved)
}

fn warn_of_damage(damage: &[Error]) {
    for damage in damage {
        let hint = "That backup cannot be restored: delete it. The new backup is intact.";
        complain(&say("warning", &damage.clone().with_hint(hint)));
    }
}

fn incomplete(table: &str) -> Error {
    let message = format!("the backup may lack acknowledged writes to {}", table::printable(table));
    Error::new(SqlState::WARNING, message)
        .with_detail("Some replicas of this multi-leader table were down, and its write quorum is small or sloppy.")
        .with_hint("Make another backup when all nodes are up.")
}

fn skipped(table: &str) -> Error {
    Error::new(SqlState::WARNING, format!("skipped {}, which is unavailable", table::printable(table)))
        .with_detail("The backup has its definition, but none of its rows. No older backup was removed.")
        .with_hint("Make another backup when the table is available again.")
}

fn skipped_in_past(table: &str) -> Error {
    Error::new(
        SqlState::WARNING,
        format!("skipped {}, whose rows of that time cannot be read", table::printable(table)),
    )
    .with_detail("The backup has its definition, but none of its rows.")
    .with_hint("Only Raft tables have history. `distdb restore --table` gets the others from an ordinary backup.")
}

fn render_logical(made: &logical::Made, as_of_micros: Option<i64>) -> String {
    let logical::Made { folder, tables, rows, chunks_written, written_bytes, chunks_linked, removed, .. } = made;
    let time = as_of_micros.map_or(String::new(), |micros| format!(" as of {}", system_time::show(micros)));
    let mut text = format!("{tables} tables with {rows} rows{time} are saved in {}\n", folder.display());
    text.push_str(&format!(
        "{} written: {chunks_written} chunks; {chunks_linked} chunks linked from earlier backups\n",
        bytes(*written_bytes)
    ));
    text + &render_keep(removed, &made.foreign)
}

/// What `--keep` has done.
fn render_keep(removed: &[PathBuf], foreign: &[PathBuf]) -> String {
    let mut text = String::from_iter(removed.iter().map(|folder| format!("removed {}\n", folder.display())));
    if let Some(newest) = foreign.first() {
        text.push_str(&format!(
            "note: --keep leaves the backups that are not known to be of this node or cluster: {}, up to {}\n",
            foreign.len(),
            newest.display()
        ));
    }
    text
}

/// What was made, a line each.
fn render(made: &Made) -> String {
    let Made { folder, node_id, tables_copied, tables_linked, copied_bytes, removed, foreign, damage: _ } = made;
    let mut text = format!("{node_id} is saved in {}\n", folder.display());
    text.push_str(&format!(
        "{} copied: {tables_copied} SSTables and the write-ahead logs; {tables_linked} SSTables linked from earlier backups\n",
        bytes(*copied_bytes)
    ));
    text + &render_keep(removed, foreign)
}
