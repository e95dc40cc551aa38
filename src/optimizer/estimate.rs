//! How many rows come out of a plan, guessed from what is known of tables and columns.

use super::{
    equality::{Classes, operands, sides, with_constant},
    indexed_expressions,
    selectivity::{self, Facts, column_under_casts},
    series_length, system_estimates,
    tree::{Id, Operator, Plan, Scan},
    unsampled::Growth,
};
use crate::{
    base::{fiber, value::Value},
    catalog::Table,
    sql::{
        expr::{Expr, functions::locks::locked_table},
        plan::{
            Generator, JoinKind,
            coordinated::Operation,
            expressions::columns_of,
            logical::Logical,
            statistics::{self, Statistics},
        },
    },
};
use std::{collections::BTreeMap, sync::Arc};

/// Part of left rows that have a match on a condition about which nothing is known.
const SEMI_SELECTIVITY: f64 = 0.5;
/// The least part of its left rows that an anti join is expected to keep: a query would not ask if there were none.
const UNMATCHED_MIN: f64 = 0.05;
/// See [`combinations`].
const CORRELATED_POWER: f64 = 0.75;
/// Different values of a computed expression.
const EXPRESSION_DISTINCT: f64 = 200.0;
/// Rows of a set-returning function.
const GENERATED_ROWS: f64 = 1000.0;
/// Rows of a table that has no row count yet, beside an analyzed one of `LARGE_ROWS` or more. A large table would have been analyzed
/// as well, unless it was filled a moment ago.
const UNCOUNTED_ROWS: f64 = 50.0;
const LARGE_ROWS: f64 = 10_000.0;

/// Results of a set-returning function for each row of a table, and rows of one iteration of a recursive query.
const FAN_OUT: f64 = 10.0;
/// Iterations of a recursive query.
pub const ITERATIONS: f64 = 10.0;
/// Rows that a query locks under a LIMIT whose count is not known yet: as a rule the next jobs of a queue.
const LOCKED_ROWS: f64 = 10.0;
/// Rows of any other LIMIT whose count is not known yet.
pub(super) const LIMIT_GUESS: f64 = 100.0;
/// Keeps the products of many joins finite.
const ROWS_MAX: f64 = 1e100;

/// Rows that the operators of a lowered plan put out: a tree of the same shape.
#[derive(Clone)]
pub struct Rows {
    pub rows: f64,
    pub inputs: Vec<Rows>,
}

/// What is known of the values of a column.
#[derive(Clone, Copy)]
struct Origin {
    /// A place in `Estimator::scans`, and a position in that table's columns.
    stored: Option<(usize, usize)>,
    /// The values are as frequent as in the table: nothing has tested or grouped them.
    has_distribution: bool,
    distinct_max: f64,
}

impl Origin {
    fn counted(distinct_max: f64) -> Origin {
        Origin { stored: None, has_distribution: false, distinct_max }
    }
}

struct Scanned {
    table: Arc<Table>,
    rows: f64,
    /// Those that the filter leaves.
    kept: f64,
}

/// What one condition of a join says about the pairs of rows.
#[derive(Clone, Copy)]
pub struct Link {
    pub selectivity: f64,
    /// The columns, of one type, that it says are equal.
    pub columns: Option<(Id, Id)>,
    /// The scans that an equality of columns connects, and the rows of the smaller table.
    pub scans: Option<((usize, usize), f64)>,
}

