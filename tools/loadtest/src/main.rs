//! The load tester: drives distdb or any PostgreSQL server, measures, and verifies what it wrote.
//!
//! Layers, each using those below: [`options`] → this file → [`report`] → [`driver`] and [`verify`] → [`workload`],
//! [`cluster`], [`target`], [`tpcc`], [`ledger`], [`statistics`], [`outages`] → [`operation`], [`content`], [`keys`], [`replication`]. It uses tokio, which the server may not:
//! a tester should not share the machinery it tests.
//!
//! Start at [`run_target`].

mod cluster;
mod content;
mod driver;
mod keys;
mod ledger;
mod operation;
mod options;
mod outages;
mod progress;
mod replication;
mod report;
mod statistics;
mod target;
#[cfg(test)]
mod tests;
mod tpcc;
mod verify;
mod workload;

use clap::Parser;
use cluster::Cluster;
use operation::Failure;
use options::Options;
use progress::Progress;
use report::{Report, TargetReport};
use std::{
    fs::OpenOptions,
    io::{ErrorKind, Write},
    path::Path,
    process::ExitCode,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Instant,
};

/// As the node: what the load tester takes of a machine, its targets lack.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const EXIT_FAILED: u8 = 1;
const EXIT_WRONG: u8 = 3;

fn main() -> ExitCode {
    let options = Options::parse();
    let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get());
    let threads = options.threads.map_or(if cores >= 4 { 2 } else { 1 }, usize::from);
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(threads).enable_all().build();
    let result = match runtime {
        Ok(runtime) => runtime.block_on(run(&options)),
        Err(cause) => Err(format!("cannot start: {cause}")),
    };
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(EXIT_WRONG),
        Err(message) => {
            progress::note(&format!("error: {message}"));
            ExitCode::from(EXIT_FAILED)
        }
    }
}

/// Everything; tells whether all was right.
async fn run(options: &Options) -> Result<bool, String> {
    options.plan()?; // complain before anything is touched
    for path in options.json.iter().filter(|path| !is_stdout(path)).chain(&options.html) {
        check_writable(path)?;
    }
    let mut clusters = vec![Cluster::parse(&options.target)?];
    if !options.compare.is_empty() {
        clusters.push(Cluster::parse(&options.compare)?);
    }
    options.check_clients(clusters.iter().map(Cluster::len).max())?;
    let stop = Arc::new(AtomicBool::new(false));
    tokio::spawn(stop_on_interrupt(stop.clone()));
    let mut reports = Vec::new();
    for cluster in clusters {
        if reports.is_empty() || !stop.load(Ordering::Relaxed) {
            let (name, cluster) = (cluster.name(), Arc::new(cluster));
            let report = run_target(options, &cluster, &stop).await;
            reports.push(report.map_err(|failure| format!("{name}: {failure}"))?);
        }
    }
    let report = Report::new(&options.plan()?, &options.driver(), reports);
    publish(options, &report)?;
    if report.is_right() && report.is_barren() {
        return Err("no request was answered".into());
    }
    Ok(report.is_right())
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

/// Sets up, runs, verifies and cleans up.
async fn run_target(
    options: &Options,
    cluster: &Arc<Cluster>,
    stop: &Arc<AtomicBool>,
) -> Result<TargetReport, Failure> {
    let plan = Arc::new(options.plan().map_err(|message| Failure::new("options", message))?);
    let driver = options.driver();
    let mut progress = Progress::new(driver.duration.map(|duration| duration.as_secs_f64()));
    let name = cluster.name();
    let version = cluster.any(async |target| target.version().await).await?;
    let unit = plan.workload.unit();
    progress.say(&format!("{name}: setting up {} {unit}", plan.workload.loaded_before(plan.rows)));
    let begin = Instant::now();
    let rows = plan.rows;
    let whisper = |loaded: u64| progress.whisper(format!("{name}: {loaded} of {rows} {unit} loaded"));
    cluster.any(async |target| target.set_up(&plan, &whisper).await).await?;
    if let Some(statement) = plan.replication.before_run(plan.written_table()) {
        cluster.any(async |target| target.sql(&statement).await).await?;
    }
    if plan.replication.may_diverge() {
        cluster.any(async |target| target::divergent::clear(target, &plan).await).await?;
    }
    let set_up_s = begin.elapsed().as_secs_f64();
    progress.say(&format!("{name}: starting the clients"));
    let outcomes =
        driver::run(&plan, cluster, &driver, stop, &mut |interval, statistics| progress.show(interval, statistics))
            .await?;
    let verifications = if options.no_verify {
        Vec::new()
    } else {
        progress.say(&format!("{name}: reading back what was written"));
        verify::verify(&plan, cluster, &outcomes.ledger).await
    };
    // What is wrong stays there to be looked at.
    let right = verifications.iter().all(verify::Verification::passed) && outcomes.wrong.0 == 0;
    if right && !options.keep {
        cluster.any(async |target| target.clean_up(&plan).await).await?;
    }
    progress.finish();
    Ok(TargetReport::new(cluster, version, set_up_s, outcomes, verifications))
}

/// Writes and prints the reports. One that fails does not keep the others from being written.
fn publish(options: &Options, report: &Report) -> Result<(), String> {
    let json = serde_json::to_string_pretty(report).map_err(|cause| cause.to_string())? + "\n";
    let json_file = options.json.as_deref().filter(|path| !is_stdout(path));
    let outcomes = [
        json_file.map_or(Ok(()), |path| write_file(path, &json)),
        options.html.as_deref().map_or(Ok(()), |path| write_file(path, &report::html::render(report))),
        match options.json.as_deref().is_some_and(is_stdout) {
            true => print(&json),
            false => print(&format!("{}\n", report::text::render(report).trim())),
        },
    ];
    outcomes.into_iter().collect()
}

fn is_stdout(path: &Path) -> bool {
    path == Path::new("-")
}

/// A reader that has gone, as after `| head`, is no error.
fn print(text: &str) -> Result<(), String> {
    match std::io::stdout().write_all(text.as_bytes()) {
        Err(cause) if cause.kind() != ErrorKind::BrokenPipe => Err(format!("cannot write to standard output: {cause}")),
        _ => Ok(()),
    }
}

/// Fails before the run if its report could not be saved. Leaves the file as it was.
fn check_writable(path: &Path) -> Result<(), String> {
    let checked = match std::fs::metadata(path) {
        // Opening and closing a named pipe would end its reader.
        Ok(metadata) if !metadata.is_file() && !metadata.is_dir() => Ok(()),
        Ok(_) => OpenOptions::new().append(true).open(path).map(drop),
        Err(_) if path.is_symlink() => Ok(()),
        Err(_) => std::fs::File::create_new(path).and_then(|_| std::fs::remove_file(path)),
    };
    checked.map_err(|cause| format!("cannot write {}: {cause}", path.display()))
}

fn write_file(path: &Path, text: &str) -> Result<(), String> {
    std::fs::write(path, text).map_err(|cause| format!("cannot write {}: {cause}", path.display()))
}
