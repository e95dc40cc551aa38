//! A whole cluster in one process, for tests, examples and experiments.
//!
//! The nodes are real: each has its threads, its directory and its UDP ports. Records are read and written through a driver, and
//! partitions are managed through the coordinator of a running node.

mod directory;
mod manager;
mod member;
mod options;

pub use manager::ReplicationManager;
pub use member::ClusterMember;
pub use options::{ClusterOptions, PartitionStrategy};

use self::{directory::Directory, options::invalid};
use super::Node;
use crate::{
    base::{ids::ShardId, sqlstate::SqlState},
    client::{CrdtOp, Driver, Key, KvClient, Receipt, Record, Router},
    cluster::Change,
    config::NodeConfig,
    coordinator::{
        ColdRule, Coordinator, DEFAULT_NAMESPACE, HotRule, NamespaceOptions, PartitionAction, PartitionInfo, TableName,
    },
    env::shutdown,
    error::{Effect, Error, Result},
};
use std::{
    collections::BTreeMap,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};
use tempfile::TempDir;

/// The user of [`NodeCluster::put`] and [`NodeCluster::get`].
const USER: &str = "cluster";
const ATTEMPTS_MAX: usize = 10;
const TOKEN_SECONDS: u64 = 3600;
const LEAVE_MAX: Duration = Duration::from_secs(600);
const LEAVE_POLL: Duration = Duration::from_millis(25);

/// Several nodes in this process, with one key-value namespace. They stop when it is dropped.
///
/// ```no_run
/// use distdb::node::{ClusterOptions, NodeCluster};
///
/// let options = ClusterOptions { write_quorum: Some(2), read_quorum: Some(2), ..ClusterOptions::default() };
/// let mut cluster = NodeCluster::start("/tmp/demo", options)?;
/// cluster.put(0, ("user1", "001"), "Alice")?;
/// assert_eq!(cluster.get(1, ("user1", "001"))?, Some(b"Alice".to_vec()));
///
/// let driver = cluster.driver();
/// driver.put("alice", "k", "v")?;
/// let node_id = cluster.add_node()?.node_id().to_owned();
/// cluster.remove_node(&node_id)?;
/// cluster.shutdown()?;
/// # Ok::<(), distdb::Error>(())
/// ```
pub struct NodeCluster {
    // Dropped in this order.
    router: Option<(Router, Driver)>,
    driver: Driver,
    members: Vec<ClusterMember>,
    directory: Directory,
    _temporary: Option<TempDir>,
}

impl NodeCluster {
    /// Starts a new cluster in a directory, or resumes the one that is there with all its members. The options that define the
    /// namespace must then be the same as before (55000).
    pub fn start(path: impl AsRef<Path>, options: ClusterOptions) -> Result<NodeCluster> {
        NodeCluster::start_with(path.as_ref(), options, &[])
    }

    /// Starts a new cluster in a directory that is removed with it.
    pub fn temporary(options: ClusterOptions) -> Result<NodeCluster> {
        NodeCluster::temporary_with(options, &[])
    }

    /// The nodes in the order in which they were added. The calls below name a node by its index in this list.
    pub fn nodes(&self) -> &[ClusterMember] {
        &self.members
    }

    /// A node by its name.
    pub fn node_by_id(&self, node_id: &str) -> Result<&ClusterMember> {
        self.member(self.index_of(node_id)?)
    }

    /// The URL of a running node's console, if `http_port` was given.
    pub fn console_url(&self) -> Option<String> {
        self.running().ok()?.console_url()
    }

    /// Where the authority and the client certificate `driver` are.
    pub fn certs_dir(&self) -> PathBuf {
        self.directory.certs()
    }

    /// The cluster's driver.
    pub fn driver(&self) -> Driver {
        self.driver.clone()
    }

