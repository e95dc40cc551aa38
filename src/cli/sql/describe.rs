//! `\d NAME`: the columns of a relation, what belongs to it, and where its rows are.

use super::{
    listing,
    output::{Format, Printer, Style},
    shell::{Outcome, Shell},
};
use crate::{
    Error, Result,
    base::sqlstate::SqlState,
    cli::{
        pg::{Column, Connection, Relation, Row},
        table::printable,
    },
};
use std::io::Write;

const TEXT_OID: u32 = 25;
const CRDT_TYPES: [&str; 4] = ["gcounter", "pncounter", "gset", "orset"];
/// What follows the columns: a title, and the query for its lines, in which `$1` is the relation's oid.
const SECTIONS: [(&str, &str); 7] = [
    (
        "Indexes",
        "SELECT c.relname || CASE WHEN i.indisprimary THEN ' PRIMARY KEY' WHEN i.indisunique THEN ' UNIQUE' ELSE '' END \
         || ' ' || regexp_replace(substring(pg_get_indexdef(c.oid) FROM ' USING ([a-z]+ .*)$'), '^btree ', '') \
         || CASE WHEN i.indisvalid THEN '' ELSE ' INVALID' END \
         FROM pg_catalog.pg_index i JOIN pg_catalog.pg_class c ON c.oid = i.indexrelid \
         WHERE i.indrelid = $1 ORDER BY i.indisprimary DESC, c.relname",
    ),
    (
        "Check constraints",
        "SELECT conname || ' ' || pg_get_constraintdef(oid, true) FROM pg_catalog.pg_constraint \
         WHERE conrelid = $1 AND contype = 'c' ORDER BY 1",
    ),
    (
        "Foreign-key constraints",
        "SELECT conname || ' ' || pg_get_constraintdef(oid, true) FROM pg_catalog.pg_constraint \
         WHERE conrelid = $1 AND contype = 'f' ORDER BY 1",
    ),
    (
        "Referenced by",
        "SELECT 'TABLE ' || conrelid::regclass::text || ' CONSTRAINT ' || conname || ' ' || pg_get_constraintdef(oid, true) \
         FROM pg_catalog.pg_constraint WHERE confrelid = $1 ORDER BY 1",
    ),
    (
        "Triggers",
        "SELECT substring(pg_get_triggerdef(oid, true) FROM 'TRIGGER (.*)$') \
         || CASE tgenabled WHEN 'D' THEN ' (disabled)' ELSE '' END FROM pg_catalog.pg_trigger WHERE tgrelid = $1 ORDER BY 1",
    ),
    ("Index", "SELECT pg_get_indexdef(indexrelid) FROM pg_catalog.pg_index WHERE indexrelid = $1"),
    (
        "Sequence",
        "SELECT concat_ws(' ', 'AS', format_type(seqtypid, NULL), 'START', seqstart, 'INCREMENT', seqincrement, \
         'MINVALUE', seqmin, 'MAXVALUE', seqmax, 'CACHE', seqcache, CASE WHEN seqcycle THEN 'CYCLE' END) \
         FROM pg_catalog.pg_sequence WHERE seqrelid = $1",
    ),
];
const VERBOSE_SECTIONS: [(&str, &str); 3] = [
    ("View definition", "SELECT pg_get_viewdef($1::oid, true)"),
    ("Description", "SELECT obj_description($1::oid, 'pg_class')"),
    ("Estimated size", "SELECT pg_size_pretty(nullif(pg_total_relation_size($1::oid), 0))"),
];
/// Two lines from a row of `system.tables`.
const PLACEMENT: &str = "concat_ws(', ', 'replication ' || replication, 'replication_factor ' || replication_factor, \
    'conflict ' || conflict, 'write_quorum ' || write_quorum, 'read_quorum ' || read_quorum, \
    CASE WHEN sloppy THEN 'sloppy' END, 'topology ' || nullif(topology, 'mesh'), 'sync_followers ' || sync_followers, \
    'failover ' || failover), \
    concat_ws(', ', 'partitioning ' || partitioning, 'partitions ' || partitions, 'engine ' || nullif(engine, 'lsm')), \
    'leader_zone ' || leader_zone";

/// Describes the relation of this name, or all that match a pattern.
pub fn run(shell: &mut Shell, command: &str, pattern: &str) -> Outcome {
    let (is_verbose, has_system) = (command.contains('+'), command.contains('S'));
    let mut names = vec![[pattern.to_owned()]];
    let has_wildcard = pattern.split('"').step_by(2).any(|part| part.contains(['*', '?']));
    if has_wildcard {
        let from = listing::relations(&mut shell.connection, "'r', 'p', 'v', 'm', 'S'", pattern, has_system)?;
        names = shell.connection.texts(&format!("SELECT format('%I.%I', nspname, relname) FROM {from} ORDER BY 1"))?;
    }
    let absent = || {
        Error::new(SqlState::UNDEFINED_TABLE, format!("there is no table {pattern}"))
            .with_hint("\\dt lists the tables.")
    };
    if names.is_empty() {
        return Err(absent().into());
    }
    for [name] in names {
        let relation = Relation::find(&mut shell.connection, &name)?.ok_or_else(absent)?;
        describe(shell, &relation, is_verbose)?;
    }
    Ok(())
}

