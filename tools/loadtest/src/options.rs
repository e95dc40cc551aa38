//! The command line of the load tester.

use crate::{
    content::Content,
    driver,
    keys::Distribution,
    replication::Replication,
    tpcc::{Scale, Tpcc},
    workload::{Plan, PlanOptions, Workload},
};
use clap::Parser;
use std::{path::PathBuf, time::Duration};

const EXAMPLES: &str = "\
Examples:
  loadtest point-select postgresql://postgres@127.0.0.1:5433/distdb
  loadtest insert postgresql://postgres@127.0.0.1:5433/distdb --clients 64 --duration 60
  loadtest ycsb-a postgresql://postgres@127.0.0.1:5433/distdb --rate 5000      open loop
  loadtest bank postgresql://postgres@127.0.0.1:5433/distdb --html bank.html
  loadtest tpcc postgresql://postgres@127.0.0.1:5433/distdb --warehouses 10
  loadtest bulk-load postgresql://postgres@127.0.0.1:5433/distdb --rows 1000000 --clients 1
  loadtest bank postgresql://postgres@127.0.0.1:{5433,5434,5435}/distdb        three nodes of a cluster
  loadtest kv-get http://127.0.0.1:8000 --compare postgresql://postgres@127.0.0.1:5433/distdb
  loadtest insert postgresql://postgres@127.0.0.1:{5433,5434,5435}/distdb --replication multi --write-quorum 1
  loadtest kv-put 'distdb://127.0.0.1:5000?certs=demo/certs' --replication multi --write-quorum one
  loadtest bank 'postgresql://distdb@db1.example:5433/distdb?sslrootcert=server.crt'
  loadtest kv-get 'https://distdb@db1.example:8000?sslrootcert=server.crt'
  loadtest point-select embedded:/tmp/node
  loadtest insert postgresql://postgres@127.0.0.1:5433/distdb --compare postgresql://postgres@127.0.0.1:5432/postgres

Closed loop (default): each of --clients sends its next request when the last one is answered; this finds the highest
throughput. Open loop (--rate): requests have times at which they are due, whatever the server does; latency is then
given from the time a request was due (response) and from the time it was sent (service). A server that stalls looks
good in service latency and bad in response latency; the latter is what users feel.

Several URLs are the nodes of one cluster. Clients are spread over them; when a node fails, its clients go on at the next
one and return as soon as it serves again. The report says when no client was answered, by each node and by any.

A password comes from the URL (user:password@), PGPASSWORD, DISTDB_PASSWORD or DISTDB_PASSWORD_FILE, and is in no report.
postgresql:// and https:// take sslmode and sslrootcert as libpq does; http:// and https:// also token_file=FILE.

A write whose answer never came is counted as unknown, not as an error or success. At the end everything is read back,
from every node: each acknowledged row must be there as written, refused ones must not, unknown ones may. Ctrl-C ends the
run early and shows and verifies what there is; a second one quits at once.

Exit status: 0 all well; 1 it could not run; 2 wrong usage; 3 answers or stored data were wrong.";

