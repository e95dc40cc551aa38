//! The sender's side of a snapshot: a leader helps a replica whose next entries are no longer in the log.
//!
//! It has an image made of its tree, at the index that it has applied then, and sends the files that are missing there,
//! piece after piece; the next one goes when the last was answered, so little is in memory. What comes behind that index
//! stays in the leader's log meanwhile, within bounds. When all has arrived the group says so to its member; if anything
//! fails, all is tried again, and tables that have arrived are not sent again.
//!
//! So many may be under way on a core ([`SNAPSHOTS_PER_CORE_MAX`]), and together they keep to a rate.

use super::{
    Replica, Replicas,
    part::{self, Part},
};
use crate::{
    base::{
        limits::{SNAPSHOT_PIECE_BYTES, SNAPSHOTS_PER_CORE_MAX},
        sqlstate::SqlState,
    },
    cluster::JobId,
    env::{Env, TaskClass, signal::Signal},
    error::{Error, Result},
    replication::raft::{ReplicaId, RoleName, Snapshot, Term},
    storage::lsm::{Image, Imaging, Lsm},
    tablet::transfers::{Meter, Transfers},
};
use bytes::Bytes;
use std::{cell::Cell, rc::Rc, time::Duration};

/// How long to wait after a failure.
const AGAIN: Duration = Duration::from_secs(1);

/// What all snapshots that a core sends share.
#[derive(Default)]
pub struct Sending {
    under_way: Cell<usize>,
    over: Signal,
    /// When the next piece may go.
    next: Cell<Duration>,
    transfers: Transfers,
}

/// A place among those that are sent.
pub(super) struct Turn<'a>(&'a Sending);

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.0.under_way.set(self.0.under_way.get() - 1);
        self.0.over.set();
    }
}

impl Sending {
    pub(super) async fn turn(&self) -> Turn<'_> {
        while self.under_way.get() >= SNAPSHOTS_PER_CORE_MAX {
            self.over.wait().await;
        }
        self.under_way.set(self.under_way.get() + 1);
        Turn(self)
    }

    /// Waits until so many bytes may go, at `rate` bytes a second.
    async fn pace(&self, env: &Env, bytes: usize, rate: u64) {
        let (now, begin) = (env.now(), self.next.get().max(env.now()));
        self.next.set(begin + Duration::from_secs_f64(bytes as f64 / rate.max(1) as f64));
        if begin > now {
            env.sleep(begin - now).await;
        }
    }
}

/// A snapshot on its way.
pub(super) struct Transfer<'a> {
    pub replicas: &'a Replicas,
    pub replica: &'a Rc<Replica>,
    pub to: ReplicaId,
    pub handle: u64,
    /// It is sent as long as this replica leads in it.
    pub term: Term,
}

impl Replicas {
    /// The copies that the core makes for jobs.
    pub fn transfers(&self) -> &Transfers {
        &self.0.sending.transfers
    }

    /// Waits until so many bytes may leave this core for other nodes, whatever they are.
    pub async fn pace(&self, bytes: usize) {
        let set = self.0.link.borrow().as_ref().and_then(|link| link.transfer_bytes_per_second_max());
        if let Some(rate) = set.or(self.0.options.transfer_bytes_per_second_max) {
            self.0.sending.pace(&self.0.common.env, bytes, rate).await;
        }
    }

    /// Has a replica brought up to date that the log cannot help any more.
    pub(super) fn send_snapshot(&self, replica: &Rc<Replica>, to: ReplicaId) {
        let (replicas, replica) = (self.clone(), replica.clone());
        let sending = async move {
            let must_wait = || {
                let is_full = replicas.is_disk_full(to.node) || replicas.disk_failure().is_some();
                is_full || replicas.is_paused_for(replica.tablet, to.node)
            };
            while must_wait() && replicas.0.keeps(&replica) && led_term(&replica).is_some() {
                replicas.0.common.env.sleep(AGAIN).await;
            }
            let turn = replicas.0.sending.turn().await;
            let sent = replicas.try_send(&replica, to).await;
            drop(turn);
            if let Err(error) = &sent {
                tracing::warn!(tablet = %replica.tablet, to = replicas.name_of(to.node), %error, "a snapshot did not arrive");
                replicas.0.common.env.sleep(AGAIN).await;
            }
            replica.group.borrow_mut().snapshot_done(to, sent.is_ok());
            replicas.push(&replica);
        };
        self.0.common.env.spawn(TaskClass::Background, sending).detach();
    }

