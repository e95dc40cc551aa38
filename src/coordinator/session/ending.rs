//! What a session does between the last statement of a transaction and its commit.

use super::{Session, cursor::read_ahead, own_writes};
use crate::{
    base::boxed::boxed,
    coordinator::{ddl::temporary, dml::run_deferred},
    error::Result,
};

/// Commits the open transaction, which closes its portals. Cursors WITH HOLD stay.
pub(super) async fn commit(session: &mut Session) -> Result<()> {
    if session.connection.transaction.is_none() {
        return Ok(());
    }
    if !session.connection.has_only_rows_pending() || session.portals.newly_held().next().is_some() {
        // Boxed: every commit would have to have room for it.
        return boxed(finish_and_commit(session)).await;
    }
    session.portals.clear();
    session.connection.commit().await
}

async fn finish_and_commit(session: &mut Session) -> Result<()> {
    let held: Vec<String> = session.portals.newly_held().map(str::to_owned).collect();
    if let Err(error) = finish(session, &held).await {
        session.roll_back().await;
        return Err(error);
    }
    let committed = session.connection.commit().await;
    for name in held.iter().filter(|_| committed.is_ok()) {
        if let Some(hold) = session.portals.get_mut(name).and_then(|portal| portal.hold.as_mut()) {
            hold.is_lasting = true;
        }
    }
    session.portals.clear();
    committed
}

async fn finish(session: &mut Session, held: &[String]) -> Result<()> {
    if own_writes::has_deferred(session) {
        own_writes::send_deferred(session).await?;
    }
    for name in held {
        read_ahead(session, name).await?;
    }
    if session.connection.transaction.as_ref().is_some_and(|open| !open.pending.constraints.is_empty()) {
        run_deferred(&mut session.execution()).await?;
    }
    if session.connection.temporary.acts_on_commit() {
        temporary::before_commit(&mut session.execution()).await?;
    }
    Ok(())
}
