//! From the rows of a statement to the mutations of a multi-leader table.
//!
//! Replicas merge whatever reaches them, so every check happens here or at the origin. Rows are given as one value per position
//! in `Table::columns`; in a row that was read, the hidden columns have their values.

use super::modify::Layout;
use crate::{
    base::{
        convert::out_of_range,
        merge::{Cell, Change, Mutation, VersionVector},
        modes::{Conflict, CrdtKind},
        sqlstate::SqlState,
        types::TypeKind,
        value::Value,
        write::{Write, WriteKind},
    },
    catalog::{Column, HiddenColumn, RowRules, Table},
    error::{Error, Result},
};
use std::{collections::BTreeSet, sync::Arc};

/// Makes the mutations of one table.
pub struct Mutator<'a> {
    table: &'a Table,
    layout: Layout<'a>,
    rules: Option<Arc<dyn RowRules>>,
    shows_rows: bool,
}

impl<'a> Mutator<'a> {
    /// `layout` is that of `table`.
    pub fn new(table: &'a Table, layout: Layout<'a>) -> Mutator<'a> {
        Mutator { table, layout, rules: None, shows_rows: false }
    }

    /// For a table with CHECK constraints or generated columns. `shows_rows` says whether a violation may show its row.
    pub fn with_rules(self, rules: Arc<dyn RowRules>, shows_rows: bool) -> Mutator<'a> {
        Mutator { rules: Some(rules), shows_rows, ..self }
    }

    /// The mutation that adds a row, whose generated columns it sets. In a vector table it replaces no sibling.
    pub fn insert(&self, values: &mut [Value]) -> Result<Mutation> {
        let (key, row) = self.checked(values)?;
        let change = match self.table.conflict().unwrap_or_default() {
            Conflict::Lww => Change::Put(row),
            Conflict::Vector => Change::PutVersion { row, context: VersionVector::default() },
            Conflict::Crdt => {
                let cells = self.table.columns.iter().zip(&*values).map(|(column, value)| {
                    match column.dropped || column.generated.is_some() {
                        true => Ok(Cell::keep(&Value::Null)),
                        false => self.cell(column, value),
                    }
                });
                Change::Update { version: self.table.version, cells: cells.collect::<Result<_>>()? }
            }
        };
        Ok(Mutation { key, change })
    }

    /// The mutation that assigns values to a row that was read, and the row as it should then be. For a CRDT column the value is
    /// an operand: a number or an array to add, or a text to remove. A set may have several.
    pub fn update(&self, old: &[Value], assigned: &[(usize, Value)]) -> Result<(Mutation, Vec<Value>)> {
        let columns = &self.table.columns;
        let visible = |(column, value): (&Column, &Value)| if column.dropped { Value::Null } else { value.clone() };
        let mut new: Vec<Value> = columns.iter().zip(old).map(visible).collect();
        let mut cells: Vec<Cell> = match self.table.conflict() {
            Some(Conflict::Crdt) => columns.iter().zip(&new).map(|(column, value)| untouched(column, value)).collect(),
            _ => Vec::new(),
        };
        for (position, value) in assigned.iter().filter(|(position, _)| !columns[*position].dropped) {
            let Some(cell) = cells.get_mut(*position) else {
                new[*position] = value.clone();
                continue;
            };
            match (&mut *cell, self.cell(&columns[*position], value)?) {
                (Cell::Elements { remove, add }, Cell::Elements { remove: removed, add: added }) => {
                    remove.extend(removed);
                    add.extend(added);
                }
                (cell, assigned) => *cell = assigned,
            }
            new[*position] = applied(cell, &old[*position])?.unwrap_or_else(|| value.clone());
        }
        let (key, row) = self.checked(&mut new)?;
        let change = match self.table.conflict().unwrap_or_default() {
            Conflict::Lww => Change::Put(row),
            Conflict::Vector => Change::PutVersion { row, context: self.replaced(&key, old, assigned)? },
            Conflict::Crdt => Change::Update { version: self.table.version, cells },
        };
        Ok((Mutation { key, change }, new))
    }

    /// The mutation that removes a row that was read.
    pub fn delete(&self, key: &[u8], old: &[Value]) -> Result<Mutation> {
        let change = match self.table.conflict().unwrap_or_default() {
            Conflict::Lww => Change::Delete,
            Conflict::Vector => Change::DeleteVersions(context_of(self.hidden(old, HiddenColumn::Context), key)?),
            Conflict::Crdt => Change::Clear,
        };
        Ok(Mutation { key: key.to_vec(), change })
    }

    /// The stored form of a row of a CRDT table, with its sets as a merge leaves them.
    pub fn merged_row(&self, values: &[Value]) -> Result<Vec<u8>> {
        let nothing = Cell::Elements { remove: Vec::new(), add: Vec::new() };
        let merged = |(column, value): (&Column, &Value)| match column.crdt {
            _ if column.dropped => Ok(Value::Null),
            Some(_) => Ok(applied(&nothing, value)?.unwrap_or_else(|| value.clone())),
            None => Ok(value.clone()),
        };
        let mut values = self.table.columns.iter().zip(values).map(merged).collect::<Result<Vec<_>>>()?;
        self.checked(&mut values).map(|(_, row)| row)
    }

    /// Sets the generated columns. Gives the user key and the stored form of a row that meets the constraints, and the limits of rows
    /// and index entries.
    fn checked(&self, values: &mut [Value]) -> Result<(Vec<u8>, Vec<u8>)> {
        if let Some(rules) = &self.rules {
            rules.generate(values)?;
        }
        let Some(Write { key, kind: WriteKind::Insert(row) }) = self.layout.insert(values, 0)?.into_iter().next()
        else {
            return Err(Error::internal("an insertion does not begin with its row"));
        };
        if let Some(rules) = &self.rules {
            rules.check_new(values).map_err(|error| if self.shows_rows { error } else { error.without_detail() })?;
        }
        Ok((key, row))
    }

    fn hidden<'v>(&self, values: &'v [Value], wanted: HiddenColumn) -> Option<&'v Value> {
        self.table.hidden_columns().find(|(_, hidden)| *hidden == wanted).and_then(|(position, _)| values.get(position))
    }

    /// The siblings that an UPDATE replaces: those of its `_context`, or else the only one that it has read.
    fn replaced(&self, key: &[u8], old: &[Value], assigned: &[(usize, Value)]) -> Result<VersionVector> {
        let is_context = |position: usize| self.table.columns[position].hidden == Some(HiddenColumn::Context);
        if let Some((_, given)) = assigned.iter().find(|(position, _)| is_context(*position)) {
            return context_of(Some(given), key);
        }
        if let Some(Value::Int4(siblings @ 2..)) = self.hidden(old, HiddenColumn::Siblings) {
            let message = format!("a row of table \"{}\" has {siblings} siblings", self.table.name);
            return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint(
                "Read its _versions and _context, then UPDATE it with the merged values and that _context.",
            ));
        }
        context_of(self.hidden(old, HiddenColumn::Context), key)
    }

    /// What a value that is inserted or assigned does to a column of a CRDT table.
    fn cell(&self, column: &Column, value: &Value) -> Result<Cell> {
        let Some(kind) = column.crdt else { return Ok(Cell::set(value)) };
        let refused = |state: SqlState, what: &str, hint: &str| {
            let message = format!("cannot {what} {} column \"{}\"", kind.name(), column.name);
            Error::new(state, message).with_hint(hint).with_column(&column.name)
        };
        let null = |state| refused(state, "add NULL to", "Use COALESCE, or leave such rows out.");
        match (kind, value) {
            (CrdtKind::GCounter, Value::Int8(..0)) => {
                Err(refused(SqlState::INVALID_PARAMETER_VALUE, "lower", "A pncounter column can be lowered."))
            }
            (_, Value::Int8(amount)) => Ok(Cell::Count(*amount)),
            (CrdtKind::GCounter | CrdtKind::PnCounter, _) => Err(null(SqlState::NOT_NULL_VIOLATION)),
            (_, Value::Array(array)) => {
                let add = array.values.iter().map(element).collect::<Option<_>>();
                let add = add.ok_or_else(|| null(SqlState::NULL_VALUE_NOT_ALLOWED))?;
                Ok(Cell::Elements { remove: Vec::new(), add })
            }
            (_, removed) => Ok(Cell::Elements { remove: element(removed).into_iter().collect(), add: Vec::new() }),
        }
    }
}

