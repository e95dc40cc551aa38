//! The batches of drivers under faults: each key is a linearizable register, and an item without a result has had no effect.

use super::{
    commit_tests::seeds,
    linearizable::{Action, Operation, is_linearizable},
    machines::Door,
    statement_tests::BALANCED,
    tests::{adjust_raft, plan, with_table_of},
    *,
};
use distdb::{
    coordinator::{DEFAULT_NAMESPACE, record_batch},
    env::sim::World,
    transport::kv::{BatchItem, ItemEffect},
    txn::Broken,
};
use std::cell::RefCell;

const KEYS: u64 = 40;
const ITEMS: usize = 8;
/// The value of a key that has none.
const ABSENT: i64 = 0;

struct History {
    simulation: World,
    /// Each with its key; `None` where it has had no effect, or is a read without an answer.
    operations: RefCell<Vec<(u8, Option<Operation>)>>,
}

impl History {
    /// Runs on a node, and dies with it. The outcome of its writes then stays unknown.
    async fn run_batch(self: Rc<Self>, door: Door, keys: Vec<u8>, is_write: bool) {
        let (began, first) = (self.simulation.now(), self.operations.borrow().len());
        let operation = |action, ended| Operation { began, ended, action, who: String::new() };
        let value_at = |place: usize| if place.is_multiple_of(7) { ABSENT } else { place as i64 };
        let mut items = Vec::new();
        for (place, key) in (first..).zip(keys) {
            let value = value_at(place);
            self.operations.borrow_mut().push((key, is_write.then(|| operation(Action::Write(value), None))));
            let value = (is_write && value != ABSENT).then(|| value.to_be_bytes().to_vec().into());
            items.push(BatchItem { partition_key: vec![key].into(), value, ..BatchItem::default() });
        }
        let results = match is_write {
            true => record_batch::write(&door.coordinator, DEFAULT_NAMESPACE, &items).await,
            false => record_batch::get(&door.coordinator, DEFAULT_NAMESPACE, &items).await,
        };
        for (place, result) in (first..).zip(results.expect("the namespace takes batches")) {
            let action = match result.effect {
                None => None,
                Some(ItemEffect::Unknown(_)) => continue,
                Some(ItemEffect::Committed(_)) => Some(Action::Write(value_at(place))),
                Some(ItemEffect::Absent(_)) => Some(Action::Read(ABSENT)),
                Some(ItemEffect::Found(value)) => Some(Action::Read(i64::from_be_bytes(value[..].try_into().unwrap()))),
            };
            self.operations.borrow_mut()[place].1 = action.map(|action| operation(action, Some(self.simulation.now())));
        }
    }

    fn is_linearizable(&self, key: u8) -> bool {
        let all = self.operations.borrow();
        let mut history = Vec::from_iter(all.iter().filter(|it| it.0 == key).filter_map(|it| it.1.clone()));
        let actions = Vec::from_iter(history.iter().map(|operation| operation.action.clone()));
        // A write with an unknown outcome that no read has seen explains nothing, and would double the search.
        let was_read =
            |action: &Action| matches!(action, Action::Write(value) if actions.contains(&Action::Read(*value)));
        history.retain(|operation| operation.ended.is_some() || was_read(&operation.action));
        is_linearizable(ABSENT, &history)
    }

    fn answered(&self, is_write: bool) -> usize {
        let all = self.operations.borrow();
        let ended = all.iter().filter_map(|it| it.1.as_ref()).filter(|operation| operation.ended.is_some());
        ended.filter(|operation| matches!(operation.action, Action::Write(_)) == is_write).count()
    }
}

/// Sends batches to any cores, also to those that lead none of their keys, in bursts whose batches overlap.
async fn send_batches(mut client: Client, history: Rc<History>) {
    loop {
        if let Some(door) = client.any_door() {
            let keys = (0..ITEMS).map(|_| client.random.below(KEYS) as u8).collect();
            let running = history.clone().run_batch(door.clone(), keys, client.random.one_in(3));
            door.env.spawn(TaskClass::Query, running).detach();
        }
        let micros_max = if client.random.one_in(6) { 120_000 } else { 1000 };
        client.env.sleep(Duration::from_micros(client.random.below(micros_max))).await;
    }
}

/// Whether all keys are linearizable while the first node is cut off, and then under the plan's faults.
fn holds(plan: Plan) -> bool {
    let verdict = Rc::new(Cell::new(false));
    let keep = verdict.clone();
    with_table_of(plan, move |scenario| async move {
        let Scenario { env, machines, plan, .. } = &scenario;
        env.sleep(BALANCED).await;
        let history = Rc::new(History { simulation: machines.simulation.clone(), operations: RefCell::default() });
        let sending = env.spawn(TaskClass::Query, send_batches(scenario.client(1), history.clone()));
        env.sleep(Duration::from_secs(1)).await;
        for other in &machines.all[1..] {
            machines.simulation.cut(machines.all[0].address, other.address);
            machines.simulation.cut(other.address, machines.all[0].address);
        }
        env.sleep(Duration::from_secs(6)).await;
        machines.simulation.mend_all();
        if plan.faults > 0 {
            scenario.strike().await;
        }
        env.sleep(Duration::from_secs(4)).await;
        sending.cancel().await;
        assert!(history.answered(true) > 50 && history.answered(false) > 50, "too little has happened");
        keep.set((0..KEYS as u8).all(|key| history.is_linearizable(key)));
    });
    verdict.get()
}

/// Fails unless some seed finds a violation with a rule left out, and none with the rule.
fn check_control(broken: Adjust) {
    let run = |seed: u64, adjust: Adjust| holds(Plan { adjust, faults: 0, ..plan(seed) });
    let seed = (0..10).find(|seed| !run(*seed, broken)).expect("a cluster with a rule left out was not found out");
    assert!(run(seed, keep_deposed_leaders), "seed {seed}");
}

/// A leader never steps down by itself, as if it stood still.
fn keep_deposed_leaders(options: &mut distdb::shard::Options) {
    adjust_raft(options, |raft| raft.check_quorum = false);
}

#[test]
fn batches_are_linearizable_under_faults() {
    for seed in seeds(1..3) {
        assert!(holds(Plan { faults: 5, errands: Vec::new(), restarts: Vec::new(), ..plan(seed) }), "seed {seed}");
    }
}

#[test]
fn gets_without_a_read_barrier_are_found_out() {
    check_control(|options| {
        keep_deposed_leaders(options);
        options.transactions.broken = Some(Broken::TrustsLeadership);
    });
}

#[test]
fn writes_acknowledged_before_their_sync_are_found_out() {
    check_control(|options| {
        keep_deposed_leaders(options);
        options.transactions.broken = Some(Broken::AcknowledgesBeforeSync);
    });
}
