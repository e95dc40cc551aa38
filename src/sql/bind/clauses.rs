//! The clauses of queries, taken out of the parser's nodes. Every field that binding does not honour is refused here.
//!
//! The parser knows the dialects of many databases. What PostgreSQL has no syntax for is a syntax error; what it has and
//! distdb lacks is refused by name.

use super::{
    function_source::{Functions, calls, each_array},
    position::Start,
    refusal::other_dialect,
};
use crate::{
    base::sqlstate::SqlState,
    error::{Error, Result},
    sql::parse::{SourceText, markers},
};
use sqlparser::{
    ast::{self, Spanned},
    tokenizer::Span,
};

/// The clauses of a query.
pub(super) struct QueryClauses<'t> {
    pub with: Option<&'t ast::With>,
    pub body: &'t ast::SetExpr,
    pub tail: Tail<'t>,
}

/// ORDER BY, LIMIT, OFFSET and FOR UPDATE. They belong to the query, but may name what its SELECT reads.
#[derive(Clone, Copy, Default)]
pub(super) struct Tail<'t> {
    pub order_by: &'t [ast::OrderByExpr],
    pub limit: Option<RowLimit<'t>>,
    pub offset: Option<&'t ast::Expr>,
    /// FETCH … WITH TIES.
    pub with_ties: bool,
    pub locks: &'t [ast::LockClause],
}

impl Tail<'_> {
    pub fn is_empty(&self) -> bool {
        self.order_by.is_empty() && self.limit.is_none() && self.offset.is_none() && self.locks.is_empty()
    }
}

/// LIMIT or FETCH FIRST.
#[derive(Clone, Copy)]
pub(super) enum RowLimit<'t> {
    Count(&'t ast::Expr),
    /// `FETCH FIRST ROW ONLY`.
    One,
}

/// The clauses of a SELECT.
pub(super) struct SelectClauses<'t> {
    pub is_distinct: bool,
    pub distinct_on: &'t [ast::Expr],
    pub items: &'t [ast::SelectItem],
    pub from: &'t [ast::TableWithJoins],
    pub selection: Option<&'t ast::Expr>,
    pub group_by: &'t ast::GroupByExpr,
    /// There is a GROUP BY, even if it is `GROUP BY ()`.
    pub is_grouped: bool,
    pub having: Option<&'t ast::Expr>,
    pub windows: &'t [ast::NamedWindowDefinition],
}

/// An item of FROM.
pub(super) enum Factor<'t> {
    Table(&'t ast::ObjectName, Option<&'t ast::TableSampleKind>),
    /// A table with AS OF SYSTEM TIME.
    Past(&'t ast::ObjectName, markers::SystemTime<'t>),
    Functions(Functions<'t>),
    Subquery {
        query: &'t ast::Query,
        is_lateral: bool,
    },
    Join(&'t ast::TableWithJoins),
}

/// The name that an item of FROM or a WITH query is given, with names for its first columns.
pub(super) struct Alias<'t> {
    pub name: &'t ast::Ident,
    pub columns: Vec<&'t ast::Ident>,
}

pub(super) fn query_clauses<'t>(source: &SourceText, query: &'t ast::Query) -> Result<QueryClauses<'t>> {
    let ast::Query {
        with,
        body,
        order_by,
        limit_clause,
        fetch,
        locks,
        for_clause,
        settings,
        format_clause,
        pipe_operators,
    } = query;
    if settings.is_some() || format_clause.is_some() || for_clause.is_some() || !pipe_operators.is_empty() {
        return Err(other_dialect(source, "this query", query.span()));
    }
    let order_by = match order_by {
        None => &[][..],
        Some(ast::OrderBy { kind: ast::OrderByKind::Expressions(keys), interpolate: None }) => &keys[..],
        Some(other) => return Err(other_dialect(source, "this ORDER BY", other.span())),
    };
    let (limit, offset) = row_limits(source, limit_clause.as_ref(), fetch.as_ref(), query)?;
    let with_ties = fetch.as_ref().is_some_and(|fetch| fetch.with_ties);
    if with_ties && order_by.is_empty() {
        return Err(source.error(
            SqlState::SYNTAX_ERROR,
            "WITH TIES cannot be specified without ORDER BY clause",
            Span::empty(),
        ));
    }
    Ok(QueryClauses { with: with.as_ref(), body, tail: Tail { order_by, limit, offset, with_ties, locks } })
}

