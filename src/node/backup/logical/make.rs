//! `distdb backup` of a cluster: asks a node for the pages of one snapshot, and stores them as chunks.

use super::{
    Post, Saved,
    changes::Anchor,
    chunks::Cutter,
    draft::Draft,
    invalid_response,
    linked::Linked,
    manifest::{Manifest, StoredPart},
    retry,
    serve::{Begun, Page},
    shared::{self, Shared},
};
use crate::{
    base::{sqlstate::SqlState, system_time},
    coordinator::{ExportOptions, backup_rows},
    env::lock::FolderLock,
    error::{Error, Result},
    node::{
        Progress, Watch,
        backup::{
            make::{check_none_later, check_place, lock_place, remove_old},
            origin::{Expired, Origin, Rules, admit},
            store::Store,
        },
    },
};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use std::path::{Path, PathBuf};

/// Snapshots that one command tries, if they are lost before they are read to the end.
const ATTEMPTS_MAX: usize = 3;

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
    /// Those that `keep` has left, because they are not known to be of this node or cluster. Newest first.
    pub foreign: Vec<PathBuf>,
    /// Chunks of earlier backups that are not what they were. They were written anew.
    pub damage: Vec<Error>,
    /// Multi-leader tables that may lack acknowledged writes, because replicas were down.
    pub incomplete_tables: Vec<String>,
}

/// Makes a backup in `place`, next to those that are there. With `keep`, only so many of its source's own stay.
/// Fails with 42704 if the newest one there is of another node or cluster.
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
    watch: Watch,
) -> Result<Made> {
    make_in(&Store::directory(place), Rules { keep, starts_over: false }, options, post, watch).map(|(made, _)| made)
}

/// The same in any store.
pub fn make_in(
    store: &Store,
    rules: Rules,
    options: &ExportOptions,
    post: Post<'_>,
    mut watch: Watch,
) -> Result<(Made, Saved)> {
    let mut begin = format!("/backup/begin?skip_unavailable={}", options.skips_unavailable);
    if let Some(time) = options.as_of_micros.map(system_time::show) {
        begin.push_str(&format!("&as_of={}", utf8_percent_encode(&time, NON_ALPHANUMERIC)));
    }
    if !store.is_shared() {
        check_place(&store.path(""))?;
    }
    let (mut lock, mut attempts) = (None, 0);
    let (((mut made, saved), owner), is_whole) = loop {
        let earlier = Saved::names(store)?;
        // Before anything is created: the node may refuse.
        let begun: Begun = ask(post, &begin)?;
        let end = format!("/backup/end?backup={}", begun.backup);
        let is_whole = begun.skipped.as_ref().is_none_or(Vec::is_empty);
        // Each attempt is checked, since the node may have restarted on another directory.
        let slots = Anchor::slots(begun.anchor.as_ref());
        let copied = admit(store, begun.source.clone(), slots, rules.starts_over, post).and_then(|owner| {
            check_honoured(options, &begun)?;
            if lock.is_none() {
                lock = create_place(store)?;
            }
            Ok((copy(store, begun, owner.origin.clone(), &earlier, post, &mut watch)?, owner))
        });
        // If this is lost, the node releases the snapshot by itself.
        let _ = post(&format!("{end}&stored={}", copied.is_ok() && is_whole), &[]);
        attempts += 1;
        match copied {
            Err(error) if error.state() == SqlState::SNAPSHOT_TOO_OLD && attempts < ATTEMPTS_MAX => {}
            copied => break (copied?, is_whole),
        }
    };
    let keep = rules.keep.filter(|_| is_whole);
    let Expired { own, foreign } = owner.expired(store, keep)?;
    made.foreign = foreign;
    match store.is_shared() {
        true => shared::remove_old(store, &own, keep.is_some(), &mut made)?,
        false => made.removed = remove_old(&store.path(""), &own)?,
    }
    if keep.is_some() {
        super::changes::prune(store)?;
    }
    Ok((made, saved))
}

