//! The log of one core: every write, once, in order.
//!
//! What it is: an endless sequence of records in recycled segment files. [`Log::append`] puts a record into the batch
//! that is being filled; one writer task writes batches to the device, one at a time, each durable when the write
//! completes (O_DSYNC into blocks that were written before, so no metadata moves); [`Log::durable`] waits for that.
//! Records that arrive during a write form the next batch. A busy core first adds what else it has ([`Env::gather`]).
//!
//! What it does not do: it does not know what a record means, it never acknowledges before the device did, and it never
//! retries a failed write: that ends the node, for nobody knows what the device kept.
//!
//! # Format
//!
//! ```text
//! folder:   segment-000000  segment-000001  ...        (names say nothing about the order)
//!
//! segment:  0                4096                                             bytes
//!           +----------------+-----------+-----------+------ ~ ------+--------+
//!           | header | zeros | write     | write     |               | unused |
//!           +----------------+-----------+-----------+------ ~ ------+--------+
//!
//! header:   magic 8 | version 4 | zero 4 | identity 8 | number 8 | base 8 | bytes 8 | checksum 8
//!             identity: drawn when the log was made; a segment of another log is refused
//!             number, base: place of the segment, and log position of its first byte
//!             checksum: xxh3 of the header with this field zero; the header is in one sector, so it is never torn
//!
//! write:    starts at a block of 4096 bytes; fragments at multiples of 8; zeros to the end of the last block.
//!           A durable block is never written again until its segment is recycled.
//!
//! fragment: 0          8          16      20      24      28                32
//!           +----------+----------+-------+-------+-------+-----------------+-- ~ ----+- ~ --+
//!           | checksum | sequence | chain | epoch | index | length and kind | payload | zeros|
//!           +----------+----------+-------+-------+-------+-----------------+-- ~ ----+- ~ --+
//!             checksum: xxh3 of all behind it, mixed with the log's identity and the fragment's position, so bytes
//!                       of a recycled segment, or moved ones, never pass
//!             sequence: fragments before it in this log
//!             chain:    lower half of the checksum before it
//!             epoch:    how often the log was opened; what an earlier opening left behind the end never passes
//!             index:    fragments before it in the same write
//!             kind:     1 a whole record, 2 first, 3 middle, 4 last part of one, 5 a mark (log opened or closed)
//! ```
//!
//! # The end
//!
//! A fragment that fails its checks ends the log there, if it can be the torn end of the last write. It cannot be, if
//! any intact fragment behind it belongs to a write whose first sequence number is beyond the missing one (writes
//! follow each other, so what came before that write was durable), or if the log is known to have been longer
//! ([`Options::reached`]): the tree's manifest says so with every flush, and its file `REACHED` when the log was closed, when it
//! had nothing to write for a moment, and now and then while it had. Then opening fails and names file, offset, expected and
//! found; nothing is cut off. Every opening writes a mark with a new epoch and waits for it, so all that was recovered is under
//! that proof, and leftovers behind the end are dead.
//!
//! After a kill or a power cut amid work, what was written since the last of these moments has less protection. Damage to the
//! last write cannot be told from a torn one, and an old copy of the segment that was being filled (or of the whole folder)
//! not from a log that ended there: then the log is taken to end early, and acknowledged records are lost unnoticed. Damage
//! before the last write is found, and so is an old copy of any other segment.
//!
//! # Invariants
//!
//! Positions only grow. A record is replayed if and only if all of it and all before it verify. Segments are recycled
//! only when they end before the released position. Memory is bounded by [`Options::unsynced_bytes_max`] plus one
//! record, if callers wait in [`Log::room`].
//!
//! Start reading at [`Log::open`], then `append.rs`, `write.rs`, `recovery.rs`, `prepare.rs`.

mod append;
mod backward;
#[cfg(test)]
mod crash;
mod keep;
mod prepare;
mod read;
mod record;
mod recovery;
mod segment;
#[cfg(test)]
mod tests;
mod wait;
mod write;

use crate::{
    base::{limits, sqlstate::SqlState},
    env::{Env, Task, TaskClass, signal::Signal},
    error::{Error, Result},
    observe::metrics::Histogram,
};
use append::{Appender, Tail};
pub use backward::{BackwardReader, StoredRecord};
pub use keep::{Halt, Kept, Piece};
pub use read::{Contents, read};
use recovery::Recovery;
use segment::{DATA_OFFSET, FreeFile, Segment};
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, VecDeque},
    path::PathBuf,
    rc::Rc,
    time::Duration,
};
pub use wait::Waiters;

