//! Operators with all that is to be shown of them.

use super::{
    Options, Routes, coordinated,
    describe::{expression, items, list},
    exchange::{exchange, gather},
    times::include_inputs,
    words::{bounds_text, column_name, column_names, join_name, needed, shown_calls, sort_keys},
};
use crate::{
    base::{
        fiber,
        ids::{IndexId, TabletId},
        types::DataType,
    },
    catalog::Table,
    sql::{
        execute::{Measured, Measurements, NO_TABLET, Sent, output_types},
        expr::{Aggregate, Expr},
        plan::{
            AggregateMode, Generator, JoinKind, Node, OnConflict, PointRead, Scan, SortKey, Subplan,
            coordinated::{Batched, Batching, Incremental, Lateral, Nesting},
            estimate::Estimate,
            write::Change,
        },
        statement::{Body, Statement},
    },
};
use std::fmt;

/// Length of a value of unknown length.
const WIDTH_GUESS: usize = 32;

/// Characters of an expression that stand for its column in the operators above.
const NAME_CHARACTERS_MAX: usize = 256;

/// What stands behind a label.
#[derive(Debug)]
pub enum Detail {
    Text(String),
    List(Vec<String>),
    Count(u64),
}

impl fmt::Display for Detail {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Detail::Text(text) => f.write_str(text),
            Detail::List(texts) => f.write_str(&texts.join(", ")),
            Detail::Count(count) => write!(f, "{count}"),
        }
    }
}

/// An operator to be shown.
#[derive(Debug, Default)]
pub struct Shown {
    pub title: String,
    pub details: Vec<(&'static str, Detail)>,
    /// Work, rows, and bytes of a row.
    pub expected: Option<(f64, f64, usize)>,
    pub actual: Option<Measured>,
    /// Of an exchange: what came from each core.
    pub sent: Vec<Sent>,
    /// Of an exchange: what came from each tablet. Of an operator below one: the rows that it put out in each, and its time there.
    pub tablets: Vec<(TabletId, Sent)>,
    pub inputs: Vec<Shown>,
    /// Names of the columns that come out.
    pub names: Vec<String>,
}

/// What was measured of the operators of one executor, taken in preorder.
#[derive(Default)]
pub struct Cursor<'m> {
    pub measured: Option<&'m Measurements>,
    pub routes: Option<Routes<'m>>,
    operator: usize,
    source: usize,
}

impl<'m> Cursor<'m> {
    pub fn new(measured: Option<&'m Measurements>, routes: Option<Routes<'m>>) -> Cursor<'m> {
        Cursor { measured, routes, operator: 0, source: 0 }
    }

    pub fn next_operator(&mut self) -> Option<Measured> {
        let measured = self.measured?.operators.get(self.operator).copied();
        self.operator += 1;
        measured
    }

    /// What the next operator did in each tablet.
    fn by_tablet(&self) -> Vec<(TabletId, Sent)> {
        let tablets = self.measured.into_iter().flat_map(|measured| &measured.tablets);
        let each = tablets.filter(|it| it.tablet != NO_TABLET).filter_map(|it| {
            let Measured { rows, busy_nanos, .. } = *it.operators.get(self.operator)?;
            Some((it.tablet, Sent { rows, busy_nanos, bytes: 0, ..it.sent }))
        });
        each.collect()
    }

    /// What was measured below the next source.
    pub fn next_source(&mut self) -> Cursor<'m> {
        let below = self.measured.and_then(|measured| measured.sources.get(self.source));
        self.source += 1;
        Cursor::new(below, self.routes)
    }
}

/// A statement's plan.
pub fn statement(statement: &Statement, options: &Options<'_>) -> Shown {
    let mut shown = operators(statement, options);
    include_inputs(&mut shown, options.elapsed_nanos);
    shown
}

