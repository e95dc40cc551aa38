//! The index lookup join: where few rows meet a large table, only the rows with their keys are read, through an index.
//!
//! The join keeps the order of its outer rows and reads them as it needs them. So under ORDER BY and LIMIT it is chosen by the
//! outer rows that the first results take, if an index has those in order.

use super::{
    Place, Placed, gathered,
    join::equi_keys,
    project, scan, search,
    streaming::{self, is_repeatable_key, key_behind},
};
use crate::{
    base::{ids::IndexId, limits::BATCH_ROWS},
    sql::{
        expr::Expr,
        optimize::{
            access::{Wanted, access},
            cost, descend,
            estimate::Rows,
            key_value::{column_of, key_value},
            lookup_keys::{Key, Target},
        },
        plan::{
            JoinKind, Node, SortKey, Targets,
            coordinated::{Lookup, Nesting},
            estimate::Estimate,
            expressions::{
                column, columns_of, conjunction, free_slot, is_volatile, move_columns, needs_coordinator, substitute,
            },
            logical::{Logical, scan_types},
            statistics::{self, Statistics},
        },
    },
};
use std::sync::Arc;

pub use crate::sql::optimize::lookup_keys::is_among;

/// The cost up to which a table is read whole for each batch, if only so a join can keep an order and stop early.
const REREAD_COST_MAX: f64 = BATCH_ROWS as f64;

/// A join as it was written, with the rows that are expected of it and of its sides.
pub struct Join<'a> {
    pub sides: [&'a Logical; 2],
    pub kind: JoinKind,
    pub condition: &'a [Expr],
    pub rows: f64,
    pub side_rows: [f64; 2],
}

/// How to look up the rows of one side.
pub struct Choice {
    /// The other side: 0 for the left one.
    pub outer: usize,
    /// Reads the rows with the keys in the slot.
    pub(super) inner: Placed,
    pub lookup: Lookup,
    pub cost: f64,
}

