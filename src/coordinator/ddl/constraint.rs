//! Adding, changing and dropping the constraints of a table.

use super::{
    alter::Rows,
    catalog_edit::edit_catalog,
    column::check_nullability,
    edit::{
        annotate_table, bound, change_table, constraints, current_table, free_constraint_name, free_index_name,
        is_name_taken, next_oid, relation_exists, replace_table, require_free_constraint, skip_or_fail, skipping,
    },
    fill::{follow_lost_key, rewrite},
    index::{add_index, prepare_key_column, rebuild_index, repoint_foreign_keys},
    not_null,
};
use crate::{
    base::{
        ids::{ColumnId, IndexId},
        sqlstate::SqlState,
    },
    catalog::{CheckConstraint, Deferral, ForeignKey, Index, IndexColumn, Node, PrimaryKey, Table, TableKind},
    coordinator::{dml, execution::Execution},
    error::{Error, Result},
    sql::{
        bind::{
            foreign_key::{resolve_foreign_key, resolve_unenforced_key},
            new_values::exclusion_index,
            stored::{Purpose, Row, store_expression},
        },
        keys,
        syntax::{
            table::Exclusion,
            table_change::{ColumnChange, ForeignKeyDefinition, KeyDefinition},
        },
    },
};
use std::sync::Arc;

fn column_ids(positions: &[usize]) -> Vec<ColumnId> {
    positions.iter().map(|&position| ColumnId(position as u16)).collect()
}

/// Gives a table its primary key over these key and INCLUDE columns; the former become NOT NULL.
pub fn set_primary_key(
    execution: &mut Execution<'_>,
    table: &mut Table,
    name: Option<&str>,
    (positions, include): (&[usize], &[usize]),
) -> Result<()> {
    let name = key_name(execution, table, name, &[], "pkey")?;
    for &position in positions {
        prepare_key_column(table, ColumnId(position as u16));
        table.columns[position].not_null = true;
    }
    let key = PrimaryKey::new(name, next_oid(execution, table)?, column_ids(positions));
    table.primary_key = Some(PrimaryKey { include: column_ids(include), ..key });
    Ok(())
}

/// The name of a key, which is that of a relation and of a constraint.
pub fn key_name(
    execution: &Execution<'_>,
    table: &Table,
    name: Option<&str>,
    columns: &[String],
    suffix: &str,
) -> Result<String> {
    match name {
        Some(name) if is_name_taken(execution, table, name) => Err(relation_exists(name)),
        Some(name) => require_free_constraint(table, name).map(|()| name.to_owned()),
        None => Ok(free_index_name(execution, table, columns, suffix)),
    }
}

/// Checks that a table can get a primary key over these columns, and makes them NOT NULL.
async fn admit_primary_key(
    execution: &mut Execution<'_>,
    table: &Arc<Table>,
    positions: &[usize],
    rows: Rows,
) -> Result<Arc<Table>> {
    if table.primary_key.is_some() || table.indexes.iter().any(|index| index.primary) {
        return Err(keys::second_primary_key(&table.name));
    }
    for &position in positions.iter().filter(|_| rows == Rows::Some) {
        check_nullability(execution, table, position, true).await?;
    }
    change_table(execution, table.id, |table| positions.iter().for_each(|&at| not_null::set(table, at, true)))
}

pub async fn add_key(execution: &mut Execution<'_>, table: &Arc<Table>, key: &KeyDefinition, rows: Rows) -> Result<()> {
    let find = |name: &str| table.column_by_name(name).map(|(position, column)| (position, column.data_type));
    let (positions, include) = keys::positions(key, find)?;
    // pg_dump adds the key after the rows, but the built-in table of the key-value calls has it from the start.
    let is_own = key.is_primary && table.primary_key.as_ref().is_some_and(|it| key.name.as_ref() == Some(&it.name));
    if is_own
        && table.key_positions().eq(positions.iter().copied())
        && execution.connection.catalog().is_built_in(table)
    {
        return Ok(());
    }
    let table =
        if key.is_primary { admit_primary_key(execution, table, &positions, rows).await? } else { table.clone() };
    if key.is_primary && !key.deferral.is_deferrable() {
        let mut changed = Table::clone(&table);
        set_primary_key(execution, &mut changed, key.name.as_deref(), (&positions, &include))?;
        replace_table(execution, changed)?;
        return rewrite(execution, &table, Vec::new()).await;
    }
    let name = match key.is_primary {
        true => key_name(execution, &table, key.name.as_deref(), &[], "pkey")?,
        false => key_name(execution, &table, key.name.as_deref(), &[&key.columns[..], &key.include].concat(), "key")?,
    };
    let columns = column_ids(&positions).into_iter().map(IndexColumn::ascending).collect();
    let index = Index {
        unique: true,
        constraint: true,
        primary: key.is_primary,
        include: column_ids(&include),
        nulls_not_distinct: key.nulls_not_distinct,
        deferral: key.deferral,
        parameters: key.parameters.clone(),
        ..Index::new(IndexId::PRIMARY, 0, name, columns)
    };
    add_index(execution, table.id, index, rows).await.map(drop)
}

