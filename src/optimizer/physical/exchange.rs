//! Where an exchange pays, and which kind.
//!
//! Unlike the costs of plans, which add up the work of all cores, these compare elapsed time: work on the coordinator counts in
//! full, and work in fragments is divided by the number of cores. Starting a stage has a price, so small inputs stay as they are.

use super::{
    Part, Place, Placed, gathered, is_partial,
    partitioning::{Partitioning, hash_alike, is_routable},
};
use crate::{
    base::fiber,
    sql::{
        expr::Expr,
        optimize::cost,
        plan::{
            JoinKind, Node, Targets,
            estimate::Estimate,
            exchange::{Exchange, KeyFilter},
            statistics::{ExchangeMode, Statistics},
            table_of,
        },
    },
};
use std::sync::Arc;

/// Rows of an operator below which no exchange is considered.
const ROWS_MIN: f64 = 20_000.0;
/// Rows of a side that every core may build a hash table of.
const BROADCAST_ROWS_MAX: f64 = 2_000_000.0;
/// Exchanges below one operator. Each keeps streams open between all pairs of cores.
const EXCHANGES_MAX: usize = 24;
/// The size of a Bloom filter in 64-bit words. The lower bound helps where the estimate is too low.
const FILTER_WORDS_MIN: usize = 1 << 13;
const FILTER_WORDS_MAX: usize = 1 << 18;
/// Between nodes a filter travels in the request of every producer, and running requests count against the connection's limit.
const SENT_FILTER_WORDS_MAX: usize = 1 << 15;
const FILTER_KEYS_PER_WORD: f64 = 4.0;

/// Hashing a row's key and finding nothing, in a hash table or in a Bloom filter.
const MISSED: f64 = 0.25;
/// What the operators above a join or an aggregate are assumed to spend on each of its rows.
const ABOVE: f64 = 0.4;

/// The prices of moving rows on this node or cluster.
#[derive(Clone, Copy)]
pub struct Prices {
    mode: ExchangeMode,
    workers: f64,
    tablets_per_core: f64,
    filter_words_max: usize,
    /// A row that goes to another core in the batch that it is in.
    sent: f64,
    /// A row that is hashed and copied first.
    repartitioned: f64,
    /// Starting a stage.
    stage: f64,
}

impl Prices {
    /// `None` if an operator over these plans, which handles so many rows, gets no exchange.
    pub fn of(inputs: &[&Placed], rows: f64, known: &dyn Statistics) -> Option<Prices> {
        if !inputs.iter().any(|input| is_spread(input)) {
            return None;
        }
        let parallelism = known.parallelism();
        let (mode, workers) = (parallelism.mode, parallelism.workers as f64);
        let is_wanted = match mode {
            ExchangeMode::Off => false,
            ExchangeMode::Auto => workers > 1.0 && rows >= ROWS_MIN,
            ExchangeMode::Repartition | ExchangeMode::Broadcast => true,
        };
        if !is_wanted || inputs.iter().map(|input| exchanges_in(&input.node)).sum::<usize>() + 2 > EXCHANGES_MAX {
            return None;
        }
        let (sent, repartitioned, latency, filter_words_max) = match parallelism.has_network {
            false => (0.05, 0.3, 0.0, FILTER_WORDS_MAX),
            true => (0.6, 0.9, 5000.0, SENT_FILTER_WORDS_MAX),
        };
        let tablets_per_core = parallelism.tablets_per_core as f64;
        let stage = latency + 1000.0 * workers;
        Some(Prices { mode, workers, tablets_per_core, filter_words_max, sent, repartitioned, stage })
    }

    /// Whether the setting asks for exchanges whatever they cost.
    pub fn is_forced(&self) -> bool {
        self.mode != ExchangeMode::Auto
    }

    /// How many cores share the work.
    pub fn workers(&self) -> f64 {
        self.workers
    }

