//! The pure parts against simple models.

use super::{
    merkle::{self, RangeHash},
    proto::{OperationId, Run, Summary},
    relay::Relay,
    *,
};
use crate::base::{
    generate::Generator,
    ids::NodeId,
    modes::{Graph, Links},
    time::Timestamp,
};
use std::collections::BTreeSet;

fn id(node: u32, sequence: u64) -> OperationId {
    OperationId { node, sequence }
}

fn members(set: &AppliedSet) -> BTreeSet<(u32, u64)> {
    set.runs().flat_map(|run| (run.first..=run.last).map(move |sequence| (run.node, sequence))).collect()
}

fn any_set(random: &mut Generator) -> (AppliedSet, BTreeSet<(u32, u64)>) {
    let (mut set, mut model) = (AppliedSet::default(), BTreeSet::new());
    for _ in 0..random.below(12) {
        let (node, first) = (random.below(2) as u32, 1 + random.below(30) as u64);
        let run = Run { node, first, last: first + random.below(7) as u64 - 1 };
        let all = (run.first..=run.last).map(|sequence| (node, sequence));
        if random.below(4) == 0 {
            set.remove_run(run);
            model = &model - &all.collect();
        } else {
            set.insert_run(run);
            model.extend(all);
        }
    }
    (set, model)
}

#[test]
fn applied_sets_behave_like_sets() {
    let mut random = Generator::new(1);
    for _ in 0..3000 {
        let ((left, left_model), (right, right_model)) = (any_set(&mut random), any_set(&mut random));
        assert_eq!((members(&left), left.len()), (left_model.clone(), left_model.len() as u64));
        assert_eq!(members(&left.difference(&right)), &left_model - &right_model);
        assert_eq!(members(&left.intersection(&right)), &left_model & &right_model);
        assert_eq!(left.covers(&right), left_model.is_superset(&right_model));
        assert!((0..40).all(|sequence| left.contains(id(1, sequence)) == left_model.contains(&(1, sequence))));
        let (mut both, mut singly) = (left.clone(), AppliedSet::default());
        both.union(&right);
        left_model.union(&right_model).for_each(|&(node, sequence)| singly.insert(id(node, sequence)));
        assert_eq!(both, singly, "equal sets have equal runs");
    }
}

#[test]
fn a_late_operation_is_not_hidden_by_a_newer_one() {
    let (mut set, second) = (AppliedSet::default(), 1 << 40);
    [1, 2, 3, 5].into_iter().for_each(|sequence| set.insert(id(7, sequence)));
    assert!(!set.contains(id(7, 4)) && !set.covers(&AppliedSet::up_to(&[id(7, 5)])));
    assert_eq!((set.last_seen(), set.highest()), (vec![(NodeId(7), 3)], vec![id(7, 5)]));
    assert_eq!([set.next_of((NodeId(7), 0)), set.next_of((NodeId(7), 1))], [id(7, 6), id(7, second + 1)]);
    set.insert(id(7, second + 1));
    assert_eq!(set.highest(), [id(7, 5), id(7, second + 1)]);
    assert_eq!(AppliedSet::up_to(&[id(7, second + 2), id(8, 0)]).len(), 2);
}

#[test]
fn live_replicas_stay_connected_in_every_topology() {
    let names = ["a", "b", "c", "d", "e"];
    let edge = |from: &str, to: &str| (from.to_owned(), BTreeSet::from([to.to_owned()]));
    // "gone" has left the cluster, and "d" and "e" have joined since.
    let graph = Graph([edge("a", "gone"), edge("gone", "c"), edge("c", "b"), edge("b", "a")].into());
    let relay = |links| Relay { links, graph: Some(&graph), members: names.to_vec() };
    let targets = |links, own| Vec::from_iter(relay(links).targets(own, |name| names.contains(&name))).concat();
    assert_eq!(
        [targets(Links::Mesh, "b"), targets(Links::Ring, "e"), targets(Links::Graph(0), "a")],
        ["acde", "a", "cde"]
    );
    assert_eq!([targets(Links::Star, "a"), targets(Links::Star, "c")], ["bcde", "a"]);
    for (links, mask) in
        [Links::Ring, Links::Star, Links::Graph(0)].into_iter().flat_map(|it| (1..32).map(move |mask| (it, mask)))
    {
        let live: BTreeSet<&str> = (0..5).filter(|bit| mask >> bit & 1 == 1).map(|bit| names[bit]).collect();
        for origin in &live {
            let mut reached = BTreeSet::from([*origin]);
            for _ in &live {
                let next = reached.iter().flat_map(|node| relay(links).targets(node, |name| live.contains(name)));
                reached = &reached | &next.collect();
            }
            assert_eq!(reached, live, "{links:?}");
        }
    }
}

