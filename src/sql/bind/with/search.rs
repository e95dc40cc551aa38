//! The SEARCH and CYCLE clauses of a recursive WITH query, which add columns to it.
//!
//! The recursive term carries the added columns of the work table's row to its output, where the next values are computed.

use crate::{
    base::{
        sqlstate::SqlState,
        types::{DataType, RowField, TypeKind},
        value::Value,
    },
    error::{Error, Result},
    sql::{
        bind::{
            Binder,
            aggregate::Output,
            clauses::alias_clauses,
            position::Start,
            rows::{field_at, typed_row},
            scope::{Clause, Namespace, Scope, ScopeColumn, plain},
        },
        expr::{
            Comparison, Expr,
            function::{self, Function},
        },
        names,
        parse::markers::{self, RecursionClause},
        plan::{
            expressions::{BOOL, column, columns},
            logical::Logical,
        },
    },
};
use sqlparser::{ast, tokenizer::Span};

/// The name of the work table's hidden columns that the recursive term must put out.
pub(super) const CARRIED: &str = "\0carried";
const INT8: DataType = DataType::of(TypeKind::Int8);

/// The clauses of one query.
#[derive(Default)]
pub(super) struct Clauses {
    search: Option<Search>,
    cycle: Option<Cycle>,
}

struct Search {
    is_depth_first: bool,
    /// Over the query's own columns.
    by: Vec<(String, Expr)>,
    name: String,
}

struct Cycle {
    compared: Vec<(String, Expr)>,
    mark_name: String,
    path_name: String,
    /// The mark of a row that closes a cycle, and of the others.
    closing: Expr,
    open: Expr,
}

/// Whether the parser has made this WITH query of a clause of the one before.
pub(super) fn is_clause(tree: &ast::Cte) -> bool {
    markers::recursion_clause(tree).is_some()
}

/// The queries of a WITH list, each with its clauses.
pub(super) fn with_their_clauses(trees: &[ast::Cte]) -> Vec<(&ast::Cte, &[ast::Cte])> {
    trees.chunk_by(|_, next| is_clause(next)).filter_map(<[_]>::split_first).collect()
}

/// What a SELECT over a work table puts out after its select list.
pub(in crate::sql::bind) fn carried(namespace: &Namespace) -> Result<impl Iterator<Item = Output>> {
    if namespace.columns.iter().any(|column| column.name == CARRIED) {
        return Err(nested_reference());
    }
    let hidden = namespace.tables.iter().flat_map(|table| &table.hidden).filter(|column| column.name == CARRIED);
    Ok(hidden.map(|it| Output {
        expression: it.expression.clone(),
        name: it.name.clone(),
        origin: None,
        domain: None,
        span: Span::empty(),
        drops_modifier: false,
    }))
}

/// The error for a work table whose added columns cannot reach the output of the recursive term.
pub(super) fn nested_reference() -> Error {
    Error::unsupported("SEARCH or CYCLE with a recursive reference below the top-level SELECT")
        .with_hint("Name the recursive query in the FROM clause of the recursive term itself.")
}

fn row(fields: impl IntoIterator<Item = (String, Expr)>) -> Expr {
    let (shape, values): (Vec<_>, Vec<_>) =
        fields.into_iter().map(|(name, value)| (RowField::new(name, value.data_type()), value)).unzip();
    typed_row(values, DataType::record(shape))
}

/// A path with one more row, or of that row alone.
fn extended(path: Option<Expr>, row: Expr) -> Result<Expr> {
    let data_type = DataType { array: true, ..row.data_type() };
    let Some(path) = path else { return Ok(Expr::Array { elements: vec![row], data_type }) };
    let function = function::resolve("array_append", &[data_type, row.data_type()])?.function;
    Ok(Expr::Call { function, arguments: vec![path, row], data_type })
}

impl Search {
    /// Its column for a row, given that of the row it came from.
    fn value(&self, before: Option<Expr>) -> Result<Expr> {
        if self.is_depth_first {
            return extended(before, row(self.by.clone()));
        }
        let number = |value| Expr::Literal { value: Value::Int8(value), data_type: INT8 };
        let depth = match before {
            None => number(0),
            Some(before) => Expr::Call {
                function: Function::Add,
                arguments: vec![field_at(before, 0, INT8)?, number(1)],
                data_type: INT8,
            },
        };
        Ok(row([("*DEPTH*".to_owned(), depth)].into_iter().chain(self.by.clone())))
    }
}

impl Cycle {
    /// The mark and the path of a row, given the path of the row it came from.
    fn values(&self, before: Option<Expr>) -> Result<[Expr; 2]> {
        let own = row(self.compared.clone());
        let mark = before.clone().map_or(self.open.clone(), |path| {
            let function = Function::Quantified { comparison: Comparison::Equal, all: false };
            let is_seen = Expr::Call { function, arguments: vec![own.clone(), path], data_type: BOOL };
            let (branches, otherwise) = (vec![(is_seen, self.closing.clone())], Some(Box::new(self.open.clone())));
            Expr::Case { branches, otherwise, data_type: self.open.data_type() }
        });
        Ok([mark, extended(before, own)?])
    }
}

