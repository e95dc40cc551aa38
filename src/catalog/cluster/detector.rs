//! Which other nodes are held for dead, by how long they have been silent.
//!
//! Nodes let each other hear of them at regular times. Of each the usual silence between two signs of life is kept, and how
//! much it varies, as moving averages; whoever is silent for longer than is likely by these is suspected. So a slow network makes
//! it patient by itself, within bounds. This is the φ accrual failure detector (Hayashibara, Défago, Yared and Katayama, 2004).
//!
//! It may be wrong: a suspicion is a reason to look closer, and never proof. Time that this node itself stood still does
//! not count as anybody's silence.

use crate::base::ids::NodeId;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// Settings.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// How often nodes say that they are there, and [`Detector::check`] is called.
    pub every: Duration,
    /// Nobody is suspected after less silence.
    pub silence_min: Duration,
    /// Whoever is silent for longer is suspected, however slow it was before.
    pub silence_max: Duration,
}

/// From this φ on a node is suspected: one that lives would be so late once in a hundred million times.
const PHI_SUSPECT: f64 = 8.0;
/// Beyond this φ says nothing more.
const PHI_MAX: f64 = 99.0;
/// However regular a node has been, it may be off by this part of its usual silence.
const DEVIATION_MIN: f64 = 0.1;
/// How much the last silence counts in the averages.
const WEIGHT: f64 = 0.1;

/// See the module. Times are those of any clock that only goes forward.
#[derive(Debug)]
pub struct Detector {
    options: Options,
    nodes: BTreeMap<NodeId, Heard>,
    checked: Option<Duration>,
}

#[derive(Debug)]
struct Heard {
    last: Duration,
    /// The mean of its silences and their variance, in seconds.
    usual: f64,
    variance: f64,
    is_suspected: bool,
}

impl Heard {
    fn phi(&self, now: Duration) -> f64 {
        let deviation = self.variance.sqrt().max(DEVIATION_MIN * self.usual);
        let z = (now.saturating_sub(self.last).as_secs_f64() - self.usual) / deviation;
        // The tail of the normal distribution is close to 1 / (1 + e^x) (Bowling and others, 2009).
        (1.0 + (1.5976 * z + 0.07056 * z * z * z).exp()).log10().min(PHI_MAX)
    }
}

impl Detector {
    /// Knows nobody.
    pub fn new(options: Options) -> Detector {
        Detector { options, nodes: BTreeMap::new(), checked: None }
    }

    /// A node has given a sign of life; one that was not known is watched from now on.
    pub fn hear(&mut self, node: NodeId, now: Duration) {
        let usual = self.options.every.as_secs_f64();
        let heard = self.nodes.entry(node).or_insert(Heard {
            last: now,
            usual,
            variance: usual * usual / 4.0,
            is_suspected: false,
        });
        let silence = now.saturating_sub(heard.last).as_secs_f64();
        // Between regular signs there may be any number of others: these say nothing about the usual silence.
        if !heard.is_suspected && silence >= usual / 2.0 {
            heard.variance += WEIGHT * ((silence - heard.usual).powi(2) - heard.variance);
            heard.usual += WEIGHT * (silence - heard.usual);
        }
        (heard.last, heard.is_suspected) = (now, false);
    }

    /// Watches no others any more.
    pub fn keep(&mut self, nodes: &BTreeSet<NodeId>) {
        self.nodes.retain(|node, _| nodes.contains(node));
    }

    /// Gives the nodes that are suspected from now on.
    pub fn check(&mut self, now: Duration) -> Vec<NodeId> {
        let passed = now.saturating_sub(self.checked.replace(now).unwrap_or(now));
        let stood_still = passed.saturating_sub(2 * self.options.every);
        let options = self.options;
        let mut suspected = Vec::new();
        for (node, heard) in &mut self.nodes {
            heard.last = (heard.last + stood_still).min(now);
            let silence = now.saturating_sub(heard.last);
            let is_late = silence > options.silence_min && heard.phi(now) >= PHI_SUSPECT;
            if !heard.is_suspected && (is_late || silence > options.silence_max) {
                heard.is_suspected = true;
                suspected.push(*node);
            }
        }
        suspected
    }

    /// How unlikely the silence of a node is if it lives: one in ten to this power. `None` if it was never heard.
    pub fn phi(&self, node: NodeId, now: Duration) -> Option<f64> {
        self.nodes.get(&node).map(|heard| heard.phi(now))
    }

    /// Whether a node is suspected.
    pub fn suspects(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|heard| heard.is_suspected)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OPTIONS: Options = Options {
        every: Duration::from_millis(200),
        silence_min: Duration::from_millis(800),
        silence_max: Duration::from_secs(5),
    };
    const OTHER: NodeId = NodeId(2);

    fn at(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    /// Hears of a node every so often until `end`, checking as it should; gives when it was suspected.
    fn listen(detector: &mut Detector, from: u64, end: u64, silence: u64) -> Vec<u64> {
        let mut suspected = Vec::new();
        for now in (from..end).step_by(200) {
            if (now - from).is_multiple_of(silence) {
                detector.hear(OTHER, at(now));
            }
            if detector.check(at(now)) == [OTHER] {
                suspected.push(now);
            }
        }
        suspected
    }

    #[test]
    fn silence_is_noticed_once_and_ends_with_a_sign_of_life() {
        let mut detector = Detector::new(OPTIONS);
        assert_eq!(listen(&mut detector, 0, 10_000, 200), Vec::<u64>::new());
        assert_eq!(listen(&mut detector, 10_000, 30_000, 100_000), [11_000]);
        assert!(detector.suspects(OTHER));
        detector.hear(OTHER, at(30_000));
        assert!(!detector.suspects(OTHER));
        detector.keep(&BTreeSet::from([OTHER]));
        assert_eq!(listen(&mut detector, 30_000, 60_000, 100_000), [31_000], "it is watched still");
        detector.keep(&BTreeSet::new());
        assert!(!detector.suspects(OTHER));
    }

    #[test]
    fn who_is_always_slow_is_not_suspected_so_soon() {
        let mut detector = Detector::new(OPTIONS);
        // At first it is; then it is known.
        listen(&mut detector, 0, 60_000, 1000);
        assert_eq!(listen(&mut detector, 60_000, 120_000, 1000), Vec::<u64>::new());
        assert_eq!(listen(&mut detector, 120_000, 140_000, 100_000).len(), 1);
    }

    #[test]
    fn phi_follows_the_normal_distribution() {
        let mut detector = Detector::new(OPTIONS);
        assert_eq!(detector.phi(OTHER, at(0)), None);
        detector.hear(OTHER, at(0));
        for (millis, tail) in [(200, 0.5), (300, 0.1587), (400, 0.0228)] {
            let phi = detector.phi(OTHER, at(millis)).unwrap();
            assert!((phi + f64::log10(tail)).abs() < 0.01, "{millis}: {phi}");
        }
        assert_eq!(detector.phi(OTHER, Duration::MAX), Some(PHI_MAX));
    }

    #[test]
    fn own_pauses_are_nobody_elses_silence() {
        let mut detector = Detector::new(OPTIONS);
        listen(&mut detector, 0, 2000, 200);
        assert_eq!(detector.check(at(60_000)), []);
        assert_eq!(listen(&mut detector, 60_200, 70_000, 100_000).len(), 1);
    }
}
