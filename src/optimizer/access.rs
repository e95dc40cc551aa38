//! How a scan reaches its rows: all of the table, a part of the primary key, or an index, in the order of its keys or in
//! any; the cheapest by estimate.

use super::{
    candidates::{Candidate, LIST_MAX, Served, candidates, collated_range, equality, has_array, null, range},
    cost, estimate,
    expression_index::{self, Predicate},
    field_index::field_candidates,
    inverted,
    order::{KeyPart, Order, key_parts},
    row_bounds::row_limits,
    skip_scan, unions,
};
use crate::{
    base::ids::IndexId,
    catalog::{Index, Table},
    sql::{
        expr::Expr,
        plan::{
            Bound, Pruning, Targets,
            bounds::{fixed_columns, leading, unskipped},
            expressions::columns_of,
            statistics::{self, Statistics},
        },
    },
};
use std::{collections::BTreeSet, sync::Arc};

/// Fewer entries are read rather than skipped.
const SKIP_ROWS_MIN: f64 = 500.0;

/// A way to the rows.
pub struct Access {
    pub index: IndexId,
    pub bounds: Vec<Bound>,
    /// What the bounds do not say.
    pub filter: Vec<Expr>,
    pub targets: Targets,
    /// Whether at most one row is found, by its whole primary key.
    pub point: bool,
    /// The rows come in the wanted order; backwards if it says `true`.
    pub in_order: Option<bool>,
    /// The entries of the index have all that is read.
    pub covered: bool,
    /// Rows that come out, filtered.
    pub rows: f64,
    /// Of reading all there is, without what it takes to sort.
    pub cost: f64,
    /// Ways that together give each row once, and are cheaper than this one. If there are any, `cost` is theirs.
    pub union: Vec<Access>,
}

/// What is to be done with the rows, as far as the way to them may help.
#[derive(Clone, Copy, Default)]
pub struct Wanted<'a> {
    /// Positions of the scan's output that are read above; all of them if it is not said.
    pub read: Option<&'a BTreeSet<usize>>,
    pub order: Option<Order<'a>>,
}

/// A table with what is asked of it.
#[derive(Clone, Copy)]
pub(super) struct Question<'a> {
    pub table: &'a Arc<Table>,
    pub columns: &'a [usize],
    pub filter: &'a [Expr],
    pub wanted: Wanted<'a>,
    pub known: &'a dyn Statistics,
    /// Rows of the table, and those that the whole filter leaves.
    pub all: f64,
    pub kept: f64,
}

/// A way with the conjuncts that its bounds serve in full.
pub(super) struct Way {
    pub access: Access,
    pub whole: Vec<usize>,
    /// With sorting, if that is needed after it.
    pub total: f64,
    /// Places to start reading at, and entries within the bounds.
    pub seeks: f64,
    pub found: f64,
}

impl Way {
    /// With those conjuncts of its question that are left to check.
    pub fn filtered(self, filter: Vec<Expr>) -> Access {
        let left = filter.into_iter().enumerate().filter(|(conjunct, _)| !self.whole.contains(conjunct));
        Access { filter: left.map(|(_, part)| part).filter(|part| !inverted::is_hint(part)).collect(), ..self.access }
    }
}

/// Chooses the way to the rows of a table for which `filter` holds (over `columns`).
pub fn access(
    table: &Arc<Table>,
    columns: &[usize],
    filter: Vec<Expr>,
    wanted: Wanted<'_>,
    known: &dyn Statistics,
) -> Access {
    let mut question = Question::new(table, columns, &filter, wanted, known);
    let best = question.routed();
    let best = if best.access.point { best } else { unions::improved(&question, best) };
    best.filtered(filter)
}

/// The same among the ways that have one bound for each column, for a caller that rewrites the bounds.
pub(super) fn plain_access(
    table: &Arc<Table>,
    columns: &[usize],
    filter: Vec<Expr>,
    wanted: Wanted<'_>,
    known: &dyn Statistics,
) -> Access {
    let best = Question::new(table, columns, &filter, wanted, known).routed();
    best.filtered(filter)
}

/// What the bounds on a prefix of an index say.
#[derive(Default)]
pub(super) struct Prefix {
    pub bounds: Vec<Bound>,
    pub from: Vec<usize>,
    pub whole: Vec<usize>,
    pub seeks: f64,
    /// Entries within the bounds, if the conjuncts of `from` do not tell.
    pub found: Option<f64>,
}

