//! A tree as it lies in its folder, read without opening it: nothing is changed, so it may be another process's.
//!
//! If that process goes on meanwhile, tables may disappear that this says are there. Then it has another manifest, too:
//! whoever reads beside another looks again.

use super::file::{Store, Table, damage_of, table_number};
use super::image::described;
use super::manifest::edit::{State, TableMeta};
use super::manifest::file::{Found, check_extent, load};
use super::manifest::reached::Extent;
use super::options::Options;
use super::table::block::BlockCursor;
use super::table::filter;
use super::table::format::Handle;
use super::table::metadata::{Damage, read_handle};
use crate::base::sqlstate::SqlState;
use crate::base::time::Timestamp;
use crate::env::Env;
use crate::error::{Error, Result};
use crate::storage::log::LogPosition;
use std::cmp::Ordering;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// Blocks read at once.
const STEP_BYTES: u64 = 1 << 20;
/// Memory for what is read again and again.
const CACHE_BYTES: usize = 4 << 20;

/// See the module.
pub struct Stored {
    pub state: State,
    /// The log of the tree's writes is known to have been so long.
    pub log: LogPosition,
    extent: Extent,
    store: Rc<Store>,
}

/// One version of a key in a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredVersion<'a> {
    pub key: &'a [u8],
    /// When it counts as written, unless it is provisional.
    pub at: Timestamp,
    /// `None` for a tombstone.
    pub value: Option<&'a [u8]>,
    /// Where the block that holds it lies in the file.
    pub offset: u64,
}

/// The keys, both ends included, of which damage may hide versions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gap {
    first: Vec<u8>,
    last: Vec<u8>,
}

impl Gap {
    /// Whether it has keys that begin with `prefix`.
    pub fn has_prefix(&self, prefix: &[u8]) -> bool {
        *prefix <= *self.last && (*self.first <= *prefix || self.first.starts_with(prefix))
    }
}

impl Stored {
    /// Reads the manifest; `None` if there is no tree in the folder.
    pub async fn read(env: &Env, dir: &Path) -> Result<Option<Stored>> {
        let names = env.list(dir).await;
        let names = names.map_err(|error| Error::io(format_args!("listing folder {}", dir.display()), error))?;
        let found = load(env, dir, &names).await?;
        Ok(found.map(|Found { state, extent, log }| Stored { state, log, extent, store: store(env, dir) }))
    }

    /// Fails if the manifests do not come as far as the log says that they did.
    pub fn check_extent(&self, known: Extent) -> Result<()> {
        check_extent(&self.store.dir, self.extent, known)
    }

    /// The tree that an [`Image`](super::Image)'s manifest describes, with its tables in a folder, or some of them.
    pub fn described(env: &Env, dir: &Path, manifest: &[u8]) -> Result<Stored> {
        let (log, extent) = Default::default();
        Ok(Stored { state: described(manifest)?, log, extent, store: store(env, dir) })
    }

    /// The tables, each with its level.
    pub fn tables(&self) -> impl Iterator<Item = (usize, &TableMeta)> {
        let levels = self.state.levels.iter().enumerate();
        levels.flat_map(|(level, tables)| tables.iter().map(move |table| (level, table)))
    }

    /// What [`Arriving::begin`](super::Arriving::begin) takes, for a copy of it.
    pub fn manifest(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.state.snapshot().encode(&mut bytes);
        bytes
    }

    /// Where a table lies.
    pub fn path(&self, table: &TableMeta) -> PathBuf {
        self.store.table_path(table.number)
    }

    /// Reads the end of a table's file, and checks that it is the one that the manifest means.
    pub async fn open(&self, table: &TableMeta) -> Result<Table> {
        Table::open(&self.store, table.clone()).await
    }

    /// What a tree that is opened with [`Options::skips_damage`] leaves out of a table.
    pub async fn gaps(&self, meta: &TableMeta) -> Result<Vec<Gap>> {
        let (mut gaps, mut from) = (Vec::<Gap>::new(), meta.smallest().to_vec());
        let mut pass = |last: &[u8], is_damaged: bool| {
            let first = std::mem::replace(&mut from, last.to_vec());
            if is_damaged {
                let first = gaps.pop_if(|gap| gap.last == first).map_or(first, |gap| gap.first);
                gaps.push(Gap { first, last: last.to_vec() });
            }
        };
        let Some(table) = unless_damaged(self.open(meta).await)? else {
            pass(meta.largest(), true);
            return Ok(gaps);
        };
        for (number, part) in table.metadata.parts.iter().enumerate() {
            let Some((_, index)) = unless_damaged(table.load_part(number).await)? else {
                pass(&part.last_key, true);
                continue;
            };
            for (last, handle) in table.block_handles(number, &index)? {
                let is_damaged = unless_damaged(table.load_data(&[handle], false).await)?.is_none();
                pass(&last, is_damaged);
            }
        }
        Ok(gaps)
    }
}

fn unless_damaged<T>(read: Result<T>) -> Result<Option<T>> {
    read.map(Some).or_else(|error| if error.state() == SqlState::DATA_CORRUPTED { Ok(None) } else { Err(error) })
}

