//! Carries notifications (NOTIFY) to the listeners on all cores of the cluster (`shard/listeners.rs`).
//!
//! Nothing is stored. The sender waits until every core that it can reach has queued them, so those of one session, and those of
//! transactions that commit one after the other, arrive in order.

use super::{Kv, locks::reachable_seats};
use crate::{
    base::{ids::Seat, join::join_all},
    rpc::calls::{self, Notification},
};

impl Kv {
    /// Sends some notifications of a transaction that has committed. `unconfirmed` collects the cores that did not confirm them,
    /// which get no further ones: each call would wait for them again.
    pub async fn notify(&self, notifications: &[Notification], unconfirmed: &mut Vec<Seat>) {
        let mut seats = reachable_seats(self.router());
        seats.retain(|seat| !unconfirmed.contains(seat));
        let send = |seat: Seat| {
            Box::pin(self.router().call_seat(seat, calls::Notify { notifications: notifications.to_vec() }))
        };
        let replies = join_all(seats.iter().copied().map(send).collect()).await;
        unconfirmed.extend(seats.into_iter().zip(replies).filter(|(_, reply)| reply.is_err()).map(|(seat, _)| seat));
    }
}
