//! Locking clauses (FOR UPDATE and the like).
//!
//! A query is first bound without its clause. Then the keys of the rows to lock are carried from the scans to the top of the plan,
//! where a filter locks each row that comes out. If a row has changed since the snapshot, the whole statement runs again.

use super::{
    Binder, BoundStatement, Query,
    clauses::{Factor, factor_clauses},
    gate::add_gates,
    lock_privileges::need_to_lock,
    policies::restrict_locks,
    scope::Namespace,
};
use crate::{
    base::{
        fiber,
        lock_mode::{LockWait, RowLockMode},
        sqlstate::SqlState,
        types::{DataType, TypeKind},
    },
    catalog::{Privileges, Table},
    error::{Error, Result},
    sql::{
        expr::{
            Comparison, Expr,
            functions::locks::{locked_table, row_lock},
        },
        names,
        parse::markers,
        plan::{
            SortKey, SubplanRuns,
            coordinated::{Nesting, Operation},
            expressions::{column, columns, is_free_of_columns, is_volatile, move_columns, subplan_of},
            logical::Logical,
        },
    },
};
use sqlparser::ast::{self, Spanned};
use std::{ops::Range, sync::Arc};

type Strength = (RowLockMode, LockWait);

/// A column that holds keys to lock.
type Key = (Arc<Table>, Strength);

/// Which scans of a plan are locked.
#[derive(Clone, Copy)]
enum Wanted<'a> {
    All(Option<Strength>),
    /// The plan is above the joins of FROM. Each item is given by one of its columns there.
    Above(&'a [(usize, Strength)]),
    /// The plan is the part of those joins whose columns begin at this position.
    Among(&'a [(usize, Strength)], usize),
}

impl Wanted<'_> {
    /// For the two sides of a join whose left one has so many columns.
    fn sides(self, width: usize) -> (Self, Self) {
        match self {
            Wanted::All(_) => (self, self),
            Wanted::Above(items) => (Wanted::Among(items, 0), Wanted::Among(items, width)),
            Wanted::Among(items, start) => (self, Wanted::Among(items, start + width)),
        }
    }
}

