//! Explicit locks outlast a planned change of leaders, and their holder learns when a crash has lost them.

use super::{
    statement_tests::{BALANCED, ask, session, shard},
    tests::{led, plan, with_table_of},
    *,
};
use distdb::{catalog::CLUSTER_SYSTEM_TABLET, coordinator::Session};

/// The machine that leads the system tablet, and another one.
fn system_leader(machines: &Machines) -> (&Machine, &Machine) {
    let leads = |machine: &&Machine| led(machine).iter().any(|(tablet, _)| *tablet == CLUSTER_SYSTEM_TABLET);
    let (leaders, others): (Vec<&Machine>, Vec<&Machine>) = machines.all.iter().partition(leads);
    (leaders[0], others[0])
}

async fn state(session: &mut Session, text: &str) -> Option<SqlState> {
    ask(session, text).await.err().map(|error| error.state())
}

#[test]
fn locks_keep_their_modes_through_a_handover() {
    with_table_of(plan(1), async |Scenario { env, machines, .. }| {
        env.sleep(BALANCED).await;
        let (leader, other) = system_leader(&machines);
        let [mut holder, mut rival] = [(); 2].map(|()| session(other));
        ask(&mut holder, "CREATE TABLE t (k INT PRIMARY KEY, v INT)").await.unwrap();
        ask(&mut holder, "INSERT INTO t SELECT generate_series(1, 30), 0").await.unwrap();
        ask(&mut holder, "SELECT pg_advisory_lock_shared(1)").await.unwrap();
        ask(&mut holder, "BEGIN; SELECT k FROM t FOR KEY SHARE").await.unwrap();

        shard(leader).tablets().raft().unwrap().all().iter().for_each(|replica| replica.must_yield.set(true));
        env.sleep(Duration::from_secs(5)).await;
        assert!(led(leader).is_empty());

        let tries = "SELECT 1 WHERE pg_try_advisory_xact_lock_shared(1) AND NOT pg_try_advisory_xact_lock(1)";
        assert!(ask(&mut rival, tries).await.unwrap().ends_with("SELECT 1"));
        assert_eq!(ask(&mut rival, "SELECT k FROM t FOR UPDATE SKIP LOCKED").await.unwrap(), "SELECT 0");
        assert_eq!(ask(&mut rival, "UPDATE t SET v = 1").await.unwrap(), "UPDATE 30");
        ask(&mut holder, "INSERT INTO t VALUES (31, 0); COMMIT").await.unwrap();
        assert_eq!(ask(&mut rival, "DELETE FROM t").await.unwrap(), "DELETE 31");
    });
}

#[test]
fn the_holders_of_lost_advisory_locks_cannot_go_on() {
    with_table_of(plan(1), async |Scenario { env, machines, .. }| {
        env.sleep(BALANCED).await;
        let (leader, other) = system_leader(&machines);
        let [mut of_session, mut of_transaction, mut rival] = [(); 3].map(|()| session(other));
        ask(&mut rival, "CREATE TABLE t (k INT PRIMARY KEY)").await.unwrap();
        ask(&mut of_session, "SELECT pg_advisory_lock(1)").await.unwrap();
        ask(&mut of_transaction, "BEGIN; SELECT pg_advisory_xact_lock(2)").await.unwrap();

        machines.stop(leader, true);
        env.sleep(Duration::from_secs(20)).await;

        ask(&mut rival, "SELECT pg_advisory_lock(1), pg_advisory_lock(2)").await.unwrap();
        assert_eq!(state(&mut of_session, "SELECT 1").await, Some(SqlState::ADMIN_SHUTDOWN));
        let written = state(&mut of_transaction, "INSERT INTO t VALUES (1); COMMIT").await;
        assert_eq!(written, Some(SqlState::SERIALIZATION_FAILURE));
    });
}

/// Locks a table in SHARE mode, and tries to upgrade the lock and commit. If `is_lost`, another session writes in between.
fn upgrade_table_lock(is_lost: bool, expected: Option<SqlState>) {
    with_table_of(plan(1), async move |Scenario { env, machines, .. }| {
        env.sleep(BALANCED).await;
        let [mut holder, mut writer] = [(); 2].map(|()| session(&machines.all[0]));
        ask(&mut holder, "CREATE TABLE t (k INT PRIMARY KEY)").await.unwrap();
        ask(&mut holder, "BEGIN; LOCK TABLE t IN SHARE MODE").await.unwrap();
        if is_lost {
            // What the leaders do when the holder's node has been silent for two seconds.
            for door in machines.all.iter().flat_map(Machine::doors) {
                for tablet in
                    door.coordinator.shard().tablets().led().iter().filter(|it| it.id != CLUSTER_SYSTEM_TABLET)
                {
                    let owners = tablet.transactions.abandon(|_, _| true);
                    owners.into_iter().for_each(|owner| tablet.transactions.unfence_abandoned(owner));
                }
            }
            ask(&mut writer, "INSERT INTO t VALUES (1)").await.unwrap();
        }
        assert_eq!(state(&mut holder, "LOCK TABLE t IN EXCLUSIVE MODE; COMMIT").await, expected);
    });
}

#[test]
fn an_upgrade_does_not_hide_that_a_table_lock_was_lost() {
    upgrade_table_lock(false, None);
    upgrade_table_lock(true, Some(SqlState::SERIALIZATION_FAILURE));
}

