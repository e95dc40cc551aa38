//! DDL statements: which one it is, databases and schemas, and how clauses are refused.

use super::{Binder, relation::Name};
use crate::{
    base::{
        ids::{RoleId, SchemaId},
        sqlstate::SqlState,
    },
    error::{Error, Result},
    sql::{access::statement::RoleName, define::Define, edit, names},
};
use sqlparser::{
    ast::{self, Spanned},
    tokenizer::Span,
};

/// Whether a statement has a clause, and the clause's name.
pub(super) type Clauses<'a> = &'a [(bool, &'a str)];

impl Binder<'_> {
    pub(super) fn define(&mut self, statement: &ast::Statement) -> Result<Define> {
        use ast::Statement as S;
        match statement {
            S::CreateSchema { schema_name, or_replace, if_not_exists, with, options, default_collate_spec, clone } => {
                let foreign = [
                    (*or_replace, "OR REPLACE"),
                    (with.is_some(), "WITH"),
                    (options.is_some(), "OPTIONS"),
                    (default_collate_spec.is_some(), "DEFAULT COLLATE"),
                    (clone.is_some(), "CLONE"),
                ];
                self.reject_clauses("CREATE SCHEMA", &foreign, Span::empty())?;
                self.create_schema(schema_name, *if_not_exists)
            }
            S::Drop { object_type, if_exists, names, cascade, restrict, purge, temporary, table } => {
                let is_database = *object_type == ast::ObjectType::Database;
                let foreign = [
                    (*purge, "PURGE"),
                    (*temporary, "TEMPORARY"),
                    (table.is_some(), "ON"),
                    (is_database && *cascade, "CASCADE"),
                    (is_database && *restrict, "RESTRICT"),
                ];
                self.reject_clauses(&format!("DROP {object_type}"), &foreign, Span::empty())?;
                self.drop_database(*object_type, names, *if_exists)
            }
            other => self
                .create_database(other, self.context.actor.role)
                .unwrap_or_else(|| Err(unsupported_statement(other))),
        }
    }

    pub(super) fn owned_database(&self, statement: &ast::Statement, owner: &str) -> Result<Define> {
        let owner = self.context.scope().holder(self.context.catalog, &RoleName::Named(owner.into()))?;
        self.create_database(statement, owner).unwrap_or_else(|| Err(unsupported_statement(statement)))
    }

    /// 42601 for the first of these clauses of other databases that the statement has.
    pub(super) fn reject_clauses(&self, statement: &str, clauses: Clauses<'_>, span: Span) -> Result<()> {
        match clauses.iter().find(|(present, _)| *present) {
            Some((_, clause)) => Err(self.no_such_clause(statement, clause, span)),
            None => Ok(()),
        }
    }

    pub(super) fn no_such_clause(&self, statement: &str, clause: &str, span: Span) -> Error {
        self.error(SqlState::SYNTAX_ERROR, format!("syntax error: {statement} does not take {clause}"), span)
            .with_hint("This is not PostgreSQL's syntax. Rewrite the statement without it.")
    }

    /// 0A000 for a feature of PostgreSQL that is missing, if the statement uses it.
    pub(super) fn reject_feature(&self, used: bool, feature: &str, hint: &str, span: Span) -> Result<()> {
        if used { Err(self.unsupported(feature, span).with_hint(hint)) } else { Ok(()) }
    }

    /// The name of an object that is not qualified by a schema.
    pub(super) fn plain_name(&self, tree: &ast::ObjectName) -> Result<String> {
        match tree.0.as_slice() {
            [ast::ObjectNamePart::Identifier(name)] => Ok(names::fold(name)),
            _ => Err(self
                .error(SqlState::SYNTAX_ERROR, "syntax error at or near \".\"", tree.span())
                .with_hint("Write this name without a schema.")),
        }
    }

    /// `None` for any other statement.
    fn create_database(&self, statement: &ast::Statement, owner: RoleId) -> Option<Result<Define>> {
        #[rustfmt::skip]
        let ast::Statement::CreateDatabase {
            db_name, if_not_exists, location, managed_location, or_replace, transient, clone,
            data_retention_time_in_days, max_data_extension_time_in_days, external_volume, catalog,
            replace_invalid_characters, default_ddl_collation, storage_serialization_policy, comment, default_charset,
            default_collation, catalog_sync, catalog_sync_namespace_mode, catalog_sync_namespace_flatten_delimiter,
            with_tags, with_contacts,
        } = statement else { return None };
        let foreign = [
            (*if_not_exists, "IF NOT EXISTS"),
            (location.is_some() || managed_location.is_some(), "LOCATION"),
            (*or_replace, "OR REPLACE"),
            (*transient, "TRANSIENT"),
            (clone.is_some(), "CLONE"),
            (data_retention_time_in_days.is_some() || max_data_extension_time_in_days.is_some(), "a retention time"),
            (external_volume.is_some() || storage_serialization_policy.is_some(), "external storage"),
            (catalog.is_some() || catalog_sync.is_some() || catalog_sync_namespace_mode.is_some(), "CATALOG"),
            (catalog_sync_namespace_flatten_delimiter.is_some() || replace_invalid_characters.is_some(), "CATALOG"),
            (default_ddl_collation.is_some() || default_collation.is_some(), "COLLATE"),
            (default_charset.is_some(), "CHARACTER SET"),
            (comment.is_some(), "COMMENT"),
            (with_tags.is_some() || with_contacts.is_some(), "tags or contacts"),
        ];
        let name = self.reject_clauses("CREATE DATABASE", &foreign, db_name.span());
        Some(name.and_then(|()| self.plain_name(db_name)).map(|name| Define::CreateDatabase { name, owner }))
    }

    fn create_schema(&mut self, tree: &ast::SchemaName, if_not_exists: bool) -> Result<Define> {
        let (name, owner) = match tree {
            ast::SchemaName::Simple(name) => (self.plain_name(name)?, self.context.actor.role),
            ast::SchemaName::NamedAuthorization(name, owner) => (self.plain_name(name)?, self.owner_role(owner)?),
            ast::SchemaName::UnnamedAuthorization(owner) => match role_name(owner) {
                RoleName::Named(name) => (name, self.owner_role(owner)?),
                RoleName::SessionUser => (self.context.actor.session_name.into(), self.context.actor.session_role),
                RoleName::CurrentUser | RoleName::Public => (self.context.actor.name.into(), self.context.actor.role),
            },
        };
        if name.starts_with("pg_") {
            return Err(Error::new(SqlState::RESERVED_NAME, format!("unacceptable schema name \"{name}\""))
                .with_detail("The prefix \"pg_\" is reserved for system schemas."));
        }
        Ok(Define::CreateSchema { name, if_not_exists, owner })
    }

    /// The role that is to own an object.
    pub(super) fn owner_role(&self, tree: &ast::Ident) -> Result<RoleId> {
        self.context.scope().holder(self.context.catalog, &role_name(tree)).map_err(|error| self.at(error, tree.span))
    }

    /// The schema that a new object goes to.
    pub(super) fn schema_for_new(&self, name: &Name, is_temporary: bool) -> Result<SchemaId> {
        edit::creation_schema(self.context, name.schema.as_deref(), &name.name, is_temporary)
            .map_err(|error| self.at(error, name.span))
    }
}

fn role_name(tree: &ast::Ident) -> RoleName {
    match (names::fold(tree), tree.quote_style) {
        (name, None) if name == "current_user" || name == "current_role" => RoleName::CurrentUser,
        (name, None) if name == "session_user" => RoleName::SessionUser,
        (name, _) => RoleName::Named(name),
    }
}

/// A statement that is known and not there: named by its first words.
fn unsupported_statement(statement: &ast::Statement) -> Error {
    let text = statement.to_string();
    let words = text.split_whitespace().take(2).filter(|word| word.chars().all(|c| c.is_ascii_uppercase()));
    let words: Vec<&str> = words.collect();
    if words.is_empty() { Error::unsupported("this statement") } else { Error::unsupported(words.join(" ")) }
}
