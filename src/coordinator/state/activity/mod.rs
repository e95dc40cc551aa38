//! What a core's sessions are doing, and its counters of transactions and scans, for the statistics views.
//!
//! Everything here belongs to one core and is updated through cells that the session or its prepared statement already holds.
//! Texts are redacted, and times converted, only when a view is read (`cluster_activity.rs`).

pub mod cluster_activity;
pub mod live;
pub mod statements;

use super::{holds::Holds, settings::Settings};
use crate::{
    base::{
        hash::HashMap,
        ids::{DatabaseId, IndexId, RoleId, StorageId, TableId, TransactionId},
        value::Value,
    },
    catalog::Catalog,
    env::Env,
    rpc::activity::{ActivityReport, DatabaseReport, ScanReport, SessionReport, WriteReport},
    sql::parse::{SourceText, normalize::without_passwords},
    txn::Counts,
};
use statements::{Entry, Statements};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

/// Counters of scans that a core holds before it drops those of dropped tables.
const SCANS_UNCHECKED: usize = 4096;

/// Who has opened a session.
pub struct Client {
    /// The role that it logged in as.
    pub role: RoleId,
    pub user: String,
    pub database: DatabaseId,
    pub remote: String,
}

/// What a TLS handshake has agreed on, in OpenSSL's names.
#[derive(Clone, Copy, Debug)]
pub struct TlsInfo {
    pub version: &'static str,
    /// The cipher suite and the bits of its key, if they are known.
    pub cipher: Option<(&'static str, i32)>,
}

/// A statement as its session shows and counts it.
pub struct Running {
    /// The start of its text, which may hold a password.
    pub text: Box<str>,
    pub entry: Rc<Entry>,
}

/// The rows of the views that show a session's own objects. They are taken when a statement that reads them starts.
#[derive(Default)]
pub struct OwnObjects {
    pub prepared_statements: Vec<Vec<Value>>,
    pub cursors: Vec<Vec<Value>>,
}

/// The state of one session.
pub struct SessionActivity {
    pub process_id: i32,
    client: Client,
    pub tls: Cell<Option<TlsInfo>>,
    pub is_replication: Cell<bool>,
    started_micros: i64,
    database: Rc<Cell<DatabaseReport>>,
    /// `application_name`, and the version of the settings that it is from.
    application: RefCell<(Option<u64>, String)>,
    pub own_objects: RefCell<OwnObjects>,
    /// The open transaction and its start.
    transaction: Cell<Option<(TransactionId, i64)>>,
    /// The running statement has used a transaction. One that has not, such as a read of one row, counts as its own.
    has_used_transaction: Cell<bool>,
    /// The running statement, or the last one.
    statement: RefCell<Option<Rc<Running>>>,
    /// The whole text that the client has sent for it, until its transaction ends: `current_query()`.
    pub script: RefCell<Option<Arc<SourceText>>>,
    /// When it began, on the core's clock.
    began: Cell<Duration>,
    took: Cell<Duration>,
    is_active: Cell<bool>,
    has_failed: Cell<bool>,
    pub holds: Holds,
}

impl SessionActivity {
    #[inline]
    pub fn begin_transaction(&self, id: TransactionId, started_micros: i64) {
        self.transaction.set(Some((id, started_micros)));
        self.has_used_transaction.set(true);
    }

    #[inline]
    pub fn end_transaction(&self, committed: bool) {
        self.transaction.set(None);
        self.holds.end_transaction();
        self.has_failed.set(false);
        self.count_transaction(committed);
    }

    fn count_transaction(&self, committed: bool) {
        self.database.update(|old| DatabaseReport {
            commits: old.commits + u64::from(committed),
            rollbacks: old.rollbacks + u64::from(!committed),
            ..old
        });
    }

    #[inline]
    pub fn begin_statement(&self, statement: Rc<Running>, began: Duration) {
        self.statement.replace(Some(statement));
        self.began.set(began);
        self.took.set(Duration::ZERO);
        self.is_active.set(true);
        self.has_used_transaction.set(self.transaction.get().is_some());
    }

