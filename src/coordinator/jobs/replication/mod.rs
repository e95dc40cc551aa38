//! Changes the replication or partitioning of a table while it is read and written.
//!
//! 1. The job gives the table's replacement (`catalog/replacement.rs`) a new storage, which shuts out all earlier attempts.
//! 2. It copies the rows, and then what has changed meanwhile, until that is little (`copy.rs`).
//! 3. It stops the writers, copies the last changes, and commits the new definition (`switch.rs`).
//!
//! The job waits out unreachable tablets and changes of Raft leaders, and goes on where it was. After a restart of its node it resumes
//! at a checkpoint in the catalog. If that node stays away, the leader of the system tablet takes the job over.

mod copy;
pub mod definition;
mod source;
mod switch;
mod target;

use super::{
    POLL, RETRY, change_catalog,
    pause::{Purpose, has_given_way},
    running,
};
use crate::{
    base::{
        boxed::boxed,
        ids::{NodeId, Seat, ShardId, TableId},
        sqlstate::SqlState,
    },
    catalog::{
        Catalog,
        replacement::{self, ReplicationChange},
    },
    coordinator::state::shared::Core,
    env::TaskClass,
    error::{Error, Result},
};
use copy::TableCopy;
use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    rc::{Rc, Weak},
    time::Duration,
};

/// How long a job's node may be unreachable before another takes the job.
const TAKEOVER_AFTER: Duration = Duration::from_secs(10);
/// How long a job fails before the catalog shows the reason, and the least time between two such commits.
const REPORT_AFTER: Duration = Duration::from_secs(3);

/// Starts a task for each job of this node, and takes over those of lost nodes.
pub(super) async fn run(weak: Weak<Core>) {
    let (started, mut away_since) = (Rc::new(RefCell::new(BTreeSet::new())), BTreeMap::new());
    while let Some(core) = running(&weak) {
        let (env, router) = (core.shard.env().clone(), core.shard.router());
        let jobs =
            Vec::from_iter(replacement::pending(&core.shard.catalog()).map(|it| (it.hidden.id, it.change.runner)));
        away_since.retain(|job, _| jobs.contains(job));
        for (id, runner) in jobs {
            if runner == router.node() && router.core() == ShardId(0) && started.borrow_mut().insert(id) {
                let (weak, started) = (weak.clone(), started.clone());
                let job = async move {
                    boxed(Job { id, copy: None, given_up: None, failing_since: None, gave_way_at: None }.run(weak))
                        .await;
                    started.borrow_mut().remove(&id);
                };
                env.spawn(TaskClass::Background, job).detach();
            }
            if !may_take_over(&core, runner) {
                away_since.remove(&(id, runner));
            } else if env.now() >= *away_since.entry((id, runner)).or_insert(env.now()) + TAKEOVER_AFTER {
                boxed(edit(&core, id, |change| change.runner = router.node())).await;
            }
        }
        drop(core);
        env.sleep(POLL).await;
    }
}

fn may_take_over(core: &Core, runner: NodeId) -> bool {
    let (router, topology) = (core.shard.router(), core.shard.control().topology());
    runner != router.node()
        && core.shard.tablets().peek(topology.system_tablet()).is_some()
        && !(topology.members.contains_key(&runner) && router.is_reachable(Seat { node: runner, core: ShardId(0) }))
}

/// The callers notice a failure by the catalog, and try again.
async fn edit(core: &Rc<Core>, id: TableId, edit: impl FnOnce(&mut ReplicationChange)) {
    let change = |catalog: &mut Catalog| {
        replacement::edit(catalog, id, edit);
        Ok(())
    };
    if let Err(error) = change_catalog(core, change).await {
        tracing::debug!(%error, "the state of a change of replication was not recorded");
    }
}

/// Whether the definition, a row or the lack of space rules the change out, so that waiting would not help.
fn is_refusal(error: &Error) -> bool {
    let states = [SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, SqlState::OUT_OF_MEMORY, SqlState::DISK_FULL];
    states.contains(&error.state()) || matches!(&error.state().as_str()[..2], "0A" | "22" | "23" | "2B" | "42" | "54")
}

