//! Decides once for a statement whether it may draw from a sequence for many rows at once. It may not if one of its parts could
//! see that: a plan, a rule of a table, RETURNING, a row trigger, or a routine that one of these calls.

use super::{
    BindContext, Bound,
    setting_changes::{identifier, schemas_of_call},
};
use crate::{
    base::value::Value,
    catalog::{
        Relation, StoredSql,
        routine::Routine,
        trigger::{TriggerEvent, TriggerFiring, TriggerTiming},
    },
    error::{Error, Result},
    sql::{
        expr::{
            Expr,
            context::Draws,
            functions::{
                routines::called_routine,
                sequences::{draws_value, sees_draws},
            },
        },
        parse::scan::{Kind, Scanner},
        plan::{
            coordinated::Operation,
            expressions::{RoutineCalls, walk},
            logical::{BoundSubplan, Logical},
            write::{Change, TableRules},
        },
    },
};
use std::collections::{BTreeMap, BTreeSet};

/// These show or change a sequence that the text of a routine or a default need not name.
const READERS: [&str; 5] = ["currval", "lastval", "setval", "pg_sequences", "pg_sequence_last_value"];
/// What these words of a routine reach cannot be told from its text.
const OPAQUE: [&str; 9] = ["nextval", "execute", "do", "fetch", "move", "update", "delete", "merge", "truncate"];

/// What the parts of a statement do with sequences. `None` stands for one that is not named by a constant.
#[derive(Default)]
pub struct SequenceUses {
    /// With the number of places that draw from each.
    drawn: BTreeMap<Option<u32>, usize>,
    read: BTreeSet<Option<u32>>,
    routines: Vec<u32>,
}

impl SequenceUses {
    /// Adds expressions, apart from their subqueries.
    pub fn add<'e>(&mut self, expressions: impl IntoIterator<Item = &'e Expr>) {
        for expr in expressions {
            walk(expr, &mut |part| {
                let Expr::Call { function, arguments, .. } = part else { return };
                if !function.runs_on_coordinator() {
                    return;
                }
                let sequence = match arguments.first() {
                    Some(Expr::Literal { value: Value::Oid(oid), .. }) => Some(*oid),
                    _ => None,
                };
                if draws_value(*function) {
                    *self.drawn.entry(sequence).or_default() += 1;
                } else if sees_draws(*function) {
                    self.read.insert(sequence);
                }
                self.routines.extend(called_routine(*function, arguments));
            });
        }
    }

    /// Adds what runs between the rows that are written to a table.
    pub fn add_rules(&mut self, rules: &TableRules, events: &[TriggerEvent]) {
        self.add(rules.programs().flat_map(|program| &program.expressions));
        let between_rows = rules.triggers.iter().map(|(trigger, _)| trigger).filter(|trigger| {
            trigger.for_each_row
                && trigger.timing != TriggerTiming::After
                && trigger.firing != TriggerFiring::Disabled
                && events.iter().any(|event| trigger.events.contains(event))
        });
        self.routines.extend(between_rows.map(|trigger| trigger.function));
    }

    fn add_plan(&mut self, plan: &Logical) {
        for (operator, _) in plan.operators() {
            match operator {
                // It keeps the order of its own draws, so all its rows count as one place.
                Logical::Values { rows, .. } => {
                    let before = std::mem::take(&mut self.drawn);
                    self.add(rows.iter().flatten());
                    for sequence in std::mem::replace(&mut self.drawn, before).into_keys() {
                        *self.drawn.entry(sequence).or_default() += 1;
                    }
                    continue;
                }
                Logical::Virtual { relation, .. } if relation.ends_with("pg_sequences") => _ = self.read.insert(None),
                Logical::Sequential { operation, .. } if let Operation::SetFunctions(functions) = &**operation => {
                    self.routines.extend(functions.routines());
                }
                _ => {}
            }
            self.add(operator.expressions());
        }
    }

    fn add_change(&mut self, change: &Change) {
        self.add_rules(&change.rules, &Vec::from_iter(change.events().into_iter().map(|(event, _)| event)));
        let update = change.conflict.iter().filter_map(|conflict| conflict.update.as_deref());
        let programs = (update.flat_map(|update| update.condition.iter().chain([&update.values])))
            .chain(change.view_checks.iter().map(|(_, program)| program))
            .chain(change.policies.iter().flat_map(|checks| checks.programs()))
            .chain(&change.returning);
        self.add(programs.flat_map(|program| &program.expressions));
    }

    /// Adds what a statement has besides its plans.
    fn add_statement(&mut self, bound: &Bound) {
        match bound {
            Bound::Insert { on_conflict, returning, policies, .. } => {
                for update in on_conflict.iter().flat_map(|clause| &clause.update) {
                    self.add(update.assignments.iter().map(|(_, value)| value).chain(&update.condition));
                }
                self.add(returning.iter().flat_map(|returning| &returning.expressions));
                self.add(policies.iter().flat_map(|it| it.programs()).flat_map(|program| &program.expressions));
            }
            Bound::ChangeFound { returning, .. } => self.add(returning.iter().flat_map(|it| &it.expressions)),
            Bound::Write(write) => {
                write.with.iter().map(|(_, change)| change).chain(&write.change).for_each(|it| self.add_change(it));
            }
            _ => {}
        }
    }

    fn may_draw_from(&self, oid: u32) -> bool {
        self.drawn.contains_key(&Some(oid)) || self.drawn.contains_key(&None)
    }

    /// Whether these expressions may read a sequence that others draw from.
    pub fn may_see(readers: &[Expr], drawers: &[Expr], context: &BindContext<'_>) -> bool {
        let (mut uses, mut others) = (SequenceUses::default(), SequenceUses::default());
        uses.add(readers);
        others.add(drawers);
        uses.drawn = others.drawn.into_keys().map(|sequence| (sequence, 1)).collect();
        (!uses.read.is_empty() || !uses.routines.is_empty()) && uses.draws(context) == Draws::Singly
    }

    /// The verdict on all that was added.
    pub fn draws(mut self, context: &BindContext<'_>) -> Draws {
        if self.drawn.is_empty() {
            return Draws::None;
        }
        let mut is_seen = self.drawn.iter().any(|(oid, places)| *places > 1 || oid.is_none() && self.drawn.len() > 1)
            || self.read.iter().any(|read| read.is_none_or(|oid| self.may_draw_from(oid)));
        let mut visited = BTreeSet::new();
        while !is_seen && let Some(oid) = self.routines.pop() {
            let routine = context.catalog.routine(oid).filter(|_| visited.insert(oid));
            is_seen = routine.is_some_and(|routine| self.is_seen_by(routine, context));
        }
        if is_seen { Draws::Singly } else { Draws::ByDemand }
    }

    /// Whether the text of a routine leaves it possible that it sees a draw. It adds the routines that this one may run.
    fn is_seen_by(&mut self, routine: &Routine, context: &BindContext<'_>) -> bool {
        let (catalog, mut scanner) = (context.catalog, Scanner::new(&routine.body, 0..routine.body.len()));
        let mut defaults = routine.parameters.iter().filter_map(|parameter| parameter.default.as_ref());
        if defaults.any(|sql| self.is_seen_in(sql, context)) {
            return true;
        }
        // The latest first.
        let mut before = [""; 2];
        while let Ok(Some(lexeme)) = scanner.next() {
            let qualifier = (before[0] == ".").then_some(before[1]);
            before = [lexeme.text, before[0]];
            let name = match lexeme.kind {
                Kind::Word | Kind::QuotedName => identifier(lexeme.text),
                Kind::UnicodeName => return true,
                _ => continue,
            };
            if READERS.contains(&name.as_str()) || OPAQUE.contains(&name.as_str()) {
                return true;
            }
            for schema in schemas_of_call(routine, qualifier, context) {
                self.routines.extend(catalog.routines_named(schema, &name).map(|it| it.oid));
                let table = match catalog.relation(schema, &name) {
                    Some(Relation::Table(id)) => catalog.table(id),
                    Some(Relation::View(_) | Relation::Sequence(_)) => return true,
                    _ => None,
                };
                let Some(table) = table else { continue };
                self.routines.extend(table.triggers.iter().map(|trigger| trigger.function));
                let of_policies = table.row_security.policies.iter().flat_map(|policy| policy.conditions());
                let mut expressions = catalog.expressions_of(table.id.0).into_iter().chain(of_policies);
                if expressions.any(|sql| self.is_seen_in(sql, context)) {
                    return true;
                }
            }
        }
        false
    }

    /// The same for a stored expression.
    fn is_seen_in(&mut self, sql: &StoredSql, context: &BindContext<'_>) -> bool {
        let (text, meanings) = (sql.text().to_ascii_lowercase(), sql.meanings());
        self.routines.extend(meanings.routines.iter().map(|it| it.oid));
        READERS.iter().any(|reader| text.contains(reader))
            || meanings.relations.iter().any(|it| context.catalog.view(it.oid).is_some())
            || meanings.uses.iter().any(|on| self.drawn.contains_key(&Some(on.oid)))
    }
}

