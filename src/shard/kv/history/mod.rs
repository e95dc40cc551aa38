//! Snapshots of a past wall-clock time, within the setting `history_retention`.
//!
//! Cluster timestamps are not wall-clock time, so the system tablet's leader samples both (`sampler.rs`) into a durable map
//! (`map.rs`). Each node holds its horizon at the oldest sample (`txn/history_floor.rs`). That keeps old versions, the catalog's
//! among them, and the rows that were dropped or moved.
//!
//! Invariant: a node raises its floor only to a committed oldest sample, so every sample of a valid window can be read.

pub mod clock;
mod map;
pub mod sampler;

use super::{Kv, Transaction, outcomes::with_retries};
use crate::{
    base::{
        boxed::{Boxed, boxed},
        ids::TabletId,
        sqlstate::SqlState,
        system_time::show,
        time::Timestamp,
    },
    catalog::{
        self, Keyspace, Table,
        past::{Imprecision, PastCatalog, PastTime},
    },
    cluster::{Mode, Place, Topology},
    error::{Error, Result},
    rpc::past_catalog::catalog_rows,
    txn::{Broken, Snapshot},
};
use map::{Sample, Window};
use std::{
    cell::LazyCell,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// How long a read of the last moments waits for the next sample, and how often it looks.
const SAMPLE_WAIT_MAX: Duration = Duration::from_secs(2);
const SAMPLE_POLL: Duration = Duration::from_millis(50);

/// The catalog at a time in microseconds since the Unix epoch, with an open snapshot. Fails with 72000 outside the window.
pub async fn open(kv: &Kv, micros: i64) -> Result<(PastCatalog, Snapshot)> {
    let (time, unsealed) = resolve(kv, micros).await?;
    let pinned = pin(kv, time).await?;
    let catalog = catalog::from_rows(with_retries(kv, async || catalog_rows(kv.router(), time.snapshot).await).await?)?;
    Ok((PastCatalog { time, catalog, unsealed }, pinned))
}

/// The [warning](PastTime::warning) for a time that [`open`] has found.
pub async fn warning(kv: &Kv, micros: i64) -> Result<Option<Error>> {
    Ok(resolve(kv, micros).await?.0.warning())
}

/// The snapshot that stands for a time, and its unsealed tablets.
fn resolve(kv: &Kv, micros: i64) -> Boxed<'_, Result<(PastTime, Vec<TabletId>)>> {
    boxed(async move {
        let (sample, imprecision) = with_retries(kv, async || find(kv, micros).await).await?;
        Ok((PastTime { micros, snapshot: sample.snapshot, imprecision }, sample.unsealed))
    })
}

/// Opens the snapshot of a time that [`open`] has found, unless it has expired since.
pub async fn pin(kv: &Kv, time: PastTime) -> Result<Snapshot> {
    let tablets = kv.router().tablets();
    // The versions that only a slot keeps are not for queries.
    let is_history = |_: &Snapshot| tablets.clock().shared().history().covers(time.snapshot);
    match tablets.own().begin_past_snapshot(time.snapshot).filter(is_history) {
        Some(snapshot) => Ok(snapshot),
        None => Err(too_old(kv, time.micros, current_window(kv).await?.1.as_ref())),
    }
}

/// Fails with 72000 if a tablet that had rows of a past table was removed or rebuilt since. A plan may be older than that, so this is
/// checked for each scan.
pub fn check_kept(topology: &Topology, time: PastTime, table: &Table, keyspace: &Keyspace) -> Result<()> {
    let lost = |how: &str| {
        let message = format!("the history of table \"{}\" was {how}", table.name);
        Err(Error::new(SqlState::SNAPSHOT_TOO_OLD, message)
            .with_hint("Choose a later time, or restore the table from a backup."))
    };
    for (tablet, _) in keyspace.tablets() {
        if topology.is_removed(tablet) {
            return lost(&format!("removed with tablet {tablet}"));
        }
        if topology.tablets.get(&tablet).is_some_and(|it| it.incomplete_before >= Some(time.snapshot)) {
            return lost("lost with the replicas of a tablet");
        }
    }
    Ok(())
}

/// Fails with 72000 if a past table had rows in an unused tablet that is unavailable. The cluster counts as healthy without that
/// tablet, so the client must not be told to try again.
pub fn check_reachable(kv: &Kv, table: &Table, keyspace: &Keyspace) -> Result<()> {
    let (topology, answers) = (kv.router().topology(), |place: &Place| !kv.control().misses(place.seat.node));
    let is_down = |id: &TabletId| topology.tablets.get(id).is_some_and(|tablet| !tablet.is_available(answers));
    let unused = LazyCell::new(|| topology.unused_tablets(&kv.router().catalog().tablets()));
    let away = keyspace.tablets().map(|(id, _)| id).filter(|id| is_down(id) && unused.contains(id));
    let missed = away.flat_map(|id| topology.places(id)).filter(|place| !answers(place));
    let names: BTreeSet<String> = missed.map(|place| topology.name_of(place.seat.node)).collect();
    if names.is_empty() {
        return Ok(());
    }
    let (name, nodes) = (&table.name, Vec::from_iter(names).join(", "));
    let message = format!("the history of table \"{name}\" is on nodes that cannot be reached: {nodes}");
    Err(Error::new(SqlState::SNAPSHOT_TOO_OLD, message)
        .with_hint("Start these nodes, choose a later time, or restore the table from a backup."))
}

