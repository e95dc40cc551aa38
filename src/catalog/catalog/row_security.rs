//! Row-level security: the policies of a table. `security.rs` tells which roles they bind.

use super::StoredSql;
use crate::base::ids::RoleId;
use serde::{Deserialize, Serialize};

/// The part of a table's descriptor that restricts its rows.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RowSecurity {
    pub is_enabled: bool,
    /// The policies bind the owner too.
    pub is_forced: bool,
    /// Ordered by name.
    pub policies: Vec<Policy>,
}

/// A policy. The first relation in the meanings of each condition is its table.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Policy {
    pub oid: u32,
    pub name: String,
    pub command: PolicyCommand,
    /// A row must meet one permissive policy, and all of the others.
    pub is_permissive: bool,
    /// Never empty. [`RoleId::PUBLIC`] stands alone.
    pub roles: Vec<RoleId>,
    /// What existing rows must meet.
    pub using: Option<StoredSql>,
    /// What new rows must meet, if that is not `using`.
    pub check: Option<StoredSql>,
}

/// The statements that a policy is for. The names are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PolicyCommand {
    All,
    Select,
    Insert,
    Update,
    Delete,
}

impl PolicyCommand {
    /// Its keyword.
    pub fn name(self) -> &'static str {
        match self {
            PolicyCommand::All => "ALL",
            PolicyCommand::Select => "SELECT",
            PolicyCommand::Insert => "INSERT",
            PolicyCommand::Update => "UPDATE",
            PolicyCommand::Delete => "DELETE",
        }
    }
}

impl Policy {
    /// USING and WITH CHECK, as far as it has them.
    pub fn conditions(&self) -> impl Iterator<Item = &StoredSql> {
        self.using.iter().chain(&self.check)
    }
}
