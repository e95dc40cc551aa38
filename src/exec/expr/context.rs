//! What an expression may need beside its input rows.

use crate::{
    base::{
        datetime::{UNIX_EPOCH_MICROS, Zone},
        fiber,
        ids::{DatabaseId, RoleId},
        limits,
        sqlstate::SqlState,
        text::Style,
        value::Value,
        wall_clock,
    },
    catalog::{Catalog, Keyspace},
    error::{Error, Result},
    sql::{
        expr::host::{self, HostCall},
        plan::Subplan,
        settings::{DEFINITIONS, FOR_TOOLS},
    },
};
use std::{
    collections::BTreeMap,
    sync::{
        Arc, LazyLock, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

/// What changes rarely: shared by all statements of a session until a setting changes.
///
/// Another node is sent `settings` and `catalog` only with an expression that reads them: see
/// [`Function::reads_settings`](super::function::Function::reads_settings) and its neighbour.
#[derive(Clone, Debug, Default)]
pub struct SessionFacts {
    /// How values are read from and written as text; its zone is the session's. What `now` means comes from the context.
    pub style: Style,
    /// `current_user`.
    pub user: String,
    /// Its id. It is not sent to another node.
    pub role: Option<RoleId>,
    /// The owner of the SECURITY DEFINER function that is running. It is not sent either.
    pub definer: Option<RoleId>,
    pub database: String,
    /// Effective search path: schemas that exist, without pg_catalog.
    pub search_path: Vec<String>,
    /// Every setting that `current_setting` can see, by lower-case name.
    pub settings: BTreeMap<String, String>,
    /// What RESET goes back to where that is not the default, by the name as it is defined. It travels with `settings`.
    pub initial_settings: BTreeMap<String, String>,
    /// `pg_backend_pid()`.
    pub process_id: i32,
    /// What exists, as the session sees it: for the functions that describe it.
    pub catalog: Arc<Catalog>,
    /// Whose objects they are.
    pub database_id: DatabaseId,
}

impl SessionFacts {
    /// The role whose privileges count.
    pub fn current_role(&self) -> RoleId {
        let by_name = || self.catalog.roles().resolve(&self.user, &self.user).map(|role| role.id);
        self.role.unwrap_or_else(|| by_name().unwrap_or(RoleId::NOBODY))
    }

    /// The user name that the client came with.
    pub fn login_name(&self) -> &str {
        self.initial_settings.get("session_authorization").unwrap_or(&self.user)
    }
}

/// A setting that `set_config` changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingChange {
    pub name: String,
    pub value: String,
    /// Only until the transaction ends.
    pub local: bool,
}

/// How the settings differ from those that a statement began with.
#[derive(Debug, Default)]
struct ChangedSettings {
    /// What the session has yet to be given, in order.
    pending: Vec<SettingChange>,
    /// The session's facts after the last change of a setting that they may follow from, such as the role or the time zone.
    facts: Option<Arc<SessionFacts>>,
    /// The values that were changed since, by lower-case name.
    values: BTreeMap<String, String>,
    /// Both together, once a context has needed that.
    merged: Option<Arc<SessionFacts>>,
}

/// How far a statement may draw from sequences ahead of the row that it works on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Draws {
    /// It has nothing to draw ahead.
    #[default]
    None,
    /// For the rows that its reader is certain to take.
    ByDemand,
    /// Not at all, because a part of it can read such a sequence.
    Singly,
}

/// What evaluation leaves behind; shared by all copies of a context.
#[derive(Debug, Default)]
pub struct Effects {
    settings: Mutex<ChangedSettings>,
    /// Whether `settings` has anything, and whether it has facts. Most statements thus never take its lock.
    has_settings: AtomicBool,
    has_facts: AtomicBool,
    warnings: Mutex<Vec<Error>>,
    /// The results of the subqueries that were run when they were needed, by number.
    subqueries: Mutex<BTreeMap<usize, Result<Value>>>,
    /// The further rows of those that are materialized WITH queries.
    spilled_rows: Mutex<Vec<(usize, SpilledRows)>>,
    /// How long the statement is to wait, in microseconds.
    sleep_micros: AtomicU64,
    /// How many random numbers were drawn, over all rows and cores.
    draws: AtomicU64,
    /// They are those of a copy on another node: somebody has to bring them home.
    of_copy: bool,
}

