//! Reading what the catalog has under a name: a table, a sequence, or a view, whose query is bound in its place.

use super::{
    Binder, Query, column_needs,
    lookup::Lookup,
    policies::visible_rows,
    relation::Name,
    scope::{ScopeColumn, plain},
    size::{count_implied, too_complex},
};
use crate::{
    base::{
        ids::{ColumnId, TableId},
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::Value,
    },
    catalog::{Object, Privileges, Relation, Table, View},
    error::{Error, Result},
    sql::{actor::Need, expr::Expr, parse, plan::logical::Logical},
};
use sqlparser::ast;
use std::sync::Arc;

/// How deeply views may be defined on views.
const VIEW_DEPTH_MAX: usize = 100;

/// The rows of a relation.
pub(super) struct Stored {
    pub plan: Logical,
    pub columns: Vec<ScopeColumn>,
    /// See [`Lookup::whole_row_columns`].
    pub whole_row: Vec<ScopeColumn>,
    pub oid: u32,
    /// `None` for a view or sequence.
    pub table: Option<Arc<Table>>,
}

impl Binder<'_> {
    /// The rows of the relation that FROM names.
    pub(super) fn stored_source(&mut self, name: &Name) -> Result<Stored> {
        let catalog = self.context.catalog;
        let (plan, columns, oid, table) = match self.relation(name) {
            Some(Relation::View(oid)) => {
                let view = catalog.view(oid).ok_or_else(|| self.no_table(name))?;
                self.check_usable(oid)?;
                self.need_on(Object::View(oid), Privileges::SELECT | Privileges::BY_COLUMNS);
                let (plan, columns) = self.view_rows(view)?;
                (plan, columns, oid, None)
            }
            Some(Relation::Sequence(oid)) => {
                self.need_on(Object::Sequence(oid), Privileges::SELECT);
                let (plan, columns) = super::sequence::source(oid)?;
                return Ok(Stored { plan, columns, whole_row: Vec::new(), oid, table: None });
            }
            _ => {
                let table = self.table(name, Privileges::SELECT | Privileges::BY_COLUMNS)?;
                self.require_populated(table.id)?;
                let (plan, mut columns) = super::from::scan(&table, false);
                super::written_domain::add_materialized(self, table.id, &mut columns)?;
                (visible_rows(self, &table, plan)?, columns, table.id.0, Some(table))
            }
        };
        let whole_row = self.lookup.whole_row_columns(oid, &columns);
        Ok(Stored { plan, columns: self.recorded_columns(oid, columns), whole_row, oid, table })
    }

    pub(super) fn require_populated(&self, table: TableId) -> Result<()> {
        match self.context.catalog.materialized_view(table) {
            Some(view) if !view.is_populated && !self.lookup.only_describes => {
                let message = format!("materialized view \"{}\" has not been populated", view.name);
                Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                    .with_hint("Use the REFRESH MATERIALIZED VIEW command."))
            }
            _ => Ok(()),
        }
    }

    /// The rows of a view. The caller notes what it needs of the view itself.
    pub(super) fn view_rows(&mut self, view: &View) -> Result<(Logical, Vec<ScopeColumn>)> {
        let Query { plan, fields } = self.within_view(view, |binder, query| binder.query(query))?;
        let columns = view.columns.iter().zip(&fields).enumerate().map(|(position, (column, field))| {
            let origin = Some((view.oid, position as u16 + 1));
            ScopeColumn { domain: field.domain, ..plain(&column.name, position, field.data_type, origin) }
        });
        Ok((if view.security_barrier { plan.fenced() } else { plan }, columns.collect()))
    }

    /// Shows the query of a view to `bind`, with a binder that adds to this statement but sees none of its names.
    pub(super) fn within_view<T>(
        &mut self,
        view: &View,
        bind: impl FnOnce(&mut Binder<'_>, &ast::Query) -> Result<T>,
    ) -> Result<T> {
        if self.lookup.views.contains(&view.oid) {
            let message = format!("infinite recursion detected in rules for relation \"{}\"", view.name);
            return Err(Error::new(SqlState::INVALID_OBJECT_DEFINITION, message));
        }
        if self.lookup.views.len() >= VIEW_DEPTH_MAX {
            return Err(too_complex(format!("Views may be nested {VIEW_DEPTH_MAX} deep.")));
        }
        self.context.state.has_barrier_view.update(|has| has || view.security_barrier);
        // Views that each read another twice double the plan with every level.
        count_implied(self.context, view.query.text().len() / 4)?;
        let lookup = Lookup {
            owner: (!view.security_invoker).then(|| self.context.catalog.owner(Object::View(view.oid))),
            views: [&self.lookup.views[..], &[view.oid]].concat(),
            only_describes: self.lookup.only_describes,
            ..Lookup::replaying(&view.query)
        };
        parse::with_query(view.query.text(), |query, text| self.within_text(lookup, text, |inner| bind(inner, query)))
            .map_err(Error::without_position)
    }

    /// Runs `bind` with a binder for a stored text, which adds to this statement but sees none of its names.
    pub(super) fn within_text<T>(
        &mut self,
        lookup: Lookup,
        text: &parse::SourceText,
        bind: impl FnOnce(&mut Binder<'_>) -> T,
    ) -> T {
        let outer =
            (std::mem::replace(&mut self.lookup, lookup), std::mem::take(&mut self.around), self.with.take_visible());
        let (context, source, style) = (self.context, self.source, self.style);
        let state = std::mem::replace(self, Binder::new(context, source));
        let mut inner = Binder { context, source: text, style: None, ..state };
        let bound = bind(&mut inner);
        *self = Binder { context, source, style, ..inner };
        (self.lookup, self.around) = (outer.0, outer.1);
        self.with.set_visible(outer.2);
        bound
    }

    /// The columns of a relation as the text that is being bound knows them. Those of a stored text are the ones that the
    /// relation had then, under their old names.
    pub(super) fn recorded_columns(&self, oid: u32, columns: Vec<ScopeColumn>) -> Vec<ScopeColumn> {
        let id = |column: &ScopeColumn| column.origin.map(|(_, number)| ColumnId(number.saturating_sub(1)));
        self.lookup.record(|meanings| {
            if meanings.columns_of(oid).is_none() {
                meanings
                    .columns
                    .push((oid, columns.iter().filter_map(|it| Some((id(it)?, it.name.clone()))).collect()));
            }
        });
        let Some(recorded) = self.lookup.replayed().and_then(|meanings| meanings.columns_of(oid)) else {
            return columns;
        };
        let mut present = columns.into_iter().peekable();
        let column = |(wanted, name): &(ColumnId, String)| match present.next_if(|it| id(it) == Some(*wanted)) {
            Some(column) => ScopeColumn { name: name.clone(), ..column },
            // It was dropped, so the text does not read it. It keeps its place in a list of column aliases.
            None => {
                let expression = Expr::Literal { value: Value::Null, data_type: DataType::of(TypeKind::Text) };
                ScopeColumn { expression, ..plain(name, 0, DataType::of(TypeKind::Text), None) }
            }
        };
        recorded.iter().map(column).collect()
    }

    /// Records that the text that is being bound uses a relation.
    pub(super) fn need_on(&self, object: Object, privileges: Privileges) {
        let privileges = column_needs::follow_columns(self, object, privileges);
        self.context.state.need(match object {
            _ if self.lookup.replayed().is_some() => Need::ThroughView(self.lookup.owner, object, privileges),
            Object::Table(table) => Need::Table(table, privileges),
            _ => Need::Named(object, privileges),
        });
    }
}
