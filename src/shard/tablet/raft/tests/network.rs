//! What carries messages and snapshots between the replicas of these tests, and loses, repeats and holds up some.

use super::*;

/// The way between nodes.
#[derive(Clone)]
pub struct Network(pub Rc<Wires>);

pub struct Wires {
    pub nodes: RefCell<BTreeMap<NodeId, (Env, Replicas)>>,
    /// Pairs that do not hear each other (from, to).
    pub cut: RefCell<Vec<(NodeId, NodeId)>>,
    pub random: RefCell<Random>,
    pub dropped: Cell<u64>,
    pub healed: Cell<bool>,
    /// Snapshots that have arrived whole.
    pub snapshots: Cell<u64>,
    /// Pieces of them that were taken, and how many bytes a second may go.
    pub pieces: RefCell<Vec<Part>>,
    pub rate: Cell<Option<u64>>,
    /// Does something to pieces of snapshots on their way.
    pub meddler: Cell<Option<fn(Bytes) -> Bytes>>,
}

pub struct Wire {
    pub network: Network,
    pub from: NodeId,
}

impl Link for Wire {
    fn name_of(&self, node: NodeId) -> String {
        node.to_string()
    }

    fn transfer_bytes_per_second_max(&self) -> Option<u64> {
        self.network.0.rate.get()
    }

    fn core_of(&self, _replica: ReplicaId, _tablet: TabletId) -> Option<ShardId> {
        Some(ShardId(0))
    }

    fn send(&self, to: NodeId, _core: ShardId, _kind: Kind, message: Bytes) {
        let wires = &self.network.0;
        let mut random = wires.random.borrow_mut();
        let copies = match random.below(100) {
            0..4 if !wires.healed.get() => 0,
            4..7 => 2,
            _ => 1,
        };
        if copies == 0 || wires.cut.borrow().contains(&(self.from, to)) {
            wires.dropped.set(wires.dropped.get() + 1);
            return;
        }
        let Some((env, _)) = wires.nodes.borrow().get(&to).cloned() else { return };
        for _ in 0..copies {
            let most = if random.below(20) == 0 { 30_000 } else { 600 };
            let late = Duration::from_micros(50 + random.below(most));
            let (network, there, message) = (self.network.clone(), env.clone(), message.clone());
            let arrival = async move {
                there.sleep(late).await;
                let replicas = network.0.nodes.borrow().get(&to).map(|(_, replicas)| replicas.clone());
                if let Some(replicas) = replicas {
                    replicas.receive(message);
                }
            };
            env.spawn(TaskClass::Replication, arrival).detach();
        }
    }

    fn ask(&self, to: NodeId, _core: ShardId, request: Bytes) -> Pin<Box<dyn Future<Output = Result<Bytes, Error>>>> {
        Box::pin(self.network.clone().ask(self.from, to, request))
    }
}

/// How long a request may be under way before its sender gives up.
const ASK_MAX: Duration = Duration::from_millis(300);

impl Network {
    /// Carries a piece of a snapshot there, and the answer back, if nothing happens to either.
    async fn ask(self, from: NodeId, to: NodeId, request: Bytes) -> Result<Bytes, Error> {
        let lost = || Error::new(SqlState::CONNECTION_FAILURE, "no answer").with_effect(Effect::Unknown);
        let (passes, late) = {
            let mut random = self.0.random.borrow_mut();
            (random.below(100) >= 2 || self.0.healed.get(), Duration::from_micros(50 + random.below(600)))
        };
        let find = |node: NodeId| self.0.nodes.borrow().get(&node).cloned().ok_or_else(lost);
        let (own, _) = find(from)?;
        own.sleep(late).await;
        let is_cut = |from, to| self.0.cut.borrow().contains(&(from, to));
        if !passes || is_cut(from, to) {
            own.sleep(ASK_MAX).await;
            return Err(lost());
        }
        // It goes on there when nobody here waits any more, and the other way round.
        let (there, replicas) = find(to)?;
        let (answer, arrived) = (Rc::new(RefCell::new(None)), Signal::new());
        let (slot, arrival) = (answer.clone(), arrived.clone());
        let request = self.0.meddler.get().map_or(request.clone(), |meddle| meddle(request));
        let ends = Part::decode(request.clone()).is_ok_and(|part| part.file == part::END);
        let network = self.clone();
        let taking = async move {
            let taken = replicas.take_part(request.clone()).await;
            network.0.pieces.borrow_mut().extend(Part::decode(request).ok().filter(|_| taken.is_ok()));
            network.0.snapshots.set(network.0.snapshots.get() + u64::from(ends && taken.is_ok()));
            *slot.borrow_mut() = Some(taken);
            arrival.set();
        };
        there.spawn(TaskClass::Background, taking).detach();
        own.timeout(ASK_MAX, arrived.wait()).await;
        let answer = answer.borrow_mut().take().filter(|_| !is_cut(to, from));
        answer.unwrap_or_else(|| Err(lost()))
    }
}