impl Effects {
    /// Those of a copy that shares nothing with the context it was made from.
    pub fn of_copy() -> Arc<Effects> {
        Arc::new(Effects { of_copy: true, ..Effects::default() })
    }
}

/// Parameters, times, session facts and seeds of one statement's run. Made by the coordinator, sent to every core that
/// runs a fragment of it. Cheap to make.
#[derive(Clone, Debug)]
pub struct Context {
    pub session: Arc<SessionFacts>,
    /// It keeps the settings in `session`, whatever the statement changes.
    pub has_fixed_settings: bool,
    pub draws: Draws,
    /// `$1` … of the statement, already of the types it was planned with.
    pub parameters: Vec<Value>,
    /// Results of uncorrelated subqueries, and values of the row around a correlated one, by number.
    pub subplans: Vec<Value>,
    /// Errors of the uncorrelated subqueries that failed, by number. One is raised when a row needs that subquery's value.
    pub subplan_errors: Vec<(usize, Error)>,
    /// Of materialized WITH queries, by number: the rows that follow those in `subplans`. Only the coordinator's core can read them.
    pub spilled_rows: Vec<(usize, SpilledRows)>,
    /// The plans of all subqueries, if some of them are run for each row.
    pub correlated: Option<Arc<[Subplan]>>,
    /// When the transaction began, in microseconds since the Unix epoch: `now()`.
    pub transaction_micros: i64,
    /// When the statement came, likewise.
    pub statement_micros: i64,
    /// When this context was made, likewise.
    pub clock_micros: i64,
    /// Seed of `random()` and `gen_random_uuid()`.
    pub seed: u64,
    /// `txid_current()`.
    pub transaction_id: u64,
    /// Memory that one executor of the statement may hold, in bytes.
    pub memory_bytes_max: usize,
    /// Memory that one of its operators may hold before it puts rows aside, in bytes.
    pub work_memory_bytes: usize,
    /// Bytes of rows that one executor may have put aside.
    pub temporary_bytes_max: u64,
    /// Keyspaces that the statement's transaction has created: no other core's catalog has them yet.
    pub new_keyspaces: Vec<Arc<Keyspace>>,
    /// The catalog that the system relations show, if that is an older one than the session's.
    pub shown_catalog: Option<Arc<Catalog>>,
    /// What evaluation leaves behind. A new one for each statement.
    pub effects: Arc<Effects>,
}

/// Batches in a temporary file, which exists as long as a copy of this does.
#[derive(Clone, Debug)]
pub struct SpilledRows {
    pub file: u64,
    pub blocks: u32,
    _lease: Arc<dyn std::any::Any + Send + Sync>,
}

impl SpilledRows {
    /// The file's owner frees it when `lease` is dropped.
    pub fn new(file: u64, blocks: u32, lease: Arc<dyn std::any::Any + Send + Sync>) -> SpilledRows {
        SpilledRows { file, blocks, _lease: lease }
    }
}

/// Memory of one executor unless the coordinator says otherwise.
pub const MEMORY_BYTES_MAX: usize = 256 << 20;
/// Memory of one operator, likewise.
pub const WORK_MEMORY_BYTES: usize = 64 << 20;

/// Warnings of a statement that are told; one may come with each row.
const WARNINGS_MAX: usize = 100;

/// The facts of a session that has said nothing.
static NO_FACTS: LazyLock<Arc<SessionFacts>> = LazyLock::new(Arc::default);

impl Default for Context {
    fn default() -> Context {
        Context::of(NO_FACTS.clone())
    }
}

