//! The pump: the one task of a core that looks at the outside ([`super::network`]), and gives the others their turns.
//!
//! ```text
//! a turn   look ─▶ tasks run until none is left that a client waits for ─▶ each `Stage` ─▶ hand in, send
//!            ▲──────────── a few times, while more keeps coming ─────────┘
//! ```
//!
//! So what arrives together is replicated, written and answered together, without a timer. Between turns long work gets the
//! core. With nothing to do the pump has the thread wait in the kernel by itself: going to sleep through glommio costs a dozen
//! system calls. While work keeps coming at short intervals it polls first ([`super::polling`]).
//!
//! Invariants: the core never sleeps while a task could run ([`super::runnable`]), or something is not sent or not handed in. A
//! turn waits for no long statement, and for short ones only until it is [`LONG`]. Start at [`Network::run`].

use super::{dma::Dma, network::Network};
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

impl Network {
    /// The pump; runs until the core's last task is gone.
    pub(super) async fn run(&self) {
        while !self.runnable.has_ended() || self.due_dma().is_some() {
            let mut woke_at = None;
            if self.runnable.any()
                || self.has_output()
                || self.idle_deadline.get().is_some()
                || self.due_dma().is_some()
            {
                self.look();
            } else {
                woke_at = Some(self.wait());
                self.wake_ready();
            }
            if let Some(dma) = self.due_dma() {
                dma.round().await;
                woke_at = None;
            }
            let began = woke_at.unwrap_or_else(|| self.clock.read());
            self.runnable.meter.begin_turn(self.clock.last());
            self.timers.fire(began);
            if self.idle_deadline.get().is_some_and(|deadline| !self.runnable.any_urgent() || began >= deadline) {
                self.idle_deadline.set(None);
                self.idle.set();
            }
            if self.runnable.any_urgent() || self.has_output() {
                self.turn(began).await;
            } else if self.runnable.any() {
                self.runnable.give_way().await;
                self.offer_cpu();
            }
        }
    }

    /// Between two slices of background work, lets a thread run that waits for this CPU. The kernel would leave a client that has
    /// its reply, or the worker that completes a log write, waiting until its next tick.
    fn offer_cpu(&self) {
        let runnable = &self.runnable;
        if let Some(polling) = &self.polling
            && runnable.precedence.has_slack()
            && runnable.any()
            && !runnable.any_urgent()
            && !self.has_output()
        {
            runnable.meter.note_wait(polling.borrow_mut().offer_cpu(Instant::now(), || {
                std::thread::yield_now();
                Instant::now()
            }));
        }
    }

    /// glommio's reactor, if it has something to submit or to collect.
    #[inline]
    fn due_dma(&self) -> Option<&Dma> {
        self.dma.as_deref().filter(|dma| dma.wants_round())
    }

    /// Whether anything waits for the end of a turn.
    #[inline]
    pub(super) fn has_output(&self) -> bool {
        self.files.is_wanted() || self.outbox.is_wanted() || self.has_stages()
    }

    fn has_stages(&self) -> bool {
        self.late_count.get() > 0
    }

    /// Wakes the tasks that wait for a stage; whether there were any.
    #[inline]
    fn wake_stage(&self, stage: Stage) -> bool {
        let mut late = self.late[stage as usize].borrow_mut();
        if late.is_empty() {
            return false;
        }
        self.late_count.update(|count| count - late.len());
        late.drain(..).for_each(Waker::wake);
        true
    }

    async fn turn(&self, began: Instant) {
        let next = &self.late[Stage::Next as usize];
        // Who puts work off to the next turn has found this one full.
        let has_room = |looks| looks < LOOKS_PER_TURN_MAX && next.borrow().is_empty();
        let mut looks = 0;
        while self.run_urgent(began).await
            && has_room(looks)
            && self.has_output()
            && !self.is_long(began)
            && self.look()
        {
            looks += 1;
        }
        self.files.submit();
        if self.has_stages() {
            for stage in [Stage::Replicate, Stage::Send, Stage::Write] {
                if self.wake_stage(stage) {
                    self.run_urgent(Instant::now() + LONG_WITH_STAGES).await;
                }
            }
            self.files.submit();
        }
        if let Some(dma) = self.due_dma() {
            dma.round().await;
        }
        if self.outbox.is_wanted() {
            self.outbox.send();
        }
        self.turns.update(|turns| turns + 1);
        self.wake_stage(Stage::Next);
    }

    /// Lets tasks run until none is left that a client waits for; false if that takes long, counted from `since`.
    async fn run_urgent(&self, since: Instant) -> bool {
        while self.runnable.any_urgent() {
            self.runnable.give_way().await;
            if self.runnable.any_urgent() && (self.runnable.is_long() || self.is_long(since)) {
                return false;
            }
        }
        true
    }

    #[inline]
    fn is_long(&self, since: Instant) -> bool {
        Instant::now() > since + if self.has_stages() { LONG_WITH_STAGES } else { LONG }
    }

    /// Waits for a stage at the end of the turn, or until nobody says any more when it ends.
    pub(super) async fn after_turn(&self, stage: Stage) {
        let mut waits = false;
        poll_fn(|context| {
            if self.ended.get() || mem::replace(&mut waits, true) {
                return Poll::Ready(());
            }
            self.wake_after_turn(stage, context.waker().clone());
            Poll::Pending
        })
        .await;
    }

    #[inline]
    pub(super) fn wake_after_turn(&self, stage: Stage, waker: Waker) {
        if self.ended.get() {
            return waker.wake();
        }
        self.late[stage as usize].borrow_mut().push(waker);
        self.late_count.update(|count| count + 1);
    }

    /// Waits for the first turn that begins without urgent work, or after `deadline`.
    pub(super) async fn when_idle(&self, deadline: Instant) {
        self.idle_deadline.update(|earlier| earlier.or(Some(deadline)));
        self.idle.wait().await;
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
