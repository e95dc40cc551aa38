//! The choice between the two I/O back ends: io_uring, or epoll and threads where the machine forbids it.
//!
//! The choice belongs to a thread, and holds for the runtimes that this thread starts, so two nodes of one process may differ. A
//! thread that has made none gets [`IoBackend::Auto`].
//!
//! Invariant: with [`IoBackend::Portable`] no io_uring system call is made, not even a probe. Some seccomp filters kill the
//! process for one.

use super::probe::{self, Problem};
use std::{cell::Cell, sync::OnceLock};

/// How a node reaches its files and sockets. Both back ends give the same durability.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum IoBackend {
    /// io_uring if the machine allows it, else the portable back end, with one warning.
    #[default]
    Auto,
    /// io_uring, or an error that says what forbids it.
    IoUring,
    /// epoll, and threads for file I/O.
    Portable,
}

impl IoBackend {
    /// Its name in `/health`.
    pub fn name(self) -> &'static str {
        match self {
            IoBackend::Auto => "auto",
            IoBackend::IoUring => "io_uring",
            IoBackend::Portable => "portable",
        }
    }
}

/// What a runtime is made of.
#[derive(Clone, Copy)]
pub(super) struct Choice {
    pub backend: IoBackend,
    /// glommio runs the tasks, and not our own executor.
    pub uses_glommio: bool,
}

thread_local! {
    static SELECTED: Cell<Choice> = const { Cell::new(Choice { backend: IoBackend::Auto, uses_glommio: false }) };
}

/// Restores the thread's previous choice when it is dropped.
#[must_use = "the choice ends when this is dropped"]
pub struct Selection(Choice);

impl Drop for Selection {
    fn drop(&mut self) {
        SELECTED.set(self.0);
    }
}

/// Chooses the back end of the runtimes that this thread starts. Fails if io_uring is asked for and not available.
pub fn select(backend: IoBackend) -> Result<Selection, Problem> {
    if backend == IoBackend::IoUring
        && let Some(problem) = probe::io_uring()
    {
        return Err(problem);
    }
    Ok(inherit(Choice { backend, ..SELECTED.get() }))
}

/// Has glommio run the tasks of the io_uring runtimes that this thread starts. Only for a process that ends with its node:
/// glommio 0.9 never closes an executor's eventfd, so a program that opens and closes nodes would run out of descriptors.
pub fn select_glommio() -> Selection {
    inherit(Choice { uses_glommio: true, ..SELECTED.get() })
}

/// Takes over the choice of the thread that started this one.
pub(super) fn inherit(choice: Choice) -> Selection {
    Selection(SELECTED.replace(choice))
}

/// The choice for a runtime that this thread starts now; never [`IoBackend::Auto`].
pub(super) fn current() -> Choice {
    static DETECTED: OnceLock<IoBackend> = OnceLock::new();
    let Choice { mut backend, uses_glommio } = SELECTED.get();
    if backend == IoBackend::Auto {
        backend = *DETECTED.get_or_init(detect);
    }
    Choice { backend, uses_glommio: uses_glommio && backend == IoBackend::IoUring }
}

fn detect() -> IoBackend {
    let Some(Problem { what, why, fix }) = probe::io_uring() else { return IoBackend::IoUring };
    tracing::warn!("using the portable I/O back end, which is slower: {what}; {why}. For io_uring: {fix}");
    IoBackend::Portable
}