impl Context {
    /// The context of a statement without parameters, of which only the session is known.
    pub fn of(session: Arc<SessionFacts>) -> Context {
        Context {
            session,
            has_fixed_settings: false,
            draws: Draws::None,
            parameters: Vec::new(),
            new_keyspaces: Vec::new(),
            shown_catalog: None,
            subplans: Vec::new(),
            subplan_errors: Vec::new(),
            spilled_rows: Vec::new(),
            correlated: None,
            transaction_micros: UNIX_EPOCH_MICROS,
            statement_micros: UNIX_EPOCH_MICROS,
            clock_micros: UNIX_EPOCH_MICROS,
            seed: 0,
            transaction_id: 0,
            memory_bytes_max: MEMORY_BYTES_MAX,
            work_memory_bytes: WORK_MEMORY_BYTES,
            temporary_bytes_max: u64::MAX,
            effects: Arc::default(),
        }
    }

    /// Whether evaluation has left warnings, setting changes or a sleep for the coordinator.
    pub fn has_effects(&self) -> bool {
        let Effects { settings, warnings, sleep_micros, .. } = &*self.effects;
        sleep_micros.load(Ordering::Relaxed) > 0
            || !settings.lock().is_ok_and(|settings| settings.pending.is_empty())
            || !warnings.lock().is_ok_and(|warnings| warnings.is_empty())
    }

    /// Readies a context without such effects for another statement, which sets the parameters, times, ids and limits.
    /// False if it holds anything else of its statement, or has copies.
    pub fn clear(&mut self) -> bool {
        let Some(effects) = Arc::get_mut(&mut self.effects) else { return false };
        (self.parameters, *effects.draws.get_mut()) = (Vec::new(), 0);
        effects.subqueries.get_mut().is_ok_and(|values| values.is_empty())
            && effects.spilled_rows.get_mut().is_ok_and(|rows| rows.is_empty())
            && !*effects.has_settings.get_mut()
            && self.subplans.is_empty()
            && self.subplan_errors.is_empty()
            && self.spilled_rows.is_empty()
            && self.correlated.is_none()
            && self.new_keyspaces.is_empty()
            && self.shown_catalog.is_none()
    }

    /// The result of a subquery that runs when it is needed, if it has run.
    pub fn subquery_value(&self, number: usize) -> Option<Result<Value>> {
        self.effects.subqueries.lock().unwrap_or_else(std::sync::PoisonError::into_inner).get(&number).cloned()
    }

    /// Keeps that result for the rest of the statement.
    pub fn keep_subquery_value(&self, number: usize, value: Result<Value>) {
        self.effects.subqueries.lock().unwrap_or_else(std::sync::PoisonError::into_inner).insert(number, value);
    }

    /// The rows of a materialized WITH query or a work table that did not fit in memory.
    pub fn spilled_rows_of(&self, number: usize) -> Option<SpilledRows> {
        let shared = self.effects.spilled_rows.lock().unwrap_or_else(PoisonError::into_inner);
        self.spilled_rows.iter().chain(shared.iter()).find(|(of, _)| *of == number).map(|(_, rows)| rows.clone())
    }

    /// Shows the spilled rows of a subplan to all copies of this context.
    pub fn share_spilled_rows(&self, number: usize) {
        let own = self.spilled_rows.iter().filter(|(of, _)| *of == number).cloned();
        self.effects.spilled_rows.lock().unwrap_or_else(PoisonError::into_inner).extend(own);
    }

    /// `now()` as a timestamptz value.
    pub fn transaction_timestamp(&self) -> i64 {
        since_2000(self.transaction_micros)
    }

    /// `statement_timestamp()`.
    pub fn statement_timestamp(&self) -> i64 {
        since_2000(self.statement_micros)
    }

    /// `clock_timestamp()`. It is never before the statement began, also on a node whose clock is behind.
    pub fn clock_timestamp(&self) -> i64 {
        // The statement sleeps only after its expressions are computed, and not at all for a copy.
        let slept = if self.is_copy() { 0 } else { self.effects.sleep_micros.load(Ordering::Relaxed) };
        let now = wall_clock::micros().map_or(self.clock_micros, |now| now.max(self.clock_micros));
        since_2000(now.saturating_add_unsigned(slept))
    }

