//! The rows of the system relations that a core has made last.
//!
//! Reflection queries read the same relation in a subquery for each column of each table. Its rows depend only on the
//! session's facts, which are replaced whenever the catalog, the role or a setting changes.

use super::{Relation, projected};
use crate::{base::batch::Batch, sql::expr::SessionFacts};
use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

/// A core holds the rows of this many sessions, the most recent first.
const SESSIONS_MAX: usize = 4;
/// Bytes of the most recent one. That is enough for some ten thousand tables.
const RECENT_BYTES_MAX: usize = 64 << 20;
/// The others stay only while all together take no more than this.
const BYTES_MAX: usize = 8 << 20;

/// Batches of system relations, by session.
#[derive(Default)]
pub struct Cache {
    sessions: Vec<Rows>,
}

struct Rows {
    facts: Weak<SessionFacts>,
    process_id: i32,
    relations: BTreeMap<u32, Vec<Batch>>,
    bytes: usize,
}

impl Cache {
    /// These columns of a relation, if its rows are there.
    pub fn get(&self, facts: &Arc<SessionFacts>, relation: &Relation, columns: &[usize]) -> Option<Vec<Batch>> {
        let rows = self.sessions.iter().find(|rows| rows.facts.as_ptr() == Arc::as_ptr(facts))?;
        rows.relations.get(&relation.oid).map(|whole| projected(whole, columns))
    }

    /// Stores all columns of a relation if there is room, and returns some of them.
    pub fn insert(
        &mut self,
        facts: &Arc<SessionFacts>,
        relation: &Relation,
        whole: Vec<Batch>,
        columns: &[usize],
    ) -> Vec<Batch> {
        let (wanted, bytes) = (projected(&whole, columns), whole.iter().map(Batch::bytes).sum::<usize>());
        self.sessions.retain(|rows| rows.facts.strong_count() > 0);
        let mut own = match self.sessions.iter().position(|rows| rows.facts.as_ptr() == Arc::as_ptr(facts)) {
            Some(place) => self.sessions.remove(place),
            None => Rows {
                facts: Arc::downgrade(facts),
                process_id: facts.process_id,
                relations: BTreeMap::new(),
                bytes: 0,
            },
        };
        if own.bytes + bytes <= RECENT_BYTES_MAX {
            own.bytes += bytes;
            own.relations.insert(relation.oid, whole);
        }
        self.sessions.truncate(SESSIONS_MAX - 1);
        while own.bytes + self.sessions.iter().map(|it| it.bytes).sum::<usize>() > BYTES_MAX
            && self.sessions.pop().is_some()
        {}
        self.sessions.insert(0, own);
        wanted
    }

    /// Frees the rows of a session that has ended.
    pub fn forget(&mut self, process_id: i32) {
        self.sessions.retain(|rows| rows.process_id != process_id);
    }
}
