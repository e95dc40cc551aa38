//! Reads how the measured table is replicated. The flags do not tell: without them, the server's defaults apply.

use super::{Target, timed_out};
use crate::{
    operation::Failure,
    replication::OPTIONS,
    workload::{Plan, Tables},
};
use serde_json::Value;
use std::{collections::BTreeMap, time::Duration};

const ANSWER_MAX: Duration = Duration::from_secs(10);

/// Those of [`OPTIONS`] that the table has in `system.tables`.
pub async fn read(target: &Target, plan: &Plan) -> Result<BTreeMap<String, String>, Failure> {
    let table = match target {
        _ if plan.tpcc.is_some() => "tpcc_order",
        Target::Embedded(_) if plan.workload.tables() == Tables::Rows => "kv.records",
        _ => plan.written_table(),
    };
    let (schema, name) = table.strip_prefix("kv.").map_or(("current_schema()", table), |name| ("'kv'", name));
    let query = format!(
        "SELECT row_to_json(t)::text FROM system.tables t WHERE schema_name = {schema} AND table_name = '{name}'"
    );
    let asking = async {
        match target {
            // The clients may need every connection that the role is allowed.
            Target::Postgres(postgres) => postgres.sql_on_kept_connection(&query).await,
            _ => target.sql(&query).await,
        }
    };
    let rows = tokio::time::timeout(ANSWER_MAX, asking).await.map_err(|_| timed_out(ANSWER_MAX))??;
    let row: Value = serde_json::from_str(&rows.concat()).unwrap_or_default();
    let option = |name: &str| match &row[name] {
        Value::Null => None,
        Value::String(text) => Some((name.to_string(), text.clone())),
        other => Some((name.to_string(), other.to_string())),
    };
    Ok(OPTIONS.into_iter().filter_map(option).collect())
}
