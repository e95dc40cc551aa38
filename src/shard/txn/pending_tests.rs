//! Scans, reads and autocommit changes beside commits that still wait for the log.

use super::{
    Broken, Decision, Failure, Journal, ReadView, Replicated, RowCommit, RowOutcome, Scan, Transactions,
    follower_tests::{Entries, keep_all, put, replica, simulate, user_key},
    scan::Range,
};
use crate::{
    base::{
        ids::{TabletId, TransactionId},
        join::join_all,
        time::Timestamp,
    },
    env::{Env, sim::Random},
    error::Error,
    storage::lsm::Direction,
};
use futures_lite::future::{poll_once, zip};
use std::{cell::RefCell, ops::Bound, pin::pin, rc::Rc, time::Duration};

/// A leader whose records are durable only when the test says so.
struct Leader {
    transactions: Transactions,
    journal: Rc<Replicated>,
    entries: Entries,
}

impl Leader {
    async fn open(env: &Env, dir: &str, broken: Option<Broken>) -> Leader {
        let (mut common, follower) = replica(env, dir).await;
        common.options.broken = broken;
        let entries = Entries::default();
        let journal = Replicated::new(0, Box::new(entries.clone()));
        Leader { transactions: follower.lead(&common, Journal::Replicated(journal.clone())), journal, entries }
    }

    fn sync(&self) {
        self.journal.keep(self.entries.0.borrow().len() as u64);
        self.transactions.apply_durable();
    }

    fn now(&self) -> ReadView {
        ReadView::at(self.transactions.sequencer().last())
    }

    /// Leaves a commit of these rows pending.
    fn start(&self, rows: &[&str], value: u8) {
        self.transactions.start_whole(rows.iter().map(|row| put((*row).into(), vec![value])).collect()).unwrap();
    }

    async fn write(&self, rows: &[String], value: u8) -> TransactionId {
        let id = TransactionId(self.transactions.draw().0);
        let writer = self.transactions.begin(id, 1, Timestamp::MAX, None).unwrap();
        let writes = rows.iter().map(|row| put(row.clone(), vec![value])).collect();
        self.transactions.write(&writer, writes, &[]).await.unwrap();
        id
    }

    /// Adds one to a row, and returns what it held. It leaves 254 alone, and fails on 255.
    async fn increment(&self) -> Result<RowOutcome<u8>, Failure> {
        let key = user_key("row");
        let mut commit = RowCommit::new(&self.transactions, &key, &[]);
        commit
            .run(None, |row, writes| {
                let old = row.map_or(0, |row| row[0]);
                let new = old.checked_add(1).ok_or_else(|| Error::internal("overflow"))?;
                writes.extend((new < u8::MAX).then(|| put("row".into(), vec![new])));
                Ok(old)
            })
            .await
    }
}

fn between(start: &str, end: &str) -> Range {
    (Bound::Included(user_key(start)), Bound::Excluded(user_key(end)))
}

async fn rows(mut scan: Scan) -> Result<Vec<(Vec<u8>, u8)>, Failure> {
    let mut rows = Vec::new();
    while scan.next().await? {
        rows.push((scan.key().to_vec(), scan.value()[0]));
    }
    Ok(rows)
}

#[test]
fn a_scan_waits_only_for_commits_of_keys_in_its_range() {
    simulate(async |env: Env| {
        let leader = Leader::open(&env, "/leader", None).await;
        leader.start(&["t", "d"], 1);
        for (start, end, waits) in [("a", "d", 0), ("e", "t", 0), ("u", "z", 0), ("d", "e", 1), ("e", "u", 1)] {
            let before = leader.transactions.statistics().waits;
            let scan = poll_once(leader.transactions.scan(leader.now(), between(start, end), Direction::Forward)).await;
            assert_eq!(
                (leader.transactions.statistics().waits - before, scan.is_some()),
                (waits, waits == 0),
                "{start}"
            );
        }
    });
}

#[test]
fn a_scan_goes_on_after_a_handover_unless_its_range_had_a_pending_commit() {
    simulate(async |env: Env| {
        let leader = Leader::open(&env, "/leader", None).await;
        leader.start(&["m"], 1);
        let (view, _pause, _follower) = (leader.now(), leader.transactions.pause(), leader.transactions.step_down());
        for (end, goes_on) in [("m", true), ("n", false)] {
            let scan = leader.transactions.resume_scan(view, between("a", end), Direction::Forward).await;
            assert_eq!(rows(scan).await.is_ok(), goes_on);
        }
    });
}

/// Scans random ranges beside one-phase and two-phase commits. Returns how many scans differ when they are repeated at the end.
async fn unrepeatable_scans(env: &Env, seed: u64, broken: Option<Broken>) -> usize {
    let leader = Leader::open(env, &format!("/{seed}-{}", broken.is_some()), broken).await;
    keep_all(env, &leader.journal, &leader.entries);
    let (transactions, random) = (&leader.transactions, RefCell::new(Random::new(seed, 0)));
    let below = |bound| random.borrow_mut().below(bound);
    let pair = || {
        let first = below(40);
        [first, first + 1 + below(8)].map(|row| format!("{row:02}"))
    };
    let write = async || {
        for value in 0..20 {
            let id = leader.write(&pair(), value).await;
            if below(2) == 0 {
                transactions.commit(id).await.unwrap();
                continue;
            }
            let at = transactions.prepare(id, vec![TabletId(0), TabletId(1)]).await.unwrap();
            let decision = if below(4) == 0 { Decision::Abort } else { Decision::Commit(at) };
            transactions.decide(id, decision, true).await.unwrap();
        }
    };
    let reading = async {
        let mut seen = Vec::new();
        for _ in 0..100 {
            env.sleep(Duration::from_micros(below(400))).await;
            let ([start, end], view) = (pair(), leader.now());
            let found = rows(transactions.scan(view, between(&start, &end), Direction::Forward).await).await.unwrap();
            seen.push((view, between(&start, &end), found));
        }
        seen
    };
    let (seen, _) = zip(reading, zip(write(), zip(write(), write()))).await;
    let mut differing = 0;
    for (view, range, found) in seen {
        differing +=
            usize::from(rows(transactions.scan(view, range, Direction::Forward).await).await.unwrap() != found);
    }
    differing
}

