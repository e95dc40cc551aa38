//! Reads that depend only on the first rows of a scan. Checking them at a later time then need not read its whole range.
//!
//! Those checks see none of the transaction's own writes, which may have hidden some first rows from the query. So the coordinator
//! marks the reads that saw no such writes, with `OFFSET 0` in the fragment that it records. No fragment that runs has an offset,
//! and a node that does not know the mark compares all rows.

use super::{Bound, Node, Scan, expressions::is_volatile};
use crate::{
    base::{
        types::{DataType, TypeKind},
        value::Value,
    },
    sql::expr::{Context, Expr, constant},
};

/// The scan that a fragment is, perhaps with a projection, if it gives the same rows each time that it reads a snapshot.
pub fn repeatable_scan(fragment: &Node) -> Option<&Scan> {
    let (below, expressions) = match fragment {
        Node::Project { input, expressions } => (&**input, &expressions[..]),
        other => (other, &[][..]),
    };
    let Node::Scan(scan) = below else { return None };
    (!scan.table.is_multi() && !scan.filter.iter().chain(expressions).any(is_volatile)).then_some(scan)
}

/// A marked copy of a fragment that takes the first rows of a scan in the order of its keys; `None` for any other.
pub fn marked(fragment: &Node) -> Option<Node> {
    let Node::Limit { input, limit: limit @ Some(_), offset: None } = fragment else { return None };
    repeatable_scan(input).filter(|scan| !scan.bounds.iter().any(|bound| matches!(bound, Bound::Search(_))))?;
    let zero = Expr::Literal { value: Value::Int8(0), data_type: DataType::of(TypeKind::Int8) };
    Some(Node::Limit { input: input.clone(), limit: limit.clone(), offset: Some(zero) })
}

/// How many of the rows that pass the filter of its scan a recorded read depends on.
pub fn rows_used(recorded: &Node, context: &Context) -> usize {
    let Node::Limit { input, limit: Some(limit), offset: Some(Expr::Literal { value: Value::Int8(0), .. }) } = recorded
    else {
        return usize::MAX;
    };
    let count = repeatable_scan(input).and_then(|_| constant(limit, context).ok()?.as_integer());
    count.and_then(|count| usize::try_from(count).ok()).unwrap_or(usize::MAX)
}
