//! What the binder has found out about the pieces of a syntax tree.

use crate::sql::expr::Expr;
use sqlparser::{
    ast,
    tokenizer::{Location, Span},
};
use std::collections::{BTreeMap, BTreeSet};

/// The meaning of the expressions and column names of one text.
#[derive(Default)]
pub(in crate::sql) struct Trace {
    /// By the address of their node, which stays where it is until the tree is printed.
    expressions: BTreeMap<usize, Expr>,
    /// By where they are named. A `*` has several.
    columns: BTreeMap<Location, Vec<TracedColumn>>,
    /// The same for the fields of rows.
    fields: BTreeMap<Location, Vec<TracedColumn>>,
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
}

impl Trace {
    pub fn expression(&mut self, tree: &ast::Expr, bound: &Expr) {
        self.expressions.insert(std::ptr::from_ref(tree).addr(), bound.clone());
    }

    pub fn column(&mut self, span: Span, table: Option<&str>, name: &str, origin: Option<(u32, u16)>) {
        let (known, column) = (
            self.columns.entry(span.start).or_default(),
            TracedColumn { table: table.map(str::to_owned), name: name.to_owned(), origin },
        );
        if !known.contains(&column) {
            known.push(column);
        }
    }

    pub fn field(&mut self, span: Span, name: &str, origin: Option<(u32, u16)>) {
        let field = TracedColumn { table: None, name: name.to_owned(), origin };
        let known = self.fields.entry(span.start).or_default();
        if span.start.line > 0 && !known.contains(&field) {
            known.push(field);
        }
    }

    pub fn function(&mut self, item: &str, row_type: u32) {
        self.functions.insert((item.to_owned(), row_type));
    }

    pub fn is_function(&self, item: &str, row_type: u32) -> bool {
        self.functions.contains(&(item.to_owned(), row_type))
    }

    pub fn fields_at(&self, start: Location) -> &[TracedColumn] {
        self.fields.get(&start).map_or(&[], Vec::as_slice)
    }

    pub fn bound(&self, tree: &ast::Expr) -> Option<&Expr> {
        self.expressions.get(&std::ptr::from_ref(tree).addr())
    }

    pub fn columns_at(&self, start: Location) -> &[TracedColumn] {
        self.columns.get(&start).map_or(&[], Vec::as_slice)
    }
}
