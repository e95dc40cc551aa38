//! Finds the restrictions that the filters and joins of a physical plan put on its scans of system relations.

use super::{
    Scan,
    values::{KEYS_MAX, Term, column_of, only_match},
};
use crate::{
    base::{fiber, types::DataType, value::Value},
    sql::{
        execute::output_types,
        expr::{Comparison, Context, Expr, function::Function},
        plan::{
            AggregateMode, Generator, JoinKind, Node,
            coordinated::{Nesting, Operation, SetCall, SetFunction},
            expressions::{any, calls_volatile, of_aggregate},
        },
        system::find,
    },
};
use std::rc::Rc;

/// Further restrictions of a scan are ignored.
const RESTRICTIONS_MAX: usize = 64;

/// What is known of one output column of an operator.
#[derive(Clone, Default)]
struct Output {
    /// It is NULL, or has a value of one of these terms.
    values: Option<Rc<[Term]>>,
    /// Scans, each with a column of its relation. Leaving out their rows with some value only removes output rows with that value.
    origins: Vec<(usize, usize)>,
}

impl Output {
    fn among(values: Option<Rc<[Term]>>) -> Output {
        Output { values, origins: Vec::new() }
    }

    /// That of an expression over these columns.
    fn of(expr: &Expr, input: &[Output]) -> Output {
        match column_of(expr) {
            Some(position) => input.get(position).cloned().unwrap_or_default(),
            None => Output::among(Term::constant(expr).map(|term| Rc::from([term]))),
        }
    }
}

/// The same columns behind an operator that needs all their rows.
fn fenced(columns: &[Output]) -> Vec<Output> {
    columns.iter().map(|column| Output::among(column.values.clone())).collect()
}

fn union(parts: impl Iterator<Item = Option<Rc<[Term]>>>) -> Option<Rc<[Term]>> {
    let mut all = Vec::new();
    for part in parts {
        all.extend_from_slice(&part.filter(|terms| all.len() + terms.len() <= KEYS_MAX)?);
    }
    fiber::charge(20 * all.len());
    Some(all.into())
}

/// The scans that the executor of a plan has itself. Inner plans and subqueries are queries of their own.
pub fn scans(plan: &Node, context: &Context) -> Vec<Scan> {
    let mut walk = Walk { scans: Vec::new(), context };
    walk.node(plan);
    walk.scans
}

struct Walk<'a> {
    scans: Vec<Scan>,
    context: &'a Context,
}