fn operators(statement: &Statement, options: &Options<'_>) -> Shown {
    let estimate = options.costs.then_some(&statement.estimate);
    let mut cursor = Cursor::new(options.measured, options.routes);
    // A change puts out rows for RETURNING only, after all its writes.
    let over = |title: String, details, input: Shown| {
        let returned = |input: Measured| Measured {
            rows: if statement.fields.is_empty() { 0 } else { input.rows },
            busy_nanos: options.elapsed_nanos,
            first_row_nanos: 0,
            ..input
        };
        let (expected, actual) = (input.expected, input.actual.map(returned));
        Shown { title, details, expected, actual, inputs: vec![input], ..Shown::default() }
    };
    match &statement.body {
        Body::Query(node) => self::node(node, estimate, &mut cursor),
        Body::PointRead(read) => {
            let expected = estimate.map(|estimate| (estimate.cost, estimate.rows, width(&read.types)));
            Shown { expected, actual: cursor.next_operator(), ..point_read(read) }
        }
        Body::Insert(insert) => {
            let input = self::node(&insert.input, estimate, &mut cursor);
            let details = insert.on_conflict.iter().flat_map(|on_conflict| conflict(&insert.table, on_conflict));
            over(format!("Insert on {}", insert.table.name), details.collect(), input)
        }
        Body::Update(update) => {
            let names = column_names(&update.table);
            let details = update.assignments.iter().map(|assignment| set(&update.table, assignment, &names)).collect();
            over(format!("Update on {}", update.table.name), details, gather(&update.input, estimate, &mut cursor))
        }
        Body::Delete(delete) => {
            let input = gather(&delete.input, estimate, &mut cursor);
            over(format!("Delete on {}", delete.table.name), Vec::new(), input)
        }
        Body::ChangeFound(change) => {
            let input = self::node(&change.input, estimate, &mut cursor);
            let kind = if change.updated.is_some() { "Update" } else { "Delete" };
            over(format!("{kind} on {}", change.table.name), Vec::new(), input)
        }
        Body::Write(write) => {
            let changing = |change: Option<&Change>, input: Shown| {
                let Some(change) = change else { return input };
                let table = &change.rules.table;
                let details = change.conflict.iter().flat_map(|it| conflict(table, &it.clause));
                over(format!("{} on {}", change.source.title(), table.name), details.collect(), input)
            };
            let mut shown = changing(write.change.as_ref(), self::node(&write.input, estimate, &mut cursor));
            for step in write.prelude.iter() {
                let input = self::node(
                    &step.subplan.plan,
                    options.costs.then_some(&step.subplan.estimate),
                    &mut Cursor::new(None, options.routes),
                );
                let inputs = vec![changing(step.change.as_ref(), input)];
                shown.inputs.push(Shown { title: format!("SubPlan {}", step.number + 1), inputs, ..Shown::default() });
            }
            shown
        }
        Body::Explain(explain) => self::statement(&explain.statement, options),
        Body::Define(_) | Body::Utility(_) => Shown { title: "Utility Statement".to_owned(), ..Shown::default() },
    }
}

/// The plan of a subquery, and then its plan for batches if it has one.
pub fn subplan(number: usize, subplan: &Subplan, options: &Options<'_>) -> Vec<Shown> {
    let single = node(&subplan.plan, options.costs.then_some(&subplan.estimate), &mut options.subplan_cursor(number));
    let batched = subplan.batched.as_deref().map(|batched| {
        let mut cursor = options.subplan_cursor(Batched::measured_as(number));
        for_batches(batched, options.costs, &mut cursor)
    });
    let mut plans: Vec<Shown> = [single].into_iter().chain(batched).collect();
    plans.iter_mut().for_each(|shown| include_inputs(shown, options.elapsed_nanos));
    plans
}

fn for_batches(batched: &Batched, costs: bool, cursor: &mut Cursor<'_>) -> Shown {
    let inputs = vec![node(&batched.plan, costs.then_some(&batched.estimate), cursor)];
    Shown { title: format!("For Batches (rows>={})", batched.rows_min), inputs, ..Shown::default() }
}

