//! The sessions and statement statistics of the cluster for the HTTP API, which shows them only to administrators.

use super::Monitor;
use crate::{
    base::{
        ids::{DatabaseId, RoleId},
        sqlstate::SqlState,
    },
    catalog::Object,
    coordinator::state::cluster_activity::ClusterActivity,
    error::{Error, Result},
    rpc::{Stop, activity::ActivityRequest},
};
use serde_json::{Value, json};
use std::collections::BTreeMap;

impl Monitor {
    /// The first `limit` sessions, those that have run longest first, and as many statements, the slowest on average first.
    pub async fn activity(&self, limit: usize) -> Result<Value> {
        let (core, request) =
            (&self.0, ActivityRequest { sessions: true, statements: true, ..ActivityRequest::default() });
        let all = ClusterActivity::collect(core, request).await?;
        let mut blockers = BTreeMap::<i32, Vec<i32>>::new();
        for (waiter, holder) in core.shard.kv().blocking_sessions().await? {
            blockers.entry(waiter.1).or_default().push(holder.1);
        }
        let (catalog, topology, now) =
            (core.shard.catalog(), core.shard.control().topology(), core.shard.env().wall_micros());
        let database = |id: u32| catalog.name_of(Object::Database(DatabaseId(id)));
        let age_ms = |since: i64| (since != 0).then(|| (now - since).max(0) as f64 / 1e3);
        let (mut sessions, mut statements) = (Vec::from_iter(all.sessions()), all.statements());
        sessions.sort_by_key(|(_, it)| (!it.is_active, it.transaction == 0, it.state_changed, it.process_id));
        statements.sort_by(|a, b| b.mean_ms().total_cmp(&a.mean_ms()));
        let shown_sessions = sessions.iter().take(limit).map(|(seat, it)| {
            json!({
                "pid": it.process_id, "node": topology.name_of(seat.node), "user": it.user, "database": database(it.database),
                "application": it.application, "client": it.remote, "state": it.state(), "state_ms": age_ms(it.state_changed),
                "transaction_ms": age_ms(it.transaction_started), "query": it.text,
                "blocked_by": blockers.get(&it.process_id).map_or(&[][..], Vec::as_slice),
            })
        });
        let shown_statements = statements.iter().take(limit).map(|it| {
            json!({
                "query": it.text, "user": catalog.roles().get(RoleId(it.role)).map(|role| &role.name),
                "database": database(it.database), "calls": it.calls, "rows": it.rows, "total_ms": it.total_ms,
                "mean_ms": it.mean_ms(), "max_ms": it.max_ms,
            })
        });
        Ok(json!({
            "sessions": Vec::from_iter(shown_sessions),
            "session_count": sessions.len(),
            "statements": Vec::from_iter(shown_statements),
            "missing_nodes": all.missing,
        }))
    }

    /// Cancels the running statement of a session of any node, or ends the session. 42704 if there is none.
    pub async fn stop_session(&self, process_id: i32, ends: bool) -> Result<()> {
        if self.0.stop(process_id, Stop { secret: None, ends }).await? {
            return Ok(());
        }
        Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("there is no session with process id {process_id}"))
            .with_hint("It may have ended. GET /activity lists the sessions."))
    }
}
