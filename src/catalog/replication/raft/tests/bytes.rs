//! Messages and records survive being bytes; arbitrary bytes are refused or read, and never stop the process.

use super::super::random::Random;
use super::super::{
    Body, Entry, EntryId, GroupId, HardState, Index, Membership, Message, Payload, ReplicaId, Snapshot,
};
use super::super::{Term, Write, WriteNumber, decode};
use crate::base::{golden::hexadecimal, ids::NodeId, limits};
use crate::declared::Declared;
use bytes::Bytes;
use std::sync::Arc;

/// A number of any size, edges often.
fn number(random: &mut Random) -> u64 {
    match random.below(4) {
        0 => [0, 127, 128, u64::MAX][random.below(4) as usize],
        1 => random.below(300),
        _ => random.next() >> random.below(64),
    }
}

fn replica(random: &mut Random) -> ReplicaId {
    ReplicaId { node: NodeId(number(random) as u32), incarnation: number(random) as u32 }
}

fn id(random: &mut Random) -> EntryId {
    EntryId { term: Term(number(random)), index: Index(number(random)) }
}

fn membership(random: &mut Random) -> Arc<Membership> {
    let mut replicas: Vec<ReplicaId> = (0..9).map(|_| replica(random)).collect();
    replicas.sort_unstable();
    replicas.dedup();
    let (voters, learners) = replicas.split_at(1 + random.below(replicas.len() as u64 - 1) as usize);
    let outgoing = if random.below(2) == 0 { voters[..1].to_vec() } else { Vec::new() };
    Arc::new(Membership { voters: voters.to_vec(), outgoing, learners: learners.to_vec() })
}

fn snapshot(random: &mut Random) -> Box<Snapshot> {
    let id = EntryId::new(random.below(1000), number(random) >> 2);
    Box::new(Snapshot { id, membership: membership(random), handle: number(random) })
}

fn entries(random: &mut Random, previous: EntryId) -> Vec<Entry> {
    let mut before = previous;
    let mut entries = Vec::new();
    for _ in 0..random.below(5) {
        before = EntryId { term: Term(before.term.0 + random.below(2)), index: before.index.next() };
        let payload = match random.below(4) {
            0 => Payload::Noop,
            1 => Payload::Membership(membership(random)),
            _ => Payload::Command(vec![random.next() as u8; random.below(300) as usize].into()),
        };
        entries.push(Entry { id: before, payload });
    }
    entries
}

fn message(random: &mut Random) -> Message {
    let previous = EntryId::new(random.below(1000), random.below(1 << 40));
    let body = match random.below(15) {
        0 => Body::PreVote { last: id(random) },
        1 => Body::PreVoteAnswer { granted: random.below(2) == 0 },
        2 => Body::Vote { last: id(random), transfer: random.below(2) == 0 },
        3 => Body::VoteAnswer { granted: random.below(2) == 0 },
        4 | 5 => {
            let (commit, everywhere) = (Index(number(random)), Index(number(random)));
            Body::Append { previous, commit, everywhere, entries: entries(random, previous) }
        }
        6 => Body::AppendAccepted { last: Index(number(random)) },
        7 => Body::AppendRefused { previous: Index(number(random)), hint: id(random) },
        8 => Body::Heartbeat { commit: Index(number(random)), round: number(random) },
        9 => Body::HeartbeatAnswer { round: number(random) },
        10 => Body::Sleep { last: id(random) },
        11 => Body::Awake,
        12 => Body::Install(snapshot(random)),
        13 => Body::TimeoutNow,
        _ if random.below(2) == 0 => Body::ReadIndex { context: number(random) },
        _ => {
            let index = (random.below(2) == 0).then(|| Index(number(random)));
            Body::ReadIndexAnswer { context: number(random), index }
        }
    };
    let (from, to) = (replica(random), replica(random));
    Message { group: GroupId(number(random)), from, to, term: Term(u64::MAX >> 2), body }
}

fn record(random: &mut Random) -> Write {
    let previous = EntryId::new(random.below(1000), random.below(1 << 40));
    let vote = (random.below(2) == 0).then(|| replica(random));
    Write {
        number: WriteNumber(0),
        hard_state: HardState { term: Term(number(random)), vote, commit: Index(number(random)) },
        snapshot: (random.below(3) == 0).then(|| snapshot(random)),
        truncate_from: (random.below(3) == 0).then(|| Index(number(random))),
        entries: entries(random, previous),
    }
}

/// Cuts bytes short and damages them; gives each damaged text to a reader, which must come back.
fn damage(random: &mut Random, bytes: &[u8], read: impl Fn(Bytes)) {
    for _ in 0..4 {
        let mut damaged = bytes.to_vec();
        match random.below(3) {
            0 => damaged.truncate(random.below(bytes.len() as u64) as usize),
            1 => damaged.push(random.next() as u8),
            _ => {
                let at = random.below(bytes.len() as u64) as usize;
                damaged[at] = [0, 0xff, 0x80, random.next() as u8][random.below(4) as usize];
            }
        }
        read(damaged.into());
    }
}

