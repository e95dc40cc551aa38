//! MERGE: the source, left-joined with the target, and for each row the number of its action and its new values.

use super::{
    Binder, Bound, Returning,
    refusal::{no_such_clause, reject_clauses},
    scope::{Clause, Namespace, Scope, plain},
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
            write::{ACTION, ChangeSource, MergeAction},
        },
    },
};
use sqlparser::{
    ast::{self, MergeClauseKind, Spanned},
    tokenizer::Span,
};

const INT4: DataType = DataType::of(TypeKind::Int4);

/// The item of FROM whose column is `merge_action()`.
const MERGE: &str = "*MERGE*";

/// The join of source and target. The target's live columns and its key come last.
struct Joined<'t> {
    target: &'t Target,
    /// What WHEN NOT MATCHED may name.
    source: Namespace,
    /// With WHEN NOT MATCHED BY SOURCE, a column that is NULL for such a row.
    source_mark: Option<Expr>,
    both: Namespace,
    /// Where the target's columns begin.
    offset: usize,
    key: Expr,
}

type NewValues = Vec<(usize, Expr)>;

/// The WHEN clauses that are bound so far.
#[derive(Default)]
struct Clauses {
    /// Conditions, each with the number of its action, or NULL for DO NOTHING.
    branches: Vec<(Expr, Expr)>,
    actions: Vec<MergeAction>,
    /// For each action, its new values by stored position.
    values: Vec<NewValues>,
    /// Whether there was a clause without a condition: for rows of the source alone, of both, and of the target alone.
    is_exhausted: [bool; 3],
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
        let returned = match output {
            Some(ast::OutputClause::Returning { returning_token: _, select_items }) => Some(select_items),
            _ => None,
        };
        let foreign = [
            (!into, "a table without INTO"),
            (output.is_some() && returned.is_none(), "OUTPUT"),
            (clauses.is_empty(), "no WHEN clause"),
        ];
        reject_clauses(self.source, "MERGE", &foreign, span)?;
        let target = self.target("MERGE", table, Privileges::NONE, span)?;
        if target.is_view() || target.table.is_multi() {
            let kind = if target.is_view() { "a view" } else { "a multi-leader table" };
            return Err(Error::unsupported(format_args!("MERGE into {kind}"))
                .with_hint("Use INSERT … ON CONFLICT, UPDATE and DELETE."));
        }
        let ((mut source, source_names), _) = self.factor(source, self.around.len())?;
        let keeps_target = clauses.iter().any(|clause| clause.clause_kind == MergeClauseKind::NotMatchedBySource);
        let source_mark = keeps_target.then(|| column(source.width(), INT4));
        if keeps_target {
            let marked = columns(source.types()).into_iter().chain([action_number(Some(0))]).collect();
            source = source.projected(marked);
        }
        let (offset, kind) = (source.width(), if keeps_target { JoinKind::Full } else { JoinKind::Left });
        let (mut plan, mut both) = self.cross((source, source_names.clone()), target.rows(), kind, span)?;
        // These names serve only where both sides have a row.
        both.tables.iter_mut().for_each(|table| table.is_nullable = false);
        let bound = self.condition(on, "JOIN/ON", Scope { namespace: &both, clause: Clause::JoinCondition })?;
        let own = offset..plan.width() - 1;
        let reads_target = |expression: &Expr| columns_of(expression).iter().any(|position| own.contains(position));
        let joins_by_target = reads_target(&bound);
        if let Logical::Join { condition, .. } = &mut plan {
            *condition = conjuncts(bound);
        }
        let key = column(plan.width() - 1, DataType::of(TypeKind::Bytea));
        let joined = Joined { target: &target, source: source_names, source_mark, both, offset, key };
        let mut bound = Clauses::default();
        for clause in clauses {
            self.merge_clause(clause, &joined, &mut bound)?;
        }
        let values = bound.values.iter().flatten().map(|(_, value)| value);
        let mut expressions = bound.branches.iter().map(|(condition, _)| condition).chain(values);
        // DO NOTHING has no privilege of its own.
        if joins_by_target || expressions.any(reads_target) || bound.actions.len() < clauses.len() {
            self.need_on_target(&target, Privileges::SELECT)?;
        }
        let returning = match returned {
            Some(items) => self.merge_returning(items, &joined)?,
            None => None,
        };
        let input = rows_with_actions(plan, &joined, (bound.branches, bound.values), returning.is_some());
        let source = ChangeSource::Merge(bound.actions);
        self.pipelined(&target, ChangeParts { source, input, on_conflict: None, returning })
    }

    /// RETURNING, over the columns that [`rows_with_actions`] gives.
    fn merge_returning(&mut self, items: &[ast::SelectItem], joined: &Joined<'_>) -> Result<Option<Returning>> {
        let (mut namespace, own) = (joined.source.clone(), joined.target.namespace());
        namespace.shift(2 * joined.target.table.live_columns().count() + 2);
        let action = plain("action", ACTION, DataType::of(TypeKind::Text), None);
        namespace.tables.extend(own.tables.into_iter().chain(Namespace::of_table(MERGE, None, vec![action]).tables));
        namespace.columns.extend(own.columns);
        let returning = self.returning(Some(items), &namespace)?;
        self.need_to_read_target(joined.target, returning.iter().flat_map(|it| &it.expressions))?;
        Ok(returning)
    }

    pub(super) fn merge_action_call(&mut self, scope: Scope<'_>, span: Span) -> Result<Expr> {
        self.column(&[MERGE, "action"].map(|name| ast::Ident::with_quote('"', name)), scope).map_err(|_| {
            self.error(
                SqlState::SYNTAX_ERROR,
                "MERGE_ACTION() can only be used in the RETURNING list of a MERGE command",
                span,
            )
        })
    }

    fn merge_clause(&mut self, clause: &ast::MergeClause, joined: &Joined<'_>, bound: &mut Clauses) -> Result<()> {
        let ast::MergeClause { when_token, clause_kind, predicate, action } = clause;
        let span = when_token.0.span;
        let is_null = |operand: &Expr, negated| Expr::IsNull { operand: Box::new(operand.clone()), negated };
        let (has_source, has_target) =
            (joined.source_mark.iter().map(|mark| is_null(mark, true)), is_null(&joined.key, true));
        let mut own = joined.target.namespace();
        own.shift(joined.offset);
        let (kind, namespace, mut condition) = match (clause_kind, &joined.source_mark) {
            (MergeClauseKind::NotMatchedBySource, Some(mark)) => (2, &own, is_null(mark, false)),
            (MergeClauseKind::Matched, None) => (1, &joined.both, has_target),
            (MergeClauseKind::Matched, _) => (1, &joined.both, Expr::And(has_source.chain([has_target]).collect())),
            _ => (0, &joined.source, is_null(&joined.key, false)),
        };
        if std::mem::replace(&mut bound.is_exhausted[kind], predicate.is_none()) {
            let message = "unreachable WHEN clause specified after unconditional WHEN clause";
            return Err(self.error(SqlState::SYNTAX_ERROR, message, span));
        }
        if let Some(predicate) = predicate {
            let predicate = self.row_condition(predicate, "WHEN", namespace)?;
            condition = Expr::And(vec![condition, predicate]);
        }
        let action = self.merge_action(action, (joined, namespace), span)?;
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
        (joined, namespace): (&Joined<'_>, &Namespace),
        span: Span,
    ) -> Result<Option<(MergeAction, Vec<(usize, Expr)>)>> {
        let target = joined.target;
        Ok(Some(match action {
            ast::MergeAction::DoNothing { do_token: _, nothing_token: _ } => return Ok(None),
            ast::MergeAction::Delete { delete_token: _ } => {
                self.need_on_target(target, Privileges::DELETE)?;
                (MergeAction::Delete, Vec::new())
            }
            ast::MergeAction::Update(ast::MergeUpdateExpr {
                update_token: _,
                kind: ast::MergeUpdateKind::Set(set),
                update_predicate: None,
                delete_predicate: None,
            }) => {
                self.need_on_target(target, Privileges::UPDATE)?;
                let values = self.assignments(set, target, namespace, joined.offset)?;
                (MergeAction::Update(values.iter().map(|(position, _)| *position).collect()), values)
            }
            ast::MergeAction::Insert(ast::MergeInsertExpr {
                insert_token: _,
                columns,
                kind_token: _,
                kind: ast::MergeInsertKind::Values(values),
                insert_predicate: None,
            }) => {
                self.need_on_target(target, Privileges::INSERT)?;
                let targets = self.insert_targets(target, columns)?;
                let mut rows = self.insert_rows(target, &targets, values, &joined.source)?;
                let row = rows.pop().filter(|_| rows.is_empty());
                let row =
                    row.ok_or_else(|| no_such_clause(self.source, "MERGE", "several rows of VALUES", values.span()))?;
                row.iter().for_each(|value| super::constants::collect(value, &mut self.constants));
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
    (branches, mut values): (Vec<(Expr, Expr)>, Vec<NewValues>),
    returns_source: bool,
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
    output.extend(read[..joined.offset].iter().filter(|_| returns_source).cloned());
    read.push(Expr::Case { branches, otherwise: None, data_type: INT4 });
    let has_action = Expr::IsNull { operand: Box::new(action), negated: true };
    plan.projected(read).fenced().filtered(vec![has_action]).projected(output)
}
