//! Sorted keys in a temporary file, with an index of its pages and a Bloom filter in memory.
//!
//! ```text
//! page   entry* | end of each entry u32 | entries u32
//! entry  key | value u8
//! ```

use super::ScratchFile;
use crate::{
    base::hash,
    error::{Error, Result},
    sql::execute::spill::BlockId,
};

/// A page takes further entries until it has this size, which leaves room for the last one within 32 KiB.
const PAGE_BYTES: usize = 31 << 10;
/// What the index takes for a page, besides the bytes of its key.
const INDEX_BYTES: usize = 48;

#[derive(Default)]
struct Page {
    bytes: Vec<u8>,
    ends: Vec<u32>,
}

impl Page {
    fn decode(mut bytes: Vec<u8>) -> Result<Page> {
        let broken = || Error::internal("a page of spilled keys cannot be read");
        let (rest, count) = bytes.split_last_chunk::<4>().ok_or_else(broken)?;
        let start = rest.len().checked_sub(4 * u32::from_le_bytes(*count) as usize).ok_or_else(broken)?;
        let ends = rest[start..].as_chunks::<4>().0.iter().map(|end| u32::from_le_bytes(*end)).collect();
        bytes.truncate(start);
        Ok(Page { bytes, ends })
    }

    fn encode(mut self) -> Vec<u8> {
        for number in self.ends.iter().copied().chain([self.ends.len() as u32]) {
            self.bytes.extend_from_slice(&number.to_le_bytes());
        }
        self.bytes
    }

    fn entry(&self, place: usize) -> Option<(&[u8], u8)> {
        let end = *self.ends.get(place)? as usize;
        let start = place.checked_sub(1).map_or(0, |before| self.ends[before] as usize);
        self.bytes[start..end].split_last().map(|(value, key)| (key, *value))
    }

    fn find(&self, key: &[u8]) -> Option<u8> {
        let (mut low, mut high) = (0_usize, self.ends.len());
        while low < high {
            let middle = low.midpoint(high);
            if self.entry(middle)?.0 < key { low = middle + 1 } else { high = middle }
        }
        self.entry(low).filter(|(found, _)| *found == key).map(|(_, value)| value)
    }

    fn size(&self) -> usize {
        self.bytes.len() + 4 * self.ends.len()
    }
}

/// The word of a Bloom filter that stands for a key, and the key's bits in it.
fn filter_bits(key: &[u8], words: usize) -> (usize, u64) {
    let hash = hash::bytes(key);
    let bits = (0..4_u32).fold(0_u64, |bits, part| bits | (1_u64 << ((hash >> (6 * part)) & 63)));
    ((hash >> 24) as usize % words, bits)
}

/// Keys are pushed in ascending order, and can be found after [`KeyRun::end_page`].
pub(super) struct KeyRun {
    number: u32,
    pub keys: usize,
    /// For each page, the shortest prefix of its first key that is greater than all earlier keys.
    index: Vec<Vec<u8>>,
    index_bytes: usize,
    last: Vec<u8>,
    filter: Vec<u64>,
    unwritten: Page,
    /// The page that was read last, with its number.
    cached: Option<(usize, Page)>,
}

impl KeyRun {
    /// `number` must differ from those of the other runs in the file.
    pub fn new(number: u32, filter_bytes: usize) -> KeyRun {
        let (filter, unwritten) = (vec![0; filter_bytes / 8 + 1], Page::default());
        KeyRun { number, keys: 0, index: Vec::new(), index_bytes: 0, last: Vec::new(), filter, unwritten, cached: None }
    }

    /// The memory that it holds.
    pub fn bytes(&self) -> usize {
        self.index_bytes + 8 * self.filter.len() + PAGE_BYTES
    }

    pub async fn push(&mut self, file: &mut ScratchFile, key: &[u8], value: u8) -> Result<()> {
        if self.unwritten.ends.is_empty() {
            let shared = key.iter().zip(&self.last).take_while(|(own, last)| own == last).count();
            let length = if self.keys == 0 { key.len() } else { shared + 1 };
            self.index.push(key[..length].to_vec());
            self.index_bytes += length + INDEX_BYTES;
        }
        let (word, bits) = filter_bits(key, self.filter.len());
        self.filter[word] |= bits;
        self.keys += 1;
        key.clone_into(&mut self.last);
        self.unwritten.bytes.extend_from_slice(key);
        self.unwritten.bytes.push(value);
        self.unwritten.ends.push(self.unwritten.bytes.len() as u32);
        if self.unwritten.size() >= PAGE_BYTES { self.end_page(file).await } else { Ok(()) }
    }

    pub async fn end_page(&mut self, file: &mut ScratchFile) -> Result<()> {
        if self.unwritten.ends.is_empty() {
            return Ok(());
        }
        let id = BlockId { run: self.number, index: self.index.len() as u32 - 1 };
        file.write(id, &std::mem::take(&mut self.unwritten).encode()).await
    }

    pub async fn find(&mut self, file: &ScratchFile, key: &[u8]) -> Result<Option<u8>> {
        let (word, bits) = filter_bits(key, self.filter.len());
        if key > self.last.as_slice() || self.filter[word] & bits != bits {
            return Ok(None);
        }
        let page = self.index.partition_point(|first| first.as_slice() <= key).checked_sub(1);
        let Some(page) = page else { return Ok(None) };
        if self.cached.as_ref().is_none_or(|(number, _)| *number != page) {
            let bytes = file.peek(BlockId { run: self.number, index: page as u32 }).await?;
            self.cached = Some((page, Page::decode(bytes)?));
        }
        Ok(self.cached.as_ref().and_then(|(_, page)| page.find(key)))
    }

    /// A reader that stands before the first entry.
    pub fn into_reader(self) -> KeyReader {
        KeyReader { run: self.number, pages: 0..self.index.len() as u32, page: Page::default(), place: 0 }
    }
}

/// Reads a run once, and frees its pages.
pub(super) struct KeyReader {
    run: u32,
    pages: std::ops::Range<u32>,
    page: Page,
    place: usize,
}

impl KeyReader {
    /// `None` after the last.
    pub fn entry(&self) -> Option<(&[u8], u8)> {
        self.page.entry(self.place)
    }

    pub async fn advance(&mut self, file: &mut ScratchFile) -> Result<()> {
        self.place += 1;
        if self.place >= self.page.ends.len()
            && let Some(index) = self.pages.next()
        {
            self.page = Page::decode(file.read(BlockId { run: self.run, index }).await?)?;
            self.place = 0;
        }
        Ok(())
    }
}
