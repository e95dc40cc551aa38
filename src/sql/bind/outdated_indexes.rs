//! Recognises the indexes whose keys this node may compute differently from the node that wrote their entries.
//!
//! No query reads such an index. Its table stays writable, and uniqueness is checked against the rows
//! (`coordinator/dml/pipeline/outdated.rs`), until the index is rebuilt (`coordinator/index_rebuilds`).

use super::{
    BindContext, citext,
    index_routines::reach_of,
    index_zones::{calls_routines, entry_sql, has_other_rules},
    row_comparison::has_inexact_keys,
};
use crate::{
    base::{
        features::Feature,
        ids::ColumnId,
        types::{DataType, TypeKind},
    },
    catalog::{
        Catalog, Index, Routine, StoredSql, Table,
        index::{KEY_REVISION, MIXED_RELEASES, Outdated, ZoneRules},
    },
    sql::{
        expr::{function, resolve::Slot},
        parse::{has_dynamic_sql, names_in},
    },
};

/// How the names of the functions and operators begin that revision 1 has corrected.
const JSON_PATHS: [&str; 4] = ["jsonb_path_", "json_exists", "json_query", "json_value"];
const DICTIONARIES: [&str; 7] = ["to_ts", "ts_", "json_to_ts", "jsonb_to_ts", "plainto_", "phraseto_", "websearch_"];
const CASE_RULES: [&str; 9] =
    ["lower", "upper", "initcap", "casefold", "like", "ilike", "similar", "substring", "regexp_"];

/// What revision 2 has corrected, besides the functions of `citext` and the comparison of rows.
const OF_REVISION_2: [&str; 10] = [
    "unaccent",
    "jsonb_path_",
    "json_exists",
    "json_query",
    "json_value",
    "json_table",
    "@?",
    "casefold",
    "_agg_strict",
    "absent",
];

/// How the names begin by which a routine can get a float from other values, besides those of plain functions.
const FLOAT_SOURCES: [&str; 12] =
    ["real", "double", "float", "_float", "^", "|/", "||/", "corr", "covar_", "regr_", "percent", "cume_dist"];

/// The `application_name` of automatic rebuilds. The names of their copies end with it.
pub const REBUILDER: &str = "distdb_rebuild";

/// The revision of the functions that all nodes have. Release 0.4 has revision 1.
pub fn common_revision(is_enabled: impl Fn(Feature) -> bool) -> u16 {
    let features = [Feature::CorrectedResults, Feature::ExactChanges];
    1 + features.into_iter().take_while(|it| is_enabled(*it)).count() as u16
}

/// Whether that is the revision of this node.
pub fn are_all_upgraded(is_enabled: impl Fn(Feature) -> bool) -> bool {
    common_revision(is_enabled) == KEY_REVISION
}

/// Why an index is outdated, if it is.
pub fn reason(catalog: &Catalog, table: &Table, index: &Index) -> Option<Outdated> {
    if entry_sql(table, index).next().is_none() || !index.is_maintained() || table.id.is_temporary() {
        return None;
    }
    match index.zone_rules.as_deref() {
        Some(rules) if rules.release == MIXED_RELEASES => Some(Outdated::MixedZones),
        _ if has_other_rules(catalog, index) => Some(Outdated::OtherZones),
        Some(rules) if rules.revision >= KEY_REVISION => None,
        rules => {
            let revision = rules.map_or(0, |it| it.revision);
            let needs_revision_1 =
                || calls_routines(index) || entry_sql(table, index).any(|sql| was_corrected(catalog, table, sql));
            (revision < 1 && needs_revision_1()
                || revision < 2 && needs_revision_2(catalog, table, index, rules)
                || rules.is_some_and(|rules| needs_revision_3(catalog, rules)))
            .then_some(Outdated::Corrected)
        }
    }
}

/// Whether an index is outdated, and only a rebuild can end that. Other DDL, such as dropping an extension, can end the suspicion
/// that it uses a corrected built-in function.
pub(super) fn needs_rebuild(context: &BindContext<'_>, table: &Table, index: &Index) -> bool {
    let has_old_calls = || calls_routines(index) && index.zone_rules.as_ref().is_none_or(|rules| rules.revision == 0);
    reason(context.catalog, table, index).is_some_and(|reason| reason != Outdated::Corrected || has_old_calls())
}

/// Whether an index may turn a float into text or JSON, whose digits revision 3 has corrected. Those conversions follow
/// `extra_float_digits`, so they are not immutable, and an index reaches them only through a routine.
fn needs_revision_3(catalog: &Catalog, rules: &ZoneRules) -> bool {
    let mut routines = rules.routines.iter().filter_map(|oid| catalog.routine(*oid));
    routines.any(|routine| may_meet_floats(catalog, routine, &rules.search_path))
}

