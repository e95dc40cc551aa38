//! ORDER BY with LIMIT over UNION ALL is applied to each input too, where an index may have the order.

use super::{
    physical::{is_repeatable_key, sum_of_limits},
    push_down::to_source,
    substitution::Definitions,
    tree::{Operator, Plan},
};
use crate::sql::plan::expressions::{calls_volatile, is_volatile};

/// Inputs of a union up to which each is read in the wanted order.
pub const INPUTS_MAX: usize = 64;

/// Copies each limit with its sort into the union below them.
pub fn rule(plan: &mut Plan) {
    plan.bottom_up(&mut |plan| {
        let Operator::Limit { limit, offset } = &plan.operator else { return };
        let sort = &mut plan.inputs[0];
        let Operator::Sort(keys) = &sort.operator else { return };
        let (mut union, mut keys) = (&mut sort.inputs[0], keys.clone());
        while let Operator::Compute(expressions) = &union.operator {
            let defined = Definitions { ids: &union.ids, expressions };
            if expressions.iter().any(calls_volatile) || !keys.iter().all(|key| is_repeatable_key(&key.expression)) {
                return;
            }
            keys.iter_mut().for_each(|key| defined.substitute(&mut key.expression));
            union = &mut union.inputs[0];
        }
        let is_plain = keys.iter().all(|key| is_repeatable_key(&key.expression));
        if let Operator::Append { sources } = &union.operator
            && is_plain
            && sources.len() <= INPUTS_MAX
            && !union.expressions().any(is_volatile)
            && let Some(most) = sum_of_limits(limit.as_ref(), offset.as_ref())
        {
            for (input, source) in union.inputs.iter_mut().zip(sources) {
                let mut keys = keys.clone();
                keys.iter_mut().for_each(|key| to_source(&mut key.expression, &union.ids, source));
                input.replace(|input| input.first_rows(keys, most.clone()));
            }
        }
    });
}
