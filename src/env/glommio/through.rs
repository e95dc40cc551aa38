//! Writes that are on the device when they return, on a thread of their own.
//!
//! The kernel completes an asynchronous O_DSYNC write in two steps, the write and the flush behind it, with a worker of its
//! own between them, which has no priority over anything: on a busy machine each step waits for a time slice. A thread that
//! writes synchronously is woken by the device itself. It has the core's priority, but is not bound to its CPU.
//!
//! Handing a write over and hearing of its end costs half as much again as the device takes for a small one. A core that
//! serves a single writer has nothing else to do meanwhile, so it writes by itself then: [`Alone`] tells when.

use super::network::Network;
use crate::env::{Stage, memory::Memory};
use std::{
    fs::File,
    io,
    os::unix::fs::FileExt,
    sync::Arc,
    time::{Duration, Instant},
};

/// The longest write that a core does by itself: one that the device takes about as long for as for the shortest.
const OWN_BYTES_MAX: usize = 16 << 10;

/// A device that takes longer may hold up a core for long the next time.
const SLOW: Duration = Duration::from_millis(1);

/// Whether a core has anything to do while the device writes. It finds out by letting the thread write: when it was idle
/// several times in a row, it does the next few writes by itself, unless somebody came in the meantime.
#[derive(Default)]
pub(super) struct Alone {
    idle_in_a_row: u32,
    own_left: u32,
}

impl Alone {
    /// Writes in a row during which the core must have been idle.
    const IDLE_MIN: u32 = 4;
    /// Writes that it then does by itself: few enough that whoever comes and is not noticed is held up for a moment only.
    const OWN_MAX: u32 = 28;

    /// Whether the core should do a write of so many bytes by itself.
    fn writes_itself(&mut self, bytes: usize) -> bool {
        let writes = bytes <= OWN_BYTES_MAX && self.own_left > 0;
        self.own_left -= u32::from(writes);
        writes
    }

    /// The thread has written. Was the core idle?
    fn note_idle(&mut self, was_idle: bool) {
        self.idle_in_a_row = if was_idle { self.idle_in_a_row + 1 } else { 0 };
        if self.idle_in_a_row >= Alone::IDLE_MIN {
            *self = Alone { idle_in_a_row: 0, own_left: Alone::OWN_MAX };
        }
    }

    /// Somebody had to wait for a write that the core did by itself, or would have had to.
    fn note_others(&mut self) {
        *self = Alone::default();
    }
}

impl Network {
    /// Writes the memory's bytes from `done` on to the file at `offset`, on the thread or on the core itself.
    pub(super) async fn write_through(
        &self,
        file: &Arc<File>,
        offset: u64,
        memory: Memory,
        done: usize,
    ) -> (io::Result<usize>, Memory) {
        if self.alone.borrow_mut().writes_itself(memory.as_bytes().len() - done) {
            // Nobody waits for the device who has an answer already, and other nodes can write at the same time.
            if self.has_output() {
                self.after_turn(Stage::Write).await;
            }
            self.outbox.send();
            let begun = Instant::now();
            let result = file.write_at(&memory.as_bytes()[done..], offset);
            if self.look() || begun.elapsed() > SLOW {
                self.alone.borrow_mut().note_others();
            }
            return (result, memory);
        }
        let (before, file) = (self.runnable.steps(), file.clone());
        let writing = self.writer.run(move || (file.write_at(&memory.as_bytes()[done..], offset), memory));
        let outcome = writing.await;
        // The one step is this task's.
        self.alone.borrow_mut().note_idle(self.runnable.steps() == before + 1);
        outcome
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
        (0..4).for_each(|_| alone.note_idle(true));
        assert!(alone.writes_itself(4096));
        alone.note_others();
        assert!(!alone.writes_itself(4096));
    }
}
