//! What a recovery will do and what it cannot bring back, found without changing a file.

use super::{
    Recovery,
    claims::Claims,
    hints::{self, Hints},
    refused,
    replicas::{Search, Source},
    report::{Notes, list, time},
    survivor::Survivor,
    transactions,
};
use crate::{
    base::{sqlstate::SqlState, time::Timestamp},
    catalog::{CLUSTER_SYSTEM_TABLET, Catalog, SYSTEM_PREFIX, key_text::qualified_name, replacement},
    cluster::{Place, Topology},
    control::{SystemRows, catalog_file},
    env::Env,
    error::{Error, Result},
    node::offline::system_rows,
    txn::Sequencer,
};
use std::{collections::BTreeMap, sync::Arc};

/// How far the new cluster's time starts beyond the survivors' timestamps and the wall clock.
const CLOCK_MARGIN_MILLIS: u64 = 3_600_000;
/// The disk space for a core's new log, and for the labels of a directory.
const LOG_BYTES: u64 = 16 << 20;
const LABEL_BYTES: u64 = 2 << 20;

/// The old cluster, as far as it has survived.
pub(super) struct Plan {
    /// Not empty.
    pub survivors: Vec<Survivor>,
    pub topology: Topology,
    pub catalog: Catalog,
    /// Empty if the system tablet has no replica.
    pub system: SystemRows,
    pub sources: Vec<Source>,
    pub claims: Claims,
    pub hints: Hints,
    /// The new cluster's timestamps are above this.
    pub clock_floor: Timestamp,
    notes: Notes,
}

/// Reads all that the survivors have.
pub(super) async fn make(recovery: &Recovery<'_>, survivors: Vec<Survivor>) -> Result<Plan> {
    let (env, clock, mut notes) = (recovery.env, Arc::new(Sequencer::new(1)), Notes::default());
    let search =
        Search { recovery, survivors: &survivors, clock: clock.clone(), notes: &mut notes, sources: Vec::new() };
    let mut sources = search.run().await?;
    let evidence = transactions::resolve(&mut sources)?;
    let hints = hints::read_all(env, &survivors, &mut notes).await?;
    // A catalog that lacks rows would silently leave out tables, indexes or privileges.
    let has_catalog = |source: &&Source| source.tablet == CLUSTER_SYSTEM_TABLET && !source.has_gap_in(&SYSTEM_PREFIX);
    let system = match sources.iter().find(has_catalog) {
        Some(source) => Some(system_rows(source.replica.lsm(), Timestamp::MAX).await?),
        None => None,
    };
    let stored = system.as_ref().map(SystemRows::topology).transpose()?.flatten();
    let known = survivors.iter().map(|survivor| &survivor.topology).chain(&stored);
    let topology = known.max_by_key(|topology| topology.version).cloned().unwrap_or_default();
    let mut catalog = newest_catalog(env, &survivors, system.as_ref(), &topology, &mut notes).await?;
    cancel_replication_changes(&mut catalog, &mut notes);
    let used = catalog.tablets();
    sources.retain(|source| used.contains(&source.tablet) || !topology.is_removed(source.tablet));
    transactions::describe(&evidence, &sources, &catalog, &mut notes);

    let wall = u64::try_from(env.wall_micros() / 1000).unwrap_or(0);
    let latest = clock.last().millis().max(wall).max(catalog.clock_floor_millis());
    let clock_floor = Timestamp::from_millis(latest + CLOCK_MARGIN_MILLIS);
    let (claims, system) = (Claims::read(&sources).await?, system.unwrap_or(SystemRows(BTreeMap::new())));
    let mut plan = Plan { survivors, topology, catalog, system, sources, claims, hints, clock_floor, notes };
    plan.note_sources();
    plan.note_losses();
    Ok(plan)
}

