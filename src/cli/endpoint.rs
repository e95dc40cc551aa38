//! A node's HTTP port, and the credentials that a command shows there.
//!
//! The first request asks `GET /login` whether the node requires any, so that a node without passwords is never sent one.

use super::{
    http,
    login::{self, DEFAULT_USER, PasswordSource},
};
use crate::{Error, Result, base::sqlstate::SqlState, config::access::control_token};
use base64::{Engine, prelude::BASE64_STANDARD};
use hyper::header::HeaderValue;
use rustls::ClientConfig;
use serde_json::Value;
use std::{
    fmt,
    net::SocketAddr,
    path::PathBuf,
    sync::{Arc, OnceLock},
};

/// Where a command connects, and as whom.
pub struct Endpoint {
    pub socket: SocketAddr,
    /// The name or address that the certificate must have.
    pub host: String,
    /// Whether the node runs on this machine.
    pub is_local: bool,
    /// `None` for plain HTTP.
    pub tls: Option<Arc<ClientConfig>>,
    pub login: Login,
}

/// What a command can identify itself with.
#[derive(Default)]
pub struct Login {
    pub user: Option<String>,
    pub password: PasswordSource,
    /// From `--token-file`. It is used instead of all else.
    pub token: Option<String>,
    /// For the control token of a node on this machine, which need not be the one at this port.
    pub data_dir: Option<PathBuf>,
    /// Go on without credentials if there are none.
    pub is_optional: bool,
    pub identity: OnceLock<Identity>,
}

/// What a command has settled on.
pub enum Identity {
    /// The node has no passwords.
    NotRequired,
    /// The same, and the command acts as the role that `--user` names.
    Name(HeaderValue),
    /// It has, and the command knows none.
    Anonymous,
    Password(HeaderValue),
    Token(HeaderValue),
}

impl Identity {
    /// The value of `Authorization`.
    pub fn header(&self) -> Option<&HeaderValue> {
        match self {
            Identity::NotRequired | Identity::Anonymous => None,
            Identity::Name(header) | Identity::Password(header) | Identity::Token(header) => Some(header),
        }
    }
}

impl Endpoint {
    /// A node on this machine. A password is taken from the environment, and never prompted for.
    pub fn local(socket: SocketAddr) -> Endpoint {
        Endpoint { socket, host: socket.ip().to_string(), is_local: true, tls: None, login: Login::default() }
    }

    pub fn is_anonymous(&self) -> bool {
        matches!(self.login.identity.get(), Some(Identity::Anonymous))
    }

    /// Settles on credentials at the first call. `path` is the request that needs them, for errors.
    pub fn identity(&self, path: &str) -> Result<&Identity> {
        if let Some(identity) = self.login.identity.get() {
            return Ok(identity);
        }
        let ask = |identity: &Identity| -> Result<(u16, Value)> {
            let answer = http::ask_login(self, identity.header(), path)?;
            Ok((answer.status, serde_json::from_str(&answer.body).unwrap_or_default()))
        };
        let identity = match ask(&Identity::Anonymous)? {
            (status, answer) if answer["required"] != true && status != 401 => match &self.login.user {
                Some(user) => Identity::Name(basic_header(user, "")?),
                None => Identity::NotRequired,
            },
            _ => self.choose(ask)?,
        };
        Ok(self.login.identity.get_or_init(|| identity))
    }

    fn choose(&self, ask: impl Fn(&Identity) -> Result<(u16, Value)>) -> Result<Identity> {
        let Login { user, password, token, data_dir, is_optional, .. } = &self.login;
        if self.tls.is_none() && !self.is_local {
            let message =
                format!("the node at {self} requires credentials, which are not sent to another machine without TLS");
            return Err(Error::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, message)
                .with_hint("Give --sslrootcert with the node's certificate, or --sslmode require."));
        }
        if let Some(token) = token {
            return bearer(token);
        }
        let name = user.as_deref().unwrap_or(DEFAULT_USER);
        let given = password.given()?.map(|password| basic(name, &password.text)).transpose()?;
        // Not earlier: a node that has just got its first password may have made the token only when it was asked.
        if let Some(token) = data_dir.as_deref().filter(|_| user.is_none()).and_then(control_token) {
            // A node that is starting cannot check passwords yet, but it knows its token.
            let is_checked = |(status, answer): (u16, Value)| status == 401 || answer["user"].is_string();
            if !given.as_ref().map(&ask).transpose()?.is_some_and(is_checked) {
                let token = bearer(&token)?;
                if ask(&token)?.0 == 200 {
                    return Ok(token);
                }
            }
        }
        if let Some(given) = given {
            return Ok(given);
        }
        match password.prompt(name) {
            Some(password) => basic(name, &password.text),
            None if *is_optional => Ok(Identity::Anonymous),
            None => Err(login::password_needed(self, name)),
        }
    }

    /// Adds to a 401 what the user can do about it.
    pub fn refused(&self, error: Error) -> Error {
        match (self.login.identity.get(), self.login.password.given()) {
            (Some(Identity::Password(_)), Ok(Some(password))) => password.refused(error),
            (Some(Identity::Token(_)), _) => error.with_hint("The token is another node's, or has expired."),
            _ => error,
        }
    }
}

fn basic(user: &str, password: &str) -> Result<Identity> {
    basic_header(user, password).map(Identity::Password)
}

fn basic_header(user: &str, password: &str) -> Result<HeaderValue> {
    if user.contains(':') {
        return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, "a user name with a colon cannot be sent over HTTP")
            .with_hint("Get a token with POST /login, and give it with --token-file."));
    }
    header(format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}"))))
}

fn bearer(token: &str) -> Result<Identity> {
    header(format!("Bearer {token}")).map(Identity::Token)
}

fn header(text: String) -> Result<HeaderValue> {
    let mut value = HeaderValue::try_from(text).map_err(|_| {
        Error::new(SqlState::INVALID_PARAMETER_VALUE, "the token has characters that no token has")
            .with_hint("Give a file with one line, such as control.token in the node's data directory.")
    })?;
    value.set_sensitive(true);
    Ok(value)
}

/// `host:port`.
impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.tls.is_some() && self.host.parse::<std::net::IpAddr>().is_err() {
            true => write!(f, "{}:{}", self.host, self.socket.port()),
            false => write!(f, "{}", self.socket),
        }
    }
}
