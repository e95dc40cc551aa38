//! Whether the node's ports can be listened on, asked before anything is changed: with SO_REUSEPORT, which every core's
//! listener sets, a second process would share a port silently. The doors for clients may open much later, when the other nodes
//! of a cluster have come; until then their ports are held.

use crate::{
    config::NodeConfig,
    env::{Env, HeldPort, Transport, hold_port, path_is_free, port_is_free},
    error::{Error, Result},
};
use std::{
    io::{self, ErrorKind},
    net::SocketAddr,
    path::Path,
    time::Duration,
};

/// How long connections that were closed may keep their port, and how often that is looked at.
const RELEASE_MAX: Duration = Duration::from_secs(10);
const LOOK_EVERY: Duration = Duration::from_millis(5);

/// Says which port cannot be had, and why; else gives those for clients, to be kept until the doors are open. Ports of 0 are doors
/// that stay shut; a node with both shut, inside another program, talks to nobody and needs none.
pub fn claim(config: &NodeConfig) -> Result<Vec<HeldPort>> {
    if config.pg_port == 0 && config.http_port == 0 {
        return Ok(Vec::new());
    }
    let mut held = Vec::new();
    for (name, flag, port) in [("PostgreSQL", "--pg-port", config.pg_port), ("HTTP", "--http-port", config.http_port)] {
        if port != 0 {
            let address = SocketAddr::new(config.listen_host(), port);
            held.push(hold_port(address).map_err(|cause| taken(address, name, flag, Transport::Tcp, cause))?);
        }
    }
    if let Some(path) = config.socket() {
        path_is_free(&path).map_err(|cause| no_socket(&path, cause))?;
    }
    check_udp(config).map(|()| held)
}

/// Says which of the cores' ports for other nodes cannot be had.
pub fn check_udp(config: &NodeConfig) -> Result<()> {
    // The configuration has been checked: there is room for all of them.
    for core in 0..config.cores as u16 {
        let address = SocketAddr::new(config.host, config.port + core);
        port_is_free(address, Transport::Udp)
            .map_err(|cause| taken(address, "other nodes", "--port", Transport::Udp, cause))?;
    }
    Ok(())
}

/// Waits until a transport that was closed has let go of the node's first port: quinn does when its last task has ended, and does
/// not tell. If it takes too long, who opens the port next says so.
pub async fn until_released(env: &Env, config: &NodeConfig) {
    let until = env.now() + RELEASE_MAX;
    while port_is_free(SocketAddr::new(config.host, config.port), Transport::Udp).is_err() && env.now() < until {
        env.sleep(LOOK_EVERY).await;
    }
}

/// Why there can be no Unix socket at a path.
pub fn no_socket(path: &Path, cause: io::Error) -> Error {
    let hint = match cause.kind() {
        ErrorKind::AddrInUse => "Another server listens there: stop it, or choose another port with --pg-port.",
        ErrorKind::AlreadyExists => {
            "Another file is in the way: remove it, or choose another directory with --socket-dir."
        }
        ErrorKind::NotFound => "There is no such directory: create it, or choose another one with --socket-dir.",
        ErrorKind::InvalidInput => "The path is too long for a Unix socket; choose a shorter one with --socket-dir.",
        _ => "Choose another directory with --socket-dir.",
    };
    Error::io(format!("cannot listen for PostgreSQL clients at {}", path.display()), cause).with_hint(hint)
}

fn taken(address: SocketAddr, name: &str, flag: &str, transport: Transport, cause: io::Error) -> Error {
    let hint = match cause.kind() {
        ErrorKind::AddrInUse => match transport {
            Transport::Tcp => format!("Stop what listens there, or choose another port with {flag}."),
            Transport::Udp => {
                format!(
                    "Each core takes the next port. Stop what listens there, or choose another first port with {flag}."
                )
            }
        },
        ErrorKind::AddrNotAvailable if transport == Transport::Tcp => {
            "This machine has no such address; choose another with --listen or --host.".to_string()
        }
        ErrorKind::AddrNotAvailable => "This machine has no such address; choose another with --host.".to_string(),
        ErrorKind::PermissionDenied => {
            format!("Ports below 1024 are for the superuser; choose a higher one with {flag}.")
        }
        _ => format!("Choose another port with {flag}, or another address with --host."),
    };
    Error::io(format!("cannot listen for {name} on {address}"), cause).with_hint(hint)
}