/// Load tester for distdb and any PostgreSQL server. It verifies what it wrote.
#[derive(Parser)]
#[command(name = "loadtest", version, after_help = EXAMPLES, max_term_width = 110)]
pub struct Options {
    /// What to do
    #[arg(value_enum)]
    pub workload: Workload,
    /// postgresql://user@host:port/database, once for each node of a cluster; embedded:FOLDER; etcd://host:port (insert only);
    /// http://host:port, https://host:port or, for the driver, distdb://host:port?certs=DIR&name=CLIENT (these kv-get and kv-put only)
    #[arg(required = true, value_name = "URL")]
    pub target: Vec<String>,
    /// Run the same on this target afterwards and print the ratios; once for each node
    #[arg(long, value_name = "URL")]
    pub compare: Vec<String>,
    /// Clients (connections)
    #[arg(long, short, default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..=10_000))]
    clients: u16,
    /// Threads of the load tester [default: one, or two from four cores on]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub threads: Option<u16>,
    /// Seconds to measure
    #[arg(long, short, default_value_t = 30.0, value_parser = seconds)]
    duration: f64,
    /// Seconds before that are run and not measured
    #[arg(long, default_value_t = 5.0, value_parser = seconds)]
    warm_up: f64,
    /// Make exactly so many requests over all clients, without a warm-up, instead of running for a time
    #[arg(long, value_name = "N", conflicts_with_all = ["duration", "warm_up"], value_parser = clap::value_parser!(u64).range(1..))]
    operations: Option<u64>,
    /// Open loop: requests per second over all clients
    #[arg(long, value_parser = rate)]
    rate: Option<f64>,
    /// Rows loaded before the run (bank: accounts; bulk-load: rows to load; tpcc: warehouses) [default: depends on the workload]
    #[arg(long, visible_alias = "warehouses")]
    rows: Option<u64>,
    /// For a quick run of tpcc: divide the standard's numbers of items, customers and orders by this
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..=100))]
    shrink: Option<i32>,
    /// Run tpcc on the tables that an earlier run has left with --keep
    #[arg(long)]
    reuse: bool,
    /// Bytes of a row's payload [default: 100; 200 for bulk-load; 1000 for YCSB]
    #[arg(long, value_parser = clap::value_parser!(u32).range(0..=10_000_000))]
    value_bytes: Option<u32>,
    /// How rows are chosen [default: depends on the workload]
    #[arg(long, value_enum)]
    distribution: Option<Distribution>,
    /// Longest scan of ycsb-e, in rows
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    scan_rows: u32,
    /// Rows of one COPY of bulk-load [default: each client one COPY]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    copy_rows: Option<u64>,
    /// Tries of a request that fails with a SQLSTATE of class 40
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=1000))]
    max_tries: u32,
    /// Seconds after which an answer counts as unknown
    #[arg(long, default_value_t = 30.0, value_parser = seconds)]
    timeout: f64,
    /// Seconds without any answer from which on this counts as an outage
    #[arg(long, default_value_t = 0.25, value_parser = seconds)]
    outage: f64,
    #[command(flatten)]
    replication: Replication,
    /// Makes content and choices repeatable
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Do not read back what was written
    #[arg(long)]
    pub no_verify: bool,
    /// Keep the tables
    #[arg(long)]
    pub keep: bool,
    /// Write the results here as JSON (- for standard output, instead of text)
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
    /// Write a report with plots here
    #[arg(long, value_name = "FILE")]
    pub html: Option<PathBuf>,
}

impl Options {
    /// The workload with its sizes; says what does not fit together.
    pub fn plan(&self) -> Result<Plan, String> {
        let rows = self.rows.unwrap_or(self.workload.rows_default());
        self.replication.check()?;
        match self.workload {
            Workload::Bank | Workload::Tpcc if self.replication.is_multi() => {
                return Err(format!(
                    "{} needs transactions, which --replication multi does not have",
                    self.workload.name()
                ));
            }
            _ if self.workload != Workload::Tpcc && (self.reuse || self.shrink.is_some()) => {
                return Err("--reuse and --shrink are for the workload tpcc".into());
            }
            Workload::BulkLoad if self.operations.is_some() => {
                return Err("bulk-load runs until --rows are loaded, and takes no --operations".into());
            }
            Workload::Bank if rows < 2 => return Err("--rows: a bank needs two accounts at least".into()),
            Workload::Insert => {}
            _ if rows == 0 => return Err("--rows: this workload needs a row at least".into()),
            _ => {}
        }
        let value_bytes = self.value_bytes.map_or(self.workload.value_bytes_default(), |bytes| bytes as usize);
        let mut plan = Plan::new(
            self.workload,
            PlanOptions {
                rows,
                load_rows: self.copy_rows.unwrap_or(rows.div_ceil(u64::from(self.clients))),
                scan_rows: self.scan_rows,
                content: Content { seed: self.seed, value_bytes },
                distribution: self.distribution,
            },
        );
        plan.tpcc = (self.workload == Workload::Tpcc).then(|| self.tpcc(rows)).transpose()?;
        Ok(plan.replicated(self.replication.clone()))
    }

