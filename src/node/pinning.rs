//! Chooses the CPU of each shard.

use super::cluster::Cluster;
use crate::{
    base::sqlstate::SqlState,
    config::{Cpus, Machine, NodeConfig},
    env,
    error::{Error, Result},
};

fn available() -> Result<Vec<usize>> {
    env::cpu::available().map_err(|error| Error::io("cannot read the list of CPUs", error))
}

/// Refuses a listed CPU that the process may not use.
pub fn check(config: &NodeConfig) -> Result<()> {
    let Cpus::List(listed) = &config.cpus else { return Ok(()) };
    let available = available()?;
    let Some(cpu) = listed.iter().find(|cpu| !available.contains(cpu)) else { return Ok(()) };
    let hint = format!("It may run on {}. --cpus names CPUs; --cores says how many to use.", Cpus::List(available));
    Err(Error::new(SqlState::CONFIG_FILE_ERROR, format!("cpus: this process may not run on CPU {cpu}")).with_hint(hint))
}

/// The CPUs of so many cores, and whether shards must share CPUs. `config.cores` also counts the shards that are being drained.
pub fn choose(config: &NodeConfig, cores: usize, cluster: Option<&Cluster>) -> Result<(Cpus, bool)> {
    if let Cpus::List(listed) = &config.cpus {
        if cores > listed.len() {
            tracing::warn!("{cores} shards share the CPUs {}: expect lower throughput", config.cpus);
        }
        if cores < listed.len() {
            let unused = Cpus::List(listed[cores..].to_vec());
            tracing::warn!("no shard runs on the CPUs {unused}: --cores sets the number of shards, which is {cores}");
        }
        return Ok((Cpus::List(listed.iter().copied().take(cores).collect()), config.cores > cores.min(listed.len())));
    }
    let cpus = available()?;
    let is_crowded = config.cores > cores
        || cluster.is_some_and(|cluster| cluster.cores_of_machine(config.peer_address().ip()) > cpus.len());
    if config.cpus == Cpus::Unpinned || Machine::read().has_quota_below(cpus.len()) {
        return Ok((Cpus::Unpinned, is_crowded));
    }
    // Several nodes of a cluster may share a machine, each with a part of its processors.
    let others = cores * cluster.map_or(0, |cluster| cluster.own().0.saturating_sub(1) as usize);
    let chosen = (0..cores.min(cpus.len())).map(|core| cpus[(others + core) % cpus.len()]);
    Ok((Cpus::List(chosen.collect()), is_crowded))
}

/// The CPUs that were chosen, unless a sandbox has refused the pinning. To be called on the first core.
pub fn in_effect(chosen: &Cpus) -> Cpus {
    let is_pinned = chosen.of_shard(0).is_some_and(|cpu| available().is_ok_and(|own| own == [cpu]));
    if is_pinned { chosen.clone() } else { Cpus::Unpinned }
}
