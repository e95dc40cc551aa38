//! What the binder has found out about the pieces of a syntax tree.

use super::scope::ScopeTable;
use crate::sql::{
    expr::Expr,
    parse::{self, Visited},
};
use sqlparser::{
    ast,
    tokenizer::{Location, Span},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
};

/// Begins the name of a subquery in FROM that has no alias.
pub(in crate::sql) const UNNAMED_SUBQUERY: &str = "*SELECT*";

/// The meaning of the expressions and column names of one text.
#[derive(Default)]
pub(in crate::sql) struct Trace {
    /// By the address of their node, which stays where it is until the tree is printed.
    expressions: BTreeMap<usize, Expr>,
    /// The same for trees that the binder has parsed and dropped: by where a tree begins, in the order of a walk.
    reparsed: BTreeMap<Location, Vec<Option<Expr>>>,
    columns: References,
    /// The fields of rows. `(r).*` names a column and its fields at the same location.
    fields: References,
    /// The names of the items of FROM whose columns are read.
    tables: BTreeSet<String>,
    /// The functions in FROM that return a named row type: the name of the item, and the type's OID.
    functions: BTreeSet<(String, u32)>,
}

/// A column that a name has meant.
#[derive(Clone, PartialEq, Eq)]
pub(in crate::sql) struct TracedColumn {
    /// Its item of FROM, by the name in the text.
    pub table: Option<String>,
    pub name: String,
    /// The OID and the column number, if that item is a table or view.
    pub origin: Option<(u32, u16)>,
    /// The item is the target of a change, which takes no column aliases.
    pub is_of_target: bool,
}

/// Columns by where the text names them. A `*` has several.
#[derive(Clone, Default)]
struct References(BTreeMap<Location, Vec<TracedColumn>>);

impl References {
    fn add(&mut self, span: Span, table: Option<&ScopeTable>, name: &str, origin: Option<(u32, u16)>) {
        let is_of_target = table.is_some_and(|it| it.is_target);
        let column =
            TracedColumn { table: table.map(|it| it.name.clone()), name: name.to_owned(), origin, is_of_target };
        let known = self.0.entry(span.start).or_default();
        if !known.contains(&column) {
            known.push(column);
        }
    }

    fn at(&self, start: Location) -> &[TracedColumn] {
        self.0.get(&start).map_or(&[], Vec::as_slice)
    }
}

impl Trace {
    pub fn expression(&mut self, tree: &ast::Expr, bound: &Expr) {
        self.expressions.insert(std::ptr::from_ref(tree).addr(), bound.clone());
    }

    /// Keeps what is known of a tree that is about to be dropped.
    pub fn keep(&mut self, span: Span, tree: &ast::Expr) {
        let bound = addresses(tree).iter().map(|address| self.expressions.remove(address)).collect();
        self.reparsed.insert(span.start, bound);
    }

    /// The trace of a new tree of the text that [`Trace::keep`] has seen.
    pub fn of_reparsed(&self, span: Span, tree: &ast::Expr) -> Trace {
        let kept = addresses(tree).into_iter().zip(self.reparsed.get(&span.start).into_iter().flatten());
        let expressions = kept.filter_map(|(address, bound)| Some((address, bound.clone()?))).collect();
        Trace { expressions, ..self.only_names() }
    }

    /// For a new tree, whose nodes may have the addresses of dropped ones.
    pub fn only_names(&self) -> Trace {
        Trace {
            columns: self.columns.clone(),
            fields: self.fields.clone(),
            tables: self.tables.clone(),
            ..Trace::default()
        }
    }

    /// Whether the text reads a column of an item of FROM with this name.
    pub fn has_table(&self, name: &str) -> bool {
        self.tables.contains(name)
    }

    pub(super) fn column(&mut self, span: Span, table: Option<&ScopeTable>, name: &str, origin: Option<(u32, u16)>) {
        self.tables.extend(table.map(|it| it.name.clone()));
        self.columns.add(span, table, name, origin);
    }

    pub fn field(&mut self, span: Span, name: &str, origin: Option<(u32, u16)>) {
        if span.start.line > 0 {
            self.fields.add(span, None, name, origin);
        }
    }

    pub fn function(&mut self, item: &str, row_type: u32) {
        self.functions.insert((item.to_owned(), row_type));
    }

    pub fn is_function(&self, item: &str, row_type: u32) -> bool {
        self.functions.contains(&(item.to_owned(), row_type))
    }

    pub fn fields_at(&self, start: Location) -> &[TracedColumn] {
        self.fields.at(start)
    }

    pub fn bound(&self, tree: &ast::Expr) -> Option<&Expr> {
        self.expressions.get(&std::ptr::from_ref(tree).addr())
    }

    pub fn columns_at(&self, start: Location) -> &[TracedColumn] {
        self.columns.at(start)
    }
}

fn addresses(tree: &ast::Expr) -> Vec<usize> {
    let mut all = Vec::new();
    let _ = parse::visit(tree, &mut |node| {
        if let Visited::Expression(node) = node {
            all.push(std::ptr::from_ref::<ast::Expr>(node).addr());
        }
        ControlFlow::Continue(())
    });
    all
}
