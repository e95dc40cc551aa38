//! Views as the targets of INSERT, UPDATE and DELETE.

use super::{
    BindContext, Binder,
    column_needs::{self, WrittenColumns},
    from::scan,
    policies::{Secured, secured},
    relation::Name,
    scope::{Clause, Namespace, Scope, ScopeColumn},
};
use crate::{
    base::sqlstate::SqlState,
    catalog::{
        CheckOption, Object, Privileges, Relation, StoredSql, Table, TableKind, TriggerEvent, TriggerTiming, View,
    },
    error::{Error, Result},
    sql::{
        expr::Expr,
        names,
        parse::SourceText,
        plan::{expressions, logical::Logical},
    },
};
use sqlparser::ast;
use std::sync::Arc;

/// How a statement changes the rows of a view.
pub(super) enum ViewTarget {
    /// By changing those of a table. All expressions are over its [`scan`].
    Table {
        table: Arc<Table>,
        /// Those of the view. One can be written if it is a plain column.
        columns: Vec<ScopeColumn>,
        defaults: Vec<Option<StoredSql>>,
        /// What the rows of the view meet, the innermost first.
        conditions: Vec<ViewCondition>,
        secured: Option<Secured>,
        by_columns: Vec<WrittenColumns>,
    },
    /// By INSTEAD OF triggers.
    Triggers { view: Arc<View>, plan: Logical, columns: Vec<ScopeColumn> },
}

/// The WHERE clause of a view.
pub(super) struct ViewCondition {
    pub view: String,
    pub expression: Expr,
    /// New rows must meet it.
    pub is_checked: bool,
    /// A security barrier lies above it, so nothing further out may see the rows that it rejects.
    pub is_barrier: bool,
}

/// A view, or the table at the bottom, in terms of that table.
struct Level {
    table: Arc<Table>,
    columns: Vec<ScopeColumn>,
    defaults: Vec<Option<StoredSql>>,
    conditions: Vec<ViewCondition>,
    secured: Option<Secured>,
    by_columns: Vec<WrittenColumns>,
}

/// The parts of a query that can be updated.
struct Simple<'t> {
    items: &'t [ast::SelectItem],
    relation: &'t ast::ObjectName,
    alias: Option<&'t ast::TableAlias>,
    selection: Option<&'t ast::Expr>,
}

const NOT_ONE_TABLE: &str = "Views that do not select from a single table or view are not automatically updatable.";

/// For each column of a view whether it can be written; 55000 with the reason as its detail if the view cannot.
pub fn updatable_columns(view: &View, context: &BindContext<'_>) -> Result<Vec<bool>> {
    let source = SourceText::new("");
    let mut binder = Binder::new(context, &source);
    binder.lookup.only_describes = true;
    let level = context.state.unevaluated(|| binder.level(view, Privileges::UPDATE))?;
    Ok(level.columns.iter().map(|column| matches!(column.expression, Expr::Column { .. })).collect())
}

