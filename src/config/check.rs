//! What a node can run with: one set of rules, whether flags, a file or a program around the node said it.

use super::{ClusterNode, Machine, NodeConfig, invalid, machine::MEMORY_PER_CORE_BYTES_MIN};
use crate::{
    Result,
    base::limits::{REPLACE_AFTER_SECONDS, SHARDS_MAX, TRANSFER_BYTES_PER_SECOND_MIN},
    env::resolver::literal,
};
use std::{collections::BTreeSet, path::Path};

/// Most copies of a partition.
const REPLICATION_FACTOR_MAX: u16 = 9;
/// Longest name of a node, in bytes.
const NODE_ID_BYTES_MAX: usize = 63;

/// What a setting must be.
struct Rule {
    key: &'static str,
    is_kept: bool,
    /// What is said when it is not, and what to do then.
    complaint: String,
    hint: String,
}

fn rule(key: &'static str, is_kept: bool, complaint: impl Into<String>, hint: impl Into<String>) -> Rule {
    Rule { key, is_kept, complaint: complaint.into(), hint: hint.into() }
}

/// Refuses what a node cannot run with. `named` says how whoever set it calls a setting.
pub fn check(config: &NodeConfig, machine: &Machine, named: &dyn Fn(&str) -> String) -> Result<()> {
    check_each(config, machine, named, |_| true)?;
    check_tls(config)?;
    check_together(config)
}

/// The same for each of the settings that matter, by itself.
pub fn check_each(
    config: &NodeConfig,
    machine: &Machine,
    named: &dyn Fn(&str) -> String,
    matters: impl Fn(&str) -> bool,
) -> Result<()> {
    let mut rules = names(config).into_iter().chain(folders(config)).chain(amounts(config, machine));
    match rules.find(|rule| !rule.is_kept && matters(rule.key)) {
        None => Ok(()),
        Some(broken) => Err(invalid(format!("{}: {}", named(broken.key), broken.complaint)).with_hint(broken.hint)),
    }
}

fn is_name_character(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.')
}

fn names(config: &NodeConfig) -> Vec<Rule> {
    let name = |key, name: &str| {
        let is_name = !name.is_empty() && name.len() <= NODE_ID_BYTES_MAX && name.chars().all(is_name_character);
        let hint = format!("Use 1 to {NODE_ID_BYTES_MAX} letters, digits, '-', '_' or '.', such as node1.");
        rule(key, is_name, format!("\"{name}\" is not a valid node name"), hint)
    };
    let mut rules = vec![name("node_id", &config.node_id)];
    let is_consistent = !config.scalable || config.defaults != Some(super::Defaults::Distdb);
    rules.push(rule("defaults", is_consistent, "`scalable` includes PostgreSQL's defaults", "Set only one of them."));
    rules.extend(config.cpus.flaw().map(|flaw| rule("cpus", false, flaw, super::Cpus::HINT)));
    if let Some(zone) = &config.zone {
        let complaint = format!("\"{zone}\" is not a valid zone name");
        rules.push(rule("zone", config.parsed_zone().is_some(), complaint, super::Zone::HINT));
    }
    if let Some(host) = &config.advertise {
        let is_name = (1..=253).contains(&host.len()) && host.chars().all(is_name_character);
        let is_host = literal(host).map_or(is_name, |address| !address.is_unspecified());
        let hint = "Give a host name or an address without a port, such as node1 or 10.0.0.1.";
        rules.push(rule("advertise", is_host, format!("\"{host}\" is not a host that other nodes can reach"), hint));
    }
    let mut known = BTreeSet::new();
    for node in &config.cluster_nodes {
        rules.push(name("cluster_nodes", &node.node_id));
        let complaint = format!("{} is listed twice", node.node_id);
        rules.push(rule("cluster_nodes", known.insert(&node.node_id), complaint, "Give each node a name of its own."));
    }
    rules
}

fn folders(config: &NodeConfig) -> [Rule; 2] {
    let folder = |key, folder: &Path| {
        let hint = "Give the path of a directory; it is created when it does not exist.";
        rule(key, !folder.as_os_str().is_empty(), "it is empty", hint)
    };
    [folder("data_dir", &config.data_dir), folder("wal_dir", &config.wal_dir())]
}

