//! Over the simulator's network, with all that may happen to frames.

use super::*;
use crate::env::sim::{Disk, FrameCounters, NetworkFaults, Simulation};

const STEPS: u64 = 3_000_000;

fn address(node: u32) -> String {
    format!("10.0.0.{node}:5000")
}

fn socket(node: u32) -> SocketAddr {
    address(node).parse().unwrap()
}

fn quick(options: &mut Options) {
    (options.keep_alive, options.idle_timeout) = (Duration::from_millis(100), Duration::from_millis(500));
    options.connect_timeout = Duration::from_millis(200);
}

/// Runs a test as node 1, with node 2 and maybe more beside it.
fn simulate<T: 'static>(
    simulation: &Simulation,
    body: impl AsyncFnOnce(Env, Rc<Node>, Rc<Node>) -> T + 'static,
) -> Option<T> {
    let (first, second) = (simulation.node(Disk::new()).env(), simulation.node(Disk::new()).env());
    let env = first.clone();
    simulation.block_on(&first, STEPS, async move {
        let one = Rc::new(Node::open(&env, 1, &address(1), quick).await);
        let two = Rc::new(Node::open(&second, 2, &address(2), quick).await);
        one.know(2, socket(2));
        two.know(1, socket(1));
        body(env, one, two).await
    })
}

#[test]
fn without_faults_it_does_what_quic_does() {
    for seed in 0..5 {
        let simulation = Simulation::new(seed);
        let done = simulate(&simulation, async |env, one, two| {
            story(&env, &one).await;
            many(&env, one.clone(), 300).await;
            assert!(one.transport.status(NodeId(2))[0].round_trip.is_some());
            two.transport.close().await;
            one.transport.close().await;
        });
        assert_eq!(done, Some(()), "seed {seed}");
        let counters = simulation.frame_counters();
        let faults = FrameCounters { sent: 0, delivered: 0, unreachable: 0, ..counters };
        assert_eq!(faults, FrameCounters::default());
    }
}

/// Node 2 could not reach node 1 by itself.
#[test]
fn who_was_connected_to_asks_on_the_same_connection() {
    let done = simulate(&Simulation::new(1), async |_, one, two| {
        assert_eq!(one.call(2, "echo").await.unwrap(), "echo");
        two.transport.remove_peer(NodeId(1));
        two.know(1, socket(9));
        assert_eq!(two.call(1, "who").await.unwrap(), "0 node2");
        assert_eq!(read_all(two.stream(1, 20).await.unwrap()).await.unwrap(), 200_000);
        assert!(two.transport.send(NodeId(1), ShardId(0), Class::Control, Bytes::from_static(b"sign")));
        one.handler.changed.until(|| (!one.handler.messages.borrow().is_empty()).then_some(())).await;
        assert_eq!(two.transport.status(NodeId(1))[0].state, LinkState::Connecting);
    });
    assert_eq!(done, Some(()));
}

/// A busy core may receive the answer between the timeout and the next poll of the caller.
#[test]
fn an_answer_after_the_timeout_does_not_end_the_connection() {
    let done = simulate(&Simulation::new(1), async |env, one, _two| {
        assert_eq!(one.call(2, "echo").await.unwrap(), "echo");
        let mut timed_out = 0;
        for micros in (10..1000).step_by(10) {
            let mut call = std::pin::pin!(one.call_for(2, "echo", Duration::from_micros(micros)));
            assert!(futures_lite::future::poll_once(call.as_mut()).await.is_none());
            env.sleep(Duration::from_millis(20)).await;
            timed_out += usize::from(call.await.is_err());
            assert_eq!(one.transport.status(NodeId(2))[0].state, LinkState::Connected, "{micros} µs");
        }
        assert!(timed_out > 0);
    });
    assert_eq!(done, Some(()));
}

const ALL_FAULTS: NetworkFaults = NetworkFaults {
    dropped: 20_000,
    duplicated: 20_000,
    delayed: 20_000,
    reordered: 50_000,
    broken: 2_000,
    delay_max: Duration::from_millis(5),
};

