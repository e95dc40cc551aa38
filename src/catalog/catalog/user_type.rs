//! Enums, composite types and domains.

use super::{Catalog, Dependency, StoredSql};
use crate::base::{
    ids::{DatabaseId, SchemaId, TableId},
    limits::VALUE_DEPTH_MAX,
    types::{
        Collation, DataType, DeclaredType, EnumLabel, RowField, TextRules, TypeCatalog, TypeKind, Types,
        user_element_oid,
    },
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, sync::Arc};

/// A type that `CREATE TYPE` or `CREATE DOMAIN` made.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct UserType {
    pub oid: u32,
    pub schema: SchemaId,
    pub name: String,
    pub definition: TypeDefinition,
}

/// What a user-defined type consists of.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum TypeDefinition {
    /// The labels, in order.
    Enum(Vec<EnumLabel>),
    /// The attributes, by their position in values.
    Composite(Vec<RowField>),
    Domain(Domain),
}

/// A base type with constraints.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Domain {
    pub base: DeclaredType,
    pub not_null: bool,
    pub default: Option<StoredSql>,
    pub checks: Vec<DomainCheck>,
}

/// A CHECK constraint of a domain.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DomainCheck {
    pub oid: u32,
    pub name: String,
    pub expression: StoredSql,
    /// Whether the stored values are known to satisfy it.
    pub validated: bool,
}

impl UserType {
    /// The types that it is made of, and the objects that its expressions name.
    pub fn dependencies(&self) -> Vec<Dependency> {
        let on_type = |declared: DeclaredType| declared.dependency().map(Dependency::normal);
        match &self.definition {
            TypeDefinition::Enum(_) => Vec::new(),
            TypeDefinition::Composite(fields) => {
                fields.iter().filter(|field| !field.dropped).filter_map(|field| on_type(field.declared())).collect()
            }
            TypeDefinition::Domain(domain) => {
                let expressions = domain.default.iter().chain(domain.checks.iter().map(|check| &check.expression));
                expressions.flat_map(StoredSql::dependencies).chain(on_type(domain.base)).collect()
            }
        }
    }

    /// Its definition, if it is a domain.
    pub fn domain(&self) -> Option<&Domain> {
        if let TypeDefinition::Domain(domain) = &self.definition { Some(domain) } else { None }
    }

    /// The type of a column that is declared with it.
    pub fn declared(&self) -> DeclaredType {
        match &self.definition {
            TypeDefinition::Enum(_) => DataType::of(TypeKind::Enum(self.oid)).into(),
            TypeDefinition::Composite(_) => DataType::of(TypeKind::Composite(self.oid)).into(),
            TypeDefinition::Domain(domain) => DeclaredType { data_type: domain.base.data_type, domain: Some(self.oid) },
        }
    }
}

impl Catalog {
    /// Its user-defined types, for reading and writing values.
    pub fn types(&self) -> Types {
        Types::new(Arc::new(self.clone()))
    }

    /// The type of any oid: built in or user-defined, a row type, or an array of one.
    pub fn type_of_oid(&self, oid: u32) -> Option<DeclaredType> {
        if let Some(built_in) = DataType::from_oid(oid) {
            return Some(built_in.into());
        }
        let element_oid = user_element_oid(oid);
        let element = match self.user_type(element_oid) {
            Some(found) => found.declared(),
            None => self.type_identity(element_oid).map(|_| DataType::of(TypeKind::Composite(element_oid)).into())?,
        };
        if oid == element_oid {
            return Some(element);
        }
        let data_type = DataType { array: true, ..element.data_type };
        (!element.data_type.array).then_some(DeclaredType { data_type, domain: element.domain.map(|_| oid) })
    }

    /// The schema and name of a user-defined type or row type.
    pub fn type_identity(&self, oid: u32) -> Option<(SchemaId, &str)> {
        let of_type = self.user_type(oid).map(|found| (found.schema, found.name.as_str()));
        of_type
            .or_else(|| self.table(TableId(oid)).map(|table| (table.schema, table.name.as_str())))
            .or_else(|| self.view(oid).map(|view| (view.schema, view.name.as_str())))
    }

    /// The fields of a row type, or of the elements of an array of it, dropped ones included.
    pub fn row_fields(&self, data_type: DataType) -> Option<Arc<[RowField]>> {
        match data_type.kind {
            TypeKind::Composite(oid) => self.composite_fields(oid),
            _ => data_type.shape(),
        }
    }

    /// The rules of a collation in a database, or without one those of the database.
    ///
    /// `None` for a collation of the first releases in a database without a locale. Plans then name its order as those of earlier
    /// releases do.
    pub fn rules_in(&self, database: DatabaseId, collation: Option<Collation>) -> Option<TextRules> {
        if let Some(collation) = collation.filter(|it| !it.is_released()) {
            return Some(
                super::collation::numbered(self, collation).map_or(TextRules::of(collation), |it| it.locale.rules),
            );
        }
        let own = self.databases.get(&database)?.locale.as_ref()?.rules;
        Some(collation.filter(|it| *it != Collation::DEFAULT).map_or(own, TextRules::of))
    }

