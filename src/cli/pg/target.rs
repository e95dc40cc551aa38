//! Which node and database to connect to: a URL, flags, libpq's variables, and the node's own variables and configuration file.

use crate::{
    Error, Result,
    base::sqlstate::SqlState,
    cli::login::{DEFAULT_USER, LoginArgs, PasswordSource, variable},
    config::{
        self,
        client_tls::{SslMode, client_config},
    },
};
use clap::Args;
use percent_encoding::percent_decode_str;
use rustls::ClientConfig;
use std::{net::IpAddr, path::PathBuf, sync::Arc, time::Duration};

const DEFAULT_DATABASE: &str = "distdb";
const POSTGRES_PORT: u16 = 5432;
const POSTGRES_USER: &str = "postgres";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// libpq's variables for parameters of the startup message.
const PARAMETER_VARIABLES: [(&str, &str); 4] =
    [("PGOPTIONS", "options"), ("PGAPPNAME", "application_name"), ("PGTZ", "timezone"), ("PGDATESTYLE", "datestyle")];

/// The flags that select a node. They override the parts of a URL.
#[derive(Args)]
#[command(next_help_heading = "Connection")]
pub struct TargetArgs {
    /// Address of the node [default: 127.0.0.1] [env: DISTDB_HOST]
    #[arg(long, value_name = "ADDRESS")]
    host: Option<String>,
    /// PostgreSQL port of the node [default: 5433] [env: DISTDB_PG_PORT]
    #[arg(long, short = 'p', value_name = "PORT")]
    pg_port: Option<u16>,
    /// Database [default: distdb] [env: PGDATABASE]
    #[arg(long, short, value_name = "NAME")]
    database: Option<String>,
    #[command(flatten)]
    login: LoginArgs,
}

/// Everything needed to open a connection.
#[derive(Clone)]
pub struct Target {
    pub host: String,
    pub port: u16,
    pub database: String,
    pub user: String,
    /// Shared by all connections of a command, so that it prompts once.
    pub password: Arc<PasswordSource>,
    /// `None` if TLS is not to be tried.
    pub tls: Option<Arc<ClientConfig>>,
    pub requires_tls: bool,
    /// Allows MD5 authentication, for which a node never asks.
    pub may_be_postgres: bool,
    pub connect_timeout: Duration,
    /// Further parameters of the startup message.
    pub parameters: Vec<(String, String)>,
}

impl TargetArgs {
    /// A second server, which only a URL names. It has PostgreSQL's defaults.
    pub fn resolve_source(&self, url: &str, password_file: Option<PathBuf>, program: &str) -> Result<Target> {
        let hinted = |error: Error| error.with_hint("Write the source like postgresql://postgres@db1:5432/shop.");
        let parts = Url::parse(url).map_err(hinted)?;
        let user = parts.user.or_else(|| variable("PGUSER")).unwrap_or_else(|| POSTGRES_USER.into());
        let flags = TargetArgs {
            host: Some(parts.host.ok_or_else(|| hinted(invalid("it has no host")))?),
            pg_port: parts.port.or(Some(POSTGRES_PORT)),
            database: parts.database.or_else(|| variable("PGDATABASE")).or_else(|| Some(user.clone())),
            login: self.login.for_other_server(user, password_file),
        };
        Ok(Target { may_be_postgres: true, ..flags.resolve(Some(url), program)? })
    }

