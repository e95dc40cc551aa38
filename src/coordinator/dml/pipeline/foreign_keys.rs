//! Foreign keys: the check of a referencing row, and the actions for a referenced one.
//!
//! A child takes a key-share lock on the referenced key, which is the parent's row key or its entry in a unique index. Only
//! deleting that key conflicts with the lock. The parent deletes the key first, which waits for those children, and then
//! looks for children in all that is committed. So whichever comes second sees the other, at any isolation level.

use super::{
    Pipeline,
    lookup::{KEYS_AT_ONCE, Lookup, cast_to, exactly_as, identity, keys_at_once, types_at},
    row_locks::lock_referenced,
    rows::{Row, Stage, at_positions, by_position},
    triggers::begin_change,
};
use crate::{
    base::{
        ids::{ColumnId, IndexId, TableId},
        lock_mode::{LockWait, RowLockMode},
        row,
        sqlstate::SqlState,
        types::DataType,
        value::Value,
    },
    catalog::{
        Catalog, Object, Table,
        constraint::{Deferral, ForeignKey, ReferentialAction},
        show_value,
        trigger::TriggerEvent,
    },
    coordinator::{
        execution::{Execution, nested::tables_in_use, write::layout},
        state::constraints::{Event, EventKind},
    },
    error::{Error, Result},
    kv::KeyState,
    sql::{
        bind::{foreign_key::compared_type, write_rules::column_defaults},
        expr::{Context, convert::convert},
        modify::Layout,
    },
};
use std::{collections::BTreeSet, sync::Arc};

/// Referenced keys that one call locks.
const LOCKS_AT_ONCE: usize = 1024;

/// One side of a foreign key, as a changed table has it.
pub struct Link {
    oid: u32,
    deferral: Deferral,
    positions: Vec<usize>,
    is_referenced: bool,
    /// It is CASCADE, SET NULL or SET DEFAULT.
    has_action: bool,
    match_full: bool,
}

fn positions(columns: &[ColumnId]) -> Vec<usize> {
    columns.iter().map(|id| usize::from(id.0)).collect()
}

/// The sides of foreign keys that a change of a table concerns, in the order in which the keys were created.
pub fn links(catalog: &Catalog, table: &Table, event: TriggerEvent) -> Vec<Link> {
    let link = |key: &ForeignKey, columns: &[ColumnId], deferral, is_referenced| Link {
        oid: key.oid,
        deferral,
        positions: positions(columns),
        is_referenced,
        has_action: is_referenced
            && !matches!(
                action_of(key, event == TriggerEvent::Update),
                ReferentialAction::NoAction | ReferentialAction::Restrict
            ),
        match_full: key.match_full,
    };
    let children = table.referenced_by.iter().filter(|_| event != TriggerEvent::Insert);
    let keys = children.filter_map(|child| catalog.table(*child)).flat_map(|child| &child.foreign_keys);
    let referenced = keys.filter(|key| key.parent == table.id).map(|key| {
        // Of all actions only NO ACTION can be deferred.
        let is_check = action_of(key, event == TriggerEvent::Update) == ReferentialAction::NoAction;
        link(key, &key.parent_columns, if is_check { key.deferral } else { Deferral::NotDeferrable }, true)
    });
    let own = table.foreign_keys.iter().filter(|_| event != TriggerEvent::Delete);
    let mut links: Vec<Link> = referenced.chain(own.map(|key| link(key, &key.columns, key.deferral, false))).collect();
    links.sort_by_key(|link| link.oid);
    links
}

fn action_of(key: &ForeignKey, is_update: bool) -> ReferentialAction {
    if is_update { key.on_update } else { key.on_delete }
}

impl Link {
    /// Whether an update has replaced the key by an equal one that looks different, as 1.10 for 1.1. Actions follow that too.
    fn is_respelled(&self, table: &Table, row: &Row) -> bool {
        let types = types_at(table, &self.positions);
        let stored = |values: &[Value]| row::encode(0, &at_positions(values, &self.positions), &types);
        stored(&row.old) != stored(&row.new)
    }

