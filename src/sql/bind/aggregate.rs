//! GROUP BY: from expressions over FROM's columns to expressions over groups and aggregates.

use super::{
    Binder,
    call::AGGREGATE_BASE,
    coerce::without_relabel,
    collation::collated_type,
    compare::unnested,
    grouping_sets::{self, SET_NUMBER, Set, SetBinding},
    position::Start,
    scope::{Clause, Namespace, Scope},
    select_state::{GROUPING_BASE, WINDOW_BASE, has_call_of},
    set_calls::{has_set_call, misplaced_set_call},
    size::count_implied,
};
use crate::{
    base::{fiber, ids::TableId, sqlstate::SqlState, value::Value},
    error::{Error, Result},
    sql::{
        expr::{Aggregate, Expr},
        names,
        parse::markers,
        plan::{
            expressions::{column, of_aggregate, walk},
            logical::Logical,
        },
    },
};
use sqlparser::{ast, tokenizer::Span};
use std::collections::{BTreeMap, BTreeSet};

/// Where group expressions and aggregates stand in an aggregate node's output.
#[derive(Default)]
pub(super) struct Grouping {
    pub groups: Vec<Expr>,
    /// The grouping sets, if there are several. The number of a row's set then follows the groups.
    sets: Option<Vec<Set>>,
    /// What stands for each call of GROUPING.
    groupings: Vec<Expr>,
    /// The group that each column is.
    of_column: BTreeMap<usize, usize>,
    /// The groups that are more than a column.
    computed: Vec<usize>,
    /// For each group, the output column by which it was first named.
    first_outputs: BTreeMap<usize, usize>,
    /// Output columns that repeat the expression of a group, each with a group of its own.
    pub aliases: BTreeMap<usize, usize>,
}

impl Grouping {
    /// The number of a group, which is added unless it is there.
    pub fn add(&mut self, group: Expr) -> usize {
        if let Some(known) = self.find(&group) {
            return known;
        }
        if let Expr::Column { position, .. } = group {
            self.of_column.insert(position, self.groups.len());
        } else {
            self.computed.push(self.groups.len());
        }
        self.groups.push(group);
        self.groups.len() - 1
    }

    /// The same for an output column in grouping sets, where a set may have one of two columns with the same expression.
    pub fn add_output(&mut self, group: Expr, output: usize) -> usize {
        let first = self.add(group);
        if *self.first_outputs.entry(first).or_insert(output) == output {
            return first;
        }
        *self.aliases.entry(output).or_insert_with(|| {
            self.groups.push(self.groups[first].clone());
            self.groups.len() - 1
        })
    }

    /// Whether every grouping set has an expression.
    fn always_has(&self, expr: &Expr) -> bool {
        self.find(expr).is_some_and(|group| self.sets.iter().flatten().all(|set| set.contains(&group)))
    }

    /// The group that an expression is.
    fn find(&self, expr: &Expr) -> Option<usize> {
        match expr {
            Expr::Column { position, .. } => self.of_column.get(position).copied(),
            _ => self.computed.iter().copied().find(|&group| self.groups[group].is_same(expr)),
        }
    }

    /// The group that has an expression's value. In `g(f(x)) … GROUP BY f(x)`, inlining may leave the bare `x` of the inner call.
    fn find_value(&self, expr: &Expr) -> Option<usize> {
        let relabels = |group: &usize| without_relabel(&self.groups[*group]).is_same(expr);
        self.find(expr).or_else(|| self.computed.iter().copied().find(relabels))
    }

    /// Columns that are read outside groups and aggregates.
    fn loose_columns(&self, expr: &Expr, found: &mut Vec<usize>) {
        if self.find_value(expr).is_some() {
            return;
        }
        if let Expr::Column { position, .. } = expr
            && *position < AGGREGATE_BASE
        {
            found.push(*position);
        }
        for child in expr.children() {
            fiber::recurse(|| self.loose_columns(child, found));
        }
    }

    /// The expression over the aggregate node's output.
    pub fn place(&self, expr: &mut Expr) {
        if let Expr::Column { position, .. } = expr
            && *position >= AGGREGATE_BASE
        {
            if let Some(call) = position.checked_sub(GROUPING_BASE) {
                *expr = self.groupings[call].clone();
            } else if *position < WINDOW_BASE {
                *position = *position - AGGREGATE_BASE + self.groups.len() + usize::from(self.sets.is_some());
            }
            return;
        }
        if let Some(group) = self.find_value(expr) {
            *expr = column(group, collated_type(expr));
            return;
        }
        for child in expr.children_mut() {
            fiber::recurse(|| self.place(child));
        }
    }
}

