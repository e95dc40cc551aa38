//! The utility statements that need no session, so that functions can run them too.

use crate::{
    base::{boxed::boxed, lock_mode::LockWait},
    coordinator::{
        execution::{Execution, host::locking::notify},
        state::transaction::notifications::Action,
    },
    error::Result,
    sql::utility::Utility,
};

/// Runs a statement; false if it is of another kind.
pub async fn run(execution: &mut Execution<'_>, utility: &Utility) -> Result<bool> {
    if matches!(utility, Utility::Listen(_) | Utility::Unlisten(_) | Utility::DiscardSequences) {
        execution.connection.check_unrestricted("execute LISTEN, UNLISTEN or DISCARD")?;
    }
    match utility {
        Utility::Set { name, value, local } => set(execution, name, value.as_deref(), *local)?,
        Utility::Reset(Some(name)) => set(execution, name, None, false)?,
        Utility::Reset(None) => {
            execution.connection.open_transaction();
            execution.connection.settings.reset_all();
        }
        Utility::Lock { tables, mode, no_wait } => {
            let wait = if *no_wait { LockWait::NoWait } else { LockWait::Wait };
            for table in tables {
                execution.connection.begin_statement();
                execution.connection.lock_table_in(*table, *mode, wait).await?;
            }
            execution.connection.granted.note_explicit_table_lock();
            execution.connection.open_transaction().kv.rely_on_names();
            if execution.state.depth > 0 {
                boxed(execution.connection.renew_unused_snapshot()).await?;
            }
        }
        Utility::Listen(channel) => execution.connection.on_commit(Action::Listen(channel.clone())).await?,
        Utility::Unlisten(channel) => execution.connection.on_commit(Action::Unlisten(channel.clone())).await?,
        Utility::Notify { channel, payload } => notify(execution.connection, channel.clone(), payload.clone()).await?,
        Utility::DiscardSequences => execution.connection.sequences.restore(Default::default()),
        _ => return Ok(false),
    }
    Ok(true)
}

/// Changes a setting; `None` resets it. Also without BEGIN the change stands or falls with its transaction.
pub fn set(execution: &mut Execution<'_>, name: &str, value: Option<&str>, local: bool) -> Result<()> {
    let open = execution.connection.open_transaction();
    let has_queried = open.has_queried || open.kv.snapshot().is_some() || open.kv.catalog_change().is_some();
    execution.connection.set(name, value, local, has_queried)
}
