//! Checks that a call stays on this core, and makes its SQL statement. All values are parameters.

use super::{
    LocalScan,
    reach::Change,
    shape::{Columns, Shape},
};
use crate::{
    base::{sqlstate::SqlState, value::Value},
    catalog::TriggerEvent::{self, Delete, Insert, Update},
    error::{Error, Result},
};

/// A call on one row, or a scan.
#[derive(Clone, Copy)]
pub enum Request<'a> {
    Row(&'a [Value], Action<'a>),
    Scan(LocalScan<'a>),
}

/// What a call does with its row.
#[derive(Clone, Copy)]
pub enum Action<'a> {
    Get,
    Lock,
    Put(Columns<'a>),
    Insert(Columns<'a>),
    InsertIfAbsent(Columns<'a>),
    Update { expected: Columns<'a>, columns: Columns<'a> },
    Delete { expected: Columns<'a> },
}

/// A text with the type OIDs and the values of its parameters.
#[derive(Default)]
pub struct Statement {
    pub text: String,
    pub types: Vec<u32>,
    pub values: Vec<Value>,
}

impl Statement {
    /// One without parameters.
    pub fn plain(text: &str) -> Statement {
        Statement { text: text.into(), ..Statement::default() }
    }

    /// The statement of a call, unless the call is refused.
    pub fn of(shape: &Shape, request: Request<'_>) -> Result<Statement> {
        let mut statement = Statement::default();
        statement.text = match request {
            Request::Scan(scan) => scan.text(shape, &mut statement)?,
            Request::Row(key, action) => {
                let key = shape.stored_key(key)?;
                shape.check_leads(shape.locate_stored(&key, &mut Vec::new())?)?;
                statement.on_row(shape, &key, action)?
            }
        };
        Ok(statement)
    }

    fn on_row(&mut self, shape: &Shape, key: &[Value], action: Action<'_>) -> Result<String> {
        let table = &shape.sql_name;
        Ok(match action {
            Action::Get => format!("SELECT * FROM {table} WHERE {}", self.filter(shape, key, &[])?),
            Action::Lock => self.on_row(shape, key, Action::Get)? + " FOR UPDATE",
            Action::Insert(columns) => self.insert(shape, key, admit(shape, &[Insert], columns)?),
            Action::InsertIfAbsent(columns) | Action::Put(columns @ []) => {
                let insert = self.on_row(shape, key, Action::Insert(columns))?;
                format!("{insert} ON CONFLICT ({}) DO NOTHING", shape.names(&shape.key))
            }
            Action::Put(columns) => {
                let assigned = admit(shape, &[Insert, Update], columns)?;
                let names = assigned.iter().map(|(position, _)| shape.names(&[*position]));
                let set = Vec::from_iter(names.map(|name| format!("{name} = excluded.{name}"))).join(", ");
                let insert = self.insert(shape, key, assigned);
                format!("{insert} ON CONFLICT ({}) DO UPDATE SET {set}", shape.names(&shape.key))
            }
            Action::Update { columns: [], .. } => {
                return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, "the update sets no column")
                    .with_hint("Give at least one column."));
            }
            Action::Update { expected, columns } => {
                let assigned = admit(shape, &[Update], columns)?.into_iter();
                let set = Vec::from_iter(assigned.map(|(position, value)| self.equation(shape, position, value)));
                format!("UPDATE {table} SET {} WHERE {}", set.join(", "), self.filter(shape, key, expected)?)
            }
            Action::Delete { expected } => {
                admit(shape, &[Delete], &[])?;
                format!("DELETE FROM {table} WHERE {}", self.filter(shape, key, expected)?)
            }
        })
    }

    fn insert(&mut self, shape: &Shape, key: &[Value], assigned: Vec<(usize, Value)>) -> String {
        let all = shape.key.iter().copied().zip(key.iter().cloned()).chain(assigned);
        let (positions, values): (Vec<usize>, Vec<String>) =
            all.map(|(position, value)| (position, self.parameter(shape, position, value))).unzip();
        // The alias is for a table whose name is `excluded`.
        format!("INSERT INTO {} AS t ({}) VALUES ({})", shape.sql_name, shape.names(&positions), values.join(", "))
    }

    /// The condition for converted leading values of the primary key, and for the expected values of any columns.
    pub fn filter(&mut self, shape: &Shape, key: &[Value], expected: Columns<'_>) -> Result<String> {
        let of_key = shape.key.iter().zip(key).map(|(position, value)| self.equation(shape, *position, value.clone()));
        let mut parts = Vec::from_iter(of_key);
        for (name, value) in expected {
            let position = shape.position(name)?;
            parts.push(match shape.compared(position, value)? {
                // IS NULL would also match a composite value whose fields are all NULL.
                Value::Null => format!("pg_catalog.num_nulls({}) = 1", shape.names(&[position])),
                value => self.equation(shape, position, value),
            });
        }
        Ok(if parts.is_empty() { "true".into() } else { parts.join(" AND ") })
    }

    fn equation(&mut self, shape: &Shape, position: usize, value: Value) -> String {
        format!("{} = {}", shape.names(&[position]), self.parameter(shape, position, value))
    }

    /// Adds a parameter of a column's type, and returns its placeholder.
    pub fn parameter(&mut self, shape: &Shape, position: usize, value: Value) -> String {
        self.types.push(shape.table.columns[position].data_type.oid());
        self.values.push(value);
        format!("${}", self.values.len())
    }
}

/// The converted values of a write, unless the write may need another core.
fn admit(shape: &Shape, events: &[TriggerEvent], columns: Columns<'_>) -> Result<Vec<(usize, Value)>> {
    let assigned = shape.assignments(columns)?;
    for &event in events {
        let columns = assigned.iter().map(|(position, value)| (*position, value.is_null())).collect();
        shape.reach.check(shape, Change { event, columns })?;
    }
    Ok(assigned)
}
