//! The change of the catalog that turns a staged table into the backup's table.
//!
//! The table keeps its staged id. To a transaction whose snapshot saw it half filled it is then a renamed table, which cannot be read
//! at that snapshot (`coordinator/state/transaction/visibility.rs`).

use super::{
    TableChoice, TableRestore, access,
    names::{self, in_sql},
    objects::Importer,
};
use crate::{
    base::ids::{ColumnId, SchemaId, StorageId, TableId},
    catalog::{
        Catalog, ForeignKey, IndexState, OwnedBy, Relation, ReplicationMode, Sequence, StoredSql, Table, TableKind,
        TableStatistics, Trigger, expiry, publication::ReplicaIdentity, text_search,
    },
    error::{Error, Result},
    sql::{
        bind::{foreign_key::resolve_foreign_key, index_routines::Callees},
        edit::{configuration_uses::Configuration, dependent_indexes::may_use_search_object},
        names::quote,
    },
};
use std::collections::BTreeSet;

/// Makes that change. After an error the target must be discarded.
pub(super) fn publish(
    backup: &Catalog,
    target: &mut Catalog,
    choice: &TableChoice,
    restore: StorageId,
) -> Result<TableRestore> {
    let saved = names::find(backup, &choice.name)?;
    let staged = target.staged_table(restore, saved.id)?.clone();
    let (schema, name) = names::destination(backup, target, saved, choice.new_name.as_deref())?;
    let rules = backup.schema(saved.schema).and_then(|it| backup.rules_in(it.database, None));
    if rules != target.rules_in(schema.database, None) {
        // Its keys, constraints and generated columns were computed under the rules of its own database.
        return Err(Error::unsupported("restoring a table into a database with another locale")
            .with_hint("Restore it into a database that has the locale of its own, and copy the rows from there."));
    }
    let (id, keyspace, storage) = (staged.id, staged.keyspace, staged.storage);
    let mut table = placed((backup, saved), (target, &staged), schema.id, name)?;
    let import = &mut Importer::new(backup, target, schema.database);
    import.oids.insert(saved.id.0, id.0);
    let sequences = name_relations(import, saved, &mut table);
    translate_columns(import, &mut table)?;
    follow_text_search(import, saved, &mut table);
    translate_indexes(import, &mut table)?;
    leave_out_recorded(import, &mut table);
    translate_checks_and_triggers(import, &mut table)?;
    translate_policies(import, &mut table)?;
    (table.foreign_keys, table.referenced_by) = (Vec::new(), Vec::new());
    import.target.put_table(table);
    saved.foreign_keys.iter().for_each(|key| add_foreign_key(import, saved, id, key));
    [(saved.id.0, id.0)].into_iter().chain(sequences).for_each(|(old, new)| access::copy(import, old, new));
    note_dependents(import, saved);
    let mut notes = std::mem::take(&mut import.notes);

    if let Some(statistics) = backup.statistics(saved) {
        let version = target.version() + 1;
        target.put_statistics(TableStatistics { table: id, storage, version, ..TableStatistics::clone(statistics) });
    }
    if saved.expiry.is_some() {
        notes.push(paused_note(target, id));
    }
    if target.keyspace(keyspace).is_some_and(|it| it.replication.mode == ReplicationMode::Leader) {
        target.add_divergent_ops(schema.database);
    }
    Ok(TableRestore { restore, table: saved.id, name: names::qualified(target, id.0), notes: Some(notes) })
}

pub fn paused_note(target: &Catalog, table: TableId) -> String {
    format!("rows do not expire until: ALTER TABLE {} RESET (ttl_paused)", in_sql(target, table.0))
}

