//! Which node or cluster a backup is of, and the rules that keep the backups of two apart. The manual calls it the *source*.
//!
//! | File | Mechanism |
//! |---|---|
//! | `entries.rs` | reads what the complete backups of a store say about themselves |
//! | `marks.rs` | has each backup leave a mark in its source |
//! | `admit.rs` | decides whether a node may add a backup to a store, and which ones its `--keep` may delete |
//! | `select.rs` | decides among which backups a restore takes the newest |
//!
//! A single node has the random number of its data directory, and a cluster its id. A restore into a directory and `distdb recover`
//! draw new ones, since their data may be older than the last backup. Growth keeps the directory's number as that of a member.
//! A copy of a directory has the same number. If it lacks the mark of the last backup, it counts as another source.
//!
//! Backups of releases up to 0.4 are *unrecorded*. Their catalogs can show that they are another node's, but never prove the
//! opposite. So that evidence admits a node, and does not let it delete them.

mod admit;
mod entries;
mod marks;
mod select;

pub use admit::Rules;
pub(super) use admit::{Expired, Owner, admit};
pub use select::select;

use crate::{base::modes::is_default, error::Result, shard::Shard};
use marks::{Mark, Marks};
use serde::{Deserialize, Serialize};

/// What a node says about itself when a backup begins.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Claim {
    id: String,
    /// The ids that the members of a cluster would have as single nodes. Only a node that has grown ever was one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    members: Vec<String>,
    #[serde(default)]
    marks: Marks,
}

impl Claim {
    /// `None` for a cluster that has no id yet. `directory` is the number of the node's data directory, and `run` that of its start.
    pub async fn of(shard: &Shard, directory: u64, run: u64) -> Result<Option<Claim>> {
        let marks = Box::pin(Marks::add(shard.kv(), run)).await?;
        let topology = shard.control().topology();
        let (id, members) = match topology.is_replicated() {
            true => (topology.id.0, topology.members.values().map(|member| member.folder).collect()),
            false => (directory, Vec::new()),
        };
        let text = |id: u64| format!("{id:016x}");
        Ok((id != 0).then(|| Claim { id: text(id), members: members.into_iter().map(text).collect(), marks }))
    }

    /// What to record in the backup that follows one of `last`. `None` if that has another source.
    fn after(&self, last: &Origin) -> Option<Origin> {
        let next = Origin { mark: self.marks.newest(), ..last.clone() };
        if self.is_behind(last) {
            None
        } else if self.id == last.node_or_cluster() {
            Some(next)
        } else {
            self.is_or_was(last).then(|| Origin { id: self.id.clone(), grown_from: Some(last.id.clone()), ..next })
        }
    }

    /// What to record in its first backup. An outdated copy gets an id of its own, or it could delete the backups of its original.
    fn first(&self, last: Option<&Origin>) -> Origin {
        let lacked = last.filter(|last| self.is_behind(last)).and_then(|last| last.mark);
        let suffix = lacked.map(|mark| format!("-{:08x}", mark.run.wrapping_add(mark.count) as u32));
        let id = self.id.clone() + &suffix.unwrap_or_default();
        Origin { id, mark: self.marks.newest(), ..Origin::default() }
    }

    /// Whether it runs on an earlier copy of the data that `last` is of.
    fn is_behind(&self, last: &Origin) -> bool {
        self.is_or_was(last) && !self.marks.include(last.mark)
    }

    fn is_or_was(&self, last: &Origin) -> bool {
        self.members.iter().chain([&self.id]).any(|id| id == last.node_or_cluster())
    }
}

/// What a backup records. It inherits the last two fields from the backup before it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Origin {
    id: String,
    /// `None` until a cluster's upgrade is finished.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    mark: Option<Mark>,
    /// The id of the single node that has become this cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    grown_from: Option<String>,
    /// It has passed for the source of the unrecorded backups in its store.
    #[serde(default, skip_serializing_if = "is_default")]
    continues_unrecorded: bool,
}

impl Origin {
    /// The id without the suffix of [`Claim::first`].
    fn node_or_cluster(&self) -> &str {
        self.id.split_once('-').map_or(self.id.as_str(), |(id, _)| id)
    }

    /// Whether a backup of `other` is known to be of this node or cluster.
    fn includes(&self, other: &Origin) -> bool {
        self.id == other.id || self.grown_from.as_ref() == Some(&other.id)
    }
}
