//! The name that PostgreSQL gives a column of output that has no alias.

use crate::{
    base::fiber,
    sql::{builtin::type_names, names},
};
use sqlparser::ast::{self, SetExpr};

/// What a column without a better name is called.
pub(super) const ANONYMOUS: &str = "?column?";

/// The name of an output column.
pub(in crate::sql) fn of(tree: &ast::Expr) -> String {
    find(tree).map_or_else(|| ANONYMOUS.to_owned(), |(name, _)| name)
}

/// A name and whether it is a strong one: a column's or function's, rather than a type's or CASE's.
fn find(tree: &ast::Expr) -> Option<(String, bool)> {
    fiber::recurse(|| of_node(tree))
}

fn of_node(tree: &ast::Expr) -> Option<(String, bool)> {
    use ast::Expr as E;
    let strong = |name: &str| Some((name.to_owned(), true));
    let weak = |name: &str| Some((name.to_owned(), false));
    match tree {
        E::Nested(inner) => find(inner),
        E::Identifier(name) => Some((names::fold(name), true)),
        E::CompoundIdentifier(parts) => parts.last().map(|name| (names::fold(name), true)),
        E::QualifiedWildcard(table, _) => Some((names::fold(table.0.last()?.as_ident()?), true)),
        E::CompoundFieldAccess { root, access_chain } => {
            let field = access_chain.iter().rev().find_map(|access| match access {
                ast::AccessExpr::Dot(name) => find(name),
                ast::AccessExpr::Subscript(_) => None,
            });
            field.or_else(|| find(root))
        }
        E::Collate { expr, collation: _ } => find(expr),
        E::Function(call) => {
            let name = call.name.0.last()?.as_ident()?;
            Some((names::fold(name), true))
        }
        E::Cast { kind: _, expr, data_type, format: _ } => match find(expr) {
            Some((name, true)) => Some((name, true)),
            _ => Some((type_name(data_type), false)),
        },
        E::TypedString(ast::TypedString { data_type, value: _, uses_odbc_syntax: _ }) => {
            Some((type_name(data_type), false))
        }
        E::Interval(_) => weak("interval"),
        E::Value(ast::ValueWithSpan { value: ast::Value::Boolean(_), span: _ }) => weak("bool"),
        E::Value(ast::ValueWithSpan { value: ast::Value::NationalStringLiteral(_), span: _ }) => weak("bpchar"),
        E::BinaryOp { left: _, op: ast::BinaryOperator::Overlaps, right: _ } => strong("overlaps"),
        E::Case { case_token: _, end_token: _, operand: _, conditions: _, else_result } => {
            match else_result.as_deref().and_then(find) {
                Some((name, true)) => Some((name, true)),
                _ => weak("case"),
            }
        }
        E::Array(_) => strong("array"),
        E::Tuple(_) => strong("row"),
        E::Exists { subquery: _, negated: false } => strong("exists"),
        E::Subquery(query) => of_query(query),
        E::Extract { field: _, syntax: _, expr: _ } => strong("extract"),
        E::Position { expr: _, r#in: _ } => strong("position"),
        E::Substring { expr: _, substring_from: _, substring_for: _, special: _, shorthand } => {
            strong(if *shorthand { "substr" } else { "substring" })
        }
        E::Overlay { expr: _, overlay_what: _, overlay_from: _, overlay_for: _ } => strong("overlay"),
        E::Ceil { expr: _, field: _ } => strong("ceil"),
        E::Floor { expr: _, field: _ } => strong("floor"),
        E::AtTimeZone { timestamp: _, time_zone: _ } => strong("timezone"),
        E::Trim { trim_where, trim_what: _, expr: _, trim_characters: _ } => strong(match trim_where {
            None | Some(ast::TrimWhereField::Both) => "btrim",
            Some(ast::TrimWhereField::Leading) => "ltrim",
            Some(ast::TrimWhereField::Trailing) => "rtrim",
        }),
        _ => None,
    }
}

fn of_query(query: &ast::Query) -> Option<(String, bool)> {
    let select = match &*query.body {
        SetExpr::Select(select) => select,
        SetExpr::Query(inner) => return fiber::recurse(|| of_query(inner)),
        SetExpr::Values(_) => return Some(("column1".to_owned(), true)),
        _ => return None,
    };
    match select.projection.first()? {
        ast::SelectItem::UnnamedExpr(tree) => find(tree),
        ast::SelectItem::ExprWithAlias { expr: _, alias } => Some((names::fold(alias), true)),
        _ => None,
    }
}

fn type_name(tree: &ast::DataType) -> String {
    match type_names::data_type(tree) {
        Ok(data_type) => data_type.element().catalog_name(),
        Err(_) => match tree {
            ast::DataType::Custom(name, _) => {
                name.0.last().and_then(|part| part.as_ident()).map_or(ANONYMOUS.into(), names::fold)
            }
            ast::DataType::Array(ast::ArrayElemTypeDef::SquareBracket(element, _)) => type_name(element),
            _ => ANONYMOUS.to_owned(),
        },
    }
}
