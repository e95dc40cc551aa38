//! What single statements do in a simulated cluster: without the system tablet, behind locks of other nodes, and watched.

use super::{
    tests::{plan, with_table, with_table_of},
    *,
};
use distdb::{
    base::{join::join_all, time::Timestamp, value::Value},
    cluster::{Change, Reads, Settings},
    coordinator::{Session, Startup},
    error::Result,
    node::client::run_script,
    rpc::{Response, codec},
    shard::Shard,
};
use futures_lite::future::zip;

/// By then the partitions of a new cluster are led where they shall be.
pub(super) const BALANCED: Duration = Duration::from_secs(30);

/// By a request for one row, and by fragments.
const DELETES: [&str; 2] = ["DELETE FROM late WHERE k = 1", "DELETE FROM late"];

pub(super) fn shard(machine: &Machine) -> Shard {
    machine.door(0).expect("it serves").coordinator.shard().clone()
}

/// Unlike a [`Client`] it never loses patience.
pub(super) fn session(machine: &Machine) -> Session {
    let startup = Startup { user: "distdb".into(), database: "distdb".into(), ..Startup::default() };
    machine.door(0).expect("it serves").coordinator.open_session(startup).expect("a session")
}

/// The first column of each row, a line each, and the tag.
pub(super) async fn ask(session: &mut Session, text: &str) -> Result<String> {
    let outcome = run_script(session, text).await;
    if let Err(error) = &outcome {
        session.fail(error).await;
    }
    // As every listener does. They count as memory until then.
    session.take_notices();
    let (rows, tag) = outcome?;
    let line = |value: &Value| format!("{value:?}\n");
    Ok(rows.iter().map(|row| line(&row[0])).chain([tag]).collect())
}

#[test]
fn rows_are_read_and_written_while_the_system_tablet_has_no_majority() {
    with_table_of(Plan { nodes: 5, ..plan(1) }, |Scenario { env, machines, .. }| async move {
        env.sleep(BALANCED).await;
        let (left, lost) = machines.all.split_at(2);
        let mut sessions: Vec<Session> = left.iter().map(session).collect();
        ask(&mut sessions[0], "CREATE TABLE counts (k INT PRIMARY KEY, n INT)").await.unwrap();
        lost.iter().for_each(|machine| machines.stop(machine, false));
        let refused = ask(&mut sessions[0], "CREATE TABLE other (k INT)").await.unwrap_err();
        assert!(refused.message().contains("the tablet that holds the catalog"), "{refused:?}");

        // One whose partition still has its majority, and its leader.
        let mut key = 0;
        while ask(&mut sessions[0], &format!("SELECT n FROM counts WHERE k = {key}")).await.is_err() {
            key += 1;
        }
        ask(&mut sessions[0], &format!("INSERT INTO counts VALUES ({key}, 0)")).await.unwrap();
        let sequencer = left[0].door(0).expect("it serves").coordinator.shard().sequencer().shared().clone();
        for n in 0..20 {
            // As if thousands of others had written meanwhile.
            let end = Timestamp::from_millis(sequencer.last().millis() + 2);
            sequencer.observe(Timestamp(end.0 - 250 * Timestamp::STEP));
            let count = format!("UPDATE counts SET n = n + 1 WHERE k = {key} AND n = {n}");
            assert_eq!(ask(&mut sessions[n % 2], &count).await.unwrap(), "UPDATE 1");
        }

        lost.iter().for_each(|machine| machines.start(machine).expect("it starts"));
        env.sleep(BALANCED).await;
        let sum = ask(&mut session(&lost[2]), "SELECT sum(n) FROM counts").await.unwrap();
        assert_eq!(sum, "Int8(20)\nSELECT 1");
    });
}

