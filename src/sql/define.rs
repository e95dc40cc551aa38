//! Bound DDL: names resolved into schemas, types decided, defaults checked. The coordinator carries it out.

use crate::{
    base::{
        ids::{RoleId, SchemaId, TableId},
        modes::{CrdtKind, Quorum},
        sqlstate::SqlState,
        types::DataType,
    },
    catalog::{Engine, IndexColumn, IndexExpression, MultiOptions, Placement},
    sql::access::statement::AccessStatement,
};
use std::sync::Arc;

/// A change of the catalog.
#[derive(Clone, Debug)]
pub enum Define {
    CreateDatabase {
        name: String,
        owner: RoleId,
    },
    DropDatabase {
        name: String,
        if_exists: bool,
    },
    CreateSchema {
        name: String,
        if_not_exists: bool,
        owner: RoleId,
    },
    DropSchema {
        names: Vec<String>,
        if_exists: bool,
        cascade: bool,
    },
    /// A statement about roles, owners or grants.
    Access(Arc<AccessStatement>),
    /// A statement that only edits the catalog.
    Edit(Arc<dyn crate::sql::edit::CatalogEdit>),
    CreateTable(CreateTable),
    DropTable {
        tables: Vec<TableId>,
        missing: Vec<String>,
    },
    /// DROP … IF EXISTS of a kind of relation that cannot exist, such as a view.
    DropAbsent {
        tag: &'static str,
        kind: String,
        missing: Vec<String>,
    },
    Truncate {
        tables: Vec<TableId>,
    },
    CreateIndex(CreateIndex),
    /// (table, index oid).
    DropIndex {
        indexes: Vec<(TableId, u32)>,
        missing: Vec<String>,
    },
    AlterTable {
        table: TableId,
        actions: Vec<AlterTable>,
    },
    /// ALTER TABLE IF EXISTS of a table that does not.
    AlterMissingTable {
        name: String,
    },
}

/// CREATE INDEX.
#[derive(Clone, Debug)]
pub struct CreateIndex {
    pub table: TableId,
    pub name: Option<String>,
    pub columns: Vec<IndexColumn>,
    pub unique: bool,
    /// USING HASH, which makes the index global.
    pub hash: bool,
    pub expression: Option<IndexExpression>,
    pub if_not_exists: bool,
    /// Writers go on meanwhile anyway; only a transaction block does not take it.
    pub concurrently: bool,
}

/// CREATE TABLE.
#[derive(Clone, Debug)]
pub struct CreateTable {
    pub schema: SchemaId,
    pub name: String,
    pub if_not_exists: bool,
    pub columns: Vec<ColumnDefinition>,
    /// (constraint name if given, positions in `columns`).
    pub primary_key: Option<(Option<String>, Vec<usize>)>,
    /// UNIQUE constraints, as the primary key.
    pub unique: Vec<(Option<String>, Vec<usize>)>,
    pub placement: Placement,
    /// How many leading columns of the primary key PARTITION BY names.
    pub partition_columns: Option<u16>,
    pub engine: Engine,
    pub multi: Option<MultiOptions>,
}

/// A column in CREATE TABLE and ADD COLUMN.
#[derive(Clone, Debug)]
pub struct ColumnDefinition {
    pub name: String,
    pub data_type: DataType,
    pub not_null: bool,
    /// SQL text of the default. Its literals are read when the statement runs.
    pub default: Option<String>,
    pub crdt: Option<CrdtKind>,
}

/// One action of ALTER TABLE. Positions are those of the table as the actions before it leave it.
#[derive(Clone, Debug)]
pub enum AlterTable {
    AddColumn {
        column: ColumnDefinition,
    },
    DropColumn {
        position: usize,
    },
    AddPrimaryKey {
        name: Option<String>,
        columns: Vec<usize>,
    },
    AddUnique {
        name: Option<String>,
        columns: Vec<usize>,
    },
    DropConstraint {
        name: String,
    },
    RenameTable {
        name: String,
    },
    RenameColumn {
        position: usize,
        name: String,
    },
    SetDefault {
        position: usize,
        default: Option<String>,
    },
    SetNotNull {
        position: usize,
        not_null: bool,
    },
    /// SET (…) of a multi-leader table; `None` leaves an option as it is.
    SetQuorums {
        write: Option<Quorum>,
        read: Option<Quorum>,
        sloppy: Option<bool>,
    },
    SetOwner(RoleId),
    /// IF EXISTS or IF NOT EXISTS has found nothing to do.
    Skip {
        state: SqlState,
        notice: String,
    },
}
