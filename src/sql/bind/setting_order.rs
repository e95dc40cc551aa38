//! Orders the parts of a statement that may change settings, by `set_config` or in a volatile routine.
//!
//! Applications choose a tenant that way, so neither the join order nor an early run of a subquery may decide what a row policy sees.
//!
//! - An item of FROM that changes settings for one row runs before the rest of its FROM clause, which waits behind a gate (`gate.rs`).
//! - So does a set-returning routine with a known change (`setting_changes.rs`), and the first row of a WITH query with one.
//! - A subquery that depends on settings runs when it is first needed. An expression that follows a change asks for it, and a gate
//!   runs it for any other.

use super::{
    BindContext,
    gate::{SettingUses, gate, is_constant, preconditions, take_preconditions},
    rows::integer_literal,
    setting_changes::{has_changing_expression, shows_change},
    size::check_depth,
    subquery::new_slot,
    with::used_by,
};
use crate::{
    base::{
        fiber,
        types::{DataType, TypeKind},
        value::Value,
    },
    error::Result,
    sql::{
        expr::{
            Expr,
            evaluate::own_volatility,
            function::{Function, Volatility, candidates},
            functions::{routines::calls_routine, subquery::when_needed},
        },
        optimize,
        plan::{
            Generator, JoinKind, SubplanKind, SubplanRuns,
            coordinated::{Nesting, Operation, SetFunction},
            expressions::{RoutineCalls, any, columns, subplan_of, walk},
            logical::{BoundSubplan, Logical},
        },
    },
};
use std::collections::BTreeSet;

/// Enough for the operators of one SELECT.
const GATED_LEVELS_MAX: usize = 8;

/// What a part of a statement may do with settings. A part that changes them also counts as reading them.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Access {
    #[default]
    None,
    Reads,
    Changes,
}

/// Whether an expression may read or change settings, apart from its subqueries.
pub(super) fn depends_on_settings(expr: &Expr) -> bool {
    any(expr, &|part| match part {
        Expr::Call { function, .. } if function.reads_settings() || calls_routine(*function) => true,
        Expr::Call { function, .. } if is_start_time(*function) => false,
        Expr::Call { .. } | Expr::Chain { .. } | Expr::Cast { .. } => own_volatility(part) == Volatility::Stable,
        _ => false,
    })
}

/// The same if any subquery counts as reading them.
pub(super) fn may_read_settings(expr: &Expr) -> bool {
    depends_on_settings(expr) || any(expr, &|part| subplan_of(part).is_some())
}

/// These stable functions are common in subqueries, and no setting changes their values.
fn is_start_time(function: Function) -> bool {
    ["now", "statement_timestamp"].into_iter().flat_map(candidates).any(|it| it.function == function)
}

/// Rewrites the plans of a statement whose WITH queries are expanded.
pub(super) fn order(
    root: Option<&mut Logical>,
    subplans: &mut Vec<BoundSubplan>,
    with_queries: BTreeSet<usize>,
    context: &BindContext<'_>,
) -> Result<SettingUses> {
    let (count, of_programs) = (subplans.len(), named_by_row_programs(subplans));
    let mut ordering =
        Ordering { subplans, context, with_queries, access: Vec::new(), single: BTreeSet::new(), of_programs };
    let mut with_change = ordering.with_queries.clone();
    // As bound, a subplan refers only to earlier ones.
    for number in 0..count {
        let subplan = &mut ordering.subplans[number];
        let (kind, runs) = (subplan.kind, subplan.runs);
        let mut plan = std::mem::replace(&mut subplan.plan, Logical::one_row());
        let changes_rows = (kind, runs) == (SubplanKind::Array, SubplanRuns::Slot);
        if ordering.has_known_change(&plan, &with_change) {
            with_change.insert(number);
        }
        if kind == SubplanKind::Rows && ordering.is_single(&plan) {
            ordering.single.insert(number);
        } else if (kind == SubplanKind::Rows || changes_rows)
            && runs != SubplanRuns::PerRow
            && with_change.contains(&number)
        {
            ordering.with_queries.insert(number);
        }
        let access = ordering.rewrite(&mut plan)?;
        // The plan of a data-modifying WITH query shows neither its RETURNING nor its triggers.
        ordering.access.push(if changes_rows { Access::Changes } else { access });
        ordering.subplans[number].plan = plan;
    }
    if let Some(root) = root {
        ordering.rewrite(root)?;
    }
    let dependent = (0..count).filter(|number| ordering.access[*number] != Access::None).collect();
    Ok(SettingUses { dependent, with_queries: ordering.with_queries })
}

