//! The change files that one slot has fed, and the full backups that they continue.
//!
//! ```text
//! changes/000001-ID/     the chain of the slot backup_ID
//!   0000000001-…         change files, each of which names its predecessor
//!   HEAD                 a change file without changes, which is replaced. It names the last one, so that its loss shows
//! ```

use super::file::{self, FileName, Header, is_id};
use crate::{
    base::time::Timestamp,
    error::{Error, Result},
    node::{
        backup::{
            logical::{Saved, shared::has_running_backup},
            store::{CHANGES, Store, damaged, missing, random_id},
        },
        folder::FORMAT,
    },
};

const HEAD: &str = "HEAD";
pub(super) const SLOT_PREFIX: &str = "backup_";

#[derive(Clone)]
pub(super) struct Chain {
    pub store: Store,
    number: u32,
    id: String,
}

/// What a full backup's manifest says about its place among the changes.
pub(super) struct Base {
    pub name: String,
    pub timestamp: Timestamp,
    pub taken_at: u64,
    slots: Vec<String>,
}

impl Base {
    /// The complete logical backups, newest first. Each is read when it is asked for.
    pub fn all(store: &Store) -> Result<impl Iterator<Item = Result<Base>>> {
        Base::chosen(store, |_| true)
    }

    /// The same for some of them.
    pub fn chosen(store: &Store, is_chosen: impl FnMut(&String) -> bool) -> Result<impl Iterator<Item = Result<Base>>> {
        Ok(Saved::names(store)?.into_iter().filter(is_chosen).map(move |name| {
            let manifest = Saved::open(store, &name)?.manifest;
            let slots = manifest.anchor.filter(|_| manifest.skipped.is_empty()).map(|it| it.slots).unwrap_or_default();
            Ok(Base { name, timestamp: manifest.timestamp, taken_at: manifest.taken_at, slots })
        }))
    }

    /// Whether it is a backup of the chain's cluster, and not older than the chain.
    pub fn is_in(&self, chain: &Chain) -> bool {
        self.slots.contains(&chain.slot())
    }
}

impl Chain {
    /// Newest first.
    pub fn all(store: &Store) -> Result<Vec<Chain>> {
        if !store.is_shared() && !crate::env::private::exists(&store.path(CHANGES)) {
            return Ok(Vec::new());
        }
        let parse = |name: String| {
            let (number, id) = name.split_once('-').filter(|(number, id)| number.len() == 6 && is_id(id))?;
            Some(Chain { store: store.clone(), number: number.parse().ok()?, id: id.into() })
        };
        let mut chains = Vec::new();
        for chain in store.list(CHANGES)?.into_iter().rev().filter_map(parse) {
            // An empty directory stays after `--keep`, or after a kill in `create`.
            if !matches!(store.get(&chain.name_of(HEAD), 1 << 30), Ok(None)) || !chain.files()?.is_empty() {
                chains.push(chain);
            }
        }
        Ok(chains)
    }

    /// Adds a chain. It is stored before its slot is created, so that a kill leaves no slot that nothing names.
    pub fn create(store: &Store, last: Option<&Chain>) -> Result<()> {
        let number = last.map_or(1, |last| last.number + 1);
        let name = Chain { store: store.clone(), number, id: random_id()? }.name_of(HEAD);
        file::write(store, &Header { name, format: FORMAT, ..Header::default() }, &[])
    }

    pub fn slot(&self) -> String {
        format!("{SLOT_PREFIX}{}", self.id)
    }

    fn folder(&self) -> String {
        format!("{CHANGES}/{:06}-{}", self.number, self.id)
    }

    /// The name in the store of one of its files.
    pub fn name_of(&self, file: &str) -> String {
        format!("{}/{file}", self.folder())
    }

    /// By ascending number.
    pub fn files(&self) -> Result<Vec<FileName>> {
        Ok(self.store.list(&self.folder())?.iter().filter_map(|name| FileName::parse(name)).collect())
    }

