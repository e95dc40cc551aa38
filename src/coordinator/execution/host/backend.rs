//! Serves the functions about the running cluster (`sql/expr/functions/backend.rs`).

use crate::{
    base::{
        ids::{IndexId, TableId},
        sqlstate::SqlState,
        text,
        types::{DataType, TypeKind},
        value::Value,
    },
    catalog::Relation,
    coordinator::{
        execution::{
            Execution,
            admission::clock::before_nested_reads,
            views::statistics_views::{Counters, timestamp},
        },
        state::{activity::cluster_activity::ClusterActivity, shared::Core, transaction::snapshots},
    },
    error::{Error, Result},
    kv::expiry_clock,
    rpc::activity::ActivityRequest,
    sql::expr::{SessionFacts, functions::backend::BackendCall},
};

pub async fn serve(execution: &mut Execution<'_>, call: BackendCall) -> Result<Value> {
    if let BackendCall::ExportSnapshot = call {
        before_nested_reads(execution).await?;
        execution.transaction();
        return snapshots::export(execution.connection).await.map(Value::text);
    }
    let (session, connection) = (execution.connection.facts(), &*execution.connection);
    connection.cancel.race(answer(&connection.core, &session, call)).await
}

async fn answer(core: &Core, session: &SessionFacts, call: BackendCall) -> Result<Value> {
    let own = || core.session_activity(session.process_id);
    let client = || own()?.client_address();
    match call {
        BackendCall::BlockingSessions(waiter) => {
            let waits = core.shard.kv().blocking_sessions().await?.into_iter();
            Ok(Value::array(waits.filter(|wait| wait.0.1 == waiter).map(|wait| Value::Int4(wait.1.1)).collect()))
        }
        BackendCall::Scans(oid) => {
            let counters = Counters::collect(core).await?;
            let scans = match session.catalog.relation_by_oid(oid) {
                Some(Relation::Table(table)) => counters.scans(table, None),
                Some(Relation::Index(table, index)) => counters.scans(table, index.or(Some(IndexId::PRIMARY))),
                _ => 0,
            };
            Ok(crate::coordinator::execution::views::int8(scans))
        }
        BackendCall::LiveRows(oid) => {
            let Some(table) = session.catalog.table(TableId(oid)) else { return Ok(Value::Int8(0)) };
            let rows = match core.live.rows(&session.catalog, table) {
                Some(rows) => rows.round() as u64,
                None => {
                    let writes = Counters::collect(core).await?.writes(table);
                    writes.inserted.saturating_sub(writes.deleted)
                }
            };
            Ok(crate::coordinator::execution::views::int8(rows))
        }
        BackendCall::ResetStatements => {
            reset(core, session, ActivityRequest { reset_statements: true, ..ActivityRequest::default() }).await
        }
        BackendCall::ResetCounters => {
            reset(
                core,
                session,
                ActivityRequest { reset_database: session.database_id.0, ..ActivityRequest::default() },
            )
            .await
        }
        BackendCall::ConfirmClock => confirm_clock(core, session).await,
        BackendCall::ExportSnapshot => Err(Error::internal("a snapshot is exported without its transaction")),
        BackendCall::StartTime => Ok(timestamp(core.started_micros)),
        BackendCall::ClientAddress => client().map_or(Ok(Value::Null), |address| {
            text::parse(&address.ip().to_canonical().to_string(), DataType::of(TypeKind::Inet))
        }),
        BackendCall::ClientPort => Ok(client().map_or(Value::Null, |address| Value::Int4(address.port().into()))),
        BackendCall::Statement => Ok(own()
            .and_then(|own| own.script.borrow().clone())
            .map_or(Value::Null, |script| Value::text(script.text()))),
    }
}

/// The job takes over the stored time (`row_expiry/clock.rs`). It has none while no table expires, and none is left behind then.
async fn confirm_clock(core: &Core, session: &SessionFacts) -> Result<Value> {
    if !session.catalog.roles().is_superuser(session.current_role()) {
        let error = Error::new(SqlState::INSUFFICIENT_PRIVILEGE, "permission denied to confirm the clock");
        return Err(error.with_hint("Only a superuser may."));
    }
    if core.shard.router().topology().live_members().count() > 1 {
        let error = Error::new(
            SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
            "only a majority of nodes can confirm a cluster's clock",
        );
        return Err(error.with_hint("Start the nodes that are down, and run NTP on all nodes."));
    }
    let confirm = |stored: Option<i64>| stored.map(|_| core.shard.env().wall_micros());
    expiry_clock::update(core.shard.kv(), &confirm).await.map(|_| Value::text(""))
}

async fn reset(core: &Core, session: &SessionFacts, request: ActivityRequest) -> Result<Value> {
    if !session.catalog.roles().is_superuser(session.current_role()) {
        let error = Error::new(SqlState::INSUFFICIENT_PRIVILEGE, "permission denied to reset statistics");
        return Err(error.with_hint("Only a superuser may."));
    }
    let missing = Vec::from_iter(ClusterActivity::collect(core, request).await?.missing);
    if missing.is_empty() {
        return Ok(Value::text(""));
    }
    let message = format!("the statistics of these nodes were not reset: {}", missing.join(", "));
    Err(Error::new(SqlState::CANNOT_CONNECT_NOW, message)
        .with_hint("The others were. Try again when all nodes are up."))
}
