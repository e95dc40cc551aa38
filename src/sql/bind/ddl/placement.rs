//! PARTITION BY, and the options of CREATE TABLE that say how a table is partitioned, replicated and stored.

use super::{
    modes::{self, MODE_OPTIONS},
    storage::constant,
};
use crate::{
    base::{fiber, limits::PARTITIONS_MAX, sqlstate::SqlState, text, types::DataType, value::Value},
    catalog::{Engine, Partitioning, RECORDS_COLUMNS, ReplicationMode, Table, TableKind, auto},
    error::{Error, Result},
    sql::{
        bind::{BindContext, relation::located},
        bounds::BoundColumn,
        builtin::type_names,
        define::CreateTable,
        names,
        parse::{self, SourceText},
    },
};
use sqlparser::ast;

const OPTIONS: &[&str] = &[
    "replication",
    "replication_factor",
    "partitioning",
    "partitions",
    "partitions_per_node",
    "bounds",
    "engine",
    "leader_zone",
];

/// The options that belong to one partitioning.
const PARTITIONING_OPTIONS: [(&str, &str); 3] =
    [("partitions", "hash"), ("partitions_per_node", "ring"), ("bounds", "range")];

const PARTITIONS_PER_NODE_MAX: u16 = 256;
const PARTITIONS_PER_NODE_DEFAULT: u16 = 64;
/// All bounds of a table are stored in one row of the catalog.
const BOUNDS_BYTES_MAX: usize = 1 << 20;

/// The name of a placement option, without its aliases; `None` for any other parameter.
fn option_name(name: &str) -> Option<&'static str> {
    let name = if name == "rf" { "replication_factor" } else { name };
    OPTIONS.iter().copied().chain(MODE_OPTIONS.iter().map(|(option, _)| *option)).find(|option| *option == name)
}

/// Whether a table option says how the table is partitioned, replicated or stored.
pub fn is_placement_option(name: &str) -> bool {
    option_name(name).is_some()
}

/// The name of a parameter in WITH, with its namespace if it has one.
pub(super) fn parameter_name(key: &ast::ObjectName) -> String {
    Vec::from_iter(key.0.iter().filter_map(ast::ObjectNamePart::as_ident).map(names::fold)).join(".")
}

/// The hint for a parameter that a table does not have.
pub(super) fn known_options() -> String {
    let options: Vec<&str> = OPTIONS.iter().copied().chain(MODE_OPTIONS.iter().map(|(option, _)| *option)).collect();
    format!("Tables take {}, and PostgreSQL's storage parameters.", options.join(", "))
}

/// The placement options of a statement, as written.
#[derive(Default)]
pub(super) struct PlacementOptions<'t>(Vec<(&'static str, &'t ast::Expr)>);

impl<'t> PlacementOptions<'t> {
    /// Picks them from a list of table parameters.
    pub fn new(parameters: &'t [ast::SqlOption]) -> Result<PlacementOptions<'t>> {
        let mut options = PlacementOptions::default();
        for parameter in parameters {
            fiber::charge(500);
            let ast::SqlOption::KeyValue { key, value } = parameter else { continue };
            let Some(name) = option_name(&parameter_name(key)) else { continue };
            if options.get(name).is_some() {
                let hint = "Give each option once; rf is another name for replication_factor.";
                return Err(invalid(format!("parameter \"{name}\" specified more than once"), hint));
            }
            options.0.push((name, value));
        }
        Ok(options)
    }

    /// The options that are given.
    pub fn names(&self) -> impl Iterator<Item = &'static str> + '_ {
        self.0.iter().map(|(name, _)| *name)
    }

    pub fn get(&self, name: &str) -> Option<&'t ast::Expr> {
        self.0.iter().find(|(option, _)| *option == name).map(|(_, value)| *value)
    }

