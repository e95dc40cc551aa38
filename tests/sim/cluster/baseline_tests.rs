//! Clusters from before release 0.4 are started with this build, in the right way and in wrong ones.
//!
//! A machine that announces an older release stands in for it: it greets its peers as that release would, and does nothing else.
//! `tests/upgrade.py --too-old` runs the real one.

use super::{
    membership_tests::{
        assert_other_modes, assert_rows, fill, fill_other_modes, move_all, moved, restart, serves, topology, until,
        use_release_4,
    },
    statement_tests::BALANCED,
    tests::{plan, with_machines_of},
    *,
};
use distdb::{
    base::features::{BASELINE, BASELINE_HINT, Build, Features},
    cluster::Topology,
    config::NodeAddress,
    control::topology_file,
    node::folder::{self, FORMAT, MEMBER_FORMAT},
};
use std::path::PathBuf;
use tracing::Level;

/// The features of release 0.3.
const RELEASE_3: Features = Features((1 << 24) - 1);
/// Long enough for nodes to meet and to serve, if they can.
const WAIT: Duration = Duration::from_secs(20);

/// Runs a test on a stopped cluster whose stored topologies have the features of 0.3. It has 50 rows, and 10 in each other mode.
fn with_old_cluster(plan: Plan, test: impl AsyncFnOnce(&Scenario) + 'static) {
    with_machines_of(plan, async move |scenario| {
        let machines = &scenario.machines;
        machines.all.iter().for_each(use_release_4);
        scenario.begin_with_table().await;
        fill(&scenario, &machines.all[0], 50).await;
        fill_other_modes(&scenario, &machines.all[0], 1).await;
        scenario.env.sleep(BALANCED).await;
        stop_without_baseline(&scenario).await;
        let _listening = scenario.trace.listen(Level::INFO);
        test(&scenario).await;
    });
}

/// Stops all nodes, and takes the baseline out of their stored topologies.
async fn stop_without_baseline(Scenario { env, machines, .. }: &Scenario) {
    machines.all.iter().for_each(|machine| machines.stop(machine, false));
    for machine in &machines.all {
        let (directory, editor) = (machines.config(machine).data_dir, machines.simulation.node(machine.disk()));
        let (mut stored, editor_env) = (stored_topology(machines, machine), editor.env());
        stored.features = RELEASE_3;
        let writing = async move { topology_file::write(&editor_env, &directory, &stored).await.unwrap() };
        editor.env().spawn(TaskClass::Query, writing).detach();
        env.sleep(Duration::from_secs(1)).await;
        machine.swap_disk(|_| editor.kill());
        assert_eq!(stored_topology(machines, machine).features, RELEASE_3);
    }
}

fn read(machines: &Machines, machine: &Machine, name: &str) -> Vec<u8> {
    machine.disk().read(&machines.config(machine).data_dir.join(name)).expect(name)
}

fn stored_topology(machines: &Machines, machine: &Machine) -> Topology {
    topology_file::decode(&read(machines, machine, topology_file::FILE)).expect("it is whole")
}

fn stored_format(machines: &Machines, machine: &Machine) -> u32 {
    let label = String::from_utf8_lossy(&read(machines, machine, folder::FILE_NAME)).into_owned();
    toml::from_str::<folder::Identity>(label.trim_end_matches('\0')).expect("it is whole").format
}

fn files(machine: &Machine) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
    let disk = machine.disk();
    disk.files().into_iter().map(|(path, _)| (path.clone(), disk.read(&path))).collect()
}

fn start_with(machines: &Machines, machine: &Machine, features: Features) {
    machines.stop(machine, false);
    machine.build.borrow_mut().features = features;
    machines.start(machine).expect("it starts");
}

/// Whether a line since the last call has all these parts.
fn has_logged(scenario: &Scenario, parts: &[&str]) -> bool {
    scenario.trace.take().0.iter().any(|line| parts.iter().all(|part| line.contains(part)))
}

/// The others run 0.3, or 0.4 without having enabled its features.
#[test]
fn one_new_node_among_older_ones_refuses_to_serve_and_changes_nothing() {
    for older in [RELEASE_3, BASELINE] {
        with_old_cluster(plan(1), async move |scenario| {
            let machines = &scenario.machines;
            let [new, second, third] = &machines.all[..] else { panic!("three nodes") };
            let before = files(new);
            for (machine, features) in [(new, Features::supported()), (second, older), (third, older)] {
                start_with(machines, machine, features);
            }
            scenario.env.sleep(WAIT).await;
            assert!(!serves(new) && new.halt_reason().is_none());
            assert!(has_logged(scenario, &["waits for a majority", "older release: n2, n3", BASELINE_HINT]));
            assert!(files(new) == before, "the older release must find its directory as it left it");

            // The control: with a majority, the same node serves and changes its directory.
            start_with(machines, second, Features::supported());
            until(scenario, "the upgrade", || serves(new)).await;
            assert!(files(new) != before);
        });
    }
}