    /// Combines the flags with a URL. `program` is the default `application_name`.
    pub fn resolve(self, url: Option<&str>, program: &str) -> Result<Target> {
        let mut url = url.map(Url::parse).transpose()?.unwrap_or_default();
        let (host, port) = match (self.host.or(url.host), self.pg_port.or(url.port)) {
            (Some(host), Some(port)) => (host, port),
            (host, port) => {
                let config = config::load_some([("host", None), ("listen", None), ("pg_port", None)])?;
                let own_host = config.client_host().to_string();
                check_defaults(host.is_none().then_some(own_host.as_str()), port.is_none().then_some(config.pg_port))?;
                (host.unwrap_or(own_host), port.unwrap_or(config.pg_port))
            }
        };
        let of_variables = PARAMETER_VARIABLES.into_iter().filter_map(|(origin, name)| Some((name, variable(origin)?)));
        for (name, value) in of_variables.chain([("application_name", program.to_owned())]) {
            if url.parameters.iter().all(|(given, _)| given != name) {
                url.parameters.push((name.into(), value));
            }
        }
        let (mode, root) = self.login.tls(url.sslmode, url.sslrootcert)?;
        let is_loopback = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
        let mode = mode.unwrap_or(if is_loopback { SslMode::Disable } else { SslMode::Prefer });
        let database = self.database.or(url.database).or_else(|| variable("PGDATABASE"));
        Ok(Target {
            password: Arc::new(self.login.password(url.password)?),
            tls: (mode != SslMode::Disable).then(|| client_config(mode, root.as_deref()).map(Arc::new)).transpose()?,
            requires_tls: mode >= SslMode::Require,
            may_be_postgres: false,
            host,
            port,
            database: database.unwrap_or_else(|| DEFAULT_DATABASE.into()),
            user: self.login.user.or(url.user).or_else(|| variable("PGUSER")).unwrap_or_else(|| DEFAULT_USER.into()),
            connect_timeout: url.connect_timeout.unwrap_or(CONNECT_TIMEOUT),
            parameters: url.parameters,
        })
    }
}

/// Refuses the default host and port if libpq's variables name another server. That may be a PostgreSQL, so neither is safe to take.
fn check_defaults(host: Option<&str>, port: Option<u16>) -> Result<()> {
    let is_default = |own: &str| variable(own).or_else(|| variable("DISTDB_CONFIG")).is_none();
    let host = host.filter(|_| is_default("DISTDB_HOST")).map(str::to_owned);
    let port = port.filter(|_| is_default("DISTDB_PG_PORT")).map(|port| port.to_string());
    for (name, default) in [("PGHOST", &host), ("PGHOSTADDR", &host), ("PGSERVICE", &host), ("PGPORT", &port)] {
        if let (Some(value), Some(default)) = (variable(name), default)
            && value != *default
            && (value.as_str(), default.as_str()) != ("localhost", "127.0.0.1")
        {
            let message = format!("{name} is {value:?}, but this command would use {default}");
            return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
                .with_hint("Name the node with --host and --pg-port, or with DISTDB_HOST and DISTDB_PG_PORT."));
        }
    }
    Ok(())
}

impl Target {
    /// `host:port`, for messages.
    pub fn address(&self) -> String {
        let Target { host, port, .. } = self;
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }
}

/// The parts that a `postgresql://` URL gives.
#[derive(Default)]
#[cfg_attr(test, derive(Debug, PartialEq))]
struct Url {
    host: Option<String>,
    port: Option<u16>,
    database: Option<String>,
    user: Option<String>,
    password: Option<String>,
    sslmode: Option<SslMode>,
    sslrootcert: Option<PathBuf>,
    connect_timeout: Option<Duration>,
    parameters: Vec<(String, String)>,
}

