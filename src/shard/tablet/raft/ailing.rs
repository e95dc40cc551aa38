//! Which replicas do not do their part, as their core knows: those here, and those that follow a leader here.

use super::Replicas;
use crate::base::ids::{NodeId, TabletId};
use std::time::Duration;

/// A group may be without a leader for so long before it counts: as a rule it soon elects another.
const LEADERLESS_MAX: Duration = Duration::from_secs(5);

/// A replica that does not do its part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ailing {
    pub node: NodeId,
    pub tablet: TabletId,
    pub ailment: Ailment,
}

/// What is wrong with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Ailment {
    /// Its data is damaged: it takes part in nothing.
    Damaged,
    /// It could not write, and takes part in nothing until its node restarts.
    Stopped,
    /// It does not answer its leader, or lacks much.
    Behind,
    /// It has not found a leader for some time.
    Leaderless,
    /// Its tree is damaged. It votes and replicates until it has a sound copy.
    Repairing,
    /// Its disk is full. It serves reads, and catches up when there is room.
    DiskFull,
}

impl Replicas {
    /// See the module. Nodes that nothing is heard of are not gone into.
    pub fn ailing(&self) -> Vec<Ailing> {
        let (own, now) = (self.0.options.node, self.0.common.env.now());
        let out = self.out_of_service().into_iter().map(|(tablet, out)| {
            let ailment = if out.may_be_well { Ailment::Stopped } else { Ailment::Damaged };
            Ailing { node: own, tablet, ailment }
        });
        let mut ailing: Vec<Ailing> = out.collect();
        for replica in self.all() {
            let tablet = replica.tablet;
            let group = replica.group.borrow();
            let leads_without_tree = group.status().leader == Some(replica.id) && replica.lsm().is_none();
            let damaged = replica.integrity.damaged_followers(now).into_iter().map(|id| id.node);
            let damaged = damaged.chain(replica.integrity.is_damaged().then_some(own));
            ailing.extend(damaged.map(|node| Ailing { node, tablet, ailment: Ailment::Repairing }));
            let full = group.followers().map(|it| it.id.node).chain([own]).filter(|node| self.is_disk_full(*node));
            ailing.extend(full.map(|node| Ailing { node, tablet, ailment: Ailment::DiskFull }));
            if leads_without_tree && !replica.is_private()
                || replica.leaderless_since().is_some_and(|since| now >= since + LEADERLESS_MAX)
            {
                ailing.push(Ailing { node: own, tablet, ailment: Ailment::Leaderless });
            }
            let lagging = group.lagging_replicas();
            let heard_of = lagging.iter().filter(|id| !self.0.detector.borrow().suspects(id.node));
            ailing.extend(heard_of.map(|id| Ailing { node: id.node, tablet, ailment: Ailment::Behind }));
        }
        ailing
    }
}
