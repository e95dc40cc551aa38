//! Queries whose stages exchange rows between the nodes of a simulated cluster.

use super::{
    Plan, Scenario,
    machines::{Machine, Machines},
    statement_tests::{BALANCED, ask, session},
    tests::{plan, with_table_of},
};
use distdb::{base::sqlstate::SqlState, cluster::Settings, coordinator::Session, env::Env};
use futures_lite::future::zip;
use std::time::Duration;

const MODES: [&str; 2] = ["repartition", "broadcast"];

const SETUP: &str = "
    CREATE TABLE item (id INT PRIMARY KEY, kind BIGINT, name TEXT);
    CREATE TABLE sale (id INT PRIMARY KEY, item INT, shop TEXT);
    INSERT INTO item SELECT n, nullif(n % 40, 0), 'item ' || n FROM generate_series(1, 600) n;
    INSERT INTO sale SELECT n, nullif(n * 7 % 800, 0), repeat('shop', 20) || n % 90 FROM generate_series(1, 4000) n";

/// Two joins and an aggregate, each by another key.
const STAGES: &str = "
    SELECT count(*) || ' ' || sum(total) FROM (
        SELECT shop, sum(other.id) AS total
        FROM sale JOIN item ON item.id = sale.item + 0 JOIN item other ON other.id + 0 = item.kind GROUP BY shop
    ) shops";

const QUERIES: [&str; 4] = [
    STAGES,
    "SELECT count(*) || ' ' || count(name) || ' ' || count(shop) FROM sale FULL JOIN item ON item.kind = sale.item % 700",
    "SELECT sum(id) FROM item WHERE NOT EXISTS (SELECT FROM sale WHERE sale.item = item.kind * 25)",
    "SELECT max(place) FROM (SELECT rank() OVER (PARTITION BY shop ORDER BY item) AS place FROM sale) places",
];

fn with_sales<F: Future<Output = ()> + 'static>(
    seed: u64,
    cores: u16,
    test: impl FnOnce(Scenario, Session) -> F + 'static,
) {
    let settings = Settings { tablets_per_core: 2, ..Settings::default() };
    with_table_of(Plan { cores, settings, errands: Vec::new(), ..plan(seed) }, |scenario| async move {
        scenario.env.sleep(BALANCED).await;
        let mut session = session(&scenario.machines.all[0]);
        for statement in SETUP.split(';') {
            ask(&mut session, statement).await.unwrap();
        }
        test(scenario, session).await;
    });
}

async fn with_mode(session: &mut Session, mode: &str, query: &str) -> distdb::Result<String> {
    ask(session, &format!("SET distdb.exchange = {mode}")).await?;
    ask(session, query).await
}

/// The outboxes of a machine's cores, and the memory that their statements hold.
fn held_by(machine: &Machine) -> (usize, u64) {
    let shards = machine.doors().map(|door| door.coordinator.shard().clone());
    let each = shards.map(|shard| (shard.fragments().outboxes(), shard.scratch().statistics().memory_bytes));
    each.fold((0, 0), |sum, own| (sum.0 + own.0, sum.1 + own.1))
}

async fn assert_nothing_is_left(env: &Env, machines: &Machines, after: Duration) {
    env.sleep(after).await;
    assert!(machines.all.iter().all(|machine| held_by(machine) == (0, 0)));
}

#[test]
fn exchanges_give_the_results_of_the_coordinator_and_use_every_core() {
    with_sales(1, 2, |Scenario { env, machines, .. }, mut session| async move {
        for query in QUERIES {
            let expected = with_mode(&mut session, "off", query).await.unwrap();
            assert!(!ask(&mut session, &format!("EXPLAIN {query}")).await.unwrap().contains("all cores"));
            for (mode, memory) in MODES.into_iter().zip(["64kB", "64MB"]) {
                ask(&mut session, &format!("SET work_mem = '{memory}'")).await.unwrap();
                assert_eq!(with_mode(&mut session, mode, query).await.unwrap(), expected, "{mode}: {query}");
            }
            let shown = with_mode(&mut session, "repartition", &format!("EXPLAIN ANALYZE {query}")).await.unwrap();
            assert!(shown.contains("Repartition from all shards") && shown.contains("from all cores"), "{shown}");
            assert!(shown.contains("loops=6)") && shown.contains("Fragments: 12"), "{shown}");
        }
        let shown = with_mode(&mut session, "broadcast", &format!("EXPLAIN {STAGES}")).await.unwrap();
        assert!(shown.contains("Broadcast from") && shown.contains("Local Gather from"), "{shown}");
        let shown = with_mode(&mut session, "auto", &format!("EXPLAIN {}", QUERIES[3])).await.unwrap();
        assert!(!shown.contains("Repartition"), "a small query pays for an exchange: {shown}");
        assert_nothing_is_left(&env, &machines, Duration::from_secs(1)).await;
    });
}

