//! Finds the covers of a query: the shortest stretches of a document that match it.

use super::Piece;
use crate::{
    base::{
        fiber,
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
    /// For each node of the query, the indexes and places of the pieces that match it.
    by_term: &'p [Vec<(usize, u32)>],
    first: usize,
    last: usize,
}

impl Stretch<'_> {
    fn of_term(&self, index: usize) -> &[(usize, u32)] {
        let all = &self.by_term[index];
        &all[all.partition_point(|(at, _)| *at < self.first)..all.partition_point(|(at, _)| *at <= self.last)]
    }
}

impl Occurrences for Stretch<'_> {
    fn has(&self, index: usize, _: &Term<'_>) -> bool {
        !self.of_term(index).is_empty()
    }

    fn places(&self, index: usize, _: &Term<'_>) -> Option<Vec<u32>> {
        let mut places: Vec<u32> = self.of_term(index).iter().map(|(_, place)| *place).collect();
        fiber::charge(places.len());
        places.dedup();
        Some(places)
    }
}

/// The lists of which a cover needs one span each; `None` if the node does not match. `room` is the places left to use.
fn requirements(query: &Query<'_>, at: usize, document: Stretch<'_>, room: &mut usize) -> Result<Option<Vec<Spans>>> {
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
                let either = pairs.map(|(a, b)| {
                    take_room(room, a.ends.len() + b.ends.len())?;
                    Ok(Spans { width: a.width.max(b.width), ..a.clone().union(b.clone()) })
                });
                let either = either.collect::<Result<_>>()?;
                *room += left.iter().chain(&right).map(|it| it.ends.len()).sum::<usize>();
                Some(either)
            }
            (Some(left), Some(right)) if left.is_empty() => Some(right),
            (left, right) => left.or(right),
        },
        _ => match spans(query, at, &document).filter(Spans::is_match) {
            Some(found) if !found.is_negated => take_room(room, found.ends.len()).map(|()| Some(vec![found]))?,
            found => found.map(|_| Vec::new()),
        },
    })
}

fn take_room(room: &mut usize, places: usize) -> Result<()> {
    // A list takes the memory of several places itself.
    let left = room.checked_sub(places + 16);
    *room = left.ok_or_else(|| too_large("tsquery is too complex for a headline", "Use fewer alternatives."))?;
    Ok(())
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
pub(super) fn find(pieces: &[Piece], query: &Query<'_>) -> Result<Vec<(usize, usize)>> {
    let (mut by_term, mut matching) = (vec![Vec::new(); query.nodes().len()], Vec::new());
    for (at, piece) in pieces.iter().enumerate() {
        if let Some(term) = piece.term {
            by_term[usize::from(term)].push((at, u32::from(piece.place)));
            matching.push((at, u32::from(piece.place)));
        }
    }
    let (whole, mut room) = (Stretch { by_term: &by_term, first: 0, last: pieces.len() }, PLACES_MAX);
    let required = query.root().map(|root| requirements(query, root, whole, &mut room)).transpose()?;
    let (required, mut covers, mut from) = (required.flatten().unwrap_or_default(), Vec::new(), 0);
    while let Some((start, end)) = next_candidate(&required, from) {
        from = start + 1;
        let later = &matching[matching.partition_point(|(_, place)| *place < start)..];
        let within = &later[..later.partition_point(|(_, place)| *place <= end)];
        // The lists know nothing of negations.
        if let Some((&(first, _), &(last, _))) = within.first().zip(within.last())
            && matches(query, &Stretch { first, last, ..whole })
        {
            covers.push((first, last));
        }
    }
    Ok(covers)
}
