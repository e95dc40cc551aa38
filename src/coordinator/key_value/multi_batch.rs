//! A driver's batch of writes to a last-write-wins namespace.
//!
//! The writes of one tablet become one operation, so they share the read of the quorum's clocks, the commits, the op log entry and
//! the pushes. They share its outcome too. If it is refused, each comes again as a call of its own, and only the faulty one fails.

use super::{RecordChange, RecordKey, multi::MultiRecords};
use crate::{
    base::{ids::TabletId, join::join_all, key::PREFIX_BYTES, merge::Mutation},
    error::Effect,
    kv::quorum::Quorums,
    transport::kv::{BatchItem, BatchOperation, BatchResults, ItemEffect, ItemResult},
};
use std::collections::BTreeMap;

/// The writes of one tablet, and their places in the batch.
#[derive(Default)]
struct Part {
    places: Vec<u8>,
    mutations: Vec<Mutation>,
}

/// An item without an effect was not written.
pub(super) async fn write(records: MultiRecords<'_>, items: &[BatchItem]) -> BatchResults {
    let MultiRecords { kv, namespace, options } = records;
    let writes = split(records, items).await.into_values().map(|Part { places, mutations }| {
        Box::pin(async move {
            // A token of its own, or the users' reads would wait for tablets that they have not written.
            let session = options.session.clone();
            let quorums = Quorums { kv, table: &namespace.table, consistency: options.consistency, session: &session };
            let written = quorums.write(mutations, false).await;
            (places, written, session.into_inner())
        })
    });
    let (mut results, mut operations) = (vec![ItemResult::default(); items.len()], Vec::new());
    for (places, written, session) in join_all(writes.collect()).await {
        let mut set = |place: u8, effect: ItemEffect| results[usize::from(place)].effect = Some(effect);
        match written {
            Ok(receipts) => {
                places.iter().zip(&receipts).for_each(|(place, it)| set(*place, ItemEffect::Committed(it.stamp.0)));
                let mut places = places.into_iter();
                // There are several if the partition was split meanwhile.
                for run in
                    receipts.chunk_by(|left, right| (left.tablet, left.operation) == (right.tablet, right.operation))
                {
                    operations.push(BatchOperation {
                        items: places.by_ref().take(run.len()).collect(),
                        session: session.to_string(),
                        op_id: records.op_id(&run[0]).unwrap_or_default(),
                        acks: run[0].acks as u32,
                        hinted: run[0].hinted as u32,
                    });
                }
            }
            Err(error) if error.effect() == Effect::Unknown => {
                places.into_iter().for_each(|place| set(place, ItemEffect::Unknown(error.message().to_owned())));
            }
            Err(_) => {}
        }
    }
    BatchResults { results, operations }
}

/// Leaves out invalid items, tablets without a replica on this node, and salted keys, whose writes take several operations.
async fn split(records: MultiRecords<'_>, items: &[BatchItem]) -> BTreeMap<TabletId, Part> {
    let (router, namespace) = (records.kv.router(), records.namespace);
    let salted = || namespace.table.salting().into_iter().flat_map(|salting| &salting.keys);
    let (mut parts, mut stored) = (BTreeMap::<TabletId, Part>::new(), Vec::new());
    for (place, item) in (0..=u8::MAX).zip(items) {
        let key = RecordKey { partition: &item.partition_key, clustering: &item.clustering_key };
        let change = RecordChange::Write { value: item.value.as_deref(), context: None };
        stored.clear();
        if change.check(namespace).is_ok()
            && let Ok(tablet) = namespace.locate(key, &mut stored)
            && !salted().any(|salted| stored[PREFIX_BYTES..] == salted.primary_key[..])
            && let Ok(mutation) = records.mutation(key, &stored, change).await
        {
            let part = parts.entry(tablet).or_default();
            part.places.push(place);
            part.mutations.push(mutation);
        }
    }
    let is_here = |tablet: TabletId| router.replicas_of(tablet).iter().any(|seat| seat.node == router.node());
    parts.retain(|tablet, _| !router.has_other_nodes() || is_here(*tablet));
    parts
}
