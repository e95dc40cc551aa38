//! Fills the workspaces of the survivors with the files of the new cluster.

use super::{
    Recovery,
    plan::Plan,
    report::{self, Notes, Report},
    rows,
    survivor::Survivor,
    switch,
};
use crate::{
    base::{features::Build, ids::ClusterId, join::try_join_all},
    catalog::recovery::on_single_node,
    cluster::{Member, recovery::successor},
    config::NodeConfig,
    control::topology_file,
    coordinator::{Coordinator, Finding, FindingKind, Metrics, VerifyScope},
    env::Env,
    error::{Error, Result},
    node::{
        Progress,
        folder::{self, Identity},
        grow::{self, NewCluster},
        offline::Offline,
    },
    observe::metrics::Registry,
    shard::{self, Shard},
};

/// The memory of each core of the node that is built.
const CORE_MEMORY_BYTES: u64 = 256 << 20;

/// A survivor as the new cluster has it.
struct NewNode {
    config: NodeConfig,
    identity: Identity,
    member: Member,
}

/// Changes nothing outside the workspaces.
pub(super) async fn run(recovery: &Recovery<'_>, plan: Plan) -> Result<Report> {
    let (env, mut notes, mut nodes) = (recovery.env, Notes::default(), Vec::new());
    for survivor in &plan.survivors {
        nodes.push(new_node(env, survivor).await?);
    }
    let (first, lines) = (&nodes[0], plan.lines());
    let adjust = |options: &mut shard::Options| options.log.segment_bytes = 2 << 20;
    let (node, cores) = (Offline { env, config: &first.config, adjust: &adjust }, first.member.cores);
    let catalog = on_single_node(&plan.catalog, &first.member.name, cores);
    Box::pin(rows::copy(recovery, &plan, &catalog, &node.shard_options(cores), &mut notes)).await?;

    let id = ClusterId(env.random_u64().max(1));
    let topology = successor(&plan.topology, plan.survivors[0].node, first.member.clone(), id);
    let settings = topology.settings;
    let cluster = NewCluster {
        topology,
        others: plan.survivors.iter().zip(&nodes).skip(1).map(|(old, new)| (old.node, new.member.clone())).collect(),
        clock_floor: plan.clock_floor,
    };
    drop(plan);
    let faults = Box::pin(verify(recovery, &node, cores, &mut notes)).await?;
    Box::pin(grow::run_into(&node, &mut first.identity.clone(), Some(cluster), settings)).await?;

    let topology = topology_file::read(env, &first.config.data_dir).await?;
    let topology = topology.ok_or_else(|| Error::internal("the new cluster has no topology"))?;
    let report = Report {
        cluster: id,
        version: topology.version,
        nodes: nodes.iter().map(|node| node.member.name.clone()).collect(),
        originals: format!("before-recovery-{id}"),
        plan: lines,
        results: notes.lines(),
        faults,
        is_resumed: false,
    };
    for NewNode { config, identity, .. } in &nodes {
        Identity { is_member: true, ..identity.clone() }.write(env, &config.data_dir).await?;
        topology_file::write(env, &config.data_dir, &topology).await?;
        report.write(env, &config.data_dir, report::FILE).await?;
    }
    Ok(report)
}

/// Makes the empty directories of a single node in a survivor's workspace.
async fn new_node(env: &Env, survivor: &Survivor) -> Result<NewNode> {
    let cores = survivor.identity.cores();
    let config = NodeConfig {
        node_id: survivor.member.name.clone(),
        cores: cores.into(),
        memory_bytes: CORE_MEMORY_BYTES * u64::from(cores),
        wal_dir: Some(survivor.folders.logs.join(switch::WORKSPACE)),
        ..NodeConfig::embedded(survivor.folders.data.join(switch::WORKSPACE))
    };
    folder::make_folders(env, &config).await?;
    switch::check_renames(env, &survivor.folders).await?;
    let identity = folder::identify(env, &config).await?;
    let member = Member {
        cores,
        draining: 0,
        is_leaving: false,
        is_replacement: false,
        folder: identity.folder,
        build: Build::current(),
        ..survivor.member.clone()
    };
    Ok(NewNode { config, identity, member })
}

/// Opens the single node without listeners or jobs, and runs the checks of `distdb verify`. Returns the number of faults.
async fn verify(recovery: &Recovery<'_>, node: &Offline<'_>, cores: u16, notes: &mut Notes) -> Result<u64> {
    let open = |options| Box::pin(Shard::open(node.env.clone(), options));
    let shards = try_join_all(node.shard_options(cores).into_iter().map(open).collect()).await?;
    let faults = Box::pin(check_tables(recovery, &shards[0], notes)).await;
    for shard in &shards {
        shard.close().await?;
    }
    faults
}

async fn check_tables(recovery: &Recovery<'_>, shard: &Shard, notes: &mut Notes) -> Result<u64> {
    let coordinator = Coordinator::new(shard.clone(), Metrics::new(&Registry::new().shard(0)));
    shard.control().start_node().await?;
    let (mut rows, mut entries, mut faults, mut cursor) = (0u64, 0u64, 0u64, None::<String>);
    loop {
        let step = coordinator.verify(&VerifyScope::default(), cursor.as_deref()).await?;
        for Finding { kind, table, key, message } in step.findings {
            faults += u64::from(kind != FindingKind::Skipped);
            match key {
                Some(key) => notes.add("fault", format!("{table}: {key}: {message}")),
                None => notes.add("unchecked", format!("{table}: {message}")),
            }
        }
        (rows, entries, cursor) = (rows + step.rows, entries + step.entries, step.cursor);
        recovery.operator.progress("checking", Progress { done_bytes: step.done, all_bytes: step.total });
        if cursor.is_none() {
            let found = if faults == 0 { "no faults found".to_owned() } else { format!("faults found: {faults}") };
            notes.add(
                "verify",
                format!("checked {} tables with {rows} rows and {entries} index entries; {found}", step.tables),
            );
            return Ok(faults);
        }
    }
}
