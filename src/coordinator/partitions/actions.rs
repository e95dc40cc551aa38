//! Splitting, merging, transferring and rebalancing partitions on request.
//!
//! An action commits its intent, to the catalog or the topology, and returns. Background jobs then move the rows or replicas.

use super::{Partitions, TableName, name::Partitioned};
use crate::{
    base::{
        boxed::{Boxed, boxed},
        ids::{KeyspaceId, NodeId, TabletId},
        key,
        limits::PARTITIONS_PER_KEYSPACE_MAX,
        sqlstate::SqlState,
        time::Timestamp,
    },
    catalog::{Catalog, Keyspace, Table, index_keyspace::leading_index},
    cluster::{
        self, Change, Job, Topology,
        proto::{MedianRequest, Proto},
    },
    coordinator::jobs::{
        cancel, change_catalog,
        hot_spots::{concurrent_change, too_many_partitions},
        placement,
        spread::{self, Occasion},
    },
    env::TaskClass,
    error::{Effect, Error, Result},
    rpc::calls,
    sql::bounds::parse_index_bound,
    txn::{PositionSample, Span, Wanted, median},
};
use std::{collections::BTreeSet, time::Duration};

const WAIT_POLL: Duration = Duration::from_millis(25);

/// How long a request waits for its jobs; they go on after that.
const WAIT_MAX: Duration = Duration::from_secs(600);

/// Something to do to the partitions of a table. A `pid` is a partition's number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PartitionAction {
    /// At a value of the first partition column, which only range tables take, or else in the middle.
    Split { pid: usize, key: Option<String> },
    /// Two adjacent partitions.
    Merge { pids: [usize; 2] },
    /// The node `to` takes the place of `from` for the partition's whole tablet.
    Transfer { pid: usize, from: String, to: String },
    /// Spreads partitions evenly over tablets, and lets the cluster balance the replicas that were transferred.
    Rebalance,
}

/// What has to happen before an action is complete.
#[derive(Clone, Copy)]
pub(super) enum Pending {
    Rows(KeyspaceId),
    Replicas(TabletId),
    /// The rows of one keyspace or of all, and all replicas.
    Everything(Option<KeyspaceId>),
}

impl Partitions {
    /// Begins an action, and with `wait` sees it to its end.
    pub fn run<'a>(&'a self, name: &'a TableName, action: PartitionAction, wait: bool) -> Boxed<'a, Result<Job>> {
        boxed(async move {
            let (this, name) = (Partitions(self.0.clone()), name.clone());
            let (job, pending) = self.detached(async move { this.begin(&name, action).await }).await?;
            Ok(Job { job, state: self.state_of(pending, wait).await?.into() })
        })
    }

