//! Scans of system relations, and the rows of the views of schema `system`, whose columns are in `sql/system/placement.rs`.

pub mod conflict_views;
pub mod multi_views;
pub mod node_views;
pub mod server_views;
pub mod slot_views;
pub mod statistics_views;

use crate::{
    base::{
        batch::Batch,
        boxed::boxed,
        ids::{DatabaseId, RoleId},
        value::Value,
    },
    catalog::{Catalog, Engine, Keyspace, ReplicationMode, Schema, Table},
    coordinator::state::{
        connection::{Connection, UNIX_TO_2000_MICROS},
        shared::Core,
        status::{
            index_conversions::{self, ConversionStatus},
            job_list::{self, JobStatus},
            report::ClusterReport,
        },
    },
    error::{Error, Result},
    kv::Level,
    sql::{
        execute::{Source, memory::Held},
        expr::{Context, SessionFacts},
        plan::Node,
        system::{self, lookup::Lookups},
    },
};
use futures_lite::future::zip;
use std::{
    cell::RefCell,
    collections::{BTreeMap, VecDeque},
    rc::Rc,
    sync::Arc,
};

/// A follower that lacks more entries than this is shown as behind. A healthy one trails by what is in flight.
const LAG_MAX: u64 = 1000;

/// About what a row of these views takes.
const ROW_BYTES: usize = 512;

pub type Row = Vec<Value>;

/// Whether the system catalogs are part of the transaction's snapshot, as a dump needs them. A transaction that may write sees the
/// definitions that its statements are planned with, and so does one whose session has objects of its own.
pub fn shows_catalog_of_snapshot(connection: &Connection) -> bool {
    let settings = &connection.settings;
    settings.is_read_only() && settings.level() != Level::ReadCommitted && !connection.temporary.has_catalog()
}

/// Once a query reads the catalog of the snapshot, that must not move: later rows might not fit the definitions.
#[inline]
pub fn keep_snapshot(connection: &mut Connection, sources: &[Source]) {
    if sources.iter().any(|it| matches!(it, Source::Virtual { .. })) && shows_catalog_of_snapshot(connection) {
        connection.transaction.iter_mut().for_each(|open| open.kv.reads_mut().pin());
    }
}

/// The context in which the rows that describe the catalog are made.
fn describing(context: &Arc<Context>) -> Arc<Context> {
    let Some(catalog) = context.shown_catalog.clone() else { return context.clone() };
    let mut session = SessionFacts::clone(&context.session);
    (session.style.types, session.catalog) = (catalog.types().within(session.database_id), catalog);
    Arc::new(Context { session: Arc::new(session), ..Context::clone(context) })
}

/// A scan of a system relation. Its rows are made, or collected from the cluster, when the first are needed.
pub struct ViewScan {
    /// As `schema.name`.
    relation: String,
    columns: Vec<usize>,
    context: Arc<Context>,
    rows: Option<(VecDeque<Batch>, Held)>,
    /// Its number among the scans of its query, and the lookups of them all.
    number: usize,
    lookups: Option<Rc<SharedLookups>>,
}

/// The first scan that is read runs the lookups of all.
struct SharedLookups {
    planned: Lookups,
    found: RefCell<Option<BTreeMap<usize, Vec<Batch>>>>,
}

/// Makes the scans of one query, in the order of its sources.
#[derive(Default)]
pub struct ViewScans {
    count: usize,
    lookups: Option<Rc<SharedLookups>>,
}

impl ViewScans {
    /// Without the query's `plan` the scans read whole relations, as they must if it changes settings that keys may depend on.
    pub fn add(&mut self, plan: Option<&Node>, relation: &str, columns: &[usize], context: &Arc<Context>) -> ViewScan {
        let number = self.count;
        self.count += 1;
        if number == 0 && context.setting("distdb.shortcuts").as_deref() != Some("off") {
            self.lookups = plan
                .map(|plan| Rc::new(SharedLookups { planned: Lookups::of(plan, context), found: RefCell::default() }));
        }
        let (context, lookups) = (context.clone(), self.lookups.clone());
        ViewScan { relation: relation.into(), columns: columns.to_vec(), context, rows: None, number, lookups }
    }
}

impl ViewScan {
    pub async fn next(&mut self, core: &Core) -> Result<Option<Batch>> {
        if self.rows.is_none() {
            let mut held = core.shard.scratch().budget().hold(0);
            let batches = self.batches(core, &mut held).await?;
            held.change(0);
            held.grow(batches.iter().map(Batch::bytes).sum())?;
            self.rows = Some((batches.into(), held));
        }
        Ok(self.rows.as_mut().and_then(|(batches, _)| batches.pop_front()))
    }