impl Walk<'_> {
    fn node(&mut self, node: &Node) -> Vec<Output> {
        fiber::charge(200);
        fiber::recurse(|| self.outputs(node))
    }

    fn outputs(&mut self, node: &Node) -> Vec<Output> {
        let mut first = match node {
            Node::Virtual { relation, columns, .. } => return self.scan(relation, columns),
            Node::Filter { input, predicate } => {
                let columns = self.input(input, [predicate]);
                self.restrict(predicate, &columns);
                return columns;
            }
            Node::Project { input, expressions } => {
                let columns = self.input(input, expressions);
                return expressions.iter().map(|expr| Output::of(expr, &columns)).collect();
            }
            Node::Sort { input, keys } => return self.input(input, keys.iter().map(|key| &key.expression)),
            Node::Distinct { input } => return self.node(input),
            Node::Limit { input, .. } | Node::TopN { input, .. } => return fenced(&self.node(input)),
            Node::HashJoin { left, right, kind, keys, residual }
            | Node::MergeJoin { left, right, kind, keys, residual, .. } => {
                return self.join([left, right], *kind, keys, residual.as_ref());
            }
            Node::LoopJoin { left, right, kind, condition } => {
                return self.join([left, right], *kind, &[], condition.as_ref());
            }
            Node::Append { inputs } | Node::MergeAppend { inputs, .. } => return self.append(inputs),
            Node::Aggregate { input, mode, groups, aggregates } if !matches!(mode, AggregateMode::Final) => {
                let columns = self.input(input, groups.iter().chain(aggregates.iter().flat_map(of_aggregate)));
                groups.iter().map(|expr| Output::of(expr, &columns)).collect()
            }
            Node::Sequential { input, operation } => self.sequential(input, operation),
            Node::Nested { outer, nesting, .. } => {
                let columns = self.node(outer);
                if matches!(**nesting, Nesting::Lateral(_) | Nesting::Lookup(_)) {
                    fenced(&columns)
                } else {
                    Vec::new()
                }
            }
            Node::Values { rows, types } => {
                let values = |place: usize| union(rows.iter().map(|row| Output::of(&row[place], &[]).values));
                (0..types.len()).map(values).map(Output::among).collect()
            }
            Node::Generate { generator, types } => generated(generator, types),
            Node::Gather(_) => Vec::new(),
            _ => {
                node.inputs().into_iter().for_each(|input| _ = self.node(input));
                Vec::new()
            }
        };
        first.resize(output_types(node).len(), Output::default());
        first
    }

    fn scan(&mut self, relation: &str, columns: &[usize]) -> Vec<Output> {
        let scan = self.scans.len();
        self.scans.push(Scan { relation: find(relation).ok(), columns: columns.to_vec(), restrictions: Vec::new() });
        let output = |&column: &usize| Output {
            values: Some(Rc::from([Term::Column { scan, column }])),
            origins: vec![(scan, column)],
        };
        columns.iter().map(output).collect()
    }

    /// The input of an operator with these expressions. A volatile one is still evaluated for every row.
    fn input<'e>(&mut self, node: &Node, expressions: impl IntoIterator<Item = &'e Expr>) -> Vec<Output> {
        let (columns, subplans) = (self.node(node), self.context.correlated.as_ref());
        let runs_volatile = |part: &Expr| match part {
            Expr::Correlated { number, .. } => {
                subplans.and_then(|all| all.get(*number)).is_none_or(|it| it.is_volatile)
            }
            _ => false,
        };
        let has_effects = expressions.into_iter().any(|expr| calls_volatile(expr) || any(expr, &runs_volatile));
        if has_effects { fenced(&columns) } else { columns }
    }

    fn sequential(&mut self, input: &Node, operation: &Operation) -> Vec<Output> {
        let mut columns = self.input(input, operation.expressions());
        match operation {
            Operation::SetFunctions(functions) if !functions.has_routine() => {
                columns.extend(functions.calls.iter().map(|call| Output::among(results(call))));
                columns
            }
            _ => fenced(&columns),
        }
    }

    fn append(&mut self, inputs: &[Node]) -> Vec<Output> {
        let inputs = Vec::from_iter(inputs.iter().map(|input| self.node(input)));
        let column = |place: usize| Output {
            values: union(inputs.iter().map(|input| input.get(place)?.values.clone())),
            origins: inputs.iter().filter_map(|input| input.get(place)).flat_map(|it| it.origins.clone()).collect(),
        };
        (0..inputs.first().map_or(0, Vec::len)).map(column).collect()
    }

    fn join(
        &mut self,
        inputs: [&Node; 2],
        kind: JoinKind,
        keys: &[(Expr, Expr)],
        condition: Option<&Expr>,
    ) -> Vec<Output> {
        let expressions = || keys.iter().flat_map(|(left, right)| [left, right]).chain(condition);
        let [left, right] = inputs.map(|input| self.input(input, expressions()));
        let keeps_left = matches!(kind, JoinKind::Left | JoinKind::Anti | JoinKind::Full);
        let keeps_right = matches!(kind, JoinKind::Right | JoinKind::Full);
        let side = |columns: &[Output], is_fenced: bool| if is_fenced { fenced(columns) } else { columns.to_vec() };
        // The join does not restrict a side whose rows come out without a match.
        let matched = [side(&left, keeps_left), side(&right, keeps_right)];
        for (one, other) in keys {
            let (one, other) = (Output::of(one, &matched[0]), Output::of(other, &matched[1]));
            self.add(&one, other.values.as_ref());
            self.add(&other, one.values.as_ref());
        }
        if let Some(condition) = condition {
            self.restrict(condition, &matched.concat());
        }
        // The operators above do not restrict the other side: NULLs would come in place of its rows.
        match kind {
            JoinKind::Semi | JoinKind::Anti => left,
            _ => [side(&left, keeps_right), side(&right, keeps_left)].concat(),
        }
    }

    fn restrict(&mut self, condition: &Expr, columns: &[Output]) {
        for (position, values) in implied(condition, columns) {
            if let Some(column) = columns.get(position) {
                self.add(column, Some(&values));
            }
        }
    }

    fn add(&mut self, column: &Output, values: Option<&Rc<[Term]>>) {
        for &(scan, column) in &column.origins {
            let all = &mut self.scans[scan].restrictions;
            all.extend(values.filter(|_| all.len() < RESTRICTIONS_MAX).map(|values| (column, values.clone())));
        }
    }
}

