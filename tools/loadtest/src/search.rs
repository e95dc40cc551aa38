//! Chooses the rates of a search for the highest one that a target sustains.

/// The search ends when a failing rate is within this factor of a sustained one.
const PRECISION: f64 = 1.05;
const STEPS_MAX: usize = 14;
/// While every rate fails, the next is lower by this factor.
const DESCENT: f64 = 4.0;
/// While none fails, the next is higher by this one.
const ASCENT: f64 = 1.25;

#[derive(Default)]
pub struct Search {
    first: f64,
    floor: f64,
    ceiling: f64,
    steps: usize,
    pub highest_sustained: Option<f64>,
    pub lowest_failing: Option<f64>,
}

impl Search {
    /// Begins at `first`, and goes neither below `floor` nor above `ceiling`.
    pub fn new(first: f64, floor: f64, ceiling: f64) -> Search {
        Search { first, floor, ceiling, ..Search::default() }
    }

    pub fn next(&self) -> Option<f64> {
        let rate = match (self.highest_sustained, self.lowest_failing) {
            _ if self.steps == STEPS_MAX => return None,
            (None, None) => return Some(self.first),
            (Some(low), None) if low < self.ceiling => low * ASCENT,
            (None, Some(high)) if high > self.floor * PRECISION => (high / DESCENT).max(self.floor),
            (Some(low), Some(high)) if high > low * PRECISION => low.midpoint(high),
            _ => return None,
        };
        Some(rounded(rate).min(self.ceiling))
    }

    pub fn record(&mut self, rate: f64, is_sustained: bool) {
        self.steps += 1;
        *(if is_sustained { &mut self.highest_sustained } else { &mut self.lowest_failing }) = Some(rate);
    }
}

/// To three significant digits.
pub fn rounded(rate: f64) -> f64 {
    format!("{rate:.2e}").parse().unwrap_or(rate)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn search(capacity: f64, ceiling: f64) -> Option<f64> {
        let mut search = Search::new(10_000.0, 10.0, ceiling);
        while let Some(rate) = search.next() {
            search.record(rate, rate <= capacity);
        }
        search.highest_sustained
    }

    #[test]
    fn the_result_is_just_below_the_capacity() {
        for capacity in [11.0, 777.0, 9_999.0, 18_000.0] {
            let found = search(capacity, f64::MAX).expect("a rate");
            assert!(found <= capacity && found * PRECISION >= capacity, "{found} for {capacity}");
        }
        assert_eq!((search(5.0, f64::MAX), search(1e6, 10_000.0)), (None, Some(10_000.0)));
    }
}
