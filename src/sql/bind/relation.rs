//! Names of tables, indexes and schemas → what the catalog has.

use super::Binder;
use crate::{
    base::{
        sqlstate::SqlState,
        types::{DataType, TypeKind},
    },
    catalog::{Privileges, Relation, Table},
    error::{Error, Result},
    sql::{
        builtin::relations,
        names,
        resolve::{Names, reg},
    },
};
use sqlparser::{
    ast::{self, Spanned},
    tokenizer::Span,
};
use std::sync::Arc;

/// A table's name as it was written.
#[derive(Clone, Debug)]
pub(super) struct Name {
    pub schema: Option<String>,
    pub name: String,
    pub span: Span,
}

impl Name {
    pub fn shown(&self) -> String {
        match &self.schema {
            Some(schema) => format!("{schema}.{}", self.name),
            None => self.name.clone(),
        }
    }
}

impl Binder<'_> {
    /// Takes a name apart: `[[database.]schema.]name`.
    pub(super) fn name(&self, tree: &ast::ObjectName) -> Result<Name> {
        let span = tree.span();
        let parts: Option<Vec<String>> = tree.0.iter().map(|part| part.as_ident().map(names::fold)).collect();
        let parts = parts.ok_or_else(|| self.other_dialect("a function call within a name", span))?;
        let (schema, name) = match parts.as_slice() {
            [name] => (None, name.clone()),
            [schema, name] => (Some(schema.clone()), name.clone()),
            [database, schema, name] => {
                let here = self.context.catalog.database(database).map(|database| database.id);
                if here != Some(self.context.database) {
                    let message = format!("cross-database references are not implemented: \"{}\"", parts.join("."));
                    return Err(self.error(SqlState::FEATURE_NOT_SUPPORTED, message, span));
                }
                (Some(schema.clone()), name.clone())
            }
            _ => {
                let message = format!("improper relation name (too many dotted names): {}", parts.join("."));
                return Err(self.error(SqlState::SYNTAX_ERROR, message, span));
            }
        };
        Ok(Name { schema, name, span })
    }

    /// The table of a name; 42P01 if there is none, 42809 if it is an index. The statement needs these privileges on it.
    pub(super) fn table(&mut self, name: &Name, privileges: Privileges) -> Result<Arc<Table>> {
        match self.relation(name) {
            Some(Relation::Table(id)) => match self.context.catalog.table(id) {
                Some(table) => {
                    let table = table.clone();
                    self.check_usable(id.0)?;
                    self.depend(&table);
                    self.need(&table, privileges);
                    Ok(table)
                }
                None => Err(self.no_table(name)),
            },
            Some(Relation::Index(..)) => {
                Err(self.error(SqlState::WRONG_OBJECT_TYPE, format!("\"{}\" is an index", name.name), name.span))
            }
            Some(_) => {
                Err(self.error(SqlState::WRONG_OBJECT_TYPE, format!("\"{}\" is not a table", name.name), name.span))
            }
            None => {
                let writes = !(privileges & (Privileges::INSERT | Privileges::UPDATE | Privileges::DELETE)).is_empty();
                let system = relations::relation(name.schema.as_deref(), &name.name);
                Err(system.map_or_else(|| self.no_table(name), |found| self.at(found.refusal(writes), name.span)))
            }
        }
    }

    /// The table of a name, `None` if there is none.
    pub(super) fn table_if_exists(&mut self, name: &Name) -> Result<Option<Arc<Table>>> {
        match self.relation(name) {
            None if relations::relation(name.schema.as_deref(), &name.name).is_none() => Ok(None),
            _ => self.table(name, Privileges::NONE).map(Some),
        }
    }

    /// Fails for a temporary table or view that has lost something it depends on.
    pub(super) fn check_usable(&self, oid: u32) -> Result<()> {
        if self.lookup.only_describes { Ok(()) } else { self.context.catalog.check_usable(oid) }
    }

    /// 42P01, with the nearest name.
    pub(super) fn no_table(&self, name: &Name) -> Error {
        let error = Error::new(SqlState::UNDEFINED_TABLE, format!("relation \"{}\" does not exist", name.shown()));
        let catalog = self.context.catalog;
        let searched = |table: &&Arc<Table>| {
            let schema = catalog.schema(table.schema).filter(|schema| schema.database == self.context.database);
            schema.is_some_and(|schema| match &name.schema {
                Some(wanted) => schema.name == *wanted,
                None => self.context.search_path.contains(&schema.name),
            })
        };
        let tables = catalog.tables().filter(searched).map(|table| (None, table.name.as_str()));
        let error = match super::scope::nearest(&name.name, tables) {
            Some((_, near)) => error.with_hint(format!("Perhaps you meant the table \"{near}\".")),
            None => error,
        };
        self.at(error, name.span)
    }

    /// The OID that a literal of a type such as regclass names. Stored SQL records it, and depends on the object.
    pub(super) fn object_named(&self, written: &str, kind: TypeKind, span: Span) -> Result<u32> {
        let (context, type_oid) = (self.context, DataType::of(kind).oid());
        if let Some(oid) = self.replayed_literal(written, type_oid).and_then(|meaning| meaning.parse().ok()) {
            return Ok(oid);
        }
        let names = Names { role: self.naming_role(), ..Names::of(context.catalog, context.scope()) };
        let oid = reg::reg_oid(names, context.actor.session_name, kind, written);
        let oid = oid.map_err(|error| self.at(error, span))?;
        self.record_literal(written, type_oid, oid.to_string());
        if context.catalog.schema_and_name(oid).is_some() || context.catalog.holder_of(oid).is_some() {
            self.uses_object(oid);
        }
        Ok(oid)
    }
}

/// The name that an identifier means, and its position.
pub(super) fn located(identifier: &ast::Ident) -> (String, Span) {
    let ast::Ident { value: _, quote_style: _, span } = identifier;
    (names::fold(identifier), *span)
}
