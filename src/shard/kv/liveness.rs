//! The liveness of the nodes that have transactions open on this core.
//!
//! A transaction keeps its locks until its coordinator ends it. A dead node never will, and the messages of one that was cut off may
//! be lost. So each core records since when it has heard from each node without a break, and aborts that node's transactions that
//! were last used before. In a small cluster every node pings every core twice a second.
//!
//! In a large cluster, or on a node with many cores, silence is normal (`cluster/mesh.rs`). There a core pings the nodes whose
//! transactions are idle on its tablets, and aborts those only if no reply comes. An abort that was lost is made up for by
//! `orphans.rs`.

use super::Kv;
use crate::{
    base::{
        ids::{NodeId, Seat, ShardId, TransactionId},
        time::Timestamp,
    },
    env::TaskClass,
    rpc::calls,
    txn::Transactions,
};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    time::Duration,
};

/// After so much silence a node's transactions count as orphaned.
const SILENCE_MAX: Duration = Duration::from_secs(2);
/// After so much a node that does not ping this core is pinged. It is less than the time between two checks.
const PROBE_AFTER: Duration = Duration::from_millis(400);

/// Aborts a tablet's transactions whose nodes have fallen silent or restarted, and pings the nodes that must be asked.
pub(super) fn check(kv: &Kv, transactions: &Transactions) {
    let (router, liveness) = (kv.router(), &kv.0.liveness);
    let (now, must_ask) = (router.env().now(), !router.topology().is_pinged_by_all(router.node()));
    liveness.must_ask.set(must_ask);
    let due = RefCell::new(Vec::new());
    kv.0.orphans.abort(transactions, |transaction, used| {
        let node = coordinator_of(transaction);
        // A node hears from itself while a replica moves between its cores, but never pings itself.
        if node == router.node() {
            return false;
        }
        if must_ask && liveness.begin_probe(node, used, now) {
            due.borrow_mut().push(node);
        }
        // `orphans.rs` ends the transactions of a node that is no member.
        if router.topology().members.contains_key(&node) {
            liveness.watch(node, now);
        }
        liveness.has_left(transaction, used, now)
    });
    for node in due.into_inner() {
        router.env().spawn(TaskClass::Replication, probe(kv.clone(), node)).detach();
    }
}

async fn probe(kv: Kv, node: NodeId) {
    let router = kv.router();
    let Some(cores) = router.topology().members.get(&node).map(|member| member.cores.max(1)) else { return };
    // Each core asks another one, so that the first is not asked by all. A refusal is a reply too.
    let seat = Seat { node, core: ShardId(router.core().0 % cores) };
    if router.call_urgent(seat, calls::Ping { topology: u64::MAX }).await.is_ok() {
        kv.0.liveness.note_reply(node, router.env().now());
    }
}

fn coordinator_of(transaction: TransactionId) -> NodeId {
    NodeId(Timestamp(transaction.0).node())
}

/// What this core has heard from each node.
#[derive(Default)]
pub(super) struct Liveness {
    lives: RefCell<BTreeMap<NodeId, Life>>,
    /// The other nodes do not all ping this core.
    must_ask: Cell<bool>,
}

#[derive(Default)]
struct Life {
    /// What each of its cores has drawn at its last start, and how many starts of it were heard of.
    boots: BTreeMap<ShardId, (u64, u32)>,
    /// The most starts of a core: the node's.
    starts: u32,
    /// Heard without a break from here on, and up to here.
    since: Duration,
    last: Duration,
    /// When this core last pinged it.
    probed: Duration,
}

impl Liveness {
    /// A core of a node has said something. Tells whether it is the first sign of a start of the node after others.
    pub fn note(&self, (node, core): (NodeId, ShardId), boot: u64, now: Duration) -> bool {
        let mut lives = self.lives.borrow_mut();
        // The first contact is no break: transactions of the node that are here already were handed over by another leader.
        let life = lives.entry(node).or_insert_with(|| Life { last: now, ..Life::default() });
        let (known, starts) = life.boots.entry(core).or_insert((boot, 0));
        if *known != boot {
            (*known, *starts) = (boot, *starts + 1);
        }
        // The other cores of a node that has started again are heard later, when sessions of this one are at work.
        let has_restarted = *starts > life.starts;
        if has_restarted || now.saturating_sub(life.last) > SILENCE_MAX {
            life.starts = life.starts.max(*starts);
            // Without regular pings a gap means nothing, and only the first core reports a start before new transactions come.
            if (has_restarted && core == ShardId(0)) || !self.must_ask.get() {
                life.since = now;
            }
        }
        life.last = now;
        has_restarted
    }

