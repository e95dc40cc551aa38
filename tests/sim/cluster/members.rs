//! Nodes that join a simulated cluster and nodes that are removed from it, while clients work and faults strike; and what must
//! have become of all that was begun.
//!
//! What people ask for with `distdb token` and `distdb node remove` is asked for here, of any node that serves, again and again
//! until it is answered.

use super::{
    HEALED_MAX,
    machines::{Door, Machine, Machines, Part},
};
use distdb::{
    base::generate::Random,
    base::{ids::TabletId, sqlstate::SqlState},
    cluster::{Change, Topology, jobs},
    env::{Env, TaskClass},
    error::Result,
    node::{backup::Holds, manage},
    server::http::Command,
    tablet::leader::Appointee,
};
use std::{cell::Cell, rc::Rc, sync::Arc, time::Duration};

/// How long a node may take to answer: it may have died meanwhile.
const ANSWER_MAX: Duration = Duration::from_secs(5);
const AGAIN: Duration = Duration::from_millis(100);
/// The cluster has come to rest if nothing was moved for so long: whoever plans moves has looked several times by then.
const REST: Duration = Duration::from_secs(2);
/// What takes longer than this has no end.
const ENDLESS: Duration = Duration::from_secs(600);

/// Something that is to be done to the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Errand {
    /// A further node joins.
    Join,
    /// Some node is removed.
    Remove,
    /// Some replica of some partition leads it.
    Lead,
}

/// Who runs the cluster.
pub struct Operator {
    env: Env,
    machines: Rc<Machines>,
    random: Random,
}

impl Operator {
    pub fn new(env: &Env, machines: &Rc<Machines>, random: Random) -> Operator {
        Operator { env: env.clone(), machines: machines.clone(), random }
    }

    /// Has `joins` nodes join. Then it runs errands in any order until there is none left, or the faults are over; what was begun
    /// then comes to its end.
    pub async fn run(mut self, joins: u32, mut errands: Vec<Errand>, has_healed: Rc<Cell<bool>>) {
        for _ in 0..joins {
            self.let_join().await;
        }
        while !errands.is_empty() {
            self.env.sleep(Duration::from_millis(self.random.below(2000))).await;
            if has_healed.get() {
                return;
            }
            let errand = errands.swap_remove(self.random.below(errands.len() as u64) as usize);
            let is_done = match errand {
                Errand::Join => self.let_join().await,
                Errand::Remove => self.remove().await,
                Errand::Lead => self.let_lead().await,
            };
            if !is_done {
                errands.push(errand);
            }
        }
    }

    /// Some node that serves.
    fn door(&mut self) -> Option<Door> {
        let doors: Vec<Door> = self.machines.all.iter().filter_map(|machine| machine.door(0)).collect();
        doors.get(self.random.below(doors.len() as u64) as usize).cloned()
    }

    /// Has a node do something; `None` if it does not say what came of it.
    async fn ask<T: 'static>(&self, door: &Door, work: impl Future<Output = Result<T>> + 'static) -> Option<Result<T>> {
        self.env.timeout(ANSWER_MAX, door.env.spawn(TaskClass::Query, work)).await.flatten()
    }

    async fn command(&mut self, command: Command) -> Option<Result<serde_json::Value>> {
        let door = self.door()?;
        let holds = Holds::new(&self.machines.config(&self.machines.all[0]));
        self.ask(&door, manage::run(door.coordinator.shard(), &holds, command)).await
    }

    async fn change(&mut self, change: Change) -> Option<Result<Arc<Topology>>> {
        let door = self.door()?;
        let shard = door.coordinator.shard().clone();
        self.ask(&door, async move { shard.control().change_topology(change).await }).await
    }

    /// Nodes and replicas as they are now, and not as some node remembers them; `None` if nobody says.
    async fn topology(&mut self) -> Option<Arc<Topology>> {
        let id = self.door()?.coordinator.shard().control().topology().id;
        // That is its name already, so nothing changes, and who would change it says how things are.
        self.change(Change::Name(id)).await?.ok()
    }

    async fn let_join(&mut self) -> bool {
        let machines = self.machines.clone();
        let Some(machine) = machines.all.iter().find(|machine| machine.part.get() == Part::Outside) else {
            return true;
        };
        let token = loop {
            if let Some(Ok(answer)) = self.command(Command::CreateToken).await
                && let Some(token) = answer["token"].as_str()
            {
                break token.to_owned();
            }
            self.env.sleep(AGAIN).await;
        };
        machines.trace.note(format!("n{} is to join", machine.id));
        if let Err(error) = machines.invite(machine, token) {
            machines.trace.violation(format!("n{} cannot be started: {error:?}", machine.id));
        }
        while machine.part.get() == Part::Joining {
            self.env.sleep(AGAIN).await;
        }
        machines.trace.count("nodes joined", 1);
        true
    }

    /// False if it was refused.
    async fn remove(&mut self) -> bool {
        let machines = self.machines.clone();
        let members: Vec<&Machine> = machines.all.iter().filter(|machine| machine.part.get() == Part::Member).collect();
        let machine = members[self.random.below(members.len() as u64) as usize];
        // It may be gone before the answer is here.
        machine.part.set(Part::Leaving);
        loop {
            let answer = self.command(Command::RemoveNode { node: machine.name() }).await;
            let outcome = match &answer {
                Some(Ok(_)) => "begun",
                Some(Err(error)) if error.state() == SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE => error.message(),
                _ => {
                    self.env.sleep(AGAIN).await;
                    continue;
                }
            };
            machines.trace.note(format!("remove n{}: {outcome}", machine.id));
            if outcome == "begun" || !self.is_staying(machine).await {
                return true;
            }
            machine.part.set(Part::Member);
            return false;
        }
    }

    /// Whether nobody has removed a node: what was refused in the end may have been done before, without an answer.
    async fn is_staying(&mut self, machine: &Machine) -> bool {
        loop {
            if let Some(topology) = self.topology().await {
                return topology.member(&machine.name()).is_some_and(|(_, member)| !member.is_leaving);
            }
            self.env.sleep(AGAIN).await;
        }
    }

    async fn let_lead(&mut self) -> bool {
        let Some(topology) = self.topology().await else { return false };
        let tablets: Vec<TabletId> = topology.tablets.keys().copied().collect();
        let tablet = tablets[self.random.below(tablets.len() as u64) as usize];
        let wanted = &topology.tablets[&tablet].wanted;
        let node = wanted[self.random.below(wanted.len() as u64) as usize].seat.node;
        let is_done = matches!(self.change(Change::Lead { tablet, node }).await, Some(Ok(_)));
        self.machines.trace.note(format!("n{node} is to lead {tablet}: {is_done}"));
        self.machines.trace.count("leaders chosen", u64::from(is_done));
        is_done
    }

    /// Waits until nothing moves any more; all that was begun must be done by then. A cluster that has grown splits its partitions
    /// one after the other, which takes its time; but something must always get on, and there must be an end to it.
    pub async fn await_rest(mut self) {
        let begun = self.env.now();
        let (mut version, mut since) = (0, self.env.now());
        loop {
            self.machines.let_go_of_removed();
            let mut left = match self.topology().await {
                Some(topology) => {
                    if topology.version != version {
                        (version, since) = (topology.version, self.env.now());
                    }
                    unfinished(&topology, &self.machines)
                }
                None => vec!["nobody says which nodes there are".into()],
            };
            if left.is_empty() && self.env.now() < since + REST {
                left.push("something was moved a moment ago".into());
            }
            if left.is_empty() {
                return;
            }
            let now = self.env.now();
            if now >= since + HEALED_MAX || now >= begun + ENDLESS {
                let message = format!("{:?} after all has healed the cluster is not at rest", now - begun);
                return self.machines.trace.violation(format!("{message}: {}", left.join("; ")));
            }
            self.env.sleep(AGAIN).await;
        }
    }
}