/// One output column of a SELECT, as far as grouping and sorting need it.
pub(super) struct Output {
    pub expression: Expr,
    pub name: String,
    pub origin: Option<(u32, u16)>,
    pub domain: Option<u32>,
    pub span: Span,
    /// A cast has removed its length or precision. The expression leaves such a cast out, so that it still matches indexes.
    pub drops_modifier: bool,
}

impl Binder<'_> {
    /// The expressions of GROUP BY, and their sets.
    pub(super) fn group_by(
        &mut self,
        tree: &ast::GroupByExpr,
        outputs: &[Output],
        namespace: &Namespace,
    ) -> Result<Grouping> {
        let ast::GroupByExpr::Expressions(trees, modifiers) = tree else {
            return Err(self.other_dialect("GROUP BY ALL", Span::empty()));
        };
        if !modifiers.is_empty() {
            return Err(self.other_dialect("this modifier of GROUP BY", Span::empty()));
        }
        let (is_distinct, items) = markers::distinct_sets(trees);
        let mut grouping = Grouping::default();
        let mut sets = SetBinding { binder: self, grouping: &mut grouping, outputs, namespace }.product(items)?;
        let mut seen = BTreeSet::new();
        sets.retain(|set| !is_distinct || seen.insert(set.clone()));
        Ok(Grouping { sets: Some(sets).filter(|sets| sets.len() > 1), ..grouping })
    }

    /// One of them: the number or name of an output column, or an expression over FROM. Also gives that output column.
    pub(super) fn group(
        &mut self,
        tree: &ast::Expr,
        outputs: &[Output],
        namespace: &Namespace,
    ) -> Result<(Expr, Option<usize>)> {
        let span = tree.start();
        let scope = Scope { namespace, clause: Clause::GroupBy };
        let chosen = match unnested(tree) {
            ast::Expr::Identifier(name) => {
                let name = names::fold(name);
                let in_from = namespace.columns.iter().any(|column| column.name == name);
                if in_from { None } else { self.output_named(&name, outputs, "GROUP BY", span)? }
            }
            tree => self.output_numbered(tree, outputs, "GROUP BY")?,
        };
        let Some(output) = chosen else {
            let aggregates = self.aggregates.take();
            let bound = self.expression(tree, scope).and_then(|bound| self.settle(bound, span));
            self.aggregates = aggregates;
            return Ok((bound?, None));
        };
        let expression = outputs[output].expression.clone();
        if has_call_of(&expression, AGGREGATE_BASE) || has_call_of(&expression, GROUPING_BASE) {
            return Err(self.error(SqlState::GROUPING_ERROR, "aggregate functions are not allowed in GROUP BY", span));
        }
        if has_call_of(&expression, WINDOW_BASE) {
            return Err(self.error(SqlState::WINDOWING_ERROR, "window functions are not allowed in GROUP BY", span));
        }
        Ok((expression, Some(output)))
    }

    /// The output column with a name; an error if several different ones have it.
    pub(super) fn output_named(
        &self,
        name: &str,
        outputs: &[Output],
        clause: &str,
        span: Span,
    ) -> Result<Option<usize>> {
        let mut found: Option<usize> = None;
        for (place, output) in outputs.iter().enumerate().filter(|(_, output)| output.name == name) {
            match found {
                Some(first) if !outputs[first].expression.is_same(&output.expression) => {
                    return Err(self.error(
                        SqlState::AMBIGUOUS_COLUMN,
                        format!("{clause} \"{name}\" is ambiguous"),
                        span,
                    ));
                }
                Some(_) => {}
                None => found = Some(place),
            }
        }
        Ok(found)
    }

    /// The groups of a plan with their aggregates, which `expressions` read from then on.
    pub(super) fn grouped(
        &mut self,
        input: Logical,
        (mut grouping, aggregates): (Grouping, Vec<Aggregate>),
        namespace: &Namespace,
        expressions: Vec<&mut Expr>,
    ) -> Result<Logical> {
        aggregates.iter().flat_map(of_aggregate).try_for_each(check_aggregated)?;
        let called = |arguments: &Vec<Expr>| {
            arguments.iter().map(|argument| grouping.find(argument)).collect::<Option<Vec<usize>>>()
        };
        let calls: Option<Vec<Vec<usize>>> = self.select.groupings.iter().map(called).collect();
        let message = "arguments to GROUPING must be grouping expressions of the associated query level";
        let calls = calls.ok_or_else(|| Error::new(SqlState::GROUPING_ERROR, message))?;
        self.add_dependents(&mut grouping, namespace, &expressions)?;
        let (sets, set_number) =
            (grouping.sets.as_deref().unwrap_or_default(), column(grouping.groups.len(), SET_NUMBER));
        // Each group and each use of GROUPING lists sets.
        let mut lists = grouping.groups.len() + calls.len();
        for expr in expressions.iter().filter(|_| !calls.is_empty()) {
            walk(expr, &mut |part| {
                lists += usize::from(matches!(part, Expr::Column { position, .. } if *position >= GROUPING_BASE))
            });
        }
        count_implied(self.context, lists * sets.len())?;
        grouping.groupings =
            calls.iter().map(|groups| grouping_sets::grouping_value(groups, sets, &set_number)).collect();
        expressions.into_iter().for_each(|expr| grouping.place(expr));

        let Grouping { mut groups, sets, .. } = grouping;
        let input = self.select.unfolded(input, groups.iter_mut().collect())?;
        Ok(match sets {
            Some(sets) => grouping_sets::aggregated(input, groups, &sets, aggregates),
            None => Logical::Aggregate { input: Box::new(input), groups, aggregates },
        })
    }

    /// A column outside groups and aggregates is an error, unless the primary key of its table is grouped by: then it has one value
    /// for each group, and is added.
    fn add_dependents(&self, grouping: &mut Grouping, namespace: &Namespace, exprs: &[&mut Expr]) -> Result<()> {
        let mut loose = Vec::new();
        exprs.iter().for_each(|expr| grouping.loose_columns(expr, &mut loose));
        for position in loose {
            match self.determined(position, namespace, grouping) {
                Some(dependent) => {
                    let group = grouping.add(dependent);
                    grouping.sets.iter_mut().flatten().for_each(|set| _ = set.insert(group));
                }
                None => {
                    let (span, name) = self.read.get(&position).cloned().unwrap_or((Span::empty(), String::new()));
                    let shown = qualified(position, namespace).unwrap_or(name);
                    let message = format!(
                        "column \"{shown}\" must appear in the GROUP BY clause or be used in an aggregate function"
                    );
                    return Err(self.error(SqlState::GROUPING_ERROR, message, span));
                }
            }
        }
        Ok(())
    }

    /// The column at a position, if grouping by its table's primary key determines it.
    fn determined(&self, position: usize, namespace: &Namespace, grouping: &Grouping) -> Option<Expr> {
        let is_here = |expr: &Expr| matches!(expr, Expr::Column { position: other, .. } if *other == position);
        let (table, here) = namespace.tables.iter().find_map(|table| {
            Some((table, table.columns.iter().chain(&table.hidden).find(|column| is_here(&column.expression))?))
        })?;
        let (oid, _) = here.origin?;
        let stored = self.context.catalog.table(TableId(oid))?;
        let mut keys = stored.key_positions().peekable();
        keys.peek()?;
        let grouped = keys.all(|key| {
            let number = u16::try_from(key + 1).ok();
            let of_key = table.columns.iter().find(|column| column.origin.map(|origin| origin.1) == number);
            of_key.is_some_and(|column| grouping.always_has(&column.expression))
        });
        stored.primary_key.iter().filter(|_| grouped).for_each(|key| self.uses_object(key.oid));
        grouped.then(|| here.expression.clone())
    }
}

/// Refuses what an aggregate cannot take in, because it is computed after the grouping.
fn check_aggregated(argument: &Expr) -> Result<()> {
    if has_call_of(argument, WINDOW_BASE) {
        return Err(Error::new(
            SqlState::GROUPING_ERROR,
            "aggregate function calls cannot contain window function calls",
        ));
    }
    if has_set_call(argument) { Err(misplaced_set_call("the arguments of an aggregate")) } else { Ok(()) }
}

fn qualified(position: usize, namespace: &Namespace) -> Option<String> {
    namespace.tables.iter().find_map(|table| {
        let found = table
            .columns
            .iter()
            .find(|column| matches!(column.expression, Expr::Column { position: other, .. } if other == position))?;
        Some(format!("{}.{}", table.name, found.name))
    })
}

/// A literal count.
pub(super) fn is_literal_null(expr: &Expr) -> bool {
    matches!(expr, Expr::Literal { value: Value::Null, .. })
}
