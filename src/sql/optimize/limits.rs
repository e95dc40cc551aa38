//! LIMIT moves below projections, next to the sort that it shortens. Fences go: no rule that they stop comes after this one.

use super::map_inputs;
use crate::sql::plan::{expressions::calls_volatile, logical::Logical};

/// Swaps each limit with the projection below it.
pub fn rule(mut plan: Logical) -> Logical {
    while let Logical::Limit { input, limit: None, offset: None } = plan {
        plan = *input;
    }
    let plan = match plan {
        Logical::Limit { input, limit, offset } => match *input {
            // Rows that OFFSET skips are computed too.
            Logical::Project { input, expressions } if offset.is_none() || !expressions.iter().any(calls_volatile) => {
                Logical::Limit { input, limit, offset }.projected(expressions)
            }
            input => Logical::Limit { input: Box::new(input), limit, offset },
        },
        plan => plan,
    };
    map_inputs(plan, &mut rule)
}
