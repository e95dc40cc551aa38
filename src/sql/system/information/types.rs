//! How the standard describes a data type, and the views of domains, composite types, collations and character sets.

use super::accessible_of_users;
use crate::{
    base::{
        ids::SchemaId,
        types::{Collation, DataType, DeclaredType, TypeKind, user_array_oid},
        value::Value,
    },
    catalog::{Domain, Object, TypeDefinition, UserType},
    sql::system::{
        PG_CATALOG_OID, Provider, Viewer,
        class::{self, Class, Source},
        definitions::StoredAt,
        row::{Row, row},
        types::schema_of,
    },
};

pub(super) const PG_CATALOG: SchemaId = SchemaId(PG_CATALOG_OID);
const DEFAULT_COLLATION_OID: u32 = 100;
/// The most bytes of a string without a declared length, and of one character.
const STRING_BYTES_MAX: usize = 1 << 30;
const CHARACTER_BYTES_MAX: usize = 4;

pub(in crate::sql::system) const ROWS: &[Provider] = &[
    ("domains", |viewer| domains(viewer).map(|(found, domain)| domain_row(viewer, found, domain)).collect()),
    ("domain_udt_usage", domain_bases),
    ("attributes", attributes),
    ("user_defined_types", composite_types),
    ("element_types", element_types),
    ("collations", |viewer| Vec::from_iter(collations(viewer).map(|it| it.and(row! { pad_attribute: "NO PAD" })))),
    ("collation_character_set_applicability", |viewer| {
        Vec::from_iter(collations(viewer).map(|it| it.and(row! { character_set_name: "UTF8" })))
    }),
    ("character_sets", character_sets),
];

/// The schema and the `typname` of a type.
pub(super) fn identity(viewer: &Viewer<'_>, declared: DeclaredType) -> (SchemaId, String) {
    match declared.dependency().and_then(|oid| viewer.catalog.schema_and_name(oid)) {
        Some((schema, name)) if declared.oid() >= user_array_oid(0) => (schema, format!("_{name}")),
        Some((schema, name)) => (schema, name.to_owned()),
        None => (schema_of(viewer, declared.data_type.kind), declared.data_type.catalog_name()),
    }
}

/// The column `data_type`.
pub(super) fn standard_name(declared: DeclaredType) -> &'static str {
    match declared.data_type {
        DataType { array: true, .. } => "ARRAY",
        data_type if declared.dependency().is_some() || data_type.kind.is_citext() => "USER-DEFINED",
        data_type => data_type.kind.shown(),
    }
}

/// A domain's base type, or else the type itself.
pub(super) fn underlying(declared: DeclaredType) -> DeclaredType {
    if declared.domain.is_some_and(|oid| oid < user_array_oid(0)) { declared.data_type.into() } else { declared }
}

/// `data_type`, and the lengths, precisions and collation.
pub(super) fn descriptor(viewer: &Viewer<'_>, declared: DeclaredType) -> Row {
    let (data_type, name) = (declared.data_type, row! { data_type: standard_name(declared) });
    let collation =
        Collation::built_in().find(|it| it.oid() == data_type.collation_oid() && it.oid() != DEFAULT_COLLATION_OID);
    let of_user = data_type.collation().and_then(|it| crate::catalog::collation::numbered(viewer.catalog, it));
    let collation = of_user.map(|it| (it.schema, it.name.as_str())).or(collation.map(|it| (PG_CATALOG, it.name())));
    let name = name.and(collation.map(|(schema, name)| place!("collation", viewer, schema, name)).unwrap_or_default());
    let binary = |bits: i32, scale: Option<i32>| row! { numeric_precision: bits, numeric_precision_radix: 2, numeric_scale: scale };
    name.and(match data_type.kind {
        _ if data_type.array => Row::default(),
        TypeKind::Text | TypeKind::Varchar | TypeKind::Bpchar => row! {
            character_maximum_length: data_type.length(),
            character_octet_length: data_type.length().map_or(STRING_BYTES_MAX, |length| length * CHARACTER_BYTES_MAX),
        },
        TypeKind::Bit | TypeKind::Varbit => {
            row! { character_maximum_length: Some(data_type.shown_modifier()).filter(|bits| *bits > 0) }
        }
        TypeKind::Int2 | TypeKind::Int4 | TypeKind::Int8 => binary(8 * i32::from(data_type.length_bytes()), Some(0)),
        TypeKind::Float4 => binary(24, None),
        TypeKind::Float8 => binary(53, None),
        TypeKind::Numeric => {
            let (precision, scale) = data_type.precision_and_scale().unzip();
            row! { numeric_precision: precision, numeric_precision_radix: 10, numeric_scale: scale }
        }
        TypeKind::Date => row! { datetime_precision: 0 },
        TypeKind::Time | TypeKind::Timetz | TypeKind::Timestamp | TypeKind::Timestamptz | TypeKind::Interval => {
            let fields = data_type.interval_fields().map(|_| crate::base::types::format_modifier(data_type));
            let digits = data_type.fraction_digits().unwrap_or(6);
            row! { datetime_precision: digits, interval_type: fields.map(|fields| fields.trim().to_uppercase()) }
        }
        _ => Row::default(),
    })
}