#[test]
fn scans_beside_writers_are_repeatable_and_a_missed_wait_is_noticed() {
    simulate(async |env: Env| {
        for seed in 0..4 {
            assert_eq!(unrepeatable_scans(&env, seed, None).await, 0, "seed {seed}");
        }
        assert!(unrepeatable_scans(&env, 0, Some(Broken::ScansPastPrepared)).await > 0);
    });
}

#[test]
fn sixteen_changes_of_one_row_share_a_sync_and_lose_no_update() {
    simulate(async |env: Env| {
        for (broken, expected) in [(None, 16), (Some(Broken::IgnoresPendingVersion), 1)] {
            let leader = Leader::open(&env, &format!("/{expected}"), broken).await;
            let mut changes = pin!(join_all((0..16).map(|_| Box::pin(leader.increment())).collect()));
            assert!(poll_once(&mut changes).await.is_none());
            leader.sync();
            assert!(changes.await.iter().all(|outcome| matches!(outcome, Ok(RowOutcome::Committed(..)))));
            assert_eq!(leader.transactions.get(&leader.now(), &user_key("row")).await.unwrap(), Some(vec![expected]));
        }
    });
}

#[test]
fn no_reply_tells_of_a_version_before_it_is_durable() {
    simulate(async |env: Env| {
        for (value, is_lost) in [(254, false), (255, false), (1, true), (254, true), (255, true)] {
            let leader = Leader::open(&env, &format!("/{value}-{is_lost}"), None).await;
            leader.start(&["row"], value);
            let mut change = pin!(leader.increment());
            assert!(poll_once(&mut change).await.is_none());
            if is_lost {
                let _follower = leader.transactions.step_down();
                leader.journal.lose();
                assert!(matches!((value, change.await), (1, Err(_)) | (254.., Ok(RowOutcome::Declined))));
            } else {
                leader.sync();
                assert!(matches!(change.await, Ok(RowOutcome::Read(reply)) if reply.is_ok() == (value == 254)));
            }
        }
        let control = Leader::open(&env, "/control", Some(Broken::RepliesBeforeDurable)).await;
        control.start(&["row"], 254);
        assert!(poll_once(control.increment()).await.is_some());
    });
}

#[test]
fn a_change_builds_on_neither_an_open_nor_a_prepared_transaction() {
    simulate(async |env: Env| {
        let leader = Leader::open(&env, "/leader", None).await;
        keep_all(&env, &leader.journal, &leader.entries);
        let id = leader.write(&["row".into()], 7).await;
        assert!(matches!(leader.increment().await, Ok(RowOutcome::Declined)));
        leader.transactions.prepare(id, vec![TabletId(0), TabletId(1)]).await.unwrap();
        assert!(matches!(leader.increment().await, Ok(RowOutcome::Declined)));
        leader.transactions.decide(id, Decision::Abort, true).await.unwrap();
        assert!(matches!(leader.increment().await, Ok(RowOutcome::Committed(0, _))));
    });
}

#[test]
fn changes_of_a_hot_row_wait_their_turn_behind_a_transaction() {
    simulate(async |env: Env| {
        let leader = Leader::open(&env, "/leader", None).await;
        keep_all(&env, &leader.journal, &leader.entries);
        let transaction = async { leader.transactions.commit(leader.write(&["row".into()], 7).await).await.unwrap() };
        let (_, later) = zip(zip(leader.increment(), transaction), zip(leader.increment(), leader.increment())).await;
        assert!(matches!(later, (Ok(RowOutcome::Committed(7, _)), Ok(RowOutcome::Committed(8, _)))));
        assert!(leader.transactions.is_quiet());
    });
}

#[test]
fn a_read_of_the_latest_version_ends_although_a_commit_is_always_pending() {
    simulate(async |env: Env| {
        let leader = Leader::open(&env, "/leader", None).await;
        leader.start(&["row"], 1);
        let (view, key) = (ReadView::at(Timestamp::MAX), user_key("row"));
        let mut read = pin!(leader.transactions.get(&view, &key));
        assert!(poll_once(&mut read).await.is_none());
        leader.sync();
        leader.start(&["row"], 2);
        assert_eq!(read.await.unwrap(), Some(vec![1]));
    });
}

#[test]
fn a_confirmation_repeats_a_lost_decision_and_waits_until_it_is_durable() {
    simulate(async |env: Env| {
        for broken in [None, Some(Broken::AcknowledgesBeforeSync)] {
            let leader = Leader::open(&env, &format!("/{}", broken.is_some()), broken).await;
            keep_all(&env, &leader.journal, &leader.entries);
            let (transactions, id) = (&leader.transactions, leader.write(&["row".into()], 7).await);
            let at = transactions.prepare(id, vec![TabletId(0), TabletId(1)]).await.unwrap();
            transactions.confirm_commits(&[(id, at)]).await.unwrap();
            assert_eq!(transactions.journal().durable_end() == transactions.journal().end(), broken.is_none());
            assert_eq!(transactions.get(&leader.now(), &user_key("row")).await.unwrap(), Some(vec![7]));
        }
    });
}
