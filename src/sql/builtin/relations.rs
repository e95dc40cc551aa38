//! The system schemas and their relations. `relations.txt` declares each relation with its columns as in PostgreSQL 15.

use super::placement;
use crate::{
    base::{
        sqlstate::SqlState,
        types::{DataType, KINDS, TypeKind},
    },
    error::Error,
};
use std::{collections::BTreeMap, sync::LazyLock};

/// The oid of `pg_catalog`.
pub const PG_CATALOG_OID: u32 = 11;
/// The oid of `information_schema`.
pub const INFORMATION_SCHEMA_OID: u32 = 13_000;
/// PostgreSQL's catalog tables have lower oids than its views.
const FIRST_VIEW_OID: u32 = 12_000;

/// A relation of the system.
pub struct Relation {
    pub oid: u32,
    pub schema: &'static str,
    pub name: &'static str,
    pub columns: &'static [(&'static str, DataType)],
}

impl Relation {
    /// Whether it shows password verifiers, or values of every table.
    pub fn is_for_superusers(&self) -> bool {
        matches!(self.name, "pg_authid" | "pg_shadow" | "pg_statistic" | "pg_statistic_ext_data")
    }

    /// Whether PostgreSQL stores it as a table.
    pub(crate) fn is_table(&self) -> bool {
        self.oid < FIRST_VIEW_OID
    }

    /// The error for a statement that would change its definition, or its rows.
    pub fn refusal(&self, changes_rows: bool) -> Error {
        let name = self.name;
        match changes_rows {
            _ if self.is_table() => Error::new(
                SqlState::INSUFFICIENT_PRIVILEGE,
                format!("permission denied: \"{name}\" is a system catalog"),
            ),
            true => Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, format!("cannot change view \"{name}\"")),
            false => Error::new(SqlState::WRONG_OBJECT_TYPE, format!("\"{name}\" is a system view")),
        }
        .with_hint("System relations follow from the catalog. Change the objects that they show.")
    }
}

static RELATIONS: LazyLock<Vec<Relation>> = LazyLock::new(|| {
    let mut relations = Vec::new();
    let lines = include_str!("relations.txt").lines().filter(|line| !line.starts_with('#'));
    let mut words = lines.flat_map(str::split_ascii_whitespace).peekable();
    while let (Some(oid), Some(name)) = (words.next(), words.next()) {
        let columns = std::iter::from_fn(|| words.next_if(|word| word.contains(':'))?.split_once(':'));
        let columns = columns.map(|(name, of)| (name, type_named(of))).collect::<Vec<_>>().leak();
        let (schema, name) = name.split_once('.').unwrap_or_default();
        relations.push(Relation { oid: oid.parse().unwrap_or(0), schema, name, columns });
    }
    relations
});

static BY_NAME: LazyLock<BTreeMap<&'static str, Vec<&'static Relation>>> = LazyLock::new(|| {
    let mut by_name = BTreeMap::<_, Vec<_>>::new();
    all().chain(placement::ALL).for_each(|relation| by_name.entry(relation.name).or_default().push(relation));
    by_name
});

/// A type by its `typname`. One that does not exist here reads as text.
fn type_named(name: &str) -> DataType {
    let kind = |name: &str| KINDS.iter().copied().find(|kind| kind.name() == name).unwrap_or(TypeKind::Text);
    match (name.strip_prefix('_'), name.strip_suffix("vector")) {
        (Some(element), _) => DataType::array_of(kind(element)),
        (_, Some(element)) => DataType::vector_of(kind(element)),
        _ => DataType::of(kind(name)),
    }
}

/// The relations of `pg_catalog` and `information_schema`.
pub fn all() -> impl Iterator<Item = &'static Relation> {
    RELATIONS.iter()
}

/// A system relation by name; without a schema those of `pg_catalog` are found.
pub fn relation(schema: Option<&str>, name: &str) -> Option<&'static Relation> {
    // PostgreSQL has the views of an extension in the schema that it was installed in.
    let schema = schema.filter(|schema| *schema != "public" || !name.starts_with("pg_stat_statements"));
    BY_NAME.get(name)?.iter().copied().find(|relation| relation.schema == schema.unwrap_or("pg_catalog"))
}

/// The oid of a system schema.
pub fn namespace_oid(name: &str) -> Option<u32> {
    match name {
        "pg_catalog" => Some(PG_CATALOG_OID),
        "information_schema" => Some(INFORMATION_SCHEMA_OID),
        _ => None,
    }
}
