//! How many tablets the fragments of a plan would run on, by the current partition maps.

use crate::{
    base::{fiber, ids::RoleId},
    catalog::Catalog,
    sql::{
        expr::{Context, Expr},
        plan::{Bound, Gather, Node, Scan, Targets, expressions},
        routing,
    },
};
use std::sync::Arc;

/// What routes a statement.
#[derive(Clone, Copy, Debug)]
pub struct Routes<'a> {
    pub catalog: &'a Catalog,
    /// It has the parameters, but no results of subqueries.
    pub context: &'a Context,
    pub role: RoleId,
}

impl Routes<'_> {
    /// Such as `2 of 16`, where 16 tablets have parts of the table or index. `None` for a fragment that reads no table.
    pub(super) fn asked(&self, input: &Arc<Node>, targets: &Targets) -> Option<String> {
        let values: Vec<&Expr> = match targets {
            Targets::Workers => return None,
            Targets::All | Targets::PartitionOf(_) => Vec::new(),
            Targets::Matching(pruning) | Targets::InOrder { pruning, .. } => {
                pruning.bounds.iter().flat_map(Bound::values).collect()
            }
        };
        let scan = first_scan(input)?;
        let keyspace = self.catalog.keyspace(scan.table.keyspace_of(scan.index))?;
        let all = keyspace.tablets().len();
        let (count, is_exact) = match targets {
            Targets::PartitionOf(_) => (1, true),
            // The bounds are data of the table.
            _ if !values.is_empty()
                && keyspace.partitioner().is_ordered()
                && !self.catalog.reveals_rows(self.role, &scan.table) =>
            {
                (all, false)
            }
            _ if !values.into_iter().all(|value| self.knows(value)) => (all, false),
            _ => {
                let gather = Gather::new(input.clone(), targets.clone(), Vec::new());
                // A read in order stops when it has enough rows.
                (
                    routing::targets(&gather, keyspace, self.context).ok()?.len(),
                    !matches!(targets, Targets::InOrder { .. }),
                )
            }
        };
        Some(format!("{}{count} of {all}", if is_exact || count <= 1 { "" } else { "at most " }))
    }

    /// Whether a bound can be evaluated without running the statement.
    fn knows(&self, value: &Expr) -> bool {
        let is_unknown = |part: &Expr| match part {
            Expr::Parameter { number, .. } => *number >= self.context.parameters.len(),
            other => matches!(other, Expr::Subplan { .. } | Expr::Correlated { .. }),
        };
        !expressions::any(value, &is_unknown)
            && !expressions::is_volatile(value)
            && !expressions::needs_coordinator(value)
    }
}

fn first_scan(node: &Node) -> Option<&Scan> {
    match node {
        Node::Scan(scan) => Some(scan),
        _ => fiber::recurse(|| node.inputs().into_iter().find_map(first_scan)),
    }
}