/// An older node ignores the options that it does not know, and would give another backup than the user asked for.
fn check_honoured(options: &ExportOptions, begun: &Begun) -> Result<()> {
    let message = if options.as_of_micros.is_some() && begun.as_of.is_none() {
        "this node cannot back up a past time"
    } else if options.skips_unavailable && begun.skipped.is_none() {
        "this node cannot skip unavailable tables"
    } else {
        return Ok(());
    };
    Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_hint("Upgrade it first."))
}

/// The shared layout needs no lock.
fn create_place(store: &Store) -> Result<Option<FolderLock>> {
    store.create()?;
    (!store.is_shared()).then(|| lock_place(&store.path(""))).transpose()
}

fn ask<T: DeserializeOwned>(post: Post<'_>, path: &str) -> Result<T> {
    serde_json::from_value(retry(|| post(path, &[]))?).map_err(invalid_response)
}

/// `earlier` are the backups that were complete before the snapshot was taken.
fn copy(
    store: &Store,
    begun: Begun,
    source: Option<Origin>,
    earlier: &[String],
    post: Post<'_>,
    watch: &mut Watch,
) -> Result<(Made, Saved)> {
    let Begun { backup, format, timestamp, taken_at, as_of, catalog, parts, skipped, anchor, .. } = begun;
    if as_of.is_some() {
        check_none_later(store, taken_at)?;
    }
    Manifest::check_format(format, &store.path(""))?;
    let mut draft = match store.is_shared() {
        true => Draft::new(Shared::begin(store, taken_at)?),
        false => Draft::new(Linked::begin(store, taken_at)?),
    };
    // Only from here on does the marker or the lock keep another `--keep` from deleting the changes after the snapshot.
    let complete = Saved::names(store)?;
    if anchor.is_some() && complete.iter().any(|name| !earlier.contains(name)) {
        return Err(Error::new(SqlState::SNAPSHOT_TOO_OLD, "another backup has ended while this one was starting")
            .with_hint("Run the backup again."));
    }
    // Nothing tells the size in advance, but the last backup's is a good guess.
    let expected_bytes =
        complete.first().and_then(|last| Manifest::read(store, last).ok()).map_or(0, |last| last.bytes());
    let mut parts = Vec::from_iter(parts.into_iter().map(|part| StoredPart { part, chunks: Vec::new() }));

    let mut progress = Progress { done_bytes: 0, all_bytes: expected_bytes };
    let (mut number, mut current, mut cutter) = (0_u64, 0, Cutter::default());
    let (incomplete_tables, final_catalog) = loop {
        let page: Page = ask(post, &format!("/backup/read?backup={backup}&page={number}"))?;
        if page.part != Some(current) {
            add_chunk(&mut parts, current, &mut draft, std::mem::take(&mut cutter).finish())?;
        }
        let Some(part) = page.part else { break (page.incomplete_tables, page.catalog) };
        let rows = page.rows.unpack()?;
        for row in backup_rows(&rows) {
            add_chunk(&mut parts, part, &mut draft, cutter.push(row.map_err(invalid_response)?))?;
        }
        (number, current) = (number + 1, part);
        progress.done_bytes += rows.len() as u64;
        progress.all_bytes = progress.all_bytes.max(progress.done_bytes);
        watch(progress)?;
    };

    let (has_final_sequences, catalog) = (final_catalog.is_some(), final_catalog.unwrap_or(catalog).unpack()?);
    let count = backup_rows(&catalog).count() as u32;
    let (catalog, skipped) = (draft.add(catalog, count)?, skipped.unwrap_or_default());
    let mut manifest =
        Manifest { format, timestamp, taken_at, catalog, parts, skipped, has_final_sequences, anchor, source };
    let (name, made) = draft.publish(&mut manifest)?;
    Ok((Made { folder: store.path(&name), incomplete_tables, ..made }, Saved { store: store.clone(), name, manifest }))
}

fn add_chunk(parts: &mut [StoredPart], part: usize, draft: &mut Draft, cut: Option<(Vec<u8>, u32)>) -> Result<()> {
    let Some((rows, count)) = cut else { return Ok(()) };
    let stored = parts.get_mut(part).ok_or_else(|| invalid_response("a page belongs to no table"))?;
    stored.chunks.push(draft.add(rows, count)?);
    Ok(())
}
