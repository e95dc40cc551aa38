//! Zones in `/health` and in the metrics. A cluster that would not survive the loss of one still works, so this is no trouble.

use super::availability::{Availability, table_names};
use crate::{
    base::{ids::RoleId, zone::Zone},
    cluster::zones,
    coordinator::ZoneLoss,
    observe::metrics::ShardRegistry,
    shard::Shard,
};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

fn losses(shard: &Shard, availability: &Availability) -> BTreeMap<Zone, ZoneLoss> {
    let (topology, catalog) = (shard.control().topology(), shard.catalog());
    ZoneLoss::of_each(&topology, &catalog, &|node| !shard.control().misses(node), &|tablet, place| {
        !availability.unfit_replicas.contains(&(place.seat.node, tablet))
    })
}

/// Adds `survives_zone_loss` and `zones` if any node has a zone, and `zone_warnings` if there are some.
pub fn add_health(facts: &mut Value, shard: &Shard, availability: &Availability, role: Option<RoleId>) {
    let (topology, catalog) = (shard.control().topology(), shard.catalog());
    let (losses, warnings) = (losses(shard, availability), warnings(shard));
    if !warnings.is_empty() {
        facts["zone_warnings"] = warnings.into();
    }
    if losses.is_empty() {
        return;
    }
    facts["survives_zone_loss"] = losses.values().all(ZoneLoss::is_survived).into();
    let each = losses.iter().map(|(zone, loss)| {
        let members = topology.live_members().filter(|(_, member)| member.zone == Some(*zone));
        json!({
            "name": zone,
            "nodes": Vec::from_iter(members.map(|(_, member)| &member.name)),
            "survives_loss": loss.is_survived(),
            "would_stop_catalog": loss.unavailable.contains(&topology.system_tablet()),
            "would_stop_tables": table_names(&catalog, role, &loss.unavailable_tables),
            "would_risk_writes_to": table_names(&catalog, role, &loss.tables_losing_writes),
        })
    });
    facts["zones"] = each.collect();
}

/// Settings that have no effect, or not the one that was probably meant.
fn warnings(shard: &Shard) -> Vec<String> {
    let (topology, catalog, mut warnings) = (shard.control().topology(), shard.catalog(), Vec::new());
    let known = zones::staying(&topology);
    let without = topology.live_members().filter(|(_, member)| member.zone.is_none());
    let without: Vec<&str> = without.map(|(_, member)| member.name.as_str()).collect();
    if !known.is_empty() && !without.is_empty() {
        warnings.push(format!("--zone is missing on {}", without.join(", ")));
    } else if (1..3).contains(&known.len()) {
        warnings.push("it takes three zones to survive the loss of one".to_owned());
    }
    let preferred = catalog.keyspaces().filter_map(|keyspace| keyspace.replication.leader_zone);
    let empty: BTreeSet<Zone> = preferred.filter(|zone| !known.contains(zone)).collect();
    warnings.extend(empty.iter().map(|zone| format!("a table has leader_zone = '{zone}' but no node is in that zone")));
    warnings
}

/// Sets the gauges. Both are 0 in a cluster without zones.
pub fn show(registry: &ShardRegistry, shard: &Shard, availability: &Availability) {
    let losses = losses(shard, availability);
    registry.gauge("distdb_zones", "Zones that have a node", &[]).set(losses.len() as i64);
    let critical = losses.values().filter(|loss| !loss.is_survived()).count();
    let help = "Zones whose loss would leave a table or the catalog unavailable";
    registry.gauge("distdb_zones_critical", help, &[]).set(critical as i64);
}
