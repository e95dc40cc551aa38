//! What does Raft itself cost? Replicas in one thread, with nothing between them and disks that are done at once.
//!
//! `cargo bench --bench raft`. Proposals of 128 bytes go through three replicas, so many at a time as the line says; then
//! many groups tick with nothing to do, awake (with heartbeats, and what travels of them) and asleep. Under
//! `cargo test --bench raft` it runs a little of each, so that it never rots. The hash at the end of a line is of what was applied:
//! it must be the same in every run of the same length.

use bytes::Bytes;
use distdb::base::hash;
use distdb::replication::raft::{
    Duties, Group, GroupId, Membership, Message, Options, Payload, ReplicaId, RoleName, Stored, decode,
};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

const REPLICAS: u32 = 3;
const COMMAND_BYTES: usize = 128;

/// Replicas of one group, and what is on its way between them.
struct Trio {
    groups: Vec<Group>,
    messages: Vec<Message>,
    spare: Vec<Message>,
    duties: Duties,
    applied: u64,
    hash: u64,
}

impl Trio {
    fn new(group: u64, options: &Arc<Options>) -> Trio {
        let voters: Vec<ReplicaId> = (1..=REPLICAS).map(ReplicaId::first).collect();
        let membership = Arc::new(Membership::new(&voters, &[]));
        let replica = |id: &ReplicaId| {
            let stored = Stored { membership: membership.clone(), ..Stored::default() };
            let seed = group << 8 | u64::from(id.node.0);
            Group::new(options.clone(), GroupId(group), *id, seed, stored).expect("an empty group begins")
        };
        let groups = voters.iter().map(replica).collect();
        let mut trio =
            Trio { groups, messages: Vec::new(), spare: Vec::new(), duties: Duties::default(), applied: 0, hash: 0 };
        while trio.leader().is_none() {
            trio.groups.iter_mut().for_each(Group::tick);
            trio.settle();
        }
        trio
    }

    fn leader(&self) -> Option<usize> {
        self.groups.iter().position(|group| group.status().role == RoleName::Leader)
    }

    /// Carries out all duties until there are none.
    fn settle(&mut self) {
        loop {
            for at in 0..self.groups.len() {
                self.work(at);
            }
            if self.messages.is_empty() {
                return;
            }
            std::mem::swap(&mut self.messages, &mut self.spare);
            for message in self.spare.drain(..) {
                self.groups[message.to.node.0 as usize - 1].step(message);
            }
        }
    }

    fn work(&mut self, at: usize) {
        let (group, duties) = (&mut self.groups[at], &mut self.duties);
        while group.take(duties) {
            self.messages.append(&mut duties.messages);
            if let Some(write) = duties.write.take() {
                group.persisted(write.number);
            }
            for entry in &duties.apply {
                if let (0, Payload::Command(bytes)) = (at, &entry.payload) {
                    self.applied += 1;
                    self.hash = (self.hash ^ hash::bytes(bytes)).wrapping_mul(0x9E37_79B9_7F4A_7C15);
                }
            }
            if let Some(entry) = duties.apply.last() {
                group.applied(entry.id.index);
            }
            duties.clear();
        }
    }
}

fn proposals(batch: u64, time: Duration) {
    let options = Arc::new(Options { log_bytes_max: 1 << 20, ..Options::default() });
    let mut trio = Trio::new(1, &options);
    let leader = trio.leader().unwrap_or_default();
    let (begin, mut count) = (Instant::now(), 0);
    // The first round's hash: later rounds only take time.
    let mut first = None;
    loop {
        for _ in 0..100 {
            for _ in 0..batch {
                let command = Bytes::from(vec![count as u8; COMMAND_BYTES]);
                trio.groups[leader].propose(command).expect("the leader has room");
                count += 1;
            }
            trio.settle();
        }
        // The commit of the last batch travels with the next heartbeat or append.
        first.get_or_insert((trio.hash, trio.applied));
        if begin.elapsed() >= time {
            break;
        }
    }
    let rate = count as f64 / begin.elapsed().as_secs_f64();
    println!("proposals, {batch} at a time: {rate:.0} /s ({:?})", first.unwrap_or_default());
}

/// One tick of all groups of three nodes; heartbeats go through bytes, as between nodes.
fn tick(trios: &mut [Trio]) -> usize {
    let mut parcels: BTreeMap<_, Vec<u8>> = BTreeMap::new();
    for trio in trios.iter_mut() {
        for at in 0..trio.groups.len() {
            let asleep = trio.groups[at].is_asleep();
            trio.groups[at].tick();
            if !asleep {
                trio.work(at);
            }
        }
        for message in trio.messages.drain(..) {
            message.encode(parcels.entry((message.from.node, message.to.node)).or_default());
        }
    }
    let mut bytes = 0;
    for parcel in parcels.into_values() {
        bytes += parcel.len();
        for message in decode(&parcel.into()).expect("own bytes are read") {
            let trio = &mut trios[message.group.0 as usize];
            trio.groups[message.to.node.0 as usize - 1].step(message);
        }
    }
    for trio in trios.iter_mut().filter(|trio| trio.groups.iter().any(|group| !group.status().asleep)) {
        for at in 0..trio.groups.len() {
            trio.work(at);
        }
        for message in trio.messages.drain(..) {
            let to = message.to.node.0 as usize - 1;
            trio.groups[to].step(message);
        }
    }
    bytes
}

fn idle(groups: u64, sleep_ticks: u32, ticks: u32) {
    let options = Arc::new(Options { sleep_ticks, ..Options::default() });
    let mut trios: Vec<Trio> = (0..groups).map(|group| Trio::new(group, &options)).collect();
    for _ in 0..30 {
        tick(&mut trios);
    }
    let asleep = trios.iter().flat_map(|trio| &trio.groups).filter(|group| group.status().asleep).count();
    let begin = Instant::now();
    let bytes: usize = (0..ticks).map(|_| tick(&mut trios)).sum();
    let count = groups as u32 * REPLICAS * ticks;
    let nanos = begin.elapsed().as_nanos() as f64 / f64::from(count);
    println!(
        "tick of {groups} idle groups, {asleep} replicas asleep: {nanos:.1} ns a replica, {bytes} bytes of heartbeats"
    );
}

fn main() {
    let measured = std::env::args().any(|argument| argument == "--bench");
    let time = if measured { Duration::from_secs(2) } else { Duration::ZERO };
    for batch in [1, 16, 256] {
        proposals(batch, time);
    }
    let (groups, ticks) = if measured { (10_000, 100) } else { (50, 5) };
    idle(groups, 0, ticks);
    idle(groups, 5, ticks);
}
