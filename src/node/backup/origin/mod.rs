//! Which node or cluster a backup is of, and the rules that keep the backups of two apart. The manual calls it the *source*.
//!
//! | File | Mechanism |
//! |---|---|
//! | `entries.rs` | reads what the complete backups of a store say about themselves |
//! | `admit.rs` | decides whether a node may add a backup to a store, and which ones its `--keep` may delete |
//! | `select.rs` | decides among which backups a restore takes the newest |
//!
//! A single node has the random number of its data directory, and a cluster its id. A restore into a directory and `distdb recover`
//! draw new ones, since their data may be older than the last backup. Growth keeps the directory's number as that of a member.
//!
//! Backups of releases up to 0.4 are *unrecorded*. Their catalogs can show that they are another node's, but never prove the
//! opposite. So that evidence admits a node, and does not let it delete them.

mod admit;
mod entries;
mod select;

pub use admit::Rules;
pub(super) use admit::{Expired, Owner, admit};
pub use select::select;

use crate::{base::modes::is_default, cluster::Topology};
use serde::{Deserialize, Serialize};

/// What a node says about itself when a backup begins.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Claim {
    id: String,
    /// The ids that the members of a cluster would have as single nodes. Only a node that has grown ever was one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    members: Vec<String>,
}

impl Claim {
    /// `None` for a cluster that has no id yet. `directory` is the number of the node's data directory.
    pub fn of(topology: &Topology, directory: u64) -> Option<Claim> {
        let (id, members) = match topology.is_replicated() {
            true => (topology.id.0, topology.members.values().map(|member| member.folder).collect()),
            false => (directory, Vec::new()),
        };
        let text = |id: u64| format!("{id:016x}");
        (id != 0).then(|| Claim { id: text(id), members: members.into_iter().map(text).collect() })
    }

    /// What to record in the backup that follows one of `last`. `None` if that is another node's or cluster's.
    fn after(&self, last: &Origin) -> Option<Origin> {
        if self.id == last.id {
            return Some(last.clone());
        }
        let grown = || Origin { id: self.id.clone(), grown_from: Some(last.id.clone()), ..last.clone() };
        self.members.contains(&last.id).then(grown)
    }
}

/// What a backup records. It inherits the last two fields from the backup before it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Origin {
    id: String,
    /// The id of the single node that has become this cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    grown_from: Option<String>,
    /// It has passed for the source of the unrecorded backups in its store.
    #[serde(default, skip_serializing_if = "is_default")]
    continues_unrecorded: bool,
}

impl Origin {
    /// Whether a backup of `other` is known to be of this node or cluster.
    fn includes(&self, other: &Origin) -> bool {
        self.id == other.id || self.grown_from.as_ref() == Some(&other.id)
    }
}
