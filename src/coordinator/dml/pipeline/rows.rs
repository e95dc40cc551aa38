//! The steps that a changed row takes, in PostgreSQL's order.

use super::{
    Pipeline,
    foreign_keys::{self, Link},
    outdated,
    output::Origin,
    policies::Policies,
    program::{evaluate, evaluate_unchecked, input_of},
    row_locks::may_come_from_old_values,
    triggers::{Backoff, Fired, RowTriggers},
    unique,
};
use crate::{
    base::{
        batch::{Batch, Column},
        boxed::boxed,
        row,
        sqlstate::SqlState,
        value::Value,
        write::Write,
    },
    catalog::{Catalog, Table, index::Outdated, publication::is_published, show_value, trigger::TriggerEvent},
    coordinator::{
        dml::{
            insert::{count_row, row_id_nearby},
            journaling::{record_change, record_insert},
        },
        execution::{
            Execution,
            nested::tables_in_use::is_followed,
            write::{ROWS_BETWEEN_YIELDS, layout},
        },
    },
    error::{Error, Result},
    sql::{
        bind::write_rules::may_run_statements,
        modify::Layout,
        plan::{
            expressions::{RoutineCalls, needs_coordinator},
            write::{RowProgram, TableRules},
        },
    },
    txn::ReadView,
};
use std::{collections::BTreeMap, sync::Arc};

/// A row on its way through the pipeline. Values are by stored position; [`Stage::prepare`] appends those of index keys.
#[derive(Default)]
pub struct Row {
    /// The user key of the old row.
    pub key: Vec<u8>,
    /// Empty for an insert.
    pub old: Vec<Value>,
    /// Empty for a delete.
    pub new: Vec<Value>,
    /// Its place in the batch that it came from.
    pub place: usize,
    /// Its line of COPY, or 0.
    pub line: u64,
    pub fired: Fired,
}

impl Row {
    /// The new values, or the old ones of a deleted row.
    pub fn values(&self) -> &[Value] {
        if self.new.is_empty() { &self.old } else { &self.new }
    }

    /// Whether an update has changed any of these positions. An insert or a delete changes all.
    pub fn changes(&self, positions: &[usize]) -> bool {
        let is_same = |position: &usize| match (&self.old[*position], &self.new[*position]) {
            (Value::Null, Value::Null) => true,
            (Value::Null, _) | (_, Value::Null) => false,
            (old, new) => old.compare(new).is_eq(),
        };
        self.old.is_empty() || self.new.is_empty() || !positions.iter().all(is_same)
    }

    /// A copy for which no trigger has fired.
    fn as_given(&self) -> Row {
        Row { key: self.key.clone(), old: self.old.clone(), new: self.new.clone(), fired: Fired::NotYet, ..*self }
    }

    fn located(&self, error: Error) -> Error {
        if self.line > 0 && error.context().is_none() { error.with_row(self.line) } else { error }
    }
}

/// One kind of change of one table.
pub struct Stage {
    pub rules: Arc<TableRules>,
    pub event: TriggerEvent,
    pub(super) triggers: RowTriggers,
    /// Only the statement's own stages have them, and not those of a foreign key's action.
    pub(super) policies: Option<Policies>,
    links: Vec<Link>,
    /// The stored positions that an UPDATE sets.
    assigned: Vec<usize>,
    /// Its writes may become a bulk load.
    may_load: bool,
    /// The routines that are called for each of its rows, other than triggers.
    calls: RoutineCalls,
    pub(super) is_published: bool,
}

impl Stage {
    /// `assigned` are the stored positions that an UPDATE sets.
    pub fn new(
        execution: &Execution<'_>,
        pipeline: &Pipeline,
        rules: &Arc<TableRules>,
        event: TriggerEvent,
        assigned: &[usize],
    ) -> Stage {
        let has_links = !pipeline.as_replica && !rules.table.foreign_keys_disabled;
        let catalog = execution.connection.catalog();
        let links = has_links.then(|| foreign_keys::links(&catalog, &rules.table, event));
        let triggers = RowTriggers::new(rules, event, assigned, pipeline.as_replica);
        let calls = RoutineCalls::of(rules.programs().flat_map(|program| &program.expressions)).max(pipeline.calls);
        Stage {
            rules: rules.clone(),
            event,
            triggers,
            policies: None,
            links: links.unwrap_or_default(),
            assigned: assigned.to_vec(),
            may_load: false,
            calls,
            is_published: !rules.is_view && is_published(&catalog, &rules.table),
        }
    }

