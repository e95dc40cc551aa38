//! A pack: neighbouring gaps of one index, encoded in about a tenth of their memory. None of them has a condition.
//!
//! Each bound is stored as its difference from the one before. A write does not decode the gaps: its key is appended, and cut out of them
//! when they are unpacked.

use super::index_gaps::{Gap, IndexGaps, Moment};
use crate::base::time::Timestamp;
use crate::base::varint::{Reader, put_bytes, put_count, put_number};
use crate::storage::lsm::head::common_bytes;

/// The gaps of one pack, and the keys that were written since.
pub struct Pack {
    /// The start of its first gap.
    pub start: Box<[u8]>,
    /// The gaps, and behind them the written keys.
    bytes: Vec<u8>,
    gaps: usize,
    /// See [`IndexGaps::writes`].
    writes: u64,
    /// The horizon of the last flush or compaction since it was packed; see [`Gap::is_met`].
    pub horizon: Option<Timestamp>,
    /// So many evictions spare it. That grows with the logarithm of the steps that it saves.
    pub chances: u32,
    /// The tick of the budget at which it was packed.
    pub packed_at: u64,
}

impl Pack {
    /// The gaps must be ordered and disjoint, and have had so many writes without a scan.
    pub fn new(gaps: &[Gap], writes: u64, packed_at: u64) -> Pack {
        let start = gaps.first().map_or(&[][..], |first| &first.start);
        let (mut bytes, mut last, mut moment) = (Vec::with_capacity(32 * gaps.len()), start, FIRST_MOMENT);
        for gap in gaps {
            debug_assert!(gap.condition.is_none() && last <= &gap.start[..]);
            put_key(&gap.start, last, &mut bytes);
            put_key(&gap.end, &gap.start, &mut bytes);
            put_number(gap.since.snapshot.0 ^ moment.snapshot.0, &mut bytes);
            put_number(gap.since.state ^ moment.state, &mut bytes);
            put_number(gap.entries.min(u64::MAX >> 1) << 1 | u64::from(gap.is_met), &mut bytes);
            (last, moment) = (&gap.end, gap.since);
        }
        bytes.shrink_to_fit();
        let entries = gaps.iter().map(|gap| gap.entries).fold(1, u64::saturating_add);
        Pack {
            start: start.into(),
            bytes,
            gaps: gaps.len(),
            writes,
            horizon: None,
            chances: entries.ilog(4),
            packed_at,
        }
    }

    /// The memory that it owns.
    pub fn heap_bytes(&self) -> usize {
        self.start.len() + self.bytes.capacity()
    }

    /// A key in its range is written. Returns the writes so far.
    pub fn note_write(&mut self, key: &[u8]) -> u64 {
        put_key(key, &self.start, &mut self.bytes);
        self.writes += 1;
        self.writes
    }

    /// Its gaps, without the written keys.
    pub fn unpack(&self) -> IndexGaps {
        let unpacked = self.decode();
        debug_assert!(unpacked.is_some());
        IndexGaps { writes: self.writes, ..unpacked.unwrap_or_default() }
    }

    fn decode(&self) -> Option<IndexGaps> {
        let (mut reader, mut since) = (Reader(&self.bytes), FIRST_MOMENT);
        let mut known = IndexGaps { gaps: Vec::with_capacity(self.gaps), ..IndexGaps::default() };
        for _ in 0..self.gaps {
            let start = read_key(&mut reader, known.gaps.last().map_or(&self.start[..], |last| &last.end))?;
            let end = read_key(&mut reader, &start)?;
            since.snapshot.0 ^= reader.number::<u64>()?;
            since.state ^= reader.number::<u64>()?;
            let flagged: u64 = reader.number()?;
            let is_met = flagged & 1 == 1 && Some(since.snapshot) > self.horizon;
            known.gaps.push(Gap { start, end, since, condition: None, entries: flagged >> 1, age: 0, is_met });
        }
        while !reader.0.is_empty() {
            let key = read_key(&mut reader, &self.start)?;
            if let Some(at) = known.find(&key) {
                known.cut(at, &key);
            }
        }
        Some(known)
    }
}

/// What the moment of the first gap is compared with.
const FIRST_MOMENT: Moment = Moment { snapshot: Timestamp(0), state: 0 };

fn put_key(key: &[u8], base: &[u8], out: &mut Vec<u8>) {
    let common = common_bytes(key, base);
    put_count(common, out);
    put_bytes(&key[common..], out);
}

fn read_key(reader: &mut Reader<'_>, base: &[u8]) -> Option<Vec<u8>> {
    Some([base.get(..reader.number::<usize>()?)?, reader.bytes()?].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fields(gaps: &[Gap]) -> Vec<(&[u8], &[u8], u64, u64, u64, bool)> {
        let fields = gaps.iter().map(|it| (&it.start[..], &it.end[..], it.since, it.entries, it.is_met));
        fields
            .map(|(start, end, since, entries, met)| (start, end, since.snapshot.0, since.state, entries, met))
            .collect()
    }

    fn gap(start: &[u8], end: &[u8], (snapshot, state): (u64, u64), entries: u64) -> Gap {
        Gap { is_met: entries > 0, ..Gap::new(start, end, Moment { snapshot: Timestamp(snapshot), state }, entries) }
    }

    #[test]
    fn gaps_come_back_as_they_were() {
        let long = [b'x'; 300];
        let gaps =
            [gap(b"", b"a", (0, 0), 3), gap(b"a", b"ab", (u64::MAX, 7), 0), gap(b"ab\0", &long, (5, 1 << 40), 1 << 50)];
        assert_eq!(fields(&Pack::new(&gaps, 0, 0).unpack().gaps), fields(&gaps));
    }

    #[test]
    fn they_lose_the_written_keys_and_what_a_flush_may_have_changed() {
        let mut pack =
            Pack::new(&[gap(b"a", b"c", (3, 1), 8), gap(b"d", b"e", (3, 1), 8), gap(b"f", b"g", (4, 1), 8)], 0, 0);
        assert_eq!([b"b", b"c"].map(|key| pack.note_write(key)), [1, 2]);
        pack.horizon = Some(Timestamp(3));
        let gaps = pack.unpack().gaps;
        let bounds = Vec::from_iter(gaps.iter().map(|gap| (&gap.start[..], &gap.end[..], gap.is_met)));
        assert_eq!(
            bounds,
            [(&b"a"[..], &b"b"[..], false), (b"b\0", b"c", false), (b"d", b"e", false), (b"f", b"g", true)]
        );
    }
}
