//! Changes of a table's definition. The parser makes those that need no catalog lookup, and the binder makes the others.

use super::sequence::SequenceClauses;
use crate::{
    base::{
        ids::{RoleId, TableId},
        modes::{CrdtKind, Quorum},
        sqlstate::SqlState,
        types::{DataType, DeclaredType},
    },
    catalog::{Deferral, MultiOptions, Partitioning, ReferentialAction, Replication, TriggerFiring},
};

/// One action of ALTER TABLE. Its names are looked up in the table as the actions before it leave it.
#[derive(Clone, Debug)]
pub enum AlterTable {
    AddColumn {
        column: ColumnDefinition,
    },
    DropColumn {
        name: String,
        if_exists: bool,
        cascade: bool,
    },
    Column {
        name: String,
        change: ColumnChange,
    },
    /// All changes of types in a statement, which see the same old row and share one rewrite.
    SetTypes(Vec<TypeChange>),
    AddKey(KeyDefinition),
    AddKeyUsingIndex {
        name: Option<String>,
        index: String,
        is_primary: bool,
        deferral: Deferral,
    },
    AddCheck {
        name: Option<String>,
        expression: String,
        validate: bool,
        is_enforced: bool,
    },
    AddExclusion(Box<super::table::Exclusion>),
    /// `NOT NULL column`. If it is written with its column, a name that cannot be kept is dropped, as in earlier releases.
    AddNotNull {
        name: Option<String>,
        column: String,
        validate: bool,
        is_of_column: bool,
    },
    AddForeignKey(ForeignKeyDefinition),
    DropConstraint {
        name: String,
        if_exists: bool,
        cascade: bool,
    },
    RenameConstraint {
        name: String,
        new_name: String,
    },
    ValidateConstraint(String),
    /// ALTER CONSTRAINT.
    SetDeferral {
        name: String,
        deferral: Deferral,
    },
    SetTriggers {
        triggers: Triggers,
        firing: TriggerFiring,
    },
    /// SET (…) of a multi-leader table; `None` leaves an option as it is.
    SetQuorums {
        write: Option<Quorum>,
        read: Option<Quorum>,
        sloppy: Option<bool>,
        conflict_log: Option<bool>,
    },
    /// SET (…) that moves the table to other tablets, with all options that it then has. It is the only action of its statement.
    SetReplication {
        replication: Replication,
        multi: Option<MultiOptions>,
        /// `None` keeps the table's.
        partitioning: Option<Partitioning>,
    },
    /// Storage parameters: `name=value` to set, and names to reset.
    SetParameters {
        set: Vec<String>,
        reset: Vec<String>,
    },
    SetUnlogged(bool),
    /// ENABLE or DISABLE ROW LEVEL SECURITY.
    EnableRowSecurity(bool),
    /// FORCE or NO FORCE ROW LEVEL SECURITY.
    ForceRowSecurity(bool),
    SetOwner(RoleId),
    /// CLUSTER ON, which changes nothing once the index is found.
    RequireIndex(String),
    /// REPLICA IDENTITY with DEFAULT, FULL or NOTHING.
    SetReplicaIdentity(crate::catalog::publication::ReplicaIdentity),
    /// REPLICA IDENTITY USING INDEX.
    SetIdentityIndex(String),
    /// A LIKE clause of CREATE TABLE, whose columns begin at position `first`.
    Like {
        source: TableId,
        first: usize,
        options: LikeOptions,
    },
    /// IF NOT EXISTS has found nothing to do.
    Skip {
        state: SqlState,
        notice: String,
    },
}

impl AlterTable {
    /// The other table that it changes.
    pub fn parent(&self) -> Option<TableId> {
        if let AlterTable::AddForeignKey(key) = self { key.parent } else { None }
    }

    /// Whether it creates a relation in the table's schema.
    pub fn creates_relation(&self) -> bool {
        match self {
            AlterTable::AddColumn { column } => {
                matches!(column.generation, Some(Generation::Serial | Generation::Identity { .. }))
            }
            AlterTable::AddKey(_)
            | AlterTable::AddExclusion(_)
            | AlterTable::Column { name: _, change: ColumnChange::AddIdentity { .. } } => true,
            _ => false,
        }
    }
}

