//! Standard error that can neither fail nor block its caller.
//!
//! A closed pipe, a full disk or a reader that has stopped reading must cost log lines, not the node. After [`detach`], text goes
//! into a bounded queue that a thread of its own writes out. Text that does not fit is dropped, and the loss is reported when
//! standard error takes data again. Before [`detach`], text is written directly, and errors are ignored.

use crate::base::limits::LOG_QUEUE_BYTES_MAX;
use std::{
    backtrace::{Backtrace, BacktraceStatus},
    io::{self, IsTerminal, Write},
    panic::PanicHookInfo,
    sync::{Condvar, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

/// How long an exiting process waits for queued text to be written.
const EXIT_WAIT_MAX: Duration = Duration::from_secs(2);
/// How long a panicking thread waits for its message to be written: an abort may follow.
const PANIC_WAIT_MAX: Duration = Duration::from_millis(50);

struct Queue {
    is_detached: bool,
    text: Vec<u8>,
    /// Writes that were dropped since the thread last took the text.
    dropped: u64,
    /// The thread holds text that it has not finished writing.
    is_writing: bool,
}

static QUEUE: Mutex<Queue> = Mutex::new(Queue { is_detached: false, text: Vec::new(), dropped: 0, is_writing: false });
static CHANGED: Condvar = Condvar::new();

fn queue() -> MutexGuard<'static, Queue> {
    QUEUE.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Queue {
    fn push(&mut self, text: &[u8]) {
        match self.text.len() + text.len() <= LOG_QUEUE_BYTES_MAX {
            true => self.text.extend_from_slice(text),
            false => self.dropped += 1,
        }
    }

    fn take(&mut self) -> Vec<u8> {
        let mut text = std::mem::take(&mut self.text);
        if self.dropped > 0 {
            let dropped = std::mem::take(&mut self.dropped);
            text.extend(format!("warning: {dropped} log lines were dropped: standard error was too slow\n").bytes());
        }
        text
    }

    fn is_empty(&self) -> bool {
        self.text.is_empty() && self.dropped == 0
    }
}

/// Starts the writer thread and sends panic messages through it. Call it from `main`, and [`flush`] before the process exits.
pub fn detach() -> io::Result<()> {
    let mut queue = queue();
    if !queue.is_detached {
        std::thread::Builder::new().name("stderr".into()).spawn(drain)?;
        queue.is_detached = true;
        // The default hook would block on the lock of standard error, which the writer thread holds while it waits.
        std::panic::set_hook(Box::new(report_panic));
    }
    Ok(())
}

/// Writes or queues the text, or drops all of it.
pub fn write(text: &[u8]) {
    let mut queue = queue();
    if queue.is_detached {
        queue.push(text);
        CHANGED.notify_all();
    } else {
        drop(queue);
        let _ = io::stderr().write_all(text);
    }
}

/// Waits a bounded time for queued text to be written.
pub fn flush() {
    wait_until_written(EXIT_WAIT_MAX);
}

/// Whether standard error is a terminal.
pub fn is_terminal() -> bool {
    io::stderr().is_terminal()
}

fn wait_until_written(limit: Duration) {
    drop(CHANGED.wait_timeout_while(queue(), limit, |queue| queue.is_writing || !queue.is_empty()));
}

fn drain() {
    loop {
        let waited = CHANGED.wait_while(queue(), |queue| queue.is_empty());
        let mut state = waited.unwrap_or_else(PoisonError::into_inner);
        let text = state.take();
        state.is_writing = true;
        drop(state);
        // There is nowhere to report a failure. The next write may succeed, as when a full disk has room again.
        let _ = io::stderr().write_all(&text);
        queue().is_writing = false;
        CHANGED.notify_all();
    }
}

fn report_panic(panic: &PanicHookInfo<'_>) {
    let mut text = format!("thread '{}' {panic}\n", std::thread::current().name().unwrap_or("<unnamed>"));
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        text.push_str(&format!("stack backtrace:\n{backtrace}"));
    }
    write(text.as_bytes());
    wait_until_written(PANIC_WAIT_MAX);
}

/// [`write()`] for code that takes an [`io::Write`]. It never returns an error.
pub struct Writer;

impl Write for Writer {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        write(text);
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_queue_drops_whole_lines_and_counts_them() {
        let mut queue = Queue { is_detached: true, text: Vec::new(), dropped: 0, is_writing: false };
        let line = [&[b'x'; 1023][..], b"\n"].concat();
        (0..LOG_QUEUE_BYTES_MAX / line.len() + 3).for_each(|_| queue.push(&line));
        let text = queue.take();
        assert!(text[LOG_QUEUE_BYTES_MAX..].starts_with(b"warning: 3 log lines were dropped"));
        assert!(queue.is_empty());
    }
}
