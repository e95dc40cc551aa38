//! What a core, the process and a file system have used.

use super::TaskClass;
use std::{fs, path::Path, time::Duration};

/// The unit of the times in `/proc/self/stat` (`USER_HZ`).
const TICK_MILLIS: u64 = 10;

/// Where the time of a core has gone since it started.
#[derive(Clone, Copy, Debug, Default)]
pub struct CoreUsage {
    /// Wall time in which the core was not waiting for work, by [`TaskClass::index`].
    pub busy: [Duration; TaskClass::ALL.len()],
    /// Tasks that are ready to run.
    pub queued_tasks: usize,
    /// Turns of the event loop that took 50 ms or more.
    pub stalls: u64,
}

/// The user and system time of all threads. `None` without `/proc`.
pub fn cpu_time() -> Option<Duration> {
    parse_cpu_time(&fs::read_to_string("/proc/self/stat").ok()?)
}

fn parse_cpu_time(stat: &str) -> Option<Duration> {
    // The program's name may contain spaces and parentheses.
    let mut ticks = stat.rsplit_once(')')?.1.split_whitespace().skip(11).map(|field| field.parse::<u64>().ok());
    Some(Duration::from_millis((ticks.next()?? + ticks.next()??) * TICK_MILLIS))
}

/// The resident memory of the process. `None` without `/proc`.
pub fn resident_bytes() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    Some(line.split_whitespace().next()?.parse::<u64>().ok()? << 10)
}

/// The bytes that an unprivileged process can still write to a directory's file system, and its size.
pub fn disk_space(directory: &Path) -> Option<(u64, u64)> {
    let found = nix::sys::statvfs::statvfs(directory).ok()?;
    let bytes = |blocks: u64| blocks.saturating_mul(found.fragment_size());
    Some((bytes(found.blocks_available()), bytes(found.blocks())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_is_found_behind_any_program_name() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194304 90 0 0 0 150 25 3 4 20 0";
        assert_eq!(parse_cpu_time(stat), Some(Duration::from_millis(1750)));
        assert_eq!(parse_cpu_time("7 (a) S 1"), None);
    }
}
