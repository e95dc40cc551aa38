//! The table option `leader_zone`, checked against the table's other options and the cluster.

use crate::{
    base::{sqlstate::SqlState, zone::Zone},
    catalog::{Replication, ReplicationMode},
    cluster::zones,
    coordinator::state::connection::Connection,
    error::{Error, Result},
};

/// Fails unless the leaders of a table can be in its leader zone. It may keep its `old` zone although that has lost its nodes.
/// Under `distdb.check_zones = off`, which a dump sets, a zone without nodes is only a warning.
pub fn check(connection: &mut Connection, replication: &Replication, is_ring: bool, old: Option<Zone>) -> Result<()> {
    let Some(zone) = replication.leader_zone else { return Ok(()) };
    let invalid =
        |message: String, hint: String| Error::new(SqlState::INVALID_PARAMETER_VALUE, message).with_hint(hint);
    let inapplicable = |option: &str, reason: &str| {
        let message = format!("parameter \"leader_zone\" does not apply to a table with {option}");
        let remedy =
            if old.is_some() { "Remove it first: ALTER TABLE … RESET (leader_zone)." } else { "Leave it out." };
        invalid(message, format!("{reason} {remedy}"))
    };
    if replication.mode == ReplicationMode::Multi {
        return Err(inapplicable("replication = 'multi'", "Every replica takes writes."));
    }
    if is_ring {
        return Err(inapplicable("partitioning = 'ring'", "Every node leads its own arcs."));
    }
    let topology = connection.core.shard.control().topology();
    let known = zones::staying(&topology);
    if known.contains(&zone) || old == Some(zone) {
        return Ok(());
    }
    let message = format!("no node is in zone \"{zone}\"");
    if connection.settings.get("distdb.check_zones").as_deref() == Some("off") {
        let hint = "Other nodes lead until one is. ALTER TABLE … RESET (leader_zone) removes the preference.";
        connection.warning(Error::new(SqlState::WARNING, message).with_hint(hint));
        return Ok(());
    }
    let hint = match &Vec::from_iter(known.iter().map(Zone::as_str))[..] {
        [] => "Start the nodes with --zone, or leave leader_zone out.".to_owned(),
        names => format!("The zones are {}.", names.join(", ")),
    };
    Err(invalid(message, hint))
}
