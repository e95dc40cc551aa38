//! Reading multi-leader tables, and when a statement may use them.
//!
//! A row that is named by its whole primary key is merged from R replicas. Any other fragment runs on one replica per tablet,
//! which first pulls what R−1 others have, so filters, indexes and aggregates are pushed down at every R.

use super::Execution;
use crate::{
    base::{
        batch::{Batch, Column},
        fiber,
        ids::{IndexId, Seat, TabletId},
        join::try_join_all,
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::Value,
    },
    catalog::{Catalog, Object, Privileges, Table},
    coordinator::state::{
        connection::{Connection, Notice},
        replicas::{ReplicaAccess, for_client},
        shared::Core,
    },
    error::{Error, Result},
    fragment::records,
    kv::Level,
    shard::Shard,
    sql::{
        access::Need,
        execute::{Executor, Step},
        expr::{Context, Expr},
        plan::{Bound, Gather, Node, Scan, Targets, logical::scan_types},
        point::locate,
        statement::{Body, MultiUse, Statement},
    },
};
use std::{cell::RefCell, collections::VecDeque, sync::Arc};

/// Refuses a statement on multi-leader tables that its transaction cannot run (0A000).
///
/// Replicas know only committed definitions. So an implicit transaction that has changed one of the tables, and written no rows,
/// commits here; then the result is true, and the statement must be planned again.
pub async fn admit(execution: &mut Execution<'_>, statement: &Statement) -> Result<bool> {
    let is_nested = execution.state.depth > 0;
    let connection = &mut *execution.connection;
    let Some(open) = &connection.transaction else { return Ok(false) };
    let catalog = connection.catalog();
    if is_nested && let Some(table) = written_multi_table(statement, &catalog) {
        let message = format!("multi-leader table \"{}\" cannot be changed by a function or trigger", table.name);
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
            .with_detail("Its writes would stay if the enclosing statement failed, and repeat if that ran again.")
            .with_hint("Change it with a statement of its own."));
    }
    let is_block = open.explicit;
    let tables = statement.dependencies.iter().filter_map(|(id, _)| catalog.table(*id));
    let mut tables = tables.filter(|table| table.is_multi());
    if is_block && !connection.settings.consistency().mixed_transactions {
        if let Some(table) = written_multi_table(statement, &catalog) {
            let message = format!("multi-leader table \"{}\" cannot be changed in a transaction block", table.name);
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                .with_detail("Its writes cannot be rolled back.")
                .with_hint(
                    "Use autocommit, or SET distdb.mixed_transactions = on to send its writes after the commit.",
                ));
        }
        tables.clone().try_for_each(|table| admit_read(connection, table))?;
        // Such a read draws no snapshot, which is what otherwise keeps the transaction from becoming SERIALIZABLE later.
        connection.open_transaction().has_queried |= statement.multi_use == MultiUse::Only;
    }
    let Some(changed) = tables.find(|table| !is_committed(connection, table)) else { return Ok(false) };
    if is_block || is_nested || !connection.open_transaction().kv.participants().is_empty() {
        let message = format!("multi-leader table \"{}\" was changed in this transaction", changed.name);
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_hint("COMMIT before you use its rows."));
    }
    // Listeners must not hear of the statements before these have run.
    let actions = std::mem::take(&mut connection.open_transaction().pending.actions);
    let held = connection.hold_settings();
    let committed = connection.commit().await;
    connection.resume_transaction(held);
    connection.open_transaction().pending.actions = actions;
    committed.map(|()| true)
}

/// A transaction block reads the current rows, with a notice. That would break the guarantee of SERIALIZABLE.
fn admit_read(connection: &Connection, table: &Table) -> Result<()> {
    let name = &table.name;
    if connection.settings.level() == Level::Serializable {
        let message = format!("multi-leader table \"{name}\" cannot be read in a SERIALIZABLE transaction block");
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
            .with_detail("Its reads have no snapshot, and are not checked for conflicts.")
            .with_hint("Use autocommit or another isolation level, or SET distdb.mixed_transactions = on."));
    }
    if connection.settings.wants("NOTICE") {
        let message = format!("multi-leader table \"{name}\" is read outside the transaction's snapshot");
        let error = Error::new(SqlState::SUCCESSFUL_COMPLETION, message);
        connection.notices.push_once(Notice { severity: "NOTICE", error });
    }
    Ok(())
}

