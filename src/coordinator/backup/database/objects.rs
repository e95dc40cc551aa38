//! Creates a database and all its objects under their reserved oids. As these are known, objects may refer to each other in any order.

use super::{
    DatabaseRestore, OidTranslation,
    members::{Members, RECORDS_DATABASE},
    roles,
};
use crate::{
    base::ids::{DatabaseId, SchemaId, StorageId},
    catalog::{
        Catalog, Extension, IndexState, Object, Schema, Sequence, Table, TableStatistics, View,
        collation::{self, UserCollation},
        key_text::qualified_name,
        publication::{self, Publication},
        text_search::{SearchDefinition, SearchObject},
    },
    coordinator::backup::table::{access, definition, objects::Importer},
    error::Result,
};
use std::collections::BTreeMap;

pub(super) fn create(
    members: &Members<'_>,
    target: &mut Catalog,
    restore: StorageId,
    oids: BTreeMap<u32, u32>,
) -> Result<DatabaseRestore> {
    let (backup, id) = (members.backup, DatabaseId(oids[&members.database.id.0]));
    let import = &mut Importer::new(backup, target, id).numbered(oids);
    roles::restore(import, members);
    database(import, members)?;
    members.objects.iter().try_for_each(|old| needed_by_types(import, *old))?;
    let values = OidTranslation::new(backup, import.oids.clone());
    members.tables().try_for_each(|saved| table(import, saved, restore, &values))?;
    for old in members.objects.iter().copied() {
        other_object(import, old)?;
        let new = import.oid(old)?;
        access::copy(import, old, new);
    }
    if members.name == RECORDS_DATABASE {
        keep_own_records(import, members);
    }
    let (oids, notes) = (std::mem::take(&mut import.oids), Some(std::mem::take(&mut import.notes)));
    Ok(DatabaseRestore { oids: oids.into_iter().collect(), notes, ..members.reply(restore, id) })
}

fn renumber<'o>(import: &mut Importer<'_>, oids: impl IntoIterator<Item = &'o mut u32>) -> Result<()> {
    oids.into_iter().try_for_each(|oid| import.oid(*oid).map(|new| *oid = new))
}

fn database(import: &mut Importer<'_>, members: &Members<'_>) -> Result<()> {
    let mut database = members.database.clone();
    (database.id, database.name) = (import.database, members.name.to_owned());
    for function in database.secured_functions.values_mut() {
        let old = function.oid;
        renumber(import, function.extension.iter_mut().chain([&mut function.oid]))?;
        access::copy_grants(import, Object::Routine(old), Object::Routine(function.oid));
    }
    import.target.put_database(database);
    Ok(())
}

/// The translation of a type looks these up in the target.
fn needed_by_types(import: &mut Importer<'_>, old: u32) -> Result<()> {
    let (backup, oid) = (import.backup, import.oid(old)?);
    if let Some(saved) = backup.schema(SchemaId(old)) {
        import.target.put_schema(Schema { id: SchemaId(oid), database: import.database, name: saved.name.clone() });
    } else if let Some(saved) = backup.extension(old) {
        let schema = SchemaId(import.oid(saved.schema.0)?);
        import.target.put_extension(Extension { oid, schema, ..Extension::clone(saved) });
    } else if let Some(saved) = backup.collation(old) {
        // A copy of the catalog finds a free number; the oid is the reserved one.
        let (schema, mut copy) = (SchemaId(import.oid(saved.schema.0)?), import.target.clone());
        let created = collation::create(&mut copy, schema, &saved.name, saved.locale.clone())?;
        if let Some(created) = copy.collation(created) {
            import.target.put_collation(UserCollation { oid, ..UserCollation::clone(created) });
        }
    }
    Ok(())
}

fn other_object(import: &mut Importer<'_>, old: u32) -> Result<()> {
    let (backup, oid) = (import.backup, import.oid(old)?);
    if let Some(saved) = publication::by_oid(backup, old) {
        return create_publication(import, Publication { oid, database: import.database, ..Publication::clone(saved) });
    }
    let Some((schema, _)) = backup.schema_and_name(old) else { return Ok(()) };
    let schema = SchemaId(import.oid(schema.0)?);
    if let Some(saved) = backup.user_type(old) {
        import.create_type(saved, schema)?;
    } else if let Some(saved) = backup.routine(old) {
        let routine = import.with_signature(saved, schema)?;
        import.create_routine(routine)?;
    } else if let Some(saved) = backup.view(old) {
        create_view(import, View { oid, schema, ..View::clone(saved) })?;
    } else if let Some(saved) = backup.sequence(old) {
        let mut sequence = Sequence { oid, schema, ..Sequence::clone(saved) };
        renumber(import, sequence.owned_by.iter_mut().map(|owner| &mut owner.table.0))?;
        import.target.put_sequence(sequence);
    } else if let Some(saved) = backup.search_object(old) {
        let mut object = SearchObject { oid, schema, ..SearchObject::clone(saved) };
        if let SearchDefinition::Configuration(mappings) = &mut object.definition {
            renumber(import, mappings.iter_mut().flatten())?;
        }
        import.target.put_search_object(object);
    }
    Ok(())
}

