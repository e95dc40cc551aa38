//! Gives a job a moment in which no READ COMMITTED session of the cluster relies on the tables that it switches.
//!
//! Such clients do not retry, and the node cannot repeat a COPY, a cursor or a query whose rows are on their way. So the job gives way:
//!
//! 1. It waits for the sessions that hold the tables now (`state/holds.rs`), and keeps nobody out. It gives up on a long one.
//! 2. It keeps new holders out (`state/pauses.rs`), and waits for the others about twice as long as the first ones took.
//! 3. It switches, and ends the pause.
//!
//! No invariant rests on a pause. Tablets check ownership and versions as ever, so a session that it has missed gets 40001 at worst.

use crate::{
    base::{
        boxed::{Boxed, boxed},
        ids::{KeyspaceId, NodeId, TableId, TransactionId},
        sqlstate::SqlState,
    },
    catalog::index_keyspace::tables_in,
    cluster::proto::Proto,
    coordinator::state::{
        pauses::BYSTANDER_AGE,
        shared::Core,
        status::report::{ANSWER_MAX, ask_nodes},
    },
    env::{Task, TaskClass},
    error::{Error, Result},
    kv::await_table_writers,
    rpc::{
        activity::{PauseReport, PauseRequest},
        calls,
    },
    txn::{Broken, Span, Transactions},
};
use std::{cell::Cell, rc::Rc, time::Duration};

/// The longest hold that a conversion outlasts by keeping others waiting. It is that of a table lock which yields.
const CONVERSION_HOLD_MAX: Duration = Duration::from_secs(8);
/// How long a job waits for a table's open writers of any isolation level. Under a table lock that yields, new ones go on meanwhile
/// but for pauses of up to 8 seconds, which would grow during a longer wait.
pub(super) const WRITERS_WAIT_MAX: Duration = Duration::from_secs(30);
/// The least time that holders get to finish, and a conversion to take its locks.
const PATIENCE_MIN: Duration = Duration::from_millis(250);
const LOCK_PATIENCE_MIN: Duration = Duration::from_secs(1);
/// The longest rest of the sessions that a job sleeps through. It may hold the catalog's lock.
const REST_MAX: Duration = Duration::from_secs(1);
const POLL_MIN: Duration = Duration::from_millis(2);
const RENEWAL: Duration = Duration::from_millis(250);
/// Sessions that have waited so long go on, even if the job is still waiting for a tablet.
const WAIT_MAX: Duration = Duration::from_secs(20);
/// How long a move or a change of replication gives way, unless it concerns an `auto` table. Without a limit, one idle session would
/// keep all tables that share its partitions from following the nodes and cores.
const GIVING_WAY_MAX: Duration = Duration::from_secs(60);

/// Why a job locks a table.
#[derive(Clone, Copy)]
pub enum Purpose {
    /// It changes the partitioning, or the placement of an index.
    Placement,
    /// It changes only the replication, and first gave way at this time.
    Replication { gave_way_at: Option<Duration> },
    /// It builds an index online, or drops a copy of one.
    Rebuild { is_automatic: bool },
    /// It takes an outdated index out of use.
    Withdrawal,
}

fn still_gives_way(core: &Core, gave_way_at: Option<Duration>) -> bool {
    gave_way_at.is_none_or(|since| core.shard.env().now() < since + GIVING_WAY_MAX)
}

/// The error of a job that tries again later.
fn gives_way(cause: impl Into<String>) -> Error {
    Error::new(SqlState::OBJECT_IN_USE, cause)
}

/// Whether a job has given way to sessions.
pub fn has_given_way(error: &Error) -> bool {
    error.state() == SqlState::OBJECT_IN_USE
}

fn held_by(report: &PauseReport) -> Error {
    gives_way(format!("an open transaction, statement or cursor of process {} may use the table", report.holder))
}

/// The nodes that take part, and what they are asked.
#[derive(Clone)]
struct Round {
    core: Rc<Core>,
    nodes: Vec<NodeId>,
    request: PauseRequest,
}

