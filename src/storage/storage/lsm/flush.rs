//! The flush task: sealed memtables, oldest first, into tables of level 0.
//!
//! A full disk is waited out: the memtable stays, writers are slowed, and every try begins new files. A memtable
//! leaves the snapshot in the same step in which its tables enter it.

use super::compaction::keep::Keeper;
use super::engine::Engine;
use super::manifest::edit::Edit;
use super::memtable::{MemoryCursor, Memtable};
use super::merge::{MemorySource, Merge, Source};
use super::open;
use super::output::{Cuts, Output};
use super::retention::Resolution;
use super::table::builder::Shape;
use super::version::Sealed;
use crate::base::time::Timestamp;
use crate::base::{boxed::boxed, sqlstate::SqlState};
use crate::error::{Error, Result};
use std::rc::Rc;
use std::time::Duration;

/// Between two tries after a failure.
pub const RETRY: Duration = Duration::from_secs(1);

/// Flushes what is sealed until the engine closes.
pub async fn run(engine: Rc<Engine>) {
    // What does not go on all the time is boxed: a core may have thousands of trees whose tasks only wait.
    boxed(open::wait_for_room(&engine)).await;
    while !engine.closing.get() {
        let oldest = engine.current().sealed.last().filter(|it| !it.memtable.awaits_sstables.get()).cloned();
        let Some(sealed) = oldest else {
            engine.flush_wanted.wait().await;
            continue;
        };
        match boxed(flush(&engine, &sealed)).await {
            Ok(()) => {
                engine.failure.take();
            }
            Err(error) => {
                engine.fail(&error);
                if !is_passing(&error) {
                    engine.env.halt(&format!("a memtable cannot be flushed: {error}")).await;
                }
                engine.env.sleep(RETRY).await;
            }
        }
        engine.remove_garbage().await;
    }
}

/// Whether trying again later can help.
pub fn is_passing(error: &Error) -> bool {
    error.state() == SqlState::DISK_FULL
}

async fn flush(engine: &Rc<Engine>, sealed: &Sealed) -> Result<()> {
    let hook = engine.hooks.borrow().before_flush.clone();
    if let Some(hook) = hook {
        hook().await?;
    }
    let options = &engine.options;
    let next_number = || engine.next_number();
    let cuts =
        Cuts { table_bytes: options.table_bytes * 2, is_weighted: false, prefix_bytes: options.table_bytes / 16 };
    let mut output = Output::new(&engine.store, Shape::from(options), cuts, &next_number);
    output.avoid(start_of_next_bulk(engine));
    output.spare(engine.current().version.tables());
    let horizon = options.retention.horizon.get();
    let written = write(engine, &sealed.memtable, horizon, &mut output).await;
    let numbers = output.numbers();
    let tables = match written {
        Ok(()) => output.finish().await,
        Err(error) => Err(error),
    };
    let committed = match tables {
        Ok((tables, commits)) => {
            let edit = Edit {
                flushed: Some(sealed.position),
                attachment: Some(sealed.attachment.to_vec()),
                added: tables.into_iter().map(|table| (0, table)).collect(),
                horizon: Some(horizon),
                deleted: sealed.memtable.deleted(),
                ..Edit::default()
            };
            engine.commit(edit, Some(&sealed.memtable)).await.map(|()| commits.attach(&engine.current().version))
        }
        Err(error) => Err(error),
    };
    if let Err(error) = committed {
        engine.store.garbage.borrow_mut().extend(numbers);
        return Err(error);
    }
    engine.counters.flushes.set(engine.counters.flushes.get() + 1);
    let hook = engine.hooks.borrow().on_flushed.clone();
    if let Some(hook) = hook {
        hook(sealed.position, &sealed.attachment);
    }
    Ok(())
}

/// The first key of the bulk load that is flushed after the oldest memtable. Under a small table with keys on both sides of the load,
/// all its tables would have to be merged instead of moved down.
fn start_of_next_bulk(engine: &Engine) -> Option<Vec<u8>> {
    let next = engine.current().sealed.iter().rev().nth(1)?.memtable.clone();
    if let Some(first) = next.sstables().first() {
        return Some(first.first_key().to_vec());
    }
    next.bulk()?;
    let mut cursor = MemoryCursor::new(next);
    cursor.seek(&[], Timestamp::MAX);
    cursor.entry().map(|entry| entry.key.to_vec())
}

async fn write(engine: &Engine, memtable: &Rc<Memtable>, horizon: Timestamp, output: &mut Output<'_>) -> Result<()> {
    let provisional = engine.provisional_for_flush(memtable);
    if !memtable.sstables().is_empty() {
        // A version that is committed by now gets its stamp afterwards, like one that commits later.
        let is_aborted = memtable.provisionals().iter().all(|at| provisional.get(*at) == Some(Resolution::Aborted));
        return if is_aborted { Ok(()) } else { output.write_built(memtable.sstables()).await };
    }
    if let Some(at) = memtable.bulk() {
        // All of it is one version of keys that have no other here, so nothing need be decided key by key.
        return match provisional.get(at) {
            Some(Resolution::Aborted) => Ok(()),
            Some(Resolution::Open) => output.write_bulk(memtable, at, true).await,
            Some(Resolution::Committed(at)) => output.write_bulk(memtable, at, false).await,
            None => Err(Error::internal("a loaded memtable of no provisional version")),
        };
    }
    let mut cursor = MemoryCursor::new(memtable.clone());
    cursor.seek(&[], Timestamp::MAX);
    let mut merge = Merge::new(vec![Source::Memory(MemorySource::new(cursor, true))], true);
    let later = engine.options.retention.later.for_removal();
    let mut keeper = Keeper::new(horizon, provisional, engine.gone()).with_later(later, Timestamp::MIN);
    // Whether a tombstone is still needed is found out by compaction, which knows what lies deeper.
    output.write_all(&mut merge, &mut keeper, &|_| true).await
}

#[cfg(test)]
mod tests {
    use crate::{
        base::{
            ids::{IndexId, PartitionId, StorageId},
            key,
            pack::Pack,
            time::Timestamp,
        },
        env::sim::{Disk, Simulation},
        storage::{
            log::LogPosition,
            lsm::{Bulk, Lsm, Options, Resolution},
        },
    };

    #[test]
    fn a_load_between_two_tables_that_are_flushed_together_overlaps_nothing() {
        let simulation = Simulation::new(1);
        let node = simulation.node(Disk::new());
        let env = node.env();
        let loading = async move {
            let key = |storage| key::prefix(StorageId(storage), IndexId::PRIMARY, PartitionId(0));
            let (options, at) = (Options::new("/tree", 16 << 20), Timestamp(6));
            options.retention.provisional.borrow_mut().set(at, Resolution::Open);
            let lsm = Lsm::open(&env, options).await.unwrap();
            lsm.apply([(&key(100)[..], Some(&b"a"[..])), (&key(102)[..], None)], Timestamp(5), LogPosition(1));
            let (mut bulk, mut pack) = (Bulk::default(), Pack::with_capacity(64));
            pack.push(&key(101), Some(&b"b"[..]), true, 0);
            bulk.take(pack).unwrap();
            bulk.arrange(&env).await;
            bulk.set_version(at);
            lsm.saved(&lsm.install(bulk)).await.unwrap();
            let statistics = lsm.statistics();
            assert_eq!((statistics.entries, statistics.level_zero_depth), (3, 1));
        };
        assert!(simulation.block_on(&node.env(), 100_000, loading).is_some());
    }
}
