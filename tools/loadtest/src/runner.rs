//! Performs the runs that a command line asks for: one, or those of a sweep, a search or repeats.

use crate::{
    cluster::Cluster,
    driver,
    operation::{Effect, Failure, Operation},
    options::{Options, Subject},
    phase::{self, Phase},
    progress::{self, Progress},
    report::{
        Report, TargetReport,
        sweep::{Finding, Point, Step, repeats},
    },
    script::{self, Protocol, Scripts},
    search::{Search, rounded},
    target::{Target, postgres::Postgres},
    workload::{Plan, Workload},
};
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

/// A search tries no rate at which a run has fewer requests: they would have no 99th percentile.
const SEARCH_REQUESTS_MIN: f64 = 100.0;

pub struct Runner<'a> {
    phase: Phase,
    workload: Workload,
    options: &'a Options,
    clusters: Vec<Arc<Cluster>>,
    /// For each cluster, as the clients' variables belong to one. Empty for other workloads.
    scripts: Vec<Arc<Scripts>>,
    stop: Arc<AtomicBool>,
    pub runs: Vec<Report>,
    pub finding: Option<Finding>,
}

impl<'a> Runner<'a> {
    /// Checks all that can be checked before any load.
    pub async fn new(
        phase: Phase,
        subject: &Subject,
        options: &'a Options,
        stop: Arc<AtomicBool>,
    ) -> Result<Runner<'a>, String> {
        let (workload, step) = (subject.workload, options.steps()[0]);
        options.check(phase, subject)?;
        for flag in options.without_effect(phase, workload) {
            progress::note(&format!("warning: {flag} has no effect in this command for {}", workload.name()));
        }
        let (mut clusters, mut scripts) = (Vec::new(), Vec::new());
        for urls in [&subject.target, &options.compare].into_iter().filter(|urls| !urls.is_empty()) {
            clusters.push(Arc::new(Cluster::parse(urls, &options.node)?));
        }
        let plan = options.flags.plan(workload, step.clients)?;
        clusters.iter().flat_map(|cluster| cluster.targets()).try_for_each(|target| target.check(&plan))?;
        for cluster in clusters.iter().filter(|_| workload == Workload::Script) {
            let is_once = matches!(phase, Phase::Load | Phase::Clean);
            let generator = plan.generator.map_or(0, |(number, _)| number as usize - 1);
            let protocol = if is_once { Protocol::Simple } else { Protocol::Prepared };
            let read = Scripts::read(&options.scripts, protocol, options.flags.seed(), generator * step.clients)?;
            let (server, timeout) = (script_server(cluster).await?, options.driver(workload, step).timeout);
            let name = if clusters.len() > 1 { format!("{}: ", cluster.name()) } else { String::new() };
            script::check::check(&read, server, timeout, is_once).await.map_err(|failure| name + &failure.message)?;
            scripts.push(Arc::new(read));
        }
        Ok(Runner { phase, workload, options, clusters, scripts, stop, runs: Vec::new(), finding: None })
    }

    /// After an error, `runs` has those that were finished.
    pub async fn perform(&mut self) -> Result<(), String> {
        if matches!(self.phase, Phase::Load | Phase::Clean) && self.workload == Workload::Script {
            return self.scripts_once().await;
        }
        let steps = self.options.steps();
        if let Some(max_p99_ms) = self.options.max_p99 {
            return self.search(steps[0], max_p99_ms).await;
        }
        // Repeats take turns, so that a drift of the machine affects all steps alike.
        for step in steps.repeat(self.options.repeat.into()) {
            self.run(step).await?;
            if self.must_end() {
                break;
            }
        }
        Ok(())
    }

    pub fn is_interrupted(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    /// A further run would overwrite the evidence of a failed one.
    fn must_end(&self) -> bool {
        self.is_interrupted() || self.runs.last().is_some_and(|run| !run.is_right() || run.is_barren())
    }

    async fn search(&mut self, start: Step, max_p99_ms: f64) -> Result<(), String> {
        let duration = self.options.driver(self.workload, start).duration.unwrap_or_default();
        let floor = SEARCH_REQUESTS_MIN / duration.as_secs_f64();
        let mut search = match start.rate {
            Some(rate) => Search::new(rate, floor, rate),
            None => {
                self.run(start).await?;
                Search::new(rounded(self.runs[0].targets[0].operations_per_s.max(1.0)), floor, f64::MAX)
            }
        };
        while let Some(rate) = search.next().filter(|_| !self.must_end()) {
            let (step, mut is_sustained) = (Step { rate: Some(rate), ..start }, true);
            for _ in 0..self.options.repeat {
                self.run(step).await?;
                if self.must_end() {
                    return Ok(());
                }
                is_sustained = Point::new(step, &repeats(&self.runs, 0, step)).sustains(max_p99_ms);
                if !is_sustained {
                    break;
                }
            }
            search.record(rate, is_sustained);
            self.finding = Some(Finding {
                max_p99_ms,
                highest_rate: search.highest_sustained,
                lowest_failing_rate: search.lowest_failing,
            });
        }
        Ok(())
    }

    /// One phase on each target in turn.
    async fn run(&mut self, step: Step) -> Result<(), String> {
        let (flags, mut driver) = (&self.options.flags, self.options.driver(self.workload, step));
        // With the same choices, a repeat would find its rows cached, or insert a script's keys again.
        driver.seed = driver.seed.wrapping_add((self.runs.len() as u64) << 32);
        if self.options.is_sweep() {
            let count = self.options.steps().len() * usize::from(self.options.repeat);
            let of = if self.options.max_p99.is_some() { "the search".into() } else { count.to_string() };
            progress::note(&format!("run {} of {of}: {step}", self.runs.len() + 1));
        }
        let (mut plans, mut targets) = (Vec::new(), Vec::new());
        for (index, cluster) in
            self.clusters.iter().enumerate().filter(|(index, _)| *index == 0 || !self.is_interrupted())
        {
            let mut plan = flags.plan(self.workload, step.clients)?;
            plan.scripts = self.scripts.get(index).cloned();
            let mut plan = Arc::new(plan);
            let outcome = match self.workload {
                Workload::Script => run_scripts(&plan, cluster, &driver, &self.stop).await.map(Some),
                _ => phase::perform(self.phase, flags, &mut plan, cluster, &driver, &self.stop).await,
            };
            if outcome.is_err() && self.is_interrupted() && !targets.is_empty() {
                break;
            }
            targets.extend(outcome.map_err(|failure| format!("{}: {failure}", cluster.name()))?);
            plans.push(plan);
        }
        if targets.is_empty() {
            return Ok(());
        }
        let mut report = Report::new(&plans[0], &driver, targets);
        let shape = |plan: &Plan| (plan.rows, plan.content.value_bytes, plan.settings());
        if plans.iter().any(|plan| shape(plan) != shape(&plans[0])) {
            report
                .notes
                .push("the targets were loaded with different sizes or options; those of the first are shown".into());
        }
        for target in report.targets.iter().filter(|_| self.options.is_sweep()) {
            let Point { operations_per_s, p99_ms, .. } = Point::new(step, &[target]);
            progress::note(&format!("{}: {operations_per_s} op/s, p99 {p99_ms} ms", target.target));
        }
        self.runs.push(report);
        Ok(())
    }

    /// `load script` and `clean script`.
    async fn scripts_once(&self) -> Result<(), String> {
        for (cluster, scripts) in self.clusters.iter().zip(&self.scripts) {
            let failed = |failure: Failure| {
                let doubt = if failure.effect == Effect::Unknown { "; its outcome is unknown" } else { "" };
                format!("{}: {failure}{doubt}", cluster.name())
            };
            let mut session =
                script::Session::connect(script_server(cluster).await?, scripts.clone()).await.map_err(failed)?;
            for (call, name) in scripts.each_once(self.options.flags.seed()).zip(scripts.names()) {
                if self.is_interrupted() {
                    return Err(format!("interrupted before {name}"));
                }
                let progress = Progress::new(None);
                progress.whisper(format!("{}: running {name}", cluster.name()));
                session.execute(&Operation::Script(call)).await.map_err(failed)?;
                progress.finish();
                progress::note(&format!("{}: ran {name} once", cluster.name()));
            }
        }
        Ok(())
    }
}

/// The first node that answers.
async fn script_server(cluster: &Cluster) -> Result<&Postgres, String> {
    let mut found = Err(String::new());
    for target in cluster.targets() {
        let Target::Postgres(postgres) = target else { return Err("scripts need postgresql:// targets".into()) };
        if found.is_err() {
            found = target.version().await.map(|_| postgres).map_err(|failure| format!("{}: {failure}", target.name()));
        }
    }
    found
}

/// The tables of scripts are the user's, so there is nothing to set up, verify or drop.
async fn run_scripts(
    plan: &Arc<Plan>,
    cluster: &Arc<Cluster>,
    options: &driver::Options,
    stop: &Arc<AtomicBool>,
) -> Result<TargetReport, Failure> {
    let version = cluster.any(async |target| target.version().await).await?;
    let mut progress = Progress::new(options.duration.map(|duration| duration.as_secs_f64()));
    progress.say(&format!("{}: starting the clients", cluster.name()));
    let outcomes =
        driver::run(plan, cluster, options, stop, &mut |interval, statistics| progress.show(interval, statistics))
            .await?;
    progress.finish();
    Ok(TargetReport::new(cluster, version, 0.0, outcomes, Vec::new()))
}
