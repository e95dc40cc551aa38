//! One phase on one target: loading, running with verification, cleaning, or all three in turn, under one [`Lease`].
//!
//! Start at [`perform`].

#[cfg(test)]
mod tests;

use crate::{
    cluster::{self, Cluster},
    driver,
    lease::{
        self, Lease,
        state::{Data, Holder, Intent, State, Task},
    },
    operation::{Answer, Failure, Operation},
    progress::{self, Progress},
    report::TargetReport,
    target::{INSUFFICIENT_PRIVILEGE, Target, UNDEFINED_TABLE, divergent, table_options},
    tpcc::checks,
    verify::{self, Verification},
    workload::{Plan, Workload, flags::Flags, manifest::Manifest},
};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

/// How long the server gets to finish the writes that an earlier run has left in flight.
const SETTLING_TIME: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    All,
    Load,
    Run,
    Clean,
}

struct Job<'a> {
    phase: Phase,
    flags: &'a Flags,
    plan: Arc<Plan>,
    cluster: &'a Arc<Cluster>,
    options: &'a driver::Options,
    stop: &'a Arc<AtomicBool>,
    progress: Progress,
    version: String,
    begin: Instant,
    /// Rows, transfers or increments that the run has certainly added.
    added: u64,
}

/// Returns the report of the run, if the phase has one. `plan` is replaced by one with the options of the loaded data.
pub async fn perform(
    phase: Phase,
    flags: &Flags,
    plan: &mut Arc<Plan>,
    cluster: &Arc<Cluster>,
    options: &driver::Options,
    stop: &Arc<AtomicBool>,
) -> Result<Option<TargetReport>, Failure> {
    let mut given = flags.plan(plan.workload, options.clients).map_err(invalid)?;
    given.in_records = cluster.targets().any(|target| target.uses_records(&given));
    cluster.targets().try_for_each(|target| target.check(&given)).map_err(invalid)?;
    if matches!(phase, Phase::All | Phase::Load) && !flags.reuse {
        // Flags that do not fit together must fail before the load drops anything.
        flags.plan_on(given.workload, options.clients, &Manifest::of(&given)).map_err(invalid)?;
        if let Target::Embedded(embedded) = cluster.target(0) {
            embedded.check_new_node()?;
        }
    }
    let version = cluster.any(async |target| target.version().await).await?;
    let progress = Progress::new(options.duration.map(|duration| duration.as_secs_f64()));
    let mut job = Job {
        phase,
        flags,
        plan: Arc::new(given),
        cluster,
        options,
        stop,
        progress,
        version,
        begin: Instant::now(),
        added: 0,
    };
    // Only its state tells the tester's own embedded node from another one.
    let needs_lease = !flags.no_lease || matches!(cluster.target(0), Target::Embedded(_));
    let result = if needs_lease { job.with_lease().await } else { job.without_lease().await.map(Some) };
    let summary = job.summary();
    job.progress.finish();
    if let (Ok(_), Some(summary)) = (&result, summary) {
        progress::note(&format!("{}: {summary}", cluster.name()));
    }
    *plan = job.plan;
    result
}

