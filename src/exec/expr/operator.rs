//! Operators: which one a symbol means, and the common type of a comparison.
//!
//! Comparison operators are not functions: they become [`Expr::Compare`](super::Expr::Compare) over two sides of one
//! type, which [`comparison`] decides. All others are in the [`registry`], unary ones with one argument.

use super::{
    Comparison,
    function::{Function, type_name},
    registry::{self, Kind},
    resolve::{Failure, Resolved, Signature, select},
};
use crate::{
    base::{
        sqlstate::SqlState,
        types::{DataType, TypeKind},
    },
    error::{Error, Result},
};

pub use super::comparable::comparison;

/// Overloads of an operator.
pub fn candidates(name: &str) -> impl Iterator<Item = Signature<Function>> {
    registry::candidates(name, Kind::Operator)
}

/// The overload that an operator means; one argument for a prefix operator. Not for comparisons: see [`comparison`].
pub fn resolve(name: &str, arguments: &[DataType]) -> Result<Resolved<Function>> {
    // The operators of `citext` get their case rules with the pattern, so one signature serves all databases.
    if let [left @ DataType { kind: TypeKind::UnicodeCitext, .. }, right] = *arguments
        && matches!(name, "~~" | "!~~" | "~" | "!~")
    {
        return resolve(name, &[DataType { kind: TypeKind::Citext, ..left }, right]);
    }
    select(candidates(name), arguments, true).map_err(|failure| unresolved(name, arguments, failure))
}

/// The operator of a comparison's symbol.
pub fn comparison_of(symbol: &str) -> Option<Comparison> {
    Some(match symbol {
        "=" => Comparison::Equal,
        "<>" | "!=" => Comparison::NotEqual,
        "<" => Comparison::Less,
        "<=" => Comparison::LessOrEqual,
        ">" => Comparison::Greater,
        ">=" => Comparison::GreaterOrEqual,
        _ => return None,
    })
}

/// The error for an operator that cannot be resolved.
pub(super) fn unresolved(name: &str, arguments: &[DataType], failure: Failure) -> Error {
    let call = match arguments {
        [operand] => format!("{name} {}", type_name(*operand)),
        [left, right] => format!("{} {name} {}", type_name(*left), type_name(*right)),
        _ => name.to_owned(),
    };
    match failure {
        Failure::None => Error::new(SqlState::UNDEFINED_FUNCTION, format!("operator does not exist: {call}"))
            .with_hint(
                "No operator matches the given name and argument types. You might need to add explicit type casts.",
            ),
        Failure::Ambiguous => Error::new(SqlState::AMBIGUOUS_FUNCTION, format!("operator is not unique: {call}"))
            .with_hint("Could not choose a best candidate operator. You might need to add explicit type casts."),
    }
}