impl Url {
    fn parse(text: &str) -> Result<Url> {
        let rest = text.strip_prefix("postgresql://").or_else(|| text.strip_prefix("postgres://"));
        let rest = rest.ok_or_else(|| invalid("it does not start with postgresql://"))?;
        // What follows would be taken for a host or parameter, and be repeated in errors.
        if let Some((before, _)) = rest.rsplit_once('@')
            && let Some((start, _)) = before.split_once(['/', '?'])
            && start.rsplit_once(':').is_some_and(|(_, end)| !start.contains(['@', ']']) && end.parse::<u16>().is_err())
        {
            return Err(invalid("write / as %2F and ? as %3F in a password"));
        }
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (authority, database) = rest.split_once('/').unwrap_or((rest, ""));
        let (credentials, address) = authority.rsplit_once('@').unwrap_or(("", authority));
        let (host, port) = match address.rsplit_once(':') {
            Some((host, port)) if !port.contains(']') => (host, port),
            _ => (address, ""),
        };
        let mut url = Url::default();
        let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
        url.set("user", user)?;
        url.set("password", password)?;
        url.set("host", host.trim_start_matches('[').trim_end_matches(']'))?;
        url.set("port", port)?;
        url.set("dbname", database)?;
        for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
            let (name, value) = parameter.split_once('=').ok_or_else(|| invalid("a parameter has no value"))?;
            url.set(name, value)?;
        }
        Ok(url)
    }

    fn set(&mut self, name: &str, encoded: &str) -> Result<()> {
        let is_escape = |rest: &str| rest.get(..2).is_some_and(|hex| hex.bytes().all(|byte| byte.is_ascii_hexdigit()));
        let value = match percent_decode_str(encoded).decode_utf8() {
            Ok(value) if encoded.split('%').skip(1).all(is_escape) && !value.contains('\0') => value.into_owned(),
            _ => return Err(invalid(&format!("{name} has a bad percent escape"))),
        };
        match name {
            _ if value.is_empty() => {}
            "host" if value.contains([',', '/']) => return Err(invalid("the host must be one name or IP address")),
            "host" => self.host = Some(value),
            "port" => self.port = Some(value.parse().map_err(|_| invalid("the port is not a number up to 65535"))?),
            "dbname" => self.database = Some(value),
            "user" => self.user = Some(value),
            "connect_timeout" => {
                let seconds = value.parse::<u32>().ok().filter(|seconds| *seconds > 0);
                let seconds = seconds.ok_or_else(|| invalid("connect_timeout is not a positive number of seconds"))?;
                self.connect_timeout = Some(Duration::from_secs(seconds.into()));
            }
            "application_name" | "options" => self.parameters.push((name.into(), value)),
            "password" => self.password = Some(value),
            "sslmode" => self.sslmode = Some(value.parse().map_err(|why: String| invalid(&why))?),
            "sslrootcert" => self.sslrootcert = Some(value.into()),
            _ => return Err(invalid(&format!("the parameter {name:?} is not supported"))),
        }
        Ok(())
    }
}

/// The URL itself is not repeated, because it may hold a password.
fn invalid(cause: &str) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("invalid URL: {cause}"))
        .with_hint("Write it like postgresql://127.0.0.1:5433/distdb, or use --host, --pg-port and --database.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_taken_apart() {
        let url = Url::parse("postgres://a%40b:secret@[::1]:7/my%20db?sslmode=disable&options=-c%20a.b=1").unwrap();
        let expected = Url {
            host: Some("::1".into()),
            port: Some(7),
            database: Some("my db".into()),
            user: Some("a@b".into()),
            password: Some("secret".into()),
            sslmode: Some(SslMode::Disable),
            sslrootcert: None,
            connect_timeout: None,
            parameters: vec![("options".into(), "-c a.b=1".into())],
        };
        assert_eq!(url, expected);
        assert_eq!(Url::parse("postgresql://").unwrap(), Url::default());
        assert_eq!(Url::parse("postgresql://[::1]").unwrap().host.as_deref(), Some("::1"));
    }

    #[test]
    fn bad_urls_are_refused_without_their_password() {
        for rest in ["h:70000", "h/%zz", "h/%ff", "h/%00", "a,b", "h?sslmode=maybe", "h?colour=red", "h?user"] {
            let error = Url::parse(&format!("postgresql://u:secret@{rest}")).unwrap_err();
            assert!(error.message().starts_with("invalid URL") && !error.message().contains("secret"), "{rest}");
        }
        assert!(Url::parse("postgresql://u:se?cr=et@h").unwrap_err().message().contains("%3F"));
        assert!(Url::parse("mysql://h").is_err());
    }
}