    /// The value of an option that takes one of some words.
    pub fn word(&self, name: &str, words: &[&'static str]) -> Result<Option<&'static str>> {
        let valid = format!("Valid values are '{}'.", words.join("', '"));
        self.value(name, &valid, |value| words.iter().copied().find(|word| word.eq_ignore_ascii_case(value)))
    }

    /// The value of an option that takes a whole number from 1 on.
    pub fn count(&self, name: &str, most: u16) -> Result<Option<u16>> {
        let valid = format!("Valid values are whole numbers between 1 and {most}.");
        self.value(name, &valid, |value| value.trim().parse().ok().filter(|count| (1..=most).contains(count)))
    }

    pub fn value<T>(&self, name: &str, valid: &str, read: impl Fn(&str) -> Option<T>) -> Result<Option<T>> {
        let Some(tree) = self.get(name) else { return Ok(None) };
        let Some(written) = constant(tree) else {
            return Err(invalid(format!("invalid value for parameter \"{name}\""), valid));
        };
        let value = read(&written).map(Some);
        value.ok_or_else(|| invalid(format!("invalid value for parameter \"{name}\": {written}"), valid))
    }

    /// The kind of partitioning. A ring hashes the partition key, so it agrees with PARTITION BY HASH.
    fn partitioning(&self, strategy: Option<&'static str>, default: &'static str) -> Result<&'static str> {
        let kind = match (strategy, self.word("partitioning", &["hash", "ring", "range", "auto"])?) {
            (Some(strategy), Some(kind)) if (strategy == "range") != matches!(kind, "range" | "auto") => {
                let message = format!("partitioning = '{kind}' contradicts PARTITION BY {}", strategy.to_uppercase());
                return Err(invalid(
                    message,
                    "PARTITION BY HASH goes with 'hash' and 'ring', and RANGE with 'range' and 'auto'.",
                ));
            }
            (strategy, kind) => kind.or(strategy).unwrap_or(default),
        };
        match PARTITIONING_OPTIONS.iter().find(|(name, owner)| *owner != kind && self.get(name).is_some()) {
            Some((name, owner)) => Err(invalid(
                format!("parameter \"{name}\" does not apply to {kind} partitioning"),
                format!("It belongs to partitioning = '{owner}'."),
            )),
            None => Ok(kind),
        }
    }
}

/// Sets the partition key, placement and engine of a table whose columns and keys are bound.
pub(super) fn place_table(
    context: &BindContext<'_>,
    source: &SourceText,
    partition_by: Option<&ast::Expr>,
    options: &PlacementOptions<'_>,
    table: &mut CreateTable,
) -> Result<()> {
    let clause = partition_by.map(partition_clause).transpose()?;
    let names = table.columns.iter().map(|column| column.name.as_str());
    let is_namespace = context.catalog.namespace_schema() == Some(table.schema)
        && names.take(RECORDS_COLUMNS.len()).eq(RECORDS_COLUMNS);
    modes::replicate(options, is_namespace, table)?;
    let mode = table.placement.replication.mode;
    let is_auto = auto::is_default_in(context.catalog, table.schema)
        && table.kind != TableKind::Temporary
        && mode == ReplicationMode::Raft
        && !is_namespace
        && options.get("partitions").is_none();
    let kind = options.partitioning(clause.map(|(strategy, _)| strategy), if is_auto { "auto" } else { "hash" })?;
    table.partition_columns = clause.map(|(_, columns)| partition_columns(columns, table)).transpose()?;
    let key = table.primary_key.iter().flat_map(|(_, key)| key).map(|&position| &table.columns[position]);
    let key = key.take(table.partition_columns.map_or(usize::MAX, usize::from));
    let key = key.map(|column| BoundColumn::new(&column.name, column.data_type)).collect();
    let subject = Subject { name: &table.name, key, mode, is_namespace };
    table.placement.partitioning = partitioning(context, source, options, kind, &subject)?;
    if options.word("engine", &["lsm", "memory"])? == Some("memory") {
        table.engine = Engine::Memory;
    }
    Ok(())
}

/// The partitioning that ALTER TABLE … SET declares for a table that will have this mode. `None` if it names no other.
pub(super) fn changed_partitioning(
    context: &BindContext<'_>,
    source: &SourceText,
    table: &Table,
    options: &PlacementOptions<'_>,
    mode: ReplicationMode,
) -> Result<Option<Partitioning>> {
    let has_details = PARTITIONING_OPTIONS.iter().any(|(name, _)| options.get(name).is_some());
    if !has_details && options.get("partitioning").is_none() {
        return Ok(None);
    }
    let old = context.catalog.keyspace(table.keyspace).map_or("hash", |it| auto::partitioning_name(table, it));
    let kind = options.partitioning(None, if table.is_auto && mode != ReplicationMode::Raft { "hash" } else { old })?;
    let key = table.partition_positions().map(|position| &table.columns[position]);
    let key = key.map(|column| BoundColumn::new(&column.name, column.data_type)).collect();
    let subject = Subject { name: &table.name, key, mode, is_namespace: context.catalog.is_namespace(table) };
    let new = partitioning(context, source, options, kind, &subject)?;
    Ok((kind != old || has_details).then_some(new))
}

/// What decides which partitionings a table can have.
struct Subject<'t> {
    name: &'t str,
    /// The partition key.
    key: Vec<BoundColumn<'t>>,
    mode: ReplicationMode,
    is_namespace: bool,
}

