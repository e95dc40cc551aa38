//! Keeps a process from opening a log while a write of the previous process is still in flight.
//!
//! A write on a ring can outlive a killed process, and could then overwrite what the next process has made durable. Such a write
//! keeps its file open, and with it an `flock` on that file.

use std::{
    fs::{File, TryLockError},
    io,
    os::unix::fs::MetadataExt,
    sync::{Arc, Mutex, PoisonError, Weak},
    time::Duration,
};

const PAUSE: Duration = Duration::from_millis(10);
/// Half a minute, after which the kernel gives up on most devices.
const ATTEMPTS: u32 = 3000;

/// A device and an inode.
type FileId = (u64, u64);

/// The files that this process has locked. It does not wait for itself: a closed log may still hold its files.
static LOCKED: Mutex<Vec<(FileId, Weak<File>)>> = Mutex::new(Vec::new());

/// Blocks until no other process has the file locked, and locks it until it is closed.
pub(super) fn acquire(file: &Arc<File>) -> io::Result<()> {
    for _ in 0..ATTEMPTS {
        if try_acquire(file)? {
            return Ok(());
        }
        std::thread::sleep(PAUSE);
    }
    Err(io::Error::new(io::ErrorKind::ResourceBusy, "another process is still writing to it"))
}

fn try_acquire(file: &Arc<File>) -> io::Result<bool> {
    let id = file.metadata().map(|metadata| (metadata.dev(), metadata.ino()))?;
    let mut locked = LOCKED.lock().unwrap_or_else(PoisonError::into_inner);
    locked.retain(|(_, file)| file.strong_count() > 0);
    let exclusive = if locked.iter().any(|(own, _)| *own == id) { Ok(()) } else { file.try_lock() };
    match exclusive.and_then(|()| file.try_lock_shared()) {
        Ok(()) => locked.push((id, Arc::downgrade(file))),
        Err(TryLockError::WouldBlock) => return Ok(false),
        Err(TryLockError::Error(error)) => tracing::debug!(%error, "the file system cannot lock a log segment"),
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_lock_of_another_process_is_in_the_way() {
        let folder = crate::env::tests::scratch();
        let [foreign, first, second] = [(); 3].map(|()| Arc::new(File::create(folder.path().join("log")).unwrap()));
        foreign.lock_shared().unwrap();
        assert!(!try_acquire(&first).unwrap());
        foreign.unlock().unwrap();
        assert!(try_acquire(&first).unwrap() && try_acquire(&second).unwrap());
        drop(first);
        assert!(foreign.try_lock().is_err());
    }
}
