//! Expressions: the tree's forms, each to what it means.

use super::{
    Binder,
    collation::{collated, collation_named, pass_rules},
    compare::unnested,
    composite::Argument,
    literal::{UNKNOWN, constant, interval_type},
    position::Start,
    scope::Scope,
    share::{Shared, repeat},
};
use crate::{
    base::{
        fiber,
        limits::EXPRESSION_DEPTH_MAX,
        sqlstate::SqlState,
        types::{DataType, DeclaredType, TypeKind},
        value::Value,
    },
    error::Result,
    sql::{
        builtin::type_names,
        expr::{self, Comparison, Expr, operator, resolve::is_unknown},
        names,
        plan::expressions::{BOOL, data_type},
    },
};
use sqlparser::{
    ast::{self, BinaryOperator, Spanned, UnaryOperator},
    tokenizer::Span,
};

/// Work of binding one node, resolving its overloads included, in the units of [`fiber::charge`].
const NODE_UNITS: usize = 1000;
/// Operators in a row up to which they are calls within calls, which the rest of the planner knows more about.
const NESTED_LINKS_MAX: usize = 16;

impl Binder<'_> {
    /// Binds an expression; its type may still be unknown (a literal or parameter that nothing decided).
    pub(super) fn expression(&mut self, tree: &ast::Expr, scope: Scope<'_>) -> Result<Expr> {
        let first_subplan = self.subplans.len();
        let outer = std::mem::replace(&mut self.may_be_grouped, scope.clause.may_be_grouped());
        let bound = self.descend(|binder| binder.expression_node(tree, scope));
        self.may_be_grouped = outer;
        let mut bound = bound?;
        self.trace_expression(tree, &bound);
        self.defer_subqueries(&mut bound, first_subplan, scope)?;
        Ok(bound)
    }

    /// Binds one level further down, if that is not too deep.
    pub(super) fn descend(&mut self, level: impl FnOnce(&mut Self) -> Result<Expr>) -> Result<Expr> {
        let depth = &self.context.state.expression_depth;
        if depth.get() >= EXPRESSION_DEPTH_MAX {
            return Err(expr::too_deep());
        }
        fiber::charge(NODE_UNITS);
        depth.set(depth.get() + 1);
        let bound = fiber::recurse(|| level(self));
        depth.set(depth.get() - 1);
        bound
    }

    fn expression_node(&mut self, tree: &ast::Expr, scope: Scope<'_>) -> Result<Expr> {
        use ast::Expr as E;
        match tree {
            E::Nested(inner) => self.expression(inner, scope),
            E::Identifier(name) if is_bare_call(name) => self.call(&names::fold(name), &[], scope, name.span),
            E::Identifier(name) => self.column_or_row(name, scope),
            E::QualifiedWildcard(table, _) => self.qualified_row(table, scope),
            E::CompoundIdentifier(parts) => self.column_or_call(tree, parts, scope),
            E::Value(value) => self.literal(value),
            E::TypedString(typed) => self.typed_string(typed),
            E::Interval(interval) => self.interval(interval, tree.start()),
            E::BinaryOp { left, op, right } => self.binary(tree, left, op, right, scope),
            E::UnaryOp { op, expr } => self.unary(*op, expr, tree, scope),
            E::Cast { kind, expr, data_type, format } => match (kind, format) {
                (_, Some(_)) => Err(self.other_dialect("CAST with FORMAT", tree.start())),
                (ast::CastKind::Cast, None) => self.cast(expr, data_type, false, scope),
                (ast::CastKind::DoubleColon, None) => self.cast(expr, data_type, true, scope),
                (ast::CastKind::TryCast | ast::CastKind::SafeCast, None) => {
                    Err(self.other_dialect("a cast that gives NULL on errors", tree.start()))
                }
            },
            E::IsNull(operand) => self.is_null(operand, false, scope),
            E::IsNotNull(operand) => self.is_null(operand, true, scope),
            E::IsTrue(operand) => self.is_bool(operand, true, false, "IS TRUE", scope),
            E::IsNotTrue(operand) => self.is_bool(operand, true, true, "IS NOT TRUE", scope),
            E::IsFalse(operand) => self.is_bool(operand, false, false, "IS FALSE", scope),
            E::IsNotFalse(operand) => self.is_bool(operand, false, true, "IS NOT FALSE", scope),
            E::IsUnknown(operand) => self.is_unknown(operand, false, scope),
            E::IsNotUnknown(operand) => self.is_unknown(operand, true, scope),
            E::IsDistinctFrom(left, right) => self.distinct_from(left, right, Comparison::DistinctFrom, scope),
            E::IsNotDistinctFrom(left, right) => self.distinct_from(left, right, Comparison::NotDistinctFrom, scope),
            E::In { expr, target: ast::InTarget::List(list), negated, global: false } => {
                self.in_list(expr, list, *negated, scope)
            }
            E::In { expr, target: ast::InTarget::Subquery(subquery), negated, global: false } => {
                let comparison = if *negated { Comparison::NotEqual } else { Comparison::Equal };
                self.quantified_subquery(expr, subquery, comparison, *negated, scope)
            }
            E::Between { expr, negated, low, high } => self.between(expr, low, high, *negated, scope),
            E::AnyOp { left, compare_op, right, is_some: _ } => {
                self.any_or_all((left, right), compare_op, false, scope)
            }
            E::AllOp { left, compare_op, right } => self.any_or_all((left, right), compare_op, true, scope),
            E::Case { case_token: _, end_token: _, operand, conditions, else_result } => {
                self.case(operand.as_deref(), conditions, else_result.as_deref(), scope)
            }
            E::Tuple(parts) => self.row(&parts.iter().map(Argument::of).collect::<Vec<_>>(), scope),
            E::Array(array) => self.array(array, false, scope),
            E::Exists { subquery, negated } => self.exists(subquery, *negated, scope),
            E::Subquery(query) => self.scalar_subquery(query, scope),
            E::Function(function) => self.function(function, scope),
            E::Collate { expr, collation } => self.collate(expr, collation, scope),
            other => self.special(other, scope),
        }
    }

    /// Binds an expression that must be a condition.
    pub(super) fn condition(&mut self, tree: &ast::Expr, place: &str, scope: Scope<'_>) -> Result<Expr> {
        let bound = self.expression(tree, scope)?;
        if is_bool(&bound) { Ok(bound) } else { self.boolean(bound, place, tree.start()) }
    }

    /// A constant or a parameter.
    fn literal(&mut self, tree: &ast::ValueWithSpan) -> Result<Expr> {
        match &tree.value {
            ast::Value::Placeholder(name) => self.parameter(name, tree.span),
            _ => constant(self.source, tree),
        }
    }

    fn interval(&mut self, interval: &ast::Interval, span: Span) -> Result<Expr> {
        let to = interval_type(self.source, interval, span)?;
        let literal = if let ast::Expr::Value(value) = &*interval.value { Some(self.literal(value)?) } else { None };
        match literal {
            Some(literal @ Expr::Literal { value: Value::Text(_), data_type: UNKNOWN }) => {
                self.explicit(literal, to, span)
            }
            _ => Err(self.error(SqlState::SYNTAX_ERROR, "INTERVAL takes a string literal", span)),
        }
    }

    fn typed_string(&mut self, typed: &ast::TypedString) -> Result<Expr> {
        let ast::TypedString { data_type, value, uses_odbc_syntax } = typed;
        let span = value.span;
        if *uses_odbc_syntax {
            return Err(self.other_dialect("an ODBC escape", span));
        }
        let to = match data_type {
            // Without a length it is `character(1)` everywhere but here.
            ast::DataType::Char(None) | ast::DataType::Character(None) => DataType::of(TypeKind::Bpchar).into(),
            ast::DataType::Bit(None) => DataType::of(TypeKind::Bit).into(),
            other => self.cast_type(other).map_err(|error| self.at(error, span))?,
        };
        let literal = self.literal(value)?;
        if !is_unknown(literal.data_type()) {
            return Err(self.other_dialect("a type name before a constant other than a string", span));
        }
        self.cast_to(literal, to, span)
    }

    pub(super) fn cast_type(&self, name: &ast::DataType) -> Result<DeclaredType> {
        let stored = self.is_stored_default().then(|| type_names::without_foreign_modifier(name)).flatten();
        stored.map_or_else(|| self.declared_type(name), |it| Ok(it.into()))
    }

    fn cast(&mut self, operand: &ast::Expr, to: &ast::DataType, colons: bool, scope: Scope<'_>) -> Result<Expr> {
        let data_type = self.cast_type(to).map_err(|error| {
            let operator = self.operator_span(operand);
            let behind = sqlparser::tokenizer::Location::new(operator.start.line, operator.start.column + 2);
            self.at(error, if colons { Span::new(behind, behind) } else { operand.start() })
        })?;
        let bound = self.cast_operand(operand, data_type.data_type, scope)?;
        self.cast_to(bound, data_type, operand.start()).map_err(|error| {
            // A missing cast is shown at the `::`, a bad value where it stands.
            if colons && error.state() == SqlState::CANNOT_COERCE {
                let position = self.source.position(self.operator_span(operand).start);
                return error.with_position(position);
            }
            error
        })
    }

    fn is_null(&mut self, operand: &ast::Expr, negated: bool, scope: Scope<'_>) -> Result<Expr> {
        let bound = self.expression(operand, scope)?;
        let bound = self.settle(bound, operand.start())?;
        // Dropped and missing fields are NULL, which matters only to IS NOT NULL.
        let bound = if negated { super::anonymous_rows::live_fields(bound, self.context.catalog)? } else { bound };
        Ok(Expr::IsNull { operand: Box::new(bound), negated })
    }

    fn is_bool(&mut self, operand: &ast::Expr, is: bool, negated: bool, place: &str, scope: Scope<'_>) -> Result<Expr> {
        let bound = self.condition(operand, place, scope)?;
        Ok(Expr::IsBool { operand: Box::new(bound), is, negated })
    }

    fn is_unknown(&mut self, operand: &ast::Expr, negated: bool, scope: Scope<'_>) -> Result<Expr> {
        let place = if negated { "IS NOT UNKNOWN" } else { "IS UNKNOWN" };
        let bound = self.condition(operand, place, scope)?;
        Ok(Expr::IsNull { operand: Box::new(bound), negated })
    }

    fn distinct_from(
        &mut self,
        left: &ast::Expr,
        right: &ast::Expr,
        comparison: Comparison,
        scope: Scope<'_>,
    ) -> Result<Expr> {
        let left_bound = (self.expression(left, scope)?, left.start());
        let right_bound = (self.expression(right, scope)?, right.start());
        self.compare(comparison, left_bound, right_bound, Span::empty())
            .map_err(|error| self.at(error, self.operator_span(left)))
    }

    fn binary(
        &mut self,
        tree: &ast::Expr,
        left: &ast::Expr,
        op: &BinaryOperator,
        right: &ast::Expr,
        scope: Scope<'_>,
    ) -> Result<Expr> {
        if matches!(op, BinaryOperator::And | BinaryOperator::Or) {
            return self.logic(tree, op, scope);
        }
        if chains(op) {
            return self.chain(tree, scope);
        }
        if *op == BinaryOperator::PGExp {
            return self.power(tree, scope);
        }
        let symbol = operator_symbol(op);
        let left_bound = self.expression(left, scope)?;
        let Some(comparison) = operator::comparison_of(&symbol) else {
            let right_bound = self.expression(right, scope)?;
            if *op == BinaryOperator::Overlaps {
                return self.overlaps([(left_bound, left), (right_bound, right)]);
            }
            return self.operator(&symbol, vec![(left_bound, left), (right_bound, right)], left);
        };
        let compared = match (left_bound, unnested(right)) {
            (Expr::Row(fields), ast::Expr::Subquery(query)) => self.row_with_subquery(fields, query, comparison, scope),
            (left_bound, _) => {
                let right_bound = self.expression(right, scope)?;
                self.compare(comparison, (left_bound, left.start()), (right_bound, right.start()), Span::empty())
            }
        };
        // Finding the operator in the text takes time in proportion to all that stands before it.
        compared.map_err(|error| self.at(error, self.operator_span(left)))
    }

    /// An operator that is a function, over bound operands.
    pub(super) fn operator(
        &mut self,
        symbol: &str,
        operands: Vec<(Expr, &ast::Expr)>,
        before: &ast::Expr,
    ) -> Result<Expr> {
        let types: Vec<DataType> = operands.iter().map(|(operand, _)| data_type(operand)).collect();
        fiber::charge(NODE_UNITS);
        let resolved = match operator::resolve(symbol, &types) {
            Ok(resolved) => resolved,
            Err(error) => {
                let span = if operands.len() == 1 { before.start() } else { self.operator_span(before) };
                return Err(self.at(error, span));
            }
        };
        self.context.require_known(resolved.function.implementation())?;
        let mut arguments = Vec::with_capacity(operands.len());
        for ((operand, tree), &to) in operands.into_iter().zip(&resolved.arguments) {
            arguments.push(self.argument(operand, to, tree)?);
        }
        pass_rules(self.context, symbol, &mut arguments);
        Ok(super::row_comparison::call(symbol, resolved.function, arguments, resolved.result, self.context.catalog))
    }

    /// An argument in the type that resolution chose; its place is looked up only for an error.
    pub(super) fn argument(&mut self, bound: Expr, to: DataType, tree: &ast::Expr) -> Result<Expr> {
        let from = data_type(&bound);
        let is_same_kind = from.kind == to.kind || (from.kind, to.kind) == (TypeKind::UnicodeCitext, TypeKind::Citext);
        if is_same_kind && from.array == to.array && from.kind != TypeKind::Unknown {
            return Ok(bound);
        }
        self.implicit_or_text(bound, to, Span::empty()).map_err(|error| self.at(error, tree.start()))
    }

    /// As an implicit cast, or to text what `||` writes as text.
    fn implicit_or_text(&mut self, bound: Expr, to: DataType, span: Span) -> Result<Expr> {
        if to.kind == TypeKind::Text && !to.array {
            self.explicit(bound, to, span)
        } else {
            self.implicit(bound, to, span)
        }
    }

    /// Operators that follow each other, without recursion along the chain.
    fn chain(&mut self, tree: &ast::Expr, scope: Scope<'_>) -> Result<Expr> {
        let mut links = Vec::new();
        let mut next = tree;
        while let ast::Expr::BinaryOp { left, op, right } = next
            && chains(op)
        {
            links.push((op, &**left, &**right));
            next = left;
        }
        let is_long = links.len() > NESTED_LINKS_MAX;
        let mut bound = self.expression(next, scope)?;
        for (op, left, right) in links.into_iter().rev() {
            let right_bound = self.expression(right, scope)?;
            bound = self.operator(&operator_symbol(op), vec![(bound, left), (right_bound, right)], left)?;
            if is_long {
                bound = flattened(bound);
            }
        }
        Ok(bound)
    }

    /// AND and OR chains, without recursion along the chain.
    fn logic(&mut self, tree: &ast::Expr, op: &BinaryOperator, scope: Scope<'_>) -> Result<Expr> {
        let mut operands = Vec::new();
        let mut next = tree;
        loop {
            match next {
                ast::Expr::BinaryOp { left, op: other, right } if other == op => {
                    operands.push(&**right);
                    next = left;
                }
                first => {
                    operands.push(first);
                    break;
                }
            }
        }
        let place = if *op == BinaryOperator::And { "AND" } else { "OR" };
        let bound: Result<Vec<Expr>> =
            operands.into_iter().rev().map(|operand| self.condition(operand, place, scope)).collect();
        Ok(if *op == BinaryOperator::And { Expr::And(bound?) } else { Expr::Or(bound?) })
    }

    fn unary(&mut self, op: UnaryOperator, operand: &ast::Expr, tree: &ast::Expr, scope: Scope<'_>) -> Result<Expr> {
        let symbol = match op {
            UnaryOperator::Not => {
                let bound = self.condition(operand, "NOT", scope)?;
                return Ok(Expr::Not(Box::new(bound)));
            }
            UnaryOperator::Minus | UnaryOperator::Plus => return self.power(tree, scope),
            UnaryOperator::BitwiseNot => "~",
            UnaryOperator::PGSquareRoot => "|/",
            UnaryOperator::PGCubeRoot => "||/",
            UnaryOperator::PGAbs => "@",
            UnaryOperator::PGPrefixFactorial => "!!",
            other => return Err(self.unsupported(&format!("the operator {other}"), tree.start())),
        };
        let bound = self.expression(operand, scope)?;
        self.operator(symbol, vec![(bound, operand)], tree)
    }

    fn case(
        &mut self,
        operand: Option<&ast::Expr>,
        conditions: &[ast::CaseWhen],
        otherwise: Option<&ast::Expr>,
        scope: Scope<'_>,
    ) -> Result<Expr> {
        let mut shared = Shared::default();
        let subject = match operand {
            Some(operand) => {
                let bound = self.expression(operand, scope)?;
                Some((shared.operand(self.settle(bound, operand.start())?), operand.start()))
            }
            None => None,
        };
        let mut tests = Vec::with_capacity(conditions.len());
        let mut results = Vec::with_capacity(conditions.len() + 1);
        for ast::CaseWhen { condition, result } in conditions {
            let span = condition.start();
            tests.push(match &subject {
                Some((subject, subject_span)) => {
                    let value = (self.expression(condition, scope)?, span);
                    let subject = (repeat(self.context, subject)?, *subject_span);
                    self.compare(Comparison::Equal, subject, value, span)?
                }
                None => self.condition(condition, "CASE/WHEN", scope)?,
            });
            results.push((self.expression(result, scope)?, result.start()));
        }
        // A missing ELSE counts as ELSE NULL, so the result has no length or precision.
        let fallback = match otherwise {
            Some(otherwise) => (self.expression(otherwise, scope)?, otherwise.start()),
            None => (Expr::Literal { value: Value::Null, data_type: UNKNOWN }, Span::empty()),
        };
        // PostgreSQL lets ELSE speak first when it looks for the common type.
        results.insert(0, fallback);
        let (mut results, data_type) = self.unify(results, "CASE")?;
        let fallback = results.remove(0);
        let otherwise = otherwise.map(|_| Box::new(fallback));
        Ok(shared.around(Expr::Case { branches: tests.into_iter().zip(results).collect(), otherwise, data_type }))
    }

    fn collate(&mut self, operand: &ast::Expr, collation: &ast::ObjectName, scope: Scope<'_>) -> Result<Expr> {
        let bound = self.expression(operand, scope)?;
        let named = collation_named(self, collation, bound.data_type())?;
        Ok(collated(self.settle(bound, collation.span())?, named))
    }

    /// `[NOT] [I]LIKE` with its ESCAPE.
    pub(super) fn like(
        &mut self,
        symbol: &str,
        operand: &ast::Expr,
        pattern: &ast::Expr,
        escape: Option<&ast::Expr>,
        scope: Scope<'_>,
    ) -> Result<Expr> {
        let bound = self.expression(operand, scope)?;
        let bound_pattern = self.expression(pattern, scope)?;
        let mut call = self.operator(symbol, vec![(bound, operand), (bound_pattern, pattern)], operand)?;
        if let Some(escape) = escape {
            let bound = self.expression(escape, scope)?;
            let bound = self.implicit(bound, DataType::of(TypeKind::Text), escape.start())?;
            if let Expr::Call { arguments, .. } = &mut call {
                arguments.push(bound);
            }
        }
        Ok(call)
    }

    /// Where the operator behind an operand stands in the text.
    pub(super) fn operator_span(&self, left: &ast::Expr) -> Span {
        self.behind(left.span())
    }

    /// The place of the next word or symbol behind a piece of the text.
    pub(super) fn behind(&self, span: Span) -> Span {
        let end = span.end;
        if end.line == 0 {
            return Span::empty();
        }
        let from = self.source.offset(end);
        let rest = self.source.text().get(from..).unwrap_or_default();
        let next = from + rest.bytes().take_while(|&byte| byte.is_ascii_whitespace() || byte == b')').count();
        super::SourceText::span(next..next)
    }
}

