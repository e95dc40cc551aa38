//! Decides for each WITH query whether it is inlined or materialized.
//!
//! Inlining is the rule: rows stream, and conditions reach indexes. A query is materialized, that is run once with its rows kept
//! in memory or a temporary file, when computing it for each use could be observed (it is volatile) or MATERIALIZED forbids that,
//! when it is an aggregate that is used repeatedly, or when inlining would make the plan too large or too deep.
//! So queries that each read the previous one twice cost time and memory linear in their number.

use super::{Cte, With};
use crate::{
    base::{fiber, limits},
    error::Result,
    sql::{
        bind::size::{too_complex, too_deep},
        expr::Expr,
        plan::{
            Generator, SubplanKind, SubplanRuns,
            expressions::{columns, walk},
            logical::{BoundSubplan, Logical},
        },
    },
};

/// Operators that a correlated subquery counts for in the depth of a plan: at run time it nests a whole query.
const SUBQUERY_DEPTH: usize = 8;
/// How many times the relations of a correlated subquery count: it reads them again for each row.
const SUBQUERY_RUNS: usize = 4;

/// What is known of one subplan.
#[derive(Clone, Copy, Default)]
struct Facts {
    /// Leaves that read its rows and have not been replaced yet.
    uses: usize,
    /// Some use is evaluated for each row of an enclosing query.
    is_used_per_row: bool,
    size: Size,
}

/// The size of a plan with what is inlined into it and its correlated subqueries.
#[derive(Clone, Copy, Default)]
struct Size {
    depth: usize,
    relations: usize,
    /// Operators and expression nodes.
    nodes: usize,
}

impl Size {
    fn include(&mut self, part: Size, levels_between: usize) {
        self.depth = self.depth.max(part.depth + levels_between);
        self.relations = self.relations.saturating_add(part.relations);
        self.nodes = self.nodes.saturating_add(part.nodes);
    }
}

/// Resolves all uses of WITH queries in a statement's plan, if it has one, and in its subplans.
pub(in crate::sql::bind) fn expand(
    with: &With,
    root: Option<&mut Logical>,
    subplans: &mut Vec<BoundSubplan>,
) -> Result<()> {
    if with.all.is_empty() {
        return Ok(());
    }
    let mut ctes: Vec<Option<&Cte>> = vec![None; subplans.len()];
    with.all.iter().for_each(|cte| ctes[cte.number] = Some(cte));
    let facts = vec![Facts::default(); subplans.len()];
    let mut expansion = Expansion { subplans: subplans.as_mut_slice(), facts, copied_nodes: 0 };
    expansion.count_all_uses(root.as_deref(), &ctes);
    // A subplan refers only to earlier ones.
    for (number, cte) in ctes.iter().enumerate() {
        let mut plan = std::mem::replace(&mut expansion.subplans[number].plan, Logical::one_row());
        expansion.facts[number].size = expansion.inline_within_limit(&mut plan)?;
        expansion.subplans[number].plan = plan;
        if let Some(cte) = cte {
            expansion.decide(cte)?;
        }
    }
    if let Some(root) = root {
        expansion.inline_within_limit(root)?;
    }
    // A statement without subplans takes shorter paths.
    while subplans.last().is_some_and(|last| last.runs == SubplanRuns::Never) && ctes[subplans.len() - 1].is_some() {
        subplans.pop();
    }
    Ok(())
}

/// The subplan whose rows a leaf reads.
pub(in crate::sql::bind) fn used_by(plan: &Logical) -> Option<usize> {
    match plan {
        Logical::Generate { generator: Generator::Rows(Expr::Subplan { number, .. }), .. } => Some(*number),
        _ => None,
    }
}

struct Expansion<'a> {
    subplans: &'a mut [BoundSubplan],
    /// By subplan.
    facts: Vec<Facts>,
    copied_nodes: usize,
}

