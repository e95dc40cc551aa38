//! How a cluster begins: when all of its nodes have met, and mean the same.
//!
//! Each knows from its settings what the others know, but for the numbers of their data folders, which it hears when it meets
//! them. Then all have the same first topology, and the same number for the cluster, which follows from those of the folders:
//! nobody has to decide. Before that nobody has promised or stored anything. So nodes with different settings, and a folder
//! that is left from an earlier cluster, do no harm: they only keep the new one from beginning.

use super::{Member, Reads, Topology, change::digest, zones};
use crate::{
    base::{
        features::Build,
        ids::{ClusterId, NodeId},
        sqlstate::SqlState,
        zone::Zone,
    },
    error::{Error, Result},
};
use std::collections::BTreeMap;

/// What another node said of itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Met {
    /// Names its data folder.
    pub folder: u64,
    /// The cluster that it is of, if it is of one.
    pub cluster: ClusterId,
    /// It waits for the same cluster to begin.
    pub is_waiting: bool,
    pub build: Build,
    pub zone: Option<Zone>,
}

impl Topology {
    /// Whether its nodes have met.
    pub fn has_begun(&self) -> bool {
        self.version > 0
    }

    /// All nodes, as `--cluster-nodes` names them.
    pub fn list(&self) -> String {
        let nodes = self.members.values().map(|member| format!("{}@{}", member.name, member.address()));
        nodes.collect::<Vec<_>>().join(",")
    }

    /// What the nodes that a cluster begins with must agree on, in words.
    pub fn terms(&self) -> String {
        let cores: Vec<String> = self.members.values().map(|member| member.cores.to_string()).collect();
        let cores = match &cores[..] {
            [first, others @ ..] if others.iter().all(|other| other == first) => format!("{first} cores each"),
            _ => format!("{} cores", cores.join(", ")),
        };
        let reads = if self.settings.reads == Reads::Lease { ", read by lease" } else { "" };
        let tablets = if self.settings.starts_compact { ", one partition per core" } else { "" };
        format!("{} with {cores} and {} copies{reads}{tablets}", self.list(), self.copies)
    }

    /// Those whose data folders a new cluster does not know.
    fn others(&self) -> impl Iterator<Item = (&NodeId, &Member)> {
        self.members.iter().filter(|(_, member)| member.folder == 0)
    }

    /// The cluster as it begins; `None` if somebody is missing. Fails if the others have begun with another folder of this node.
    pub fn begin(&self, met: &BTreeMap<NodeId, Met>) -> Result<Option<Topology>> {
        if self.others().any(|(node, _)| !met.contains_key(node)) {
            return Ok(None);
        }
        let mut begun = Topology { version: 1, ..self.clone() };
        for (node, met) in met {
            begun.members.entry(*node).and_modify(|member| {
                (member.folder, member.build, member.zone) = (met.folder, met.build.clone(), met.zone)
            });
        }
        begun.features = begun.common_features();
        zones::place_founders(&mut begun);
        // Nodes that have seen other zones have chosen other voters, and must not take each other for one cluster.
        let zone = |member: &Member| member.zone.map(|zone| format!("@{zone}")).unwrap_or_default();
        let folders: String = begun.members.values().map(|it| format!(" {:x}{}", it.folder, zone(it))).collect();
        let digest = digest(&(self.terms() + &folders));
        begun.id = ClusterId(digest.first_chunk().map_or(0, |first| u64::from_be_bytes(*first)));
        if met.values().all(|met| met.is_waiting || met.cluster == begun.id) {
            return Ok(Some(begun));
        }
        // Who waits, too, waits for those that are of another cluster.
        if met.values().any(|met| met.is_waiting) {
            return Ok(None);
        }
        let own = self.members.values().find(|member| member.folder != 0).map_or("", |member| &member.name);
        let or_zone = if zones::are_used(&begun) { ", or a --zone has changed during the bootstrap" } else { "" };
        Err(other_folder(own).with_detail(format!("This directory is new{or_zone}: {}.", self.awaited(met))))
    }

    /// Whom a new cluster waits for, in words.
    pub fn awaited(&self, met: &BTreeMap<NodeId, Met>) -> String {
        let awaited = self.others().filter_map(|(node, member)| match met.get(node) {
            None => Some(format!("{} was not met yet", member.name)),
            Some(met) if !met.is_waiting => Some(format!("{} is of the cluster {} already", member.name, met.cluster)),
            Some(_) => None,
        });
        awaited.collect::<Vec<_>>().join(", ")
    }

    /// Fails if so many nodes are of other clusters that this one can have no majority.
    pub fn check_company(&self, met: &BTreeMap<NodeId, Met>) -> Result<()> {
        let is_stranger = |member: &Member, met: &Met| match self.id.0 != 0 && met.cluster.0 != 0 {
            true => met.cluster != self.id,
            false => !member.has(met.folder),
        };
        let strangers = self.members.iter().filter_map(|(node, member)| {
            let met = met.get(node).filter(|met| is_stranger(member, met))?;
            Some(match met.is_waiting {
                true => format!("{} is to begin a new one", member.name),
                false => format!("{} is of the cluster {}", member.name, met.cluster),
            })
        });
        let strangers: Vec<String> = strangers.collect();
        if (self.members.len() - strangers.len()) * 2 > self.members.len() {
            return Ok(());
        }
        let message =
            format!("the data directory of this node belongs to the cluster {}, but {}", self.id, strangers.join(", "));
        Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint(
            "If the directory is left from an earlier cluster, start this node with an empty --data-dir. \
             If not, start the others with the directories that they had.",
        ))
    }
}

