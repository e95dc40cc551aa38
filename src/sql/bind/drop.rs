//! DROP.

use super::{Binder, relation::Name};
use crate::{
    base::{
        fiber,
        ids::{IndexId, TableId},
        sqlstate::SqlState,
    },
    catalog::{Privileges, Relation},
    error::{Error, Result},
    sql::{define::Define, system},
};
use sqlparser::{
    ast::{self, ObjectType},
    tokenizer::Span,
};

impl Binder<'_> {
    /// Only schemas have dependent objects for CASCADE to drop. `on` is the table of `DROP INDEX … ON table`.
    pub(super) fn drop_objects(
        &mut self,
        kind: ObjectType,
        trees: &[ast::ObjectName],
        on: Option<&ast::ObjectName>,
        if_exists: bool,
        cascade: bool,
    ) -> Result<Define> {
        let qualified = || trees.iter().map(|tree| self.name(tree)).collect::<Result<Vec<Name>>>();
        match kind {
            ObjectType::Table => self.drop_tables(&qualified()?, if_exists),
            ObjectType::Index => {
                let names = qualified()?;
                self.drop_indexes(&names, on, if_exists)
            }
            ObjectType::Schema => {
                let names = trees.iter().map(|tree| self.plain_name(tree)).collect::<Result<_>>()?;
                Ok(Define::DropSchema { names, if_exists, cascade })
            }
            ObjectType::Database => match trees {
                [name] => Ok(Define::DropDatabase { name: self.plain_name(name)?, if_exists }),
                _ => Err(self.no_such_clause("DROP DATABASE", "several names", Span::empty())),
            },
            ObjectType::View => self.drop_absent("DROP VIEW", &qualified()?, if_exists),
            ObjectType::MaterializedView => self.drop_absent("DROP MATERIALIZED VIEW", &qualified()?, if_exists),
            ObjectType::Sequence => self.drop_absent("DROP SEQUENCE", &qualified()?, if_exists),
            ObjectType::Stage | ObjectType::Stream | ObjectType::Warehouse => {
                Err(self.no_such_clause("DROP", &kind.to_string(), Span::empty()))
            }
            ObjectType::Collation | ObjectType::Role | ObjectType::Type | ObjectType::User => {
                let hint = "The objects that can be dropped are databases, schemas, tables, indexes and roles.";
                Err(Error::unsupported(format_args!("DROP {kind}")).with_hint(hint))
            }
        }
    }

    /// What has the name of a relation that is to be dropped. Fails for a system catalog, and without IF EXISTS for none.
    fn relation_to_drop(&self, kind: &str, name: &Name, if_exists: bool) -> Result<Option<Relation>> {
        fiber::charge(1_000);
        match self.relation(name) {
            None if system::relation(name.schema.as_deref(), &name.name).is_some() => {
                let message = format!("permission denied: \"{}\" is a system catalog", name.name);
                Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message))
            }
            None if !if_exists => Err(no_relation(kind, name)),
            found => Ok(found),
        }
    }

    /// A kind of relation of which none can be created.
    fn drop_absent(&self, tag: &'static str, names: &[Name], if_exists: bool) -> Result<Define> {
        let kind = tag.trim_start_matches("DROP ").to_lowercase();
        for name in names {
            if let Some(found) = self.relation_to_drop(&kind, name, if_exists)? {
                return Err(wrong_kind(name, &format!("a {kind}"), found));
            }
        }
        Ok(Define::DropAbsent { tag, kind, missing: names.iter().map(Name::shown).collect() })
    }

    fn drop_tables(&self, names: &[Name], if_exists: bool) -> Result<Define> {
        let (mut tables, mut missing) = (Vec::new(), Vec::new());
        for name in names {
            match self.relation_to_drop("table", name, if_exists)? {
                Some(Relation::Table(id)) => tables.push(id),
                Some(other) => return Err(wrong_kind(name, "a table", other)),
                None => missing.push(name.shown()),
            }
        }
        tables.sort_unstable();
        tables.dedup();
        Ok(Define::DropTable { tables, missing })
    }

    fn drop_indexes(&mut self, names: &[Name], on: Option<&ast::ObjectName>, if_exists: bool) -> Result<Define> {
        let on = match on.map(|tree| self.name(tree)).transpose()? {
            Some(name) if if_exists => Some(self.table_if_exists(&name)?),
            Some(name) => Some(Some(self.table(&name, Privileges::NONE)?)),
            None => None,
        };
        let is_elsewhere = |id| on.as_ref().is_some_and(|on| on.as_ref().is_none_or(|table| table.id != id));
        let (mut indexes, mut missing) = (Vec::new(), Vec::new());
        for name in names {
            match self.relation_to_drop("index", name, if_exists)? {
                Some(Relation::Index(table, index)) if !is_elsewhere(table) => {
                    indexes.push((table, self.index_to_drop(table, index, name)?));
                }
                Some(Relation::Index(_, _)) if !if_exists => {
                    let error = no_relation("index", name).with_detail("The index belongs to another table.");
                    return Err(error.with_hint("Name that table after ON, or leave out ON."));
                }
                Some(Relation::Index(_, _)) | None => missing.push(name.shown()),
                Some(other) => return Err(wrong_kind(name, "an index", other)),
            }
        }
        indexes.sort_unstable();
        indexes.dedup();
        Ok(Define::DropIndex { indexes, missing })
    }

    fn index_to_drop(&self, table: TableId, index: Option<IndexId>, name: &Name) -> Result<u32> {
        let stored = self.context.catalog.table(table);
        let found = stored.and_then(|stored| index.and_then(|index| stored.index(index).cloned()));
        match found {
            Some(found) if !found.constraint => Ok(found.oid),
            _ => {
                let owner = stored.map(|table| table.name.clone()).unwrap_or_default();
                let message = format!(
                    "cannot drop index {} because constraint {} on table {owner} requires it",
                    name.name, name.name
                );
                Err(Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
                    .with_hint(format!("You can drop constraint {} on table {owner} instead.", name.name)))
            }
        }
    }
}

fn no_relation(kind: &str, name: &Name) -> Error {
    let state = if kind == "index" { SqlState::UNDEFINED_OBJECT } else { SqlState::UNDEFINED_TABLE };
    Error::new(state, format!("{kind} \"{}\" does not exist", name.shown()))
}

fn wrong_kind(name: &Name, wanted: &str, found: Relation) -> Error {
    let hint = match found {
        Relation::Table(_) => "Use DROP TABLE to remove a table.",
        _ => "Use DROP INDEX to remove an index.",
    };
    Error::new(SqlState::WRONG_OBJECT_TYPE, format!("\"{}\" is not {wanted}", name.name)).with_hint(hint)
}