    /// The statement has succeeded, with this many rows returned or changed.
    #[inline]
    pub fn end_statement(&self, took: Duration, rows: u64, returns_rows: bool) {
        let ms = took.as_secs_f64() * 1e3;
        if let Some(statement) = &*self.statement.borrow() {
            statement.entry.count(ms, rows);
        }
        self.release_tables();
        self.took.set(took);
        self.is_active.set(false);
        self.has_failed.set(false);
        let is_own_transaction = !self.has_used_transaction.replace(true);
        self.database.update(|old| DatabaseReport {
            commits: old.commits + u64::from(is_own_transaction),
            rows_returned: old.rows_returned + if returns_rows { rows } else { 0 },
            active_ms: old.active_ms + ms,
            ..old
        });
    }

    /// The statement waits for its client to ask for more rows.
    pub fn pause(&self) {
        self.release_tables();
        self.is_active.set(false);
    }

    /// The statement has failed, and an implicit transaction is rolled back.
    pub fn fail(&self) {
        self.release_tables();
        if self.is_active.replace(false) && !self.has_used_transaction.replace(true) {
            self.count_transaction(false);
        }
        self.has_failed.set(self.transaction.get().is_some());
    }

    /// Ends the holds of the running statement, but for those that its transaction keeps.
    #[inline]
    pub fn release_tables(&self) {
        self.holds.end_statement(self.transaction.get().is_some(), self.began.get());
    }

    /// The database that it is connected to.
    pub fn database_id(&self) -> DatabaseId {
        self.client.database
    }

    /// The open transaction.
    pub fn transaction(&self) -> Option<TransactionId> {
        self.transaction.get().map(|(id, _)| id)
    }

    /// When the running or the last statement began, on the core's clock.
    #[inline]
    pub fn began(&self) -> Duration {
        self.began.get()
    }

    /// Shows the present `application_name`.
    #[inline]
    pub fn note_settings(&self, settings: &Settings) {
        let mut shown = self.application.borrow_mut();
        if shown.0 != Some(settings.values_version()) {
            *shown = (Some(settings.values_version()), settings.get("application_name").unwrap_or_default());
        }
    }

    /// `None` for a session of the library.
    pub fn client_address(&self) -> Option<std::net::SocketAddr> {
        self.client.remote.parse().ok()
    }

    pub fn is_active(&self) -> bool {
        self.is_active.get()
    }

    pub(super) fn report(&self, env: &Env) -> SessionReport {
        let statement = self.statement.borrow();
        let wall = |at: Duration| env.wall_micros() - env.now().saturating_sub(at).as_micros() as i64;
        let began = statement.as_ref().map(|_| wall(self.began.get()));
        let transaction_started = self.transaction.get().map(|(_, started)| started);
        let (tls_cipher, tls_bits) = self.tls.get().and_then(|tls| tls.cipher).unwrap_or_default();
        SessionReport {
            process_id: self.process_id,
            role: self.client.role.0,
            user: self.client.user.clone(),
            database: self.client.database.0,
            remote: self.client.remote.clone(),
            application: self.application.borrow().1.clone(),
            started: self.started_micros,
            transaction: self.transaction.get().map_or(0, |(id, _)| id.0),
            transaction_started: transaction_started
                .into_iter()
                .chain(began.filter(|_| self.is_active()))
                .min()
                .unwrap_or(0),
            statement_started: began.unwrap_or(0),
            state_changed: began.map_or(self.started_micros, |began| began + self.took.get().as_micros() as i64),
            is_active: self.is_active(),
            has_failed: self.has_failed.get(),
            text: statement.as_ref().map(|it| without_passwords(&it.text)).unwrap_or_default(),
            query_id: statement.as_ref().map_or(0, |it| it.entry.key.query_id),
            tls_version: self.tls.get().map_or("", |tls| tls.version).into(),
            tls_cipher: tls_cipher.into(),
            tls_bits,
            is_replication: self.is_replication.get(),
        }
    }
}

/// How a table is read.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct ScanKey {
    pub table: TableId,
    pub index: IndexId,
    pub is_sequential: bool,
}

