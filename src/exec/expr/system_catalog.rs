//! What expressions need of the system catalog, which is in a higher crate.
//!
//! The table of functions belongs to the process, not to a [`Context`]: the registry is static, and a context may arrive from
//! another node or be made for constant folding.

use super::{Context, registry::Entry};
use crate::{
    base::{sqlstate::SqlState, types::TypeKind},
    error::{Error, Result},
};
use std::sync::OnceLock;

/// The catalog functions and the names of objects. `sql::system` defines them.
pub struct SystemCatalog {
    /// The registry entries of the catalog functions.
    pub modules: &'static [&'static [Entry]],
    /// The object that a text means as a `regclass`, a `regtype` or a similar type.
    pub object_oid: fn(&Context, &str, TypeKind) -> Result<u32>,
    /// The text of such a value; `None` if there is no such object.
    pub object_name: fn(&Context, u32, TypeKind) -> Option<String>,
}

/// A system catalog without functions and objects, for the tests of crates that do not depend on the real one.
pub static EMPTY: SystemCatalog = SystemCatalog {
    modules: &[],
    object_oid: |_, name, _| Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("object \"{name}\" does not exist"))),
    object_name: |_, _, _| None,
};

static INSTALLED: OnceLock<&SystemCatalog> = OnceLock::new();

impl SystemCatalog {
    /// Makes this the system catalog of the process. The binder and every shard call it before they use the registry.
    ///
    /// # Panics
    ///
    /// If another one is installed, because the registry may have listed that one's functions already.
    pub fn install(&'static self) {
        install_in(&INSTALLED, self);
    }

    pub(super) fn installed() -> &'static SystemCatalog {
        if cfg!(test) { &EMPTY } else { installed_in(&INSTALLED) }
    }
}

fn install_in(slot: &OnceLock<&'static SystemCatalog>, catalog: &'static SystemCatalog) {
    assert!(std::ptr::eq(*slot.get_or_init(|| catalog), catalog), "another system catalog is installed");
}

/// Panics before the installation, because the registry would otherwise lack the catalog functions for good.
fn installed_in(slot: &OnceLock<&'static SystemCatalog>) -> &'static SystemCatalog {
    slot.get().expect("the function registry is used before the system catalog is installed")
}

impl Context {
    pub(super) fn object_oid(&self, text: &str, kind: TypeKind) -> Result<u32> {
        (SystemCatalog::installed().object_oid)(self, text, kind)
    }

    pub(super) fn object_name(&self, oid: u32, kind: TypeKind) -> Option<String> {
        (SystemCatalog::installed().object_name)(self, oid, kind)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "before the system catalog is installed")]
    fn a_use_before_the_installation_panics() {
        installed_in(&OnceLock::new());
    }

    #[test]
    #[should_panic(expected = "another system catalog is installed")]
    fn only_the_same_catalog_can_be_installed_again() {
        static OTHER: SystemCatalog = SystemCatalog { ..EMPTY };
        let slot = OnceLock::new();
        install_in(&slot, &EMPTY);
        install_in(&slot, &EMPTY);
        assert!(std::ptr::eq(installed_in(&slot), &EMPTY));
        install_in(&slot, &OTHER);
    }
}
