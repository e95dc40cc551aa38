//! Each replica exists twice: ours, and one of the `raft` crate. Both are given the same ticks, proposals, restarts and
//! messages (those of the crate, translated), and after each of them must stand alike: role, term, vote, leader, log,
//! commit, what is applied, and whom they gave votes.
//!
//! Left out, because the two mean different things by it:
//! - membership changes: ours are in force once in the log (as in the thesis), the crate's once applied;
//! - learners: ours forget a leader that falls silent, the crate's do not;
//! - reads: ours are confirmed by numbered rounds, the crate's by contexts in a queue;
//! - snapshots and compaction: the crate sends what its storage makes, ours asks its driver;
//! - sleep: the crate has none;
//! - commits that the crate learns from requests for votes and refusals of them (ours learn them from leaders alone).
//!
//! `DISTDB_ORACLE_SEEDS=5000` runs more than the default.
//!
//! What a leader sends, and when, is free as well, and not compared: the messages of the crate drive both.

use raft::eraftpb::{Entry as TheirEntry, Message as TheirMessage, MessageType as Kind};
use raft::prelude::{Config, RawNode};
use raft::storage::{MemStorage, Storage};
use raft::{INVALID_ID, StateRole};
use raft_oracle::replication::raft::{
    Body, Duties, Entry, EntryId, Group, GroupId, Index, Membership, Message, Options, Payload, ReplicaId, RoleName,
    Stored, Term,
};
use std::fmt::Debug;
use std::sync::Arc;

const ELECTION_TICKS: u32 = 10;
const HEARTBEAT_TICKS: u32 = 2;

/// splitmix64
struct Random(u64);

