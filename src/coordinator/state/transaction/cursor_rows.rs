//! The rows on which a session's cursors stand, for `WHERE CURRENT OF`.
//!
//! A cursor with a locking clause stands on the rows that it has locked, whatever it selects. Their keys are recorded as its query
//! makes them, and spill. Any other cursor stands on the row whose primary key it selects.

use super::open_cursors::CursorUse;
use crate::{
    base::{batch::Batch, boxed::boxed, fiber, ids::TableId, sqlstate::SqlState, value::Value},
    catalog::Table,
    error::{Error, Result},
    fragment::scratch::{RowStore, Scratch, SpillLimits},
    sql::{
        execute::memory::Held,
        expr::functions::locks::locked_table,
        plan::{Field, Node, coordinated::Nesting, expressions::walk},
        statement::Body,
    },
};
use std::{
    cell::{Cell, OnceCell, RefCell},
    collections::{BTreeMap, VecDeque},
    rc::{Rc, Weak},
};

/// What it takes to keep a key, besides its bytes.
const KEY_BYTES: usize = 64;

/// The user key of a locked row for each table.
type Keys = Vec<(TableId, Vec<u8>)>;

/// The current row of one cursor. The cursor owns it, so closing the cursor needs no further step.
pub struct CursorRow {
    fields: Rc<[Field]>,
    /// The tables that its locking clause names, or without one those that it scans. Each comes as often as in the query.
    tables: Vec<TableId>,
    has_locks: bool,
    /// Whether a LIMIT or OFFSET counts the rows that it locks.
    pub has_limit: bool,
    /// Whether it locks rows below a sort, a join or the like, or in a subquery.
    pub has_inner_locks: bool,
    current: RefCell<Option<(Vec<Value>, Keys)>>,
    /// Those of the next rows, as far as they are [loaded](CursorRow::load).
    locked: RefCell<VecDeque<Keys>>,
    held: RefCell<Held>,
    /// Those of the later rows that were made and not fetched yet, and how many these are.
    later: Cell<Option<RowStore>>,
    later_rows: Cell<usize>,
    spill: (Scratch, SpillLimits),
    /// Set once its query has begun.
    pub usage: OnceCell<Rc<CursorUse>>,
    /// From then up to this statement number, the transaction has only taken the cursor's own locks.
    only_locks_until: Cell<u32>,
    /// Set for a FOR loop over a query: its next row is returned whatever the statements after this number have done to it.
    pub fetched_at: Cell<Option<u32>>,
}

/// The statements of a transaction whose changes make a cursor skip a row.
#[derive(Clone, Copy)]
pub struct Meanwhile {
    pub after: u32,
    pub until: u32,
}

/// How a cursor identifies its row of a table.
pub enum CurrentRow {
    /// By stored position, with NULL outside the primary key.
    Values(Vec<Value>),
    Key(Vec<u8>),
}

impl CursorRow {
    /// That of a cursor which stands before its first row.
    pub fn new(
        fields: Rc<[Field]>,
        body: &Body,
        has_inner_locks: bool,
        spill: (Scratch, SpillLimits),
    ) -> Rc<CursorRow> {
        let (locked, has_limit) = if let Body::Query(plan) = body { locked_tables(plan) } else { (Vec::new(), false) };
        let has_locks = !locked.is_empty();
        let tables = match body {
            Body::PointRead(read) => vec![read.table.id],
            Body::Query(plan) if !has_locks => scanned_tables(plan),
            _ => locked,
        };
        Rc::new(CursorRow {
            fields,
            tables,
            has_locks,
            has_limit,
            has_inner_locks,
            current: RefCell::default(),
            locked: RefCell::default(),
            held: RefCell::new(spill.0.budget().hold(0)),
            later: Cell::new(None),
            later_rows: Cell::new(0),
            spill,
            usage: OnceCell::new(),
            only_locks_until: Cell::new(0),
            fetched_at: Cell::new(None),
        })
    }

    /// The last statement number up to which the transaction cannot have changed its rows, once its query has begun.
    fn unchanged_until(&self) -> Option<u32> {
        self.usage.get().map(|usage| usage.statement.max(self.only_locks_until.get()))
    }

