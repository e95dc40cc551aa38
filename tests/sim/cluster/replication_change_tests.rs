//! ALTER TABLE … SET of the replication options: under all faults, and where it meets hints, commits, locks and lost nodes.

use super::{
    clock_tests::{pass, write_in_the_future},
    history_tests::small_plan,
    job_tests::{keyspace, settle},
    load_tests::begin_copy,
    statement_tests::{ask, session, shard},
    tests::{found, plan, with_table_of},
    *,
};
use distdb::{
    base::join::join_all,
    catalog::replacement,
    cluster::{Change, Settings},
    coordinator::{PartitionAction, TableName},
    error::Effect,
    txn::Broken,
};
use futures_lite::future::{or, zip};

const ROWS: &str = "SELECT string_agg(k || '=' || v, ' ' ORDER BY k) FROM t";
const LISTED: &str = "SELECT string_agg(key || '=' || (data->>'v'), ' ' ORDER BY key) FROM system.divergent_ops";
const MODE: &str = "SELECT replication FROM system.tables WHERE table_name = 't'";
const STATE: &str = "SELECT state FROM system.jobs WHERE job LIKE 'change %'";

fn small(seed: u64) -> Plan {
    Plan { settings: Settings { tablets_per_core: 1, ..Settings::default() }, ..plan(seed) }
}

/// The one text that a statement returns; empty if there is none.
async fn text(machine: &Machine, sql: &str) -> String {
    let answer = ask(&mut session(machine), sql).await.unwrap_or_else(|error| panic!("{sql}: {error:?}"));
    answer.split_once('"').and_then(|(_, rest)| rest.rsplit_once('"')).map_or("", |(text, _)| text).to_owned()
}

async fn await_text(env: &Env, machine: &Machine, query: &str, part: &str) {
    let until = env.now() + HEALED_MAX;
    while !text(machine, query).await.contains(part) {
        assert!(env.now() < until, "{query}: {}; {}", text(machine, query).await, text(machine, STATE).await);
        env.sleep(Duration::from_millis(250)).await;
    }
}

/// Creates `t` with one row, in a cluster that replaces no replica.
async fn create(scenario: &Scenario, options: &str) {
    let first = &scenario.machines.all[0];
    let never = Change::Set { name: "replace_after".into(), value: Some(3600) };
    shard(first).control().change_topology(never).await.unwrap();
    text(first, &format!("CREATE TABLE t (k INT PRIMARY KEY, v TEXT) WITH ({options})")).await;
    text(first, "INSERT INTO t VALUES (1, 'old')").await;
    scenario.env.sleep(Duration::from_secs(10)).await;
}

/// Starts a job that cannot end yet.
async fn start_blocked(machine: &Machine, options: &str) {
    let mut session = session(machine);
    ask(&mut session, "SET statement_timeout = '8s'").await.unwrap();
    let error = ask(&mut session, &format!("ALTER TABLE t SET ({options})")).await.unwrap_err();
    assert_eq!((error.state(), error.effect()), (SqlState::QUERY_CANCELED, Effect::Unknown), "{error:?}");
}

fn cut_off(machines: &Machines, away: &Machine) {
    for other in machines.all.iter().filter(|other| other.id != away.id) {
        machines.simulation.cut(away.address, other.address);
        machines.simulation.cut(other.address, away.address);
    }
}

/// A machine with the leader or a replica of the first tablet of `t`, and another one.
fn owner_and_other(machines: &Machines) -> [&Machine; 2] {
    let catalog = shard(&machines.all[0]).catalog();
    let table = catalog.tables().find(|table| table.name == "t").unwrap();
    let tablet = catalog.keyspace(table.keyspace).unwrap().partitions()[0].tablet;
    let owner = machines.all.iter().find(|machine| shard(machine).tablets().peek(tablet).is_some()).unwrap();
    [owner, machines.all.iter().find(|other| other.id != owner.id).unwrap()]
}