/// That of the system tablet, unless a node's cache is ahead of it.
async fn newest_catalog(
    env: &Env,
    survivors: &[Survivor],
    system: Option<&SystemRows>,
    topology: &Topology,
    notes: &mut Notes,
) -> Result<Catalog> {
    let mut newest = system.map(SystemRows::catalog).transpose()?;
    if newest.as_ref().is_some_and(|catalog| catalog.version() == 0) {
        newest = Some(Catalog::bootstrap_cluster(topology.founders()));
    }
    for survivor in survivors {
        if let Some(cached) = catalog_file::read(env, &survivor.folders.data).await
            && cached.version() > newest.as_ref().map_or(0, Catalog::version)
        {
            notes.add(
                "catalog",
                format!("version {} is taken from the cache of {}", cached.version(), survivor.member.name),
            );
            newest = Some(cached);
        }
    }
    if system.is_none() {
        notes.add("lost", "the counters of all sequences; check those that no column owns".to_owned());
    }
    newest.ok_or_else(|| {
        let holders = list(topology.places(CLUSTER_SYSTEM_TABLET).map(|place| topology.name_of(place.seat.node)));
        let hint =
            format!("Add the directory of one of {holders}, or restore a backup. `distdb scrub` shows damaged files.");
        refused("no directory has an undamaged copy of the catalog, so the rows cannot be read", hint)
    })
}

/// A half-filled replacement may be from another moment than its table, which stays complete until the job ends.
fn cancel_replication_changes(catalog: &mut Catalog, notes: &mut Notes) {
    let tables: Vec<_> = replacement::pending(catalog).map(|pending| pending.change.table).collect();
    for id in tables {
        if let Some(name) = qualified_name(catalog, id.0) {
            notes.add("cancelled", format!("the change of the replication of table {name}; run its ALTER TABLE again"));
        }
        replacement::discard(catalog, id);
    }
}

impl Plan {
    fn note_sources(&mut self) {
        for Source { tablet, node, replica, unconfirmed, .. } in &self.sources {
            let what = if *tablet == CLUSTER_SYSTEM_TABLET { " (the catalog)" } else { "" };
            let until = match replica.lsm().newest_commit() {
                Timestamp::MIN => "no writes".to_owned(),
                newest => format!("writes until {}", time(newest)),
            };
            let tail = if *unconfirmed == 0 {
                String::new()
            } else {
                format!("; unconfirmed log entries kept: {unconfirmed}")
            };
            self.notes.add("source", format!("tablet {tablet}{what} from {node}, with {until}{tail}"));
        }
    }

    fn note_losses(&mut self) {
        for table in self.catalog.tables() {
            let (Some(name), Some(keyspace)) =
                (qualified_name(&self.catalog, table.id.0), self.catalog.keyspace(table.keyspace))
            else {
                continue;
            };
            let lost = self.claims.unclaimed(keyspace);
            if !lost.is_empty() {
                let share = format!("{} of its {} tablets ({})", lost.len(), keyspace.tablets().len(), list(&lost));
                self.notes
                    .add("lost", format!("table {name} has no surviving replica of {share}; their rows are missing"));
            }
            let storage = table.storage.0.to_be_bytes();
            let is_whole = |replicas: &[Source]| replicas.iter().any(|source| !source.has_gap_in(&storage));
            let partial = self.sources.chunk_by(|one, next| one.tablet == next.tablet).filter(|it| !is_whole(it));
            let damaged = Vec::from_iter(partial.map(|it| it[0].tablet));
            for index in &table.indexes {
                let Some(own) = index.keyspace.and_then(|id| self.catalog.keyspace(id)) else { continue };
                if !self.claims.unclaimed(own).is_empty() || own.tablets().any(|(id, _)| damaged.contains(&id)) {
                    self.notes.add("lost", format!("index {} of table {name} lacks entries; run REINDEX", index.name));
                }
            }
            let partial = list(damaged.into_iter().filter(|it| !keyspace.owned_by(*it).is_empty()));
            if !partial.is_empty() {
                let effect = "some rows may be missing or out of date, and deleted ones may be back";
                self.notes.add("lost", format!("table {name} has damaged blocks in tablet {partial}; {effect}"));
            }
        }
        if self.sources.iter().any(|source| source.tablet == CLUSTER_SYSTEM_TABLET && !source.gaps.is_empty()) {
            let text = "the system tablet has damaged blocks; check the sequences that no column owns";
            self.notes.add("lost", text.to_owned());
        }
        let text = "writes and schema changes that had reached no surviving replica, in any table, even if they were acknowledged";
        self.notes.add("may be missing", text.to_owned());
        let survives = |place: &Place| self.survivors.iter().any(|survivor| survivor.node == place.seat.node);
        if self.topology.tablets.get(&CLUSTER_SYSTEM_TABLET).is_some_and(|system| system.is_available(survives)) {
            let text = "these nodes still have a majority; if they start, `distdb node replace` repairs the cluster without a recovery";
            self.notes.add("warning", text.to_owned());
        }
    }