    /// The order of those rules, in any database; `None` if that is the order of the bytes.
    pub fn order_in(&self, database: DatabaseId, collation: Option<Collation>) -> Option<TextRules> {
        self.rules_in(database, collation).or(collation.map(TextRules::of))?.order()
    }

    /// What a type that was found by its name or oid is in a database. Only `citext` differs between them.
    #[inline]
    pub fn type_in(&self, database: DatabaseId, data_type: DataType) -> DataType {
        let is_unicode = || self.rules_in(database, None).is_some_and(TextRules::has_unicode_case);
        match data_type.kind == TypeKind::Citext && is_unicode() {
            true => DataType { kind: TypeKind::UnicodeCitext, ..data_type },
            false => data_type,
        }
    }

    /// Whether a type is a domain or contains one, so that its values need checks.
    pub fn has_domain(&self, declared: DeclaredType) -> bool {
        let is_domain = |oid: &u32| self.user_type(*oid).is_some_and(|found| found.domain().is_some());
        declared.dependency().is_some() && self.types_within(declared).iter().any(is_domain)
    }

    /// The oids of the user-defined types and row types that a type is made of, itself included.
    pub fn types_within(&self, declared: DeclaredType) -> BTreeSet<u32> {
        let (mut found, mut open) = (BTreeSet::new(), vec![declared]);
        while let Some(next) = open.pop() {
            if let Some(oid) = next.dependency().filter(|oid| found.insert(*oid)) {
                open.extend(self.parts_of_type(oid));
            }
        }
        found
    }

    /// Whether a type has composite values with a field of a type such as `regclass`, which are stored and written as oids.
    pub fn has_object_names_in_rows(&self, data_type: DataType) -> bool {
        let mut rows = self.types_within(data_type.into()).into_iter().filter_map(|oid| self.composite_fields(oid));
        rows.any(|fields| fields.iter().any(|field| !field.dropped && field.data_type.kind.is_object_name()))
    }

    /// The type itself, and the types and tables that depend on it, directly or not.
    pub fn containers(&self, oid: u32) -> BTreeSet<u32> {
        let (mut found, mut open) = (BTreeSet::new(), vec![oid]);
        while let Some(next) = open.pop() {
            let can_contain = self.user_type(next).is_some() || self.table(TableId(next)).is_some();
            if can_contain && found.insert(next) {
                open.extend(self.users_of(next));
            }
        }
        found
    }

    /// Whether rows and arrays nest so deeply in a type that no other type may contain it.
    pub fn is_too_deep(&self, declared: DeclaredType) -> bool {
        let mut level: BTreeSet<u32> = declared.dependency().into_iter().collect();
        for _ in 0..VALUE_DEPTH_MAX / 2 {
            let parts = level.iter().flat_map(|oid| self.parts_of_type(*oid));
            level = parts.filter_map(|part| part.dependency()).collect();
        }
        !level.is_empty()
    }

    /// The base type of a domain, or the types of the fields of a row type.
    fn parts_of_type(&self, oid: u32) -> Vec<DeclaredType> {
        if let Some(domain) = self.user_type(oid).and_then(|found| found.domain()) {
            return vec![domain.base];
        }
        let fields = self.composite_fields(oid).unwrap_or_default();
        fields.iter().filter(|field| !field.dropped).map(RowField::declared).collect()
    }
}

impl TypeCatalog for Catalog {
    fn type_name(&self, oid: u32) -> Option<String> {
        let quoted = |name: &str| {
            let is_plain = name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_');
            if is_plain { name.to_owned() } else { format!("\"{}\"", name.replace('"', "\"\"")) }
        };
        let (schema, name) = self.type_identity(oid)?;
        let schema = self.schema(schema).filter(|it| it.name != "public" && !self.is_temporary(it.id));
        Some(schema.map(|schema| quoted(&schema.name) + ".").unwrap_or_default() + &quoted(name))
    }

    fn labels(&self, oid: u32) -> Option<&[EnumLabel]> {
        if let TypeDefinition::Enum(labels) = &self.user_type(oid)?.definition { Some(labels) } else { None }
    }

    fn composite_fields(&self, oid: u32) -> Option<Arc<[RowField]>> {
        if let Some(table) = self.table(TableId(oid)) {
            let fields = table.columns.iter().map(|column| RowField {
                domain: column.domain,
                dropped: column.dropped,
                ..RowField::new(&column.name, column.data_type)
            });
            return Some(fields.collect());
        }
        if let Some(view) = self.view(oid) {
            return Some(view.columns.iter().map(|column| RowField::new(&column.name, column.data_type)).collect());
        }
        match &self.user_type(oid)?.definition {
            TypeDefinition::Composite(fields) => Some(fields.as_slice().into()),
            _ => None,
        }
    }

    fn database_of_type(&self, oid: u32) -> Option<DatabaseId> {
        let (schema, _) = self.type_identity(user_element_oid(oid))?;
        self.schema(schema).map(|schema| schema.database)
    }

    fn base_type(&self, oid: u32) -> Option<DataType> {
        self.type_of_oid(oid).map(|found| found.data_type)
    }
}
