//! The cost of a physical plan with long scans as cheap as their columns make them, for weighing it against runs of a subquery.

use super::{cost, descend};
use crate::{
    base::ids::IndexId,
    sql::plan::{Node, coordinated::Nesting, estimate::Estimate},
};

/// In the unit of [`cost`].
#[derive(Default)]
pub struct Work {
    pub total: f64,
    /// The part of it that scans take, other than lookups.
    pub scanning: f64,
    pub scans: f64,
}

impl Work {
    pub fn of(node: &Node, estimate: &Estimate) -> Work {
        let scan = |total: f64| Work { total, scanning: total, scans: 1.0 };
        let (mut work, mut inputs) = (Work::default(), node.inputs());
        match node {
            Node::Scan(it) if it.index == IndexId::PRIMARY => return scan(cost::long_scan(estimate.cost)),
            Node::Scan(_) => return scan(estimate.cost),
            Node::Virtual { .. } | Node::Past(_) => return scan(estimate.rows * cost::ROW),
            // The runs of the inner plan are in its own cost.
            Node::Nested { nesting, .. } if !matches!(**nesting, Nesting::RuntimeFilter(_)) => {
                inputs.truncate(1);
                work.scans = 1.0;
            }
            _ => {}
        }
        let mut below = 0.0;
        for (input, estimate) in inputs.into_iter().zip(&estimate.inputs) {
            let Work { total, scanning, scans } = descend(|| Work::of(input, estimate));
            work = Work { total: work.total + total, scanning: work.scanning + scanning, scans: work.scans + scans };
            below += estimate.cost;
        }
        if estimate.cost < below {
            // A limit, which reads only a part of its input.
            let part = estimate.cost / below;
            return Work { total: work.total * part, scanning: work.scanning * part, ..work };
        }
        let factor = if matches!(node, Node::LoopJoin { .. }) { cost::PAIR_BESIDE_SCANS / cost::PAIR } else { 1.0 };
        Work { total: work.total + factor * (estimate.cost - below), ..work }
    }
}
