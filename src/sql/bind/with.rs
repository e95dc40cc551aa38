//! WITH queries (common table expressions).
//!
//! Each is bound once, where it is defined, into a subplan that does not run. A use is a leaf that reads the rows of that
//! subplan. When the whole statement is bound and all uses are known, `expand` puts the plan in place of these leaves, or has
//! the subplan run once before the statement.

mod expand;
mod recursive;
mod search;

pub(super) use expand::{expand, used_by};
pub(super) use search::carried;

use super::{
    Binder, Query,
    clauses::{Alias, alias_clauses},
    relation::Name,
    scope::ScopeColumn,
};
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
use recursive::Unfinished;
use sqlparser::ast;

/// The WITH queries of a statement.
#[derive(Default)]
pub(super) struct With {
    /// Those that are bound.
    all: Vec<Cte>,
    /// Those in scope with their names, the innermost last.
    visible: Vec<(String, Visible)>,
    /// Those of WITH RECURSIVE lists.
    unfinished: Vec<Unfinished>,
    /// The place in `unfinished` of one that was named before its turn. The error that goes with it is not for the user.
    wanted: Option<usize>,
}

/// What the name of a WITH query means.
#[derive(Clone, Copy)]
pub(super) enum Visible {
    /// By its place in `With::all`.
    Defined(usize),
    /// By its place in `With::unfinished`.
    Unfinished(usize),
}

struct Cte {
    /// The subplan that has its plan.
    number: usize,
    /// Subplans from this one up to `number` are those of subqueries within it.
    first_subplan: usize,
    columns: Vec<ScopeColumn>,
    is_volatile: bool,
    /// It is written MATERIALIZED.
    is_materialized: bool,
    /// It is better computed once than for each use, and is not written NOT MATERIALIZED.
    is_worth_sharing: bool,
    /// The outermost enclosing query whose columns it names, as a place in `Binder::around`.
    correlated_with: Option<usize>,
    /// How many queries enclose its definition.
    depth: usize,
    is_used: bool,
}

impl With {
    /// Takes all WITH queries out of scope, until they are [set](With::set_visible) again.
    pub fn take_visible(&mut self) -> Vec<(String, Visible)> {
        std::mem::take(&mut self.visible)
    }

    pub fn set_visible(&mut self, visible: Vec<(String, Visible)>) {
        self.visible = visible;
    }

    /// The innermost WITH query of a name.
    pub fn find(&self, name: &str) -> Option<Visible> {
        fiber::charge(5 * self.visible.len());
        self.visible.iter().rfind(|(other, _)| other == name).map(|(_, place)| *place)
    }
}

/// Whether the rows of a plan come from an aggregate, which takes much work for few rows.
fn is_summary(mut plan: &Logical) -> bool {
    loop {
        plan = match plan {
            Logical::Project { input, .. }
            | Logical::Filter { input, .. }
            | Logical::Sort { input, .. }
            | Logical::Limit { input, .. } => input,
            Logical::Aggregate { .. } => return true,
            _ => return false,
        };
    }
}

