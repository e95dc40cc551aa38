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
    replication::multi::proto::Entry,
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
    let late = Box::pin(rows::copy(recovery, &plan, &catalog, &node.shard_options(cores), &mut notes)).await?;

    let id = ClusterId(env.random_u64().max(1));
    let topology = successor(&plan.topology, plan.survivors[0].node, first.member.clone(), id);
    let settings = topology.settings;
    let cluster = NewCluster {
        topology,
        others: plan.survivors.iter().zip(&nodes).skip(1).map(|(old, new)| (old.node, new.member.clone())).collect(),
        clock_floor: plan.clock_floor,
    };
    drop(plan);
    let Findings { faults, unchecked } = Box::pin(verify(recovery, &node, cores, late, &mut notes)).await?;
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
        unchecked,
        is_resumed: false,
    };
    for NewNode { config, identity, .. } in &nodes {
        Identity { is_member: true, is_founding: false, ..identity.clone() }.write(env, &config.data_dir).await?;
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

/// The counts that decide the exit status of `distdb verify`.
#[derive(Default)]
struct Findings {
    faults: u64,
    unchecked: u64,
}

/// Opens the single node without listeners or jobs, lists the late writes, and runs the checks of `distdb verify`.
async fn verify(
    recovery: &Recovery<'_>,
    node: &Offline<'_>,
    cores: u16,
    late: Vec<Entry>,
    notes: &mut Notes,
) -> Result<Findings> {
    let open = |options| Box::pin(Shard::open(node.env.clone(), options));
    let shards = try_join_all(node.shard_options(cores).into_iter().map(open).collect()).await?;
    let working = async {
        let coordinator = Coordinator::new(shards[0].clone(), Metrics::new(&Registry::new().shard(0)));
        shards[0].control().start_node().await?;
        let listed = coordinator.save_late_writes(late).await?;
        if listed > 0 {
            notes.add("late", format!("writes that could undo a delete are in system.divergent_ops; rows: {listed}"));
        }
        check_tables(recovery, &coordinator, notes).await
    };
    let findings = Box::pin(working).await;
    for shard in &shards {
        shard.close().await?;
    }
    findings
}

async fn check_tables(recovery: &Recovery<'_>, coordinator: &Coordinator, notes: &mut Notes) -> Result<Findings> {
    let (mut rows, mut entries, mut found, mut cursor) = (0u64, 0u64, Findings::default(), None::<String>);
    loop {
        let step = coordinator.verify(&VerifyScope::default(), cursor.as_deref()).await?;
        for Finding { kind, table, key, message } in step.findings {
            if let Some(key) = key {
                found.faults += 1;
                notes.add("fault", format!("{table}: {key}: {message}"));
            } else if kind == FindingKind::Skipped {
                notes.add("skipped", format!("{table}: {message}"));
            } else {
                found.unchecked += 1;
                notes.add("unchecked", format!("{table}: {message}"));
            }
        }
        (rows, entries, cursor) = (rows + step.rows, entries + step.entries, step.cursor);
        recovery.operator.progress("checking", Progress { done_bytes: step.done, all_bytes: step.total });
        if cursor.is_none() {
            let result = match found.faults {
                0 => "no faults found".to_owned(),
                faults => format!("faults found: {faults}"),
            };
            let tables = step.tables;
            notes.add(
                "verify",
                format!("checked {tables} tables with {rows} rows and {entries} index entries; {result}"),
            );
            return Ok(found);
        }
    }
}
