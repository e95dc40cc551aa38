//! The first topology of a cluster that `distdb recover` makes of the survivors of another.

use super::{Member, Settings, Topology};
use crate::base::ids::{ClusterId, NodeId};

/// How far the new counters start beyond the newest ones that a survivor knows. The lost majority may have gone on without it.
const VERSION_MARGIN: u64 = 1 << 20;
const TABLET_MARGIN: u32 = 10_000;
const INCARNATION_MARGIN: u32 = 1 << 16;

/// A cluster of one with the settings of `old`, laid out like a single node that has grown. It has no join tokens.
pub fn successor(old: &Topology, node: NodeId, member: Member, id: ClusterId) -> Topology {
    // The first release stored no replication factor.
    let most_replicas = old.tablets.values().map(|tablet| tablet.wanted.len()).max().unwrap_or(1);
    let copies = if old.copies == 0 { most_replicas } else { old.copies };
    let mut new = Topology::grown(member.clone(), member.cores, copies, id);
    let incarnation = old.tablets.values().map(|it| it.next_incarnation).max().unwrap_or(0) + INCARNATION_MARGIN;
    for tablet in new.tablets.values_mut() {
        tablet.next_incarnation = incarnation + 1;
        for place in &mut tablet.wanted {
            (place.seat.node, place.incarnation) = (node, incarnation);
        }
    }
    new.members = [(node, member)].into();
    new.version = old.version + VERSION_MARGIN;
    new.next_node = old.next_node;
    // Clients' session tokens name leader-follower and multi-leader tablets, whose positions start over.
    new.next_tablet = old.next_tablet.max(new.next_tablet) + TABLET_MARGIN;
    new.settings = Settings { starts_compact: false, ..old.settings };
    new.settings.restart_history();
    new
}
