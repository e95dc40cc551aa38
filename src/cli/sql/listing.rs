//! The catalog queries behind the commands that list objects, such as `\dt`.

use super::command::unquote;
use crate::{
    Result,
    cli::pg::{Connection, literal},
};

/// Relations `c` with their schemas `n`.
pub const RELATIONS: &str = "pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace";
pub const IS_USER_SCHEMA: &str = "n.nspname NOT IN ('pg_catalog', 'information_schema')";
const TYPE_AND_OWNER: &str = ", CASE relkind WHEN 'v' THEN 'view' WHEN 'm' THEN 'materialized view' \
    WHEN 'S' THEN 'sequence' ELSE 'table' END AS type, pg_get_userbyid(relowner) AS owner";
const PLACEMENT: &str = ", coalesce(replication, '') AS replication, coalesce(replication_factor::text, '') AS rf, \
    concat_ws(' ', partitions, partitioning) AS partitions";
const SIZE: &str = ", coalesce(pg_size_pretty(pg_table_size(oid)), '') AS size";
const COMMENT: &str = ", coalesce(obj_description(oid, 'pg_class'), '') AS description";
const ROLES: &str = "SELECT rolname AS role, concat_ws(', ', CASE WHEN rolsuper THEN 'Superuser' END, \
    CASE WHEN NOT rolinherit THEN 'No inheritance' END, CASE WHEN rolcreaterole THEN 'Create role' END, \
    CASE WHEN rolcreatedb THEN 'Create DB' END, CASE WHEN NOT rolcanlogin THEN 'Cannot login' END, \
    nullif(rolconnlimit, -1) || ' connections', 'Password valid until ' || rolvaliduntil) AS attributes, \
    ARRAY(SELECT pg_get_userbyid(m.roleid) FROM pg_catalog.pg_auth_members m WHERE m.member = r.oid ORDER BY 1) AS member_of";
const FUNCTIONS: &str = "SELECT n.nspname AS schema, proname AS name, coalesce(pg_get_function_result(p.oid), '') AS result, \
    pg_get_function_arguments(p.oid) AS arguments, \
    CASE prokind WHEN 'a' THEN 'aggregate' WHEN 'w' THEN 'window' WHEN 'p' THEN 'procedure' ELSE 'function' END AS type";
const FUNCTION_DETAILS: &str = ", CASE provolatile WHEN 'i' THEN 'immutable' WHEN 's' THEN 'stable' ELSE 'volatile' END \
    AS volatility, pg_get_userbyid(proowner) AS owner, \
    (SELECT lanname FROM pg_catalog.pg_language l WHERE l.oid = prolang) AS language, prosrc AS source, \
    coalesce(obj_description(p.oid, 'pg_proc'), '') AS description";

/// The query of a command, if it is a listing. As in psql, `+` adds columns and `S` adds built-in objects.
pub fn query(connection: &mut Connection, command: &str, pattern: &str) -> Result<Option<String>> {
    let (is_verbose, has_system) = (command.contains('+'), command.contains('S'));
    let more = |columns: &[&str]| if is_verbose { columns.concat() } else { String::new() };
    let (kinds, columns) = match command.trim_end_matches(['+', 'S']) {
        "d" => ("'r', 'p', 'v', 'm', 'S'", format!("{TYPE_AND_OWNER}{}", more(&[PLACEMENT, SIZE, COMMENT]))),
        "dt" => ("'r', 'p'", more(&[TYPE_AND_OWNER, PLACEMENT, SIZE, COMMENT])),
        "dv" => ("'v'", format!("{TYPE_AND_OWNER}{}", more(&[COMMENT]))),
        "dm" => ("'m'", format!("{TYPE_AND_OWNER}{}", more(&[PLACEMENT, SIZE, COMMENT]))),
        "ds" => ("'S'", format!("{TYPE_AND_OWNER}{}", more(&[COMMENT]))),
        "di" => ("'i'", format!(", pg_get_indexdef(oid) AS definition{}", more(&[SIZE, COMMENT]))),
        other => return Ok(other_objects(other, pattern, is_verbose, has_system)),
    };
    let from = relations(connection, kinds, pattern, has_system)?;
    let join = more(&["LEFT JOIN system.tables ON schema_name = nspname AND table_name = relname"]);
    Ok(Some(format!("SELECT nspname AS schema, relname AS name{columns} FROM {from} {join} ORDER BY 1, 2")))
}

