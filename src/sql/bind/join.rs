//! Joins in FROM: their conditions, and the names that their results offer.

use super::{
    Binder,
    from::Source,
    presence::{marked, note_compared},
    scope::{Clause, Namespace, Scope, ScopeColumn, ScopeTable},
    size::count_implied,
};
use crate::{
    base::{fiber, limits::JOINED_COLUMNS_MAX, sqlstate::SqlState},
    error::Result,
    sql::{
        expr::{Comparison, Expr},
        names,
        plan::{
            JoinKind,
            expressions::{self, conjuncts},
            logical::Logical,
        },
    },
};
use sqlparser::{
    ast::{self, JoinConstraint, JoinOperator, Spanned},
    tokenizer::Span,
};
use std::collections::BTreeSet;

impl Binder<'_> {
    pub(super) fn cross(&mut self, left: Source, right: Source, kind: JoinKind, span: Span) -> Result<Source> {
        let (left_plan, mut namespace) = left;
        let (right_plan, mut right_namespace) = right;
        right_namespace.shift(left_plan.width());
        if matches!(kind, JoinKind::Left | JoinKind::Full) {
            right_namespace.may_miss_rows();
        }
        if matches!(kind, JoinKind::Right | JoinKind::Full) {
            namespace.may_miss_rows();
        }
        self.add_tables(&mut namespace, right_namespace, span)?;
        let plan =
            Logical::Join { left: Box::new(left_plan), right: Box::new(right_plan), kind, condition: Vec::new() };
        Ok((plan, namespace))
    }

    /// Adds names to those of a FROM clause, in which no two tables may have the same.
    pub(super) fn add_tables(&self, namespace: &mut Namespace, added: Namespace, span: Span) -> Result<()> {
        for table in &added.tables {
            fiber::charge(10 * namespace.tables.len());
            let same = |other: &ScopeTable| {
                other.name == table.name
                    && (other.schema == table.schema || other.schema.is_none() || table.schema.is_none())
            };
            if namespace.tables.iter().any(same) {
                let message = format!("table name \"{}\" specified more than once", table.name);
                return Err(self.error(SqlState::DUPLICATE_ALIAS, message, span));
            }
        }
        if namespace.columns.len() + added.columns.len() > JOINED_COLUMNS_MAX {
            let message = format!("joins can have at most {JOINED_COLUMNS_MAX} columns");
            return Err(self
                .error(SqlState::PROGRAM_LIMIT_EXCEEDED, message, span)
                .with_hint("Join subqueries that select only the columns that are needed."));
        }
        namespace.tables.extend(added.tables);
        namespace.columns.extend(added.columns);
        Ok(())
    }

    pub(super) fn join(&mut self, left: Source, right: Source, operator: &JoinOperator, span: Span) -> Result<Source> {
        let (kind, constraint) = match operator {
            JoinOperator::Join(constraint) | JoinOperator::Inner(constraint) => (JoinKind::Inner, constraint),
            JoinOperator::Left(constraint) | JoinOperator::LeftOuter(constraint) => (JoinKind::Left, constraint),
            JoinOperator::Right(constraint) | JoinOperator::RightOuter(constraint) => (JoinKind::Right, constraint),
            JoinOperator::FullOuter(constraint) => (JoinKind::Full, constraint),
            JoinOperator::CrossJoin(JoinConstraint::None) => return self.cross(left, right, JoinKind::Inner, span),
            _ => return Err(self.other_dialect("this kind of join", span)),
        };
        let left = if matches!(kind, JoinKind::Right | JoinKind::Full) { marked(self.context, left) } else { left };
        let right = if matches!(kind, JoinKind::Left | JoinKind::Full) { marked(self.context, right) } else { right };
        let alias = if let JoinConstraint::UsingAlias(_, alias) = constraint { Some(alias) } else { None };
        let shared = match constraint {
            JoinConstraint::On(condition) => return self.join_on(left, right, kind, condition, span),
            JoinConstraint::None => {
                return Err(self.error(SqlState::SYNTAX_ERROR, "a JOIN needs ON or USING", span));
            }
            JoinConstraint::Using(columns) | JoinConstraint::UsingAlias(columns, _) => {
                let name = |column: &ast::ObjectName| match column.0.as_slice() {
                    [ast::ObjectNamePart::Identifier(name)] => Ok(names::fold(name)),
                    _ => Err(self.other_dialect("a qualified name in USING", column.span())),
                };
                columns.iter().map(name).collect::<Result<Vec<String>>>()?
            }
            JoinConstraint::Natural => {
                let right_names: BTreeSet<&str> = right.1.columns.iter().map(|column| column.name.as_str()).collect();
                let common = left.1.columns.iter().filter(|column| right_names.contains(column.name.as_str()));
                common.map(|column| column.name.clone()).collect()
            }
        };
        let (plan, mut namespace) = self.join_using(left, right, kind, &shared, span)?;
        if let Some(alias) = alias {
            let merged = Namespace::of_table(&names::fold(alias), None, namespace.columns[..shared.len()].to_vec());
            self.add_tables(&mut namespace, Namespace { columns: Vec::new(), ..merged }, alias.span)?;
        }
        Ok((plan, namespace))
    }

    fn join_on(
        &mut self,
        left: Source,
        right: Source,
        kind: JoinKind,
        condition: &ast::Expr,
        span: Span,
    ) -> Result<Source> {
        let (mut plan, namespace) = self.cross(left, right, kind, span)?;
        let scope = Scope { namespace: &namespace, clause: Clause::JoinCondition };
        let bound = self.condition(condition, "JOIN/ON", scope)?;
        if let Logical::Join { condition, .. } = &mut plan {
            *condition = conjuncts(bound);
        }
        Ok(note_compared((plan, namespace)))
    }

    fn join_using(
        &mut self,
        left: Source,
        right: Source,
        kind: JoinKind,
        shared: &[String],
        span: Span,
    ) -> Result<Source> {
        let left_count = left.1.columns.len();
        let (mut plan, mut namespace) = self.cross(left, right, kind, span)?;
        let (left_columns, right_columns) = namespace.columns.split_at(left_count);
        let mut seen = BTreeSet::new();
        let mut merged = Vec::with_capacity(shared.len());
        let mut conditions = Vec::with_capacity(shared.len());
        for name in shared {
            fiber::charge(5 * namespace.columns.len());
            if !seen.insert(name) {
                let message = format!("column name \"{name}\" appears more than once in USING clause");
                return Err(self.error(SqlState::DUPLICATE_COLUMN, message, span));
            }
            let left = self.using_column(name, left_columns, "left", span)?;
            let right = self.using_column(name, right_columns, "right", span)?;
            count_implied(self.context, expressions::size(&left.expression) + expressions::size(&right.expression))?;
            let sides = ((left.expression.clone(), span), (right.expression.clone(), span));
            conditions.push(self.compare(Comparison::Equal, sides.0, sides.1, span)?);
            merged.push(self.merged_column(left, right, kind, span)?);
        }
        if let Logical::Join { condition, .. } = &mut plan {
            *condition = conditions;
        }
        fiber::charge(20 * namespace.columns.len());
        merged.extend(namespace.columns.into_iter().filter(|column| !seen.contains(&column.name)));
        namespace.columns = merged;
        Ok(note_compared((plan, namespace)))
    }

    fn using_column(&self, name: &str, columns: &[ScopeColumn], side: &str, span: Span) -> Result<ScopeColumn> {
        let mut found = columns.iter().filter(|column| column.name == name);
        match (found.next(), found.next()) {
            (Some(column), None) => {
                self.uses_column(column, None, Span::empty());
                Ok(column.clone())
            }
            (Some(_), Some(_)) => {
                let message = format!("common column name \"{name}\" appears more than once in {side} table");
                Err(self.error(SqlState::AMBIGUOUS_COLUMN, message, span))
            }
            (None, _) => {
                let message = format!("column \"{name}\" specified in USING clause does not exist in {side} table");
                Err(self.error(SqlState::UNDEFINED_COLUMN, message, span))
            }
        }
    }

    fn merged_column(
        &mut self,
        left: ScopeColumn,
        right: ScopeColumn,
        kind: JoinKind,
        span: Span,
    ) -> Result<ScopeColumn> {
        let domain = left.domain.filter(|_| left.domain == right.domain);
        let (left, right) = (ScopeColumn { domain, ..left }, ScopeColumn { domain, ..right });
        let types = [&left, &right].map(|side| side.expression.data_type());
        match kind {
            JoinKind::Inner | JoinKind::Left | JoinKind::Right if types[0].kind != types[1].kind => {
                let (mut both, _) =
                    self.unify(vec![(left.expression, span), (right.expression, span)], "JOIN/USING")?;
                Ok(ScopeColumn {
                    expression: both.swap_remove(usize::from(kind == JoinKind::Right)),
                    origin: None,
                    ..left
                })
            }
            JoinKind::Right => Ok(right),
            JoinKind::Full => {
                let operands = vec![(left.expression, span), (right.expression, span)];
                let (operands, data_type) = self.unify(operands, "JOIN/USING")?;
                // A chain of full joins gives one list, not a tree as deep as the chain.
                let flat = operands.into_iter().flat_map(|operand| match operand {
                    Expr::Coalesce { operands, .. } => operands,
                    other => vec![other],
                });
                let operands = flat.collect();
                Ok(ScopeColumn { expression: Expr::Coalesce { operands, data_type }, origin: None, ..left })
            }
            _ => Ok(left),
        }
    }
}
