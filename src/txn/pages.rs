//! The rows and index entries of one partition, page by page: all of them, or what was written after some time.
//!
//! In the tree a partition is many ranges, one for each index of each table. They are found by their keys and not by a catalog,
//! so that nothing is left behind of a table that this core has not heard of.

use super::{
    Failure, ReadView, Transactions,
    failure::{moved, too_long_ago},
};
use crate::{
    base::{
        ids::{IndexId, PartitionId, StorageId},
        key,
        limits::{PARTITION_PAGE_BYTES, PARTITION_PAGE_KEYS_MAX},
        time::Timestamp,
        write::{Write, WriteKind},
    },
    catalog::FIRST_USER_STORAGE,
};
use serde::{Deserialize, Serialize};

/// By how much the clocks of nodes may differ, and more.
/// A new leader of the system tablet lets time jump.
const MARGIN_MILLIS: u64 = 5 * crate::base::limits::OWN_EPOCHS_MAX;
/// Keys between two looks at the clock.
const KEYS_BETWEEN_YIELDS: usize = 32;

/// A part of a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wanted {
    pub partition: PartitionId,
    /// What was written at this time or before is not wanted. [`Timestamp::MIN`]: everything that lives is.
    pub since: Timestamp,
    /// From this key on; at first an empty one.
    pub from: Vec<u8>,
    /// Keys before this one; `None`: to the end.
    pub until: Option<Vec<u8>>,
}

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    pub writes: Vec<Write>,
    /// Where the next one begins, if there is one.
    pub next: Option<Vec<u8>>,
    /// All that was committed up to then, and is wanted of this part, is here.
    pub at: Timestamp,
}

impl Transactions {
    /// The next page of what is wanted.
    pub async fn page(&self, wanted: &Wanted) -> Result<Page, Failure> {
        let at = self.settled_until().await?;
        if wanted.since != Timestamp::MIN && wanted.since < self.remembered_since() {
            return Err(too_long_ago());
        }
        let mut page = Page { writes: Vec::new(), next: None, at };
        let mut from = wanted.from.clone().max(begin(FIRST_USER_STORAGE, IndexId::PRIMARY, wanted.partition));
        while let Some(next) = self.read_from(wanted, from, &mut page).await? {
            from = next;
        }
        self.check_leads()?;
        Ok(page)
    }

    /// Deletions since then are in the tree.
    fn remembered_since(&self) -> Timestamp {
        let horizon = self.0.retained.sequencer.horizon();
        // Parts of the tree may come from a replica whose clock was ahead.
        let is_shared = self.0.retained.sequencer.follows() && horizon != Timestamp::MIN;
        if is_shared { Timestamp::from_millis(horizon.millis() + MARGIN_MILLIS) } else { horizon }
    }

    /// Reads on until the page is full, the part ends, or keys of another partition come; gives where to go on after these.
    async fn read_from(&self, wanted: &Wanted, from: Vec<u8>, page: &mut Page) -> Result<Option<Vec<u8>>, Failure> {
        let mut latest = self.0.lsm.latest(from, wanted.since);
        let (mut bytes, mut passed) = (page.writes.iter().map(weight).sum::<usize>(), 0);
        let mut living = None;
        while latest.next().await? {
            let key = latest.key();
            if wanted.until.as_deref().is_some_and(|until| key >= until) {
                return Ok(None);
            }
            let Some((storage, index, partition, _)) = key::split(key) else { return Ok(None) };
            if partition != wanted.partition {
                return Ok(begin_behind(storage, index, partition, wanted.partition));
            }
            if living != Some(storage) {
                if self.with_catalog(|catalog| catalog.is_gone(storage)) {
                    return Ok(begin_behind(storage, IndexId(u16::MAX), partition, wanted.partition));
                }
                living = Some(storage);
            }
            if bytes >= PARTITION_PAGE_BYTES || passed >= PARTITION_PAGE_KEYS_MAX {
                page.next = Some(key.to_vec());
                return Ok(None);
            }
            passed += 1;
            let is_wanted = latest.timestamp() > wanted.since;
            let kind = latest.value().map_or(WriteKind::Delete, |value| WriteKind::Put(value.to_vec()));
            if is_wanted && (wanted.since != Timestamp::MIN || kind != WriteKind::Delete) {
                page.writes.push(Write { key: key.to_vec(), kind });
                bytes += page.writes.last().map_or(0, weight);
            }
            if passed % KEYS_BETWEEN_YIELDS == 0 {
                self.0.env.yield_if_needed().await;
            }
        }
        Ok(None)
    }

    /// A time up to which all that was committed is in the tree, and all that had promised to commit when this was asked.
    async fn settled_until(&self) -> Result<Timestamp, Failure> {
        let mut at = Timestamp::MIN;
        // What was promised before the first round may be committed at a later time; that is before the second.
        for _ in 0..2 {
            at = self.0.sequencer.last();
            let view = ReadView::at(at);
            self.admit_snapshot(at)?;
            while let Some(gate) = self.any_commit_before(&view) {
                gate.wait().await;
            }
            self.check_leads()?;
        }
        Ok(at)
    }

    /// Removes some rows of a partition that is not held, from a key on (at first an empty one); gives where to go on.
    pub async fn sweep_from(&self, partition: PartitionId, from: Vec<u8>) -> Result<Option<Vec<u8>>, Failure> {
        let Some(holdings) = self.holdings(&ReadView::at(Timestamp::MAX)).await? else { return Err(moved()) };
        if holdings.holds(partition) {
            return Err(moved());
        }
        let page = self.page(&Wanted { partition, since: Timestamp::MIN, from, until: None }).await?;
        if !page.writes.is_empty() {
            self.sweep(partition, page.writes.into_iter().map(|write| write.key).collect()).await?;
        }
        Ok(page.next)
    }
}

fn weight(write: &Write) -> usize {
    write.key.len() + write.value().map_or(0, <[u8]>::len)
}

fn begin(storage: StorageId, index: IndexId, partition: PartitionId) -> Vec<u8> {
    key::prefix(storage, index, partition).to_vec()
}

/// The next place where keys of `wanted` may be, behind one of another partition; `None`: nowhere.
fn begin_behind(storage: StorageId, index: IndexId, found: PartitionId, wanted: PartitionId) -> Option<Vec<u8>> {
    if found < wanted {
        return Some(begin(storage, index, wanted));
    }
    match index.0.checked_add(1) {
        Some(next) => Some(begin(storage, IndexId(next), wanted)),
        None => storage.0.checked_add(1).map(|next| begin(StorageId(next), IndexId::PRIMARY, wanted)),
    }
}
