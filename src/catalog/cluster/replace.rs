//! Replacement of a node that has lost its data directory, and of replicas that have lost a part of their logs.
//!
//! The lost member is renamed, so no certificate names it any more and its old directory is fenced for good. It leaves like a dead
//! node that was removed. Its successor joins under the old name with a new number, and so has none of its votes or timestamps.

use super::{
    Member, Mode, Place, Tablet, Topology,
    change::{no_member, refused},
    failover::Action,
};
use crate::{
    base::ids::{NodeId, TabletId},
    error::Result,
};

/// Follows the name of a lost member. No node's name can contain a space.
pub(super) const LOST_SUFFIX: &str = " (lost)";

impl Topology {
    /// Declares a member lost, and admits one node under its name until `until`. Repeated, it only extends that time.
    pub(super) fn replace(&mut self, name: &str, until: u64, now: u64) -> Result<()> {
        self.replacements.retain(|other, until| *until >= now || other == name);
        let Some((node, _)) = self.member(name).filter(|(_, member)| !member.is_lost) else {
            *self.replacements.get_mut(name).ok_or_else(|| no_member(&format!("\"{name}\"")))? = until;
            return Ok(());
        };
        if self.live_members().count() < 2 {
            return Err(refused(format!("\"{name}\" is the only node of the cluster"), "Restore it from a backup."));
        }
        self.tablets.values_mut().for_each(|tablet| tablet.stop_growing_on(node));
        self.members.entry(node).and_modify(|member| {
            member.name.push_str(LOST_SUFFIX);
            (member.is_lost, member.is_leaving, member.hostname) = (true, true, None);
        });
        self.replacements.insert(name.to_owned(), until);
        Ok(())
    }

    /// The members that have not been declared lost.
    pub fn live_members(&self) -> impl Iterator<Item = (NodeId, &Member)> {
        self.members.iter().filter(|(_, member)| !member.is_lost).map(|(node, member)| (*node, member))
    }

    /// Whether a tablet's other replicas can rebuild one right now.
    pub fn is_renewable(&self, id: TabletId) -> bool {
        self.tablets.get(&id).is_some_and(|tablet| {
            !tablet.is_moving() && tablet.wanted.len() >= if tablet.mode == Mode::Raft { 3 } else { 2 }
        })
    }

    /// Gives a replica's place to an empty one with a new incarnation, if that can be done now.
    pub(super) fn renew(&mut self, id: TabletId, old: Place) {
        let is_renewable = self.is_renewable(id);
        let Some(tablet) = self.tablets.get_mut(&id).filter(|_| is_renewable) else { return };
        if let Some(epoch) = tablet.leadership.as_ref().map(|leadership| leadership.epoch) {
            tablet.change_leadership(epoch, &Action::Renew(old.id()));
        } else if let Some(place) = tablet.wanted.iter_mut().find(|place| **place == old) {
            place.incarnation = tablet.next_incarnation;
            tablet.next_incarnation += 1;
            tablet.is_growing = true;
        }
    }

    /// Whether so many of a tablet's replicas were on lost nodes that the others cannot rebuild them.
    pub(super) fn is_unrecoverable(&self, tablet: &Tablet) -> bool {
        super::rebuild::lacks_quorum(self, tablet)
    }

    /// The same by its id. The system tablet is never lost, since it has recorded the loss.
    pub fn is_lost(&self, id: TabletId) -> bool {
        id != self.system_tablet() && self.tablets.get(&id).is_some_and(|tablet| self.is_unrecoverable(tablet))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::{Change, Newcomer, jobs, plan};
    use std::collections::BTreeSet;

    fn member(name: &str, folder: u64) -> Member {
        Member { folder, ..Member::new(name, ([10, 0, 0, 1], 5000).into(), 1) }
    }

    fn replace(topology: &Topology, name: &str) -> Result<Topology> {
        topology.changed(&Change::Replace { name: name.into(), until: 100 }, 0).map(Option::unwrap)
    }

    fn join(topology: &Topology, member: Member, now: u64) -> Result<Option<Topology>> {
        topology.changed(&Change::Join(Box::new(Newcomer { token: String::new(), member })), now)
    }

    #[test]
    fn one_successor_is_admitted_and_the_old_directory_is_fenced() {
        let first = Topology::first(vec![member("a", 1), member("b", 2), member("c", 3)], [TabletId(1)], 3);
        assert!(join(&first, member("c", 4), 0).unwrap_err().hint().unwrap().contains("distdb node replace c"));
        assert!(replace(&first, "x").is_err());
        let waiting = replace(&first, "c").unwrap();
        assert!(replace(&waiting, "c (lost)").is_err());
        assert_eq!(jobs(&waiting)[0].job, "replace node c");
        assert!(waiting.own("c", 3).unwrap_err().message().contains("was removed from the cluster"));
        assert!(join(&waiting, member("d", 4), 0).is_err(), "another name needs a token");
        assert!(join(&waiting, member("c", 4), 101).is_err(), "it is too late");
        assert!(join(&waiting, member("c", 3), 0).is_err(), "this is the old directory");

        let joined = join(&waiting, member("c", 4), 0).unwrap().unwrap();
        assert_eq!(joined.own("c", 4).unwrap(), NodeId(4));
        assert!(joined.own("c", 3).unwrap_err().message().contains("was removed from the cluster and replaced"));
        assert!(join(&joined, member("c", 5), 0).is_err());
        let next = plan(&joined, &BTreeSet::new(), &BTreeSet::new());
        assert!(matches!(next, Some(Change::Move { from, to, .. }) if (from.node, to.node) == (NodeId(3), NodeId(4))));
    }
}