/// Each script runs right after another node has inserted a row, of which its own has not heard yet.
#[test]
fn what_another_node_has_acknowledged_is_seen_by_all_that_begins_later() {
    with_table(|Scenario { env, machines, .. }| async move {
        env.sleep(BALANCED).await;
        let (writer, reader) = (&mut session(&machines.all[0]), &mut session(&machines.all[1]));
        ask(writer, "CREATE TABLE seen (k INT PRIMARY KEY, n INT)").await.unwrap();
        let scripts = [
            ("", "BEGIN; INSERT INTO late VALUES (0); SELECT max(k) FROM seen"),
            ("", "INSERT INTO late VALUES ((SELECT max(k) FROM seen)) RETURNING k"),
            (
                "BEGIN; CREATE TABLE other (k INT)",
                "CREATE INDEX by_n ON seen (n); COMMIT; SELECT max(k) FROM seen WHERE n = 1",
            ),
        ];
        for (key, (before, script)) in (1..=18).zip(scripts.iter().cycle()) {
            ask(reader, "ROLLBACK; DROP TABLE IF EXISTS other; DROP INDEX IF EXISTS by_n").await.unwrap();
            ask(reader, &format!("SELECT 1; {before}")).await.unwrap();
            ask(writer, &format!("INSERT INTO seen SELECT {key}, 1 FROM generate_series(1, 1)")).await.unwrap();
            let seen = ask(reader, script).await.unwrap();
            assert!(seen.starts_with(&format!("Int4({key})")), "{script}: {seen}");
        }
    });
}

/// Of three nodes, two do not lead the row's partition.
#[test]
fn a_lock_on_another_node_is_waited_for_as_long_as_the_session_says() {
    with_table(|Scenario { env, machines, .. }| async move {
        env.sleep(BALANCED).await;
        for (machine, delete) in machines.all.iter().flat_map(|machine| DELETES.map(|delete| (machine, delete))) {
            let (mut holder, mut waiter) = (session(machine), session(machine));
            ask(&mut holder, "INSERT INTO late VALUES (1)").await.unwrap();
            ask(&mut holder, &format!("BEGIN; {delete}")).await.unwrap();
            for (limit, state) in [("statement_timeout", "57014"), ("lock_timeout", "55P03")] {
                ask(&mut waiter, &format!("SET {limit} = '35s'")).await.unwrap();
                let began = env.now();
                assert_eq!(ask(&mut waiter, delete).await.unwrap_err().state().as_str(), state);
                assert_eq!((env.now() - began).as_secs(), 35);
                ask(&mut waiter, &format!("RESET {limit}")).await.unwrap();
            }
            let holding = async {
                env.sleep(Duration::from_secs(35)).await;
                ask(&mut holder, "ROLLBACK").await.unwrap();
            };
            assert_eq!(zip(ask(&mut waiter, delete), holding).await.0.unwrap(), "DELETE 1");
        }
    });
}

#[test]
fn a_statement_ends_at_its_deadline_on_nodes_that_are_not_told() {
    with_table(|Scenario { env, machines, .. }| async move {
        env.sleep(BALANCED).await;
        ask(&mut session(&machines.all[0]), "INSERT INTO late VALUES (1)").await.unwrap();
        let waits = |machine: &Machine| !shard(machine).sequencer().shared().waits().oldest().is_empty();
        for (machine, delete) in machines.all.iter().flat_map(|machine| DELETES.map(|delete| (machine, delete))) {
            let (mut holder, mut waiter) = (session(machine), session(machine));
            ask(&mut holder, &format!("BEGIN; {delete}")).await.unwrap();
            ask(&mut waiter, "SET statement_timeout = 1000").await.unwrap();
            let cutting = async {
                env.sleep(Duration::from_millis(950)).await;
                assert!(machines.all.iter().any(waits));
                machines.all.iter().for_each(|other| machines.simulation.cut(machine.address, other.address));
                // Long before anybody is missed.
                env.sleep(Duration::from_millis(250)).await;
                assert!(!machines.all.iter().any(waits), "{delete}");
                machines.simulation.mend_all();
            };
            assert_eq!(zip(ask(&mut waiter, delete), cutting).await.0.unwrap_err().state(), SqlState::QUERY_CANCELED);
            ask(&mut holder, "ROLLBACK").await.unwrap();
            env.sleep(Duration::from_secs(5)).await;
        }
    });
}

