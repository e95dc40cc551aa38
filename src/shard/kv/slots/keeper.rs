//! The background work for slots, which runs only while some exist.
//!
//! The system tablet's leader keeps the ledger, enforces the limits, and frees the slots of dead sessions. The first core of each
//! node follows the floor, and invalidates lagging slots when its disk is nearly full.

use super::{
    Holder, Invalidation, change_hold,
    holder::ANSWER_WAIT,
    ledger::{Ledger, MARK_INTERVAL, Mark},
    reader::LEASE,
    rows::{Slot, SlotTable},
};
use crate::{
    base::{
        boxed::boxed,
        ids::{NodeId, Seat, ShardId, TransactionId},
        join::join_all,
        time::Timestamp,
    },
    cluster::slots::HoldChange,
    env::{TaskClass, Tasks},
    error::Result,
    kv::{Kv, history::clock, outcomes::with_retries},
    rpc::calls,
};
use std::{cell::Cell, collections::BTreeMap, time::Duration};

const ROUND: Duration = Duration::from_secs(1);
/// After so many rounds without a slot, the nodes stop keeping versions. A slot that is being created needs that time.
const EMPTY_ROUNDS_MAX: u32 = 4;
/// A holder whose node is silent for so long has ended.
const SILENCE_MAX: Duration = LEASE.saturating_add(Duration::from_secs(2));
/// A slot with less lag keeps up, so it is not what fills a disk. Clients usually confirm every 10 seconds.
const FULL_DISK_LAG: Duration = Duration::from_secs(30);
/// So little room counts as nearly full even without a reserve.
const ROOM_BYTES_MIN: u64 = 64 << 20;

/// Starts or wakes the core's task if it has work.
pub fn start_if_needed(kv: &Kv, tasks: &Tasks) {
    if generation_to_keep(kv).is_none() {
        return;
    }
    match kv.0.slots.has_keeper.replace(true) {
        true => kv.0.slots.keeper_needed.set(),
        false => tasks.spawn(TaskClass::Query, boxed(run(kv.clone()))),
    }
}

fn generation_to_keep(kv: &Kv) -> Option<u64> {
    let router = kv.router();
    let has_work = |_: &u64| router.catalog_version() > 0 && (router.core() == ShardId(0) || leads(kv));
    router.topology().settings.slots.generation().filter(has_work)
}

fn leads(kv: &Kv) -> bool {
    kv.router().tablets().peek(kv.router().topology().system_tablet()).is_some()
}

async fn run(kv: Kv) {
    loop {
        let has_backup = Cell::new(false);
        futures_lite::future::or(make_rounds(&kv, &has_backup), sample_clocks(&kv, &has_backup)).await;
        kv.0.slots.keeper_needed.wait().await;
    }
}

async fn make_rounds(kv: &Kv, has_backup: &Cell<bool>) {
    let mut keeper = Keeper::default();
    while let Some(generation) = generation_to_keep(kv) {
        if !leads(kv) {
            keeper = Keeper::default();
        } else if let Err(error) = boxed(keeper.round(kv, generation)).await {
            tracing::debug!(%error, "the floor of the slots was not updated");
        }
        has_backup.set(keeper.has_backup);
        if kv.router().core() == ShardId(0)
            && let Err(error) = boxed(follow(kv)).await
        {
            tracing::debug!(%error, "the floor of the slots was not read");
        }
        kv.router().env().sleep(ROUND).await;
    }
}

/// A backup needs clock samples also for the times at which it does not read its slot.
async fn sample_clocks(kv: &Kv, has_backup: &Cell<bool>) {
    let env = kv.router().env();
    loop {
        let due = env.now() + clock::INTERVAL;
        if has_backup.get()
            && let Err(error) = clock::record(kv).await
        {
            tracing::debug!(%error, "a clock sample is missing");
        }
        env.sleep(due.saturating_sub(env.now())).await;
    }
}