pub async fn add_exclusion(
    execution: &mut Execution<'_>,
    table: &Arc<Table>,
    tree: &Exclusion,
    rows: Rows,
) -> Result<()> {
    let create = bound(execution, |bind| exclusion_index(table, tree, bind)).await?;
    let name = key_name(execution, table, create.name.as_deref(), &create.column_names, "excl")?;
    add_index(execution, table.id, Index { name, ..create.index }, rows).await.map(drop)
}

/// ADD CONSTRAINT … USING INDEX, with the names of the constraint and of the index.
pub async fn adopt_index(
    execution: &mut Execution<'_>,
    table: &Arc<Table>,
    (name, index_name): (Option<&str>, &str),
    is_primary: bool,
    deferral: Deferral,
) -> Result<()> {
    let place = adoptable_index(execution, table, index_name)?;
    let (index, name) = (&table.indexes[place], name.unwrap_or(index_name));
    require_free_constraint(table, name)?;
    if name != index_name {
        key_name(execution, table, Some(name), &[], "")?;
        let message =
            format!("ALTER TABLE / ADD CONSTRAINT USING INDEX will rename index \"{index_name}\" to \"{name}\"");
        skipping(execution, SqlState::SUCCESSFUL_COMPLETION, message);
    }
    let catalog = execution.connection.catalog();
    if deferral.is_deferrable() && !catalog.dependents(crate::catalog::Address::of(index.oid)).is_empty() {
        let message = format!("cannot make index \"{index_name}\" deferrable because a foreign key uses it");
        return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
    }
    let columns: Vec<ColumnId> = index.columns.iter().map(|part| part.column).collect();
    let positions: Vec<usize> = columns.iter().map(|column| usize::from(column.0)).collect();
    let old =
        if is_primary { admit_primary_key(execution, table, &positions, Rows::Some).await? } else { table.clone() };
    if is_primary && !deferral.is_deferrable() {
        // The rows themselves are stored by the primary key, so the index has served its purpose.
        let key = PrimaryKey { include: index.include.clone(), ..PrimaryKey::new(name.to_owned(), index.oid, columns) };
        change_table(execution, table.id, |table| {
            table.indexes.remove(place);
            table.primary_key = Some(key);
        })?;
        repoint_foreign_keys(execution, table.id, index.id, IndexId::PRIMARY).await?;
        return rewrite(execution, &old, Vec::new()).await;
    }
    let adopted = Index { name: name.to_owned(), constraint: true, primary: is_primary, deferral, ..index.clone() };
    change_table(execution, table.id, |table| table.indexes[place] = adopted)?;
    if deferral.is_deferrable() { rebuild_index(execution, table.id, index.oid).await } else { Ok(()) }
}

/// The place of an index that a constraint can take over.
fn adoptable_index(execution: &Execution<'_>, table: &Table, name: &str) -> Result<usize> {
    let place = table.indexes.iter().position(|index| index.name == name);
    let (unsuitable, wrong) = (SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, SqlState::WRONG_OBJECT_TYPE);
    let is_plain_order = |index: &Index| {
        index.key_options.is_empty() && index.columns.iter().all(|part| !part.descending && !part.nulls_first)
    };
    let (state, problem) = match place.map(|place| (place, &table.indexes[place])) {
        _ if constraints(table).any(|it| it.0 == name) && is_name_taken(execution, table, name) => {
            (unsuitable, "is already associated with a constraint".to_owned())
        }
        None if is_name_taken(execution, table, name) => {
            (unsuitable, format!("does not belong to table \"{}\"", table.name))
        }
        None => (SqlState::UNDEFINED_OBJECT, "does not exist".to_owned()),
        Some((_, index)) if !index.unique => (wrong, "is not a unique index".to_owned()),
        Some((_, index)) if !index.is_readable() => (unsuitable, "is not valid".to_owned()),
        Some((_, index)) if !index.expressions.is_empty() => (wrong, "contains expressions".to_owned()),
        Some((_, index)) if index.predicate.is_some() => (wrong, "is a partial index".to_owned()),
        Some((_, index)) if !is_plain_order(index) => (wrong, "does not have default sorting behavior".to_owned()),
        Some((place, _)) => return Ok(place),
    };
    Err(Error::new(state, format!("index \"{name}\" {problem}"))
        .with_detail("Cannot create a primary key or unique constraint using such an index."))
}

