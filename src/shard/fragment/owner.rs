//! The state that all fragments of a core share.

use super::{exchange::Exchanges, producer::Producers, row_change::KnownChanges, scratch::Scratch, stream::Stream};
use crate::{
    base::{
        batch::Batch,
        ids::{ShardId, TabletId},
        limits,
    },
    catalog::Catalog,
    env::Env,
    error::Result,
    rpc::{
        Handling, Response, Router, Summary,
        calls::{self, FragmentCall, FragmentReply},
        peer::Peer,
        slots::Slots,
    },
    tablet::Tablet,
};
use std::{
    cell::{Cell, RefCell},
    ops::Deref,
    rc::Rc,
    sync::Arc,
};

/// Runs fragments on this core, and reads those that it has started elsewhere. Cheap to clone.
#[derive(Clone)]
pub struct Fragments(pub(super) Rc<Inner>);

pub(super) struct Inner {
    router: Router,
    scratch: Scratch,
    /// By core: the fragments that run there for a reader here.
    streams: Vec<Slots<Stream>>,
    /// The fragments that run here for other cores.
    pub producers: RefCell<Producers>,
    /// Names the next fragment on another core.
    pub next_serial: Cell<u64>,
    pub started: Cell<u64>,
    exchanges: Exchanges,
    changes: KnownChanges,
}

/// A tablet, with the core's resources that a fragment on it needs.
#[derive(Clone)]
pub(super) struct TabletContext {
    pub fragments: Fragments,
    tablet: Tablet,
}

impl Deref for TabletContext {
    type Target = Tablet;

    fn deref(&self) -> &Tablet {
        &self.tablet
    }
}

/// The mailbox of another core, with this core's streams from it.
#[derive(Clone, Copy)]
pub(super) struct StreamPeer<'a> {
    pub mailbox: &'a Peer,
    pub streams: &'a Slots<Stream>,
}

impl Fragments {
    /// No fragments yet.
    pub fn new(router: Router, scratch: Scratch) -> Fragments {
        let streams = router.cores().map(|_| Slots::new(limits::FRAGMENTS_PER_PEER_MAX)).collect();
        let (producers, next_serial, started, exchanges, changes) = Default::default();
        Fragments(Rc::new(Inner { router, scratch, streams, producers, next_serial, started, exchanges, changes }))
    }

    /// Starts a fragment call at a tablet that is led here.
    pub fn handle(&self, tablet: Tablet, call: FragmentCall) -> Handling<Response> {
        let tablet = TabletContext { fragments: self.clone(), tablet };
        match call {
            FragmentCall::ChangeByProgram(call) => {
                self.0.changes.change(tablet.tablet, call).unwrap_or_else(|error| Handling::Done(Err(error)))
            }
            FragmentCall::ChangeBatch(call) => super::batch::start(self.router().tablets(), &self.0.changes, call),
            FragmentCall::CommitByProgram(call) => {
                self.0.changes.commit(tablet.tablet, call).unwrap_or_else(|error| Handling::Done(Err(error)))
            }
            FragmentCall::ClaimRow(call) => {
                self.0.changes.claim(tablet.tablet, call).unwrap_or_else(|error| Handling::Done(Err(error)))
            }
            FragmentCall::ValidateReads(call) => {
                let validating = async move {
                    tablet.read_barrier().await?;
                    tablet.reread(&call.reads, call.from, call.to).await
                };
                Handling::pending(validating, |same| Response::Fragment(FragmentReply::ValidateReads(same)))
            }
            FragmentCall::ValidateCommit(call) => {
                let validating = super::validate::validate(tablet, call, false);
                Handling::pending(validating, |same| Response::Fragment(FragmentReply::ValidateCommit(same)))
            }
            FragmentCall::ValidateFirstRows(calls::ValidateFirstRows { transaction, reads, from, to }) => {
                let call = calls::ValidateCommit { transaction, reads, storages: Vec::new(), from, to };
                let validating = super::validate::validate(tablet, call, true);
                Handling::pending(validating, |same| Response::Fragment(FragmentReply::ValidateFirstRows(same)))
            }
            FragmentCall::ReadShort(call) => Handling::pending(super::short::read(tablet, call), |rows| {
                Response::Fragment(FragmentReply::ReadShort(rows))
            }),
            FragmentCall::Probe(call) => super::probe::serve(tablet, call),
        }
    }

    /// Takes a batch of a stream from another core.
    pub(crate) fn take_batch(&self, from: ShardId, number: u32, batch: Batch) -> Result<()> {
        self.peer(from).map(|peer| Stream::take_batch(peer, number, batch))
    }

    /// Takes the end of a stream from another core.
    pub(crate) fn take_end(&self, from: ShardId, number: u32, result: Result<Box<Summary>>) -> Result<()> {
        self.peer(from).map(|peer| Stream::take_end(peer, number, result))
    }

    /// The reader on another core has consumed batches.
    pub(crate) fn take_credit(&self, from: ShardId, serial: u64, batches: usize) {
        self.0.producers.borrow().credit(from, serial, batches);
    }

    /// The reader on another core is gone.
    pub(crate) fn cancel(&self, from: ShardId, serial: u64) {
        self.0.producers.borrow().cancel(from, serial);
    }

    /// Periodic maintenance.
    pub fn tick(&self) {
        self.scratch().scans().tick();
    }

    /// How many fragments have been started on this core.
    pub fn started(&self) -> u64 {
        self.0.started.get()
    }

    /// The temporary files of this core's statements, and their memory budget.
    pub fn scratch(&self) -> &Scratch {
        &self.0.scratch
    }

    pub(super) fn tablet(&self, id: TabletId) -> Result<TabletContext> {
        Ok(TabletContext { fragments: self.clone(), tablet: self.router().tablets().require(id)? })
    }

    pub(super) fn peer(&self, core: ShardId) -> Result<StreamPeer<'_>> {
        // The router has checked the number, and both have one entry per core.
        self.router().peer(core).map(|mailbox| StreamPeer { mailbox, streams: &self.0.streams[usize::from(core.0)] })
    }

    pub(super) fn exchanges(&self) -> &Exchanges {
        &self.0.exchanges
    }

    pub(super) fn router(&self) -> &Router {
        &self.0.router
    }

    pub(super) fn env(&self) -> &Env {
        self.router().env()
    }

    pub(super) fn core(&self) -> ShardId {
        self.router().core()
    }

    pub(super) fn catalog(&self) -> Arc<Catalog> {
        self.router().catalog()
    }
}
