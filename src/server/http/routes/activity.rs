//! The routes that show sessions and slow statements, and stop them.

use crate::{
    base::sqlstate::SqlState,
    error::{Error, Result},
    server::http::{
        request::Request,
        response::Response,
        table::{Group, Route},
    },
};
use serde_json::json;

const DEFAULT_LIMIT: usize = 100;
const LIMIT_MAX: usize = 10_000;

pub(super) fn group() -> Group {
    let routes = vec![
        Route::get("/activity", activity),
        Route::post("/actions/cancel_statement", cancel),
        Route::post("/actions/terminate_session", terminate),
    ];
    Group { routes, openapi: include_str!("activity.json") }
}

async fn activity(request: Request) -> Result<Response> {
    let mut parameters = request.parameters()?;
    let limit = parameters.within("limit", 1..=LIMIT_MAX)?.unwrap_or(DEFAULT_LIMIT);
    let order = parameters.text("order")?.unwrap_or_else(|| "mean_ms".into());
    let search = parameters.text("search")?.unwrap_or_default();
    parameters.finish()?;
    Response::json(&request.coordinator()?.monitor().search_activity(limit, &order, &search).await?)
}

async fn cancel(request: Request) -> Result<Response> {
    stop(request, false).await
}

async fn terminate(request: Request) -> Result<Response> {
    stop(request, true).await
}

async fn stop(request: Request, ends: bool) -> Result<Response> {
    let mut parameters = request.parameters()?;
    let Some(process_id) = parameters.within("pid", 1..=i32::MAX)? else {
        let error = Error::new(SqlState::INVALID_PARAMETER_VALUE, "the parameter \"pid\" is missing");
        return Err(error.with_hint("GET /activity lists the sessions with their process ids."));
    };
    parameters.finish()?;
    request.coordinator()?.monitor().stop_session(process_id, ends).await?;
    Response::json(&json!({ "pid": process_id }))
}
