//! Logical backups, and the check of their rows and sequences after a restore.

use super::{
    JOB_MAX, Life,
    past::WITH_HISTORY,
    pick,
    rows::{self, CONVERTED, MULTI, TABLES, WriteLog},
    timeline::Interval,
};
use crate::cluster::{
    HEALED_MAX, Scenario,
    backup_tests::{Backup, export_with, restore},
    machines::Machine,
    workload::number,
};
use distdb::{coordinator::ExportOptions, env::TaskClass};

/// A backup, with what it must contain.
#[derive(Clone)]
pub struct SavedBackup {
    backup: Backup,
    pub expected: Expectation,
}

#[derive(Clone)]
pub struct Expectation {
    pub writes: WriteLog,
    pub at: Interval,
    pub tables: &'static [&'static str],
}

/// During the faults a backup may fail.
pub(super) async fn keep_backing_up(life: &Life) {
    let mut random = life.client().random;
    loop {
        life.pass(random.below(6000)).await;
        if let Err(why) = try_present(life, pick(&mut random, &life.members())).await {
            life.scenario.trace.note(why);
        }
    }
}

pub(super) async fn back_up_present(life: &Life) {
    life.eventually(JOB_MAX, async || try_present(life, life.members()[0]).await).await;
}

async fn try_present(life: &Life, machine: &Machine) -> Result<(), String> {
    life.burst(&[MULTI, CONVERTED], 120);
    let from = life.now();
    let backup = export(life, machine, ExportOptions::default()).await?;
    save(life, backup, Interval { from, to: life.now() }, &TABLES);
    Ok(())
}

/// Backs up a time that the cluster must have, if there is one.
pub(super) async fn back_up_past(life: &Life) {
    let mut marks = life.timeline.borrow().marks.clone();
    marks.retain(|mark| life.timeline.borrow().is_plain(*mark));
    if marks.is_empty() {
        return;
    }
    let mark = pick(&mut life.client().random, &marks);
    let options = ExportOptions { skips_unavailable: true, as_of_micros: Some(mark.shown) };
    let machine = &life.scenario.machines.all[mark.node.0 as usize - 1];
    let backup = life.eventually(HEALED_MAX, async || export(life, machine, options.clone()).await).await;
    save(life, backup, life.timeline.borrow().allowed(mark), &WITH_HISTORY);
}

async fn export(life: &Life, machine: &Machine, options: ExportOptions) -> Result<Backup, String> {
    let Scenario { env, trace, .. } = &life.scenario;
    let door = machine.door(0).ok_or("the node of a backup does not serve")?;
    let reading = door.env.clone().spawn(TaskClass::Query, export_with(door, options));
    let outcome = env.timeout(HEALED_MAX, reading).await.flatten().ok_or("a backup has not ended")?;
    outcome.map_err(|error| {
        let why = format!("a backup has failed: {error:?}");
        if error.state().as_str().starts_with("XX") {
            trace.violation(why.clone());
        }
        why
    })
}

fn save(life: &Life, backup: Backup, at: Interval, tables: &'static [&'static str]) {
    life.scenario.trace.note(format!("a backup has {at:?}"));
    life.scenario.trace.count("backups", 1);
    let expected = Expectation { writes: life.writes.borrow().clone(), at, tables };
    life.backups.borrow_mut().push(SavedBackup { backup, expected });
}

pub(super) async fn restore_and_check(life: &Life, SavedBackup { backup, expected }: SavedBackup) {
    Box::pin(restore(life.client(), backup)).await;
    check_restored(life, &expected).await;
}

/// Also makes the rows the beginning of this life's log.
pub(super) async fn check_restored(life: &Life, Expectation { writes, at, tables }: &Expectation) {
    let trace = &life.scenario.trace;
    for table in TABLES {
        let rows = life.execute(&rows::select(table)).await;
        if let Some(why) = writes.check(table, &rows, *at).err().filter(|_| tables.contains(&table)) {
            trace.violation(format!("after a restore, {why}"));
        }
        let next = number(&life.execute(&format!("SELECT nextval('{table}_id_seq')")).await[0], 0);
        if let Some(id) = rows.iter().map(|row| number(row, 1)).max().filter(|id| *id >= next) {
            trace.violation(format!("the restored sequence of {table} gives {next}, and a row of {at:?} has {id}"));
        }
        life.writes.borrow_mut().adopt(table, &rows);
    }
}
