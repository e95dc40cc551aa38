//! Messages and records survive being bytes; arbitrary bytes are refused or read, and never stop the process.

use super::super::random::Random;
use super::super::{
    Body, Entry, EntryId, GroupId, HardState, Index, Membership, Message, Payload, ReplicaId, Snapshot,
};
use super::super::{Term, Write, WriteNumber, decode};
use crate::base::ids::NodeId;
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

#[test]
fn messages_come_back() {
    let mut random = Random::new(1);
    for _ in 0..3000 {
        let message = message(&mut random);
        let mut bytes = Vec::new();
        message.encode(&mut bytes);
        assert_eq!(Message::decode(bytes.clone().into()).unwrap(), message);
        assert_eq!(decode(bytes.clone().into()).unwrap(), std::slice::from_ref(&message));
        assert_eq!(decode(bytes.repeat(2).into()).unwrap(), [message.clone(), message]);
        let short = Bytes::from(bytes.clone()).slice(..bytes.len() - 1);
        assert!(Message::decode(short).is_err());
        damage(&mut random, &bytes, |bytes| drop(decode(bytes)));
    }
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
    let mut read = 0;
    for _ in 0..20_000 {
        let mut bytes: Vec<u8> = (0..random.below(60)).map(|_| (random.next() >> random.below(64)) as u8).collect();
        if let [version, kind, ..] = &mut bytes[..] {
            *version = 1;
            *kind = [1 + random.below(15) as u8, 64, 65][random.below(3) as usize];
        }
        let bytes = Bytes::from(bytes);
        // What can be read is written and read again as the same.
        for message in decode(bytes.clone()).into_iter().flatten() {
            let mut again = Vec::new();
            message.encode(&mut again);
            assert_eq!(Message::decode(again.into()).unwrap(), message);
            read += 1;
        }
        drop(Write::decode(bytes));
    }
    assert!(read > 20, "{read}");
}

#[test]
fn later_versions_say_so() {
    let error = Message::decode(Bytes::from_static(&[2, 9, 9])).unwrap_err();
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
