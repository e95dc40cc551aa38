//! The SQL session of calls on rows. It lasts for one call or one transaction, so no trigger leaves state for another caller.

use super::{RowCall, RowOperation, RowSet, bound::BoundCall, statements::Statement};
use crate::{
    base::{
        batch::value_bytes,
        boxed::boxed,
        ids::RoleId,
        locking::{KeyLock, TransactionOptions},
        sqlstate::SqlState,
        text::Style,
    },
    catalog::{Catalog, Object, Table},
    coordinator::{
        AuditKind, Consistency, Coordinator, Fetch, Privileges, Session, Started, Startup, TableName, Watcher,
        key_value::{listing::PAGE_BYTES, namespace::Namespace},
        state::{connection::Connection, transaction::visibility::Made},
    },
    error::{Effect, Error, Result},
    kv::{self, Level, WriteBatch, followers::has_followers},
};
use std::time::Duration;

/// The default database, and the user of a node without credentials.
const DEFAULT_NAME: &str = "distdb";

/// Calls return whole rows, so they read every column. The statement checks which columns a put writes.
fn require_on_rows(catalog: &Catalog, role: RoleId, table: &Table, needed: Privileges) -> Result<()> {
    let object = Object::Table(table.id);
    if catalog.column_acls(object).next().is_none() {
        return catalog.require_on_table(role, table.id, Privileges::SELECT | needed);
    }
    catalog.require_on_table(role, table.id, Privileges::NONE)?;
    table.live_columns().try_for_each(|(_, it)| catalog.require_on_column(role, object, it.id, Privileges::SELECT))?;
    catalog.require_on_relation(role, object, needed | Privileges::BY_COLUMNS)
}

/// A session of one role in one database.
pub(in crate::coordinator::key_value) struct RowSession {
    session: Session,
    role: RoleId,
    database: String,
    /// What the last call has asked for.
    consistency: Consistency,
}

impl RowSession {
    pub fn open(coordinator: &Coordinator, call: &RowCall, options: TransactionOptions) -> Result<RowSession> {
        // Zero would wait without limit.
        let mut parameters = vec![("lock_timeout".to_owned(), options.lock_timeout.as_millis().max(1).to_string())];
        if options.mixed {
            parameters.push(("distdb.mixed_transactions".into(), "on".into()));
        }
        let (database, (remote, tls)) = (database_of(call).to_owned(), call.origin);
        let startup =
            Startup { user: DEFAULT_NAME.into(), database: database.clone(), parameters, remote: remote.into() };
        let session = coordinator.open_session_as(&call.principal, startup)?;
        session.set_tls(tls);
        Ok(RowSession { session, role: call.principal.role(), database, consistency: Consistency::default() })
    }

    pub fn connection(&mut self) -> &mut Connection {
        self.session.connection()
    }

    pub fn watcher(&self) -> Watcher {
        self.session.watcher()
    }

    /// Begins a transaction block that continues `transaction`, and leaves an empty one in its place.
    pub async fn take_over(&mut self, transaction: &mut kv::Transaction, made: &Made) -> Result<()> {
        // The records need one snapshot, whatever the role's default is.
        let is_serializable = self.connection().settings.level() == Level::Serializable;
        self.run(Statement::plain(if is_serializable { "BEGIN" } else { "BEGIN ISOLATION LEVEL REPEATABLE READ" }))
            .await?;
        let connection = self.connection();
        connection.is_one_call = !transaction.is_block;
        transaction.set_session(connection.process_id);
        transaction.set_level(connection.settings.level());
        let (id, open) = (transaction.id(), connection.open_transaction());
        std::mem::swap(&mut open.kv, transaction);
        open.made = made.clone();
        let started = open.started_micros;
        connection.activity.begin_transaction(id, started);
        Ok(())
    }

    /// Sends the transaction's records and locks, and commits the block with its deferred constraints.
    pub async fn commit_with(&mut self, mut batch: WriteBatch, lock_wait: Option<Duration>) -> Result<()> {
        let outcome = match self.connection().open_transaction().kv.send_last(&mut batch, lock_wait).await {
            Ok(()) => self.run(Statement::plain("COMMIT")).await.map(drop),
            Err(error) => Err(error.with_effect(Effect::NotDone)),
        };
        if outcome.is_err() {
            self.connection().roll_back().await;
        }
        outcome
    }

