//! What a transaction block has written to multi-leader tables. The transaction reads these rows from here, and sends them after
//! its commit.

use super::replica_constraints::Constraints;
use crate::{
    base::{
        boxed::boxed,
        ids::StorageId,
        merge::{Change, Mutation},
        modes::Conflict,
        sqlstate::SqlState,
    },
    catalog::{Catalog, Table},
    coordinator::state::replicas::{ReplicaAccess, for_client},
    error::{Effect, Error, Result},
    kv::{Kv, retired_storage},
    replication::multi::proto::Entry,
    sql::{execute::memory::Held, own_rows::OwnRow},
    tablet::multi::records_of,
};
use std::{
    cell::{Ref, RefCell},
    collections::BTreeMap,
    ops::Bound,
    rc::Rc,
    sync::Arc,
};

/// The writes of one statement.
pub struct StatementWrites {
    pub table: Arc<Table>,
    pub access: ReplicaAccess,
    pub mutations: Vec<Mutation>,
    /// In a CRDT table, the stored row that each mutation leaves. Other mutations contain their rows.
    pub merged_rows: Vec<Vec<u8>>,
    pub _held: Held,
}

/// The writes of all statements.
#[derive(Default)]
pub struct Buffer {
    statements: Vec<StatementWrites>,
    /// For each user key its mutations, oldest first: the number of the statement, and the place in it.
    by_key: BTreeMap<Vec<u8>, Vec<(usize, usize)>>,
}

impl Buffer {
    /// The row with a user key, if the transaction has written or deleted it.
    pub fn row(&self, key: &[u8]) -> Option<OwnRow<'_>> {
        self.by_key.get(key).and_then(|places| self.last_of(places))
    }

    /// All such rows of a table, in key order.
    pub fn rows<'a>(&'a self, table: &Table) -> impl Iterator<Item = OwnRow<'a>> + use<'a> {
        let keys = records_of(table.storage);
        let range = self.by_key.range::<[u8], _>((Bound::Included(&keys.start[..]), Bound::Excluded(&keys.end[..])));
        range.filter_map(|(_, places)| self.last_of(places))
    }

    /// The tables that still exist in a catalog, but have lost the storage that was written.
    fn retired_tables(&self, catalog: &Catalog) -> BTreeMap<StorageId, &Table> {
        let tables = self.statements.iter().map(|statement| &*statement.table);
        let retired = tables.filter(|table| catalog.is_gone(table.storage) && catalog.table(table.id).is_some());
        retired.map(|table| (table.storage, table)).collect()
    }

    /// Lists the rows of such a table if a change of replication has retired its storage, and tells whether it has. TRUNCATE would
    /// have removed them anyway.
    async fn list_if_overtaken(&self, kv: &Kv, table: &Table) -> Result<bool> {
        if !retired_storage(kv, table.storage).await?.is_some_and(|it| it.was_copied(&kv.router().catalog())) {
            return Ok(false);
        }
        let record = |own: OwnRow<'_>| -> Result<Entry> {
            let change = own.row.map_or(Change::Delete, |row| Change::Put(row.to_vec()));
            let record = change.apply(None, kv.router().tablets().multi().now())?;
            Ok(Entry { key: own.key.to_vec().into(), record: record.into() })
        };
        kv.hints().save_late(self.rows(table).map(record).collect::<Result<_>>()?).await.map(|()| true)
    }

    fn last_of(&self, places: &[(usize, usize)]) -> Option<OwnRow<'_>> {
        let (statement, place) = *places.last()?;
        let StatementWrites { mutations, merged_rows, .. } = &self.statements[statement];
        let Mutation { key, change } = &mutations[place];
        let row = match change {
            Change::Put(row) | Change::PutVersion { row, .. } => Some(row),
            Change::Update { .. } => merged_rows.get(place),
            Change::Delete | Change::DeleteVersions(_) | Change::Clear | Change::Merge(_) => None,
        };
        Some(OwnRow { key, row: row.map(Vec::as_slice), context: change.context() })
    }

    /// Fails if a row violates the constraints of its table.
    pub fn check(&self, constraints: &Constraints<'_>) -> Result<()> {
        self.rows(constraints.table).filter_map(|own| own.row).try_for_each(|row| constraints.check(row))
    }

    /// The same for the tables that have changed since they were written.
    fn check_definitions(&self, kv: &Kv) -> Result<()> {
        let (catalog, mut changed) = (kv.router().catalog(), BTreeMap::new());
        for written in self.statements.iter().map(|statement| &statement.table) {
            let current = catalog.table_of_storage(written.storage).filter(|table| table.version > written.version);
            changed.extend(current.map(|table| (table.id, table)));
        }
        changed.values().try_for_each(|table| self.check(&Constraints::of(&catalog, table)?))
    }
}

/// A transaction's handle of its [`Buffer`], which its running queries share. It takes no memory until there is a write.
#[derive(Clone, Default)]
pub struct DeferredWrites(Option<Rc<RefCell<Buffer>>>);

