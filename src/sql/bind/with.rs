//! WITH queries (common table expressions).
//!
//! Each is bound once, where it is defined, into a subplan that does not run. A use is a leaf that reads the rows of that
//! subplan. When the whole statement is bound and all uses are known, `expand` puts the plan in place of these leaves, or has
//! the subplan run once before the statement.

mod expand;

pub(super) use expand::expand;

use super::{Binder, relation::Name, scope::ScopeColumn};
use crate::{
    base::{
        fiber,
        sqlstate::SqlState,
        types::{DataType, TypeKind},
    },
    error::Result,
    sql::{
        expr::Expr,
        names,
        plan::{
            Generator, SubplanKind, SubplanRuns,
            logical::{BoundSubplan, Logical},
        },
    },
};
use sqlparser::ast::{self, SetExpr};

/// The WITH queries of a statement.
#[derive(Default)]
pub(super) struct With {
    /// In the order of their subplans.
    all: Vec<Cte>,
    /// Those in scope, the innermost last: name and place in `all`.
    visible: Vec<(String, usize)>,
}

struct Cte {
    /// The subplan that has its plan.
    number: usize,
    /// Subplans from this one up to `number` are those of subqueries within it.
    first_subplan: usize,
    columns: Vec<ScopeColumn>,
    is_volatile: bool,
    /// The outermost enclosing query whose columns it names, as a place in `Binder::around`.
    correlated_with: Option<usize>,
    /// How many queries enclose its definition.
    depth: usize,
    is_used: bool,
}

impl With {
    /// Takes all WITH queries out of scope, until they are [set](With::set_visible) again.
    pub fn take_visible(&mut self) -> Vec<(String, usize)> {
        std::mem::take(&mut self.visible)
    }

    pub fn set_visible(&mut self, visible: Vec<(String, usize)>) {
        self.visible = visible;
    }

    /// The innermost WITH query of a name.
    pub fn find(&self, name: &str) -> Option<usize> {
        fiber::charge(5 * self.visible.len());
        self.visible.iter().rfind(|(other, _)| other == name).map(|(_, place)| *place)
    }
}

impl Binder<'_> {
    /// Runs `bind` with some WITH queries in scope.
    pub(super) fn with_ctes<T>(&mut self, trees: &[ast::Cte], bind: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let outer = self.with.visible.len();
        let bound = trees.iter().try_for_each(|tree| self.define_cte(tree, outer)).and_then(|()| bind(self));
        self.with.visible.truncate(outer);
        bound
    }

    /// `outer` WITH queries in scope belong to other WITH clauses.
    fn define_cte(&mut self, tree: &ast::Cte, outer: usize) -> Result<()> {
        let ast::Cte { alias, query, from, materialized, closing_paren_token: _ } = tree;
        let alias = self.alias_clauses(alias)?;
        let (name, span) = (names::fold(alias.name), alias.name.span);
        if let Some(from) = from {
            return Err(self.other_dialect("FROM after a WITH query", from.span));
        }
        if let SetExpr::Insert(_) | SetExpr::Update(_) | SetExpr::Delete(_) = self.query_clauses(query)?.body {
            return Err(self
                .unsupported("a data-modifying statement in WITH", span)
                .with_hint("Run it as a statement of its own, in the same transaction."));
        }
        fiber::charge(5 * self.with.visible.len());
        if self.with.visible.iter().skip(outer).any(|(other, _)| *other == name) {
            let message = format!("WITH query name \"{name}\" specified more than once");
            return Err(self.error(SqlState::DUPLICATE_ALIAS, message, span));
        }
        let (first_subplan, calls) = (self.subplans.len(), self.volatile_calls);
        let (bound, correlated_with) = self.naming_around(|binder| binder.query(query));
        let (plan, columns) = self.derived(bound?, &alias)?;
        let is_volatile = self.volatile_calls > calls;
        let is_fenced = is_volatile || *materialized == Some(ast::CteAsMaterialized::Materialized);
        let plan = if is_fenced { plan.fenced() } else { plan };
        let (number, depth) = (self.subplans.len(), self.around.len());
        self.subplans.push(BoundSubplan { plan, kind: SubplanKind::Array, runs: SubplanRuns::Never, is_volatile });
        self.with.visible.push((name, self.with.all.len()));
        self.with.all.push(Cte { number, first_subplan, columns, is_volatile, correlated_with, depth, is_used: false });
        Ok(())
    }

    /// A use of the WITH query that [`With::find`] gave.
    pub(super) fn cte_rows(&mut self, name: &Name, place: usize) -> Result<(Logical, Vec<ScopeColumn>)> {
        let cte = &mut self.with.all[place];
        let is_repeated = std::mem::replace(&mut cte.is_used, true) || self.around.len() > cte.depth;
        let (number, columns, is_volatile) = (cte.number, cte.columns.clone(), cte.is_volatile);
        if let Some(depth) = cte.correlated_with {
            // It cannot run before the statement, so each use computes it.
            if is_volatile && is_repeated {
                let what = format!("using the volatile, correlated WITH query \"{}\" more than once", name.name);
                return Err(self
                    .unsupported(&what, name.span)
                    .with_hint("Use it once, and not in a further subquery."));
            }
            self.name_around(depth);
        }
        self.volatile_calls += usize::from(is_volatile);
        let rows = Expr::Subplan { number, data_type: DataType::array_of(TypeKind::Record) };
        let types = columns.iter().map(|column| column.expression.data_type()).collect();
        Ok((Logical::Generate { generator: Generator::Rows(rows), types }, columns))
    }
}
