//! The topology of a single node: one member, and one unreplicated tablet per core.

use super::{Member, Mode, Place, Tablet, Topology};
use crate::base::{
    features::Features,
    ids::{NodeId, Seat, ShardId, TabletId},
};
use std::net::Ipv4Addr;

impl Topology {
    /// A node outside any cluster. Its number is 0, and tablet `n` is the own tree of core `n`.
    pub fn single(name: &str, cores: u16) -> Topology {
        let (node, member) = (NodeId::default(), Member::new(name, (Ipv4Addr::LOCALHOST, 0).into(), cores));
        let tablets = (0..cores).map(|core| {
            let place = Place { seat: Seat { node, core: ShardId(core) }, incarnation: 0 };
            (TabletId(core.into()), Tablet { mode: Mode::Local, ..Tablet::new(vec![place], 0) })
        });
        Topology {
            version: 1,
            members: [(node, member)].into(),
            tablets: tablets.collect(),
            next_node: 1,
            founded: cores.into(),
            next_tablet: cores.into(),
            copies: 1,
            features: Features::supported(),
            ..Topology::default()
        }
    }

    /// Whether any tablet has a replicated mode.
    pub fn is_replicated(&self) -> bool {
        self.tablets.values().any(|tablet| tablet.mode != Mode::Local)
    }

    /// The core that serves a tablet of mode [`Mode::Local`]. `None` for any other tablet.
    #[inline]
    pub fn local_core(&self, tablet: TabletId) -> Option<ShardId> {
        let tablet = self.tablets.get(&tablet).filter(|tablet| tablet.mode == Mode::Local)?;
        tablet.wanted.first().map(|place| place.seat.core)
    }

    /// The tablets of mode [`Mode::Local`], in ascending order.
    pub fn local_tablets(&self) -> Vec<TabletId> {
        self.tablets.iter().filter(|(_, tablet)| tablet.mode == Mode::Local).map(|(id, _)| *id).collect()
    }

    /// The tablet that stores the topology.
    pub fn system_tablet(&self) -> TabletId {
        if self.local_core(TabletId(0)).is_some() { TabletId(0) } else { TabletId::FIRST_REPLICATED }
    }

    /// The topology that a stored one stands for. A single node takes only the version and the settings from it, since its
    /// data may have been restored under another name.
    pub fn restored(&self, stored: Topology) -> Topology {
        match stored.is_replicated() {
            true => stored.with_baseline(),
            false => Topology { version: stored.version, settings: stored.settings, ..self.clone() },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mode_and_not_the_id_decides_where_a_tablet_is() {
        let mut topology = Topology::single("one", 2);
        assert_eq!([1, 2].map(|id| topology.local_core(TabletId(id))), [Some(ShardId(1)), None]);
        assert_eq!((topology.is_replicated(), topology.system_tablet()), (false, TabletId(0)));
        topology.tablets.values_mut().for_each(|tablet| tablet.mode = Mode::Raft);
        assert_eq!(topology.local_core(TabletId(1)), None);
        assert_eq!((topology.is_replicated(), topology.system_tablet()), (true, TabletId::FIRST_REPLICATED));
    }
}