fn encoded(message: &Message) -> Bytes {
    let mut bytes = Vec::new();
    message.encode(&mut bytes);
    bytes.into()
}

#[test]
fn messages_come_back() {
    let mut random = Random::new(1);
    for _ in 0..4000 {
        let message = message(&mut random);
        let bytes = encoded(&message);
        assert_eq!(decode(&bytes.repeat(2).into()).unwrap(), [message.clone(), message]);
        assert!(decode(&bytes.slice(..bytes.len() - 1)).is_err());
        damage(&mut random, &bytes, |bytes| crate::replication::raft::round_trip::check(&bytes));
    }
}

#[test]
fn messages_pass_through_another_protobuf_implementation() {
    let (mut random, parcel) = (Random::new(4), Declared::new("raft", "Parcel"));
    for _ in 0..500 {
        let message = message(&mut random);
        let (_, again) = parcel.read(&encoded(&message));
        assert_eq!(decode(&again.into()).unwrap(), [message]);
    }
}

fn with_body(body: Body) -> Message {
    let [from, to] = [2, 4].map(|node| ReplicaId { node: NodeId(node), incarnation: node + 1 });
    Message { group: GroupId(1), from, to, term: Term(6), body }
}

fn append(payloads: Vec<Payload>) -> Body {
    let entries = (3..).zip(payloads).map(|(index, payload)| Entry { id: EntryId::new(1, index), payload }).collect();
    Body::Append { previous: EntryId::new(1, 2), commit: Index(3), everywhere: Index(4), entries }
}

#[test]
fn each_value_has_the_field_that_the_proto_file_names() {
    let (last, parcel) = (EntryId::new(1, 2), Declared::new("raft", "Parcel"));
    let [voters, outgoing, learners] = [1, 2, 3].map(|node| vec![ReplicaId::first(node)]);
    let membership = Arc::new(Membership { voters, outgoing, learners });
    for (body, expected) in [
        (
            append(vec![Payload::Noop, Payload::Command("row".into())]),
            "append=(previous_term=1 previous_index=2 commit=3 everywhere=4 \
             entries=(term=1 index=3 noop=()),(term=1 index=4 command=row))",
        ),
        (Body::AppendAccepted { last: Index(1) }, "append_accepted=(last_index=1)"),
        (
            Body::AppendRefused { previous: Index(3), hint: last },
            "append_refused=(hint_term=1 hint_index=2 previous_index=3)",
        ),
        (Body::Heartbeat { commit: Index(1), round: 2 }, "heartbeat=(commit=1 round=2)"),
        (Body::HeartbeatAnswer { round: 2 }, "heartbeat_answer=(round=2)"),
        (Body::Sleep { last }, "sleep=(term=1 index=2)"),
        (Body::Awake, "awake=()"),
        (Body::ReadIndex { context: 1 }, "read_index=(context=1)"),
        (
            Body::ReadIndexAnswer { context: 1, index: Some(Index(2)) },
            "read_index_answer=(context=1 index=2 has_index=true)",
        ),
        (Body::PreVote { last }, "pre_vote=(term=1 index=2)"),
        (Body::PreVoteAnswer { granted: true }, "pre_vote_answer=(granted=true)"),
        (Body::Vote { last, transfer: true }, "vote=(last_term=1 last_index=2 transfer=true)"),
        (Body::VoteAnswer { granted: true }, "vote_answer=(granted=true)"),
        (
            Body::Install(Box::new(Snapshot { id: last, membership, handle: 3 })),
            "install=(last_term=1 last_index=2 handle=3 \
             membership=(voters=(node=1) outgoing=(node=2) learners=(node=3)))",
        ),
        (Body::TimeoutNow, "timeout_now=()"),
    ] {
        let head = "group=1 from_node=2 from_incarnation=3 to_node=4 to_incarnation=5 term=6";
        assert_eq!(parcel.read(&encoded(&with_body(body))).0, format!("messages=({head} {expected})"));
    }
}

#[test]
fn an_append_keeps_its_bytes_and_its_command_is_not_copied() {
    let message = with_body(append(vec![Payload::Command("row".into())]));
    let bytes = encoded(&message);
    assert_eq!(hexadecimal(&bytes), "12210801100218032004280530063a1308011002180320042a09080110031a03726f77");
    let Body::Append { entries, .. } = decode(&bytes).unwrap().remove(0).body else { panic!("no append") };
    assert!(matches!(&entries[0].payload, Payload::Command(row) if bytes.as_ptr_range().contains(&row.as_ptr())));
}

#[test]
fn the_padded_lengths_of_release_0_4_are_read() {
    let head = b"\x12\xA6\x81\x80\x00\x08\x01\x10\x02\x18\x03\x20\x04\x28\x05\x30\x06";
    let append_and_entry =
        b"\x3A\x95\x81\x80\x00\x08\x01\x10\x02\x18\x03\x20\x04\x2A\x88\x81\x80\x00\x08\x01\x10\x03\x1A\x81\x01";
    let command = Bytes::from(vec![7; 129]);
    let parcel = Bytes::from([&head[..], &append_and_entry[..], &command[..]].concat());
    assert_eq!(decode(&parcel).unwrap(), [with_body(append(vec![Payload::Command(command)]))]);
}

