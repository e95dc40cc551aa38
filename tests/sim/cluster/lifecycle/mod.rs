//! The life of a database, drawn from a seed: a single node grows into a cluster, and one of its backups is restored and does the same.
//!
//! History is on throughout. While clients write (`rows.rs`), read the past (`past.rs`) and make backups (`backups.rs`), an operator
//! changes the replication of their tables, and clocks go wrong and machines fail (`script.rs`, `actions.rs`). Every job must end, and
//! the cluster must end up able to lose a node (`readiness.rs`). These features have tests of their own; this run looks for the
//! faults where they meet.

mod actions;
mod backups;
mod past;
mod readiness;
mod rows;
mod script;
mod tests;
mod timeline;

use super::{
    HEALED_MAX, Scenario,
    client::Client,
    connection::Failure,
    machines::{Machine, Part},
    restarts,
    tests::with_machines_of,
    verify,
};
use backups::SavedBackup;
use distdb::{
    base::{generate::Random, join::join_all},
    node::client::Rows,
};
use futures_lite::future::{FutureExt, or, zip};
use rows::{TABLES, WriteLog};
use script::{Script, Stage};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    time::Duration,
};
use timeline::Timeline;

const POLL: Duration = Duration::from_millis(250);
/// How long a job may take, with the faults that fall into it.
const JOB_MAX: Duration = Duration::from_secs(120);

/// One simulated cluster, and what its clients know.
struct Life {
    scenario: Scenario,
    writes: RefCell<WriteLog>,
    timeline: RefCell<Timeline>,
    backups: RefCell<Vec<SavedBackup>>,
    /// Until then a table's writer hardly pauses.
    burst_until: RefCell<BTreeMap<&'static str, Duration>>,
    clients: Cell<u64>,
}

/// The result of one simulation.
#[derive(Default)]
struct Report {
    trace: Vec<String>,
    violations: Vec<String>,
    counts: BTreeMap<&'static str, u64>,
    backups: Vec<SavedBackup>,
}

/// Starts the script's machines, fills them from a backup or with empty tables, and runs `work` until the first violation.
fn simulate(script: &Script, origin: Option<SavedBackup>, work: impl AsyncFnOnce(&Life, &Script) + 'static) -> Report {
    let report = Rc::<Cell<Report>>::default();
    let (result, script) = (report.clone(), script.clone());
    with_machines_of(script.plan.clone(), async move |scenario| {
        let timeline = RefCell::new(Timeline::new(scenario.machines.all.len()));
        let (writes, backups, burst_until, clients) = Default::default();
        let life = Life { scenario, writes, timeline, backups, burst_until, clients };
        let Scenario { env, machines, trace, plan } = &life.scenario;
        let _listening = trace.listen(plan.log);
        machines.all.iter().for_each(|machine| machines.start(machine).expect("it starts"));
        let living = async {
            match origin {
                Some(backup) => backups::restore_and_check(&life, backup).await,
                None => rows::create_tables(&life).await,
            }
            work(&life, &script).await;
        };
        let failing = async {
            while !trace.has_violations() {
                env.sleep(POLL).await;
            }
        };
        or(living.boxed_local(), failing).await;
        machines.all.iter().for_each(|machine| machines.stop(machine, true));
        let (trace, violations, counts) = trace.take();
        result.set(Report { trace, violations, counts, backups: life.backups.take() });
    });
    report.take()
}

/// Runs the stages of a script under load, and then the final checks.
async fn live(life: &Life, script: &Script) {
    past::turn_history_on(life).await;
    let mut clients = Vec::from_iter(TABLES.map(|table| rows::keep_writing(life, table).boxed_local()));
    clients.extend([
        past::keep_marking(life).boxed_local(),
        past::keep_reading(life).boxed_local(),
        backups::keep_backing_up(life).boxed_local(),
    ]);
    let stages = async {
        if !script.plan.restarts.is_empty() {
            actions::run(life, &script.single).await;
            grow(life, &script.growing).boxed_local().await;
        }
        life.pass(4000).await;
        actions::run(life, &script.cluster).await;
        actions::return_to_three_replicas(life).await;
        backups::back_up_present(life).await;
    };
    or(stages.boxed_local(), async { drop(join_all(clients).await) }).await;
    life.scenario.trace.note("final checks");
    readiness::await_jobs(life).await;
    rows::check_writable(life).await;
    rows::check_present(life).await;
    past::check_marks(life).await;
    backups::back_up_past(life).await;
    verify::check(&life.scenario.machines).await;
    readiness::check(life).await;
}

