//! Syntax trees → bound statements: every name resolved, every type and cast decided.
//!
//! The rules are PostgreSQL's: unknown literals and parameters take their type from where they stand, casts are
//! implicit, of assignment or explicit, and errors carry its SQLSTATE, words, position and hint. Binding reads the
//! catalog and nothing else; it evaluates nothing (constants are folded by [`optimize`](super::optimize)).
//!
//! Invariants: a bound [`Expr`] has no `Unknown` type in it; columns name positions of their operator's input;
//! statements that come out hold no reference to the text.
//!
//! Start at [`statement`]. Queries are in [`select`] and [`query`], their tables in [`from`], expressions in
//! [`expression`], types and casts in [`coerce`]. [`Binder`] binds those and DML;
//! [`ddl`], [`copy`] and [`utility`] are functions that call it.

mod aggregate;
pub(crate) mod aggregate_call;
pub(crate) mod anonymous_rows;
mod arguments;
pub(crate) mod assignment;
mod call;
mod call_collation;
pub(super) mod citext;
mod clauses;
mod coerce;
mod collation;
mod column_needs;
mod compare;
mod composite;
mod conflict;
pub mod constants;
mod context;
pub(super) mod copy;
pub mod ddl;
mod dispatch;
pub(crate) mod domain;
pub mod draws;
mod errors;
pub(crate) mod expansion;
mod expression;
mod folding;
pub mod foreign_key;
pub(crate) mod frame;
mod from;
pub(crate) mod function_source;
mod gate;
mod generate;
pub(crate) mod grouping_sets;
pub mod index_routines;
pub mod index_zones;
mod insert;
mod join;
pub(crate) mod json_domains;
mod key_shift;
mod lateral;
pub(crate) mod lazy_subquery;
mod literal;
mod literal_text;
pub mod literal_values;
mod lock_privileges;
mod lock_table;
pub(crate) mod locking;
pub(crate) mod lookup;
pub(crate) mod merge;
mod modify;
mod multi;
mod multi_policies;
pub mod multi_rules;
pub mod new_values;
mod order;
pub(crate) mod ordered_set;
pub mod outdated_indexes;
pub(super) mod output_name;
pub mod overloads;
pub(super) mod planning;
mod policies;
pub(crate) mod policy_sql;
mod position;
mod power;
mod presence;
mod query;
mod refusal;
mod relation;
mod result_fields;
pub(crate) mod routine;
pub mod routine_sql;
pub mod row_comparison;
pub(crate) mod row_identity;
mod row_identity_texts;
pub(crate) mod rows;
mod scope;
mod select;
pub(crate) mod select_state;
pub(crate) mod sequence;
pub mod sessionless;
pub(crate) mod set_calls;
mod set_operation;
mod setting_changes;
mod setting_order;
mod share;
mod size;
mod special;
mod sql_json;
pub mod stored;
mod subquery;
mod system_time;
mod table_function;
pub(crate) mod table_sample;
pub(crate) mod target;
pub(super) mod trace;
pub(crate) mod transition;
pub(crate) mod unlisted;
mod utility;
pub(crate) mod view;
pub(crate) mod view_target;
pub(crate) mod window;
mod with;
pub(crate) mod write;
pub mod write_rules;
mod written_domain;

use super::{
    actor::Need,
    expr::{Aggregate, Expr},
    parse::{Parsed, SourceText},
    plan::{
        Field, OnConflict,
        logical::{BoundSubplan, Logical},
        write::PolicyChecks,
    },
    statement::ExplainShape,
};
use crate::{
    base::{
        ids::TableId,
        limits,
        sqlstate::SqlState,
        text::Style,
        types::{DataType, TypeKind},
    },
    catalog::{Object, Privileges, Table},
    error::{Error, Result},
};
use dispatch::bind_tree;
use sqlparser::tokenizer::Span;
use std::{cell::Cell, collections::BTreeMap, sync::Arc};
use subquery::Around;
use with::With;

pub use context::{BindContext, BindState};
pub use ddl::placement::is_placement_option;

/// What a statement was bound into.
#[derive(Debug)]
pub enum Bound {
    Query(Query),
    /// Input rows have one column per column of the table that is not dropped.
    Insert {
        table: Arc<Table>,
        input: Logical,
        on_conflict: Option<OnConflict>,
        returning: Option<Returning>,
        policies: Option<Arc<PolicyChecks>>,
    },
    Update {
        table: Arc<Table>,
        input: Logical,
        assignments: Vec<(usize, Expr)>,
        returning: Option<Returning>,
    },
    Delete {
        table: Arc<Table>,
        input: Logical,
        returning: Option<Returning>,
    },
    /// As [`ChangeFound`](super::plan::ChangeFound).
    ChangeFound {
        table: Arc<Table>,
        input: Logical,
        updated: Option<Vec<usize>>,
        returning: Option<Returning>,
        policies: Option<Arc<PolicyChecks>>,
    },
    Write(Box<write::BoundWrite>),
    Explain {
        statement: Box<Bound>,
        shape: ExplainShape,
    },
    Define(super::define::Define),
    Utility(super::utility::Utility),
    CopyQuery(Query, super::utility::CopyOptions),
}

