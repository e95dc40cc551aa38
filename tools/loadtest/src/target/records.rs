//! How the key-value workloads keep their rows in `kv.records`, and the SQL around the measured operations.
//!
//! The PostgreSQL, HTTP and driver targets share it, so that they measure the same reads and writes of the same records.

use crate::{
    content::Content,
    keys::ROWS_MAX,
    operation::{Failure, Row},
    workload::Plan,
};

pub const GET: &str = "SELECT value FROM kv.records WHERE partition_key = $1 AND clustering_key = ''";
pub const PUT: &str = "INSERT INTO kv.records (partition_key, clustering_key, value) VALUES ($1, '', $2) \
    ON CONFLICT (partition_key, clustering_key) DO UPDATE SET value = excluded.value";
pub const INCREMENT: &str = "UPDATE kv.records SET value = value + 1 WHERE partition_key = $1 AND clustering_key = ''";
/// Deletes the tester's records and no others.
pub const DELETE_ALL: &str =
    "DELETE FROM kv.records WHERE partition_key >= 'loadtest-' AND partition_key < 'loadtest.'";
const KEY_PREFIX: &str = "loadtest-";

/// [`GET`], [`PUT`] or [`INCREMENT`] on the plan's namespace.
pub fn in_namespace(statement: &str, plan: &Plan) -> String {
    statement.replace("kv.records", plan.written_table())
}

/// Creates a namespace with these types of keys and values.
pub fn creation(table: &str, key: &str, value: &str) -> String {
    let columns = format!("partition_key {key}, clustering_key {key}, value {value}");
    format!(
        "CREATE TABLE {table} ({columns}, PRIMARY KEY (partition_key, clustering_key)) PARTITION BY HASH (partition_key)"
    )
}

/// Keys sort as their numbers do, and need no escaping in SQL or in a URL.
pub fn key(id: u64) -> String {
    if id >= ROWS_MAX {
        return format!("{KEY_PREFIX}x{id:019}");
    }
    // `format!` would pad letter by letter, and allocate twice.
    let (mut digits, mut rest) = ([b'0'; 20], id);
    let mut start = digits.len();
    while rest > 0 {
        start -= 1;
        (digits[start], rest) = (b'0' + (rest % 10) as u8, rest / 10);
    }
    [KEY_PREFIX, str::from_utf8(&digits[start.min(digits.len() - 12)..]).expect("digits are ASCII")].concat()
}

/// The reverse of [`key`].
pub fn id(key: &[u8]) -> Result<u64, Failure> {
    let digits = str::from_utf8(key).ok().and_then(|key| key.strip_prefix(KEY_PREFIX));
    digits.and_then(|digits| digits.trim_start_matches('x').parse().ok()).ok_or_else(foreign)
}

/// Values need no escaping in SQL or in JSON.
pub fn value(content: &Content, id: u64, version: u64) -> String {
    format!("{version}:{}", content.payload(id, version))
}

/// The reverse of [`value`].
pub fn row(id: u64, value: &[u8]) -> Result<Row, Failure> {
    into_row(id, value.to_vec())
}

/// The same without another copy.
pub fn into_row(id: u64, value: Vec<u8>) -> Result<Row, Failure> {
    let mut payload = String::from_utf8(value).map_err(|_| foreign())?;
    let colon = payload.bytes().position(|byte| byte == b':').ok_or_else(foreign)?;
    let version = payload[..colon].parse().map_err(|_| foreign())?;
    payload.drain(..=colon);
    Ok(Row { id, version, payload })
}

/// A counter from its count in decimal.
pub fn counter(id: u64, count: &[u8]) -> Result<Row, Failure> {
    let version = str::from_utf8(count).ok().and_then(|count| count.parse().ok()).ok_or_else(foreign)?;
    Ok(Row { id, version, payload: String::new() })
}

/// A query for up to `rows` records from `from` on. [`scanned`] reads its rows.
pub fn scan(plan: &Plan, from: u64, rows: u32) -> String {
    let table = plan.written_table();
    let range = format!("partition_key >= '{}' AND partition_key < 'loadtest.'", key(from));
    format!("SELECT partition_key, value FROM {table} WHERE {range} ORDER BY partition_key LIMIT {rows}")
}

/// A row from the text of two `bytea` values.
pub fn scanned(key: &str, value: &str) -> Result<Row, Failure> {
    row(id(&from_hexadecimal(key)?)?, &from_hexadecimal(value)?)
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
        let ids = [9, 10, ROWS_MAX - 1, ROWS_MAX, 9 << 40, 10 << 40];
        assert!(ids.map(key).is_sorted());
        assert!([0, 10, ROWS_MAX - 1].into_iter().all(|id| key(id) == format!("loadtest-{id:012}")));
        assert_eq!(ids.map(|it| id(key(it).as_bytes()).unwrap()), ids);
    }
}
