//! `distdb restore --table`: sends one table of a backup to a cluster or node that is in use.
//!
//! A backup of a single node's files has no rows to send. A temporary copy of it is started inside the command, and exports them.

use super::{
    Post, invalid_response, is_logical,
    manifest::Manifest,
    restore::{Target, discard_after, in_batches, path_of, send_rows},
    retry,
    sequences::final_catalog,
};
use crate::{
    base::{
        ids::{IndexId, ShardId, StorageId, TableId},
        sqlstate::SqlState,
        time::Timestamp,
    },
    config::NodeConfig,
    coordinator::{Export, ExportPage, RestoreStep, TableChoice, TableRestore, backup_rows},
    env::private,
    error::{Error, Result},
    node::{Node, Watch, backup},
};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use std::{cell::Cell, path::Path};
use tempfile::TempDir;

thread_local! {
    /// The export of the temporary node, between two pages. It cannot leave its core.
    static EXPORT: Cell<Option<Export>> = const { Cell::new(None) };
}

/// Restores one table of either kind of backup, and counts its rows. It appears whole or not at all.
pub fn restore_table(folder: &Path, choice: &TableChoice, post: Post<'_>, watch: Watch) -> Result<(TableRestore, u64)> {
    if !is_logical(folder) {
        return from_files(folder, choice, post, watch);
    }
    let mut manifest = Manifest::read(folder)?;
    let (catalog, timestamp) = (manifest.catalog.read(folder)?, manifest.timestamp);
    stage_and_publish(&catalog, timestamp, choice, post, |table, restore, target| {
        manifest.parts.retain(|stored| stored.part.table == table);
        if manifest.parts.is_empty() {
            return Err(not_saved(&choice.name));
        }
        send_rows(folder, &manifest, restore, target, watch)?;
        Ok((manifest.rows(), final_catalog(folder, &manifest)?))
    })
}

/// `fill` sends the rows of the backup's table with this id. It returns their number, and the catalog to publish the table from.
fn stage_and_publish(
    catalog: &[u8],
    timestamp: Timestamp,
    choice: &TableChoice,
    post: Post<'_>,
    fill: impl FnOnce(TableId, StorageId, Target<'_>) -> Result<(u64, Vec<u8>)>,
) -> Result<(TableRestore, u64)> {
    let parameter = |name: &str, value: &str| format!("&{name}={}", utf8_percent_encode(value, NON_ALPHANUMERIC));
    let mut names = parameter("only", &choice.name);
    names.extend(choice.new_name.as_deref().map(|name| parameter("as", name)));
    let take = |step: RestoreStep, catalog: &[u8]| -> Result<TableRestore> {
        let path = format!("{}{names}", path_of(step));
        serde_json::from_value(retry(|| post(&path, catalog))?).map_err(invalid_response)
    };
    let target =
        |step: RestoreStep, rows: &[u8]| -> Result<Option<StorageId>> { post(&path_of(step), rows).map(|_| None) };
    let TableRestore { restore, table, notes, .. } = take(RestoreStep::Begin { timestamp }, catalog)?;
    let done = fill(table, restore, &target)
        .and_then(|(rows, catalog)| Ok((take(RestoreStep::Finish { restore }, &catalog)?, rows)));
    let (mut done, rows) = done.map_err(|error| discard_after(error, restore, &target))?;
    done.notes = done.notes.or(notes);
    Ok((done, rows))
}

fn not_saved(table: &str) -> Error {
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, format!("the backup has skipped the rows of \"{table}\""))
        .with_detail("The table was unavailable when the backup was made.")
        .with_hint("Name the directory of an earlier backup.")
}

fn from_files(folder: &Path, choice: &TableChoice, post: Post<'_>, watch: Watch) -> Result<(TableRestore, u64)> {
    let no_room = |error: Error| error.with_hint("Set TMPDIR to a directory with room for a copy of the backup.");
    let doing = |cause| no_room(Error::io("cannot create a temporary directory", cause));
    let scratch = TempDir::with_prefix("distdb-restore-").map_err(doing)?;
    let config = NodeConfig::embedded(scratch.path().join("data"));
    private::create_dir_all(&config.data_dir).map_err(doing)?;
    let copied = backup::restore(folder, &config.data_dir, &config.wal_dir(), watch);
    let copied = copied.map_err(|error| if error.state() == SqlState::DISK_FULL { no_room(error) } else { error })?;
    let node = Node::start(NodeConfig { node_id: copied.node_id, ..config })?;
    let restored = from_node(&node, choice, post);
    // The copy is thrown away, so its end says nothing about the restore.
    let _ = node.run_on(ShardId(0), |_| async { drop(EXPORT.take()) });
    let _ = node.stop();
    restored
}

fn from_node(node: &Node, choice: &TableChoice, post: Post<'_>) -> Result<(TableRestore, u64)> {
    let contents = node.run_on(ShardId(0), |coordinator| async move {
        let (export, contents) = Box::pin(Export::begin(coordinator.shard())).await?;
        EXPORT.set(Some(export));
        Ok::<_, Error>(contents)
    })??;
    stage_and_publish(&contents.catalog, contents.timestamp, choice, post, |table, restore, target| {
        let indexes = Vec::from_iter(contents.parts.iter().filter(|part| part.table == table).map(|part| part.index));
        let mut count = 0;
        while let Some(page) = node.run_on(ShardId(0), move |_| next_page(table))?? {
            let index = indexes[page.part];
            count += if index == IndexId::PRIMARY { backup_rows(&page.rows).count() as u64 } else { 0 };
            let step = RestoreStep::Write { restore, table, index };
            in_batches([Ok(page.rows)], |rows| retry(|| target(step, rows)).map(drop))?;
        }
        Ok((count, contents.catalog.clone()))
    })
}

async fn next_page(table: TableId) -> Result<Option<ExportPage>> {
    let mut export = EXPORT.take().ok_or_else(|| Error::internal("the export of a backup has not begun"))?;
    export.keep_only(table);
    let page = Box::pin(export.next_page()).await;
    EXPORT.set(Some(export));
    page
}