/// Three replicas write, deliver and exchange summaries at random. Tells whether a mark was ever reached while an operation that
/// some replica made without knowing an operation below that mark was still on its way, and the highest mark.
fn purges_early(seed: u64, counts_any_summary: bool) -> (bool, u64) {
    let mut random = Generator::new(seed);
    let (mut applied, mut clocks) = (vec![AppliedSet::default(); 3], [0; 3]);
    let mut views: [Stability; 3] = Default::default();
    let (mut operations, mut highest): (Vec<(OperationId, u64, AppliedSet)>, u64) = (Vec::new(), 0);
    let peers =
        |own: usize| (0..3).filter(|node| *node != own).map(|node| (NodeId(node as u32), 0)).collect::<Vec<_>>();
    for _ in 0..400 {
        let (own, other) = (random.below(3), random.below(3));
        let missing: Vec<_> = operations.iter().filter(|(id, ..)| !applied[own].contains(*id)).collect();
        match random.below(8) {
            0 => {
                let id = applied[own].next_of((NodeId(own as u32), 0));
                clocks[own] += 1;
                applied[own].insert(id);
                operations.push((id, clocks[own], applied[own].clone()));
            }
            1..=3 if !missing.is_empty() => {
                let (id, stamp, _) = missing[random.below(missing.len())];
                applied[own].insert(*id);
                clocks[own] = clocks[own].max(*stamp);
            }
            _ if own != other => {
                let complete = views[other].complete(&peers(other), Timestamp(clocks[other])).0;
                let runs = applied[other].runs().filter(|_| !counts_any_summary).collect();
                let summary = Summary {
                    node: other as u32,
                    applied: runs,
                    promise: clocks[other],
                    complete,
                    ..Summary::default()
                };
                views[own].note(&summary, &applied[own]);
            }
            _ => {}
        }
        let mark = views[own].mark(&peers(own), Timestamp(clocks[own])).0;
        highest = highest.max(mark);
        for (stable, ..) in operations.iter().filter(|(_, stamp, _)| *stamp <= mark) {
            let is_late = |(id, _, knew): &(_, _, AppliedSet)| !knew.contains(*stable) && !applied[own].contains(*id);
            if operations.iter().any(is_late) || !applied.iter().all(|set| set.contains(*stable)) {
                return (true, highest);
            }
        }
    }
    (false, highest)
}

#[test]
fn nothing_concurrent_arrives_after_the_mark() {
    for seed in 0..20 {
        let (is_early, highest) = purges_early(seed, false);
        assert!(!is_early && highest > 5, "seed {seed}: {highest}");
    }
    assert!((0..20).any(|seed| purges_early(seed, true).0), "the control must fail");
}

#[test]
fn range_hashes_add_up_and_tell_records_apart() {
    let hash = |records: &[(&str, &str)]| {
        let mut hash = RangeHash::default();
        records.iter().for_each(|(key, record)| hash.add(key.as_bytes(), record.as_bytes()));
        hash
    };
    let whole = hash(&[("a", "1"), ("b", "2")]);
    assert_eq!(whole.sum, hash(&[("a", "1")]).sum.wrapping_add(hash(&[("b", "2")]).sum));
    assert_eq!(whole.segment(b"b").range_hash(), whole);
    let spans = [whole, hash(&[("a", "2"), ("b", "1")]), hash(&[])].map(|own| merkle::next_span(4096, whole, own));
    assert_eq!(spans, [None, Some(64), Some(0)]);
}
