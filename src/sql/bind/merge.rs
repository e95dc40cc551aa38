//! MERGE: the source, left-joined with the target, and for each row the number of its action and its new values.

use super::{
    Binder, Bound,
    refusal::{no_such_clause, reject_clauses},
    scope::{Clause, Namespace, Scope},
    target::Target,
    write::ChangeParts,
};
use crate::{
    base::{
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::Value,
    },
    catalog::Privileges,
    error::{Error, Result},
    sql::{
        expr::Expr,
        plan::{
            JoinKind,
            expressions::{column, columns, columns_of, conjuncts},
            logical::Logical,
            write::{ChangeSource, MergeAction},
        },
    },
};
use sqlparser::{
    ast::{self, MergeClauseKind, Spanned},
    tokenizer::Span,
};

const INT4: DataType = DataType::of(TypeKind::Int4);

/// The join of source and target. The target's live columns and its key come last.
struct Joined<'t> {
    target: &'t Target,
    /// What WHEN NOT MATCHED may name.
    source: Namespace,
    both: Namespace,
    /// Where the target's columns begin.
    offset: usize,
    key: Expr,
}

/// The WHEN clauses that are bound so far.
#[derive(Default)]
struct Clauses {
    /// Conditions, each with the number of its action, or NULL for DO NOTHING.
    branches: Vec<(Expr, Expr)>,
    actions: Vec<MergeAction>,
    /// For each action, its new values by stored position.
    values: Vec<Vec<(usize, Expr)>>,
    /// Whether there was a clause without a condition: for unmatched rows, and for matched ones.
    is_exhausted: [bool; 2],
}

fn action_number(number: Option<usize>) -> Expr {
    let value = number.and_then(|number| i32::try_from(number).ok()).map_or(Value::Null, Value::Int4);
    Expr::Literal { value, data_type: INT4 }
}

