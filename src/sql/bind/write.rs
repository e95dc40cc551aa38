//! Statements for the write pipeline, and data-modifying WITH queries.
//!
//! Such a WITH query is a slot among the subplans. The slot's plan gives the rows to change; its readers get the
//! records that RETURNING gives from the pipeline.

use super::{
    Binder, Bound, Query, Returning,
    dispatch::bind_sql,
    planning::plan_query,
    policies::restrict_change,
    target::Target,
    write_rules::{may_run_statements, program},
};
use crate::{
    base::{
        sqlstate::SqlState,
        types::{DataType, TypeKind},
    },
    catalog::{publication, trigger::TriggerEvent},
    error::{Error, Result},
    sql::{
        expr::Expr,
        optimize,
        plan::{
            Field, Generator, OnConflict, SubplanKind, SubplanRuns,
            expressions::{subplan_of, walk},
            logical::{BoundSubplan, Logical},
            write::{Change, ChangeSource, Conflict, ConflictPrograms, RowProgram},
        },
    },
};
use sqlparser::{
    ast::{self, SetExpr, Spanned},
    tokenizer::Span,
};
use std::sync::Arc;

/// As [`WritePlan`](crate::sql::plan::write::WritePlan), before it is optimized.
#[derive(Debug)]
pub struct BoundWrite {
    pub input: Logical,
    pub change: Option<Change>,
    pub fields: Vec<Field>,
    /// The data-modifying WITH queries, by their subplans.
    pub with: Vec<(usize, Change)>,
}

/// The data-modifying WITH queries of the statement that is being bound.
#[derive(Default)]
pub(super) struct ModifyingWith {
    /// The addresses of those at the top level, the only place where they may stand.
    allowed: Vec<*const ast::Query>,
    bound: Vec<(usize, Change)>,
    /// RETURNING names `old` or `new`, which only the pipeline has both of.
    pub has_both_rows: bool,
}

/// The parts of a statement that changes rows.
pub(super) struct ChangeParts {
    pub source: ChangeSource,
    pub input: Logical,
    pub on_conflict: Option<OnConflict>,
    pub returning: Option<Returning>,
}

/// The statement that is the body of a query, if it changes rows.
fn modifying_body(query: &ast::Query) -> Option<&ast::Statement> {
    match &*query.body {
        SetExpr::Insert(statement)
        | SetExpr::Update(statement)
        | SetExpr::Delete(statement)
        | SetExpr::Merge(statement) => Some(statement),
        _ => None,
    }
}

fn with_queries(query: &ast::Query) -> impl Iterator<Item = &ast::Query> {
    query.with.iter().flat_map(|with| &with.cte_tables).map(|cte| &*cte.query)
}

