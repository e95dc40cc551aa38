//! Bound DDL: names resolved into schemas, types decided, defaults checked. The coordinator carries it out.

use crate::{
    base::ids::{RoleId, SchemaId, TableId},
    catalog::{Engine, Index, MultiOptions, Placement, TableKind},
    sql::{
        parse::CreateFromQuery,
        syntax::{
            Edit,
            access::AccessStatement,
            table_change::{AlterTable, ColumnDefinition, OnCommit},
        },
    },
};
use std::sync::Arc;

/// A change of the catalog.
#[derive(Clone, Debug)]
pub enum Define {
    CreateDatabase {
        name: String,
        owner: RoleId,
        defaults: crate::catalog::Preset,
        locale: Box<crate::catalog::Locale>,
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
    /// A statement about roles, owners or grants.
    Access(Arc<AccessStatement>),
    /// A statement that only edits the catalog.
    Edit(Arc<EditStatement>),
    CreateTable(CreateTable),
    Truncate {
        tables: Vec<TableId>,
        /// How many of them, the last ones, CASCADE has added.
        cascaded: usize,
        cascade: bool,
        restart_identity: bool,
    },
    CreateIndex(CreateIndex),
    Reindex(Reindex),
    /// ALTER INDEX … SET and RESET. The table is `None` if IF EXISTS has found no index.
    AlterIndex {
        table: Option<TableId>,
        name: String,
        set: Vec<String>,
        reset: Vec<String>,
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

/// The syntax of a statement that looks up its names when it runs.
#[derive(Debug)]
pub enum EditStatement {
    Plain(Edit),
    FromQuery(Arc<CreateFromQuery>),
}

/// CREATE INDEX.
#[derive(Clone, Debug)]
pub struct CreateIndex {
    pub table: TableId,
    pub name: Option<String>,
    /// What a generated name calls the key and INCLUDE columns.
    pub column_names: Vec<String>,
    /// Without its number, oid and name.
    pub index: Index,
    pub if_not_exists: bool,
    pub concurrently: bool,
}

/// REINDEX.
#[derive(Clone, Debug)]
pub struct Reindex {
    pub tables: Vec<TableId>,
    /// The oid of the only index to rebuild.
    pub only: Option<u32>,
    pub concurrently: bool,
    /// Its name, if it cannot run in a transaction block.
    pub outside_block: Option<&'static str>,
}

/// CREATE TABLE.
#[derive(Clone, Debug)]
pub struct CreateTable {
    pub schema: SchemaId,
    pub name: String,
    pub if_not_exists: bool,
    pub kind: TableKind,
    pub columns: Vec<ColumnDefinition>,
    /// (constraint name if given, positions in `columns`). A deferrable key is among `steps` instead.
    pub primary_key: Option<(Option<String>, Vec<usize>)>,
    /// The positions of its INCLUDE columns.
    pub primary_key_include: Vec<usize>,
    /// The other constraints, and what LIKE copies. They are added once the table exists.
    pub steps: Vec<AlterTable>,
    pub placement: Placement,
    /// How many leading columns of the primary key PARTITION BY names.
    pub partition_columns: Option<u16>,
    pub engine: Engine,
    pub multi: Option<MultiOptions>,
    pub unlogged: bool,
    pub parameters: Vec<String>,
    pub on_commit: OnCommit,
}

impl CreateTable {
    /// An ordinary table without columns.
    pub fn new(schema: SchemaId, name: impl Into<String>) -> CreateTable {
        CreateTable {
            schema,
            name: name.into(),
            if_not_exists: false,
            kind: TableKind::Ordinary,
            columns: Vec::new(),
            primary_key: None,
            primary_key_include: Vec::new(),
            steps: Vec::new(),
            placement: Placement::default(),
            partition_columns: None,
            engine: Engine::default(),
            multi: None,
            unlogged: false,
            parameters: Vec::new(),
            on_commit: OnCommit::default(),
        }
    }
}