async fn grow(life: &Life, stage: &Stage) {
    let Scenario { env, machines, plan, trace } = &life.scenario;
    let growing = async {
        if !restarts::run(env, machines, &plan.restarts, Random::new(plan.seed, 12)).await {
            return;
        }
        let joining = life.scenario.operator(5).run(plan.nodes - 1, Vec::new(), Rc::default());
        if zip(env.timeout(JOB_MAX, joining), actions::run(life, stage)).await.0.is_none() {
            trace.violation("a node does not join");
        }
        readiness::await_jobs(life).await;
    };
    life.disturbed(growing).await;
    life.timeline.borrow_mut().history_since = life.now();
}

impl Life {
    /// The true time, in microseconds since the Unix epoch.
    fn now(&self) -> i64 {
        self.scenario.env.wall_micros()
    }

    async fn pass(&self, millis: u64) {
        self.scenario.env.sleep(Duration::from_millis(millis)).await;
    }

    /// Has many writes fall into the steps of a backup or a job, which take only milliseconds for tables this small.
    fn burst(&self, tables: &[&'static str], millis: u64) {
        let until = self.scenario.env.now() + Duration::from_millis(millis);
        self.burst_until.borrow_mut().extend(tables.iter().map(|table| (*table, until)));
    }

    fn members(&self) -> Vec<&Machine> {
        self.scenario.machines.all.iter().filter(|machine| machine.part.get() == Part::Member).collect()
    }

    /// A new client, with random numbers of its own.
    fn client(&self) -> Client {
        self.clients.update(|count| count + 1);
        self.scenario.client(1000 + self.clients.get())
    }

    fn client_of(&self, machine: &Machine) -> Client {
        let mut client = self.client();
        client.only = Some(machine.id);
        client
    }

    /// Sends a client's next statements to a member of its choice.
    fn reconnect(&self, client: &mut Client) {
        client.disconnect();
        client.only = Some(pick(&mut client.random, &self.members()).id);
    }

    /// Repeats an attempt until it succeeds. After `timeout` its last error is a violation, which ends the simulation.
    async fn eventually<T>(&self, timeout: Duration, mut attempt: impl AsyncFnMut() -> Result<T, String>) -> T {
        let Scenario { env, trace, .. } = &self.scenario;
        let until = env.now() + timeout;
        loop {
            match attempt().await {
                Ok(value) => return value,
                Err(why) if env.now() >= until => trace.violation(format!("after {timeout:?}: {why}")),
                Err(_) => {}
            }
            env.sleep(POLL).await;
        }
    }

    /// Repeats a statement on any member until it succeeds.
    async fn execute(&self, statement: &str) -> Rows {
        let mut client = self.client();
        let attempt = async || {
            self.reconnect(&mut client);
            let answer = client.run(statement).await;
            if let Err(Failure::Refused(state, why)) = &answer
                && ["0A", "22", "42"].contains(&&state.as_str()[..2])
            {
                self.scenario.trace.violation(format!("{statement}: {why}"));
            }
            if matches!(answer, Err(Failure::Unknown(_))) {
                // For the trace, which then says what a job waits for.
                let _ = client.run("SELECT job, state FROM system.jobs").await;
            }
            answer.map_err(|why| format!("{statement} does not end: {why}"))
        };
        self.eventually(JOB_MAX, attempt).boxed_local().await.0
    }

    /// Runs work during which the history may have gaps, and waits until every member serves again.
    async fn disturbed(&self, work: impl Future<Output = ()>) {
        let disturbance = self.timeline.borrow_mut().begin_disturbance(self.now());
        work.await;
        for machine in self.members() {
            self.eventually(HEALED_MAX, async || readiness::ask_ready(machine).await).await;
        }
        self.timeline.borrow_mut().end_disturbance(disturbance, self.now());
    }
}

fn pick<T: Copy>(random: &mut Random, choices: &[T]) -> T {
    choices[random.below(choices.len() as u64) as usize]
}
