//! Which parts of a temporary file are free.

use std::collections::BTreeMap;

/// The space of a file that grows at its end and is used again where something was given back.
#[derive(Debug, Default)]
pub struct Space {
    end: u64,
    /// Lengths by offset; none touches another, or the end.
    free: BTreeMap<u64, u64>,
}

impl Space {
    /// The length that the file has needed at most: what was written stays on the disk when it is given back.
    pub fn end(&self) -> u64 {
        self.end
    }

    /// About how many bytes of memory it takes.
    pub fn bytes(&self) -> usize {
        self.free.len() * 32
    }

    /// Finds room for so many bytes; gives their offset.
    pub fn take(&mut self, len: u64) -> u64 {
        let found = self.free.iter().find(|(_, free)| **free >= len).map(|(offset, free)| (*offset, *free));
        let Some((offset, free)) = found else {
            let offset = self.end;
            self.end += len;
            return offset;
        };
        self.free.remove(&offset);
        if free > len {
            self.free.insert(offset + len, free - len);
        }
        offset
    }

    /// Nobody needs these bytes any more.
    pub fn give_back(&mut self, mut offset: u64, mut len: u64) {
        if let Some((&before, &free)) = self.free.range(..offset).next_back()
            && before + free == offset
        {
            self.free.remove(&before);
            (offset, len) = (before, free + len);
        }
        if let Some(behind) = self.free.remove(&(offset + len)) {
            len += behind;
        }
        self.free.insert(offset, len);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::generate::Generator;

    #[test]
    fn space_is_used_again_and_never_twice() {
        let mut random = Generator::new(3);
        let mut space = Space::default();
        let mut taken: Vec<(u64, u64)> = Vec::new();
        for _ in 0..2000 {
            if random.below(5) < 3 || taken.is_empty() {
                let len = 1 + random.below(9) as u64;
                let offset = space.take(len);
                assert!(offset + len <= space.end());
                assert!(taken.iter().all(|(other, bytes)| offset + len <= *other || other + bytes <= offset));
                taken.push((offset, len));
            } else {
                let (offset, len) = taken.swap_remove(random.below(taken.len()));
                space.give_back(offset, len);
            }
            let free: u64 = space.free.values().sum();
            assert_eq!(free + taken.iter().map(|(_, len)| len).sum::<u64>(), space.end());
        }
        for (offset, len) in taken {
            space.give_back(offset, len);
        }
        assert_eq!(space.free, BTreeMap::from([(0, space.end())]));
        assert_eq!(space.take(space.end()), 0);
    }
}
