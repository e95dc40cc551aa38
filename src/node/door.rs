//! What a node says of itself over HTTP, from the first moment of its start to its end.
//!
//! It is alive as long as it can say anything; whether it serves statements is another question, and how far it has come answers
//! it. So who restarts nodes that do not answer leaves one alone that reads its log, or waits for others.

use super::{availability::Availability, backup::Holds, call, manage, metrics, replication_health::ReplicationHealth};
use crate::{
    base::{
        ids::{RoleId, ShardId},
        sqlstate::SqlState,
    },
    config::NodeConfig,
    coordinator::{Coordinator, index_rebuilds},
    env::{
        Env, process_id,
        queue::{self, Sender},
        shutdown,
    },
    error::Error,
    observe::metrics::Registry,
    rpc::Status,
    server::http::{Answers, LocalFuture},
    shard::Shard,
    storage::reserve,
};
use serde_json::{Value, json};
use std::{cell::RefCell, rc::Rc};

/// How far a node has come.
#[derive(Clone, Default)]
pub enum Stage {
    /// Its cores read their logs.
    #[default]
    Opening,
    /// Its cluster is from before release 0.4, and too few nodes are upgraded. The text says which, and what to do.
    AwaitingUpgrade(String),
    /// It looks for the others of its cluster, which are these.
    Meeting(String),
    /// It asks these nodes to take it into their cluster.
    Joining(String),
    /// They can be asked; what tables there are is not known yet.
    Waiting(Shard),
    Serving(Coordinator),
    Stopping(Shard),
}

impl Stage {
    /// This core, if it can be asked.
    fn shard(&self) -> Option<&Shard> {
        match self {
            Stage::Opening | Stage::AwaitingUpgrade(_) | Stage::Meeting(_) | Stage::Joining(_) => None,
            Stage::Waiting(shard) | Stage::Stopping(shard) => Some(shard),
            Stage::Serving(coordinator) => Some(coordinator.shard()),
        }
    }

    /// Whether a starting node still waits for the outcome of its first connection to some member.
    fn is_connecting(&self) -> bool {
        let Stage::Waiting(shard) = self else { return false };
        let Some(network) = shard.router().network() else { return false };
        shard.control().topology().members.keys().any(|node| network.misses(*node) && !network.has_lost(*node))
    }

    /// What the cores say, as long as all of them are there.
    async fn statuses(&self) -> Vec<Status> {
        match self {
            Stage::Waiting(shard) => metrics::collect(shard).await,
            Stage::Serving(coordinator) => metrics::collect(coordinator.shard()).await,
            Stage::Opening | Stage::AwaitingUpgrade(_) | Stage::Meeting(_) | Stage::Joining(_) | Stage::Stopping(_) => {
                Vec::new()
            }
        }
    }

    async fn metrics(&self, registry: &Registry) -> String {
        let statuses = self.statuses().await;
        if let Some(shard) = self.shard() {
            super::repair::update_metrics(registry, shard, &statuses).await;
            metrics::show_clock(registry, shard);
            metrics::show_usage(registry, shard, &statuses).await;
        }
        metrics::text(registry, &statuses)
    }

    /// What the node is doing, as the end of a sentence.
    pub fn describe(&self) -> String {
        match self {
            Stage::Opening => "the node is replaying its write-ahead log".into(),
            Stage::AwaitingUpgrade(reason) => reason.clone(),
            Stage::Meeting(nodes) => format!("waiting for all nodes of the cluster: {nodes}"),
            Stage::Joining(nodes) => format!("waiting to join the cluster of {nodes}"),
            Stage::Waiting(shard) => manage::awaited(shard),
            Stage::Serving(_) => "the node is serving".into(),
            Stage::Stopping(_) => "the node is stopping".into(),
        }
    }

    /// Whether statements are served, or why not.
    async fn check(&self) -> Result<(), String> {
        match self {
            Stage::Serving(coordinator) if coordinator.is_draining() => Err("the node is stopping".into()),
            // Where one of a cluster has no room for writes, others lead.
            Stage::Serving(coordinator) if coordinator.shard().control().topology().is_replicated() => {
                manage::check_majorities(coordinator.shard(), &self.statuses().await).await
            }
            Stage::Serving(_) => check_room(&self.statuses().await),
            Stage::Opening
            | Stage::AwaitingUpgrade(_)
            | Stage::Meeting(_)
            | Stage::Joining(_)
            | Stage::Waiting(_)
            | Stage::Stopping(_) => Err(self.describe()),
        }
    }
}

