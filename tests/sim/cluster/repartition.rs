//! An operator who splits, merges and rebalances the partitions of the workload's tables, at any node.

use super::{
    machines::{Door, Machines},
    workload::{failovers, labels},
};
use distdb::{
    base::generate::Random,
    coordinator::{PartitionAction, TableName},
    env::{Env, TaskClass},
};
use std::{rc::Rc, time::Duration};

/// Each table, with a bound of the keys that it soon has.
const TABLES: [(&str, u64); 6] =
    [("registers", 5), ("lists", 3), ("accounts", 8), ("receipts", 500), ("events", 4000), ("generations", 3)];
const MULTI_TABLES: [(&str, u64); 4] =
    [("multi_rows", 800), ("multi_counts", 3), ("multi_carts", 3), ("multi_loose", 12)];
/// Actions name partitions below this number. Those that a table does not have are refused.
const PIDS: u64 = 3;

/// Acts for as long as this runs.
pub async fn run(env: Env, machines: Rc<Machines>, plan: super::Plan) {
    if !plan.cancels_jobs {
        return begin_actions(env, machines, plan).await;
    }
    let cancelling = cancel_jobs(env.clone(), machines.clone(), Random::new(plan.seed, 115));
    futures_lite::future::or(begin_actions(env, machines, plan), cancelling).await;
}

/// Cancels some job now and then, except removals of nodes, for which the run waits.
async fn cancel_jobs(env: Env, machines: Rc<Machines>, mut random: Random) {
    loop {
        env.sleep(Duration::from_millis(random.below(400))).await;
        let doors: Vec<Door> = machines.all.iter().flat_map(|machine| machine.doors()).collect();
        let Some(door) = doors.get(random.below(doors.len().max(1) as u64) as usize) else { continue };
        let (partitions, trace, draw) = (door.coordinator.partitions(), machines.trace.clone(), random.below(1000));
        let cancelling = async move {
            let mut jobs = partitions.jobs(&TableName::Unspecified).await.unwrap_or_default();
            jobs.retain(|job| !job.id.starts_with("node"));
            let Some(job) = jobs.get(draw as usize % jobs.len().max(1)) else { return };
            let outcome = partitions.cancel_job(&job.id).await;
            trace.count("jobs cancelled", u64::from(outcome.is_ok()));
            match outcome {
                Err(error) if error.state().as_str().starts_with("XX") => {
                    trace.violation(format!("cancel {}: {error:?}", job.id));
                }
                Err(error) => trace.note(format!("cancel {}: {error}", job.id)),
                Ok(_) => trace.note(format!("cancel {}: done", job.id)),
            }
        };
        door.env.spawn(TaskClass::Query, cancelling).detach();
    }
}

/// Begins an action now and then.
async fn begin_actions(env: Env, machines: Rc<Machines>, plan: super::Plan) {
    let (mut random, has_bookings, has_multi) =
        (Random::new(plan.seed, 15), plan.booking_clients > 0, plan.multi_clients > 0);
    let has_only_labels = plan.global_indexes && plan.clients == 0;
    loop {
        env.sleep(Duration::from_millis(random.below(if has_only_labels { 500 } else { 1500 }))).await;
        let doors: Vec<Door> = machines.all.iter().flat_map(|machine| machine.doors()).collect();
        let Some(Door { env: core, coordinator }) =
            doors.get(random.below(doors.len().max(1) as u64) as usize).cloned()
        else {
            continue;
        };
        let ((table, keys), pid) = (TABLES[random.below(TABLES.len() as u64) as usize], random.below(PIDS) as usize);

        let table = if has_bookings && random.one_in(4) { "kv.bookings" } else { table };
        let table = if plan.counter_clients > 0 && random.one_in(3) { "counters" } else { table };
        let table = match plan.serializable_clients > 0 && random.one_in(2) {
            true => ["doctors", "nights"][random.below(2) as usize],
            false => table,
        };
        let table = match plan.families.is_some() && random.one_in(2) {
            true => ["parents", "heirs", "wards"][random.below(3) as usize],
            false => table,
        };
        let (table, keys) = match has_multi && !random.one_in(4) {
            true => MULTI_TABLES[random.below(MULTI_TABLES.len() as u64) as usize],
            false => (table, keys),
        };
        let table = match plan.leader_tables && random.one_in(4) {
            true => failovers::TABLES[random.below(3) as usize],
            false => table,
        };
        let (table, keys) = match plan.global_indexes && (has_only_labels || random.one_in(2)) {
            true => (labels::INDEXES.get(random.below(4) as usize).copied().unwrap_or("labels"), labels::TAGS),
            false => (table, keys),
        };
        // An index begins with one partition.
        let pid = if labels::INDEXES.contains(&table) { pid / 2 } else { pid };
        let (what, action) = match random.below(8) {
            0..3 => ("partitions split", PartitionAction::Split { pid, key: None }),
            3 => ("partitions split", PartitionAction::Split { pid, key: Some(random.below(keys).to_string()) }),
            4..7 => ("partitions merged", PartitionAction::Merge { pids: [pid, pid + 1] }),
            _ => ("tables rebalanced", PartitionAction::Rebalance),
        };
        let trace = machines.trace.clone();
        let acting = async move {
            let begun = coordinator.partitions().run(&TableName::table(table), action.clone(), false).await;
            trace.count(what, u64::from(begun.is_ok()));
            match begun {
                Err(error) if error.state().as_str().starts_with("XX") => {
                    trace.violation(format!("{action:?} of {table}: {error:?}"));
                }
                Err(error) => trace.note(format!("{action:?} of {table}: {error}")),
                Ok(_) => trace.note(format!("{action:?} of {table}: begun")),
            }
        };
        core.spawn(TaskClass::Query, acting).detach();
    }
}
