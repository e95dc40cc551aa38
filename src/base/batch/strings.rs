//! Strings laid end to end.

use super::Strings;

/// Strings up to this long are copied with one move of a fixed size.
const SHORT_BYTES: usize = 32;

impl Strings {
    /// Room for `rows` strings of `bytes` bytes together.
    pub fn with_capacity(rows: usize, bytes: usize) -> Strings {
        Strings { ends: Vec::with_capacity(rows), bytes: Vec::with_capacity(bytes) }
    }

    pub fn len(&self) -> usize {
        self.ends.len()
    }

    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// Whether `more` bytes still fit under the 32-bit ends.
    pub fn has_room(&self, more: usize) -> bool {
        self.bytes.len().checked_add(more).is_some_and(|bytes| u32::try_from(bytes).is_ok())
    }

    /// Adds a string. The caller knows that it fits ([`has_room`](Self::has_room)).
    #[inline]
    pub fn push(&mut self, text: &str) {
        self.push_bytes(text.as_bytes());
    }

    /// The same for bytes that the caller knows to be UTF-8.
    #[inline]
    pub fn push_bytes(&mut self, text: &[u8]) {
        debug_assert!(self.has_room(text.len()));
        self.bytes.extend_from_slice(text);
        self.ends.push(self.bytes.len() as u32);
    }

    /// Where a string starts in `bytes`.
    #[inline]
    pub fn start(&self, row: usize) -> usize {
        if row == 0 { 0 } else { self.ends[row - 1] as usize }
    }

    /// The bytes of all strings, in order.
    #[inline]
    pub fn iter_bytes(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        let mut start = 0;
        self.ends.iter().map(move |&end| &self.bytes[std::mem::replace(&mut start, end as usize)..end as usize])
    }

    /// The bytes of a string.
    #[inline]
    pub fn get_bytes(&self, row: usize) -> &[u8] {
        &self.bytes[self.start(row)..self.ends[row] as usize]
    }

    /// A string.
    #[inline]
    pub fn get(&self, row: usize) -> &str {
        // Checked, although only UTF-8 is ever pushed: both fields are public.
        std::str::from_utf8(self.get_bytes(row)).unwrap_or("")
    }

    /// All strings, in order.
    pub fn iter(&self) -> impl Iterator<Item = &str> {
        (0..self.len()).map(|row| self.get(row))
    }

    pub(super) fn append(&mut self, other: &Strings) {
        let before = self.bytes.len() as u32;
        self.bytes.extend_from_slice(&other.bytes);
        self.ends.extend(other.ends.iter().map(|end| end + before));
    }

    pub(super) fn slice(&self, start: usize, end: usize) -> Strings {
        if start >= end {
            return Strings::default();
        }
        let first = self.start(start);
        let ends = self.ends[start..end].iter().map(|end| end - first as u32).collect();
        Strings { ends, bytes: self.bytes[first..self.ends[end - 1] as usize].to_vec() }
    }

    /// The strings of some rows; `None` when together they are too long.
    pub(super) fn take(&self, rows: &[u32]) -> Option<Strings> {
        let mut total = 0;
        let end = |&row: &u32| {
            total += self.ends[row as usize] as usize - self.start(row as usize);
            total as u32
        };
        let ends: Vec<u32> = rows.iter().map(end).collect();
        u32::try_from(total).ok()?;
        let mut bytes = vec![0; total];
        let mut at = 0;
        for (&row, &end) in rows.iter().zip(&ends) {
            let (from, to, length) = (&self.bytes[self.start(row as usize)..], &mut bytes[at..], end as usize - at);
            match (from.first_chunk::<SHORT_BYTES>(), to.first_chunk_mut::<SHORT_BYTES>()) {
                // The strings that follow overwrite the excess.
                (Some(from), Some(to)) if length <= SHORT_BYTES => *to = *from,
                _ => to[..length].copy_from_slice(&from[..length]),
            }
            at = end as usize;
        }
        Some(Strings { ends, bytes })
    }
}