/// With the constraint's name, if it has one, and the text of its condition.
pub async fn add_check(
    execution: &mut Execution<'_>,
    table: &Arc<Table>,
    (name, text): (Option<&str>, &str),
    (validate, is_enforced): (bool, bool),
    rows: Rows,
) -> Result<()> {
    let (expression, _) =
        bound(execution, |bind| store_expression(text, Purpose::Check, Row::Table(table), None, bind)).await?;
    let mut columns: Vec<ColumnId> = expression.row_columns().collect();
    columns.sort_unstable();
    let name = match (name, &columns[..]) {
        (Some(name), _) => require_free_constraint(table, name).map(|()| name.to_owned())?,
        (None, [only]) => free_constraint_name(
            execution,
            table,
            std::slice::from_ref(&table.columns[usize::from(only.0)].name),
            "check",
        ),
        (None, _) => free_constraint_name(execution, table, &[], "check"),
    };
    let (oid, validated) = (next_oid(execution, table)?, validate || rows == Rows::None);
    let check =
        CheckConstraint { oid, name, expression, columns, validated: validated && is_enforced, is_not_null: false };
    if !is_enforced {
        return change_table(execution, table.id, |table| table.recorded.checks.push(check)).map(drop);
    }
    change_table(execution, table.id, |table| push_check(table, check))?;
    if validate && rows == Rows::Some { dml::validate_check(execution, table.id, oid).await } else { Ok(()) }
}

/// Checks are tested in the order of their names, as in PostgreSQL.
pub fn push_check(table: &mut Table, check: CheckConstraint) {
    let place = table.checks.partition_point(|other| other.name < check.name);
    table.checks.insert(place, check);
}

pub async fn add_foreign_key(
    execution: &mut Execution<'_>,
    child: &Arc<Table>,
    written: &ForeignKeyDefinition,
    rows: Rows,
) -> Result<()> {
    let parent = current_table(execution, written.parent.unwrap_or(child.id))?;
    let [child_kind, parent_kind] = [child, &parent].map(|table| table.kind == TableKind::Temporary);
    if child_kind != parent_kind {
        let kind = if child_kind { "temporary" } else { "permanent" };
        let message = format!("constraints on {kind} tables may reference only {kind} tables");
        return Err(Error::new(SqlState::INVALID_TABLE_DEFINITION, message));
    }
    let name = match &written.name {
        Some(name) => require_free_constraint(child, name).map(|()| name.clone())?,
        None => free_constraint_name(execution, child, &written.columns, "fkey"),
    };
    let mut key = ForeignKey {
        oid: next_oid(execution, child)?,
        name,
        columns: referenced_columns(child, &written.columns)?,
        parent: parent.id,
        parent_index: IndexId::PRIMARY,
        parent_columns: referenced_columns(&parent, &written.parent_columns)?,
        match_full: written.match_full,
        on_delete: written.on_delete,
        on_update: written.on_update,
        delete_set_columns: referenced_columns(child, &written.delete_set_columns)?,
        deferral: written.deferral,
        validated: written.validate || rows == Rows::None,
    };
    if written.is_not_enforced {
        resolve_unenforced_key(child, &parent, &mut key)?;
        key.validated = false;
        return change_table(execution, child.id, |table| table.recorded.foreign_keys.push(key)).map(drop);
    }
    resolve_foreign_key(child, &parent, &mut key)?;
    let oid = key.oid;
    change_table(execution, child.id, |table| table.foreign_keys.push(key))?;
    change_table(execution, parent.id, |table| {
        if let Err(place) = table.referenced_by.binary_search(&child.id) {
            table.referenced_by.insert(place, child.id);
        }
    })?;
    if written.validate && rows == Rows::Some {
        dml::validate_foreign_key(execution, child.id, oid).await
    } else {
        Ok(())
    }
}

fn referenced_columns(table: &Table, names: &[String]) -> Result<Vec<ColumnId>> {
    let find = |name: &String| {
        table.column_by_name(name).map(|(_, column)| column.id).ok_or_else(|| {
            let message = format!("column \"{name}\" referenced in foreign key constraint does not exist");
            Error::new(SqlState::UNDEFINED_COLUMN, message)
        })
    };
    names.iter().map(find).collect()
}

/// The oid of a constraint; for a key, that of its index.
fn constraint_named(table: &Table, name: &str) -> Result<u32> {
    constraints(table).find(|(other, _)| *other == name).map(|(_, oid)| oid).ok_or_else(|| {
        let message = format!("constraint \"{name}\" of relation \"{}\" does not exist", table.name);
        Error::new(SqlState::UNDEFINED_OBJECT, message)
    })
}

