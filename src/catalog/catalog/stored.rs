//! The catalog as rows of the system keyspace.
//!
//! Key: `SYSTEM_STORAGE · primary · partition 0 · kind (1 byte) · id (4 bytes, big-endian)`. Value: the descriptor in
//! MessagePack with field names, so that later versions may add fields. The header row (kind 0) is written by every
//! change, so that of two concurrent changes the second one fails as a write conflict.

use super::{Catalog, Database, Keyspace, SYSTEM_STORAGE, Schema, Table, TableStatistics, map::Map};
use crate::{
    base::{
        ids::{DatabaseId, IndexId, KeyspaceId, PartitionId, RoleId, SchemaId, TableId},
        key, msgpack,
    },
    error::{Error, Result},
};
use serde::{Serialize, de::DeserializeOwned};
use std::sync::Arc;

/// The kinds of rows; the numbers are on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
enum Kind {
    Header = 0,
    Database = 1,
    Schema = 2,
    Keyspace = 3,
    Table = 4,
    /// With the number of its table.
    Statistics = 5,
    /// One row, which format 1 lacks.
    Records = 6,
    /// This kind and the next exist only once roles are used.
    Role = 7,
    /// With the oid of its object.
    Security = 8,
    /// One empty row, which makes builds refuse the catalog that would ignore fields of its descriptors.
    ApplicationSql = 9,
    /// A sequence, routine, type, view or extension.
    Object = 10,
    /// With the oid of their object.
    Comments = 11,
    /// One row, with the feature `postgres_defaults`.
    Defaults = 18,
    /// One empty row while any index has its own keyspace. Builds that would misplace its entries refuse the row.
    IndexKeyspaces = 21,
    /// One empty row, which builds without the feature `auto_partitioning` refuse.
    AutoPartitioning = 28,
    /// One empty row while anything needs the feature `change_streams` or `row_expiry`. Builds without them refuse the row.
    StreamsAndExpiry = 36,
}

/// Every key of the stored catalog starts with these bytes.
pub const SYSTEM_PREFIX: [u8; key::PREFIX_BYTES] = [0, 0, 0, SYSTEM_STORAGE.0 as u8, 0, 0, 0, 0];

/// The rows that turn `old` into `new`: user keys with the new value, or `None` where the row goes.
pub fn differences(old: Option<&Catalog>, new: &Catalog) -> Result<Vec<(Vec<u8>, Option<Vec<u8>>)>> {
    let empty = Catalog::default();
    let old = old.unwrap_or(&empty);
    let mut rows = Vec::new();
    if old.header != new.header {
        rows.push((row_key(Kind::Header, 0), Some(encode(&new.header)?)));
    }
    let ids = |id: &DatabaseId| id.0;
    compare(&mut rows, Kind::Database, &old.databases, &new.databases, ids)?;
    compare(&mut rows, Kind::Schema, &old.schemas, &new.schemas, |id: &SchemaId| id.0)?;
    compare(&mut rows, Kind::Keyspace, &old.keyspaces, &new.keyspaces, |id: &KeyspaceId| id.0)?;
    compare(&mut rows, Kind::Table, &old.tables, &new.tables, |id: &TableId| id.0)?;
    compare(&mut rows, Kind::Statistics, &old.statistics, &new.statistics, |id: &TableId| id.0)?;
    compare(&mut rows, Kind::Role, &old.roles.stored, &new.roles.stored, |id| id.0)?;
    compare(&mut rows, Kind::Security, &old.security, &new.security, |oid| *oid)?;
    compare(&mut rows, Kind::Object, &old.objects.entries, &new.objects.entries, |oid| *oid)?;
    compare(&mut rows, Kind::Comments, &old.objects.comments, &new.objects.comments, |oid| *oid)?;
    if old.has_application_sql != new.has_application_sql {
        rows.push((row_key(Kind::ApplicationSql, 0), new.has_application_sql.then(|| encode(&())).transpose()?));
    }
    if old.defaults_row != new.defaults_row {
        rows.push((row_key(Kind::Defaults, 0), new.defaults_row.as_ref().map(encode).transpose()?));
    }
    if old.has_auto_partitioning != new.has_auto_partitioning {
        rows.push((row_key(Kind::AutoPartitioning, 0), new.has_auto_partitioning.then(|| encode(&())).transpose()?));
    }
    let is_marked = super::index_keyspace::is_marked(new);
    if super::index_keyspace::is_marked(old) != is_marked {
        rows.push((row_key(Kind::IndexKeyspaces, 0), is_marked.then(|| encode(&())).transpose()?));
    }
    let [was_used, is_used] = [old, new].map(|it| super::publication::is_used(it) || super::expiry::is_used(it));
    if was_used != is_used {
        rows.push((row_key(Kind::StreamsAndExpiry, 0), is_used.then(|| encode(&())).transpose()?));
    }
    if old.records != new.records {
        rows.push((row_key(Kind::Records, 0), new.records.as_deref().map(encode).transpose()?));
    }
    Ok(rows)
}