/// How long a record may wait for others to go to the device with, if nobody waits for it.
pub const SOON: Duration = Duration::from_millis(5);

/// What records leave free when the device is full: each start and each stop of the node puts a mark there, and a start may have
/// to note what became of transactions.
const MARKS_BYTES: u64 = 256 << 10;
/// How long writers wait for old segments to be released when the device is full.
const RELEASE_MAX: Duration = Duration::from_secs(5);

/// A place in the log, in bytes since its beginning. Later records have greater positions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogPosition(pub u64);

/// How a log is kept.
#[derive(Clone, Debug)]
pub struct Options {
    /// The folder of its segments; nothing else is in it.
    pub dir: PathBuf,
    /// Length of a segment: a multiple of 4096, at least [`limits::LOG_SEGMENT_BYTES_MIN`].
    pub segment_bytes: u64,
    /// Segments kept ready ahead of the one being filled.
    pub spare_segments: usize,
    /// Released segments kept for later use; more are removed.
    pub free_segments_max: usize,
    /// Bytes appended and not yet durable beyond which [`Log::room`] makes callers wait.
    pub unsynced_bytes_max: u64,
    /// It is known to have been so long, durably. One that ends before has lost something.
    pub reached: LogPosition,
}

impl Options {
    /// Defaults for a folder.
    pub fn new(dir: PathBuf) -> Options {
        Options {
            dir,
            segment_bytes: 32 << 20,
            spare_segments: 1,
            free_segments_max: 4,
            unsynced_bytes_max: 8 << 20,
            reached: LogPosition(0),
        }
    }

    fn check(&self) -> Result<()> {
        let bytes = self.segment_bytes;
        if bytes < limits::LOG_SEGMENT_BYTES_MIN || !bytes.is_multiple_of(DATA_OFFSET) {
            return Err(Error::new(
                SqlState::INVALID_PARAMETER_VALUE,
                format!("a log segment cannot be {bytes} bytes long"),
            )
            .with_hint(format!("Choose a multiple of {DATA_OFFSET}, at least {}.", limits::LOG_SEGMENT_BYTES_MIN)));
        }
        Ok(())
    }
}

/// Counters since the log was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Statistics {
    /// Records appended.
    pub records: u64,
    /// Payload bytes appended.
    pub payload_bytes: u64,
    /// Writes to the device, each a sync.
    pub writes: u64,
    /// Bytes written, with headers and padding.
    pub written_bytes: u64,
    /// Bytes appended and not yet durable.
    pub unsynced_bytes: u64,
    /// Segments that hold or will hold records.
    pub segments: usize,
    /// Files waiting for use.
    pub free_segments: usize,
    /// Bytes between the oldest kept segment and the end.
    pub kept_bytes: u64,
}

/// The log. Clones share it; when the last is dropped the writer finishes what was appended and stops.
#[derive(Clone)]
pub struct Log(Rc<Owner>);

struct Owner {
    inner: Rc<Inner>,
    /// The writer and the preparer, until they are awaited.
    tasks: RefCell<Vec<Task<()>>>,
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.inner.stop();
        self.tasks.take().into_iter().for_each(Task::detach);
    }
}

/// Work for the time that the device takes, given the end of what is on its way there.
pub type Meanwhile = Rc<dyn Fn(LogPosition)>;

