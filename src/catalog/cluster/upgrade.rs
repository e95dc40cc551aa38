//! The feature gate of rolling upgrades.
//!
//! The topology has each member's [`Build`] and the set of enabled features, which only grows. A format-2 node drops both when it
//! rewrites or relays the topology. That is harmless: no feature is enabled while it is a member, and heartbeats restore the builds.

use super::{Member, Topology};
use crate::{
    base::{
        features::{Build, Feature, Features},
        ids::NodeId,
        sqlstate::SqlState,
    },
    error::{Error, Result},
};

const UPGRADE_HINT: &str = "Start it with the distdb that the other nodes run. An upgrade cannot be taken back.";

impl Topology {
    /// Whether all nodes support a feature, now and in the future.
    #[inline]
    pub fn is_enabled(&self, feature: Feature) -> bool {
        self.features.contains(feature)
    }

    /// Fails with 0A000 unless a feature is enabled. The hint names the nodes to upgrade.
    pub fn require(&self, feature: Feature) -> Result<()> {
        self.require_with(feature, |_, member| member.build.features)
    }

    /// The same for a caller that knows better than the topology what each member supports.
    pub fn require_with(&self, feature: Feature, supported: impl Fn(NodeId, &Member) -> Features) -> Result<()> {
        if self.is_enabled(feature) {
            return Ok(());
        }
        let outdated = self.live_members().filter(|(node, member)| !supported(*node, member).contains(feature));
        Err(not_enabled(feature, &outdated.map(|(_, member)| member.name.as_str()).collect::<Vec<_>>()))
    }

    /// Fails if a node with this build lacks an enabled feature.
    pub fn check_build(&self, name: &str, build: &Build) -> Result<()> {
        let missing = self.features.without(build.features);
        if missing.is_empty() {
            return Ok(());
        }
        let message = format!("the distdb of node \"{name}\" is too old: it lacks {missing}, which the cluster uses");
        Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint(UPGRADE_HINT))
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
pub(super) fn not_enabled(feature: Feature, outdated: &[&str]) -> Error {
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

    #[test]
    fn a_feature_is_enabled_when_all_have_it_and_then_stays() {
        let describe = |build| Change::Describe { node: NodeId(2), build: Box::new(build), hostname: None };
        let enable = || Change::Enable(Features::supported());
        let members = vec![member("a", Build::current()), member("b", Build::default())];
        let mixed = apply(&Topology::first(members, [TabletId(1)], 2), enable());
        let refused = mixed.require(Feature::NodeReplacement).unwrap_err();
        assert_eq!(refused.state(), SqlState::FEATURE_NOT_SUPPORTED);
        assert!(refused.hint().unwrap().starts_with("Upgrade b."), "{refused:?}");

        let upgraded = apply(&apply(&mixed, describe(Build::current())), enable());
        upgraded.require(Feature::NodeReplacement).unwrap();
        assert_eq!(apply(&apply(&upgraded, describe(Build::default())), enable()).features, Features::supported());

        let invited = apply(&upgraded, Change::Invite { token: "t".into(), until: 1 });
        let old = Newcomer { token: "t".into(), member: member("c", Build::default()) };
        let refused = invited.changed(&Change::Join(Box::new(old)), 0).unwrap_err();
        assert!(refused.message().contains("is too old: it lacks node_replacement"), "{refused}");
        assert!(Topology::single("one", 1).is_enabled(Feature::NodeReplacement));
    }
}