    /// Checks a call and reads its values. It precedes any lock, so a caller without the privileges delays no other.
    pub async fn bind<'a>(&mut self, table: &'a Namespace, call: &'a RowCall) -> Result<BoundCall<'a>> {
        if call.principal.role() != self.role || database_of(call) != self.database {
            let message = "the rows of a transaction must be in one database, and be used by one role";
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_hint("Begin another transaction."));
        }
        self.authorize(table, &call.operation)?;
        self.configure(table, call)?;
        let style = self.style();
        let bound = self.session.run_long(|| BoundCall::new(table, &call.operation, &style)).await;
        bound.map_err(|error| style.types.resolve_error(error))
    }

    /// A put needs the same privileges whether or not its row exists.
    fn authorize(&mut self, table: &Namespace, operation: &RowOperation) -> Result<()> {
        let (needed, command) = match operation {
            RowOperation::Get(_, KeyLock::None) | RowOperation::List(_) => (Privileges::NONE, None),
            RowOperation::Get(..) => (Privileges::UPDATE, Some("a locking read")),
            RowOperation::Put { .. } => (Privileges::INSERT | Privileges::UPDATE, Some("a put")),
            RowOperation::Delete(_) => (Privileges::DELETE, Some("a delete")),
        };
        let connection = self.connection();
        let catalog = connection.catalog();
        let role = connection.actor(&catalog).role;
        // The lock is taken by the key alone, so it could hold a row that the policies hide.
        let may_lock =
            || if operation.lock() == KeyLock::None { Ok(()) } else { catalog.require_all_rows(role, &table.table) };
        require_on_rows(&catalog, role, &table.table, needed)
            .and_then(|()| may_lock())
            .inspect_err(|error| connection.core.audit(&connection.event(AuditKind::Denied, error.message())))?;
        command.map_or(Ok(()), |command| connection.check_writable(command))
    }

    /// Turns the options of a call into settings.
    fn configure(&mut self, table: &Namespace, RowCall { options, operation, .. }: &RowCall) -> Result<()> {
        let connection = self.session.connection();
        let kv = connection.core.shard.kv();
        options.check(kv, table)?;
        let from_any = options.read_from_any && !operation.is_write() && has_followers(kv, &table.keyspace);
        let settings = &mut connection.settings;
        settings.token().borrow_mut().merge(&options.session.borrow());
        let (current, mut changes) = (settings.consistency(), Vec::new());
        if current.read_from_any != from_any || current.max_staleness.is_some() {
            changes.push(("distdb.read_from", Some(if from_any { "any" } else { "leader" }.to_owned())));
        }
        if std::mem::replace(&mut self.consistency, options.consistency) != options.consistency {
            let Consistency { write, read, sloppy } = options.consistency;
            changes.push(("distdb.write_quorum", write.map(|quorum| quorum.to_string())));
            changes.push(("distdb.read_quorum", read.map(|quorum| quorum.to_string())));
            changes.push(("distdb.sloppy", sloppy.map(|is_on| if is_on { "on" } else { "off" }.to_owned())));
        }
        changes.iter().try_for_each(|(name, value)| settings.set(name, value.as_deref(), false, false))?;
        if connection.transaction.is_none() {
            // Or the rollback before a statement's second attempt would undo them.
            settings.end_transaction(true);
        }
        Ok(())
    }

    /// Stored settings do not apply, so that a key or a cursor means the same to every caller.
    fn style(&self) -> Style {
        let Style { types, now_micros, .. } = self.session.style();
        Style { types, now_micros, ..Style::default() }
    }

    /// Runs a statement, and tells whether it had more rows than fit into a page. Outside a transaction block it commits.
    pub(super) async fn run(&mut self, statement: Statement) -> Result<(RowSet, bool)> {
        let outcome = boxed(self.execute(statement)).await;
        // No caller gets them, and they count as memory until they are taken.
        self.session.take_notices();
        let Err(error) = outcome else { return outcome };
        let error = self.session.style().types.resolve_error(error).without_position();
        boxed(self.session.fail(&error)).await;
        Err(error)
    }

    async fn execute(&mut self, statement: Statement) -> Result<(RowSet, bool)> {
        let Statement { text, oids, values, rows_max } = statement;
        let mut found = RowSet { style: self.style(), ..RowSet::default() };
        self.session.close_statement("");
        let _memory = self.session.admit(&text).await?;
        self.session.prepare("", &text, &oids).await?;
        self.session.bind("", "", values).await?;
        self.session.expect_sync(true);
        let Started::Rows(fields) = self.session.start_portal("").await? else { return Ok((found, false)) };
        found.fields = fields.iter().cloned().collect();
        // A write has committed before its row is fetched, so a driver must not send it again.
        let effect = if rows_max.is_none() { Effect::Unknown } else { Effect::NotDone };
        let has_more = self.fetch(&mut found, rows_max).await.map_err(|error| error.with_effect(effect))?;
        found.token = self.connection().settings.token().borrow().clone();
        Ok((found, has_more))
    }

    async fn fetch(&mut self, found: &mut RowSet, rows_max: Option<usize>) -> Result<bool> {
        let core = self.connection().core.clone();
        let (mut memory, mut has_more) = (core.shard.scratch().budget().hold(0), false);
        // A row limit that has been passed suspends the query.
        while let Fetch::Batch(batch) = self.session.fetch(usize::from(has_more)).await? {
            for number in 0..batch.rows {
                has_more = rows_max == Some(found.rows.len()) || found.bytes >= PAGE_BYTES;
                if has_more {
                    break;
                }
                let row = batch.row(number);
                found.bytes += row.iter().map(value_bytes).sum::<usize>();
                found.rows.push(row);
            }
            if rows_max.is_some() {
                memory.grow(found.bytes - memory.bytes())?;
            }
            core.shard.env().yield_if_needed().await;
        }
        self.session.close_portal("");
        self.session.end_batch().await.map(|()| has_more)
    }
}

fn database_of(call: &RowCall) -> &str {
    match &call.table {
        TableName::Table { database: Some(database), .. } => database,
        _ => DEFAULT_NAME,
    }
}
