//! The time by which rows expire. A delete cannot be undone, so no wall clock is believed by itself.
//!
//! - In a cluster, a majority of the members must agree on the time.
//! - A single node counts the time with its monotonic clock, and stores the count. If the wall clock leaves a gap to it, the earlier
//!   of the two counts. The node cannot tell a wrong clock from a stop or a suspension, so it gives NTP and the operator time to
//!   correct a small gap before it accepts that, and leaves a large one to the operator.

use crate::{
    base::{
        datetime::{MICROS_PER_DAY, MICROS_PER_MINUTE},
        limits::CLOCK_OFFSET_MAX,
        sqlstate::SqlState,
        text,
        types::{DataType, TypeKind},
        value::{Interval, Value},
    },
    coordinator::state::{connection::UNIX_TO_2000_MICROS, shared::Core},
    env::Env,
    error::{Error, Result},
    kv::expiry_clock,
};
use std::{
    cell::{Cell, RefCell},
    time::Duration,
};

/// How often the members' clocks are read or the count is stored, and how often while there is no time.
const INTERVAL: Duration = Duration::from_secs(10);
const RETRY: Duration = Duration::from_secs(1);
/// A gap is accepted when it has lasted for as long as it is long, or for this.
const GAP_WAIT_MAX: Duration = Duration::from_secs(3600);
/// A wall clock that is further ahead needs `distdb_confirm_clock()`.
const GAP_MICROS_MAX: i64 = MICROS_PER_DAY;

/// One core's view of the time. A *lead* is a Unix time less the monotonic clock, in microseconds.
pub struct Clock {
    /// The lead of the count.
    counted: Cell<i64>,
    /// How far the wall clock has been ahead of the count at least, or behind it, and since when.
    gap: Cell<(i64, Duration)>,
    /// The stored count as this core last saw it. Any other value was stored by an earlier process, or by the operator.
    stored: Cell<Option<i64>>,
    /// In a cluster, the lead of the last time that a majority has confirmed.
    agreed: Cell<Option<i64>>,
    /// Why there is no time.
    obstacle: RefCell<Option<Error>>,
    due: Cell<Duration>,
}

fn monotonic(env: &Env) -> i64 {
    env.now().as_micros() as i64
}

impl Clock {
    /// Counts on from the present wall time.
    pub fn new(env: &Env) -> Clock {
        let counted = Cell::new(env.wall_micros() - monotonic(env));
        let (gap, stored, agreed, obstacle, due) = Default::default();
        Clock { counted, gap, stored, agreed, obstacle, due }
    }

    /// The time as a `timestamptz`. No row may be deleted by it unless [`Clock::is_confirmed`].
    pub fn now(&self, env: &Env) -> i64 {
        let alone = || env.wall_micros().min(self.count(env));
        self.agreed.get().map_or_else(alone, |lead| lead + monotonic(env)) - UNIX_TO_2000_MICROS
    }

    pub fn is_confirmed(&self) -> bool {
        self.obstacle.borrow().is_none()
    }

    fn count(&self, env: &Env) -> i64 {
        self.counted.get() + monotonic(env)
    }

    /// Moves the count by the part of the gap that has lasted long enough. So it also follows the drift of the two clocks.
    pub fn tick(&self, env: &Env) {
        let (gap, (earlier, since)) = (env.wall_micros() - self.count(env), self.gap.get());
        let lasting = earlier.clamp(gap.min(0), gap.max(0));
        let wait = Duration::from_micros(lasting.unsigned_abs()).min(GAP_WAIT_MAX);
        if lasting > GAP_MICROS_MAX || env.now() < since + wait {
            self.gap.set((lasting, since));
        } else {
            self.counted.update(|lead| lead + lasting);
            self.gap.set((gap - lasting, env.now()));
        }
    }

    /// Asks the other members, or stores the count, if that is due.
    pub async fn confirm(&self, core: &Core) {
        let (env, members) = (core.shard.env(), core.shard.router().topology().live_members().count());
        if env.now() < self.due.get() {
            return;
        }
        let obstacle = if members > 1 { self.agree(core, members).await } else { self.store(core).await }.err();
        self.due.set(env.now() + if obstacle.is_some() { RETRY } else { INTERVAL });
        self.obstacle.replace(obstacle);
    }

    /// Takes the latest time that a majority has reached, whose clocks are close to each other.
    async fn agree(&self, core: &Core, members: usize) -> Result<()> {
        let (env, majority) = (core.shard.env(), members / 2 + 1);
        let others = core.shard.control().seal_and_read_clocks().await;
        let mut clocks = Vec::from_iter(others.into_iter().map(|(_, micros)| micros).chain([env.wall_micros()]));
        clocks.sort_unstable();
        let is_close = |some: &&[i64]| Duration::from_micros(some[0].abs_diff(some[majority - 1])) <= CLOCK_OFFSET_MAX;
        let Some(agreeing) = clocks.windows(majority).rfind(is_close) else {
            let answered = clocks.len();
            let message = format!(
                "row expiry waits until the clocks of {majority} of the {members} nodes agree within a minute; {answered} answer"
            );
            return Err(waiting(message).with_hint("Start the nodes that are down, and run NTP on all nodes."));
        };
        self.agreed.set(Some(agreeing[0] - monotonic(env)));
        Ok(())
    }

    async fn store(&self, core: &Core) -> Result<()> {
        let (env, has_read) = (core.shard.env(), Cell::new(false));
        self.agreed.set(None);
        let exchange = |stored: Option<i64>| {
            has_read.set(true);
            if self.stored.replace(stored) != stored
                && let Some(count) = stored
            {
                self.counted.set(count - monotonic(env));
            }
            Some(self.count(env))
        };
        match expiry_clock::update(core.shard.kv(), &exchange).await {
            Ok(stored) => self.stored.set(stored),
            // An outdated count only widens the gap at the next start, and a full disk needs the deletes.
            Err(error) if has_read.get() => tracing::debug!(%error, "the clock of row expiry was not stored"),
            Err(error) => return Err(waiting(format!("row expiry waits for its stored time: {}", error.message()))),
        }
        Ok(())
    }

    /// Why rows expire late or not at all.
    pub fn trouble(&self, env: &Env) -> Option<Error> {
        let gap = env.wall_micros() - self.count(env);
        if !self.is_confirmed()
            || self.agreed.get().is_some()
            || Duration::from_micros(gap.unsigned_abs()) <= CLOCK_OFFSET_MAX
        {
            return self.obstacle.borrow().clone();
        }
        // Rounded, so that the problem keeps its text.
        let micros = (gap.abs() + MICROS_PER_MINUTE / 2) / MICROS_PER_MINUTE * MICROS_PER_MINUTE;
        let length = Interval { months: 0, days: (micros / MICROS_PER_DAY) as i32, micros: micros % MICROS_PER_DAY };
        let length = text::to_text(&Value::Interval(length), DataType::of(TypeKind::Interval));
        let cause = match gap > 0 {
            true => "the node was stopped for so long, or its clock has jumped ahead",
            false => "the clock was set back by so much",
        };
        let end = if gap > GAP_MICROS_MAX {
            "It waits for one of the two."
        } else {
            "Otherwise it catches up within an hour."
        };
        let hint =
            format!("If the clock is wrong, correct it. If it is right, run SELECT distdb_confirm_clock(). {end}");
        Some(waiting(format!("row expiry may be late by {length}: {cause}")).with_hint(hint))
    }
}

fn waiting(message: String) -> Error {
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}
