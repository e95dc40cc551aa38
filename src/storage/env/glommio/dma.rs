//! File operations through glommio's [`DmaFile`], each issued from the glommio task queue of its class.
//!
//! glommio submits and collects only between two rounds of its executor, and the pump sleeps in its own epoll set. So glommio's
//! rings are in that set, and the pump asks for a round ([`Dma::round`]) when an operation is queued or a ring has a completion.
//!
//! glommio cannot adopt a descriptor, so a file is opened a second time through `/proc/self/fd`, which also finds one that has been
//! renamed or removed. Where that fails, the core's own ring does the operation.
//!
//! Invariant: an operation is a task that owns its memory and its file. It runs to its end, also if its caller or its core ends.

use super::{
    ring::{Completion, Request},
    runnable::Runnable,
};
use crate::env::{OpenOptions, memory::Memory, signal::oneshot};
use futures_lite::{FutureExt, future::poll_once};
use glommio::{
    GlommioError,
    io::{DmaBuffer, DmaFile},
    timer::Timer,
};
use std::{
    cell::{Cell, OnceCell, RefCell},
    fs::{self, File},
    future::poll_fn,
    io, mem,
    os::{
        fd::{AsRawFd, RawFd},
        unix::fs::MetadataExt,
    },
    panic::AssertUnwindSafe,
    pin::pin,
    rc::Rc,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::Poll,
    time::{Duration, Instant},
};

/// The rings of one glommio executor.
const RINGS: usize = 3;
/// Half the depth of a ring, so that one round submits them all. Further operations use the core's own ring.
const OPERATIONS_MAX: usize = 64;
/// glommio has buffers of its own. Longer operations are done in parts, so that a copy holds up the core only briefly.
const PART_BYTES_MAX: usize = 1 << 20;

/// Held by each thread that creates an io_uring, so that [`rings_made_by`] can tell them apart.
pub(in crate::env) fn lock_ring_creation() -> MutexGuard<'static, ()> {
    static LOCK: Mutex<()> = Mutex::new(());
    LOCK.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Calls `make`, and finds the descriptors of the rings that it has created: glommio does not expose them.
pub(super) fn rings_made_by<T>(make: impl FnOnce() -> T) -> (T, Vec<RawFd>) {
    let _creating = lock_ring_creation();
    let (before, made) = (open_rings(), make());
    (made, open_rings().into_iter().filter(|ring| !before.contains(ring)).map(|(descriptor, _)| descriptor).collect())
}

/// With their inodes, because the number of a descriptor may be used again.
fn open_rings() -> Vec<(RawFd, u64)> {
    let ring = |entry: fs::DirEntry| -> Option<(RawFd, u64)> {
        fs::read_link(entry.path()).ok().filter(|target| target.as_os_str() == "anon_inode:[io_uring]")?;
        Some((entry.file_name().to_str()?.parse().ok()?, fs::metadata(entry.path()).ok()?.ino()))
    };
    fs::read_dir("/proc/self/fd").into_iter().flatten().flatten().filter_map(ring).collect()
}

/// A core's use of glommio's reactor.
pub(super) struct Dma {
    runnable: Rc<Runnable>,
    is_usable: Cell<bool>,
    wants_round: Cell<bool>,
    under_way: Cell<usize>,
    /// The devices for which glommio has given up on polled I/O.
    probed: RefCell<Vec<u64>>,
}

impl Dma {
    /// `rings` is how many of glommio's rings are in the pump's set.
    pub(super) fn new(runnable: &Rc<Runnable>, rings: usize) -> Rc<Dma> {
        if rings != RINGS {
            tracing::warn!("flushes and compactions bypass glommio: cannot find its rings in /proc/self/fd");
        }
        let (wants_round, under_way, probed) = Default::default();
        Rc::new(Dma {
            runnable: runnable.clone(),
            is_usable: Cell::new(rings == RINGS),
            wants_round,
            under_way,
            probed,
        })
    }

    pub(super) fn request_round(&self) {
        self.wants_round.set(true);
    }

    pub(super) fn wants_round(&self) -> bool {
        self.wants_round.get() || glommio::executor().need_preempt()
    }

