//! The two changes of the catalog that restore a logical backup.
//!
//! The first *stages* the backup's tables: they get new storages and keyspaces, and lie in no schema, so nothing lists them and no
//! statement can name them. Once they are filled, the second replaces the catalog by the backup's, with these storages and
//! keyspaces. So a restore shows whole or not at all, and the staged tables are all the state that it has.
//!
//! A restore is named by its first storage, a number that is never used twice.

use super::{
    Catalog, FIRST_USER_OID, KEY_VALUE_KEYSPACE, Keyspace, Relation, SQL_KEYSPACE, SYSTEM_KEYSPACE, Table,
    TableStatistics, salting::NO_SCHEMA,
};
use crate::{
    base::{
        ids::{IndexId, KeyspaceId, RoleId, StorageId, TableId},
        sqlstate::SqlState,
        time::Timestamp,
    },
    error::{Error, Result},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

const STAGED_PREFIX: &str = "restoring_";
/// The parameter of a staged multi-leader table that has the time at which its restore began, in milliseconds.
const BEGAN_PARAMETER: &str = "restore_began=";

fn staged_name(restore: StorageId, table: TableId) -> String {
    format!("{STAGED_PREFIX}{restore}_{table}")
}

fn no_keyspace(table: &Table) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("table \"{}\" has no keyspace", table.name))
}

/// Adds keyspaces under new ids, and gives these by the backup's. Tablets may still have ownership rows of a dropped keyspace with
/// the backup's id.
fn add_keyspaces(catalog: &mut Catalog, placed: Vec<Keyspace>) -> BTreeMap<KeyspaceId, KeyspaceId> {
    let mut new_ids = BTreeMap::new();
    for mut keyspace in placed {
        let id = KeyspaceId(catalog.next_oid());
        new_ids.insert(std::mem::replace(&mut keyspace.id, id), id);
        catalog.put_keyspace(keyspace);
    }
    new_ids
}

/// `None` if the backup lacks the keyspace of an index.
fn renumber_index_keyspaces(table: &mut Table, new_ids: &BTreeMap<KeyspaceId, KeyspaceId>) -> Option<()> {
    for keyspace in table.indexes.iter_mut().filter_map(|index| index.keyspace.as_mut()) {
        *keyspace = *new_ids.get(keyspace)?;
    }
    Some(())
}

impl Table {
    /// When the restore of a staged table began, if [`Catalog::note_restore_time`] has recorded that.
    pub fn restore_began(&self) -> Option<Timestamp> {
        let millis = self.parameters.iter().rev().find_map(|it| it.strip_prefix(BEGAN_PARAMETER)?.parse().ok());
        millis.map(Timestamp::from_millis)
    }
}

impl Catalog {
    /// The tables whose rows a backup has. The buckets of salted keys are merged into their rows instead.
    pub fn tables_to_back_up(&self) -> impl Iterator<Item = &Arc<Table>> {
        self.tables().filter(|table| table.schema != NO_SCHEMA)
    }

    /// The staged tables of one restore, or of any.
    fn staged_tables(&self, restore: Option<StorageId>) -> impl Iterator<Item = TableId> {
        let prefix = restore.map_or(STAGED_PREFIX.into(), |restore| format!("{STAGED_PREFIX}{restore}_"));
        let names = self.relations.get(&NO_SCHEMA).into_iter().flat_map(|names| names.iter());
        names.filter_map(move |(name, relation)| match relation {
            Relation::Table(id) if name.starts_with(&prefix) => Some(*id),
            _ => None,
        })
    }

    /// Whether a restore has begun, and was neither finished nor discarded.
    pub fn is_restoring(&self) -> bool {
        self.staged_tables(None).next().is_some()
    }

