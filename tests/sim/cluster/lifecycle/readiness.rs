//! What an operator sees of a cluster that has healed: no jobs, and nodes that may be stopped, lost and removed.

use super::{JOB_MAX, Life, pick, rows};
use crate::cluster::{
    HEALED_MAX,
    machines::{Machine, Part},
};
use distdb::{cluster::Change, coordinator::Coordinator, env::TaskClass, node::manage};
use std::time::Duration;

/// Enough for elections and failovers, and far less than the history's window.
const READY_MAX: Duration = Duration::from_secs(20);

pub(super) async fn await_jobs(life: &Life) {
    let attempt = async || {
        let jobs = life.execute("SELECT job, state FROM system.jobs").await;
        if jobs.is_empty() {
            return Ok(());
        }
        life.pass(1000).await;
        Err(format!("a job does not end: {jobs:?}"))
    };
    life.eventually(JOB_MAX, attempt).await;
    life.scenario.operator(6).await_rest().await;
}

/// Every table has three replicas by now, whatever the history holds.
pub(super) async fn check(life: &Life) {
    check_safe_to_stop(life).await;
    let victim = pick(&mut life.client().random, &life.members());
    check_ready_without(life, victim).await;
    rows::check_present(life).await;
    if life.members().len() > 3 {
        life.scenario.machines.start(victim).expect("it starts");
        check_removal(life, victim).await;
        rows::check_present(life).await;
    }
}

pub(super) async fn check_safe_to_stop(life: &Life) {
    let question = |coordinator: Coordinator| async move {
        let check = coordinator.monitor().safe_to_stop().await;
        if check.safe_to_stop { Ok(()) } else { Err(format!("is not safe to stop: {:?}", check.reasons)) }
    };
    for machine in life.members() {
        life.eventually(READY_MAX, async || ask(machine, question).await).await;
    }
}

pub(super) async fn check_ready_without(life: &Life, victim: &Machine) {
    life.scenario.trace.note(format!("FAULT n{}: power lost", victim.id));
    life.scenario.machines.stop(victim, true);
    for machine in life.members().into_iter().filter(|machine| machine.is_on()) {
        let attempt =
            async || match machine.door(0).is_some_and(|it| it.coordinator.shard().control().misses(victim.id)) {
                true => ask_ready(machine).await,
                false => Err(format!("n{} does not miss n{}", machine.id, victim.id)),
            };
        life.eventually(READY_MAX, attempt).await;
    }
}

pub(super) async fn check_removal(life: &Life, victim: &Machine) {
    victim.part.set(Part::Leaving);
    let removal = |coordinator: Coordinator| {
        let change = Change::Leave { name: victim.name() };
        async move {
            let changed = coordinator.shard().control().change_topology(change).await;
            changed.map(drop).map_err(|error| format!("refuses a removal: {error}"))
        }
    };
    life.eventually(HEALED_MAX, async || ask(life.members()[0], removal).await).await;
    await_jobs(life).await;
}

/// The answer of `/ready`.
pub(super) async fn ask_ready(machine: &Machine) -> Result<(), String> {
    let statuses = Vec::from_iter(machine.doors().map(|door| door.coordinator.shard().status()));
    let question = |coordinator: Coordinator| async move {
        manage::check_majorities(coordinator.shard(), &statuses).await.map_err(|why| format!("is not ready: {why}"))
    };
    ask(machine, question).await
}

async fn ask<F>(machine: &Machine, question: impl FnOnce(Coordinator) -> F) -> Result<(), String>
where
    F: Future<Output = Result<(), String>> + 'static,
{
    let answer = match machine.door(0) {
        Some(door) => door.env.spawn(TaskClass::Query, question(door.coordinator.clone())).await,
        None => None,
    };
    answer.unwrap_or_else(|| Err("does not serve".into())).map_err(|why| format!("n{} {why}", machine.id))
}
