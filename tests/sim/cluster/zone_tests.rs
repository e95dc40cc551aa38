//! Six simulated nodes in three zones lose each zone in turn, amid other faults and schema changes.

use super::{
    commit_tests::seeds,
    statement_tests::{ask, session, shard},
    tests::{plan, with_machines_of},
    *,
};
use distdb::{
    cluster::{Settings, Tablet, Topology},
    config::NodeConfig,
    txn::Broken,
};

/// Longer than `replace-after`, so that the replicas of a lost zone are rebuilt in the other two.
const OUTAGE: Duration = Duration::from_secs(6);
const ZONES: [fn(&mut NodeConfig); 3] =
    [|it| it.zone = Some("a".into()), |it| it.zone = Some("b".into()), |it| it.zone = Some("c".into())];

/// Consecutive nodes share a zone, which is the worst case for placement without zones.
fn zone_of(node: u32) -> usize {
    (node as usize - 1) / 2
}

fn six_nodes(seed: u64) -> Plan {
    let settings = Settings { tablets_per_core: 1, ..Settings::default() };
    let (errands, restarts) = (Vec::new(), Vec::new());
    Plan { nodes: 6, by_address: seed % 2 == 1, settings, errands, restarts, ..plan(seed) }
}

/// Whether each zone has a minority of every tablet, and each tablet is at rest.
fn is_spread(topology: &Topology) -> bool {
    let count = |tablet: &Tablet, zone| tablet.wanted.iter().filter(|at| zone_of(at.seat.node.0) == zone).count();
    topology.tablets.values().all(|it| !it.is_moving() && (0..3).all(|zone| 2 * count(it, zone) < it.wanted.len()))
}

async fn spreads(scenario: &Scenario, time: Duration) -> bool {
    let until = scenario.env.now() + time;
    let agrees = |machine: &Machine| machine.door(0).is_some() && is_spread(&shard(machine).control().topology());
    while !scenario.machines.all.iter().all(agrees) && scenario.env.now() < until {
        scenario.env.sleep(Duration::from_millis(100)).await;
    }
    scenario.machines.all.iter().all(agrees)
}

/// Cuts or restores the power of a zone. No fault restarts its machines meanwhile.
fn switch(scenario: &Scenario, zone: usize, is_on: bool) {
    scenario.trace.note(format!("zone {zone} has power: {is_on}"));
    for machine in scenario.machines.all.iter().filter(|machine| zone_of(machine.id.0) == zone) {
        machine.configure.set(ZONES[zone]);
        scenario.machines.stop(machine, true);
        machine.part.set(if is_on { Part::Member } else { Part::Gone });
        scenario.machines.start(machine).expect("it starts");
    }
}

async fn strike(scenario: &Scenario, stream: u64, times: u64) {
    let Scenario { env, machines, plan, .. } = scenario;
    let random = Random::new(plan.seed, 4800 + stream);
    Nemesis { env, machines, random, faults: Fault::EACH, haste: 3 }.strike(times, None, None).await;
}

fn assert_no_violation(scenario: &Scenario) {
    let (lines, violations, _) = scenario.trace.take();
    let known = scenario.machines.all.iter().find_map(|machine| machine.door(0));
    let places = known.map(|door| distdb::node::manage::places(door.coordinator.shard())["partitions"].to_string());
    assert!(violations.is_empty(), "{}\n{places:?}\nseed {}: {violations:#?}", lines.join("\n"), scenario.plan.seed);
}

/// Returns early after a violation.
async fn lose_each_zone(scenario: &Scenario) -> Option<()> {
    (0..3).for_each(|zone| switch(scenario, zone, true));
    let workload = Rc::new(Workload::new(&scenario.env, &scenario.trace));
    let mut clients = scenario.start_clients(&workload).await?;
    for round in 0..3 {
        strike(scenario, round, 2).await;
        if !spreads(scenario, HEALED_MAX).await {
            scenario.trace.violation("the replicas do not spread over the zones");
            return None;
        }
        let zone = ((scenario.plan.seed + round) % 3) as usize;
        switch(scenario, zone, false);
        strike(scenario, 10 + round, 1).await;
        let mut probes = Workload::probes();
        probes.push(format!("CREATE TABLE IF NOT EXISTS without_{zone} (k INT PRIMARY KEY)"));
        scenario.within(HEALED_MAX, &probes, "without a zone, everything").await.then_some(())?;
        if round == 0 {
            scenario.env.sleep(OUTAGE).await;
        } else if round == 2 {
            workload.stop();
            for client in clients.drain(..) {
                client.await;
            }
            // The two other zones alone must have every acknowledged write.
            workload.read_all(&mut scenario.client(200)).await;
        }
        switch(scenario, zone, true);
    }
    scenario.serves_again().await.then_some(())?;
    scenario.check_final_state(&workload).await;
    Some(())
}

