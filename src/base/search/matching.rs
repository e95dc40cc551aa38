//! Whether a document matches a query, and where.

use super::{Node, Query, Term, Vector, query::Operator};
use crate::{
    base::{fiber, reservation::Reservation},
    error::Result,
};

/// Where the terms of a query occur. A term comes with its index in the query.
pub trait Occurrences {
    fn has(&self, index: usize, term: &Term<'_>) -> bool;
    /// The places in ascending order; `None` if it occurs at places that are not known.
    fn places(&self, index: usize, term: &Term<'_>) -> Option<Vec<u32>>;
}

impl Occurrences for Vector<'_> {
    /// A lexeme without positions has every weight.
    fn has(&self, _: usize, term: &Term<'_>) -> bool {
        self.find(&term.text, term.is_prefix)
            .any(|lexeme| !lexeme.has_positions() || lexeme.positions().any(|it| term.takes_weight(it.weight)))
    }

    fn places(&self, _: usize, term: &Term<'_>) -> Option<Vec<u32>> {
        let mut places = Vec::new();
        for lexeme in self.find(&term.text, term.is_prefix) {
            if !lexeme.has_positions() {
                return None;
            }
            places.extend(lexeme.positions().filter(|it| term.takes_weight(it.weight)).map(|it| u32::from(it.place)));
        }
        places.sort_unstable();
        places.dedup();
        Some(places)
    }
}

/// `document @@ query`.
pub fn matches(query: &Query<'_>, document: &impl Occurrences) -> Result<bool> {
    query.root().map_or(Ok(false), |root| holds(query, root, document))
}

fn holds(query: &Query<'_>, at: usize, document: &impl Occurrences) -> Result<bool> {
    fiber::charge(10);
    let operand = |at| fiber::recurse(|| holds(query, at, document));
    Ok(match query.nodes()[at] {
        Node::Term(ref term) => document.has(at, term),
        Node::Not(inner) => !operand(inner)?,
        Node::Binary(Operator::And, left, right) => operand(left)? && operand(right)?,
        Node::Binary(Operator::Or, left, right) => operand(left)? || operand(right)?,
        Node::Binary(Operator::Phrase(_), ..) => {
            spans(query, at, document, &mut Reservation::default())?.is_some_and(|found| found.is_match())
        }
    })
}

/// The places at which a part of a phrase matches.
#[derive(Clone, Default)]
pub struct Spans {
    /// Where the matches end, in ascending order.
    pub ends: Vec<u32>,
    /// How far before its end each match starts.
    pub width: u32,
    /// It matches everywhere but at `ends`.
    pub is_negated: bool,
}

impl Spans {
    pub fn is_match(&self) -> bool {
        self.is_negated || !self.ends.is_empty()
    }

    /// The memory that it takes.
    pub fn bytes(&self) -> usize {
        size_of::<Spans>() + self.ends.capacity() * size_of::<u32>()
    }

    fn negated(self) -> Spans {
        Spans { is_negated: !self.is_negated, ..self }
    }

    /// The same starts with another width.
    fn widened(mut self, width: u32) -> Spans {
        let more = width - self.width;
        self.ends.iter_mut().for_each(|end| *end = end.saturating_add(more));
        Spans { width, ..self }
    }

    /// The ends at which both match, with the width of `self`.
    fn intersection(&self, other: &Spans) -> Spans {
        let is_negated = self.is_negated && other.is_negated;
        let (mut left, mut right, mut ends) = (&self.ends[..], &other.ends[..], Vec::new());
        fiber::charge(5 * (left.len() + right.len()));
        while let Some(&end) = left.first().into_iter().chain(right.first()).min() {
            let take = |side: &mut &[u32]| side.first() == Some(&end) && side.split_off_first().is_some();
            let (on_left, on_right) = (take(&mut left) != self.is_negated, take(&mut right) != other.is_negated);
            if (on_left && on_right) != is_negated {
                ends.push(end);
            }
        }
        Spans { ends, width: self.width, is_negated }
    }

    /// The ends at which either matches, with the width of `self`.
    pub fn union(self, other: Spans) -> Spans {
        self.negated().intersection(&other.negated()).negated()
    }
}

/// The matches of a node within a phrase; `None` if they depend on places that are not known.
pub fn spans(
    query: &Query<'_>,
    at: usize,
    document: &impl Occurrences,
    memory: &mut Reservation,
) -> Result<Option<Spans>> {
    fiber::charge(30);
    let operand = |at: usize, memory: &mut Reservation| fiber::recurse(|| spans(query, at, document, memory));
    Ok(match query.nodes()[at] {
        Node::Term(ref term) => document.places(at, term).map(|ends| Spans { ends, ..Spans::default() }),
        Node::Not(inner) => operand(inner, memory)?.map(Spans::negated),
        Node::Binary(operator, left, right) => {
            let rules_out =
                |side: &Option<Spans>| operator != Operator::Or && side.as_ref().is_some_and(|it| !it.is_match());
            let left = operand(left, memory)?;
            if rules_out(&left) {
                return Ok(Some(Spans::default()));
            }
            // A query that nests to the right holds one such list for each level.
            let bytes = left.as_ref().map_or(0, Spans::bytes);
            memory.grow(bytes)?;
            let right = operand(right, memory)?;
            memory.shrink(bytes);
            if rules_out(&right) {
                return Ok(Some(Spans::default()));
            }
            left.zip(right).map(|(left, right)| combined(operator, left, right))
        }
    })
}

fn combined(operator: Operator, left: Spans, right: Spans) -> Spans {
    let [left, right] = [left, right].map(|side| if side.is_match() { side } else { Spans::default() });
    let width = left.width.max(right.width);
    match operator {
        Operator::Or => left.widened(width).union(right.widened(width)),
        Operator::And => left.widened(width).intersection(&right.widened(width)),
        Operator::Phrase(distance) => {
            let width = left.width + u32::from(distance) + right.width;
            left.widened(width).intersection(&right)
        }
    }
}