fn row_limits<'t>(
    source: &SourceText,
    clause: Option<&'t ast::LimitClause>,
    fetch: Option<&'t ast::Fetch>,
    query: &ast::Query,
) -> Result<(Option<RowLimit<'t>>, Option<&'t ast::Expr>)> {
    let (limit, offset) = match clause {
        None => (None, None),
        Some(ast::LimitClause::LimitOffset { limit, offset, limit_by }) => {
            if let Some(first) = limit_by.first() {
                return Err(other_dialect(source, "LIMIT … BY", first.span()));
            }
            (limit.as_ref(), offset.as_ref().map(|ast::Offset { value, rows: _ }| value))
        }
        Some(ast::LimitClause::OffsetCommaLimit { offset: _, limit }) => {
            return Err(source
                .error(SqlState::SYNTAX_ERROR, "LIMIT #,# syntax is not supported", limit.span())
                .with_hint("Use separate LIMIT and OFFSET clauses."));
        }
    };
    let Some(ast::Fetch { with_ties: _, percent, quantity }) = fetch else {
        return Ok((limit.map(RowLimit::Count), offset));
    };
    if quantity.as_ref().is_some_and(markers::is_count_in_limit) {
        return Ok((limit.map(RowLimit::Count), offset));
    }
    if let Some(limit) = limit {
        return Err(source
            .error(SqlState::SYNTAX_ERROR, "multiple LIMIT clauses not allowed", limit.span())
            .with_hint("Use either LIMIT or FETCH FIRST."));
    }
    if *percent {
        return Err(other_dialect(source, "FETCH … PERCENT", query.span()));
    }
    Ok((Some(quantity.as_ref().map_or(RowLimit::One, RowLimit::Count)), offset))
}

pub(super) fn select_clauses<'t>(source: &SourceText, select: &'t ast::Select) -> Result<SelectClauses<'t>> {
    let ast::Select {
        select_token,
        // Comments, to PostgreSQL.
        optimizer_hints: _,
        distinct,
        select_modifiers,
        top,
        top_before_distinct: _,
        projection,
        exclude,
        into,
        from,
        lateral_views,
        prewhere,
        selection,
        connect_by,
        group_by,
        cluster_by,
        distribute_by,
        sort_by,
        having,
        named_window,
        qualify,
        window_before_qualify: _,
        value_table_mode,
        flavor,
    } = select;
    let span = select_token.0.span;
    let foreign = [
        (select_modifiers.is_some(), "this modifier of SELECT"),
        (top.is_some(), "SELECT TOP"),
        (exclude.is_some(), "SELECT … EXCLUDE"),
        (!lateral_views.is_empty(), "LATERAL VIEW"),
        (prewhere.is_some(), "PREWHERE"),
        (!connect_by.is_empty(), "CONNECT BY"),
        (!cluster_by.is_empty(), "CLUSTER BY"),
        (!distribute_by.is_empty(), "DISTRIBUTE BY"),
        (!sort_by.is_empty(), "SORT BY"),
        (qualify.is_some(), "QUALIFY"),
        (value_table_mode.is_some(), "SELECT AS"),
        (*flavor != ast::SelectFlavor::Standard, "FROM before SELECT"),
    ];
    if let Some((_, what)) = foreign.into_iter().find(|(is_present, _)| *is_present) {
        return Err(other_dialect(source, what, span));
    }
    if into.is_some() {
        return Err(source.error(SqlState::SYNTAX_ERROR, "SELECT ... INTO is not allowed here", span));
    }
    let distinct_on = match distinct {
        // With FROM, only DISTINCT ON gets here. PostgreSQL refuses that too, but released versions accept it.
        Some(ast::Distinct::Distinct | ast::Distinct::On(_)) if projection.is_empty() && from.is_empty() => {
            return Err(other_dialect(source, "DISTINCT without a select list", span));
        }
        Some(ast::Distinct::On(keys)) if keys.is_empty() => return Err(other_dialect(source, "DISTINCT ON ()", span)),
        Some(ast::Distinct::On(keys)) => &keys[..],
        _ => &[],
    };
    Ok(SelectClauses {
        is_distinct: matches!(distinct, Some(ast::Distinct::Distinct)),
        distinct_on,
        windows: named_window,
        items: projection,
        from,
        selection: selection.as_ref(),
        group_by,
        is_grouped: !matches!(group_by, ast::GroupByExpr::Expressions(trees, _) if trees.is_empty()),
        having: having.as_ref(),
    })
}