impl Expansion<'_> {
    /// Counts the uses that can be reached, and keeps the subqueries of unused WITH queries from running.
    fn count_all_uses(&mut self, root: Option<&Logical>, ctes: &[Option<&Cte>]) {
        root.into_iter().for_each(|root| count_uses(root, false, &mut self.facts));
        let mut unused_from = usize::MAX;
        for (number, subplan) in self.subplans.iter_mut().enumerate().rev() {
            if let Some(cte) = ctes[number].filter(|_| self.facts[number].uses == 0) {
                unused_from = unused_from.min(cte.first_subplan);
            }
            if number < unused_from {
                let is_correlated = ctes[number].is_some_and(|cte| cte.correlated_with.is_some());
                count_uses(&subplan.plan, is_correlated || subplan.runs == SubplanRuns::PerRow, &mut self.facts);
            } else if subplan.runs != SubplanRuns::Slot {
                (subplan.plan, subplan.runs) = (Logical::one_row(), SubplanRuns::Never);
            }
        }
    }

    /// Materializes a WITH query if it must not be inlined.
    fn decide(&mut self, cte: &Cte) -> Result<()> {
        let Facts { uses, is_used_per_row, size } = self.facts[cte.number];
        let copied_nodes = self.copied_nodes.saturating_add(size.nodes.saturating_mul(uses.saturating_sub(1)));
        let copies_too_much = copied_nodes > limits::PLAN_COPIED_NODES_MAX;
        if cte.correlated_with.is_some() && copies_too_much {
            let detail = "WITH queries that name columns of an enclosing query are copied for each use.";
            return Err(too_complex(detail.to_owned()));
        }
        let is_materialized = cte.correlated_with.is_none()
            && (copies_too_much
                || ((cte.is_volatile || cte.is_materialized) && (uses > 1 || is_used_per_row))
                || (uses > 1 && cte.is_worth_sharing)
                || (uses > 1 && size.relations.saturating_mul(uses) > limits::CTE_COPIED_RELATIONS_MAX)
                || size.depth > limits::CTE_INLINED_DEPTH_MAX);
        if !is_materialized {
            self.copied_nodes = copied_nodes;
            return Ok(());
        }
        let subplan = &mut self.subplans[cte.number];
        let plan = std::mem::replace(&mut subplan.plan, Logical::one_row());
        let row = Expr::Row(columns(plan.types()));
        (subplan.plan, subplan.runs) = (plan.projected(vec![row]), SubplanRuns::Once);
        subplan.kind = SubplanKind::Rows;
        Ok(())
    }

    fn inline_within_limit(&mut self, plan: &mut Logical) -> Result<Size> {
        let size = self.inline(plan);
        if size.depth > limits::PLAN_DEPTH_MAX { Err(too_deep()) } else { Ok(size) }
    }

    /// Replaces the uses of WITH queries that are not materialized by their plans. The last use takes the original.
    fn inline(&mut self, plan: &mut Logical) -> Size {
        if let Some(number) = used_by(plan).filter(|&number| self.subplans[number].runs == SubplanRuns::Never) {
            let (facts, original) = (&mut self.facts[number], &mut self.subplans[number].plan);
            facts.uses = facts.uses.saturating_sub(1);
            *plan = if facts.uses == 0 { std::mem::replace(original, Logical::one_row()) } else { original.copy() };
            return facts.size;
        }
        fiber::charge(100);
        let mut size = Size { depth: 1, relations: usize::from(plan.inputs().is_empty()), nodes: 1 };
        for expr in plan.expressions() {
            walk(expr, &mut |part| {
                size.nodes = size.nodes.saturating_add(1);
                if let Expr::Correlated { number, .. } = part {
                    let of_run = self.facts[*number].size;
                    let relations = of_run.relations.saturating_mul(SUBQUERY_RUNS);
                    size.include(Size { relations, ..of_run }, SUBQUERY_DEPTH);
                }
            });
        }
        for input in plan.inputs_mut() {
            size.include(fiber::recurse(|| self.inline(input)), 1);
        }
        size
    }
}

fn count_uses(plan: &Logical, is_per_row: bool, facts: &mut [Facts]) {
    if let Some(number) = used_by(plan) {
        facts[number].uses += 1;
        facts[number].is_used_per_row |= is_per_row;
    }
    fiber::charge(50);
    for (side, input) in plan.inputs().into_iter().enumerate() {
        let is_repeated = is_per_row || side == 1 && matches!(plan, Logical::Nested { .. });
        fiber::recurse(|| count_uses(input, is_repeated, facts));
    }
}
