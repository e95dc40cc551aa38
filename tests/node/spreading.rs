//! Tables of every mode follow a single node that grows into a cluster of five.

use crate::{
    cluster::{PATIENCE, Plan, cert},
    membership::{distdb, join},
    partitions::rows,
    scaling::start_member,
};
use std::time::{Duration, Instant};

const TABLES: [(&str, &str); 4] = [
    ("raft", ""),
    ("two", "WITH (rf = 2)"),
    ("leader", "WITH (replication = 'leader', partitions = 8)"),
    ("multi", "WITH (replication = 'multi')"),
];

#[test]
#[ignore = "long: tests/soak.sh runs it"]
fn no_core_serves_much_more_than_its_share_after_growth_to_five_nodes() {
    let plan = Plan::new();
    // Further nodes join the second node of a plan.
    let single = start_member(&plan, 1, &["--cores", "1"]).unwrap();
    for (name, options) in TABLES {
        rows(&mut single.connect(), &format!("CREATE TABLE {name} (k int PRIMARY KEY) {options}"));
        rows(&mut single.connect(), &format!("INSERT INTO {name} SELECT -k FROM generate_series(1, 100) k"));
    }
    for number in 0..5 {
        rows(
            &mut single.connect(),
            &format!("CREATE TABLE single{number} (k int PRIMARY KEY) WITH (replication = 'leader')"),
        );
    }
    single.kill();
    let first = start_member(&plan, 1, &["--cores", "1", "--join", &format!("127.0.0.1:{}", plan.ports[1])]).unwrap();
    let _others = ["a", "b", "c", "d"].map(|name| {
        cert(&["node", "--node-id", name, "--host", "127.0.0.1"], &plan.certs());
        join(&plan, name, &distdb(&first, &["token", "create"]).unwrap()).unwrap()
    });

    let (mut client, deadline) = (first.connect(), Instant::now() + 5 * PATIENCE);
    let mut await_no_rows = |query: &str| loop {
        let found = rows(&mut client, query);
        if found.is_empty() {
            return;
        }
        assert!(Instant::now() < deadline, "{query}: {found:?}");
        std::thread::sleep(Duration::from_millis(250));
    };
    await_no_rows("SELECT count(*) FROM system.nodes HAVING count(*) < 5");
    await_no_rows("SHOW JOBS");
    await_no_rows(
        "SELECT array_agg(tablet) FROM system.partitions WHERE table_name LIKE 'single%' HAVING count(DISTINCT tablet) < 5",
    );
    let settings = distdb(&first, &["setting", "list"]).unwrap();
    assert!(settings.contains("hot-spot-interval  10 s"), "{settings}");
    for (name, _) in TABLES {
        rows(&mut first.connect(), &format!("INSERT INTO {name} SELECT generate_series(1, 1000)"));
        assert_eq!(rows(&mut first.connect(), &format!("SELECT count(*) FROM {name}")), ["1100"]);
        // A busy machine can cause a failover, after which a leader-follower tablet stays with its new leader.
        let servers = match name {
            "multi" => "replicas",
            "leader" => "ARRAY[tablet]",
            _ => "ARRAY[owner]",
        };
        await_no_rows(&format!(
            "SELECT array_agg(ops) FROM (SELECT sum(ops) ops FROM system.partitions, unnest({servers}) n \
             WHERE table_name = '{name}' GROUP BY n) s HAVING count(*) < 5 OR sum(ops) < 1000 OR max(ops) > 1.5 * avg(ops)"
        ));
    }
}
