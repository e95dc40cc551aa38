//! Replicas on a network that drops, repeats, delays and reorders, with crashes, partitions, changes of members.
//!
//! One step is one event, chosen at random: a tick of one replica, one message that arrives, one write that becomes
//! durable. So any order is possible, and the same seed gives the same run.

use super::super::random::Random;
use super::super::{Body, Change, Membership, Options, ReplicaId, RoleName};
use super::checks::Checks;
use super::node::{Node, State};
use crate::replication::raft::decode;
use std::sync::Arc;

/// What a run does.
#[derive(Clone)]
pub struct Plan {
    pub options: Options,
    pub voters: u32,
    /// Further replicas, which membership changes bring in.
    pub spares: u32,
    pub steps: usize,
    /// Of a thousand messages, so many are lost, and so many come twice.
    pub lost: u64,
    pub repeated: u64,
    /// Of a thousand steps, so many are a fault of the kind.
    pub crashes: u64,
    pub partitions: u64,
    pub membership_changes: u64,
    pub transfers: u64,
    pub flushes: u64,
    /// All clocks tick together.
    pub in_step: bool,
    /// Two of three proposals are held back.
    pub holds: bool,
}

impl Plan {
    pub fn new(voters: u32) -> Plan {
        let options = Options {
            append_bytes_max: 300,
            inflight_appends_max: 4,
            inflight_bytes_max: 1500,
            uncommitted_bytes_max: 4000,
            apply_bytes_max: 200,
            log_bytes_max: 8000,
            spread_bytes_max: 500,
            reads_waiting_max: 16,
            ..Options::default()
        };
        Plan {
            options,
            voters,
            spares: 0,
            steps: 2500,
            lost: 30,
            repeated: 30,
            crashes: 4,
            partitions: 3,
            membership_changes: 0,
            transfers: 2,
            flushes: 10,
            in_step: false,
            holds: false,
        }
    }
}

pub struct Simulation {
    pub nodes: Vec<Node>,
    pub checks: Checks,
    plan: Plan,
    /// Bytes on their way, with their receiver.
    network: Vec<(usize, usize, Vec<u8>)>,
    snapshots: Vec<State>,
    /// `cut[from][to]`
    cut: Vec<Vec<bool>>,
    /// One stream for what happens when, one for what goes wrong.
    schedule: Random,
    faults: Random,
    next_command: u64,
    next_read: u64,
    /// Everything that happened, as a number.
    pub hash: u64,
}

impl Simulation {
    pub fn new(plan: Plan, seed: u64) -> Simulation {
        let voters: Vec<ReplicaId> = (1..=plan.voters).map(ReplicaId::first).collect();
        let members = Arc::new(Membership::new(&voters, &[]));
        let options = Arc::new(plan.options.clone());
        options.check().unwrap();
        let count = plan.voters + plan.spares;
        let node =
            |id: u32| Node::new(ReplicaId::first(id), options.clone(), members.clone(), seed ^ u64::from(id) << 32);
        Simulation {
            nodes: (1..=count).map(node).collect(),
            checks: Checks::default(),
            plan,
            network: Vec::new(),
            snapshots: Vec::new(),
            cut: vec![vec![false; count as usize]; count as usize],
            schedule: Random::new(seed),
            faults: Random::new(!seed),
            next_command: 0,
            next_read: 0,
            hash: seed,
        }
    }

    /// Faults and work, then a healed network in which everything must come to rest.
    pub fn run(&mut self) -> Result<(), String> {
        for step in 0..self.plan.steps {
            self.step().map_err(|error| format!("step {step}: {error}"))?;
        }
        self.settle()
    }

