//! What happens to machines and to the network between them. Each thing that happens is counted.

use super::{
    machines::{Door, Machine, Machines, Part},
    workload::failovers,
};
use distdb::{
    base::generate::Random,
    base::ids::{NodeId, ShardId, TabletId},
    cluster::{Change, Seat},
    env::{
        Env, TaskClass,
        sim::{Faults, NetworkFaults, WallClock},
    },
};
use std::{rc::Rc, time::Duration};

/// What may happen, besides what happens to single frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Unsynced writes are torn and lost.
    PowerLost,
    PowerLostEverywhere,
    /// What the kernel has taken is kept.
    ProcessKilled,
    /// It stands still, and then goes on with all that it believed.
    ProcessPaused,
    /// From all others, in both directions.
    CutOff,
    /// It hears nobody, or nobody hears it.
    CutOneWay,
    /// From one other; both hear the rest.
    CutInPart,
    ClockJumps,
    DiskSlow,
    DiskFull,
    /// Writes and syncs end with an error.
    DiskFails,
    /// Somebody wants a replica that is there to be elsewhere.
    ReplicaMoves,
    /// It is killed, and started with another number of cores.
    CoresChange,
    /// It is stopped in good order and started again. Sometimes it, or another node, crashes while it hands over.
    PlannedRestart,
}

impl Fault {
    /// All of them; those that stand here twice are more frequent.
    pub const ALL: &[Fault] = &[
        Fault::PowerLost,
        Fault::PowerLost,
        Fault::PowerLostEverywhere,
        Fault::ProcessKilled,
        Fault::ProcessKilled,
        Fault::ProcessPaused,
        Fault::CutOff,
        Fault::CutOneWay,
        Fault::CutInPart,
        Fault::ClockJumps,
        Fault::DiskSlow,
        Fault::DiskFull,
        Fault::DiskFails,
        Fault::ReplicaMoves,
        Fault::ReplicaMoves,
        Fault::CoresChange,
        Fault::PlannedRestart,
    ];

    /// Each of them once.
    pub const EACH: &[Fault] = &[
        Fault::PowerLost,
        Fault::PowerLostEverywhere,
        Fault::ProcessKilled,
        Fault::ProcessPaused,
        Fault::CutOff,
        Fault::CutOneWay,
        Fault::CutInPart,
        Fault::ClockJumps,
        Fault::DiskSlow,
        Fault::DiskFull,
        Fault::DiskFails,
        Fault::ReplicaMoves,
        Fault::CoresChange,
        Fault::PlannedRestart,
    ];

    /// As it is counted.
    pub fn name(self) -> &'static str {
        match self {
            Fault::PowerLost => "power lost",
            Fault::PowerLostEverywhere => "power lost everywhere",
            Fault::ProcessKilled => "process killed",
            Fault::ProcessPaused => "process paused",
            Fault::CutOff => "cut off",
            Fault::CutOneWay => "cut off one way",
            Fault::CutInPart => "cut off in part",
            Fault::ClockJumps => "clock jumps and drifts",
            Fault::DiskSlow => "disk slow",
            Fault::DiskFull => "disk full",
            Fault::DiskFails => "disk fails",
            Fault::ReplicaMoves => "replica moves",
            Fault::CoresChange => "cores change",
            Fault::PlannedRestart => "planned restart",
        }
    }
}

/// How long power stays on at most while there is little to lose.
const WRITE_WITHIN: Duration = Duration::from_secs(1);

/// How long a fault waits for the state that it aims at.
const AIM_MAX: Duration = Duration::from_secs(10);
/// How long clients go on after the disks have stalled, and how long a sync may take then.
const STALL: Duration = Duration::from_millis(250);
const STALLED_SYNC_MAX: Duration = Duration::from_secs(60);

/// How long a node may take to stop, whatever else is wrong.
const STOP_MAX: Duration = Duration::from_secs(40);

