//! The first frames of a connection: who is who, and which version of the protocol is spoken.
//!
//! The side that connects says what it is, whom it means, and the versions it knows; the other answers with the highest
//! version that both know. Either refuses what does not fit, in words that the log of the other side shows. Nodes also compare
//! their builds ([`check_build`]); clients need not.

use super::{ANYBODY, Affiliation, Options, Peer, frame::Hello};
use crate::base::{
    features::{BASELINE_HINT, Build, Features},
    ids::{ClusterId, NodeId, ShardId},
    zone::Zone,
};

/// Why a connection is not wanted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Refusal(pub String);

/// What the first frame of a connection to that core of that node says.
pub(super) fn hello(options: &Options, boot: u64, own: &Affiliation, to: (NodeId, ShardId)) -> Hello {
    Hello {
        version_min: *options.versions.start(),
        version_max: *options.versions.end(),
        cluster: options.cluster.clone(),
        node: options.node.0,
        name: options.name.clone(),
        core: u32::from(options.core.0),
        boot,
        to_node: to.0.0,
        to_core: u32::from(to.1.0),
        folder: options.folder,
        cluster_id: own.cluster.0,
        terms: own.terms.to_string(),
        cores: u32::from(options.cores),
        release: options.build.version.clone(),
        features: options.build.features.0,
        enabled_features: own.features.0,
        encoding_min: u32::from(*options.build.encodings.start()),
        encoding_max: u32::from(*options.build.encodings.end()),
        zone: own.zone.map(String::from).unwrap_or_default(),
    }
}

/// The answer to a hello that is welcome.
pub(super) fn answer(options: &Options, boot: u64, own: &Affiliation, to: &Peer, version: u32) -> Hello {
    Hello { version_min: version, version_max: version, ..hello(options, boot, own, (to.node, to.core)) }
}

/// Who connects, and the version to speak with it.
pub(super) fn check(options: &Options, own: &Affiliation, hello: &Hello) -> Result<(Peer, u32), Refusal> {
    let peer = check_speaker(options, own, hello)?;
    let version = hello.version_max.min(*options.versions.end());
    if version < hello.version_min || !options.versions.contains(&version) {
        let message = format!(
            "node \"{}\" speaks the versions {} to {} of the protocol, this node {} to {}",
            hello.name,
            hello.version_min,
            hello.version_max,
            options.versions.start(),
            options.versions.end()
        );
        return Err(Refusal(message));
    }
    Ok((peer, version))
}

/// Whether the answer comes from whom it was asked of.
pub(super) fn check_answer(
    options: &Options,
    own: &Affiliation,
    (node, core): (NodeId, ShardId),
    hello: &Hello,
) -> Result<(Peer, u32), Refusal> {
    let peer = check_speaker(options, own, hello)?;
    if node != ANYBODY && peer.node == ANYBODY {
        return Err(Refusal(format!("node \"{}\" has not met all nodes of its new cluster yet", peer.name)));
    }
    if (node != ANYBODY && peer.node != node) || peer.core != core {
        let message = format!("core {} of node {} is there, not core {core} of node {node}", peer.core, peer.node);
        return Err(Refusal(message));
    }
    if hello.version_min != hello.version_max || !options.versions.contains(&hello.version_max) {
        return Err(Refusal(format!("node \"{}\" chose a version that was not offered", hello.name)));
    }
    Ok((peer, hello.version_max))
}

/// Whether who has answered is of the same cluster. The side that connects finds out, and says nothing more if not: so the
/// other one knows as much.
pub(super) fn check_cluster(own: &Affiliation, peer: &Peer) -> Result<(), Refusal> {
    let (theirs, ours) = (peer.affiliation.cluster, own.cluster);
    if theirs.differs(ours) {
        let message = format!("the data folder of node \"{}\" is of the cluster {theirs}, not of {ours}", peer.name);
        return Err(Refusal(message));
    }
    Ok(())
}

/// Whether a peer uses the baseline. Having it is not enough: release 0.4 acts like an older one until its cluster has enabled it.
fn check_baseline(Peer { name, build, affiliation, .. }: &Peer) -> Result<(), Refusal> {
    let is_in_older_cluster = affiliation.cluster != ClusterId::default() && !affiliation.features.has_baseline();
    let why = if !build.features.has_baseline() {
        "is too old: it is from before release 0.4"
    } else if is_in_older_cluster && !build.requires_baseline() {
        "is too old: it has not finished the upgrade to release 0.4"
    } else {
        return Ok(());
    };
    Err(Refusal(format!("the distdb of node \"{name}\" {why}. {BASELINE_HINT}")))
}

