//! A plan fragment as it is sent to a tablet, and the summary that comes back.

use crate::{
    base::{
        fiber,
        ids::{StorageId, TabletId, TransactionId},
        key,
        position::Intervals,
        time::Timestamp,
        write::Write,
    },
    catalog::Table,
    sql::{
        execute::Measurements,
        expr::{Context, Expr, SettingChange},
        plan::{Node, first_scan},
    },
    txn::{ReadView, TableUses},
};
use std::{sync::Arc, time::Duration};

/// A fragment to run.
#[derive(Clone, Debug)]
pub struct FragmentRequest {
    /// The operators above the scan. A Gather among them brings rows of all cores to this one.
    pub plan: Arc<Node>,
    pub context: Arc<Context>,
    pub view: ReadView,
    /// The positions to read; the fragment fails unless the tablet owns them. They are all that the sender takes the tablet to
    /// own, except in a scan by the primary key of a range table, which may ask for fewer.
    pub positions: Intervals,
    /// Instead of putting rows out: change them.
    pub modify: Option<Modify>,
    /// What its operators do is measured.
    pub watched: bool,
    /// Nobody waits for it.
    pub in_background: bool,
    /// After so long another node ends it by itself, also if word from the reader does not get through.
    pub time_left: Option<Duration>,
}

impl FragmentRequest {
    /// The later of its snapshot and the name of the transaction that writes by it.
    pub fn time(&self) -> Timestamp {
        self.modify.iter().map(|modify| Timestamp(modify.transaction.0)).fold(self.view.snapshot, Timestamp::max)
    }
}

/// What to do with the rows of a fragment.
#[derive(Clone, Debug)]
pub struct Modify {
    pub table: Arc<Table>,
    pub kind: ModifyKind,
    pub transaction: TransactionId,
    pub statement: u32,
    pub tables: TableUses,
    /// How long it may wait for a lock (55P03).
    pub patience: Option<Duration>,
    /// The transaction has read nothing that others can change: a fragment that finds its only row changed since the
    /// snapshot may read at a later one, and say so in its summary.
    pub may_move: bool,
    /// Expressions over the table's live columns (the new values; for DELETE the old ones), put out as batches.
    pub returning: Option<Vec<Expr>>,
    /// The fragment may leave rows to the coordinator: see [`Summary::skipped`]. No primary key changes. Needs `row_rechecks`.
    pub may_skip: bool,
}

/// UPDATE or DELETE.
#[derive(Clone, Debug)]
pub enum ModifyKind {
    /// (position in `table.columns`, new value over the scan's columns).
    Update {
        assignments: Vec<(usize, Expr)>,
    },
    Delete,
}

/// What a fragment with [`Modify`] has done.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// Rows changed.
    pub rows: u64,
    /// Whether the fragment wrote on its own shard: if not, that shard need not take part in the commit.
    pub wrote: bool,
    /// Writes for keys of other shards that the fragment has not sent there itself. Beyond a mebibyte it sends them.
    pub remote: Vec<Write>,
    /// Other shards that the fragment has sent writes to: the transaction has writes there now.
    pub writers: Vec<TabletId>,
    /// The fragment read one row at most, by its whole key, and holds its lock: what it read stays so.
    pub locked: bool,
    /// The later snapshot that it read at.
    pub moved: Option<Timestamp>,
    /// What its operators did, if it was watched.
    pub measured: Measurements,
    /// Settings that its expressions changed, if it was not run with the statement's own context but with a copy.
    pub setting_changes: Vec<SettingChange>,
    /// The keys of the rows that it left alone, because they have changed since the snapshot or it was not to wait for their locks.
    pub skipped: Vec<Vec<u8>>,
}

/// Something that a transaction has read.
#[derive(Clone, Debug)]
pub enum Reread {
    /// The value of a user key.
    Key(Vec<u8>),
    /// What the scans of a fragment read on the shard.
    Scans { plan: Arc<Node>, context: Arc<Context> },
}

impl Reread {
    /// The scans whose statements have changed settings, under the settings that their plans began with. They may have run before
    /// or after the change, so both must be compared.
    pub fn with_first_settings<T: Copy>(reads: &[(T, Reread)]) -> Vec<(T, Reread)> {
        let copies = reads.iter().filter_map(|(place, read)| match read {
            Reread::Scans { plan, context } if context.follows_changes() => {
                let context = Arc::new(Context { has_fixed_settings: true, ..Context::clone(context) });
                Some((*place, Reread::Scans { plan: plan.clone(), context }))
            }
            _ => None,
        });
        copies.collect()
    }

    /// The storages that it reads.
    pub fn storages(&self) -> Vec<StorageId> {
        let mut storages = Vec::new();
        match self {
            Reread::Key(key) => storages.extend(key::split(key).map(|(storage, ..)| storage)),
            Reread::Scans { plan, .. } => each_node(plan, &mut |node| {
                if let Node::Scan(scan) = node {
                    storages.push(scan.table.storage);
                }
            }),
        }
        storages
    }

    /// Whether its fragment aggregates the rows, and so has read all of them.
    pub fn is_aggregated(&self) -> bool {
        matches!(self, Reread::Scans { plan, .. } if matches!(**plan, Node::Aggregate { .. }))
    }

    /// What its fragment has had other tablets read, each with the table and the keyspace.
    pub fn brought(&self) -> Vec<(Arc<Table>, crate::base::ids::KeyspaceId, Reread)> {
        let mut brought = Vec::new();
        if let Reread::Scans { plan, context } = self {
            each_node(plan, &mut |node| {
                if let Node::Gather(gather) = node
                    && let Some(scan) = first_scan(&gather.input)
                {
                    brought.push((
                        scan.table.clone(),
                        scan.keyspace(),
                        Reread::Scans { plan: gather.input.clone(), context: context.clone() },
                    ));
                }
            });
        }
        brought
    }
}

fn each_node(node: &Node, visit: &mut impl FnMut(&Node)) {
    visit(node);
    fiber::recurse(|| node.inputs().into_iter().for_each(|input| each_node(input, visit)));
}
