//! The compaction task: carries out what `pick` chose, one choice at a time.
//!
//! It reads past the cache, in large pieces, and gives others a turn all the time. What it wrote takes effect by one edit;
//! until then nothing has changed. It begins when the horizon is first set: before, the owner may not have registered
//! the provisional versions of an earlier run, and they would pass for ordinary ones. A table that is found damaged stays as
//! it is from then on: nothing is dropped for it, and others are merged around it. A tree where nothing is to be gained by waiting
//! costs nothing until something happens to it: a core may have thousands.

use super::keep::Keeper;
use super::manual::Request;
use super::pick::{Choice, Situation, depth_removed, pick, tables};
use super::settled::Settled;
use crate::base::{boxed::boxed, time::Timestamp};
use crate::error::{Error, Result};
use crate::storage::lsm::deleted::Deleted;
use crate::storage::lsm::engine::Engine;
use crate::storage::lsm::file::Table;
use crate::storage::lsm::flush;
use crate::storage::lsm::manifest::edit::{Edit, LEVELS, State, TableMeta};
use crate::storage::lsm::merge::{Merge, Source};
use crate::storage::lsm::output::{Cuts, Output};
use crate::storage::lsm::retention::Resolution;
use crate::storage::lsm::run::{Reading, RunCursor, whole};
use crate::storage::lsm::table::builder::Shape;
use crate::storage::lsm::throttle::credit;
use crate::storage::lsm::version::Version;
use std::collections::BTreeSet;
use std::ops::Bound;
use std::rc::Rc;
use std::time::Duration;

/// Between two tries after a failure.
const RETRY: Duration = Duration::from_secs(5);
/// How often it looks whether the horizon or a decision has made something worth rewriting.
const LOOK: Duration = Duration::from_secs(10);
/// A tree that nothing was written to tables of for so long is at rest …
const REST: Duration = Duration::from_secs(1);
/// … unless its memtable would be full after so many such times. Of a core's many trees each is flushed seldom, however busy the core
/// is, and each flush would be merged with all that there is.
const RESTS_PER_MEMTABLE_MIN: usize = 100;

/// Compacts until the engine closes.
pub async fn run(engine: Rc<Engine>) {
    // Whoever lets the tree begin removes all tables that it does not know.
    while !engine.has_begun() && !engine.closing.get() {
        engine.changed.wait().await;
    }
    let mut was_requested = false;
    while !engine.closing.get() {
        crate::storage::lsm::resident::load_resident(&engine).await;
        // Taken before looking, so that nothing that happens meanwhile is missed.
        let wanted = engine.compaction_wanted.wait();
        // Damage may have been found since.
        engine.measure_depth();
        if let Some(edit) = decided(&engine) {
            if let Err(error) = boxed(engine.commit(edit, None)).await {
                note_failure(&engine, "noting decided tables", error);
                engine.env.sleep(RETRY).await;
            }
            continue;
        }
        let Some((choice, request)) = next_choice(&engine, was_requested) else {
            engine.compaction_failure.take();
            engine.remove_garbage().await;
            engine.changed.set();
            if engine.at_rest.get() && !may_gain_by_waiting(&engine) {
                wanted.await;
                continue;
            }
            let pause = if engine.at_rest.get() { LOOK } else { REST };
            let before = engine.applied_bytes.get();
            let is_slow =
                || (engine.applied_bytes.get() - before) * RESTS_PER_MEMTABLE_MIN < engine.options.memtable_bytes;
            if engine.env.timeout(pause, wanted).await.is_none() && is_slow() {
                engine.at_rest.set(true);
            }
            continue;
        };
        was_requested = request.is_some();
        tracing::debug!(%choice, "compaction");
        // Boxed: most trees have nothing to do, and their tasks need no room for this.
        match boxed(carry_out(&engine, &choice)).await {
            Ok(()) => {
                engine.counters.compactions.set(engine.counters.compactions.get() + 1);
                engine.compaction_failure.take();
            }
            Err(error) => {
                if let Some(request) = request {
                    request.outcome.replace(Some(Err(error.clone())));
                    engine.compact_requests.borrow_mut().pop_front();
                }
                note_failure(&engine, &format!("compaction ({choice})"), error);
                engine.changed.set();
                engine.env.sleep(RETRY).await;
            }
        }
        engine.remove_garbage().await;
    }
}

/// Logs only the first failure of a kind in a row: the work is tried again until it succeeds.
fn note_failure(engine: &Engine, work: &str, error: Error) {
    if engine.compaction_failure.replace(Some(error.clone())).is_none_or(|before| before.state() != error.state()) {
        tracing::error!("{work} failed: {error}");
    }
}

/// Whether there is something to do.
pub fn is_due(engine: &Engine) -> bool {
    decided(engine).is_some() || choose(engine).is_some()
}

