//! A prepared statement: its plan, the columns that the client was told, and the memory that it takes.

use super::{Session, statements::Definition};
use crate::{
    base::{
        batch::value_bytes,
        sqlstate::SqlState,
        types::{DataType, TypeCatalog},
        value::Value,
    },
    coordinator::{
        execution::{
            nested::parse_generated,
            plan::{CachedPlan, check_types, plan_size::kept_bytes},
        },
        state::shared::plan_cache::SharedPlan,
    },
    error::{Error, Result},
    sql::{
        execute::memory::Held,
        parse::{Parsed, Tree},
        plan::{ChangeFound, Field},
        statement::{Body, Statement},
        utility::Utility,
    },
};
use std::{
    cell::{Cell, OnceCell},
    rc::{Rc, Weak},
    sync::Arc,
};

/// A statement ready to run any number of times.
pub struct Prepared {
    plan: CachedPlan,
    /// Result columns as told to the client.
    fields: Rc<[Field]>,
    /// The listener's encoding of them.
    description: Rc<OnceCell<Box<[u8]>>>,
    /// The entry of the plan cache that its first plan came from.
    pub(super) origin: Weak<SharedPlan>,
    /// If that plan is generic (`literals.rs`), the values that each run passes to it. The client then passes none.
    pub(super) literals: Option<Vec<Value>>,
    /// Also true of a query without columns.
    returns_rows: bool,
    /// EXECUTE or FETCH: its columns are those of whatever has the name at the time.
    forwards: bool,
    /// What its tree and plan take, if it is kept.
    _memory: Option<Held>,
    was_run: Cell<bool>,
    /// The numbers and type oids of the parameters that were declared with user-defined types, whose domains each run checks.
    pub(super) user_types: Vec<(usize, u32)>,
    pub(super) tracked: super::activity::Tracked,
}

impl Prepared {
    /// Binds and plans a statement in a session. Parameter types of oid 0 are left to inference.
    pub(super) async fn new(session: &Session, parsed: Parsed, parameter_oids: &[u32]) -> Result<Prepared> {
        let plan = CachedPlan::new(&session.connection, parsed, parameter_oids, false).await?;
        let mut prepared = Prepared::of(session, plan)?;
        prepared.declare(session, parameter_oids);
        Ok(prepared)
    }

    /// Makes a portal without a name for a statement of a job, which means all rows of the tables that the session's role owns. That
    /// holds only for this text, not for its triggers and functions. A client with the same text cannot find its plan in the cache.
    pub(in crate::coordinator) async fn bind_generated(
        session: &mut Session,
        text: &str,
        values: Vec<Value>,
    ) -> Result<()> {
        session.check_serving()?;
        session.begin_running()?;
        let parsed = parse_generated(&session.connection, text).await?;
        let prepared = Prepared::new(session, parsed, &[]).await?;
        // While it is held, it is not evicted and parsed again as a client's text.
        let _held = super::statements::insert(session, "", prepared)?;
        session.bind("", "", values).await
    }

    /// The client has declared these parameter types, and may learn the columns before the statement runs.
    pub(super) fn declare(&mut self, session: &Session, parameter_oids: &[u32]) {
        let (catalog, database) = (session.connection.catalog(), Some(session.connection.database));
        let is_user_type = |oid: u32| catalog.database_of_type(oid) == database;
        self.user_types = parameter_oids.iter().copied().enumerate().filter(|(_, oid)| is_user_type(*oid)).collect();
        if !self.forwards {
            self.plan.fix_fields(self.fields.clone());
        }
    }

    /// A statement whose plan came from the plan cache.
    pub(super) fn from_shared(
        session: &Session,
        plan: CachedPlan,
        shared: &Rc<SharedPlan>,
        literals: Option<Vec<Value>>,
    ) -> Prepared {
        Prepared {
            plan,
            fields: shared.fields.clone(),
            description: shared.description.clone(),
            origin: Rc::downgrade(shared),
            literals,
            returns_rows: is_query(&shared.parsed, &shared.statement) || !shared.fields.is_empty(),
            forwards: false,
            _memory: None,
            was_run: Cell::new(false),
            user_types: Vec::new(),
            tracked: super::activity::Tracked::new(session),
        }
    }

    /// Its entry for the plan cache, with the result of [`CachedPlan::to_share`].
    pub(super) fn shared_plan(&self, parsed: Rc<Parsed>, statement: Arc<Statement>) -> SharedPlan {
        let (fields, description) = (self.fields.clone(), self.description.clone());
        SharedPlan { parsed, statement, fields, description, running: Default::default(), bytes: self.bytes() }
    }

    /// About how much memory its tree and plan take. Shared ones count in full, since it may outlast the cache's entry.
    pub(super) fn bytes(&self) -> usize {
        let own = |values: &[Value]| 2 * self.parsed().text.len() + values.iter().map(value_bytes).sum::<usize>();
        self.origin.upgrade().map_or_else(|| kept_bytes(&self.plan), |shared| shared.bytes)
            + self.literals.as_deref().map_or(0, own)
    }

    /// Turns the values that the client has bound into those of its plan.
    #[inline]
    pub(super) fn add_literals(&self, values: &mut Vec<Value>) {
        if let Some(literals) = &self.literals {
            values.clone_from(literals);
        }
    }

    /// Where the listener keeps its encoding of [`Prepared::fields`].
    pub fn description(&self) -> &OnceCell<Box<[u8]>> {
        &self.description
    }