    async fn looked_up(&self, core: &Core) -> Result<Option<Vec<Batch>>> {
        let Some(lookups) = &self.lookups else { return Ok(None) };
        if lookups.found.borrow().is_none() {
            let found = core.shard.env().run_preemptible(|| lookups.planned.run(&describing(&self.context))).await?;
            lookups.found.replace(Some(found));
        }
        Ok(lookups.found.borrow_mut().as_mut().and_then(|found| found.remove(&self.number)))
    }

    async fn batches(&self, core: &Core, held: &mut Held) -> Result<Vec<Batch>> {
        if let Some(batches) = self.looked_up(core).await? {
            return Ok(batches);
        }
        let (relation, session) = (system::find(&self.relation)?, &self.context.session);
        let described = describing(&self.context);
        let cached = core.system_rows.borrow().get(&described.session, relation, &self.columns);
        // The values of sequences change without a change of the catalog.
        if let Some(batches) = cached.filter(|_| relation.name != "pg_sequences") {
            return Ok(batches);
        }
        let live = if relation.schema == system::placement::SCHEMA {
            let reader = (session.database_id, session.current_role());
            let rows = rows(core, relation.name, &session.catalog, reader, held).await?;
            Some(rows.into_iter().map(system::row::Row::of).collect())
        } else {
            statistics_views::rows(core, relation, &self.columns, &self.context).await?
        };
        let is_live = live.is_some();
        let make = || relation.batches(live.unwrap_or_else(|| relation.rows(&described)));
        let whole = core.shard.env().run_preemptible(make).await?;
        if is_live {
            return Ok(system::projected(&whole, &self.columns));
        }
        Ok(core.system_rows.borrow_mut().insert(&described.session, relation, whole, &self.columns))
    }
}

/// The rows of a view for a session in `database`. `held` is charged for them first.
async fn rows(
    core: &Core,
    view: &str,
    catalog: &Catalog,
    (database, role): (DatabaseId, RoleId),
    held: &mut Held,
) -> Result<Vec<Row>> {
    let tables = || {
        catalog.tables().filter(|table| !catalog.is_divergent_ops(table)).filter_map(move |table| {
            let schema = catalog.schema(table.schema).filter(|schema| schema.database == database)?;
            Some((&**schema, &**table, &**catalog.keyspace(table.keyspace)?))
        })
    };
    match view {
        "tables" => {
            let copies = core.shard.control().topology().default_copies();
            Ok(tables().map(|(schema, table, keyspace)| table_row(schema, table, keyspace, copies)).collect())
        }
        "partitions" => {
            // The bounds are data of the table.
            let tables = || tables().filter(|(_, table, _)| catalog.reveals_rows(role, table));
            let keyspaces = tables().flat_map(|(_, table, _)| table.keyspaces()).filter_map(|id| catalog.keyspace(id));
            held.grow(keyspaces.map(|keyspace| keyspace.partitions().len() * ROW_BYTES).sum())?;
            let (report, mut rows) = (ClusterReport::collect(core).await, Vec::new());
            for (schema, table, keyspace) in tables() {
                rows.extend(partition_rows(&report, (schema, &table.name), table, keyspace));
                for index in table.indexes.iter().filter(|index| index.copy_of.is_none()) {
                    let Some(own) = index.keyspace.and_then(|id| catalog.keyspace(id)) else { continue };
                    rows.extend(partition_rows(&report, (schema, &index.name), table, own));
                }
                core.shard.env().yield_if_needed().await;
            }
            Ok(rows)
        }
        "replicas" => {
            let (report, of_multi) = zip(ClusterReport::collect(core), multi_views::replica_rows(core)).await;
            Ok([replica_rows(&report), of_multi].concat())
        }
        "nodes" => Ok(boxed(node_views::node_rows(core)).await),
        "zones" => Ok(boxed(node_views::zone_rows(core)).await),
        "cores" => Ok(boxed(node_views::core_rows(core)).await),
        // Jobs name the tables of all databases.
        "jobs" if !catalog.roles().is_superuser(role) => Ok(Vec::new()),
        "jobs" => Ok(boxed(job_list::statuses(core, None)).await.into_iter().map(job_row).collect()),
        "index_conversions" => {
            let is_here = |table: &Table| catalog.schema(table.schema).is_some_and(|it| it.database == database);
            Ok(index_conversions::list(catalog, is_here).into_iter().map(conversion_row).collect())
        }
        "replication_slots" => slot_views::system_rows(core).await,
        "links" => Ok(multi_views::link_rows(core).await),
        "conflicts" => boxed(conflict_views::count_rows(core, catalog, (database, role))).await,
        "conflict_log" => boxed(conflict_views::log_rows(core, catalog, (database, role), held)).await,
        "hints" => Ok(multi_views::hint_rows(core).await),
        // The table that takes its place comes with the first leader-follower table.
        crate::catalog::DIVERGENT_OPS => Ok(Vec::new()),
        _ => Err(Error::internal("an unknown view of schema system")),
    }
}

