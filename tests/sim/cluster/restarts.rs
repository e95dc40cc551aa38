//! A run that begins with a single node: the node restarts with other numbers of cores and grows into a cluster, while clients work.

use super::{
    HEALED_MAX,
    machines::{Machine, Machines},
};
use distdb::{
    base::generate::Random,
    env::{
        Env,
        sim::{Faults, WallClock},
    },
};
use std::time::Duration;

const POLL: Duration = Duration::from_millis(5);
/// How long clients work on a node that serves, at least, before the next restart.
const WORK_MIN: Duration = Duration::from_millis(150);

/// One restart of the first node, before other nodes join it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Restart {
    pub cores: u16,
    /// It is started with `--join` and its own address, from now on.
    pub grows: bool,
    /// The power fails at this disk operation of the new process, which is then started again.
    pub stop_at: Option<u64>,
    /// The next restart waits until the rows have moved to the new cores.
    pub awaits_resize: bool,
}

impl Restart {
    /// A few restarts, of which the last grows the node into a cluster with `cores` cores.
    pub(super) fn draw(random: &mut Random, cores: u16) -> Vec<Restart> {
        let count = 1 + random.below(3);
        let restart = |number| Restart {
            cores: if number == count { cores } else { 1 + random.below(u64::from(cores) + 1) as u16 },
            grows: number == count,
            stop_at: random.one_in(2).then(|| 1 + random.below(600)),
            awaits_resize: random.one_in(2),
        };
        (1..=count).map(restart).collect()
    }
}

/// Carries the restarts out. False, with a violation, if the node does not come back.
pub(super) async fn run(env: &Env, machines: &Machines, restarts: &[Restart], mut random: Random) -> bool {
    let (machine, trace) = (&machines.all[0], &machines.trace);
    for restart in restarts {
        env.sleep(WORK_MIN + Duration::from_millis(random.below(300))).await;
        machines.stop(machine, random.one_in(2));
        trace.note(format!("n1: {restart:?}"));
        machine.cores.set(restart.cores);
        machine.is_single.update(|is_single| is_single && !restart.grows);
        // The timestamps on disk are now ahead of the wall clock.
        machine.set_clock(WallClock::default());
        if !start(env, machines, machine, *restart).await {
            trace.violation(format!("n1 does not come back after {restart:?}: {:?}", machine.halt_reason()));
            return false;
        }
    }
    true
}

async fn start(env: &Env, machines: &Machines, machine: &Machine, restart: Restart) -> bool {
    let until = env.now() + HEALED_MAX;
    let mut stop_at_operation = restart.stop_at;
    while env.now() < until {
        if !machine.is_on() {
            if machines.start(machine).is_err() {
                return false;
            }
            machine.set_disk_faults(Faults { stop_at_operation, ..Faults::default() });
        }
        env.sleep(POLL).await;
        match machine.halt_reason() {
            Some(reason) if reason.contains("chosen disk operation") && stop_at_operation.take().is_some() => {
                machines.trace.count("restarts interrupted", 1);
                machines.stop(machine, true);
            }
            Some(_) => return false,
            None if machine.door(0).is_some() && !(restart.awaits_resize && machine.is_resizing()) => {
                machine.set_disk_faults(Faults::default());
                machines.trace.count(if restart.grows { "nodes grown" } else { "single nodes restarted" }, 1);
                return true;
            }
            None => {}
        }
    }
    false
}
