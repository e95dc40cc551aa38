//! Tells a skip scan ([`plan::Bound::Skip`]) which entries it wants, and where to seek from the others.

use crate::{
    base::key,
    error::Result,
    sql::{
        expr::Context,
        plan::{self, Scan},
        spans::{KeyColumn, Span, key_columns, spans},
    },
};
use std::ops::Bound;

/// Entries of one gap that are stepped over before a seek, which costs more than several steps.
const STEPS_MAX: usize = 4;

/// What to do at an entry.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Move {
    Take,
    Step,
    /// Go on at this key, or below it when reading backwards.
    Seek(Vec<u8>),
}

/// The state of one scan.
pub(super) struct Skip {
    skipped: Vec<KeyColumn>,
    /// The wanted ranges of the bytes behind those columns, ascending and disjoint. Their ends are excluded.
    wanted: Vec<(Vec<u8>, Vec<u8>)>,
    reverse: bool,
    /// Where the gap of the last unwanted entry ends, and how many of its entries were passed.
    target: Vec<u8>,
    steps: usize,
}

impl Skip {
    /// `None` for any other scan.
    pub fn of(scan: &Scan, context: &Context) -> Result<Option<Box<Skip>>> {
        let [plan::Bound::Skip { columns, bounds }] = &scan.bounds[..] else { return Ok(None) };
        let mut skipped = key_columns(&scan.table, scan.index)?;
        let bounded = skipped.split_off(skipped.len().min(*columns));
        let ends = |span: Span| {
            let (Bound::Included(start), end) = span.range(&[]) else { return None };
            // No column begins with this byte.
            let end = if let Bound::Excluded(end) = end { end } else { vec![u8::MAX] };
            (start < end).then_some((start, end))
        };
        let wanted = spans(bounds, &bounded, context)?.into_iter().flatten().filter_map(ends).collect();
        Ok(Some(Box::new(Skip { skipped, wanted, reverse: scan.reverse, target: Vec::new(), steps: 0 })))
    }

    /// The move at the entry with this key.
    pub fn at(&mut self, entry: &[u8]) -> Move {
        let Some(target) = self.end_of_gap(entry) else { return Move::Take };
        self.steps = if target == self.target { self.steps + 1 } else { 1 };
        self.target = target;
        if self.steps < STEPS_MAX { Move::Step } else { Move::Seek(std::mem::take(&mut self.target)) }
    }

    /// `None` for an entry that is wanted. So is one that cannot be decoded, as the filter decides.
    fn end_of_gap(&self, entry: &[u8]) -> Option<Vec<u8>> {
        let mut rest = entry.get(key::PREFIX_BYTES..)?;
        for column in &self.skipped {
            rest = key::skip_value(rest, column.data_type, column.descending)?;
        }
        let head = &entry[..entry.len() - rest.len()];
        let (before, after) = self.wanted.split_at(self.wanted.partition_point(|(_, end)| end[..] <= *rest));
        match after.first() {
            Some((start, _)) if start[..] <= *rest => None,
            _ if self.reverse => Some([head, before.last().map_or(&[][..], |(_, end)| &end[..])].concat()),
            Some((start, _)) => Some([head, &start[..]].concat()),
            None => key::prefix_end(head),
        }
    }
}
