//! Exchanges between fragments: rows go straight from the cores that produce them to the cores that consume them.
//!
//! The planner makes [`Exchange`] nodes. They cut the plan below a [`Gather`](super::Gather) into stages. When the plan runs, the
//! coordinator replaces each by a [`Receive`] in the consuming stage and a [`Port::Send`] above the producing one.

use super::{Node, Targets};
use crate::{
    base::{ids::Seat, types::DataType},
    sql::expr::Expr,
};
use std::sync::Arc;

/// Distributes the rows of a plan among the fragments of the stage above.
#[derive(Clone, Debug)]
pub struct Exchange {
    pub input: Arc<Node>,
    /// Where the input runs; `None` is the coordinator.
    pub targets: Option<Targets>,
    /// Rows with equal keys go to the same consumer. Without keys, every consumer gets every row.
    pub keys: Vec<Expr>,
    /// Instead, all rows of a producer go to the worker on its core. A core with several tablets then builds a broadcast side once.
    pub is_local: bool,
    pub filter: Option<KeyFilter>,
    pub types: Vec<DataType>,
}

/// The role of an exchange in a Bloom filter on join keys. Both inputs of the join are exchanges, one in each role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyFilter {
    /// Runs to its end first, and sets the bits of its keys in a filter of this many 64-bit words, a power of two.
    Build { words: usize },
    /// Drops the rows whose keys the other input does not have.
    Apply { is_left: bool },
}

/// The queues of one running producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutboxId {
    pub seat: Seat,
    pub number: u64,
}

/// One consumer's end of a running exchange.
#[derive(Clone, Debug)]
pub struct Receive {
    pub producers: Vec<OutboxId>,
    /// Selects its queue at each producer.
    pub consumer: usize,
    pub types: Vec<DataType>,
}

/// How a producer distributes its rows.
#[derive(Clone, Debug, Default)]
pub struct Distribution {
    /// As in [`Exchange::keys`].
    pub keys: Vec<Expr>,
    pub consumers: usize,
    /// The size of the Bloom filter to build; 0 for none.
    pub built_words: usize,
    /// The Bloom filter to apply; empty for none.
    pub applied: Vec<u64>,
}

/// The root of a fragment that serves an exchange. No executor runs it.
#[derive(Clone, Debug)]
pub enum Port {
    /// Runs a plan into a new outbox. The fragment's own batches are the outbox's id, and then the filter if it builds one. It ends
    /// when all consumers have.
    Send { input: Arc<Node>, distribution: Distribution },
    /// Puts out one consumer's rows of an outbox on this core.
    Fetch { outbox: u64, consumer: usize },
}

/// Whether a fragment has an exchange among its inputs.
pub fn has_exchange(mut node: &Node) -> bool {
    loop {
        // Short queries come here on every run, so their plans are walked without allocating.
        node = match node {
            Node::Exchange(_) => return true,
            Node::Scan(_) => return false,
            Node::Filter { input, .. }
            | Node::Project { input, .. }
            | Node::Aggregate { input, .. }
            | Node::TopN { input, .. }
            | Node::Limit { input, .. } => input,
            _ => return sources(node).iter().any(|source| matches!(source, Node::Exchange(_))),
        };
    }
}

/// The leaves of a fragment that its driver feeds, in the order of the executor's sources.
pub fn sources(fragment: &Node) -> Vec<&Node> {
    let (mut pending, mut sources) = (vec![fragment], Vec::new());
    while let Some(node) = pending.pop() {
        match node {
            Node::Scan(_) | Node::Gather(_) | Node::Exchange(_) | Node::Receive(_) => sources.push(node),
            _ => pending.extend(node.inputs().into_iter().rev()),
        }
    }
    sources
}

/// A copy of a fragment in which its exchanges, in the order of [`sources`], are replaced by one consumer's ends.
pub fn connected(fragment: &Node, mut ends: impl Iterator<Item = Receive>) -> Node {
    let mut copy = fragment.clone();
    let mut pending = vec![&mut copy];
    while let Some(node) = pending.pop() {
        match node {
            Node::Exchange(_) => {
                let Some(end) = ends.next() else { break };
                *node = Node::Receive(end);
            }
            _ => pending.extend(node.owned_inputs_mut().into_iter().rev()),
        }
    }
    copy
}
