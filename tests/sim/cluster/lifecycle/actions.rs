//! Carries out the operations and hazards of a script.

use super::{
    Life, pick,
    rows::TABLES,
    script::{Event, Hazard, Operation, Stage},
    timeline::SECOND,
};
use crate::cluster::{Scenario, faults::Nemesis, machines::Machine};
use distdb::{base::join::join_all, env::sim::WallClock};
use futures_lite::future::{FutureExt, or, zip};

const BUSY_SESSIONS: u64 = 4;

pub(super) async fn run(life: &Life, stage: &Stage) {
    let operating = async {
        for operation in &stage.operations {
            life.pass(life.client().random.below(2000)).await;
            life.scenario.trace.note(format!("OPERATION {operation:?}"));
            operate(life, *operation).await;
        }
    };
    let striking = async {
        for hazard in &stage.hazards {
            let mut random = life.client().random;
            life.pass(random.below(2000)).await;
            strike(life, pick(&mut random, &life.members()), *hazard).await;
        }
    };
    zip(operating.boxed_local(), striking.boxed_local()).await;
}

/// Afterwards no present table stands in the way of losing a node. A restored backup may have brought the short-lived ones along.
pub(super) async fn return_to_three_replicas(life: &Life) {
    life.execute("DROP TABLE IF EXISTS busy, dropped, loose").await;
    for table in TABLES {
        life.execute(&format!("ALTER TABLE {table} SET (rf = 3)")).await;
    }
}

async fn operate(life: &Life, operation: Operation) {
    match operation {
        Operation::Alter { table, options } => {
            life.burst(&[table], 600);
            life.execute(&format!("ALTER TABLE {table} SET ({options})")).await;
            life.scenario.trace.count("replication changes", 1);
        }
        Operation::CreateAndDrop { options } => {
            create(life, "dropped", options).await;
            life.execute("DROP TABLE IF EXISTS dropped").await;
        }
        Operation::AlterBusy { millis } => {
            create(life, "busy", "rf = 3").await;
            let sessions = (0..BUSY_SESSIONS).map(|key| Box::pin(keep_row_locked(life, key, millis)));
            let altering = async {
                life.pass(millis).await;
                life.execute("ALTER TABLE busy SET (rf = 4)").await;
            };
            or(altering, async { drop(join_all(sessions.collect()).await) }).await;
            life.execute("DROP TABLE IF EXISTS busy").await;
        }
    }
}

async fn create(life: &Life, table: &str, options: &str) {
    life.execute(&format!("CREATE TABLE IF NOT EXISTS {table} (k INT PRIMARY KEY, v INT) WITH ({options})")).await;
    life.execute(&format!("INSERT INTO {table} SELECT generate_series(0, 9), 0 ON CONFLICT DO NOTHING")).await;
}

async fn keep_row_locked(life: &Life, key: u64, millis: u64) {
    let mut client = life.client();
    life.pass(key * millis / BUSY_SESSIONS).await;
    loop {
        life.reconnect(&mut client);
        // Only the job is checked here.
        let _ = client.run(&format!("BEGIN; UPDATE busy SET v = v + 1 WHERE k = {key}")).await;
        life.pass(millis).await;
        let _ = client.run("COMMIT").await;
    }
}

pub(super) async fn strike(life: &Life, victim: &Machine, hazard: Hazard) {
    let (Scenario { env, machines, plan, trace }, mut random) = (&life.scenario, life.client().random);
    let Hazard { offset, event } = hazard;
    trace.note(format!("FAULT n{}: {hazard:?}", victim.id));
    match event {
        Event::TimePasses => with_clock(life, victim, offset, life.pass(2000 + random.below(4000))).await,
        Event::Faults => {
            let nemesis = Nemesis { env, machines, random, faults: plan.kinds, haste: plan.haste };
            life.disturbed(with_clock(life, victim, offset, nemesis.strike(plan.faults, None, None))).await;
        }
        Event::IsolatedWrite => {
            create(life, "loose", "replication = 'multi', write_quorum = 'one', read_quorum = 'one'").await;
            life.disturbed(write_in_isolation(life, victim, offset)).await;
            life.execute("DROP TABLE IF EXISTS loose").await;
        }
    }
}

async fn write_in_isolation(life: &Life, victim: &Machine, offset: i64) {
    let Scenario { machines, trace, .. } = &life.scenario;
    for other in machines.all.iter().filter(|other| other.id != victim.id) {
        machines.simulation.cut(victim.address, other.address);
        machines.simulation.cut(other.address, victim.address);
    }
    // Until the node misses its peers, it compares its clock with theirs.
    life.pass(5000).await;
    let writing = async {
        let mut client = life.client_of(victim);
        for key in 10..13 {
            let answer = client.run(&format!("INSERT INTO loose VALUES ({key}, 0)")).await;
            trace.count("isolated writes", u64::from(answer.is_ok()));
        }
    };
    with_clock(life, victim, offset, writing).await;
    machines.simulation.mend_all();
}

async fn with_clock(life: &Life, machine: &Machine, seconds: i64, work: impl Future<Output = ()>) {
    let set = |ahead_micros| {
        life.scenario.trace.note(format!("the clock of n{} is off by {} s", machine.id, ahead_micros / SECOND));
        machine.set_clock(WallClock { ahead_micros, gains_micros: 0 });
        life.timeline.borrow_mut().set_clock(machine.id, life.now(), ahead_micros);
    };
    set(seconds * SECOND);
    work.await;
    set(0);
}
