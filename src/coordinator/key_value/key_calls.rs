//! The library's gets, puts and deletes of single keys. A core runs all that wait in its queue as one [`batch`].
//!
//! A call that the batch leaves out gets a task of its own.

use super::Change;
use crate::{
    base::{boxed::boxed, ids::TabletId, time::Timestamp},
    coordinator::Coordinator,
    env::TaskClass,
    error::Result,
    kv::{
        Kv,
        followers::has_followers,
        records::{
            self, KeyBuffer, RecordLayout,
            batch::{self, Batch},
        },
    },
};
use std::{rc::Rc, time::Duration};

/// The most calls in one batch.
pub const CALLS_MAX: usize = 128;
/// A longer change is written by itself, which bounds the log record of a batch.
const CHANGE_BYTES_MAX: usize = 8 << 10;
/// Bytes of values that a batch copies without giving other tasks a turn.
const COPIED_BYTES_MAX: usize = 1 << 20;

/// Takes the result of a call to its caller.
pub trait Respond<T>: 'static {
    /// It does not wait.
    fn respond(self, result: Result<T>);
}

/// Reads keys, each as [`Coordinator::read_key`] does.
pub async fn get<R: Respond<Option<Vec<u8>>>>(coordinator: Coordinator, calls: Vec<(Vec<u8>, R)>) {
    let (kv, began) = (coordinator.shard().kv(), coordinator.shard().env().now());
    let (layout, mut buffer) = (layout_for_batches(kv), KeyBuffer::default());
    let (mut found, mut waiting) = (Vec::with_capacity(calls.len()), Batch::default());
    let mut bytes = 0;
    for (key, caller) in calls {
        records::count_op(kv, &key);
        if bytes > COPIED_BYTES_MAX {
            get_alone(&coordinator, began, key, caller);
        } else if let Some(value) = records::get_at_once(kv, &key) {
            bytes += value.as_ref().map_or(0, Vec::len);
            found.push((caller, Ok(value)));
        } else if let Some(layout) = &layout
            && let Ok((stored, tablet)) = layout.locate(&key, &mut buffer)
            && is_led_here(kv, tablet)
        {
            waiting.push(tablet, stored.to_vec(), (key, caller));
        } else {
            get_alone(&coordinator, began, key, caller);
        }
    }
    // Together, so that a thread which waits for all of them wakes once.
    let took = elapsed(&coordinator, began);
    found.into_iter().for_each(|(caller, value)| respond(&coordinator, took, caller, value));
    let Some(layout) = layout.filter(|_| !waiting.is_empty()) else { return };
    let answer = |(key, caller): (Vec<u8>, R), _: &[u8], row: Option<Option<Vec<u8>>>| match row {
        Some(row) => respond(&coordinator, elapsed(&coordinator, began), caller, records::copy_value(row.as_deref())),
        None => get_alone(&coordinator, began, key, caller),
    };
    boxed(batch::read(kv, layout.catalog_version(), waiting, answer)).await;
}

/// Makes changes, each as [`Coordinator::write_keys`] does. The future must be run to its end.
pub async fn write<R: Respond<()>>(coordinator: Coordinator, calls: Vec<(Change, R)>) {
    let (kv, began) = (coordinator.shard().kv(), coordinator.shard().env().now());
    let (layout, mut writes) = (layout_for_batches(kv).filter(|layout| layout.is_plain()), Batch::default());
    for ((key, value), caller) in calls {
        if let Some(layout) = &layout
            && key.len() + value.as_ref().map_or(0, Vec::len) <= CHANGE_BYTES_MAX
            && let Ok((tablet, write)) = layout.write(&key, value.as_deref())
            && is_led_here(kv, tablet)
        {
            writes.push(tablet, write, ((key, value), caller));
        } else {
            write_alone(&coordinator, began, (key, value), caller);
        }
    }
    let Some([table]) = layout.map(|layout| layout.tables()) else { return };
    let answer = |(change, caller): (Change, R), outcome: Option<Result<Timestamp>>| match outcome {
        Some(outcome) => {
            records::count_op(kv, &change.0);
            respond(&coordinator, elapsed(&coordinator, began), caller, outcome.map(drop));
        }
        None => write_alone(&coordinator, began, change, caller),
    };
    batch::write(kv, table, writes, answer).await;
}

fn layout_for_batches(kv: &Kv) -> Option<Rc<RecordLayout>> {
    records::layout(kv).ok().filter(|layout| !layout.is_multi() && !has_followers(kv, layout.keyspace()))
}

fn is_led_here(kv: &Kv, tablet: TabletId) -> bool {
    kv.router().tablets().peek(tablet).is_some()
}

fn get_alone(coordinator: &Coordinator, began: Duration, key: Vec<u8>, caller: impl Respond<Option<Vec<u8>>>) {
    let (env, coordinator) = (coordinator.shard().env(), coordinator.clone());
    let reading = async move {
        let value = records::get(coordinator.shard().kv(), &key).await;
        respond(&coordinator, elapsed(&coordinator, began), caller, value);
    };
    env.spawn(TaskClass::Query, reading).detach();
}

fn write_alone(coordinator: &Coordinator, began: Duration, change: Change, caller: impl Respond<()>) {
    let (env, coordinator) = (coordinator.shard().env(), coordinator.clone());
    let writing = async move {
        let written = coordinator.write_keys(vec![change]).await;
        respond(&coordinator, elapsed(&coordinator, began), caller, written);
    };
    env.spawn(TaskClass::Query, writing).detach();
}

fn elapsed(coordinator: &Coordinator, began: Duration) -> Duration {
    coordinator.shard().env().now().saturating_sub(began)
}

fn respond<T>(coordinator: &Coordinator, took: Duration, caller: impl Respond<T>, result: Result<T>) {
    coordinator.0.metrics.count_kv_request(took, result.is_err());
    caller.respond(result);
}
