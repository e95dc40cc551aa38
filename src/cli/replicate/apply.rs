//! Turns the changes of one table into statements for the target.

use super::{
    during,
    pgoutput::{Change, Relation, Value, malformed},
    pipeline::{Expected, Pipeline},
    samples,
    schema::{self, Table},
    slot::Stream,
};
use crate::{
    Result,
    cli::pg::{Connection, copy_text, identifier, literal},
};
use std::rc::Rc;

/// The target takes longer rows than messages. So in a change with more text, the long values go through COPY.
const BOUND_BYTES_MAX: usize = 2 << 20;
const SHORT_VALUE_BYTES_MAX: usize = 1 << 10;
const OLD_VALUES: &str = "pg_temp.distdb_old";
const NEW_VALUES: &str = "pg_temp.distdb_new";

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
    /// Of the type `bytea`, whose text is twice as long.
    is_binary: bool,
}

/// How the rows of a published table are written and found in the target.
pub struct Mapping {
    target: Rc<str>,
    columns: Vec<Column>,
    /// Selects a partition's rows, if its key is not that of the whole table.
    bound: Option<String>,
}

/// The values of one row of a change that wait in a temporary table. The old and the new row might not fit into one.
struct Staged<'a> {
    table: &'static str,
    columns: Vec<String>,
    values: Vec<Option<&'a str>>,
}

/// Which of a change's rows a value is of.
#[derive(Clone, Copy)]
enum Image {
    Old,
    New,
}

struct Parameters<'a> {
    bound: Vec<Option<&'a [u8]>>,
    /// By [`Image`], for a long change.
    staged: Option<[Staged<'a>; 2]>,
}