/// Part of the pairs for which all conditions hold.
///
/// An equality that follows from earlier ones does not count. Several between two tables are taken for a foreign key, whose columns
/// have no more combinations than the smaller table has rows.
pub(super) fn combined(links: impl IntoIterator<Item = Link>) -> f64 {
    let (mut classes, mut all) = (Classes::default(), 1.0);
    // The product of the selectivities, and the least that it may be.
    let mut by_scans: BTreeMap<(usize, usize), (f64, f64)> = BTreeMap::new();
    for link in links.into_iter().filter(|link| link.columns.is_none_or(|columns| classes.unite(columns))) {
        fiber::charge(50);
        match link.scans {
            Some((scans, rows)) => {
                let (product, floor) = by_scans.entry(scans).or_insert((1.0, 1.0 / rows));
                (*product, *floor) = (*product * link.selectivity, floor.min(link.selectivity));
            }
            None => all *= link.selectivity,
        }
    }
    all * by_scans.values().map(|(product, floor)| product.max(*floor)).product::<f64>()
}

/// Goes through plans from the leaves up, and remembers what it learns of their columns.
pub(super) struct Estimator<'a> {
    known: &'a dyn Statistics,
    origins: BTreeMap<Id, Origin>,
    scans: Vec<Scanned>,
    /// The scans that were noted, and whether one of them reads a large table that is analyzed.
    noted_scans: usize,
    has_large_table: bool,
}