    fn step(&mut self) -> Result<(), String> {
        self.fault()?;
        let at = self.schedule.below(self.nodes.len() as u64) as usize;
        match self.schedule.below(100) {
            0..12 if self.plan.in_step => (0..self.nodes.len()).try_for_each(|at| self.tick(at))?,
            0..12 => self.tick(at)?,
            12..32 => self.sync(at)?,
            32..42 => self.each(at, |node| node.apply(3))?,
            42..50 => self.propose(at)?,
            50..54 => self.read(at)?,
            _ if self.network.is_empty() && self.plan.in_step => {}
            _ if self.network.is_empty() => self.tick(at)?,
            _ => {
                // Mostly in order.
                let any = self.schedule.below(4) == 0;
                let next = if any { self.schedule.below(self.network.len() as u64) } else { 0 };
                self.deliver(next as usize)?;
            }
        }
        self.hash =
            self.hash.rotate_left(5) ^ at as u64 ^ self.checks.committed().0 << 8 ^ (self.network.len() as u64) << 32;
        Ok(())
    }

    fn each(&mut self, at: usize, act: impl FnOnce(&mut Node)) -> Result<(), String> {
        if self.nodes[at].group.is_some() {
            act(&mut self.nodes[at]);
            self.work(at)?;
        }
        Ok(())
    }

    /// Carries out the duties of a replica.
    fn work(&mut self, at: usize) -> Result<(), String> {
        let node = &mut self.nodes[at];
        node.work(&mut self.checks)?;
        for message in std::mem::take(&mut node.outbox) {
            let mut bytes = Vec::new();
            message.encode(&mut bytes);
            let to = message.to.node.0 as usize - 1;
            self.network.push((at, to, bytes));
        }
        while let Some(to) = self.nodes[at].wanted.pop() {
            self.send_snapshot(at, to)?;
        }
        Ok(())
    }

    fn send_snapshot(&mut self, at: usize, to: ReplicaId) -> Result<(), String> {
        let node = &mut self.nodes[at];
        match node.make_snapshot(to, &mut self.snapshots) {
            Some(_) => self.checks.snapshots += 1,
            None => node.group.as_mut().unwrap().snapshot_done(to, false),
        }
        self.work(at)
    }

    fn sync(&mut self, at: usize) -> Result<(), String> {
        if self.nodes[at].group.is_some() {
            self.nodes[at].sync(&self.snapshots);
            self.work(at)?;
        }
        Ok(())
    }

    pub fn propose(&mut self, at: usize) -> Result<(), String> {
        self.next_command += 1;
        let command = self.next_command.to_string();
        let is_held = self.plan.holds && !self.next_command.is_multiple_of(3);
        self.each(at, |node| {
            let group = node.group.as_mut().unwrap();
            // A refusal is an answer, too.
            let _ = if is_held { group.propose_held(command.into()) } else { group.propose(command.into()) };
        })
    }

    fn read(&mut self, at: usize) -> Result<(), String> {
        self.next_read += 1;
        let (context, floor) = (self.next_read, self.checks.read_floor());
        self.each(at, |node| {
            node.reads.insert(context, floor);
            node.group.as_mut().unwrap().read_index(context);
        })
    }

    fn tick(&mut self, at: usize) -> Result<(), String> {
        self.each(at, |node| node.group.as_mut().unwrap().tick())
    }

    fn deliver(&mut self, at: usize) -> Result<(), String> {
        let (from, to, bytes) = self.network.remove(at);
        let chance = self.faults.below(1000);
        let lost = self.cut[from][to] || chance < self.plan.lost || self.nodes[to].group.is_none();
        if chance >= self.plan.lost && chance < self.plan.lost + self.plan.repeated && !lost {
            self.network.push((from, to, bytes.clone()));
        }
        let message = decode(&bytes.into()).map_err(|error| format!("{error:?}"))?.remove(0);
        // The bytes of a snapshot go along with it; whoever sends them sees whether they arrive.
        if let Body::Install(_) = message.body {
            let (sender, receiver) = (&mut self.nodes[from], message.to);
            if let Some(group) = &mut sender.group {
                group.snapshot_done(receiver, !lost);
                self.work(from)?;
            }
        }
        if lost {
            return Ok(());
        }
        self.each(to, |node| node.group.as_mut().unwrap().step(message))
    }

