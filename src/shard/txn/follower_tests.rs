//! One replica leads, stops leading at any point, and follows; another one follows all along. Both must come to the same.

use super::{
    Common, Decision, Failure, Follower, Group, Journal, Options, Outcome, ReadView, Replicated, Sequencer,
    Transactions,
};
use crate::{
    base::{
        ids::{IndexId, PartitionId, ShardId, StorageId, TabletId, TransactionId},
        key,
        time::Timestamp,
        write::{Write, WriteKind},
    },
    catalog::Catalog,
    env::{
        Env, TaskClass,
        sim::{Disk, Random, Simulation},
    },
    error::Result,
    storage::{
        log::LogPosition,
        lsm::{self, Arriving, Direction},
    },
};
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

const STEPS_MAX: u64 = 1_000_000;
const SEEDS: u64 = 400;
const KEYS: u64 = 24;

/// Entries in the order in which they were proposed; the first has index 1.
#[derive(Clone, Default)]
pub(super) struct Entries(pub Rc<RefCell<Vec<Vec<u8>>>>);

impl Group for Entries {
    fn propose(&self, record: Vec<u8>) -> Result<u64> {
        self.0.borrow_mut().push(record);
        Ok(self.0.borrow().len() as u64)
    }

    fn hurry(&self) {}
}

pub(super) fn user_key(name: &str) -> Vec<u8> {
    [&key::prefix(StorageId(100), IndexId::PRIMARY, PartitionId(0)), name.as_bytes()].concat()
}

pub(super) fn put(name: String, value: Vec<u8>) -> Write {
    Write { key: user_key(&name), kind: WriteKind::Put(value) }
}

pub(super) async fn replica(env: &Env, dir: &str) -> (Common, Follower) {
    replica_with(env, dir, Sequencer::new(1)).await
}

fn tree(dir: &str) -> lsm::Options {
    lsm::Options {
        memtable_bytes: 24 << 10,
        table_bytes: 64 << 10,
        block_bytes: 1 << 10,
        ..lsm::Options::new(dir, 1 << 20)
    }
}

pub(super) async fn replica_with(env: &Env, dir: &str, sequencer: Sequencer) -> (Common, Follower) {
    replica_of(env, dir, sequencer, 2 << 10).await
}

pub(super) async fn replica_of(
    env: &Env,
    dir: &str,
    sequencer: Sequencer,
    buffer_bytes_max: usize,
) -> (Common, Follower) {
    let sequencer = Arc::new(sequencer);
    let follower = Follower::open(env, tree(dir), sequencer.clone()).await.unwrap();
    let options = Options { buffer_bytes_max, ..Options::default() };
    (Common::new(env.clone(), ShardId(0), options, sequencer, Arc::new(Catalog::bootstrap(1))), follower)
}

/// Everything that can be read now.
async fn everything(transactions: &Transactions) -> Vec<(Vec<u8>, Vec<u8>)> {
    let range = (Bound::Included(user_key("")), Bound::Unbounded);
    let mut scan = transactions.scan(ReadView::at(transactions.sequencer().last()), range, Direction::Forward).await;
    let mut rows = Vec::new();
    while scan.next().await.unwrap() {
        rows.push((scan.key().to_vec(), scan.value().to_vec()));
    }
    rows
}

/// A client: one transaction after the other, each with a key of its own by which it can be recognised.
struct Client {
    transactions: Transactions,
    random: Random,
    acknowledged: Rc<RefCell<BTreeSet<String>>>,
    serial: Rc<Cell<u64>>,
    decisions: Decisions,
}

/// What clients have decided: whoever has to decide again comes to the same.
type Decisions = Rc<RefCell<BTreeMap<TransactionId, Decision>>>;

impl Client {
    async fn run(mut self, rounds: usize) {
        for _ in 0..rounds {
            self.serial.set(self.serial.get() + 1);
            let name = format!("own-{}", self.serial.get());
            let committed = match self.random.below(4) {
                0 => self.short(&name).await,
                _ => self.long(&name).await,
            };
            if let Ok(true) = committed {
                self.acknowledged.borrow_mut().insert(name);
            }
        }
    }

