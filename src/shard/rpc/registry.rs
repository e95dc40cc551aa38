//! The transactions that this core coordinates, and the tablets on which each has left writes or locks.
//!
//! The router notes a tablet when it acknowledges such a call, and states that in every later call of the transaction to it
//! ([`Expected`]). So a tablet that has lost the transaction refuses it, whatever that tablet remembers.
//!
//! Invariant: a transaction is registered before its first call, and unregistered only when nothing of it can commit any more
//! unless it has prepared. `kv/orphans.rs` relies on this.

use super::{
    Request,
    calls::{FragmentCall, TabletRequest},
    own_rows::{OwnRow, OwnRows},
};
use crate::{
    base::{
        hash::HashMap,
        ids::{TabletId, TransactionId},
    },
    txn::{Expected, ReadView},
};
use std::{
    cell::{Ref, RefCell},
    rc::Rc,
};

/// The open transactions of one core.
#[derive(Default)]
pub struct Registry(RefCell<HashMap<TransactionId, Entry>>);

#[derive(Default)]
struct Entry {
    /// The process id of its session.
    session: Option<i32>,
    /// The tablets that have acknowledged a write or a lock, ascending.
    open_on: Vec<TabletId>,
    rows: OwnRows,
}

impl Registry {
    /// Registers a transaction until the result is dropped.
    pub fn register(self: &Rc<Self>, id: TransactionId) -> Registration {
        self.0.borrow_mut().insert(id, Entry::default());
        Registration { registry: self.clone(), id }
    }

    /// The transactions that have a session, with its process id.
    pub fn sessions(&self) -> Vec<(TransactionId, i32)> {
        self.0.borrow().iter().filter_map(|(id, entry)| Some((*id, entry.session?))).collect()
    }

    /// Notes that a tablet has acknowledged a write or a lock. A transaction of another core is ignored.
    pub(super) fn note_open(&self, transaction: TransactionId, tablet: TabletId) {
        if let Some(entry) = self.0.borrow_mut().get_mut(&transaction)
            && let Err(position) = entry.open_on.binary_search(&tablet)
        {
            entry.open_on.insert(position, tablet);
        }
    }

    /// Keeps the only row that a statement has changed.
    pub fn keep_row(&self, transaction: TransactionId, row: OwnRow) {
        if let Some(entry) = self.0.borrow_mut().get_mut(&transaction) {
            entry.rows.add(row);
        }
    }

    /// The value that a reader's own transaction has given to a key, if it is kept here.
    pub(super) fn own_row(&self, view: &ReadView, key: &[u8]) -> Option<Ref<'_, [u8]>> {
        let transaction = view.transaction?;
        Ref::filter_map(self.0.borrow(), |open| open.get(&transaction)?.rows.get(key, view.statement)).ok()
    }

    /// Precedes a rollback of statements.
    pub(super) fn drop_rows(&self, transaction: TransactionId) {
        if let Some(entry) = self.0.borrow_mut().get_mut(&transaction) {
            entry.rows = OwnRows::default();
        }
    }

    /// What a call may expect of all of these tablets.
    fn expected(&self, transaction: TransactionId, tablets: impl IntoIterator<Item = TabletId>) -> Expected {
        let is_open = |entry: &Entry| tablets.into_iter().all(|tablet| entry.open_on.binary_search(&tablet).is_ok());
        if self.0.borrow().get(&transaction).is_some_and(is_open) { Expected::Open } else { Expected::Nothing }
    }

    /// Sets what a read of these tablets expects. The view may come from a call to another tablet.
    #[inline]
    pub(super) fn mark_view(&self, view: &mut ReadView, tablets: impl IntoIterator<Item = TabletId>) {
        if let Some(transaction) = view.transaction {
            view.expected = self.expected(transaction, tablets);
        }
    }

    /// Sets what a write expects. A fragment that writes to other tablets has set it by itself.
    #[inline]
    pub(super) fn mark_write(&self, id: TransactionId, expected: &mut Expected, tablet: TabletId) {
        if *expected == Expected::Nothing {
            *expected = self.expected(id, [tablet]);
        }
    }

    /// Sets what a call to a tablet expects.
    pub(super) fn mark(&self, request: &mut Request, tablet: TabletId) {
        let mark_read = |view: &mut ReadView| self.mark_view(view, [tablet]);
        let mark_write = |id, expected: &mut Expected| self.mark_write(id, expected, tablet);
        match request {
            Request::Tablet(request) => match request {
                TabletRequest::BufferWrites(call) => mark_write(call.transaction, &mut call.expected),
                TabletRequest::TryWrites(call) => mark_write(call.transaction, &mut call.expected),
                TabletRequest::Load(call) => mark_write(call.transaction, &mut call.expected),
                TabletRequest::LockKeys(call) => mark_write(call.transaction, &mut call.expected),
                TabletRequest::CheckOwnWrites(call) => mark_write(call.transaction, &mut call.expected),
                TabletRequest::Get(call) => mark_read(&mut call.view),
                TabletRequest::GetVouched(call) => mark_read(&mut call.view),
                TabletRequest::GetMany(call) => mark_read(&mut call.view),
                TabletRequest::GetVersion(call) => mark_read(&mut call.view),
                TabletRequest::ScanRange(call) => mark_read(&mut call.view),
                TabletRequest::ScanVersions(call) => mark_read(&mut call.view),
                _ => {}
            },
            Request::Fragment(call) => match call {
                FragmentCall::ReadShort(call) => {
                    let tablets = call.others.iter().map(|part| part.0).chain([tablet]);
                    self.mark_view(&mut call.request.view, tablets);
                }
                FragmentCall::Probe(call) => {
                    self.mark_view(&mut call.view, call.parts.iter().map(|part| part.0));
                }
                FragmentCall::ChangeByProgram(call) => mark_read(&mut call.writer.view),
                FragmentCall::ChangeBatch(call) => {
                    call.parts.iter_mut().for_each(|it| self.mark_view(&mut it.writer.view, [it.tablet]));
                }
                FragmentCall::CommitByProgram(_)
                | FragmentCall::ClaimRow(_)
                | FragmentCall::ValidateReads(_)
                | FragmentCall::ValidateCommit(_)
                | FragmentCall::ValidateFirstRows(_) => {}
            },
            Request::Control(_) | Request::Core(_) | Request::Multi(_) => {}
        }
    }

    /// Those of the transactions that are not registered.
    pub fn find_ended(&self, mut transactions: Vec<TransactionId>) -> Vec<TransactionId> {
        let open = self.0.borrow();
        transactions.retain(|transaction| !open.contains_key(transaction));
        transactions
    }
}

/// Keeps a transaction registered as open.
pub struct Registration {
    registry: Rc<Registry>,
    id: TransactionId,
}

impl Registration {
    /// Names the transaction's session in lists of locks.
    pub fn set_session(&self, process_id: i32) {
        self.registry.0.borrow_mut().entry(self.id).or_default().session = Some(process_id);
    }

    /// The transaction's id.
    pub fn id(&self) -> TransactionId {
        self.id
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.registry.0.borrow_mut().remove(&self.id);
    }
}
