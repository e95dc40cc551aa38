//! Identifies the process that holds a lease. A tester on the same machine then need not wait to learn whether it lives.

use serde::{Deserialize, Serialize};
use std::{fs, io, os::unix::fs::MetadataExt};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Process {
    pub host: String,
    pub pid: u32,
    /// The boot, PID namespace and user. Processes with the same scope see each other in `/proc`.
    scope: Option<String>,
    /// Tells processes with the same PID apart.
    started: Option<String>,
}

impl Process {
    pub fn current() -> Process {
        let (pid, host) = (std::process::id(), fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default());
        let started = start_time(pid).ok().flatten();
        Process { host: host.trim().into(), pid, scope: scope().ok().filter(|_| started.is_some()), started }
    }

    /// Whether `other` is running; None if this process cannot tell.
    pub fn sees_running(&self, other: &Process) -> Option<bool> {
        // A lease of this very process may be one that an earlier step of a sweep could not release.
        if self.scope.is_none() || self.scope != other.scope || self == other {
            return None;
        }
        start_time(other.pid).ok().map(|started| started == other.started)
    }
}

fn scope() -> io::Result<String> {
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id")?;
    Ok(format!("{} {} {}", boot.trim(), fs::metadata("/proc/self/ns/pid")?.ino(), fs::metadata("/proc/self")?.uid()))
}

/// None if the process has ended.
fn start_time(pid: u32) -> io::Result<Option<String>> {
    let stat = match fs::read_to_string(format!("/proc/{pid}/stat")) {
        Err(cause) if cause.kind() == io::ErrorKind::NotFound => return Ok(None),
        result => result?,
    };
    // The state is field 3 of proc_pid_stat(5), and the start time field 22. The name before them may hold spaces.
    let mut fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
    Ok(fields.next().filter(|state| *state != "Z").and(fields.nth(18)).map(String::from))
}