/// Whether two nodes share the baseline and an encoding, and each supports the features that the other knows to be enabled.
pub(super) fn check_build(options: &Options, own: &Affiliation, peer: &Peer) -> Result<(), Refusal> {
    check_baseline(peer)?;
    let sides =
        [(&*peer.name, &*peer.build, own.features), (&*options.name, &options.build, peer.affiliation.features)];
    for (name, build, enabled) in sides {
        let missing = enabled.without(build.features);
        if !missing.is_empty() {
            return Err(Refusal(format!(
                "the distdb of node \"{name}\" is too old: it lacks {missing}, which the cluster uses; upgrade that node"
            )));
        }
    }
    let (theirs, ours) = (&peer.build.encodings, &options.build.encodings);
    if theirs.end() < ours.start() || ours.end() < theirs.start() {
        return Err(Refusal(format!(
            "node \"{}\" reads the encodings {theirs:?} and node \"{}\" {ours:?}; upgrade one release at a time",
            peer.name, options.name
        )));
    }
    Ok(())
}

fn build_of(hello: &Hello) -> Build {
    let version = |number: u32| u8::try_from(number).unwrap_or(u8::MAX);
    let encodings = match hello.encoding_max {
        0 => Build::default().encodings,
        max => version(hello.encoding_min)..=version(max),
    };
    Build { version: hello.release.clone(), features: Features(hello.features), encodings, time_zones: None }
}