    fn tpcc(&self, warehouses: u64) -> Result<Tpcc, String> {
        if self.value_bytes.is_some() || self.distribution.is_some() {
            return Err("tpcc has its own rows and choices, and takes no --value-bytes or --distribution".into());
        }
        if self.replication.may_diverge() {
            return Err("tpcc cannot check tables that may lose commits: give --sync-followers 1".into());
        }
        let warehouses = u16::try_from(warehouses).map_err(|_| format!("--warehouses: give at most {}", u16::MAX))?;
        Ok(Tpcc::new(Scale { warehouses: warehouses.into(), shrink: self.shrink.unwrap_or(1) }, self.reuse))
    }

    /// Each node is somebody's home, or it would seem to be down.
    pub fn check_clients(&self, nodes: Option<usize>) -> Result<(), String> {
        let nodes = nodes.unwrap_or(1);
        if nodes > usize::from(self.clients) {
            return Err(format!("--clients: {nodes} nodes need as many clients at least"));
        }
        Ok(())
    }

    pub fn driver(&self) -> driver::Options {
        let whole = self.workload == Workload::BulkLoad;
        let is_timed = !whole && self.operations.is_none();
        let duration = |seconds: f64| Duration::from_secs_f64(seconds);
        driver::Options {
            clients: usize::from(self.clients),
            warm_up: if is_timed { duration(self.warm_up) } else { Duration::ZERO },
            duration: is_timed.then(|| duration(self.duration)),
            operations: self.operations,
            rate: self.rate,
            tries_max: self.max_tries,
            timeout: if whole { Duration::from_secs(24 * 3600) } else { duration(self.timeout) },
            // A COPY is one request, however long it takes.
            outage: if whole { Duration::MAX } else { duration(self.outage) },
            seed: self.seed,
        }
    }
}

fn seconds(text: &str) -> Result<f64, String> {
    let value: f64 = text.trim_end_matches('s').parse().map_err(|_| "give a number of seconds, as 30 or 0.5")?;
    if (0.0..=1e7).contains(&value) { Ok(value) } else { Err("give between 0 and 10000000 seconds".into()) }
}

fn rate(text: &str) -> Result<f64, String> {
    let value: f64 = text.parse().map_err(|_| "give requests per second, as 5000")?;
    if (0.001..=1e8).contains(&value) { Ok(value) } else { Err("give between 0.001 and 100000000 a second".into()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_command_line_is_sound() {
        Options::command().debug_assert();
        let parse = |line: &str| Options::try_parse_from(line.split(' ').map(String::from));
        let options = parse("loadtest ycsb-a postgresql://h/d --rate 100 -c 3").expect("valid");
        assert_eq!((options.driver().clients, options.driver().rate), (3, Some(100.0)));
        for wrong in ["loadtest ycsb-g x", "loadtest bank x --rate 0", "loadtest bank x -c 0", "loadtest bank x -d -1"]
        {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
        let several = parse("loadtest bank x y z -c 2 --compare v --compare w").expect("valid");
        assert_eq!((several.target.len(), several.compare.len()), (3, 2));
        assert!(several.check_clients(Some(2)).is_ok() && several.check_clients(Some(3)).is_err());
        for flags in ["--rows 1", "--replication multi", "--write-quorum 1", "--replication raft --sync-followers 1"] {
            assert!(parse(&format!("loadtest bank x {flags}")).expect("parses").plan().is_err(), "{flags}");
        }
        assert!(parse("loadtest insert x --replication multi --write-quorum 0").is_err());
    }
}
