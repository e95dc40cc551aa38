//! Turns the changes of one table into statements for the target.

use super::{
    pgoutput::{Change, Relation, Value, malformed},
    pipeline::{Expected, Pipeline},
    schema::{self, Table},
};
use crate::{
    Result,
    cli::pg::{Connection, identifier, literal},
};
use std::rc::Rc;

/// A column of the stream.
struct Column {
    /// Quoted.
    name: String,
    type_name: String,
    is_generated: bool,
    /// Part of the key by which rows are found.
    is_key: bool,
    /// The first column of a B-tree index in the target.
    is_indexed: bool,
}

/// How the rows of a published table are written and found in the target.
pub struct Mapping {
    target: Rc<str>,
    columns: Vec<Column>,
    /// Selects a partition's rows, if its key is not that of the whole table.
    bound: Option<String>,
}

#[derive(Default)]
struct Parameters<'a>(Vec<Option<&'a [u8]>>);

impl<'a> Parameters<'a> {
    /// Returns the placeholder.
    fn add(&mut self, value: &'a Value) -> Result<String> {
        self.0.push(match value {
            Value::Null => None,
            Value::Text(text) => Some(text),
            Value::Unchanged => return Err(malformed()),
        });
        Ok(format!("${}", self.0.len()))
    }
}

impl Mapping {
    /// Fails if the stream has other columns than the copy had.
    pub fn new(relation: &Relation, table: &Table, target: &mut Connection) -> Result<Mapping> {
        let changed = |column: &str| schema::changed(&format!("column {column} of table {}", table.name));
        let is_sent = |name: &str| relation.columns.iter().any(|it| it.name == name);
        if let Some(missing) = table.columns.iter().find(|it| !it.is_generated && !is_sent(&it.name)) {
            return Err(changed(&missing.name));
        }
        let oid = format!("{}::regclass", literal(&table.target));
        let found: Vec<[String; 4]> = target.texts(&format!(
            "SELECT attname, format_type(atttypid, atttypmod), \
             attnum IN (SELECT unnest(conkey) FROM pg_constraint WHERE conrelid = {oid} AND contype = 'p' AND NOT condeferrable), \
             attnum IN (SELECT indkey[0] FROM pg_index WHERE indrelid = {oid} AND pg_get_indexdef(indexrelid) ~ ' USING btree ') \
             FROM pg_attribute WHERE attrelid = {oid} AND attnum > 0 AND NOT attisdropped"
        ))?;
        let primary =
            Vec::from_iter(found.iter().filter(|[_, _, is_primary, _]| is_primary == "t").map(|[name, ..]| name));
        let identifies = |name: &&String| relation.columns.iter().any(|it| it.name == **name && it.is_key);
        let uses_primary = !primary.is_empty() && primary.iter().all(identifies);
        let mut columns = Vec::new();
        for sent in &relation.columns {
            let copied = table.columns.iter().find(|it| it.name == sent.name && it.data_type == sent.data_type);
            let both = copied.zip(found.iter().find(|[name, ..]| *name == sent.name));
            let (copied, [name, type_name, is_primary, is_indexed]) = both.ok_or_else(|| changed(&sent.name))?;
            columns.push(Column {
                name: identifier(name),
                type_name: type_name.clone(),
                is_generated: copied.is_generated,
                is_key: if uses_primary { is_primary == "t" } else { sent.is_key && !relation.has_full_identity },
                is_indexed: is_indexed == "t",
            });
        }
        Ok(Mapping {
            target: table.target.as_str().into(),
            columns,
            bound: table.bound.clone().filter(|_| !uses_primary),
        })
    }

    /// Queues the statement for a change.
    pub fn apply(&self, change: &Change, pipeline: &mut Pipeline) -> Result<()> {
        let (target, parameters) = (&self.target, &mut Parameters::default());
        let sql = match change {
            Change::Insert(row) => self.insert(row, parameters)?,
            Change::Delete(row) => format!("DELETE FROM {target} WHERE {}", self.condition(row, parameters)?),
            Change::Update { old, new } => {
                let (old, mut assignments) = (old.as_ref().unwrap_or(new), Vec::new());
                for ((column, value), before) in self.pairs(new)?.zip(old) {
                    // An assignment to the key would take the slower path of a row that moves.
                    let stays = *value == Value::Unchanged || column.is_key && value == before;
                    if !stays && !column.is_generated {
                        assignments.push(format!("{} = {}", column.name, parameters.add(value)?));
                    }
                }
                if assignments.is_empty() {
                    return Ok(());
                }
                format!("UPDATE {target} SET {} WHERE {}", assignments.join(", "), self.condition(old, parameters)?)
            }
        };
        pipeline.push(&sql, &parameters.0, Expected::Row(target.clone()))
    }

    fn pairs<'a>(&self, row: &'a [Value]) -> Result<impl Iterator<Item = (&Column, &'a Value)>> {
        if row.len() == self.columns.len() { Ok(self.columns.iter().zip(row)) } else { Err(malformed()) }
    }

    fn insert<'a>(&self, row: &'a [Value], parameters: &mut Parameters<'a>) -> Result<String> {
        let (mut names, mut values) = (Vec::new(), Vec::new());
        for (column, value) in self.pairs(row)?.filter(|(column, _)| !column.is_generated) {
            names.push(column.name.as_str());
            values.push(parameters.add(value)?);
        }
        Ok(match names.is_empty() {
            true => format!("INSERT INTO {} DEFAULT VALUES", self.target),
            false => format!("INSERT INTO {} ({}) VALUES ({})", self.target, names.join(", "), values.join(", ")),
        })
    }

    /// Selects the row by its key, or else one of the rows that have all its values.
    fn condition<'a>(&self, row: &'a [Value], parameters: &mut Parameters<'a>) -> Result<String> {
        let mut terms = Vec::new();
        for (column, value) in self.pairs(row)?.filter(|(column, _)| column.is_key) {
            terms.push(format!("{} = {}::{}", column.name, parameters.add(value)?, column.type_name));
        }
        if !terms.is_empty() {
            terms.extend(self.bound.iter().map(|bound| format!("({bound})")));
            return Ok(terms.join(" AND "));
        }
        for (column, value) in self.pairs(row)?.filter(|(column, _)| !column.is_generated) {
            let (name, typed) = (&column.name, format!("{}::{}", parameters.add(value)?, column.type_name));
            if column.is_indexed && *value != Value::Null {
                terms.push(format!("{name} = {typed}"));
            }
            // Some types have no equality, and that of others takes 1.0 for 1.00.
            terms.push(format!("({name}::text IS NOT DISTINCT FROM {typed}::text)"));
        }
        let same = if terms.is_empty() { "true".to_owned() } else { terms.join(" AND ") };
        Ok(format!("{same} AND ctid = (SELECT ctid FROM {} WHERE {same} LIMIT 1)", self.target))
    }
}
