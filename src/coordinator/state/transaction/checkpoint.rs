//! The state of a session before a statement, to which it returns if the statement runs again. The transaction itself takes back
//! the statement's reads and writes (`kv/transaction/refresh.rs`).

use super::pending_work::WorkMark;
use crate::{
    base::boxed::boxed,
    coordinator::state::{
        connection::Connection, drawn::DrawnValues, locks::advisory::SessionLocks, settings::SettingValues,
    },
    error::Result,
    kv::{CatalogChange, Mark},
};
use std::rc::Rc;

/// Cheap to make: its parts are shared with the session until a statement changes them.
pub struct Checkpoint {
    /// Where the transaction stood.
    pub mark: Mark,
    catalog: Option<Rc<CatalogChange>>,
    settings: SettingValues,
    drawn: Rc<DrawnValues>,
    locks: SessionLocks,
    work: WorkMark,
}

impl Checkpoint {
    /// The state as it is now.
    pub fn of(connection: &Connection) -> Checkpoint {
        let open = connection.transaction.as_ref();
        Checkpoint {
            mark: connection.mark(),
            catalog: connection.catalog_change(),
            settings: connection.settings.values(),
            drawn: connection.sequences.values(),
            locks: connection.advisory.session_locks(),
            work: open.map(|open| open.pending.mark()).unwrap_or_default(),
        }
    }

    /// Takes back the schema changes of a statement that has met a conflict. Otherwise it could not run again.
    pub async fn undo_definitions(&self, connection: &mut Connection) -> Result<()> {
        if let Some(open) = &mut connection.transaction
            && open.kv.has_defined_since(self.mark)
        {
            connection.cancel.race(boxed(open.kv.undo_definitions(self.mark, self.catalog.clone()))).await?;
        }
        Ok(())
    }

    /// Returns to it. That waits for the advisory locks that the attempt has released, if another session holds them now.
    pub async fn restore(&self, connection: &mut Connection) -> Result<()> {
        // Without a transaction, its rollback has restored the settings.
        if let Some(open) = &mut connection.transaction {
            open.pending.discard_from(self.work, self.mark.next_statement());
            connection.settings.restore(&self.settings);
        }
        connection.temporary.undo_since(self.mark.next_statement());
        connection.sequences.restore(self.drawn.clone());
        connection.restore_session_locks(&self.locks).await
    }
}
