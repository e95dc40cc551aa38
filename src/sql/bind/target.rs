//! The table or view that a statement changes, and its columns as targets of values.

use super::{
    Binder,
    column_needs::{self, WrittenColumns},
    from::{Source, scan},
    lookup::Mode,
    policies::{Secured, secured},
    refusal::reject_clauses,
    relation::Name,
    scope::{Namespace, ScopeColumn, nearest},
    view_target::{ViewCondition, ViewTarget},
};
use crate::{
    base::{
        ids::{ColumnId, KeyspaceId, StorageId, TableId},
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::Value,
    },
    catalog::{Column, Privileges, StoredSql, Table, TableKind, TriggerEvent, View, publication},
    error::{Error, Result},
    sql::{
        expr::Expr,
        names,
        plan::{
            expressions::{any, columns, conjuncts},
            logical::Logical,
            write::{ACTION, OLD_ROW},
        },
    },
};
use sqlparser::{
    ast::{self, TableFactor},
    tokenizer::Span,
};
use std::{cell::Cell, sync::Arc};

/// What INSERT, UPDATE, DELETE or MERGE changes.
pub(super) struct Target {
    /// The base table; for a view with INSTEAD OF triggers, a descriptor with the view's columns and triggers.
    pub table: Arc<Table>,
    name: Name,
    alias: Option<String>,
    view: Option<Box<ThroughView>>,
    /// The columns of the table as the stored body of a routine knows them.
    recorded: Option<Vec<ScopeColumn>>,
    /// See [`Lookup::whole_row_columns`](super::lookup::Lookup::whole_row_columns).
    whole_row: Vec<ScopeColumn>,
    /// Present if the table's policies bind the statement.
    pub secured: Option<Secured>,
    /// The statement needs SELECT on it.
    pub is_read: Cell<bool>,
    pub by_columns: Vec<WrittenColumns>,
}

/// The view that the statement names. Its expressions are over the live columns of [`Target::table`].
struct ThroughView {
    columns: Vec<ScopeColumn>,
    defaults: Vec<Option<StoredSql>>,
    conditions: Vec<ViewCondition>,
    checks: Vec<(String, Expr)>,
    /// The rows of a view with INSTEAD OF triggers.
    rows: Option<Logical>,
}

impl Target {
    pub fn is_view(&self) -> bool {
        self.view.is_some()
    }

    /// Whether triggers run in place of the writes.
    pub fn has_instead_triggers(&self) -> bool {
        self.view.as_ref().is_some_and(|view| view.rows.is_some())
    }

    /// The conditions that new rows must meet, each with the name of its view.
    pub fn view_checks(&self) -> &[(String, Expr)] {
        self.view.as_ref().map_or(&[], |view| &view.checks)
    }

    /// The conditions of the view: those behind a security barrier, and the others.
    fn conditions(&self) -> (&[ViewCondition], &[ViewCondition]) {
        let all = self.view.as_ref().map_or(&[][..], |view| &view.conditions);
        all.split_at(all.iter().rposition(|it| it.is_barrier).map_or(0, |last| last + 1))
    }

    /// Whether [`Target::rows`] has a security barrier above the scan.
    pub fn has_barrier(&self) -> bool {
        !self.conditions().0.is_empty()
    }

    /// What a row of [`Target::rows`] must meet to be one of the view.
    pub fn view_conditions(&self) -> Vec<Expr> {
        self.conditions().1.iter().map(|it| it.expression.clone()).collect()
    }

    /// The names of its columns.
    pub fn namespace(&self) -> Namespace {
        let alias = self.alias.as_deref();
        match &self.view {
            None => {
                let columns = self.recorded.clone().unwrap_or_else(|| scan(&self.table, false).1);
                Namespace::of_target(&self.table, &self.name, alias, columns)
                    .with_oid(self.table.id.0)
                    .with_unlisted(self.whole_row.clone())
            }
            Some(view) => {
                let schema = self.name.schema.as_deref().filter(|_| alias.is_none());
                Namespace::of_table(alias.unwrap_or(&self.name.name), schema, view.columns.clone()).into_target()
            }
        }
    }

    /// All rows with their keys. [`Target::view_conditions`] are still to be applied.
    pub fn rows(&self) -> Source {
        let plan = match self.view.as_ref().and_then(|view| view.rows.as_ref()) {
            None => self.conditions().0.iter().fold(scan(&self.table, true).0, |plan, condition| {
                let plan = plan.filtered(conjuncts(condition.expression.clone()));
                if condition.is_barrier { plan.fenced() } else { plan }
            }),
            Some(rows) => {
                let mut expressions = columns(rows.types());
                expressions.push(Expr::Literal { value: Value::Null, data_type: DataType::of(TypeKind::Bytea) });
                rows.copy().projected(expressions)
            }
        };
        (plan, self.namespace())
    }

