//! A whole cluster in one thread: three to five nodes of one to four cores, clients that run SQL on them, and all that can
//! happen to machines and the network between them. Everything follows from a seed.
//!
//! Each node is what `distdb start` runs, without its listeners (`machines.rs`). While clients work (`workload`) faults come
//! and go (`faults.rs`), and so do nodes (`members.rs`); then all heals, every node must serve again within [`HEALED_MAX`], all
//! that moves must come to rest, and what is there is compared with what clients were told. The checkers know nothing of the
//! database but its answers.
//!
//! Some runs begin with a single node, which changes its cores and grows into the cluster (`restarts.rs`).
//!
//! Start with [`run`]; a failed run is read from its trace.

#[cfg(test)]
mod access_tests;
#[cfg(test)]
mod auto_placement;
#[cfg(test)]
mod auto_placement_tests;
#[cfg(test)]
mod auto_table_tests;
#[cfg(test)]
mod autocommit_tests;
#[cfg(test)]
mod backup_tests;
#[cfg(test)]
mod baseline_tests;
mod boot;
#[cfg(test)]
mod cascade_tests;
#[cfg(test)]
mod catalog_lookup_tests;
#[cfg(test)]
mod change_stream;
#[cfg(test)]
mod claim_fault_tests;
mod client;
#[cfg(test)]
mod clock_tests;
#[cfg(test)]
mod commit_tests;
mod connection;
pub(crate) mod cost;
#[cfg(test)]
mod cost_tests;
#[cfg(test)]
mod delta_tests;
#[cfg(test)]
mod deposed_tests;
#[cfg(test)]
mod direct_tests;
#[cfg(test)]
mod exchange_tests;
mod faults;
#[cfg(test)]
mod foreign_key_tests;
#[cfg(test)]
mod handover_tests;
#[cfg(test)]
mod history_tests;
#[cfg(test)]
mod hop_budget_tests;
#[cfg(test)]
mod index_keyspace_tests;
#[cfg(test)]
mod index_rebuild_tests;
#[cfg(test)]
mod insert_cost_tests;
#[cfg(test)]
mod job_tests;
#[cfg(test)]
mod key_value_tests;
#[cfg(test)]
mod late_write_tests;
#[cfg(test)]
mod latest_read_tests;
#[cfg(test)]
mod leader_tests;
#[cfg(test)]
mod lifecycle;
mod limits;
mod linearizable;
#[cfg(test)]
mod load_order_tests;
#[cfg(test)]
mod load_split_tests;
#[cfg(test)]
mod load_tests;
#[cfg(test)]
mod local_tests;
#[cfg(test)]
mod lock_batch_tests;
#[cfg(test)]
mod lock_tests;
#[cfg(test)]
mod lock_wait_tests;
#[cfg(test)]
mod long_value_tests;
#[cfg(test)]
mod lost_state_tests;
mod machines;
mod members;
#[cfg(test)]
mod membership_tests;
#[cfg(test)]
mod memory_tests;
#[cfg(test)]
mod missed_move_tests;
#[cfg(test)]
mod mixed_tests;
#[cfg(test)]
mod moved_scan_tests;
#[cfg(test)]
mod multi_batch_tests;
#[cfg(test)]
mod multi_rule_tests;
#[cfg(test)]
mod multi_tests;
#[cfg(test)]
mod new_row_tests;
#[cfg(test)]
mod notification_tests;
#[cfg(test)]
mod older_join_tests;
mod outage;
#[cfg(test)]
mod outage_tests;
#[cfg(test)]
mod outcome_tests;
#[cfg(test)]
mod own_core_tests;
#[cfg(test)]
mod own_entry_tests;
#[cfg(test)]
mod page_tests;
#[cfg(test)]
mod participant_tests;
#[cfg(test)]
mod pause_tests;
#[cfg(test)]
mod pending_tests;
#[cfg(test)]
mod pipeline_tests;
mod plan;
#[cfg(test)]
mod plan_cache_tests;
#[cfg(test)]
mod prefix_change_tests;
#[cfg(test)]
mod probe_tests;
#[cfg(test)]
mod queue_program_tests;
#[cfg(test)]
mod queue_tests;
#[cfg(test)]
mod range_deletion_tests;
#[cfg(test)]
mod read_committed_tests;
#[cfg(test)]
mod read_tests;
#[cfg(test)]
mod rebuild_tests;
#[cfg(test)]
mod recheck_tests;
#[cfg(test)]
mod reclaim_tests;
#[cfg(test)]
mod record_batch_tests;
#[cfg(test)]
mod recover_tests;
#[cfg(test)]
mod relative_time_tests;
#[cfg(test)]
mod repair_tests;
mod repartition;
#[cfg(test)]
mod replication_change_tests;
#[cfg(test)]
mod reserve_tests;
mod restarts;
#[cfg(test)]
mod routine_cost_tests;
#[cfg(test)]
mod row_count_tests;
#[cfg(test)]
mod row_expiry_tests;
#[cfg(test)]
mod scale_tests;
#[cfg(test)]
mod scan_tests;
#[cfg(test)]
mod seal_tests;
#[cfg(test)]
mod sequence_draw_tests;
#[cfg(test)]
mod sequence_tests;
#[cfg(test)]
mod serializable_tests;
#[cfg(test)]
mod shared_snapshot_tests;
#[cfg(test)]
mod slot_tests;
#[cfg(test)]
mod snapshot_tests;
#[cfg(test)]
mod spread_tests;
#[cfg(test)]
mod stale_catalog_tests;
#[cfg(test)]
mod statement_tests;
#[cfg(test)]
mod storage_tests;
#[cfg(test)]
mod table_restore_tests;
#[cfg(test)]
mod temporary_tests;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod timestamp_tests;
mod trace;
mod verify;
#[cfg(test)]
mod verify_tests;
#[cfg(test)]
mod version_tests;
mod workload;
#[cfg(test)]
mod write_batch_tests;
#[cfg(test)]
mod write_program_tests;
#[cfg(test)]
mod zone_tests;

