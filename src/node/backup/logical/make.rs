//! `distdb backup` of a cluster: asks a node for the pages of one snapshot, and stores them as chunks.

use super::{
    Post,
    chunks::{Cutter, Store},
    invalid_response, is_logical,
    manifest::{Manifest, StoredPart},
    retry,
    serve::{Begun, Page},
};
use crate::{
    base::{sqlstate::SqlState, system_time},
    coordinator::{ExportOptions, backup_rows},
    env::private,
    error::{Error, Result},
    node::{
        Progress, Watch,
        backup::{
            PARTIAL, backups,
            make::{check_none_later, check_place, lock_place, name_of, remove_old},
        },
    },
};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use std::path::{Path, PathBuf};

/// Snapshots that one command tries, if they are lost before they are read to the end.
const ATTEMPTS_MAX: usize = 3;
/// The latest backups, in which chunks are looked for: so many complete ones, and so many interrupted ones.
const EARLIER_MAX: usize = 3;

/// A backup that was made.
#[derive(Clone, Debug, Default)]
pub struct Made {
    pub folder: PathBuf,
    pub tables: usize,
    pub rows: u64,
    /// New chunks with their compressed size, and those that an earlier backup had.
    pub chunks_written: usize,
    pub written_bytes: u64,
    pub chunks_linked: usize,
    /// Older backups that were removed.
    pub removed: Vec<PathBuf>,
    /// Chunks of earlier backups that are not what they were. They were written anew.
    pub damage: Vec<Error>,
    /// Multi-leader tables that may lack acknowledged writes, because replicas were down.
    pub incomplete_tables: Vec<String>,
}

/// Makes a backup in `place`, next to those that are there. With `keep`, only so many of them stay.
pub fn make(place: &Path, keep: Option<usize>, post: Post<'_>, watch: Watch) -> Result<Made> {
    make_with(place, keep, &ExportOptions::default(), post, watch)
}

/// The same with options. A backup that has [skipped tables](super::skipped_tables) removes no older one, which may have the last
/// copy of their rows.
pub fn make_with(
    place: &Path,
    keep: Option<usize>,
    options: &ExportOptions,
    post: Post<'_>,
    mut watch: Watch,
) -> Result<Made> {
    let mut begin = format!("/backup/begin?skip_unavailable={}", options.skips_unavailable);
    if let Some(time) = options.as_of_micros.map(system_time::show) {
        begin.push_str(&format!("&as_of={}", utf8_percent_encode(&time, NON_ALPHANUMERIC)));
    }
    check_place(place)?;
    let (mut lock, mut attempts) = (None, 0);
    let (mut made, is_whole) = loop {
        // Before anything is created: the node may refuse.
        let begun: Begun = ask(post, &begin).map_err(explain_old_node)?;
        let end = format!("/backup/end?backup={}", begun.backup);
        let is_whole = begun.skipped.as_ref().is_none_or(Vec::is_empty);
        let locked = if lock.is_some() { Ok(()) } else { create_place(place).map(|held| lock = Some(held)) };
        let copied =
            locked.and_then(|()| check_honoured(options, &begun)).and_then(|()| copy(place, begun, post, &mut watch));
        // If this is lost, the node releases the snapshot by itself.
        let _ = post(&format!("{end}&stored={}", copied.is_ok() && is_whole), &[]);
        attempts += 1;
        match copied {
            Err(error) if error.state() == SqlState::SNAPSHOT_TOO_OLD && attempts < ATTEMPTS_MAX => {}
            copied => break (copied?, is_whole),
        }
    };
    made.removed = remove_old(place, keep.filter(|_| is_whole))?;
    Ok(made)
}

/// An older node ignores the options that it does not know.
fn check_honoured(options: &ExportOptions, begun: &Begun) -> Result<()> {
    let message = if options.as_of_micros.is_some() && begun.as_of.is_none() {
        "this node cannot back up a past time"
    } else if options.skips_unavailable && begun.skipped.is_none() {
        "this node cannot skip unavailable tables"
    } else {
        return Ok(());
    };
    let error = Error::new(SqlState::FEATURE_NOT_SUPPORTED, message);
    Err(error.with_hint("Upgrade it, or ask a node of the cluster that is upgraded."))
}

