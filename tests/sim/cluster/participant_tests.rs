//! What a coordinator does without calling its participants: reads of own rows, deferred rows, and announced commits.

use super::{
    Adjust, Plan, START_MAX,
    client::Client,
    commit_tests::{Told, ask_until_answered, leads_row, seeds, small, strike, with_faults},
    connection::Failure,
    cost::{Meter, Shape, with_meter_of},
    snapshot_tests::{done, told},
    tests::with_table_of,
    workload::number,
};
use distdb::{
    base::join::join_all,
    coordinator::{PartitionAction, Session, TableName},
    txn::Broken,
};
use futures_lite::future::zip;
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

const ROWS: u64 = 12;
const SETUP: [&str; 3] = [
    "CREATE TABLE IF NOT EXISTS balances (k INT PRIMARY KEY, v INT)",
    "CREATE TABLE IF NOT EXISTS history (id INT, debited INT, credited INT)",
    "INSERT INTO balances SELECT generate_series(0, 11), 0 ON CONFLICT DO NOTHING",
];
const SINGLE: Shape = Shape::Single { cores: 2 };
const THREE: Shape = Shape::Cluster { nodes: 3, cores: 1 };
const SOUND: Adjust = |_| {};

/// The result of some work on the tables of [`SETUP`].
fn outcome<T: Default + 'static>(shape: Shape, adjust: Adjust, work: impl AsyncFnOnce(Meter) -> T + 'static) -> T {
    let found = Rc::new(Cell::new(T::default()));
    let result = found.clone();
    with_meter_of(Plan { adjust, ..small(1) }, shape, move |meter| async move {
        meter.setup(&SETUP).await;
        found.set(work(meter).await);
    });
    result.take()
}

fn change(k: u64) -> String {
    format!("UPDATE balances SET v = v + 1 WHERE k = {k}")
}

/// The mean requests to other cores of a read of an own row, of an INSERT, and of the commit of a single participant. Then the
/// requests to other nodes of a commit on all tablets.
async fn hops(meter: Meter) -> [f64; 4] {
    hops_of(&meter, meter.session(0, 0)).await
}

async fn hops_of(meter: &Meter, mut session: Session) -> [f64; 4] {
    let mut hops = [0.0; 4];
    for k in 0..ROWS {
        done(&mut session, &format!("BEGIN; {}", change(k))).await;
        let read = format!("SELECT v FROM balances WHERE k = {k}");
        for (sum, text) in hops.iter_mut().zip([read.as_str(), "INSERT INTO history VALUES (1)", "COMMIT"]) {
            *sum += meter.measure(ROWS, done(&mut session, text)).await.hops();
        }
    }
    assert_eq!(told(&mut session, "SELECT count(*) FROM history").await, "Int8(12)");
    for _ in 0..ROWS {
        done(&mut session, "BEGIN; UPDATE balances SET v = v + 1").await;
        let committing = async {
            done(&mut session, "COMMIT").await;
            meter.scenario.env.sleep(Duration::from_millis(1)).await;
        };
        hops[3] += meter.measure(ROWS, committing).await.node_hops;
        assert!(
            meter.shards().all(|shard| shard.tablets().led().iter().all(|it| it.transactions.undecided().is_empty()))
        );
    }
    hops
}

#[test]
fn own_rows_keyless_rows_and_decisions_take_no_calls() {
    for shape in [SINGLE, THREE] {
        let [read, insert, commit, spread] = outcome(shape, SOUND, hops);
        assert!(
            read < 0.1 && insert < 0.1 && commit < 1.0 && spread < 2.7,
            "{shape:?}: {read} {insert} {commit} {spread}"
        );
    }
}

#[test]
fn a_statement_with_a_timeout_sends_its_row_itself() {
    for setting in ["lock_timeout", "statement_timeout"] {
        let [_, insert, ..] = outcome(SINGLE, SOUND, async move |meter: Meter| {
            let mut session = meter.session(0, 0);
            done(&mut session, &format!("SET {setting} = '1min'")).await;
            hops_of(&meter, session).await
        });
        assert!(insert > 0.3, "{setting}: {insert}");
    }
}

