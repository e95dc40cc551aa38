//! The tables that a READ COMMITTED session relies on, and that no job may therefore move or convert (`pauses.rs`).
//!
//! A statement holds its tables while it runs, a cursor until its last row, and a transaction those that it has written or locked.
//! Only the client's statements are recorded. What their routines, triggers and foreign keys may reach is derived when a job asks.

use crate::{
    base::ids::{DatabaseId, KeyspaceId, TableId},
    catalog::{Catalog, SQL_KEYSPACE, Table},
    sql::{
        access::Need,
        define::Define,
        statement::{Body, Statement, Writes},
        syntax::table_change::AlterTable,
        utility::Utility,
    },
};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    rc::{Rc, Weak},
    sync::Arc,
    time::Duration,
};

/// A transaction that writes to more tables holds all.
const WRITTEN_MAX: usize = 64;

/// What a job is about to switch.
#[derive(Clone, Copy, Debug)]
pub enum Subject {
    Keyspace(KeyspaceId),
    Table(TableId),
}

impl Subject {
    /// Whether it is a table of another database. A keyspace may have tables of several.
    pub fn is_outside(self, catalog: &Catalog, database: DatabaseId) -> bool {
        let Subject::Table(id) = self else { return false };
        catalog.table(id).and_then(|table| catalog.schema(table.schema)).is_some_and(|it| it.database != database)
    }

    fn includes(self, catalog: &Catalog, id: TableId) -> bool {
        match self {
            // The foreign keys of other tables follow an index that is replaced.
            Subject::Table(table) => {
                table == id || catalog.table(table).is_some_and(|it| it.referenced_by.contains(&id))
            }
            // Temporary rows move with the default keyspace.
            Subject::Keyspace(keyspace) if id.is_temporary() => keyspace == SQL_KEYSPACE,
            Subject::Keyspace(keyspace) => catalog.table(id).is_some_and(|it| it.keyspaces().any(|it| it == keyspace)),
        }
    }

    /// Whether writes to some tables may lead to it.
    fn is_reached_from(self, catalog: &Catalog, written: impl Iterator<Item = TableId>) -> bool {
        let mut seen = BTreeSet::from_iter(written);
        let mut pending = Vec::from_iter(seen.iter().copied());
        while let Some(id) = pending.pop() {
            // Only its session knows the triggers of a temporary table.
            let Some(table) = catalog.table(id) else { return true };
            let mut parents = table.foreign_keys.iter().map(|key| key.parent);
            if self.includes(catalog, id)
                || parents.any(|it| self.includes(catalog, it))
                || calls_routines(catalog, table)
            {
                return true;
            }
            pending.extend(table.referenced_by.iter().filter(|child| seen.insert(**child)));
        }
        false
    }
}

/// Whether a write to a table may run a routine: that of a trigger, or one in an expression of the table or of a column's domain.
fn calls_routines(catalog: &Catalog, table: &Table) -> bool {
    let (mut seen, mut pending) = (BTreeSet::new(), vec![table.id.0]);
    while let Some(holder) = pending.pop() {
        for oid in catalog.edges_of(holder).into_iter().map(|edge| edge.on.oid) {
            if catalog.routine(oid).is_some() {
                return true;
            }
            pending.extend((catalog.user_type(oid).is_some() && seen.insert(oid)).then_some(oid));
        }
    }
    false
}

/// A statement of the client.
#[derive(Clone)]
pub struct Use {
    pub statement: Arc<Statement>,
}

impl Use {
    #[inline]
    fn writes(&self) -> Writes {
        match self.statement.writes {
            Writes::Any if self.waits_for_job() => Writes::None,
            writes => writes,
        }
    }

    /// Whether it is DDL that works online. It repeats its own steps, and must not hold up the switch that it waits for.
    fn waits_for_job(&self) -> bool {
        let Body::Define(define) = &self.statement.body else { return false };
        match define {
            Define::CreateIndex(create) => create.concurrently,
            Define::Reindex(reindex) => reindex.concurrently,
            Define::AlterIndex { .. } => true,
            Define::AlterTable { actions, .. } => matches!(actions[..], [AlterTable::SetReplication { .. }]),
            _ => false,
        }
    }

