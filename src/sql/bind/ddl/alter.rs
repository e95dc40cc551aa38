//! ALTER TABLE.
//!
//! Types, roles and other tables are looked up here. The columns and constraints of the table itself are looked up as each action
//! runs, in PostgreSQL's passes, whatever their order in the text.

use super::{
    constraint::{check_column_name, check_storable, column_definition, column_type, constraint_action},
    database::owner_role,
    modes, placement,
    storage::table_parameters,
};
use crate::{
    base::{fiber, sqlstate::SqlState},
    catalog::{Table, TableKind},
    error::{Error, Result},
    sql::{
        bind::{BindContext, Binder, refusal::reject_feature},
        define::Define,
        names,
        parse::SourceText,
        syntax::{
            table::Action,
            table_change::{AlterTable, ColumnChange, TypeChange},
        },
    },
};
use sqlparser::{ast, tokenizer::Span};
use std::collections::BTreeSet;

/// When an action runs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Pass {
    Drop,
    SetTypes,
    AddColumn,
    SetNotNull,
    AddKey,
    Like,
    AddOther,
    Last,
}

pub(super) fn pass(action: &AlterTable) -> Pass {
    use ColumnChange as C;
    match action {
        AlterTable::DropColumn { .. } | AlterTable::DropConstraint { .. } => Pass::Drop,
        AlterTable::Column { name: _, change } => match change {
            C::NotNull(false) | C::Default(None) | C::DropIdentity { .. } | C::DropExpression { .. } => Pass::Drop,
            C::NotNull(true) => Pass::SetNotNull,
            C::SetExpression(_) => Pass::AddColumn,
            C::Default(Some(_)) | C::AddIdentity { .. } => Pass::AddOther,
            _ => Pass::Last,
        },
        AlterTable::SetTypes(_) => Pass::SetTypes,
        AlterTable::AddColumn { .. } | AlterTable::Skip { .. } => Pass::AddColumn,
        AlterTable::AddNotNull { .. } => Pass::SetNotNull,
        AlterTable::AddKey(_) | AlterTable::AddKeyUsingIndex { .. } | AlterTable::AddExclusion(_) => Pass::AddKey,
        AlterTable::Like { .. } => Pass::Like,
        AlterTable::AddCheck { .. } | AlterTable::AddForeignKey(_) => Pass::AddOther,
        _ => Pass::Last,
    }
}

pub(super) fn alter_table(
    binder: &mut Binder<'_>,
    name: &ast::ObjectName,
    if_exists: bool,
    trees: &[Action],
) -> Result<Define> {
    let name = binder.name(name)?;
    let table = match binder.table_if_exists(&name)? {
        Some(table) => table,
        None if if_exists => return Ok(Define::AlterMissingTable { name: name.shown() }),
        None => return Err(binder.no_table(&name)),
    };
    // The columns that there are when the next one is added.
    let mut columns: BTreeSet<String> = table.live_columns().map(|(_, column)| column.name.clone()).collect();
    for tree in trees {
        if let Action::Plain(AlterTable::DropColumn { name, .. }) = tree {
            columns.remove(name);
        }
    }
    let (mut actions, mut types) = (Vec::with_capacity(trees.len()), Vec::new());
    for tree in trees {
        fiber::charge(500);
        match tree {
            Action::AddColumn { column, if_not_exists } if !columns.insert(names::fold(&column.name)) => {
                actions.push(existing_column(&table, &names::fold(&column.name), *if_not_exists)?);
            }
            Action::AddColumn { column, if_not_exists: _ } => {
                actions.push(AlterTable::AddColumn { column: column_definition(binder, column)?.0 });
                for constraint in &column.constraints {
                    actions.push(constraint_action(binder, constraint, None)?);
                }
            }
            Action::AddConstraint(constraint) => actions.push(constraint_action(binder, constraint, None)?),
            Action::SetType { column, data_type, collation, using } => {
                let to = column_type(binder, data_type, collation.as_ref(), Span::empty())?;
                check_storable(column, to.data_type)?;
                types.push(TypeChange { column: column.clone(), to, using: using.clone() });
            }
            Action::SetOptions(options) => {
                actions.extend(set_options(binder.context, binder.source, &table, options, name.span)?)
            }
            Action::SetOwner(owner) => {
                actions.push(AlterTable::SetOwner(owner_role(binder.context, binder.source, owner)?))
            }
            Action::Plain(AlterTable::SetParameters { set: _, reset })
                if !reset.is_empty() && reset.iter().all(|name| modes::is_resettable(name)) =>
            {
                actions.extend(modes::change(binder.context, binder.source, &table, &Default::default(), reset)?);
            }
            Action::Plain(action) => actions.push(action.clone()),
            Action::Nothing => {}
        }
    }
    actions.extend((!types.is_empty()).then_some(AlterTable::SetTypes(types)));
    actions.iter().try_for_each(|action| check_action(binder.source, &table, action, name.span))?;
    // Its job could be refused after they have been committed.
    let is_mixed =
        actions.len().max(trees.len()) > 1 && actions.iter().any(|it| matches!(it, AlterTable::SetReplication { .. }));
    let feature = "a change of replication or partitioning together with other changes";
    reject_feature(
        binder.source,
        is_mixed,
        feature,
        "Give its options in one SET, in a statement of its own.",
        name.span,
    )?;
    actions.sort_by_key(pass);
    Ok(Define::AlterTable { table: table.id, actions })
}