fn compare<Id: Ord + Copy, T: PartialEq + Serialize>(
    rows: &mut Vec<(Vec<u8>, Option<Vec<u8>>)>,
    kind: Kind,
    old: &Map<Id, Arc<T>>,
    new: &Map<Id, Arc<T>>,
    number: impl Fn(&Id) -> u32,
) -> Result<()> {
    for (id, _, object) in old.changes(new) {
        rows.push((row_key(kind, number(&id)), object.map(encode).transpose()?));
    }
    Ok(())
}

/// Builds the catalog from all its rows, as (user key, value).
pub fn from_rows(rows: impl IntoIterator<Item = (Vec<u8>, Vec<u8>)>) -> Result<Catalog> {
    let mut catalog = Catalog::default();
    rows.into_iter().try_for_each(|(key, value)| put_row(&mut catalog, split_key(&key)?.0, &value))?;
    Ok(catalog)
}

/// Applies rows of [`differences`]. After an error the catalog must not be used.
pub fn apply(catalog: &mut Catalog, rows: impl IntoIterator<Item = (Vec<u8>, Option<Vec<u8>>)>) -> Result<()> {
    let rows = rows.into_iter().map(|(key, value)| Ok((split_key(&key)?, value))).collect::<Result<Vec<_>>>()?;
    // All old rows go first, because objects may have exchanged their names.
    rows.iter().try_for_each(|((kind, id), _)| remove_row(catalog, *kind, *id))?;
    rows.iter().try_for_each(|((kind, _), value)| value.as_ref().map_or(Ok(()), |value| put_row(catalog, *kind, value)))
}

/// The key of a row that the first catalog has, and that no statement changes.
pub fn system_keyspace_key() -> Vec<u8> {
    row_key(Kind::Keyspace, super::SYSTEM_KEYSPACE.0)
}

fn split_key(row_key: &[u8]) -> Result<(u8, u32)> {
    match key::split(row_key) {
        Some((_, _, _, &[kind, a, b, c, d])) => Ok((kind, u32::from_be_bytes([a, b, c, d]))),
        _ => Err(Error::corrupt(format!("catalog row has a key of {} bytes", row_key.len()))),
    }
}

/// Leaves all other rows as they are.
fn remove_row(catalog: &mut Catalog, kind: u8, id: u32) -> Result<()> {
    // Those on indexes, constraints and triggers would go with their holder.
    let mut comments = catalog.objects.comments.clone();
    match kind {
        kind if kind == Kind::Header as u8 => {}
        kind if kind == Kind::Database as u8 => _ = catalog.databases.remove(&DatabaseId(id)),
        kind if kind == Kind::Schema as u8 => catalog.forget_schema(SchemaId(id)),
        kind if kind == Kind::Keyspace as u8 => catalog.remove_keyspace(KeyspaceId(id)),
        kind if kind == Kind::Table as u8 => catalog.relinked(id, |catalog| catalog.forget_table(TableId(id))),
        kind if kind == Kind::Statistics as u8 => _ = catalog.statistics.remove(&TableId(id)),
        kind if kind == Kind::Records as u8 => catalog.records = None,
        kind if kind == Kind::IndexKeyspaces as u8 || kind == Kind::StreamsAndExpiry as u8 => {}
        kind if kind == Kind::Defaults as u8 => catalog.defaults_row = None,
        kind if kind == Kind::Role as u8 => catalog.roles.forget(RoleId(id)),
        kind if kind == Kind::Security as u8 => _ = catalog.security.remove(&id),
        kind if kind == Kind::ApplicationSql as u8 => catalog.has_application_sql = false,
        kind if kind == Kind::AutoPartitioning as u8 => catalog.has_auto_partitioning = false,
        kind if kind == Kind::Object as u8 => catalog.relinked(id, |catalog| catalog.forget_entry(id)),
        kind if kind == Kind::Comments as u8 => _ = comments.remove(&id),
        other => return Err(Error::corrupt(format!("catalog row of unknown kind {other}"))),
    }
    catalog.objects.comments = comments;
    Ok(())
}

