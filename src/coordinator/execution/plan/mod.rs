//! Planning a statement, and planning it again when the search path, the role or the catalog has changed.
//!
//! Privileges are checked when a plan is made, so running a cached one costs no check. As in PostgreSQL, a statement that is not
//! allowed can be prepared, and fails when it runs.

pub mod generic;
pub mod pinned;
pub mod plan_size;
pub mod stamp;

use super::{
    multi,
    nested::tables_in_use::is_followed,
    query::past::{PastCatalogs, other_columns},
    read::pipelined,
};
use crate::{
    base::{
        boxed::boxed,
        features::Feature,
        ids::{IndexId, RoleId, TableId},
        sqlstate::SqlState,
        text::Style,
        types::{DataType, TypeCatalog, TypeKind},
        value::Value,
    },
    catalog::{Catalog, Index, Privileges, Table, TableStatistics, past::PastCatalog},
    cluster::tablet_count,
    coordinator::state::{
        activity::live::Live,
        connection::Connection,
        settings::PlannerSettings,
        shared::plan_cache::SharedPlan,
        transaction::{lifecycle::tables_needing, visibility::Newer},
    },
    error::{Error, Result},
    sql::{
        self,
        expr::{Context, SessionFacts},
        optimize::parameters::{Given, PlanChoice},
        parse::Parsed,
        plan::{
            Field,
            statistics::{Parallelism, Statistics},
        },
        statement::{MultiUse, Statement},
    },
};
use plan_size::plans_of;
use stamp::CatalogStamp;
use std::{
    cell::{OnceCell, Ref, RefCell},
    rc::Rc,
    sync::Arc,
};

/// How often a statement is planned when the catalog keeps changing meanwhile.
pub const PLAN_TRIES_MAX: usize = 10;

/// A parsed statement with its newest plan.
pub struct CachedPlan {
    parsed: Rc<Parsed>,
    /// As told to the client; a new plan must not change them.
    parameters: Vec<DataType>,
    /// The result columns that the client was told, which a new plan must not change. `None` if they may change.
    fixed_fields: Option<Rc<[Field]>>,
    /// How its literals were read the first time; a new plan reads them in the same way.
    style: Style,
    fixes_clock: bool,
    plan: RefCell<Plan>,
}

struct Plan {
    statement: Arc<Statement>,
    /// What it was planned for.
    settings: Rc<PlannerSettings>,
    catalog: CatalogStamp,
    /// The version of the session's identity, if that may run it, and the owner of the SECURITY DEFINER function that runs.
    allowed_for: Option<(u64, Option<RoleId>)>,
    /// Indexes that it leaves aside.
    newer: Newer,
    /// The tables that it updates or deletes from, and whether a cursor followed their rows.
    followed: Vec<(TableId, bool)>,
    /// See [`sql::bind::BindState::is_private`].
    is_private: bool,
    is_short: OnceCell<bool>,
}

impl CachedPlan {
    /// Binds and plans a statement. Parameter types of oid 0 are left to inference. For `fixes_clock` see
    /// [`sql::BindContext::fixes_clock`].
    pub async fn new(
        connection: &Connection,
        parsed: Parsed,
        parameter_oids: &[u32],
        fixes_clock: bool,
    ) -> Result<CachedPlan> {
        let types: Vec<Option<DataType>> = parameter_oids.iter().map(|&oid| declared_type(connection, oid)).collect();
        let style = if fixes_clock { connection.style() } else { connection.settings.style().clone() };
        let plan = Plan::new(connection, &parsed, &types, &style, fixes_clock).await?;
        Ok(CachedPlan::of(Rc::new(parsed), plan, style, fixes_clock))
    }

    /// Binds and plans a statement whose parameters have these types.
    pub async fn with_types(connection: &Connection, parsed: Parsed, types: &[DataType]) -> Result<CachedPlan> {
        CachedPlan::with_style(connection, parsed, types, (connection.settings.style().clone(), false)).await
    }