fn create_view(import: &mut Importer<'_>, mut view: View) -> Result<()> {
    for column in &mut view.columns {
        import.data_type(&mut column.data_type, &mut None)?;
        column.default.iter_mut().try_for_each(|sql| import.sql(sql))?;
    }
    import.sql(&mut view.query)?;
    definition::translate_triggers(import, &mut view.triggers)?;
    import.target.put_view(view);
    Ok(())
}

fn create_publication(import: &mut Importer<'_>, mut new: Publication) -> Result<()> {
    for listed in &mut new.listed {
        renumber(import, [&mut listed.oid, &mut listed.table.0])?;
        listed.filter.iter_mut().try_for_each(|sql| import.sql(sql))?;
    }
    renumber(import, new.schemas.iter_mut().flat_map(|listed| [&mut listed.oid, &mut listed.schema.0]))?;
    publication::put(import.target, new);
    Ok(())
}

fn table(import: &mut Importer<'_>, saved: &Table, restore: StorageId, values: &OidTranslation<'_>) -> Result<()> {
    let (schema, staged) =
        (SchemaId(import.oid(saved.schema.0)?), import.target.staged_table(restore, saved.id)?.clone());
    let mut table = definition::placed((import.backup, saved), (import.target, &staged), schema, saved.name.clone())?;
    for column in table.columns.iter_mut().filter(|column| !column.dropped) {
        let mut value = column.missing_value()?;
        if values.value(&mut value, column.data_type)? {
            column.set_missing_value(&value);
        }
    }
    for index in &mut table.indexes {
        if index.is_maintained() && index.state.is_built() && !values.keeps_valid(saved, index) {
            index.state = IndexState::Stale;
        }
        renumber(import, index.conversion.iter_mut().map(|it| &mut it.oid).chain([&mut index.oid]))?;
    }
    renumber(import, table.primary_key.iter_mut().map(|key| &mut key.oid))?;
    renumber(import, table.referenced_by.iter_mut().map(|child| &mut child.0))?;
    for key in table.foreign_keys.iter_mut().chain(&mut table.recorded.foreign_keys) {
        renumber(import, [&mut key.oid, &mut key.parent.0])?;
    }
    for object in &mut table.recorded.statistics {
        renumber(import, [&mut object.oid, &mut object.schema.0])?;
        object.expressions.iter_mut().try_for_each(|sql| import.sql(sql))?;
    }
    definition::translate_columns(import, &mut table)?;
    definition::translate_indexes(import, &mut table)?;
    definition::translate_checks_and_triggers(import, &mut table)?;
    definition::translate_policies(import, &mut table)?;
    statistics(import, saved, &table, values);
    import.target.put_table(table);
    if saved.expiry.is_some() {
        import.notes.push(definition::paused_note(import.target, staged.id));
    }
    Ok(())
}

fn statistics(import: &mut Importer<'_>, saved: &Table, table: &Table, values: &OidTranslation<'_>) {
    let Some(statistics) = import.backup.statistics(saved) else { return };
    let (storage, version) = (table.storage, import.target.version() + 1);
    let mut statistics = TableStatistics { table: table.id, storage, version, ..TableStatistics::clone(statistics) };
    statistics.columns.retain(|_, column| !values.affects(column.data_type));
    for (old, new) in saved.columns.iter().zip(&table.columns) {
        if let Some(column) = statistics.columns.get_mut(&old.id).filter(|it| it.data_type == old.data_type) {
            column.data_type = new.data_type;
        }
    }
    import.target.put_statistics(statistics);
}

/// The table of the key-value calls outlives DROP DATABASE, and a restore never overwrites it.
fn keep_own_records(import: &mut Importer<'_>, members: &Members<'_>) {
    if import.target.namespace_schema().is_none() {
        import.target.return_records_to(import.database);
    }
    let name_in = |catalog: &Catalog| catalog.records_table().and_then(|table| qualified_name(catalog, table.id.0));
    let (own, saved) = (name_in(import.target).unwrap_or_default(), name_in(members.backup).unwrap_or_default());
    import.notes.push(format!(
        "the key-value calls keep this cluster's rows in {own}; the backup's are restored by --table {saved} --as NAME"
    ));
}