    /// The names of the columns that INSERT without a column list fills.
    pub fn column_names(&self) -> Vec<&str> {
        match &self.view {
            None => self.table.live_columns().map(|(_, column)| column.name.as_str()).collect(),
            Some(view) => view.columns.iter().map(|column| column.name.as_str()).collect(),
        }
    }

    /// The stored position behind a column of the view, unless the view computes it.
    fn position_behind(&self, column: &ScopeColumn) -> Option<usize> {
        let Expr::Column { position: place, .. } = column.expression else { return None };
        self.table.live_columns().nth(place).map(|(position, _)| position)
    }

    /// The names of the view's columns that have a default.
    pub fn columns_with_view_default(&self) -> impl Iterator<Item = &str> {
        let columns = self.view.iter().flat_map(|view| view.columns.iter().zip(&view.defaults));
        columns.filter(|(_, default)| default.is_some()).map(|(column, _)| column.name.as_str())
    }

    /// The default that the view has for a stored position.
    pub fn view_default(&self, position: usize) -> Option<&StoredSql> {
        let view = self.view.as_ref()?;
        let mut defaults = view.columns.iter().zip(&view.defaults);
        defaults
            .find_map(|(column, default)| default.as_ref().filter(|_| self.position_behind(column) == Some(position)))
    }
}

/// A statement needs UPDATE or DELETE on its target exactly if it may update or delete rows there.
fn check_replica_identity(binder: &Binder<'_>, table: &Table, needed: Privileges) -> Result<()> {
    for (privilege, event) in [(Privileges::UPDATE, TriggerEvent::Update), (Privileges::DELETE, TriggerEvent::Delete)] {
        if needed.contains(privilege) && !binder.lookup.only_describes {
            publication::check_change(binder.context.catalog, table, event)?;
        }
    }
    Ok(())
}

/// A descriptor through which the pipeline fires the triggers of a view.
fn table_for_triggers(view: &View) -> Table {
    let mut table = Table::new(TableId(view.oid), view.schema, &view.name, KeyspaceId(0), StorageId::default());
    let columns = (0..).zip(&view.columns);
    table.columns = columns.map(|(id, column)| Column::new(ColumnId(id), &column.name, column.data_type)).collect();
    table.triggers.clone_from(&view.triggers);
    table
}

