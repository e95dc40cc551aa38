//! The command line of the load tester.

use crate::{
    driver,
    phase::Phase,
    report::{output::Output, sweep::Step},
    script,
    statistics::HISTOGRAMS_S_MAX,
    target::embedded::NodeFlags,
    units,
    workload::{Workload, flags::Flags},
};
use clap::{Args, Parser, Subcommand};
use std::{path::PathBuf, time::Duration};

const EXAMPLES: &str = "\
Examples:
  loadtest point-select postgresql://postgres@127.0.0.1:5433/distdb
  loadtest insert postgresql://postgres@127.0.0.1:5433/distdb --clients 64 --duration 5m
  loadtest ycsb-a postgresql://postgres@127.0.0.1:5433/distdb --rate 5000      open loop
  loadtest bank postgresql://postgres@127.0.0.1:5433/distdb --html bank.html
  loadtest tpcc postgresql://postgres@127.0.0.1:5433/distdb --warehouses 10
  loadtest bulk-load postgresql://postgres@127.0.0.1:5433/distdb --rows 1M --clients 1
  loadtest bank postgresql://postgres@127.0.0.1:{5433,5434,5435}/distdb        three nodes of a cluster
  loadtest kv-get http://127.0.0.1:8000 --compare postgresql://postgres@127.0.0.1:5433/distdb
  loadtest insert postgresql://postgres@127.0.0.1:{5433,5434,5435}/distdb --replication multi --write-quorum 1
  loadtest kv-put 'distdb://127.0.0.1:5000?certs=demo/certs' --replication multi --write-quorum one
  loadtest bank 'postgresql://distdb@db1.example:5433/distdb?sslrootcert=server.crt'
  loadtest kv-get 'https://distdb@db1.example:8000?sslrootcert=server.crt'
  loadtest point-select embedded:/tmp/node --cores 2 --memory 1GiB             shard-local calls
  loadtest insert postgresql://postgres@127.0.0.1:5433/distdb --compare postgresql://postgres@127.0.0.1:5432/postgres

Without a command, the tester loads, runs and cleans. To load once and run many times:
  loadtest load ycsb-b URL --rows 1M
  loadtest run ycsb-b URL --clients 1,4,16,64 --repeat 3 --html sweep.html
  loadtest run ycsb-b URL --max-p99 10ms                                       the highest rate within it
  loadtest run ycsb-b URL --generator 1/2 --json 1.json                        and 2/2 at the same time
  loadtest merge 1.json 2.json
  loadtest clean ycsb-b URL
  loadtest run script URL -f read.sql@9 -f write.sql@1 -D users=1000           scripts in pgbench's format

A distdb:// URL needs a client certificate, which `distdb demo` and `distdb cert client --name client` make.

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

Exit status: 0 nothing was wrong, even if the rate was missed; 1 it could not run; 2 wrong usage; 3 answers or stored data were wrong.";

/// Load tester for distdb and any PostgreSQL server. It verifies what it wrote.
#[derive(Parser)]
#[command(name = "loadtest", version, after_help = EXAMPLES, max_term_width = 110)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true, arg_required_else_help = true)]
pub struct Cli {
    #[command(subcommand)]
    pub command: Option<Command>,
    #[command(flatten)]
    pub subject: Option<Subject>,
    #[command(flatten)]
    pub options: Options,
}

#[derive(Subcommand)]
pub enum Command {
    /// Create and fill the tables of a workload; for scripts, run each file once
    #[command(mut_args = hide_measurement)]
    Load(Box<Invocation>),
    /// Measure and verify a workload on its loaded tables, or run scripts
    #[command(after_help = EXAMPLES)]
    Run(Box<Invocation>),
    /// Drop the tables of a workload; for scripts, run each file once
    #[command(mut_args = hide_measurement)]
    Clean(Box<Invocation>),
    /// Add up the results of the generators of one run
    Merge {
        /// What each generator saved with --json
        #[arg(required = true, value_name = "FILE")]
        files: Vec<PathBuf>,
        /// Merge even if generators are missing
        #[arg(long)]
        partial: bool,
        #[command(flatten)]
        output: Output,
    },
    /// Compare saved runs or sweeps with the first of them
    Compare {
        /// Results saved with --json
        #[arg(required = true, num_args = 2.., value_name = "FILE")]
        files: Vec<PathBuf>,
        #[command(flatten)]
        output: Output,
    },
}

