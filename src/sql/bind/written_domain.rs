//! The domain of an expression. Bound expressions have only the base type, so it is found from the syntax.

use super::{
    Binder,
    compare::unnested,
    output_name,
    scope::{Scope, ScopeColumn},
    stored::describe_stored,
};
use crate::{
    base::{
        fiber,
        ids::TableId,
        types::{TypeCatalog, user_array_oid, user_element_oid},
    },
    error::Result,
    sql::{expr::Expr, names},
};
use sqlparser::{ast, tokenizer::Span};

/// The domain, or array of a domain, that PostgreSQL gives an expression which has been bound.
pub(super) fn of_tree(binder: &Binder<'_>, tree: &ast::Expr, scope: Scope<'_>) -> Option<u32> {
    let of_part = |part: &ast::Expr| fiber::recurse(|| of_tree(binder, part, scope));
    match unnested(tree) {
        ast::Expr::Cast { kind: _, expr: _, data_type, format: _ } => binder.cast_type(data_type).ok()?.domain,
        ast::Expr::Collate { expr, collation: _ } => of_part(expr),
        ast::Expr::Array(array) => common(array.elem.iter().map(of_part)).map(user_array_oid),
        ast::Expr::Identifier(name) => of_column(binder, std::slice::from_ref(name), scope),
        ast::Expr::CompoundIdentifier(parts) => of_column(binder, parts, scope),
        ast::Expr::Case { case_token: _, end_token: _, operand: _, conditions, else_result } => {
            common(conditions.iter().map(|it| &it.result).chain([else_result.as_deref()?]).map(of_part))
        }
        ast::Expr::Subquery(query) => {
            binder.context.state.subquery_domains.borrow().as_ref()?.get(&address(query)).copied().flatten()
        }
        ast::Expr::CompoundFieldAccess { root, access_chain } => {
            let of_path = |path: &[ast::AccessExpr]| match (&**root, path) {
                (root, []) => of_part(root),
                (ast::Expr::Identifier(table), [ast::AccessExpr::Dot(ast::Expr::Identifier(name))]) => {
                    of_column(binder, &[table.clone(), name.clone()], scope)
                }
                (row, [ast::AccessExpr::Dot(ast::Expr::Identifier(name))]) => {
                    of_whole_row(binder, row, &names::fold(name), scope)
                }
                _ => None,
            };
            match &access_chain[..] {
                [path @ .., ast::AccessExpr::Subscript(ast::Subscript::Index { index: _ })] => element(of_path(path)),
                path => of_path(path),
            }
        }
        ast::Expr::Function(call) => of_call(binder, &output_name::of(tree), call, scope),
        _ => None,
    }
}

/// The same for a call of the function `name`.
pub(super) fn of_call(binder: &Binder<'_>, name: &str, call: &ast::Function, scope: Scope<'_>) -> Option<u32> {
    let trees = binder.call_parts(call).ok()?.trees();
    let mut arguments = trees.iter().map(|it| fiber::recurse(|| of_tree(binder, it, scope)));
    match name {
        "coalesce" | "greatest" | "least" => common(arguments),
        "any_value" | "first_value" | "lag" | "last_value" | "lead" | "nth_value" => arguments.next()?,
        "array_agg" => arguments.next()?.map(user_array_oid),
        "unnest" => element(arguments.next()?),
        _ => of_routine(binder, &call.name),
    }
}

/// The same for the field `name` of `(table).*`.
pub(super) fn of_expanded(binder: &Binder<'_>, tree: &ast::Expr, name: &str, scope: Scope<'_>) -> Option<u32> {
    let ast::Expr::CompoundFieldAccess { root, access_chain } = unnested(tree) else { return None };
    (access_chain.len() == 1 && is_wanted(binder)).then(|| of_whole_row(binder, root, name, scope))?
}