    fn tables(&self) -> impl Iterator<Item = TableId> + '_ {
        self.statement.dependencies.iter().map(|(table, _)| *table)
    }

    /// Whether it may read or write the subject.
    pub fn reaches(&self, subject: Subject, catalog: &Catalog) -> bool {
        match (&self.statement.body, self.writes()) {
            (_, Writes::Any) | (Body::Utility(Utility::Analyze { .. }), _) => true,
            (Body::Define(_), _) => false,
            _ if self.statement.needs.iter().any(|need| matches!(need, Need::Routine { .. })) => true,
            (_, Writes::Named) => subject.is_reached_from(catalog, self.tables()),
            (_, Writes::None) => self.tables().any(|table| subject.includes(catalog, table)),
        }
    }
}

/// Holds the tables of a query that outlives its statement.
pub struct CursorHold {
    query: Use,
    since: Duration,
}

/// What a transaction has written or locked.
#[derive(Default)]
struct Written {
    tables: Vec<TableId>,
    is_any: bool,
}

/// Those of one session. Times are on the core's clock.
#[derive(Default)]
pub struct Holds {
    running: RefCell<Option<Use>>,
    cursors: RefCell<Vec<Weak<CursorHold>>>,
    /// It counts only while `written_since` is set, so that its memory serves the next transaction.
    written: RefCell<Written>,
    written_since: Cell<Option<Duration>>,
}

impl Holds {
    /// A statement is admitted. It may follow another one without an end in between, as that of EXECUTE does.
    #[inline]
    pub fn begin_statement(&self, statement: Use, began: Duration) {
        if let Some(earlier) = self.running.replace(Some(statement)) {
            self.add_writes(&earlier, began);
        }
    }

    /// The running statement has ended or is suspended.
    #[inline]
    pub fn end_statement(&self, in_transaction: bool, began: Duration) {
        match self.running.take() {
            Some(ended) if in_transaction => self.add_writes(&ended, began),
            Some(_) => self.end_transaction(),
            None => {}
        }
    }

    /// Holds what a statement writes until the end of the transaction.
    pub fn add_writes(&self, statement: &Use, began: Duration) {
        let writes = statement.writes();
        if writes == Writes::None {
            return;
        }
        let mut written = self.written.borrow_mut();
        if self.written_since.get().is_none() {
            self.written_since.set(Some(began));
            written.tables.clear();
            written.is_any = false;
        }
        written.is_any |= writes == Writes::Any;
        for table in statement.tables() {
            written.is_any |= written.tables.len() == WRITTEN_MAX;
            if !written.is_any && !written.tables.contains(&table) {
                written.tables.push(table);
            }
        }
    }

    #[inline]
    pub fn end_transaction(&self) {
        self.written_since.set(None);
    }

    /// Holds the tables of the running statement until the result is dropped. `None` at the other isolation levels.
    pub fn keep(&self, since: Duration) -> Option<Rc<CursorHold>> {
        let hold = Rc::new(CursorHold { query: self.running.borrow().clone()?, since });
        let mut cursors = self.cursors.borrow_mut();
        cursors.retain(|cursor| cursor.strong_count() > 0);
        cursors.push(Rc::downgrade(&hold));
        Some(hold)
    }

    /// Whether the running statement may use the subject. `None` between two statements.
    pub fn statement_reaches(&self, subject: Subject, catalog: &Catalog) -> Option<bool> {
        self.running.borrow().as_ref().map(|running| running.reaches(subject, catalog))
    }

    /// When the oldest cursor that may use the subject was opened.
    pub fn cursor_since(&self, subject: Subject, catalog: &Catalog) -> Option<Duration> {
        // A session that waits for a conversion cannot close its cursors.
        if matches!(subject, Subject::Table(_)) && self.running.borrow().as_ref().is_some_and(Use::waits_for_job) {
            return None;
        }
        let cursors = self.cursors.borrow();
        cursors.iter().filter_map(Weak::upgrade).find(|it| it.query.reaches(subject, catalog)).map(|it| it.since)
    }

    /// When the transaction began to write, if it may have written to the subject or its commit may read it.
    pub fn written_since(&self, subject: Subject, catalog: &Catalog) -> Option<Duration> {
        let (since, written) = (self.written_since.get()?, self.written.borrow());
        (written.is_any || subject.is_reached_from(catalog, written.tables.iter().copied())).then_some(since)
    }
}
