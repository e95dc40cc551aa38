//! The table that is loaded: its columns in the catalog, or the statement that creates it.

use super::{columns::Column, options::Options, refusal};
use crate::{
    Result,
    cli::pg::{Connection, Relation, identifier, literal},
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

/// The primary key of every key-value namespace.
pub const NAMESPACE_KEY: [&str; 2] = ["partition_key", "clustering_key"];

#[derive(Default)]
pub struct Table {
    /// The name without its schema.
    pub name: String,
    /// The name as it is written in statements.
    pub sql_name: String,
    /// `None` if the table is to be created.
    existing: Option<Vec<(String, Kind)>>,
    /// The columns of an existing table's primary key.
    key: Vec<String>,
    /// Such a table has no transactions.
    pub is_multi_leader: bool,
    pub is_namespace: bool,
    /// The `bytea` columns of a namespace, which take text as the key-value calls do.
    pub byte_columns: Vec<String>,
}

impl Table {
    pub fn look_up(connection: &mut Connection, name: &str, options: &Options) -> Result<Table> {
        let parts = connection.query(&format!("SELECT * FROM unnest(parse_ident({}))", literal(name)));
        let hint = "Put a name with spaces or capitals in double quotes: --table '\"My Table\"'.";
        let parts = parts.map_err(|error| if connection.is_lost() { error } else { error.with_hint(hint) })?;
        let mut parts: Vec<String> = parts.into_iter().flatten().flatten().collect();
        let sql_name = parts.iter().map(|part| identifier(part)).collect::<Vec<_>>().join(".");
        match Relation::find(connection, &sql_name)? {
            None if options.create => Ok(Table::named(parts.pop().unwrap_or_default(), sql_name)),
            None if options.table.is_none() => Err(refusal(
                format!("there is no table {name}"),
                "Give --create to create it, or name one with --table.",
            )),
            None => Err(refusal(format!("there is no table {name}"), "Give --create to create it.")),
            Some(relation) if options.primary_key.is_empty() && options.types.is_empty() => {
                Table::of(connection, &relation)
            }
            Some(_) => {
                let message = format!("the table {name} exists already");
                Err(refusal(message, "Leave out --primary-key and --type to add rows to it."))
            }
        }
    }

    /// A table that is to be created.
    pub fn named(name: String, sql_name: String) -> Table {
        Table { name, sql_name, ..Table::default() }
    }

    fn of(connection: &mut Connection, relation: &Relation) -> Result<Table> {
        let attributes = relation.attributes(connection)?;
        let rows: Vec<[String; 4]> = connection.texts(&format!(
            "SELECT a.attname, t.typname, t.typcategory, a.attnum = ANY (k.conkey) FROM {attributes} \
             JOIN pg_type t ON t.oid = a.atttypid LEFT JOIN pg_constraint k ON k.conrelid = {} AND k.contype = 'p' \
             ORDER BY a.attnum",
            relation.oid
        ))?;
        let multi = connection.query(&format!("SELECT 1 {} AND replication = 'multi'", relation.placement()))?;
        let mut table = Table::named(relation.name.clone(), relation.sql_name());
        table.is_multi_leader = !multi.is_empty();
        table.is_namespace =
            relation.schema == "kv" && rows.iter().take(2).map(|row| row[0].as_str()).eq(NAMESPACE_KEY);
        let mut columns = Vec::new();
        for [column, type_name, category, is_key] in rows {
            let is_bytes = table.is_namespace && type_name == "bytea";
            table.byte_columns.extend(is_bytes.then(|| column.clone()));
            let is_key = is_key == "t" || table.is_namespace && NAMESPACE_KEY.contains(&column.as_str());
            table.key.extend(is_key.then(|| column.clone()));
            columns.push((column, if is_bytes { Kind::Text } else { Kind::of(&type_name, &category) }));
        }
        table.existing = Some(columns);
        Ok(table)
    }

    /// The columns of the primary key, which for a new table are those of `--primary-key`.
    pub fn key(&self, columns: &[Column], options: &Options) -> Vec<String> {
        let given = options.primary_key.iter().map(|name| {
            let found = super::columns::find(columns.iter().map(|column| column.name.as_str()), name);
            found.map_or(name, |position| &columns[position].name)
        });
        given.chain(&self.key).cloned().collect()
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
        if !options.primary_key.is_empty() {
            items.push(format!("PRIMARY KEY ({})", name_list(&self.key(columns, options))));
        }
        format!("CREATE TABLE {} ({})", self.sql_name, items.join(", "))
    }
}

/// Names as SQL lists them.
pub fn name_list<'a>(names: impl IntoIterator<Item = &'a String>) -> String {
    names.into_iter().map(|name| identifier(name)).collect::<Vec<_>>().join(", ")
}
