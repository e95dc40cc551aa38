//! The real runtime: a thread per core, on one of two I/O back ends ([`super::backend`]).
//!
//! | | io_uring | Portable |
//! | --- | --- | --- |
//! | Tasks (`scheduler.rs`) | glommio in `distdb start`, else `executor.rs` | `executor.rs` |
//! | File operations (`file.rs`) | `ring.rs` | `pool.rs` |
//! | Those of flushes and compactions | glommio (`dma.rs`) in `distdb start`, else `ring.rs` | `pool.rs` |
//! | Short writes to sockets (`outbox.rs`) | One system call for all | One for each socket |
//!
//! The rest is common: the [`Handle`] behind `Env::Glommio`, [`start_shard`], which starts a pinned thread with one, sockets in an
//! epoll set (`network.rs`), timers, QUIC (`quic.rs`), synchronous log writes (`through.rs`) and slow system calls (`helper.rs`).
//! glommio's sockets and timers would cost a round of its executor for each operation. Its faults are worked around where they
//! are met (`dma.rs`, `kick.rs`). Start at `pump.rs`.
//!
//! Invariant: a handle is used only on the thread that made it; it is `Rc` inside, so the compiler sees to that.

mod clock;
mod datagrams;
mod dma;
mod doorbell;
mod executor;
mod file;
mod helper;
mod kick;
mod local;
mod meter;
mod network;
mod outbox;
mod polling;
mod pool;
mod precedence;
mod pump;
mod quic;
mod ring;
mod runnable;
mod scheduler;
mod socket;
mod start;
mod through;
mod timers;
mod writer_lock;

pub(super) use dma::lock_ring_creation;
pub use file::File;
pub use local::{LocalListener, LocalPart, parts, path_is_free};
pub(super) use runnable::CancelOnDrop;
pub(super) use socket::set_option;
pub use socket::{Listener, Stream, Udp, bound};
pub use start::{ShardThread, block_on, start_shard};

use super::{IoBackend, Stage, Task, TaskClass, backend::Choice, signal::oneshot};
use futures_lite::{FutureExt, future::BoxedLocal};
use network::Network;
use std::{
    io,
    os::fd::RawFd,
    panic::AssertUnwindSafe,
    path::Path,
    rc::Rc,
    task::Waker,
    time::{Duration, Instant, SystemTime},
};

/// One core's runtime.
#[derive(Clone)]
pub struct Handle(Rc<Core>);

struct Core {
    backend: IoBackend,
    network: Rc<Network>,
}

fn wall_micros() -> i64 {
    let since_epoch = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since_epoch.as_micros()).unwrap_or(i64::MAX)
}

impl Handle {
    /// Must be called inside the chosen executor, once. Fails when there are no descriptors or threads left.
    fn new(choice: Choice, glommio_rings: &[RawFd], is_pinned: bool) -> io::Result<Handle> {
        crate::base::wall_clock::install(wall_micros);
        Ok(Handle(Rc::new(Core { backend: choice.backend, network: Network::new(choice, glommio_rings, is_pinned)? })))
    }

    pub(super) fn backend(&self) -> IoBackend {
        self.0.backend
    }

    pub(super) fn now(&self) -> Duration {
        self.0.network.clock.read();
        self.recently()
    }

    #[inline]
    pub(super) fn recently(&self) -> Duration {
        self.0.network.clock.last()
    }

    pub(super) fn wall_micros(&self) -> i64 {
        wall_micros()
    }

    pub(super) fn usage(&self) -> super::usage::CoreUsage {
        self.0.network.runnable.usage()
    }

    pub(super) fn turn(&self) -> u64 {
        self.0.network.turns.get()
    }

    pub(super) async fn after_turn(&self, stage: Stage) {
        self.0.network.after_turn(stage).await;
    }

    pub(super) fn wake_after_turn(&self, stage: Stage, waker: Waker) {
        self.0.network.wake_after_turn(stage, waker);
    }

    pub(super) async fn gather(&self) {
        self.0.network.gather().await;
    }

    pub(super) async fn sleep(&self, duration: Duration) {
        match Instant::now().checked_add(duration) {
            Some(time) => self.0.network.timers.at(time).await,
            None => std::future::pending().await,
        }
    }

