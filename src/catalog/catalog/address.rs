//! How one object of the catalog names another that it depends on.

use super::FIRST_USER_OID;
use crate::base::{ids::ColumnId, types::DataType};
use serde::{Deserialize, Serialize};

/// An object of any kind, or a column of a relation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Address {
    pub oid: u32,
    pub column: Option<ColumnId>,
}

impl Address {
    /// A whole object.
    pub fn of(oid: u32) -> Address {
        Address { oid, column: None }
    }

    /// A column of a table, view or composite type.
    pub fn column(oid: u32, column: ColumnId) -> Address {
        Address { oid, column: Some(column) }
    }
}

/// What happens to an object when one that it depends on is dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DependencyKind {
    /// The drop needs CASCADE.
    Normal,
    /// It is dropped silently.
    Auto,
    /// It is dropped silently, and cannot be dropped by itself.
    Internal,
}

/// Something that an object needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Dependency {
    pub on: Address,
    pub kind: DependencyKind,
}

impl Dependency {
    /// A normal dependency on a whole object.
    pub fn normal(oid: u32) -> Dependency {
        Dependency { on: Address::of(oid), kind: DependencyKind::Normal }
    }

    /// An automatic dependency.
    pub fn auto(on: Address) -> Dependency {
        Dependency { on, kind: DependencyKind::Auto }
    }

    /// An internal dependency.
    pub fn internal(on: Address) -> Dependency {
        Dependency { on, kind: DependencyKind::Internal }
    }

    /// A normal dependency on the collation of a type, if a user has created that. The OID is a stand-in.
    pub(super) fn on_collation(data_type: DataType) -> Option<Dependency> {
        data_type.collation().filter(|it| it.is_of_user()).map(|it| Dependency::normal(it.oid()))
    }

    /// A normal dependency on a type, or on the element type of an array. `None` for a built-in type that no extension provides.
    pub fn on_type(data_type: DataType) -> Option<Dependency> {
        let oid = data_type.element().oid();
        (oid >= FIRST_USER_OID || data_type.kind.is_citext()).then(|| Dependency::normal(oid))
    }
}
