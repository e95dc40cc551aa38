//! What publications send of a table's changes, and in which order.
//!
//! The changes that a journal lists keep their order. The others come first: they are net changes, as of a rewrite or of a commit without a
//! journal. Their [`Phase`]s give an order in which no unique value is held twice.

use super::{Event, Scope, record::Change, source::Source, unique::UniqueKey};
use crate::{
    base::{
        boxed::boxed,
        ids::TableId,
        row::{self, RowReader},
        types::DataType,
        value::Value,
    },
    catalog::{
        Catalog, StoredSql, Table,
        publication::{self, Actions, Published},
    },
    env::Env,
    error::{Error, Result},
    fragment::scratch::Sorter,
    sql::{bind::sessionless::RowExpression, plan::expressions::BOOL},
};
use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::Arc,
};

/// Decodes the stored rows of a table.
pub struct RowDecoder {
    /// By stored position: the type, and the value in rows that are older than the column.
    columns: Vec<(DataType, Value)>,
    dropped: Vec<usize>,
}

impl RowDecoder {
    pub fn new(table: &Table) -> Result<RowDecoder> {
        let columns = table.columns.iter().map(|column| Ok((column.data_type, column.missing_value()?)));
        let dropped = (0..table.columns.len()).filter(|position| table.columns[*position].dropped).collect();
        Ok(RowDecoder { columns: columns.collect::<Result<_>>()?, dropped })
    }

    pub fn decode(&self, row: &[u8]) -> Result<Vec<Value>> {
        let reader = RowReader::new(row)?;
        if reader.columns() > self.columns.len() {
            return Err(Error::internal("a row was committed before one of its columns was added"));
        }
        let mut values = reader.values(&self.columns)?;
        self.dropped.iter().for_each(|position| values[*position] = Value::Null);
        Ok(values)
    }

    /// Some values of a row as a stored row. Unlike the values, these bytes tell 1.0 from 1.00.
    pub fn encode(&self, row: &[Value], positions: impl IntoIterator<Item = usize>) -> Vec<u8> {
        let (values, types): (Vec<_>, Vec<_>) =
            positions.into_iter().map(|at| (row[at].clone(), self.columns[at].0)).unzip();
        row::encode(0, &values, &types)
    }

    /// Whether two rows differ in any of these columns.
    pub fn differ(&self, old: &[Value], new: &[Value], positions: &[usize]) -> bool {
        self.encode(old, positions.iter().copied()) != self.encode(new, positions.iter().copied())
    }
}

/// The parts of a transaction.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Deletes,
    /// Updates that free a unique value, if the publications do not allow a delete and an insert in their place.
    Releases,
    Others,
    Listed,
}

/// The sort key of a journal's entry. With the key of a row, that of a change which follows the entry.
pub fn place_of(number: u64, key: &[u8]) -> Vec<u8> {
    [&[Phase::Listed as u8][..], &number.to_be_bytes(), key].concat()
}

/// How a change is sent.
enum Verdict {
    Skip,
    Delete,
    Insert,
    DeleteAndInsert,
    Update(Phase),
}

/// Row filters, of which a row must pass one if there are any.
struct Filter(Vec<RowExpression>);

impl Filter {
    fn passes(&self, row: &[Value]) -> Result<bool> {
        for condition in &self.0 {
            if matches!(condition.evaluate(row)?, Value::Bool(true)) {
                return Ok(true);
            }
        }
        Ok(self.0.is_empty())
    }
}

/// A table under the stream's publications.
pub struct PublishedTable {
    env: Env,
    pub table: Arc<Table>,
    pub decoder: RowDecoder,
    pub actions: Actions,
    /// The stored positions that the reader gets.
    pub columns: Vec<usize>,
    inserts: Filter,
    updates: Filter,
    deletes: Filter,
    pub unique_keys: Vec<UniqueKey>,
    /// Whether a verdict may evaluate SQL, which can take long.
    evaluates: bool,
}

impl PublishedTable {
    fn new(env: &Env, catalog: &Catalog, table: &Arc<Table>, published: Published) -> Result<PublishedTable> {
        let bind = |all: &[StoredSql]| {
            all.iter().map(|sql| RowExpression::bind(catalog, table, sql, BOOL)).collect::<Result<_>>().map(Filter)
        };
        let (inserts, updates) = (bind(&published.insert_filter)?, bind(&published.update_filter)?);
        let deletes = bind(&published.delete_filter)?;
        let unique = || table.indexes.iter().filter(|index| index.unique && index.is_maintained());
        Ok(PublishedTable {
            env: env.clone(),
            table: table.clone(),
            decoder: RowDecoder::new(table)?,
            actions: published.actions,
            columns: published.columns,
            evaluates: [&inserts, &updates, &deletes].iter().any(|filter| !filter.0.is_empty())
                || unique().any(|index| index.stored_sql().next().is_some()),
            inserts,
            updates,
            deletes,
            unique_keys: unique().map(|index| UniqueKey::new(catalog, table, index)).collect(),
        })
    }

    pub fn event(&self, change: Change<'_>) -> Result<Event> {
        let decode = |row: Option<&[u8]>| row.map(|row| self.decoder.decode(row)).transpose();
        Ok(Event::Row { table: self.table.clone(), old: decode(change.old)?, new: decode(change.new)? })
    }

