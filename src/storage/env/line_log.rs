//! A text file that grows by whole lines and is rotated by size.
//!
//! Appending never blocks a core. Lines wait in a bounded queue for a thread that exists only while there is something to write.
//! The file is opened for each batch, so another program may move it away.

use super::queue::{self, Receiver};
use std::{
    fs,
    io::{self, Write},
    path::PathBuf,
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    thread,
    time::Duration,
};

const QUEUE_BYTES_MAX: usize = 8 << 20;
/// How long the thread stays for further lines.
const LINGER: Duration = Duration::from_secs(1);
const FLUSH_WAIT_MAX: Duration = Duration::from_secs(5);

/// A handle that any thread may use.
#[derive(Clone)]
pub struct LineLog(Arc<Shared>);

struct Shared {
    path: PathBuf,
    file_bytes_max: u64,
    old_files: u32,
    queue: Mutex<Queue>,
    changed: Condvar,
}

#[derive(Default)]
struct Queue {
    text: Vec<u8>,
    lost: u64,
    has_thread: bool,
    is_writing: bool,
}

impl LineLog {
    /// A log at `path`, which only its owner can read. Full files become `path.1` to `path.N`, the last being the oldest. Nothing
    /// is created before the first line.
    pub fn new(path: PathBuf, file_bytes_max: u64, old_files: u32) -> LineLog {
        LineLog(Arc::new(Shared { path, file_bytes_max, old_files, queue: Mutex::default(), changed: Condvar::new() }))
    }

    /// Queues a line, which has no line end. False if the queue is full.
    pub fn append(&self, line: &str) -> bool {
        let mut queue = self.0.queue();
        if queue.text.len() + line.len() >= QUEUE_BYTES_MAX {
            return false;
        }
        queue.text.extend_from_slice(line.as_bytes());
        queue.text.push(b'\n');
        if !queue.has_thread {
            // If it cannot be started, the next line tries again.
            let shared = self.0.clone();
            queue.has_thread = thread::Builder::new().name("line-log".into()).spawn(move || shared.run()).is_ok();
        }
        self.0.changed.notify_all();
        true
    }

    /// Reads the files on a thread, oldest first, and delivers what `parse` makes of their text. It skips a file that it cannot read.
    pub fn read<T: Send + 'static>(&self, parse: fn(&str) -> T) -> Receiver<T> {
        let ((sender, receiver), shared) = (queue::bounded(1), self.0.clone());
        let reading = move || {
            let read = |number| super::private::read(&shared.numbered(number), shared.file_bytes_max).ok().flatten();
            let files = Vec::from_iter((0..=shared.old_files).rev().filter_map(read));
            // The receiver may have stopped waiting.
            let _ = sender.try_send(parse(&String::from_utf8_lossy(&files.join(&b'\n'))));
        };
        if let Err(error) = thread::Builder::new().name("line-log".into()).spawn(reading) {
            tracing::warn!(%error, "cannot read {}", self.0.path.display());
        }
        receiver
    }

    /// How many queued lines could not be written since the last call.
    pub fn take_lost(&self) -> u64 {
        std::mem::take(&mut self.0.queue().lost)
    }

    /// Blocks until the queued lines are written, or for a few seconds.
    pub fn flush(&self) {
        let is_busy = |queue: &mut Queue| queue.has_thread && (queue.is_writing || !queue.text.is_empty());
        drop(self.0.changed.wait_timeout_while(self.0.queue(), FLUSH_WAIT_MAX, is_busy));
    }
}

impl Shared {
    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn run(&self) {
        let mut has_warned = false;
        while let Some(text) = self.next_batch() {
            let written = self.write(&text);
            if let Err(error) = &written
                && !std::mem::replace(&mut has_warned, true)
            {
                tracing::warn!(%error, "lines of {} are lost", self.path.display());
            }
            let mut queue = self.queue();
            queue.lost += written.map_or_else(|_| memchr::memchr_iter(b'\n', &text).count() as u64, |()| 0);
            queue.is_writing = false;
            self.changed.notify_all();
        }
    }

    fn next_batch(&self) -> Option<Vec<u8>> {
        let waited = self.changed.wait_timeout_while(self.queue(), LINGER, |queue| queue.text.is_empty());
        let (mut queue, _) = waited.unwrap_or_else(PoisonError::into_inner);
        let has_text = !queue.text.is_empty();
        (queue.has_thread, queue.is_writing) = (has_text, has_text);
        has_text.then(|| std::mem::take(&mut queue.text))
    }

    fn write(&self, text: &[u8]) -> io::Result<()> {
        let length = fs::metadata(&self.path).map_or(0, |metadata| metadata.len());
        if length > 0 && length + text.len() as u64 > self.file_bytes_max {
            self.rotate()?;
        }
        let mut file = super::private::options().append(true).create(true).open(&self.path)?;
        let length = file.metadata()?.len();
        if let Err(error) = file.write_all(text) {
            // Half a line would spoil the next one.
            return file.set_len(length).and(Err(error));
        }
        file.sync_data()
    }

    fn numbered(&self, number: u32) -> PathBuf {
        let mut name = self.path.clone().into_os_string();
        name.push(if number == 0 { String::new() } else { format!(".{number}") });
        name.into()
    }

    fn rotate(&self) -> io::Result<()> {
        for number in (0..self.old_files).rev() {
            match fs::rename(self.numbered(number), self.numbered(number + 1)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_keeps_the_newest_lines_and_counts_lost_ones() {
        let folder = tempfile::tempdir().unwrap();
        let log = LineLog::new(folder.path().join("log"), 4, 2);
        for line in 1..=7 {
            assert!(log.append(&line.to_string()));
            log.flush();
        }
        let read = |name: &str| fs::read_to_string(folder.path().join(name)).unwrap_or_default();
        assert_eq!(["log", "log.1", "log.2", "log.3"].map(read), ["7\n", "5\n6\n", "3\n4\n", ""]);
        assert!(!log.append(&"x".repeat(QUEUE_BYTES_MAX)));

        let broken = LineLog::new(folder.path().join("missing/log"), 4, 2);
        broken.append("1");
        broken.flush();
        assert_eq!((log.take_lost(), broken.take_lost()), (0, 1));
    }
}
