//! The only door to the outside: clock, randomness, tasks, files, sockets, threads.
//!
//! What it is: [`Env`], a closed enum with two inhabitants. [`glommio`] runs a pinned thread per core, on io_uring or without ([`backend`]);
//! [`sim`] runs any number of cores and nodes in one thread from a seed. Everything above takes an `Env` value and
//! cannot tell which one it has, so the code that is tested is the code that runs.
//!
//! What it does not do: no policy. It does not know what a log, a shard or a session is, it never retries, and nothing
//! outside this folder names glommio or the simulator except to start them.
//!
//! Invariants: an `Env`, its files, sockets and tasks belong to one core and never leave its thread; only
//! [`queue`] crosses. Dropping any future given out here, at any moment, is legal. A failed write or sync is reported
//! once and never retried: callers go to [`Env::halt`].
//!
//! Start reading at [`Env`], then `file.rs`, then `glommio/mod.rs` and `sim/mod.rs` for how each promise is kept.

#![cfg_attr(not(test), expect(clippy::disallowed_methods, reason = "this is where they may be called"))]

pub mod backend;
pub mod cpu;
mod file;
pub mod folder;
pub mod glommio;
mod keepalive;
pub mod line_log;
pub mod lock;
mod memory;
pub mod mutex;
mod net;
mod peer;
pub mod private;
pub mod probe;
pub mod queue;
pub mod resolver;
pub mod shutdown;
pub mod signal;
pub mod sim;
pub mod stderr;
mod task;
mod tasks;
pub mod terminal;
#[cfg(test)]
pub(crate) mod tests;
pub mod threads;
mod timeout;
pub mod usage;
pub mod wait;
pub(crate) mod wakers;

pub use self::glommio::{LocalPart, parts as local_parts, path_is_free};
pub use backend::IoBackend;
pub use file::{Buffer, BufferWriter, File, OpenOptions};
pub use keepalive::{Keepalive, KeepaliveControl};
pub use net::{HeldPort, Listener, Socket, Transport, UdpSocket, hold_port, port_is_free};
pub use peer::{FramePort, PeerSocket, QuicOptions};
pub use task::Task;
pub use tasks::Tasks;

use crate::base::{boxed::boxed, fiber};
use std::{future::Future, io, net::SocketAddr, path::Path, task::Waker, time::Duration};

/// What a task is for. Each class has its own queue on a core; when the core is busy its time is divided by shares.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TaskClass {
    /// Sessions, statements and fragments; everything a client waits for.
    Query,
    /// The log's writer: short, and everybody waits for it.
    Log,
    /// Bulk loads: rows being made, sorted and put into the tree. Long work, and clients with short work come first.
    Load,
    /// Writing memtables out.
    Flush,
    /// Merging tables.
    Compaction,
    /// Talking to other nodes.
    Replication,
    /// Statistics, clean-up, whatever may wait.
    Background,
}

impl TaskClass {
    /// All classes, in the order of [`TaskClass::index`].
    pub const ALL: [TaskClass; 7] = [
        TaskClass::Query,
        TaskClass::Log,
        TaskClass::Load,
        TaskClass::Flush,
        TaskClass::Compaction,
        TaskClass::Replication,
        TaskClass::Background,
    ];

    /// Its place in [`TaskClass::ALL`].
    pub fn index(self) -> usize {
        self as usize
    }

    /// Shares at the start, of at most 1000. Compaction and flush are raised by their owners as they fall behind.
    pub fn default_shares(self) -> usize {
        match self {
            TaskClass::Query | TaskClass::Log => 1000,
            TaskClass::Replication => 600,
            TaskClass::Flush => 400,
            TaskClass::Load | TaskClass::Compaction => 200,
            TaskClass::Background => 100,
        }
    }

    /// For logs and metrics.
    pub fn name(self) -> &'static str {
        match self {
            TaskClass::Query => "query",
            TaskClass::Log => "log",
            TaskClass::Load => "load",
            TaskClass::Flush => "flush",
            TaskClass::Compaction => "compaction",
            TaskClass::Replication => "replication",
            TaskClass::Background => "background",
        }
    }
}

/// What is done once for all that has come together, when a core's tasks have had their turn; in this order, for each makes work
/// for the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// Proposals become messages and records.
    Replicate,
    /// Messages become datagrams.
    Send,
    /// Records go to the device.
    Write,
    /// All is sent and handed in: what follows belongs to the next turn.
    Next,
}

impl Stage {
    const COUNT: usize = Stage::Next as usize + 1;
}

/// The exit code of a process that stopped because its disk failed it (EX_SOFTWARE).
pub const FATAL_EXIT_CODE: i32 = 70;