    /// The size of the data, with one replica of each tablet. Multi-leader rows count twice, as growing copies them once more.
    fn data_bytes(&self) -> u64 {
        let of_tablet = |replicas: &[Source]| replicas.iter().map(|it| it.bytes * (1 + u64::from(it.is_multi))).max();
        self.sources.chunk_by(|one, next| one.tablet == next.tablet).filter_map(of_tablet).sum()
    }

    fn log_bytes(&self) -> u64 {
        LOG_BYTES * u64::from(self.survivors[0].identity.cores())
    }

    /// With a quarter more for compactions.
    fn needed_bytes(&self) -> u64 {
        self.data_bytes() / 4 * 5 + self.log_bytes()
    }

    /// Fails with 53100 if the new files would not fit beside the original ones.
    pub async fn check_space(&self, env: &Env) -> Result<()> {
        let first = &self.survivors[0].folders;
        let labels = self.survivors.iter().map(|survivor| (&survivor.folders.data, LABEL_BYTES));
        for (directory, needed) in
            [(&first.data, self.needed_bytes()), (&first.logs, self.log_bytes())].into_iter().chain(labels)
        {
            if let Some((free, _)) = env.disk_space(directory).await.filter(|(free, _)| *free < needed) {
                let (shown, needed, free) = (directory.display(), needed.div_ceil(1 << 20), free >> 20);
                let message = format!("the recovery needs {needed} MiB of free space in {shown}, which has {free} MiB");
                let hint = "Nothing was changed. Free some space, or move the directory to a larger disk. The first --data-dir gets all rows.";
                return Err(Error::new(SqlState::DISK_FULL, message).with_hint(hint));
            }
        }
        Ok(())
    }

    /// The plan as the operator reads it.
    pub fn lines(&self) -> Vec<String> {
        let mut lines = vec![format!("plan: replace the cluster {} by a new one", self.topology.id)];
        for (number, Survivor { member, folders, .. }) in self.survivors.iter().enumerate() {
            let role = match number {
                0 => format!("gets all rows, and needs up to {} MiB for them", self.needed_bytes().div_ceil(1 << 20)),
                _ => "gets its replicas once the nodes run".to_owned(),
            };
            lines.push(format!("survivor: {} in {} {role}", member.name, folders.data.display()));
        }
        // The many lines of sources must not push the losses off the screen.
        let mut notes = self.notes.lines();
        notes.sort_by_key(|line| !line.starts_with("source:"));
        lines.extend(notes);
        lines.push(format!("counters: sequences skip ahead, and timestamps go on from {}", time(self.clock_floor)));
        let lost = self.topology.live_members().filter(|(node, _)| self.survivors.iter().all(|it| it.node != *node));
        let lost = list(lost.map(|(_, member)| &member.name));
        if !lost.is_empty() {
            lines.push(format!(
                "warning: the old members ({lost}) must stay off until their directories are emptied. They cannot join the new \
                 cluster, but could serve clients as the old one"
            ));
        }
        lines
    }
}