    /// A statement that was prepared before, with a new plan. 0A000 if that has other columns than the client was told.
    pub(super) fn again(session: &Session, plan: CachedPlan, definition: &Definition) -> Result<Prepared> {
        let mut prepared = Prepared::of(session, plan)?;
        if !prepared.forwards {
            prepared.check_fields(&definition.fields)?;
            prepared.plan.fix_fields(prepared.fields.clone());
        }
        prepared.user_types.clone_from(&definition.user_types);
        prepared.tracked.history = definition.history.clone();
        Ok(prepared)
    }

    /// Stands for a query with these columns that a function has begun. Its own plan is never run.
    pub(super) async fn of_running_query(session: &Session, fields: Rc<[Field]>) -> Result<Prepared> {
        let plan = CachedPlan::new(&session.connection, session.parse_one("SELECT").await?, &[], false).await?;
        Ok(Prepared { fields, ..Prepared::of(session, plan)? })
    }

    /// A statement whose columns may still change with its plan.
    pub(super) fn of(session: &Session, plan: CachedPlan) -> Result<Prepared> {
        let statement = plan.last();
        let (fields, returns_rows) = match target_of(session, &statement) {
            Some(target) => target,
            None => {
                let is_query = is_query(plan.parsed(), &statement);
                (statement.fields.as_slice().into(), is_query || !statement.fields.is_empty())
            }
        };
        // The protocol counts them in 16 bits. The binder's own limit is lower.
        if u16::try_from(fields.len()).is_err() {
            return Err(Error::new(SqlState::TOO_MANY_COLUMNS, "the result has too many columns"));
        }
        let forwards = matches!(
            statement.body,
            Body::Utility(Utility::Execute { within: None, .. } | Utility::Fetch { moves: false, .. })
        );
        drop(statement);
        Ok(Prepared {
            plan,
            fields,
            description: Rc::default(),
            origin: Weak::new(),
            literals: None,
            returns_rows,
            forwards,
            _memory: None,
            was_run: Cell::new(false),
            user_types: Vec::new(),
            tracked: super::activity::Tracked::new(session),
        })
    }

    pub(super) fn plan(&self) -> &CachedPlan {
        &self.plan
    }

    /// The columns of the rows that `statement`, a plan of this statement, returns.
    #[inline]
    pub(super) fn fields_of(&self, statement: &Statement) -> Rc<[Field]> {
        if self.plan.has_fixed_fields() || self.check_fields(&statement.fields).is_ok() {
            return self.shared_fields();
        }
        statement.fields.as_slice().into()
    }

    /// The same, with the memory that it takes.
    pub(super) fn keeping(self, memory: Held) -> Prepared {
        Prepared { _memory: Some(memory), ..self }
    }

    /// It is run.
    pub(super) fn note_run(&self) {
        self.was_run.set(true);
    }

    pub(super) fn was_run(&self) -> bool {
        self.was_run.get()
    }

    /// Fails if it returns other columns than the client was told.
    pub(super) fn check_fields(&self, told: &[Field]) -> Result<()> {
        check_types(&self.fields, told)
    }

    /// The statement as parsed.
    pub fn parsed(&self) -> &Parsed {
        self.plan.parsed()
    }

    /// Types of its parameters.
    pub fn parameters(&self) -> &[DataType] {
        self.plan.parameters()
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
    #[inline]
    pub(super) fn has_other_target(&self, session: &Session) -> bool {
        self.forwards && {
            let (fields, returns_rows) = target_of(session, &self.plan.last()).unwrap_or_default();
            returns_rows != self.returns_rows || self.check_fields(&fields).is_err()
        }
    }

    /// The command tag of a portal that is run again after its last row.
    pub(super) fn exhausted_tag(&self) -> &'static str {
        match &self.plan.last().body {
            Body::Insert(_) => "INSERT 0 0",
            Body::Update(_) | Body::ChangeFound(ChangeFound { updated: Some(_), .. }) => "UPDATE 0",
            Body::Delete(_) | Body::ChangeFound(_) => "DELETE 0",
            body @ Body::Write(_) => match body.command() {
                "INSERT" => "INSERT 0 0",
                "UPDATE" => "UPDATE 0",
                "DELETE" => "DELETE 0",
                _ => "SELECT 0",
            },
            Body::Explain(_) => "EXPLAIN",
            Body::Utility(Utility::Show(_) | Utility::ShowListing(_)) => "SHOW",
            Body::Utility(Utility::Fetch { .. }) => "FETCH 0",
            _ => "SELECT 0",
        }
    }

    /// Whether it is a SELECT, VALUES or TABLE.
    pub(super) fn is_query(&self) -> bool {
        is_query(self.parsed(), &self.plan.last())
    }

    /// Its columns, to keep.
    pub(super) fn shared_fields(&self) -> Rc<[Field]> {
        self.fields.clone()
    }
}

/// CALL and DO have the plan of a query too.
fn is_query(parsed: &Parsed, statement: &Statement) -> bool {
    matches!(statement.body, Body::Query(_) | Body::PointRead(_)) && !matches!(parsed.tree(), Tree::Routine(_))
}

/// The columns of the statement that an EXECUTE or a FETCH names, and whether it returns rows.
fn target_of(session: &Session, statement: &Statement) -> Option<(Rc<[Field]>, bool)> {
    match &statement.body {
        Body::Utility(Utility::Execute { name, within: None, .. }) => {
            session.prepared.get(name).map(|target| (target.fields.clone(), target.returns_rows))
        }
        Body::Utility(Utility::Fetch { name, moves: false, .. }) => {
            session.portals.get(name).map(|portal| (portal.prepared.shared_fields(), portal.prepared.returns_rows))
        }
        _ => None,
    }
}