impl Binder<'_> {
    /// Runs `bind` with the queries of a WITH clause in scope.
    pub(super) fn with_clause<T>(
        &mut self,
        clause: Option<&ast::With>,
        bind: impl FnOnce(&mut Self) -> Result<T>,
    ) -> Result<T> {
        let outer = self.with.visible.len();
        let defined = match clause {
            None => Ok(()),
            Some(ast::With { with_token: _, recursive: true, cte_tables }) => self.define_recursive(cte_tables),
            Some(ast::With { with_token: _, recursive: false, cte_tables }) => cte_tables.iter().try_for_each(|tree| {
                let name = self.new_cte_name(tree, outer)?;
                let place = self.cte(tree, |binder, _| binder.query(&tree.query))?;
                self.with.visible.push((name, Visible::Defined(place)));
                Ok(())
            }),
        };
        let bound = defined.and_then(|()| bind(self));
        self.with.visible.truncate(outer);
        bound
    }

    /// The name of the next query of a list. `outer` WITH queries in scope belong to other lists.
    fn new_cte_name(&self, tree: &ast::Cte, outer: usize) -> Result<String> {
        let (name, span) = (names::fold(&tree.alias.name), tree.alias.name.span);
        if search::is_clause(tree) {
            return Err(self.error(SqlState::SYNTAX_ERROR, "WITH query is not recursive", span));
        }
        fiber::charge(5 * self.with.visible.len());
        if self.with.visible.iter().skip(outer).any(|(other, _)| *other == name) {
            let message = format!("WITH query name \"{name}\" specified more than once");
            return Err(self.error(SqlState::DUPLICATE_ALIAS, message, span));
        }
        Ok(name)
    }

    /// Binds a WITH query, by `bind` unless it changes rows. Gives its place among all.
    fn cte(&mut self, tree: &ast::Cte, bind: impl FnOnce(&mut Self, &Alias<'_>) -> Result<Query>) -> Result<usize> {
        let ast::Cte { alias, query, from, materialized, closing_paren_token: _ } = tree;
        let alias = alias_clauses(self.source, alias)?;
        if let Some(from) = from {
            return Err(self.other_dialect("FROM after a WITH query", from.span));
        }
        let changed = self.modifying_cte(query, &names::fold(alias.name))?;
        let is_materialized = changed.is_none() && *materialized == Some(ast::CteAsMaterialized::Materialized);
        let (first_subplan, calls) = (self.subplans.len(), self.volatile_calls);
        let (bound, correlated_with) = self.naming_around(|binder| changed.map_or_else(|| bind(binder, &alias), Ok));
        let (plan, columns) = self.derived(bound?, &alias)?;
        let is_volatile = self.volatile_calls > calls;
        let is_worth_sharing = materialized.is_none() && is_summary(&plan);
        let plan = if is_volatile || is_materialized { plan.fenced() } else { plan };
        let (number, depth) = (self.subplans.len(), self.around.len());
        self.subplans.push(BoundSubplan { plan, kind: SubplanKind::Array, runs: SubplanRuns::Never, is_volatile });
        self.with.all.push(Cte {
            number,
            first_subplan,
            columns,
            is_volatile,
            is_materialized,
            is_worth_sharing,
            correlated_with,
            depth,
            is_used: false,
        });
        Ok(self.with.all.len() - 1)
    }

    /// The only use of a WITH query that the text does not have. Its subqueries are the subplans from `first_subplan` on.
    pub(super) fn unnamed_cte(&mut self, plan: Logical, first_subplan: usize, is_correlated: bool) -> Logical {
        let (number, types) = (self.subplans.len(), plan.types());
        self.subplans.push(BoundSubplan {
            plan,
            kind: SubplanKind::Array,
            runs: SubplanRuns::Never,
            is_volatile: false,
        });
        self.with.all.push(Cte {
            number,
            first_subplan,
            columns: Vec::new(),
            is_volatile: false,
            is_materialized: false,
            is_worth_sharing: false,
            correlated_with: is_correlated.then_some(0),
            depth: self.around.len(),
            is_used: true,
        });
        let rows = Expr::Subplan { number, data_type: DataType::array_of(TypeKind::Record) };
        Logical::Generate { generator: Generator::Rows(rows), types }
    }

    /// A use of the WITH query that [`With::find`] gave: its rows, its columns, and those that `*` does not show.
    pub(super) fn cte_rows(
        &mut self,
        name: &Name,
        visible: Visible,
    ) -> Result<(Logical, Vec<ScopeColumn>, Vec<ScopeColumn>)> {
        let place = match visible {
            Visible::Defined(place) => place,
            Visible::Unfinished(number) => return self.unfinished_rows(name, number),
        };
        let Cte { number, depth, .. } = self.with.all[place];
        self.check_returns_rows(&self.subplans[number].plan, &name.name, name.span)?;
        let is_in_subquery = self.is_in_subquery_since(depth);
        let cte = &mut self.with.all[place];
        let is_repeated = std::mem::replace(&mut cte.is_used, true) || is_in_subquery;
        let (columns, is_volatile) = (cte.columns.clone(), cte.is_volatile);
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
        Ok((Logical::Generate { generator: Generator::Rows(rows), types }, columns, Vec::new()))
    }
}
