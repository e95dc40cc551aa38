//! The jobs that a topology describes, with their ids and in words.

use super::{Change, Place, Seat, Tablet, Topology, replace::LOST_SUFFIX};
use crate::{
    base::{
        ids::{KeyspaceId, NodeId, TableId, TabletId},
        sqlstate::SqlState,
    },
    error::Error,
};
use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr};

/// Names a job. It follows from the topology or the catalog, so it is the same on all nodes and after a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum JobId {
    /// The removal or replacement of a node.
    Node(NodeId),
    /// A change of a tablet's replicas, with the newest incarnation among them.
    Replica(TabletId, u32),
    /// The split that fills this tablet.
    Split(TabletId),
    /// The merge that empties this tablet.
    Merge(TabletId),
    /// The spreading of all tables after the cores have changed.
    Spread,
    /// The move of a keyspace's rows from one tablet to another.
    Rows(KeyspaceId, TabletId, TabletId),
    /// The change of this table's replication.
    Table(TableId),
    /// The conversion of the index with this oid from local to global.
    Index(u32),
}

impl JobId {
    /// The error for a job that is not running.
    pub fn not_running(self) -> Error {
        Error::new(SqlState::UNDEFINED_OBJECT, format!("job {self} is not running"))
            .with_hint("It may have ended already. `distdb job list` shows the running jobs.")
    }

    /// The error for a job that goes on.
    pub fn not_cancellable(self, reason: &str) -> Error {
        Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, format!("job {self} cannot be cancelled: {reason}"))
            .with_hint("It goes on. `distdb setting set max-transfer-rate` limits the bandwidth that it takes.")
    }
}

impl fmt::Display for JobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            JobId::Node(node) => write!(f, "node-{node}"),
            JobId::Replica(tablet, incarnation) => write!(f, "replica-{tablet}-{incarnation}"),
            JobId::Split(tablet) => write!(f, "split-{tablet}"),
            JobId::Table(table) => write!(f, "table-{table}"),
            JobId::Merge(tablet) => write!(f, "merge-{tablet}"),
            JobId::Index(oid) => write!(f, "index-{oid}"),
            JobId::Spread => f.write_str("spread"),
            JobId::Rows(keyspace, source, target) => write!(f, "rows-{keyspace}-{source}-{target}"),
        }
    }
}

impl FromStr for JobId {
    type Err = Error;

    fn from_str(text: &str) -> Result<JobId, Error> {
        let (kind, numbers) = text.split_once('-').unwrap_or_default();
        let numbers: Option<Vec<u32>> = numbers.splitn(3, '-').map(|number| number.parse().ok()).collect();
        match (kind, numbers.unwrap_or_default().as_slice()) {
            ("node", &[node]) => Ok(JobId::Node(NodeId(node))),
            ("replica", &[tablet, incarnation]) => Ok(JobId::Replica(TabletId(tablet), incarnation)),
            ("split", &[tablet]) => Ok(JobId::Split(TabletId(tablet))),
            ("table", &[table]) => Ok(JobId::Table(TableId(table))),
            ("index", &[oid]) => Ok(JobId::Index(oid)),
            ("merge", &[tablet]) => Ok(JobId::Merge(TabletId(tablet))),
            _ if text == "spread" => Ok(JobId::Spread),
            ("rows", &[keyspace, from, to]) => Ok(JobId::Rows(KeyspaceId(keyspace), TabletId(from), TabletId(to))),
            _ => Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, "this is not the id of a job")
                .with_hint("`distdb job list` shows the ids, such as replica-65540-1.")),
        }
    }
}

/// Something that takes a while.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Job {
    pub job: String,
    pub state: String,
}

impl Topology {
    /// What people call a node.
    pub fn name_of(&self, node: NodeId) -> String {
        self.members.get(&node).map_or_else(|| node.to_string(), |member| member.name.clone())
    }

    /// Whether optional moves, splits and merges wait, because they might restart a job that was cancelled.
    pub fn is_balancing_paused(&self) -> bool {
        self.settings.balancing_paused_until.is_some()
    }

    pub(super) fn describe(&self, seat: Seat) -> String {
        format!("{}/{}", self.name_of(seat.node), seat.core)
    }

