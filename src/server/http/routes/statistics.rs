//! The routes that gather and show the statistics of a table.

use crate::{
    coordinator::TableName,
    error::Result,
    server::http::{
        request::Request,
        response::Response,
        table::{Group, Level, Route},
    },
};
use serde_json::json;

pub(super) fn group() -> Group {
    let routes = vec![
        Route::post("/actions/analyze/{table}", analyze).with_level(Level::Table),
        Route::get("/stats/table/{table}", row_count).with_level(Level::Table),
        Route::get("/stats/table/{table}/columns", columns).with_level(Level::Table),
    ];
    Group { routes, openapi: include_str!("statistics.json") }
}

async fn analyze(request: Request) -> Result<Response> {
    let (name, table) = table_of(&request)?;
    let coordinator = request.coordinator()?;
    coordinator.access().check_table_owner(request.principal()?, &table).await?;
    coordinator.statistics().analyze(&table).await?;
    // An owner needs no SELECT for this number, which `pg_class.reltuples` now shows to every role.
    Response::json(&json!({ "table": name, "row_count": coordinator.statistics().row_count(&table).await? }))
}

async fn row_count(request: Request) -> Result<Response> {
    let (name, table) = table_of(&request)?;
    let rows = request.reader_of(&table).await?.statistics().row_count(&table).await?;
    Response::json(&json!({ "table": name, "row_count": rows }))
}

async fn columns(request: Request) -> Result<Response> {
    let (name, table) = table_of(&request)?;
    let mut shown = request.reader_of(&table).await?.statistics().columns(&table).await?;
    shown["table"] = name.into();
    Response::json(&shown)
}

/// The table as the path spells it, and with its database.
fn table_of(request: &Request) -> Result<(String, TableName)> {
    let (name, mut parameters) = (request.path_text("table")?, request.parameters()?);
    let database = parameters.text("database")?;
    parameters.finish().map(|()| (name.clone(), TableName::Table { database, name }))
}
