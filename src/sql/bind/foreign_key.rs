//! Checks the definition of a foreign key against the two tables.

use crate::{
    base::{
        ids::{ColumnId, IndexId},
        sqlstate::SqlState,
        types::{DataType, TypeKind},
    },
    catalog::{
        Column, Table,
        constraint::{ForeignKey, ReferentialAction},
    },
    error::{Error, Result},
    sql::expr::{cast::is_implicit, function::type_name},
};

/// Finds the referenced key and checks columns, types and actions. Empty `parent_columns` mean the primary key.
pub fn resolve_foreign_key(child: &Table, parent: &Table, key: &mut ForeignKey) -> Result<()> {
    [child, parent].into_iter().try_for_each(check_not_multi)?;
    resolve_unenforced_key(child, parent, key)
}

/// The same for a key that is NOT ENFORCED. No writer looks at it, so it also suits multi-leader tables.
pub fn resolve_unenforced_key(child: &Table, parent: &Table, key: &mut ForeignKey) -> Result<()> {
    [child, parent].into_iter().try_for_each(check_not_key_value)?;
    (key.parent_index, key.parent_columns) = match key.parent_columns.is_empty() {
        true => primary_key(parent)?,
        false => (unique_key(parent, &key.parent_columns)?, key.parent_columns.clone()),
    };
    if key.columns.len() != key.parent_columns.len() {
        let message = "number of referencing and referenced columns for foreign key disagree";
        return Err(Error::new(SqlState::INVALID_FOREIGN_KEY, message));
    }
    if let Some(other) = key.delete_set_columns.iter().find(|id| !key.columns.contains(id)) {
        let name = &column(child, *other)?.name;
        let message = format!("column \"{name}\" referenced in ON DELETE SET action must be part of foreign key");
        return Err(Error::new(SqlState::INVALID_COLUMN_REFERENCE, message));
    }
    for (own, referenced) in key.columns.iter().zip(&key.parent_columns) {
        let (own, referenced) = (column(child, *own)?, column(parent, *referenced)?);
        if own.generated.is_some() {
            check_actions_leave_column(key)?;
        }
        if !are_comparable(own.data_type, referenced.data_type) {
            let message = format!("foreign key constraint \"{}\" cannot be implemented", key.name);
            return Err(Error::new(SqlState::DATATYPE_MISMATCH, message).with_detail(format!(
                "Key columns \"{}\" and \"{}\" are of incompatible types: {} and {}.",
                own.name,
                referenced.name,
                type_name(own.data_type),
                type_name(referenced.data_type)
            )));
        }
    }
    Ok(())
}

fn column(table: &Table, id: ColumnId) -> Result<&Column> {
    table.columns.get(usize::from(id.0)).ok_or_else(|| Error::internal("a foreign key names a missing column"))
}

fn check_not_multi(table: &Table) -> Result<()> {
    if table.is_multi() {
        return Err(Error::unsupported(format_args!("a foreign key on multi-leader table \"{}\"", table.name))
            .with_detail("Its replicas accept writes without locks, so the key could not be enforced.")
            .with_hint("Use a table with Raft replication."));
    }
    Ok(())
}

fn check_not_key_value(table: &Table) -> Result<()> {
    if table.has_record_limits() {
        return Err(Error::unsupported(format_args!("a foreign key on key-value table \"{}\"", table.name))
            .with_hint("The key-value calls do not check constraints. Use an ordinary table."));
    }
    Ok(())
}

fn primary_key(parent: &Table) -> Result<(IndexId, Vec<ColumnId>)> {
    if let Some(key) = &parent.primary_key {
        return Ok((IndexId::PRIMARY, key.columns.clone()));
    }
    let name = &parent.name;
    Err(if parent.indexes.iter().any(|index| index.primary) {
        let message = format!("cannot use a deferrable primary key for referenced table \"{name}\"");
        Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
    } else {
        Error::new(SqlState::UNDEFINED_OBJECT, format!("there is no primary key for referenced table \"{name}\""))
    })
}

fn unique_key(parent: &Table, wanted: &[ColumnId]) -> Result<IndexId> {
    if wanted.iter().enumerate().any(|(place, id)| wanted[..place].contains(id)) {
        let message = "foreign key referenced-columns list must not contain duplicates";
        return Err(Error::new(SqlState::INVALID_FOREIGN_KEY, message));
    }
    let fits = |columns: &[ColumnId]| columns.len() == wanted.len() && wanted.iter().all(|id| columns.contains(id));
    if parent.primary_key.as_ref().is_some_and(|key| fits(&key.columns)) {
        return Ok(IndexId::PRIMARY);
    }
    let mut is_deferrable = false;
    for index in parent
        .indexes
        .iter()
        .filter(|index| index.unique && index.exclusion.is_none() && index.is_plain() && index.field().is_none())
    {
        if fits(&index.columns.iter().map(|part| part.column).collect::<Vec<_>>()) {
            if index.is_immediate() {
                return Ok(index.id);
            }
            is_deferrable = true;
        }
    }
    let name = &parent.name;
    Err(if is_deferrable {
        let message = format!("cannot use a deferrable unique constraint for referenced table \"{name}\"");
        Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
    } else {
        let message = format!("there is no unique constraint matching given keys for referenced table \"{name}\"");
        Error::new(SqlState::INVALID_FOREIGN_KEY, message)
    })
}

/// No action may assign to a generated column.
fn check_actions_leave_column(key: &ForeignKey) -> Result<()> {
    use ReferentialAction::{Cascade, SetDefault, SetNull};
    let clause = match (key.on_update, key.on_delete) {
        (Cascade | SetNull | SetDefault, _) => "ON UPDATE",
        (_, SetNull | SetDefault) => "ON DELETE",
        _ => return Ok(()),
    };
    let message = format!("invalid {clause} action for foreign key constraint containing generated column");
    Err(Error::new(SqlState::SYNTAX_ERROR, message))
}

/// Whether the child's type casts implicitly to the parent's, or shares its operator family.
fn are_comparable(child: DataType, parent: DataType) -> bool {
    if child.array || parent.array {
        return child.array == parent.array && child.kind == parent.kind;
    }
    is_implicit(child, parent) || share_operators(child, parent)
}

/// The type in which a child's column is compared with its parent's. That is the parent's, as in PostgreSQL. The child's own is
/// used where it gives the same results, so that an index of the child can serve the comparison.
pub fn compared_type(child: DataType, parent: DataType) -> DataType {
    let keeps_equality = matches!(
        (child.kind, parent.kind),
        (TypeKind::Text | TypeKind::Varchar | TypeKind::Bpchar, TypeKind::Text | TypeKind::Varchar)
            | (TypeKind::Int2 | TypeKind::Int4 | TypeKind::Int8, TypeKind::Numeric)
    );
    if child.kind == parent.kind || keeps_equality || share_operators(child, parent) { child } else { parent.bare() }
}

fn share_operators(child: DataType, parent: DataType) -> bool {
    let families: [&[TypeKind]; 3] = [
        &[TypeKind::Int2, TypeKind::Int4, TypeKind::Int8],
        &[TypeKind::Float4, TypeKind::Float8],
        &[TypeKind::Date, TypeKind::Timestamp, TypeKind::Timestamptz],
    ];
    families.iter().any(|family| family.contains(&child.kind) && family.contains(&parent.kind))
}