impl Binder<'_> {
    /// `None` if the name is not that of a view.
    pub(super) fn view_target(&mut self, name: &Name, privileges: Privileges) -> Result<Option<ViewTarget>> {
        let catalog = self.context.catalog;
        let view = match self.relation(name) {
            Some(Relation::View(oid)) => catalog.view(oid).cloned().ok_or_else(|| self.no_table(name))?,
            Some(Relation::Sequence(_)) => {
                return Err(Error::new(
                    SqlState::WRONG_OBJECT_TYPE,
                    format!("cannot change sequence \"{}\"", name.name),
                ));
            }
            _ => return Ok(None),
        };
        self.need_on(Object::View(view.oid), privileges | Privileges::BY_COLUMNS);
        if has_instead_trigger(&view, privileges) {
            let (plan, columns) = self.view_rows(&view)?;
            let columns = self.recorded_columns(view.oid, columns);
            return Ok(Some(ViewTarget::Triggers { view, plan, columns }));
        }
        let Level { table, columns, defaults, conditions, secured, mut by_columns } = self.level(&view, privileges)?;
        by_columns.extend(column_needs::written_columns(self, view.oid, || &columns));
        if privileges != Privileges::DELETE && !columns.iter().any(|it| matches!(it.expression, Expr::Column { .. })) {
            let reason = "Views that have no updatable columns are not automatically updatable.";
            return Err(not_updatable(&view, privileges, reason));
        }
        let columns = self.recorded_columns(view.oid, columns);
        Ok(Some(ViewTarget::Table { table, columns, defaults, conditions, secured, by_columns }))
    }

    /// Notes further privileges that the statement needs on its target view. If it `writes_through` the view, each view's owner
    /// needs them on what lies below.
    pub(super) fn need_on_view(&mut self, name: &Name, privileges: Privileges, writes_through: bool) -> Result<()> {
        let catalog = self.context.catalog;
        let Some(Relation::View(oid)) = self.relation(name) else { return Ok(()) };
        self.need_on(Object::View(oid), privileges);
        let mut view = catalog.view(oid).filter(|_| writes_through);
        // The statement was bound through these views, so they form no cycle.
        while let Some(upper) = view {
            let below = self.within_view(upper, |binder, query| {
                let Ok(simple) = simple(query) else { return Ok(None) };
                let below = binder.relation(&binder.name(simple.relation)?).and_then(|it| catalog.relation_oid(it));
                below.and_then(|oid| catalog.object(oid)).into_iter().for_each(|it| binder.need_on(it, privileges));
                Ok(below)
            })?;
            view = below.and_then(|oid| catalog.view(oid));
        }
        Ok(())
    }

    fn level(&mut self, view: &View, privileges: Privileges) -> Result<Level> {
        let refused = |reason: &str| not_updatable(view, privileges, reason);
        self.within_view(view, |binder, query| {
            let simple = simple(query).map_err(refused)?;
            let name = binder.name(simple.relation)?;
            let (oid, mut level) = binder.level_below(&name, privileges)?.ok_or_else(|| refused(NOT_ONE_TABLE))?;
            let mut columns = binder.recorded_columns(oid, level.columns.clone());
            for (column, alias) in columns.iter_mut().zip(simple.alias.iter().flat_map(|alias| &alias.columns)) {
                column.name = names::fold(&alias.name);
            }
            let namespace = match simple.alias {
                Some(alias) => Namespace::of_table(&names::fold(&alias.name), None, columns),
                None => Namespace::of_table(&name.name, name.schema.as_deref(), columns),
            };
            let namespace = namespace.with_oid(oid);
            if let Some(tree) = simple.selection {
                let expression =
                    binder.condition(tree, "WHERE", Scope { namespace: &namespace, clause: Clause::Where })?;
                let is_checked = view.check_option.is_some();
                level.conditions.push(ViewCondition {
                    view: view.name.clone(),
                    expression,
                    is_checked,
                    is_barrier: false,
                });
            }
            level
                .conditions
                .iter_mut()
                .for_each(|it| it.is_checked |= view.check_option == Some(CheckOption::Cascaded));
            level.conditions.last_mut().into_iter().for_each(|it| it.is_barrier |= view.security_barrier);
            // The query was valid when it was stored. RETURNING takes all that a select list takes, except for these.
            let computes =
                "Views that return aggregate, window or set-returning functions are not automatically updatable.";
            let outputs = binder.outputs(simple.items, &namespace, Clause::Returning).map_err(|error| {
                if error.state().as_str().starts_with("42") || error.state() == SqlState::FEATURE_NOT_SUPPORTED {
                    refused(computes)
                } else {
                    error
                }
            })?;
            let (mut columns, mut defaults) = (Vec::new(), Vec::new());
            for ((number, column), output) in (1..).zip(&view.columns).zip(outputs) {
                let expression = binder.settle(output.expression, output.span)?;
                if expressions::any(
                    &expression,
                    &|it| matches!(it, Expr::Call { function, .. } if function.returns_set()),
                ) {
                    return Err(refused(computes));
                }
                let mut below = level.columns.iter().zip(&level.defaults);
                let inherited = below.find(|(it, _)| it.expression.is_same(&expression)).and_then(|(_, it)| it.clone());
                defaults.push(column.default.clone().or(inherited));
                let origin = Some((view.oid, number));
                columns.push(ScopeColumn { name: column.name.clone(), expression, origin, domain: None });
            }
            Ok(Level { columns, defaults, ..level })
        })
    }

    /// What a view selects from, with its OID; `None` if that cannot be changed.
    fn level_below(&mut self, name: &Name, privileges: Privileges) -> Result<Option<(u32, Level)>> {
        let catalog = self.context.catalog;
        match self.relation(name) {
            Some(Relation::View(oid)) => {
                let view = catalog.view(oid).ok_or_else(|| self.no_table(name))?;
                if has_instead_trigger(view, privileges) {
                    return Err(Error::unsupported("changing a view on a view with INSTEAD OF triggers")
                        .with_hint(format!("Change \"{}\" itself, or give the outer view a trigger too.", view.name)));
                }
                self.need_on(Object::View(oid), privileges | Privileges::BY_COLUMNS);
                let mut level = self.level(view, privileges)?;
                level.by_columns.extend(column_needs::written_columns(self, oid, || &level.columns));
                Ok(Some((oid, level)))
            }
            Some(Relation::Table(_)) => {
                let table = self.table(name, privileges | Privileges::BY_COLUMNS)?;
                let (columns, secured) = (scan(&table, false).1, secured(self, &table)?);
                let by_columns = Vec::from_iter(column_needs::written_columns(self, table.id.0, || &columns));
                let level = Level {
                    defaults: vec![None; columns.len()],
                    columns,
                    table,
                    conditions: Vec::new(),
                    secured,
                    by_columns,
                };
                Ok((level.table.kind != TableKind::MaterializedView).then_some((level.table.id.0, level)))
            }
            _ => Ok(None),
        }
    }
}

