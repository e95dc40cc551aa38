//! Deletes expired rows (`catalog/expiry.rs`), on the core that leads the system tablet.
//!
//! The job makes one [`pass`] over each table after another, by the time of its [`clock`]. Its deletes are ordinary transactions, so
//! it is harmless if a former leader makes some beside its successor.

mod clock;
mod pass;
mod referrers;
mod statements;

use super::{jobs, state::shared::Core};
use crate::{
    base::{boxed::boxed, ids::TableId},
    catalog::{Catalog, expiry, key_text::qualified_name, system_tablet},
    env::TaskClass,
    error::{Error, Result},
    kv::expiry_clock,
    observe::metrics::ShardRegistry,
};
use clock::Clock;
use pass::Progress;
use referrers::Referrers;
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    rc::{Rc, Weak},
    time::Duration,
};

/// The tables that are worked on at once.
const PASSES_MAX: usize = 4;
/// The problems that `/health` lists. The metrics cover all tables.
const TROUBLES_MAX: usize = 20;

const LAG: &str = "distdb_row_expiry_lag_seconds";
const PAUSED: &str = "distdb_row_expiry_paused";
const DELETED: &str = "distdb_row_expiry_deleted_rows";
const ERRORS: &str = "distdb_row_expiry_errors";

/// What a core calls regularly. The job has a task only while it has work.
pub(super) fn starter(core: &Core) -> impl Fn(&Rc<Core>) + use<> {
    let (is_running, clock) = (Rc::new(Cell::new(false)), Rc::new(Clock::new(core.shard.env())));
    move |core: &Rc<Core>| {
        clock.tick(core.shard.env());
        if is_runner(core) && !is_running.replace(true) {
            let job = boxed(run(Rc::downgrade(core), clock.clone(), is_running.clone()));
            core.shard.env().spawn(TaskClass::Background, job).detach();
        }
    }
}

/// Pauses the expiry of all tables, and forgets the time of the backup.
pub(super) async fn pause_all(core: &Rc<Core>) -> Result<()> {
    expiry_clock::update(core.shard.kv(), &|_| None).await?;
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

async fn run(core: Weak<Core>, clock: Rc<Clock>, is_running: Rc<Cell<bool>>) {
    let schedule = Rc::new(Schedule::default());
    while let Some(core) = core.upgrade() {
        if !is_runner(&core) {
            end(&core).await;
            break;
        }
        clock.confirm(&core).await;
        schedule.follow(&core);
        schedule.start_passes(&core, &clock);
        schedule.report(&core, &clock);
        let env = core.shard.env().clone();
        drop(core);
        env.sleep(jobs::POLL).await;
    }
    is_running.set(false);
}

async fn end(core: &Core) {
    forget_metrics(&core.metrics.registry);
    core.shard.job_troubles().take();
    // The job stores no time from now on, so a later table would take the last one for a stop of the node.
    let is_unused = !expiry::is_used(&core.shard.catalog()) && !core.stopping.get();
    if is_unused && let Err(error) = expiry_clock::update(core.shard.kv(), &|_| None).await {
        tracing::debug!(%error, "the clock of row expiry stays stored");
    }
}

fn forget_metrics(registry: &ShardRegistry) {
    [LAG, PAUSED, DELETED, ERRORS].into_iter().for_each(|name| registry.forget(name));
}

/// The tables whose rows expire, by one version of the catalog.
#[derive(Default)]
struct Schedule {
    version: Cell<u64>,
    tables: RefCell<BTreeMap<TableId, Scheduled>>,
}

struct Scheduled {
    label: String,
    version: u32,
    is_paused: bool,
    progress: Rc<Progress>,
}

impl Schedule {
    fn follow(&self, core: &Core) {
        let catalog = core.shard.catalog();
        if self.version.replace(catalog.version()) == catalog.version() {
            return;
        }
        let earlier = self.tables.take();
        let mut tables = self.tables.borrow_mut();
        for (table, expiry) in expiry::tables(&catalog) {
            let old = earlier.get(&table.id);
            let progress = old.map(|old| old.progress.clone()).unwrap_or_default();
            // New options, or the correction of an error, take effect at once.
            if old.is_some_and(|old| old.version != table.version) {
                progress.next_pass.set(Duration::ZERO);
            }
            // The values of labels are written as they are.
            let label = qualified_name(&catalog, table.id.0).unwrap_or_default().replace(['"', '\\', '\n'], "_");
            tables.insert(table.id, Scheduled { label, version: table.version, is_paused: expiry.is_paused, progress });
        }
        if earlier.iter().any(|(id, old)| tables.get(id).is_none_or(|new| new.label != old.label)) {
            forget_metrics(&core.metrics.registry);
        }
    }

    /// The tables that have waited longest go first. Passes that may delete rows of the same table take turns, since they would
    /// lose against each other's locks.
    fn start_passes(self: &Rc<Self>, core: &Rc<Core>, clock: &Clock) {
        let (tables, catalog, env) = (self.tables.borrow(), core.shard.catalog(), core.shard.env());
        let is_due =
            |it: &Scheduled| !it.is_paused && !it.progress.is_running.get() && it.progress.next_pass.get() <= env.now();
        let mut due = Vec::from_iter(tables.iter().filter(|(_, it)| is_due(it)));
        due.sort_by_key(|(_, it)| it.progress.next_pass.get());
        let touched = |id: TableId| Referrers::of(&catalog, id).map_or(vec![id], |it| it.expiring().collect());
        let running = Vec::from_iter(tables.iter().filter(|(_, it)| it.progress.is_running.get()).map(|(id, _)| *id));
        let mut free = if clock.is_confirmed() { PASSES_MAX.saturating_sub(running.len()) } else { 0 };
        let mut claimed = BTreeSet::from_iter(running.into_iter().flat_map(touched));
        for (id, table) in due {
            if free > 0 && touched(*id).into_iter().filter(|other| !claimed.insert(*other)).count() == 0 {
                free -= 1;
                table.progress.is_running.set(true);
                let pass = pass::run(core.clone(), self.clone(), *id, table.progress.clone(), clock.now(env));
                core.shard.tasks().spawn(TaskClass::Background, boxed(pass));
            } else {
                table.progress.note_overdue(clock.now(env));
            }
        }
    }

    fn count_deleted(&self, table: TableId, rows: u64) {
        if let Some(table) = self.tables.borrow().get(&table) {
            table.progress.deleted.update(|count| count + rows);
        }
    }

    fn report(&self, core: &Core, clock: &Clock) {
        let (tables, registry, now) = (self.tables.borrow(), &core.metrics.registry, clock.now(core.shard.env()));
        let active = || tables.values().filter(|it| !it.is_paused);
        let of_clock = active().next().and_then(|_| clock.trouble(core.shard.env()));
        let of_tables = active().filter_map(|it| it.progress.trouble.borrow().clone());
        let troubles = Vec::from_iter(of_clock.iter().cloned().chain(of_tables).take(TROUBLES_MAX));
        let earlier = core.shard.job_troubles().replace(troubles);
        if let Some(error) = of_clock.filter(|new| earlier.first().map(Error::message) != Some(new.message())) {
            tracing::warn!("{}. {}", error.message(), error.hint().unwrap_or_default());
        }
        for Scheduled { label, is_paused, progress, .. } in tables.values() {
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
