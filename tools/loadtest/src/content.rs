//! What rows hold: a pure function of seed, row number and version, so that reading back needs no copy of what was written.

/// Where each row's content comes from.
#[derive(Clone, Copy, Debug)]
pub struct Content {
    pub seed: u64,
    pub value_bytes: usize,
}

/// Groups in the table of facts.
pub const GROUPS: u64 = 100;
/// The letters that one random number gives.
const PIECE_BYTES: usize = 10;

impl Content {
    /// Printable text of `value_bytes` bytes; every version of every row differs.
    pub fn payload(&self, id: u64, version: u64) -> String {
        let mut payload = Vec::with_capacity(self.value_bytes + PIECE_BYTES);
        self.pieces(id, version)
            .take(self.value_bytes.div_ceil(PIECE_BYTES))
            .for_each(|piece| payload.extend_from_slice(&piece));
        payload.truncate(self.value_bytes);
        String::from_utf8(payload).expect("the letters are ASCII")
    }

    /// Compares text with [`Content::payload`], without making that.
    pub fn is_payload(&self, id: u64, version: u64, text: &str) -> bool {
        let ((found, rest), mut pieces) = (text.as_bytes().as_chunks::<PIECE_BYTES>(), self.pieces(id, version));
        text.len() == self.value_bytes
            && found.iter().all(|found| pieces.next() == Some(*found))
            && pieces.next().is_some_and(|piece| piece.starts_with(rest))
    }

    fn pieces(&self, id: u64, version: u64) -> impl Iterator<Item = [u8; PIECE_BYTES]> {
        const LETTERS: &[u8; 64] = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_";
        let mut state = mix(self.seed ^ mix(id) ^ mix(version).rotate_left(17));
        std::iter::repeat_with(move || {
            state = mix(state);
            std::array::from_fn(|sextet| LETTERS[(state >> (sextet * 6)) as usize & 63])
        })
    }

    /// Columns `a`, `b` and `c` of a fact.
    pub fn fact(&self, id: u64) -> (i32, i64, i32) {
        let bits = mix(self.seed ^ id);
        ((bits % 1000) as i32, (bits >> 20) as i64, (id % GROUPS) as i32)
    }
}

/// A bijection that scatters (splitmix64's finisher).
pub fn mix(value: u64) -> u64 {
    let mut value = value.wrapping_add(0x9e37_79b9_7f4a_7c15);
    value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    #[test]
    fn every_letter_of_a_payload_is_checked() {
        for value_bytes in [0, 7, 20, 23] {
            let content = Content { seed: 1, value_bytes };
            let payload = content.payload(5, 3);
            assert!(content.is_payload(5, 3, &payload) && !content.is_payload(5, 3, &format!("{payload}a")));
            for at in 0..value_bytes {
                assert!(!content.is_payload(5, 3, &payload[..at]));
                assert!(!content.is_payload(5, 3, &format!("{}!{}", &payload[..at], &payload[at + 1..])));
            }
        }
    }

    #[test]
    fn payloads_are_repeatable_and_distinct() {
        let content = Content { seed: 1, value_bytes: 100 };
        assert_eq!(content.payload(5, 3), content.payload(5, 3));
        assert_eq!(content.payload(5, 3).len(), 100);
        let all: HashSet<String> = (0..50).flat_map(|id| (0..50).map(move |v| content.payload(id, v))).collect();
        assert_eq!(all.len(), 2500);
        assert_eq!(Content { seed: 1, value_bytes: 0 }.payload(1, 1), "");
    }
}
