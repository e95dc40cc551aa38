//! A transaction that a tablet has rolled back by itself neither reads nor commits without that part.

use super::{
    commit_tests::small,
    snapshot_tests::{done, told},
    statement_tests::{BALANCED, ask, session},
    tests::with_table_of,
    *,
};
use distdb::{
    coordinator::{PartitionAction, TableName},
    txn::Broken,
};

const GROUPS: usize = 12;

/// Leaves transactions with a debit each idle until the tablets give them up, and lets other transactions fill the tablets' lists.
/// Returns how many of them then read a row without their debit, and how many commit a credit without it.
fn torn(adjust: Adjust) -> (usize, usize) {
    let result = Rc::new(Cell::new((0, 0)));
    let counts = result.clone();
    with_table_of(Plan { adjust, ..small(1) }, async move |Scenario { env, machines, .. }| {
        env.sleep(BALANCED).await;
        let (other, idle) = (&machines.all[0], &machines.all[2]);
        let mut admin = session(other);
        let create = "CREATE TABLE a (g INT, n INT, v INT, PRIMARY KEY (g, n)) PARTITION BY HASH (g)";
        ask(&mut admin, create).await.unwrap();
        let fill =
            format!("INSERT INTO a SELECT g, n, 100 FROM generate_series(1, {GROUPS}) g, generate_series(1, 2) n");
        ask(&mut admin, &fill).await.unwrap();
        let mut sessions = [(); GROUPS].map(|()| session(idle));
        for (g, session) in (1..).zip(&mut sessions) {
            ask(session, &format!("BEGIN; UPDATE a SET v = v - 10 WHERE g = {g} AND n = 1")).await.unwrap();
        }
        env.sleep(Duration::from_secs(8)).await;
        for _ in 0..8 {
            ask(&mut admin, "DELETE FROM a WHERE v < 0").await.unwrap();
        }
        env.sleep(Duration::from_secs(1)).await;
        let mut misread = 0;
        for (g, session) in (1..).zip(&mut sessions) {
            let text = match g % 3 {
                0 => format!("SELECT 1 FROM a WHERE g = {g} AND n = 1 AND v = 100"),
                1 => format!("SELECT 1 FROM a WHERE g + 0 = {g} AND n = 1 AND v = 100"),
                _ => format!("UPDATE a SET v = v + 10 WHERE g = {g} AND n = 2; COMMIT"),
            };
            match ask(session, &text).await {
                Ok(answer) => misread += usize::from(answer.ends_with("SELECT 1")),
                Err(error) => assert_eq!(error.state(), SqlState::SERIALIZATION_FAILURE, "{text}"),
            }
        }
        let unbalanced = ask(&mut admin, "SELECT g FROM a GROUP BY g HAVING sum(v) <> 200").await.unwrap();
        counts.set((misread, unbalanced.rsplit(' ').next().unwrap().parse().unwrap()));
    });
    result.get()
}

fn forgetful(options: &mut distdb::txn::Options, broken: Option<Broken>) {
    (options.idle_max, options.aborts_remembered_max, options.broken) = (Duration::from_secs(5), 2, broken);
}

#[test]
fn a_transaction_that_has_lost_a_write_is_refused() {
    assert_eq!(torn(|options| forgetful(&mut options.transactions, None)), (0, 0));
    let (misread, halves) = torn(|options| forgetful(&mut options.transactions, Some(Broken::TrustsMemory)));
    assert!(misread > 0 && halves > 0, "the control: {misread}, {halves}");
}

#[test]
fn what_calls_expect_protects_it_when_the_tablet_has_forgotten() {
    assert_eq!(torn(|options| forgetful(&mut options.transactions, Some(Broken::ForgetsAborts))), (0, 0));
}

#[test]
fn the_tablet_protects_it_when_calls_state_nothing() {
    assert_eq!(torn(|options| forgetful(&mut options.transactions, Some(Broken::IgnoresExpected))), (0, 0));
}

#[test]
fn a_statement_fails_after_a_move_has_left_earlier_writes_behind() {
    // As for sessions on a node that the move cannot reach. It waits for the others.
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::SwitchesWithoutPause);
    with_table_of(Plan { adjust, ..small(1) }, async |Scenario { env, machines, .. }| {
        env.sleep(BALANCED).await;
        let (machine, create) = (&machines.all[0], "CREATE TABLE r (k INT PRIMARY KEY) PARTITION BY RANGE (k)");
        done(&mut session(machine), create).await;
        // The second query fails by itself without its row. The row of the third stays where it is.
        let cases = [(7, "count(*)", "40001"), (8, "1 / count(*)", "40001"), (1, "count(*)", "Int8(1)")];
        let mut writers = cases.map(|_| session(machine));
        for ((key, ..), writer) in cases.iter().zip(&mut writers) {
            done(writer, &format!("BEGIN ISOLATION LEVEL READ COMMITTED; INSERT INTO r VALUES ({key})")).await;
        }
        let (door, split) = (machine.door(0).unwrap(), PartitionAction::Split { pid: 0, key: Some("5".into()) });
        door.coordinator.partitions().run(&TableName::table("r"), split, true).await.unwrap();
        for ((key, value, expected), writer) in cases.into_iter().zip(&mut writers) {
            assert_eq!(told(writer, &format!("SELECT {value} FROM r WHERE k = {key}")).await, expected, "{key}");
        }
    });
}

/// The plans are those of the soak, with nothing chosen for this fault.
#[test]
#[ignore = "long: tests/soak.sh runs it"]
fn random_runs_find_a_tablet_that_trusts_its_memory() {
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::TrustsMemory);
    super::tests::found_unaided(|_| true, adjust, &["committed in part", "misses its own entries", "do not add up"]);
}
