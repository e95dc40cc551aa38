//! The role that runs a statement, and what the statement requires of it. [`access`](super::access) compares the two.

use crate::{
    base::{
        ids::{ColumnId, DatabaseId, RoleId, TableId},
        text::Style,
    },
    catalog::{Object, Privileges},
};

/// The roles of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Actor<'a> {
    /// `current_user`, whose privileges count.
    pub role: RoleId,
    pub name: &'a str,
    /// `session_user`.
    pub session_role: RoleId,
    pub session_name: &'a str,
}

impl<'a> Actor<'a> {
    /// The administrator, known by this name.
    pub fn administrator(name: &'a str) -> Actor<'a> {
        Actor { role: RoleId::ADMINISTRATOR, name, session_role: RoleId::ADMINISTRATOR, session_name: name }
    }
}

/// The session in which a statement is checked or carried out.
#[derive(Clone, Copy)]
pub struct Scope<'a> {
    pub actor: Actor<'a>,
    pub database: DatabaseId,
    pub search_path: &'a [String],
    pub style: &'a Style,
}

/// Something that a statement requires of the role that runs it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// These privileges, and USAGE on the table's schema.
    Table(TableId, Privileges),
    /// The same for a view or sequence.
    Named(Object, Privileges),
    /// These privileges on what a view or a stored body uses, of the view's owner or else of the role itself.
    ThroughView(Option<RoleId>, Object, Privileges),
    /// A privilege on a column, of the same role. It counts only if the relation's need has that privilege.
    Column(Option<RoleId>, Object, ColumnId, Privileges),
    /// EXECUTE on a routine that the statement calls.
    Routine { oid: u32, may_write: bool },
    /// EXECUTE on a built-in function whose privileges are stored under this oid.
    BuiltIn(u32),
    /// The name of a system catalog that only superusers may read, after the owner of the view that reads it.
    Superuser(Option<RoleId>, &'static str),
}

impl Need {
    /// Whether it is the UPDATE privilege, which a query needs to lock rows.
    #[inline]
    pub fn is_update(&self) -> bool {
        matches!(self, Need::Table(_, needed) | Need::ThroughView(_, _, needed) if needed.contains(Privileges::UPDATE))
    }
}
