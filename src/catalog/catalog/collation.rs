//! Collations that users create, and the index keys that follow a collation.

use super::{Catalog, Index, IndexMethod, Locale, Table};
use crate::{
    base::{
        ids::{ColumnId, SchemaId},
        sqlstate::SqlState,
        types::{Collation, DataType, TextRules, TypeKind},
    },
    error::{Error, Result},
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// What CREATE COLLATION has made.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct UserCollation {
    pub oid: u32,
    pub schema: SchemaId,
    pub name: String,
    /// What stands for it in the modifier of a type. No other collation of the catalog has it.
    pub number: Collation,
    pub locale: Locale,
}

/// A user's collation by the number that types have.
pub fn numbered(catalog: &Catalog, number: Collation) -> Option<&Arc<UserCollation>> {
    catalog.collation(*catalog.objects.collations.get(&number.number())?)
}

/// A user's collation by name.
pub fn named<'c>(catalog: &'c Catalog, schema: SchemaId, name: &str) -> Option<&'c Arc<UserCollation>> {
    catalog.objects.names.get(&(schema, name.to_owned())).find_map(|oid| catalog.collation(oid))
}

/// Any collation by its oid in `pg_collation`.
pub fn by_oid(catalog: &Catalog, oid: u32) -> Option<Collation> {
    catalog.collation(oid).map(|found| found.number).or_else(|| Collation::built_in().find(|it| it.oid() == oid))
}

/// The oid of any collation in `pg_collation`.
pub fn oid(catalog: &Catalog, collation: Collation) -> u32 {
    numbered(catalog, collation).map_or(collation.oid(), |found| found.oid)
}

/// `attcollation` and `typcollation`.
pub fn oid_of_type(catalog: &Catalog, data_type: DataType) -> u32 {
    data_type.collation().map_or(data_type.collation_oid(), |collation| oid(catalog, collation))
}

/// Adds a collation, and gives its oid. The caller has checked that its name is free.
pub fn create(catalog: &mut Catalog, schema: SchemaId, name: &str, locale: Locale) -> Result<u32> {
    let Some(number) = Collation::for_users().find(|number| numbered(catalog, *number).is_none()) else {
        let message = format!("all databases together can have at most {} collations", Collation::for_users().count());
        return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
            .with_hint("Drop one, or use a built-in collation, which pg_collation lists."));
    };
    let oid = catalog.next_oid();
    catalog.put_collation(UserCollation { oid, schema, name: name.into(), number, locale });
    Ok(oid)
}

/// A key column of an index whose entries are in the order of a locale.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CollatedKey {
    /// As in [`IndexColumn`](super::IndexColumn).
    pub column: ColumnId,
    pub order: TextRules,
    /// The [`TextRules::version`] that the entries were made with.
    pub version: u64,
}

/// The collated keys of an index whose entries this node is about to compute.
pub fn keys_of(catalog: &Catalog, table: &Table, index: &Index) -> Vec<CollatedKey> {
    // Each replica of a multi-leader table derives its entries, and cannot refuse a row for its version of the locale data.
    let is_ordered = index.method == IndexMethod::Btree && !index.hash && index.expression.is_none();
    let schema = catalog.schema(table.schema).filter(|_| is_ordered && !table.is_multi() && !table.has_record_limits());
    let Some(schema) = schema else { return Vec::new() };
    let mut keys = Vec::new();
    for (place, part) in index.columns.iter().enumerate() {
        let (data_type, options) = (table.declared_key_type(index, part), index.key_options.get(place));
        let class = options.and_then(|it| it.class.as_deref());
        let is_repeated = index.columns[..place].iter().any(|before| before.column == part.column);
        if !has_collated_keys(data_type) || is_repeated || class.is_some_and(|it| it.ends_with("_pattern_ops")) {
            continue;
        }
        let chosen = options.and_then(|it| by_oid(catalog, it.collation?)).or(data_type.collation());
        let chosen = chosen.or((data_type.kind == TypeKind::Name).then_some(Collation::C));
        let order = catalog.order_in(schema.database, chosen);
        keys.extend(order.map(|order| CollatedKey { column: part.column, order, version: order.version() }));
    }
    keys
}

/// Whether keys of a type can follow a locale.
pub(super) fn has_collated_keys(data_type: DataType) -> bool {
    !data_type.array && data_type.kind.is_collatable()
}

impl Index {
    /// The order of a key column, unless that is the order of its bytes.
    #[inline]
    pub fn order_of(&self, column: ColumnId) -> Option<TextRules> {
        self.collated.iter().find(|key| key.column == column).map(|key| key.order)
    }

    /// Whether this node has the locale data that its entries were made with.
    #[inline]
    pub fn has_current_keys(&self) -> bool {
        self.collated.iter().all(|key| key.version == key.order.version())
    }

    /// Fails with 55000 unless it has. The node would miss rows, accept duplicates and leave entries behind.
    #[inline]
    pub fn require_current_keys(&self) -> Result<()> {
        if self.has_current_keys() { Ok(()) } else { Err(other_version(self)) }
    }
}

#[cold]
fn other_version(index: &Index) -> Error {
    let message = format!("index \"{}\" was built with another version of its collation", index.name);
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .with_detail("This node does not read the index, and cannot change its entries.")
        .with_hint("Once all nodes run the same release, rebuild it with REINDEX INDEX.")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        base::ids::IndexId,
        catalog::{Defaults, differences, from_rows},
    };

    #[test]
    fn an_index_with_keys_of_other_locale_data_is_refused() {
        let order = TextRules::of_icu("sv").and_then(TextRules::order).unwrap();
        let mut index = Index::new(IndexId(1), 1, "i".into(), Vec::new());
        index.collated.push(CollatedKey { column: ColumnId(0), order, version: order.version() });
        index.require_current_keys().unwrap();
        index.collated[0].version += 1;
        assert_eq!(index.require_current_keys().unwrap_err().state(), SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE);
    }

    #[test]
    fn numbers_are_limited_and_come_back_after_a_drop() {
        let (mut catalog, schema) = (Catalog::bootstrap(1), SchemaId(2200));
        let add = |catalog: &mut Catalog, name: usize| {
            create(catalog, schema, &name.to_string(), Defaults::Postgres.locale())
        };
        let oids = Vec::from_iter((0..511).map(|name| add(&mut catalog, name).unwrap()));
        assert_eq!(add(&mut catalog, 511).unwrap_err().state(), SqlState::PROGRAM_LIMIT_EXCEEDED);
        let number = by_oid(&catalog, oids[7]).unwrap();
        catalog.remove_object(oids[7]);
        let new = add(&mut catalog, 511).unwrap();
        assert_eq!(oid(&catalog, number), new);
        let rows = differences(None, &catalog).unwrap().into_iter().map(|(key, value)| (key, value.unwrap()));
        assert_eq!(from_rows(rows).unwrap(), catalog);
    }
}