#[test]
#[ignore = "long: tests/soak.sh runs it"]
fn any_zone_is_lost_under_faults_and_no_write() {
    for seed in seeds(1..3) {
        let tables = [Tables::Range, Tables::Default, Tables::Ring][seed as usize % 3];
        with_machines_of(Plan { tables, clients: 2, migration_clients: 1, ..six_nodes(seed) }, |scenario| async move {
            lose_each_zone(&scenario).await;
            assert_no_violation(&scenario);
        });
    }
}

#[test]
fn a_planner_that_ignores_zones_is_caught() {
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::IgnoresZones);
    with_machines_of(Plan { adjust, ..six_nodes(2) }, |scenario| async move {
        (0..3).for_each(|zone| switch(&scenario, zone, true));
        scenario.begin_with_table().await;
        switch(&scenario, 0, false);
        scenario.env.sleep(2 * OUTAGE).await;
        switch(&scenario, 0, true);
        scenario.env.sleep(OUTAGE).await;
        scenario.operator(6).await_rest().await;
        assert!(!spreads(&scenario, Duration::ZERO).await);
        // The view names a zone that the cluster cannot lose, and is right.
        let query = "SELECT ascii(min(zone)) - ascii('a') FROM system.zones WHERE NOT survives_loss";
        let answer = ask(&mut session(&scenario.machines.all[0]), query).await.unwrap();
        let zone = (0..3).find(|zone| answer.starts_with(&format!("Int4({zone})")));
        switch(&scenario, zone.unwrap_or_else(|| panic!("{answer}")), false);
        let probes = ["SELECT count(*) FROM late", "CREATE TABLE IF NOT EXISTS more (k INT)"].map(String::from);
        assert!(!scenario.within(START_MAX, &probes, "everything").await);
    });
}

async fn await_true(scenario: &Scenario, query: &str) {
    let until = scenario.env.now() + HEALED_MAX;
    loop {
        let answer = ask(&mut session(&scenario.machines.all[0]), query).await;
        if answer.as_ref().is_ok_and(|answer| answer.starts_with("Bool(true)")) {
            return;
        }
        if scenario.env.now() >= until {
            scenario.trace.violation(format!("{query}: {answer:?}"));
            assert_no_violation(scenario);
        }
        scenario.env.sleep(Duration::from_millis(500)).await;
    }
}

#[test]
fn leaders_return_to_their_zone() {
    const LED: &str = "SELECT bool_and(r.node IN ('n5', 'n6')) AND count(DISTINCT table_name) = 2 FROM system.partitions \
        JOIN system.replicas r USING (tablet) WHERE role = 'leader' AND table_name IN ('t0', 't1')";
    with_machines_of(six_nodes(4), |scenario| async move {
        (0..3).for_each(|zone| switch(&scenario, zone, true));
        scenario.begin_with_table().await;
        let options = [
            "leader_zone = 'c'",
            "replication = 'leader', sync_followers = 1, leader_zone = 'c'",
            "replication = 'multi'",
        ];
        let create =
            [0, 1, 2].map(|n| format!("CREATE TABLE IF NOT EXISTS t{n} (k INT PRIMARY KEY) WITH ({})", options[n]));
        await_true(&scenario, "SELECT sum(nodes) = 6 AND bool_and(survives_loss) FROM system.zones").await;
        scenario.within(HEALED_MAX, &create, "a leader zone").await;
        await_true(&scenario, LED).await;
        assert!(spreads(&scenario, HEALED_MAX).await);

        let insert = |key: u32| [0, 1, 2].map(|n| format!("INSERT INTO t{n} VALUES ({key}) ON CONFLICT DO NOTHING"));
        scenario.within(HEALED_MAX, &insert(1), "every mode").await;
        switch(&scenario, 2, false);
        scenario.within(HEALED_MAX, &insert(2), "without the leaders' zone, every mode").await;
        scenario.env.sleep(OUTAGE).await;
        await_true(&scenario, "SELECT bool_and(survives_loss = (zone = 'c')) FROM system.zones").await;
        switch(&scenario, 2, true);
        await_true(&scenario, LED).await;
        await_true(&scenario, "SELECT bool_and(survives_loss) FROM system.zones").await;
        await_true(&scenario, "SELECT count(*) = 8 FROM t0, t1, t2").await;
        scenario.operator(6).await_rest().await;
        assert_no_violation(&scenario);
    });
}
