//! A prepared statement: its text, its syntax tree, and its plan, which is made again when the search path or the catalog has
//! changed.

use super::{admit::Retained, ddl::CatalogStamp, live::Live, newer::Newer, session::Session};
use crate::{
    base::{
        sqlstate::SqlState,
        text::Style,
        types::{DataType, TypeKind},
    },
    catalog::{Catalog, Index, Table, TableStatistics},
    error::{Error, Result},
    sql::{
        self,
        expr::Expr,
        parse::Parsed,
        plan::{Body, ChangeFound, Field, Statement, statistics::Statistics},
        utility::Utility,
    },
};
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::Arc,
};

/// How often a statement is planned when the catalog keeps changing meanwhile.
pub(super) const PLAN_TRIES_MAX: usize = 10;

/// A statement ready to run any number of times.
pub struct Prepared {
    parsed: Parsed,
    /// Parameter types and result columns as told to the client; a new plan must not change them.
    parameters: Vec<DataType>,
    fields: Rc<[Field]>,
    /// Also true of a query without columns.
    returns_rows: bool,
    /// EXECUTE or FETCH: its columns are those of whatever has the name at the time.
    forwards: bool,
    /// How its literals were read when it was prepared; a new plan reads them in the same way.
    style: Style,
    fixes_clock: bool,
    plan: RefCell<Plan>,
    /// What its tree and plan take, if it is kept.
    memory: Option<Retained>,
    was_run: Cell<bool>,
}

struct Plan {
    statement: Arc<Statement>,
    /// What it was planned for.
    search_path: Rc<[String]>,
    catalog: CatalogStamp,
    /// Indexes that it leaves aside.
    newer: Newer,
}

impl Prepared {
    /// Binds and plans a statement in a session. Parameter types of oid 0 are left to inference.
    pub(super) async fn new(session: &Session, parsed: Parsed, parameter_oids: &[u32]) -> Result<Prepared> {
        Prepared::with_clock(session, parsed, parameter_oids, false).await
    }

    /// The same with a choice of [`fixes_clock`](sql::BindContext::fixes_clock).
    pub(super) async fn with_clock(
        session: &Session,
        parsed: Parsed,
        parameter_oids: &[u32],
        fixes_clock: bool,
    ) -> Result<Prepared> {
        let types: Vec<Option<DataType>> = parameter_oids.iter().map(|&oid| declared_type(oid)).collect();
        let style = if fixes_clock { session.style() } else { session.settings.style().clone() };
        let plan = Plan::new(session, &parsed, &types, &style, fixes_clock).await?;
        let statement = &plan.statement;
        let (fields, returns_rows) = match target_of(session, statement) {
            Some(target) => (target.shared_fields(), target.returns_rows),
            None => {
                let is_query = matches!(statement.body, Body::Query(_) | Body::PointRead(_));
                (statement.fields.as_slice().into(), is_query || !statement.fields.is_empty())
            }
        };
        // The protocol counts them in 16 bits. The binder's own limit is lower.
        if u16::try_from(fields.len()).is_err() {
            return Err(Error::new(SqlState::TOO_MANY_COLUMNS, "the result has too many columns"));
        }
        Ok(Prepared {
            parameters: statement.parameters.clone(),
            fields,
            returns_rows,
            forwards: matches!(
                statement.body,
                Body::Utility(Utility::Execute { .. } | Utility::Fetch { moves: false, .. })
            ),
            style,
            fixes_clock,
            plan: RefCell::new(plan),
            parsed,
            memory: None,
            was_run: Cell::new(false),
        })
    }

    /// The same, with the memory that it takes.
    pub(super) fn keeping(self, memory: Retained) -> Prepared {
        Prepared { memory: Some(memory), ..self }
    }

    /// It is run.
    pub(super) fn note_run(&self) {
        self.was_run.set(true);
    }

    /// Whether it keeps memory that counts, and has served its purpose at least once.
    pub(super) fn is_long_and_was_run(&self) -> bool {
        self.was_run.get() && self.memory.as_ref().is_some_and(Retained::is_large)
    }

