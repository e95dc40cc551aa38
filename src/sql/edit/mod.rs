//! Statements that only edit the catalog.
//!
//! Each syntax node implements [`CatalogEdit`], which resolves its names and checks its privileges when it runs. It is a pure
//! function of the catalog, so the coordinator tries it out to learn which tables it must lock (`coordinator/ddl/catalog_edit.rs`).

pub mod alter;
mod cascade;
pub mod comment;
pub mod configuration_uses;
pub mod dependent_indexes;
mod describe;
mod dispatch;
pub mod drop;
pub mod extension;
pub mod from_query;
mod policy;
pub mod publication;
pub mod schema;
pub mod settings;
mod statistics;
mod text_search;
pub mod view;

pub use super::resolve::{Finder, schemas::MISSING_TEMPORARY_SCHEMA};
pub use cascade::drop_nodes;

use super::{
    BindContext,
    expr::Context,
    resolve::{Names, schemas::creation_schema},
    syntax::{name::QualifiedName, objects::SchemaScript},
};
use crate::{
    base::{
        ids::{DatabaseId, RoleId, SchemaId, TableId},
        sqlstate::SqlState,
        types::{DataType, DeclaredType},
    },
    catalog::{Catalog, Object, Privileges, Relation, Table},
    error::{Error, Result},
};
use sqlparser::ast;
use std::sync::Arc;

/// A statement that only edits the catalog.
pub trait CatalogEdit: Send + Sync {
    /// The command tag.
    fn tag(&self) -> &'static str;

    /// Checks and makes the change. It may be called several times, each with a fresh copy of the catalog.
    fn apply(&self, edit: &mut Editor<'_>) -> Result<()>;
}

/// A copy of the catalog that a statement edits, and the session that it runs in.
pub struct Editor<'a> {
    pub catalog: Catalog,
    /// For evaluating constants.
    pub context: &'a Context,
    session: &'a BindContext<'a>,
    /// The types of the statement's parameters.
    pub parameters: Vec<Option<DataType>>,
    pub effects: Effects,
}

/// What the coordinator does for a statement beside installing its catalog.
#[derive(Default)]
pub struct Effects {
    pub notices: Vec<Error>,
    pub warnings: Vec<Error>,
    /// Tables to lock although their descriptors stay the same.
    pub locks: Vec<TableId>,
    /// Queries that must find no row afterwards, each with the error if it does.
    pub checks: Vec<(String, Error)>,
    /// Indexes to rebuild afterwards, by table and oid. Their tables are among the locks.
    pub stale_indexes: Vec<(TableId, u32)>,
    /// A table to create or fill.
    pub fill: Option<from_query::Fill>,
    /// Statements to run in place of the edit.
    pub script: Option<SchemaScript>,
    /// A database whose sessions are ended first.
    pub ends_sessions_of: Option<DatabaseId>,
    /// The name of a statement that may not run in a transaction block.
    pub outside_block: Option<&'static str>,
    /// See [`MISSING_TEMPORARY_SCHEMA`].
    pub needs_temporary_schema: bool,
    /// It creates or replaces a temporary object.
    pub creates_temporary: bool,
}

impl<'a> Editor<'a> {
    /// Begins with a copy of the session's catalog.
    pub fn new(session: &'a BindContext<'a>, context: &'a Context) -> Editor<'a> {
        Editor {
            catalog: session.catalog.clone(),
            context,
            session,
            parameters: Vec::new(),
            effects: Effects::default(),
        }
    }

    /// For binding against the catalog as edited so far.
    pub fn bind(&self) -> BindContext<'_> {
        BindContext { catalog: &self.catalog, ..*self.session }
    }

    /// The session, with the catalog from before the statement.
    pub fn session(&self) -> &'a BindContext<'a> {
        self.session
    }

    /// The role whose privileges count.
    pub fn role(&self) -> RoleId {
        self.session.actor.role
    }

    /// Sends a NOTICE if the statement succeeds.
    pub fn notice(&mut self, notice: Error) {
        self.effects.notices.push(notice);
    }

    /// Turns the error that IF EXISTS or IF NOT EXISTS suppresses into a notice.
    pub fn skip(&mut self, error: Error) {
        let is_missing = error.message().contains("does not exist");
        let state = if is_missing { SqlState::SUCCESSFUL_COMPLETION } else { error.state() };
        self.notice(Error::new(state, format!("{}, skipping", error.message())));
    }

