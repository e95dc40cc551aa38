//! Whether a node may add a backup to a store, and which backups there are its own. Nothing here writes.

use super::{
    Claim, Origin,
    entries::{self, Entry, continues},
    marks::Marks,
};
use crate::{
    base::sqlstate::SqlState,
    error::{Error, Result},
    node::backup::{
        logical::{Post, Probe},
        store::Store,
    },
};
use std::path::PathBuf;

/// What a backup may do to the store that it goes to.
#[derive(Clone, Copy, Debug, Default)]
pub struct Rules {
    /// Only so many backups of its source stay.
    pub keep: Option<usize>,
    /// It may follow the backups of another source.
    pub starts_over: bool,
}

/// A node or cluster that is admitted to a store.
pub(in crate::node::backup) struct Owner {
    /// What its backup records. `None` if the node is too old to say.
    pub origin: Option<Origin>,
    marks: Marks,
    slots: Vec<String>,
}

/// What `--keep` does with the complete backups of a store.
#[derive(Default)]
pub(in crate::node::backup) struct Expired {
    /// The names of those to delete.
    pub own: Vec<String>,
    /// Those that are not known to be the owner's, newest first. They stay, and do not count.
    pub foreign: Vec<PathBuf>,
}

/// Fails with 42704 if the newest backups of a store are not the node's, unless it starts over. `slots` are those that the node
/// has for `backup --follow`.
pub(in crate::node::backup) fn admit(
    store: &Store,
    claim: Option<Claim>,
    slots: Vec<String>,
    starts_over: bool,
    post: Post<'_>,
) -> Result<Owner> {
    let (names, mut recorded, mut unrecorded) = (entries::names(store)?, None, None);
    for name in &names {
        match Entry::read(store, name)? {
            Some(Entry { origin: Some(origin), .. }) => {
                recorded = Some((name, origin));
                break;
            }
            entry => unrecorded = unrecorded.or(entry),
        }
    }
    let continued = claim.as_ref().zip(recorded.as_ref()).and_then(|(claim, (_, last))| claim.after(last));
    let is_foreign = recorded.is_some() && continued.is_none();
    let last = recorded.as_ref().map(|(_, last)| last);
    let is_behind = claim.as_ref().zip(last).is_some_and(|(claim, last)| claim.is_behind(last));
    let origin = continued.or_else(|| claim.as_ref().map(|claim| claim.first(last)));
    let mut owner = Owner { origin, marks: claim.map(|claim| claim.marks).unwrap_or_default(), slots };
    let objection = match (recorded, unrecorded) {
        (Some((name, _)), _) if is_behind => {
            Some(format!("This node or cluster runs on an earlier copy of the data that {name} was made of."))
        }
        (Some((name, last)), _) if is_foreign => {
            let own = owner.origin.as_ref().map_or("too old to say which it is", |own| own.id.as_str());
            Some(format!("{name} is of the source {}, and this one is {own}.", last.id.escape_default()))
        }
        (_, Some(entry)) => {
            let doubt = if owner.has_made(&entry) { None } else { doubt(store, &entry, post)? };
            if let (None, Some(origin)) = (doubt, &mut owner.origin) {
                origin.continues_unrecorded = true;
            }
            doubt.map(|doubt| format!("{} records no source, and {doubt}.", entry.name))
        }
        (Some(_), None) => None,
        (None, None) => names.first().map(|name| format!("{name} is damaged, so its source is unknown.")),
    };
    objection.filter(|_| !starts_over).map_or(Ok(owner), |why| Err(refusal(store, why)))
}

/// Why a node does not pass for the source of an unrecorded backup.
fn doubt(store: &Store, entry: &Entry, post: Post<'_>) -> Result<Option<&'static str>> {
    let Some(saved) = entry.catalog(store) else { return Ok(Some("its catalog cannot be read")) };
    let node = Probe::take(post)?;
    Ok(if node.created.is_some_and(|created| created > entry.taken) {
        Some("is older than this node or cluster")
    } else if node.is_empty && !entry.is_empty {
        Some("this node or cluster has no rows")
    } else {
        (!continues(&saved, &node.catalog)).then_some("its catalog is not an earlier state of this one")
    })
}

fn refusal(store: &Store, why: String) -> Error {
    let message = format!("the backups in {} are not known to be of this node or cluster", store.path("").display());
    Error::new(SqlState::UNDEFINED_OBJECT, message).with_detail(why).with_hint(
        "Check that the node runs on the right data directory. If it does, as after a restore, choose another location, \
         or add --start-over once. The backups that are there then stay.",
    )
}

impl Owner {
    /// The random name of a slot identifies the source of an unrecorded backup. Otherwise `--keep` could never delete the full
    /// backups that a chain of changes had before an upgrade, nor any change after them.
    fn has_made(&self, entry: &Entry) -> bool {
        match &entry.origin {
            Some(other) => {
                self.origin.as_ref().is_some_and(|own| own.includes(other)) && self.marks.include(other.mark)
            }
            None => entry.slots.iter().any(|slot| self.slots.contains(slot)),
        }
    }

    /// Sorts out the backups of a store after one was added.
    pub fn expired(&self, store: &Store, keep: Option<usize>) -> Result<Expired> {
        let mut expired = Expired::default();
        let Some(keep) = keep else { return Ok(expired) };
        for name in entries::names(store)? {
            match Entry::read(store, &name)?.is_some_and(|entry| self.has_made(&entry)) {
                true => expired.own.push(name),
                false => expired.foreign.push(store.path(&name)),
            }
        }
        Ok(Expired { own: expired.own.into_iter().skip(keep.max(1)).collect(), ..expired })
    }
}
