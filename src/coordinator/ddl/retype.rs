//! ALTER COLUMN … TYPE.
//!
//! Stored rows carry no types, and hold all integers alike. So a type that only takes more values needs no rewrite. Keys encode
//! each width of integer differently: such a column's indexes are rebuilt, or the table is rewritten if it is in the primary key.

use super::{
    column::{check_identity_type, check_not_recursive},
    edit::{bound, change_table, current_table, position_of, replace_table},
    fill::{self, rewrite},
    index::{is_key_column, rebuild_index},
};
use crate::{
    base::{
        ids::{ColumnId, TableId},
        sqlstate::SqlState,
        types::{DataType, DeclaredType, TypeKind},
    },
    catalog::{Address, Catalog, ForeignKey, Index, Node, Sequence, Table, publication, recorded::unenforced_keys_to},
    coordinator::{dml, execution::Execution},
    error::{Error, Result},
    sql::{
        BindContext,
        bind::{
            ddl::operator_class::check_indexable,
            foreign_key::{resolve_foreign_key, resolve_unenforced_key},
            new_values::{
                added_value, converted_value, generation_expression, index_sql, not_castable, require_immutable,
                within_domain,
            },
            stored::{Row, bind_stored},
        },
        expr::Expr,
        plan::expressions::BOOL,
        routines::sequence,
        syntax::{sequence::SequenceClauses, table_change::TypeChange},
    },
};
use std::{collections::BTreeMap, sync::Arc};

/// What of a column's stored data a conversion changes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Impact {
    Nothing,
    Keys,
    Rows,
}

pub async fn set_types(execution: &mut Execution<'_>, old: &Arc<Table>, changes: &[TypeChange]) -> Result<()> {
    let (catalog, mut new) = (execution.connection.catalog(), Table::clone(old));
    let (mut assignments, mut impacts) = (Vec::new(), BTreeMap::new());
    for change in changes {
        let position = position_of(old, &change.column)?;
        let value = bound(execution, |bind| converted_value(old, change, bind)).await?;
        check_changeable(&catalog, old, position, change)?;
        let (column, mut impact) = (&mut new.columns[position], impact_of(&value, position));
        if impact == Impact::Keys && (old.is_multi() || old.key_positions().any(|key| key == position)) {
            impact = Impact::Rows;
        }
        if impacts.insert(column.id, impact).is_some() {
            return Err(Error::unsupported(format_args!("altering the type of column \"{}\" twice", column.name)));
        }
        let is_partition_key = old.partition_positions().any(|key| key == position);
        if impact == Impact::Rows && is_partition_key && fill::has_declared_partition_key(&catalog, old) {
            return Err(fill::partitioned_by(old, &format!("alter column \"{}\"", column.name)));
        }
        // The keys of a `jsonb` column that stays one keep their encoding.
        if impact != Impact::Nothing || column.data_type.kind != TypeKind::Jsonb {
            let to = change.to.data_type;
            column.data_type = if is_key_column(old, column.id) { to.with_value_keys() } else { to };
        }
        (column.domain, column.storage) = (change.to.domain, None);
        column.is_converted |= column.generated.is_some()
            && (impact == Impact::Rows || column.data_type != old.columns[position].data_type);
        assignments.push((position, value));
    }
    let rewrites = impacts.values().any(|impact| *impact == Impact::Rows);
    if rewrites {
        assignments.iter().for_each(|(position, _)| new.columns[*position].missing = None);
    }
    let new = bound(execution, |bind| bind.state.unevaluated(|| rebind(new, &impacts, bind))).await?;
    let new = replace_table(execution, new)?;
    retype_sequences(execution, &new, &impacts)?;
    if rewrites {
        rewrite(execution, old, assignments).await?;
    }
    recheck(execution, &new, &impacts, rewrites).await
}

/// ALTER COLUMN … SET EXPRESSION, which computes the column anew.
pub async fn set_expression(
    execution: &mut Execution<'_>,
    old: &Arc<Table>,
    position: usize,
    text: &str,
) -> Result<()> {
    let column = &old.columns[position];
    let is_generated = |at: usize| old.columns[at].generated.is_some();
    let sql = bound(execution, |bind| generation_expression(text, (old, column), is_generated, bind)).await?;
    let new = change_table(execution, old.id, |table| {
        (table.columns[position].generated, table.columns[position].is_converted) = (Some(sql), false);
    })?;
    let declared = DeclaredType { data_type: column.data_type, domain: column.domain };
    let value =
        bound(execution, |bind| within_domain(added_value(&new, &new.columns[position], bind)?, declared, bind))
            .await?;
    rewrite(execution, old, vec![(position, value)]).await?;
    recheck(execution, &new, &BTreeMap::from([(column.id, Impact::Rows)]), true).await
}