    /// Whether the change of one of these rows runs an action.
    pub fn changes_children(&self, rows: &[Row]) -> bool {
        self.has_action && rows.iter().any(|row| row.changes(&self.positions))
    }

    /// Queues the event that a changed row causes, if any.
    pub fn queue(&self, pipeline: &mut Pipeline, table: &Table, row: &Row) -> Result<()> {
        let values = if self.is_referenced { &row.old } else { &row.new };
        let nulls = self.positions.iter().filter(|position| values[**position].is_null()).count();
        let is_exempt = nulls == self.positions.len() || nulls > 0 && (self.is_referenced || !self.match_full);
        if is_exempt || !(row.changes(&self.positions) || self.is_referenced && self.is_respelled(table, row)) {
            return Ok(());
        }
        let values = at_positions(values, &self.positions);
        let kind = match self.is_referenced {
            false => EventKind::Referencing(values),
            true => {
                let new = (!row.new.is_empty()).then(|| at_positions(&row.new, &self.positions));
                EventKind::Referenced { old: values, new }
            }
        };
        pipeline.events.push(Event { table: table.id, oid: self.oid, deferral: self.deferral, kind })
    }
}

/// A foreign key with both of its tables.
pub struct Reference {
    catalog: Arc<Catalog>,
    pub key: ForeignKey,
    pub child: Arc<Table>,
    pub parent: Arc<Table>,
    pub child_positions: Vec<usize>,
    pub parent_positions: Vec<usize>,
    /// See [`compared_type`].
    compared_types: Vec<DataType>,
}

impl Reference {
    /// The foreign key of an oid, of which `table` is one side. `None` if it was dropped.
    pub fn find(catalog: Arc<Catalog>, table: TableId, oid: u32) -> Option<Reference> {
        let table = catalog.table(table)?;
        let mut tables = std::iter::once(table).chain(table.referenced_by.iter().filter_map(|id| catalog.table(*id)));
        let (child, key) =
            tables.find_map(|child| Some((child, child.foreign_keys.iter().find(|key| key.oid == oid)?)))?;
        let (child, parent, key) = (child.clone(), catalog.table(key.parent)?.clone(), key.clone());
        let (child_positions, parent_positions) = (positions(&key.columns), positions(&key.parent_columns));
        let pairs = types_at(&child, &child_positions).into_iter().zip(types_at(&parent, &parent_positions));
        let compared_types = pairs.map(|(child, parent)| compared_type(child, parent)).collect();
        Some(Reference { catalog, key, child, parent, child_positions, parent_positions, compared_types })
    }

    fn of_events(execution: &Execution<'_>, events: &[Event]) -> Option<Reference> {
        events.first().and_then(|event| Reference::find(execution.connection.catalog(), event.table, event.oid))
    }

