//! ON CONFLICT: which unique indexes decide, and what is done to the existing row.

use super::{
    Binder, column_needs,
    refusal::{no_such_clause, plain_name},
    relation::located,
    scope::{Clause, Namespace, Scope},
    stored::Row,
    target::Target,
};
use crate::{
    base::{ids::IndexId, sqlstate::SqlState},
    catalog::{Index, Privileges, StoredSql, Table},
    error::{Error, Result},
    sql::{
        expr::Expr,
        optimize::{folded, implication::implies},
        parse::{
            self,
            markers::{self, ListItem},
        },
        plan::{
            ConflictUpdate, OnConflict,
            expressions::{BOOL, column, move_columns},
        },
    },
};
use sqlparser::{
    ast::{self, ConflictTarget, OnConflictAction, OnInsert},
    tokenizer::Span,
};

impl Binder<'_> {
    /// `own` has the target's columns by the name that the statement gives it.
    pub(super) fn on_conflict(
        &mut self,
        tree: Option<&OnInsert>,
        target: &Target,
        own: &Namespace,
        span: Span,
    ) -> Result<Option<OnConflict>> {
        let ast::OnConflict { conflict_target, action } = match tree {
            None => return Ok(None),
            Some(OnInsert::OnConflict(tree)) => tree,
            Some(_) => return Err(no_such_clause(self.source, "INSERT", "ON DUPLICATE KEY UPDATE", span)),
        };
        let table = &target.table;
        // A dump creates routines before keys and indexes.
        let may_lack_key =
            self.lookup.only_describes && (self.context.settings)("check_function_bodies").as_deref() != Some("on");
        let arbiters = match (conflict_target, action) {
            (Some(ConflictTarget::OnConstraint(_)), _) if may_lack_key => Vec::new(),
            (Some(ConflictTarget::Columns { columns, predicate: None }), _) => {
                self.infer_arbiters(table, columns, own)?
            }
            // The parser moves a well-formed predicate into the list.
            (Some(ConflictTarget::Columns { columns: _, predicate: Some(_) }), _) => {
                return Err(no_such_clause(self.source, "INSERT", "this WHERE clause in ON CONFLICT", span));
            }
            (Some(ConflictTarget::OnConstraint(name)), _) => vec![self.arbiter_named(table, name)?],
            (None, OnConflictAction::DoNothing) => {
                let primary = table.primary_key.iter().map(|_| IndexId::PRIMARY);
                let others = table.indexes.iter().filter(|index| index.unique && index.is_built());
                primary.chain(others.map(|index| index.id)).collect()
            }
            (None, OnConflictAction::DoUpdate(_)) => {
                let message = "ON CONFLICT DO UPDATE requires inference specification or constraint name";
                return Err(
                    Error::new(SqlState::SYNTAX_ERROR, message).with_hint("For example, ON CONFLICT (column_name).")
                );
            }
        };
        if arbiters.iter().filter_map(|id| table.index(*id)).any(|index| !index.is_immediate()) {
            let message =
                "ON CONFLICT does not support deferrable unique constraints/exclusion constraints as arbiters";
            return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
        }
        let has_exclusion = arbiters.iter().filter_map(|id| table.index(*id)).any(|index| index.exclusion.is_some());
        if has_exclusion && matches!(action, OnConflictAction::DoUpdate(_)) {
            let message = "ON CONFLICT DO UPDATE not supported with exclusion constraints";
            return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message).with_hint("Use a unique index."));
        }
        if let Some(ConflictTarget::OnConstraint(_)) = conflict_target {
            for position in arbiters.iter().flat_map(|id| key_positions(table, *id)) {
                column_needs::need_on_position(self, target, position, Privileges::SELECT);
            }
        }
        let update = match action {
            OnConflictAction::DoNothing => None,
            OnConflictAction::DoUpdate(update) => Some(self.conflict_update(update, target, own)?),
        };
        // Naming a key means reading it.
        let reads = if conflict_target.is_some() { Privileges::SELECT } else { Privileges::NONE };
        self.need_on_target(target, if update.is_some() { reads | Privileges::UPDATE } else { reads })?;
        Ok(Some(OnConflict { arbiters, update }))
    }

    /// The unique indexes over exactly these keys, in any order, whose predicates follow from the one that is given.
    fn infer_arbiters(&mut self, table: &Table, written: &[ast::Ident], own: &Namespace) -> Result<Vec<IndexId>> {
        let (mut wanted, mut known) = (Vec::with_capacity(written.len()), None);
        let scope = Scope { namespace: own, clause: Clause::Where };
        for ident in written {
            let ((name, span), subplans) = (located(ident), self.subplans.len());
            let item = markers::list_item(ident);
            match item {
                ListItem::Predicate => {
                    let bound = parse::with_expression_at(self.source, span, |tree| {
                        self.condition(tree, "WHERE", scope).inspect(|_| self.lookup.keep_trace(span, tree))
                    });
                    known = Some(folded(bound?));
                }
                ListItem::Expression => {
                    let key = parse::with_expression_at(self.source, span, |tree| {
                        self.expression(tree, scope).inspect(|_| self.lookup.keep_trace(span, tree))
                    })?;
                    wanted.push(folded(self.settle(key, span)?));
                }
                ListItem::Column => wanted.push(self.find_column(&[name], scope, span)?.expression),
            }
            if self.subplans.len() > subplans {
                let place = if item == ListItem::Predicate { "predicate" } else { "expression" };
                return Err(self.error(
                    SqlState::FEATURE_NOT_SUPPORTED,
                    format!("cannot use subquery in index {place}"),
                    span,
                ));
            }
        }
        let covers = |all: &[Expr], some: &[Expr]| some.iter().all(|key| all.iter().any(|other| other.is_same(key)));
        let fits = |keys: &[Expr]| covers(keys, &wanted) && covers(&wanted, keys);
        let primary: Vec<Expr> = table.key_positions().map(|position| live_column(table, position)).collect();
        let mut found = Vec::from_iter((!primary.is_empty() && fits(&primary)).then_some(IndexId::PRIMARY));
        for index in table.indexes.iter().filter(|index| index.unique && index.is_built() && index.field().is_none()) {
            if index.exclusion.is_some() || !fits(&self.index_keys(table, index)?) {
                continue;
            }
            let predicate = index.predicate.as_ref().map(|sql| self.over_live_columns(table, sql, true)).transpose()?;
            if predicate.is_none_or(|predicate| known.as_ref().is_some_and(|known| implies(known, &predicate))) {
                found.push(index.id);
            }
        }
        if found.is_empty() && !self.lookup.only_describes {
            let message = "there is no unique or exclusion constraint matching the ON CONFLICT specification";
            return Err(Error::new(SqlState::INVALID_COLUMN_REFERENCE, message));
        }
        Ok(found)
    }

    fn index_keys(&mut self, table: &Table, index: &Index) -> Result<Vec<Expr>> {
        let keys = index.columns.iter().map(|part| match part.expression().and_then(|at| index.expressions.get(at)) {
            Some(key) => self.over_live_columns(table, &key.sql, false),
            None => Ok(live_column(table, usize::from(part.column.0))),
        });
        keys.collect()
    }

    /// A stored expression with the column numbers that the statement uses.
    fn over_live_columns(&mut self, table: &Table, sql: &StoredSql, is_condition: bool) -> Result<Expr> {
        let mut bound = self.stored_expression(sql, Row::Table(table), is_condition.then_some(BOOL))?;
        move_columns(&mut bound, &|position| place_of(table, position));
        Ok(folded(bound))
    }

    fn arbiter_named(&self, table: &Table, name: &ast::ObjectName) -> Result<IndexId> {
        let name = plain_name(self.source, name)?;
        let primary = table.primary_key.as_ref().filter(|key| key.name == name).map(|_| IndexId::PRIMARY);
        let other = || table.indexes.iter().find(|index| index.constraint && index.name == name);
        primary.or_else(|| other().map(|index| index.id)).ok_or_else(|| {
            let checks = table.checks.iter().map(|check| &check.name);
            if checks.chain(table.foreign_keys.iter().map(|key| &key.name)).any(|other| *other == name) {
                return Error::new(
                    SqlState::WRONG_OBJECT_TYPE,
                    "constraint in ON CONFLICT clause has no associated index",
                );
            }
            let message = format!("constraint \"{name}\" for table \"{}\" does not exist", table.name);
            Error::new(SqlState::UNDEFINED_OBJECT, message)
        })
    }

    /// `excluded` is the row that was to be inserted.
    fn conflict_update(&mut self, tree: &ast::DoUpdate, target: &Target, own: &Namespace) -> Result<ConflictUpdate> {
        let ast::DoUpdate { assignments: set, selection } = tree;
        let mut namespace = own.clone();
        let mut excluded = Namespace::of_table("excluded", None, own.columns.clone()).into_target();
        let width = target.table.readable_columns().count();
        excluded.shift(width);
        namespace.tables.extend(excluded.tables);
        namespace.columns.extend(excluded.columns);
        let mut assignments = self.assignments(set, target, &namespace, 0)?;
        super::multi::check_key_stays(&target.table, &mut assignments, Some(width))?;
        let condition = selection.as_ref().map(|tree| self.row_condition(tree, "WHERE", &namespace)).transpose()?;
        Ok(ConflictUpdate { assignments, condition })
    }
}

/// The stored positions of the columns of a constraint's index.
fn key_positions(table: &Table, id: IndexId) -> Vec<usize> {
    match table.index(id) {
        Some(index) => index.columns.iter().map(|part| usize::from(part.column.0)).collect(),
        None => table.key_positions().collect(),
    }
}

/// The place of a stored position among the columns that statements read.
fn place_of(table: &Table, position: usize) -> usize {
    table.readable_columns().take_while(|(other, _)| *other != position).count()
}

fn live_column(table: &Table, position: usize) -> Expr {
    column(place_of(table, position), table.columns[position].data_type)
}
