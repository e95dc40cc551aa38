//! The SQL that finds and deletes expired rows, and the sessions that run it as the table's owner.
//!
//! The statements are [generated](Prepared::bind_generated), so no policy hides a row from them.

use crate::{
    base::{
        boxed::boxed,
        datetime::{MICROS_PER_DAY, MICROS_PER_HOUR, arithmetic::timestamp_subtract},
        ids::{DatabaseId, RoleId, TableId},
        types::TypeKind,
        value::{Interval, Value},
    },
    catalog::{ADMINISTRATOR_NAME, Catalog, Object, Privileges, expiry::parse_ttl, key_text::name_path},
    coordinator::{
        Fetch, Prepared, Session,
        state::{
            access::identity::Principal,
            connection::{Connection, Startup},
            shared::Core,
        },
    },
    error::Result,
    sql::names::quote,
};
use std::{fmt, rc::Rc, time::Duration};

/// A local time comes latest in UTC−12.
const LATEST_ZONE_MICROS: i64 = 12 * MICROS_PER_HOUR;
/// A delete gives way to applications, and no trigger holds up the job for long.
const LOCK_TIMEOUT: &str = "50ms";
const STATEMENT_TIMEOUT: &str = "60s";

/// All of the catalog that the statements for a table depend on.
#[derive(PartialEq)]
pub struct Subject {
    pub table: TableId,
    version: u32,
    database: (DatabaseId, String),
    owner: RoleId,
    /// This field and the next two are quoted.
    name: String,
    column: String,
    /// Empty for a table without a primary key, whose rows are named by `ctid`.
    key: Vec<String>,
    kind: TypeKind,
    ttl: Interval,
    pub ttl_length: Duration,
    /// FOR UPDATE needs no privilege that the owner lacks.
    may_lock: bool,
}

/// The times of a pass, as `timestamptz`.
#[derive(Clone, Copy)]
pub struct Cutoff {
    pub now: i64,
    /// The rows up to this value have expired, if it is read as UTC and a date as its start.
    latest: i64,
}

/// A row that a search has found.
pub struct Expired {
    key: Vec<Value>,
    /// When it expired.
    pub since: i64,
}

/// The running query for the expired rows.
pub struct Search {
    session: Box<Session>,
    cutoff: Cutoff,
}

impl Search {
    pub async fn next(&mut self) -> Result<Option<Vec<Expired>>> {
        let Some(rows) = next_rows(&mut self.session).await? else {
            return boxed(self.session.end_batch()).await.map(|()| None);
        };
        Ok(Some(rows.into_iter().map(|row| self.cutoff.expired(row)).collect()))
    }
}

impl Cutoff {
    /// Takes the key of a row, followed by its time.
    fn expired(self, mut key: Vec<Value>) -> Expired {
        let time = match key.pop() {
            Some(Value::Timestamptz(micros) | Value::Timestamp(micros)) => micros,
            Some(Value::Date(days)) => i64::from(days).saturating_mul(MICROS_PER_DAY),
            _ => self.latest,
        };
        Expired { key, since: time.saturating_add(self.now - self.latest) }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "table {} in database \"{}\"", self.name, self.database.1)
    }
}

/// The quoted name of a table with its schema.
pub fn table_name(catalog: &Catalog, id: TableId) -> Option<String> {
    name_path(catalog, id.0).map(|[_, schema, name]| format!("{}.{}", quote(schema), quote(name)))
}

impl Subject {
    /// `None` unless the rows of the table expire at present.
    pub fn of(catalog: &Catalog, id: TableId) -> Option<Subject> {
        let (table, [database, ..]) = (catalog.table(id)?, name_path(catalog, id.0)?);
        let expiry = table.expiry.as_ref().filter(|expiry| !expiry.is_paused)?;
        let (column, owner) = (table.columns.get(usize::from(expiry.column.0))?, catalog.owner(Object::Table(id)));
        let (ttl, ttl_length) = parse_ttl(&expiry.ttl)?;
        Some(Subject {
            table: id,
            version: table.version,
            database: (catalog.schema(table.schema)?.database, database.to_owned()),
            owner,
            name: table_name(catalog, id)?,
            column: quote(&column.name),
            key: table.key_positions().map(|position| quote(&table.columns[position].name)).collect(),
            kind: column.data_type.kind,
            ttl,
            ttl_length,
            may_lock: catalog.allows(owner, Object::Table(id), Privileges::UPDATE),
        })
    }

