//! Scripts: what is fed to replicas, and the duties that they give out. They lie in `testdata`.
//!
//! ```text
//! group n1 n2 n3 [~n4] [+n5] [options]   new replicas (~: learner, +: no member yet); options: slow-sync, no-pre-vote, small, sleep, announce
//! tick n1 [times]     propose n1 text     read n1 context     transfer n1 n2     members n1 +n4 ~n2 -n3
//! deliver [times|all] messages so far, in order, and their consequences a round later
//! drop n1 [n2]        messages from a replica so far, to another or all
//! sync n1             the oldest write becomes durable (without slow-sync, all do at once)
//! crash n1  start n1  what is not durable is gone    compact n1 index    dead n1 n3    status
//! ```

use super::super::{
    Change, Duties, Event, Group, GroupId, Index, Membership, Message, Options, ReplicaId, Stored, Write,
};
use crate::base::golden;
use std::collections::{BTreeMap, VecDeque};
use std::fmt::Write as _;
use std::sync::Arc;

#[derive(Default)]
struct Script {
    options: Arc<Options>,
    slow_sync: bool,
    replicas: BTreeMap<u32, Replica>,
    network: VecDeque<Message>,
    snapshots: u64,
    out: String,
}

struct Replica {
    group: Option<Group>,
    stored: Stored,
    writes: VecDeque<Write>,
}

fn id(name: &str) -> ReplicaId {
    ReplicaId::first(name.trim_start_matches(['n', '~', '+', '-']).parse().unwrap())
}

impl Script {
    fn group(&mut self, words: &[&str]) {
        let mut options = Options { sleep_ticks: 0, announce_commits: false, ..Options::default() };
        self.slow_sync = words.contains(&"slow-sync");
        options.pre_vote = !words.contains(&"no-pre-vote");
        options.announce_commits = words.contains(&"announce");
        options.sleep_ticks = if words.contains(&"sleep") { 3 } else { 0 };
        if words.contains(&"small") {
            (options.append_bytes_max, options.inflight_appends_max) = (1, 2);
        }
        let voters: Vec<ReplicaId> =
            words.iter().filter(|word| word.starts_with('n') && word.len() == 2).map(|word| id(word)).collect();
        let learners: Vec<ReplicaId> = words.iter().filter(|word| word.starts_with('~')).map(|word| id(word)).collect();
        let spare = words.iter().filter(|word| word.starts_with('+')).map(|word| id(word));
        let membership = Arc::new(Membership::new(&voters, &learners));
        self.options = Arc::new(options);
        self.network.clear();
        self.replicas.clear();
        for id in voters.iter().chain(&learners).copied().chain(spare) {
            let stored = Stored { membership: membership.clone(), ..Stored::default() };
            self.replicas.insert(id.node.0, Replica { group: None, stored, writes: VecDeque::new() });
            self.start(id.node.0);
        }
    }

    fn start(&mut self, number: u32) {
        let replica = self.replicas.get_mut(&number).unwrap();
        // Seeds by number: the first stands for election first.
        let seed = [0, 5, 1, 2, 3, 4, 6, 7][number as usize];
        let group =
            Group::new(self.options.clone(), GroupId(1), ReplicaId::first(number), seed, replica.stored.clone());
        replica.group = Some(group.unwrap());
    }

    fn run(&mut self, command: &str) -> String {
        for line in command.lines() {
            let words: Vec<&str> = line.split_whitespace().collect();
            self.command(&words);
        }
        std::mem::take(&mut self.out)
    }

    fn command(&mut self, words: &[&str]) {
        let times = |at: usize| words.get(at).and_then(|word| word.parse().ok()).unwrap_or(1);
        match words[0] {
            "group" => self.group(&words[1..]),
            "deliver" if words.get(1) == Some(&"all") => while self.deliver() {},
            "deliver" => {
                for _ in 0..times(1) {
                    self.deliver();
                }
            }
            "drop" => {
                let (from, to) = (id(words[1]), words.get(2).map(|to| id(to)));
                self.network.retain(|message| message.from != from || to.is_some_and(|to| to != message.to));
            }
            "status" => {
                for replica in self.replicas.values().filter_map(|replica| replica.group.as_ref()) {
                    writeln!(self.out, "{replica} {}", replica.membership()).unwrap();
                }
            }
            "crash" => {
                let replica = self.replicas.get_mut(&id(words[1]).node.0).unwrap();
                replica.group = None;
                replica.writes.clear();
            }
            "start" => self.start(id(words[1]).node.0),
            _ => self.feed(words, times(words.len() - 1)),
        }
    }

