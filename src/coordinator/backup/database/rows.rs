//! Values of `regclass`, `regconfig` and their like must go on naming the same objects, as they do in a dump. So their oids are
//! translated in rows, keys and index entries. Values of the type `oid` are plain numbers. Enums and composites hold no user's oid.

use crate::{
    base::{
        ids::{ColumnId, IndexId},
        key, merge,
        modes::Conflict,
        row::{self, RowReader},
        types::{DataType, TypeKind, user_array_oid, user_element_oid},
        value::Value,
    },
    catalog::{Catalog, Index, Table},
    coordinator::backup::{Part, backup_rows, malformed, put_row},
    error::{Error, Result},
};
use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Translates the stored values of a backup for a database with new oids.
pub struct OidTranslation<'b> {
    backup: &'b Catalog,
    oids: BTreeMap<u32, u32>,
    new_oids: BTreeSet<u32>,
    /// The row types that have such values, at any depth.
    row_types: BTreeSet<u32>,
}

fn refused(what: &str) -> Error {
    Error::unsupported(format_args!("restoring one database with {what}"))
        .with_hint("Restore the whole backup with --data-dir, and copy the database from there.")
}

impl<'b> OidTranslation<'b> {
    /// `oids` has the new ones by the old ones.
    pub fn new(backup: &'b Catalog, oids: BTreeMap<u32, u32>) -> OidTranslation<'b> {
        let has_names = |oid: &u32| backup.has_object_names_in_rows(DataType::of(TypeKind::Composite(*oid)));
        let (row_types, new_oids) =
            (oids.keys().copied().filter(has_names).collect(), oids.values().copied().collect());
        OidTranslation { backup, oids, new_oids, row_types }
    }

    pub(super) fn affects(&self, data_type: DataType) -> bool {
        data_type.kind.is_object_name() || data_type.kind.user_oid().is_some_and(|oid| self.row_types.contains(&oid))
    }

    /// Whether the translated entries are those of the translated rows. An expression or a token may depend on the number itself,
    /// but a text search configuration is there to be applied. Multi-leader replicas derive their entries.
    pub(super) fn keeps_valid(&self, table: &Table, index: &Index) -> bool {
        let may_differ = |text: &str, id: ColumnId| {
            let data_type = table.columns.get(usize::from(id.0)).map(|column| column.data_type);
            data_type.is_some_and(|it| self.affects(it) && !(it.kind == TypeKind::Regconfig && text.contains("to_ts")))
        };
        let is_computed = index.stored_sql().any(|sql| sql.row_columns().any(|id| may_differ(sql.text(), id)));
        let has_tokens = index.is_inverted() && index.columns.iter().any(|it| self.affects(table.key_type(index, it)));
        table.is_multi() || !(is_computed || has_tokens)
    }

    /// Returns whether it has changed. Decoding has bounded its depth.
    pub(super) fn value(&self, value: &mut Value, data_type: DataType) -> Result<bool> {
        let mut has_changed = false;
        match value {
            _ if !self.affects(data_type) => {}
            Value::Oid(oid) => match self.oids.get(&user_element_oid(*oid)).copied() {
                Some(new) => {
                    let new = if user_element_oid(*oid) == *oid { new } else { user_array_oid(new) };
                    has_changed = std::mem::replace(oid, new) != new;
                }
                // Only a role of the target can have an oid that the backup has used. Two keys could become one.
                None if data_type.kind == TypeKind::Regrole && self.new_oids.contains(oid) => {
                    return Err(refused("a regrole value of a dropped role, whose oid another role has here,"));
                }
                None => {}
            },
            Value::Array(array) => {
                for element in &mut Arc::make_mut(array).values {
                    has_changed |= self.value(element, data_type.element())?;
                }
            }
            Value::Record(values) => {
                let fields = self.backup.row_fields(data_type).unwrap_or_default();
                for (value, field) in Arc::make_mut(values).iter_mut().zip(fields.iter()).filter(|it| !it.1.dropped) {
                    has_changed |= self.value(value, field.data_type)?;
                }
            }
            _ => {}
        }
        Ok(has_changed)
    }

    /// Translates some rows or index entries of a backup.
    pub fn rows<'r>(&self, part: &Part, rows: &'r [u8]) -> Result<Cow<'r, [u8]>> {
        let table = self.backup.table(part.table).ok_or_else(|| malformed("there is no such table"))?;
        let index = table.index(part.index).filter(|_| part.index != IndexId::PRIMARY);
        let computed = index.into_iter().flat_map(|index| &index.expressions).map(|it| it.data_type);
        if !table.live_columns().map(|(_, column)| column.data_type).chain(computed).any(|it| self.affects(it)) {
            return Ok(Cow::Borrowed(rows));
        }
        let (columns, mut out) = (Vec::from_iter(table.columns.iter().map(|column| column.id)), Vec::new());
        for row in backup_rows(rows) {
            let row = row?;
            let (key, value) = match index {
                Some(index) => (self.entry_key(table, index, row.key)?, self.entry_value(table, index, row.value)?),
                None if table.is_multi() => (self.row_key(table, row.key)?, self.record(table, &columns, row.value)?),
                None => (self.row_key(table, row.key)?, self.row(table, &columns, row.value)?),
            };
            put_row(&key, &value, &mut out);
        }
        Ok(Cow::Owned(out))
    }

    /// Translates the first column of a key into `out`, and returns the rest.
    fn key_column<'k>(
        &self,
        key: &'k [u8],
        data_type: DataType,
        descending: bool,
        out: &mut Vec<u8>,
    ) -> Result<&'k [u8]> {
        let rest = key::skip_value(key, data_type, descending).ok_or_else(|| malformed("a key is cut off"))?;
        let column = &key[..key.len() - rest.len()];
        let mut value = if self.affects(data_type) {
            key::decode_value(&mut &*column, data_type, descending)?
        } else {
            Value::Null
        };
        match self.value(&mut value, data_type)? {
            true => key::encode_value(&value, data_type, descending, false, out),
            false => out.extend_from_slice(column),
        }
        Ok(rest)
    }

    /// An empty key stays empty.
    fn row_key(&self, table: &Table, key: &[u8]) -> Result<Vec<u8>> {
        let (mut rest, mut out) = (key, Vec::new());
        for column in table.key_positions().filter_map(|at| table.columns.get(at)).filter(|_| !key.is_empty()) {
            rest = self.key_column(rest, column.data_type, false, &mut out)?;
        }
        out.extend_from_slice(rest);
        Ok(out)
    }

    fn entry_key(&self, table: &Table, index: &Index, mut rest: &[u8]) -> Result<Vec<u8>> {
        let mut out = Vec::new();
        if index.is_inverted() {
            rest = self.key_column(rest, DataType::of(TypeKind::Bytea), false, &mut out)?;
        } else {
            for part in &index.columns {
                rest = self.key_column(rest, table.key_type(index, part), part.descending, &mut out)?;
            }
        }
        out.extend(self.row_key(table, rest)?);
        Ok(out)
    }

    fn entry_value(&self, table: &Table, index: &Index, value: &[u8]) -> Result<Vec<u8>> {
        let (key, rest) = value.split_at(if index.unique { table.entry_row_key(index, value).len() } else { 0 });
        let rest = if index.include.is_empty() { rest.to_vec() } else { self.row(table, &index.include, rest)? };
        Ok([self.row_key(table, key)?, rest].concat())
    }

    /// A stored row of these columns, or of the first of them.
    fn row(&self, table: &Table, columns: &[ColumnId], row: &[u8]) -> Result<Vec<u8>> {
        let reader = RowReader::new(row)?;
        let (mut values, mut changed) = (vec![Value::Null; reader.columns().min(row.len())], Vec::new());
        for (position, (value, id)) in values.iter_mut().zip(columns).enumerate() {
            let column = table.columns.get(usize::from(id.0)).filter(|it| !it.dropped && self.affects(it.data_type));
            let Some(column) = column else { continue };
            *value = reader.get(position, column.data_type)?.unwrap_or(Value::Null);
            changed.extend(self.value(value, column.data_type)?.then_some(position));
        }
        row::replace_columns(row, reader.version(), &changed, &values).ok_or_else(|| malformed("a row is cut off"))
    }

    /// Under last-write-wins a record ends with its only row.
    fn record(&self, table: &Table, columns: &[ColumnId], record: &[u8]) -> Result<Vec<u8>> {
        let header = merge::header(record)?;
        if let Some(row) = header.row.filter(|_| header.conflict == Conflict::Lww) {
            return Ok([&record[..record.len() - row.len()], &self.row(table, columns, row)?[..]].concat());
        }
        for version in merge::versions(record)? {
            if self.row(table, columns, version.row)? != version.row {
                return Err(refused(&format!("names of objects in the siblings or CRDT rows of \"{}\"", table.name)));
            }
        }
        Ok(record.to_vec())
    }
}
