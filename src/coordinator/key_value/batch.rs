//! The batches of drivers: independent gets, or puts and deletes, in one namespace.
//!
//! An item that [`batch`] leaves out gets a result without an effect, and comes again as a call of its own. So the statistics count
//! only the others.

use super::{RecordKey, RecordOptions, Records, multi::MultiRecords, multi_batch, namespace::Namespace};
use crate::{
    base::{boxed::boxed, modes::Conflict, time::Timestamp},
    coordinator::Coordinator,
    error::Result,
    kv::{
        Kv,
        followers::has_followers,
        quorum::Consistency,
        records::batch::{self, Batch},
    },
    tablet::LocalRead,
    transport::kv::{
        BatchItem, BatchResults, Empty, ItemEffect, ItemResult,
        batch::{RESPONSE_BYTES_MAX, not_supported},
    },
};
use bytes::BytesMut;
use std::{cell::RefCell, mem::take, rc::Rc, time::Duration};

/// The operations of a batch of this size are only sampled for the detection of hot spots, as shard-local calls are.
const SAMPLED_ITEMS_MIN: usize = 8;
/// The room that is made in advance for each stored key, and for each value.
const USUAL_KEY_BYTES: usize = 64;
const USUAL_VALUE_BYTES: usize = 128;

/// A batch of gets that has begun.
pub struct Gets {
    namespace: Rc<Namespace>,
    began: Duration,
    results: Vec<ItemResult>,
    /// Bytes of values that the response still takes.
    room: usize,
    /// Memory that the values share.
    values: BytesMut,
    /// The stored keys that need a read barrier or the disk, each with its place.
    waiting: Batch<Vec<u8>, usize>,
}

impl Gets {
    /// Reads the keys that need no waiting. Fails if this core does not know the namespace.
    pub fn start(coordinator: &Coordinator, namespace: &str, items: &[BatchItem]) -> Result<Gets> {
        let kv = coordinator.shard().kv();
        let (router, namespace) = (kv.router(), coordinator.1.namespaces.get(kv, namespace)?);
        check_mode(kv, &namespace)?;
        let view = namespace.view(kv.control().read_timestamp_for_latest(router.tablets().clock().now()));
        let (began, results) = (router.env().recently(), vec![ItemResult::default(); items.len()]);
        let (mut keys, mut located) =
            (Vec::with_capacity(items.len() * USUAL_KEY_BYTES), Vec::with_capacity(items.len()));
        for (place, item) in items.iter().enumerate() {
            let start = keys.len();
            if let Ok(tablet) = namespace.locate(key_of(item), &mut keys) {
                located.push((tablet, place, start..keys.len()));
            }
        }
        for run in located.chunk_by(|left, right| left.0 == right.0).filter(|run| run.len() > 1) {
            if let Some(transactions) = router.tablets().peek(run[0].0) {
                transactions.lsm().preload(run.iter().map(|(.., range)| &keys[range.clone()]));
            }
        }
        let values = BytesMut::with_capacity(items.len() * USUAL_VALUE_BYTES);
        let mut gets = Gets { namespace, began, results, room: RESPONSE_BYTES_MAX, values, waiting: Batch::default() };
        for (tablet, place, range) in located {
            let stored = &keys[range];
            match router.try_read(tablet, &view, stored, |row| gets.answer(kv, place, stored, Some(row))) {
                Ok(LocalRead::WouldWait) => gets.waiting.push(tablet, stored.to_vec(), place),
                Ok(LocalRead::Committed(None)) => gets.answer(kv, place, stored, None),
                _ => {}
            }
        }
        Ok(gets)
    }