impl<'a> Estimator<'a> {
    pub fn new(known: &'a dyn Statistics) -> Estimator<'a> {
        Estimator { known, origins: BTreeMap::new(), scans: Vec::new(), noted_scans: 0, has_large_table: false }
    }

    /// Notes the tables of a plan. They matter to the estimates of all that is joined with it.
    pub fn note_tables(&mut self, plan: &Plan) {
        for plan in plan.operators() {
            if let Operator::Scan(scan) = &plan.operator {
                self.noted_scans += 1;
                self.has_large_table |= self.known.analyzed(&scan.table).is_some_and(|it| it.rows >= LARGE_ROWS);
            }
        }
    }

    /// Sets the rows of every operator, and gives those of the whole plan.
    pub fn annotate(&mut self, plan: &mut Plan) -> f64 {
        if !plan.inputs.is_empty() {
            self.note_tables(plan);
        }
        plan.bottom_up(&mut |plan| plan.rows = self.rows(plan).min(ROWS_MAX));
        plan.rows
    }

    fn rows(&mut self, plan: &Plan) -> f64 {
        fiber::charge(20 * plan.ids.len());
        let [below, other] = [0, 1].map(|place| plan.inputs.get(place).map_or(1.0, |input| input.rows));
        match &plan.operator {
            Operator::Scan(scan) => self.scan(scan, &plan.ids),
            Operator::Source(source) => self.source(source, &plan.ids),
            Operator::Filter(_) | Operator::Limit { .. } if locks_unknown_count(plan) => below.min(LOCKED_ROWS),
            Operator::Filter(_) if locks_rows(plan) => below,
            Operator::Filter(predicate) => (below * selectivity::of_all(predicate, &|id| self.facts(id))).max(1.0),
            Operator::Compute(expressions) => {
                self.define(&plan.ids, expressions);
                below
            }
            Operator::Aggregate { groups, .. } => {
                self.define(&plan.ids, groups);
                self.grouped(&plan.ids[..groups.len()], below)
            }
            Operator::Distinct => self.grouped(&plan.ids, below),
            Operator::Sort(_) | Operator::Barrier(_) => below,
            // The guess lets a join look up the rows of a large table.
            Operator::Limit { limit: Some(limit), .. }
                if self.has_large_table && self.noted_scans > 1 && !matches!(limit, Expr::Literal { .. }) =>
            {
                below.min(LIMIT_GUESS)
            }
            Operator::Limit { limit, .. } => below.min(literal_count(limit.as_ref())),
            Operator::Join { kind, condition } => self.join(*kind, condition, below, &plan.inputs[1]),
            Operator::Append { .. } => plan.inputs.iter().map(|input| input.rows).sum(),
            Operator::Recursive { .. } => below + ITERATIONS * other,
            Operator::Lateral(_) => below * other.max(1.0),
            Operator::Sequential(operation) if matches!(**operation, Operation::SetFunctions(_)) => below * FAN_OUT,
            Operator::Sequential(_) => below,
        }
    }

    fn scan(&mut self, scan: &Scan, ids: &[Id]) -> f64 {
        let (place, table) = (self.scans.len(), &scan.table);
        let is_small = self.has_large_table && self.known.analyzed(table).is_none() && self.known.rows(table).is_none();
        let rows = if is_small { UNCOUNTED_ROWS } else { statistics::rows(self.known, table) };
        self.scans.push(Scanned { table: scan.table.clone(), rows, kept: rows });
        for (&id, &column) in ids.iter().zip(&scan.columns) {
            let origin = Origin { stored: Some((place, column)), has_distribution: true, distinct_max: f64::INFINITY };
            self.origins.insert(id, origin);
        }
        let kept = (rows * selectivity::of_all(&scan.filter, &|id| self.facts(id))).max(1.0);
        self.scans[place].kept = kept;
        for part in &scan.filter {
            let distinct_max = if with_constant(part).is_some() { 1.0 } else { f64::INFINITY };
            columns_of(part).into_iter().for_each(|id| self.reshape(id, distinct_max));
        }
        kept
    }

    fn source(&mut self, source: &Logical, ids: &[Id]) -> f64 {
        let rows = match source {
            Logical::Virtual { past: Some(past), .. } => crate::sql::plan::statistics::rows(self.known, &past.table),
            Logical::Virtual { relation, declared, columns, .. } => {
                let distinct =
                    |&column: &usize| Origin::counted(system_estimates::distinct(relation, declared.get(column)));
                self.origins.extend(ids.iter().copied().zip(columns.iter().map(distinct)));
                return system_estimates::rows(relation);
            }
            Logical::Values { rows, .. } => rows.len() as f64,
            Logical::Generate { generator, .. } => match generator {
                Generator::Unnest(Expr::Literal { value: Value::Array(array), .. }) => array.values.len().max(1) as f64,
                Generator::Unnest(_) | Generator::WorkTable(_) => FAN_OUT,
                Generator::Domain { expected, .. } => {
                    // Only the numbers differ for certain. Each value matches as many rows as a constant would.
                    let distinct = |place: usize| Origin::counted(if place == 0 { *expected as f64 } else { 1.0 });
                    self.origins.extend(ids.iter().copied().zip((0..).map(distinct)));
                    return *expected as f64;
                }
                // Without a table there are no lookups to gain, and a join of such rows keeps the order in which it was written.
                _ if self.noted_scans == 0 => GENERATED_ROWS,
                _ => self.generated(generator).map_or(GENERATED_ROWS, |rows| rows.clamp(1.0, GENERATED_ROWS)),
            },
            _ => GENERATED_ROWS,
        };
        self.origins.extend(ids.iter().map(|&id| (id, Origin::counted(rows.max(1.0)))));
        rows
    }

    /// Rows of a series or a WITH query, if they can be told.
    fn generated(&self, generator: &Generator) -> Option<f64> {
        match generator {
            Generator::Series { start, stop, step } => series_length::estimated([start, stop, step], self.known),
            Generator::Rows(Expr::Subplan { number, .. }) => self.known.subplan_rows(*number),
            _ => None,
        }
    }

    fn define(&mut self, ids: &[Id], expressions: &[Expr]) {
        for (&id, expr) in ids.iter().zip(expressions) {
            let below = column_under_casts(expr).and_then(|below| self.origins.get(&below).copied());
            let origin = below.unwrap_or_else(|| Origin::counted(self.distinct(expr)));
            self.origins.insert(id, origin);
        }
    }

    /// Notes that the values of a column are no longer distributed as in its table.
    fn reshape(&mut self, id: Id, distinct_max: f64) {
        if let Some(origin) = self.origins.get_mut(&id) {
            (origin.has_distribution, origin.distinct_max) = (false, origin.distinct_max.min(distinct_max));
        }
    }

    fn grouped(&mut self, ids: &[Id], rows: f64) -> f64 {
        let groups = self.groups(ids.iter().copied(), rows);
        ids.iter().for_each(|&id| self.reshape(id, groups));
        groups
    }

    /// Different combinations of some columns among so many rows.
    pub fn groups(&self, ids: impl Iterator<Item = Id>, rows: f64) -> f64 {
        combinations(ids.map(|id| self.distinct_of_column(id)).collect(), rows)
    }

    fn join(&mut self, kind: JoinKind, condition: &[Expr], left_rows: f64, right: &Plan) -> f64 {
        let rows = left_rows * self.factor(kind, condition, right);
        if matches!(kind, JoinKind::Inner | JoinKind::Semi) {
            // Only the values that both sides have are left.
            for (one, other) in condition.iter().filter_map(operands) {
                let distinct = self.distinct(one).min(self.distinct(other));
                for id in [one, other].into_iter().filter_map(column_under_casts) {
                    self.origins.entry(id).and_modify(|origin| origin.distinct_max = distinct);
                }
            }
        }
        if kind == JoinKind::Full { rows.max(left_rows + right.rows) } else { rows.max(1.0) }
    }

    /// Rows that a join makes of each left row.
    pub fn factor(&self, kind: JoinKind, condition: &[Expr], right: &Plan) -> f64 {
        let matches = || right.rows * combined(condition.iter().map(|part| self.link(part)));
        match kind {
            JoinKind::Inner | JoinKind::Right | JoinKind::Full => matches(),
            JoinKind::Left => matches().max(1.0),
            JoinKind::Semi => self.matched(condition, right),
            JoinKind::Anti => (1.0 - self.matched(condition, right)).max(UNMATCHED_MIN),
        }
    }

    /// Part of the left rows that have a match.
    fn matched(&self, condition: &[Expr], right: &Plan) -> f64 {
        let defined = right.defined();
        let of_part = |part: &Expr| match sides(part, &defined) {
            Some((own, left)) => (self.distinct(own).min(right.rows) / self.distinct(left)).min(1.0),
            None => SEMI_SELECTIVITY,
        };
        condition.iter().map(of_part).product()
    }

    /// What a condition over the columns of several inputs keeps.
    pub fn link(&self, part: &Expr) -> Link {
        let is_over_columns =
            |(one, other): &(&Expr, &Expr)| !columns_of(one).is_empty() && !columns_of(other).is_empty();
        let Some((one, other)) = operands(part).filter(is_over_columns) else {
            let selectivity = selectivity::of_all(std::slice::from_ref(part), &|id| self.facts(id));
            return Link { selectivity, columns: None, scans: None };
        };
        let ids = [one, other].map(column_under_casts);
        let selectivity = match ids.map(|id| self.facts(id?)) {
            [Some(one), Some(other)] => selectivity::joined(&one, &other),
            _ => 1.0 / self.distinct(one).max(self.distinct(other)),
        };
        let scans = match ids.map(|id| self.origins.get(&id?)?.stored) {
            [Some((one, _)), Some((other, _))] => {
                Some(((one.min(other), one.max(other)), self.scans[one].rows.min(self.scans[other].rows)))
            }
            _ => None,
        };
        let columns = match (one, other) {
            (Expr::Column { position: one, data_type }, Expr::Column { position: other, data_type: same }) => {
                (data_type == same).then_some((*one, *other))
            }
            _ => None,
        };
        Link { selectivity, columns, scans }
    }

    /// Different values of an expression.
    pub fn distinct(&self, mut expr: &Expr) -> f64 {
        while let Expr::Cast { operand, .. } = expr {
            expr = operand;
        }
        match expr {
            Expr::Column { position, .. } => self.distinct_of_column(*position),
            Expr::Literal { .. } | Expr::Parameter { .. } | Expr::Subplan { .. } => 1.0,
            _ => indexed_expressions::distinct(expr, &|id| self.facts(id)).unwrap_or(0.0).max(EXPRESSION_DISTINCT),
        }
    }

    fn distinct_of_column(&self, id: Id) -> f64 {
        let counted = || self.origins.get(&id).map_or(GENERATED_ROWS, |origin| origin.distinct_max.min(ROWS_MAX));
        self.facts(id).map_or_else(counted, |facts| facts.distinct).max(1.0)
    }

    fn facts(&self, id: Id) -> Option<Facts<'a>> {
        let origin = self.origins.get(&id)?;
        let (scan, column) = origin.stored?;
        let Scanned { table, rows, kept } = &self.scans[scan];
        let facts = stored(table, column, self.known)?;
        let distinct = left_of(facts.distinct, *rows, *kept).min(origin.distinct_max);
        Some(Facts { found: facts.found.filter(|_| origin.has_distribution), distinct, ..facts })
    }
}