#[test]
fn a_cursor_outlives_the_deadline_of_the_statement_that_began_it() {
    with_table(|Scenario { env, machines, .. }| async move {
        env.sleep(BALANCED).await;
        let session = &mut session(&machines.all[0]);
        ask(session, "INSERT INTO late SELECT generate_series(1, 200)").await.unwrap();
        ask(session, "SET statement_timeout = 1000; BEGIN; DECLARE c CURSOR FOR SELECT k FROM late").await.unwrap();
        for fetch in ["FETCH 1", "FETCH 199"] {
            env.sleep(Duration::from_secs(2)).await;
            assert!(ask(session, &format!("{fetch} FROM c")).await.unwrap().ends_with(fetch));
        }
    });
}

/// The fragments of the second count have begun, and those of the session's own node have read nothing yet.
#[test]
fn a_fragment_that_has_given_nothing_goes_on_with_the_next_leader() {
    with_table(|Scenario { env, machines, .. }| async move {
        env.sleep(BALANCED).await;
        let (own, count) = (&machines.all[0], "SELECT count(*) FROM late");
        let session = &mut session(own);
        ask(session, "INSERT INTO late SELECT generate_series(1, 200)").await.unwrap();
        ask(session, &format!("BEGIN; DECLARE c CURSOR FOR {count} UNION ALL {count}; FETCH 1 FROM c")).await.unwrap();
        machines.all.iter().for_each(|other| machines.simulation.cut(own.address, other.address));
        env.sleep(Duration::from_secs(4)).await;
        machines.simulation.mend_all();
        env.sleep(Duration::from_secs(4)).await;
        assert_eq!(ask(session, "FETCH 1 FROM c").await.unwrap(), "Int8(200)\nFETCH 1");
    });
}

#[test]
fn a_transaction_whose_writes_were_lost_with_a_leader_does_not_read_on_without_them() {
    with_table(|Scenario { env, machines, .. }| async move {
        env.sleep(BALANCED).await;
        let mut readers = Vec::new();
        for key in 0..24 {
            let mut session = session(&machines.all[0]);
            ask(&mut session, &format!("BEGIN; INSERT INTO late VALUES ({key})")).await.unwrap();
            readers.push((session, format!("SELECT k FROM late WHERE {} = {key}", ["k", "k + 0"][key % 2])));
        }
        machines.stop(&machines.all[1], false);
        env.sleep(Duration::from_secs(10)).await;
        for (session, read) in &mut readers {
            match ask(session, read).await {
                Ok(found) => assert!(found.ends_with("SELECT 1"), "{read}: {found}"),
                Err(error) => assert_eq!(error.state(), SqlState::SERIALIZATION_FAILURE, "{error:?}"),
            }
        }
    });
}

/// One fragment waits for a lock that is never given back, and all others fail.
#[test]
fn the_first_error_ends_a_statement_wherever_it_waits() {
    with_table(|Scenario { env, machines, .. }| async move {
        env.sleep(BALANCED).await;
        let holder = &mut session(&machines.all[0]);
        ask(holder, "INSERT INTO late SELECT generate_series(1, 4)").await.unwrap();
        for (machine, key) in machines.all.iter().flat_map(|machine| (1..=4).map(move |key| (machine, key))) {
            ask(holder, &format!("ROLLBACK; BEGIN; DELETE FROM late WHERE k = {key}")).await.unwrap();
            let delete = format!("DELETE FROM late WHERE 1 / (k = {key})::int = 1");
            let ended = env.timeout(Duration::from_secs(1), ask(&mut session(machine), &delete)).await;
            assert_eq!(ended.expect("it ends").unwrap_err().state(), SqlState::DIVISION_BY_ZERO);
        }
    });
}