/// Both nodes ask each other under faults; gives what came of it and the digest of all that happened.
fn faulty_history(seed: u64) -> (u32, u32, u64, FrameCounters) {
    let simulation = Simulation::new(seed);
    let world = simulation.clone();
    let outcome = simulate(&simulation, async move |env, one, two| {
        assert_eq!(one.call(2, "echo").await.unwrap(), "echo");
        world.set_network_faults(ALL_FAULTS);
        let (mut answered, mut failed) = (0, 0);
        for number in 0..200 {
            let body = Bytes::from(format!("echo {number}"));
            let time = Duration::from_millis(50);
            let class = Class::ALL[number % Class::ALL.len()];
            let result = one.transport.call(NodeId(2), ShardId(0), class, body.clone(), time).await;
            let asked = two.handler.asked.borrow().get(&body).copied().unwrap_or(0);
            assert!(asked <= 1, "carried out {asked} times");
            match result {
                Ok(answer) => {
                    assert_eq!((answer, asked), (body, 1));
                    answered += 1;
                }
                Err(error) => {
                    assert!(asked == 0 || error.effect() == Effect::Unknown, "{error}");
                    failed += 1;
                    env.sleep(Duration::from_millis(10)).await;
                }
            }
            if number % 20 == 0
                && let Ok(answer) = one.stream(2, 20).await
                && let Some(Ok(bytes)) = env.timeout(Duration::from_millis(200), read_all(answer)).await
            {
                assert_eq!(bytes, 200_000);
            }
            two.transport.send(NodeId(1), ShardId(0), Class::Control, Bytes::from(number.to_string()));
        }
        world.set_network_faults(NetworkFaults::default());
        // Healed, it works again.
        assert_eq!(one.call_again(&env, 2, "echo").await, "echo");
        assert_eq!(two.call_again(&env, 1, "echo").await, "echo");
        (answered, failed)
    });
    let (answered, failed) = outcome.unwrap_or_else(|| panic!("seed {seed} did not end"));
    (answered, failed, simulation.schedule_hash(), simulation.frame_counters())
}

#[test]
fn under_faults_answers_are_right_and_errors_tell_the_truth() {
    let (mut answered, mut failed) = (0, 0);
    let mut all = FrameCounters::default();
    for seed in 0..20 {
        let (more_answered, more_failed, _, counters) = faulty_history(seed);
        answered += more_answered;
        failed += more_failed;
        all.dropped += counters.dropped;
        all.duplicated += counters.duplicated;
        all.delayed += counters.delayed;
        all.reordered += counters.reordered;
        all.broken += counters.broken;
    }
    assert!(answered > 2000 && failed > 20, "{answered} answered, {failed} failed");
    for (fault, count) in [
        ("dropped", all.dropped),
        ("duplicated", all.duplicated),
        ("delayed", all.delayed),
        ("reordered", all.reordered),
        ("broken", all.broken),
    ] {
        assert!(count > 20, "{fault}: {count}");
    }
}

#[test]
fn the_same_seed_gives_the_same_history() {
    for seed in 0..5 {
        assert_eq!(faulty_history(seed), faulty_history(seed), "seed {seed}");
    }
    assert_ne!(faulty_history(1).2, faulty_history(2).2);
}

