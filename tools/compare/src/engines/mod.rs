//! What an engine must offer to be compared, and the settings that all of them get.
//!
//! Calls are futures because distdb's are; those of the others are ready at once, so all go through the same loop.

pub mod distdb;
#[cfg(feature = "fjall")]
pub mod fjall;
#[cfg(any(feature = "fjall", feature = "rocksdb"))]
mod handover;
pub mod library;
#[cfg(feature = "lmdb")]
pub mod lmdb;
#[cfg(feature = "redb")]
pub mod redb;
#[cfg(feature = "rocksdb")]
pub mod rocksdb;

use crate::{
    Result,
    client::Client,
    rows::{Key, Row},
    tally::Tally,
    workload::{Durability, Memory},
};
use ::distdb::{
    config::{MEMORY_PER_CORE_BYTES_MIN, NodeConfig},
    storage::lsm::{Compression, Options},
};
use clap::ValueEnum;
use std::{
    fmt,
    path::{Path, PathBuf},
};

/// The engines that this program was built with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Name {
    Distdb,
    /// distdb through `Node::get` and the like; only when it is named
    Library,
    /// The same with the key-value table in key order
    Ordered,
    #[cfg(feature = "rocksdb")]
    Rocksdb,
    #[cfg(feature = "fjall")]
    Fjall,
    #[cfg(feature = "lmdb")]
    Lmdb,
    #[cfg(feature = "redb")]
    Redb,
}

/// What kind of engine it is: each is compared with the best of its kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Family {
    Own,
    /// A log and sorted tables, as distdb has them.
    Lsm,
    /// A tree in mapped memory, without a log: the one to beat where nothing is written.
    Mapped,
    Other,
}

impl Name {
    /// Those that run unless others are named. The library's calls sync every write, so they do not compare in most workloads.
    pub fn usual() -> Vec<Name> {
        Name::value_variants().iter().copied().filter(|name| !matches!(name, Name::Library | Name::Ordered)).collect()
    }

    pub fn family(self) -> Family {
        match self {
            Name::Distdb | Name::Library | Name::Ordered => Family::Own,
            #[cfg(feature = "rocksdb")]
            Name::Rocksdb => Family::Lsm,
            #[cfg(feature = "fjall")]
            Name::Fjall => Family::Lsm,
            #[cfg(feature = "lmdb")]
            Name::Lmdb => Family::Mapped,
            #[cfg(feature = "redb")]
            Name::Redb => Family::Other,
        }
    }

    /// Whether its memory can be limited. What is mapped lies in the page cache, all of it.
    pub fn has_cache(self) -> bool {
        self.family() != Family::Mapped
    }

    /// Whether it reads past the page cache when it is told to.
    pub fn has_direct_io(self) -> bool {
        self.family() == Family::Own || self.is_yardstick()
    }

    /// Whether it is the one whose costs distdb must not exceed: RocksDB.
    pub fn is_yardstick(self) -> bool {
        #[cfg(feature = "rocksdb")]
        return self == Name::Rocksdb;
        #[cfg(not(feature = "rocksdb"))]
        return false;
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().as_ref().map_or("", |value| value.get_name()))
    }
}

/// What every engine is told, as far as it has such a setting. All is derived from what distdb does with its memory.
#[derive(Clone, Debug)]
pub struct Settings {
    pub folder: PathBuf,
    pub cores: usize,
    pub durability: Durability,
    /// Read and write past the page cache.
    pub direct: bool,
    /// The whole of distdb; the rest of it is for what is not compared here.
    pub node_bytes: u64,
    pub cache_bytes: usize,
    pub memtable_bytes: usize,
    pub memtables_max: usize,
    pub filter_bits_per_key: usize,
    pub compressed: bool,
}

impl Settings {
    /// For rows that take so many bytes.
    pub fn of(folder: &Path, cores: usize, durability: Durability, memory: Memory, data_bytes: u64) -> Settings {
        let with = |node_bytes| {
            let config = NodeConfig { cores, memory_bytes: node_bytes, ..NodeConfig::embedded(folder) };
            let tree = Options::new(folder, config.tree_bytes());
            Settings {
                folder: folder.into(),
                cores,
                durability,
                direct: memory == Memory::Cold,
                node_bytes,
                cache_bytes: tree.cache_bytes * cores,
                memtable_bytes: tree.memtable_bytes * cores,
                memtables_max: tree.memtables_max,
                filter_bits_per_key: tree.filter_bits_per_key,
                compressed: tree.compression == Compression::Lz4,
            }
        };
        let is_enough = |settings: &Settings| match memory {
            Memory::Fill => settings.memtable_bytes as u64 * 10 >= data_bytes,
            Memory::Hot => settings.cache_bytes as u64 >= data_bytes * 2,
            Memory::Cold => settings.cache_bytes as u64 * 4 >= data_bytes,
        };
        /// Between two sizes that are tried.
        const STEP: u64 = 4 << 20;
        let mut settings = with(cores as u64 * MEMORY_PER_CORE_BYTES_MIN);
        // Memtables do not grow for ever, so some sizes are never enough.
        while !is_enough(&settings) && settings.node_bytes < data_bytes * 16 {
            settings = with(settings.node_bytes + STEP);
        }
        settings
    }
}

/// An open database.
pub trait Engine: Sized + Sync {
    fn open(settings: &Settings) -> Result<Self>;

    /// Into how many places it splits rows, each with clients of its own.
    fn places(&self) -> usize {
        1
    }

    /// The place of a key.
    fn place_of(&self, _key: &Key) -> usize {
        0
    }

    /// Runs a client at a place to its end. Called on a thread for each client.
    fn drive(&self, client: Client, place: usize) -> Result<Tally>;

    /// Writes out what is in memory and waits until compaction has nothing left to do.
    fn settle(&self) -> Result<()>;
}

/// A client's way to a database.
pub trait Session {
    /// Gives the value of a key to `read`, if there is one.
    async fn get(&self, key: &Key, read: impl FnOnce(&[u8])) -> Result<()>;

    /// The same for several keys. An engine that runs on the caller's thread reads them one by one.
    async fn get_many(&self, keys: &[Key], mut read: impl FnMut(&Key, &[u8])) -> Result<()> {
        for key in keys {
            self.get(key, |value| read(key, value)).await?;
        }
        Ok(())
    }

    /// Writes rows, all or nothing.
    async fn write(&self, rows: &[Row]) -> Result<()>;

    /// Gives rows in key order to `visit`, beginning with the one of key `from`, until it says false.
    async fn scan(&self, from: &Key, visit: impl FnMut(&[u8], &[u8]) -> bool) -> Result<()>;

    /// Between two requests: lets others on the same thread have their turn.
    async fn rest(&self) {}
}
