//! Writes that are on the device when they return (O_DSYNC), and when a core begins one.
//!
//! They go to the core's ring, or on the portable back end to a thread of their own. Each costs the kernel as much processor time
//! as several statements, so a busy core first finishes the work that it has, which may add commits ([`Network::gather`]).
//!
//! Handing a write over and hearing of its end costs half as much again as the device takes for a small one. A core that
//! serves a single writer has nothing else to do meanwhile, so it writes by itself then: [`Alone`] tells when.

use super::{
    file::FileIo,
    network::Network,
    ring::{Completion, Request},
};
use crate::env::{Stage, memory::Memory};
use futures_lite::future::poll_once;
use std::{
    fs::File,
    os::unix::fs::FileExt,
    pin::pin,
    sync::Arc,
    time::{Duration, Instant},
};

/// The longest write that a core does by itself: one that the device takes about as long for as for the shortest.
const OWN_BYTES_MAX: usize = 16 << 10;

/// A device that takes longer may hold up a core for long the next time.
const SLOW: Duration = Duration::from_millis(1);

/// The longest that a write waits for its core to run out of work. On a faster device it waits as long as the last write took.
const GATHER_MAX: Duration = Duration::from_micros(200);

/// Whether a core has anything to do while the device writes. It finds out by handing writes over: when it was idle
/// several times in a row, it does the next few writes by itself, unless somebody came in the meantime.
#[derive(Default)]
pub(super) struct Alone {
    idle_in_a_row: u32,
    own_left: u32,
    /// How often its own writes have held up a request since a whole series of them last held up none.
    intrusions: u32,
    /// How long the last write took, if the core had other work meanwhile.
    busy_for: Option<Duration>,
}

impl Alone {
    /// Writes in a row during which the core must have been idle.
    const IDLE_MIN: u32 = 4;
    /// Writes that it then does by itself: few enough that whoever comes and is not noticed is held up for a moment only.
    const OWN_MAX: u32 = 28;
    /// Each intrusion doubles the idle writes that it takes. Sparse reads leave a few idle by chance, and would meet every slow sync.
    const DOUBLINGS_MAX: u32 = 4;

    /// Whether the core should do a write of so many bytes by itself.
    fn writes_itself(&mut self, bytes: usize) -> bool {
        let writes = bytes <= OWN_BYTES_MAX && self.own_left > 0;
        self.own_left -= u32::from(writes);
        if writes && self.own_left == 0 {
            self.intrusions = 0;
        }
        writes
    }

    /// A write that was handed over has ended. Was the core idle?
    fn note_idle(&mut self, was_idle: bool) {
        self.idle_in_a_row = if was_idle { self.idle_in_a_row + 1 } else { 0 };
        if self.idle_in_a_row >= Alone::IDLE_MIN << self.intrusions {
            // If these hold up no other client, one more idle write confirms that the writer is still alone.
            *self = Alone { idle_in_a_row: Alone::IDLE_MIN - 1, own_left: Alone::OWN_MAX, busy_for: None, ..*self };
        }
    }

    /// A request has waited for a write that the core did by itself, or the write was slow.
    fn note_others(&mut self, has_waited: bool) {
        let intrusions = (self.intrusions + u32::from(has_waited)).min(Alone::DOUBLINGS_MAX);
        *self = Alone { intrusions, ..Alone::default() };
    }
}

impl Network {
    /// Waits until no task is left that a client waits for, but only briefly, and not on a core that serves a single writer.
    pub(super) async fn gather(&self) {
        let busy_for = self.alone.borrow().busy_for;
        if let Some(time) = busy_for {
            self.when_idle(Instant::now() + time.min(GATHER_MAX)).await;
        }
    }

