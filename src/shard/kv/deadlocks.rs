//! Finds deadlocks that run over several nodes: each has only some of the waits in its own graph (`txn/waits.rs`).
//!
//! One task a node. While a transaction waits here for long, it asks the other nodes who waits for whom there and looks for
//! circles in what all of them say together. Of each circle the youngest transaction gives way, and the node at which it
//! waits sees to that; all find the same one, so nobody needs to be told.
//!
//! That is central detection, done by every node for itself. Graphs that were not taken at the same moment can show a circle
//! that never was, a phantom: one wait was over before another began. So nothing is done before a second round of graphs, begun
//! when the first was complete, shows the same waits by their serial numbers. These were all there at the moment between the
//! two, and a circle that was there at any moment does not go away by itself.
//!
//! What it does not do: it finds no deadlock within a node, which is refused before it comes about. Of a node that does not
//! answer it knows no waits, and circles that run through it are found when it does.
//!
//! Start with [`run`]; the choice is [`ending`]'s.

use crate::{
    base::{
        ids::{NodeId, Seat, ShardId, TransactionId},
        join::join_all,
    },
    rpc::{Network, Router, calls},
    txn::WaitsFor,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// How often a node looks whether somebody still waits who did the last time.
const EVERY: Duration = Duration::from_millis(500);

/// By node: who waits for whom there.
type Graphs = BTreeMap<NodeId, BTreeSet<WaitsFor>>;
/// Waiters, each with one it waits for.
type Edges = BTreeSet<(TransactionId, TransactionId)>;

/// Runs for as long as the node is there.
pub(super) async fn run(router: Router, network: Network) {
    let mut newest = 0;
    while !network.has_left() {
        router.env().sleep(EVERY).await;
        let waits = router.tablets().clock().shared().waits().oldest();
        let has_lasted = waits.iter().find(|wait| !wait.is_link()).is_some_and(|oldest| oldest.serial <= newest);
        newest = waits.last().map_or(newest, |wait| wait.serial.max(newest));
        if has_lasted {
            let found = find(&router, &network).await;
            if !found.is_empty() {
                end(&router, found).await;
            }
        }
    }
}

/// The waits on this node that must end.
async fn find(router: &Router, network: &Network) -> Vec<WaitsFor> {
    let mut graphs = take_graphs(router, network).await;
    if ending(&graphs, network.own()).is_empty() {
        return Vec::new();
    }
    keep_common(&mut graphs, &take_graphs(router, network).await);
    ending(&graphs, network.own())
}

/// Asks all nodes that can be reached, at the same time.
async fn take_graphs(router: &Router, network: &Network) -> Graphs {
    let (own, topology) = (network.own(), network.topology());
    let is_there = |node: &NodeId| *node != own && !network.has_lost(*node);
    let asking = topology.members.keys().copied().filter(is_there).map(|node| {
        Box::pin(async move { (node, router.call_seat(Seat { node, core: ShardId(0) }, calls::GetWaits).await) })
    });
    let answers = join_all(asking.collect()).await;
    let mut graphs = Graphs::from([(own, router.tablets().clock().shared().waits().oldest().into_iter().collect())]);
    for (node, answer) in answers {
        let name = topology.name_of(node);
        match answer {
            Ok(waits) => drop(graphs.insert(node, waits.into_iter().collect())),
            Err(error) => tracing::debug!(%error, node = name, "a node does not say who waits there"),
        }
    }
    graphs
}

/// Fails these waits, on whichever core they are.
async fn end(router: &Router, waits: Vec<WaitsFor>) {
    for wait in &waits {
        tracing::info!(transaction = %wait.waiter, waits_for = %wait.holder, "ends a deadlock over several nodes");
    }
    for core in router.cores() {
        if let Err(error) = router.call_core(core, calls::AbortWaits { waits: waits.clone() }).await {
            tracing::warn!(%error, %core, "a deadlock may go on");
        }
    }
}

/// Leaves what was there both times.
fn keep_common(first: &mut Graphs, second: &Graphs) {
    first.retain(|node, _| second.contains_key(node));
    for (node, waits) in first {
        waits.retain(|wait| second[node].contains(wait));
    }
}

/// The waits of a node by which the youngest transaction of a circle is part of it.
fn ending(graphs: &Graphs, node: NodeId) -> Vec<WaitsFor> {
    let all = graphs.values().flatten().map(|wait| (wait.waiter, wait.holder));
    let edges = peel(all.collect());
    let linked = graphs.values().flatten().filter(|wait| wait.is_link()).map(|wait| wait.waiter).collect();
    let here = graphs.get(&node).into_iter().flatten().filter(|wait| !wait.is_link());
    here.filter(|wait| edges.contains(&(wait.waiter, wait.holder)) && is_closed_by_older(&edges, &linked, wait))
        .copied()
        .collect()
}

/// Takes away what is on no circle, so that long queues cost little: the waits of those for whom nobody waits, and for those
/// who wait for nobody, over and over.
fn peel(mut edges: Edges) -> Edges {
    // From the last in the queues on; then, with all edges turned round, from the first.
    for _ in 0..2 {
        let mut leading_to: BTreeMap<TransactionId, usize> = BTreeMap::new();
        edges.iter().for_each(|(_, to)| *leading_to.entry(*to).or_default() += 1);
        let mut free: Vec<TransactionId> = edges.iter().map(|(from, _)| *from).collect();
        free.retain(|from| !leading_to.contains_key(from));
        while let Some(from) = free.pop() {
            for to in next(&edges, from).collect::<Vec<_>>() {
                edges.remove(&(from, to));
                if let Some(count) = leading_to.get_mut(&to) {
                    *count -= 1;
                    free.extend((*count == 0).then_some(to));
                }
            }
        }
        edges = edges.into_iter().map(|(from, to)| (to, from)).collect();
    }
    edges
}

fn next(edges: &Edges, from: TransactionId) -> impl Iterator<Item = TransactionId> {
    edges.range((from, TransactionId(0))..=(from, TransactionId(u64::MAX))).map(|(_, to)| *to)
}

/// Whether the one that is waited for waits for the waiter in turn, by way of none that is younger: ids grow with time.
/// The ids in `linked` have no wait that could be ended, so their age does not count.
fn is_closed_by_older(edges: &Edges, linked: &BTreeSet<TransactionId>, wait: &WaitsFor) -> bool {
    let mut seen = BTreeSet::new();
    let mut left = vec![wait.holder];
    while let Some(transaction) = left.pop() {
        if transaction == wait.waiter {
            return true;
        }
        if (transaction < wait.waiter || linked.contains(&transaction)) && seen.insert(transaction) {
            left.extend(next(edges, transaction));
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    /// By node, from 1: (serial number, waiter, holder).
    fn graphs(nodes: &[&[(u64, u64, u64)]]) -> Graphs {
        let wait = |&(serial, waiter, holder): &(u64, u64, u64)| WaitsFor {
            serial,
            waiter: TransactionId(waiter),
            holder: TransactionId(holder),
        };
        (1..).map(NodeId).zip(nodes.iter().map(|waits| waits.iter().map(wait).collect())).collect()
    }

    /// What ends on each node: (waiter, holder).
    fn ends(graphs: &Graphs) -> Vec<Vec<(u64, u64)>> {
        let of = |node: &NodeId| ending(graphs, *node).iter().map(|wait| (wait.waiter.0, wait.holder.0)).collect();
        graphs.keys().map(of).collect()
    }

    #[test]
    fn the_youngest_of_each_circle_gives_way_where_it_waits() {
        // Queues that lead to a circle and away from it, and one that is none.
        let two = graphs(&[&[(1, 5, 3), (2, 9, 5), (3, 8, 9)], &[(1, 3, 5), (2, 3, 2), (3, 2, 1), (4, 7, 6)]]);
        assert_eq!(ends(&two), [vec![(5, 3)], vec![]]);
        let three = graphs(&[&[(1, 1, 2)], &[(1, 2, 3)], &[(1, 3, 1), (2, 4, 1)]]);
        assert_eq!(ends(&three), [vec![], vec![], vec![(3, 1)]]);
        // Two circles with a transaction in common: the youngest of both, or one of each.
        let common = graphs(&[&[(1, 1, 9), (2, 2, 9)], &[(1, 9, 1), (2, 9, 2)]]);
        assert_eq!(ends(&common), [vec![], vec![(9, 1), (9, 2)]]);
        let common = graphs(&[&[(1, 1, 8), (2, 1, 9)], &[(1, 8, 1), (2, 9, 1)]]);
        assert_eq!(ends(&common), [vec![], vec![(8, 1), (9, 1)]]);
        assert_eq!(ends(&graphs(&[&[(1, 2, 1), (2, 3, 2)], &[(1, 3, 1), (2, 4, 3)]])), [vec![], vec![]]);
    }

    #[test]
    fn only_waits_that_are_the_same_both_times_prove_something() {
        let both = |first: &Graphs, second: &Graphs| {
            let mut graphs = first.clone();
            keep_common(&mut graphs, second);
            ends(&graphs)
        };
        let first = graphs(&[&[(7, 2, 1)], &[(4, 1, 2)]]);
        assert_eq!(both(&first, &graphs(&[&[(7, 2, 1), (8, 3, 1)], &[(4, 1, 2)]])), [vec![(2, 1)], vec![]]);
        // The transaction waited no longer, and then did again.
        let again = graphs(&[&[(7, 2, 1)], &[(5, 1, 2)]]);
        assert_eq!(both(&first, &again), [vec![], vec![]]);
        assert_eq!(both(&again, &again), [vec![(2, 1)], vec![]]);
        // A node did not answer the second time.
        assert_eq!(both(&first, &graphs(&[&[(7, 2, 1)]])), [vec![]]);
    }

    #[test]
    fn long_queues_are_cheap() {
        let queue: Vec<(u64, u64, u64)> = (1..50_000).map(|number| (number, number + 1, number)).collect();
        assert_eq!(ends(&graphs(&[&queue, &[(1, 1, 60_000)]])), [vec![], vec![]]);
        assert_eq!(
            peel(queue.iter().map(|(_, from, to)| (TransactionId(*from), TransactionId(*to))).collect()).len(),
            0
        );
    }
}
