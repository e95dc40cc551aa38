//! The nodes of one target: any number of URLs at which the same data is served.
//!
//! Every client has a home among them. When its home fails it goes on at the next one that serves, and it returns as soon
//! as the home serves again; so the answers of each node show when that node was there.

use crate::{
    operation::{Failure, Operation},
    target::{Target, embedded::NodeFlags},
    tpcc::{Customer, District, Transaction},
    workload::{Plan, Tables},
};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

/// How often a node that failed is asked whether it serves again, and how long it may take to say so.
const ASK_AGAIN: Duration = Duration::from_millis(100);
const ANSWER_MAX: Duration = Duration::from_secs(2);

struct Node {
    target: Target,
    fails: AtomicBool,
}

/// See the module. There is at least one node.
pub struct Cluster {
    nodes: Vec<Node>,
}

impl Cluster {
    pub fn new(targets: Vec<Target>) -> Cluster {
        let node = |target| Node { target, fails: AtomicBool::new(false) };
        Cluster { nodes: targets.into_iter().map(node).collect() }
    }

    /// Understands what [`Target::parse`] does; an engine in this process stands alone.
    pub fn parse(urls: &[String], node: &NodeFlags) -> Result<Cluster, String> {
        let targets: Vec<Target> = urls.iter().map(|url| Target::parse(url, node)).collect::<Result<_, _>>()?;
        if targets.len() > 1 && targets.iter().any(|target| matches!(target, Target::Embedded(_))) {
            return Err("embedded: a node in this process has no others beside it".into());
        }
        Ok(Cluster::new(targets))
    }

    /// How each node is called in reports.
    pub fn names(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.target.name()).collect()
    }

    /// How all of them are called.
    pub fn name(&self) -> String {
        self.names().join(" ")
    }

    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    pub fn target(&self, node: usize) -> &Target {
        &self.nodes[node].target
    }

    pub fn targets(&self) -> impl Iterator<Item = &Target> {
        self.nodes.iter().map(|node| &node.target)
    }

    /// Asks one node after the other until one does it; else what the last one said.
    pub async fn any<T>(&self, ask: impl AsyncFn(&Target) -> Result<T, Failure>) -> Result<T, Failure> {
        let mut outcome = Err(Failure::new("connect", "there is no node"));
        for node in &self.nodes {
            outcome = ask(&node.target).await;
            if outcome.is_ok() {
                break;
            }
        }
        outcome
    }

    /// Where a client goes whose home is this one: there, or to the next node that serves.
    pub fn seat(&self, home: usize) -> usize {
        let from_home = (0..self.nodes.len()).map(|step| (home + step) % self.nodes.len());
        from_home.into_iter().find(|node| !self.nodes[*node].fails.load(Ordering::Relaxed)).unwrap_or(home)
    }

    /// Sends clients elsewhere until the node serves again.
    pub fn avoid(&self, node: usize) {
        self.nodes[node].fails.store(true, Ordering::Relaxed);
    }

    /// Asks a node that is avoided, again and again, and has clients return to it. Never ends.
    pub async fn watch(&self, node: usize, plan: &Arc<Plan>) {
        let Node { target, fails } = &self.nodes[node];
        loop {
            tokio::time::sleep(ASK_AGAIN).await;
            if fails.load(Ordering::Relaxed)
                && tokio::time::timeout(ANSWER_MAX, probe(target, plan)).await.is_ok_and(|it| it.is_ok())
            {
                fails.store(false, Ordering::Relaxed);
            }
        }
    }
}

/// Asks a node a question about the data, since it may accept connections without serving them.
pub async fn probe(target: &Target, plan: &Arc<Plan>) -> Result<(), Failure> {
    let question = match plan.workload.tables() {
        _ if plan.scripts.is_some() => None,
        _ if plan.tpcc.is_some() => {
            let (district, customer) = (District { warehouse: 1, number: 1 }, Customer::Id(1));
            Some(Operation::Tpcc(Transaction::OrderStatus { district, customer }))
        }
        Tables::Rows | Tables::Counters | Tables::Jobs => Some(Operation::Scan { from: 0, rows: 1 }),
        Tables::Bank => Some(Operation::Accounts { from: 0, rows: 1 }),
        Tables::Facts => None,
    };
    let mut session = target.connect(plan).await?;
    match question {
        Some(question) => session.execute(&question).await.map(drop),
        None => Ok(()),
    }
}