fn amounts(config: &NodeConfig, machine: &Machine) -> [Rule; 8] {
    let (cores, memory) = (config.cores, config.memory_bytes);
    let least = MEMORY_PER_CORE_BYTES_MIN.saturating_mul(cores as u64);
    let (cache, cache_max) = (config.cache_bytes.unwrap_or(0), super::memory::cache_bytes_max(config));
    let copies = config.replication_factor;
    let seconds = config.replace_after.as_secs();
    let filter = &config.log;
    let is_filter = crate::observe::logging::parse(filter).is_ok();
    [
        // More than there are processors is allowed: a data folder keeps its number when it moves to a smaller machine.
        rule(
            "cores",
            (1..=SHARDS_MAX).contains(&cores),
            format!("\"{cores}\" is not a number of cores"),
            format!("Give a number from 1 to {SHARDS_MAX}, ideally {}, the number of processors.", machine.cores),
        ),
        rule(
            "memory",
            memory >= least,
            format!("{}MiB is too little for {cores} core(s)", memory >> 20),
            format!("Give at least {}MiB, that is {}MiB per core.", least >> 20, MEMORY_PER_CORE_BYTES_MIN >> 20),
        ),
        rule(
            "memory",
            memory <= machine.memory_bytes.max(least),
            format!("{}MiB is more than this machine has ({}MiB)", memory >> 20, machine.memory_bytes >> 20),
            "Leave room for the operating system: at most three quarters of the memory.",
        ),
        rule(
            "cache_size",
            cache <= cache_max,
            format!("{}MiB does not fit into a memory budget of {}MiB", cache.div_ceil(1 << 20), memory >> 20),
            format!("Give at most {}MiB, or raise --memory.", cache_max >> 20),
        ),
        rule(
            "replication_factor",
            (1..=REPLICATION_FACTOR_MAX).contains(&copies),
            format!("\"{copies}\" is not a number of replicas"),
            format!("Give a number from 1 to {REPLICATION_FACTOR_MAX}; 3 survives the loss of one node."),
        ),
        rule(
            "max_transfer_rate",
            config.max_transfer_rate >= TRANSFER_BYTES_PER_SECOND_MIN,
            format!("\"{}\" is not a rate", config.max_transfer_rate),
            "Give bytes per second, at least 1MiB, such as 64MiB.",
        ),
        rule(
            "replace_after",
            REPLACE_AFTER_SECONDS.contains(&seconds),
            format!("\"{seconds}\" is out of range"),
            "Give at least 5 seconds and at most a year, such as 300.",
        ),
        rule(
            "log",
            is_filter,
            format!("\"{filter}\" is not a log filter"),
            "Use error, warn, info, debug, trace or off, or a filter such as info,distdb::storage=debug.",
        ),
    ]
}

fn check_tls(config: &NodeConfig) -> Result<()> {
    if config.tls_cert.is_some() != config.tls_key.is_some() {
        return Err(invalid("only one of --tls-cert and --tls-key is given")
            .with_hint("Give both, or neither for a self-signed certificate."));
    }
    if config.tls_cert.is_some() && !config.tls_names.is_empty() {
        return Err(invalid("--tls-names is given with --tls-cert")
            .with_hint("The names are for a self-signed certificate. Leave one out."));
    }
    match config.tls_names.iter().find(|name| !crate::transport::authority::is_host(name)) {
        Some(name) => Err(invalid(format!("--tls-names: \"{name}\" is no host name or address"))
            .with_hint("Write them as db1.example,10.0.0.1.")),
        None => Ok(()),
    }
}

/// What no single value can tell.
fn check_together(config: &NodeConfig) -> Result<()> {
    if config.pg_port == config.http_port && config.pg_port != 0 {
        return Err(invalid(format!("pg_port and http_port are both {}", config.pg_port))
            .with_hint("PostgreSQL clients and HTTP need a port each; change one of them."));
    }
    let has_room = |port: u16| usize::from(port) + config.cores <= usize::from(u16::MAX) + 1;
    if !has_room(config.port) {
        return Err(invalid(format!("port {} leaves no room for {} cores above it", config.port, config.cores))
            .with_hint("Core n listens on port + n; choose a lower port."));
    }
    if !config.host.is_loopback() && config.certs_dir.is_none() {
        let message = format!("host {} can be reached by others, and there are no credentials yet", config.host);
        return Err(invalid(message).with_hint(
            "Listen on 127.0.0.1 or ::1. To serve clients on other machines, use --listen with DISTDB_PASSWORD. \
             With --certs-dir, a node can listen there for the other nodes of its cluster.",
        ));
    }
    if config.host.is_unspecified() && config.advertise.is_none() {
        return Err(invalid(format!("host {} does not say where other nodes find this one", config.host)).with_hint(
            "Give the address of this machine that they reach, such as --host 10.0.0.1, or add --advertise HOST.",
        ));
    }
    if let Some(ClusterNode { node_id, address }) =
        config.cluster_nodes.iter().find(|node| !has_room(node.address.port))
    {
        let message = format!("port {} of {node_id} leaves no room for {} cores above it", address.port, config.cores);
        return Err(invalid(message).with_hint("All listed nodes have the same number of cores; choose a lower port."));
    }
    let others = config.cluster_nodes.iter().filter(|node| node.node_id != config.node_id).count();
    if others > 0 && others == config.cluster_nodes.len() {
        return Err(invalid(format!("cluster_nodes does not name this node, {}", config.node_id))
            .with_hint("List all nodes, this one too, the same on each of them; --node-id says which one this is."));
    }
    if others > 0 && !config.join.is_empty() {
        return Err(invalid("both --cluster-nodes and --join are given").with_hint(
            "Either can list the nodes of a new cluster; only --join can join a running one. Leave one out.",
        ));
    }
    if !config.token.is_empty() && config.join.is_empty() {
        return Err(invalid("--token is given without --join")
            .with_hint("A token lets a node into a cluster; --join HOST:PORT names a node that is in it."));
    }
    if (others > 0 || !config.join.is_empty()) && config.certs_dir.is_none() {
        return Err(invalid("nodes of a cluster need certificates, and there is no --certs-dir")
            .with_hint("`distdb cert init` and `distdb cert node` create them; see `distdb cert --help`."));
    }
    Ok(())
}
