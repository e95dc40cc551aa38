//! What can be done to a topology. Each change is checked against the picture as it is when it is made, and refused with the
//! reason and a hint if it cannot be.

use super::{Member, Place, Pool, Seat, Tablet, Token, Topology, copies_of};
use crate::{
    base::{
        features::{Build, Features},
        ids::{ClusterId, NodeId, TabletId},
        sqlstate::SqlState,
        time::Timestamp,
        zone::Zone,
    },
    error::{Error, Result},
};
use serde::{Deserialize, Serialize};
use sha2::Digest;
use std::{collections::BTreeSet, net::IpAddr};

/// Tokens that may be open at the same time.
const TOKENS_MAX: usize = 1000;

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// A newcomer may show this token until then, in seconds since the Unix epoch.
    Invite { token: String, until: u64 },
    /// A node becomes a member. Asked again by the same folder, nothing changes.
    Join(Box<Newcomer>),
    /// The cluster gets its number: it began before clusters had one.
    Name(ClusterId),
    /// A member listens elsewhere, or is heard of for the first time.
    Relocate { node: NodeId, host: IpAddr, port: u16, folder: u64 },
    /// A member runs another program, or advertises another name. Only the leader's own node asks for it.
    Describe { node: NodeId, build: Box<Build>, hostname: Option<String> },
    /// A member has restarted with another `--zone`.
    SetZone { node: NodeId, zone: Option<Zone> },
    /// These features are enabled, as far as all members have them. Only the leader's own node asks for it.
    Enable(Features),
    /// A member gives its replicas to others, and then is none any more.
    Leave { name: String },
    /// A member has lost its data folder. Another node may join under its name until then, in seconds since the Unix epoch.
    Replace { name: String, until: u64 },
    /// These replicas have forgotten what they had acknowledged. Each gives way to an empty one on the same core.
    Renew(Vec<(TabletId, Place)>),
    /// Lost tablets continue without their lost replicas.
    Rebuild(Vec<super::rebuild::Rebuild>),
    /// A transaction joins [`Topology::rollbacks`].
    NoteRollback { transaction: crate::base::ids::TransactionId, participants: Vec<TabletId> },
    /// An operator has dealt with those.
    DismissRollbacks,
    /// The system tablet does without its replica on a dead node or in a crowded zone. Only the leader's own node asks for it.
    ShrinkSystem { node: NodeId },
    /// A replica goes to another core, of the same node or of another.
    Move { tablet: TabletId, from: Seat, to: Seat },
    /// A tablet gets one more replica.
    Copy { tablet: TabletId, to: Seat },
    /// Half of a tablet's partitions go to a new one, with its replicas on these cores; none: on the same ones.
    Split { tablet: TabletId, to: Vec<Seat> },
    /// All of a tablet's partitions go to another one. It stays, and the next split fills it.
    Merge { tablet: TabletId, into: TabletId },
    /// A tablet has all its partitions from the other one, or has given all to it.
    Reshaped { tablet: TabletId, other: TabletId },
    /// The replica on this node should lead.
    Lead { tablet: TabletId, node: NodeId },
    /// The group consists of these replicas and no others.
    Settle { tablet: TabletId, voters: Vec<(NodeId, u32)> },
    /// One of the [`Settings`](super::Settings) gets a value, or has none any more.
    Set { name: String, value: Option<u64> },
    /// A keyspace is about to use a pool, which gets the tablets that it lacks.
    ClaimPool(Pool),
    /// A step of spreading or balancing.
    Spread(super::SpreadChange),
    /// Unused tablets are deleted, unless a pool was claimed after the count had this value.
    RemoveTablets { tablets: Vec<TabletId>, claims: u64 },
    /// One node takes the place of another among a tablet's replicas, and the tablet is pinned.
    Transfer { tablet: TabletId, from: NodeId, to: NodeId },
    /// Balancing may move all replicas again, and resumes if it is paused.
    Unpin,
    /// Takes a job back, and pauses balancing.
    Cancel(super::JobId),
    /// Balancing resumes if its pause is over.
    ExpirePause,
    /// A member has restarted with this many shards, of which the highest `draining` are to be emptied.
    Resize { node: NodeId, cores: u16, draining: u16 },
    /// Changes of leader-follower tablets, each with the epoch that it was planned in. Outdated ones do nothing.
    Leadership(Vec<(TabletId, u64, super::failover::Action)>),
    /// A change of the history that replication slots hold.
    Slots(super::slots::HoldChange),
}