/// Brings the indexes of changed columns up to date, and validates their constraints again.
async fn recheck(
    execution: &mut Execution<'_>,
    new: &Table,
    impacts: &BTreeMap<ColumnId, Impact>,
    rewrites: bool,
) -> Result<()> {
    for index in new.indexes.iter().filter(|index| index.is_maintained()) {
        // A rewrite does not find the duplicates of a deferrable key.
        if (is_affected(index, impacts) || is_reordered(execution, new, index, impacts))
            && (!rewrites || index.deferral.is_deferrable())
        {
            rebuild_index(execution, new.id, index.oid).await?;
        }
    }
    for check in new.checks.iter().filter(|it| it.validated && it.columns.iter().any(|id| impacts.contains_key(id))) {
        dml::validate_check(execution, new.id, check.oid).await?;
    }
    recheck_foreign_keys(execution, new, impacts).await
}

fn impact_of(mut value: &Expr, position: usize) -> Impact {
    let mut impact = Impact::Nothing;
    loop {
        match value {
            Expr::Column { position: read, .. } if *read == position => return impact,
            Expr::Cast { operand, to, .. } => {
                (impact, value) = (impact.max(cast_impact(operand.data_type(), *to)), operand)
            }
            _ => return Impact::Rows,
        }
    }
}

fn cast_impact(from: DataType, to: DataType) -> Impact {
    use TypeKind as K;
    let is_unlimited = to.shown_modifier() == -1 || to.shown_modifier() == from.shown_modifier();
    let keeps_values = match (from.kind, to.kind) {
        _ if from.array != to.array => false,
        (K::Int2, K::Int4 | K::Int8) | (K::Int4, K::Int8) if !from.array => return Impact::Keys,
        (K::Text | K::Varchar, K::Text | K::Varchar) => {
            is_unlimited || from.length().zip(to.length()).is_some_and(|(from, to)| from <= to)
        }
        (from, to) if from != to => false,
        _ if is_unlimited => true,
        (K::Numeric, _) => {
            let both = from.precision_and_scale().zip(to.precision_and_scale());
            both.is_some_and(|(from, to)| from.0 <= to.0 && from.1 == to.1)
        }
        (K::Time | K::Timetz | K::Timestamp | K::Timestamptz, _) => {
            from.fraction_digits().unwrap_or(6) <= to.fraction_digits().unwrap_or(6)
        }
        _ => false,
    };
    if keeps_values { Impact::Nothing } else { Impact::Rows }
}

/// Refuses a column whose type others have built on.
fn check_changeable(catalog: &Catalog, table: &Table, position: usize, change: &TypeChange) -> Result<()> {
    let column = &table.columns[position];
    if column.identity.is_some() {
        check_identity_type(change.to)?;
    }
    check_not_recursive(catalog, table, change.to)?;
    if is_key_column(table, column.id) {
        check_indexable(change.to.data_type)?;
    }
    let to = change.to.data_type;
    let has_fields = !to.array && matches!(to.kind, TypeKind::Text | TypeKind::Varchar | TypeKind::Bytea);
    if !has_fields && table.indexes.iter().any(|index| index.field().is_some_and(|(id, _)| id == column.id)) {
        let message = format!("distdb_field cannot index a column of type {}", to.name());
        return Err(Error::new(SqlState::DATATYPE_MISMATCH, message).with_hint("Drop the index first."));
    }
    for edge in catalog.dependents(Address::of(table.id.0)) {
        let user = match (edge.from, edge.on.column) {
            (Node::Column(..), None) => "a column with the table's row type",
            (_, on) if on != Some(column.id) => continue,
            (Node::Column(..), _) => "a generated column",
            (Node::Object(oid), _) if catalog.view(oid).is_some() => "a view or rule",
            (Node::Object(oid), _) if catalog.routine(oid).is_some() => "a function or procedure",
            (Node::Object(oid), _) if table.triggers.iter().any(|trigger| trigger.oid == oid) => "a trigger definition",
            (Node::Object(oid), _) if catalog.policies().any(|(_, policy)| policy.oid == oid) => "a policy definition",
            (Node::Object(oid), _) if publication::all(catalog).any(|it| it.parts().any(|part| part == oid)) => {
                "a publication"
            }
            _ => continue,
        };
        let error =
            Error::new(SqlState::FEATURE_NOT_SUPPORTED, format!("cannot alter type of a column used by {user}"));
        return Err(error.with_hint("Drop what uses it, change the type, and create that again."));
    }
    Ok(())
}

