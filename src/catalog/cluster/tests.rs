//! Choices as scripts under `testdata`. `DISTDB_REWRITE=1` writes what is found in place of what was expected.

use super::*;
use crate::base::golden::run_in;
use std::collections::BTreeSet;

const NOW: u64 = 1_000_000;
/// More changes than any of the scripts needs: a plan that never ends fails.
const CHANGES_MAX: usize = 500;

fn member(name: &str, cores: u16, folder: u64) -> Member {
    Member { folder, ..Member::new(name, ([10, 0, 0, 1], 5000).into(), cores) }
}

#[derive(Default)]
struct Script {
    topology: Topology,
    gone: BTreeSet<NodeId>,
}

impl Script {
    fn change(&mut self, change: &Change) -> String {
        let checked = |next: Option<Topology>| {
            next.map(|next| next.check_reach(change, &self.gone, &Default::default()).map(|()| next)).transpose()
        };
        match self.topology.changed(change, NOW).and_then(checked) {
            Ok(Some(next)) => {
                assert_eq!(next.version, self.topology.version + 1);
                self.topology = next;
                "changed\n".into()
            }
            Ok(None) => "nothing to do\n".into(),
            Err(error) => format!("{}: {}\nhint: {}\n", error.state(), error.message(), error.hint().unwrap_or("")),
        }
    }

    fn node(&self, name: &str) -> NodeId {
        self.topology.member(name).map(|(node, _)| node).unwrap()
    }

    fn seat(&self, text: &str) -> Seat {
        let (name, core) = text.split_once('/').unwrap();
        Seat { node: self.node(name), core: ShardId(core.parse().unwrap()) }
    }

    /// All moves there are to make, each of which is through before the next but a few.
    fn even_out(&mut self) -> String {
        let (mut copies, mut moves, mut leads, mut splits, mut merges) = (0, 0, 0, 0, 0);
        for _ in 0..CHANGES_MAX {
            if let Some(change) = plan(&self.topology, &self.gone, &self.gone) {
                match &change {
                    Change::Copy { .. } => copies += 1,
                    Change::Move { .. } => moves += 1,
                    Change::Split { .. } => splits += 1,
                    Change::Merge { .. } => merges += 1,
                    _ => leads += 1,
                }
                assert_eq!(self.change(&change), "changed\n", "{change:?}");
                continue;
            }
            let is_reshaped = |tablet: &Tablet| tablet.filled_from.or(tablet.emptied_into).is_some();
            let reshaped = self.topology.tablets.iter().find(|(_, tablet)| is_reshaped(tablet));
            let both = reshaped.map(|(id, tablet)| (*id, tablet.filled_from.or(tablet.emptied_into).unwrap()));
            if let Some((tablet, other)) = both {
                assert_eq!(self.change(&Change::Reshaped { tablet, other }), "changed\n");
                continue;
            }
            let under_way = self.topology.tablets.iter().find(|(_, tablet)| tablet.is_moving());
            let Some((tablet, there)) = under_way.map(|(id, tablet)| (*id, tablet.clone())) else {
                return format!(
                    "{copies} replicas added, {splits} splits, {merges} merges, {moves} replicas moved, {leads} leaders\n{}",
                    self.show()
                );
            };
            let voters = there.wanted.iter().map(Place::id).collect();
            assert_eq!(self.change(&Change::Settle { tablet, voters }), "changed\n");
        }
        panic!("it never ends:\n{}", self.show());
    }

    fn leads(&self, seat: Seat) -> usize {
        self.topology
            .tablets
            .values()
            .filter(|tablet| tablet.wanted.first().is_some_and(|first| first.seat == seat))
            .count()
    }

    fn show(&self) -> String {
        let load = self.topology.load();
        let lines = self.topology.members.iter().map(|(node, member)| {
            let cores = load.iter().filter(|(seat, _)| seat.node == *node).map(|(_, count)| count.to_string());
            let leads = (0..member.cores).map(|core| self.leads(Seat { node: *node, core: ShardId(core) }).to_string());
            let leads = leads.collect::<Vec<_>>().join("+");
            format!("{node} {}: {} on its cores, leads {leads}\n", member.name, cores.collect::<Vec<_>>().join("+"))
        });
        lines.collect()
    }

