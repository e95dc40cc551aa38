//! The catalog queries behind `\d` and the listing commands.

use super::{
    command::unquote,
    output::Format,
    script::Script,
    shell::{Outcome, Shell},
};
use crate::{
    Error,
    base::sqlstate::SqlState,
    cli::{pg::literal, table::printable},
};
use std::io::Write;

pub const SCHEMAS: &str = "SELECT nspname AS schema FROM pg_catalog.pg_namespace \
    WHERE nspname NOT IN ('pg_catalog', 'information_schema', 'pg_toast') ORDER BY 1";
pub const DATABASES: &str = "SELECT datname AS database FROM pg_catalog.pg_database ORDER BY 1";
/// Relations `c` with their schemas `n`.
pub const RELATIONS: &str = "pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace";
pub const IS_USER_SCHEMA: &str = "n.nspname NOT IN ('pg_catalog', 'information_schema')";

pub fn tables(pattern: &str) -> String {
    format!(
        "SELECT n.nspname AS schema, c.relname AS name FROM {RELATIONS} \
         WHERE c.relkind IN ('r', 'p', 'v') AND {} ORDER BY 1, 2",
        matches(pattern)
    )
}

pub fn indexes(pattern: &str) -> String {
    format!(
        "SELECT n.nspname AS schema, c.relname AS name, pg_catalog.pg_get_indexdef(c.oid) AS definition \
         FROM {RELATIONS} WHERE c.relkind = 'i' AND {} ORDER BY 1, 2",
        matches(pattern)
    )
}

/// Prints the columns and indexes of a table.
pub fn table(shell: &mut Shell, name: &str, script: &mut Script) -> Outcome {
    let found = shell.connection.query(&format!("SELECT pg_catalog.to_regclass({})::oid", literal(name)))?;
    let Some(oid) = found.into_iter().flatten().flatten().next().map(|oid| literal(&oid)) else {
        let error = Error::new(SqlState::UNDEFINED_TABLE, format!("there is no table {name}"));
        return Err(error.with_hint("\\dt lists the tables.").into());
    };
    let columns = format!(
        "SELECT a.attname AS column, pg_catalog.format_type(a.atttypid, a.atttypmod) AS type, \
         CASE WHEN a.attnotnull THEN 'not null' ELSE '' END AS nullable, \
         coalesce(pg_catalog.pg_get_expr(d.adbin, d.adrelid), '') AS default \
         FROM pg_catalog.pg_attribute a \
         LEFT JOIN pg_catalog.pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum \
         WHERE a.attrelid = {oid} AND a.attnum > 0 AND NOT a.attisdropped ORDER BY a.attnum"
    );
    shell.execute(&columns, script, None)?;
    if shell.style.format == Format::Csv || shell.style.rows_only {
        return Ok(());
    }
    let indexes = shell.connection.query(&format!(
        "SELECT c.relname || CASE WHEN i.indisprimary THEN ' PRIMARY KEY' WHEN i.indisunique THEN ' UNIQUE' ELSE '' END \
         || ' ' || substring(pg_catalog.pg_get_indexdef(c.oid) FROM ' USING [a-z]+ (.*)$') \
         FROM pg_catalog.pg_index i JOIN pg_catalog.pg_class c ON c.oid = i.indexrelid \
         WHERE i.indrelid = {oid} ORDER BY i.indisprimary DESC, c.relname"
    ))?;
    let lines: Vec<String> = indexes.iter().flatten().flatten().map(|index| printable(index)).collect();
    if !lines.is_empty() {
        writeln!(shell.out, "Indexes:\n  {}\n", lines.join("\n  "))?;
    }
    Ok(())
}

/// The condition for `[SCHEMA.]NAME`. Without a schema it covers all but the system's.
fn matches(pattern: &str) -> String {
    let mut is_quoted = false;
    let is_period = |character: char| {
        is_quoted ^= character == '"';
        character == '.' && !is_quoted
    };
    match pattern.split_once(is_period) {
        Some((schema, name)) => format!("n.nspname LIKE {} AND c.relname LIKE {}", like(schema), like(name)),
        None => format!("{IS_USER_SCHEMA} AND c.relname LIKE {}", like(pattern)),
    }
}

/// In double quotes, case matters and there are no wildcards.
fn like(part: &str) -> String {
    let escaped = unquote(part).replace('\\', "\\\\").replace('%', "\\%").replace('_', "\\_");
    literal(&match part {
        "" => "%".into(),
        _ if part.starts_with('"') => escaped,
        _ => escaped.to_ascii_lowercase().replace('*', "%").replace('?', "_"),
    })
}
