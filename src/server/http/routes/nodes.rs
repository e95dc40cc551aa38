//! The routes that show the nodes: their state, their metrics and what they store.

use crate::{
    coordinator::StorageListing,
    error::Result,
    observe::{EVENTS_MAX, HISTORY_MILLIS},
    server::http::{
        request::Request,
        response::{JSON_TYPE, Response},
        table::{Group, Level, Route},
    },
};
use serde_json::json;

const DEFAULT_LIMIT: usize = 100;
const LIMIT_MAX: usize = 10_000;
const POINTS_MAX: u64 = 1440;

pub(super) fn group() -> Group {
    let routes = vec![
        Route::get("/nodes", list).with_level(Level::User),
        Route::get("/nodes/{id}/wal", |request| storage(request, StorageListing::Wal)),
        Route::get("/nodes/{id}/memtable", |request| storage(request, StorageListing::Memtable)),
        Route::get("/nodes/{id}/sstables", |request| storage(request, StorageListing::Sstables)),
        Route::get("/cluster/metrics", metrics).with_level(Level::User),
        Route::get("/cluster/history", history).with_level(Level::User),
        // Events name tables and files.
        Route::get("/cluster/events", events),
        Route::get("/cluster/safe_to_stop", safe_to_stop).with_level(Level::User),
    ];
    Group { routes, openapi: include_str!("nodes.json") }
}

async fn list(request: Request) -> Result<Response> {
    request.parameters()?.finish()?;
    Response::json(&json!({ "nodes": request.coordinator()?.monitor().nodes().await? }))
}

async fn storage(request: Request, listing: StorageListing) -> Result<Response> {
    let (node, mut parameters) = (request.path_text("id")?, request.parameters()?);
    let limit = parameters.within("limit", 1..=LIMIT_MAX)?.unwrap_or(DEFAULT_LIMIT);
    parameters.finish()?;
    Response::json(&request.coordinator()?.monitor().storage(&node, listing, limit).await?)
}

async fn history(request: Request) -> Result<Response> {
    let mut parameters = request.parameters()?;
    let minutes = parameters.within("minutes", 1..=HISTORY_MILLIS / 60_000)?.unwrap_or(60);
    let points = parameters.within("points", 1..=POINTS_MAX)?.unwrap_or(360);
    parameters.finish()?;
    let mut memory = request.reservation();
    let text = request.coordinator()?.monitor().history(minutes, points, |bytes| memory.grow_to(bytes)).await?;
    Ok(Response::new(JSON_TYPE, text).with_memory(memory))
}

async fn events(request: Request) -> Result<Response> {
    let mut parameters = request.parameters()?;
    let limit = parameters.within("limit", 1..=EVENTS_MAX)?.unwrap_or(200);
    parameters.finish()?;
    Response::json(&request.coordinator()?.monitor().events(limit).await)
}

async fn safe_to_stop(request: Request) -> Result<Response> {
    request.parameters()?.finish()?;
    Response::json(&request.coordinator()?.monitor().safe_to_stop().await)
}

async fn metrics(request: Request) -> Result<Response> {
    request.parameters()?.finish()?;
    Response::json(&request.coordinator()?.monitor().metrics().await)
}
