//! Opens a session: tries the hosts in turn, negotiates TLS, and logs in.

use super::{
    Target,
    authentication::{KeyOf, authenticate, refusal},
    connection::{Connection, OTHER_PROTOCOL, is_pause},
    hosts::{Host, Wanted},
    scram,
    tls::Use,
};
use crate::{
    Error, Result,
    base::{saslprep, sqlstate::SqlState},
    cli::{
        login,
        stream::{self, Stream},
    },
};
use bytes::BytesMut;
use postgres_protocol::message::frontend;
use std::{
    io::{self, Read, Write},
    net::{SocketAddr, TcpStream},
};

/// `None` if the server wants a password and there is none.
type Opened = Result<Option<Connection>>;

pub fn open(target: &Target) -> Result<Connection> {
    if let Some(connection) = with_either_key(target)? {
        return Ok(connection);
    }
    // On a new connection, because the node does not wait for a person to type.
    let again = target.password.prompt(&target.user).map(|_| with_either_key(target)).transpose()?;
    again.flatten().ok_or_else(|| login::password_needed(target.address(), &target.user))
}

fn with_either_key(target: &Target) -> Opened {
    let has_two_forms =
        || target.password.given().ok().flatten().is_some_and(|it| saslprep::alternative(&it.text).is_some());
    match on_any_host(target, scram::libpq_key) {
        Err(error) if error.state() == SqlState::INVALID_PASSWORD && has_two_forms() => {
            on_any_host(target, |password| password.as_bytes().to_vec())
        }
        opened => opened,
    }
}

/// As libpq does, it passes over a server that is down or of the wrong kind, but stops at one that refuses the login.
fn on_any_host(target: &Target, key_of: KeyOf) -> Opened {
    let mut failures: Vec<Error> = Vec::new();
    for &wanted in target.hosts.passes {
        failures.clear();
        for (place, host) in target.hosts.in_order() {
            let addresses = host.addresses().map_err(|cause| failures.push(no_answer(host, cause)));
            for address in addresses.unwrap_or_default() {
                match (Attempt { target, host, address, wanted, key_of }).run() {
                    Err(error)
                        if [SqlState::CONNECTION_FAILURE, SqlState::CANNOT_CONNECT_NOW].contains(&error.state()) =>
                    {
                        failures.push(error);
                    }
                    opened => return opened.inspect(|_| target.hosts.stay_with(place)),
                }
            }
        }
    }
    failures.dedup_by(|one, other| one.message() == other.message());
    Err(match <[Error; 1]>::try_from(failures) {
        Ok([only]) => only,
        Err(all) => Error::new(SqlState::CONNECTION_FAILURE, Vec::from_iter(all.iter().map(Error::message)).join("; "))
            .with_hint("Check the hosts and ports, and that their servers run."),
    })
}

/// The attempt at one address.
struct Attempt<'a> {
    target: &'a Target,
    host: &'a Host,
    address: SocketAddr,
    wanted: Wanted,
    key_of: KeyOf,
}

impl Attempt<'_> {
    fn run(&self) -> Opened {
        let usage = self.target.tls.usage;
        let (tcp, has_tls) = self.connect(!matches!(usage, Use::Never | Use::IfRefused))?;
        let first = match self.log_in(tcp, has_tls) {
            Err(error) => error,
            opened => return self.if_wanted(opened?),
        };
        // `pg_hba.conf` can have rules for connections with TLS, and for those without.
        let is_refusal = |error: &Error| error.state() == SqlState::INVALID_AUTHORIZATION_SPECIFICATION;
        let tries_other = match usage {
            Use::IfRefused => is_refusal(&first),
            Use::IfPossible => has_tls && (is_refusal(&first) || first.state() == SqlState::CONNECTION_FAILURE),
            _ => false,
        };
        if !tries_other {
            return Err(first);
        }
        match self.connect(!has_tls).and_then(|(tcp, has_tls)| self.log_in(tcp, has_tls)) {
            Err(second) if has_tls && is_refusal(&second) => Err(first),
            opened => self.if_wanted(opened?),
        }
    }

    /// A socket, and whether the handshake of TLS comes next.
    fn connect(&self, asks_for_tls: bool) -> Result<(TcpStream, bool)> {
        let (Target { hosts, tls, .. }, failed) = (self.target, |cause: io::Error| no_answer(self.host, cause));
        let mut tcp = hosts.connect(self.address, self.target.connect_timeout).map_err(failed)?;
        let has_tls = asks_for_tls && (tls.is_direct || offers_tls(&mut tcp).map_err(failed)?);
        if !has_tls && tls.usage == Use::Always { Err(stream::no_tls(self.host)) } else { Ok((tcp, has_tls)) }
    }

    fn log_in(&self, tcp: TcpStream, has_tls: bool) -> Opened {
        let (target, failed) = (self.target, |cause: io::Error| no_answer(self.host, cause));
        let (stream, has_shown_certificate) = match has_tls {
            true => target.tls.handshake(tcp, &self.host.name).map_err(failed)?,
            false => (Stream::plain(tcp), false),
        };
        let mut connection = Connection::over(stream, self.host.to_string(), target.connect_timeout).map_err(failed)?;
        if target.tls.must_show_certificate && !has_shown_certificate {
            return Err(refusal(&connection, "has not got a client certificate, which sslcertmode=require demands"));
        }
        let own = [("user", target.user.as_str()), ("database", &target.database), ("client_encoding", "UTF8")];
        let more = target.parameters.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        connection.send(|out| frontend::startup_message(own.into_iter().chain(more), out))?;
        if !authenticate(&mut connection, target, self.key_of)? {
            return Ok(None);
        }
        connection.wait_until_ready()?;
        Ok(Some(connection))
    }

    /// Checks `target_session_attrs`, and ends the limit of `connect_timeout`.
    fn if_wanted(&self, opened: Option<Connection>) -> Opened {
        let Some(mut connection) = opened else { return Ok(None) };
        if self.wanted != Wanted::Any {
            let query = "SELECT pg_catalog.pg_is_in_recovery(), pg_catalog.current_setting('transaction_read_only')";
            let [recovery, read_only] = connection.texts::<2>(query)?.pop().unwrap_or_default();
            if let Some(fault) = self.wanted.fault(recovery == "t", read_only == "on") {
                let message = format!("the server at {} {fault}, which target_session_attrs rules out", self.host);
                return Err(Error::new(SqlState::CONNECTION_FAILURE, message)
                    .with_hint("List a host of the wanted kind, or leave the parameter out."));
            }
        }
        connection.clear_timeout();
        Ok(Some(connection))
    }
}

fn no_answer(host: &Host, cause: io::Error) -> Error {
    stream::untrusted(host, &cause).unwrap_or_else(|| {
        let cause = if is_pause(&cause) { "timed out".into() } else { cause.to_string() };
        Error::new(SqlState::CONNECTION_FAILURE, format!("no answer from {host}: {cause}")).with_hint(
            "Is a node running there? Start one with `distdb start`, or select another with --host and --pg-port.",
        )
    })
}

/// Reads exactly one byte, so that nothing sent in the clear can pass for a part of the encrypted stream.
fn offers_tls(tcp: &mut TcpStream) -> io::Result<bool> {
    let (mut request, mut answer) = (BytesMut::new(), [0]);
    frontend::ssl_request(&mut request);
    tcp.write_all(&request)?;
    tcp.read_exact(&mut answer)?;
    match &answer {
        b"S" => Ok(true),
        b"N" => Ok(false),
        _ => Err(io::Error::other(OTHER_PROTOCOL)),
    }
}
