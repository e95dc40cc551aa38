//! The machines of a simulated cluster: each runs a whole node, as `distdb start` would, without its listeners.
//!
//! A machine that crashes keeps its disk, its address and its clock. Clients find a node's coordinators here, as they would
//! find its ports. Some machines join the cluster later, and some leave it (`members.rs`).

use super::{
    Plan,
    boot::{Boot, is_removal},
    trace::Trace,
};
use distdb::{
    base::generate::Random,
    base::{features::Build, ids::NodeId},
    cluster::Settings,
    config::{ClusterNode, NodeConfig},
    control::topology_file,
    coordinator::Coordinator,
    env::{
        Env, TaskClass,
        queue::Sender,
        sim::{Disk, Faults, Node, WallClock, World},
    },
    error::{Error, Result},
    node::{call::Command, folder},
    shard,
};
use std::{
    cell::{Cell, RefCell},
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::Path,
    rc::Rc,
    time::Duration,
};

/// The first port of each machine; a core has one.
const PORT: u16 = 5000;
/// The data folder of each.
const FOLDER: &str = "/data";

/// Changes what a core is made of before it opens: for controls.
pub type Adjust = fn(&mut shard::Options);

/// What a machine is to the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// Nobody has told it to join yet.
    Outside,
    /// It has a token, and asks to be taken in.
    Joining,
    Member,
    /// Its removal was asked for. Once the others can do without it, it ends by itself.
    Leaving,
    Gone,
}

/// All machines.
pub struct Machines {
    pub simulation: World,
    pub trace: Trace,
    /// First those that the cluster begins with.
    pub all: Vec<Machine>,
    founders: usize,
    /// See [`Plan::by_address`].
    by_address: bool,
    /// The first one begins as a single node; see [`Plan::restarts`].
    grows: bool,
    grows_without_flush: bool,
    /// What each begins with.
    pub cores: u16,
    /// See [`Plan::sync_latency`].
    sync_latency: Duration,
    sleep_ticks: u32,
    settings: Settings,
    limits: super::Limits,
    adjust: Adjust,
}

/// One of them.
pub struct Machine {
    pub id: NodeId,
    pub address: IpAddr,
    /// The `--cores` of its next start.
    pub cores: Cell<u16>,
    /// What its next start announces.
    pub build: RefCell<Build>,
    /// Changes the settings of its next starts.
    pub configure: Cell<fn(&mut NodeConfig)>,
    /// It is started without `--join`, as a node outside any cluster.
    pub is_single: Cell<bool>,
    state: RefCell<State>,
    clock: Cell<WallClock>,
    /// See [`Node::set_drift`].
    drift_micros: i32,
    pub part: Rc<Cell<Part>>,
    /// What it shows to be taken in.
    token: RefCell<String>,
    /// It had faults of its disk since it was started: its node may be out of order until the next start.
    pub is_tainted: Rc<Cell<bool>>,
}

enum State {
    Off(Disk),
    On(Process),
}

struct Process {
    node: Node,
    /// Of every core; there once the node serves.
    doors: Rc<RefCell<Vec<Door>>>,
    /// See [`Boot`].
    has_served: Rc<Cell<bool>>,
    ended: Rc<Cell<u16>>,
    commands: Rc<RefCell<Vec<Sender<Command>>>>,
}

/// Where clients of a core go.
#[derive(Clone)]
pub struct Door {
    pub env: Env,
    pub coordinator: Coordinator,
}

impl Machines {
    /// A plan's machines with empty disks, switched off.
    pub fn new(simulation: World, trace: Trace, plan: &Plan) -> Machines {
        let mut random = Random::new(plan.seed, 9);
        let grows = !plan.restarts.is_empty();
        let founders = if grows { 1 } else { plan.nodes };
        let all = (1..=plan.nodes + plan.newcomers()).map(|number| Machine {
            id: NodeId(number),
            address: IpAddr::V4(Ipv4Addr::new(10, 0, 0, number as u8)),
            cores: Cell::new(plan.cores),
            build: RefCell::new(Build::current()),
            configure: Cell::new(|_| {}),
            is_single: Cell::new(grows && number == 1),
            state: RefCell::new(State::Off(Disk::new())),
            clock: Cell::default(),
            drift_micros: random.below(2 * u64::from(plan.drift_micros) + 1) as i32 - i32::from(plan.drift_micros),
            part: Rc::new(Cell::new(if number <= founders { Part::Member } else { Part::Outside })),
            token: RefCell::default(),
            is_tainted: Rc::default(),
        });
        let Plan { by_address, grows_without_flush, cores, sync_latency, sleep_ticks, settings, adjust, .. } = *plan;
        let (all, founders) = (all.collect(), plan.nodes as usize);
        Machines {
            simulation,
            trace,
            all,
            founders,
            by_address,
            grows,
            grows_without_flush,
            cores,
            sync_latency,
            sleep_ticks,
            settings: plan.limits.settings(settings),
            limits: plan.limits,
            adjust,
        }
    }

