//! Tells participants of commits, without replies. Any of these messages may be lost: `kv/transaction/second_phase.rs` repeats them.
//!
//! The commits of one turn share a message to each core of another node, which leaves with that turn's other traffic.

use super::{
    Network, Request, Router, calls,
    mailbox::{Ask, NO_REPLY, Parcel},
    search,
};
use crate::{
    base::{
        ids::{Seat, ShardId, TabletId, TransactionId},
        time::Timestamp,
    },
    env::{Stage, TaskClass},
    transport::Class,
    txn::Decision,
};
use std::{cell::RefCell, rc::Rc};

/// A transaction with its commit timestamp.
pub type Commit = (TransactionId, Timestamp);

/// The commits of this turn that other nodes are to hear of. Each session adds one at most.
#[derive(Default)]
pub struct Outbox(Rc<RefCell<Vec<(Seat, calls::AnnounceCommits)>>>);

impl Outbox {
    /// Tells the core that probably leads a tablet. False if that is known to have failed.
    pub fn announce(&self, router: &Router, seat: Seat, tablet: TabletId, commit: Commit) -> bool {
        let Some(network) = router.network().filter(|network| network.own() != seat.node) else {
            return tell_core(router, seat.core, tablet, commit);
        };
        let mut unsent = self.0.borrow_mut();
        let is_first = unsent.is_empty();
        match unsent.iter_mut().find(|(to, _)| *to == seat) {
            Some((_, call)) => {
                call.tablets.push(tablet);
                call.commits.push(commit);
            }
            None => unsent.push((seat, calls::AnnounceCommits { tablets: vec![tablet], commits: vec![commit] })),
        }
        drop(unsent);
        if is_first {
            let sending = Outbox(self.0.clone()).send(router.clone(), network.clone());
            router.env().spawn(TaskClass::Query, sending).detach();
        }
        true
    }

    async fn send(self, router: Router, network: Network) {
        router.env().after_turn(Stage::Replicate).await;
        for (seat, call) in self.0.take() {
            if let Ok(body) = search::encode(&router, TabletId::default(), &Request::of(call)) {
                network.transport.send(seat.node, seat.core, Class::Operations, body);
            }
        }
    }
}

/// Handles [`calls::AnnounceCommits`] for a core of this node.
pub fn receive(router: &Router, core: ShardId, call: calls::AnnounceCommits) {
    for (tablet, commit) in call.tablets.into_iter().zip(call.commits) {
        tell_core(router, core, tablet, commit);
    }
}

fn tell_core(router: &Router, core: ShardId, tablet: TabletId, (transaction, at): Commit) -> bool {
    let call = calls::Decide { transaction, decision: Decision::Commit(at), flush: false };
    if core == router.core() {
        return apply(router, tablet, &call);
    }
    let ask =
        Ask::Call { from: router.core(), number: NO_REPLY, tablet, parcel: Parcel::of_request(Request::of(call)) };
    router
        .peer(core)
        .is_ok_and(|peer| peer.packed(ask, || router.catalog()).is_ok_and(|ask| peer.requests.try_send(ask).is_ok()))
}

/// Applies and logs a decision on a tablet that this core leads, without waiting for the log.
pub fn apply(router: &Router, tablet: TabletId, call: &calls::Decide) -> bool {
    router
        .tablets()
        .get(tablet)
        .is_some_and(|here| here.transactions.decide_now(call.transaction, call.decision).is_ok())
}