/// A kind of partitioning with its options.
fn partitioning(
    context: &BindContext<'_>,
    source: &SourceText,
    options: &PlacementOptions<'_>,
    kind: &str,
    table: &Subject<'_>,
) -> Result<Partitioning> {
    match kind {
        "auto" if table.mode != ReplicationMode::Raft => Err(invalid(
            format!("partitioning = 'auto' does not apply to a table with replication = '{}'", table.mode.name()),
            "It belongs to replication = 'raft'. Use 'hash' or 'range'.",
        )),
        "auto" if table.is_namespace => {
            Err(Error::unsupported("partitioning = 'auto' for a key-value namespace")
                .with_hint("Use 'hash' or 'range'."))
        }
        "auto" => Ok(Partitioning::Auto),
        "range" => {
            let first = *table.key.first().ok_or_else(|| no_primary_key(table.name))?;
            if table.key.iter().any(|column| column.data_type.kind.user_oid().is_some()) {
                let error = Error::unsupported("range partitioning by an enum or composite type");
                return Err(error.with_hint("Use PARTITION BY HASH."));
            }
            let bounds = options.get("bounds").map(|tree| encoded_bounds(context, source, tree, first)).transpose()?;
            Ok(Partitioning::Range { bounds: bounds.unwrap_or_default() })
        }
        "ring" => {
            let count = options.count("partitions_per_node", PARTITIONS_PER_NODE_MAX)?;
            Ok(Partitioning::Ring { partitions_per_node: count.unwrap_or(PARTITIONS_PER_NODE_DEFAULT) })
        }
        _ => {
            let count = options.count("partitions", PARTITIONS_MAX as u16)?;
            Ok(Partitioning::Hash { partitions: count.or(table.mode.default_partitions()) })
        }
    }
}

/// The encoded values of the option `bounds`.
fn encoded_bounds(
    context: &BindContext<'_>,
    source: &SourceText,
    tree: &ast::Expr,
    column: BoundColumn<'_>,
) -> Result<Vec<Vec<u8>>> {
    let values = bound_values(context, source, tree, column)?;
    if values.len() >= PARTITIONS_MAX {
        let message = format!("a table can have at most {} bounds", PARTITIONS_MAX - 1);
        return Err(invalid(message, "Give fewer bounds. Partitions are split as they grow."));
    }
    let bounds = values.iter().map(|value| column.encode(value)).collect::<Result<Vec<_>>>()?;
    if let Some(at) = bounds.windows(2).position(|pair| pair[0] >= pair[1]) {
        let [before, after] = [at, at + 1].map(|at| text::to_text(&values[at], column.data_type));
        let message = format!("partition bounds must ascend, but {after} follows {before}");
        return Err(invalid(message, "List each bound once, from the least to the greatest."));
    }
    if bounds.iter().map(Vec::len).sum::<usize>() > BOUNDS_BYTES_MAX {
        let message = format!("the bounds of a table can have at most {BOUNDS_BYTES_MAX} bytes in all");
        return Err(invalid(message, "Give fewer or shorter bounds."));
    }
    Ok(bounds)
}

fn bound_values(
    context: &BindContext<'_>,
    source: &SourceText,
    tree: &ast::Expr,
    column: BoundColumn<'_>,
) -> Result<Vec<Value>> {
    if column.data_type.array {
        let message = format!("bounds cannot be declared for the array column \"{}\"", column.name);
        return Err(invalid(message, "Leave them out. Partitions are split as they grow."));
    }
    let array_type = DataType { array: true, ..column.data_type };
    let not_an_array = |problem: &str| {
        let hint = format!("Write an array of {}, as '{{…}}' or ARRAY[…].", column.data_type.name());
        invalid(format!("invalid value for parameter \"bounds\": {problem}"), hint)
    };
    match without_cast(tree, array_type) {
        ast::Expr::Array(ast::Array { elem, named: _ }) => {
            let items = parse::items(source, elem).take(PARTITIONS_MAX);
            items.map(|item| bound_value(context, &*item?, column)).collect()
        }
        other => {
            let written = constant(other).ok_or_else(|| not_an_array("it is no array of constants"))?;
            match text::parse_with(&written, array_type, context.style) {
                Ok(Value::Array(array)) if array.dimensions.len() <= 1 => Ok(array.values.to_vec()),
                Ok(_) => Err(not_an_array("it has more than one dimension")),
                Err(error) => Err(not_an_array(error.message())),
            }
        }
    }
}

