//! Batched reads of keys, without the timestamp oracle.
//!
//! Each value that [`fetch`] returns for the latest view is a linearizable read of its key. It comes with the time of the key's last
//! change, from which a caller can tell two things about values of several tablets:
//!
//! - **They are a snapshot** if none has changed after the caller's snapshot S. Each leader that answers has seen S, and has had no
//!   commit of the key pending, so it commits nothing more to the key up to S: the value is the one at S. And it is the latest one,
//!   so this snapshot lacks nothing acknowledged that concerns these keys, however far the node's clock is behind.
//! - **They may be returned in any order** if each [predates](Fetched::predates) the batch. Such a value includes every write that was
//!   acknowledged before the batch began, and none that began after it. So a read cannot show a write that began only after another
//!   write was acknowledged which a second read of the batch misses. A transaction that one read misses on its tablet prepares there
//!   after S, so it does not predate the batch on any other.
//!
//! The first argument is one about each key, so it holds for reads that follow each other, and for the absent keys of a range that a
//! probe has found unchanged (`fragment/probe`). So entries of a global index, and the rows that are then read on other tablets, are a
//! current snapshot too: a write that was acknowledged before the query, and that would change its result, has changed one of them.
//!
//! No clock is involved: timestamps are only compared with timestamps.

use super::Kv;
use crate::{
    base::{hash::HashMap, ids::TabletId, time::Timestamp},
    rpc::reads::{TabletAnswer, read_keys},
    tablet::reads::BatchView,
    txn::latest::KeyVersion,
};
use std::cell::RefCell;

/// The most keys in one batch.
pub const BATCH_KEYS_MAX: usize = 128;
/// The most tablets whose clocks a core remembers.
const CLOCKS_MAX: usize = 1 << 14;

/// The term and the time of each tablet's last answer.
#[derive(Default)]
pub(super) struct LeaderClocks(RefCell<HashMap<TabletId, (u64, Timestamp)>>);

/// The value of a key in a batch.
#[derive(Clone, Debug)]
pub struct Fetched {
    pub value: Option<Vec<u8>>,
    /// Not before the key's last change.
    pub changed: Timestamp,
    /// That change certainly had its timestamp before the batch began.
    pub predates: bool,
}

/// Whether [`fetch`] may be used: this node has had an epoch since it started.
#[inline]
pub fn is_available(kv: &Kv) -> bool {
    !kv.control().is_provisional()
}

/// Reads keys with one call to each core. A key gets `None` if it has to be read by itself: its leader is not known, a commit of
/// it is pending, its value and those before it are too long, or its tablet fails.
///
/// For the latest values, the view's snapshot must have been opened directly before this call.
pub async fn fetch(kv: &Kv, view: BatchView, keys: &[(TabletId, Vec<u8>)]) -> Vec<Option<Fetched>> {
    let (router, clocks) = (kv.router(), &kv.0.leader_clocks.0);
    let sequencer = router.tablets().clock().shared();
    // Now: the answer to another batch may arrive while this one is in flight.
    let known: Vec<_> = keys.iter().map(|(tablet, _)| clocks.borrow().get(tablet).copied()).collect();
    let own_node = u64::from(router.node().0) % Timestamp::NODES_MAX;
    let mut fetched = vec![None; keys.len()];
    for TabletAnswer { tablet, places, reply } in read_keys(router, view, keys).await {
        for (place, version) in places.into_iter().zip(reply.values) {
            let Some(KeyVersion { value, changed }) = version else { continue };
            // What this node draws after the snapshot is later than it. The time of a missing key is only a bound.
            let is_own = !sequencer.follows() || value.is_some() && u64::from(changed.node()) == own_node;
            let was_reported = known[place].is_some_and(|(term, at)| term == reply.term && changed <= at);
            let predates = changed <= view.snapshot && (is_own || was_reported);
            fetched[place] = Some(Fetched { value, changed, predates });
        }
        if view.is_latest {
            sequencer.saw(reply.at);
            let mut clocks = clocks.borrow_mut();
            if clocks.len() >= CLOCKS_MAX {
                clocks.clear();
            }
            clocks.insert(tablet, (reply.term, reply.at));
        }
    }
    fetched
}