/// The backup's descriptor with the id and the rows of the staged table. Expiry is paused, or it would delete the rows at once.
pub fn placed(
    (backup, saved): (&Catalog, &Table),
    (target, staged): (&Catalog, &Table),
    schema: SchemaId,
    name: String,
) -> Result<Table> {
    let (id, keyspace, storage, multi) = (staged.id, staged.keyspace, staged.storage, staged.multi.clone());
    let version = staged.version.saturating_add(1);
    let mut table = Table { id, schema, name, keyspace, storage, version, multi, ..saved.clone() };
    table.indexes.iter_mut().for_each(|index| index.keyspace = staged.own_keyspace_of(index.id));
    let needs_sql = table.needs_application_sql() || table.has_index_keyspaces();
    if target.is_namespace(&table) && !backup.is_namespace(saved) && needs_sql {
        return Err(Error::unsupported(format_args!("making table \"{}\" a key-value namespace", table.name))
            .with_hint("The key-value calls know no constraints or triggers. Choose another schema."));
    }
    expiry::pause(&mut table);
    Ok(table)
}

/// Gives the indexes their oids and free names, and creates the sequences that the table owns. Returns the old and new oids of these.
fn name_relations(import: &mut Importer<'_>, saved: &Table, table: &mut Table) -> Vec<(u32, u32)> {
    let (backup, schema, new_name) = (import.backup, table.schema, table.name.clone());
    let mut taken = BTreeSet::from([new_name.clone()]);
    let mut rename = |import: &mut Importer<'_>, kind: &str, oid: &mut u32, name: &mut String| {
        let is_free = |name: &str| !taken.contains(name) && !names::is_taken(import.target, schema, name);
        let free = names::derived(name, (&saved.name, &new_name), is_free);
        if free != *name {
            import.notes.push(format!("{kind} {} is named {}", quote(name), quote(&free)));
        }
        taken.insert(free.clone());
        (*oid, *name) = (import.allocate(*oid), free);
    };
    table.primary_key.iter_mut().for_each(|key| rename(import, "index", &mut key.oid, &mut key.name));
    table.indexes.iter_mut().for_each(|index| rename(import, "index", &mut index.oid, &mut index.name));
    let mut oids = Vec::new();
    for old in backup.owned_sequences(saved.id).into_iter().filter_map(|oid| backup.sequence(oid)) {
        let owned_by = old.owned_by.map(|owner| OwnedBy { table: table.id, ..owner });
        let mut sequence = Sequence { schema, owned_by, ..Sequence::clone(old) };
        rename(import, "sequence", &mut sequence.oid, &mut sequence.name);
        oids.push((old.oid, sequence.oid));
        import.target.put_sequence(sequence);
    }
    // The objects that are created next must find these names taken. The other parts still have the backup's oids, which may be in use.
    let mut named = table.clone();
    (named.checks, named.foreign_keys, named.triggers, named.recorded, named.row_security) = Default::default();
    import.target.put_table(named);
    oids
}

pub fn translate_columns(import: &mut Importer<'_>, table: &mut Table) -> Result<()> {
    for column in table.columns.iter_mut().filter(|column| !column.dropped) {
        import.data_type(&mut column.data_type, &mut column.domain)?;
        column.default.iter_mut().chain(&mut column.generated).try_for_each(|sql| import.sql(sql))?;
        if let Some(identity) = &mut column.identity {
            identity.sequence = import.oid(identity.sequence)?;
        }
    }
    Ok(())
}

fn calls_changed_routine(import: &Importer<'_>, sql: &StoredSql) -> bool {
    sql.meanings().routines.iter().any(|routine| import.changed_routines.contains(&routine.oid))
}