    fn writes(&mut self, name: &str) -> Vec<Write> {
        let shared = format!("shared-{}", self.random.below(KEYS));
        let bytes = self.random.below(1500) as usize;
        vec![put(name.into(), vec![1]), put(shared, vec![self.random.below(256) as u8; bytes])]
    }

    async fn short(&mut self, name: &str) -> Result<bool, Failure> {
        let writes = self.writes(name);
        let snapshot = if self.random.below(2) == 0 { Timestamp::MAX } else { self.transactions.sequencer().last() };
        Ok(matches!(self.transactions.commit_one(snapshot, writes, &[]).await?, super::Whole::Committed(_)))
    }

    async fn long(&mut self, name: &str) -> Result<bool, Failure> {
        let transactions = self.transactions.clone();
        let id = TransactionId(transactions.draw().0);
        let snapshot = transactions.begin_snapshot();
        let statements = 1 + self.random.below(4) as u32;
        for statement in 1..=statements {
            let patience = Some(Duration::from_millis(5));
            let writer = transactions.begin(id, statement, snapshot.timestamp(), patience)?;
            let mut writes = self.writes(name);
            let undone = statement > 1 && self.random.below(3) == 0;
            writes[0] = put(if undone { format!("undone-{}-{statement}", id.0) } else { name.into() }, vec![2]);
            if let Err(failure) = transactions.write(&writer, writes, &[]).await {
                transactions.abort(id);
                return Err(failure);
            }
            if undone {
                transactions.rollback(id, statement..=statement, false);
            }
        }
        match self.random.below(8) {
            0 => {
                transactions.abort(id);
                Ok(false)
            }
            // The client is gone.
            1 => Ok(false),
            2 | 3 => transactions.commit(id).await.map(|_| true),
            _ => {
                let at = transactions.prepare(id, vec![TabletId(0), TabletId(7)]).await?;
                // The promise stays undecided now and then.
                let decision = match self.random.below(4) {
                    0 => return Ok(false),
                    1 => Decision::Abort,
                    _ => Decision::Commit(at),
                };
                self.decisions.borrow_mut().insert(id, decision);
                transactions.decide(id, decision, true).await.map(|()| decision != Decision::Abort)
            }
        }
    }
}

/// More and more entries come to stay, with pauses; gives how far it got.
async fn keep_some(env: &Env, journal: &Replicated, entries: &Entries, random: &mut Random, rounds: usize) -> u64 {
    let mut kept = 0;
    for _ in 0..rounds {
        env.sleep(Duration::from_millis(1)).await;
        let end = entries.0.borrow().len() as u64;
        kept += random.below(end - kept + 1);
        journal.keep(kept);
    }
    kept
}

pub(super) async fn apply(follower: &mut Follower, entries: &Entries, range: std::ops::Range<u64>) {
    for index in range {
        let record = entries.0.borrow()[index as usize].clone();
        follower.apply(LogPosition(index + 1), &record).unwrap();
    }
}

/// A replica that gets an image of the state as it is after a while, and the index up to which that has all.
async fn copy(env: Env, transactions: Transactions, wait: Duration) -> (u64, Common, Follower) {
    env.sleep(wait).await;
    let (position, imaging) = transactions.image();
    let image = transactions.lsm().imaged(&imaging).await.unwrap();
    let mut arriving = Arriving::begin(&env, &tree("/copy"), &image.manifest()).await.unwrap();
    let missing: Vec<u64> = arriving.missing().collect();
    for number in missing {
        let bytes = image.read(number, 0, image.file_bytes(number).unwrap() as usize).await.unwrap();
        arriving.put(number, 0, &bytes).await.unwrap();
    }
    arriving.finish().await.unwrap();
    let (common, follower) = replica(&env, "/copy").await;
    (position.0, common, follower)
}