/// Raises the node's floor, and gives up the slots that its disk has no room for. System rows may use the reserve, so this still
/// commits when clients' writes are refused.
async fn follow(kv: &Kv) -> Result<()> {
    let (mut table, headroom) = (SlotTable::open(kv).await?, kv.router().tablets().reserve().headroom());
    let Some(room) = headroom.filter(|it| it.available_bytes() < it.reserve_bytes.max(ROOM_BYTES_MIN)) else {
        return Ok(());
    };
    let present = table.present;
    for slot in table.all().await? {
        let is_in_the_way =
            slot.lag(present) >= FULL_DISK_LAG && slot.retained_bytes(present) >= room.available_bytes();
        if is_in_the_way && slot.invalidation.is_none() {
            invalidate(kv, &slot, Invalidation::DiskFull).await?;
        }
    }
    Ok(())
}

async fn invalidate(kv: &Kv, slot: &Slot, cause: Invalidation) -> Result<()> {
    let attempt = async || {
        let mut table = SlotTable::open(kv).await?;
        let stored = table.get(&slot.name).await?.filter(|it| it.created == slot.created && it.invalidation.is_none());
        let Some(stored) = stored else { return Ok(()) };
        table.commit(vec![Slot { invalidation: Some(cause), reader: None, ..stored }.put()?]).await?;
        tracing::warn!(slot = slot.name, "a replication slot is invalidated: {}", cause.cause());
        Ok(())
    };
    boxed(with_retries(kv, attempt)).await
}

/// What the system tablet's leader remembers between two rounds.
#[derive(Default)]
struct Keeper {
    /// The last mark that this core has stored, and when it was taken.
    last: Option<(Timestamp, Duration)>,
    growth: Growth,
    /// Since when each holder has not answered.
    silent: BTreeMap<TransactionId, Duration>,
    empty_rounds: u32,
    /// Whether there is a valid slot of all databases.
    has_backup: bool,
}

impl Keeper {
    async fn round(&mut self, kv: &Kv, generation: u64) -> Result<()> {
        self.growth.measure(kv).await;
        // Read before the slots, whose confirmations let it advance.
        let horizon = kv.router().tablets().clock().shared().horizon();
        let mut table = SlotTable::open(kv).await?;
        let (slots, present) = (table.all().await?, table.present);
        self.has_backup = slots.iter().any(|slot| slot.database.is_none() && slot.invalidation.is_none());
        self.update_ledger(kv, table, &slots, generation).await?;
        let settings = kv.router().topology().settings;
        for slot in slots.iter().filter(|slot| slot.invalidation.is_none()) {
            // A reader that has all changes can take as long as its lease to store that again.
            let is_served = slot.reader.is_some() && slot.served_millis.is_some();
            let retention = settings.slot_retention().max(if is_served { SILENCE_MAX } else { Duration::ZERO });
            let cause = (slot.invalidation(kv))
                .or((slot.confirmed.at < horizon).then_some(Invalidation::HistoryLost))
                .or((slot.neglect(present) > retention).then_some(Invalidation::TooOld))
                .or((slot.retained_bytes(present) > settings.slot_bytes()).then_some(Invalidation::TooLarge));
            if let Some(cause) = cause {
                invalidate(kv, slot, cause).await?;
            }
        }
        self.free_abandoned(kv, &slots).await
    }