    pub fn parent_layout(&self) -> Result<Layout<'_>> {
        layout(&self.catalog, &self.parent)
    }

    /// A child's values in the types in which they are compared.
    fn compared(&self, values: &[Value], context: &Context) -> Result<Vec<Value>> {
        let each = self.child_positions.iter().zip(&self.compared_types).zip(values);
        each.map(|((child, to), value)| cast_to(value, self.child.columns[*child].data_type, *to, context)).collect()
    }

    /// Compared values in the types of the parent, or the reverse; `None` if no row on the other side can have them.
    fn translated(&self, values: &[Value], to_parent: bool, context: &Context) -> Option<Vec<Value>> {
        let pairs = self.compared_types.iter().zip(&self.parent_positions).zip(values);
        let each = pairs.map(|((&compared, parent), value)| {
            let parent = self.parent.columns[*parent].data_type;
            if to_parent {
                exactly_as(value, compared, parent, context)
            } else {
                exactly_as(value, parent, compared, context)
            }
        });
        each.collect()
    }

    /// The user key that a parent must have for the values of a child; `None` if none can.
    pub fn parent_key(&self, layout: &Layout<'_>, values: &[Value], context: &Context) -> Option<Vec<u8>> {
        self.key_of_compared(layout, &self.compared(values, context).ok()?, context)
    }

    fn key_of_compared(&self, layout: &Layout<'_>, values: &[Value], context: &Context) -> Option<Vec<u8>> {
        let values = self.translated(values, true, context).filter(|values| !values.iter().any(Value::is_null))?;
        let mut row = by_position(&self.parent, &self.parent_positions, values);
        row.resize(row.len() + self.parent.index_expressions().count(), Value::Null);
        // Making a key fails only if it is too long to be stored.
        match self.key.parent_index {
            IndexId::PRIMARY => layout.row_key(&row, 0).ok(),
            index => layout.unique_prefix(self.parent.index(index)?, &row).ok()?,
        }
    }

    /// `Key (a, b)=(1, 2)`, or only `Key` for a role that may not read these columns.
    fn shown(execution: &Execution<'_>, table: &Table, positions: &[usize], values: &[Value]) -> String {
        if !positions.iter().all(|at| execution.connection.may_show_column(table, table.columns[*at].id)) {
            return "Key".to_owned();
        }
        let columns = positions.iter().map(|position| &table.columns[*position]);
        let (names, values): (Vec<&str>, Vec<String>) =
            columns.zip(values).map(|(column, value)| (&*column.name, show_value(value, column.data_type))).unzip();
        format!("Key ({})=({})", names.join(", "), values.join(", "))
    }

    fn violation(&self, message: String, detail: String) -> Error {
        let schema = self.catalog.schema(self.child.schema).map_or("", |schema| &schema.name);
        let error = Error::new(SqlState::FOREIGN_KEY_VIOLATION, message).with_detail(detail);
        error.with_table(schema, &self.child.name).with_constraint(&self.key.name)
    }

    /// The error for a child with these values.
    pub fn not_present(&self, execution: &Execution<'_>, values: &[Value]) -> Error {
        let (child, name) = (&self.child.name, &self.key.name);
        let detail = match values.iter().any(Value::is_null) {
            true => "MATCH FULL does not allow mixing of null and nonnull key values.".to_owned(),
            false => {
                let key = Reference::shown(execution, &self.child, &self.child_positions, values);
                format!("{key} is not present in table \"{}\".", self.parent.name)
            }
        };
        self.violation(
            format!("insert or update on table \"{child}\" violates foreign key constraint \"{name}\""),
            detail,
        )
    }

    fn still_referenced(&self, execution: &Execution<'_>, values: &[Value]) -> Error {
        let (child, parent, name) = (&self.child.name, &self.parent.name, &self.key.name);
        let key = Reference::shown(execution, &self.parent, &self.parent_positions, values);
        let message = format!(
            "update or delete on table \"{parent}\" violates foreign key constraint \"{name}\" on table \"{child}\""
        );
        self.violation(message, format!("{key} is still referenced from table \"{child}\"."))
    }

    /// For each of some compared values whether the parent exists. Those that do are locked.
    async fn lock_parents(
        &self,
        execution: &mut Execution<'_>,
        pipeline: &mut Pipeline,
        values: impl Iterator<Item = &[Value]>,
    ) -> Result<Vec<bool>> {
        let layout = self.parent_layout()?;
        let keys: Vec<_> = values.map(|values| self.key_of_compared(&layout, values, &pipeline.context)).collect();
        let distinct = Vec::from_iter(BTreeSet::from_iter(keys.iter().flatten().cloned()));
        let mut states = Vec::with_capacity(distinct.len());
        pipeline.output.flush(execution).await?;
        execution.transaction();
        for part in distinct.chunks(LOCKS_AT_ONCE) {
            states.extend(lock_referenced(execution, pipeline, &self.parent, part).await?);
        }
        pipeline.output.renumber(execution);
        let is_locked =
            |key: &Vec<u8>| distinct.binary_search(key).is_ok_and(|at| states.get(at) == Some(&KeyState::Locked));
        Ok(keys.iter().map(|key| key.as_ref().is_some_and(is_locked)).collect())
    }

    async fn children(
        &self,
        execution: &mut Execution<'_>,
        pipeline: &mut Pipeline,
        keys: &[Vec<Value>],
        columns: &[usize],
    ) -> Result<Lookup<'_>> {
        let keys = (keys, self.compared_types.clone());
        Lookup::in_types(execution, pipeline, (&self.child, &self.child_positions), keys, columns).await
    }
}