impl<'a> Question<'a> {
    pub fn new(
        table: &'a Arc<Table>,
        columns: &'a [usize],
        filter: &'a [Expr],
        wanted: Wanted<'a>,
        known: &'a dyn Statistics,
    ) -> Question<'a> {
        Question { table, columns, filter, wanted, known, all: statistics::rows(known, table), kept: 1.0 }
    }

    pub fn candidates(&self) -> Vec<Candidate<'a>> {
        let mut candidates = candidates(self.filter, self.columns);
        candidates.extend(field_candidates(self.table, self.filter, self.columns));
        candidates
    }

    /// The cheapest way without alternatives, with its tablets.
    pub fn routed(&mut self) -> Way {
        let candidates = self.candidates();
        let mut best = self.best(&candidates);
        if !best.access.point {
            best.access.targets = self.targets(&best.access, &candidates);
        }
        best
    }

    /// The way through one index; `None` if that may lack wanted rows.
    pub fn way_by(&self, index: IndexId) -> Option<Way> {
        let candidates = self.candidates();
        match self.table.index(index) {
            Some(index) if index.is_inverted() => None,
            Some(index) => self.way_through(index, &candidates),
            None => Some(self.way(index, &key_parts(self.table, index), true, &candidates, &Predicate::default())),
        }
    }

    /// The cheapest way. Nothing beats the whole primary key, so what else there is need not be looked at then.
    pub fn best(&mut self, candidates: &[Candidate<'_>]) -> Way {
        let primary = self.table.primary_key.as_ref().map(|_| key_parts(self.table, IndexId::PRIMARY));
        let by_key = |question: &Self, parts: &[KeyPart]| {
            question.way(IndexId::PRIMARY, parts, true, candidates, &Predicate::default())
        };
        if let Some(parts) = &primary {
            let way = by_key(self, parts);
            if way.access.point {
                return way;
            }
        }
        self.kept = (self.all * estimate::selectivity(self.filter, self.table, self.columns, self.known)).max(1.0);
        let mut best = self.way(IndexId::PRIMARY, &[], false, candidates, &Predicate::default());
        let prefers_keys = self.known.prefers_keys(self.table);
        let rank = |way: &Way| (prefers_keys && way.whole.len() < self.filter.len(), way.total);
        let mut consider = |way: Way| {
            if rank(&way) < rank(&best) {
                best = way;
            }
        };
        primary.iter().for_each(|parts| consider(by_key(self, parts)));
        for index in self.table.indexes.iter().filter(|index| index.is_readable() && self.known.is_filled(index)) {
            self.way_through(index, candidates).into_iter().for_each(&mut consider);
        }
        inverted::searchable(self.table, self.known).filter_map(|index| self.search(index)).for_each(consider);
        best
    }

    /// The way through a GIN index, if it serves a condition.
    fn search(&self, index: &Index) -> Option<Way> {
        let (bound, cost) = inverted::search(self.table, index, (self.filter, self.columns), self.known)?;
        let Way { access, whole, seeks, found, .. } =
            self.way(IndexId::PRIMARY, &[], false, &[], &Predicate::default());
        let total = cost + self.wanted.order.map_or(0.0, |order| cost::sort(access.rows, order.limit));
        Some(Way {
            access: Access { index: index.id, bounds: vec![bound], in_order: None, cost, ..access },
            whole,
            total,
            seeks,
            found,
        })
    }

    /// `None` for a partial or outdated index that may lack wanted rows.
    fn way_through(&self, index: &Index, plain: &[Candidate<'_>]) -> Option<Way> {
        let parts = key_parts(self.table, index.id);
        if index.is_plain() {
            // The expression of a computed column can outdate it, and an outdated index has no SQL.
            if index.columns.iter().any(|part| self.table.is_computed(usize::from(part.column.0))) {
                self.known.index_sql(self.table, index)?;
            }
            return Some(self.way(index.id, &parts, index.unique, plain, &Predicate::default()));
        }
        let view = expression_index::view(self.table, index, self.filter, self.columns, self.known)?;
        let keys: Vec<_> =
            self.wanted.order.iter().flat_map(|order| order.keys).map(|key| view.order_key(*key)).collect();
        let order = self.wanted.order.map(|order| Order { keys: &keys, limit: order.limit });
        // Only the condition within a hint tells how many rows it leaves.
        let unwrapped = self.filter.iter().any(inverted::is_hint).then(|| view.with_expressions());
        let filter = unwrapped.as_deref().unwrap_or(self.filter);
        let question = Question { filter, wanted: Wanted { read: self.wanted.read, order }, ..*self };
        Some(question.way(index.id, &parts, index.unique, &candidates(&view.filter, &view.columns), &view.predicate))
    }

    /// The tablets that a way has to visit, unless it reads one row by its primary key.
    pub fn targets(&self, access: &Access, candidates: &[Candidate<'_>]) -> Targets {
        let fixes = |bounds: &[Bound], columns: usize| columns > 0 && fixed_columns(bounds) == columns;
        let pruning = |index, bounds| Arc::new(Pruning { table: self.table.clone(), index, bounds });
        let restricts =
            |bounds: &[Bound]| !matches!(bounds.first(), None | Some(Bound::Range { low: None, high: None }));
        if self.table.own_keyspace_of(access.index).is_some() {
            let bounds = unskipped(&access.bounds).to_vec();
            return match access.in_order {
                Some(reverse) => Targets::InOrder { pruning: pruning(access.index, bounds), reverse },
                None if restricts(&bounds) => Targets::Matching(pruning(access.index, bounds)),
                None => Targets::All,
            };
        }
        if let Some(index) = self.table.index(access.index).filter(|index| index.is_global()) {
            return match fixes(&access.bounds, index.columns.len()) {
                true => Targets::Matching(pruning(index.id, access.bounds.clone())),
                false => Targets::All,
            };
        }
        // The entries of a local index lie with their rows, so conditions on the partition key prune every other way.
        let columns = self.table.partition_positions().count();
        let is_by_key = access.index == IndexId::PRIMARY;
        let bounds = match is_by_key && !access.bounds.is_empty() {
            true => leading(&access.bounds, columns),
            false => self.prefix(&key_parts(self.table, IndexId::PRIMARY)[..columns], candidates).bounds,
        };
        let is_range = self.known.is_range_partitioned(self.table);
        match access.in_order {
            Some(reverse) if is_range && is_by_key => {
                Targets::InOrder { pruning: pruning(IndexId::PRIMARY, bounds), reverse }
            }
            _ if is_range && restricts(&bounds) || fixes(&bounds, columns) => {
                Targets::Matching(pruning(IndexId::PRIMARY, bounds))
            }
            _ => Targets::All,
        }
    }

    /// The way through an index, with the bounds that the candidates make on a prefix of its columns.
    fn way(
        &self,
        index: IndexId,
        parts: &[KeyPart],
        unique: bool,
        candidates: &[Candidate<'_>],
        predicate: &Predicate,
    ) -> Way {
        let own = parts.iter().filter(|part| part.own).count();
        let mut prefix = self.prefix(&parts[..own], candidates);
        let further = self.add_row_limits(&mut prefix, &parts[..own]);
        add_new(&mut prefix.from, &predicate.implying);
        add_new(&mut prefix.whole, &predicate.redundant);
        let mut way = self.way_within(index, parts, unique, prefix);
        way.access.bounds.extend(further);
        let may_gain = way.found > SKIP_ROWS_MIN && !way.access.point;
        let Some(mut prefix) = may_gain.then(|| skip_scan::prefix(self, &parts[..own], candidates)).flatten() else {
            return way;
        };
        add_new(&mut prefix.from, &predicate.implying);
        add_new(&mut prefix.whole, &predicate.redundant);
        let skipping = self.way_within(index, parts, unique, prefix);
        if cost::LOOKUP_MARGIN * skipping.total < way.total { skipping } else { way }
    }

    /// The way through an index within bounds.
    pub fn way_within(&self, index: IndexId, parts: &[KeyPart], unique: bool, prefix: Prefix) -> Way {
        let own = parts.iter().filter(|part| part.own).count();
        let Prefix { bounds, from, whole, seeks, found } = prefix;
        let equals = bounds.iter().filter(|bound| matches!(bound, Bound::Equal(_))).count();
        let is_whole = own > 0 && equals == own;
        let bounded: Vec<Expr> = from.iter().filter_map(|&conjunct| self.filter.get(conjunct).cloned()).collect();
        let selectivity = estimate::selectivity(&bounded, self.table, self.columns, self.known);
        let found = if is_whole && unique { 1.0 } else { found.unwrap_or(self.all * selectivity).max(1.0) };
        let is_primary = index == IndexId::PRIMARY;
        let covered = !is_primary && self.is_covered(index, parts, &whole);
        let checks = (self.filter.len() - whole.len()) as f64 * cost::CHECK;
        let is_global = self.table.is_placed_by_own_columns(index);
        let per_row = match (is_primary, covered) {
            (true, _) => cost::ROW,
            (false, true) => cost::ENTRY,
            (false, false) => cost::ENTRY + if is_global { cost::LOOKUP_ELSEWHERE } else { cost::LOOKUP },
        };
        let rows = self.kept.min(found);
        let in_order = self.wanted.order.and_then(|order| order.served(parts, &bounds));
        let reading = cost::SEEK * seeks + found * (per_row + checks);
        let (cost, total) = match (self.wanted.order, in_order) {
            (None, _) => (reading, reading),
            (Some(order), None) => (reading, reading + cost::sort(rows, order.limit)),
            (Some(order), Some(_)) => {
                // Reading ends with the last row that is wanted.
                let part = (order.limit / rows).min(1.0);
                let all = reading + found * cost::MERGE;
                (all, cost::SEEK * seeks + (all - cost::SEEK * seeks) * part)
            }
        };
        let point = is_whole && is_primary;
        let targets = if point { Targets::PartitionOf(equal_values(&bounds)) } else { Targets::All };
        let (filter, union) = (Vec::new(), Vec::new());
        let access = Access { index, bounds, filter, targets, point, in_order, covered, rows, cost, union };
        Way { access, whole, total, seeks, found }
    }

    /// Limits the first column without an equality by comparisons of rows. Gives the ranges that refine those limits.
    fn add_row_limits(&self, prefix: &mut Prefix, parts: &[KeyPart]) -> Vec<Bound> {
        let fixed = prefix.bounds.iter().take_while(|bound| !matches!(bound, Bound::Range { .. })).count();
        let limits = row_limits(self.filter, self.columns, &parts[fixed..]);
        if limits.is_empty() {
            return Vec::new();
        }
        let mut ranges = prefix.bounds.split_off(fixed);
        prefix.from.extend(limits.iter().filter(|limit| limit.apply(&mut ranges)).map(|limit| limit.conjunct));
        let further = ranges.split_off(1);
        prefix.bounds.extend(ranges);
        further
    }

    /// The bounds that the candidates make on these key columns.
    pub fn prefix(&self, parts: &[KeyPart], candidates: &[Candidate<'_>]) -> Prefix {
        let mut prefix = Prefix { seeks: 1.0, ..Prefix::default() };
        for (place, part) in parts.iter().enumerate() {
            // An index may have a column twice, and the conditions on it count once.
            if parts[..place].iter().any(|before| before.column == part.column) {
                break;
            }
            let data_type = part.data_type;
            if !data_type.has_ordered_keys() {
                break;
            }
            let fixed = equality(part.column, data_type, candidates).or_else(|| null(part.column, candidates));
            if let Some(Served { bound, from, whole, seeks }) = fixed {
                // Lists multiply: what would become too many seeks stays in the filter.
                let lists = matches!(bound, Bound::In(_)) && prefix.seeks > 1.0;
                let arrays = has_array(&bound) || prefix.bounds.iter().any(has_array);
                if lists && (arrays || prefix.seeks * seeks > LIST_MAX as f64) {
                    break;
                }
                prefix.seeks *= seeks;
                prefix.bounds.push(bound);
                prefix.from.extend(from);
                prefix.whole.extend(whole);
                continue;
            }
            let limits = match part.order {
                Some(order) => collated_range(part.column, order, candidates),
                None => range(part.column, data_type, candidates),
            };
            if let Some(Served { bound, from, whole, .. }) = limits {
                prefix.bounds.push(bound);
                prefix.from.extend(from);
                prefix.whole.extend(whole);
            }
            break;
        }
        prefix
    }

    /// Whether all that is read is in the entries of the index, in a form that gives the value back as it was.
    fn is_covered(&self, index: IndexId, parts: &[KeyPart], whole: &[usize]) -> bool {
        let Some(read) = self.wanted.read else { return false };
        let left = self.filter.iter().enumerate().filter(|(conjunct, _)| !whole.contains(conjunct));
        let mut needed = read.clone();
        left.for_each(|(_, part)| needed.extend(columns_of(part)));
        let included = self.table.index(index).map_or(&[][..], |index| &index.include);
        let is_included = |stored: usize| included.iter().any(|column| usize::from(column.0) == stored);
        // The value of a unique entry has the primary key too. Nodes that know no INCLUDE do not read it there.
        let primary = if included.is_empty() { Vec::new() } else { key_parts(self.table, IndexId::PRIMARY) };
        needed.iter().all(|&position| {
            // An entry has NULL where a merged row's generated column cannot be computed, and a read must fail.
            let stored = self.columns.get(position).filter(|stored| !self.table.is_computed(**stored));
            stored.is_some_and(|&stored| {
                is_included(stored) || parts.iter().chain(&primary).any(|part| part.column == stored && part.readable)
            })
        })
    }
}

fn equal_values(bounds: &[Bound]) -> Vec<Expr> {
    let values = bounds.iter().filter_map(|bound| match bound {
        Bound::Equal(value) => Some(value.clone()),
        _ => None,
    });
    values.collect()
}

fn add_new(conjuncts: &mut Vec<usize>, more: &[usize]) {
    for conjunct in more {
        if !conjuncts.contains(conjunct) {
            conjuncts.push(*conjunct);
        }
    }
}