    /// The same with the [`CachedPlan::literal_style`] of an earlier plan.
    pub async fn with_style(
        connection: &Connection,
        parsed: Parsed,
        types: &[DataType],
        (style, fixes_clock): (Style, bool),
    ) -> Result<CachedPlan> {
        let types = Vec::from_iter(types.iter().copied().map(Some));
        let plan = Plan::new(connection, &parsed, &types, &style, fixes_clock).await?;
        Ok(CachedPlan::of(Rc::new(parsed), plan, style, fixes_clock))
    }

    /// Takes over what the plan cache has for the session's key. `None` if a cursor of the session needs another plan.
    pub fn from_shared(connection: &Connection, shared: &SharedPlan, fixes_clock: bool) -> Option<CachedPlan> {
        let catalog = CatalogStamp::Committed(connection.shared_catalog_version()?);
        let plan = Plan::of(connection, shared.statement.clone(), catalog, Newer::default());
        let style = if fixes_clock { connection.style() } else { connection.settings.style().clone() };
        plan.is_shareable().then(|| CachedPlan::of(shared.parsed.clone(), plan, style, fixes_clock))
    }

    /// Makes a [generic] plan that of a [stand-in](Parsed::stand_in). Any new plan is one of that statement's own text.
    pub fn stand_for(&mut self, parsed: Rc<Parsed>) {
        self.parsed = parsed;
        self.parameters.clear();
    }

    /// Makes the next admission plan the statement again.
    pub fn invalidate(&self) {
        self.plan.borrow_mut().allowed_for = None;
    }

    /// The syntax tree and the newest plan, if other sessions with the same key may take them over.
    pub fn to_share(&self) -> Option<(Rc<Parsed>, Arc<Statement>)> {
        let plan = self.plan.borrow();
        plan.is_shareable().then(|| (self.parsed.clone(), plan.statement.clone()))
    }

    fn of(parsed: Rc<Parsed>, plan: Plan, style: Style, fixes_clock: bool) -> CachedPlan {
        let parameters = plan.statement.parameters.clone();
        CachedPlan { parsed, parameters, fixed_fields: None, style, fixes_clock, plan: RefCell::new(plan) }
    }

    /// How its literals are read, and whether that fixes the meaning of `'now'`.
    pub fn literal_style(&self) -> (Style, bool) {
        (self.style.clone(), self.fixes_clock)
    }

    /// From now on a new plan with other result columns is an error (0A000).
    pub fn fix_fields(&mut self, fields: Rc<[Field]>) {
        self.fixed_fields = Some(fields);
    }

    /// Whether [`CachedPlan::fix_fields`] was called.
    pub fn has_fixed_fields(&self) -> bool {
        self.fixed_fields.is_some()
    }

    /// The statement as parsed.
    pub fn parsed(&self) -> &Parsed {
        &self.parsed
    }

    /// Types of its parameters.
    pub fn parameters(&self) -> &[DataType] {
        &self.parameters
    }