/// The scripts after which a transaction misreads a row that it has changed.
async fn misread(meter: Meter) -> Vec<String> {
    let cases = [
        ("?; ?", "Int4(2)"),
        ("?; SAVEPOINT s; ?; ROLLBACK TO s", "Int4(1)"),
        ("SAVEPOINT s; ?; ROLLBACK TO s", "Int4(0)"),
        ("?; UPDATE balances SET v = 7", "Int4(7)"),
        ("?; DO $$ BEGIN ?; END $$", "Int4(2)"),
        ("?; DELETE FROM balances WHERE k = #", ""),
        ("?; UPDATE balances SET k = -1 WHERE k = #", ""),
        ("?; TRUNCATE balances", ""),
        ("?; ALTER TABLE balances DROP v, ADD v INT DEFAULT 9", "Int4(9)"),
    ];
    let (mut session, mut wrong) = (meter.session(0, 0), Vec::new());
    for (k, (script, expected)) in (0..ROWS / 2).flat_map(|k| cases.map(|case| (k, case))) {
        let script = script.replace('?', &change(k)).replace('#', &k.to_string());
        let seen = told(&mut session, &format!("BEGIN; {script}; SELECT v FROM balances WHERE k = {k}")).await;
        wrong.extend((seen != expected).then(|| format!("{script}: {seen}")));
        done(&mut session, "ROLLBACK").await;
    }
    wrong
}

#[test]
fn a_copy_of_an_own_row_ends_with_any_other_write_or_rollback() {
    for shape in [SINGLE, THREE] {
        assert_eq!(outcome(shape, SOUND, misread), Vec::<String>::new(), "{shape:?}");
    }
    let control: Adjust = |options| options.transactions.broken = Some(Broken::KeepsUndoneRows);
    assert!(outcome(SINGLE, control, misread).iter().any(|script| script.contains("ROLLBACK TO")));
}

/// How often a later statement misses a row without a key, and how often a table lock does not wait for its transaction.
async fn overlooked(meter: Meter) -> [u32; 2] {
    let (mut writer, mut other, mut counts) = (meter.session(0, 0), meter.session(0, 0), [0; 2]);
    for k in 0..ROWS / 2 {
        let begin = format!("BEGIN; {}; INSERT INTO history VALUES ({k})", change(k));
        let count = format!("SELECT count(*) FROM history WHERE id = {k}");
        counts[0] += u32::from(told(&mut writer, &format!("{begin}; {count}")).await != "Int8(1)");
        done(&mut writer, &format!("ROLLBACK; {begin}; ROLLBACK; {begin}")).await;
        let committing = async {
            meter.scenario.env.sleep(Duration::from_millis(300)).await;
            told(&mut writer, "COMMIT").await
        };
        let alter = format!("ALTER TABLE history ADD c{k} INT");
        let (error, ()) = zip(committing, done(&mut other, &alter)).await;
        // Even without the lock, no row commits with an outdated version of its table.
        assert_eq!(told(&mut other, &count).await, if error.is_empty() { "Int8(1)" } else { "Int8(0)" });
        counts[1] += u32::from(!error.is_empty());
    }
    counts
}

#[test]
fn a_deferred_row_is_seen_by_its_transaction_and_awaited_by_schema_changes() {
    for shape in [SINGLE, THREE] {
        assert_eq!(outcome(shape, SOUND, overlooked), [0, 0], "{shape:?}");
    }
    assert!(outcome(SINGLE, |options| options.transactions.broken = Some(Broken::HidesDeferredRow), overlooked)[0] > 0);
    assert!(
        outcome(SINGLE, |options| options.transactions.broken = Some(Broken::DefersWithoutLock), overlooked)[1] > 0
    );
}

#[test]
fn a_deferred_row_follows_its_partition() {
    outcome(THREE, SOUND, async |meter: Meter| {
        meter.setup(&["CREATE TABLE fixed (k INT PRIMARY KEY, v INT) PARTITION BY RANGE (k)"]).await;
        let node = meter.scenario.machines.all.iter().position(|machine| !leads_row(machine, "fixed", 0)).unwrap();
        let mut writers = [(); 8].map(|()| meter.session(node, 0));
        for (k, writer) in writers.iter_mut().enumerate() {
            done(writer, &format!("BEGIN; INSERT INTO fixed VALUES ({k}); INSERT INTO history VALUES ({k})")).await;
        }
        let (door, merge) = (meter.door(0, 0), || PartitionAction::Merge { pids: [0, 1] });
        for action in [merge(), merge(), PartitionAction::Split { pid: 0, key: None }] {
            door.coordinator.partitions().run(&TableName::table("history"), action, true).await.unwrap();
        }
        for writer in &mut writers {
            done(writer, "COMMIT").await;
        }
        assert_eq!(told(&mut writers[0], "SELECT count(*) FROM history").await, "Int8(8)");
    });
}

/// Whether a commit on all tablets is whole. With `crashes`, the last node loses its power as soon as the client has its answer.
fn is_whole(shape: Shape, adjust: Adjust, crashes: bool) -> bool {
    outcome(shape, adjust, async move |meter: Meter| {
        let (scenario, machines) = (&meter.scenario, &meter.scenario.machines);
        done(&mut meter.session(0, 0), "BEGIN; UPDATE balances SET v = 1; COMMIT").await;
        if let Some(last) = machines.all.last().filter(|_| crashes) {
            machines.stop(last, true);
            scenario.env.sleep(Duration::from_secs(3)).await;
            machines.start(last).expect("it starts");
        }
        ask_until_answered(scenario, &machines.all[0], "SELECT sum(v) FROM balances").await[0][0] == ROWS as i64
    })
}

