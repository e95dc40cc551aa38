//! Counts distinct positions by their least hashes (KMV; Bar-Yossef et al., 2002). The sets of several cores can be merged.

use crate::base::{hash, position::Position};

/// Fewer positions are counted exactly. For more, the standard error is 18 %.
const HASHES: usize = 32;

/// About how many partition keys were used.
#[derive(Clone, Debug, Default)]
pub struct DistinctKeys(
    /// Ascending.
    Vec<u32>,
);

impl DistinctKeys {
    #[inline]
    pub(super) fn insert(&mut self, position: &Position<'_>) {
        self.insert_hash(match position {
            // The high half of the hash is much the same within a partition.
            Position::Hash([.., a, b, c, d]) => u32::from_be_bytes([*a, *b, *c, *d]),
            Position::Key(key) => hash::bytes(key) as u32,
        });
    }

    #[inline]
    fn insert_hash(&mut self, hash: u32) {
        if self.0.get(HASHES - 1).is_some_and(|greatest| hash >= *greatest) {
            return;
        }
        if let Err(place) = self.0.binary_search(&hash) {
            self.0.truncate(HASHES - 1);
            self.0.insert(place, hash);
        }
    }

    /// Adds the [hashes](Self::hashes) of another set.
    pub fn merge(&mut self, hashes: &[u32]) {
        hashes.iter().for_each(|hash| self.insert_hash(*hash));
    }

    /// The whole state.
    pub fn hashes(&self) -> &[u32] {
        &self.0
    }

    /// The estimated number.
    pub fn count(&self) -> u64 {
        match self.0.get(HASHES - 1) {
            Some(&greatest) => (((HASHES as u64 - 1) << 32) / u64::from(greatest)).max(HASHES as u64),
            None => self.0.len() as u64,
        }
    }
}
