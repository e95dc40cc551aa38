//! Comparisons, of rows too, and IN.

use super::{
    Binder,
    anonymous_rows::{described, is_named_row, live_fields},
    coerce::relabelled_column,
    collation::collated_sides,
    expression::operator_symbol,
    position::Start,
    row_comparison::comparable,
    row_identity_texts::{checked_elements, checked_sides},
    scope::Scope,
    share::{Shared, repeat},
};
use crate::{
    base::{
        fiber,
        sqlstate::SqlState,
        types::{DataType, Order, TypeKind},
    },
    error::Result,
    sql::{
        expr::{
            Comparison, Expr,
            cast::is_relabel,
            function::Function,
            operator,
            resolve::{common_type, is_unknown},
        },
        parse::markers::symmetric_bound,
        plan::expressions::{BOOL, data_type, is_free_of_columns},
    },
};
use sqlparser::{ast, tokenizer::Span};

/// Work of finding the type of a comparison, in the units of [`fiber::charge`].
const RESOLVE_UNITS: usize = 500;

impl Binder<'_> {
    /// A comparison of two bound sides; `span` is the operator's place.
    pub(super) fn compare(
        &mut self,
        comparison: Comparison,
        left: (Expr, Span),
        right: (Expr, Span),
        span: Span,
    ) -> Result<Expr> {
        match (left, right) {
            ((Expr::Row(lefts), _), (Expr::Row(rights), _)) => self.compare_rows(comparison, lefts, rights, span),
            (left, right) => super::row_identity::with_key(self.compare_values(comparison, left, right, span)?),
        }
    }

    /// The same where rows count as single values, in which NULLs are equal.
    pub(super) fn compare_values(
        &mut self,
        comparison: Comparison,
        left: (Expr, Span),
        right: (Expr, Span),
        span: Span,
    ) -> Result<Expr> {
        let (left, right) = self.sides(comparison, left, right, span)?;
        Ok(Expr::Compare { operator: comparison, left: Box::new(left), right: Box::new(right) })
    }

    fn sides(
        &mut self,
        comparison: Comparison,
        left: (Expr, Span),
        right: (Expr, Span),
        span: Span,
    ) -> Result<(Expr, Expr)> {
        fiber::charge(RESOLVE_UNITS);
        let [checked_left, checked_right] = checked_sides(self, comparison, [left.0, right.0], span)?;
        let (left, right) = ((checked_left, left.1), (checked_right, right.1));
        let common = operator::comparison(symbol(comparison), data_type(&left.0), data_type(&right.0));
        let common = common.map_err(|error| self.at(error, span))?;
        let mut sides = [self.side(left, common)?, self.side(right, common)?];
        if common.kind.is_row() {
            let [left, right] = sides.map(|side| self.row_side(side, common, comparison));
            sides = [left?, right?];
        }
        let [left, right] = collated_sides(self, comparison, sides, span)?;
        Ok((left, right))
    }

    /// One side of a comparison in the type that is compared. varchar and text compare as they are.
    fn side(&mut self, side: (Expr, Span), common: DataType) -> Result<Expr> {
        let from = data_type(&side.0);
        if !is_unknown(from) && is_relabel(from, common) {
            // An index needs the bare column, but a key of GROUP BY matches only with its cast.
            return Ok(relabelled_column(&side.0).filter(|_| !self.may_be_grouped).cloned().unwrap_or(side.0));
        }
        self.implicit(side.0, common, side.1)
    }

    /// A side that is a row, with its fields where the other side has them, and with the types that comparing them needs.
    fn row_side(&self, row: Expr, common: DataType, comparison: Comparison) -> Result<Expr> {
        let (from, catalog) = (data_type(&row), self.context.catalog);
        if is_named_row(common) {
            Ok(row)
        } else if Order::of(from) == Order::Natural {
            live_fields(row, catalog)
        } else {
            described(comparable(row, !matches!(symbol(comparison), "=" | "<>"), catalog), common)
        }
    }

    fn compare_rows(
        &mut self,
        comparison: Comparison,
        lefts: Vec<Expr>,
        rights: Vec<Expr>,
        span: Span,
    ) -> Result<Expr> {
        if lefts.len() != rights.len() {
            return Err(self.error(SqlState::SYNTAX_ERROR, "unequal number of entries in row expressions", span));
        }
        if lefts.is_empty() {
            return Err(self.error(SqlState::FEATURE_NOT_SUPPORTED, "cannot compare rows of zero length", span));
        }
        let pairs = lefts.into_iter().zip(rights).map(|(left, right)| ((left, span), (right, span)));
        let join = match comparison {
            Comparison::Equal | Comparison::NotDistinctFrom => all,
            Comparison::NotEqual | Comparison::DistinctFrom => some,
            _ => {
                let pairs: Result<Vec<_>> =
                    pairs.map(|(left, right)| self.sides(comparison, left, right, span)).collect();
                return Ok(Expr::CompareRows { operator: comparison, pairs: pairs? });
            }
        };
        let compared: Result<Vec<Expr>> =
            pairs.map(|(left, right)| self.compare_values(comparison, left, right, span)).collect();
        Ok(join(compared?))
    }

    /// `operand [NOT] IN (list)`.
    pub(super) fn in_list(
        &mut self,
        operand: &ast::Expr,
        list: &[ast::Expr],
        negated: bool,
        scope: Scope<'_>,
    ) -> Result<Expr> {
        let span = operand.start();
        let bound = self.expression(operand, scope)?;
        let mut items = Vec::with_capacity(list.len());
        for item in crate::sql::parse::items(self.source, list) {
            let item = item?;
            let mut value = self.expression(&item, scope)?;
            if self.source.names_row_identity() {
                [_, value] = checked_sides(self, Comparison::Equal, [bound.clone(), value], item.start())?;
            }
            items.push((value, item.start()));
        }
        let Some(operand_type) = self.list_type(&bound, &items) else {
            let found = self.equals_one((bound, span), items)?;
            return Ok(if negated { Expr::Not(Box::new(found)) } else { found });
        };
        let operand = comparable(self.side((bound, span), operand_type)?, false, self.context.catalog);
        let mut bound_list = Vec::with_capacity(items.len());
        for (item, place) in items {
            fiber::charge(RESOLVE_UNITS);
            let from = data_type(&item);
            let item = match item {
                item if from == operand_type || (!is_unknown(from) && is_relabel(from, operand_type)) => item,
                item => self.implicit(item, DataType { modifier: -1, ..operand_type }, place)?,
            };
            bound_list.push(item);
        }
        Ok(Expr::InList { operand: Box::new(operand), list: bound_list, negated })
    }

    /// `operand = item OR …`, where each comparison has a type of its own.
    fn equals_one(&mut self, (operand, span): (Expr, Span), items: Vec<(Expr, Span)>) -> Result<Expr> {
        let mut shared = Shared::default();
        let operand = if items.len() > 1 { shared.operand(operand) } else { operand };
        let mut choices = Vec::with_capacity(items.len());
        for (item, place) in items {
            let left = (repeat(self.context, &operand)?, span);
            choices.push(self.compare(Comparison::Equal, left, (item, place), place)?);
        }
        Ok(shared.around(some(choices)))
    }

    /// The one type in which the operand is compared with all items, if that means the same as comparing with each. PostgreSQL
    /// looks for a common type only among constants.
    fn list_type(&self, operand: &Expr, items: &[(Expr, Span)]) -> Option<DataType> {
        if matches!(operand, Expr::Row(_)) {
            return None;
        }
        let is_other_row = |item: DataType| is_named_row(item) && item != data_type(operand);
        if data_type(operand).kind.is_row() && items.iter().any(|(item, _)| is_other_row(data_type(item))) {
            return None;
        }
        let common = self.member_type(data_type(operand), items).ok()?;
        // A literal is compared with a char(n) as one, without trailing blanks, whatever type the columns in the list have.
        let loses_padding = data_type(operand).kind == TypeKind::Bpchar && common.kind != TypeKind::Bpchar;
        if loses_padding && !items.iter().all(|(item, _)| is_free_of_columns(item)) {
            return None;
        }
        let fits = |item: &Expr| {
            fiber::charge(RESOLVE_UNITS);
            is_free_of_columns(item)
                || operator::comparison("=", data_type(operand), data_type(item))
                    .is_ok_and(|own| is_relabel(common, own) || (own.kind.is_integer() && common.kind.is_integer()))
        };
        items.iter().all(|(item, _)| fits(item)).then_some(common)
    }

    /// The type in which a value is compared with every item of a list.
    fn member_type(&self, operand: DataType, items: &[(Expr, Span)]) -> Result<DataType> {
        let common = || {
            let types: Vec<DataType> = items.iter().map(|(item, _)| data_type(item)).chain([operand]).collect();
            common_type(&types).map(|common| DataType { modifier: -1, ..common })
        };
        // Several constants are brought to one type before they are compared, and beside a real that is real.
        let constants = || items.len() > 1 && items.iter().all(|(item, _)| is_free_of_columns(item));
        if operand == DataType::of(TypeKind::Float4)
            && constants()
            && let Some(common) = common()
        {
            return Ok(common);
        }
        let mut operand_type = if is_unknown(operand) { common().unwrap_or(operand) } else { operand };
        for (item, place) in items {
            fiber::charge(RESOLVE_UNITS);
            let item_type = data_type(item);
            // The type that compares with every item; unknown ones follow it.
            if !is_unknown(item_type) || is_unknown(operand_type) {
                let common = operator::comparison("=", operand_type, item_type);
                let common = common.map_err(|error| self.at(error, *place))?;
                if !is_relabel(operand_type, common) || is_unknown(operand_type) {
                    operand_type = common;
                }
            }
        }
        Ok(operand_type)
    }

    /// `left operator ANY | ALL (right)`.
    pub(super) fn quantified(
        &mut self,
        left: &ast::Expr,
        operator: &ast::BinaryOperator,
        right: &ast::Expr,
        all: bool,
        scope: Scope<'_>,
    ) -> Result<Expr> {
        let symbol = operator_symbol(operator);
        let span = left.start();
        let Some(comparison) = operator::comparison_of(&symbol) else {
            return Err(self.unsupported(&format!("{symbol} ANY/ALL"), span));
        };
        if let ast::Expr::Subquery(query) = unnested(right) {
            return self.quantified_subquery(left, query, comparison, all, scope);
        }
        let right_bound = self.expression(right, scope)?;
        let left_bound = self.expression(left, scope)?;
        let [left_bound, right_bound] = checked_elements(self, comparison, [left_bound, right_bound], span)?;
        self.quantified_over((left_bound, span), (right_bound, right.start()), comparison, all)
    }

    /// The comparison of a value with every element of a bound array.
    pub(super) fn quantified_over(
        &mut self,
        (bound, span): (Expr, Span),
        (right, right_span): (Expr, Span),
        comparison: Comparison,
        all: bool,
    ) -> Result<Expr> {
        let (left_type, right_type) = (data_type(&bound), data_type(&right));
        if !right_type.array && !is_unknown(right_type) {
            let message = "op ANY/ALL (array) requires array on right side";
            return Err(self.error(SqlState::WRONG_OBJECT_TYPE, message, span));
        }
        let element = if is_unknown(right_type) { right_type } else { right_type.element() };
        // As an anonymous row it is converted to the type of the elements, whose dropped fields may be others.
        let is_other_row = is_named_row(element) && element != left_type;
        let bound = if is_other_row { live_fields(bound, self.context.catalog)? } else { bound };
        let common = operator::comparison(symbol(comparison), data_type(&bound), element);
        let common = common.map_err(|error| self.at(error, span))?;
        let left = self.side((bound, span), common)?;
        let array_type = DataType { array: true, ..common };
        let right = if !is_unknown(right_type) && is_relabel(element, common) {
            right
        } else {
            self.implicit(right, array_type, right_span)?
        };
        let function = Function::Quantified { comparison, all };
        let arguments = collated_sides(self, comparison, [left, right], span)?.into();
        Ok(Expr::Call { function, arguments, data_type: BOOL })
    }

    /// `operand [NOT] BETWEEN [SYMMETRIC] low AND high`.
    pub(super) fn between(
        &mut self,
        operand: &ast::Expr,
        low: &ast::Expr,
        high: &ast::Expr,
        negated: bool,
        scope: Scope<'_>,
    ) -> Result<Expr> {
        let symmetric = symmetric_bound(low);
        let low = symmetric.unwrap_or(low);
        let mut shared = Shared::default();
        let operand = (shared.bound(self.expression(operand, scope)?), operand.start());
        let low = (self.expression(low, scope)?, low.start());
        let high = (self.expression(high, scope)?, high.start());
        if symmetric.is_none() {
            return Ok(shared.around(self.within(&operand, low, high, negated)?));
        }
        let (low, high) = ((shared.bound(low.0), low.1), (shared.bound(high.0), high.1));
        let ascending = self.within(&operand, low.clone(), high.clone(), negated)?;
        let both = vec![ascending, self.within(&operand, high, low, negated)?];
        Ok(shared.around(if negated { Expr::And(both) } else { Expr::Or(both) }))
    }

    fn within(&mut self, operand: &(Expr, Span), low: (Expr, Span), high: (Expr, Span), negated: bool) -> Result<Expr> {
        let (first, second) = if negated {
            (Comparison::Less, Comparison::Greater)
        } else {
            (Comparison::GreaterOrEqual, Comparison::LessOrEqual)
        };
        let first = self.compare(first, operand.clone(), low, operand.1)?;
        let second = self.compare(second, operand.clone(), high, operand.1)?;
        Ok(if negated { Expr::Or(vec![first, second]) } else { Expr::And(vec![first, second]) })
    }

    /// `(start, end) OVERLAPS (start, end)`, where an end may be given as an interval.
    pub(super) fn overlaps(&mut self, periods: [(Expr, &ast::Expr); 2]) -> Result<Expr> {
        let span = periods[0].1.start();
        let mut shared = Shared::default();
        let mut arguments = Vec::with_capacity(4);
        for (period, tree) in periods {
            let ends = if let Expr::Row(ends) = period { <[Expr; 2]>::try_from(ends).ok() } else { None };
            let Some([mut start, mut end]) = ends else {
                let message = "wrong number of parameters on a side of OVERLAPS expression";
                return Err(self.error(SqlState::SYNTAX_ERROR, message, tree.start()));
            };
            if data_type(&end).kind == TypeKind::Interval {
                start = shared.operand(start);
                end = self.operator("+", vec![(start.clone(), tree), (end, tree)], tree)?;
            }
            arguments.extend([(start, tree), (end, tree)]);
        }
        Ok(shared.around(self.call_bound("overlaps", arguments, span)?))
    }
}

/// The symbol of a comparison, as messages show it.
pub(super) fn symbol(comparison: Comparison) -> &'static str {
    match comparison {
        Comparison::Equal | Comparison::DistinctFrom | Comparison::NotDistinctFrom => "=",
        Comparison::NotEqual => "<>",
        Comparison::Less => "<",
        Comparison::LessOrEqual => "<=",
        Comparison::Greater => ">",
        Comparison::GreaterOrEqual => ">=",
    }
}

/// The expression inside brackets.
pub(super) fn unnested(expr: &ast::Expr) -> &ast::Expr {
    let mut inner = expr;
    while let ast::Expr::Nested(nested) = inner {
        inner = nested;
    }
    inner
}

fn all(mut parts: Vec<Expr>) -> Expr {
    if parts.len() == 1
        && let Some(part) = parts.pop()
    {
        part
    } else {
        Expr::And(parts)
    }
}

fn some(mut parts: Vec<Expr>) -> Expr {
    if parts.len() == 1
        && let Some(part) = parts.pop()
    {
        part
    } else {
        Expr::Or(parts)
    }
}
