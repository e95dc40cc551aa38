//! The hot keys of a multi-leader table whose writes are spread over several positions (`kv/quorum/salting.rs`).
//!
//! Their buckets are rows of a companion table in the same keyspace. It lies in no schema, so nothing lists it and no statement can
//! name it. Its version grows with every change of the salted keys, which makes replicas refuse coordinators that have missed one.

use super::{Catalog, Column, MultiOptions, PrimaryKey, Table};
use crate::{
    base::{
        ids::{ColumnId, KeyspaceId, SchemaId, TableId},
        limits::SALTED_KEYS_MAX,
        sqlstate::SqlState,
        types::{DataType, TypeKind},
    },
    error::{Error, Result},
};
use serde::{Deserialize, Serialize};

/// The schema of companion tables and of those that are being restored, which does not exist.
pub(super) const NO_SCHEMA: SchemaId = SchemaId(0);

/// The salted keys of a table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Salting {
    /// A table `(salt bytea PRIMARY KEY, row bytea)`.
    pub companion: TableId,
    pub keys: Vec<SaltedKey>,
}

/// One salted row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SaltedKey {
    /// Encoded, without the prefix.
    pub primary_key: Vec<u8>,
    /// Keeps its buckets apart from those of an earlier time that the key was salted.
    pub generation: u64,
    /// The buckets that take writes. With 1, salting is about to end, and writes also go to the row.
    pub buckets: u8,
    /// The most that ever did. Reads ask all of them.
    pub used_buckets: u8,
}

impl Table {
    /// Its salted keys, if it has any.
    #[inline]
    pub fn salting(&self) -> Option<&Salting> {
        self.multi.as_ref()?.salting.as_ref()
    }

    /// Whether it is hidden: it holds the buckets of another table's salted keys, or is being filled (`restore.rs`, `replacement.rs`).
    pub fn is_companion(&self) -> bool {
        self.schema == NO_SCHEMA
    }
}

impl Catalog {
    /// Spreads the writes of a row of a multi-leader table over so many buckets. With 1, a key that is not salted stays so.
    pub fn salt_key(&mut self, table: TableId, primary_key: &[u8], buckets: u8) -> Result<()> {
        let generation = self.version();
        self.edit_salted_keys(table, |keys| {
            match keys.iter().position(|key| key.primary_key == primary_key) {
                Some(place) => {
                    let key = &mut keys[place];
                    (key.buckets, key.used_buckets) = (buckets, buckets.max(key.used_buckets));
                }
                None if buckets == 1 => {}
                None if keys.len() >= SALTED_KEYS_MAX => {
                    let message = format!("a table may have {SALTED_KEYS_MAX} salted keys at most");
                    return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
                        .with_hint("End the salting of another key with buckets=1."));
                }
                None => {
                    keys.push(SaltedKey { primary_key: primary_key.into(), generation, buckets, used_buckets: buckets })
                }
            }
            Ok(())
        })
    }

    /// Ends the salting of a key whose buckets have been merged into its row. `companion` is that table as it was before the merge;
    /// if the salted keys have changed since, this fails with 40001.
    pub fn unsalt_key(&mut self, table: TableId, primary_key: &[u8], companion: &Table) -> Result<()> {
        if self.table(companion.id).is_none_or(|current| current.version != companion.version) {
            return Err(changed());
        }
        self.edit_salted_keys(table, |keys| {
            keys.retain(|key| key.primary_key != primary_key);
            Ok(())
        })
    }

    /// The table's own version stays: its rows and the plans that use it are not affected.
    fn edit_salted_keys(&mut self, id: TableId, edit: impl FnOnce(&mut Vec<SaltedKey>) -> Result<()>) -> Result<()> {
        let mut table = Table::clone(self.table(id).ok_or_else(changed)?);
        let options = table.multi.as_mut().ok_or_else(changed)?;
        let (old, mut keys) = options.salting.take().map(|it| (Some(it.companion), it.keys)).unwrap_or_default();
        edit(&mut keys)?;
        if keys.is_empty() {
            old.into_iter().for_each(|companion| self.remove_table(companion));
        } else {
            let companion = match old.and_then(|id| self.table(id)) {
                Some(companion) => Table { version: companion.version + 1, ..Table::clone(companion) },
                None => self.new_companion(table.keyspace, options),
            };
            options.salting = Some(Salting { companion: companion.id, keys });
            self.put_table(companion);
        }
        self.put_table(table);
        Ok(())
    }

    fn new_companion(&mut self, keyspace: KeyspaceId, options: &MultiOptions) -> Table {
        let id = TableId(self.next_oid());
        let column = |number: u16, name: &str| Column {
            not_null: number == 0,
            ..Column::new(ColumnId(number), name, DataType::of(TypeKind::Bytea))
        };
        let name = format!("salted_{id}");
        let table = Table::new(id, NO_SCHEMA, &name, keyspace, self.next_storage());
        Table {
            columns: vec![column(0, "salt"), column(1, "row")],
            primary_key: Some(PrimaryKey::new(format!("{name}_pkey"), self.next_oid(), vec![ColumnId(0)])),
            multi: Some(MultiOptions { sloppy: false, conflict_log: false, ..options.clone() }),
            ..table
        }
    }
}

fn changed() -> Error {
    Error::new(SqlState::SERIALIZATION_FAILURE, "the table or its salted keys were changed at the same time")
        .with_hint("Send the request again.")
}
