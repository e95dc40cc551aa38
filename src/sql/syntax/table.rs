//! The syntax trees of statements about tables and indexes. Expressions stay text, which is how the catalog stores them.

use super::table_change::{AlterTable, ForeignKeyDefinition, Generation, KeyDefinition, LikeOptions, OnCommit};
use crate::catalog::{Deferral, index::ExclusionMethod};
use sqlparser::ast;

/// A statement about a table or an index.
#[derive(Clone, Debug)]
pub enum TableStatement {
    Create(CreateTableTree),
    Alter { name: ast::ObjectName, if_exists: bool, actions: Vec<Action> },
    CreateIndex(CreateIndexTree),
    AlterIndex { name: ast::ObjectName, if_exists: bool, set: Vec<ast::SqlOption>, reset: Vec<String> },
    Reindex { target: ReindexTarget, name: ast::ObjectName, concurrently: bool },
    Truncate { names: Vec<ast::ObjectName>, restart_identity: bool, cascade: bool },
}

/// The words between CREATE and TABLE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Persistence {
    Permanent,
    Unlogged,
    Temporary,
}

/// CREATE TABLE with a list of columns.
#[derive(Clone, Debug)]
pub struct CreateTableTree {
    pub name: ast::ObjectName,
    pub persistence: Persistence,
    pub if_not_exists: bool,
    pub elements: Vec<Element>,
    pub options: TableOptions,
}

/// What follows the column list of CREATE TABLE.
#[derive(Clone, Debug, Default)]
pub struct TableOptions {
    /// The strategy and its columns, as a function call.
    pub partition_by: Option<ast::Expr>,
    pub parameters: Vec<ast::SqlOption>,
    pub on_commit: Option<OnCommit>,
}

/// An item in the parentheses of CREATE TABLE.
#[derive(Clone, Debug)]
pub enum Element {
    Column(ColumnTree),
    Constraint(Constraint),
    Like(ast::ObjectName, LikeOptions),
}

/// A column definition.
#[derive(Clone, Debug)]
pub struct ColumnTree {
    pub name: ast::Ident,
    pub data_type: ast::DataType,
    pub collation: Option<ast::ObjectName>,
    /// `Some(false)` after an explicit NULL.
    pub not_null: Option<bool>,
    pub default: Option<String>,
    pub generation: Option<Generation>,
    pub constraints: Vec<Constraint>,
}

/// A constraint of a table or column.
#[derive(Clone, Debug)]
pub enum Constraint {
    /// PRIMARY KEY or UNIQUE, with the storage parameters of its index.
    Key(KeyDefinition, Vec<ast::SqlOption>),
    /// With the name of the referenced table.
    ForeignKey(ForeignKeyDefinition, ast::ObjectName),
    /// It names nothing that the binder looks up.
    Plain(AlterTable),
}

/// An action of ALTER TABLE.
#[derive(Clone, Debug)]
pub enum Action {
    AddColumn {
        column: ColumnTree,
        if_not_exists: bool,
    },
    AddConstraint(Constraint),
    SetType {
        column: String,
        data_type: ast::DataType,
        collation: Option<ast::ObjectName>,
        using: Option<String>,
    },
    SetOptions(Vec<ast::SqlOption>),
    SetOwner(ast::Ident),
    /// It names nothing that the binder looks up.
    Plain(AlterTable),
    /// It asks for what holds anyway.
    Nothing,
}

/// CREATE INDEX.
#[derive(Clone, Debug)]
pub struct CreateIndexTree {
    pub name: Option<String>,
    pub table: ast::ObjectName,
    pub unique: bool,
    pub concurrently: bool,
    pub if_not_exists: bool,
    pub method: Option<String>,
    pub keys: Vec<IndexKey>,
    pub include: Vec<ast::Ident>,
    pub nulls_not_distinct: bool,
    pub parameters: Vec<ast::SqlOption>,
    pub predicate: Option<String>,
}

/// EXCLUDE with the operator `=` for every key.
#[derive(Clone, Debug)]
pub struct Exclusion {
    /// The unique index that enforces it.
    pub index: CreateIndexTree,
    pub method: ExclusionMethod,
    pub deferral: Deferral,
}

/// A key column of CREATE INDEX.
#[derive(Clone, Debug)]
pub struct IndexKey {
    pub value: KeyValue,
    pub collation: Option<ast::ObjectName>,
    pub class: Option<ast::ObjectName>,
    pub descending: bool,
    pub nulls_first: Option<bool>,
}

/// What a key column holds.
#[derive(Clone, Debug)]
pub enum KeyValue {
    Column(ast::Ident),
    Expression(String),
}

/// What REINDEX names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReindexTarget {
    Index,
    Table,
    Schema,
    Database,
    System,
}
