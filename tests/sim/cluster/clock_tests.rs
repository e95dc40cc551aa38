//! Multi-leader tables on nodes whose wall clocks are wrong: the order of writes, nodes that stamp nothing, and backups.

use super::{
    statement_tests::{ask, session, shard},
    tests::{found_unaided, plan, with_table_of},
    workload::divergence,
    *,
};
use distdb::{
    coordinator::{Export, RecordKey, RestoreStep},
    txn::Broken,
};

const HOUR: i64 = 3600;
const CREATE: &str = "CREATE TABLE t (k INT PRIMARY KEY, v TEXT) WITH (replication = 'multi')";
const ALONE: &str = "SET distdb.write_quorum = 'one'; SET distdb.read_quorum = 'one'";
const STAMPS_ALONE: Adjust = |options| options.transactions.broken = Some(Broken::StampsAlone);

fn upsert(value: &str) -> String {
    format!("INSERT INTO t VALUES (1, '{value}') ON CONFLICT (k) DO UPDATE SET v = excluded.v")
}

pub(super) fn shift_clock(machine: &Machine, seconds: i64) {
    machine.set_clock(WallClock { ahead_micros: seconds * 1_000_000, gains_micros: 0 });
}

pub(super) fn cut(machines: &Machines, one: usize, others: &[usize]) {
    for other in others {
        let (one, other) = (machines.all[one].address, machines.all[*other].address);
        machines.simulation.cut(one, other);
        machines.simulation.cut(other, one);
    }
}

/// Runs statements in a new session, whose token orders nothing. Returns the answer to the last.
pub(super) async fn run_on(machine: &Machine, statements: &[&str]) -> String {
    let (mut session, mut answer) = (session(machine), String::new());
    for statement in statements {
        answer = ask(&mut session, statement).await.unwrap_or_else(|error| panic!("{statement}: {error:?}"));
    }
    answer
}

async fn holds(machine: &Machine, condition: &str) -> bool {
    run_on(machine, &[&format!("SELECT count(*) FROM {condition}")]).await.starts_with("Int8(1)")
}

pub(super) async fn pass(env: &Env, seconds: u64) {
    env.sleep(Duration::from_secs(seconds)).await;
}

fn clock_troubles(machine: &Machine) -> Vec<String> {
    let troubles = shard(machine).status().troubles;
    troubles.iter().map(|trouble| trouble.message().to_owned()).filter(|message| message.contains("clock")).collect()
}

/// The third node is 30 seconds behind, and gets nothing from the first. Each of its writes follows one of the first node.
fn write_after_a_faster_clock(adjust: Adjust, later_wins: bool) {
    with_table_of(Plan { adjust, ..plan(1) }, move |Scenario { env, machines, .. }| async move {
        let [fast, between, slow] = [0, 1, 2].map(|number| &machines.all[number]);
        let counted = "CREATE TABLE c (k INT PRIMARY KEY, v TEXT, n pncounter) WITH (replication = 'multi')";
        let namespace = "CREATE TABLE kv.notes (partition_key TEXT, clustering_key TEXT DEFAULT '', value TEXT, \
                         PRIMARY KEY (partition_key, clustering_key)) WITH (replication = 'multi')";
        run_on(fast, &[CREATE, counted, namespace]).await;
        shift_clock(slow, -30);
        pass(&env, 5).await;
        cut(&machines, 0, &[2]);
        pass(&env, 15).await;

        run_on(fast, &[&upsert("first")]).await;
        run_on(slow, &[&upsert("second")]).await;
        assert_eq!(holds(between, "t WHERE k = 1 AND v = 'second'").await, later_wins);

        pass(&env, 5).await;
        let key = RecordKey { partition: b"k", clustering: b"" };
        let [writer, deleter] = [fast, slow].map(|machine| machine.door(0).expect("it serves").coordinator);
        writer.records().write("notes", key, Some(b"first")).await.unwrap();
        deleter.records().write("notes", key, None).await.unwrap();
        assert_eq!(holds(between, "kv.notes").await, !later_wins);

        // At R = 1 the read of the statement does not find the earlier write either.
        pass(&env, 5).await;
        let count = |value: &str| {
            format!("INSERT INTO c VALUES (1, '{value}', 1) ON CONFLICT (k) DO UPDATE SET v = excluded.v, n = c.n + 1")
        };
        run_on(fast, &[&count("first")]).await;
        run_on(slow, &["SET distdb.read_quorum = 'one'", &count("second")]).await;
        assert_eq!(holds(between, "c WHERE k = 1 AND v = 'second'").await, later_wins);
        assert!(holds(between, "c WHERE k = 1 AND n = 2").await);
    });
}