/// See `Binder::row_program`.
fn named_by_row_programs(subplans: &[BoundSubplan]) -> BTreeSet<usize> {
    let slots = subplans.iter().filter(|it| it.runs == SubplanRuns::Slot && matches!(it.plan, Logical::Values { .. }));
    let named = slots.filter_map(|it| it.plan.expressions().into_iter().map(subplan_of).collect::<Option<Vec<_>>>());
    named.flatten().collect()
}

/// An item of FROM whose turn matters.
struct Item<'p> {
    plan: &'p mut Logical,
    access: Access,
    /// For an item of several rows: a plan that reads the first of them, and keeps it for the item.
    start: Option<Logical>,
    /// The conditions without columns of the joins around it. It does not run unless they hold.
    guards: Vec<Expr>,
}

struct Ordering<'a> {
    subplans: &'a mut Vec<BoundSubplan>,
    context: &'a BindContext<'a>,
    /// The WITH queries that have a known change, and keep their rows for all readers.
    with_queries: BTreeSet<usize>,
    /// By subplan, as far as they are rewritten.
    access: Vec<Access>,
    /// The materialized WITH queries that have at most one row.
    single: BTreeSet<usize>,
    /// Row programs are complete, so it is decided when their subplans run.
    of_programs: BTreeSet<usize>,
}

