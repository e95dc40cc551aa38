//! Files with O_DIRECT: reads, writes and syncs through glommio, the core's ring or its pool of threads, the rest on its helper thread.

use super::{
    super::{Buffer, OpenOptions, TaskClass, memory::Memory, private},
    Handle,
    dma::LazyDmaFile,
    helper::Helper,
    network::Network,
    pool::Pool,
    ring::{Completion, Request, Ring},
};
use std::{
    io,
    os::{
        fd::IntoRawFd,
        unix::fs::{MetadataExt, OpenOptionsExt},
    },
    path::Path,
    rc::Rc,
    sync::Arc,
};

/// Shorter reads never go through glommio. It needs a second descriptor, which every SSTable would keep after the read of its footer.
const DMA_READ_BYTES_MIN: usize = 128 << 10;

/// What does a core's reads, writes and syncs.
pub(super) enum FileIo {
    Ring(Box<Ring>),
    /// It needs nothing of the pump: operations start at once, and their ends come by the doorbell.
    Threads {
        pool: Pool,
        log_writer: Helper,
    },
}

impl FileIo {
    async fn perform(&self, file: &Arc<std::fs::File>, request: Request, memory: Option<Memory>) -> Completion {
        match self {
            FileIo::Ring(ring) => ring.perform(file, request, memory).await,
            // Boxed, or every future that may read a file would grow by its size.
            FileIo::Threads { pool, .. } => Box::pin(pool.perform(file, request, memory)).await,
        }
    }

    /// Whether there are operations to submit.
    pub(super) fn is_wanted(&self) -> bool {
        matches!(self, FileIo::Ring(ring) if ring.is_wanted())
    }

    pub(super) fn submit(&self) {
        if let FileIo::Ring(ring) = self {
            ring.submit();
        }
    }

    /// Wakes the tasks whose operations have completed; whether there were any.
    pub(super) fn collect(&self) -> bool {
        matches!(self, FileIo::Ring(ring) if ring.collect())
    }
}

/// An open file.
#[derive(Clone)]
pub struct File {
    file: Arc<std::fs::File>,
    /// Writes are on the device when they return.
    sync_writes: bool,
    network: Rc<Network>,
    /// `None` on a core without glommio, and for the log.
    dma: Option<Rc<LazyDmaFile>>,
}

impl File {
    pub(in crate::env) async fn read_at(&self, offset: u64, len: usize) -> io::Result<Buffer> {
        if len == 0 {
            return Ok(Buffer::zeroed(0));
        }
        let mut memory = Memory::with_capacity(len);
        let mut done = 0;
        while done < len {
            let request = Request::Read { offset: offset + done as u64, done };
            let (count, given_back) = self.perform(request, memory).await?;
            memory = given_back;
            if count == 0 {
                break;
            }
            done += count;
            if !done.is_multiple_of(super::super::File::ALIGNMENT) {
                // The end of the file; a read from here would not be aligned.
                break;
            }
        }
        // SAFETY: the kernel has reported that it filled this many bytes from the start, part by part.
        unsafe { memory.set_len(done) };
        Ok(Buffer::from_memory(memory))
    }

    pub(in crate::env) async fn write_at(&self, offset: u64, buffer: Buffer) -> io::Result<Buffer> {
        let Some(mut memory) = buffer.into_memory() else { return Ok(Buffer::zeroed(0)) };
        let (mut done, mut has_stalled) = (0, false);
        while done < memory.as_bytes().len() {
            let (count, given_back) =
                self.perform(Request::Write { offset: offset + done as u64, done }, memory).await?;
            memory = given_back;
            // A short write is continued at an aligned offset, so a block that was taken in part is written again. A full
            // device fails that write with its own error.
            let progress = count - count % super::super::File::ALIGNMENT;
            if progress == 0 && has_stalled {
                return Err(stalled_write(offset + (done + count) as u64));
            }
            (done, has_stalled) = (done + progress, progress == 0);
        }
        Ok(Buffer::from_memory(memory))
    }

    pub(in crate::env) async fn sync(&self) -> io::Result<()> {
        loop {
            match self.perform_once(Request::Sync, None).await.0 {
                Err(error) if may_repeat(&error) => {}
                result => return result.map(drop),
            }
        }
    }

