//! Upgrades, replaced and removed nodes, changed addresses and older copies of a disk in a simulated cluster.

use super::{
    statement_tests::{BALANCED, ask, session, shard},
    tests::{plan, with_machines_of, with_table_of},
    *,
};
use distdb::{
    base::{
        features::{Build, Feature, Features},
        ids::TabletId,
    },
    cluster::{Change, Mode, Topology, jobs},
    config::{NodeAddress, NodeConfig},
    txn::Broken,
};
use std::{net::IpAddr, sync::Arc};
use tracing::Level;

fn topology(machine: &Machine) -> Arc<Topology> {
    shard(machine).control().topology()
}

fn serves(machine: &Machine) -> bool {
    machine.door(0).is_some()
}

async fn until(scenario: &Scenario, what: &str, is_so: impl Fn() -> bool) {
    let deadline = scenario.env.now() + 3 * HEALED_MAX;
    while !is_so() {
        assert!(scenario.env.now() < deadline, "{what} takes too long:\n{}", scenario.trace.take().0.join("\n"));
        scenario.env.sleep(Duration::from_millis(100)).await;
    }
}

async fn restart(scenario: &Scenario, machine: &Machine) {
    scenario.machines.stop(machine, false);
    scenario.machines.start(machine).expect("it starts");
    until(scenario, "a restart", || serves(machine)).await;
}

/// Runs a statement until it succeeds.
async fn insist(scenario: &Scenario, machine: &Machine, statement: &str) -> String {
    let deadline = scenario.env.now() + HEALED_MAX;
    loop {
        match ask(&mut session(machine), statement).await {
            Ok(answer) => return answer,
            Err(error) => assert!(scenario.env.now() < deadline, "{statement}: {error:?}"),
        }
        scenario.env.sleep(Duration::from_millis(100)).await;
    }
}

async fn fill(scenario: &Scenario, machine: &Machine, rows: u32) {
    insist(scenario, machine, &format!("INSERT INTO late SELECT generate_series(1, {rows}) ON CONFLICT DO NOTHING"))
        .await;
}

async fn assert_rows(scenario: &Scenario, machine: &Machine, rows: u32) {
    assert_eq!(insist(scenario, machine, "SELECT count(*) FROM late").await, format!("Int8({rows})\nSELECT 1"));
}

/// Inserts ten rows into a table of each of the other modes.
async fn fill_other_modes(scenario: &Scenario, machine: &Machine, from: u32) {
    for mode in ["leader", "multi"] {
        let create = format!("CREATE TABLE IF NOT EXISTS of_{mode} (k INT PRIMARY KEY) WITH (replication = '{mode}')");
        insist(scenario, machine, &create).await;
        for key in from..from + 10 {
            insist(scenario, machine, &format!("INSERT INTO of_{mode} VALUES ({key}) ON CONFLICT DO NOTHING")).await;
        }
    }
}

async fn assert_other_modes(scenario: &Scenario, machine: &Machine, rows: u32) {
    for mode in ["leader", "multi"] {
        let count = insist(scenario, machine, &format!("SELECT count(*) FROM of_{mode}")).await;
        assert_eq!(count, format!("Int8({rows})\nSELECT 1"), "{mode}");
    }
}

/// Starts a node that must end by itself within `time`, and gives its reason.
async fn refusal(scenario: &Scenario, machine: &Machine, time: Duration) -> String {
    scenario.machines.start(machine).expect("it starts");
    scenario.env.sleep(time).await;
    let reason = machine.halt_reason().expect("it has ended");
    scenario.machines.stop(machine, false);
    reason
}

