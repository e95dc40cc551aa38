//! A planned statement: a query, a change of rows, or one of the statements that need no plan.

use super::{
    actor::Need,
    expr::{context::Draws, functions::locks::locked_table},
    plan::{
        ChangeFound, Delete, Field, Insert, Node, PointRead, Subplan, Update,
        estimate::Estimate,
        logical::Logical,
        write::{ChangeSource, WritePlan},
    },
    policy_reads::PolicyReads,
    utility::Utility,
};
use crate::{
    base::{ids::TableId, types::DataType},
    catalog::{Object, Privileges, trigger::TriggerTiming},
};
use std::sync::Arc;

/// A bound, planned statement, ready to run any number of times.
#[derive(Clone, Debug)]
pub struct Statement {
    pub body: Body,
    /// Types of `$1`, `$2` …, all decided.
    pub parameters: Vec<DataType>,
    /// Columns of the rows it returns; empty for none.
    pub fields: Vec<Field>,
    /// Tables it was planned with (id and descriptor version): when one changed, it is planned again.
    pub dependencies: Vec<(TableId, u32)>,
    /// Whether it asks for the size of a table or database, which must be estimated before it runs.
    pub reads_sizes: bool,
    pub multi_use: MultiUse,
    pub writes: Writes,
    pub draws: Draws,
    /// Set if its row policies may read settings.
    pub policy_reads: Option<Arc<PolicyReads>>,
    /// The tables that its locking clauses name, even if the plan has no use for them.
    pub locked_tables: Vec<TableId>,
    /// Subqueries in expressions. Those that are run once are run before the statement, in this order; their values are
    /// `Context::subplans`, and later ones may use earlier ones.
    pub subplans: Arc<[Subplan]>,
    /// What the optimizer expects of the plan in `body`.
    pub estimate: Estimate,
    /// The privileges that it takes to run it.
    pub needs: Vec<Need>,
    /// The constants among its new values that may fail (`bind/constants.rs`).
    pub constants: Vec<super::expr::Expr>,
    /// What runs in place of the plan in `body` whenever it can.
    pub program: Option<super::program::Program>,
    /// Set if the values of its parameters may give it a better plan.
    pub sensitivity: Option<Arc<super::optimize::parameters::Sensitivity<Statement>>>,
}

impl Statement {
    /// Whether it is to be planned again with the values of the next run.
    #[inline]
    pub fn wants_values(&self) -> bool {
        self.sensitivity.as_ref().is_some_and(|sensitivity| sensitivity.is_due())
    }

    /// Whether its routines, triggers or WITH queries may change a row before it comes to lock that row.
    #[inline]
    pub fn may_lock_own_changes(&self) -> bool {
        let writes_between_rows = |write: &WritePlan| {
            let inserts = write.change.iter().filter(|change| matches!(change.source, ChangeSource::Insert));
            let mut triggers = inserts.flat_map(|change| &change.rules.triggers);
            write.prelude.iter().any(|step| step.change.is_some())
                || triggers.any(|(trigger, _)| trigger.timing != TriggerTiming::After)
        };
        !self.locked_tables.is_empty()
            && (self.writes == Writes::Any || matches!(&self.body, Body::Write(write) if writes_between_rows(write)))
    }

    /// Whether it reads as of a time that only a plan for one run has.
    pub fn has_open_time(&self) -> bool {
        self.sensitivity.as_ref().is_some_and(|sensitivity| sensitivity.is_required())
    }
}

/// See [`Statement::locked_tables`].
pub(super) fn locked_tables<'p>(plans: impl Iterator<Item = &'p Logical>) -> Vec<TableId> {
    let mut tables = Vec::new();
    for (operator, _) in plans.flat_map(Logical::operators) {
        if let Logical::Filter { predicate, .. } = operator {
            tables.extend(predicate.iter().filter_map(locked_table));
        }
    }
    tables.sort_unstable();
    tables.dedup();
    tables
}

/// Whether a statement reads or writes the rows of multi-leader tables.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MultiUse {
    #[default]
    None,
    /// Beside those of other tables.
    Mixed,
    /// And of no other table, so it needs neither a snapshot nor the system tablet.
    Only,
}

/// Which tables a statement may write to or lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writes {
    None,
    /// Its dependencies, and what their triggers and foreign keys reach.
    Named,
    Any,
}

impl Writes {
    pub(super) fn of(body: &Body, needs: &[Need]) -> Writes {
        let mut writes = match body {
            Body::Define(_) => return Writes::Any,
            Body::Utility(Utility::Lock { .. }) => Writes::Named,
            _ => Writes::None,
        };
        let changes = |needed: Privileges| {
            [Privileges::INSERT, Privileges::UPDATE, Privileges::DELETE].into_iter().any(|it| needed.contains(it))
        };
        for need in needs {
            match *need {
                Need::Routine { may_write: true, .. } => return Writes::Any,
                // The view may have a trigger.
                Need::Named(Object::View(_), needed) if changes(needed) => return Writes::Any,
                Need::Table(_, needed) | Need::ThroughView(_, _, needed) if changes(needed) => writes = Writes::Named,
                _ => {}
            }
        }
        writes
    }
}

/// What a statement does.
#[derive(Clone, Debug)]
pub enum Body {
    Query(Node),
    /// A SELECT of one table's row by its whole primary key: the short path.
    PointRead(PointRead),
    Insert(Insert),
    Update(Update),
    Delete(Delete),
    ChangeFound(ChangeFound),
    /// Any change through the write pipeline.
    Write(Box<WritePlan>),
    Explain(Explain),
    /// Anything that changes the catalog.
    Define(crate::sql::define::Define),
    /// Transactions, settings, cursors, COPY, and so on.
    Utility(Utility),
}

impl Body {
    /// Whether it changes rows.
    pub fn is_change(&self) -> bool {
        matches!(self, Body::Insert(_) | Body::Update(_) | Body::Delete(_) | Body::ChangeFound(_) | Body::Write(_))
    }

    /// The name of a statement that changes rows, as tags and messages have it.
    pub fn command(&self) -> &'static str {
        match self {
            Body::Insert(_) => "INSERT",
            Body::Update(_) | Body::ChangeFound(ChangeFound { updated: Some(_), .. }) => "UPDATE",
            Body::Write(write) => write.change.as_ref().map_or("SELECT", |change| change.source.command()),
            _ => "DELETE",
        }
    }
}

/// EXPLAIN.
#[derive(Clone, Debug)]
pub struct Explain {
    pub statement: Box<Statement>,
    pub shape: ExplainShape,
}

/// What EXPLAIN is asked to show.
#[derive(Clone, Copy, Debug)]
pub struct ExplainShape {
    /// Run the statement and show what happened.
    pub analyze: bool,
    pub verbose: bool,
    pub costs: bool,
    /// Beside what operators did, how long it took them.
    pub timing: bool,
    /// Figures of the whole run.
    pub summary: bool,
    pub format: ExplainFormat,
}

/// Forms of a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExplainFormat {
    Text,
    Json,
}
