//! How a router passes a batch on: as one batch for each core that leads some of its keys.

use super::dispatch::{Dispatcher, Target};
use crate::{
    base::join::join_all,
    env::Env,
    error::{Effect, Result},
    transport::kv::{
        self, BatchItem, BatchResults, ItemEffect, ItemResult, Request,
        batch::{Packer, RESPONSE_BYTES_MAX, encode_results, not_supported},
    },
};
use bytes::Bytes;
use std::{collections::BTreeMap, rc::Rc, time::Duration};

/// How long the gets of other cores wait for a slow one, whose keys are then read by single calls.
const GET_WAIT_MAX: Duration = Duration::from_secs(1);

/// The body of the response. It fails only if every core has refused its part, so that nothing was done.
pub(super) async fn pass_on(
    env: &Env,
    dispatcher: &Rc<Dispatcher>,
    request: &Request,
    items: &[BatchItem],
    deadline: Duration,
) -> Result<Bytes> {
    dispatcher.load_map(request, deadline).await?;
    // The parts end before the client gives up, or one silent node would cost it the results of all others.
    let time = deadline.saturating_sub(env.recently());
    let deadline = env.recently() + if request.is_write() { time - time / 8 } else { GET_WAIT_MAX.min(time / 2) };
    let calls = split(dispatcher, request, items).into_iter().map(|(target, (packer, places))| {
        let part = Request { call: Some(packer.into_call(request.is_write())), ..request.clone() };
        Box::pin(async move {
            let answer = dispatcher.send_batch(target, &part, places.len(), deadline).await;
            (places, answer)
        })
    });
    let (mut results, mut refusal, mut version) = (vec![ItemResult::default(); items.len()], None, None);
    let (mut room, mut operations) = (RESPONSE_BYTES_MAX, Vec::new());
    for (places, answer) in join_all(calls.collect()).await {
        let (of_part, map_version) = match answer {
            Ok(answer) => answer,
            Err(error) if error.effect() == Effect::Unknown => {
                (vec![ItemResult { effect: Some(ItemEffect::Unknown(error.message().into())) }; places.len()].into(), 0)
            }
            Err(error) => {
                refusal = Some(error);
                continue;
            }
        };
        version = Some(map_version).max(version);
        for mut operation in of_part.operations {
            operation.items =
                operation.items.iter().filter_map(|item| Some(*places.get(usize::from(*item))? as u8)).collect();
            operations.push(operation);
        }
        for (place, result) in places.into_iter().zip(of_part.results) {
            let bytes = if let Some(ItemEffect::Found(value)) = &result.effect { value.len() } else { 0 };
            if bytes <= room {
                room -= bytes;
                results[place] = result;
            }
        }
    }
    version
        .map(|version| encode_results(BatchResults { results, operations }, version))
        .ok_or_else(|| refusal.unwrap_or_else(not_supported))
}

/// The items of each core, with their places. Those without a known leader are left out.
fn split(dispatcher: &Dispatcher, request: &Request, items: &[BatchItem]) -> BTreeMap<Target, (Packer, Vec<usize>)> {
    let mut parts: BTreeMap<Target, (Packer, Vec<usize>)> = BTreeMap::new();
    for (place, item) in items.iter().enumerate() {
        let key = kv::Key { partition_key: item.partition_key.clone(), clustering_key: item.clustering_key.clone() };
        let Some(target) = dispatcher.batch_target(&request.namespace, &key, request.is_write()) else { continue };
        let (packer, places) = parts.entry(target).or_default();
        places.extend(packer.push(&key, item.value.as_ref()).then_some(place));
    }
    parts
}
