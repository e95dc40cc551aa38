//! The beginning and the end of key-value transactions. Their reads and writes are in `records.rs`.

use crate::{
    coordinator::{LockStrategy, TransactionHandle, TransactionOptions},
    error::Result,
    server::http::{
        parameters::{invalid, shorten},
        request::Request,
        response::Response,
        table::{Group, Level, Route},
    },
};
use hyper::StatusCode;
use serde_json::json;
use std::time::Duration;

pub(super) fn group() -> Group {
    let routes = vec![
        Route::post("/transactions", begin).with_level(Level::User),
        Route::post("/transactions/{tx_id}/commit", commit).with_level(Level::User),
        Route::post("/transactions/{tx_id}/abort", abort).with_level(Level::User),
    ];
    Group { routes, openapi: include_str!("transactions.json") }
}

async fn begin(request: Request) -> Result<Response> {
    let mut parameters = request.parameters()?;
    let mut options = TransactionOptions::default();
    match parameters.text("tx_lock_strategy")?.as_deref() {
        None | Some("optimistic") => {}
        Some("2pl") => options.lock_strategy = LockStrategy::TwoPhase,
        Some(other) => {
            return Err(invalid(
                format!("tx_lock_strategy cannot be \"{}\"", shorten(other)),
                "Give optimistic or 2pl.",
            ));
        }
    }
    if let Some(millis) = parameters.parsed("lock_timeout_ms", "a whole number of milliseconds")? {
        options.lock_timeout = Duration::from_millis(millis);
    }
    options.shared_read_locks = parameters.flag("shared_read_locks")?;
    options.mixed = parameters.flag("mixed")?;
    parameters.finish()?;
    let transaction = request.coordinator()?.records().begin(options).await?;
    Ok(Response::json(&json!({ "tx_id": transaction.id() }))?.with_status(StatusCode::CREATED))
}

async fn commit(request: Request) -> Result<Response> {
    transaction_of(&request)?.commit().await?;
    Response::json(&json!({ "committed": true }))
}

async fn abort(request: Request) -> Result<Response> {
    transaction_of(&request)?.abort()?.await;
    Response::json(&json!({ "aborted": true }))
}

fn transaction_of(request: &Request) -> Result<TransactionHandle> {
    request.parameters()?.finish()?;
    request.coordinator()?.records().transaction(&request.path_text("tx_id")?)
}
