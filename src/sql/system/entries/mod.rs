//! What expressions get from the system catalog: the registry entries of the catalog functions, and the names of objects.

mod catalog;
mod input;
mod reflection;
mod type_facts;

use super::describe;
use crate::{
    base::types::TypeKind,
    error::Result,
    sql::{
        deparse::Names,
        expr::{Context, context::SystemCatalog, registry::Entry},
        resolve::reg::reg_oid,
    },
};

impl SystemCatalog for Context {
    const MODULES: &'static [&'static [Entry]] =
        &[catalog::ENTRIES, input::ENTRIES, reflection::ENTRIES, type_facts::ENTRIES];

    fn object_oid(&self, text: &str, kind: TypeKind) -> Result<u32> {
        let session = &self.session;
        let names = Names {
            catalog: &session.catalog,
            database: session.database_id,
            search_path: &session.search_path,
            style: &session.style,
            role: session.current_role(),
        };
        reg_oid(names, session.login_name(), kind, text)
    }

    fn object_name(&self, oid: u32, kind: TypeKind) -> Option<String> {
        describe::object_name(self, oid, kind)
    }
}