/// What ON CONFLICT says.
fn conflict(table: &Table, on_conflict: &OnConflict) -> Vec<(&'static str, Detail)> {
    let name = |id: &IndexId| match table.index(*id) {
        Some(index) => index.name.clone(),
        None => table.primary_key.as_ref().map(|key| key.name.clone()).unwrap_or_default(),
    };
    let resolution = if on_conflict.update.is_some() { "UPDATE" } else { "NOTHING" };
    let mut details = vec![("Conflict Resolution", Detail::Text(resolution.to_owned()))];
    details.push(("Conflict Arbiter Indexes", Detail::List(on_conflict.arbiters.iter().map(name).collect())));
    let Some(update) = &on_conflict.update else { return details };
    let mut names = column_names(table);
    names.extend(column_names(table).iter().map(|name| format!("excluded.{name}")));
    details.extend(update.assignments.iter().map(|assignment| set(table, assignment, &names)));
    let filter =
        update.condition.iter().map(|condition| ("Conflict Filter", Detail::Text(expression(condition, &names))));
    details.extend(filter);
    details
}

/// A column's new value.
fn set(table: &Table, (position, value): &(usize, Expr), names: &[String]) -> (&'static str, Detail) {
    let column = table.columns.get(*position).map_or("?", |column| &column.name);
    // The value for a CRDT column is what is added to it or removed from it.
    let operator = match table.columns.get(*position).and_then(|column| column.crdt) {
        None => "=",
        Some(kind) if kind.is_counter() || value.data_type().array => "+=",
        Some(_) => "-=",
    };
    ("Set", Detail::Text(format!("{column} {operator} {}", expression(value, names))))
}

fn point_read(read: &PointRead) -> Shown {
    let key = read.table.primary_key.as_ref().map_or("key", |key| &key.name);
    let columns = read.table.key_positions().filter_map(|position| read.table.columns.get(position));
    let values =
        columns.zip(&read.key).map(|(column, value)| format!("({} = {})", column.name, expression(value, &[])));
    let details = vec![("Key", Detail::Text(values.collect::<Vec<_>>().join(" AND ")))];
    Shown { title: format!("Point Read using {key} on {}", read.table.name), details, ..Shown::default() }
}

/// The bytes of a row, about.
pub fn width(types: &[DataType]) -> usize {
    let each = types.iter().map(|data_type| usize::try_from(data_type.length_bytes()).ok().filter(|&bytes| bytes > 0));
    each.map(|bytes| bytes.unwrap_or(WIDTH_GUESS)).sum()
}

/// A plan's operators; the cursor stands before the first of them.
pub fn node(node: &Node, estimate: Option<&Estimate>, cursor: &mut Cursor<'_>) -> Shown {
    match node {
        Node::Gather(it) => return gather(it, estimate, cursor),
        Node::Exchange(it) => return exchange(it, estimate, cursor),
        _ => {}
    }
    let (tablets, actual) = (cursor.by_tablet(), cursor.next_operator());
    if matches!(node, Node::Scan(_) | Node::Virtual { .. } | Node::Past(_)) {
        cursor.source += 1;
    }
    let expected = estimate.map(|estimate| (estimate.cost, estimate.rows, width(&output_types(node))));
    let mut builder = Builder { estimate, cursor, next: 0 };
    fiber::charge(1000);
    let mut shown = fiber::recurse(|| builder.shown(node));
    if let Node::Project { expressions, .. } = node {
        // Subqueries that are run for each row are sources behind those of the input.
        let mut count = |part: &Expr| cursor.source += usize::from(matches!(part, Expr::Correlated { .. }));
        expressions.iter().for_each(|expr| crate::sql::plan::expressions::walk(expr, &mut count));
    }
    shown
        .details
        .extend(actual.and_then(|actual| needed(node, actual.usage)).map(|(label, text)| (label, Detail::Text(text))));
    Shown { expected, actual, tablets, ..shown }
}

/// Builds what is shown of one operator, with its inputs.
struct Builder<'b, 'm> {
    estimate: Option<&'b Estimate>,
    cursor: &'b mut Cursor<'m>,
    /// Which input comes next.
    next: usize,
}

/// The scan within a plan of the past, with its time.
fn past_scan(past: &crate::sql::plan::coordinated::PastScan) -> Shown {
    let mut operators = std::iter::successors(Some(&*past.plan), |node| node.inputs().first().copied());
    let found = operators.find_map(|node| if let Node::Scan(it) = node { Some(scan(it)) } else { None });
    let mut shown = found.unwrap_or_default();
    shown.details.push(("As Of", Detail::Text(crate::base::system_time::show(past.past.time.micros))));
    shown
}

