//! Operator classes of index keys. They choose the items of a GIN index. Other entries are always in the order of the key's type.

use crate::{
    base::{
        sqlstate::SqlState,
        types::{DataType, TypeKind},
    },
    catalog::IndexMethod,
    error::{Error, Result},
    sql::bind::{BindContext, Binder},
};
use sqlparser::ast;

/// json has neither equality nor an order.
pub fn check_indexable(data_type: DataType) -> Result<()> {
    if data_type.kind != TypeKind::Json || data_type.array {
        return Ok(());
    }
    Err(no_default_class(data_type, IndexMethod::Btree).with_hint("Use jsonb or text for the column."))
}

fn no_default_class(data_type: DataType, method: IndexMethod) -> Error {
    let (name, method) = (data_type.bare().name(), method.name());
    let message = format!("data type {name} has no default operator class for access method \"{method}\"");
    Error::new(SqlState::UNDEFINED_OBJECT, message)
}

/// The name of a key's class, unless it is the default one.
pub(super) fn operator_class(
    binder: &Binder<'_>,
    tree: Option<&ast::ObjectName>,
    method: IndexMethod,
    data_type: DataType,
) -> Result<Option<String>> {
    let Some(tree) = tree else { return check_default_class(binder.context, method, data_type).map(|()| None) };
    let class = binder.name(tree)?;
    let family = |kind: TypeKind| match kind {
        TypeKind::Varchar => TypeKind::Text,
        TypeKind::Cidr => TypeKind::Inet,
        kind if kind.is_oid() => TypeKind::Oid,
        kind => kind,
    };
    let accepts = |kind: TypeKind| !data_type.array && family(kind) == family(data_type.kind);
    let own = |stem: &str| DataType::from_name(stem).filter(|it| it.kind.name() == stem).map(|it| accepts(it.kind));
    let is_built_in = class.schema.as_ref().is_none_or(|schema| schema == "pg_catalog");
    let (fits, is_default) = match (method, class.name.strip_suffix("_ops").unwrap_or_default()) {
        (IndexMethod::Gin, "gin_trgm") | (IndexMethod::Gist, "gist_trgm") => (Some(accepts(TypeKind::Text)), false),
        (_, "" | "json") => (None, false),
        _ if !is_built_in => (None, false),
        (IndexMethod::Gin, "jsonb_path") => (Some(accepts(TypeKind::Jsonb)), false),
        (IndexMethod::Gist, "inet") => (Some(accepts(TypeKind::Inet)), false),
        (IndexMethod::Btree | IndexMethod::Gin, "array") => (Some(data_type.array), true),
        (IndexMethod::Btree, "text_pattern" | "varchar_pattern" | "varchar") => (Some(accepts(TypeKind::Text)), false),
        (IndexMethod::Btree, "bpchar_pattern") => (Some(accepts(TypeKind::Bpchar)), false),
        (IndexMethod::Btree, "enum") => (Some(data_type.kind.is_enum() && !data_type.array), true),
        (IndexMethod::Btree, "record") => (Some(data_type.kind.is_row() && !data_type.array), true),
        (IndexMethod::Brin, stem) => match stem.split_once('_') {
            Some((name, kind @ ("minmax" | "minmax_multi" | "bloom"))) => (own(name), kind == "minmax"),
            _ => (None, false),
        },
        (_, stem) => (own(stem), true),
    };
    let (state, problem) = match fits {
        Some(true) => return Ok((!is_default).then_some(class.name)),
        Some(false) => (SqlState::DATATYPE_MISMATCH, format!("does not accept data type {}", data_type.name())),
        None => (SqlState::UNDEFINED_OBJECT, format!("does not exist for access method \"{}\"", method.name())),
    };
    let error = binder.error(state, format!("operator class \"{}\" {problem}", class.shown()), class.span);
    Err(error.with_hint("Leave out the operator class."))
}

fn check_default_class(context: &BindContext<'_>, method: IndexMethod, data_type: DataType) -> Result<()> {
    use TypeKind as K;
    let has = |extension: &str| context.catalog.has_extension(context.database, extension);
    let is_scalar = !data_type.array && !matches!(data_type.kind, K::Json | K::Jsonb);
    let has_default = match method {
        IndexMethod::Btree => return check_indexable(data_type),
        IndexMethod::Gin | IndexMethod::Gist if data_type.kind == K::Tsvector && is_scalar => true,
        IndexMethod::Gist if data_type.kind == K::Tsquery && is_scalar => true,
        IndexMethod::Brin => is_scalar,
        IndexMethod::Gin | IndexMethod::Inverted => {
            data_type.array || data_type.kind == K::Jsonb || is_scalar && has("btree_gin")
        }
        IndexMethod::Gist => is_scalar && has("btree_gist"),
        IndexMethod::Spgist => is_scalar && matches!(data_type.kind, K::Text | K::Varchar | K::Inet | K::Cidr),
    };
    if has_default {
        return Ok(());
    }
    Err(no_default_class(data_type, method).with_hint("Name an operator class, or use a btree index."))
}