    /// Fails if it returns other columns than the client was told.
    pub(super) fn check_fields(&self, told: &[Field]) -> Result<()> {
        check_types(&self.fields, told)
    }

    /// The statement as parsed.
    pub fn parsed(&self) -> &Parsed {
        &self.parsed
    }

    /// Types of its parameters.
    pub fn parameters(&self) -> &[DataType] {
        &self.parameters
    }

    /// Columns it returns; empty for none.
    pub fn fields(&self) -> &[Field] {
        &self.fields
    }

    /// Whether it answers with rows, which may have no columns.
    pub fn returns_rows(&self) -> bool {
        self.returns_rows
    }

    /// Whether its columns are out of date: it is an EXECUTE or FETCH, and the name now means something else.
    pub(super) fn has_other_target(&self, session: &Session) -> bool {
        self.forwards && {
            let target = target_of(session, &self.plan.borrow().statement);
            let (fields, returns_rows) = target.map_or((&[][..], false), |found| (found.fields(), found.returns_rows));
            returns_rows != self.returns_rows || self.check_fields(fields).is_err()
        }
    }

    /// The command tag of a portal that is run again after its last row.
    pub(super) fn exhausted_tag(&self) -> &'static str {
        match &self.plan.borrow().statement.body {
            Body::Insert(_) => "INSERT 0 0",
            Body::Update(_) | Body::ChangeFound(ChangeFound { updated: Some(_), .. }) => "UPDATE 0",
            Body::Delete(_) | Body::ChangeFound(_) => "DELETE 0",
            Body::Explain(_) => "EXPLAIN",
            Body::Utility(Utility::Show(_)) => "SHOW",
            Body::Utility(Utility::Fetch { .. }) => "FETCH 0",
            _ => "SELECT 0",
        }
    }

    /// Whether it is a SELECT, VALUES or TABLE.
    pub(super) fn is_query(&self) -> bool {
        matches!(self.plan.borrow().statement.body, Body::Query(_) | Body::PointRead(_))
    }

    /// Its columns, to keep.
    pub(super) fn shared_fields(&self) -> Rc<[Field]> {
        self.fields.clone()
    }

    /// The plan, made anew if what it depends on has changed.
    pub(super) async fn statement(&self, session: &Session) -> Result<Arc<Statement>> {
        match self.cached(session) {
            Some(statement) => Ok(statement),
            // Boxed: every statement would have to have room for it.
            None => Box::pin(self.replan(session)).await,
        }
    }

    fn cached(&self, session: &Session) -> Option<Arc<Statement>> {
        let plan = self.plan.borrow();
        let is_valid = plan.catalog == CatalogStamp::of(&session.catalog(), session.transaction.as_ref())
            && plan.newer == session.newer()
            && plan.search_path == *session.settings.search_path();
        is_valid.then(|| plan.statement.clone())
    }

    async fn replan(&self, session: &Session) -> Result<Arc<Statement>> {
        let types: Vec<Option<DataType>> = self.parameters.iter().copied().map(Some).collect();
        for _ in 0..PLAN_TRIES_MAX {
            let plan = Plan::new(session, &self.parsed, &types, &self.style, self.fixes_clock).await?;
            if !self.forwards {
                check_types(&plan.statement.fields, &self.fields).map_err(Error::with_stale_catalog)?;
            }
            // Planning yields, so others may have changed the catalog since it began. A change of other tables counts as coming
            // after this statement.
            let fresh = session.has_same_tables(&plan.statement).then(|| plan.statement.clone());
            *self.plan.borrow_mut() = plan;
            if let Some(statement) = fresh {
                return Ok(statement);
            }
        }
        Err(Error::new(SqlState::SERIALIZATION_FAILURE, "the catalog kept changing while the statement was planned")
            .with_hint("Run the transaction again."))
    }
}