    /// A panic in any task, even a detached one, would unwind the whole executor, so it is caught here.
    pub(super) fn spawn<T: 'static>(&self, class: TaskClass, future: BoxedLocal<T>) -> Task<T> {
        let (sender, output) = oneshot();
        let task = Box::pin(async move {
            match AssertUnwindSafe(future).catch_unwind().await {
                Ok(value) => sender.send(value),
                Err(panic) => {
                    tracing::error!(task = class.name(), "a task panicked: {}", super::task::panic_text(&*panic));
                }
            }
        });
        Task::from_glommio(output, self.0.network.runnable.spawn(class, task))
    }

    pub(super) fn set_shares(&self, class: TaskClass, shares: usize) {
        self.0.network.runnable.scheduler.set_shares(class, shares);
    }

    pub(super) async fn yield_if_needed(&self) {
        self.0.network.runnable.yield_if_needed().await;
    }

    pub(super) fn take_turns(&self) {
        let take_turns = || {
            if let Err(error) = super::cpu::take_turns() {
                tracing::debug!(%error, "threads that share a processor interrupt each other");
            }
        };
        take_turns();
        if let file::FileIo::Threads { log_writer, .. } = &self.0.network.files {
            drop(log_writer.run(take_turns));
        }
    }

    pub(super) fn fill_random(&self, bytes: &mut [u8]) {
        let mut filled = 0;
        while filled < bytes.len() {
            let rest = &mut bytes[filled..];
            // SAFETY: the pointer and length describe a writable slice that lives through the call; the kernel writes
            // at most that many bytes. Covered by `randomness_differs`.
            let got = unsafe { libc::getrandom(rest.as_mut_ptr().cast(), rest.len(), 0) };
            match usize::try_from(got) {
                Ok(count) => filled += count,
                Err(_) => {
                    let error = io::Error::last_os_error();
                    if error.kind() != io::ErrorKind::Interrupted {
                        self.fatal(&format!("the kernel gives no random bytes: {error}"));
                    }
                }
            }
        }
    }

    pub(super) async fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let (from, to) = (from.to_owned(), to.to_owned());
        self.0.network.helper.run(move || std::fs::rename(from, to)).await
    }

    pub(super) async fn remove(&self, path: &Path) -> io::Result<()> {
        let path = path.to_owned();
        self.0.network.helper.run(move || std::fs::remove_file(path)).await
    }

    pub(super) async fn remove_dir(&self, path: &Path) -> io::Result<()> {
        let path = path.to_owned();
        self.0.network.helper.run(move || std::fs::remove_dir(path)).await
    }

    pub(super) async fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        let path = path.to_owned();
        self.0.network.helper.run(move || file::create_dir_all(&path)).await
    }

    pub(super) async fn list(&self, directory: &Path) -> io::Result<Vec<String>> {
        let directory = directory.to_owned();
        self.0.network.helper.run(move || file::list(&directory)).await
    }

    pub(super) async fn disk_space(&self, directory: &Path) -> Option<(u64, u64)> {
        let directory = directory.to_owned();
        let space = self.0.network.helper.run(move || super::usage::disk_space(&directory)).await;
        // Some network and user-space file systems report only zeros.
        space.filter(|(_, size)| *size > 0)
    }

    pub(super) async fn sync_dir(&self, directory: &Path) -> io::Result<()> {
        let directory = directory.to_owned();
        self.0.network.helper.run(move || std::fs::File::open(directory)?.sync_all()).await
    }

    pub(super) async fn file_len(&self, path: &Path) -> io::Result<Option<u64>> {
        match std::fs::metadata(path) {
            Ok(metadata) => Ok(Some(metadata.len())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// See [`fatal`].
    pub(super) fn fatal(&self, message: &str) -> ! {
        fatal(message)
    }
}

/// Says why and ends the process. Buffers of others are not flushed: nothing may be made durable after this.
fn fatal(message: &str) -> ! {
    if tracing::enabled!(tracing::Level::ERROR) {
        tracing::error!("fatal: {message}");
    } else {
        super::stderr::write(format!("fatal: {message}\n").as_bytes());
    }
    super::stderr::flush();
    std::process::exit(super::FATAL_EXIT_CODE)
}
