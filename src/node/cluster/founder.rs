//! Keeps a member that has lost its data directory from serving as an empty database.
//!
//! An empty node cannot tell its first start from one after a loss, and the other members may be down. So it never decides alone:
//!
//! | Its settings name | It |
//! |---|---|
//! | Itself and others | Founds a cluster only if all of them are empty too (`cluster/founding.rs`) |
//! | Only others | Joins, and never founds |
//! | Only itself | Is refused. A cluster of one grows from the directory of a single node (`grow.rs`) |
//! | No node | Is a single node, unless a member has left its mark beside the certificate |

use super::entry::look_up;
use crate::{
    base::sqlstate::SqlState,
    cluster::Topology,
    config::{NodeAddress, NodeConfig},
    env::{folder, private},
    error::{Error, Result},
};

const MARK_TEXT: &str =
    "This node is a member of a cluster. It does not start as a single node on an empty data directory.\n";

fn mark_name(config: &NodeConfig) -> String {
    format!("node-{}.member", config.node_id)
}

fn is_own(config: &NodeConfig, node: &NodeAddress) -> bool {
    look_up(config, node).is_ok_and(|address| address == config.peer_address())
}

/// Refuses a node with an empty data directory that may have been a member. Changes nothing.
pub fn check_empty(config: &NodeConfig) -> Result<()> {
    if config.names_a_cluster() {
        let is_alone = !config.join.is_empty() && config.join.iter().all(|node| is_own(config, node));
        return if is_alone && config.token.is_empty() { Err(alone(config)) } else { Ok(()) };
    }
    match config.certs_dir.as_ref().map(|certs| certs.join(mark_name(config))) {
        Some(mark) if private::exists(&mark) => {
            let way_out = format!("To start a new single node, delete {}.", mark.display());
            Err(refusal(config, "this node was a member of a cluster", &way_out))
        }
        _ => Ok(()),
    }
}

/// Refuses the plan of a new cluster that `--join` has led to, unless that list is one of several founders.
pub(super) fn check_plan(config: &NodeConfig, plan: &Topology) -> Result<()> {
    if plan.has_begun() || config.join.is_empty() {
        Ok(())
    } else if plan.members.len() == 1 {
        Err(alone(config))
    } else if config.join.iter().any(|node| is_own(config, node)) {
        Ok(())
    } else {
        let way_out = "To bootstrap a new cluster, give every node the same list, which names all of them.";
        Err(refusal(config, "no node of --join has admitted this one to a cluster", way_out))
    }
}

/// Leaves the mark of a member. One whose settings name its cluster does without, so its certificates may be read-only.
pub(super) fn mark_member(config: &NodeConfig) -> Result<()> {
    let name = mark_name(config);
    let Some(certs) = config.certs_dir.as_ref().filter(|certs| !private::exists(&certs.join(&name))) else {
        return Ok(());
    };
    match folder::replace_text(certs, &name, MARK_TEXT) {
        Err(cause) if !config.names_a_cluster() => {
            let message =
                format!("this member of a cluster has no --join, and cannot create {}", certs.join(name).display());
            Err(Error::new(SqlState::CONFIG_FILE_ERROR, message)
                .with_detail(format!(
                    "{cause}. With neither, it would start as an empty database if it lost its data directory."
                ))
                .with_hint("Add --join with the addresses of the cluster's nodes."))
        }
        _ => Ok(()),
    }
}

fn alone(config: &NodeConfig) -> Error {
    let way_out = "To found a cluster of one, first start the node on an empty directory without --join, and stop it.";
    refusal(config, "--join names no node but this one", way_out)
}

fn refusal(config: &NodeConfig, why: &str, way_out: &str) -> Error {
    let message = format!("the data directory {} has no data, and {why}", config.data_dir.display());
    Error::new(SqlState::CONFIG_FILE_ERROR, message)
        .with_detail("If it has lost its data, it would serve as a second, empty database beside its cluster.")
        .with_hint(format!(
            "Start it with the directory that it had. If that is lost, run `distdb node replace {}` on another node, \
             and name the other nodes in --join. {way_out}",
            config.node_id
        ))
}