/// Wall clock in seconds since the Unix epoch, for a command that has no core.
pub fn wall_seconds() -> u64 {
    std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default().as_secs()
}

/// The same in microseconds.
pub fn wall_micros() -> i64 {
    std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default().as_micros() as i64
}

/// What the machine calls this process.
pub fn process_id() -> u32 {
    std::process::id()
}

/// One core's view of the outside. Cheap to clone; never leaves its thread.
#[derive(Clone)]
pub enum Env {
    /// The real thing: a thread of its own, on either I/O back end.
    Glommio(glommio::Handle),
    /// The simulator: seeded, in one thread with all the others.
    Sim(sim::Handle),
}

impl Env {
    /// Monotonic time since an arbitrary start that all cores of the process share.
    #[inline]
    pub fn now(&self) -> Duration {
        match self {
            Env::Glommio(handle) => handle.now(),
            Env::Sim(handle) => handle.now(),
        }
    }

    /// What [`Env::now`] gave last, or would have given when the turn began if that is later. It costs nothing, and lags by as long
    /// as the core has worked since: good for time limits and statistics, never for a lease.
    #[inline]
    pub fn recently(&self) -> Duration {
        match self {
            Env::Glommio(handle) => handle.recently(),
            Env::Sim(handle) => handle.now(),
        }
    }

