//! Statements that only edit the catalog. They look up their names when they run.

use crate::{
    catalog::Relation,
    error::{Error, Result},
    sql::{
        bind::{self, Binder, Bound, dispatch::bind_tree},
        define::{Define, EditStatement},
        parse::{CreateFromQuery, Tree},
        resolve::Finder,
        syntax::{
            Edit,
            target::Kind,
            view::{AlterView, ViewAction},
        },
    },
};
use std::sync::Arc;

pub(in crate::sql::bind) fn catalog_edit(statement: &Edit) -> Bound {
    Bound::Define(Define::Edit(Arc::new(EditStatement::Plain(statement.clone()))))
}

/// The query is bound again when the statement runs, but the types of its parameters are needed now.
pub(in crate::sql::bind) fn create_from_query(
    binder: &mut Binder<'_>,
    statement: &Arc<CreateFromQuery>,
) -> Result<Bound> {
    if !statement.is_materialized_view {
        let bound =
            bind::statement(&statement.query, binder.context, &binder.parameters).map_err(Error::without_position)?;
        binder.parameters = bound.parameters.into_iter().map(Some).collect();
    }
    Ok(Bound::Define(Define::Edit(Arc::new(EditStatement::FromQuery(statement.clone())))))
}

/// ALTER TABLE, which as in PostgreSQL also takes a view.
pub(in crate::sql::bind) fn table_or_view(
    binder: &mut Binder<'_>,
    table: &Tree,
    view: &Arc<AlterView>,
) -> Result<Bound> {
    match (Finder { catalog: binder.context.catalog, session: binder.context.scope() }).relation(&view.name) {
        Ok(Some(Relation::View(_))) => Ok(catalog_edit(&Edit::AlterView(view.clone()))),
        Ok(Some(Relation::Table(id)))
            if binder.context.catalog.materialized_view(id).is_some()
                && matches!(view.actions[..], [ViewAction::RenameColumn(..)]) =>
        {
            Ok(catalog_edit(&AlterView { kind: Kind::MaterializedView, ..AlterView::clone(view) }.into()))
        }
        _ => bind_tree(binder, table),
    }
}