struct Inner {
    env: Env,
    options: Options,
    identity: u64,
    appender: RefCell<Appender>,
    durable: Cell<u64>,
    /// Its end when it was opened.
    opened_at: u64,
    /// Position up to which there is something to write without delay.
    wanted: Cell<u64>,
    /// Something is to be written after [`SOON`] at the latest.
    soon: Cell<bool>,
    waiters: Waiters,
    /// Segments from the oldest kept one to the last spare, without gaps.
    segments: RefCell<VecDeque<Segment>>,
    free: RefCell<Vec<FreeFile>>,
    /// Released ones of another length than those that are made now: to be removed.
    outdated: RefCell<Vec<PathBuf>>,
    /// Number for the name of the next new file.
    next_file: Cell<u64>,
    /// Since when the device is full: no spare segment can be made.
    full_since: Cell<Option<Duration>>,
    /// See [`Log::save_space`].
    saves_space: Cell<bool>,
    /// Records may take half of what is left free for starts and stops.
    is_starting: Cell<bool>,
    /// Those who want nothing more to become durable for now.
    halts: Cell<u32>,
    writing: Cell<bool>,
    /// See [`Log::while_writing`].
    meanwhile: RefCell<Option<Meanwhile>>,
    /// From where on somebody reads the files, by a number of his own.
    kept: RefCell<BTreeMap<u64, u64>>,
    stopping: Cell<bool>,
    writer_ended: Cell<bool>,
    /// There is something to write.
    write_wanted: Signal,
    /// A write is done.
    progress: Signal,
    /// A spare may be missing, or a segment is free.
    prepare_wanted: Signal,
    /// A spare is there, or cannot be made.
    prepared: Signal,
    statistics: Cell<Statistics>,
    sync_latency: Histogram,
}

impl Log {
    /// Opens or creates the log and hands every record that ends behind `from` to `visit`, in order, with the position
    /// behind it. `from` is what was last given to [`Log::release`] or less, or 0 for all.
    pub async fn open(
        env: &Env,
        options: Options,
        from: LogPosition,
        mut visit: impl FnMut(LogPosition, &[u8]) -> Result<()>,
    ) -> Result<Log> {
        options.check()?;
        let mut found = prepare::discover(env, &options, from.0).await?;
        let (identity, tail) = match found.segments.front() {
            Some(first) => {
                let identity = first.identity;
                let segments = found.segments.make_contiguous();
                let visit = |end, payload: &[u8]| visit(LogPosition(end), payload);
                (identity, Recovery::new(env, segments, from.0, visit).run(options.reached.0).await?)
            }
            None if options.reached > LogPosition(0) => return Err(prepare::missing(&options.dir, options.reached.0)),
            None => {
                let identity = env.random_u64();
                (identity, Tail::of_new_log(identity))
            }
        };
        prepare::keep_only_matching_spares(env, &options, &mut found, &tail).await?;
        let inner = Rc::new(Inner {
            env: env.clone(),
            identity,
            appender: RefCell::new(Appender::new(tail, options.segment_bytes)),
            durable: Cell::new(tail.end),
            opened_at: tail.end,
            wanted: Cell::new(tail.end),
            soon: Cell::new(false),
            waiters: Waiters::default(),
            segments: RefCell::new(found.segments),
            free: RefCell::new(found.free),
            outdated: RefCell::default(),
            next_file: Cell::new(found.next_file),
            full_since: Cell::new(None),
            saves_space: Cell::new(false),
            is_starting: Cell::default(),
            halts: Cell::new(0),
            writing: Cell::new(false),
            meanwhile: RefCell::default(),
            kept: RefCell::default(),
            stopping: Cell::new(false),
            writer_ended: Cell::new(false),
            write_wanted: Signal::new(),
            progress: Signal::new(),
            prepare_wanted: Signal::new(),
            prepared: Signal::new(),
            statistics: Cell::new(Statistics::default()),
            sync_latency: Histogram::of_durations(),
            options,
        });
        inner.ensure_first_segment().await?;
        let writer = env.spawn(TaskClass::Log, write::run(inner.clone()));
        let preparer = env.spawn(TaskClass::Flush, prepare::run(inner.clone()));
        let log = Log(Rc::new(Owner { inner, tasks: RefCell::new(vec![writer, preparer]) }));
        log.mark().await?;
        Ok(log)
    }

    /// Appends a record whose payload is `parts` one after the other, and returns the position behind it. Neither waits
    /// nor makes it durable: see [`Log::durable`]. Call [`Log::room`] before, so that memory stays bounded.
    pub fn append(&self, payload: &[&[u8]]) -> Result<LogPosition> {
        let end = self.append_without_hurry(payload)?;
        self.0.inner.want(end.0);
        Ok(end)
    }

    /// The same for a record that nobody waits for and that is to be on its way to the device after [`SOON`]. So many small
    /// writes become few large ones.
    pub fn append_soon(&self, payload: &[&[u8]]) -> Result<LogPosition> {
        let end = self.append_without_hurry(payload)?;
        let inner = &self.0.inner;
        let full_up_to = inner.appender.borrow().sealed_end();
        let is_first = !inner.soon.replace(true);
        if is_first || full_up_to > inner.wanted.get() {
            inner.want(full_up_to);
        }
        Ok(end)
    }

