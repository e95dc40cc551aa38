//! Roles, owners and grants, and the audit record of every DDL statement.

use crate::{
    base::{boxed::boxed, sqlstate::SqlState},
    catalog::{ADMINISTRATOR_NAME, Catalog, Object, Privileges, Verifier},
    coordinator::{execution::Execution, state::access::audit::AuditKind},
    error::{Error, Result},
    sql::{
        access, define::Define, edit::dependent_indexes::of_dropped_configurations, parse::Parsed,
        syntax::access::AccessStatement,
    },
};

/// Statements of one transaction that wait for its commit. Further ones are recorded at once, as unconfirmed.
const PENDING_EVENTS_MAX: usize = 1000;

pub async fn change_access(execution: &mut Execution<'_>, statement: &AccessStatement) -> Result<()> {
    let (connection, mut salt) = (&mut *execution.connection, [0; Verifier::SALT_BYTES]);
    connection.core.shard.env().fill_random(&mut salt);
    let (catalog, shared) = (connection.catalog(), &*connection);
    let work = || shared.with_scope(&catalog, |scope| access::apply(statement, &catalog, scope, Some(salt)));
    let applied = shared.preemptible().run(work).await?;
    if connection.login.give_up_alias(&mut connection.settings, &applied.catalog) {
        let message = format!("this session goes on as the administrator \"{ADMINISTRATOR_NAME}\"");
        let detail = "Its user name now means a role, and other sessions under that name act as that role.";
        connection.notice(Error::new(SqlState::SUCCESSFUL_COMPLETION, message).with_detail(detail));
    }
    let changed = applied.catalog.tables_changed_since(&catalog);
    let stale = of_dropped_configurations(&catalog, &applied.catalog);
    super::catalog_edit::install(execution, &catalog, applied.catalog, &changed).await?;
    for (table, index) in stale {
        boxed(super::index::rebuild_for_function(execution, table, index)).await?;
    }
    let connection = &mut *execution.connection;
    applied.notices.into_iter().for_each(|notice| connection.notice(notice));
    applied.warnings.into_iter().for_each(|warning| connection.warning(warning));
    Ok(())
}

/// Makes the current role the owner of a new object.
pub fn adopt(execution: &mut Execution<'_>, object: Object) -> Result<()> {
    let owner = execution.connection.actor(&execution.connection.catalog()).role;
    execution.connection.catalog_mut()?.adopt(object, owner);
    Ok(())
}

/// Fails with 42501 if the statement has made an object depend on a type that the role has no USAGE on.
pub fn check_type_usage(execution: &Execution<'_>, before: &Catalog) -> Result<()> {
    let catalog = execution.connection.catalog();
    let role = execution.connection.actor(&catalog).role;
    if catalog.roles().is_superuser(role) {
        return Ok(());
    }
    // Without the lock of the catalog the session may be looking at what others have committed meanwhile.
    let is_outdated = before.version() != catalog.version();
    let followed = is_outdated.then(|| catalog.without_overlay().with_overlay_of(before));
    catalog
        .types_used_since(followed.as_ref().unwrap_or(before))
        .into_iter()
        .try_for_each(|oid| catalog.require(role, Object::Type(oid), Privileges::USAGE))
}

/// Has the statement written to the audit log when its transaction commits.
pub fn audit(execution: &mut Execution<'_>, define: &Define, parsed: &Parsed) {
    let connection = &mut *execution.connection;
    if !connection.catalog().roles().require_authentication() {
        return;
    }
    let is_grant = matches!(define, Define::Access(statement) if statement.changes_grants());
    let mut event = connection.event(if is_grant { AuditKind::Grant } else { AuditKind::Ddl }, &parsed.redacted());
    let pending = &mut connection.open_transaction().pending.audited;
    if pending.len() < PENDING_EVENTS_MAX {
        return pending.push(event);
    }
    event.unconfirmed = true;
    connection.core.audit(&event);
}