    pub fn is_current(&self, core: &Core) -> bool {
        Subject::of(&core.shard.catalog(), self.table).as_ref() == Some(self)
    }

    /// A value without a time zone expires by the latest instant that it can mean.
    pub fn cutoff(&self, now: i64) -> Result<Cutoff> {
        let margin = match self.kind {
            TypeKind::Date => MICROS_PER_DAY + LATEST_ZONE_MICROS,
            TypeKind::Timestamp => LATEST_ZONE_MICROS,
            _ => 0,
        };
        Ok(Cutoff { now, latest: timestamp_subtract(now, &self.ttl)? - margin })
    }

    /// Starts the query for the rows that have expired.
    pub async fn search(&self, core: &Rc<Core>, cutoff: Cutoff) -> Result<Search> {
        let (mut session, mut values) = (self.session(core, &[])?, Vec::new());
        let condition = self.is_expired(cutoff, &mut values);
        let text = format!("SELECT {} FROM {} WHERE {condition}{}", self.outputs(), self.name, self.exact_key());
        start(&mut session, &text, values).await?;
        Ok(Search { session, cutoff })
    }

    /// When the oldest row expired that is still there.
    pub async fn oldest(&self, core: &Rc<Core>, cutoff: Cutoff) -> Result<Option<i64>> {
        let (mut session, mut values) = (self.session(core, &[])?, Vec::new());
        let condition = self.is_expired(cutoff, &mut values);
        let text = format!("SELECT {0} FROM {1} WHERE {condition} ORDER BY {0} LIMIT 1", self.column, self.name);
        Ok(query(&mut session, &text, values).await?.pop().map(|row| cutoff.expired(row).since))
    }

    /// Deletes those of the rows that are still expired and not locked, and counts them.
    pub async fn delete(&self, core: &Rc<Core>, cutoff: Cutoff, rows: &[Expired]) -> Result<Result<u64>> {
        let work = async |session: &mut Session| {
            let mut locked = None;
            if self.may_lock {
                let mut values = Vec::new();
                let condition = self.picking(cutoff, rows, &mut values);
                let text =
                    format!("SELECT {} FROM {} WHERE {condition} FOR UPDATE SKIP LOCKED", self.outputs(), self.name);
                let found = query(session, &text, values).await?;
                locked = Some(Vec::from_iter(found.into_iter().map(|row| cutoff.expired(row))));
            }
            let (rows, mut values) = (locked.as_deref().unwrap_or(rows), Vec::new());
            if rows.is_empty() {
                return Ok(0);
            }
            let text =
                format!("DELETE FROM {} WHERE {} RETURNING 1", self.name, self.picking(cutoff, rows, &mut values));
            Ok(query(session, &text, values).await?.len() as u64)
        };
        self.transaction(core, STATEMENT_TIMEOUT, || self.is_current(core), work).await
    }

    /// Runs deletes, and commits them if the catalog that they were made for `is_current`. The inner error may be due to some of
    /// the rows; the outer one would recur with any.
    pub async fn transaction<T>(
        &self,
        core: &Rc<Core>,
        statement_timeout: &str,
        is_current: impl FnOnce() -> bool,
        work: impl AsyncFnOnce(&mut Session) -> Result<T>,
    ) -> Result<Result<T>> {
        // A new session each time, so that the settings of triggers do not last.
        let mut session =
            self.session(core, &[("lock_timeout", LOCK_TIMEOUT), ("statement_timeout", statement_timeout)])?;
        let attempt = async {
            start(&mut session, "BEGIN", Vec::new()).await?;
            let done = work(&mut session).await?;
            // The statements may have been planned for other options, or for another table of this name. A later change waits for them.
            if !is_current() {
                return Err(crate::kv::concurrent_change());
            }
            start(&mut session, "COMMIT", Vec::new()).await?;
            boxed(session.end_batch()).await.map(|()| done)
        };
        let error = match attempt.await {
            Ok(done) => return Ok(Ok(done)),
            Err(error) => error,
        };
        boxed(session.fail(&error)).await;
        start(&mut session, "ROLLBACK", Vec::new()).await?;
        // A tablet is unavailable, the node stops, or its disk is full.
        if ["08", "57P", "58", "53100"].iter().any(|class| error.state().as_str().starts_with(class)) {
            return Err(error);
        }
        // This fails without the privilege or the replica identity.
        let probe = format!("EXPLAIN DELETE FROM {}", self.name);
        query(&mut session, &probe, Vec::new()).await.map(|_| Err(error))
    }

