//! The SQL of the calls on rows.
//!
//! Invariant: a statement's text has only quoted names from the catalog. All that a caller gives is a parameter.

use super::SIBLING_COLUMNS;
use crate::{
    base::{modes::Conflict, types::TypeKind, value::Value},
    catalog::{Column, Table},
    coordinator::key_value::namespace::Namespace,
    sql::names::quote,
};

/// A column with a value of its type.
pub(super) type Cell<'a> = (&'a Column, Value);

/// The rows of a page.
pub(super) struct KeyRange<'a> {
    pub prefix: Vec<Cell<'a>>,
    pub from: Option<Cell<'a>>,
    pub to: Option<Cell<'a>>,
    /// The key columns after the prefix, of the last row of the page before.
    pub after: Vec<Cell<'a>>,
    pub limit: usize,
    pub offset: usize,
}

/// What an INSERT does if its key exists.
#[derive(Clone, Copy)]
pub(super) enum OnConflict {
    Fail,
    Update,
}

/// A statement with the types and values of its parameters.
#[derive(Default)]
pub(super) struct Statement {
    pub text: String,
    pub oids: Vec<u32>,
    pub values: Vec<Value>,
    /// How many rows of a query are wanted; `None` for a write.
    pub rows_max: Option<usize>,
}

impl Statement {
    pub fn plain(text: &str) -> Statement {
        Statement { text: text.into(), ..Statement::default() }
    }

    fn push(&mut self, oid: u32, value: Value) -> String {
        self.oids.push(oid);
        self.values.push(value);
        format!("${}", self.values.len())
    }

    fn parameter(&mut self, (column, value): &Cell<'_>) -> String {
        self.push(column.data_type.oid(), value.clone())
    }

    fn count(&mut self, count: usize) -> String {
        // The plan adds the limit to the offset.
        self.push(TypeKind::Int8.oid(), Value::Int8(count.min(usize::MAX >> 2) as i64))
    }

    fn compare(&mut self, cell: &Cell<'_>, operator: &str) -> String {
        format!("{} {operator} {}", quote(&cell.0.name), self.parameter(cell))
    }

    fn equalities(&mut self, cells: &[Cell<'_>]) -> Vec<String> {
        cells.iter().map(|cell| self.compare(cell, "=")).collect()
    }
}

/// The statements on one table.
#[derive(Clone, Copy)]
pub(super) struct Statements<'a>(pub &'a Namespace);

impl Statements<'_> {
    pub fn select(self, key: &[Cell<'_>]) -> Statement {
        let mut statement = Statement::default();
        let condition = statement.equalities(key).join(" AND ");
        let text = format!("SELECT {} FROM {} WHERE {condition}", self.output(), self.0.qualified_name());
        Statement { text, rows_max: Some(1), ..statement }
    }

    pub fn update(self, key: &[Cell<'_>], columns: &[Cell<'_>]) -> Statement {
        let (mut statement, table) = (Statement::default(), self.0.qualified_name());
        let (assignments, condition) =
            (statement.equalities(columns).join(", "), statement.equalities(key).join(" AND "));
        let text = format!("UPDATE {table} SET {assignments} WHERE {condition} RETURNING {}", self.output());
        Statement { text, ..statement }
    }

    pub fn insert(self, key: &[Cell<'_>], columns: &[Cell<'_>], on_conflict: OnConflict) -> Statement {
        let mut statement = Statement::default();
        let stored = || key.iter().chain(columns).filter(|(column, _)| column.hidden.is_none());
        let row = match joined(stored().map(|cell| statement.parameter(cell))) {
            values if values.is_empty() => "DEFAULT VALUES".to_owned(),
            values => format!("({}) VALUES ({values})", names(stored().map(|cell| cell.0))),
        };
        let assignments = columns.iter().map(|cell| match cell.0.hidden {
            Some(_) => statement.compare(cell, "="),
            None => format!("{0} = excluded.{0}", quote(&cell.0.name)),
        });
        let clause = match on_conflict {
            OnConflict::Fail => String::new(),
            OnConflict::Update if columns.is_empty() => format!(" ON CONFLICT ({}) DO NOTHING", self.key_names()),
            OnConflict::Update => format!(" ON CONFLICT ({}) DO UPDATE SET {}", self.key_names(), joined(assignments)),
        };
        // With an alias, because the table may be named `excluded`.
        let text = format!("INSERT INTO {} AS t {row}{clause} RETURNING {}", self.0.qualified_name(), self.output());
        Statement { text, ..statement }
    }

    pub fn delete(self, key: &[Cell<'_>]) -> Statement {
        let mut statement = Statement::default();
        let condition = statement.equalities(key).join(" AND ");
        let text = format!("DELETE FROM {} WHERE {condition} RETURNING {}", self.0.qualified_name(), self.key_names());
        Statement { text, ..statement }
    }

    /// It asks for one row more than the page has, which tells whether another page follows.
    pub fn list(self, range: &KeyRange<'_>) -> Statement {
        let mut statement = Statement::default();
        let mut conditions = statement.equalities(&range.prefix);
        if !range.after.is_empty() {
            let values = joined(range.after.iter().map(|cell| statement.parameter(cell)));
            conditions.push(format!("({}) > ({values})", names(range.after.iter().map(|cell| cell.0))));
        }
        conditions.extend(range.from.iter().map(|cell| statement.compare(cell, ">=")));
        conditions.extend(range.to.iter().map(|cell| statement.compare(cell, "<=")));
        let filter = if conditions.is_empty() { String::new() } else { format!(" WHERE {}", conditions.join(" AND ")) };
        let (limit, offset) = (statement.count(range.limit + 1), statement.count(range.offset));
        let (output, table, order) = (self.output(), self.0.qualified_name(), self.key_names());
        let text = format!("SELECT {output} FROM {table}{filter} ORDER BY {order} LIMIT {limit} OFFSET {offset}");
        Statement { text, rows_max: Some(range.limit), ..statement }
    }

    fn output(self) -> String {
        if has_siblings(&self.0.table) { format!("*, {}", SIBLING_COLUMNS.join(", ")) } else { "*".into() }
    }

    fn key_names(self) -> String {
        names(key_columns(&self.0.table))
    }
}

pub(super) fn key_columns(table: &Table) -> impl Iterator<Item = &Column> {
    table.key_positions().map(move |position| &table.columns[position])
}

pub(super) fn has_siblings(table: &Table) -> bool {
    table.conflict() == Some(Conflict::Vector)
}

fn names<'a>(columns: impl Iterator<Item = &'a Column>) -> String {
    joined(columns.map(|column| quote(&column.name)))
}

fn joined(parts: impl Iterator<Item = String>) -> String {
    Vec::from_iter(parts).join(", ")
}
