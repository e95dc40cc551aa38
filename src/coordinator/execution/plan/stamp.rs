//! Which catalog a plan was bound against.

use crate::{catalog::Catalog, coordinator::state::connection::Connection, kv::CatalogChange};
use std::{
    rc::Rc,
    sync::{Arc, Weak},
};

/// The identity of a catalog. A plan is valid only for the catalog with its stamp: any change may matter to it, also one of a
/// table that it does not use, which can hide another in the search path.
#[derive(Clone, Debug)]
pub enum CatalogStamp {
    /// Committed versions only grow, so the number identifies the content.
    Committed(u64),
    /// The copy of a transaction or of a session with temporary objects has no version of its own, and the versions of its tables recur if it rolls back. The weak
    /// reference keeps the address from being reused, and makes the next change of the copy move to another address.
    Uncommitted(Weak<Catalog>),
}

impl CatalogStamp {
    /// Whether it is the stamp of the catalog that a session sees now.
    #[inline]
    pub fn is_seen_by(&self, connection: &Connection) -> bool {
        match connection.shared_catalog_version() {
            Some(version) => matches!(self, CatalogStamp::Committed(own) if *own == version),
            None => *self == CatalogStamp::of(&connection.catalog(), connection.catalog_change()),
        }
    }

    /// The stamp of `catalog`, which is what a session with this change of the catalog sees.
    pub fn of(catalog: &Arc<Catalog>, change: Option<Rc<CatalogChange>>) -> CatalogStamp {
        match change {
            Some(change) if !Arc::ptr_eq(catalog, &change.base) => CatalogStamp::Uncommitted(Arc::downgrade(catalog)),
            _ if catalog.has_temporary_schema() => CatalogStamp::Uncommitted(Arc::downgrade(catalog)),
            _ => CatalogStamp::Committed(catalog.version()),
        }
    }
}

impl PartialEq for CatalogStamp {
    fn eq(&self, other: &CatalogStamp) -> bool {
        match (self, other) {
            (CatalogStamp::Committed(version), CatalogStamp::Committed(other)) => version == other,
            (CatalogStamp::Uncommitted(catalog), CatalogStamp::Uncommitted(other)) => catalog.ptr_eq(other),
            _ => false,
        }
    }
}
