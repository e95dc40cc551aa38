//! Subqueries in expressions. One that names no column of the queries around it runs once, before the statement. One that
//! does is run for each row, with the values it names: each of them is a *slot*, a subplan that has no plan and gets its value
//! from the row.
//!
//! Names are looked up from the inside out. A query that is passed on the way out belongs to the row as well: its subquery is
//! run anew for each row further out.

use super::{
    Binder, Query, call,
    collation::collated_sides,
    compare::symbol,
    position::Start,
    query::subquery_columns,
    row_identity_texts::{checked_query, checked_sides},
    scope::{Clause, Namespace, Scope},
    setting_changes::repeated,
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
            function::{AggregateFunction, Function},
            functions::strings,
            operator,
        },
        plan::{
            SubplanKind, SubplanRuns,
            coordinated::{Batching, Lateral},
            expressions::{self, BOOL},
            logical::{BoundSubplan, Logical},
        },
    },
};
use sqlparser::{ast, tokenizer::Span};

/// Work of copying a column of a namespace, in the units of [`fiber::charge`].
const COLUMN_UNITS: usize = 200;

/// A query around the subquery that is being bound.
pub(super) struct Around {
    namespace: Namespace,
    /// Of a level that is the left side of a join: its names, except while a LATERAL item is bound.
    lateral: Option<Namespace>,
    /// The first level of the same FROM clause.
    base: usize,
    /// Where in it the subquery stands.
    clause: Clause,
    /// Its aggregate calls, as `Binder::aggregates`.
    aggregates: Option<Vec<Aggregate>>,
    /// What the subquery names of it, and by what name, with the slots that have the values.
    captured: Vec<(Expr, String, usize)>,
    /// The subquery names something of this query or of one further out.
    is_named: bool,
}

/// A bound subquery and what it needs of the row around it.
struct Inner {
    query: Query,
    keys: Vec<Expr>,
    slots: Vec<usize>,
    is_correlated: bool,
    is_volatile: bool,
}

/// As in PostgreSQL, EXISTS does not compute the select list of a query without aggregates, windows, set-returning calls or OFFSET.
fn drop_effects_of_output(plan: &mut Logical) {
    let plan = match plan {
        Logical::Limit { input, limit: Some(_), offset: None } => &mut **input,
        other => other,
    };
    let Logical::Project { input, expressions: outputs } = plan else { return };
    let rows = if let Logical::Filter { input: below, .. } = &**input { &**below } else { &**input };
    if !matches!(rows, Logical::Aggregate { .. } | Logical::Sequential { .. }) {
        for output in outputs.iter_mut().filter(|output| expressions::effects(output) > 0) {
            *output = Expr::Literal { value: Value::Null, data_type: output.data_type() };
        }
    }
}

