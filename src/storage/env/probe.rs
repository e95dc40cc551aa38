//! What a node needs from its machine, checked before anything starts.
//!
//! File descriptors and folders that can be written to (`folder.rs`); for the io_uring back end also its system calls and memory
//! that may be locked. What is missing is told as a [`Problem`]: what, why it is needed, and the command that mends it. Soft limits are raised to the hard ones
//! on the way, which is all a process may do by itself.

use super::{cpu, folder};
use io_uring::{IoUring, Probe, opcode};
use std::{fmt, fs, io, path::Path};

/// Locked memory without which glommio refuses to start.
const LOCKED_BYTES_MIN: u64 = 512 << 10;
/// Descriptors for tables, log segments, rings and some connections.
const DESCRIPTORS_MIN: u64 = 1024;
/// What gives a shell, and all that is started from it, more locked memory. The hard limit is in the way, which only root may
/// raise: `ulimit` does nothing for anybody else.
const LOCK_MORE: &str = "sudo prlimit --pid $$ --memlock=unlimited   # then start again from this shell; \
     docker: --ulimit memlock=-1, systemd: LimitMEMLOCK=infinity";
/// The same for descriptors.
const OPEN_MORE: &str = "sudo prlimit --pid $$ --nofile=65536   # then start again from this shell; \
     docker: --ulimit nofile=65536, systemd: LimitNOFILE=65536";

/// Something the node cannot run without.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// What is missing.
    pub what: String,
    /// Why it is needed, or what stands in the way.
    pub why: String,
    /// The command or setting that mends it.
    pub fix: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\n  why: {}\n  fix: {}", self.what, self.why, self.fix)
    }
}

/// Checks everything, and tells all problems at once. The folders are made where they are missing, but only if there is no
/// problem at all. Who has data there already can do without room for more.
pub fn check(folders: &[&Path], needs_room: bool) -> Result<(), Vec<Problem>> {
    let machine = [descriptors(), processors()];
    let mut problems: Vec<Problem> = machine.into_iter().flatten().collect();
    problems.extend(folder::problems(folders, problems.is_empty(), needs_room));
    if problems.is_empty() { Ok(()) } else { Err(problems) }
}

pub(super) fn problem(what: impl Into<String>, why: impl Into<String>, fix: impl Into<String>) -> Option<Problem> {
    Some(Problem { what: what.into(), why: why.into(), fix: fix.into() })
}

/// What stands in the way of the io_uring back end.
pub(super) fn io_uring() -> Option<Problem> {
    locked_memory().or_else(|| explain(&try_io_uring().err()?))
}

/// Makes each of the three system calls, because a seccomp filter may forbid any one of them.
fn try_io_uring() -> io::Result<()> {
    let _creating = super::glommio::lock_ring_creation();
    let (ring, mut probe) = (IoUring::new(4)?, Probe::new());
    ring.submit()?;
    ring.submitter().register_probe(&mut probe)?;
    // It came with Linux 5.8, which glommio needs.
    if probe.is_supported(opcode::Tee::CODE) { Ok(()) } else { Err(io::Error::from_raw_os_error(libc::ENOSYS)) }
}

fn explain(error: &io::Error) -> Option<Problem> {
    io_uring_problem(
        error,
        fs::read_to_string("/proc/sys/kernel/io_uring_disabled").unwrap_or_default().trim(),
        &fs::read_to_string("/proc/self/status").unwrap_or_default(),
    )
}

