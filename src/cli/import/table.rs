//! The table that is loaded: its columns in the catalog, or the statement that creates it.

use super::{columns::Column, convert::is_missing_word, options::Options, refusal, survey::is_total_label};
use crate::{
    Result,
    cli::pg::{Connection, Relation, identifier, literal},
};

/// What [`Kind::of`] takes, of the row `t` of `pg_type`.
const TYPE_FACTS: &str =
    "t.typname, t.typcategory, (SELECT string_agg(enumlabel::text, ',') FROM pg_enum WHERE enumtypid = t.oid)";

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
    /// A type is `Text` if it has values that would be tidied away in another: empty ones, spaces, or words such as `none`.
    fn of(name: &str, category: &str, labels: &str) -> Kind {
        let is_odd = |it: &str| it.is_empty() || it != it.trim() || is_missing_word(it) || is_total_label(it);
        match (name, category) {
            ("int2" | "int4" | "int8", _) => Kind::Integer,
            ("numeric" | "float4" | "float8", _) => Kind::Number,
            ("date" | "timestamp" | "timestamptz", _) => Kind::Date,
            ("json" | "jsonb", _) => Kind::Json,
            (_, "S" | "U" | "V" | "Z") if name != "uuid" => Kind::Text,
            (_, "E") if labels.split(',').any(is_odd) => Kind::Text,
            (_, "A") => Kind::Array,
            _ => Kind::Other,
        }
    }

    /// Asks the node about a type that the user named.
    pub fn look_up(connection: &mut Connection, type_name: &str) -> Result<Kind> {
        let sql =
            format!("SELECT {TYPE_FACTS} FROM pg_type t WHERE oid = pg_basetype({}::regtype)", literal(type_name));
        let found: Vec<[String; 3]> = connection.texts(&sql)?;
        Ok(found.first().map_or(Kind::Other, |[name, category, labels]| Kind::of(name, category, labels)))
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
    pub exists: bool,
    /// Empty if the table is to be created.
    pub columns: Vec<(String, Kind)>,
    /// The columns of an existing table's primary key.
    key: Vec<String>,
    /// Its columns that are NOT NULL.
    pub required: Vec<String>,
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
        let rows: Vec<[String; 6]> = connection.texts(&format!(
            "SELECT a.attname, {TYPE_FACTS}, a.attnum = ANY (k.conkey), a.attnotnull FROM {attributes} \
             JOIN pg_type t ON t.oid = pg_basetype(a.atttypid) \
             LEFT JOIN pg_constraint k ON k.conrelid = {} AND k.contype = 'p' ORDER BY a.attnum",
            relation.oid
        ))?;
        let multi = connection.query(&format!("SELECT 1 {} AND replication = 'multi'", relation.placement()))?;
        let mut table = Table::named(relation.name.clone(), relation.sql_name());
        table.is_multi_leader = !multi.is_empty();
        table.is_namespace =
            relation.schema == "kv" && rows.iter().take(2).map(|row| row[0].as_str()).eq(NAMESPACE_KEY);
        for [column, type_name, category, labels, is_key, is_required] in rows {
            table.byte_columns.extend((table.is_namespace && type_name == "bytea").then(|| column.clone()));
            table.required.extend((is_required == "t").then(|| column.clone()));
            let is_key = is_key == "t" || table.is_namespace && NAMESPACE_KEY.contains(&column.as_str());
            table.key.extend(is_key.then(|| column.clone()));
            table.columns.push((column, Kind::of(&type_name, &category, &labels)));
        }
        Ok(Table { exists: true, ..table })
    }

    /// The columns of the primary key, which for a new table are those of `--primary-key`.
    pub fn key(&self, columns: &[Column], options: &Options) -> Vec<String> {
        let given = options.primary_key.iter().map(|name| {
            let found = super::columns::find(columns.iter().map(|column| column.name.as_str()), name);
            found.map_or(name, |position| &columns[position].name)
        });
        given.chain(&self.key).cloned().collect()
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
