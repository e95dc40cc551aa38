//! Keeps a running statement and its session at the same settings.
//!
//! `set_config` changes the session at once, so routines and triggers find its value there. Expressions read the statement's
//! context, which is shown each change of the session.

use super::Execution;
use crate::{
    coordinator::state::{connection::Connection, settings::SettingValues},
    error::Result,
    sql::expr::Context,
};

/// Serves the host call of `set_config`.
pub fn serve(execution: &mut Execution<'_>) -> Result<()> {
    execution.state.context.as_ref().map_or(Ok(()), |context| apply_changes(execution.connection, context))
}

/// Gives the session the changes that wait in a context.
pub(super) fn apply_changes(connection: &mut Connection, context: &Context) -> Result<()> {
    for change in context.take_setting_changes() {
        // Settings end with a transaction, which a read of one row has not opened.
        connection.open_transaction();
        let applied = connection.set(&change.name, Some(&change.value), change.local, true);
        // The error of a subquery is dropped if no row needs its value, and the refused value must go with it.
        if applied.is_err() || may_change_facts(&change.name) {
            show_facts(connection, context);
        }
        applied?;
    }
    Ok(())
}

pub(super) fn show_changes(connection: &mut Connection, context: &Context, before: &SettingValues) {
    let mut has_other_facts = false;
    before.for_each_change(&connection.settings, |name, value| {
        has_other_facts |= may_change_facts(name);
        context.show_setting(name, value);
    });
    if has_other_facts {
        show_facts(connection, context);
    }
}

/// Nothing follows from the settings of applications and extensions, which may change with each row.
fn may_change_facts(name: &str) -> bool {
    !name.contains('.')
}

fn show_facts(connection: &mut Connection, context: &Context) {
    // A foreign key action or a trigger may be running as another role than the statement.
    let definer = connection.set_definer(context.session.definer);
    context.show_facts(connection.facts());
    connection.set_definer(definer);
}
