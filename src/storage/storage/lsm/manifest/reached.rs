//! How far a tree and its log have come, at least.
//!
//! A log and a manifest end where no good record follows, for a crash may have torn the last one. So a file that was cut off
//! between two records, or an old copy that somebody has put back, would pass for a whole one. `REACHED` says how far both had
//! come when they were closed, when they had not been written to for a moment, or when their owner said so last.
//!
//! ```text
//! REACHED   magic 8 | manifest u64 | bytes of it u64 | log position u64 | checksum u64 | zeros
//! ```
//!
//! Invariant: what it says stays true for ever, for both only grow. So it may be old, and missing: then less is proved.

use super::record::ALIGNMENT;
use crate::env::{Env, OpenOptions};
use crate::error::{Error, Result};
use crate::storage::log::LogPosition;
use std::path::Path;
use xxhash_rust::xxh3;

const REACHED: &str = "REACHED";
const MAGIC: u64 = u64::from_le_bytes(*b"distdbRE");

/// How far a tree's manifests have come: it only grows. Of no tree by default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Extent {
    /// Number of the manifest in force.
    pub manifest: u64,
    /// Its length, up to which it is durable.
    pub bytes: u64,
}

/// See the module. Of nothing by default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reached {
    pub extent: Extent,
    /// The end of the log that the tree's writes are in.
    pub log: LogPosition,
}

/// What is known of a tree's folder.
pub async fn read(env: &Env, dir: &Path) -> Result<Reached> {
    let path = dir.join(REACHED);
    let doing = |error| Error::io(format_args!("reading {}", path.display()), error);
    if !env.exists(&path).await.map_err(doing)? {
        return Ok(Reached::default());
    }
    let file = env.open(&path, OpenOptions::reading()).await.map_err(doing)?;
    let bytes = file.read_at(0, ALIGNMENT).await.map_err(doing)?;
    decode(&bytes).ok_or_else(|| {
        Error::corrupt(format!("{} is damaged", path.display())).with_hint(
            "It only proves that other files are whole. Remove it to start without that proof, as after a crash.",
        )
    })
}

/// Says how far they have come. Both must be on the device that far.
pub async fn write(env: &Env, dir: &Path, reached: Reached) -> Result<()> {
    let written = env.replace_file(dir, REACHED, &encode(reached)).await;
    written.map_err(|error| Error::io(format_args!("writing {}", dir.join(REACHED).display()), error))
}

fn encode(reached: Reached) -> Vec<u8> {
    let words = [MAGIC, reached.extent.manifest, reached.extent.bytes, reached.log.0];
    let mut bytes: Vec<u8> = words.into_iter().flat_map(u64::to_le_bytes).collect();
    bytes.extend(xxh3::xxh3_64(&bytes).to_le_bytes());
    bytes.resize(ALIGNMENT, 0);
    bytes
}

fn decode(bytes: &[u8]) -> Option<Reached> {
    let word = |place: usize| Some(u64::from_le_bytes(bytes.get(place * 8..place * 8 + 8)?.try_into().ok()?));
    let extent = Extent { manifest: word(1)?, bytes: word(2)? };
    let reached = Reached { extent, log: LogPosition(word(3)?) };
    (bytes == encode(reached)).then_some(reached)
}