pub use faults::Fault;
pub use limits::Limits;
pub use machines::Adjust;
pub use members::Errand;
pub use plan::Plan;
pub use restarts::Restart;
pub use workload::{Enforcement, Tables};

use client::Client;
use connection::Failure;
use distdb::base::generate::Random;
use distdb::{
    base::sqlstate::SqlState,
    env::{
        Env, Task, TaskClass,
        sim::{Disk, Simulation, WallClock},
    },
};
use faults::Nemesis;
use machines::{Machine, Machines, Part};
use members::Operator;
use std::{cell::Cell, collections::BTreeMap, rc::Rc, time::Duration};
use trace::Trace;
use workload::Workload;

/// Steps after which a run counts as hung.
const STEPS_MAX: u64 = 60_000_000;
/// How long a new cluster may take until it serves.
const START_MAX: Duration = Duration::from_secs(30);
/// How long everything may take to be served again once all has healed.
pub const HEALED_MAX: Duration = Duration::from_secs(60);

/// Clients of the tables with foreign keys, in the runs that have them.
const FAMILY_CLIENTS: u64 = 4;

/// What came of it.
#[derive(Debug)]
pub struct Outcome {
    pub violations: Vec<String>,
    /// How often each kind of fault struck, and each kind of answer was given.
    pub counts: BTreeMap<&'static str, u64>,
    /// What happened, in the order of time.
    pub trace: Vec<String>,
    /// A digest of all that happened.
    pub schedule_hash: u64,
    /// How much time passed in the simulation.
    pub virtual_time: Duration,
    pub steps: u64,
}

/// Runs a plan.
pub fn run(plan: &Plan) -> Outcome {
    let simulation = Simulation::new(plan.seed);
    let trace = Trace::new(simulation.clone());
    let _listening = trace.listen(plan.log);
    let machines = Rc::new(Machines::new(simulation.clone(), trace.clone(), plan));
    let outside = simulation.node(Disk::new());
    let scenario = Scenario { env: outside.env(), plan: plan.clone(), machines, trace: trace.clone() };
    if simulation.block_on(&outside.env(), STEPS_MAX, scenario.run()).is_none() {
        trace.violation("it hangs");
    }
    count_frames(&simulation, &trace);
    let (lines, violations, counts) = trace.take();
    Outcome {
        violations,
        counts,
        trace: lines,
        schedule_hash: simulation.schedule_hash(),
        virtual_time: simulation.now(),
        steps: simulation.steps(),
    }
}

