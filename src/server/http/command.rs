//! Requests that change something.
//!
//! Nobody proves who he is yet, so only programs on this machine may ask, and no web page in somebody's browser: a page can
//! send neither the header that is wanted here nor, under a name of its own, the right Host.

use hyper::{HeaderMap, header::HOST};
use std::net::IpAddr;

/// The header that a command must have.
const HEADER: &str = "x-distdb-command";

/// What can be asked for. The doors know the words, the node what they mean.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// `POST /cluster/token`
    CreateToken,
    /// `POST /cluster/remove?node=NAME`
    RemoveNode { node: String },
    /// `POST /cluster/move?partition=NUMBER&from=NODE/CORE&to=NODE/CORE`
    MovePartition { partition: u32, from: String, to: String },
    /// `POST /cluster/split?partition=NUMBER`
    SplitPartition { partition: u32 },
    /// `POST /cluster/merge?partition=NUMBER&into=NUMBER`
    MergePartition { partition: u32, into: u32 },
    /// `POST /cluster/set?name=NAME&value=NUMBER`, `POST /cluster/reset?name=NAME`
    Set { name: String, value: Option<u64> },
    /// `POST /files/hold`
    HoldFiles,
    /// `POST /files/keep?hold=NAME`
    KeepFiles { hold: String },
    /// `POST /files/release?hold=NAME`
    ReleaseFiles { hold: String },
}

impl Command {
    /// The command of a path; `None` if it is none, or lacks something.
    pub(super) fn parse(path: &str, query: &str) -> Option<Command> {
        let value = |name: &str| {
            let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
            pairs.into_iter().find(|(key, _)| *key == name).map(|(_, value)| value.to_string())
        };
        match path {
            "/cluster/token" => Some(Command::CreateToken),
            "/files/hold" => Some(Command::HoldFiles),
            "/files/keep" => Some(Command::KeepFiles { hold: value("hold")? }),
            "/files/release" => Some(Command::ReleaseFiles { hold: value("hold")? }),
            "/cluster/remove" => Some(Command::RemoveNode { node: value("node")? }),
            "/cluster/move" => Some(Command::MovePartition {
                partition: value("partition")?.parse().ok()?,
                from: value("from")?,
                to: value("to")?,
            }),
            "/cluster/merge" => Some(Command::MergePartition {
                partition: value("partition")?.parse().ok()?,
                into: value("into")?.parse().ok()?,
            }),
            "/cluster/split" => Some(Command::SplitPartition { partition: value("partition")?.parse().ok()? }),
            "/cluster/set" => Some(Command::Set { name: value("name")?, value: Some(value("value")?.parse().ok()?) }),
            "/cluster/reset" => Some(Command::Set { name: value("name")?, value: None }),
            _ => None,
        }
    }
}

/// Whether a request comes from a program that means it.
pub(super) fn is_meant(headers: &HeaderMap) -> bool {
    has_local_host(headers) && headers.contains_key(HEADER)
}

/// Whether `Host` is `localhost` or an IP address. A web page that points its own name at this machine (DNS rebinding) sends
/// that name.
pub(super) fn has_local_host(headers: &HeaderMap) -> bool {
    let host = headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    };
    name.eq_ignore_ascii_case("localhost") || name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_read() {
        assert_eq!(Command::parse("/cluster/token", ""), Some(Command::CreateToken));
        let node = "node1".to_string();
        assert_eq!(Command::parse("/cluster/remove", "x=1&node=node1"), Some(Command::RemoveNode { node }));
        let moving = Command::parse("/cluster/move", "partition=7&from=a/0&to=b/1");
        assert_eq!(moving, Some(Command::MovePartition { partition: 7, from: "a/0".into(), to: "b/1".into() }));
        let splitting = Command::parse("/cluster/split", "partition=7");
        assert_eq!(splitting, Some(Command::SplitPartition { partition: 7 }));
        let merging = Command::parse("/cluster/merge", "partition=7&into=8");
        assert_eq!(merging, Some(Command::MergePartition { partition: 7, into: 8 }));
        let hold = "12ab".to_string();
        assert_eq!(Command::parse("/files/release", "hold=12ab"), Some(Command::ReleaseFiles { hold }));
        for (path, query) in [
            ("/files/keep", ""),
            ("/cluster/remove", ""),
            ("/cluster/move", "partition=x&from=a/0&to=b/1"),
            ("/cluster/set", "name=replace_after&value=-1"),
            ("/health", ""),
        ] {
            assert_eq!(Command::parse(path, query), None, "{path}?{query}");
        }
    }

    #[test]
    fn pages_of_others_are_refused() {
        let headers = |host: &str, meant: bool| {
            let mut headers = HeaderMap::new();
            headers.insert(HOST, host.parse().unwrap());
            if meant {
                headers.insert(HEADER, "1".parse().unwrap());
            }
            headers
        };
        for host in ["127.0.0.1:8000", "localhost", "localhost:1", "[::1]:8000"] {
            assert!(is_meant(&headers(host, true)), "{host}");
            assert!(!is_meant(&headers(host, false)), "{host}");
        }
        assert!(!is_meant(&headers("evil.example:8000", true)) && !is_meant(&HeaderMap::new()));
    }
}
