//! Where a client comes from, and how many connections each source has that have not authenticated.

use crate::base::hash;
use std::{
    cell::RefCell,
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    rc::Rc,
};

/// The name of every client of the Unix socket.
const UNIX_SOCKET: &str = "local";

/// The other end of a connection.
#[derive(Clone, Debug)]
pub(in crate::server) struct Remote {
    /// For logs.
    pub name: String,
    /// Clients with the same source share their limits.
    pub(super) source: u64,
    /// Whether it is on this machine.
    pub is_local: bool,
}

impl Remote {
    /// A TCP client. A host has a whole /64 of IPv6 addresses, so that is one source.
    pub fn at(address: SocketAddr, own: Option<SocketAddr>) -> Remote {
        let host = address.ip().to_canonical();
        let source = match host {
            IpAddr::V4(host) => hash::bytes(&host.octets()),
            IpAddr::V6(host) => hash::bytes(&host.octets()[..8]),
        };
        let is_local = host.is_loopback() || own.is_some_and(|own| own.ip().to_canonical() == host);
        Remote { name: address.to_string(), source, is_local }
    }

    /// A client of the Unix socket.
    pub fn local() -> Remote {
        Remote { name: UNIX_SOCKET.into(), source: 0, is_local: true }
    }

    pub fn is_unix_socket(&self) -> bool {
        self.name == UNIX_SOCKET
    }

    /// A driver or router, by the name of its certificate.
    pub fn driver(certificate: &str) -> Remote {
        let name = format!("driver {certificate}");
        Remote { source: hash::bytes(name.as_bytes()), name, is_local: false }
    }
}

/// Counts the unauthenticated connections of each other machine, so that one cannot take all places of a listener.
#[derive(Clone, Default)]
pub(in crate::server) struct Strangers(Rc<RefCell<BTreeMap<u64, usize>>>);

/// One of these connections. Drop it when its client has authenticated.
pub(in crate::server) struct Stranger(Strangers, u64);

impl Strangers {
    /// `None` if the source has `max` of them already.
    pub fn admit(&self, remote: &Remote, max: usize) -> Option<Stranger> {
        let mut counts = self.0.borrow_mut();
        if !remote.is_local && counts.get(&remote.source).is_some_and(|count| *count >= max) {
            return None;
        }
        *counts.entry(remote.source).or_default() += 1;
        Some(Stranger(self.clone(), remote.source))
    }
}

impl Drop for Stranger {
    fn drop(&mut self) {
        let mut counts = self.0.0.borrow_mut();
        match counts.get_mut(&self.1) {
            Some(count @ 2..) => *count -= 1,
            _ => drop(counts.remove(&self.1)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_other_machine_has_its_own_limit() {
        let (strangers, at) = (Strangers::default(), |address: &str| Remote::at(address.parse().unwrap(), None));
        let first = strangers.admit(&at("[2001:db8::1]:1"), 1).unwrap();
        assert!(strangers.admit(&at("[2001:db8::2]:2"), 1).is_none());
        let others = ["192.0.2.1:1", "127.0.0.1:1", "127.0.0.1:2"].map(|other| strangers.admit(&at(other), 1).unwrap());
        drop((first, others));
        assert!(strangers.0.borrow().is_empty());
    }
}