#[test]
fn entries_and_messages_are_bounded() {
    let is_read = |bytes: Bytes| decode(&bytes).is_ok();
    for excess in [0, 1] {
        let long = with_body(append(vec![Payload::Noop; limits::RAFT_APPEND_ENTRIES_MAX + excess]));
        assert_eq!(is_read(encoded(&long)), excess == 0);
        let short = encoded(&with_body(Body::Awake));
        assert_eq!(is_read(short.repeat(limits::RAFT_PARCEL_MESSAGES_MAX + excess).into()), excess == 0);
    }
}

/// The limits of appends and frames count entries by [`Entry::size`].
#[test]
fn a_command_takes_no_more_bytes_than_it_counts_for() {
    let entry = Entry { id: EntryId::new(u64::MAX, u64::MAX), payload: Payload::Command(vec![0_u8; 3 << 20].into()) };
    let [one, two] = [1, 2].map(|count| {
        let entries = vec![entry.clone(); count];
        let body = Body::Append { previous: entry.id, commit: Index(1), everywhere: Index(1), entries };
        encoded(&with_body(body)).len()
    });
    assert!(two - one <= entry.size());
}

#[test]
fn records_come_back() {
    let mut random = Random::new(2);
    for _ in 0..2000 {
        let record = record(&mut random);
        let mut bytes = Vec::new();
        record.encode(&mut bytes);
        assert_eq!(Write::decode(bytes.clone().into()).unwrap(), record);
        damage(&mut random, &bytes, |bytes| drop(Write::decode(bytes)));
        let snapshot = snapshot(&mut random);
        let mut bytes = Vec::new();
        snapshot.encode(&mut bytes);
        assert_eq!(Snapshot::decode(bytes.into()).unwrap(), *snapshot);
    }
}

#[test]
fn arbitrary_bytes_are_refused_or_read() {
    let mut random = Random::new(3);
    for _ in 0..20_000 {
        let mut bytes: Vec<u8> = (0..random.below(60)).map(|_| (random.next() >> random.below(64)) as u8).collect();
        let length = bytes.len() as u8;
        if let [first, second, ..] = &mut bytes[..] {
            // The beginning of a record, or of a message that fills the rest.
            [*first, *second] = [[1, 65], [0x12, length - 2]][random.below(2) as usize];
        }
        crate::replication::raft::round_trip::check(&bytes);
    }
}

#[test]
fn later_versions_say_so() {
    let error = Write::decode(Bytes::from_static(&[2, 9, 9])).unwrap_err();
    assert!(format!("{error:?}").contains("version 2"), "{error:?}");
}

/// A group gets messages that no replica would send, of members and strangers: it may ignore them, and must not stop.
#[test]
fn senseless_messages_stop_nobody() {
    use super::super::{Duties, Group, Options, Stored};
    let members = Arc::new(Membership::new(&[1, 2, 3].map(ReplicaId::first), &[]));
    for seed in 0..300 {
        let mut random = Random::new(seed);
        let stored = Stored { membership: members.clone(), ..Stored::default() };
        let options = Arc::new(Options::default());
        let mut group = Group::new(options, GroupId(1), ReplicaId::first(1), seed, stored).unwrap();
        let mut duties = Duties::default();
        for _ in 0..200 {
            let mut message = message(&mut random);
            let status = group.status();
            message.group = GroupId(1);
            message.to = ReplicaId::first(1);
            message.from = ReplicaId::first(1 + random.below(4) as u32);
            message.term = Term(status.term.0 + random.below(2));
            if random.below(10) == 0 {
                // Nobody after whom no election could come.
                message.term = Term(u64::MAX >> 2);
                group.step(message);
                assert_eq!(group.status().term, status.term);
                continue;
            }
            if let Body::Append { previous, commit, entries, .. } = &mut message.body {
                *previous = EntryId {
                    term: status.last.term,
                    index: Index(status.last.index.0.saturating_sub(random.below(3))),
                };
                *commit = Index(random.below(20));
                let mut before = *previous;
                for entry in entries {
                    before.index = before.index.next();
                    entry.id = EntryId { term: Term(before.term.0 + random.below(2)), index: before.index };
                    before = entry.id;
                }
            }
            group.step(message);
            if random.below(3) == 0 {
                group.tick();
            }
            if group.take(&mut duties) {
                if let Some(write) = &duties.write {
                    group.persisted(write.number);
                }
                if let Some(entry) = duties.apply.last() {
                    group.applied(entry.id.index);
                }
                duties.clear();
            }
        }
    }
}

#[test]
#[should_panic(expected = "an undeclared field")]
fn control_an_undeclared_field_is_noticed() {
    Declared::new("raft", "Parcel").read(&[0x1A, 2, 0x78, 1]);
}
