//! The writes of a mixed transaction to multi-leader namespaces.
//!
//! They take no part in the commit. They are buffered, laid over what the transaction reads, and sent once the rest has committed.

use super::{
    multi::{MergeState, MultiRecords, RecordOptions},
    namespace::{Namespace, Record},
};
use crate::{
    base::{
        key::PREFIX_BYTES,
        merge::{self, Mutation},
        modes::Conflict,
        sqlstate::SqlState,
        time::Timestamp,
    },
    catalog::Table,
    error::{Error, Result},
    kv::{
        Kv,
        quorum::{Consistency, partly_written},
    },
    tablet::multi::records_of,
};
use std::{collections::BTreeMap, ops::Bound, sync::Arc};

/// A write that waits for its transaction's commit.
pub(super) struct DeferredWrite {
    pub table: Arc<Table>,
    pub mutation: Mutation,
    pub consistency: Consistency,
    /// The clock of its session, which its stamp must exceed.
    pub seen: Timestamp,
    /// It is a delete, or a write with a context, in a vector namespace. So it also replaces the transaction's own versions.
    pub replaces_versions: bool,
}

impl DeferredWrite {
    /// The memory that it takes in the buffer.
    pub fn bytes(&self) -> usize {
        2 * self.mutation.key.len() + self.mutation.change.bytes() + size_of::<DeferredWrite>()
    }
}

/// Writes that follow each other, to one table and at one quorum.
struct Run {
    table: Arc<Table>,
    options: RecordOptions,
    /// By their numbers in the transaction.
    mutations: BTreeMap<usize, Mutation>,
}

/// In the order in which they were made.
#[derive(Default)]
pub(super) struct DeferredWrites {
    runs: Vec<Run>,
    /// For each user key its mutations, oldest first: the place of the run, and the number of the mutation.
    by_key: BTreeMap<Vec<u8>, Vec<(usize, usize)>>,
    count: usize,
}

impl DeferredWrites {
    pub fn push(&mut self, write: DeferredWrite) {
        let DeferredWrite { table, mut mutation, consistency, seen, replaces_versions } = write;
        let places = self.by_key.entry(mutation.key.clone()).or_default();
        // No context can name a version that has no stamp yet.
        if replaces_versions {
            for (run, number) in std::mem::take(places) {
                let earlier = self.runs[run].mutations.remove(&number);
                if let Some(context) = earlier.as_ref().and_then(|earlier| earlier.change.context()) {
                    mutation.change.replace_also(context);
                }
            }
        }
        let continues = |run: &mut Run| Arc::ptr_eq(&run.table, &table) && run.options.consistency == consistency;
        let options = RecordOptions { consistency, ..RecordOptions::default() };
        let mut run = self.runs.pop_if(continues).unwrap_or(Run { table, options, mutations: BTreeMap::new() });
        run.options.session.get_mut().observe(seen);
        run.mutations.insert(self.count, mutation);
        places.push((self.runs.len(), self.count));
        self.runs.push(run);
        self.count += 1;
    }

    /// The user keys of a namespace that have writes, by their encoded key columns.
    pub fn keys(&self, table: &Table) -> BTreeMap<&[u8], &[u8]> {
        let keys = records_of(table.storage);
        let range = self.by_key.range::<[u8], _>((Bound::Included(&keys.start[..]), Bound::Excluded(&keys.end[..])));
        range.map(|(stored, _)| (&stored[PREFIX_BYTES..], stored.as_slice())).collect()
    }

    /// Whether a user key has writes.
    pub fn has_key(&self, stored: &[u8]) -> bool {
        self.by_key.contains_key(stored)
    }

    /// What the replicas would have of a user key if its writes were sent now.
    pub async fn record(&self, kv: &Kv, namespace: &Namespace, stored: &[u8]) -> Result<Option<Record>> {
        let (options, table) = (&RecordOptions::default(), &*namespace.table);
        let mut record = match table.conflict() {
            Some(Conflict::Lww) => None,
            _ => options.quorums(kv, table).read_one(stored).await?,
        };
        let known = record.as_deref().map(merge::context).transpose()?.unwrap_or_default();
        let now = Timestamp::from_millis(kv.router().tablets().multi().now().millis());
        let stamp = Timestamp(now.0 | (u64::from(kv.router().node().0) % Timestamp::NODES_MAX));
        for (run, number) in self.by_key.get(stored).into_iter().flatten() {
            record = Some(self.runs[*run].mutations[number].change.apply(record.as_deref(), stamp)?);
        }
        let Some(record) = record else { return Ok(None) };
        let mut found = MultiRecords { kv, namespace, options }.decode(stored, &record)?;
        // These stamps will never be stored, and a context with them could remove versions that it has not seen.
        if let Some(MergeState::Siblings { context, .. }) = found.as_mut().and_then(|it| it.state.as_deref_mut()) {
            *context = known.to_context(stored);
        }
        Ok(found)
    }

    /// Fails before the commit if it is known that the writes would fail after it: with 40001 or 57P03.
    pub fn check(&self, kv: &Kv) -> Result<()> {
        let catalog = kv.router().catalog();
        for Run { table, options, mutations } in &self.runs {
            if catalog.table(table.id).is_none_or(|current| current.version != table.version) {
                let message = format!("namespace \"{}\" was changed during the transaction", table.name);
                return Err(
                    Error::new(SqlState::SERIALIZATION_FAILURE, message).with_hint("Run the transaction again.")
                );
            }
            mutations.values().try_for_each(|mutation| options.quorums(kv, table).check_key_writable(&mutation.key))?;
        }
        Ok(())
    }

    /// Sends them after the commit.
    pub async fn send(self, kv: &Kv) -> Result<()> {
        for Run { table, options, mutations } in self.runs {
            options
                .quorums(kv, &table)
                .write(mutations.into_values().collect(), false)
                .await
                .map_err(partly_written)?;
        }
        Ok(())
    }
}

/// Fails with 0A000 unless a transaction may use a multi-leader namespace in this way.
pub(super) fn check_access(is_mixed: bool, for_update: bool) -> Result<()> {
    let refuse = |message: &str, hint: &str| Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_hint(hint));
    match (is_mixed, for_update) {
        (_, true) => refuse(
            "a record of a multi-leader namespace or table cannot be locked",
            "Any replica takes its writes. Use a namespace with replication = 'raft'.",
        ),
        (false, _) => refuse(
            "a multi-leader namespace or table takes no part in transactions",
            "Begin the transaction with \"mixed\": true to have such writes sent after its commit, without isolation.",
        ),
        (true, false) => Ok(()),
    }
}