    /// The quoted columns that name a row.
    pub fn key(&self) -> Vec<String> {
        if self.key.is_empty() { vec!["ctid".to_owned()] } else { self.key.clone() }
    }

    /// To be added to a condition: a literal that is no `tid` makes `ctid` the exact key under any defaults.
    pub fn exact_key(&self) -> &'static str {
        if self.key.is_empty() { " AND ctid <> 'none'" } else { "" }
    }

    fn outputs(&self) -> String {
        format!("{}, {}", self.key().join(", "), self.column)
    }

    /// The condition on the time, which begins with the column. It adds a parameter of the column's type, so an index serves it and no time zone matters.
    pub fn is_expired(&self, Cutoff { latest, .. }: Cutoff, values: &mut Vec<Value>) -> String {
        let (name, value) = match self.kind {
            TypeKind::Date => ("date", Value::Date(latest.div_euclid(MICROS_PER_DAY) as i32)),
            TypeKind::Timestamp => ("timestamp", Value::Timestamp(latest)),
            _ => ("timestamptz", Value::Timestamptz(latest)),
        };
        values.push(value);
        format!("{} <= ${}::pg_catalog.{name}", self.column, values.len())
    }

    /// The condition for those of some rows that are still expired. It adds its parameters.
    pub fn picking(&self, cutoff: Cutoff, rows: &[Expired], values: &mut Vec<Value>) -> String {
        let condition = self.is_expired(cutoff, values);
        let mut written = |value: &Value| match value.as_text() {
            // A `ctid` has only hexadecimal digits, and is looked up only if it is a literal.
            Some(ctid) if self.key.is_empty() => format!("'{ctid}'"),
            _ => {
                values.push(value.clone());
                format!("${}", values.len())
            }
        };
        let keys = Vec::from_iter(rows.iter().map(|row| Vec::from_iter(row.key.iter().map(&mut written)).join(", ")));
        let is_listed = match &self.key[..] {
            [] => format!("ctid IN ({})", keys.join(", ")),
            [only] => format!("{only} IN ({})", keys.join(", ")),
            several => format!("({}) IN (({}))", several.join(", "), keys.join("), (")),
        };
        // IS TRUE keeps the planner from an index on the time, where it would read all expired rows for each batch.
        format!("{is_listed} AND ({condition}) IS TRUE")
    }

    /// A session under the restrictions of `ddl/restricted.rs`. Of the stored settings it has only the search path, which triggers need.
    fn session(&self, core: &Rc<Core>, settings: &[(&str, &str)]) -> Result<Box<Session>> {
        let (catalog, (database, name)) = (core.shard.catalog(), &self.database);
        let mut given = vec![("application_name", "distdb row expiry"), ("timezone", "UTC")];
        given.extend_from_slice(settings);
        let stored = catalog.roles().settings_of(self.owner, *database);
        given
            .extend(stored.iter().rfind(|it| it.name == "search_path").map(|it| (it.name.as_str(), it.value.as_str())));
        let parameters = given.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let startup =
            Startup { user: ADMINISTRATOR_NAME.into(), database: name.clone(), parameters, ..Startup::default() };
        let mut connection = Connection::open(core.clone(), &Principal::trusted(), startup)?;
        let owner = catalog.roles().get(self.owner).ok_or_else(crate::kv::concurrent_change)?;
        connection.set("session_authorization", Some(owner.name.as_str()), false, false)?;
        connection.set_definer(Some(self.owner));
        connection.is_restricted = true;
        Ok(Box::new(Session::new(connection)))
    }
}

async fn start(session: &mut Session, text: &str, values: Vec<Value>) -> Result<()> {
    boxed(async {
        Prepared::bind_generated(session, text, values).await?;
        session.start_portal("").await.map(drop)
    })
    .await
}

async fn next_rows(session: &mut Session) -> Result<Option<Vec<Vec<Value>>>> {
    Ok(match boxed(session.fetch(0)).await? {
        Fetch::Batch(batch) => Some((0..batch.rows).map(|row| batch.row(row)).collect()),
        _ => None,
    })
}

/// Runs a statement that returns few rows.
pub async fn query(session: &mut Session, text: &str, values: Vec<Value>) -> Result<Vec<Vec<Value>>> {
    start(session, text, values).await?;
    let mut rows = Vec::new();
    while let Some(more) = next_rows(session).await? {
        rows.extend(more);
    }
    boxed(session.end_batch()).await.map(|()| rows)
}