fn table_row(schema: &Schema, table: &Table, keyspace: &Keyspace, default_copies: usize) -> Row {
    let options = system::show::mode_options(table, &keyspace.replication);
    let text = |name: &str| options.iter().find(|(it, _)| *it == name).map_or(Value::Null, |(_, it)| Value::text(it));
    let is_leader = keyspace.replication.mode == ReplicationMode::Leader;
    vec![
        Value::text(&schema.name),
        Value::text(&table.name),
        Value::text(keyspace.replication.mode.name()),
        text("conflict"),
        int4(keyspace.replication.factor.map_or(default_copies, usize::from)),
        Value::text(crate::catalog::auto::partitioning_name(table, keyspace)),
        int4(keyspace.partitions().len()),
        text("write_quorum"),
        text("read_quorum"),
        table.multi.as_ref().map_or(Value::Null, |multi| Value::Bool(multi.sloppy)),
        text("topology"),
        if is_leader { Value::Int4(keyspace.replication.sync_followers.into()) } else { Value::Null },
        text("failover"),
        Value::text(if table.engine == Engine::Memory { "memory" } else { "lsm" }),
        keyspace.replication.leader_zone.map_or(Value::Null, |zone| Value::text(zone.as_str())),
    ]
}

fn partition_rows(
    report: &ClusterReport,
    (schema, name): (&Schema, &str),
    table: &Table,
    keyspace: &Keyspace,
) -> Vec<Row> {
    let text = |text: Option<String>| text.map_or(Value::Null, Value::text);
    let rows = report.partitions(keyspace, table).map(|partition| {
        vec![
            Value::text(&schema.name),
            Value::text(name),
            int4(partition.pid),
            text(partition.lower),
            text(partition.upper),
            int8(partition.tablet.0.into()),
            text(partition.owner),
            Value::array(partition.replicas.into_iter().map(Value::text).collect()),
            if keyspace.id == table.keyspace { int8(partition.ops) } else { Value::Null },
        ]
    });
    rows.collect()
}

fn conversion_row(status: ConversionStatus) -> Row {
    vec![
        Value::text(status.schema),
        Value::text(status.table),
        Value::text(status.index),
        Value::text(status.state),
        Value::Timestamptz(status.decided_at_ms * 1000 - UNIX_TO_2000_MICROS),
        Value::text(status.reason),
    ]
}

fn job_row(status: JobStatus) -> Row {
    vec![
        Value::text(status.id),
        Value::text(status.job),
        Value::text(status.state),
        int8(status.bytes_done),
        status.bytes_left.map_or(Value::Null, int8),
        status.seconds_left.map_or(Value::Null, int8),
        Value::Bool(status.cancellable),
    ]
}

fn replica_rows(report: &ClusterReport) -> Vec<Row> {
    let places = report.topology.tablets.iter().flat_map(|(id, tablet)| tablet.places().map(move |at| (*id, at.seat)));
    let rows = places.filter(|(tablet, _)| !report.topology.is_multi(*tablet)).map(|(tablet, seat)| {
        let (own, leader) = (report.replicas.get(&(tablet, seat)), report.leader(tablet));
        let (leadership, is_available) = (report.topology.leadership(tablet), report.is_available(tablet));
        let reached = own.map(|own| if leadership.is_some() { own.commit_index } else { own.last_index });
        let lag = reached.zip(leader).map(|(reached, (_, leader))| leader.commit_index.saturating_sub(reached));
        let is_out_of_sync = leadership.is_some_and(|state| {
            lag.is_some_and(|lag| lag > 0) || state.in_sync.iter().chain([&state.leader]).all(|it| it.0 != seat.node)
        });
        let state = match own {
            None => "unreachable",
            Some(own) if own.is_out_of_service => "needs_sync",
            Some(_) if !is_available => "unavailable",
            Some(_) if is_out_of_sync || lag.is_some_and(|lag| lag > LAG_MAX) => "behind",
            Some(_) => "ok",
        };
        // A Raft leader that has lost its majority may not have noticed yet. An appointed one keeps its role.
        let leader = leader.filter(|_| is_available || leadership.is_some());
        let number = |number: Option<u64>| number.map_or(Value::Null, int8);
        vec![
            int8(tablet.0.into()),
            Value::text(report.topology.name_of(seat.node)),
            Value::Int4(seat.core.0.into()),
            Value::text(if leader.is_some_and(|(at, _)| at == seat) { "leader" } else { "follower" }),
            Value::text(state),
            number(own.map(|own| own.term)),
            number(lag),
            Value::Null,
            number(own.map(|own| own.log_entries)),
            number(own.map(|own| own.tombstones)),
            Value::Null,
        ]
    });
    rows.collect()
}

pub fn int4(number: usize) -> Value {
    Value::Int4(i32::try_from(number).unwrap_or(i32::MAX))
}

pub fn int8(number: u64) -> Value {
    Value::Int8(i64::try_from(number).unwrap_or(i64::MAX))
}
