//! Row 9: runs statements. A session on the core that took the connection binds and plans a statement, sends fragments and
//! writes to the shards that own the rows, gathers, and ends the transaction.
//!
//! What it does not do: speak a protocol (that is `server`), read storage (that is `shard`), or decide conflicts (`txn`).
//!
//! Invariants: nothing is acknowledged before the shards said it is durable; a failed statement of an implicit
//! transaction leaves nothing; a change of the catalog reaches every core before it is acknowledged. Everything here runs
//! on one core; another core is reached only through [`crate::rpc::Router`] and [`crate::fragment::Fragments`].
//!
//! The folders form layers, each importing only those after it: `session` (one client: prepared statements, portals, cursors,
//! retries); `dml`, `ddl` and `jobs` (the kinds of statements, and background work); `execution` (one statement: its plan, queries
//! and writes); `state` (what statements share: settings, the transaction, the core). Start with [`Session::start_simple`].

mod access;
mod backup;
pub mod changes;
mod ddl;
mod dml;
mod execution;
pub mod for_tests;
pub mod index_rebuilds;
mod jobs;
mod key_value;
mod lost_writes;
mod monitor;
mod partitions;
pub(crate) mod routines;
mod row_expiry;
mod session;
mod state;
pub(crate) mod vacuum;
mod verify;

use crate::{
    base::{
        boxed::{Boxed, boxed},
        ids::RoleId,
    },
    env::TaskClass,
    error::Result,
    shard::Shard,
    sql::settings::REQUIRE_TLS,
};
use jobs::auto_analyze::start_auto_analyze;
use state::{connection::Connection, shared::Core};
use std::rc::Rc;

pub use access::{Access, Credentials, NamespaceUse};
pub use backup::{
    BackupRow, Contents, DatabaseRestore, DatabaseStep, Export, ExportOptions, ExportPage, OidTranslation, Part,
    RestoreStep, TableChoice, TableRestore, TableStep, backup_rows, decode_catalog, encode_catalog, parts_of,
};
pub use dml::copy::CopyRows;
pub use jobs::load::{ColdRule, HotRule};
pub use key_value::batch as record_batch;
pub use key_value::{
    Change, DEFAULT_NAMESPACE, Listing, LockStrategy, MergeState, MultiReceipt, NamespaceInfo, NamespaceOptions,
    Namespaces, Page, Record, RecordChange, RecordKey, RecordOptions, Records, Routes, Sibling, TransactionHandle,
    TransactionOptions, TransactionRegistry, WriteReceipt,
};
pub use key_value::{key_calls, rows};
pub use monitor::{Monitor, NodeInfo, Statistics, StopCheck, StorageListing};
pub use partitions::{
    Convergence, Fingerprints, HotKey, HotSpots, PartitionAction, Partitions, TableName, TabletLeader,
};
pub use session::shortcuts::point_reads::{PointAnswer, PointReads};
pub use session::{
    Session,
    prepared::Prepared,
    protocol::{Fetch, IdleLimit, Started, Watcher},
    replication::{ReplicationCommands, ReplicationReply, ReplicationSender, no_physical_replication},
    shortcuts::lookahead::{Extent, Lookahead, Reach},
    tag::Tag,
};
pub use state::connection::UNIX_TO_2000_MICROS;
pub use state::status::zone_survival::ZoneLoss;
pub use state::{
    access::{audit::AuditKind, identity::Principal, node_access::NodeAccess},
    activity::TlsInfo,
    connection::{Notice, Startup},
    shared::Metrics,
    status::report::PartitionInfo,
};
pub use verify::{Finding, FindingKind, VerifyScope, VerifyStep};

// What the doors need of the rows below.
pub use crate::catalog::{ADMINISTRATOR_NAME, Privileges, TokenId, Verifier};
pub use crate::kv::quorum::Consistency;
pub use crate::shard::Inbox;
pub use crate::sql::{
    execute::memory::Held as Memory,
    parse::{Parsed, Script},
    plan::Field,
    utility::CopyFormat,
};

/// The coordinator of one core.
#[derive(Clone)]
pub struct Coordinator(Rc<Core>, Rc<key_value::KeyValueState>);