    /// For the pump: lets glommio submit and collect, which it does when none of its tasks can run.
    pub(super) async fn round(&self) {
        self.wants_round.set(false);
        // A timer that is due brings the pump back before glommio sleeps. But only one that is not yet due takes a waker.
        let mut delay = Duration::from_micros(1);
        let (_timer, due) = loop {
            let (mut timer, due) = (Timer::new(delay), Instant::now() + delay);
            if poll_once(&mut timer).await.is_none() {
                break (timer, due);
            }
            delay *= 2;
        };
        while Instant::now() <= due {
            std::hint::spin_loop();
        }
        let mut has_waited = false;
        let woken = poll_fn(|_| if mem::replace(&mut has_waited, true) { Poll::Ready(()) } else { Poll::Pending });
        self.runnable.paused(woken).await;
    }

    /// Runs `operation` as a task. `None` if glommio panics, as it does on a device that sysfs describes in an unusual way.
    async fn run<T: 'static>(self: &Rc<Dma>, operation: impl Future<Output = T> + 'static) -> Option<T> {
        let (dma, (sender, output)) = (self.clone(), oneshot());
        self.under_way.update(|count| count + 1);
        self.runnable.spawn_uncancellable(Box::pin(async move {
            let mut operation = pin!(AssertUnwindSafe(operation).catch_unwind());
            let outcome = poll_fn(|context| {
                let poll = Future::poll(operation.as_mut(), context);
                if poll.is_pending() {
                    dma.request_round();
                }
                poll
            });
            match outcome.await {
                Ok(value) => sender.send(value),
                Err(_) => dma.is_usable.set(false),
            }
            dma.under_way.update(|count| count - 1);
        }));
        output.await
    }

    async fn reopen(self: Rc<Dma>, file: Arc<File>, options: OpenOptions) -> io::Result<DmaFile> {
        let (path, device) = (format!("/proc/self/fd/{}", file.as_raw_fd()), file.metadata()?.dev());
        if !self.probed.borrow().contains(&device) {
            // glommio tries a polled read on the first file of each device. That succeeds on an empty file whatever the device
            // can do, and polled completions would not wake the pump. On a write-only file it fails.
            drop(glommio::io::OpenOptions::new().write(true).dma_open(&path).await.map_err(os_error)?);
            self.probed.borrow_mut().push(device);
        }
        let mut open = glommio::io::OpenOptions::new();
        open.read(options.read).write(options.write);
        open.dma_open(&path).await.map_err(os_error)
    }
}

/// glommio's handle of an open file, which is made on first use.
pub(super) struct LazyDmaFile {
    dma: Rc<Dma>,
    options: OpenOptions,
    /// `None` inside if glommio cannot open the file.
    file: OnceCell<Option<DmaFile>>,
    /// The buffer of the last write, for the next one: the kernel may have to map and clear the pages of a new one.
    spare: Cell<Option<DmaBuffer>>,
}

impl LazyDmaFile {
    pub(super) fn new(dma: &Rc<Dma>, options: OpenOptions) -> Rc<LazyDmaFile> {
        Rc::new(LazyDmaFile { dma: dma.clone(), options, file: OnceCell::new(), spare: Cell::new(None) })
    }

    /// Does `request` on `file`, unless glommio cannot take it. `memory` is then left to the caller.
    pub(super) async fn perform(
        self: &Rc<LazyDmaFile>,
        file: &Arc<File>,
        request: Request,
        memory: &mut Option<Memory>,
    ) -> Option<Completion> {
        let dma = &self.dma;
        let has_room = || dma.is_usable.get() && dma.under_way.get() < OPERATIONS_MAX;
        if self.file.get().is_none() && has_room() {
            let opened = dma.run(dma.clone().reopen(file.clone(), self.options)).await?;
            let opened = opened.inspect_err(|error| tracing::debug!(%error, "glommio cannot open a file"));
            self.file.get_or_init(|| opened.ok());
        }
        // The core's own ring leaves the length of the memory behind, so it must finish a read that it has begun.
        let filled = memory.as_ref().map_or(0, |memory| memory.as_bytes().len());
        if self.file.get()?.is_none() || !has_room() || matches!(request, Request::Read { done, .. } if done != filled)
        {
            return None;
        }
        let (own, mut memory) = (self.clone(), memory.take());
        let operation = async move {
            let result = call(own.file.get()?.as_ref()?, &own.spare, request, memory.as_mut()).await;
            Some((result, memory))
        };
        Some(
            dma.run(operation).await.flatten().unwrap_or_else(|| (Err(io::Error::other("glommio has panicked")), None)),
        )
    }
}

impl Drop for LazyDmaFile {
    /// glommio closes the file in its next round, and a removed file keeps its disk space until then.
    fn drop(&mut self) {
        if self.file.get().is_some() {
            self.dma.request_round();
        }
    }
}