#[test]
fn features_are_enabled_when_the_last_node_is_upgraded() {
    with_machines_of(plan(1), |scenario| async move {
        let (Scenario { env, machines, .. }, feature) = (&scenario, Feature::NodeReplacement);
        let [first, second, third] = &machines.all[..] else { panic!("three nodes") };
        machines.all.iter().for_each(|machine| drop(machine.build.take()));
        scenario.begin_with_table().await;
        for machine in [first, second] {
            machine.build.replace(Build::current());
            restart(&scenario, machine).await;
        }
        env.sleep(BALANCED).await;
        let refused = shard(first).router().require_feature(feature).unwrap_err();
        assert!(refused.hint().unwrap().starts_with("Upgrade n3."), "{refused:?}");

        // What a node announced before it went down does not count: it comes back with the old build.
        machines.stop(second, false);
        env.sleep(Duration::from_secs(5)).await;
        third.build.replace(Build::current());
        restart(&scenario, third).await;
        env.sleep(BALANCED).await;
        second.build.take();
        restart(&scenario, second).await;
        env.sleep(BALANCED).await;
        assert!(machines.all.iter().all(|machine| topology(machine).features.is_empty()));

        second.build.replace(Build::current());
        restart(&scenario, second).await;
        until(&scenario, "enabling", || machines.all.iter().all(|it| shard(it).router().is_enabled(feature))).await;
        machines.stop(third, true);
        third.build.take();
        assert!(refusal(&scenario, third, Duration::from_secs(1)).await.contains("is too old"));
        fill(&scenario, first, 20).await;
    });
}

#[test]
fn privileges_of_built_in_functions_wait_for_the_last_upgrade() {
    const REVOKE: &str = "REVOKE EXECUTE ON FUNCTION pg_sleep(float8) FROM PUBLIC";
    with_machines_of(plan(1), |scenario| async move {
        let [old, _, upgraded] = &scenario.machines.all[..] else { panic!("three nodes") };
        old.build.borrow_mut().features = Features::supported().without(Features(1 << Feature::ObjectLocks as u32));
        scenario.begin_with_table().await;
        scenario.env.sleep(BALANCED).await;
        insist(&scenario, upgraded, "CREATE ROLE sleeper").await;
        let refused = ask(&mut session(upgraded), REVOKE).await.unwrap_err();
        assert_eq!(refused.state(), SqlState::FEATURE_NOT_SUPPORTED, "{refused:?}");
        assert!(!shard(upgraded).catalog().has_secured_functions());

        old.build.replace(Build::current());
        restart(&scenario, old).await;
        insist(&scenario, upgraded, REVOKE).await;
        restart(&scenario, old).await;
        until(&scenario, "the new catalog", || shard(old).catalog().has_secured_functions()).await;
        let denied = ask(&mut session(old), "SET ROLE sleeper; SELECT pg_sleep(0)").await.unwrap_err();
        assert_eq!(denied.state(), SqlState::INSUFFICIENT_PRIVILEGE, "{denied:?}");
    });
}

#[test]
fn row_security_waits_for_the_last_upgrade() {
    const CHANGES: [&str; 4] = [
        "ALTER TABLE t ENABLE ROW LEVEL SECURITY",
        "CREATE POLICY p ON t USING (k = 1)",
        "GRANT SELECT (k) ON t TO ann",
        "CREATE ROLE auditor BYPASSRLS",
    ];
    with_machines_of(plan(1), |scenario| async move {
        let [old, _, upgraded] = &scenario.machines.all[..] else { panic!("three nodes") };
        old.build.borrow_mut().features = Features::supported().without(Features(1 << Feature::RowSecurity as u32));
        scenario.begin_with_table().await;
        scenario.env.sleep(BALANCED).await;
        for setup in ["CREATE ROLE ann", "CREATE TABLE t (k INT PRIMARY KEY)"] {
            insist(&scenario, upgraded, setup).await;
        }
        for change in CHANGES {
            let refused = ask(&mut session(upgraded), change).await.unwrap_err();
            assert_eq!(refused.state(), SqlState::FEATURE_NOT_SUPPORTED, "{change}: {refused:?}");
        }
        assert!(!shard(upgraded).catalog().needs_row_security());

        old.build.replace(Build::current());
        restart(&scenario, old).await;
        for change in CHANGES {
            insist(&scenario, upgraded, change).await;
        }
        until(&scenario, "the policy", || shard(old).catalog().policies().count() == 1).await;
    });
}

