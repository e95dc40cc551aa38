//! Generated statements against a node with one core, little memory and a statement timeout. Each must be answered or refused with
//! a SQLSTATE that is not an internal error, the node must stay within its memory, and a second connection must keep getting
//! answers.
//!
//! `DISTDB_GENERATOR_FIRST` is the first seed and `DISTDB_GENERATOR_SEEDS` their number; by default each construct is tried once.
//! The longest wait of the second connection is printed, not asserted, because it depends on the machine.

mod cycles;
mod parsers;
mod statements;

use crate::harness::{Folder, Node};
use postgres::Client;
use statements::{CONSTRUCTS, SETUP, generate};
use std::{
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::{Duration, Instant},
};

const MEMORY_MIB: u64 = 512;
/// What the process may hold beyond `--memory`: its code, stacks and the allocator's waste.
const OVERHEAD_MIB: u64 = 64;
/// Ends a test that would hang. Nothing is measured by it.
const HANG_GUARD: Duration = Duration::from_secs(120);
/// A node that grows beyond this is killed before it takes the machine's memory.
const RUNAWAY_BYTES: u64 = (2 * MEMORY_MIB) << 20;
const WATCH_EVERY: Duration = Duration::from_millis(100);
const PROBE_EVERY: Duration = Duration::from_millis(5);

/// A node and two connections to its only core.
struct Trial {
    node: Node,
    client: Client,
    probe: Client,
    resident_bytes_max: u64,
    hang_guard: Duration,
    _folder: Folder,
}

/// What a statement did that broke no rule.
#[derive(Debug)]
struct Outcome {
    sqlstate: String,
    took: Duration,
    longest_probe: Duration,
}

impl Trial {
    fn new() -> Trial {
        let folder = Folder::new();
        let node = folder.start_with(&["--cores", "1", "--memory", &format!("{MEMORY_MIB}MiB")]).unwrap();
        let (mut client, probe) = (node.connect(), node.connect());
        client.batch_execute(SETUP).unwrap();
        let resident_bytes_max = (MEMORY_MIB + OVERHEAD_MIB) << 20;
        Trial { node, client, probe, resident_bytes_max, hang_guard: HANG_GUARD, _folder: folder }
    }

    /// Runs a statement while the second connection keeps asking. `on_answer` is told how many answers that one has got.
    fn run(&mut self, text: &str, mut on_answer: impl FnMut(u64)) -> Result<Outcome, String> {
        let Trial { node, client, probe, hang_guard, .. } = self;
        let (node, hang_guard, began) = (&*node, *hang_guard, Instant::now());
        let mut longest_probe = Duration::ZERO;
        let answer = thread::scope(|scope| {
            let (_running, ended) = mpsc::channel::<()>();
            scope.spawn(move || {
                while ended.recv_timeout(WATCH_EVERY) == Err(RecvTimeoutError::Timeout) {
                    if began.elapsed() > hang_guard || node.resident_bytes_max() > RUNAWAY_BYTES {
                        return node.signal("-KILL");
                    }
                }
            });
            let prober = thread::current();
            let statement = scope.spawn(move || {
                let answer = client.batch_execute(text);
                prober.unpark();
                answer
            });
            for answers in 1.. {
                let asked = Instant::now();
                probe.batch_execute("SELECT 1").map_err(|error| format!("the second connection failed: {error:?}"))?;
                longest_probe = longest_probe.max(asked.elapsed());
                if statement.is_finished() {
                    break;
                }
                on_answer(answers);
                thread::park_timeout(PROBE_EVERY);
            }
            Ok::<_, String>(statement.join().unwrap())
        })?;
        let took = began.elapsed();
        let sqlstate = match &answer {
            Ok(()) => "00000",
            Err(error) => error.code().ok_or_else(|| format!("the connection failed: {error:?}"))?.code(),
        };
        if sqlstate.starts_with("XX") {
            return Err(format!("an internal error: {answer:?}"));
        }
        self.client.batch_execute("ROLLBACK").map_err(|error| format!("the session is unusable: {error:?}"))?;
        match self.node.resident_bytes_max() {
            bytes if bytes > self.resident_bytes_max => Err(format!("the node took {} MiB", bytes >> 20)),
            _ => Ok(Outcome { sqlstate: sqlstate.to_owned(), took, longest_probe }),
        }
    }
}

fn variable(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap_or_else(|_| panic!("{name} must be a number")))
}

#[test]
fn no_statement_aborts_stalls_or_exhausts_a_node() {
    let first = variable("DISTDB_GENERATOR_FIRST").unwrap_or(0);
    let seeds = variable("DISTDB_GENERATOR_SEEDS").unwrap_or(CONSTRUCTS);
    let with_timeout = || {
        let mut trial = Trial::new();
        trial.client.batch_execute("SET statement_timeout = '250ms'").unwrap();
        trial
    };
    let (mut trial, mut failures) = (with_timeout(), Vec::new());
    for seed in first..first + seeds {
        let statement = generate(seed);
        let failure = match trial.run(&statement.text, |_| {}) {
            Ok(outcome) if outcome.sqlstate == "42601" => "a syntax error in a valid statement".to_owned(),
            Ok(Outcome { sqlstate, took, longest_probe }) => {
                println!(
                    "{seed}: {sqlstate} in {took:.2?}, others waited {longest_probe:.2?}: {}",
                    statement.description
                );
                continue;
            }
            Err(failure) => failure,
        };
        failures.push(format!("seed {seed}: {failure}: {}", statement.description));
        // Peak memory never falls, and the node may be dead.
        trial = with_timeout();
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// These would run for hours. They are cancelled only after the second connection has been answered many times, so the test ends
/// only if they yield and obey the cancel request.
#[test]
fn endless_statements_yield_and_can_be_cancelled() {
    let mut trial = Trial::new();
    for text in [
        "SELECT regexp_count(repeat('a', 10000000), 'a*b|a')",
        "SELECT regexp_count(repeat(b, 1000000), '[row 0-9]*x|.') FROM t",
        "UPDATE t SET b = regexp_replace(repeat('a', 10000000 + a), 'a*b|a', '', 'g') WHERE id = 1",
        "SELECT repeat('a', 10000000) LIKE '%' || repeat('a_', 1000000) || 'b%'",
        "SELECT count(*) FROM generate_series(1, 1000000000000) x, t WHERE x + a < 0",
    ] {
        let cancel = trial.client.cancel_token();
        let cancel_now_and_then = |answers: u64| {
            if answers.is_multiple_of(50) {
                cancel.cancel_query(postgres::NoTls).unwrap();
            }
        };
        assert_eq!(trial.run(text, cancel_now_and_then).expect(text).sqlstate, "57014", "{text}");
    }
}

#[test]
fn a_node_that_exceeds_its_memory_stalls_or_dies_is_caught() {
    let endless = "SELECT count(*) FROM generate_series(1, 1000000000000)";
    let mut trial = Trial { resident_bytes_max: 1 << 20, ..Trial::new() };
    assert!(trial.run("SELECT 1", |_| {}).unwrap_err().starts_with("the node took"));
    let mut trial = Trial { hang_guard: Duration::from_millis(300), ..Trial::new() };
    trial.node.signal("-STOP");
    assert!(trial.run("SELECT 1", |_| {}).unwrap_err().contains("connection failed"));
    let mut trial = Trial { hang_guard: Duration::from_millis(300), ..Trial::new() };
    assert!(trial.run(endless, |_| {}).unwrap_err().contains("connection failed"));
}
