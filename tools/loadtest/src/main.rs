//! The load tester: drives distdb or any PostgreSQL server, measures, and verifies what it wrote.
//!
//! Layers, each using those below: this file → [`runner`] → [`options`], [`phase`], [`search`] → [`report`] → [`driver`] and
//! [`verify`] → [`workload`], [`script`], [`cluster`], [`target`], [`tpcc`], [`ledger`], [`statistics`], [`usage`], [`outages`] →
//! [`operation`], [`content`], [`keys`], [`replication`], [`units`]. It uses tokio, which the server may not: a tester should not
//! share the machinery it tests.
//!
//! Start at [`Runner::perform`] and [`phase::perform`].

mod cluster;
mod content;
mod driver;
mod keys;
mod lease;
mod ledger;
mod operation;
mod options;
mod outages;
mod phase;
mod progress;
mod replication;
mod report;
mod runner;
mod script;
mod search;
mod statistics;
mod tally;
mod target;
#[cfg(test)]
mod tests;
mod tpcc;
mod units;
mod usage;
mod verify;
mod workload;

use clap::Parser;
use options::{Cli, Command, Options, Subject};
use phase::Phase;
use report::{
    Report,
    compare::Comparison,
    merge::merge,
    output::{Document, Output, Saved},
    sweep::Sweep,
};
use runner::Runner;
use std::{
    path::PathBuf,
    process::ExitCode,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

/// As the node: what the load tester takes of a machine, its targets lack.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const EXIT_FAILED: u8 = 1;
const EXIT_WRONG: u8 = 3;

fn main() -> ExitCode {
    match dispatch(Cli::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(EXIT_WRONG),
        Err(message) => {
            progress::note(&format!("error: {message}"));
            ExitCode::from(EXIT_FAILED)
        }
    }
}

/// Tells whether all answers and stored rows were right.
fn dispatch(cli: Cli) -> Result<bool, String> {
    let (phase, subject, options) = match cli.command {
        None => (Phase::All, cli.subject.ok_or("give a workload and a URL")?, cli.options),
        Some(Command::Load(it)) => (Phase::Load, it.subject, it.options),
        Some(Command::Run(it)) => (Phase::Run, it.subject, it.options),
        Some(Command::Clean(it)) => (Phase::Clean, it.subject, it.options),
        Some(Command::Merge { files, partial, output }) => {
            return conclude(&output, &merge(&read(&files, &output)?, partial)?);
        }
        Some(Command::Compare { files, output }) => return conclude(&output, &Comparison::new(read(&files, &output)?)),
    };
    let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get());
    let threads = options.threads.map_or(if cores >= 4 { 2 } else { 1 }, usize::from);
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(threads).enable_all().build();
    runtime.map_err(|cause| format!("cannot start: {cause}"))?.block_on(run(phase, &subject, &options))
}

fn read(files: &[PathBuf], output: &Output) -> Result<Vec<Saved>, String> {
    output.check(files)?;
    files.iter().map(|path| Saved::read(path)).collect()
}

async fn run(phase: Phase, subject: &Subject, options: &Options) -> Result<bool, String> {
    let stop = Arc::new(AtomicBool::new(false));
    let mut runner = Runner::new(phase, subject, options, stop.clone()).await?;
    tokio::spawn(stop_on_interrupt(stop));
    let outcome = runner.perform().await;
    if runner.runs.is_empty() {
        return outcome.map(|()| true);
    } else if !options.is_sweep() {
        return conclude(&options.output, &runner.runs[0]);
    }
    let cut_short = outcome.as_ref().err().map(String::as_str).or(runner.is_interrupted().then_some("interrupted"));
    let sweep = Sweep::new(runner.runs, runner.finding, cut_short);
    let is_right = conclude(&options.output, &sweep)?;
    if is_right && cut_short.is_none() && sweep.search.is_some_and(|search| search.highest_rate.is_none()) {
        return Err("no rate was sustained within --max-p99".into());
    }
    outcome.map(|()| is_right)
}

fn conclude(output: &Output, document: &impl Document) -> Result<bool, String> {
    output.publish(document)?;
    let is_right = document.runs().iter().all(Report::is_right);
    if is_right && document.runs().iter().any(Report::is_barren) {
        return Err("no request was answered".into());
    }
    Ok(is_right)
}

/// The first Ctrl-C ends the run, the second one the process.
async fn stop_on_interrupt(stop: Arc<AtomicBool>) {
    while tokio::signal::ctrl_c().await.is_ok() {
        if stop.swap(true, Ordering::Relaxed) {
            std::process::exit(130);
        }
        progress::note("\nending early; press Ctrl-C again to quit at once");
    }
}