impl Join<'_> {
    /// The cheaper of the lookups that cost less than reading their side, if there is one.
    pub fn choose(&self, known: &dyn Statistics) -> Option<Choice> {
        let each = (0..2).filter_map(|outer| self.starting_from(outer, self.side_rows[outer], 0.0, known));
        each.min_by(|one, other| one.cost.total_cmp(&other.cost))
    }

    /// A lookup for so many rows of one side, if it costs less than reading the other side. Stopping early saves `saved` more.
    pub(super) fn starting_from(
        &self,
        outer: usize,
        outer_rows: f64,
        saved: f64,
        known: &dyn Statistics,
    ) -> Option<Choice> {
        match (self.by_keys(outer, outer_rows, saved, known), search::choice(self, outer, outer_rows, saved, known)) {
            // Only the first can become a row program.
            (Some(by_keys), Some(other)) if other.cost * cost::LOOKUP_MARGIN < by_keys.cost => Some(other),
            (by_keys, other) => by_keys.or(other),
        }
    }

    /// The kind of the join with one side on the left; `None` if each row of the other side must be read.
    pub(super) fn kind_from(&self, outer: usize) -> Option<JoinKind> {
        match (self.kind, outer) {
            (JoinKind::Inner, _) | (JoinKind::Left | JoinKind::Semi | JoinKind::Anti, 0) => Some(self.kind),
            (JoinKind::Right, 1) => Some(JoinKind::Left),
            _ => None,
        }
    }

    /// The lookup in one scan by equal values of its columns.
    fn by_keys(&self, outer: usize, outer_rows: f64, saved: f64, known: &dyn Statistics) -> Option<Choice> {
        let kind = self.kind_from(outer)?;
        let (scanned, projection) = match self.sides[1 - outer] {
            Logical::Project { input, expressions } => (&**input, Some(expressions)),
            scanned => (scanned, None),
        };
        let Logical::Scan { table, columns, filter, with_key } = scanned else { return None };
        // A row may be read for several batches, and must give the same values each time.
        let repeated = || filter.iter().chain(projection.into_iter().flatten());
        if repeated().any(|expr| is_volatile(expr) || needs_coordinator(expr)) {
            return None;
        }
        let whole = access(table, columns, filter.clone(), Wanted::default(), known);
        // A quorum read of a multi-leader row differs from a scan in more than speed.
        if table.is_multi() && whole.point {
            return None;
        }
        let scan_cost = if whole.index == IndexId::PRIMARY { cost::long_scan(whole.cost) } else { whole.cost };
        let cores = known.cores() as f64;
        let fragments = (outer_rows / BATCH_ROWS as f64).ceil() * cores * cost::FRAGMENT;
        // One row joined to one row by key is read without fragments, for much less than these estimates.
        let is_one = self.side_rows[outer] <= 1.0 && starts_from_key(self.sides[outer], known);
        let pays = |own: f64| cost::LOOKUP_MARGIN * own < scan_cost + saved;
        if !is_one && !pays(fragments + scan_cost.min(outer_rows * cost::POINT)) {
            return None;
        }

        let (keys, rest) = equi_keys(self.condition_from(outer), self.sides[outer].width());
        let (slot, types) = (free_slot(repeated()), scan_types(table, columns, false));
        let key = |(of_outer, of_inner): &(Expr, Expr)| {
            let mut of_inner = of_inner.clone();
            projection.into_iter().for_each(|expressions| substitute(&mut of_inner, expressions));
            let position = column_of(&of_inner)?;
            let data_type = *types.get(position).filter(|_| !of_outer.data_type().array)?;
            Some(Key { column: column(position, data_type), value: key_value(of_outer, data_type, true)? })
        };
        let target = Target { table, columns, filter, with_key: *with_key, slot, known };
        let batches = (outer_rows / BATCH_ROWS as f64).ceil();
        let usable: Vec<Key> = keys.iter().filter_map(key).collect();
        let points = usable.iter().filter(|_| is_one).filter_map(|key| target.by_point(key));
        let weighed = target.ways(&usable).into_iter().chain(points).filter_map(|way| {
            let seeks_elsewhere =
                if matches!(way.access.targets, Targets::All) { (cores - 1.0) * cost::SEEK } else { 0.0 };
            let own = match way.cost_per_key {
                Some(cost) => fragments + outer_rows * (cost + seeks_elsewhere),
                None if saved > 0.0 && scan_cost <= REREAD_COST_MAX => fragments + batches * scan_cost,
                // An anti join keeps the rows without a key, so its first batch is enough. If all lack one, nothing is read.
                None if saved > 0.0 && kind == JoinKind::Anti => {
                    let given = Some(non_null_part(self.sides[outer], &way.key, known)).filter(|part| *part < 0.5)?;
                    fragments + batches * scan_cost * (given * outer_rows).min(1.0)
                }
                None => return None,
            };
            let has_whole_key =
                way.access.index == IndexId::PRIMARY && way.access.bounds.len() == table.key_positions().count();
            ((is_one && has_whole_key && way.cost_per_key.is_some()) || pays(own)).then_some((own, way))
        });
        let (cost, way) = weighed.min_by(|one, other| one.0.total_cmp(&other.0))?;
        let (key, inner) = (way.key, scan::through(table.clone(), columns.clone(), *with_key, way.access));
        let inner = match projection {
            None => inner,
            Some(expressions) => project(inner, expressions.clone()),
        };
        let (residual, order, first_rows) = (conjunction(rest), Vec::new(), BATCH_ROWS);
        let lookup = Lookup { slot, key, kind, keys, residual, search: None, order, first_rows };
        Some(Choice { outer, inner: gathered(inner, None), lookup, cost })
    }

    /// The condition over rows that begin with the columns of one side.
    pub(super) fn condition_from(&self, outer: usize) -> Vec<Expr> {
        let mut condition = self.condition.to_vec();
        if outer == 1 {
            let (left, right) = (self.sides[0].width(), self.sides[1].width());
            let swapped = |place: usize| if place < left { place + right } else { place - left };
            condition.iter_mut().for_each(|part| move_columns(part, &swapped));
        }
        condition
    }
}

/// The part of the rows of a scan for which a key is not NULL; 1 if that is not known.
fn non_null_part(plan: &Logical, key: &Expr, known: &dyn Statistics) -> f64 {
    let found = column_of(key).and_then(|position| match plan {
        Logical::Project { input, expressions } => {
            Some(descend(|| non_null_part(input, &expressions[position], known)))
        }
        Logical::Scan { table, columns, .. } => {
            Some(1.0 - statistics::column(known, table, *columns.get(position)?)?.null_fraction)
        }
        _ => None,
    });
    found.unwrap_or(1.0)
}

