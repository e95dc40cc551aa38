//! The plans that the sessions of one core share, by the text of their statements.
//!
//! A hit must give the plan that the session would make itself. So the key has all that the binder and the optimizer read of a
//! session, and the cache holds the plans of one version of the catalog and the topology. A session with a catalog of its own
//! (uncommitted DDL, temporary objects), or with a snapshot that is older than a table or an index, has no key. Row counts are
//! the only input that may differ, by a bounded factor.
//!
//! A statement enters the cache when it is planned for the second time, so that texts with ever new literals evict nothing.

use super::{Core, session_memory::Cached};
use crate::{
    base::{
        hash::{FixedState, HashMap},
        ids::{DatabaseId, RoleId},
    },
    coordinator::state::{activity::Running, connection::Connection, settings::PlannerSettings},
    sql::{
        execute::memory::Held,
        parse::Parsed,
        plan::{Field, Statement},
    },
    txn::Broken,
};
use std::{
    cell::{Cell, OnceCell, RefCell},
    hash::BuildHasher,
    rc::Rc,
    sync::Arc,
};

/// Longer texts are mostly literals, which seldom recur.
const TEXT_BYTES_MAX: usize = 8 << 10;
/// Plans on one core. The session memory may evict them sooner.
const PLANS_MAX: usize = 1024;
/// Slots for the hashes of statements that were planned before.
const SEEN_SLOTS: usize = 8192;
/// A plan is made again when one of its tables has grown or shrunk by this factor.
const GROWTH_MAX: f64 = 1.5;

/// What the sessions that prepare one statement have in common.
pub struct SharedPlan {
    pub parsed: Rc<Parsed>,
    pub statement: Arc<Statement>,
    pub fields: Rc<[Field]>,
    /// The listener's encoding of `fields`.
    pub description: Rc<OnceCell<Box<[u8]>>>,
    /// Its entry in the statistics views, once it has run.
    pub running: RefCell<Option<Rc<Running>>>,
    /// About how much memory it takes.
    pub bytes: usize,
}

/// The inputs of planning besides the statement itself.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Scope {
    /// Of the catalog and the topology.
    versions: (u64, u64),
    database: DatabaseId,
    /// With the names in `settings` and the catalog, it determines the roles that the session acts as.
    login: RoleId,
    fixes_clock: bool,
    settings: Rc<PlannerSettings>,
}

impl Scope {
    /// `None` if the session can share no plan now.
    fn of(connection: &Connection, fixes_clock: bool) -> Option<Scope> {
        let (catalog, shard) = (connection.shared_catalog_version()?, &connection.core.shard);
        if !connection.has_shortcuts() || connection.definer.is_some() || !connection.newer().is_empty() {
            return None;
        }
        let catalog = if shard.transactions().is_broken(Broken::KeepsCachedPlans) { 0 } else { catalog };
        Some(Scope {
            versions: (catalog, shard.router().topology().version),
            database: connection.database,
            login: connection.login_role(),
            fixes_clock,
            settings: connection.settings.planner().clone(),
        })
    }

    /// Whether the session still has this scope. The catalog may change whenever it yields.
    fn is_current(&self, connection: &Connection) -> bool {
        Scope::of(connection, self.fixes_clock).is_some_and(|now| now == *self)
    }
}

/// A plan that a session has looked up ahead of its use.
pub struct PlanHit {
    plan: Rc<SharedPlan>,
    scope: Scope,
}

impl PlanHit {
    /// Keeps the result of [`PlanCache::get`] for a key without parameter types.
    pub fn new(key: PlanKey<'_>, plan: Rc<SharedPlan>) -> PlanHit {
        PlanHit { plan, scope: key.scope }
    }

    /// The plan, if `parsed` is a copy of its statement and the session still has the same key.
    pub fn plan_of(self, connection: &Connection, parsed: &Parsed) -> Option<Rc<SharedPlan>> {
        let is_same = std::ptr::eq(self.plan.parsed.script_text(), parsed.script_text());
        (is_same && self.scope.is_current(connection)).then_some(self.plan)
    }
}

/// Identifies a plan in the cache.
pub struct PlanKey<'a> {
    text: &'a str,
    parameter_oids: &'a [u32],
    scope: Scope,
    hash: u64,
}