#[test]
fn a_stopped_cluster_comes_up_with_all_features() {
    with_old_cluster(Plan { cores: 2, ..plan(1) }, async |scenario| {
        let machines = &scenario.machines;
        machines.all.iter().for_each(|machine| start_with(machines, machine, Features::supported()));
        let is_stored = |machine: &Machine| stored_topology(machines, machine).features == Features::supported();
        until(scenario, "the upgrade", || machines.all.iter().all(|it| serves(it) && is_stored(it))).await;
        for machine in &machines.all {
            assert_eq!(stored_format(machines, machine), FORMAT);
            assert_rows(scenario, machine, 50).await;
            assert_other_modes(scenario, machine, 10).await;
        }
        assert!(has_logged(scenario, &["waits for a majority"]));

        // As after a crash between raising the format and storing the topology.
        stop_without_baseline(scenario).await;
        machines.all.iter().for_each(|machine| machines.start(machine).expect("it starts"));
        until(scenario, "the restart", || machines.all.iter().all(serves)).await;
        assert!(machines.all.iter().all(|machine| topology(machine).features.has_baseline()));
        assert!(!has_logged(scenario, &["waits for a majority"]));
        assert_rows(scenario, &machines.all[0], 50).await;
    });
}

#[test]
fn a_majority_enables_the_baseline_and_refuses_a_late_member_until_it_is_upgraded() {
    with_old_cluster(plan(1), async |scenario| {
        let machines = &scenario.machines;
        let [first, second, late] = &machines.all[..] else { panic!("three nodes") };
        [first, second].into_iter().for_each(|machine| start_with(machines, machine, Features::supported()));
        until(scenario, "the upgrade", || serves(first) && serves(second)).await;
        fill(scenario, first, 80).await;
        scenario.env.sleep(BALANCED).await;
        assert_eq!(stored_topology(machines, first).features, BASELINE, "later features wait for all members");

        for older in [RELEASE_3, BASELINE] {
            start_with(machines, late, older);
            scenario.env.sleep(WAIT).await;
            assert!(has_logged(scenario, &["refused a connection", "\"n3\" is too old", BASELINE_HINT]));
            assert!(!serves(late) && stored_format(machines, late) == MEMBER_FORMAT);
        }
        start_with(machines, late, Features::supported());
        until(scenario, "enabling", || serves(late) && topology(late).features == Features::supported()).await;
        assert_rows(scenario, late, 80).await;
    });
}

#[test]
fn one_peer_with_the_baseline_ends_the_wait() {
    with_old_cluster(Plan { nodes: 5, ..plan(1) }, async |scenario| {
        let machines = &scenario.machines;
        let [first, second, third, fourth, _] = &machines.all[..] else { panic!("five nodes") };
        let has_adopted = |machine: &Machine| stored_format(machines, machine) == FORMAT;
        [first, second].into_iter().for_each(|machine| start_with(machines, machine, Features::supported()));
        scenario.env.sleep(WAIT).await;
        assert!(!has_adopted(first) && !has_adopted(second), "two of five are no majority");
        start_with(machines, third, Features::supported());
        until(scenario, "the upgrade", || serves(first)).await;

        [second, third].into_iter().for_each(|machine| machines.stop(machine, false));
        start_with(machines, fourth, Features::supported());
        until(scenario, "the fourth node", || has_adopted(fourth)).await;
    });
}

#[test]
fn nodes_find_each_other_at_new_addresses_while_they_wait() {
    with_old_cluster(Plan { by_address: true, ..plan(1) }, async |scenario| {
        scenario.machines.all.iter().for_each(|machine| drop(machine.build.replace(Build::current())));
        move_all(scenario, |config| {
            config.host = moved(config.host, 2, 0);
            config.join = vec![NodeAddress { host: "10.0.2.1".into(), port: config.port }];
        })
        .await;
    });
}

#[test]
fn a_member_of_release_4_keeps_its_format_and_can_go_back() {
    with_machines_of(plan(1), async |scenario| {
        let (machines, first) = (&scenario.machines, &scenario.machines.all[0]);
        machines.all.iter().for_each(use_release_4);
        scenario.begin_with_table().await;
        first.build.replace(Build::current());
        restart(&scenario, first).await;
        fill(&scenario, first, 20).await;
        assert_eq!(
            (stored_format(machines, first), stored_topology(machines, first).features),
            (MEMBER_FORMAT, BASELINE)
        );
        use_release_4(first);
        restart(&scenario, first).await;
        assert_rows(&scenario, first, 20).await;
    });
}