/// Whether a plan reads one row by its primary key, and perhaps joins others to it.
fn starts_from_key(plan: &Logical, known: &dyn Statistics) -> bool {
    match plan {
        Logical::Scan { table, columns, filter, .. } => {
            matches!(access(table, columns, filter.clone(), Wanted::default(), known).targets, Targets::PartitionOf(_))
        }
        Logical::Project { input, .. } | Logical::Filter { input, .. } => descend(|| starts_from_key(input, known)),
        Logical::Join { left, right, .. } => descend(|| starts_from_key(left, known) || starts_from_key(right, known)),
        _ => false,
    }
}

impl Choice {
    /// The join of the outer side, with its columns as they were written; `rows` come out.
    pub fn placed(self, outer: Placed, rows: f64) -> Placed {
        repeated((outer, self.inner), Nesting::Lookup(self.lookup), self.outer, (rows, self.cost))
    }
}

/// A join that runs its inner plan for the rows of the side `outer_side`, at some cost. Its columns are as they were written.
pub(super) fn repeated(
    (outer, inner): (Placed, Placed),
    nesting: Nesting,
    outer_side: usize,
    (rows, cost): (f64, f64),
) -> Placed {
    let (outer, nesting) = (gathered(outer, None), Box::new(nesting));
    let (outer_width, inner_width) = (outer.types.len(), inner.types.len());
    let mut types = outer.types;
    types.extend(inner.types.into_iter().filter(|_| nesting.has_right_columns()));
    let cost = outer.estimate.cost + cost + rows * (cost::SENT + cost::HASHED + cost::PROBED);
    let estimate = Estimate { rows, cost, inputs: vec![outer.estimate, inner.estimate] };
    let node = Node::Nested { outer: Box::new(outer.node), inner: Arc::new(inner.node), nesting };
    let joined = Placed { node, types, place: Place::Here, estimate };
    if outer_side == 0 {
        return joined;
    }
    let places = (outer_width..outer_width + inner_width).chain(0..outer_width);
    let back = places.map(|place| column(place, joined.types[place])).collect();
    project(joined, back)
}

/// A join by lookups whose rows come in the order of `keys`, if that pays when only the first `wanted` are read.
pub fn in_order(
    plan: &Logical,
    expected: &Rows,
    keys: &[SortKey],
    wanted: f64,
    known: &dyn Statistics,
) -> Option<Placed> {
    match (plan, &expected.inputs[..]) {
        (Logical::Project { input, expressions }, [below]) => {
            let keys: Vec<SortKey> = keys.iter().map(|key| key_behind(key, expressions)).collect::<Option<_>>()?;
            Some(project(descend(|| in_order(input, below, &keys, wanted, known))?, expressions.clone()))
        }
        (Logical::Join { left, right, kind, condition }, [of_left, of_right]) => {
            let (sides, side_rows) = ([&**left, &**right], [of_left.rows, of_right.rows]);
            let join = Join { sides, kind: *kind, condition, rows: expected.rows, side_rows };
            let (outer, keys) = side_of(keys, left.width())?;
            let needed = (wanted * side_rows[outer] / join.rows.max(1.0)).min(side_rows[outer]).max(1.0);
            let mut choice = join.starting_from(outer, needed, (side_rows[outer] - needed) * cost::ROW, known)?;
            let ordered =
                descend(|| streaming::unsorted((sides[outer], &expected.inputs[outer]), &keys, needed, known))?;
            (choice.lookup.order, choice.lookup.first_rows) = (keys, needed.ceil() as usize);
            Some(choice.placed(ordered, join.rows.min(wanted)))
        }
        _ => None,
    }
}

/// The side of a join that has all columns of the sort keys, and the keys over it.
fn side_of(keys: &[SortKey], left_width: usize) -> Option<(usize, Vec<SortKey>)> {
    let read: Vec<usize> = keys.iter().flat_map(|key| columns_of(&key.expression)).collect();
    let side = usize::from(read.iter().any(|&position| position >= left_width));
    if read.iter().any(|&position| position < side * left_width)
        || !keys.iter().all(|key| is_repeatable_key(&key.expression))
    {
        return None;
    }
    let mut keys = keys.to_vec();
    keys.iter_mut().for_each(|key| move_columns(&mut key.expression, &|position| position - side * left_width));
    Some((side, keys))
}