    fn feed(&mut self, words: &[&str], times: u64) {
        let number = id(words[1]).node.0;
        let replica = self.replicas.get_mut(&number).unwrap();
        let group = replica.group.as_mut().unwrap();
        let refused = match words[0] {
            "tick" => {
                (0..if words.len() > 2 { times } else { 1 }).for_each(|_| group.tick());
                None
            }
            "propose" => group.propose(words[2].to_string().into()).err(),
            "read" => {
                group.read_index(times);
                None
            }
            "transfer" => group.transfer_leadership(id(words[2])).err(),
            "members" => {
                let changes: Vec<Change> = words[2..].iter().map(|word| change(word)).collect();
                group.propose_membership(&changes).err()
            }
            "compact" => {
                let (base, membership) = group.compact(Index(times)).unwrap();
                replica.stored.entries.retain(|entry| entry.id.index > base.index);
                (replica.stored.base, replica.stored.membership) = (base, membership);
                None
            }
            "dead" => {
                group.node_dead(id(words[2]).node);
                None
            }
            "sync" => {
                let write = replica.writes.pop_front().unwrap();
                replica.stored.record(&write);
                group.persisted(write.number);
                None
            }
            other => panic!("{other}"),
        };
        if let Some(refusal) = refused {
            writeln!(self.out, "n{number} refuses: {refusal}").unwrap();
        }
        self.work(number);
    }

    /// Delivers what is on its way now.
    fn deliver(&mut self) -> bool {
        let messages = std::mem::take(&mut self.network);
        let any = !messages.is_empty();
        for message in messages {
            let number = message.to.node.0;
            if let Some(group) = self.replicas.get_mut(&number).and_then(|replica| replica.group.as_mut()) {
                group.step(message);
                self.work(number);
            }
        }
        any
    }

    /// Takes duties and shows them; without slow disks, writes are durable at once.
    fn work(&mut self, number: u32) {
        let mut duties = Duties::default();
        let replica = self.replicas.get_mut(&number).unwrap();
        let group = replica.group.as_mut().unwrap();
        while group.take(&mut duties) {
            for event in duties.events.drain(..) {
                writeln!(self.out, "n{number} {}", show_event(&event)).unwrap();
            }
            for message in duties.messages.drain(..) {
                writeln!(self.out, "  {message}").unwrap();
                self.network.push_back(message);
            }
            if let Some(write) = duties.write.take() {
                writeln!(self.out, "n{number} {}", show_write(&write)).unwrap();
                if self.slow_sync {
                    replica.writes.push_back(write);
                } else {
                    replica.stored.record(&write);
                    group.persisted(write.number);
                }
            }
            for entry in duties.apply.drain(..) {
                writeln!(self.out, "n{number} apply {entry}").unwrap();
                group.applied(entry.id.index);
                replica.stored.applied = entry.id.index;
            }
            duties.reads.drain(..).for_each(|read| {
                writeln!(self.out, "n{number} read {} at {}", read.context, read.index.0).unwrap();
            });
            duties.reads_failed.drain(..).for_each(|context| {
                writeln!(self.out, "n{number} read {context} failed").unwrap();
            });
            for to in duties.snapshots_wanted.drain(..) {
                writeln!(self.out, "n{number} snapshot wanted by {to}").unwrap();
                self.snapshots += 1;
                let snapshot = group.describe_snapshot(to, self.snapshots).unwrap();
                group.send_snapshot(to, snapshot);
            }
        }
    }
}

fn change(word: &str) -> Change {
    match word.as_bytes()[0] {
        b'+' => Change::AddVoter(id(word)),
        b'~' => Change::AddLearner(id(word)),
        _ => Change::Remove(id(word)),
    }
}

fn show_event(event: &Event) -> String {
    match event {
        Event::BecameLeader { term, noop } => format!("leads term {}, noop {}", term.0, noop.0),
        Event::SteppedDown { term } => format!("steps down from term {}", term.0),
        Event::Follows { term, leader: Some(leader) } => format!("follows {leader} in term {}", term.0),
        Event::Follows { term, leader: None } => format!("knows no leader of term {}", term.0),
        Event::MembershipChanged(membership) => format!("members {membership}"),
        Event::LostEntries { index } => format!("has lost entries up to {}", index.0),
        Event::Contradiction { index } => format!("contradiction at {}", index.0),
    }
}

fn show_write(write: &Write) -> String {
    let state = write.hard_state;
    let mut text = format!("write #{} term {} commit {}", write.number.0, state.term.0, state.commit.0);
    if let Some(vote) = state.vote {
        write!(text, " vote {vote}").unwrap();
    }
    if let Some(snapshot) = &write.snapshot {
        write!(text, " snapshot {} {}", snapshot.id, snapshot.membership).unwrap();
    }
    if let Some(from) = write.truncate_from {
        write!(text, " cut from {}", from.0).unwrap();
    }
    write.entries.iter().for_each(|entry| write!(text, " [{entry}]").unwrap());
    text
}

fn run(name: &str) {
    let mut script = Script::default();
    golden::run_in("src/catalog/replication/raft/testdata", name, |command| script.run(command));
}

#[test]
fn election() {
    run("election.txt");
}

#[test]
fn replication() {
    run("replication.txt");
}

#[test]
fn membership() {
    run("membership.txt");
}

#[test]
fn reads_transfer_sleep() {
    run("reads_transfer_sleep.txt");
}
