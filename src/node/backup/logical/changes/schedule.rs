//! The two loops of `distdb backup --follow`. Each has a thread, so changes never wait for a full backup or for its `--keep`.

use super::{
    chain::{Base, Chain},
    follower::{FollowOptions, Follower, Notice},
    warning,
};
use crate::{
    base::{sqlstate::SqlState, system_time::show},
    env::{shutdown, threads::in_parallel, wall_seconds},
    error::{Error, Result},
    node::backup::{
        logical::Post,
        make::check_place,
        store::{Store, check_not_stopping},
    },
};
use serde_json::Value;
use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

/// How often the node is asked for changes, and how often a loop looks at the state.
const POLL: Duration = Duration::from_secs(1);
const TICK: Duration = Duration::from_millis(50);
/// How long after a failure a full backup is tried again.
const RETRY_SECONDS: u64 = 15;

/// A [`Post`] that several threads can use.
pub type SharedPost<'a> = &'a (dyn Fn(&str, &[u8]) -> Result<Value> + Sync);

/// What the loops tell each other.
#[derive(Default)]
struct State {
    /// The chain that is being written.
    chain: Option<Chain>,
    /// The slot whose chain has a full backup.
    restorable: Option<String>,
}

struct Loops<'a> {
    store: &'a Store,
    options: FollowOptions,
    post: SharedPost<'a>,
    save_all: &'a (dyn Fn(Post<'_>) -> Result<()> + Sync),
    report: &'a (dyn Fn(Notice) + Sync),
    state: Mutex<State>,
}

/// Ends the other loop when one returns or panics.
struct StopOnDrop;

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        shutdown::request();
    }
}

/// Saves changes until a stop is requested. `save_all` makes a full backup through the function that it gets.
pub fn follow(
    store: &Store,
    options: FollowOptions,
    post: SharedPost<'_>,
    save_all: &(dyn Fn(Post<'_>) -> Result<()> + Sync),
    report: &(dyn Fn(Notice) + Sync),
) -> Result<()> {
    if !store.is_shared() {
        check_place(&store.path(""))?;
    }
    store.create()?;
    let loops = Loops { store, options, post, save_all, report, state: Mutex::default() };
    let outcomes = in_parallel(vec![true, false], |saves_changes| {
        let _stop = StopOnDrop;
        if saves_changes {
            return loops.save_changes();
        }
        loops.make_full_backups();
        Ok(())
    });
    outcomes.into_iter().collect()
}

impl Loops<'_> {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn save_changes(&self) -> Result<()> {
        let (mut follower, mut announced) = (Follower::new(self.store, self.options, self.post, self.report)?, None);
        while !shutdown::is_requested() {
            let has_more = follower.step()?;
            self.state().chain = follower.chain();
            let slot = follower.chain().map(|chain| chain.slot());
            let has_news = slot.is_some() && slot != announced;
            let is_announcement_due = || has_news && self.state().restorable == slot;
            if is_announcement_due()
                && let Some(sample) = follower.cover_present()?
            {
                let (name, time) = (slot.as_deref().unwrap_or_default(), show(sample.wall_micros));
                (self.report)(Notice::Progress(format!("following with slot {name}: {time} can be restored")));
                announced.clone_from(&slot);
                continue;
            }
            let mut paused = Duration::ZERO;
            while !has_more && paused < POLL && !shutdown::pause(TICK) && !is_announcement_due() {
                paused += TICK;
            }
        }
        follower.stop()
    }

    fn make_full_backups(&self) {
        // The slot whose chain was last checked for a full backup, and when the next is due.
        let (mut slot, mut due, every) = (String::new(), 0, self.options.full_every_seconds);
        while !shutdown::pause(TICK) {
            let chain = self.state().chain.clone();
            let Some(chain) = chain.filter(|chain| chain.slot() != slot || wall_seconds() >= due) else { continue };
            let last = last_full_backup(&chain);
            (slot, due) = (chain.slot(), last.map_or(0, |at| at.min(wall_seconds()) + every));
            self.state().restorable = last.map(|_| slot.clone());
            if wall_seconds() < due {
                continue;
            }
            match self.make_full_backup(&slot) {
                Ok(()) => {
                    self.state().restorable = Some(slot.clone());
                    due = wall_seconds() + every;
                }
                Err(_) if shutdown::is_requested() => {}
                Err(error) => {
                    let message = format!("the full backup has failed, and will be tried again: {}", error.message());
                    let hint = error.hint().unwrap_or("A restore needs a full backup.");
                    (self.report)(Notice::Warning(warning(message, hint)));
                    due = wall_seconds() + RETRY_SECONDS;
                }
            }
        }
    }

    fn make_full_backup(&self, slot: &str) -> Result<()> {
        (self.save_all)(&|path, body| {
            if !path.starts_with("/backup/end") {
                check_not_stopping()?;
            }
            let answer = (self.post)(path, body)?;
            // The changes continue only a backup that was taken while their slot was valid.
            let mut slots = answer["anchor"]["slots"].as_array().into_iter().flatten();
            if path.starts_with("/backup/begin") && !slots.any(|it| it.as_str() == Some(slot)) {
                return Err(Error::new(SqlState::QUERY_CANCELED, "the slot is no longer valid"));
            }
            Ok(answer)
        })
    }
}

/// When the chain's newest readable one was taken, by this command or another.
fn last_full_backup(chain: &Chain) -> Option<u64> {
    Base::all(&chain.store).ok()?.flatten().find(|base| base.is_in(chain)).map(|base| base.taken_at)
}
