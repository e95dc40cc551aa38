//! Storage parameters of tables and indexes.
//!
//! PostgreSQL's parameters tune its heap pages, vacuum and parallel workers, and change no result. Dumps and pgbench send them,
//! so they are checked as PostgreSQL checks them and have no effect. The options of row expiry travel in the same list.

use super::placement::{self, PlacementOptions};
use crate::{
    base::{
        fiber,
        sqlstate::SqlState,
        text,
        types::{DataType, TypeKind},
        value::Value,
    },
    catalog::{IndexMethod, IndexPlacement, expiry, index_keyspace::PLACEMENT},
    error::Result,
    sql::{
        bind::refusal::{no_such_clause, reject_feature},
        names,
        parse::SourceText,
    },
};
use sqlparser::{ast, tokenizer::Span};

/// The values that a parameter takes.
#[derive(Clone, Copy)]
enum Domain {
    Boolean,
    BooleanOrAuto,
    Number(f64, f64),
    IndexPlacement,
    /// It is checked against the table when the statement runs.
    Text,
}

const INT_MAX: f64 = i32::MAX as f64;

const TABLE_PARAMETERS: &[(&str, Domain)] = &[
    ("fillfactor", Domain::Number(10.0, 100.0)),
    ("oids", Domain::Boolean),
    (expiry::TTL, Domain::Text),
    (expiry::TTL_COLUMN, Domain::Text),
    (expiry::TTL_PAUSED, Domain::Boolean),
    ("parallel_workers", Domain::Number(0.0, 1024.0)),
    ("toast_tuple_target", Domain::Number(128.0, 8160.0)),
    ("user_catalog_table", Domain::Boolean),
    ("vacuum_index_cleanup", Domain::BooleanOrAuto),
    ("vacuum_truncate", Domain::Boolean),
    ("log_autovacuum_min_duration", Domain::Number(-1.0, INT_MAX)),
    ("autovacuum_enabled", Domain::Boolean),
    ("autovacuum_analyze_scale_factor", Domain::Number(0.0, 100.0)),
    ("autovacuum_analyze_threshold", Domain::Number(0.0, INT_MAX)),
    ("autovacuum_freeze_max_age", Domain::Number(1e5, 2e9)),
    ("autovacuum_freeze_min_age", Domain::Number(0.0, 1e9)),
    ("autovacuum_freeze_table_age", Domain::Number(0.0, 2e9)),
    ("autovacuum_multixact_freeze_max_age", Domain::Number(1e4, 2e9)),
    ("autovacuum_multixact_freeze_min_age", Domain::Number(0.0, 1e9)),
    ("autovacuum_multixact_freeze_table_age", Domain::Number(0.0, 2e9)),
    ("autovacuum_vacuum_cost_delay", Domain::Number(0.0, 100.0)),
    ("autovacuum_vacuum_cost_limit", Domain::Number(1.0, 1e4)),
    ("autovacuum_vacuum_insert_scale_factor", Domain::Number(0.0, 100.0)),
    ("autovacuum_vacuum_insert_threshold", Domain::Number(-1.0, INT_MAX)),
    ("autovacuum_vacuum_scale_factor", Domain::Number(0.0, 100.0)),
    ("autovacuum_vacuum_threshold", Domain::Number(0.0, INT_MAX)),
];

const INDEX_PARAMETERS: &[(&str, Domain)] = &[
    ("fillfactor", Domain::Number(10.0, 100.0)),
    ("deduplicate_items", Domain::Boolean),
    (PLACEMENT, Domain::IndexPlacement),
    ("vacuum_cleanup_index_scale_factor", Domain::Number(0.0, 1e10)),
];

/// The parameters of the methods other than btree and hash.
const OTHER_INDEX_PARAMETERS: &[(&str, Domain)] = &[
    ("fillfactor", Domain::Number(10.0, 100.0)),
    ("fastupdate", Domain::Boolean),
    ("gin_pending_list_limit", Domain::Number(64.0, INT_MAX)),
    ("buffering", Domain::BooleanOrAuto),
    ("pages_per_range", Domain::Number(1.0, 131_072.0)),
    ("autosummarize", Domain::Boolean),
];

/// Splits a list into the placement options and the storage parameters, which are checked and given as `name=value`.
pub(super) fn table_parameters<'t>(
    source: &SourceText,
    options: &'t [ast::SqlOption],
    span: Span,
) -> Result<(PlacementOptions<'t>, Vec<String>)> {
    let is_placement = |option: &ast::SqlOption| match option {
        ast::SqlOption::KeyValue { key, value: _ } => placement::is_placement_option(&placement::parameter_name(key)),
        _ => false,
    };
    let parameters = options.iter().filter(|option| !is_placement(option));
    let parameters = check_parameters(source, parameters, TABLE_PARAMETERS, &placement::known_options(), span)?;
    Ok((PlacementOptions::new(options).map_err(|error| source.at(error, span))?, parameters))
}