/// Who wants to become a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Newcomer {
    pub token: String,
    pub member: Member,
}

pub(super) fn digest(text: &str) -> Vec<u8> {
    sha2::Sha256::digest(text.as_bytes()).to_vec()
}

pub(super) fn refused(message: impl Into<String>, hint: impl Into<String>) -> Error {
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint(hint)
}

impl Topology {
    /// What a change makes of it; `None` if it is so already. `now` is in seconds since the Unix epoch.
    pub fn changed(&self, change: &Change, now: u64) -> Result<Option<Topology>> {
        self.changed_with(change, now, &BTreeSet::new())
    }

    /// The same for a caller that knows the [unused tablets](Topology::unused_tablets).
    pub fn changed_with(&self, change: &Change, now: u64, unused: &BTreeSet<TabletId>) -> Result<Option<Topology>> {
        let mut next = self.clone();
        match change {
            Change::Invite { token, until } => next.invite(token, *until, now)?,
            Change::Join(newcomer) => next.join(newcomer, now)?,
            Change::Name(id) if next.id == ClusterId::default() => next.id = *id,
            Change::Name(_) => {}
            Change::Relocate { node, host, port, folder } => {
                let member = next.members.get_mut(node).filter(|member| member.has(*folder));
                let member = member.ok_or_else(|| no_member(&format!("number {node}")))?;
                (member.host, member.port, member.folder) = (*host, *port, *folder);
            }
            Change::Describe { node, build, hostname } => {
                let member = next.members.get_mut(node).ok_or_else(|| no_member(&format!("number {node}")))?;
                (member.build, member.hostname) = (Build::clone(build), hostname.clone());
            }
            Change::SetZone { node, zone } => super::zones::set(&mut next, *node, *zone)?,
            Change::Enable(features) => next.enable(*features),
            Change::Set { name, value } => next.settings.set(name, *value)?,
            Change::Slots(change) => next.settings.slots.apply(*change),
            Change::ClaimPool(pool) => next.claim_pool(*pool)?,
            Change::Spread(step) => step.apply(&mut next)?,
            Change::RemoveTablets { tablets, claims } => next.remove_tablets(tablets, *claims)?,
            Change::Transfer { tablet, from, to } => next.transfer(*tablet, *from, *to)?,
            Change::Unpin => next.unpin(),
            Change::Cancel(job) => super::cancel::apply(&mut next, *job, now)?,
            Change::ExpirePause => _ = next.settings.balancing_paused_until.take_if(|until| *until <= now),
            Change::Resize { node, cores, draining } => next.resize(*node, *cores, *draining)?,
            Change::Leadership(actions) => actions.iter().for_each(|(id, epoch, action)| {
                next.tablets.entry(*id).and_modify(|tablet| tablet.change_leadership(*epoch, action));
            }),
            Change::Leave { name } => next.leave(name, unused)?,
            Change::Replace { name, until } => next.replace(name, *until, now)?,
            Change::Renew(replicas) => replicas.iter().for_each(|(tablet, place)| next.renew(*tablet, *place)),
            Change::Rebuild(all) => all.iter().try_for_each(|one| super::rebuild::apply(&mut next, one))?,
            Change::NoteRollback { transaction, participants } => next.rollbacks.note(*transaction, participants),
            Change::DismissRollbacks => next.rollbacks = Default::default(),
            Change::ShrinkSystem { node } => next.tablet(TabletId::FIRST_REPLICATED)?.give_up_replica_on(*node),
            Change::Move { tablet, from, to } => next.move_replica(*tablet, *from, *to)?,
            Change::Copy { tablet, to } => next.add_replica(*tablet, *to)?,
            Change::Split { tablet, to } => next.split(*tablet, to)?,
            Change::Merge { tablet, into } => next.merge(*tablet, *into)?,
            Change::Reshaped { tablet, other } => {
                let tablet = next.tablet(*tablet)?;
                tablet.filled_from.take_if(|from| from == other);
                tablet.emptied_into.take_if(|into| into == other);
            }
            Change::Lead { tablet, node } => {
                let tablet = next.tablet(*tablet)?;
                let place = tablet.wanted.iter().position(|place| place.seat.node == *node);
                let place = place.ok_or_else(|| refused("the node has no replica of it", "Move one there first."))?;
                tablet.wanted.swap(0, place);
            }
            Change::Settle { tablet, voters } => {
                let tablet = next.tablet(*tablet)?;
                let is_wanted = |id: &(NodeId, u32)| tablet.wanted.iter().any(|place| place.id() == *id);
                if voters.len() == tablet.wanted.len() && voters.iter().all(is_wanted) {
                    tablet.going.clear();
                    (tablet.is_growing, tablet.is_in_first_move, tablet.forced_voter) = (false, false, None);
                }
            }
        }
        next.let_go();
        super::spread::follow(self, change, &mut next);
        if next == *self {
            return Ok(None);
        }
        next.version += 1;
        Ok(Some(next))
    }