fn element(value: &Value) -> Option<String> {
    if let Value::Text(text) = value { Some(text.to_string()) } else { None }
}

/// The cell of a column that an UPDATE does not assign.
fn untouched(column: &Column, value: &Value) -> Cell {
    match column.crdt.filter(|_| !column.dropped) {
        None if column.generated.is_some() => Cell::keep(&Value::Null),
        None => Cell::keep(value),
        Some(kind) if kind.is_counter() => Cell::Count(0),
        Some(_) => Cell::Elements { remove: Vec::new(), add: Vec::new() },
    }
}

/// The value of a counter or set after a cell was applied to `old`; `None` for an ordinary column.
fn applied(cell: &Cell, old: &Value) -> Result<Option<Value>> {
    Ok(match (cell, old) {
        (Cell::Count(amount), Value::Int8(count)) => {
            Some(Value::Int8(count.checked_add(*amount).ok_or_else(|| out_of_range(TypeKind::Int8))?))
        }
        (Cell::Elements { remove, add }, Value::Array(array)) => {
            let kept = array.values.iter().filter_map(element).filter(|element| !remove.contains(element));
            let elements: BTreeSet<String> = kept.chain(add.iter().cloned()).collect();
            Some(Value::array(elements.into_iter().map(Value::text).collect()))
        }
        _ => None,
    })
}

fn context_of(value: Option<&Value>, key: &[u8]) -> Result<VersionVector> {
    match value {
        Some(Value::Text(text)) => VersionVector::from_context(text, key),
        _ => Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, "_context cannot be NULL")
            .with_hint("Pass the _context that was read with the row.")),
    }
}
