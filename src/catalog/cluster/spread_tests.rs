//! The planner on pools of all kinds, by counts and by measurements.

use super::{failover::Action, *};
use crate::base::generate::Random;
use std::collections::BTreeSet;

const GIB: u64 = 1 << 30;
const CHANGES_MAX: usize = 3000;

/// A cluster in which every job succeeds.
struct Model {
    topology: Topology,
    silent: BTreeSet<NodeId>,
}

fn pools() -> [Pool; 6] {
    let kinds = [
        (Mode::Raft, None),
        (Mode::Raft, Some(1)),
        (Mode::Raft, Some(2)),
        (Mode::Leader, None),
        (Mode::Multi, None),
        (Mode::Multi, Some(2)),
    ];
    kinds.map(|(mode, copies)| Pool { mode, copies, ..Pool::default() })
}

fn member(number: u32, cores: u16) -> Member {
    Member { folder: number.into(), ..Member::new(&format!("n{number}"), ([10, 0, 0, 1], 5000).into(), cores) }
}

impl Model {
    fn of(topology: Topology) -> Model {
        let mut model = Model { topology, silent: BTreeSet::new() };
        pools().into_iter().for_each(|pool| model.apply(&Change::ClaimPool(pool)));
        model
    }

    fn new(nodes: u32, cores: u16) -> Model {
        let members = (1..=nodes).map(|number| member(number, cores)).collect();
        Model::of(tablet_count::first_topology(members, 3, Settings::default()))
    }

    fn apply(&mut self, change: &Change) {
        let next = self.topology.changed(change, 0).unwrap_or_else(|error| panic!("{change:?}: {error}"));
        self.topology = next.unwrap_or_else(|| panic!("{change:?} changes nothing"));
    }

    fn join(&mut self, number: u32, cores: u16) {
        self.apply(&Change::Invite { token: "t".into(), until: 1 });
        self.apply(&Change::Join(Box::new(Newcomer { token: "t".into(), member: member(number, cores) })));
    }

    /// The end of some job that can end.
    fn progress(&self) -> Option<Change> {
        let ended = self.topology.tablets.iter().find_map(|(&id, tablet)| {
            let voters = tablet.wanted.iter().map(Place::id).collect();
            match (tablet.filled_from.or(tablet.emptied_into), &tablet.leadership) {
                (Some(other), _) => Some(Change::Reshaped { tablet: id, other }),
                _ if tablet.is_surplus => {
                    Some(Change::RemoveTablets { tablets: vec![id], claims: self.topology.claims })
                }
                _ if !plan::is_in_flight(tablet, &self.silent) => None,
                (_, Some(state)) => Some(Change::Leadership(vec![(id, state.epoch, Action::Settle(voters))])),
                (_, None) => Some(Change::Settle { tablet: id, voters }),
            }
        });
        let finish = SpreadChange::Finish { since: self.topology.spread.due_since, absent: self.silent.clone() };
        ended.or_else(|| {
            (self.topology.spread.is_due() && is_settled(&self.topology, &self.silent))
                .then_some(Change::Spread(finish))
        })
    }

    /// Runs the planner to its end, and returns the number of its changes.
    fn settle(&mut self) -> usize {
        let mut planned = 0;
        for _ in 0..CHANGES_MAX {
            let next = plan(&self.topology, &BTreeSet::new(), &self.silent).inspect(|_| planned += 1);
            let Some(change) = next.or_else(|| self.progress()) else { return planned };
            self.apply(&change);
        }
        panic!("it never ends: {:?}", plan(&self.topology, &BTreeSet::new(), &self.silent));
    }

