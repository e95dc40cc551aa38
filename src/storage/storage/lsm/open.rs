//! Opening a tree: the manifest, and the tables it names. Replaying the log comes after, by the owner, who finds out from it
//! whether the tree is whole. Then the tree *begins*: it gets a manifest of its own, and a clean folder.
//!
//! Nothing is written before the tree begins, and nothing removed before a manifest that does not need it is durable.
//!
//! If the disk is full, a tree that was there before begins later. Until then it can be read, and what is applied stays in memory
//! and in the owner's log, from where the next start has it, as it does after a crash.

use super::engine::Engine;
use super::file::{Store, Table, table_number};
use super::flush::{RETRY, is_passing};
use super::manifest::edit::State;
use super::manifest::file::{Failure, ManifestFile, load, manifest_name, manifest_number};
use super::manifest::reached::Extent;
use super::options::Options;
use super::version::Version;
use crate::env::{Env, OpenOptions};
use crate::error::{Error, Result};
use std::collections::BTreeSet;
use std::path::Path;
use std::rc::Rc;

/// Reads the tree in `options.dir`, if there is one.
pub async fn open(env: &Env, options: Options) -> Result<Rc<Engine>> {
    let dir = &options.dir;
    env.create_dir_all(dir).await.map_err(|error| io("creating", dir, error))?;
    let names = env.list(dir).await.map_err(|error| io("listing", dir, error))?;
    let mut found = load(env, dir, &names).await?.unwrap_or_default();
    let used = names.iter().filter_map(|name| table_number(name).or_else(|| manifest_number(name)));
    let free = used.max().map_or(1, |number| number + 1);
    found.state.next_number = found.state.next_number.max(free);
    let store = Store::new(env, &options);
    let mut levels = Vec::with_capacity(found.state.levels.len());
    for metas in &found.state.levels {
        let mut tables = Vec::with_capacity(metas.len());
        for meta in metas {
            match Table::open(&store, meta.clone()).await {
                Err(error) if store.skips(&error) => {}
                table => tables.push(Rc::new(table?)),
            }
        }
        levels.push(tables);
    }
    let version = Version::new(levels, found.state.deleted.clone());
    let engine = Rc::new(Engine::new(env, options, store, found, version));
    engine.store.memory.register(&engine);
    super::resident::load_resident(&engine).await;
    Ok(engine)
}

/// Lets a tree begin: from now on it takes edits. If there is no room for that, one that was there before waits for it.
pub async fn begin(engine: &Engine) -> Result<()> {
    match try_to_begin(engine).await {
        // A new one that has records in its log, and no manifest, would pass for one that was lost.
        Err(Failure::Write(error)) if is_passing(&error) && engine.extent.get() != Extent::default() => {
            engine.fail(&error);
            Ok(())
        }
        begun => Ok(begun?),
    }
}

/// Tries again until the tree has begun, or is closed.
pub async fn wait_for_room(engine: &Engine) {
    while !engine.has_begun() && !engine.closing.get() {
        engine.env.sleep(RETRY).await;
        match try_to_begin(engine).await {
            Ok(()) => {
                tracing::info!("there is room again for the tree in {}", engine.options.dir.display());
                engine.failure.take();
            }
            Err(Failure::Write(error)) if is_passing(&error) => {}
            Err(failure) => engine.env.halt(&format!("a tree cannot begin: {}", Error::from(failure))).await,
        }
    }
}

/// After [`Failure::Write`] the folder is as it was.
async fn try_to_begin(engine: &Engine) -> Result<(), Failure> {
    let (env, dir) = (&engine.env, &engine.options.dir);
    let names = env.list(dir).await.map_err(|error| Failure::Write(io("listing", dir, error)))?;
    let number = engine.next_number();
    let state = engine.state.borrow().clone();
    match ManifestFile::create(env, dir, number, &state).await {
        Ok(manifest) => engine.begin(manifest),
        Err(Failure::Write(error)) => {
            if is_passing(&error) {
                make_room(engine, &names, &state).await?;
            }
            return Err(Failure::Write(error));
        }
        Err(failure) => return Err(failure),
    }
    remove_orphans(engine, &names, &state).await?;
    for name in names.iter().filter(|name| manifest_number(name).is_some()) {
        remove(engine, name).await?;
    }
    Ok(())
}

/// What fills the disk may be what a crash has left of a flush or a compaction.
async fn make_room(engine: &Engine, names: &[String], state: &State) -> Result<(), Failure> {
    let Extent { manifest, .. } = engine.extent.get();
    let path = engine.options.dir.join(manifest_name(manifest));
    if names.iter().all(|name| manifest_number(name) != Some(manifest)) {
        return Ok(());
    }
    // Its last edits may so far be only in the device's cache, and an older state may need these tables.
    let failed = |error| Failure::Sync(io("syncing the manifest in", &engine.options.dir, error));
    let file = engine.env.open(&path, OpenOptions::writing()).await.map_err(failed)?;
    file.sync().await.map_err(failed)?;
    file.close().await.map_err(failed)?;
    engine.env.sync_dir(&engine.options.dir).await.map_err(failed)?;
    remove_orphans(engine, names, state).await
}

/// Removes tables that the tree does not have.
async fn remove_orphans(engine: &Engine, names: &[String], state: &State) -> Result<(), Failure> {
    let live: BTreeSet<u64> = state.levels.iter().flatten().map(|meta| meta.number).collect();
    for name in names.iter().filter(|name| table_number(name).is_some_and(|number| !live.contains(&number))) {
        remove(engine, name).await?;
    }
    Ok(())
}

async fn remove(engine: &Engine, name: &str) -> Result<(), Failure> {
    let dir = &engine.options.dir;
    let removed = engine.env.remove(&dir.join(name)).await;
    removed.map_err(|error| Failure::Sync(io("removing a leftover file in", dir, error)))
}

fn io(doing: &str, dir: &Path, error: std::io::Error) -> Error {
    Error::io(format_args!("{doing} folder {}", dir.display()), error)
}
