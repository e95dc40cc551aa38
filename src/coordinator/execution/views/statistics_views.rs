//! The rows of the system views that show the running cluster: sessions, locks, statements and counters.

use crate::{
    base::{
        ids::{DatabaseId, IndexId, RoleId, StorageId, TableId},
        text,
        types::{DataType, TypeKind},
        value::Value,
    },
    catalog::{Object, Privileges, Table},
    coordinator::{
        execution::sequences::current_state,
        state::{activity::cluster_activity::ClusterActivity, connection::UNIX_TO_2000_MICROS, shared::Core},
    },
    error::Result,
    kv::{LockInfo, LockTarget},
    rpc::activity::{ActivityRequest, DatabaseReport, SessionReport, StatementReport},
    sql::{
        expr::Context,
        system::{
            Relation, Viewer, class, relations,
            row::{Row, row},
        },
    },
    txn::Counts,
};
use std::{collections::BTreeMap, net::SocketAddr};

/// What stands in place of the statements of other roles.
const HIDDEN: &str = "<insufficient privilege>";

/// The rows of a view; `None` if they follow from the catalog alone. Only the `wanted` columns must be filled.
pub async fn rows(core: &Core, relation: &Relation, wanted: &[usize], context: &Context) -> Result<Option<Vec<Row>>> {
    let viewer = Viewer::of(context);
    let wants =
        |prefix: &str| wanted.iter().any(|it| relation.columns.get(*it).is_some_and(|it| it.0.starts_with(prefix)));
    let collect = async |request| ClusterActivity::collect(core, request).await.inspect(|all| warn(context, all));
    let none = ActivityRequest::default();
    Ok(Some(match relation.name {
        "pg_stat_activity" => {
            let all = collect(ActivityRequest { sessions: true, ..none }).await?;
            let locks = if wants("wait_event") { core.shard.kv().list_locks().await? } else { Vec::new() };
            all.sessions().map(|(_, session)| session_row(&viewer, session, &locks)).collect()
        }
        "pg_stat_gssapi" => {
            let all = collect(ActivityRequest { sessions: true, ..none }).await?;
            all.sessions()
                .map(|(_, it)| row! { pid: it.process_id, gss_authenticated: false, encrypted: false })
                .collect()
        }
        "pg_stat_ssl" => {
            let all = collect(ActivityRequest { sessions: true, ..none }).await?;
            all.sessions().filter(|(_, it)| may_watch(&viewer, it.role)).map(|(_, it)| tls_row(it)).collect()
        }
        "pg_locks" => core.shard.kv().list_locks().await?.iter().map(|lock| lock_row(&viewer, lock)).collect(),
        "pg_stat_statements" => {
            let all = collect(ActivityRequest { statements: true, ..none }).await?;
            all.statements().iter().map(|statement| statement_row(&viewer, statement)).collect()
        }
        "pg_stat_statements_info" => {
            let all = collect(ActivityRequest { statements: true, ..none }).await?.reports;
            let reset = all.iter().map(|(_, it)| it.statements_reset).max().unwrap_or(0).max(core.started_micros);
            vec![row! { dealloc: all.iter().map(|(_, it)| it.evictions).sum::<u64>(), stats_reset: timestamp(reset) }]
        }
        "pg_stat_database"
        | "pg_stat_all_tables"
        | "pg_stat_user_tables"
        | "pg_stat_all_indexes"
        | "pg_stat_user_indexes" => {
            let sessions = wants("numbackends");
            Counters::of(collect(ActivityRequest { counters: true, sessions, ..none }).await?).rows(
                core,
                &viewer,
                relation.name,
            )
        }
        "pg_replication_slots" | "pg_stat_replication" | "pg_stat_replication_slots" => {
            super::slot_views::postgres_rows(core, &viewer, relation.name).await?
        }
        "pg_sequences" if wants("last_value") => sequences(core, &viewer).await?,
        "pg_prepared_statements" | "pg_cursors" => {
            let Some(session) = core.session_activity(context.session.process_id) else { return Ok(None) };
            let own = session.own_objects.borrow();
            let rows = if relation.name == "pg_cursors" { &own.cursors } else { &own.prepared_statements };
            rows.iter().cloned().map(Row::of).collect()
        }
        name => return Ok(super::server_views::only_row(core, name).await?.map(|row| vec![row])),
    }))
}

fn warn(context: &Context, all: &ClusterActivity) {
    all.warning().into_iter().for_each(|warning| context.warn(warning));
}

/// From microseconds since the Unix epoch; 0 is NULL.
pub(crate) fn timestamp(micros: i64) -> Value {
    if micros == 0 { Value::Null } else { Value::Timestamptz(micros - UNIX_TO_2000_MICROS) }
}

