//! The stemmers of distdb are newer than PostgreSQL's, so a word can have two stems.

use super::calls;
use crate::{
    Result,
    cli::replicate::{
        schema::{Item, Kind, Table},
        servers::Source,
        values,
    },
};
use std::collections::BTreeSet;

/// Describes the stored vectors and queries of a PostgreSQL source, and the definitions that make them.
pub fn differences(source: &mut Source, tables: &[Table], items: &[Item]) -> Result<Vec<String>> {
    if source.postgres_version.is_none() {
        return Ok(Vec::new());
    }
    let query = format!(
        "WITH RECURSIVE holders (oid) AS (SELECT oid FROM pg_type WHERE oid IN ('tsvector'::regtype, 'tsquery'::regtype) \
         UNION SELECT t.oid FROM holders h, pg_type t WHERE h.oid IN (typbasetype, typelem) \
         OR typtype = 'c' AND t.oid >= 16384 AND typrelid IN (SELECT attrelid FROM pg_attribute WHERE atttypid = h.oid)) \
         SELECT DISTINCT format('%s.%I', coalesce(pg_partition_root(attrelid), attrelid::regclass), attname) FROM pg_attribute \
         WHERE attrelid = ANY ({}) AND attgenerated = '' AND atttypid IN (TABLE holders) ORDER BY 1",
        Table::oids(tables)
    );
    let stored = values(&mut source.connection, &query)?.into_iter().map(|column| {
        format!("column {column}: searches can miss its stored stems, so compute it again after --finish")
    });
    // Generated columns have a check of their own.
    let defined = items.iter().filter(|it| it.kind == Kind::Define && !it.object.starts_with("table "));
    let objects = BTreeSet::from_iter(defined.filter(|item| stems(&item.text)).map(|item| &item.object));
    Ok(stored.chain(objects.iter().map(|object| format!("{object}: a few words have other stems in distdb"))).collect())
}

/// Whether a piece of SQL turns text into lexemes, with another configuration than `simple`.
pub fn stems(sql: &str) -> bool {
    calls(&sql.replace("('simple'", " ")).any(|name| {
        name.ends_with("to_tsvector") || name.ends_with("to_tsquery") || name.starts_with("tsvector_update_trigger")
    })
}
