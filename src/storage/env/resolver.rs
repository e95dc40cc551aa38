//! Host names.

use super::{Env, queue};
use std::{
    net::{IpAddr, Ipv4Addr, ToSocketAddrs},
    thread,
};

/// Asks the machine's resolver, and blocks until it answers.
///
/// `localhost` is 127.0.0.1: its other meaning, ::1, is a frequent reason why a client finds nobody. Of several addresses the
/// lowest counts, IPv4 before IPv6, in whatever order a resolver gives them.
pub fn look_up(host: &str) -> Option<IpAddr> {
    literal(host).or_else(|| (host, 0).to_socket_addrs().ok()?.map(|address| address.ip()).min())
}

/// The same without blocking the core. Each lookup in flight has a thread, which ends when the resolver answers.
pub async fn resolve(env: &Env, host: &str) -> Option<IpAddr> {
    if let Some(address) = literal(host) {
        return Some(address);
    }
    if let Env::Sim(simulated) = env {
        return simulated.resolve(host);
    }
    let ((sender, mut receiver), host, mut answers) = (queue::bounded(1), host.to_owned(), Vec::new());
    thread::Builder::new().name("resolver".into()).spawn(move || sender.try_send(look_up(&host)).is_ok()).ok()?;
    receiver.recv_many(&mut answers).await;
    answers.pop().flatten()
}

/// The address of a host that needs no resolver.
pub fn literal(host: &str) -> Option<IpAddr> {
    match host.eq_ignore_ascii_case("localhost") {
        true => Some(Ipv4Addr::LOCALHOST.into()),
        false => host.parse().ok(),
    }
}