/// Whether the reader may see what a role does.
pub(super) fn may_watch(viewer: &Viewer<'_>, role: u32) -> bool {
    let roles = viewer.catalog.roles();
    roles.is_superuser(viewer.role())
        || [RoleId(role), RoleId::READ_ALL_STATS].iter().any(|it| roles.has_privileges_of(viewer.role(), *it))
}

fn session_row(viewer: &Viewer<'_>, session: &SessionReport, locks: &[LockInfo]) -> Row {
    let public = row! {
        datid: session.database,
        datname: viewer.catalog.name_of(Object::Database(DatabaseId(session.database))),
        pid: session.process_id,
        usesysid: session.role,
        usename: &session.user,
        application_name: &session.application,
    };
    if !may_watch(viewer, session.role) {
        return public.and(row! { query: HIDDEN });
    }
    let awaited =
        locks.iter().find(|lock| !lock.is_granted && lock.session.is_some_and(|it| it.1 == session.process_id));
    let (wait_type, wait) = match awaited {
        _ if !session.is_active => Some(("Client", "ClientRead")),
        Some(LockInfo { target: LockTarget::Row(_), .. }) => Some(("Lock", "transactionid")),
        awaited => awaited.map(|lock| ("Lock", lock_type(lock.target))),
    }
    .unzip();
    let remote = session.remote.parse::<SocketAddr>().ok();
    let address =
        remote.and_then(|it| text::parse(&it.ip().to_canonical().to_string(), DataType::of(TypeKind::Inet)).ok());
    public.and(row! {
        client_addr: address,
        client_port: remote.map_or(-1, |remote| i32::from(remote.port())),
        backend_start: timestamp(session.started),
        xact_start: timestamp(session.transaction_started),
        query_start: timestamp(session.statement_started),
        state_change: timestamp(session.state_changed),
        wait_event_type: wait_type,
        wait_event: wait,
        state: session.state(),
        query_id: Some(session.query_id).filter(|id| *id != 0),
        query: &session.text,
        backend_type: if session.is_replication { "walsender" } else { "client backend" },
    })
}

fn tls_row(session: &SessionReport) -> Row {
    row! {
        pid: session.process_id,
        ssl: !session.tls_version.is_empty(),
        version: Some(session.tls_version.as_str()).filter(|name| !name.is_empty()),
        cipher: Some(session.tls_cipher.as_str()).filter(|name| !name.is_empty()),
        bits: Some(session.tls_bits).filter(|bits| *bits != 0),
    }
}

fn lock_type(target: LockTarget) -> &'static str {
    match target {
        LockTarget::Table(_) => "relation",
        LockTarget::Row(_) => "tuple",
        LockTarget::Advisory(_) => "advisory",
        LockTarget::Object(_) => "object",
    }
}

fn lock_row(viewer: &Viewer<'_>, lock: &LockInfo) -> Row {
    let target = match lock.target {
        LockTarget::Table(table) | LockTarget::Row(table) => {
            row! { database: viewer.catalog.ancestry(Object::Table(table)).nth(2).map(Object::oid), relation: table }
        }
        LockTarget::Object([aspect, oid, detail]) => row! { classid: detail, objid: oid, objsubid: aspect },
        LockTarget::Advisory(key) => {
            row! { database: key.database, classid: key.class, objid: key.object, objsubid: u32::from(key.sub) }
        }
    };
    target.and(row! {
        locktype: lock_type(lock.target),
        virtualtransaction: lock.transaction.0.to_string(),
        pid: lock.session.map(|session| session.1),
        mode: lock.mode.name(),
        granted: lock.is_granted,
        fastpath: false,
    })
}

fn statement_row(viewer: &Viewer<'_>, statement: &StatementReport) -> Row {
    let (is_shown, mean) = (may_watch(viewer, statement.role), statement.mean_ms());
    row! {
        userid: statement.role,
        dbid: statement.database,
        toplevel: true,
        queryid: is_shown.then_some(statement.query_id),
        query: if is_shown { statement.text.as_str() } else { HIDDEN },
        calls: statement.calls,
        total_exec_time: statement.total_ms,
        min_exec_time: statement.min_ms,
        max_exec_time: statement.max_ms,
        mean_exec_time: mean,
        stddev_exec_time: (statement.squares / statement.calls.max(1) as f64 - mean * mean).max(0.0).sqrt(),
        rows: statement.rows,
    }
}

async fn sequences(core: &Core, viewer: &Viewer<'_>) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for sequence in viewer.sequences() {
        let held = viewer.catalog.held(viewer.role(), Object::Sequence(sequence.oid)).privileges;
        let value = match (held & (Privileges::SELECT | Privileges::USAGE)).is_empty() {
            true => None,
            false => {
                Some(current_state(&core.shard, viewer.catalog, sequence).await?.0).filter(|value| value.is_called)
            }
        };
        rows.push(
            relations::sequence_listing(viewer, sequence).and(row! { last_value: value.map(|it| it.last_value) }),
        );
    }
    Ok(rows)
}