const MEASUREMENT: &str = "Measurement";

fn hide_measurement(argument: clap::Arg) -> clap::Arg {
    if matches!(argument.get_help_heading(), Some(MEASUREMENT | "Reports")) { argument.hide(true) } else { argument }
}

#[derive(Args)]
pub struct Invocation {
    #[command(flatten)]
    pub subject: Subject,
    #[command(flatten)]
    pub options: Options,
}

#[derive(Args)]
pub struct Subject {
    /// What to do
    #[arg(value_enum)]
    pub workload: Workload,
    /// postgresql://user@host:port/database, http://host:port or https://host:port, once for each node of a cluster;
    /// distdb://host:port?certs=DIR&name=CLIENT for the driver; embedded:FOLDER; etcd://host:port
    #[arg(required = true, value_name = "URL")]
    pub target: Vec<String>,
}

#[derive(Args)]
pub struct Options {
    /// Run the same on this target afterwards and print the ratios; once for each node
    #[arg(long, value_name = "URL")]
    pub compare: Vec<String>,
    /// Clients (connections); a list such as 1,4,16 is a sweep
    #[arg(long, short, default_value = "16", value_delimiter = ',', value_parser = units::clients)]
    clients: Vec<usize>,
    /// Threads of the load tester [default: one, or two from four cores on]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub threads: Option<u16>,
    /// Time to measure: seconds, or as 500ms, 5m or 1h [default: 30]
    #[arg(long, help_heading = MEASUREMENT, short, value_parser = units::seconds)]
    duration: Option<f64>,
    /// Time to run before the measurement [default: 5]
    #[arg(long, help_heading = MEASUREMENT, value_parser = units::seconds)]
    warm_up: Option<f64>,
    /// Make exactly so many requests over all clients, without a warm-up, instead of running for a time
    #[arg(long, help_heading = MEASUREMENT, value_name = "N", conflicts_with_all = ["duration", "warm_up"], value_parser = units::positive_count)]
    operations: Option<u64>,
    /// Open loop: requests per second over all clients; a list such as 1k,2k,5k is a sweep
    #[arg(long, help_heading = MEASUREMENT, value_delimiter = ',', value_parser = units::rate)]
    rate: Vec<f64>,
    /// Search for the highest rate, up to --rate if given, whose p99 response latency is within this, as 10ms
    #[arg(long, help_heading = MEASUREMENT, value_name = "LATENCY", conflicts_with_all = ["operations", "compare"], value_parser = units::latency)]
    pub max_p99: Option<f64>,
    /// Run each step so many times, and report the median and the range
    #[arg(long, help_heading = MEASUREMENT, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=100))]
    pub repeat: u16,
    /// Tries of a request that fails with a SQLSTATE of class 40
    #[arg(long, help_heading = MEASUREMENT, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=1000))]
    max_tries: u32,
    /// Time after which an answer counts as unknown [default: 30]
    #[arg(long, help_heading = MEASUREMENT, value_parser = units::seconds)]
    timeout: Option<f64>,
    /// Time with a request due and no answer that counts as an outage [default: 0.25; none for bulk-load]
    #[arg(long, help_heading = MEASUREMENT, value_parser = units::seconds)]
    outage: Option<f64>,
    /// Do not ask for CPU times, which would disturb a count of the server's instructions
    #[arg(long, hide = true)]
    no_cpu_time: bool,
    #[command(flatten, next_help_heading = "Workload")]
    pub flags: Flags,
    #[command(flatten)]
    pub scripts: script::Flags,
    #[command(flatten)]
    pub node: NodeFlags,
    #[command(flatten)]
    pub output: Output,
}

