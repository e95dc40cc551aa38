//! Keys that lie side by side begin alike; where they part, a few bytes tell most of them from each other. As a number these
//! (a key's *head*) are compared at once, and many of them lie in one cache line, while keys lie all over the memory.

use crate::base::ids::StorageId;
use std::cmp::Ordering;

/// How many bytes two keys begin with that are the same.
#[inline]
pub fn common_bytes(left: &[u8], right: &[u8]) -> usize {
    let len = left.len().min(right.len());
    let (left, right) = (&left[..len], &right[..len]);
    let (Some(left_end), Some(right_end)) = (left.last_chunk::<8>(), right.last_chunk::<8>()) else {
        return left.iter().zip(right).position(|(left, right)| left != right).unwrap_or(len);
    };
    let common = |left: &[u8; 8], right: &[u8; 8]| {
        (u64::from_le_bytes(*left) ^ u64::from_le_bytes(*right)).trailing_zeros() as usize / 8
    };
    for (number, (left, right)) in left.as_chunks::<8>().0.iter().zip(right.as_chunks::<8>().0).enumerate() {
        if left != right {
            return number * 8 + common(left, right);
        }
    }
    // The last word may overlap the one before.
    len - 8 + common(left_end, right_end)
}

/// How `key` lies to all keys that start with `shared`.
#[inline]
pub fn compare_start(key: &[u8], shared: &[u8]) -> Ordering {
    // An empty slice may point at no memory. The vector load of `memcmp` then takes the processor a hundred times as long.
    if shared.is_empty() { Ordering::Equal } else { key[..key.len().min(shared.len())].cmp(shared) }
}

/// The storage of a key or a bound.
#[inline]
pub fn storage_of(key: &[u8]) -> StorageId {
    StorageId((head_of(key, 0) >> u32::BITS) as u32)
}

/// Eight bytes of a key from `skip` on as a number that orders like them; what is missing counts as zeros.
#[inline]
pub fn head_of(key: &[u8], skip: usize) -> u64 {
    let rest = key.get(skip..).unwrap_or_default();
    if let Some(eight) = rest.first_chunk::<8>() {
        return u64::from_be_bytes(*eight);
    }
    // A shift is far cheaper than a copy of unknown length.
    let end = match key.last_chunk::<8>() {
        Some(end) => u64::from_be_bytes(*end),
        None => rest.iter().fold(0, |end, &byte| (end << 8) | u64::from(byte)),
    };
    end.checked_shl(8 * (8 - rest.len() as u32)).unwrap_or(0)
}

/// The same with 16 bytes.
#[inline]
pub fn long_head_of(key: &[u8], skip: usize) -> u128 {
    (u128::from(head_of(key, skip)) << 64) | u128::from(head_of(key, skip + 8))
}

/// How many of some items, which come in the order of their keys, are before a key. `order` compares an item's head with that of
/// the key; where both are the same, `is_before` is asked for the item of that number.
#[inline]
pub fn partition_point<T>(items: &[T], order: impl Fn(&T) -> Ordering, is_before: impl Fn(usize) -> bool) -> usize {
    // The library's search does not branch on what it compares: the processor would guess wrong half of the time.
    let mut low = items.partition_point(|item| order(item).is_lt());
    if items.get(low).is_none_or(|item| order(item).is_ne()) {
        return low;
    }
    let mut high = low + items[low..].partition_point(|item| order(item).is_eq());
    while low < high {
        let middle = (low + high) / 2;
        if is_before(middle) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    low
}

/// Keys that come in order, by their heads: most of them need not be looked at to find the place of another one.
#[derive(Debug, Default)]
pub struct Fences {
    /// What all of them begin with.
    shared: Box<[u8]>,
    heads: Box<[u64]>,
}

impl Fences {
    /// Of keys in ascending order.
    pub fn new<'k>(keys: impl DoubleEndedIterator<Item = &'k [u8]> + Clone) -> Fences {
        let (Some(first), Some(last)) = (keys.clone().next(), keys.clone().next_back()) else {
            return Fences::default();
        };
        let shared = &first[..common_bytes(first, last)];
        Fences { shared: shared.into(), heads: keys.map(|key| head_of(key, shared.len())).collect() }
    }

    /// How many of the keys come before `key`. Those that the heads do not tell from it are left to `is_before`, by their
    /// numbers.
    #[inline]
    pub fn partition_point(&self, key: &[u8], is_before: impl Fn(usize) -> bool) -> usize {
        match compare_start(key, &self.shared) {
            Ordering::Less => return 0,
            Ordering::Greater => return self.heads.len(),
            Ordering::Equal => {}
        }
        let head = head_of(key, self.shared.len());
        partition_point(&self.heads, |other| other.cmp(&head), is_before)
    }

    /// Memory held.
    pub fn bytes(&self) -> usize {
        self.shared.len() + size_of_val(&*self.heads)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fences_lead_where_a_search_of_the_keys_would() {
        let keys: [&[u8]; 9] =
            [b"ab", b"ab\0", b"abc", b"abcdefghij", b"abcdefghik", b"abcdefghik", b"abcdefghil", b"abd", b"abdefg"];
        let others: [&[u8]; 8] = [b"", b"a", b"aa", b"abb", b"abcdefghi", b"abcdefghijk", b"abz", b"b"];
        for from in 0..keys.len() {
            for to in from..=keys.len() {
                let keys = &keys[from..to];
                let fences = Fences::new(keys.iter().copied());
                for key in others.iter().chain(keys) {
                    let found = fences.partition_point(key, |number| keys[number] < *key);
                    assert_eq!(found, keys.partition_point(|other| other < key), "{key:?} among {keys:?}");
                }
            }
        }
    }

    #[test]
    fn words_agree_with_bytes_at_every_length() {
        for key in (0..26u8).map(|len| Vec::from_iter(1..=len)) {
            assert_eq!((common_bytes(&key, &key), head_of(&key, key.len())), (key.len(), 0));
            for at in 0..key.len() {
                let mut other = [&key[..], &[0; 8]].concat();
                assert_eq!(head_of(&key, at).to_be_bytes(), other[at..at + 8]);
                other[at] = 0x80;
                assert_eq!(common_bytes(&key, &other), at);
            }
        }
    }

    #[test]
    fn heads_never_contradict_the_order_of_keys() {
        let keys: [&[u8]; 7] = [b"ab", b"ab\0", b"ab\x01", b"abc", b"abcdefghij", b"abcdefghik", b"abd"];
        for pair in keys.windows(2) {
            assert!(head_of(pair[0], 2) <= head_of(pair[1], 2), "{pair:?}");
        }
        assert_eq!((common_bytes(b"abc", b"abd"), common_bytes(b"ab", b"abd"), common_bytes(b"", b"a")), (2, 2, 0));
        assert!(head_of(b"abc", 2) < head_of(b"abd", 2));
    }
}
