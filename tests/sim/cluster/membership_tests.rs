//! Upgrades, replaced and removed nodes, changed addresses and older copies of a disk in a simulated cluster.

use super::{
    statement_tests::{BALANCED, ask, session, shard},
    tests::{plan, with_machines_of, with_table_of},
    *,
};
use distdb::{
    base::{
        features::{BASELINE, Build, Feature, Features},
        ids::TabletId,
    },
    cluster::{Change, Mode, Topology, jobs},
    config::{NodeAddress, NodeConfig},
};
use std::{net::IpAddr, sync::Arc};
use tracing::Level;

/// Makes a machine announce the features of release 0.4 from its next start on.
pub(super) fn use_release_4(machine: &Machine) {
    machine.build.borrow_mut().features = BASELINE;
}

pub(super) fn topology(machine: &Machine) -> Arc<Topology> {
    shard(machine).control().topology()
}

pub(super) fn serves(machine: &Machine) -> bool {
    machine.door(0).is_some()
}

pub(super) async fn until(scenario: &Scenario, what: &str, is_so: impl Fn() -> bool) {
    let deadline = scenario.env.now() + 3 * HEALED_MAX;
    while !is_so() {
        assert!(scenario.env.now() < deadline, "{what} takes too long:\n{}", scenario.trace.take().0.join("\n"));
        scenario.env.sleep(Duration::from_millis(100)).await;
    }
}

pub(super) async fn restart(scenario: &Scenario, machine: &Machine) {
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

pub(super) async fn fill(scenario: &Scenario, machine: &Machine, rows: u32) {
    insist(scenario, machine, &format!("INSERT INTO late SELECT generate_series(1, {rows}) ON CONFLICT DO NOTHING"))
        .await;
}

pub(super) async fn assert_rows(scenario: &Scenario, machine: &Machine, rows: u32) {
    assert_eq!(insist(scenario, machine, "SELECT count(*) FROM late").await, format!("Int8({rows})\nSELECT 1"));
}

/// Inserts ten rows into a table of each of the other modes.
pub(super) async fn fill_other_modes(scenario: &Scenario, machine: &Machine, from: u32) {
    for mode in ["leader", "multi"] {
        let create = format!("CREATE TABLE IF NOT EXISTS of_{mode} (k INT PRIMARY KEY) WITH (replication = '{mode}')");
        insist(scenario, machine, &create).await;
        for key in from..from + 10 {
            insist(scenario, machine, &format!("INSERT INTO of_{mode} VALUES ({key}) ON CONFLICT DO NOTHING")).await;
        }
    }
}

pub(super) async fn assert_other_modes(scenario: &Scenario, machine: &Machine, rows: u32) {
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
        let (Scenario { env, machines, .. }, feature) = (&scenario, Feature::ExactChanges);
        let [first, second, third] = &machines.all[..] else { panic!("three nodes") };
        machines.all.iter().for_each(use_release_4);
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
        use_release_4(second);
        restart(&scenario, second).await;
        env.sleep(BALANCED).await;
        assert!(machines.all.iter().all(|machine| topology(machine).features == BASELINE));

        second.build.replace(Build::current());
        restart(&scenario, second).await;
        until(&scenario, "enabling", || machines.all.iter().all(|it| shard(it).router().is_enabled(feature))).await;
        machines.stop(third, true);
        use_release_4(third);
        assert!(refusal(&scenario, third, Duration::from_secs(1)).await.contains("is too old"));
        fill(&scenario, first, 20).await;
    });
}

#[test]
fn a_cluster_enables_features_under_load_and_loses_no_write() {
    with_machines_of(Plan { cores: 2, ..plan(1) }, |scenario| async move {
        let (Scenario { env, machines, .. }, feature) = (&scenario, Feature::ExactChanges);
        let [old, second, third] = &machines.all[..] else { panic!("three nodes") };
        use_release_4(old);
        scenario.begin_with_table().await;
        env.sleep(BALANCED).await;
        fill_other_modes(&scenario, second, 1).await;

        let (rows, is_over) = (std::cell::Cell::new(0_u32), std::cell::Cell::new(false));
        let write = async |machine: &Machine| {
            while !is_over.get() {
                let last = rows.replace(rows.get() + 2);
                let insert = format!("INSERT INTO late VALUES ({last} + 1), ({last} + 2) ON CONFLICT DO NOTHING");
                insist(&scenario, machine, &insert).await;
                env.sleep(Duration::from_millis(10)).await;
            }
        };
        let upgrade = async {
            old.build.replace(Build::current());
            restart(&scenario, old).await;
            until(&scenario, "enabling", || machines.all.iter().all(|it| shard(it).router().is_enabled(feature))).await;
            let written = rows.get();
            until(&scenario, "more writes", || rows.get() > written + 40).await;
            is_over.set(true);
        };
        futures_lite::future::zip(upgrade, futures_lite::future::zip(write(second), write(third))).await;

        env.sleep(BALANCED).await;
        fill_other_modes(&scenario, old, 11).await;
        for machine in &machines.all {
            assert_rows(&scenario, machine, rows.get()).await;
            assert_other_modes(&scenario, machine, 20).await;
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
            assert_eq!(topology(first).features, Features::supported(), "a new cluster has all features");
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

pub(super) fn moved(host: IpAddr, network: u8, shift: u8) -> IpAddr {
    let IpAddr::V4(host) = host else { panic!("simulated machines have IPv4") };
    [10, 0, network, (host.octets()[3] - 1 + shift) % 3 + 1].into()
}

/// Stops all nodes, and starts them with other settings.
pub(super) async fn move_all(scenario: &Scenario, configure: fn(&mut NodeConfig)) {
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
