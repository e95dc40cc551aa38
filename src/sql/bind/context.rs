//! The context of one statement, which every binder of it shares.
//!
//! A statement reaches stored SQL: views, defaults, constraints and the bodies of inlined functions. Each text gets a binder of its
//! own, because it has names of its own. Privileges and depths belong to the statement, so they are kept here, where a new binder
//! cannot start them again. Leaving a privilege unchecked takes a call of [`BindState::unevaluated`].

use crate::{
    base::{fiber, ids::DatabaseId, text::Style},
    catalog::Catalog,
    error::Result,
    sql::{
        actor::{Actor, Need, Scope},
        expr::{kinds, registry, resolve::Slot},
        optimize::parameters::Given,
        plan::statistics::Statistics,
    },
};
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
};

/// How deeply defaults, constraints and inlined bodies may refer to each other.
const DEFINITION_DEPTH_MAX: usize = 100;

/// What binding may look at.
pub struct BindContext<'a> {
    pub catalog: &'a Catalog,
    pub database: DatabaseId,
    /// Schemas in the order they are searched, `$user` resolved, without the implicit `pg_catalog`.
    pub search_path: &'a [String],
    pub actor: Actor<'a>,
    /// Values of the session's settings.
    pub settings: &'a dyn Fn(&str) -> Option<String>,
    /// How the literals of the statement are read.
    pub style: &'a Style,
    /// Whether `'now'` and `'today'` mean the time in `style`, as in a prepared statement, or are read when the plan runs.
    pub fixes_clock: bool,
    pub statistics: &'a dyn Statistics,
    pub state: &'a BindState,
}

impl<'a> BindContext<'a> {
    /// The part that checks of privileges look at.
    pub fn scope(&self) -> Scope<'a> {
        Scope { actor: self.actor, database: self.database, search_path: self.search_path, style: self.style }
    }

    /// Fails for a function that some node of the cluster lacks.
    pub(super) fn require_known(&self, entry: &registry::Entry) -> Result<()> {
        entry.feature.map_or(Ok(()), |feature| self.statistics.require_feature(feature))
    }

    /// Records that the statement calls an overload of a built-in function.
    pub(super) fn need_built_in(&self, name: &str, declared: &'static [Slot]) {
        if let Some(function) = self.catalog.secured_function(self.database, || registry::key(name, declared)) {
            self.state.need(Need::BuiltIn(function.oid()));
        }
        // PostgreSQL defines these as calls of `pg_sleep`, so revoking that stops them too.
        if matches!(name, "pg_sleep_for" | "pg_sleep_until") {
            self.need_built_in("pg_sleep", &[kinds::FLOAT8]);
        }
    }
}

/// What binding a statement has required and used up so far.
#[derive(Default)]
pub struct BindState {
    needs: RefCell<Vec<Need>>,
    definition_depth: Cell<usize>,
    /// The plan holds for no other session or time: a literal may contain the clock, or it depends on an unusual setting.
    pub is_private: Cell<bool>,
    /// The statement uses a view with `security_barrier`.
    pub(super) has_barrier_view: Cell<bool>,
    /// What the plan may assume of the statement's parameters.
    pub given: RefCell<Given>,
    /// The plan is for the second run of a locking cursor, in which a lock skips a row that the transaction has changed.
    pub is_for_fetch: Cell<bool>,
    /// The plan runs once, now and with the given values, so it may fix a past time that is relative or a parameter.
    pub fixes_times: Cell<bool>,
    /// It has left such a time open instead.
    pub has_open_time: Cell<bool>,
    /// Levels of expressions around the one that is being bound.
    pub(super) expression_depth: Cell<usize>,
    /// See [`count_implied`](super::size::count_implied).
    pub(super) implied_nodes: Cell<usize>,
    /// The functions whose bodies are being inlined, the outermost first.
    pub(super) inlined: RefCell<Vec<u32>>,
    /// The names of the tables that need a mark on their rows (`presence.rs`).
    pub(super) marked_tables: RefCell<BTreeSet<String>>,
    /// Only within [`BindState::with_domains`]: the domain of each scalar subquery, by the address of its tree.
    pub(super) subquery_domains: RefCell<Option<BTreeMap<usize, Option<u32>>>>,
}

impl BindState {
    /// Records a privilege.
    pub(super) fn need(&self, need: Need) {
        let mut needs = self.needs.borrow_mut();
        if !needs.contains(&need) {
            needs.push(need);
        }
    }

    /// The privileges that no statement or program has taken with it. The creator of the context checks them.
    pub fn into_needs(self) -> Vec<Need> {
        self.needs.into_inner()
    }

    /// Binds something that carries its own privileges, and gives those with it.
    pub(super) fn with_needs<T>(&self, bind: impl FnOnce() -> Result<T>) -> Result<(T, Vec<Need>)> {
        let outer = self.needs.take();
        let bound = bind();
        let needs = self.needs.replace(outer);
        Ok((bound?, needs))
    }

    /// Binds SQL that is only checked, compared or printed, and so needs no privileges.
    pub fn unevaluated<T>(&self, bind: impl FnOnce() -> Result<T>) -> Result<T> {
        self.with_needs(bind).map(|(bound, _)| bound)
    }

    /// Binds a query so that all its fields have their domains.
    pub fn with_domains<T>(&self, bind: impl FnOnce() -> T) -> T {
        let outer = self.subquery_domains.replace(Some(BTreeMap::new()));
        let bound = bind();
        self.subquery_domains.replace(outer);
        bound
    }

    /// Binds a text with a new binder; 54001 if definitions refer to each other without end. The caller counts the nodes that it keeps.
    pub(super) fn nested<T>(&self, bind: impl FnOnce() -> Result<T>) -> Result<T> {
        let (depth, nodes) = (self.definition_depth.get(), self.implied_nodes.get());
        if depth >= DEFINITION_DEPTH_MAX {
            return Err(fiber::stack_overflow());
        }
        self.definition_depth.set(depth + 1);
        let bound = bind();
        self.definition_depth.set(depth);
        self.implied_nodes.set(nodes);
        bound
    }
}
