//! The clauses of queries, taken out of the parser's nodes. Every field that binding does not honour is refused here.
//!
//! The parser knows the dialects of many databases. What PostgreSQL has no syntax for is a syntax error; what it has and
//! distdb lacks is refused by name.

use super::Binder;
use crate::{
    base::sqlstate::SqlState,
    error::{Error, Result},
};
use sqlparser::{
    ast::{self, Spanned},
    tokenizer::Span,
};

/// The clauses of a query.
pub(super) struct QueryClauses<'t> {
    pub with: &'t [ast::Cte],
    pub body: &'t ast::SetExpr,
    pub tail: Tail<'t>,
}

/// ORDER BY, LIMIT and OFFSET. They belong to the query, but may name what its SELECT reads.
#[derive(Clone, Copy, Default)]
pub(super) struct Tail<'t> {
    pub order_by: &'t [ast::OrderByExpr],
    pub limit: Option<RowLimit<'t>>,
    pub offset: Option<&'t ast::Expr>,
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
    pub items: &'t [ast::SelectItem],
    pub from: &'t [ast::TableWithJoins],
    pub selection: Option<&'t ast::Expr>,
    pub group_by: &'t ast::GroupByExpr,
    /// There is a GROUP BY, even if it is `GROUP BY ()`.
    pub is_grouped: bool,
    pub having: Option<&'t ast::Expr>,
}