impl Plan {
    /// Binds and plans. A name or a type that does not fit may be right in a catalog that this node has not received yet.
    async fn new(
        session: &Session,
        parsed: &Parsed,
        types: &[Option<DataType>],
        style: &Style,
        fixes_clock: bool,
    ) -> Result<Plan> {
        let version = session.committed_catalog_version();
        match Plan::with_known_catalog(session, parsed, types, style, fixes_clock).await {
            Err(error) if matches!(error.state().as_str().get(..2), Some("22" | "3F" | "42")) => {
                session.refresh_catalog().await?;
                if session.committed_catalog_version() == version {
                    return Err(error);
                }
                Plan::with_known_catalog(session, parsed, types, style, fixes_clock).await
            }
            planned => planned,
        }
    }

    async fn with_known_catalog(
        session: &Session,
        parsed: &Parsed,
        types: &[Option<DataType>],
        style: &Style,
        fixes_clock: bool,
    ) -> Result<Plan> {
        let (catalog, newer) = (session.catalog(), session.newer());
        let prepare = |bind: &sql::BindContext| sql::prepare(parsed, &sql::BindContext { fixes_clock, ..*bind }, types);
        let work = || session.with_bind_context(&catalog, style, prepare).map(Arc::new);
        Ok(Plan {
            statement: session.preemptible(work).await?,
            search_path: session.settings.search_path().clone(),
            catalog: CatalogStamp::of(&catalog, session.transaction.as_ref()),
            newer,
        })
    }
}

/// The statement whose rows an EXECUTE or a FETCH returns.
fn target_of<'a>(session: &'a Session, statement: &Statement) -> Option<&'a Prepared> {
    match &statement.body {
        Body::Utility(Utility::Execute { name, .. }) => session.prepared.get(name).map(Rc::as_ref),
        Body::Utility(Utility::Fetch { name, moves: false, .. }) => {
            session.portals.get(name).map(|portal| portal.prepared.as_ref())
        }
        _ => None,
    }
}

/// Whether a statement failed, without any effect, because its new plan returns other columns than its first one.
pub(super) fn has_new_columns(error: &Error) -> bool {
    error.is_stale_catalog() && error.state() == SqlState::FEATURE_NOT_SUPPORTED
}

fn check_types(fields: &[Field], told: &[Field]) -> Result<()> {
    let same = |(field, told): (&Field, &Field)| field.data_type == told.data_type && field.name == told.name;
    if fields.len() == told.len() && fields.iter().zip(told).all(same) {
        return Ok(());
    }
    Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, "cached plan must not change result type")
        .with_hint("Prepare the statement again."))
}

fn declared_type(oid: u32) -> Option<DataType> {
    DataType::from_oid(oid).filter(|data_type| data_type.kind != TypeKind::Unknown)
}

/// What the optimizer may know of the tables of a catalog.
struct Known<'a> {
    catalog: &'a Catalog,
    live: &'a Live,
    cores: usize,
    newer: Newer,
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

    fn is_filled(&self, index: &Index) -> bool {
        !self.newer.has_index(index)
    }
}

impl Session {
    /// Runs parsing or planning so that other tasks get their turns, and a timeout or a cancel request stops it. `work` must
    /// not keep a `RefCell` of the core borrowed.
    pub(super) async fn preemptible<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<T> {
        self.cancel.race(self.core.shard.env().run_preemptible(work)).await
    }

    /// The DEFAULT of a column as an expression of its type.
    pub(super) fn bind_default(&self, text: &str, data_type: DataType) -> Result<Expr> {
        self.with_bind_context(&self.catalog(), self.settings.style(), |bind| {
            sql::bind::default_value(text, data_type, bind)
        })
    }

    pub(super) fn with_bind_context<T>(
        &self,
        catalog: &Catalog,
        style: &Style,
        body: impl FnOnce(&sql::BindContext) -> Result<T>,
    ) -> Result<T> {
        let settings = |name: &str| self.settings.get(name);
        let (live, cores) = (&*self.core.live, usize::from(self.core.shard.count()));
        let statistics = Known { catalog, live, cores, newer: self.newer() };
        body(&sql::BindContext {
            catalog,
            database: self.database,
            search_path: self.settings.search_path(),
            user: &self.user,
            settings: &settings,
            style,
            fixes_clock: false,
            statistics: &statistics,
        })
    }
}