impl Binder<'_> {
    /// A statement that `sqlparser` takes for a query. That includes INSERT and the like after WITH.
    pub(super) fn query_or_write(&mut self, query: &ast::Query) -> Result<Bound> {
        self.allow_modifying_with(query);
        let bound = match modifying_body(query) {
            Some(_) => self.modifying(query)?,
            None => Bound::Query(self.query(query)?),
        };
        Ok(self.with_modifying_queries(bound))
    }

    /// Permits data-modifying queries in the WITH clause of the statement.
    fn allow_modifying_with(&mut self, query: &ast::Query) {
        let modifying = with_queries(query).filter(|query| modifying_body(query).is_some());
        self.modifying_with.allowed.extend(modifying.map(std::ptr::from_ref));
    }

    /// Whether the statement has data-modifying WITH queries, so that all of its changes need the pipeline.
    pub(super) fn has_modifying_with(&self) -> bool {
        !self.modifying_with.allowed.is_empty()
    }

    /// Whether a subplan is one of them.
    pub(super) fn is_modifying_cte(&self, number: usize) -> bool {
        self.modifying_with.bound.iter().any(|(slot, _)| *slot == number)
    }

    fn with_modifying_queries(&mut self, bound: Bound) -> Bound {
        let with = std::mem::take(&mut self.modifying_with.bound);
        match bound {
            Bound::Query(Query { plan, fields }) if !with.is_empty() => {
                Bound::Write(Box::new(BoundWrite { input: plan, change: None, fields, with }))
            }
            Bound::Write(write) => Bound::Write(Box::new(BoundWrite { with, ..*write })),
            other => other,
        }
    }

    /// A query whose body changes rows.
    fn modifying(&mut self, query: &ast::Query) -> Result<Bound> {
        #[rustfmt::skip]
        let ast::Query {
            with, body: _, order_by, limit_clause, fetch, locks, for_clause, settings, format_clause, pipe_operators,
        } = query;
        let has_tail = order_by.is_some() || limit_clause.is_some() || fetch.is_some() || !locks.is_empty();
        let is_foreign = for_clause.is_some() || settings.is_some() || format_clause.is_some();
        let statement = modifying_body(query).filter(|_| !has_tail && !is_foreign && pipe_operators.is_empty());
        let statement = statement.ok_or_else(|| self.other_dialect("this clause after a change", query.span()))?;
        self.with_clause(with.as_ref(), |binder| bind_sql(binder, statement))
    }

    /// The rows of a WITH query that changes rows; `None` for any other.
    pub(super) fn modifying_cte(&mut self, query: &ast::Query, name: &str) -> Result<Option<Query>> {
        if modifying_body(query).is_none() {
            return Ok(None);
        }
        let refuse = |message: &str| Err(self.error(SqlState::FEATURE_NOT_SUPPORTED, message, query.span()));
        if !self.modifying_with.allowed.contains(&std::ptr::from_ref(query)) {
            return refuse("WITH clause containing a data-modifying statement must be at the top level");
        }
        let mark = self.setting_changes.mark();
        let Bound::Write(write) = self.modifying(query)? else {
            return Err(Error::internal(format!("the WITH query \"{name}\" is not planned for the pipeline")));
        };
        let BoundWrite { input, change, fields, with: _ } = *write;
        let number = self.slot(input);
        self.setting_changes.note_with_query(number, mark, self.context);
        self.modifying_with.bound.extend(change.map(|change| (number, change)));
        let types = fields.iter().map(|field| field.data_type).collect();
        Ok(Some(Query { plan: rows_of_slot(number, types), fields }))
    }

    /// Refuses to read a data-modifying WITH query that returns nothing. `plan` is what [`Binder::modifying_cte`] gave.
    pub(super) fn check_returns_rows(&self, plan: &Logical, name: &str, span: Span) -> Result<()> {
        let is_silent = |number: usize| {
            self.modifying_with.bound.iter().any(|(slot, change)| *slot == number && change.returning.is_none())
        };
        match plan {
            Logical::Generate { generator: Generator::Rows(Expr::Subplan { number, .. }), .. }
                if is_silent(*number) =>
            {
                let message = format!("WITH query \"{name}\" does not have a RETURNING clause");
                Err(self.error(SqlState::FEATURE_NOT_SUPPORTED, message, span))
            }
            _ => Ok(()),
        }
    }

    fn slot(&mut self, plan: Logical) -> usize {
        let (kind, runs) = (SubplanKind::Array, SubplanRuns::Slot);
        self.subplans.push(BoundSubplan { plan, kind, runs, is_volatile: false });
        self.subplans.len() - 1
    }

    /// Expressions of the statement, which may have subqueries, as a program.
    pub(super) fn row_program(&mut self, expressions: Vec<Expr>) -> RowProgram {
        let mut program = program(expressions);
        let mut subplans = Vec::new();
        for expression in &program.expressions {
            walk(expression, &mut |part| {
                subplans.extend(subplan_of(part).map(|number| Expr::Subplan { number, data_type: part.data_type() }));
            });
        }
        if subplans.is_empty() {
            return program;
        }
        // The optimizer drops a subquery that it has joined unless a plan still names it, and a view's condition is both in
        // the statement's plan and in its checks. So the slot's plan, which never runs, names them.
        let types = subplans.iter().map(Expr::data_type).collect();
        let slot = self.slot(Logical::Values { rows: vec![subplans], types });
        if program.expressions.iter().any(optimize::holds_subquery) {
            let rows = rows_of_slot(slot, program.inputs.iter().map(|(_, data_type)| *data_type).collect());
            program.query = Some((slot, plan_query(rows.projected(program.expressions.clone()), self.context)));
        }
        program
    }

    /// Whether anything in the rows of a statement, or in its subqueries, may run other statements.
    pub(super) fn runs_statements(&self, input: &Logical, returning: Option<&Returning>) -> bool {
        let plans = self.subplans.iter().map(|subplan| &subplan.plan);
        plans.chain([input]).any(|plan| plan.any_expression(&may_run_statements) || plan.repeats_set_routine())
            || returning.is_some_and(|returning| returning.expressions.iter().any(may_run_statements))
    }

    /// Whether a change must use the pipeline, whatever its table and its expressions.
    pub(super) fn always_needs_pipeline(&self, target: &Target) -> bool {
        self.has_modifying_with()
            || self.modifying_with.has_both_rows
            || target.has_instead_triggers()
            || !target.view_checks().is_empty()
            || target.secured.is_some() && !target.table.is_multi()
            // The session lists the changed rows in its change journal.
            || publication::is_published(self.context.catalog, &target.table)
    }

    /// Refuses what the writers of a multi-leader table cannot do.
    pub(super) fn check_multi_leader(&self, target: &Target) -> Result<()> {
        if !self.always_needs_pipeline(target) && !target.is_view() {
            return Ok(());
        }
        Err(Error::unsupported(format_args!("this change of multi-leader table \"{}\"", target.table.name))
            .with_detail("Its rows are written outside of transactions, without views, WITH changes, or old and new in RETURNING.")
            .with_hint("Change the table itself, with a plain INSERT, UPDATE or DELETE."))
    }

    /// A change through the pipeline.
    pub(super) fn pipelined(&mut self, target: &Target, parts: ChangeParts) -> Result<Bound> {
        let ChangeParts { source, mut input, on_conflict, returning } = parts;
        let upserts = on_conflict.as_ref().is_some_and(|clause| clause.update.is_some());
        let rules = Arc::new(self.rules_of(&target.table, target.has_instead_triggers())?);
        if !rules.triggers.is_empty() {
            let events = source.events().into_iter().map(|(event, _)| event);
            let events = Vec::from_iter(events.chain(upserts.then_some(TriggerEvent::Update)));
            self.setting_changes.note_triggers(&rules, &events, self.context);
        }
        let policies = restrict_change(self, target, (&source, &mut input), (upserts, returning.is_some()))?;
        let may_load = matches!(source, ChangeSource::Insert)
            && on_conflict.is_none()
            && policies.is_none()
            && target.view_checks().is_empty()
            && !self.runs_statements(&input, returning.as_ref());
        let input_calls = self.calls_in_plan(&input);
        let update = on_conflict.iter().flat_map(|clause| &clause.update);
        let for_rows = update
            .flat_map(|update| update.assignments.iter().map(|(_, value)| value).chain(&update.condition))
            .chain(target.view_checks().iter().map(|(_, check)| check))
            .chain(policies.iter().flat_map(|checks| checks.programs()).flat_map(|program| &program.expressions))
            .chain(returning.iter().flat_map(|returning| &returning.expressions));
        let row_calls = self.calls_in(for_rows);
        let conflict = on_conflict.map(|clause| Arc::new(self.conflict_programs(clause)));
        let (names, mut checks): (Vec<String>, Vec<Expr>) = target.view_checks().iter().cloned().unzip();
        checks.iter_mut().try_for_each(|check| self.follow_setting_changes(check, 0))?;
        let view_checks = (!names.is_empty()).then(|| (names, self.row_program(checks)));
        let (returning, fields) = match returning {
            Some(Returning { mut expressions, fields }) => {
                // Those of a view's columns were bound before the clause.
                expressions.iter_mut().try_for_each(|value| self.follow_setting_changes(value, 0))?;
                (Some(self.row_program(expressions)), fields)
            }
            None => (None, Vec::new()),
        };
        let change =
            Change { rules, source, conflict, view_checks, policies, returning, may_load, input_calls, row_calls };
        Ok(Bound::Write(Box::new(BoundWrite { input, change: Some(change), fields, with: Vec::new() })))
    }

    fn conflict_programs(&mut self, clause: OnConflict) -> Conflict {
        let update = clause.update.clone().map(|update| {
            let (positions, values) = update.assignments.into_iter().unzip();
            let condition = update.condition.map(|condition| self.row_program(vec![condition]));
            Arc::new(ConflictPrograms { condition, positions, values: self.row_program(values) })
        });
        Conflict { clause, update }
    }
}

fn rows_of_slot(number: usize, types: Vec<DataType>) -> Logical {
    let rows = Expr::Subplan { number, data_type: DataType::array_of(TypeKind::Record) };
    Logical::Generate { generator: Generator::Rows(rows), types }
}