    /// `None` if none of the statements up to `last` can make it skip its next row.
    pub fn meanwhile(&self, last: u32) -> Option<Meanwhile> {
        let (after, until) = (self.unchanged_until()?, self.fetched_at.get().unwrap_or(last));
        (after < until).then_some(Meanwhile { after, until })
    }

    /// The tables of which it may be able to name a row.
    pub fn updatable_tables(&self) -> Vec<TableId> {
        let is_selected =
            |table: &TableId| self.fields.iter().any(|field| field.origin.is_some_and(|(oid, _)| oid == table.0));
        self.tables.iter().copied().filter(|table| self.has_locks || is_selected(table)).collect()
    }

    /// Its row of a table, as it has read it. `name` is the cursor's.
    pub fn row_of(&self, name: &str, table: &Table) -> Result<CurrentRow> {
        let invalid =
            |problem: &str| Error::new(SqlState::INVALID_CURSOR_STATE, format!("cursor \"{name}\" {problem}"));
        let not_positioned = || invalid("is not positioned on a row");
        let not_updatable = || {
            invalid("is not a simply updatable scan of the table").with_hint(
                "The cursor must lock the table once with FOR UPDATE, or read it once and select its primary key.",
            )
        };
        if self.tables.iter().filter(|id| **id == table.id).count() != 1 {
            return Err(not_updatable());
        }
        let current = self.current.borrow();
        if self.has_locks {
            let key = current.iter().flat_map(|(_, keys)| keys).find(|(id, _)| *id == table.id);
            return key.map(|(_, key)| CurrentRow::Key(key.clone())).ok_or_else(not_positioned);
        }
        let mut row = vec![Value::Null; table.columns.len()];
        for position in table.key_positions() {
            let column = &table.columns[position];
            // Another transaction may have changed the type since.
            let is_column = |field: &Field| {
                field.origin == Some((table.id.0, column.id.0 + 1)) && field.data_type.kind == column.data_type.kind
            };
            let place = self.fields.iter().position(is_column).ok_or_else(not_updatable)?;
            row[position] =
                current.as_ref().and_then(|(values, _)| values.get(place).cloned()).ok_or_else(not_positioned)?;
        }
        Ok(CurrentRow::Values(row))
    }

    /// Records the keys of one more row.
    async fn push(&self, keys: Keys) -> Result<()> {
        let mut later = self.later.take().unwrap_or_else(|| RowStore::new(&self.spill.0, self.spill.1));
        let fields = keys.into_iter().flat_map(|(table, key)| [Value::Oid(table.0), Value::bytea(key)]);
        later.push_value(Value::Record(fields.collect())).await?;
        self.later.set(Some(later));
        self.later_rows.update(|rows| rows + 1);
        Ok(())
    }

    /// Brings the keys of the next `rows` rows into memory. It must precede their fetch.
    pub async fn load(&self, rows: usize) -> Result<()> {
        while self.later_rows.get() > 0 && self.locked.borrow().len() < rows {
            let lost = || Error::internal("a cursor has lost the keys of its rows");
            let mut later = self.later.take().ok_or_else(lost)?;
            let records = boxed(later.pop()).await?.ok_or_else(lost)?;
            self.later.set(Some(later));
            self.later_rows.update(|count| count - records.rows);
            let mut locked = self.locked.borrow_mut();
            locked.extend(records.columns.iter().flat_map(|column| column.values()).map(keys_of));
            let bytes = locked.iter().flatten().map(|(_, key)| key.len() + KEY_BYTES).sum();
            self.held.borrow_mut().change(bytes);
        }
        Ok(())
    }

    /// The keys that it has locked for the next `rows` rows, each with the number of its row.
    pub fn next_keys(&self, rows: usize) -> Vec<(usize, Vec<u8>)> {
        let locked = self.locked.borrow();
        let numbered = locked.iter().take(rows).enumerate();
        numbered.flat_map(|(row, keys)| keys.iter().map(move |(_, key)| (row, key.clone()))).collect()
    }

