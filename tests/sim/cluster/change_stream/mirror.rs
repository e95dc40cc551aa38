//! A subscriber that enforces unique keys and old rows, and compares itself with snapshots of the source.

use distdb::{
    base::{
        ids::{IndexId, StorageId, TableId},
        key,
        row::RowReader,
        time::Timestamp,
        value::Value,
    },
    catalog::{
        self, Catalog, Table,
        publication::{identity_columns, is_publishable},
    },
    coordinator::changes::Event,
    error::Result,
    rpc::{calls::ScanVersions, past_catalog},
    shard::Shard,
    txn::{ReadView, Span},
};
use std::collections::BTreeMap;

type Row = Vec<Value>;
type Stored = BTreeMap<Vec<u8>, Vec<u8>>;

/// The catalog, rows and index entries at a timestamp, by ordinary snapshot reads.
pub struct State {
    at: Timestamp,
    catalog: Catalog,
    stored: Stored,
}

impl State {
    pub async fn read(shard: &Shard, at: Timestamp) -> Result<State> {
        let mut stored = Stored::from_iter(past_catalog::catalog_rows(shard.router(), at).await?);
        let catalog = catalog::from_rows(stored.clone())?;
        for table in catalog.tables_to_back_up() {
            for index in table.indexes.iter().map(|index| index.id).chain([IndexId::PRIMARY]) {
                let keyspace = catalog.keyspace(table.keyspace_of(index)).unwrap();
                for (tablet, positions) in keyspace.tablets() {
                    let (mut start, view, limit) = (prefix(table, index), ReadView::of_past(at), 1000);
                    let end = key::prefix_end(&start).unwrap();
                    loop {
                        let owned = Span { keyspace: keyspace.id, positions: positions.clone() };
                        let page = shard
                            .router()
                            .call(tablet, ScanVersions { view, start, end: end.clone(), limit, owned })
                            .await?;
                        stored.extend(
                            page.iter()
                                .map(|(row, _)| row.clone())
                                .filter(|(key, _)| keyspace.tablet_of_key(table, key) == Some(tablet)),
                        );
                        let Some(((last, _), _)) = page.last().filter(|_| ScanVersions::may_have_more(&page, limit))
                        else {
                            break;
                        };
                        start = key::successor(last);
                    }
                }
            }
        }
        Ok(State { at, catalog, stored })
    }

    fn rows(&self, table: &Table) -> Vec<Row> {
        let columns = Vec::from_iter(table.columns.iter().map(|it| (it.data_type, it.missing_value().unwrap())));
        let prefix = prefix(table, IndexId::PRIMARY);
        let stored = self.stored.iter().filter(|(key, _)| key.starts_with(&prefix));
        stored.map(|(_, row)| RowReader::new(row).unwrap().values(&columns).unwrap()).collect()
    }
}

fn prefix(table: &Table, index: IndexId) -> Vec<u8> {
    [&table.storage.0.to_be_bytes()[..], &index.0.to_be_bytes()].concat()
}

/// Adds and drops columns, as the operator of a subscriber does.
fn alter(rows: &mut [Row], table: &Table) {
    for row in rows {
        row.extend(table.columns[row.len()..].iter().map(|column| column.missing_value().unwrap()));
        row.iter_mut()
            .zip(&table.columns)
            .filter(|(_, column)| column.dropped)
            .for_each(|(value, _)| *value = Value::Null);
    }
}

/// What a stream has delivered.
pub struct Mirror {
    pub position: Timestamp,
    tables: BTreeMap<TableId, Vec<Row>>,
    /// As of the last comparison.
    storages: BTreeMap<TableId, StorageId>,
    /// Present if the stream has the scope `Everything`.
    stored: Option<Stored>,
    pub problems: Vec<String>,
}

impl Mirror {
    pub fn copy_of(state: &State, is_everything: bool) -> Mirror {
        let tables = state.catalog.tables().map(|table| (table.id, state.rows(table))).collect();
        let stored = is_everything.then(|| state.stored.clone());
        Mirror { position: state.at, tables, storages: BTreeMap::new(), stored, problems: Vec::new() }
    }

    pub fn apply(&mut self, event: Event) {
        match event {
            Event::Begin { timestamp, .. } => assert!(timestamp > self.position, "a transaction is out of order"),
            Event::Commit(at) | Event::Closed(at) => {
                assert!(at >= self.position, "the position goes back");
                self.position = at;
            }
            Event::Message { .. } => {}
            Event::Truncate { tables, .. } => tables.iter().for_each(|table| drop(self.tables.remove(&table.id))),
            Event::Row { table, old, new } => self.change(&table, old, new),
            Event::Stored { key, value: Some(value) } => drop(self.stored.as_mut().unwrap().insert(key, value)),
            Event::Stored { key, value: None } => drop(self.stored.as_mut().unwrap().remove(&key)),
        }
    }

    fn change(&mut self, table: &Table, old: Option<Row>, new: Option<Row>) {
        let rows = self.tables.entry(table.id).or_default();
        alter(rows, table);
        if let Some(old) = old {
            // After a rewrite only the identity of an old row is certain.
            let (is_exact, identity) = (self.storages.get(&table.id) == Some(&table.storage), identity_columns(table));
            let is_it = |row: &Row| if is_exact { *row == old } else { identity.iter().all(|at| row[*at] == old[*at]) };
            match rows.iter().position(is_it) {
                Some(place) => drop(rows.swap_remove(place)),
                None => self.problems.push(format!("{} lacks the old row {old:?}", table.name)),
            }
        }
        let Some(new) = new else { return };
        let unique = table.indexes.iter().filter(|index| index.unique && index.is_plain());
        let keys = unique.map(|index| Vec::from_iter(index.columns.iter().map(|part| usize::from(part.column.0))));
        for key in keys.chain([table.key_positions().collect()]).filter(|key| !key.is_empty()) {
            if rows.iter().any(|row| key.iter().all(|at| row[*at] == new[*at] && new[*at] != Value::Null)) {
                self.problems.push(format!("{} has a duplicate of {new:?} in columns {key:?}", table.name));
            }
        }
        rows.push(new);
    }

    pub fn compare(&mut self, state: &State) {
        assert_eq!(self.position, state.at);
        if let Some(stored) = &mut self.stored {
            stored.retain(|key, _| {
                let (storage, index, ..) = key::split(key).unwrap();
                let table = state.catalog.table_of_storage(storage);
                key.starts_with(&catalog::SYSTEM_PREFIX)
                    || table.is_some_and(|it| index == IndexId::PRIMARY || it.index(index).is_some())
            });
            let differing =
                stored.keys().chain(state.stored.keys()).find(|key| stored.get(*key) != state.stored.get(*key));
            self.problems.extend(differing.map(|key| format!("key {key:?} differs at {:?}", state.at)));
            return;
        }
        for table in state.catalog.tables().filter(|table| is_publishable(&state.catalog, table)) {
            let (own, mut source) = (self.tables.entry(table.id).or_default(), state.rows(table));
            for rows in [&mut *own, &mut source] {
                alter(rows, table);
                rows.sort();
            }
            if *own != source {
                self.problems
                    .push(format!("{} differs at {:?}: {own:?}, and the source has {source:?}", table.name, state.at));
            }
            self.storages.insert(table.id, table.storage);
        }
    }
}