/// One call confirms the locks of all tablets of a core, and must not stop at the tablet that it is addressed to.
#[test]
fn a_schema_change_fails_if_the_last_tablet_of_a_core_has_lost_its_lock() {
    with_table_of(plan(1), async |Scenario { env, machines, .. }| {
        env.sleep(BALANCED).await;
        let (_, other) = system_leader(&machines);
        let mut holder = session(other);
        ask(&mut holder, "CREATE TABLE t (k INT PRIMARY KEY)").await.unwrap();
        ask(&mut holder, "BEGIN; ALTER TABLE t ADD v INT; COMMIT").await.unwrap();
        ask(&mut holder, "BEGIN; ALTER TABLE t ADD w INT").await.unwrap();
        let mut tablets = shard(other).tablets().led();
        tablets.sort_by_key(|tablet| tablet.id);
        let has_lost = tablets.iter().rev().any(|tablet| !tablet.transactions.abandon(|_, _| true).is_empty());
        assert!(has_lost);
        assert_eq!(state(&mut holder, "COMMIT").await, Some(SqlState::SERIALIZATION_FAILURE));
    });
}

/// Cuts off a node with holders of a session-level and a transaction-level lock. Tells whether both had been stopped when a rival
/// got either lock.
fn are_holders_stopped_first(adjust: Adjust, is_on_leader: bool) -> bool {
    let stopped = Rc::new(Cell::new(false));
    let result = stopped.clone();
    with_table_of(Plan { adjust, ..plan(1) }, async move |Scenario { env, machines, .. }| {
        env.sleep(BALANCED).await;
        let (leader, other) = system_leader(&machines);
        let (away, staying) = if is_on_leader { (leader, other) } else { (other, leader) };
        let (mut of_session, mut of_transaction, mut rival) = (session(away), session(away), session(staying));
        ask(&mut of_session, "SELECT pg_advisory_lock(1)").await.unwrap();
        ask(&mut of_transaction, "BEGIN; SELECT pg_advisory_xact_lock(2)").await.unwrap();
        // Renewals keep the locks for much longer than one lease.
        env.sleep(Duration::from_secs(20)).await;
        ask(&mut of_session, "SELECT 1").await.unwrap();
        ask(&mut of_transaction, "SELECT 1").await.unwrap();
        for other in machines.all.iter().filter(|machine| machine.id != away.id) {
            machines.simulation.cut(away.address, other.address);
            machines.simulation.cut(other.address, away.address);
        }
        let tries = "SELECT 1 WHERE pg_try_advisory_lock(1) OR pg_try_advisory_lock(2)";
        while !ask(&mut rival, tries).await.is_ok_and(|answer| answer.ends_with("SELECT 1")) {
            env.sleep(Duration::from_millis(20)).await;
        }
        // The idle session is closed without sending anything.
        let is_closed = futures_lite::future::poll_once(of_session.watcher().terminated()).await.is_some();
        stopped.set(is_closed && state(&mut of_transaction, "SELECT 1").await == Some(SqlState::SERIALIZATION_FAILURE));
    });
    result.get()
}

#[test]
fn a_holder_that_is_cut_off_is_stopped_before_its_lock_is_granted_again() {
    let control: Adjust = |options| options.transactions.broken = Some(distdb::txn::Broken::IgnoredLeases);
    for is_on_leader in [false, true] {
        assert!(are_holders_stopped_first(|_| {}, is_on_leader), "on the leader: {is_on_leader}");
        assert!(!are_holders_stopped_first(control, is_on_leader), "on the leader: {is_on_leader}");
    }
}

#[test]
fn a_write_that_waited_for_a_table_lock_sees_the_holders_rows_under_read_committed() {
    with_table_of(plan(1), async |Scenario { env, machines, .. }| {
        env.sleep(BALANCED).await;
        let mut holder = session(&machines.all[0]);
        ask(&mut holder, "CREATE TABLE t (k SERIAL PRIMARY KEY, v INT)").await.unwrap();
        for (level, text, tag, sum) in [
            ("READ COMMITTED", "UPDATE t SET v = v + 1", "UPDATE 3", 9),
            ("READ COMMITTED", "INSERT INTO t SELECT 10, sum(v) FROM t", "INSERT 0 1", 12),
            ("READ COMMITTED", "DO $$BEGIN UPDATE t SET v = v + 1; END$$", "DO", 9),
            ("READ COMMITTED", "SELECT 1 FROM t FOR UPDATE", "SELECT 3", 6),
            // It has read nothing, so it runs once and takes one value of the sequence.
            ("READ COMMITTED", "INSERT INTO t SELECT 20, nextval('t_k_seq')", "INSERT 0 1", 7),
            ("REPEATABLE READ", "UPDATE t SET v = v + 1", "UPDATE 2", 8),
        ] {
            ask(&mut holder, "DELETE FROM t; INSERT INTO t VALUES (1, 1), (2, 2)").await.unwrap();
            ask(&mut holder, "BEGIN; LOCK TABLE t IN EXCLUSIVE MODE; INSERT INTO t VALUES (3, 3)").await.unwrap();
            let mut writer = session(&machines.all[1]);
            ask(&mut writer, &format!("BEGIN ISOLATION LEVEL {level}")).await.unwrap();
            let waiting = env.spawn(TaskClass::Query, async move {
                let answer = ask(&mut writer, text).await.unwrap();
                ask(&mut writer, "COMMIT").await.unwrap();
                answer
            });
            env.sleep(Duration::from_millis(200)).await;
            ask(&mut holder, "COMMIT").await.unwrap();
            let answer = waiting.await.unwrap();
            assert!(answer.ends_with(tag), "{text}: {answer}");
            let total = ask(&mut holder, "SELECT sum(v)::int8 FROM t").await.unwrap();
            assert_eq!(total, format!("Int8({sum})\nSELECT 1"), "{text}");
        }
    });
}