#[test]
fn auto_tables_and_their_system_view_wait_for_the_last_upgrade() {
    const CHANGES: [&str; 2] = [
        "CREATE TABLE t (k INT PRIMARY KEY) WITH (partitioning = 'auto')",
        "CREATE VIEW v AS SELECT * FROM system.index_conversions",
    ];
    with_machines_of(plan(1), |scenario| async move {
        let [old, _, upgraded] = &scenario.machines.all[..] else { panic!("three nodes") };
        old.build.borrow_mut().features =
            Features::supported().without(Features(1 << Feature::AutoPartitioning as u32));
        scenario.begin_with_table().await;
        scenario.env.sleep(BALANCED).await;
        for change in CHANGES {
            let refused = ask(&mut session(upgraded), change).await.unwrap_err();
            assert_eq!(refused.state(), SqlState::FEATURE_NOT_SUPPORTED, "{change}: {refused:?}");
        }

        old.build.replace(Build::current());
        restart(&scenario, old).await;
        for change in CHANGES {
            insist(&scenario, upgraded, change).await;
        }
    });
}

#[test]
fn a_transaction_that_outlasts_an_upgrade_expects_what_it_wrote_before() {
    // As a leader of the older build does once its list is full.
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::ForgetsAborts);
    with_machines_of(Plan { adjust, ..plan(1) }, |scenario| async move {
        let (Scenario { env, machines, .. }, feature) = (&scenario, Feature::IntegrityChecks);
        let [old, _, upgraded] = &machines.all[..] else { panic!("three nodes") };
        old.build.borrow_mut().features = Features::supported().without(Features(1 << feature as u32));
        scenario.begin_with_table().await;
        env.sleep(BALANCED).await;
        insist(&scenario, upgraded, "CREATE TABLE t (k INT PRIMARY KEY)").await;
        let mut sessions = [(); 12].map(|()| session(upgraded));
        for (key, session) in (1..).zip(&mut sessions) {
            ask(session, &format!("BEGIN; INSERT INTO t VALUES ({key})")).await.unwrap();
        }
        assert!(!shard(upgraded).router().is_enabled(feature));
        for door in machines.all.iter().flat_map(Machine::doors) {
            for tablet in door.coordinator.shard().tablets().led() {
                tablet.transactions.abandon(|_, _| true);
            }
        }

        old.build.replace(Build::current());
        restart(&scenario, old).await;
        until(&scenario, "enabling", || shard(upgraded).router().is_enabled(feature)).await;
        env.sleep(BALANCED).await;
        for (key, session) in (1..).zip(&mut sessions) {
            let read = ask(session, &format!("SELECT k FROM t WHERE k = {key}")).await;
            assert_eq!(read.map_err(|error| error.state()), Err(SqlState::SERIALIZATION_FAILURE), "key {key}");
        }
    });
}

#[test]
fn a_node_is_replaced_in_a_cluster_of_three_and_its_old_disk_is_fenced() {
    for seed in 1..=3 {
        let plan = Plan { errands: vec![Errand::Join], cores: 1 + seed as u16 % 2, ..plan(seed) };
        with_table_of(plan, |scenario| async move {
            let machines = &scenario.machines;
            let [first, second, lost, successor] = &machines.all[..] else { panic!("four machines") };
            assert!(topology(first).is_enabled(Feature::NodeReplacement), "a new cluster has all features");
            fill(&scenario, first, 100).await;
            fill_other_modes(&scenario, first, 1).await;
            scenario.env.sleep(BALANCED).await;
            let replace = async || {
                shard(first).control().change_topology(Change::Replace { name: "n3".into(), until: u64::MAX }).await
            };
            assert!(replace().await.unwrap_err().message().contains("is running with its data"));
            machines.stop(lost, true);
            fill(&scenario, first, 200).await;
            replace().await.unwrap();

            successor.configure.set(|config| config.node_id = "n3".into());
            machines.invite(successor, String::new()).expect("it starts");
            let is_whole = || topology(first).members.len() == 3 && jobs(&topology(first)).is_empty();
            until(&scenario, "the rebuild", || serves(successor) && is_whole()).await;
            assert!(topology(first).tablets.values().all(|tablet| tablet.wanted.len() == 3));

            // The old disk would make a majority with the second node, and must not.
            machines.stop(first, true);
            machines.stop(successor, true);
            assert!(
                refusal(&scenario, lost, Duration::from_secs(2))
                    .await
                    .contains("was removed from the cluster and replaced")
            );
            restart(&scenario, successor).await;
            assert_rows(&scenario, second, 200).await;
            assert_other_modes(&scenario, successor, 10).await;
        });
    }
}

