//! Collects the samples and events that the nodes have recorded.

use crate::{
    base::ids::NodeId,
    cluster::proto::{History, HistoryRequest, Proto, Sample},
    coordinator::state::{
        cold_sort,
        shared::Core,
        status::report::{ANSWER_MAX, ask_nodes},
    },
    error::Result,
    observe::SAMPLE_MILLIS,
    rpc::calls,
};
use serde_json::{Value, json};

/// The samples of all nodes in one answer. A larger cluster gets longer steps.
const SAMPLES_MAX: u64 = 3 * 1440;

/// The answers by node name, and the nodes that gave none.
async fn collect(core: &Core, request: impl Fn(NodeId) -> HistoryRequest) -> (Vec<(String, History)>, Vec<String>) {
    let (topology, mut found, mut missing) = (core.shard.control().topology(), Vec::new(), Vec::new());
    let call = |node| calls::GetHistory { request: Proto(request(node)) };
    for (node, reply) in ask_nodes(core, topology.members.keys().copied(), ANSWER_MAX, call).await {
        match reply {
            Some(Proto(history)) => found.push((topology.name_of(node), history)),
            None => missing.push(topology.name_of(node)),
        }
    }
    (found, missing)
}

/// Writes text, because a tree of JSON values would take several times the memory, and stall the core when it is serialized.
pub(super) async fn samples(
    core: &Core,
    minutes: u64,
    points: u64,
    mut reserve: impl FnMut(usize) -> Result<()>,
) -> Result<String> {
    let (env, members) = (core.shard.env(), core.shard.control().topology().members.len() as u64);
    let (time_ms, span) = (u64::try_from(env.wall_micros() / 1000).unwrap_or(0), minutes * 60_000);
    let step_ms = span.div_ceil(points.min(SAMPLES_MAX / members.max(1)).max(1)).next_multiple_of(SAMPLE_MILLIS);
    let since_ms = time_ms.saturating_sub(span);
    let (found, missing) = collect(core, |_| HistoryRequest { since_ms, step_ms, ..HistoryRequest::default() }).await;
    let mut text = format!(r#"{{"time_ms":{time_ms},"step_ms":{step_ms},"missing_nodes":{},"nodes":["#, json!(missing));
    let comma = |at: usize| if at == 0 { "" } else { "," };
    for (at, (name, history)) in found.into_iter().enumerate() {
        text.push_str(&format!(r#"{}{{"node":{},"samples":["#, comma(at), json!(name)));
        for (at, sample) in history.samples.iter().enumerate() {
            text.push_str(comma(at));
            text.push_str(&sample_json(&history.series, sample).to_string());
            reserve(text.len())?;
            env.yield_if_needed().await;
        }
        text.push_str("]}");
    }
    text.push_str("]}\n");
    Ok(text)
}

fn sample_json(series: &[String], sample: &Sample) -> Value {
    // NaN becomes null.
    let number = |value: &f32| Value::from((f64::from(*value) * 1e4).round() / 1e4);
    let mut shown: Value = series.iter().cloned().zip(sample.values.iter().map(number)).collect();
    shown["time_ms"] = sample.time_ms.into();
    shown["core_busy"] = sample.core_busy.iter().map(number).collect();
    shown
}

pub(super) async fn events(core: &Core, limit: u32) -> Value {
    let own = core.shard.router().node();
    let request =
        |node: NodeId| HistoryRequest { events: limit, only_local_events: node != own, ..HistoryRequest::default() };
    let (found, missing) = collect(core, request).await;
    let mut events = Vec::from_iter(found.into_iter().flat_map(|(_, history)| history.events));
    cold_sort::by_key(&mut events, |event| event.time_ms);
    let newest = events.iter().rev().take(limit as usize).map(|event| {
        json!({ "time_ms": event.time_ms, "kind": event.kind, "severity": event.severity, "message": event.message })
    });
    let node = core.shard.control().topology().name_of(own);
    json!({ "node": node, "events": Vec::from_iter(newest), "missing_nodes": missing })
}
