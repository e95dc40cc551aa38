//! Column definitions and constraints, for CREATE TABLE and ALTER TABLE.

use super::{modes, storage::index_parameters, table::plain_table};
use crate::{
    base::{
        ids::SchemaId,
        sqlstate::SqlState,
        types::{DataType, DeclaredType, TypeKind},
    },
    catalog::{IndexMethod, Privileges},
    error::{Error, Result},
    sql::{
        bind::{
            BindContext, Binder,
            collation::column_type_with_collation,
            column_needs::need_on_column,
            refusal::reject_feature,
            relation::{Name, located},
        },
        names,
        parse::SourceText,
        syntax::{
            table::{ColumnTree, Constraint},
            table_change::{AlterTable, ColumnDefinition, ForeignKeyDefinition, Generation, KeyDefinition},
        },
    },
};
use sqlparser::{ast, tokenizer::Span};

/// A column without its constraints, and the position of its name.
pub(super) fn column_definition(binder: &mut Binder<'_>, tree: &ColumnTree) -> Result<(ColumnDefinition, Span)> {
    let (name, span) = located(&tree.name);
    let (crdt, serial) = (modes::crdt_type(&tree.data_type), serial_type(binder.source, &tree.data_type, span)?);
    let declared = match crdt.map(|kind| kind.data_type()).or(serial) {
        Some(data_type) => with_column_collation(binder, data_type.into(), tree.collation.as_ref())?,
        None => column_type(binder, &tree.data_type, tree.collation.as_ref(), span)?,
    };
    check_storable(&name, declared.data_type).map_err(|error| binder.at(error, span))?;
    check_column_name(binder.source, &name, span)?;
    let conflict = match (&tree.default, &tree.generation, tree.not_null) {
        (Some(_), _, _) => Some("multiple default values specified"),
        (_, Some(Generation::Identity { .. }), _) => Some("both default and identity specified"),
        (_, Some(_), _) => Some("both default and generation expression specified"),
        (_, _, Some(false)) => Some("conflicting NULL/NOT NULL declarations"),
        _ => None,
    };
    if let Some(conflict) = conflict.filter(|_| serial.is_some()) {
        return Err(binder.error(SqlState::SYNTAX_ERROR, format!("{conflict} for column \"{name}\""), span));
    }
    let hint = "A CRDT column gets its values from INSERT and UPDATE.";
    reject_feature(binder.source, crdt.is_some() && tree.generation.is_some(), "a generated CRDT column", hint, span)?;
    let column = ColumnDefinition {
        domain: declared.domain,
        not_null: tree.not_null == Some(true) || crdt.is_some() || serial.is_some(),
        default: tree.default.clone().or(crdt.map(|kind| modes::empty_default(kind).to_owned())),
        generation: serial.map(|_| Generation::Serial).or(tree.generation.clone()),
        crdt,
        ..ColumnDefinition::new(name, declared.data_type)
    };
    Ok((column, span))
}

/// The type that follows the name of a column at `span`.
pub(super) fn column_type(
    binder: &Binder<'_>,
    tree: &ast::DataType,
    collation: Option<&ast::ObjectName>,
    span: Span,
) -> Result<DeclaredType> {
    let behind = if span.start.line == 0 { span } else { binder.behind(span) };
    let declared = binder.declared_type(tree).map_err(|error| binder.at(error, behind))?;
    crate::sql::resolve::types::require_usage(binder.context.catalog, binder.context.actor.role, declared)?;
    with_column_collation(binder, declared, collation)
}

fn with_column_collation(
    binder: &Binder<'_>,
    declared: DeclaredType,
    collation: Option<&ast::ObjectName>,
) -> Result<DeclaredType> {
    let Some(collation) = collation else { return Ok(declared) };
    Ok(DeclaredType { data_type: column_type_with_collation(binder, declared.data_type, collation)?, ..declared })
}