    fn fault(&mut self) -> Result<(), String> {
        let count = self.nodes.len() as u64;
        let at = self.faults.below(count) as usize;
        let mut chance = self.faults.below(1000);
        let mut happens = |per_mille: u64| {
            let happens = chance < per_mille;
            chance = chance.wrapping_sub(per_mille);
            happens
        };
        let down = self.nodes[at].group.is_none();
        if happens(self.plan.crashes + if down { 20 } else { 0 }) {
            self.crash_or_start(at)
        } else if happens(self.plan.partitions) {
            self.partition();
            Ok(())
        } else if happens(self.plan.membership_changes) {
            self.change_members(at)
        } else if happens(self.plan.transfers) {
            let to = ReplicaId::first(self.faults.below(count) as u32 + 1);
            self.each(at, |node| {
                let _ = node.group.as_mut().unwrap().transfer_leadership(to);
            })
        } else if happens(self.plan.flushes) {
            let behind = self.faults.below(8);
            self.each(at, |node| node.flush(behind))
        } else {
            Ok(())
        }
    }

    pub fn crash_or_start(&mut self, at: usize) -> Result<(), String> {
        let seed = self.faults.next();
        let node = &mut self.nodes[at];
        if node.group.is_none() {
            node.start(seed);
            return self.work(at);
        }
        let kept = (seed % 3) as usize;
        node.crash(kept, &self.snapshots);
        let dead = node.id.node;
        // Some notice.
        for other in 0..self.nodes.len() {
            if self.faults.below(2) == 0 {
                self.each(other, |node| node.group.as_mut().unwrap().node_dead(dead))?;
            }
        }
        Ok(())
    }

    /// Cuts some links, each way by itself, or mends all.
    fn partition(&mut self) {
        let mended = self.faults.below(3) == 0;
        let side = self.faults.next();
        let one_way = self.faults.below(4) == 0;
        for (from, row) in self.cut.iter_mut().enumerate() {
            for (to, cut) in row.iter_mut().enumerate() {
                let (from, to) = (side >> from & 1, side >> to & 1);
                *cut = !mended && if one_way { from < to } else { from != to };
            }
        }
    }

    fn change_members(&mut self, at: usize) -> Result<(), String> {
        let count = self.nodes.len() as u64;
        let changes: Vec<Change> = (0..1 + self.faults.below(3))
            .map(|_| {
                let id = ReplicaId::first(self.faults.below(count) as u32 + 1);
                match self.faults.below(4) {
                    0 | 1 => Change::AddVoter(id),
                    2 => Change::AddLearner(id),
                    _ => Change::Remove(id),
                }
            })
            .collect();
        self.each(at, |node| {
            let _ = node.group.as_mut().unwrap().propose_membership(&changes);
        })
    }

    /// Everybody is there and all messages arrive: it must elect, commit, catch up and fall asleep.
    pub fn settle(&mut self) -> Result<(), String> {
        self.partition();
        self.cut.iter_mut().flatten().for_each(|cut| *cut = false);
        (self.plan.lost, self.plan.repeated) = (0, 0);
        for at in 0..self.nodes.len() {
            if self.nodes[at].group.is_none() {
                self.crash_or_start(at)?;
            }
        }
        for round in 0..300 {
            if round == 200 {
                self.next_command += 1;
                let leader = self.leader().ok_or("nobody leads a healed group")?;
                self.propose(leader)?;
                self.stop_strangers(leader);
            }
            self.round()?;
        }
        self.is_at_rest()
    }

    fn round(&mut self) -> Result<(), String> {
        for at in 0..self.nodes.len() {
            self.tick(at)?;
        }
        for _ in 0..4 {
            for _ in 0..self.network.len() {
                self.deliver(0)?;
            }
            for at in 0..self.nodes.len() {
                while !self.nodes[at].writes.is_empty() {
                    self.sync(at)?;
                }
                self.each(at, |node| node.apply(usize::MAX >> 8))?;
            }
        }
        Ok(())
    }

    /// Only messages between these arrive.
    fn only(&mut self, among: &[usize]) {
        for (from, row) in self.cut.iter_mut().enumerate() {
            row.iter_mut().enumerate().for_each(|(to, cut)| *cut = !among.contains(&from) || !among.contains(&to));
        }
    }

