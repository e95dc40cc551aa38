//! Looking after other nodes, for groups that sleep: nobody in such a group says anything, so nobody would miss its leader.
//!
//! Every core lets the cores that it shares groups with hear of it, whatever its groups do. When a node falls silent, the
//! groups that it leads or belongs to are woken, and elect another leader if they need one.

use super::{Kind, Link, Replica, Replicas};
use crate::{
    base::ids::{NodeId, ShardId, TabletId},
    cluster::detector,
    env::TaskClass,
};
use std::{collections::BTreeSet, rc::Rc, time::Duration};

/// How nodes are watched: whoever is silent for a second is missed, as in a group that is awake.
pub const WATCHING: detector::Options = detector::Options {
    every: Duration::from_millis(200),
    silence_min: Duration::from_secs(1),
    silence_max: Duration::from_secs(5),
};
/// Signs of life after which it is looked whether others need them, too …
const SIGNS_PER_LOOK: usize = 5;
/// … and after which it is looked anew who needs them if no group has changed: those that sleep have the members that they had.
const SIGNS_PER_LOOK_AT_ALL: usize = 50;

impl Replicas {
    /// Sends signs of life, and wakes groups when others give none.
    pub(super) async fn watch(&self) {
        let env = &self.0.common.env;
        let (mut others, mut signs) = (BTreeSet::new(), 0);
        loop {
            env.sleep(WATCHING.every).await;
            let Some(link) = self.0.link.borrow().clone() else { continue };
            if signs % SIGNS_PER_LOOK == 0 {
                if self.0.members_changed.take() || signs % SIGNS_PER_LOOK_AT_ALL == 0 {
                    others = self.cores_of_others(&*link, self.all()).await;
                } else {
                    let awake = self.0.awake.borrow().iter().cloned().collect();
                    others.append(&mut self.cores_of_others(&*link, awake).await);
                }
                self.0.detector.borrow_mut().keep(&others.iter().map(|(node, _)| *node).collect());
            }
            signs += 1;
            let sign = self.preface().sign_of_life();
            for (node, core) in &others {
                link.send(*node, *core, Kind::Signal, sign.clone());
            }
            let suspected = self.0.detector.borrow_mut().check(env.now());
            for node in suspected {
                tracing::warn!(node = self.name_of(node), "nothing is heard of a node any more");
                self.wake_without(node).await;
            }
        }
    }

    /// Whether a node has stopped sending signs of life.
    pub(in crate::tablet) fn suspects(&self, node: NodeId) -> bool {
        self.0.detector.borrow().suspects(node)
    }

    /// Has it looked anew which cores need signs of life.
    pub(in crate::tablet) fn note_members_changed(&self) {
        self.0.members_changed.set(true);
    }

    /// Pauses or resumes the core's leader-follower replicas. Signs of life tell their peers, and one is sent now.
    pub async fn set_paused(&self, is_paused: bool) {
        self.note_paused(self.0.options.node, is_paused);
        let Some(link) = self.0.link.borrow().clone() else { return };
        for (node, core) in self.cores_of_others(&*link, self.all()).await {
            link.send(node, core, Kind::Signal, self.preface().sign_of_life());
        }
    }

    pub(super) fn note_paused(&self, node: NodeId, is_paused: bool) {
        let mut paused = self.0.paused.borrow_mut();
        if is_paused {
            paused.insert(node)
        } else {
            paused.remove(&node)
        };
    }

    /// Whether this node or another one is paused.
    pub(in crate::tablet) fn is_paused_with(&self, other: NodeId) -> bool {
        let paused = self.0.paused.borrow();
        paused.contains(&self.0.options.node) || paused.contains(&other)
    }

    /// Whether a pause keeps a tablet's data from going to a node, or coming from it.
    pub(super) fn is_paused_for(&self, tablet: TabletId, other: NodeId) -> bool {
        self.is_paused_with(other) && self.replica(tablet).is_some_and(|replica| replica.appointment.is_some())
    }

    /// A node has started again, maybe before anybody missed it: what it led has no leader.
    pub fn has_restarted(&self, node: NodeId) {
        let replicas = self.clone();
        let waking = async move { replicas.wake_without(node).await };
        self.0.common.env.spawn(TaskClass::Replication, waking).detach();
    }

    async fn wake_without(&self, node: NodeId) {
        for replica in self.all() {
            replica.group.borrow_mut().node_dead(node);
            self.push(&replica);
            self.0.common.env.yield_if_needed().await;
        }
    }

    /// The cores of other nodes that have replicas of the same tablets.
    async fn cores_of_others(&self, link: &dyn Link, replicas: Vec<Rc<Replica>>) -> BTreeSet<(NodeId, ShardId)> {
        let mut cores = BTreeSet::new();
        for replica in replicas {
            let membership = replica.group.borrow().membership().clone();
            let others = membership.replicas().filter(|other| other.node != self.0.options.node);
            cores.extend(others.filter_map(|other| Some((other.node, link.core_of(other, replica.tablet)?))));
            self.0.common.env.yield_if_needed().await;
        }
        cores
    }
}
