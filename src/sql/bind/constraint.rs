//! Column definitions and constraints, for CREATE TABLE and ALTER TABLE.

use super::{Binder, modes, relation::Name};
use crate::{
    base::{
        ids::SchemaId,
        sqlstate::SqlState,
        types::{DataType, DeclaredType, TypeKind},
    },
    catalog::{IndexMethod, Privileges},
    error::{Error, Result},
    sql::{
        define::{AlterTable, ColumnDefinition, ForeignKeyDefinition, Generation, KeyDefinition},
        names,
        parse::table::{ColumnTree, Constraint},
    },
};
use sqlparser::{ast, tokenizer::Span};

impl Binder<'_> {
    /// A column without its constraints, and the position of its name.
    pub(super) fn column_definition(&mut self, tree: &ColumnTree) -> Result<(ColumnDefinition, Span)> {
        let (name, span) = located(&tree.name);
        let (crdt, serial) = (modes::crdt_type(&tree.data_type), self.serial_type(&tree.data_type, span)?);
        let declared = match crdt.map(|kind| kind.data_type()).or(serial) {
            Some(data_type) => self.with_column_collation(data_type.into(), tree.collation.as_ref())?,
            None => self.column_type(&tree.data_type, tree.collation.as_ref(), span)?,
        };
        check_storable(&name, declared.data_type).map_err(|error| self.at(error, span))?;
        self.check_column_name(&name, span)?;
        let conflict = match (&tree.default, &tree.generation, tree.not_null) {
            (Some(_), _, _) => Some("multiple default values specified"),
            (_, Some(Generation::Identity { .. }), _) => Some("both default and identity specified"),
            (_, Some(_), _) => Some("both default and generation expression specified"),
            (_, _, Some(false)) => Some("conflicting NULL/NOT NULL declarations"),
            _ => None,
        };
        if let Some(conflict) = conflict.filter(|_| serial.is_some()) {
            return Err(self.error(SqlState::SYNTAX_ERROR, format!("{conflict} for column \"{name}\""), span));
        }
        let hint = "A CRDT column gets its values from INSERT and UPDATE.";
        self.reject_feature(crdt.is_some() && tree.generation.is_some(), "a generated CRDT column", hint, span)?;
        let column = ColumnDefinition {
            domain: declared.domain,
            not_null: tree.not_null == Some(true) || crdt.is_some() || serial.is_some(),
            default: tree.default.clone().or(crdt.map(|kind| modes::empty_default(kind).to_owned())),
            generation: serial.map(|_| Generation::Serial).or(tree.generation.clone()),
            crdt,
            ..ColumnDefinition::new(name, declared.data_type)
        };
        Ok((column, span))
    }

    /// The type that follows the name of a column at `span`.
    pub(super) fn column_type(
        &self,
        tree: &ast::DataType,
        collation: Option<&ast::ObjectName>,
        span: Span,
    ) -> Result<DeclaredType> {
        let behind = if span.start.line == 0 { span } else { self.behind(span) };
        let declared = self.declared_type(tree).map_err(|error| self.at(error, behind))?;
        crate::sql::types::require_usage(self.context.catalog, self.context.actor.role, declared)?;
        self.with_column_collation(declared, collation)
    }

    fn with_column_collation(
        &self,
        declared: DeclaredType,
        collation: Option<&ast::ObjectName>,
    ) -> Result<DeclaredType> {
        let Some(collation) = collation else { return Ok(declared) };
        Ok(DeclaredType { data_type: self.with_collation(declared.data_type, collation)?, ..declared })
    }

    /// The integer type that `serial` or one of its relatives stands for.
    fn serial_type(&self, tree: &ast::DataType, span: Span) -> Result<Option<DataType>> {
        if let ast::DataType::Array(ast::ArrayElemTypeDef::SquareBracket(element, _)) = tree
            && serial_kind(element).is_some()
        {
            return Err(self.unsupported("an array of serial", span).with_hint("Use an array of integers."));
        }
        Ok(serial_kind(tree).map(DataType::of))
    }

    pub(super) fn check_column_name(&self, name: &str, span: Span) -> Result<()> {
        if !matches!(name, "ctid" | "xmin" | "xmax" | "cmin" | "cmax" | "tableoid") {
            return Ok(());
        }
        let message = format!("column name \"{name}\" conflicts with a system column name");
        Err(self.error(SqlState::DUPLICATE_COLUMN, message, span))
    }

    /// The action that adds a constraint. `new` is the schema and name of a table that is being created.
    pub(super) fn constraint(&mut self, tree: &Constraint, new: Option<(SchemaId, &str)>) -> Result<AlterTable> {
        Ok(match tree {
            Constraint::Plain(action) => action.clone(),
            Constraint::Key(key, options) => {
                let parameters = self.index_parameters(options, IndexMethod::Btree, Span::empty())?;
                AlterTable::AddKey(KeyDefinition { parameters, ..key.clone() })
            }
            Constraint::ForeignKey(key, parent) => {
                let name = self.name(parent)?;
                let parent = match new.is_some_and(|new| self.names_new_table(&name, new)) {
                    true => None,
                    false => Some(self.plain_table(parent, Privileges::REFERENCES)?.id),
                };
                AlterTable::AddForeignKey(ForeignKeyDefinition { parent, ..key.clone() })
            }
        })
    }

    /// Whether a name will mean the table that is being created, once that exists.
    fn names_new_table(&self, name: &Name, (schema, table): (SchemaId, &str)) -> bool {
        let (catalog, database) = (self.context.catalog, self.context.database);
        let find = |schema: &String| catalog.resolve_schema(database, schema).map(|schema| schema.id);
        let is_temporary = catalog.is_temporary(schema) || catalog.schema(schema).is_none();
        name.name == table
            && match &name.schema {
                Some(written) => find(written) == Some(schema) || is_temporary && written == "pg_temp",
                None => {
                    let mut path = self.context.search_path.iter().filter_map(find);
                    is_temporary
                        || path.find(|it| *it == schema || catalog.relation(*it, table).is_some()) == Some(schema)
                }
            }
    }
}

fn serial_kind(tree: &ast::DataType) -> Option<TypeKind> {
    let ast::DataType::Custom(name, modifiers) = tree else { return None };
    let ([ast::ObjectNamePart::Identifier(name)], []) = (&name.0[..], &modifiers[..]) else { return None };
    match names::fold(name).as_str() {
        "smallserial" | "serial2" => Some(TypeKind::Int2),
        "serial" | "serial4" => Some(TypeKind::Int4),
        "bigserial" | "serial8" => Some(TypeKind::Int8),
        _ => None,
    }
}

/// Fails with 42P16 for a type that no column can have.
pub(super) fn check_storable(name: &str, data_type: DataType) -> Result<()> {
    if !data_type.kind.is_pseudo() {
        return Ok(());
    }
    let message = format!("column \"{name}\" has pseudo-type {}", data_type.name());
    Err(Error::new(SqlState::INVALID_TABLE_DEFINITION, message))
}

/// The name that an identifier means, and its position.
pub(super) fn located(identifier: &ast::Ident) -> (String, Span) {
    let ast::Ident { value: _, quote_style: _, span } = identifier;
    (names::fold(identifier), *span)
}
