//! Statements of one table put together by the embedded client: names are quoted, values are parameters.
//!
//! Names are taken as they are, capitals and all. What these calls cannot say is for SQL: [`Client::execute`].

use super::{Client, Row};
use crate::{
    base::{sqlstate::SqlState, types::DataType, value::Value},
    error::{Error, Result},
    sql::expr::functions::quote::identifier,
};

/// Columns with a value each.
type Columns<'a> = &'a [(&'a str, Value)];

impl Client {
    /// Makes a table of columns with their types, as `[("id", "INT"), ("name", "STRING")]`; `primary_key` names some of them, or
    /// none.
    pub fn create_table(&mut self, table: &str, columns: &[(&str, &str)], primary_key: &[&str]) -> Result<()> {
        let mut parts = Vec::with_capacity(columns.len() + 1);
        for (name, data_type) in columns {
            let missing = || Error::new(SqlState::UNDEFINED_OBJECT, format!("type \"{data_type}\" does not exist"));
            parts.push(format!("{} {}", identifier(name), DataType::from_name(data_type).ok_or_else(missing)?));
        }
        if !primary_key.is_empty() {
            parts.push(format!("PRIMARY KEY ({})", names(primary_key)));
        }
        self.execute(&format!("CREATE TABLE {} ({})", identifier(table), parts.join(", ")), &[]).map(drop)
    }

    /// Makes an index. The method is `btree`, or `hash` for a global index.
    pub fn create_index(&mut self, index: &str, table: &str, columns: &[&str], method: &str) -> Result<()> {
        let (index, table, method) = (identifier(index), identifier(table), identifier(method));
        self.execute(&format!("CREATE INDEX {index} ON {table} USING {method} ({})", names(columns)), &[]).map(drop)
    }

    /// Adds a row. Columns that are not named get their defaults.
    pub fn insert(&mut self, table: &str, row: Columns<'_>) -> Result<()> {
        let table = identifier(table);
        if row.is_empty() {
            return self.execute(&format!("INSERT INTO {table} DEFAULT VALUES"), &[]).map(drop);
        }
        let (columns, values): (Vec<&str>, Vec<Value>) = row.iter().cloned().unzip();
        let places: Vec<String> = (1..=values.len()).map(|number| format!("${number}")).collect();
        let text = format!("INSERT INTO {table} ({}) VALUES ({})", names(&columns), places.join(", "));
        self.execute(&text, &values).map(drop)
    }

    /// The rows in which all these columns have these values; all rows for `&[]`.
    pub fn select(&mut self, table: &str, filter: Columns<'_>) -> Result<Vec<Row>> {
        let mut values = Vec::new();
        let text = format!("SELECT * FROM {}{}", identifier(table), condition(filter, &mut values));
        self.query(&text, &values)
    }

    /// Gives columns new values in the rows that [`Client::select`] would find; says in how many.
    pub fn update(&mut self, table: &str, set: Columns<'_>, filter: Columns<'_>) -> Result<u64> {
        let mut values = Vec::new();
        let set: Vec<String> = set.iter().map(|(column, value)| equation(column, value, &mut values)).collect();
        let condition = condition(filter, &mut values);
        self.execute(&format!("UPDATE {} SET {}{condition}", identifier(table), set.join(", ")), &values)
    }

    /// Removes the rows that [`Client::select`] would find; says how many.
    pub fn delete(&mut self, table: &str, filter: Columns<'_>) -> Result<u64> {
        let mut values = Vec::new();
        let text = format!("DELETE FROM {}{}", identifier(table), condition(filter, &mut values));
        self.execute(&text, &values)
    }
}

fn names(names: &[&str]) -> String {
    names.iter().map(|name| identifier(name)).collect::<Vec<_>>().join(", ")
}

/// `column = $1`, with the value behind those that have a place already.
fn equation(column: &str, value: &Value, values: &mut Vec<Value>) -> String {
    values.push(value.clone());
    format!("{} = ${}", identifier(column), values.len())
}

/// What follows the table's name.
fn condition(filter: Columns<'_>, values: &mut Vec<Value>) -> String {
    let parts = filter.iter().map(|(column, value)| match value {
        Value::Null => format!("{} IS NULL", identifier(column)),
        value => equation(column, value, values),
    });
    let parts: Vec<String> = parts.collect();
    if parts.is_empty() { String::new() } else { format!(" WHERE {}", parts.join(" AND ")) }
}
