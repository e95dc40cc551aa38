//! Reads and changes by key in a transaction, without the leader's round of messages.
//!
//! A core that has a follower of the tablet sends that follower's term with the call. If the leader has the same term and the two are
//! a majority, that proves all that a read barrier would: no later leader had been elected when the statement began. And one of the
//! two takes part in every later election, with a clock that has seen the transaction's id and snapshot. So no later leader commits
//! below that snapshot, or accepts the transaction without its writes (`txn/confirmed.rs`).

use super::{Kv, reads::is_available};
use crate::{
    base::ids::TabletId,
    error::Result,
    rpc::{calls, reads::follower_term},
    tablet::raft::FollowerTerm,
    txn::ReadView,
};

/// This core's follower of a tablet, if it may vouch for the leader.
pub fn follower(kv: &Kv, tablet: TabletId) -> Option<FollowerTerm> {
    follower_term(kv.router(), tablet).filter(|_| is_available(kv))
}

/// Reads a user key.
pub async fn get(kv: &Kv, tablet: TabletId, view: ReadView, key: Vec<u8>) -> Result<calls::Lookup> {
    match follower(kv, tablet) {
        Some(follower) => kv.router().call(tablet, calls::GetVouched { view, key, follower }).await,
        None => kv.router().call(tablet, calls::Get { view, key }).await,
    }
}
