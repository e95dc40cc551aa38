//! A tree as files alone: taken from one tree while that goes on, and put together again in another folder.
//!
//! An image is what the manifest said when a certain memtable had been flushed, and the tables it names; they stay as long
//! as somebody holds it. Whoever receives one needs the manifest first. Then tables may come in any order; one that has
//! arrived whole stays there over any break, also of the process, and is not asked for again.
//!
//! Invariant: there is no tree in a folder where an image arrives until all of it has.

use super::file::{Store, Table, table_name, table_number};
use super::manifest::edit::{Edit, State, TableMeta};
use super::manifest::file::{CURRENT, ManifestFile};
use super::options::Options;
use super::version::Version;
use crate::env::{Buffer, Env, File, OpenOptions};
use crate::error::{Error, Result};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;

/// An image that is being made.
#[derive(Clone)]
pub struct Imaging(Rc<RefCell<Option<Image>>>);

impl Imaging {
    pub(super) fn new() -> Imaging {
        Imaging(Rc::default())
    }

    pub(super) fn fill(&self, image: Image) {
        *self.0.borrow_mut() = Some(image);
    }

    pub(super) fn is_made(&self) -> bool {
        self.0.borrow().is_some()
    }

    pub(super) fn take(&self) -> Option<Image> {
        self.0.borrow_mut().take()
    }
}

/// See the module.
pub struct Image {
    state: State,
    version: Rc<Version>,
}

impl Image {
    pub(super) fn new(state: State, version: Rc<Version>) -> Image {
        Image { state, version }
    }

    /// What [`Arriving::begin`] takes.
    pub fn manifest(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.state.snapshot().encode(&mut bytes);
        bytes
    }

    /// Bytes of a table's file; `None` if it is none of the image's.
    pub fn file_bytes(&self, number: u64) -> Option<u64> {
        self.table(number).map(|table| table.meta.file_bytes)
    }

    fn table(&self, number: u64) -> Option<&Rc<Table>> {
        self.version.tables().find(|table| table.meta.number == number)
    }

    /// Reads a piece of a table's file; offset and length are aligned.
    pub async fn read(&self, number: u64, offset: u64, len: usize) -> Result<Buffer> {
        let table = self.table(number).ok_or_else(|| Error::internal("an image has no such table"))?;
        table.read_raw(offset, len).await
    }
}

/// An image that comes into a folder.
pub struct Arriving {
    env: Env,
    store: Rc<Store>,
    state: State,
    missing: BTreeMap<u64, TableMeta>,
    /// The table that arrives now: its number, its file and what is written of it.
    current: Option<(u64, File, u64)>,
}

/// What [`Image::manifest`] says.
pub(super) fn described(manifest: &[u8]) -> Result<State> {
    let refused = || Error::corrupt("the manifest of a tree that was sent makes no sense");
    let mut state = State::default();
    let edit = Edit::decode(manifest).map_err(|_| refused())?;
    state.apply(&edit).map_err(|_| refused())?;
    Ok(state)
}

/// What a table is called until it is whole.
const ARRIVING: &str = "arriving";

impl Arriving {
    /// Makes the folder ready for an image. Whatever is in it is given up, but for tables that the image has as well.
    pub async fn begin(env: &Env, options: &Options, manifest: &[u8]) -> Result<Arriving> {
        let state = described(manifest)?;
        let mut missing: BTreeMap<u64, TableMeta> =
            state.levels.iter().flatten().map(|meta| (meta.number, meta.clone())).collect();
        let (dir, store) = (&options.dir, Store::silent(env, options));
        let doing = |error| Error::io(format_args!("making {} ready", dir.display()), error);
        env.create_dir_all(dir).await.map_err(doing)?;
        let mut names = env.list(dir).await.map_err(doing)?;
        // First what makes a tree of them.
        names.sort_by_key(|name| table_number(name).is_some());
        for name in names {
            let number = table_number(&name);
            if let Some(number) = number
                && let Some(meta) = missing.get(&number).cloned()
                && Table::open(&store, meta).await.is_ok()
            {
                missing.remove(&number);
                continue;
            }
            env.remove(&dir.join(name)).await.map_err(doing)?;
            if number.is_none() {
                env.sync_dir(dir).await.map_err(doing)?;
            }
        }
        Ok(Arriving { env: env.clone(), store, state, missing, current: None })
    }

