//! Collations, and the types that can be compared at all. Text is always compared byte by byte.

use super::Binder;
use crate::{
    base::{
        sqlstate::SqlState,
        types::{DataType, TypeKind},
    },
    error::Result,
    sql::{expr::function::type_name, names},
};
use sqlparser::{
    ast::{self, Spanned},
    tokenizer::Span,
};

impl Binder<'_> {
    /// Checks `COLLATE name` on an expression, column or index key of a type.
    pub(super) fn check_collation(&self, name: &ast::ObjectName, data_type: DataType) -> Result<()> {
        use TypeKind as K;
        let span = name.span();
        if !matches!(data_type.kind, K::Text | K::Varchar | K::Bpchar | K::Name | K::Unknown) {
            let message = format!("collations are not supported by type {}", type_name(data_type));
            return Err(self.error(SqlState::DATATYPE_MISMATCH, message, span));
        }
        let parts: Vec<String> = name.0.iter().filter_map(|part| part.as_ident()).map(names::fold).collect();
        let hint = "The collations are \"C\", \"POSIX\" and \"default\", which all compare bytes.";
        let name = parts.join(".");
        match name.strip_prefix("pg_catalog.").unwrap_or(&name) {
            "C" | "POSIX" | "default" | "ucs_basic" => Ok(()),
            locale if is_locale(locale) => {
                Err(self.unsupported(&format!("collation \"{name}\""), span).with_hint(hint))
            }
            _ => {
                let message = format!("collation \"{name}\" for encoding \"UTF8\" does not exist");
                Err(self.error(SqlState::UNDEFINED_OBJECT, message, span).with_hint(hint))
            }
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

/// Whether a name looks like those that PostgreSQL takes from ICU and the C library: `de-x-icu`, `en_US.utf8`, `C.utf8`.
fn is_locale(name: &str) -> bool {
    let locale = name.split(['.', '@']).next().unwrap_or(name);
    let is_regional = locale.split_once('_').is_some_and(|(language, region)| {
        (2..=3).contains(&language.len())
            && language.bytes().all(|byte| byte.is_ascii_lowercase())
            && region.len() == 2
            && region.bytes().all(|byte| byte.is_ascii_uppercase())
    });
    is_regional || locale == "C" || name.ends_with("-x-icu")
}
