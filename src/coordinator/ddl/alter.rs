//! ALTER TABLE: runs its actions in order, and has those that concern the table as a whole.
//!
//! Adding and dropping columns changes the description only: rows say which version they were written with, and a row
//! from before a column existed has that column's `missing` value. A primary key decides where rows lie, so adding one
//! writes all rows again in a new storage; so does adding a column whose default differs from row to row.

use super::{
    column, constraint,
    edit::{bound, change_table, current_table, skipping},
    expiry, fill, like, not_null, publishing, quorums, replication, retype,
};
use crate::{
    base::{boxed::boxed, ids::TableId, sqlstate::SqlState},
    catalog::{Object, Table, TableKind, TriggerFiring},
    coordinator::{dml, execution::Execution},
    error::{Error, Result},
    sql::{
        BindContext,
        bind::{
            draws::SequenceUses,
            new_values::{added_value, converted_value},
        },
        expr::Expr,
        plan::expressions::needs_coordinator,
        syntax::table_change::{AlterTable, Triggers},
    },
};

/// Whether a table may have rows that a new constraint or index must be checked against.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Rows {
    /// The running statement creates it.
    None,
    Some,
}

pub async fn alter_table(execution: &mut Execution<'_>, id: TableId, actions: &[AlterTable]) -> Result<()> {
    dml::check_no_pending_events(execution, &*current_table(execution, id)?, "ALTER TABLE")?;
    let gives_values = |action: &&AlterTable| matches!(action, AlterTable::AddColumn { .. } | AlterTable::SetTypes(_));
    let (has_several, mut earlier) = (actions.iter().filter(gives_values).count() > 1, Vec::new());
    for action in actions {
        let old = current_table(execution, id)?;
        run_action(execution, id, action, Rows::Some).await?;
        if has_several && gives_values(&action) {
            boxed(refuse_seen_draws(execution, &old, action, &mut earlier)).await?;
        }
    }
    Ok(())
}

/// Each action computes its values for all rows before the next one starts, while PostgreSQL computes all values row by row.
/// That shows if one reads a sequence that another draws from. `earlier` collects the values that may do either.
async fn refuse_seen_draws(
    execution: &mut Execution<'_>,
    old: &Table,
    action: &AlterTable,
    earlier: &mut Vec<Expr>,
) -> Result<()> {
    let new = current_table(execution, old.id)?;
    let check = |bind: &BindContext<'_>| {
        let mut own = match action {
            AlterTable::SetTypes(changes) => {
                changes.iter().filter_map(|change| converted_value(old, change, bind).ok()).collect()
            }
            _ => Vec::from_iter(new.columns.last().map(|column| added_value(&new, column, bind)).transpose()?),
        };
        own.retain(needs_coordinator);
        let is_seen = !own.is_empty()
            && !earlier.is_empty()
            && (SequenceUses::may_see(&own, earlier, bind) || SequenceUses::may_see(earlier, &own, bind));
        earlier.extend(own);
        Ok(is_seen)
    };
    if bound(execution, check).await? && !fill::is_empty(execution, &new).await? {
        return Err(Error::unsupported("reading a sequence that another action of the same ALTER TABLE draws from")
            .with_hint("Add the columns in separate statements, and copy the drawn values with UPDATE."));
    }
    Ok(())
}

pub async fn run_action(execution: &mut Execution<'_>, id: TableId, action: &AlterTable, rows: Rows) -> Result<()> {
    execution.connection.cancel.check()?;
    execution.connection.core.shard.env().yield_if_needed().await;
    // Boxed: it has room for a rewrite and for a validation.
    boxed(dispatch(execution, id, action, rows)).await
}