async fn call(
    file: &DmaFile,
    spare: &Cell<Option<DmaBuffer>>,
    request: Request,
    memory: Option<&mut Memory>,
) -> io::Result<usize> {
    match (request, memory) {
        (Request::Read { offset, done }, Some(memory)) => {
            let len = (memory.capacity() - done).min(PART_BYTES_MAX);
            let bytes = file.read_at_aligned(offset, len).await.map_err(os_error)?;
            memory.extend(&bytes);
            Ok(bytes.len())
        }
        (Request::Write { offset, done }, Some(memory)) => {
            let rest = &memory.as_bytes()[done..];
            let part = &rest[..rest.len().min(PART_BYTES_MAX)];
            let fitting = spare.take().filter(|buffer| buffer.len() == part.len());
            let mut buffer = fitting.unwrap_or_else(|| file.alloc_dma_buffer(part.len()));
            buffer.as_bytes_mut().copy_from_slice(part);
            let buffer = Rc::new(buffer);
            let written = file.write_rc_at(buffer.clone(), offset).await;
            spare.set(Rc::into_inner(buffer));
            written.map_err(os_error)
        }
        _ => {
            // The file is complete, and may stay open for long.
            spare.set(None);
            file.fdatasync().await.map(|()| 0).map_err(os_error)
        }
    }
}

/// glommio's own conversion loses the error number.
fn os_error(error: GlommioError<()>) -> io::Error {
    match error {
        GlommioError::EnhancedIoError { source, .. } => source,
        other => other.into(),
    }
}

#[cfg(test)]
mod tests {
    use crate::env::{
        Buffer, OpenOptions, TaskClass,
        backend::select_glommio,
        glommio::block_on,
        tests::{file_story, scratch},
    };
    use futures_lite::future::{poll_once, yield_now};

    #[test]
    fn flushes_and_compactions_go_through_their_glommio_queues_on_a_busy_core() {
        const BYTES: usize = 2 * super::PART_BYTES_MAX + 4096;
        let (_glommio, folder) = (select_glommio(), scratch());
        let path = folder.path().join("table");
        block_on(move |env| async move {
            let _busy = TaskClass::ALL.map(|class| {
                env.spawn(class, async {
                    loop {
                        yield_now().await;
                    }
                })
            });
            for (class, parts) in [(TaskClass::Flush, 3), (TaskClass::Compaction, 3), (TaskClass::Load, 0)] {
                let file = env.open(&path, OpenOptions::replacing()).await.unwrap();
                env.remove(&path).await.unwrap();
                let has_glommio = env.io_backend() == "io_uring";
                let work = async move {
                    let bytes: Vec<u8> = (0..BYTES).map(|at| (at % 251) as u8).collect();
                    file.write_at(0, Buffer::padded(&bytes)).await.unwrap();
                    file.sync().await.unwrap();
                    assert!(file.read_at(0, BYTES).await.unwrap()[..] == bytes[..]);
                    // A short read is not counted below.
                    assert!(file.read_at(0, 4096).await.unwrap()[..] == bytes[..4096]);
                    if has_glommio {
                        let queue = glommio::executor().current_task_queue();
                        let counts = glommio::executor().task_queue_io_stats(queue).map(|counts| counts.all_rings());
                        let counts = counts.map_or((0, 0), |counts| (counts.file_writes().0, counts.file_reads().0));
                        assert_eq!(counts, (parts, parts));
                    }
                };
                assert_eq!(env.spawn(class, work).await, Some(()));
            }
        });
    }

    #[test]
    fn errors_keep_their_number_and_an_abandoned_write_ends_before_its_core() {
        let (_glommio, folder) = (select_glommio(), scratch());
        let path = folder.path().to_owned();
        block_on(move |env| {
            env.clone().spawn(TaskClass::Flush, async move {
                file_story(env.clone(), path.clone()).await;
                let file = env.open(&path.join("table"), OpenOptions::replacing()).await.unwrap();
                let read_only = env.open(&path.join("table"), OpenOptions::reading()).await.unwrap();
                let refused = read_only.write_at(0, Buffer::zeroed(4096)).await.unwrap_err();
                assert_eq!(refused.raw_os_error(), Some(libc::EBADF));
                file.sync().await.unwrap();
                drop(poll_once(file.write_at(0, Buffer::padded(&[7; 4096]))).await);
            })
        })
        .unwrap();
        assert_eq!(std::fs::read(folder.path().join("table")).unwrap(), [7; 4096]);
    }
}