impl Options {
    /// Says what does not fit together.
    pub fn check(&self, phase: Phase, Subject { workload, target }: &Subject) -> Result<(), String> {
        self.flags.check_phase(phase)?;
        let (measures, nodes) = (matches!(phase, Phase::All | Phase::Run), target.len().max(self.compare.len()));
        let mut is_generator = false;
        for &clients in &self.clients {
            is_generator = self.flags.plan(*workload, clients)?.generator.is_some();
            // A node that is no client's home would seem to be down.
            if measures && clients < nodes {
                return Err(format!("--clients: {nodes} nodes need as many clients at least"));
            }
        }
        let (is_bulk, is_search) = (*workload == Workload::BulkLoad, self.max_p99.is_some());
        let asks_for_figures =
            self.is_sweep() || !self.rate.is_empty() || self.operations.is_some() || self.output != Output::default();
        let has_embedded = target.iter().chain(&self.compare).any(|url| url.starts_with("embedded:"));
        let conflicts = [
            (
                !has_embedded && self.node != NodeFlags::default(),
                "--cores, --memory and --cpus are for an embedded: target",
            ),
            (is_bulk && self.operations.is_some(), "bulk-load runs until --rows are loaded, and takes no --operations"),
            (
                *workload != Workload::Script && self.scripts != script::Flags::default(),
                "-f, -D, -s and -M are for the workload script",
            ),
            (!measures && asks_for_figures, "load and clean measure nothing: give rates, sweeps and reports to run"),
            (self.clients.len() > 1 && self.rate.len() > 1, "sweep over either --clients or --rate"),
            (is_search && self.steps().len() > 1, "--max-p99 takes one number of --clients, and at most one --rate"),
            (
                is_search && (is_bulk || self.duration == Some(0.0)),
                "--max-p99 needs a workload that runs for a --duration",
            ),
            (
                is_generator && (self.is_sweep() || !self.compare.is_empty()),
                "generators do not wait for each other, so --generator takes no list, --repeat, --max-p99 or --compare",
            ),
            (
                self.output.hdr_log.is_some() && self.duration.is_some_and(|seconds| seconds >= HISTOGRAMS_S_MAX),
                "--hdr-log needs a --duration below 25h",
            ),
        ];
        match conflicts.iter().find(|(applies, _)| *applies) {
            Some((_, message)) => Err(message.to_string()),
            None => self.output.check(&self.scripts.paths()),
        }
    }