    /// The same for a record that nobody waits for: it goes to the device with the next one that somebody does wait for,
    /// or when [`Log::write_out`] is called.
    pub fn append_without_hurry(&self, payload: &[&[u8]]) -> Result<LogPosition> {
        let inner = &self.0.inner;
        let bytes: usize = payload.iter().map(|part| part.len()).sum();
        inner.check_append(bytes)?;
        inner.count(|statistics| {
            statistics.records += 1;
            statistics.payload_bytes += bytes as u64;
        });
        Ok(LogPosition(inner.append_with(|appender| appender.append(payload))))
    }

    /// A position that advances by the bytes of records, without headers and padding. A restart moves it on to the real end.
    pub fn unpadded_end(&self) -> u64 {
        self.0.inner.opened_at + self.0.inner.statistics.get().payload_bytes
    }

    /// Has everything appended so far written.
    pub fn write_out(&self) {
        self.0.inner.want(self.end().0);
    }

    /// Resolves when everything up to `position` is on the device.
    pub async fn durable(&self, position: LogPosition) -> Result<()> {
        let inner = &self.0.inner;
        debug_assert!(position <= self.end(), "waiting for what was never appended");
        inner.waiters.wait(position.0, &inner.durable).await
    }

    /// Has `work` done while a batch is on its way to the device, with the position behind it. It must be short, and is left out
    /// where the write is over at once.
    pub fn while_writing(&self, work: Meanwhile) {
        self.0.inner.meanwhile.replace(Some(work));
    }

    /// Position behind everything appended.
    pub fn end(&self) -> LogPosition {
        LogPosition(self.0.inner.appender.borrow().end())
    }

    /// Position up to which everything is on the device.
    pub fn durable_end(&self) -> LogPosition {
        LogPosition(self.0.inner.durable.get())
    }

    /// Waits while too much is appended and not yet durable, while the next segment is being made, or while old ones may be
    /// released that take its place.
    pub async fn room(&self) {
        let inner = &self.0.inner;
        loop {
            let (end, segment_end) = {
                let appender = inner.appender.borrow();
                (appender.end(), appender.segment_end())
            };
            if end.saturating_sub(inner.durable.get()) > inner.options.unsynced_bytes_max {
                inner.want(end);
                inner.progress.wait().await;
            } else if segment_end > inner.prepared_end() && inner.full_since.get().is_none()
                || inner.may_get_room() && !inner.has_room(limits::LOG_WRITE_BYTES_MAX)
            {
                inner.prepared.wait().await;
            } else {
                return;
            }
        }
    }

    /// Whether space is short and the log has old segments. Their users should flush, and release them.
    pub fn wants_release(&self) -> bool {
        (self.is_full() || self.0.inner.saves_space.get()) && self.0.inner.keeps_old_segments()
    }

    /// While this is on, the log asks for its old segments, and removes them instead of recycling them.
    pub fn save_space(&self, is_on: bool) {
        if !self.0.inner.saves_space.replace(is_on) && is_on {
            self.0.inner.prepare_wanted.set();
        }
    }

    /// The settings.
    pub fn options(&self) -> &Options {
        &self.0.inner.options
    }

    /// Why records are refused, now or soon: the device is full, and nothing was released.
    pub fn failure(&self) -> Option<Error> {
        let inner = &self.0.inner;
        let is_full = inner.full_since.get().is_some() && !inner.has_room(limits::LOG_WRITE_BYTES_MAX);
        (is_full && !inner.may_get_room()).then(|| inner.no_space())
    }

    /// Whether the device has no room for the next segment. The current one still takes records.
    #[inline]
    pub fn is_full(&self) -> bool {
        self.0.inner.full_since.get().is_some()
    }

    /// Whether a record fits and leaves room for a number of short ones.
    pub fn leaves_reserve(&self, bytes: usize) -> bool {
        !self.is_full() || self.0.inner.has_room(bytes + (self.0.inner.options.segment_bytes / 16) as usize)
    }

    /// The error for a record that a full device has no room for.
    pub fn no_space(&self) -> Error {
        self.0.inner.no_space()
    }