    /// Lets inserts become a bulk load, unless the table's rules may run other statements meanwhile.
    pub fn loading(self, is_allowed: bool) -> Stage {
        let runs_statements = self.rules.programs().flat_map(|program| &program.expressions).any(may_run_statements);
        let may_load = is_allowed && !self.triggers.has_before() && !runs_statements && self.rules.outdated.is_empty();
        Stage { may_load, ..self }
    }

    /// Whether each row must be written before the next one begins, so that its triggers and routines see the earlier ones.
    pub fn takes_single_rows(&self) -> bool {
        self.triggers.has_before() || self.calls == RoutineCalls::Volatile
    }

    /// Changes rows; returns those that were not skipped, with their final values. `origin` is `None` for inserts.
    pub async fn apply(
        &self,
        execution: &mut Execution<'_>,
        pipeline: &mut Pipeline,
        rows: Vec<Row>,
        origin: Option<Origin>,
    ) -> Result<Vec<Row>> {
        // Consecutive rows whose BEFORE triggers only compute go together.
        let fires_ahead =
            self.triggers.has_before() && rows.len() > 1 && self.calls != RoutineCalls::Volatile && !self.rules.is_view;
        let at_once = if self.takes_single_rows() { 1 } else { rows.len() };
        let (mut rows, mut changed, mut backoff) = (rows.into_iter(), Vec::new(), Backoff::default());
        while !rows.as_slice().is_empty() {
            let mut fired = 0;
            if fires_ahead {
                let within = (&mut *pipeline, &*self.rules);
                fired = boxed(self.triggers.fire_ahead(execution, within, rows.as_mut_slice(), &mut backoff)).await;
            }
            let given = Vec::from_iter(rows.as_slice()[..fired].iter().map(Row::as_given));
            let part = rows.by_ref().take(fired.max(at_once)).collect();
            let part = match self.prepare(execution, pipeline, part, origin).await {
                Err(error) if fired > 0 && depends_on_turns(&error) => {
                    for row in given {
                        boxed(self.apply(execution, pipeline, vec![row], origin)).await?;
                    }
                    return Err(error);
                }
                part => part?,
            };
            self.store(execution, pipeline, &part).await?;
            changed.extend(part);
        }
        Ok(changed)
    }

    /// All steps before the writes.
    pub async fn prepare(
        &self,
        execution: &mut Execution<'_>,
        pipeline: &mut Pipeline,
        mut rows: Vec<Row>,
        origin: Option<Origin>,
    ) -> Result<Vec<Row>> {
        let (rules, has_new) = (&*self.rules, self.event != TriggerEvent::Delete);
        if rules.outdated.values().any(|reason| *reason == Outdated::OtherZones) {
            boxed(outdated::await_withdrawal(execution, &rules.table)).await?;
        }
        let domains = rules.domains.as_ref().filter(|_| has_new);
        if let Some(domains) = domains {
            of_new_rows(execution, pipeline, &domains.reading(|at| self.writes(at, &rows)), &rows).await?;
        }
        if self.triggers.has_before() {
            rows = boxed(self.triggers.fire_before(execution, pipeline, rules, rows)).await?;
            if let Some(domains) = domains {
                of_new_rows(execution, pipeline, &domains.reading(|at| self.writes(at, &rows)), &rows).await?;
            }
        }
        if rules.is_view || rows.is_empty() {
            return Ok(rows);
        }
        if let Some(origin) = origin.filter(|origin| pipeline.output.may_be_outdated(execution, *origin)) {
            rows = boxed(require_current(execution, pipeline, self, rows, origin)).await?;
        }
        if has_new {
            complete_new_rows(execution, pipeline, self, &mut rows).await?;
        }
        if let Some(keys) = &rules.index_values {
            add_index_values(execution, pipeline, keys, self.event, &mut rows).await?;
        }
        // A routine in a constraint may have changed the rows as well.
        if self.calls != RoutineCalls::None
            && let Some(origin) = origin.filter(|origin| pipeline.output.may_be_outdated(execution, *origin))
        {
            rows = boxed(require_current(execution, pipeline, self, rows, origin)).await?;
        }
        Ok(rows)
    }

    /// Whether the statement or a trigger gives a column a value. An UPDATE checks only the domains of such columns.
    fn writes(&self, position: usize, rows: &[Row]) -> bool {
        self.assigned.contains(&position) || rows.iter().any(|row| row.changes(&[position]))
    }