fn has_instead_trigger(view: &View, privileges: Privileges) -> bool {
    let event = match privileges {
        Privileges::INSERT => TriggerEvent::Insert,
        Privileges::DELETE => TriggerEvent::Delete,
        _ => TriggerEvent::Update,
    };
    view.triggers.iter().any(|it| it.timing == TriggerTiming::InsteadOf && it.events.contains(&event))
}

/// The parts of a query, or why it cannot be updated.
fn simple(query: &ast::Query) -> std::result::Result<Simple<'_>, &'static str> {
    if query.with.is_some() {
        return Err("Views containing WITH are not automatically updatable.");
    }
    if query.limit_clause.is_some() || query.fetch.is_some() {
        return Err("Views containing LIMIT or OFFSET are not automatically updatable.");
    }
    let select = match &*query.body {
        ast::SetExpr::Select(select) => select,
        ast::SetExpr::Query(inner) => return simple(inner),
        ast::SetExpr::SetOperation { left: _, op: _, set_quantifier: _, right: _ } => {
            return Err("Views containing UNION, INTERSECT, or EXCEPT are not automatically updatable.");
        }
        _ => return Err(NOT_ONE_TABLE),
    };
    if matches!(select.distinct, Some(ast::Distinct::Distinct | ast::Distinct::On(_))) {
        return Err("Views containing DISTINCT are not automatically updatable.");
    }
    if !matches!(&select.group_by, ast::GroupByExpr::Expressions(keys, _) if keys.is_empty()) {
        return Err("Views containing GROUP BY are not automatically updatable.");
    }
    if select.having.is_some() {
        return Err("Views containing HAVING are not automatically updatable.");
    }
    let [ast::TableWithJoins { relation, joins }] = select.from.as_slice() else { return Err(NOT_ONE_TABLE) };
    // The binder has refused the other fields when the view was created.
    #[rustfmt::skip]
    let ast::TableFactor::Table {
        name, alias, args: None, sample: None, with_hints: _, version: _, with_ordinality: _, partitions: _, json_path: _,
        index_directives: _, inheritance: _,
    } = relation else { return Err(NOT_ONE_TABLE) };
    let simple = Simple {
        items: &select.projection,
        relation: name,
        alias: alias.as_ref(),
        selection: select.selection.as_ref(),
    };
    if joins.is_empty() { Ok(simple) } else { Err(NOT_ONE_TABLE) }
}

fn not_updatable(view: &View, privileges: Privileges, reason: &str) -> Error {
    let (action, command) = match privileges {
        Privileges::INSERT => ("insert into", "INSERT"),
        Privileges::DELETE => ("delete from", "DELETE"),
        _ => ("update", "UPDATE"),
    };
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, format!("cannot {action} view \"{}\"", view.name))
        .with_detail(reason)
        .with_hint(format!("Give the view an INSTEAD OF {command} trigger, or change its tables."))
}
