//! Which node and database to connect to: a URL, flags, libpq's variables, and the node's own variables and configuration file.

use super::{
    authentication::Demands,
    hosts::Hosts,
    passfile,
    tls::Tls,
    url::{Url, invalid},
};
use crate::{
    Error, Result,
    base::sqlstate::SqlState,
    cli::login::{DEFAULT_USER, LoginArgs, PasswordSource, variable},
    config,
};
use clap::Args;
use std::{path::PathBuf, sync::Arc, time::Duration};

const DEFAULT_DATABASE: &str = "distdb";
const POSTGRES_PORT: u16 = 5432;
const POSTGRES_USER: &str = "postgres";
const CONNECT_SECONDS: i32 = 10;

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
    pub hosts: Arc<Hosts>,
    pub database: String,
    pub user: String,
    /// Shared by all connections of a command, so that it prompts once.
    pub password: Arc<PasswordSource>,
    /// The file that a source's password came from.
    pub password_file: Option<PathBuf>,
    pub tls: Arc<Tls>,
    pub demands: Demands,
    /// Allows MD5 and clear-text passwords, for which a node never asks.
    pub may_be_postgres: bool,
    pub connect_timeout: Duration,
    /// Further parameters of the startup message.
    pub parameters: Vec<(String, String)>,
}

impl TargetArgs {
    /// A second server, which only a URL names. It has PostgreSQL's defaults.
    pub fn resolve_source(&self, url: &str, password_file: Option<PathBuf>, program: &str) -> Result<Target> {
        let hinted = |error: Error| error.with_hint("Write the source like postgresql://postgres@db1:5432/shop.");
        let url = Url::parse(url).map_err(hinted)?;
        let hosts = Hosts::new(&url, (None, None), |host, port| {
            Ok((host.ok_or_else(|| hinted(invalid("it has no host")))?, port.unwrap_or(POSTGRES_PORT)))
        })?;
        let user = url.get("user").unwrap_or_else(|| POSTGRES_USER.into());
        let database = url.get("dbname").unwrap_or_else(|| user.clone());
        let login = self.login.for_other_server(user, password_file.clone());
        Ok(Target { password_file, ..Target::new(&url, hosts, database, &login, true, program)? })
    }

    /// Combines the flags with a URL. `program` is the default `application_name`.
    pub fn resolve(self, url: Option<&str>, program: &str) -> Result<Target> {
        let url = url.map(Url::parse).transpose()?.unwrap_or_default();
        let hosts = Hosts::new(&url, (self.host, self.pg_port), |host, port| match (host, port) {
            (Some(host), Some(port)) => Ok((host, port)),
            (host, port) => {
                let config = config::load_some([("host", None), ("listen", None), ("pg_port", None)])?;
                let own_host = config.client_host().to_string();
                check_defaults(host.is_none().then_some(own_host.as_str()), port.is_none().then_some(config.pg_port))?;
                Ok((host.unwrap_or(own_host), port.unwrap_or(config.pg_port)))
            }
        })?;
        let database = self.database.or_else(|| url.get("dbname")).unwrap_or_else(|| DEFAULT_DATABASE.into());
        Target::new(&url, hosts, database, &self.login, false, program)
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
    fn new(
        url: &Url,
        hosts: Hosts,
        database: String,
        login: &LoginArgs,
        is_source: bool,
        program: &str,
    ) -> Result<Target> {
        url.check_fixed()?;
        let user = login.user.clone().or_else(|| url.get("user")).unwrap_or_else(|| DEFAULT_USER.into());
        let password =
            url.get("password").map_or_else(|| passfile::password(url, &hosts, &database, &user), |it| Ok(Some(it)))?;
        let application = url.get("application_name").or_else(|| url.get("fallback_application_name"));
        let parameters = [
            ("application_name", application.or_else(|| Some(program.into()))),
            ("options", url.get("options")),
            ("timezone", variable("PGTZ")),
            ("datestyle", variable("PGDATESTYLE")),
        ];
        let seconds = url.number("connect_timeout", i32::MAX)?.unwrap_or(CONNECT_SECONDS);
        Ok(Target {
            password: Arc::new(login.password(password)?),
            password_file: None,
            tls: Arc::new(Tls::new(url, login, is_source, hosts.are_loopback())?),
            demands: Demands::new(url)?,
            may_be_postgres: is_source,
            hosts: Arc::new(hosts),
            database,
            user,
            // 0 means no limit.
            connect_timeout: Duration::from_secs(if seconds == 0 { i32::MAX } else { seconds } as u64),
            parameters: parameters.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect(),
        })
    }

    /// `host:port` of each host, for messages.
    pub fn address(&self) -> String {
        Vec::from_iter(self.hosts.listed().iter().map(ToString::to_string)).join(",")
    }
}