impl Ordering<'_> {
    fn rewrite(&mut self, plan: &mut Logical) -> Result<Access> {
        let access = self.defer_subqueries(plan)?;
        if access == Access::Changes {
            self.order_items(plan)?;
            check_depth(plan)?;
        }
        Ok(access)
    }

    fn of_subplan(&self, expr: &Expr) -> Access {
        subplan_of(expr).and_then(|number| self.access.get(number).copied()).unwrap_or_default()
    }

    /// Of an operator with its subqueries, but without its inputs.
    fn of_operator(&self, plan: &Logical) -> Access {
        let mut access = match plan {
            Logical::Virtual { .. } => Access::Reads,
            Logical::Sequential { operation, .. } => match &**operation {
                Operation::SetFunctions(functions) if functions.has_routine() => Access::Changes,
                _ => Access::None,
            },
            _ => Access::None,
        };
        for expr in plan.expressions() {
            if RoutineCalls::of([expr]) == RoutineCalls::Volatile {
                return Access::Changes;
            } else if depends_on_settings(expr) {
                access = access.max(Access::Reads);
            }
            walk(expr, &mut |part| access = access.max(self.of_subplan(part)));
        }
        access
    }

    /// Has the expressions that are computed after a change ask for their subqueries. Returns the access of the whole plan.
    fn defer_subqueries(&mut self, plan: &mut Logical) -> Result<Access> {
        let mut access = self.of_operator(plan);
        for input in plan.inputs_mut() {
            access = access.max(fiber::recurse(|| self.defer_subqueries(input))?);
        }
        // The others need their values when they start, or for an index.
        let computes_rows = match &*plan {
            Logical::Project { .. } | Logical::Values { .. } | Logical::Aggregate { .. } => true,
            Logical::Filter { input, .. } => matches!(**input, Logical::Aggregate { .. }),
            Logical::Sequential { operation, .. } => matches!(**operation, Operation::SetFunctions(_)),
            _ => false,
        };
        let mut pending = if computes_rows && access == Access::Changes { plan.expressions_mut() } else { Vec::new() };
        while let Some(part) = pending.pop() {
            let of_part = self.of_subplan(part);
            match *part {
                _ if of_part == Access::None => {}
                // Its value for one row does not hold for the next, and a join would compute it too early.
                Expr::Correlated { number, .. } => self.subplans[number].is_volatile = true,
                Expr::Subplan { number, data_type } if !self.of_programs.contains(&number) => {
                    let subplan = &mut self.subplans[number];
                    subplan.runs = SubplanRuns::WhenNeeded;
                    *part = when_needed(number, data_type, subplan.is_volatile || of_part == Access::Changes)?;
                }
                _ => {}
            }
            pending.extend(part.children_mut());
        }
        Ok(access)
    }

    /// Whether a plan has at most one row.
    fn is_single(&self, plan: &Logical) -> bool {
        fiber::charge(50);
        let has_single_inputs = || plan.inputs().into_iter().rev().all(|it| fiber::recurse(|| self.is_single(it)));
        let is_one = |limit: &Expr| matches!(optimize::folded(limit.clone()), Expr::Literal { value, .. } if value.as_integer() == Some(1));
        match plan {
            Logical::Values { rows, .. } => rows.len() == 1,
            Logical::Generate { .. } => used_by(plan).is_some_and(|number| self.single.contains(&number)),
            Logical::Aggregate { groups, .. } => groups.is_empty() || has_single_inputs(),
            Logical::Limit { limit, .. } => limit.as_ref().is_some_and(is_one) || has_single_inputs(),
            Logical::Filter { input, .. } if matches!(input.below_policies(), Logical::Scan { .. }) => {
                optimize::finds_one_row(plan, self.context.statistics)
            }
            Logical::Sequential { operation, .. } => match &**operation {
                Operation::SetFunctions(it) if it.calls.iter().any(|it| it.function != SetFunction::Single) => false,
                _ => has_single_inputs(),
            },
            Logical::Nested { nesting, .. } => matches!(**nesting, Nesting::Lateral(_)) && has_single_inputs(),
            Logical::Join { kind, .. } => *kind != JoinKind::Full && has_single_inputs(),
            Logical::Filter { .. } | Logical::Project { .. } | Logical::Sort { .. } | Logical::Distinct { .. } => {
                has_single_inputs()
            }
            Logical::Scan { .. } | Logical::Virtual { .. } | Logical::Barrier { .. } | Logical::Append { .. } => false,
        }
    }

    /// What counts of an item for its turn. An item that only reads keeps its turn if it saves a value, as `current_setting` does.
    /// It does not if it reads a table, or if it is a bare select list, which PostgreSQL evaluates where it is used.
    fn of_item(&self, item: &Logical) -> Access {
        let (mut access, mut reads_table, mut is_bare, mut pending) = (Access::None, false, true, vec![item]);
        while let Some(plan) = pending.pop() {
            access = access.max(self.of_operator(plan));
            is_bare &= matches!(plan, Logical::Project { .. } | Logical::Values { .. });
            match plan {
                // Policies must follow the changes, also if their routines are volatile.
                Logical::Scan { .. } | Logical::Barrier { .. } => reads_table = true,
                _ => pending.extend(plan.inputs()),
            }
        }
        if access == Access::Reads && (reads_table || is_bare) { Access::None } else { access }
    }

    /// Goes through all FROM clauses of a plan, each with its WHERE clause and the plain subqueries in it.
    fn order_items(&mut self, plan: &mut Logical) -> Result<()> {
        fiber::recurse(|| {
            let Some(levels) = levels_above_clause(plan) else {
                return plan.inputs_mut().into_iter().try_for_each(|input| self.order_items(input));
            };
            let mut items = Vec::new();
            self.find_items(below(plan, levels), &[], &mut items)?;
            let Some(last) = items.iter().rposition(|item| item.access == Access::Changes) else { return Ok(()) };
            let mut slots = Vec::new();
            let taken = Vec::from_iter(items.into_iter().take(last + 1).map(|item| self.take(item, &mut slots)));
            let conditions = Vec::from_iter((0..=levels).flat_map(|level| take_preconditions(below(plan, level))));
            let first = (!conditions.is_empty()).then(|| Logical::one_row().filtered(conditions));
            let in_turn = first.into_iter().chain(taken).reduce(|done, next| gate(done, Vec::new(), Vec::new(), next));
            let outer = in_turn.unwrap_or_else(Logical::one_row);
            let (keys, width) = (columns(outer.types()), slots.len());
            let gated = gate(outer, slots, keys, std::mem::replace(plan, Logical::one_row()));
            let shown = columns(gated.types()).split_off(width);
            *plan = gated.projected(shown);
            Ok(())
        })
    }

    /// Lists the items whose turn matters, as they are written. It orders the clauses within all items on its way.
    fn find_items<'p>(&mut self, plan: &'p mut Logical, around: &[Expr], items: &mut Vec<Item<'p>>) -> Result<()> {
        let (is_dependent, own) = (matches!(plan, Logical::Nested { .. }), [0, 1].map(|side| join_guards(plan, side)));
        for (place, (input, own)) in plan.inputs_mut().into_iter().zip(own).enumerate() {
            let guards = [around, &own[..]].concat();
            if is_dependent && place > 0 {
                self.order_items(input)?;
            } else if !matches!(input, Logical::Join { .. }) && self.is_single(input) {
                let access = self.of_item(input);
                self.order_items(input)?;
                items.extend((access != Access::None).then_some(Item { plan: input, access, start: None, guards }));
            } else if let Some(rows) = self.changing_rows(input)? {
                items.push(Item { plan: input, access: Access::Changes, start: Some(rows), guards });
            } else if matches!(input, Logical::Project { .. }) || is_clause(input) && preconditions(input).is_empty() {
                fiber::recurse(|| self.find_items(input, &guards, items))?;
            } else {
                self.order_items(input)?;
            }
        }
        Ok(())
    }

    /// Whether a plan has a known change, itself or by one of these subplans.
    fn has_known_change(&self, plan: &Logical, subplans: &BTreeSet<usize>) -> bool {
        plan.any_expression(&|expr| any(expr, &|part| subplan_of(part).is_some_and(|it| subplans.contains(&it))))
            || plan.operators().any(|(operator, _)| self.is_changing_call(operator))
            || has_changing_expression(plan, self.context)
    }

    /// A second reader of an item that has a known change and several rows. A set-returning routine is materialized for that.
    fn changing_rows(&mut self, mut item: &mut Logical) -> Result<Option<Logical>> {
        while starts_its_input(item) {
            item = below(item, 1);
        }
        if self.is_changing_call(item) {
            // An earlier subplan may name the new one. The passes that go by their order see the effect in this call.
            let rows = when_needed(self.subplans.len(), DataType::array_of(TypeKind::Record), true)?;
            let (row, types) = (Expr::Row(columns(item.types())), item.types());
            let call = std::mem::replace(item, Logical::Generate { generator: Generator::Rows(rows), types });
            let (kind, runs) = (SubplanKind::Rows, SubplanRuns::WhenNeeded);
            self.subplans.push(BoundSubplan { plan: call.projected(vec![row]), kind, runs, is_volatile: true });
            return Ok(Some(item.copy()));
        }
        Ok(used_by(item).is_some_and(|number| self.with_queries.contains(&number)).then(|| item.copy()))
    }

    /// Whether an operator calls a set-returning routine with a known change, and reads no row around it.
    fn is_changing_call(&self, plan: &Logical) -> bool {
        let Logical::Sequential { input, operation } = plan else { return false };
        let Operation::SetFunctions(functions) = &**operation else { return false };
        let reads_row = |part: &Expr| {
            subplan_of(part).is_some_and(|it| matches!(self.subplans[it].runs, SubplanRuns::Slot | SubplanRuns::PerRow))
        };
        matches!(**input, Logical::Values { .. })
            && self.is_single(input)
            && !plan.any_expression(&|expr| any(expr, &reads_row))
            && shows_change(functions.routines(), self.context)
    }

    /// Replaces an item of one row by new slots. Returns the plan that takes the item's turn, which has exactly one row of their values.
    fn take(&mut self, Item { plan: item, start, guards, .. }: Item<'_>, slots: &mut Vec<usize>) -> Logical {
        let guarded = |plan| match guards.is_empty() {
            true => plan,
            false => gate(Logical::one_row().filtered(guards), Vec::new(), Vec::new(), plan),
        };
        if let Some(rows) = start {
            let inputs = [guarded(rows), Logical::one_row()].map(|it| it.projected(vec![integer_literal(1)])).into();
            let limit = Some(Expr::Literal { value: Value::Int8(1), data_type: DataType::of(TypeKind::Int8) });
            return Logical::Limit { input: Box::new(Logical::Append { inputs }), limit, offset: None }
                .projected(Vec::new());
        }
        let mut plan = guarded(std::mem::replace(item, Logical::one_row()));
        let has_row = plan.operators().all(|(operator, _)| match operator {
            Logical::Limit { limit, offset, .. } => limit.is_none() && offset.is_none(),
            _ => matches!(operator, Logical::Project { .. } | Logical::Values { .. } | Logical::Sequential { .. }),
        });
        if !has_row {
            // An outer join has rows although the item has none. A last column tells whether it has.
            let marked = columns(plan.types()).into_iter().chain([integer_literal(1)]).collect();
            plan = Logical::one_row().joined(plan.projected(marked), JoinKind::Left, Vec::new());
        }
        let mut values = Vec::new();
        for data_type in plan.types() {
            let number = new_slot(self.subplans);
            slots.push(number);
            values.push(Expr::Subplan { number, data_type });
        }
        let exists = values.pop_if(|_| !has_row).map(|mark| Expr::IsNull { operand: Box::new(mark), negated: true });
        *item = Logical::one_row().filtered(Vec::from_iter(exists)).projected(values);
        plan
    }
}

