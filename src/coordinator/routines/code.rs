//! The parsed bodies of a session's routines, with the plans of their statements.
//!
//! Both are charged to the session memory of the core, which may evict them. What it has no room for is used once and not kept.

use super::{expressions::Analysis, values::Typed};
use crate::{
    base::{
        boxed::boxed,
        ids::SchemaId,
        sqlstate::SqlState,
        types::{DataType, DeclaredType, TypeKind},
        value::Value,
    },
    catalog::routine::{BodyForm, Routine, RoutineLanguage, RoutineVolatility},
    coordinator::{
        execution::{
            Execution,
            plan::{
                CachedPlan,
                plan_size::{kept_bytes, tree_bytes},
                stamp::CatalogStamp,
            },
        },
        state::{connection::Connection, shared::session_memory::Cached},
    },
    error::{Error, Result},
    sql::{
        self,
        execute::memory::Held,
        parse::{Parsed, Script, body},
        policy_reads::SettingReads,
        syntax::{
            name::QualifiedName,
            program::{Program, Sql},
        },
    },
};
use std::{
    cell::{OnceCell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    sync::Arc,
};

/// Routines whose code a session keeps, and plans that it keeps of each.
const ROUTINES_MAX: usize = 128;
const PLANS_MAX: usize = 256;
/// What a PL/pgSQL program takes without its plans: for itself, and for each byte of its text.
const PROGRAM_BYTES: usize = 4 << 10;
const BYTES_PER_TEXT_BYTE: usize = 32;

/// A plan with its memory.
type ChargedPlan = (Rc<CachedPlan>, Held);

/// A parsed body.
pub enum Body {
    Sql(Vec<Parsed>),
    Program(Program),
}

/// What a plan was made for.
struct PlanKey {
    /// That of its statement.
    number: usize,
    /// The types of its parameters, which vary with records and polymorphic arguments.
    types: Vec<DataType>,
    /// The names of the transition tables that it reads, which vary with the trigger.
    tables: Vec<String>,
}

/// What a session has prepared of a routine.
pub struct Code {
    pub routine: Arc<Routine>,
    pub body: Body,
    plans: RefCell<Vec<(PlanKey, Rc<Cached<ChargedPlan>>)>>,
    /// By the numbers of their expressions.
    analyses: RefCell<Vec<Option<Rc<Analysis>>>>,
    /// What those expressions read, for the policies that call it.
    pub setting_reads: RefCell<SettingReads>,
    shown: OnceCell<Rc<str>>,
    /// Types by their names, as of a catalog and a search path.
    types: RefCell<BTreeMap<String, (CatalogStamp, Rc<[String]>, DeclaredType)>>,
    /// That of its body, if it is kept.
    _memory: Option<Held>,
}

/// The code of the routines that a session has called, by oid.
#[derive(Default)]
pub struct CodeCache(RefCell<BTreeMap<u32, Rc<Cached<Code>>>>);

impl CodeCache {
    /// The code of a routine as the session sees it now.
    pub async fn get(&self, connection: &Connection, oid: u32) -> Result<Rc<Code>> {
        let Some(routine) = connection.catalog().routine(oid).cloned() else {
            return Err(Error::new(SqlState::UNDEFINED_FUNCTION, format!("function with OID {oid} does not exist")));
        };
        let is_current = |code: &Rc<Code>| Arc::ptr_eq(&code.routine, &routine) || code.routine == routine;
        if let Some(code) = self.0.borrow().get(&oid).and_then(|code| code.get()).filter(is_current) {
            return Ok(code);
        }
        let (code, memory) = (boxed(Code::new(connection, routine)).await?, &connection.core.session_memory);
        let bytes = match &code.body {
            Body::Sql(statements) => statements.iter().map(|parsed| tree_bytes(&parsed.text)).sum::<usize>(),
            Body::Program(_) => PROGRAM_BYTES + BYTES_PER_TEXT_BYTE * code.routine.body.len(),
        };
        let Ok(held) = memory.reserve(bytes) else { return Ok(Rc::new(code)) };
        let code = Rc::new(Code { _memory: Some(held), ..code });
        let mut known = self.0.borrow_mut();
        if known.len() >= ROUTINES_MAX {
            known.pop_first();
        }
        known.insert(oid, memory.cache(code.clone()));
        Ok(code)
    }
}

impl Code {
    async fn new(connection: &Connection, routine: Arc<Routine>) -> Result<Code> {
        let parse = || match routine.language {
            RoutineLanguage::Sql => body::statements(&routine).map(Body::Sql),
            RoutineLanguage::PlPgSql => body::program(&routine).map(Body::Program),
        };
        let body = connection.preemptible().run(parse).await?;
        let (plans, analyses, setting_reads, shown, types) = Default::default();
        Ok(Code { routine, body, plans, analyses, setting_reads, shown, types, _memory: None })
    }

    /// The body of DO, as a procedure without parameters.
    pub async fn of_block(connection: &Connection, text: &str) -> Result<Code> {
        let (name, result) = ("inline_code_block".to_owned(), DataType::of(TypeKind::Void).into());
        let body = (BodyForm::Quoted, text.to_owned());
        let routine = Routine::new(SchemaId(0), name, RoutineLanguage::PlPgSql, body, result);
        Code::new(connection, Arc::new(Routine { is_procedure: true, ..routine })).await
    }

    /// Whether its statements may change anything.
    pub fn may_write(&self) -> bool {
        self.routine.volatility == RoutineVolatility::Volatile
    }

    /// The plan of a statement of a PL/pgSQL body. Its last parameters are the transition tables of these names.
    pub async fn plan_of(
        &self,
        execution: &Execution<'_>,
        sql: &Sql,
        types: &[DataType],
        tables: &[String],
    ) -> Result<Rc<CachedPlan>> {
        let parse = || {
            let variables = sql.variables.clone().with_tables(sql.slots.len(), tables);
            Ok(Script::with_variables(&sql.text, variables)?.next()?.unwrap_or_else(Parsed::empty))
        };
        self.plan(execution, (sql.number, tables), types, parse).await
    }

    /// The plan of a statement by its number.
    pub async fn plan(
        &self,
        execution: &Execution<'_>,
        (number, tables): (usize, &[String]),
        types: &[DataType],
        parse: impl FnOnce() -> Result<Parsed>,
    ) -> Result<Rc<CachedPlan>> {
        let fits = |key: &PlanKey| key.number == number && key.types == types && key.tables == tables;
        if let Some(plan) = self.plans.borrow().iter().find(|(key, _)| fits(key)).and_then(|(_, plan)| plan.get()) {
            return Ok(plan.0.clone());
        }
        let planning = async {
            let parsed = execution.connection.preemptible().run(parse).await?;
            CachedPlan::with_types(execution.connection, parsed, types).await
        };
        let plan = Rc::new(boxed(planning).await?);
        check_parameters(&plan, types.len())?;
        let (memory, bytes) = (&execution.connection.core.session_memory, kept_bytes(&plan));
        // An oversized plan would stay in the statement memory, and the session has no way to close it.
        let Some(Ok(held)) = (!memory.is_oversized(bytes)).then(|| memory.reserve(bytes)) else { return Ok(plan) };
        let (cached, mut plans) = (memory.cache(Rc::new((plan.clone(), held))), self.plans.borrow_mut());
        plans.retain(|(_, plan)| !plan.is_evicted());
        if plans.len() >= PLANS_MAX {
            plans.remove(0);
        }
        plans.push((PlanKey { number, types: types.to_vec(), tables: tables.to_vec() }, cached));
        Ok(plan)
    }

    /// What was last found out about an expression.
    #[inline]
    pub fn analysis_of(&self, sql: &Sql) -> Option<Rc<Analysis>> {
        self.analyses.borrow().get(sql.number)?.clone()
    }

    pub fn keep_analysis(&self, sql: &Sql, analysis: Rc<Analysis>) {
        let mut analyses = self.analyses.borrow_mut();
        if analyses.len() <= sql.number {
            analyses.resize(sql.number + 1, None);
        }
        analyses[sql.number] = Some(analysis);
    }

    /// The type of a name in a declaration.
    pub fn named_type(&self, connection: &Connection, name: &str) -> Result<DeclaredType> {
        let (catalog, path) = (connection.catalog(), connection.settings.search_path());
        let stamp = CatalogStamp::of(&catalog, connection.catalog_change());
        if let Some((.., known)) = self.types.borrow().get(name).filter(|(at, with, _)| *at == stamp && with == path) {
            return Ok(*known);
        }
        let found = connection.with_scope(&catalog, |scope| {
            sql::resolve::types::parse_type(&catalog, scope.database, scope.search_path, name)
                .and_then(|it| catalog.nameable_type(scope.actor.role, it))
        })?;
        self.types.borrow_mut().insert(name.to_owned(), (stamp, path.clone(), found));
        Ok(found)
    }

    /// Its name and argument types, as the context of an error shows them.
    pub fn shown(&self) -> Rc<str> {
        let with_types = || {
            let types = Vec::from_iter(self.routine.inputs().map(|parameter| parameter.declared.data_type.to_string()));
            format!("{}({})", sql::names::quote(&self.routine.name), types.join(","))
        };
        self.shown
            .get_or_init(|| if self.routine.oid == 0 { self.routine.name.clone() } else { with_types() }.into())
            .clone()
    }
}

/// The type of a variable that is declared with `COLLATE name`.
pub fn collated(connection: &Connection, data_type: DataType, name: &QualifiedName) -> Result<DataType> {
    let catalog = connection.catalog();
    let collation = connection.with_scope(&catalog, |scope| {
        sql::resolve::types::find_collation(&catalog, scope.database, scope.search_path, scope.actor.role, name)
    })?;
    sql::resolve::types::require_collatable(data_type)?;
    sql::resolve::types::collated(data_type, collation)
}

/// Fails for a statement that uses more parameters than it is given.
pub fn check_parameters(plan: &CachedPlan, given: usize) -> Result<()> {
    match plan.parameters().len() {
        used if used > given => {
            Err(Error::new(SqlState::UNDEFINED_PARAMETER, format!("there is no parameter ${used}")))
        }
        _ => Ok(()),
    }
}

/// The types and the values of parameters.
pub fn split(parameters: impl IntoIterator<Item = Typed>) -> (Vec<DataType>, Vec<Value>) {
    parameters.into_iter().map(|typed| (typed.data_type, typed.value)).unzip()
}
