//! GRANT and REVOKE on columns.

use super::{
    Edit, denied,
    grants::{check_not_circular, choose_grantor, edit_acl, incomplete_change, invalid},
    too_many,
};
use crate::{
    base::{
        fiber,
        ids::{ColumnId, RoleId},
        sqlstate::SqlState,
    },
    catalog::{Acl, Catalog, Object, Privileges},
    error::{Error, Result},
    sql::syntax::access::PrivilegeChange,
};
use std::collections::BTreeMap;

/// The grants on all columns of a relation, which are stored in one row.
const COLUMN_GRANTS_MAX: usize = 10_000;

/// Changes the lists of a relation's columns. A REVOKE of `of_relation` takes these privileges from every column too.
pub(super) fn change(
    edit: &mut Edit<'_>,
    change: &PrivilegeChange,
    object: Object,
    grantees: &[RoleId],
    of_relation: Privileges,
) -> Result<()> {
    let named = named_columns(&edit.catalog, change, object)?;
    let mut wanted = BTreeMap::from_iter(named.iter().map(|(column, (_, privileges))| (*column, *privileges)));
    for (column, _) in edit.catalog.column_acls(object).filter(|_| !change.is_grant) {
        let known = wanted.entry(column).or_default();
        *known = *known | (of_relation & Privileges::OF_COLUMNS);
    }
    if wanted.is_empty() {
        return Ok(());
    }
    let (owner, whole, mut lists) = (edit.catalog.owner(object), edit.catalog.acl(object).into_owned(), Vec::new());
    for (column, wanted) in wanted {
        let mut acl = edit.catalog.column_acl(object, column).cloned().unwrap_or_default();
        fiber::charge(1_000 + 10 * whole.grants().len() * (1 + acl.grants().len()));
        let mut both = whole.clone();
        acl.grants().iter().for_each(|grant| both.grant(*grant));
        let (grantor, allowed) = choose_grantor(edit, object, &both, wanted);
        if let Some((name, _)) = named.get(&column).filter(|_| allowed != wanted) {
            warn_of_missing_options(edit, change, (object, column, name.as_str()), allowed)?;
        }
        for &grantee in grantees.iter().filter(|_| !allowed.is_empty()) {
            if change.is_grant && change.grant_option && grantor != owner {
                check_not_circular(&both, owner, grantor, grantee, allowed)?;
            }
            edit_acl(&mut acl, change, grantor, grantee, allowed)?;
        }
        lists.push((column, acl));
    }
    edit.catalog.set_column_acls(object, lists);
    if edit.catalog.column_acls(object).map(|(_, acl)| acl.grants().len()).sum::<usize>() > COLUMN_GRANTS_MAX {
        return Err(too_many("grants on the columns of one relation", COLUMN_GRANTS_MAX));
    }
    Ok(())
}

/// Removes the column grants to some roles, and those whose grantors have lost the option. Whether there were any of the latter.
pub(super) fn remove_abandoned(catalog: &mut Catalog, object: Object, grantees: &[RoleId]) -> bool {
    let mut lists: Vec<(ColumnId, Acl)> = catalog.column_acls(object).map(|(id, acl)| (id, acl.clone())).collect();
    if lists.is_empty() {
        return false;
    }
    let (owner, whole, mut has_any) = (catalog.owner(object), catalog.acl(object).into_owned(), false);
    for (_, acl) in &mut lists {
        fiber::charge(100 * (whole.grants().len() + acl.grants().len()));
        grantees.iter().for_each(|role| acl.remove_grantee(*role));
        has_any |= acl.remove_abandoned_within(owner, &whole);
    }
    catalog.set_column_acls(object, lists);
    has_any
}

/// The columns that a statement names, each with its name and its privileges.
fn named_columns(
    catalog: &Catalog,
    change: &PrivilegeChange,
    object: Object,
) -> Result<BTreeMap<ColumnId, (String, Privileges)>> {
    let mut named = BTreeMap::<ColumnId, (String, Privileges)>::new();
    for (privileges, names) in &change.columns {
        let privileges = privileges.unwrap_or(Privileges::OF_COLUMNS);
        if let Some((_, name, _)) = (privileges - Privileges::OF_COLUMNS).each().next() {
            return Err(invalid(format!("invalid privilege type {name} for column"))
                .with_hint(format!("Its privileges are {}.", Privileges::OF_COLUMNS.names())));
        }
        for name in names {
            fiber::charge(1_000);
            let (_, known) = named.entry(find_column(catalog, object, name)?).or_insert((name.clone(), privileges));
            *known = *known | privileges;
        }
    }
    Ok(named)
}

fn find_column(catalog: &Catalog, object: Object, name: &str) -> Result<ColumnId> {
    let position = match object {
        Object::Table(id) => catalog.table(id).and_then(|table| table.column_by_name(name)).map(|(at, _)| at),
        Object::View(oid) => catalog.view(oid).and_then(|view| view.columns.iter().position(|it| it.name == name)),
        Object::Sequence(_) => {
            let error = Error::unsupported("a privilege on the columns of a sequence");
            return Err(error.with_hint("Grant it on the whole sequence."));
        }
        _ => return Err(invalid("column privileges are only valid for relations")),
    };
    position.and_then(|position| u16::try_from(position).ok()).map(ColumnId).ok_or_else(|| {
        let relation = catalog.name_of(object).unwrap_or_default();
        Error::new(SqlState::UNDEFINED_COLUMN, format!("column \"{name}\" of relation \"{relation}\" does not exist"))
    })
}

/// It is an error only for a role with no privilege at all on the column.
fn warn_of_missing_options(
    edit: &mut Edit<'_>,
    change: &PrivilegeChange,
    (object, column, name): (Object, ColumnId, &str),
    allowed: Privileges,
) -> Result<()> {
    let place = format!("column \"{name}\" of relation \"{}\"", edit.catalog.name_of(object).unwrap_or_default());
    let held = edit.catalog.held_on_column(edit.scope.actor.role, object, column).privileges;
    if (held & Privileges::OF_COLUMNS).is_empty() {
        return Err(denied(format!("permission denied for {place}"))
            .with_hint("Only the owner, and roles with the grant option, can grant and revoke."));
    }
    edit.warnings.push(incomplete_change(change, allowed, &place));
    Ok(())
}