    /// When this context was made, as a timestamptz value.
    pub(super) fn start_timestamp(&self) -> i64 {
        since_2000(self.clock_micros)
    }

    /// The session's time zone.
    pub fn zone(&self) -> &Zone {
        &self.session.style.zone
    }

    /// How values are read and written, with what `now` means.
    pub fn style(&self) -> Style {
        Style { now_micros: self.transaction_timestamp(), ..self.session.style.clone() }
    }

    fn changed_settings(&self) -> MutexGuard<'_, ChangedSettings> {
        self.effects.settings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Settings that `set_config` changed since the last call, in order, for the coordinator to apply. Expressions still see them.
    pub fn take_setting_changes(&self) -> Vec<SettingChange> {
        std::mem::take(&mut self.changed_settings().pending)
    }

    /// Shows expressions a value that the session has got since the statement began.
    pub fn show_setting(&self, name: &str, value: &str) {
        let mut changed = self.changed_settings();
        changed.values.insert(name.to_ascii_lowercase(), value.to_owned());
        changed.merged = None;
        self.effects.has_settings.store(true, Ordering::Relaxed);
    }

    /// Shows expressions all settings of the session, with the role, the search path and the style that follow from them.
    pub fn show_facts(&self, facts: Arc<SessionFacts>) {
        let mut changed = self.changed_settings();
        (changed.merged, changed.facts, changed.values) = (Some(facts.clone()), Some(facts), BTreeMap::new());
        self.effects.has_settings.store(true, Ordering::Relaxed);
        self.effects.has_facts.store(true, Ordering::Relaxed);
    }

    /// Whether the statement has changed settings, and this context follows that.
    #[inline]
    pub fn follows_changes(&self) -> bool {
        self.effects.has_settings.load(Ordering::Relaxed) && !self.has_fixed_settings
    }

    /// The session's facts with the statement's changes of settings, and with the catalog of this context.
    pub fn current_session(&self) -> Arc<SessionFacts> {
        let (mut changed, own) = (self.changed_settings(), &self.session);
        if let Some(merged) = changed.merged.as_ref().filter(|it| Arc::ptr_eq(&it.catalog, &own.catalog)) {
            return merged.clone();
        }
        let mut session = SessionFacts::clone(changed.facts.as_ref().unwrap_or(own));
        (session.catalog, session.style.types) = (own.catalog.clone(), own.style.types.clone());
        session.settings.extend(changed.values.clone());
        changed.merged.insert(Arc::new(session)).clone()
    }

    /// The context for a function or a cast, if the statement may have changed the role, the search path or the style.
    #[inline]
    pub(crate) fn with_changed_session(&self) -> Option<Box<Context>> {
        if self.effects.has_facts.load(Ordering::Relaxed) && !self.has_fixed_settings { self.updated() } else { None }
    }

    #[cold]
    fn updated(&self) -> Option<Box<Context>> {
        let session = Some(self.current_session()).filter(|session| !Arc::ptr_eq(session, &self.session))?;
        fiber::charge(10 * (self.parameters.len() + self.subplans.len()));
        Some(Box::new(Context { session, ..self.clone() }))
    }

    /// The context for a plan that starts now, if the statement has changed settings. See [`Context::has_fixed_settings`].
    #[inline]
    pub fn with_current_settings(mut self: Arc<Self>, are_fixed: bool) -> Arc<Context> {
        if self.effects.has_settings.load(Ordering::Relaxed) {
            let context = Arc::make_mut(&mut self);
            (context.session, context.has_fixed_settings) = (context.current_session(), are_fixed);
        }
        self
    }

    /// Something to tell the user beside the result, unless there is much already. Of a copy on another node nobody would hear
    /// it.
    pub fn warn(&self, warning: Error) {
        let mut warnings = self.effects.warnings.lock().unwrap_or_else(PoisonError::into_inner);
        if warnings.len() < WARNINGS_MAX {
            warnings.push(warning);
        }
    }