fn is_one_row(plan: &Logical) -> bool {
    plan.operators().all(|(operator, _)| match operator {
        Logical::Values { rows, .. } => rows.len() == 1,
        _ => matches!(operator, Logical::Project { .. }),
    })
}

/// Decides for a statement. If it must draw singly, its changes get their rows one by one, as for a volatile routine.
pub(in crate::sql) fn decide(bound: &mut Bound, subplans: &[BoundSubplan], context: &BindContext<'_>) -> Result<Draws> {
    if let Bound::Explain { statement, .. } = bound {
        return decide(statement, subplans, context);
    }
    let Some(plan) = bound.plan_mut().filter(|plan| !subplans.is_empty() || !is_one_row(plan)) else {
        return Ok(Draws::None);
    };
    let mut uses = SequenceUses::default();
    subplans.iter().map(|subplan| &subplan.plan).chain([&*plan]).for_each(|plan| uses.add_plan(plan));
    let (has_one_row, of_plans) = (is_one_row(plan), uses.drawn.clone());
    uses.add_statement(bound);
    let row_calls = if uses.drawn == of_plans { RoutineCalls::None } else { RoutineCalls::Volatile };
    let draws = uses.draws(context);
    let is_late = match bound {
        _ if draws != Draws::Singly => false,
        Bound::Write(write) if !has_one_row || !write.with.is_empty() => {
            for change in write.with.iter_mut().map(|(_, change)| change).chain(&mut write.change) {
                (change.input_calls, change.may_load) = (RoutineCalls::Volatile, false);
                change.row_calls = change.row_calls.max(row_calls);
            }
            false
        }
        Bound::Insert { table, .. } | Bound::ChangeFound { table, .. } if table.is_multi() && !has_one_row => {
            let mut late = SequenceUses { drawn: of_plans, ..SequenceUses::default() };
            late.add_statement(bound);
            late.draws(context) == Draws::Singly
        }
        _ => false,
    };
    if is_late {
        return Err(Error::unsupported("reading a sequence between the rows of a change of a multi-leader table")
            .with_hint("Use the column that has the drawn value, or change one row in each statement."));
    }
    Ok(draws)
}
