//! Queries, with PostgreSQL's line breaks and indentation.

use super::{
    Printer,
    constant::{is_untyped, unnested},
    modify,
};
use crate::{
    base::types::DataType,
    sql::{
        bind::{assignment::is_default, output_name},
        names::{fold, quote},
        parse::{self, markers},
    },
};
use sqlparser::ast::{self, SelectItem, SetExpr, Spanned};

/// The indentation of a nested query.
pub(super) const LEVEL: usize = 8;

/// The type that an untyped literal in a select list takes.
#[derive(Clone, Copy)]
pub(super) enum Untyped<'t> {
    Text,
    /// That of its column in a set operation.
    Operand,
    /// That of the column that INSERT puts it into.
    Assigned(&'t [DataType]),
}

/// An item of a select list.
struct Output {
    text: String,
    /// The name that the stored text knows it by.
    name: String,
    /// The name that it gets without AS, if it is a column.
    implied: Option<String>,
    is_constant: bool,
}

impl Printer<'_> {
    /// A query in parentheses.
    pub(super) fn subquery(&self, query: &ast::Query) -> String {
        format!("({})", self.query(query, &[]))
    }

    /// `columns` replace the names of its first outputs.
    pub(super) fn query(&self, query: &ast::Query, columns: &[&str]) -> String {
        self.query_with_outputs(query, columns, Untyped::Text).0
    }

    /// A query with the number of its outputs, if that is known.
    pub(super) fn query_with_width(&self, query: &ast::Query, untyped: Untyped<'_>) -> (String, Option<usize>) {
        let (text, outputs) = self.query_with_outputs(query, &[], untyped);
        (text, outputs.iter().all(|output| !output.text.ends_with('*')).then_some(outputs.len()))
    }

    pub(super) fn returning(&self, items: Option<&[SelectItem]>) -> String {
        let Some(items) = items else { return String::new() };
        format!("{}RETURNING{}", self.line(2), self.select_list(items, &[], Untyped::Text).0)
    }

    fn query_with_outputs(&self, query: &ast::Query, columns: &[&str], untyped: Untyped<'_>) -> (String, Vec<Output>) {
        let visible = self.with_names.borrow().len();
        let mut text = query.with.iter().map(|with| self.with(with)).collect::<String>();
        let has_tables = query.body.as_select().is_none_or(|select| !select.from.is_empty());
        let (body, outputs) = self.with_tables(has_tables, || self.body(&query.body, columns, untyped));
        text += &body;
        if let Some(ast::OrderBy { kind: ast::OrderByKind::Expressions(keys), .. }) = &query.order_by {
            let is_select = matches!(*query.body, SetExpr::Select(_));
            let keys = keys.iter().map(|key| self.sort_key(key, &outputs, is_select));
            let keys = self.with_tables(true, || self.indented(LEVEL, || Vec::from_iter(keys)));
            text += &format!("{}ORDER BY {}", self.line(2), keys.join(", "));
        }
        match &query.limit_clause {
            Some(ast::LimitClause::LimitOffset { limit, offset, .. }) => {
                let clauses = [("OFFSET", offset.as_ref().map(|offset| &offset.value)), ("LIMIT", limit.as_ref())];
                for (keyword, count) in clauses.into_iter().filter_map(|(keyword, count)| Some((keyword, count?))) {
                    text += &format!("{}{keyword} {}", self.line(1), self.expression(count, None).text);
                }
            }
            Some(other) => text += &other.to_string(),
            None => {}
        }
        text.extend(query.fetch.iter().map(|fetch| self.line(1) + &self.generic(fetch, 0)));
        for lock in &query.locks {
            let (mode, table) = markers::row_lock_mode(lock);
            text += &(self.line(1) + mode.clause());
            text.extend(table.last().map(|table| format!(" OF {}", quote(self.exposed(&fold(table))))));
            text.extend(lock.nonblock.as_ref().map(|policy| format!(" {policy}")));
        }
        self.with_names.borrow_mut().truncate(visible);
        (text, outputs)
    }

    fn with(&self, with: &ast::With) -> String {
        let name = |cte: &ast::Cte| fold(&cte.alias.name);
        self.with_names.borrow_mut().extend(with.cte_tables.iter().filter(|_| with.recursive).map(name));
        let define = |cte: &ast::Cte| {
            let materialized = cte.materialized.iter().map(|it| format!("{it} ")).collect::<String>();
            let (line, query) = self.indented(LEVEL, || (self.line(0), self.query(&cte.query, &[])));
            self.with_names.borrow_mut().push(name(cte));
            format!("{}{} AS {materialized}({line}{query}{line})", quote(&name(cte)), self.alias_columns(&cte.alias))
        };
        let definitions: Vec<String> = with.cte_tables.iter().map(define).collect();
        format!(" WITH {}{}{}", if with.recursive { "RECURSIVE " } else { "" }, definitions.join(", "), self.line(0))
    }

    /// Also gives the outputs, or those of the leftmost operand.
    fn body(&self, body: &SetExpr, columns: &[&str], untyped: Untyped<'_>) -> (String, Vec<Output>) {
        match body {
            SetExpr::Select(select) => self.select(select, columns, untyped),
            SetExpr::Query(query) => {
                let (text, outputs) = self.indented(0, || self.query_with_outputs(query, columns, untyped));
                (format!("({text})"), outputs)
            }
            SetExpr::SetOperation { left, op, set_quantifier, right } => {
                let (left, outputs) = self.indented(0, || self.body(left, columns, Untyped::Operand));
                let (right, _) = self.indented(0, || self.body(right, columns, Untyped::Operand));
                let all = if *set_quantifier == ast::SetQuantifier::All { " ALL" } else { "" };
                (format!("{left}{0}{op}{all}{0}{right}", self.line(0)), outputs)
            }
            SetExpr::Values(values) => (self.values(values), Vec::new()),
            SetExpr::Insert(tree) | SetExpr::Update(tree) | SetExpr::Delete(tree) | SetExpr::Merge(tree)
                if let Some(text) = modify::statement(self, tree) =>
            {
                (text, Vec::new())
            }
            other => (format!(" {other}"), Vec::new()),
        }
    }

    pub(super) fn values(&self, values: &ast::Values) -> String {
        let row = |row: &ast::Parens<Vec<ast::Expr>>| {
            let item = |tree: &ast::Expr| {
                if is_default(tree) { "DEFAULT".to_owned() } else { self.expression(tree, None).text }
            };
            let text = Vec::from_iter(row.content.iter().map(item)).join(",");
            // A part of a long list comes with its own parentheses.
            if matches!(row.content.as_slice(), [only] if parse::is_deferred(only)) {
                text
            } else {
                format!("({text})")
            }
        };
        format!(" VALUES {}", values.rows.iter().map(row).collect::<Vec<_>>().join(", "))
    }

    fn select_list(&self, items: &[SelectItem], columns: &[&str], untyped: Untyped<'_>) -> (String, Vec<Output>) {
        let (mut text, mut outputs) = (String::new(), Vec::<Output>::new());
        for item in items {
            let position = outputs.len();
            outputs.extend(self.indented(LEVEL, || self.outputs(item, untyped, position)));
        }
        for (position, output) in outputs.iter().enumerate() {
            let name = columns.get(position).copied().unwrap_or(&output.name);
            let is_named = output.implied.as_deref() == Some(name)
                || output.text.ends_with('*')
                || (name == "?column?" && columns.is_empty());
            let alias = if is_named { String::new() } else { format!(" AS {}", quote(name)) };
            let start = match (position, output.text.starts_with('\n')) {
                (_, true) => String::new(),
                (0, false) => " ".to_owned(),
                (_, false) => self.line(4),
            };
            text += &format!("{}{start}{}{alias}", if position > 0 { "," } else { "" }, output.text);
        }
        (text, outputs)
    }

    fn select(&self, select: &ast::Select, columns: &[&str], untyped: Untyped<'_>) -> (String, Vec<Output>) {
        let nested = |print: &dyn Fn() -> Vec<String>, separator: &str| self.indented(LEVEL, print).join(separator);
        let (list, outputs) = self.select_list(&select.projection, columns, untyped);
        let keys =
            |trees: &[ast::Expr]| nested(&|| trees.iter().map(|tree| self.key(tree, &outputs, true)).collect(), ", ");
        let mut text = match &select.distinct {
            Some(ast::Distinct::On(trees)) => format!(" SELECT DISTINCT ON ({})", keys(trees)),
            Some(ast::Distinct::Distinct) => " SELECT DISTINCT".to_owned(),
            _ => " SELECT".to_owned(),
        };
        text += &list;
        let condition =
            |tree: &Option<ast::Expr>| nested(&|| tree.iter().map(|it| self.expression(it, None).text).collect(), "");
        let groups = match &select.group_by {
            ast::GroupByExpr::Expressions(trees, _) => keys(trees),
            ast::GroupByExpr::All(_) => String::new(),
        };
        let from = nested(&|| select.from.iter().map(|item| self.joins(item)).collect(), &format!(",{}", self.line(4)));
        let windows = nested(&|| select.named_window.iter().map(|window| self.generic(window, 0)).collect(), ", ");
        let clauses = [
            (3, "FROM", from),
            (2, "WHERE", condition(&select.selection)),
            (2, "GROUP BY", groups),
            (1, "HAVING", condition(&select.having)),
            (2, "WINDOW", windows),
        ];
        for (spaces, keyword, clause) in clauses.into_iter().filter(|(_, _, clause)| !clause.is_empty()) {
            text += &format!("{}{keyword} {clause}", self.line(spaces));
        }
        (text, outputs)
    }

    fn outputs(&self, item: &SelectItem, untyped: Untyped<'_>, position: usize) -> Vec<Output> {
        let star = |start, written: String| {
            let column = |column| {
                let (text, implied) = self.traced(column);
                Output { text, name: column.name.clone(), implied: Some(implied), is_constant: false }
            };
            match self.trace.columns_at(start) {
                [] => vec![Output { text: written, name: String::new(), implied: None, is_constant: false }],
                columns => columns.iter().map(column).collect(),
            }
        };
        let (tree, name) = match item {
            SelectItem::UnnamedExpr(tree) => (tree, output_name::of(tree)),
            SelectItem::ExprWithAlias { expr, alias } => (expr, fold(alias)),
            SelectItem::Wildcard(options) => return star(options.wildcard_token.0.span.start, "*".to_owned()),
            SelectItem::QualifiedWildcard(ast::SelectItemQualifiedWildcardKind::ObjectName(table), _) => {
                return star(table.span().start, format!("{table}.*"));
            }
            other => return star(sqlparser::tokenizer::Location::new(0, 1), self.generic(other, 0)),
        };
        let first = match unnested(tree) {
            ast::Expr::QualifiedWildcard(table, _) => return star(table.span().start, format!("{table}.*")),
            ast::Expr::CompoundFieldAccess { access_chain, .. }
                if matches!(access_chain.last(), Some(ast::AccessExpr::Dot(ast::Expr::Wildcard(_))))
                    && let fields @ [_, ..] = self.trace.fields_at(tree.span().start) =>
            {
                let row = self.expression(tree, None).text;
                let outputs = fields.iter().map(|field| {
                    let text = row.trim_end_matches('*').to_owned() + &quote(self.field_name(field));
                    Output { text, name: field.name.clone(), implied: None, is_constant: false }
                });
                return outputs.collect();
            }
            ast::Expr::Identifier(first) => Some(first),
            ast::Expr::CompoundIdentifier(parts) => parts.first(),
            _ => None,
        };
        let implied =
            first.and_then(|first| self.trace.columns_at(first.span.start).first()).map(|it| self.traced(it).1);
        let text = match untyped {
            Untyped::Assigned(types) if let Some(to) = types.get(position) => modify::value(self, tree, *to),
            Untyped::Assigned(_) | Untyped::Operand => self.expression(tree, None).text,
            Untyped::Text => self.settled(tree).text,
        };
        // A whole row that is an output must not be expanded.
        let text = if first.is_some() { text.trim_end_matches(".*").to_owned() } else { text };
        let is_constant = is_untyped(tree) || matches!(unnested(tree), ast::Expr::Value(_) | ast::Expr::UnaryOp { .. });
        vec![Output { text, name, implied, is_constant }]
    }

    /// A key of GROUP BY, DISTINCT ON or ORDER BY. One that names an output is replaced by it, since outputs may be renamed.
    fn key(&self, tree: &ast::Expr, outputs: &[Output], is_of_select: bool) -> String {
        let position = match tree {
            ast::Expr::Identifier(name) if self.trace.columns_at(name.span.start).is_empty() => {
                outputs.iter().position(|output| output.name == fold(name))
            }
            ast::Expr::Value(ast::ValueWithSpan { value: ast::Value::Number(number, _), .. }) => {
                number.parse::<usize>().ok().and_then(|number| number.checked_sub(1))
            }
            _ => None,
        };
        match position.map(|position| (position, outputs.get(position))) {
            Some((_, Some(output))) if is_of_select && !output.is_constant && !output.text.ends_with('*') => {
                if output.implied.is_some() || output.text.starts_with('(') {
                    output.text.clone()
                } else {
                    format!("({})", output.text)
                }
            }
            Some((position, _)) => (position + 1).to_string(),
            None => self.expression(tree, None).text,
        }
    }

    fn sort_key(&self, key: &ast::OrderByExpr, outputs: &[Output], is_of_select: bool) -> String {
        let options = key.options.to_string();
        let options = options.replace(" ASC", "").replace("DESC NULLS FIRST", "DESC");
        self.key(&key.expr, outputs, is_of_select) + if options == " NULLS LAST" { "" } else { &options }
    }
}
