//! The files of all cores as they are at one moment, kept in place for somebody who copies them.
//!
//! Every core halts its log. When all have, each notes where its log ends and which tables its tree is made of, and goes on:
//! that takes about as long as a write to the disk. The files then stay for as long as the one who copies says so now and
//! then.

use super::LogRange;
use super::{logical::Exports, origin::Claim};
use crate::{
    base::{ids::ShardId, sqlstate::SqlState},
    config::NodeConfig,
    env::{
        self, TaskClass,
        queue::{self, Receiver, Sender},
    },
    error::{Error, Result},
    observe::metrics::Registry,
    rpc::calls::{self, NodeLocal},
    shard::Shard,
    storage::log::Piece,
    tablet::backup::{HeldFiles, HoldReport},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::{cell::RefCell, collections::BTreeMap, path::PathBuf, rc::Rc, time::Duration};

/// How long files are kept for one who says nothing.
const KEPT_FOR: Duration = Duration::from_secs(60);
/// How long memtables may take to be written out before; what has not been is in the log.
const FLUSH_MAX: Duration = Duration::from_secs(15);
/// How long acknowledgements may wait for all cores to halt.
const HALT_MAX: Duration = Duration::from_secs(2);
/// Those who copy at the same time.
const HOLDS_MAX: usize = 4;

/// What one who copies is told.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Moment {
    pub hold: String,
    pub node_id: String,
    pub taken_at: u64,
    pub cores: Vec<Core>,
    /// Of the node's data folder. Nodes of format 1 do not send it.
    #[serde(default = "first_format")]
    pub format: u32,
    /// Nodes up to release 0.4 do not send it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<Claim>,
}

fn first_format() -> u32 {
    1
}

/// The files of a core.
#[derive(Debug, Serialize, Deserialize)]
pub struct Core {
    /// The folder of its tree.
    pub tree: PathBuf,
    /// As [`crate::storage::lsm::Image::manifest`] gives it, in base64.
    pub manifest: String,
    pub log: LogRange,
    pub pieces: Vec<PieceOfLog>,
}

/// See [`Piece`].
#[derive(Debug, Serialize, Deserialize)]
pub struct PieceOfLog {
    pub path: PathBuf,
    pub file_bytes: u64,
    pub used_bytes: u64,
}

/// Everybody who copies now.
#[derive(Clone)]
pub struct Holds(Rc<Inner>, Exports);

struct Inner {
    node_id: String,
    holds: RefCell<BTreeMap<String, Hold>>,
}

struct Hold {
    /// In the time of the core.
    until: Duration,
    /// Each core lets go when its end is dropped.
    _cores: Vec<Sender<()>>,
}

impl Holds {
    /// Nobody yet.
    pub fn new(config: &NodeConfig) -> Holds {
        Holds(Rc::new(Inner { node_id: config.node_id.clone(), holds: RefCell::default() }), Exports::default())
    }

    /// Has complete logical backups show in these metrics.
    pub fn with_metrics(mut self, registry: &Registry) -> Holds {
        self.1.registry = Some(registry.clone());
        self
    }

    /// Has the backups of a single node record this number of its data directory.
    pub fn of_directory(mut self, number: u64) -> Holds {
        self.1.directory = number;
        self
    }

    /// Those who read a logical backup.
    pub fn exports(&self) -> &Exports {
        &self.1
    }

    /// Holds the files as they are now, and says which.
    pub async fn begin(&self, shard: &Shard) -> Result<Value> {
        self.check(shard)?;
        for tablet in shard.control().topology().local_tablets() {
            let flush = shard.router().call(tablet, calls::Flush);
            if let Some(flushed) = shard.env().timeout(FLUSH_MAX, flush).await {
                flushed?;
            }
        }
        let (cores, orders) = at_once(shard, shard.router().cores()).await?;
        let source = self.1.claim(shard).await?;
        let hold = format!("{:016x}", shard.env().random_u64());
        let taken_at = u64::try_from(shard.env().wall_micros() / 1_000_000).unwrap_or(0);
        let until = shard.env().now() + KEPT_FOR;
        self.0.holds.borrow_mut().insert(hold.clone(), Hold { until, _cores: orders });
        let (holds, env, name) = (self.clone(), shard.env().clone(), hold.clone());
        let expire = async move {
            while let Some(left) = holds.until(&name).and_then(|until| until.checked_sub(env.now())) {
                env.sleep(left + Duration::from_millis(1)).await;
            }
            if holds.0.holds.borrow_mut().remove(&name).is_some() {
                tracing::warn!("a backup made no progress for a minute: its files are released");
            }
        };
        shard.env().spawn(TaskClass::Background, expire).detach();
        let node_id = self.0.node_id.clone();
        let moment = Moment { hold, node_id, taken_at, cores, format: crate::node::folder::FORMAT, source };
        serde_json::to_value(moment).map_err(|cause| Error::internal("a path is not valid UTF-8").with_cause(cause))
    }