/// An item of FROM.
pub(super) enum Factor<'t> {
    Table(&'t ast::ObjectName),
    Function(&'t ast::ObjectName, &'t [ast::FunctionArg]),
    Unnest(&'t ast::Expr),
    Subquery { query: &'t ast::Query, is_lateral: bool },
    Join(&'t ast::TableWithJoins),
}

/// The name that an item of FROM or a WITH query is given, with names for its first columns.
pub(super) struct Alias<'t> {
    pub name: &'t ast::Ident,
    pub columns: Vec<&'t ast::Ident>,
}

impl Binder<'_> {
    /// 42601 for syntax of another database.
    pub(super) fn other_dialect(&self, what: &str, span: Span) -> Error {
        self.error(SqlState::SYNTAX_ERROR, format!("{what} is not in PostgreSQL's language"), span)
            .with_hint("Remove it, or rewrite the statement in PostgreSQL's syntax.")
    }

    pub(super) fn query_clauses<'t>(&self, query: &'t ast::Query) -> Result<QueryClauses<'t>> {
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
        if !locks.is_empty() {
            return Err(self.unsupported("SELECT FOR UPDATE and FOR SHARE", query.span()).with_hint(
                "Transactions are snapshot isolated: write the row, and retry when a commit fails with 40001.",
            ));
        }
        if settings.is_some() || format_clause.is_some() || for_clause.is_some() || !pipe_operators.is_empty() {
            return Err(self.other_dialect("this query", query.span()));
        }
        let with = match with {
            None => &[][..],
            Some(ast::With { with_token: _, recursive: false, cte_tables }) => &cte_tables[..],
            Some(recursive) => return Err(self.unsupported("WITH RECURSIVE", recursive.span())),
        };
        let order_by = match order_by {
            None => &[][..],
            Some(ast::OrderBy { kind: ast::OrderByKind::Expressions(keys), interpolate: None }) => &keys[..],
            Some(other) => return Err(self.other_dialect("this ORDER BY", other.span())),
        };
        let (limit, offset) = self.row_limits(limit_clause.as_ref(), fetch.as_ref(), query)?;
        Ok(QueryClauses { with, body, tail: Tail { order_by, limit, offset } })
    }

    fn row_limits<'t>(
        &self,
        clause: Option<&'t ast::LimitClause>,
        fetch: Option<&'t ast::Fetch>,
        query: &ast::Query,
    ) -> Result<(Option<RowLimit<'t>>, Option<&'t ast::Expr>)> {
        let (limit, offset) = match clause {
            None => (None, None),
            Some(ast::LimitClause::LimitOffset { limit, offset, limit_by }) => {
                if let Some(first) = limit_by.first() {
                    return Err(self.other_dialect("LIMIT … BY", first.span()));
                }
                (limit.as_ref(), offset.as_ref().map(|ast::Offset { value, rows: _ }| value))
            }
            Some(ast::LimitClause::OffsetCommaLimit { offset: _, limit }) => {
                return Err(self
                    .error(SqlState::SYNTAX_ERROR, "LIMIT #,# syntax is not supported", limit.span())
                    .with_hint("Use separate LIMIT and OFFSET clauses."));
            }
        };
        let Some(ast::Fetch { with_ties, percent, quantity }) = fetch else {
            return Ok((limit.map(RowLimit::Count), offset));
        };
        if let Some(limit) = limit {
            return Err(self
                .error(SqlState::SYNTAX_ERROR, "multiple LIMIT clauses not allowed", limit.span())
                .with_hint("Use either LIMIT or FETCH FIRST."));
        }
        if *percent {
            return Err(self.other_dialect("FETCH … PERCENT", query.span()));
        }
        if *with_ties {
            return Err(self
                .unsupported("FETCH … WITH TIES", query.span())
                .with_hint("Compare the sort key with a subquery that gives the key of the last row wanted."));
        }
        Ok((Some(quantity.as_ref().map_or(RowLimit::One, RowLimit::Count)), offset))
    }

    pub(super) fn select_clauses<'t>(&self, select: &'t ast::Select) -> Result<SelectClauses<'t>> {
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
            return Err(self.other_dialect(what, span));
        }
        let missing = [
            (into.is_some(), "SELECT INTO", "Create the table, and fill it with INSERT … SELECT."),
            (!named_window.is_empty(), "WINDOW", "Use GROUP BY or a correlated subquery."),
            (matches!(distinct, Some(ast::Distinct::On(_))), "DISTINCT ON", "Use GROUP BY or a correlated subquery."),
        ];
        if let Some((_, what, hint)) = missing.into_iter().find(|(is_present, _, _)| *is_present) {
            return Err(self.unsupported(what, span).with_hint(hint));
        }
        Ok(SelectClauses {
            is_distinct: matches!(distinct, Some(ast::Distinct::Distinct)),
            items: projection,
            from,
            selection: selection.as_ref(),
            group_by,
            is_grouped: !matches!(group_by, ast::GroupByExpr::Expressions(trees, _) if trees.is_empty()),
            having: having.as_ref(),
        })
    }

    /// Refuses anything that follows `*`, and gives its place.
    pub(super) fn plain_wildcard(&self, options: &ast::WildcardAdditionalOptions) -> Result<Span> {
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
            _ => Err(self.other_dialect("this option of *", options.span())),
        }
    }

    pub(super) fn factor_clauses<'t>(&self, tree: &'t ast::TableFactor) -> Result<(Factor<'t>, Option<Alias<'t>>)> {
        let (factor, alias, has_ordinality, sample) = match tree {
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
                index_hints,
            } if with_hints.is_empty() && partitions.is_empty() && index_hints.is_empty() => {
                let factor = match args {
                    None => Factor::Table(name),
                    Some(ast::TableFunctionArgs { args, settings: None }) => Factor::Function(name, args),
                    Some(_) => return Err(self.other_dialect("SETTINGS", tree.span())),
                };
                (factor, alias, *with_ordinality, sample)
            }
            ast::TableFactor::Derived { lateral, subquery, alias, sample } => {
                (Factor::Subquery { query: subquery, is_lateral: *lateral }, alias, false, sample)
            }
            // LATERAL is a noise word before a function.
            ast::TableFactor::Function { lateral: _, name, args, with_ordinality, alias } => {
                (Factor::Function(name, args), alias, *with_ordinality, &None)
            }
            ast::TableFactor::UNNEST {
                alias,
                array_exprs,
                with_offset: false,
                with_offset_alias: None,
                with_ordinality,
            } => match array_exprs.as_slice() {
                [array] => (Factor::Unnest(array), alias, *with_ordinality, &None),
                _ => return Err(self.unsupported("unnest of several arrays", tree.span())),
            },
            ast::TableFactor::NestedJoin { table_with_joins, alias } => {
                (Factor::Join(table_with_joins), alias, false, &None)
            }
            ast::TableFactor::XmlTable { namespaces: _, row_expression: _, passing: _, columns: _, alias: _ } => {
                return Err(self.unsupported("XMLTABLE", tree.span()));
            }
            _ => return Err(self.other_dialect("this item of FROM", tree.span())),
        };
        match (&factor, has_ordinality, sample.is_some()) {
            (_, false, false) => Ok((factor, alias.as_ref().map(|alias| self.alias_clauses(alias)).transpose()?)),
            (Factor::Function(_, _) | Factor::Unnest(_), true, false) => Err(self
                .unsupported("WITH ORDINALITY", tree.span())
                .with_hint("Subscript the array with the numbers of generate_series.")),
            (Factor::Table(_), false, true) => Err(self
                .unsupported("TABLESAMPLE", tree.span())
                .with_hint("Filter the rows with a condition such as random() < 0.01.")),
            _ => Err(self.other_dialect("this item of FROM", tree.span())),
        }
    }

    pub(super) fn alias_clauses<'t>(&self, alias: &'t ast::TableAlias) -> Result<Alias<'t>> {
        let ast::TableAlias { explicit: _, name, columns, at } = alias;
        if let Some(at) = at {
            return Err(self.other_dialect("AT after an alias", at.span));
        }
        let column = |ast::TableAliasColumnDef { name, data_type }: &'t ast::TableAliasColumnDef| match data_type {
            None => Ok(name),
            Some(_) => {
                let message = "a column definition list is only allowed for functions returning \"record\"";
                Err(self.error(SqlState::SYNTAX_ERROR, message, name.span).with_hint("Leave out the types."))
            }
        };
        Ok(Alias { name, columns: columns.iter().map(column).collect::<Result<_>>()? })
    }
}
