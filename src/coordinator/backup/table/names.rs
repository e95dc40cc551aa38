//! The names of a restored table, in the backup and in the target.

use crate::{
    base::{ids::SchemaId, limits::IDENTIFIER_BYTES_MAX, sqlstate::SqlState},
    catalog::{
        Catalog, Schema, Table, TableKind,
        key_text::{name_path as path, qualified_name},
    },
    error::{Error, Result},
    sql::names::quote,
};

/// The most tables that an error lists.
const LISTED_MAX: usize = 20;

/// `database.schema.name`.
pub(super) fn qualified(catalog: &Catalog, oid: u32) -> String {
    qualified_name(catalog, oid).unwrap_or_default()
}

/// `schema.name` as SQL text, or only the name of an object outside the schemas, such as a publication.
pub(super) fn in_sql(catalog: &Catalog, oid: u32) -> String {
    match path(catalog, oid) {
        Some([_, schema, name]) => format!("{}.{}", quote(schema), quote(name)),
        None => quote(catalog.object(oid).and_then(|object| catalog.name_of(object)).unwrap_or_default()),
    }
}

/// The only table of the backup whose qualified name ends with `written`.
pub(super) fn find<'b>(backup: &'b Catalog, written: &str) -> Result<&'b Table> {
    let is_named = |table: &Table| {
        path(backup, table.id.0).is_some_and(|path| (0..path.len()).any(|from| path[from..].join(".") == written))
    };
    let list = |tables: &[&Table]| {
        Vec::from_iter(tables.iter().take(LISTED_MAX).map(|table| qualified(backup, table.id.0))).join(", ")
    };
    let all: Vec<&Table> = backup.tables_to_back_up().map(|table| &**table).collect();
    let found: Vec<&Table> = all.iter().copied().filter(|table| is_named(table)).collect();
    match found[..] {
        [table] if table.kind == TableKind::Ordinary => Ok(table),
        [_] => Err(Error::new(SqlState::WRONG_OBJECT_TYPE, format!("\"{written}\" is a materialized view"))
            .with_hint("Restore its tables, and create it again.")),
        [] => Err(Error::new(SqlState::UNDEFINED_TABLE, format!("the backup has no table \"{written}\""))
            .with_detail(format!("Among its {} tables are: {}.", all.len(), list(&all)))
            .with_hint("Spell the name as the catalog does, without quotes.")),
        _ => Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("the backup has several tables \"{written}\""))
            .with_hint(format!("Name one of them: {}.", list(&found)))),
    }
}

/// The schema and the name that a table gets in the target. What `new_name` leaves out is as in the backup.
pub(super) fn destination(
    backup: &Catalog,
    target: &Catalog,
    table: &Table,
    new_name: Option<&str>,
) -> Result<(Schema, String)> {
    let mut path = path(backup, table.id.0).unwrap_or_default();
    let given: Vec<&str> = new_name.into_iter().flat_map(|name| name.split('.')).collect();
    let is_valid = |part: &&str| (1..=IDENTIFIER_BYTES_MAX).contains(&part.len()) && !part.contains(['\0', '"']);
    let Some(kept) = path.len().checked_sub(given.len()).filter(|_| given.iter().all(is_valid)) else {
        let hint =
            format!("Write [[database.]schema.]table without quotes, each of 1 to {IDENTIFIER_BYTES_MAX} bytes.");
        return Err(Error::new(SqlState::INVALID_NAME, "the new name of the table is not valid").with_hint(hint));
    };
    path[kept..].copy_from_slice(&given);
    let [database, schema, name] = path;
    let found = target.database(database).and_then(|database| target.resolve_schema(database.id, schema));
    let found = found.ok_or_else(|| {
        Error::new(SqlState::INVALID_SCHEMA_NAME, format!("the target has no schema \"{database}.{schema}\""))
            .with_hint("Create it, or name another with --as database.schema.table.")
    })?;
    if is_taken(target, found.id, name) {
        return Err(Error::new(SqlState::DUPLICATE_TABLE, format!("\"{}\" already exists", path.join(".")))
            .with_hint("A restore never overwrites data. Choose another name with --as, or drop the table first."));
    }
    Ok((Schema::clone(found), name.to_owned()))
}

/// Whether a relation or a type has a name.
pub(super) fn is_taken(catalog: &Catalog, schema: SchemaId, name: &str) -> bool {
    catalog.relation(schema, name).is_some() || catalog.type_oid_named(schema, name).is_some()
}

/// A free name for an index or a sequence of a table that is renamed from `old` to `new`.
pub(super) fn derived(name: &str, (old, new): (&str, &str), is_free: impl Fn(&str) -> bool) -> String {
    let rest = name.strip_prefix(old).filter(|rest| rest.starts_with('_'));
    let stem = rest.map_or_else(|| name.to_owned(), |rest| format!("{new}{rest}"));
    let numbered = |number: u64| {
        let suffix = if number == 0 { String::new() } else { number.to_string() };
        let fits = |(at, character): &(usize, char)| at + character.len_utf8() + suffix.len() <= IDENTIFIER_BYTES_MAX;
        stem.char_indices().take_while(fits).map(|(_, character)| character).chain(suffix.chars()).collect::<String>()
    };
    (0..).map(numbered).find(|name| is_free(name)).unwrap_or_default()
}
