//! `IS JSON` and the SQL/JSON functions, as calls of internal functions.

use super::{Binder, arguments::literal, position::Start, scope::Scope};
use crate::{
    base::{
        sqlstate::SqlState,
        types::{DataType, DeclaredType, TypeKind},
        value::Value,
    },
    error::{Error, Result},
    sql::{
        expr::{
            Expr,
            functions::json::{path::query, standard},
            registry::find_internal,
            resolve::is_unknown,
        },
        parse::sql_json::{Item, Operand},
    },
};
use sqlparser::{ast, tokenizer::Span};

const TEXT: DataType = DataType::of(TypeKind::Text);
const JSON: DataType = DataType::of(TypeKind::Json);
const JSONB: DataType = DataType::of(TypeKind::Jsonb);
const BOOL: DataType = DataType::of(TypeKind::Bool);

/// What a call says, with its expressions bound.
#[derive(Default)]
struct Clauses<'t> {
    operands: Vec<Expr>,
    /// How many of them are the value of a key.
    pairs: usize,
    /// The names and values of PASSING, in turn.
    variables: Vec<Expr>,
    returning: Option<DeclaredType>,
    /// The clauses without an operand.
    options: Vec<&'t str>,
    on_empty: Option<Behaviour<'t>>,
    on_error: Option<Behaviour<'t>>,
}

/// The words before ON EMPTY or ON ERROR, and the value of DEFAULT.
type Behaviour<'t> = (&'t str, Option<Expr>);

impl Clauses<'_> {
    fn has(&self, option: &str) -> bool {
        self.options.contains(&option)
    }

    /// The first clause that a function does not take, or else what it lacks.
    fn misfit(&self, name: &str) -> Option<&str> {
        let (count, options) = match name {
            "json" => (Some(1), "UNIQUE"),
            "json_scalar" | "json_serialize" => (Some(1), "-"),
            "json_array" => (None, "NULL"),
            "json_object" => (Some(2 * self.pairs), "NULL UNIQUE"),
            "json_query" => (Some(2), "WRAPPER QUOTES"),
            _ => (Some(2), "-"),
        };
        let is_query = matches!(name, "json_exists" | "json_query" | "json_value");
        let other = self.options.iter().find(|option| !options.split(' ').any(|word| option.contains(word)));
        let faults = [
            (
                count.is_some_and(|count| count != self.operands.len()) || self.pairs > 0 && name != "json_object",
                "these arguments",
            ),
            (!is_query && !self.variables.is_empty(), "PASSING"),
            (self.returning.is_some() && matches!(name, "json" | "json_scalar" | "json_exists"), "RETURNING"),
            (self.on_empty.is_some() && (!is_query || name == "json_exists"), "ON EMPTY"),
            (self.on_error.is_some() && !is_query, "ON ERROR"),
            (
                self.has("OMIT QUOTES") && self.options.iter().any(|it| it.starts_with("WITH ")),
                "OMIT QUOTES with a wrapper",
            ),
        ];
        other.copied().or(faults.into_iter().find(|(is_wrong, _)| *is_wrong).map(|(_, what)| what))
    }
}

fn call(name: &str, arguments: Vec<Expr>, data_type: DataType) -> Result<Expr> {
    Ok(Expr::Call { function: find_internal(name)?, arguments, data_type })
}

fn flag(is_set: bool) -> Expr {
    literal(Value::Bool(is_set), TypeKind::Bool)
}

fn is_json_type(data_type: DataType) -> bool {
    matches!(data_type.kind, TypeKind::Json | TypeKind::Jsonb) && !data_type.array
}

pub(super) fn is_json(
    binder: &mut Binder<'_>,
    tree: &ast::Expr,
    kind: &str,
    is_unique: bool,
    scope: Scope<'_>,
) -> Result<Expr> {
    let bound = binder.expression(tree, scope)?;
    let text = json_text(binder, bound, TEXT, tree.start())?;
    call(standard::IS_JSON, vec![text, literal(Value::text(kind), TypeKind::Text), flag(is_unique)], BOOL)
}

/// A value that holds JSON text, in another type that does.
fn json_text(binder: &mut Binder<'_>, value: Expr, to: DataType, span: Span) -> Result<Expr> {
    let from = value.data_type();
    if !is_unknown(from) && !is_json_type(from) && from.category() != b'S' {
        let error = binder.error(SqlState::DATATYPE_MISMATCH, format!("cannot use type {from} as JSON text"), span);
        return Err(error.with_hint("Give text, json or jsonb."));
    }
    binder.explicit(value, to, span)
}

