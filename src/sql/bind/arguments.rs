//! Arguments of built-in functions and operators that are not a plain list: named ones, `VARIADIC array` and `ANY (array)`.

use super::{Binder, collation::pass_rules, compare::unnested, position::Start, scope::Scope};
use crate::{
    base::{
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::Value,
    },
    error::{Error, Result},
    sql::{
        expr::{
            Expr, function, operator,
            registry::find_internal,
            resolve::{Failure, is_unknown},
        },
        plan::expressions::BOOL,
    },
};
use sqlparser::{ast, tokenizer::Span};

/// A parameter's name, and the text of its default.
type Parameter = (&'static str, Option<&'static str>);

const PATH_PARAMETERS: &[Parameter] = &[("target", None), ("path", None), ("vars", Some("{}")), ("silent", Some("f"))];

/// The parameters of the built-in functions whose arguments may be named.
fn parameters_of(function: &str) -> &'static [Parameter] {
    const ZERO: Option<&str> = Some("0");
    const TIMESTAMP: &[Parameter] = &[
        ("year", None),
        ("month", None),
        ("mday", None),
        ("hour", None),
        ("min", None),
        ("sec", None),
        ("timezone", None),
    ];
    const SET: &[Parameter] = &[
        ("jsonb_in", None),
        ("path", None),
        ("replacement", None),
        ("create_if_missing", Some("t")),
        ("null_value_treatment", None),
    ];
    match function {
        "make_interval" => &[
            ("years", ZERO),
            ("months", ZERO),
            ("weeks", ZERO),
            ("days", ZERO),
            ("hours", ZERO),
            ("mins", ZERO),
            ("secs", ZERO),
        ],
        "make_date" => &[("year", None), ("month", None), ("day", None)],
        "make_time" => &TIMESTAMP[3..6],
        "make_timestamp" | "make_timestamptz" => TIMESTAMP,
        "jsonb_set" | "jsonb_set_lax" => SET,
        "jsonb_insert" => &[("jsonb_in", None), ("path", None), ("replacement", None), ("insert_after", None)],
        "random" => &[("min", None), ("max", None)],
        "random_normal" => &[("mean", ZERO), ("stddev", None)],
        "array_sort" => &[("array", None), ("descending", None), ("nulls_first", None)],
        "pg_logical_emit_message" => &[("transactional", None), ("prefix", None), ("message", None), ("flush", None)],
        "pg_create_logical_replication_slot" => &[
            ("slot_name", None),
            ("plugin", None),
            ("temporary", Some("f")),
            ("twophase", Some("f")),
            ("failover", None),
        ],
        "pg_replication_slot_advance" => &[("slot_name", None), ("upto_lsn", None)],
        "uuidv7" => &[("shift", None)],
        "parse_ident" => &[("str", None), ("strict", None)],
        path if path.starts_with("jsonb_path_") => PATH_PARAMETERS,
        _ => &[],
    }
}

/// The arguments in the order of the parameters, with defaults for those that were skipped. `None` if they do not fit.
pub(super) fn in_order<'t>(
    function: &str,
    arguments: Vec<(Expr, &'t ast::Expr)>,
    names: &[Option<String>],
) -> Option<Vec<(Expr, &'t ast::Expr)>> {
    let (parameters, first_tree) = (parameters_of(function), arguments.first()?.1);
    let mut placed = vec![None; parameters.len()];
    for (position, (argument, name)) in arguments.into_iter().zip(names).enumerate() {
        let position = name.as_ref().map_or(Some(position), |name| parameters.iter().position(|it| it.0 == name))?;
        if placed.get_mut(position)?.replace(argument).is_some() {
            return None;
        }
    }
    let count = placed.iter().rposition(Option::is_some)? + 1;
    let default = |text: &str| (literal(Value::text(text), TypeKind::Unknown), first_tree);
    placed.into_iter().zip(parameters).take(count).map(|(argument, (_, text))| argument.or(text.map(default))).collect()
}