    /// Forgets those of the next rows that are not to be kept.
    pub fn skip(&self, is_kept: &[bool]) {
        let mut locked = self.locked.borrow_mut();
        let count = is_kept.len().min(locked.len());
        let next = Vec::from_iter(locked.drain(..count));
        next.into_iter()
            .zip(is_kept)
            .rev()
            .filter(|(_, is_kept)| **is_kept)
            .for_each(|(keys, _)| locked.push_front(keys));
    }

    /// The cursor has passed these rows and stands on the last of them, or on none.
    pub fn stand_on(&self, rows: Option<&Batch>) {
        let mut locked = self.locked.borrow_mut();
        let passed = rows.map_or(0, |rows| rows.rows).min(locked.len());
        let keys = locked.drain(..passed).next_back().unwrap_or_default();
        *self.current.borrow_mut() = rows.and_then(|rows| Some((rows.row(rows.rows.checked_sub(1)?), keys)));
    }
}

fn keys_of(record: Value) -> Keys {
    let Value::Record(fields) = record else { return Keys::new() };
    let key = |pair: &[Value]| match pair {
        [Value::Oid(table), Value::Bytea(key)] => Some((TableId(*table), key.to_vec())),
        _ => None,
    };
    fields.chunks(2).filter_map(key).collect()
}

/// The tables of the locking clause at the top of a plan, and whether there is a limit too.
pub fn locked_tables(mut plan: &Node) -> (Vec<TableId>, bool) {
    let (mut tables, mut has_limit) = (Vec::new(), false);
    loop {
        plan = match plan {
            Node::Project { input, .. } => input,
            Node::Limit { input, .. } => {
                has_limit = true;
                input
            }
            Node::Filter { input, predicate } => {
                walk(predicate, &mut |part| tables.extend(locked_table(part)));
                input
            }
            // A gate only delays its inner plan, whose rows it passes on one by one.
            Node::Nested { inner, nesting, .. } if matches!(&**nesting, Nesting::Lateral(it) if it.is_gate) => inner,
            _ => return (tables, has_limit),
        };
    }
}

fn scanned_tables(plan: &Node) -> Vec<TableId> {
    let (mut tables, mut pending) = (Vec::new(), vec![plan]);
    while let Some(node) = pending.pop() {
        if let Node::Scan(scan) = node {
            tables.push(scan.table.id);
        }
        // A union of indexes reads its table once.
        if let Node::Append { inputs } = node {
            let mut own: Vec<TableId> = inputs.iter().flat_map(|it| fiber::recurse(|| scanned_tables(it))).collect();
            own.dedup();
            tables.extend(own);
            continue;
        }
        pending.extend(node.inputs());
    }
    tables
}

/// How far a cursor without SCROLL has gone.
#[derive(Clone, Copy, Default)]
pub struct Passed {
    pub rows: u64,
    /// It stands behind the last row.
    pub is_at_end: bool,
}

impl Passed {
    /// Follows a read that has given so many rows, or `None` at the end.
    pub fn add(&mut self, rows: Option<usize>) {
        self.rows += rows.unwrap_or(0) as u64;
        self.is_at_end = rows.is_none();
    }
}

/// The running query of a cursor with a locking clause.
#[derive(Default)]
pub struct Recording {
    row: Weak<CursorRow>,
    /// How many statements and functions it is inside of.
    depth: u32,
    /// What it has locked last.
    last_locked: Keys,
    /// The same cursor, also if it has no locking clause at the top of its query.
    cursor: Weak<CursorRow>,
}

/// The current rows by the names of their cursors.
#[derive(Default)]
pub struct CursorRows {
    by_name: BTreeMap<String, Weak<CursorRow>>,
    recording: Recording,
}

impl CursorRows {
    /// Registers a client's cursor.
    pub fn open(&mut self, name: &str, row: &Rc<CursorRow>) {
        self.by_name.retain(|_, row| row.strong_count() > 0);
        self.by_name.insert(name.to_owned(), Rc::downgrade(row));
    }

    /// The query that is recorded starts, perhaps not for the first time.
    pub fn restart_recording(&mut self) {
        self.recording.last_locked.clear();
        if let Some(row) = self.recording.row.upgrade() {
            row.locked.take();
            row.later.set(None);
            row.later_rows.set(0);
            row.held.borrow_mut().change(0);
        }
    }

