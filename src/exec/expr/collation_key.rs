//! The calls that turn a text into its sort key under a locale: the binder makes them, and the optimizer matches them with indexes.

use super::{Expr, cast::is_relabel, registry::find_internal};
use crate::{
    base::{
        types::{DataType, TextRules, TypeKind},
        value::Value,
    },
    error::Result,
};

const NAME: &str = "collation_key";

/// The sort key of a string, or those of an array of strings.
pub fn collation_key(text: Expr, order: TextRules) -> Result<Expr> {
    let data_type = DataType { array: text.data_type().array, ..DataType::of(TypeKind::Bytea) };
    let order = Expr::Literal { value: Value::Int4(order.bits() as i32), data_type: DataType::of(TypeKind::Int4) };
    Ok(Expr::Call { function: find_internal(NAME)?, arguments: vec![text, order], data_type })
}

/// The string and the order, if an expression is such a sort key.
pub fn collated_operand(expr: &Expr) -> Option<(&Expr, TextRules)> {
    let Expr::Call { function, arguments, .. } = expr else { return None };
    let [text, Expr::Literal { value: Value::Int4(bits), .. }] = arguments.as_slice() else { return None };
    (function.entry()?.signature.name == NAME).then(|| (without_collations(text), TextRules::from_bits(*bits as u32)))
}

/// A string without the casts that only give it a collation.
pub fn without_collations(mut expr: &Expr) -> &Expr {
    while let Expr::Cast { operand, to, .. } = expr
        && to.kind.is_collatable()
        && is_relabel(operand.data_type(), *to)
    {
        expr = operand;
    }
    expr
}