impl Round {
    /// A node that is known to be unreachable takes no further part.
    fn ask(&mut self) -> Boxed<'_, Result<PauseReport>> {
        boxed(async move {
            let call = |_| calls::PauseSessions { request: Proto(self.request.clone()) };
            let replies = ask_nodes(&self.core, self.nodes.clone(), ANSWER_MAX, call).await;
            let (control, mut all) = (self.core.shard.control(), PauseReport::default());
            for (node, reply) in replies {
                match reply {
                    Some(Proto(report)) => all.add(report),
                    None if control.misses(node) => self.nodes.retain(|other| *other != node),
                    None => {
                        return Err(gives_way(format!("node {} does not answer", control.topology().name_of(node))));
                    }
                }
            }
            Ok(all)
        })
    }

    /// Sleeps before the next question of a wait.
    async fn sleep(&self, elapsed: Duration) -> Result<()> {
        self.core.shard.env().sleep((elapsed / 4).clamp(POLL_MIN, RENEWAL)).await;
        match self.core.stopping.get() {
            true => Err(Error::new(SqlState::ADMIN_SHUTDOWN, "the node is stopping")),
            false => Ok(()),
        }
    }
}

/// The first step is done: only short holders were found.
pub(super) struct Survey {
    round: Round,
    /// The second step takes at most so long.
    patience: Duration,
}

impl Survey {
    /// Before some positions leave a tablet. `None` if the move, which first gave way at that time, takes no pause any more.
    pub async fn of_move(
        core: &Rc<Core>,
        source: &Transactions,
        span: &Span,
        gave_way_at: Option<Duration>,
    ) -> Result<Option<Survey>> {
        if !Pause::is_needed_for_move(core, span.keyspace, gave_way_at) {
            return Ok(None);
        }
        let writers = source.writers_in(span).into_iter().map(|id| id.0).collect();
        let request = PauseRequest { keyspace: span.keyspace.0, writers, ..Default::default() };
        Survey::take(core, request, BYSTANDER_AGE).await.map(Some)
    }

    async fn take(core: &Rc<Core>, request: PauseRequest, hold_max: Duration) -> Result<Survey> {
        let (env, topology) = (core.shard.env(), core.shard.control().topology());
        let pauses = !core.shard.transactions().is_broken(Broken::SwitchesWithoutPause);
        let nodes = topology.members.iter().filter(|(_, it)| pauses && !it.is_lost).map(|(node, _)| *node).collect();
        let mut round = Round { core: core.clone(), nodes, request: PauseRequest { id: env.random_u64(), ..request } };
        let (began, mut longest) = (env.now(), Duration::ZERO);
        loop {
            let elapsed = env.now().saturating_sub(began);
            let report = round.ask().await?;
            let held = Duration::from_micros(report.held_micros);
            longest = longest.max(held);
            if held > hold_max {
                return Err(held_by(&report));
            }
            if held <= elapsed {
                return Ok(Survey { round, patience: (2 * longest + PATIENCE_MIN).min(hold_max) });
            }
            round.sleep(elapsed).await?;
        }
    }

    /// The second step.
    pub async fn pause(self) -> Result<Pause> {
        let Survey { mut round, patience } = self;
        let env = round.core.shard.env().clone();
        // Many moves in a row would otherwise keep the sessions waiting all the time.
        match Duration::from_micros(round.ask().await?.rest_micros) {
            Duration::ZERO => {}
            rest if rest <= REST_MAX => env.sleep(rest).await,
            _ => return Err(gives_way("sessions have just waited for a switch")),
        }
        let waited = Rc::<Cell<Duration>>::default();
        let _renewal = env.spawn(TaskClass::Query, renew(round.clone(), waited.clone()));
        let mut pause = Pause { round: round.clone(), bystanders: Vec::new(), waited, patience, _renewal };
        round.request.begins = true;
        let began = env.now();
        loop {
            let (report, elapsed) = (round.ask().await?, env.now().saturating_sub(began));
            if report.holder == 0 {
                (pause.bystanders, pause.patience) = (report.bystanders, elapsed);
                return Ok(pause);
            }
            if elapsed >= patience {
                return Err(held_by(&report));
            }
            round.sleep(elapsed).await?;
        }
    }
}