pub(super) fn index_parameters(
    source: &SourceText,
    options: &[ast::SqlOption],
    method: IndexMethod,
    span: Span,
) -> Result<Vec<String>> {
    let known = if method == IndexMethod::Btree { INDEX_PARAMETERS } else { OTHER_INDEX_PARAMETERS };
    let hint = "Leave it out: only the parameter placement of a btree or hash index has an effect.";
    check_parameters(source, options.iter(), known, hint, span)
}

/// Fails if the parameters of a primary key have `placement`.
pub(super) fn check_primary_key_parameters(source: &SourceText, parameters: &[String], span: Span) -> Result<()> {
    let hint = "The rows are stored by their primary key. Choose the table's partitioning instead.";
    reject_feature(source, IndexPlacement::among(parameters).is_some(), "placement of a primary key", hint, span)
}

fn check_parameters<'t>(
    source: &SourceText,
    parameters: impl Iterator<Item = &'t ast::SqlOption>,
    known: &[(&str, Domain)],
    unknown_hint: &str,
    span: Span,
) -> Result<Vec<String>> {
    let invalid = |message: String| source.error(SqlState::INVALID_PARAMETER_VALUE, message, span);
    let (mut seen, mut stored) = (Vec::new(), Vec::new());
    for parameter in parameters {
        fiber::charge(500);
        let malformed = || no_such_clause(source, "WITH", "anything but parameters with constant values", span);
        let (name, value) = match parameter {
            ast::SqlOption::KeyValue { key, value } => {
                (placement::parameter_name(key), constant(value).ok_or_else(malformed)?)
            }
            ast::SqlOption::Ident(key) => (placement::parameter_name(key), "true".to_owned()),
            _ => return Err(malformed()),
        };
        let own_name = name.strip_prefix("toast.").filter(|name| name.contains("vacuum")).unwrap_or(&name);
        let Some((_, domain)) = known.iter().find(|(known, _)| *known == own_name) else {
            return Err(invalid(format!("unrecognized parameter \"{name}\"")).with_hint(unknown_hint));
        };
        if seen.contains(&name) {
            return Err(invalid(format!("parameter \"{name}\" specified more than once")));
        }
        let truth = text::parse(&value, DataType::of(TypeKind::Bool)).ok();
        let (is_valid, hint) = match *domain {
            Domain::Boolean => (truth.is_some(), "Valid values are on and off.".to_owned()),
            Domain::BooleanOrAuto => {
                (truth.is_some() || value.eq_ignore_ascii_case("auto"), "Valid values are on, off and auto.".into())
            }
            Domain::IndexPlacement => {
                (IndexPlacement::named(&value).is_some(), "Valid values are global and local.".into())
            }
            Domain::Text => (true, String::new()),
            Domain::Number(min, max) => (
                value.trim().parse().is_ok_and(|number: f64| (min..=max).contains(&number)),
                format!("Valid values are between {min} and {max}."),
            ),
        };
        if !is_valid {
            return Err(invalid(format!("invalid value for parameter \"{name}\": {value}")).with_hint(hint));
        }
        let has_oids = name == "oids" && matches!(truth, Some(Value::Bool(true)));
        reject_feature(source, has_oids, "a table WITH OIDS", "Use a column of its own as the key.", span)?;
        if name != "oids" && own_name == name {
            stored.push(format!("{name}={value}"));
        }
        seen.push(name);
    }
    Ok(stored)
}

/// The text of a parameter's value: a word, a string or a signed number.
pub(super) fn constant(tree: &ast::Expr) -> Option<String> {
    match tree {
        ast::Expr::Identifier(word) => Some(names::fold(word)),
        ast::Expr::Value(ast::ValueWithSpan { value, span: _ }) => match value {
            ast::Value::Number(digits, _) => Some(digits.clone()),
            ast::Value::Boolean(truth) => Some(truth.to_string()),
            other => other.clone().into_string(),
        },
        ast::Expr::UnaryOp { op: op @ (ast::UnaryOperator::Minus | ast::UnaryOperator::Plus), expr }
            if matches!(**expr, ast::Expr::Value(_)) =>
        {
            Some(format!("{op}{}", constant(expr)?))
        }
        _ => None,
    }
}
