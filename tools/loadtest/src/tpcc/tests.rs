//! A run on a node in this process passes the checks, and each check notices the damage that it is for.

use super::{Line, Scale, Tpcc, Transaction, checks};
use crate::{
    cluster::Cluster,
    operation::Kind,
    tests::{flags, options},
    verify::Verification,
    workload::Workload,
};
use distdb::{Node, config::NodeConfig};
use rand::{SeedableRng, rngs::SmallRng};
use std::{net::TcpListener, sync::Arc, time::Duration};

const SCALE: Scale = Scale { warehouses: 2, shrink: 100 };

/// For each condition in its order, a statement that breaks it.
const DAMAGE: [&str; 12] = [
    "UPDATE tpcc_district SET d_ytd = d_ytd + 1 WHERE d_w_id = 1 AND d_id = 1",
    "UPDATE tpcc_district SET d_next_o_id = d_next_o_id + 1 WHERE d_w_id = 2 AND d_id = 3",
    "INSERT INTO tpcc_new_order VALUES (1, 1, 1), (1, 1, 3)",
    "DELETE FROM tpcc_order_line WHERE ol_w_id = 1 AND ol_d_id = 2 AND ol_o_id = 1 AND ol_number = 1",
    "UPDATE tpcc_order SET o_carrier_id = NULL WHERE o_w_id = 1 AND o_d_id = 1 AND o_id = 1",
    "UPDATE tpcc_order SET o_ol_cnt = o_ol_cnt + 2 * o_id - 3 WHERE o_w_id = 1 AND o_d_id = 1 AND o_id <= 2",
    "UPDATE tpcc_order_line SET ol_delivery_d = NULL WHERE ol_w_id = 1 AND ol_d_id = 1 AND ol_o_id = 1 AND ol_number = 1",
    "DELETE FROM tpcc_history WHERE h_w_id = 2 AND h_c_id = 1",
    "UPDATE tpcc_history SET h_d_id = 2 WHERE h_d_id = 1 AND h_c_id = 1",
    "UPDATE tpcc_history SET h_c_id = 2 WHERE h_c_id = 1",
    "UPDATE tpcc_customer SET c_delivery_cnt = c_delivery_cnt + 1 WHERE c_w_id = 1 AND c_d_id = 1 AND c_id = 1",
    "UPDATE tpcc_customer SET c_ytd_payment = c_ytd_payment + 1 WHERE c_w_id = 1 AND c_d_id = 1 AND c_id = 1",
];

#[test]
fn the_inputs_have_the_standard_mix() {
    let (tpcc, mut rng) = (Tpcc::new(SCALE, 1..3), SmallRng::seed_from_u64(1));
    let all: Vec<Transaction> = (0..100_000).map(|client| tpcc.next(&mut rng, client % 16)).collect();
    let percent =
        |is_it: &dyn Fn(&Transaction) -> bool| (all.iter().filter(|it| is_it(it)).count() as f64 / 1000.0).round();
    let kinds = [Kind::NewOrder, Kind::Payment, Kind::OrderStatus, Kind::Delivery, Kind::StockLevel];
    assert_eq!(kinds.map(|kind| percent(&|it| it.kind() == kind)), [45.0, 43.0, 4.0, 4.0, 4.0]);
    let is_remote = |it: &Transaction| matches!(it, Transaction::Payment { district, home, .. } if district != home);
    assert!((6.0..=7.0).contains(&percent(&is_remote)), "15 % of the payments");
    let is_unknown = |line: &Line| line.item > SCALE.items();
    let failing =
        all.iter().filter(|it| matches!(it, Transaction::NewOrder { lines, .. } if lines.iter().any(is_unknown)));
    assert!((350..550).contains(&failing.count()), "1 % of the orders");
}

async fn run_and_damage(url: &str) {
    let plan = Arc::new(flags("--warehouses 2 --shrink 100").plan(Workload::Tpcc, 4).unwrap());
    let cluster = Arc::new(Cluster::parse(&[url.into()], &Default::default()).unwrap());
    let (tpcc, target) = (plan.tpcc.as_ref().unwrap(), cluster.target(0));
    target.set_up(&plan, &|_| {}).await.unwrap();
    checks::begin(tpcc, target).await.unwrap();
    let (mut driver, mut kinds) = (options(None, Some(Duration::from_millis(200))), std::collections::BTreeSet::new());
    (driver.warm_up, driver.timeout, driver.tries_max) = (Duration::ZERO, Duration::from_secs(30), 10);
    while kinds.len() < 5 {
        driver.seed += 1;
        let outcomes = crate::driver::run(&plan, &cluster, &driver, &Arc::default(), &mut |_, _| {}).await.unwrap();
        assert!(outcomes.statistics.errors().is_empty(), "{:?}", outcomes.statistics.errors());
        assert_eq!(outcomes.wrong, (0, Vec::new()));
        kinds.extend(outcomes.statistics.latencies().into_keys());
    }
    let verify = async || {
        let mut found = Verification::default();
        checks::verify(tpcc, target, &mut found).await.unwrap();
        found
    };
    let found = verify().await;
    assert!(found.passed(), "{found:?}");

    for ((meaning, query), damage) in checks::conditions(SCALE).into_iter().zip(DAMAGE) {
        let rows = checks::number(target, &format!("BEGIN; {damage}; {query}; ROLLBACK")).await.unwrap();
        assert!(rows > 0, "{meaning}");
    }
    target.sql("DELETE FROM tpcc_history WHERE h_c_w_id = 1 AND h_c_d_id = 1 AND h_c_id = 1").await.unwrap();
    let found = verify().await;
    assert!(found.lost > 0 && found.wrong > 0 && found.phantom == 0, "{found:?}");
}

#[test]
fn a_run_is_consistent_and_each_condition_notices_its_damage() {
    let folder = std::env::temp_dir().join(format!("loadtest-tpcc-{}", std::process::id()));
    let pg_port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let node = Node::start(NodeConfig { pg_port, cores: 1, ..NodeConfig::embedded(&folder) }).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(run_and_damage(&format!("postgresql://postgres@127.0.0.1:{pg_port}/distdb")));
    node.stop().unwrap();
    std::fs::remove_dir_all(folder).unwrap();
}