/// Refuses anything that follows `*`, and gives its place.
pub(super) fn plain_wildcard(source: &SourceText, options: &ast::WildcardAdditionalOptions) -> Result<Span> {
    match options {
        ast::WildcardAdditionalOptions {
            wildcard_token,
            opt_ilike: None,
            opt_exclude: None,
            opt_except: None,
            opt_replace: None,
            opt_rename: None,
            opt_alias: None,
        } => Ok(wildcard_token.0.span),
        _ => Err(other_dialect(source, "this option of *", options.span())),
    }
}

/// An item of FROM and its alias. That of functions is among their clauses, since it may define columns.
pub(super) fn factor_clauses<'t>(
    source: &SourceText,
    tree: &'t ast::TableFactor,
) -> Result<(Factor<'t>, Option<Alias<'t>>)> {
    let foreign = || other_dialect(source, "this item of FROM", tree.span());
    let functions = |calls: Option<_>, has_ordinality: bool, alias: &'t Option<ast::TableAlias>| {
        Ok((
            Factor::Functions(Functions { calls: calls.ok_or_else(foreign)?, has_ordinality, alias: alias.as_ref() }),
            None,
        ))
    };
    let (factor, alias) = match tree {
        ast::TableFactor::Table {
            name,
            alias,
            args,
            with_hints,
            version: None,
            with_ordinality,
            partitions,
            json_path: None,
            sample,
            index_directives,
            inheritance: None,
        } if partitions.is_empty() && index_directives.is_empty() => match args {
            _ if !with_hints.is_empty() => {
                let time = markers::system_time(with_hints).ok_or_else(foreign)?;
                if args.is_some() || *with_ordinality || sample.is_some() {
                    return Err(source.at(Error::unsupported("AS OF SYSTEM TIME on a function or a sample"), time.span));
                }
                (Factor::Past(name, time), alias)
            }
            None if !with_ordinality => (Factor::Table(name, sample.as_ref()), alias),
            Some(ast::TableFunctionArgs { args, settings: None }) if sample.is_none() => {
                return functions(calls(name, args), *with_ordinality, alias);
            }
            _ => return Err(foreign()),
        },
        ast::TableFactor::Derived { lateral, subquery, alias, sample: None } => {
            (Factor::Subquery { query: subquery, is_lateral: *lateral }, alias)
        }
        // LATERAL is a noise word before a function.
        ast::TableFactor::Function { lateral: _, name, args, with_ordinality, alias } => {
            return functions(calls(name, args), *with_ordinality, alias);
        }
        ast::TableFactor::UNNEST {
            alias,
            array_exprs,
            with_offset: false,
            with_offset_alias: None,
            with_ordinality,
        } => {
            let span = array_exprs.first().map_or(Span::empty(), Start::start);
            let arrays: Vec<_> =
                array_exprs.iter().cloned().map(ast::FunctionArgExpr::Expr).map(ast::FunctionArg::Unnamed).collect();
            return functions(
                Some(each_array(&vec![ast::Ident::with_span(span, "unnest")].into(), &arrays)),
                *with_ordinality,
                alias,
            );
        }
        ast::TableFactor::NestedJoin { table_with_joins, alias } => (Factor::Join(table_with_joins), alias),
        ast::TableFactor::XmlTable { namespaces: _, row_expression: _, passing: _, columns: _, alias: _ } => {
            return Err(source.at(Error::unsupported("XMLTABLE"), tree.span()));
        }
        _ => return Err(foreign()),
    };
    Ok((factor, alias.as_ref().map(|alias| alias_clauses(source, alias)).transpose()?))
}

pub(super) fn alias_clauses<'t>(source: &SourceText, alias: &'t ast::TableAlias) -> Result<Alias<'t>> {
    let ast::TableAlias { explicit: _, name, columns, at } = alias;
    if let Some(at) = at {
        return Err(other_dialect(source, "AT after an alias", at.span));
    }
    let column = |ast::TableAliasColumnDef { name, data_type }: &'t ast::TableAliasColumnDef| match data_type {
        None => Ok(name),
        Some(_) => {
            let message = "a column definition list is only allowed for functions returning \"record\"";
            Err(source.error(SqlState::SYNTAX_ERROR, message, name.span).with_hint("Leave out the types."))
        }
    };
    Ok(Alias { name, columns: columns.iter().map(column).collect::<Result<_>>()? })
}