#[test]
fn a_commit_is_forgotten_only_after_all_participants_have_confirmed_it() {
    for shape in [SINGLE, THREE] {
        assert!(is_whole(shape, SOUND, true), "{shape:?}");
        assert!(is_whole(shape, |options| options.transactions.broken = Some(Broken::LosesAnnouncements), false));
        assert!(!is_whole(shape, |options| options.transactions.broken = Some(Broken::TrustsAnnouncements), false));
    }
    assert!(!is_whole(THREE, |options| options.transactions.broken = Some(Broken::ForgetsUnconfirmed), true));
}

/// Moves one unit between two rows, and records that. False if it has misread its own write.
async fn transfer(client: &mut Client, id: usize) -> Result<bool, Failure> {
    let [debited, credited] = [0, ROWS / 2].map(|first| first + client.random.below(ROWS / 2));
    let begin = ["BEGIN", "BEGIN ISOLATION LEVEL READ COMMITTED"][id % 2];
    let (written, _) =
        client.run(&format!("{begin}; UPDATE balances SET v = v - 1 WHERE k = {debited} RETURNING v")).await?;
    let (read, _) = client.run(&format!("{}; SELECT v FROM balances WHERE k = {debited}", change(credited))).await?;
    client.run(&format!("INSERT INTO history VALUES ({id}, {debited}, {credited})")).await?;
    client.env.sleep(Duration::from_millis(client.random.below(100))).await;
    client.run("COMMIT").await?;
    Ok(written.iter().map(|row| number(row, 0)).eq(read.iter().map(|row| number(row, 0))))
}

/// Runs transfers under faults. Each must be in the history as its client was told, and the history must explain every balance.
fn violations(plan: Plan) -> Vec<String> {
    let found = Rc::new(RefCell::new(Vec::new()));
    let result = found.clone();
    with_table_of(Plan { sync_latency: Duration::from_millis(10), ..plan }, async move |scenario| {
        assert!(scenario.within(START_MAX, &SETUP.map(String::from), "a new cluster").await);
        let (answers, is_over) = (RefCell::new(Vec::new()), Cell::new(false));
        let run = async |mut client: Client| {
            while !is_over.get() {
                let id = answers.borrow().len();
                answers.borrow_mut().push(Told::Unknown);
                let answer = transfer(&mut client, id).await;
                assert!(!matches!(answer, Ok(false)), "transfer {id} has misread its own write");
                answers.borrow_mut()[id] = match answer {
                    Ok(_) => Told::Done,
                    Err(Failure::Refused(..)) => Told::NotDone,
                    Err(Failure::Unknown(_)) => Told::Unknown,
                };
                client.disconnect();
                client.env.sleep(Duration::from_millis(50)).await;
            }
        };
        let striking = async {
            scenario.env.sleep(Duration::from_secs(2)).await;
            strike(&scenario, "history", &is_over).await;
        };
        zip(join_all((0..3).map(|client| Box::pin(run(scenario.client(client)))).collect()), striking).await;
        let first = &scenario.machines.all[0];
        let counts = ask_until_answered(&scenario, first, "SELECT id, count(*) FROM history GROUP BY id").await;
        let query =
            "SELECT k FROM balances WHERE abs(v) <> (SELECT count(*) FROM history WHERE k IN (debited, credited))";
        let wrong = ask_until_answered(&scenario, first, query).await;
        let mut found = found.borrow_mut();
        found.extend(wrong.iter().map(|row| format!("balance {row:?} differs from its history")));
        found.extend([Told::compare(&answers.borrow(), &counts, 1), scenario.trace.take().1].concat());
        found.extend((counts.len() < 10).then(|| format!("only {} transfers were committed", counts.len())));
    });
    result.take()
}

#[test]
fn transfers_with_a_history_are_whole_under_faults() {
    for seed in seeds(0..2) {
        let cores = 1 + (seed / 2 % 2) as u16;
        assert_eq!(violations(Plan { cores, ..with_faults(seed) }), Vec::<String>::new(), "seed {seed}");
    }
}

#[test]
fn transfers_that_are_forgotten_unconfirmed_are_caught() {
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::TrustsAnnouncements);
    let found = violations(Plan { adjust, faults: 0, ..with_faults(0) });
    assert!(found.iter().any(|it| it.contains("differs")), "{found:?}");
}
