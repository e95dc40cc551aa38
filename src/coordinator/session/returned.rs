//! Cursors that functions have left open become cursors of the session, so that a client can fetch from a returned `refcursor`.

use super::{Session, portals::Portal, prepared::Prepared, run::Run, tag::Tag};
use crate::{
    base::{limits, sqlstate::SqlState},
    coordinator::execution::{nested::Cursor, plan::plan_size::kept_bytes},
    error::{Error, Result},
};
use std::{collections::BTreeMap, rc::Rc};

pub(super) async fn adopt(session: &mut Session, cursors: BTreeMap<String, Cursor>) -> Result<()> {
    for (name, cursor) in cursors.into_iter().filter(|(name, _)| !name.is_empty()) {
        if session.portals.get(&name).is_some() {
            return Err(Error::new(SqlState::DUPLICATE_CURSOR, format!("cursor \"{name}\" already in use")));
        }
        if session.portals.len() >= limits::SESSION_PORTALS_MAX {
            return Err(Error::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, "too many cursors")
                .with_hint("CLOSE those that are not needed any more."));
        }
        let prepared = Prepared::of_running_query(session, cursor.statement.fields.clone().into()).await?;
        let memory = session.connection.core.session_memory.reserve(kept_bytes(prepared.plan()))?;
        let mut portal = Portal::new(Rc::new(prepared.keeping(memory)), Vec::new(), cursor.memory);
        (portal.values, portal.context, portal._usage) = (None, cursor.state.context, cursor.usage);
        (portal.current, portal.passed) = (cursor.locked, Some(cursor.passed));
        portal.policies = cursor.policies.filter(|_| !cursor.passed.is_at_end);
        portal.suspended = Some(match cursor.query {
            Some(mut query) => {
                query.deadline = None;
                Run::Query(query)
            }
            None => Run::Rows { batches: cursor.ready, tag: Tag::counted("SELECT", cursor.rows) },
        });
        portal.suspended.iter_mut().for_each(|run| run.hold_tables(session));
        session.portals.insert(&name, portal);
    }
    Ok(())
}