/// What ALTER COLUMN or RENAME COLUMN does.
#[derive(Clone, Debug)]
pub enum ColumnChange {
    Rename(String),
    Default(Option<String>),
    NotNull(bool),
    AddIdentity {
        always: bool,
        options: Box<SequenceClauses>,
    },
    SetIdentity {
        always: Option<bool>,
        options: Box<SequenceClauses>,
    },
    DropIdentity {
        if_exists: bool,
    },
    DropExpression {
        if_exists: bool,
    },
    SetExpression(String),
    Statistics(Option<i16>),
    /// `name=value` to set, and names to reset.
    Options {
        set: Vec<String>,
        reset: Vec<String>,
    },
    Storage(Option<char>),
    /// It asks for what holds anyway.
    Nothing,
}

/// ALTER COLUMN … TYPE.
#[derive(Clone, Debug)]
pub struct TypeChange {
    pub column: String,
    pub to: DeclaredType,
    pub using: Option<String>,
}

/// The triggers that ENABLE or DISABLE names.
#[derive(Clone, Debug)]
pub enum Triggers {
    /// Also the enforcement of foreign keys.
    All,
    User,
    Named(String),
}

/// A column in CREATE TABLE and ADD COLUMN.
#[derive(Clone, Debug)]
pub struct ColumnDefinition {
    pub name: String,
    pub data_type: DataType,
    pub domain: Option<u32>,
    pub not_null: bool,
    /// SQL text of the default. Its literals are read when the statement runs.
    pub default: Option<String>,
    pub generation: Option<Generation>,
    pub crdt: Option<CrdtKind>,
}

impl ColumnDefinition {
    /// A nullable column without a default.
    pub fn new(name: impl Into<String>, data_type: DataType) -> ColumnDefinition {
        let name = name.into();
        ColumnDefinition { name, data_type, domain: None, not_null: false, default: None, generation: None, crdt: None }
    }
}

/// Where the values of a column come from.
#[derive(Clone, Debug)]
pub enum Generation {
    Serial,
    Identity {
        always: bool,
        options: Box<SequenceClauses>,
    },
    /// The text of GENERATED ALWAYS AS (…) STORED.
    Expression(String),
    /// The same without STORED.
    Virtual(String),
}

/// A PRIMARY KEY or UNIQUE constraint.
#[derive(Clone, Debug)]
pub struct KeyDefinition {
    pub name: Option<String>,
    pub is_primary: bool,
    pub columns: Vec<String>,
    pub include: Vec<String>,
    pub nulls_not_distinct: bool,
    pub deferral: Deferral,
    pub parameters: Vec<String>,
}

/// A FOREIGN KEY or REFERENCES constraint.
#[derive(Clone, Debug, Default)]
pub struct ForeignKeyDefinition {
    pub name: Option<String>,
    pub columns: Vec<String>,
    /// `None` is the table itself.
    pub parent: Option<TableId>,
    /// Empty for the primary key.
    pub parent_columns: Vec<String>,
    pub match_full: bool,
    pub on_delete: ReferentialAction,
    pub on_update: ReferentialAction,
    pub delete_set_columns: Vec<String>,
    pub deferral: Deferral,
    /// False with NOT VALID.
    pub validate: bool,
    pub is_not_enforced: bool,
}

/// What LIKE copies besides names, types and NOT NULL.
#[derive(Clone, Copy, Debug, Default)]
pub struct LikeOptions {
    pub comments: bool,
    pub constraints: bool,
    pub defaults: bool,
    pub generated: bool,
    pub identity: bool,
    pub indexes: bool,
    pub statistics: bool,
    pub storage: bool,
}

/// What the end of a transaction does to a temporary table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnCommit {
    #[default]
    PreserveRows,
    DeleteRows,
    Drop,
}
