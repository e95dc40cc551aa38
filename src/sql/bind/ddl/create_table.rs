//! CREATE TABLE.

use super::{
    alter::pass,
    constraint::{column_definition, constraint_action},
    like::like_clause,
    placement::place_table,
    storage::table_parameters,
};
use crate::{
    base::{fiber, ids::SchemaId, limits::TABLE_COLUMNS_MAX, sqlstate::SqlState},
    catalog::{Relation, TableKind},
    error::{Error, Result},
    sql::{
        bind::{BindContext, Binder, relation::Name},
        define::{CreateTable, Define},
        keys,
        parse::SourceText,
        resolve::schemas,
        syntax::{
            table::{CreateTableTree, Element, Persistence, TableOptions},
            table_change::{AlterTable, ColumnDefinition, KeyDefinition},
        },
    },
};
use sqlparser::tokenizer::Span;

pub(super) fn create_table(binder: &mut Binder<'_>, tree: &CreateTableTree) -> Result<Define> {
    let name = binder.name(&tree.name)?;
    let mut table = new_table(binder.context, binder.source, &name, tree.persistence, tree.if_not_exists)?;
    let catalog = binder.context.catalog;
    let existing = catalog.relation(table.schema, &table.name);
    // The built-in table of the key-value calls may give up its name, depending on the columns.
    let is_built_in =
        matches!(existing, Some(Relation::Table(id)) if catalog.records_table().is_some_and(|it| it.id == id));
    if tree.if_not_exists && existing.is_some() && !is_built_in {
        // As in PostgreSQL, the definition is not looked at, and the tables that it refers to are not locked.
        return Ok(Define::CreateTable(table));
    }
    let mut steps = Vec::new();
    for element in &tree.elements {
        let constraints = match element {
            Element::Like(source, options) => {
                steps.extend(like_clause(binder, source, *options, &mut table)?);
                &[][..]
            }
            Element::Constraint(constraint) => std::slice::from_ref(constraint),
            Element::Column(tree) => {
                let (column, span) = column_definition(binder, tree)?;
                add_column_to(binder.source, &mut table, column, span)?;
                &tree.constraints[..]
            }
        };
        for constraint in constraints {
            steps.push(constraint_action(binder, constraint, Some((table.schema, &table.name)))?);
        }
    }
    add_steps(steps, &mut table).map_err(|error| binder.at(error, name.span))?;
    set_table_options(binder.context, binder.source, &tree.options, &mut table, name.span)?;
    Ok(Define::CreateTable(table))
}

/// A table without columns, in the schema that its name and persistence ask for.
fn new_table(
    context: &BindContext<'_>,
    source: &SourceText,
    name: &Name,
    persistence: Persistence,
    if_not_exists: bool,
) -> Result<CreateTable> {
    let (catalog, schema) =
        (context.catalog, schema_for_new(context, source, name, persistence == Persistence::Temporary)?);
    let is_temporary = catalog.is_temporary(schema) || catalog.schema(schema).is_none();
    let unlogged = persistence == Persistence::Unlogged;
    if unlogged && is_temporary {
        let message = "only temporary relations may be created in temporary schemas";
        return Err(source.error(SqlState::INVALID_TABLE_DEFINITION, message, name.span));
    }
    let kind = if is_temporary { TableKind::Temporary } else { TableKind::Ordinary };
    Ok(CreateTable { if_not_exists, kind, unlogged, ..CreateTable::new(schema, name.name.as_str()) })
}

/// Applies the clauses after the column list to a table whose columns and keys are bound.
fn set_table_options(
    context: &BindContext<'_>,
    source: &SourceText,
    tree: &TableOptions,
    table: &mut CreateTable,
    span: Span,
) -> Result<()> {
    if tree.on_commit.is_some() && table.kind != TableKind::Temporary {
        let message = "ON COMMIT can only be used on temporary tables";
        return Err(source.error(SqlState::INVALID_TABLE_DEFINITION, message, span));
    }
    let (options, parameters) = table_parameters(source, &tree.parameters, span)?;
    (table.parameters, table.on_commit) = (parameters, tree.on_commit.unwrap_or_default());
    place_table(context, source, tree.partition_by.as_ref(), &options, table).map_err(|error| source.at(error, span))
}

pub(super) fn add_column_to(
    source: &SourceText,
    table: &mut CreateTable,
    column: ColumnDefinition,
    span: Span,
) -> Result<()> {
    fiber::charge(10 * table.columns.len());
    if table.columns.len() >= TABLE_COLUMNS_MAX {
        let message = format!("tables can have at most {TABLE_COLUMNS_MAX} columns");
        return Err(source.error(SqlState::TOO_MANY_COLUMNS, message, span));
    }
    if table.columns.iter().any(|other| other.name == column.name) {
        let message = format!("column \"{}\" specified more than once", column.name);
        return Err(source.error(SqlState::DUPLICATE_COLUMN, message, span));
    }
    table.columns.push(column);
    Ok(())
}

/// Takes the primary key out of the steps, and orders the others. As in PostgreSQL, equal keys become one, which has the first
/// name given to any of them.
fn add_steps(mut steps: Vec<AlterTable>, table: &mut CreateTable) -> Result<()> {
    steps.sort_by_key(|step| (pass(step), !matches!(step, AlterTable::AddKey(key) if key.is_primary)));
    let (mut keys, mut others): (Vec<KeyDefinition>, _) = (Vec::new(), Vec::new());
    for mut step in steps {
        fiber::charge(100 * keys.len());
        match &mut step {
            AlterTable::AddKey(key) if key.is_primary && !keys.is_empty() => {
                return Err(keys::second_primary_key(&table.name));
            }
            AlterTable::AddKey(key) => match keys.iter_mut().find(|other| is_same_key(key, other)) {
                Some(other) => other.name = other.name.take().or(key.name.take()),
                None => keys.push(key.clone()),
            },
            AlterTable::AddKeyUsingIndex { .. } => {
                return Err(Error::new(
                    SqlState::FEATURE_NOT_SUPPORTED,
                    "cannot use an existing index in CREATE TABLE",
                ));
            }
            _ => others.push(step),
        }
    }
    for key in keys {
        let find = |name: &str| {
            let mut columns = table.columns.iter().enumerate();
            columns.find(|(_, column)| column.name == name).map(|(position, column)| (position, column.data_type))
        };
        let (columns, include) = keys::positions(&key, find)?;
        if key.is_primary && !key.deferral.is_deferrable() {
            columns.iter().for_each(|&position| table.columns[position].not_null = true);
            (table.primary_key, table.primary_key_include) = (Some((key.name, columns)), include);
        } else {
            table.steps.push(AlterTable::AddKey(key));
        }
    }
    table.steps.extend(others);
    Ok(())
}

fn is_same_key(one: &KeyDefinition, other: &KeyDefinition) -> bool {
    (&one.columns, &one.include, one.nulls_not_distinct, one.deferral)
        == (&other.columns, &other.include, other.nulls_not_distinct, other.deferral)
}

/// The schema that a new object goes to.
fn schema_for_new(context: &BindContext<'_>, source: &SourceText, name: &Name, is_temporary: bool) -> Result<SchemaId> {
    schemas::creation_schema(context.catalog, context.scope(), name.schema.as_deref(), &name.name, is_temporary)
        .map_err(|error| source.at(error, name.span))
}
