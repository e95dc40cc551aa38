//! `distdb restore` of a logical backup: sends its chunks to a running cluster, or to a node that runs inside the command.

use super::{Post, invalid_response, manifest::Manifest, retry, sequences::final_catalog};
use crate::{
    base::ids::{ShardId, StorageId},
    config::NodeConfig,
    coordinator::{RestoreStep, backup_rows},
    error::{Error, Result},
    node::{Node, Progress, Watch, backup::Restored},
};
use std::path::Path;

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
    let target = |step: RestoreStep, rows: &[u8]| -> Result<Option<StorageId>> {
        serde_json::from_value(post(&path_of(step), rows)?["restore"].take()).map_err(invalid_response)
    };
    load(folder, &Manifest::read(folder)?, &target, watch)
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
pub fn restore_to_folder(folder: &Path, data: &Path, logs: &Path, watch: Watch) -> Result<Restored> {
    let manifest = Manifest::read(folder)?;
    let node = Node::start(NodeConfig { wal_dir: Some(logs.to_path_buf()), ..NodeConfig::embedded(data) })?;
    let target = |step: RestoreStep, rows: &[u8]| -> Result<Option<StorageId>> {
        let rows = rows.to_vec();
        node.run_on(ShardId(0), move |coordinator| async move { coordinator.restore(step, &rows).await })?
    };
    let copied_bytes = load(folder, &manifest, &target, watch)?.bytes;
    let (node_id, shards) = (node.config().node_id.clone(), node.shards());
    node.stop()?;
    Ok(Restored { from: folder.to_path_buf(), node_id, shards, copied_bytes })
}

fn load(folder: &Path, manifest: &Manifest, target: Target<'_>, watch: Watch) -> Result<Loaded> {
    let catalog = final_catalog(folder, manifest)?;
    let restore = retry(|| target(RestoreStep::Begin { timestamp: manifest.timestamp }, &catalog))?;
    let restore = restore.ok_or_else(|| invalid_response("the restore has no name"))?;
    let finished = send_rows(folder, manifest, restore, target, watch)
        .and_then(|()| retry(|| target(RestoreStep::Finish { restore }, &catalog)));
    finished.map_err(|error| discard_after(error, restore, target))?;
    Ok(Loaded { tables: manifest.tables(), rows: manifest.rows(), bytes: manifest.bytes() })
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

pub(super) fn send_rows(
    folder: &Path,
    manifest: &Manifest,
    restore: StorageId,
    target: Target<'_>,
    mut watch: Watch,
) -> Result<()> {
    let mut progress = Progress { done_bytes: manifest.catalog.bytes, all_bytes: manifest.bytes() };
    for stored in &manifest.parts {
        let step = RestoreStep::Write { restore, table: stored.part.table, index: stored.part.index };
        let chunks = stored.chunks.iter().map(|chunk| chunk.read(folder));
        in_batches(chunks, |rows| {
            retry(|| target(step, rows))?;
            progress.done_bytes += rows.len() as u64;
            watch(progress)
        })?;
    }
    Ok(())
}

/// Regroups rows into the bodies of requests.
pub(super) fn in_batches(
    chunks: impl IntoIterator<Item = Result<Vec<u8>>>,
    mut send: impl FnMut(&[u8]) -> Result<()>,
) -> Result<()> {
    let mut batch = Vec::new();
    for chunk in chunks {
        let rows = chunk?;
        for row in backup_rows(&rows) {
            let row = row?.encoded;
            // A long row travels alone, so that the request stays within the limit of bodies.
            if !batch.is_empty() && batch.len() + row.len() > BATCH_BYTES {
                send(&std::mem::take(&mut batch))?;
            }
            batch.extend_from_slice(row);
        }
    }
    if batch.is_empty() { Ok(()) } else { send(&batch) }
}
