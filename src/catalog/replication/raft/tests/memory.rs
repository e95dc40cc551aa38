//! An idle group is small, and a busy one keeps no more than somebody may need.

use super::super::{Duties, Group, GroupId, Membership, Message, Options, ReplicaId, RoleName, Stored};
use std::sync::Arc;

#[test]
fn the_structures_are_small() {
    // What a leader of three has on the heap besides, once it sleeps: its own part, two followers, two sorted lists.
    let leader = size_of::<super::super::leader::Leader>() + 2 * size_of::<super::super::progress::Progress>();
    let total = size_of::<Group>() + leader + 512;
    assert!(total < 2048, "{} + {leader}", size_of::<Group>());
    assert!(size_of::<Message>() <= 128, "{}", size_of::<Message>());
}

pub(super) fn three(options: Options) -> Vec<Group> {
    let members = Arc::new(Membership::new(&[1, 2, 3].map(ReplicaId::first), &[]));
    let options = Arc::new(options);
    (1..=3u32)
        .map(|id| {
            let stored = Stored { membership: members.clone(), ..Stored::default() };
            Group::new(options.clone(), GroupId(1), ReplicaId::first(id), id.into(), stored).unwrap()
        })
        .collect()
}

/// Three replicas elect a leader, then nothing happens: all fall asleep with nothing under way.
#[test]
fn idle_groups_sleep_and_wake() {
    let mut groups = three(Options::default());
    let mut duties = Duties::default();
    let mut quiet_ticks = 0;
    for _ in 0..200 {
        groups.iter_mut().for_each(Group::tick);
        let mut silent = true;
        while settle(&mut groups, &mut duties) {
            silent = false;
        }
        quiet_ticks = if silent { quiet_ticks + 1 } else { 0 };
    }
    assert!(groups.iter().all(|group| group.status().asleep));
    assert!(quiet_ticks > 100, "{quiet_ticks}");
    let leader = groups.iter().position(|group| group.status().role == RoleName::Leader).unwrap();
    groups[leader].propose("x".into()).unwrap();
    while settle(&mut groups, &mut duties) {}
    assert!(groups.iter().all(|group| group.status().commit == groups[leader].status().last.index));
    assert!(groups.iter().all(|group| !group.status().asleep));
}

#[test]
fn a_sleeping_leader_reports_no_follower_as_away() {
    let (mut groups, mut duties) = (three(Options { sleep_ticks: 40, ..Options::default() }), Duties::default());
    while groups[0].status().role != RoleName::Leader {
        groups[0].tick();
        while settle(&mut groups, &mut duties) {}
    }
    let mut tick_without_third = |ticks| {
        for _ in 0..ticks {
            groups[0].tick();
            while settle(&mut groups[..2], &mut duties) {}
        }
        (groups[0].is_asleep(), groups[0].followers().filter(|follower| follower.is_away).count())
    };
    assert_eq!(tick_without_third(25), (false, 1));
    assert_eq!(tick_without_third(25), (true, 0));
}

#[test]
fn entries_are_kept_until_all_have_them() {
    let (mut groups, mut duties, few) =
        (three(Options::default()), Duties::default(), 2 * Options::default().spread_bytes_max);
    while groups[0].status().role != RoleName::Leader {
        groups[0].tick();
        while settle(&mut groups, &mut duties) {}
    }
    let mut write = |groups: &mut [Group]| {
        for _ in 0..200 {
            groups[0].tick();
            groups[0].propose(vec![0; 1000].into()).unwrap();
            while settle(groups, &mut duties) {}
        }
        groups.iter().map(|group| group.status().log_bytes).collect::<Vec<_>>()
    };
    assert!(write(&mut groups).iter().all(|kept| *kept < few));
    assert!(write(&mut groups[..2]).iter().all(|kept| *kept > 200_000), "the third may want them of either");
    assert!(write(&mut groups).iter().all(|kept| *kept < few));
    assert_eq!(groups[2].status().last, groups[0].status().last);
}

/// Carries out all duties once; tells whether there were any.
fn settle(groups: &mut [Group], duties: &mut Duties) -> bool {
    settle_with(groups, duties, |_| {})
}

/// The same after `inspect` has seen, and perhaps changed, the duties of each replica.
pub(super) fn settle_with(groups: &mut [Group], duties: &mut Duties, mut inspect: impl FnMut(&mut Duties)) -> bool {
    let mut messages: Vec<Message> = Vec::new();
    let mut any = false;
    for group in groups.iter_mut() {
        any |= group.take(duties);
        inspect(duties);
        messages.append(&mut duties.messages);
        if let Some(write) = duties.write.take() {
            group.persisted(write.number);
        }
        if let Some(entry) = duties.apply.last() {
            group.applied(entry.id.index);
        }
        duties.clear();
    }
    for message in messages {
        if let Some(group) = groups.get_mut(message.to.node.0 as usize - 1) {
            group.step(message);
        }
    }
    any
}