fn written_multi_table<'c>(statement: &Statement, catalog: &'c Catalog) -> Option<&'c Arc<Table>> {
    let writes = |held: Privileges| {
        [Privileges::INSERT, Privileges::UPDATE, Privileges::DELETE].into_iter().any(|it| held.contains(it))
    };
    let written = statement.needs.iter().filter_map(|need| match *need {
        Need::Table(table, privileges) | Need::ThroughView(_, Object::Table(table), privileges)
            if writes(privileges) =>
        {
            Some(table)
        }
        _ => None,
    });
    written.filter_map(|table| catalog.table(table)).find(|table| table.is_multi())
}

fn is_committed(connection: &Connection, table: &Arc<Table>) -> bool {
    connection.catalog_change().is_none_or(|change| change.base.table(table.id) == Some(table))
}

/// Whether a statement may scan a multi-leader table that its transaction has written. Reads by key need no plan of their own.
pub fn scans_own_writes(connection: &Connection, statement: &Statement) -> bool {
    let Some(buffer) = connection.transaction.as_ref().and_then(|open| open.pending.deferred.buffer()) else {
        return false;
    };
    let is_by_key = match &statement.body {
        Body::PointRead(_) => true,
        Body::Insert(insert) => matches!(insert.input, Node::Values { .. }),
        Body::ChangeFound(change) => reads_one_key(&change.input),
        _ => false,
    };
    let catalog = connection.catalog();
    let mut tables = statement.dependencies.iter().filter_map(|(id, _)| catalog.table(*id));
    !(is_by_key && statement.subplans.is_empty()) && tables.any(|table| buffer.rows(table).next().is_some())
}

/// Calls `visit` for every scan of a plan.
pub fn each_scan<'p>(node: &'p Node, visit: &mut dyn FnMut(&'p Scan)) {
    match node {
        Node::Scan(scan) => visit(scan),
        _ => node.inputs().into_iter().for_each(|input| fiber::recurse(|| each_scan(input, visit))),
    }
}

/// The columns at `positions` of the row with this user key, as the transaction has left it or else as R replicas have it.
pub async fn read_row(
    shard: &Shard,
    access: &ReplicaAccess,
    (table, key): (&Arc<Table>, &[u8]),
    positions: &[usize],
) -> Result<Option<Batch>> {
    if let Some(own) = own_row(access, (table, key), positions) {
        return own;
    }
    let record = access.quorums(shard.kv(), table).read_one(key).await.map_err(for_client)?;
    row_of_record(shard, (table, key), (positions, None), record)
}

/// The same if the transaction has written or deleted the row.
pub fn own_row(
    access: &ReplicaAccess,
    (table, key): (&Arc<Table>, &[u8]),
    positions: &[usize],
) -> Option<Result<Option<Batch>>> {
    let batch = |values: Vec<Value>| {
        let mut batch = Batch::new(scan_types(table, positions, false));
        batch.push_row(values);
        batch
    };
    let values = access.own.buffer()?.row(key)?.values(table, positions);
    Some(values.map(|values| values.map(batch)))
}

/// The same from the key's record. `used` are the positions whose values the caller needs, if those are not all.
pub fn row_of_record(
    shard: &Shard,
    (table, key): (&Arc<Table>, &[u8]),
    (positions, used): (&[usize], Option<Vec<usize>>),
    record: Option<Vec<u8>>,
) -> Result<Option<Batch>> {
    let Some(record) = &record else { return Ok(None) };
    let reader = records::reader(shard.router(), table, positions.to_vec())?.using(used);
    let mut columns = reader.empty_columns();
    let is_live = reader.push(key, record, &mut columns)?;
    reader.check_labels(&columns, None)?;
    Ok(is_live.then_some(Batch { rows: 1, columns }))
}

/// A fragment that reads one row of a multi-leader table. It runs on the coordinator, over a quorum read.
pub struct RowFragment {
    plan: Arc<Node>,
    /// `None` if no row can have the key.
    key: Option<Vec<u8>>,
}

impl RowFragment {
    /// `None` if the exchange is of another kind.
    pub fn new(gather: &Gather, catalog: &Catalog, context: &Context) -> Result<Option<RowFragment>> {
        let Some((scan, values)) = scan_by_key(gather) else { return Ok(None) };
        let key = locate(&scan.table, values, catalog, context)?.map(|(_, key)| key);
        Ok(Some(RowFragment { plan: gather.input.clone(), key }))
    }