    /// The given flags that have no effect. Scripts for earlier releases may have them, so they are not refused.
    pub fn without_effect(&self, phase: Phase, workload: Workload) -> Vec<&'static str> {
        let (measures, is_bulk) = (matches!(phase, Phase::All | Phase::Run), workload == Workload::BulkLoad);
        let is_timed = measures && !is_bulk;
        let own = [
            (self.duration.is_some() && !is_timed, "--duration"),
            (self.warm_up.is_some() && !is_timed, "--warm-up"),
            (self.timeout.is_some() && is_bulk, "--timeout"),
            (self.outage.is_some() && !measures, "--outage"),
        ];
        let all = own.into_iter().chain(self.flags.without_effect(workload));
        all.filter_map(|(applies, flag)| applies.then_some(flag)).collect()
    }

    /// At least one.
    pub fn steps(&self) -> Vec<Step> {
        let rates = || self.rate.iter().copied().map(Some).chain(self.rate.is_empty().then_some(None));
        self.clients.iter().flat_map(|&clients| rates().map(move |rate| Step { clients, rate })).collect()
    }

    /// Whether the report covers several runs.
    pub fn is_sweep(&self) -> bool {
        self.steps().len() > 1 || self.repeat > 1 || self.max_p99.is_some()
    }

    pub fn driver(&self, workload: Workload, step: Step) -> driver::Options {
        let whole = workload == Workload::BulkLoad;
        let is_timed = !whole && self.operations.is_none();
        let duration = |seconds: f64| Duration::from_secs_f64(seconds);
        driver::Options {
            clients: step.clients,
            warm_up: if is_timed { duration(self.warm_up.unwrap_or(5.0)) } else { Duration::ZERO },
            duration: is_timed.then(|| duration(self.duration.unwrap_or(30.0))),
            operations: self.operations,
            rate: step.rate,
            tries_max: self.max_tries,
            timeout: if whole { Duration::from_secs(24 * 3600) } else { duration(self.timeout.unwrap_or(30.0)) },
            // A COPY is one request, so only the user can say how long is too long.
            outage: self.outage.map_or(if whole { Duration::MAX } else { duration(0.25) }, duration),
            seed: self.flags.seed(),
            measures_cpu: !self.no_cpu_time,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    fn parse(line: &str) -> Result<Cli, clap::Error> {
        Cli::try_parse_from(["loadtest"].into_iter().chain(line.split(' ')))
    }

    #[test]
    fn the_command_line_is_sound() {
        Cli::command().debug_assert();
        let options = parse("-c 3 ycsb-a postgresql://h/d --rate 100,2k -d 5m").expect("valid").options;
        let driver = options.driver(Workload::YcsbA, options.steps()[1]);
        assert_eq!((driver.clients, driver.rate, driver.duration), (3, Some(2000.0), Some(Duration::from_secs(300))));
        assert!(matches!(parse("run script x -f a@2").expect("valid").command, Some(Command::Run(_))));
        for wrong in [
            "ycsb-g x",
            "bank",
            "-c 2",
            "run bank",
            "compare a",
            "bank x --rate 0",
            "bank x -c 0",
            "bank x -d -1",
            "insert x --replication multi --write-quorum 0",
        ] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn flags_without_effect_are_named() {
        for (phase, line, expected) in [
            (Phase::All, "bulk-load x -d 1 --timeout 1 --outage 1 --copy-rows 5", "--duration --timeout"),
            (Phase::Load, "ycsb-e x --warm-up 1 --outage 1 --scan-rows 5", "--warm-up --outage"),
            (Phase::Run, "bank x -d 1 --scan-rows 5 --copy-rows 5", "--scan-rows --copy-rows"),
            (Phase::Run, "scan-aggregate x --value-bytes 5 --distribution latest", "--value-bytes --distribution"),
            (Phase::Run, "insert x --distribution latest", "--distribution"),
            (Phase::Run, "insert x --distribution latest --read-ratio 0.5 --value-bytes 5", ""),
        ] {
            let cli = parse(line).expect("parses");
            let workload = cli.subject.expect("a workload").workload;
            assert_eq!(cli.options.without_effect(phase, workload).join(" "), expected, "{line}");
        }
    }

    #[test]
    fn flags_that_do_not_fit_are_refused() {
        let check = |phase, flags: &str| {
            let cli = parse(&format!("bank x {flags}")).expect("parses");
            cli.options.check(phase, &cli.subject.expect("a workload"))
        };
        assert_eq!(check(Phase::All, "y -c 2,4 --compare v --compare w"), Ok(()));
        for flags in [
            "y z -c 4,2",
            "--rows 1",
            "--replication multi",
            "--write-quorum 1",
            "--replication raft --sync-followers 1",
            "-f a",
            "--cores 1",
            "-c 1,2 --rate 1,2",
            "-c 1,2 --max-p99 1ms",
        ] {
            assert!(check(Phase::All, flags).is_err(), "{flags}");
        }
        assert!(check(Phase::Run, "--generator 1/2 --repeat 2").is_err() && check(Phase::Load, "--json -").is_err());
    }
}
