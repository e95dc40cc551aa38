//! LOCK TABLE.

use super::{Binder, locking::refuse_multi};
use crate::{
    base::{ids::RoleId, lock_mode::LockMode},
    catalog::{Catalog, Object, Privileges, Relation},
    error::Result,
    sql::{actor::Need, utility::Utility},
};
use sqlparser::ast;

/// LOCK TABLE. A view stands for the tables that it reads.
pub(super) fn lock_tables(
    binder: &mut Binder<'_>,
    trees: &[ast::ObjectName],
    mode: LockMode,
    no_wait: bool,
) -> Result<Utility> {
    let mut tables = Vec::new();
    for tree in trees {
        let (name, known) = (binder.name(tree)?, binder.dependencies.len());
        let (object, locked) = match binder.relation(&name) {
            Some(Relation::View(oid)) => {
                binder.stored_source(&name)?;
                (Object::View(oid), binder.dependencies[known..].iter().map(|(table, _)| *table).collect())
            }
            _ => {
                let table = binder.table(&name, Privileges::NONE)?.id;
                (Object::Table(table), vec![table])
            }
        };
        let (catalog, role) = (binder.context.catalog, binder.context.actor.role);
        binder.need_on(object, lock_privilege(catalog, role, object, mode));
        for table in locked.into_iter().filter_map(|table| catalog.table(table)) {
            if mode != LockMode::AccessShare {
                refuse_multi(table)?;
            }
            if let Object::View(oid) = object {
                let is_invoked = catalog.view(oid).is_some_and(|view| view.security_invoker);
                let (role, below) = (if is_invoked { role } else { catalog.owner(object) }, Object::Table(table.id));
                binder.context.state.need(Need::ThroughView(
                    Some(role),
                    below,
                    lock_privilege(catalog, role, below, mode),
                ));
            }
            tables.push(table.id);
        }
    }
    Ok(Utility::Lock { tables, mode, no_wait })
}

/// One of the privileges that allow a mode: one that the role has, if any. A plan is made for one role and one catalog.
fn lock_privilege(catalog: &Catalog, role: RoleId, object: Object, mode: LockMode) -> Privileges {
    let weak = match mode {
        LockMode::AccessShare => Some(Privileges::SELECT),
        LockMode::RowExclusive => Some(Privileges::INSERT),
        _ => None,
    };
    let mut enough =
        weak.into_iter().chain([Privileges::UPDATE, Privileges::DELETE, Privileges::TRUNCATE, Privileges::MAINTAIN]);
    enough.find(|privilege| catalog.allows(role, object, *privilege)).unwrap_or(Privileges::UPDATE)
}