    /// What is appended meanwhile is needed for a start: a full device is to be no reason against it.
    pub fn set_starting(&self, is_starting: bool) {
        self.0.inner.is_starting.set(is_starting);
    }

    /// Nothing up to this position is needed any more: whole segments before it are recycled.
    pub fn release(&self, up_to: LogPosition) {
        self.0.inner.release(up_to.0);
    }

    /// Writes out what was appended, marks the end, and stops. Waiters get their answers first.
    pub async fn close(&self) -> Result<()> {
        if !self.0.inner.stopping.get() {
            self.mark().await?;
        }
        self.0.inner.stop();
        let tasks = self.0.tasks.take();
        for task in tasks {
            task.await;
        }
        Ok(())
    }

    /// How long the synchronous writes have taken.
    pub fn sync_latency(&self) -> &Histogram {
        &self.0.inner.sync_latency
    }

    /// Counters.
    pub fn statistics(&self) -> Statistics {
        let inner = &self.0.inner;
        let mut statistics = inner.statistics.get();
        let end = self.end().0;
        let segments = inner.segments.borrow();
        statistics.unsynced_bytes = end.saturating_sub(inner.durable.get());
        statistics.segments = segments.len();
        statistics.free_segments = inner.free.borrow().len();
        statistics.kept_bytes = segments.front().map_or(0, |first| end.saturating_sub(first.base));
        statistics
    }

    /// Writes a mark and waits for it.
    async fn mark(&self) -> Result<()> {
        let inner = &self.0.inner;
        let salt = inner.env.random_u64();
        let end = inner.append_with(|appender| appender.append_mark(salt));
        inner.want(end);
        self.durable(LogPosition(end)).await
    }
}

impl Inner {
    fn stop(&self) {
        self.stopping.set(true);
        self.write_wanted.set();
    }

    /// Appends something and tells the background tasks.
    fn append_with(&self, append: impl FnOnce(&mut Appender) -> u64) -> u64 {
        let mut appender = self.appender.borrow_mut();
        let segment_end = appender.segment_end();
        let end = append(&mut appender);
        let entered_another = appender.segment_end() != segment_end;
        drop(appender);
        if entered_another {
            self.prepare_wanted.set();
        }
        end
    }

    /// Has the writer write up to a position.
    fn want(&self, position: u64) {
        self.wanted.set(position.max(self.wanted.get()));
        self.write_wanted.set();
    }

    fn check_append(&self, bytes: usize) -> Result<()> {
        if self.stopping.get() {
            return Err(Error::new(SqlState::ADMIN_SHUTDOWN, "the log is closed"));
        }
        if bytes > limits::LOG_RECORD_BYTES_MAX {
            let limit = limits::LOG_RECORD_BYTES_MAX;
            return Err(Error::new(
                SqlState::PROGRAM_LIMIT_EXCEEDED,
                format!("a log record of {bytes} bytes is longer than {limit} bytes"),
            )
            .with_hint("Change fewer rows in one transaction."));
        }
        if self.full_since.get().is_some() && !self.has_room(bytes) {
            return Err(self.no_space());
        }
        Ok(())
    }

    fn no_space(&self) -> Error {
        let folder = self.options.dir.display();
        Error::new(SqlState::DISK_FULL, format!("no space left for the log in {folder}"))
            .with_hint("Free some disk space; the node goes on by itself then.")
    }

    /// Whether a record of so many bytes fits in the segments there are.
    fn has_room(&self, bytes: usize) -> bool {
        let left = if self.is_starting.get() { MARKS_BYTES / 2 } else { MARKS_BYTES };
        self.appender.borrow().end() + Appender::space_needed(bytes) + left <= self.prepared_end()
    }

    /// Whether the device was found full so lately that old segments may still be released for it.
    fn may_get_room(&self) -> bool {
        let is_new = |since| self.env.now() < since + RELEASE_MAX;
        self.full_since.get().is_some_and(is_new) && self.keeps_old_segments()
    }

    /// End of the last segment that is ready to be written to.
    fn prepared_end(&self) -> u64 {
        self.segments.borrow().back().map_or(0, Segment::end)
    }

    fn count(&self, change: impl FnOnce(&mut Statistics)) {
        let mut statistics = self.statistics.get();
        change(&mut statistics);
        self.statistics.set(statistics);
    }
}