/// The counters of all cores, added up.
#[derive(Default)]
pub(crate) struct Counters {
    /// By table and index; no index stands for reading the whole table.
    scans: BTreeMap<(TableId, Option<IndexId>), u64>,
    writes: BTreeMap<StorageId, Counts>,
    databases: BTreeMap<u32, DatabaseReport>,
    open_sessions: BTreeMap<u32, u64>,
}

impl Counters {
    pub async fn collect(core: &Core) -> Result<Counters> {
        ClusterActivity::collect(core, ActivityRequest { counters: true, ..ActivityRequest::default() })
            .await
            .map(Counters::of)
    }

    fn of(all: ClusterActivity) -> Counters {
        let mut sums = Counters::default();
        for (_, report) in all.reports {
            for it in report.scans {
                let index = (!it.is_sequential).then_some(IndexId(it.index as u16));
                *sums.scans.entry((TableId(it.table), index)).or_default() += it.scans;
            }
            for it in report.writes {
                let counts = Counts { inserted: it.inserted, updated: it.updated, deleted: it.deleted };
                sums.writes.entry(StorageId(it.storage)).or_default().add(counts);
            }
            for it in report.databases {
                let sum = sums.databases.entry(it.database).or_default();
                (sum.commits, sum.rollbacks) = (sum.commits + it.commits, sum.rollbacks + it.rollbacks);
                (sum.sessions, sum.rows_returned) = (sum.sessions + it.sessions, sum.rows_returned + it.rows_returned);
                (sum.active_ms, sum.reset) = (sum.active_ms + it.active_ms, sum.reset.max(it.reset));
            }
            report.sessions.iter().for_each(|session| *sums.open_sessions.entry(session.database).or_default() += 1);
        }
        sums
    }

    pub fn scans(&self, table: TableId, index: Option<IndexId>) -> u64 {
        self.scans.get(&(table, index)).copied().unwrap_or(0)
    }

    pub fn writes(&self, table: &Table) -> Counts {
        self.writes.get(&table.storage).copied().unwrap_or_default()
    }

    fn rows(&self, core: &Core, viewer: &Viewer<'_>, view: &str) -> Vec<Row> {
        if view == "pg_stat_database" {
            return viewer.catalog.databases().map(|it| self.database_row(viewer, it.id, &it.name)).collect();
        }
        let mut rows = Vec::new();
        for table in viewer.tables() {
            let names = row! { relid: table.id, schemaname: viewer.schema_name(table.schema), relname: &table.name };
            if view.ends_with("tables") {
                rows.push(names.and(self.table_row(core, viewer, table)));
                continue;
            }
            rows.extend(class::indexes(table).map(|(name, index)| {
                let scans = self.scans(table.id, Some(index.id));
                names.clone().and(row! { indexrelid: index.oid, indexrelname: name, idx_scan: scans })
            }));
        }
        rows
    }

    fn table_row(&self, core: &Core, viewer: &Viewer<'_>, table: &Table) -> Row {
        let (writes, analyzed) = (self.writes(table), viewer.catalog.statistics(table));
        let by_index =
            class::indexes(table).map(|(_, index)| self.scans(table.id, Some(index.id))).reduce(|a, b| a + b);
        let live = core.live.rows(viewer.catalog, table).map(|rows| rows.round() as u64);
        row! {
            seq_scan: self.scans(table.id, None),
            idx_scan: by_index,
            n_tup_ins: writes.inserted,
            n_tup_upd: writes.updated,
            n_tup_del: writes.deleted,
            n_live_tup: live.unwrap_or(writes.inserted.saturating_sub(writes.deleted)),
            last_analyze: analyzed.map(|found| timestamp(found.gathered_micros)),
        }
    }

    fn database_row(&self, viewer: &Viewer<'_>, id: DatabaseId, name: &str) -> Row {
        let (catalog, mut writes) = (viewer.catalog, Counts::default());
        let tables =
            catalog.user_tables().filter(|table| catalog.schema(table.schema).is_some_and(|it| it.database == id));
        tables.for_each(|table| writes.add(self.writes(table)));
        let sums = self.databases.get(&id.0).copied().unwrap_or_default();
        row! {
            datid: id.0,
            datname: name,
            numbackends: self.open_sessions.get(&id.0).copied().unwrap_or(0),
            xact_commit: sums.commits,
            xact_rollback: sums.rollbacks,
            tup_returned: sums.rows_returned,
            tup_inserted: writes.inserted,
            tup_updated: writes.updated,
            tup_deleted: writes.deleted,
            active_time: sums.active_ms,
            sessions: sums.sessions,
            stats_reset: timestamp(sums.reset),
        }
    }
}
