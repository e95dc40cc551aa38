//! What the optimizer assumes of system relations: the figures of a database with some two hundred tables.
//!
//! They need only be right in proportion. What matters is that a join on `attnum`, a column's name or a schema is known to
//! match many rows, and one on an oid few.

use crate::base::types::{DataType, TypeKind};

const TABLES: f64 = 200.0;

/// Rows of a relation, named `schema.name`.
pub fn rows(relation: &str) -> f64 {
    match relation.split_once('.').map_or(relation, |(_, name)| name) {
        "pg_attribute" | "columns" | "pg_depend" | "column_privileges" => 20.0 * TABLES,
        "pg_class" | "pg_proc" | "pg_operator" | "table_constraints" | "table_privileges" => 5.0 * TABLES,
        "pg_type" | "pg_index" | "pg_constraint" | "pg_attrdef" | "key_column_usage" | "constraint_column_usage" => {
            3.0 * TABLES
        }
        "pg_namespace" | "schemata" | "pg_database" | "pg_am" | "pg_tablespace" | "pg_language" | "pg_extension"
        | "pg_roles" => 5.0,
        _ => TABLES,
    }
}

/// Different values in one of its columns; `None` is a hidden column.
pub fn distinct(relation: &str, column: Option<&(&str, DataType)>) -> f64 {
    let Some(&(name, data_type)) = column else { return 1.0 };
    let ends_with = |endings: &[&str]| endings.iter().any(|ending| name.ends_with(ending));
    let different = match data_type.kind {
        TypeKind::Bool | TypeKind::Char => 3.0,
        _ if ends_with(&[
            "namespace",
            "schema",
            "schemaname",
            "catalog",
            "owner",
            "classid",
            "classoid",
            "relam",
            "_type",
        ]) =>
        {
            3.0
        }
        TypeKind::Int2 => 15.0,
        _ if ends_with(&["subid", "position", "typid", "collation"]) => 15.0,
        _ if ends_with(&["attname", "column_name"]) => 50.0,
        _ if name == "attrelid" => 3.0 * TABLES,
        _ if ends_with(&["indrelid", "conrelid", "confrelid", "adrelid", "table_name", "tablename"]) => TABLES,
        _ => f64::MAX,
    };
    different.min(rows(relation))
}