    /// Whether repartitioning rows beats gathering them, for an operator that then has so much `work`.
    pub fn pays(&self, rows: f64, work: f64, rows_out: f64) -> bool {
        let work = work + rows_out * ABOVE;
        self.is_forced() || self.stage + (rows * self.repartitioned + work) / self.workers < rows * self.sent + work
    }
}

fn exchanges_in(node: &Node) -> usize {
    let (mut pending, mut count) = (vec![node], 0);
    while let Some(node) = pending.pop() {
        fiber::charge(20);
        count += usize::from(matches!(node, Node::Exchange(_)));
        pending.extend(node.inputs());
    }
    count
}

/// Only the coordinator chooses among the replicas of a multi-leader table.
fn is_multi(placed: &Placed) -> bool {
    matches!(&placed.place, Place::Fragment(part) if part.keyspace.is_some())
        && table_of(&placed.node).is_some_and(|table| table.is_multi())
}

/// Whether a plan runs in several fragments that can take part in exchanges.
fn is_spread(placed: &Placed) -> bool {
    is_partial(&placed.place) && !is_multi(placed)
}

/// How an exchange distributes rows.
enum Route {
    Broadcast,
    Local,
    Hash(Vec<Expr>, Option<KeyFilter>),
}

/// An exchange over a plan, of which so many rows arrive. A broadcast has no place of its own: the join has that of its other side.
fn exchanged(placed: Placed, route: Route, rows: f64) -> Placed {
    let is_local = matches!(route, Route::Local);
    let (place, keys, filter) = match route {
        Route::Broadcast => (Place::Here, Vec::new(), None),
        Route::Local => (on_workers(&[]), Vec::new(), None),
        Route::Hash(keys, filter) => (on_workers(&keys), keys, filter),
    };
    let Placed { node, types, place: from, estimate } = if is_multi(&placed) { gathered(placed, None) } else { placed };
    let targets = if let Place::Fragment(part) = from { Some(part.targets) } else { None };
    let exchange = Exchange { input: Arc::new(node), targets, keys, is_local, filter, types: types.clone() };
    let estimate = Estimate::over(vec![estimate], rows, cost::FRAGMENT + rows * cost::SENT);
    Placed { node: Node::Exchange(Box::new(exchange)), types, place, estimate }
}

fn on_workers(keys: &[Expr]) -> Place {
    let hashed = Partitioning::by_keys(keys);
    Place::Fragment(Part { targets: Targets::Workers, keyspace: None, hashed, order: Vec::new() })
}

/// The rows of a plan on all workers, by the hash of at least one key. Of a key that is not routable, only whether it is NULL counts.
pub fn repartitioned(placed: Placed, keys: Vec<Expr>) -> Placed {
    let rows = placed.rows();
    let routed = |key: Expr| match is_routable(key.data_type()) {
        true => key,
        false => Expr::IsNull { operand: Box::new(key), negated: false },
    };
    exchanged(placed, Route::Hash(keys.into_iter().map(routed).collect(), None), rows)
}

/// How a join runs without an exchange.
#[derive(Clone, Copy)]
pub enum Alternative {
    Gathered,
    /// The same, with the large side's rows filtered by a list of keys first.
    Filtered,
    /// Each fragment of the left side reads the right side for itself.
    Brought,
}

/// A join whose right side is built. Its sides are not co-located.
pub struct Join<'a> {
    pub sides: [&'a Placed; 2],
    pub kind: JoinKind,
    pub keys: &'a [(Expr, Expr)],
    pub rows: f64,
}

/// How the sides of a join meet.
pub enum Strategy {
    /// The right side goes to every fragment of the left one, or with `is_per_core` to one on each core.
    Broadcast { is_per_core: bool },
    Repartition {
        /// The numbers of the join's keys that are hashed.
        keys: Vec<usize>,
        /// The side that is partitioned by them already.
        staying: Option<usize>,
        filtered: Option<Filtered>,
    },
}

/// A Bloom filter.
#[derive(Clone, Copy)]
pub struct Filtered {
    /// The side that it is applied to, and its rows that are expected to pass.
    side: usize,
    passing: f64,
    words: usize,
}