    /// Fails if a change, which has led to this, would not come to an end while these nodes do not answer. A removal cannot be taken
    /// back, and would keep the dead node from being removed.
    pub fn check_reach(&self, change: &Change, silent: &BTreeSet<NodeId>, unused: &BTreeSet<TabletId>) -> Result<()> {
        match change {
            Change::Move { to: Seat { node, .. }, .. } | Change::Transfer { to: node, .. } if silent.contains(node) => {
                let message = format!("\"{}\" does not answer", self.name_of(*node));
                Err(refused(message, "Start it, or choose another node."))
            }
            Change::Cancel(job) => super::cancel::check_reach(self, *job, silent),
            Change::Leave { name } => {
                let staying = self.members.iter().filter(|(_, member)| member.name != *name && !member.is_leaving);
                let (missing, left): (Vec<_>, Vec<_>) = staying.partition(|(node, _)| silent.contains(node));
                let Err(error) = self.check_copies(name, left.len(), unused) else { return Ok(()) };
                let missing: Vec<&str> = missing.iter().map(|(_, member)| member.name.as_str()).collect();
                let error = error.with_detail(format!("Not counted, as they do not answer: {}.", missing.join(", ")));
                Err(error.with_hint("Start these again, or add a node first: distdb start --join."))
            }
            _ => Ok(()),
        }
    }

    /// Fails if so many nodes are too few for the copies that there are, without the one of this name.
    fn check_copies(&self, name: &str, left: usize, unused: &BTreeSet<TabletId>) -> Result<()> {
        let needed = |(id, tablet): (&TabletId, &Tablet)| match *id {
            // It may shrink.
            TabletId::FIRST_REPLICATED => tablet.wanted.len().min(copies_of(*id, self.copies, left)),
            _ => tablet.wanted.len(),
        };
        let copies = self.tablets.iter().filter(|(id, _)| !unused.contains(id)).map(needed).max().unwrap_or(1);
        if left < copies.max(1) {
            let message =
                format!("\"{name}\" cannot leave: {left} nodes would be left for {copies} replicas of each tablet");
            return Err(refused(
                message,
                "Add a node first: distdb start --join. If its data is lost, use `distdb node replace`.",
            ));
        }
        Ok(())
    }

    fn tablet(&mut self, id: TabletId) -> Result<&mut Tablet> {
        self.tablets
            .get_mut(&id)
            .ok_or_else(|| refused(format!("there is no tablet {id}"), "`SHOW JOBS` and /cluster name them."))
    }

