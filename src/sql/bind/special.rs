//! Expressions with a syntax of their own that mean calls: EXTRACT, SUBSTRING, TRIM and the like.

use super::{Binder, position::Start, scope::Scope};
use crate::{
    base::{
        types::{DataType, TypeKind},
        value::Value,
    },
    error::Result,
    sql::expr::Expr,
};
use sqlparser::{ast, tokenizer::Span};

impl Binder<'_> {
    /// The forms that [`Binder::expression`] leaves.
    pub(super) fn special(&mut self, tree: &ast::Expr, scope: Scope<'_>) -> Result<Expr> {
        use ast::Expr as E;
        let span = tree.start();
        match tree {
            E::Like { negated, any: false, expr, pattern, escape_char } => {
                let symbol = if *negated { "!~~" } else { "~~" };
                self.like(symbol, expr, pattern, escape_char.as_deref(), scope)
            }
            E::ILike { negated, any: false, expr, pattern, escape_char } => {
                let symbol = if *negated { "!~~*" } else { "~~*" };
                self.like(symbol, expr, pattern, escape_char.as_deref(), scope)
            }
            E::Like { negated: _, any: true, expr: _, pattern: _, escape_char: _ }
            | E::ILike { negated: _, any: true, expr: _, pattern: _, escape_char: _ } => {
                Err(self.unsupported("LIKE ANY", span).with_hint("Write one LIKE for each pattern, joined by OR."))
            }
            E::SimilarTo { negated, expr, pattern, escape_char } => {
                self.similar(*negated, expr, pattern, escape_char.as_deref(), scope)
            }
            E::Extract { field, syntax: ast::ExtractSyntax::From, expr } => {
                self.extract(&field.to_string(), expr, scope, span)
            }
            E::Ceil { expr, field: ast::CeilFloorKind::DateTimeField(ast::DateTimeField::NoDateTime) } => {
                self.call("ceil", &[expr], scope, span)
            }
            E::Floor { expr, field: ast::CeilFloorKind::DateTimeField(ast::DateTimeField::NoDateTime) } => {
                self.call("floor", &[expr], scope, span)
            }
            E::Position { expr, r#in } => self.call("position", &[r#in, expr], scope, span),
            E::Substring { expr, substring_from, substring_for, special: _, shorthand } => {
                let name = if *shorthand { "substr" } else { "substring" };
                self.substring(name, expr, (substring_from.as_deref(), substring_for.as_deref()), scope, span)
            }
            E::Trim { trim_where, trim_what, expr, trim_characters } => {
                let name = match trim_where {
                    None | Some(ast::TrimWhereField::Both) => "btrim",
                    Some(ast::TrimWhereField::Leading) => "ltrim",
                    Some(ast::TrimWhereField::Trailing) => "rtrim",
                };
                let what = trim_what.as_deref().into_iter().chain(trim_characters.iter().flatten());
                let arguments: Vec<&ast::Expr> = std::iter::once(&**expr).chain(what).collect();
                self.call(name, &arguments, scope, span)
            }
            E::Overlay { expr, overlay_what, overlay_from, overlay_for } => {
                let mut arguments: Vec<&ast::Expr> = vec![expr, overlay_what, overlay_from];
                arguments.extend(overlay_for.as_deref());
                self.call("overlay", &arguments, scope, span)
            }
            E::AtTimeZone { timestamp, time_zone } => self.call("timezone", &[time_zone, timestamp], scope, span),
            E::CompoundFieldAccess { root, access_chain } => self.access(root, access_chain, scope),
            E::Wildcard(_) => Err(self.stray_star(span)),
            E::GroupingSets(_) | E::Cube(_) | E::Rollup(_) => Err(self.unsupported("GROUPING SETS", span)),
            E::IsNormalized { expr, form, negated } => {
                let form = form.map_or_else(|| "NFC".to_owned(), |form| form.to_string());
                let form = E::Value(ast::Value::SingleQuotedString(form).with_empty_span());
                let test = self.call("is_normalized", &[expr, &form], scope, span)?;
                Ok(if *negated { Expr::Not(Box::new(test)) } else { test })
            }
            E::IsJson { expr, kind, unique_keys, negated } => {
                let kind = kind.as_ref().map(ToString::to_string).unwrap_or_default();
                let test = super::sql_json::is_json(self, expr, &kind, unique_keys.is_some(), scope)?;
                Ok(if *negated { Expr::Not(Box::new(test)) } else { test })
            }
            _ => Err(self.other_dialect("this expression", span)),
        }
    }

    fn extract(&mut self, field: &str, operand: &ast::Expr, scope: Scope<'_>, span: Span) -> Result<Expr> {
        let name = field.trim_matches(['\'', '"']).to_lowercase();
        let field = Expr::Literal { value: Value::Text(name.into()), data_type: DataType::of(TypeKind::Text) };
        let bound = self.expression(operand, scope)?;
        self.call_bound("extract", vec![(field, operand), (bound, operand)], span)
    }

    fn substring(
        &mut self,
        name: &str,
        operand: &ast::Expr,
        (from, count): (Option<&ast::Expr>, Option<&ast::Expr>),
        scope: Scope<'_>,
        span: Span,
    ) -> Result<Expr> {
        let bound = self.expression(operand, scope)?;
        let mut arguments = vec![(bound, operand)];
        match from {
            Some(from) => arguments.push((self.expression(from, scope)?, from)),
            None if count.is_none() => {}
            None => {
                let one = Expr::Literal { value: Value::Int4(1), data_type: DataType::of(TypeKind::Int4) };
                arguments.push((one, operand));
            }
        }
        if let Some(count) = count {
            arguments.push((self.expression(count, scope)?, count));
        }
        self.call_bound(name, arguments, span)
    }

    /// SIMILAR TO is a regular expression match with a converted pattern.
    fn similar(
        &mut self,
        negated: bool,
        operand: &ast::Expr,
        pattern: &ast::Expr,
        escape: Option<&ast::Expr>,
        scope: Scope<'_>,
    ) -> Result<Expr> {
        let mut arguments = vec![pattern];
        arguments.extend(escape);
        let converted = self.call("similar_to_escape", &arguments, scope, pattern.start())?;
        let bound = self.expression(operand, scope)?;
        let symbol = if negated { "!~" } else { "~" };
        self.operator(symbol, vec![(bound, operand), (converted, pattern)], operand)
    }
}