    /// The tables that are not here yet.
    pub fn missing(&self) -> impl Iterator<Item = u64> + '_ {
        self.missing.keys().copied()
    }

    /// How many tables it has in all.
    pub fn tables(&self) -> usize {
        self.state.levels.iter().map(Vec::len).sum()
    }

    /// Those that are missing, each with its file's name and length.
    pub fn missing_files(&self) -> Vec<(u64, String, u64)> {
        self.missing.values().map(|meta| (meta.number, table_name(meta.number), meta.file_bytes)).collect()
    }

    /// Takes the next piece of a table in. Pieces of one table come in order; a table may begin anew at any time.
    pub async fn put(&mut self, number: u64, offset: u64, bytes: &[u8]) -> Result<()> {
        let meta =
            self.missing.get(&number).ok_or_else(|| Error::internal("a table came that is not missing"))?.clone();
        let path = self.store.dir.join(format!("{number:010}.{ARRIVING}"));
        let doing = |error| Error::io(format_args!("writing {}", path.display()), error);
        if offset == 0 {
            let file = self.env.open(&path, OpenOptions::replacing()).await.map_err(doing)?;
            self.current = Some((number, file, 0));
        }
        let end = offset + bytes.len() as u64;
        let current = self.current.take().filter(|(known, _, written)| (*known, *written) == (number, offset));
        let Some((_, file, _)) = current.filter(|_| end <= meta.file_bytes) else {
            return Err(Error::internal("a piece of a table came that does not follow the last one"));
        };
        file.write_at(offset, Buffer::padded(bytes)).await.map_err(doing)?;
        if end < meta.file_bytes {
            self.current = Some((number, file, end));
            return Ok(());
        }
        file.sync().await.map_err(doing)?;
        file.close().await.map_err(doing)?;
        let whole = self.store.dir.join(table_name(number));
        self.env.rename(&path, &whole).await.map_err(doing)?;
        self.env.sync_dir(&self.store.dir).await.map_err(doing)?;
        if let Err(error) = self.check(meta).await {
            self.env.remove(&whole).await.map_err(doing)?;
            return Err(error);
        }
        self.missing.remove(&number);
        Ok(())
    }

    /// Damage that the sender had on its disk must not come to be two replicas'.
    async fn check(&self, meta: TableMeta) -> Result<()> {
        Table::open(&self.store, meta).await?.read_all(|_| Ok(())).await
    }

    /// Makes a tree of what has arrived, durably.
    pub async fn finish(mut self) -> Result<()> {
        if !self.missing.is_empty() {
            return Err(Error::internal(format!("{} tables have not arrived", self.missing.len())));
        }
        let number = self.state.next_number;
        self.state.next_number = number + 1;
        ManifestFile::create(&self.env, &self.store.dir, number, &self.state).await?;
        Ok(())
    }
}

/// Removes what makes a tree of the files in a folder, and then these. The folder may be missing.
pub async fn clear(env: &Env, dir: &Path) -> Result<()> {
    let doing = |error| Error::io(format_args!("clearing {}", dir.display()), error);
    env.create_dir_all(dir).await.map_err(doing)?;
    let names = env.list(dir).await.map_err(doing)?;
    let (first, rest): (Vec<_>, Vec<_>) = names.iter().partition(|name| table_number(name).is_none());
    for names in [first, rest] {
        if !names.is_empty() {
            for name in names {
                env.remove(&dir.join(name)).await.map_err(doing)?;
            }
            env.sync_dir(dir).await.map_err(doing)?;
        }
    }
    Ok(())
}

/// Whether a folder holds a tree.
pub async fn is_tree(env: &Env, dir: &Path) -> Result<bool> {
    let found = env.exists(&dir.join(CURRENT)).await;
    found.map_err(|error| Error::io(format_args!("looking into {}", dir.display()), error))
}
