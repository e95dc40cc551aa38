//! RENAME TO, SET SCHEMA and OWNER TO, for every kind of object.

use super::{CatalogEdit, Editor, require_create};
use crate::{
    base::{
        ids::{SchemaId, TableId},
        sqlstate::SqlState,
    },
    catalog::{Database, Object, PartKind, Privileges, Relation, Routine, Schema, Table, Trigger},
    error::{Error, Result},
    sql::{
        access::check_transfer,
        resolve::objects::is_missing,
        syntax::{
            access::RoleName,
            objects::{Action, AlterObject},
            target::Kind,
        },
        system,
    },
};

impl CatalogEdit for AlterObject {
    fn tag(&self) -> &'static str {
        self.target.kind.words().2
    }

    fn apply(&self, edit: &mut Editor<'_>) -> Result<()> {
        if let (Kind::Schema, Action::Rename(name)) = (self.target.kind, &self.action)
            && (name.starts_with("pg_") || name == system::placement::SCHEMA)
        {
            return Err(Error::new(SqlState::RESERVED_NAME, format!("unacceptable schema name \"{name}\""))
                .with_detail("The prefix \"pg_\" and the name \"system\" are reserved for system schemas."));
        }
        let oid = match self.find(edit) {
            Err(error) if is_missing(&error) => return edit.skip_if(self.if_exists, error),
            found => found?,
        };
        let object = edit.finder().owning_object(oid)?;
        edit.require_owner(object)?;
        edit.require_changeable(object.oid())?;
        match (&self.action, object) {
            (action, _) if self.target.kind == Kind::Statistics => super::statistics::alter(edit, oid, action),
            (Action::Rename(name), _) if object.oid() != oid => rename_part(edit, object, oid, name),
            (Action::Rename(name), Object::Database(id)) => {
                let old = edit.catalog.database_by_id(id).map_or(Database::new(id, name), |it| Database::clone(it));
                rename_database(edit, Database { name: name.clone(), ..old })
            }
            (Action::Rename(name), Object::Publication(_)) => super::publication::rename(edit, oid, name),
            (Action::Rename(name), Object::Schema(id)) => rename_schema(edit, id, name),
            (Action::Rename(name), _) => rename(edit, object, name),
            (_, _) if object.oid() != oid => self.refuse_for_index(edit),
            (Action::SetSchema(schema), _) => set_schema(edit, object, schema),
            (Action::SetOwner(owner), _) => set_owner(edit, object, owner),
        }
    }
}

impl AlterObject {
    fn find(&self, edit: &Editor<'_>) -> Result<u32> {
        let name = &self.target.name;
        // As in PostgreSQL, ALTER TABLE takes any relation, and so does ALTER INDEX … RENAME.
        if !matches!((self.target.kind, &self.action), (Kind::Table, _) | (Kind::Index, Action::Rename(_))) {
            return Ok(edit.finder().find(&self.target)?.oid);
        }
        match edit.existing_relation(name)? {
            Relation::Composite(_) => {
                Err(Error::new(SqlState::WRONG_OBJECT_TYPE, format!("\"{}\" is a composite type", name.name))
                    .with_hint("Use ALTER TYPE instead."))
            }
            relation => edit.finder().oid_of(relation),
        }
    }

    /// An index has the schema and the owner of its table.
    fn refuse_for_index(&self, edit: &mut Editor<'_>) -> Result<()> {
        let what = if matches!(self.action, Action::SetOwner(_)) { "owner" } else { "schema" };
        let error = Error::new(
            SqlState::WRONG_OBJECT_TYPE,
            format!("cannot change {what} of index \"{}\"", self.target.name.name),
        )
        .with_hint(format!("Change the {what} of the index's table instead."));
        match self.action {
            Action::SetOwner(_) => edit.effects.warnings.push(error),
            _ => return Err(error),
        }
        Ok(())
    }
}

fn place_of(edit: &Editor<'_>, oid: u32) -> Result<(SchemaId, String)> {
    let place = edit.catalog.schema_and_name(oid).map(|(schema, name)| (schema, name.to_owned()));
    place.ok_or_else(|| Error::internal("an object has no schema"))
}

