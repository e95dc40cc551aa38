//! PostgreSQL's hash of bytes, which clients make lock numbers and shards of: Bob Jenkins' lookup3.

/// 64 bits; the lower half is the 32-bit hash if the seed is 0.
pub(super) fn hash(bytes: &[u8], seed: u64) -> u64 {
    let start = 0x9e37_79b9_u32.wrapping_add(bytes.len() as u32).wrapping_add(3_923_095);
    let mut state = [start; 3];
    if seed != 0 {
        state[0] = state[0].wrapping_add((seed >> 32) as u32);
        state[1] = state[1].wrapping_add(seed as u32);
        mix(&mut state);
    }
    let (blocks, remainder) = bytes.as_chunks::<12>();
    for block in blocks {
        for (word, four) in state.iter_mut().zip(block.as_chunks().0) {
            *word = word.wrapping_add(u32::from_le_bytes(*four));
        }
        mix(&mut state);
    }
    for (place, &byte) in remainder.iter().enumerate() {
        // The lowest byte of the last word stays free.
        let place = if place < 8 { place } else { place + 1 };
        state[place / 4] = state[place / 4].wrapping_add(u32::from(byte) << (8 * (place % 4)));
    }
    finish(&mut state);
    u64::from(state[1]) << 32 | u64::from(state[2])
}

fn mix([a, b, c]: &mut [u32; 3]) {
    let step = |x: u32, y: u32, z: u32, by: u32| (x.wrapping_sub(z) ^ z.rotate_left(by), z.wrapping_add(y));
    (*a, *c) = step(*a, *b, *c, 4);
    (*b, *a) = step(*b, *c, *a, 6);
    (*c, *b) = step(*c, *a, *b, 8);
    (*a, *c) = step(*a, *b, *c, 16);
    (*b, *a) = step(*b, *c, *a, 19);
    (*c, *b) = step(*c, *a, *b, 4);
}

fn finish([a, b, c]: &mut [u32; 3]) {
    let step = |x: u32, y: u32, by: u32| (x ^ y).wrapping_sub(y.rotate_left(by));
    *c = step(*c, *b, 14);
    *a = step(*a, *c, 11);
    *b = step(*b, *a, 25);
    *c = step(*c, *b, 16);
    *a = step(*a, *c, 4);
    *b = step(*b, *a, 14);
    *c = step(*c, *b, 24);
}

#[cfg(test)]
mod tests {
    use super::hash;

    #[test]
    fn it_is_that_of_postgresql() {
        let long = b"hello world, this is long";
        assert_eq!(hash(b"", 0) as i32, -1_477_818_771);
        assert_eq!(hash(b"abc", 0) as i32, -785_388_649);
        assert_eq!(hash(long, 0) as i32, -1_137_652_777);
        assert_eq!(hash(b"abc", 0) as i64, -6_747_756_470_228_489_321);
        assert_eq!(hash(b"abc", 42) as i64, 4_423_357_919_252_764_502);
    }
}
