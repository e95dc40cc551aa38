//! The feature gate of rolling upgrades.
//!
//! The topology has each member's [`Build`] and the set of enabled features, which only grows. A feature is enabled once all
//! members run with it. The baseline is the exception: a majority enables it, since a node does not serve without it.

use super::{Member, Topology};
use crate::{
    base::{
        features::{BASELINE, BASELINE_HINT, Build, Feature, Features},
        ids::NodeId,
        sqlstate::SqlState,
    },
    error::{Error, Result},
};
use std::collections::BTreeSet;

const UPGRADE_HINT: &str = "Start it with the distdb that the other nodes run. An upgrade cannot be taken back.";

impl Topology {
    /// Whether all nodes support a feature, now and in the future.
    #[inline]
    pub fn is_enabled(&self, feature: Feature) -> bool {
        self.features.contains(feature)
    }

    /// Fails with 0A000 unless a feature is enabled. The hint names the nodes to upgrade, by what `supported` says of each: the
    /// caller may know that better than the topology.
    pub fn require(&self, feature: Feature, supported: impl Fn(NodeId, &Member) -> Features) -> Result<()> {
        if self.is_enabled(feature) {
            return Ok(());
        }
        let outdated = self.live_members().filter(|(node, member)| !supported(*node, member).contains(feature));
        Err(not_enabled(feature, &outdated.map(|(_, member)| member.name.as_str()).collect::<Vec<_>>()))
    }

    /// Fails if a node with this build lacks the baseline or an enabled feature.
    pub fn check_build(&self, name: &str, build: &Build) -> Result<()> {
        let missing = self.features.without(build.features);
        let (why, hint) = if !build.features.has_baseline() {
            ("it is from before release 0.4".into(), BASELINE_HINT)
        } else if !missing.is_empty() {
            (format!("it lacks {missing}, which the cluster uses"), UPGRADE_HINT)
        } else {
            return Ok(());
        };
        let message = format!("the distdb of node \"{name}\" is too old: {why}");
        Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint(hint))
    }

    /// Whether these nodes may enable the baseline without the others. They must be a majority of the members, and of the system
    /// tablet's replicas, which the others could otherwise go on changing.
    pub fn may_enable_baseline(&self, nodes: &BTreeSet<NodeId>) -> bool {
        let present = self.live_members().filter(|(node, _)| nodes.contains(node)).count();
        let system = self.tablets.get(&self.system_tablet());
        2 * present > self.live_members().count()
            && system.is_some_and(|system| system.is_available(|place| nodes.contains(&place.seat.node)))
    }

    /// A stored topology as a running node uses it. One of an older release gains the baseline, which its next change stores.
    pub fn with_baseline(self) -> Topology {
        Topology { features: self.features.union(BASELINE), ..self }
    }

    /// The features that all members have announced.
    pub fn common_features(&self) -> Features {
        let supported = self.live_members().map(|(_, member)| member.build.features);
        supported.reduce(Features::intersection).unwrap_or_default()
    }

    /// Enables those of these features that all members have announced.
    pub(super) fn enable(&mut self, features: Features) {
        self.features = self.features.union(features.intersection(self.common_features()));
    }
}

/// The error for a feature that these nodes lack.
fn not_enabled(feature: Feature, outdated: &[&str]) -> Error {
    let message = format!("the feature {} is not available until all nodes are upgraded", feature.name());
    let hint = match outdated {
        [] => "It is enabled as soon as all nodes are up. Try again in a moment.".into(),
        outdated => format!("Upgrade {}. `distdb node list` shows the versions.", outdated.join(", ")),
    };
    Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_hint(hint)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        base::ids::TabletId,
        cluster::{Change, Newcomer},
    };

    fn member(name: &str, build: Build) -> Member {
        Member { build, ..Member::new(name, ([10, 0, 0, 1], 5000).into(), 1) }
    }

    fn apply(topology: &Topology, change: Change) -> Topology {
        topology.changed(&change, 0).unwrap().unwrap_or_else(|| topology.clone())
    }

    fn baseline() -> Build {
        Build { features: BASELINE, ..Build::current() }
    }

    #[test]
    fn a_feature_is_enabled_when_all_have_it_and_then_stays() {
        let describe = |build| Change::Describe { node: NodeId(2), build: Box::new(build), hostname: None };
        let enable = || Change::Enable(Features::supported());
        let members = vec![member("a", Build::current()), member("b", baseline())];
        let mixed = apply(&Topology::first(members, [TabletId(1)], 2), enable());
        let refused = mixed.require(Feature::ExactChanges, |_, member| member.build.features).unwrap_err();
        assert_eq!(refused.state(), SqlState::FEATURE_NOT_SUPPORTED);
        assert!(refused.hint().unwrap().starts_with("Upgrade b."), "{refused:?}");

        let upgraded = apply(&apply(&mixed, describe(Build::current())), enable());
        assert!(upgraded.is_enabled(Feature::ExactChanges));
        assert_eq!(apply(&apply(&upgraded, describe(baseline())), enable()).features, Features::supported());

        let invited = apply(&upgraded, Change::Invite { token: "t".into(), until: 1 });
        let refusal = |build| {
            let old = Newcomer { token: "t".into(), member: member("c", build) };
            invited.changed(&Change::Join(Box::new(old)), 0).unwrap_err()
        };
        assert!(refusal(baseline()).message().contains("is too old: it lacks corrected_results"));
        assert_eq!(refusal(Build::default()).hint(), Some(BASELINE_HINT));
        assert!(Topology::single("one", 1).is_enabled(Feature::ExactChanges));
    }

    #[test]
    fn the_baseline_needs_a_majority_of_the_members_and_of_the_system_tablet() {
        let members = Vec::from_iter(["a", "b", "c", "d", "e", "f", "g"].map(|name| member(name, Build::default())));
        // The first five nodes have the system tablet.
        let old = Topology::first(members, [TabletId::FIRST_REPLICATED], 3);
        let may_enable = |nodes: &[u32]| old.may_enable_baseline(&nodes.iter().copied().map(NodeId).collect());
        assert!(may_enable(&[1, 2, 3, 7]));
        assert!(!may_enable(&[1, 2, 3]) && !may_enable(&[1, 2, 6, 7]));

        let next = apply(&old.restored(old.clone()), Change::Invite { token: "t".into(), until: 1 });
        assert_eq!((old.features, next.features), (Features::default(), BASELINE));
    }
}