/// What is not as it shall be in the end.
pub fn unfinished(topology: &Topology, machines: &Machines) -> Vec<String> {
    let jobs = jobs(topology).into_iter().map(|job| format!("{}: {}", job.job, job.state));
    let mut left: Vec<String> = jobs.collect();
    for machine in &machines.all {
        let (name, part) = (machine.name(), machine.part.get());
        let is_member = topology.member(&name).is_some();
        if is_member != (part == Part::Member) || part == Part::Leaving {
            left.push(format!("{name} is {part:?}, and a member: {is_member}"));
        }
        let cores = topology.member(&name).map(|(_, member)| (member.cores, member.draining));
        if part == Part::Member
            && (machine.is_resizing() || cores.is_some_and(|cores| cores != (machine.cores.get(), 0)))
        {
            left.push(format!("{name} has not finished the change of its cores to {}", machine.cores.get()));
        }
        let there = topology.tablets.iter().filter(|(_, tablet)| tablet.places().any(|at| at.seat.node == machine.id));
        if part != Part::Member && there.count() > 0 {
            left.push(format!("{name} is {part:?}, and shall have replicas"));
        }
        let catalog = machine.door(0).filter(|_| part == Part::Member).map(|door| door.coordinator.shard().catalog());
        if catalog.is_some_and(|catalog| catalog.keyspaces().any(|keyspace| keyspace.is_changing())) {
            left.push(format!("{name} knows of partitions that have yet to move or merge"));
        }
        left.extend(machine.doors().flat_map(|door| strays(topology, &door)));
        if part == Part::Member && !machine.doors().all(|door| are_followers_in_sync(&door)) {
            left.push(format!("{name} knows of a leader-follower replica that is not in sync"));
        }
    }
    left
}

/// Whether all leader-follower replicas are in sync as far as a core knows, so that all divergent rows are saved.
pub fn are_followers_in_sync(door: &Door) -> bool {
    let shard = door.coordinator.shard();
    let mut replicas = shard.tablets().raft().into_iter().flat_map(Appointee::all);
    replicas.all(|replica| replica.divergence().is_none())
        && shard.control().topology().tablets.values().all(|tablet| {
            let state = tablet.leadership.as_ref();
            state.is_none_or(|it| it.vacancy.is_none() && it.in_sync.len() + 1 == tablet.places().count())
        })
}

/// Replicas of a core that should be elsewhere, and groups led there that have members they should not have.
fn strays(topology: &Topology, door: &Door) -> Vec<String> {
    let replicas = door.coordinator.shard().tablets().raft().map(|replicas| replicas.all()).unwrap_or_default();
    let strays = replicas.iter().filter_map(|replica| {
        let (tablet, own) = (replica.tablet, replica.id);
        let is_wanted = |(node, incarnation)| topology.places(tablet).any(|place| place.id() == (node, incarnation));
        if !is_wanted(replica.name()) {
            return Some(format!("n{} keeps a replica of {tablet} that has moved away", own.node));
        }
        let group = replica.group.borrow();
        let members = group.settled_membership().filter(|_| replica.leads().is_some() && !replica.is_private())?;
        let mut all = members.voters.iter().chain(&members.learners);
        let other = all.find(|member| !is_wanted((member.node, member.incarnation)))?;
        Some(format!("the group of {tablet} has a member on n{} that has moved away", other.node))
    });
    strays.collect()
}