    /// Makes the writes of prepared rows, and queues their events.
    pub async fn store(&self, execution: &mut Execution<'_>, pipeline: &mut Pipeline, rows: &[Row]) -> Result<()> {
        self.complete(execution, pipeline, rows, false).await
    }

    /// The writes of a prepared row.
    pub fn writes_of(
        &self,
        execution: &mut Execution<'_>,
        (catalog, layout): (&Arc<Catalog>, &Layout<'_>),
        row: &Row,
        is_alone: bool,
    ) -> Result<Vec<Write>> {
        let table = &*self.rules.table;
        let writes = match self.event {
            TriggerEvent::Insert if is_alone && row.line == 0 => {
                layout.insert(&row.new, row_id_nearby(execution, table, layout, catalog)?)
            }
            TriggerEvent::Insert => layout.insert(&row.new, execution.connection.core.row_id(table)),
            TriggerEvent::Update => layout.update(&row.key, &row.old, &row.new),
            TriggerEvent::Delete | TriggerEvent::Truncate => layout.delete(&row.key, &row.old),
        };
        let mut writes = writes.map_err(|error| row.located(error))?;
        if self.event == TriggerEvent::Update
            && let Some(lock) = layout.key_change_lock(&row.key, &row.old, &row.new)
        {
            writes.insert(0, lock);
        }
        if self.event == TriggerEvent::Insert && row.line == 0 {
            count_row(execution, catalog, table, &writes);
        }
        if !self.rules.outdated.is_empty() {
            outdated::overwrite_entries(&self.rules, &mut writes);
        }
        Ok(writes)
    }

    /// Whether [`Stage::prepare`] has no effects, so that it can be repeated.
    pub fn only_computes(&self) -> bool {
        !self.triggers.has_before() && self.calls == RoutineCalls::None
    }

    /// [`Stage::store`], for a caller that may have sent the writes itself.
    pub async fn complete(
        &self,
        execution: &mut Execution<'_>,
        pipeline: &mut Pipeline,
        rows: &[Row],
        are_written: bool,
    ) -> Result<()> {
        if self.rules.is_view || rows.is_empty() {
            return Ok(());
        }
        let (catalog, table) = (execution.connection.catalog(), &*self.rules.table);
        let layout = layout(&catalog, table)?;
        let notes_moves = self.event != TriggerEvent::Insert
            && table.primary_key.is_some()
            && is_followed(execution.connection, table.id);
        let has_after = self.triggers.has_after();
        pipeline.events.is_ordered |= has_after && self.links.iter().any(|link| link.changes_children(rows));
        let (at_once, in_turns) =
            self.links.split_at(if has_after && pipeline.events.is_ordered { 0 } else { self.links.len() });
        for (number, row) in rows.iter().enumerate() {
            if !are_written {
                let writes = self.writes_of(execution, (&catalog, &layout), row, rows.len() == 1)?;
                if self.is_published && self.event == TriggerEvent::Insert {
                    boxed(record_insert(execution.connection, &writes)).await?;
                }
                pipeline.output.push(execution, table, (writes, row.line), self.may_load).await?;
            }
            if self.is_published && self.event != TriggerEvent::Insert {
                boxed(record_change(execution.connection, (table, &layout), row)).await?;
            }
            if notes_moves {
                note_move(execution, &layout, row)?;
            }
            unique::queue(pipeline, &self.rules, &layout, row)?;
            at_once.iter().try_for_each(|link| link.queue(pipeline, table, row))?;
            if number % ROWS_BETWEEN_YIELDS == ROWS_BETWEEN_YIELDS - 1 {
                execution.connection.cancel.check()?;
                execution.connection.core.shard.env().yield_if_needed().await;
            }
        }
        if self.calls != RoutineCalls::None && !self.may_load {
            pipeline.output.flush(execution).await?;
        }
        self.triggers.queue_after(execution, pipeline, &self.rules, rows, in_turns).await?;
        if pipeline.events.is_large(execution) {
            boxed(super::events::shrink(execution, pipeline)).await?;
        }
        Ok(())
    }
}

/// Whether rows that have failed together might fail otherwise one by one: an earlier row may break a constraint that is checked
/// later, and its lock may show that another transaction has changed it.
pub(super) fn depends_on_turns(error: &Error) -> bool {
    may_come_from_old_values(error) || error.state() == SqlState::INSUFFICIENT_PRIVILEGE
}

/// Tells the transaction's cursors if a row has left its key.
fn note_move(execution: &mut Execution<'_>, layout: &Layout<'_>, row: &Row) -> Result<()> {
    let to = (!row.new.is_empty()).then(|| layout.row_key(&row.new, 0)).transpose()?;
    if to.as_ref() != Some(&row.key) {
        let core = execution.connection.core.clone();
        let open = execution.connection.open_transaction();
        open.pending.cursors.note_move(open.kv.statement(), &row.key, to, core.shard.scratch().budget());
    }
    Ok(())
}

/// Evaluates a program for the new values. Where rows have lines, an error names the first one that causes it.
async fn of_new_rows(
    execution: &mut Execution<'_>,
    pipeline: &Pipeline,
    program: &RowProgram,
    rows: &[Row],
) -> Result<Batch> {
    let input = |rows| input_of(program, rows, |row: &Row, position| row.new[position].clone());
    let error = match evaluate(execution, program, input(rows), &pipeline.context).await {
        Err(error) if rows.first().is_some_and(|row| row.line > 0) => error,
        evaluated => return evaluated,
    };
    if !program.expressions.iter().any(needs_coordinator) {
        for row in rows {
            let values = Box::pin(evaluate(execution, program, input(std::slice::from_ref(row)), &pipeline.context));
            values.await.map_err(|error| row.located(error))?;
        }
    }
    Err(error)
}

/// Generated columns, policies, NOT NULL and CHECK.
async fn complete_new_rows(
    execution: &mut Execution<'_>,
    pipeline: &Pipeline,
    stage: &Stage,
    rows: &mut [Row],
) -> Result<()> {
    let rules = &*stage.rules;
    if let Some((positions, program)) = &rules.generated {
        let values = of_new_rows(execution, pipeline, program, rows).await?;
        for (position, column) in positions.iter().zip(&values.columns) {
            rows.iter_mut().enumerate().for_each(|(number, row)| row.new[*position] = column.value(number));
        }
    }
    if let Some(policies) = &stage.policies {
        boxed(policies.check_new(execution, stage.event, rows)).await?;
    }
    let table = &*rules.table;
    let null_column = |row: &Row| table.live_columns().find(|(at, column)| column.not_null && row.new[*at].is_null());
    // The checks of the rows before the first NULL come first.
    let complete = rows.iter().take_while(|row| null_column(row).is_none()).count();
    if let Some((names, program)) = &rules.checks {
        let results = of_new_rows(execution, pipeline, program, &rows[..complete]).await?;
        for (number, row) in rows[..complete].iter().enumerate() {
            let failed = results.columns.iter().position(|result| matches!(result.value(number), Value::Bool(false)));
            if let Some(name) = failed.map(|place| &names[place]) {
                if let Some(check) = table.checks.iter().find(|check| check.is_not_null && check.name == *name) {
                    return Err(null_value(
                        execution,
                        rules,
                        row,
                        &table.columns[usize::from(check.columns[0].0)].name,
                    ));
                }
                let message = format!("new row for relation \"{}\" violates check constraint \"{name}\"", table.name);
                return Err(violation(execution, Error::new(SqlState::CHECK_VIOLATION, message), rules, row)
                    .with_constraint(name));
            }
        }
    }
    let Some((row, (_, column))) = rows.get(complete).and_then(|row| Some((row, null_column(row)?))) else {
        return Ok(());
    };
    Err(null_value(execution, rules, row, &column.name))
}

fn null_value(execution: &Execution<'_>, rules: &TableRules, row: &Row, column: &str) -> Error {
    let message =
        format!("null value in column \"{column}\" of relation \"{}\" violates not-null constraint", rules.table.name);
    violation(execution, Error::new(SqlState::NOT_NULL_VIOLATION, message), rules, row).with_column(column)
}

fn violation(execution: &Execution<'_>, error: Error, rules: &TableRules, row: &Row) -> Error {
    row.located(with_failing_row(execution, error, &rules.table, row).with_table(&rules.schema, &rules.table.name))
}

/// Adds a new row to an error as its detail, with the columns that the role may read.
pub fn with_failing_row(execution: &Execution<'_>, error: Error, table: &Table, row: &Row) -> Error {
    let shows_all = execution.connection.may_show_values(table.id);
    let shown = table.live_columns().filter(|(_, it)| shows_all || execution.connection.may_show_column(table, it.id));
    let (names, values): (Vec<&str>, Vec<String>) =
        shown.map(|(position, it)| (&*it.name, show_value(&row.new[position], it.data_type))).unzip();
    match (shows_all, values.join(", ")) {
        (true, values) => error.with_detail(format!("Failing row contains ({values}).")),
        (false, _) if names.is_empty() => error,
        (false, values) => error.with_detail(format!("Failing row contains ({}) = ({values}).", names.join(", "))),
    }
}

pub(super) async fn add_index_values(
    execution: &mut Execution<'_>,
    pipeline: &Pipeline,
    program: &RowProgram,
    event: TriggerEvent,
    rows: &mut [Row],
) -> Result<()> {
    let of_row = |values: &Batch, number| values.columns.iter().map(|column| column.value(number)).collect::<Vec<_>>();
    if event != TriggerEvent::Delete {
        let values = of_new_rows(execution, pipeline, program, rows).await?;
        rows.iter_mut().enumerate().for_each(|(number, row)| row.new.extend(of_row(&values, number)));
    }
    if event != TriggerEvent::Insert {
        let input = input_of(program, rows, |row, position| row.old[position].clone());
        // As in PostgreSQL, removing an index entry needs no EXECUTE.
        let values = evaluate_unchecked(execution, program, input, &pipeline.context).await?;
        rows.iter_mut().enumerate().for_each(|(number, row)| row.old.extend(of_row(&values, number)));
    }
    Ok(())
}

/// Reads the old rows again, and drops those that this transaction has changed meanwhile.
async fn without_outdated(
    execution: &mut Execution<'_>,
    pipeline: &mut Pipeline,
    stage: &Stage,
    mut rows: Vec<Row>,
    origin: Origin,
) -> Result<Vec<Row>> {
    let (catalog, table) = (execution.connection.catalog(), &*stage.rules.table);
    let view = ReadView { snapshot: origin.snapshot, ..pipeline.output.view_with_writes(execution).await? };
    let keys = rows.iter().map(|row| row.key.clone()).collect();
    let (stored, _held) = super::lookup::values_of(execution, keys, view.of_table(table)).await?;
    let layout = layout(&catalog, table)?;
    let mut current = BTreeMap::new();
    for (key, bytes) in stored {
        current.insert(key, layout.encode(&decode(&stage.rules, &bytes)?));
    }
    rows.retain(|row| current.get(&row.key).is_some_and(|current| *current == layout.encode(&row.old)));
    Ok(rows)
}

/// Fails with 27000 for such a row. Writing over it would lose that change and leave its index entries behind.
async fn require_current(
    execution: &mut Execution<'_>,
    pipeline: &mut Pipeline,
    stage: &Stage,
    rows: Vec<Row>,
    origin: Origin,
) -> Result<Vec<Row>> {
    let count = rows.len();
    let rows = without_outdated(execution, pipeline, stage, rows, origin).await?;
    if rows.len() == count {
        return Ok(rows);
    }
    let verb = if stage.event == TriggerEvent::Delete { "deleted" } else { "updated" };
    let message = format!("tuple to be {verb} was already modified by an operation triggered by the current command");
    Err(Error::new(SqlState::TRIGGERED_DATA_CHANGE_VIOLATION, message)
        .with_hint("Consider using an AFTER trigger instead of a BEFORE trigger to propagate changes to other rows."))
}

/// The values of a stored row.
pub fn decode(rules: &TableRules, stored: &[u8]) -> Result<Vec<Value>> {
    let live = rules.table.live_columns().map(|(_, column)| Ok((column.data_type, column.missing_value()?)));
    let wanted = live.collect::<Result<Vec<_>>>()?;
    let mut columns: Vec<Column> = wanted.iter().map(|(data_type, _)| Column::new(*data_type)).collect();
    row::decode_columns(stored, &rules.live, &wanted, &mut columns)?;
    Ok(by_position(&rules.table, &rules.live, columns.iter().map(|column| column.value(0))))
}

/// A row with values at some stored positions, and NULL elsewhere.
pub fn by_position(table: &Table, positions: &[usize], values: impl IntoIterator<Item = Value>) -> Vec<Value> {
    let mut row = vec![Value::Null; table.columns.len()];
    positions.iter().zip(values).for_each(|(position, value)| row[*position] = value);
    row
}

/// The values of a row at some stored positions.
pub fn at_positions(values: &[Value], positions: &[usize]) -> Vec<Value> {
    positions.iter().map(|position| values[*position].clone()).collect()
}