fn count_frames(simulation: &Simulation, trace: &Trace) {
    let frames = simulation.frame_counters();
    for (what, times) in [
        ("frames", frames.sent),
        ("frames dropped", frames.dropped),
        ("frames repeated", frames.duplicated),
        ("frames delayed", frames.delayed),
        ("frames reordered", frames.reordered),
        ("frames cut off", frames.cut_off),
        ("connections broken", frames.broken),
    ] {
        trace.count(what, times);
    }
}

/// The course of a run.
struct Scenario {
    env: Env,
    plan: Plan,
    machines: Rc<Machines>,
    trace: Trace,
}

impl Scenario {
    async fn run(self) {
        // Multi-leader replicas would hold back the node's writes for those ten minutes.
        if !self.plan.restarts.is_empty() && self.plan.multi_clients == 0 && !self.plan.changes_replication {
            // Set back at the first restart: the cluster's time must go on from the timestamps, not from the wall clock.
            self.machines.all[0].set_clock(WallClock { ahead_micros: 600_000_000, gains_micros: 0 });
        }
        // Multi-leader writes are stamped by wall clocks, so these differ from the start, but for the lowest seeds.
        let mut skews = Random::new(self.plan.seed, 41);
        for machine in self.machines.all.iter().filter(|_| self.plan.multi_clients > 0 && self.plan.seed >= 1000) {
            machine.set_clock(WallClock { ahead_micros: skews.below(4_000_000) as i64 - 2_000_000, gains_micros: 0 });
        }
        for machine in &self.machines.all {
            if let Err(error) = self.machines.start(machine) {
                return self.trace.violation(format!("n{} cannot be started: {error:?}", machine.id));
            }
        }
        let workload = Rc::new(Workload::new(&self.env, &self.trace));
        let Some(clients) = self.start_clients(&workload).await else { return };
        self.trace.note("clients work");
        let reshaping = faults::reshape(self.env.clone(), self.machines.clone(), Random::new(self.plan.seed, 3));
        let reshaping = self.env.spawn(TaskClass::Query, reshaping);
        let repartitioning = self.plan.repartitions.then(|| {
            let acting = repartition::run(self.env.clone(), self.machines.clone(), self.plan.clone());
            self.env.spawn(TaskClass::Query, acting)
        });
        if !restarts::run(&self.env, &self.machines, &self.plan.restarts, Random::new(self.plan.seed, 12)).await {
            return;
        }
        let has_healed = Rc::new(Cell::new(false));
        let joins = if self.plan.restarts.is_empty() { 0 } else { self.plan.nodes - 1 };
        let operating = (joins > 0 || !self.plan.errands.is_empty()).then(|| {
            let operating = self.operator(5).run(joins, self.plan.errands.clone(), has_healed.clone());
            self.env.spawn(TaskClass::Query, operating)
        });
        self.strike().await;
        self.trace.note("all has healed");
        for task in repartitioning.into_iter().chain([reshaping]) {
            task.cancel().await;
        }
        has_healed.set(true);
        if let Some(operating) = operating
            && self.env.timeout(HEALED_MAX, operating).await.is_none()
        {
            self.trace.violation(format!("{HEALED_MAX:?} after all has healed a node has not joined or left yet"));
        }
        // Clients of a cluster that does not serve would retry until the run is out of steps.
        if !self.serves_again().await {
            return;
        }
        workload.stop();
        for client in clients {
            client.await;
        }
        self.check_final_state(&workload).await;
    }

    /// Waits until the cluster is at rest, and compares what each node has with what the clients were told.
    async fn check_final_state(&self, workload: &Workload) {
        self.operator(6).await_rest().await;
        if self.plan.multi_clients > 0 {
            workload::await_convergence(&mut self.client(201), &self.machines, &self.trace).await;
        }
        self.trace.note("final reads");
        for machine in self.machines.all.iter().filter(|machine| machine.part.get() == Part::Member) {
            let mut client = self.client(200);
            client.only = Some(machine.id);
            if self.env.timeout(HEALED_MAX, self.read_all(workload, &mut client)).await.is_none() {
                return self.trace.violation(format!("n{} does not answer the final reads", machine.id));
            }
        }
        workload.check();
        verify::check(&self.machines).await;
    }

