//! The root of a statement's syntax tree, and the nodes that hold another whole statement.

use super::Parsed;
use crate::{
    error::Error,
    sql::syntax::{
        Edit, access::AccessStatement, copy::CopyTree, locale::DatabaseOptions, name::QualifiedName,
        routine::RoutineTree, table::TableStatement, utility::UtilityTree, view::AlterView,
    },
};
use sqlparser::ast;
use std::sync::Arc;

/// What a statement was parsed into.
#[derive(Clone, Debug)]
pub enum Tree {
    Sql(Box<ast::Statement>),
    /// CREATE DATABASE with its options, for which `sqlparser` has no place.
    CreateDatabase(Box<ast::Statement>, Box<DatabaseOptions>),
    Access(Arc<AccessStatement>),
    /// A statement that only edits the catalog.
    Edit(Edit),
    FromQuery(Arc<CreateFromQuery>),
    /// A statement about tables and indexes.
    Table(Box<TableStatement>),
    /// An ALTER TABLE that is also a valid ALTER VIEW. Which it is depends on what the name means.
    TableOrView(Box<Tree>, Arc<AlterView>),
    /// DO or CALL.
    Routine(Box<RoutineTree>),
    Utility(UtilityTree),
    Explain(ExplainTree),
    Copy(Box<CopyTree>),
    /// A statement of PostgreSQL that needs a missing feature. It is no syntax error, so it fails only when its turn comes.
    Unsupported(Error),
    /// Nothing but space and comments.
    Empty,
}

impl Tree {
    /// The tree of a statement that only edits the catalog.
    pub fn edit(statement: impl Into<Edit>) -> Tree {
        Tree::Edit(statement.into())
    }
}

/// EXPLAIN.
#[derive(Clone, Debug)]
pub struct ExplainTree {
    /// Option names, lower-cased, with their values (`true` where none is given).
    pub options: Vec<(String, String)>,
    pub statement: Box<Tree>,
}

/// CREATE TABLE AS, SELECT INTO or CREATE MATERIALIZED VIEW.
#[derive(Debug)]
pub struct CreateFromQuery {
    pub is_materialized_view: bool,
    pub name: QualifiedName,
    pub is_temporary: bool,
    pub is_unlogged: bool,
    pub if_not_exists: bool,
    pub columns: Vec<String>,
    /// The text of the clauses that CREATE TABLE has after its columns.
    pub options: String,
    pub query: Parsed,
    pub with_data: bool,
}