    /// Whether VACUUM FULL has only erased the values of dropped columns. Unlike an UPDATE, it keeps the row's schema version.
    pub fn is_erasure(&self, change: Change<'_>) -> Result<bool> {
        let Some((old, new)) = change.old.zip(change.new) else { return Ok(false) };
        if self.decoder.dropped.is_empty()
            || old == new
            || RowReader::new(old)?.version() != RowReader::new(new)?.version()
        {
            return Ok(false);
        }
        let all = Vec::from_iter(0..self.table.columns.len());
        Ok(!self.decoder.differ(&self.decoder.decode(old)?, &self.decoder.decode(new)?, &all))
    }

    /// Adds what is sent of a change whose place is known.
    pub async fn add_at(&self, place: Vec<u8>, change: Change<'_>, changes: &mut Sorter) -> Result<()> {
        let sent = match self.decide(change, &[]).await? {
            Verdict::Skip => return Ok(()),
            Verdict::Delete => Change { new: None, ..change },
            Verdict::Insert => Change { old: None, ..change },
            Verdict::DeleteAndInsert | Verdict::Update(_) => change,
        };
        changes.push(place, sent.encode(self.table.id.0)).await
    }

    /// Adds what is sent of a net change. `key` orders it among those of its table and phase.
    pub async fn add(&self, key: &[u8], change: Change<'_>, changes: &mut Sorter) -> Result<()> {
        let verdict = self.decide(change, &self.unique_keys).await?;
        let (delete, insert) =
            ((Phase::Deletes, Change { new: None, ..change }), (Phase::Others, Change { old: None, ..change }));
        let parts = match verdict {
            Verdict::Skip => [None, None],
            Verdict::Delete => [Some(delete), None],
            Verdict::Insert => [Some(insert), None],
            Verdict::DeleteAndInsert => [Some(delete), Some(insert)],
            Verdict::Update(phase) => [Some((phase, change)), None],
        };
        for (phase, change) in parts.into_iter().flatten() {
            // A table is usually younger than those that it references.
            let id = self.table.id.0;
            let rank = if phase == Phase::Deletes { !id } else { id };
            changes.push([&[phase as u8][..], &rank.to_be_bytes(), key].concat(), change.encode(id)).await?;
        }
        Ok(())
    }

    /// An update must not free a value of the `unique` keys.
    async fn decide(&self, change: Change<'_>, unique: &[UniqueKey]) -> Result<Verdict> {
        match self.evaluates {
            true => boxed(self.env.run_preemptible(|| self.verdict(change, unique))).await,
            false => self.verdict(change, unique),
        }
    }

    fn verdict(&self, change: Change<'_>, unique: &[UniqueKey]) -> Result<Verdict> {
        let passes = |filter: &Filter, row: &[u8]| -> Result<bool> {
            Ok(filter.0.is_empty() || filter.passes(&self.decoder.decode(row)?)?)
        };
        Ok(match (change.old, change.new) {
            (None, Some(new)) if self.actions.insert && passes(&self.inserts, new)? => Verdict::Insert,
            (Some(old), None) if self.actions.delete && passes(&self.deletes, old)? => Verdict::Delete,
            (Some(old), Some(new)) if self.actions.update => self.verdict_of_update(old, new, unique)?,
            _ => Verdict::Skip,
        })
    }

    fn verdict_of_update(&self, old: &[u8], new: &[u8], unique: &[UniqueKey]) -> Result<Verdict> {
        if self.updates.0.is_empty() && unique.is_empty() {
            return Ok(Verdict::Update(Phase::Others));
        }
        let (old, new) = (self.decoder.decode(old)?, self.decoder.decode(new)?);
        Ok(match (self.updates.passes(&old)?, self.updates.passes(&new)?) {
            (false, false) => Verdict::Skip,
            (false, true) => Verdict::Insert,
            (true, false) => Verdict::Delete,
            _ if !unique.iter().any(|key| key.is_freed(&self.decoder, &old, &new)) => Verdict::Update(Phase::Others),
            _ if self.actions.delete && self.actions.insert => Verdict::DeleteAndInsert,
            _ => Verdict::Update(Phase::Releases),
        })
    }
}

/// The published tables of one catalog, each prepared when it first has a change.
pub struct PublishedTables {
    env: Env,
    scope: Scope,
    catalog: Arc<Catalog>,
    tables: BTreeMap<TableId, Option<PublishedTable>>,
}

impl PublishedTables {
    pub fn new(source: &Source, scope: &Scope, catalog: &Arc<Catalog>) -> PublishedTables {
        let env = source.shard.env().clone();
        PublishedTables { env, scope: scope.clone(), catalog: catalog.clone(), tables: BTreeMap::new() }
    }

    /// `None` if no publication of the stream has the table.
    pub async fn get(&mut self, id: TableId) -> Result<Option<&PublishedTable>> {
        let Scope::Publications { database, names, .. } = &self.scope else { return Ok(None) };
        let prepare = || {
            let Some(table) = self.catalog.table(id) else { return Ok(None) };
            let published = publication::published(&self.catalog, *database, names, table)?;
            published.map(|published| PublishedTable::new(&self.env, &self.catalog, table, published)).transpose()
        };
        let prepared = match self.tables.entry(id) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(place) => place.insert(boxed(self.env.run_preemptible(prepare)).await?),
        };
        Ok(prepared.as_ref())
    }
}
