//! The routes that show and change how tables are partitioned.

use super::parameters::{Parameters, invalid};
use crate::{
    coordinator::{Coordinator, PartitionAction, TableName},
    error::Result,
};
use serde_json::{Value, json};

/// A route of the API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    Partitions,
    Locate,
    Jobs,
    Split,
    Merge,
    Transfer,
    Rebalance,
    Compact,
}

pub(super) const ROUTES: [(&str, Route); 8] = [
    ("/cluster/partitions", Route::Partitions),
    ("/cluster/locate", Route::Locate),
    ("/cluster/jobs", Route::Jobs),
    ("/cluster/actions/split_partition", Route::Split),
    ("/cluster/actions/merge_partitions", Route::Merge),
    ("/cluster/actions/transfer_partition", Route::Transfer),
    ("/cluster/actions/rebalance", Route::Rebalance),
    ("/cluster/actions/compact", Route::Compact),
];

impl Route {
    pub fn of(path: &str) -> Option<Route> {
        ROUTES.iter().find(|(known, _)| *known == path).map(|(_, route)| *route)
    }

    pub fn method(self) -> &'static str {
        if matches!(self, Route::Partitions | Route::Locate | Route::Jobs) { "GET" } else { "POST" }
    }
}

/// Answers a request whose method fits its route.
pub(super) async fn answer(coordinator: &Coordinator, route: Route, mut parameters: Parameters) -> Result<Value> {
    let (partitions, table) = (coordinator.partitions(), table_name(&mut parameters)?);
    let finish =
        |parameters: Parameters, own: &str| parameters.finish(&format!("{own}table or namespace, and database"));
    let (action, own) = match route {
        Route::Partitions => {
            finish(parameters, "")?;
            let (version, list) = partitions.list(&table).await?;
            return Ok(json!({ "version": version, "partitions": list }));
        }
        Route::Locate => {
            let key = parameters.required("key")?;
            finish(parameters, "key, ")?;
            return Ok(json!(partitions.locate(&table, &key).await?));
        }
        Route::Jobs => {
            finish(parameters, "")?;
            return Ok(json!({ "jobs": partitions.jobs(&table).await? }));
        }
        Route::Compact => {
            finish(parameters, "")?;
            return partitions.compact(&table).await.map(|()| json!({}));
        }
        Route::Split => {
            let (pid, key) = (parameters.number("pid")?, parameters.text("split_key")?);
            (PartitionAction::Split { pid, key }, "pid, split_key, wait, ")
        }
        Route::Merge => {
            let pids = [parameters.number("pid1")?, parameters.number("pid2")?];
            (PartitionAction::Merge { pids }, "pid1, pid2, wait, ")
        }
        Route::Transfer => {
            let (pid, from, to) = (parameters.number("pid")?, parameters.required("src")?, parameters.required("dst")?);
            (PartitionAction::Transfer { pid, from, to }, "pid, src, dst, wait, ")
        }
        Route::Rebalance => (PartitionAction::Rebalance, "wait, "),
    };
    let wait = parameters.flag("wait")?;
    finish(parameters, own)?;
    Ok(json!({ "jobs": [partitions.run(&table, action, wait).await?] }))
}

fn table_name(parameters: &mut Parameters) -> Result<TableName> {
    match (parameters.text("table")?, parameters.text("namespace")?, parameters.text("database")?) {
        (Some(name), None, database) => Ok(TableName::Table { database, name }),
        (None, Some(name), None) => Ok(TableName::Namespace(name)),
        (None, None, None) => Ok(TableName::Unspecified),
        (Some(_), Some(_), _) => Err(invalid("both table and namespace are given", "Give one of them.")),
        (None, _, Some(_)) => Err(invalid("database is given without table", "Namespaces are in the database distdb.")),
    }
}
