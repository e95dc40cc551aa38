//! The leaves of a tree, by their numbers.

use super::Leaf;
use crate::storage::lsm::memory::Recycler;
use std::{
    ops::{Deref, DerefMut},
    rc::Rc,
};

/// Leaves are large, and a list that grows should move only pointers.
type BoxedLeaf = Box<Leaf>;

/// A list that takes its memory from a [`Recycler`], and returns it there.
#[derive(Default)]
pub(super) struct Leaves {
    list: Vec<BoxedLeaf>,
    recycler: Option<Rc<Recycler>>,
}

impl Leaves {
    pub(super) fn recycling(recycler: &Rc<Recycler>) -> Leaves {
        Leaves { list: Vec::new(), recycler: Some(recycler.clone()) }
    }

    pub(super) fn push(&mut self, leaf: Leaf) {
        match self.recycler.as_deref().and_then(Recycler::leaf) {
            Some(mut recycled) => {
                *recycled = leaf;
                self.list.push(recycled);
            }
            None => self.list.push(Box::new(leaf)),
        }
    }
}

impl Deref for Leaves {
    type Target = [BoxedLeaf];

    #[inline]
    fn deref(&self) -> &[BoxedLeaf] {
        &self.list
    }
}

impl DerefMut for Leaves {
    #[inline]
    fn deref_mut(&mut self) -> &mut [BoxedLeaf] {
        &mut self.list
    }
}

impl Drop for Leaves {
    fn drop(&mut self) {
        if let Some(recycler) = &self.recycler {
            recycler.keep_leaves(self.list.drain(..));
        }
    }
}
