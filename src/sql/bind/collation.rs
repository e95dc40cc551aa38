//! Collations, and the types that can be compared at all.

use super::Binder;
use crate::{
    base::{
        sqlstate::SqlState,
        types::{Collation, DataType, TypeKind},
    },
    error::Result,
    sql::{expr::function::type_name, names},
};
use sqlparser::{
    ast::{self, Spanned},
    tokenizer::Span,
};

impl Binder<'_> {
    /// The collation that `COLLATE name` gives an expression, column or index key of a type.
    pub(in crate::sql) fn collation_named(&self, name: &ast::ObjectName, data_type: DataType) -> Result<Collation> {
        let span = name.span();
        if !data_type.kind.is_collatable() && data_type.kind != TypeKind::Unknown {
            let message = format!("collations are not supported by type {}", type_name(data_type));
            return Err(self.error(SqlState::DATATYPE_MISMATCH, message, span));
        }
        let parts: Vec<String> = name.0.iter().filter_map(|part| part.as_ident()).map(names::fold).collect();
        let name = parts.join(".");
        Collation::named(name.strip_prefix("pg_catalog.").unwrap_or(&name)).ok_or_else(|| {
            let message = format!("collation \"{name}\" for encoding \"UTF8\" does not exist");
            self.error(SqlState::UNDEFINED_OBJECT, message, span).with_hint("pg_collation lists the collations.")
        })
    }

    /// Checks `COLLATE name` on an index key, whose entries are in byte order whatever it says.
    pub(in crate::sql) fn check_collation(&self, name: &ast::ObjectName, data_type: DataType) -> Result<()> {
        self.collation_named(name, data_type).map(drop)
    }

    /// The type of a column that is declared with `COLLATE name`.
    pub(in crate::sql) fn with_collation(&self, data_type: DataType, name: &ast::ObjectName) -> Result<DataType> {
        let collation = self.collation_named(name, data_type)?;
        match data_type.with_collation(collation).filter(|_| collation != Collation::DEFAULT) {
            Some(collated) => Ok(collated),
            None if collation.locale().is_none() => Ok(data_type.without_collation()),
            None => Err(self.unsupported("a collation for strings with a length above 1048571", name.span())),
        }
    }

    /// For what DISTINCT, GROUP BY or a set operation compares.
    pub(super) fn require_equality(&self, data_type: DataType, span: Span) -> Result<()> {
        self.require_operator("equality", data_type, span)
    }

    /// For what ORDER BY compares.
    pub(super) fn require_ordering(&self, data_type: DataType, span: Span) -> Result<()> {
        self.require_operator("ordering", data_type, span)
    }

    fn require_operator(&self, which: &str, data_type: DataType, span: Span) -> Result<()> {
        if data_type.kind != TypeKind::Json {
            return Ok(());
        }
        let message = format!("could not identify an {which} operator for type {}", type_name(data_type));
        Err(self.error(SqlState::UNDEFINED_FUNCTION, message, span).with_hint("Cast the value to jsonb or text."))
    }
}
