//! Row 2: which nodes there are, and where each tablet's replicas are: as data, with the choices that change it. And who is
//! held for dead ([`detector`]).
//!
//! A [`Topology`] is an immutable, versioned picture. It lies as a row in the system tablet, is handed to every core of every
//! node, and each node keeps the last one it knew on its disk. It says where replicas *shall* be. Whoever leads a tablet makes
//! it so, one step after the other ([`next_step`]), whoever leads the system tablet chooses what moves next ([`plan()`]); after
//! a crash both go on from the picture alone.
//!
//! What it does not do: carry a choice out, or find out who lives (both are `control`).
//!
//! Invariants: a replica that was taken away never comes back under the same name, since its node may have forgotten what it
//! promised; a node's number is not given to another; a tablet never has fewer replicas than before a change, but for that of
//! the system when nodes leave or are dead, or when one zone would hold its majority, and for an unused one when nodes leave.
//!
//! Start with [`Topology`], then `founding.rs`, `change.rs`, `plan.rs`, `step.rs`.

pub mod cancel;
mod change;
pub mod detector;
pub mod encoding;
pub mod failover;
mod founding;
mod jobs;
mod leaders;
pub(crate) mod mesh;
mod plan;
mod pool;
pub mod proto;
pub mod rebuild;
pub mod recovery;
mod replace;
mod resize;
mod settings;
mod single;
pub mod slots;
mod spread;
#[cfg(test)]
mod spread_tests;
mod step;
pub mod tablet_count;
#[cfg(test)]
mod tests;
mod upgrade;
mod weigh;
#[cfg(test)]
mod zone_tests;
pub mod zones;

pub use crate::base::ids::Seat;
pub use change::{Change, Newcomer};
pub use founding::Met;
pub use jobs::{Job, JobId, incoming_replica, jobs, jobs_with_ids};
pub use plan::{can_change, is_settled, plan};
pub use pool::Pool;
pub use settings::{Reads, Settings};
pub use spread::{Spread, SpreadChange};
pub use step::{Standing, Step, next_step};
pub use weigh::{Usage, weigh};

use crate::{
    base::{
        features::{Build, Features},
        ids::{ClusterId, NodeId, ShardId, TabletId},
        limits::PARTITIONS_PER_TABLET,
        modes::is_default,
        sqlstate::SqlState,
        zone::Zone,
    },
    error::{Error, Result},
};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

/// See the module.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topology {
    /// Names the cluster; none until its nodes have met.
    #[serde(default)]
    pub id: ClusterId,
    /// Grows with every change; 0 until the nodes have met.
    pub version: u64,
    pub members: BTreeMap<NodeId, Member>,
    pub tablets: BTreeMap<TabletId, Tablet>,
    /// Numbers from here on were never given to a node.
    next_node: u32,
    /// What newcomers may show, each once.
    tokens: Vec<Token>,
    /// How many tablets the cluster began with, and from which number on none was ever made.
    #[serde(default)]
    founded: u32,
    #[serde(default)]
    next_tablet: u32,
    /// Replicas that each tablet of tables shall have as soon as there are nodes for them; see [`Topology::copies_of`].
    #[serde(default)]
    copies: usize,
    #[serde(default)]
    pub settings: Settings,
    /// Counts [`Change::ClaimPool`].
    #[serde(default)]
    claims: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub spread: Spread,
    /// The enabled features; see `upgrade.rs`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub features: Features,
    /// The names under which a node may join without a token, and until when; see `replace.rs`.
    #[serde(default, skip_serializing_if = "is_default")]
    replacements: BTreeMap<String, u64>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub rollbacks: rebuild::Rollbacks,
}

/// Replicas that a tablet shall have in a cluster of so many nodes. Without a majority of the system tablet no table can be
/// changed and no node can join, so it gets the most that an odd number of nodes can give, up to five.
fn copies_of(tablet: TabletId, copies: usize, nodes: usize) -> usize {
    match (tablet, nodes) {
        (TabletId::FIRST_REPLICATED, 5..) => copies.max(5),
        (TabletId::FIRST_REPLICATED, 3..) => copies.max(3),
        _ => copies,
    }
}

