//! What stored keys are about: tables, indexes and the values of their columns, by the catalog.
//!
//! It is read from the files of the first core or, in a cluster, of the system tablet's replica. On a node without that replica,
//! keys are shown as numbers and bytes.

use super::{PAUSE, folders::Core, hex, looker::Looker, replay::replay, tablet::Tablet};
use crate::{
    base::{
        ids::{IndexId, StorageId},
        key,
        row::long,
        text,
        time::Timestamp,
        value::Value,
    },
    catalog::{self, Catalog, KEY_VALUE_STORAGE, SYSTEM_PREFIX, SYSTEM_STORAGE, Table},
    error::Result,
    storage::lsm::Stored,
};
use std::collections::BTreeMap;

/// See the module.
#[derive(Default)]
pub struct Names(Catalog);

/// The newest version of each row.
type Rows = BTreeMap<Vec<u8>, (Timestamp, Option<Vec<u8>>)>;

/// Reads the names, as far as that can be done.
pub async fn read(looker: &Looker, cores: &[Core]) -> Names {
    let mut catalog = find_catalog(looker, cores).await;
    if catalog.is_err() {
        // The node may have changed its files meanwhile.
        looker.env.sleep(PAUSE).await;
        catalog = find_catalog(looker, cores).await;
    }
    Names(catalog.unwrap_or_default())
}

pub(super) async fn find_catalog(looker: &Looker, cores: &[Core]) -> Result<Catalog> {
    for core in cores {
        let mut tablets = Tablet::all(looker, core).await.into_iter().flatten();
        if let Some(system) = tablets.find(|tablet| tablet.id == catalog::CLUSTER_SYSTEM_TABLET) {
            return read_catalog(looker, &system).await;
        }
    }
    match cores.first() {
        Some(first) => read_catalog(looker, &Tablet::home(first)).await,
        None => Ok(Catalog::default()),
    }
}

async fn read_catalog(looker: &Looker, tablet: &Tablet<'_>) -> Result<Catalog> {
    let mut rows = Rows::new();
    let mut keep = |key: &[u8], at: Timestamp, value: Option<&[u8]>| {
        if key.starts_with(&SYSTEM_PREFIX) && rows.get(key).is_none_or(|(known, _)| *known <= at) {
            rows.insert(key.to_vec(), (at, value.map(<[u8]>::to_vec)));
        }
    };
    if let Some(tree) = Stored::read(&looker.env, &tablet.tree).await? {
        let with_rows = |table: &&crate::storage::lsm::manifest::edit::TableMeta| {
            table.properties.storages.contains(&SYSTEM_STORAGE)
        };
        for meta in tree.tables().map(|(_, table)| table).filter(with_rows) {
            looker.expect(meta.file_bytes);
            let table = tree.open(meta).await?;
            looker.table(&table, |version| keep(version.key, version.at, version.value)).await?;
        }
    }
    replay(looker, tablet, |key, at, value, _| keep(key, at, value), |_| ()).await?;
    catalog::from_rows(rows.into_iter().filter_map(|(key, (_, value))| Some((key, value?))))
}

impl Names {
    /// The table, index and partition of a key, and its columns; as numbers and bytes where nothing else is known.
    pub fn parts(&self, key: &[u8]) -> [String; 4] {
        if let Some((_, column)) = long::column_of(key) {
            let [table, _, partition, values] = self.parts(&long::row_key(key));
            return [table, format!("(long values of column {})", u32::from(column) + 1), partition, values];
        }
        let Some((storage, index, partition, columns)) = key::split(key) else {
            return [String::new(), String::new(), String::new(), hex(key)];
        };
        let table = self.0.table_of_storage(storage);
        let name = match table {
            Some(table) => table.name.clone(),
            None if storage == SYSTEM_STORAGE => "(catalog)".into(),
            None if storage == KEY_VALUE_STORAGE => "(key-value)".into(),
            None if storage == StorageId::JOURNAL => "(change journals)".into(),
            None => format!("(storage {storage})"),
        };
        let index_name = match table.and_then(|table| table.index(index)) {
            Some(index) => index.name.clone(),
            None if index == IndexId::PRIMARY => "primary".into(),
            None => format!("(index {index})"),
        };
        let values = table.and_then(|table| values(table, index, columns)).unwrap_or_else(|| hex(columns));
        [name, index_name, partition.to_string(), values]
    }

    /// The same in one word, as `users.primary/3 (17)`.
    pub fn of(&self, key: &[u8]) -> String {
        let [table, index, partition, columns] = self.parts(key);
        match table.is_empty() {
            true => columns,
            false => format!("{table}.{index}/{partition} ({columns})"),
        }
    }
}

/// The values of a key's columns; `None` if they are others than the catalog says.
fn values(table: &Table, index: IndexId, columns: &[u8]) -> Option<String> {
    let shown =
        catalog::key_text::key_values(table, index, columns)?.into_iter().map(|(value, data_type)| match value {
            Value::Null => "NULL".into(),
            value => text::to_text(&value, data_type),
        });
    Some(shown.collect::<Vec<String>>().join(", "))
}