/// Whether there is room for writes. A node at its reserve stays ready, since an operator must reach it to drop a table.
fn check_room(statuses: &[Status]) -> Result<(), String> {
    let mut troubles = statuses.iter().flat_map(|status| &status.troubles);
    match troubles.find(|trouble| trouble.state() == SqlState::DISK_FULL && !reserve::is_refusal(trouble)) {
        Some(full) => Err(format!("writes are refused: {}", full.message())),
        None => Ok(()),
    }
}

/// What keeps the node's cores from working as they should, and what to do about it.
pub fn troubles(shard: &Shard, statuses: &[Status]) -> Vec<Value> {
    let reported = statuses.iter().flat_map(|status| {
        let of_core =
            |trouble: &Error| json!({ "core": status.shard, "problem": trouble.message(), "remedy": trouble.hint() });
        status.troubles.iter().map(of_core)
    });
    let is_silent = |core: &ShardId| !statuses.iter().any(|status| status.shard == *core);
    let silent = (0..shard.count()).map(ShardId).filter(is_silent);
    let silent = silent.map(|core| json!({ "core": core, "problem": "the core does not respond", "remedy": null }));
    let reported = reported.chain(super::backup::unfinished_restore(shard));
    let of_node = |trouble: Error| json!({ "core": null, "problem": trouble.message(), "remedy": trouble.hint() });
    let reported = reported.chain(index_rebuilds::troubles(shard).into_iter().map(of_node));
    reported.chain(silent).collect()
}

/// Adds the state of the node and of its cluster to the answer of `/health`. An outage is the first problem.
async fn add_health(facts: &mut Value, stage: &Stage, shard: &Shard, role: Option<RoleId>) {
    let statuses = &stage.statuses().await;
    let replication = ReplicationHealth::collect(shard).await;
    super::repair::add_health(facts, shard, statuses).await;
    let availability = Availability::with_pauses(shard, statuses, &replication.paused);
    let mut all = Vec::new();
    if shard.control().topology().is_replicated() && !stage.is_connecting() {
        let topology = shard.control().topology();
        let remedy = match availability.unavailable.iter().any(|tablet| topology.is_lost(*tablet)) {
            true => "Too many replicas are lost. Run `distdb partition rebuild`, or drop these tables.",
            false => "Start the nodes that are down, and resume those that are paused. See system.replicas.",
        };
        let outage = availability.outage(&shard.catalog(), role);
        all.extend(outage.map(|problem| json!({ "core": null, "problem": problem, "remedy": remedy })));
        facts["availability"] = availability.to_json(&shard.catalog(), role);
    }
    if !stage.is_connecting() {
        super::zone_health::add_health(facts, shard, &availability, role);
    }
    all.extend(manage::unreachable_nodes(shard, &availability));
    all.extend(super::rebuild::rollbacks(shard, role));
    all.extend(troubles(shard, statuses));
    all.extend(replication.troubles(&shard.control().topology()));
    let is_well = all.is_empty() && statuses.iter().all(|status| status.ailing.is_empty());
    facts["status"] = if is_well { "ok" } else { "degraded" }.into();
    facts["troubles"] = all.into();
    facts["divergent_rows"] = replication.divergent_rows.into();
    if let (Value::Object(facts), Value::Object(more)) = (facts, manage::summary(shard, statuses, &availability)) {
        facts.extend(more);
    }
}