#[test]
fn tables_change_their_replication_under_faults() {
    let range = std::env::var("DISTDB_SEEDS").unwrap_or_else(|_| "0..3".into());
    let (first, end) = range.split_once("..").unwrap();
    let mut changes = 0;
    for seed in first.parse::<u64>().unwrap()..end.parse().unwrap() {
        let outcome = run(&Plan { changes_replication: true, ..Plan::of(Plan::SMALL_FROM + seed) });
        assert!(outcome.violations.is_empty(), "{}\nseed {seed}: {:#?}", outcome.trace.join("\n"), outcome.violations);
        changes += outcome.counts.get("replication changes").copied().unwrap_or(0);
    }
    println!("{changes} changes");
    assert!(changes > 0);
}

#[test]
fn a_switch_without_the_last_changes_is_caught() {
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::SkipsLastChanges);
    let broken = |seed| Plan {
        changes_replication: true,
        clients: 0,
        faults: 4,
        kinds: &[Fault::ProcessKilled],
        sync_latency: Duration::from_millis(10),
        adjust,
        ..small(seed)
    };
    found(broken, &["of converted is"]);
}

#[test]
fn the_job_waits_for_a_replica_that_is_cut_off() {
    with_table_of(small(1), |scenario| async move {
        create(&scenario, "replication = 'multi', write_quorum = 'one', read_quorum = 'one'").await;
        let (env, [first, away]) = (&scenario.env, [0, 2].map(|number| &scenario.machines.all[number]));
        cut_off(&scenario.machines, away);
        env.sleep(Duration::from_secs(10)).await;
        start_blocked(first, "replication = 'raft'").await;
        await_text(env, first, STATE, "n3 cannot be reached").await;
        for other in ["rf = 2", "replication = 'multi'"] {
            let refused = ask(&mut session(first), &format!("ALTER TABLE t SET ({other})")).await.unwrap_err();
            assert_eq!(refused.state(), SqlState::OBJECT_IN_USE, "{refused:?}");
        }
        text(away, "INSERT INTO t VALUES (2, 'away'); DELETE FROM t WHERE k = 1").await;
        scenario.machines.simulation.mend_all();
        await_text(env, first, MODE, "raft").await;
        assert_eq!([text(first, ROWS).await, text(first, LISTED).await], ["2=away", ""]);
    });
}

#[test]
fn a_copy_into_a_multi_leader_table_that_changes_meanwhile_can_be_retried() {
    with_table_of(small(1), |scenario| async move {
        create(&scenario, "replication = 'multi', rf = 3").await;
        let machine = &scenario.machines.all[0];
        let mut loader = session(machine);
        begin_copy(&mut loader, "t").await.unwrap();
        loader.copy_data(b"2\tnew\n").await.unwrap();
        text(machine, "ALTER TABLE t SET (rf = 2)").await;
        let error = loader.copy_done().await.unwrap_err();
        assert_eq!((error.state(), error.effect()), (SqlState::SERIALIZATION_FAILURE, Effect::NotDone), "{error:?}");
        assert_eq!(text(machine, ROWS).await, "1=old");
    });
}

