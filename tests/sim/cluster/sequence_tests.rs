//! Sequences in a cluster: `setval`, ALTER SEQUENCE, and a node that is cut off.

use super::{
    statement_tests::{BALANCED, ask, session},
    tests::with_table,
    verify_tests::{on, set_up},
    *,
};
use futures_lite::future::zip;
use std::collections::BTreeSet;

/// The numbers in the first column of a statement's rows.
pub(super) async fn numbers(machine: &Machine, text: &str) -> Vec<i64> {
    let answer = on(machine, text).await;
    let number = |line: &str| line.split_once('(')?.1.strip_suffix(')')?.parse().ok();
    let numbers = Vec::from_iter(answer.lines().filter_map(number));
    assert!(!numbers.is_empty(), "{text}: {answer}");
    numbers
}

pub(super) async fn draw(machine: &Machine, sequence: &str, count: u32) -> Vec<i64> {
    numbers(machine, &format!("SELECT nextval('{sequence}') FROM generate_series(1, {count})")).await
}

#[test]
fn setval_that_goes_forward_repeats_no_value_of_another_node() {
    with_table(|Scenario { env, machines, .. }| async move {
        env.sleep(BALANCED).await;
        let [first, second, third] = &machines.all[..] else { panic!("three machines") };
        for (name, options, sign) in [("up", "", 1), ("down", "INCREMENT -1", -1)] {
            set_up(first, &format!("CREATE SEQUENCE {name} {options}")).await;
            let mut given =
                [draw(first, name, 1).await, draw(second, name, 40).await, draw(third, name, 2).await].concat();
            for _ in 0..3 {
                let last = numbers(first, &format!("SELECT setval('{name}', nextval('{name}') + 4 * {sign})")).await[0];
                given.extend((0..5).map(|back| last - back * sign));
            }
            let position = numbers(third, &format!("SELECT last_value FROM {name}")).await[0];
            assert!(given.iter().all(|value| value * sign <= position * sign), "{position}");
            for machine in [first, second, third] {
                given.extend(draw(machine, name, 50).await);
            }
            assert_eq!(BTreeSet::from_iter(&given).len(), given.len(), "{given:?}");
            // Going back is honoured exactly.
            set_up(second, &format!("SELECT setval('{name}', {sign}, false)")).await;
            assert_eq!(draw(first, name, 300).await, Vec::from_iter((1..=300).map(|value| value * sign)));
        }
    });
}

#[test]
fn nextval_waits_for_an_uncommitted_alter() {
    with_table(|Scenario { env, machines, .. }| async move {
        env.sleep(BALANCED).await;
        let (first, second) = (&machines.all[0], &machines.all[1]);
        set_up(first, "CREATE TABLE t (id serial PRIMARY KEY)").await;
        let (next, insert) = ("SELECT nextval('t_id_seq')", "INSERT INTO t DEFAULT VALUES RETURNING id");
        let mut altering = session(first);
        for (machine, alter, end, waiting, expected) in [
            (second, "ALTER SEQUENCE t_id_seq RESTART WITH 20", "ROLLBACK", next, 2),
            (second, "ALTER SEQUENCE t_id_seq RESTART WITH 3", "COMMIT", next, 3),
            (first, "ALTER SEQUENCE t_id_seq INCREMENT 10; SELECT nextval('t_id_seq')", "COMMIT", next, 56),
            (second, "TRUNCATE t RESTART IDENTITY", "COMMIT", insert, 1),
        ] {
            draw(machine, "t_id_seq", 1).await;
            ask(&mut altering, &format!("BEGIN; {alter}")).await.unwrap();
            assert!(on(machine, &format!("SET lock_timeout = 100; {next}")).await.starts_with("55P03"), "{alter}");
            let ending = async {
                env.sleep(Duration::from_secs(1)).await;
                ask(&mut altering, end).await.unwrap();
            };
            let (values, ()) = zip(numbers(machine, waiting), ending).await;
            assert_eq!(values, [expected], "{alter}");
        }

        // The waiter's transaction holds what the other one needs next.
        let mut drawing = session(second);
        ask(&mut drawing, "BEGIN; INSERT INTO late VALUES (1)").await.unwrap();
        ask(&mut altering, "BEGIN; ALTER SEQUENCE t_id_seq RESTART").await.unwrap();
        let (drawn, written) = zip(ask(&mut drawing, next), ask(&mut altering, "INSERT INTO late VALUES (1)")).await;
        let errors = Vec::from_iter([drawn, written].into_iter().filter_map(|it| Some(it.err()?.state())));
        assert_eq!(errors, [SqlState::DEADLOCK_DETECTED]);
    });
}