#[test]
fn the_first_leaders_are_spread_evenly() {
    with_table(|Scenario { machines, .. }| async move {
        let shown = ask(&mut session(&machines.all[0]), "EXPLAIN ANALYZE SELECT count(*) FROM late").await.unwrap();
        assert_eq!(shown.matches("fragments=4").count(), 3, "{shown}");
    });
}

#[test]
fn who_does_not_lead_tells_another_node_who_does() {
    with_table(|Scenario { env, machines, .. }| async move {
        env.sleep(BALANCED).await;
        let [leader, other] = [0, 1].map(|at| shard(&machines.all[at]));
        let refusal = other.tablets().raft().expect("it has some").led_elsewhere(leader.tablets().led()[0].id);
        let mut bytes = Vec::new();
        codec::encode(&Err::<Response, _>(refusal), None, &mut bytes).unwrap();
        let refusal = codec::decode::<Result<Response>>(&bytes, None).unwrap().unwrap_err();
        let entry = refusal.not_owner().expect("it names them");
        assert_eq!((entry.leader.map(|seat| seat.node), entry.replicas.len()), (Some(leader.router().node()), 3));
    });
}

#[test]
fn who_answers_no_pings_is_suspected_until_it_does() {
    with_table(|Scenario { env, machines, .. }| async move {
        let (watcher, other) = (shard(&machines.all[0]), &machines.all[1]);
        let pulse = || watcher.control().pulse(other.id).expect("it has one");
        for _ in 0..2 {
            env.sleep(BALANCED).await;
            assert!(!pulse().is_suspected && pulse().phi < 1.0 && !pulse().round_trip.is_zero(), "{:?}", pulse());
            machines.stop(other, false);
            env.sleep(Duration::from_secs(3)).await;
            assert!(pulse().is_suspected && pulse().phi > 8.0, "{:?}", pulse());
            machines.start(other).expect("it starts");
        }
    });
}

#[test]
fn explain_analyze_says_what_each_node_did() {
    with_table(|Scenario { env, machines, .. }| async move {
        env.sleep(BALANCED).await;
        let session = &mut session(&machines.all[0]);
        ask(session, "INSERT INTO late SELECT generate_series(1, 200)").await.unwrap();
        for statement in [
            "SELECT count(*) FROM late",
            "SELECT * FROM late LIMIT 1",
            "SELECT * FROM late ORDER BY k LIMIT 1",
            "INSERT INTO late SELECT k + 200 FROM late",
            "DELETE FROM late WHERE k % 2 = 0",
        ] {
            let shown = ask(session, &format!("EXPLAIN ANALYZE {statement}")).await.unwrap();
            for node in 1..=3 {
                let line = shown.lines().find(|line| line.contains(&format!("Node {node} Shard 0: ")));
                let is_whole =
                    |line: &str| ["fragments=4", "rows=", "size=", "time="].iter().all(|part| line.contains(part));
                assert!(line.is_some_and(is_whole), "{statement}\n{shown}");
            }
        }
        let refused = ask(session, "BEGIN READ ONLY; EXPLAIN ANALYZE DELETE FROM late").await.unwrap_err();
        assert_eq!(refused.state(), SqlState::READ_ONLY_SQL_TRANSACTION);
    });
}

#[test]
fn who_reads_by_lease_asks_nobody_until_it_has_run_out() {
    let settings = Settings { reads: Reads::Lease, ..Settings::default() };
    with_table_of(Plan { settings, ..plan(1) }, |Scenario { env, machines, .. }| async move {
        env.sleep(BALANCED).await;
        let (read, mut leader) = ("SELECT k FROM late WHERE k = 1", None);
        for machine in &machines.all {
            let session = &mut session(machine);
            ask(session, read).await.unwrap();
            let began = env.now();
            ask(session, read).await.unwrap();
            leader = leader.or((env.now() == began).then_some(machine));
        }
        let leader = leader.expect("one of them answers without a message");
        machines.all.iter().for_each(|other| machines.simulation.cut(other.address, leader.address));
        // Nobody else can be elected sooner.
        env.sleep(Duration::from_millis(400)).await;
        assert!(ask(&mut session(leader), read).await.is_err());
    });
}