    pub fn head(&self) -> Result<Header> {
        Ok(file::read(&self.store, &self.name_of(HEAD))?.0)
    }

    /// The head, unless it is older than files which were listed before this call. Only the last file can be ahead of it.
    pub fn current_head(&self, files: &[FileName]) -> Result<Header> {
        let head = self.head()?;
        if files.last().is_some_and(|last| last.number > head.previous.as_ref().map_or(0, |it| it.number) + 1) {
            return Err(damaged(&self.store.path(&head.name), "it is older than the change files beside it"));
        }
        Ok(head)
    }

    pub fn read(&self, name: &FileName) -> Result<(Header, Vec<u8>)> {
        file::read(&self.store, &self.name_of(&name.text()))
    }

    /// The timestamp of its oldest full backup.
    pub fn start(&self, bases: &[Base]) -> Option<Timestamp> {
        bases.iter().filter(|base| base.is_in(self)).map(|base| base.timestamp).min()
    }

    /// Fails if a file's predecessor has changes after `start`, and is not among `files`.
    pub fn check_previous(&self, header: &Header, start: Timestamp, files: &[FileName]) -> Result<()> {
        let Some(previous) = header.previous.as_ref().filter(|it| it.newest > start) else { return Ok(()) };
        // It may have been written since the listing.
        if files.last().is_none_or(|last| last.number < previous.number) {
            return self.read(previous).map(drop);
        }
        let is_listed = files[files.partition_point(|it| it.number < previous.number)..].contains(previous);
        is_listed.then_some(()).ok_or_else(|| missing(&self.store.path(&self.name_of(&previous.text()))))
    }
}

/// Whether `distdb backup --follow` has written to a location.
pub fn is_followed(store: &Store) -> Result<bool> {
    Ok(!Chain::all(store)?.is_empty())
}

/// Deletes the change files that no full backup is older than, unless a backup is running.
pub fn prune(store: &Store) -> Result<()> {
    let chains = Chain::all(store)?;
    if chains.is_empty() {
        return Ok(());
    }
    // A backup that cannot be read now may need any of them.
    let Ok(bases) = Base::all(store)?.collect::<Result<Vec<Base>>>() else { return Ok(()) };
    // A running backup may be older than all of these, and it writes its manifest before it deletes its marker.
    if has_running_backup(store)? || !Saved::names(store)?.iter().eq(bases.iter().map(|base| &base.name)) {
        return Ok(());
    }
    for (place, chain) in chains.iter().enumerate() {
        let start = chain.start(&bases);
        // The first full backup of the newest chain may be running.
        if start.is_none() && place == 0 {
            continue;
        }
        let unused = chain.files()?.into_iter().filter(|name| start.is_none_or(|start| name.newest <= start));
        store.delete_all(&Vec::from_iter(unused.map(|name| chain.name_of(&name.text()))))?;
        if start.is_none() {
            store.delete(&chain.name_of(HEAD))?;
        }
    }
    Ok(())
}

/// Reads all change files, at most `rate_max` bytes a second. Returns their number, and an error for each that is damaged or missing.
pub fn verify(store: &Store, rate_max: Option<u64>) -> Result<(usize, Vec<Error>)> {
    let (mut count, mut damage) = (0, Vec::<Error>::new());
    for chain in Chain::all(store)? {
        let start = chain.start(&Vec::from_iter(Base::all(store)?.flatten())).unwrap_or(Timestamp::MAX);
        let files = chain.files()?;
        let head = chain.current_head(&files).map(|head| (head, Vec::new()));
        for read in files.iter().map(|name| chain.read(name)).chain([head]) {
            let bytes = read.as_ref().map_or(0, |(_, changes)| changes.len() as u64);
            damage.extend(read.and_then(|(header, _)| chain.check_previous(&header, start, &files)).err());
            if let Some(micros) = rate_max.and_then(|rate| (bytes * 1_000_000).checked_div(rate)) {
                crate::env::shutdown::pause(std::time::Duration::from_micros(micros));
            }
            count += 1;
        }
    }
    Ok((count, damage))
}