impl Binder<'_> {
    /// `(SELECT …)` as a value.
    pub(super) fn scalar_subquery(&mut self, query: &ast::Query, scope: Scope<'_>) -> Result<Expr> {
        let inner = self.inner_query(query, scope)?;
        let data_type = self.single_column(&inner.query, query)?;
        super::written_domain::note_subquery(self, query, inner.query.fields.first().and_then(|it| it.domain));
        let value = self.subplan(inner, SubplanKind::Scalar, data_type);
        Ok(self.first_of_its_text(value, query))
    }

    /// The only row of a subquery as a record; NULL if it has none.
    pub(super) fn row_subquery(&mut self, query: &ast::Query, scope: Scope<'_>) -> Result<Expr> {
        let mut inner = self.inner_query(query, scope)?;
        let row = Expr::Row(expressions::columns(inner.query.plan.types()));
        let data_type = row.data_type();
        inner.query.plan = inner.query.plan.projected(vec![row]);
        Ok(self.subplan(inner, SubplanKind::Scalar, data_type))
    }

    /// EXISTS.
    pub(super) fn exists(&mut self, query: &ast::Query, negated: bool, scope: Scope<'_>) -> Result<Expr> {
        let mut inner = self.inner_query(query, scope)?;
        drop_effects_of_output(&mut inner.query.plan);
        let found = self.subplan(inner, SubplanKind::Exists, BOOL);
        let found = self.first_of_its_text(found, query);
        Ok(if negated { Expr::Not(Box::new(found)) } else { found })
    }

    /// In a SELECT with GROUP BY, a correlated subquery that is written again is the same expression.
    fn first_of_its_text(&mut self, value: Expr, query: &ast::Query) -> Expr {
        let (Some(known), Expr::Correlated { number, .. }) = (&mut self.select.subqueries, &value) else {
            return value;
        };
        let text = format!("{:?} {query}", self.subplans[*number].kind);
        fiber::charge(10 * text.len() + 10 * known.len());
        // The parser leaves a marker in place of a long list.
        if text.contains("$deferred") {
            return value;
        }
        known.iter().find(|(other, _)| *other == text).map(|(_, first)| first.clone()).unwrap_or_else(|| {
            known.push((text, value.clone()));
            value
        })
    }

    /// The first column of a subquery as an array.
    pub(super) fn array_subplan(&mut self, query: &ast::Query, scope: Scope<'_>) -> Result<Expr> {
        let mut inner = self.inner_query(query, scope)?;
        let data_type = self.single_column(&inner.query, query)?;
        if !data_type.array {
            return self.array_of_column(inner, query);
        }
        // Arrays become one more dimension, as in array_agg.
        let (function, arguments) = (AggregateFunction::ArrayAgg, vec![expressions::column(0, data_type)]);
        let all = Aggregate { function, arguments, distinct: false, filter: None, order_by: Vec::new(), data_type };
        inner.query.plan =
            Logical::Aggregate { input: Box::new(inner.query.plan), groups: Vec::new(), aggregates: vec![all] };
        let operands =
            vec![self.subplan(inner, SubplanKind::Scalar, data_type), Expr::Array { elements: Vec::new(), data_type }];
        Ok(Expr::Coalesce { operands, data_type })
    }

    fn array_of_column(&mut self, inner: Inner, query: &ast::Query) -> Result<Expr> {
        let element = self.single_column(&inner.query, query)?;
        if element.array {
            return Err(self.unsupported("a subquery of arrays here", query.start()));
        }
        Ok(self.subplan(inner, SubplanKind::Array, DataType { array: true, ..element }))
    }

    /// `operand comparison ANY | ALL (SELECT …)`, which is also what `[NOT] IN` means.
    pub(super) fn quantified_subquery(
        &mut self,
        operand: &ast::Expr,
        query: &ast::Query,
        comparison: Comparison,
        all: bool,
        scope: Scope<'_>,
    ) -> Result<Expr> {
        let mut inner = self.inner_query(query, scope)?;
        let fields = match self.expression(operand, scope)? {
            Expr::Row(fields) => fields,
            // There are no arrays of arrays, but an array can be the only field of a row.
            value if matches!(&inner.query.fields[..], [only] if only.data_type.array) => vec![value],
            value => {
                let (value, checked) = checked_query(self, comparison, value, inner.query, operand.start())?;
                inner.query = checked;
                let array = self.array_of_column(inner, query)?;
                return self.quantified_over((value, operand.start()), (array, query.start()), comparison, all);
            }
        };
        let (row, inner) = self.as_rows(fields, inner, comparison, query.start())?;
        let rows = self.subplan(inner, SubplanKind::Array, DataType::array_of(TypeKind::Record));
        let function = match (comparison, all) {
            (Comparison::Equal, false) | (Comparison::NotEqual, true) => Function::AmongRows { negated: all },
            _ => Function::QuantifiedRows { comparison, all },
        };
        Ok(Expr::Call { function, arguments: vec![row, rows], data_type: BOOL })
    }

    /// `(a, b) comparison (SELECT x, y …)`, of a subquery that has at most one row.
    pub(super) fn row_with_subquery(
        &mut self,
        fields: Vec<Expr>,
        query: &ast::Query,
        comparison: Comparison,
        scope: Scope<'_>,
    ) -> Result<Expr> {
        let inner = self.inner_query(query, scope)?;
        let (row, inner) = self.as_rows(fields, inner, comparison, query.start())?;
        let elements = vec![self.subplan(inner, SubplanKind::Scalar, DataType::of(TypeKind::Record))];
        let rows = Expr::Array { elements, data_type: DataType::array_of(TypeKind::Record) };
        let function = Function::QuantifiedRows { comparison, all: false };
        Ok(Expr::Call { function, arguments: vec![row, rows], data_type: BOOL })
    }

    /// A row, and a subquery whose only column has rows that it can be compared with.
    fn as_rows(
        &mut self,
        fields: Vec<Expr>,
        mut inner: Inner,
        comparison: Comparison,
        span: Span,
    ) -> Result<(Expr, Inner)> {
        let types = inner.query.plan.types();
        if types.len() != fields.len() {
            let few = if types.len() < fields.len() { "few" } else { "many" };
            return Err(self.error(SqlState::SYNTAX_ERROR, format!("subquery has too {few} columns"), span));
        }
        let (mut lefts, mut rights) = (Vec::new(), Vec::new());
        for (place, (left, data_type)) in fields.into_iter().zip(types).enumerate() {
            let [left, right] = checked_sides(self, comparison, [left, expressions::column(place, data_type)], span)?;
            let common = operator::comparison(symbol(comparison), left.data_type(), right.data_type());
            let common = common.map_err(|error| self.at(error, span))?;
            let mut left = self.implicit(left, common, span)?;
            let mut right = self.implicit(right, common, span)?;
            if common == DataType::of(TypeKind::Bpchar) {
                // As text they are without the blanks at the end, which do not count.
                let text = DataType::of(TypeKind::Text);
                (left, right) = (self.implicit(left, text, span)?, self.implicit(right, text, span)?);
            }
            if common.kind.is_citext() && !common.array {
                // Rows compare text by its bytes.
                let data_type = DataType::of(TypeKind::Text);
                let lower = |mut text| {
                    if common.kind == TypeKind::UnicodeCitext {
                        let to = data_type.with_rules(crate::base::types::TextRules::UNICODE);
                        text = Expr::Cast { operand: Box::new(text), to, explicit: false };
                    }
                    Expr::Call { function: Function::of(&strings::LOWER), arguments: vec![text], data_type }
                };
                left = lower(self.explicit(left, data_type, span)?);
                right = lower(self.explicit(right, data_type, span)?);
            }
            let [left, right] = collated_sides(self, comparison, [left, right], span)?;
            lefts.push(left);
            rights.push(right);
        }
        inner.query.plan = inner.query.plan.projected(vec![Expr::Row(rights)]);
        Ok((Expr::Row(lefts), inner))
    }

    /// `pg_cancel_backend(id)` and `pg_terminate_backend(id)` as `(SELECT id)` for each row: functions are pure, whoever runs
    /// subqueries can stop sessions.
    pub(super) fn stopped_session(&mut self, id: &ast::Expr, kind: SubplanKind, scope: Scope<'_>) -> Result<Expr> {
        let span = id.start();
        let inner = self.inner(span, scope, |binder| {
            let namespace = Namespace::default();
            let id = binder.expression(id, Scope { namespace: &namespace, clause: Clause::Select })?;
            let id = binder.explicit(id, DataType::of(TypeKind::Int4), span)?;
            binder.volatile_calls += 1;
            Ok(Query { plan: Logical::one_row().projected(vec![id]), fields: Vec::new() })
        })?;
        Ok(self.subplan(Inner { is_correlated: true, ..inner }, kind, BOOL))
    }

    fn inner_query(&mut self, query: &ast::Query, scope: Scope<'_>) -> Result<Inner> {
        self.inner(query.start(), scope, |binder| binder.query(query))
    }

    /// Binds a query that stands in an expression, with state of its own.
    fn inner(&mut self, span: Span, scope: Scope<'_>, bind: impl FnOnce(&mut Self) -> Result<Query>) -> Result<Inner> {
        fiber::charge(COLUMN_UNITS * scope.namespace.columns.len());
        let read = std::mem::take(&mut self.read);
        let calls = self.volatile_calls;
        self.around.push(Around {
            namespace: scope.namespace.clone(),
            lateral: None,
            base: self.around.len(),
            clause: scope.clause,
            aggregates: self.aggregates.take(),
            captured: Vec::new(),
            is_named: false,
        });
        let bound = repeated(self, bind);
        let around = self.around.pop().ok_or_else(|| Error::internal("a subquery without a query around it"))?;
        self.aggregates = around.aggregates;
        self.read = read;
        for (expression, name, _) in &around.captured {
            self.note_read(expression, name, span);
        }
        let query = bound?;
        let (keys, slots) = around.captured.into_iter().map(|(expression, _, slot)| (expression, slot)).unzip();
        let is_volatile = self.volatile_calls > calls;
        Ok(Inner { query, keys, slots, is_correlated: around.is_named, is_volatile })
    }

    /// The column of a query around this one that a name means, if there is one.
    pub(super) fn column_around(&mut self, names: &[String], span: Span, missing: &Error) -> Result<Option<Expr>> {
        let further_out = match missing.state() {
            SqlState::UNDEFINED_TABLE => true,
            // A table that is here has no such column: that is final.
            SqlState::UNDEFINED_COLUMN => names.len() == 1,
            _ => false,
        };
        if !further_out {
            return Ok(None);
        }
        for depth in (0..self.around.len()).rev() {
            let namespace = std::mem::take(&mut self.around[depth].namespace);
            let scope = Scope { namespace: &namespace, clause: Clause::Select };
            let found = self.find_column(names, scope, span);
            self.around[depth].namespace = namespace;
            match found {
                Ok(_) if self.is_ambiguous_beside(depth, names) => {
                    let message = format!("column reference \"{}\" is ambiguous", names.join("."));
                    return Err(self.error(SqlState::AMBIGUOUS_COLUMN, message, span));
                }
                Ok(found) => return Ok(Some(self.capture(depth, found.expression, names.join(".")))),
                Err(error) if error.state() == SqlState::UNDEFINED_TABLE => {}
                Err(error) if error.state() == SqlState::UNDEFINED_COLUMN && names.len() == 1 => {}
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    /// Whether an item further left in the same FROM clause has the column too. Earlier releases have stored such queries.
    fn is_ambiguous_beside(&self, depth: usize, names: &[String]) -> bool {
        let mut beside = self.around[self.around[depth].base..depth].iter().flat_map(|it| &it.namespace.columns);
        names.len() == 1 && self.lookup.replayed().is_none() && beside.any(|column| column.name == names[0])
    }

    /// The value that an expression of a query around has for the row for which the subquery is run.
    pub(super) fn capture(&mut self, depth: usize, expression: Expr, name: String) -> Expr {
        self.around[depth..].iter_mut().for_each(|around| around.is_named = true);
        let data_type = expression.data_type();
        let captured = &self.around[depth].captured;
        let known = captured.iter().find(|(other, ..)| other.is_same(&expression)).map(|(.., slot)| *slot);
        let number = known.unwrap_or_else(|| {
            let slot = new_slot(&mut self.subplans);
            self.around[depth].captured.push((expression, name, slot));
            slot
        });
        Expr::Subplan { number, data_type }
    }

    /// Binds the right side of a join, and tells what its LATERAL items read of the left side.
    pub(super) fn beside_left<T>(
        &mut self,
        left: &mut Namespace,
        base: usize,
        bind: impl FnOnce(&mut Self) -> Result<T>,
    ) -> Result<(T, Lateral)> {
        self.around.push(Around {
            namespace: Namespace::default(),
            lateral: Some(std::mem::take(left)),
            base,
            clause: Clause::JoinCondition,
            aggregates: None,
            captured: Vec::new(),
            is_named: false,
        });
        let bound = bind(self);
        let around = self.around.pop().ok_or_else(|| Error::internal("a join without its left side"))?;
        *left = around.lateral.unwrap_or_default();
        let (keys, slots) = around.captured.into_iter().map(|(expression, _, slot)| (expression, slot)).unzip();
        Ok((bound?, Lateral { slots, keys, is_left: false, is_gate: false, batching: Batching::Never }))
    }

    /// Runs `bind` with the left sides from level `base` on in scope.
    pub(super) fn laterally<T>(&mut self, base: usize, bind: impl FnOnce(&mut Self) -> T) -> T {
        let swap = |binder: &mut Self| {
            for Around { namespace, lateral, .. } in binder.around.iter_mut().skip(base) {
                lateral.iter_mut().for_each(|hidden| std::mem::swap(namespace, hidden));
            }
        };
        swap(self);
        let bound = repeated(self, bind);
        swap(self);
        bound
    }

    /// Whether binding has entered a subquery in an expression since there were so many levels around.
    pub(super) fn is_in_subquery_since(&self, depth: usize) -> bool {
        self.around.iter().skip(depth).any(|around| around.lateral.is_none())
    }

    /// What each query around offers, the innermost last.
    pub(super) fn namespaces_around(&self) -> impl DoubleEndedIterator<Item = &Namespace> + ExactSizeIterator {
        self.around.iter().map(|around| &around.namespace)
    }

    /// How much the subqueries name of each query around them so far.
    pub(super) fn named_around(&self) -> Vec<usize> {
        self.around.iter().map(|around| around.captured.len()).collect()
    }

    /// The query around that an aggregate belongs to: the innermost one that it names something of, if it names nothing of the
    /// query in which it stands.
    pub(super) fn owner_around(&self, aggregate: &Aggregate) -> Option<usize> {
        let (mut owner, mut is_own, mut subqueries) = (None, false, Vec::new());
        for expr in expressions::of_aggregate(aggregate) {
            expressions::walk(expr, &mut |part| match part {
                Expr::Column { .. } => is_own = true,
                Expr::Subplan { number, .. } => owner = owner.max(self.slot_around(*number)),
                Expr::Correlated { number, .. } => subqueries.push(*number),
                _ => {}
            });
        }
        // What a subquery in it names counts as well.
        let mut seen = 0;
        while let Some(&subquery) = subqueries.get(seen) {
            seen += 1;
            self.subplans[subquery].plan.walk(&mut |part| match part {
                // The rows of a WITH query.
                Expr::Subplan { number, .. } if self.subplans[*number].runs == SubplanRuns::Never => {
                    subqueries.extend(Some(*number).filter(|number| !subqueries.contains(number)));
                }
                Expr::Subplan { number, .. } => owner = owner.max(self.slot_around(*number)),
                Expr::Correlated { number, .. } if !subqueries.contains(number) => subqueries.push(*number),
                _ => {}
            });
        }
        owner.filter(|_| !is_own)
    }

    /// The query around of which a slot has a value.
    fn slot_around(&self, number: usize) -> Option<usize> {
        self.around.iter().position(|around| around.captured.iter().any(|(.., slot)| *slot == number))
    }

    /// Has a query around compute an aggregate, and gives its value. `named`: how much was named of that query before the
    /// arguments, which belong to the aggregate now.
    pub(super) fn aggregate_around(
        &mut self,
        depth: usize,
        mut aggregate: Aggregate,
        named: usize,
        name: &str,
        span: Span,
    ) -> Result<Expr> {
        let is_correlated = |part: &Expr| matches!(part, Expr::Correlated { .. });
        if expressions::of_aggregate(&aggregate).any(|expr| expressions::any(expr, &is_correlated)) {
            let what = "a subquery within an aggregate of the query around";
            return Err(self
                .unsupported(what, span)
                .with_hint("Call the aggregate in the query whose rows it is over."));
        }
        let around = &mut self.around[depth];
        for expr in expressions::of_aggregate_mut(&mut aggregate) {
            expressions::change(expr, &mut |part| {
                if let Expr::Subplan { number, .. } = *part
                    && let Some((expression, ..)) = around.captured.iter().find(|(.., slot)| *slot == number)
                {
                    *part = expression.clone();
                }
            });
        }
        around.captured.truncate(named);
        let clause = around.clause;
        // What it names may be the value of another aggregate of that query.
        let is_call = |part: &Expr| matches!(part, Expr::Column { position, .. } if *position >= call::AGGREGATE_BASE);
        let is_nested = expressions::of_aggregate(&aggregate).any(|expr| expressions::any(expr, &is_call));
        let calls = if is_nested { &mut None } else { &mut around.aggregates };
        match call::placed(calls, clause, aggregate) {
            Some(value) => Ok(self.capture(depth, value, name.to_owned())),
            None => Err(self.misplaced(clause, span)),
        }
    }

    /// Runs `bind`, and tells the outermost query around of which it named something.
    pub(super) fn naming_around<T>(&mut self, bind: impl FnOnce(&mut Self) -> T) -> (T, Option<usize>) {
        let before: Vec<bool> = self.around.iter_mut().map(|around| std::mem::take(&mut around.is_named)).collect();
        let bound = bind(self);
        let named = self.around.iter().position(|around| around.is_named);
        self.around.iter_mut().zip(before).for_each(|(around, before)| around.is_named |= before);
        (bound, named)
    }

    /// Notes that what is being bound depends on the row of a query around.
    pub(super) fn name_around(&mut self, depth: usize) {
        self.around.iter_mut().skip(depth).for_each(|around| around.is_named = true);
    }

    fn single_column(&self, query: &Query, tree: &ast::Query) -> Result<DataType> {
        match subquery_columns(query) {
            [field] => Ok(field.data_type),
            _ => Err(self.error(SqlState::SYNTAX_ERROR, "subquery must return only one column", tree.start())),
        }
    }

    fn subplan(&mut self, inner: Inner, kind: SubplanKind, data_type: DataType) -> Expr {
        let Inner { query, keys, slots, is_correlated, is_volatile } = inner;
        let runs = if is_correlated { SubplanRuns::PerRow } else { SubplanRuns::Once };
        self.subplans.push(BoundSubplan { plan: query.plan, kind, runs, is_volatile });
        let number = self.subplans.len() - 1;
        match is_correlated {
            false => Expr::Subplan { number, data_type },
            true => Expr::Correlated { number, slots, keys, data_type },
        }
    }
}

/// A subplan that gets its value from whatever runs the plans that read it.
pub(super) fn new_slot(subplans: &mut Vec<BoundSubplan>) -> usize {
    let (kind, runs) = (SubplanKind::Scalar, SubplanRuns::Slot);
    subplans.push(BoundSubplan { plan: Logical::one_row(), kind, runs, is_volatile: false });
    subplans.len() - 1
}