    /// The newest plan, which may be out of date.
    #[inline(always)]
    pub fn last(&self) -> Ref<'_, Statement> {
        Ref::map(self.plan.borrow(), |plan| &*plan.statement)
    }

    /// The same, for a caller that may keep it.
    #[inline]
    pub fn last_shared(&self) -> Ref<'_, Arc<Statement>> {
        Ref::map(self.plan.borrow(), |plan| &plan.statement)
    }

    /// Whether the newest plan may run ahead of its turn in a pipeline.
    pub fn is_short(&self) -> bool {
        let plan = self.plan.borrow();
        *plan.is_short.get_or_init(|| pipelined::is_short_query(&plan.statement))
    }

    /// The plan, made anew if what it depends on has changed.
    pub async fn statement(&self, connection: &Connection) -> Result<Arc<Statement>> {
        // Boxed: every statement would have to have room for them.
        let statement = match self.cached(connection) {
            Some(statement) => statement,
            None => boxed(self.replan(connection)).await?,
        };
        if connection.catalog_change().is_some() {
            pinned::check_statement(connection, &statement)?;
        }
        if statement.multi_use != MultiUse::None && multi::scans_own_writes(connection, &statement) {
            return boxed(self.for_one_run(connection, None, false)).await;
        }
        Ok(statement)
    }

    /// The plan to run with these values: `general`, which is current, unless it [wants them](Statement::wants_values).
    #[inline]
    pub async fn for_values(
        &self,
        connection: &Connection,
        general: Arc<Statement>,
        values: &[Value],
    ) -> Result<Arc<Statement>> {
        // Boxed: every statement would have to have room for it.
        if general.wants_values() {
            boxed(self.replan_for_values(connection, general, values)).await
        } else {
            Ok(general)
        }
    }

    async fn replan_for_values(
        &self,
        connection: &Connection,
        general: Arc<Statement>,
        values: &[Value],
    ) -> Result<Arc<Statement>> {
        if general.has_open_time() {
            let statement = self.for_one_run(connection, Some(values), false).await?;
            if check_types(&statement.fields, &general.fields).is_ok() {
                return Ok(statement);
            }
            // A relative time may have passed a schema change, which a new plan then follows.
            self.invalidate();
            return Err(other_columns());
        }
        let is_current = || self.cached(connection).is_some_and(|cached| Arc::ptr_eq(&cached, &general));
        let mode = connection.settings.get("plan_cache_mode");
        if mode.as_deref() == Some("force_generic_plan") || values.len() != self.parameters.len() || !is_current() {
            return Ok(general);
        }
        let Some(sensitivity) = &general.sensitivity else { return Ok(general) };
        let is_forced = mode.as_deref() == Some("force_custom_plan");
        // All are bound with the same catalog and role, so they need the privileges that were checked for `general`.
        match if is_forced { PlanChoice::ForValues } else { sensitivity.choose(values) } {
            PlanChoice::Kept(kept) => return Ok(kept),
            PlanChoice::ForPattern(pattern) => {
                let statement = self.bind_given(connection, values, true).await?;
                if !is_current() {
                    return Ok(general);
                }
                let plan = statement.sensitivity.is_none().then(|| Arc::new(statement));
                sensitivity.keep(pattern, plan.as_ref());
                if let Some(plan) = plan {
                    return Ok(plan);
                }
            }
            PlanChoice::ForValues => {}
        }
        let statement = self.bind_given(connection, values, false).await?;
        sensitivity.note(is_forced || scans_of(&statement) != scans_of(&general));
        Ok(if is_current() { Arc::new(statement) } else { general })
    }

    /// Plans the statement with what is [`Given`].
    async fn bind_given(&self, connection: &Connection, values: &[Value], only_nulls: bool) -> Result<Statement> {
        let types: Vec<Option<DataType>> = self.parameters.iter().copied().map(Some).collect();
        let prepare = |bind: &sql::BindContext| {
            bind.state.given.replace(Given { values: values.to_vec(), only_nulls });
            sql::prepare(&self.parsed, &sql::BindContext { fixes_clock: self.fixes_clock, ..*bind }, &types)
        };
        bind_with_history(connection, &connection.catalog(), &self.style, prepare).await
    }

    /// A plan for one run, which contains the transaction's writes to multi-leader tables. With the parameters it also
    /// fixes open times. See also [`sql::bind::BindState::is_for_fetch`].
    pub(super) async fn for_one_run(
        &self,
        connection: &Connection,
        values: Option<&[Value]>,
        is_for_fetch: bool,
    ) -> Result<Arc<Statement>> {
        let (catalog, own) = (connection.catalog(), connection.replicas().own);
        let types: Vec<Option<DataType>> = self.parameters.iter().copied().map(Some).collect();
        let prepare = |bind: &sql::BindContext| {
            bind.state.is_for_fetch.set(is_for_fetch);
            if let Some(values) = values.filter(|values| self.last().wants_values() && values.len() == types.len()) {
                bind.state.given.replace(Given { values: values.to_vec(), only_nulls: false });
                bind.state.fixes_times.set(true);
            }
            let (bind, buffer) = (sql::BindContext { fixes_clock: self.fixes_clock, ..*bind }, own.buffer());
            let buffer = buffer.as_deref();
            let rows = |table: &Table| Vec::from_iter(buffer.into_iter().flat_map(|buffer| buffer.rows(table)));
            sql::prepare_with_own_rows(&self.parsed, &bind, &types, Some(&rows))
        };
        let statement = bind_with_history(connection, &catalog, &self.style, prepare).await?;
        connection.authorize(&statement).await.map(|()| Arc::new(statement))
    }

    /// The newest plan, if it is current and the session may run it.
    pub fn cached(&self, connection: &Connection) -> Option<Arc<Statement>> {
        let plan = self.plan.borrow();
        let is_valid =
            plan.catalog.is_seen_by(connection) && plan.newer == connection.newer() && plan.suits(connection);
        is_valid.then(|| plan.statement.clone())
    }

    /// The same for a session that sees this version of the shared catalog, and whose snapshot is not older.
    #[inline]
    pub fn cached_at(&self, connection: &Connection, version: u64) -> Option<Arc<Statement>> {
        self.is_valid_at(connection, version).then(|| self.plan.borrow().statement.clone())
    }

    /// Whether [`CachedPlan::cached_at`] has a plan.
    #[inline]
    pub fn is_valid_at(&self, connection: &Connection, version: u64) -> bool {
        let plan = self.plan.borrow();
        let is_current =
            matches!(plan.catalog, CatalogStamp::Committed(own) if own == version) && plan.newer.is_empty();
        is_current && plan.suits(connection)
    }

    async fn replan(&self, connection: &Connection) -> Result<Arc<Statement>> {
        let types: Vec<Option<DataType>> = self.parameters.iter().copied().map(Some).collect();
        for _ in 0..PLAN_TRIES_MAX {
            let plan = Plan::new(connection, &self.parsed, &types, &self.style, self.fixes_clock).await?;
            if let Some(told) = &self.fixed_fields {
                check_types(&plan.statement.fields, told).map_err(Error::with_stale_catalog)?;
            }
            if connection.authorize(&plan.statement).await.is_err() {
                // This node may not have received a grant yet.
                connection.refresh_catalog().await?;
                connection.authorize(&plan.statement).await?;
            }
            // Planning yields, so others may have changed the catalog since it began. A change of other tables counts as coming
            // after this statement.
            let fresh = connection.has_same_tables(&plan.statement).then(|| plan.statement.clone());
            *self.plan.borrow_mut() = plan;
            if let Some(statement) = fresh {
                return Ok(statement);
            }
        }
        Err(catalog_keeps_changing())
    }
}

