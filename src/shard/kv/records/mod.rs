//! The key-value calls, as reads and writes of the table `kv.records` that need no planning.
//!
//! `layout.rs` encodes and routes keys. `read.rs`, `write.rs` and `scan.rs` have the calls. Those whose names end in `here` work
//! only on tablets that this core leads, and fail with 55000 elsewhere. If the table is a multi-leader table, they work
//! on any core that has a replica (`multi.rs`). `batch.rs` runs the operations of many callers together.
//!
//! Invariants:
//! - Rows are encoded for one version of the table, and the tablet refuses them if that is locked or replaced.
//! - Every access is checked against the tablet's ownership row, because the catalog that routed it may be outdated.
//! - A table with an index or a further column is only read. Writing it takes SQL (`coordinator/key_value`).

pub mod batch;
pub mod found;
mod layout;
mod multi;
pub mod ordered;
mod read;
mod scan;
mod write;

pub use layout::bucket_tablets;
pub use layout::{KeyBuffer, RecordLayout};
pub use read::copy_value;
pub use read::get_at_once;
pub use read::{get, get_here, get_many};
pub use scan::open_scan;
pub use scan::{first_here, scan_here};
pub(crate) use write::OneOrMany;
pub use write::{
    Change, Scope, check_value, replace_range_here, try_write, writable_layout, write_here, write_unsynced_here,
};

use super::Kv;
use crate::{
    base::{boxed::boxed, ids::TabletId, sqlstate::SqlState},
    catalog::Catalog,
    env::mutex::FairMutex,
    error::{Error, Result},
    tablet::Tablet,
};
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::Arc,
    time::Duration,
};

/// How long a call is repeated after conflicts, moves and schema changes, and how long it waits for a row lock.
const RETRY_TIME_MAX: Duration = Duration::from_secs(30);
const FIRST_PAUSE: Duration = Duration::from_micros(500);
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// What the key-value calls of one core share.
#[derive(Default)]
pub(super) struct RecordCache {
    /// With the catalog that it was resolved in.
    layout: RefCell<Option<(Arc<Catalog>, Rc<RecordLayout>)>>,
    /// Room for the keys and rows of an unsynced batch.
    encoded: Cell<Vec<u8>>,
    /// Held while a range is replaced key by key.
    replacing: FairMutex,
}

/// The table as this core's catalog has it.
#[inline]
pub fn layout(kv: &Kv) -> Result<Rc<RecordLayout>> {
    let own = kv.router().tablets().own();
    match &*kv.record_cache().layout.borrow() {
        Some((of, layout)) if own.with_catalog(|current| std::ptr::eq(current, &**of)) => return Ok(layout.clone()),
        _ => {}
    }
    resolve_layout(kv)
}

#[cold]
fn resolve_layout(kv: &Kv) -> Result<Rc<RecordLayout>> {
    let catalog = kv.router().catalog();
    let layout = Rc::new(RecordLayout::resolve(&catalog)?);
    *kv.record_cache().layout.borrow_mut() = Some((catalog, layout.clone()));
    Ok(layout)
}

/// The same, but the table counts as unusable only if the current catalog says so: another node may just have created it anew.
pub async fn current_layout(kv: &Kv) -> Result<Rc<RecordLayout>> {
    if let Ok(layout) = layout(kv) {
        return Ok(layout);
    }
    boxed(kv.control().try_refresh_catalog()).await;
    layout(kv)
}

/// Counts an operation for the statistics of its key's partition.
pub fn count_op(kv: &Kv, key: &[u8]) {
    let (Ok(layout), mut buffer) = (layout(kv), KeyBuffer::default()) else { return };
    if let Ok((stored, _)) = layout.locate(key, &mut buffer) {
        kv.router().tablets().own().with_catalog(|catalog| kv.ops().record(catalog, layout.table(), stored));
    }
}

/// Paces the attempts of one call.
#[derive(Default)]
pub struct Retry {
    deadline: Option<Duration>,
    pause: Duration,
}

impl Retry {
    /// Waits until the next attempt is due. Gives the error back if the attempt may have had an effect, another one cannot succeed,
    /// or the time is up.
    pub async fn after(&mut self, kv: &Kv, error: Error) -> Result<()> {
        let env = kv.router().env();
        if !error.is_retryable()
            || kv.0.is_stopping.get()
            || env.now() >= *self.deadline.get_or_insert(env.now() + RETRY_TIME_MAX)
        {
            return Err(error);
        }
        self.pause = (2 * self.pause).clamp(FIRST_PAUSE, PAUSE_MAX);
        // Of varying length, so that two calls that have collided do not do so again.
        env.sleep(self.pause / 100 * (50 + (env.random_u64() % 100) as u32)).await;
        boxed(kv.control().try_refresh_catalog()).await;
        Ok(())
    }
}

/// The tablet of a key or partition (`what`), if this core leads it.
#[inline]
fn led_here(kv: &Kv, tablet: TabletId, what: &str) -> Result<Tablet> {
    kv.router().tablets().get(tablet).ok_or_else(|| led_elsewhere(kv, tablet, what))
}

#[cold]
fn led_elsewhere(kv: &Kv, tablet: TabletId, what: &str) -> Error {
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, format!("the {what} is owned by another core"))
        .with_detail(format!("This is shard {}, which does not lead tablet {tablet}.", kv.router().core()))
        .with_hint(
            "Run the call on the core that Node::owner_of names now, or use the calls of Node, which reach every node.",
        )
}