fn check_speaker(options: &Options, own: &Affiliation, hello: &Hello) -> Result<Peer, Refusal> {
    if hello.cluster != options.cluster {
        let (theirs, ours) = (&hello.cluster, &options.cluster);
        return Err(Refusal(format!("node \"{}\" is of cluster \"{theirs}\", not of \"{ours}\"", hello.name)));
    }
    // Before their numbers, which follow from the terms.
    let (theirs, ours) = (hello.terms.as_str(), &*own.terms);
    if !theirs.is_empty() && !ours.is_empty() && theirs != ours {
        let message = format!(
            "node \"{}\" is to begin a cluster of {theirs}, but node \"{}\" one of {ours}",
            hello.name, options.name
        );
        return Err(Refusal(message));
    }
    // Who has no number yet says so in its answer.
    let is_meant = options.node == ANYBODY || [options.node, ANYBODY].contains(&NodeId(hello.to_node));
    if !is_meant || hello.to_core != u32::from(options.core.0) {
        let message = format!(
            "node \"{}\" looks for core {} of node {}, but this is core {} of node {}",
            hello.name, hello.to_core, hello.to_node, options.core, options.node
        );
        return Err(Refusal(message));
    }
    let core = u16::try_from(hello.core).map_err(|_| Refusal(format!("there is no core {}", hello.core)))?;
    let cores = u16::try_from(hello.cores).map_err(|_| Refusal(format!("no node has {} cores", hello.cores)))?;
    Ok(Peer {
        node: NodeId(hello.node),
        name: hello.name.as_str().into(),
        core: ShardId(core),
        boot: hello.boot,
        folder: hello.folder,
        cores,
        affiliation: Affiliation {
            cluster: ClusterId(hello.cluster_id),
            terms: theirs.into(),
            features: Features(hello.enabled_features),
            zone: Zone::parse(&hello.zone),
        },
        build: build_of(hello).into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{base::features::BASELINE, observe::metrics::Registry};
    use std::ops::RangeInclusive;

    fn options(node: u32, versions: RangeInclusive<u32>) -> Options {
        let address = "127.0.0.1:1".parse().unwrap();
        let name = format!("node{node}");
        let options = Options::new((NodeId(node), &name), ShardId(0), "main", address, Registry::new().shard(0));
        Options { versions, ..options }
    }

    fn meet(one: RangeInclusive<u32>, other: RangeInclusive<u32>) -> Result<u32, Refusal> {
        let (one, other, none) = (options(1, one), options(2, other), Affiliation::default());
        let (peer, version) = check(&other, &none, &hello(&one, 7, &none, (NodeId(2), ShardId(0))))?;
        let answered = check_answer(&one, &none, (NodeId(2), ShardId(0)), &answer(&other, 8, &none, &peer, version))?;
        assert_eq!((answered.0.boot, answered.1), (8, version));
        Ok(version)
    }

    #[test]
    fn the_highest_version_that_both_know_is_spoken() {
        assert_eq!(meet(1..=3, 2..=5), Ok(3));
        assert_eq!(meet(2..=5, 1..=3), Ok(3));
        assert_eq!(meet(1..=1, 1..=2), Ok(1));
        assert!(meet(1..=2, 3..=4).unwrap_err().0.contains("speaks the versions 1 to 2"));
        assert!(meet(3..=4, 1..=2).is_err());
    }

    fn with_build(node: u32, features: Features, encodings: RangeInclusive<u8>) -> Options {
        Options { build: Build { features, encodings, ..Build::default() }, ..options(node, 1..=1) }
    }

    fn enabled(features: Features) -> Affiliation {
        Affiliation { cluster: ClusterId(10), features, ..Affiliation::default() }
    }

    /// What `other` makes of the build of `one`, which connects to it.
    fn admit(one: (&Options, &Affiliation), (other, own): (&Options, &Affiliation)) -> Result<(), Refusal> {
        check_build(other, own, &check(other, own, &hello(one.0, 7, one.1, (other.node, ShardId(0))))?.0)
    }

    #[test]
    fn a_node_is_refused_if_it_lacks_an_enabled_feature_or_a_common_encoding() {
        let (old, new) = (with_build(1, BASELINE, 4..=4), with_build(2, Features::supported(), 4..=5));
        let (newer, mixed) = (with_build(3, Features(u64::MAX), 5..=6), enabled(BASELINE));
        let upgraded = enabled(Features::supported());
        assert_eq!(admit((&old, &mixed), (&new, &mixed)), Ok(()));
        assert_eq!(admit((&new, &upgraded), (&newer, &mixed)), Ok(()));
        for refused in [admit((&old, &mixed), (&new, &upgraded)), admit((&new, &upgraded), (&old, &mixed))] {
            assert!(refused.unwrap_err().0.contains("node \"node1\" is too old: it lacks corrected_results"));
        }
        assert!(admit((&old, &mixed), (&newer, &mixed)).unwrap_err().0.contains("reads the encodings 4..=4"));
    }

    #[test]
    fn a_peer_is_refused_unless_it_uses_the_baseline() {
        let (some, outside) = (Features(BASELINE.0 >> 1), Affiliation::default());
        for own in [enabled(BASELINE), enabled(some), outside.clone()] {
            let meet = |features, theirs: &Affiliation| {
                admit((&with_build(1, features, 4..=4), theirs), (&options(2, 1..=1), &own))
            };
            for refused in [meet(Features(0), &outside), meet(some, &enabled(some)), meet(BASELINE, &enabled(some))] {
                assert!(refused.unwrap_err().0.ends_with(BASELINE_HINT));
            }
            assert_eq!(meet(BASELINE, &enabled(BASELINE)), Ok(()));
            assert_eq!(meet(BASELINE, &outside), Ok(()), "a node of 0.4 joins");
            assert_eq!(meet(Features::supported(), &enabled(some)), Ok(()), "it waits for a majority");
        }
    }

    #[test]
    fn strangers_and_wrong_doors_are_refused() {
        let (one, other, none) = (options(1, 1..=1), options(2, 1..=1), Affiliation::default());
        let asked = hello(&one, 7, &none, (NodeId(2), ShardId(0)));
        let refused = |hello: &Hello| check(&other, &none, hello).unwrap_err().0;
        assert!(refused(&Hello { to_core: 1, ..asked.clone() }).contains("looks for core 1 of node 2"));
        assert!(refused(&Hello { cluster: "else".into(), ..asked.clone() }).contains("is of cluster \"else\""));
        let third = answer(&options(3, 1..=1), 9, &none, &check(&other, &none, &asked).unwrap().0, 1);
        assert!(check_answer(&one, &none, (NodeId(2), ShardId(0)), &third).unwrap_err().0.contains("node 3 is there"));
    }

    #[test]
    fn nodes_of_two_clusters_or_with_two_plans_for_one_do_not_talk() {
        let (one, other) = (options(1, 1..=1), options(2, 1..=1));
        let of = |cluster: u64, terms: &str| Affiliation {
            cluster: ClusterId(cluster),
            terms: terms.into(),
            ..Affiliation::default()
        };
        // What node 1 learns when it connects to node 2.
        let meet = |ours: &Affiliation, theirs: &Affiliation| {
            let (peer, version) = check(&other, theirs, &hello(&one, 7, ours, (NodeId(2), ShardId(0))))?;
            let answered = answer(&other, 8, theirs, &peer, version);
            check_cluster(ours, &check_answer(&one, ours, (NodeId(2), ShardId(0)), &answered)?.0)
        };
        assert_eq!(meet(&of(10, ""), &of(10, "")), Ok(()));
        let refused = meet(&of(10, ""), &of(11, "")).unwrap_err().0;
        assert_eq!(
            refused,
            "the data folder of node \"node2\" is of the cluster 000000000000000b, not of 000000000000000a"
        );
        assert_eq!(meet(&of(0, "a, b"), &of(0, "a, b")), Ok(()));
        let refused = meet(&of(0, "a, b"), &of(0, "a, c")).unwrap_err().0;
        assert_eq!(refused, "node \"node1\" is to begin a cluster of a, b, but node \"node2\" one of a, c");
        // One of them comes late; whether it belongs there follows from more than this.
        assert_eq!(meet(&of(0, "a, b"), &of(10, "")), Ok(()));
    }
}
