//! What the commit of a transaction has to do besides committing its rows and its catalog change.
//!
//! Each method, and the commit itself (`lifecycle.rs`), destructures the type without `..`. So a new kind of work does not compile
//! until it is decided how it is committed and undone, and that it keeps a statement from committing in its call.

use super::{
    deferred::DeferredWrites, journal::ChangeJournal, notifications::PendingActions, open_cursors::OpenCursors,
};
use crate::{
    coordinator::state::{access::audit::AuditEvent, constraints::DeferredChecks},
    kv::outcomes::OutcomeRow,
};

/// The work that the statements of a transaction have left for its commit.
#[derive(Default)]
pub struct PendingWork {
    /// Its writes to multi-leader tables, in order.
    pub deferred: DeferredWrites,
    /// Its DDL statements, for the audit log.
    pub audited: Vec<AuditEvent>,
    /// Its deferred constraint checks and triggers.
    pub constraints: DeferredChecks,
    /// The commit keeps those WITH HOLD.
    pub cursors: OpenCursors,
    /// Its LISTEN, UNLISTEN and NOTIFY.
    pub actions: PendingActions,
    /// Present once the client has asked for its id.
    pub outcome: Option<OutcomeRow>,
    /// What it has done to published tables.
    pub journal: ChangeJournal,
}

/// The lengths of its lists at a savepoint, or before a statement.
#[derive(Clone, Copy, Default)]
pub struct WorkMark {
    deferred: usize,
    audited: usize,
    actions: usize,
    journal: u64,
}

impl PendingWork {
    /// Whether there is none.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.audited.is_empty() && !self.has_effects()
    }

    /// Whether a client could tell that it was committed.
    #[inline]
    pub fn has_effects(&self) -> bool {
        let PendingWork { deferred, audited: _, constraints, cursors, actions, outcome, journal } = self;
        !(deferred.is_empty()
            && constraints.is_empty()
            && cursors.is_empty()
            && actions.is_empty()
            && outcome.is_none())
            || journal.is_needed()
    }

    /// A mark for [`PendingWork::discard_from`].
    #[inline]
    pub fn mark(&self) -> WorkMark {
        let PendingWork { deferred, audited, constraints: _, cursors: _, actions, outcome: _, journal } = self;
        WorkMark { deferred: deferred.len(), audited: audited.len(), actions: actions.len(), journal: journal.end() }
    }

    /// Discards the work since a mark. `statement` is the first one after it.
    pub fn discard_from(&mut self, mark: WorkMark, statement: u32) {
        // The client keeps the transaction's id.
        let PendingWork { deferred, audited, constraints, cursors, actions, outcome: _, journal } = self;
        deferred.truncate(mark.deferred);
        audited.truncate(mark.audited);
        actions.truncate(mark.actions);
        journal.truncate(mark.journal);
        constraints.discard_from(statement);
        cursors.discard_from(statement);
    }
}
