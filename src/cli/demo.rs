//! `distdb demo`: a cluster of three nodes on this machine, with something in it.
//!
//! The first node runs in this process; the others are processes of their own, so that they can be killed.

mod guide;
mod samples;

use super::{endpoint::Endpoint, http, show};
use crate::{
    Error, Result,
    base::sqlstate::SqlState,
    client::{DriverOptions, Router},
    config::{self, NodeAddress, NodeConfig, access, certificates},
    env::shutdown,
    node::{Node, cluster::Cluster},
};
use clap::Args;
use samples::Example;
use serde_json::Value;
use std::{
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    process::{Child, Command, Stdio},
    time::Duration,
};

/// What `distdb demo --help` says first.
pub const LONG_ABOUT: &str = "\
Start a three-node cluster on this machine, with certificates and sample tables, and run it until Ctrl-C.

One directory holds the certificates and each node's data and log file. Running the command again resumes \
the same cluster; delete the directory to start over.

With --listen, clients log in as distdb. The password is generated into that directory, unless DISTDB_PASSWORD or \
--password-file gives one.";

/// Nodes of the cluster.
const NODES: u16 = 3;
/// How far apart the nodes' first UDP ports are: room for their cores.
const PORTS_APART: u16 = 32;
/// What every partition's copies, caches and statements of one node may use.
const MEMORY_BYTES: u64 = 512 << 20;
const ROUTER_PORT: u16 = 7000;
/// How often the other nodes are looked after while they start, and after how many times people hear what takes so long.
const LOOK_EVERY: Duration = Duration::from_millis(100);
const LOOKS_IN_SILENCE: u32 = 100;

/// The arguments of `demo`.
#[derive(Args)]
pub struct Demo {
    /// Directory for certificates, data and logs
    #[arg(long, value_name = "DIR", default_value = "./demo")]
    dir: PathBuf,
    /// Cores of each node
    #[arg(long, value_name = "NUMBER", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=i64::from(PORTS_APART)))]
    cores: u16,
    /// TCP port for PostgreSQL clients of the first node; the others use the following ports
    #[arg(long, value_name = "PORT", default_value_t = 5433, value_parser = clap::value_parser!(u16).range(1..=65_000))]
    pg_port: u16,
    /// HTTP port of the first node; the others use the following ports
    #[arg(long, value_name = "PORT", default_value_t = 8000, value_parser = clap::value_parser!(u16).range(1..=65_000))]
    http_port: u16,
    /// First UDP port for traffic between nodes
    #[arg(long, value_name = "PORT", default_value_t = 5000, value_parser = clap::value_parser!(u16).range(1..=65_000))]
    port: u16,
    /// Add the tables of an example, and show how to use them
    #[arg(long, value_name = "NAME")]
    example: Option<Example>,
    /// UDP port of the router of `--example router` [default: 7000]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    router_port: Option<u16>,
    /// Address of the client ports, such as 0.0.0.0 to serve other machines. Clients then need a password
    #[arg(long, value_name = "ADDRESS")]
    listen: Option<IpAddr>,
    /// File with the first password of the administrator distdb; or set DISTDB_PASSWORD
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Defaults of the databases, chosen at the first start: scalable, postgres or distdb [default: scalable]
    #[arg(long, value_name = "NAME")]
    defaults: Option<String>,
    /// The defaults, and the address, password and TLS settings of the client ports.
    #[arg(skip)]
    access: Box<NodeConfig>,
}