    /// The query of a cursor goes on, and may lock the rows that it produces. Returns the recording that this interrupts.
    pub fn resume_recording(&mut self, row: Option<&Rc<CursorRow>>, depth: u32) -> Recording {
        let cursor = row.map_or_else(Weak::new, Rc::downgrade);
        let row = row.filter(|row| row.has_locks).map_or_else(Weak::new, Rc::downgrade);
        std::mem::replace(&mut self.recording, Recording { row, depth, last_locked: Keys::new(), cursor })
    }

    /// Whether the query that runs at this depth is that of a cursor with a locking clause.
    pub fn is_recording(&self, depth: u32) -> bool {
        self.recording.row.strong_count() > 0 && self.recording.depth == depth
    }

    /// The cursor whose query runs at this depth for a FETCH, if it must skip a changed row where it would lock it. Later the row would
    /// have counted toward a limit, or could not be told from the others.
    pub fn skipping_at_lock(&self, depth: u32) -> Option<Rc<CursorRow>> {
        self.running_at(depth).filter(|row| row.has_limit || row.has_inner_locks)
    }

    /// Whether the query at this depth is that of a FOR loop, whose body runs between the rows of a batch.
    pub fn is_looping(&self, depth: u32) -> bool {
        self.running_at(depth).is_some_and(|row| row.fetched_at.get().is_some())
    }

    /// The query at this depth has used the statement numbers after `before`, up to `last`, for its locks.
    pub fn note_lock_statements(&self, depth: u32, before: u32, last: u32) {
        if let Some(row) = self.running_at(depth).filter(|row| row.unchanged_until() == Some(before)) {
            row.only_locks_until.set(last);
        }
    }

    /// Whether the query at this depth runs for a FETCH from a cursor that was opened while the transaction could write.
    pub fn was_opened_writable(&self, depth: u32) -> bool {
        self.running_at(depth).is_some_and(|row| row.usage.get().is_some_and(|usage| usage.may_lock))
    }

    fn running_at(&self, depth: u32) -> Option<Rc<CursorRow>> {
        self.recording.cursor.upgrade().filter(|_| self.recording.depth == depth)
    }

    /// Whether the query at this depth runs for a fetch from a cursor, and not to open one.
    pub fn is_fetching(&self, depth: u32) -> bool {
        self.running_at(depth).is_some_and(|row| row.usage.get().is_some())
    }

    /// The statement at this depth locks a row.
    pub fn note_lock(&mut self, depth: u32, table: TableId, key: &[u8]) {
        if self.is_recording(depth) {
            self.recording.last_locked.retain(|(other, _)| *other != table);
            self.recording.last_locked.push((table, key.to_vec()));
        }
    }

    /// The query that is recorded has produced rows. It produces each right after its locks.
    pub async fn note_rows(&mut self, count: usize) -> Result<()> {
        let Some(row) = self.recording.row.upgrade() else { return Ok(()) };
        let keys = std::mem::take(&mut self.recording.last_locked);
        // This row was put back, and is known.
        if count == 1 && keys.is_empty() && (row.later_rows.get() > 0 || !row.locked.borrow().is_empty()) {
            return Ok(());
        }
        for keys in std::iter::repeat_n(if count == 1 { keys } else { Keys::new() }, count) {
            boxed(row.push(keys)).await?;
        }
        Ok(())
    }

    /// The query of a cursor stops, and the one that it has interrupted goes on.
    pub fn end_recording(&mut self, interrupted: Recording) {
        self.recording = interrupted;
    }

    /// Finds a cursor. `is_nested` says that a function asks, which may mean a cursor of its own.
    pub fn find(&self, name: &str, is_nested: bool) -> Result<Rc<CursorRow>> {
        self.by_name.get(name).and_then(Weak::upgrade).ok_or_else(|| match is_nested {
            true => Error::unsupported("WHERE CURRENT OF with a cursor of PL/pgSQL")
                .with_hint("Name the row by its primary key."),
            false => Error::new(SqlState::INVALID_CURSOR_NAME, format!("cursor \"{name}\" does not exist")),
        })
    }
}
