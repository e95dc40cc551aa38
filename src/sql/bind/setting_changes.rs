//! Finds the calls by which a statement changes settings. `setting_order.rs` then puts its parts in order.
//!
//! Any volatile routine may change a setting, and the cheap rules assume that it does. The rules that cost a plan an index or a copy
//! of rows apply only to a *known* change: `set_config`, or a routine whose text shows one.

use super::{
    BindContext, Binder,
    lookup::Mode,
    scope::{Clause, Scope},
};
use crate::{
    base::ids::SchemaId,
    catalog::{
        routine::Routine,
        trigger::{TriggerEvent, TriggerFiring, TriggerTiming},
    },
    error::Result,
    sql::{
        expr::{
            Expr,
            function::{self, Volatility},
            functions::routines::{called_routine, volatile_kernel},
        },
        parse::scan::{Kind, Lexeme, Scanner},
        plan::{expressions::walk, logical::Logical, write::TableRules},
    },
};
use std::collections::BTreeSet;

/// What a statement's binder has found so far.
#[derive(Default)]
pub(super) struct SettingChanges {
    /// The statement calls `set_config` or a volatile routine, or has a known change.
    pub are_possible: bool,
    /// The queries around the part that is being bound.
    pub query_depth: usize,
    /// That part may run again for each row.
    is_repeated: bool,
    /// Whether a stable call in such a part was turned into a subquery that runs once.
    has_early_call: bool,
    /// Set for the second binding of a statement in which such a call would miss a change.
    pub forbids_early_calls: bool,
    /// The subplans of the data-modifying WITH queries that have a known change.
    pub with_queries: BTreeSet<usize>,
    /// Their bodies are read only when a rule asks.
    calls: Vec<VolatileCall>,
}

struct VolatileCall {
    /// `None` for a built-in function that changes a setting.
    routine: Option<u32>,
    is_per_row: bool,
}

impl VolatileCall {
    fn of(expr: &Expr) -> Option<VolatileCall> {
        let Expr::Call { function, arguments, .. } = expr else { return None };
        let routine = called_routine(*function, arguments);
        let may_change = routine.is_some() || function.changes_settings();
        (may_change && function::volatility(*function) == Volatility::Volatile)
            .then_some(VolatileCall { routine, is_per_row: true })
    }
}

impl SettingChanges {
    /// A position among the calls, for [`SettingChanges::note_with_query`].
    pub fn mark(&self) -> usize {
        self.calls.len()
    }

    /// Notes a data-modifying WITH query that was bound since `mark`.
    pub fn note_with_query(&mut self, number: usize, mark: usize, context: &BindContext<'_>) {
        if has_known_change(self.calls[mark..].iter(), context) {
            self.are_possible = true;
            self.with_queries.insert(number);
        }
    }

    /// Notes the triggers that run while the statement still reads and checks rows.
    pub fn note_triggers(&mut self, rules: &TableRules, events: &[TriggerEvent], context: &BindContext<'_>) {
        let early = rules.triggers.iter().filter(|(it, _)| {
            it.timing != TriggerTiming::After
                && it.firing != TriggerFiring::Disabled
                && events.iter().any(|event| it.events.contains(event))
        });
        let calls = early.map(|(it, _)| VolatileCall { routine: Some(it.function), is_per_row: it.for_each_row });
        self.note_implied(calls.collect(), context);
    }

    /// Notes a stored expression, such as a default. Another binder has bound it.
    pub fn note_stored(&mut self, expr: &Expr, context: &BindContext<'_>) {
        let mut calls = Vec::new();
        walk(expr, &mut |part| calls.extend(VolatileCall::of(part)));
        self.note_implied(calls, context);
    }

    /// Most calls that the statement's text does not show change nothing, so only a known change counts.
    fn note_implied(&mut self, calls: Vec<VolatileCall>, context: &BindContext<'_>) {
        if has_known_change(calls.iter(), context) {
            self.are_possible = true;
            self.calls.extend(calls);
        }
    }

    /// Whether a stable call of the part that is being bound may be computed once. Notes that it is.
    pub fn admit_early_call(&mut self) -> bool {
        self.has_early_call |= self.is_repeated;
        !(self.is_repeated && self.forbids_early_calls)
    }

    /// Whether a call that is computed once may have another value for each row.
    pub fn has_stale_call(&self, context: &BindContext<'_>) -> bool {
        self.has_early_call && has_known_change(self.calls.iter().filter(|call| call.is_per_row), context)
    }
}

/// Binds a part that may run again for each row: a subquery, a LATERAL item, an inlined function or the check of a new row.
pub(super) fn repeated<'a, T>(binder: &mut Binder<'a>, bind: impl FnOnce(&mut Binder<'a>) -> T) -> T {
    let outer = std::mem::replace(&mut binder.setting_changes.is_repeated, true);
    let bound = bind(binder);
    binder.setting_changes.is_repeated = outer;
    bound
}