impl Job<'_> {
    fn say(&self, what: &str) {
        self.progress.say(&format!("{}: {what}", self.cluster.name()));
    }

    fn warn(&self, what: &str) {
        self.progress.note(&format!("warning: {}: {what}", self.cluster.name()));
    }

    fn load_progress(&self) -> impl Fn(u64) + Sync {
        let (progress, name, rows) = (&self.progress, self.cluster.name(), self.rows_to_load());
        move |done| progress.whisper(format!("{name}: {done} of {rows} loaded"))
    }

    /// The rows that this generator loads.
    fn rows_to_load(&self) -> String {
        let Plan { workload, own, loaded, .. } = &*self.plan;
        format!("{} {}", if workload.loads_in_parts() { own.end - own.start } else { *loaded }, workload.unit())
    }

    fn summary(&self) -> Option<String> {
        let (name, seconds) = (self.plan.workload.name(), self.begin.elapsed().as_secs_f64());
        match self.phase {
            Phase::Load => {
                Some(format!("loaded {} in {seconds:.1} s; next: loadtest run {name} URL", self.rows_to_load()))
            }
            Phase::Clean => Some(format!("no data of {name} is left")),
            Phase::All | Phase::Run => None,
        }
    }

    async fn intent(&self) -> Intent {
        match (self.phase, &self.plan.tpcc) {
            (Phase::Load, _) => Intent::Load,
            (Phase::Clean, _) => Intent::Clean,
            (Phase::All, _) if !self.flags.reuse => Intent::LoadAndRun,
            (Phase::All, Some(tpcc)) if self.cluster.any(async |it| checks::begin(tpcc, it).await).await.is_ok() => {
                Intent::Adopt
            }
            (Phase::All | Phase::Run, _) => Intent::Run,
        }
    }

    async fn with_lease(&mut self) -> Result<Option<TargetReport>, Failure> {
        let (intent, stop) = (self.intent().await, self.stop);
        self.progress.whisper(format!("{}: taking the lease", self.cluster.name()));
        let acquired =
            self.unless_stopped(Lease::acquire(self.cluster, &self.plan, intent, &|what| self.say(what))).await;
        let (lease, holder, state) = match acquired {
            Err(cause) if cause.kind == INSUFFICIENT_PRIVILEGE || lease::is_transient(&cause) => {
                self.waive_lease(intent, cause).await?;
                return self.without_lease().await.map(Some);
            }
            acquired => acquired?,
        };
        self.plan.history.tables.get_or_init(|| state.data.tables.clone());
        let lease = Arc::new(lease);
        let mut renewal = tokio::spawn(lease.clone().renew());
        let result = tokio::select! {
            result = self.work(&lease, &holder, &state) => result,
            Ok(lost) = &mut renewal => {
                stop.store(true, Ordering::Relaxed);
                return Err(lost);
            }
        };
        let ended = self.end(&lease, &result).await;
        renewal.abort();
        match (result, ended) {
            (Ok(Some(report)), Err(failure)) if failure.kind != lease::LOST => {
                self.warn_of_leftovers(&report, &failure);
                Ok(Some(report))
            }
            (result, ended) => result.and_then(|report| ended.map(|()| report)),
        }
    }

    /// Records may be writable without the privilege or the Raft majority that a lease needs. A run on them goes ahead, unless it
    /// would delete those of another tester.
    async fn waive_lease(&self, intent: Intent, cause: Failure) -> Result<(), Failure> {
        let cause = Failure { message: format!("cannot take the lease: {}", cause.message), ..cause };
        if intent != Intent::LoadAndRun || !self.plan.in_records || !self.plan.is_alone() {
            return Err(cause);
        }
        let first = Operation::Scan { from: 0, rows: 1 };
        let scan = async |it: &Target| it.connect(&self.plan).await?.execute_within(&first, self.options.timeout).await;
        match self.unless_stopped(self.cluster.any(scan)).await {
            Ok(Answer::Rows(rows)) if !rows.is_empty() => {
                let advice = "The records of another load tester are there. If it has ended, give --no-lease";
                Err(Failure::new("refused", format!("{}. Nothing was changed. {advice}", cause.message)))
            }
            Err(failure) if failure.kind != UNDEFINED_TABLE => Err(failure),
            _ => {
                self.warn(&format!("{cause}; running without one, so start no second load tester"));
                Ok(())
            }
        }
    }

    async fn without_lease(&mut self) -> Result<TargetReport, Failure> {
        self.say(&format!("setting up {}", self.rows_to_load()));
        let set_up = async |target: &Target| target.set_up(&self.plan, &self.load_progress()).await;
        self.unless_stopped(self.cluster.any(set_up)).await?;
        self.set_quorums().await?;
        let report = self.run(true).await?;
        if self.cleans_after(&report)
            && let Err(failure) = self.cluster.any(async |target| target.clean_up(&self.plan).await).await
        {
            self.warn_of_leftovers(&report, &failure);
        }
        Ok(report)
    }

    /// Neither data that stays nor a lease, which expires, may cost the user the report.
    fn warn_of_leftovers(&self, report: &TargetReport, failure: &Failure) {
        self.warn(&match self.cleans_after(report) {
            true => format!("cannot drop the data: {failure}; run `loadtest clean {} URL`", self.plan.workload.name()),
            false => format!("cannot release the lease: {failure}"),
        });
    }

    async fn work(&mut self, lease: &Lease, holder: &Holder, state: &State) -> Result<Option<TargetReport>, Failure> {
        self.note_loss(lease, holder.task);
        if matches!(holder.task, Task::Create | Task::Fill) {
            self.unless_stopped(self.load(lease, holder.task)).await?;
        }
        if matches!(self.phase, Phase::Load | Phase::Clean) {
            return Ok(None);
        }
        let manifest = state.data.manifest.clone().unwrap_or_else(|| Manifest::of(&self.plan));
        let mut plan = self.flags.plan_on(self.plan.workload, self.options.clients, &manifest).map_err(invalid)?;
        (plan.in_records, plan.history.run, plan.history.added) = (self.plan.in_records, holder.run, state.data.added);
        self.plan = Arc::new(plan);
        if holder.task == Task::Run {
            self.say(&format!("using the data that was loaded with {manifest}"));
            self.check_tables().await?;
        }
        if state.data.is_unsettled {
            self.say("waiting for the last writes of an earlier run");
            tokio::time::sleep(SETTLING_TIME).await;
        }
        if self.plan.replication.is_multi() && state.data.quorums != holder.quorums {
            lease.change(|_, data| data.quorums = None).await?;
            self.set_quorums().await?;
            lease.change(|holder, data| data.quorums.clone_from(&holder.quorums)).await?;
        }
        self.run(state.holders.len() == 1).await.map(Some)
    }

    /// Workloads share data sets, so a command may drop what was loaded for another one.
    fn note_loss(&self, lease: &Lease, task: Task) {
        let Some(found) = &lease.found else { return };
        let data = format!("the data set \"{}\", which was loaded with {found}", found.data_set);
        if task == Task::Create {
            self.warn(&format!("replacing {data}; `loadtest run` uses loaded data and keeps it"));
        } else if self.phase == Phase::All && self.flags.reuse && !self.flags.keep && self.plan.is_alone() {
            self.warn(&format!("without --keep, this run ends by dropping {data}"));
        }
    }

    /// Empty if the server does not tell. The query would also disturb a count of the server's instructions.
    async fn table_options(&self) -> BTreeMap<String, String> {
        if !self.version.contains("distdb") || !self.options.measures_cpu {
            return BTreeMap::new();
        }
        self.cluster.any(async |target| table_options::read(target, &self.plan).await).await.unwrap_or_default()
    }

    async fn load(&self, lease: &Lease, task: Task) -> Result<(), Failure> {
        let (plan, cluster, rows) = (&self.plan, self.cluster, self.rows_to_load());
        let (loaded, (number, count)) = (self.load_progress(), plan.part());
        let is_whole = plan.is_alone() || !plan.workload.loads_in_parts();
        self.say(&format!("setting up {rows}"));
        if is_whole {
            cluster.any(async |target| target.set_up(plan, &loaded).await).await?;
        } else {
            if task == Task::Create {
                self.say(&format!("starting with an empty table, which all {count} generators must load"));
                cluster.any(async |target| target.create(plan).await).await?;
                lease
                    .change(|holder, data| (holder.task, data.manifest) = (Task::Fill, Some(Manifest::of(plan))))
                    .await?;
            }
            cluster.any(async |target| target.fill(plan, &loaded).await).await?;
        }
        let finish = |holder: &mut Holder, data: &mut Data| {
            (holder.task, data.manifest) = (Task::Run, Some(Manifest::of(plan)));
            data.finished.extend(if is_whole { 1..=count } else { number..=number });
        };
        lease.change(finish).await
    }

    /// Fails if the tables were dropped without the tester. Any other failure is for the run to report.
    async fn check_tables(&self) -> Result<(), Failure> {
        let probe = self.cluster.any(async |target| cluster::probe(target, &self.plan).await);
        match tokio::time::timeout(self.options.timeout, probe).await {
            Ok(Err(failure)) if failure.kind == UNDEFINED_TABLE => {
                let name = self.plan.workload.name();
                Err(Failure::new("data", format!("{}: run `loadtest load {name} URL` again", failure.message)))
            }
            _ => Ok(()),
        }
    }

    async fn set_quorums(&self) -> Result<(), Failure> {
        let statement = self.plan.replication.before_run(self.plan.written_table());
        self.cluster.any(async |target| target.run_all(statement.clone()).await).await
    }

    /// Measures and verifies. `is_first`: no other generator is running yet.
    async fn run(&mut self, is_first: bool) -> Result<TargetReport, Failure> {
        let (plan, cluster) = (&self.plan, self.cluster);
        if plan.replication.may_diverge() && is_first {
            cluster.any(async |target| divergent::clear(target, plan).await).await?;
        }
        if let Some(tpcc) = &plan.tpcc {
            cluster.any(async |target| checks::begin(tpcc, target).await).await?;
        } else if matches!(plan.workload, Workload::Counter | Workload::Queue)
            && plan.history.run > 0
            && !self.flags.no_verify
        {
            cluster.any(async |target| verify::note_counts(plan, target).await).await?;
        } else if plan.workload == Workload::ScanAggregate {
            plan.expected_groups(); // computed before the clock starts
        }
        let set_up_s = self.begin.elapsed().as_secs_f64();
        let replication = self.table_options().await;
        self.say("starting the clients");
        let outcomes = driver::run(plan, cluster, self.options, self.stop, &mut |interval, statistics| {
            self.progress.show(interval, statistics)
        })
        .await?;
        let mut verifications = Vec::new();
        if !self.flags.no_verify {
            self.say("reading back what was written");
            verifications = verify::verify(plan, cluster, &outcomes.ledger).await;
        }
        if !plan.replication.may_diverge() && plan.workload != Workload::Queue {
            // What a killed run has added counts from now on, or it would hide the loss of as many rows.
            let earlier = verifications
                .iter()
                .map(|it| it.earlier)
                .min()
                .filter(|_| plan.is_alone() && verifications.iter().all(Verification::passed));
            self.added = outcomes.ledger.added() + earlier.unwrap_or(0).saturating_sub(plan.history.added);
        }
        let report = TargetReport::new(cluster, self.version.clone(), set_up_s, outcomes, verifications);
        Ok(TargetReport { replication, ..report })
    }

    /// Wrong data stays for inspection.
    fn cleans_after(&self, report: &TargetReport) -> bool {
        self.phase == Phase::All && !self.flags.keep && report.is_right()
    }

    /// Releases the lease, and drops the data if that falls to this tester.
    async fn end(&self, lease: &Lease, result: &Result<Option<TargetReport>, Failure>) -> Result<(), Failure> {
        self.cluster.target(0).close().await?;
        self.progress.whisper(format!("{}: releasing the lease", self.cluster.name()));
        // A verdict counts only if the lease has lasted until now.
        lease.change(|_, _| {}).await?;
        let report = result.as_ref().ok().and_then(Option::as_ref);
        let drops = self.phase == Phase::Clean || report.is_some_and(|report| self.cleans_after(report));
        let conclude = |data: &mut Data| {
            data.added += self.added;
            data.is_kept |= !drops;
            if let Some(report) = report {
                data.is_unsettled = report.unknown > 0 || data.is_unsettled && !self.plan.is_alone();
            }
            // Without a manifest the load has failed, and what it has left is of no use.
            data.manifest.is_none() || drops && (self.plan.is_alone() || !data.is_kept)
        };
        if lease.release(conclude).await? {
            if let Err(failure) = self.cluster.any(async |target| target.clean_up(&self.plan).await).await {
                // The state stays, and tells the next `clean` what to drop.
                lease.release(|_| false).await?;
                return Err(failure);
            }
            return lease.remove().await;
        }
        Ok(())
    }

    /// Gives `work` up at Ctrl-C.
    async fn unless_stopped<T>(&self, work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
        let stopped = async {
            while !self.stop.load(Ordering::Relaxed) {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::select! {
            result = work => result,
            () = stopped => Err(Failure::new("interrupted", "the data is not ready")),
        }
    }
}

fn invalid(message: String) -> Failure {
    Failure::new("options", message)
}