impl Binder<'_> {
    pub(super) fn merge(&mut self, merge: &ast::Merge) -> Result<Bound> {
        // Optimizer hints are comments.
        let ast::Merge { merge_token, optimizer_hints: _, into, table, source, on, clauses, output } = merge;
        let span = merge_token.0.span;
        let foreign =
            [(!into, "a table without INTO"), (output.is_some(), "RETURNING"), (clauses.is_empty(), "no WHEN clause")];
        reject_clauses(self.source, "MERGE", &foreign, span)?;
        let target = self.target("MERGE", table, Privileges::NONE, span)?;
        if target.is_view() || target.table.is_multi() {
            let kind = if target.is_view() { "a view" } else { "a multi-leader table" };
            return Err(Error::unsupported(format_args!("MERGE into {kind}"))
                .with_hint("Use INSERT … ON CONFLICT, UPDATE and DELETE."));
        }
        let (source, _) = self.factor(source, self.around.len())?;
        let (source_names, offset) = (source.1.clone(), source.0.width());
        let (mut plan, both) = self.cross(source, target.rows(), JoinKind::Left, span)?;
        let bound = self.condition(on, "JOIN/ON", Scope { namespace: &both, clause: Clause::JoinCondition })?;
        let own = offset..plan.width() - 1;
        let reads_target = |expression: &Expr| columns_of(expression).iter().any(|position| own.contains(position));
        let joins_by_target = reads_target(&bound);
        if let Logical::Join { condition, .. } = &mut plan {
            *condition = conjuncts(bound);
        }
        let key = column(plan.width() - 1, DataType::of(TypeKind::Bytea));
        let joined = Joined { target: &target, source: source_names, both, offset, key };
        let mut bound = Clauses::default();
        for clause in clauses {
            self.merge_clause(clause, &joined, &mut bound)?;
        }
        let values = bound.values.iter().flatten().map(|(_, value)| value);
        let mut expressions = bound.branches.iter().map(|(condition, _)| condition).chain(values);
        // DO NOTHING has no privilege of its own.
        if joins_by_target || expressions.any(reads_target) || bound.actions.len() < clauses.len() {
            self.need(&target.table, Privileges::SELECT);
        }
        let input = rows_with_actions(plan, &joined, bound.branches, bound.values);
        let source = ChangeSource::Merge(bound.actions);
        self.pipelined(&target, ChangeParts { source, input, on_conflict: None, returning: None })
    }

    fn merge_clause(&mut self, clause: &ast::MergeClause, joined: &Joined<'_>, bound: &mut Clauses) -> Result<()> {
        let ast::MergeClause { when_token, clause_kind, predicate, action } = clause;
        let span = when_token.0.span;
        let is_matched = match clause_kind {
            MergeClauseKind::Matched => true,
            MergeClauseKind::NotMatched => false,
            _ => return Err(no_such_clause(self.source, "MERGE", "NOT MATCHED BY", span)),
        };
        if std::mem::replace(&mut bound.is_exhausted[usize::from(is_matched)], predicate.is_none()) {
            let message = "unreachable WHEN clause specified after unconditional WHEN clause";
            return Err(self.error(SqlState::SYNTAX_ERROR, message, span));
        }
        let namespace = if is_matched { &joined.both } else { &joined.source };
        let mut condition = Expr::IsNull { operand: Box::new(joined.key.clone()), negated: is_matched };
        if let Some(predicate) = predicate {
            let predicate = self.row_condition(predicate, "WHEN", namespace)?;
            condition = Expr::And(vec![condition, predicate]);
        }
        let action = self.merge_action(action, joined, span)?;
        bound.branches.push((condition, action_number(action.as_ref().map(|_| bound.actions.len()))));
        if let Some((action, values)) = action {
            bound.actions.push(action);
            bound.values.push(values);
        }
        Ok(())
    }

    /// The action with its new values; `None` for DO NOTHING.
    fn merge_action(
        &mut self,
        action: &ast::MergeAction,
        joined: &Joined<'_>,
        span: Span,
    ) -> Result<Option<(MergeAction, Vec<(usize, Expr)>)>> {
        let target = joined.target;
        Ok(Some(match action {
            ast::MergeAction::DoNothing { do_token: _, nothing_token: _ } => return Ok(None),
            ast::MergeAction::Delete { delete_token: _ } => {
                self.need(&target.table, Privileges::DELETE);
                (MergeAction::Delete, Vec::new())
            }
            ast::MergeAction::Update(ast::MergeUpdateExpr {
                update_token: _,
                kind: ast::MergeUpdateKind::Set(set),
                update_predicate: None,
                delete_predicate: None,
            }) => {
                self.need(&target.table, Privileges::UPDATE);
                let values = self.assignments(set, target, &joined.both, joined.offset)?;
                (MergeAction::Update(values.iter().map(|(position, _)| *position).collect()), values)
            }
            ast::MergeAction::Insert(ast::MergeInsertExpr {
                insert_token: _,
                columns,
                kind_token: _,
                kind: ast::MergeInsertKind::Values(values),
                insert_predicate: None,
            }) => {
                self.need(&target.table, Privileges::INSERT);
                let targets = self.insert_targets(target, columns)?;
                let mut rows = self.insert_rows(target, &targets, values, &joined.source)?;
                let row = rows.pop().filter(|_| rows.is_empty());
                let row =
                    row.ok_or_else(|| no_such_clause(self.source, "MERGE", "several rows of VALUES", values.span()))?;
                (MergeAction::Insert, target.table.live_columns().map(|(position, _)| position).zip(row).collect())
            }
            _ => return Err(no_such_clause(self.source, "MERGE", "this action", span)),
        }))
    }
}

/// The input of [`ChangeSource::Merge`]. The action is chosen in a projection of its own, so conditions are evaluated once.
fn rows_with_actions(
    plan: Logical,
    joined: &Joined<'_>,
    branches: Vec<(Expr, Expr)>,
    mut values: Vec<Vec<(usize, Expr)>>,
) -> Logical {
    let mut read = columns(plan.types());
    let action = column(read.len(), INT4);
    let mut output = read[joined.offset..].to_vec();
    output.push(action.clone());
    for (position, stored) in joined.target.table.live_columns() {
        let branches = values.iter_mut().enumerate().filter_map(|(number, values)| {
            let place = values.iter().position(|(other, _)| *other == position)?;
            let (left, right) = (Box::new(action.clone()), Box::new(action_number(Some(number))));
            let operator = crate::sql::expr::Comparison::Equal;
            Some((Expr::Compare { operator, left, right }, values.swap_remove(place).1))
        });
        let (branches, data_type): (Vec<_>, _) = (branches.collect(), stored.data_type);
        output.push(match branches.is_empty() {
            true => Expr::Literal { value: Value::Null, data_type },
            false => Expr::Case { branches, otherwise: None, data_type },
        });
    }
    read.push(Expr::Case { branches, otherwise: None, data_type: INT4 });
    let has_action = Expr::IsNull { operand: Box::new(action), negated: true };
    plan.projected(read).fenced().filtered(vec![has_action]).projected(output)
}
