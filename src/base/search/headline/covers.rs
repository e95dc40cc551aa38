//! Finds the covers of a query: the shortest stretches of a document that match it.

use super::Piece;
use crate::{
    base::{
        fiber,
        reservation::Reservation,
        search::{
            Node, Query, Term,
            matching::{Occurrences, Spans, matches, spans},
            query::Operator,
            too_large,
        },
    },
    error::Result,
};

/// Places in all requirements of a query. An OR of ANDs multiplies them.
const PLACES_MAX: usize = 1 << 22;

/// The matches among a range of pieces.
#[derive(Clone, Copy)]
struct Stretch<'p> {
    pieces: &'p [Piece],
    /// For each node of the query, the indexes of the pieces that match it.
    by_term: &'p [Vec<u32>],
    first: usize,
    last: usize,
}

impl Stretch<'_> {
    fn of_term(&self, index: usize) -> &[u32] {
        let all = &self.by_term[index];
        &all[all.partition_point(|at| (*at as usize) < self.first)
            ..all.partition_point(|at| (*at as usize) <= self.last)]
    }
}

impl Occurrences for Stretch<'_> {
    fn has(&self, index: usize, _: &Term<'_>) -> bool {
        !self.of_term(index).is_empty()
    }

    fn places(&self, index: usize, _: &Term<'_>) -> Option<Vec<u32>> {
        let mut places: Vec<u32> =
            self.of_term(index).iter().map(|at| u32::from(self.pieces[*at as usize].place)).collect();
        fiber::charge(places.len());
        places.dedup();
        Some(places)
    }
}

/// The lists of which a cover needs one span each; `None` if the node does not match.
fn requirements(query: &Query<'_>, at: usize, document: Stretch<'_>, room: &mut Room) -> Result<Option<Vec<Spans>>> {
    let mut operand = |at| fiber::recurse(|| requirements(query, at, document, room));
    Ok(match query.nodes()[at] {
        Node::Not(inner) => operand(inner)?.is_none().then(Vec::new),
        Node::Binary(Operator::And, left, right) => {
            let Some(mut all) = operand(left)? else { return Ok(None) };
            operand(right)?.map(|more| {
                all.extend(more);
                all
            })
        }
        Node::Binary(Operator::Or, left, right) => match (operand(left)?, operand(right)?) {
            (Some(left), Some(right)) if !left.is_empty() && !right.is_empty() => {
                let pairs = left.iter().flat_map(|a| right.iter().map(move |b| (a, b)));
                let either =
                    pairs.map(|(a, b)| room.take(Spans { width: a.width.max(b.width), ..a.clone().union(b.clone()) }));
                let either = either.collect::<Result<_>>()?;
                left.iter().chain(&right).for_each(|list| room.release(list));
                Some(either)
            }
            (Some(left), Some(right)) if left.is_empty() => Some(right),
            (left, right) => left.or(right),
        },
        _ => match spans(query, at, &document, &mut room.memory)?.filter(Spans::is_match) {
            Some(found) if !found.is_negated => Some(vec![room.take(found)?]),
            found => found.map(|_| Vec::new()),
        },
    })
}

/// Bounds the requirements of a query.
struct Room {
    places_left: usize,
    memory: Reservation,
}

impl Room {
    fn take(&mut self, list: Spans) -> Result<Spans> {
        // A list takes the memory of several places itself.
        let left = self.places_left.checked_sub(list.ends.len() + 16);
        self.places_left =
            left.ok_or_else(|| too_large("tsquery is too complex for a headline", "Use fewer alternatives."))?;
        self.memory.grow(list.bytes())?;
        Ok(list)
    }

    fn release(&mut self, list: &Spans) {
        self.places_left += list.ends.len();
        self.memory.shrink(list.bytes());
    }
}

/// The first and last matching piece at one place of the document.
struct PlaceMatches {
    place: u32,
    first: usize,
    last: usize,
}

/// The first and last place of the earliest stretch from `from` on that has a span of each list.
fn next_candidate(required: &[Spans], from: u32) -> Option<(u32, u32)> {
    fiber::charge(50 * required.len());
    let next_end = |list: &Spans| list.ends.get(list.ends.partition_point(|end| *end < from)).copied();
    let last = required.iter().try_fold(0, |last, list| Some(next_end(list)?.max(last)))?;
    let latest_start = |list: &Spans| {
        let started = &list.ends[..list.ends.partition_point(|end| end.saturating_sub(list.width) <= last)];
        started.last().map_or(0, |end| end.saturating_sub(list.width))
    };
    Some((required.iter().map(latest_start).min()?.max(from), last))
}

/// The first and last piece of each cover.
pub(super) fn find(pieces: &[Piece], query: &Query<'_>, memory: &mut Reservation) -> Result<Vec<(usize, usize)>> {
    let (mut by_term, mut matching) = (vec![Vec::new(); query.nodes().len()], Vec::<PlaceMatches>::new());
    for (at, piece) in pieces.iter().enumerate() {
        fiber::charge(5);
        let (Some(term), place) = (piece.term, u32::from(piece.place)) else { continue };
        memory.push(&mut by_term[usize::from(term)], at as u32)?;
        match matching.last_mut() {
            Some(same) if same.place == place => same.last = at,
            _ => memory.push(&mut matching, PlaceMatches { place, first: at, last: at })?,
        }
    }
    let whole = Stretch { pieces, by_term: &by_term, first: 0, last: pieces.len() };
    let mut room = Room { places_left: PLACES_MAX, memory: Reservation::default() };
    let required = query.root().map(|root| requirements(query, root, whole, &mut room)).transpose()?;
    let (required, mut covers, mut from) = (required.flatten().unwrap_or_default(), Vec::new(), 0);
    while let Some((start, end)) = next_candidate(&required, from) {
        from = start + 1;
        let later = &matching[matching.partition_point(|it| it.place < start)..];
        let within = &later[..later.partition_point(|it| it.place <= end)];
        // The lists know nothing of negations.
        if let Some((&PlaceMatches { first, .. }, &PlaceMatches { last, .. })) = within.first().zip(within.last())
            && matches(query, &Stretch { first, last, ..whole })?
        {
            memory.push(&mut covers, (first, last))?;
        }
    }
    Ok(covers)
}