    /// Some replicas talk, and write, until something holds, or there is nothing more to say.
    pub fn exchange_until(&mut self, among: &[usize], done: impl Fn(&Simulation) -> bool) -> Result<(), String> {
        self.only(among);
        // Heartbeats show what was lost before.
        for _ in 0..self.plan.options.heartbeat_ticks * 4 {
            if let Some(leader) = self.leader().filter(|leader| among.contains(leader)) {
                self.tick(leader)?;
            }
            while !done(self) && !self.network.is_empty() {
                self.deliver(0)?;
                for at in among {
                    while !self.nodes[*at].writes.is_empty() {
                        self.sync(*at)?;
                    }
                }
            }
        }
        Ok(())
    }

    pub fn exchange(&mut self, among: &[usize]) -> Result<(), String> {
        self.exchange_until(among, |_| false)
    }

    /// What one has said reaches another, and no answer comes.
    pub fn exchange_one_way(&mut self, from: usize, to: usize) -> Result<(), String> {
        self.only(&[from, to]);
        self.cut[to][from] = true;
        while !self.network.is_empty() {
            self.deliver(0)?;
        }
        Ok(())
    }

    /// Makes one the leader by the votes of some; nothing that it then says arrives.
    pub fn elect(&mut self, at: usize, among: &[usize]) -> Result<(), String> {
        self.only(among);
        let leads = |simulation: &Simulation| {
            simulation.nodes[at].group.as_ref().is_some_and(|group| group.status().role == RoleName::Leader)
        };
        while !leads(self) {
            self.tick(at)?;
            let is_quiet = |simulation: &Simulation| {
                simulation.network.is_empty() && simulation.nodes.iter().all(|node| node.writes.is_empty())
            };
            while !leads(self) && !is_quiet(self) {
                for at in among {
                    self.sync(*at)?;
                }
                if !self.network.is_empty() {
                    self.deliver(0)?;
                }
            }
        }
        self.network.clear();
        while !self.nodes[at].writes.is_empty() {
            self.sync(at)?;
        }
        Ok(())
    }

    /// The last index of a replica.
    pub fn last(&self, at: usize) -> u64 {
        self.nodes[at].group.as_ref().map_or(0, |group| group.status().last.index.0)
    }

    fn leader(&self) -> Option<usize> {
        let leads = |node: &Node| node.group.as_ref().is_some_and(|group| group.status().role == RoleName::Leader);
        let term = |at: &usize| self.nodes[*at].group.as_ref().map(|group| group.status().term);
        (0..self.nodes.len()).filter(|at| leads(&self.nodes[*at])).max_by_key(term)
    }

    /// Replicas that are not members any more are removed by whoever places them; they would ask for votes for ever.
    fn stop_strangers(&mut self, leader: usize) {
        let members = self.nodes[leader].group.as_ref().unwrap().membership().clone();
        for node in self.nodes.iter_mut().filter(|node| !members.contains(node.id)) {
            node.crash(0, &self.snapshots);
        }
    }

    fn is_at_rest(&self) -> Result<(), String> {
        let leader = self.leader().ok_or("nobody leads at the end")?;
        let state = &self.nodes[leader].state;
        let proposed = self.next_command.to_string();
        if state.commands.last().map(|(_, command)| command.as_slice()) != Some(proposed.as_bytes()) {
            return Err(format!("command {proposed} of a healed group was not applied: {}", self.picture()));
        }
        for node in &self.nodes {
            let Some(group) = &node.group else { continue };
            if node.state != *state || !group.status().asleep || !node.writes.is_empty() {
                let differs = node.state.commands.iter().zip(&state.commands).find(|(one, other)| one != other);
                return Err(format!(
                    "{} is not at rest, {} writes under way, first difference {differs:?} of {} and {}",
                    node.id,
                    node.writes.len(),
                    node.state.commands.len(),
                    state.commands.len()
                ));
            }
        }
        Ok(())
    }

    pub fn picture(&self) -> String {
        let nodes = self.nodes.iter().map(|node| match &node.group {
            Some(group) => format!("{group} {}", group.membership()),
            None => format!("{} down", node.id),
        });
        nodes.collect::<Vec<_>>().join("\n")
    }
}