    /// Reads and checks the tables of all workloads of the run.
    async fn read_all(&self, workload: &Workload, client: &mut Client) {
        workload.read_all(client).await;
        if self.plan.booking_clients > 0 {
            workload.check_bookings(client, self.plan.books_rows).await;
        }
        if self.plan.multi_clients > 0 {
            workload.check_multi(client).await;
        }
        if self.plan.serializable_clients > 0 {
            workload::shifts::check(client, &self.trace).await;
        }
        if self.plan.counter_clients > 0 {
            workload.check_counters(client).await;
        }
        if self.plan.ledger_clients > 0 {
            workload.check_ledgers(client).await;
        }
        if self.plan.leader_tables {
            workload.check_failovers(client).await;
        }
        if self.plan.migration_clients > 0 {
            workload.check_migrations(client).await;
        }
        if self.plan.families.is_some() {
            workload.check_families(client).await;
        }
    }

    /// Creates the tables, and then the clients that use them.
    async fn start_clients(&self, workload: &Rc<Workload>) -> Option<Vec<Task<()>>> {
        let Plan { tables, clients, booking_clients, books_rows, multi_clients, families, .. } = self.plan;
        if self.plan.is_scalable {
            workload::placement::choose_defaults(self.client(670)).await;
        }
        let mut setup = Workload::setup(tables);
        if booking_clients > 0 {
            setup.extend(Workload::setup_bookings(tables, books_rows));
        }
        if multi_clients > 0 {
            setup.extend(Workload::setup_multi(tables));
        }
        if self.plan.serializable_clients > 0 {
            setup.extend(workload::shifts::setup(tables));
        }
        if self.plan.counter_clients > 0 {
            setup.extend(workload::counters::setup(tables));
        }
        if self.plan.ledger_clients > 0 {
            setup.extend(workload::ledgers::setup(tables));
        }
        if self.plan.leader_tables {
            setup.extend(workload::failovers::setup());
        }
        setup.extend(workload::labels::setup(tables).into_iter().filter(|_| self.plan.global_indexes));
        setup.extend((self.plan.migration_clients > 0).then(workload::migrations::setup));
        setup.extend(families.into_iter().flat_map(|enforcement| Workload::setup_families(tables, enforcement)));
        self.within(START_MAX, &setup, "a new cluster").await.then_some(())?;
        let work = |number| self.env.spawn(TaskClass::Query, workload.clone().work(self.client(100 + number), number));
        let book =
            |number| self.env.spawn(TaskClass::Query, workload.clone().book(self.client(150 + number), books_rows));
        let multi = |number| self.env.spawn(TaskClass::Query, workload.clone().use_multi(self.client(170 + number)));
        let mut tasks: Vec<_> =
            (0..clients).map(work).chain((0..booking_clients).map(book)).chain((0..multi_clients).map(multi)).collect();
        for (first_number, group) in [400, 450].into_iter().zip(workload::failovers::GROUPS) {
            for client in self.clients_by_node(first_number).filter(|_| self.plan.leader_tables) {
                tasks.push(self.env.spawn(TaskClass::Query, workload.clone().write_to_leaders(client, group)));
            }
        }
        for client in self.clients_by_node(300).filter(|_| multi_clients > 0) {
            tasks.push(self.env.spawn(TaskClass::Query, workload.clone().write_late(client)));
        }
        if multi_clients > 0 {
            tasks.push(self.env.spawn(TaskClass::Query, workload.clone().overwrite(self.client(169))));
        }
        if let Some(enforcement) = families {
            let family = |number| workload.clone().use_families(self.client(180 + number), enforcement);
            tasks.extend((0..FAMILY_CLIENTS).map(|number| self.env.spawn(TaskClass::Query, family(number))));
        }
        if self.plan.changes_replication {
            let clients = [660, 661, 662].map(|number| self.client(number));
            tasks.push(self.env.spawn(TaskClass::Query, workload::conversions::run(workload.clone(), clients)));
        }
        if self.plan.is_scalable {
            tasks.push(
                self.env.spawn(TaskClass::Query, workload::placement::convert(workload.clone(), self.client(671))),
            );
        }
        let label = |number| workload::labels::run(workload.clone(), self.client(680 + number), number);
        let labelers = (0..workload::labels::CLIENTS).filter(|_| self.plan.global_indexes);
        tasks.extend(labelers.map(|number| self.env.spawn(TaskClass::Query, label(number))));
        let shift = |number| self.env.spawn(TaskClass::Query, workload.clone().work_shifts(self.client(190 + number)));
        tasks.extend((0..self.plan.serializable_clients).map(shift));
        let ledger =
            |number| self.env.spawn(TaskClass::Query, workload.clone().keep_ledgers(self.client(160 + number)));
        tasks.extend((0..self.plan.ledger_clients).map(ledger));
        let migrate = |number| self.env.spawn(TaskClass::Query, workload.clone().migrate(self.client(500 + number)));
        tasks.extend((0..self.plan.migration_clients).map(migrate));
        let count = |number| self.env.spawn(TaskClass::Query, workload.clone().count(self.client(620 + number)));
        tasks.extend((0..self.plan.counter_clients).map(count));
        Some(tasks)
    }