fn values_of(event: &Event) -> &[Value] {
    match &event.kind {
        EventKind::Referencing(values) | EventKind::Referenced { old: values, .. } => values,
        EventKind::Unique { .. } | EventKind::Trigger { .. } => &[],
    }
}

/// Locks the parents of one foreign key's referencing rows, and gives the events whose parent is missing.
pub async fn without_parent(
    execution: &mut Execution<'_>,
    pipeline: &mut Pipeline,
    events: Vec<Event>,
) -> Result<Vec<Event>> {
    let Some(reference) = Reference::of_events(execution, &events) else { return Ok(Vec::new()) };
    let compared = events.iter().map(|event| reference.compared(values_of(event), &pipeline.context));
    let compared = compared.collect::<Result<Vec<_>>>()?;
    let exists = reference.lock_parents(execution, pipeline, compared.iter().map(Vec::as_slice)).await?;
    Ok(events.into_iter().zip(exists).filter(|(_, exists)| !exists).map(|(event, _)| event).collect())
}

/// Checks the referencing rows of one foreign key.
pub async fn check_referencing(
    execution: &mut Execution<'_>,
    pipeline: &mut Pipeline,
    events: Vec<Event>,
) -> Result<()> {
    let missing = without_parent(execution, pipeline, events).await?;
    let Some(reference) = Reference::of_events(execution, &missing) else { return Ok(()) };
    // The row may have been changed or deleted since.
    for part in missing.chunks(keys_at_once(&reference.child_positions)) {
        let keys = part.iter().map(|event| reference.compared(values_of(event), &pipeline.context));
        let keys = keys.collect::<Result<Vec<_>>>()?;
        let mut lookup = reference.children(execution, pipeline, &keys, &[]).await?;
        let mut first = None;
        while let Some(rows) = lookup.next(execution).await? {
            first = rows.iter().map(|row| row.place).chain(first).min();
        }
        if let Some(place) = first {
            return Err(reference.not_present(execution, values_of(&part[place])));
        }
    }
    Ok(())
}

/// Referenced keys that are handled together.
#[derive(Default)]
struct Batch {
    events: Vec<Event>,
    /// The old keys in the types in which they are compared.
    keys: Vec<Vec<Value>>,
}

/// Cuts the events of referenced rows into batches. A key that one event has given to the children begins a new batch if
/// another takes it away again.
fn batches(reference: &Reference, events: Vec<Event>, context: &Context) -> Vec<Batch> {
    let of_parent = |values: &[Value]| identity(&reference.parent, &reference.parent_positions, values);
    let (mut batches, mut batch, mut given) = (Vec::new(), Batch::default(), BTreeSet::new());
    for event in events {
        let EventKind::Referenced { old, new } = &event.kind else { continue };
        let Some(key) = reference.translated(old, false, context) else { continue };
        let was_given = !given.is_empty() && given.contains(&of_parent(old));
        if batch.keys.len() >= KEYS_AT_ONCE || was_given {
            batches.push(std::mem::take(&mut batch));
            given.clear();
        }
        given.extend(new.as_deref().map(of_parent));
        batch.keys.push(key);
        batch.events.push(event);
    }
    batches.extend((!batch.keys.is_empty()).then_some(batch));
    batches
}

