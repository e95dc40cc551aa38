//! DISTINCT, ORDER BY, LIMIT and OFFSET.

use super::{
    Binder, Query,
    aggregate::{Output, is_literal_null},
    clauses::{RowLimit, Tail},
    collation::{collated, field_type, require_equality, require_ordering, sort_key, with_derived_collation},
    compare::unnested,
    scope::{Clause, Namespace, Scope, of_field},
    set_calls::has_set_call,
    setting_order::may_read_settings,
    size::check_output_width,
    window::numbered,
};
use crate::{
    base::{
        fiber,
        sqlstate::SqlState,
        types::{Collation, DataType, TypeKind},
        value::Value,
    },
    error::Result,
    sql::{
        expr::{Comparison, Expr, function::Function, resolve::is_unknown},
        names,
        plan::{
            Field, SortKey,
            expressions::{RoutineCalls, change, column, is_free_of_columns, is_volatile, needs_coordinator},
            logical::Logical,
            window::WindowFunction,
        },
    },
};
use sqlparser::{
    ast::{self, Spanned},
    tokenizer::Span,
};

const INT8: DataType = DataType::of(TypeKind::Int8);

/// What one key of ORDER BY or DISTINCT ON is.
enum SortBy {
    Output(usize),
    Expression(Expr),
}

pub(super) struct SortItem {
    by: SortBy,
    descending: bool,
    nulls_first: bool,
    by_bytes: bool,
    span: Span,
}

/// The clauses that apply to the rows of a select list.
pub(super) struct Arrangement {
    pub is_distinct: bool,
    pub distinct_on: Vec<SortItem>,
    pub order: Vec<SortItem>,
    pub limit: Option<Expr>,
    pub offset: Option<Expr>,
    pub with_ties: bool,
}

impl Arrangement {
    /// Whether DISTINCT ON chooses its rows before set-returning functions multiply them. PostgreSQL does that if it sorts the
    /// rows for ORDER BY, and no key needs such a function.
    pub fn precedes_set_calls(&self, outputs: &[Output]) -> bool {
        let returns_set = |item: &SortItem| match &item.by {
            SortBy::Output(output) => has_set_call(&outputs[*output].expression),
            SortBy::Expression(expression) => has_set_call(expression),
        };
        !self.distinct_on.is_empty()
            && !self.order.is_empty()
            && !self.order.iter().chain(&self.distinct_on).any(returns_set)
    }

    /// Takes the outputs without a type that no clause compares, and leaves NULLs in their places.
    pub fn take_untyped(&self, outputs: &mut [Output]) -> Vec<(usize, Expr)> {
        let is_key = |place| {
            self.order
                .iter()
                .chain(&self.distinct_on)
                .any(|item| matches!(item.by, SortBy::Output(key) if key == place))
        };
        let mut taken = Vec::new();
        for (place, Output { expression, .. }) in outputs.iter_mut().enumerate() {
            let is_constant = matches!(expression, Expr::Literal { .. } | Expr::Parameter { .. });
            if is_constant && is_unknown(expression.data_type()) && !self.is_distinct && !is_key(place) {
                let null = Expr::Literal { value: Value::Null, data_type: DataType::of(TypeKind::Text) };
                taken.push((place, std::mem::replace(expression, null)));
            }
        }
        taken
    }

    /// The expressions of a select list, and the keys that are not in it.
    pub fn expressions_with<'e>(&'e mut self, outputs: &'e mut [Output]) -> Vec<&'e mut Expr> {
        let keys = self.order.iter_mut().chain(&mut self.distinct_on).filter_map(|item| match &mut item.by {
            SortBy::Expression(expression) => Some(expression),
            SortBy::Output(_) => None,
        });
        outputs.iter_mut().map(|output| &mut output.expression).chain(keys).collect()
    }
}

/// Sort keys, each with the place of its value in the projection.
type Keys = Vec<(usize, SortKey)>;