/// Notes a call that was just bound. A stable routine with a known change becomes a volatile call where its turn is defined. In
/// conditions and stored definitions it stays stable, because such functions commonly cache a value that an index then needs.
pub(super) fn noted(binder: &mut Binder<'_>, mut call: Expr, scope: Scope<'_>) -> Result<Expr> {
    let Expr::Call { function, arguments, .. } = &mut call else { return Ok(call) };
    let routine = called_routine(*function, arguments);
    if routine.is_none() && !function.changes_settings() {
        return Ok(call);
    }
    let is_listed =
        scope.clause.may_be_grouped() || matches!(scope.clause, Clause::Values | Clause::Update | Clause::Returning);
    // The optimizer must stay free to drop the unread outputs of a subquery, and to filter its rows first.
    let is_fixed = binder.setting_changes.query_depth <= 1 || scope.namespace.tables.is_empty();
    let has_turn =
        scope.clause == Clause::FromFunction || is_listed && is_fixed && matches!(binder.lookup.mode, Mode::Searching);
    let is_stable = function::volatility(*function) == Volatility::Stable;
    // All set-returning routines share a volatile kernel, whatever they declare.
    let is_unnoticed = is_stable || function.returns_set() && !binder.setting_changes.are_possible;
    if has_turn && is_unnoticed && shows_change(routine, binder.context) {
        binder.volatile_calls += 1;
        binder.setting_changes.are_possible = true;
        if is_stable {
            *function = volatile_kernel()?;
        }
    }
    if function::volatility(*function) == Volatility::Volatile {
        let is_per_row = scope.clause == Clause::Values || binder.depends_on_row(&call);
        binder.setting_changes.calls.push(VolatileCall { routine, is_per_row });
    }
    Ok(call)
}

/// Whether the expressions of a plan have a known change, apart from their subqueries.
pub(super) fn has_changing_expression(plan: &Logical, context: &BindContext<'_>) -> bool {
    let mut calls = Vec::new();
    plan.walk(&mut |part| calls.extend(VolatileCall::of(part)));
    has_known_change(calls.iter(), context)
}

fn has_known_change<'c>(calls: impl Iterator<Item = &'c VolatileCall>, context: &BindContext<'_>) -> bool {
    calls.map(|call| call.routine).collect::<Option<Vec<u32>>>().is_none_or(|routines| shows_change(routines, context))
}

/// Whether the text of some routines, or of those that they name, has `set_config`, SET or RESET. Other dynamic SQL must not count:
/// it is common, and its callers would lose their indexes and their guards.
pub(super) fn shows_change(routines: impl IntoIterator<Item = u32>, context: &BindContext<'_>) -> bool {
    let (mut pending, mut seen) = (Vec::from_iter(routines), BTreeSet::new());
    while let Some(oid) = pending.pop() {
        let Some(routine) = context.catalog.routine(oid).filter(|_| seen.insert(oid)) else { continue };
        let mut scanner = Scanner::new(&routine.body, 0..routine.body.len());
        // The latest first.
        let mut before = [";"; 3];
        while let Ok(Some(lexeme)) = scanner.next() {
            if is_change(lexeme, before) {
                return true;
            } else if lexeme.text == "(" {
                let name = identifier(before[0]);
                for schema in schemas_of_call(routine, (before[1] == ".").then_some(before[2]), context) {
                    pending.extend(context.catalog.routines_named(schema, &name).map(|it| it.oid));
                }
            }
            before = [lexeme.text, before[0], before[1]];
        }
    }
    false
}

fn is_change(lexeme: Lexeme<'_>, before: [&str; 3]) -> bool {
    let is_one_of = |word: &str, list: &[&str]| list.iter().any(|it| word.eq_ignore_ascii_case(it));
    // As in EXECUTE 'SET …' and EXECUTE format('SET …').
    let is_executed = || before.iter().take(if before[0] == "(" { 3 } else { 1 }).any(|it| is_one_of(it, &["execute"]));
    let (text, starts_statement) = match lexeme.kind {
        Kind::Word | Kind::QuotedName => (lexeme.text, is_one_of(before[0], &[";", "begin", "then", "else", "loop"])),
        Kind::String(_) => (lexeme.text.trim_start_matches(['e', 'E']), is_executed()),
        Kind::DollarString(delimiter) => (&lexeme.text[delimiter..], is_executed()),
        _ => return false,
    };
    let words = text.split(|it: char| !it.is_ascii_alphanumeric() && it != '_').filter(|word| !word.is_empty());
    words.enumerate().any(|(place, word)| {
        is_one_of(word, &["set_config"]) || place == 0 && starts_statement && is_one_of(word, &["set", "reset"])
    })
}

pub(super) fn identifier(text: &str) -> String {
    let quoted = text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    quoted.map_or_else(|| text.to_ascii_lowercase(), |name| name.replace("\"\"", "\""))
}

/// Where a call in the body of a routine may find its function.
pub(super) fn schemas_of_call(routine: &Routine, qualifier: Option<&str>, context: &BindContext<'_>) -> Vec<SchemaId> {
    let find = |name: &str| context.catalog.resolve_schema(context.database, name).map(|schema| schema.id);
    let own_path = routine.settings.iter().find(|(name, _)| name.eq_ignore_ascii_case("search_path"));
    match (qualifier, own_path) {
        (Some(name), _) => Vec::from_iter(find(&identifier(name))),
        (None, Some((_, path))) => path.split(',').filter_map(|name| find(&identifier(name.trim()))).collect(),
        (None, None) => context.search_path.iter().filter_map(|name| find(name)).collect(),
    }
}