/// Whether there may be something to do later although nobody does anything to the tree: as the horizon moves, provisional
/// versions are decided, or readers let go of tables.
fn may_gain_by_waiting(engine: &Engine) -> bool {
    let retention = &engine.options.retention;
    if retention.horizon.get() == Timestamp::MIN || !retention.provisional.borrow().is_empty() {
        return true;
    }
    let at_last = Situation {
        horizon: Timestamp::MAX,
        later: Default::default(),
        gone: engine.gone(),
        settled: BTreeSet::new(),
        at_rest: true,
        is_short_of_space: false,
        damaged: engine.store.damaged(),
    };
    let waits_for_memory = engine.current().version.tables().any(|table| table.resident.borrow().is_partial());
    waits_for_memory || engine.store.has_garbage() || pick(&engine.state.borrow(), &at_last, &engine.options).is_some()
}

/// Looks at the tree and at what became of the provisional versions in its tables. `None` while nobody has set the horizon.
fn with_settled<T>(engine: &Engine, look: impl FnOnce(&State, &Settled<'_>) -> Option<T>) -> Option<T> {
    let retention = &engine.options.retention;
    if retention.horizon.get() == Timestamp::MIN {
        return None;
    }
    let (state, snapshot, provisional) = (engine.state.borrow(), engine.current(), retention.provisional.borrow());
    let in_memory = snapshot.memtables().flat_map(|memtable| memtable.provisionals());
    look(&state, &Settled::new(&provisional, in_memory, state.levels.iter().flatten()))
}

/// Tables that hold one provisional version and nothing else need not be rewritten when it is decided: they get their
/// stamp, or go.
fn decided(engine: &Engine) -> Option<Edit> {
    with_settled(engine, |state, settled| {
        let (damaged, mut edit) = (engine.store.damaged(), Edit::default());
        for (level, table) in tables(state) {
            match table.single_provisional().and_then(|version| settled.get(table, version)) {
                None | Some(Resolution::Open) => continue,
                // A table gets its stamp when it is opened anew.
                Some(Resolution::Committed(_)) if damaged.contains(&table.number) => continue,
                Some(Resolution::Committed(at)) => {
                    // Whether a range deletes it was not known before.
                    let rid_of = Vec::new();
                    edit.added.push((level, TableMeta { stamp: Some(at), rid_of, ..table.clone() }));
                }
                Some(Resolution::Aborted) => {}
            }
            edit.removed.push((level, table.number));
        }
        (!edit.removed.is_empty()).then_some(edit)
    })
}

fn choose(engine: &Engine) -> Option<Choice> {
    with_settled(engine, |state, settled| {
        let of_use = tables(state).filter(|(_, table)| settled.has_any(table)).map(|(_, table)| table.number);
        let situation = Situation {
            horizon: engine.options.retention.horizon.get(),
            later: engine.options.retention.later.now(),
            gone: engine.gone(),
            settled: of_use.collect(),
            at_rest: engine.at_rest.get(),
            is_short_of_space: engine.store.memory.disk_reserve().available_bytes() == Some(0)
                || engine.compaction_failure.borrow().as_ref().is_some_and(flush::is_passing),
            damaged: engine.store.damaged(),
        };
        pick(state, &situation, &engine.options)
    })
}

/// What to do next, and for which request. Requests go first, but take turns with a deep level 0, for which writers would wait.
fn next_choice(engine: &Engine, was_requested: bool) -> Option<(Choice, Option<Rc<Request>>)> {
    let ordinary = || choose(engine).map(|choice| (choice, None));
    let is_urgent = was_requested && engine.level_zero_depth.get() >= engine.options.level_zero_depth;
    is_urgent.then(ordinary).flatten().or_else(|| next_requested(engine)).or_else(ordinary)
}

fn next_requested(engine: &Engine) -> Option<(Choice, Option<Rc<Request>>)> {
    let mut requests = engine.compact_requests.borrow_mut();
    loop {
        if let Some(request) = requests.front()?.upgrade() {
            if let Some(choice) = request.next_step(&engine.state.borrow(), &engine.gone()) {
                return Some((choice, Some(request)));
            }
            request.outcome.replace(Some(Ok(())));
            engine.changed.set();
        }
        requests.pop_front();
    }
}

async fn carry_out(engine: &Rc<Engine>, choice: &Choice) -> Result<()> {
    let removed = choice.inputs.clone();
    if choice.target.is_none() {
        let horizon = Some(engine.options.retention.horizon.get());
        return engine.commit(Edit { removed, horizon, ..Edit::default() }, None).await;
    }
    let version = engine.current().version.clone();
    let inputs = tables_of(&version, choice);
    let target = choice.target.unwrap_or(1);
    if choice.is_move {
        engine.counters.moves.set(engine.counters.moves.get() + 1);
        let added = inputs.iter().map(|(_, table)| (target, table.meta.clone())).collect();
        return engine.commit(Edit { removed, added, ..Edit::default() }, None).await;
    }
    merge(engine, &version, inputs, target, removed).await
}

fn tables_of(version: &Version, choice: &Choice) -> Vec<(usize, Rc<Table>)> {
    let find = |&(level, number): &(usize, u64)| {
        let table = version.levels.get(level)?.iter().find(|table| table.meta.number == number)?;
        Some((level, table.clone()))
    };
    choice.inputs.iter().filter_map(find).collect()
}

async fn merge(
    engine: &Rc<Engine>,
    version: &Version,
    inputs: Vec<(usize, Rc<Table>)>,
    target: usize,
    removed: Vec<(usize, u64)>,
) -> Result<()> {
    let options = &engine.options;
    let bytes_read: u64 = inputs.iter().map(|(_, table)| table.meta.file_bytes).sum();
    let provisional = engine.provisional_for_tables(&removed);
    let horizon = options.retention.horizon.get();
    let deleted = Deleted::new(version.deleted.iter().filter(|range| range.at <= horizon).cloned());
    let decided = version.tables().map(|table| &table.meta).filter(|table| table.provisionals().is_empty());
    let newest = decided.map(super::pick::newest).max().unwrap_or(Timestamp::MIN);
    let keeper = Keeper::new(horizon, provisional, engine.gone()).without(deleted.clone());
    let mut keeper = keeper.with_later(options.retention.later.for_removal(), newest);
    let next_number = || engine.next_number();
    let cuts = Cuts { table_bytes: options.table_bytes, is_weighted: true, prefix_bytes: options.table_bytes / 4 };
    let entries: u64 = inputs.iter().map(|(_, table)| table.meta.properties.entries).sum();
    let depth = depth_removed(&engine.state.borrow(), &removed);
    let on_progress = |done: u64| engine.merged_depth.set(credit(depth, (done, entries), options));
    let mut output = Output::new(&engine.store, Shape::from(options), cuts, &next_number);
    output.on_progress = Some(&on_progress);
    output.level = target;
    output.spare(version.levels.iter().skip(target + 1).flatten());
    output.separate_indexes_of(inputs.iter().map(|(_, table)| table));
    let mut merge = Merge::new(sources(inputs, options.read_ahead_bytes), true);
    let may_be_deeper = |key: &[u8]| {
        version.levels.iter().take(LEVELS).skip(target + 1).any(|tables| {
            let at = tables.partition_point(|table| table.meta.largest() < key);
            tables.get(at).is_some_and(|table| table.meta.smallest() <= key)
        })
    };
    let written = output.write_all(&mut merge, &mut keeper, &may_be_deeper).await;
    let numbers = output.numbers();
    let finished = match written {
        Ok(()) => output.finish().await,
        Err(error) => Err(error),
    };
    drop(merge);
    let committed = match finished {
        Ok((tables, commits)) => {
            let (counters, bytes_written) =
                (&engine.counters, tables.iter().map(|table| table.file_bytes).sum::<u64>());
            counters.compaction_bytes_read.set(counters.compaction_bytes_read.get() + bytes_read);
            counters.compaction_bytes_written.set(counters.compaction_bytes_written.get() + bytes_written);
            let added = tables.into_iter().map(|table| (target, table.written_without(&deleted))).collect();
            let edit = Edit { removed, added, horizon: Some(horizon), ..Edit::default() };
            engine.commit(edit, None).await.map(|()| commits.attach(&engine.current().version))
        }
        Err(error) => Err(error),
    };
    engine.merged_depth.set(0);
    if committed.is_err() {
        engine.store.garbage.borrow_mut().extend(numbers);
    }
    committed
}

/// One source for each table of level 0, youngest first, and one for each deeper level.
fn sources(inputs: Vec<(usize, Rc<Table>)>, read_ahead_bytes: usize) -> Vec<Source> {
    let reading = Reading { read_ahead_bytes: read_ahead_bytes.max(256 << 10), keep: false, eager: true };
    let mut runs: Vec<(usize, Vec<Rc<Table>>)> = Vec::new();
    for (level, table) in inputs {
        match runs.last_mut() {
            Some((last, tables)) if *last == level && level > 0 => tables.push(table),
            _ => runs.push((level, vec![table])),
        }
    }
    let source = |(_, tables)| {
        let mut run = RunCursor::new(tables, true, Bound::Unbounded, reading);
        whole::keep_stored(&mut run);
        run.seek(None);
        Source::Run(Box::new(run))
    };
    runs.into_iter().map(source).collect()
}
