//! The rows of `system.links` and `system.hints`, and those of multi-leader replicas in `system.replicas`.

use super::{Row, int8};
use crate::{
    base::{
        ids::{NodeId, Seat, TabletId},
        json::Json,
        value::Value,
    },
    cluster::Topology,
    coordinator::state::{
        shared::Core,
        status::report::{ANSWER_MAX, ask_all_cores},
    },
    kv::quorum::hint_counts,
    replication::multi::{AppliedSet, proto::ReplicaStatus},
    rpc::calls,
};
use std::collections::BTreeMap;

/// What the replicas that answer say of themselves.
async fn statuses(core: &Core, topology: &Topology) -> BTreeMap<(TabletId, Seat), ReplicaStatus> {
    let mut all = BTreeMap::new();
    if topology.tablets.keys().any(|tablet| topology.is_multi(*tablet)) {
        for (seat, reply) in ask_all_cores(core, topology, ANSWER_MAX, || calls::GetMultiStatus).await {
            let replicas = reply.into_iter().flat_map(|status| status.0.replicas);
            all.extend(replicas.map(|replica| ((TabletId(replica.tablet), seat), replica)));
        }
    }
    all
}

pub async fn replica_rows(core: &Core) -> Vec<Row> {
    let topology = core.shard.control().topology();
    let (statuses, mut rows) = (statuses(core, &topology).await, Vec::new());
    for &tablet in topology.tablets.keys().filter(|tablet| topology.is_multi(**tablet)) {
        let status = |seat: Seat| statuses.get(&(tablet, seat));
        let mut known = AppliedSet::default();
        for other in topology.places(tablet).filter_map(|place| status(place.seat)) {
            known.union(&AppliedSet::from_runs(&other.applied));
        }
        for seat in topology.places(tablet).map(|place| place.seat) {
            let own = status(seat);
            let applied = own.map(|own| AppliedSet::from_runs(&own.applied));
            let lag = applied.as_ref().map(|applied| known.difference(applied).len());
            let state = match own {
                None => "unreachable",
                Some(own) if own.needs_sync => "needs_sync",
                Some(_) if lag.is_some_and(|lag| lag > 0) => "behind",
                Some(_) => "ok",
            };
            let number = |number: Option<u64>| number.map_or(Value::Null, int8);
            rows.push(vec![
                int8(tablet.0.into()),
                Value::text(topology.name_of(seat.node)),
                Value::Int4(seat.core.0.into()),
                Value::text("peer"),
                Value::text(state),
                Value::Null,
                number(lag),
                applied.map_or(Value::Null, |applied| last_seen(&applied, &topology)),
                number(own.map(|own| own.op_log)),
                number(own.map(|own| own.tombstones)),
                number(own.map(|own| own.read_repairs)),
            ]);
        }
    }
    rows
}

/// For each origin, the sequence number up to which a replica has all operations.
fn last_seen(applied: &AppliedSet, topology: &Topology) -> Value {
    let prefixes = applied.last_seen().into_iter();
    let number = |prefix: u64| crate::base::json::parse(&prefix.to_string()).unwrap_or(Json::Null);
    let mut text = String::new();
    Json::object(prefixes.map(|(node, prefix)| (topology.name_of(node), number(prefix))).collect()).write(&mut text);
    Value::text(text)
}

pub async fn link_rows(core: &Core) -> Vec<Row> {
    let topology = core.shard.control().topology();
    let (name, mut rows) = (|node: NodeId| Value::text(topology.name_of(node)), Vec::new());
    for ((tablet, seat), status) in statuses(core, &topology).await {
        for link in status.links {
            rows.push(vec![int8(tablet.0.into()), name(seat.node), name(NodeId(link.target)), int8(link.ops_pushed)]);
        }
    }
    rows
}

pub async fn hint_rows(core: &Core) -> Vec<Row> {
    let topology = core.shard.control().topology();
    let name = |node: NodeId| Value::text(topology.name_of(node));
    let counts = hint_counts(core.shard.kv()).await.into_iter();
    counts.map(|it| vec![name(it.node), name(it.hinted_for), int8(it.tablet.0.into()), int8(it.ops)]).collect()
}