#[test]
fn a_node_that_is_cut_off_keeps_its_block_for_multi_leader_tables() {
    with_table(|Scenario { env, machines, .. }| async move {
        let [first, second, alone] = &machines.all[..] else { panic!("three machines") };
        let options = "replication = 'multi', write_quorum = 'one', read_quorum = 'one'";
        set_up(first, &format!("CREATE TABLE m (id serial PRIMARY KEY, v int) WITH ({options})")).await;
        env.sleep(BALANCED).await;
        assert_eq!(draw(first, "m_id_seq", 1).await, [1]);
        let insert = "INSERT INTO m (v) VALUES (0) RETURNING id";
        assert_eq!(numbers(alone, insert).await, [34]);
        for other in [first, second] {
            machines.simulation.cut(alone.address, other.address);
            machines.simulation.cut(other.address, alone.address);
        }
        env.sleep(Duration::from_secs(10)).await;
        let (refused, inserted) = zip(on(alone, "SELECT nextval('m_id_seq')"), async {
            env.sleep(Duration::from_secs(1)).await;
            numbers(alone, insert).await
        })
        .await;
        assert!(!refused.contains("SELECT 1") && inserted == [35], "{refused} {inserted:?}");

        let others = Vec::from_iter((1..34).chain(67..74));
        for reset in ["SELECT setval('m_id_seq', 1, false)", "ALTER SEQUENCE m_id_seq RESTART"].repeat(2) {
            set_up(second, reset).await;
            assert_eq!(draw(first, "m_id_seq", 40).await, others, "{reset}");
        }
        assert_eq!(numbers(alone, insert).await, [36]);

        machines.simulation.mend_all();
        env.sleep(BALANCED).await;
        assert!(numbers(alone, insert).await[0] > 73, "it has given its block up");
        set_up(second, "ALTER SEQUENCE m_id_seq RESTART").await;
        assert_eq!(draw(first, "m_id_seq", 80).await, Vec::from_iter(1..=80));
    });
}

#[test]
fn an_ordered_sequence_increases_across_nodes_also_when_its_block_is_cut_off() {
    with_table(|Scenario { env, machines, .. }| async move {
        env.sleep(BALANCED).await;
        let all = &machines.all[..];
        set_up(&all[0], "CREATE SEQUENCE ordered ORDER; CREATE SEQUENCE loose").await;
        let (mut ordered, mut loose) = (Vec::new(), Vec::new());
        for (turn, machine) in all.iter().cycle().take(30).enumerate() {
            ordered.extend(draw(machine, "ordered", 1 + turn as u32 % 7).await);
            loose.extend(draw(machine, "loose", 1).await);
        }
        assert_eq!(ordered, Vec::from_iter(1..=ordered.len() as i64));
        assert!(!loose.is_sorted(), "the control: {loose:?}");

        // Each node in turn has the newest block, loses its peers, and comes back with values left in that block.
        for (place, alone) in all.iter().enumerate() {
            let others = [&all[(place + 1) % all.len()], &all[(place + 2) % all.len()]];
            set_up(alone, "SELECT setval('ordered', nextval('ordered'))").await;
            ordered.extend(draw(alone, "ordered", 1).await);
            for other in others {
                machines.simulation.cut(alone.address, other.address);
                machines.simulation.cut(other.address, alone.address);
            }
            env.sleep(Duration::from_secs(10)).await;
            for other in others {
                ordered.extend(draw(other, "ordered", 2).await);
            }
            assert!(!on(alone, "SELECT nextval('ordered')").await.contains("SELECT 1"));
            machines.simulation.mend_all();
            env.sleep(BALANCED).await;
            for machine in [alone, others[0], alone] {
                ordered.extend(draw(machine, "ordered", 1).await);
            }
        }
        assert!(ordered.is_sorted_by(|before, after| before < after), "{ordered:?}");
    });
}

#[test]
fn nodes_that_draw_from_an_ordered_sequence_at_once_skip_and_repeat_nothing() {
    with_table(|Scenario { env, machines, .. }| async move {
        env.sleep(BALANCED).await;
        let [first, second, third] = &machines.all[..] else { panic!("three machines") };
        set_up(first, "CREATE SEQUENCE ordered ORDER").await;
        let newest = std::cell::Cell::new(0);
        let rounds = async |machine: &Machine| {
            let mut given = Vec::new();
            for _ in 0..40 {
                let before = newest.get();
                let values = draw(machine, "ordered", 5).await;
                assert!(values[0] > before && values.is_sorted(), "{values:?} after {before}");
                newest.set(newest.get().max(values[4]));
                given.extend(values);
            }
            given
        };
        let (one, (two, three)) = zip(rounds(first), zip(rounds(second), rounds(third))).await;
        let mut given = [one, two, three].concat();
        given.sort_unstable();
        assert_eq!(given, Vec::from_iter(1..=600));
    });
}
