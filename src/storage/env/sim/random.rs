//! Streams of numbers drawn from a seed: one per concern, so that one concern's draws never shift another's.

/// SplitMix64: small, fast, and every seed is a good one.
#[derive(Clone, Debug)]
pub struct Random(u64);

impl Random {
    /// The stream of a concern (any number that names it) under a seed.
    pub fn new(seed: u64, concern: u64) -> Random {
        let mut random = Random(seed ^ concern.wrapping_mul(0xA24B_AED4_963E_E407));
        random.next();
        random
    }

    /// The next number.
    #[expect(clippy::should_implement_trait, reason = "an endless stream is no iterator: there is no end to answer")]
    pub fn next(&mut self) -> u64 {
        crate::base::random::splitmix64(&mut self.0)
    }

    /// A number below `bound` (0 for a bound of 0).
    pub fn below(&mut self, bound: u64) -> u64 {
        if bound == 0 { 0 } else { self.next() % bound }
    }

    /// True so many times in a million.
    pub fn in_a_million(&mut self, times: u32) -> bool {
        times > 0 && self.below(1_000_000) < u64::from(times)
    }

    /// Fills `bytes`.
    pub fn fill(&mut self, bytes: &mut [u8]) {
        for chunk in bytes.chunks_mut(8) {
            chunk.copy_from_slice(&self.next().to_le_bytes()[..chunk.len()]);
        }
    }
}