impl Plan {
    /// A statement that was planned for the session as it is now, and that it may run.
    fn of(connection: &Connection, statement: Arc<Statement>, catalog: CatalogStamp, newer: Newer) -> Plan {
        let followed = tables_needing(&statement, &[Privileges::UPDATE, Privileges::DELETE])
            .map(|table| (table, is_followed(connection, table)))
            .collect();
        Plan {
            followed,
            statement,
            allowed_for: Some((connection.settings.identity_version(), connection.definer)),
            settings: connection.settings.planner().clone(),
            catalog,
            newer,
            is_private: false,
            is_short: OnceCell::new(),
        }
    }

    /// Whether the session still has the role, the settings and the cursors that it was made for.
    #[inline]
    fn suits(&self, connection: &Connection) -> bool {
        self.allowed_for == Some((connection.settings.identity_version(), connection.definer))
            && self.settings.plans_like(connection.settings.planner())
            && self.followed.iter().all(|(table, was)| is_followed(connection, *table) == *was)
    }

    fn is_shareable(&self) -> bool {
        !self.is_private && self.allowed_for.is_some() && self.followed.iter().all(|(_, is_followed)| !is_followed)
    }

    /// Binds and plans. A name or a type that does not fit may be right in a catalog that this node has not received yet.
    async fn new(
        connection: &Connection,
        parsed: &Parsed,
        types: &[Option<DataType>],
        style: &Style,
        fixes_clock: bool,
    ) -> Result<Plan> {
        let version = connection.committed_catalog_version();
        match Plan::with_known_catalog(connection, parsed, types, style, fixes_clock).await {
            Err(error) if matches!(error.state().as_str().get(..2), Some("22" | "3F" | "42")) => {
                connection.refresh_catalog().await?;
                if connection.committed_catalog_version() == version {
                    return Err(error);
                }
                Plan::with_known_catalog(connection, parsed, types, style, fixes_clock).await
            }
            planned => planned,
        }
    }