fn create_place(place: &Path) -> Result<crate::env::lock::FolderLock> {
    let doing = |error| Error::io(format!("cannot create the directory {}", place.display()), error);
    private::create_dir_all(place).map_err(doing)?;
    lock_place(place)
}

fn explain_old_node(error: Error) -> Error {
    match error.state() {
        SqlState::UNDEFINED_OBJECT => {
            Error::new(SqlState::FEATURE_NOT_SUPPORTED, "this node cannot make logical backups")
                .with_hint("Upgrade it, or ask a node of the cluster that is upgraded.")
        }
        _ => error,
    }
}

fn ask<T: DeserializeOwned>(post: Post<'_>, path: &str) -> Result<T> {
    serde_json::from_value(retry(|| post(path, &[]))?).map_err(invalid_response)
}

fn copy(place: &Path, begun: Begun, post: Post<'_>, watch: &mut Watch) -> Result<Made> {
    let Begun { backup, format, timestamp, taken_at, as_of, catalog, parts, skipped, .. } = begun;
    if as_of.is_some() {
        check_none_later(place, taken_at)?;
    }
    let (complete, all) = (backups(place, true)?, backups(place, false)?);
    let interrupted = all.iter().filter(|folder| !complete.contains(folder) && is_logical(folder)).take(EARLIER_MAX);
    let earlier = complete.iter().filter(|folder| is_logical(folder)).take(EARLIER_MAX).chain(interrupted);
    let earlier: Vec<PathBuf> = earlier.cloned().collect();
    // Nothing tells the size in advance, but the last backup's is a good guess.
    let expected_bytes = earlier.first().and_then(|last| Manifest::read(last).ok()).map_or(0, |last| last.bytes());

    let name = name_of(taken_at, place)?;
    let partial = format!("{name}{PARTIAL}");
    let folder = place.join(&partial);
    let mut store = Store::create(&folder, earlier)?;
    let mut parts = Vec::from_iter(parts.into_iter().map(|part| StoredPart { part, chunks: Vec::new() }));
    Manifest::check_format(format, &folder)?;

    let mut progress = Progress { done_bytes: 0, all_bytes: expected_bytes };
    let (mut number, mut current, mut cutter) = (0_u64, 0, Cutter::default());
    let (incomplete_tables, final_catalog) = loop {
        let page: Page = ask(post, &format!("/backup/read?backup={backup}&page={number}"))?;
        if page.part != Some(current) {
            add_chunk(&mut parts, current, &mut store, std::mem::take(&mut cutter).finish())?;
        }
        let Some(part) = page.part else { break (page.incomplete_tables, page.catalog) };
        let rows = page.rows.unpack()?;
        for row in backup_rows(&rows) {
            add_chunk(&mut parts, part, &mut store, cutter.push(row.map_err(invalid_response)?))?;
        }
        (number, current) = (number + 1, part);
        progress.done_bytes += rows.len() as u64;
        progress.all_bytes = progress.all_bytes.max(progress.done_bytes);
        watch(progress)?;
    };

    let (has_final_sequences, catalog) = (final_catalog.is_some(), final_catalog.unwrap_or(catalog).unpack()?);
    let (catalog, skipped) = (store.put(&catalog, backup_rows(&catalog).count() as u32)?, skipped.unwrap_or_default());
    let manifest = Manifest { format, timestamp, taken_at, catalog, parts, skipped, has_final_sequences };
    store.sync()?;
    manifest.write(&folder)?;
    let renamed = private::rename_in(place, &partial, &name);
    renamed.map_err(|error| Error::io(format!("cannot write to {}", place.display()), error))?;
    Ok(Made {
        folder: place.join(name),
        tables: manifest.tables(),
        rows: manifest.rows(),
        chunks_written: store.written,
        written_bytes: store.written_bytes,
        chunks_linked: store.linked,
        removed: Vec::new(),
        damage: store.damage,
        incomplete_tables,
    })
}

fn add_chunk(parts: &mut [StoredPart], part: usize, store: &mut Store, cut: Option<(Vec<u8>, u32)>) -> Result<()> {
    let Some((rows, count)) = cut else { return Ok(()) };
    let stored = parts.get_mut(part).ok_or_else(|| invalid_response("a page belongs to no table"))?;
    stored.chunks.push(store.put(&rows, count)?);
    Ok(())
}