fn generated(generator: &Generator, types: &[DataType]) -> Vec<Output> {
    match generator {
        Generator::Unnest(array) => vec![Output::of(array, &[])],
        Generator::Rows(rows) | Generator::WorkTable(rows) | Generator::Domain { rows, .. }
            if matches!(rows, Expr::Subplan { .. }) =>
        {
            (0..types.len()).map(|place| Output::among(Some(Rc::from([Term::Field(rows.clone(), place)])))).collect()
        }
        _ => Vec::new(),
    }
}

/// The values that a function in FROM or in a select list returns.
fn results(call: &SetCall) -> Option<Rc<[Term]>> {
    let [argument] = &call.arguments[..] else { return None };
    let is_within_argument = match call.function {
        SetFunction::Single => true,
        // No table has a parent. psql finds foreign keys and triggers through this function.
        SetFunction::Registered(it) => {
            matches!(it.implementation().signature.name, "unnest" | "pg_partition_ancestors")
        }
    };
    Output::of(argument, &[]).values.filter(|_| is_within_argument)
}

/// Positions of columns, each with the values that it can have if a condition is true.
fn implied(condition: &Expr, columns: &[Output]) -> Vec<(usize, Rc<[Term]>)> {
    fiber::charge(100);
    let values = |expr: &Expr| Output::of(expr, columns).values;
    let equal = |column: &Expr, other: &Expr| Some((column_of(column)?, values(other)?));
    let of_part = |part: &Expr| fiber::recurse(|| implied(part, columns));
    let one = match condition {
        Expr::And(parts) => return parts.iter().flat_map(of_part).take(RESTRICTIONS_MAX).collect(),
        Expr::Or(parts) => {
            let branches = Vec::from_iter(parts.iter().map(of_part));
            let in_all = |position: usize| {
                let each = branches.iter().map(|branch| Some(branch.iter().find(|it| it.0 == position)?.1.clone()));
                Some((position, union(each)?))
            };
            return branches.first().into_iter().flatten().filter_map(|it| in_all(it.0)).collect();
        }
        Expr::Compare { operator: Comparison::Equal, left, right } => {
            return equal(left, right).into_iter().chain(equal(right, left)).collect();
        }
        Expr::InList { operand, list, negated: false } => column_of(operand).zip(union(list.iter().map(values))),
        Expr::InSorted { operand, members, negated: false } if members.len() <= KEYS_MAX => {
            let data_type = DataType { array: true, ..operand.data_type() };
            equal(operand, &Expr::Literal { value: Value::array(members.to_vec()), data_type })
        }
        Expr::Call { function, arguments, .. } => match (*function, &arguments[..]) {
            (Function::Quantified { comparison: Comparison::Equal, all: false }, [operand, array]) => {
                equal(operand, array)
            }
            (function, [operand, Expr::Literal { value: Value::Text(pattern), data_type }]) => {
                only_match(function, pattern)
                    .and_then(|text| equal(operand, &Expr::Literal { value: Value::text(text), data_type: *data_type }))
            }
            _ => None,
        },
        _ => None,
    };
    Vec::from_iter(one)
}