/// The same for `(table).name`, which is bound as the column itself and not as a field.
fn of_whole_row(binder: &Binder<'_>, row: &ast::Expr, name: &str, scope: Scope<'_>) -> Option<u32> {
    let mut path = match unnested(row) {
        ast::Expr::Identifier(table) if find_column(binder, &[names::fold(table)], scope).is_none() => {
            vec![names::fold(table)]
        }
        ast::Expr::QualifiedWildcard(table, _) => {
            table.0.iter().filter_map(|part| part.as_ident()).map(names::fold).collect()
        }
        _ => return None,
    };
    path.push(name.to_owned());
    find_column(binder, &path, scope)?.domain
}

/// The same for the value of a row's field.
pub(super) fn of_field(binder: &Binder<'_>, value: &Expr) -> Option<u32> {
    let Expr::Call { function, arguments, .. } = value else { return None };
    let [row, Expr::Literal { value: position, .. }] = &arguments[..] else { return None };
    function.entry().filter(|entry| entry.signature.name == "row_field")?;
    binder.context.catalog.row_fields(row.data_type())?.get(usize::try_from(position.as_integer()?).ok()?)?.domain
}

/// The domain that all routines of a name return.
fn of_routine(binder: &Binder<'_>, name: &ast::ObjectName) -> Option<u32> {
    let mut parts = name.0.iter().rev().filter_map(|part| part.as_ident()).map(names::fold);
    let (name, schema) = (parts.next()?, parts.next());
    common(binder.lookup_routines(schema.as_deref(), &name).into_iter().map(|routine| routine.result.domain))
}

/// Gives the columns of a materialized view their domains, if the statement asks for domains. Its table has only the base types.
pub(super) fn add_materialized(binder: &Binder<'_>, table: TableId, columns: &mut [ScopeColumn]) -> Result<()> {
    if is_wanted(binder)
        && let Some(view) = binder.context.catalog.materialized_view(table)
    {
        for (column, field) in columns.iter_mut().zip(describe_stored(&view.query, binder.context)?) {
            column.domain = field.domain;
        }
    }
    Ok(())
}

/// Notes the domain of a subquery's value, if the statement asks for domains.
pub(super) fn note_subquery(binder: &Binder<'_>, query: &ast::Query, domain: Option<u32>) {
    if let Some(domains) = binder.context.state.subquery_domains.borrow_mut().as_mut() {
        domains.insert(address(query), domain);
    }
}

/// Whether the fields of queries must have the domains of their expressions, and not only those of plain columns.
pub(super) fn is_wanted(binder: &Binder<'_>) -> bool {
    binder.context.state.subquery_domains.borrow().is_some()
}

fn address(query: &ast::Query) -> usize {
    std::ptr::from_ref(query).addr()
}

fn find_column(binder: &Binder<'_>, names: &[String], scope: Scope<'_>) -> Option<ScopeColumn> {
    let mut namespaces = [scope.namespace].into_iter().chain(binder.namespaces_around().rev());
    namespaces.find_map(|namespace| binder.search_column(names, Scope { namespace, ..scope }, Span::empty()).ok())
}

fn of_column(binder: &Binder<'_>, parts: &[ast::Ident], scope: Scope<'_>) -> Option<u32> {
    let column = find_column(binder, &Vec::from_iter(parts.iter().map(names::fold)), scope)?;
    let of_origin = |(oid, number): (u32, u16)| {
        binder.context.catalog.composite_fields(oid)?.get(usize::from(number).checked_sub(1)?)?.domain
    };
    // Where domains are wanted every column has its own, and one that USING merged may have lost that of its origin.
    column.domain.or_else(|| of_origin(column.origin.filter(|_| !is_wanted(binder))?))
}

fn element(array: Option<u32>) -> Option<u32> {
    array.filter(|oid| *oid != user_element_oid(*oid)).map(user_element_oid)
}

fn common(mut domains: impl Iterator<Item = Option<u32>>) -> Option<u32> {
    let first = domains.next()??;
    domains.all(|other| other == Some(first)).then_some(first)
}
