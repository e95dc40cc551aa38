//! The table that is loaded: its columns in the catalog, or the statement that creates it.

use super::{columns::Column, options::Options, refusal};
use crate::{
    Result,
    cli::pg::{Connection, identifier, literal},
};

/// The groups of types whose values are rewritten in the same way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Text,
    Integer,
    Number,
    /// Dates and timestamps.
    Date,
    Json,
    Array,
    Other,
}

impl Kind {
    /// By the `typname` and `typcategory` of `pg_type`.
    fn of(name: &str, category: &str) -> Kind {
        match (name, category) {
            ("int2" | "int4" | "int8", _) => Kind::Integer,
            ("numeric" | "float4" | "float8", _) => Kind::Number,
            ("date" | "timestamp" | "timestamptz", _) => Kind::Date,
            ("json" | "jsonb", _) => Kind::Json,
            (_, "S") => Kind::Text,
            (_, "A") => Kind::Array,
            _ => Kind::Other,
        }
    }

    /// Asks the node about a type that the user named.
    pub fn look_up(connection: &mut Connection, type_name: &str) -> Result<Kind> {
        let sql = format!("SELECT typname, typcategory FROM pg_type WHERE oid = {}::regtype", literal(type_name));
        Ok(match connection.query(&sql)?.first().map(Vec::as_slice) {
            Some([Some(name), Some(category)]) => Kind::of(name, category),
            _ => Kind::Other,
        })
    }
}

pub struct Table {
    /// The name without its schema.
    pub name: String,
    /// The name as it is written in statements.
    pub sql_name: String,
    /// `None` if the table is to be created.
    existing: Option<Vec<(String, Kind)>>,
}

impl Table {
    pub fn look_up(connection: &mut Connection, options: &Options) -> Result<Table> {
        let parts = connection.query(&format!("SELECT * FROM unnest(parse_ident({}))", literal(&options.table)));
        let hint = "Put a name with spaces or capitals in double quotes: --table '\"My Table\"'.";
        let parts = parts.map_err(|error| if connection.is_lost() { error } else { error.with_hint(hint) })?;
        let mut parts: Vec<String> = parts.into_iter().flatten().flatten().collect();
        let sql_name = parts.iter().map(|part| identifier(part)).collect::<Vec<_>>().join(".");
        let rows = connection.query(&format!(
            "SELECT a.attname, t.typname, t.typcategory FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid \
             WHERE a.attrelid = to_regclass({}) AND a.attnum > 0 AND NOT a.attisdropped ORDER BY a.attnum",
            literal(&sql_name)
        ))?;
        let columns = rows.iter().filter_map(|row| match &row[..] {
            [Some(column), Some(name), Some(category)] => Some((column.clone(), Kind::of(name, category))),
            _ => None,
        });
        let existing = (!rows.is_empty()).then(|| columns.collect());
        if existing.is_none() && !options.create {
            return Err(refusal(format!("there is no table {}", options.table), "Give --create to create it."));
        }
        if existing.is_some() && !(options.primary_key.is_empty() && options.types.is_empty()) {
            let message = format!("the table {} exists already", options.table);
            return Err(refusal(message, "Leave out --primary-key and --type to add rows to it."));
        }
        Ok(Table { name: parts.pop().unwrap_or_default(), sql_name, existing })
    }

    pub fn exists(&self) -> bool {
        self.existing.is_some()
    }

    /// The columns of an existing table.
    pub fn columns(&self) -> &[(String, Kind)] {
        self.existing.as_deref().unwrap_or_default()
    }

    /// The CREATE TABLE statement for columns whose types are settled.
    pub fn definition(&self, columns: &[Column], options: &Options) -> String {
        let mut items: Vec<String> =
            columns.iter().map(|column| format!("{} {}", identifier(&column.name), column.type_name)).collect();
        let key = options.primary_key.iter().map(|name| {
            let found = super::columns::find(columns.iter().map(|column| column.name.as_str()), name);
            identifier(found.map_or(name, |position| &columns[position].name))
        });
        if !options.primary_key.is_empty() {
            items.push(format!("PRIMARY KEY ({})", key.collect::<Vec<_>>().join(", ")));
        }
        format!("CREATE TABLE {} ({})", self.sql_name, items.join(", "))
    }
}