    /// The steps of a tablet's leader until there are no more. Replicas become complete one step after they have begun.
    fn steps(&self, tablet: TabletId) -> String {
        let tablet = &self.topology.tablets[&tablet];
        let founders = tablet.places().filter(|place| place.incarnation == 0);
        let mut standing = Standing { voters: founders.map(Place::id).collect(), ..Standing::default() };
        let mut text = String::new();
        for _ in 0..10 {
            let own = standing.voters[0];
            let step = next_step(tablet, &standing, own);
            text += &format!("{step:?}\n");
            match step {
                Step::Learn(place) => standing.learners.push(place.id()),
                Step::Wait if standing.complete != standing.learners => standing.complete = standing.learners.clone(),
                Step::Switch { come, go } => {
                    standing.learners.retain(|id| !come.contains(id));
                    standing.voters.extend(come);
                    standing.voters.retain(|id| !go.contains(id));
                }
                Step::Wait | Step::Settle | Step::HandOver(_) => return text,
            }
        }
        panic!("it never ends:\n{text}")
    }

    fn run(&mut self, command: &str) -> String {
        let words: Vec<&str> = command.split_whitespace().collect();
        let number = |word: &str| word.parse::<u32>().unwrap();
        match words[..] {
            ["begin", nodes, "nodes", cores, "cores", tablets, "tablets", copies, "copies"] => {
                let members = (1..=number(nodes)).map(|node| member(&format!("n{node}"), number(cores) as u16, 0));
                let tablets = (1..=number(tablets)).map(TabletId);
                self.gone.clear();
                self.topology = Topology::first(members.collect(), tablets, number(copies) as usize);
                self.show()
            }
            ["invite", token, until] => {
                self.change(&Change::Invite { token: token.into(), until: NOW + u64::from(number(until)) })
            }
            ["join", name, cores, token, folder] => {
                let member = member(name, number(cores) as u16, number(folder).into());
                self.change(&Change::Join(Box::new(Newcomer { token: token.into(), member })))
            }
            ["leave", name] => self.change(&Change::Leave { name: name.into() }),
            ["gone", name] => {
                self.gone.insert(self.node(name));
                "noted\n".into()
            }
            ["move", tablet, from, to] => {
                let (from, to) = (self.seat(from), self.seat(to));
                self.change(&Change::Move { tablet: TabletId(number(tablet)), from, to })
            }
            ["split", tablet] => self.change(&Change::Split { tablet: TabletId(number(tablet)), to: Vec::new() }),
            ["merge", tablet, "into", other] => {
                let (tablet, into) = (TabletId(number(tablet)), TabletId(number(other)));
                self.change(&Change::Merge { tablet, into })
            }
            ["reshaped", tablet, "with", other] => {
                let (tablet, other) = (TabletId(number(tablet)), TabletId(number(other)));
                self.change(&Change::Reshaped { tablet, other })
            }
            ["steps", tablet] => self.steps(TabletId(number(tablet))),
            ["jobs"] => jobs(&self.topology).iter().map(|job| format!("{}: {}\n", job.job, job.state)).collect(),
            ["plan"] => format!("{:?}", plan(&self.topology, &self.gone, &self.gone)),
            ["even", "out"] => self.even_out(),
            _ => panic!("what is \"{command}\"?"),
        }
    }
}

#[test]
fn choices() {
    let mut script = Script::default();
    run_in("src/catalog/cluster/testdata", "topology.txt", |command| script.run(command));
}

