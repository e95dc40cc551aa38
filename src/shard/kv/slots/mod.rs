//! Replication slots: named positions in the stream of changes, after which all versions are kept.
//!
//! Slots are rows of the system tablet outside the catalog (`rows.rs`). The topology says whether any may exist (`cluster/slots.rs`).
//! While it does, each node keeps everything until it has read their floor from the ledger (`ledger.rs`), as it does for history.
//! The system tablet's leader raises that floor and invalidates slots (`keeper.rs`).
//!
//! Invariants:
//! - Creating a slot and raising the floor both write the ledger, so the floor is never above a valid slot.
//! - A slot is durably invalid before any node releases its versions.

mod holder;
pub(crate) mod keeper;
mod ledger;
mod positions;
mod reader;
mod rows;
mod status;

pub use holder::{Client, Holder, TemporarySlot, TemporarySlots};
pub use positions::{end_of_stream, last_end_of_stream, position, present};
pub use reader::{SlotReader, acquire};
pub use status::{Invalidation, SlotStatus, SlotTotals, list};

use super::{Kv, outcomes::with_retries};
use crate::{
    base::{
        boxed::{Boxed, boxed},
        ids::{DatabaseId, NodeId, Seat, ShardId},
        join::join_all,
        sqlstate::SqlState,
        time::Timestamp,
        write::Write,
    },
    cluster::{
        Change,
        slots::{HoldChange, SlotHold},
    },
    env::signal::Signal,
    error::{Error, Result},
    rpc::calls,
    txn::Snapshot,
};
use ledger::Ledger;
use positions::sealed_snapshot;
use rows::{Slot, SlotTable, conflict, missing};
use std::{
    cell::{Cell, RefCell},
    time::Duration,
};

/// The slots of a cluster, invalid ones included.
pub const SLOTS_MAX: usize = 64;
/// The only output plugin.
pub const PLUGIN: &str = "pgoutput";
const NAME_BYTES_MAX: usize = 63;
/// How long a slot that is in use is waited for, and how often it is tried. A reader that has just disconnected still stores its position.
const RELEASE_WAIT: Duration = Duration::from_secs(1);
const RELEASE_POLL: Duration = Duration::from_millis(50);

/// A core's part of the slots.
#[derive(Default)]
pub(super) struct CoreSlots {
    owners: holder::Owners,
    has_keeper: Cell<bool>,
    keeper_needed: Signal,
}

/// The request for a slot.
pub struct NewSlot {
    pub name: String,
    /// `None` for all databases.
    pub database: Option<DatabaseId>,
    pub is_temporary: bool,
    pub client: Client,
}

/// A slot that has just been created.
pub struct Created {
    /// After all commits that were acknowledged before the creation, and before all that begin after it.
    pub position: Timestamp,
    /// At that position.
    pub snapshot: Snapshot,
    pub temporary: Option<TemporarySlot>,
}

/// Fails with 0A000 for any plugin but [`PLUGIN`].
pub fn check_plugin(name: &str) -> Result<()> {
    match name {
        PLUGIN => Ok(()),
        _ => Err(Error::unsupported(format!("the output plugin \"{name}\"")).with_hint("Use pgoutput.")),
    }
}

fn check_name(name: &str) -> Result<()> {
    let (state, fault) = match name.len() {
        0 => (SqlState::INVALID_NAME, "is too short"),
        length if length > NAME_BYTES_MAX => (SqlState::NAME_TOO_LONG, "is too long"),
        _ if name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_')) => return Ok(()),
        _ => (SqlState::INVALID_NAME, "contains invalid character"),
    };
    Err(Error::new(state, format!("replication slot name \"{name}\" {fault}"))
        .with_hint(format!("A name has 1 to {NAME_BYTES_MAX} lower case letters, digits and underscores.")))
}

/// Creates a slot at the present position.
pub fn create(kv: &Kv, new: NewSlot) -> Boxed<'_, Result<Created>> {
    boxed(async move {
        check_name(&new.name)?;
        let tried = RefCell::default();
        with_retries(kv, async || try_create(kv, &new, &tried).await).await
    })
}

/// `tried` has the positions of earlier attempts, which may have committed although they failed.
async fn try_create(kv: &Kv, new: &NewSlot, tried: &RefCell<Vec<Timestamp>>) -> Result<Created> {
    // A new cluster stores its first catalog only now, and the stream needs that of its position.
    boxed(kv.control().refresh_catalog()).await?;
    let hold = change_hold(kv, HoldChange::Begin).await?;
    let (generation, snapshot) = (hold.generation().ok_or_else(conflict)?, sealed_snapshot(kv).await?);
    let (position, now) = (snapshot.timestamp(), kv.router().env().wall_micros());
    let mut table = SlotTable::open(kv).await?;
    if table.ledger.generation < generation {
        table.ledger = Ledger::new(generation, position, now);
    } else if table.ledger.is_closed {
        // The keeper has not got to this step yet.
        change_hold(kv, HoldChange::End(table.ledger.generation)).await?;
        return Err(conflict());
    } else if table.ledger.generation > generation || table.ledger.floor > position {
        return Err(conflict());
    }
    let mut others = table.all().await?;
    others.retain(|slot| slot.name != new.name || !tried.borrow().contains(&slot.created));
    let mut writes = make_room(kv, others, &new.name).await?;
    let temporary = new.is_temporary.then(|| kv.0.slots.owners.guard(kv, new.client.pid));
    let slot = Slot {
        name: new.name.clone(),
        created: position,
        database: new.database,
        catalog_version: kv.router().catalog().version(),
        restarts: hold.restarts(),
        confirmed: table.ledger.present(position, now),
        sent: position,
        served_millis: None,
        totals: SlotTotals::default(),
        owner: temporary.as_ref().map(|guard| Holder::new(kv, &guard.0, new.client.clone())),
        reader: None,
        used_micros: now,
        invalidation: None,
    };
    if slot.lacks_database(kv) {
        return Err(Error::new(SqlState::INVALID_CATALOG_NAME, "the session's database was dropped")
            .with_hint("Connect to another one."));
    }
    writes.extend([slot.put()?, table.ledger.put()?]);
    tried.borrow_mut().push(position);
    table.commit(writes).await?;
    Ok(Created { position, snapshot, temporary })
}

