//! What the INCLUDING options of LIKE copy into a new table.

use super::{
    alter::Rows,
    column::attach_generation,
    constraint::push_check,
    edit::{current_table, free_index_name, next_oid, replace_table, require_free_constraint},
    index::add_index,
    index_placement::note_if_made_local,
};
use crate::{
    base::ids::{ColumnId, TableId},
    catalog::{
        Address, CheckConstraint, Index, IndexColumn, IndexState, KeyExpression, Table, index_keyspace,
        recorded::StatisticsObject,
    },
    coordinator::execution::Execution,
    error::Result,
    sql::{
        keys,
        syntax::{
            sequence::SequenceClauses,
            table_change::{Generation, LikeOptions},
        },
    },
};
use std::collections::BTreeMap;

/// The column of the new table for each live column of the source.
struct Columns(BTreeMap<ColumnId, ColumnId>);

impl Columns {
    /// The numbers of key expressions stay as they are.
    fn moved(&self, column: ColumnId) -> ColumnId {
        self.0.get(&column).copied().unwrap_or(column)
    }
}

/// The columns of `source` are those of table `id` from position `first` on.
pub async fn copy(
    execution: &mut Execution<'_>,
    id: TableId,
    (source, first): (TableId, usize),
    options: LikeOptions,
) -> Result<()> {
    let (source, mut table) = (current_table(execution, source)?, Table::clone(&*current_table(execution, id)?));
    let columns =
        Columns(source.live_columns().zip(first..).map(|((_, it), at)| (it.id, ColumnId(at as u16))).collect());
    let mut comments = Vec::new();
    for ((_, from), to) in source.live_columns().zip(&mut table.columns[first..]) {
        if options.defaults && from.identity.is_none() {
            to.default.clone_from(&from.default);
        }
        if options.generated {
            to.is_virtual = from.is_virtual;
            to.generated = from.generated.as_ref().map(|sql| sql.with_row_columns(|column| columns.moved(column)));
        }
        to.storage = from.storage.filter(|_| options.storage);
        comments.push((Address::column(source.id.0, from.id), Address::column(id.0, to.id)));
    }
    let enforced = source.checks.iter().map(|check| (check, true));
    for (check, is_enforced) in enforced.chain(source.recorded.checks.iter().map(|check| (check, false))) {
        if !options.constraints && !check.is_not_null {
            continue;
        }
        require_free_constraint(&table, &check.name)?;
        let copy = CheckConstraint {
            oid: next_oid(execution, &table)?,
            name: check.name.clone(),
            expression: check.expression.with_row_columns(|column| columns.moved(column)),
            columns: check.columns.iter().map(|column| columns.moved(*column)).collect(),
            validated: is_enforced || check.is_not_null,
            is_not_null: check.is_not_null,
        };
        comments.push((Address::of(check.oid), Address::of(copy.oid)));
        if let (true, [column]) = (copy.is_not_null, &copy.columns[..]) {
            table.columns[usize::from(column.0)].not_null = true;
        }
        if is_enforced && !copy.is_not_null { push_check(&mut table, copy) } else { table.recorded.checks.push(copy) }
    }
    for object in source.recorded.statistics.iter().filter(|_| options.statistics) {
        let copy = copy_statistics(execution, &table, object, &columns)?;
        comments.push((Address::of(object.oid), Address::of(copy.oid)));
        table.recorded.statistics.push(copy);
    }
    replace_table(execution, table)?;
    if options.identity {
        copy_identities(execution, id, &source, first).await?;
    }
    for index in source.indexes.iter().filter(|index| options.indexes && index.copy_of.is_none()) {
        let oid = copy_index(execution, id, index, &columns).await?;
        comments.push((Address::of(index.oid), Address::of(oid)));
    }
    let catalog = execution.connection.catalog_mut()?;
    for (from, to) in comments.into_iter().filter(|_| options.comments) {
        let comment = catalog.comment(from).map(str::to_owned);
        catalog.set_comment(to, comment);
    }
    Ok(())
}