    fn invite(&mut self, token: &str, until: u64, now: u64) -> Result<()> {
        self.tokens.retain(|token| token.until >= now);
        if self.tokens.len() >= TOKENS_MAX {
            return Err(refused("too many tokens are open", "Use some, or wait until they end."));
        }
        self.tokens.push(Token { digest: digest(token), until });
        Ok(())
    }

    fn join(&mut self, newcomer: &Newcomer, now: u64) -> Result<()> {
        let Newcomer { token, member } = newcomer;
        self.check_build(&member.name, &member.build)?;
        if let Some((_, known)) = self.member(&member.name) {
            if known.folder == member.folder && known.cores == member.cores {
                return Ok(());
            }
            let message = format!("the cluster has a node \"{}\" already", member.name);
            let hint = format!(
                "If its data directory is lost, run `distdb node replace {}`. Else use another name.",
                member.name
            );
            return Err(refused(message, hint));
        }
        if self.members.values().any(|known| known.is_lost && known.folder == member.folder) {
            let message = format!("the data directory of node \"{}\" was declared lost", member.name);
            return Err(refused(message, "Start it with an empty --data-dir."));
        }
        let is_replacement = self.replacements.remove(&member.name).is_some_and(|until| until >= now);
        if !is_replacement {
            self.use_token(token, now)?;
        }
        // Timestamps name their node by these bits.
        let bits = |node: u32| u64::from(node) % Timestamp::NODES_MAX;
        let is_free = |number: &u32| self.members.keys().all(|node| bits(node.0) != bits(*number));
        let number = (self.next_node..).take(Timestamp::NODES_MAX as usize).find(is_free);
        let number = number.ok_or_else(|| refused("the cluster has as many nodes as it can", "Remove one first."))?;
        self.next_node = number + 1;
        self.members.insert(NodeId(number), Member { is_replacement, ..member.clone() });
        Ok(())
    }

