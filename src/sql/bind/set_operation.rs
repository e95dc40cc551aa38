//! UNION, INTERSECT and EXCEPT.
//!
//! The parser gives a chain of them as a tree that is as deep as the chain is long. It is bound in a loop, and into a plan whose
//! depth does not depend on the number of arms: all arms are appended, each row marked with its arm, and equal rows are grouped.

use super::{
    Binder, Query,
    coerce::modifier_limits_values,
    collation::{require_equality, without_length},
    errors::no_common_type,
    size::check_depth,
};
use crate::{
    base::{
        fiber,
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::Value,
    },
    error::{Error, Result},
    sql::{
        expr::{
            Aggregate, Comparison, Expr,
            function::{self, AggregateFunction, Function},
            functions::series::SERIES,
            resolve::{common_type, is_unknown},
        },
        plan::{
            coordinated::{Operation, SetCall, SetFunction, SetFunctions},
            expressions::{column, columns},
            logical::Logical,
        },
    },
};
use sqlparser::{
    ast::{SetExpr, SetOperator, SetQuantifier, Spanned},
    tokenizer::Span,
};

const INT8: DataType = DataType::of(TypeKind::Int8);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Operator {
    UnionAll,
    Union,
    Except,
    Intersect,
    ExceptAll,
    IntersectAll,
}

impl Operator {
    fn name(self) -> &'static str {
        match self {
            Operator::UnionAll | Operator::Union => "UNION",
            Operator::Except | Operator::ExceptAll => "EXCEPT",
            Operator::Intersect | Operator::IntersectAll => "INTERSECT",
        }
    }

    /// Whether it depends on how often its operands have a row. Such an operator is a chain of its own.
    fn counts(self) -> bool {
        matches!(self, Operator::ExceptAll | Operator::IntersectAll)
    }
}

/// An operand, with the operator that combines it with everything to its left. The first one adds its rows, as by UNION ALL.
struct Arm<'t> {
    operator: Operator,
    query: Query,
    tree: &'t SetExpr,
}

