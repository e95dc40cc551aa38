//! Migrates the data of format 1 at start, before the node serves.
//!
//! 1. One catalog change adds the table `kv.records`. A cluster had no key-value data, so that is all it needs.
//! 2. A single node copies the keys of each tablet into the table, a page at a time. Once a page's rows are durable, its last key is
//!    stored beside the old keys, and a later start goes on from there. Copying a page twice does no harm, as no client has written.
//! 3. A second catalog change records the end. Garbage collection then drops the old keys and these marks.
//!
//! Rows of SQL tables are not touched.

use crate::{
    base::{
        ids::{IndexId, PartitionId, TabletId},
        join::join_all,
        key::{self, PREFIX_BYTES},
        sqlstate::SqlState,
        time::Timestamp,
        write::{Write, WriteKind},
    },
    catalog::{self, Catalog, KEY_VALUE_STORAGE},
    error::{Error, Result},
    kv::records::{self, RecordLayout},
    rpc::calls::{self, CommitResult, KeyValue},
    shard::Shard,
    txn::{ReadView, TableUse, stale_snapshot},
};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// Rows of a page. The tablet ends it sooner if they are long.
const PAGE_ROWS: u32 = 8192;
/// How often each tablet's progress is logged.
const LOG_EVERY: Duration = Duration::from_secs(5);
/// The pause before a node of a cluster tries again to add the table.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Finishes whatever is left of the migration. Call it on the first core, when all cores have the stored catalog.
pub(crate) async fn run(shard: &Shard) -> Result<()> {
    let stopped = async {
        shard.env().shutdown_requested().await;
        let message = "the node was stopped during its upgrade, which the next start continues";
        Err(Error::new(SqlState::ADMIN_SHUTDOWN, message))
    };
    futures_lite::future::or(migrate(shard, PAGE_ROWS), stopped).await
}

/// [`run`] with a page size, and without regard to a shutdown.
pub async fn migrate(shard: &Shard, page_rows: u32) -> Result<()> {
    let is_single = !shard.router().has_other_nodes();
    while shard.catalog().records_entry().is_none() {
        // Of the nodes that try this at once, one succeeds, and the others then find the table.
        let add = |catalog: &mut Catalog| match catalog.records_entry() {
            Some(_) => Ok(()),
            None => catalog.add_records(is_single),
        };
        match change_catalog(shard, add).await {
            Ok(()) => tracing::info!("upgrade: the catalog has the table of the key-value calls"),
            Err(error) if is_single => return Err(error),
            Err(error) => {
                tracing::info!(%error, "upgrade: waiting to add the table of the key-value calls");
                shard.env().sleep(RETRY_PAUSE).await;
            }
        }
    }
    let catalog = shard.catalog();
    if !catalog.records_entry().is_some_and(|entry| entry.is_copying) {
        return Ok(());
    }
    if !is_single {
        return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, "the upgrade of the data is not finished")
            .with_hint("Finish it on the single node before that becomes a cluster."));
    }
    let layout = records::layout(shard.kv())?;
    tracing::info!("upgrade: copying the key-value data into the table kv.{}", layout.table().name);
    let copies = catalog.tablets().into_iter().map(|tablet| Box::pin(copy_tablet(shard, &layout, tablet, page_rows)));
    let keys = join_all(copies.collect()).await.into_iter().sum::<Result<usize>>()?;
    let finish = |catalog: &mut Catalog| {
        catalog.finish_copying_records();
        Ok(())
    };
    change_catalog(shard, finish).await?;
    tracing::info!(keys, "upgrade: finished");
    Ok(())
}

/// Commits a change of the stored catalog unless it makes no difference, and gives the result to this node's cores.
pub async fn change_catalog(shard: &Shard, change: impl FnOnce(&mut Catalog) -> Result<()>) -> Result<()> {
    let (router, system) = (shard.router(), catalog::system_tablet(&shard.catalog()));
    shard.control().catch_up().await?;
    let snapshot = shard.begin_snapshot();
    let stored = router.call(system, calls::LoadCatalog).await?;
    let mut changed = Catalog::clone(&stored);
    change(&mut changed)?;
    if changed != *stored {
        changed.advance();
        let rows = catalog::differences(Some(&stored), &changed)?.into_iter();
        let writes = rows.map(|(key, value)| Write { key, kind: value.map_or(WriteKind::Delete, WriteKind::Put) });
        commit(shard, system, snapshot.timestamp(), writes.collect(), &[]).await?;
    }
    let catalog = Arc::new(changed);
    for core in router.cores() {
        router.call_core(core, calls::InstallCatalog { catalog: catalog.clone() }).await?;
    }
    Ok(())
}

/// Copies the old keys of a tablet that are not marked as copied, and returns their number.
pub async fn copy_tablet(shard: &Shard, layout: &RecordLayout, tablet: TabletId, page_rows: u32) -> Result<usize> {
    let (router, env) = (shard.router(), shard.env());
    // Nothing changes the old keys any more.
    let view = ReadView::at(Timestamp::MAX);
    let first = key::prefix(KEY_VALUE_STORAGE, IndexId::PRIMARY, PartitionId(0)).to_vec();
    let mark = key::prefix(KEY_VALUE_STORAGE, IndexId(1), PartitionId(0)).to_vec();
    let mut last = router.call(tablet, calls::Get { view, key: mark.clone() }).await?.into_value();
    let (mut keys, mut logged_at) = (0, env.now());
    loop {
        let start = last.map_or_else(|| first.clone(), |last| [last, vec![0]].concat());
        let page = router
            .call(tablet, calls::ScanRange { view, start, end: Some(mark.clone()), limit: page_rows, owned: None })
            .await?;
        let Some(copied) = page.last().map(|(key, _)| key.clone()) else { return Ok(keys) };
        keys += page.len();
        copy_page(shard, layout, page).await?;
        let progress = Write { key: mark.clone(), kind: WriteKind::Put(copied.clone()) };
        commit(shard, tablet, Timestamp::MAX, vec![progress], &[]).await?;
        if env.now() >= logged_at + LOG_EVERY {
            logged_at = env.now();
            let bucket = key::split(&copied).map_or(0, |(_, _, bucket, _)| usize::from(bucket.0));
            let percent = 100 * bucket / layout.buckets().count();
            tracing::info!(%tablet, keys, percent, "upgrade: copying the key-value data");
        }
        last = Some(copied);
    }
}

async fn copy_page(shard: &Shard, layout: &RecordLayout, page: Vec<KeyValue>) -> Result<()> {
    let mut by_tablet: BTreeMap<TabletId, Vec<Write>> = BTreeMap::new();
    for (old_key, value) in page {
        let (tablet, write) = layout.write(old_key.get(PREFIX_BYTES..).unwrap_or_default(), Some(&value))?;
        by_tablet.entry(tablet).or_default().push(write);
    }
    let tables = layout.tables();
    let commits =
        by_tablet.into_iter().map(|(tablet, rows)| Box::pin(commit(shard, tablet, Timestamp::MAX, rows, &tables)));
    join_all(commits.collect()).await.into_iter().collect()
}

pub async fn commit(
    shard: &Shard,
    tablet: TabletId,
    snapshot: Timestamp,
    writes: Vec<Write>,
    tables: &[TableUse],
) -> Result<()> {
    match shard.router().call(tablet, calls::CommitOne { snapshot, writes, tables: tables.to_vec().into() }).await? {
        CommitResult::Committed(_) => Ok(()),
        CommitResult::Locked(_) => Err(stale_snapshot()),
    }
}
