//! The statistics views that have one row for the whole server. They show the session's node.

use super::statistics_views::timestamp;
use crate::{
    base::{ids::ShardId, numeric, value::Value},
    coordinator::state::shared::Core,
    error::Result,
    rpc::calls::GetMetrics,
    sql::system::row::{Row, row},
};

/// Some metrics, each summed over the cores of this node.
async fn node_totals<const COUNT: usize>(core: &Core, names: [&str; COUNT]) -> Result<[u64; COUNT]> {
    let (router, mut totals) = (core.shard.router(), [0; COUNT]);
    let cores = router.topology().members.get(&router.node()).map_or(1, |member| member.cores);
    for id in 0..cores {
        for metric in router.call_core(ShardId(id), GetMetrics).await?.0.values {
            if let Some(place) = names.iter().position(|name| *name == metric.name) {
                totals[place] += metric.value;
            }
        }
    }
    Ok(totals)
}

/// The row of such a view; `None` for any other. Work that no node does, such as archiving, is counted as 0.
pub async fn only_row(core: &Core, view: &str) -> Result<Option<Row>> {
    let zeros = |names: &'static str| Row::new(names.split(' ').map(|name| (name, Value::Int8(0))).collect());
    let counters = match view {
        "pg_stat_archiver" => zeros("archived_count failed_count"),
        "pg_stat_bgwriter" => zeros("checkpoints_timed checkpoints_req checkpoint_write_time checkpoint_sync_time")
            .and(zeros("buffers_checkpoint buffers_clean maxwritten_clean"))
            .and(zeros("buffers_backend buffers_backend_fsync buffers_alloc")),
        "pg_stat_recovery_prefetch" => {
            zeros("prefetch hit skip_init skip_new skip_fpw skip_rep wal_distance block_distance io_depth")
        }
        "pg_stat_wal" => {
            let [records, bytes, syncs] = node_totals(core, ["log_records", "log_written_bytes", "log_syncs"]).await?;
            let bytes = Value::Numeric(numeric::parse(&bytes.to_string())?);
            zeros("wal_fpi wal_buffers_full wal_write_time wal_sync_time")
                .and(row! { wal_records: records, wal_bytes: bytes, wal_write: syncs, wal_sync: syncs })
        }
        _ => return Ok(None),
    };
    Ok(Some(counters.and(row! { stats_reset: timestamp(core.started_micros) })))
}