/// The answers of a node that is at this stage when it is asked. `certificate_until` is the last day of its certificate, if it
/// has one. `cores` are the command queues of its cores, once those run. `directory` is the number of its data directory.
pub fn answers(
    stage: &Rc<RefCell<Stage>>,
    env: &Env,
    registry: Registry,
    config: &NodeConfig,
    certificate_until: Option<String>,
    cores: &[Sender<call::Command>],
    directory: u64,
) -> Answers {
    // As of the moment of the question.
    let at = |stage: &Rc<RefCell<Stage>>| {
        let stage = stage.clone();
        move || stage.borrow().clone()
    };
    let (of_cluster, of_health, of_ready, of_metrics, of_run) = (at(stage), at(stage), at(stage), at(stage), at(stage));
    let facts = facts(env, config, certificate_until);
    let holds = Holds::new(config).of_directory(directory).with_metrics(&registry);
    let (of_api, of_stop, cores, node_id) = (at(stage), at(stage), cores.to_vec(), config.node_id.clone());
    Answers {
        stop: Box::new(move || {
            stop(&of_stop(), &cores).map(|()| json!({ "node_id": node_id, "process_id": process_id() }))
        }),
        coordinator: Box::new(move || match of_api() {
            Stage::Serving(coordinator) => Ok(coordinator),
            stage => {
                let error =
                    Error::new(SqlState::CANNOT_CONNECT_NOW, "the node is not serving").with_detail(stage.describe());
                Err(error.with_hint("Try again when /ready says so."))
            }
        }),
        cluster: Box::new(move || of_cluster().shard().map_or_else(|| json!({}), manage::places)),
        run: Box::new(move |command| match of_run() {
            Stage::Serving(coordinator) => manage::run(coordinator.shard(), &holds, command),
            Stage::Stopping(shard) => manage::run(&shard, &holds, command),
            stage => Box::pin(async move {
                let why = stage.check().await.err().unwrap_or_default();
                let error = Error::new(SqlState::CANNOT_CONNECT_NOW, "the node is not serving yet").with_detail(why);
                let hint = "Start the other nodes. If a majority is lost for good, see `distdb recover --help`.";
                let awaits_majority = stage.shard().is_some_and(|shard| shard.router().has_other_nodes());
                Err(if awaits_majority { error.with_hint(hint) } else { error })
            }),
        }),
        health: Box::new(move |role| -> LocalFuture<Value> {
            let (stage, mut facts) = (of_health(), facts());
            Box::pin(async move {
                if let Some(shard) = stage.shard().filter(|_| !matches!(stage, Stage::Stopping(_))) {
                    add_health(&mut facts, &stage, shard, role).await;
                }
                facts
            })
        }),
        ready: Box::new(move || {
            let stage = of_ready();
            Box::pin(async move { stage.check().await })
        }),
        metrics: Box::new(move || {
            let (stage, registry) = (of_metrics(), registry.clone());
            Box::pin(async move { stage.metrics(&registry).await })
        }),
    }
}

/// Begins a graceful stop of this node, and not of others in the same process.
fn stop(stage: &Stage, cores: &[Sender<call::Command>]) -> crate::Result<()> {
    let refuse = |why| Err(Error::new(SqlState::CANNOT_CONNECT_NOW, why).with_hint("Try again in a moment."));
    match stage {
        Stage::Stopping(_) => {}
        Stage::Serving(_) => {
            let is_full = |core: &&Sender<_>| core.try_send(call::Command::Stop).is_err() && !core.is_closed();
            if cores.iter().filter(is_full).count() > 0 {
                return refuse("a core is too busy to be told to stop");
            }
        }
        // A start can be interrupted only for the whole process.
        _ if shutdown::is_installed() => shutdown::request(),
        _ => return refuse("an embedded node cannot be stopped while it starts"),
    }
    tracing::info!("asked over HTTP to stop");
    Ok(())
}

/// Has the first core carry out the commands of these answers, because it keeps the holds of backups.
pub fn forward_commands(answers: Answers, first_core: Sender<call::Command>) -> Answers {
    let run = move |command| -> LocalFuture<crate::Result<Value>> {
        let first_core = first_core.clone();
        Box::pin(async move {
            let ((sender, mut receiver), mut results) = (queue::bounded(1), Vec::new());
            if first_core.send(call::Command::Manage(command, sender)).await.is_ok() {
                receiver.recv_many(&mut results).await;
            }
            results.pop().unwrap_or_else(|| Err(Error::new(SqlState::CANNOT_CONNECT_NOW, "the node is stopping")))
        })
    };
    Answers { run: Box::new(run), ..answers }
}

/// What is true of a node at every stage.
fn facts(env: &Env, config: &NodeConfig, certificate_until: Option<String>) -> impl Fn() -> Value + use<> {
    let (env, began, node_id, shards) = (env.clone(), env.now(), config.node_id.clone(), config.cores);
    move || {
        let mut facts = json!({
            "node_id": node_id,
            "process_id": process_id(),
            "version": env!("CARGO_PKG_VERSION"),
            "shards": shards,
            "io_backend": env.io_backend(),
            "uptime_seconds": env.now().saturating_sub(began).as_secs(),
        });
        if let Some(day) = &certificate_until {
            facts["certificate_until"] = day.as_str().into();
        }
        facts
    }
}