pub async fn remove(
    execution: &mut Execution<'_>,
    table: &Arc<Table>,
    name: &str,
    if_exists: bool,
    cascade: bool,
) -> Result<()> {
    if let Some(column) = not_null::column_of(table, name) {
        return super::column::change(execution, table, column, &ColumnChange::NotNull(false)).await;
    }
    let oid = match constraint_named(table, name) {
        Ok(oid) => oid,
        Err(error) => return skip_or_fail(execution, error, if_exists),
    };
    // A script of `pg_dump --clean`, which has no search path, drops the key just before the table. The built-in one cannot lose it.
    if table.primary_key.as_ref().is_some_and(|key| key.oid == oid)
        && execution.connection.catalog().is_built_in(table)
        && execution.connection.settings.get("search_path").is_some_and(|path| path.is_empty())
    {
        return Ok(());
    }
    if let Some(key) = table.foreign_keys.iter().find(|key| key.oid == oid) {
        dml::check_no_pending_events(execution, &*current_table(execution, key.parent)?, "ALTER TABLE")?;
    }
    edit_catalog(execution, |edit| edit.drop_objects(&[Node::Object(oid)], cascade)).await?;
    follow_lost_key(execution, table).await
}

pub fn rename(execution: &mut Execution<'_>, table: &Table, name: &str, new_name: &str) -> Result<()> {
    let (oid, mut changed) = (constraint_named(table, name)?, table.clone());
    if let Some(place) = changed.checks.iter().position(|check| check.oid == oid) {
        let check = changed.checks.remove(place);
        push_check(&mut changed, CheckConstraint { name: new_name.to_owned(), ..check });
    } else if let Some(check) = changed.recorded.checks.iter_mut().find(|check| check.oid == oid) {
        new_name.clone_into(&mut check.name);
    } else if let Some(key) =
        changed.foreign_keys.iter_mut().chain(&mut changed.recorded.foreign_keys).find(|key| key.oid == oid)
    {
        new_name.clone_into(&mut key.name);
    } else {
        key_name(execution, table, Some(new_name), &[], "")?;
        let primary = changed.primary_key.iter_mut().map(|key| (key.oid, &mut key.name));
        let all = primary.chain(changed.indexes.iter_mut().map(|index| (index.oid, &mut index.name)));
        all.filter(|(other, _)| *other == oid).for_each(|(_, name)| new_name.clone_into(name));
    }
    require_free_constraint(table, new_name)?;
    replace_table(execution, changed).map(drop)
}

/// Writers have enforced the constraint since it was added, so one snapshot shows whether it holds.
pub async fn validate(execution: &mut Execution<'_>, table: &Arc<Table>, name: &str) -> Result<()> {
    if let Some(column) = not_null::column_of(table, name) {
        // From now on writers check the column's flag instead.
        execution.connection.lock_table(table.id).await?;
        return super::column::change(execution, table, column, &ColumnChange::NotNull(true)).await;
    }
    let oid = constraint_named(table, name)?;
    if table.recorded.constraints().any(|(_, other)| other == oid) {
        let error = Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, "cannot validate NOT ENFORCED constraint");
        return Err(error.with_hint("Drop it, and add it again without NOT ENFORCED."));
    }
    if let Some(place) = table.checks.iter().position(|check| check.oid == oid) {
        if !table.checks[place].validated {
            annotate_table(execution, table.id, |table| table.checks[place].validated = true)?;
            dml::validate_check(execution, table.id, oid).await?;
        }
    } else if let Some(place) = table.foreign_keys.iter().position(|key| key.oid == oid) {
        // The parent needs no lock: its writers have enforced the key since it was added.
        if !table.foreign_keys[place].validated {
            annotate_table(execution, table.id, |table| table.foreign_keys[place].validated = true)?;
            dml::validate_foreign_key(execution, table.id, oid).await?;
        }
    } else {
        return Err(wrong_kind(table, name, "a foreign key or check constraint"));
    }
    Ok(())
}

/// ALTER CONSTRAINT.
pub async fn set_deferral(execution: &mut Execution<'_>, table: &Table, name: &str, deferral: Deferral) -> Result<()> {
    let oid = constraint_named(table, name)?;
    if let Some(place) = table.recorded.foreign_keys.iter().position(|key| key.oid == oid) {
        return change_table(execution, table.id, |table| table.recorded.foreign_keys[place].deferral = deferral)
            .map(drop);
    }
    let Some(place) = table.foreign_keys.iter().position(|key| key.oid == oid) else {
        return Err(wrong_kind(table, name, "a foreign key constraint"));
    };
    // The parent's writers have plans with the old setting.
    let parent = table.foreign_keys[place].parent;
    execution.connection.lock_table(parent).await?;
    change_table(execution, parent, |_| ())?;
    change_table(execution, table.id, |table| table.foreign_keys[place].deferral = deferral).map(drop)
}

fn wrong_kind(table: &Table, name: &str, wanted: &str) -> Error {
    let message = format!("constraint \"{name}\" of relation \"{}\" is not {wanted}", table.name);
    Error::new(SqlState::WRONG_OBJECT_TYPE, message)
}
