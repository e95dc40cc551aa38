//! Views of older releases have no record of the fields of row types, nor of the enum labels in array and row literals. They get
//! it when such a type first changes, from the catalog as it was before.

use super::edit::bound;
use crate::{
    base::{
        ids::TableId,
        sqlstate::SqlState,
        types::{RowField, TypeCatalog},
    },
    catalog::{Address, Catalog, View},
    coordinator::execution::Execution,
    error::{Error, Result},
    sql::{BindContext, bind::stored::completed_query},
};
use std::collections::BTreeSet;

/// Follows a statement that has begun with the catalog `before`.
pub(super) async fn keep_meanings(execution: &mut Execution<'_>, before: &Catalog) -> Result<()> {
    if execution.connection.catalog_change().is_none() {
        return Ok(());
    }
    let after = execution.connection.catalog();
    for oid in users(before, after.types_changed_since(before)) {
        let is_same = |view: &View| before.view(oid).is_some_and(|old| old.query == view.query);
        let Some(view) = after.view(oid).filter(|view| is_same(view)) else { continue };
        // A view that could not be read before must not prevent the change.
        let complete =
            |bind: &BindContext<'_>| Ok(completed_query(&view.query, &BindContext { catalog: before, ..*bind }).ok());
        let Some(query) = bound(execution, complete).await?.filter(|query| *query != view.query) else { continue };
        if query.meanings().uses.iter().any(|used| is_lost(before, &after, *used)) {
            let message =
                format!("cannot drop or retype a column that view \"{}\" reads through a row type", view.name);
            return Err(Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message).with_hint("Drop the view first."));
        }
        execution.connection.catalog_mut()?.put_view(View { query, ..View::clone(view) });
    }
    Ok(())
}

/// The objects through which a view can reach values of these types, and those views.
fn users(catalog: &Catalog, mut open: Vec<u32>) -> BTreeSet<u32> {
    let mut found = BTreeSet::new();
    while let Some(oid) = open.pop() {
        // A table also depends on the parents of its foreign keys.
        let has_values = |user: &u32| {
            catalog.table(TableId(*user)).is_none()
                || catalog.view(*user).is_some()
                || catalog.type_of_oid(*user).is_some_and(|row| catalog.types_within(row).contains(&oid))
        };
        open.extend(catalog.users_of(oid).filter(has_values).filter(|user| found.insert(*user)));
    }
    found
}

fn is_lost(before: &Catalog, after: &Catalog, used: Address) -> bool {
    let field = |catalog: &Catalog| {
        let fields = catalog.composite_fields(used.oid)?;
        fields.get(usize::from(used.column?.0)).map(|it: &RowField| (it.dropped, it.data_type.oid()))
    };
    field(before) != field(after)
}