impl Join<'_> {
    /// The fastest way with exchanges, if it beats the alternative.
    pub fn choose(&self, alternative: Alternative, known: &dyn Statistics) -> Option<Strategy> {
        let [left, right] = self.sides.map(Placed::rows);
        let pairs = if self.keys.is_empty() { left * right * cost::PAIR } else { 0.0 };
        // Few rows may come of a long scan, which every fragment would repeat.
        let repeated = if matches!(alternative, Alternative::Brought) { self.sides[1].estimate.cost } else { 0.0 };
        let prices = Prices::of(&self.sides, left + right + pairs + repeated, known)?;
        let mut strategies = self.repartitions(&prices);
        let splits = matches!(self.kind, JoinKind::Inner | JoinKind::Left | JoinKind::Semi | JoinKind::Anti);
        if splits && is_spread(self.sides[0]) && right <= BROADCAST_ROWS_MAX {
            let is_per_core = self.builds_per_core(&prices) > 1.0;
            if prices.mode == ExchangeMode::Broadcast || prices.is_forced() && strategies.is_empty() {
                return Some(Strategy::Broadcast { is_per_core });
            }
            if !prices.is_forced() {
                strategies.extend([false, is_per_core].map(|is_per_core| Strategy::Broadcast { is_per_core }));
            }
        }
        if prices.is_forced() {
            return strategies.pop();
        }
        let timed = strategies.into_iter().map(|strategy| (self.time_of(&strategy, &prices), strategy));
        let (time, best) = timed.min_by(|one, other| one.0.total_cmp(&other.0))?;
        (time < self.time_without(alternative, &prices)).then_some(best)
    }

    /// The ways to repartition, the plainest first.
    fn repartitions(&self, prices: &Prices) -> Vec<Strategy> {
        let is_alike = |key: &usize| hash_alike(self.keys[*key].0.data_type(), self.keys[*key].1.data_type());
        let all: Vec<usize> = (0..self.keys.len()).filter(is_alike).collect();
        // The coordinator sends its rows before the consumers start, so they must be the fewer.
        let can_send =
            |side: usize| is_spread(self.sides[side]) || self.sides[side].rows() <= self.sides[1 - side].rows();
        let is_allowed = prices.is_forced() || (0..2).all(can_send);
        if all.is_empty() || !is_allowed {
            return Vec::new();
        }
        let mut strategies = vec![Strategy::Repartition { keys: all.clone(), staying: None, filtered: None }];
        if let Some(filtered) = self.filtered(prices) {
            strategies.push(Strategy::Repartition { keys: all.clone(), staying: None, filtered: Some(filtered) });
        }
        for side in 0..2 {
            let Place::Fragment(Part { keyspace: None, hashed, .. }) = &self.sides[side].place else { continue };
            if let Some(found) = hashed.find_in(all.iter().map(|&key| key_of(&self.keys[key], side))) {
                let keys = found.into_iter().map(|place| all[place]).collect();
                strategies.push(Strategy::Repartition { keys, staying: Some(side), filtered: None });
            }
        }
        strategies
    }

    /// A filter for the larger side, if its rows matter only with a match.
    fn filtered(&self, prices: &Prices) -> Option<Filtered> {
        let [left, right] = self.sides.map(Placed::rows);
        let (side, passing) = match self.kind {
            JoinKind::Inner | JoinKind::Right | JoinKind::Semi if left >= right => (0, self.rows.min(left)),
            // The join's rows do not tell how many right rows match. A few for each left row is usual.
            JoinKind::Semi | JoinKind::Anti if left < right => (1, right.min(4.0 * left)),
            _ => return None,
        };
        let wanted = (left.min(right) / FILTER_KEYS_PER_WORD) as usize;
        let words = wanted.clamp(FILTER_WORDS_MIN, prices.filter_words_max).next_power_of_two();
        (wanted <= 3 * words).then_some(Filtered { side, passing, words })
    }

    /// How many fragments of the left side each core has.
    fn builds_per_core(&self, prices: &Prices) -> f64 {
        match &self.sides[0].place {
            Place::Fragment(part) if part.keyspace.is_some() => prices.tablets_per_core,
            _ => 1.0,
        }
    }

    /// Probing with so many left rows, and what follows from the matches.
    fn probing(&self, left: f64) -> f64 {
        let finding = match self.keys.is_empty() {
            true => left * self.sides[1].rows() * cost::PAIR,
            false => left * MISSED + self.rows.min(left) * (cost::PROBED - MISSED),
        };
        finding + self.rows * ABOVE
    }

    fn time_of(&self, strategy: &Strategy, prices: &Prices) -> f64 {
        let mut rows = self.sides.map(Placed::rows);
        // A join that expands has more rows to send if it runs far from where they end.
        let expansion = (self.rows - rows[0] - rows[1]).max(0.0) * prices.sent / 2.0;
        let Strategy::Repartition { staying, filtered, .. } = strategy else {
            let building = rows[1] * (prices.sent + cost::HASHED);
            let building = match strategy {
                Strategy::Broadcast { is_per_core: true } => prices.stage + building,
                _ => building * self.builds_per_core(prices),
            };
            return prices.stage + building + self.probing(rows[0]) / prices.workers + expansion;
        };
        let (mut stages, mut work) = (0.0, 0.0);
        if let Some(Filtered { side, passing, .. }) = *filtered {
            (stages, work, rows[side]) = (1.0, rows[side] * MISSED, passing);
        }
        for side in (0..2).filter(|side| Some(*side) != *staying) {
            stages += 1.0;
            work += rows[side] * prices.repartitioned;
        }
        stages * prices.stage + (work + rows[1] * cost::HASHED + self.probing(rows[0])) / prices.workers + expansion
    }

    fn time_without(&self, alternative: Alternative, prices: &Prices) -> f64 {
        let [left, right] = self.sides.map(Placed::rows);
        match alternative {
            Alternative::Gathered => {
                let sent = self.sides.iter().filter(|side| !matches!(side.place, Place::Here)).map(|side| side.rows());
                sent.sum::<f64>() * prices.sent + right * cost::HASHED + self.probing(left)
            }
            Alternative::Filtered => {
                let joined = self.rows.max(left.min(right)) * (prices.sent + cost::HASHED + ABOVE);
                left.max(right) * MISSED / prices.workers + joined
            }
            Alternative::Brought => {
                let builds = self.builds_per_core(prices);
                let again = self.sides[1].estimate.cost * (builds - 1.0 / prices.workers);
                again + builds * right * (prices.sent + cost::HASHED) + self.probing(left) / prices.workers
            }
        }
    }
}

