//! `distdb demo`: a cluster of three nodes on this machine, with something in it.
//!
//! The first node runs in this process; the others are processes of their own, so that they can be killed.

use super::{endpoint::Endpoint, http, show};
use crate::{
    Error, Result,
    base::sqlstate::SqlState,
    config::{self, NodeAddress, NodeConfig, certificates},
    env::shutdown,
    error::Effect,
    node::{Client, Node, cluster::Cluster},
};
use clap::Args;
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
the same cluster; delete the directory to start over.";

/// Nodes of the cluster.
const NODES: u16 = 3;
/// How far apart the nodes' first UDP ports are: room for their cores.
const PORTS_APART: u16 = 32;
/// What every partition's copies, caches and statements of one node may use.
const MEMORY_BYTES: u64 = 512 << 20;
/// Rows of the sample table.
const ROWS: i32 = 1000;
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
}

impl Demo {
    /// Ends when the cluster has stopped.
    pub fn run(mut self) -> Result<()> {
        self.dir = config::expand_home(self.dir)?;
        super::start_logging("warn")?;
        self.make_certificates()?;
        shutdown::install().map_err(|error| Error::io("cannot wait for signals", error))?;
        match self.serve() {
            // Somebody had no patience.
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
        let mut node = Node::start(self.config(1))?;
        self.await_others(&mut others, "/ready", |_, answer| answer["ready"] == true)?;
        fill(&node)?;
        show(&self.what_to_try(&others)?);
        node.join()?;
        if !shutdown::is_requested() {
            show("node1 has stopped; the other nodes run until Ctrl-C.\n");
            shutdown::wait();
        }
        Ok(())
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
        Ok(())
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
        let words = words.into_iter().flat_map(|(flag, value)| [flag.to_owned(), value]);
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
                let address = SocketAddr::from(([127, 0, 0, 1], self.http_port + other.number - 1));
                http::get(&Endpoint::local(address), path)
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

    fn what_to_try(&self, others: &Others) -> Result<String> {
        let program = program()?;
        let program = program.display();
        let psql = |number: u16| format!("psql -h 127.0.0.1 -p {} distdb", self.pg_port + number - 1);
        let url = |number: &u16| format!("postgresql://demo@127.0.0.1:{}/distdb", self.pg_port + number - 1);
        let numbers: Vec<u16> = std::iter::once(1).chain(others.0.iter().map(|other| other.number)).collect();
        let urls: Vec<String> = numbers.iter().map(url).collect();
        let last = others.0.last();
        let mut things = vec![format!(
            "Write through one node, read through another:\n       {} -c \"UPDATE places SET visits = visits + 1 WHERE id = 7\"\n       {} -c \"SELECT * FROM places WHERE id = 7\"\n",
            psql(1),
            psql(last.map_or(1, |other| other.number))
        )];
        things.push(format!(
            "See one table in each replication mode. The multi-leader table likes takes writes even on the last node left:\n       {0} -c \"SELECT table_name, replication FROM system.tables\"\n       {0} -c \"UPDATE likes SET total = total + 1 WHERE place = 7 RETURNING total\"\n",
            psql(1)
        ));
        // With fewer, those that are left are no majority.
        if let Some(Other { number, process }) = last.filter(|_| numbers.len() == usize::from(NODES)) {
            things.push(format!(
                "Kill a node without warning, and see that everything is still there and can be changed:\n       kill -9 {}\n       {} -c \"SELECT count(*), sum(visits) FROM places\"\n     Then bring it back:\n       {program} {}\n",
                process.id(),
                psql(1),
                self.command(*number).join(" ")
            ));
        }
        things.push(format!(
            "Add a node, and watch with `SHOW JOBS` how replicas move to it:\n       {program} {} \\\n         --token $({program} token create --http-port {})\n",
            self.command(NODES + 1).join(" "),
            self.http_port
        ));
        things.push(format!(
            "Run a load test that verifies every row afterwards:\n       cargo run --release -p loadtest -- bank {}\n",
            urls.join(" ")
        ));
        let mut text = String::from("\nThe cluster is ready. Any node accepts any statement:\n\n");
        for number in numbers {
            let http = self.http_port + number - 1;
            text.push_str(&format!("  {}   {}   http://127.0.0.1:{http}/\n", Demo::name(number), psql(number)));
        }
        text.push_str(&format!("\nOpen the console in a browser: http://127.0.0.1:{}/\n", self.http_port));
        text.push_str("\nSome things to try:\n\n");
        for (number, thing) in (1..).zip(things) {
            text.push_str(&format!("  {number}. {thing}"));
        }
        text.push_str("\nCtrl-C stops all nodes, except those that you started yourself.\n");
        Ok(text)
    }
}

/// This program, as others find it too.
fn program() -> Result<PathBuf> {
    std::env::current_exe().map_err(|error| Error::io("cannot find the path of this program", error))
}

/// Makes the sample tables. Others may just be taking over from each other; nothing here minds being done twice.
fn fill(node: &Node) -> Result<()> {
    const TRIES: u32 = 20;
    let mut tries = 1;
    loop {
        match make_tables(&mut node.client()?) {
            Err(error) if tries < TRIES && (error.is_retryable() || error.effect() == Effect::Unknown) => tries += 1,
            made => return made,
        }
    }
}

/// One table in each replication mode. `places` is filled last, and so marks a demo that has been set up.
fn make_tables(client: &mut Client) -> Result<()> {
    client.execute(
        "CREATE TABLE IF NOT EXISTS places (id INT PRIMARY KEY, name STRING NOT NULL, visits INT NOT NULL DEFAULT 0)",
        &[],
    )?;
    if !client.query("SELECT id FROM places LIMIT 1", &[])?.is_empty() {
        return Ok(());
    }
    if client.query("SELECT 1 FROM kv.records LIMIT 1", &[])?.is_empty() {
        client.execute_script(
            "DROP TABLE kv.records; \
             CREATE TABLE kv.records (partition_key bytea, clustering_key bytea, value bytea, \
             PRIMARY KEY (partition_key, clustering_key)) PARTITION BY HASH (partition_key) WITH (replication = 'multi')",
        )?;
    }
    for statement in [
        "CREATE TABLE IF NOT EXISTS reviews (id INT PRIMARY KEY, place INT NOT NULL, stars INT NOT NULL) \
         WITH (replication = 'leader')",
        "INSERT INTO reviews SELECT n, n % 10 + 1, n % 5 + 1 FROM generate_series(1, 100) n ON CONFLICT DO NOTHING",
        "CREATE TABLE IF NOT EXISTS likes (place INT PRIMARY KEY, total pncounter) \
         WITH (replication = 'multi', write_quorum = 'one', read_quorum = 'one')",
        "INSERT INTO likes SELECT n, 0 FROM generate_series(1, 10) n ON CONFLICT DO NOTHING",
    ] {
        client.execute(statement, &[])?;
    }
    let text = "INSERT INTO places SELECT n, 'place ' || n, n % 10 FROM generate_series(1, $1) n";
    client.execute(text, &[ROWS.into()]).map(drop)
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
