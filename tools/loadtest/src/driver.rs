//! Runs clients against a target for a while and collects what happened.
//!
//! In a closed loop each client sends its next request when the last one was answered. In an open loop requests have
//! times at which they are meant to be sent, drawn from one schedule by all clients; a client that is late sends at once, and
//! the time it was late counts in the response latency. Every write ends in the ledger with its outcome. A request is
//! repeated only after an answer that says it was not done and may be tried again (SQLSTATE class 40).
//!
//! With several nodes each client has a home among them, and goes elsewhere while that one fails. With `--pipeline`
//! a client is several tasks on one connection, each with one request in flight.
//!
//! The clients of an embedded node's rows run on its cores ([`local`]).
//!
//! Start at [`run`].

mod local;

use crate::{
    cluster::Cluster,
    content::mix,
    ledger::{Ledger, Outcome},
    operation::{Answer, Effect, Failure, Kind, Operation, Transfer},
    statistics::{Interval, Statistics},
    target::{Session, timed_out},
    usage::{Meter, Usage},
    workload::Plan,
};
use futures_util::FutureExt;
use rand::{SeedableRng, rngs::SmallRng};
use std::{
    pin::{Pin, pin},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::{task::JoinHandle, time::Sleep};

/// A request this near to its time is sent at once: timers are no finer.
const TIMER_GRAIN: Duration = Duration::from_millis(1);
/// Wrong answers that are kept as examples.
const EXAMPLES_MAX: usize = 20;
const RECONNECT_PAUSE_MIN: Duration = Duration::from_millis(20);
const RECONNECT_PAUSE_MAX: Duration = Duration::from_secs(1);
/// Requests that may fail one after the other before a client tries another node.
const FAILURES_MAX: u32 = 3;

/// How to run.
#[derive(Clone, Debug)]
pub struct Options {
    pub clients: usize,
    pub warm_up: Duration,
    /// Measured time; None: until the workload is done.
    pub duration: Option<Duration>,
    /// The run ends after so many requests.
    pub operations: Option<u64>,
    /// Operations per second over all clients; None: closed loop.
    pub rate: Option<f64>,
    /// Tries of one request, the first included.
    pub tries_max: u32,
    /// An answer that takes longer counts as unknown.
    pub timeout: Duration,
    /// A time without any answer counts as an outage from here on.
    pub outage: Duration,
    pub seed: u64,
    pub measures_cpu: bool,
}

/// What came of it.
pub struct Outcomes {
    pub statistics: Statistics,
    pub ledger: Ledger,
    pub series: Vec<Interval>,
    /// Measured time.
    pub elapsed: Duration,
    /// When clients began their last requests.
    pub end: Instant,
    /// Answers that cannot be right, with some examples.
    pub wrong: (u64, Vec<String>),
    pub interrupted: bool,
    pub usage: Usage,
    /// The cores of an embedded node that ran clients.
    pub client_cores: usize,
}

/// A session with a node.
struct Connection {
    node: usize,
    session: Session,
    /// Tells the successive connections of a client apart.
    opened: Instant,
}

impl Connection {
    fn new(node: usize, session: Session) -> Connection {
        Connection { node, session, opened: Instant::now() }
    }

    fn share(&self) -> Option<Connection> {
        Some(Connection { session: self.session.share()?, ..*self })
    }
}

/// The newest connection of a client, from which its tasks take theirs.
type Slot = tokio::sync::Mutex<Option<Connection>>;

/// One task of a client, or all those of a core.
type Clients = JoinHandle<Result<(), Failure>>;

/// Where and when a request ran.
struct Request {
    task: usize,
    node: usize,
    intended: Instant,
    start: Instant,
}

/// What the clients share.
struct Shared {
    plan: Arc<Plan>,
    cluster: Arc<Cluster>,
    options: Options,
    statistics: Statistics,
    ledger: Ledger,
    stop: Arc<AtomicBool>,
    begin: Instant,
    ticket: AtomicU64,
    wrong: Mutex<(u64, Vec<String>)>,
}

impl Shared {
    fn nanos_at(&self, time: Instant) -> u64 {
        (time - self.begin).as_nanos() as u64
    }

    fn stopped(&self) -> bool {
        self.stopped_at(Instant::now())
    }

    fn stopped_at(&self, now: Instant) -> bool {
        let over = |duration: Duration| now - self.begin >= self.options.warm_up + duration;
        self.stop.load(Ordering::Relaxed) || self.options.duration.is_some_and(over)
    }

    /// Waits for the next request's time and returns it; None when the run is over.
    async fn pace<F: Future<Output = ()>>(&self, sleep: impl Fn(Duration) -> F) -> Option<Instant> {
        let now = Instant::now();
        if self.stopped_at(now) {
            return None;
        }
        if self.options.operations.is_none() && self.options.rate.is_none() {
            return Some(now);
        }
        let ticket = self.ticket.fetch_add(1, Ordering::Relaxed);
        if self.options.operations.is_some_and(|operations| ticket >= operations) {
            return None;
        }
        let Some(rate) = self.options.rate else { return Some(now) };
        let intended = self.begin + Duration::from_secs_f64(ticket as f64 / rate);
        while let Some(wait) = intended.checked_duration_since(Instant::now() + TIMER_GRAIN) {
            let left = self
                .options
                .duration
                .map_or(wait, |it| (self.options.warm_up + it).saturating_sub(self.begin.elapsed()));
            // Short naps, so that Ctrl-C is heard at low rates.
            sleep(wait.min(left).min(Duration::from_millis(200))).await;
            if self.stopped() {
                return None;
            }
        }
        Some(intended)
    }

    fn random_source(&self, task: usize) -> SmallRng {
        let stream = (u64::from(self.plan.part().0 - 1) << 32) | task as u64;
        SmallRng::seed_from_u64(mix(self.options.seed) ^ mix(stream))
    }

    /// Whether a request gets another try after so many. If so, that is counted.
    fn grant_retry(&self, failure: &Failure, tried: u32) -> bool {
        let is_granted = failure.retry && tried < self.options.tries_max && !failure.reconnect;
        self.statistics.retries.fetch_add(u64::from(is_granted), Ordering::Relaxed);
        is_granted
    }

    /// Counts and checks a request that has just ended.
    fn record(&self, request: Request, operation: &Operation, result: &Result<Answer, Failure>) {
        let (Request { task, node, intended, start }, end) = (request, Instant::now());
        if writes(operation) {
            note(&self.ledger, operation, result, self.nanos_at(start), self.nanos_at(end));
        }
        if let (Operation::Tpcc(transaction), Some(tpcc)) = (operation, &self.plan.tpcc) {
            tpcc.note(transaction, result);
        }
        match result {
            Ok(answer) => {
                self.statistics.record_answer(node, task, end);
                self.statistics.record(operation.kind(), end - start, end - intended.min(start), answer.rows());
                if let Err(what) = self.plan.check(operation, answer) {
                    self.note_wrong(what);
                }
            }
            Err(failure) => {
                for outages in self.statistics.outages_with(node) {
                    if failure.is_about_data() { outages.answered(task, end) } else { outages.failed(task) }
                }
                self.statistics.record_failed_kind(operation.kind());
                self.statistics.record_failure(node, failure, failure.effect == Effect::Unknown && writes(operation));
            }
        }
    }

    fn note_wrong(&self, what: String) {
        let mut wrong = self.wrong.lock().unwrap_or_else(PoisonError::into_inner);
        wrong.0 += 1;
        if wrong.1.len() < EXAMPLES_MAX {
            wrong.1.push(what);
        }
    }
}

/// Runs the plan on a target that was set up. `watch` sees each interval as it ends, with the errors so far.
pub async fn run(
    plan: &Arc<Plan>,
    cluster: &Arc<Cluster>,
    options: &Options,
    stop: &Arc<AtomicBool>,
    watch: &mut dyn FnMut(&Interval, &Statistics),
) -> Result<Outcomes, Failure> {
    let (cores, tasks) = (cluster.target(0).client_cores(plan).await?, options.clients * plan.pipeline);
    let slots = if cores.is_empty() { connect(plan, cluster, options.clients).await? } else { Vec::new() };
    let begin = Instant::now();
    let meter = Meter::start(cluster, begin + options.warm_up, options.measures_cpu);
    let shared = Arc::new(Shared {
        plan: plan.clone(),
        cluster: cluster.clone(),
        options: options.clone(),
        statistics: Statistics::new(cluster.len(), tasks, begin, options.warm_up, options.outage),
        ledger: Ledger::new(plan.replication.ordering_margin()),
        stop: stop.clone(),
        begin,
        ticket: AtomicU64::new(0),
        wrong: Mutex::default(),
    });
    if options.warm_up.is_zero() {
        shared.statistics.begin_measuring();
    }
    let mut clients = local::start(&shared, cores);
    let client_cores = clients.len();
    for (task, slot) in slots.iter().cycle().take(tasks).enumerate() {
        clients.push(tokio::spawn(client(shared.clone(), task, slot.clone()).map(Ok)));
    }
    let watchers: Vec<_> = (0..cluster.len())
        .map(|node| {
            let (cluster, plan) = (cluster.clone(), plan.clone());
            tokio::spawn(async move { cluster.watch(node, &plan).await })
        })
        .collect();
    let (series, elapsed) = observe(&shared, &clients, watch).await;
    watchers.iter().for_each(JoinHandle::abort);
    for client in clients {
        client.await.map_err(|panic| Failure::new("panic", panic.to_string()))??;
    }
    let interrupted = stop.load(Ordering::Relaxed);
    let end = options.duration.map_or_else(Instant::now, |duration| begin + options.warm_up + duration);
    let Ok(shared) = Arc::try_unwrap(shared).map_err(|_| ()) else {
        return Err(Failure::new("panic", "a client outlived the run"));
    };
    let wrong = shared.wrong.into_inner().unwrap_or_else(PoisonError::into_inner);
    Ok(Outcomes {
        statistics: shared.statistics,
        ledger: shared.ledger,
        series,
        elapsed,
        end: end.min(Instant::now()),
        wrong,
        interrupted,
        usage: meter.finish().await,
        client_cores,
    })
}

async fn connect(plan: &Arc<Plan>, cluster: &Cluster, clients: usize) -> Result<Vec<Arc<Slot>>, Failure> {
    let mut slots = Vec::with_capacity(clients);
    for node in (0..cluster.len()).cycle().take(clients) {
        let connection = match cluster.target(node).connect(plan).await {
            Ok(session) => Some(Connection::new(node, session)),
            Err(failure) if cluster.len() == 1 => return Err(failure),
            // The other nodes stand in for one that is down.
            Err(_) => {
                cluster.avoid(node);
                None
            }
        };
        slots.push(Arc::new(Slot::new(connection)));
    }
    Ok(slots)
}

/// Takes an interval from time to time until all clients have ended; returns them and the measured time.
async fn observe(
    shared: &Arc<Shared>,
    clients: &[Clients],
    watch: &mut dyn FnMut(&Interval, &Statistics),
) -> (Vec<Interval>, Duration) {
    let tick = match shared.options.duration {
        Some(duration) if duration >= Duration::from_secs(20) => Duration::from_secs(1),
        _ => Duration::from_millis(250),
    };
    let warm_up = shared.options.warm_up;
    let (mut series, mut length) = (Vec::<Interval>::new(), tick);
    let mut last = (0, 0);
    let (mut began, mut before) = (shared.begin, shared.begin);
    // Without a warm-up, the clients have been measured since before this task first ran.
    let mut measuring = warm_up.is_zero();
    loop {
        if !measuring && shared.begin.elapsed() >= warm_up {
            (measuring, began) = (true, Instant::now());
            shared.statistics.begin_measuring();
        }
        let ended = clients.iter().all(JoinHandle::is_finished);
        let now = Instant::now();
        if ended || now - before >= tick {
            let at_s = (now - shared.begin).as_secs_f64() - warm_up.as_secs_f64();
            let interval = shared.statistics.take_interval(at_s, now - before, &mut last);
            match series.last_mut() {
                // The few requests that end a run would look like a collapse.
                Some(previous) if now - before < tick / 2 && previous.at_s > 0.0 => {
                    previous.join(length.as_secs_f64(), &interval)
                }
                _ => {
                    watch(&interval, &shared.statistics);
                    series.push(interval);
                }
            }
            (length, before) = (now - before, now);
        }
        if ended {
            let elapsed = if measuring { now - began } else { Duration::ZERO };
            return (series, elapsed);
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// One task of a client.
async fn client(shared: Arc<Shared>, task: usize, slot: Arc<Slot>) {
    let mut rng = shared.random_source(task);
    let number = task % shared.options.clients;
    let (mut session, mut failures) = (None::<Connection>, 0);
    let mut timer = pin!(tokio::time::sleep(shared.options.timeout));
    while let Some(intended) = shared.pace(tokio::time::sleep).await {
        // Before anything is due: a client without work waits for no answer.
        let Some(operation) = shared.plan.next(&mut rng, number) else { return };
        let home = number % shared.cluster.len();
        shared.statistics.outages_with(home).iter().for_each(|it| it.due(task, intended));
        if session.as_ref().is_none_or(|it| it.node != shared.cluster.seat(home)) {
            session = take_connection(&shared, home, &slot).await;
        }
        let Some(Connection { node, session: connected, opened }) = &mut session else { return };
        shared.statistics.record_sent();
        let start = Instant::now();
        if *node != home {
            shared.statistics.nodes[home].outages.failed(task);
            shared.statistics.nodes[*node].outages.due(task, start);
        }
        let result = attempt(&shared, connected, &operation, timer.as_mut(), start).await;
        shared.record(Request { task, node: *node, intended, start }, &operation, &result);
        failures = if result.is_ok() { 0 } else { failures + 1 };
        if result.is_err_and(|failure| failure.reconnect) || failures >= FAILURES_MAX {
            shared.cluster.avoid(*node);
            slot.lock().await.take_if(|newest| newest.opened == *opened);
            (session, failures) = (None, 0);
        }
    }
}

/// Does an operation, again where the target says that this may help.
async fn attempt(
    shared: &Shared,
    session: &mut Session,
    operation: &Operation,
    mut timer: Pin<&mut Sleep>,
    start: Instant,
) -> Result<Answer, Failure> {
    for tried in 1.. {
        let began = if tried == 1 { start } else { Instant::now() };
        let executing = pin!(session.execute(operation));
        let result = tokio::select! {
            biased;
            result = executing => result,
            failure = expiry(timer.as_mut(), began, shared.options.timeout) => Err(failure),
        };
        match result {
            Err(failure) if shared.grant_retry(&failure, tried) => {}
            result => return result,
        }
    }
    Err(Failure::new("answer", "no try was made"))
}

/// Waits until a request has taken `limit`. The timer is that of an earlier request, and is set again only when it fires: one for
/// each request would cost as much as a batched read.
async fn expiry(mut timer: Pin<&mut Sleep>, began: Instant, limit: Duration) -> Failure {
    loop {
        timer.as_mut().await;
        let Some(left) = limit.checked_sub(began.elapsed()) else { return timed_out(limit) };
        timer.set(tokio::time::sleep(left));
    }
}

/// The client's connection. The first of its tasks that needs a new one opens it for all.
async fn take_connection(shared: &Shared, home: usize, slot: &Slot) -> Option<Connection> {
    let mut newest = slot.lock().await;
    if newest.as_ref().is_none_or(|it| it.node != shared.cluster.seat(home)) {
        *newest = reconnect(shared, home).await;
    }
    newest.as_ref().and_then(Connection::share).or_else(|| newest.take())
}

/// Tries to get a session, at home or elsewhere, until the run is over.
async fn reconnect(shared: &Shared, home: usize) -> Option<Connection> {
    let mut pause = RECONNECT_PAUSE_MIN;
    while !shared.stopped() {
        let node = shared.cluster.seat(home);
        match shared.cluster.target(node).connect(&shared.plan).await {
            Ok(session) => return Some(Connection::new(node, session)),
            Err(failure) => {
                shared.statistics.count_error(node, &failure, false);
                shared.cluster.avoid(node);
            }
        }
        // Another node may be there.
        if shared.cluster.seat(home) == home {
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(RECONNECT_PAUSE_MAX);
        }
    }
    None
}

fn writes(operation: &Operation) -> bool {
    !matches!(
        operation.kind(),
        Kind::Read | Kind::Scan | Kind::Aggregate | Kind::Sum | Kind::OrderStatus | Kind::StockLevel
    )
}

/// Puts the outcome of a write into the ledger.
fn note(ledger: &Ledger, operation: &Operation, result: &Result<Answer, Failure>, start_ns: u64, end_ns: u64) {
    let outcome = match result {
        Ok(_) => Outcome::Acknowledged,
        Err(failure) => failure.effect.into(),
    };
    match operation {
        Operation::Insert { id } => ledger.note_insert(*id, outcome),
        Operation::Update { id, version } | Operation::ReadUpdate { id, version } => {
            ledger.note_update(*id, *version, start_ns, end_ns, outcome);
        }
        Operation::WriteBatch { ids, version: 0 } => ids.iter().for_each(|id| ledger.note_insert(*id, outcome)),
        Operation::WriteBatch { ids, version } => {
            ids.iter().for_each(|id| ledger.note_update(*id, *version, start_ns, end_ns, outcome));
        }
        Operation::Claim => match result {
            Ok(Answer::Rows(jobs)) if jobs.is_empty() => ledger.claims().empty += 1,
            Ok(Answer::Rows(jobs)) => ledger.claims().taken.extend(jobs.iter().map(|job| job.id)),
            _ => ledger.claims().unknown += u64::from(outcome == Outcome::Unknown),
        },
        Operation::Increment { id } => ledger.note_increment(*id, outcome),
        Operation::Load { from, to } => ledger.note_load(*from, *to, outcome),
        Operation::Transfer { id, source, destination, amount } => {
            let transfer = Transfer { id: *id, source: *source, destination: *destination, amount: *amount };
            ledger.note_transfer(transfer, outcome);
        }
        _ => {}
    }
}