/// Those events of one foreign key's referenced rows whose keys may have children.
pub async fn with_children(
    execution: &mut Execution<'_>,
    pipeline: &mut Pipeline,
    events: Vec<Event>,
) -> Result<Vec<Event>> {
    let Some(reference) = Reference::of_events(execution, &events) else { return Ok(Vec::new()) };
    // A cascade may still give children the key of a later update.
    if matches!(events[0].kind, EventKind::Referenced { new: Some(_), .. }) {
        return Ok(events);
    }
    let mut remaining = Vec::new();
    for batch in batches(&reference, events, &pipeline.context) {
        let has_children = referenced_keys(execution, pipeline, &reference, &batch).await?.0;
        remaining.extend(batch.events.into_iter().zip(has_children).filter(|(_, has)| *has).map(|(event, _)| event));
    }
    Ok(remaining)
}

/// For each key whether it has a child, and the user keys of one child of each.
async fn referenced_keys(
    execution: &mut Execution<'_>,
    pipeline: &mut Pipeline,
    reference: &Reference,
    batch: &Batch,
) -> Result<(Vec<bool>, Vec<Vec<u8>>)> {
    let mut lookup = reference.children(execution, pipeline, &batch.keys, &[]).await?;
    super::failover::secure(execution, (&reference.child, &reference.parent), lookup.view).await?;
    let (mut has_children, mut children) = (vec![false; batch.keys.len()], Vec::new());
    while children.len() < batch.keys.len()
        && let Some(rows) = lookup.next(execution).await?
    {
        let firsts = rows.into_iter().filter(|row| !std::mem::replace(&mut has_children[row.place], true));
        children.extend(firsts.map(|row| row.key));
    }
    Ok((has_children, children))
}

/// Runs the action of one foreign key for deleted rows, or for updated ones.
pub async fn run_actions(execution: &mut Execution<'_>, pipeline: &mut Pipeline, events: Vec<Event>) -> Result<()> {
    let Some(reference) = Reference::of_events(execution, &events) else { return Ok(()) };
    let is_update = matches!(events[0].kind, EventKind::Referenced { new: Some(_), .. });
    let action = action_of(&reference.key, is_update);
    let may_round = is_update
        && action == ReferentialAction::Cascade
        && types_at(&reference.child, &reference.child_positions)
            != types_at(&reference.parent, &reference.parent_positions);
    for batch in batches(&reference, events, &pipeline.context) {
        if !matches!(action, ReferentialAction::NoAction | ReferentialAction::Restrict) {
            // The child's owner chose its triggers and defaults, so they must not get the privileges of the parent's writer.
            let owner = reference.catalog.owner(Object::Table(reference.child.id));
            let caller = execution.connection.set_definer(Some(owner));
            let changed = change_children(execution, pipeline, &reference, &batch, is_update).await;
            execution.connection.set_definer(caller);
            changed?;
        }
        // The default may be the very key that is gone, and so may a new key that was rounded to the child's type.
        if may_round || !matches!(action, ReferentialAction::Cascade | ReferentialAction::SetNull) {
            require_no_children(execution, pipeline, &reference, &batch, action != ReferentialAction::Restrict).await?;
        }
    }
    Ok(())
}

/// Fails if a key has children, unless `admits_successor` and another row has the key now.
async fn require_no_children(
    execution: &mut Execution<'_>,
    pipeline: &mut Pipeline,
    reference: &Reference,
    batch: &Batch,
    admits_successor: bool,
) -> Result<()> {
    loop {
        let (has_children, children) = referenced_keys(execution, pipeline, reference, batch).await?;
        let mut places: Vec<usize> = (0..batch.keys.len()).filter(|place| has_children[*place]).collect();
        if admits_successor && !places.is_empty() {
            let keys = places.iter().map(|place| &batch.keys[*place][..]);
            let mut exists = reference.lock_parents(execution, pipeline, keys).await?.into_iter();
            places.retain(|_| exists.next() == Some(false));
        }
        let Some(&first) = places.first() else { return Ok(()) };
        // Another transaction may be about to delete the children: the lock waits for it.
        let locking = execution.connection.lock_rows(&reference.child, children, RowLockMode::KeyShare, LockWait::Wait);
        let states = locking.await?;
        pipeline.output.renumber(execution);
        if states.iter().all(|state| *state == KeyState::Locked) {
            return Err(reference.still_referenced(execution, values_of(&batch.events[first])));
        }
    }
}

