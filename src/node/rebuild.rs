//! The node's side of `distdb partition rebuild`.

use super::availability::{table_names, tables_in};
use crate::{
    base::{
        ids::{RoleId, TabletId},
        join::join_all,
        sqlstate::SqlState,
        system_time,
        time::Timestamp,
    },
    catalog::Catalog,
    cluster::{
        Change, Topology,
        rebuild::{Rebuild, Source},
    },
    control::survivors::plan_rebuild,
    error::{Error, Result},
    rpc::calls,
    server::http::RebuildOptions,
    shard::Shard,
};
use serde_json::{Value, json};
use std::time::Duration;

/// How long the reply waits for the rebuilt tablets to serve.
const SERVING_MAX: Duration = Duration::from_secs(15);
const POLL: Duration = Duration::from_millis(100);
/// How many plans one command makes while the replicas change under it.
const PLANS_MAX: usize = 20;

/// Rebuilds one lost tablet or all, in one change of the topology, and describes each.
pub(crate) async fn run(shard: &Shard, options: RebuildOptions) -> Result<Value> {
    if options.dismisses_rollbacks {
        return dismiss_rollbacks(shard, options).await;
    }
    let mut plans = 0;
    let (rebuilds, mut described) = loop {
        let topology = match shard.control().topology() {
            // An empty change returns the current topology. This node may not have heard of a replacement yet.
            known if known.is_replicated() => shard.control().change_topology(Change::Rebuild(Vec::new())).await?,
            single => single,
        };
        shard.kv().catch_up().await?;
        shard.control().refresh_catalog().await?;
        let (catalog, rebuilds) = (shard.catalog(), plan(shard, &topology, options.partition.map(TabletId)).await?);
        let described = Vec::from_iter(rebuilds.iter().map(|rebuild| describe(&topology, &catalog, rebuild)));
        if options.is_dry_run || rebuilds.is_empty() {
            return Ok(json!({ "partitions": described }));
        }
        if !options.accepts_data_loss {
            check_lossless(&catalog, &rebuilds)?;
        }
        plans += 1;
        match super::manage::change_visibly(shard, Change::Rebuild(rebuilds.clone())).await {
            Ok(_) => break (rebuilds, described),
            // The cluster rebuilds the tablets of a dropped table by itself, which outdates the plan.
            Err(error) if error.state() == SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE && plans < PLANS_MAX => {}
            Err(error) => return Err(error),
        }
        shard.env().sleep(POLL).await;
    };
    described.iter().for_each(|rebuild| tracing::warn!(%rebuild, "a lost tablet is rebuilt"));
    let serving = join_all(rebuilds.iter().map(|it| Box::pin(await_serving(shard, it))).collect()).await;
    described.iter_mut().zip(serving).for_each(|(entry, is_serving)| entry["serving"] = is_serving.into());
    Ok(json!({ "partitions": described }))
}

async fn dismiss_rollbacks(shard: &Shard, options: RebuildOptions) -> Result<Value> {
    if options != (RebuildOptions { dismisses_rollbacks: true, ..RebuildOptions::default() }) {
        let error = Error::new(SqlState::INVALID_PARAMETER_VALUE, "dismiss_rollbacks takes no other parameter");
        return Err(error.with_hint("Send it in a request of its own."));
    }
    super::manage::change_visibly(shard, Change::DismissRollbacks).await?;
    Ok(json!({ "partitions": [] }))
}

/// Entries for the `troubles` of `/health`: the transactions that may have been lost with a partition.
pub fn rollbacks(shard: &Shard, role: Option<RoleId>) -> Vec<Value> {
    let (topology, catalog) = (shard.control().topology(), shard.catalog());
    let remedy = "Look for its rows, and write them again. Then run `distdb partition rebuild --dismiss-rollbacks`.";
    let listed = topology.rollbacks.listed.iter().map(|(transaction, participants)| {
        let began = system_time::show(Timestamp(transaction.0).millis() as i64 * 1000);
        let tables = table_names(&catalog, role, &tables_in(&catalog, &participants.iter().copied().collect()));
        let tables =
            if tables.is_empty() { String::new() } else { format!("; it wrote to some of {}", tables.join(", ")) };
        format!("transaction {transaction} of {began} was rolled back, but its client may have seen it commit{tables}")
    });
    let more =
        topology.rollbacks.has_more.then(|| "more transactions were rolled back: see the nodes' logs".to_owned());
    listed.chain(more).map(|problem| json!({ "core": null, "problem": problem, "remedy": remedy })).collect()
}

async fn plan(shard: &Shard, topology: &Topology, only: Option<TabletId>) -> Result<Vec<Rebuild>> {
    let chosen = topology.tablets.keys().filter(|id| only.is_none_or(|only| only == **id));
    let plans = join_all(chosen.map(|id| Box::pin(plan_rebuild(shard.router(), topology, *id))).collect()).await;
    let rebuilds = plans.into_iter().filter_map(Result::transpose).collect::<Result<Vec<_>>>()?;
    let Some(id) = only.filter(|_| rebuilds.is_empty()) else { return Ok(rebuilds) };
    let (message, hint) = match topology.tablets.contains_key(&id) {
        true => (
            format!("tablet {id} is not lost"),
            "Start the nodes that are down. If the data of one is lost, run `distdb node replace` first.",
        ),
        false => (format!("there is no tablet {id}"), "Leave out the number to rebuild all lost tablets."),
    };
    Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint(hint))
}

fn check_lossless(catalog: &Catalog, rebuilds: &[Rebuild]) -> Result<()> {
    let incomplete = rebuilds.iter().filter(|it| it.incomplete_before.is_some()).map(|it| it.tablet);
    let tables = tables_in(catalog, &incomplete.collect());
    if tables.is_empty() {
        return Ok(());
    }
    let names = table_names(catalog, Some(RoleId::ADMINISTRATOR), &tables).join(", ");
    Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, "the rebuild may lose acknowledged writes")
        .with_detail(format!("Nothing was changed. The tables are: {names}."))
        .with_hint("--dry-run shows each tablet. Add --accept-data-loss, or drop the tables and restore them."))
}

fn describe(topology: &Topology, catalog: &Catalog, rebuild: &Rebuild) -> Value {
    let source = match &rebuild.source {
        Source::Survivor { first, .. } => Some(format!("{}/{}", topology.name_of(first.seat.node), first.seat.core)),
        Source::Empty(_) => None,
    };
    json!({
        "partition": rebuild.tablet,
        "source": source,
        "complete": rebuild.incomplete_before.is_none(),
        "tables": table_names(catalog, Some(RoleId::ADMINISTRATOR), &tables_in(catalog, &[rebuild.tablet].into())),
        "serving": false,
    })
}

async fn await_serving(shard: &Shard, rebuild: &Rebuild) -> bool {
    let (router, tablet) = (shard.router(), rebuild.tablet);
    let serves = async || match rebuild.incomplete_before.filter(|_| !router.topology().is_multi(tablet)) {
        None => router.call(tablet, calls::ReadBarrier).await.is_ok(),
        rebuilt => router
            .call(tablet, calls::GetOwnership)
            .await
            .is_ok_and(|(ownership, _)| ownership.is_some_and(|ownership| ownership.reconciled() >= rebuilt)),
    };
    let waiting = async {
        while !serves().await {
            shard.env().sleep(POLL).await;
        }
    };
    shard.env().timeout(SERVING_MAX, waiting).await.is_some()
}
