//! The routes behind `distdb restore`. Their bodies are rows of a backup, not JSON.
//!
//! `restore.json` also describes `/backup/*`, which the first core serves as commands.

use crate::{
    base::{
        ids::{DatabaseId, IndexId, StorageId, TableId},
        time::Timestamp,
    },
    coordinator::{DatabaseStep, RestoreStep, TableChoice, TableStep},
    error::Result,
    server::http::{
        access::Access,
        parameters::{Parameters, missing},
        request::Request,
        response::Response,
        table::{Group, Route},
    },
};
use serde_json::json;
use std::str::FromStr;

pub(super) fn group() -> Group {
    let paths = ["/restore/begin", "/restore/write", "/restore/finish", "/restore/discard"];
    let routes = paths.map(|path| Route::post(path, run).with_access(Access::Command));
    Group { routes: routes.into(), openapi: include_str!("restore.json") }
}

fn number<T: FromStr>(query: &mut Parameters, name: &'static str) -> Result<T> {
    query.parsed(name, "a whole number")?.ok_or_else(|| missing(name))
}

async fn run(request: Request) -> Result<Response> {
    let mut query = request.query()?;
    let step = match request.uri().path() {
        "/restore/begin" => RestoreStep::Begin { timestamp: Timestamp(number(&mut query, "timestamp")?) },
        "/restore/write" => RestoreStep::Write {
            restore: StorageId(number(&mut query, "restore")?),
            table: TableId(number(&mut query, "table")?),
            index: IndexId(number(&mut query, "index")?),
        },
        "/restore/finish" => RestoreStep::Finish { restore: StorageId(number(&mut query, "restore")?) },
        _ => RestoreStep::Discard { restore: query.parsed("restore", "a whole number")?.map(StorageId) },
    };
    let table_step = match step {
        RestoreStep::Begin { timestamp } => Some(TableStep::Begin(timestamp)),
        RestoreStep::Finish { restore } => Some(TableStep::Finish(restore)),
        _ => None,
    };
    if let Some(step) = table_step
        && let Some(name) = query.text("only")?
    {
        let choice = TableChoice { name, new_name: query.text("as")? };
        query.finish()?;
        return Response::json(&json!(request.coordinator()?.restore_table(step, &choice, request.body()).await?));
    }
    if let Some(step) = table_step
        && let Some(name) = query.text("database")?
    {
        let choice = TableChoice { name, new_name: query.text("as")? };
        let step = match step {
            TableStep::Begin(timestamp) => DatabaseStep::Begin(timestamp),
            TableStep::Finish(restore) => DatabaseStep::Finish(restore, DatabaseId(number(&mut query, "id")?)),
        };
        query.finish()?;
        return Response::json(&json!(request.coordinator()?.restore_database(step, &choice, request.body()).await?));
    }
    query.finish()?;
    let restore = request.coordinator()?.restore(step, request.body()).await?;
    Response::json(&json!({ "restore": restore }))
}
