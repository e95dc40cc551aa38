//! `distdb restore` of a logical backup: sends its chunks to a running cluster, or to a node that runs inside the command.

use super::{Post, Saved, Source, invalid_response, retry};
use crate::{
    base::{
        ids::{IndexId, ShardId, StorageId, TableId},
        sqlstate::SqlState,
    },
    config::NodeConfig,
    coordinator::{OidTranslation, RestoreStep, backup_rows},
    error::{Error, Result},
    node::{
        Node, Progress, Watch,
        backup::{Restored, restore::fill_empty},
        folder::MEMBER_FORMAT,
    },
};
use std::{collections::BTreeSet, path::Path};

/// About the bytes of rows in one request.
const BATCH_BYTES: usize = 1 << 20;

/// Takes a step of the restore on the target.
pub(super) type Target<'a> = &'a dyn Fn(RestoreStep, &[u8]) -> Result<Option<StorageId>>;

/// What was restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Loaded {
    pub tables: usize,
    pub rows: u64,
    /// Of the rows, uncompressed.
    pub bytes: u64,
}

/// Restores one backup into a running cluster or node, which must be empty. After a failure it still is.
pub fn restore(folder: &Path, post: Post<'_>, watch: Watch) -> Result<Loaded> {
    restore_from(&Saved::in_folder(folder)?, post, watch)
}

/// The same from any source.
pub fn restore_from(source: &dyn Source, post: Post<'_>, watch: Watch) -> Result<Loaded> {
    let target = |step: RestoreStep, rows: &[u8]| -> Result<Option<StorageId>> {
        let mut answer = post_step(post, source.format(), &path_of(step), rows)?;
        serde_json::from_value(answer["restore"].take()).map_err(invalid_response)
    };
    load(source, &target, watch)
}

/// Sends a step. The first one names a format that a target may be too old for. Releases up to 0.4 refuse that parameter.
pub(super) fn post_step(post: Post<'_>, format: u32, path: &str, rows: &[u8]) -> Result<serde_json::Value> {
    if format <= MEMBER_FORMAT || !path.starts_with("/restore/begin") {
        return post(path, rows);
    }
    post(&format!("{path}&format={format}"), rows).map_err(|error| match error.message() {
        "unknown parameter \"format\"" => {
            Error::new(SqlState::FEATURE_NOT_SUPPORTED, format!("the target cannot read a backup of format {format}"))
                .with_hint("Upgrade all its nodes.")
        }
        _ => error,
    })
}

/// Drops what an interrupted restore has left in a cluster.
pub fn discard(post: Post<'_>) -> Result<()> {
    retry(|| post(&path_of(RestoreStep::Discard { restore: None }), &[])).map(drop)
}

pub(super) fn path_of(step: RestoreStep) -> String {
    match step {
        RestoreStep::Begin { timestamp } => format!("/restore/begin?timestamp={}", timestamp.0),
        RestoreStep::Write { restore, table, index } => {
            format!("/restore/write?restore={restore}&table={table}&index={index}")
        }
        RestoreStep::Finish { restore } => format!("/restore/finish?restore={restore}"),
        RestoreStep::Discard { restore: Some(restore) } => format!("/restore/discard?restore={restore}"),
        RestoreStep::Discard { restore: None } => "/restore/discard".into(),
    }
}

/// Makes a single node of a backup, in empty folders.
pub fn restore_to_folder(source: &dyn Source, data: &Path, logs: &Path, watch: Watch) -> Result<Restored> {
    fill_empty(data, logs, || load_new_node(source, data, logs, watch))
}

fn load_new_node(source: &dyn Source, data: &Path, logs: &Path, watch: Watch) -> Result<Restored> {
    let node = Node::start(NodeConfig { wal_dir: Some(logs.to_path_buf()), ..NodeConfig::embedded(data) })?;
    let target = |step: RestoreStep, rows: &[u8]| -> Result<Option<StorageId>> {
        let rows = rows.to_vec();
        node.run_on(ShardId(0), move |coordinator| async move { coordinator.restore(step, &rows).await })?
    };
    let copied_bytes = load(source, &target, watch)?.bytes;
    let (node_id, shards) = (node.config().node_id.clone(), node.shards());
    node.stop()?;
    Ok(Restored { from: source.path(), node_id, shards, copied_bytes })
}

fn load(source: &dyn Source, target: Target<'_>, watch: Watch) -> Result<Loaded> {
    let tables = BTreeSet::from_iter(source.parts().iter().map(|(part, _)| part.table));
    let catalog = source.corrected_catalog(&tables)?.map_or_else(|| source.catalog(), Ok)?;
    let restore = retry(|| target(RestoreStep::Begin { timestamp: source.timestamp() }, &catalog))?;
    let restore = restore.ok_or_else(|| invalid_response("the restore has no name"))?;
    let finished = send_rows(source, &tables, None, restore, target, watch)
        .and_then(|loaded| retry(|| target(RestoreStep::Finish { restore }, &catalog)).map(|_| loaded));
    let loaded = finished.map_err(|error| discard_after(error, restore, target))?;
    Ok(Loaded { bytes: loaded.bytes + catalog.len() as u64, ..loaded })
}

/// Drops the staged tables of a restore that has failed, or adds to its error that they are left.
pub(super) fn discard_after(error: Error, restore: StorageId, target: Target<'_>) -> Error {
    if target(RestoreStep::Discard { restore: Some(restore) }, &[]).is_ok() {
        return error;
    }
    let hint =
        "The target shows all of the backup or none of it. Run the restore again, or `distdb restore --discard`.";
    let hint = error.hint().map_or(hint.to_owned(), |own| format!("{own} {hint}"));
    error.with_hint(hint)
}

/// Regroups the rows of some tables into requests, and counts them.
pub(super) fn send_rows(
    source: &dyn Source,
    tables: &BTreeSet<TableId>,
    values: Option<&OidTranslation<'_>>,
    restore: StorageId,
    target: Target<'_>,
    mut watch: Watch,
) -> Result<Loaded> {
    let parts = source.parts().into_iter().filter(|(part, _)| tables.contains(&part.table));
    let (expected_bytes, mut bytes, mut count) = (parts.map(|(_, bytes)| bytes).sum::<u64>(), 0, 0);
    let mut send = |batch: Option<(RestoreStep, Vec<u8>)>| -> Result<()> {
        let Some((step, rows)) = batch else { return Ok(()) };
        retry(|| target(step, &rows))?;
        bytes += rows.len() as u64;
        watch(Progress { done_bytes: bytes, all_bytes: expected_bytes.max(bytes) })
    };
    let mut batch: Option<(RestoreStep, Vec<u8>)> = None;
    source.send(tables, &mut |part, rows| {
        let step = RestoreStep::Write { restore, table: part.table, index: part.index };
        let translated = values.map(|values| values.rows(part, rows)).transpose()?;
        for row in backup_rows(translated.as_deref().unwrap_or(rows)) {
            let row = row?.encoded;
            // A long row travels alone, so that the request stays within the limit of bodies.
            send(batch.take_if(|(open, rows)| *open != step || rows.len() + row.len() > BATCH_BYTES))?;
            batch.get_or_insert_with(|| (step, Vec::new())).1.extend_from_slice(row);
            count += u64::from(part.index == IndexId::PRIMARY);
        }
        Ok(())
    })?;
    send(batch)?;
    Ok(Loaded { tables: tables.len(), rows: count, bytes })
}
