//! Chooses what a restore of a followed location shows: a timestamp, the file that reaches it, and a full backup before it.

use super::{
    chain::{Base, Chain},
    file::{FileName, Header},
    warning,
};
use crate::{
    base::{sqlstate::SqlState, system_time::show, time::Timestamp},
    catalog::past::PastTime,
    error::{Error, Result},
    kv::history::clock::Search,
    node::backup::{logical::Saved, store::Store},
};

/// A state that can be restored.
pub struct Moment {
    /// Its time in microseconds since the Unix epoch.
    pub micros: i64,
    pub warnings: Vec<Error>,
    pub(super) timestamp: Timestamp,
    pub(super) base: Saved,
    pub(super) chain: Chain,
    /// This file and its predecessors have all changes up to the timestamp.
    pub(super) last: Option<FileName>,
}

impl Moment {
    /// The end of the changes that continue the newest of these full backups. `None` if there are none.
    pub fn latest(store: &Store, backups: &[String]) -> Result<Option<Moment>> {
        let chains = Chain::all(store)?;
        if chains.is_empty() {
            return Ok(None);
        }
        // The time of the newest backup that no chain continues. It may have skipped tables, or be of another cluster.
        let mut other_seconds = 0;
        for base in Base::chosen(store, |name| backups.contains(name))? {
            let base = base?;
            let Some(chain) = chains.iter().find(|chain| base.is_in(chain)) else {
                other_seconds = other_seconds.max(base.taken_at);
                continue;
            };
            let head = chain.current_head(&chain.files()?).map_err(with_alternatives)?;
            let micros = head.samples.last().map_or(0, |it| it.wall_micros).max(base.taken_at as i64 * 1_000_000);
            if head.position <= base.timestamp || micros / 1_000_000 <= other_seconds as i64 {
                break;
            }
            let (base, chain, warnings) = (Saved::open(store, &base.name)?, chain.clone(), Vec::new());
            return Ok(Some(Moment { micros, warnings, timestamp: head.position, base, chain, last: head.previous }));
        }
        Ok(None)
    }

    /// The state at a time, from the newest of these full backups before it. Fails with 72000 if the time is not covered.
    pub fn at(store: &Store, backups: &[String], micros: i64) -> Result<Moment> {
        let (chains, mut failure) = (Chain::all(store)?, None);
        let bases = Base::chosen(store, |name| backups.contains(name))?;
        let bases = Vec::from_iter(bases.filter_map(|base| base.map_err(|error| failure = Some(error)).ok()));
        let mut found: Option<Moment> = None;
        for chain in chains.iter().filter(|chain| chain.start(&bases).is_some()) {
            let Some((time, last)) = search(chain, micros).map_err(with_alternatives)? else { continue };
            let earlier = bases.iter().filter(|base| base.is_in(chain) && base.timestamp <= time.snapshot);
            let Some(base) = earlier.max_by_key(|base| base.timestamp) else { continue };
            if let Some(found) = &mut found {
                let message =
                    format!("the changes after {} cover this time too, and may be another cluster's", base.name);
                found.warnings.push(warning(message, "Name that backup to restore them instead."));
                continue;
            }
            let (base, warnings) = (Saved::open(store, &base.name)?, Vec::from_iter(time.warning()));
            found = Some(Moment { micros, warnings, timestamp: time.snapshot, base, chain: chain.clone(), last });
        }
        match (found, failure) {
            (Some(found), _) => Ok(found),
            (None, Some(error)) => Err(error),
            (None, None) => Err(not_covered(&chains, &bases, micros).map_err(with_alternatives)?),
        }
    }
}

pub(super) fn with_alternatives(error: Error) -> Error {
    if error.state() != SqlState::DATA_CORRUPTED {
        return error;
    }
    error.with_hint("Use another copy of this file, choose an earlier time with --to, or name a full backup.")
}

/// The sample for a time, and the last file that is needed for it.
fn search(chain: &Chain, micros: i64) -> Result<Option<(PastTime, Option<FileName>)>> {
    // The head comes first: its samples may move into a new file. An earlier time does not need it, and `range` reports its damage.
    let head = chain.head().ok();
    let (mut search, mut last) = (Search::new(micros), None);
    let mut take = |header: &Header, file: Option<&FileName>| {
        let before = search.found().map(|time| time.snapshot);
        search.push(&header.samples);
        if search.found().map(|time| time.snapshot) != before {
            last = file.cloned();
        }
    };
    let mut failure = None;
    for name in chain.files()?.iter().filter(|name| name.may_cover(micros)) {
        match chain.read(name) {
            Ok((header, _)) => take(&header, Some(name)),
            Err(error) => failure = failure.or(Some(error)),
        }
    }
    head.iter().for_each(|head| take(head, head.previous.as_ref()));
    match (search.found(), failure) {
        (Some(time), None) => Ok(Some((time, last))),
        (Some(time), Some(_)) if time.imprecision.is_none() => Ok(Some((time, last))),
        (_, failure) => failure.map_or(Ok(None), Err),
    }
}

/// The first and the last time that a chain covers. Fails if a file between them is missing.
fn range(chain: &Chain, start: Timestamp) -> Result<Option<(i64, i64)>> {
    let files = chain.files()?;
    let head = chain.current_head(&files)?;
    chain.check_previous(&head, start, &files)?;
    let first_of = |header: &Header| header.samples.iter().find(|it| it.snapshot >= start).map(|it| it.wall_micros);
    let (mut first, mut number) = (None, 0);
    for name in files.iter().filter(|name| name.newest > start) {
        if std::mem::replace(&mut number, name.number) + 1 < name.number || first.is_none() {
            let (header, _) = chain.read(name)?;
            chain.check_previous(&header, start, &files)?;
            first = first.or(first_of(&header));
        }
    }
    Ok(first.or(first_of(&head)).zip(head.samples.last().map(|last| last.wall_micros)))
}

fn not_covered(chains: &[Chain], bases: &[Base], micros: i64) -> Result<Error> {
    let mut ranges = Vec::new();
    for (chain, start) in chains.iter().rev().filter_map(|chain| Some((chain, chain.start(bases)?))) {
        ranges.extend(range(chain, start)?);
    }
    let error = Error::new(SqlState::SNAPSHOT_TOO_OLD, format!("the backup does not cover {}", show(micros)));
    if ranges.is_empty() {
        let hint = "Only `distdb backup --follow` saves changes. Without --to, the newest full backup is restored.";
        return Ok(error.with_detail("It has no full backup that changes continue.").with_hint(hint));
    }
    let shown = Vec::from_iter(ranges.iter().map(|(from, to)| format!("{} to {}", show(*from), show(*to))));
    let hint = match ranges.iter().any(|(from, to)| (from..=to).contains(&&micros)) {
        true => {
            "A tablet was unavailable then, or the clock has skipped that time. Choose a time before or after the outage."
        }
        false => "A time without a zone is in UTC. Without --to, the latest moment is restored.",
    };
    Ok(error.with_detail(format!("It covers {}.", shown.join(", and "))).with_hint(hint))
}
