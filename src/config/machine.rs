//! What the machine, or the container this process is in, gives.

use std::{fs, path::Path};

/// Cores and memory that this process may use.
#[derive(Clone, Copy, Debug)]
pub struct Machine {
    /// Processors in its affinity mask and quota.
    pub cores: usize,
    /// Memory of the machine, or the lowest limit of the process's cgroup and those above it when that is less.
    pub memory_bytes: u64,
}

/// Less than this on a core and memtables, cache and queries cannot all live.
pub const MEMORY_PER_CORE_BYTES_MIN: u64 = 64 << 20;
/// What is assumed where the kernel does not say.
const MEMORY_UNKNOWN_BYTES: u64 = 1 << 30;

impl Machine {
    /// Asks the kernel.
    pub fn read() -> Machine {
        let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get());
        let physical = physical_memory(&fs::read_to_string("/proc/meminfo").unwrap_or_default());
        let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let limit = cgroup_memory_limit(Path::new("/sys/fs/cgroup"), &groups);
        Machine { cores, memory_bytes: physical.unwrap_or(MEMORY_UNKNOWN_BYTES).min(limit.unwrap_or(u64::MAX)) }
    }

    /// The cores of a new node when nobody says: all, or as many as half of the memory is enough for. A container may see all
    /// processors of its host and little of its memory.
    pub fn default_cores(&self) -> usize {
        self.cores.min((self.memory_bytes / 2 / MEMORY_PER_CORE_BYTES_MIN) as usize).max(1)
    }

    /// Whether a CPU quota allows fewer processors than the affinity mask has. Shards are not pinned then: those of all containers
    /// on a host would sit on its first processors.
    pub(crate) fn has_quota_below(&self, processors: usize) -> bool {
        self.cores < processors
    }

    /// What a node with so many cores takes when nobody says: half of it, and never too little.
    pub fn memory_for(&self, cores: usize) -> u64 {
        (self.memory_bytes / 2).max(MEMORY_PER_CORE_BYTES_MIN.saturating_mul(cores as u64))
    }
}

fn physical_memory(meminfo: &str) -> Option<u64> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    line.trim().strip_suffix(" kB")?.trim().parse::<u64>().ok()?.checked_mul(1024)
}

/// The lowest memory limit on the way from the process's cgroup up to `root`. `groups` is the text of `/proc/self/cgroup`.
///
/// A container without a cgroup namespace has its own group mounted at `root`, and the path that the host knows it by does not
/// exist. `memory.high` counts too: above it the kernel throttles the process.
fn cgroup_memory_limit(root: &Path, groups: &str) -> Option<u64> {
    let group = |is_controller: fn(&str) -> bool| {
        let mut lines = groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
        let found = lines.find(|(controllers, _)| controllers.split(',').any(is_controller));
        Path::new(found.map_or("", |(_, path)| path.trim_start_matches('/')))
    };
    let (v2, v1) = (group(str::is_empty), group(|name| name == "memory"));
    let files = [("", v2, "memory.max"), ("", v2, "memory.high"), ("memory", v1, "memory.limit_in_bytes")];
    let paths = files
        .into_iter()
        .flat_map(|(mount, group, file)| group.ancestors().map(move |group| root.join(mount).join(group).join(file)));
    paths.filter_map(|path| limit(&path)).min()
}

/// The limit of a control group; None when there is none ("max", or no such file).
fn limit(path: &Path) -> Option<u64> {
    fs::read_to_string(path).ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_between_the_own_cgroup_and_the_root_counts() {
        let root = tempfile::tempdir().unwrap();
        let write = |file: &str, text: &str| {
            fs::create_dir_all(root.path().join(file).parent().unwrap()).unwrap();
            fs::write(root.path().join(file), text).unwrap();
        };
        let limit = |groups| cgroup_memory_limit(root.path(), groups);
        let service = "0::/system.slice/distdb.service\n";
        write("system.slice/distdb.service/memory.max", "max\n");
        write("system.slice/other.service/memory.max", "1\n");
        assert_eq!(limit(service), None);
        write("system.slice/distdb.service/memory.max", "900\n");
        assert_eq!(limit(service), Some(900));
        write("system.slice/memory.high", "800\n");
        assert_eq!(limit(service), Some(800));
        write("memory/docker/a/memory.limit_in_bytes", "700\n");
        assert_eq!(limit("5:cpu,cpuacct:/b\n4:blkio,memory:/docker/a\n0::/\n"), Some(700));
        write("memory.max", "600\n");
        assert_eq!([limit("0::/\n"), limit("0::/not/mounted\n"), limit("")], [Some(600); 3]);
    }

    #[test]
    fn little_memory_means_fewer_cores() {
        let cores = |mib: u64| Machine { cores: 64, memory_bytes: mib << 20 }.default_cores();
        assert_eq!([100, 256, 1024, 1 << 20].map(cores), [1, 2, 8, 64]);
    }

    #[test]
    fn meminfo_is_read() {
        assert_eq!(physical_memory("MemFree: 1 kB\n"), None);
        assert_eq!(physical_memory("MemTotal:       2048 kB\nMemFree: 1 kB\n"), Some(2 << 20));
        assert!(Machine::read().cores >= 1 && Machine::read().memory_bytes > 1 << 20);
    }
}
