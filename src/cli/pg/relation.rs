//! Finds a relation and its columns, also one that `pg_class` leaves out: `kv.records` and those of schema `system`.

use super::{Connection, Event, identifier, literal};
use crate::Result;

/// A table, view, index or sequence.
pub struct Relation {
    /// As a SQL literal.
    pub oid: String,
    pub schema: String,
    pub name: String,
    /// As `relkind` in `pg_class`.
    pub kind: char,
    is_listed: bool,
}

impl Relation {
    /// `name` is written as in SQL, and follows the search path.
    pub fn find(connection: &mut Connection, name: &str) -> Result<Option<Relation>> {
        let name = literal(name);
        let found: Vec<[String; 4]> = connection.texts(&format!(
            "SELECT r.oid, n.nspname, coalesce(c.relname::text, r.parts[cardinality(r.parts)]), c.relkind \
             FROM (SELECT pg_catalog.to_regclass({name})::oid AS oid, \
             pg_catalog.parse_ident({name}) AS parts) r \
             LEFT JOIN pg_catalog.pg_class c ON c.oid = r.oid \
             LEFT JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace WHERE r.oid IS NOT NULL"
        ))?;
        Ok(found.into_iter().next().map(|[oid, schema, name, relkind]| {
            let (schema, kind) = match relkind.chars().next() {
                Some(kind) => (schema, kind),
                None if name == "records" => ("kv".into(), 'r'),
                None => ("system".into(), 'v'),
            };
            Relation { oid: literal(&oid), schema, name, kind, is_listed: !relkind.is_empty() }
        }))
    }

    pub fn sql_name(&self) -> String {
        format!("{}.{}", identifier(&self.schema), identifier(&self.name))
    }

    /// A FROM item `a` with the relation's rows of `pg_attribute`.
    pub fn attributes(&self, connection: &mut Connection) -> Result<String> {
        const NAMES: &str = "attnum, attname, atttypid, atttypmod, attnotnull, attidentity, attgenerated";
        if self.is_listed {
            let condition = format!("attrelid = {} AND attnum > 0 AND NOT attisdropped", self.oid);
            return Ok(format!("(SELECT {NAMES} FROM pg_catalog.pg_attribute WHERE {condition}) a"));
        }
        connection.start(&format!("SELECT * FROM {} LIMIT 0", self.sql_name()))?;
        let mut columns = Vec::new();
        connection.finish_with(|event| {
            if let Event::Columns(found) = event {
                columns = found;
            }
        })?;
        let rows = columns.iter().zip(1..).map(|(column, number)| {
            let is_key = self.kind == 'r' && column.name.ends_with("_key");
            format!("({number}, {}, {}::oid, -1, {is_key}, '', '')", literal(&column.name), column.type_oid)
        });
        Ok(format!("(VALUES {}) a ({NAMES})", rows.collect::<Vec<_>>().join(", ")))
    }

    /// The FROM and WHERE clauses that select the relation's row of `system.tables`.
    pub fn placement(&self) -> String {
        let (schema, name) = (literal(&self.schema), literal(&self.name));
        format!("FROM system.tables WHERE schema_name = {schema} AND table_name = {name}")
    }
}
