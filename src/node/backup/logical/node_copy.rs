//! A backup of a single node's files has no rows to send. A temporary copy of it is started inside the command, and exports them.

use super::{Sink, Source};
use crate::{
    base::{
        ids::{ShardId, TableId},
        sqlstate::SqlState,
        time::Timestamp,
    },
    config::NodeConfig,
    coordinator::{Contents, Export, ExportPage, Part},
    env::private,
    error::{Error, Result},
    node::{Node, Watch, backup},
};
use std::{
    cell::Cell,
    collections::BTreeSet,
    path::{Path, PathBuf},
};
use tempfile::TempDir;

thread_local! {
    /// The export of the temporary node, between two pages. It cannot leave its core.
    static EXPORT: Cell<Option<Export>> = const { Cell::new(None) };
}

/// Such a copy, which is removed when it is dropped.
pub struct NodeCopy {
    folder: PathBuf,
    contents: Contents,
    /// It stops before its directory is removed.
    node: Node,
    _scratch: TempDir,
}

impl NodeCopy {
    /// Copies a backup to `$TMPDIR`, and starts it.
    pub fn start(folder: &Path, watch: Watch) -> Result<NodeCopy> {
        let no_room = |error: Error| error.with_hint("Set TMPDIR to a directory with room for a copy of the backup.");
        let doing = |cause| no_room(Error::io("cannot create a temporary directory", cause));
        let scratch = TempDir::with_prefix("distdb-restore-").map_err(doing)?;
        let config = NodeConfig::embedded(scratch.path().join("data"));
        private::create_dir_all(&config.data_dir).map_err(doing)?;
        let copied = backup::restore(folder, &config.data_dir, &config.wal_dir(), watch);
        let copied =
            copied.map_err(|error| if error.state() == SqlState::DISK_FULL { no_room(error) } else { error })?;
        let node = Node::start(NodeConfig { node_id: copied.node_id, ..config })?;
        let contents = node.run_on(ShardId(0), |coordinator| async move {
            let (export, contents) = Box::pin(Export::begin(coordinator.shard())).await?;
            EXPORT.set(Some(export));
            Ok::<_, Error>(contents)
        })??;
        Ok(NodeCopy { folder: folder.to_path_buf(), contents, node, _scratch: scratch })
    }
}

impl Drop for NodeCopy {
    fn drop(&mut self) {
        // The copy is thrown away, so its end says nothing about the restore.
        let _ = self.node.run_on(ShardId(0), |_| async { drop(EXPORT.take()) });
    }
}

impl Source for NodeCopy {
    fn path(&self) -> PathBuf {
        self.folder.clone()
    }

    fn timestamp(&self) -> Timestamp {
        self.contents.timestamp
    }

    fn catalog(&self) -> Result<Vec<u8>> {
        Ok(self.contents.catalog.clone())
    }

    fn parts(&self) -> Vec<(Part, u64)> {
        self.contents.parts.iter().map(|part| (part.clone(), 0)).collect()
    }

    fn skipped(&self) -> Vec<Part> {
        self.contents.skipped.clone()
    }

    fn send(&self, tables: &BTreeSet<TableId>, sink: Sink<'_>) -> Result<()> {
        let parts = Vec::from_iter(self.contents.parts.iter().filter(|part| tables.contains(&part.table)));
        let mut choice = Some(tables.clone());
        loop {
            let choice = choice.take();
            let Some(page) = self.node.run_on(ShardId(0), move |_| next_page(choice))?? else { return Ok(()) };
            sink(parts[page.part], &page.rows)?;
        }
    }
}

/// The first call chooses the tables.
async fn next_page(choice: Option<BTreeSet<TableId>>) -> Result<Option<ExportPage>> {
    let mut export = EXPORT.take().ok_or_else(|| Error::internal("the export of a backup has not begun"))?;
    choice.iter().for_each(|tables| export.keep_only(tables));
    let page = Box::pin(export.next_page()).await;
    EXPORT.set(Some(export));
    page
}
