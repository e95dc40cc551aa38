//! What expressions get from the system catalog: the registry entries of the catalog functions, and the names of objects.

mod catalog;
mod input;
mod publications;
mod reflection;
mod type_facts;

use super::describe;
use crate::{
    base::types::TypeKind,
    error::Result,
    sql::{
        deparse::Names,
        expr::{Context, system_catalog::SystemCatalog},
        resolve::reg::reg_oid,
    },
};

/// The system catalog of every node.
pub static SYSTEM_CATALOG: SystemCatalog = SystemCatalog {
    modules: &[catalog::ENTRIES, input::ENTRIES, publications::ENTRIES, reflection::ENTRIES, type_facts::ENTRIES],
    object_oid,
    object_name: describe::object_name,
};

fn object_oid(context: &Context, text: &str, kind: TypeKind) -> Result<u32> {
    let session = &context.session;
    let names = Names {
        catalog: &session.catalog,
        database: session.database_id,
        search_path: &session.search_path,
        style: &session.style,
        role: session.current_role(),
    };
    reg_oid(names, session.login_name(), kind, text)
}
