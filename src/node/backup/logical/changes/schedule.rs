//! The loop of `distdb backup --follow`. During a full backup the changes are read between its requests, so they never wait for it.

use super::{
    chain::{Base, Chain},
    follower::{FollowOptions, Follower, Notice},
    warning,
};
use crate::{
    base::{sqlstate::SqlState, system_time::show},
    env::{shutdown, wall_seconds},
    error::{Error, Result},
    node::backup::{logical::Post, make::check_place, store::Store},
};
use std::{
    cell::{Cell, RefCell},
    time::Duration,
};

const POLL: Duration = Duration::from_secs(1);
/// How long a backlog of changes may hold up a full backup at a time.
const TURN_SECONDS: u64 = 3;
/// How long after a failure a full backup is tried again.
const RETRY_SECONDS: u64 = 15;

/// Saves changes until a stop is requested. `save_all` makes a full backup through the function that it gets.
pub fn follow(
    store: &Store,
    options: FollowOptions,
    post: Post<'_>,
    save_all: &dyn Fn(Post<'_>) -> Result<()>,
    report: &dyn Fn(Notice),
) -> Result<()> {
    if !store.is_shared() {
        check_place(&store.path(""))?;
    }
    store.create()?;
    let mut follower = Follower::new(store, options, post, report)?;
    // The slot whose chain was last checked for a full backup, and when the next is due.
    let (mut slot, mut due, mut announced) = (String::new(), 0, String::new());
    let mut has_base = false;
    while !shutdown::is_requested() {
        let has_more = follower.step()?;
        if let Some(chain) = follower.chain().filter(|chain| chain.slot() != slot || wall_seconds() >= due) {
            let last = last_full_backup(&chain);
            (slot, has_base) = (chain.slot(), last.is_some());
            due = last.map_or(0, |at| at.min(wall_seconds()) + options.full_every_seconds);
            if wall_seconds() >= due {
                let saved = save_between_steps(&mut follower, post, save_all)?;
                due = wall_seconds() + if saved.is_ok() { options.full_every_seconds } else { RETRY_SECONDS };
                has_base |= saved.is_ok();
                if let Some(error) = saved.err().filter(|_| !shutdown::is_requested()) {
                    let message = format!("the full backup has failed, and will be tried again: {}", error.message());
                    report(Notice::Warning(warning(message, error.hint().unwrap_or("A restore needs a full backup."))));
                }
                continue;
            }
        }
        if has_base
            && announced != slot
            && let Some(sample) = follower.cover_present()?
        {
            report(Notice::Progress(format!(
                "following with slot {slot}: {} can be restored",
                show(sample.wall_micros)
            )));
            announced.clone_from(&slot);
        }
        if !has_more {
            shutdown::pause(POLL);
        }
    }
    follower.stop()
}

/// When the chain's newest readable one was taken, by this command or another.
fn last_full_backup(chain: &Chain) -> Option<u64> {
    Base::all(&chain.store).ok()?.flatten().find(|base| base.is_in(chain)).map(|base| base.taken_at)
}

/// The outer error is the follower's, and the inner one the full backup's.
fn save_between_steps(
    follower: &mut Follower<'_>,
    post: Post<'_>,
    save_all: &dyn Fn(Post<'_>) -> Result<()>,
) -> Result<Result<()>> {
    let slot_of = |follower: &Follower<'_>| follower.chain().map(|chain| chain.slot());
    let (slot, follower) = (slot_of(follower), RefCell::new(follower));
    let (stepped_at, failure) = (Cell::new(wall_seconds()), Cell::new(None));
    let take_turn = || -> Result<()> {
        let began = wall_seconds();
        while began != stepped_at.get()
            && follower.borrow_mut().step()?
            && wall_seconds().abs_diff(began) < TURN_SECONDS
        {}
        stepped_at.set(wall_seconds());
        Ok(())
    };
    let saved = save_all(&|path, body| {
        if path.starts_with("/backup/end") {
            return post(path, body);
        }
        let has_failed = take_turn().map_err(|error| failure.set(Some(error))).is_err();
        if has_failed || shutdown::is_requested() {
            return Err(Error::new(SqlState::QUERY_CANCELED, "the command is stopping"));
        }
        let answer = post(path, body)?;
        // A backup that begins again after a restart of the node could otherwise save an empty cluster, and apply `--keep`.
        let mut slots = answer["anchor"]["slots"].as_array().into_iter().flatten();
        if path.starts_with("/backup/begin") && !slots.any(|it| it.as_str() == slot.as_deref()) {
            return Err(Error::new(SqlState::QUERY_CANCELED, "the slot is no longer valid"));
        }
        Ok(answer)
    });
    failure.take().map_or(Ok(saved), Err)
}
