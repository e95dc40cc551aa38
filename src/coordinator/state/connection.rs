//! The part of a session that statements work with: its identity, settings, open transaction and notices.

use super::{
    access::{
        audit::{AuditEvent, AuditKind},
        identity::{Login, Principal},
    },
    activity::{Client, SessionActivity},
    cancel::Cancel,
    facts::RecentFacts,
    locks::{advisory::AdvisoryLocks, granted::Granted},
    notices::Notices,
    preemptible::Preemptible,
    replicas::ReplicaAccess,
    settings::Settings,
    shared::Core,
    transaction::{
        SessionTransaction,
        notifications::Listening,
        visibility::{Made, Newer},
    },
};
use crate::{
    base::{
        boxed::boxed,
        ids::{ColumnId, DatabaseId, RoleId, StorageId, TableId},
        sqlstate::SqlState,
        text::Style,
    },
    catalog::{Catalog, Object, Privileges, Table},
    error::{Error, Result},
    kv::{self, CatalogAccess, CatalogChange, CatalogLocks, Mark},
    sql::{
        self,
        access::{Actor, Scope},
        expr::SessionFacts,
        statement::Statement,
    },
};
use std::{collections::BTreeSet, rc::Rc, sync::Arc, time::Duration};

/// From the Unix epoch to 2000-01-01, in microseconds.
pub const UNIX_TO_2000_MICROS: i64 = 946_684_800_000_000;

/// What a client says when it connects.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Startup {
    pub user: String,
    /// Empty means: named like the user.
    pub database: String,
    /// Settings, in the order given.
    pub parameters: Vec<(String, String)>,
    /// The client's address, for logs.
    pub remote: String,
}

/// Something to tell the user beside the result.
#[derive(Clone, Debug)]
pub struct Notice {
    /// INFO, NOTICE or WARNING.
    pub severity: &'static str,
    pub error: Error,
}

/// A connection to one database. Dropping it rolls its transaction back in the background.
pub struct Connection {
    pub core: Rc<Core>,
    pub process_id: i32,
    pub secret: i32,
    /// Of the last statement's randomness.
    pub seed: u64,
    pub(in crate::coordinator) login: Login,
    pub database: DatabaseId,
    pub(super) database_name: String,
    pub settings: Settings,
    /// See [`Connection::hold_settings`].
    pub(super) holds_settings: bool,
    pub transaction: Option<SessionTransaction>,
    /// The transaction's snapshot may lack commits that were acknowledged before it; see `admission/clock.rs`.
    pub lags: bool,
    /// All its statements serve one call, so no client acts between them, and its snapshots need no seal.
    pub is_one_call: bool,
    /// It has written to a multi-leader table, which no rollback undoes.
    pub has_written_replicas: bool,
    /// What expressions may know of the session.
    pub(super) facts: RecentFacts,
    pub notices: Rc<Notices>,
    pub cancel: Rc<Cancel>,
    pub activity: Rc<SessionActivity>,
    pub advisory: AdvisoryLocks,
    pub granted: Granted,
    pub listening: Listening,
    pub sequences: super::drawn::SessionSequences,
    pub cursor_rows: super::transaction::cursor_rows::CursorRows,
    pub temporary: super::temporary::Temporary,
    pub temporary_slots: kv::slots::TemporarySlots,
    /// The owner of the SECURITY DEFINER function that is running.
    pub definer: Option<RoleId>,
    /// A security-restricted operation is running (`ddl/restricted.rs`).
    pub is_restricted: bool,
    /// Collects the tables that a statement changes or locks rows of, once it has met many conflicts.
    pub contended: Option<BTreeSet<TableId>>,
    /// In a read-only transaction: the statement that was planned last writes to temporary tables only.
    pub(super) writes_only_temporary: bool,
    /// Under SERIALIZABLE: the storages of the running statement and of those within it.
    pub(super) statement_storages: BTreeSet<StorageId>,
}