fn copy_statistics(
    execution: &mut Execution<'_>,
    table: &Table,
    object: &StatisticsObject,
    columns: &Columns,
) -> Result<StatisticsObject> {
    let moved = |column| columns.moved(column);
    let mut copy = StatisticsObject {
        oid: next_oid(execution, table)?,
        schema: table.schema,
        columns: object.columns.iter().copied().map(moved).collect(),
        expressions: object.expressions.iter().map(|sql| sql.with_row_columns(moved)).collect(),
        target: None,
        ..object.clone()
    };
    copy.name = copy.free_name(&execution.connection.catalog(), table);
    Ok(copy)
}

/// Each copy gets a sequence of its own, with the same options.
async fn copy_identities(execution: &mut Execution<'_>, id: TableId, source: &Table, first: usize) -> Result<()> {
    let catalog = execution.connection.catalog();
    for ((_, column), position) in source.live_columns().zip(first..) {
        let Some((identity, sequence)) = column.identity.and_then(|it| Some((it, catalog.sequence(it.sequence)?)))
        else {
            continue;
        };
        let old = sequence.options;
        let options = Box::new(SequenceClauses {
            increment: Some(old.increment),
            min: Some(Some(old.min)),
            max: Some(Some(old.max)),
            start: Some(old.start),
            cache: Some(old.cache),
            cycle: Some(old.cycle),
            is_ordered: Some(old.is_ordered),
            ..SequenceClauses::default()
        });
        let generation = Generation::Identity { always: identity.always, options };
        attach_generation(execution, id, position, &generation, |_| false).await?;
    }
    Ok(())
}

async fn copy_index(execution: &mut Execution<'_>, id: TableId, index: &Index, columns: &Columns) -> Result<u32> {
    let (table, moved) = (current_table(execution, id)?, |column| columns.moved(column));
    if index.primary && (table.primary_key.is_some() || table.indexes.iter().any(|other| other.primary)) {
        return Err(keys::second_primary_key(&table.name));
    }
    let expression = |key: &KeyExpression| KeyExpression { sql: key.sql.with_row_columns(moved), ..key.clone() };
    let mut copy = Index {
        columns: index.columns.iter().map(|part| IndexColumn { column: moved(part.column), ..*part }).collect(),
        expressions: index.expressions.iter().map(expression).collect(),
        predicate: index.predicate.as_ref().map(|sql| sql.with_row_columns(moved)),
        include: index.include.iter().copied().map(moved).collect(),
        hash: index.hash && !table.is_multi(),
        state: IndexState::Valid,
        completed: None,
        keyspace: None,
        ..index.clone()
    };
    if index_keyspace::obstacle(&execution.connection.catalog(), &table).is_some() {
        copy.parameters.retain(|parameter| !parameter.starts_with(index_keyspace::PLACEMENT));
    }
    let name_of = |column: ColumnId| match IndexColumn::ascending(column).expression() {
        None => table.columns[usize::from(column.0)].name.clone(),
        Some(place) => crate::sql::bind::new_values::key_name(index.expressions[place].sql.text()),
    };
    let names: Vec<String> = copy.columns.iter().map(|it| it.column).chain(copy.include.clone()).map(name_of).collect();
    copy.name = match (index.primary, index.constraint) {
        (true, _) => free_index_name(execution, &table, &[], "pkey"),
        _ if index.exclusion.is_some() => free_index_name(execution, &table, &names, "excl"),
        (_, is_key) => free_index_name(execution, &table, &names, if is_key { "key" } else { "idx" }),
    };
    if copy.unique && table.is_multi() {
        return Err(crate::sql::bind::new_values::no_unique());
    }
    note_if_made_local(execution, &table, index, &copy);
    add_index(execution, id, copy, Rows::None).await
}
