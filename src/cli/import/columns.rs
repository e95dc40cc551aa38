//! Assigns the fields of the file to the columns of the table.

use super::{
    Input, Notes,
    convert::Conventions,
    layout::Layout,
    options::Options,
    refusal, shown,
    table::{Kind, NAMESPACE_KEY, Table},
};
use crate::{Result, cli::pg::Connection};

/// A column that is loaded.
#[derive(Clone)]
pub struct Column {
    pub name: String,
    /// Its position in a record.
    pub field: usize,
    /// `None` in a new table, until the survey has inferred the type.
    pub kind: Option<Kind>,
    /// The type in a new table.
    pub type_name: String,
    pub conventions: Conventions,
}

impl Column {
    fn new(name: String, field: usize, kind: Option<Kind>) -> Column {
        Column { name, field, kind, type_name: String::new(), conventions: Conventions::default() }
    }
}

/// What is left of a name when case, spaces and punctuation do not count.
pub fn key(name: &str) -> String {
    name.chars().filter(|character| character.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}

/// The position of `wanted` among the names: the exact one, or else the only one with the same [`key`].
pub fn find<'a>(names: impl Iterator<Item = &'a str> + Clone, wanted: &str) -> Option<usize> {
    names.clone().position(|name| name == wanted).or_else(|| {
        let wanted = Some(key(wanted)).filter(|key| !key.is_empty())?;
        let mut similar = names.enumerate().filter(|(_, name)| key(name) == wanted);
        similar.next().filter(|_| similar.next().is_none()).map(|(position, _)| position)
    })
}

pub fn assign(input: Input, layout: &Layout, connection: &mut Connection, notes: &mut Notes) -> Result<Vec<Column>> {
    let Input { table, options, .. } = input;
    let chosen = chosen_names(layout, options)?;
    let mut columns = if table.exists { existing(layout, &chosen, table, notes)? } else { new(layout, &chosen) };
    for (position, column) in columns.iter().enumerate() {
        if let Some(earlier) = columns[..position].iter().find(|earlier| earlier.name == column.name) {
            let (first, second) = (earlier.field + 1, column.field + 1);
            let message = format!("fields {first} and {second} both go to the column {}", column.name);
            return Err(refusal(message, "Rename one with --map, or name all fields with --columns."));
        }
    }
    if columns.is_empty() {
        return Err(refusal("no field of the file goes to a column", "Assign fields with --map or --columns."));
    }
    if table.is_namespace && columns.iter().all(|column| column.name != NAMESPACE_KEY[1]) {
        // A field that no record has.
        columns.push(Column::new(NAMESPACE_KEY[1].into(), usize::MAX, Some(Kind::Text)));
    }
    for (name, type_name) in &options.types {
        let position = find(columns.iter().map(|column| column.name.as_str()), name);
        let hint = || format!("The columns are {}.", list(columns.iter().map(|column| &column.name)));
        let position = position.ok_or_else(|| refusal(format!("--type: there is no column {name}"), hint()))?;
        columns[position].kind = Some(Kind::look_up(connection, type_name)?);
        columns[position].type_name.clone_from(type_name);
    }
    Ok(columns)
}

/// For each field, the column that a flag assigns it to. An empty name leaves the field out.
fn chosen_names(layout: &Layout, options: &Options) -> Result<Vec<Option<String>>> {
    if !options.columns.is_empty() {
        return Ok(options.columns.iter().map(|name| Some(name.trim().into())).collect());
    }
    let mut chosen = vec![None; layout.names.len()];
    for (name, column) in &options.map {
        let hint = || format!("Its fields are {}.", list(layout.names.iter()));
        let position = find(layout.names.iter().map(String::as_str), name);
        let position = position.ok_or_else(|| refusal(format!("--map: the file has no field {name}"), hint()))?;
        chosen[position] = Some(column.clone());
    }
    Ok(chosen)
}

fn existing(layout: &Layout, chosen: &[Option<String>], table: &Table, notes: &mut Notes) -> Result<Vec<Column>> {
    let names = || table.columns.iter().map(|(name, _)| name);
    let (mut columns, mut extra) = (Vec::new(), Vec::new());
    for (field, (name, chosen)) in layout.names.iter().zip(chosen).enumerate() {
        match (find(names().map(String::as_str), chosen.as_ref().unwrap_or(name)), chosen) {
            (Some(position), _) => {
                let (name, kind) = &table.columns[position];
                columns.push(Column::new(name.clone(), field, Some(*kind)));
            }
            (None, Some(chosen)) if chosen.is_empty() => {}
            (None, Some(chosen)) => {
                let hint = format!("Its columns are {}.", list(names()));
                return Err(refusal(format!("the table has no column {}", shown(chosen)), hint));
            }
            (None, None) => extra.push(name),
        }
    }
    let absent: Vec<&String> = names().filter(|name| columns.iter().all(|column| column.name != **name)).collect();
    // One name too many and one too few may well be the same column, spelt differently.
    if let Some(field) = extra.first()
        && let Some(column) = absent.iter().min_by_key(|column| strsim::levenshtein(&key(column), &key(field)))
    {
        let (extra, absent) = (list(extra.iter().copied()), list(absent.iter().copied()));
        let hint = format!("Load a field with --map '{field}={column}', or leave it out with --map '{field}='.");
        return Err(refusal(format!("the table has no column for {extra}, and the file no field for {absent}"), hint));
    }
    if !extra.is_empty() {
        notes.push(format!("left out, because the table has no such column: {}", list(extra.into_iter())));
    }
    if !absent.is_empty() {
        notes.push(format!("not in the file, so new rows get the default: {}", list(absent.into_iter())));
    }
    Ok(columns)
}

/// The fields that go to no column, although no flag says so.
pub fn extra_fields(layout: &Layout, columns: &[Column], options: &Options) -> Vec<usize> {
    let chosen = chosen_names(layout, options).unwrap_or_default();
    (0..chosen.len()).filter(|at| chosen[*at].is_none() && columns.iter().all(|column| column.field != *at)).collect()
}

/// A name that needs no quotes: `Order No.` becomes `order_no`. `None` if nothing is left.
pub fn plain_name(name: &str) -> Option<String> {
    let is_separator =
        |character: char| character.is_whitespace() || character.is_ascii() && !character.is_alphanumeric();
    let words: Vec<&str> = name.split(is_separator).filter(|word| !word.is_empty()).collect();
    (!words.is_empty()).then(|| words.join("_").to_lowercase())
}

fn new(layout: &Layout, chosen: &[Option<String>]) -> Vec<Column> {
    let columns = layout.names.iter().zip(chosen).enumerate().map(|(field, (name, chosen))| {
        let plain = plain_name(name).unwrap_or_else(|| format!("column_{}", field + 1));
        Column::new(chosen.clone().unwrap_or(plain), field, None)
    });
    columns.filter(|column| !column.name.is_empty()).collect()
}

fn list<'a>(names: impl Iterator<Item = &'a String>) -> String {
    names.map(|name| shown(name)).collect::<Vec<_>>().join(", ")
}
