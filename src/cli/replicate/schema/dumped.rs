//! The items of a distdb source, from the steps of its dump.

use super::{Excluded, Item, Kind, Table};
use crate::{
    Result,
    base::dump_step::Action,
    cli::{dump, replicate::servers::Source},
};
use std::collections::BTreeMap;

const LABEL_CHARS_MAX: usize = 120;

/// The steps are in the order of their dependencies, so one phase has them all.
pub fn items(source: &mut Source, tables: &[Table], has_owners: bool, excluded: &Excluded) -> Result<Vec<Item>> {
    let connection = &mut source.connection;
    // The dump passes the session's search path on to the steps that call routines.
    connection.query(&source.set_search_path)?;
    let steps = dump::list(connection, &format!("SELECT * FROM pg_catalog.distdb_dump(true, {has_owners})"));
    connection.query("SET search_path = ''")?;
    let tables = BTreeMap::from_iter(tables.iter().map(|table| (table.name.as_str(), table)));
    let mut items = Vec::new();
    for step in steps? {
        match step.action {
            Action::Lock | Action::PrintResult => {}
            Action::Warn => items.push(Item::new(0, Kind::Note, "as in a dump", &step.statement)),
            Action::Print | Action::PrintChecked => {
                items.extend(
                    statement(&step.statement).filter(|it| it.kind == Kind::Prepare || !is_about(&it.text, excluded)),
                );
            }
            Action::Copy | Action::CopySiblings => {
                let name = leading_name(step.statement.trim_start_matches("COPY "));
                if let Some(table) = tables.get(name) {
                    items.push(Item::rows(0, table));
                } else if !excluded.relations.contains_key(name)
                    && !connection.query(&format!("SELECT FROM {name} LIMIT 1"))?.is_empty()
                {
                    items.push(Item::new(
                        0,
                        Kind::Loss,
                        &format!("the rows of table {name}"),
                        "it cannot be published",
                    ));
                }
            }
        }
    }
    Ok(items)
}

fn statement(text: &str) -> Option<Item> {
    let starts = |prefixes: &[&str]| prefixes.iter().any(|prefix| text.starts_with(prefix));
    // The prepared statements load siblings.
    if starts(&["PREPARE ", "DEALLOCATE ", "CREATE PUBLICATION ", "ALTER PUBLICATION ", "COMMENT ON PUBLICATION "]) {
        return None;
    }
    if let Some(name) = text.strip_prefix("REFRESH MATERIALIZED VIEW ") {
        return Some(Item::new(0, Kind::Refresh, name, name));
    }
    let is_global =
        starts(&["DO "]) && (text.contains("THEN CREATE ROLE ") || text.contains("quote_ident(current_database())"));
    let kind = if is_global || starts(&["SET ", "RESET "]) { Kind::Prepare } else { Kind::Define };
    let object = match (text.strip_prefix("CREATE TABLE "), text.strip_prefix("CREATE MATERIALIZED VIEW ")) {
        (Some(rest), _) => format!("table {}", leading_name(rest)),
        (_, Some(rest)) => format!("materialized view {}", leading_name(rest)),
        _ => format!("`{}`", String::from_iter(text.chars().take_while(|it| *it != '\n').take(LABEL_CHARS_MAX))),
    };
    Some(Item::new(0, kind, &object, text))
}

/// Whether a statement of the dump is about something that is left out. Its first schema or qualified name says that.
fn is_about(statement: &str, excluded: &Excluded) -> bool {
    let (mut is_quoted, mut follows_schema) = (false, false);
    let words = statement.split(|it: char| {
        is_quoted ^= it == '"';
        !is_quoted && (it.is_whitespace() || "(),;'".contains(it))
    });
    for word in words {
        let mut is_quoted = false;
        let parts = Vec::from_iter(word.split(|it: char| {
            is_quoted ^= it == '"';
            !is_quoted && it == '.'
        }));
        match parts[..] {
            [schema, name, ..] => {
                return excluded.schemas.contains_key(schema)
                    || excluded.relations.contains_key(&format!("{schema}.{name}"));
            }
            ["IF" | "NOT" | "EXISTS"] => {}
            [schema] if follows_schema => return excluded.schemas.contains_key(schema),
            _ => follows_schema = word == "SCHEMA",
        }
    }
    false
}

/// The text up to the first space outside quotes.
fn leading_name(text: &str) -> &str {
    let mut is_quoted = false;
    let end = text.find(|it: char| {
        is_quoted ^= it == '"';
        it == ' ' && !is_quoted
    });
    &text[..end.unwrap_or(text.len())]
}

/// Splits and merges change a table's placement, and are no change of the schema.
pub fn without_placement(statement: &str) -> &str {
    if statement.starts_with("CREATE MATERIALIZED VIEW ") {
        return statement.split_once(" AS\n").map_or(statement, |(_, query)| query);
    }
    let is_table =
        ["CREATE TABLE ", "CREATE UNLOGGED TABLE ", "DO $do$ BEGIN IF NOT "].iter().any(|it| statement.starts_with(it));
    statement.rsplit_once("\n)").filter(|_| is_table).map_or(statement, |(columns, _)| columns)
}
