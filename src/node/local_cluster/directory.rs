//! The directory of a cluster in one process, and the settings of its nodes.
//!
//! ```text
//! DEFINITION   empty until the namespaces are created; then the options that they were created with
//! certs/       the authority, the nodes' certificates, and client-driver.*
//! node_N/      the data directory of node N
//! ```

use super::options::{ClusterOptions, invalid, node_index, node_name};
use crate::{
    base::sqlstate::SqlState,
    client::DriverOptions,
    cluster::Topology,
    config::{ClusterNode, NodeConfig, certificates},
    control::topology_file,
    env::{self, Transport, folder},
    error::{Error, Result},
};
use std::{
    collections::BTreeSet,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
};

const DEFINITION: &str = "DEFINITION";
const CLIENT: &str = "driver";
const CERTIFICATE_DAYS: u32 = 3650;

/// The ports that clusters of this process have chosen, and may not have opened yet.
static CHOSEN_PORTS: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());

pub(super) struct Directory {
    path: PathBuf,
    pub options: ClusterOptions,
    /// Those of `CHOSEN_PORTS` that this cluster gives back.
    ports: Vec<u16>,
}

impl Directory {
    /// Makes what is missing, and tells whether the namespaces exist. Refuses a cluster with another definition.
    pub fn open(path: &Path, options: ClusterOptions, definition: &str) -> Result<(Directory, bool)> {
        let directory = Directory { path: path.into(), options, ports: Vec::new() };
        let refuse = |what: &str| {
            Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, format!("{} {what}", path.display()))
                .with_hint("Use the options that it was created with, or an empty directory.")
        };
        let stored = folder::read_text(&path.join(DEFINITION)).map_err(|cause| directory.failed("read", cause))?;
        match stored.as_deref() {
            None if !directory.indexes()?.is_empty() => {
                return Err(refuse("has nodes that no NodeCluster has created"));
            }
            Some(stored) if !stored.is_empty() && stored != definition => {
                return Err(refuse("has a cluster with other options").with_detail(format!("It has: {stored}")));
            }
            _ => {}
        }
        unless_present(certificates::create_authority(&directory.certs(), "local", CERTIFICATE_DAYS))?;
        unless_present(certificates::create_client(&directory.certs(), CLIENT, &directory.hosts(), CERTIFICATE_DAYS))?;
        if stored.is_none() {
            directory.store_definition("")?;
        }
        Ok((directory, stored.is_some_and(|stored| !stored.is_empty())))
    }

    pub fn store_definition(&self, definition: &str) -> Result<()> {
        folder::replace_text(&self.path, DEFINITION, definition).map_err(|cause| self.failed("write to", cause))
    }

    pub fn certs(&self) -> PathBuf {
        self.path.join("certs")
    }

    pub fn driver_options(&self, contacts: impl Iterator<Item = SocketAddr>) -> Result<DriverOptions> {
        Ok(DriverOptions::new(contacts, certificates::load_client(&self.certs(), CLIENT)?))
    }

    /// The settings of all members, by index: those of the cluster that is here, at their ports, or else of a new one.
    pub fn members(&mut self) -> Result<Vec<NodeConfig>> {
        let mut ports = Vec::new();
        match self.newest_topology()? {
            Some(topology) => {
                ports.extend(topology.members.values().filter_map(|it| Some((node_index(&it.name)?, it.port))))
            }
            None => {
                for index in 0..self.options.num_nodes {
                    ports.push((index, self.choose_port()?));
                }
            }
        }
        ports.sort_unstable();
        let address = |port| SocketAddr::new(self.options.host, port).into();
        let listed = |&(index, port): &(usize, u16)| ClusterNode { node_id: node_name(index), address: address(port) };
        let configure = |&(index, port): &(usize, u16)| {
            let config = self.config(index, port)?;
            Ok(match ports.len() {
                1 => NodeConfig { join: vec![address(port)], ..config },
                _ => NodeConfig { cluster_nodes: ports.iter().map(listed).collect(), ..config },
            })
        };
        ports.iter().map(configure).collect()
    }

    /// The settings of one more node. The index of a removed node is not used again.
    pub fn next_member(&mut self) -> Result<NodeConfig> {
        let (index, port) = (self.indexes()?.last().map_or(0, |last| last + 1), self.choose_port()?);
        self.config(index, port)
    }

    fn config(&self, index: usize, port: u16) -> Result<NodeConfig> {
        let (options, node_id, defaults) = (&self.options, node_name(index), NodeConfig::default());
        unless_present(certificates::create_node(&self.certs(), &node_id, &self.hosts(), CERTIFICATE_DAYS))?;
        let own_port = |first: u16| match first {
            0 => Ok(0),
            _ => u16::try_from(usize::from(first) + index)
                .map_err(|_| invalid(format!("port {first} leaves no room for node {index}"), "Choose a lower port.")),
        };
        Ok(NodeConfig {
            data_dir: self.path.join(&node_id),
            node_id,
            host: options.host,
            port,
            pg_port: own_port(options.pg_port)?,
            http_port: own_port(options.http_port)?,
            cores: options.cores,
            cores_are_explicit: true,
            memory_bytes: options.memory_bytes,
            // A node can leave only while this many stay.
            replication_factor: options.replication_factor.map_or(3, u16::from).min(options.num_nodes as u16),
            cache_bytes: options.cache_size,
            max_transfer_rate: options.max_transfer_rate.unwrap_or(defaults.max_transfer_rate),
            certs_dir: Some(self.certs()),
            ..defaults
        })
    }

    /// The first of as many free UDP ports in a row as a node has cores.
    fn choose_port(&mut self) -> Result<u16> {
        let (options, mut chosen) = (&self.options, CHOSEN_PORTS.lock().unwrap_or_else(PoisonError::into_inner));
        let count = u16::try_from(options.cores).unwrap_or(u16::MAX);
        let is_free = |port| {
            !chosen.contains(&port)
                && (!options.start_router || port != options.router_port)
                && env::port_is_free(SocketAddr::new(options.host, port), Transport::Udp).is_ok()
        };
        let first = (options.port.max(1)..=u16::MAX - count).find(|&first| (first..first + count).all(is_free));
        let first = first.ok_or_else(|| {
            invalid(
                format!("{} has no free UDP ports from {} on", options.host, options.port),
                "Check `host` and `port`.",
            )
        })?;
        chosen.extend(first..first + count);
        self.ports.extend(first..first + count);
        Ok(first)
    }

    fn newest_topology(&self) -> Result<Option<Topology>> {
        let folders: Vec<PathBuf> = self.indexes()?.into_iter().map(|index| self.path.join(node_name(index))).collect();
        if folders.is_empty() {
            return Ok(None);
        }
        env::glommio::block_on(move |env| async move {
            let mut topologies = Vec::new();
            for folder in folders {
                topologies.extend(topology_file::read(&env, &folder).await?);
            }
            Ok(topologies.into_iter().max_by_key(|topology| topology.version))
        })
    }

    fn indexes(&self) -> Result<BTreeSet<usize>> {
        let names = folder::names(&self.path).map_err(|cause| self.failed("read", cause))?;
        Ok(names.iter().flatten().filter_map(|name| node_index(name)).collect())
    }

    fn hosts(&self) -> [String; 1] {
        [self.options.host.to_string()]
    }

    fn failed(&self, doing: &str, cause: std::io::Error) -> Error {
        Error::io(format!("cannot {doing} {}", self.path.display()), cause)
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        CHOSEN_PORTS.lock().unwrap_or_else(PoisonError::into_inner).retain(|port| !self.ports.contains(port));
    }
}

/// A certificate from an earlier start stays.
fn unless_present<T>(created: Result<T>) -> Result<()> {
    match created {
        Err(error) if error.state() != SqlState::DUPLICATE_FILE => Err(error),
        _ => Ok(()),
    }
}
