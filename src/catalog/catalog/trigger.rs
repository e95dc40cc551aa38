//! The descriptor of a trigger, which is part of its table's.

use super::{StoredSql, constraint::Deferral};
use crate::base::ids::ColumnId;
use serde::{Deserialize, Serialize};

/// A trigger. Those of a table are ordered by name, which is the order in which they fire.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Trigger {
    pub oid: u32,
    pub name: String,
    /// The oid of its function.
    pub function: u32,
    pub timing: TriggerTiming,
    pub events: Vec<TriggerEvent>,
    pub for_each_row: bool,
    /// UPDATE OF: it fires only for an UPDATE that assigns one of these. Empty for any UPDATE.
    pub columns: Vec<ColumnId>,
    /// WHEN, over OLD and NEW.
    pub condition: Option<StoredSql>,
    pub arguments: Vec<String>,
    /// It was made by CREATE CONSTRAINT TRIGGER.
    pub is_constraint: bool,
    pub deferral: Deferral,
    pub firing: TriggerFiring,
    /// REFERENCING OLD TABLE: the name under which its function reads the rows as they were before the statement.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub old_table: Option<String>,
    /// REFERENCING NEW TABLE.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub new_table: Option<String>,
}

/// When a trigger fires in relation to its event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TriggerTiming {
    Before,
    After,
    InsteadOf,
}

/// The kind of change that fires a trigger.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum TriggerEvent {
    Insert,
    Delete,
    Update,
    Truncate,
}

/// Under which `session_replication_role` a trigger fires.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum TriggerFiring {
    #[default]
    Origin,
    Replica,
    Always,
    Disabled,
}

impl Trigger {
    /// Whether it is enabled for a session that does or does not act as a replica.
    pub fn is_enabled(&self, as_replica: bool) -> bool {
        match self.firing {
            TriggerFiring::Origin => !as_replica,
            TriggerFiring::Replica => as_replica,
            TriggerFiring::Always => true,
            TriggerFiring::Disabled => false,
        }
    }
}

impl TriggerTiming {
    /// As `TG_WHEN` has it.
    pub fn name(self) -> &'static str {
        match self {
            TriggerTiming::Before => "BEFORE",
            TriggerTiming::After => "AFTER",
            TriggerTiming::InsteadOf => "INSTEAD OF",
        }
    }
}

impl TriggerEvent {
    /// As `TG_OP` has it.
    pub fn name(self) -> &'static str {
        match self {
            TriggerEvent::Insert => "INSERT",
            TriggerEvent::Delete => "DELETE",
            TriggerEvent::Update => "UPDATE",
            TriggerEvent::Truncate => "TRUNCATE",
        }
    }
}
