//! The [`SessionFacts`] that a session has made last. They list all settings, so making them costs more than several statements.

use crate::{base::ids::RoleId, sql::expr::SessionFacts};
use std::sync::Arc;

/// The version of the settings with the transaction's modes, and the definer.
type Key = (u64, Option<RoleId>);

/// It has two entries, because many clients alternate between read-only and other transactions, and a SECURITY DEFINER function
/// alternates with its caller.
#[derive(Default)]
pub(super) struct RecentFacts {
    /// The newer one is first. Both have the same catalog and the same values of the settings.
    entries: [Option<(Key, Arc<SessionFacts>)>; 2],
    values_version: u64,
}

impl RecentFacts {
    /// The caller must check their catalog.
    #[inline]
    pub fn get(&self, key: Key) -> Option<&Arc<SessionFacts>> {
        self.entries.iter().flatten().find(|(own, _)| *own == key).map(|(_, facts)| facts)
    }

    /// Adds facts, and keeps the last ones only if they can become current again.
    pub fn insert(&mut self, key: Key, values_version: u64, facts: Arc<SessionFacts>) {
        let has_same_values = std::mem::replace(&mut self.values_version, values_version) == values_version;
        let last =
            self.entries[0].take().filter(|(_, last)| has_same_values && Arc::ptr_eq(&last.catalog, &facts.catalog));
        self.entries = [Some((key, facts)), last];
    }
}
