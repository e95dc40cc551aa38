//! GROUPING SETS, ROLLUP, CUBE and GROUPING.
//!
//! Each input row is repeated for each set, with NULL for the expressions that the set lacks, and all are grouped at once by
//! the expressions and the number of the set.

use super::{
    Binder,
    aggregate::Output,
    collation::require_equality,
    position::Start,
    scope::{Clause, Namespace, Scope},
    select_state::{GROUPING_BASE, is_output_clause},
    size::count_implied,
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
        expr::{Aggregate, Expr},
        plan::{
            JoinKind,
            expressions::{BOOL, column, columns, conjunction, is_volatile, of_aggregate_mut},
            logical::Logical,
        },
    },
};
use sqlparser::ast::{self, Spanned};
use std::collections::BTreeSet;

/// PostgreSQL's limits.
const SETS_MAX: usize = 4096;
const CUBE_ELEMENTS_MAX: usize = 12;
const GROUPING_ARGUMENTS_MAX: usize = 31;

/// The type of the number of a set.
pub(super) const SET_NUMBER: DataType = DataType::of(TypeKind::Int4);

/// The numbers of the group expressions in a set.
pub(super) type Set = BTreeSet<usize>;

/// Binds the items of one GROUP BY.
pub(super) struct SetBinding<'b, 'a> {
    pub binder: &'b mut Binder<'a>,
    pub grouping: &'b mut super::aggregate::Grouping,
    pub outputs: &'b [Output],
    pub namespace: &'b Namespace,
}

impl SetBinding<'_, '_> {
    /// The sets of a list of items: each combination of one set of each.
    pub fn product(&mut self, trees: &[ast::Expr]) -> Result<Vec<Set>> {
        let mut sets = vec![Set::new()];
        for tree in trees {
            let more = self.item(tree)?;
            if let [only] = &more[..] {
                count_implied(self.binder.context, (sets.len() - 1) * only.len())?;
                sets.iter_mut().for_each(|set| set.extend(only));
                continue;
            }
            check_count(sets.len() * more.len())?;
            count_implied(self.binder.context, sets.len() * more.len() * self.grouping.groups.len() / 16)?;
            sets = sets.iter().flat_map(|set| more.iter().map(move |other| set | other)).collect();
        }
        Ok(sets)
    }

    fn item(&mut self, tree: &ast::Expr) -> Result<Vec<Set>> {
        match tree {
            ast::Expr::Rollup(elements) => Ok(rollup(&self.elements(elements.iter().map(Vec::as_slice))?)),
            ast::Expr::Cube(elements) => cube(&self.elements(elements.iter().map(Vec::as_slice))?),
            ast::Expr::GroupingSets(items) => {
                let mut sets = Vec::new();
                for item in items {
                    sets.extend(self.listed_set(item)?);
                    check_count(sets.len())?;
                }
                Ok(sets)
            }
            plain => Ok(vec![self.set(std::slice::from_ref(plain))?]),
        }
    }

    /// An item of GROUPING SETS, where `sqlparser` takes ROLLUP and CUBE for calls.
    fn listed_set(&mut self, item: &[ast::Expr]) -> Result<Vec<Set>> {
        if let [ast::Expr::Function(call)] = item
            && let [ast::ObjectNamePart::Identifier(name)] = call.name.0.as_slice()
            && name.quote_style.is_none()
            && matches!(name.value.as_str(), "rollup" | "cube")
        {
            let trees = self.binder.call_parts(call)?.trees();
            let elements = self.elements(trees.iter().map(|tree| std::slice::from_ref(&**tree)))?;
            return if name.value == "cube" { cube(&elements) } else { Ok(rollup(&elements)) };
        }
        Ok(vec![self.set(item)?])
    }

    fn elements<'t>(&mut self, elements: impl ExactSizeIterator<Item = &'t [ast::Expr]>) -> Result<Vec<Set>> {
        check_count(elements.len() + 1)?;
        count_implied(self.binder.context, elements.len() * elements.len() / 16)?;
        elements.map(|element| self.set(element)).collect()
    }

    /// Expressions that are grouped by together. In parentheses there may be several, or none.
    fn set(&mut self, trees: &[ast::Expr]) -> Result<Set> {
        let mut set = Set::new();
        for tree in trees {
            if let ast::Expr::Tuple(parts) = tree {
                set.extend(fiber::recurse(|| self.set(parts))?);
                continue;
            }
            let (group, named) = self.binder.group(tree, self.outputs, self.namespace)?;
            require_equality(self.binder.source, group.data_type(), tree.start())?;
            let output = || named.or_else(|| self.outputs.iter().position(|output| output.expression.is_same(&group)));
            set.insert(match self.binder.select.has_grouping_sets.then(output).flatten() {
                Some(output) => self.grouping.add_output(group, output),
                None => self.grouping.add(group),
            });
        }
        Ok(set)
    }
}

fn check_count(sets: usize) -> Result<()> {
    if sets <= SETS_MAX {
        return Ok(());
    }
    Err(Error::new(SqlState::STATEMENT_TOO_COMPLEX, format!("too many grouping sets present (maximum {SETS_MAX})")))
}

/// Every prefix, the longest first.
fn rollup(elements: &[Set]) -> Vec<Set> {
    (0..=elements.len()).rev().map(|length| elements[..length].iter().flatten().copied().collect()).collect()
}

