//! The node that a command speaks to.

use super::{
    complain,
    endpoint::{Endpoint, Login},
    http,
    login::{LoginArgs, read_secret},
    say,
};
use crate::{
    Error, Result,
    base::sqlstate::SqlState,
    config::{
        self,
        client_tls::{SslMode, client_config},
    },
};
use clap::Args;
use hyper::Uri;
use serde_json::Value;
use std::{net::SocketAddr, path::PathBuf, sync::Arc};

/// Where a running node takes HTTP, and who connects.
#[derive(Args)]
pub struct Door {
    /// Address of the node, or https://HOST:PORT [default: 127.0.0.1] [env: DISTDB_HOST]
    #[arg(long, value_name = "ADDRESS")]
    host: Option<String>,
    /// HTTP port of the node [default: 8000] [env: DISTDB_HTTP_PORT]
    #[arg(long, value_name = "PORT")]
    http_port: Option<String>,
    #[command(flatten)]
    login: LoginArgs,
    /// File with a bearer token instead of a password, such as control.token in the node's data directory
    #[arg(long, value_name = "FILE", conflicts_with_all = ["user", "password_file"])]
    token_file: Option<PathBuf>,
}

impl Door {
    /// As flags, variables and defaults say. The endpoint lasts as long as the command, which can hand it to any closure.
    pub fn address(self) -> Result<&'static Endpoint> {
        Ok(Box::leak(Box::new(self.endpoint()?)))
    }

    /// The same, for a command that adjusts it.
    pub fn endpoint(mut self) -> Result<Endpoint> {
        let of_scheme = self.split_url()?;
        let settings =
            [("host", self.host.clone()), ("http_port", self.http_port), ("listen", None), ("data_dir", None)];
        let config = config::load_some(settings)?;
        // Variables and files are shared with the node, for which the host may be where other nodes find it.
        let ip = if self.host.is_some() { config.host } else { config.client_host() };
        let is_local = self.host.is_none() || ip.is_loopback();
        let (mode, root) = self.login.tls(None, None)?;
        // HTTP sends the password itself, unlike SCRAM, so another machine is verified unless the user opts out.
        let mode = match (mode.filter(|mode| *mode != SslMode::Prefer), of_scheme) {
            (Some(mode), Some(is_https)) if is_https == (mode == SslMode::Disable) => {
                return Err(Error::new(
                    SqlState::INVALID_PARAMETER_VALUE,
                    "--host: the scheme contradicts the sslmode",
                )
                .with_hint("Give the host without http:// or https://."));
            }
            (Some(mode), _) => mode,
            (None, is_https) if is_https.unwrap_or(!is_local) => SslMode::VerifyFull,
            (None, _) => SslMode::Disable,
        };
        let tls = (mode != SslMode::Disable).then(|| client_config(mode, root.as_deref()).map(Arc::new)).transpose()?;
        let login = Login {
            password: self.login.password(None)?,
            user: self.login.user,
            token: self.token_file.as_deref().map(read_secret).transpose()?,
            data_dir: is_local.then(|| config.data_dir.clone()),
            ..Login::default()
        };
        let host = self.host.map_or_else(|| ip.to_string(), |host| host.trim().trim_matches(['[', ']']).to_owned());
        Ok(Endpoint { socket: SocketAddr::new(ip, config.http_port), host, is_local, tls, login })
    }

    /// If the host is a URL, takes it apart and says whether it is https. `--http-port` overrides its port.
    fn split_url(&mut self) -> Result<Option<bool>> {
        let Some(url) = self.host.as_ref().filter(|host| host.contains("://") || host.contains('@')) else {
            return Ok(None);
        };
        // The URL is not repeated, because it may hold a password.
        let refused = || {
            Error::new(SqlState::INVALID_PARAMETER_VALUE, "--host: this is not a URL like https://db1.example:8000")
                .with_hint("Give the user with --user, and the password with DISTDB_PASSWORD or --password-file.")
        };
        let uri = url.parse::<Uri>().ok().filter(|_| !url.contains(['@', '?', '#'])).ok_or_else(refused)?;
        let (Some(scheme @ ("http" | "https")), Some(authority), "/") = (uri.scheme_str(), uri.authority(), uri.path())
        else {
            return Err(refused());
        };
        let port = authority.as_str()[authority.host().len()..].strip_prefix(':');
        self.http_port = self.http_port.take().or(port.map(String::from));
        self.host = Some(authority.host().trim_matches(['[', ']']).to_owned());
        Ok(Some(scheme == "https"))
    }

    /// Has the node carry something out, with these words. They are names: what no name has in it is refused.
    pub fn command(self, path: &str, words: &[(&str, &str)]) -> Result<Value> {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./".contains(c);
        if let Some((name, word)) = words.iter().find(|(_, word)| !word.chars().all(is_plain)) {
            return Err(Error::new(
                SqlState::INVALID_PARAMETER_VALUE,
                format!("{name}: \"{word}\" is not a valid name"),
            )
            .with_hint("`distdb status` shows the nodes."));
        }
        let words: Vec<String> = words.iter().map(|(name, word)| format!("{name}={word}")).collect();
        let query = if words.is_empty() { String::new() } else { format!("?{}", words.join("&")) };
        http::post(self.address()?, &format!("{path}{query}"))
    }
}

/// What is under way after a command, a line each.
pub fn jobs(answer: &Value) -> String {
    let word = |job: &Value, name: &str| job[name].as_str().unwrap_or_default().to_string();
    let jobs = answer["jobs"].as_array().into_iter().flatten();
    jobs.map(|job| format!("{}: {}\n", word(job, "job"), word(job, "state"))).collect()
}

/// Prints the warning in a node's answer, if it has one.
pub fn show_warning(answer: &Value) {
    if let Some(message) = answer["warning"].as_str() {
        complain(&say("warning", &Error::new(SqlState::WARNING, message.to_owned())));
    }
}