    /// Runs work in a task of its own, since the caller may go away and a commit must not be dropped half-way.
    pub(super) async fn detached<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T>> + 'static,
    ) -> Result<T> {
        let (result, done) = crate::env::queue::bounded(1);
        self.0.shard.env().spawn(TaskClass::Query, async move { result.send(work.await).await.is_ok() }).detach();
        first(done).await
    }

    /// The state of an action's jobs; with `wait`, once they are done.
    pub(super) async fn state_of(&self, pending: Pending, wait: bool) -> Result<&'static str> {
        let before = (self.0.shard.catalog(), self.0.shard.control().topology());
        if wait && self.0.shard.env().timeout(WAIT_MAX, self.wait_for(pending)).await.transpose()?.is_none() {
            let error = Error::new(SqlState::QUERY_CANCELED, "the job is still running").with_effect(Effect::Unknown);
            return Err(error.with_hint("It goes on in the background; /cluster/jobs shows it."));
        }
        // A later action may also have replaced the job. Only a cancellation pauses balancing.
        if self.is_withdrawn(pending, &before.0, &before.1)
            && cancel::latest_topology(&self.0).await?.is_balancing_paused()
        {
            let error = Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, "the job was cancelled");
            return Err(error.with_effect(Effect::Unknown).with_hint("system.partitions shows what it has changed."));
        }
        Ok(if wait || self.is_done(pending) { "done" } else { "running" })
    }

    /// Whether rows or replicas that were to move, by an earlier catalog and topology, now stay where they were.
    fn is_withdrawn(&self, pending: Pending, catalog: &Catalog, topology: &Topology) -> bool {
        let (new_catalog, new_topology) = (self.0.shard.catalog(), self.0.shard.control().topology());
        match pending {
            Pending::Rows(id) => catalog.keyspace(id).zip(new_catalog.keyspace(id)).is_some_and(|(old, new)| {
                let mut moving = old.partitions().iter().filter(|it| it.target.is_some());
                moving.any(|it| new.partitions()[new.pid_at(&it.start)].destination() == it.tablet)
            }),
            Pending::Replicas(id) => {
                let tablets = topology.tablets.get(&id).zip(new_topology.tablets.get(&id));
                tablets.is_some_and(|(old, new)| old.going.iter().any(|place| new.wanted.contains(place)))
            }
            Pending::Everything(_) => new_topology.is_balancing_paused(),
        }
    }

    /// Has a single node keep all partitions in its first `tablets` tablets, evenly, and waits until they are there.
    pub fn spread(&self, tablets: u16) -> Boxed<'_, Result<()>> {
        boxed(async move {
            let (shard, cores) = (&self.0.shard, self.0.shard.count());
            let resize = Change::Resize { node: shard.router().node(), cores, draining: cores.saturating_sub(tablets) };
            self.balance(&*shard.control().change_topology(resize).await?, None).await?;
            self.wait_for(Pending::Everything(None)).await
        })
    }

    async fn begin(&self, name: &TableName, action: PartitionAction) -> Result<(String, Pending)> {
        match action {
            PartitionAction::Split { pid, key } => self.split(name, pid, key).await,
            PartitionAction::Merge { pids } => self.merge(name, pids).await,
            PartitionAction::Transfer { pid, from, to } => self.transfer(name, pid, [&from, &to]).await,
            PartitionAction::Rebalance => {
                let only = self.named_keyspace(name).await?;
                self.balance(&*self.0.shard.control().change_topology(Change::Unpin).await?, only).await?;
                Ok(("rebalance".into(), Pending::Everything(only)))
            }
        }
    }

    async fn split(&self, name: &TableName, pid: usize, key: Option<String>) -> Result<(String, Pending)> {
        let (_, found) = self.resolve_partitioned(name).await?;
        let (keyspace, table) = (with_partition(&found, pid)?, &*found.table);
        let (start, end) = (&keyspace.partitions()[pid].start, keyspace.end_of(pid));
        let bound = match key {
            Some(_) if !keyspace.partitioner().is_ordered() => {
                return Err(invalid("split_key applies to range tables only", "Leave it out to split in the middle."));
            }
            Some(key) => match table.index(found.index) {
                Some(index) => parse_index_bound(table, index, &key)?,
                None => name.bound(table, &key)?,
            },
            None => self.middle(keyspace, table, pid).await?.ok_or_else(|| {
                invalid(format!("partition {pid} has too few keys to find their middle"), "Give a split_key.")
            })?,
        };
        if bound <= *start || end.is_some_and(|end| bound.as_slice() >= end) {
            let hint = "Give a value above its lower and below its upper bound; system.partitions shows them.";
            return Err(invalid(format!("split_key is not within partition {pid}"), hint));
        }
        let topology = self.0.shard.control().topology();
        self.change_keyspace(keyspace, |keyspace| {
            let pid = keyspace.pid_at(&bound);
            if keyspace.partitions()[pid].start == bound {
                return Err(concurrent_change());
            }
            if keyspace.partitions().len() >= PARTITIONS_PER_KEYSPACE_MAX {
                return Err(too_many_partitions());
            }
            Ok(keyspace.split_at(bound, keyspace.split_target(pid, &placement::pool_tablets(&topology, keyspace, pid))))
        })
        .await?;
        Ok((format!("split partition {pid} of {}", found.label()), Pending::Rows(keyspace.id)))
    }

    /// The middle of a hash interval, or the median of a range's rows.
    pub(super) async fn middle(&self, keyspace: &Keyspace, table: &Table, pid: usize) -> Result<Option<Vec<u8>>> {
        let (partition, end, router) = (&keyspace.partitions()[pid], keyspace.end_of(pid), self.0.shard.router());
        if !keyspace.partitioner().is_ordered() {
            return Ok(keyspace.partitioner().midpoint(&partition.start, end));
        }
        // Samples are as coarse as blocks, so a partition that fits into one page is read instead.
        let span = Span { keyspace: keyspace.id, positions: keyspace.positions(|other, _| other == pid) };
        let index = leading_index(table, keyspace.id);
        let until = key::prefix_end(&key::prefix(table.storage, index, Default::default()));
        let wanted = Wanted { span, since: Timestamp::MIN, from: Vec::new(), until };
        let page = router.call(partition.tablet, calls::ReadPage { wanted }).await?;
        let positions = page.writes.iter().filter_map(|row| keyspace.partitioner().position_of_key(table, &row.key));
        let rows: Vec<_> = positions.map(|position| PositionSample { position: position.to_vec(), bytes: 1 }).collect();
        let of_page = median(&rows).map(<[u8]>::to_vec);
        if page.next.is_none() {
            return Ok(of_page);
        }
        let request = MedianRequest {
            table: table.id.0,
            start: partition.start.clone().into(),
            end: end.map(|end| end.to_vec().into()),
            index: index.0.into(),
        };
        let sampled = router.call(partition.tablet, calls::FindMedian { request: Proto(request) }).await?;
        Ok(sampled.0.position.map(|position| position.to_vec()).or(of_page))
    }

    async fn merge(&self, name: &TableName, pids: [usize; 2]) -> Result<(String, Pending)> {
        let (_, found) = self.resolve_partitioned(name).await?;
        let (lower, upper) = (pids[0].min(pids[1]), pids[0].max(pids[1]));
        let keyspace = with_partition(&found, upper)?;
        if lower + 1 != upper {
            let message = format!("partitions {lower} and {upper} are not adjacent");
            return Err(invalid(message, "Give two consecutive numbers; system.partitions shows them."));
        }
        let bound = &keyspace.partitions()[upper].start;
        self.change_keyspace(keyspace, |keyspace| match keyspace.pid_at(bound) {
            pid if keyspace.partitions()[pid].start == *bound => Ok(keyspace.edited(|all| all[pid].is_merging = true)),
            _ => Err(concurrent_change()),
        })
        .await?;
        Ok((format!("merge partitions {lower} and {upper} of {}", found.label()), Pending::Rows(keyspace.id)))
    }

    async fn transfer(&self, name: &TableName, pid: usize, nodes: [&str; 2]) -> Result<(String, Pending)> {
        let (_, found) = self.resolve_partitioned(name).await?;
        let (tablet, control) = (with_partition(&found, pid)?.partitions()[pid].tablet, self.0.shard.control());
        let topology = control.topology();
        let (from, to) = (member(&topology, nodes[0])?, member(&topology, nodes[1])?);
        let has_replica = |node| topology.places(tablet).any(|place| place.seat.node == node);
        let hint = "The column replicas of system.partitions shows the nodes that have one.";
        if has_replica(to) {
            return Err(invalid(format!("node \"{}\" already has a replica of partition {pid}", nodes[1]), hint));
        }
        if !has_replica(from) {
            return Err(invalid(format!("node \"{}\" has no replica of partition {pid}", nodes[0]), hint));
        }
        let changed = control.change_topology(Change::Transfer { tablet, from, to }).await?;
        self.await_topology(&changed).await?;
        Ok((format!("transfer partition {pid} of {} to {}", found.label(), nodes[1]), Pending::Replicas(tablet)))
    }

    async fn balance(&self, topology: &Topology, only: Option<KeyspaceId>) -> Result<()> {
        self.await_topology(topology).await?;
        spread::commit(&self.0, topology, Occasion::Request(only)).await
    }

    /// Changes the newest version of a keyspace.
    async fn change_keyspace(&self, old: &Keyspace, change: impl FnOnce(&Keyspace) -> Result<Keyspace>) -> Result<()> {
        change_catalog(&self.0, |catalog| {
            let changed = change(catalog.keyspace(old.id).ok_or_else(concurrent_change)?)?;
            catalog.put_keyspace(changed);
            Ok(())
        })
        .await
    }

    /// Has this node adopt a topology now: else a job that has not reached it yet would look complete.
    pub(super) async fn await_topology(&self, topology: &Topology) -> Result<()> {
        let call = calls::InstallTopology { topology: topology.clone().into() };
        self.0.shard.router().call_core(Default::default(), call).await
    }

    async fn wait_for(&self, pending: Pending) -> Result<()> {
        while !self.is_done(pending) {
            if self.0.stopping.get() {
                let error = Error::new(SqlState::ADMIN_SHUTDOWN, "the node is stopping").with_effect(Effect::Unknown);
                return Err(error.with_hint("The job goes on without it, or after its restart."));
            }
            self.0.shard.env().sleep(WAIT_POLL).await;
        }
        Ok(())
    }

    fn is_done(&self, pending: Pending) -> bool {
        let (catalog, control) = (self.0.shard.catalog(), self.0.shard.control());
        let topology = control.topology();
        let is_at_rest = |id| catalog.keyspace(id).is_none_or(|keyspace| !keyspace.is_changing());
        match pending {
            Pending::Rows(keyspace) => is_at_rest(keyspace),
            Pending::Replicas(tablet) => topology.tablets.get(&tablet).is_none_or(|tablet| !tablet.is_moving()),
            Pending::Everything(only) => {
                let silent = topology.members.keys().copied().filter(|node| control.misses(*node)).collect();
                only.map_or_else(|| catalog.keyspaces().all(|keyspace| !keyspace.is_changing()), is_at_rest)
                    && cluster::jobs(&topology).is_empty()
                    && (!topology.is_replicated() || cluster::plan(&topology, &BTreeSet::new(), &silent).is_none())
                    && placement::is_planned(&catalog, &topology)
            }
        }
    }
}