/// Fails if a name is taken or no slot is left. Returns the deletes of rows that only seemed to be in the way.
async fn make_room(kv: &Kv, slots: Vec<Slot>, name: &str) -> Result<Vec<Write>> {
    if let Some(same) = slots.iter().find(|slot| slot.name == name) {
        return match same.clone().without_ended(kv).await {
            None => Ok(Vec::new()),
            Some(_) => {
                Err(Error::new(SqlState::DUPLICATE_OBJECT, format!("replication slot \"{name}\" already exists"))
                    .with_hint("Choose another name, or drop it with pg_drop_replication_slot()."))
            }
        };
    }
    if slots.len() < SLOTS_MAX {
        return Ok(Vec::new());
    }
    for slot in slots {
        let delete = slot.delete();
        if slot.without_ended(kv).await.is_none() {
            return Ok(vec![delete]);
        }
    }
    Err(Error::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, "all replication slots are in use")
        .with_hint(format!("A cluster has at most {SLOTS_MAX}. Drop one with pg_drop_replication_slot().")))
}

/// Drops a slot for the session with a process id. Fails with 55006 while it is in use.
pub fn drop<'a>(kv: &'a Kv, name: &'a str, pid: i32) -> Boxed<'a, Result<()>> {
    boxed(async move {
        let tried = Cell::new(None);
        let attempt = async || {
            let mut table = SlotTable::open(kv).await?;
            let slot = table.get(name).await?;
            if tried.get().is_some() && tried.get() != slot.as_ref().map(|slot| slot.created) {
                return Ok(());
            }
            let slot = require_free(kv, slot.ok_or_else(|| missing(name))?, pid).await?;
            tried.set(Some(slot.created));
            table.commit(vec![slot.delete()]).await
        };
        once_released(kv, attempt).await
    })
}

/// Fails if a slot has a reader, or belongs to another session.
async fn require_free(kv: &Kv, slot: Slot, pid: i32) -> Result<Slot> {
    let name = slot.name.clone();
    let slot = slot.without_ended(kv).await.ok_or_else(|| missing(&name))?;
    match slot.reader.as_ref().or(slot.owner.as_ref().filter(|owner| !kv.0.slots.owners.is(pid, owner))) {
        Some(holder) => Err(holder.refusal(kv, &name)),
        None => Ok(slot),
    }
}

/// Repeats an attempt after conflicts, and briefly while it fails with 55006.
async fn once_released<T>(kv: &Kv, attempt: impl AsyncFn() -> Result<T>) -> Result<T> {
    let env = kv.router().env();
    let until = env.now() + RELEASE_WAIT;
    loop {
        match with_retries(kv, &attempt).await {
            Err(error) if error.state() == SqlState::OBJECT_IN_USE && env.now() < until => {
                env.sleep(RELEASE_POLL).await
            }
            outcome => return outcome,
        }
    }
}

/// Fails with 55006 if a slot of a database is active. The others go when the database is dropped.
pub fn check_inactive(kv: &Kv, database: DatabaseId) -> Boxed<'_, Result<()>> {
    let attempt = async move || {
        let active = list(kv).await?.into_iter().find(|slot| slot.database == Some(database) && slot.holder.is_some());
        let catalog = kv.router().catalog();
        let Some((slot, database)) = active.zip(catalog.database_by_id(database)) else { return Ok(()) };
        let message = format!("database \"{}\" is used by an active logical replication slot", database.name);
        Err(Error::new(SqlState::OBJECT_IN_USE, message)
            .with_hint(format!("End the session that uses slot \"{}\".", slot.name)))
    };
    boxed(once_released(kv, attempt))
}

/// Invalidates all slots, before changes that they may need are lost.
pub async fn invalidate_all(kv: &Kv) -> Result<()> {
    if kv.router().topology().settings.slots.generation().is_some() {
        change_hold(kv, HoldChange::Restart).await?;
    }
    Ok(())
}

/// On return this node follows the change, and so do the others that answer promptly. The rest learn of it long before they stop
/// counting this node's horizon.
fn change_hold(kv: &Kv, change: HoldChange) -> Boxed<'_, Result<SlotHold>> {
    boxed(async move {
        let (router, known) = (kv.router(), kv.router().topology().settings.slots);
        let topology = kv.control().change_topology(Change::Slots(change)).await?;
        if topology.settings.slots != known {
            let install = || calls::InstallTopology { topology: topology.clone() };
            router.call_core(ShardId(0), install()).await?;
            let others = topology.members.keys().filter(|node| **node != router.node() && !kv.control().misses(**node));
            let send = |node: &NodeId| {
                let call = router.call_seat(Seat { node: *node, core: ShardId(0) }, install());
                Box::pin(router.env().timeout(holder::ANSWER_WAIT, call))
            };
            join_all(others.map(send).collect()).await;
        }
        Ok(topology.settings.slots)
    })
}