/// One column of the [`descriptor`] of a built-in type.
pub(crate) fn type_fact(viewer: &Viewer<'_>, oid: u32, modifier: i32, column: &str) -> Value {
    let Some(data_type) = DataType::from_oid(oid) else { return Value::Null };
    descriptor(viewer, data_type.with_modifier(modifier.max(-1)).into()).value(column)
}

/// `udt_catalog`, `udt_schema` and `udt_name`.
pub(super) fn udt(viewer: &Viewer<'_>, declared: DeclaredType) -> Row {
    let (schema, name) = identity(viewer, declared);
    place!("udt", viewer, schema, &name)
}

fn domains<'a>(viewer: &Viewer<'a>) -> impl Iterator<Item = (&'a UserType, &'a Domain)> {
    let accessible = viewer.user_types().filter(|found| viewer.is_accessible(Object::Type(found.oid)));
    accessible.filter_map(|found| {
        if let TypeDefinition::Domain(domain) = &found.definition { Some((found, domain)) } else { None }
    })
}

fn domain_row(viewer: &Viewer<'_>, found: &UserType, domain: &Domain) -> Row {
    let default = StoredAt::DomainDefault(found.oid).print(viewer, false).and_then(Result::ok);
    let own =
        place!("domain", viewer, found.schema, &found.name).and(row! { domain_default: default, dtd_identifier: 1 });
    own.and(descriptor(viewer, domain.base)).and(udt(viewer, domain.base))
}

fn domain_bases(viewer: &Viewer<'_>) -> Vec<Row> {
    domains(viewer)
        .map(|(it, domain)| udt(viewer, domain.base).and(place!("domain", viewer, it.schema, &it.name)))
        .collect()
}

fn composites<'a>(viewer: &Viewer<'a>) -> impl Iterator<Item = Class<'a>> {
    let all = class::of_users(viewer).into_iter().filter(|class| matches!(class.source, Source::Composite(_)));
    all.filter(|class| viewer.is_accessible(Object::Type(class.oid)))
}

fn attributes(viewer: &Viewer<'_>) -> Vec<Row> {
    let mut rows = Vec::new();
    for class in composites(viewer) {
        for it in class.live_attributes() {
            let (schema, name) = identity(viewer, it.declared);
            let own = row! { attribute_name: &*it.name, ordinal_position: it.number, is_nullable: true, dtd_identifier: it.number };
            let row = place!("udt", viewer, class.schema, class.name).and(own).and(descriptor(viewer, it.declared));
            rows.push(
                row.and(place!("attribute_udt", viewer, schema, &name))
                    .and(row! { is_derived_reference_attribute: false }),
            );
        }
    }
    rows
}

fn composite_types(viewer: &Viewer<'_>) -> Vec<Row> {
    let row = |class: Class<'_>| {
        let kind = row! { user_defined_type_category: "STRUCTURED", is_instantiable: true };
        place!("user_defined_type", viewer, class.schema, class.name).and(kind)
    };
    composites(viewer).map(row).collect()
}

/// The element types of the array columns of tables and views.
fn element_types(viewer: &Viewer<'_>) -> Vec<Row> {
    let mut rows = Vec::new();
    for class in accessible_of_users(viewer) {
        for it in class.live_attributes().filter(|it| it.declared.data_type.array) {
            let element = DeclaredType::from(it.declared.data_type.element());
            rows.push(place!("object", viewer, class.schema, class.name).and(udt(viewer, element)).and(row! {
                object_type: "TABLE",
                collection_type_identifier: it.number,
                data_type: standard_name(element),
                dtd_identifier: format!("a{}", it.number),
            }));
        }
    }
    rows
}

fn collations(viewer: &Viewer<'_>) -> impl Iterator<Item = Row> {
    let of_users = viewer.collations().map(|it| (it.schema, it.name.as_str()));
    let all = Collation::built_in().map(|it| (PG_CATALOG, it.name())).chain(of_users);
    Vec::from_iter(all.map(|(schema, name)| place!("collation", viewer, schema, name))).into_iter()
}

fn character_sets(viewer: &Viewer<'_>) -> Vec<Row> {
    let set = row! { character_set_name: "UTF8", character_repertoire: "UCS", form_of_use: "UTF8" };
    vec![set.and(place!("default_collate", viewer, PG_CATALOG, "C"))]
}