    /// What there is to tell since the last call.
    pub fn take_warnings(&self) -> Vec<Error> {
        std::mem::take(&mut *self.effects.warnings.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// The value of a setting, with what this statement and its routines have done to it.
    pub fn setting(&self, name: &str) -> Option<String> {
        let key = name.to_ascii_lowercase();
        let changed = self.follows_changes().then(|| self.changed_settings());
        let session = changed.as_ref().and_then(|it| it.facts.as_ref()).unwrap_or(&self.session);
        let value = changed.as_ref().and_then(|it| it.values.get(&key)).or_else(|| session.settings.get(&key)).cloned();
        value.or_else(|| {
            FOR_TOOLS.iter().find(|it| it.name.eq_ignore_ascii_case(name)).map(|it| it.default_value().to_owned())
        })
    }

    /// Changes a setting of the session. Fails when the statement has changed more than a session may hold.
    pub(super) fn change_setting(&self, change: SettingChange) -> Result<()> {
        let (count, bytes) = self.record_change(change);
        fiber::charge(20 * count);
        // Each name may have a lasting and a local change.
        if count > 2 * (limits::CUSTOM_SETTINGS_MAX + DEFINITIONS.len()) || bytes > limits::SESSION_SETTINGS_BYTES_MAX {
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "too many or too long configuration parameters")
                .with_hint("Call set_config for fewer names."));
        }
        // A refusal ends the statement at the host. Without a host, the change is left for the end of the statement.
        _ = host::call(HostCall::ChangeSetting);
        Ok(())
    }

    /// Drops the changes that a new one overrides; gives the number and the bytes of all that are left.
    fn record_change(&self, change: SettingChange) -> (usize, usize) {
        self.show_setting(&change.name, &change.value);
        let changes = &mut self.changed_settings().pending;
        changes.retain(|earlier| earlier.name != change.name || change.local && !earlier.local);
        changes.push(change);
        (changes.len(), changes.iter().map(|change| change.name.len() + change.value.len()).sum())
    }

    /// Has the statement wait before it ends. It does not for rows that another node computes.
    pub(super) fn sleep(&self, seconds: f64) {
        let micros = seconds.clamp(0.0, f64::from(u32::MAX)) * 1e6;
        self.effects.sleep_micros.fetch_add(micros as u64, Ordering::Relaxed);
    }

    /// How long the statement is to wait since the last call, by `pg_sleep`. That is for the coordinator to do: functions are
    /// pure.
    pub fn take_sleep(&self) -> Duration {
        Duration::from_micros(self.effects.sleep_micros.swap(0, Ordering::Relaxed))
    }

    /// Whether it came from another node, so that what evaluation leaves behind is not seen there.
    pub fn is_copy(&self) -> bool {
        self.effects.of_copy
    }

    /// Adds changes that were taken from this context, or from a copy that has no part in its effects.
    pub fn add_setting_changes(&self, changes: Vec<SettingChange>) {
        changes.into_iter().for_each(|change| _ = self.record_change(change));
    }

    /// The seed of a copy that counts its random numbers by itself.
    pub fn draw_seed(&self) -> u64 {
        self.draw() as u64
    }

    /// The next 128 random bits: a hash of the seed, the statement's times and a counter. Two statements meet only when
    /// all of these do.
    pub(super) fn draw(&self) -> u128 {
        self.numbered_draw().1
    }

    /// The same, with the number of the draws before it.
    pub(super) fn numbered_draw(&self) -> (u64, u128) {
        let number = self.effects.draws.fetch_add(1, Ordering::Relaxed);
        let mut bytes = [0; 28];
        bytes[..8].copy_from_slice(&number.to_le_bytes());
        bytes[8..16].copy_from_slice(&self.statement_micros.to_le_bytes());
        bytes[16..24].copy_from_slice(&self.clock_micros.to_le_bytes());
        bytes[24..].copy_from_slice(&self.session.process_id.to_le_bytes());
        (number, xxhash_rust::xxh3::xxh3_128_with_seed(&bytes, self.seed))
    }
}

/// Microseconds since the Unix epoch as PostgreSQL counts, since 2000.
fn since_2000(unix_micros: i64) -> i64 {
    unix_micros.saturating_sub(UNIX_EPOCH_MICROS)
}