/// Whether an operator is the filter of a locking clause.
pub(super) fn locks_rows(plan: &Plan) -> bool {
    matches!(&plan.operator, Operator::Filter(predicate) if predicate.iter().all(|part| locked_table(part).is_some()))
}

/// Whether it is the upper one of a locking clause and a LIMIT that is no literal. The limit is above SKIP LOCKED, and below the others.
fn locks_unknown_count(plan: &Plan) -> bool {
    let is_unknown = |plan: &Plan| matches!(&plan.operator, Operator::Limit { limit: Some(limit), .. } if !matches!(limit, Expr::Literal { .. }));
    let below = plan.inputs[0].below_computes();
    locks_rows(plan) && is_unknown(below) || is_unknown(plan) && locks_rows(below)
}

/// The value of a literal LIMIT; no limit otherwise.
pub fn literal_count(limit: Option<&Expr>) -> f64 {
    match limit {
        Some(Expr::Literal { value: Value::Int8(count), .. }) => *count as f64,
        _ => f64::INFINITY,
    }
}

/// Different combinations of columns with so many different values each. Columns are rarely independent of each other, so
/// each further one counts by its root only.
fn combinations(mut different: Vec<f64>, rows: f64) -> f64 {
    different.sort_by(|a, b| b.total_cmp(a));
    let mut power = 1.0;
    let mut all = 1.0;
    for of_column in different {
        all *= of_column.powf(power);
        power *= CORRELATED_POWER;
    }
    all.min(rows).max(1.0)
}

