//! The routes that show and change how tables are partitioned.

use crate::{
    coordinator::{PartitionAction, TableName},
    error::Result,
    server::http::{
        parameters::{Parameters, invalid},
        request::Request,
        response::Response,
        table::{Group, Level, Route},
    },
};
use serde_json::json;

pub(super) fn group() -> Group {
    let routes = vec![
        Route::get("/cluster/partitions", list).with_level(Level::Table),
        Route::get("/cluster/locate", locate).with_level(Level::Table),
        Route::get("/cluster/jobs", jobs).with_level(Level::Table),
        Route::post("/cluster/actions/cancel_job", cancel_job),
        Route::post("/cluster/actions/split_partition", |request| act(request, split)),
        Route::post("/cluster/actions/merge_partitions", |request| act(request, merge)),
        Route::post("/cluster/actions/transfer_partition", |request| act(request, transfer)),
        Route::post("/cluster/actions/rebalance", |request| act(request, |_| Ok(PartitionAction::Rebalance))),
        Route::post("/cluster/actions/failover", failover),
        Route::post("/cluster/actions/compact", compact),
    ];
    Group { routes, openapi: include_str!("partitions.json") }
}

async fn list(request: Request) -> Result<Response> {
    let table = only_table_name(&request)?;
    let (version, list, partitioner) = request.reader_of(&table).await?.partitions().list(&table).await?;
    Response::json(&json!({ "version": version, "partitioner": partitioner, "partitions": list }))
}

async fn locate(request: Request) -> Result<Response> {
    let mut parameters = request.parameters()?;
    let (table, key) = (table_name(&mut parameters)?, parameters.required("key")?);
    parameters.finish()?;
    Response::json(&request.reader_of(&table).await?.partitions().locate(&table, &key).await?)
}

async fn jobs(request: Request) -> Result<Response> {
    let table = only_table_name(&request)?;
    let partitions = request.reader_of(&table).await?.partitions();
    let jobs = partitions.jobs(&table).await?;
    Response::json(&json!({ "jobs": jobs, "index_conversions": partitions.index_conversions(&table)? }))
}

async fn cancel_job(request: Request) -> Result<Response> {
    let mut parameters = request.parameters()?;
    let id = parameters.required("id")?;
    // Like every action it takes `wait`, though it answers only when the job is cancelled.
    parameters.flag("wait")?;
    parameters.finish()?;
    Response::json(&json!({ "jobs": [request.coordinator()?.partitions().cancel_job(&id).await?] }))
}

async fn failover(request: Request) -> Result<Response> {
    let mut parameters = request.parameters()?;
    let (table, node) = (action_table(&mut parameters)?, parameters.text("node")?);
    parameters.finish()?;
    let tablets = request.coordinator()?.partitions().fail_over(&table, node.as_deref()).await?;
    Response::json(&json!({ "tablets": tablets }))
}

async fn compact(request: Request) -> Result<Response> {
    let mut parameters = request.parameters()?;
    let table = action_table(&mut parameters)?;
    parameters.finish()?;
    request.coordinator()?.partitions().compact(&table).await?;
    Response::json(&json!({}))
}

/// Starts the action that `parse` reads from the parameters.
async fn act(request: Request, parse: fn(&mut Parameters) -> Result<PartitionAction>) -> Result<Response> {
    let mut parameters = request.parameters()?;
    let (table, action, wait) = (table_name(&mut parameters)?, parse(&mut parameters)?, parameters.flag("wait")?);
    parameters.finish()?;
    Response::json(&json!({ "jobs": [request.coordinator()?.partitions().run(&table, action, wait).await?] }))
}

fn split(parameters: &mut Parameters) -> Result<PartitionAction> {
    Ok(PartitionAction::Split { pid: parameters.number("pid")?, key: parameters.text("split_key")? })
}

fn merge(parameters: &mut Parameters) -> Result<PartitionAction> {
    Ok(PartitionAction::Merge { pids: [parameters.number("pid1")?, parameters.number("pid2")?] })
}

fn transfer(parameters: &mut Parameters) -> Result<PartitionAction> {
    let (pid, from, to) = (parameters.number("pid")?, parameters.required("src")?, parameters.required("dst")?);
    Ok(PartitionAction::Transfer { pid, from, to })
}

/// The table of an action that answers only when it is done. Like every action, it takes `wait`.
pub(super) fn action_table(parameters: &mut Parameters) -> Result<TableName> {
    parameters.flag("wait")?;
    table_name(parameters)
}

/// The table of a request that takes no other parameters.
pub(super) fn only_table_name(request: &Request) -> Result<TableName> {
    let mut parameters = request.parameters()?;
    let table = table_name(&mut parameters)?;
    parameters.finish().map(|()| table)
}

/// Takes the parameters `table`, `namespace` and `database`.
pub(super) fn table_name(parameters: &mut Parameters) -> Result<TableName> {
    match (parameters.text("table")?, parameters.text("namespace")?, parameters.text("database")?) {
        (Some(name), None, database) => Ok(TableName::Table { database, name }),
        (None, Some(name), None) => Ok(TableName::Namespace(name)),
        (None, None, None) => Ok(TableName::Unspecified),
        (Some(_), Some(_), _) => Err(invalid("both table and namespace are given", "Give one of them.")),
        (None, _, Some(_)) => Err(invalid("database is given without table", "Namespaces are in the database distdb.")),
    }
}