fn set_options(
    context: &BindContext<'_>,
    source: &SourceText,
    table: &Table,
    options: &[ast::SqlOption],
    span: Span,
) -> Result<Vec<AlterTable>> {
    let (placement, set) = table_parameters(source, options, span)?;
    let action = modes::change(context, source, table, &placement, &[]).map_err(|error| source.at(error, span))?;
    let parameters = (!set.is_empty()).then_some(AlterTable::SetParameters { set, reset: Vec::new() });
    Ok(action.into_iter().chain(parameters).collect())
}

fn check_action(source: &SourceText, table: &Table, action: &AlterTable, span: Span) -> Result<()> {
    let suits_view = match action {
        AlterTable::Column { name: _, change } => {
            matches!(
                change,
                ColumnChange::Statistics(_)
                    | ColumnChange::Storage(_)
                    | ColumnChange::Options { .. }
                    | ColumnChange::Nothing
            )
        }
        AlterTable::SetParameters { .. } | AlterTable::SetOwner(_) | AlterTable::RequireIndex(_) => true,
        AlterTable::SetReplicaIdentity(_) | AlterTable::SetIdentityIndex(_) => true,
        _ => false,
    };
    if table.kind == TableKind::MaterializedView && !suits_view {
        let error = source.error(SqlState::WRONG_OBJECT_TYPE, format!("\"{}\" is not a table", table.name), span);
        return Err(error.with_hint("Use ALTER MATERIALIZED VIEW, or create the view anew."));
    }
    match action {
        AlterTable::Column { name: _, change: ColumnChange::Rename(name) } => check_column_name(source, name, span)?,
        AlterTable::SetParameters { set: _, reset } => {
            let is_placement = reset.iter().any(|name| placement::is_placement_option(name));
            reject_feature(source, is_placement, "RESET of this option", "Give its value with SET.", span)?;
        }
        _ => {}
    }
    modes::check_action(table, action)
}

/// A column that is skipped takes its constraints with it.
fn existing_column(table: &Table, name: &str, if_not_exists: bool) -> Result<AlterTable> {
    let message = format!("column \"{name}\" of relation \"{}\" already exists", table.name);
    match if_not_exists {
        true => Ok(AlterTable::Skip { state: SqlState::DUPLICATE_COLUMN, notice: format!("{message}, skipping") }),
        false => Err(Error::new(SqlState::DUPLICATE_COLUMN, message)),
    }
}