fn moved(host: IpAddr, network: u8, shift: u8) -> IpAddr {
    let IpAddr::V4(host) = host else { panic!("simulated machines have IPv4") };
    [10, 0, network, (host.octets()[3] - 1 + shift) % 3 + 1].into()
}

/// Stops all nodes, and starts them with other settings.
async fn move_all(scenario: &Scenario, configure: fn(&mut NodeConfig)) {
    let machines = &scenario.machines;
    machines.all.iter().for_each(|machine| machines.stop(machine, false));
    for machine in &machines.all {
        machine.configure.set(configure);
        let config = machines.config(machine);
        machines.simulation.set_name(&config.node_id, config.host);
        machines.start(machine).expect("it starts");
    }
    let is_known =
        |machine: &Machine| topology(&machines.all[0]).members[&machine.id].host == machines.config(machine).host;
    until(scenario, "the move", || machines.all.iter().all(serves) && machines.all.iter().all(is_known)).await;
    assert_rows(scenario, &machines.all[2], 50).await;
}

#[test]
fn nodes_wait_for_names_and_survive_a_change_of_all_addresses() {
    with_machines_of(Plan { by_address: true, cores: 2, ..plan(1) }, |scenario| async move {
        let Scenario { env, machines, .. } = &scenario;
        for machine in &machines.all {
            machine.configure.set(|config| {
                config.advertise = Some(config.node_id.clone());
                config.join =
                    ["n1", "n2", "n3"].map(|host| NodeAddress { host: host.into(), port: config.port }).into();
            });
            machines.start(machine).expect("it starts");
        }
        // The last name first resolves to an address that no machine has.
        machines.simulation.set_name("n3", [10, 0, 9, 9].into());
        machines.stop(&machines.all[2], false);
        for machine in &machines.all {
            env.sleep(Duration::from_secs(5)).await;
            assert!(machine.halt_reason().is_none() && !serves(machine));
            machines.simulation.set_name(&machine.name(), machine.address);
        }
        scenario.begin_with_table().await;
        fill(&scenario, &machines.all[0], 50).await;
        env.sleep(BALANCED).await;

        // By the advertised names alone, and each node gets the address of another.
        move_all(&scenario, |config| {
            (config.host, config.advertise) = (moved(config.host, 0, 1), Some(config.node_id.clone()));
            config.join.clear();
        })
        .await;
        // By `--join` alone.
        move_all(&scenario, |config| {
            config.host = moved(config.host, 1, 0);
            config.join =
                (1..=3).map(|last| NodeAddress { host: format!("10.0.1.{last}"), port: config.port }).collect();
        })
        .await;
        // Only the first node is named, and learns of the others when they connect. They reach each other through its topology.
        move_all(&scenario, |config| {
            config.host = moved(config.host, 2, 0);
            config.join = vec![NodeAddress { host: "10.0.2.1".into(), port: config.port }];
        })
        .await;
    });
}

#[test]
fn dead_nodes_leave_the_system_tablet_and_a_removed_one_says_so() {
    with_table_of(Plan { nodes: 5, ..plan(1) }, |scenario| async move {
        let (machines, first) = (&scenario.machines, &scenario.machines.all[0]);
        let system = || topology(first).tablets[&TabletId::FIRST_REPLICATED].places().count();
        scenario.env.sleep(BALANCED).await;
        for (left, machine) in [(4, &machines.all[4]), (3, &machines.all[3])] {
            machines.stop(machine, true);
            let is_empty =
                || topology(first).tablets.values().flat_map(|it| it.places()).all(|it| it.seat.node != machine.id);
            until(&scenario, "the rebuild", || is_empty() && jobs(&topology(first)).is_empty()).await;
            assert_eq!(system(), left);
        }
        machines.stop(&machines.all[2], true);
        insist(&scenario, first, "CREATE TABLE IF NOT EXISTS other (k INT)").await;
        restart(&scenario, &machines.all[2]).await;
        restart(&scenario, &machines.all[3]).await;
        until(&scenario, "growing again", || system() == 4 && jobs(&topology(first)).is_empty()).await;

        shard(first).control().change_topology(Change::Leave { name: "n5".into() }).await.unwrap();
        until(&scenario, "the removal", || topology(first).members.len() == 4).await;
        let reason = refusal(&scenario, &machines.all[4], Duration::from_secs(2)).await;
        assert!(reason.contains("was removed from the cluster"), "{reason}");
    });
}