/// The integer type that `serial` or one of its relatives stands for.
fn serial_type(source: &SourceText, tree: &ast::DataType, span: Span) -> Result<Option<DataType>> {
    if let ast::DataType::Array(ast::ArrayElemTypeDef::SquareBracket(element, _)) = tree
        && serial_kind(element).is_some()
    {
        return Err(source.at(Error::unsupported("an array of serial"), span).with_hint("Use an array of integers."));
    }
    Ok(serial_kind(tree).map(DataType::of))
}

pub(super) fn check_column_name(source: &SourceText, name: &str, span: Span) -> Result<()> {
    if !matches!(name, "ctid" | "xmin" | "xmax" | "cmin" | "cmax" | "tableoid") {
        return Ok(());
    }
    let message = format!("column name \"{name}\" conflicts with a system column name");
    Err(source.error(SqlState::DUPLICATE_COLUMN, message, span))
}

/// The action that adds a constraint. `new` is the schema and name of a table that is being created.
pub(super) fn constraint_action(
    binder: &mut Binder<'_>,
    tree: &Constraint,
    new: Option<(SchemaId, &str)>,
) -> Result<AlterTable> {
    Ok(match tree {
        Constraint::Plain(action) => action.clone(),
        Constraint::Key(key, options) => {
            let parameters = index_parameters(binder.source, options, IndexMethod::Btree, Span::empty())?;
            if key.is_primary && !key.deferral.is_deferrable() {
                super::storage::check_primary_key_parameters(binder.source, &parameters, Span::empty())?;
            }
            AlterTable::AddKey(KeyDefinition { parameters, ..key.clone() })
        }
        Constraint::ForeignKey(key, parent) => {
            let name = binder.name(parent)?;
            let parent = match new.is_some_and(|new| names_new_table(binder.context, &name, new)) {
                true => None,
                false => {
                    let table = plain_table(binder, parent, Privileges::REFERENCES | Privileges::BY_COLUMNS)?;
                    let named =
                        key.parent_columns.iter().filter_map(|name| table.column_by_name(name)).map(|(_, it)| it.id);
                    let primary = table.primary_key.iter().filter(|_| key.parent_columns.is_empty());
                    for column in named.chain(primary.flat_map(|it| it.columns.iter().copied())) {
                        need_on_column(binder, table.id.0, column, Privileges::REFERENCES);
                    }
                    Some(table.id)
                }
            };
            AlterTable::AddForeignKey(ForeignKeyDefinition { parent, ..key.clone() })
        }
    })
}

/// Whether a name will mean the table that is being created, once that exists.
fn names_new_table(context: &BindContext<'_>, name: &Name, (schema, table): (SchemaId, &str)) -> bool {
    let (catalog, database) = (context.catalog, context.database);
    let find = |schema: &String| catalog.resolve_schema(database, schema).map(|schema| schema.id);
    let is_temporary = catalog.is_temporary(schema) || catalog.schema(schema).is_none();
    name.name == table
        && match &name.schema {
            Some(written) => find(written) == Some(schema) || is_temporary && written == "pg_temp",
            None => {
                let mut path = context.search_path.iter().filter_map(find);
                is_temporary || path.find(|it| *it == schema || catalog.relation(*it, table).is_some()) == Some(schema)
            }
        }
}

fn serial_kind(tree: &ast::DataType) -> Option<TypeKind> {
    let ast::DataType::Custom(name, modifiers) = tree else { return None };
    let ([ast::ObjectNamePart::Identifier(name)], []) = (&name.0[..], &modifiers[..]) else { return None };
    match names::fold(name).as_str() {
        "smallserial" | "serial2" => Some(TypeKind::Int2),
        "serial" | "serial4" => Some(TypeKind::Int4),
        "bigserial" | "serial8" => Some(TypeKind::Int8),
        _ => None,
    }
}

/// Fails with 42P16 for a type that no column can have.
pub(super) fn check_storable(name: &str, data_type: DataType) -> Result<()> {
    if !data_type.kind.is_pseudo() {
        return Ok(());
    }
    let message = format!("column \"{name}\" has pseudo-type {}", data_type.name());
    Err(Error::new(SqlState::INVALID_TABLE_DEFINITION, message))
}
