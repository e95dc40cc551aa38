//! The rows of one core, and the shard-local calls on them.

use super::{
    Running, failure,
    store::{self, Store, decode, encode},
};
use crate::{
    keys::{Chooser, RowSource},
    operation::{Answer, Failure, Operation, Row},
    workload::{Plan, Workload},
};
use distdb::{base::ids::ShardId, env::Env, shard::Shard};
use std::{
    cell::{Cell, RefCell},
    sync::Arc,
};

/// A core that can run clients.
pub struct Core {
    running: Running,
    plan: Arc<Plan>,
    id: ShardId,
    rows: Vec<u64>,
}

/// What the clients of one core share.
pub struct Session {
    shard: Shard,
    id: ShardId,
    store: Store,
    plan: Arc<Plan>,
    chooser: Chooser,
    /// The rows to choose from, in ascending order.
    rows: RefCell<Vec<u64>>,
    /// The core has used all of its new row numbers below this one.
    next_new: Cell<u64>,
}

/// The cores that own rows; none if one of them has too few for a batch.
pub(super) fn cores(running: &Running, plan: &Arc<Plan>) -> Vec<Core> {
    let core = |id| Core { running: running.clone(), plan: plan.clone(), id: ShardId(id), rows: Vec::new() };
    let mut cores: Vec<Core> = (0..running.node.shards()).map(core).collect();
    if !plan.only_adds() {
        plan.own.clone().for_each(|id| cores[usize::from(running.store.owner_of(id).0)].rows.push(id));
        cores.retain(|core| !core.rows.is_empty());
        if cores.iter().any(|core| core.rows.len() < plan.batch as usize) {
            return Vec::new();
        }
    }
    cores.retain(|core| running.store.has_buckets(core.id));
    cores
}

impl Core {
    /// Runs `work` on the core, and blocks until it ends.
    pub fn run<F>(self, work: impl FnOnce(Session) -> F + Send + 'static) -> Result<(), Failure>
    where
        F: Future<Output = Result<(), Failure>> + 'static,
    {
        let Core { running: Running { node, store }, plan, id, rows } = self;
        let (chooser, next_new) = (Chooser::new(plan.distribution, rows.len() as u64), plan.additions().start.into());
        let ran = node.run_on(id, move |core| {
            work(Session { shard: core.shard().clone(), id, store, plan, chooser, rows: rows.into(), next_new })
        });
        ran.map_err(failure)?
    }
}

impl RowSource for Session {
    fn chooser(&self) -> &Chooser {
        &self.chooser
    }

    fn choices(&self) -> u64 {
        self.rows.borrow().len() as u64
    }

    fn id_of_choice(&self, choice: u64) -> u64 {
        self.rows.borrow()[choice as usize]
    }

    fn new_id(&self) -> u64 {
        let mut id = self.next_new.get();
        while self.store.owner_of(id) != self.id {
            id += 1;
        }
        self.next_new.set(id + 1);
        if self.plan.workload == Workload::YcsbD {
            self.rows.borrow_mut().push(id);
        }
        id
    }
}

impl Session {
    pub fn env(&self) -> &Env {
        self.shard.env()
    }

    pub async fn execute(&self, operation: &Operation) -> Result<Answer, Failure> {
        match *operation {
            Operation::Read { id } => self.get(id).await.map(Answer::Row),
            // Boxed, so that a read does not pay for moving the larger future.
            _ => Box::pin(self.execute_other(operation)).await,
        }
    }

    async fn execute_other(&self, operation: &Operation) -> Result<Answer, Failure> {
        match *operation {
            Operation::Insert { id } => self.put(id, 0).await,
            Operation::Update { id, version } => self.put(id, version).await,
            Operation::ReadUpdate { id, version } => {
                let row = self.get(id).await?;
                self.put(id, version).await.map(|_| Answer::Row(row))
            }
            Operation::ReadBatch { ref ids } => {
                let rows = futures_util::future::try_join_all(ids.iter().map(|id| self.get(*id))).await?;
                Ok(Answer::Rows(rows.into_iter().flatten().collect()))
            }
            Operation::WriteBatch { ref ids, version } => {
                let rows = Vec::from_iter(ids.iter().map(|id| (*id, encode(&self.plan, *id, version))));
                store::write(&self.shard, &rows).await.map(|()| Answer::Written(ids.len() as u64)).map_err(failure)
            }
            _ => self.store.session(&self.plan).execute(operation).await,
        }
    }

    async fn get(&self, id: u64) -> Result<Option<Row>, Failure> {
        let found = self.shard.local_get_with(&id.to_be_bytes(), |value| decode(id, value)).await;
        found.and_then(Option::transpose).map_err(failure)
    }

    async fn put(&self, id: u64, version: u64) -> Result<Answer, Failure> {
        let value = encode(&self.plan, id, version);
        self.shard.local_put(&id.to_be_bytes(), &value).await.map(|()| Answer::Written(1)).map_err(failure)
    }
}