/// Calls without brackets that the grammar takes for columns. A column of such a name is quoted.
fn is_bare_call(name: &ast::Ident) -> bool {
    let is = |word: &str| name.value.eq_ignore_ascii_case(word);
    name.quote_style.is_none() && (is("current_schema") || is("current_role"))
}

/// Whether an operator may stand in a row of thousands.
fn chains(op: &BinaryOperator) -> bool {
    use BinaryOperator as B;
    matches!(op, B::Plus | B::Minus | B::Multiply | B::Divide | B::Modulo | B::StringConcat)
}

/// A call of which the first argument is a chain, or a call that may begin one, as one chain.
fn flattened(bound: Expr) -> Expr {
    let Expr::Call { function, mut arguments, data_type } = bound else { return bound };
    match (arguments.pop(), arguments.pop()) {
        (Some(right), Some(Expr::Chain { mut operands, mut links })) => {
            operands.push(right);
            links.push((function, data_type));
            Expr::Chain { operands, links }
        }
        (Some(right), Some(left)) => Expr::Chain { operands: vec![left, right], links: vec![(function, data_type)] },
        (last, _) => Expr::Call { function, arguments: last.into_iter().collect(), data_type },
    }
}

fn is_bool(expr: &Expr) -> bool {
    data_type(expr) == BOOL
}

/// The operator's symbol as the operator tables have it.
pub(super) fn operator_symbol(op: &BinaryOperator) -> String {
    match op {
        BinaryOperator::NotEq => "<>".to_owned(),
        BinaryOperator::PGBitwiseXor => "#".to_owned(),
        // One of another schema keeps that in its name, and so is not found.
        BinaryOperator::PGCustomBinaryOperator(parts) => match parts.as_slice() {
            [schema, symbol] if schema.eq_ignore_ascii_case("pg_catalog") => symbol.clone(),
            parts => parts.join("."),
        },
        other => other.to_string(),
    }
}
