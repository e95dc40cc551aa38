//! `(a LEFT JOIN b) JOIN c` becomes `(a JOIN c) LEFT JOIN b` if the inner join reads nothing of `b` and leaves fewer rows.
//!
//! The inner joins then lie together, where [`join_order`](super::join_order) can reorder them.

use super::{descend, estimate, map_inputs};
use crate::sql::{
    expr::Expr,
    plan::{
        JoinKind,
        expressions::{columns, columns_of, is_volatile, move_columns},
        logical::Logical,
        statistics::Statistics,
    },
};

/// Joins of a plan that may be weighed, each by an estimate of all that is below it.
const WEIGHED_MAX: usize = 64;

/// Moves left joins above the inner joins that filter their rows.
pub fn rule(plan: Logical, known: &dyn Statistics) -> Logical {
    Reordering { known, weighed: 0 }.plan(plan)
}

struct Reordering<'a> {
    known: &'a dyn Statistics,
    weighed: usize,
}

/// A left join, perhaps under a projection that only picks columns.
struct LeftJoin<'p> {
    kept: &'p Logical,
    condition: &'p [Expr],
    /// For each column that comes out, its place in the join.
    places: Vec<usize>,
}

fn as_left_join(plan: &Logical) -> Option<LeftJoin<'_>> {
    let place = |expr: &Expr| if let Expr::Column { position, .. } = expr { Some(*position) } else { None };
    let (join, picked) = match plan {
        Logical::Project { input, expressions } => (&**input, Some(expressions)),
        join => (join, None),
    };
    let Logical::Join { left, kind: JoinKind::Left, condition, .. } = join else { return None };
    let places = match picked {
        Some(expressions) => expressions.iter().map(place).collect::<Option<_>>()?,
        None => (0..join.width()).collect(),
    };
    Some(LeftJoin { kept: left, condition, places })
}

impl Reordering<'_> {
    fn plan(&mut self, plan: Logical) -> Logical {
        let plan = map_inputs(plan, &mut |input| self.plan(input));
        self.lifted(plan)
    }

    /// The same plan with the left join on top, if it is an inner join over one and that pays.
    fn lifted(&mut self, plan: Logical) -> Logical {
        let Some(places) = self.weigh(&plan) else { return plan };
        let mut output = columns(plan.types());
        let Logical::Join { left, right: other, mut condition, .. } = plan else { return plan };
        let join = match *left {
            Logical::Project { input, .. } => *input,
            join => join,
        };
        let Logical::Join { left: kept, right: optional, condition: mut of_outer, .. } = join else { return join };
        // The columns of the other relation go between those of the two sides.
        let (kept_width, other_width) = (kept.width(), other.width());
        let within_join = |place: usize| if place < kept_width { place } else { place + other_width };
        let moved =
            |place: usize| places.get(place).map_or_else(|| kept_width + place - places.len(), |&at| within_join(at));
        of_outer.iter_mut().for_each(|part| move_columns(part, &within_join));
        condition.iter_mut().chain(&mut output).for_each(|expr| move_columns(expr, &moved));
        let inner = descend(|| self.lifted(kept.joined(*other, JoinKind::Inner, condition)));
        inner.joined(*optional, JoinKind::Left, of_outer).projected(output)
    }

    /// The places of the left join's columns, if it should be lifted.
    fn weigh(&mut self, plan: &Logical) -> Option<Vec<usize>> {
        let Logical::Join { left, kind: JoinKind::Inner, condition, .. } = plan else { return None };
        let LeftJoin { kept, condition: of_outer, places } =
            as_left_join(left).filter(|_| self.weighed < WEIGHED_MAX)?;
        let kept_width = kept.width();
        let is_optional = |place: usize| places.get(place).is_some_and(|&at| at >= kept_width);
        if condition.iter().flat_map(columns_of).any(is_optional) || condition.iter().chain(of_outer).any(is_volatile) {
            return None;
        }
        self.weighed += 1;
        let expected = estimate::tree(plan, self.known);
        (expected.rows < expected.inputs.first()?.rows).then_some(places)
    }
}