/// A node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Its certificate is for this name.
    pub name: String,
    pub host: IpAddr,
    /// UDP port of its first core; each core has the next.
    pub port: u16,
    pub cores: u16,
    /// How many of its highest cores are being emptied, because it was restarted with fewer.
    #[serde(default)]
    pub draining: u16,
    /// It gets no replicas any more, and is no member once it has none left.
    pub is_leaving: bool,
    /// Names its data folder. 0 if that is not known: until the nodes have met, and, in clusters that began before they did
    /// so, until the node was heard of.
    pub folder: u64,
    /// The program that it last announced.
    #[serde(default, skip_serializing_if = "is_default")]
    pub build: Build,
    /// The name that it advertises, which is resolved again when it does not answer at `host`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub hostname: Option<String>,
    /// Its `--zone`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub zone: Option<Zone>,
    /// Its data folder is lost. It is never contacted again, and is listed only until its replicas are rebuilt.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_lost: bool,
    /// It has taken the name of a lost member.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_replacement: bool,
}

impl Member {
    /// One that runs this program, and whose data folder is not known.
    pub fn new(name: &str, address: SocketAddr, cores: u16) -> Member {
        Member {
            name: name.to_owned(),
            host: address.ip(),
            port: address.port(),
            cores,
            draining: 0,
            is_leaving: false,
            folder: 0,
            build: Build::current(),
            hostname: None,
            zone: None,
            is_lost: false,
            is_replacement: false,
        }
    }

    /// Whether who has this data folder is this node, with all that it has promised.
    pub fn has(&self, folder: u64) -> bool {
        self.folder == 0 || self.folder == folder
    }

    /// Where its first core listens for other nodes.
    pub fn address(&self) -> SocketAddr {
        SocketAddr::new(self.host, self.port)
    }
}

/// A replica, and where it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Place {
    pub seat: Seat,
    /// Grows with every replica that the tablet gets: 0 are those that it began with.
    pub incarnation: u32,
}

impl Place {
    /// What the group knows the replica by.
    pub fn id(&self) -> (NodeId, u32) {
        (self.seat.node, self.incarnation)
    }
}

/// How a tablet is replicated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Mode {
    #[default]
    Raft,
    /// Not at all: it is the own tree of a single node's core.
    Local,
    /// One leader takes writes, and its followers copy its log.
    Leader,
    /// Every replica takes writes, and the replicas converge.
    Multi,
}

impl Mode {
    fn is_raft(&self) -> bool {
        *self == Mode::Raft
    }
}

/// Where the replicas of a tablet are.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tablet {
    #[serde(default, skip_serializing_if = "Mode::is_raft")]
    pub mode: Mode,
    /// Where they shall be; the first should lead.
    pub wanted: Vec<Place>,
    /// Those that go once all wanted ones have what there is. As long as there are some, a move is under way.
    pub going: Vec<Place>,
    /// It gets one more replica than it had; a move, too.
    #[serde(default)]
    pub is_growing: bool,
    /// Present from a rebuild until the group consists of the survivors.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forced_voter: Option<rebuild::ForcedVoter>,
    /// It was rebuilt at this time, from a source that may have lacked acknowledged writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incomplete_before: Option<crate::base::time::Timestamp>,
    /// Of the next replica.
    next_incarnation: u32,
    /// Its first move has not ended, so its group may not have started yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_in_first_move: bool,
    /// Its weight in splits and merges of whole tablets; 0 once it has been merged away.
    #[serde(default)]
    pub partitions: u16,
    /// Until it has them all, they come from here.
    #[serde(default)]
    pub filled_from: Option<TabletId>,
    /// Until it has none, they go there.
    #[serde(default)]
    pub emptied_into: Option<TabletId>,
    #[serde(default)]
    pub pool: Pool,
    /// In a ring pool: the node whose arcs it holds, which keeps the first replica.
    #[serde(default)]
    pub anchor: Option<NodeId>,
    /// An operator has placed its replicas, so balancing leaves them alone until [`Change::Unpin`].
    #[serde(default)]
    pub is_pinned: bool,
    /// Its pool has more tablets than there are cores, so it is being emptied and will be removed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_surplus: bool,
    /// Present exactly in mode [`Mode::Leader`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leadership: Option<failover::Leadership>,
}

impl Tablet {
    /// One that has no replicas but those that it begins with.
    fn new(wanted: Vec<Place>, partitions: u16) -> Tablet {
        Tablet {
            mode: Mode::default(),
            wanted,
            going: Vec::new(),
            is_growing: false,
            forced_voter: None,
            incomplete_before: None,
            next_incarnation: 1,
            is_in_first_move: false,
            partitions,
            filled_from: None,
            emptied_into: None,
            pool: Pool::default(),
            anchor: None,
            is_pinned: false,
            is_surplus: false,
            leadership: None,
        }
    }