impl Clauses {
    /// The names and types of the columns that they add.
    pub fn added(&self) -> Vec<(String, DataType)> {
        let cycle = self.cycle.iter().flat_map(|cycle| [&cycle.mark_name, &cycle.path_name]);
        let names = self.search.iter().map(|search| &search.name).chain(cycle).cloned();
        names.zip(self.values(None).unwrap_or_default().iter().map(Expr::data_type)).collect()
    }

    /// The added columns of a row. `before` has those of the row it came from.
    fn values(&self, before: Option<&[Expr]>) -> Result<Vec<Expr>> {
        let mut values = Vec::new();
        if let Some(search) = &self.search {
            values.push(search.value(before.and_then(<[_]>::first).cloned())?);
        }
        if let Some(cycle) = &self.cycle {
            values.extend(cycle.values(before.and_then(<[_]>::last).cloned())?);
        }
        Ok(values)
    }

    /// The rows of a work table that close no cycle, and its added columns.
    pub fn of_work_table(&self, mut plan: Logical) -> (Logical, Vec<ScopeColumn>) {
        let (width, added) = (plan.width(), self.added());
        if let Some(cycle) = &self.cycle {
            let (left, right) = (Box::new(column(width - 2, cycle.open.data_type())), Box::new(cycle.closing.clone()));
            plan = plan.filtered(vec![Expr::Compare { operator: Comparison::NotEqual, left, right }]);
        }
        let twice = |(position, (name, data_type)): (usize, (String, DataType))| {
            [plain(&name, position, data_type, None), plain(CARRIED, position, data_type, None)]
        };
        (plan, (width - added.len()..).zip(added).flat_map(twice).collect())
    }

    /// Both terms with the added columns. The recursive one has carried those of the previous row.
    pub fn computed(&self, initial: Logical, step: Logical) -> Result<(Logical, Logical)> {
        let (mut first, mut next) = (columns(initial.types()), columns(step.types()));
        let before = next.split_off(first.len());
        if before.is_empty() {
            return Ok((initial, step));
        }
        first.extend(self.values(None)?);
        next.extend(self.values(Some(&before))?);
        Ok((initial.projected(first), step.projected(next)))
    }
}

impl Binder<'_> {
    /// Binds the clauses of a query with these columns.
    pub(super) fn search_and_cycle(&mut self, trees: &[ast::Cte], own: &[ScopeColumn]) -> Result<Clauses> {
        let mut clauses = Clauses::default();
        for tree in trees {
            let (kind, written) = (markers::recursion_clause(tree), alias_clauses(self.source, &tree.alias)?.columns);
            match (kind, &written[..]) {
                (Some(RecursionClause::Cycle), [listed @ .., mark, path]) => {
                    let compared = self.listed_columns(listed, own, "cycle")?;
                    let [closing, open] = self.cycle_marks(&tree.query, mark.span)?;
                    clauses.cycle = Some(Cycle {
                        compared,
                        mark_name: names::fold(mark),
                        path_name: names::fold(path),
                        closing,
                        open,
                    });
                }
                (Some(RecursionClause::Search { is_depth_first }), [listed @ .., name]) => {
                    let by = self.listed_columns(listed, own, "search")?;
                    clauses.search = Some(Search { is_depth_first, by, name: names::fold(name) });
                }
                _ => {}
            }
        }
        let mut taken: Vec<String> = own.iter().map(|column| column.name.clone()).collect();
        for (name, _) in clauses.added() {
            if taken.contains(&name) {
                let message = format!("column name \"{name}\" already used in WITH query column list");
                return Err(self.error(SqlState::SYNTAX_ERROR, message, Span::empty()));
            }
            taken.push(name);
        }
        Ok(clauses)
    }

    fn listed_columns(&self, listed: &[&ast::Ident], own: &[ScopeColumn], clause: &str) -> Result<Vec<(String, Expr)>> {
        let mut fields: Vec<(String, Expr)> = Vec::new();
        for written in listed {
            let name = names::fold(written);
            let Some(found) = own.iter().find(|column| column.name == name) else {
                let message = format!("{clause} column \"{name}\" not in WITH query column list");
                return Err(self.error(SqlState::SYNTAX_ERROR, message, written.span));
            };
            if fields.iter().any(|(other, _)| *other == name) {
                let message = format!("{clause} column \"{name}\" specified more than once");
                return Err(self.error(SqlState::DUPLICATE_COLUMN, message, written.span));
            }
            fields.push((name, found.expression.clone()));
        }
        Ok(fields)
    }

    /// The values after TO and DEFAULT, which the parser has put into a VALUES.
    fn cycle_marks(&mut self, query: &ast::Query, span: Span) -> Result<[Expr; 2]> {
        let scope = Scope { namespace: &Namespace::default(), clause: Clause::Values };
        let mut marks = Vec::new();
        if let ast::SetExpr::Values(values) = &*query.body {
            for tree in values.rows.iter().flat_map(|row| &row.content) {
                marks.push((self.expression(tree, scope)?, tree.start()));
            }
        }
        let marks = <[Expr; 2]>::try_from(self.unify(marks, "CYCLE")?.0);
        marks.map_err(|_| {
            self.error(SqlState::SYNTAX_ERROR, "CYCLE takes one value after TO and one after DEFAULT", span)
        })
    }
}
