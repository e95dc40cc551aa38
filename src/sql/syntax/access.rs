//! The statements that manage roles, owners and privileges. Their names are looked up when they run.

use super::target::{Kind, Target};
use crate::catalog::{ObjectKind, Privileges};
use std::fmt;

/// One such statement.
#[derive(Clone, Debug)]
pub enum AccessStatement {
    CreateRole {
        name: String,
        options: RoleOptions,
    },
    AlterRole {
        role: RoleName,
        options: RoleOptions,
    },
    RenameRole {
        name: String,
        new_name: String,
    },
    DropRoles {
        names: Vec<String>,
        if_exists: bool,
    },
    Membership(MembershipChange),
    Privileges {
        change: PrivilegeChange,
        targets: Targets,
    },
    /// Without roles it is about the current one, and without schemas about the whole database.
    DefaultPrivileges {
        change: PrivilegeChange,
        roles: Vec<RoleName>,
        schemas: Vec<String>,
    },
    /// ALTER DATABASE or ALTER SCHEMA with OWNER TO.
    SetOwner {
        kind: ObjectKind,
        name: String,
        owner: RoleName,
    },
    ReassignOwned {
        roles: Vec<RoleName>,
        owner: RoleName,
    },
    DropOwned {
        roles: Vec<RoleName>,
        cascade: bool,
    },
}

impl AccessStatement {
    /// The command tag.
    pub fn tag(&self) -> &'static str {
        match self {
            AccessStatement::CreateRole { .. } => "CREATE ROLE",
            AccessStatement::AlterRole { .. } | AccessStatement::RenameRole { .. } => "ALTER ROLE",
            AccessStatement::DropRoles { .. } => "DROP ROLE",
            AccessStatement::Membership(change) => change.tag,
            AccessStatement::Privileges { change, .. } if change.is_grant => "GRANT",
            AccessStatement::Privileges { .. } => "REVOKE",
            AccessStatement::DefaultPrivileges { .. } => "ALTER DEFAULT PRIVILEGES",
            AccessStatement::SetOwner { kind: ObjectKind::Database, .. } => "ALTER DATABASE",
            AccessStatement::SetOwner { .. } => "ALTER SCHEMA",
            AccessStatement::ReassignOwned { .. } => "REASSIGN OWNED",
            AccessStatement::DropOwned { .. } => "DROP OWNED",
        }
    }

    /// Whether it grants or revokes something.
    pub fn changes_grants(&self) -> bool {
        use AccessStatement as A;
        matches!(self, A::Membership(_) | A::Privileges { .. } | A::DefaultPrivileges { .. })
    }
}

/// How a statement names a role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RoleName {
    Named(String),
    CurrentUser,
    SessionUser,
    Public,
}

/// A password or a verifier as the client wrote it. `Debug` hides it.
#[derive(Clone, PartialEq, Eq)]
pub struct Password(pub String);

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(..)")
    }
}

/// The options of CREATE ROLE and ALTER ROLE. `None` leaves an attribute as it is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RoleOptions {
    pub is_superuser: Option<bool>,
    pub inherits: Option<bool>,
    pub can_create_roles: Option<bool>,
    pub can_create_databases: Option<bool>,
    pub can_log_in: Option<bool>,
    pub bypasses_row_security: Option<bool>,
    pub can_replicate: Option<bool>,
    /// -1 is no limit.
    pub connection_limit: Option<i32>,
    pub valid_until: Option<String>,
    /// `Some(None)` is PASSWORD NULL.
    pub password: Option<Option<Password>>,
    pub in_roles: Vec<RoleName>,
    pub members: Vec<RoleName>,
    pub admins: Vec<RoleName>,
}

/// GRANT or REVOKE of roles, also as ALTER GROUP.
#[derive(Clone, Debug)]
pub struct MembershipChange {
    pub tag: &'static str,
    pub is_grant: bool,
    pub roles: Vec<RoleName>,
    pub members: Vec<RoleName>,
    pub options: MembershipOptions,
    pub granted_by: Option<RoleName>,
}

/// What follows WITH in a grant of roles. REVOKE … OPTION FOR sets one to false. `None` leaves an option as it is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MembershipOptions {
    pub admin: Option<bool>,
    pub inherit: Option<bool>,
    pub set: Option<bool>,
}

/// GRANT or REVOKE of privileges.
#[derive(Clone, Debug)]
pub struct PrivilegeChange {
    pub is_grant: bool,
    pub kind: ObjectKind,
    /// `None` is ALL.
    pub privileges: Option<Privileges>,
    /// Those on columns, each with the names of its columns.
    pub columns: Vec<(Option<Privileges>, Vec<String>)>,
    pub grantees: Vec<RoleName>,
    /// WITH GRANT OPTION, or GRANT OPTION FOR.
    pub grant_option: bool,
    pub granted_by: Option<RoleName>,
    pub cascade: bool,
}

/// The objects of GRANT or REVOKE.
#[derive(Clone, Debug)]
pub enum Targets {
    Named(Vec<Target>),
    AllInSchemas(Kind, Vec<String>),
}