/// The only copy of a row is a hint, which its paused node does not deliver.
fn change_with_hint(adjust: Adjust, expected: [&'static str; 2]) {
    with_table_of(Plan { adjust, ..small(1) }, move |scenario| async move {
        create(&scenario, "replication = 'multi', partitions = 1, rf = 1, sloppy = true").await;
        let (Scenario { env, machines, .. }, [away, other]) = (&scenario, owner_and_other(&scenario.machines));
        cut_off(machines, away);
        env.sleep(Duration::from_secs(10)).await;
        text(other, "INSERT INTO t VALUES (2, 'hinted') ON CONFLICT (k) DO UPDATE SET v = excluded.v").await;
        let name = text(other, "SELECT node FROM system.hints").await;
        let keeper = shard(machines.all.iter().find(|machine| machine.name() == name).unwrap());
        keeper.tablets().multi().set_paused(true).await;
        machines.simulation.mend_all();
        env.sleep(Duration::from_secs(15)).await;
        text(other, "ALTER TABLE t SET (sloppy = false)").await;
        let resuming = async {
            env.sleep(Duration::from_secs(10)).await;
            keeper.tablets().multi().set_paused(false).await;
            env.sleep(Duration::from_secs(5)).await;
        };
        zip(text(away, "ALTER TABLE t SET (replication = 'raft', rf = 3)"), resuming).await;
        assert_eq!([text(other, ROWS).await, text(other, LISTED).await], expected);
    });
}

#[test]
fn hints_from_before_sloppy_was_turned_off_are_awaited() {
    change_with_hint(|_| {}, ["1=old 2=hinted", ""]);
}

#[test]
fn a_hint_that_arrives_after_the_switch_is_listed() {
    change_with_hint(|options| options.transactions.broken = Some(Broken::SwitchesBeforeHints), ["1=old", "2=hinted"]);
}

#[test]
fn the_write_of_a_deposed_leader_after_the_switch_is_listed() {
    with_table_of(small(1), |scenario| async move {
        create(&scenario, "replication = 'leader'").await;
        let [away, other] = owner_and_other(&scenario.machines);
        cut_off(&scenario.machines, away);
        scenario.env.sleep(Duration::from_secs(10)).await;
        text(other, "ALTER TABLE t SET (replication = 'raft')").await;
        text(away, "INSERT INTO t VALUES (2, 'late')").await;
        scenario.machines.simulation.mend_all();
        await_text(&scenario.env, other, LISTED, "2=late").await;
        assert_eq!(text(other, ROWS).await, "1=old");
    });
}

#[test]
fn a_commit_that_the_switch_overtakes_is_not_acknowledged() {
    with_table_of(small(1), |scenario| async move {
        create(&scenario, "replication = 'multi'").await;
        let first = &scenario.machines.all[0];
        let [mut overtaken, mut open] = [session(first), session(first)];
        for (session, key) in [(&mut overtaken, 2), (&mut open, 3)] {
            ask(session, "SET distdb.mixed_transactions = on").await.unwrap();
            let writes = format!("BEGIN; INSERT INTO late VALUES ({key}); INSERT INTO t VALUES ({key}, 'buffered')");
            ask(session, &writes).await.unwrap();
        }
        // The commit passes its check, and is not polled again until the table has switched.
        let mut commit = Box::pin(ask(&mut overtaken, "COMMIT"));
        assert!(futures_lite::future::poll_once(&mut commit).await.is_none());
        text(first, "ALTER TABLE t SET (replication = 'raft')").await;
        let error = commit.await.unwrap_err();
        assert_eq!(error.state(), SqlState::STATEMENT_COMPLETION_UNKNOWN, "{error:?}");
        assert_eq!(ask(&mut open, "COMMIT").await.unwrap_err().state(), SqlState::SERIALIZATION_FAILURE);
        assert_eq!([text(first, ROWS).await, text(first, LISTED).await], ["1=old", "2=buffered"]);
        assert_eq!(text(first, "SELECT string_agg(k::text, ' ') FROM late").await, "2");
    });
}

#[test]
fn a_commit_is_listed_after_two_switches_but_not_after_a_truncation() {
    const KEYS: &str =
        "SELECT string_agg(key || '=' || coalesce(data->>'v', '-'), ' ' ORDER BY key) FROM system.divergent_ops";
    for nodes in [1, 3] {
        with_table_of(small_plan(1, nodes), move |scenario| async move {
            create(&scenario, "replication = 'multi'").await;
            let first = &scenario.machines.all[0];
            text(first, "CREATE TABLE twin (k INT PRIMARY KEY) WITH (replication = 'multi')").await;
            let there_and_back =
                ["ALTER TABLE t SET (replication = 'raft')", "ALTER TABLE t SET (replication = 'multi')"];
            let unknown = Some(SqlState::STATEMENT_COMPLETION_UNKNOWN);
            for (key, changes, expected) in [(2, &there_and_back[..], unknown), (3, &["TRUNCATE t"][..], None)] {
                let mut overtaken = session(first);
                ask(&mut overtaken, "SET distdb.mixed_transactions = on").await.unwrap();
                ask(&mut overtaken, &format!("BEGIN; INSERT INTO late VALUES ({key})")).await.unwrap();
                ask(&mut overtaken, &format!("DELETE FROM t; INSERT INTO t VALUES ({key}, 'new')")).await.unwrap();
                let mut commit = Box::pin(ask(&mut overtaken, "COMMIT"));
                assert!(futures_lite::future::poll_once(&mut commit).await.is_none());
                for change in changes {
                    text(first, change).await;
                }
                assert_eq!(keyspace(&scenario, "t").id, keyspace(&scenario, "twin").id);
                assert_eq!(commit.await.err().map(|error| error.state()), expected, "{nodes} nodes, {changes:?}");
                assert_eq!(text(first, KEYS).await, "1=- 2=new");
            }
        });
    }
}

/// Four sessions repeat transactions of this length, so that three are always open. It never returns.
async fn overlap_writers(env: &Env, machine: &Machine, length: Duration) {
    let write = |number: u32| async move {
        let mut writer = session(machine);
        let upsert = format!("BEGIN; INSERT INTO t VALUES ({number}, '') ON CONFLICT (k) DO UPDATE SET v = 'new'");
        env.sleep(length / 4 * number).await;
        for _ in 0..u64::MAX {
            let began = env.now();
            let failure = ask(&mut writer, &upsert).await.err();
            assert!(failure.as_ref().is_none_or(|it| it.state() == SqlState::SERIALIZATION_FAILURE), "{failure:?}");
            assert!(env.now() - began < Duration::from_secs(9), "a writer has waited for {:?}", env.now() - began);
            env.sleep(length).await;
            ask(&mut writer, "COMMIT").await.unwrap();
        }
    };
    join_all((0..4).map(|number| Box::pin(write(number))).collect()).await;
}

#[test]
fn the_switch_gets_past_overlapping_writers_or_names_them() {
    for (nodes, seconds, query, part) in
        [(1, 7, MODE, "leader"), (3, 7, MODE, "leader"), (1, 20, STATE, "open transaction")]
    {
        with_table_of(small_plan(1, nodes), move |scenario| async move {
            create(&scenario, "replication = 'raft'").await;
            let (env, first) = (&scenario.env, &scenario.machines.all[0]);
            let changing = async {
                pass(env, seconds).await;
                start_blocked(first, "replication = 'leader'").await;
                pass(env, 27).await;
                assert!(text(first, query).await.contains(part), "{nodes}, {seconds}: {}", text(first, STATE).await);
            };
            or(changing, overlap_writers(env, first, Duration::from_secs(seconds))).await;
        });
    }
}

#[test]
fn rows_from_the_future_hold_up_only_the_jobs_of_their_table() {
    const MOVES: &str = "SELECT string_agg(state, ' ') FROM system.jobs WHERE id LIKE 'rows%'";
    const CLOCK: &str = "node n1 made while its clock was far ahead";
    with_table_of(small(1), |scenario| async move {
        let (Scenario { env, machines, .. }, second) = (&scenario, &scenario.machines.all[1]);
        create(&scenario, "replication = 'multi'").await;
        for name in ["other", "ranged"] {
            let options = "PARTITION BY RANGE (k) WITH (replication = 'multi')";
            text(second, &format!("CREATE TABLE {name} (k INT PRIMARY KEY, v TEXT) {options}")).await;
        }
        text(second, "INSERT INTO other VALUES (1, 'a'), (9, 'b')").await;
        // The held-back rows fill more than one page of a pull.
        let long = [1, 2, 9].map(|key| format!("INSERT INTO ranged VALUES ({key}, repeat('v', 600000))"));
        let spread = "INSERT INTO t SELECT generate_series(2, 30), 'future'";
        write_in_the_future(env, machines, &[spread, &long[0], &long[1], &long[2]]).await;
        let partitions = second.door(0).expect("it serves").coordinator.partitions();
        let split = || PartitionAction::Split { pid: 0, key: Some("5".into()) };

        partitions.run(&TableName::table("other"), split(), false).await.unwrap();
        settle(&scenario).await;
        let mut altering = session(second);
        ask(&mut altering, "SET statement_timeout = '20s'").await.unwrap();
        ask(&mut altering, "ALTER TABLE other SET (replication = 'raft')").await.unwrap();
        assert_eq!(text(second, "SELECT string_agg(v, ' ' ORDER BY k) FROM other").await, "a b");

        start_blocked(second, "replication = 'raft'").await;
        await_text(env, second, STATE, CLOCK).await;
        text(second, "TRUNCATE t").await;
        await_text(env, second, MODE, "raft").await;

        partitions.run(&TableName::table("ranged"), split(), false).await.unwrap();
        pass(env, 3).await;
        await_text(env, second, MOVES, CLOCK).await;
        text(second, "TRUNCATE ranged").await;
        settle(&scenario).await;
        text(second, "SET distdb.read_quorum = 'all'; INSERT INTO ranged VALUES (1, 'now'), (9, 'now')").await;
        let current =
            "SELECT count(*)::text FROM ranged WHERE (_timestamp >> 22) / 1000 < extract(epoch FROM now()) + 5";
        assert_eq!(text(second, current).await, "2");
    });
}

#[test]
fn automatic_bounds_stay_automatic() {
    with_table_of(small_plan(1, 1), |scenario| async move {
        let first = &scenario.machines.all[0];
        let small = Change::Set { name: "split_bytes".into(), value: Some(1 << 20) };
        shard(first).control().change_topology(small).await.unwrap();
        text(first, "CREATE TABLE t (k INT PRIMARY KEY, v TEXT) PARTITION BY RANGE (k) WITH (bounds = '{10}')").await;
        text(first, "INSERT INTO t SELECT g, repeat('v', 4000) FROM generate_series(1, 400) g").await;
        pass(&scenario.env, 30).await;
        let automatic = || Vec::from_iter(keyspace(&scenario, "t").partitions().iter().map(|it| it.is_automatic));
        assert_eq!(automatic(), [false, false, true]);
        text(first, "ALTER TABLE t SET (rf = 3)").await;
        assert_eq!(automatic(), [false, false, true]);
    });
}

#[test]
fn a_split_and_a_merge_wait_for_a_change_of_replication_and_outlast_it() {
    const MOVES: &str = "SELECT string_agg(state, ' ') FROM system.jobs WHERE id LIKE 'rows%'";
    with_table_of(small(1), |scenario| async move {
        let first = &scenario.machines.all[0];
        text(first, "CREATE TABLE t (k INT PRIMARY KEY) PARTITION BY RANGE (k) WITH (bounds = '{20}')").await;
        text(first, "INSERT INTO t VALUES (1), (9), (21)").await;
        let mut holder = session(first);
        ask(&mut holder, "BEGIN; LOCK t IN ACCESS SHARE MODE").await.unwrap();
        start_blocked(first, "rf = 2").await;
        let partitions = first.door(0).expect("it serves").coordinator.partitions();
        let split = PartitionAction::Split { pid: 0, key: Some("5".into()) };
        partitions.run(&TableName::table("t"), split, false).await.unwrap();
        await_text(&scenario.env, first, MOVES, "waiting: table t is changing its replication").await;
        partitions.run(&TableName::table("t"), PartitionAction::Merge { pids: [1, 2] }, false).await.unwrap();
        let starts = || Vec::from_iter(keyspace(&scenario, "t").partitions().iter().map(|it| it.start.clone()));
        let wanted = starts()[..2].to_vec();
        ask(&mut holder, "COMMIT").await.unwrap();
        text(first, "ALTER TABLE t SET (rf = 2)").await;
        settle(&scenario).await;
        assert_eq!(starts(), wanted);
        assert_eq!(text(first, "SELECT sum(k)::text FROM t").await, "31");
    });
}

#[test]
fn a_cancellation_does_not_pause_balancing() {
    with_table_of(small_plan(1, 1), |scenario| async move {
        create(&scenario, "replication = 'raft'").await;
        let first = &scenario.machines.all[0];
        let mut holder = session(first);
        ask(&mut holder, "BEGIN; LOCK t IN ACCESS SHARE MODE").await.unwrap();
        start_blocked(first, "rf = 3").await;
        let id = text(first, "SELECT id FROM system.jobs WHERE id LIKE 'table-%'").await;
        first.door(0).expect("it serves").coordinator.partitions().cancel_job(&id).await.unwrap();
        assert_eq!(text(first, STATE).await, "");
        assert!(!shard(first).control().topology().is_balancing_paused());
    });
}

#[test]
fn writers_go_on_while_the_switch_waits_for_other_transactions() {
    with_table_of(small(1), |scenario| async move {
        create(&scenario, "replication = 'raft'").await;
        let (env, first) = (&scenario.env, &scenario.machines.all[0]);
        let [mut writer, mut unrelated, mut reader] = [(); 3].map(|()| session(first));
        ask(&mut writer, "BEGIN; INSERT INTO t VALUES (2, 'open')").await.unwrap();
        start_blocked(first, "replication = 'leader'").await;
        ask(&mut unrelated, "BEGIN; CREATE TABLE unrelated (k INT)").await.unwrap();
        ask(&mut writer, "COMMIT").await.unwrap();
        ask(&mut reader, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT * FROM late").await.unwrap();
        let mut waited = Duration::ZERO;
        for round in 0..60 {
            let began = env.now();
            text(first, &format!("UPDATE t SET v = '{round}' WHERE k = 1")).await;
            waited += env.now() - began;
            env.sleep(Duration::from_millis(250)).await;
        }
        assert!(waited < Duration::from_secs(3), "{waited:?}");
        assert_eq!(text(first, MODE).await, "raft");
        ask(&mut unrelated, "INSERT INTO late VALUES (1); COMMIT").await.unwrap();
        await_text(env, first, MODE, "leader").await;
        assert_eq!(text(first, ROWS).await, "1=59 2=open");
        // At its snapshot the new storage lacked row 2.
        assert_eq!(ask(&mut reader, ROWS).await.unwrap_err().state(), SqlState::SERIALIZATION_FAILURE);
    });
}

#[test]
fn another_node_takes_the_job_over_and_follows_schema_changes() {
    with_table_of(small(1), |scenario| async move {
        create(&scenario, "replication = 'raft'").await;
        let (env, [first, runner]) = (&scenario.env, [0, 2].map(|number| &scenario.machines.all[number]));
        let mut holder = session(first);
        ask(&mut holder, "BEGIN; LOCK t IN ACCESS SHARE MODE").await.unwrap();
        start_blocked(runner, "rf = 3").await;
        text(first, "CREATE UNIQUE INDEX ON t (v)").await;
        scenario.machines.stop(runner, true);
        ask(&mut holder, "ROLLBACK").await.unwrap();
        env.sleep(Duration::from_secs(30)).await;
        assert_eq!(replacement::pending(&shard(first).catalog()).count(), 0, "{}", text(first, STATE).await);
        let catalog = shard(first).catalog();
        let table = catalog.tables().find(|table| table.name == "t").unwrap();
        assert_eq!(catalog.keyspace(table.keyspace).unwrap().replication.factor, Some(3));
        let duplicate = ask(&mut session(first), "INSERT INTO t VALUES (2, 'old')").await.unwrap_err();
        assert_eq!(duplicate.state(), SqlState::UNIQUE_VIOLATION);
    });
}

/// The runner is killed when its checkpoint has one page of rows, it has written a second, and rows of all pages have changed.
fn resume_after_a_crash(old: &'static str, new: &'static str) {
    const DIGEST: &str = "SELECT count(*) || ' ' || md5(string_agg(k || v, ' ' ORDER BY k)) FROM t";
    with_table_of(small(1), move |scenario| async move {
        create(&scenario, old).await;
        let (env, [first, runner]) = (&scenario.env, [0, 2].map(|number| &scenario.machines.all[number]));
        text(first, "INSERT INTO t SELECT g, repeat('v', 1000) FROM generate_series(2, 750) g").await;
        let slow = Change::Set { name: "max_transfer_rate".into(), value: Some(1 << 20) };
        shard(first).control().change_topology(slow).await.unwrap();
        env.sleep(Duration::from_secs(5)).await;
        // Takes so many seconds of the runner's transfer rate, after those that are taken already.
        let delay = |seconds: usize| async move {
            env.timeout(Duration::from_millis(1), shard(runner).tablets().pace_transfer(seconds << 20)).await;
        };
        let saved = || {
            let catalog = shard(first).catalog();
            let job = replacement::pending(&catalog).next().expect("the job runs");
            job.change.checkpoint.as_ref().map(|checkpoint| (job.hidden.storage, checkpoint.positions[0].bytes))
        };
        delay(45).await;
        start_blocked(runner, new).await;
        env.sleep(Duration::from_secs(10)).await;
        delay(10).await;
        while saved().is_none() {
            env.sleep(Duration::from_millis(250)).await;
        }
        env.sleep(Duration::from_secs(3)).await;
        delay(60).await;
        env.sleep(Duration::from_secs(12)).await;
        let (storage, bytes) = saved().unwrap();
        assert!((200_000..400_000).contains(&bytes), "{bytes} bytes are in the checkpoint");
        text(first, "DELETE FROM t WHERE k % 3 = 0").await;
        text(first, "UPDATE t SET v = 'new' WHERE k % 3 = 1").await;
        let expected = text(first, DIGEST).await;
        scenario.machines.stop(runner, true);
        // For so long that the runner's own snapshot no longer keeps the deletions.
        env.sleep(Duration::from_secs(50)).await;
        scenario.machines.start(runner).unwrap();
        env.sleep(Duration::from_secs(20)).await;
        await_text(env, first, "SELECT 'jobs: ' || count(*) FROM system.jobs WHERE job LIKE 'change %'", ": 0").await;
        assert_eq!(text(first, DIGEST).await, expected);
        assert!(shard(first).catalog().table_of_storage(storage).is_some_and(|it| it.name == "t"), "it started over");
    });
}

#[test]
fn a_copy_between_raft_tablets_resumes_on_another_node() {
    resume_after_a_crash("partitions = 1", "rf = 3");
}

#[test]
fn a_copy_into_multi_leader_records_resumes_on_another_node() {
    resume_after_a_crash("partitions = 1", "replication = 'multi', conflict = 'vector'");
}

#[test]
fn a_copy_of_multi_leader_records_resumes_on_another_node() {
    resume_after_a_crash("replication = 'multi', partitions = 1", "replication = 'raft'");
}

#[test]
fn a_constraint_that_is_added_during_the_job_ends_it() {
    with_table_of(small(1), |scenario| async move {
        create(&scenario, "replication = 'raft'").await;
        let first = &scenario.machines.all[0];
        let [mut holder, mut altering] = [session(first), session(first)];
        ask(&mut holder, "BEGIN; LOCK t IN ACCESS SHARE MODE").await.unwrap();
        let adding = async {
            await_text(&scenario.env, first, STATE, "an open transaction").await;
            text(first, "CREATE UNIQUE INDEX ON t (v)").await;
        };
        let (refused, ()) = zip(ask(&mut altering, "ALTER TABLE t SET (replication = 'multi')"), adding).await;
        assert_eq!(refused.unwrap_err().state(), SqlState::FEATURE_NOT_SUPPORTED);
        assert_eq!([text(first, MODE).await, text(first, ROWS).await, text(first, STATE).await], ["raft", "1=old", ""]);
    });
}
