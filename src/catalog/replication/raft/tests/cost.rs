//! The messages and log writes of a group with the options of a node.

use super::super::{Body, Duties, Group, Options, ReplicaId, RoleName};
use super::memory::{settle_with, three};

/// Three replicas, of which the first leads and knows its quickest follower.
fn elected(narrow_rounds: bool) -> Vec<Group> {
    let mut groups = three(Options { narrow_rounds, announce_commits: false, ..Options::default() });
    while groups[0].status().role != RoleName::Leader {
        groups[0].tick();
        cost(&mut groups);
    }
    groups[0].read_index(0);
    cost(&mut groups);
    groups
}

/// The messages and the writes until nothing is left to do.
fn cost(groups: &mut [Group]) -> (usize, usize) {
    cost_losing(groups, |_| false)
}

fn cost_losing(groups: &mut [Group], is_lost: fn(&Body) -> bool) -> (usize, usize) {
    let (mut messages, mut writes) = (0, 0);
    let mut count = |duties: &mut Duties| {
        messages += duties.messages.len();
        writes += usize::from(duties.write.is_some());
        duties.messages.retain(|message| !is_lost(&message.body));
    };
    while settle_with(groups, &mut Duties::default(), &mut count) {}
    (messages, writes)
}

#[test]
fn held_entries_share_the_messages_and_writes_of_others() {
    let mut groups = elected(true);
    for _ in 0..2 {
        groups[0].propose_held("before".into()).unwrap();
        assert_eq!(cost(&mut groups), (0, 0));
    }
    groups[0].propose("urgent".into()).unwrap();
    let last = groups[0].propose_held("after".into()).unwrap();
    assert_eq!(cost(&mut groups), (4, 3));
    assert_eq!(groups[0].status().applied, last.index);
}

#[test]
fn a_release_a_tick_and_a_transfer_each_commit_held_entries() {
    let transfer = |group: &mut Group| group.transfer_leadership(ReplicaId::first(2)).unwrap();
    let releases: [fn(&mut Group); 3] = [Group::release, Group::tick, transfer];
    for release in releases {
        let mut groups = elected(true);
        let held = groups[0].propose_held("held".into()).unwrap();
        release(&mut groups[0]);
        cost(&mut groups);
        assert!(groups[0].status().applied >= held.index);
    }
}

#[test]
fn a_round_after_a_commit_asks_one_follower_unless_it_is_widened() {
    let mut groups = elected(true);
    let written = groups[0].propose("x".into()).unwrap();
    cost(&mut groups);
    groups[0].read_index(1);
    assert_eq!(cost(&mut groups), (2, 0));
    groups[0].widen_next_round();
    groups[0].read_index(2);
    assert_eq!(cost(&mut groups), (4, 0));
    assert!(groups.iter().all(|group| group.status().applied == written.index));
}

#[test]
fn rounds_probe_for_a_lost_append_once_a_tick() {
    // The control: without the option, each round asks and probes both followers.
    for (narrow_rounds, expected) in [(true, [3, 2, 2]), (false, [6, 6, 6])] {
        let (mut groups, is_append) = (elected(narrow_rounds), |body: &Body| matches!(body, Body::Append { .. }));
        let lost = groups[0].propose("x".into()).unwrap();
        cost_losing(&mut groups, is_append);
        let messages = [1, 2, 3].map(|context| {
            groups[0].read_index(context);
            cost_losing(&mut groups, is_append).0
        });
        assert_eq!(messages, expected);
        (0..Options::default().heartbeat_ticks).for_each(|_| groups[0].tick());
        cost(&mut groups);
        assert!(groups.iter().all(|group| group.status().durable == lost.index));
    }
}
