//! The objects of one database of a backup.

use super::{DatabaseRestore, TableChoice};
use crate::{
    base::{
        ids::{DatabaseId, SchemaId, StorageId, TableId},
        limits::IDENTIFIER_BYTES_MAX,
        sqlstate::SqlState,
        types::TypeCatalog,
    },
    catalog::{Catalog, Database, FIRST_USER_OID, Table, publication},
    error::{Error, Result},
};
use std::collections::{BTreeMap, BTreeSet};

/// The database in which the key-value calls find their tables.
pub(super) const RECORDS_DATABASE: &str = "distdb";
/// The most databases that an error lists.
const LISTED_MAX: usize = 20;

pub(super) struct Members<'b> {
    pub backup: &'b Catalog,
    pub database: &'b Database,
    /// In the target.
    pub name: &'b str,
    /// All that has an owner: the database, its schemas and publications, and what is in the schemas.
    pub objects: BTreeSet<u32>,
    /// Those, their parts, and the backup's roles.
    oids: BTreeSet<u32>,
}

impl<'b> Members<'b> {
    pub fn find(backup: &'b Catalog, choice: &'b TableChoice) -> Result<Members<'b>> {
        let database = backup.database(&choice.name).ok_or_else(|| {
            let names = Vec::from_iter(backup.databases().take(LISTED_MAX).map(|it| it.name.as_str()));
            Error::new(SqlState::INVALID_CATALOG_NAME, format!("the backup has no database \"{}\"", choice.name))
                .with_hint(format!("Among its databases are: {}.", names.join(", ")))
        })?;
        let name = choice.new_name.as_deref().unwrap_or(&choice.name);
        if !(1..=IDENTIFIER_BYTES_MAX).contains(&name.len()) || name.contains('\0') {
            return Err(Error::new(SqlState::INVALID_NAME, "the new name of the database is not valid")
                .with_hint(format!("Give 1 to {IDENTIFIER_BYTES_MAX} bytes, without quotes.")));
        }
        let records = backup.records_table();
        // The target's own `kv.records` returns to that database, as after CREATE DATABASE.
        let makes_way = |schema: SchemaId| {
            let is_used = records.is_some_and(|it| backup.users_of(it.id.0).any(|user| user != it.id.0));
            name == RECORDS_DATABASE
                && backup.is_built_in_schema(schema)
                && !is_used
                && backup.users_of(schema.0).next().is_none()
        };
        let mut objects = BTreeSet::from([database.id.0]);
        for schema in backup.schemas(database.id).map(|schema| schema.id).filter(|schema| !makes_way(*schema)) {
            objects.extend(backup.members_of(schema).into_iter().chain([schema.0]));
            objects.extend(records.filter(|table| table.schema == schema).map(|table| table.id.0));
        }
        objects.extend(publication::of_database(backup, database.id).map(|it| it.oid));
        let mut oids = objects.clone();
        for object in &objects {
            oids.extend(backup.parts_of(*object).iter().map(|part| part.oid));
            oids.extend(backup.labels(*object).into_iter().flatten().map(|label| label.oid));
        }
        oids.extend(database.secured_functions.values().map(|function| function.oid));
        oids.extend(backup.roles().iter().map(|role| role.id.0).filter(|oid| *oid >= FIRST_USER_OID));
        Ok(Members { backup, database, name, objects, oids })
    }

    pub fn tables(&self) -> impl Iterator<Item = &'b Table> {
        self.objects.iter().filter_map(|oid| self.backup.table(TableId(*oid))).map(|table| &**table)
    }

    pub fn oid_count(&self) -> usize {
        self.oids.len()
    }

    /// The new oids by the old ones. They keep their order, so sorted lists stay sorted.
    pub fn numbered_from(&self, first: u32) -> BTreeMap<u32, u32> {
        self.oids.iter().copied().zip(first..).collect()
    }

    pub fn check_name_is_free(&self, target: &Catalog) -> Result<()> {
        if target.database(self.name).is_none() {
            return Ok(());
        }
        Err(Error::new(SqlState::DUPLICATE_DATABASE, format!("database \"{}\" already exists", self.name))
            .with_hint("A restore never overwrites data. Choose another name with --as, or drop the database first."))
    }

    /// Without oids and notes.
    pub fn reply(&self, restore: StorageId, id: DatabaseId) -> DatabaseRestore {
        let tables = self.tables().map(|table| table.id).collect();
        DatabaseRestore { restore, id, name: self.name.to_owned(), tables, oids: Vec::new(), notes: None }
    }
}