impl Random {
    fn below(&mut self, end: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut word = self.0;
        word = (word ^ (word >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        word = (word ^ (word >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        (word ^ (word >> 31)) % end
    }
}

struct Pair {
    ours: Group,
    stored: Stored,
    theirs: RawNode<MemStorage>,
    storage: MemStorage,
    our_applied: Vec<Vec<u8>>,
    their_applied: Vec<Vec<u8>>,
    their_applied_index: u64,
    /// Votes given while the last input was worked on, as (receiver, term, whether before the vote).
    our_votes: Vec<(u64, u64, bool)>,
    their_votes: Vec<(u64, u64, bool)>,
    /// What the crate sent.
    outbox: Vec<TheirMessage>,
}

fn their_config(id: u64, safe: bool, applied: u64) -> Config {
    Config {
        id,
        election_tick: ELECTION_TICKS as usize,
        heartbeat_tick: HEARTBEAT_TICKS as usize,
        pre_vote: safe,
        check_quorum: safe,
        applied,
        max_size_per_msg: 200,
        max_inflight_msgs: 4,
        ..Config::default()
    }
}

fn our_options(safe: bool) -> Arc<Options> {
    Arc::new(Options {
        election_ticks: ELECTION_TICKS,
        heartbeat_ticks: HEARTBEAT_TICKS,
        pre_vote: safe,
        check_quorum: safe,
        sleep_ticks: 0,
        ..Options::default()
    })
}

fn their_node(id: u64, safe: bool, applied: u64, storage: &MemStorage) -> RawNode<MemStorage> {
    let logger = slog::Logger::root(slog::Discard, slog::o!());
    RawNode::new(&their_config(id, safe, applied), storage.clone(), &logger).unwrap()
}

impl Pair {
    fn new(id: u64, count: u64, safe: bool, seed: u64) -> Pair {
        let ids: Vec<u64> = (1..=count).collect();
        let storage = MemStorage::new_with_conf_state((ids.clone(), Vec::new()));
        // Their log may begin behind an imaginary snapshot; so does ours.
        let first = storage.first_index().unwrap() - 1;
        let members: Vec<ReplicaId> = ids.iter().map(|id| ReplicaId::first(*id as u32)).collect();
        let stored = Stored {
            hard_state: raft_oracle::replication::raft::HardState {
                term: Term(first),
                vote: None,
                commit: Index(first),
            },
            base: EntryId::new(first, first),
            membership: Arc::new(Membership::new(&members, &[])),
            entries: Vec::new(),
            applied: Index(first),
        };
        let ours =
            Group::new(our_options(safe), GroupId(1), ReplicaId::first(id as u32), seed, stored.clone()).unwrap();
        let mut pair = Pair {
            ours,
            stored,
            theirs: their_node(id, safe, first, &storage),
            storage,
            our_applied: Vec::new(),
            their_applied: Vec::new(),
            their_applied_index: first,
            our_votes: Vec::new(),
            their_votes: Vec::new(),
            outbox: Vec::new(),
        };
        pair.follow_timeout();
        pair
    }

    fn id(&self) -> u64 {
        self.theirs.raft.id
    }

    fn follow_timeout(&mut self) {
        self.theirs.raft.set_randomized_election_timeout(self.ours.election_timeout() as usize);
    }

    /// Works on one input to the end, in both.
    fn work(&mut self) -> Result<(), String> {
        self.our_votes.clear();
        self.their_votes.clear();
        self.work_ours();
        self.work_theirs();
        self.follow_timeout();
        self.compare()
    }

    fn work_ours(&mut self) {
        let mut duties = Duties::default();
        while self.ours.take(&mut duties) {
            for message in duties.messages.drain(..) {
                let to = u64::from(message.to.node.0);
                match message.body {
                    Body::VoteAnswer { granted: true } => self.our_votes.push((to, message.term.0, false)),
                    Body::PreVoteAnswer { granted: true } => self.our_votes.push((to, message.term.0, true)),
                    _ => {}
                }
            }
            if let Some(write) = duties.write.take() {
                self.stored.record(&write);
                self.ours.persisted(write.number);
            }
            for entry in duties.apply.drain(..) {
                if let Payload::Command(bytes) = &entry.payload {
                    self.our_applied.push(bytes.to_vec());
                }
                self.ours.applied(entry.id.index);
                self.stored.applied = entry.id.index;
            }
        }
    }

    fn work_theirs(&mut self) {
        while self.theirs.has_ready() {
            let mut ready = self.theirs.ready();
            self.send_theirs(ready.take_messages());
            self.apply_theirs(ready.take_committed_entries());
            if !ready.entries().is_empty() {
                self.storage.wl().append(ready.entries()).unwrap();
            }
            if let Some(state) = ready.hs() {
                self.storage.wl().set_hardstate(state.clone());
            }
            self.send_theirs(ready.take_persisted_messages());
            let mut light = self.theirs.advance(ready);
            if let Some(commit) = light.commit_index() {
                self.storage.wl().mut_hard_state().commit = commit;
            }
            self.send_theirs(light.take_messages());
            self.apply_theirs(light.take_committed_entries());
            self.theirs.advance_apply();
        }
    }

    fn send_theirs(&mut self, messages: Vec<TheirMessage>) {
        for mut message in messages {
            // How far a voter or candidate has committed is nothing that ours would say.
            if !matches!(message.get_msg_type(), Kind::MsgAppend | Kind::MsgHeartbeat) {
                (message.commit, message.commit_term) = (0, 0);
            }
            if !message.reject {
                match message.get_msg_type() {
                    Kind::MsgRequestVoteResponse => self.their_votes.push((message.to, message.term, false)),
                    Kind::MsgRequestPreVoteResponse => self.their_votes.push((message.to, message.term, true)),
                    _ => {}
                }
            }
            self.outbox.push(message);
        }
    }

    fn apply_theirs(&mut self, entries: Vec<TheirEntry>) {
        for entry in entries {
            self.their_applied_index = entry.index;
            if !entry.data.is_empty() {
                self.their_applied.push(entry.data.to_vec());
            }
        }
    }

    fn compare(&mut self) -> Result<(), String> {
        let id = self.id();
        let status = self.ours.status();
        let raft = &self.theirs.raft;
        let role = match raft.state {
            StateRole::Follower => RoleName::Follower,
            StateRole::PreCandidate => RoleName::PreCandidate,
            StateRole::Candidate => RoleName::Candidate,
            StateRole::Leader => RoleName::Leader,
        };
        let number = |id: Option<ReplicaId>| id.map_or(INVALID_ID, |id| id.node.0.into());
        same(id, "role", status.role, role)?;
        same(id, "term", status.term.0, raft.term)?;
        same(id, "vote", number(status.vote), raft.vote)?;
        same(id, "leader", number(status.leader), raft.leader_id)?;
        same(id, "commit", status.commit.0, raft.raft_log.committed)?;
        same(id, "applied", status.applied.0, self.their_applied_index)?;
        same(id, "commands", &self.our_applied, &self.their_applied)?;
        let ours: Vec<(u64, u64)> =
            self.stored.entries.iter().map(|entry| (entry.id.index.0, entry.id.term.0)).collect();
        let theirs: Vec<(u64, u64)> =
            raft.raft_log.all_entries().iter().map(|entry| (entry.index, entry.term)).collect();
        same(id, "log", ours, theirs)?;
        same(id, "votes given", &self.our_votes, &self.their_votes)
    }

    fn restart(&mut self, safe: bool, seed: u64) -> Result<(), String> {
        let id = self.id();
        // Both keep the commit that the crate wrote, for ours is written less often.
        self.stored.hard_state.commit = Index(self.theirs.raft.raft_log.committed);
        let replica = ReplicaId::first(id as u32);
        self.ours = Group::new(our_options(safe), GroupId(1), replica, seed, self.stored.clone()).unwrap();
        self.theirs = their_node(id, safe, self.their_applied_index, &self.storage);
        self.outbox.clear();
        self.work()
    }
}

fn same<T: PartialEq + Debug>(id: u64, what: &str, ours: T, theirs: T) -> Result<(), String> {
    if ours == theirs { Ok(()) } else { Err(format!("{what} of {id}: ours {ours:?}, theirs {theirs:?}")) }
}

fn our_entry(entry: &TheirEntry) -> Entry {
    let payload = if entry.data.is_empty() { Payload::Noop } else { Payload::Command(entry.data.to_vec().into()) };
    Entry { id: EntryId::new(entry.term, entry.index), payload }
}

fn translate(message: &TheirMessage) -> Message {
    let at = EntryId::new(message.log_term, message.index);
    let body = match message.get_msg_type() {
        Kind::MsgRequestPreVote => Body::PreVote { last: at },
        Kind::MsgRequestPreVoteResponse => Body::PreVoteAnswer { granted: !message.reject },
        Kind::MsgRequestVote => {
            Body::Vote { last: at, transfer: message.context.as_ref() == b"CampaignTransfer".as_slice() }
        }
        Kind::MsgRequestVoteResponse => Body::VoteAnswer { granted: !message.reject },
        Kind::MsgAppend => Body::Append {
            previous: at,
            commit: Index(message.commit),
            everywhere: Index(0),
            entries: message.entries.iter().map(our_entry).collect(),
        },
        Kind::MsgAppendResponse if message.reject => Body::AppendRefused {
            previous: Index(message.index),
            hint: EntryId::new(message.log_term, message.reject_hint),
        },
        Kind::MsgAppendResponse => Body::AppendAccepted { last: Index(message.index) },
        Kind::MsgHeartbeat => Body::Heartbeat { commit: Index(message.commit), round: 0 },
        Kind::MsgHeartbeatResponse => Body::HeartbeatAnswer { round: 0 },
        Kind::MsgTimeoutNow => Body::TimeoutNow,
        other => panic!("{other:?} does not come up here"),
    };
    Message {
        group: GroupId(1),
        from: ReplicaId::first(message.from as u32),
        to: ReplicaId::first(message.to as u32),
        term: Term(message.term),
        body,
    }
}

/// What a run came to.
#[derive(Default)]
struct Tally {
    elections: u64,
    commands: usize,
}

struct Run {
    pairs: Vec<Pair>,
    network: Vec<TheirMessage>,
    random: Random,
    /// Bits: which replicas are on which side of a partition.
    sides: u64,
    safe: bool,
    last: String,
}

impl Run {
    fn new(count: u64, safe: bool, seed: u64) -> Run {
        let pairs = (1..=count).map(|id| Pair::new(id, count, safe, seed << 8 | id)).collect();
        Run { pairs, network: Vec::new(), random: Random(seed), sides: 0, safe, last: String::new() }
    }

    fn work(&mut self, at: usize) -> Result<(), String> {
        let result = self.pairs[at].work();
        self.network.append(&mut self.pairs[at].outbox);
        result
    }

    fn step(&mut self) -> Result<(), String> {
        let at = self.random.below(self.pairs.len() as u64) as usize;
        match self.random.below(1000) {
            0..4 => {
                self.last = format!("restart of {}", at + 1);
                let (safe, seed) = (self.safe, self.random.below(u64::MAX));
                self.pairs[at].restart(safe, seed)?;
                self.work(at)
            }
            4..8 => {
                let mended = self.random.below(2) == 0;
                self.sides = if mended { 0 } else { self.random.below(1 << self.pairs.len()) };
                Ok(())
            }
            8..14 => {
                let to = self.random.below(self.pairs.len() as u64) + 1;
                self.transfer(at, to)
            }
            14..80 => self.propose(at),
            80..250 => {
                self.last = format!("tick of {}", at + 1);
                let pair = &mut self.pairs[at];
                pair.ours.tick();
                pair.theirs.tick();
                self.work(at)
            }
            _ => self.deliver(),
        }
    }

    fn transfer(&mut self, at: usize, to: u64) -> Result<(), String> {
        self.last = format!("transfer by {} to {to}", at + 1);
        let pair = &mut self.pairs[at];
        if pair.theirs.raft.state == StateRole::Leader && to != at as u64 + 1 {
            let ours = pair.ours.transfer_leadership(ReplicaId::first(to as u32));
            pair.theirs.transfer_leader(to);
            same(at as u64, "transfer", ours.is_ok(), true)?;
        }
        self.work(at)
    }

    fn propose(&mut self, at: usize) -> Result<(), String> {
        self.last = format!("proposal to {}", at + 1);
        let pair = &mut self.pairs[at];
        if pair.theirs.raft.state == StateRole::Leader {
            let command = self.random.below(1 << 30).to_string().into_bytes();
            let ours = pair.ours.propose(command.clone().into());
            let theirs = pair.theirs.propose(Vec::new(), command);
            same(at as u64, "proposal", ours.is_ok(), theirs.is_ok())?;
        }
        self.work(at)
    }

    fn deliver(&mut self) -> Result<(), String> {
        if self.network.is_empty() {
            return Ok(());
        }
        let any = self.random.below(4) == 0;
        let at = if any { self.random.below(self.network.len() as u64) as usize } else { 0 };
        let message = self.network.remove(at);
        let side = |id: u64| self.sides >> (id - 1) & 1;
        let chance = self.random.below(100);
        if side(message.from) != side(message.to) || chance < 3 {
            return Ok(());
        }
        if chance < 6 {
            self.network.push(message.clone());
        }
        let to = message.to as usize - 1;
        let translated = translate(&message);
        self.last = translated.to_string();
        let pair = &mut self.pairs[to];
        pair.ours.step(translated);
        // It reports what it ignores as an error.
        let _ = pair.theirs.step(message);
        self.work(to)
    }

    fn run(&mut self, steps: usize) -> Result<Tally, String> {
        for step in 0..steps {
            self.step().map_err(|error| format!("step {step}, after {}: {error}", self.last))?;
        }
        let best = self.pairs.iter().max_by_key(|pair| pair.our_applied.len());
        let elections = self.pairs.iter().map(|pair| pair.theirs.raft.term).max().unwrap_or(0);
        Ok(Tally { elections, commands: best.map_or(0, |pair| pair.our_applied.len()) })
    }
}

fn compare(count: u64, safe: bool) {
    let seeds = std::env::var("DISTDB_ORACLE_SEEDS").ok().and_then(|text| text.parse().ok()).unwrap_or(150);
    let mut all = Tally::default();
    for seed in 0..seeds {
        let mut run = Run::new(count, safe, seed);
        match run.run(3000) {
            Ok(tally) => {
                all.elections += tally.elections;
                all.commands += tally.commands;
            }
            Err(error) => panic!("{count} replicas, safe {safe}, seed {seed}: {error}"),
        }
    }
    assert!(all.elections > 3 * seeds && all.commands as u64 > 20 * seeds, "{} {}", all.elections, all.commands);
}

#[test]
fn three_replicas() {
    compare(3, true);
}

#[test]
fn five_replicas() {
    compare(5, true);
}

#[test]
fn three_replicas_without_pre_vote() {
    compare(3, false);
}

/// The comparison finds a difference: one replica that is given a message less.
#[test]
fn a_difference_is_found() {
    let found = (0..20).any(|seed| {
        let mut run = Run::new(3, true, seed);
        let mut result = Ok(());
        for step in 0..3000 {
            if step % 100 == 99 && !run.network.is_empty() {
                let message = run.network.remove(0);
                let to = message.to as usize - 1;
                let _ = run.pairs[to].theirs.step(message);
                result = run.work(to);
            } else if result.is_ok() {
                result = run.step();
            }
            if result.is_err() {
                break;
            }
        }
        result.is_err()
    });
    assert!(found);
}
