//! What the cores of a node share to control access: the audit log, and the role of each session.

use super::audit::{AuditEvent, AuditLog};
use crate::{
    base::{ids::RoleId, sqlstate::SqlState},
    catalog::Role,
    env::{Env, private},
    error::{Error, Result},
};
use std::{
    collections::BTreeMap,
    path::Path,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

/// A handle for any core of one node. The default one has no audit log.
#[derive(Clone, Default)]
pub struct NodeAccess(Arc<Shared>);

#[derive(Default)]
struct Shared {
    audit: Option<AuditLog>,
    /// That of the data folder at the start, unless it is that of a new one.
    unusual_mode: Option<String>,
    /// By process id. The administrator's sessions are left out.
    sessions: Mutex<BTreeMap<i32, RoleId>>,
}

impl NodeAccess {
    /// For a node with this data folder.
    pub fn new(folder: &Path) -> NodeAccess {
        let mode = private::mode(folder).ok().filter(|mode| *mode != private::DIRECTORY_MODE);
        let unusual_mode = mode.map(|mode| format!("{mode:04o}"));
        NodeAccess(Arc::new(Shared { audit: Some(AuditLog::new(folder)), unusual_mode, sessions: Mutex::default() }))
    }

    /// What `data_directory_mode` shows in place of its default.
    pub(in crate::coordinator) fn unusual_mode(&self) -> Option<&str> {
        self.0.unusual_mode.as_deref()
    }

    pub(in crate::coordinator) fn flush(&self) {
        self.0.audit.iter().for_each(AuditLog::flush);
    }

    pub(in crate::coordinator) fn record(&self, env: &Env, event: &AuditEvent) {
        self.0.audit.iter().for_each(|log| log.record(env, event));
    }

    fn sessions(&self) -> MutexGuard<'_, BTreeMap<i32, RoleId>> {
        self.0.sessions.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Enters a session, unless its role has as many as it may (53300).
    pub(in crate::coordinator) fn enter(&self, process_id: i32, role: &Role) -> Result<()> {
        let mut sessions = self.sessions();
        let limit = role.connection_limit.filter(|_| !role.is_superuser);
        if limit.is_some_and(|limit| sessions.values().filter(|id| **id == role.id).count() >= limit as usize) {
            let message = format!("too many connections for role \"{}\"", role.name);
            return Err(Error::new(SqlState::TOO_MANY_CONNECTIONS, message)
                .with_hint("Close one of its sessions, or raise its CONNECTION LIMIT."));
        }
        sessions.insert(process_id, role.id);
        Ok(())
    }

    pub(in crate::coordinator) fn leave(&self, process_id: i32) {
        self.sessions().remove(&process_id);
    }
}