    /// Whether its replicas are not yet those that it shall have.
    pub fn is_moving(&self) -> bool {
        self.is_growing || !self.going.is_empty() || self.forced_voter.is_some()
    }

    /// Whether its replicas are those that it began with.
    pub fn is_as_founded(&self) -> bool {
        self.next_incarnation == 1
    }

    /// The voters that its group starts with, for as long as all of them are listed. A founder must start as a voter even if it
    /// first hears of the tablet during a move: a group of learners would never elect a leader.
    pub fn founders(&self) -> impl Iterator<Item = &Place> {
        self.places().filter(|place| place.incarnation == 0 && (self.is_as_founded() || self.is_in_first_move))
    }

    fn new_place(&mut self, seat: Seat) -> Place {
        self.is_in_first_move |= self.is_as_founded();
        self.next_incarnation += 1;
        Place { seat, incarnation: self.next_incarnation - 1 }
    }

    /// The node of the replica that should lead.
    pub fn first_node(&self) -> Option<NodeId> {
        self.wanted.first().map(|place| place.seat.node)
    }

    /// Every replica there may be.
    pub fn places(&self) -> impl Iterator<Item = &Place> {
        self.wanted.iter().chain(&self.going)
    }

    /// Whether the tablet can serve reads and writes with the replicas that work. Multi-leader tables may ask for more.
    pub fn is_available(&self, works: impl Fn(&Place) -> bool) -> bool {
        let established = self.established();
        let working = established.iter().filter(|place| works(place)).count();
        match &self.leadership {
            Some(state) => {
                let all = || self.places().filter(|place| works(place));
                all().any(|place| place.id() == state.leader) && all().count() > self.sync_followers()
            }
            None if self.mode == Mode::Multi => working > 0,
            None => working > established.len() / 2,
        }
    }

    /// The replicas without those that a move is still filling, which have the latest incarnations.
    pub fn established(&self) -> Vec<Place> {
        let mut places: Vec<Place> = self.places().copied().collect();
        places.sort_by_key(|place| place.incarnation);
        places.truncate(self.wanted.len().saturating_sub(self.is_growing.into()));
        places
    }
}

/// By its digest, so that who reads the picture cannot use it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Token {
    digest: Vec<u8>,
    /// In seconds since the Unix epoch.
    until: u64,
}

impl Topology {
    /// Whether a node is no member and never will be. One that has joined since this version is not known to have left.
    pub fn has_left(&self, node: NodeId) -> bool {
        node.0 < self.next_node && !self.members.contains_key(&node)
    }

    /// A new cluster before its nodes have met: `copies` replicas of each tablet, as far as there are nodes, spread over nodes
    /// and their cores. The others come with further nodes.
    pub fn first(members: Vec<Member>, tablets: impl IntoIterator<Item = TabletId>, copies: usize) -> Topology {
        let nodes: Vec<(NodeId, u16)> = (1..).map(NodeId).zip(members.iter().map(|member| member.cores)).collect();
        let count = nodes.len().max(1);
        let tablets = tablets.into_iter().enumerate().map(|(number, tablet)| {
            let places = (0..copies_of(tablet, copies, nodes.len()).min(nodes.len())).map(|next| {
                let (node, cores) = nodes[(number + next) % count];
                let core = ShardId((number / count % usize::from(cores.max(1))) as u16);
                Place { seat: Seat { node, core }, incarnation: 0 }
            });
            // That of the system has no tables.
            let partitions = if tablet == TabletId::FIRST_REPLICATED { 0 } else { PARTITIONS_PER_TABLET };
            (tablet, Tablet::new(places.collect(), partitions))
        });
        let tablets: BTreeMap<TabletId, Tablet> = tablets.collect();
        let first = Topology {
            id: ClusterId::default(),
            version: 0,
            founded: tablets.len() as u32,
            next_tablet: tablets.keys().next_back().map_or(0, |last| last.0 + 1),
            tablets,
            next_node: nodes.len() as u32 + 1,
            members: (1..).map(NodeId).zip(members).collect(),
            tokens: Vec::new(),
            copies,
            settings: Settings::default(),
            claims: 0,
            spread: Spread::default(),
            features: Features::default(),
            replacements: BTreeMap::new(),
            rollbacks: rebuild::Rollbacks::default(),
        };
        Topology { features: first.common_features(), ..first }
    }

