//! Tables of a backup are restored beside their originals, while clients, schema changes, moves and faults go on.
//! `DISTDB_BACKUP_SEEDS=N` runs more seeds.

use super::{
    commit_tests::small,
    machines::Door,
    statement_tests::shard,
    tests::with_machines_of,
    workload::{number, read},
    *,
};
use distdb::{
    coordinator::{Contents, Coordinator, Export, RestoreStep, TableChoice, TableStep, backup_rows},
    error::Result,
};
use std::cell::RefCell;

const PAUSE: Duration = Duration::from_millis(150);
const ROWS: i64 = 60;
const MODES: [&str; 3] = ["raft", "leader", "multi"];

/// A backup, with the rows of each part.
type Backup = (Contents, Vec<Vec<u8>>);

async fn export(coordinator: Coordinator) -> Result<Backup> {
    let (mut export, contents) = Export::begin(coordinator.shard()).await?;
    let mut rows = vec![Vec::new(); contents.parts.len()];
    while let Some(page) = export.next_page().await? {
        rows[page.part].extend(page.rows);
    }
    Ok((contents, rows))
}

/// Sends a request to any node, as often as the command would.
async fn request<T: 'static, F: Future<Output = Result<T>> + 'static>(
    client: &mut Client,
    work: impl Fn(Coordinator) -> F,
) -> T {
    let until = client.env.now() + 2 * HEALED_MAX;
    loop {
        client.env.sleep(PAUSE).await;
        let Some(Door { env, coordinator }) = client.any_door() else { continue };
        match client.env.timeout(HEALED_MAX, env.spawn(TaskClass::Query, work(coordinator))).await.flatten() {
            Some(Ok(answer)) => return answer,
            Some(Err(error)) => {
                let passes = ["08", "40", "53", "57", "72"].contains(&&error.state().as_str()[..2])
                    || error.state() == SqlState::LOCK_NOT_AVAILABLE;
                assert!(passes && client.env.now() < until, "{error:?}");
            }
            None => {}
        }
    }
}

/// Restores `of_MODE` as `old_MODE`. For a control, the last batch of each part can be left out.
async fn restore(mut client: Client, (contents, rows): Backup, mode: &str, loses_batch: bool) {
    let choice = TableChoice { name: format!("of_{mode}"), new_name: Some(format!("old_{mode}")) };
    let take = |step: TableStep| {
        let (choice, catalog) = (choice.clone(), contents.catalog.clone());
        move |coordinator: Coordinator| {
            let (choice, catalog) = (choice.clone(), catalog.clone());
            async move { coordinator.restore_table(step, &choice, &catalog).await }
        }
    };
    let begun = request(&mut client, take(TableStep::Begin(contents.timestamp))).await;
    for (part, rows) in contents.parts.iter().zip(&rows).filter(|(part, _)| part.table == begun.table) {
        let step = RestoreStep::Write { restore: begun.restore, table: part.table, index: part.index };
        let rows = Vec::from_iter(backup_rows(rows).map(|row| row.unwrap().encoded));
        for batch in rows.chunks(10).rev().skip(usize::from(loses_batch)) {
            let write = |coordinator: Coordinator| {
                let batch = batch.concat();
                async move { coordinator.restore(step, &batch).await }
            };
            request(&mut client, write).await;
        }
    }
    // The second stands for a repetition after a lost answer.
    for _ in 0..2 {
        request(&mut client, take(TableStep::Finish(begun.restore))).await;
    }
}

/// Notes each time that a restored table shows anything but the rows of the backup.
async fn watch(mut client: Client, problems: Rc<RefCell<Vec<String>>>) {
    for mode in MODES.iter().cycle() {
        client.env.sleep(PAUSE / 3).await;
        if let Ok((rows, _)) = client.run(&format!("SELECT count(*) FROM old_{mode} WHERE v = k")).await
            && number(&rows[0], 0) != ROWS
        {
            problems.borrow_mut().push(format!("old_{mode} shows {} rows", number(&rows[0], 0)));
        }
    }
}

