//! What each clock showed when, and so which true times a read of the past may stand for. All times are in microseconds.

use distdb::base::{ids::NodeId, limits::CLOCK_OFFSET_MAX};

pub const SECOND: i64 = 1_000_000;
/// How much older than its time a read without a warning may be: a few intervals between samples.
const LAG: i64 = 3 * SECOND / 2;
/// How far beyond its own time a sample may be used in a gap.
const GAP: i64 = 12 * SECOND;
/// The samples may resume so long after all nodes are ready.
const AFTERMATH: i64 = 3 * SECOND;

/// True times, both included.
#[derive(Clone, Copy, Debug)]
pub struct Interval {
    pub from: i64,
    pub to: i64,
}

impl Interval {
    fn is_within(self, margin: i64, of: i64) -> bool {
        self.from <= of + margin && of - margin <= self.to
    }
}

/// A reading of a node's clock.
#[derive(Clone, Copy, Debug)]
pub struct Mark {
    pub node: NodeId,
    pub shown: i64,
    pub at: i64,
}

/// A time in which a node's clock was not set.
struct ClockRun {
    node: NodeId,
    during: Interval,
    offset: i64,
}

pub struct Timeline {
    pub marks: Vec<Mark>,
    /// History begins anew when a single node grows.
    pub history_since: i64,
    runs: Vec<ClockRun>,
    disturbances: Vec<Interval>,
}

impl Timeline {
    pub fn new(nodes: usize) -> Timeline {
        let during = Interval { from: 0, to: i64::MAX };
        let runs = (1..=nodes as u32).map(|node| ClockRun { node: NodeId(node), during, offset: 0 }).collect();
        Timeline { marks: Vec::new(), history_since: i64::MAX, runs, disturbances: Vec::new() }
    }

    pub fn set_clock(&mut self, node: NodeId, now: i64, offset: i64) {
        self.runs.iter_mut().rfind(|run| run.node == node).expect("each node has a run").during.to = now;
        self.runs.push(ClockRun { node, during: Interval { from: now, to: i64::MAX }, offset });
    }

    pub fn begin_disturbance(&mut self, now: i64) -> usize {
        self.disturbances.push(Interval { from: now, to: i64::MAX });
        self.disturbances.len() - 1
    }

    pub fn end_disturbance(&mut self, number: usize, now: i64) {
        self.disturbances[number].to = now + AFTERMATH;
    }

    fn is_calm(&self, at: i64) -> bool {
        !self.disturbances.iter().any(|it| it.is_within(SECOND / 2, at))
    }

    /// The nodes that showed a time, or came within a margin of it, each with the true time.
    fn occurrences(&self, shown: i64, margin: i64) -> impl Iterator<Item = (NodeId, i64)> {
        let runs = self.runs.iter().filter(move |run| run.during.is_within(margin, shown - run.offset));
        runs.map(move |run| (run.node, shown - run.offset))
    }

    /// The true times that a read as of a mark may show on the mark's node. A disturbed cluster may not have seen that node's clock,
    /// and ignores one that is far off, so then any node's counts.
    pub fn allowed(&self, mark: Mark) -> Interval {
        let is_exact = (mark.shown - mark.at).abs() < CLOCK_OFFSET_MAX.as_micros() as i64
            && self.occurrences(mark.shown, GAP).all(|(_, at)| self.is_calm(at));
        let margin = if is_exact { LAG } else { GAP };
        let times = self.occurrences(mark.shown, margin).filter(|(node, _)| !is_exact || *node == mark.node);
        let (first, last) = times.fold((mark.at, mark.at), |(first, last), (_, at)| (first.min(at), last.max(at)));
        Interval { from: first - LAG, to: last }
    }

    /// Whether a sound cluster has no reason to refuse a mark: all was calm, all clocks were right, and no wrong one came near its time.
    pub fn is_plain(&self, mark: Mark) -> bool {
        mark.at >= self.history_since
            && self.is_calm(mark.at)
            && self.runs.iter().all(|run| run.offset == 0 || !run.during.is_within(SECOND / 2, mark.at))
            && self.occurrences(mark.shown, GAP).all(|(_, at)| at == mark.at)
    }
}
