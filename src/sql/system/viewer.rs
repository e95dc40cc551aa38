//! The catalog as one session sees it: the objects of its database, their owners, and the names that find them.

use super::{INFORMATION_SCHEMA_OID, PG_CATALOG_OID, acl, privileges};
use crate::{
    base::{
        ids::{ColumnId, DatabaseId, RoleId, SchemaId, TableId},
        types::DeclaredType,
        value::Value,
    },
    catalog::{
        Catalog, Extension, Object, Privileges, Routine, Schema, Sequence, Table, UserType, View,
        dump_tools::{DUMP_RECORDS, DumpTool},
    },
    sql::{deparse::Names, expr::Context, names::quote},
};
use std::{collections::BTreeSet, sync::Arc};

/// What rows and definitions are made from.
pub struct Viewer<'a> {
    pub catalog: &'a Catalog,
    pub database: DatabaseId,
    pub context: &'a Context,
    /// A lookup lists only the schemas, relations, types and routines with these oids. Indexes come with their tables.
    pub(super) only: Option<&'a BTreeSet<u32>>,
}

impl<'a> Viewer<'a> {
    pub fn new(catalog: &'a Catalog, database: DatabaseId, context: &'a Context) -> Viewer<'a> {
        Viewer { catalog, database, context, only: None }
    }

    pub fn of(context: &'a Context) -> Viewer<'a> {
        Viewer::new(&context.session.catalog, context.session.database_id, context)
    }

    pub fn search_path(&self) -> &'a [String] {
        &self.context.session.search_path
    }

    /// The program that reads, if it makes dumps.
    pub fn dump_tool(&self) -> Option<DumpTool> {
        DumpTool::of(|name| self.context.setting(name))
    }

    /// What the deparser needs.
    pub fn names(&self) -> Names<'a> {
        let style = &self.context.session.style;
        Names {
            catalog: self.catalog,
            database: self.database,
            search_path: self.search_path(),
            style,
            role: self.role(),
        }
    }

    /// Whether the rows of an object are needed.
    pub(super) fn lists(&self, oid: u32) -> bool {
        self.only.is_none_or(|only| only.contains(&oid))
    }

    /// All objects of a kind, or those of a lookup. Both are in the order of their oids.
    fn listed<T: 'a>(
        &self,
        all: impl Iterator<Item = &'a Arc<T>>,
        one: fn(&'a Catalog, u32) -> Option<&'a Arc<T>>,
    ) -> impl Iterator<Item = &'a T> {
        let catalog = self.catalog;
        let chosen = self.only.into_iter().flatten().filter_map(move |oid| one(catalog, *oid));
        self.only.is_none().then_some(all).into_iter().flatten().chain(chosen).map(|it| &**it)
    }

    /// Schemas of the database, but for the system's own.
    pub fn schemas(&self) -> impl Iterator<Item = &'a Schema> {
        self.listed(self.catalog.schemas(self.database), |catalog, oid| catalog.schema(SchemaId(oid)))
            .filter(|schema| self.has_schema(schema.id))
    }

    /// Whether a schema is one of [`Viewer::schemas`].
    pub fn has_schema(&self, id: SchemaId) -> bool {
        let schema = self.catalog.schema(id).filter(|schema| schema.database == self.database);
        schema.is_some_and(|schema| {
            (!self.catalog.is_built_in_schema(id) || self.has_records())
                && !self.catalog.is_divergent_ops_schema(schema)
        })
    }

    /// Tables and materialized views.
    pub fn tables(&self) -> impl Iterator<Item = &'a Table> {
        self.listed(self.catalog.tables(), |catalog, oid| catalog.table(TableId(oid)))
            .filter(|table| self.catalog.is_user_table(table) || self.catalog.is_built_in(table) && self.has_records())
            .filter(|table| self.has_schema(table.schema))
    }

    fn has_records(&self) -> bool {
        self.context.setting(DUMP_RECORDS).as_deref() == Some("on")
    }

    /// Views, materialized or not.
    pub fn views(&self) -> impl Iterator<Item = &'a View> {
        self.listed(self.catalog.views(), Catalog::view).filter(|view| self.has_schema(view.schema))
    }

    pub fn sequences(&self) -> impl Iterator<Item = &'a Sequence> {
        self.listed(self.catalog.sequences(), Catalog::sequence).filter(|sequence| self.has_schema(sequence.schema))
    }

    pub fn routines(&self) -> impl Iterator<Item = &'a Routine> {
        self.listed(self.catalog.routines(), Catalog::routine).filter(|routine| self.has_schema(routine.schema))
    }

    pub fn user_types(&self) -> impl Iterator<Item = &'a UserType> {
        self.listed(self.catalog.user_types(), |catalog, oid| catalog.user_type(oid).filter(|it| it.oid == oid))
            .filter(|found| self.has_schema(found.schema))
    }

    pub fn extensions(&self) -> impl Iterator<Item = &'a Extension> {
        self.catalog.extensions().map(|found| &**found).filter(|found| self.has_schema(found.schema))
    }

    /// The collations that users have created in the database.
    pub fn collations(&self) -> impl Iterator<Item = &'a crate::catalog::collation::UserCollation> {
        self.catalog.collations().map(|found| &**found).filter(|found| self.has_schema(found.schema))
    }

    /// The name of any schema; empty if there is none.
    pub fn schema_name(&self, id: SchemaId) -> &'a str {
        match id.0 {
            PG_CATALOG_OID => "pg_catalog",
            INFORMATION_SCHEMA_OID => "information_schema",
            _ => self.catalog.schema(id).map_or("", |schema| &schema.name),
        }
    }

    pub fn database_name(&self) -> &'a str {
        self.catalog.name_of(Object::Database(self.database)).unwrap_or_default()
    }

    /// A name with its schema, as SQL writes it.
    pub fn qualified(&self, schema: SchemaId, name: &str) -> String {
        let is_temporary = self.catalog.is_temporary(schema);
        format!("{}.{}", quote(if is_temporary { "pg_temp" } else { self.schema_name(schema) }), quote(name))
    }

    /// The same without the schema, if the name alone finds the object.
    pub fn shortest(&self, schema: SchemaId, name: &str, is_visible: bool) -> String {
        if is_visible { quote(name) } else { self.qualified(schema, name) }
    }

    pub fn type_name(&self, declared: DeclaredType) -> String {
        crate::sql::resolve::types::format_type(self.catalog, self.database, self.search_path(), declared)
    }

    /// Whether the session's role owns it or has some privilege on it, as `information_schema` requires.
    pub fn is_accessible(&self, object: Object) -> bool {
        let held = self.catalog.held_on_any_column(self.role(), object);
        held.privileges | held.grantable != Privileges::NONE
    }

    /// The same for a column of a relation that is accessible, by its number from 1.
    pub fn is_column_accessible(&self, relation: Object, number: usize) -> bool {
        if self.catalog.column_acls(relation).next().is_none() {
            return true;
        }
        let held = self.catalog.held_on_column(self.role(), relation, ColumnId(number as u16 - 1));
        !((held.privileges | held.grantable) & Privileges::OF_COLUMNS).is_empty()
    }

    pub fn owns(&self, object: Object) -> bool {
        self.catalog.is_owned_by(object, self.role())
    }

    pub fn role(&self) -> RoleId {
        self.context.session.current_role()
    }

    pub fn role_name(&self, role: RoleId) -> String {
        privileges::role_name(self.context, role.0)
    }

    pub fn owner_name(&self, object: Object) -> String {
        self.role_name(self.catalog.owner(object))
    }

    /// The grants on an object as `aclitem[]`; NULL if it has its initial privileges.
    pub fn acl(&self, object: Object) -> Value {
        self.catalog.changed_acl(object).map_or(Value::Null, |list| acl::items(self.context, list))
    }
}
