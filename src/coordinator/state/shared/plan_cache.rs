//! The plans that the sessions of one core share, by the text of their statements or by its shape (`session/literals.rs`).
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
        ids::{DatabaseId, RoleId, TableId},
        value::Value,
    },
    coordinator::state::{activity::Running, connection::Connection, settings::PlannerSettings},
    sql::{
        bind::literal_values::LiteralReader,
        execute::memory::Held,
        parse::{Parsed, shape::Shape},
        plan::Field,
        statement::Statement,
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
/// Texts on one core, and as many shapes. The session memory may evict them sooner.
const PLANS_MAX: usize = 1024;
/// What an entry takes besides its key and its plan.
const ENTRY_BYTES: usize = 256;
/// The statements of a shape between two attempts at a generic plan.
const REFUSED_RUNS: u32 = 256;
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

/// A plan from the cache.
pub struct Found {
    pub plan: Rc<SharedPlan>,
    /// For a generic plan: the client's statement, and its literals as the plan's parameters.
    pub literals: Option<(Rc<Parsed>, Vec<Value>)>,
}

impl Found {
    /// The statement that was looked up.
    pub fn parsed(&self) -> &Parsed {
        self.literals.as_ref().map_or(&*self.plan.parsed, |(parsed, _)| &**parsed)
    }
}

/// A plan that a session has looked up ahead of its use.
pub struct PlanHit {
    found: Found,
    scope: Scope,
}

impl PlanHit {
    /// Keeps what was found for a key without parameter types.
    pub fn new(key: PlanKey<'_>, found: Found) -> PlanHit {
        PlanHit { found, scope: key.scope }
    }

    /// The plan, if `parsed` is a copy of its statement and the session still has the same key.
    pub fn plan_of(self, connection: &Connection, parsed: &Parsed) -> Option<Found> {
        let is_same = std::ptr::eq(self.found.parsed().script_text(), parsed.script_text());
        (is_same && self.scope.is_current(connection)).then_some(self.found)
    }
}

/// Identifies a plan in the cache.
pub struct PlanKey<'a> {
    /// That of a script, or the key of a shape.
    text: &'a [u8],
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
        Some(PlanKey::new(text.as_bytes(), parameter_oids, Scope::of(connection, fixes_clock)?))
    }

    #[inline]
    fn new(text: &'a [u8], parameter_oids: &'a [u32], scope: Scope) -> Self {
        let hash = FixedState.hash_one((text, parameter_oids, &scope));
        PlanKey { text, parameter_oids, scope, hash }
    }
}

/// The plan of all statements with one shape.
pub struct GenericPlan {
    /// Its syntax tree is that of one of them.
    pub shared: Rc<SharedPlan>,
    pub reader: LiteralReader,
}

/// What the cache keeps for a shape.
pub enum ShapeEntry {
    Generic(Rc<GenericPlan>),
    /// Only these literals may vary, and at least one may not. The shape that has the others in its key has an entry of its own.
    Narrowed(Vec<bool>),
    /// It has no generic plan. The statement that showed this may have been unusual, so this counts down to another attempt.
    Refused(Cell<u32>),
}

impl ShapeEntry {
    pub fn refused() -> ShapeEntry {
        ShapeEntry::Refused(Cell::new(REFUSED_RUNS))
    }
}

/// The result of looking for a generic plan.
pub enum ShapeLookup {
    Found(Rc<GenericPlan>),
    /// The shape has recurred, so an entry is worth making.
    Due,
    Nothing,
}

struct Entry<T> {
    value: T,
    text: Box<[u8]>,
    scope: Scope,
    parameter_oids: Box<[u32]>,
    /// Of the plan's tables, when it was made.
    rows: Vec<(TableId, Option<f64>)>,
    /// The generation of the live row counts that `rows` was last compared with.
    compared_at: Cell<u64>,
    _memory: Held,
}

impl<T> Entry<T> {
    fn has_key(&self, key: &PlanKey<'_>) -> bool {
        self.scope == key.scope && *self.parameter_oids == *key.parameter_oids && *self.text == *key.text
    }

    fn fits_row_counts(&self, core: &Core) -> bool {
        let generation = core.live.generation();
        if self.compared_at.get() != generation
            && self.rows.iter().all(|(table, then)| is_near(row_count(core, *table), *then))
        {
            self.compared_at.set(generation);
        }
        self.compared_at.get() == generation
    }
}

fn row_count(core: &Core, table: TableId) -> Option<f64> {
    let catalog = core.shard.catalog();
    core.live.rows(&catalog, catalog.table(table)?)
}

fn is_near(now: Option<f64>, then: Option<f64>) -> bool {
    match (now, then) {
        (Some(now), Some(then)) => now.max(then) <= GROWTH_MAX * now.min(then),
        _ => now.is_none() && then.is_none(),
    }
}

