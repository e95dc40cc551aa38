//! Stored SQL as text, in the form in which PostgreSQL prints it. ORMs and `pg_dump` parse that form.
//!
//! The stored text is parsed and bound again, and its syntax tree is printed with what the binder has found out ([`Trace`]): the
//! present names of objects and columns, the values of literals, and the casts that were implied.

mod call;
mod constant;
mod expression;
mod from;
mod modify;
mod query;
mod routine;

pub use super::resolve::Names;
use super::{
    BindContext,
    actor::Actor,
    bind::{
        policy_sql::trace_condition,
        stored::{Row, describe_query, describe_stored, trace_expression, trace_query},
        trace::Trace,
    },
    parse::{self, SourceText},
    plan::statistics::Unknown,
};
use crate::{
    base::{ids::TableId, types::DataType},
    catalog::{Meanings, Routine, StoredSql, View},
    error::{Error, Result},
};
pub use routine::body;
use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
};

/// The state of printing one text.
#[derive(Clone)]
struct Printer<'a> {
    names: Names<'a>,
    trace: &'a Trace,
    source: &'a SourceText,
    stored: &'a StoredSql,
    meanings: &'a Meanings,
    /// The routine whose body the text is.
    routine: Option<&'a Routine>,
    /// Whether columns are in scope, which could hide a parameter.
    has_tables: Cell<bool>,
    /// Every name in the text.
    words: BTreeSet<String>,
    /// The WITH queries in scope.
    with_names: RefCell<Vec<String>>,
    /// `None` in a query.
    row: Option<Row<'a>>,
    /// It is the condition of a policy, whose columns are qualified only in subqueries.
    is_policy: bool,
    /// Leaves out the parentheses that PostgreSQL knows to be redundant.
    is_pretty: bool,
    /// The column at which the clauses of a nested query begin.
    indent: Cell<usize>,
}

/// A stored expression, as `pg_get_expr` prints it. `to` is the type that it is assigned to.
pub fn expression(
    stored: &StoredSql,
    row: Row<'_>,
    to: Option<DataType>,
    names: Names<'_>,
    pretty: bool,
) -> Result<String> {
    with_context(names, |context| {
        parse::with_expression(stored.text(), |tree, source| {
            let (trace, bound) = trace_expression(stored, tree, source, (row, to), context)?;
            Ok(Printer::new(stored, (&trace, source), Some(row), names, pretty).assigned(tree, &bound))
        })
    })
}

/// USING or WITH CHECK of one of a table's policies, as `pg_get_expr` prints it.
pub fn policy(stored: &StoredSql, table: TableId, names: Names<'_>, pretty: bool) -> Result<String> {
    let table = names.catalog.table(table).ok_or_else(|| Error::internal("a policy has no table"))?;
    with_context(names, |context| {
        parse::with_expression(stored.text(), |tree, source| {
            let (trace, bound) = trace_condition(stored, tree, source, table, context)?;
            let printer = Printer { is_policy: true, ..Printer::new(stored, (&trace, source), None, names, pretty) };
            Ok(printer.assigned(tree, &bound))
        })
    })
}

/// The query of a view, as `pg_get_viewdef` prints it.
pub fn view(view: &View, names: Names<'_>, pretty: bool) -> Result<String> {
    let columns: Vec<&str> = match names.catalog.table(TableId(view.oid)) {
        Some(table) => table.live_columns().map(|(_, column)| column.name.as_str()).collect(),
        None => view.columns.iter().map(|column| column.name.as_str()).collect(),
    };
    with_context(names, |context| {
        let printed = parse::with_query(view.query.text(), |tree, source| {
            let trace = trace_query(&view.query, tree, source, context)?;
            Ok(Printer::new(&view.query, (&trace, source), None, names, pretty).query(tree, &columns))
        })?;
        // A dump must load, so a clause that the printer gets wrong is shown as it was written, if that still binds.
        let binds = |text: &str| describe_query(text, context).is_ok_and(|fields| fields.len() == columns.len());
        Ok(if binds(&printed) || !binds(view.query.text()) {
            printed + ";"
        } else {
            format!(" {};", view.query.text())
        })
    })
}

/// For each column of a view, the relation and the column number that it shows unchanged, if any.
pub fn view_origins(view: &View, names: Names<'_>) -> Result<Vec<Option<(u32, u16)>>> {
    let fields = with_context(names, |context| describe_stored(&view.query, context))?;
    Ok(fields.iter().map(|field| field.origin).collect())
}

/// Binding for printing needs no session: no privilege is checked, and no plan is made.
fn with_context<T>(names: Names<'_>, work: impl FnOnce(&BindContext<'_>) -> T) -> T {
    let Names { catalog, database, search_path, style, role: _ } = names;
    let (actor, settings) = (Actor::administrator(""), &|_: &str| None);
    work(&BindContext {
        catalog,
        database,
        search_path,
        actor,
        settings,
        style,
        fixes_clock: false,
        statistics: &Unknown,
        state: &Default::default(),
    })
}

impl<'a> Printer<'a> {
    fn new(
        stored: &'a StoredSql,
        (trace, source): (&'a Trace, &'a SourceText),
        row: Option<Row<'a>>,
        names: Names<'a>,
        is_pretty: bool,
    ) -> Printer<'a> {
        let (meanings, words) = (stored.meanings(), parse::names_in(stored.text()));
        Printer {
            names,
            trace,
            source,
            stored,
            meanings,
            routine: None,
            has_tables: Cell::new(false),
            words,
            with_names: RefCell::default(),
            row,
            is_policy: false,
            is_pretty,
            indent: Cell::new(0),
        }
    }

    /// A printer for another tree of the same text.
    fn with_trace(&self, trace: &'a Trace) -> Printer<'a> {
        Printer { trace, ..self.clone() }
    }

    fn with_tables<T>(&self, has_tables: bool, print: impl FnOnce() -> T) -> T {
        let outer = self.has_tables.replace(has_tables || self.has_tables.get());
        let printed = print();
        self.has_tables.set(outer);
        printed
    }

    /// A line break, and so many spaces beyond the present indentation.
    fn line(&self, spaces: usize) -> String {
        format!("\n{}", " ".repeat(self.indent.get() + spaces))
    }

    fn indented<T>(&self, by: usize, print: impl FnOnce() -> T) -> T {
        self.indent.set(self.indent.get() + by);
        let printed = crate::base::fiber::recurse(print);
        self.indent.set(self.indent.get() - by);
        printed
    }
}