/// Marks the indexes as stale whose entries may come from a text search configuration that is different in the target.
fn follow_text_search(import: &Importer<'_>, saved: &Table, table: &mut Table) {
    let (backup, target) = (import.backup, &*import.target);
    let database = backup.schema(saved.schema).map(|schema| schema.database);
    // Rows keep the oids that they hold.
    let holds_oids = saved.columns.iter().any(|column| column.data_type.kind.is_oid());
    let mut changed = Vec::new();
    for old in backup.search_objects().filter(|it| backup.schema(it.schema).map(|it| it.database) == database) {
        let is_alike = |oid: u32| text_search::is_alike((backup, old.oid), (target, oid));
        let named = import
            .schema(old.schema)
            .and_then(|schema| text_search::named(target, schema, &old.name, old.is_configuration()));
        if !named.is_some_and(is_alike) || holds_oids && !is_alike(old.oid) {
            changed.push(old.oid);
        }
    }
    let mut callees = Callees::new();
    for (old, index) in saved.indexes.iter().zip(&mut table.indexes) {
        let path = old.zone_rules.as_ref().map(|rules| rules.search_path.as_slice()).unwrap_or_default();
        let mut configurations = changed.iter().filter_map(|oid| Configuration::find(backup, *oid, false));
        let is_affected = changed.iter().any(|oid| may_use_search_object(backup, old, *oid))
            || configurations.any(|it| it.is_used_through(backup, old, path, &mut callees));
        if is_affected && old.is_maintained() && old.state.is_built() {
            index.state = IndexState::Stale;
        }
    }
}

pub fn translate_indexes(import: &mut Importer<'_>, table: &mut Table) -> Result<()> {
    if let ReplicaIdentity::Index(old) = table.replica_identity {
        table.replica_identity =
            import.oids.get(&old).map_or(ReplicaIdentity::Nothing, |new| ReplicaIdentity::Index(*new));
    }
    for index in &mut table.indexes {
        for expression in &mut index.expressions {
            import.sql(&mut expression.sql)?;
            import.data_type(&mut expression.data_type, &mut None)?;
        }
        index.predicate.iter_mut().try_for_each(|sql| import.sql(sql))?;
        for collation in index.key_options.iter_mut().filter_map(|options| options.collation.as_mut()) {
            *collation = import.oid(*collation)?;
        }
        let mut is_stale = index.stored_sql().any(|sql| calls_changed_routine(import, sql));
        for routine in index.zone_rules.iter_mut().flat_map(|rules| &mut rules.routines) {
            *routine = import.oid(*routine)?;
            is_stale |= import.changed_routines.contains(routine);
        }
        index.completed = None;
        index.copy_of = index.copy_of.map(|oid| import.oid(oid)).transpose()?;
        index.state = match index.state {
            IndexState::Valid | IndexState::Filling if is_stale => IndexState::Stale,
            IndexState::Building => IndexState::Invalid,
            state => state,
        };
        if index.copy_of.is_none() && !matches!(index.state, IndexState::Valid | IndexState::Filling) {
            import.notes.push(format!("queries do not use index {} until REINDEX", quote(&index.name)));
        }
    }
    Ok(())
}

fn leave_out_recorded(import: &mut Importer<'_>, table: &mut Table) {
    let keys = std::mem::take(&mut table.recorded.foreign_keys).into_iter().map(|it| ("foreign key", it.name));
    let statistics =
        std::mem::take(&mut table.recorded.statistics).into_iter().map(|it| ("statistics object", it.name));
    import.notes.extend(
        keys.chain(statistics).map(|(kind, name)| format!("{kind} {} has no effect, and is left out", quote(&name))),
    );
}

pub fn translate_checks_and_triggers(import: &mut Importer<'_>, table: &mut Table) -> Result<()> {
    for check in table.checks.iter_mut().chain(&mut table.recorded.checks) {
        check.oid = import.allocate(check.oid);
        import.sql(&mut check.expression)?;
        if check.validated && calls_changed_routine(import, &check.expression) {
            check.validated = false;
            note_not_valid(import, table.id, "constraint", &check.name);
        }
    }
    translate_triggers(import, &mut table.triggers)
}

pub fn translate_triggers(import: &mut Importer<'_>, triggers: &mut [Trigger]) -> Result<()> {
    for trigger in triggers {
        (trigger.oid, trigger.function) = (import.allocate(trigger.oid), import.oid(trigger.function)?);
        trigger.condition.iter_mut().try_for_each(|sql| import.sql(sql))?;
    }
    Ok(())
}