    /// The sum of a weight over the replicas of each core, given the tablet and whether the replica serves it.
    fn by_core(&self, weight: impl Fn(TabletId, &Tablet, bool) -> u64) -> Vec<u64> {
        let of_core = |seat| {
            let here = self.topology.places_at(seat).filter(|(id, ..)| *id != TabletId::FIRST_REPLICATED);
            here.map(|(id, it, place)| weight(id, it, it.mode == Mode::Multi || it.wanted[0] == *place)).sum::<u64>()
        };
        self.topology.usable_seats().into_iter().map(of_core).collect()
    }

    fn assert_even(&self, when: &str) {
        assert!(!self.topology.spread.is_due(), "{when}");
        for pool in pools() {
            let served = self.by_core(|_, it, serves| u64::from(it.pool == pool && it.partitions > 0 && serves));
            assert!(peak(&served) <= if pool == Pool::default() { 1.25 } else { 1.0 }, "{when}: {served:?} {pool:?}");
        }
    }

    /// Makes the change that these measurements call for. A swap must leave the planner nothing to undo.
    fn weigh(&mut self, usage: &Usage) -> bool {
        let Some(change) = weigh(&self.topology, usage, true) else { return false };
        self.apply(&change);
        let planned = self.settle();
        assert!(planned == 0 || !matches!(change, Change::Spread(SpreadChange::Swap { .. })), "after {change:?}");
        true
    }
}

/// The greatest as a multiple of the mean.
fn peak(values: &[u64]) -> f64 {
    (values.iter().max().unwrap() * values.len() as u64) as f64 / values.iter().sum::<u64>() as f64
}

#[test]
fn new_pools_are_even_without_a_move() {
    for (nodes, cores) in [(3, 1), (3, 2), (4, 1), (5, 1), (5, 3), (7, 2)] {
        let mut model = Model::new(nodes, cores);
        model.assert_even(&format!("{nodes} x {cores}"));
        let others = |model: &Model| {
            Vec::from_iter(model.topology.tablets.values().filter(|it| it.pool != Pool::default()).cloned())
        };
        let before = others(&model);
        model.settle();
        assert!(others(&model) == before, "{nodes} x {cores}");
    }
}

#[test]
fn every_pool_follows_the_nodes_up_and_down() {
    for (cores, waits) in [(1, true), (1, false), (2, true), (3, false)] {
        let mut model = Model::of(Topology::grown(member(1, cores), cores, 3, ClusterId(1)));
        for number in 2..=5 {
            model.join(number, cores);
            if waits || number == 5 {
                model.settle();
                model.assert_even(&format!("{number} nodes of {cores} cores"));
            }
        }
        for name in ["n1", "n4"] {
            model.apply(&Change::Leave { name: name.into() });
            model.settle();
            model.assert_even(&format!("{cores} cores, without {name}"));
        }
    }
}

#[test]
fn every_pool_follows_the_cores_up_and_down() {
    let mut model = Model::new(3, 1);
    for draining in [0, 1] {
        for node in (1..=3).map(NodeId) {
            model.apply(&Change::Resize { node, cores: 3, draining });
            model.settle();
        }
        model.assert_even(&format!("{draining} cores draining"));
    }
}

#[test]
fn spreading_goes_on_without_a_member_and_is_repeated_with_it() {
    let mut model = Model::new(4, 1);
    model.silent.insert(NodeId(2));
    (5..=6).for_each(|number| model.join(number, 1));
    model.settle();
    assert_eq!(model.topology.spread, Spread { absent: model.silent.clone(), ..Spread::default() });
    for pool in pools() {
        let served = model.by_core(|_, tablet, serves| u64::from(tablet.pool == pool && serves));
        assert!(served[4..].iter().all(|tablets| *tablets > 0), "{served:?} {pool:?}");
    }
    model.silent.clear();
    model.settle();
    model.assert_even("after the return");
    assert_eq!(model.topology.spread, Spread::default());
}

#[test]
fn an_older_cluster_spreads_once_it_is_upgraded() {
    let mut model = Model::new(3, 1);
    model.join(4, 1);
    // An older release added no tablets for a new node, and noted nothing.
    model.topology.spread = Spread::default();
    assert_eq!(model.topology.open_tablets(pools()[4]).len(), 3);
    model.settle();
    model.assert_even("after the upgrade");
}

