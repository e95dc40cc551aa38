//! CREATE PUBLICATION and ALTER PUBLICATION.

use super::name::QualifiedName;

/// Either statement.
#[derive(Clone, Debug)]
pub struct DefinePublication {
    pub name: String,
    pub change: PublicationChange,
    pub members: Vec<Member>,
    /// Each name with its value, if it has one.
    pub options: Vec<(String, Option<String>)>,
}

/// What happens with the members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PublicationChange {
    Create { all_tables: bool },
    Add,
    Set,
    Drop,
    SetOptions,
}

/// An item of the list of tables and schemas.
#[derive(Clone, Debug)]
pub enum Member {
    Table {
        name: QualifiedName,
        columns: Vec<String>,
        filter: Option<String>,
    },
    /// `None` is CURRENT_SCHEMA.
    Schema(Option<String>),
}