/// Messages of a class come once and in order, those of different classes overtake each other, and with a connection some
/// are lost.
#[test]
fn messages_are_overtaken_by_other_classes_and_lost_with_the_connection() {
    let (mut lost, mut overtaken) = (0, 0);
    for seed in 0..10 {
        let simulation = Simulation::new(seed);
        let world = simulation.clone();
        let breaks = seed >= 5;
        let got = simulate(&simulation, async move |env, one, two| {
            assert_eq!(one.call(2, "echo").await.unwrap(), "echo");
            world.set_network_faults(NetworkFaults { broken: if breaks { 5_000 } else { 0 }, ..ALL_FAULTS });
            for number in 0..300usize {
                let body = Bytes::from(number.to_string());
                one.transport.send(NodeId(2), ShardId(0), Class::ALL[number % 2], body);
                env.sleep(Duration::from_micros(100)).await;
            }
            env.sleep(Duration::from_secs(1)).await;
            let messages = two.handler.messages.borrow();
            messages.iter().map(|body| std::str::from_utf8(body).unwrap().parse().unwrap()).collect()
        });
        let got: Vec<u32> = got.unwrap();
        assert!(breaks || got.len() == 300, "{} came of what a connection that lives was given", got.len());
        lost += 300 - got.len();
        overtaken += got.windows(2).filter(|pair| pair[1] < pair[0]).count();
        for class in 0..2 {
            let of_class: Vec<u32> = got.iter().copied().filter(|number| number % 2 == class).collect();
            assert!(of_class.is_sorted_by(|one, next| one < next), "{of_class:?}");
        }
    }
    assert!(lost > 10 && overtaken > 10, "{lost} lost, {overtaken} overtaken");
}

#[test]
fn a_cut_in_either_direction_is_noticed_and_mended() {
    let simulation = Simulation::new(3);
    let world = simulation.clone();
    let done = simulate(&simulation, async move |env, one, two| {
        let (here, there) = (socket(1).ip(), socket(2).ip());
        assert_eq!(one.call(2, "echo").await.unwrap(), "echo");
        assert_eq!(two.call(1, "echo").await.unwrap(), "echo");
        for (from, to) in [(here, there), (there, here)] {
            world.cut(from, to);
            let time = Duration::from_millis(100);
            assert_eq!(one.call_for(2, "echo", time).await.unwrap_err().effect(), Effect::Unknown);
            assert_eq!(two.call_for(1, "echo", time).await.unwrap_err().effect(), Effect::Unknown);
            // The silence ends the connection; another cannot be made.
            env.sleep(Duration::from_secs(2)).await;
            assert_eq!(one.call_for(2, "echo", Duration::from_secs(2)).await.unwrap_err().effect(), Effect::NotDone);
            world.mend(from, to);
            assert_eq!(one.call_again(&env, 2, "echo").await, "echo");
            assert_eq!(two.call_again(&env, 1, "echo").await, "echo");
        }
        world.cut(here, there);
        world.mend_all();
        assert_eq!(one.call_again(&env, 2, "echo").await, "echo");
    });
    assert_eq!(done, Some(()));
    assert!(simulation.frame_counters().cut_off > 10);
}

#[test]
fn a_node_that_crashes_is_met_again_in_its_next_life() {
    let simulation = Simulation::new(5);
    let first = simulation.node(Disk::new()).env();
    let second = simulation.node(Disk::new());
    let (env, second_env, world) = (first.clone(), second.env(), simulation.clone());
    let done = simulation.block_on(&first, STEPS, async move {
        let one = Rc::new(Node::open(&env, 1, &address(1), quick).await);
        one.know(2, socket(2));
        let serve = async |env: Env| {
            let two = Node::open(&env, 2, &address(2), quick).await;
            std::future::pending::<()>().await;
            drop(two);
        };
        let inner = second_env.clone();
        second_env.spawn(TaskClass::Query, async move { serve(inner).await }).detach();
        assert_eq!(one.call_again(&env, 2, "echo").await, "echo");
        let before = one.transport.status(NodeId(2))[0].peer.clone();
        let third = world.node(second.crash()).env();
        assert_eq!(one.call_for(2, "echo", Duration::from_millis(50)).await.unwrap_err().effect(), Effect::Unknown);
        let inner = third.clone();
        third.spawn(TaskClass::Query, async move { serve(inner).await }).detach();
        assert_eq!(one.call_again(&env, 2, "echo").await, "echo");
        assert_ne!(one.transport.status(NodeId(2))[0].peer, before);
        assert_eq!(one.counted("restarts"), 1);
    });
    assert_eq!(done, Some(()));
}