    fn use_token(&mut self, token: &str, now: u64) -> Result<()> {
        let digest = digest(token);
        let shown = self.tokens.iter().position(|token| token.digest == digest && token.until >= now);
        let shown = shown.ok_or_else(|| {
            let why = if token.is_empty() { "no token was given" } else { "the token is not known, used or too old" };
            Error::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, why)
                .with_hint("`distdb token create`, asked of a node of the cluster, gives a new one.")
        })?;
        self.tokens.remove(shown);
        Ok(())
    }

    fn leave(&mut self, name: &str, unused: &BTreeSet<TabletId>) -> Result<()> {
        let (node, _) = self.member(name).ok_or_else(|| no_member(&format!("\"{name}\"")))?;
        self.tablets.values_mut().for_each(|tablet| tablet.stop_growing_on(node));
        let left = self.members.iter().filter(|(other, member)| **other != node && !member.is_leaving).count();
        self.check_copies(name, left, unused)?;
        self.members.entry(node).and_modify(|member| member.is_leaving = true);
        // No node could take these replicas. The others keep the tablet's history.
        for (_, tablet) in self.tablets.iter_mut().filter(|(id, _)| unused.contains(id)) {
            for (leaving, _) in self.members.iter().filter(|(_, member)| member.is_leaving) {
                if tablet.wanted.len() > left {
                    tablet.give_up_replica_on(*leaving);
                }
            }
        }
        let copies = self.copies_of(TabletId::FIRST_REPLICATED);
        if let Some(system) = self.tablets.get_mut(&TabletId::FIRST_REPLICATED)
            && system.wanted.len() > copies
            && let Some(place) = system.wanted.iter().position(|place| place.seat.node == node)
        {
            let gone = system.wanted.remove(place);
            system.going.push(gone);
        }
        Ok(())
    }

    /// Whether a replica may go there.
    fn check_target(&self, to: Seat) -> Result<()> {
        let target = self.members.get(&to.node).filter(|_| !self.is_draining(to));
        let target =
            target.ok_or_else(|| refused("there is no such core to move to", "`distdb status` shows the nodes."))?;
        match target.is_leaving {
            true => Err(refused(format!("\"{}\" is leaving", target.name), "Choose another node.")),
            false => Ok(()),
        }
    }

    fn add_replica(&mut self, id: TabletId, to: Seat) -> Result<()> {
        self.check_target(to)?;
        let tablet = self.tablet(id)?;
        if tablet.places().any(|place| place.seat.node == to.node) {
            return Err(has_one(id));
        }
        let place = tablet.new_place(to);
        tablet.wanted.push(place);
        tablet.is_growing = true;
        Ok(())
    }

    fn move_replica(&mut self, id: TabletId, from: Seat, to: Seat) -> Result<()> {
        self.check_target(to)?;
        let tablet = self.tablet(id)?;
        let place = tablet.wanted.iter().position(|place| place.seat == from);
        let place = place
            .ok_or_else(|| refused(format!("tablet {id} has no replica there"), "/cluster shows where they are."))?;
        if tablet.wanted.iter().any(|other| other.seat.node == to.node && other.seat.node != from.node) {
            return Err(has_one(id));
        }
        if from == to {
            return Ok(());
        }
        let coming = match tablet.going.iter().position(|place| place.seat == to) {
            // It is there still, with all that it has promised.
            Some(at) => tablet.going.remove(at),
            None => tablet.new_place(to),
        };
        let gone = std::mem::replace(&mut tablet.wanted[place], coming);
        tablet.going.push(gone);
        Ok(())
    }

    fn unpin(&mut self) {
        self.tablets.values_mut().for_each(|tablet| tablet.is_pinned = false);
        self.settings.balancing_paused_until = None;
    }

    fn transfer(&mut self, id: TabletId, from: NodeId, to: NodeId) -> Result<()> {
        let load = self.load();
        let seat = self.usable_seats().into_iter().filter(|seat| seat.node == to).min_by_key(|seat| load.get(seat));
        let seat = seat.ok_or_else(|| refused("the node takes no replicas", "Choose one that is not leaving."))?;
        let tablet = self.tablet(id)?;
        let old = tablet.wanted.iter().find(|place| place.seat.node == from).map(|place| place.seat);
        let old =
            old.ok_or_else(|| refused("the node has no replica of the tablet", "/cluster shows where they are."))?;
        tablet.is_pinned = true;
        tablet.anchor = tablet.anchor.map(|anchor| if anchor == from { to } else { anchor });
        self.move_replica(id, old, seat)
    }

    fn split(&mut self, id: TabletId, to: &[Seat]) -> Result<()> {
        self.check_reshapable(id)?;
        // The planner splits the heaviest tablet. Once all weigh 1, the weights must grow to tell the halves from the others.
        let pool = self.pool_of(id);
        if self.tablets.values().all(|tablet| tablet.pool != pool || tablet.partitions <= 1) {
            self.tablets.values_mut().filter(|tablet| tablet.pool == pool).for_each(|tablet| tablet.partitions *= 2);
        }
        let tablet = self.tablet(id)?;
        if tablet.partitions == 0 {
            return Err(refused(format!("tablet {id} is empty"), "Choose another one: /cluster shows them."));
        }
        let (half, anchor) = ((tablet.partitions / 2).max(1), tablet.anchor);
        tablet.partitions = (tablet.partitions - half).max(1);
        let seats: Vec<Seat> = match to {
            [] => tablet.wanted.iter().map(|place| place.seat).collect(),
            to => to.to_vec(),
        };
        if let Some(empty) = self.empty_tablet(pool, anchor).and_then(|empty| self.tablets.get_mut(&empty)) {
            (empty.partitions, empty.filled_from) = (half, Some(id));
            return Ok(());
        }
        self.add_tablet(&seats, |wanted| Tablet { filled_from: Some(id), pool, anchor, ..Tablet::new(wanted, half) })
    }

    fn merge(&mut self, id: TabletId, into: TabletId) -> Result<()> {
        self.check_reshapable(id)?;
        self.check_reshapable(into)?;
        if id == into {
            return Err(refused("a tablet cannot be merged with itself", "Name two of them: /cluster shows all."));
        }
        let pool = self.tablet(into)?.pool;
        let tablet = self.tablet(id)?;
        if tablet.pool != pool {
            let message = format!("tablets {id} and {into} are replicated differently");
            return Err(refused(message, "Choose two that hold tables with the same options."));
        }
        if tablet.partitions == 0 {
            return Err(refused(format!("tablet {id} is empty"), "The next split will use it."));
        }
        tablet.emptied_into = Some(into);
        let all = std::mem::take(&mut tablet.partitions);
        let into = self.tablet(into)?;
        into.partitions = into.partitions.saturating_add(all);
        Ok(())
    }

    /// Fails if a tablet has no tables, or is being changed.
    fn check_reshapable(&mut self, id: TabletId) -> Result<()> {
        self.tablet(id)?;
        if self.is_multi(id) {
            let message = format!("tablet {id} holds multi-leader tables, so it cannot be split or merged");
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                .with_hint("Split or merge the partitions of its tables: POST /cluster/actions/split_partition."));
        }
        if self.is_reshaped(id) || self.tablet(id)?.is_surplus {
            let message = format!("tablet {id} is being split or merged already");
            return Err(refused(message, "`SHOW JOBS` shows how that goes on; try again when it is over."));
        }
        if id == TabletId::FIRST_REPLICATED {
            let message = format!("tablet {id} holds the catalog, and no tables");
            return Err(refused(message, "Choose another one: /cluster shows them."));
        }
        Ok(())
    }

    /// One that was merged with another.
    fn empty_tablet(&self, pool: Pool, anchor: Option<NodeId>) -> Option<TabletId> {
        // In clusters that began before this was counted, nobody knows what is empty.
        let with_tables = self.tablets.iter().filter(|(id, _)| self.founded > 0 && **id != TabletId::FIRST_REPLICATED);
        let mut empty = with_tables.filter(|(id, tablet)| {
            tablet.partitions == 0
                && !tablet.is_surplus
                && (tablet.pool, tablet.anchor) == (pool, anchor)
                && !self.is_reshaped(**id)
        });
        empty.next().map(|(id, _)| *id)
    }

    /// Whoever is leaving and has no replicas any more has left.
    fn let_go(&mut self) {
        let tablets = &self.tablets;
        let has_some = |node: &NodeId| tablets.values().flat_map(Tablet::places).any(|place| place.seat.node == *node);
        self.members.retain(|node, member| !member.is_leaving || has_some(node));
    }
}

impl Tablet {
    /// Does without one more replica if that was to be on this node: it may be gone, and no other may have room for it.
    pub(super) fn stop_growing_on(&mut self, node: NodeId) {
        let newest = self.wanted.iter().enumerate().max_by_key(|(_, place)| place.incarnation);
        if let Some((at, _)) = newest.filter(|(_, place)| self.is_growing && place.seat.node == node) {
            let gone = self.wanted.remove(at);
            self.going.push(gone);
            self.is_growing = false;
        }
    }

    /// Removes a node's replica without making another.
    fn give_up_replica_on(&mut self, node: NodeId) {
        self.stop_growing_on(node);
        if let Some(at) = self.wanted.iter().position(|place| place.seat.node == node) {
            let gone = self.wanted.remove(at);
            self.going.push(gone);
        }
    }
}

fn has_one(id: TabletId) -> Error {
    let message = format!("the node has a replica of tablet {id} already");
    refused(message, "Two replicas on one node would be lost together; choose another.")
}

pub(super) fn no_member(who: &str) -> Error {
    refused(format!("the cluster has no node {who}"), "`distdb status` shows the nodes.")
}
