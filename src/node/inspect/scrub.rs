//! Reads every file of a node and checks all that can be checked: checksums, the order of keys, that indexes and filters
//! lead to them, that the logs can be read to their ends, and that these and the manifests come as far as they are known to
//! have come. What a start would refuse for its files is found here, too.
//!
//! The node may run meanwhile. It removes tables, writes its manifests anew and goes on with its logs; so what looks damaged
//! counts only if it is still there, and still damaged, when it is looked at again.

use super::folders::{Core, Folders};
use crate::{
    env::{self, Env},
    error::{Error, Result},
    node::{Progress, Watch},
    storage::{
        log::{self, LogPosition},
        lsm::{Extent, Stored, manifest::edit::TableMeta},
    },
    tablet::{raft as replicas, tree_missing},
    txn::Record,
};
use std::{path::Path, time::Duration};

/// Looks at what is never twice the same: it is being written.
pub(super) const LOOKS_MAX: usize = 10;
/// Between two of them.
pub(super) const PAUSE: Duration = Duration::from_millis(100);

/// What was read, and what is wrong.
#[derive(Clone, Debug, Default)]
pub struct Scrubbed {
    pub tables: u64,
    pub versions: u64,
    pub logs: u64,
    pub records: u64,
    pub bytes: u64,
    /// Each names a file, and where in it.
    pub damage: Vec<Error>,
}

struct Scrubber {
    env: Env,
    found: Scrubbed,
    watch: Watch,
    progress: Progress,
    /// When it began, in the time of the core.
    began: Duration,
    bytes_per_second_max: Option<u64>,
}

/// See the module. It reads no more than so many bytes a second.
pub fn scrub(folders: Folders, bytes_per_second_max: Option<u64>, watch: Watch) -> Result<Scrubbed> {
    env::glommio::block_on(async move |env| {
        let (cores, damage) = folders.cores(&env).await?;
        let mut found = scrub_cores(env, &cores, bytes_per_second_max, watch).await?;
        found.damage.extend(damage);
        Ok(found)
    })
}

/// As [`scrub`], wherever the files are.
pub async fn scrub_cores(
    env: Env,
    cores: &[Core],
    bytes_per_second_max: Option<u64>,
    watch: Watch,
) -> Result<Scrubbed> {
    let began = env.now();
    let (found, progress) = Default::default();
    let mut scrubber = Scrubber { env, found, watch, progress, began, bytes_per_second_max };
    let mut trees = Vec::new();
    for dir in cores.iter().flat_map(Core::trees) {
        if let Some(tree) = scrubber.tree(dir).await {
            let bytes: u64 = tree.tables().map(|(_, table)| table.file_bytes).sum();
            scrubber.progress.all_bytes += bytes;
            trees.push((dir, tree));
        }
    }
    for core in cores {
        scrubber.log(core).await?;
    }
    for (dir, tree) in &trees {
        for (_, table) in tree.tables() {
            scrubber.table(dir, tree, table).await?;
        }
    }
    Ok(scrubber.found)
}

impl Scrubbed {
    /// Damage to a tree may be met again when its log is read.
    fn note(&mut self, error: Error) {
        if self.damage.iter().all(|known| known.message() != error.message()) {
            self.damage.push(error);
        }
    }
}

impl Scrubber {
    /// The manifest of a tree, if it is whole and there is one.
    async fn tree(&mut self, dir: &Path) -> Option<Stored> {
        let mut read = Stored::read(&self.env, dir).await;
        if read.is_err() {
            self.env.sleep(PAUSE).await;
            read = Stored::read(&self.env, dir).await;
        }
        read.map_err(|error| self.found.note(error)).ok().flatten()
    }

    async fn table(&mut self, dir: &Path, tree: &Stored, table: &TableMeta) -> Result<()> {
        let mut versions = read_table(tree, table).await;
        if versions.is_err() {
            self.env.sleep(PAUSE).await;
            let now = Stored::read(&self.env, dir).await;
            let is_there = |now: &Stored| now.tables().any(|(_, other)| other.number == table.number);
            versions = match now {
                Ok(now) if !now.as_ref().is_some_and(is_there) => Ok(0),
                _ => read_table(tree, table).await,
            };
        }
        match versions {
            Ok(versions) => self.found.versions += versions,
            Err(error) => self.found.note(error),
        }
        self.found.tables += 1;
        self.advance(table.file_bytes).await
    }

    async fn log(&mut self, core: &Core) -> Result<()> {
        let mut before: Option<Error> = None;
        for _ in 0..LOOKS_MAX {
            match read_log(&self.env, core).await {
                Ok((records, bytes)) => {
                    self.found.logs += 1;
                    self.found.records += records;
                    self.progress.all_bytes += bytes;
                    return self.advance(bytes).await;
                }
                Err(error) if before.as_ref().is_some_and(|before| before.message() == error.message()) => {
                    self.found.note(error);
                    return Ok(());
                }
                Err(error) => before = Some(error),
            }
            self.env.sleep(PAUSE).await;
        }
        // Wherever it seemed to end there was more the next time.
        self.found.logs += 1;
        Ok(())
    }

    async fn advance(&mut self, bytes: u64) -> Result<()> {
        self.found.bytes += bytes;
        self.progress.done_bytes += bytes;
        (self.watch)(self.progress)?;
        if let Some(rate) = self.bytes_per_second_max {
            let due = Duration::from_secs_f64(self.found.bytes as f64 / rate.max(1) as f64);
            self.env.sleep((self.began + due).saturating_sub(self.env.now())).await;
        }
        Ok(())
    }
}

async fn read_table(tree: &Stored, table: &TableMeta) -> Result<u64> {
    let mut versions = 0;
    let table = tree.open(table).await?;
    table
        .read_all(|_| {
            versions += 1;
            Ok(())
        })
        .await?;
    Ok(versions)
}

/// How many records a log has, and about how many bytes.
async fn read_log(env: &Env, core: &Core) -> Result<(u64, u64)> {
    let (from, reached) = core.log_range(env).await?;
    let (mut records, mut loaded) = (0, Extent::default());
    let contents = log::read(env, &core.log, from, reached, |_, bytes| {
        records += 1;
        if bytes.first() == Some(&replicas::MARK) {
            return replicas::Record::decode(bytes).map(drop);
        }
        if let Record::Loaded { extent } = Record::decode(bytes)? {
            loaded = loaded.max(extent);
        }
        Ok(())
    });
    let contents = contents.await;
    // As it is by now: beside a running node it has grown with the log.
    let tree = Stored::read(env, &core.home).await?;
    if tree.is_none() && (contents.is_err() || records > 0) {
        return Err(tree_missing(&core.home, &core.log));
    }
    let contents = contents?;
    tree.map_or(Ok(()), |tree| tree.check_extent(loaded))?;
    let begin = contents.segments.first().map_or(LogPosition::default(), |(_, base)| *base);
    Ok((records, contents.end.0 - begin.0))
}