    /// The table that takes the rows of the backup's table with this id.
    pub fn staged_table(&self, restore: StorageId, table: TableId) -> Result<&Arc<Table>> {
        let staged = match self.relation(NO_SCHEMA, &staged_name(restore, table)) {
            Some(Relation::Table(id)) => self.table(id),
            _ => None,
        };
        staged.ok_or_else(|| {
            Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, "the restore is not running any more")
                .with_hint("It was discarded, or another restore has begun. Run one at a time.")
        })
    }

    /// Drops the staged tables of one restore, or of any.
    pub fn discard_restore(&mut self, restore: Option<StorageId>) {
        for table in Vec::from_iter(self.staged_tables(restore)) {
            self.remove_table(table);
        }
    }

    /// Names something that a user has created, and that a restore would destroy.
    pub fn first_user_object(&self) -> Option<String> {
        let table = self.user_tables().next().map(|table| format!("table \"{}\"", table.name));
        let database = self.databases().find(|database| !["distdb", "postgres"].contains(&database.name.as_str()));
        let schema = self.schemas.values().find(|schema| {
            schema.name != "public" && !self.is_built_in_schema(schema.id) && !self.is_divergent_ops_schema(schema)
        });
        let object = self.objects.entries.iter().find_map(|(oid, _)| self.object(*oid));
        table
            .or(object.map(|it| format!("{} \"{}\"", self.kind_name(it), self.name_of(it).unwrap_or_default())))
            .or(database.map(|database| format!("database \"{}\"", database.name)))
            .or(schema.map(|schema| format!("schema \"{}\"", schema.name)))
            .or(self.roles.iter().nth(1).map(|role| format!("role \"{}\"", role.name)))
    }

    /// The backup's keyspaces that have to be placed anew. The built-in ones are sized for the cluster, so the target's stay.
    pub fn keyspaces_to_restore(&self) -> impl Iterator<Item = &Arc<Keyspace>> {
        let used: BTreeSet<KeyspaceId> = self.tables_to_back_up().flat_map(|it| it.keyspaces()).collect();
        self.keyspaces().filter(move |keyspace| keyspace.id.0 >= FIRST_USER_OID && used.contains(&keyspace.id))
    }

    /// Stages the tables of a backup in place of those of an earlier restore, and returns the restore's name. `placed` are
    /// [`Catalog::keyspaces_to_restore`] with this cluster's tablets.
    pub fn stage_restore(&mut self, backup: &Catalog, placed: Vec<Keyspace>) -> Result<StorageId> {
        self.discard_restore(None);
        self.header.include_kind(&backup.header, super::IdKind::Oid);
        let new_ids = add_keyspaces(self, placed);
        let restore = self.storages_end();
        for table in backup.tables_to_back_up() {
            let is_built_in = |id: &KeyspaceId| id.0 < FIRST_USER_OID && *id != SYSTEM_KEYSPACE;
            let keyspace = new_ids.get(&table.keyspace).copied().or(Some(table.keyspace).filter(is_built_in));
            let keyspace = keyspace.filter(|id| self.keyspace(*id).is_some()).ok_or_else(|| no_keyspace(table))?;
            let (id, storage) = (TableId(self.next_oid()), self.next_storage());
            let mut staged = Table { id, schema: NO_SCHEMA, keyspace, storage, ..Table::clone(table) };
            staged.name = staged_name(restore, table.id);
            renumber_index_keyspaces(&mut staged, &new_ids).ok_or_else(|| no_keyspace(table))?;
            staged.multi.iter_mut().for_each(|options| options.salting = None);
            super::expiry::pause(&mut staged);
            self.put_table(staged);
        }
        Ok(restore)
    }

    /// Stages one table of a backup beside the cluster's own, in place of an earlier attempt at it, and returns the restore's name.
    /// `placed` are its keyspaces with this cluster's tablets, apart from a built-in one.
    pub fn stage_table(&mut self, table: &Table, placed: Vec<Keyspace>) -> Result<StorageId> {
        let is_earlier = |id: &TableId| self.table(*id).is_some_and(|it| it.name == staged_name(it.storage, table.id));
        for earlier in Vec::from_iter(self.staged_tables(None).filter(is_earlier)) {
            self.remove_table(earlier);
        }
        let id = TableId(self.next_oid());
        self.stage_tables(&[(table, id)], placed)
    }

    /// Issues consecutive oids that a backup has never used, and returns the first.
    pub fn reserve_oids(&mut self, backup: &Catalog, count: usize) -> Result<u32> {
        self.header.include_kind(&backup.header, super::IdKind::Oid);
        let first = self.oids_end();
        (0..count).for_each(|_| _ = self.next_oid());
        self.header.check_room(self.overlay.id_slot).map(|()| first)
    }

    /// Stages tables of a backup beside the cluster's own, each under a new id, and returns the restore's name.
    pub fn stage_tables(&mut self, tables: &[(&Table, TableId)], placed: Vec<Keyspace>) -> Result<StorageId> {
        let (new_ids, restore) = (add_keyspaces(self, placed), self.storages_end());
        tables.iter().try_for_each(|(table, id)| self.stage_beside(table, *id, restore, &new_ids)).map(|()| restore)
    }

    fn stage_beside(
        &mut self,
        table: &Table,
        id: TableId,
        restore: StorageId,
        new_ids: &BTreeMap<KeyspaceId, KeyspaceId>,
    ) -> Result<()> {
        let mut staged = Table { id, schema: NO_SCHEMA, ..table.clone() };
        renumber_index_keyspaces(&mut staged, new_ids).ok_or_else(|| no_keyspace(table))?;
        if let Some(keyspace) = new_ids.get(&table.keyspace) {
            staged.keyspace = *keyspace;
        } else if ![SQL_KEYSPACE, KEY_VALUE_KEYSPACE].contains(&table.keyspace) {
            return Err(no_keyspace(table));
        }
        (staged.storage, staged.name) = (self.next_storage(), staged_name(restore, table.id));
        // Their oids are the backup's, and may be those of other objects here.
        (staged.checks, staged.foreign_keys, staged.referenced_by, staged.triggers) = Default::default();
        staged.recorded = Default::default();
        staged.row_security = Default::default();
        staged
            .columns
            .iter_mut()
            .for_each(|it| (it.default, it.identity, it.generated, it.domain) = Default::default());
        if table.has_computed_columns() {
            // Without the expressions, replicas would index these columns as NULL. They build the indexes of the published table.
            (staged.indexes, staged.next_index) = (Vec::new(), IndexId(1));
        }
        staged.indexes.iter_mut().for_each(|index| index.zone_rules = None);
        staged.multi.iter_mut().for_each(|options| options.salting = None);
        super::expiry::pause(&mut staged);
        self.put_table(staged);
        Ok(())
    }

    /// Records a time for the staged multi-leader tables, so that a step which is repeated gives their records the same stamps.
    pub fn note_restore_time(&mut self, restore: StorageId, now: Timestamp) {
        for id in Vec::from_iter(self.staged_tables(Some(restore))) {
            let Some(mut staged) = self.table(id).filter(|it| it.is_multi()).map(|it| Table::clone(it)) else {
                continue;
            };
            staged.parameters.push(format!("{BEGAN_PARAMETER}{}", now.millis()));
            self.put_table(staged);
        }
    }

    /// Whether [`Catalog::restored`] was committed for this restore.
    pub fn has_finished(&self, restore: StorageId) -> bool {
        self.table_of_storage(restore).is_some_and(|table| table.schema != NO_SCHEMA)
    }

    /// The catalog that ends a restore: the backup's objects under their own ids, with the rows of the staged tables.
    pub fn restored(&self, backup: &Catalog, restore: StorageId) -> Result<Catalog> {
        let mut restored = Catalog { header: self.header.clone(), ..backup.clone() };
        backup.tables().for_each(|table| restored.remove_table(table.id));
        backup.keyspaces().for_each(|keyspace| restored.remove_keyspace(keyspace.id));
        self.keyspaces().for_each(|keyspace| restored.put_keyspace(Keyspace::clone(keyspace)));
        for table in backup.tables_to_back_up() {
            let staged = Table::clone(self.staged_table(restore, table.id)?);
            if let Some(statistics) = backup.statistics(table) {
                let (storage, version) = (staged.storage, self.version() + 1);
                restored.put_statistics(TableStatistics { storage, version, ..TableStatistics::clone(statistics) });
            }
            // `kv.records` exists on both sides, and plans for the target's must not pass for current.
            let version = table.version.max(self.table(table.id).map_or(0, |own| own.version)).saturating_add(1);
            restored.put_table(Table {
                id: table.id,
                schema: table.schema,
                name: table.name.clone(),
                parameters: table.parameters.clone(),
                version,
                ..staged
            });
        }
        restored.security = backup.security.clone();
        restored.objects.comments = backup.objects.comments.clone();
        backup.views().filter(|view| view.is_materialized).for_each(|view| restored.put_view((**view).clone()));
        restored.has_application_sql |= self.has_application_sql;
        // Nodes that are started with `--defaults` must go on matching.
        restored.defaults_row = self.defaults_row.filter(|row| row.is_given()).or(backup.defaults_row);
        // A restore neither turns authentication off, nor changes the password that its operator has used.
        if let Some(own) = self.roles.get(RoleId::ADMINISTRATOR).filter(|own| own.verifier.is_some()) {
            restored.roles.edit(RoleId::ADMINISTRATOR, |role| {
                (role.verifier, role.logged_out) = (own.verifier.clone(), own.logged_out.clone());
            });
        }
        Ok(restored)
    }

    /// The millisecond that the cluster's clock must not be behind. Hidden row ids are timestamps, so a restored table without a
    /// primary key needs a clock that is past those of the cluster that it came from.
    #[inline]
    pub fn clock_floor_millis(&self) -> u64 {
        self.header.clock_floor_millis
    }

    /// Raises that floor.
    pub fn raise_clock_floor(&mut self, millis: u64) {
        self.header.clock_floor_millis = self.header.clock_floor_millis.max(millis);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::Verifier;

    fn with_password(password: Option<&str>) -> Catalog {
        let (mut catalog, verifier) = (Catalog::bootstrap(1), password.map(|it| Verifier::derive(it, b"salt", 1)));
        catalog.roles.edit(RoleId::ADMINISTRATOR, |role| role.verifier = verifier);
        catalog
    }

    #[test]
    fn the_administrator_keeps_the_password_of_the_target() {
        for (own, saved) in [(Some("own"), Some("saved")), (Some("own"), None), (None, Some("saved")), (None, None)] {
            let (mut target, backup) = (with_password(own), with_password(saved));
            let restore = target.stage_restore(&backup, Vec::new()).unwrap();
            assert!(target.is_restoring() && !target.has_finished(restore) && target.first_user_object().is_none());
            let restored = target.restored(&backup, restore).unwrap();
            assert!(!restored.is_restoring() && restored.has_finished(restore));
            assert_eq!(restored.roles, with_password(own.or(saved)).roles);
        }
    }
}
