//! The privileges that calls on records need, over HTTP and from drivers alike.

use crate::{
    base::sqlstate::SqlState,
    coordinator::{Coordinator, NamespaceUse, Principal, RecordChange},
    error::Result,
};

/// Fails with 42501 unless the principal may use the namespace in this way, and with 25006 if it is read-only.
#[inline]
pub(in crate::server) async fn check_use(
    coordinator: &Coordinator,
    principal: &Principal,
    namespace: &str,
    wanted: NamespaceUse,
) -> Result<()> {
    let access = coordinator.access();
    if wanted != NamespaceUse::Read {
        access.check_writable(principal, namespace)?;
    }
    let check = || access.check_namespace(principal, namespace, wanted);
    match check() {
        // Another node may just have created it.
        Err(error) if error.state() == SqlState::UNDEFINED_TABLE => {}
        outcome => return outcome,
    }
    Box::pin(access.refresh()).await;
    check()
}

/// The same for a change. One that is answered with the record's counter, set or siblings is also a read.
#[inline]
pub(in crate::server) async fn check_change(
    coordinator: &Coordinator,
    principal: &Principal,
    namespace: &str,
    change: RecordChange<'_>,
) -> Result<()> {
    if coordinator.access().is_administrator(principal) {
        return coordinator.access().check_writable(principal, namespace);
    }
    let is_delete = matches!(change, RecordChange::Write { value: None, .. });
    check_use(coordinator, principal, namespace, if is_delete { NamespaceUse::Delete } else { NamespaceUse::Write })
        .await?;
    match coordinator.records().shows_merged_state(namespace).await? {
        true => coordinator.access().check_namespace(principal, namespace, NamespaceUse::Read),
        false => Ok(()),
    }
}