    async fn with_known_catalog(
        connection: &Connection,
        parsed: &Parsed,
        types: &[Option<DataType>],
        style: &Style,
        fixes_clock: bool,
    ) -> Result<Plan> {
        let (catalog, newer) = (connection.catalog(), connection.newer());
        let prepare = |bind: &sql::BindContext| {
            let statement = sql::prepare(parsed, &sql::BindContext { fixes_clock, ..*bind }, types)?;
            sql::bind::constants::check(&statement)?;
            let is_allowed = sql::access::check(&statement, &catalog, bind.scope()).is_ok();
            Ok((is_allowed, bind.state.is_private.get(), Arc::new(statement)))
        };
        let (is_allowed, is_private, statement) = bind_with_history(connection, &catalog, style, prepare).await?;
        let plan = Plan::of(connection, statement, CatalogStamp::of(&catalog, connection.catalog_change()), newer);
        Ok(Plan { allowed_for: plan.allowed_for.filter(|_| is_allowed), is_private, ..plan })
    }
}

/// The table, the index and the number of bounds of each scan.
fn scans_of(statement: &Statement) -> Vec<(TableId, IndexId, usize)> {
    let mut scans = Vec::new();
    for plan in plans_of(statement) {
        multi::each_scan(plan, &mut |scan| scans.push((scan.table.id, scan.index, scan.bounds.len())));
    }
    scans
}

/// The error after [`PLAN_TRIES_MAX`] plans were each out of date before they could run.
pub fn catalog_keeps_changing() -> Error {
    Error::new(SqlState::SERIALIZATION_FAILURE, "the catalog kept changing while the statement was planned")
        .with_hint("Run the transaction again.")
}

pub fn check_types(fields: &[Field], told: &[Field]) -> Result<()> {
    let same = |(field, told): (&Field, &Field)| field.data_type == told.data_type && field.name == told.name;
    if fields.len() == told.len() && fields.iter().zip(told).all(same) {
        return Ok(());
    }
    Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, "cached plan must not change result type")
        .with_hint("Prepare the statement again."))
}

fn declared_type(connection: &Connection, oid: u32) -> Option<DataType> {
    let found = DataType::from_oid(oid).or_else(|| {
        let catalog = connection.catalog();
        (catalog.database_of_type(oid) == Some(connection.database)).then_some(catalog.type_of_oid(oid)?.data_type)
    });
    found.filter(|data_type| data_type.kind != TypeKind::Unknown)
}

/// What the optimizer may know of the tables of a catalog.
struct Known<'a> {
    connection: &'a Connection,
    catalog: &'a Catalog,
    live: &'a Live,
    past: &'a PastCatalogs,
    cores: usize,
    newer: Newer,
    /// Read once, so that all estimates of a statement agree.
    clock: OnceCell<Context>,
}

