//! The routes behind `distdb restore`. Their bodies are rows of a backup, not JSON.
//!
//! `restore.json` also describes `/backup/*`, which the first core serves as commands.

use crate::{
    base::{
        features::Feature,
        ids::{DatabaseId, IndexId, StorageId, TableId},
        sqlstate::SqlState,
        time::Timestamp,
    },
    coordinator::{DatabaseStep, RestoreStep, TableChoice, TableStep},
    error::{Error, Result},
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

/// Fails with 0A000 unless all nodes read a backup of this data format.
fn check_format(request: &Request, format: Option<u32>) -> Result<()> {
    match format.unwrap_or(0) {
        ..=2 => Ok(()),
        3 => request.coordinator()?.shard().router().require_feature(Feature::CorrectedResults),
        format => {
            let message = format!("the target cannot read a backup of format {format}");
            Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_hint("Upgrade all its nodes."))
        }
    }
}

async fn run(request: Request) -> Result<Response> {
    let mut query = request.query()?;
    let step = match request.uri().path() {
        "/restore/begin" => {
            check_format(&request, query.parsed("format", "a whole number")?)?;
            RestoreStep::Begin { timestamp: Timestamp(number(&mut query, "timestamp")?) }
        }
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
