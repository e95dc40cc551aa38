//! What the binder has found out about the pieces of a syntax tree.

use crate::sql::expr::Expr;
use sqlparser::{
    ast,
    tokenizer::{Location, Span},
};
use std::collections::BTreeMap;

/// The meaning of the expressions and column names of one text.
#[derive(Default)]
pub(in crate::sql) struct Trace {
    /// By the address of their node, which stays where it is until the tree is printed.
    expressions: BTreeMap<usize, Expr>,
    /// By where they are named. A `*` has several.
    columns: BTreeMap<Location, Vec<TracedColumn>>,
}

/// A column that a name has meant.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct TracedColumn {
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

    pub(super) fn bound(&self, tree: &ast::Expr) -> Option<&Expr> {
        self.expressions.get(&std::ptr::from_ref(tree).addr())
    }

    pub(super) fn columns_at(&self, start: Location) -> &[TracedColumn] {
        self.columns.get(&start).map_or(&[], Vec::as_slice)
    }
}