fn rename(edit: &mut Editor<'_>, object: Object, name: &str) -> Result<()> {
    let (schema, _) = place_of(edit, object.oid())?;
    require_create(&edit.catalog, edit.session.scope(), schema)?;
    move_object(edit, object.oid(), schema, name)
}

/// Gives an object a place that must be free.
fn move_object(edit: &mut Editor<'_>, oid: u32, schema: SchemaId, name: &str) -> Result<()> {
    let catalog = &edit.catalog;
    if let Some(routine) = catalog.routine(oid) {
        if catalog.routines_named(schema, name).any(|other| other.signature() == routine.signature()) {
            let schema = catalog.name_of(Object::Schema(schema)).unwrap_or_default();
            let message = format!("function {name} already exists in schema \"{schema}\" with the same argument types");
            return Err(Error::new(SqlState::DUPLICATE_FUNCTION, message));
        }
        let mut routine = Routine::clone(routine);
        if let Some(meanings) = &mut routine.meanings {
            let written = meanings.routine_name.take().unwrap_or_else(|| routine.name.clone());
            meanings.routine_name = Some(written).filter(|written| written != name);
            edit.catalog.put_routine(routine);
        }
    } else if catalog.relation_by_oid(oid).is_some() {
        edit.require_free_relation(schema, name)?;
    } else if catalog.user_type(oid).is_some() {
        edit.require_free_type(schema, name)?;
    } else if let Some(found) = catalog.search_object(oid) {
        super::text_search::require_free(edit, schema, name, found.is_configuration())?;
    } else if catalog.collation(oid).is_some() && crate::catalog::collation::named(catalog, schema, name).is_some() {
        return Err(Error::new(SqlState::DUPLICATE_OBJECT, format!("collation \"{name}\" already exists")));
    }
    edit.catalog.rename_object(oid, schema, name);
    super::dependent_indexes::follow_name(edit, oid);
    Ok(())
}

fn set_schema(edit: &mut Editor<'_>, object: Object, schema: &str) -> Result<()> {
    let (oid, (old, name)) = (object.oid(), place_of(edit, object.oid())?);
    refuse_owned_sequence(edit, oid, "cannot move an owned sequence into another schema")?;
    if schema.starts_with("pg_temp") || edit.catalog.is_temporary(old) {
        return Err(Error::new(
            SqlState::FEATURE_NOT_SUPPORTED,
            "cannot move objects into or out of temporary schemas",
        ));
    }
    let new = super::creation_schema(&edit.catalog, edit.session().scope(), Some(schema), &name, false)?;
    edit.catalog.require(edit.role(), Object::Schema(new), Privileges::CREATE)?;
    if new == old {
        return Ok(());
    }
    let parts = edit.catalog.parts_of(oid);
    let mut indexes = parts.iter().filter(|part| matches!(part.kind, PartKind::Index | PartKind::Key));
    indexes.try_for_each(|index| require_free_index(edit, new, index.name))?;
    move_object(edit, oid, new, &name)?;
    for sequence in edit.catalog.owned_sequences(TableId(oid)) {
        let (_, name) = place_of(edit, sequence)?;
        move_object(edit, sequence, new, &name)?;
    }
    Ok(())
}

fn set_owner(edit: &mut Editor<'_>, object: Object, owner: &RoleName) -> Result<()> {
    let scope = edit.session.scope();
    let owner = scope.holder(&edit.catalog, owner)?;
    if edit.catalog.owner(object) == owner {
        return Ok(());
    }
    refuse_owned_sequence(edit, object.oid(), "cannot change owner of an owned sequence")?;
    check_transfer(&edit.catalog, &scope, object, owner)?;
    edit.catalog.set_owner(object, owner);
    Ok(())
}

fn refuse_owned_sequence(edit: &Editor<'_>, oid: u32, message: &str) -> Result<()> {
    let Some((sequence, owner)) = edit.catalog.sequence(oid).and_then(|it| Some((it, it.owned_by?))) else {
        return Ok(());
    };
    let table = edit.catalog.name_of(Object::Table(owner.table)).unwrap_or_default();
    Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
        .with_detail(format!("Sequence \"{}\" is linked to table \"{table}\".", sequence.name)))
}