pub(super) fn plain_sql_json(
    binder: &mut Binder<'_>,
    name: &str,
    arguments: Vec<(Expr, &ast::Expr)>,
    span: Span,
) -> Result<Expr> {
    let operands = arguments.into_iter().map(|(bound, _)| bound).collect();
    json_call(binder, name, Clauses { operands, ..Clauses::default() }, span)
}

pub(super) fn sql_json(
    binder: &mut Binder<'_>,
    name: &str,
    items: &[Item<'_>],
    scope: Scope<'_>,
    span: Span,
) -> Result<Expr> {
    let (mut clauses, mut default) = (Clauses::default(), None);
    for &Item { words, operand } in items {
        let list = if words == "PASSING" || !clauses.variables.is_empty() {
            &mut clauses.variables
        } else {
            &mut clauses.operands
        };
        match (words, operand) {
            ("DEFAULT", Operand::Value(tree)) => {
                default = Some(binder.expression(tree, scope)?);
                clauses.options.push(words);
            }
            (_, Operand::Value(tree)) => {
                list.push(binder.expression(tree, scope)?);
                clauses.pairs += usize::from(words == ":");
            }
            (_, Operand::Name(name)) => list.insert(list.len() - 1, literal(Value::text(name), TypeKind::Text)),
            (_, Operand::Type(tree)) => {
                clauses.returning = Some(binder.declared_type(tree).map_err(|it| binder.at(it, span))?)
            }
            ("FORMAT JSON", _) => {
                if let Some(value) = list.pop_if(|value| !is_json_type(value.data_type())) {
                    list.push(json_text(binder, value, JSON, span)?);
                }
            }
            ("ON EMPTY", _) => clauses.on_empty = clauses.options.pop().map(|words| (words, default.take())),
            ("ON ERROR", _) => clauses.on_error = clauses.options.pop().map(|words| (words, default.take())),
            (_, Operand::None) => clauses.options.push(words),
        }
    }
    json_call(binder, name, clauses, span)
}

fn json_call(binder: &mut Binder<'_>, name: &str, mut clauses: Clauses<'_>, span: Span) -> Result<Expr> {
    if let Some(misfit) = clauses.misfit(name) {
        let state = if name == "json_object" && clauses.pairs == 0 {
            SqlState::UNDEFINED_FUNCTION
        } else {
            SqlState::SYNTAX_ERROR
        };
        return Err(binder.error(state, format!("{}() does not take {misfit}", name.to_uppercase()), span));
    }
    let (returning, is_unique) = (clauses.returning, clauses.has("WITH UNIQUE KEYS"));
    let value = match name {
        "json_array" | "json_object" => {
            let omits_nulls = clauses.has("ABSENT ON NULL") || name == "json_array" && !clauses.has("NULL ON NULL");
            let is_binary = returning
                .map_or(clauses.operands.iter().any(|it| it.data_type().kind == TypeKind::Jsonb), |it| {
                    it.data_type.kind == TypeKind::Jsonb
                });
            let function = if name == "json_array" { standard::ARRAY } else { standard::OBJECT };
            constructor(
                binder,
                function,
                [omits_nulls, is_unique],
                clauses.operands,
                if is_binary { JSONB } else { JSON },
            )?
        }
        "json" | "json_serialize" => {
            let json = json_text(binder, clauses.operands.remove(0), JSON, span)?;
            let json = if is_unique { call(standard::WITH_UNIQUE_KEYS, vec![json], JSON)? } else { json };
            if name == "json" { json } else { binder.explicit(json, TEXT, span)? }
        }
        "json_scalar" => {
            let (value, tree) =
                (binder.settle(clauses.operands.remove(0), span)?, ast::Expr::Value(ast::Value::Null.with_span(span)));
            binder.call_bound("to_json", vec![(value, &tree)], span)?
        }
        _ => {
            let value = json_query(binder, name, clauses, span)?;
            return match returning {
                Some(declared) => binder.enforce_domains(value, declared),
                None => Ok(value),
            };
        }
    };
    let Some(declared) = returning else { return Ok(value) };
    if !is_json_type(declared.data_type) && declared.data_type.category() != b'S' {
        return Err(binder
            .unsupported(&format!("RETURNING {}", declared.data_type), span)
            .with_hint("Return json, jsonb or text."));
    }
    let value = binder.convert(value, declared.data_type, false, span)?;
    binder.enforce_domains(value, declared)
}

fn constructor(
    binder: &mut Binder<'_>,
    function: &str,
    options: [bool; 2],
    operands: Vec<Expr>,
    result: DataType,
) -> Result<Expr> {
    let mut arguments = Vec::from(options.map(flag));
    for operand in operands {
        arguments.push(binder.settle(operand, Span::empty())?);
    }
    call(function, arguments, result)
}

/// `JSON_EXISTS`, `JSON_VALUE` or `JSON_QUERY`.
fn json_query(binder: &mut Binder<'_>, name: &str, clauses: Clauses<'_>, span: Span) -> Result<Expr> {
    let result = clauses.returning.map(|it| it.data_type).unwrap_or(match name {
        "json_exists" => BOOL,
        "json_value" => TEXT,
        _ => JSONB,
    });
    if result.array || result.kind.is_row() || result.kind.is_pseudo() {
        let error = binder.unsupported(&format!("RETURNING {result}"), span);
        return Err(error.with_hint("Return jsonb, and use jsonb_array_elements or jsonb_populate_record."));
    }
    let fails = |behaviour: &Option<Behaviour<'_>>| matches!(behaviour, Some(("ERROR", _)));
    let options = [
        (name == "json_exists", query::EXISTS),
        (name == "json_value", query::VALUE),
        (clauses.has("WITH UNCONDITIONAL WRAPPER"), query::WRAPS),
        (clauses.has("WITH CONDITIONAL WRAPPER"), query::WRAPS_SEVERAL),
        (clauses.has("OMIT QUOTES"), query::OMITS_QUOTES),
        (fails(&clauses.on_empty), query::FAILS_ON_EMPTY),
        (fails(&clauses.on_error), query::FAILS_ON_ERROR),
    ];
    let options: String = options.into_iter().filter(|(is_set, _)| *is_set).map(|(_, letter)| letter).collect();
    let Clauses { operands, variables, on_empty, on_error, .. } = clauses;
    let [document, path] = <[Expr; 2]>::try_from(operands).map_err(|_| Error::internal("a JSON query has no path"))?;
    let variables = match variables.is_empty() {
        true => literal(Value::text("{}"), TypeKind::Jsonb),
        false => constructor(binder, standard::OBJECT, [false, false], variables, JSONB)?,
    };
    let on_error = on_error.or((name == "json_exists").then_some(("FALSE", None)));
    let mut arguments = vec![
        json_text(binder, document, JSONB, span)?,
        binder.explicit(path, DataType::of(TypeKind::Jsonpath), span)?,
        variables,
        literal(Value::text(options), TypeKind::Text),
        behaviour(binder, name, on_empty, result, span)?,
        behaviour(binder, name, on_error, result, span)?,
    ];
    super::collation::pass_path_rules(binder.context, &mut arguments);
    let is_stable = matches!(result.category(), b'D' | b'T' | b'E') || result.kind.is_object_name();
    call(if is_stable { query::STABLE_QUERY } else { query::QUERY }, arguments, result)
}

/// The result ON EMPTY or ON ERROR.
fn behaviour(
    binder: &mut Binder<'_>,
    name: &str,
    behaviour: Option<Behaviour<'_>>,
    result: DataType,
    span: Span,
) -> Result<Expr> {
    let null = literal(Value::Null, TypeKind::Unknown);
    let value = match (name, behaviour) {
        (_, None | Some(("ERROR", _)))
        | ("json_value" | "json_query", Some(("NULL", _)))
        | ("json_exists", Some(("UNKNOWN", _))) => null,
        ("json_exists", Some((word @ ("TRUE" | "FALSE"), _))) => flag(word == "TRUE"),
        ("json_value" | "json_query", Some((_, Some(default)))) => default,
        ("json_query", Some(("EMPTY ARRAY", _))) => literal(Value::text("[]"), TypeKind::Unknown),
        ("json_query", Some(("EMPTY OBJECT", _))) => literal(Value::text("{}"), TypeKind::Unknown),
        (_, Some((words, _))) => {
            return Err(binder.error(
                SqlState::SYNTAX_ERROR,
                format!("{}() does not take {words}", name.to_uppercase()),
                span,
            ));
        }
    };
    binder.explicit(value, result, span)
}