/// The tablets that the first core leads are hot, those of the second core are large, and every measurement is off by up to 5 %.
#[test]
fn swaps_even_out_load_and_bytes_and_then_stop_despite_noise() {
    for seed in 0..8 {
        let (mut model, mut random, mut exact) =
            (Model::new(5 + seed as u32 % 4, 1), Random::new(seed, 1), Usage::default());
        model.settle();
        for (id, tablet) in model.topology.tablets.iter().skip(1).filter(|(_, it)| it.pool == Pool::default()) {
            let is_large = tablet.places().any(|place| place.seat.node == NodeId(2));
            exact.ops.insert(*id, if tablet.first_node() == Some(NodeId(1)) { 1000 } else { 200 + random.below(100) });
            exact.bytes.insert(*id, GIB * if is_large { 20 } else { 1 + random.below(3) });
        }
        let peaks = |model: &Model| {
            let ops = model.by_core(|id, _, serves| exact.ops.get(&id).copied().filter(|_| serves).unwrap_or(0));
            [peak(&ops), peak(&model.by_core(|id, _, _| exact.bytes.get(&id).copied().unwrap_or(0)))]
        };
        let (before, mut changed_in) = (peaks(&model), Vec::<u32>::new());
        assert_eq!(weigh(&model.topology, &exact, false), None);
        for round in 0..200 {
            let mut noisy = exact.clone();
            noisy
                .ops
                .values_mut()
                .chain(noisy.bytes.values_mut())
                .for_each(|it| *it = *it * (95 + random.below(11)) / 100);
            changed_in.extend(model.weigh(&noisy).then_some(round));
        }
        let story = format!("seed {seed}: from {before:?} to {:?} in the rounds {changed_in:?}", peaks(&model));
        assert!(before.iter().all(|peak| *peak > 1.5) && peaks(&model).iter().all(|peak| *peak < 1.5), "{story}");
        assert!(changed_in.len() <= 20 && changed_in.iter().filter(|round| **round >= 50).count() <= 2, "{story}");
    }
}

#[test]
fn one_hot_tablet_is_not_passed_around() {
    let model = Model::new(5, 1);
    let mut usage = Usage { ops: model.topology.tablets.keys().map(|id| (*id, 100)).collect(), ..Usage::default() };
    usage.ops.insert(TabletId(TabletId::FIRST_REPLICATED.0 + 1), 100_000);
    assert_eq!(weigh(&model.topology, &usage, true), None);
}

#[test]
fn a_node_that_is_short_of_space_sheds_replicas_and_gets_none_back_until_it_has_room() {
    let mut model = Model::new(5, 1);
    let stored = |model: &Model| model.by_core(|_, _, _| 1);
    let run = |model: &mut Model, disks: [u64; 5]| {
        let usage = |model: &Model| Usage {
            bytes: model.topology.tablets.keys().skip(1).map(|id| (*id, GIB)).collect(),
            free_bytes: (1..)
                .map(NodeId)
                .zip(disks.iter().zip(stored(model)).map(|(disk, used)| (disk - used) * GIB))
                .collect(),
            ..Usage::default()
        };
        (0..50)
            .filter(|_| {
                let measured = usage(model);
                model.weigh(&measured)
            })
            .count()
    };
    assert_eq!(stored(&model), [23; 5]);
    assert_eq!(run(&mut model, [24; 5]), 0, "no node has more room");
    assert_eq!(run(&mut model, [23, 100, 100, 100, 100]), 1 + 3);
    assert_eq!((stored(&model)[0], model.topology.spread.short_of_space.len()), (20, 1));
    assert_eq!(run(&mut model, [100; 5]), 1);
    assert_eq!(stored(&model), [23; 5]);
}
