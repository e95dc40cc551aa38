//! The part of a write program that runs at the row's tablet: from a stored row and some arguments to writes.
//!
//! Its expressions name the row's stored positions, and behind those the arguments. They are immutable and contain no constant, so
//! they need nothing of the session, and statements that differ only in their values have the same change.

use super::{
    integers,
    scalar::{Scope, in_one_slice, is_leaf},
};
use crate::{
    base::{
        row::{self, RowReader},
        types::DataType,
        value::Value,
        write::{Write, WriteKind},
    },
    catalog::{Index, Keyspace, Table},
    sql::{
        expr::{Context, Expr},
        modify::Layout,
        plan::expressions::add_columns,
    },
};
use std::{
    collections::BTreeSet,
    sync::{Arc, LazyLock, OnceLock},
};

/// Longer rows and results take the general plan, which accounts for their memory and yields.
pub(crate) const VALUE_BYTES_MAX: usize = 64 << 10;

/// The most rows that a change by a prefix of the key reads.
pub const PREFIX_ROWS_MAX: usize = 64;

/// A longer row is changed in a fiber, whatever the expressions are.
const BRIEF_ROW_BYTES_MAX: usize = 4 << 10;

static NO_SESSION: LazyLock<Context> = LazyLock::new(Context::default);

/// What happens to an existing row.
#[derive(Debug)]
pub enum Action {
    /// Stored positions, none of them in the primary key, and their new values.
    Update {
        positions: Vec<usize>,
        values: Vec<Expr>,
    },
    Delete,
    /// ON CONFLICT DO NOTHING.
    Keep,
    /// FOR UPDATE.
    Lock,
}

/// A change without its table.
#[derive(Debug)]
pub struct Code {
    /// The first arguments are a row, which is inserted if there is none.
    pub inserts: bool,
    /// What an existing row must meet.
    pub filter: Option<Expr>,
    pub action: Action,
    pub results: Results,
    /// It stands for the write pipeline, which locks a row only after it has found that it will change it.
    pub looks_first: bool,
}

/// What is computed from a changed row.
#[derive(Debug)]
pub struct Results {
    /// CHECK constraints.
    pub checks: Vec<Expr>,
    /// Empty without RETURNING.
    pub returning: Vec<Expr>,
}

impl Results {
    fn check(&self, scope: Scope<'_>) -> Option<()> {
        self.checks.iter().try_for_each(|check| (!scope.is(check, false)?).then_some(()))
    }

    /// The values of RETURNING; `None` if a constraint is violated.
    #[inline]
    pub fn of(&self, scope: Scope<'_>) -> Option<Vec<Value>> {
        if self.checks.is_empty() && self.returning.is_empty() { Some(Vec::new()) } else { self.evaluate(scope) }
    }

    fn evaluate(&self, scope: Scope<'_>) -> Option<Vec<Value>> {
        self.check(scope)?;
        scope.values(&self.returning).filter(|values| is_short(values))
    }
}

/// Whether a program may hold these values.
pub fn is_short(values: &[Value]) -> bool {
    values.iter().map(Value::heap_bytes).sum::<usize>() <= VALUE_BYTES_MAX
}

/// What a change has done with a row.
#[derive(Debug)]
pub enum Applied {
    /// It has made writes. These are the values of RETURNING.
    Changed(Vec<Value>),
    /// The row is missing, or is to stay as it is.
    Unchanged,
    /// Nothing: the general plan must run.
    GaveUp,
}

/// UPDATE, DELETE or INSERT … ON CONFLICT of one row.
#[derive(Debug)]
pub struct CompiledChange {
    pub table: Arc<Table>,
    pub code: Code,
    /// Names it to other nodes. Computed when it is first sent.
    pub id: OnceLock<[u8; 16]>,
    /// The columns that the expressions read, ascending.
    reads: Vec<(usize, DataType)>,
    /// The assigned and the dropped positions, ascending.
    replaced: Vec<usize>,
    /// Changing an existing row may change index entries.
    changes_entries: bool,
    /// For an existing row it only copies values and computes with integers, which cannot take long.
    is_brief: bool,
    /// Some of its writes may belong to other tablets than the row's.
    pub may_spread: bool,
}

impl CompiledChange {
    /// The table must have no index with stored SQL.
    pub fn new(table: Arc<Table>, code: Code) -> CompiledChange {
        let (assigned, values): (&[usize], &[Expr]) = match &code.action {
            Action::Update { positions, values } => (positions, values),
            Action::Delete | Action::Keep | Action::Lock => (&[], &[]),
        };
        let mut read = BTreeSet::new();
        let expressions = values.iter().chain(&code.filter).chain(&code.results.checks).chain(&code.results.returning);
        let is_simple = expressions.clone().all(|it| is_leaf(it) || integers::kind_of(it).is_some());
        expressions.for_each(|expression| add_columns(expression, &mut read));
        let reads = read.into_iter().filter_map(|at| Some((at, table.columns.get(at)?.data_type))).collect();
        let replaced =
            (0..table.columns.len()).filter(|at| table.columns[*at].dropped || assigned.contains(at)).collect();
        let is_changed = |index: &Index| {
            let mut columns = index.columns.iter().map(|part| &part.column).chain(&index.include);
            matches!(code.action, Action::Delete) || columns.any(|column| assigned.contains(&usize::from(column.0)))
        };
        let changes_entries = table.indexes.iter().any(is_changed);
        let may_spread = table.indexes.iter().any(|index| index.is_global() && (code.inserts || is_changed(index)));
        let is_brief = is_simple && !changes_entries;
        CompiledChange { table, code, id: OnceLock::new(), reads, replaced, changes_entries, is_brief, may_spread }
    }