    /// A driver that is connected to the router only. Fails with 55000 without `start_router`.
    pub fn router_driver(&self) -> Result<Driver> {
        self.router.as_ref().map(|(_, driver)| driver.clone()).ok_or_else(|| {
            Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, "the cluster has no router")
                .with_hint("Start it with start_router.")
        })
    }

    /// Writes a value through a node. These calls share one user, so a later [`NodeCluster::get`] through any node sees it.
    pub fn put(&self, node: usize, key: impl Into<Key>, value: impl AsRef<[u8]>) -> Result<Receipt> {
        let key = key.into();
        self.client_for(node, &key)?.put(key, value)
    }

    /// Reads a value through a node.
    pub fn get(&self, node: usize, key: impl Into<Key>) -> Result<Option<Vec<u8>>> {
        let key = key.into();
        self.client_for(node, &key)?.get(key)
    }

    /// Reads a record with all its versions.
    pub fn get_record(&self, node: usize, key: impl Into<Key>) -> Result<Option<Record>> {
        let key = key.into();
        self.client_for(node, &key)?.get_record(key)
    }

    /// Removes a key through a node.
    pub fn delete(&self, node: usize, key: impl Into<Key>) -> Result<Receipt> {
        let key = key.into();
        self.client_for(node, &key)?.delete(key)
    }

    /// Changes a key of `crdt_config` through a node.
    pub fn apply_crdt(&self, node: usize, key: &str, op: impl Into<CrdtOp>) -> Result<Receipt> {
        if !self.directory.options.crdt_config.contains_key(key) {
            return Err(invalid(format!("key \"{key}\" is no counter or set"), "Give its type in crdt_config."));
        }
        self.client_for(node, &key.into())?.apply_crdt(key, op)
    }

    /// The records of a partition key between two clustering keys, which are both included.
    pub fn get_range(&self, partition_key: &str, from: &str, to: &str) -> Result<Vec<Record>> {
        self.driver.client(USER).get_range(partition_key, from, to)
    }

    /// The keys whose JSON value has this text in an indexed field.
    pub fn query_index(&self, field: &str, value: &str) -> Result<Vec<Key>> {
        self.driver.client(USER).secondary_query(field, value)
    }

    /// By partition id, the node that leads the partition or has its first replica.
    pub fn get_partition_map(&self) -> Result<BTreeMap<usize, String>> {
        Ok(self.partitions()?.into_iter().map(|it| (it.pid, it.owner.unwrap_or_default())).collect())
    }

    /// The id of the partition that has a partition key.
    pub fn get_partition_id(&self, partition_key: &str) -> Result<usize> {
        let key = partition_key.to_owned();
        self.run(async move |it| Ok(it.partitions().locate(&records(), &key).await?.pid))
    }

    /// Has the cluster's driver and router fetch the map now, which they would do by themselves soon, and returns it.
    pub fn update_partition_map(&self) -> Result<BTreeMap<usize, String>> {
        for driver in self.router.iter().map(|(_, driver)| driver).chain([&self.driver]) {
            driver.update_partition_map()?;
        }
        self.get_partition_map()
    }

    /// Splits a partition at a key of its range, or in the middle. This and the following calls return when the rows have moved.
    pub fn split_partition(&self, pid: usize, split_key: Option<&str>) -> Result<()> {
        self.act(PartitionAction::Split { pid, key: split_key.map(String::from) })
    }

    /// Merges two adjacent partitions.
    pub fn merge_partitions(&self, pid1: usize, pid2: usize) -> Result<()> {
        self.act(PartitionAction::Merge { pids: [pid1, pid2] })
    }

    /// Moves a node's replica of a partition, with the other partitions of its tablet, to a node that has none.
    pub fn transfer_partition(&self, src: &str, dst: &str, pid: usize) -> Result<()> {
        self.act(PartitionAction::Transfer { pid, from: src.into(), to: dst.into() })
    }

    /// Spreads the partitions and replicas evenly.
    pub fn rebalance(&self) -> Result<()> {
        self.act(PartitionAction::Rebalance)
    }

    /// Splits the partitions with more than `threshold` times the mean load on at least `min_keys` keys. Gives their former ids.
    pub fn check_hot_partitions(&self, threshold: f64, min_keys: u64) -> Result<Vec<usize>> {
        let rule = HotRule { threshold: checked(threshold)?, min_keys };
        self.repartition(async move |it| Ok(it.hot_spots().split_hot(&records(), rule, true).await?.0))
    }

    /// Merges neighbours with less than `threshold` times the mean load on at most `max_keys` keys. Gives their former ids.
    pub fn check_cold_partitions(&self, threshold: f64, max_keys: u64) -> Result<Vec<[usize; 2]>> {
        let rule = ColdRule { threshold: checked(threshold)?, max_keys };
        self.repartition(async move |it| Ok(it.hot_spots().merge_cold(&records(), rule, true).await?.0))
    }

    /// By partition id, the reads and writes since the metrics were reset.
    pub fn get_partition_stats(&self) -> Result<BTreeMap<usize, u64>> {
        Ok(self.partitions()?.into_iter().map(|it| (it.pid, it.ops)).collect())
    }

    /// The partitions with more than `threshold` times the mean load.
    pub fn get_hot_partitions(&self, threshold: f64) -> Result<Vec<usize>> {
        self.run(async move |it| it.hot_spots().partitions(&records(), checked(threshold)?).await)
    }

    /// The most used keys with their counts, most used first.
    pub fn get_hot_keys(&self, top_n: usize) -> Result<Vec<(String, u64)>> {
        let keys = self.run(async move |it| it.hot_spots().keys(&records(), top_n).await)?;
        Ok(keys.into_iter().map(|hot| (hot.key, hot.ops)).collect())
    }

    /// Forgets the load of partitions and keys.
    pub fn reset_metrics(&self) -> Result<()> {
        self.run(async |it| it.hot_spots().reset(&records()).await)
    }

    /// Spreads the writes of a key over 2 to 64 buckets; 1 ends that. Its old value is still read. Needs last-write-wins.
    pub fn mark_hot_key(&self, key: &str, buckets: u8) -> Result<()> {
        if !(1..=64).contains(&buckets) {
            return Err(invalid(format!("a key cannot have {buckets} buckets"), "Give 1 to 64."));
        }
        let key = key.to_owned();
        self.run(async move |it| it.hot_spots().mark_hot_key(&records(), &key, buckets).await)
    }

    /// Another name of [`NodeCluster::mark_hot_key`].
    pub fn enable_salt(&self, key: &str, buckets: u8) -> Result<()> {
        self.mark_hot_key(key, buckets)
    }

    /// Limits the bytes per second at which a node sends replicas to others: 1 MiB at least. `None` goes back to the options.
    pub fn set_max_transfer_rate(&self, bytes_per_second: Option<u64>) -> Result<()> {
        let change = Change::Set { name: "max_transfer_rate".into(), value: bytes_per_second };
        self.run(async move |it| it.shard().control().change_topology(change).await.map(drop))
    }

    /// Adds a node, and returns when it has its share of the replicas.
    pub fn add_node(&mut self) -> Result<&ClusterMember> {
        let token = self.run(async |it| {
            let (env, control) = (it.shard().env(), it.shard().control());
            let token = format!("{:016x}{:016x}", env.random_u64(), env.random_u64());
            let until = crate::env::wall_seconds() + TOKEN_SECONDS;
            control.change_topology(Change::Invite { token: token.clone(), until }).await.map(|_| token)
        })?;
        let config =
            NodeConfig { join: vec![self.running()?.address().into()], token, ..self.directory.next_member()? };
        let node = Node::start(config.clone())?;
        self.members.push(new_member(&self.driver, &self.directory.options, config, node));
        self.repartition(async |it| {
            it.partitions().run(&TableName::Unspecified, PartitionAction::Rebalance, true).await
        })?;
        self.member(self.members.len() - 1)
    }

    /// Moves a node's replicas to the others, and stops it. Its directory stays, and is of no further use.
    pub fn remove_node(&mut self, node_id: &str) -> Result<()> {
        let (index, name) = (self.index_of(node_id)?, node_id.to_owned());
        let mut others = self.members.iter().filter(|member| member.node_id() != node_id);
        let other = others.find_map(|member| member.node.as_ref()).ok_or_else(no_node_runs)?;
        run_on(other, async move |coordinator| leave(coordinator, name).await)?;
        self.members.remove(index).node.map_or(Ok(()), Node::stop)?;
        self.update_partition_map().map(drop)
    }

    /// Stops a node, which stays a member.
    pub fn stop_node(&mut self, node: usize) -> Result<()> {
        self.member(node)?;
        self.members[node].node.take().map_or(Ok(()), Node::stop)
    }

    /// Starts a stopped node again. It may wait for a majority of the others to run.
    pub fn start_node(&mut self, node: usize) -> Result<()> {
        if self.member(node)?.node.is_none() {
            self.members[node].node = Some(Node::start(self.members[node].config.clone())?);
        }
        Ok(())
    }

    /// Stops the router and all nodes, and waits for their end.
    pub fn shutdown(mut self) -> Result<()> {
        self.router = None;
        member::stop_together(self.members.drain(..).filter_map(|member| member.node).collect())
    }

    /// Serves until the process gets SIGINT or SIGTERM, and then shuts down. It takes these signals over for good.
    pub fn serve_until_interrupted(self) -> Result<()> {
        shutdown::install().map_err(|cause| Error::io("cannot wait for signals", cause))?;
        shutdown::wait();
        self.shutdown()
    }

    fn temporary_with(options: ClusterOptions, table_options: &[(&str, &str)]) -> Result<NodeCluster> {
        let folder = TempDir::new().map_err(|cause| Error::io("cannot create a temporary directory", cause))?;
        let cluster = NodeCluster::start_with(folder.path(), options, table_options)?;
        Ok(NodeCluster { _temporary: Some(folder), ..cluster })
    }

    fn start_with(path: &Path, options: ClusterOptions, table_options: &[(&str, &str)]) -> Result<NodeCluster> {
        let namespaces = options.namespaces(table_options)?;
        let definition = describe(options.num_nodes, &namespaces);
        let (mut directory, is_defined) = Directory::open(path, options, &definition)?;
        let configs = directory.members()?;
        if !is_defined && configs.len() != directory.options.num_nodes {
            let message = format!("{} has {} nodes from a start that failed", path.display(), configs.len());
            return Err(invalid(message, "Give as many again, or use an empty directory."));
        }
        if let [config] = &configs[..]
            && super::folder::is_new(config)?
        {
            // A cluster of one grows from a single node.
            Node::start(NodeConfig { join: Vec::new(), pg_port: 0, http_port: 0, ..config.clone() })?.stop()?;
        }
        let (nodes, options) = (member::start_together(configs.clone())?, &directory.options);
        if !is_defined {
            nodes
                .first()
                .ok_or_else(no_node_runs)?
                .run_on(ShardId(0), |coordinator| define(coordinator, namespaces))??;
            directory.store_definition(&definition)?;
        }
        let connect = |contacts: Vec<SocketAddr>| {
            let driver = Driver::connect(directory.driver_options(contacts.into_iter())?)?;
            Ok::<_, Error>(driver.with_load_balance_reads(options.load_balance_reads))
        };
        let addresses = || configs.iter().map(|config| SocketAddr::new(config.host, config.port));
        let (driver, mut router) = (connect(addresses().collect())?, None);
        if options.start_router {
            let address = SocketAddr::new(options.host, options.router_port);
            let started = Router::start(address, directory.driver_options(addresses())?)?;
            let driver = connect(vec![started.address()])?;
            router = Some((started, driver));
        }
        let members = configs.into_iter().zip(nodes).map(|(config, node)| new_member(&driver, options, config, node));
        Ok(NodeCluster { members: members.collect(), router, driver, directory, _temporary: None })
    }

    fn member(&self, node: usize) -> Result<&ClusterMember> {
        self.members.get(node).ok_or_else(|| no_such_node(&node.to_string()))
    }

    fn index_of(&self, node_id: &str) -> Result<usize> {
        self.members.iter().position(|member| member.node_id() == node_id).ok_or_else(|| no_such_node(node_id))
    }

    fn running(&self) -> Result<&ClusterMember> {
        self.members.iter().find(|member| member.node.is_some()).ok_or_else(no_node_runs)
    }

    /// The client of the calls that name a node, for the namespace that has a key.
    fn client_for(&self, node: usize, key: &Key) -> Result<KvClient> {
        let (member, crdts) = (self.member(node)?, &self.directory.options.crdt_config);
        member.node()?;
        let client = self.driver.client(USER).through_node(member.node_id(), true);
        let kind = str::from_utf8(&key.partition_key).ok().and_then(|key| crdts.get(key));
        Ok(kind.filter(|_| key.clustering_key.is_empty()).map_or(client.clone(), |kind| client.namespace(kind.name())))
    }

    fn partitions(&self) -> Result<Vec<PartitionInfo>> {
        self.run(async |it| Ok(it.partitions().list(&records()).await?.1))
    }

    fn act(&self, action: PartitionAction) -> Result<()> {
        self.repartition(async move |it| it.partitions().run(&records(), action, true).await.map(drop))
    }

    fn repartition<T: Send + 'static>(
        &self,
        work: impl AsyncFnOnce(Coordinator) -> Result<T> + Clone + Send + 'static,
    ) -> Result<T> {
        let outcome = self.run(work)?;
        self.update_partition_map().map(|_| outcome)
    }

    fn run<T: Send + 'static>(
        &self,
        work: impl AsyncFnOnce(Coordinator) -> Result<T> + Clone + Send + 'static,
    ) -> Result<T> {
        run_on(self.running()?.node()?, work)
    }
}