impl Builder<'_, '_> {
    fn input(&mut self, input: &Node) -> Shown {
        let estimate = self.estimate.and_then(|estimate| estimate.inputs.get(self.next));
        self.next += 1;
        node(input, estimate, self.cursor)
    }

    /// An operator that puts out what its input does.
    fn over(
        &mut self,
        title: String,
        input: &Node,
        details: impl Fn(&[String]) -> Vec<(&'static str, Detail)>,
    ) -> Shown {
        let mut input = self.input(input);
        let names = std::mem::take(&mut input.names);
        Shown { title, details: details(&names), inputs: vec![input], names, ..Shown::default() }
    }

    fn shown(&mut self, node: &Node) -> Shown {
        match node {
            Node::Scan(scan) => self::scan(scan),
            Node::Gather(_) | Node::Exchange(_) | Node::Receive(_) | Node::Port(_) => Shown::default(),
            Node::Past(scan) => past_scan(scan),
            Node::Values { rows, types } => values(rows, types.len()),
            Node::Virtual { relation, columns, .. } => {
                let names = columns.iter().map(|column| format!("column{}", column + 1)).collect();
                Shown { title: format!("Virtual Scan on {relation}"), names, ..Shown::default() }
            }
            Node::Generate { generator, types } => generate(generator, types.len()),
            Node::Filter { input, predicate } => self
                .over("Filter".to_owned(), input, |names| vec![("Filter", Detail::Text(expression(predicate, names)))]),
            Node::Project { input, expressions } => {
                let mut shown = self.over("Project".to_owned(), input, |names| {
                    vec![("Output", Detail::List(items(expressions, names)))]
                });
                shown.names = expressions.iter().map(|expr| shortened(expression(expr, &shown.names))).collect();
                shown
            }
            Node::Aggregate { input, mode, groups, aggregates } => self.aggregate(input, *mode, groups, aggregates),
            Node::Sort { input, keys } => {
                self.over("Sort".to_owned(), input, |names| vec![("Sort Key", Detail::List(sort_keys(keys, names)))])
            }
            Node::TopN { input, keys, limit } => {
                let title = format!("Top-N Sort (rows={})", expression(limit, &[]));
                self.over(title, input, |names| vec![("Sort Key", Detail::List(sort_keys(keys, names)))])
            }
            Node::Limit { input, limit, offset } => {
                let shown = |label: &str, count: &Option<Expr>| {
                    count.as_ref().map(|count| format!("{label}={}", expression(count, &[])))
                };
                let counts: Vec<String> =
                    [shown("rows", limit), shown("offset", offset)].into_iter().flatten().collect();
                self.over(format!("Limit ({})", counts.join(" ")), input, |_| Vec::new())
            }
            Node::Distinct { input } => self.over("Distinct".to_owned(), input, |_| Vec::new()),
            Node::Sample { input, .. } => self.over("Sample".to_owned(), input, |_| Vec::new()),
            Node::HashJoin { left, right, kind, keys, residual } => {
                self.equi_join(("Hash", "Hash Cond"), (left, right), *kind, keys, residual)
            }
            Node::MergeJoin { left, right, kind, keys, residual, .. } => {
                self.equi_join(("Merge", "Merge Cond"), (left, right), *kind, keys, residual)
            }
            Node::LoopJoin { left, right, kind, condition } => {
                let title = format!("Nested Loop {}", join_name(*kind)).replace(" Join", "");
                let (mut shown, all, _) = self.sides(title, left, right, *kind);
                shown.details.extend(
                    condition.iter().map(|condition| ("Join Filter", Detail::Text(expression(condition, &all)))),
                );
                shown
            }
            Node::Incremental { input, incremental } => self.incremental(input, incremental),
            Node::Sequential { input, operation } => {
                let mut shown = self.over(String::new(), input, |_| Vec::new());
                (shown.title, shown.details) = coordinated::operation(operation, &mut shown.names);
                shown
            }
            Node::Nested { outer, inner, nesting } => self.nested(outer, inner, nesting),
            Node::Append { inputs } => self.union("Append", inputs, &[]),
            Node::MergeAppend { inputs, keys } => self.union("Merge Append", inputs, keys),
        }
    }

    fn union(&mut self, title: &str, inputs: &[Node], keys: &[SortKey]) -> Shown {
        let inputs: Vec<Shown> = inputs.iter().map(|input| self.input(input)).collect();
        let names = inputs.first().map(|input| input.names.clone()).unwrap_or_default();
        let details = Vec::from_iter((!keys.is_empty()).then(|| ("Sort Key", Detail::List(sort_keys(keys, &names)))));
        Shown { title: title.to_owned(), details, inputs, names, ..Shown::default() }
    }

    fn aggregate(&mut self, input: &Node, mode: AggregateMode, groups: &[Expr], aggregates: &[Aggregate]) -> Shown {
        let method = if groups.is_empty() { "Aggregate" } else { "HashAggregate" };
        let stage = match mode {
            AggregateMode::Single => "",
            AggregateMode::Partial => "Partial ",
            AggregateMode::Final => "Finalize ",
        };
        let mut shown = self.over(format!("{stage}{method}"), input, |names| {
            let calls = shown_calls(aggregates, mode, groups.len(), names);
            let both = [("Group Key", items(groups, names)), ("Aggregates", calls)];
            let both = both.into_iter().filter(|(_, items)| !items.is_empty());
            both.map(|(label, items)| (label, Detail::List(items))).collect()
        });
        let calls = shown_calls(aggregates, mode, groups.len(), &shown.names);
        shown.names = groups.iter().map(|group| expression(group, &shown.names)).chain(calls).map(shortened).collect();
        shown
    }

    fn incremental(&mut self, input: &Node, incremental: &Incremental) -> Shown {
        let mut shown = self.over("Incremental Sort".to_owned(), input, |names| {
            vec![("Presorted Key", Detail::List(sort_keys(&incremental.presorted, names)))]
        });
        if let Some((groups, aggregates)) = &incremental.aggregation {
            let keys = items(groups, &shown.names);
            let calls = shown_calls(aggregates, AggregateMode::Single, groups.len(), &shown.names);
            shown.title = "GroupAggregate".to_owned();
            shown.details.push(("Group Key", Detail::List(keys)));
            shown.details.extend((!calls.is_empty()).then(|| ("Aggregates", Detail::List(calls.clone()))));
            shown.names =
                groups.iter().map(|group| expression(group, &shown.names)).chain(calls).map(shortened).collect();
        }
        shown.details.insert(0, ("Sort Key", Detail::List(sort_keys(&incremental.keys, &shown.names))));
        shown
    }

    /// The inner plan is a source, behind those of the outer one.
    fn nested(&mut self, outer: &Node, inner: &Node, nesting: &Nesting) -> Shown {
        let mut outer = self.input(outer);
        let estimate = self.estimate.and_then(|estimate| estimate.inputs.get(1));
        let mut inner = node(inner, estimate, &mut self.cursor.next_source());
        let (mut names, mut of_right) =
            nesting.sides(std::mem::take(&mut outer.names), std::mem::take(&mut inner.names));
        let width = names.len();
        names.append(&mut of_right);
        let (title, details) = coordinated::nesting(nesting, &names, width);
        if !nesting.has_right_columns() {
            names.truncate(width);
        }
        let mut inputs = vec![outer, inner];
        if let Nesting::Lateral(Lateral { batching: Batching::Planned(batched), .. }) = nesting {
            inputs.push(for_batches(batched, self.estimate.is_some(), &mut self.cursor.next_source()));
        }
        Shown { title, details, inputs, names, ..Shown::default() }
    }

    /// Two sides, the names of the columns of both, and how many of them are the left side's.
    fn sides(&mut self, title: String, left: &Node, right: &Node, kind: JoinKind) -> (Shown, Vec<String>, usize) {
        let (mut left, mut right) = (self.input(left), self.input(right));
        let mut all = std::mem::take(&mut left.names);
        let of_left = all.len();
        all.append(&mut right.names);
        fiber::charge(50 * all.len());
        let names = if matches!(kind, JoinKind::Semi | JoinKind::Anti) { all[..of_left].to_vec() } else { all.clone() };
        (Shown { title, inputs: vec![left, right], names, ..Shown::default() }, all, of_left)
    }

    fn equi_join(
        &mut self,
        (method, label): (&str, &'static str),
        (left, right): (&Node, &Node),
        kind: JoinKind,
        keys: &[(Expr, Expr)],
        residual: &Option<Expr>,
    ) -> Shown {
        let (mut shown, all, of_left) = self.sides(format!("{method} {}", join_name(kind)), left, right, kind);
        let (left_names, right_names) = all.split_at(of_left);
        let conditions = keys
            .iter()
            .map(|(left, right)| format!("({} = {})", expression(left, left_names), expression(right, right_names)));
        shown.details.push((label, Detail::Text(conditions.collect::<Vec<_>>().join(" AND "))));
        shown.details.extend(residual.iter().map(|residual| ("Join Filter", Detail::Text(expression(residual, &all)))));
        shown
    }
}

/// An expression as the name of a column. Names are built from the names below, so uncut they could double at each level.
pub(super) fn shortened(mut name: String) -> String {
    fiber::charge(name.len());
    if let Some((end, _)) = name.char_indices().nth(NAME_CHARACTERS_MAX) {
        name.truncate(end);
        name.push('…');
        name.shrink_to_fit();
    }
    name
}

fn generate(generator: &Generator, width: usize) -> Shown {
    let (name, text) = match generator {
        Generator::Series { start, stop, step } => {
            ("generate_series", list(&[start.clone(), stop.clone(), step.clone()], &[]))
        }
        Generator::Unnest(array) => ("unnest", expression(array, &[])),
        Generator::Domain { .. } => {
            let values = (1..width).map(|column| format!("outer{column}"));
            let names = ["outer_row".to_owned()].into_iter().chain(values).collect();
            return Shown { title: "Outer Rows Scan".to_owned(), names, ..Shown::default() };
        }
        Generator::Rows(rows) | Generator::WorkTable(rows) => {
            let kind = if matches!(generator, Generator::Rows(_)) { "CTE" } else { "WorkTable" };
            let names = (0..width).map(|column| format!("column{}", column + 1)).collect();
            return Shown { title: format!("{kind} Scan on {}", expression(rows, &[])), names, ..Shown::default() };
        }
    };
    Shown { title: format!("Function Scan on {name}({text})"), names: vec![name.to_owned()], ..Shown::default() }
}

fn values(rows: &[Vec<Expr>], width: usize) -> Shown {
    let title = if width == 0 { "Result".to_owned() } else { format!("Values Scan (rows={})", rows.len()) };
    let details = match rows {
        [row] if width > 0 => vec![("Output", Detail::List(items(row, &[])))],
        _ => Vec::new(),
    };
    let names = (0..width).map(|column| format!("column{}", column + 1)).collect();
    Shown { title, details, names, ..Shown::default() }
}

fn scan(scan: &Scan) -> Shown {
    let table = &scan.table;

    let index = match scan.index {
        IndexId::PRIMARY => table.primary_key.as_ref().map(|key| key.name.clone()),
        index => table.index(index).map(|index| index.name.clone()),
    };
    let by_index = !scan.bounds.is_empty() || scan.ordered || scan.index != IndexId::PRIMARY;
    let title = match index.filter(|_| by_index) {
        Some(index) => {
            let only = if scan.covered { "Only " } else { "" };
            let backward = if scan.reverse { "Backward " } else { "" };
            format!("Index {only}Scan {backward}using {index} on {}", table.name)
        }
        None if !scan.bounds.is_empty() => format!("Tid Scan on {}", table.name),
        None => format!("Seq Scan on {}", table.name),
    };
    let mut details = Vec::new();
    // A hidden row id has no name to show.
    let condition = bounds_text(table, scan.index, &scan.bounds).filter(|text| !text.is_empty());
    details.extend(condition.map(|text| ("Index Cond", Detail::Text(text))));
    details.extend(scan.rows_per_key.iter().map(|count| ("Rows per Key", Detail::Text(expression(count, &[])))));
    let mut names: Vec<String> = scan.columns.iter().map(|&position| column_name(table, position)).collect();
    details.extend(scan.filter.iter().map(|filter| ("Filter", Detail::Text(expression(filter, &names)))));
    if scan.with_key {
        names.push("(key)".to_owned());
    }
    Shown { title, details, names, ..Shown::default() }
}
