//! One bit for each row: which rows of a column are NULL.

use std::ops::Index;

const WORD_BITS: usize = u64::BITS as usize;

/// A vector of bits. The first row is the lowest bit of the first word.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bitmap {
    /// No more than `len` needs, with the bits beyond it clear.
    words: Vec<u64>,
    len: usize,
}

impl Bitmap {
    /// The same bit in every row.
    pub fn filled(bit: bool, len: usize) -> Bitmap {
        let mut bitmap = Bitmap::default();
        bitmap.resize(len, bit);
        bitmap
    }

    pub fn from_bools(bits: &[bool]) -> Bitmap {
        let word = |bits: &[bool]| bits.iter().rev().fold(0, |word, bit| word << 1 | u64::from(*bit));
        Bitmap { words: bits.chunks(WORD_BITS).map(word).collect(), len: bits.len() }
    }

    pub fn to_bools(&self) -> Vec<bool> {
        let mut bits = vec![false; self.len];
        self.ones().for_each(|row| bits[row] = true);
        bits
    }

    /// The first `len` bits of some bytes; those that are missing are clear.
    pub fn from_bytes(bytes: &[u8], len: usize) -> Bitmap {
        let word = |bytes: &[u8]| bytes.iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte));
        let words: Vec<u64> = bytes.chunks(size_of::<u64>()).map(word).collect();
        let mut bitmap = Bitmap { len: words.len() * WORD_BITS, words };
        bitmap.resize(len, false);
        bitmap
    }

    /// Eight rows in each byte, the first in the lowest bit.
    pub fn bytes(&self) -> impl Iterator<Item = u8> + '_ {
        self.words.iter().flat_map(|word| word.to_le_bytes()).take(self.len.div_ceil(8))
    }

    /// 64 rows in each word; the bits beyond the last row are clear.
    pub fn words(&self) -> &[u64] {
        &self.words
    }

    /// The memory that it holds.
    pub fn held_bytes(&self) -> usize {
        self.words.capacity() * size_of::<u64>()
    }

    #[inline]
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    #[inline]
    pub fn get(&self, row: usize) -> bool {
        debug_assert!(row < self.len);
        self.words[row / WORD_BITS] >> (row % WORD_BITS) & 1 == 1
    }

    #[inline]
    pub fn set(&mut self, row: usize, bit: bool) {
        debug_assert!(row < self.len);
        let (word, shift) = (&mut self.words[row / WORD_BITS], row % WORD_BITS);
        *word = *word & !(1 << shift) | u64::from(bit) << shift;
    }

    #[inline]
    pub fn push(&mut self, bit: bool) {
        match (self.len % WORD_BITS, self.words.last_mut()) {
            (shift @ 1.., Some(word)) => *word |= u64::from(bit) << shift,
            _ => self.words.push(u64::from(bit)),
        }
        self.len += 1;
    }

    /// Cuts it, or adds rows with the given bit.
    pub fn resize(&mut self, len: usize, bit: bool) {
        let fill = if bit && len > self.len { u64::MAX } else { 0 };
        if let (shift @ 1.., Some(word)) = (self.len % WORD_BITS, self.words.last_mut()) {
            *word |= fill << shift;
        }
        self.words.resize(len.div_ceil(WORD_BITS), fill);
        self.len = len;
        if let (shift @ 1.., Some(word)) = (len % WORD_BITS, self.words.last_mut()) {
            *word &= (1 << shift) - 1;
        }
    }

    pub fn truncate(&mut self, len: usize) {
        self.resize(len.min(self.len), false);
    }

    pub fn append(&mut self, other: &Bitmap) {
        let (first, shift) = (self.len / WORD_BITS, self.len % WORD_BITS);
        self.resize(self.len + other.len, false);
        for (at, word) in other.words.iter().enumerate() {
            self.words[first + at] |= word << shift;
            if let (1.., Some(next)) = (shift, self.words.get_mut(first + at + 1)) {
                *next |= word >> (WORD_BITS - shift);
            }
        }
    }

    /// Whether any bit is set.
    pub fn any(&self) -> bool {
        self.words.iter().any(|word| *word != 0)
    }

    /// Whether every bit is set.
    pub fn all(&self) -> bool {
        let (whole, last) = self.words.split_at(self.len / WORD_BITS);
        whole.iter().all(|word| *word == u64::MAX)
            && last.iter().all(|word| word.count_ones() as usize == self.len % WORD_BITS)
    }

    /// How many bits are set.
    pub fn count(&self) -> usize {
        self.words.iter().map(|word| word.count_ones() as usize).sum()
    }

    pub fn iter(&self) -> impl ExactSizeIterator<Item = bool> + Clone + '_ {
        (0..self.len).map(|row| self.get(row))
    }

    /// The rows whose bit is set, in ascending order.
    pub fn ones(&self) -> impl Iterator<Item = usize> + '_ {
        self.words.iter().enumerate().flat_map(|(at, &word)| {
            let mut rest = word;
            std::iter::from_fn(move || {
                let bit = rest.trailing_zeros() as usize;
                rest &= rest.checked_sub(1)?;
                Some(at * WORD_BITS + bit)
            })
        })
    }

    /// The bits that are set in either of two bitmaps of one length.
    pub fn union(&self, other: &Bitmap) -> Bitmap {
        debug_assert_eq!(self.len, other.len);
        Bitmap { words: self.words.iter().zip(&other.words).map(|(a, b)| a | b).collect(), len: self.len }
    }

    /// The bits that are not set in another bitmap of the same length.
    pub fn without(&self, other: &Bitmap) -> Bitmap {
        debug_assert_eq!(self.len, other.len);
        Bitmap { words: self.words.iter().zip(&other.words).map(|(a, b)| a & !b).collect(), len: self.len }
    }

    /// The bits of the given rows, in the given order.
    pub fn take(&self, rows: &[u32]) -> Bitmap {
        let word = |rows: &[u32]| rows.iter().rev().fold(0, |word, &row| word << 1 | u64::from(self.get(row as usize)));
        Bitmap { words: rows.chunks(WORD_BITS).map(word).collect(), len: rows.len() }
    }
}

