//! A node that is switched off is freed, and so is a simulation that has ended. One process runs hundreds of them, so a cycle of
//! `Rc` that only a clean stop breaks would take gigabytes.

use super::{
    tests::{plan, with_machines_of, with_table_of},
    *,
};
use crate::allocator::bytes_left_by;
use distdb::env::sim::Node;
use futures_lite::future::or;

/// The list of log subscribers is shared with other tests, so another thread may free what this one has added to it.
const LEFT_BYTES_MAX: isize = 16 << 10;

/// Fails unless a run frees what it allocates. An equal run before it fills the caches of the thread and the process.
fn check_is_freed(run: impl Fn()) -> Result<(), String> {
    run();
    let left = bytes_left_by(run);
    if left <= LEFT_BYTES_MAX { Ok(()) } else { Err(format!("{left} bytes are left")) }
}

/// The processes that were seen on the machines, by their numbers.
#[derive(Default)]
struct Processes(BTreeMap<u32, Node>);

impl Processes {
    fn note(&mut self, machines: &Machines) {
        self.0.extend(machines.all.iter().filter_map(Machine::node).map(|node| (node.number(), node)));
    }

    /// For each that was switched off, whether it is freed.
    fn are_freed(mut self, machines: &Machines) -> Vec<bool> {
        machines.all.iter().filter_map(Machine::node).for_each(|running| drop(self.0.remove(&running.number())));
        self.0.values().map(|node| node.other_handles() == 0).collect()
    }
}

/// Runs a plan, and checks the nodes that its faults have switched off. The last ones still run when the simulation ends.
fn run_and_check_stopped(plan: Plan) {
    with_machines_of(plan, async |scenario| {
        let (env, machines, mut processes) = (scenario.env.clone(), scenario.machines.clone(), Processes::default());
        let watching = async {
            loop {
                processes.note(&machines);
                env.sleep(Duration::from_millis(10)).await;
            }
        };
        or(Box::pin(scenario.run()), watching).await;
        assert_eq!(machines.trace.take().1, [""; 0]);
        let are_freed = processes.are_freed(&machines);
        assert!(are_freed.len() > 1 && !are_freed.contains(&false), "freed: {are_freed:?}");
    });
}

/// A few clients of many kinds, whose nodes die under them.
fn busy(seed: u64) -> Plan {
    Plan {
        clients: 2,
        booking_clients: 1,
        multi_clients: 1,
        serializable_clients: 1,
        counter_clients: 1,
        migration_clients: 1,
        leader_tables: true,
        global_indexes: true,
        repartitions: true,
        settings: distdb::cluster::Settings { tablets_per_core: 1, ..Default::default() },
        kinds: &[Fault::ProcessKilled, Fault::PowerLost, Fault::PlannedRestart],
        faults: 4,
        haste: 3,
        ..plan(seed)
    }
}

#[test]
fn a_cluster_under_faults_is_freed() {
    assert_eq!(check_is_freed(|| run_and_check_stopped(busy(1))), Ok(()));
}

#[test]
fn a_single_node_is_freed_after_a_power_cut_and_at_the_end() {
    let run = || {
        with_machines_of(Plan { nodes: 1, cores: 2, by_address: true, ..busy(2) }, async |scenario| {
            let (Scenario { env, machines, trace, .. }, mut processes) = (&scenario, Processes::default());
            let machine = &machines.all[0];
            machine.is_single.set(true);
            machine.configure.set(|config| config.replication_factor = 1);
            machines.start(machine).expect("it starts");
            let workload = Rc::new(Workload::new(env, trace));
            let clients = scenario.start_clients(&workload).await.expect("the tables are created");
            for power in [true, false] {
                env.sleep(Duration::from_millis(200)).await;
                processes.note(machines);
                machines.stop(machine, power);
                machines.start(machine).expect("it starts");
                assert!(scenario.serves_again().await);
            }
            workload.stop();
            for client in clients {
                client.await;
            }
            assert_eq!(processes.are_freed(machines), [true, true]);
        });
    };
    assert_eq!(check_is_freed(run), Ok(()));
}

/// The control of both checks.
#[test]
fn a_node_in_a_cycle_is_found_out() {
    let run = || {
        with_table_of(plan(1), async |Scenario { machines, .. }| {
            let mut processes = Processes::default();
            processes.note(&machines);
            let shard = machines.all[0].door(0).expect("it serves").coordinator.shard().clone();
            let held = shard.clone();
            shard.on_cancel(Rc::new(move |_: u32, _: Option<&[u8]>, _: bool| held.count() == 0));
            drop(shard);
            machines.all.iter().for_each(|machine| machines.stop(machine, true));
            assert_eq!(processes.are_freed(&machines), [false, true, true]);
        });
    };
    assert!(check_is_freed(run).is_err());
}