    fn check(&self, shard: &Shard) -> Result<()> {
        if shard.control().topology().is_replicated() {
            let error = Error::unsupported("a copy of the files of a cluster's node");
            return Err(error.with_detail("One node's files are not a consistent copy of the cluster.").with_hint(
                "Run `distdb backup` of the version that the node runs, which backs up the whole cluster.",
            ));
        }
        if self.0.holds.borrow().len() >= HOLDS_MAX {
            let error = Error::new(SqlState::INSUFFICIENT_RESOURCES, "too many backups of this node are running");
            return Err(error.with_hint("Wait for one to end. An interrupted backup counts for a minute."));
        }
        Ok(())
    }

    fn until(&self, hold: &str) -> Option<Duration> {
        self.0.holds.borrow().get(hold).map(|hold| hold.until)
    }

    /// Keeps the files for longer.
    pub fn keep(&self, shard: &Shard, hold: &str) -> Result<Value> {
        match self.0.holds.borrow_mut().get_mut(hold) {
            Some(hold) => hold.until = shard.env().now() + KEPT_FOR,
            None => return Err(gone()),
        }
        Ok(json!({}))
    }

    /// Lets the files go.
    pub fn release(&self, hold: &str) -> Result<Value> {
        self.0.holds.borrow_mut().remove(hold).map(|_| json!({})).ok_or_else(gone)
    }
}

fn gone() -> Error {
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, "the node no longer holds its files for this backup")
        .with_hint(
            "The node restarted, or the backup stalled for a minute. Run it again: files already copied are reused.",
        )
}

/// Has cores note what they have at one moment. They keep it until the senders are dropped.
pub async fn at_once(shard: &Shard, cores: impl Iterator<Item = ShardId>) -> Result<(Vec<Core>, Vec<Sender<()>>)> {
    let (mut orders, mut reports) = (Vec::new(), Vec::new());
    for core in cores {
        let (order, ordered) = queue::bounded(1);
        let (report, reported) = queue::bounded(2);
        shard
            .router()
            .call_core(core, calls::HoldFiles { orders: NodeLocal(ordered), reports: NodeLocal(report) })
            .await?;
        orders.push(order);
        reports.push(reported);
    }
    let lost = || Error::internal("a core has stopped while its files were asked for");
    let halted = async {
        for reported in &mut reports {
            match next(reported).await {
                Some(HoldReport::Halted) => {}
                _ => return Err(lost()),
            }
        }
        Ok(())
    };
    shard.env().timeout(HALT_MAX, halted).await.ok_or_else(|| {
        let error = Error::new(SqlState::LOCK_NOT_AVAILABLE, "the logs of all cores could not be halted at once");
        error.with_hint("The disk is very busy. Try again later.")
    })??;
    for order in &orders {
        order.send(()).await.map_err(|_| lost())?;
    }
    let mut cores = Vec::new();
    for reported in &mut reports {
        match next(reported).await {
            Some(HoldReport::Held(files)) => cores.push(files?.into()),
            _ => return Err(lost()),
        }
    }
    Ok((cores, orders))
}

impl From<HeldFiles> for Core {
    fn from(files: HeldFiles) -> Core {
        Core {
            tree: env::folder::absolute(&files.tree),
            manifest: STANDARD.encode(files.manifest),
            log: LogRange { from: files.log.start.0, end: files.log.end.0 },
            pieces: files.pieces.into_iter().map(PieceOfLog::from).collect(),
        }
    }
}

impl From<Piece> for PieceOfLog {
    fn from(piece: Piece) -> PieceOfLog {
        PieceOfLog {
            path: env::folder::absolute(&piece.path),
            file_bytes: piece.file_bytes,
            used_bytes: piece.used_bytes,
        }
    }
}

/// The next message; `None` when nobody sends any more. Each waits for an answer before the next.
async fn next<T: Send>(receiver: &mut Receiver<T>) -> Option<T> {
    let mut messages = Vec::new();
    receiver.recv_many(&mut messages).await;
    messages.pop()
}
