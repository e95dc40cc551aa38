//! The node's side of `distdb backup --follow`: it holds the slot for as long as the command asks for pages.
//!
//! No page is sent twice. After any failure the command begins again at the position that it has stored.

use super::{
    chain::SLOT_PREFIX,
    file::{Change, is_id},
    is_streamed,
};
use crate::{
    base::{
        boxed::{Boxed, boxed},
        ids::IndexId,
        key,
        sqlstate::SqlState,
        time::Timestamp,
    },
    catalog::{self, sequence_blocks::Counter},
    coordinator::{
        changes::{ChangeStream, Event, Scope},
        parts_of,
    },
    env::TaskClass,
    error::{Error, Result},
    kv::{
        history::clock::{self, ClockSample},
        slots::{self, Client, NewSlot, SlotReader},
    },
    node::{
        backup::logical::serve::{PackedRows, to_json},
        folder::FORMAT,
    },
    rpc::calls,
    server::http::FollowStep,
    shard::Shard,
    txn::ReadView,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    time::Duration,
};

/// After so much silence of its command a slot is released, and after less it goes to another command that asks this node.
const IDLE_MAX: Duration = Duration::from_secs(30);
const TAKEOVER_AFTER: Duration = Duration::from_secs(4);
/// A page ends at any of these.
const PAGE_BYTES: usize = 1 << 20;
const PAGE_SAMPLES: usize = 4096;
const PAGE_TIME: Duration = Duration::from_secs(2);

/// What a full backup needs so that changes can be applied to it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Anchor {
    /// The slots of backups that were valid before its snapshot. Their random names also identify the cluster.
    pub(super) slots: Vec<String>,
    /// The counters of sequences at the snapshot, as changes. The backup's catalog has only the values that were given out, but a
    /// node goes on through its reserved block without a write.
    pub(super) counters: PackedRows,
}

/// The valid slots of continuous backups.
pub async fn backup_slots(shard: &Shard) -> Result<Vec<String>> {
    let slots = slots::list(shard.kv()).await?.into_iter();
    Ok(slots.filter(|slot| slot.database.is_none() && slot.invalidation.is_none()).map(|slot| slot.name).collect())
}

impl Anchor {
    /// The slots that `backup --follow` has named at random. Other readers choose their names, which identify nothing.
    pub fn slots(anchor: Option<&Anchor>) -> Vec<String> {
        let is_random = |slot: &&String| slot.strip_prefix(SLOT_PREFIX).is_some_and(is_id);
        anchor.iter().flat_map(|anchor| &anchor.slots).filter(is_random).cloned().collect()
    }

    /// Reads it at a snapshot that the caller keeps open. `None` without slots.
    pub async fn read(shard: &Shard, slots: Vec<String>, timestamp: Timestamp) -> Result<Option<Anchor>> {
        if slots.is_empty() {
            return Ok(None);
        }
        let (system, view) = (catalog::system_tablet(&shard.catalog()), ReadView::at(timestamp));
        let (mut counters, mut start) = (Vec::new(), Counter::prefix().to_vec());
        loop {
            let end = key::prefix_end(&Counter::prefix());
            let page = shard
                .router()
                .call(system, calls::ScanRange { view, start, end, limit: u32::MAX, owned: None })
                .await?;
            let Some((last, _)) = page.last() else { break };
            start = key::successor(last);
            page.iter().for_each(|(key, value)| Change { timestamp, key, value: Some(value) }.put(&mut counters));
        }
        Ok(Some(Anchor { slots, counters: PackedRows::of(&counters) }))
    }
}

/// The answer to `/backup/follow`.
#[derive(Serialize, Deserialize)]
pub(super) struct Acquired {
    pub format: u32,
    pub confirmed: Timestamp,
}

/// The answer to `/backup/changes`.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Page {
    pub changes: PackedRows,
    pub samples: Vec<ClockSample>,
    /// All commits up to `position` were sent, and a part of the one at `newest` if that is later.
    pub position: Timestamp,
    pub newest: Timestamp,
    pub is_caught_up: bool,
    /// In the first page: the last sample before it. A cluster that was set back to a copy of its files has another than the backup.
    pub last_sample: Option<ClockSample>,
    /// The tables that are not in the stream, if the catalog has changed.
    pub other_tables: Option<Vec<String>>,
    /// Why the stream waits.
    pub obstacle: Option<String>,
}

