//! The write pipeline: the one way from changed rows to writes for tables with constraints, generated columns, triggers or
//! computed index keys, and for statements whose rows come from a query.
//!
//! A [`rows::Stage`] takes rows through domain checks, BEFORE triggers, generated columns, NOT NULL, CHECK and index keys,
//! and leaves writes in the [`Output`] and events in a queue. At the end of the statement [`events`] runs the queue: foreign
//! keys with their actions, deferrable unique keys, and AFTER triggers. Actions are rows for further stages, whose events
//! form the next round. Deferred events move to the transaction (`state/constraints`).
//!
//! Invariants:
//! - Writes are sent before a trigger or a routine is called and before the pipeline reads, so that these see them. Only a BEFORE
//!   trigger that turns out to do nothing but compute is called earlier.
//! - A view is followed by a new statement number, so a query never sees the writes that its own rows cause.
//! - A row is written only if it still has the values that were read. Other transactions are caught by the tablets, and
//!   nested statements of this one by [`rows`].
//!
//! Start at [`statement::run_write`].

pub(super) mod changed;
mod chunk_locks;
mod chunks;
mod conflict;
pub mod deferred;
mod event_queue;
mod events;
mod failover;
mod foreign_keys;
mod lookup;
mod outdated;
mod output;
mod part;
pub(super) mod policies;
pub mod program;
mod repeats;
mod row_locks;
pub mod rows;
mod run;
pub mod statement;
mod transitions;
pub mod triggers;
mod unique;
pub mod validate;

pub use events::finish;
pub use foreign_keys::Reference;
pub use row_locks::mode_of;

use crate::{
    base::ids::TableId,
    coordinator::execution::{Execution, nested::held_rows::HeldRows, plan::with_bind_context},
    error::{Error, Result},
    fragment::scratch::KeyMap,
    sql::{
        BindContext,
        bind::write_rules::table_rules,
        expr::Context,
        plan::{expressions::RoutineCalls, write::TableRules},
    },
};
use event_queue::EventQueue;
use output::Output;
use std::{collections::BTreeMap, rc::Rc, sync::Arc};
use transitions::Transitions;
use triggers::StatementTriggers;

/// The state of one statement's changes.
pub struct Pipeline {
    pub context: Arc<Context>,
    pub output: Output,
    events: EventQueue,
    statement_triggers: StatementTriggers,
    transitions: Transitions,
    /// Of the tables that events have needed so far.
    rules: BTreeMap<TableId, Arc<TableRules>>,
    /// `session_replication_role` is `replica`: foreign keys and ordinary triggers are off.
    as_replica: bool,
    /// What the statement calls for each row of the stages that are being made, besides the rules of their table.
    pub calls: RoutineCalls,
    /// The keys of updated and deleted rows that another part of the statement may meet, and must skip.
    changed: KeyMap,
    /// Present while many AFTER triggers are called.
    held_rows: Option<Rc<HeldRows>>,
}

impl Pipeline {
    /// Numbers the statement, so the view that it reads must be taken before.
    pub fn new(execution: &mut Execution<'_>, context: Arc<Context>) -> Pipeline {
        Pipeline {
            context,
            output: Output::new(execution),
            events: EventQueue::new(execution.connection.core.shard.scratch().budget()),
            statement_triggers: StatementTriggers::default(),
            transitions: Transitions::default(),
            rules: BTreeMap::new(),
            calls: RoutineCalls::None,
            changed: changed::key_map(execution),
            held_rows: None,
            as_replica: is_replica(execution),
        }
    }

    /// For work that belongs to no planned statement.
    fn without_statement(execution: &mut Execution<'_>) -> Pipeline {
        let outer = execution.state.context.take();
        let context = execution.context(Vec::new());
        execution.state.context = outer.or(execution.state.context.take());
        Pipeline::new(execution, context)
    }

    /// The rules of a table as the transaction's catalog has it.
    pub async fn rules_of(&mut self, execution: &Execution<'_>, id: TableId) -> Result<Arc<TableRules>> {
        let table = execution.connection.catalog().table(id).cloned().ok_or_else(table_is_gone)?;
        if let Some(rules) = self.rules.get(&id).filter(|rules| rules.table.version == table.version) {
            return Ok(rules.clone());
        }
        let rules = Arc::new(bind(execution, |context| table_rules(&table, context)).await?);
        self.rules.insert(id, rules.clone());
        Ok(rules)
    }
}

/// Whether `session_replication_role` is `replica`.
pub fn is_replica(execution: &Execution<'_>) -> bool {
    execution.connection.settings.get("session_replication_role").is_some_and(|role| role == "replica")
}

/// Binds or plans with the transaction's catalog.
pub async fn bind<T>(execution: &Execution<'_>, work: impl FnOnce(&BindContext<'_>) -> Result<T>) -> Result<T> {
    let (connection, catalog) = (&*execution.connection, execution.connection.catalog());
    connection.preemptible().run(|| with_bind_context(connection, &catalog, connection.settings.style(), work)).await
}

fn table_is_gone() -> Error {
    crate::txn::stale_snapshot().with_detail("A table that the statement changes was dropped meanwhile.")
}