impl Binder<'_> {
    /// Binds the clauses, with keys that are names and numbers of output columns, or expressions over FROM.
    pub(super) fn arrangement(
        &mut self,
        tail: Tail<'_>,
        distinct_on: &[ast::Expr],
        outputs: &[Output],
        namespace: &Namespace,
    ) -> Result<Arrangement> {
        let mut order = Vec::with_capacity(tail.order_by.len());
        for key in tail.order_by {
            let (descending, nulls_first) = self.sort_options(key)?;
            order.push(SortItem {
                descending,
                nulls_first,
                by_bytes: is_by_bytes(key),
                ..self.sort_item(&key.expr, "ORDER BY", outputs, namespace)?
            });
        }
        let distinct_on = distinct_on
            .iter()
            .map(|key| self.sort_item(key, "DISTINCT ON", outputs, namespace))
            .collect::<Result<_>>()?;
        let limit = match tail.limit {
            None => None,
            Some(RowLimit::One) => Some(count(1)),
            Some(RowLimit::Count(tree)) => self.row_count(tree, "LIMIT", namespace)?,
        };
        let offset = match tail.offset {
            None => None,
            Some(tree) => self.row_count(tree, "OFFSET", namespace)?,
        };
        Ok(Arrangement { is_distinct: false, distinct_on, order, limit, offset, with_ties: tail.with_ties })
    }

    fn sort_item(
        &mut self,
        tree: &ast::Expr,
        clause: &str,
        outputs: &[Output],
        namespace: &Namespace,
    ) -> Result<SortItem> {
        fiber::charge(100 + 10 * outputs.len());
        let span = tree.span();
        let output = match unnested(tree) {
            ast::Expr::Identifier(name) => self.output_named(&names::fold(name), outputs, clause, span)?,
            tree => self.output_numbered(tree, outputs, clause)?,
        };
        let by = match output {
            Some(output) => SortBy::Output(output),
            None => {
                let bound = self.expression(tree, Scope { namespace, clause: Clause::OrderBy })?;
                let settled = self.settle(bound, span)?;
                SortBy::Expression(with_derived_collation(settled)?)
            }
        };
        Ok(SortItem { by, descending: false, nulls_first: false, by_bytes: false, span })
    }

    /// The output column that an integer constant numbers; any other constant is an error. As in PostgreSQL, parentheses and
    /// minus signs are part of the constant.
    pub(super) fn output_numbered(&self, tree: &ast::Expr, outputs: &[Output], clause: &str) -> Result<Option<usize>> {
        let (mut constant, mut signs) = (unnested(tree), 0);
        while let ast::Expr::UnaryOp { op: ast::UnaryOperator::Minus, expr } = constant {
            (constant, signs) = (unnested(expr), signs + 1);
        }
        let ast::Expr::Value(ast::ValueWithSpan { value, span }) = constant else { return Ok(None) };
        let number = match value {
            ast::Value::Number(digits, _) => digits.parse::<i32>().ok(),
            ast::Value::Placeholder(_) => return Ok(None),
            _ if signs > 0 => return Ok(None),
            _ => None,
        };
        let Some(number) = number.map(|number| if signs % 2 == 1 { -number } else { number }) else {
            return Err(self.error(SqlState::SYNTAX_ERROR, format!("non-integer constant in {clause}"), *span));
        };
        match usize::try_from(number) {
            Ok(number) if (1..=outputs.len()).contains(&number) => Ok(Some(number - 1)),
            _ => {
                let message = format!("{clause} position {number} is not in select list");
                Err(self.error(SqlState::INVALID_COLUMN_REFERENCE, message, *span))
            }
        }
    }

    /// Projection and all clauses. Sort keys are columns of the projection, so each is computed once for a row.
    pub(super) fn arranged(&mut self, plan: Logical, outputs: Vec<Output>, arrangement: Arrangement) -> Result<Query> {
        let Arrangement { is_distinct, distinct_on, order, mut limit, offset, with_ties } = arrangement;
        let (mut projected, mut fields) = (Vec::with_capacity(outputs.len()), Vec::with_capacity(outputs.len()));
        for Output { mut expression, name, origin, domain, span, drops_modifier } in outputs {
            if is_distinct || !order.is_empty() || !distinct_on.is_empty() {
                expression = self.settle(expression, span)?;
            }
            if is_distinct {
                require_equality(self.source, expression.data_type(), span)?;
            }
            let expression = with_derived_collation(expression)?;
            fields.push(Field { name, data_type: field_type(&expression, drops_modifier), origin, domain });
            projected.push(expression);
        }
        let order = self.sort_keys(order, &mut projected, is_distinct)?;
        let distinct_on = self.sort_keys(distinct_on, &mut projected, false)?;
        let keys = self.with_distinct_keys(&order, &distinct_on)?;
        let is_early = |place: usize| is_distinct || keys.is_empty() || keys.iter().any(|(key, _)| *key == place);
        let mut shown = postponed(&mut projected, fields.len(), is_early);

        let mut plan = plan.projected(projected);
        if is_distinct {
            plan = Logical::Distinct { input: Box::new(plan) };
        }
        let only_keys = |keys: Keys| keys.into_iter().map(|(_, key)| key).collect::<Vec<SortKey>>();
        if !keys.is_empty() {
            plan = Logical::Sort { input: Box::new(plan), keys: only_keys(keys) };
        }
        if !distinct_on.is_empty() {
            let (all, number) = numbered(plan, WindowFunction::RowNumber, only_keys(distinct_on), Vec::new());
            plan = all.filtered(vec![compared(number, Comparison::Equal, count(1))]);
            plan = self.select.unfolded(plan, shown.iter_mut().collect())?;
        }
        if let Some(most) = limit.take_if(|_| with_ties) {
            let (tied, left) = with_ties_of(plan, only_keys(order), most, offset.clone());
            (plan, limit) = (tied, Some(left));
        }
        if plan.width() > fields.len() || shown.iter().any(needs_coordinator) {
            plan = plan.projected(shown);
        }
        if limit.is_some() || offset.is_some() {
            plan = Logical::Limit { input: Box::new(plan), limit, offset };
        }
        Ok(Query { plan, fields })
    }

    /// The keys of some items over a projection, to which those are added that it lacks.
    fn sort_keys(&mut self, items: Vec<SortItem>, projected: &mut Vec<Expr>, is_distinct: bool) -> Result<Keys> {
        let mut keys = Keys::new();
        for SortItem { by, descending, nulls_first, by_bytes, span } in items {
            fiber::charge(100 + 10 * keys.len());
            let position = match by {
                SortBy::Output(position) => projected[..position]
                    .iter()
                    .position(|other| other.is_same(&projected[position]) && !is_volatile(other))
                    .unwrap_or(position),
                SortBy::Expression(key) => match projected.iter().position(|other| other.is_same(&key)) {
                    Some(position) => position,
                    None if is_distinct => {
                        let message = "for SELECT DISTINCT, ORDER BY expressions must appear in select list";
                        return Err(self.error(SqlState::INVALID_COLUMN_REFERENCE, message, span));
                    }
                    None => {
                        projected.push(key);
                        check_output_width(self.source, projected.len(), span)?;
                        projected.len() - 1
                    }
                },
            };
            let data_type = projected[position].data_type();
            require_ordering(self.source, data_type, span)?;
            // A column that is sorted by already decides nothing a second time.
            if keys.iter().all(|(other, _)| *other != position) {
                let key = column(position, data_type);
                let source = by_bytes.then(|| in_byte_order(key.clone()));
                let expression = sort_key(self, key, source.as_ref().unwrap_or(&projected[position]))?;
                keys.push((position, SortKey { expression, descending, nulls_first }));
            }
        }
        Ok(keys)
    }

    /// What to sort by so that the rows with equal keys of DISTINCT ON follow each other.
    fn with_distinct_keys(&self, order: &Keys, distinct_on: &Keys) -> Result<Keys> {
        let has = |keys: &Keys, place: usize| keys.iter().any(|(other, _)| *other == place);
        let missing = distinct_on.iter().filter(|(place, _)| !has(order, *place));
        let keys: Keys = order.iter().chain(missing).cloned().collect();
        if !keys.iter().take(distinct_on.len()).all(|(place, _)| has(distinct_on, *place)) {
            let message = "SELECT DISTINCT ON expressions must match initial ORDER BY expressions";
            return Err(self.error(SqlState::INVALID_COLUMN_REFERENCE, message, Span::empty()));
        }
        Ok(keys)
    }

    /// The last clauses of a query that is not a plain SELECT: they can name only its output.
    pub(super) fn with_tail(&mut self, mut query: Query, tail: Tail<'_>) -> Result<Query> {
        if tail.is_empty() {
            return Ok(query);
        }
        if !tail.order_by.is_empty() {
            query = self.settle_query(query)?;
        }
        let named = query.fields.iter().enumerate().map(of_field);
        let namespace = Namespace { tables: Vec::new(), columns: named.collect() };
        let outputs = namespace.columns.iter().map(|column| Output {
            expression: column.expression.clone(),
            name: column.name.clone(),
            origin: column.origin,
            domain: column.domain,
            span: Span::empty(),
            drops_modifier: false,
        });
        let outputs: Vec<Output> = outputs.collect();
        let arrangement = self.arrangement(tail, &[], &outputs, &namespace)?;
        if !tail.order_by.is_empty() {
            query = self.arranged(query.plan, outputs, arrangement)?;
        } else if arrangement.limit.is_some() || arrangement.offset.is_some() {
            query.plan =
                Logical::Limit { input: Box::new(query.plan), limit: arrangement.limit, offset: arrangement.offset };
        }
        self.with_row_locks(query, tail.locks, &[], &Namespace::default())
    }

    /// A count that reads no column; NULL is no limit.
    fn row_count(&mut self, tree: &ast::Expr, clause: &str, namespace: &Namespace) -> Result<Option<Expr>> {
        let bound = self.expression(tree, Scope { namespace, clause: Clause::Limit })?;
        let counted = self.count(bound, clause, tree.span())?;
        if !is_free_of_columns(&counted) {
            let message = format!("argument of {clause} must not contain variables");
            return Err(self.error(SqlState::INVALID_COLUMN_REFERENCE, message, tree.span()));
        }
        Ok(if is_literal_null(&counted) { None } else { Some(counted) })
    }
}