/// Those of the live columns that are in the key of a row or of an index entry. Foreign keys can refer to no others.
fn key_columns(table: &Table, live: &[usize]) -> Vec<usize> {
    let indexed = table.indexes.iter().flat_map(|index| &index.columns).map(|part| usize::from(part.column.0));
    let keys = Vec::from_iter(indexed.chain(table.key_positions()));
    live.iter().copied().filter(|position| keys.contains(position)).collect()
}

/// CASCADE, SET NULL and SET DEFAULT.
async fn change_children(
    execution: &mut Execution<'_>,
    pipeline: &mut Pipeline,
    reference: &Reference,
    batch: &Batch,
    is_update: bool,
) -> Result<()> {
    let (key, rules) = (&reference.key, pipeline.rules_of(execution, reference.child.id).await?);
    let action = action_of(key, is_update);
    let assigned = match action {
        ReferentialAction::Cascade if !is_update => Vec::new(),
        _ if !is_update && !key.delete_set_columns.is_empty() => positions(&key.delete_set_columns),
        _ => reference.child_positions.clone(),
    };
    tables_in_use::add(execution.state, reference.child.id);
    let event = if assigned.is_empty() { TriggerEvent::Delete } else { TriggerEvent::Update };
    crate::catalog::publication::check_change(&execution.connection.catalog(), &rules.table, event)?;
    begin_change(execution, pipeline, &rules, event, &assigned).await?;
    let stage = Stage::new(execution, pipeline, &rules, event, &assigned);
    let defaults = match action {
        ReferentialAction::SetDefault => {
            Some(super::bind(execution, |context| column_defaults(&rules.table, &assigned, context)).await?)
        }
        _ => None,
    };
    let keys = (&batch.keys[..], reference.compared_types.clone());
    // Then no routine reads the rows, or changes them between the lookup and their deletion.
    let only_removes = event == TriggerEvent::Delete && rules.triggers.is_empty() && rules.index_values.is_none();
    // The change journal keeps the whole old row if the transaction has written it.
    let needs_only_keys = only_removes && !stage.is_published;
    let columns = if needs_only_keys { key_columns(&rules.table, &rules.live) } else { rules.live.clone() };
    let mut lookup =
        Lookup::in_types(execution, pipeline, (&rules.table, &reference.child_positions), keys, &columns).await?;
    super::failover::secure(execution, (&reference.child, &reference.parent), lookup.view).await?;
    while let Some(mut rows) = lookup.next(execution).await? {
        let defaults = match &defaults {
            Some(program) => {
                let input = super::program::input_of(program, &rows, |_, _| Value::Null);
                Some(super::program::evaluate(execution, program, input, &pipeline.context).await?)
            }
            None => None,
        };
        for (number, row) in rows.iter_mut().enumerate().filter(|_| event == TriggerEvent::Update) {
            row.new.clone_from(&row.old);
            for (place, &position) in assigned.iter().enumerate() {
                row.new[position] = match (&defaults, &batch.events[row.place].kind) {
                    (Some(defaults), _) => defaults.columns[place].value(number),
                    (None, EventKind::Referenced { new: Some(new), .. }) if action == ReferentialAction::Cascade => {
                        let from = reference.parent.columns[reference.parent_positions[place]].data_type;
                        convert(&new[place], from, rules.table.columns[position].data_type, false, &pipeline.context)?
                    }
                    _ => Value::Null,
                };
            }
        }
        stage.apply(execution, pipeline, rows, (!only_removes).then_some(lookup.origin)).await?;
    }
    Ok(())
}