/// Every subset.
fn cube(elements: &[Set]) -> Result<Vec<Set>> {
    if elements.len() > CUBE_ELEMENTS_MAX {
        return Err(Error::new(SqlState::TOO_MANY_COLUMNS, format!("CUBE is limited to {CUBE_ELEMENTS_MAX} elements")));
    }
    let subset = |left_out: usize| {
        let kept = elements.iter().rev().enumerate().filter(|(bit, _)| left_out & (1 << bit) == 0);
        kept.flat_map(|(_, element)| element).copied().collect()
    };
    Ok((0..1 << elements.len()).map(subset).collect())
}

fn number(value: usize) -> Expr {
    Expr::Literal { value: Value::Int4(value as i32), data_type: SET_NUMBER }
}

/// Whether `set_number` is that of a set that passes a test.
fn is_set_where(set_number: &Expr, sets: &[Set], test: impl Fn(&Set) -> bool) -> Expr {
    let list: Vec<Expr> =
        sets.iter().enumerate().filter(|(_, set)| test(set)).map(|(place, _)| number(place)).collect();
    match list.is_empty() {
        true => Expr::Literal { value: Value::Bool(false), data_type: BOOL },
        false => Expr::InList { operand: Box::new(set_number.clone()), list, negated: false },
    }
}

/// GROUPING of some groups: a bit for each, which is set where the row's set lacks it.
pub(super) fn grouping_value(groups: &[usize], sets: &[Set], set_number: &Expr) -> Expr {
    let bits = |set: &Set| groups.iter().fold(0, |bits, group| 2 * bits + usize::from(!set.contains(group)));
    let values: BTreeSet<usize> = sets.iter().map(bits).filter(|&bits| bits != 0).collect();
    if values.is_empty() {
        return number(0);
    }
    let branch = |value: usize| {
        fiber::charge(sets.len() * groups.len());
        (is_set_where(set_number, sets, |set| bits(set) == value), number(value))
    };
    Expr::Case {
        branches: values.into_iter().map(branch).collect(),
        otherwise: Some(Box::new(number(0))),
        data_type: SET_NUMBER,
    }
}

/// Groups by several sets. Output: the groups, the number of the set, the aggregates.
pub(super) fn aggregated(input: Logical, groups: Vec<Expr>, sets: &[Set], mut aggregates: Vec<Aggregate>) -> Logical {
    let mut computed = columns(input.types());
    let (first_group, types): (_, Vec<DataType>) = (computed.len(), groups.iter().map(Expr::data_type).collect());
    computed.extend(groups);
    // Once for a row, not for each of its sets.
    for argument in aggregates.iter_mut().flat_map(of_aggregate_mut).filter(|argument| is_volatile(argument)) {
        let place = column(computed.len(), argument.data_type());
        computed.push(std::mem::replace(argument, place));
    }
    let (is_row, set_number) = (column(computed.len(), BOOL), column(computed.len() + 1, SET_NUMBER));
    computed.push(Expr::Literal { value: Value::Bool(true), data_type: BOOL });
    let numbers =
        Logical::Values { rows: (0..sets.len()).map(|set| vec![number(set)]).collect(), types: vec![SET_NUMBER] };

    let repeated = if sets.iter().any(Set::is_empty) {
        // An empty set has its group also when there are no rows. An outer join makes a row for it, which no aggregate counts.
        for aggregate in &mut aggregates {
            aggregate.filter = conjunction([is_row.clone()].into_iter().chain(aggregate.filter.take()).collect());
        }
        let is_wanted = Expr::Or(vec![is_row, is_set_where(&set_number, sets, Set::is_empty)]);
        input.projected(computed).joined(numbers, JoinKind::Right, Vec::new()).filtered(vec![is_wanted])
    } else {
        input.projected(computed).joined(numbers, JoinKind::Inner, Vec::new())
    };
    let key = |(group, data_type): (usize, DataType)| {
        fiber::charge(20 * sets.len());
        let value = column(first_group + group, data_type);
        if sets.iter().all(|set| set.contains(&group)) {
            return value;
        }
        let branches = vec![(is_set_where(&set_number, sets, |set| set.contains(&group)), value)];
        Expr::Case { branches, otherwise: None, data_type }
    };
    let groups = types.into_iter().enumerate().map(key).chain([set_number.clone()]).collect();
    Logical::Aggregate { input: Box::new(repeated), groups, aggregates }
}

impl Binder<'_> {
    /// The column that stands for a call of GROUPING.
    pub(super) fn grouping_call(&mut self, call: &ast::Function, scope: Scope<'_>) -> Result<Expr> {
        let (trees, span) = (self.call_parts(call)?.trees(), call.name.span());
        if self.aggregates.is_none() || !is_output_clause(scope.clause) && scope.clause != Clause::Having {
            let message = format!("grouping operations are not allowed in {}", scope.clause.name());
            return Err(self.error(SqlState::GROUPING_ERROR, message, span));
        }
        if trees.len() > GROUPING_ARGUMENTS_MAX {
            return Err(self.error(SqlState::TOO_MANY_ARGUMENTS, "GROUPING must have fewer than 32 arguments", span));
        }
        let arguments = trees.iter().map(|tree| self.expression(tree, scope)).collect::<Result<Vec<_>>>()?;
        let calls = &mut self.select.groupings;
        let is_same = |other: &Vec<Expr>| {
            other.len() == arguments.len() && other.iter().zip(&arguments).all(|(one, two)| one.is_same(two))
        };
        let place = calls.iter().position(is_same).unwrap_or_else(|| {
            calls.push(arguments);
            calls.len() - 1
        });
        Ok(column(GROUPING_BASE + place, SET_NUMBER))
    }
}
