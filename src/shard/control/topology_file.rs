//! The topology as a node keeps it, so that it finds the others again after a restart, whoever of them is there.
//!
//! A text file, replaced as a whole: the checksum of what follows in hexadecimal, an end of line, JSON, and zeros up to a full
//! block.

use crate::{
    cluster::{Topology, encoding},
    env::Env,
    error::{Error, Result},
};
use std::path::Path;
use xxhash_rust::xxh3::xxh3_64;

/// Its name in the data folder.
pub const FILE: &str = "CLUSTER";

/// What was kept in a folder, if anything was.
pub async fn read(env: &Env, folder: &Path) -> Result<Option<Topology>> {
    let path = folder.join(FILE);
    let doing = |error| Error::io(format!("cannot read {}", path.display()), error);
    let Some(bytes) = env.read_file(&path).await.map_err(doing)? else { return Ok(None) };
    decode(&bytes).map(Some).ok_or_else(|| {
        Error::corrupt(format!("{} is damaged", path.display()))
            .with_hint("Copy the file of the same name from the data directory of another node of the cluster.")
    })
}

/// Reads the file's bytes; `None` if they are damaged.
pub fn decode(bytes: &[u8]) -> Option<Topology> {
    let text = std::str::from_utf8(bytes).ok()?;
    let (checksum, json) = text.trim_end_matches('\0').split_once('\n')?;
    let is_whole = u64::from_str_radix(checksum, 16) == Ok(xxh3_64(json.as_bytes()));
    encoding::from_json(json).ok().filter(|_| is_whole)
}

/// Replaces what was kept, durably.
pub async fn write(env: &Env, folder: &Path, topology: &Topology) -> Result<()> {
    let doing = |error| Error::io(format!("cannot write {}", folder.join(FILE).display()), error);
    let json = encoding::to_json(topology).map_err(|error| doing(error.into()))?;
    let text = format!("{:016x}\n{json}", xxh3_64(json.as_bytes()));
    env.replace_file(folder, FILE, text.as_bytes()).await.map_err(doing)
}
