//! Types of the columns that a plan node puts out.

use crate::{
    base::{
        fiber,
        types::{DataType, TypeKind},
    },
    sql::{
        expr::Expr,
        plan::{AggregateMode, JoinKind, Node},
    },
};

/// Types of a node's output columns.
pub fn output_types(node: &Node) -> Vec<DataType> {
    fiber::charge(100);
    fiber::recurse(|| types_of(node))
}

fn types_of(node: &Node) -> Vec<DataType> {
    match node {
        Node::Scan(scan) => {
            let columns = scan.columns.iter().map(|&position| match scan.table.columns.get(position) {
                Some(column) => column.data_type,
                None => DataType::of(TypeKind::Unknown),
            });
            columns.chain(scan.with_key.then_some(DataType::of(TypeKind::Bytea))).collect()
        }
        Node::Gather(gather) => gather.types.clone(),
        Node::Exchange(exchange) => exchange.types.clone(),
        Node::Receive(receive) => receive.types.clone(),
        Node::Port(_) => Vec::new(),
        Node::Past(scan) => scan.types.clone(),
        Node::Values { types, .. } | Node::Virtual { types, .. } | Node::Generate { types, .. } => types.clone(),
        Node::Filter { input, .. }
        | Node::Sort { input, .. }
        | Node::TopN { input, .. }
        | Node::Limit { input, .. }
        | Node::Distinct { input } => output_types(input),
        Node::Project { expressions, .. } => expressions.iter().map(Expr::data_type).collect(),
        Node::Aggregate { input, mode, groups, aggregates } => {
            let groups: Vec<DataType> = match mode {
                AggregateMode::Final => output_types(input).into_iter().take(groups.len()).collect(),
                _ => groups.iter().map(Expr::data_type).collect(),
            };
            let results = aggregates.iter().map(|aggregate| match mode {
                AggregateMode::Partial => aggregate.state_type(),
                _ => aggregate.data_type,
            });
            groups.into_iter().chain(results).collect()
        }
        Node::HashJoin { left, right, kind, .. }
        | Node::MergeJoin { left, right, kind, .. }
        | Node::LoopJoin { left, right, kind, .. } => match kind {
            JoinKind::Semi | JoinKind::Anti => output_types(left),
            _ => [output_types(left), output_types(right)].concat(),
        },
        Node::Incremental { input, incremental } => match &incremental.aggregation {
            Some((groups, calls)) => {
                groups.iter().map(Expr::data_type).chain(calls.iter().map(|it| it.data_type)).collect()
            }
            None => output_types(input),
        },
        Node::Sample { input, .. } => crate::sql::statistics::Sample::batch_types(output_types(input).len()),
        Node::Sequential { input, operation } => [output_types(input), operation.added_types()].concat(),
        Node::Nested { outer, inner, nesting } => {
            let (left, right) = nesting.sides(&**outer, &**inner);
            if nesting.has_right_columns() {
                [output_types(left), output_types(right)].concat()
            } else {
                output_types(left)
            }
        }
        Node::Append { inputs } | Node::MergeAppend { inputs, .. } => {
            inputs.first().map(output_types).unwrap_or_default()
        }
    }
}