impl Binder<'_> {
    /// Applies the locking clauses of a query. For one that is no plain SELECT, `from` and `namespace` are empty.
    pub(super) fn with_row_locks(
        &mut self,
        query: Query,
        clauses: &[ast::LockClause],
        from: &[ast::TableWithJoins],
        namespace: &Namespace,
    ) -> Result<Query> {
        if clauses.is_empty() {
            return Ok(query);
        }
        let mut with_queries = Vec::new();
        from.iter().for_each(|item| self.find_with_queries(item, &mut with_queries));
        let (general, strengths) = self.strengths(clauses, namespace, &with_queries)?;
        let items: Vec<(usize, Strength)> = (namespace.tables.iter().zip(&strengths))
            .filter_map(|(table, strength)| {
                let mut positions = table.columns.iter().map(|it| &it.expression).filter_map(position_of);
                positions.next().zip(*strength)
            })
            .collect();
        let wanted = match strengths.as_slice() {
            [] => Wanted::All(general),
            [first, others @ ..] if others.iter().all(|other| other == first) => Wanted::All(*first),
            _ => Wanted::Above(&items),
        };
        let Query { plan, fields } = self.settle_query(query)?;
        let (mut plan, keys) = with_keys(plan, wanted)?;
        let secured = keys.iter().filter(|(table, _)| table.row_security.is_enabled);
        let secured = Vec::from_iter(secured.map(|(table, _)| table.id));
        if !secured.is_empty() {
            restrict_locks(self, &mut plan, &secured)?;
        }
        let is_locked =
            |name: &str| namespace.tables.iter().zip(&strengths).any(|(it, lock)| it.name == name && lock.is_some());
        let named = need_to_lock(self, from, &is_locked)?;
        let mut conditions = Vec::with_capacity(keys.len());
        for (position, (table, (mode, wait))) in (fields.len()..).zip(&keys) {
            self.check_lockable(table)?;
            if !named.contains(&table.id) {
                self.need(table, Privileges::UPDATE | Privileges::BY_COLUMNS);
            }
            conditions.push(row_lock(table.id, key_column(position), *mode, *wait)?);
            self.volatile_calls += 1;
        }
        let plan = match plan {
            // Above a limit, the sort below it can stop early. But skipped rows must not count, and those of OFFSET are locked too.
            Logical::Limit { input, limit, offset }
                if offset.is_some()
                    || self.context.state.is_for_fetch.get()
                    || keys.iter().any(|(_, (_, wait))| *wait == LockWait::SkipLocked) =>
            {
                Logical::Limit { input: Box::new(input.filtered(conditions)), limit, offset }
            }
            plan if needs_lock_order(&plan, &keys) => {
                in_key_order(plan, fields.len()..fields.len() + keys.len()).filtered(conditions)
            }
            plan => plan.filtered(conditions),
        };
        Ok(Query { plan: plan.projected(columns(fields.iter().map(|field| field.data_type))), fields })
    }

    /// What the clauses without OF ask for, and what all ask of each item of FROM.
    fn strengths(
        &self,
        clauses: &[ast::LockClause],
        namespace: &Namespace,
        with_queries: &[String],
    ) -> Result<(Option<Strength>, Vec<Option<Strength>>)> {
        let (mut general, mut strengths) = (None, vec![None; namespace.tables.len()]);
        let add = |known: &mut Option<Strength>, (mode, wait): Strength| {
            *known = Some(known.map_or((mode, wait), |known| (known.0.max(mode), known.1.max(wait))));
        };
        for clause in clauses {
            let (strength, parts) = read_clause(clause);
            let (words, span) = (
                strength.0.clause(),
                clause.of.as_ref().map(Spanned::span).unwrap_or(sqlparser::tokenizer::Span::empty()),
            );
            let refused = |state, message: String| Err(self.error(state, message, span));
            match parts.as_slice() {
                [] => add(&mut general, strength),
                [name] if with_queries.contains(name) => {
                    return refused(
                        SqlState::FEATURE_NOT_SUPPORTED,
                        format!("{words} cannot be applied to a WITH query"),
                    );
                }
                [name] if namespace.tables.iter().any(|table| table.name == *name) => {}
                [name] => {
                    let message = format!("relation \"{name}\" in {words} clause not found in FROM clause");
                    return refused(SqlState::UNDEFINED_TABLE, message);
                }
                _ => {
                    return refused(SqlState::SYNTAX_ERROR, format!("{words} must specify unqualified relation names"));
                }
            }
            for (table, known) in namespace.tables.iter().zip(&mut strengths) {
                if with_queries.contains(&table.name) || parts.first().is_some_and(|name| *name != table.name) {
                    continue;
                }
                if table.is_nullable && table.is_relation {
                    let message = format!("{words} cannot be applied to the nullable side of an outer join");
                    return refused(SqlState::FEATURE_NOT_SUPPORTED, message);
                }
                add(known, strength);
            }
        }
        Ok((general, strengths))
    }

    /// Collects the names under which FROM reads WITH queries, whose rows a clause does not lock.
    fn find_with_queries(&self, item: &ast::TableWithJoins, found: &mut Vec<String>) {
        for factor in std::iter::once(&item.relation).chain(item.joins.iter().map(|join| &join.relation)) {
            match factor_clauses(self.source, factor) {
                Ok((Factor::Table(name, _), alias)) => {
                    let name =
                        self.name(name).ok().filter(|it| it.schema.is_none() && self.with.find(&it.name).is_some());
                    found.extend(name.map(|name| alias.map_or(name.name, |alias| names::fold(alias.name))));
                }
                Ok((Factor::Join(joins), _)) => fiber::recurse(|| self.find_with_queries(joins, found)),
                _ => {}
            }
        }
    }

    fn check_lockable(&self, table: &Table) -> Result<()> {
        if self.context.catalog.materialized_view(table.id).is_some() {
            let message = format!("cannot lock rows in materialized view \"{}\"", table.name);
            return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message));
        }
        refuse_multi(table)
    }
}

impl BoundStatement {
    /// Makes the subqueries that depend on row locks wait for the first FETCH, behind a gate (`gate.rs`).
    pub fn defer_locking_subqueries(&mut self) -> Result<()> {
        // A subplan refers only to earlier ones.
        let mut locking: Vec<bool> = Vec::with_capacity(self.subplans.len());
        for subplan in &mut self.subplans {
            let mut locks = false;
            subplan.plan.walk(&mut |part| {
                locks |=
                    locked_table(part).is_some() || subplan_of(part).is_some_and(|it| locking.get(it) == Some(&true));
            });
            if locks && subplan.runs == SubplanRuns::Once {
                subplan.runs = SubplanRuns::WhenNeeded;
            }
            locking.push(locks);
        }
        add_gates(self.bound.plan_mut(), &mut self.subplans, Default::default())
    }
}