/// Entries by the hashes of their keys. Two keys with the same hash replace each other.
struct Entries<T>(RefCell<HashMap<u64, Rc<Cached<Entry<T>>>>>);

impl<T> Default for Entries<T> {
    fn default() -> Self {
        Entries(RefCell::default())
    }
}

impl<T: 'static> Entries<T> {
    #[inline]
    fn get(&self, core: &Core, key: &PlanKey<'_>) -> Option<Rc<Entry<T>>> {
        let entry = self.0.borrow().get(&key.hash)?.get()?;
        (entry.has_key(key) && entry.fits_row_counts(core)).then_some(entry)
    }

    /// Keeps a value, which may hold `plan`, if the session still has the key and the core has room.
    fn insert(&self, connection: &Connection, key: &PlanKey<'_>, value: T, plan: Option<&SharedPlan>) {
        if !key.scope.is_current(connection) {
            return;
        }
        // The syntax tree has the text of the script too, with comments that the statement's own lacks.
        let own_bytes = ENTRY_BYTES + 2 * key.text.len() + size_of_val(key.parameter_oids) + key.scope.settings.bytes();
        let core = &connection.core;
        let Some(memory) = core.session_memory.hold_if_room(plan.map_or(0, |plan| plan.bytes) + own_bytes) else {
            return;
        };
        let tables = plan.into_iter().flat_map(|plan| &plan.statement.dependencies);
        let entry = Entry {
            rows: tables.map(|(table, _)| (*table, row_count(core, *table))).collect(),
            compared_at: Cell::new(core.live.generation()),
            value,
            text: key.text.into(),
            scope: key.scope.clone(),
            parameter_oids: key.parameter_oids.into(),
            _memory: memory,
        };
        let mut entries = self.0.borrow_mut();
        if entries.len() >= PLANS_MAX {
            // Keeps those that were used since the last sweep, but frees enough that sweeps are rare.
            let mut places = 0..PLANS_MAX / 8 * 7;
            entries.retain(|_, entry| !entry.evict_if_unused() && places.next().is_some());
        }
        entries.insert(key.hash, core.session_memory.cache(Rc::new(entry)));
    }
}

/// The plan cache of one core.
#[derive(Default)]
pub struct PlanCache {
    texts: Entries<Rc<SharedPlan>>,
    shapes: Entries<ShapeEntry>,
    /// Those of the scope of all entries.
    versions: Cell<(u64, u64)>,
    /// Each slot has the last two hashes that fell into it, so that two statements cannot keep each other out.
    seen: RefCell<Vec<[u16; 2]>>,
}

impl PlanCache {
    /// The plan for a key, unless its tables have changed too much in size.
    pub fn get(&self, core: &Core, key: &PlanKey<'_>) -> Option<Rc<SharedPlan>> {
        if self.versions.replace(key.scope.versions) != key.scope.versions {
            self.texts.0.take();
            self.shapes.0.take();
        }
        self.texts.get(core, key).map(|entry| entry.value.clone())
    }

    /// Offers the plan that a session has made after a miss. If the statement has recurred, the cache calls `plan` and says so.
    pub fn offer(&self, connection: &Connection, key: &PlanKey<'_>, plan: impl FnOnce() -> SharedPlan) -> bool {
        let has_recurred = self.has_seen(key.hash);
        if has_recurred {
            let plan = Rc::new(plan());
            self.texts.insert(connection, key, plan.clone(), Some(&*plan));
        }
        has_recurred
    }

    /// Looks for a generic plan after a miss of the text's own key. It narrows the shape to the literals that are known to vary.
    pub fn get_shape(&self, core: &Core, of_text: &PlanKey<'_>, shape: &mut Shape<'_>) -> ShapeLookup {
        loop {
            let text = shape.key();
            let key = PlanKey::new(&text, &[], of_text.scope.clone());
            let entry = self.shapes.get(core, &key);
            let is_due = match entry.as_ref().map(|entry| &entry.value) {
                Some(ShapeEntry::Generic(plan)) => return ShapeLookup::Found(plan.clone()),
                Some(ShapeEntry::Narrowed(may_vary)) => {
                    shape.narrow(may_vary);
                    continue;
                }
                Some(ShapeEntry::Refused(runs)) => runs.replace(runs.get().saturating_sub(1)) == 0,
                None => self.has_seen(key.hash),
            };
            return if is_due { ShapeLookup::Due } else { ShapeLookup::Nothing };
        }
    }

    /// Keeps the entry of a shape that was due.
    pub fn insert_shape(&self, connection: &Connection, of_text: &PlanKey<'_>, shape: &Shape<'_>, entry: ShapeEntry) {
        let plan = if let ShapeEntry::Generic(plan) = &entry { Some(plan.shared.clone()) } else { None };
        self.shapes.insert(connection, &PlanKey::new(&shape.key(), &[], of_text.scope.clone()), entry, plan.as_deref());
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