impl Demo {
    /// Ends when the cluster has stopped.
    pub fn run(mut self) -> Result<()> {
        self.dir = config::expand_home(self.dir)?;
        super::start_logging("warn")?;
        if self.router_port.is_some() && self.example != Some(Example::Router) {
            return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, "--router-port is given without a router")
                .with_hint("Add --example router."));
        }
        self.read_access_settings()?;
        self.make_certificates()?;
        self.generate_password()?;
        shutdown::install().map_err(|error| Error::io("cannot wait for signals", error))?;
        match self.serve() {
            // Ctrl-C came during the start.
            Err(error) if error.state() == SqlState::ADMIN_SHUTDOWN => Ok(()),
            ended => ended,
        }
    }

    fn serve(&self) -> Result<()> {
        if self.pg_port.abs_diff(self.http_port) < NODES {
            let message = "the nodes' PostgreSQL and HTTP ports overlap";
            return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message).with_hint(format!(
                "The nodes use consecutive ports: keep --pg-port and --http-port at least {NODES} apart."
            )));
        }
        self.check_port()?;
        show(&format!("starting {NODES} nodes in {} …\n", self.dir.display()));
        let (mut others, is_new) = (Others::default(), !self.config(1).data_dir.exists());
        for number in 2..=NODES {
            others.0.push(self.start_other(number)?);
        }
        // What answers at its port may be left from before.
        let is_there = |other: &Other, health: &Value| health["process_id"] == other.process.id();
        self.await_others(&mut others, "/health", is_there)?;
        let message = match others.0.len() + 1 {
            1 => "only one node is left, which is not a majority",
            left if is_new && left < usize::from(NODES) => "a new cluster needs all of its nodes to bootstrap",
            _ => "",
        };
        if !message.is_empty() {
            return Err(Error::new(SqlState::CANNOT_CONNECT_NOW, message)
                .with_hint("Fix what stopped the other nodes, or start over with another --dir."));
        }
        let mut node = Node::start_server(self.config(1))?;
        self.await_others(&mut others, "/ready", |_, answer| answer["ready"] == true)?;
        let has_records = samples::load(&node, self.example)?;
        let router = (self.example == Some(Example::Router)).then(|| self.start_router()).transpose()?;
        show(&guide::Guide::new(self, &others.0)?.text(has_records, router.as_ref().map(Router::address)));
        node.join()?;
        if !shutdown::is_requested() {
            show("node1 has stopped; the other nodes run until Ctrl-C.\n");
            shutdown::wait();
        }
        Ok(())
    }

    /// The other nodes inherit the variables, so the first must read them too.
    fn read_access_settings(&mut self) -> Result<()> {
        let file = self.password_file.as_ref().map(|file| file.display().to_string());
        *self.access = config::load_some([
            ("listen", self.listen.map(|it| it.to_string())),
            ("password_file", file),
            ("defaults", self.defaults.clone()),
            ("tls_cert", None),
            ("tls_key", None),
            ("tls_names", None),
        ])?;
        Ok(())
    }

    /// A cluster keeps its first password, so none is generated for one that has credentials.
    fn generate_password(&mut self) -> Result<()> {
        let file = self.dir.join("password");
        if self.access.password.is_none() && (file.exists() || self.access.listen.is_some() && !self.has_credentials())
        {
            self.access.password = Some(access::ensure_password(&file)?);
            self.password_file = Some(file);
        }
        Ok(())
    }

    fn has_credentials(&self) -> bool {
        access::has_control_token(&self.config(1).data_dir)
    }

    fn start_router(&self) -> Result<Router> {
        let config = self.config(1);
        // The address and the names may differ from those of the last start.
        let mut hosts = vec!["localhost".to_owned(), config.client_host().to_string()];
        hosts.extend_from_slice(&config.tls_names);
        certificates::remove_client(&self.certs(), "router")?;
        certificates::create_client(&self.certs(), "router", &hosts, 3650)?;
        let nodes: Vec<String> = config.join.iter().map(NodeAddress::to_string).collect();
        let address = SocketAddr::new(config.listen_host(), self.router_port.unwrap_or(ROUTER_PORT));
        Router::start(address, DriverOptions::load(&nodes.join(","), self.certs(), "router")?)
    }

    /// A node with credentials shows its process id only to a client that has some.
    fn endpoint(&self, number: u16) -> Endpoint {
        let config = self.config(number);
        let mut endpoint = Endpoint::local(SocketAddr::new(config.client_host(), config.http_port));
        endpoint.login.token = access::control_token(&config.data_dir);
        endpoint
    }

    /// The nodes of an earlier start know each other by the ports that they had then.
    fn check_port(&self) -> Result<()> {
        match Cluster::known_port(&self.config(1))? {
            Some(port) if port != self.port => {
                let message = format!("the nodes in {} were set up with ports starting at {port}", self.dir.display());
                let error = Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message);
                Err(error.with_hint(format!("Start them with --port {port}, or start over with another --dir.")))
            }
            _ => Ok(()),
        }
    }

    fn name(number: u16) -> String {
        format!("node{number}")
    }

    fn certs(&self) -> PathBuf {
        self.dir.join("certs")
    }

    fn udp_port(&self, number: u16) -> u16 {
        self.port.saturating_add((number - 1) * PORTS_APART)
    }

    /// What an earlier start has made stays.
    fn make_certificates(&self) -> Result<()> {
        let exists = |made: Result<()>| match made {
            Err(error) if error.state() == SqlState::DUPLICATE_FILE => Ok(()),
            made => made,
        };
        exists(certificates::create_authority(&self.certs(), "demo", 3650).map(drop))?;
        // One more, for the node that people are told to add.
        for number in 1..=NODES + 1 {
            let hosts = ["127.0.0.1".to_owned()];
            exists(certificates::create_node(&self.certs(), &Demo::name(number), &hosts, 3650).map(drop))?;
        }
        exists(certificates::create_client(&self.certs(), "client", &[], 3650).map(drop))
    }

    fn config(&self, number: u16) -> NodeConfig {
        let address = |number| NodeAddress { host: "127.0.0.1".into(), port: self.udp_port(number) };
        NodeConfig {
            node_id: Demo::name(number),
            host: IpAddr::from([127, 0, 0, 1]),
            port: self.udp_port(number),
            pg_port: self.pg_port + number - 1,
            http_port: self.http_port + number - 1,
            data_dir: self.dir.join(Demo::name(number)),
            cores: usize::from(self.cores),
            memory_bytes: MEMORY_BYTES,
            join: (1..=NODES).map(address).collect(),
            certs_dir: Some(self.certs()),
            defaults: self.access.defaults,
            scalable: self.access.scalable,
            listen: self.access.listen,
            password: self.access.password.clone(),
            tls_cert: self.access.tls_cert.clone(),
            tls_key: self.access.tls_key.clone(),
            tls_names: self.access.tls_names.clone(),
            ..NodeConfig::default()
        }
    }

    /// The command that starts a node of the demo, as a person would write it. Those beyond the first few need a token as well.
    fn command(&self, number: u16) -> Vec<String> {
        let config = self.config(number);
        let nodes: Vec<String> = config.join.iter().map(NodeAddress::to_string).collect();
        let words = [
            ("--node-id", config.node_id.clone()),
            ("--data-dir", config.data_dir.display().to_string()),
            ("--cores", config.cores.to_string()),
            ("--memory", format!("{}MiB", MEMORY_BYTES >> 20)),
            ("--port", config.port.to_string()),
            ("--pg-port", config.pg_port.to_string()),
            ("--http-port", config.http_port.to_string()),
            ("--certs-dir", self.certs().display().to_string()),
            ("--join", nodes.join(",")),
        ];
        let listen = config.listen.map(|address| ("--listen", address.to_string()));
        let password = self.password_file.iter().map(|file| ("--password-file", file.display().to_string()));
        let defaults = config.preset().map(|defaults| ("--defaults", defaults.name().to_owned()));
        let words = words
            .into_iter()
            .chain(defaults)
            .chain(listen)
            .chain(password)
            .flat_map(|(flag, value)| [flag.to_owned(), value]);
        std::iter::once("start".to_owned()).chain(words).collect()
    }

    fn log(&self, number: u16) -> PathBuf {
        self.dir.join(format!("{}.log", Demo::name(number)))
    }

    fn start_other(&self, number: u16) -> Result<Other> {
        let mut command = Command::new(program()?);
        command.args(self.command(number)).stdout(Stdio::null()).stderr(config::open_log(&self.log(number))?);
        shutdown::bind(&mut command);
        let started = command.spawn();
        let process = started.map_err(|error| Error::io(format!("cannot start {}", Demo::name(number)), error))?;
        Ok(Other { number, process })
    }

    /// Waits until each of the other nodes gives the answer that is wanted, or has ended: that is told, and it is none of them
    /// any more.
    fn await_others(&self, others: &mut Others, path: &str, is_wanted: impl Fn(&Other, &Value) -> bool) -> Result<()> {
        for look in 0.. {
            for Other { number, .. } in others.0.extract_if(.., |other| !matches!(other.process.try_wait(), Ok(None))) {
                let why = config::last_words(&self.log(number));
                show(&format!("{} has ended: {why}\n", Demo::name(number)));
            }
            let answer = |other: &Other| {
                http::get(&self.endpoint(other.number), path)
                    .map_or_else(|error| error.message().to_string(), |answer| answer.body)
            };
            let is_missing = |(other, answer): &(&Other, String)| {
                !is_wanted(other, &serde_json::from_str(answer).unwrap_or_default())
            };
            let Some((other, answer)) = others.0.iter().map(|other| (other, answer(other))).find(is_missing) else {
                return Ok(());
            };
            if look == LOOKS_IN_SILENCE {
                show(&format!("still waiting for {}: {}\n", Demo::name(other.number), answer.trim()));
            }
            if shutdown::pause(LOOK_EVERY) {
                return Err(Error::new(SqlState::ADMIN_SHUTDOWN, "the demo was stopped while it started"));
            }
        }
        Ok(())
    }
}

/// This program, as others find it too.
fn program() -> Result<PathBuf> {
    std::env::current_exe().map_err(|error| Error::io("cannot find the path of this program", error))
}

/// A node that is a process of its own.
struct Other {
    number: u16,
    process: Child,
}

/// Those that run; none outlives the demo.
#[derive(Default)]
struct Others(Vec<Other>);

impl Drop for Others {
    /// Has them stop in good order, and waits for that.
    fn drop(&mut self) {
        for other in &mut self.0 {
            if let Ok(None) = other.process.try_wait() {
                shutdown::terminate(other.process.id());
            }
        }
        for other in &mut self.0 {
            // Whatever it said is in its log.
            let _ = other.process.wait();
        }
    }
}
