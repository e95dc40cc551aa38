//! A persistent ordered map: a copy shares its nodes with the original, and a change copies one path from the root.
//!
//! It is a B-tree that removes empty nodes but does not merge sparse ones, so its height is bounded by the logarithm of the
//! number of insertions.

use std::{
    borrow::Borrow,
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

/// Entries of a leaf, or children of a branch, above which it is split.
const FANOUT: usize = 32;

#[derive(Clone)]
pub(super) struct Map<K, V> {
    root: Arc<Node<K, V>>,
}

#[derive(Clone)]
enum Node<K, V> {
    Leaf(Vec<(K, V)>),
    /// Never empty. A child holds the keys from its own up to that of the next; the first one also holds all smaller keys.
    Branch(Vec<Child<K, V>>),
}

type Child<K, V> = (K, Arc<Node<K, V>>);

impl<K, V> Default for Map<K, V> {
    fn default() -> Self {
        Map { root: Arc::new(Node::Leaf(Vec::new())) }
    }
}

impl<K: Ord + Clone, V: Clone> Map<K, V> {
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let mut node = &*self.root;
        loop {
            match node {
                Node::Leaf(entries) => return search(entries, key).ok().map(|at| &entries[at].1),
                Node::Branch(children) => node = &children[child_for(children, key)].1,
            }
        }
    }

    /// Adds an entry, or replaces the one with its key.
    pub fn insert(&mut self, key: K, value: V) {
        if let Some(upper) = Arc::make_mut(&mut self.root).insert(key, value) {
            // The key of a first child is never compared.
            let lower = (upper.0.clone(), self.root.clone());
            self.root = Arc::new(Node::Branch(vec![lower, upper]));
        }
    }

    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        // Nothing is copied for a key that is absent.
        self.get(key)?;
        let removed = Arc::make_mut(&mut self.root).remove(key);
        if self.root.is_empty() {
            *self = Map::default();
        }
        removed
    }

    /// All entries in the order of their keys.
    pub fn iter(&self) -> impl Iterator<Item = &(K, V)> {
        let mut stack = vec![&*self.root];
        let leaves = std::iter::from_fn(move || {
            loop {
                match stack.pop()? {
                    Node::Leaf(entries) => return Some(entries),
                    Node::Branch(children) => stack.extend(children.iter().rev().map(|(_, child)| &**child)),
                }
            }
        });
        leaves.flatten()
    }

    pub fn is_empty(&self) -> bool {
        self.root.is_empty()
    }

    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }

    /// The entries of both maps, without those in nodes that they share. For a map and its changed copy, the time depends on
    /// the number of changes and not on the size.
    pub fn unshared<'a>(&'a self, other: &'a Self) -> [BTreeMap<&'a K, &'a V>; 2] {
        let mut levels = [vec![&*self.root], vec![&*other.root]];
        let address = |node: &Node<K, V>| std::ptr::from_ref(node).addr();
        loop {
            let addresses = |nodes: &Vec<&Node<K, V>>| nodes.iter().map(|node| address(node)).collect();
            let [first, second]: [BTreeSet<usize>; 2] = levels.each_ref().map(addresses);
            levels[0].retain(|node| !second.contains(&address(node)));
            levels[1].retain(|node| !first.contains(&address(node)));
            // Only nodes of the same height can be shared, so the taller side descends first.
            let heights = levels.each_ref().map(|nodes| nodes.first().map_or(0, |node| node.height()));
            let tallest = heights[0].max(heights[1]);
            if tallest == 0 {
                let entries = |nodes: Vec<&'a Node<K, V>>| {
                    nodes.into_iter().flat_map(Node::entries).map(|(key, value)| (key, value)).collect()
                };
                return levels.map(entries);
            }
            for (nodes, _) in levels.iter_mut().zip(heights).filter(|(_, height)| *height == tallest) {
                *nodes =
                    std::mem::take(nodes).into_iter().flat_map(Node::children).map(|(_, child)| &**child).collect();
            }
        }
    }
}

impl<K: Ord + Copy, T: PartialEq> Map<K, Arc<T>> {
    /// The keys whose values differ in a changed copy, in order, each with its old and its new value.
    pub fn changes<'a>(&'a self, copy: &'a Self) -> impl Iterator<Item = (K, Option<&'a T>, Option<&'a T>)> {
        let [old, new] = self.unshared(copy);
        let keys: BTreeSet<K> = old.keys().chain(new.keys()).map(|key| **key).collect();
        keys.into_iter().filter_map(move |key| match (self.get(&key), copy.get(&key)) {
            (Some(old), Some(new)) if Arc::ptr_eq(old, new) || old == new => None,
            (old, new) => Some((key, old.map(Arc::as_ref), new.map(Arc::as_ref))),
        })
    }
}