impl Bound {
    /// The plan of the rows that it gives, or changes after it has found them.
    pub fn plan_mut(&mut self) -> Option<&mut Logical> {
        match self {
            Bound::Query(query) | Bound::CopyQuery(query, _) => Some(&mut query.plan),
            Bound::Insert { input, .. } | Bound::ChangeFound { input, .. } => Some(input),
            Bound::Write(write) => Some(&mut write.input),
            Bound::Explain { statement, .. } => statement.plan_mut(),
            // Those that need more than a scan to find their rows are `Write`.
            Bound::Update { .. } | Bound::Delete { .. } | Bound::Define(_) | Bound::Utility(_) => None,
        }
    }

    /// The same, or the scan of a change that runs in fragments.
    pub fn input_mut(&mut self) -> Option<&mut Logical> {
        match self {
            Bound::Update { input, .. } | Bound::Delete { input, .. } => Some(input),
            Bound::Explain { statement, .. } => statement.input_mut(),
            other => other.plan_mut(),
        }
    }
}

/// A bound query.
#[derive(Clone, Debug)]
pub struct Query {
    pub plan: Logical,
    pub fields: Vec<Field>,
}

/// RETURNING: expressions over the table's columns that are not dropped.
#[derive(Clone, Debug)]
pub struct Returning {
    pub expressions: Vec<Expr>,
    pub fields: Vec<Field>,
}

/// A bound statement with what belongs to all of it.
#[derive(Debug)]
pub struct BoundStatement {
    pub bound: Bound,
    pub parameters: Vec<DataType>,
    pub subplans: Vec<BoundSubplan>,
    pub dependencies: Vec<(TableId, u32)>,
    pub reads_sizes: bool,
    pub needs: Vec<Need>,
    pub constants: Vec<Expr>,
}

/// Binds a statement. `parameter_types` are those that the client declared.
pub fn statement(
    parsed: &Parsed,
    context: &BindContext<'_>,
    parameter_types: &[Option<DataType>],
) -> Result<BoundStatement> {
    if parameter_types.len() > limits::PARAMETERS_MAX {
        return Err(Error::new(SqlState::TOO_MANY_ARGUMENTS, "too many parameters"));
    }
    let own = parsed.with_own_tree()?;
    let parsed = own.as_ref().unwrap_or(parsed);
    let folded = parsed.with_unicode_folding(|name| folding::is_stored_in_lower_case(context, name))?;
    let parsed = folded.as_ref().unwrap_or(parsed);
    let forbids_early_calls = Cell::new(false);
    let bind = |row_identity| {
        let lookup = lookup::Lookup::of(&parsed.source.variables.resolution);
        let mut binder = Binder::with_lookup(context, &parsed.source, lookup);
        (binder.parameters, binder.row_identity) = (parameter_types.to_vec(), row_identity);
        binder.setting_changes.forbids_early_calls = forbids_early_calls.get();
        let state = context.state;
        let bound = state.with_needs(|| state.nested(|| parsed.with_stack(|| bind_tree(&mut binder, parsed.tree()))));
        let found = std::mem::take(&mut binder.row_identity);
        if binder.setting_changes.has_stale_call(context) {
            forbids_early_calls.set(true);
        }
        (bound.and_then(|(bound, needs)| binder.finish(bound, needs)), found)
    };
    let bind_whole = || match parsed.source.names_row_identity() {
        true => row_identity::bind_either_way(context, bind),
        false => bind(Default::default()).0,
    };
    let marked = || context.state.marked_tables.borrow().len();
    let (marked_before, bound) = (marked(), bind_whole()?);
    // A change of settings may be written after the call that it affects, and a whole-row reference follows its join.
    if forbids_early_calls.get() || marked() > marked_before { bind_whole() } else { Ok(bound) }
}