/// Whatever comes and goes: all copies stay on different nodes, nothing goes to who is leaving, and it comes to an end.
#[test]
fn every_cluster_comes_to_rest_in_balance() {
    for seed in 0..200u32 {
        let mut script = Script::default();
        let (nodes, cores, tablets) = (3 + seed % 4, 1 + seed % 3, 1 + seed * 7 % 40);
        script.run(&format!("begin {nodes} nodes {cores} cores {tablets} tablets 3 copies"));
        for newcomer in 0..1 + seed % 3 {
            script.run(&format!("invite t{newcomer} 10"));
            script.run(&format!("join x{newcomer} {} t{newcomer} 7", 1 + (seed + newcomer) % 4));
        }
        script.run("leave n1");
        script.even_out();
        assert!(script.topology.member("n1").is_none());
        for tablet in script.topology.tablets.values() {
            let nodes: BTreeSet<NodeId> = tablet.wanted.iter().map(|place| place.seat.node).collect();
            assert_eq!(nodes.len(), 3);
        }
        let leads = || script.topology.load().into_keys().map(|seat| script.leads(seat));
        assert!(leads().max() <= leads().min().map(|least| least + 2), "seed {seed}:\n{}", script.show());
    }
}

/// Nobody else could take the replicas that are on their way to a node which dies for good.
#[test]
fn replicas_stay_where_they_were_if_the_node_they_were_to_go_to_is_gone() {
    let mut script = Script::default();
    script.run("begin 3 nodes 1 cores 20 tablets 3 copies");
    let before = script.topology.tablets.clone();
    script.run("invite t 10");
    script.run("join n4 1 t 7");
    let plan_all = |script: &mut Script, gone: &BTreeSet<NodeId>, silent: &BTreeSet<NodeId>| {
        let mut changes = 0;
        while let Some(change) = plan(&script.topology, gone, silent) {
            assert_eq!(script.change(&change), "changed\n", "{change:?}");
            changes += 1;
            assert!(changes < CHANGES_MAX, "it never ends:\n{}", script.show());
        }
        changes
    };
    let (nobody, n4) = (BTreeSet::new(), BTreeSet::from([script.node("n4")]));
    assert_eq!(plan_all(&mut script, &nobody, &nobody), 4, "as many as may be under way");
    // They do not hold others up meanwhile.
    script.run("invite u 10");
    script.run("join n5 1 u 8");
    assert!(plan_all(&mut script, &nobody, &n4) >= 4);
    assert_eq!(script.run("leave n5"), "changed\n");
    let n5 = script.node("n5");
    plan_all(&mut script, &BTreeSet::from([n4.first().copied().unwrap(), n5]), &n4);
    for (id, tablet) in &script.topology.tablets {
        let nodes = |tablet: &Tablet| tablet.wanted.iter().map(Place::id).collect::<BTreeSet<_>>();
        assert_eq!(nodes(tablet), nodes(&before[id]), "the same replicas as before");
        assert!(!script.steps(*id).contains("Learn"));
    }
}

/// Of three nodes one may be lost before nothing can be changed any more, of five two.
#[test]
fn the_system_tablet_has_five_replicas_where_there_are_five_nodes() {
    const SYSTEM: TabletId = TabletId::FIRST_REPLICATED;
    let members = (1..=3).map(|node| member(&format!("n{node}"), 1, node)).collect();
    let mut script =
        Script { topology: Topology::first(members, [SYSTEM, TabletId(SYSTEM.0 + 1)], 3), ..Script::default() };
    let mut replicas_after = |change: &str| {
        if let Some(name) = change.strip_prefix("join ") {
            assert_eq!(script.run(&format!("invite {name} 10")), "changed\n");
            assert_eq!(script.run(&format!("join {name} 1 {name} 7")), "changed\n");
        } else {
            assert_eq!(script.run(change), "changed\n");
        }
        script.even_out();
        let others = script.topology.tablets.iter().filter(|(id, _)| **id != SYSTEM);
        assert!(others.map(|(_, tablet)| tablet.wanted.len()).all(|replicas| replicas == 3), "{change}");
        script.topology.tablets[&SYSTEM].wanted.len()
    };
    assert_eq!(["join n4", "join n5", "join n6"].map(&mut replicas_after), [3, 5, 5]);
    assert_eq!(["leave n1", "leave n2", "leave n3"].map(&mut replicas_after), [5, 4, 3]);
    assert!(script.run("leave n4").contains("2 nodes would be left for 3 replicas"));
    let leading = script.topology.describe_change(&Change::Lead { tablet: SYSTEM, node: NodeId(4) });
    assert_eq!(leading, "tablet 65536 is led by n4");
}