    async fn try_send(&self, replica: &Rc<Replica>, to: ReplicaId) -> Result<()> {
        let handle = self.0.common.env.random_u64();
        let Some((term, imaging, snapshot)) = begin(replica, to, handle)? else { return Ok(()) };
        let lsm = replica.lsm().ok_or_else(over)?;
        tracing::info!(tablet = %replica.tablet, to = self.name_of(to.node), index = snapshot.id.index.0, "sending a snapshot");
        Transfer { replicas: self, replica, to, handle, term }.send_image(&lsm, &imaging).await?;
        replica.group.borrow_mut().send_snapshot(to, snapshot);
        Ok(())
    }
}

/// The image and its description, of one moment. `None`: nobody needs them any more.
///
/// Who was elected and does not serve yet helps, too: its first own entry may need the very replica that is to be helped.
fn begin(replica: &Replica, to: ReplicaId, handle: u64) -> Result<Option<(Term, Imaging, Snapshot)>> {
    let term = led_term(replica).ok_or_else(over)?;
    let Some(snapshot) = replica.group.borrow_mut().describe_snapshot(to, handle) else { return Ok(None) };
    let (applied, imaging) = replica.image().ok_or_else(over)?;
    assert_eq!(applied, snapshot.id.index, "the group and its state have come equally far");
    Ok(Some((term, imaging, snapshot)))
}

/// The term in which the group has elected this replica.
pub(super) fn led_term(replica: &Replica) -> Option<Term> {
    let status = replica.group.borrow().status();
    (status.role == RoleName::Leader).then_some(status.term)
}

fn over() -> Error {
    Error::internal("the replica leads no more")
}

impl Transfer<'_> {
    /// Sends the files that the receiver lacks, and has it open them as a tree.
    pub async fn send_image(&self, lsm: &Lsm, imaging: &Imaging) -> Result<()> {
        let image = lsm.imaged(imaging).await?;
        let missing = self.send_manifest(image.manifest().into()).await?;
        let missing = part::decode_missing(&missing)?;
        let total: u64 = missing.iter().filter_map(|number| image.file_bytes(*number)).sum();
        let job = JobId::Replica(self.replica.tablet, super::placed_incarnation(self.to.incarnation));
        let meter = self.replicas.transfers().begin(&self.replicas.0.common.env, job, Some(total));
        for number in missing {
            if let Err(error) = self.send_table(&image, number, &meter).await {
                // Only the receiver checks the blocks, and the damage may be here.
                if error.state() == SqlState::DATA_CORRUPTED {
                    lsm.verify(number, async |_: u64| Ok(())).await?;
                }
                return Err(error);
            }
        }
        self.ask(part::END, 0, 0, Bytes::new()).await.map(drop)
    }

    async fn send_manifest(&self, manifest: Bytes) -> Result<Bytes> {
        let (mut offset, mut missing) = (0, Bytes::new());
        while offset < manifest.len() {
            let end = manifest.len().min(offset + SNAPSHOT_PIECE_BYTES);
            let piece = manifest.slice(offset..end);
            missing = self.ask(part::MANIFEST, manifest.len() as u64, offset as u64, piece).await?;
            offset = end;
        }
        Ok(missing)
    }

    async fn send_table(&self, image: &Image, number: u64, meter: &Meter) -> Result<()> {
        let length = image.file_bytes(number).ok_or_else(|| Error::internal("a table is missed that is none"))?;
        let mut offset = 0;
        while offset < length {
            let piece = image.read(number, offset, (length - offset).min(SNAPSHOT_PIECE_BYTES as u64) as usize).await?;
            self.ask(number, length, offset, Bytes::copy_from_slice(&piece)).await?;
            offset += piece.len() as u64;
            meter.add(piece.len());
        }
        Ok(())
    }

    async fn ask(&self, file: u64, length: u64, offset: u64, bytes: Bytes) -> Result<Bytes> {
        let Replicas(inner) = self.replicas;
        self.replicas.pace(bytes.len()).await;
        if led_term(self.replica) != Some(self.term) || !inner.keeps(self.replica) {
            return Err(over());
        }
        let link = inner.link.borrow().clone().ok_or_else(over)?;
        let (tablet, to) = (self.replica.tablet, self.to);
        let part = Part { tablet, to, handle: self.handle, file, length, offset, bytes };
        let core = link.core_of(to, tablet).ok_or_else(over)?;
        link.ask(to.node, core, part.encode()).await
    }
}
