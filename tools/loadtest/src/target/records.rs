//! How the key-value workloads keep their rows in `kv.records`, and the SQL around the measured operations.
//!
//! The PostgreSQL, HTTP and driver targets share it, so that they measure the same reads and writes of the same records.

use crate::{
    content::Content,
    operation::{Failure, Row},
    workload::Plan,
};
use std::ops::Range;

pub const GET: &str = "SELECT value FROM kv.records WHERE partition_key = $1 AND clustering_key = ''";
pub const PUT: &str = "INSERT INTO kv.records (partition_key, clustering_key, value) VALUES ($1, '', $2) \
    ON CONFLICT (partition_key, clustering_key) DO UPDATE SET value = excluded.value";
const KEY_PREFIX: &str = "loadtest-";
/// The size of one INSERT while setting up.
const LOAD_BYTES: usize = 100 << 10;

/// [`GET`] or [`PUT`] on the plan's namespace.
pub fn in_namespace(statement: &str, plan: &Plan) -> String {
    statement.replace("kv.records", plan.written_table())
}

/// Makes the tester's own namespace, if the plan has one.
fn creation(plan: &Plan) -> Option<String> {
    let columns = "partition_key bytea, clustering_key bytea, value bytea, PRIMARY KEY (partition_key, clustering_key)";
    let (table, options) = (plan.written_table(), plan.replication.with_clause());
    plan.replication
        .mode
        .map(|_| format!("CREATE TABLE {table} ({columns}) PARTITION BY HASH (partition_key){options}"))
}

/// Deletes the tester's records and no others.
pub fn clean_up(plan: &Plan) -> String {
    match plan.replication.mode {
        Some(_) => format!("DROP TABLE IF EXISTS {}", plan.written_table()),
        None => "DELETE FROM kv.records WHERE partition_key >= 'loadtest-' AND partition_key < 'loadtest.'".into(),
    }
}

/// Keys sort as their numbers do, and need no escaping in SQL or in a URL.
pub fn key(id: u64) -> String {
    format!("{KEY_PREFIX}{id:012}")
}

/// Values need no escaping in SQL or in JSON.
pub fn value(content: &Content, id: u64, version: u64) -> String {
    format!("{version}:{}", content.payload(id, version))
}

/// The reverse of [`value`].
pub fn row(id: u64, value: &[u8]) -> Result<Row, Failure> {
    let (version, payload) = str::from_utf8(value).ok().and_then(|text| text.split_once(':')).ok_or_else(foreign)?;
    Ok(Row { id, version: version.parse().map_err(|_| foreign())?, payload: payload.into() })
}

/// The statements that make the namespace and load the plan's rows, each with the number of rows that are there after it.
pub fn loads(plan: &Plan) -> impl Iterator<Item = (String, u64)> {
    let step = (LOAD_BYTES / (plan.content.value_bytes + 100)).max(1);
    let inserts = (0..plan.rows).step_by(step).map(move |from| {
        let to = (from + step as u64).min(plan.rows);
        (insert(plan, from..to), to)
    });
    creation(plan).map(|statement| (statement, 0)).into_iter().chain(inserts)
}

fn insert(plan: &Plan, ids: Range<u64>) -> String {
    let (table, content) = (plan.written_table(), &plan.content);
    let rows: Vec<String> = ids.map(|id| format!("('{}', '', '{}')", key(id), value(content, id, 0))).collect();
    format!("INSERT INTO {table} (partition_key, clustering_key, value) VALUES {}", rows.join(", "))
}

/// A query for up to `rows` records from `from` on. [`scanned`] reads its rows.
pub fn scan(plan: &Plan, from: u64, rows: u32) -> String {
    let table = plan.written_table();
    let range = format!("partition_key >= '{}' AND partition_key < 'loadtest.'", key(from));
    format!("SELECT partition_key, value FROM {table} WHERE {range} ORDER BY partition_key LIMIT {rows}")
}

/// A row from the text of two `bytea` values.
pub fn scanned(key: &str, value: &str) -> Result<Row, Failure> {
    let id = String::from_utf8(from_hexadecimal(key)?).ok().and_then(|key| key.strip_prefix(KEY_PREFIX)?.parse().ok());
    row(id.ok_or_else(foreign)?, &from_hexadecimal(value)?)
}

fn from_hexadecimal(text: &str) -> Result<Vec<u8>, Failure> {
    let digits = text.strip_prefix("\\x").ok_or_else(foreign)?;
    let byte = |at: usize| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok();
    (0..digits.len()).step_by(2).map(byte).collect::<Option<_>>().ok_or_else(foreign)
}

fn foreign() -> Failure {
    Failure::new("answer", "a record that the load tester did not write")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_read_back() {
        let content = Content { seed: 1, value_bytes: 5 };
        let bytea = |text: &str| text.bytes().fold("\\x".to_string(), |all, byte| all + &format!("{byte:02x}"));
        let expected = Row { id: 7, version: 9, payload: content.payload(7, 9) };
        assert_eq!(scanned(&bytea(&key(7)), &bytea(&value(&content, 7, 9))).unwrap(), expected);
        assert!(scanned(&bytea("other"), &bytea("1:a")).is_err() && scanned(&bytea(&key(7)), &bytea("a")).is_err());
        assert!(key(9) < key(10));
    }
}