#[test]
fn a_topology_comes_back_from_its_bytes() {
    let mut script = Script::default();
    script.run("begin 3 nodes 2 cores 5 tablets 3 copies");
    script.run("invite t 10");
    let json = serde_json::to_string(&script.topology).unwrap();
    assert_eq!(serde_json::from_str::<Topology>(&json).unwrap(), script.topology);
    assert!(!json.contains("\"t\""), "a token can be read: {json}");
    let packed = rmp_serde::to_vec_named(&script.topology).unwrap();
    assert_eq!(rmp_serde::from_slice::<Topology>(&packed).unwrap(), script.topology);
}

#[test]
fn founders_stay_known_until_the_first_move_has_ended() {
    let (tablet, seat) = (TabletId(70_000), |node| Seat { node: NodeId(node), core: ShardId(0) });
    let founders = |topology: &Topology, tablet| topology.tablets[&tablet].founders().count();
    let first = Topology::first(vec![member("a", 1, 1), member("b", 1, 2), member("c", 1, 3)], [tablet], 2);
    let moving = first.changed(&Change::Move { tablet, from: seat(1), to: seat(3) }, NOW).unwrap().unwrap();
    let voters = moving.tablets[&tablet].wanted.iter().map(Place::id).collect();
    let moved = moving.changed(&Change::Settle { tablet, voters }, NOW).unwrap().unwrap();
    assert_eq!([&first, &moving, &moved].map(|topology| founders(topology, tablet)), [2, 2, 0]);
    // Its tablets have data, so they have no replica that may start empty.
    assert_eq!(founders(&Topology::grown(member("a", 1, 1), 1, 3, ClusterId(1)), TabletId(0)), 0);
}

#[test]
fn a_node_that_grew_into_a_cluster_of_one_moves_no_rows() {
    let mut topology = Topology::grown(member("a", 2, 1), 2, 3, Topology::default().id);
    let next = |topology: &Topology| plan(topology, &BTreeSet::new(), &BTreeSet::new());
    assert!(next(&topology).is_none());
    topology.members.insert(NodeId(2), member("b", 2, 2));
    assert!(next(&topology).is_some());
}

fn compact_cluster(cores: [u16; 3]) -> Script {
    let members = (1..).zip(cores).map(|(number, cores)| member(&format!("n{number}"), cores, number)).collect();
    let settings = Settings { starts_compact: true, ..Settings::default() };
    Script { topology: tablet_count::first_topology(members, 3, settings), ..Script::default() }
}

#[test]
fn equal_nodes_keep_one_tablet_per_core_until_another_joins() {
    let mut script = compact_cluster([2, 2, 2]);
    assert!(script.even_out().starts_with("0 replicas added, 0 splits, 0 merges, 0 replicas moved, 0 leaders"));
    let leaders = BTreeSet::from_iter(script.topology.tablets.values().skip(1).map(|tablet| tablet.wanted[0].seat));
    assert_eq!((script.topology.tablets.len(), leaders.len()), (1 + 6, 6));

    script.run("invite t 10");
    script.run("join x 2 t 7");
    script.even_out();
    let weights = Vec::from_iter(script.topology.tablets.values().skip(1).map(|tablet| tablet.partitions));
    assert!(weights.len() == 4 * 8 && weights.iter().all(|weight| [2, 4].contains(weight)), "{weights:?}");
}

#[test]
fn unequal_nodes_begin_with_tablets_to_balance() {
    assert_eq!(compact_cluster([2, 2, 1]).topology.tablets.len(), 1 + 4 * 5);
}