/// Reads the window, and raises the node's floor to it.
async fn current_window(kv: &Kv) -> Result<(Transaction, Option<Window>)> {
    let (mut reader, tablets) = (Transaction::begin_current(kv).await?, kv.router().tablets());
    let window = Window::read(&mut reader).await?.filter(|window| window.is_valid(&kv.router().topology()));
    if let Some(window) = &window {
        let oldest = if tablets.own().is_broken(Broken::CollectsHistory) { &window.newest } else { &window.oldest };
        tablets.clock().shared().history().raise(window.generation, oldest.snapshot);
    }
    Ok((reader, window))
}

async fn find(kv: &Kv, micros: i64) -> Result<(Sample, Option<Imprecision>)> {
    let env = kv.router().env();
    let (until, ahead) = (env.now() + SAMPLE_WAIT_MAX, micros.saturating_sub(env.wall_micros()));
    // Once a later sample is stored, the answer for this time no longer changes.
    let (mut reader, window) = loop {
        if kv.router().topology().settings.history().is_none() {
            return Err(too_old(kv, micros, None));
        }
        let (reader, window) = current_window(kv).await?;
        let is_settled = window.as_ref().is_some_and(|window| window.newest.wall_micros >= micros);
        if is_settled || env.now() >= until || ahead > SAMPLE_WAIT_MAX.as_micros() as i64 {
            break (reader, window.ok_or_else(|| too_old(kv, micros, None))?);
        }
        env.sleep(SAMPLE_POLL).await;
    };
    let (sample, imprecision) =
        window.find(&mut reader, micros).await?.ok_or_else(|| too_old(kv, micros, Some(&window)))?;
    let is_open_ended = sample.number == window.newest.number || !sample.is_near(micros);
    if is_open_ended && micros > env.wall_micros().max(window.newest.wall_micros) {
        let (oldest, newest) = (show(window.oldest.wall_micros), show(window.newest.wall_micros));
        return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("{} is in the future", show(micros)))
            .with_hint(format!(
                "Check the time zone. The oldest time available is {oldest}, and the newest {newest}."
            )));
    }
    if !sample.is_near(micros) {
        let (time, earlier) = (show(micros), show(sample.wall_micros));
        return Err(Error::new(SqlState::SNAPSHOT_TOO_OLD, format!("no history was recorded at {time}"))
            .with_detail("The system tablet was unavailable, or the clock has skipped that time.")
            .with_hint(format!("The nearest earlier time available is {earlier}.")));
    }
    Ok((sample, imprecision))
}

fn too_old(kv: &Kv, micros: i64, window: Option<&Window>) -> Error {
    let seconds = kv.router().topology().settings.history_retention().as_secs();
    let oldest = window.map_or_else(|| "the present".to_owned(), |window| show(window.oldest.wall_micros));
    let message = format!("there is no history for {}: the oldest time available is {oldest}", show(micros));
    Error::new(SqlState::SNAPSHOT_TOO_OLD, message).with_hint(format!(
        "history-retention is {seconds} seconds. `distdb setting set history-retention SECONDS` keeps more from then on; \
         for earlier data, restore a backup."
    ))
}

/// The tablets that no table uses any more, each with the time at which that was noticed, and its last release of partitions by then.
#[derive(Default)]
pub struct UnusedTablets(BTreeMap<TabletId, (Timestamp, Option<u64>)>);

impl UnusedTablets {
    /// Takes all tablets that are unused now, and returns those that hold no history, or whose majority is on dead nodes that an
    /// operator has removed. These cannot move, and would hold up that removal for the whole window.
    pub fn without_history(&mut self, kv: &Kv, mut unused: Vec<TabletId>) -> Vec<TabletId> {
        let (clock, topology) = (kv.router().tablets().clock(), kv.router().topology());
        let last_release = |tablet: TabletId| clock.shared().newest_catalog().last_release(tablet);
        // A table may have come and gone since the last call.
        self.0.retain(|tablet, (_, release)| unused.contains(tablet) && *release == last_release(*tablet));
        unused.retain(|tablet| {
            let release = last_release(*tablet);
            let (since, _) = *self.0.entry(*tablet).or_insert_with(|| (clock.now(), release));
            since < clock.shared().kept_from()
                || topology.pool_of(*tablet).mode != Mode::Raft
                || topology.loses_history_with(*tablet, |node| kv.control().is_dead(node))
        });
        unused
    }

    /// Whether a replication slot may have unread changes in one of these unused tablets.
    pub fn are_needed_by_slots(&self, kv: &Kv, tablets: &[TabletId]) -> bool {
        let (floor, topology) = (kv.router().tablets().clock().shared().slot_floor().get(), kv.router().topology());
        let mut of_raft = tablets.iter().filter(|tablet| topology.pool_of(**tablet).mode == Mode::Raft);
        of_raft.any(|tablet| self.0.get(tablet).is_some_and(|(since, _)| *since >= floor))
    }
}

/// Logs the history that goes with unused tablets which are about to be removed.
pub fn log_loss(kv: &Kv, topology: &Topology, removed: &[TabletId]) {
    for tablet in removed.iter().filter(|id| topology.loses_history_with(**id, |node| kv.control().is_dead(node))) {
        tracing::warn!(%tablet, "deleting an unused tablet with its history: it needs a removed node that is down");
    }
}

/// The warning for an operator who has removed a node, if history lies in unused tablets that cannot move without leaving nodes.
pub fn removal_warning(kv: &Kv, topology: &Topology, name: &str) -> Option<String> {
    let unused = topology.unused_tablets(&kv.router().catalog().tablets());
    let (node, _) = topology.member(name)?;
    let mut own = unused.into_iter().filter(|id| topology.places(*id).any(|place| place.seat.node == node));
    own.any(|id| topology.loses_history_with(id, |_| true)).then(|| {
        format!(
            "the history of dropped tables, or from before a change of replication, cannot move without node {name}. \
            It is deleted if the node is down now, or stays down for replace-after before it has left"
        )
    })
}