pub(super) fn refuse_multi(table: &Table) -> Result<()> {
    match table.is_multi() {
        true => Err(Error::unsupported(format_args!("locking the multi-leader table \"{}\"", table.name))
            .with_hint("Its replicas accept writes independently, so no lock could keep them out.")),
        false => Ok(()),
    }
}

/// The strength of a clause, and the parts of its name.
fn read_clause(clause: &ast::LockClause) -> (Strength, Vec<String>) {
    let (mode, parts) = markers::row_lock_mode(clause);
    let wait = match clause.nonblock {
        None => LockWait::Wait,
        Some(ast::NonBlock::SkipLocked) => LockWait::SkipLocked,
        Some(ast::NonBlock::Nowait) => LockWait::NoWait,
    };
    ((mode, wait), parts.into_iter().map(names::fold).collect())
}

fn position_of(expression: &Expr) -> Option<usize> {
    if let Expr::Column { position, .. } = expression { Some(*position) } else { None }
}

fn key_column(position: usize) -> Expr {
    column(position, DataType::of(TypeKind::Bytea))
}

/// Moves row locks below their limits, for a statement that may change a row before it locks it. Such a row must not count.
pub(super) fn lock_below_limits(plan: &mut Logical) {
    for input in plan.inputs_mut() {
        fiber::recurse(|| lock_below_limits(input));
    }
    if let Logical::Filter { input, predicate } = plan
        && predicate.iter().all(|condition| locked_table(condition).is_some())
        && let Logical::Limit { input: rows, limit: Some(_), .. } = &mut **input
    {
        **rows = std::mem::replace(&mut **rows, Logical::one_row()).filtered(std::mem::take(predicate));
        let limited = std::mem::replace(&mut **input, Logical::one_row());
        *plan = limited;
    }
}

/// Whether a query waits for several rows in whatever order the tablets send them, so that two equal queries could deadlock.
fn needs_lock_order(plan: &Logical, keys: &[Key]) -> bool {
    let is_ordered = |operator: &Logical| matches!(operator, Logical::Sort { .. } | Logical::Limit { .. });
    keys.iter().any(|(_, (_, wait))| *wait == LockWait::Wait)
        && !plan.operators().any(|(operator, _)| is_ordered(operator))
        && !plan.any_expression(&is_volatile)
        && !is_one_row(plan)
}

/// Whether a plan reads one table by its whole primary key.
pub(super) fn is_one_row(mut plan: &Logical) -> bool {
    while let Logical::Project { input, .. } = plan {
        plan = input;
    }
    let Logical::Filter { input, predicate } = plan else { return false };
    let Logical::Scan { table, columns: scanned, .. } = input.below_policies() else { return false };
    let fixed_column = |part: &Expr| {
        let Expr::Compare { operator: Comparison::Equal, left, right } = part else { return None };
        let sides = [(&**left, &**right), (&**right, &**left)];
        let (side, _) = sides.into_iter().find(|(_, other)| is_free_of_columns(other))?;
        scanned.get(position_of(side)?).copied()
    };
    let fixed: Vec<usize> = predicate.iter().filter_map(fixed_column).collect();
    table.primary_key.is_some() && table.key_positions().all(|position| fixed.contains(&position))
}

/// Sorts rows by the keys in these columns, which is the order in which changes wait for rows.
pub(super) fn in_key_order(plan: Logical, positions: Range<usize>) -> Logical {
    let key = |position: usize| SortKey { expression: key_column(position), descending: false, nulls_first: false };
    Logical::Sort { input: Box::new(plan), keys: positions.map(key).collect() }
}