/// Has tablets split, and merged, now and then, for as long as this runs.
pub async fn reshape(env: Env, machines: Rc<Machines>, mut random: Random) {
    loop {
        env.sleep(Duration::from_millis(random.below(3000))).await;
        let doors: Vec<Door> = machines.all.iter().filter_map(|machine| machine.door(0)).collect();
        if doors.is_empty() {
            continue;
        }
        let shard = doors[random.below(doors.len() as u64) as usize].coordinator.shard().clone();
        let topology = shard.control().topology();
        let Some(tablet) = topology.tablets.keys().nth(random.below(topology.tablets.len() as u64) as usize) else {
            continue;
        };
        let other = topology.tablets.keys().nth(random.below(topology.tablets.len() as u64) as usize);
        let (what, change) = match other.filter(|_| random.one_in(3)) {
            Some(into) => ("merges", Change::Merge { tablet: *tablet, into: *into }),
            None => ("splits", Change::Split { tablet: *tablet, to: Vec::new() }),
        };
        let begun = shard.control().change_topology(change.clone()).await;
        machines.trace.count(what, u64::from(begun.is_ok()));
        let outcome = begun.map_or_else(|error| error.message().to_string(), |_| "begun".into());
        machines.trace.note(format!("{change:?}: {outcome}"));
    }
}

/// Who does it.
pub struct Nemesis<'a> {
    pub env: &'a Env,
    pub machines: &'a Machines,
    pub random: Random,
    /// What may happen.
    pub faults: &'static [Fault],
    /// See [`Plan::haste`](super::Plan::haste).
    pub haste: u32,
}