    /// All faults, and then their end.
    async fn strike(&self) {
        let Scenario { env, machines, plan, .. } = self;
        let random = Random::new(plan.seed, 2);
        let mut nemesis = Nemesis { env, machines, random, faults: plan.kinds, haste: plan.haste };
        for _ in 0..plan.stalls {
            nemesis.stall_and_lose_power().await;
        }
        let outage = |after| env.spawn(TaskClass::Query, outage::keep_up(env.clone(), machines.clone(), after));
        let outage = plan.outage_after.map(outage);
        nemesis.strike(plan.faults, plan.long_partition, plan.away).await;
        if let Some(outage) = outage {
            outage.cancel().await;
            outage::set(machines, false);
        }
    }

    /// Whether everything is served in time: by all others if a machine stays away, and by all once it is back.
    async fn serves_again(&self) -> bool {
        let probes = Workload::probes();
        if let Some(away) = self.plan.away {
            if !self.within(HEALED_MAX, &probes, &format!("without n{away}, everything")).await {
                return false;
            }
            let machine = &self.machines.all[away.0 as usize - 1];
            if let Err(error) = self.machines.start(machine) {
                self.trace.violation(format!("n{away} cannot be started: {error:?}"));
            }
        }
        self.within(HEALED_MAX, &probes, "after all has healed, everything").await
    }

    fn operator(&self, number: u64) -> Operator {
        Operator::new(&self.env, &self.machines, Random::new(self.plan.seed, number))
    }

    fn client(&self, number: u64) -> Client {
        Client::new(&self.env, &self.machines, Random::new(self.plan.seed, number), number)
    }

    /// For each machine a client that stays with it, and then one that connects to any.
    fn clients_by_node(&self, first_number: u64) -> impl Iterator<Item = Client> {
        let nodes = self.machines.all.iter().map(|machine| Some(machine.id)).chain([None]);
        (first_number..).zip(nodes).map(|(number, only)| {
            let mut client = self.client(number);
            client.only = only;
            client
        })
    }

    /// Runs statements on every node that stays, each until it succeeds. False, and a violation, if time is up before.
    async fn within(&self, time: Duration, statements: &[String], what: &str) -> bool {
        let until = self.env.now() + time;
        let stays = |machine: &&Machine| machine.is_on() && machine.part.get() == Part::Member;
        for machine in self.machines.all.iter().filter(stays) {
            let mut client = self.client(300);
            client.only = Some(machine.id);
            for statement in statements {
                while let Err(failure) = client.run(statement).await {
                    if self.env.now() >= until {
                        let message = format!("{what} is not served by n{} within {time:?}", machine.id);
                        self.trace.violation(format!("{message}: {statement}: {failure}"));
                        return false;
                    }
                    match &failure {
                        // It was done before, by way of another node or without an answer.
                        Failure::Refused(SqlState::UNIQUE_VIOLATION, _) => break,
                        Failure::Refused(state, _) if ["0A", "42"].contains(&&state.as_str()[..2]) => {
                            self.trace.violation(format!("n{}: {statement}: {failure}", machine.id));
                            return false;
                        }
                        _ => {}
                    }
                    self.env.sleep(Duration::from_millis(100)).await;
                }
            }
        }
        true
    }
}
