//! Recognises queries for a page of rows, which `page.rs` runs: a `LIMIT` over one scan in the order of an index, whose rows may be
//! joined to one more table by its primary key.

use super::{
    keyed::{NODES_MAX, is_plain, plain_query},
    short::is_short,
};
use crate::{
    base::{ids::IndexId, types::DataType, value::Value},
    catalog::Table,
    sql::{
        expr::{Context, Expr},
        plan::{
            Bound, Gather, JoinKind, Node, Scan, SortKey, Statement, Targets,
            coordinated::{Lookup, Nesting},
            table_of,
        },
    },
};
use std::{cell::Cell, sync::Arc};

/// How often a plan runs the general way after an attempt in vain. That bounds the share of the work that is done twice.
const PAUSE_RUNS: u32 = 32;

/// What a plan does, in the order in which it is done.
pub struct PagePlan {
    /// Each of its fragments ends with a limit.
    pub(super) gather: Gather,
    pub(super) table: Arc<Table>,
    /// The keys of its merge, each with the position of its column.
    pub(super) order: Vec<(usize, SortKey)>,
    pub(super) join: Option<KeyJoin>,
    pub(super) limit: Expr,
    pub(super) offset: Option<Expr>,
    /// Positions among the columns of the gather, followed by those of the join. None is named twice.
    pub(super) columns: Vec<usize>,
    /// The result over these columns, unless they are the result.
    pub(super) computed: Option<Vec<Expr>>,
    pause: Cell<u32>,
}

/// A join that reads one row at most for each row of the page.
pub(super) struct KeyJoin {
    /// The position of the key among the columns of the gather, and its type.
    pub key: (usize, DataType),
    pub table: Arc<Table>,
    /// The stored columns to read, and for each its type and its value in rows that are older than it.
    pub positions: Vec<usize>,
    pub stored: Vec<(DataType, Value)>,
    pub is_left: bool,
}

impl PagePlan {
    /// `None` unless the statement is such a query.
    pub fn of(statement: &Statement) -> Option<PagePlan> {
        let (top, root) = match plain_query(statement)? {
            Node::Project { input, expressions } => (Some(expressions), &**input),
            root => (None, root),
        };
        let Node::Limit { input, limit: Some(limit), offset } = root else { return None };
        let (source, projections) = below_projections(input)?;
        let (gather, join) = match source {
            Node::Gather(gather) if matches!(*gather.input, Node::Limit { .. }) => (gather.clone(), None),
            Node::Nested { outer, inner, nesting } if offset.is_none() => {
                let (Node::Gather(outer), Nesting::Lookup(lookup)) = (&**outer, &**nesting) else { return None };
                let input = Box::new(Node::clone(&outer.input));
                let input = Arc::new(Node::Limit { input, limit: Some(limit.clone()), offset: None });
                (Gather { input, ..outer.clone() }, Some(KeyJoin::of(lookup, inner)?))
            }
            _ => return None,
        };
        let is_routed = match &gather.targets {
            Targets::PartitionOf(key) => key.iter().all(is_leaf),
            Targets::Matching(_) | Targets::InOrder { .. } => true,
            Targets::All => gather.merge.is_some(),
            Targets::Workers => false,
        };
        let is_known = is_leaf(limit) && offset.iter().all(is_leaf);
        if !is_routed || !is_known || !is_short(&gather.input, &Context::default()) {
            return None;
        }
        let moved = top.and_then(|expressions| distinct_columns(expressions));
        let computed = top.filter(|_| moved.is_none()).cloned();
        if !computed.iter().flatten().all(is_plain) {
            return None;
        }
        let mut columns = Vec::from_iter(0..gather.types.len() + join.as_ref().map_or(0, |join| join.stored.len()));
        for positions in projections.iter().rev().chain(&moved) {
            columns = positions.iter().map(|position| columns.get(*position).copied()).collect::<Option<_>>()?;
        }
        let keys = gather.merge.iter().flatten().map(|key| Some((position_of(&key.expression)?, key.clone())));
        let order = keys.collect::<Option<_>>()?;
        // A condition may pass too few rows, and a plan that runs only once could not learn from that.
        let pause = Cell::new(u32::from(has_condition(&gather.input)));
        let (table, limit, offset) = (table_of(&gather.input)?.clone(), limit.clone(), offset.clone());
        Some(PagePlan { gather, table, order, join, limit, offset, columns, computed, pause })
    }

    /// Whether this run of the plan is to be attempted as a page.
    pub(super) fn is_due(&self) -> bool {
        self.pause.replace(self.pause.get().saturating_sub(1)) == 0
    }

    /// Notes that an attempt was in vain.
    pub(super) fn pause(&self) {
        self.pause.set(PAUSE_RUNS);
    }
}

impl KeyJoin {
    /// `None` unless the only condition is that a column equals the whole primary key, which has the same type.
    fn of(lookup: &Lookup, inner: &Node) -> Option<KeyJoin> {
        let Node::Gather(gather) = inner else { return None };
        let Node::Scan(Scan { table, index, bounds, columns, filter: None, with_key: false, .. }) = &*gather.input
        else {
            return None;
        };
        let ([Bound::In(list)], [(outer_key, inner_key)]) = (&bounds[..], &lookup.keys[..]) else { return None };
        let (key, inner_key) = (position_of(outer_key)?, *columns.get(position_of(inner_key)?)?);
        let data_type = table.columns.get(inner_key)?.data_type;
        let is_by_key = *index == IndexId::PRIMARY
            && table.key_positions().eq([inner_key])
            && matches!(list[..], [Expr::Subplan { number, .. }] if number == lookup.slot)
            && position_of(&lookup.key) == Some(key)
            && outer_key.data_type() == data_type;
        if !is_by_key || lookup.residual.is_some() || !matches!(lookup.kind, JoinKind::Inner | JoinKind::Left) {
            return None;
        }
        let stored = columns.iter().map(|position| {
            let column = table.columns.get(*position)?;
            Some((column.data_type, column.missing_value().ok()?))
        });
        Some(KeyJoin {
            key: (key, data_type),
            table: table.clone(),
            positions: columns.clone(),
            stored: stored.collect::<Option<_>>()?,
            is_left: lookup.kind == JoinKind::Left,
        })
    }
}

/// The first operator that is no projection, and the columns that each of those above it picks, from the top down.
fn below_projections(mut node: &Node) -> Option<(&Node, Vec<Vec<usize>>)> {
    let mut projections = Vec::new();
    while let Node::Project { input, expressions } = node {
        projections.push(distinct_columns(expressions).filter(|_| projections.len() < NODES_MAX)?);
        node = input;
    }
    Some((node, projections))
}

/// The positions of expressions that are all different columns.
fn distinct_columns(expressions: &[Expr]) -> Option<Vec<usize>> {
    let positions: Vec<usize> = expressions.iter().map(position_of).collect::<Option<_>>()?;
    let mut sorted = positions.clone();
    sorted.sort_unstable();
    sorted.is_sorted_by(|one, next| one < next).then_some(positions)
}

fn position_of(expr: &Expr) -> Option<usize> {
    if let Expr::Column { position, .. } = expr { Some(*position) } else { None }
}

fn is_leaf(expr: &Expr) -> bool {
    matches!(expr, Expr::Literal { .. } | Expr::Parameter { .. })
}

/// Whether a fragment may read more rows than it puts out.
fn has_condition(mut fragment: &Node) -> bool {
    loop {
        fragment = match fragment {
            Node::Limit { input, .. } | Node::Project { input, .. } => input,
            Node::Scan(scan) => return scan.filter.is_some(),
            _ => return true,
        };
    }
}