/// Whether an operator has one input, and reads it whenever it starts.
fn starts_its_input(plan: &Logical) -> bool {
    match plan {
        Logical::Project { .. } | Logical::Sort { .. } | Logical::Distinct { .. } | Logical::Aggregate { .. } => true,
        Logical::Filter { .. } | Logical::Limit { .. } => preconditions(plan).is_empty(),
        _ => false,
    }
}

/// The conditions of a join without which it reads nothing of one side, as far as no change of settings affects them.
fn join_guards(plan: &Logical, side: usize) -> Vec<Expr> {
    let Logical::Join { kind, condition, .. } = plan else { return Vec::new() };
    let is_guarded = matches!((kind, side), (JoinKind::Inner, _) | (JoinKind::Left, 1) | (JoinKind::Right, 0));
    let guards = condition.iter().filter(|part| is_guarded && is_constant(part) && !may_read_settings(part));
    preconditions(&Logical::one_row().filtered(guards.cloned().collect()))
}

/// How many operators lead from this one to a FROM clause, if all may go behind its gate. There they still run where the rows are.
fn levels_above_clause(mut plan: &Logical) -> Option<usize> {
    let mut has_aggregate = false;
    for level in 0..GATED_LEVELS_MAX {
        // An aggregate gives a row although a condition keeps the gate closed.
        if has_aggregate && !preconditions(plan).is_empty() {
            return None;
        }
        has_aggregate |= matches!(plan, Logical::Aggregate { .. });
        plan = match plan {
            Logical::Project { input, .. } | Logical::Sort { input, .. } | Logical::Aggregate { input, .. } => input,
            Logical::Limit { input, .. } if !plan.expressions().into_iter().any(depends_on_settings) => input,
            _ => return is_clause(plan).then_some(level),
        };
    }
    None
}

fn below(mut plan: &mut Logical, levels: usize) -> &mut Logical {
    for _ in 0..levels {
        plan = plan.inputs_mut().swap_remove(0);
    }
    plan
}

/// Whether an operator is a part of FROM or WHERE.
fn is_clause(plan: &Logical) -> bool {
    match plan {
        Logical::Nested { nesting, .. } => matches!(**nesting, Nesting::Lateral(_)),
        // HAVING
        Logical::Filter { input, .. } => !matches!(**input, Logical::Aggregate { .. }),
        _ => matches!(plan, Logical::Join { .. }),
    }
}