/// The fragments of the second count have begun under a lease, and read when it is over.
#[test]
fn a_lease_is_looked_at_again_after_a_fragment_has_read() {
    let settings = Settings { reads: Reads::Lease, ..Settings::default() };
    with_table_of(Plan { settings, ..plan(1) }, |Scenario { env, machines, .. }| async move {
        env.sleep(BALANCED).await;
        let own = &machines.all[0];
        let (session, count) = (&mut session(own), "SELECT count(*) FROM late");
        ask(session, &format!("BEGIN; DECLARE c CURSOR FOR {count} UNION ALL {count}; FETCH 1 FROM c")).await.unwrap();
        env.sleep(Duration::from_millis(50)).await;
        machines.all.iter().for_each(|other| machines.simulation.cut(other.address, own.address));
        env.sleep(Duration::from_millis(400)).await;
        assert_eq!(ask(session, "FETCH 1 FROM c").await.unwrap_err().state(), SqlState::CANNOT_CONNECT_NOW);
    });
}

/// Tables with the same key are joined where their rows are: no node is sent any, and each sends one.
#[test]
fn tables_that_lie_together_are_joined_on_each_node() {
    with_table(|Scenario { env, machines, .. }| async move {
        env.sleep(BALANCED).await;
        let session = &mut session(&machines.all[0]);
        ask(session, "CREATE TABLE other (k INT PRIMARY KEY, n INT)").await.unwrap();
        ask(session, "INSERT INTO late SELECT generate_series(1, 200)").await.unwrap();
        ask(session, "INSERT INTO other SELECT n, n FROM generate_series(101, 300) n").await.unwrap();
        let sum = "SELECT sum(n) FROM late JOIN other USING (k)";
        assert_eq!(ask(session, sum).await.unwrap(), "Int8(15050)\nSELECT 1");
        let shown = ask(session, &format!("EXPLAIN ANALYZE {sum}")).await.unwrap();
        assert_eq!((shown.matches("Gather").count(), shown.matches("Shard 0: rows=4 ").count()), (1, 3), "{shown}");
    });
}

#[test]
fn a_node_is_not_removed_while_another_that_is_needed_is_dead() {
    with_table_of(Plan { nodes: 4, ..plan(1) }, |Scenario { env, machines, .. }| async move {
        env.sleep(BALANCED).await;
        // It leads the system tablet: who follows it has heard of nobody yet.
        machines.stop(&machines.all[0], false);
        env.sleep(Duration::from_secs(2)).await;
        let (shard, leave) = (shard(&machines.all[3]), |name: &str| Change::Leave { name: name.into() });
        let refused = shard.control().change_topology(leave("n2")).await.unwrap_err();
        assert_eq!(refused.detail(), Some("Not counted, as they do not answer: n1."), "{refused:?}");
        shard.control().change_topology(leave("n1")).await.unwrap();
    });
}

/// Also where an election takes a second round, and so longer than it takes to find the connection dead.
#[test]
fn every_row_can_be_written_within_three_seconds_of_a_kill() {
    for seed in 0..60 {
        with_table_of(Plan { errands: Vec::new(), ..plan(seed) }, move |Scenario { env, machines, .. }| async move {
            env.sleep(Duration::from_millis(5000 + 7 * seed)).await;
            let [victim, other] = [seed, seed + 1].map(|number| &machines.all[number as usize % 3]);
            machines.stop(victim, false);
            let (killed, delete) = (env.now(), |key| format!("DELETE FROM late WHERE k = {key}"));
            let write = async |key| {
                let session = &mut session(other);
                while ask(session, &delete(key)).await.is_err() {}
            };
            join_all((0..24).map(|key| Box::pin(write(key))).collect()).await;
            assert!(env.now() - killed < Duration::from_secs(3), "seed {seed}: {:?}", env.now() - killed);
        });
    }
}