fn problems(seed: u64, faults: u64, loses_batch: bool) -> Vec<String> {
    let problems = Rc::<RefCell<Vec<String>>>::default();
    let found = problems.clone();
    let kinds = &[Fault::PowerLost, Fault::ProcessKilled, Fault::ProcessPaused, Fault::CutOff, Fault::ReplicaMoves];
    let plan = Plan { seed, faults, kinds, clients: 2, migration_clients: 1, haste: 2, ..small(1) };
    with_machines_of(plan, async move |scenario| {
        let Scenario { env, machines, trace, .. } = &scenario;
        machines.all.iter().for_each(|machine| machines.start(machine).expect("it starts"));
        let (workload, mut client) = (Rc::new(Workload::new(env, trace)), scenario.client(700));
        for mode in MODES {
            let quorum = if mode == "multi" { ", write_quorum = 3" } else { "" };
            let setup = [
                format!(
                    "CREATE TABLE IF NOT EXISTS of_{mode} (k INT PRIMARY KEY, v INT) WITH (replication = '{mode}'{quorum})"
                ),
                format!("CREATE INDEX IF NOT EXISTS of_{mode}_v ON of_{mode} (v)"),
                format!("INSERT INTO of_{mode} SELECT k, k FROM generate_series(1, {ROWS}) k ON CONFLICT DO NOTHING"),
            ];
            assert!(scenario.within(START_MAX, &setup, "the tables").await, "{:#?}", trace.take().1);
        }
        let clients = scenario.start_clients(&workload).await.expect("the cluster starts");
        let backup = request(&mut client, export).await;
        for mode in MODES {
            read(&mut client, &format!("DELETE FROM of_{mode} WHERE k > 1")).await;
        }
        env.sleep(Duration::from_secs(1)).await;

        let restoring = |mode| restore(scenario.client(701), backup.clone(), mode, loses_batch);
        let restores = MODES.map(|mode| env.spawn(TaskClass::Query, restoring(mode)));
        let watching = env.spawn(TaskClass::Query, watch(scenario.client(702), problems.clone()));
        let reshaping =
            env.spawn(TaskClass::Query, faults::reshape(env.clone(), machines.clone(), Random::new(seed, 3)));
        scenario.strike().await;
        reshaping.cancel().await;
        for restore in restores {
            restore.await.expect("the restore ends");
        }
        assert!(scenario.serves_again().await, "{:#?}", trace.take().1);
        workload.stop();
        for client in clients {
            client.await;
        }
        scenario.check_final_state(&workload).await;
        watching.cancel().await;
        for mode in MODES {
            for (from, expected) in [(format!("old_{mode} WHERE v = k"), ROWS), (format!("of_{mode}"), 1)] {
                let rows = number(&read(&mut client, &format!("SELECT count(*) FROM {from}")).await[0], 0);
                problems.borrow_mut().extend((rows != expected).then(|| format!("{from} has {rows} rows")));
            }
        }
        assert!(!shard(&machines.all[0]).catalog().is_restoring(), "a staged table is left");
        problems.borrow_mut().extend(trace.take().1);
    });
    found.take()
}

#[test]
#[ignore = "long: tests/soak.sh runs it"]
fn tables_restored_under_faults_appear_whole_or_not_at_all() {
    for seed in 0..std::env::var("DISTDB_BACKUP_SEEDS").map_or(2, |seeds| seeds.parse().expect("a number")) {
        assert_eq!(problems(seed, 5, false), Vec::<String>::new(), "seed {seed}");
    }
}

#[test]
fn a_table_that_is_published_without_some_rows_is_caught() {
    let problems = problems(0, 0, true);
    for expected in
        MODES.iter().flat_map(|mode| [format!("old_{mode} shows 50"), format!("old_{mode} WHERE v = k has 50")])
    {
        assert!(problems.iter().any(|it| it.starts_with(&expected)), "{expected}: {problems:?}");
    }
}