impl Binder<'_> {
    /// The target of a name, on which the statement needs `privileges`.
    pub(super) fn named_target(&mut self, name: Name, alias: Option<String>, privileges: Privileges) -> Result<Target> {
        let (table, view, secured, by_columns) = match self.view_target(&name, privileges)? {
            None => {
                let table = self.table(&name, privileges | Privileges::BY_COLUMNS)?;
                let (secured, written) =
                    (secured(self, &table)?, column_needs::written_columns(self, table.id.0, || scan(&table, false).1));
                (table, None, secured, Vec::from_iter(written))
            }
            Some(ViewTarget::Table { table, columns, defaults, conditions, secured, by_columns }) => {
                let checked = conditions.iter().filter(|it| it.is_checked);
                let checks = checked.map(|it| (it.view.clone(), it.expression.clone())).collect();
                (table, Some(ThroughView { columns, defaults, conditions, checks, rows: None }), secured, by_columns)
            }
            Some(ViewTarget::Triggers { view, plan, columns }) => {
                let defaults = view.columns.iter().map(|column| column.default.clone()).collect();
                let (conditions, checks) = (Vec::new(), Vec::new());
                let by_columns = Vec::from_iter(column_needs::written_columns(self, view.oid, || &columns));
                let through = ThroughView { columns, defaults, conditions, checks, rows: Some(plan) };
                (Arc::new(table_for_triggers(&view)), Some(through), None, by_columns)
            }
        };
        // The policies are put on the scan that has this very descriptor.
        let table = if secured.is_some() { Arc::new(Table::clone(&table)) } else { table };
        self.check_changeable(&table)?;
        check_replica_identity(self, &table, privileges)?;
        let is_stored = view.is_none() && !matches!(self.lookup.mode, Mode::Searching);
        let present = is_stored.then(|| scan(&table, false).1);
        let whole_row = self.lookup.whole_row_columns(table.id.0, present.as_deref().unwrap_or_default());
        let recorded = present.map(|columns| self.recorded_columns(table.id.0, columns));
        Ok(Target {
            table,
            name,
            alias,
            view: view.map(Box::new),
            recorded,
            whole_row,
            secured,
            is_read: Cell::new(false),
            by_columns,
        })
    }

    /// Refuses a materialized view.
    pub(super) fn check_changeable(&self, table: &Table) -> Result<()> {
        if table.kind != TableKind::MaterializedView {
            return Ok(());
        }
        let message = format!("cannot change materialized view \"{}\"", table.name);
        Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message).with_hint("Use REFRESH MATERIALIZED VIEW."))
    }

    /// The target of UPDATE, DELETE or MERGE.
    pub(super) fn target(
        &mut self,
        statement: &str,
        tree: &TableFactor,
        privileges: Privileges,
        span: Span,
    ) -> Result<Target> {
        #[rustfmt::skip]
        let TableFactor::Table {
            name, alias, args: None, with_hints, version, with_ordinality, partitions, json_path, sample,
            index_directives, inheritance: None,
        } = tree else {
            return Err(self.error(SqlState::SYNTAX_ERROR, "the target must be a table", span));
        };
        let alias = alias.as_ref().map(|ast::TableAlias { explicit: _, name, columns, at }| {
            (names::fold(name), !columns.is_empty() || at.is_some())
        });
        let foreign = [
            (alias.as_ref().is_some_and(|(_, renames_columns)| *renames_columns), "column aliases on its target"),
            (crate::sql::parse::markers::system_time(with_hints).is_some(), "AS OF SYSTEM TIME on its target"),
            (!with_hints.is_empty() || !index_directives.is_empty(), "table hints"),
            (version.is_some(), "a table version"),
            (*with_ordinality, "WITH ORDINALITY on its target"),
            (!partitions.is_empty(), "PARTITION"),
            (json_path.is_some(), "a path"),
            (sample.is_some(), "TABLESAMPLE on its target"),
        ];
        reject_clauses(self.source, statement, &foreign, span)?;
        let name = self.name(name)?;
        self.named_target(name, alias.map(|(alias, _)| alias), privileges)
    }

    /// Notes that the statement needs more privileges on its target.
    pub(super) fn need_on_target(&mut self, target: &Target, privileges: Privileges) -> Result<()> {
        target.is_read.update(|is_read| is_read || privileges.contains(Privileges::SELECT));
        check_replica_identity(self, &target.table, privileges)?;
        let privileges = privileges | Privileges::BY_COLUMNS;
        match target.is_view() {
            false => self.need(&target.table, privileges),
            true => self.need_on_view(&target.name, privileges, !target.has_instead_triggers())?,
        }
        Ok(())
    }

    /// Notes that the statement needs SELECT if one of the expressions reads a column of the target, which come first.
    pub(super) fn need_to_read_target<'e>(
        &mut self,
        target: &Target,
        expressions: impl IntoIterator<Item = &'e Expr>,
    ) -> Result<()> {
        let own = target.table.readable_columns().count();
        let is_own = |part: &Expr| matches!(part, Expr::Column { position, .. } if *position % OLD_ROW < own && *position != ACTION);
        match expressions.into_iter().any(|expression| any(expression, &is_own)) {
            true => self.need_on_target(target, Privileges::SELECT),
            false => Ok(()),
        }
    }

    /// The stored position of a column that is written to. `verb` is "insert into" or "update".
    pub(super) fn column_of_target(&self, target: &Target, name: &str, verb: &str, span: Span) -> Result<usize> {
        if let Some(column) = target.recorded.iter().flatten().find(|column| column.name == name)
            && let Some((_, number)) = column.origin
        {
            self.uses_column(column, None, span);
            return Ok(usize::from(number - 1));
        }
        let Some(view) = &target.view else { return self.column_of_table(&target.table, name, span) };
        let relation = &target.name.name;
        let Some(column) = view.columns.iter().find(|column| column.name == name) else {
            let message = format!("column \"{name}\" of relation \"{relation}\" does not exist");
            return Err(self.error(SqlState::UNDEFINED_COLUMN, message, span));
        };
        target.position_behind(column).ok_or_else(|| {
            let message = format!("cannot {verb} column \"{name}\" of view \"{relation}\"");
            Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                .with_detail("View columns that are not columns of their base relation are not updatable.")
        })
    }

    /// Notes that an INSERT without a column list relies on the order of the table's columns.
    pub(super) fn uses_target_columns(&self, target: &Target) {
        target.recorded.iter().flatten().for_each(|column| self.uses_column(column, None, Span::empty()));
    }

    /// The position of a column by name, with the nearest name if there is none.
    pub(super) fn column_of_table(&self, table: &Table, name: &str, span: Span) -> Result<usize> {
        if let Some((position, _)) = table.column_by_name(name) {
            return Ok(position);
        }
        let message = format!("column \"{name}\" of relation \"{}\" does not exist", table.name);
        let error = Error::new(SqlState::UNDEFINED_COLUMN, message);
        let near = nearest(name, table.live_columns().map(|(_, column)| (None, column.name.as_str())));
        let error = match near {
            Some((_, near)) => error.with_hint(format!("Perhaps you meant the column \"{near}\".")),
            None => error,
        };
        Err(self.at(error, span))
    }

    /// What a stored position gets where the statement gives no value.
    pub(super) fn target_default(&mut self, target: &Target, position: usize, is_insert: bool) -> Result<Expr> {
        let column = &target.table.columns[position];
        match target.view_default(position) {
            Some(sql) => {
                super::assignment::generated_always(column, is_insert).map_or(Ok(()), Err)?;
                self.stored_expression(sql, super::stored::Row::None, Some(column.data_type))
            }
            None => self.column_default(column),
        }
    }
}