/// Whether a routine may have a float at hand. A body is bound only when it runs, and any assignment can print one.
fn may_meet_floats(catalog: &Catalog, routine: &Routine, path: &[String]) -> bool {
    let Some(own) = catalog.schema(routine.schema) else { return true };
    let defaults = routine.parameters.iter().filter_map(|it| it.default.as_ref()).map(StoredSql::text);
    let names = Vec::from_iter(defaults.chain([routine.body.as_str()]).flat_map(names_in));
    let is_in_reach = reach_of(catalog, routine, path);
    let schemas = catalog.schemas(own.database).filter(|schema| is_in_reach(schema.id));
    let named = schemas.flat_map(|schema| names.iter().filter_map(move |name| catalog.type_oid_named(schema.id, name)));
    let used = named.chain(routine.uses.iter().copied()).filter_map(|oid| catalog.type_of_oid(oid));
    let mut types = routine.parameters.iter().map(|it| it.declared).chain([routine.result]).chain(used);
    let gives_float = |name: &String| {
        FLOAT_SOURCES.iter().any(|start| name.starts_with(start))
            || function::candidates(name).any(|it| matches!(it.result, Slot::Exact(result) if is_float(result.kind)))
    };
    has_dynamic_sql(&routine.body)
        || routine.parameters.iter().any(|it| it.declared.data_type.kind.is_pseudo())
        || names.iter().any(gives_float)
        || types.any(|it| has_floats(catalog, it.data_type))
}

fn is_float(kind: TypeKind) -> bool {
    matches!(kind, TypeKind::Float4 | TypeKind::Float8)
}

/// Whether a type, its elements or any field within it is a float.
fn has_floats(catalog: &Catalog, data_type: DataType) -> bool {
    let (mut seen, mut open) = (Vec::new(), vec![data_type]);
    while let Some(next) = open.pop() {
        if is_float(next.kind) {
            return true;
        }
        if let Some(fields) = catalog.row_fields(next).filter(|_| !seen.contains(&next)) {
            seen.push(next);
            open.extend(fields.iter().filter(|field| !field.dropped).map(|field| field.data_type));
        }
    }
    false
}

/// Whether an index, or a routine that its build may have called, may use what revision 2 has corrected.
fn needs_revision_2(catalog: &Catalog, table: &Table, index: &Index, rules: Option<&ZoneRules>) -> bool {
    let routines = Vec::from_iter(rules.iter().flat_map(|it| &it.routines).filter_map(|oid| catalog.routine(*oid)));
    let bodies = Vec::from_iter(routines.iter().map(|routine| routine.body.to_ascii_lowercase()));
    let own = Vec::from_iter(entry_sql(table, index).map(|sql| sql.text().to_ascii_lowercase()));
    // `@@` is also the operator of text search.
    let matches_path = |text: &str| text.contains("@@") && (text.contains('$') || !text.contains("tsquery"));
    let is_corrected = |text: &String| OF_REVISION_2.iter().any(|it| text.contains(it)) || matches_path(text);
    // The index's own calls keep their meaning, but a body is bound anew.
    let has_citext_name = |body: &String| citext::FUNCTIONS.iter().any(|(name, ..)| body.contains(name));
    let has = |name: &str| catalog.schema(table.schema).is_some_and(|it| catalog.has_extension(it.database, name));
    let has_dictionary = |text: &String| DICTIONARIES.iter().any(|it| text.contains(it));
    let read =
        entry_sql(table, index).flat_map(StoredSql::row_columns).filter_map(|id| table.columns.get(usize::from(id.0)));
    let named =
        entry_sql(table, index).flat_map(|sql| &sql.meanings().types).filter_map(|it| catalog.type_of_oid(it.oid));
    let named = Vec::from_iter(named);
    // A literal takes the collation of the domain that it is cast to.
    let has_collated_domain = named.iter().any(|it| it.data_type.collation().is_some());
    let passed = routines.iter().flat_map(|routine| &routine.parameters).map(|it| it.declared);
    let mut types = read.map(|it| it.data_type).chain(named.into_iter().chain(passed).map(|it| it.data_type));
    own.iter().chain(&bodies).any(is_corrected)
        || bodies.iter().any(has_citext_name) && has("citext")
        || own.iter().chain(&bodies).any(has_dictionary) && has("unaccent")
        || has_collated_domain
        || types.any(|it| has_inexact_keys(it, catalog))
}

/// Whether an expression may use a built-in function that revision 1 has corrected. A needless `true` costs one rebuild.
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