    async fn perform_once(&self, request: Request, mut memory: Option<Memory>) -> Completion {
        let class = self.network.runnable.class();
        let is_short_read = matches!(request, Request::Read { .. })
            && memory.as_ref().is_some_and(|memory| memory.capacity() < DMA_READ_BYTES_MIN);
        if let Some(dma) = &self.dma
            && matches!(class, TaskClass::Flush | TaskClass::Compaction)
            && !is_short_read
            && let Some(completion) = Box::pin(dma.perform(&self.file, request, &mut memory)).await
        {
            return completion;
        }
        self.network.files.perform(&self.file, request, memory).await
    }

    /// Repeats what was interrupted before it did anything.
    async fn perform(&self, request: Request, mut memory: Memory) -> io::Result<(usize, Memory)> {
        loop {
            let (result, given_back) = match request {
                Request::Write { offset, done } if self.sync_writes => {
                    // Boxed, or every future that may read a file would grow by its size.
                    Box::pin(self.network.write_through(&self.file, offset, memory, done)).await
                }
                _ => self.perform_once(request, Some(memory)).await,
            };
            let Some(given_back) = given_back else { return Err(io::Error::other("a buffer was not given back")) };
            memory = given_back;
            match result {
                Err(error) if may_repeat(&error) => {}
                Err(error) => return Err(error),
                Ok(count) => return Ok((count, memory)),
            }
        }
    }

    pub(in crate::env) fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.size())
    }

    pub(in crate::env) async fn truncate(&self, len: u64) -> io::Result<()> {
        let file = self.file.try_clone()?;
        self.network.helper.run(move || file.set_len(len)).await
    }

    pub(in crate::env) async fn close(self) -> io::Result<()> {
        let Ok(file) = Arc::try_unwrap(self.file) else { return Ok(()) };
        self.network.helper.run(move || close(file)).await
    }
}

/// Linux shortens a write that crosses the limit on a file's size, and fails only one that begins at the limit.
#[cold]
fn stalled_write(end: u64) -> io::Error {
    let message =
        format!("the file takes no data beyond byte {end}; check the limit on file sizes (ulimit -f, LimitFSIZE=)");
    io::Error::new(io::ErrorKind::WriteZero, message)
}

/// The kernel did nothing and asks to be asked again; not to be confused with a failed write.
fn may_repeat(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::Interrupted | io::ErrorKind::WouldBlock)
}

/// Closes a file and tells of errors, which dropping it does not.
fn close(file: std::fs::File) -> io::Result<()> {
    // SAFETY: the descriptor was just given up by its only owner. Covered by `files_keep_what_is_written`.
    match unsafe { libc::close(file.into_raw_fd()) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

impl Handle {
    pub(in crate::env) async fn open(&self, path: &Path, options: OpenOptions) -> io::Result<File> {
        let mut open = private::options();
        open.read(options.read)
            .write(options.write)
            .create(options.create)
            .create_new(options.create_new)
            .truncate(options.truncate)
            .custom_flags(libc::O_DIRECT | if options.sync_writes { libc::O_DSYNC } else { 0 });
        let (network, path) = (self.0.network.clone(), path.to_owned());
        let file = network.helper.run(move || -> io::Result<_> {
            let file = Arc::new(open.open(path)?);
            if options.write && options.sync_writes {
                super::writer_lock::acquire(&file)?;
            }
            Ok(file)
        });
        let file = file.await?;
        let dma = network.dma.as_ref().filter(|_| !options.sync_writes).map(|dma| LazyDmaFile::new(dma, options));
        Ok(File { file, sync_writes: options.sync_writes, network, dma })
    }
}

/// Creates folders from the top down and syncs the parent of each new one.
pub(super) fn create_dir_all(path: &Path) -> io::Result<()> {
    if path.as_os_str().is_empty() || path.is_dir() {
        return Ok(());
    }
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    create_dir_all(parent)?;
    match private::create_dir(path) {
        Ok(()) => std::fs::File::open(parent)?.sync_all(),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && path.is_dir() => Ok(()),
        Err(error) => Err(error),
    }
}

/// Names in a folder, sorted. A name that is not UTF-8 is none of ours and is left out.
pub(super) fn list(directory: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        if let Ok(name) = entry?.file_name().into_string() {
            names.push(name);
        }
    }
    names.sort_unstable();
    Ok(names)
}