#[test]
fn a_query_that_ends_early_stops_all_its_stages() {
    let pairs = "FROM sale one JOIN sale other ON one.shop = other.shop";
    with_sales(2, 1, move |Scenario { env, machines, .. }, mut session| async move {
        for mode in MODES {
            let first = with_mode(&mut session, mode, &format!("SELECT one.id {pairs} LIMIT 3")).await.unwrap();
            assert!(first.ends_with("SELECT 3"), "{first}");
            let failing = "SELECT count(*) FROM sale JOIN item ON kind = item % 50 WHERE 1 / (sale.id - 3000) < 5";
            assert_eq!(ask(&mut session, failing).await.unwrap_err().state(), SqlState::DIVISION_BY_ZERO);
            assert_nothing_is_left(&env, &machines, Duration::from_secs(1)).await;

            let cursor = format!("BEGIN; DECLARE c CURSOR FOR SELECT one.shop {pairs}; FETCH 1 FROM c");
            ask(&mut session, &cursor).await.unwrap();
            env.sleep(Duration::from_secs(1)).await;
            // The control of the check: an open cursor does hold something.
            assert!(machines.all.iter().all(|machine| held_by(machine) != (0, 0)));
            ask(&mut session, "ROLLBACK").await.unwrap();
            assert_nothing_is_left(&env, &machines, Duration::from_secs(1)).await;
        }
    });
}

/// A node is killed or cut off at ever later moments of a query, until the query is over before that.
#[test]
fn a_lost_node_gives_an_error_or_the_whole_result() {
    with_sales(3, 1, |Scenario { env, machines, .. }, mut session| async move {
        let expected = with_mode(&mut session, "off", STAGES).await.unwrap();
        let (mut errors, began) = (0, env.now());
        with_mode(&mut session, MODES[0], STAGES).await.unwrap();
        let took = env.now() - began;
        for round in 0..12 {
            let (victim, is_in_block) = (&machines.all[1 + round % 2], round % 4 != 3);
            with_mode(&mut session, MODES[round / 2 % 2], if is_in_block { "BEGIN" } else { "SELECT 1" })
                .await
                .unwrap();
            let failing = async {
                env.sleep(took * round as u32 / 12).await;
                match round % 3 {
                    0 => machines.all.iter().for_each(|other| machines.simulation.cut(victim.address, other.address)),
                    _ => machines.stop(victim, false),
                }
            };
            match zip(ask(&mut session, STAGES), failing).await.0 {
                Ok(result) => assert_eq!(result, expected, "round {round}"),
                Err(error) => {
                    // A statement of its own is run again.
                    assert!(
                        is_in_block && error.state() == SqlState::SERIALIZATION_FAILURE,
                        "round {round}: {error:?}"
                    );
                    errors += 1;
                }
            }
            ask(&mut session, "ROLLBACK").await.unwrap();
            // The other two nodes do without it.
            assert_eq!(ask(&mut session, STAGES).await.unwrap(), expected, "round {round}");
            machines.simulation.mend_all();
            if !victim.is_on() {
                machines.start(victim).expect("it starts");
            }
            assert_nothing_is_left(&env, &machines, Duration::from_secs(10)).await;
        }
        assert!(errors > 0, "no failure has hit a running exchange");
    });
}

#[test]
fn a_serializable_transaction_notices_changes_below_an_exchange() {
    with_sales(4, 1, |Scenario { machines, .. }, mut reader| async move {
        let writer = &mut session(&machines.all[1]);
        let changes = [
            ("UPDATE item SET name = 'not read' WHERE id = 7", false),
            ("UPDATE item SET kind = kind + 1 WHERE id = 7", true),
            ("UPDATE sale SET item = item + 1 WHERE id = 7", true),
        ];
        for (mode, (change, conflicts)) in MODES.into_iter().flat_map(|mode| changes.map(|change| (mode, change))) {
            with_mode(&mut reader, mode, "BEGIN ISOLATION LEVEL SERIALIZABLE").await.unwrap();
            ask(&mut reader, STAGES).await.unwrap();
            ask(writer, change).await.unwrap();
            let outcome = ask(&mut reader, "DELETE FROM late; INSERT INTO late VALUES (1); COMMIT").await;
            let expected = conflicts.then_some(SqlState::SERIALIZATION_FAILURE);
            assert_eq!(outcome.err().map(|error| error.state()), expected, "{mode}: {change}");
            ask(&mut reader, "ROLLBACK").await.unwrap();
        }
    });
}