impl Coordinator {
    /// Stores the defaults, or fails if the flag contradicts them. Call it on the first core, before any core serves.
    pub fn settle_defaults(
        &self,
        wanted: crate::catalog::Preset,
        choice: crate::catalog::defaults::Choice,
    ) -> Boxed<'_, Result<()>> {
        boxed(async move { jobs::defaults::settle(&self.0, wanted, choice).await })
    }

    /// Pauses the expiry of all rows. Call it at the first start of a restored node, before its jobs.
    pub fn pause_row_expiry(&self) -> Boxed<'_, Result<()>> {
        boxed(row_expiry::pause_all(&self.0))
    }

    /// The coordinator of a shard's core.
    pub fn new(shard: Shard, metrics: Metrics) -> Coordinator {
        Coordinator(Core::new(shard, metrics), Rc::default())
    }

    /// Makes the key-value transactions of all cores that share the registry valid on this one.
    pub fn share_transactions(&self, registry: TransactionRegistry) {
        self.1.registry.replace(registry);
    }

    /// Makes this core use the node's audit log and its list of sessions. Call it before the first session is opened.
    pub fn share_access(&self, access: NodeAccess) {
        self.0.access.replace(access);
    }

    /// Logs clients in, and checks what they may do outside SQL.
    pub fn access(&self) -> Access<'_> {
        Access(self)
    }

    /// Reads and writes the records of key-value namespaces.
    pub fn records(&self) -> Records<'_> {
        Records(self)
    }

    /// Tells drivers which nodes serve which records.
    pub fn routes(&self) -> Routes<'_> {
        Routes(self)
    }

    /// Shows and changes the key-value namespaces.
    pub fn namespaces(&self) -> Namespaces<'_> {
        Namespaces(self, None)
    }

    /// The shard on this core.
    pub fn shard(&self) -> &Shard {
        &self.0.shard
    }

    /// Takes a step of restoring a logical backup, with its rows. Returns the name of a restore that has begun.
    pub fn restore<'a>(
        &'a self,
        step: RestoreStep,
        rows: &'a [u8],
    ) -> Boxed<'a, Result<Option<crate::base::ids::StorageId>>> {
        boxed(backup::restore(&self.0, step, rows))
    }

    /// Takes the first or the last step of restoring one table, with the rows of the backup's catalog.
    pub fn restore_table<'a>(
        &'a self,
        step: TableStep,
        choice: &'a TableChoice,
        rows: &'a [u8],
    ) -> Boxed<'a, Result<TableRestore>> {
        boxed(backup::restore_table(&self.0, step, choice, rows))
    }

    /// The same for one database.
    pub fn restore_database<'a>(
        &'a self,
        step: DatabaseStep,
        choice: &'a TableChoice,
        rows: &'a [u8],
    ) -> Boxed<'a, Result<DatabaseRestore>> {
        boxed(backup::restore_database(&self.0, step, choice, rows))
    }

    /// Takes the next step in checking indexes, constraints and replicas. The first step has no cursor.
    pub fn verify<'a>(&'a self, scope: &'a VerifyScope, cursor: Option<&'a str>) -> Boxed<'a, Result<VerifyStep>> {
        boxed(verify::step(&self.0, scope, cursor))
    }

    /// Lists records of multi-leader tables in `system.divergent_ops`, and returns the number of rows.
    pub fn save_late_writes(&self, records: Vec<crate::replication::multi::proto::Entry>) -> Boxed<'_, Result<usize>> {
        boxed(lost_writes::save_records(&self.0, records))
    }

    /// Shows and changes how tables are partitioned.
    pub fn partitions(&self) -> Partitions {
        Partitions(self.0.clone())
    }

    /// Shows hot partitions and keys, and acts on them.
    pub fn hot_spots(&self) -> HotSpots {
        HotSpots(self.partitions())
    }

    /// Shows the nodes, their metrics and their storage.
    pub fn monitor(&self) -> Monitor {
        Monitor(self.0.clone())
    }

    /// Gathers and shows the statistics of tables.
    pub fn statistics(&self) -> Statistics {
        Statistics(self.clone())
    }

    /// Runs a client's key-value request, and counts it with its time. A record that is not found (02000) is no failure.
    pub async fn count_kv_request<T>(&self, request: impl Future<Output = Result<T>>) -> Result<T> {
        let began = self.shard().env().now();
        let outcome = request.await;
        let has_failed = outcome.as_ref().is_err_and(|error| error.state().as_str() != "02000");
        self.0.metrics.count_kv_request(self.shard().env().now().saturating_sub(began), has_failed);
        outcome
    }

    /// Number of open sessions.
    pub fn sessions(&self) -> usize {
        self.0.sessions()
    }

    /// Says how many sessions the server admits on each core, for `max_connections` to show.
    pub fn set_sessions_max(&self, sessions: usize) {
        self.0.sessions_max.set(Some(sessions));
    }

    /// Says where the server listens, for `port` to show.
    pub fn set_pg_port(&self, port: u16) {
        self.0.pg_port.set(port);
    }

    /// Whether the stored setting `distdb.require_tls` is on for a client. Unknown names get the more general value.
    pub fn requires_tls(&self, startup: &Startup) -> bool {
        let catalog = self.shard().catalog();
        let role = catalog.roles().named(&startup.user).map_or(RoleId::NOBODY, |role| role.id);
        let database = catalog.database(&startup.database).map(|database| database.id).unwrap_or_default();
        let stored = catalog.roles().settings_of(role, database);
        stored.iter().rfind(|setting| setting.name == REQUIRE_TLS).is_some_and(|setting| setting.value == "on")
    }

    /// Begins a session without a login: of the role that `startup` names, or else of the administrator. Fails with 3D000 for an
    /// unknown database, and with 22023 for a bad setting.
    pub fn open_session(&self, startup: Startup) -> Result<Session> {
        self.open_session_as(&Principal::trusted(), startup)
    }

    /// Begins a session of somebody who has logged in. It also fails without CONNECT on the database (42501), and when the role
    /// has as many sessions as it may (53300).
    pub fn open_session_as(&self, principal: &Principal, startup: Startup) -> Result<Session> {
        let opened = Connection::open(self.0.clone(), principal, startup);
        opened.inspect(|it| it.activity.note_settings(&it.settings)).map(Session::new).inspect_err(|error| {
            if principal.0.is_some() {
                self.access().audit(principal, AuditKind::LoginFailed, error.message());
            }
        })
    }

    /// Gives a session the long cancel key of protocol 3.2 in place of its secret.
    pub fn lengthen_cancel_key(&self, session: &Session) -> Option<Vec<u8>> {
        self.0.lengthen_cancel_key(session.process_id())
    }

    /// Stops whatever the session with this process id runs, if the key fits. It says nothing about success.
    pub async fn cancel(&self, process_id: i32, key: &[u8]) {
        if let Err(error) = self.0.cancel_with_key(process_id, key).await {
            tracing::debug!(%error, "cancel request did not reach its core");
        }
    }

    /// The first step of a stop: refuses new key-value transactions with 57P01, and waits for the open ones, for `grace` at most.
    pub fn drain_transactions(&self, grace: std::time::Duration) -> Boxed<'_, ()> {
        boxed(async move {
            const POLL: std::time::Duration = std::time::Duration::from_millis(10);
            self.set_draining(true);
            let env = self.shard().env();
            let until = env.now() + grace;
            while !self.1.registry.borrow().is_empty() && env.now() < until {
                env.sleep(POLL).await;
            }
        })
    }

    /// Makes new key-value transactions fail with 57P01, or admits them again.
    pub fn set_draining(&self, is_draining: bool) {
        self.1.is_draining.set(is_draining);
    }

    /// See [`Coordinator::set_draining`].
    pub fn is_draining(&self) -> bool {
        self.1.is_draining.get()
    }

    /// The node has waited long enough: running statements end with 57P01, new ones are refused.
    pub fn shut_down(&self) {
        self.0.shut_down();
        self.1.stop.set();
    }

    /// Bytes of the longest text that there can ever be memory for.
    pub fn text_bytes_max(&self) -> usize {
        session::admit::text_bytes_max(self.shard().scratch().budget())
    }

    /// Keeps the row counts of this core, and on the first core the statistics of all tables. Call when the catalog is there.
    pub fn keep_figures(&self) {
        start_auto_analyze(&self.0);
    }

    /// Starts this core's jobs for partitions, lost writes and time zones; they run until it stops.
    pub fn reshape(&self) {
        jobs::start_partition_jobs(&self.0, row_expiry::starter(&self.0));
        lost_writes::start(&self.0);
        self.0.shard.env().spawn(TaskClass::Background, index_rebuilds::run(Rc::downgrade(&self.0))).detach();
    }
}