/// The counters of a core.
#[derive(Default)]
pub struct Activity {
    pub statements: Statements,
    databases: RefCell<BTreeMap<DatabaseId, Rc<Cell<DatabaseReport>>>>,
    scans: RefCell<HashMap<ScanKey, Rc<Cell<u64>>>>,
    writes: RefCell<HashMap<StorageId, Counts>>,
}

impl Activity {
    pub(super) fn open_session(&self, process_id: i32, client: Client, env: &Env) -> Rc<SessionActivity> {
        let database = self.database(client.database);
        database.update(|old| DatabaseReport { sessions: old.sessions + 1, ..old });
        Rc::new(SessionActivity {
            process_id,
            client,
            tls: Cell::new(None),
            is_replication: Cell::new(false),
            started_micros: env.wall_micros(),
            database,
            application: RefCell::default(),
            own_objects: RefCell::default(),
            transaction: Cell::new(None),
            has_used_transaction: Cell::new(true),
            statement: RefCell::new(None),
            script: RefCell::new(None),
            began: Cell::default(),
            took: Cell::default(),
            is_active: Cell::new(false),
            has_failed: Cell::new(false),
            holds: Holds::default(),
        })
    }

    fn database(&self, id: DatabaseId) -> Rc<Cell<DatabaseReport>> {
        let new = || Rc::new(Cell::new(DatabaseReport { database: id.0, ..DatabaseReport::default() }));
        self.databases.borrow_mut().entry(id).or_insert_with(new).clone()
    }

    /// The counter of one kind of scan.
    pub fn scans(&self, key: ScanKey, catalog: impl FnOnce() -> std::sync::Arc<Catalog>) -> Rc<Cell<u64>> {
        let mut scans = self.scans.borrow_mut();
        if let Some(counter) = scans.get(&key) {
            return counter.clone();
        }
        if scans.len() >= SCANS_UNCHECKED && scans.len().is_power_of_two() {
            let catalog = catalog();
            scans.retain(|key, counter| Rc::strong_count(counter) > 1 || catalog.table(key.table).is_some());
        }
        scans.entry(key).or_default().clone()
    }

    pub(super) fn add_writes(&self, counts: Vec<(StorageId, Counts)>) {
        let mut writes = self.writes.borrow_mut();
        counts.into_iter().for_each(|(storage, counts)| writes.entry(storage).or_default().add(counts));
    }

    /// Forgets the writes to the other storages.
    pub fn retain_writes(&self, is_needed: impl Fn(StorageId) -> bool) {
        self.writes.borrow_mut().retain(|storage, _| is_needed(*storage));
    }

    /// Zeroes the counters of a database and of its tables.
    pub(super) fn reset(&self, id: DatabaseId, catalog: &Catalog, now_micros: i64) {
        self.database(id).set(DatabaseReport { database: id.0, reset: now_micros, ..DatabaseReport::default() });
        let is_here = |schema| catalog.schema(schema).is_some_and(|schema| schema.database == id);
        for (key, counter) in self.scans.borrow().iter() {
            if catalog.table(key.table).is_some_and(|table| is_here(table.schema)) {
                counter.set(0);
            }
        }
        let mut writes = self.writes.borrow_mut();
        catalog.tables().filter(|table| is_here(table.schema)).for_each(|table| _ = writes.remove(&table.storage));
    }

    pub(super) fn report_counters(&self, report: &mut ActivityReport) {
        report.databases = self.databases.borrow().values().map(|counters| counters.get()).collect();
        for (&ScanKey { table, index, is_sequential }, scans) in self.scans.borrow().iter() {
            report.scans.push(ScanReport { table: table.0, index: index.0.into(), is_sequential, scans: scans.get() });
        }
        for (storage, &Counts { inserted, updated, deleted }) in self.writes.borrow().iter() {
            report.writes.push(WriteReport { storage: storage.0, inserted, updated, deleted });
        }
    }
}