/// Leads, with all that is in doubt decided the same way everywhere, and gives what there is to read.
async fn outcome(
    common: &Common,
    follower: Follower,
    entries: &Entries,
    count: u64,
    decisions: &Decisions,
) -> (BTreeSet<u64>, Vec<(Vec<u8>, Vec<u8>)>) {
    let own = Entries(Rc::new(RefCell::new(entries.0.borrow()[..count as usize].to_vec())));
    let journal = Replicated::new(count, Box::new(own.clone()));
    let transactions = follower.lead(common, Journal::Replicated(journal.clone()));
    let undecided = transactions.undecided();
    for doubt in &undecided {
        let deciding = transactions.clone();
        let id = doubt.transaction;
        let Ok(Outcome::Prepared(at)) = transactions.outcome(id).await else { panic!("{id} is not prepared") };
        let otherwise = if id.0 % 3 == 0 { Decision::Abort } else { Decision::Commit(at) };
        let decision = decisions.borrow().get(&id).copied().unwrap_or(otherwise);
        let task = common.env.spawn(TaskClass::Query, async move { deciding.decide(id, decision, true).await.is_ok() });
        journal.keep(u64::MAX >> 1);
        assert_eq!(task.await, Some(true));
    }
    let rows = everything(&transactions).await;
    assert_eq!(transactions.statistics().pending, 0);
    (undecided.iter().map(|doubt| doubt.transaction.0).collect(), rows)
}

/// What a seed has seen of each kind.
#[derive(Default, Debug)]
struct Seen {
    acknowledged: usize,
    in_doubt: usize,
    taken_back: usize,
    spills: u64,
    survived_unkept: u64,
}

async fn one_seed(env: Env, seed: u64) -> Seen {
    let mut random = Random::new(seed, 77);
    let (common, follower) = replica(&env, "/first").await;
    let entries = Entries::default();
    let journal = Replicated::new(0, Box::new(entries.clone()));
    let transactions = follower.lead(&common, Journal::Replicated(journal.clone()));
    let acknowledged = Rc::new(RefCell::new(BTreeSet::new()));
    let serial = Rc::new(Cell::new(0));
    let decisions = Decisions::default();
    let mut clients = Vec::new();
    for number in 0..8 {
        let client = Client {
            transactions: transactions.clone(),
            random: Random::new(seed, 100 + number),
            acknowledged: acknowledged.clone(),
            serial: serial.clone(),
            decisions: decisions.clone(),
        };
        clients.push(env.spawn(TaskClass::Query, client.run(12)));
    }
    let rounds = 3 + random.below(60) as usize;
    let wait = Duration::from_millis(random.below(rounds as u64));
    let copying = env.spawn(TaskClass::Background, copy(env.clone(), transactions.clone(), wait));
    let kept = keep_some(&env, &journal, &entries, &mut random, rounds).await;
    // Some more that are not there to stay.
    env.sleep(Duration::from_millis(2)).await;
    let taken_back = transactions.0.state.borrow().deciding.iter().filter(|(end, ..)| end.0 > kept).count();
    let spills = transactions.statistics().spills;
    let mut first = transactions.step_down();
    assert_eq!(first.end(), LogPosition(kept));
    let end = entries.0.borrow().len() as u64;
    let survives = kept + random.below(end - kept + 1);
    // Whoever was at work finds out, and nobody hangs.
    journal.keep(survives);
    journal.lose();
    for client in clients {
        assert!(client.await.is_some(), "a client panicked");
    }
    apply(&mut first, &entries, kept..survives).await;
    let (other_common, mut other) = replica(&env, "/other").await;
    apply(&mut other, &entries, 0..survives).await;
    let (copied, copy_common, mut copy) = copying.await.expect("a copy");
    apply(&mut copy, &entries, copied..survives).await;
    if seed.is_multiple_of(2) {
        // What it was told in place of the log is still there after a restart, and what came since is told again.
        let replayed = copy.needed_from().map_or(survives, |needed| needed.0.max(copied));
        drop(copy);
        copy = replica(&env, "/copy").await.1;
        apply(&mut copy, &entries, replayed..survives).await;
    }
    let copy = outcome(&copy_common, copy, &entries, survives, &decisions).await;
    let first = outcome(&common, first, &entries, survives, &decisions).await;
    let other = outcome(&other_common, other, &entries, survives, &decisions).await;
    assert_eq!(first.0, other.0, "seed {seed}: other transactions are in doubt");
    assert_eq!(first.1.len(), other.1.len(), "seed {seed}: there are other rows");
    let differs = first.1.iter().zip(&other.1).find(|(one, other)| one != other);
    let differs = differs.map(|(one, _)| one.0.escape_ascii().to_string());
    assert!(first == other, "seed {seed}: rows differ, first {differs:?}");
    assert!(copy == other, "seed {seed}: a copy of {copied} of {survives} entries differs");
    for name in acknowledged.borrow().iter() {
        let key = user_key(name);
        assert!(other.1.iter().any(|(found, _)| *found == key), "seed {seed}: {name} was acknowledged and is lost");
    }
    assert!(!other.1.iter().any(|(key, _)| key.windows(6).any(|part| part == b"undone")), "seed {seed}");
    let (acknowledged, in_doubt) = (acknowledged.borrow().len(), other.0.len());
    Seen { acknowledged, in_doubt, taken_back, spills, survived_unkept: survives - kept }
}