    /// Raises the floor and adds a mark, or ends the generation.
    async fn update_ledger(&mut self, kv: &Kv, table: SlotTable<'_>, slots: &[Slot], generation: u64) -> Result<()> {
        let (env, mut ledger, mut mark) = (kv.router().env(), table.ledger.clone(), table.present);
        let is_needed = slots.iter().any(|slot| slot.invalidation.is_none() || slot.owner.is_some());
        self.empty_rounds = if is_needed { 0 } else { self.empty_rounds + 1 };
        if ledger.generation <= generation && self.empty_rounds > EMPTY_ROUNDS_MAX {
            ledger = Ledger::new(generation, mark.at, env.wall_micros());
            (ledger.is_closed, self.empty_rounds) = (true, 0);
            table.commit(vec![ledger.put()?]).await?;
            return change_hold(kv, HoldChange::End(generation)).await.map(drop);
        }
        let (now, newest) = (env.now(), ledger.newest());
        let valid = slots.iter().filter(|slot| slot.invalidation.is_none());
        let floor = valid.map(|slot| slot.confirmed.at).fold(newest.at, Timestamp::min).max(ledger.floor);
        let elapsed = self.last.filter(|(at, _)| *at == newest.at).map(|(_, taken)| now.saturating_sub(taken));
        // A stalled slot keeps every version of the ledger too.
        let is_due =
            floor > ledger.floor || self.growth.is_notable() || elapsed.is_none_or(|it| it + ROUND >= MARK_INTERVAL);
        if ledger.generation != generation || !is_due {
            return Ok(());
        }
        let millis = elapsed.map_or(mark.millis, |elapsed| newest.millis + elapsed.as_millis() as u64);
        mark = Mark { millis, bytes: newest.bytes + self.growth.unstored_bytes, ..mark };
        ledger.floor = floor;
        ledger.append(mark, env.wall_micros());
        table.commit(vec![ledger.put()?]).await?;
        (self.last, self.growth.unstored_bytes) = (Some((mark.at, now)), 0);
        Ok(())
    }

    /// Removes the readers that have ended, and the slots whose session or database has.
    async fn free_abandoned(&mut self, kv: &Kv, slots: &[Slot]) -> Result<()> {
        let holders = || slots.iter().flat_map(|slot| slot.owner.iter().chain(&slot.reader));
        let answers = join_all(holders().map(|holder| Box::pin(holder.is_alive(kv))).collect()).await;
        let (now, before, mut ended) = (kv.router().env().now(), std::mem::take(&mut self.silent), Vec::new());
        for (holder, answer) in holders().zip(answers).filter(|(_, answer)| *answer != Some(true)) {
            let since = before.get(&holder.id).copied().unwrap_or(now);
            self.silent.insert(holder.id, since);
            if answer.is_some() || now >= since + SILENCE_MAX {
                ended.push(holder.id);
            }
        }
        let has_ended = |holder: &Option<Holder>| holder.as_ref().is_some_and(|holder| ended.contains(&holder.id));
        let is_gone = |slot: &Slot| has_ended(&slot.owner) || slot.lacks_database(kv);
        for slot in slots.iter().filter(|slot| is_gone(slot) || has_ended(&slot.reader)) {
            let mut table = SlotTable::open(kv).await?;
            // A reader that has written its row meanwhile is alive.
            if table.get(&slot.name).await?.as_ref() == Some(slot) {
                let write = if is_gone(slot) { slot.delete() } else { Slot { reader: None, ..slot.clone() }.put()? };
                table.commit(vec![write]).await?;
            }
        }
        Ok(())
    }
}

/// Measures how the nodes' memtables and SSTables grow. Unlike the log, these include bulk loads.
#[derive(Default)]
struct Growth {
    sizes: BTreeMap<Seat, u64>,
    /// What the ledger lacks.
    unstored_bytes: u64,
}

impl Growth {
    fn is_notable(&self) -> bool {
        self.unstored_bytes >= 1 << 20
    }

    async fn measure(&mut self, kv: &Kv) {
        let (router, topology) = (kv.router(), kv.router().topology());
        let members = topology.members.iter().filter(|(node, _)| !kv.control().misses(**node));
        let seats =
            members.flat_map(|(&node, member)| (0..member.cores).map(move |core| Seat { node, core: ShardId(core) }));
        let size_of = |seat: Seat| async move {
            let metrics = router.env().timeout(ANSWER_WAIT, router.call_seat(seat, calls::GetMetrics)).await?.ok()?.0;
            Some((seat, metrics.value("sstable_bytes")? + metrics.value("memtable_bytes")?))
        };
        let mut grown = BTreeMap::<NodeId, u64>::new();
        for (seat, size) in join_all(seats.map(|seat| Box::pin(size_of(seat))).collect()).await.into_iter().flatten() {
            *grown.entry(seat.node).or_default() += size.saturating_sub(self.sizes.insert(seat, size).unwrap_or(size));
        }
        self.sizes.retain(|seat, _| topology.members.contains_key(&seat.node));
        self.unstored_bytes += grown.into_values().max().unwrap_or(0);
    }
}
