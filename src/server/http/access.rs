//! Which requests a route accepts, judged by their headers.
//!
//! Without credentials, the listener must keep out the web pages that run in a browser on the same machine. A page of
//! another origin is known by `Origin`, and one that points its own name at this machine (DNS rebinding) by `Host`. With
//! credentials such a page has none, so any host name is accepted.

use crate::{
    base::sqlstate::SqlState,
    error::{Error, Result},
};
use hyper::{
    HeaderMap,
    header::{HOST, HeaderValue, ORIGIN},
};
use std::net::IpAddr;

/// The header that the `distdb` command sends. A web page cannot add it to a request for another origin.
const COMMAND_HEADER: &str = "x-distdb-command";

/// Where a route may be called from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    /// Any request: probes and scrapers use host names of their own.
    Anyone,
    /// `Origin` is absent or this listener, or with credentials its reverse proxy. Without credentials, `Host` is `localhost` or an IP address.
    Local,
    /// As `Local`, with the command header.
    Command,
}

impl Access {
    /// Fails with 42501 if the request is not accepted.
    pub fn check(self, headers: &HeaderMap, has_credentials: bool, is_tls: bool) -> Result<()> {
        let refuse =
            |message: &str, hint: &str| Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message).with_hint(hint));
        if self == Access::Anyone {
            Ok(())
        } else if !has_credentials && !has_local_host(headers) {
            refuse("this route is not served under this host name", "Use localhost or an IP address in the URL.")
        } else if is_cross_origin(headers, is_tls) && !(has_credentials && is_from_own_proxy(headers)) {
            refuse(
                "this route is not served to web pages of other origins",
                "Send the request without an Origin header. A reverse proxy needs a node with a password, and must pass on Host.",
            )
        } else if self == Access::Command && !headers.contains_key(COMMAND_HEADER) {
            refuse("this request is accepted only from the `distdb` command", "See `distdb --help`.")
        } else {
            Ok(())
        }
    }
}

fn has_local_host(headers: &HeaderMap) -> bool {
    let host = headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    };
    name.eq_ignore_ascii_case("localhost") || name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
}

fn is_cross_origin(headers: &HeaderMap, is_tls: bool) -> bool {
    let (host, scheme) = (headers.get(HOST).map(HeaderValue::as_bytes), if is_tls { "https://" } else { "http://" });
    headers
        .get_all(ORIGIN)
        .iter()
        .any(|origin| host.is_none() || origin.as_bytes().strip_prefix(scheme.as_bytes()) != host)
}

/// Whether the page came through the same reverse proxy as its request. The proxy may end TLS and rewrite `Host`. A page of
/// another origin can set none of these headers, because no preflight request is granted.
fn is_from_own_proxy(headers: &HeaderMap) -> bool {
    let hosts = [headers.get(HOST), headers.get("x-forwarded-host")];
    let is_own = |origin: &HeaderValue| {
        hosts.iter().flatten().any(|host| origin.as_bytes().strip_prefix(b"https://") == Some(host.as_bytes()))
    };
    match headers.get("sec-fetch-site") {
        Some(site) => site == "same-origin",
        None => headers.get_all(ORIGIN).iter().all(is_own),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn foreign_pages_are_refused() {
        let accepted = |pairs: &[(&'static str, &str)]| {
            let mut headers = HeaderMap::new();
            for (name, value) in pairs {
                headers.insert(*name, value.parse().unwrap());
            }
            [Access::Anyone, Access::Local, Access::Command].map(|access| access.check(&headers, false, false).is_ok())
        };
        let command = (COMMAND_HEADER, "1");
        for host in ["127.0.0.1:8000", "localhost", "localhost:1", "[::1]:8000"] {
            assert_eq!(accepted(&[("host", host), command]), [true; 3], "{host}");
            assert_eq!(accepted(&[("host", host), ("origin", &format!("http://{host}"))]), [true, true, false]);
            for origin in ["null", "http://localhost:2", "http://other.example"] {
                assert_eq!(accepted(&[("host", host), ("origin", origin), command]), [true, false, false]);
            }
        }
        assert_eq!(accepted(&[("host", "other.example:8000"), command]), [true, false, false]);
        assert_eq!(accepted(&[command]), [true, false, false]);
    }
}
