//! The names of objects as SQL: quoted where needed, and with their schema unless the search path finds them.

use super::types;
use crate::{
    base::{
        ids::{DatabaseId, RoleId, SchemaId},
        text::Style,
        types::{Collation, DataType, DeclaredType},
    },
    catalog::{Catalog, collation},
    sql::{actor::Scope, names::quote},
};

/// What reading and printing a name depend on.
#[derive(Clone, Copy)]
pub struct Names<'a> {
    pub catalog: &'a Catalog,
    pub database: DatabaseId,
    pub search_path: &'a [String],
    pub style: &'a Style,
    /// It needs USAGE on the schema of a name that is read.
    pub role: RoleId,
}

impl<'a> Names<'a> {
    /// For a session.
    pub fn of(catalog: &'a Catalog, scope: Scope<'a>) -> Names<'a> {
        Names {
            catalog,
            database: scope.database,
            search_path: scope.search_path,
            style: scope.style,
            role: scope.actor.role,
        }
    }

    /// A name in a schema.
    pub fn qualified(&self, schema: SchemaId, name: &str, is_visible: bool) -> String {
        match self.catalog.schema(schema).filter(|_| !is_visible) {
            Some(schema) => format!("{}.{}", quote(&schema.name), quote(name)),
            None => quote(name),
        }
    }

    fn searched(&self) -> impl Iterator<Item = SchemaId> {
        self.search_path.iter().filter_map(|name| self.catalog.resolve_schema(self.database, name)).map(|it| it.id)
    }

    /// Whether a schema is in the search path.
    pub fn is_searched(&self, schema: SchemaId) -> bool {
        self.searched().any(|searched| searched == schema)
    }

    /// A table, index, view, sequence or composite type.
    pub fn relation(&self, oid: u32) -> Option<String> {
        let relation = self.catalog.relation_by_oid(oid)?;
        let (schema, name) = self.catalog.relation_name(relation)?;
        let first = self.searched().find_map(|schema| self.catalog.relation(schema, name));
        Some(self.qualified(schema, name, first == Some(relation)))
    }

    /// A user's type, or the row type of a table or view.
    pub fn user_type(&self, oid: u32) -> Option<String> {
        let (schema, name) = self.catalog.schema_and_name(oid)?;
        let first = self.searched().find_map(|schema| self.catalog.type_oid_named(schema, name));
        Some(self.qualified(schema, name, first == Some(oid) && DataType::from_name(name).is_none()))
    }

    /// A routine, without its arguments.
    pub fn routine(&self, oid: u32) -> Option<String> {
        let routine = self.catalog.routine(oid)?;
        let schemas = self.searched().filter(|schema| !self.catalog.is_temporary(*schema));
        let mut named = schemas.flat_map(|schema| self.catalog.routines_named(schema, &routine.name));
        let first = named.find(|other| other.signature() == routine.signature());
        Some(self.qualified(routine.schema, &routine.name, first.is_some_and(|first| first.oid == oid)))
    }

    /// A routine with the types of its arguments.
    pub fn routine_signature(&self, oid: u32) -> Option<String> {
        let types: Vec<String> =
            self.catalog.routine(oid)?.inputs().map(|it| self.declared_type(it.declared)).collect();
        Some(format!("{}({})", self.routine(oid)?, types.join(",")))
    }

    /// A type with its modifier.
    pub fn data_type(&self, data_type: DataType) -> String {
        self.declared_type(data_type.into())
    }

    /// The same for one that may be a domain.
    pub fn declared_type(&self, declared: DeclaredType) -> String {
        types::format_type(self.catalog, self.database, self.search_path, declared)
    }

    /// The type of a column with its COLLATE clause.
    pub fn column_type(&self, data_type: DataType) -> String {
        let chosen = data_type.collation().filter(|it| it.oid() != data_type.bare().collation_oid());
        self.data_type(data_type) + &self.collate_clause(chosen)
    }

    /// ` COLLATE name`, or nothing.
    pub fn collate_clause(&self, collation: Option<Collation>) -> String {
        collation.map(|it| format!(" COLLATE {}", self.collation(it))).unwrap_or_default()
    }

    /// Any collation.
    pub fn collation(&self, collation: Collation) -> String {
        match collation::numbered(self.catalog, collation) {
            Some(found) => self.qualified(found.schema, &found.name, self.is_collation_visible(found)),
            None => quote(collation.name()),
        }
    }

    /// Whether the name of a user's collation means it without its schema.
    pub fn is_collation_visible(&self, found: &collation::UserCollation) -> bool {
        Collation::named(&found.name).is_none() && self.find_collation(None, &found.name) == Some(found.oid)
    }

    /// The oid of the user's collation that a name means.
    pub fn find_collation(&self, schema: Option<&str>, name: &str) -> Option<u32> {
        let in_schema = |schema: SchemaId| Some(collation::named(self.catalog, schema, name)?.oid);
        match schema {
            Some(schema) => in_schema(self.catalog.resolve_schema(self.database, schema)?.id),
            None => self.searched().find_map(in_schema),
        }
    }
}