/// A change of the catalog or the topology may lose against one that the cluster makes by itself, and is then repeated.
fn run_on<T: Send + 'static>(
    node: &Node,
    work: impl AsyncFnOnce(Coordinator) -> Result<T> + Clone + Send + 'static,
) -> Result<T> {
    let mut attempts = 1;
    loop {
        let work = work.clone();
        match node.run_on(ShardId(0), |coordinator| async move { work(coordinator).await })? {
            Err(error) if error.is_retryable() && attempts < ATTEMPTS_MAX => attempts += 1,
            outcome => return outcome,
        }
    }
}

fn new_member(driver: &Driver, options: &ClusterOptions, config: NodeConfig, node: Node) -> ClusterMember {
    let client = driver.client(&config.node_id).through_node(&config.node_id, options.enable_forwarding);
    ClusterMember { config, node: Some(node), client }
}

/// What must stay the same when a cluster is resumed.
fn describe(num_nodes: usize, namespaces: &[(&str, NamespaceOptions)]) -> String {
    let one = |(name, options): &(&str, NamespaceOptions)| {
        let NamespaceOptions { table_options, bounds, index_fields, global_index_fields, .. } = options;
        serde_json::json!([name, table_options, bounds, index_fields, global_index_fields])
    };
    serde_json::json!({ "num_nodes": num_nodes, "namespaces": Vec::from_iter(namespaces.iter().map(one)) }).to_string()
}