    /// The settings of a machine's node.
    pub fn config(&self, machine: &Machine) -> NodeConfig {
        let founders = &self.all[..self.founders];
        let address = |machine: &Machine| SocketAddr::new(machine.address, PORT).into();
        let nodes = founders.iter().map(|machine| ClusterNode { node_id: machine.name(), address: address(machine) });
        let is_listed = machine.id.0 as usize <= self.founders && !self.by_address && !self.grows;
        let join = match machine.id {
            _ if is_listed || machine.is_single.get() => &[],
            NodeId(1) if self.grows => &founders[..1],
            _ => founders,
        };
        let mut config = NodeConfig {
            node_id: machine.name(),
            host: machine.address,
            port: PORT,
            cores: usize::from(machine.cores.get()),
            memory_bytes: u64::from(self.cores.max(machine.cores.get())) * (64 << 20),
            replication_factor: 3,
            cluster_nodes: if is_listed { nodes.collect() } else { Vec::new() },
            join: join.iter().map(address).collect(),
            token: machine.token.borrow().clone(),
            // Where there are more nodes than copies, those of one that is away for a moment are made anew.
            replace_after: Duration::from_secs(2),
            ..NodeConfig::embedded(FOLDER)
        };
        machine.configure.get()(&mut config);
        config
    }

    /// Switches a machine on, and starts its node; nothing happens if it is on, or none of the cluster's.
    pub fn start(&self, machine: &Machine) -> Result<()> {
        let disk = match &*machine.state.borrow() {
            State::Off(disk) if machine.takes_part() => disk.clone(),
            _ => return Ok(()),
        };
        let kept = disk.read(&Path::new(FOLDER).join(topology_file::FILE));
        let kept =
            kept.map(|bytes| topology_file::decode(&bytes).ok_or_else(|| Error::corrupt("the topology is damaged")));
        if kept.transpose()?.is_some_and(|topology| topology.member(&machine.name()).is_none())
            && machine.part.get() == Part::Leaving
        {
            self.let_go(machine, "its topology does not have it");
            return Ok(());
        }
        let node = self.simulation.node(disk);
        self.trace.begins(node.number(), machine.id);
        node.set_clock(machine.clock.get());
        node.set_drift(machine.drift_micros);
        node.set_sync_latency(self.sync_latency * (machine.id.0 - 1));
        machine.is_tainted.set(false);
        let boot = Boot {
            node: node.clone(),
            id: machine.id,
            config: self.config(machine),
            build: machine.build.borrow().clone(),
            settings: self.settings,
            grows_without_flush: self.grows_without_flush,
            sleep_ticks: self.sleep_ticks,
            limits: self.limits,
            adjust: self.adjust,
            trace: self.trace.clone(),
            part: machine.part.clone(),
            is_tainted: machine.is_tainted.clone(),
            doors: Rc::default(),
            has_served: Rc::default(),
            ended: Rc::default(),
            commands: Rc::default(),
        };
        let process = Process {
            node: node.clone(),
            doors: boot.doors.clone(),
            has_served: boot.has_served.clone(),
            ended: boot.ended.clone(),
            commands: boot.commands.clone(),
        };
        node.env().spawn(TaskClass::Query, boot.run()).detach();
        *machine.state.borrow_mut() = State::On(process);
        Ok(())
    }

    /// Gives a machine a token, and has it join the cluster.
    pub fn invite(&self, machine: &Machine, token: String) -> Result<()> {
        machine.token.replace(token);
        machine.part.set(Part::Joining);
        self.start(machine)
    }

    /// Switches those off whose nodes have ended because the cluster has let them go.
    pub fn let_go_of_removed(&self) {
        for machine in self.all.iter().filter(|machine| machine.part.get() == Part::Leaving) {
            match machine.halt_reason() {
                Some(reason) if is_removal(&reason) => self.let_go(machine, &reason),
                None if machine.has_ended() => self.let_go(machine, "it has ended"),
                _ => {}
            }
        }
    }

    fn let_go(&self, machine: &Machine, why: &str) {
        self.stop(machine, false);
        machine.part.set(Part::Gone);
        self.trace.count("nodes removed", 1);
        self.trace.note(format!("n{} has left: {why}", machine.id));
    }