/// The same plan with the keys to lock behind its columns.
fn with_keys(mut plan: Logical, mut wanted: Wanted<'_>) -> Result<(Logical, Vec<Key>)> {
    let width = plan.width();
    if let (Wanted::Above(items), Logical::Sequential { .. }) = (wanted, &plan) {
        // A function in FROM adds its columns to the items before it without a join.
        wanted = Wanted::Among(items, 0);
    }
    let is_join = matches!(
        plan,
        Logical::Join { .. } | Logical::Nested { .. } | Logical::Sequential { .. } | Logical::Filter { .. }
    );
    if let (Wanted::Among(items, start), false) = (wanted, is_join) {
        let own = items.iter().filter(|(position, _)| (start..start + width).contains(position));
        wanted = Wanted::All(own.map(|(_, strength)| *strength).max());
    }
    if !reads_table(&plan) || matches!(wanted, Wanted::All(None)) {
        return Ok((plan, Vec::new()));
    }
    let descend = |input: &mut Logical, wanted| {
        let (changed, keys) = fiber::recurse(|| with_keys(std::mem::replace(input, Logical::one_row()), wanted))?;
        *input = changed;
        Ok::<_, Error>(keys)
    };
    // The keys, and where those lie that are not behind the plan's own columns yet.
    let (keys, early): (Vec<Key>, Range<usize>) = match (&mut plan, wanted) {
        (Logical::Scan { table, with_key, .. }, Wanted::All(Some(strength))) => {
            let keys = vec![(table.clone(), strength)];
            if std::mem::replace(with_key, true) {
                let again = columns(plan.types()).into_iter().chain([key_column(width - 1)]).collect();
                return Ok((plan.projected(again), keys));
            }
            (keys, 0..0)
        }
        (Logical::Filter { input, .. } | Logical::Barrier { input, .. }, _) => (descend(input, wanted)?, 0..0),
        (Logical::Sort { input, .. } | Logical::Limit { input, .. }, _) => (descend(input, wanted)?, 0..0),
        (Logical::Project { input, expressions }, _) => {
            let (first, keys) = (input.width(), descend(input, wanted)?);
            expressions.extend((first..first + keys.len()).map(key_column));
            (keys, 0..0)
        }
        (Logical::Sequential { input, operation }, _) if !matches!(**operation, Operation::Window(_)) => {
            let (first, keys) = (input.width(), descend(input, wanted)?);
            let early = first..first + keys.len();
            (keys, early)
        }
        (Logical::Join { left, right, condition, .. }, _) => {
            let (first, sides) = (left.width(), wanted.sides(left.width()));
            let of_left = descend(left, sides.0)?;
            let shifted = |position: usize| if position < first { position } else { position + of_left.len() };
            condition.iter_mut().for_each(|part| move_columns(part, &shifted));
            let early = first..first + of_left.len();
            ([of_left, descend(right, sides.1)?].concat(), early)
        }
        (Logical::Nested { outer, inner, nesting }, _) if matches!(**nesting, Nesting::Lateral(_)) => {
            let (first, sides) = (outer.width(), wanted.sides(outer.width()));
            let of_outer = descend(outer, sides.0)?;
            let early = first..first + of_outer.len();
            ([of_outer, descend(inner, sides.1)?].concat(), early)
        }
        (other, _) => return Err(not_lockable(other, wanted)),
    };
    if early.is_empty() {
        return Ok((plan, keys));
    }
    let mut order = columns(plan.types());
    order[early.start..width + early.len()].rotate_left(early.len());
    Ok((plan.projected(order), keys))
}

fn reads_table(plan: &Logical) -> bool {
    plan.operators().any(|(it, _)| matches!(it, Logical::Scan { .. } | Logical::Virtual { past: Some(_), .. }))
}

/// The error for an operator whose rows are not those of tables.
fn not_lockable(plan: &Logical, wanted: Wanted<'_>) -> Error {
    let what = match plan {
        Logical::Aggregate { groups, .. } if groups.is_empty() => "aggregate functions",
        Logical::Aggregate { .. } => "GROUP BY clause",
        Logical::Distinct { .. } => "DISTINCT clause",
        Logical::Virtual { .. } => "AS OF SYSTEM TIME",
        Logical::Sequential { .. } => "window functions or DISTINCT ON",
        _ => "UNION/INTERSECT/EXCEPT",
    };
    let mode = if let Wanted::All(Some((mode, _))) = wanted { mode } else { RowLockMode::Update };
    Error::new(SqlState::FEATURE_NOT_SUPPORTED, format!("{} is not allowed with {what}", mode.clause()))
}