impl Binder<'_> {
    /// A chain of set operations of equal precedence.
    pub(super) fn set_operation(&mut self, chain: &SetExpr) -> Result<Query> {
        let (leftmost, links) = self.links(chain)?;
        let first = |query| Arm { operator: Operator::UnionAll, query, tree: leftmost };
        let mut arms = vec![first(self.set_expression(leftmost)?)];
        let mut types: Vec<DataType> = arms[0].query.fields.iter().map(|field| field.data_type).collect();
        // Up to here duplicates are removed in the end, so UNION ALL is the same as UNION.
        let last_distinct = links.iter().rposition(|(operator, _)| *operator != Operator::UnionAll);
        let mut removes_rows = false;
        for (place, (operator, tree)) in links.into_iter().enumerate() {
            let arm = Arm { operator, query: self.set_expression(tree)?, tree };
            let common = self.common_types(&types, &arm)?;
            // Rows are compared in the types that they have at that point: a later cast may make different values equal.
            if removes_rows && common.iter().zip(&types).any(|(new, old)| new.kind != old.kind) {
                let so_far = self.without_duplicates(arms, &types)?;
                check_depth(&so_far.plan)?;
                (arms, removes_rows) = (vec![first(so_far)], false);
            }
            types = common;
            removes_rows |= matches!(operator, Operator::Except | Operator::Intersect);
            arms.push(arm);
            if operator.counts() {
                return self.counted(arms, &types, operator);
            }
            if Some(place) == last_distinct {
                (arms, removes_rows) = (vec![first(self.without_duplicates(arms, &types)?)], false);
            }
        }
        if arms.len() == 1 {
            return arms.pop().map(|arm| arm.query).ok_or_else(|| Error::internal("a set operation without arms"));
        }
        self.appended(arms, &types, |_, _, plan| plan)
    }

    /// The UNION of two queries that are bound already.
    pub(super) fn union_of(
        &mut self,
        left: (Query, &SetExpr),
        right: (Query, &SetExpr),
        is_distinct: bool,
    ) -> Result<Query> {
        let [left, right] = [left, right].map(|(query, tree)| Arm { operator: Operator::Union, query, tree });
        let types: Vec<DataType> = left.query.fields.iter().map(|field| field.data_type).collect();
        let types = self.common_types(&types, &right)?;
        match is_distinct {
            true => self.without_duplicates(vec![left, right], &types),
            false => self.appended(vec![left, right], &types, |_, _, plan| plan),
        }
    }

    /// EXCEPT ALL or INTERSECT ALL of two arms: each distinct row, repeated as often as its counts in the two say.
    fn counted(&mut self, arms: Vec<Arm<'_>>, types: &[DataType], operator: Operator) -> Result<Query> {
        types.iter().try_for_each(|&data_type| require_equality(self.source, data_type, Span::empty()))?;
        let marked = |number: usize, _, plan: Logical| {
            let expressions = columns(plan.types()).into_iter().chain([integer(number)]).collect();
            plan.projected(expressions)
        };
        let Query { plan, fields } = self.appended(arms, types, marked)?;
        let (width, groups) = (fields.len(), columns(fields.iter().map(|field| field.data_type)));
        let count_of = |arm: usize| Aggregate {
            filter: Some(compared(column(width, INT8), Comparison::Equal, integer(arm))),
            ..aggregate(AggregateFunction::CountRows, Vec::new())
        };
        let grouped = Logical::Aggregate {
            input: Box::new(plan),
            groups: groups.clone(),
            aggregates: vec![count_of(0), count_of(1)],
        };
        let (left, right) = (column(width, INT8), column(width + 1, INT8));
        let copies = match operator {
            Operator::ExceptAll => {
                Expr::Call { function: Function::Subtract, arguments: vec![left, right], data_type: INT8 }
            }
            _ => {
                let branches = vec![(compared(left.clone(), Comparison::Less, right.clone()), left)];
                Expr::Case { branches, otherwise: Some(Box::new(right)), data_type: INT8 }
            }
        };
        let function = SetFunction::Registered(function::resolve(SERIES, &[INT8, INT8])?.function);
        let series = SetFunctions::of(vec![SetCall { function, arguments: vec![integer(1), copies], data_type: INT8 }]);
        let plan = grouped.sequential(Operation::SetFunctions(series)).projected(groups);
        check_depth(&plan)?;
        Ok(Query { plan, fields })
    }

    /// The leftmost operand of a chain, and the others from left to right with their operators.
    fn links<'t>(&self, chain: &'t SetExpr) -> Result<(&'t SetExpr, Vec<(Operator, &'t SetExpr)>)> {
        let mut links: Vec<(Operator, &SetExpr)> = Vec::new();
        let mut rest = chain;
        while let SetExpr::SetOperation { left, op, set_quantifier, right } = rest {
            let operator = self.set_operator(op, set_quantifier, right)?;
            let is_tighter = |operator| operator == Operator::Intersect;
            if links.last().is_some_and(|(outer, _)| {
                is_tighter(*outer) != is_tighter(operator) || outer.counts() || operator.counts()
            }) {
                break;
            }
            links.push((operator, right));
            rest = left;
        }
        links.reverse();
        Ok((rest, links))
    }

    fn set_operator(&self, op: &SetOperator, quantifier: &SetQuantifier, right: &SetExpr) -> Result<Operator> {
        let operator = match op {
            SetOperator::Union => Operator::Union,
            SetOperator::Except => Operator::Except,
            SetOperator::Intersect => Operator::Intersect,
            SetOperator::Minus => return Err(self.other_dialect("MINUS", right.span()).with_hint("Use EXCEPT.")),
        };
        let name = operator.name();
        match quantifier {
            SetQuantifier::None | SetQuantifier::Distinct => Ok(operator),
            SetQuantifier::All if operator == Operator::Union => Ok(Operator::UnionAll),
            SetQuantifier::All if operator == Operator::Except => Ok(Operator::ExceptAll),
            SetQuantifier::All => Ok(Operator::IntersectAll),
            SetQuantifier::ByName | SetQuantifier::AllByName | SetQuantifier::DistinctByName => {
                Err(self.other_dialect(&format!("{name} BY NAME"), right.span()))
            }
        }
    }

    /// The column types of a chain with one more arm.
    fn common_types(&self, so_far: &[DataType], arm: &Arm<'_>) -> Result<Vec<DataType>> {
        let name = arm.operator.name();
        if arm.query.fields.len() != so_far.len() {
            let message = format!("each {name} query must have the same number of columns");
            return Err(self.error(SqlState::SYNTAX_ERROR, message, arm.tree.span()));
        }
        let common = |(&left, right): (&DataType, DataType)| match common_type(&[left, right]) {
            // Within a UNION, a later arm may still give a type to a column of untyped literals.
            _ if is_unknown(left) && is_unknown(right) && name == "UNION" => Ok(left),
            Some(common) => Ok(common),
            None => Err(no_common_type(self.source, name, left, right, arm.tree.span())),
        };
        so_far.iter().zip(arm.query.fields.iter().map(|field| field.data_type)).map(common).collect()
    }

    /// All rows of all arms in common types. `mark` may add to the plan of each arm, by its number and operator.
    fn appended(
        &mut self,
        arms: Vec<Arm<'_>>,
        types: &[DataType],
        mark: impl Fn(usize, Operator, Logical) -> Logical,
    ) -> Result<Query> {
        let settled = |&data_type: &DataType| common_type(&[data_type]).filter(|_| is_unknown(data_type));
        let types: Vec<DataType> = types.iter().map(|data_type| settled(data_type).unwrap_or(*data_type)).collect();
        let mut fields = arms.first().map(|arm| arm.query.fields.clone()).unwrap_or_default();
        for (field, &data_type) in fields.iter_mut().zip(&types) {
            (field.data_type, field.origin) = (data_type, None);
        }
        let mut inputs = Vec::with_capacity(arms.len());
        for (number, Arm { operator, query, tree }) in arms.into_iter().enumerate() {
            fiber::charge(100 * (types.len() + 1));
            fields
                .iter_mut()
                .zip(&query.fields)
                .for_each(|(all, own)| all.domain = all.domain.filter(|_| all.domain == own.domain));
            let cast =
                |binder: &mut Self, position: usize, expr| binder.in_common_type(expr, types[position], Span::empty());
            let plan = self.retype(query.plan, cast).map_err(|error| self.at(error, tree.span()))?;
            inputs.push(mark(number, operator, plan));
        }
        Ok(Query { plan: with_common_lengths(Logical::Append { inputs }, &types), fields })
    }

    /// The distinct rows that a chain of INTERSECT, or of UNION and EXCEPT, gives.
    fn without_duplicates(&mut self, arms: Vec<Arm<'_>>, types: &[DataType]) -> Result<Query> {
        types.iter().try_for_each(|&data_type| require_equality(self.source, data_type, Span::empty()))?;
        let has = |operator| arms.iter().any(|arm| arm.operator == operator);
        let (intersects, excepts, count) = (has(Operator::Intersect), has(Operator::Except), arms.len());
        if !intersects && !excepts {
            let Query { plan, fields } = self.appended(arms, types, |_, _, plan| plan)?;
            return Ok(Query { plan: Logical::Distinct { input: Box::new(plan) }, fields });
        }
        // Marks grow from left to right, and are odd for the arms that add rows.
        let marked = |number: usize, operator, plan: Logical| {
            let mut expressions = columns(plan.types());
            expressions.push(integer(2 * number + usize::from(operator != Operator::Except)));
            plan.projected(expressions)
        };
        let Query { mut plan, fields } = self.appended(arms, types, marked)?;
        let width = fields.len();
        let of_marks = |function| aggregate(function, vec![column(width, INT8)]);
        let (aggregates, kept) = if excepts {
            // The last arm that has a row decides whether it stays.
            let arguments = vec![column(width, INT8), integer(2)];
            let parity = Expr::Call { function: Function::Remainder, arguments, data_type: INT8 };
            (vec![of_marks(AggregateFunction::Maximum)], compared(parity, Comparison::Equal, integer(1)))
        } else if count == 2 {
            let ends = vec![of_marks(AggregateFunction::Minimum), of_marks(AggregateFunction::Maximum)];
            (ends, compared(column(width, INT8), Comparison::Less, column(width + 1, INT8)))
        } else {
            plan = Logical::Distinct { input: Box::new(plan) };
            let arms_with_row = aggregate(AggregateFunction::CountRows, Vec::new());
            (vec![arms_with_row], compared(column(width, INT8), Comparison::Equal, integer(count)))
        };
        let groups = columns(fields.iter().map(|field| field.data_type));
        let grouped = Logical::Aggregate { input: Box::new(plan), groups: groups.clone(), aggregates };
        Ok(Query { plan: grouped.filtered(vec![kept]).projected(groups), fields })
    }
}

fn integer(value: usize) -> Expr {
    Expr::Literal { value: Value::Int8(value as i64), data_type: INT8 }
}

fn compared(left: Expr, operator: Comparison, right: Expr) -> Expr {
    Expr::Compare { operator, left: Box::new(left), right: Box::new(right) }
}

fn aggregate(function: AggregateFunction, arguments: Vec<Expr>) -> Aggregate {
    Aggregate { function, arguments, distinct: false, filter: None, order_by: Vec::new(), data_type: INT8 }
}

/// An append has the types of its first input. A length or scale that the other inputs lack must go, or an assignment would take
/// their values to be within it.
fn with_common_lengths(append: Logical, common: &[DataType]) -> Logical {
    let (mut types, mut is_changed) = (append.types(), false);
    for (own, common) in types.iter_mut().zip(common) {
        let is_limited = own.shown_modifier() != -1 && modifier_limits_values(*own);
        if is_limited && common.shown_modifier() == -1 {
            (*own, is_changed) = (without_length(*own), true);
        }
    }
    if is_changed { append.projected(columns(types)) } else { append }
}