/// An element of `ARRAY[…]`.
fn bound_value(context: &BindContext<'_>, tree: &ast::Expr, column: BoundColumn<'_>) -> Result<Value> {
    fiber::charge(500);
    let written = match without_cast(tree, column.data_type) {
        ast::Expr::Value(ast::ValueWithSpan { value: ast::Value::Null, span: _ }) => return Ok(Value::Null),
        ast::Expr::TypedString(ast::TypedString { data_type, value, uses_odbc_syntax: _ }) => {
            value.clone().into_string().filter(|_| is_of_type(data_type, column.data_type))
        }
        ast::Expr::Identifier(_) => None,
        other => constant(other),
    };
    let written = written.ok_or_else(|| column.invalid("it is no constant of the column's type"))?;
    column.parse(&written, context.style)
}

/// The strategy and the columns of PARTITION BY, which the grammar reads as a function call.
fn partition_clause(tree: &ast::Expr) -> Result<(&'static str, &[ast::FunctionArg])> {
    let hint = "Write PARTITION BY HASH (columns) or PARTITION BY RANGE (columns).";
    let syntax_error = || Error::new(SqlState::SYNTAX_ERROR, "syntax error in PARTITION BY").with_hint(hint);
    #[rustfmt::skip]
    let ast::Expr::Function(ast::Function {
        name, args: ast::FunctionArguments::List(list), uses_odbc_syntax: false, parameters: ast::FunctionArguments::None,
        within_group, filter: None, null_treatment: None, over: None,
    }) = tree else { return Err(syntax_error()) };
    let ast::FunctionArgumentList { duplicate_treatment, args, clauses } = list;
    let is_plain = duplicate_treatment.is_none() && clauses.is_empty() && within_group.is_empty() && !args.is_empty();
    let ([ast::ObjectNamePart::Identifier(strategy)], true) = (&name.0[..], is_plain) else {
        return Err(syntax_error());
    };
    match names::fold(strategy).as_str() {
        "hash" => Ok(("hash", args)),
        "range" => Ok(("range", args)),
        "list" => Err(Error::unsupported("PARTITION BY LIST").with_hint(hint)),
        other => Err(invalid(format!("unrecognized partitioning strategy \"{other}\""), hint)),
    }
}

/// How many columns of the primary key PARTITION BY names.
fn partition_columns(columns: &[ast::FunctionArg], table: &CreateTable) -> Result<u16> {
    // PostgreSQL takes any columns, for partitions that are tables.
    let unsupported = |error: Error| {
        Error::new(SqlState::FEATURE_NOT_SUPPORTED, error.message()).with_hint(error.hint().unwrap_or_default())
    };
    let Some((_, key)) = &table.primary_key else { return Err(unsupported(no_primary_key(&table.name))) };
    let key: Vec<&str> = key.iter().map(|&position| table.columns[position].name.as_str()).collect();
    let is_named = |(column, name): (&ast::FunctionArg, &&str)| match column {
        ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(ast::Expr::Identifier(column))) => {
            located(column).0 == *name
        }
        _ => false,
    };
    if columns.len() <= key.len() && columns.iter().zip(&key).all(is_named) {
        return Ok(columns.len() as u16);
    }
    let message = format!("the partition key of table \"{}\" is not a prefix of its primary key", table.name);
    let key: Vec<String> = key.into_iter().map(names::quote).collect();
    let hint = format!("Name one or more leading columns of ({}), in this order.", key.join(", "));
    Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_hint(hint))
}

fn no_primary_key(table: &str) -> Error {
    let message = format!("table \"{table}\" has no primary key to partition by");
    Error::new(SqlState::INVALID_TABLE_DEFINITION, message)
        .with_hint("Add a PRIMARY KEY that begins with the partition columns.")
}

/// The operand of a cast to this type; any other tree as it is.
fn without_cast(tree: &ast::Expr, to: DataType) -> &ast::Expr {
    match tree {
        ast::Expr::Cast { kind: _, expr, data_type, format: None } if is_of_type(data_type, to) => expr,
        other => other,
    }
}

fn is_of_type(written: &ast::DataType, wanted: DataType) -> bool {
    type_names::data_type(written).is_ok_and(|written| written.with_modifier(-1) == wanted)
}

pub(super) fn invalid(message: String, hint: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message).with_hint(hint)
}