    /// A change, in words.
    pub fn describe_change(&self, change: &Change) -> String {
        match change {
            Change::Move { tablet, from, to } => {
                format!("tablet {tablet} moves from {} to {}", self.describe(*from), self.describe(*to))
            }
            Change::Copy { tablet, to } => {
                format!("tablet {tablet} gets one more replica, on {}", self.describe(*to))
            }
            Change::Split { tablet, .. } => format!("tablet {tablet} is split"),
            Change::Merge { tablet, into } => format!("tablet {tablet} goes into tablet {into}"),
            Change::Lead { tablet, node } => format!("tablet {tablet} is led by {}", self.name_of(*node)),
            Change::Reshaped { tablet, other } => format!("tablets {tablet} and {other} have their rows"),
            Change::Settle { tablet, .. } => format!("tablet {tablet} has its replicas"),
            Change::Relocate { node, .. } => format!("{} listens elsewhere", self.name_of(*node)),
            Change::Describe { node, .. } => format!("{} announces its version", self.name_of(*node)),
            Change::SetZone { node, .. } => format!("{} announces its zone", self.name_of(*node)),
            Change::Enable(features) => format!("the cluster enables {features}"),
            Change::Join(newcomer) => format!("{} joins", newcomer.member.name),
            Change::Leave { name } => format!("{name} leaves"),
            Change::Replace { name, .. } => format!("{name} is replaced"),
            Change::Renew(replicas) => format!("{} replicas are rebuilt", replicas.len()),
            Change::Rebuild(tablets) => format!("{} lost tablets are rebuilt", tablets.len()),
            Change::NoteRollback { transaction, .. } => format!("transaction {transaction} is rolled back"),
            Change::DismissRollbacks => "the list of rolled-back transactions is emptied".into(),
            Change::ShrinkSystem { node } => format!("{} leaves the system tablet", self.name_of(*node)),
            Change::Name(id) => format!("the cluster gets the number {id}"),
            Change::Set { name, .. } => format!("{name} is set"),
            Change::ClaimPool(_) => "tablets are provided for a table".into(),
            Change::Spread(step) => step.describe(self),
            Change::RemoveTablets { tablets, .. } => format!("{} unused tablets are removed", tablets.len()),
            Change::Transfer { tablet, to, .. } => format!("tablet {tablet} moves to {}", self.name_of(*to)),
            Change::Leadership(_) => "leaders or followers change".into(),
            Change::Cancel(job) => format!("job {job} is cancelled"),
            Change::ExpirePause => "balancing resumes".into(),
            Change::Unpin => "all replicas may be balanced".into(),
            Change::Resize { node, cores, .. } => format!("{} has {cores} cores", self.name_of(*node)),
            Change::Slots(_) => "the versions kept for replication slots change".into(),
            Change::Invite { .. } => "a node may join".into(),
        }
    }
}

/// The running jobs.
pub fn jobs(topology: &Topology) -> Vec<Job> {
    jobs_with_ids(topology).into_iter().map(|(_, job)| job).collect()
}

/// The same, each with its id.
pub fn jobs_with_ids(topology: &Topology) -> Vec<(JobId, Job)> {
    let left = |id: &TabletId| topology.tablets.get(id).map_or(0, |tablet: &Tablet| tablet.partitions);
    let leaving = topology.members.iter().filter(|(_, member)| member.is_leaving).map(|(node, member)| {
        let places = topology.tablets.values().flat_map(|tablet| tablet.places());
        let left = places.filter(|place| place.seat.node == *node).count();
        let state = if left == 1 { "1 replica is".to_owned() } else { format!("{left} replicas are") };
        let job = match member.name.strip_suffix(LOST_SUFFIX) {
            None => Job { job: format!("remove node {}", member.name), state: format!("{state} still there") },
            Some(name) => {
                let waiting = if topology.member(name).is_none() { "; waiting for the new node" } else { "" };
                Job { job: format!("replace node {name}"), state: format!("{state} not rebuilt yet{waiting}") }
            }
        };
        (JobId::Node(*node), job)
    });
    let moving = topology.tablets.iter().filter(|(_, tablet)| tablet.is_moving());
    let moving = moving.map(|(id, tablet)| (replica_job_id(*id, tablet), replica_job(topology, *id, tablet)));
    let filled = topology.tablets.iter().filter_map(|(id, tablet)| Some((id, tablet, tablet.filled_from?)));
    let splitting = filled.map(|(id, tablet, from)| {
        let state = format!("{} of its {} parts go to tablet {id}", tablet.partitions, tablet.partitions + left(&from));
        (JobId::Split(*id), Job { job: format!("split tablet {from}"), state })
    });
    let emptied = topology.tablets.iter().filter_map(|(id, tablet)| Some((id, tablet.emptied_into?)));
    let merging = emptied.map(|(id, into)| {
        let state = format!("all its parts go to tablet {into}");
        (JobId::Merge(*id), Job { job: format!("merge tablet {id}"), state })
    });
    let mut jobs = Vec::from_iter(leaving.chain(moving).chain(splitting).chain(merging));
    // It fills the gaps between the other jobs, so that an empty list means that the cluster is at rest.
    if jobs.is_empty() && topology.spread.is_due() && !topology.is_balancing_paused() {
        jobs.push((JobId::Spread, Job { job: "spread tables".into(), state: "planning the next moves".into() }));
    }
    jobs
}

/// The id that a change of a tablet's replicas has.
pub(super) fn replica_job_id(id: TabletId, tablet: &Tablet) -> JobId {
    JobId::Replica(id, tablet.places().map(|place| place.incarnation).max().unwrap_or(0))
}

/// The replica that a running move or copy fills. `None` if replicas are only removed, as after a cancellation.
pub fn incoming_replica(tablet: &Tablet) -> Option<Place> {
    let newest = tablet.places().max_by_key(|place| place.incarnation);
    newest.filter(|place| tablet.is_moving() && place.incarnation > 0 && tablet.wanted.contains(place)).copied()
}

fn replica_job(topology: &Topology, id: TabletId, tablet: &Tablet) -> Job {
    let from = Vec::from_iter(tablet.going.iter().map(|place| topology.describe(place.seat))).join(", ");
    match incoming_replica(tablet).map(|place| topology.describe(place.seat)) {
        None => Job { job: format!("remove a replica of tablet {id}"), state: format!("from {from}") },
        Some(to) if from.is_empty() => Job { job: format!("copy tablet {id}"), state: format!("to {to}") },
        Some(to) => Job { job: format!("move tablet {id}"), state: format!("from {from} to {to}") },
    }
}
