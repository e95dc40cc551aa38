//! Deletes expired rows (`catalog/expiry.rs`), on the core that leads the system tablet.
//!
//! The job makes one [`pass`] over each table after another, and stores nothing. Its deletes are ordinary transactions, so it is
//! harmless if a former leader makes some beside its successor.

mod pass;
mod statements;

use super::{jobs, state::shared::Core};
use crate::{
    base::{boxed::boxed, ids::TableId},
    catalog::{Catalog, expiry, key_text::qualified_name, system_tablet},
    env::TaskClass,
    error::Result,
    observe::metrics::ShardRegistry,
};
use pass::Progress;
use std::{
    cell::Cell,
    collections::BTreeMap,
    rc::{Rc, Weak},
    time::Duration,
};

/// The tables that are worked on at once.
const PASSES_MAX: usize = 4;

const LAG: &str = "distdb_row_expiry_lag_seconds";
const PAUSED: &str = "distdb_row_expiry_paused";
const DELETED: &str = "distdb_row_expiry_deleted_rows";
const ERRORS: &str = "distdb_row_expiry_errors";

/// What a core calls regularly. The job has a task only while it has work.
pub(super) fn starter() -> impl Fn(&Rc<Core>) {
    let is_running = Rc::new(Cell::new(false));
    move |core| {
        if is_runner(core) && !is_running.replace(true) {
            core.shard.env().spawn(TaskClass::Background, run(Rc::downgrade(core), is_running.clone())).detach();
        }
    }
}

/// Pauses the expiry of all tables.
pub(super) async fn pause_all(core: &Rc<Core>) -> Result<()> {
    if expiry::tables(&core.shard.catalog()).all(|(_, expiry)| expiry.is_paused) {
        return Ok(());
    }
    tracing::warn!("the rows of restored tables do not expire until ALTER TABLE … RESET (ttl_paused)");
    let pause = |catalog: &mut Catalog| {
        expiry::pause_all(catalog);
        Ok(())
    };
    jobs::change_catalog(core, pause).await
}

fn is_runner(core: &Core) -> bool {
    let catalog = core.shard.catalog();
    expiry::is_used(&catalog) && !core.stopping.get() && core.shard.tablets().peek(system_tablet(&catalog)).is_some()
}

async fn run(core: Weak<Core>, is_running: Rc<Cell<bool>>) {
    let mut schedule = Schedule::default();
    while let Some(core) = core.upgrade() {
        if !is_runner(&core) {
            forget_metrics(&core.metrics.registry);
            break;
        }
        schedule.follow(&core);
        schedule.start_passes(&core);
        schedule.report(&core);
        let env = core.shard.env().clone();
        drop(core);
        env.sleep(jobs::POLL).await;
    }
    is_running.set(false);
}

fn forget_metrics(registry: &ShardRegistry) {
    [LAG, PAUSED, DELETED, ERRORS].into_iter().for_each(|name| registry.forget(name));
}

/// The tables whose rows expire, by one version of the catalog.
#[derive(Default)]
struct Schedule {
    version: u64,
    tables: BTreeMap<TableId, Scheduled>,
}

struct Scheduled {
    label: String,
    version: u32,
    is_paused: bool,
    progress: Rc<Progress>,
}

impl Schedule {
    fn follow(&mut self, core: &Core) {
        let catalog = core.shard.catalog();
        if std::mem::replace(&mut self.version, catalog.version()) == catalog.version() {
            return;
        }
        let earlier = std::mem::take(&mut self.tables);
        for (table, expiry) in expiry::tables(&catalog) {
            let old = earlier.get(&table.id);
            let progress = old.map(|old| old.progress.clone()).unwrap_or_default();
            // New options, or the correction of an error, take effect at once.
            if old.is_some_and(|old| old.version != table.version) {
                progress.next_pass.set(Duration::ZERO);
            }
            // The values of labels are written as they are.
            let label = qualified_name(&catalog, table.id.0).unwrap_or_default().replace(['"', '\\', '\n'], "_");
            self.tables
                .insert(table.id, Scheduled { label, version: table.version, is_paused: expiry.is_paused, progress });
        }
        if earlier.iter().any(|(id, old)| self.tables.get(id).is_none_or(|new| new.label != old.label)) {
            forget_metrics(&core.metrics.registry);
        }
    }

    /// The tables that have waited longest go first.
    fn start_passes(&self, core: &Rc<Core>) {
        let running = self.tables.values().filter(|it| it.progress.is_running.get()).count();
        let now = core.shard.env().now();
        let is_due =
            |it: &Scheduled| !it.is_paused && !it.progress.is_running.get() && it.progress.next_pass.get() <= now;
        let mut due = Vec::from_iter(self.tables.iter().filter(|(_, it)| is_due(it)));
        due.sort_by_key(|(_, it)| it.progress.next_pass.get());
        for (place, (id, table)) in due.into_iter().enumerate() {
            if running + place < PASSES_MAX {
                table.progress.is_running.set(true);
                core.shard
                    .tasks()
                    .spawn(TaskClass::Background, boxed(pass::run(core.clone(), *id, table.progress.clone())));
            } else {
                table.progress.note_overdue(pass::clock(core));
            }
        }
    }

    fn report(&self, core: &Core) {
        let (registry, now) = (&core.metrics.registry, pass::clock(core));
        for Scheduled { label, is_paused, progress, .. } in self.tables.values() {
            let labels = &[("table", label.as_str())];
            let lag =
                progress.overdue_since.get().filter(|_| !is_paused).map_or(0, |since| now.saturating_sub(since).max(0));
            registry
                .duration_gauge(LAG, "How long ago the oldest row expired that awaits its deletion", labels)
                .set(lag);
            registry.gauge(PAUSED, "Whether the table has ttl_paused", labels).set((*is_paused).into());
            registry.counter(DELETED, "Expired rows that were deleted", labels).set(progress.deleted.get());
            registry
                .counter(ERRORS, "Refused deletions of expired rows, and failed passes", labels)
                .set(progress.errors.get());
        }
    }
}