impl Index<usize> for Bitmap {
    type Output = bool;

    #[inline]
    fn index(&self, row: usize) -> &bool {
        if self.get(row) { &true } else { &false }
    }
}

impl FromIterator<bool> for Bitmap {
    fn from_iter<I: IntoIterator<Item = bool>>(bits: I) -> Bitmap {
        let bits = bits.into_iter();
        let mut bitmap = Bitmap { words: Vec::with_capacity(bits.size_hint().0.div_ceil(WORD_BITS)), len: 0 };
        bits.for_each(|bit| bitmap.push(bit));
        bitmap
    }
}

impl From<Vec<bool>> for Bitmap {
    fn from(bits: Vec<bool>) -> Bitmap {
        Bitmap::from_bools(&bits)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::generate::Generator;

    #[test]
    fn a_bitmap_behaves_like_a_vector_of_bools() {
        let mut random = Generator::new(64);
        let (mut bitmap, mut model) = (Bitmap::default(), Vec::new());
        for _ in 0..2_000 {
            let (bit, len) = (random.below(2) == 0, [0, 1, 63, 64, 65, 128, random.below(200)][random.below(7)]);
            match random.below(5) {
                0 => {
                    bitmap.push(bit);
                    model.push(bit);
                }
                1 => {
                    bitmap.resize(len, bit);
                    model.resize(len, bit);
                }
                2 => {
                    let more: Vec<bool> = (0..len).map(|_| random.below(3) == 0).collect();
                    bitmap.append(&more.iter().copied().collect());
                    model.extend(more);
                }
                3 if len < model.len() => {
                    bitmap.set(len, bit);
                    model[len] = bit;
                }
                _ => {
                    bitmap.truncate(len);
                    model.truncate(len);
                }
            }
            assert_eq!(bitmap, Bitmap::from_bools(&model));
            assert_eq!(bitmap.to_bools(), model);
            assert_eq!(Bitmap::from_bytes(&bitmap.bytes().collect::<Vec<u8>>(), model.len()), bitmap);
            let ones = model.iter().filter(|bit| **bit).count();
            assert_eq!((bitmap.count(), bitmap.any(), bitmap.all()), (ones, ones > 0, ones == model.len()));
            let backwards: Vec<u32> = (0..model.len() as u32).rev().collect();
            assert!(bitmap.take(&backwards).iter().eq(model.iter().rev().copied()));
        }
    }
}