    /// All that the fragment puts out.
    pub async fn run(&self, core: &Core, access: &ReplicaAccess, context: &Arc<Context>) -> Result<VecDeque<Batch>> {
        let (shard, mut row) = (&core.shard, None);
        if let (Some(scan), Some(key)) = (only_scan(&self.plan), &self.key) {
            row = read_row(shard, access, (&scan.table, &key[..]), &scan.columns).await?;
            if let Some(row) = row.as_mut().filter(|_| scan.with_key) {
                let mut keys = Column::new(DataType::of(TypeKind::Bytea));
                keys.push(Value::Bytea(key.as_slice().into()));
                row.columns.push(keys);
            }
        }
        let mut executor = Executor::within(&self.plan, context.clone(), shard.scratch().budget().clone(), None)?;
        let (mut scratch, mut batches) = (shard.scratch().file(context.temporary_bytes_max), VecDeque::new());
        loop {
            match shard.env().run_preemptible(|| executor.next()).await? {
                Step::Need(source) => executor.feed(source, row.take())?,
                Step::Spill => scratch.carry_out(&mut executor).await?,
                Step::Batch(batch) => batches.extend((batch.rows > 0).then_some(batch)),
                Step::Done => return Ok(batches),
            }
        }
    }
}

/// The scan of an exchange that is a [`RowFragment`], and the values of its key.
fn scan_by_key(gather: &Gather) -> Option<(&Scan, &[Expr])> {
    let Targets::PartitionOf(values) = &gather.targets else { return None };
    let scan = only_scan(&gather.input)?;
    let is_by_key = scan.index == IndexId::PRIMARY
        && scan.bounds.len() == values.len()
        && scan.bounds.iter().all(|bound| matches!(bound, Bound::Equal(_)));
    (scan.table.is_multi() && is_by_key).then_some((scan, &values[..]))
}

/// Whether the only source of a plan is a [`RowFragment`].
pub fn reads_one_key(mut node: &Node) -> bool {
    loop {
        node = match (node, &node.inputs()[..]) {
            (Node::Gather(gather), _) => return scan_by_key(gather).is_some(),
            (_, [only]) => *only,
            _ => return false,
        };
    }
}

/// The scan of a plan that has no other source.
fn only_scan(mut node: &Node) -> Option<&Scan> {
    loop {
        node = match (node, &node.inputs()[..]) {
            (Node::Scan(scan), _) => return Some(scan),
            (_, [only]) => *only,
            _ => return None,
        };
    }
}

/// The replicas that a query has scanned.
#[derive(Default)]
pub struct ScannedReplicas(RefCell<Vec<(Arc<Table>, TabletId, Seat)>>);

impl ScannedReplicas {
    /// Picks the replica for a fragment, and has it catch up as far as the greatest read quorum among its tables asks.
    pub async fn choose(&self, shard: &Shard, access: &ReplicaAccess, plan: &Node, tablet: TabletId) -> Result<Seat> {
        let replicas = shard.router().replicas_of(tablet).len();
        let mut tables: Vec<&Arc<Table>> = Vec::new();
        each_scan(plan, &mut |scan| tables.push(&scan.table));
        let quorums = tables.iter().filter_map(|&table| Some((table.multi.as_ref()?.read_quorum.of(replicas), table)));
        let (_, table) =
            quorums.max_by_key(|(quorum, _)| *quorum).ok_or_else(|| Error::internal("no table to scan"))?;
        // Preparing a scan also merges the buckets of salted keys into their rows.
        for salted in tables.iter().filter(|other| other.salting().is_some() && other.id != table.id) {
            access.quorums(shard.kv(), salted).prepare_scan(tablet).await.map_err(for_client)?;
        }
        let seat = access.quorums(shard.kv(), table).prepare_scan(tablet).await.map_err(for_client)?;
        let mut scanned = self.0.borrow_mut();
        if !scanned.iter().any(|(_, id, at)| (*id, *at) == (tablet, seat)) {
            scanned.push((table.clone(), tablet, seat));
        }
        Ok(seat)
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.borrow().is_empty()
    }

    /// Notes in the session's token what they have applied, so that later reads see no older rows.
    pub async fn note_seen(&self, shard: &Shard, access: &ReplicaAccess) -> Result<()> {
        let scanned = self.0.borrow().clone();
        let calls = scanned
            .iter()
            .map(|(table, tablet, seat)| Box::pin(access.quorums(shard.kv(), table).finish_scan(*tablet, *seat)));
        try_join_all(calls.collect()).await.map(drop)
    }
}
