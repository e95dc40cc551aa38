//! A tree that stops at any disk operation, and what the next start finds: all of it must read like the model.

use super::{
    model::{STEPS_MAX, World, seeds, thorough},
    open, tiny,
};
use crate::{
    env::sim::{Disk, Faults, Simulation},
    storage::log::LogPosition,
};
use std::{
    cell::RefCell,
    path::{Path, PathBuf},
    rc::Rc,
};

/// A history up to a crash at the given disk operation; then what is there must read like the model. False if the history
/// ended before.
fn crash_at(operation: u64, seed: u64, syncs_lie: bool) -> bool {
    let simulation = Simulation::new(seed);
    let node = simulation.node(Disk::new());
    let faults = Faults { stop_at_operation: Some(operation), syncs_lie, ..Faults::default() };
    let (env, dir) = (node.env(), PathBuf::from("/lsm"));
    let world = Rc::new(RefCell::new(None));
    let ours = world.clone();
    node.disk().set_faults(faults);
    let begin = env.clone();
    #[expect(clippy::await_holding_refcell_ref, reason = "the story is the only one that touches the world")]
    let story = async move {
        *ours.borrow_mut() = Some(World::new(&begin, &dir, seed).await);
        let mut world = ours.borrow_mut();
        for _ in 0..250 {
            world.as_mut().unwrap().step().await;
        }
    };
    let ended = simulation.block_on(&env, STEPS_MAX, story).is_some();
    let (node, stopped) = (simulation.node(node.crash()), node);
    let mut world = match world.take() {
        Some(mut world) => {
            world.env = node.env();
            world
        }
        // The tree was not open yet: then a new one must open.
        None => {
            let (env, options) = (node.env(), tiny(Path::new("/lsm"), Rc::default(), seed));
            let again = env.clone();
            let opened = simulation.block_on(&env, STEPS_MAX, async move { open(&again, &options).await.flushed() });
            assert_eq!(opened, Some(LogPosition::default()));
            return true;
        }
    };
    drop(stopped);
    let env = node.env();
    let checked = simulation.block_on(&env, STEPS_MAX, async move {
        world.lsm = open(&world.env, &world.options).await;
        world.lsm.leave_out(world.gone());
        world.replay();
        world.check_all().await;
        for _ in 0..20 {
            world.step().await;
        }
        world.lsm.flush().await.unwrap();
        world.check_all().await;
        world.lsm.close().await.unwrap();
    });
    assert!(checked.is_some(), "after a crash at operation {operation}, seed {seed}");
    !ended
}

#[test]
fn a_crash_at_any_disk_operation_loses_nothing() {
    for seed in seeds(3) {
        let step = if thorough() { 1 } else { 37 };
        let stopped = (1..).step_by(step).take_while(|&operation| crash_at(operation, seed, false)).count() * step;
        assert!(stopped > 200, "the history has {stopped} operations");
    }
}

#[test]
fn the_crash_test_notices_a_disk_that_lies() {
    let noticed =
        (1..400).step_by(9).any(|operation| std::panic::catch_unwind(|| crash_at(operation, 1, true)).is_err());
    assert!(noticed, "a disk that keeps nothing was not noticed");
}
