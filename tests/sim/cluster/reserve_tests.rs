//! DROP and TRUNCATE free disks that rows have filled.

use super::{
    statement_tests::{BALANCED, ask, session},
    tests::{plan, with_table_of},
    *,
};
use distdb::cluster::Settings;

const ROOM_BYTES: u64 = 3 << 20;
const RESERVE_BYTES: u64 = 2 << 20;
const STEP: Duration = Duration::from_secs(1);

/// Inserts rows that cannot be compressed, until they are refused for some seconds. Returns how many were acknowledged.
async fn fill(Scenario { env, machines, .. }: &Scenario, table: &str) -> u64 {
    let (mut rows, mut refusals) = (0, 0);
    while refusals < 3 {
        let text: String = (0..1000).map(|_| format!("{:016x}", env.random_u64())).collect();
        let insert = format!("INSERT INTO {table} VALUES ({rows}, '{text}')");
        match env.timeout(HEALED_MAX, ask(&mut session(&machines.all[0]), &insert)).await {
            Some(Ok(_)) => (rows, refusals) = (rows + 1, 0),
            Some(Err(error)) if error.state() == SqlState::DISK_FULL => refusals += 1,
            // Only a disk without a reserve gives these. The row may be there, so the next one has another key.
            other => {
                println!("row {rows} of {table}: {other:?}");
                (rows, refusals) = (rows + 1, refusals + 1);
            }
        }
        env.sleep(if refusals > 0 { STEP } else { STEP / 100 }).await;
        assert!(rows < 2000, "the disks do not fill up");
    }
    rows
}

/// Fills the disks with a table, lets faults strike, and frees them. Returns what went wrong.
async fn fill_and_free(scenario: &Scenario, mode: &str, freeing: &str) -> Result<(), String> {
    let Scenario { env, machines, plan, .. } = scenario;
    let run = async |text: String| match env.timeout(HEALED_MAX, ask(&mut session(&machines.all[1]), &text)).await {
        Some(answer) => answer.map_err(|error| format!("{text}: {error}")),
        None => Err(format!("{text}: no answer")),
    };
    let table = format!("t_{mode}");
    run(format!("CREATE TABLE {table} (k INT PRIMARY KEY, v TEXT) WITH (replication = '{mode}')")).await?;
    env.sleep(BALANCED).await;
    machines.all.iter().for_each(|machine| machine.disk().set_size(machine.disk_bytes() + ROOM_BYTES));
    env.sleep(3 * STEP).await;
    let rows = fill(scenario, &table).await;
    let faults = &[Fault::ProcessKilled, Fault::DiskSlow, Fault::ClockJumps];
    let nemesis = Nemesis { env, machines, random: Random::new(plan.seed, rows), faults, haste: plan.haste };
    nemesis.strike(plan.faults, None, None).await;
    env.sleep(BALANCED).await;
    if plan.faults > 0 {
        assert_eq!(run(format!("SELECT count(*) FROM {table}")).await?, format!("Int8({rows})\nSELECT 1"));
        run(format!("DELETE FROM {table} WHERE k = 0")).await?;
    }
    run(format!("{freeing} {table}")).await?;
    let has_room = |it: &Machine| it.disk().space().is_some_and(|(free, _)| free > (ROOM_BYTES + RESERVE_BYTES) / 2);
    for _ in 0..120 {
        if machines.all.iter().all(has_room) {
            env.sleep(5 * STEP).await;
            return run("INSERT INTO late SELECT count(*) FROM late".into()).await.map(drop);
        }
        env.sleep(STEP).await;
    }
    let short = machines.all.iter().filter(|it| !has_room(it)).map(|it| (it.id, it.disk().space(), it.disk().files()));
    Err(format!("{table} keeps its space: {:?}", short.collect::<Vec<_>>()))
}

fn plan_with(reserve: u64, faults: u64) -> Plan {
    let settings = Settings { tablets_per_core: 1, disk_reserve: Some(reserve), ..Settings::default() };
    Plan { settings, faults, errands: Vec::new(), ..plan(1) }
}

#[test]
fn a_table_of_any_mode_that_has_filled_the_disks_can_be_removed() {
    for (mode, freeing) in [("raft", "DROP TABLE"), ("leader", "TRUNCATE"), ("multi", "DROP TABLE")] {
        with_table_of(plan_with(RESERVE_BYTES, 2), move |scenario| async move {
            fill_and_free(&scenario, mode, freeing).await.unwrap();
        });
    }
}

#[test]
fn without_a_reserve_the_drop_fails() {
    // A failed flush or compaction may leave enough room by chance.
    let fails = |seed| {
        let has_failed = Rc::new(Cell::new(false));
        let result = has_failed.clone();
        with_table_of(Plan { seed, ..plan_with(0, 0) }, |scenario| async move {
            let outcome = fill_and_free(&scenario, "raft", "DROP TABLE").await;
            result.set(outcome.is_err_and(|failure| failure.starts_with("DROP TABLE t_raft: no ")));
        });
        has_failed.get()
    };
    assert!((1..20).any(fails));
}