#[test]
fn a_write_wins_over_one_that_was_acknowledged_before() {
    write_after_a_faster_clock(|_| {}, true);
}

#[test]
fn a_write_that_is_stamped_without_its_quorum_loses() {
    write_after_a_faster_clock(STAMPS_ALONE, false);
}

/// The soak's plans as they are. To save time, those without multi-leader tables or with a long partition are skipped.
#[test]
#[ignore = "long: tests/soak.sh runs it"]
fn random_runs_find_writes_that_are_stamped_without_their_quorum() {
    let is_tried = |plan: &Plan| plan.multi_clients > 0 && plan.long_partition.is_none();
    found_unaided(is_tried, STAMPS_ALONE, &["a later write has lost"]);
}

#[test]
fn a_node_with_a_wrong_clock_stamps_nothing_for_a_quorum_when_its_partition_ends() {
    with_table_of(plan(1), |Scenario { env, machines, .. }| async move {
        let (wrong, other) = (&machines.all[0], &machines.all[1]);
        run_on(other, &[CREATE]).await;
        // The partitions end at different times between two pings.
        for millis in [0, 170, 340] {
            pass(&env, 5).await;
            cut(&machines, 0, &[1, 2]);
            env.sleep(Duration::from_millis(4000 + millis)).await;
            shift_clock(wrong, 8 * HOUR);
            machines.simulation.mend_all();
            // A write may succeed meanwhile, with another replica as its origin.
            let (mut own, write) = (session(wrong), upsert("wrong"));
            while !ask(&mut own, &write).await.is_err_and(|error| error.message().contains("seconds ahead")) {
                env.sleep(Duration::from_millis(5)).await;
            }
            shift_clock(wrong, 0);
        }
        pass(&env, 5).await;
        assert_eq!(clock_troubles(wrong), [""; 0]);
    });
}

#[test]
fn a_node_does_not_follow_the_clock_of_its_only_peer_into_the_future() {
    with_table_of(plan(1), |Scenario { env, machines, .. }| async move {
        let [wrong, right, last] = [0, 1, 2].map(|number| &machines.all[number]);
        run_on(right, &[CREATE]).await;
        pass(&env, 5).await;
        machines.stop(last, false);
        shift_clock(wrong, 8 * HOUR);
        pass(&env, 15).await;
        // A scan moves the session's token up to the node's time.
        let mut own = session(right);
        ask(&mut own, "SELECT count(*) FROM t").await.unwrap();
        shift_clock(wrong, 0);
        pass(&env, 5).await;
        ask(&mut own, &upsert("right")).await.unwrap();
    });
}