impl Nemesis<'_> {
    /// Does so many things, one after the other; in the end all is well again, but for a machine that may stay off.
    pub async fn strike(mut self, times: u64, long_partition: Option<Duration>, away: Option<NodeId>) {
        self.set_network();
        for _ in 0..times {
            self.pass(500).await;
            let fault = self.faults[self.random.below(self.faults.len() as u64) as usize];
            let there: Vec<&Machine> = self.machines.all.iter().filter(|machine| machine.takes_part()).collect();
            let victim = there[self.random.below(there.len() as u64) as usize];
            self.machines.trace.count(fault.name(), 1);
            self.machines.trace.note(format!("FAULT n{}: {}", victim.id, fault.name()));
            self.strike_once(fault, victim).await;
            self.pass(1200).await;
            self.restart_halted();
            if !self.random.one_in(3) {
                self.machines.simulation.mend_all();
            }
        }
        if let Some(time) = long_partition {
            self.cut_off_for(time).await;
        }
        self.heal(away);
    }

    /// Stalls all disks once the hot rows are served, and then cuts all power. A reply that has not waited for its sync is otherwise
    /// wrong only for the few milliseconds of that sync, in which a power loss hardly ever falls.
    pub async fn stall_and_lose_power(&mut self) {
        let Machines { all, trace, .. } = self.machines;
        let enough = trace.counted("increments") + 12;
        self.aim(|| (trace.counted("increments") >= enough).then_some(())).await;
        self.pass(300).await;
        trace.count("stalls", 1);
        trace.note("FAULT all disks stall, and then all power is lost");
        all.iter().filter_map(Machine::node).for_each(|node| node.set_sync_latency(STALLED_SYNC_MAX));
        self.env.sleep(STALL).await;
        self.lose_power_everywhere().await;
    }

    async fn lose_power_everywhere(&mut self) {
        self.machines.all.iter().for_each(|machine| self.machines.stop(machine, true));
        // In any order: the node with the longest log must not always be there first.
        let mut off: Vec<&Machine> = self.machines.all.iter().collect();
        while !off.is_empty() {
            self.pass(400).await;
            let next = self.random.below(off.len() as u64) as usize;
            self.start(off.swap_remove(next));
        }
    }

    /// Waits until `find` gives a target, but no longer than [`AIM_MAX`].
    async fn aim<T>(&self, find: impl Fn() -> Option<T>) -> Option<T> {
        let until = self.env.now() + AIM_MAX;
        while find().is_none() && self.env.now() < until {
            self.env.sleep(Duration::from_millis(20)).await;
        }
        find()
    }

    /// Prefers a leader that goes on acknowledging writes, since it has the most to lose.
    async fn cut_off_for(&mut self, time: Duration) {
        self.machines.simulation.mend_all();
        let there: Vec<&Machine> = self.machines.all.iter().filter(|machine| machine.takes_part()).collect();
        let mut victim = there[self.random.below(there.len() as u64) as usize];
        if self.machines.trace.counted(failovers::INSERTS) > 0 {
            let leader = || there.iter().copied().find(|it| it.doors().any(|door| failovers::can_diverge(&door)));
            victim = self.aim(leader).await.unwrap_or(victim);
        }
        self.machines.trace.count("long partitions", 1);
        self.machines.trace.note(format!("FAULT n{}: cut off for {time:?}", victim.id));
        self.cut(Fault::CutOff, victim);
        self.env.sleep(time).await;
    }

    /// Lets up to so many milliseconds pass.
    async fn pass(&mut self, millis_max: u64) {
        self.env.sleep(Duration::from_millis(self.random.below(millis_max)) / self.haste).await;
    }

    /// Lets time pass until most machines write, if they soon do, and a moment more. Whoever is quicker than they may have
    /// told its clients by then; if all are quick, nothing is under way any more.
    async fn until_most_write(&mut self) {
        let until = self.env.now() + WRITE_WITHIN;
        let all: Vec<&Machine> = self.machines.all.iter().filter(|machine| machine.is_on()).collect();
        while self.env.now() < until && all.iter().filter(|machine| machine.has_unsynced()).count() * 2 <= all.len() {
            self.env.sleep(Duration::from_micros(500)).await;
        }
        self.env.sleep(Duration::from_micros(self.random.below(5000))).await;
    }

    /// Some runs have a good network, some a bad one.
    fn set_network(&mut self) {
        let worst = [0, 2_000, 20_000, 60_000][self.random.below(4) as usize];
        let mut rate = || self.random.below(worst + 1) as u32;
        let faults = NetworkFaults {
            dropped: rate(),
            duplicated: rate(),
            delayed: rate(),
            reordered: rate(),
            // Every piece of work takes several frames, and none would get done.
            broken: rate() / 100,
            delay_max: Duration::from_millis(1 + u64::from(rate()) / 300),
        };
        self.machines.simulation.set_network_faults(faults);
    }

    async fn strike_once(&mut self, fault: Fault, victim: &Machine) {
        match fault {
            Fault::PowerLost | Fault::ProcessKilled => {
                self.machines.stop(victim, fault == Fault::PowerLost);
                self.pass(2500).await;
                self.start(victim);
            }
            Fault::ProcessPaused => {
                let Some(node) = victim.node() else { return };
                node.pause();
                // Without haste: others must have time to do without it.
                self.env.sleep(Duration::from_millis(self.random.below(2500))).await;
                node.resume();
            }
            Fault::PowerLostEverywhere => {
                self.until_most_write().await;
                self.lose_power_everywhere().await;
            }
            Fault::ReplicaMoves => self.move_replica(victim),
            Fault::CoresChange => self.change_cores(victim),
            Fault::PlannedRestart => self.restart(victim).await,
            Fault::CutOff | Fault::CutOneWay | Fault::CutInPart => self.cut(fault, victim),
            Fault::ClockJumps => {
                let ahead_micros = self.random.below(20_000_000) as i64 - 10_000_000;
                victim.set_clock(WallClock { ahead_micros, gains_micros: self.random.below(2000) as i64 - 1000 });
            }
            Fault::DiskSlow | Fault::DiskFull | Fault::DiskFails => {
                let slower = 10 + self.random.below(200) as u32;
                let faults = match fault {
                    Fault::DiskSlow => Faults { slower, ..Faults::default() },
                    Fault::DiskFull => Faults { capacity_bytes: Some(victim.disk_bytes()), ..Faults::default() },
                    _ => Faults { write_errors: 200_000, sync_errors: 200_000, ..Faults::default() },
                };
                if fault != Fault::DiskSlow {
                    victim.is_tainted.set(true);
                }
                victim.set_disk_faults(faults);
                self.pass(2000).await;
                victim.set_disk_faults(Faults::default());
            }
        }
    }

    async fn restart(&mut self, victim: &Machine) {
        if victim.door(0).is_none() {
            return;
        }
        victim.ask_to_stop();
        let all = &self.machines.all;
        let crashing = self.random.one_in(2).then(|| &all[self.random.below(all.len() as u64) as usize]);
        let crashing = crashing.filter(|machine| machine.is_on());
        if let Some(machine) = crashing {
            let micros_max = [1_000, 10_000, 100_000][self.random.below(3) as usize];
            self.env.sleep(Duration::from_micros(self.random.below(micros_max))).await;
            self.machines.trace.note(format!("n{} crashes", machine.id));
            self.machines.stop(machine, self.random.one_in(2));
        }
        let until = self.env.now() + STOP_MAX;
        while victim.is_on() && !victim.has_ended() && victim.halt_reason().is_none() {
            if self.env.now() >= until {
                // A disk that has failed may keep it from closing its files.
                if !victim.is_tainted.get() {
                    self.machines.trace.violation(format!("n{} does not stop within {STOP_MAX:?}", victim.id));
                }
                break;
            }
            self.env.sleep(Duration::from_millis(10)).await;
        }
        self.machines.stop(victim, self.random.one_in(2));
        self.pass(1000).await;
        crashing.into_iter().chain([victim]).for_each(|machine| self.start(machine));
    }

    fn change_cores(&mut self, victim: &Machine) {
        // A node that has not joined yet is refused with another number.
        if victim.part.get() != Part::Joining {
            let choices = self.machines.cores + 1;
            victim.cores.update(|cores| (cores + self.random.below(u64::from(choices) - 1) as u16) % choices + 1);
        }
        self.machines.stop(victim, self.random.one_in(2));
        self.machines.trace.note(format!("n{} is to have {} cores", victim.id, victim.cores.get()));
        self.start(victim);
    }

    fn cut(&mut self, fault: Fault, victim: &Machine) {
        let others: Vec<&Machine> = self.machines.all.iter().filter(|machine| machine.id != victim.id).collect();
        let (only, hears) = (self.random.below(others.len() as u64) as usize, self.random.one_in(2));
        for (number, other) in others.into_iter().enumerate() {
            if fault == Fault::CutInPart && number != only {
                continue;
            }
            if fault != Fault::CutOneWay || hears {
                self.machines.simulation.cut(victim.address, other.address);
            }
            if fault != Fault::CutOneWay || !hears {
                self.machines.simulation.cut(other.address, victim.address);
            }
        }
    }

    /// Has a replica go to any core that there is, if it can. What else happens meanwhile is up to the next faults.
    fn move_replica(&mut self, victim: &Machine) {
        let Some(door) = self.machines.all.iter().find_map(|machine| machine.door(0)) else { return };
        let shard = door.coordinator.shard().clone();
        let topology = shard.control().topology();
        let there =
            topology.tablets.iter().flat_map(|(id, tablet)| tablet.wanted.iter().map(|place| (*id, place.seat)));
        let there: Vec<(TabletId, Seat)> = there.filter(|(_, seat)| seat.node == victim.id).collect();
        if there.is_empty() {
            return;
        }
        let (tablet, from) = there[self.random.below(there.len() as u64) as usize];
        let node = NodeId(1 + self.random.below(self.machines.all.len() as u64) as u32);
        let to = Seat {
            node,
            core: ShardId(self.random.below(self.machines.all[node.0 as usize - 1].cores.get().into()) as u16),
        };
        let trace = self.machines.trace.clone();
        let moving = async move {
            let begun = shard.control().change_topology(Change::Move { tablet, from, to }).await;
            let outcome = begun.map_or_else(|error| error.message().to_string(), |_| "begun".into());
            trace.note(format!("move {tablet} from {from:?} to {to:?}: {outcome}"));
        };
        door.env.spawn(TaskClass::Query, moving).detach();
    }

    fn start(&self, machine: &Machine) {
        self.machines.trace.note(format!("n{} starts", machine.id));
        if let Err(error) = self.machines.start(machine) {
            self.machines.trace.violation(format!("n{} cannot be started: {error:?}", machine.id));
        }
    }

    /// What whoever runs a node would do: starts it again when it has stopped. Only a disk may have made it stop.
    fn restart_halted(&self) {
        self.machines.let_go_of_removed();
        for machine in &self.machines.all {
            if machine.has_ended() && machine.part.get() == Part::Member && !machine.is_tainted.get() {
                self.machines.trace.violation(format!("n{} has ended, and nobody has told it to", machine.id));
            }
            let Some(reason) = machine.halt_reason() else { continue };
            if !machine.is_tainted.get() {
                self.machines.trace.violation(format!("n{} stopped with a good disk: {reason}", machine.id));
            }
            self.machines.trace.note(format!("n{} had stopped: {reason}", machine.id));
            self.machines.stop(machine, false);
            self.start(machine);
        }
    }

    /// All is well: every node, but for one that stays away, runs on a good disk and hears the others.
    fn heal(&self, away: Option<NodeId>) {
        self.machines.simulation.mend_all();
        self.machines.simulation.set_network_faults(NetworkFaults::default());
        self.restart_halted();
        for machine in &self.machines.all {
            // A replica that could not write is out of service until its node starts again.
            if machine.is_tainted.get() || away == Some(machine.id) {
                self.machines.stop(machine, false);
            }
            if away != Some(machine.id) {
                self.start(machine);
            }
        }
    }
}