impl<K: Ord + Clone, V: Clone> Node<K, V> {
    fn entries(&self) -> &[(K, V)] {
        if let Node::Leaf(entries) = self { entries } else { &[] }
    }

    fn children(&self) -> &[Child<K, V>] {
        if let Node::Branch(children) = self { children } else { &[] }
    }

    fn is_empty(&self) -> bool {
        self.entries().is_empty() && self.children().is_empty()
    }

    fn height(&self) -> usize {
        self.children().first().map_or(0, |(_, child)| child.height() + 1)
    }

    /// Gives the upper half if the node was split.
    fn insert(&mut self, key: K, value: V) -> Option<Child<K, V>> {
        match self {
            Node::Leaf(entries) => {
                match search(entries, &key) {
                    Ok(at) => entries[at].1 = value,
                    Err(at) => entries.insert(at, (key, value)),
                }
                split(entries).map(|(first, upper)| (first, Arc::new(Node::Leaf(upper))))
            }
            Node::Branch(children) => {
                let at = child_for(children, &key);
                let upper = Arc::make_mut(&mut children[at].1).insert(key, value)?;
                children.insert(at + 1, upper);
                split(children).map(|(first, upper)| (first, Arc::new(Node::Branch(upper))))
            }
        }
    }

    fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        match self {
            Node::Leaf(entries) => search(entries, key).ok().map(|at| entries.remove(at).1),
            Node::Branch(children) => {
                let at = child_for(children, key);
                let removed = Arc::make_mut(&mut children[at].1).remove(key);
                if children[at].1.is_empty() {
                    children.remove(at);
                }
                removed
            }
        }
    }
}

fn search<K: Borrow<Q>, Q: Ord + ?Sized, V>(entries: &[(K, V)], key: &Q) -> Result<usize, usize> {
    entries.binary_search_by(|(other, _)| other.borrow().cmp(key))
}

fn child_for<K: Borrow<Q>, Q: Ord + ?Sized, V>(children: &[Child<K, V>], key: &Q) -> usize {
    children[1..].partition_point(|(first, _)| first.borrow() <= key)
}

/// Takes the upper half, with its first key, off a node that is too full.
fn split<K: Clone, T>(items: &mut Vec<(K, T)>) -> Option<(K, Vec<(K, T)>)> {
    let upper = (items.len() > FANOUT).then(|| items.split_off(FANOUT / 2))?;
    Some((upper[0].0.clone(), upper))
}

impl<K: Ord + Clone, V: Clone + PartialEq> PartialEq for Map<K, V> {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.root, &other.root) || self.iter().eq(other.iter())
    }
}

impl<K: Ord + Clone + fmt::Debug, V: Clone + fmt::Debug> fmt::Debug for Map<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_behaves_as_an_ordered_map_and_copies_keep_their_entries() {
        let (mut map, mut model) = (Map::default(), BTreeMap::new());
        let mut copies = Vec::new();
        let mut state = 1_u64;
        for step in 0..40_000_u64 {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let key = (state >> 33) % 3_000;
            // Phases of growth alternate with phases that empty most nodes.
            if (step / 10_000) % 2 == 0 {
                map.insert(key, step);
                model.insert(key, step);
            } else {
                assert_eq!(map.remove(&key), model.remove(&key));
            }
            assert_eq!(map.get(&(key / 2)), model.get(&(key / 2)));
            if step % 2_500 == 0 {
                copies.push((map.clone(), model.clone()));
            }
        }
        for (copy, expected) in copies {
            assert!(copy.iter().copied().eq(expected));
        }
    }

    #[test]
    fn a_changed_copy_shares_all_but_the_changed_leaves() {
        let mut map = Map::default();
        for key in 0..2_000_u32 {
            let before = map.clone();
            map.insert(key, key);
            let [old, new] = before.unshared(&map);
            assert!(new.len() <= FANOUT + 1 && new.len() == old.len() + 1, "{key}");
            assert!(new.contains_key(&key) && !old.contains_key(&key));
        }
    }
}