#[test]
fn a_node_whose_clock_is_far_off_stamps_nothing_and_recovers() {
    with_table_of(plan(1), |Scenario { env, machines, .. }| async move {
        let (wrong, other) = (&machines.all[0], &machines.all[1]);
        run_on(other, &[CREATE]).await;
        pass(&env, 5).await;
        for (seconds, restarts, says) in
            [(8 * HOUR, false, "28800 seconds ahead"), (-90, false, "90 seconds behind"), (HOUR, true, "3600 seconds")]
        {
            shift_clock(wrong, seconds);
            if restarts {
                machines.stop(wrong, false);
                machines.start(wrong).unwrap();
                while wrong.door(0).is_none() {
                    env.sleep(Duration::from_millis(1)).await;
                }
            }
            let refused = ask(&mut session(wrong), &upsert("wrong")).await.unwrap_err();
            assert!(refused.state() == SqlState::CANNOT_CONNECT_NOW && refused.message().contains(says), "{refused:?}");
            assert_eq!(clock_troubles(wrong), [refused.message()]);
            assert_eq!(clock_troubles(other), [""; 0]);

            // It still is a replica, and serves reads and Raft tables.
            pass(&env, 5).await;
            run_on(other, &["SET distdb.write_quorum = 'all'", &upsert("right")]).await;
            assert!(holds(wrong, "t WHERE v = 'right'").await);
            run_on(wrong, &[&format!("INSERT INTO late VALUES ({seconds})")]).await;

            shift_clock(wrong, 0);
            run_on(wrong, &["SET distdb.write_quorum = 'all'", &upsert("again")]).await;
            assert_eq!(clock_troubles(wrong), [""; 0]);
            assert!(
                holds(other, "t WHERE v = 'again' AND (_timestamp >> 22) / 1000 < extract(epoch FROM now()) + 5").await
            );
        }
    });
}

/// The first node is cut off, and runs statements while its clock is 8 hours ahead. Then all is well again.
pub(super) async fn write_in_the_future(env: &Env, machines: &Machines, statements: &[&str]) {
    pass(env, 5).await;
    cut(machines, 0, &[1, 2]);
    pass(env, 15).await;
    shift_clock(&machines.all[0], 8 * HOUR);
    run_on(&machines.all[0], &[&[ALONE], statements].concat()).await;
    shift_clock(&machines.all[0], 0);
    machines.simulation.mend_all();
    pass(env, 20).await;
}

#[test]
fn a_node_that_reaches_no_peer_goes_on_and_others_stamp_its_later_writes() {
    with_table_of(plan(1), |Scenario { env, machines, .. }| async move {
        let [ahead, other, last] = [0, 1, 2].map(|number| &machines.all[number]);
        run_on(other, &[&CREATE.replace("'multi'", "'multi', partitions = 1")]).await;
        write_in_the_future(&env, &machines, &["INSERT INTO t VALUES (2, 'future')"]).await;
        assert!(clock_troubles(ahead).iter().any(|message| message.contains("has stamped")));
        assert!(clock_troubles(other).iter().any(|message| message.contains("held back")));

        run_on(ahead, &[&upsert("first")]).await;
        assert!(holds(other, "t WHERE k = 1 AND v = 'first'").await);
        // The only other replica of the quorum has a clock that cannot be followed.
        machines.stop(last, false);
        pass(&env, 15).await;
        run_on(other, &[&upsert("second")]).await;
        assert!(holds(ahead, "t WHERE k = 1 AND v = 'second'").await);
    });
}

#[test]
fn a_single_node_whose_timestamps_are_ahead_grows() {
    const GROW: Restart = Restart { cores: 2, grows: true, stop_at: None, awaits_resize: true };
    with_table_of(Plan { cores: 2, restarts: vec![GROW], errands: Vec::new(), ..plan(1) }, |scenario| async move {
        let (Scenario { env, machines, .. }, single) = (&scenario, &scenario.machines.all[0]);
        let counted = "CREATE TABLE c (k INT PRIMARY KEY, n pncounter) WITH (replication = 'multi')";
        run_on(single, &[CREATE, counted, "INSERT INTO c VALUES (1, 1)"]).await;
        let coordinator = single.door(0).expect("it serves").coordinator;
        coordinator.hot_spots().mark_hot_key(&distdb::coordinator::TableName::table("t"), "1", 8).await.unwrap();
        drop(coordinator);
        // The clock of transactions stays ahead, as it is after the restore of a recovered cluster's backup.
        shift_clock(single, 8 * HOUR);
        run_on(single, &["UPDATE c SET n = n + 1"]).await;
        shift_clock(single, 0);
        // The buckets of the salted key must keep their order, which is not that of their values.
        for value in ["z", "y", "x", "w", "last"] {
            run_on(single, &[&upsert(value)]).await;
        }
        assert!(restarts::run(env, machines, &[GROW], Random::new(1, 12)).await);
        scenario.operator(5).run(2, Vec::new(), Rc::default()).await;
        scenario.operator(6).await_rest().await;
        assert_eq!(scenario.trace.take().1, [""; 0]);
        assert!(holds(single, "t WHERE k = 1 AND v = 'last'").await);
        for machine in &machines.all {
            run_on(machine, &["SET distdb.write_quorum = 3", "UPDATE c SET n = n + 1", &upsert("grown")]).await;
            assert_eq!(clock_troubles(machine), [""; 0]);
        }
        assert!(holds(single, "c, t WHERE n = 5 AND v = 'grown'").await);
    });
}