impl Connection {
    /// Fails with 3D000 for an unknown database and with 22023 for a bad setting.
    pub fn open(core: Rc<Core>, principal: &Principal, mut startup: Startup) -> Result<Connection> {
        principal.fill_in(&mut startup.user, &mut startup.remote);
        let catalog = core.shard.catalog();
        let replaced = super::pg_dump::replace_template(&mut startup, &catalog);
        let name = if startup.database.is_empty() { &startup.user } else { &startup.database };
        let Some(database) = catalog.database(name) else {
            let message = format!("database \"{name}\" does not exist");
            let hint = "Name a database when you connect. The default one is \"distdb\".";
            return Err(Error::new(SqlState::INVALID_CATALOG_NAME, message).with_hint(hint));
        };
        let login = Login::new(principal.role(), startup.user, startup.remote);
        let role = login.role(&catalog);
        catalog.require(role, Object::Database(database.id), Privileges::CONNECT)?;
        let connections_max = core.sessions_max.get().map(|of_core| of_core * usize::from(core.shard.count()));
        let given = (login.remote.as_str(), &startup.parameters[..]);
        let parameters = super::settings::stored::with_stored_settings(given, &catalog, role, database);
        let (mut settings, warning) = Settings::from_startup(&parameters, &login.name, connections_max)?;
        let locale = database.locale.iter().flat_map(|it| [("lc_collate", &it.collate), ("lc_ctype", &it.ctype)]);
        locale.for_each(|(name, value)| settings.show_as(name, value));
        settings.show_as("port", &core.pg_port.get().to_string());
        core.access.borrow().unusual_mode().into_iter().for_each(|mode| settings.show_as("data_directory_mode", mode));
        settings.role().map_or(Ok(()), |role| login.check_setting(&settings, &catalog, "role", role))?;
        let is_superuser = catalog.roles().is_superuser(role);
        startup
            .parameters
            .iter()
            .try_for_each(|(name, _)| sql::settings::check_permitted_in_session(name, is_superuser))?;
        let (cancel, secret) = (Rc::new(Cancel::default()), core.shard.env().random_u64() as i32);
        let client = Client { role, user: login.name.clone(), database: database.id, remote: login.remote.clone() };
        let activity = core.register_session(secret, &cancel, client)?;
        let process_id = activity.process_id;
        let mut connection = Connection {
            process_id,
            secret,
            seed: core.shard.env().random_u64(),
            login,
            database: database.id,
            database_name: database.name.clone(),
            settings,
            holds_settings: false,
            transaction: None,
            lags: false,
            is_one_call: false,
            has_written_replicas: false,
            facts: RecentFacts::default(),
            notices: Notices::new(core.shard.scratch().budget(), warning),
            cancel,
            activity,
            advisory: AdvisoryLocks::default(),
            granted: Granted::default(),
            listening: Listening::new(&core.shard, database.id, process_id),
            sequences: Default::default(),
            temporary: Default::default(),
            temporary_slots: Default::default(),
            cursor_rows: Default::default(),
            writes_only_temporary: false,
            definer: None,
            is_restricted: false,
            contended: None,
            statement_storages: BTreeSet::new(),
            core,
        };
        if let Some(role) = catalog.roles().get(role).filter(|role| role.id != RoleId::ADMINISTRATOR) {
            connection.core.access.borrow().enter(process_id, role)?;
        }
        connection.show_superuser();
        replaced.into_iter().for_each(|warning| connection.warning(warning));
        super::pg_dump::greet(&mut connection);
        Ok(connection)
    }

    /// The roles that the session acts as, by a catalog that it sees.
    pub fn actor<'a>(&'a self, catalog: &'a Catalog) -> Actor<'a> {
        let actor = self.login.actor(&self.settings, catalog);
        match self.definer.map(|definer| catalog.roles().get(definer)) {
            None => actor,
            Some(Some(role)) => Actor { role: role.id, name: self.login.shown_name(catalog, role), ..actor },
            Some(None) => Actor { role: RoleId::NOBODY, ..actor },
        }
    }

    /// The role that it logged in as.
    pub(super) fn login_role(&self) -> RoleId {
        self.login.last_role()
    }

    /// Enters or leaves a SECURITY DEFINER function; gives the definer so far.
    pub fn set_definer(&mut self, role: Option<RoleId>) -> Option<RoleId> {
        std::mem::replace(&mut self.definer, role)
    }