fn store(env: &Env, dir: &Path) -> Rc<Store> {
    Store::new(env, &Options { cache_bytes: CACHE_BYTES, ..Options::new(dir, 0) })
}

/// Opens a table's file by itself, whatever a manifest says. `None` if the name is no table's.
pub async fn open_table(env: &Env, path: &Path) -> Result<Option<Table>> {
    let number = path.file_name().and_then(|name| table_number(&name.to_string_lossy()));
    let Some(number) = number else { return Ok(None) };
    let store = store(env, path.parent().unwrap_or(Path::new("")));
    Table::open_alone(&store, number).await.map(Some)
}

/// What has been read of a table, and must hold for what follows.
#[derive(Default)]
struct Progress {
    entries: u64,
    key: Vec<u8>,
    at: Timestamp,
}

impl Table {
    /// Reads all of it and checks all that can be checked: checksums, the order of keys and versions, that filters and
    /// indexes lead to every key, and that as much is there as the table says. Shows each version.
    pub async fn read_all(&self, visit: impl FnMut(StoredVersion<'_>) -> Result<()>) -> Result<()> {
        self.read_paced(visit, &mut async |_: u64| Ok(())).await
    }

    /// The same, awaiting `pace` with the bytes of each read.
    pub(super) async fn read_paced(
        &self,
        mut visit: impl FnMut(StoredVersion<'_>) -> Result<()>,
        pace: &mut impl AsyncFnMut(u64) -> Result<()>,
    ) -> Result<()> {
        let mut progress = Progress::default();
        for (number, part) in self.metadata.parts.iter().enumerate() {
            let (filter, index) = self.load_part(number).await?;
            let mut blocks = BlockCursor::default();
            blocks.enter(index);
            let damage = self.damage(part.index.offset);
            let mut more = blocks.advance().map_err(&damage)?;
            while more {
                let mut handles: Vec<(Handle, [Vec<u8>; 2])> = Vec::new();
                let mut bytes = 0;
                while more && bytes < STEP_BYTES {
                    let handle = read_handle(blocks.value().unwrap_or_default(), &mut 0, part.filter.offset);
                    let handle = handle.map_err(&damage)?;
                    if handles.last().is_some_and(|(last, _)| last.end() != handle.offset) {
                        break;
                    }
                    bytes += u64::from(handle.len);
                    handles.push((handle, [blocks.key().to_vec(), blocks.value().unwrap_or_default().to_vec()]));
                    more = blocks.advance().map_err(&damage)?;
                }
                let places: Vec<Handle> = handles.iter().map(|(handle, _)| *handle).collect();
                let mut done = 0;
                while done < places.len() {
                    for block in self.load_data(&places[done..], false).await? {
                        let (handle, index_entry) = &handles[done];
                        let mut entries = BlockCursor::default();
                        entries.enter(block);
                        self.read_block(entries, handle.offset, index_entry, &filter, &mut progress, &mut visit)?;
                        self.store().env.yield_if_needed().await;
                        done += 1;
                    }
                }
                pace(bytes).await?;
            }
        }
        let properties = &self.metadata.properties;
        let is_whole = progress.entries == properties.entries && *progress.key == *properties.largest;
        if !is_whole {
            let what = "other versions are in the table than its properties say";
            return Err(damage_of(self.store(), self.meta.number, Damage { offset: self.meta.file_bytes, what }));
        }
        Ok(())
    }

    fn read_block(
        &self,
        mut entries: BlockCursor,
        offset: u64,
        [last, index_value]: &[Vec<u8>; 2],
        filter: &filter::Filter,
        progress: &mut Progress,
        visit: &mut impl FnMut(StoredVersion<'_>) -> Result<()>,
    ) -> Result<()> {
        let wrong = |what| Err(damage_of(self.store(), self.meta.number, Damage { offset, what }));
        while entries.advance().map_err(self.damage(offset))? {
            let (key, at) = (entries.key(), entries.timestamp());
            let order = match progress.entries {
                0 if key != self.meta.smallest() => {
                    return wrong("the first key is not the one that the table begins with");
                }
                0 => Ordering::Less,
                _ => progress.key.as_slice().cmp(key).then(at.cmp(&progress.at)),
            };
            if order != Ordering::Less {
                return wrong("keys out of their order");
            }
            if key > &last[..] {
                return wrong("a key behind the one that the index gives for its block");
            }
            if super::table::cluster::rules_out(last, index_value, key) {
                return wrong("a key without the prefix that the index gives for its block");
            }
            if !filter.may_contain(filter::hash(key)) {
                return wrong("a key that the filter does not let through");
            }
            visit(StoredVersion { key, at: self.meta.stamp.unwrap_or(at), value: entries.value(), offset })?;
            if progress.key != key {
                progress.key.clear();
                progress.key.extend_from_slice(key);
            }
            (progress.at, progress.entries) = (at, progress.entries + 1);
        }
        Ok(())
    }
}