#[test]
fn a_replica_that_led_comes_to_the_same_as_one_that_followed() {
    let mut seen = Seen::default();
    for seed in 0..SEEDS {
        let simulation = Simulation::new(seed);
        let node = simulation.node(Disk::new());
        let ended = simulation.block_on(&node.env(), STEPS_MAX, one_seed(node.env(), seed));
        let one = ended.unwrap_or_else(|| panic!("seed {seed} hangs: {:?}", node.halt_reason()));
        seen.acknowledged += one.acknowledged;
        seen.in_doubt += one.in_doubt;
        seen.taken_back += one.taken_back;
        seen.spills += one.spills;
        seen.survived_unkept += one.survived_unkept;
    }
    // Otherwise nothing was tested.
    assert!(seen.acknowledged > 1000 && seen.in_doubt > 100 && seen.taken_back > 20, "{seen:?}");
    assert!(seen.spills > 500 && seen.survived_unkept > 200, "{seen:?}");
}

/// Commits a value of one key on a replica whose entries are there to stay at once.
async fn commit(transactions: &Transactions, journal: &Rc<Replicated>, env: &Env, value: u8) {
    let kept = journal.clone();
    let keeping = async move { kept.keep(u64::MAX >> 1) };
    let committing = transactions.commit_one(Timestamp::MAX, vec![put("key".into(), vec![value])], &[]);
    env.spawn(TaskClass::Query, keeping).detach();
    assert!(matches!(committing.await, Ok(super::Whole::Committed(_))));
}