/// Creates the namespaces anew. No user has written to them yet, and the first elections may get in the way.
async fn define(coordinator: Coordinator, namespaces: Vec<(&'static str, NamespaceOptions)>) -> Result<()> {
    let replace = async |name: &str, options: &NamespaceOptions| match coordinator.namespaces().remove(name).await {
        Err(error) if error.state() != SqlState::UNDEFINED_TABLE => Err(error),
        _ => coordinator.namespaces().create(name, options).await.map(drop),
    };
    let mut attempts = 1;
    for (name, options) in &namespaces {
        while let Err(error) = replace(name, options).await {
            let is_passing = error.is_retryable() || error.has_lost_leader() || error.effect() == Effect::Unknown;
            if !is_passing || attempts == ATTEMPTS_MAX {
                return Err(error);
            }
            attempts += 1;
        }
    }
    Ok(())
}

async fn leave(coordinator: Coordinator, name: String) -> Result<()> {
    let (env, control) = (coordinator.shard().env(), coordinator.shard().control());
    control.change_topology(Change::Leave { name: name.clone() }).await?;
    let left = async {
        while control.topology().member(&name).is_some() {
            env.sleep(LEAVE_POLL).await;
        }
    };
    env.timeout(LEAVE_MAX, left).await.ok_or_else(|| {
        let error = Error::new(SqlState::QUERY_CANCELED, format!("node \"{name}\" still has replicas"));
        error.with_hint("They go on moving in the background; SHOW JOBS lists them.").with_effect(Effect::Unknown)
    })
}

fn records() -> TableName {
    TableName::Namespace(DEFAULT_NAMESPACE.into())
}

fn checked(threshold: f64) -> Result<f64> {
    let refuse =
        || invalid(format!("threshold cannot be {threshold}"), "Give a multiple of the mean load, such as 2.0.");
    Some(threshold).filter(|threshold| threshold.is_finite() && *threshold >= 0.0).ok_or_else(refuse)
}

fn no_such_node(name: &str) -> Error {
    Error::new(SqlState::UNDEFINED_OBJECT, format!("node {name} does not exist"))
        .with_hint("NodeCluster::nodes lists them.")
}

fn no_node_runs() -> Error {
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, "no node runs that could do this")
        .with_hint("Start or add one.")
}
