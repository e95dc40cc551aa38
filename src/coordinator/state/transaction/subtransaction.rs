//! A savepoint that the server sets within a statement, to undo a step that fails.

use crate::{coordinator::state::connection::Connection, error::Result};

/// The position of the savepoint.
#[must_use = "the savepoint stays until `release` or `roll_back`"]
pub struct Subtransaction(usize);

impl Subtransaction {
    pub fn begin(connection: &mut Connection) -> Result<Subtransaction> {
        let position = connection.open_transaction().savepoints();
        // No SQL identifier is empty, so no statement can name it.
        connection.open_transaction().set_savepoint("", 0)?;
        connection.settings.savepoint();
        Ok(Subtransaction(position))
    }

    /// Keeps its work.
    pub fn release(self, connection: &mut Connection) {
        connection.open_transaction().release_savepoint(self.0);
        connection.settings.release(self.0);
    }

    /// Undoes its writes, settings and locks.
    pub async fn roll_back(self, connection: &mut Connection) -> Result<()> {
        let undone = connection.roll_back_to_savepoint(self.0).await;
        self.release(connection);
        undone?;
        // An enclosing statement goes on writing, which it must not do under a number that was rolled back.
        connection.begin_statement();
        Ok(())
    }
}
