//! Applies TRUNCATE of a hash partition, whose rows the target keeps in one table with those of the other partitions.
//!
//! Only PostgreSQL can compute its hashes. So the source is asked which of the target's partition keys belong to the partition.

use super::{
    pipeline::{Expected, Pipeline},
    schema::Table,
    slot::Stream,
    value, values,
};
use crate::{
    Result,
    cli::pg::{Connection, Row, literal},
};

/// The keys of one question to the source.
const PAGE_ROWS: usize = 1000;
/// The partition's keys as text, which is exact for every type.
const KEYS: &str = "pg_temp.distdb_emptied";

/// Deletes the partition's rows within the target's open transaction.
pub fn empty(table: &Table, source: &mut Connection, pipeline: &mut Pipeline, stream: &mut Stream) -> Result<()> {
    let (oid, whole) = (table.oid, &table.target);
    let bound = value(source, &format!("SELECT pg_get_partition_constraintdef({oid})"))?;
    // It does no harm if a name matches by chance.
    let columns: Vec<[String; 2]> = source.texts(&format!(
        "SELECT quote_ident(attname), \
         format_type(atttypid, atttypmod) || coalesce(' COLLATE ' || nullif(attcollation, 0)::regcollation, '') \
         FROM pg_attribute WHERE attrelid = {oid} AND attnum > 0 AND NOT attisdropped \
         AND strpos(pg_get_partition_constraintdef(attrelid), quote_ident(attname)) > 0"
    ))?;
    let names = Vec::from_iter(columns.iter().map(|[name, _]| name.as_str())).join(", ");
    let casts = Vec::from_iter(columns.iter().map(|[name, kind]| format!("{name}::{kind} AS {name}"))).join(", ");
    let target = pipeline.flush(stream)?;
    target.query(&format!("CREATE TEMPORARY TABLE {KEYS} (key text)"))?;
    target
        .query(&format!("DECLARE candidates NO SCROLL CURSOR FOR SELECT ROW({names})::text, {names} FROM {whole}"))?;
    loop {
        stream.keep_alive()?;
        let page = target.query(&format!("FETCH {PAGE_ROWS} FROM candidates"))?;
        if page.is_empty() {
            break;
        }
        let rows = Vec::from_iter(page.into_iter().map(tuple)).join(", ");
        // No column of a table can have the name ctid.
        let typed = format!("SELECT ctid, {casts} FROM (VALUES {rows}) v (ctid, {names})");
        let keys = values(source, &format!("SELECT ctid FROM ({typed}) typed WHERE {bound}"))?;
        if !keys.is_empty() {
            let keys = Vec::from_iter(keys.iter().map(|key| format!("({})", literal(key)))).join(", ");
            target.query(&format!("INSERT INTO {KEYS} VALUES {keys}"))?;
        }
    }
    target.query("CLOSE candidates")?;
    let delete = format!("DELETE FROM {whole} WHERE ROW({names})::text IN (SELECT key FROM {KEYS})");
    pipeline.push(&delete, &[], Expected::Success)?;
    pipeline.push(&format!("DROP TABLE {KEYS}"), &[], Expected::Success)
}

/// A row of VALUES.
fn tuple(row: Row) -> String {
    let texts = row.into_iter().map(|text| text.as_deref().map_or_else(|| "NULL".to_owned(), literal));
    format!("({})", Vec::from_iter(texts).join(", "))
}
