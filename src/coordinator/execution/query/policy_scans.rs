//! Tells the check of a statement (`state/policy_watch.rs`) when the scans of a query under row policies begin and end.

use crate::{
    base::{fiber, ids::TableId},
    coordinator::state::policy_watch::{OpenScan, PolicyWatch},
    error::Result,
    sql::{
        execute::{Executor, Source},
        expr::Expr,
        plan::{
            Bound, Gather, Node, Targets,
            coordinated::Nesting,
            expressions::{RoutineCalls, subplan_of, walk},
        },
        policy_reads::{PolicyScan, SettingReads},
    },
};
use std::{collections::BTreeSet, rc::Rc, sync::Arc};

/// When a scan has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    /// When its last row has passed the operators above it.
    LastRow,
    /// With its query. A join may read it before the item that changes a setting.
    Query,
    /// With its first rows. The select list above it has only one row, so it may choose the tenant for what follows.
    FirstRows,
}

/// A source of the executor that reads tables under policies.
struct Scanned {
    source: usize,
    /// Places in [`PolicyReads::scans`](crate::sql::policy_reads::PolicyReads::scans). They are taken when it begins.
    policies: Vec<usize>,
    end: End,
    open: Option<Rc<OpenScan>>,
}

/// The scans of one query.
pub struct PolicyScans {
    pub watch: Rc<PolicyWatch>,
    scans: Vec<Scanned>,
    /// The subplans that its operators name.
    subplans: BTreeSet<usize>,
    /// Its first row is its last, and its reader may never ask for another.
    has_one_row: bool,
}

impl PolicyScans {
    /// For a query that was just set up.
    pub fn new(watch: Option<&Rc<PolicyWatch>>, plan: &Node, executor: &Executor) -> Result<Option<Box<PolicyScans>>> {
        let Some(watch) = watch else { return Ok(None) };
        let (watch, scans, subplans) = (watch.clone(), Vec::new(), BTreeSet::new());
        let mut all = Box::new(PolicyScans { watch, scans, subplans, has_one_row: has_one_row(plan) });
        let mut early = Vec::new();
        all.add(plan, (End::LastRow, false), executor, &mut early);
        early.into_iter().try_for_each(|source| all.begin(source))?;
        Ok(Some(all))
    }

    /// Adds the scans of a plan. `early` gets the sources that have read settings by now, or will be started with the present ones.
    fn add(&mut self, node: &Node, (end, takes_one): (End, bool), executor: &Executor, early: &mut Vec<usize>) {
        let is_gate =
            matches!(node, Node::Nested { nesting, .. } if matches!(&**nesting, Nesting::Lateral(it) if it.is_gate));
        if !is_gate {
            self.note_subplans(node);
        }
        let may_change = RoutineCalls::of(node.expressions()) == RoutineCalls::Volatile;
        let above = match node {
            Node::Gather(Gather { input, .. }) => return self.add_source((node, input), end, executor, early),
            Node::Past(past) => return self.add_source((node, &past.plan), end, executor, early),
            Node::Project { input, .. } if may_change && (takes_one || has_one_row(input)) => (End::FirstRows, false),
            Node::Project { .. } => (end, takes_one),
            Node::Limit { limit: Some(limit), .. } => (end, is_one(limit)),
            Node::HashJoin { .. } | Node::LoopJoin { .. } | Node::MergeJoin { .. } | Node::Nested { .. }
                if !is_gate && end == End::LastRow =>
            {
                (End::Query, false)
            }
            _ if may_change && end == End::FirstRows => (End::LastRow, false),
            _ => (end, false),
        };
        // An inner plan is a query of its own.
        let own = if matches!(node, Node::Nested { .. }) { 1 } else { usize::MAX };
        for input in node.inputs().into_iter().take(own) {
            fiber::recurse(|| self.add(input, above, executor, early));
        }
    }

    fn note_subplans(&mut self, node: &Node) {
        node.expressions().into_iter().for_each(|expr| walk(expr, &mut |part| self.subplans.extend(subplan_of(part))));
    }

    fn add_source(&mut self, (node, plan): (&Node, &Arc<Node>), end: End, executor: &Executor, early: &mut Vec<usize>) {
        let mut tables: Vec<TableId> = Vec::new();
        for node in plan.operators() {
            self.note_subplans(node);
            if let Node::Scan(scan) = node {
                tables.push(scan.table.id);
            }
        }
        let mut of_targets = SettingReads::default();
        node.expressions().into_iter().for_each(|expr| of_targets.add(expr));
        let applies = |policy: &PolicyScan| policy.tables.iter().any(|table| tables.contains(table));
        let all = &self.watch.reads.scans;
        let policies = Vec::from_iter((0..all.len()).filter(|place| applies(&all[*place])));
        for (source, kind) in executor.sources().iter().enumerate() {
            let is_same = match kind {
                Source::Gather(gather) => Arc::ptr_eq(&gather.input, plan),
                Source::Past(past) => Arc::ptr_eq(&past.plan, plan),
                _ => false,
            };
            if is_same && !policies.is_empty() {
                self.scans.push(Scanned { source, policies: policies.clone(), end, open: None });
                early.extend((!executor.may_change_settings() || !of_targets.is_empty()).then_some(source));
            }
        }
    }

    /// The executor needs rows of a source.
    pub fn begin(&mut self, source: usize) -> Result<()> {
        for scan in self.scans.iter_mut().filter(|scan| scan.source == source && !scan.policies.is_empty()) {
            let (places, all) = (std::mem::take(&mut scan.policies), &self.watch.reads.scans);
            let policies = || places.iter().map(move |place| &all[*place]);
            // Each use of a table has subqueries of its own.
            let named = policies().filter(|policy| policy.subplans.keys().any(|it| self.subplans.contains(it)));
            let (reads, subplans) = (policies().map(|it| &it.reads), named.flat_map(|it| &it.subplans));
            scan.open = Some(self.watch.open(reads, subplans)?);
        }
        Ok(())
    }

    /// The executor gets rows of a source, or learns that it has no more.
    pub fn note_fed(&mut self, source: usize, has_rows: bool) {
        let ends = |end: End| end == End::FirstRows || end == End::LastRow && !has_rows;
        self.scans.retain(|scan| scan.source != source || !ends(scan.end));
    }

    /// The query gives rows.
    pub fn note_rows(&mut self) {
        if self.has_one_row {
            self.end();
        }
    }

    /// The query has given its last row.
    pub fn end(&mut self) {
        self.scans.clear();
    }
}

fn is_one(limit: &Expr) -> bool {
    matches!(limit, Expr::Literal { value, .. } if value.as_integer() == Some(1))
}

/// Whether a plan has at most one row, whatever the policies admit.
fn has_one_row(mut plan: &Node) -> bool {
    loop {
        plan = match plan {
            Node::Gather(Gather { targets: Targets::PartitionOf(_), .. }) => return true,
            Node::Limit { limit: Some(limit), .. } | Node::TopN { limit, .. } if is_one(limit) => return true,
            Node::Aggregate { groups, .. } => return groups.is_empty(),
            Node::Scan(scan) => {
                let fixed = scan.bounds.iter().take_while(|bound| matches!(bound, Bound::Equal(_))).count();
                return scan.table.index(scan.index).is_some_and(|index| index.unique && fixed >= index.columns.len());
            }
            Node::Gather(gather) => &gather.input,
            Node::Project { input, .. } | Node::Filter { input, .. } => input,
            _ => return false,
        };
    }
}