    /// Whether a node is to be pinged now, for a transaction that it last used at some time.
    fn begin_probe(&self, node: NodeId, used: Duration, now: Duration) -> bool {
        let mut lives = self.lives.borrow_mut();
        let life = lives.entry(node).or_insert_with(|| Life { last: used, ..Life::default() });
        let is_due = now >= life.last.max(life.probed).max(used) + PROBE_AFTER;
        if is_due {
            life.probed = now;
        }
        is_due
    }

    /// Counts the silence of a node from now on if this core has never heard from it. A core that has just started can inherit the
    /// transactions of a dead node from another leader.
    fn watch(&self, node: NodeId, now: Duration) {
        self.lives.borrow_mut().entry(node).or_insert_with(|| Life { last: now, ..Life::default() });
    }

    fn note_reply(&self, node: NodeId, now: Duration) {
        self.lives.borrow_mut().entry(node).and_modify(|life| life.last = now);
    }

    /// Whether a transaction's session is gone, that has last used it here at some time.
    pub fn has_left(&self, transaction: TransactionId, used: Duration, now: Duration) -> bool {
        let lives = self.lives.borrow();
        let life = lives.get(&coordinator_of(transaction));
        // What is given up after a silence and could not be ended is given up again after another one.
        let silent = |life: &Life| now.saturating_sub(life.last.max(used)) > SILENCE_MAX;
        life.is_some_and(|life| used < life.since || silent(life))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_leave_with_their_node_or_after_a_silence() {
        let (heard, at) = (Liveness::default(), Duration::from_secs);
        let (theirs, own) = (TransactionId((5 * Timestamp::STEP) | 2), TransactionId((5 * Timestamp::STEP) | 1));
        assert!(!heard.has_left(theirs, at(1), at(100)), "nothing is known of it");
        let (first, second) = ((NodeId(2), ShardId(0)), (NodeId(2), ShardId(1)));
        for time in 10..20 {
            heard.note(first, 7, at(time));
            heard.note(second, 8, at(time));
        }
        assert!(!heard.has_left(theirs, at(11), at(19)) && !heard.has_left(own, at(1), at(19)));
        // It is silent, and then goes on: what it had open is over, what it opens is not.
        assert!(!heard.has_left(theirs, at(11), at(21)) && heard.has_left(theirs, at(11), at(22)));
        assert!(
            !heard.has_left(theirs, at(22), at(24)) && heard.has_left(theirs, at(22), at(25)),
            "once is not enough"
        );
        heard.note(first, 7, at(30));
        assert!(heard.has_left(theirs, at(11), at(30)) && !heard.has_left(theirs, at(30), at(30)));
        // It has started again, however quickly.
        assert!(heard.note(second, 9, at(31)), "a restart");
        assert!(heard.has_left(theirs, at(30), at(31)) && !heard.has_left(theirs, at(31), at(31)));
        assert!(!heard.note(first, 10, at(32)), "which is told once");
        assert!(!heard.has_left(theirs, at(31), at(32)), "it is the same start");
        heard.note(first, 11, at(33));
        assert!(heard.has_left(theirs, at(32), at(33)));
    }

    #[test]
    fn a_node_that_was_never_heard_falls_silent_too() {
        let (heard, at) = (Liveness::default(), Duration::from_secs);
        let theirs = TransactionId((5 * Timestamp::STEP) | 2);
        heard.watch(NodeId(2), at(10));
        heard.watch(NodeId(2), at(12));
        assert!(!heard.has_left(theirs, at(9), at(12)) && heard.has_left(theirs, at(9), at(13)));
    }

    #[test]
    fn a_node_that_sends_no_pings_is_asked() {
        let (heard, at) = (Liveness::default(), Duration::from_millis);
        heard.must_ask.set(true);
        let (node, theirs) = (NodeId(2), TransactionId((5 * Timestamp::STEP) | 2));
        assert!(!heard.begin_probe(node, at(1000), at(1100)), "its transaction was just used");
        assert!(heard.begin_probe(node, at(1000), at(1600)) && !heard.begin_probe(node, at(1000), at(1600)));
        heard.note_reply(node, at(1601));
        assert!(!heard.has_left(theirs, at(1000), at(3600)) && heard.has_left(theirs, at(1000), at(3700)));
        // A transaction reaches this core through another one, and later the node is heard after a long gap.
        heard.note((node, ShardId(0)), 7, at(60_100));
        assert!(!heard.has_left(theirs, at(60_000), at(60_200)));
        assert!(heard.note((node, ShardId(0)), 8, at(60_300)), "a restart");
        assert!(heard.has_left(theirs, at(60_000), at(60_400)));
    }
}