    /// The tablets that the cluster began with.
    pub fn founders(&self) -> impl Iterator<Item = TabletId> + use<> {
        let first = self.system_tablet().0;
        // One that began before this was noted has never got others.
        let count = if self.founded == 0 { self.tablets.len() as u32 } else { self.founded };
        (first..first + count).map(TabletId)
    }

    /// Whether any tablet's rows come from another one, or go to one.
    pub fn is_reshaping(&self) -> bool {
        self.tablets.values().any(|tablet| tablet.filled_from.or(tablet.emptied_into).is_some())
    }

    /// Whether a tablet's rows come from another one, or go to one.
    pub fn is_reshaped(&self, id: TabletId) -> bool {
        let is_one_of_two = |(own, tablet): (&TabletId, &Tablet)| {
            let other = tablet.filled_from.or(tablet.emptied_into);
            other.is_some_and(|other| other == id || *own == id)
        };
        self.tablets.iter().any(is_one_of_two)
    }

    /// The number of the node of this name that has this data folder, if it is a member.
    pub fn own(&self, name: &str, folder: u64) -> Result<NodeId> {
        match self.member(name) {
            None => {
                let message = format!("node \"{name}\" was removed from the cluster");
                Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                    .with_hint("To add it back, join it again with an empty --data-dir: distdb start --join."))
            }
            Some((_, member)) if !member.has(folder) && member.is_replacement => {
                let message = format!("node \"{name}\" was removed from the cluster and replaced");
                Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                    .with_hint("This data directory cannot be used again. Start the node with its new one."))
            }
            Some((_, member)) if !member.has(folder) => Err(founding::other_folder(name)),
            Some((node, _)) => Ok(node),
        }
    }

    /// A member by name.
    pub fn member(&self, name: &str) -> Option<(NodeId, &Member)> {
        self.members.iter().find(|(_, member)| member.name == name).map(|(node, member)| (*node, member))
    }

    /// The replicas there may be of a tablet, in the order to ask them.
    pub fn places(&self, tablet: TabletId) -> impl Iterator<Item = &Place> {
        self.tablets.get(&tablet).into_iter().flat_map(Tablet::places)
    }

    /// Whether every replica of a tablet takes writes. Never on a single node, whose tablets hold tables of all modes.
    pub fn is_multi(&self, tablet: TabletId) -> bool {
        self.tablets.get(&tablet).is_some_and(|tablet| tablet.mode == Mode::Multi)
    }

    /// The replicas that a tablet had before its moves in flight, oldest first.
    pub fn established(&self, tablet: TabletId) -> Vec<Place> {
        let mut places: Vec<Place> = self.places(tablet).copied().collect();
        places.sort_by_key(|place| place.incarnation);
        // Each move has added the newest replica, and all but a copy have marked one as going.
        let added = self.tablets.get(&tablet).map_or(0, |it| it.going.len() + usize::from(it.is_growing));
        places.truncate(places.len().saturating_sub(added));
        places
    }

    /// Replicas that a core has, or shall have.
    pub fn places_at(&self, seat: Seat) -> impl Iterator<Item = (TabletId, &Tablet, &Place)> {
        self.tablets.iter().flat_map(move |(id, tablet)| {
            tablet.places().filter(move |place| place.seat == seat).map(move |place| (*id, tablet, place))
        })
    }

    /// Replicas that a tablet shall have as soon as there are nodes for them.
    fn copies_of(&self, tablet: TabletId) -> usize {
        let nodes = if tablet == TabletId::FIRST_REPLICATED { zones::system_candidates(self) } else { 0 };
        let own = self.tablets.get(&tablet).and_then(|tablet| tablet.pool.copies);
        copies_of(tablet, own.map_or(self.copies, usize::from), nodes)
    }

    /// How many replicas each core will have once all moves are through.
    fn load(&self) -> BTreeMap<Seat, usize> {
        let cores = self.members.iter().flat_map(|(node, member)| (0..member.cores).map(|core| (*node, ShardId(core))));
        let mut load: BTreeMap<Seat, usize> = cores.map(|(node, core)| (Seat { node, core }, 0)).collect();
        for place in self.tablets.values().flat_map(|tablet| &tablet.wanted) {
            *load.entry(place.seat).or_default() += 1;
        }
        load
    }
}
