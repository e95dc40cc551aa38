//! How a driver finds its cluster, and the named consistency levels.

use crate::{
    base::{ids::ShardId, password::Password},
    error::Result,
    observe::metrics::Registry,
    transport::{self, ANYBODY, Credentials, Role},
};
use std::{net::SocketAddr, time::Duration};

/// After so much silence a connection is probed, and taken for lost.
const KEEP_ALIVE: Duration = Duration::from_millis(400);
const IDLE_MAX: Duration = Duration::from_secs(3);
const CONNECT_MAX: Duration = Duration::from_secs(2);
const BACK_OFF_MAX: Duration = Duration::from_secs(1);

/// Where a node or router listens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contact {
    /// A host name or IP address that its certificate is for.
    pub host: String,
    /// Of a node: its first UDP port.
    pub address: SocketAddr,
}

impl From<SocketAddr> for Contact {
    fn from(address: SocketAddr) -> Contact {
        Contact { host: address.ip().to_string(), address }
    }
}

/// The settings of a [`Driver`](super::Driver). [`DriverOptions::load`] reads the certificates from a directory.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct DriverOptions {
    /// Some nodes, from which the driver learns of the others; or routers.
    pub contacts: Vec<Contact>,
    /// From `distdb cert client`.
    pub credentials: Credentials,
    /// Spreads reads over the replicas of multi-leader and leader-follower namespaces. Off by default.
    pub load_balance_reads: bool,
    /// How long a call may take with all its retries: 30 seconds by default. A transaction's lock timeout is added.
    pub timeout: Duration,
    /// The role and its password; see [`DriverOptions::with_password`].
    pub login: Option<(String, Password)>,
}

impl DriverOptions {
    /// The defaults.
    pub fn new(contacts: impl IntoIterator<Item = impl Into<Contact>>, credentials: Credentials) -> DriverOptions {
        let contacts = contacts.into_iter().map(Into::into).collect();
        DriverOptions {
            contacts,
            credentials,
            load_balance_reads: false,
            timeout: Duration::from_secs(30),
            login: None,
        }
    }

    /// Has all calls made as this role. A cluster with credentials requires it, besides the certificate. For others the
    /// password may be empty. A router needs none, because it passes on that of each client.
    pub fn with_password(self, role: &str, password: &str) -> DriverOptions {
        DriverOptions { login: Some((role.into(), password.into())), ..self }
    }

    /// Those of an endpoint with this client's certificate, which must be valid at `now`.
    pub(super) fn transport(&self, role: Role, address: SocketAddr, now: u64) -> Result<transport::Options> {
        let (name, cluster) = self.credentials.check_client(now)?;
        Ok(transport::Options {
            role,
            credentials: Some(self.credentials.clone()),
            keep_alive: KEEP_ALIVE,
            idle_timeout: IDLE_MAX,
            connect_timeout: CONNECT_MAX,
            back_off_max: BACK_OFF_MAX,
            ..transport::Options::new((ANYBODY, &name), ShardId(0), &cluster, address, Registry::new().shard(0))
        })
    }
}

/// How many replicas of a multi-leader namespace take part in each read and write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consistency {
    /// One replica.
    One,
    /// More than half of them.
    Quorum,
    /// Every replica.
    All,
}

impl Consistency {
    pub(super) fn name(self) -> &'static str {
        match self {
            Consistency::One => "one",
            Consistency::Quorum => "quorum",
            Consistency::All => "all",
        }
    }
}

/// The write quorum and the read quorum of a level.
pub fn level_to_quorum(level: Consistency, replication_factor: u8) -> (u8, u8) {
    let replicas = match level {
        Consistency::One => 1,
        Consistency::Quorum => replication_factor / 2 + 1,
        Consistency::All => replication_factor,
    };
    (replicas, replicas)
}
