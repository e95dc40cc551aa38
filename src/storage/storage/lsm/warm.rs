//! Keeps the block cache in step with a tree's SSTables: drops the blocks of those that are gone, and reads new ones into the room
//! that is free. So readers do not meet a cold cache after a flush, a compaction or a load, and no block in use is displaced.

use super::{
    engine::Engine,
    file::Table,
    manifest::edit::{Edit, TableMeta},
    segment::tree_of,
    version::Version,
};
use crate::{base::boxed::boxed, env::signal::Signal, error::Result};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    rc::Rc,
};

/// Readers soon have a smaller SSTable in the cache by themselves, and it takes little room when it is gone.
const RAW_BYTES_MIN: u64 = 2 << 20;
/// A tree with so many times the cache's size is not warmed. If it had readers they would fill the cache, and without them each
/// compaction would free the room for reading its output once more.
const CACHES_PER_TREE_MAX: u64 = 4;
/// Blocks fetched by one read.
const READ_BLOCKS: usize = 32;

/// The work that waits for a tree's warming task.
#[derive(Default)]
pub struct Warming {
    /// The numbers of current SSTables.
    cold: RefCell<BTreeSet<u64>>,
    is_sweep_due: Cell<bool>,
    wanted: Signal,
}

impl Warming {
    /// Notes what an edit changes in a version.
    pub fn note(&self, edit: &Edit, before: &Version) {
        let is_large = |meta: &TableMeta| meta.properties.raw_bytes >= RAW_BYTES_MIN;
        let known = |number: u64| before.tables().map(|table| &table.meta).find(|meta| meta.number == number);
        let mut cold = self.cold.borrow_mut();
        for (_, number) in &edit.removed {
            if !edit.added.iter().any(|(_, meta)| meta.number == *number) && known(*number).is_some_and(is_large) {
                cold.remove(number);
                self.is_sweep_due.set(true);
            }
        }
        // A load's SSTables wait for their stamp, so that warming does not slow the load down.
        let added =
            edit.added.iter().map(|(_, meta)| meta).filter(|meta| is_large(meta) && meta.provisionals().is_empty());
        cold.extend(
            added.filter(|meta| known(meta.number).is_none_or(|old| old.stamp != meta.stamp)).map(|meta| meta.number),
        );
        if self.is_sweep_due.get() || !cold.is_empty() {
            self.wanted.set();
        }
    }
}

/// Runs until it is cancelled.
pub async fn run(engine: Rc<Engine>) {
    let warming = &engine.warming;
    loop {
        while warming.is_sweep_due.take() {
            boxed(sweep(&engine)).await;
        }
        let next = warming.cold.borrow_mut().pop_last();
        let Some(number) = next else {
            warming.wanted.wait().await;
            continue;
        };
        let table = engine.current().version.tables().find(|table| table.meta.number == number).cloned();
        if let Some(table) = table
            && let Err(error) = boxed(read(&engine, &table)).await
        {
            tracing::debug!(%error, "a new SSTable was not read into the cache");
        }
        // Compaction may have left a file for this task to let go of.
        if !engine.store.garbage.borrow().is_empty() {
            engine.compaction_wanted.set();
        }
    }
}

async fn sweep(engine: &Engine) {
    let live: BTreeSet<u64> = engine.current().version.tables().map(|table| table.meta.number).collect();
    let (first_new, mut next) = (engine.state.borrow().next_number, Some(0));
    while let Some(from) = next {
        let cache = &engine.store.memory.cache;
        next = cache
            .sweep(from, |name| tree_of(name) == engine.store.tree && name.1 < first_new && !live.contains(&name.1));
        engine.env.yield_if_needed().await;
    }
}

async fn read(engine: &Engine, table: &Table) -> Result<()> {
    let cache = &engine.store.memory.cache;
    // While compaction is behind it needs the core, and will soon replace the SSTable.
    let is_useful = || {
        !cache.is_nearly_full()
            && engine.level_zero_depth.get() < engine.options.level_zero_depth
            && !table.is_obsolete()
    };
    let cache_bytes = engine.store.memory.cache_bytes_max() as u64;
    let tree_bytes: u64 = engine.current().version.tables().map(|table| table.meta.properties.raw_bytes).sum();
    if cache_bytes < RAW_BYTES_MIN || tree_bytes / CACHES_PER_TREE_MAX > cache_bytes {
        return Ok(());
    }
    for part in (0..table.metadata.parts.len()).take_while(|_| is_useful()) {
        let (_, index) = table.part(part).await?;
        let mut handles = Vec::from_iter(table.block_handles(part, &index)?.into_iter().map(|(_, handle)| handle));
        handles.retain(|handle| {
            handle.len as usize <= 2 * engine.options.block_bytes
                && !cache.contains(table.name(*handle))
                && table.resident.borrow().block(handle.offset).is_none()
        });
        let adjacent = handles.chunk_by(|left, right| left.end() == right.offset);
        for handles in adjacent.flat_map(|run| run.chunks(READ_BLOCKS)).take_while(|_| is_useful()) {
            table.load_data(handles, true).await?;
        }
        engine.env.yield_if_needed().await;
    }
    Ok(())
}
