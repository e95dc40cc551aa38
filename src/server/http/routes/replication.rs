//! The routes that list slots, pause replication, and compare and repair the replicas of multi-leader tables.

use super::partitions::action_table;
use crate::{
    error::Result,
    server::http::{
        parameters::missing,
        request::Request,
        response::Response,
        table::{Group, Route},
    },
};
use serde_json::json;

pub(super) fn group() -> Group {
    let routes = vec![
        Route::get("/nodes/{id}/replication", is_paused),
        Route::post("/nodes/{id}/replication", pause),
        Route::post("/cluster/actions/anti_entropy", anti_entropy),
        Route::get("/cluster/slots", slots),
    ];
    Group { routes, openapi: include_str!("replication.json") }
}

async fn is_paused(request: Request) -> Result<Response> {
    request.parameters()?.finish()?;
    let paused = request.coordinator()?.partitions().is_replication_paused(&request.path_text("id")?).await?;
    Response::json(&json!({ "paused": paused }))
}

async fn pause(request: Request) -> Result<Response> {
    let (node, mut parameters) = (request.path_text("id")?, request.parameters()?);
    let paused = parameters.parsed("paused", "true or false")?;
    parameters.finish()?;
    let paused: bool = paused.ok_or_else(|| missing("paused"))?;
    request.coordinator()?.partitions().set_replication_paused(&node, paused).await?;
    Response::json(&json!({ "paused": paused }))
}

async fn anti_entropy(request: Request) -> Result<Response> {
    let mut parameters = request.parameters()?;
    let (table, repair) = (action_table(&mut parameters)?, parameters.parsed("repair", "true or false")?);
    parameters.finish()?;
    Response::json(&request.coordinator()?.partitions().anti_entropy(&table, repair.unwrap_or(true)).await?)
}

async fn slots(request: Request) -> Result<Response> {
    request.parameters()?.finish()?;
    Response::json(&request.coordinator()?.monitor().slots().await?)
}