/// One job, on the node that runs it.
struct Job {
    /// That of the replacement.
    id: TableId,
    copy: Option<TableCopy>,
    /// The version of the replacement in which a copy could not go on, so that its checkpoint is of no use.
    given_up: Option<u32>,
    /// When the first failed step began, or the job last reported why.
    failing_since: Option<Duration>,
    /// When a switch first gave way to sessions.
    gave_way_at: Option<Duration>,
}

impl Job {
    /// Its state in a catalog; `None` once it has ended or belongs to another node.
    fn state(&self, core: &Core, catalog: &Catalog) -> Option<ReplicationChange> {
        let found = replacement::pending(catalog).find(|it| it.hidden.id == self.id)?;
        (found.change.runner == core.shard.router().node()).then(|| found.change.clone())
    }

    async fn run(mut self, weak: Weak<Core>) {
        while let Some(core) = running(&weak).filter(|core| self.state(core, &core.shard.catalog()).is_some()) {
            let began = core.shard.env().now();
            let failure = boxed(self.step(&core)).await.err();
            self.failing_since = failure.as_ref().map(|_| self.failing_since.unwrap_or(began));
            boxed(self.report(&core, failure.as_ref())).await;
            let env = core.shard.env().clone();
            drop(core);
            if failure.is_some() {
                // It varies, so that two jobs that collide do not do so for ever.
                env.sleep(RETRY / 100 * (25 + (env.random_u64() % 100) as u32)).await;
            }
        }
    }

    /// One round of the copy, and the switch if that is due.
    async fn step(&mut self, core: &Rc<Core>) -> Result<()> {
        core.shard.control().refresh_catalog().await?;
        if let Some(ended) = self.copy.take_if(|copy| !copy.may_go_on(core)) {
            self.given_up = Some(ended.target.hidden.version);
        }
        let copy = match self.copy.take().filter(|copy| copy.target.has_stamps()) {
            Some(copy) => copy,
            None => boxed(TableCopy::begin(core, self.id, self.given_up)).await?,
        };
        let copy = self.copy.insert(copy);
        if !boxed(copy.round(core)).await? {
            return Ok(());
        }
        let (env, target) = (core.shard.env(), &copy.target);
        let repartitions = target.hidden.replaces.as_ref().is_some_and(|change| change.repartitions);
        let purpose =
            if repartitions { Purpose::Placement } else { Purpose::Replication { gave_way_at: self.gave_way_at } };
        let switched = boxed(switch::run(core, copy, purpose)).await;
        if switched.as_ref().is_err_and(has_given_way) {
            self.gave_way_at.get_or_insert(env.now());
        }
        switched
    }

    /// Records a refusal, or what the job waits for.
    async fn report(&mut self, core: &Rc<Core>, failure: Option<&Error>) {
        let Some(state) = self.state(core, &core.shard.catalog()).filter(|_| !core.stopping.get()) else { return };
        if let Some(error) = failure.filter(|error| is_refusal(error)) {
            self.copy = None;
            let refuse = |catalog: &mut Catalog| {
                self.state(core, catalog).ok_or_else(copy::outdated)?;
                replacement::refuse(catalog, self.id, error);
                Ok(())
            };
            if change_catalog(core, refuse).await.is_ok() {
                tracing::warn!(table = %state.table, %error, "a table keeps its replication options");
            }
            return;
        }
        let (now, obstacle) = (core.shard.env().now(), failure.map(|error| error.message().to_owned()));
        tracing::debug!(table = %state.table, ?obstacle, "a change of replication is not complete yet");
        if obstacle != state.obstacle && self.failing_since.is_none_or(|since| now >= since + REPORT_AFTER) {
            edit(core, self.id, |change| change.obstacle = obstacle).await;
            self.failing_since = failure.map(|_| core.shard.env().now());
        }
    }
}
