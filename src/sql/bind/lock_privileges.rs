//! The privileges of a locking clause. It needs UPDATE on each relation that it names, and the owner of a view on those behind it.

use super::{
    Binder,
    clauses::{Factor, factor_clauses},
};
use crate::{
    base::{fiber, ids::TableId},
    catalog::{Object, Privileges, Relation},
    error::Result,
    sql::names,
};
use sqlparser::ast;

/// Records the privileges for the items of FROM whose names `is_locked` picks. Gives the tables that they stand for.
pub(super) fn need_to_lock(
    binder: &mut Binder<'_>,
    from: &[ast::TableWithJoins],
    is_locked: &dyn Fn(&str) -> bool,
) -> Result<Vec<TableId>> {
    let mut walk = LockedItems::default();
    walk.items(binder, from, is_locked).map(|()| walk.tables)
}

#[derive(Default)]
struct LockedItems {
    tables: Vec<TableId>,
    /// The WITH queries of the enclosing subqueries, which hide relations.
    with_names: Vec<String>,
}

impl LockedItems {
    fn items(
        &mut self,
        binder: &mut Binder<'_>,
        from: &[ast::TableWithJoins],
        is_locked: &dyn Fn(&str) -> bool,
    ) -> Result<()> {
        for item in from {
            for factor in std::iter::once(&item.relation).chain(item.joins.iter().map(|join| &join.relation)) {
                fiber::recurse(|| self.factor(binder, factor, is_locked))?;
            }
        }
        Ok(())
    }

    fn factor(
        &mut self,
        binder: &mut Binder<'_>,
        tree: &ast::TableFactor,
        is_locked: &dyn Fn(&str) -> bool,
    ) -> Result<()> {
        let (factor, alias) = factor_clauses(binder.source, tree)?;
        let is_locked: &dyn Fn(&str) -> bool = match alias {
            Some(alias) if is_locked(&names::fold(alias.name)) => &|_| true,
            Some(_) => return Ok(()),
            None => is_locked,
        };
        let name = match factor {
            Factor::Table(name, _) => binder.name(name)?,
            Factor::Join(joins) => return self.items(binder, std::slice::from_ref(joins), is_locked),
            Factor::Subquery { query, is_lateral: _ } => return self.query(binder, query),
            Factor::Functions(_) | Factor::Past(..) => return Ok(()),
        };
        let is_with_query = self.with_names.contains(&name.name) || binder.with.find(&name.name).is_some();
        if !is_locked(&name.name) || name.schema.is_none() && is_with_query {
            return Ok(());
        }
        let catalog = binder.context.catalog;
        match binder.relation(&name) {
            Some(Relation::Table(id)) => {
                binder.need_on(Object::Table(id), Privileges::UPDATE | Privileges::BY_COLUMNS);
                self.tables.push(id);
            }
            Some(Relation::View(oid)) if let Some(view) = catalog.view(oid) => {
                binder.need_on(Object::View(oid), Privileges::UPDATE | Privileges::BY_COLUMNS);
                let mut behind = LockedItems::default();
                binder.within_view(view, |binder, query| behind.query(binder, query))?;
                self.tables.extend(behind.tables);
            }
            _ => {}
        }
        Ok(())
    }

    fn query(&mut self, binder: &mut Binder<'_>, query: &ast::Query) -> Result<()> {
        let visible = self.with_names.len();
        self.with_names
            .extend(query.with.iter().flat_map(|with| &with.cte_tables).map(|cte| names::fold(&cte.alias.name)));
        match &*query.body {
            ast::SetExpr::Select(select) => self.items(binder, &select.from, &|_| true)?,
            ast::SetExpr::Query(inner) => fiber::recurse(|| self.query(binder, inner))?,
            _ => {}
        }
        self.with_names.truncate(visible);
        Ok(())
    }
}
