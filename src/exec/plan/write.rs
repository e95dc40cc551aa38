//! Plans for the write pipeline: statements whose rows the coordinator changes, and what a table requires of its rows.

use super::expressions::RoutineCalls;
use super::{Node, OnConflict, Subplan, recheck::Recheck};
use crate::{
    base::{ids::IndexId, types::DataType},
    catalog::{
        Table,
        index::Outdated,
        trigger::{Trigger, TriggerEvent},
    },
    sql::expr::Expr,
};
use std::{borrow::Cow, collections::BTreeMap, sync::Arc};

/// INSERT, UPDATE, DELETE or MERGE through the pipeline, or any statement with data-modifying WITH queries.
#[derive(Clone, Debug)]
pub struct WritePlan {
    /// The rows of `change`, as [`ChangeSource`] describes them; without a change, the result.
    pub input: Node,
    pub change: Option<Change>,
    pub needs: Needs,
    /// The data-modifying WITH queries, and the subplans that must run after those or after BEFORE STATEMENT triggers. By number.
    pub prelude: Arc<[PreludeStep]>,
    /// Only without a prelude.
    pub recheck: Option<Arc<Recheck>>,
}

/// The steps of the prelude that one part of a statement reads, by their places in it, in the order in which they run.
#[derive(Clone, Debug, Default)]
pub struct Needs {
    /// The subqueries of its input and of its policies.
    pub input: Vec<usize>,
    /// The subqueries and WITH queries of DO UPDATE.
    pub conflict: Vec<usize>,
    /// The subqueries of check options and RETURNING.
    pub rows: Vec<usize>,
}

/// A subplan that the pipeline runs.
#[derive(Clone, Debug)]
pub struct PreludeStep {
    pub number: usize,
    pub subplan: Subplan,
    /// If there is one, the subplan gives its rows, and readers of the subplan get the records that it returns.
    pub change: Option<Change>,
    /// Of the change.
    pub needs: Needs,
    /// The order of its rows among those of its readers can be observed, so it changes one row for each that is read.
    pub is_stepwise: bool,
}

/// What is done with the rows of a query.
#[derive(Clone, Debug)]
pub struct Change {
    pub rules: Arc<TableRules>,
    pub source: ChangeSource,
    pub conflict: Option<Arc<Conflict>>,
    /// The check options of the views that are written through, with their names. Over the live columns.
    pub view_checks: Option<(Vec<String>, RowProgram)>,
    /// Present if row-level security binds the role.
    pub policies: Option<Arc<PolicyChecks>>,
    /// Over the live columns, with their new values, and what follows them in the input, or with `conflict` `xmax`.
    pub returning: Option<RowProgram>,
    /// Nothing else writes while its rows are inserted, so they may go on as a bulk load.
    pub may_load: bool,
    /// The routines that compute its input.
    pub input_calls: RoutineCalls,
    /// Those of `conflict`, `view_checks`, `policies` and `returning`.
    pub row_calls: RoutineCalls,
}

/// In RETURNING, the live columns of the old row begin at this position, and those of the new row at twice it. They are NULL if there
/// is no such row.
pub const OLD_ROW: usize = 1 << 24;
pub const NEW_ROW: usize = 2 * OLD_ROW;
/// The place in either row that says whether there is such a row.
pub const HAS_ROW: usize = OLD_ROW - 1;
/// The position of `merge_action()`.
pub const ACTION: usize = 3 * OLD_ROW;

/// What a table's policies require of the rows of a change. Each program reads stored positions, and gives the message of a row's
/// violation or NULL.
#[derive(Debug, Default)]
pub struct PolicyChecks {
    pub inserted: Option<RowProgram>,
    pub updated: Option<RowProgram>,
    /// For the existing rows that MERGE and ON CONFLICT find. UPDATE and DELETE do not find those that would fail.
    pub before_update: Option<RowProgram>,
    pub before_delete: Option<RowProgram>,
    /// For the new rows of a multi-leader table, which may replace any row with their key. It reads only the key.
    pub replaced: Option<RowProgram>,
}

impl PolicyChecks {
    /// All of its programs.
    pub fn programs(&self) -> impl Iterator<Item = &RowProgram> {
        [&self.inserted, &self.updated, &self.before_update, &self.before_delete, &self.replaced].into_iter().flatten()
    }
}

/// The kind of a change, and the columns of its input. All begin with the table's live columns.
#[derive(Clone, Debug)]
pub enum ChangeSource {
    /// The new row.
    Insert,
    /// The old row, its key, columns for RETURNING, and new values for these stored positions. A row may come several
    /// times: the first one counts.
    Update(Vec<usize>),
    /// The same without new values.
    Delete,
    /// The old row and its key or NULLs, the number of the action, the live columns of the new row, and columns for RETURNING.
    Merge(Vec<MergeAction>),
}

/// A WHEN clause of MERGE.
#[derive(Clone, Debug)]
pub enum MergeAction {
    Insert,
    /// Of these stored positions.
    Update(Vec<usize>),
    Delete,
}