fn put_row(catalog: &mut Catalog, kind: u8, value: &[u8]) -> Result<()> {
    match kind {
        kind if kind == Kind::Header as u8 => catalog.header = decode(value)?,
        kind if kind == Kind::Database as u8 => catalog.put_database(decode::<Database>(value)?),
        kind if kind == Kind::Schema as u8 => catalog.put_schema(decode::<Schema>(value)?),
        kind if kind == Kind::Keyspace as u8 => catalog.put_keyspace(decode::<Keyspace>(value)?),
        kind if kind == Kind::Table as u8 => catalog.put_table(decode::<Table>(value)?),
        kind if kind == Kind::Statistics as u8 => catalog.put_statistics(decode::<TableStatistics>(value)?),
        kind if kind == Kind::Records as u8 => catalog.records = Some(Arc::new(decode(value)?)),
        kind if kind == Kind::Defaults as u8 => catalog.defaults_row = Some(decode(value)?),
        kind if kind == Kind::IndexKeyspaces as u8 || kind == Kind::StreamsAndExpiry as u8 => {}
        kind if kind == Kind::Role as u8 => catalog.roles.put(decode(value)?),
        kind if kind == Kind::Security as u8 => catalog.put_security(decode(value)?),
        kind if kind == Kind::ApplicationSql as u8 => catalog.has_application_sql = true,
        kind if kind == Kind::AutoPartitioning as u8 => catalog.has_auto_partitioning = true,
        kind if kind == Kind::Object as u8 => catalog.put_entry(decode(value)?),
        kind if kind == Kind::Comments as u8 => {
            let comments: super::objects::Comments = decode(value)?;
            catalog.objects.comments.insert(comments.oid, Arc::new(comments));
        }
        other => return Err(Error::corrupt(format!("catalog row of unknown kind {other}"))),
    }
    Ok(())
}

/// The key of the row that every change writes.
pub fn header_key() -> Vec<u8> {
    row_key(Kind::Header, 0)
}

fn row_key(kind: Kind, id: u32) -> Vec<u8> {
    let mut bytes = key::prefix(SYSTEM_STORAGE, IndexId::PRIMARY, PartitionId(0)).to_vec();
    bytes.push(kind as u8);
    bytes.extend_from_slice(&id.to_be_bytes());
    bytes
}

fn encode<T: Serialize>(object: &T) -> Result<Vec<u8>> {
    msgpack::encode(object).map_err(|cause| Error::internal("catalog row cannot be encoded").with_cause(cause))
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T> {
    msgpack::decode(bytes).map_err(|cause| Error::corrupt(format!("catalog row cannot be decoded: {cause}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_give_back_the_catalog_and_changes_are_small() {
        let first = Catalog::bootstrap(2);
        let rows = differences(None, &first).unwrap();
        let read = from_rows(rows.into_iter().map(|(key, value)| (key, value.unwrap()))).unwrap();
        assert_eq!(read, first);

        let mut second = first.clone();
        second.advance();
        let id = SchemaId(second.next_oid());
        second.put_schema(Schema { id, database: DatabaseId(6), name: "s".into() });
        let changes = differences(Some(&first), &second).unwrap();
        assert_eq!(changes.len(), 2, "the header and the schema");
        let gone = differences(Some(&second), &first).unwrap();
        assert!(gone.iter().any(|(_, value)| value.is_none()));
        apply(&mut second, gone).unwrap();
        assert_eq!(second, first);
    }

    #[test]
    fn broken_rows_are_refused() {
        assert!(from_rows([(vec![0; 3], vec![])]).is_err());
        assert!(from_rows([(row_key(Kind::Table, 1), vec![0xC1, 2, 3])]).is_err());
    }
}