    /// Whether [`Gets::read_rest`] has nothing to do.
    pub fn is_complete(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Reads the other keys.
    pub async fn read_rest(&mut self, coordinator: &Coordinator) {
        let (kv, catalog, waiting) =
            (coordinator.shard().kv(), self.namespace.catalog_version(), take(&mut self.waiting));
        let answer = |place: usize, stored: &[u8], row: Option<Option<Vec<u8>>>| {
            if let Some(row) = row {
                self.answer(kv, place, stored, row.as_deref());
            }
        };
        batch::read(kv, catalog, waiting, answer).await;
    }

    /// One result for each item.
    pub fn into_results(self, coordinator: &Coordinator) -> Vec<ItemResult> {
        counted(coordinator, self.began, self.results)
    }

    fn answer(&mut self, kv: &Kv, place: usize, stored: &[u8], row: Option<&[u8]>) {
        let effect = match row.map_or(Ok(None), |row| self.namespace.value_of(row)) {
            Ok(None) => ItemEffect::Absent(Empty {}),
            Ok(Some(value)) if value.len() <= self.room => {
                self.room -= value.len();
                self.values.extend_from_slice(value);
                ItemEffect::Found(self.values.split().freeze())
            }
            Ok(Some(_)) | Err(_) => return,
        };
        self.results[place].effect = Some(effect);
        if let Some(weight) = weight_of_item(kv, self.results.len()) {
            self.namespace.count_weighted(kv, stored, weight);
        }
    }
}

/// Runs a batch of gets to its end.
pub async fn get(coordinator: &Coordinator, namespace: &str, items: &[BatchItem]) -> Result<Vec<ItemResult>> {
    // Another node may just have created it.
    Records(coordinator).namespace(namespace).await?;
    let mut gets = Gets::start(coordinator, namespace, items)?;
    gets.read_rest(coordinator).await;
    Ok(gets.into_results(coordinator))
}

/// Runs a batch of puts and deletes. After an error nothing was done. The future must be run to its end.
pub async fn write(coordinator: &Coordinator, namespace: &str, items: &[BatchItem]) -> Result<Vec<ItemResult>> {
    let (kv, began) = (coordinator.shard().kv(), coordinator.shard().env().recently());
    let namespace = Records(coordinator).namespace(namespace).await?;
    check_mode(kv, &namespace)?;
    if !namespace.is_plain() {
        return Err(not_supported());
    }
    let mut writes = Batch::default();
    for (place, item) in items.iter().enumerate() {
        let mut stored = Vec::new();
        if let Ok(tablet) = namespace.locate(key_of(item), &mut stored)
            && let Ok(write) = namespace.blind_write(kv, stored, key_of(item), item.value.as_deref())
        {
            writes.push(tablet, write, place);
        }
    }
    let results = RefCell::new(vec![ItemResult::default(); items.len()]);
    let answer = |place: usize, outcome: Option<Result<Timestamp>>| {
        let effect = match outcome {
            None => return,
            Some(Ok(at)) => ItemEffect::Committed(at.0),
            Some(Err(error)) => ItemEffect::Unknown(error.detail().unwrap_or(error.message()).to_owned()),
        };
        results.borrow_mut()[place].effect = Some(effect);
        count_write(kv, &namespace, items, place);
    };
    batch::write(kv, namespace.version(), writes, answer).await;
    Ok(counted(coordinator, began, results.into_inner()))
}

/// The same for a client that keeps sessions, which have seen no stamp later than `after`. It also serves last-write-wins namespaces.
pub async fn write_after(
    coordinator: &Coordinator,
    name: &str,
    items: &[BatchItem],
    consistency: Consistency,
    after: Timestamp,
) -> Result<BatchResults> {
    let (kv, began) = (coordinator.shard().kv(), coordinator.shard().env().recently());
    let namespace = Records(coordinator).namespace(name).await?;
    let options = RecordOptions { consistency, ..RecordOptions::default() };
    options.check(kv, &namespace)?;
    if namespace.table.conflict() != Some(Conflict::Lww) {
        return write(coordinator, name, items).await.map(BatchResults::from);
    }
    options.session.borrow_mut().observe(after);
    let records = MultiRecords { kv, namespace: &namespace, options: &options };
    let BatchResults { results, operations } = boxed(multi_batch::write(records, items)).await;
    for place in (0..items.len()).filter(|place| results[*place].effect.is_some()) {
        count_write(kv, &namespace, items, place);
    }
    Ok(BatchResults { results: counted(coordinator, began, results), operations })
}

fn count_write(kv: &Kv, namespace: &Namespace, items: &[BatchItem], place: usize) {
    if let Some(weight) = weight_of_item(kv, items.len())
        && let Ok(stored) = namespace.stored_key(key_of(&items[place]))
    {
        namespace.count_weighted(kv, &stored, weight);
    }
}

/// The other modes need the session token of each operation's user.
fn check_mode(kv: &Kv, namespace: &Namespace) -> Result<()> {
    if namespace.table.is_multi() || has_followers(kv, &namespace.keyspace) { Err(not_supported()) } else { Ok(()) }
}

fn key_of(item: &BatchItem) -> RecordKey<'_> {
    RecordKey { partition: &item.partition_key, clustering: &item.clustering_key }
}

fn weight_of_item(kv: &Kv, items: usize) -> Option<u64> {
    if items < SAMPLED_ITEMS_MIN { Some(1) } else { kv.ops().weight_of_local_call() }
}

fn counted(coordinator: &Coordinator, began: Duration, results: Vec<ItemResult>) -> Vec<ItemResult> {
    let took = coordinator.shard().env().now().saturating_sub(began);
    for effect in results.iter().filter_map(|result| result.effect.as_ref()) {
        coordinator.0.metrics.count_kv_request(took, matches!(effect, ItemEffect::Unknown(_)));
    }
    results
}
