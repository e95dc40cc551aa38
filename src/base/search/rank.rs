//! How well a document matches a query. Applications compare ranks with thresholds, so the formulas and their precision are PostgreSQL's.

use super::{
    Node, Position, Query, Term, Vector,
    matching::{Occurrences, matches},
    query::Operator,
    too_large,
    vector::{Lexeme, POSITION_MAX},
};
use crate::{
    base::{fiber, reservation::Reservation},
    error::Result,
};
use std::f64::consts::LN_2;

/// What an occurrence counts, for the weights D to A.
pub type Weights = [f32; 4];

pub const DEFAULT_WEIGHTS: Weights = [0.1, 0.2, 0.4, 1.0];

/// The bits of the normalization argument, by what they divide the rank.
const BY_LOG_LENGTH: i32 = 1;
const BY_LENGTH: i32 = 2;
const BY_COVER_DISTANCE: i32 = 4;
const BY_LEXEMES: i32 = 8;
const BY_LOG_LEXEMES: i32 = 16;
const BY_ITSELF: i32 = 32;

/// The sum of 1/n², which the occurrences of one lexeme approach.
const SERIES_LIMIT: f64 = 1.644_934_066_85;
/// Occurrences of terms that `ts_rank_cd` holds at once.
const HITS_MAX: usize = 1 << 21;

/// The words of a document, without its stop words.
fn length(vector: Vector<'_>) -> f64 {
    vector.lexemes().map(|lexeme| lexeme.positions().len().max(1)).sum::<usize>() as f64
}

/// `ts_rank`: by the frequency of the terms, or by their distances if the query needs several.
pub fn by_frequency(weights: Weights, vector: Vector<'_>, query: &Query<'_>, normalization: i32) -> f32 {
    if vector.count() == 0 || query.nodes().is_empty() {
        return 0.0;
    }
    let mut terms: Vec<&Term<'_>> = query.terms().rev().map(|(_, term)| term).collect();
    terms.sort_by(|a, b| a.text.cmp(&b.text));
    terms.dedup_by(|a, b| a.text == b.text);
    let mut rank = match query.nodes().last() {
        Some(Node::Binary(Operator::And | Operator::Phrase(_), ..)) if terms.len() > 1 => {
            nearness(weights, vector, &terms)
        }
        _ => frequency(weights, vector, &terms),
    };
    let count = vector.count() as f64;
    for bit in [BY_LOG_LENGTH, BY_LENGTH, BY_LEXEMES, BY_LOG_LEXEMES, BY_ITSELF] {
        let divisor = match normalization & bit {
            BY_LOG_LENGTH => (length(vector) + 1.0).ln() / LN_2,
            BY_LENGTH => length(vector),
            BY_LEXEMES => count,
            BY_LOG_LEXEMES => (count + 1.0).ln() / LN_2,
            BY_ITSELF => f64::from(rank + 1.0),
            _ => continue,
        };
        rank = (f64::from(rank) / divisor) as f32;
    }
    rank
}

/// A lexeme without positions counts as one word at the end.
fn occurrences(lexeme: Lexeme<'_>) -> impl Iterator<Item = Position> + Clone {
    lexeme.positions().chain((!lexeme.has_positions()).then_some(Position { place: POSITION_MAX, weight: 0 }))
}

fn frequency(weights: Weights, vector: Vector<'_>, terms: &[&Term<'_>]) -> f32 {
    let mut rank = 0.0_f32;
    for lexeme in terms.iter().flat_map(|term| vector.find(&term.text, term.is_prefix)) {
        // The nth occurrence counts 1/n² of its weight, except that the heaviest one counts in full.
        let (mut sum, mut heaviest, mut its_share) = (0.0_f32, -1.0_f32, 0.0);
        for (position, number) in occurrences(lexeme).zip(1_u32..) {
            let weight = weights[usize::from(position.weight)];
            let share = weight / (number * number) as f32;
            sum += share;
            if weight > heaviest {
                (heaviest, its_share) = (weight, share);
            }
        }
        rank = (f64::from(rank) + f64::from(heaviest + sum - its_share) / SERIES_LIMIT) as f32;
    }
    rank / terms.len() as f32
}

/// Combines all pairs of occurrences of different terms, like independent probabilities.
fn nearness(weights: Weights, vector: Vector<'_>, terms: &[&Term<'_>]) -> f32 {
    let (mut rank, mut earlier) = (None::<f32>, Vec::<Lexeme<'_>>::new());
    for term in terms {
        let mut last = None;
        for lexeme in vector.find(&term.text, term.is_prefix) {
            last = Some(lexeme);
            for (other, a) in earlier.iter().flat_map(|other| occurrences(lexeme).map(move |a| (other, a))) {
                for b in occurrences(*other) {
                    fiber::charge(30);
                    let closeness = match a.place.abs_diff(b.place) {
                        0 if lexeme.has_positions() && other.has_positions() => continue,
                        distance @ 1..=100 => (1.0 / (1.005 + 0.05 * (f64::from(distance) / 1.5 - 2.0).exp())) as f32,
                        _ => 1e-30,
                    };
                    let pair = (weights[usize::from(a.weight)] * weights[usize::from(b.weight)] * closeness).sqrt();
                    rank = Some(rank.map_or(pair, |it| (1.0 - (1.0 - f64::from(it)) * (1.0 - f64::from(pair))) as f32));
                }
            }
        }
        earlier.extend(last);
    }
    rank.unwrap_or(1e-20)
}

/// An occurrence of a lexeme as one term of the query.
#[derive(Clone, Copy)]
struct Hit<'v> {
    position: Position,
    lexeme: &'v [u8],
    term: usize,
}

