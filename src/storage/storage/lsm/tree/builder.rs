//! Builds the tree of a bulk load from the leaves up.

use super::{FAN_OUT, Keys, Memtable, Place, Tree};

/// Makes a tree of entries that come in order, all different.
#[derive(Default)]
pub struct Builder {
    tree: Tree,
    /// The leaf that is being filled.
    keys: Keys,
    /// The first entry and the number of each leaf.
    leaves: Vec<(Place, u32)>,
    entries: usize,
}

impl Builder {
    /// Adds the next entry.
    pub fn push(&mut self, memtable: &Memtable, place: Place) {
        if self.keys.len == FAN_OUT {
            self.end_leaf(memtable);
        }
        self.keys.places[self.keys.len] = Some(place);
        self.keys.len += 1;
        self.entries += 1;
    }

    fn end_leaf(&mut self, memtable: &Memtable) {
        let keys = std::mem::take(&mut self.keys);
        self.leaves.extend(self.tree.add_leaf(memtable, keys));
    }

    /// The tree, and the number of its entries.
    pub fn finish(mut self, memtable: &Memtable) -> (Tree, usize) {
        self.end_leaf(memtable);
        let (mut tree, mut below) = (self.tree, self.leaves);
        tree.last_leaf = (tree.leaves.len() as u32).saturating_sub(1);
        while below.len() > 1 {
            below = below.chunks(FAN_OUT).map(|children| tree.add_inner(memtable, children)).collect();
            tree.height += 1;
        }
        tree.root = below.first().map_or(0, |(_, root)| *root);
        (tree, self.entries)
    }
}
