//! The columns by which system relations can be searched, and the objects that their values lead to.

use super::{
    Allowed,
    values::{Key, Keys},
};
use crate::{
    base::{fiber, ids::SchemaId, limits::IDENTIFIER_BYTES_MAX, types::user_element_oid},
    catalog::{Catalog, Object, key_constraint_oid},
    sql::{
        builtin::type_io::plain_types,
        system::{PROVIDERS, Relation, Viewer, relation},
    },
};
use std::collections::BTreeSet;

/// What a column says about the object that a row is made from.
#[derive(Clone, Copy)]
enum By {
    /// Its oid, or that of one of its parts or of its array type.
    Oid,
    /// The same, but any object may have rows with 0.
    OidOrZero,
    /// The oid under which the catalog keeps a comment.
    Commented,
    /// As `Oid`, of a table, view or sequence only.
    Dependent,
    /// The oid of such a relation or of its part, which is the object itself or one that it depends on.
    Referenced,
    SchemaName,
    /// The name of a relation. It and the following have the column with the schema of the name.
    Name(&'static str),
    ReferencedName(&'static str),
    TypeName(&'static str),
    /// The name of a constraint, trigger or policy.
    PartName(&'static str),
}

fn keys(relation: &Relation) -> &'static [(&'static str, By)] {
    use By::{Commented, Dependent, Name, Oid, OidOrZero, PartName, Referenced, ReferencedName, SchemaName, TypeName};
    const TABLE: (&str, By) = ("table_name", Name("table_schema"));
    const CONSTRAINT: (&str, By) = ("constraint_name", PartName("constraint_schema"));
    const LISTED: (&str, By) = ("tablename", Name("schemaname"));
    match relation.name {
        _ if !matches!(relation.schema, "pg_catalog" | "information_schema") => &[],
        "pg_namespace" => &[("oid", Oid), ("nspname", SchemaName)],
        "pg_class" => &[("oid", Oid), ("relname", Name("relnamespace")), ("reltype", OidOrZero)],
        "pg_attribute" => &[("attrelid", Oid)],
        "pg_attrdef" => &[("adrelid", Oid)],
        "pg_index" => &[("indrelid", Oid), ("indexrelid", Oid)],
        "pg_constraint" => &[
            ("oid", Oid),
            ("conrelid", OidOrZero),
            ("contypid", OidOrZero),
            ("confrelid", Referenced),
            ("conindid", Referenced),
            ("conname", PartName("connamespace")),
        ],
        "pg_type" => &[
            ("oid", Oid),
            ("typname", TypeName("typnamespace")),
            ("typrelid", OidOrZero),
            ("typelem", OidOrZero),
            ("typarray", OidOrZero),
        ],
        "pg_enum" => &[("enumtypid", Oid)],
        "pg_description" => &[("objoid", Commented)],
        "pg_depend" => &[("objid", Dependent), ("refobjid", Referenced)],
        "pg_trigger" => &[("oid", Oid), ("tgrelid", Oid), ("tgname", PartName(""))],
        "pg_policy" => &[("oid", Oid), ("polrelid", Oid), ("polname", PartName(""))],
        "pg_rewrite" => &[("oid", Oid), ("ev_class", Oid)],
        "pg_sequence" => &[("seqrelid", Oid)],
        "pg_statistic" => &[("starelid", Oid)],
        "pg_statistic_ext" => &[("oid", Oid), ("stxrelid", Oid)],
        "pg_tables" | "pg_stats" | "pg_policies" => &[LISTED],
        "pg_indexes" => &[LISTED, ("indexname", Name("schemaname"))],
        "pg_views" => &[("viewname", Name("schemaname"))],
        "pg_matviews" => &[("matviewname", Name("schemaname"))],
        "pg_sequences" => &[("sequencename", Name("schemaname"))],
        "pg_statio_all_tables" | "pg_statio_user_tables" => &[("relid", Oid), ("relname", Name("schemaname"))],
        "tables" | "columns" | "views" | "column_udt_usage" | "column_domain_usage" => &[TABLE],
        "table_privileges" | "role_table_grants" | "column_privileges" | "role_column_grants" => &[TABLE],
        "table_constraints" | "key_column_usage" => &[TABLE, CONSTRAINT],
        "check_constraints" | "referential_constraints" => &[CONSTRAINT],
        "constraint_column_usage" | "constraint_table_usage" => {
            &[("table_name", ReferencedName("table_schema")), CONSTRAINT]
        }
        "view_table_usage" | "view_column_usage" => &[("view_name", Name("view_schema"))],
        "element_types" => &[("object_name", Name("object_schema"))],
        "sequences" => &[("sequence_name", Name("sequence_schema"))],
        "triggers" => &[("event_object_table", Name("event_object_schema")), ("trigger_name", PartName(""))],
        _ => &[],
    }
}

/// Whether a scan of these columns can be a lookup. The catalog does not have the values of sequences.
pub fn has_keys(relation: &Relation, columns: &[usize]) -> bool {
    !keys(relation).is_empty()
        && !columns.iter().filter_map(|it| relation.columns.get(*it)).any(|it| it.0 == "last_value")
}

/// Whether it is the table of a feature that does not exist here, such as `pg_inherits`.
pub fn is_always_empty(relation: &Relation) -> bool {
    relation.schema == "pg_catalog"
        && relation.is_table()
        && !PROVIDERS.iter().copied().flatten().any(|it| it.0 == relation.name)
}

/// The oids of all objects that can have rows with allowed values; `None` if no key tells them.
pub fn objects(viewer: &Viewer<'_>, relation: &Relation, allowed: &Allowed) -> Option<BTreeSet<u32>> {
    if allowed.values().any(Keys::is_empty) {
        return Some(BTreeSet::new());
    }
    let values = |column: &str| allowed.get(&relation.columns.iter().position(|it| it.0 == column)?);
    let by_key = |&(column, by): &(&str, By)| {
        let (wanted, mut found) = (values(column)?, BTreeSet::new());
        let schemas = match by {
            By::Name(it) | By::ReferencedName(it) | By::TypeName(it) | By::PartName(it) => schemas(viewer, values(it)),
            _ => Vec::new(),
        };
        for key in wanted {
            fiber::charge(200 * (1 + schemas.len()));
            found.extend(match key {
                Key::Number(oid) => by_oid(viewer.catalog, by, *oid)?,
                Key::Name(name) => by_name(viewer, by, &schemas, name)?,
            });
        }
        Some(found)
    };
    keys(relation).iter().filter_map(by_key).min_by_key(BTreeSet::len)
}

fn schemas(viewer: &Viewer<'_>, allowed: Option<&Keys>) -> Vec<SchemaId> {
    let id = |key: &Key| match key {
        Key::Number(oid) => Some(SchemaId(*oid)),
        Key::Name(name) => viewer.catalog.resolve_schema(viewer.database, name).map(|schema| schema.id),
    };
    match allowed {
        Some(keys) => keys.iter().filter_map(id).collect(),
        None => viewer.catalog.schemas(viewer.database).map(|schema| schema.id).collect(),
    }
}

/// The object whose descriptor has an oid. Those of key constraints, rules and array types are computed from others.
fn holder(catalog: &Catalog, oid: u32) -> u32 {
    let stored = |oid: u32| catalog.holder_of(oid).or_else(|| catalog.schema_and_name(oid).map(|_| oid));
    stored(oid).or_else(|| stored(oid.wrapping_sub(key_constraint_oid(0)))).unwrap_or(user_element_oid(oid))
}

fn by_oid(catalog: &Catalog, by: By, oid: u32) -> Option<Vec<u32>> {
    let own = holder(catalog, oid);
    let is_relation = || {
        oid == user_element_oid(oid)
            && matches!(catalog.object(own), Some(Object::Table(_) | Object::View(_) | Object::Sequence(_)))
    };
    Some(match by {
        By::OidOrZero if oid == 0 => return None,
        By::Oid | By::OidOrZero => vec![own],
        By::Commented => vec![oid],
        By::Dependent if is_relation() => vec![own],
        By::Referenced if is_relation() => catalog.users_of(own).chain(catalog.users_of(oid)).chain([own]).collect(),
        _ => return None,
    })
}

fn by_name(viewer: &Viewer<'_>, by: By, schemas: &[SchemaId], name: &str) -> Option<Vec<u32>> {
    let catalog = viewer.catalog;
    let relations = |name: &str| {
        let own = schemas.iter().filter_map(|schema| catalog.relation_oid(catalog.relation(*schema, name)?));
        let built_in = ["pg_catalog", "information_schema"].into_iter().filter_map(|it| relation(Some(it), name));
        Vec::from_iter(own.map(|oid| holder(catalog, oid)).chain(built_in.map(|it| it.oid)))
    };
    let types = |name: &str| {
        let own = schemas.iter().filter_map(|schema| catalog.type_named(*schema, name)).map(|it| it.oid);
        let built_in = plain_types().filter(|it| it.catalog_name() == name).map(|it| it.oid());
        Vec::from_iter(own.chain(built_in).chain(relations(name)))
    };
    Some(match by {
        By::SchemaName => Vec::from_iter(catalog.resolve_schema(viewer.database, name).map(|schema| schema.id.0)),
        By::Name(_) => relations(name),
        By::ReferencedName(_) => {
            relations(name).into_iter().flat_map(|oid| catalog.users_of(oid).chain([oid])).collect()
        }
        // The name of an array type may have lost the last character of its element's.
        By::TypeName(_) if name.starts_with('_') && name.len() + size_of::<char>() > IDENTIFIER_BYTES_MAX => {
            return None;
        }
        By::TypeName(_) => name.strip_prefix('_').into_iter().chain([name]).flat_map(types).collect(),
        By::PartName(_) => {
            // `information_schema` names a NOT NULL constraint after the oids of its schema and its table.
            let table = name.strip_suffix("_not_null").and_then(|it| it.split('_').nth(1)?.parse::<u32>().ok());
            let is_in_reach = |oid: &u32| catalog.schema_and_name(*oid).is_some_and(|it| schemas.contains(&it.0));
            catalog.holders_of_name(name).filter(is_in_reach).chain(relations(name)).chain(table).collect()
        }
        _ => return None,
    })
}