async fn times_of_several_nodes(env: Env) {
    let (common, follower) = replica_with(&env, "/node", Sequencer::following(1, 3)).await;
    let entries = Entries::default();
    let journal = Replicated::new(0, Box::new(entries.clone()));
    let transactions = follower.lead(&common, Journal::Replicated(journal.clone()));
    common.sequencer.observe(Timestamp::from_millis(1_000));
    commit(&transactions, &journal, &env, 1).await;
    // Somebody reads whose node has heard of a later time.
    let view = ReadView::at(Timestamp::from_millis(2_000));
    assert_eq!(transactions.get(&view, &user_key("key")).await.unwrap(), Some(vec![1]));
    commit(&transactions, &journal, &env, 2).await;
    assert_eq!(transactions.get(&view, &user_key("key")).await.unwrap(), Some(vec![1]), "a snapshot has changed");
    let scanned = ReadView::at(Timestamp::from_millis(3_000));
    let range = (Bound::Included(user_key("")), Bound::Unbounded);
    let mut scan = transactions.scan(scanned, range.clone(), Direction::Forward).await;
    assert!(scan.next().await.unwrap() && scan.value() == [2]);
    commit(&transactions, &journal, &env, 3).await;
    assert_eq!(transactions.get(&scanned, &user_key("key")).await.unwrap(), Some(vec![2]), "a snapshot has changed");
    // A commit whose time another participant has proposed.
    let id = TransactionId(transactions.draw().0);
    let writer = transactions.begin(id, 1, transactions.sequencer().last(), None).unwrap();
    transactions.write(&writer, vec![put("key".into(), vec![4])], &[]).await.unwrap();
    transactions.prepare(id, vec![TabletId(0), TabletId(7)]).await.unwrap();
    transactions.decide(id, Decision::Commit(Timestamp::from_millis(5_000)), true).await.unwrap();
    commit(&transactions, &journal, &env, 5).await;
    assert_eq!(everything(&transactions).await[0].1, [5], "the later commit is the earlier one");
    // What was replaced long ago may be gone.
    let is_refused = async |transactions: &Transactions| match transactions.get(&view, &user_key("key")).await {
        Err(Failure::Error(error)) => error.state().as_str() == "72000",
        _ => false,
    };
    common.sequencer.observe(Timestamp::from_millis(1_000_000_000));
    transactions.tick();
    assert!(!is_refused(&transactions).await, "time alone does not move the horizon");
    common.sequencer.advance_horizon(Timestamp::from_millis(4_000));
    assert!(is_refused(&transactions).await);
    transactions.tick();
    transactions.lsm().vacuum(None).await.unwrap();
    transactions.lsm().close().await.unwrap();
    // A node that has heard of no horizon opens the files, as after a restart or a tablet snapshot.
    let (common, follower) = replica_with(&env, "/node", Sequencer::following(1, 4)).await;
    let transactions = follower.lead(&common, Journal::Replicated(Replicated::new(0, Box::new(entries))));
    assert!(common.sequencer.horizon() < view.snapshot && is_refused(&transactions).await);
}

#[test]
fn what_is_committed_after_a_read_is_later_than_its_snapshot_on_any_node() {
    simulate(times_of_several_nodes);
}

/// Runs on a simulated node until it is done.
pub(super) fn simulate<F: Future<Output = ()> + 'static>(work: impl FnOnce(Env) -> F) {
    let simulation = Simulation::new(1);
    let node = simulation.node(Disk::new());
    let ended = simulation.block_on(&node.env(), STEPS_MAX, work(node.env()));
    assert!(ended.is_some(), "it hangs: {:?}", node.halt_reason());
}

/// From now on all entries are there to stay soon.
pub(super) fn keep_all(env: &Env, journal: &Rc<Replicated>, entries: &Entries) {
    let (clock, journal, entries) = (env.clone(), journal.clone(), entries.clone());
    let keeping = async move {
        loop {
            clock.sleep(Duration::from_millis(1)).await;
            journal.keep(entries.0.borrow().len() as u64);
        }
    };
    env.spawn(TaskClass::Query, keeping).detach();
}

/// Leads from the beginning, and has all entries kept.
pub(super) fn lead(env: &Env, common: &Common, follower: Follower) -> (Entries, Transactions) {
    let entries = Entries::default();
    let journal = Replicated::new(0, Box::new(entries.clone()));
    let transactions = follower.lead(common, Journal::Replicated(journal.clone()));
    keep_all(env, &journal, &entries);
    (entries, transactions)
}

/// Promises to commit what remains after a savepoint was gone back to, and leads again before anybody has decided.
async fn promise_and_lead_again(env: Env) {
    let (common, follower) = replica(&env, "/node").await;
    let (entries, transactions) = lead(&env, &common, follower);
    let id = TransactionId(transactions.draw().0);
    for (statement, row) in [(1, "kept"), (2, "undone")] {
        let writer = transactions.begin(id, statement, transactions.sequencer().last(), None).unwrap();
        // More than a buffer holds: it is in the tree before the transaction ends.
        transactions.write(&writer, vec![put(row.into(), vec![1; 4000])], &[]).await.unwrap();
    }
    transactions.rollback(id, 2..=2, false);
    let at = transactions.prepare(id, vec![TabletId(0)]).await.unwrap();
    let proposed = entries.0.borrow().len();
    let journal = Replicated::new(proposed as u64, Box::new(entries.clone()));
    let transactions = transactions.step_down().lead(&common, Journal::Replicated(journal.clone()));
    assert_eq!(entries.0.borrow().len(), proposed, "others are told that it was rolled back");
    assert_eq!(transactions.undecided().len(), 1);
    keep_all(&env, &journal, &entries);
    transactions.decide(id, Decision::Commit(at), false).await.unwrap();
    let rows = everything(&transactions).await;
    assert_eq!(rows, [(user_key("kept"), vec![1; 4000])]);
}