/// The array of an argument that is written `VARIADIC array`, which the parser makes a call of.
pub(super) fn variadic_operand(tree: &ast::Expr) -> Option<&ast::Expr> {
    let ast::Expr::Function(call) = tree else { return None };
    let ([name], ast::FunctionArguments::List(list)) = (&call.name.0[..], &call.args) else { return None };
    let is_marker = name.as_ident().is_some_and(|name| name.quote_style.is_none() && name.value == "VARIADIC");
    match &list.args[..] {
        [ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(array))] if is_marker => Some(array),
        _ => None,
    }
}

pub(super) fn literal(value: Value, kind: TypeKind) -> Expr {
    Expr::Literal { value, data_type: DataType::of(kind) }
}

impl Binder<'_> {
    /// `name(fixed…, VARIADIC array)`, whose array is the last argument.
    pub(super) fn variadic_call(&mut self, name: &str, bound: Vec<(Expr, &ast::Expr)>, span: Span) -> Result<Expr> {
        let mut types: Vec<DataType> = bound.iter().map(|(argument, _)| argument.data_type()).collect();
        if !function::candidates(name).any(|signature| signature.variadic && signature.arguments.len() == types.len()) {
            return Err(self.at(function::unresolved(name, &types, Failure::None), span));
        }
        match types.last_mut() {
            Some(last) if last.array => *last = last.element(),
            Some(last) if is_unknown(*last) && name.contains("extract_path") => {}
            _ => return Err(self.error(SqlState::DATATYPE_MISMATCH, "VARIADIC argument must be an array", span)),
        }
        let mut resolved = function::resolve(name, &types).map_err(|error| self.at(error, span))?;
        self.context.need_built_in(name, resolved.declared);
        resolved.arguments.last_mut().into_iter().for_each(|last| last.array = true);
        let mut arguments = vec![literal(Value::text(name), TypeKind::Text)];
        for ((argument, tree), to) in bound.into_iter().zip(resolved.arguments) {
            arguments.push(self.argument(argument, to, tree)?);
        }
        Ok(Expr::Call { function: find_internal("variadic_call")?, arguments, data_type: resolved.result })
    }

    /// `left operator ANY | ALL (right)` with any operator.
    pub(super) fn any_or_all(
        &mut self,
        (left, right): (&ast::Expr, &ast::Expr),
        op: &ast::BinaryOperator,
        all: bool,
        scope: Scope<'_>,
    ) -> Result<Expr> {
        let symbol = super::expression::operator_symbol(op);
        if operator::comparison_of(&symbol).is_some() {
            return self.quantified(left, op, right, all, scope);
        }
        let operand = self.expression(left, scope)?;
        let array = match unnested(right) {
            ast::Expr::Subquery(query) => self.array_subplan(query, scope)?,
            _ => self.expression(right, scope)?,
        };
        let wrong =
            |message: &str| Err(Error::new(SqlState::WRONG_OBJECT_TYPE, format!("op ANY/ALL (array) {message}")));
        if !array.data_type().array && !is_unknown(array.data_type()) {
            return wrong("requires array on right side");
        }
        let resolved = operator::resolve(&symbol, &[operand.data_type(), array.data_type().element()])?;
        let (BOOL, &[left_type, element @ DataType { array: false, .. }]) = (resolved.result, &resolved.arguments[..])
        else {
            return wrong("requires operator to yield boolean");
        };
        let mut operands = [
            self.argument(operand, left_type, left)?,
            self.implicit(array, DataType { array: true, ..element }, right.start())?,
        ];
        pass_rules(self.context, &symbol, &mut operands);
        let mut arguments =
            vec![literal(Value::text(symbol), TypeKind::Text), literal(Value::Bool(all), TypeKind::Bool)];
        arguments.extend(operands);
        Ok(Expr::Call { function: find_internal("quantified_operator")?, arguments, data_type: BOOL })
    }
}