#[test]
fn a_backup_with_stamps_from_the_future_is_restored() {
    let backup = Rc::new(Cell::new(None));
    let made = backup.clone();
    with_table_of(plan(1), move |Scenario { env, machines, .. }| async move {
        let (first, other) = (&machines.all[0], &machines.all[1]);
        let tables = [
            CREATE,
            "CREATE TABLE c (k INT PRIMARY KEY, v TEXT, n pncounter, s orset) WITH (replication = 'multi')",
            "CREATE TABLE s (k INT PRIMARY KEY, v TEXT) WITH (replication = 'multi', conflict = 'vector')",
            "CREATE TABLE no_key (v TEXT)",
            "INSERT INTO c VALUES (1, 'old', 2, '{a}')",
        ];
        run_on(other, &tables).await;
        let update = "UPDATE c SET v = 'future', n = n + 3, s = array_append(s, 'b')";
        write_in_the_future(&env, &machines, &[&upsert("future"), update, "INSERT INTO s VALUES (1, 'future')"]).await;
        run_on(other, &[ALONE, "INSERT INTO s VALUES (1, 'now')"]).await;

        let (mut export, contents) = Export::begin(&shard(first)).await.unwrap();
        let mut pages = Vec::new();
        while let Some(page) = export.next_page().await.unwrap() {
            pages.push(page);
        }
        made.set(Some((contents, pages)));
    });
    let (contents, pages) = backup.take().expect("a backup");
    with_table_of(plan(2), move |Scenario { env, machines, .. }| async move {
        let (first, other) = (&machines.all[0], &machines.all[1]);
        run_on(first, &["DROP TABLE late"]).await;
        let target = first.door(0).expect("it serves").coordinator;
        let timestamp = distdb::base::time::Timestamp::from_millis(contents.timestamp.millis() + 400 * 86_400_000);
        let restore = target.restore(RestoreStep::Begin { timestamp }, &contents.catalog).await.unwrap().unwrap();
        // The second round stands for steps that are repeated after a lost answer.
        for page in pages.iter().chain(&pages) {
            let (table, index) = (contents.parts[page.part].table, contents.parts[page.part].index);
            pass(&env, 1).await;
            target.restore(RestoreStep::Write { restore, table, index }, &page.rows).await.unwrap();
        }
        target.restore(RestoreStep::Finish { restore }, &contents.catalog).await.unwrap();
        assert_eq!(divergence(shard(first)).await, None);
        for condition in [
            "t WHERE v = 'future'",
            "c WHERE v = 'future' AND n = 5 AND s = '{a,b}'",
            "s WHERE v = 'future' AND _siblings = 2",
            "pg_class WHERE relname = 't' AND reloptions::text LIKE '%restore%' IS NOT TRUE",
        ] {
            assert!(holds(other, condition).await, "{condition}");
        }
        run_on(other, &[&upsert("new"), "UPDATE c SET v = 'new', n = n + 1, s = array_remove(s, 'b')"]).await;
        assert!(holds(first, "t JOIN c USING (k, v) WHERE v = 'new' AND n = 6 AND s = '{a}'").await);
    });
}
