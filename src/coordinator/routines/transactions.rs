//! COMMIT and ROLLBACK in a procedure or DO.

use super::frame::Frame;
use crate::{
    base::sqlstate::SqlState,
    coordinator::{ddl::temporary, dml::run_deferred},
    error::{Error, Result},
};

/// Ends the transaction. The next one begins at once.
pub async fn end(frame: &mut Frame<'_>, commits: bool, chains: bool) -> Result<()> {
    let execution = &mut frame.execution;
    let refusal = |message: &str| Error::new(SqlState::INVALID_TRANSACTION_TERMINATION, message);
    let Some(has_ended) = execution.state.has_ended_transaction.clone() else {
        return Err(refusal("invalid transaction termination")
            .with_hint("Only CALL or DO can end a transaction, and only outside a transaction block."));
    };
    if execution.connection.open_transaction().savepoints() > 0 {
        let verb = if commits { "commit" } else { "roll back" };
        return Err(refusal(&format!("cannot {verb} while a subtransaction is active")));
    }
    frame.routines.loops.hold(execution).await?;
    let modes = execution.connection.settings.modes();
    frame.routines.cursors.take_all();
    if commits {
        run_deferred(execution).await?;
        if execution.connection.temporary.acts_on_commit() {
            temporary::before_commit(execution).await?;
        }
        has_ended.set(true);
        execution.connection.commit().await?;
    } else {
        has_ended.set(true);
        execution.connection.roll_back().await;
    }
    execution.connection.open_transaction();
    if chains {
        execution.connection.settings.set_modes(modes);
    }
    execution.connection.start_statement();
    Ok(())
}