#[test]
fn a_node_on_an_older_copy_of_its_disk_is_brought_up_to_date() {
    with_table_of(plan(1), |scenario| async move {
        let Scenario { env, machines, .. } = &scenario;
        let [first, second, third] = &machines.all[..] else { panic!("three nodes") };
        let _listening = scenario.trace.listen(Level::INFO);
        fill_other_modes(&scenario, third, 1).await;
        env.sleep(BALANCED).await;
        machines.stop(third, false);
        let mut copy = None;
        third.swap_disk(|disk| {
            copy = Some(disk.copy());
            disk.clone()
        });
        restart(&scenario, third).await;
        fill(&scenario, first, 100).await;
        fill_other_modes(&scenario, third, 11).await;
        env.sleep(Duration::from_secs(5)).await;
        machines.stop(third, false);
        assert!(
            topology(first).tablets.values().all(|tablet| tablet.is_as_founded()),
            "a plain restart renews nothing"
        );
        third.swap_disk(|_| copy.expect("it was made"));
        restart(&scenario, third).await;

        let applied = |machine: &Machine| {
            let reports = shard(machine).tablets().replica_reports().into_iter();
            let reports = reports.filter(|it| !topology(first).is_multi(TabletId(it.tablet)));
            reports
                .filter(|it| !it.is_out_of_service)
                .map(|it| (it.tablet, it.commit_index))
                .collect::<BTreeMap<_, _>>()
        };
        env.sleep(HEALED_MAX).await;
        let state = (applied(third), jobs(&topology(first)));
        assert_eq!(state, (applied(first), Vec::new()), "{}", scenario.trace.take().0.join("\n"));
        for mode in [Mode::Raft, Mode::Multi] {
            let is_renewed = topology(first).tablets.values().any(|it| it.mode == mode && !it.is_as_founded());
            assert!(is_renewed, "{mode:?}");
        }
        env.sleep(BALANCED).await;
        assert_other_modes(&scenario, third, 20).await;
        machines.stop(first, true);
        fill(&scenario, second, 120).await;
        assert_rows(&scenario, third, 120).await;
    });
}

#[test]
fn publications_and_row_expiry_wait_for_the_last_upgrade() {
    const CHANGES: [&str; 4] = [
        "CREATE PUBLICATION p",
        "ALTER TABLE t REPLICA IDENTITY FULL",
        "CREATE ROLE reader REPLICATION",
        "ALTER TABLE t SET (ttl = '1 day', ttl_column = at)",
    ];
    with_machines_of(plan(1), |scenario| async move {
        let [old, _, upgraded] = &scenario.machines.all[..] else { panic!("three nodes") };
        let lacking = Features((1 << Feature::ChangeStreams as u32) | (1 << Feature::RowExpiry as u32));
        old.build.borrow_mut().features = Features::supported().without(lacking);
        scenario.begin_with_table().await;
        scenario.env.sleep(BALANCED).await;
        insist(&scenario, upgraded, "CREATE TABLE t (at date)").await;
        for change in CHANGES {
            let refused = ask(&mut session(upgraded), change).await.unwrap_err();
            assert_eq!(refused.state(), SqlState::FEATURE_NOT_SUPPORTED, "{change}: {refused:?}");
        }

        old.build.replace(Build::current());
        restart(&scenario, old).await;
        for change in CHANGES {
            insist(&scenario, upgraded, change).await;
        }
    });
}
