//! Descriptors of CHECK constraints and foreign keys.

use crate::base::ids::{ColumnId, IndexId, TableId};
use serde::{Deserialize, Serialize};

/// When a constraint or a constraint trigger is checked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Deferral {
    #[default]
    NotDeferrable,
    /// At the end of each statement, unless `SET CONSTRAINTS` defers it.
    InitiallyImmediate,
    /// At the end of the transaction, unless `SET CONSTRAINTS` makes it immediate.
    InitiallyDeferred,
}

impl Deferral {
    /// Whether `SET CONSTRAINTS` applies.
    pub fn is_deferrable(self) -> bool {
        self != Deferral::NotDeferrable
    }

    /// Whether it has the default value, which stored descriptors omit.
    pub fn is_default(&self) -> bool {
        !self.is_deferrable()
    }
}

/// A CHECK constraint of a table.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CheckConstraint {
    /// Oid in `pg_constraint`.
    pub oid: u32,
    pub name: String,
    pub expression: super::StoredSql,
    /// The columns that the expression reads, ascending.
    pub columns: Vec<ColumnId>,
    /// False after `NOT VALID`: older rows may violate it.
    pub validated: bool,
    /// It was declared as `NOT NULL column`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_not_null: bool,
}

/// What happens to referencing rows when their referenced key is deleted or changed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReferentialAction {
    #[default]
    NoAction,
    Restrict,
    Cascade,
    SetNull,
    SetDefault,
}

impl ReferentialAction {
    /// Its spelling in SQL.
    pub fn name(self) -> &'static str {
        match self {
            ReferentialAction::NoAction => "NO ACTION",
            ReferentialAction::Restrict => "RESTRICT",
            ReferentialAction::Cascade => "CASCADE",
            ReferentialAction::SetNull => "SET NULL",
            ReferentialAction::SetDefault => "SET DEFAULT",
        }
    }

    /// Its code in `pg_constraint`.
    pub fn code(self) -> char {
        match self {
            ReferentialAction::NoAction => 'a',
            ReferentialAction::Restrict => 'r',
            ReferentialAction::Cascade => 'c',
            ReferentialAction::SetNull => 'n',
            ReferentialAction::SetDefault => 'd',
        }
    }
}

/// A foreign key. It is stored in the referencing table, the child.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForeignKey {
    /// Oid in `pg_constraint`.
    pub oid: u32,
    pub name: String,
    pub columns: Vec<ColumnId>,
    /// The referenced table.
    pub parent: TableId,
    /// The primary key or unique index of the parent that has exactly `parent_columns`, in any order.
    pub parent_index: IndexId,
    /// One for each of `columns`.
    pub parent_columns: Vec<ColumnId>,
    /// `MATCH FULL`: the columns must be all NULL or all not NULL.
    pub match_full: bool,
    pub on_delete: ReferentialAction,
    pub on_update: ReferentialAction,
    /// The columns that `ON DELETE SET NULL (…)` or `SET DEFAULT (…)` lists. Empty means all of `columns`.
    pub delete_set_columns: Vec<ColumnId>,
    pub deferral: Deferral,
    /// False after `NOT VALID`: older rows may violate it.
    pub validated: bool,
}