#[test]
fn a_promise_outlives_a_savepoint_and_its_leader() {
    simulate(promise_and_lead_again);
}

/// A flush falls between a promise and its decision; then everybody forgets the transaction.
async fn forget_before_the_next_flush(env: Env) {
    let (common, follower) = replica(&env, "/leader").await;
    let (entries, transactions) = lead(&env, &common, follower);
    transactions.commit_one(Timestamp::MAX, vec![put("first".into(), vec![1])], &[]).await.unwrap();
    let id = TransactionId(transactions.draw().0);
    let writer = transactions.begin(id, 1, transactions.sequencer().last(), None).unwrap();
    transactions.write(&writer, vec![put("second".into(), vec![2])], &[]).await.unwrap();
    let at = transactions.prepare(id, vec![TabletId(0), TabletId(1)]).await.unwrap();

    let (_, mut copy) = replica(&env, "/copy").await;
    let promised = entries.0.borrow().len() as u64;
    apply(&mut copy, &entries, 0..promised).await;
    copy.lsm().flush().await.unwrap();
    transactions.decide(id, Decision::Commit(at), true).await.unwrap();
    transactions.forget(&[id]);
    let all = entries.0.borrow().len() as u64;
    apply(&mut copy, &entries, promised..all).await;
    let needed = copy.needed_from().map_or(all, |needed| needed.0);
    copy.lsm().close().await.unwrap();
    drop(copy);

    let (common, mut copy) = replica(&env, "/copy").await;
    apply(&mut copy, &entries, needed..all).await;
    let copied = copy.lead(&common, Journal::Replicated(Replicated::new(all, Box::new(entries))));
    assert_eq!(everything(&copied).await, everything(&transactions).await);
}

#[test]
fn a_promise_is_kept_until_what_it_came_to_is_on_disk() {
    simulate(forget_before_the_next_flush);
}

/// Whoever repeats a decision has everybody forget it once he is answered. So it must be there to stay by then.
async fn decide_twice(env: Env) {
    let (common, follower) = replica(&env, "/node").await;
    let entries = Entries::default();
    let journal = Replicated::new(0, Box::new(entries.clone()));
    let transactions = follower.lead(&common, Journal::Replicated(journal.clone()));
    let keep = || journal.keep(entries.0.borrow().len() as u64);
    let id = TransactionId(transactions.draw().0);
    let writer = transactions.begin(id, 1, transactions.sequencer().last(), None).unwrap();
    transactions.write(&writer, vec![put("row".into(), vec![1])], &[]).await.unwrap();
    let preparing = transactions.prepare(id, vec![TabletId(0), TabletId(1)]);
    let keeping = async {
        env.sleep(Duration::from_millis(1)).await;
        keep();
    };
    let (prepared, ()) = futures_lite::future::zip(preparing, keeping).await;
    let decision = Decision::Commit(prepared.unwrap());
    for _ in 0..2 {
        let deciding = transactions.decide(id, decision, true);
        assert!(env.timeout(Duration::from_millis(10), deciding).await.is_none(), "it may still get lost");
    }
    keep();
    transactions.decide(id, decision, true).await.unwrap();
    transactions.forget(&[id]);
    assert_eq!(everything(&transactions).await, [(user_key("row"), vec![1])]);
}

#[test]
fn a_repeated_decision_is_there_to_stay() {
    simulate(decide_twice);
}