fn describe(shell: &mut Shell, relation: &Relation, is_verbose: bool) -> Outcome {
    let definition = definition(&mut shell.connection, relation)?;
    let rows = columns(&mut shell.connection, relation, &definition, is_verbose)?;
    if shell.style.is_for_people() {
        let kind = match relation.kind {
            'v' => "View",
            'm' => "Materialized view",
            'i' => "Index",
            'S' => "Sequence",
            'c' => "Composite type",
            _ => "Table",
        };
        writeln!(shell.out, "{kind} \"{}.{}\"", printable(&relation.schema), printable(&relation.name))?;
    }
    let names = ["column", "type", "nullable", "default"].into_iter().chain(is_verbose.then_some("description"));
    let header = names.map(|name| Column { name: name.into(), type_oid: TEXT_OID }).collect();
    let format = if shell.style.format == Format::Auto { Format::Table } else { shell.style.format };
    let mut printer = Printer::new(Style { format, ..shell.style }, header);
    rows.iter().try_for_each(|row| printer.row(row, &mut shell.out))?;
    printer.finish(&mut shell.out)?;
    if !shell.style.is_for_people() {
        return Ok(());
    }
    for (title, query) in SECTIONS.iter().chain(VERBOSE_SECTIONS.iter().filter(|_| is_verbose)) {
        let lines = shell.connection.query(&query.replace("$1", &relation.oid))?;
        section(shell, title, &lines)?;
    }
    let mut lines = shell.connection.query(&format!("SELECT {PLACEMENT} {}", relation.placement()))?;
    let clause = definition.lines().find_map(|line| line.strip_prefix(") PARTITION BY ")).map(|rest| {
        let key = rest.split_once(" WITH (").map_or(rest.trim_end_matches(';'), |(key, _)| key);
        format!("PARTITION BY {key}")
    });
    lines.push(vec![clause]);
    section(shell, "Placement", &lines)?;
    if is_verbose && !definition.is_empty() {
        let lines = shell.connection.query(&partitions(relation))?;
        section(shell, "Partitions", &lines)?;
    }
    Ok(())
}

/// The text of SHOW CREATE TABLE, which alone names CRDT types and the partition key. Empty if the user may not ask for it.
fn definition(connection: &mut Connection, relation: &Relation) -> Result<String> {
    let query = format!("SELECT 1 {} AND has_table_privilege({}::oid, 'SELECT')", relation.placement(), relation.oid);
    if relation.kind != 'r' || connection.query(&query)?.is_empty() {
        return Ok(String::new());
    }
    let rows: Vec<[String; 2]> = connection.texts(&format!("SHOW CREATE TABLE {}", relation.sql_name()))?;
    Ok(rows.into_iter().map(|[_, text]| text).collect())
}

fn columns(connection: &mut Connection, relation: &Relation, definition: &str, is_verbose: bool) -> Result<Vec<Row>> {
    let (attributes, oid) = (relation.attributes(connection)?, &relation.oid);
    let rows: Vec<[String; 6]> = connection.texts(&format!(
        "SELECT quote_ident(attname), attname, format_type(atttypid, atttypmod), CASE WHEN attnotnull THEN 'not null' END, \
         CASE WHEN attidentity = 'a' THEN 'generated always as identity' \
         WHEN attidentity = 'd' THEN 'generated by default as identity' \
         WHEN attgenerated = 's' THEN 'generated always as (' || pg_get_expr(adbin, adrelid, true) || ') stored' \
         WHEN attgenerated = 'v' THEN 'generated always as (' || pg_get_expr(adbin, adrelid, true) || ')' \
         ELSE pg_get_expr(adbin, adrelid) END, col_description({oid}, attnum) \
         FROM {attributes} LEFT JOIN pg_catalog.pg_attrdef ON adrelid = {oid} AND adnum = attnum ORDER BY attnum"
    ))?;
    let rows = rows.into_iter().map(|[quoted, name, read_type, nullable, default, comment]| {
        let crdt = CRDT_TYPES.into_iter().find(|crdt| definition.contains(&format!("\n    {quoted} {crdt} ")));
        let cells = [name, crdt.map_or(read_type, String::from), nullable, default];
        cells.into_iter().chain(is_verbose.then_some(comment)).map(Some).collect::<Row>()
    });
    Ok(rows.collect())
}

/// The query for each partition of a range table with its bounds, or else for the number of partitions on each set of nodes.
fn partitions(relation: &Relation) -> String {
    format!(
        "SELECT coalesce(bounds, count(*)::text) || ' on ' || nodes FROM (SELECT pid, array_to_string(replicas, ', ') AS nodes, \
         CASE partitioning WHEN 'range' THEN concat('[', lower, ', ', upper, ')') END AS bounds \
         FROM system.partitions JOIN (SELECT * {}) t USING (schema_name, table_name)) p GROUP BY bounds, nodes ORDER BY min(pid)",
        relation.placement()
    )
}

fn section(shell: &mut Shell, title: &str, rows: &[Row]) -> Outcome {
    let lines: Vec<String> = rows.iter().flatten().flatten().flat_map(|text| text.lines()).map(printable).collect();
    if !lines.is_empty() {
        writeln!(shell.out, "{title}:\n  {}\n", lines.join("\n  "))?;
    }
    Ok(())
}