impl ChangeSource {
    /// The events of [`Change::events`] without that of ON CONFLICT.
    pub fn events(&self) -> Vec<(TriggerEvent, Vec<usize>)> {
        let of_action = |action: &MergeAction| match action {
            MergeAction::Insert => (TriggerEvent::Insert, Vec::new()),
            MergeAction::Update(positions) => (TriggerEvent::Update, positions.clone()),
            MergeAction::Delete => (TriggerEvent::Delete, Vec::new()),
        };
        match self {
            ChangeSource::Insert => vec![(TriggerEvent::Insert, Vec::new())],
            ChangeSource::Update(positions) => vec![(TriggerEvent::Update, positions.clone())],
            ChangeSource::Delete => vec![(TriggerEvent::Delete, Vec::new())],
            ChangeSource::Merge(actions) => actions.iter().map(of_action).collect(),
        }
    }

    /// Its name in tags and messages.
    pub fn command(&self) -> &'static str {
        match self {
            ChangeSource::Insert => "INSERT",
            ChangeSource::Update(_) => "UPDATE",
            ChangeSource::Delete => "DELETE",
            ChangeSource::Merge(_) => "MERGE",
        }
    }

    /// Its name in EXPLAIN.
    pub fn title(&self) -> &'static str {
        match self {
            ChangeSource::Insert => "Insert",
            ChangeSource::Update(_) => "Update",
            ChangeSource::Delete => "Delete",
            ChangeSource::Merge(_) => "Merge",
        }
    }
}

impl Change {
    /// The events for which statement triggers fire, in the order of BEFORE triggers, with the assigned positions.
    pub fn events(&self) -> Vec<(TriggerEvent, Vec<usize>)> {
        let mut events = self.source.events();
        let update = self.conflict.as_ref().and_then(|conflict| conflict.update.as_ref());
        events.extend(update.map(|update| (TriggerEvent::Update, update.positions.clone())));
        events.sort_by_key(|(event, _)| (*event != TriggerEvent::Insert, *event != TriggerEvent::Update));
        events
    }
}

/// ON CONFLICT.
#[derive(Clone, Debug)]
pub struct Conflict {
    pub clause: OnConflict,
    pub update: Option<Arc<ConflictPrograms>>,
}

/// DO UPDATE, over the live columns of the existing row and then those of the proposed one.
#[derive(Clone, Debug)]
pub struct ConflictPrograms {
    pub condition: Option<RowProgram>,
    /// The stored positions of `values`.
    pub positions: Vec<usize>,
    pub values: RowProgram,
}

/// Expressions that the coordinator evaluates for rows that it holds.
#[derive(Clone, Debug)]
pub struct RowProgram {
    /// The columns of those rows that the expressions read, in the order in which they number them.
    pub inputs: Vec<(usize, DataType)>,
    pub expressions: Vec<Expr>,
    /// With correlated subqueries: a plan that computes the expressions, and the slot from which it reads the rows.
    pub query: Option<(usize, Node)>,
    /// For the stored SQL of a table: the routines on which the role that evaluates it needs EXECUTE, inlined ones included.
    pub routines: Vec<u32>,
}

impl RowProgram {
    /// The program with only the expressions that read a wanted position.
    pub fn reading(&self, is_wanted: impl Fn(usize) -> bool) -> Cow<'_, RowProgram> {
        let wanted: Vec<bool> = self.inputs.iter().map(|(position, _)| is_wanted(*position)).collect();
        if !wanted.contains(&false) {
            return Cow::Borrowed(self);
        }
        let mut program = self.clone();
        program.expressions.retain(|it| super::expressions::columns_of(it).into_iter().any(|place| wanted[place]));
        Cow::Owned(program)
    }
}

/// The stored SQL of a table, bound. All programs read stored positions.
#[derive(Debug)]
pub struct TableRules {
    pub table: Arc<Table>,
    /// For errors.
    pub schema: String,
    /// The descriptor stands for a view with INSTEAD OF triggers, which has no rows of its own.
    pub is_view: bool,
    /// The stored positions of the live columns.
    pub live: Vec<usize>,
    /// Fails for a value that its domain does not admit.
    pub domains: Option<RowProgram>,
    /// Generated columns: their positions and values.
    pub generated: Option<(Vec<usize>, RowProgram)>,
    /// CHECK constraints, ordered by name.
    pub checks: Option<(Vec<String>, RowProgram)>,
    /// One value for each of [`Table::index_expressions`].
    pub index_values: Option<RowProgram>,
    /// The indexes whose entries this node cannot trust.
    pub outdated: BTreeMap<IndexId, Outdated>,
    /// In the order in which they fire, each with its WHEN over the old and then the new row.
    pub triggers: Vec<(Trigger, Option<RowProgram>)>,
}

impl TableRules {
    /// All of its programs.
    pub fn programs(&self) -> impl Iterator<Item = &RowProgram> {
        let conditions = self.triggers.iter().filter_map(|(_, condition)| condition.as_ref());
        let generated = self.generated.iter().map(|(_, program)| program);
        let checks = self.checks.iter().map(|(_, program)| program);
        self.domains.iter().chain(generated).chain(checks).chain(&self.index_values).chain(conditions)
    }
}