/// Whether a key has `USING ~<~` or `USING ~>~`, which order text by its bytes whatever its collation.
fn is_by_bytes(tree: &ast::OrderByExpr) -> bool {
    matches!(&tree.options.sort, Some(ast::OrderBySort::Using(operator)) if operator.to_string().ends_with('~'))
}

fn in_byte_order(key: Expr) -> Expr {
    if key.data_type().kind.is_collatable() { collated(key, Collation::C) } else { key }
}

/// Gives such keys of an aggregate call or a window the collation `C`. `trees` are what the keys were bound from.
pub(super) fn apply_byte_order<'t>(keys: &mut [SortKey], trees: impl IntoIterator<Item = &'t ast::OrderByExpr>) {
    for (key, _) in keys.iter_mut().zip(trees).filter(|(_, tree)| is_by_bytes(tree)) {
        key.expression = in_byte_order(key.expression.clone());
    }
}

fn count(value: i64) -> Expr {
    Expr::Literal { value: Value::Int8(value), data_type: INT8 }
}

fn compared(left: Expr, operator: Comparison, right: Expr) -> Expr {
    Expr::Compare { operator, left: Box::new(left), right: Box::new(right) }
}

/// The first `width` values of a projection, over its output. Subqueries and functions of the coordinator move there unless they
/// are needed early, so that they run in the order of the sort, and only for the rows that a LIMIT leaves. So do the
/// set-returning calls that are left, and the values that may read a setting which an earlier one changes.
fn postponed(projected: &mut Vec<Expr>, width: usize, is_early: impl Fn(usize) -> bool) -> Vec<Expr> {
    let (mut shown, mut follows_change) = (Vec::with_capacity(width), false);
    for place in 0..width {
        let (value, data_type) = (&projected[place], projected[place].data_type());
        if is_early(place)
            || !(needs_coordinator(value) || has_set_call(value) || follows_change && may_read_settings(value))
        {
            shown.push(column(place, data_type));
            continue;
        }
        follows_change |= RoutineCalls::of([value]) == RoutineCalls::Volatile;
        let mut late = std::mem::replace(&mut projected[place], Expr::Literal { value: Value::Null, data_type });
        change(&mut late, &mut |part| {
            if let Expr::Column { .. } = part {
                let carried = projected.iter().position(|other| other.is_same(part)).unwrap_or_else(|| {
                    projected.push(part.clone());
                    projected.len() - 1
                });
                *part = column(carried, part.data_type());
            }
        });
        shown.push(late);
    }
    shown
}

/// The sorted rows that rank no lower than the last one of a limit, and the limit that remains: none, unless it is not positive.
fn with_ties_of(sorted: Logical, order: Vec<SortKey>, limit: Expr, offset: Option<Expr>) -> (Logical, Expr) {
    let (ranked, rank) = numbered(sorted, WindowFunction::Rank, Vec::new(), order);
    let skipped = Expr::Coalesce { operands: offset.into_iter().chain([count(0)]).collect(), data_type: INT8 };
    let place = Expr::Call { function: Function::Subtract, arguments: vec![rank, skipped], data_type: INT8 };
    let operand = Box::new(compared(place, Comparison::Greater, limit.clone()));
    let branches = vec![(compared(limit.clone(), Comparison::LessOrEqual, count(0)), limit)];
    (
        ranked.filtered(vec![Expr::IsBool { operand, is: true, negated: true }]),
        Expr::Case { branches, otherwise: None, data_type: INT8 },
    )
}
