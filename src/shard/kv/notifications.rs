//! Carries notifications (NOTIFY) to the listeners on all cores of the cluster (`shard/listeners.rs`).
//!
//! Nothing is stored. The sender waits until every core that it can reach has queued them, so those of one session, and those of
//! transactions that commit one after the other, arrive in order.
//!
//! A listener that may have missed one is disconnected. The sender tells the cores that it has not reached, as soon as it can.
//! A sender that has died cannot, so a core with listeners watches the other nodes. A node whose cores have all announced their stop
//! has left no gap: a core announces it only to those that it owes nothing.

use super::{Kv, locks::all_seats};
use crate::{
    base::{
        features::Feature,
        ids::{NodeId, Seat, ShardId},
        join::join_all,
    },
    env::TaskClass,
    rpc::calls::{self, Notification},
    transport::LinkState,
};
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// After so much silence a node counts as dead. One that is back sooner tells of its gaps itself.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// What one core knows of lost notifications.
#[derive(Default)]
pub(super) struct Gaps {
    /// The cores that have missed some of this one's, and have not been told.
    untold: RefCell<BTreeSet<Seat>>,
    /// Those that are being told, once for each call.
    telling: RefCell<Vec<Seat>>,
    /// The transactions that have begun to commit, and have not sent their notifications.
    unsent: Cell<usize>,
    /// The other nodes, while this core has listeners. A node that is missing here is not known to be alive.
    senders: RefCell<BTreeMap<NodeId, Sender>>,
    is_watching: Cell<bool>,
    has_seen_restart: Cell<bool>,
}

#[derive(Default)]
struct Sender {
    heard: Duration,
    /// The core that has answered last, and what it drew when it started.
    boot: Option<(ShardId, u64)>,
    /// How many cores have not announced their stop, once one has.
    cores_left: Option<u16>,
}

impl Sender {
    fn has_stopped(&self) -> bool {
        self.cores_left == Some(0)
    }
}

impl Kv {
    /// Sends some notifications of a transaction that has committed. `unconfirmed` collects the cores that did not confirm them,
    /// which get no further ones: each call would wait for them again.
    pub async fn notify(&self, notifications: &[Notification], unconfirmed: &mut Vec<Seat>) {
        let is_asked = |seat: &Seat| self.router().is_reachable(*seat) && !unconfirmed.contains(seat);
        let (seats, left_out): (Vec<Seat>, Vec<Seat>) = all_seats(self.router()).into_iter().partition(is_asked);
        let send = |seat: Seat| {
            Box::pin(self.router().call_seat(seat, calls::Notify { notifications: notifications.to_vec() }))
        };
        let replies = join_all(seats.iter().copied().map(send).collect()).await;
        unconfirmed.extend(seats.into_iter().zip(replies).filter(|(_, reply)| reply.is_err()).map(|(seat, _)| seat));
        self.0.notification_gaps.untold.borrow_mut().extend(left_out.iter().chain(unconfirmed.iter()));
    }

    /// A transaction may have committed, and its notifications are not sent.
    pub fn lose_notifications(&self) {
        self.0.notification_gaps.untold.borrow_mut().extend(all_seats(self.router()));
    }

    /// Precedes the commit of a transaction with notifications.
    pub fn begin_notifying(&self) {
        self.0.notification_gaps.unsent.update(|count| count + 1);
    }

    /// They were sent or [lost](Kv::lose_notifications), or the transaction has not committed.
    pub fn end_notifying(&self) {
        self.0.notification_gaps.unsent.update(|count| count - 1);
    }

    /// Whether a core may miss notifications without being told, if this one stops now.
    pub fn owes_notifications(&self, seat: Seat) -> bool {
        let gaps = &self.0.notification_gaps;
        gaps.unsent.get() > 0 || gaps.untold.borrow().contains(&seat) || gaps.telling.borrow().contains(&seat)
    }

    /// One core of another node has announced its stop. Those of earlier releases do so whatever they owe.
    pub fn note_stopping_sender(&self, node: NodeId) {
        if self.router().is_enabled(Feature::CorrectedResults)
            && let Some(member) = self.router().topology().members.get(&node)
            && let Some(sender) = self.0.notification_gaps.senders.borrow_mut().get_mut(&node)
        {
            sender.cores_left = Some(sender.cores_left.unwrap_or(member.cores).saturating_sub(1));
        }
    }

    /// Tells the cores that have missed notifications and can be reached again. Called periodically.
    pub fn report_missed_notifications(&self) {
        let (router, untold) = (self.router(), self.0.notification_gaps.untold.take());
        if untold.is_empty() {
            return;
        }
        for seat in all_seats(router).into_iter().filter(|seat| untold.contains(seat)) {
            let kv = self.clone();
            self.0.notification_gaps.telling.borrow_mut().push(seat);
            let tell = async move {
                let (call, gaps) = (calls::Notify { notifications: Vec::new() }, &kv.0.notification_gaps);
                if !kv.router().is_reachable(seat) || kv.router().call_seat(seat, call).await.is_err() {
                    gaps.untold.borrow_mut().insert(seat);
                }
                let mut telling = gaps.telling.borrow_mut();
                if let Some(place) = telling.iter().position(|it| *it == seat) {
                    telling.swap_remove(place);
                }
            };
            router.env().spawn(TaskClass::Background, tell).detach();
        }
    }

    /// Whether another node has crashed since the last call, possibly between a commit and its notifications. Called periodically.
    pub fn has_lost_sender(&self, has_listeners: bool) -> bool {
        let (router, gaps) = (self.router(), &self.0.notification_gaps);
        let (was_watching, has_restarted) = (gaps.is_watching.replace(has_listeners), gaps.has_seen_restart.take());
        let Some(network) = router.network().filter(|_| has_listeners) else { return false };
        let (now, topology) = (router.env().now(), router.topology());
        let others = || topology.members.keys().copied().filter(|node| *node != router.node());
        if !was_watching {
            let alive = others().filter(|node| !network.misses(*node));
            gaps.senders.replace(alive.map(|node| (node, Sender { heard: now, ..Sender::default() })).collect());
        }
        for node in others() {
            router.env().spawn(TaskClass::Replication, self.clone().ask_sender(node)).detach();
        }
        let is_dead = |_: &NodeId, sender: &mut Sender| now.saturating_sub(sender.heard) > SILENCE_MAX;
        let dead = gaps.senders.borrow_mut().extract_if(.., is_dead).filter(|(_, it)| !it.has_stopped()).count();
        dead > 0 || has_restarted && was_watching
    }

    async fn ask_sender(self, node: NodeId) {
        let (router, gaps) = (self.router(), &self.0.notification_gaps);
        let Some(network) = router.network() else { return };
        let core = network.links(node).first().map_or(ShardId(0), |link| link.core);
        // A refusal is a reply too.
        if router.call_urgent(Seat { node, core }, calls::Ping { topology: u64::MAX }).await.is_err() {
            return;
        }
        // The reply may have come over the peer's connection, while this core's link still names the process before a restart.
        let link = network.links(node).into_iter().find(|link| link.core == core && link.state == LinkState::Connected);
        let boot = link.and_then(|link| link.peer).map(|peer| (core, peer.boot));
        let mut senders = gaps.senders.borrow_mut();
        let sender = senders.entry(node).or_default();
        sender.heard = router.env().now();
        if boot.is_some() && boot != sender.boot {
            if sender.boot.is_some_and(|(earlier, _)| earlier == core) && !sender.has_stopped() {
                gaps.has_seen_restart.set(true);
            }
            (sender.boot, sender.cores_left) = (boot, None);
        }
    }
}
