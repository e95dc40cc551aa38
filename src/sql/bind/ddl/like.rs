//! The LIKE clause of CREATE TABLE.

use super::{create_table::add_column_to, modes::empty_default};
use crate::{
    base::{ids::ColumnId, sqlstate::SqlState},
    catalog::{Deferral, Object, Privileges, Relation, Table, TypeDefinition, View},
    error::Result,
    sql::{
        bind::{BindContext, Binder, stored::describe_stored},
        define::CreateTable,
        syntax::table_change::{AlterTable, ColumnDefinition, KeyDefinition, LikeOptions},
    },
};
use sqlparser::ast;
use std::sync::Arc;

/// Adds the columns of another relation with their types and NOT NULL. Gives the steps that copy the rest.
pub(super) fn like_clause(
    binder: &mut Binder<'_>,
    source: &ast::ObjectName,
    options: LikeOptions,
    table: &mut CreateTable,
) -> Result<Vec<AlterTable>> {
    let (name, catalog, role) = (binder.name(source)?, binder.context.catalog, binder.context.actor.role);
    let (columns, steps): (Vec<ColumnDefinition>, _) = match binder.relation(&name) {
        Some(Relation::View(oid)) => {
            catalog.require(role, Object::View(oid), Privileges::SELECT)?;
            let columns = catalog.view(oid).into_iter().flat_map(|view| &view.columns);
            let columns = columns.map(|it| ColumnDefinition::new(it.name.as_str(), it.data_type)).collect();
            (with_domains(columns, catalog.view(oid).map(Arc::as_ref), binder.context)?, Vec::new())
        }
        Some(Relation::Composite(oid)) => {
            let Some(TypeDefinition::Composite(fields)) = catalog.user_type(oid).map(|it| &it.definition) else {
                return Err(binder.error(SqlState::WRONG_OBJECT_TYPE, "LIKE needs a composite type", name.span));
            };
            let columns = fields.iter().filter(|field| !field.dropped).map(|field| ColumnDefinition {
                domain: field.domain,
                ..ColumnDefinition::new(field.name.as_str(), field.data_type)
            });
            (columns.collect(), Vec::new())
        }
        _ => {
            let source = binder.table(&name, Privileges::SELECT)?;
            let like = AlterTable::Like { source: source.id, first: table.columns.len(), options };
            let key = primary_key(&source).filter(|_| options.indexes);
            let view = catalog.materialized_view(source.id).map(Arc::as_ref);
            let columns = with_domains(columns_of(&source), view, binder.context)?;
            (columns, key.map(AlterTable::AddKey).into_iter().chain([like]).collect())
        }
    };
    columns.into_iter().try_for_each(|column| add_column_to(binder.source, table, column, name.span))?;
    Ok(steps)
}

/// The columns of a view have only base types, so their domains come from its query.
fn with_domains(
    mut columns: Vec<ColumnDefinition>,
    view: Option<&View>,
    context: &BindContext<'_>,
) -> Result<Vec<ColumnDefinition>> {
    let Some(view) = view else { return Ok(columns) };
    let fields = context.state.with_domains(|| describe_stored(&view.query, context))?;
    for (column, field) in columns.iter_mut().zip(fields) {
        let own = column.data_type;
        if let Some(declared) = field.domain.and_then(|oid| context.catalog.type_of_oid(oid))
            && (declared.data_type.kind, declared.data_type.array) == (own.kind, own.array)
        {
            let collated = own.collation().and_then(|collation| declared.data_type.with_collation(collation));
            (column.data_type, column.domain) = (collated.unwrap_or(declared.data_type), declared.domain);
        }
    }
    Ok(columns)
}

fn columns_of(source: &Table) -> Vec<ColumnDefinition> {
    let columns = source.live_columns().map(|(_, column)| ColumnDefinition {
        domain: column.domain,
        not_null: column.not_null,
        default: column.crdt.map(|kind| empty_default(kind).to_owned()),
        crdt: column.crdt,
        ..ColumnDefinition::new(column.name.as_str(), column.data_type)
    });
    columns.collect()
}

/// It decides how rows are stored, so it is needed before the table exists.
fn primary_key(source: &Table) -> Option<KeyDefinition> {
    let names = |ids: &[ColumnId]| ids.iter().map(|id| source.columns[usize::from(id.0)].name.clone()).collect();
    source.primary_key.as_ref().map(|key| KeyDefinition {
        name: None,
        is_primary: true,
        columns: names(&key.columns),
        include: names(&key.include),
        nulls_not_distinct: false,
        deferral: Deferral::NotDeferrable,
        parameters: Vec::new(),
    })
}