/// Different values that are left of `all` when `kept` of `rows` rows are left, drawn at random.
fn left_of(all: f64, rows: f64, kept: f64) -> f64 {
    if kept >= rows || all <= 1.0 {
        return all.min(kept).max(1.0);
    }
    let per_value = (rows / all).max(1.0);
    (all * (1.0 - (1.0 - kept / rows).powf(per_value))).clamp(1.0, kept.max(1.0))
}

/// What is known of a stored column.
pub fn stored<'k>(table: &Table, column: usize, known: &'k dyn Statistics) -> Option<Facts<'k>> {
    let not_null = table.columns.get(column)?.not_null || table.key_positions().any(|key| key == column);
    let found = statistics::column(known, table, column);
    let is_in_key_expression = indexed_expressions::reads_column(table, column);
    Some(Facts {
        found,
        distinct: statistics::distinct(known, table, column),
        growth: known
            .analyzed(table)
            .map(|then| Growth::of(then.rows, statistics::rows(known, table)))
            .unwrap_or_default(),
        not_null,
        is_in_key_expression,
        has_hidden_values: found.is_some() && known.hides_values(table, column),
        source: known,
    })
}

/// Part of a table's rows for which all conditions hold. `columns` are the positions that conditions name.
pub fn selectivity(filter: &[Expr], table: &Table, columns: &[usize], known: &dyn Statistics) -> f64 {
    selectivity::of_all(filter, &|position| stored(table, *columns.get(position)?, known))
}
