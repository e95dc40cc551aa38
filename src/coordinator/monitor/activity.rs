//! The sessions and statement statistics of the cluster for the HTTP API, which shows them only to administrators.

use super::Monitor;
use crate::{
    base::{
        boxed::{Boxed, boxed},
        ids::{DatabaseId, RoleId},
        sqlstate::SqlState,
    },
    catalog::Object,
    coordinator::state::{activity::cluster_activity::ClusterActivity, cold_sort},
    error::{Error, Result},
    rpc::{
        Stop,
        activity::{ActivityRequest, StatementReport},
    },
};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The figure of a statement that `order` names.
fn sort_key(order: &str) -> Result<fn(&StatementReport) -> f64> {
    let key: fn(&StatementReport) -> f64 = match order {
        "total_ms" => |it| it.total_ms,
        "mean_ms" => |it| it.mean_ms(),
        "max_ms" => |it| it.max_ms,
        "calls" => |it| it.calls as f64,
        "rows" => |it| it.rows as f64,
        _ => {
            let error = Error::new(SqlState::INVALID_PARAMETER_VALUE, "the parameter \"order\" has an unknown value");
            return Err(error.with_hint("Use total_ms, mean_ms, max_ms, calls or rows."));
        }
    };
    Ok(key)
}

impl Monitor {
    /// [`Monitor::search_activity`] over all statements, the slowest on average first.
    pub async fn activity(&self, limit: usize) -> Result<Value> {
        self.search_activity(limit, "mean_ms", "").await
    }

    /// The first `limit` sessions, those that have run longest first. And as many of the statements that contain `search` in
    /// any letter case, in descending order of the figure that `order` names.
    pub fn search_activity<'a>(&'a self, limit: usize, order: &'a str, search: &'a str) -> Boxed<'a, Result<Value>> {
        boxed(async move {
            let (key, search) = (sort_key(order)?, search.to_lowercase());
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
            cold_sort::by_key(&mut sessions, |(_, it)| {
                (!it.is_active, it.transaction == 0, it.state_changed, it.process_id)
            });
            let total_ms = statements.iter().fold(0.0, |sum: f64, it| sum + it.total_ms);
            statements.retain(|it| search.is_empty() || it.text.to_lowercase().contains(&search));
            cold_sort::by(&mut statements, |a, b| key(b).total_cmp(&key(a)));
            let shown_sessions = sessions.iter().take(limit).map(|(seat, it)| {
            json!({
                "pid": it.process_id, "node": topology.name_of(seat.node), "user": it.user, "database": database(it.database),
                "application": it.application, "client": it.remote, "state": it.state(), "state_ms": age_ms(it.state_changed),
                "transaction_ms": age_ms(it.transaction_started), "query": it.text,
                "role": catalog.roles().get(RoleId(it.role)).map(|role| &role.name),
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
                "statement_count": statements.len(),
                "total_ms": total_ms,
                "missing_nodes": all.missing,
            }))
        })
    }

    /// Cancels the running statement of a session of any node, or ends the session. 42704 if there is none.
    pub fn stop_session(&self, process_id: i32, ends: bool) -> Boxed<'_, Result<()>> {
        boxed(async move {
            if self.0.stop(process_id, Stop { secret: None, ends }).await? {
                return Ok(());
            }
            Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("there is no session with process id {process_id}"))
                .with_hint("It may have ended. GET /activity lists the sessions."))
        })
    }
}