fn other_objects(command: &str, pattern: &str, is_verbose: bool, has_system: bool) -> Option<String> {
    let more = |columns: &'static str| if is_verbose { columns } else { "" };
    let (name, has_system) = (like(pattern), has_system || !pattern.is_empty());
    Some(match command {
        "df" => format!(
            "{FUNCTIONS}{} FROM pg_catalog.pg_proc p JOIN pg_catalog.pg_namespace n ON n.oid = pronamespace \
             WHERE {} ORDER BY 1, 2, 4",
            more(FUNCTION_DETAILS),
            matches(pattern, "proname", has_system)
        ),
        "du" | "dg" => format!(
            "{ROLES}{} FROM pg_catalog.pg_roles r WHERE rolname LIKE {name} AND ({has_system} OR rolname !~ '^pg_') ORDER BY 1",
            more(", coalesce(shobj_description(r.oid, 'pg_authid'), '') AS description")
        ),
        "dn" => format!(
            "SELECT nspname AS schema{} FROM pg_catalog.pg_namespace n \
             WHERE nspname LIKE {name} AND ({has_system} OR {IS_USER_SCHEMA}) ORDER BY 1",
            more(
                ", pg_get_userbyid(nspowner) AS owner, coalesce(obj_description(oid, 'pg_namespace'), '') AS description"
            )
        ),
        "l" => format!(
            "SELECT datname AS database{} FROM pg_catalog.pg_database WHERE datname LIKE {name} ORDER BY 1",
            more(
                ", pg_get_userbyid(datdba) AS owner, coalesce(shobj_description(oid, 'pg_database'), '') AS description"
            )
        ),
        _ => return None,
    })
}

/// A FROM item with the relations of these kinds that match the pattern. A pattern with a schema also finds those that
/// `pg_class` leaves out.
pub fn relations(connection: &mut Connection, kinds: &str, pattern: &str, has_system: bool) -> Result<String> {
    let mut all = format!(
        "SELECT c.oid, nspname::text, relname::text, relkind::text, relowner FROM {RELATIONS} WHERE relkind IN ({kinds})"
    );
    if let Some(schema) = split(pattern).map(|(schema, _)| schema).or(has_system.then_some("*")) {
        let mut unlisted = Vec::new();
        if kinds.contains('r') {
            unlisted.push("SELECT schema_name, table_name, 'r' FROM system.tables WHERE schema_name = 'kv'".to_owned());
        }
        // Users look for the views of `system` among the tables too.
        if kinds.contains(['r', 'v'])
            && !connection.query(&format!("SELECT 1 WHERE 'system' LIKE {}", like(schema)))?.is_empty()
        {
            let names: Vec<[String; 2]> = connection.texts("SHOW TABLES FROM system")?;
            unlisted.extend(names.iter().map(|[_, name]| format!("SELECT 'system', {}, 'v'", literal(name))));
        }
        if !unlisted.is_empty() {
            all += &format!(
                " UNION ALL SELECT NULL, s, t, k, 10::oid FROM ({}) u (s, t, k) \
                 WHERE NOT EXISTS (SELECT FROM {RELATIONS} WHERE nspname = s AND relname = t)",
                unlisted.join(" UNION ALL ")
            );
        }
    }
    Ok(format!("(SELECT * FROM ({all}) n WHERE {}) r", matches(pattern, "relname", has_system)))
}

/// The parts of `SCHEMA.NAME`.
fn split(pattern: &str) -> Option<(&str, &str)> {
    let mut is_quoted = false;
    pattern.split_once(|character: char| {
        is_quoted ^= character == '"';
        character == '.' && !is_quoted
    })
}

/// The condition for `[SCHEMA.]NAME`. Without a schema it covers all of the user's.
fn matches(pattern: &str, column: &str, has_system: bool) -> String {
    match split(pattern) {
        Some((schema, name)) => format!("n.nspname LIKE {} AND {column} LIKE {}", like(schema), like(name)),
        None => format!("({has_system} OR {IS_USER_SCHEMA}) AND {column} LIKE {}", like(pattern)),
    }
}

/// In double quotes, case matters and there are no wildcards.
fn like(part: &str) -> String {
    let part = if part.starts_with('\'') { unquote(part) } else { part.to_owned() };
    let escaped = part.replace('\\', "\\\\").replace('%', "\\%").replace('_', "\\_");
    let count = escaped.split('"').count();
    let pieces = escaped.split('"').enumerate().map(|(position, piece)| match piece {
        _ if position % 2 == 1 => piece.to_owned(),
        "" if count == 1 => "%".into(),
        // Between the halves of a doubled quote.
        "" if position > 0 && position + 1 < count => "\"".into(),
        _ => piece.to_ascii_lowercase().replace('*', "%").replace('?', "_"),
    });
    literal(&pieces.collect::<String>())
}
