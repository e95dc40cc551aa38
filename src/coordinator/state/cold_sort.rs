//! Stable sorting for code that runs rarely.
//!
//! Each call of `slice::sort_by` compiles a sort of its own, of about 7 kB. These functions share one.

use std::cmp::Ordering;

/// Like `slice::sort_by`.
pub fn by<T>(items: &mut [T], compare: impl Fn(&T, &T) -> Ordering) {
    let mut targets = targets(items.len(), &|one, other| compare(&items[one], &items[other]));
    for place in 0..items.len() {
        // Each swap brings one item to its target.
        while targets[place] != place {
            let target = targets[place];
            items.swap(place, target);
            targets.swap(place, target);
        }
    }
}

/// Like `slice::sort_by_key`.
pub fn by_key<T, K: Ord>(items: &mut [T], key: impl Fn(&T) -> K) {
    by(items, |one, other| key(one).cmp(&key(other)));
}

/// The place of each item in the sorted order.
#[inline(never)]
fn targets(count: usize, compare: &dyn Fn(usize, usize) -> Ordering) -> Vec<usize> {
    let (mut order, mut targets) = (Vec::from_iter(0..count), vec![0; count]);
    order.sort_by(|one, other| compare(*one, *other));
    order.into_iter().enumerate().for_each(|(target, place)| targets[place] = target);
    targets
}