impl Statistics for Known<'_> {
    fn rows(&self, table: &Table) -> Option<f64> {
        self.live.rows(self.catalog, table)
    }

    fn analyzed(&self, table: &Table) -> Option<&TableStatistics> {
        self.catalog.statistics(table).map(Arc::as_ref)
    }

    fn cores(&self) -> usize {
        self.cores
    }

    fn clock(&self) -> Option<&Context> {
        Some(self.clock.get_or_init(|| {
            let connection = self.connection;
            let facts = SessionFacts { style: connection.settings.style().clone(), ..SessionFacts::default() };
            let now = *self.past.now_micros.get_or_init(|| connection.core.shard.env().wall_micros());
            Context { transaction_micros: now, statement_micros: now, ..Context::of(Arc::new(facts)) }
        }))
    }

    fn parallelism(&self) -> Parallelism {
        let shard = &self.connection.core.shard;
        let workers = shard.fragments().workers().len();
        let mode = self.connection.settings.planner().exchange_mode();
        let tablets_per_core =
            if workers > self.cores { tablet_count::wanted_per_core(&shard.router().topology()) } else { 1 };
        Parallelism { mode, workers, tablets_per_core, has_network: workers > self.cores }
    }

    fn is_enabled(&self, feature: Feature) -> bool {
        self.connection.core.shard.router().is_enabled(feature)
    }

    fn require_feature(&self, feature: Feature) -> Result<()> {
        self.connection.core.shard.router().require_feature(feature)
    }

    fn is_followed(&self, table: &Table) -> bool {
        is_followed(self.connection, table.id)
    }

    fn catalog_at(&self, micros: i64) -> Result<Arc<PastCatalog>> {
        self.past.get(micros)
    }

    fn is_filled(&self, index: &Index) -> bool {
        !self.newer.has_index(index)
    }
}

/// Binds as the session's role. A statement takes the privileges that it needs with it. Those of anything else that `body` binds,
/// such as a default for COPY, are checked here.
pub fn with_bind_context<T>(
    connection: &Connection,
    catalog: &Catalog,
    style: &Style,
    body: impl FnOnce(&sql::BindContext) -> Result<T>,
) -> Result<T> {
    bind_once(connection, (catalog, &PastCatalogs::default()), style, body)
}

/// The same in a fiber, for a statement that may have AS OF SYSTEM TIME. `body` runs once more for each time that it names.
pub async fn bind_with_history<T>(
    connection: &Connection,
    catalog: &Catalog,
    style: &Style,
    body: impl Fn(&sql::BindContext) -> Result<T>,
) -> Result<T> {
    let mut past = PastCatalogs::default();
    loop {
        let micros = {
            let bound = connection.preemptible().run(|| bind_once(connection, (catalog, &past), style, &body)).await;
            let Some(micros) = past.take_missing() else { return bound };
            micros
        };
        boxed(past.fetch(connection, micros)).await?;
    }
}

fn bind_once<T>(
    connection: &Connection,
    (catalog, past): (&Catalog, &PastCatalogs),
    style: &Style,
    body: impl FnOnce(&sql::BindContext) -> Result<T>,
) -> Result<T> {
    let (live, cores) = (&*connection.core.live, usize::from(connection.core.shard.count()));
    let statistics =
        Known { connection, catalog, live, past, cores, newer: connection.newer(), clock: OnceCell::new() };
    connection.with_scope(catalog, |scope| {
        let state = sql::bind::BindState::default();
        let settings = |name: &str| {
            state.is_private.update(|is_private| is_private || !PlannerSettings::covers(name));
            connection.settings.get(name)
        };
        let bound = body(&sql::BindContext {
            catalog,
            database: connection.database,
            search_path: scope.search_path,
            actor: scope.actor,
            settings: &settings,
            style,
            fixes_clock: false,
            statistics: &statistics,
            state: &state,
        })?;
        sql::access::check_needs(&state.into_needs(), catalog, scope.actor.role).map(|()| bound)
    })
}
