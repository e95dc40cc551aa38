//! The pump: the one task of a core that looks at the outside ([`super::network`]), and gives the others their turns.
//!
//! ```text
//! a turn   look ─▶ tasks run until none is left that a client waits for ─▶ each `Stage` ─▶ hand in, send
//!            ▲──────────── a few times, while more keeps coming ─────────┘
//! ```
//!
//! So what arrives together is replicated, written and answered together, without a timer. Between turns long work gets the
//! core. With nothing to do the pump has the thread wait in the kernel by itself: going to sleep through glommio costs a dozen
//! system calls.
//!
//! Invariants: the core never sleeps while a task could run ([`super::runnable`]), or something is not sent or not handed in. A
//! turn waits for no long statement, and for short ones only until it is [`LONG`]. Start at [`Network::run`].

use super::network::Network;
use crate::env::Stage;
use std::{
    future::poll_fn,
    mem,
    task::{Poll, Waker},
    time::{Duration, Instant},
};

/// How often a turn takes in what has come meanwhile.
const LOOKS_PER_TURN_MAX: u32 = 4;
/// After so long a turn takes in nothing more, and waits for no more tasks.
const LONG: Duration = Duration::from_micros(200);
/// The same for one that ends with datagrams or a write: these cost as much for one statement as for many.
const LONG_WITH_STAGES: Duration = Duration::from_millis(1);
/// Tasks that had nothing to do are through sooner.
const EMPTY_TURN: Duration = Duration::from_micros(5);

impl Network {
    /// The pump; runs until the core's last task is gone.
    pub(super) async fn run(&self) {
        while !self.runnable.has_ended() {
            if self.runnable.any() || self.has_output() {
                self.look();
            } else {
                self.sleep();
                // The scheduler takes the sleep for work of this class: those woken before it has counted that would come first for long.
                self.runnable.scheduler.yield_now().await;
                self.wake_ready();
            }
            let began = self.clock.read();
            self.timers.fire(began);
            if self.runnable.any_urgent() || self.has_output() {
                self.turn(began).await;
            } else if self.runnable.any() {
                self.give_way().await;
            }
        }
    }

    /// Whether anything waits for the end of a turn.
    pub(super) fn has_output(&self) -> bool {
        self.files.is_wanted() || self.outbox.is_wanted() || self.has_stages()
    }

    fn has_stages(&self) -> bool {
        self.late.iter().any(|late| !late.borrow().is_empty())
    }

    async fn turn(&self, began: Instant) {
        let [stages @ .., next] = &self.late;
        // Who puts work off to the next turn has found this one full.
        let has_room = |looks| looks < LOOKS_PER_TURN_MAX && next.borrow().is_empty();
        let mut looks = 0;
        while self.run_urgent(began).await && has_room(looks) && self.has_output() && self.look() {
            looks += 1;
        }
        self.files.submit();
        for late in stages.iter().filter(|late| !late.borrow().is_empty()) {
            late.borrow_mut().drain(..).for_each(Waker::wake);
            self.run_urgent(Instant::now() + LONG_WITH_STAGES).await;
        }
        self.files.submit();
        self.outbox.send();
        self.turns.update(|turns| turns + 1);
        next.borrow_mut().drain(..).for_each(Waker::wake);
    }

    /// Lets tasks run until none is left that a client waits for; false if that takes long, counted from `since`.
    async fn run_urgent(&self, since: Instant) -> bool {
        while self.runnable.any_urgent() {
            let now = self.give_way().await;
            let long = if self.has_stages() { LONG_WITH_STAGES } else { LONG };
            if now > since + long || self.runnable.is_long() {
                return false;
            }
        }
        true
    }

    /// Gives the time afterwards.
    async fn give_way(&self) -> Instant {
        let began = Instant::now();
        self.runnable.give_way().await;
        let now = Instant::now();
        // What led to a write is no work beside it.
        self.count_work(now > began.max(self.handed_over.get()) + EMPTY_TURN);
        now
    }

    /// Waits for a stage at the end of the turn, or until nobody says any more when it ends.
    pub(super) async fn after_turn(&self, stage: Stage) {
        let mut waits = false;
        poll_fn(|context| {
            if self.ended.get() || mem::replace(&mut waits, true) {
                return Poll::Ready(());
            }
            self.late[stage as usize].borrow_mut().push(context.waker().clone());
            Poll::Pending
        })
        .await;
    }

    /// The pump is gone: from now on all is sent at once.
    pub(super) fn end(&self) {
        self.ended.set(true);
        self.timers.end();
        self.doorbell.end();
        self.outbox.send();
        self.close_ports();
        self.late.iter().flat_map(|late| late.take()).for_each(Waker::wake);
    }
}
