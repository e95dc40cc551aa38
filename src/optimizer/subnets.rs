//! Index bounds for an address column that must lie within a constant network, as in `address << '10.1.0.0/16'`.

use crate::{
    base::{text::network::Network, types::TypeKind, value::Value},
    sql::expr::{Expr, cast::is_relabel, function::Function},
};

/// The column of such a call, and the least and the greatest value that may pass it.
pub fn of_call(function: Function, arguments: &[Expr]) -> Option<(usize, [Value; 2])> {
    let (operand, network) = match (function.entry()?.signature.name, arguments) {
        ("<<" | "<<=", [operand, network]) | (">>" | ">>=", [network, operand]) => (operand, network),
        _ => return None,
    };
    let operand = match operand {
        Expr::Cast { operand, to, .. } if is_relabel(operand.data_type(), *to) => &**operand,
        plain => plain,
    };
    let (Expr::Column { position, data_type }, Expr::Literal { value, .. }) = (operand, network) else { return None };
    if !matches!(data_type.kind, TypeKind::Inet | TypeKind::Cidr) || data_type.array {
        return None;
    }
    let first = Network::of(value)?.network();
    let last = Network { address: first.address | first.host_mask(), bits: first.width(), ..first };
    Some((*position, [first.value(), last.value()]))
}