    /// Ends a machine's node at once. With `power` unsynced writes are torn and lost, else only the process is gone.
    pub fn stop(&self, machine: &Machine, power: bool) {
        let mut state = machine.state.borrow_mut();
        if let State::On(process) = &*state {
            let disk = if power { process.node.crash() } else { process.node.kill() };
            process.doors.borrow_mut().clear();
            *state = State::Off(disk);
        }
    }
}

impl Machine {
    /// What its node is called. Founders are numbered in the order of their names, so each digit has its own `n`.
    pub fn name(&self) -> String {
        let number = self.id.to_string();
        "n".repeat(number.len()) + &number
    }

    /// Whether it may run.
    pub fn takes_part(&self) -> bool {
        matches!(self.part.get(), Part::Joining | Part::Member | Part::Leaving)
    }

    /// Does what SIGTERM does.
    pub fn ask_to_stop(&self) {
        if let State::On(process) = &*self.state.borrow() {
            process.commands.borrow().iter().for_each(|core| drop(core.try_send(Command::Stop)));
        }
    }

    /// Whether its node has served, and ended by itself.
    pub fn has_ended(&self) -> bool {
        match &*self.state.borrow() {
            State::On(process) => {
                process.has_served.get() && usize::from(process.ended.get()) == process.commands.borrow().len()
            }
            State::Off(_) => false,
        }
    }

    /// The way to a core's coordinator; `None` while the node does not serve.
    pub fn door(&self, core: u16) -> Option<Door> {
        match &*self.state.borrow() {
            State::On(process) if !process.node.is_halted() => process.doors.borrow().get(usize::from(core)).cloned(),
            _ => None,
        }
    }

    /// The ways to all its cores.
    pub fn doors(&self) -> impl Iterator<Item = Door> {
        (0..).map_while(|core| self.door(core))
    }

    /// Whether its label says that rows have yet to move to the cores that it was started with.
    pub fn is_resizing(&self) -> bool {
        let label = self.node().and_then(|node| node.disk().read(&Path::new(FOLDER).join(folder::FILE_NAME)));
        let label = label.and_then(|bytes| toml::from_str::<folder::Identity>(&String::from_utf8_lossy(&bytes)).ok());
        label.is_some_and(|label| label.target_cores.is_some() && !label.is_drained)
    }

    /// Its process, while it is switched on.
    pub fn node(&self) -> Option<Node> {
        match &*self.state.borrow() {
            State::On(process) => Some(process.node.clone()),
            State::Off(_) => None,
        }
    }

    /// Whether it is switched on.
    pub fn is_on(&self) -> bool {
        matches!(&*self.state.borrow(), State::On(_))
    }

    /// Whether it has written something that is not safe yet.
    pub fn has_unsynced(&self) -> bool {
        matches!(&*self.state.borrow(), State::On(process) if process.node.disk().has_unsynced())
    }

    /// Why the node stopped by itself, if it did.
    pub fn halt_reason(&self) -> Option<String> {
        match &*self.state.borrow() {
            State::On(process) => process.node.halt_reason(),
            State::Off(_) => None,
        }
    }

    /// Sets the machine's clock.
    pub fn set_clock(&self, clock: WallClock) {
        self.clock.set(clock);
        if let State::On(process) = &*self.state.borrow() {
            process.node.set_clock(clock);
        }
    }

    /// Sets the faults of its disk; they are gone after the next start.
    pub fn set_disk_faults(&self, faults: Faults) {
        if let State::On(process) = &*self.state.borrow() {
            process.node.disk().set_faults(faults);
        }
    }

    /// Exchanges the disk of a machine that is switched off.
    #[cfg(test)]
    pub fn swap_disk(&self, change: impl FnOnce(&Disk) -> Disk) {
        if let State::Off(disk) = &mut *self.state.borrow_mut() {
            *disk = change(disk);
        }
    }

    /// Its disk, whether it is switched on or not.
    #[cfg(test)]
    pub fn disk(&self) -> Disk {
        match &*self.state.borrow() {
            State::On(process) => process.node.disk().clone(),
            State::Off(disk) => disk.clone(),
        }
    }

    /// Bytes on its disk.
    pub fn disk_bytes(&self) -> u64 {
        match &*self.state.borrow() {
            State::On(process) => process.node.disk().files().iter().map(|(_, bytes)| bytes).sum(),
            State::Off(disk) => disk.files().iter().map(|(_, bytes)| bytes).sum(),
        }
    }
}