/// Extends the leases of a pause, and finds out how long sessions have waited.
async fn renew(mut round: Round, waited: Rc<Cell<Duration>>) {
    while waited.get() < WAIT_MAX {
        round.core.shard.env().sleep(RENEWAL).await;
        // A node that does not answer may have sessions that wait.
        waited.set(round.ask().await.map_or(waited.get() + RENEWAL, |it| Duration::from_micros(it.waited_micros)));
    }
}

/// No READ COMMITTED session uses the tables until it is dropped.
pub struct Pause {
    round: Round,
    bystanders: Vec<u64>,
    waited: Rc<Cell<Duration>>,
    /// How long sessions may wait until a conversion has its locks.
    patience: Duration,
    _renewal: Task<()>,
}

impl Pause {
    /// Whether a job pauses the sessions before it locks a table.
    pub fn is_needed(core: &Core, table: TableId, purpose: Purpose) -> bool {
        let is_auto = core.shard.catalog().table(table).is_some_and(|table| table.is_auto);
        match purpose {
            Purpose::Placement => true,
            Purpose::Replication { gave_way_at } => is_auto || still_gives_way(core, gave_way_at),
            // A client's REINDEX would wait for transactions that have not used the table, maybe for the client's own.
            Purpose::Rebuild { is_automatic } => is_auto && is_automatic,
            // Until it commits, queries may miss rows.
            Purpose::Withdrawal => false,
        }
    }

    fn is_needed_for_move(core: &Core, keyspace: KeyspaceId, gave_way_at: Option<Duration>) -> bool {
        let catalog = core.shard.catalog();
        still_gives_way(core, gave_way_at)
            || catalog.keyspace(keyspace).is_some_and(|it| it.is_auto())
            || tables_in(&catalog, keyspace).any(|table| table.is_auto)
    }

    /// Runs [`Pause::of_table`] for a job without a session, if it needs a pause.
    pub async fn if_needed(core: &Rc<Core>, table: TableId, purpose: Purpose) -> Result<Option<Pause>> {
        match Pause::is_needed(core, table, purpose) {
            true => boxed(Pause::of_table(core, table, None)).await.map(Some),
            false => Ok(None),
        }
    }

    /// Before a conversion locks a table. The caller must hold no lock: a holder might wait for it, unseen by the search for deadlocks.
    /// `session` is as for [`await_table_writers`].
    pub async fn of_table(core: &Rc<Core>, table: TableId, session: Option<(TransactionId, i32)>) -> Result<Pause> {
        let (env, request) = (core.shard.env(), PauseRequest { table: table.0, ..Default::default() });
        let began = env.now();
        // The lock will wait for the writers of other isolation levels, and the paused sessions with it.
        let ended = env.timeout(WRITERS_WAIT_MAX, boxed(await_table_writers(core.shard.kv(), table, session))).await;
        ended.ok_or_else(in_use)??;
        let for_locks = (LOCK_PATIENCE_MIN + 4 * env.now().saturating_sub(began)).min(CONVERSION_HOLD_MAX);
        let mut pause = Survey::take(core, request, CONVERSION_HOLD_MAX).await?.pause().await?;
        pause.patience += for_locks;
        Ok(pause)
    }

    /// Resolves when sessions have waited too long for a conversion to get its locks.
    pub async fn overdue(&self) -> Error {
        while self.waited.get() <= self.patience {
            self.round.core.shard.env().sleep(RENEWAL).await;
        }
        in_use()
    }

    /// Gives way if a transaction that was taken for a bystander has meanwhile become one of these writers, which are in ascending order.
    pub(super) fn check_bystanders(&self, writers: &[TransactionId]) -> Result<()> {
        match self.bystanders.iter().any(|id| writers.binary_search(&TransactionId(*id)).is_ok()) {
            true => Err(in_use()),
            false => Ok(()),
        }
    }
}

fn in_use() -> Error {
    gives_way("an open transaction uses the table or the catalog")
}

impl Drop for Pause {
    fn drop(&mut self) {
        let (shard, mut round) = (&self.round.core.shard, self.round.clone());
        round.request.ends_at = shard.sequencer().now().0.max(1);
        // Where this does not arrive, the lease lapses.
        shard.env().spawn(TaskClass::Query, async move { drop(round.ask().await) }).detach();
    }
}