struct Feed {
    /// The random name of the command.
    reader: String,
    slot: SlotReader,
    cursor: Option<Cursor>,
    used_at: Rc<Cell<Duration>>,
    catalog_version: u64,
}

struct Cursor {
    stream: ChangeStream,
    position: Timestamp,
    /// The transaction that is being read, and its sample.
    timestamp: Timestamp,
    sample: Option<ClockSample>,
}

/// The slots that this node reads for commands, by name. One is absent while its page is read.
#[derive(Clone, Default)]
pub struct Feeds(Rc<RefCell<BTreeMap<String, Feed>>>);

impl Feeds {
    /// Serves a request. 72000 says that the slot will never give the changes.
    pub fn run<'a>(
        &'a self,
        shard: &'a Shard,
        slot: String,
        reader: String,
        step: FollowStep,
    ) -> Boxed<'a, Result<Value>> {
        boxed(async move {
            match step {
                FollowStep::Begin { creates } => to_json(&self.begin(shard, slot, reader, creates).await?),
                FollowStep::Read { stored, samples } => {
                    let mut feed = self.take_if(&slot, |feed| feed.reader == reader).ok_or_else(|| {
                        Error::new(SqlState::CONNECTION_FAILURE, "the node no longer reads the slot for this command")
                            .with_hint("The node has restarted, or the command has stalled.")
                    })?;
                    let page = feed.read(shard, stored, samples).await;
                    feed.slot.check().map_err(lost_if_invalid)?;
                    let answer = to_json(&page?)?;
                    feed.used_at.set(shard.env().now());
                    self.0.borrow_mut().insert(slot, feed);
                    Ok(answer)
                }
                FollowStep::End { drops } => {
                    if let Some(feed) = self.take_if(&slot, |feed| feed.reader == reader) {
                        // It fails for a slot that is already lost.
                        let _ = feed.slot.release().await;
                    }
                    if drops {
                        slots::drop(shard.kv(), &slot, 0).await?;
                    }
                    Ok(serde_json::json!({}))
                }
            }
        })
    }

    fn take_if(&self, slot: &str, is_wanted: impl FnOnce(&Feed) -> bool) -> Option<Feed> {
        let mut feeds = self.0.borrow_mut();
        if feeds.get(slot).is_some_and(is_wanted) { feeds.remove(slot) } else { None }
    }

    async fn begin(&self, shard: &Shard, name: String, reader: String, creates: bool) -> Result<Acquired> {
        let (kv, env) = (shard.kv(), shard.env().clone());
        let client = Client { application: "distdb backup".into(), ..Client::default() };
        if creates {
            let new = NewSlot { name: name.clone(), database: None, is_temporary: false, client: client.clone() };
            match slots::create(kv, new).await {
                Err(error) if error.state() != SqlState::DUPLICATE_OBJECT => return Err(error),
                _ => {}
            }
        }
        let is_free = |feed: &Feed| feed.reader == reader || env.now() >= feed.used_at.get() + TAKEOVER_AFTER;
        // Another command acquires the slot anew, because a lease learns of an invalidation up to a second late.
        let slot = match self.take_if(&name, is_free).filter(|it| it.reader == reader && it.slot.check().is_ok()) {
            Some(feed) => feed.slot,
            None => slots::acquire(kv, &name, None, client).await.map_err(lost_if_invalid)?,
        };
        let (confirmed, used_at) = (slot.confirmed(), Rc::new(Cell::new(env.now())));
        let (feeds, alive) = (self.clone(), Rc::downgrade(&used_at));
        self.0.borrow_mut().insert(name.clone(), Feed { reader, slot, cursor: None, used_at, catalog_version: 0 });
        shard.tasks().spawn(TaskClass::Background, async move {
            while alive.strong_count() > 0 {
                env.sleep(Duration::from_secs(1)).await;
                feeds.take_if(&name, |feed| env.now() >= feed.used_at.get() + IDLE_MAX);
            }
        });
        Ok(Acquired { format: FORMAT, confirmed })
    }
}

