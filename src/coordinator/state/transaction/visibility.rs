//! What is too new for a transaction's snapshot.
//!
//! The catalog has no snapshots: a transaction sees the tables that there are now, and their rows as of its snapshot. That goes
//! together as long as the definitions still describe those rows. They do not if another transaction has since
//!
//! - given the table a new storage, as TRUNCATE does, or created it;
//! - renamed it, or given a column's or a view's name to something else (`catalog/redefinition.rs`);
//! - added a column that the statement reads, which it may have filled too.
//!
//! Such a statement runs at a later snapshot only: the transaction's moves on, if all that it has read is the same there
//! (`kv/transaction/refresh.rs`), or the statement fails (40001).
//!
//! An index that was made since has no entries for the snapshot either. Statements find their rows without it. The same holds for
//! the transaction's own index on a table that has changed since the snapshot (`granted.rs`).
//!
//! The counters of the catalog's header say which storages and indexes there were at some time.

use crate::{
    base::{fiber, ids::TableId},
    catalog::{Catalog, Header, IdKind, Index, Object, Table, TableKind, replacement},
    sql::{
        access::Need,
        plan::Node,
        statement::{Body, Statement},
        utility::{CopySource, Utility},
    },
};
use std::{ops::Range, sync::Arc};

/// The committed catalog at some time. By default nothing had been made.
#[derive(Clone, Default)]
pub struct Made(Option<Arc<Catalog>>);

impl Made {
    pub fn by(catalog: &Arc<Catalog>) -> Made {
        Made(Some(catalog.clone()))
    }

    /// `None` by default.
    pub fn catalog(&self) -> Option<&Catalog> {
        self.0.as_deref()
    }

    /// Whether it is this version of the catalog.
    #[inline]
    pub fn is_of(&self, version: u64) -> bool {
        self.0.as_ref().is_some_and(|catalog| catalog.version() == version)
    }

    /// The catalog, if it is older than another one.
    pub fn before(&self, other: &Catalog) -> Option<Arc<Catalog>> {
        self.0.as_ref().filter(|own| own.version() < other.version()).cloned()
    }

    /// The version that a table had.
    pub fn version_of(&self, table: TableId) -> Option<u32> {
        self.0.as_ref()?.table(table).map(|table| table.version)
    }

    /// The name of a relation of the statement whose rows at that time do not fit its definition `now`. `own` is the catalog that
    /// the statement was planned with.
    pub fn outdated_relation(&self, now: &Made, own: &Catalog, statement: &Statement) -> Option<String> {
        let newer = Newer::between(self, now);
        let catalogs = self.0.as_deref().zip(now.0.as_deref());
        let is_outdated = |table: &Table| {
            newer.has_rows_of(table) || catalogs.is_some_and(|(then, now)| is_redefined(then, now, table, statement))
        };
        let mut tables = statement.dependencies.iter().filter_map(|(table, _)| own.table(*table));
        if let Some(table) = tables.find(|table| !table.is_multi() && is_outdated(table)) {
            return Some(table.name.clone());
        }
        let (then, now) = catalogs?;
        statement.needs.iter().find_map(|need| match *need {
            Need::Named(Object::View(oid), _) | Need::ThroughView(_, Object::View(oid), _) => {
                now.view(oid).filter(|_| now.has_redefined_view(then, oid)).map(|view| view.name.clone())
            }
            _ => None,
        })
    }
}

impl PartialEq for Made {
    fn eq(&self, other: &Made) -> bool {
        self.0.as_deref().map(Catalog::version) == other.0.as_deref().map(Catalog::version)
    }
}

fn is_redefined(then: &Catalog, now: &Catalog, table: &Table, statement: &Statement) -> bool {
    // Rows that the transaction has put into a storage of its own do not depend on its snapshot.
    let committed = now.table(table.id).filter(|committed| committed.storage == table.storage);
    let Some((before, committed)) = then.table(table.id).zip(committed) else { return false };
    let added = before.columns.len()..committed.columns.len();
    now.has_redefined_table(then, table.id) || !added.is_empty() && reads_columns(statement, table.id, &added)
}

/// Whether a statement reads a table's columns at these positions. Rows that it changes or locks do not count: it fails on those
/// that were written after the snapshot.
fn reads_columns(statement: &Statement, table: TableId, positions: &Range<usize>) -> bool {
    let reads = |read: &Table, columns: &[usize]| read.id == table && columns.iter().any(|at| positions.contains(at));
    let mut pending: Vec<&Node> = statement.subplans.iter().map(|subplan| &subplan.plan).collect();
    let within = |inner: &Statement| fiber::recurse(|| reads_columns(inner, table, positions));
    match &statement.body {
        Body::Query(node) => pending.push(node),
        Body::Insert(insert) => pending.push(&insert.input),
        Body::ChangeFound(change) => pending.push(&change.input),
        Body::Write(write) => pending.extend(write.prelude.iter().map(|step| &step.subplan.plan).chain([&write.input])),
        Body::PointRead(read) if reads(&read.table, &read.positions) => return true,
        Body::Explain(explain) if within(&explain.statement) => return true,
        Body::Utility(Utility::Copy(copy)) if !copy.from => {
            return match &copy.source {
                CopySource::Table { table, columns } => reads(table, columns),
                CopySource::Query(query) => within(query),
            };
        }
        _ => {}
    }
    while let Some(node) = pending.pop() {
        if matches!(node, Node::Scan(scan) if !scan.with_key && reads(&scan.table, &scan.columns)) {
            return true;
        }
        pending.extend(node.inputs());
    }
    false
}

/// What has been made since a transaction's snapshot; nothing if there is none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Newer(Option<Box<NewerIds>>);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct NewerIds {
    storages: Vec<Range<u32>>,
    /// Also those of the transaction's own indexes that have entries of later rows.
    oids: Vec<Range<u32>>,
}

impl Newer {
    /// What others have made after `then`, up to `now`.
    pub fn between(then: &Made, now: &Made) -> Newer {
        let Some(catalog) = now.0.as_deref().filter(|_| then != now) else { return Newer(None) };
        let nothing = Header::default();
        // Their storages had been issued, but were not complete.
        let unfilled = then.0.as_deref().into_iter().flat_map(replacement::pending).map(|it| it.hidden.storage.0);
        let then = then.0.as_deref().map_or(&nothing, Catalog::header);
        let issued = |kind| catalog.header().issued_since(then, kind).collect();
        let mut ids = NewerIds { storages: issued(IdKind::Storage), oids: issued(IdKind::Oid) };
        ids.storages.extend(unfilled.map(|storage| storage..storage + 1));
        Newer((ids != NewerIds::default()).then(|| Box::new(ids)))
    }

    /// Whether the snapshot shows everything.
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Adds indexes of the transaction itself.
    pub(crate) fn with_own_indexes(mut self, own_indexes: Vec<u32>) -> Newer {
        own_indexes.into_iter().for_each(|oid| self.0.get_or_insert_default().oids.push(oid..oid + 1));
        self
    }

    /// Whether an index has no entries for the snapshot.
    pub fn has_index(&self, index: &Index) -> bool {
        let has = |oid: u32| self.0.iter().flat_map(|ids| &ids.oids).any(|oids| oids.contains(&oid));
        has(index.oid) || index.completed.is_some_and(has)
    }

    /// Whether a table's storage has no rows for the snapshot.
    pub fn has_rows_of(&self, table: &Table) -> bool {
        // Only its own session writes to a temporary table.
        table.kind != TableKind::Temporary
            && self.0.iter().flat_map(|ids| &ids.storages).any(|storages| storages.contains(&table.storage.0))
    }
}