    /// Runs `work` with the session's roles, and with the schemas of its search path that it may use.
    pub fn with_scope<T>(&self, catalog: &Catalog, work: impl FnOnce(Scope<'_>) -> T) -> T {
        let (actor, path) = (self.actor(catalog), self.settings.search_path());
        let is_usable = |name: &&String| {
            let schema = catalog.resolve_schema(self.database, name);
            schema.is_some_and(|schema| catalog.allows(actor.role, Object::Schema(schema.id), Privileges::USAGE))
        };
        // A session that has lost its role is to be told that, not that its tables are missing.
        let is_limited = actor.role != RoleId::NOBODY && !catalog.roles().is_superuser(actor.role);
        let usable: Option<Vec<String>> = is_limited.then(|| path.iter().filter(is_usable).cloned().collect());
        let search_path = usable.as_deref().unwrap_or(path);
        let with_temporary = super::temporary::search_path(catalog, search_path);
        let search_path = with_temporary.as_deref().unwrap_or(search_path);
        work(Scope { actor, database: self.database, search_path, style: self.settings.style() })
    }

    /// Fails with 42501 unless the session may run the statement now.
    pub async fn authorize(&self, statement: &Statement) -> Result<()> {
        let catalog = self.catalog();
        // A GRANT is tried out, which takes as long as its lists.
        let check = || self.with_scope(&catalog, |scope| sql::access::check(statement, &catalog, scope));
        self.preemptible().run(check).await
    }

    /// Changes a setting as [`Settings::set`] does, if the session may.
    pub fn set(&mut self, name: &str, value: Option<&str>, local: bool, has_queried: bool) -> Result<()> {
        if self.definer.is_some() && ["role", "session_authorization"].iter().any(|it| it.eq_ignore_ascii_case(name)) {
            let message = format!("cannot set parameter \"{name}\" within security-definer function");
            return Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message));
        }
        let catalog = self.catalog();
        sql::settings::check_permitted_in_session(name, catalog.roles().is_superuser(self.actor(&catalog).role))?;
        if let Some(value) = value {
            self.login.check_setting(&self.settings, &catalog, name, value)?;
        }
        self.settings.set(name, value, local, has_queried)?;
        if let Some(open) = &mut self.transaction {
            open.kv.set_level(self.settings.level());
            self.cancel.limit_transaction(self.core.shard.env(), self.settings.limits().transaction);
        }
        Ok(())
    }

    /// Brings the setting `is_superuser` up to date.
    pub fn show_superuser(&mut self) {
        let catalog = self.catalog();
        let is_superuser = catalog.roles().is_superuser(self.actor(&catalog).role);
        self.settings.show_superuser(is_superuser);
    }

    /// A line of the audit log about this session.
    pub fn event(&self, kind: AuditKind, detail: &str) -> AuditEvent {
        let (catalog, mut event) =
            (self.catalog(), AuditEvent::new(kind, &self.login.name, &self.login.remote, detail));
        event.role = Some(self.actor(&catalog).name).filter(|role| *role != self.login.name).map(Into::into);
        event.database = Some(self.database_name.clone());
        event
    }

    /// The reads, writes and locks of the open transaction, if there is one.
    pub fn kv(&self) -> Option<&kv::Transaction> {
        self.transaction.as_ref().map(|open| &open.kv)
    }

    /// Numbers the statement that is about to write.
    pub fn begin_statement(&mut self) {
        self.open_transaction().kv.begin_statement();
    }

    /// How the next statement reads and writes replicas.
    pub fn replicas(&self) -> ReplicaAccess {
        let own = self.transaction.as_ref().map(|open| open.pending.deferred.clone()).unwrap_or_default();
        ReplicaAccess { consistency: self.settings.consistency(), token: self.settings.token().clone(), own }
    }

    /// After a statement failed because the snapshot is too old: see [`kv::Transaction::refresh`].
    pub async fn refresh_snapshot(&mut self, mark: Mark) -> Result<bool> {
        // Before the clock advances: what is made meanwhile counts as newer than the snapshot.
        let made = self.made_by_now();
        let Some(open) = &mut self.transaction else { return Ok(false) };
        // The rows of tables that were made since may be on any tablet.
        let without_epoch = open.made == made;
        let is_refreshed = self.cancel.race(open.kv.refresh(mark, without_epoch)).await?;
        if is_refreshed {
            open.made = made;
            self.granted.clear();
        }
        Ok(is_refreshed)
    }

    /// Takes back what a statement has written since `mark`, so that it can run again. False if the transaction must fail.
    pub async fn restart_statement(&mut self, mark: Mark) -> Result<bool> {
        let Some(open) = &mut self.transaction else { return Ok(false) };
        self.cancel.race(open.kv.restart_statement(mark)).await
    }

    /// Where the transaction stands, for [`Connection::refresh_snapshot`].
    pub fn mark(&self) -> Mark {
        self.kv().map(kv::Transaction::mark).unwrap_or_default()
    }

    /// Makes the transaction one that changes the catalog.
    pub async fn begin_definition(&mut self, access: CatalogAccess) -> Result<()> {
        let (cancel, timeout) = (self.cancel.clone(), self.settings.limits().lock);
        let is_first = self.catalog_change().is_none();
        boxed(CatalogLocks(&mut self.open_transaction().kv).begin(access, timeout, cancel.requested())).await?;
        if let Some(change) = self.catalog_change().filter(|_| is_first && self.temporary.has_catalog()) {
            let own = self.temporary.over(change.base.clone());
            *self.catalog_mut()? = change.current.with_overlay_of(&own);
        }
        Ok(())
    }

    /// The same for a statement that may concern temporary objects alone. Then it takes no lock.
    pub async fn begin_definition_of(&mut self, only_temporary: bool) -> Result<()> {
        if !only_temporary || self.catalog_change().is_some() {
            return self.begin_definition(CatalogAccess::Objects).await;
        }
        let (current, kv) = (self.catalog(), &mut self.open_transaction().kv);
        kv.begin_statement();
        let statement = kv.statement();
        self.temporary.begin_change(statement, current);
        if let Some(open) = &self.transaction {
            self.temporary.merge_changes(|statement| open.undo_points_before(statement));
        }
        Ok(())
    }

    /// The transaction's own copy of the catalog.
    pub fn catalog_mut(&mut self) -> Result<&mut Catalog> {
        if self.catalog_change().is_none() && self.temporary.is_changed() {
            return Ok(self.temporary.catalog_mut(&self.core.shard.catalog()));
        }
        self.open_transaction().kv.catalog_mut()
    }

    /// The transaction's change of the catalog, if it has begun one.
    #[inline]
    pub fn catalog_change(&self) -> Option<Rc<CatalogChange>> {
        self.kv().and_then(kv::Transaction::catalog_change)
    }

    /// The catalog as this session sees it now, with its temporary objects.
    pub fn catalog(&self) -> Arc<Catalog> {
        match self.catalog_change() {
            Some(change) => change.current.clone(),
            None => self.temporary.over(self.core.shard.catalog()),
        }
    }

    /// The version of the committed catalog that the session sees, below any changes of its own.
    pub fn committed_catalog_version(&self) -> u64 {
        match self.catalog_change() {
            Some(change) => change.base.version(),
            None => self.core.shard.transactions().with_catalog(Catalog::version),
        }
    }

    /// The same if the session sees just that catalog: it has begun no schema change, and has no temporary objects.
    #[inline]
    pub fn shared_catalog_version(&self) -> Option<u64> {
        self.has_shared_catalog().then(|| self.core.shard.transactions().with_catalog(Catalog::version))
    }

    /// Whether it has a [`Connection::shared_catalog_version`].
    #[inline]
    pub fn has_shared_catalog(&self) -> bool {
        self.catalog_change().is_none() && !self.temporary.has_catalog()
    }

    /// What everybody has made by now. The ids of what this transaction makes are issued only by its commit.
    pub fn made_by_now(&self) -> Made {
        match self.catalog_change() {
            Some(change) => Made::by(&change.base),
            None => Made::by(&self.core.shard.catalog()),
        }
    }

    /// What is too new for the transaction's snapshot.
    pub fn newer(&self) -> Newer {
        let is_current = |made: &Made| self.shared_catalog_version().is_some_and(|version| made.is_of(version));
        let older = self.transaction.as_ref().filter(|open| open.kv.snapshot().is_some() && !is_current(&open.made));
        let Some(open) = older else { return Newer::default() };
        let own = self.catalog_change().map(|change| self.granted.outdated_indexes(&change)).unwrap_or_default();
        Newer::between(&open.made, &self.made_by_now()).with_own_indexes(own)
    }

    /// Whether the tables of a plan still have the versions that it was made for.
    pub fn has_same_tables(&self, statement: &Statement) -> bool {
        let catalog = self.catalog();
        let is_same = |&(table, version): &(_, u32)| catalog.table(table).is_some_and(|table| table.version == version);
        statement.dependencies.iter().all(is_same)
    }

    /// Fetches the catalog if it has changed, as far as the system tablet answers. Fails only if the statement is cancelled.
    pub async fn refresh_catalog(&self) -> Result<()> {
        let refreshing = async {
            self.core.shard.control().try_refresh_catalog().await;
            Ok(())
        };
        // Boxed: every statement would have to have room for it.
        boxed(self.cancel.race(refreshing)).await
    }

    /// A duplicate key by its constraint as this transaction knows it; the shards' catalogs do not know one that it has made.
    /// The errors of all writes pass here, because a tablet's error shows the key whatever the role may read.
    pub fn named(&self, error: Error) -> Error {
        let relies_on_reads = |kv: &kv::Transaction| kv.level() == kv::Level::Serializable && !kv.has_read_nothing();
        match error.key().filter(|_| error.state() == SqlState::UNIQUE_VIOLATION) {
            // The transaction may have read that the key is absent. If its reads still hold, the next attempt reports the duplicate.
            Some(_) if error.is_stale_snapshot() && self.kv().is_some_and(relies_on_reads) => {
                crate::txn::stale_snapshot()
            }
            Some(key) => {
                let named = self.duplicate_key(key);
                let named = if error.is_stale_snapshot() { named.with_stale_snapshot() } else { named };
                match error.row() {
                    Some(row) => named.with_row(row),
                    None => named,
                }
            }
            None => error,
        }
    }

    /// Whether errors may show values of a table. A cascade, a view or a default can reach values that the role may not read.
    pub fn may_show_values(&self, table: TableId) -> bool {
        let catalog = self.catalog();
        let role = self.actor(&catalog).role;
        catalog.table(table).map_or(catalog.roles().is_superuser(role), |table| catalog.reveals_rows(role, table))
    }

    /// The same for one column.
    pub fn may_show_column(&self, table: &Table, column: ColumnId) -> bool {
        let catalog = self.catalog();
        self.may_show_values(table.id)
            || catalog.table(table.id).is_some_and(|it| catalog.reveals_column(self.actor(&catalog).role, it, column))
    }

    /// The error for a key that exists already. It has the key's values only if the acting role may read its columns.
    pub fn duplicate_key(&self, key: &[u8]) -> Error {
        let catalog = self.catalog();
        let error = crate::catalog::violated_key(&catalog, key);
        let columns = crate::catalog::columns_of_key(&catalog, key);
        let may_show = columns.is_some_and(|(table, ids)| ids.iter().all(|id| self.may_show_column(table, *id)));
        if may_show { error } else { error.without_detail() }
    }

    /// Fails with 42501 within a security-restricted operation. `action` completes "cannot".
    pub fn check_unrestricted(&self, action: &str) -> Result<()> {
        if !self.is_restricted {
            return Ok(());
        }
        Err(Error::new(
            SqlState::INSUFFICIENT_PRIVILEGE,
            format!("cannot {action} within security-restricted operation"),
        )
        .with_hint("The functions of a materialized view or an index must leave nothing behind in the session."))
    }

    /// Refuses writes in a read-only transaction (25006), except to the rows of temporary tables.
    pub fn check_writable(&self, name: &str) -> Result<()> {
        let is_about_rows = matches!(name, "INSERT" | "UPDATE" | "DELETE" | "MERGE" | "COPY FROM");
        match self.settings.is_read_only() && !(is_about_rows && self.writes_only_temporary) {
            false => Ok(()),
            true => Err(Error::new(
                SqlState::READ_ONLY_SQL_TRANSACTION,
                format!("cannot execute {name} in a read-only transaction"),
            )),
        }
    }

    pub fn in_block(&self, what: &str) -> Result<()> {
        match &self.transaction {
            Some(transaction) if transaction.explicit => Ok(()),
            _ => Err(Error::new(
                SqlState::NO_ACTIVE_SQL_TRANSACTION,
                format!("{what} can only be used in transaction blocks"),
            )),
        }
    }

    /// What PostgreSQL does not do in a transaction block.
    pub fn not_in_a_block(&self, what: &str) -> Result<()> {
        match &self.transaction {
            Some(transaction) if transaction.explicit => Err(Error::new(
                SqlState::ACTIVE_SQL_TRANSACTION,
                format!("{what} cannot run inside a transaction block"),
            )),
            _ => Ok(()),
        }
    }

    /// How long other cores may still work for the running statement.
    pub fn time_left(&self) -> Option<Duration> {
        self.cancel.deadline().map(|deadline| deadline.saturating_sub(self.core.shard.env().now()))
    }

    /// Longest wait of the running statement for a row lock. `None` waits without limit.
    pub fn lock_timeout(&self) -> Option<Duration> {
        // Zero would mean that a lock is a conflict.
        let left = self.time_left().map(|left| left.max(Duration::from_millis(1)));
        self.settings.limits().lock.into_iter().chain(left).min()
    }

    /// What [`Connection::facts`] gives, unless that has to be made anew.
    pub fn current_facts(&self) -> Option<&Arc<SessionFacts>> {
        let facts = self.facts.get((self.settings.version(), self.definer))?;
        let has_catalog = match self.catalog_change() {
            Some(change) => Arc::ptr_eq(&change.current, &facts.catalog),
            None if self.temporary.has_catalog() => Arc::ptr_eq(&self.catalog(), &facts.catalog),
            // Without taking a share of it: all cores count its shares in one place.
            None => self.core.shard.transactions().with_catalog(|catalog| std::ptr::eq(catalog, &*facts.catalog)),
        };
        has_catalog.then_some(facts)
    }

    /// The part of the context that changes only with settings; made anew when one did.
    pub fn facts(&mut self) -> Arc<SessionFacts> {
        if let Some(facts) = self.current_facts() {
            return facts.clone();
        }
        self.show_superuser();
        let (catalog, version) = (self.catalog(), self.settings.version());
        let exists = |schema: &&String| catalog.resolve_schema(self.database, schema).is_some();
        let actor = self.actor(&catalog);
        let facts = Arc::new(SessionFacts {
            style: Style { types: catalog.types().within(self.database), ..self.settings.style().clone() },
            user: actor.name.into(),
            role: Some(actor.role),
            definer: self.definer,
            database: self.database_name.clone(),
            search_path: self.with_scope(&catalog, |scope| scope.search_path.iter().filter(exists).cloned().collect()),
            settings: self.settings.all().into_iter().map(|(name, value)| (name.to_lowercase(), value)).collect(),
            initial_settings: self.settings.initial().clone(),
            process_id: self.process_id,
            database_id: self.database,
            catalog: catalog.clone(),
        });
        self.facts.insert((version, self.definer), self.settings.values_version(), facts.clone());
        facts
    }

    /// How values are read and written, by the session's settings, and what `now` means in them.
    pub fn style(&self) -> Style {
        let started = self.transaction.as_ref().map(|transaction| transaction.started_micros);
        let now = started.unwrap_or_else(|| self.core.shard.env().wall_micros());
        Style {
            now_micros: now - UNIX_TO_2000_MICROS,
            types: crate::base::types::Types::new(self.catalog()).within(self.database),
            ..self.settings.style().clone()
        }
    }

    pub fn info(&mut self, error: Error) {
        self.notices.push(Notice { severity: "INFO", error });
    }

    pub fn notice(&mut self, error: Error) {
        self.tell("NOTICE", error);
    }

    pub fn warning(&mut self, error: Error) {
        self.tell("WARNING", error);
    }

    fn tell(&mut self, severity: &'static str, error: Error) {
        if self.settings.wants(severity) {
            self.notices.push(Notice { severity, error });
        }
    }

    /// For synchronous work of the running statement whose length the client controls. It does not borrow the connection, so
    /// the work may.
    pub fn preemptible(&self) -> Preemptible {
        Preemptible { cancel: self.cancel.clone(), core: self.core.clone() }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        if self.login_role() != RoleId::ADMINISTRATOR {
            self.core.access.borrow().leave(self.process_id);
        }
        self.temporary.close(self.core.shard.temporary_storages());
        self.core.unregister(self.process_id);
    }
}
