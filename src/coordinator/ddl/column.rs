//! Adding, dropping and altering columns, but for their types (`retype.rs`).

use super::{
    catalog_edit::edit_catalog,
    edit::{bound, change_parameters, change_table, check_writers_cope, current_table, position_of, skip_or_fail},
    fill::{self, contains_nulls, follow_lost_key, is_empty, rewrite},
    sequence,
};
use crate::{
    base::{
        batch::value_bytes,
        boxed::boxed,
        ids::{ColumnId, TableId},
        limits::{MISSING_VALUE_BYTES_MAX, TABLE_COLUMNS_MAX},
        sqlstate::SqlState,
        types::{DataType, DeclaredType},
        value::Value,
    },
    catalog::{Catalog, Column, Identity, Node, Sequence, StoredSql, Table},
    coordinator::{execution::Execution, state::transaction::replica_constraints},
    error::{Error, Result},
    sql::{
        bind::{
            new_values::{added_value, generation_expression, within_domain},
            stored::store_default,
        },
        edit::Editor,
        expr::{self, Expr, function::Volatility},
        plan::Scan,
        syntax::{
            sequence::SequenceClauses,
            table_change::{ColumnChange, ColumnDefinition, Generation},
        },
    },
};
use std::{rc::Rc, sync::Arc};

/// A column as it is stored, at its position, without its default and before [`attach_generation`].
pub fn stored_column(position: usize, column: &ColumnDefinition) -> Column {
    let mut stored = Column {
        not_null: column.not_null,
        domain: column.domain,
        crdt: column.crdt,
        ..Column::new(ColumnId(position as u16), &column.name, column.data_type)
    };
    if let Some(kind) = column.crdt {
        stored.set_missing_value(&if kind.is_counter() { Value::Int8(0) } else { Value::array(Vec::new()) });
    }
    stored
}

/// A default with its literals read now: `'now'` is the time at which the default is made.
pub async fn stored_default(
    execution: &mut Execution<'_>,
    column: &Column,
    text: Option<&str>,
) -> Result<Option<StoredSql>> {
    let Some(text) = text else { return Ok(None) };
    let context = execution.context(Vec::new());
    let stored = bound(execution, |bind| store_default(text, &column.name, column.data_type, bind, &context)).await?;
    // An explicit NULL overrides the default of a domain.
    Ok(stored.or(column.domain.map(|_| "NULL".into())))
}

/// Gives a column of a table in the catalog its sequence or expression. `is_generated` tells by position which other columns
/// have an expression, or are about to get one.
pub async fn attach_generation(
    execution: &mut Execution<'_>,
    id: TableId,
    position: usize,
    generation: &Generation,
    is_generated: impl Fn(usize) -> bool,
) -> Result<()> {
    let table = current_table(execution, id)?;
    let mut column = table.columns[position].clone();
    match generation {
        Generation::Serial => {
            let sequence = sequence::create_owned(execution, &table, column.id, false, &SequenceClauses::default())?;
            column.default = Some(StoredSql::nextval(sequence));
        }
        Generation::Identity { always, options } => {
            check_identity_type(DeclaredType { data_type: column.data_type, domain: column.domain })?;
            let sequence = sequence::create_owned(execution, &table, column.id, true, options)?;
            column.identity = Some(Identity { always: *always, sequence });
            column.default = Some(StoredSql::nextval(sequence));
        }
        Generation::Expression(text) | Generation::Virtual(text) => {
            column.is_virtual = matches!(generation, Generation::Virtual(_));
            let sql =
                bound(execution, |bind| generation_expression(text, (&table, &column), is_generated, bind)).await?;
            column.generated = Some(sql);
        }
    }
    change_table(execution, id, |table| table.columns[position] = column).map(drop)
}

pub fn check_identity_type(declared: DeclaredType) -> Result<()> {
    if declared.data_type.kind.is_integer() && !declared.data_type.array && declared.domain.is_none() {
        return Ok(());
    }
    Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, "identity column type must be smallint, integer, or bigint"))
}

/// Fails with 42P16 if a column of this type would contain the table's own row type.
pub fn check_not_recursive(catalog: &Catalog, table: &Table, declared: DeclaredType) -> Result<()> {
    if !catalog.types_within(declared).contains(&table.id.0) {
        return Ok(());
    }
    let message = format!("composite type {} cannot be made a member of itself", table.name);
    Err(Error::new(SqlState::INVALID_TABLE_DEFINITION, message))
}

