//! The rows of `system.nodes`, `system.zones` and `system.cores`. A figure that a node does not report is NULL.

use super::{Row, int4, int8};
use crate::{
    base::{ids::NodeId, value::Value},
    cluster::{Mode, proto::CoreMetrics, zones},
    coordinator::state::{
        shared::Core,
        status::{
            report::{ANSWER_MAX, ClusterReport, ask_all_cores, ask_nodes},
            zone_survival::ZoneLoss,
        },
    },
    env::TaskClass,
    rpc::calls,
};
use futures_lite::future::zip;
use std::collections::BTreeMap;

pub async fn node_rows(core: &Core) -> Vec<Row> {
    let topology = core.shard.control().topology();
    let asking = ask_all_cores(core, &topology, ANSWER_MAX, || calls::GetMetrics);
    let (replies, report) = zip(asking, ClusterReport::collect(core)).await;
    let served = topology.tablets.keys().filter(|tablet| report.is_available(**tablet));
    let leaders = Vec::from_iter(served.filter_map(|tablet| Some(report.leader(*tablet)?.0.node)));
    let mut rows = Vec::new();
    for (&id, member) in &topology.members {
        let mut own = replies.iter().filter(|(seat, _)| seat.node == id);
        let first = own.find_map(|(_, reply)| Some(&reply.as_ref()?.0));
        let node = first.and_then(|first| first.node.as_ref());
        let disk = node.and_then(|node| node.data_disk.as_ref());
        let version = core.shard.router().build_of(id, member).version;
        let places = topology.tablets.values().flat_map(|tablet| tablet.places());
        rows.push(vec![
            Value::text(&member.name),
            Value::text(match first {
                None => "unreachable",
                Some(_) if member.is_leaving => "leaving",
                Some(_) => "up",
            }),
            if topology.is_replicated() { Value::text(member.address().to_string()) } else { Value::Null },
            if version.is_empty() { Value::Null } else { Value::text(version) },
            Value::Int4(member.cores.into()),
            int4(places.filter(|place| place.seat.node == id).count()),
            first.map_or(Value::Null, |_| int4(leaders.iter().filter(|leader| **leader == id).count())),
            node.map_or(Value::Null, |node| Value::text(&node.io_backend)),
            number(node.map(|node| node.process_id.into())),
            number(node.map(|node| node.memory_bytes)),
            number(node.and_then(|node| node.resident_bytes)),
            number(disk.map(|disk| disk.free_bytes)),
            number(disk.map(|disk| disk.size_bytes)),
            first.map_or(Value::Null, uptime),
            seconds(node.and_then(|node| node.cpu_us)),
            node.and_then(|node| node.clock_offset_us).map_or(Value::Null, |micros| Value::Float8(micros as f64 / 1e6)),
            node.map_or(Value::Null, |node| Value::Bool(node.is_paused)),
            member.zone.map_or(Value::Null, |zone| Value::text(zone.as_str())),
        ]);
    }
    rows
}

pub async fn zone_rows(core: &Core) -> Vec<Row> {
    let topology = core.shard.control().topology();
    let asking = zip(
        ask_nodes(core, topology.members.keys().copied(), ANSWER_MAX, |_| calls::GetMultiStatus),
        ask_all_cores(core, &topology, ANSWER_MAX, || calls::GetRepairStatus),
    );
    let ((nodes, cores), report) = zip(asking, ClusterReport::collect(core)).await;
    let paused = BTreeMap::from_iter(nodes.into_iter().filter_map(|(node, it)| Some((node, it?.0.is_paused))));
    let full = BTreeMap::from_iter(cores.into_iter().filter_map(|(seat, it)| Some((seat, it?.0.is_disk_full))));
    let replicates = |node: NodeId| paused.get(&node) == Some(&false);
    let losses = ZoneLoss::of_each(&topology, &core.shard.catalog(), &replicates, &|tablet, place| {
        full.get(&place.seat) == Some(&false)
            && (topology.pool_of(tablet).mode == Mode::Raft || replicates(place.seat.node))
            && report.replicas.get(&(tablet, place.seat)).is_none_or(|replica| !replica.is_out_of_service)
    });
    let rows = losses.into_iter().map(|(zone, loss)| {
        let is_here = |node: &NodeId| zones::zone_of(&topology, *node) == Some(zone);
        let replicas = topology.tablets.values().flat_map(|tablet| tablet.places()).map(|place| place.seat.node);
        let served = topology.tablets.keys().filter(|tablet| report.is_available(**tablet));
        vec![
            Value::text(zone.as_str()),
            int4(topology.live_members().map(|(node, _)| node).filter(is_here).count()),
            int4(paused.keys().copied().filter(is_here).count()),
            int4(replicas.filter(is_here).count()),
            int4(served.filter_map(|tablet| Some(report.leader(*tablet)?.0.node)).filter(is_here).count()),
            Value::Bool(loss.is_survived()),
            int4(loss.unavailable.len()),
        ]
    });
    rows.collect()
}

pub async fn core_rows(core: &Core) -> Vec<Row> {
    let topology = core.shard.control().topology();
    let replies = ask_all_cores(core, &topology, ANSWER_MAX, || calls::GetMetrics).await;
    let nodes = replies.iter().filter_map(|(seat, reply)| Some((seat.node, reply.as_ref()?.0.node.as_ref()?)));
    let cpus = BTreeMap::from_iter(nodes.map(|(id, node)| (id, node.cpus.clone())));
    let rows = replies.into_iter().filter_map(|(seat, reply)| {
        let metrics = reply?.0;
        let mut row = vec![Value::text(topology.name_of(seat.node)), Value::Int4(seat.core.0.into())];
        row.extend([uptime(&metrics), seconds(metrics.value("busy_us"))]);
        row.extend(TaskClass::ALL.map(|class| seconds(metrics.busy_micros(class.name()))));
        row.extend(["queued_tasks", "stalls"].map(|name| number(metrics.value(name))));
        let cpu = cpus.get(&seat.node).and_then(|cpus| cpus.get(usize::from(seat.core.0)));
        row.push(cpu.map_or(Value::Null, |cpu| Value::Int4(*cpu as i32)));
        Some(row)
    });
    rows.collect()
}

fn uptime(metrics: &CoreMetrics) -> Value {
    seconds(metrics.value("uptime_ms").map(|millis| millis.saturating_mul(1000)))
}

fn seconds(micros: Option<u64>) -> Value {
    micros.map_or(Value::Null, |micros| Value::Float8(micros as f64 / 1e6))
}

fn number(number: Option<u64>) -> Value {
    number.map_or(Value::Null, int8)
}