/// A node is not the one that its cluster knows by this name.
pub(super) fn other_folder(name: &str) -> Error {
    let message = format!("the cluster knows node \"{name}\" with a different data directory");
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint(format!(
        "Start it with the directory that it had. If that is lost, run `distdb node replace {name}`, and start this node again."
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{
        features::{BASELINE, Features},
        ids::TabletId,
    };

    const FOLDERS: [u64; 3] = [100, 200, 300];

    /// What a node with this folder knows before it has met others.
    fn alone(number: usize, folder: u64) -> Topology {
        let member = |(other, name): (usize, &&str)| Member {
            folder: if other == number { folder } else { 0 },
            ..Member::new(name, ([10, 0, 0, 1], 5000 + other as u16).into(), 2)
        };
        Topology::first(["a", "b", "c"].iter().enumerate().map(member).collect(), [TabletId(1)], 3)
    }

    fn waiting(folder: u64) -> Met {
        Met { folder, cluster: ClusterId(0), is_waiting: true, build: Build::current(), zone: None }
    }

    fn member_of(cluster: ClusterId, folder: u64) -> Met {
        Met { folder, cluster, is_waiting: false, build: Build::current(), zone: None }
    }

    fn met<const N: usize>(others: [(u32, Met); N]) -> BTreeMap<NodeId, Met> {
        others.into_iter().map(|(node, met)| (NodeId(node), met)).collect()
    }

    fn begun() -> Topology {
        alone(0, FOLDERS[0]).begin(&met([(2, waiting(200)), (3, waiting(300))])).unwrap().expect("all are there")
    }

    #[test]
    fn nodes_that_would_begin_with_other_tablets_do_not_agree() {
        let mut compact = alone(0, FOLDERS[0]);
        compact.settings.starts_compact = true;
        assert_ne!(compact.terms(), alone(1, FOLDERS[1]).terms());
        let others = met([(2, member_of(begun().id, 200)), (3, member_of(begun().id, 300))]);
        compact.begin(&others).unwrap_err();
    }

    #[test]
    fn all_begin_the_same_cluster_when_all_have_met() {
        let (first, second, third) = (alone(0, FOLDERS[0]), alone(1, FOLDERS[1]), alone(2, FOLDERS[2]));
        assert_eq!(first.terms(), "a@10.0.0.1:5000,b@10.0.0.1:5001,c@10.0.0.1:5002 with 2 cores each and 3 copies");
        assert_eq!(first.terms(), second.terms());
        let some = met([(2, waiting(200))]);
        assert_eq!((first.begin(&some).unwrap(), first.awaited(&some)), (None, "c was not met yet".into()));
        let begun = begun();
        assert!(begun.has_begun() && !first.has_begun() && begun.id != ClusterId(0));
        assert_eq!(second.begin(&met([(1, waiting(100)), (3, waiting(300))])).unwrap().as_ref(), Some(&begun));
        // The last one meets those that are at work already.
        let late = third.begin(&met([(1, member_of(begun.id, 100)), (2, member_of(begun.id, 200))]));
        assert_eq!(late.unwrap().as_ref(), Some(&begun));
        let other = first.begin(&met([(2, waiting(200)), (3, waiting(301))])).unwrap().unwrap();
        assert_ne!(other.id, begun.id);
        let build = Build { features: BASELINE, ..Build::current() };
        let mixed = first.begin(&met([(2, waiting(200)), (3, Met { build, ..waiting(300) })]));
        assert_eq!((mixed.unwrap().unwrap().features, begun.features), (BASELINE, Features::supported()));
    }

    #[test]
    fn nodes_that_have_seen_different_zones_begin_different_clusters() {
        let with_zone = |name: &str| {
            let others = met([(2, Met { zone: Zone::parse(name), ..waiting(200) }), (3, waiting(300))]);
            alone(0, FOLDERS[0]).begin(&others).unwrap().unwrap()
        };
        assert_ne!(with_zone("a").id, with_zone("b").id);
    }

    #[test]
    fn who_lost_its_folder_is_told_so() {
        let begun = begun();
        let others = met([(1, member_of(begun.id, 100)), (2, member_of(begun.id, 200))]);
        let error = alone(2, 301).begin(&others).unwrap_err();
        assert_eq!(error.message(), "the cluster knows node \"c\" with a different data directory");
        assert!(error.detail().unwrap().contains(&format!("a is of the cluster {} already", begun.id)), "{error}");
        // Its cluster goes on.
        assert!(begun.check_company(&met([(2, member_of(begun.id, 200)), (3, waiting(301))])).is_ok());
    }

    #[test]
    fn a_folder_of_an_earlier_cluster_keeps_a_new_one_from_beginning() {
        let old = begun();
        let seen = met([(2, waiting(201)), (3, member_of(old.id, 300))]);
        let new = alone(0, 101);
        assert_eq!(new.begin(&seen).unwrap(), None);
        assert_eq!(new.awaited(&seen), format!("c is of the cluster {} already", old.id));
        // One stranger may be wrong, two of three are not.
        assert!(old.check_company(&met([(1, waiting(101))])).is_ok());
        let error = old.check_company(&met([(1, waiting(101)), (2, member_of(ClusterId(7), 201))])).unwrap_err();
        let expected = format!(
            "the data directory of this node belongs to the cluster {}, but a is to begin a new one, b is of the cluster {}",
            old.id,
            ClusterId(7)
        );
        assert_eq!(error.message(), expected);
    }
}