impl<'a> Parameters<'a> {
    fn of(change: &Change) -> Parameters<'a> {
        let (old, row) = match change {
            Change::Insert(row) | Change::Delete(row) => (None, row),
            Change::Update { old, new } => (old.as_ref(), new),
        };
        let length = |value: &Value| if let Value::Text(text) = value { text.len() } else { 0 };
        let is_long = old.into_iter().flatten().chain(row).map(length).sum::<usize>() > BOUND_BYTES_MAX;
        let staged = |table| Staged { table, columns: Vec::new(), values: Vec::new() };
        Parameters { bound: Vec::new(), staged: is_long.then(|| [OLD_VALUES, NEW_VALUES].map(staged)) }
    }

    /// Returns the placeholder.
    fn bind(&mut self, value: &'a Value) -> Result<String> {
        self.bound.push(match value {
            Value::Null => None,
            Value::Text(text) => Some(text),
            Value::Unchanged => return Err(malformed()),
        });
        Ok(format!("${}", self.bound.len()))
    }

    /// Returns the column of the temporary table, if the value must go there.
    fn stage(&mut self, image: Image, column: &Column, value: &'a Value) -> Result<Option<String>> {
        match (value, &mut self.staged) {
            (Value::Text(text), Some(staged)) if text.len() > SHORT_VALUE_BYTES_MAX => {
                let staged = &mut staged[image as usize];
                let name = format!("distdb_value_{}", staged.values.len());
                staged.values.push(Some(str::from_utf8(text).map_err(|_| malformed())?));
                staged.columns.push(format!("{name} {}", column.type_name));
                Ok(Some(name))
            }
            _ => Ok(None),
        }
    }

    /// Returns what stands for a value of the new row.
    fn add(&mut self, column: &Column, value: &'a Value) -> Result<String> {
        match self.stage(Image::New, column, value)? {
            Some(name) => Ok(name),
            None if self.staged.is_some() => Ok(format!("{}::{}", self.bind(value)?, column.type_name)),
            None => self.bind(value),
        }
    }

    /// The FROM clause for the new row's staged values, or nothing. As a subquery they would have to fit the statement's memory.
    fn source(&self) -> String {
        let is_used = self.staged.as_ref().is_some_and(|staged| !staged[Image::New as usize].values.is_empty());
        if is_used { format!(" FROM (SELECT * FROM {NEW_VALUES}) distdb_new") } else { String::new() }
    }

    fn send(&self, sql: &str, table: &Rc<str>, pipeline: &mut Pipeline, stream: &mut Stream) -> Result<()> {
        let staged = || self.staged.iter().flatten().filter(|staged| !staged.values.is_empty());
        for Staged { table: name, columns, values } in staged() {
            pipeline.push(
                &format!("CREATE TEMPORARY TABLE {name} ({})", columns.join(", ")),
                &[],
                Expected::Success,
            )?;
            let mut row = Vec::new();
            copy_text::write_row(values, &mut row);
            let loaded = samples::load(pipeline.flush(stream)?, name, &row, || stream.keep_alive());
            loaded.map_err(during(format!("cannot apply a change to {table}")))?;
        }
        pipeline.push(sql, &self.bound, Expected::Row(table.clone()))?;
        staged().try_for_each(|staged| pipeline.push(&format!("DROP TABLE {}", staged.table), &[], Expected::Success))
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
        let found: Vec<[String; 5]> = target.texts(&format!(
            "SELECT attname, format_type(atttypid, atttypmod), \
             attnum IN (SELECT unnest(conkey) FROM pg_constraint WHERE conrelid = {oid} AND contype = 'p' AND NOT condeferrable), \
             attnum IN (SELECT indkey[0] FROM pg_index WHERE indrelid = {oid} AND pg_get_indexdef(indexrelid) ~ ' USING btree '), \
             atttypid IN (SELECT oid FROM pg_type WHERE 'bytea'::regtype IN (oid, typbasetype)) \
             FROM pg_attribute WHERE attrelid = {oid} AND attnum > 0 AND NOT attisdropped"
        ))?;
        let primary =
            Vec::from_iter(found.iter().filter(|[_, _, is_primary, ..]| is_primary == "t").map(|[name, ..]| name));
        let identifies = |name: &&String| relation.columns.iter().any(|it| it.name == **name && it.is_key);
        let uses_primary = !primary.is_empty() && primary.iter().all(identifies);
        let mut columns = Vec::new();
        for sent in &relation.columns {
            let copied = table.columns.iter().find(|it| it.name == sent.name && it.data_type == sent.data_type);
            let both = copied.zip(found.iter().find(|[name, ..]| *name == sent.name));
            let (copied, [name, type_name, is_primary, is_indexed, is_binary]) =
                both.ok_or_else(|| changed(&sent.name))?;
            columns.push(Column {
                name: identifier(name),
                type_name: type_name.clone(),
                is_generated: copied.is_generated,
                is_key: if uses_primary { is_primary == "t" } else { sent.is_key && !relation.has_full_identity },
                is_indexed: is_indexed == "t",
                is_binary: is_binary == "t",
            });
        }
        Ok(Mapping {
            target: table.target.as_str().into(),
            columns,
            bound: table.bound.clone().filter(|_| !uses_primary),
        })
    }

    /// Queues the statement for a change.
    pub fn apply(&self, change: &Change, pipeline: &mut Pipeline, stream: &mut Stream) -> Result<()> {
        let (target, parameters) = (&self.target, &mut Parameters::of(change));
        let sql = match change {
            Change::Insert(row) => self.insert(row, parameters)?,
            Change::Delete(row) => format!("DELETE FROM {target} WHERE {}", self.condition(row, parameters)?),
            Change::Update { old, new } => {
                let (old, mut assignments) = (old.as_ref().unwrap_or(new), Vec::new());
                for ((column, value), before) in self.pairs(new)?.zip(old) {
                    // An assignment to the key would take the slower path of a row that moves.
                    let stays = *value == Value::Unchanged || column.is_key && value == before;
                    if !stays && !column.is_generated {
                        assignments.push(format!("{} = {}", column.name, parameters.add(column, value)?));
                    }
                }
                if assignments.is_empty() {
                    return Ok(());
                }
                let (assignments, from) = (assignments.join(", "), parameters.source());
                format!("UPDATE {target} SET {assignments}{from} WHERE {}", self.condition(old, parameters)?)
            }
        };
        parameters.send(&sql, target, pipeline, stream)
    }

    fn pairs<'a>(&self, row: &'a [Value]) -> Result<impl Iterator<Item = (&Column, &'a Value)>> {
        if row.len() == self.columns.len() { Ok(self.columns.iter().zip(row)) } else { Err(malformed()) }
    }

    fn insert<'a>(&self, row: &'a [Value], parameters: &mut Parameters<'a>) -> Result<String> {
        let (mut names, mut values) = (Vec::new(), Vec::new());
        for (column, value) in self.pairs(row)?.filter(|(column, _)| !column.is_generated) {
            names.push(column.name.as_str());
            values.push(parameters.add(column, value)?);
        }
        let (target, names, values) = (&self.target, names.join(", "), values.join(", "));
        Ok(match parameters.source().as_str() {
            _ if names.is_empty() => format!("INSERT INTO {target} DEFAULT VALUES"),
            "" => format!("INSERT INTO {target} ({names}) VALUES ({values})"),
            from => format!("INSERT INTO {target} ({names}) SELECT {values}{from}"),
        })
    }

    /// Selects the row by its key, or else one of the rows that have all its values.
    fn condition<'a>(&self, row: &'a [Value], parameters: &mut Parameters<'a>) -> Result<String> {
        let mut terms = Vec::new();
        for (column, value) in self.pairs(row)?.filter(|(column, _)| column.is_key) {
            terms.push(format!("{} = {}::{}", column.name, parameters.bind(value)?, column.type_name));
        }
        if !terms.is_empty() {
            terms.extend(self.bound.iter().map(|bound| format!("({bound})")));
            return Ok(terms.join(" AND "));
        }
        for (column, value) in self.pairs(row)?.filter(|(column, _)| !column.is_generated) {
            // Some types have no equality, and that of others takes 1.0 for 1.00.
            let (name, cast) = (&column.name, if column.is_binary { "" } else { "::text" });
            if let Some(staged) = parameters.stage(Image::Old, column, value)? {
                let hash = if column.is_binary { "sha256" } else { "md5" };
                terms.push(format!(
                    "pg_catalog.{hash}({name}{cast}) = (SELECT pg_catalog.{hash}({staged}{cast}) FROM {OLD_VALUES})"
                ));
                continue;
            }
            let typed = format!("{}::{}", parameters.bind(value)?, column.type_name);
            if column.is_indexed && *value != Value::Null {
                terms.push(format!("{name} = {typed}"));
            }
            terms.push(format!("({name}{cast} IS NOT DISTINCT FROM {typed}{cast})"));
        }
        let same = if terms.is_empty() { "true".to_owned() } else { terms.join(" AND ") };
        Ok(format!("{same} AND ctid = (SELECT ctid FROM {} WHERE {same} LIMIT 1)", self.target))
    }
}