fn lost_if_invalid(error: Error) -> Error {
    if error.state() != SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE {
        return error;
    }
    let lost = Error::new(SqlState::SNAPSHOT_TOO_OLD, error.message().to_owned()).with_hint("Make a new full backup.");
    error.detail().into_iter().fold(lost, |lost, detail| lost.with_detail(detail.to_owned()))
}

impl Feed {
    async fn read(&mut self, shard: &Shard, stored: Timestamp, samples: bool) -> Result<Page> {
        let (mut page, mut changes) = (Page::default(), Vec::new());
        let cursor = match &mut self.cursor {
            Some(cursor) => {
                self.slot.confirm(stored.min(cursor.position));
                cursor
            }
            None if stored < self.slot.confirmed() => {
                let error = Error::new(SqlState::SNAPSHOT_TOO_OLD, "the slot has moved beyond the last change file");
                return Err(error.with_hint("Make a new full backup."));
            }
            unopened => {
                page.last_sample = sample_at(shard, stored).await?;
                let stream = ChangeStream::open(shard, Scope::Everything, stored).await?;
                unopened.insert(Cursor { stream, position: stored, timestamp: stored, sample: None })
            }
        };
        if samples {
            // The command asks again if it gets none.
            let _ = shard.env().timeout(PAGE_TIME, clock::record(shard.kv())).await;
        }
        if shard.env().timeout(PAGE_TIME, cursor.fill(&mut page, &mut changes)).await.transpose()?.is_none() {
            page.obstacle = cursor.stream.obstacle().map(|error| error.message().to_owned());
        }
        self.slot.sent(cursor.position);
        if page.is_caught_up {
            self.slot.served();
        }
        let catalog = shard.catalog();
        if std::mem::replace(&mut self.catalog_version, catalog.version()) != catalog.version() {
            let tables = parts_of(&catalog).into_iter().filter(|part| part.index == IndexId::PRIMARY);
            let others = tables.filter(|part| catalog.table(part.table).is_some_and(|it| !is_streamed(&catalog, it)));
            page.other_tables = Some(others.map(|part| part.name).collect());
        }
        Ok(Page { changes: PackedRows::of(&changes), position: cursor.position, newest: cursor.timestamp, ..page })
    }
}

async fn sample_at(shard: &Shard, position: Timestamp) -> Result<Option<ClockSample>> {
    let keys = [(catalog::system_tablet(&shard.catalog()), clock::key())];
    let view = ReadView::at(position.min(slots::present(shard.kv()).await?));
    let row = shard.kv().get_many(view, &keys, |_| Ok(())).await?.pop().flatten();
    row.map(|row| ClockSample::decode(&row)).transpose()
}

impl Cursor {
    /// It may be dropped at any await.
    async fn fill(&mut self, page: &mut Page, changes: &mut Vec<u8>) -> Result<()> {
        let clock_key = clock::key();
        while changes.len() < PAGE_BYTES && page.samples.len() < PAGE_SAMPLES && !page.is_caught_up {
            match self.stream.next().await? {
                Event::Begin { timestamp, .. } => self.timestamp = timestamp,
                Event::Stored { key, value } if key == clock_key => {
                    self.sample = value.map(|row| ClockSample::decode(&row)).transpose()?;
                }
                Event::Stored { key, value } => {
                    Change { timestamp: self.timestamp, key: &key, value: value.as_deref() }.put(changes);
                }
                Event::Commit(position) => {
                    self.position = position;
                    page.samples.extend(self.sample.take());
                }
                Event::Closed(position) => (self.position, page.is_caught_up) = (position, true),
                Event::Truncate { .. } | Event::Message { .. } | Event::Row { .. } => {
                    return Err(Error::internal("a backup has got a decoded change"));
                }
            }
        }
        Ok(())
    }
}
