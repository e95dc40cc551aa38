//! DROP of everything but roles, and of databases only by force.

use super::{CatalogEdit, Editor};
use crate::{
    base::{
        fiber,
        ids::{DatabaseId, TableId},
        sqlstate::SqlState,
    },
    catalog::{Node, Object, PartKind},
    error::{Error, Result},
    sql::{
        resolve::objects::is_missing,
        syntax::{
            name::QualifiedName,
            objects::{DropAbsent, DropDatabaseByForce, DropObjects},
            target::{Kind, Target},
        },
    },
};

impl CatalogEdit for DropObjects {
    fn tag(&self) -> &'static str {
        self.kind.words().1
    }

    fn apply(&self, edit: &mut Editor<'_>) -> Result<()> {
        edit.effects.outside_block = self.concurrently.then_some("DROP INDEX CONCURRENTLY");
        let mut nodes = Vec::new();
        for target in &self.targets {
            fiber::charge(1_000);
            match self.find(edit, target) {
                Ok(oid) => nodes.push(Node::Object(oid)),
                Err(error) if self.if_exists && is_missing(&error) => edit.skip(error),
                Err(error) => return Err(error),
            }
        }
        edit.drop_objects(&nodes, self.cascade)?;
        for node in nodes {
            if let Node::Object(oid) = node {
                super::dependent_indexes::follow_name(edit, oid);
            }
        }
        Ok(())
    }
}

impl DropObjects {
    fn find(&self, edit: &Editor<'_>, target: &Target) -> Result<u32> {
        let oid = edit.finder().find(target).map_err(|error| match (error.state(), self.kind) {
            (SqlState::UNDEFINED_TABLE, kind) if !matches!(kind, Kind::Trigger | Kind::Policy) => {
                no_relation(kind, &target.name)
            }
            (SqlState::WRONG_OBJECT_TYPE, Kind::Type) => {
                let message = format!("cannot drop type {0} because table {0} requires it", target.name);
                Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
                    .with_hint("Drop the table or view instead.")
            }
            _ => error,
        })?;
        let (catalog, oid) = (&edit.catalog, oid.oid);
        if let Some(table) = &self.on
            && catalog.holder_of(oid) != Some(edit.table(table)?.id.0)
        {
            return Err(no_relation(Kind::Index, &target.name)
                .with_detail("The index belongs to another table.")
                .with_hint("Name that table after ON, or leave out ON."));
        }
        let object = edit.finder().owning_object(oid)?;
        // The owner of a schema may drop whatever is in it.
        let schema = catalog
            .parent_of(object)
            .filter(|_| ![Kind::Schema, Kind::Publication, Kind::Trigger, Kind::Policy].contains(&self.kind));
        if !schema.is_some_and(|schema| catalog.is_owned_by(schema, edit.role())) {
            edit.require_owner(object)?;
        }
        edit.require_changeable(object.oid())?;
        if let Some(table) = catalog.table_of_part(oid)
            && catalog.parts_of(table.id.0).iter().any(|part| part.oid == oid && part.kind == PartKind::Key)
        {
            let (index, table) = (&target.name.name, &table.name);
            let message = format!("cannot drop index {index} because constraint {index} on table {table} requires it");
            return Err(Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
                .with_hint(format!("You can drop constraint {index} on table {table} instead.")));
        }
        Ok(oid)
    }
}

impl Editor<'_> {
    /// Fails with 42501 for `system.divergent_ops`, whose rows only DELETE and TRUNCATE remove.
    pub(super) fn require_changeable(&self, oid: u32) -> Result<()> {
        if !self.catalog.table(TableId(oid)).is_some_and(|table| self.catalog.is_divergent_ops(table)) {
            return Ok(());
        }
        let error = Error::new(SqlState::INSUFFICIENT_PRIVILEGE, "system.divergent_ops cannot be dropped or altered");
        Err(error.with_hint("Remove its rows with DELETE."))
    }
}

fn no_relation(kind: Kind, name: &QualifiedName) -> Error {
    let state = if kind == Kind::Index { SqlState::UNDEFINED_OBJECT } else { SqlState::UNDEFINED_TABLE };
    Error::new(state, format!("{} \"{name}\" does not exist", kind.words().0))
}

impl CatalogEdit for DropDatabaseByForce {
    fn tag(&self) -> &'static str {
        "DROP DATABASE"
    }

    fn apply(&self, edit: &mut Editor<'_>) -> Result<()> {
        edit.effects.outside_block = Some(self.tag());
        let database = match edit.finder().find(&Target::named(Kind::Database, QualifiedName::plain(&self.name))) {
            Ok(found) => DatabaseId(found.oid),
            Err(error) => return edit.skip_if(self.if_exists, error),
        };
        edit.require_owner(Object::Database(database))?;
        if database == edit.session.database {
            return Err(Error::new(SqlState::OBJECT_IN_USE, "cannot drop the currently open database"));
        }
        edit.effects.ends_sessions_of = Some(database);
        edit.catalog.remove_database(database);
        Ok(())
    }
}

impl CatalogEdit for DropAbsent {
    fn tag(&self) -> &'static str {
        self.tag
    }

    fn apply(&self, edit: &mut Editor<'_>) -> Result<()> {
        let kind = self.tag.trim_start_matches("DROP ").to_lowercase();
        edit.skip(Error::new(SqlState::UNDEFINED_OBJECT, format!("{kind} \"{}\" does not exist", self.name)));
        Ok(())
    }
}
