//! The seeds that CI runs, and the controls. `DISTDB_SEEDS=100..200` runs other seeds.

use super::{
    Life, Report, actions,
    backups::{self, Expectation, SavedBackup},
    live, past, readiness,
    rows::{self, MULTI, RAFT, TABLES},
    script::{Event, FAR, Hazard, Script},
    simulate,
    timeline::{Interval, Mark},
};
use crate::cluster::{Adjust, commit_tests::seeds, statement_tests::shard};
use distdb::{
    base::{generate::Random, ids::NodeId, time::Timestamp},
    txn::Broken,
};

/// Lives of one seed. Each but the first begins with a backup of the one before.
const GENERATIONS: u64 = 2;
/// How many backups of each life are restored only to be checked.
const RESTORES: usize = 4;

fn assert_sound(seed: u64, script: &Script, Report { trace, violations, .. }: &Report) {
    assert!(violations.is_empty(), "{}\n{script:?}\nseed {seed}: {violations:#?}", trace.join("\n"));
}

#[test]
fn a_database_outlives_growth_restores_and_wrong_clocks() {
    for seed in seeds(0..2) {
        let (mut origin, mut exact_reads) = (None::<SavedBackup>, 0);
        for generation in 0..GENERATIONS {
            let script = Script::draw(seed, generation);
            let report = simulate(&script, origin.take(), live);
            assert_sound(seed, &script, &report);
            println!("seed {seed}, life {generation}: {:?}", report.counts);
            exact_reads += report.counts.get("past reads").copied().unwrap_or(0);
            let (backups, single) = (report.backups, Script::quiet(seed, 1));
            // The last is that of a past time.
            for backup in backups.iter().rev().step_by(backups.len().div_ceil(RESTORES)) {
                assert_sound(seed, &single, &simulate(&single, Some(backup.clone()), async |_, _| {}));
            }
            origin = Some(backups[Random::new(seed, 199).below(backups.len() as u64) as usize].clone());
        }
        assert!(exact_reads > 0, "seed {seed}: every read of the past was refused or had a warning");
    }
}

#[test]
fn a_clock_that_was_far_ahead_neither_spreads_nor_holds_up_moves() {
    for seed in seeds(0..3) {
        let mut script = Script::quiet(seed, 4);
        // Among many moves, some have the wrong clock at their source or their target.
        script.plan.settings.tablets_per_core = 3;
        let report = simulate(&script, None, async move |life, _| {
            let (all, hazard) = (life.members(), Hazard { offset: FAR, event: Event::IsolatedWrite });
            for _ in 0..10 {
                rows::check_writable(life).await;
            }
            actions::strike(life, all[0], hazard).await;
            readiness::await_jobs(life).await;
            readiness::check_removal(life, all[1]).await;
            rows::check_writable(life).await;
            rows::check_present(life).await;
            for machine in life.members() {
                let replicas = shard(machine).tablets().multi().status().replicas;
                let mut own = replicas.iter().flat_map(|it| &it.promises).filter(|it| it.node == machine.id.0);
                let is_ahead = own.any(|it| Timestamp(it.stamp).millis() as i64 > life.now() / 1000 + FAR * 500);
                assert_eq!(is_ahead, machine.id == all[0].id, "seed {seed}, n{}", machine.id);
            }
        });
        assert_sound(seed, &script, &report);
    }
}

/// Runs `work` on so many nodes with a few rows, and expects a violation.
fn assert_caught(nodes: u32, expected: &str, work: impl AsyncFnOnce(&Life) + 'static) {
    let report = simulate(&Script::quiet(0, nodes), None, async move |life, _| {
        rows::check_writable(life).await;
        work(life).await;
    });
    assert!(report.violations.iter().any(|it| it.contains(expected)), "{expected}: {:#?}", report.violations);
}

#[test]
fn lost_invented_and_repeated_rows_are_caught() {
    for (damage, expected) in [
        (format!("DELETE FROM {MULTI}"), "lacks item"),
        (format!("INSERT INTO {RAFT} (item) VALUES (99)"), "must not have item 99"),
        (format!("INSERT INTO {RAFT} (item) SELECT item FROM {RAFT}"), "repeats item"),
    ] {
        assert_caught(1, expected, async move |life| {
            life.execute(&damage).await;
            rows::check_present(life).await;
        });
    }
}

#[test]
fn a_restore_without_a_row_or_with_an_old_sequence_is_caught() {
    for (damage, expected) in [
        (format!("DELETE FROM {MULTI}"), "after a restore"),
        (format!("ALTER SEQUENCE {MULTI}_id_seq RESTART"), "the restored sequence"),
    ] {
        assert_caught(1, expected, async move |life| {
            life.execute(&damage).await;
            let at = Interval { from: life.now(), to: life.now() };
            backups::check_restored(life, &Expectation { writes: life.writes.take(), at, tables: &TABLES }).await;
        });
    }
}

#[test]
fn a_read_of_an_earlier_or_later_time_is_caught() {
    for (shown, at, expected) in [(0, 1, "lacks item"), (1, 0, "must not have item")] {
        assert_caught(1, expected, async move |life| {
            past::turn_history_on(life).await;
            let mut times: Vec<i64> = Vec::new();
            for _ in 0..2 {
                rows::check_writable(life).await;
                life.pass(3000).await;
                times.push(life.now());
                life.pass(100).await;
            }
            // Only the checker believes that the clock was off.
            let mark = Mark { node: NodeId(1), shown: times[shown], at: times[at] };
            life.timeline.borrow_mut().set_clock(mark.node, 0, mark.shown - mark.at);
            past::read(life, RAFT, mark).await.expect("the history has that time");
        });
    }
}

#[test]
fn a_cluster_that_cannot_lose_a_node_is_caught() {
    assert_caught(2, "is not safe to stop", readiness::check_safe_to_stop);
    assert_caught(2, "is not ready", async |life| readiness::check_ready_without(life, life.members()[1]).await);
    assert_caught(2, "refuses a removal", async |life| readiness::check_removal(life, life.members()[1]).await);
}

/// Runs the first lives of the seeds as they are drawn, with a rule left out.
fn assert_found(adjust: Adjust, expected: &[&str]) {
    let is_found = |seed| {
        let mut script = Script::draw(seed, 0);
        script.plan.adjust = adjust;
        let violations = simulate(&script, None, live).violations;
        println!("seed {seed}: {violations:?}");
        violations.iter().any(|violation| expected.iter().any(|words| violation.contains(words)))
    };
    assert!((0..20).any(is_found), "no run has found {expected:?}");
}

#[test]
#[ignore = "long: tests/soak.sh runs it"]
fn random_runs_find_history_that_is_collected_early() {
    assert_found(|options| options.transactions.broken = Some(Broken::CollectsHistory), &["is refused for"]);
}

#[test]
#[ignore = "long: tests/soak.sh runs it"]
fn random_runs_find_history_that_keeps_a_node_from_stopping() {
    assert_found(|options| options.transactions.broken = Some(Broken::NeedsUnusedTablets), &["is not safe to stop"]);
}

#[test]
#[ignore = "long: tests/soak.sh runs it"]
fn random_runs_find_a_switch_without_the_last_changes() {
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::SkipsLastChanges);
    assert_found(adjust, &["lacks item", "must not have item"]);
}

#[test]
#[ignore = "long: tests/soak.sh runs it"]
fn random_runs_find_a_job_that_never_ends() {
    let adjust: Adjust = |options| {
        if let Some(replication) = &mut options.replication {
            replication.transfer_bytes_per_second_max = Some(1);
        }
    };
    assert_found(adjust, &["does not end"]);
}