    /// The name of the I/O back end that this core runs on.
    pub fn io_backend(&self) -> &'static str {
        match self {
            Env::Glommio(handle) => handle.backend().name(),
            Env::Sim(_) => "simulator",
        }
    }

    /// Where this core's time has gone. Work takes no time in the simulator.
    pub fn usage(&self) -> usage::CoreUsage {
        match self {
            Env::Glommio(handle) => handle.usage(),
            Env::Sim(_) => usage::CoreUsage::default(),
        }
    }

    /// Wall clock: microseconds since the Unix epoch. May jump.
    #[inline]
    pub fn wall_micros(&self) -> i64 {
        match self {
            Env::Glommio(handle) => handle.wall_micros(),
            Env::Sim(handle) => handle.wall_micros(),
        }
    }

    /// Waits for at least `duration`.
    pub async fn sleep(&self, duration: Duration) {
        match self {
            Env::Glommio(handle) => handle.sleep(duration).await,
            Env::Sim(handle) => handle.sleep(duration).await,
        }
    }

    /// Runs `future` for at most `duration`; `None` when the time is up (the future is dropped then).
    #[inline]
    pub fn timeout<T>(&self, duration: Duration, future: impl Future<Output = T>) -> impl Future<Output = Option<T>> {
        timeout::Timeout::new(future, self.sleep(duration))
    }

    /// Starts a task on this core. A panic inside is caught and logged, and the task then yields `None`.
    #[inline(always)]
    pub fn spawn<T: 'static>(&self, class: TaskClass, future: impl Future<Output = T> + 'static) -> Task<T> {
        // Inlined, so that the caller can build the future in its box instead of copying it there.
        self.spawn_boxed(class, boxed(future))
    }

    /// Compiled once for each kind of outcome: for each kind of future, tasks were a tenth of the whole program.
    fn spawn_boxed<T: 'static>(&self, class: TaskClass, future: futures_lite::future::BoxedLocal<T>) -> Task<T> {
        match self {
            Env::Glommio(handle) => handle.spawn(class, future),
            Env::Sim(handle) => Task::from_sim(handle.spawn(future)),
        }
    }

    /// Changes how much of a busy core a class gets (1 to 1000). The simulator ignores it.
    pub fn set_shares(&self, class: TaskClass, shares: usize) {
        match self {
            Env::Glommio(handle) => handle.set_shares(class, shares),
            Env::Sim(_) => {}
        }
    }

    /// Gives other tasks a turn if this one has run for some tens of microseconds. Cheap; call it at least that often in long
    /// work: requests of others wait that long.
    pub async fn yield_if_needed(&self) {
        match self {
            Env::Glommio(handle) => handle.yield_if_needed().await,
            Env::Sim(handle) => handle.yield_if_needed().await,
        }
    }

    /// Runs synchronous work that may take long, and gives other tasks a turn wherever it calls [`fiber::charge`]. Dropping the
    /// future stops the work.
    pub async fn run_preemptible<T>(&self, work: impl FnOnce() -> crate::Result<T>) -> crate::Result<T> {
        let mut fiber = fiber::Fiber::new(work)?;
        loop {
            match fiber.resume() {
                Some(result) => return result,
                None if fiber.has_overflowed() => return Err(fiber::stack_overflow()),
                // The future around this one serves the fiber's request.
                None if fiber.is_parked() => futures_lite::future::yield_now().await,
                None => self.yield_if_needed().await,
            }
        }
    }

    /// Waits until the other tasks that can run have run, and those that wait for an earlier stage. In the
    /// simulator nobody needs it.
    pub async fn after_turn(&self, stage: Stage) {
        match self {
            Env::Glommio(handle) => handle.after_turn(stage).await,
            Env::Sim(_) => {}
        }
    }

    /// Wakes a task of this core at a stage. That saves the step in which it would only call [`Env::after_turn`].
    #[inline]
    pub(crate) fn wake_after_turn(&self, stage: Stage, waker: Waker) {
        match self {
            Env::Glommio(handle) => handle.wake_after_turn(stage, waker),
            Env::Sim(_) => waker.wake(),
        }
    }

    /// Before a synchronous write: lets a busy core finish the work that it has, which may add to the write.
    pub async fn gather(&self) {
        match self {
            Env::Glommio(handle) => handle.gather().await,
            Env::Sim(_) => {}
        }
    }

    /// [`Env::after_turn`] for a caller that gathers the work of other tasks, and needs them to have run in the simulator too.
    pub async fn after_other_tasks(&self, stage: Stage) {
        match self {
            Env::Glommio(_) => self.after_turn(stage).await,
            // Simulated time passes only when no task can run.
            Env::Sim(_) => self.sleep(Duration::from_micros(1)).await,
        }
    }

    /// The number of the turn that runs; the simulator has none.
    pub fn turn(&self) -> u64 {
        match self {
            Env::Glommio(handle) => handle.turn(),
            Env::Sim(_) => 0,
        }
    }

    /// For a core that shares its processor with those of other nodes: they would interrupt each other with every message, and
    /// with every write to their logs.
    pub fn take_turns(&self) {
        match self {
            Env::Glommio(handle) => handle.take_turns(),
            Env::Sim(_) => {}
        }
    }

    /// Fills `bytes` with randomness: fit for keys and secrets on glommio, drawn from the seed in the simulator.
    pub fn fill_random(&self, bytes: &mut [u8]) {
        match self {
            Env::Glommio(handle) => handle.fill_random(bytes),
            Env::Sim(handle) => handle.fill_random(bytes),
        }
    }

    /// A random number, as good as [`Env::fill_random`].
    pub fn random_u64(&self) -> u64 {
        let mut bytes = [0u8; 8];
        self.fill_random(&mut bytes);
        u64::from_le_bytes(bytes)
    }

    /// Opens a file for direct I/O.
    pub async fn open(&self, path: &Path, options: OpenOptions) -> io::Result<File> {
        match self {
            Env::Glommio(handle) => Ok(File::from_glommio(boxed(handle.open(path, options)).await?)),
            Env::Sim(handle) => Ok(File::from_sim(handle.open(path, options).await?)),
        }
    }

    /// Renames a file; durable after [`Env::sync_dir`].
    pub async fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        match self {
            Env::Glommio(handle) => boxed(handle.rename(from, to)).await,
            Env::Sim(handle) => handle.rename(from, to).await,
        }
    }

    /// Removes a file; durable after [`Env::sync_dir`].
    pub async fn remove(&self, path: &Path) -> io::Result<()> {
        match self {
            Env::Glommio(handle) => boxed(handle.remove(path)).await,
            Env::Sim(handle) => handle.remove(path).await,
        }
    }

    /// Removes an empty folder.
    pub async fn remove_dir(&self, path: &Path) -> io::Result<()> {
        match self {
            Env::Glommio(handle) => boxed(handle.remove_dir(path)).await,
            Env::Sim(handle) => handle.remove_dir(path).await,
        }
    }

    /// Creates a folder and its parents. Each new folder's parent is synced, so the folder itself is durable.
    pub async fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        match self {
            Env::Glommio(handle) => boxed(handle.create_dir_all(path)).await,
            Env::Sim(handle) => handle.create_dir_all(path).await,
        }
    }

    /// The names in a folder, sorted.
    pub async fn list(&self, directory: &Path) -> io::Result<Vec<String>> {
        match self {
            Env::Glommio(handle) => boxed(handle.list(directory)).await,
            Env::Sim(handle) => handle.list(directory).await,
        }
    }

    /// The free bytes and the size of a folder's file system, if they are known.
    pub async fn disk_space(&self, directory: &Path) -> Option<(u64, u64)> {
        match self {
            Env::Glommio(handle) => boxed(handle.disk_space(directory)).await,
            Env::Sim(handle) => handle.disk_space(),
        }
    }

    /// Makes creations, renames and removals in a folder durable.
    pub async fn sync_dir(&self, directory: &Path) -> io::Result<()> {
        match self {
            Env::Glommio(handle) => boxed(handle.sync_dir(directory)).await,
            Env::Sim(handle) => handle.sync_dir(directory).await,
        }
    }

    /// The length of a file, or `None` where there is none.
    pub async fn file_len(&self, path: &Path) -> io::Result<Option<u64>> {
        match self {
            Env::Glommio(handle) => boxed(handle.file_len(path)).await,
            Env::Sim(handle) => handle.file_len(path).await,
        }
    }

    /// Whether there is a file or folder of that name.
    pub async fn exists(&self, path: &Path) -> io::Result<bool> {
        Ok(self.file_len(path).await?.is_some())
    }

    /// The whole of a small file; `None` if it does not exist.
    pub async fn read_file(&self, path: &Path) -> io::Result<Option<Buffer>> {
        let Some(length) = self.file_len(path).await? else { return Ok(None) };
        let file = self.open(path, OpenOptions::reading()).await?;
        let bytes = file.read_at(0, (length as usize).next_multiple_of(File::ALIGNMENT)).await?;
        file.close().await.map(|()| Some(bytes))
    }

    /// Gives a small file other content, durably: after a crash the old one is there, or the new one. Zeros follow it up
    /// to a multiple of [`File::ALIGNMENT`].
    pub async fn replace_file(&self, folder: &Path, name: &str, content: &[u8]) -> io::Result<()> {
        let new = folder.join(format!("{name}.new"));
        let file = self.open(&new, OpenOptions::replacing()).await?;
        file.write_at(0, Buffer::padded(content)).await?;
        file.sync().await?;
        file.close().await?;
        self.rename(&new, &folder.join(name)).await?;
        self.sync_dir(folder).await
    }

    /// A zeroed buffer for file I/O.
    pub fn buffer(&self, len: usize) -> Buffer {
        Buffer::zeroed(len)
    }

    /// Listens for TCP connections. Several cores may listen on one address; the kernel spreads connections.
    pub async fn listen(&self, address: SocketAddr) -> io::Result<Listener> {
        match self {
            Env::Glommio(handle) => Ok(Listener::from_glommio(handle.listen(address)?)),
            Env::Sim(handle) => Ok(Listener::from_sim(handle.listen(address)?)),
        }
    }

    /// Listens for connections by a Unix socket: the file that the first core makes. Every core is to do it, with its part.
    pub fn listen_local(&self, path: &Path, part: LocalPart) -> io::Result<Listener> {
        match self {
            Env::Glommio(handle) => Ok(Listener::from_local(handle.listen_local(path, part)?)),
            Env::Sim(_) => Err(io::Error::new(io::ErrorKind::Unsupported, "the simulator has no Unix sockets")),
        }
    }

    /// Opens a TCP connection.
    pub async fn connect(&self, address: SocketAddr) -> io::Result<Socket> {
        match self {
            Env::Glommio(handle) => Ok(Socket::from_glommio(handle.connect(address).await?)),
            Env::Sim(handle) => Ok(Socket::from_sim(handle.connect(address).await?)),
        }
    }

    /// Opens a UDP socket.
    pub async fn bind_udp(&self, address: SocketAddr) -> io::Result<UdpSocket> {
        match self {
            Env::Glommio(handle) => Ok(UdpSocket::from_glommio(handle.bind_udp(address)?)),
            Env::Sim(_) => Err(io::Error::new(io::ErrorKind::Unsupported, "the simulator has no datagrams")),
        }
    }

    /// Opens the door of this core to other nodes: a QUIC endpoint; in the simulator a port for frames, which asks for no
    /// options.
    pub async fn bind_peers(&self, address: SocketAddr, quic: Option<QuicOptions>) -> io::Result<PeerSocket> {
        match (self, quic) {
            (Env::Glommio(handle), Some(options)) => Ok(PeerSocket::Quic(handle.bind_quic(address, options)?)),
            (Env::Glommio(_), None) => Err(io::Error::new(io::ErrorKind::InvalidInput, "QUIC needs certificates")),
            (Env::Sim(handle), _) => Ok(PeerSocket::Frames(handle.bind_frames(address)?)),
        }
    }

    /// Resolves when the process was asked to stop (SIGINT, SIGTERM or [`shutdown::request`]); never in the simulator,
    /// where nodes are crashed or killed.
    pub async fn shutdown_requested(&self) {
        match self {
            Env::Glommio(_) => shutdown::requested().await,
            Env::Sim(_) => std::future::pending().await,
        }
    }

    /// Ends the process at once with [`FATAL_EXIT_CODE`]; in the simulator, the node. For what must never be
    /// survived: a failed write or sync of data that others were or will be told is safe.
    pub async fn halt(&self, message: &str) -> ! {
        match self {
            Env::Glommio(handle) => handle.fatal(message),
            Env::Sim(handle) => handle.halt(message).await,
        }
    }
}