/// Tells the reasons apart by what the kernel says about itself.
fn io_uring_problem(error: &io::Error, disabled: &str, status: &str) -> Option<Problem> {
    let what = format!("io_uring is not available: {error}");
    let filtered = status.lines().any(|line| line.split_whitespace().eq(["Seccomp:", "2"]));
    match error.raw_os_error() {
        Some(libc::EPERM | libc::EACCES) if !matches!(disabled, "" | "0") => problem(
            what,
            format!("the kernel setting kernel.io_uring_disabled is {disabled}"),
            "sudo sysctl -w kernel.io_uring_disabled=0",
        ),
        Some(libc::EPERM | libc::EACCES | libc::ENOSYS) if filtered => problem(
            what,
            "a seccomp filter forbids it, as the default profiles of Docker and Kubernetes do",
            "allow io_uring_setup, io_uring_enter and io_uring_register in the profile \
             (docker run --security-opt seccomp=FILE, or seccomp=unconfined)",
        ),
        Some(libc::ENOSYS) => problem(
            what,
            "this kernel has no io_uring (older than 5.8, built without it, or a sandbox such as gVisor)",
            "uname -r   # then run on Linux 5.8 or newer, outside such a sandbox",
        ),
        Some(libc::ENOMEM) => problem(what, "the limit of locked memory is used up", LOCK_MORE),
        _ => problem(
            what,
            "the kernel is too old, or a security module refuses it",
            "uname -r   # Linux 5.8 or newer is needed",
        ),
    }
}

/// The soft limit after raising it to the hard one.
fn raised_limit(resource: libc::__rlimit_resource_t) -> io::Result<u64> {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the pointer is to a live rlimit that the call fills.
    if unsafe { libc::getrlimit(resource, &raw mut limit) } != 0 {
        return Err(io::Error::last_os_error());
    }
    if limit.rlim_cur < limit.rlim_max {
        let raised = libc::rlimit { rlim_cur: limit.rlim_max, rlim_max: limit.rlim_max };
        // SAFETY: the pointer is to a live rlimit that the call reads.
        if unsafe { libc::setrlimit(resource, &raw const raised) } == 0 {
            return Ok(raised.rlim_cur);
        }
    }
    Ok(limit.rlim_cur)
}

fn locked_memory() -> Option<Problem> {
    match raised_limit(libc::RLIMIT_MEMLOCK) {
        Ok(bytes) if bytes >= LOCKED_BYTES_MIN => None,
        Ok(bytes) => problem(
            format!("only {} KiB of memory may be locked", bytes >> 10),
            format!("each core's rings need {} KiB", LOCKED_BYTES_MIN >> 10),
            LOCK_MORE,
        ),
        Err(error) => {
            problem(format!("cannot read the limit of locked memory: {error}"), "it must be known", "ulimit -l")
        }
    }
}

/// Files and sockets that this process may have open.
pub fn open_files_max() -> u64 {
    raised_limit(libc::RLIMIT_NOFILE).unwrap_or(DESCRIPTORS_MIN)
}

fn descriptors() -> Option<Problem> {
    match raised_limit(libc::RLIMIT_NOFILE) {
        Ok(count) if count >= DESCRIPTORS_MIN => None,
        Ok(count) => problem(
            format!("only {count} files may be open"),
            format!("tables, log segments and connections need at least {DESCRIPTORS_MIN}"),
            OPEN_MORE,
        ),
        Err(error) => problem(format!("cannot read the limit of open files: {error}"), "it must be known", "ulimit -n"),
    }
}

fn processors() -> Option<Problem> {
    match cpu::available() {
        Ok(cpus) if !cpus.is_empty() => None,
        Ok(_) => problem("there is no processor to run on", "each shard is pinned to one", "taskset -cp $$"),
        Err(error) => {
            problem(format!("cannot list the processors: {error}"), "each shard is pinned to one", "taskset -cp $$")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_machine_passes_and_leaves_nothing_behind() {
        let folder = super::super::tests::scratch();
        let dir = folder.path().join("a/b");
        assert_eq!(check(&[&dir], true), Ok(()));
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 0);
    }

    #[test]
    fn reasons_against_io_uring_are_told_apart() {
        let told = |code, disabled, status: &str| {
            io_uring_problem(&io::Error::from_raw_os_error(code), disabled, status).unwrap().fix
        };
        assert!(told(libc::EPERM, "2", "").contains("sysctl"));
        assert!(told(libc::EPERM, "0", "Seccomp:\t2\n").contains("seccomp=unconfined"));
        assert!(told(libc::ENOSYS, "", "").contains("5.8"));
        assert!(told(libc::ENOMEM, "", "").contains("--memlock"));
        assert!(told(libc::EFAULT, "", "").contains("uname"));
    }
}
