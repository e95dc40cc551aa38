//! A whole run: every workload on every engine, each in a process of its own, one after the other.

use crate::{
    Result,
    engines::Name,
    options::Options,
    outcome::Outcome,
    ratios::{self, Ratio},
    report, requests, system,
    trial::Trial,
    workload::{Memory, Workload},
};
use indicatif::{ProgressBar, ProgressStyle};
use serde::Serialize;
use std::{
    env, fs,
    io::Read,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    thread,
    time::Duration,
};

/// Between two looks at a process; so often the page cache is emptied of what lies in it in spite of its engine.
const BETWEEN_LOOKS: Duration = Duration::from_millis(20);

/// What is stored.
#[derive(Serialize)]
struct Stored<'a> {
    records: u32,
    value_bytes: usize,
    cores: usize,
    outcomes: &'a [Outcome],
    ratios: &'a [Ratio],
}

/// Runs, prints and stores. Gives false if an engine gave wrong answers.
pub fn run(options: &Options) -> Result<bool> {
    // A folder of its own, so that nothing is removed that somebody else has made.
    let folder = options.folder.join("distdb-compare");
    fs::create_dir_all(&folder)?;
    let folder = folder.canonicalize()?;
    let ran = run_in(options, &folder);
    fs::remove_dir_all(&folder)?;
    ran
}

fn run_in(options: &Options, folder: &Path) -> Result<bool> {
    let (workloads, runs) = (options.workloads(), options.runs());
    let mut trials: Vec<Trial> = options.engines.iter().map(|engine| first(options, folder, *engine)).collect();
    let progress = ProgressBar::new((runs.len() * trials.len()) as u64);
    progress
        .set_style(ProgressStyle::with_template("{spinner} {pos}/{len} {msg}  {elapsed_precise}, about {eta} left")?);
    progress.enable_steady_tick(Duration::from_millis(200));
    let (mut outcomes, mut kinds) = (Vec::new(), Vec::new());
    for workload in &workloads {
        if !kinds.contains(&workload.memory) {
            kinds.push(workload.memory);
            let settings = report::settings(&trials[0].settings(workload));
            progress.suspend(|| println!("{:?}: {settings}", workload.memory));
        }
    }
    progress.suspend(|| print!("\n{}", report::HEAD));
    for workload in &runs {
        for trial in &mut trials {
            progress.set_message(format!("{} on {}", workload.name, trial.engine));
            if workload.memory != Memory::Cold || trial.engine.has_cache() {
                let outcome = run_apart(trial, workload)?;
                progress.suspend(|| println!("{}", report::line(&outcome)));
                outcomes.push(outcome);
            }
            progress.inc(1);
        }
    }
    progress.finish_and_clear();
    let ratios: Vec<Ratio> = workloads.iter().flat_map(|workload| ratios::of(workload, &medians(&outcomes))).collect();
    if !ratios.is_empty() {
        print!("\n{}", report::ratios(&ratios));
    }
    if let Some(file) = &options.json {
        let Options { records, value_bytes, cores, .. } = *options;
        let stored = Stored { records, value_bytes, cores, outcomes: &outcomes, ratios: &ratios };
        fs::write(file, serde_json::to_string_pretty(&stored)?)?;
    }
    Ok(outcomes.iter().all(|outcome| outcome.wrong == 0))
}

/// For each workload and engine, the turn with the median speed.
fn medians(outcomes: &[Outcome]) -> Vec<Outcome> {
    let mut sorted = outcomes.to_vec();
    sorted.sort_by(|left, right| {
        let by_speed = left.operations_per_second.total_cmp(&right.operations_per_second);
        (&left.workload, left.engine).cmp(&(&right.workload, right.engine)).then(by_speed)
    });
    let turns = sorted.chunk_by(|left, right| left.workload == right.workload && left.engine == right.engine);
    turns.map(|turns| turns[turns.len() / 2].clone()).collect()
}

/// What an engine begins with.
fn first(options: &Options, folder: &Path, engine: Name) -> Trial {
    Trial {
        engine,
        workload: String::new(),
        folder: folder.join(engine.to_string()),
        cores: options.cores,
        records: options.records,
        added: 0,
        new: options.records,
        value_bytes: options.value_bytes,
        seconds: options.seconds,
    }
}

/// Runs a workload in a process of its own, and notes what it leaves for the next.
fn run_apart(trial: &mut Trial, workload: &Workload) -> Result<Outcome> {
    trial.workload = workload.name.into();
    let program: PathBuf = env::current_exe()?;
    let mut process = Command::new(program)
        .args(["--trial", &serde_json::to_string(&trial)?])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()?;
    let is_evicted = workload.memory == Memory::Cold && !trial.engine.has_direct_io();
    let ended = wait(&mut process, is_evicted.then_some(&trial.folder))?;
    let mut answer = String::new();
    process.stdout.take().ok_or("its output was taken")?.read_to_string(&mut answer)?;
    if !ended {
        return Err(format!("{} failed in {}", trial.engine, workload.name).into());
    }
    let outcome: Outcome = serde_json::from_str(&answer)?;
    if outcome.added > 0 {
        trial.added += outcome.added;
        trial.new += requests::NEW_ROWS;
    }
    Ok(outcome)
}

/// Waits for the end of a process and tells whether it was a good one. Its output must fit into a pipe, which an outcome does.
fn wait(process: &mut Child, evicted: Option<&PathBuf>) -> Result<bool> {
    let Some(folder) = evicted else { return Ok(process.wait()?.success()) };
    loop {
        if let Some(status) = process.try_wait()? {
            return Ok(status.success());
        }
        system::drop_cached(folder);
        thread::sleep(BETWEEN_LOOKS);
    }
}
