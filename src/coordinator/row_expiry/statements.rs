//! The SQL that finds and deletes expired rows, and the sessions that run it as the table's owner.

use crate::{
    base::{
        boxed::boxed,
        ids::{DatabaseId, RoleId, TableId},
        types::TypeKind,
        value::Value,
    },
    catalog::{ADMINISTRATOR_NAME, Catalog, Object, Privileges, key_text::name_path},
    coordinator::{
        Fetch, Session,
        ddl::expiry::parse_ttl,
        state::{
            access::identity::Principal,
            connection::{Connection, Startup},
            shared::Core,
        },
    },
    error::{Error, Result},
    sql::names::quote,
};
use std::{fmt, rc::Rc, time::Duration};

const DAY_MICROS: i64 = 24 * 60 * 60 * 1_000_000;
/// A delete gives way to applications, and no trigger holds up the job for long.
const DELETE_SETTINGS: &[(&str, &str)] = &[("lock_timeout", "50ms"), ("statement_timeout", "60s")];

/// All of the catalog that the statements for a table depend on.
#[derive(PartialEq)]
pub struct Subject {
    table: TableId,
    version: u32,
    database: (DatabaseId, String),
    owner: RoleId,
    /// This field and the next two are quoted.
    name: String,
    column: String,
    /// Empty for a table without a primary key, whose rows are named by `ctid`.
    key: Vec<String>,
    kind: TypeKind,
    ttl: String,
    pub ttl_length: Duration,
    /// FOR UPDATE needs no privilege or policy that the owner may lack.
    may_lock: bool,
}

/// The times of a pass, as `timestamptz`.
#[derive(Clone, Copy)]
pub struct Cutoff {
    now: i64,
    /// The rows up to this time have expired.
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
    pub cutoff: Cutoff,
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
            Some(Value::Date(days)) => i64::from(days).saturating_mul(DAY_MICROS),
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

impl Subject {
    /// `None` unless the rows of the table expire at present.
    pub fn of(catalog: &Catalog, id: TableId) -> Option<Subject> {
        let (table, [database, schema, name]) = (catalog.table(id)?, name_path(catalog, id.0)?);
        let expiry = table.expiry.as_ref().filter(|expiry| !expiry.is_paused)?;
        let (column, owner) = (table.columns.get(usize::from(expiry.column.0))?, catalog.owner(Object::Table(id)));
        Some(Subject {
            table: id,
            version: table.version,
            database: (catalog.schema(table.schema)?.database, database.to_owned()),
            owner,
            name: format!("{}.{}", quote(schema), quote(name)),
            column: quote(&column.name),
            key: table.key_positions().map(|position| quote(&table.columns[position].name)).collect(),
            kind: column.data_type.kind,
            ttl: expiry.ttl.clone(),
            ttl_length: parse_ttl(&expiry.ttl).ok()?.1,
            may_lock: catalog.allows(owner, Object::Table(id), Privileges::UPDATE)
                && !catalog.restricts_rows(owner, table),
        })
    }

    pub fn is_current(&self, core: &Core) -> bool {
        Subject::of(&core.shard.catalog(), self.table).as_ref() == Some(self)
    }

    /// Starts the query for the rows that have expired by now.
    pub async fn search(&self, core: &Rc<Core>) -> Result<Search> {
        let (mut session, ttl) = (self.session(core, &[])?, Value::Interval(parse_ttl(&self.ttl)?.0));
        let now = super::pass::clock(core);
        let found =
            query(&mut session, "SELECT $1::pg_catalog.timestamptz - $2::interval", vec![Value::Timestamptz(now), ttl])
                .await?;
        let Some(&[Value::Timestamptz(latest)]) = found.first().map(Vec::as_slice) else {
            return Err(Error::internal("the time of expiry is missing"));
        };
        let cutoff = Cutoff { now, latest };
        let (condition, value) = self.is_expired(cutoff);
        // A literal that is no `tid` makes `ctid` the exact key under any defaults.
        let exact = if self.key.is_empty() { " AND ctid <> 'none'" } else { "" };
        let text = format!("SELECT {} FROM {} WHERE {condition}{exact}", self.outputs(), self.name);
        start(&mut session, &text, vec![value]).await?;
        Ok(Search { session, cutoff })
    }

    /// Deletes those of the rows that are still expired and not locked, and gives their [`Expired::since`]. The inner error may be
    /// due to some of the rows; the outer one would recur with any.
    pub async fn delete(&self, core: &Rc<Core>, cutoff: Cutoff, rows: &[Expired]) -> Result<Result<Vec<i64>>> {
        // A new session each time, so that the settings of triggers do not last.
        let mut session = self.session(core, DELETE_SETTINGS)?;
        let error = match self.delete_in(core, &mut session, cutoff, rows).await {
            Ok(deleted) => return Ok(Ok(deleted)),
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

    async fn delete_in(
        &self,
        core: &Core,
        session: &mut Session,
        cutoff: Cutoff,
        rows: &[Expired],
    ) -> Result<Vec<i64>> {
        start(session, "BEGIN", Vec::new()).await?;
        let (mut locked, mut deleted) = (None, Vec::new());
        if self.may_lock {
            let (condition, values) = self.picking(cutoff, rows);
            let text = format!("SELECT {} FROM {} WHERE {condition} FOR UPDATE SKIP LOCKED", self.outputs(), self.name);
            locked =
                Some(Vec::from_iter(query(session, &text, values).await?.into_iter().map(|row| cutoff.expired(row))));
        }
        let rows = locked.as_deref().unwrap_or(rows);
        if !rows.is_empty() {
            let (condition, values) = self.picking(cutoff, rows);
            let text = format!("DELETE FROM {} WHERE {condition} RETURNING {}", self.name, self.column);
            deleted.extend(query(session, &text, values).await?.into_iter().map(|row| cutoff.expired(row).since));
        }
        // The statements may have been planned for other options, or for another table of this name. A later change waits for them.
        if !self.is_current(core) {
            return Err(crate::kv::concurrent_change());
        }
        start(session, "COMMIT", Vec::new()).await?;
        boxed(session.end_batch()).await.map(|()| deleted)
    }

    fn outputs(&self) -> String {
        format!("{}, {}", if self.key.is_empty() { "ctid".to_owned() } else { self.key.join(", ") }, self.column)
    }

    /// The condition on the time, and its parameter. That has the column's type, so an index serves it and no time zone matters.
    fn is_expired(&self, Cutoff { latest, .. }: Cutoff) -> (String, Value) {
        let (name, value) = match self.kind {
            TypeKind::Date => ("date", Value::Date(latest.div_euclid(DAY_MICROS) as i32)),
            TypeKind::Timestamp => ("timestamp", Value::Timestamp(latest)),
            _ => ("timestamptz", Value::Timestamptz(latest)),
        };
        (format!("{} <= $1::pg_catalog.{name}", self.column), value)
    }

    /// The condition for those of some rows that are still expired, and its parameters.
    fn picking(&self, cutoff: Cutoff, rows: &[Expired]) -> (String, Vec<Value>) {
        let (condition, value) = self.is_expired(cutoff);
        let mut values = vec![value];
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
        (format!("{is_listed} AND ({condition}) IS TRUE"), values)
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
        session.prepare("", text, &[]).await?;
        session.bind("", "", values).await?;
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
async fn query(session: &mut Session, text: &str, values: Vec<Value>) -> Result<Vec<Vec<Value>>> {
    start(session, text, values).await?;
    let mut rows = Vec::new();
    while let Some(more) = next_rows(session).await? {
        rows.extend(more);
    }
    boxed(session.end_batch()).await.map(|()| rows)
}