impl<'a> PlanKey<'a> {
    /// `None` if the session can share no plan for this text now.
    pub fn of(connection: &Connection, text: &'a str, parameter_oids: &'a [u32], fixes_clock: bool) -> Option<Self> {
        if text.len() + size_of_val(parameter_oids) > TEXT_BYTES_MAX {
            return None;
        }
        let scope = Scope::of(connection, fixes_clock)?;
        let hash = FixedState.hash_one((text, parameter_oids, &scope));
        Some(PlanKey { text, parameter_oids, scope, hash })
    }
}

struct Entry {
    plan: Rc<SharedPlan>,
    scope: Scope,
    parameter_oids: Box<[u32]>,
    /// Of the plan's tables, when it was made.
    rows: Vec<Option<f64>>,
    /// The generation of the live row counts that `rows` was last compared with.
    compared_at: Cell<u64>,
    _memory: Held,
}

impl Entry {
    fn has_key(&self, key: &PlanKey<'_>) -> bool {
        self.scope == key.scope
            && *self.parameter_oids == *key.parameter_oids
            && self.plan.parsed.script_text() == key.text
    }

    fn fits_row_counts(&self, core: &Core) -> bool {
        let generation = core.live.generation();
        if self.compared_at.get() != generation
            && row_counts(core, &self.plan.statement).iter().zip(&self.rows).all(|(now, then)| is_near(*now, *then))
        {
            self.compared_at.set(generation);
        }
        self.compared_at.get() == generation
    }
}

fn row_counts(core: &Core, statement: &Statement) -> Vec<Option<f64>> {
    let catalog = core.shard.catalog();
    statement.dependencies.iter().map(|(table, _)| core.live.rows(&catalog, catalog.table(*table)?)).collect()
}

fn is_near(now: Option<f64>, then: Option<f64>) -> bool {
    match (now, then) {
        (Some(now), Some(then)) => now.max(then) <= GROWTH_MAX * now.min(then),
        _ => now.is_none() && then.is_none(),
    }
}

/// The plan cache of one core.
#[derive(Default)]
pub struct PlanCache {
    /// By the hashes of their keys. Two keys with the same hash replace each other.
    entries: RefCell<HashMap<u64, Rc<Cached<Entry>>>>,
    /// Those of the scope of all entries.
    versions: Cell<(u64, u64)>,
    /// Each slot has the last two hashes that fell into it, so that two statements cannot keep each other out.
    seen: RefCell<Vec<[u16; 2]>>,
}

impl PlanCache {
    /// The plan for a key, unless its tables have changed too much in size.
    pub fn get(&self, core: &Core, key: &PlanKey<'_>) -> Option<Rc<SharedPlan>> {
        if self.versions.replace(key.scope.versions) != key.scope.versions {
            self.entries.take();
        }
        let entry = self.entries.borrow().get(&key.hash)?.get()?;
        (entry.has_key(key) && entry.fits_row_counts(core)).then(|| entry.plan.clone())
    }

    /// Offers the plan that a session has made after a miss. The cache calls `plan` if the statement has recurred.
    pub fn offer(&self, connection: &Connection, key: PlanKey<'_>, plan: impl FnOnce() -> SharedPlan) {
        if !self.has_seen(key.hash) || !key.scope.is_current(connection) {
            return;
        }
        let (core, plan) = (&connection.core, Rc::new(plan()));
        // The text of the script may have comments that the statement's own lacks.
        let own_bytes = key.text.len() + size_of_val(key.parameter_oids) + key.scope.settings.bytes();
        let Some(memory) = core.session_memory.hold_if_room(plan.bytes + own_bytes) else { return };
        let entry = Entry {
            rows: row_counts(core, &plan.statement),
            compared_at: Cell::new(core.live.generation()),
            plan,
            scope: key.scope,
            parameter_oids: key.parameter_oids.into(),
            _memory: memory,
        };
        let mut entries = self.entries.borrow_mut();
        if entries.len() >= PLANS_MAX {
            // Keeps those that were used since the last sweep, but frees enough that sweeps are rare.
            let mut places = 0..PLANS_MAX / 8 * 7;
            entries.retain(|_, entry| !entry.evict_if_unused() && places.next().is_some());
        }
        entries.insert(key.hash, core.session_memory.cache(Rc::new(entry)));
    }

    /// Records a hash, and says whether it was recorded before. It may err either way.
    fn has_seen(&self, hash: u64) -> bool {
        let mut seen = self.seen.borrow_mut();
        seen.resize(SEEN_SLOTS, [0; 2]);
        let (slot, mark) = (&mut seen[hash as usize % SEEN_SLOTS], (hash >> 48) as u16);
        let is_known = slot.contains(&mark);
        if !is_known {
            *slot = [mark, slot[0]];
        }
        is_known
    }
}
