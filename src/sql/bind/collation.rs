//! Collations, and the types that can be compared at all.
//!
//! Operators and indexes order text by its bytes. Where a locale applies, the binder has them order its sort keys instead. A column's
//! collation is part of its type, and `COLLATE` is an explicit cast to such a type.

use super::{
    anonymous_rows::comparable,
    rows::{integer_literal, internal_call},
};
use crate::{
    base::{
        fiber,
        sqlstate::SqlState,
        types::{Collation, DataType, TypeKind},
    },
    catalog::Catalog,
    error::{Error, Result},
    sql::{
        expr::{Comparison, Expr, comparable::is_incomparable, function::type_name},
        names,
        parse::SourceText,
        plan::SortKey,
        resolve::types,
    },
};
use sqlparser::{
    ast::{self, Spanned},
    tokenizer::Span,
};

/// The collation that `COLLATE name` gives an expression, column or index key of a type.
pub(super) fn collation_named(source: &SourceText, name: &ast::ObjectName, data_type: DataType) -> Result<Collation> {
    let parts: Vec<String> = name.0.iter().filter_map(|part| part.as_ident()).map(names::fold).collect();
    types::collation(&parts.join("."), data_type).map_err(|error| source.at(error, name.span()))
}

/// The type of a column that is declared with `COLLATE name`.
pub(super) fn column_type_with_collation(
    source: &SourceText,
    data_type: DataType,
    name: &ast::ObjectName,
) -> Result<DataType> {
    types::collated(data_type, collation_named(source, name, data_type)?).map_err(|error| source.at(error, name.span()))
}

/// `operand COLLATE name`
pub(super) fn collated(operand: Expr, collation: Collation) -> Expr {
    let operand = without_collate(operand);
    let to = with_collation(operand.data_type(), collation);
    Expr::Cast { operand: Box::new(operand), to, explicit: true }
}

/// What to sort by, for a `key` that has the value of `source`.
pub(super) fn sort_key(catalog: &Catalog, key: Expr, source: &Expr) -> Result<Expr> {
    match derive(source)?.decided()?.filter(|collation| collation.locale().is_some()) {
        Some(collation) => collation_key(key, collation),
        None => comparable(key, true, catalog),
    }
}

/// Makes keys sort by the collations of their expressions.
pub(super) fn collate_keys(catalog: &Catalog, keys: &mut [SortKey]) -> Result<()> {
    for key in keys {
        key.expression = sort_key(catalog, key.expression.clone(), &key.expression)?;
    }
    Ok(())
}

/// The type of a result, with the collation that its operands give it.
pub(super) fn derived_type<'e>(result: DataType, operands: impl IntoIterator<Item = &'e Expr>) -> Result<DataType> {
    if !result.kind.is_collatable() {
        return Ok(result);
    }
    Ok(match derive_from(operands)? {
        Derivation::Implicit(collation) | Derivation::Explicit(collation) => with_collation(result, collation),
        Derivation::Default | Derivation::Conflict => result,
    })
}

/// The expression with its collation in its type, where a function or an enclosing query finds it.
pub(super) fn with_derived_collation(mut expr: Expr) -> Result<Expr> {
    let own = expr.data_type();
    let to = derived_type(own, [&expr])?;
    match &mut expr {
        _ if to == own => {}
        Expr::Call { data_type, .. } => *data_type = to,
        _ => return Ok(Expr::Cast { operand: Box::new(expr), to, explicit: false }),
    }
    Ok(expr)
}

/// The sides of a comparison, or their sort keys if a locale orders them.
pub(super) fn collated_sides(
    source: &SourceText,
    comparison: Comparison,
    sides: [Expr; 2],
    span: Span,
) -> Result<[Expr; 2]> {
    let derivation = derive_from(&sides).map_err(|error| source.at(error, span))?;
    let [left, right] = sides.map(without_collate);
    let is_ordering = !matches!(super::compare::symbol(comparison), "=" | "<>");
    let collation = if is_ordering { derivation.decided()? } else { None };
    match collation.filter(|collation| collation.locale().is_some()) {
        Some(collation) => Ok([collation_key(left, collation)?, collation_key(right, collation)?]),
        None => Ok([left, right]),
    }
}

/// For what DISTINCT, GROUP BY or a set operation compares.
pub(super) fn require_equality(source: &SourceText, data_type: DataType, span: Span) -> Result<()> {
    require_operator(source, "equality", data_type, span)
}

/// For what ORDER BY compares.
pub(super) fn require_ordering(source: &SourceText, data_type: DataType, span: Span) -> Result<()> {
    require_operator(source, "ordering", data_type, span)
}

