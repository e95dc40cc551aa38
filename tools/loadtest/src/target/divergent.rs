//! Reads the tester's rows in `system.divergent_ops`: what a leader had acknowledged and its successor never received.

use super::{Target, records};
use crate::{operation::Failure, workload::Plan};
use serde_json::Value;
use std::collections::BTreeSet;

/// The id and version of each such row. A transfer has version 0.
pub async fn read(target: &Target, plan: &Plan) -> Result<BTreeSet<(u64, u64)>, Failure> {
    let query = format!("SELECT data::text FROM system.divergent_ops WHERE data IS NOT NULL AND {}", condition(plan));
    target.sql(&query).await?.iter().map(|row| parse(row)).collect()
}

/// Deletes those of earlier runs, which would excuse a row that this run loses.
pub async fn clear(target: &Target, plan: &Plan) -> Result<(), Failure> {
    target.sql(&format!("DELETE FROM system.divergent_ops WHERE {}", condition(plan))).await.map(drop)
}

fn condition(plan: &Plan) -> String {
    format!("table_name = '{}'", plan.written_table().trim_start_matches("kv."))
}

fn parse(text: &str) -> Result<(u64, u64), Failure> {
    let row: Value = serde_json::from_str(text).unwrap_or_default();
    if let (Some(key), Some(value)) = (row["partition_key"].as_str(), row["value"].as_str()) {
        return records::scanned(key, value).map(|row| (row.id, row.version));
    }
    let id = row["id"].as_u64().ok_or_else(|| Failure::new("answer", format!("not a row of the tester: {text}")))?;
    Ok((id, row["version"].as_u64().unwrap_or(0)))
}
