//! The SQL that is stored with a routine: the defaults of its parameters, and a body in the form of the SQL standard.

use super::{
    BindContext, Binder,
    dispatch::bind_tree,
    lookup::Lookup,
    scope::{Clause, Namespace, Scope},
    stored::require_schemas,
    trace::Trace,
};
use crate::{
    base::{sqlstate::SqlState, types::DataType},
    catalog::{Meanings, StoredSql},
    error::{Error, Result},
    sql::{
        expr::Expr,
        parse::{self, Parsed, SourceText, Tree},
        syntax::variables::Resolution,
    },
};
use sqlparser::{ast, tokenizer::Span};

/// Checks the default of a parameter, and records what its names mean.
pub fn store_default(text: &str, to: DataType, context: &BindContext<'_>) -> Result<StoredSql> {
    let (_, meanings) = context.state.unevaluated(|| default(text, to, Lookup::recording(), context))?;
    Ok(StoredSql::new(text, meanings))
}

/// The default of a parameter, in its type. A polymorphic one keeps the type of its expression.
pub(super) fn bind_default(stored: &StoredSql, to: DataType, context: &BindContext<'_>) -> Result<Expr> {
    // Older releases have stored the text alone.
    let lookup = if stored.is_plain() { Lookup::of(&Resolution::Trusted) } else { Lookup::replaying(stored) };
    default(stored.text(), to, lookup, context).map(|(value, _)| value)
}

fn default(text: &str, to: DataType, lookup: Lookup, context: &BindContext<'_>) -> Result<(Expr, Meanings)> {
    let bind = |tree: &ast::Expr, source: &SourceText| {
        let (mut binder, namespace) = (Binder::with_lookup(context, source, lookup), Namespace::default());
        let value = binder.expression(tree, Scope { namespace: &namespace, clause: Clause::Default })?;
        if !binder.subplans.is_empty() || !binder.parameters.is_empty() {
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, "cannot use subquery in DEFAULT expression"));
        }
        let value = match to.kind.is_pseudo() {
            true => binder.settle(value, Span::empty())?,
            false => binder.assign(value, "DEFAULT", to, Span::empty())?,
        };
        Ok((value, binder.lookup.take_meanings()))
    };
    context.state.nested(|| parse::with_expression(text, bind)).map_err(Error::without_position)
}

/// What the names of a body mean. `None` if it has `ctid`, or a statement other than a query or a change of rows.
pub fn record_body(
    statements: &[Parsed],
    types: &[Option<DataType>],
    context: &BindContext<'_>,
) -> Result<Option<Meanings>> {
    use ast::Statement::{Delete, Insert, Merge, Query, Update};
    let mut lookup = Lookup::recording();
    for parsed in statements {
        let Tree::Sql(statement) = parsed.tree() else { return Ok(None) };
        if parsed.source.names_row_identity()
            || !matches!(**statement, Query(_) | Insert(_) | Update(_) | Delete(_) | Merge(_))
        {
            return Ok(None);
        }
        lookup = look_up(parsed, types, lookup, context)?;
    }
    let meanings = lookup.take_meanings();
    require_schemas(&meanings, context).map(|()| Some(meanings))
}

/// Binds a statement of a stored body for the deparser.
pub(in crate::sql) fn trace_statement(
    body: &StoredSql,
    parsed: &Parsed,
    types: &[Option<DataType>],
    context: &BindContext<'_>,
) -> Result<Trace> {
    Ok(look_up(parsed, types, Lookup::tracing(body), context)?.trace.unwrap_or_default().into_inner())
}

fn look_up(parsed: &Parsed, types: &[Option<DataType>], lookup: Lookup, context: &BindContext<'_>) -> Result<Lookup> {
    let mut binder = Binder::with_lookup(context, &parsed.source, lookup);
    binder.parameters = types.to_vec();
    let bind = || parsed.with_stack(|| bind_tree(&mut binder, parsed.tree()).map(drop));
    context.state.unevaluated(|| context.state.nested(bind))?;
    Ok(binder.lookup)
}
