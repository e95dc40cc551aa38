//! The servers that a driver knows, and which of them to ask first.

use super::{Contact, unexpected};
use crate::{
    base::{
        hash::HashMap,
        ids::{NodeId, Seat, ShardId},
        limits::SHARDS_MAX,
    },
    error::Result,
    transport::{Class, LinkState, PeerAddress, Transport, identity, kv},
};
use bytes::Bytes;
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    net::SocketAddr,
};

/// Leaders that are remembered. With more, all are forgotten and found again.
const LEADERS_MAX: usize = 1 << 16;

/// The transport's address book. Members have their own numbers in it, and contacts the highest ones.
pub(super) struct Directory {
    transport: Transport,
    cluster: String,
    contacts: Vec<Seat>,
    members: RefCell<BTreeMap<NodeId, kv::Member>>,
    /// The highest map version that a list of members came with.
    version: Cell<u64>,
    is_behind_routers: Cell<bool>,
    /// By tablet.
    leaders: RefCell<HashMap<u32, Seat>>,
    /// Spreads calls over servers.
    turn: Cell<u64>,
}

impl Directory {
    pub fn new(transport: Transport, cluster: String, contacts: &[Contact], seed: u64) -> Directory {
        let register = |(number, contact): (u32, &Contact)| {
            let node = NodeId(u32::MAX - number);
            transport.set_peer(node, PeerAddress { name: contact.host.clone(), cores: vec![contact.address] });
            Seat { node, core: ShardId(0) }
        };
        let contacts = (0..).zip(contacts).map(register).collect();
        let (members, version, is_behind_routers, leaders) = Default::default();
        Directory { transport, cluster, contacts, members, version, is_behind_routers, leaders, turn: Cell::new(seed) }
    }

    pub fn is_behind_routers(&self) -> bool {
        self.is_behind_routers.get()
    }

    pub fn version(&self) -> u64 {
        self.version.get()
    }

    /// Takes a server's list. A node that lags behind may add members, but removes none.
    pub fn install(&self, list: &kv::Members, version: u64) -> Result<()> {
        let is_newer = version > self.version.replace(version.max(self.version.get()));
        self.is_behind_routers.set(list.is_router);
        let (listed, mut members) = (if list.is_router { &[] } else { &list.nodes[..] }, self.members.borrow_mut());
        for member in listed {
            if members.get(&NodeId(member.id)) != Some(member) {
                let cores = addresses(member).ok_or_else(|| unexpected("an address that is not valid"))?;
                let name = identity::node_name(&member.name, &self.cluster)?;
                self.transport.set_peer(NodeId(member.id), PeerAddress { name, cores });
                members.insert(NodeId(member.id), member.clone());
            }
        }
        let has_left = |id: &NodeId, _: &mut kv::Member| is_newer && !listed.iter().any(|member| member.id == id.0);
        members.extract_if(.., has_left).for_each(|(id, _)| self.transport.remove_peer(id));
        Ok(())
    }

    /// A core of a member.
    pub fn find(&self, is_wanted: impl Fn(&kv::Member) -> bool) -> Option<Seat> {
        self.members.borrow().values().find(|member| is_wanted(member)).map(|member| self.any_core(member))
    }

    /// All servers, `first` before the others and the contacts after them; but those that were lost come last.
    pub fn all(&self, first: &[Seat]) -> Vec<Seat> {
        let members = self.members.borrow();
        let (mut others, mut contacts) =
            (Vec::from_iter(members.values().map(|it| self.any_core(it))), self.contacts.clone());
        for seats in [&mut others, &mut contacts] {
            let turn = self.pick(seats.len());
            seats.rotate_left(turn);
        }
        others.retain(|other| first.iter().all(|seat| seat.node != other.node));
        let first = first.iter().filter_map(|seat| self.usable(*seat));
        let mut all: Vec<Seat> = first.chain(others).chain(contacts).collect();
        all.sort_by_key(|seat| self.is_lost(*seat));
        all
    }

    /// The replica to ask: with `spread` any, else the known leader or the first. `None` if all were lost or are `excluded`.
    pub fn choose(&self, (tablet, replicas): (u32, &[Seat]), spread: bool, excluded: &[NodeId]) -> Option<Seat> {
        let leader = || self.leaders.borrow().get(&tablet).and_then(|it| replicas.iter().position(|seat| seat == it));
        let first = if spread { self.pick(replicas.len()) } else { leader().unwrap_or(0) };
        let seats = replicas[first..].iter().chain(&replicas[..first]).filter(|seat| !excluded.contains(&seat.node));
        seats.filter_map(|seat| self.usable(*seat)).find(|seat| !self.is_lost(*seat))
    }

    pub fn note_leader(&self, tablet: u32, leader: Seat) {
        let mut leaders = self.leaders.borrow_mut();
        if leaders.len() >= LEADERS_MAX {
            leaders.clear();
        }
        leaders.insert(tablet, leader);
    }

    /// Whether the last connection to a core broke or could not be made. Asking has it tried again.
    pub fn is_lost(&self, Seat { node, core }: Seat) -> bool {
        let is_lost = self.transport.has_lost(node, core);
        if is_lost {
            self.transport.send(node, core, Class::Operations, Bytes::new());
        }
        is_lost
    }

    pub fn is_connected(&self, seat: Seat) -> bool {
        self.transport.status(seat.node).iter().any(|link| link.core == seat.core && link.state == LinkState::Connected)
    }

    /// The cores that a single node is draining have replicas, but take no clients.
    fn usable(&self, seat: Seat) -> Option<Seat> {
        let cores = self.members.borrow().get(&seat.node)?.cores as u16;
        Some(Seat { core: ShardId(seat.core.0.checked_rem(cores)?), ..seat })
    }

    fn any_core(&self, member: &kv::Member) -> Seat {
        Seat { node: NodeId(member.id), core: ShardId(self.pick(member.cores as usize) as u16) }
    }

    /// A pseudo-random number below `count`, or 0. A plain counter would fall into step with a caller's loop over keys.
    fn pick(&self, count: usize) -> usize {
        let turn = self.turn.replace(self.turn.get().wrapping_add(1));
        crate::base::hash::bytes(&turn.to_le_bytes()).checked_rem(count as u64).unwrap_or(0) as usize
    }
}

fn addresses(member: &kv::Member) -> Option<Vec<SocketAddr>> {
    let host = member.host.parse().ok().filter(|_| (1..=SHARDS_MAX).contains(&(member.cores as usize)))?;
    (0..member.cores).map(|core| Some(SocketAddr::new(host, member.port.checked_add(core)?.try_into().ok()?))).collect()
}