pub async fn add(execution: &mut Execution<'_>, old: &Arc<Table>, definition: &ColumnDefinition) -> Result<()> {
    let (position, data_type) = (old.columns.len(), definition.data_type);
    if position >= TABLE_COLUMNS_MAX {
        let message = format!("tables can have at most {TABLE_COLUMNS_MAX} columns");
        return Err(Error::new(SqlState::TOO_MANY_COLUMNS, message));
    }
    let declared = DeclaredType { data_type, domain: definition.domain };
    check_not_recursive(&execution.connection.catalog(), old, declared)?;
    let mut column = stored_column(position, definition);
    column.default = stored_default(execution, &column, definition.default.as_deref()).await?;
    change_table(execution, old.id, |table| table.columns.push(column))?;
    if let Some(generation) = &definition.generation {
        let is_generated = |at: usize| old.columns.get(at).is_none_or(|column| column.generated.is_some());
        attach_generation(execution, old.id, position, generation, is_generated).await?;
    }
    let new = current_table(execution, old.id)?;
    let value = bound(execution, |bind| added_value(&new, &new.columns[position], bind)).await?;
    let is_constant = definition.generation.is_none() && expr::volatility(&value) != Volatility::Volatile;
    let checked = bound(execution, |bind| within_domain(value.clone(), declared, bind)).await?;
    if new.is_computed(position) {
        return fill::check_computable(execution, (old, &new), (position, checked)).await;
    }
    if !is_constant {
        return rewrite(execution, old, vec![(position, checked)]).await;
    }
    // A domain may refuse the value, which matters only if a row gets it.
    let value = if value.is_same(&checked) || is_empty(execution, old).await? { value } else { checked };
    let context = execution.context(Vec::new());
    let missing = execution.evaluate(|| expr::constant(&value, &context)).await?;
    if value_bytes(&missing) > MISSING_VALUE_BYTES_MAX {
        // Rows may become too long with it, which only writing them shows.
        return rewrite(execution, old, vec![(position, Expr::Literal { value: missing, data_type })]).await;
    }
    if definition.not_null && missing.is_null() {
        if new.is_multi() {
            replica_constraints::validate(execution.connection, &new).await?;
        } else if !is_empty(execution, old).await? {
            return Err(contains_nulls(old, &definition.name));
        }
    }
    change_table(execution, old.id, |table| table.columns[position].set_missing_value(&missing)).map(drop)
}

/// As in PostgreSQL, the indexes and constraints over the column go with it.
pub async fn remove(
    execution: &mut Execution<'_>,
    table: &Arc<Table>,
    name: &str,
    if_exists: bool,
    cascade: bool,
) -> Result<()> {
    let position = match position_of(table, name) {
        Ok(position) => position,
        Err(error) => return skip_or_fail(execution, error, if_exists),
    };
    if fill::has_declared_partition_key(&execution.connection.catalog(), table)
        && table.partition_positions().any(|key| key == position)
    {
        return Err(fill::partitioned_by(table, &format!("drop column \"{name}\"")));
    }
    if !cascade {
        super::expiry::check_unused(table, position)?;
    }
    let node = Node::Column(table.id.0, table.columns[position].id);
    edit_catalog(execution, |edit| edit.drop_objects(&[node], cascade)).await?;
    // Without the column it may have the shape of a key-value table.
    check_writers_cope(&execution.connection.catalog(), &*current_table(execution, table.id)?)?;
    follow_lost_key(execution, table).await
}

pub async fn change(
    execution: &mut Execution<'_>,
    table: &Arc<Table>,
    name: &str,
    change: &ColumnChange,
) -> Result<()> {
    let position = position_of(table, name)?;
    let mut column = table.columns[position].clone();
    match change {
        ColumnChange::Rename(new_name) if table.column_by_name(new_name).is_some() => {
            let message = format!("column \"{new_name}\" of relation \"{}\" already exists", table.name);
            return Err(Error::new(SqlState::DUPLICATE_COLUMN, message));
        }
        ColumnChange::Rename(new_name) => new_name.clone_into(&mut column.name),
        ColumnChange::Default(_) if column.generated.is_some() => {
            let error = misuse(SqlState::SYNTAX_ERROR, table, name, "is a generated column");
            return Err(error.with_hint("Use ALTER TABLE ... ALTER COLUMN ... DROP EXPRESSION first."));
        }
        ColumnChange::Default(_) | ColumnChange::NotNull(false) if column.identity.is_some() => {
            let error = misuse(SqlState::SYNTAX_ERROR, table, name, "is an identity column");
            return Err(error.with_hint("Use ALTER TABLE ... ALTER COLUMN ... DROP IDENTITY first."));
        }
        ColumnChange::Default(text) => column.default = stored_default(execution, &column, text.as_deref()).await?,
        ColumnChange::NotNull(not_null) => {
            check_nullability(execution, table, position, *not_null).await?;
            return change_table(execution, table.id, |table| super::not_null::set(table, position, *not_null))
                .map(drop);
        }
        ColumnChange::DropExpression { if_exists } if column.generated.is_none() => {
            let state = SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE;
            return skip_or_fail(execution, misuse(state, table, name, "is not a stored generated column"), *if_exists);
        }
        ColumnChange::DropExpression { if_exists: _ } => (column.generated, column.is_virtual) = (None, false),
        ColumnChange::SetExpression(_) if column.generated.is_none() => {
            return Err(misuse(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, table, name, "is not a generated column"));
        }
        ColumnChange::SetExpression(text) => {
            return boxed(super::retype::set_expression(execution, table, position, text)).await;
        }
        ColumnChange::Options { set, reset } => change_parameters(&mut column.options, set, reset),
        ColumnChange::Statistics(target) => column.statistics = *target,
        ColumnChange::Storage(storage) => {
            column.storage = storage.map(|storage| checked_storage(column.data_type, storage)).transpose()?;
        }
        ColumnChange::Nothing => return Ok(()),
        ColumnChange::AddIdentity { .. } | ColumnChange::SetIdentity { .. } | ColumnChange::DropIdentity { .. } => {
            return change_identity(execution, table, position, change).await;
        }
    }
    change_table(execution, table.id, |table| table.columns[position] = column).map(drop)
}

