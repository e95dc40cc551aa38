//! The conditions of policies as stored SQL. Each knows its table as the first relation that it records, so it follows renames as
//! the query of a view does.

use super::{
    BindContext, Binder,
    from::scan,
    lookup::Lookup,
    scope::{Clause, Namespace, Scope},
    size::{count_implied, too_complex},
    stored::{complete, contains, require_schemas},
    trace::Trace,
};
use crate::{
    base::{ids::RoleId, sqlstate::SqlState},
    catalog::{StoredSql, Table},
    error::{Error, Result},
    sql::{
        expr::Expr,
        parse::{self, SourceText, Visited},
    },
};
use sqlparser::ast;
use std::sync::Arc;

/// How deeply policies and views may refer to each other.
const DEPTH_MAX: usize = 100;

/// Checks a condition, and records what its names mean.
pub fn store_condition(text: &str, table: &Arc<Table>, context: &BindContext<'_>) -> Result<StoredSql> {
    let stored = parse::with_expression(text, |tree, source| {
        let mut binder = Binder::with_lookup(context, source, Lookup::recording());
        let schema = context.catalog.schema(table.schema).map(|schema| schema.name.as_str());
        binder.lookup.record_name(|it| &mut it.relations, schema, &table.name, table.id.0);
        let row = (schema, table.name.as_str());
        context.state.unevaluated(|| context.state.nested(|| over_row(&mut binder, tree, table, row)))?;
        binder.refuse_parameters()?;
        let meanings = binder.lookup.take_meanings();
        require_schemas(&meanings, context)?;
        Ok(complete(text, meanings))
    });
    stored.map_err(Error::without_position)
}

/// Binds the tree of a stored condition for the deparser.
pub(in crate::sql) fn trace_condition(
    stored: &StoredSql,
    tree: &ast::Expr,
    source: &SourceText,
    table: &Arc<Table>,
    context: &BindContext<'_>,
) -> Result<(Trace, Expr)> {
    let mut binder = Binder { lookup: Lookup::tracing(stored), ..Binder::new(context, source) };
    let bound = over_row(&mut binder, tree, table, recorded_name(stored)?)?;
    Ok((binder.lookup.trace.take().unwrap_or_default().into_inner(), bound))
}

/// Binds a stored condition as a part of a statement, over the [`scan`] of its table. Its subqueries have the privileges of
/// `owner`, or else of the user.
pub(super) fn bind_condition(
    binder: &mut Binder<'_>,
    stored: &StoredSql,
    table: &Arc<Table>,
    owner: Option<RoleId>,
) -> Result<Expr> {
    let is_within_itself = binder.lookup.views.contains(&table.id.0);
    if binder.lookup.views.len() >= DEPTH_MAX {
        return Err(too_complex(format!("Policies and views may be nested {DEPTH_MAX} deep.")));
    }
    count_implied(binder.context, stored.text().len() / 4)?;
    let lookup =
        Lookup { owner, views: [&binder.lookup.views[..], &[table.id.0]].concat(), ..Lookup::replaying(stored) };
    // The state of the SELECT around it.
    let outer = (std::mem::take(&mut binder.select), binder.aggregates.take(), std::mem::take(&mut binder.read));
    let bound = parse::with_expression(stored.text(), |tree, source| {
        if is_within_itself && contains(tree, |node| matches!(node, Visited::Query)) {
            let message = format!("infinite recursion detected in policy for relation \"{}\"", table.name);
            return Err(Error::new(SqlState::INVALID_OBJECT_DEFINITION, message)
                .with_hint("Read the table in a SECURITY DEFINER function."));
        }
        binder.within_text(lookup, source, |inner| over_row(inner, tree, table, recorded_name(stored)?))
    });
    (binder.select, binder.aggregates, binder.read) = outer;
    bound.map_err(Error::without_position)
}

/// The schema and the name that the table had.
fn recorded_name(stored: &StoredSql) -> Result<(Option<&str>, &str)> {
    let own =
        stored.meanings().relations.first().ok_or_else(|| Error::corrupt("a policy does not record its table"))?;
    Ok((own.schema.as_deref(), &own.name))
}

fn over_row(
    binder: &mut Binder<'_>,
    tree: &ast::Expr,
    table: &Arc<Table>,
    (schema, name): (Option<&str>, &str),
) -> Result<Expr> {
    let (oid, (_, columns)) = (table.id.0, scan(table, false));
    let whole_row = binder.lookup.whole_row_columns(oid, &columns);
    let namespace = Namespace::of_table(name, schema, binder.recorded_columns(oid, columns));
    let namespace = namespace.with_oid(oid).with_unlisted(whole_row);
    binder.condition(tree, "POLICY", Scope { namespace: &namespace, clause: Clause::Where })
}