fn require_operator(source: &SourceText, which: &str, data_type: DataType, span: Span) -> Result<()> {
    if !is_incomparable(data_type) {
        return Ok(());
    }
    let message = format!("could not identify an {which} operator for type {}", type_name(data_type));
    Err(source.error(SqlState::UNDEFINED_FUNCTION, message, span).with_hint("Cast the value to jsonb or text."))
}

/// Where the collation of an expression comes from.
#[derive(Clone, Copy)]
enum Derivation {
    Default,
    Implicit(Collation),
    Explicit(Collation),
    /// Columns of different collations meet in it, which matters only if it is ordered.
    Conflict,
}

impl Derivation {
    fn decided(self) -> Result<Option<Collation>> {
        match self {
            Derivation::Default => Ok(None),
            Derivation::Implicit(collation) | Derivation::Explicit(collation) => Ok(Some(collation)),
            Derivation::Conflict => {
                let message = "could not determine which collation to use for string comparison";
                Err(Error::new(SqlState::INDETERMINATE_COLLATION, message)
                    .with_hint("Use the COLLATE clause to set the collation explicitly."))
            }
        }
    }

    fn merge(self, other: Derivation) -> Result<Derivation> {
        Ok(match (self, other) {
            (Derivation::Explicit(a), Derivation::Explicit(b)) if a != b => {
                let message =
                    format!("collation mismatch between explicit collations \"{}\" and \"{}\"", a.name(), b.name());
                return Err(Error::new(SqlState::COLLATION_MISMATCH, message));
            }
            (explicit @ Derivation::Explicit(_), _) | (_, explicit @ Derivation::Explicit(_)) => explicit,
            (Derivation::Default, any) | (any, Derivation::Default) => any,
            (Derivation::Implicit(a), Derivation::Implicit(b)) if a == b => self,
            _ => Derivation::Conflict,
        })
    }
}

fn derive(expr: &Expr) -> Result<Derivation> {
    fiber::charge(20);
    // The type of a row constructor is costly to find.
    let Some(data_type) = Some(expr).filter(|expr| !matches!(expr, Expr::Row(_))).map(Expr::data_type) else {
        return Ok(Derivation::Default);
    };
    let own = data_type.collation();
    match (expr, own) {
        _ if !data_type.kind.is_collatable() => Ok(Derivation::Default),
        (Expr::Cast { explicit: true, .. }, Some(collation)) => Ok(Derivation::Explicit(collation)),
        _ => Ok(match (fiber::recurse(|| derive_from(expr.children()))?, own) {
            (explicit @ Derivation::Explicit(_), _) => explicit,
            (_, Some(collation)) if collation != Collation::DEFAULT => Derivation::Implicit(collation),
            (derived, _) => derived,
        }),
    }
}

fn derive_from<'e>(operands: impl IntoIterator<Item = &'e Expr>) -> Result<Derivation> {
    operands.into_iter().try_fold(Derivation::Default, |so_far, operand| so_far.merge(derive(operand)?))
}

/// The type of a column that stands for an expression, whose operands then no longer give it their collation.
pub(super) fn collated_type(expr: &Expr) -> DataType {
    match derive(expr) {
        Ok(Derivation::Implicit(collation) | Derivation::Explicit(collation)) => {
            with_collation(expr.data_type(), collation)
        }
        _ => expr.data_type(),
    }
}

/// The type without its length or precision, but with its collation.
pub(super) fn without_length(data_type: DataType) -> DataType {
    data_type.collation().map_or(data_type.bare(), |collation| with_collation(data_type.bare(), collation))
}

/// A value needs no declared length, so one that leaves no room for the collation is dropped.
fn with_collation(data_type: DataType, collation: Collation) -> DataType {
    data_type.with_collation(collation).or_else(|| data_type.bare().with_collation(collation)).unwrap_or(data_type)
}

/// The operand of `COLLATE`, in which the optimizer may recognise an indexed column.
fn without_collate(expr: Expr) -> Expr {
    match expr {
        Expr::Cast { operand, to, explicit: true }
            if to.collation().is_some() && to.without_collation() == operand.data_type().without_collation() =>
        {
            *operand
        }
        other => other,
    }
}

fn collation_key(text: Expr, collation: Collation) -> Result<Expr> {
    let data_type = DataType { array: text.data_type().array, ..DataType::of(TypeKind::Bytea) };
    internal_call("collation_key", vec![text, integer_literal(collation.number().into())], data_type)
}