fn require_free_index(edit: &Editor<'_>, schema: SchemaId, name: &str) -> Result<()> {
    edit.catalog.relation(schema, name).map_or(Ok(()), |_| edit.require_free_relation(schema, name))
}

/// Renames an index, with the constraint that it may stand for, a trigger or a policy.
fn rename_part(edit: &mut Editor<'_>, holder: Object, oid: u32, name: &str) -> Result<()> {
    let (parts, (schema, relation)) = (edit.catalog.parts_of(holder.oid()), place_of(edit, holder.oid())?);
    let kind = parts.iter().find(|part| part.oid == oid).map(|part| part.kind);
    let (rival, what) = match kind {
        Some(PartKind::Trigger) => (kind, "trigger"),
        Some(PartKind::Policy) => (kind, "policy"),
        _ => {
            require_create(&edit.catalog, edit.session.scope(), schema)?;
            require_free_index(edit, schema, name)?;
            ((kind == Some(PartKind::Key)).then_some(PartKind::Constraint), "constraint")
        }
    };
    if parts.iter().any(|part| Some(part.kind) == rival && part.name == name) {
        let message = format!("{what} \"{name}\" for relation \"{relation}\" already exists");
        return Err(Error::new(SqlState::DUPLICATE_OBJECT, message));
    }
    let rename_trigger =
        |all: &mut [Trigger]| all.iter_mut().filter(|it| it.oid == oid).for_each(|it| it.name = name.into());
    if let Some(mut table) = edit.catalog.table(TableId(holder.oid())).map(|table| Table::clone(table)) {
        table.primary_key.iter_mut().filter(|it| it.oid == oid).for_each(|it| it.name = name.into());
        table.indexes.iter_mut().filter(|it| it.oid == oid).for_each(|it| it.name = name.into());
        rename_trigger(&mut table.triggers);
        let policies = &mut table.row_security.policies;
        policies.iter_mut().filter(|it| it.oid == oid).for_each(|it| it.name = name.into());
        policies.sort_by(|one, other| one.name.cmp(&other.name));
        edit.catalog.put_table(table);
    } else if let Some(mut view) = edit.catalog.view(holder.oid()).map(|view| (**view).clone()) {
        rename_trigger(&mut view.triggers);
        edit.catalog.put_view(view);
    }
    Ok(())
}

fn rename_schema(edit: &mut Editor<'_>, id: SchemaId, name: &str) -> Result<()> {
    let (catalog, database) = (&edit.catalog, edit.session.database);
    if catalog.resolve_schema(database, name).is_some() || system::namespace_oid(name).is_some() {
        return Err(Error::new(SqlState::DUPLICATE_SCHEMA, format!("schema \"{name}\" already exists")));
    }
    catalog.require(edit.role(), Object::Database(database), Privileges::CREATE)?;
    // The key-value calls and a failover find their tables by these names.
    let is_fixed = catalog.records_entry().is_some_and(|entry| entry.schema == id)
        || catalog.name_of(Object::Schema(id)) == Some(system::placement::SCHEMA);
    if is_fixed || catalog.is_temporary(id) {
        return Err(Error::unsupported("renaming this schema").with_hint("Move its objects with ALTER ... SET SCHEMA."));
    }
    edit.catalog.put_schema(Schema { id, database, name: name.into() });
    Ok(())
}

fn rename_database(edit: &mut Editor<'_>, database: Database) -> Result<()> {
    let catalog = &edit.catalog;
    if !catalog.roles().get(edit.role()).is_some_and(|role| role.is_superuser || role.can_create_databases) {
        return Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, "permission denied to rename database"));
    }
    if catalog.database(&database.name).is_some() {
        return Err(Error::new(SqlState::DUPLICATE_DATABASE, format!("database \"{}\" already exists", database.name)));
    }
    if database.id == edit.session.database {
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, "current database cannot be renamed"));
    }
    // Its schema `kv` is that of the key-value calls.
    if [catalog.name_of(Object::Database(database.id)), Some(database.name.as_str())].contains(&Some("distdb")) {
        return Err(Error::unsupported("renaming a database from or to \"distdb\"").with_hint("Choose another name."));
    }
    edit.catalog.put_database(database);
    Ok(())
}