async fn first<T>(mut results: crate::env::queue::Receiver<Result<T>>) -> Result<T> {
    let mut received = Vec::new();
    results.recv_many(&mut received).await;
    received
        .pop()
        .unwrap_or_else(|| Err(Error::internal("the action failed inside the server").with_effect(Effect::Unknown)))
}

/// The keyspace of a table or index, if it has such a partition (42704).
fn with_partition(found: &Partitioned, pid: usize) -> Result<&Keyspace> {
    let (keyspace, (kind, name)) = (&*found.keyspace, found.kind_and_name());
    let count = keyspace.partitions().len();
    if pid < count {
        return Ok(keyspace);
    }
    let message = format!("{kind} \"{name}\" has no partition {pid}");
    Err(Error::new(SqlState::UNDEFINED_OBJECT, message).with_hint(format!("Its partitions are 0 to {}.", count - 1)))
}

pub(in crate::coordinator) fn member(topology: &Topology, name: &str) -> Result<NodeId> {
    topology.member(name).map(|(node, _)| node).ok_or_else(|| {
        let error = Error::new(SqlState::UNDEFINED_OBJECT, format!("node \"{name}\" does not exist"));
        error.with_hint("`distdb status` shows the nodes.")
    })
}

fn invalid(message: impl Into<String>, hint: &str) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message).with_hint(hint)
}
