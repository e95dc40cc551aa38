//! How a core's memory for LSM trees is divided between memtables, the block cache and memory tables.

use super::NodeConfig;
use crate::storage::lsm;
use std::path::PathBuf;

/// However large the cache is set, memtables keep one part in so many of the core's memory.
const MEMTABLES_SHARE_MIN: usize = 20;

/// The largest `cache_size` that fits: half of the budget, or the default size if that is more.
pub(super) fn cache_bytes_max(config: &NodeConfig) -> u64 {
    let default = match config.cores {
        0 => 0,
        cores => (lsm::Options::new("", config.tree_bytes()).cache_bytes as u64).saturating_mul(cores as u64),
    };
    default.max(config.memory_bytes / 2)
}

impl NodeConfig {
    /// Options for the LSM trees of one core, which share `trees_bytes` of memory. Call it once per core and clone the result.
    pub(crate) fn lsm_options(&self, dir: PathBuf, trees_bytes: usize) -> lsm::Options {
        let mut options = lsm::Options::new(dir, trees_bytes);
        if let Some(cache_bytes) = self.cache_bytes {
            options.cache_bytes = cache_bytes as usize / self.cores;
            let least = self.memory_bytes as usize / self.cores / MEMTABLES_SHARE_MIN;
            let left = trees_bytes.saturating_sub(options.cache_bytes).max(least);
            options.memtable_bytes = options.memtable_bytes.min(left / options.memtables_max);
        }
        options.with_shared_memory()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_is_divided_between_the_cores_and_must_fit() {
        let with = |cache_mib: Option<u64>| NodeConfig {
            cores: 2,
            memory_bytes: 640 << 20,
            cache_bytes: cache_mib.map(|mib| mib << 20),
            ..NodeConfig::default()
        };
        let mib = |cache_mib| {
            let config = with(cache_mib);
            config.check().unwrap();
            let options = config.lsm_options(PathBuf::new(), config.tree_bytes());
            [options.cache_bytes, 3 * options.memtable_bytes, options.resident_bytes_max]
                .map(|bytes| bytes.div_ceil(1 << 20))
        };
        assert_eq!(
            [None, Some(0), Some(64), Some(320)].map(mib),
            [[110, 66, 44], [0, 66, 44], [32, 66, 44], [160, 16, 44]]
        );
        let refusal = with(Some(321)).check().unwrap_err();
        assert_eq!(refusal.message(), "cache_size: 321MiB does not fit into a memory budget of 640MiB");
        assert_eq!(refusal.hint(), Some("Give at most 320MiB, or raise --memory."));
    }
}