async fn dispatch(execution: &mut Execution<'_>, id: TableId, action: &AlterTable, rows: Rows) -> Result<()> {
    use AlterTable as A;
    let table = &current_table(execution, id)?;
    match action {
        A::AddColumn { column } => column::add(execution, table, column).await,
        A::DropColumn { name, if_exists, cascade } => {
            column::remove(execution, table, name, *if_exists, *cascade).await
        }
        A::Column { name, change } => column::change(execution, table, name, change).await,
        A::SetTypes(changes) => retype::set_types(execution, table, changes).await,
        A::AddKey(key) => constraint::add_key(execution, table, key, rows).await,
        A::AddKeyUsingIndex { name, index, is_primary, deferral } => {
            constraint::adopt_index(execution, table, (name.as_deref(), index), *is_primary, *deferral).await
        }
        A::AddCheck { name, expression, validate, is_enforced } => {
            constraint::add_check(execution, table, (name.as_deref(), expression), (*validate, *is_enforced), rows)
                .await
        }
        A::AddExclusion(tree) => constraint::add_exclusion(execution, table, tree, rows).await,
        A::AddNotNull { name, column, is_of_column: true, .. } => {
            not_null::keep_name(execution, table, name.as_deref(), column).await
        }
        A::AddNotNull { name, column, validate, .. } => {
            not_null::add(execution, table, (name.as_deref(), column), *validate, rows).await
        }
        A::AddForeignKey(key) => constraint::add_foreign_key(execution, table, key, rows).await,
        A::DropConstraint { name, if_exists, cascade } => {
            constraint::remove(execution, table, name, *if_exists, *cascade).await
        }
        A::RenameConstraint { name, new_name } => constraint::rename(execution, table, name, new_name),
        A::ValidateConstraint(name) => constraint::validate(execution, table, name).await,
        A::SetDeferral { name, deferral } => constraint::set_deferral(execution, table, name, *deferral).await,
        A::SetTriggers { triggers, firing } => set_triggers(execution, table, triggers, *firing),
        A::SetQuorums { write, read, sloppy, conflict_log } => {
            quorums::change(execution, table, (*write, *read), *sloppy, *conflict_log)
        }
        A::SetParameters { set, reset } => expiry::set_parameters(execution, table, set, reset),
        A::SetReplication { replication: new, multi, partitioning } => {
            replication::start(execution, table, *new, multi.as_ref(), partitioning.as_ref()).await
        }
        A::SetUnlogged(_) if table.kind == TableKind::Temporary => {
            let message = format!("cannot change logged status of table \"{}\" because it is temporary", table.name);
            Err(Error::new(SqlState::INVALID_TABLE_DEFINITION, message))
        }
        A::SetUnlogged(unlogged) => change_table(execution, id, |table| table.unlogged = *unlogged).map(drop),
        A::EnableRowSecurity(is_on) => change_table(execution, id, |it| it.row_security.is_enabled = *is_on).map(drop),
        A::ForceRowSecurity(is_on) => change_table(execution, id, |it| it.row_security.is_forced = *is_on).map(drop),
        A::SetOwner(owner) => {
            let catalog = execution.connection.catalog_mut()?;
            let sequences = catalog.owned_sequences(id).into_iter().map(Object::Sequence);
            sequences.chain([Object::Table(id)]).for_each(|object| catalog.set_owner(object, *owner));
            Ok(())
        }
        A::RequireIndex(name) => require_index(table, name),
        A::SetReplicaIdentity(identity) => publishing::set_identity(execution, table, *identity),
        A::SetIdentityIndex(name) => {
            require_index(table, name)?;
            publishing::set_identity(execution, table, publishing::index_identity(table, name)?)
        }
        A::Like { source, first, options } => like::copy(execution, id, (*source, *first), *options).await,
        A::Skip { state, notice } => {
            skipping(execution, *state, notice.clone());
            Ok(())
        }
    }
}

fn set_triggers(execution: &mut Execution<'_>, table: &Table, which: &Triggers, firing: TriggerFiring) -> Result<()> {
    let has_foreign_keys = !table.foreign_keys.is_empty() || !table.referenced_by.is_empty();
    let catalog = execution.connection.catalog();
    let is_superuser = catalog.roles().is_superuser(execution.connection.actor(&catalog).role);
    let mut disabled = table.foreign_keys_disabled;
    match which {
        Triggers::Named(name) if table.triggers.iter().all(|trigger| trigger.name != *name) => {
            let message = format!("trigger \"{name}\" for table \"{}\" does not exist", table.name);
            return Err(Error::new(SqlState::UNDEFINED_OBJECT, message));
        }
        Triggers::All if has_foreign_keys && !is_superuser => {
            let message = format!("permission denied: the foreign keys of \"{}\" are system triggers", table.name);
            return Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message).with_hint("Use TRIGGER USER."));
        }
        Triggers::All => disabled = has_foreign_keys && firing == TriggerFiring::Disabled,
        Triggers::Named(_) | Triggers::User => {}
    }
    let change = |table: &mut Table| {
        table.foreign_keys_disabled = disabled;
        for trigger in &mut table.triggers {
            if !matches!(which, Triggers::Named(name) if *name != trigger.name) {
                trigger.firing = firing;
            }
        }
    };
    change_table(execution, table.id, change).map(drop)
}

fn require_index(table: &Table, name: &str) -> Result<()> {
    let is_key = table.primary_key.as_ref().is_some_and(|key| key.name == name);
    if is_key || table.indexes.iter().any(|index| index.name == name) {
        return Ok(());
    }
    let message = format!("index \"{name}\" for table \"{}\" does not exist", table.name);
    Err(Error::new(SqlState::UNDEFINED_OBJECT, message))
}
