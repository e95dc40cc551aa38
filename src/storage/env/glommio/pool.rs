//! A core's file operations on the portable back end: blocking system calls on a bounded pool of threads.
//!
//! They are the calls that the ring would make (`pread`, `pwrite` and `fdatasync` on O_DIRECT files), so durability is the same.
//! The pool starts with one thread. The last idle thread starts another before it works, so new threads are not bound to the
//! core's CPU, and a slow sync holds up no read.
//!
//! Invariants: an operation owns its memory and its file, and runs to its end even if its future is dropped; at most
//! [`FILE_OPERATIONS_MAX`] are queued; dropping the pool waits for all of them.

use super::ring::{Completion, Request};
use crate::{
    base::limits::{FILE_OPERATIONS_MAX, FILE_THREADS_MAX},
    env::{memory::Memory, wait},
};
use std::{
    fs::File,
    io,
    os::unix::fs::FileExt,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    thread::{self, JoinHandle},
};

struct Operation {
    file: Arc<File>,
    request: Request,
    memory: Option<Memory>,
    completion: wait::Promise<Completion>,
}

/// One core's threads for file operations.
pub(super) struct Pool {
    /// Dropped first, which ends the threads.
    operations: flume::Sender<Operation>,
    _threads: JoinOnDrop,
}

/// What the threads share.
struct Workers {
    operations: flume::Receiver<Operation>,
    idle: AtomicUsize,
    threads: Mutex<Threads>,
}

#[derive(Default)]
struct Threads {
    started: usize,
    unjoined: Vec<JoinHandle<()>>,
}

impl Pool {
    /// Call it before the core's thread is bound to a CPU, which the pool would be, too.
    pub(super) fn start() -> io::Result<Pool> {
        let (sender, operations) = flume::bounded(FILE_OPERATIONS_MAX as usize);
        let workers = Arc::new(Workers { operations, idle: AtomicUsize::new(0), threads: Mutex::default() });
        workers.grow()?;
        Ok(Pool { operations: sender, _threads: JoinOnDrop(workers) })
    }

    /// Does `request`. Reads and writes need memory.
    pub(super) async fn perform(&self, file: &Arc<File>, request: Request, memory: Option<Memory>) -> Completion {
        let (completion, completed) = wait::oneshot();
        // If the threads are gone, the operation is dropped and no answer comes.
        drop(self.operations.send_async(Operation { file: file.clone(), request, memory, completion }).await);
        completed.await.unwrap_or_else(|| super::fatal("a thread for file I/O has ended amid a system call"))
    }
}

impl Workers {
    fn threads(&self) -> MutexGuard<'_, Threads> {
        self.threads.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts one more thread, unless there are enough.
    fn grow(self: &Arc<Workers>) -> io::Result<()> {
        let mut threads = self.threads();
        if threads.started < FILE_THREADS_MAX {
            let workers = self.clone();
            threads.unjoined.push(thread::Builder::new().name("file-io".into()).spawn(move || workers.work())?);
            threads.started += 1;
        }
        Ok(())
    }

    fn work(self: &Arc<Workers>) {
        self.idle.fetch_add(1, Ordering::Relaxed);
        while let Ok(Operation { file, request, mut memory, completion }) = self.operations.recv() {
            if self.idle.fetch_sub(1, Ordering::Relaxed) == 1
                && let Err(error) = self.grow()
            {
                tracing::debug!(%error, "cannot start another thread for file I/O");
            }
            let result = call(&file, request, memory.as_mut());
            // Before the core hears of it: it may close the file at once, which takes the last reference.
            drop(file);
            self.idle.fetch_add(1, Ordering::Relaxed);
            completion.fulfil((result, memory));
        }
    }
}

fn call(file: &File, request: Request, memory: Option<&mut Memory>) -> io::Result<usize> {
    match (request, memory) {
        (Request::Read { offset, done }, Some(memory)) => {
            memory.extend_zeros(memory.capacity() - memory.as_bytes().len());
            file.read_at(&mut memory.as_bytes_mut()[done..], offset)
        }
        (Request::Write { offset, done }, Some(memory)) => file.write_at(&memory.as_bytes()[done..], offset),
        _ => file.sync_data().map(|()| 0),
    }
}

/// A write that lands after its core has ended could damage the files of the node that opens them next.
struct JoinOnDrop(Arc<Workers>);

impl Drop for JoinOnDrop {
    fn drop(&mut self) {
        // The lock is not held while a thread is joined, for that thread may start another.
        let next = || self.0.threads().unjoined.pop();
        while let Some(thread) = next() {
            // A panic has been reported by its hook.
            let _ = thread.join();
        }
    }
}