impl DeferredWrites {
    /// `None` if nothing was written.
    pub fn buffer(&self) -> Option<Ref<'_, Buffer>> {
        self.0.as_ref().map(|buffer| buffer.borrow())
    }

    /// The number of statements that have written.
    pub fn len(&self) -> usize {
        self.buffer().map_or(0, |buffer| buffer.statements.len())
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn push(&mut self, mut writes: StatementWrites) {
        let buffer = &mut *self.0.get_or_insert_default().borrow_mut();
        // The buffer must not keep itself alive.
        writes.access.own = DeferredWrites::default();
        let number = buffer.statements.len();
        for mutation in &mut writes.mutations {
            // Only the last version of a row is sent, so it must replace all that the earlier ones have.
            buffer.row(&mutation.key).and_then(|own| own.context).inspect(|it| mutation.change.replace_also(it));
        }
        for (place, mutation) in writes.mutations.iter().enumerate() {
            buffer.by_key.entry(mutation.key.clone()).or_default().push((number, place));
        }
        buffer.statements.push(writes);
    }

    /// Keeps the writes of the first statements.
    pub fn truncate(&mut self, statements: usize) {
        let Some(mut buffer) = self.0.as_ref().map(|buffer| buffer.borrow_mut()) else { return };
        let first = statements.min(buffer.statements.len());
        for Mutation { key, .. } in buffer.statements.split_off(first).into_iter().flat_map(|it| it.mutations) {
            if buffer.by_key.get_mut(&key).is_some_and(|places| places.pop().is_some() && places.is_empty()) {
                buffer.by_key.remove(&key);
            }
        }
    }

    /// Fails before the commit if the writes are known to fail after it: with 57P03 if too few replicas are live, with 23502
    /// or 23514 if another session has added a constraint, and with 40001 if a table has lost its storage.
    pub fn check(&self, kv: &Kv) -> Result<()> {
        let Some(buffer) = self.buffer() else { return Ok(()) };
        let committed = kv.router().catalog();
        for StatementWrites { table, access, .. } in &buffer.statements {
            if committed.is_gone(table.storage) {
                let message = format!(
                    "table \"{}\" was truncated, dropped or replicated anew during the transaction",
                    table.name
                );
                return Err(
                    Error::new(SqlState::SERIALIZATION_FAILURE, message).with_hint("Run the transaction again.")
                );
            }
            access.quorums(kv, table).check_writable().map_err(for_client)?;
        }
        buffer.check_definitions(kv)
    }

    /// Sends them after the commit. If a change of replication has overtaken them, it lists them and fails with 40003.
    pub async fn send(self, kv: &Kv) -> Result<()> {
        let Some(buffer) = self.0.map(|buffer| buffer.take()) else { return Ok(()) };
        let mut catalog = kv.router().catalog();
        let mut outcome = DeferredWrites::write(&buffer, kv, &catalog).await;
        if outcome.is_err() {
            boxed(kv.control().try_refresh_catalog()).await;
            catalog = kv.router().catalog();
        }
        for table in buffer.retired_tables(&catalog).into_values() {
            let failed = |error: Error| failed_after_commit(&format!("\"{}\"", table.name), &error);
            if boxed(buffer.list_if_overtaken(kv, table)).await.map_err(failed)? {
                let cause = "the table has changed its replication, and the rows are listed in system.divergent_ops";
                outcome = Err(failed(Error::new(SqlState::SERIALIZATION_FAILURE, cause)));
            }
        }
        outcome
    }

    /// Leaves out the storages that the current `catalog` lacks. A row gets only its last version, but in a CRDT table.
    async fn write(buffer: &Buffer, kv: &Kv, catalog: &Catalog) -> Result<()> {
        // The replicas refuse the writes if they have a newer definition than the one that is checked here.
        buffer.check_definitions(kv).map_err(|error| failed_after_commit("multi-leader tables", &error))?;
        let Buffer { statements, by_key } = buffer;
        for (number, StatementWrites { table, access, mutations, .. }) in statements.iter().enumerate() {
            let Some(table) = catalog.table_of_storage(table.storage) else { continue };
            let is_sent = |(place, mutation): &(usize, &Mutation)| {
                table.conflict() == Some(Conflict::Crdt)
                    || by_key.get(&mutation.key).and_then(|places| places.last()) == Some(&(number, *place))
            };
            let mutations = mutations.iter().enumerate().filter(is_sent).map(|(_, it)| it.clone()).collect();
            let written = access.quorums(kv, table).write(mutations, false).await;
            written.map_err(|error| failed_after_commit(&format!("\"{}\"", table.name), &error))?;
        }
        Ok(())
    }
}

fn failed_after_commit(tables: &str, error: &Error) -> Error {
    let message = format!("the transaction has committed, but its writes to {tables} have failed");
    Error::new(SqlState::STATEMENT_COMPLETION_UNKNOWN, message)
        .with_detail(format!("{}: {}.", error.state(), error.message()))
        .with_hint("Some of its writes to multi-leader tables may be missing. Read the rows to find out.")
        .with_effect(Effect::Unknown)
}
