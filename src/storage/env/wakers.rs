//! Wakers in the order of their keys. Keys mostly arrive and leave in that order, so a sorted queue is cheaper than a map.

use std::{cell::RefCell, collections::VecDeque, task::Waker};

/// One waker for each key.
#[derive(Default)]
pub struct SortedWakers<K>(RefCell<VecDeque<(K, Waker)>>);

impl<K: Ord + Copy> SortedWakers<K> {
    /// Adds the waker of a key, or replaces it.
    pub fn insert(&self, key: K, waker: &Waker) {
        let mut wakers = self.0.borrow_mut();
        if wakers.back().is_none_or(|last| last.0 < key) {
            return wakers.push_back((key, waker.clone()));
        }
        match wakers.binary_search_by_key(&key, |entry| entry.0) {
            Ok(at) => wakers[at].1.clone_from(waker),
            Err(at) => wakers.insert(at, (key, waker.clone())),
        }
    }

    /// Forgets the waker of a key, if there is one.
    pub fn remove(&self, key: K) {
        let mut wakers = self.0.borrow_mut();
        if wakers.front().is_some_and(|first| first.0 <= key)
            && let Ok(at) = wakers.binary_search_by_key(&key, |entry| entry.0)
        {
            wakers.remove(at);
        }
    }

    /// Removes and wakes those with keys up to `last`, in order.
    #[inline]
    pub fn wake_up_to(&self, last: K) {
        let next = || self.0.borrow_mut().pop_front_if(|first| first.0 <= last);
        while let Some((_, waker)) = next() {
            waker.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_sorted_and_unique_in_whatever_order_they_arrive() {
        let wakers = SortedWakers::<u8>::default();
        for key in [3, 9, 1, 9, 7, 5, 3] {
            wakers.insert(key, Waker::noop());
        }
        wakers.remove(7);
        wakers.remove(4);
        wakers.wake_up_to(1);
        assert_eq!(wakers.0.borrow().iter().map(|entry| entry.0).collect::<Vec<_>>(), [3, 5, 9]);
    }
}