    /// Applies it to the row at a user key. `writes` is empty, and stays so unless the row is changed.
    pub fn apply(
        &self,
        (key, row): (&[u8], Option<&[u8]>),
        arguments: &[Value],
        keyspace: &Keyspace,
        writes: &mut Vec<Write>,
    ) -> Applied {
        let scope = Scope { row: &[], arguments, context: &NO_SESSION };
        let applied = match row {
            Some(row) if row.len() > VALUE_BYTES_MAX => None,
            Some(row) if self.is_brief && row.len() <= BRIEF_ROW_BYTES_MAX => {
                self.change((key, row), scope, keyspace, writes)
            }
            Some(row) => in_one_slice(|| self.change((key, row), scope, keyspace, writes)),
            None if self.code.inserts => in_one_slice(|| {
                let scope = self.proposed(scope)?;
                writes.extend(Layout::new(&self.table, keyspace).insert(scope.row, 0).ok()?);
                self.code.results.of(scope).map(Applied::Changed)
            }),
            None => Some(Applied::Unchanged),
        };
        applied.unwrap_or_else(|| {
            writes.clear();
            Applied::GaveUp
        })
    }

    /// The row that is to be inserted, unless it violates NOT NULL.
    fn proposed<'a>(&self, scope: Scope<'a>) -> Option<Scope<'a>> {
        let row = scope.arguments.get(..self.table.columns.len())?;
        let lacks_value = self.table.live_columns().any(|(at, column)| column.not_null && row[at].is_null());
        (!lacks_value).then_some(Scope { row, ..scope })
    }

    fn change(
        &self,
        (key, row): (&[u8], &[u8]),
        scope: Scope<'_>,
        keyspace: &Keyspace,
        writes: &mut Vec<Write>,
    ) -> Option<Applied> {
        let (table, code) = (&*self.table, &self.code);
        if code.inserts {
            code.results.check(self.proposed(scope)?)?;
        }
        let mut values = Vec::with_capacity(table.columns.len());
        values.resize_with(table.columns.len(), || Value::Null);
        let is_whole = self.changes_entries || row::read_columns(row, &self.reads, &mut values).is_none();
        if is_whole {
            self.read_whole(row, &mut values)?;
        }
        let old = Scope { row: &values, ..scope };
        if !code.filter.as_ref().map_or(Some(true), |filter| old.is(filter, true))? {
            return Some(Applied::Unchanged);
        }
        match &code.action {
            Action::Keep => return Some(Applied::Unchanged),
            Action::Lock => writes.push(Write { key: key.to_vec(), kind: WriteKind::Lock }),
            Action::Delete if is_whole => writes.extend(Layout::new(table, keyspace).delete(key, &values).ok()?),
            Action::Delete => writes.push(Write { key: key.to_vec(), kind: WriteKind::Delete }),
            Action::Update { positions, values: expressions } => {
                let assigned = old.values(expressions).filter(|assigned| is_short(assigned))?;
                let before = is_whole.then(|| values.clone());
                for (&position, value) in positions.iter().zip(assigned) {
                    if table.columns.get(position)?.not_null && value.is_null() {
                        return None;
                    }
                    values[position] = value;
                }
                if let Some(before) = before {
                    let layout = Layout::new(table, keyspace);
                    writes.extend(layout.key_change_lock(key, &before, &values));
                    writes.extend(layout.update(key, &before, &values).ok()?);
                } else {
                    let row = row::replace_columns(row, table.version, &self.replaced, &values)?;
                    *writes = vec![Write { key: key.to_vec(), kind: WriteKind::Put(row) }];
                }
            }
        }
        code.results.of(Scope { row: &values, ..scope }).map(Applied::Changed)
    }

    /// Decodes all live columns, also those that were added after the row was written.
    fn read_whole(&self, row: &[u8], values: &mut [Value]) -> Option<()> {
        let (stored, mut wanted) = (RowReader::new(row).ok()?.columns(), Vec::with_capacity(values.len()));
        for (position, column) in self.table.live_columns() {
            if position < stored {
                wanted.push((position, column.data_type));
            } else {
                values[position] = column.missing_value().ok()?;
            }
        }
        row::read_columns(row, &wanted, values.get_mut(..stored)?)
    }
}