    /// Writes the memory's bytes from `done` on to the file at `offset`: by itself, or by handing the write over.
    pub(super) async fn write_through(&self, file: &Arc<File>, offset: u64, memory: Memory, done: usize) -> Completion {
        if self.alone.borrow_mut().writes_itself(memory.as_bytes().len() - done) {
            // Nobody waits for the device who has an answer already, and other nodes can write at the same time.
            if self.has_output() {
                self.after_turn(Stage::Write).await;
            }
            self.outbox.send();
            let begun = Instant::now();
            let result = file.write_at(&memory.as_bytes()[done..], offset);
            let waited = begun.elapsed();
            // The core blocks only because it has nothing else to do.
            self.runnable.meter.note_wait(waited);
            let has_waited = self.look();
            if has_waited || waited > SLOW {
                self.alone.borrow_mut().note_others(has_waited);
            }
            // A single writer waits for the device, and gains nothing from a core that polls.
            if let Some(polling) = &self.polling {
                polling.borrow_mut().note_long_wait();
            }
            return (result, Some(memory));
        }
        let (before, begun) = (self.runnable.steps(), Instant::now());
        let outcome = self.hand_over(file, offset, memory, done).await;
        // The one step is this task's.
        let was_idle = self.runnable.steps() <= before + 1;
        let mut alone = self.alone.borrow_mut();
        alone.note_idle(was_idle);
        alone.busy_for = (!was_idle).then(|| begun.elapsed());
        outcome
    }

    async fn hand_over(&self, file: &Arc<File>, offset: u64, memory: Memory, done: usize) -> Completion {
        let request = Request::Write { offset, done };
        match &self.files {
            FileIo::Ring(ring) => {
                let mut writing = pin!(ring.perform(file, request, Some(memory)));
                if let Some(completion) = poll_once(&mut writing).await {
                    return completion;
                }
                // Not at the end of the turn: the caller has work for the time that the device takes.
                ring.submit();
                writing.await
            }
            FileIo::Threads { log_writer, .. } => {
                let file = file.clone();
                log_writer.run(move || (file.write_at(&memory.as_bytes()[done..], offset), Some(memory))).await
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env::{Buffer, Env, OpenOptions, TaskClass, glommio::block_on, tests::scratch};
    use futures_lite::future::yield_now;

    #[test]
    fn a_write_waits_for_other_work_only_on_a_busy_core_and_not_forever() {
        let folder = scratch();
        block_on(move |env| async move {
            let file = env.open(&folder.path().join("log"), OpenOptions::writing().with_sync_writes()).await.unwrap();
            file.write_at(0, Buffer::zeroed(4096)).await.unwrap();
            assert!(poll_once(env.gather()).await.is_some());
            let busy = env.spawn(TaskClass::Query, async {
                loop {
                    yield_now().await;
                }
            });
            while poll_once(env.gather()).await.is_some() {
                file.write_at(0, Buffer::zeroed(2 * OWN_BYTES_MAX)).await.unwrap();
            }
            env.gather().await;
            drop(busy);
            let mut short = env.spawn(TaskClass::Query, async {
                for _ in 0..100 {
                    yield_now().await;
                }
            });
            let Env::Glommio(handle) = &env else { unreachable!() };
            handle.0.network.when_idle(Instant::now() + Duration::from_secs(3600)).await;
            assert_eq!(poll_once(&mut short).await, Some(Some(())));
        });
    }

    #[test]
    fn sparse_reads_soon_end_blocking_writes_and_a_single_writer_gets_them_back() {
        let mut alone = Alone::default();
        let mut own_writes = |writes_per_read: u32| {
            let is_own = |write: &u32| {
                let (is_own, meets_read) = (alone.writes_itself(4096), write.is_multiple_of(writes_per_read));
                if !is_own {
                    alone.note_idle(!meets_read);
                } else if meets_read {
                    alone.note_others(true);
                }
                is_own
            };
            (1..=1000).filter(is_own).count()
        };
        assert_eq!(own_writes(10), 8);
        assert!(own_writes(u32::MAX) > 900);
    }

    #[test]
    fn a_core_writes_itself_while_it_is_idle_and_nobody_comes() {
        let mut alone = Alone::default();
        assert!(!alone.writes_itself(4096));
        (0..3).for_each(|_| alone.note_idle(true));
        alone.note_idle(false);
        assert!(!alone.writes_itself(4096), "it had something to do");
        (0..4).for_each(|_| alone.note_idle(true));
        assert!(!alone.writes_itself(1 << 20), "that takes long");
        assert!((0..Alone::OWN_MAX).all(|_| alone.writes_itself(4096)));
        assert!(!alone.writes_itself(4096), "it looks again");
        alone.note_idle(true);
        assert!(alone.writes_itself(4096));
        alone.note_others(false);
        (0..3).for_each(|_| alone.note_idle(true));
        assert!(!alone.writes_itself(4096));
    }
}
