//! ON CONFLICT: which unique indexes decide, and what is done to the row that is there.

use super::{
    Binder,
    constraint::located,
    scope::{Clause, Namespace, Scope},
};
use crate::{
    base::{
        ids::{ColumnId, IndexId},
        sqlstate::SqlState,
    },
    catalog::{Privileges, Table},
    error::{Error, Result},
    sql::{
        parse,
        plan::{ConflictUpdate, OnConflict},
    },
};
use sqlparser::{
    ast::{self, ConflictTarget, OnConflictAction, OnInsert},
    tokenizer::Span,
};
use std::sync::Arc;

impl Binder<'_> {
    /// `own` has the table's columns by the name that the statement gives it.
    pub(super) fn on_conflict(
        &mut self,
        tree: Option<&OnInsert>,
        table: &Arc<Table>,
        own: &Namespace,
        span: Span,
    ) -> Result<Option<OnConflict>> {
        let ast::OnConflict { conflict_target, action } = match tree {
            None => return Ok(None),
            Some(OnInsert::OnConflict(tree)) => tree,
            Some(_) => return Err(self.no_such_clause("INSERT", "ON DUPLICATE KEY UPDATE", span)),
        };
        let arbiters = match (conflict_target, action) {
            (Some(ConflictTarget::Columns(columns)), _) => {
                let columns = self.without_predicate(columns, own)?;
                self.arbiters_over(table, columns)?
            }
            (Some(ConflictTarget::OnConstraint(name)), _) => vec![self.arbiter_named(table, name)?],
            (None, OnConflictAction::DoNothing) => unique_indexes(table).map(|(id, _)| id).collect(),
            (None, OnConflictAction::DoUpdate(_)) => {
                let message = "ON CONFLICT DO UPDATE requires inference specification or constraint name";
                return Err(
                    Error::new(SqlState::SYNTAX_ERROR, message).with_hint("For example, ON CONFLICT (column_name).")
                );
            }
        };
        let update = match action {
            OnConflictAction::DoNothing => None,
            OnConflictAction::DoUpdate(update) => Some(self.conflict_update(update, table, own)?),
        };
        // Naming a key means reading it.
        let reads = if conflict_target.is_some() { Privileges::SELECT } else { Privileges::NONE };
        self.need(table, if update.is_some() { reads | Privileges::UPDATE } else { reads });
        Ok(Some(OnConflict { arbiters, update }))
    }

    /// Checks the predicate of `(columns) WHERE predicate`. It admits partial indexes beside the others, and there are none.
    fn without_predicate<'t>(&mut self, target: &'t [ast::Ident], own: &Namespace) -> Result<&'t [ast::Ident]> {
        let Some((last, columns)) = target.split_last() else { return Ok(target) };
        let (name, span) = located(last);
        if name != parse::CONFLICT_PREDICATE {
            return Ok(target);
        }
        let (subplans, scope) = (self.subplans.len(), Scope { namespace: own, clause: Clause::Where });
        parse::with_expression_at(self.source, span, |tree| self.condition(tree, "WHERE", scope).map(drop))?;
        if self.subplans.len() > subplans {
            return Err(self.error(SqlState::FEATURE_NOT_SUPPORTED, "cannot use subquery in index predicate", span));
        }
        Ok(columns)
    }

    /// The unique indexes over exactly these columns, in any order.
    fn arbiters_over(&self, table: &Table, columns: &[ast::Ident]) -> Result<Vec<IndexId>> {
        let mut wanted = Vec::with_capacity(columns.len());
        for (name, span) in columns.iter().map(located) {
            let Some((_, column)) = table.column_by_name(&name) else {
                return Err(self.error(SqlState::UNDEFINED_COLUMN, format!("column \"{name}\" does not exist"), span));
            };
            wanted.push(column.id);
        }
        let fits = |columns: &[ColumnId]| {
            columns.iter().all(|column| wanted.contains(column)) && wanted.iter().all(|column| columns.contains(column))
        };
        let found = unique_indexes(table).filter(|(_, columns)| fits(columns)).map(|(id, _)| id);
        let found: Vec<IndexId> = found.collect();
        if found.is_empty() {
            let message = "there is no unique or exclusion constraint matching the ON CONFLICT specification";
            return Err(Error::new(SqlState::INVALID_COLUMN_REFERENCE, message));
        }
        Ok(found)
    }

    fn arbiter_named(&self, table: &Table, name: &ast::ObjectName) -> Result<IndexId> {
        let name = self.plain_name(name)?;
        let primary = table.primary_key.as_ref().filter(|key| key.name == name).map(|_| IndexId::PRIMARY);
        let other = || table.indexes.iter().find(|index| index.constraint && index.name == name);
        primary.or_else(|| other().map(|index| index.id)).ok_or_else(|| {
            let message = format!("constraint \"{name}\" for table \"{}\" does not exist", table.name);
            Error::new(SqlState::UNDEFINED_OBJECT, message)
        })
    }

    /// `excluded` is the row that was to be inserted.
    fn conflict_update(&mut self, tree: &ast::DoUpdate, table: &Arc<Table>, own: &Namespace) -> Result<ConflictUpdate> {
        let ast::DoUpdate { assignments: set, selection } = tree;
        let mut namespace = own.clone();
        let mut excluded = Namespace::of_table("excluded", None, own.columns.clone());
        let width = table.readable_columns().count();
        excluded.shift(width);
        namespace.tables.extend(excluded.tables);
        namespace.columns.extend(excluded.columns);
        let mut assignments = Vec::with_capacity(set.len());
        for assignment in set {
            self.assignment(assignment, table, &namespace, &mut assignments)?;
        }
        super::multi::check_key_stays(table, &mut assignments, Some(width))?;
        let condition = match selection {
            None => None,
            Some(tree) => {
                let scope = Scope { namespace: &namespace, clause: Clause::Where };
                Some(self.condition(tree, "WHERE", scope)?)
            }
        };
        Ok(ConflictUpdate { assignments, condition })
    }
}

/// All unique indexes with their columns, the primary key's first.
fn unique_indexes(table: &Table) -> impl Iterator<Item = (IndexId, Vec<ColumnId>)> {
    let primary = table.primary_key.iter().map(|key| (IndexId::PRIMARY, key.columns.clone()));
    let others = table.indexes.iter().filter(|index| index.unique);
    primary.chain(others.map(|index| (index.id, index.columns.iter().map(|part| part.column).collect())))
}