/// Checks that the stored SQL of a table is still valid with its new types, and records the new types of index expressions.
fn rebind(mut table: Table, changed: &BTreeMap<ColumnId, Impact>, bind: &BindContext<'_>) -> Result<Table> {
    for column in table.columns.iter().filter(|column| changed.contains_key(&column.id)) {
        for (what, sql) in [("default", &column.default), ("generation expression", &column.generated)] {
            let rebound = sql.as_ref().map(|sql| bind_stored(sql, Row::Table(&table), Some(column.data_type), bind));
            rebound
                .transpose()
                .map_err(|_| not_castable(&format!("{what} for column \"{}\"", column.name), column.data_type))?;
        }
    }
    for check in table.checks.iter().chain(&table.recorded.checks) {
        bind_stored(&check.expression, Row::Table(&table), Some(BOOL), bind)?;
    }
    for sql in table.recorded.statistics.iter().flat_map(|it| &it.expressions) {
        bind_stored(sql, Row::Table(&table), None, bind)?;
    }
    for place in 0..table.indexes.len() {
        let bound = index_sql(&table, &table.indexes[place], bind)?;
        require_immutable(&bound)?;
        for (key, bound) in table.indexes[place].expressions.iter_mut().zip(bound) {
            key.data_type = bound.data_type().with_value_keys();
        }
    }
    Ok(table)
}

/// Whether the entries of an index may differ for the new types.
fn is_affected(index: &Index, changed: &BTreeMap<ColumnId, Impact>) -> bool {
    index.columns.iter().any(|part| changed.get(&part.column).is_some_and(|impact| *impact != Impact::Nothing))
        || index.stored_sql().flat_map(|sql| sql.row_columns()).any(|column| changed.contains_key(&column))
}

/// Whether a changed column of an index has a collation that its entries do not follow.
fn is_reordered(execution: &Execution<'_>, table: &Table, index: &Index, changed: &BTreeMap<ColumnId, Impact>) -> bool {
    index.columns.iter().any(|part| changed.contains_key(&part.column))
        && index.collated != crate::catalog::collation::keys_of(&execution.connection.catalog(), table, index)
}

/// The sequence of an identity column has the column's type.
fn retype_sequences(execution: &mut Execution<'_>, table: &Table, changed: &BTreeMap<ColumnId, Impact>) -> Result<()> {
    let catalog = execution.connection.catalog_mut()?;
    for column in table.columns.iter().filter(|column| changed.contains_key(&column.id)) {
        let Some(old) = column.identity.and_then(|identity| catalog.sequence(identity.sequence)).cloned() else {
            continue;
        };
        let options = sequence::options(Some(&old.options), column.data_type, &SequenceClauses::default())?;
        catalog.put_sequence(Sequence { options, ..Sequence::clone(&old) });
    }
    Ok(())
}

/// Fails if a key that is NOT ENFORCED no longer fits its columns: a dump could not declare it again.
fn recheck_unenforced_keys(
    execution: &Execution<'_>,
    table: &Table,
    changed: &BTreeMap<ColumnId, Impact>,
) -> Result<()> {
    let catalog = execution.connection.catalog();
    let is_changed = |columns: &[ColumnId]| columns.iter().any(|column| changed.contains_key(column));
    let mut keys = unenforced_keys_to(&catalog, table.id);
    keys.retain(|(_, key)| is_changed(&key.parent_columns));
    keys.extend(table.recorded.foreign_keys.iter().filter(|key| is_changed(&key.columns)).map(|key| (table, key)));
    for (child, key) in keys {
        resolve_unenforced_key(child, &*current_table(execution, key.parent)?, &mut key.clone())?;
    }
    Ok(())
}

/// Checks the types of the foreign keys on either side of a changed column, and their rows if its values have changed.
async fn recheck_foreign_keys(
    execution: &mut Execution<'_>,
    table: &Table,
    changed: &BTreeMap<ColumnId, Impact>,
) -> Result<()> {
    recheck_unenforced_keys(execution, table, changed)?;
    let children = table.referenced_by.iter().copied().filter(|child| *child != table.id);
    for id in children.chain([table.id]).collect::<Vec<TableId>>() {
        let child = current_table(execution, id)?;
        for key in &child.foreign_keys {
            let own = key.columns.iter().filter(|_| id == table.id);
            let referenced = key.parent_columns.iter().filter(|_| key.parent == table.id);
            let Some(impact) = own.chain(referenced).filter_map(|column| changed.get(column)).max() else { continue };
            resolve_foreign_key(&child, &*current_table(execution, key.parent)?, &mut ForeignKey::clone(key))?;
            // Its writers have plans with the old type.
            let other = if id == table.id { key.parent } else { id };
            execution.connection.lock_table(other).await?;
            change_table(execution, other, |_| ())?;
            if key.validated && *impact == Impact::Rows {
                execution.connection.begin_definition_of(id.is_temporary()).await?;
                dml::validate_foreign_key(execution, id, key.oid).await?;
            }
        }
    }
    Ok(())
}
