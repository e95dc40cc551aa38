//! Which row an operation touches.
//!
//! Generators divide the loaded rows into ranges. Each run on a data set has a number, which is in the high bits of the rows and
//! transfers that it adds and of the versions that it writes. So no run can mistake another's write for its own.

use crate::content::mix;
use rand::RngExt;
use rand_distr::{Distribution as _, Zipf};
use std::{collections::BTreeSet, ops::Range};

/// The bits of a row number or version below the number of the run.
const RUN_SHIFT: u32 = 40;
/// The most rows that can be loaded. They all lie in the range of run 0.
pub const ROWS_MAX: u64 = 1_000_000_000_000;

/// The row numbers and versions that belong to a run.
pub fn of_run(run: u64) -> Range<u64> {
    run << RUN_SHIFT..(run + 1) << RUN_SHIFT
}

/// The share of `0..rows` that belongs to generator `number` of `count`, counted from 1.
pub fn share(rows: u64, (number, count): (u32, u32)) -> Range<u64> {
    let bound = |number: u32| rows * u64::from(number) / u64::from(count);
    bound(number - 1)..bound(number)
}

/// Exponent of the skewed distributions, as in YCSB.
const ZIPF_EXPONENT: f64 = 0.99;

/// How rows are chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum, serde::Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Distribution {
    /// Every row equally often
    Uniform,
    /// Few rows often, scattered over the table (YCSB's scrambled zipfian, 0.99)
    Zipfian,
    /// The newest rows most often
    Latest,
}

/// Draws row numbers below a growing bound.
#[derive(Clone)]
pub struct Chooser {
    distribution: Distribution,
    zipf: Option<Zipf<f64>>,
}

impl Chooser {
    /// `rows` is the number of rows at the start; rows that come later are drawn by `latest` only.
    pub fn new(distribution: Distribution, rows: u64) -> Chooser {
        let skewed = distribution != Distribution::Uniform;
        Chooser { distribution, zipf: skewed.then(|| Zipf::new(rows.max(1) as f64, ZIPF_EXPONENT).ok()).flatten() }
    }

    /// A row below `rows`, which is at least 1.
    pub fn choose(&self, rng: &mut impl RngExt, rows: u64) -> u64 {
        let rank = |rng: &mut _| self.zipf.map_or(0, |zipf| (zipf.sample(rng) as u64).saturating_sub(1));
        match self.distribution {
            Distribution::Uniform => rng.random_range(0..rows),
            Distribution::Zipfian => mix(rank(rng)) % rows,
            Distribution::Latest => rows - 1 - rank(rng).min(rows - 1),
        }
    }
}

/// The rows that a client may touch: those of its generator, or of its core.
pub trait RowSource {
    fn chooser(&self) -> &Chooser;

    /// The number of rows to choose from: the loaded ones, and for `ycsb-d` also those that the run has added.
    fn choices(&self) -> u64;

    /// Rises with `choice`.
    fn id_of_choice(&self, choice: u64) -> u64;

    /// Reserves the number of a new row.
    fn new_id(&self) -> u64;

    fn new_ids(&self, count: u64) -> Vec<u64> {
        (0..count).map(|_| self.new_id()).collect()
    }

    fn choose(&self, rng: &mut impl RngExt) -> u64 {
        self.id_of_choice(self.chooser().choose(rng, self.choices()))
    }

    fn choose_batch(&self, rng: &mut impl RngExt, count: u64) -> Vec<u64> {
        let (choices, mut chosen) = (self.choices(), BTreeSet::new());
        for _ in 0..count.min(choices) {
            // Drawing from the same distribution again might never end: a skewed one does not reach every row.
            let mut choice = self.chooser().choose(rng, choices);
            while !chosen.insert(choice) {
                choice = rng.random_range(0..choices);
            }
        }
        chosen.into_iter().map(|choice| self.id_of_choice(choice)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{SeedableRng, rngs::SmallRng};

    fn counts(distribution: Distribution) -> Vec<u32> {
        let chooser = Chooser::new(distribution, 1000);
        let mut rng = SmallRng::seed_from_u64(1);
        let mut counts = vec![0; 1000];
        for _ in 0..100_000 {
            counts[chooser.choose(&mut rng, 1000) as usize] += 1;
        }
        counts
    }

    #[test]
    fn shapes() {
        let uniform = counts(Distribution::Uniform);
        assert!(uniform.iter().all(|count| (40..=180).contains(count)));
        let mut zipfian = counts(Distribution::Zipfian);
        assert!(zipfian.iter().take(10).sum::<u32>() < 40_000, "scattered, not at the front");
        zipfian.sort_unstable();
        assert!(zipfian[999] > 10_000, "the hottest of 1000 gets about an eighth: {}", zipfian[999]);
        let latest = counts(Distribution::Latest);
        assert!(latest[999] > latest[990] && latest[990] > latest[500]);
        let one = Chooser::new(Distribution::Latest, 1);
        assert_eq!(one.choose(&mut SmallRng::seed_from_u64(1), 1), 0);
    }
}