fn key_of((left, right): &(Expr, Expr), side: usize) -> &Expr {
    if side == 0 { left } else { right }
}

impl Strategy {
    /// Both sides where they are joined, which is the place of the left one then.
    pub fn apply(self, left: Placed, right: Placed, join_keys: &[(Expr, Expr)]) -> (Placed, Placed) {
        let (keys, staying, filtered) = match self {
            Strategy::Repartition { keys, staying, filtered } => (keys, staying, filtered),
            Strategy::Broadcast { is_per_core } => {
                let (left_rows, right_rows) = (left.rows(), right.rows());
                let left = if is_per_core { exchanged(left, Route::Local, left_rows) } else { left };
                return (left, exchanged(right, Route::Broadcast, right_rows));
            }
        };
        let moved = |placed: Placed, side: usize| {
            if staying == Some(side) {
                return placed;
            }
            let keys: Vec<Expr> = keys.iter().map(|&key| key_of(&join_keys[key], side).clone()).collect();
            let (filter, rows) = match filtered {
                None => (None, placed.rows()),
                Some(it) if it.side == side => (Some(KeyFilter::Apply { is_left: side == 0 }), it.passing),
                Some(it) => (Some(KeyFilter::Build { words: it.words }), placed.rows()),
            };
            exchanged(placed, Route::Hash(keys, filter), rows)
        };
        (moved(left, 0), moved(right, 1))
    }
}