/// The places of each term within a stretch of the document, by the term's index.
struct Window(Vec<Vec<u32>>);

impl Occurrences for Window {
    fn has(&self, index: usize, _: &Term<'_>) -> bool {
        !self.0[index].is_empty()
    }

    fn places(&self, index: usize, _: &Term<'_>) -> Option<Vec<u32>> {
        let mut places = self.0[index].clone();
        fiber::charge(places.len());
        places.sort_unstable();
        places.dedup();
        Some(places)
    }
}

impl Window {
    /// How many words must be taken after the first until the query matches.
    fn grow<'w>(
        &mut self,
        query: &Query<'_>,
        words: impl Iterator<Item = &'w &'w [Hit<'w>]>,
        memory: &mut Reservation,
    ) -> Result<Option<usize>> {
        fiber::charge(self.0.len());
        self.0.iter_mut().for_each(Vec::clear);
        for (taken, word) in words.enumerate() {
            for hit in *word {
                memory.push(&mut self.0[hit.term], u32::from(hit.position.place))?;
            }
            if matches(query, &*self)? {
                return Ok(Some(taken));
            }
        }
        Ok(None)
    }
}

fn hits<'v>(vector: Vector<'v>, query: &Query<'_>, memory: &mut Reservation) -> Result<Vec<Hit<'v>>> {
    let mut hits: Vec<Hit<'v>> = Vec::new();
    for (index, term) in query.terms() {
        for lexeme in vector.find(&term.text, term.is_prefix) {
            for position in lexeme.positions().filter(|position| term.takes_weight(position.weight)) {
                if hits.len() == HITS_MAX {
                    return Err(too_large("too many matches to rank", "Use fewer terms, or longer prefixes."));
                }
                memory.push(&mut hits, Hit { position, lexeme: lexeme.bytes, term: index })?;
            }
        }
    }
    hits.sort_unstable_by(|a, b| {
        fiber::charge(10);
        (a.position, a.lexeme).cmp(&(b.position, b.lexeme))
    });
    Ok(hits)
}

/// `ts_rank_cd`: by the covers, which are the shortest stretches that match. It ignores lexemes without positions.
pub fn by_cover_density(weights: Weights, vector: Vector<'_>, query: &Query<'_>, normalization: i32) -> Result<f32> {
    let memory = &mut Reservation::default();
    let hits = hits(vector, query, memory)?;
    if hits.is_empty() {
        return Ok(0.0);
    }
    let mut words: Vec<&[Hit<'_>]> = Vec::new();
    for word in hits.chunk_by(|a, b| (a.position, a.lexeme) == (b.position, b.lexeme)) {
        memory.push(&mut words, word)?;
    }
    let mut window = Window(vec![Vec::new(); query.nodes().len()]);
    let (mut rank, mut covers, mut closeness, mut last_middle) = (0.0, 0.0, 0.0, None);
    let mut from = 0;
    while let Some(more) = window.grow(query, words[from..].iter(), memory)? {
        let end = from + more;
        let start = end - window.grow(query, words[from..=end].iter().rev(), memory)?.unwrap_or(more);
        from = start + 1;
        let (first, last) = (usize::from(words[start][0].position.place), usize::from(words[end][0].position.place));
        let inverse = |word: &&[Hit<'_>]| 1.0 / f64::from(weights[usize::from(word[0].position.weight)]);
        let harmonic_mean = (end - start + 1) as f64 / words[start..=end].iter().map(inverse).sum::<f64>();
        // Words can share a place, above all the greatest one.
        let other_words = (last - first).checked_sub(end - start).unwrap_or((end - start) / 2);
        rank += harmonic_mean / (1 + other_words) as f64;
        let middle = (first + last) as f64 / 2.0;
        closeness +=
            last_middle.replace(middle).filter(|last| middle > *last).map_or(0.0, |last| 1.0 / (middle - last));
        covers += 1.0;
    }
    let count = vector.count() as f64;
    for bit in [BY_LOG_LENGTH, BY_LENGTH, BY_COVER_DISTANCE, BY_LEXEMES, BY_LOG_LEXEMES, BY_ITSELF] {
        rank /= match normalization & bit {
            BY_LOG_LENGTH => (length(vector) + 1.0).ln(),
            BY_LENGTH => length(vector),
            BY_COVER_DISTANCE if closeness > 0.0 => covers / closeness,
            BY_LEXEMES => count,
            BY_LOG_LEXEMES => (count + 1.0).ln() / LN_2,
            BY_ITSELF => rank + 1.0,
            _ => continue,
        };
    }
    Ok(rank as f32)
}