async fn change_identity(
    execution: &mut Execution<'_>,
    table: &Table,
    position: usize,
    change: &ColumnChange,
) -> Result<()> {
    let column = &table.columns[position];
    let refused = |problem: &str| misuse(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, table, &column.name, problem);
    match (change, column.identity) {
        (ColumnChange::AddIdentity { always, options }, identity) => {
            check_identity_type(DeclaredType { data_type: column.data_type, domain: column.domain })?;
            if !column.not_null {
                return Err(refused("must be declared NOT NULL before identity can be added"));
            } else if identity.is_some() {
                return Err(refused("is already an identity column"));
            } else if column.default.is_some() || column.generated.is_some() {
                return Err(refused("already has a default value"));
            }
            let generation = Generation::Identity { always: *always, options: options.clone() };
            attach_generation(execution, table.id, position, &generation, |_| false).await
        }
        (_, None) => {
            let if_exists = matches!(change, ColumnChange::DropIdentity { if_exists: true });
            skip_or_fail(execution, refused("is not an identity column"), if_exists)
        }
        (ColumnChange::SetIdentity { always, options }, Some(old)) => {
            sequence::alter(execution, old.sequence, options).await?;
            let identity = Identity { always: always.unwrap_or(old.always), ..old };
            change_table(execution, table.id, |table| table.columns[position].identity = Some(identity)).map(drop)
        }
        (_, Some(Identity { always: _, sequence })) => {
            change_table(execution, table.id, |table| {
                (table.columns[position].identity, table.columns[position].default) = (None, None);
            })?;
            edit_catalog(execution, |edit| drop_identity_sequence(edit, sequence)).await
        }
    }
}

fn drop_identity_sequence(edit: &mut Editor<'_>, oid: u32) -> Result<()> {
    let Some(sequence) = edit.catalog.sequence(oid).cloned() else { return Ok(()) };
    // It cannot be dropped while it belongs to the column.
    edit.catalog.put_sequence(Sequence { owned_by: None, ..Sequence::clone(&sequence) });
    edit.drop_objects(&[Node::Object(oid)], false)
}

fn checked_storage(data_type: DataType, storage: char) -> Result<char> {
    if storage == 'p' || data_type.length_bytes() < 0 {
        return Ok(storage);
    }
    let message = format!("column data type {} can only have storage PLAIN", data_type.name());
    Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message))
}

/// Fails unless a column can become NOT NULL (23502), or can stop being so (42P16).
pub async fn check_nullability(
    execution: &mut Execution<'_>,
    table: &Arc<Table>,
    position: usize,
    not_null: bool,
) -> Result<()> {
    let column = &table.columns[position];
    let mut deferrable_key = table.indexes.iter().filter(|index| index.primary).flat_map(|index| &index.columns);
    if !not_null
        && (table.key_positions().any(|key| key == position) || deferrable_key.any(|it| it.column == column.id))
    {
        let message = format!("column \"{}\" is in a primary key", column.name);
        return Err(Error::new(SqlState::INVALID_TABLE_DEFINITION, message));
    }
    if !not_null {
        return super::publishing::check_may_be_null(table, position);
    }
    if column.not_null {
        return Ok(());
    }
    if table.is_multi() {
        let mut new = Table::clone(table);
        new.columns[position].not_null = true;
        check_writers_cope(&execution.connection.catalog(), &new)?;
        return replica_constraints::validate(execution.connection, &new).await;
    }
    let snapshot = Rc::new(execution.connection.core.shard.begin_snapshot());
    let mut query = fill::scan_at(execution, Scan::whole(table.clone(), vec![position], false), snapshot)?;
    let cancel = execution.connection.cancel.clone();
    while let Some(batch) = cancel.race(query.next(&execution.connection.core)).await? {
        if (0..batch.rows).any(|row| batch.columns[0].is_null(row)) {
            return Err(contains_nulls(table, &column.name));
        }
    }
    Ok(())
}

fn misuse(state: SqlState, table: &Table, column: &str, problem: &str) -> Error {
    Error::new(state, format!("column \"{column}\" of relation \"{}\" {problem}", table.name))
}