/// A role that the target lacks is left out of a policy, and so is a policy without any other.
pub fn translate_policies(import: &mut Importer<'_>, table: &mut Table) -> Result<()> {
    for policy in &mut table.row_security.policies {
        let present = Vec::from_iter(policy.roles.iter().filter_map(|role| access::role(import, *role)));
        if present.len() < policy.roles.len() {
            let what = if present.is_empty() { "policy" } else { "some roles of policy" };
            import.notes.push(format!("left out {what} {}: the target lacks those roles", quote(&policy.name)));
        }
        policy.roles = present;
        if !policy.roles.is_empty() {
            policy.oid = import.allocate(policy.oid);
            policy.using.iter_mut().chain(&mut policy.check).try_for_each(|sql| import.sql(sql))?;
        }
    }
    table.row_security.policies.retain(|policy| !policy.roles.is_empty());
    Ok(())
}

fn note_not_valid(import: &mut Importer<'_>, table: TableId, kind: &str, name: &str) {
    let (table, name) = (in_sql(import.target, table.0), quote(name));
    import.notes.push(format!("{kind} {name} is NOT VALID until: ALTER TABLE {table} VALIDATE CONSTRAINT {name}"));
}

/// Another table's rows are not those of the backup, so only a key of the table to itself stays validated.
fn add_foreign_key(import: &mut Importer<'_>, saved: &Table, id: TableId, old: &ForeignKey) {
    let resolved = match old.parent == saved.id {
        true => Some(ForeignKey { parent: id, ..old.clone() }),
        false => with_present_parent(import, id, old),
    };
    let Some(key) = resolved else {
        let (name, parent) = (quote(&old.name), in_sql(import.backup, old.parent.0));
        return import
            .notes
            .push(format!("left out foreign key {name}: the target has no table {parent} with that key"));
    };
    if !key.validated {
        note_not_valid(import, id, "foreign key", &key.name);
    }
    if let Some(mut parent) = import.target.table(key.parent).map(|parent| Table::clone(parent))
        && let Err(place) = parent.referenced_by.binary_search(&id)
    {
        parent.referenced_by.insert(place, id);
        import.target.put_table(Table { version: parent.version.saturating_add(1), ..parent });
    }
    if let Some(mut child) = import.target.table(id).map(|child| Table::clone(child)) {
        child.foreign_keys.push(ForeignKey { oid: import.allocate(old.oid), ..key });
        import.target.put_table(child);
    }
}

/// A foreign key to the target's table and columns of the same names, if they can be referenced.
fn with_present_parent(import: &Importer<'_>, child: TableId, old: &ForeignKey) -> Option<ForeignKey> {
    let (saved, target) = (import.backup.table(old.parent)?, &*import.target);
    let Relation::Table(id) = target.relation(import.schema(saved.schema)?, &saved.name)? else { return None };
    let parent =
        target.table(id).filter(|it| id != child && it.kind == TableKind::Ordinary && !target.is_namespace(it))?;
    let column = |id: &ColumnId| Some(parent.column_by_name(&saved.columns.get(usize::from(id.0))?.name)?.1.id);
    let parent_columns = old.parent_columns.iter().map(column).collect::<Option<_>>()?;
    let mut key = ForeignKey { parent: id, parent_columns, validated: false, ..old.clone() };
    resolve_foreign_key(target.table(child)?, parent, &mut key).ok()?;
    Some(key)
}

/// Reports the views, foreign keys and functions of the backup that belong to other objects.
fn note_dependents(import: &mut Importer<'_>, saved: &Table) {
    let backup = import.backup;
    for object in
        backup.users_of(saved.id.0).filter(|oid| !import.oids.contains_key(oid)).flat_map(|oid| backup.object(oid))
    {
        let user = format!("{} {}", backup.kind_name(object), in_sql(backup, object.oid()));
        import.notes.push(format!("{user} depended on the table in the backup; that reference is not restored"));
    }
}