    /// The same if the statement has that clause; otherwise it fails with the error.
    pub fn skip_if(&mut self, has_clause: bool, error: Error) -> Result<()> {
        if !has_clause {
            return Err(error);
        }
        self.skip(error);
        Ok(())
    }

    /// For printing names as the session would write them.
    pub fn names(&self) -> Names<'_> {
        Names::of(&self.catalog, self.session.scope())
    }

    /// Keeps writers out of a table until the transaction ends, and has their statements planned again.
    pub fn lock(&mut self, table: TableId) {
        self.effects.locks.push(table);
    }

    /// Fails the statement with `error` if `query` finds a row once the edit is in place.
    pub fn require_no_rows(&mut self, query: String, error: Error) {
        self.effects.checks.push((query, error));
    }

    /// For looking up names in the catalog as edited so far.
    pub fn finder(&self) -> Finder<'_> {
        Finder { catalog: &self.catalog, session: self.session.scope() }
    }

    /// See [`Finder::schemas_for`].
    pub fn schemas_for(&self, name: &QualifiedName) -> Result<Vec<SchemaId>> {
        self.finder().schemas_for(name)
    }

    /// The schema that a new object goes to, if the role may create it there.
    pub fn creation_schema(&mut self, name: &QualifiedName, is_temporary: bool) -> Result<SchemaId> {
        self.finder().check_database(name)?;
        let schema =
            creation_schema(&self.catalog, self.session.scope(), name.schema.as_deref(), &name.name, is_temporary)?;
        require_create(&self.catalog, self.session.scope(), schema)?;
        self.effects.needs_temporary_schema |= schema == MISSING_TEMPORARY_SCHEMA;
        self.effects.creates_temporary |= self.catalog.is_temporary(schema);
        Ok(schema)
    }

    /// See [`Finder::relation`].
    pub fn relation(&self, name: &QualifiedName) -> Result<Option<Relation>> {
        self.finder().relation(name)
    }

    /// See [`Finder::existing_relation`].
    pub fn existing_relation(&self, name: &QualifiedName) -> Result<Relation> {
        self.finder().existing_relation(name)
    }

    /// The table of a name; 42P01 if there is none, 42809 if it is another kind of relation.
    pub fn table(&self, name: &QualifiedName) -> Result<Arc<Table>> {
        let table = match self.existing_relation(name)? {
            Relation::Table(id) => self.catalog.table(id).cloned(),
            _ => None,
        };
        table.ok_or_else(|| Error::new(SqlState::WRONG_OBJECT_TYPE, format!("\"{}\" is not a table", name.name)))
    }

    /// Fails unless a new relation can have this name.
    pub fn require_free_relation(&self, schema: SchemaId, name: &str) -> Result<()> {
        match self.catalog.relation(schema, name) {
            Some(_) => Err(Error::new(SqlState::DUPLICATE_TABLE, format!("relation \"{name}\" already exists"))),
            None => self.require_free_type(schema, name),
        }
    }

    /// Fails unless a new type can have this name.
    pub fn require_free_type(&self, schema: SchemaId, name: &str) -> Result<()> {
        match self.catalog.type_oid_named(schema, name) {
            Some(_) => Err(Error::new(SqlState::DUPLICATE_OBJECT, format!("type \"{name}\" already exists"))),
            None => Ok(()),
        }
    }

    /// Fails with 42501 unless the role may act as the owner of an object.
    pub fn require_owner(&self, object: Object) -> Result<()> {
        self.catalog.require_owner(self.role(), object)
    }

    /// Gives an object that was just added its owner and its default privileges.
    pub fn adopt(&mut self, object: Object) {
        self.catalog.adopt(object, self.session.actor.role);
    }

    /// The type of a name; for a domain, its base type.
    pub fn data_type(&self, tree: &ast::DataType) -> Result<DataType> {
        self.declared_type(tree).map(|declared| declared.data_type)
    }

    /// The type of a name.
    pub fn declared_type(&self, tree: &ast::DataType) -> Result<DeclaredType> {
        self.finder().declared_type(tree)
    }
}

/// Fails with 42501 unless the role may create an object in a schema.
pub(super) fn require_create(catalog: &Catalog, scope: super::access::Scope<'_>, schema: SchemaId) -> Result<()> {
    match schema == MISSING_TEMPORARY_SCHEMA || catalog.is_temporary(schema) {
        true => catalog.require(scope.actor.role, Object::Database(scope.database), Privileges::TEMPORARY),
        false => catalog.require(scope.actor.role, Object::Schema(schema), Privileges::CREATE),
    }
}
