//! Recognises the indexes whose keys this node may compute differently from the node that wrote their entries.
//!
//! No query reads such an index. Its table stays writable, and uniqueness is checked against the rows
//! (`coordinator/dml/pipeline/outdated.rs`), until the index is rebuilt (`coordinator/index_rebuilds`).

use super::{
    BindContext,
    index_zones::{calls_routines, has_other_rules},
};
use crate::{
    base::ids::ColumnId,
    catalog::{
        Catalog, Index, StoredSql, Table,
        index::{KEY_REVISION, MIXED_RELEASES, Outdated},
    },
    sql::parse::names_in,
};

/// How the names of the functions and operators begin that revision 1 has corrected.
const JSON_PATHS: [&str; 4] = ["jsonb_path_", "json_exists", "json_query", "json_value"];
const DICTIONARIES: [&str; 7] = ["to_ts", "ts_", "json_to_ts", "jsonb_to_ts", "plainto_", "phraseto_", "websearch_"];
const CASE_RULES: [&str; 9] =
    ["lower", "upper", "initcap", "casefold", "like", "ilike", "similar", "substring", "regexp_"];

/// The `application_name` of automatic rebuilds. The names of their copies end with it.
pub const REBUILDER: &str = "distdb_rebuild";

/// Why an index is outdated, if it is. `are_zones_recorded` says whether the cluster has the feature `bound_definitions`.
pub fn reason(catalog: &Catalog, table: &Table, index: &Index, are_zones_recorded: bool) -> Option<Outdated> {
    if index.stored_sql().next().is_none() || !index.is_maintained() || table.id.is_temporary() {
        return None;
    }
    match index.zone_rules.as_deref() {
        Some(rules) if rules.release == MIXED_RELEASES => Some(Outdated::MixedZones),
        _ if has_other_rules(catalog, index, are_zones_recorded) => Some(Outdated::OtherZones),
        Some(rules) if rules.revision >= KEY_REVISION => None,
        _ => (calls_routines(index) || index.stored_sql().any(|sql| was_corrected(catalog, table, sql)))
            .then_some(Outdated::Corrected),
    }
}

/// The same for a statement that is being bound.
pub fn reason_in(context: &BindContext<'_>, table: &Table, index: &Index) -> Option<Outdated> {
    reason(context.catalog, table, index, context.statistics.has_bound_definitions())
}

/// Whether an index is outdated, and only a rebuild can end that. Other DDL, such as dropping an extension, can end the suspicion
/// that it uses a corrected built-in function.
pub(super) fn needs_rebuild(context: &BindContext<'_>, table: &Table, index: &Index) -> bool {
    reason_in(context, table, index).is_some_and(|reason| reason != Outdated::Corrected || calls_routines(index))
}

/// Whether an expression may use a built-in function whose results have changed. A needless `true` costs one rebuild.
fn was_corrected(catalog: &Catalog, table: &Table, sql: &StoredSql) -> bool {
    let Some(database) = catalog.schema(table.schema).map(|schema| schema.database) else { return false };
    let (text, names) = (sql.text(), names_in(sql.text()));
    let mentions = |starts: &[&str]| names.iter().any(|name| starts.iter().any(|start| name.starts_with(start)));
    let is_collated = |column: ColumnId| {
        let data_type = table.columns.get(usize::from(column.0)).map(|it| it.data_type);
        data_type.is_some_and(|it| it.collation().is_some() || it.kind.is_row())
    };
    // A type that it names may be a domain with a collation.
    let has_collation =
        names.contains("collate") || !sql.meanings().types.is_empty() || sql.row_columns().any(is_collated);
    let follows_case = mentions(&CASE_RULES) || text.contains('~');
    mentions(&JSON_PATHS)
        || text.contains("@?")
        || text.contains("@@")
        || mentions(&DICTIONARIES) && catalog.extension_named(database, "unaccent").is_some()
        || has_collation && (names.contains("citext") || follows_case && catalog.rules_in(database, None).is_none())
}