/// The state of binding the queries and expressions in one text of a statement.
pub(in crate::sql) struct Binder<'a> {
    pub(super) context: &'a BindContext<'a>,
    pub(super) source: &'a SourceText,
    /// How literals are read; `None` in a stored DEFAULT, whose text is not the session's.
    style: Option<&'a Style>,
    /// Types of `$1`, `$2` …, as far as they are declared or were found.
    parameters: Vec<Option<DataType>>,
    subplans: Vec<BoundSubplan>,
    /// The queries around the subquery that is being bound, the innermost last.
    around: Vec<Around>,
    dependencies: Vec<(TableId, u32)>,
    with: With,
    select: select_state::SelectState,
    modifying_with: write::ModifyingWith,
    lookup: lookup::Lookup,
    row_identity: row_identity::RowIdentity,
    /// Aggregate calls of the SELECT that is being bound, where they are allowed.
    aggregates: Option<Vec<Aggregate>>,
    /// The expression that is being bound may be a key of GROUP BY, or be matched to one.
    may_be_grouped: bool,
    /// Columns read outside aggregate calls in the SELECT that is being bound: where, and by what name.
    read: BTreeMap<usize, (Span, String)>,
    /// Relations in the FROM clause that is being bound, so far.
    relations: usize,
    /// Calls of volatile functions so far: what was bound while their number grew is volatile.
    volatile_calls: usize,
    setting_changes: setting_changes::SettingChanges,
    /// Whether a function that gives the size of a table or database is called.
    reads_sizes: bool,
    /// See [`constants::collect`].
    constants: Vec<Expr>,
}

impl<'a> Binder<'a> {
    pub(super) fn new(context: &'a BindContext<'a>, source: &'a SourceText) -> Binder<'a> {
        Binder {
            context,
            source,
            style: None,
            parameters: Vec::new(),
            subplans: Vec::new(),
            around: Vec::new(),
            dependencies: Vec::new(),
            with: With::default(),
            select: select_state::SelectState::default(),
            modifying_with: write::ModifyingWith::default(),
            lookup: lookup::Lookup::default(),
            row_identity: row_identity::RowIdentity::default(),
            aggregates: None,
            may_be_grouped: false,
            read: BTreeMap::new(),
            relations: 0,
            volatile_calls: 0,
            setting_changes: setting_changes::SettingChanges::default(),
            reads_sizes: false,
            constants: Vec::new(),
        }
    }

    /// Literals are read in the session's style, unless the text is replayed.
    fn with_lookup(context: &'a BindContext<'a>, source: &'a SourceText, lookup: lookup::Lookup) -> Binder<'a> {
        Binder { style: lookup.replayed().is_none().then_some(context.style), lookup, ..Binder::new(context, source) }
    }

    fn finish(mut self, mut bound: Bound, needs: Vec<Need>) -> Result<BoundStatement> {
        with::expand(&self.with, bound.plan_mut(), &mut self.subplans)?;
        if self.setting_changes.are_possible || matches!(&bound, Bound::Write(write) if !write.with.is_empty()) {
            let subplans = self.subplans.iter_mut().map(|subplan| &mut subplan.plan);
            bound.plan_mut().into_iter().chain(subplans).for_each(locking::lock_below_limits);
        }
        let of_settings = match self.setting_changes.are_possible {
            true => setting_order::order(
                bound.plan_mut(),
                &mut self.subplans,
                self.setting_changes.with_queries,
                self.context,
            )?,
            false => Default::default(),
        };
        gate::add_gates(bound.plan_mut(), &mut self.subplans, of_settings)?;
        for plan in bound.plan_mut().into_iter().chain(self.subplans.iter_mut().map(|subplan| &mut subplan.plan)) {
            row_comparison::in_operators(plan, self.context.catalog);
        }
        let mut parameters = Vec::with_capacity(self.parameters.len());
        for (index, decided) in self.parameters.into_iter().enumerate() {
            let Some(data_type) = decided.filter(|data_type| data_type.kind != TypeKind::Unknown) else {
                let message = format!("could not determine data type of parameter ${}", index + 1);
                return Err(Error::new(SqlState::INDETERMINATE_DATATYPE, message));
            };
            parameters.push(data_type);
        }
        Ok(BoundStatement {
            bound,
            parameters,
            subplans: self.subplans,
            dependencies: self.dependencies,
            reads_sizes: self.reads_sizes,
            needs,
            constants: self.constants,
        })
    }

    /// Notes that the statement depends on a table.
    fn depend(&mut self, table: &Table) {
        let dependency = (table.id, table.version);
        if !self.dependencies.contains(&dependency) {
            self.dependencies.push(dependency);
        }
    }

    /// Notes that the role that runs the statement must have privileges on a table.
    fn need(&mut self, table: &Table, privileges: Privileges) {
        self.need_on(Object::Table(table.id), privileges);
    }

    /// Puts the position of a piece of the tree on an error that has none.
    pub(super) fn at(&self, error: Error, span: Span) -> Error {
        self.source.at(error, span)
    }

    /// A feature that is known and not there, at its place.
    fn unsupported(&self, what: &str, span: Span) -> Error {
        self.at(Error::unsupported(what), span)
    }

    /// 42601 for syntax of another database.
    fn other_dialect(&self, what: &str, span: Span) -> Error {
        refusal::other_dialect(self.source, what, span)
    }

    /// An error at a piece of the tree.
    pub(super) fn error(&self, state: SqlState, message: impl Into<String>, span: Span) -> Error {
        self.source.error(state, message, span)
    }
}
