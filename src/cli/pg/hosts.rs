//! The servers that a URL lists, the order in which they are tried, and how a socket to one is opened.

use super::url::Url;
use crate::{Result, env::Keepalive};
use ring::rand::{SystemRandom, generate};
use std::{
    fmt, io,
    net::{IpAddr, SocketAddr, TcpStream, ToSocketAddrs},
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

/// Linux refuses larger values.
const KEEPALIVE_SECONDS_MAX: i32 = 32_767;
const KEEPALIVE_COUNT_MAX: i32 = 127;

/// One server of the list.
pub struct Host {
    /// What its certificate must name.
    pub name: String,
    /// `hostaddr`, which replaces the lookup of the name.
    address: Option<IpAddr>,
    port: u16,
}

impl Host {
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Never empty.
    pub fn addresses(&self) -> io::Result<Vec<SocketAddr>> {
        let found = match self.address {
            Some(address) => vec![SocketAddr::new(address, self.port)],
            None => (self.name.as_str(), self.port).to_socket_addrs()?.collect(),
        };
        if found.is_empty() { Err(io::Error::other("the name has no address")) } else { Ok(found) }
    }

    fn is_loopback(&self) -> bool {
        self.address.or_else(|| self.name.parse().ok()).map_or(self.name == "localhost", |it| it.is_loopback())
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Host { name, port, .. } = self;
        if name.contains(':') { write!(f, "[{name}]:{port}") } else { write!(f, "{name}:{port}") }
    }
}

/// `target_session_attrs`: what a server must be to be chosen.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Wanted {
    Any,
    ReadWrite,
    ReadOnly,
    Primary,
    Standby,
}

impl Wanted {
    /// What is wrong with a session, if anything.
    pub fn fault(self, is_standby: bool, is_read_only: bool) -> Option<&'static str> {
        match self {
            Wanted::ReadWrite if is_read_only => Some("is read-only"),
            Wanted::ReadOnly if !is_read_only => Some("is not read-only"),
            Wanted::Primary if is_standby => Some("is a standby"),
            Wanted::Standby if !is_standby => Some("is not a standby"),
            _ => None,
        }
    }
}

/// The list, which all connections of a command share.
pub struct Hosts {
    /// Never empty.
    listed: Vec<Host>,
    /// The place of the host that is tried first: the last one that was chosen. Connections that share a snapshot or a slot must
    /// reach the same server.
    first: AtomicUsize,
    /// One pass over the hosts for each of these.
    pub passes: &'static [Wanted],
    /// `None` sends no probes.
    keepalive: Option<Keepalive>,
}

impl Hosts {
    /// `name` and `port` override those of the URL. `complete` fills in what a host lacks.
    pub fn new(
        url: &Url,
        (name, port): (Option<String>, Option<u16>),
        complete: impl Fn(Option<String>, Option<u16>) -> Result<(String, u16)>,
    ) -> Result<Hosts> {
        let (names, addresses) =
            name.map_or_else(|| (url.list("host"), url.list("hostaddr")), |it| (vec![it], Vec::new()));
        let ports = port.map_or_else(|| url.list("port"), |port| vec![port.to_string()]);
        let count = names.len().max(addresses.len()).max(1);
        if !names.is_empty() && !addresses.is_empty() && names.len() != addresses.len() {
            return Err(url.refusal("hostaddr", "must have one address for each host"));
        }
        if ports.len() > 1 && ports.len() != count {
            return Err(url.refusal("port", "must be one number, or one for each host"));
        }
        let mut listed = Vec::new();
        for at in 0..count {
            let item = |list: &[String]| list.get(at).or(list.first()).filter(|it| !it.is_empty()).cloned();
            let address = item(&addresses).map(|it| it.parse::<IpAddr>()).transpose();
            let address = address.map_err(|_| url.refusal("hostaddr", "must be an IP address"))?;
            let port = item(&ports).map(|it| it.parse::<u16>()).transpose();
            let port = port.map_err(|_| url.refusal("port", "must be a number up to 65535"))?;
            let (name, port) = complete(item(&names).or_else(|| address.map(|it| it.to_string())), port)?;
            if name.contains('/') || name.starts_with('@') {
                return Err(url.refusal("host", "must be a name or an IP address: Unix sockets are not supported"));
            }
            listed.push(Host { name, address, port });
        }
        let is_random = url.choice("load_balance_hosts", &[("disable", false), ("random", true)])? == Some(true);
        let random = is_random.then(|| generate::<[u8; 4]>(&SystemRandom::new()).ok()).flatten();
        let first = random.map_or(0, |bytes| u32::from_le_bytes(bytes.expose()) as usize % count);
        Ok(Hosts { listed, first: first.into(), passes: passes(url)?, keepalive: keepalive(url)? })
    }

    pub fn listed(&self) -> &[Host] {
        &self.listed
    }

    /// The hosts in the order in which to try them, each with its place.
    pub fn in_order(&self) -> impl Iterator<Item = (usize, &Host)> {
        self.listed.iter().enumerate().cycle().skip(self.first.load(Ordering::Relaxed)).take(self.listed.len())
    }

    pub fn stay_with(&self, place: usize) {
        self.first.store(place, Ordering::Relaxed);
    }

    pub fn are_loopback(&self) -> bool {
        self.listed.iter().all(Host::is_loopback)
    }

    pub fn connect(&self, address: SocketAddr, timeout: Duration) -> io::Result<TcpStream> {
        let stream = TcpStream::connect_timeout(&address, timeout)?;
        stream.set_nodelay(true)?;
        // A statement may be silent for hours, so only the kernel can tell that the server has vanished.
        self.keepalive.map_or(Ok(()), |timers| timers.apply(&stream))?;
        stream.set_read_timeout(Some(timeout))?;
        Ok(stream)
    }
}

fn passes(url: &Url) -> Result<&'static [Wanted]> {
    const CHOICES: [(&str, &[Wanted]); 6] = [
        ("any", &[Wanted::Any]),
        ("read-write", &[Wanted::ReadWrite]),
        ("read-only", &[Wanted::ReadOnly]),
        ("primary", &[Wanted::Primary]),
        ("standby", &[Wanted::Standby]),
        ("prefer-standby", &[Wanted::Standby, Wanted::Any]),
    ];
    Ok(url.choice("target_session_attrs", &CHOICES)?.unwrap_or(&[Wanted::Any]))
}

fn keepalive(url: &Url) -> Result<Option<Keepalive>> {
    let timer = |name: &str, most: i32, default: i32| -> Result<i32> {
        Ok(url.number(name, most)?.filter(|given| *given > 0).unwrap_or(default))
    };
    let default = Keepalive::default();
    let timers = Keepalive {
        idle_seconds: timer("keepalives_idle", KEEPALIVE_SECONDS_MAX, default.idle_seconds)?,
        interval_seconds: timer("keepalives_interval", KEEPALIVE_SECONDS_MAX, default.interval_seconds)?,
        count: timer("keepalives_count", KEEPALIVE_COUNT_MAX, default.count)?,
        user_timeout_millis: timer("tcp_user_timeout", i32::MAX, default.user_timeout_millis)?,
    };
    Ok((url.number("keepalives", i32::MAX)? != Some(0)).then_some(timers))
}
