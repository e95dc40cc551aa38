//! Chooses among the possible matches by PostgreSQL's rules.
//!
//! The match is the one that starts first, and of those the longest or the shortest, as the pattern as a whole prefers. Only
//! then is it divided among the groups: each part of a sequence, from left to right, takes as much or as little as it
//! prefers and as still lets the rest match.

use super::{
    automaton::{Automaton, Mode, Part},
    backtrack,
    tree::{Kind, NodeId, Repeat, Tree},
};
use crate::{
    base::{fiber, limits::REGEX_BYTES_MAX},
    error::{Error, Result},
};
use std::{
    collections::{BTreeMap, btree_map::Entry},
    ops::{ControlFlow, Range},
};

/// Byte offsets in the text.
type Span = Range<usize>;

pub(super) struct Regex {
    tree: Tree,
    automata: Automata,
}

impl Regex {
    pub fn new(tree: Tree) -> Regex {
        Regex { tree, automata: Automata::default() }
    }

    fn searcher<'a>(&'a mut self, text: &'a str) -> Searcher<'a> {
        Searcher { tree: &self.tree, automata: &mut self.automata, text, groups: Vec::new() }
    }

    pub fn is_match(&mut self, text: &str) -> Result<bool> {
        if self.tree.needs_backtracking {
            return Ok(backtrack::find(&self.tree, text, 0, true)?.is_some());
        }
        let whole = Part::Node(self.tree.root);
        Ok(self.searcher(text).pick(whole, Mode::Search, 0..text.len(), true, |_| true)?.is_some())
    }

    /// The first match that starts at `from` or later.
    pub fn find(&mut self, text: &str, from: usize) -> Result<Option<Span>> {
        if self.tree.needs_backtracking {
            return Ok(backtrack::find(&self.tree, text, from, false)?.map(|(found, _)| found));
        }
        let whole = Part::Node(self.tree.root);
        let shortest = self.tree.nodes[self.tree.root].traits.prefers_shortest();
        let mut searcher = self.searcher(text);
        let Some(some_end) = searcher.pick(whole, Mode::Search, from..text.len(), false, |_| true)? else {
            return Ok(None);
        };
        let start = searcher.pick(whole, Mode::Backward, from..some_end, false, |_| true)?.ok_or_else(lost)?;
        let end = searcher.pick(whole, Mode::Forward, start..text.len(), shortest, |_| true)?.ok_or_else(lost)?;
        Ok(Some(start..end))
    }

    /// What each group captures within a match.
    pub fn captures(&mut self, text: &str, found: Span) -> Result<Vec<Option<Span>>> {
        if self.tree.needs_backtracking {
            return Ok(backtrack::find(&self.tree, text, found.start, false)?.ok_or_else(lost)?.1);
        }
        let (root, count) = (self.tree.root, self.tree.groups);
        fiber::charge(count);
        let mut searcher = self.searcher(text);
        searcher.groups = vec![None; count];
        searcher.divide(root, found)?;
        Ok(searcher.groups)
    }
}

/// Successive matches in a text. An empty match may directly follow another match.
pub(super) struct Matches<'t> {
    text: &'t str,
    /// Where the next search starts; `None` after the last match.
    from: Option<usize>,
}

impl<'t> Matches<'t> {
    pub fn new(text: &'t str, from: Option<usize>) -> Matches<'t> {
        Matches { text, from }
    }

    /// Passes over so many matches.
    pub fn skip(&mut self, regex: &mut Regex, count: usize) -> Result<()> {
        for _ in 0..count {
            if self.next(regex)?.is_none() {
                break;
            }
        }
        Ok(())
    }

    pub fn next(&mut self, regex: &mut Regex) -> Result<Option<Span>> {
        let Some(from) = self.from else { return Ok(None) };
        let found = regex.find(self.text, from)?;
        self.from = found.as_ref().and_then(|found| match found.is_empty() {
            false => Some(found.end),
            true => self.text[found.end..].chars().next().map(|skipped| found.end + skipped.len_utf8()),
        });
        Ok(found)
    }
}

fn lost() -> Error {
    Error::internal("the automata of a regular expression disagree about a match")
}

/// The automata of one pattern, compiled when first needed and all dropped when they take too much memory.
#[derive(Default)]
struct Automata {
    compiled: BTreeMap<(Part, Mode), Box<Automaton>>,
    bytes: usize,
}

impl Automata {
    fn get(&mut self, tree: &Tree, part: Part, mode: Mode) -> Result<&mut Automaton> {
        if self.bytes > REGEX_BYTES_MAX {
            *self = Automata::default();
        }
        Ok(match self.compiled.entry((part, mode)) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(place) => {
                let automaton = Box::new(Automaton::new(tree, part, mode)?);
                self.bytes += automaton.bytes();
                place.insert(automaton)
            }
        })
    }
}

/// A set of offsets within a span, both ends included.
struct Offsets {
    first: usize,
    bits: Vec<u64>,
}

impl Offsets {
    fn insert(&mut self, offset: usize) {
        let bit = offset - self.first;
        self.bits[bit / 64] |= 1 << (bit % 64);
    }

    fn contains(&self, offset: usize) -> bool {
        let bit = offset - self.first;
        self.bits[bit / 64] & (1 << (bit % 64)) != 0
    }
}

/// A pattern at work on one text.
struct Searcher<'a> {
    tree: &'a Tree,
    automata: &'a mut Automata,
    text: &'a str,
    groups: Vec<Option<Span>>,
}

impl Searcher<'_> {
    /// The nearest or the farthest offset that a scan reports and `accept` takes.
    fn pick(
        &mut self,
        part: Part,
        mode: Mode,
        span: Span,
        nearest: bool,
        accept: impl Fn(usize) -> bool,
    ) -> Result<Option<usize>> {
        let mut picked = None;
        self.automata.get(self.tree, part, mode)?.scan(self.text, span, |offset| {
            if accept(offset) {
                picked = Some(offset);
            }
            if nearest && picked.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        Ok(picked)
    }

    /// The offsets from which a part matches up to the end of the span.
    fn starts(&mut self, part: Part, span: Span) -> Result<Offsets> {
        let mut starts = Offsets { first: span.start, bits: vec![0; span.len() / 64 + 1] };
        fiber::charge(starts.bits.len());
        self.automata.get(self.tree, part, Mode::Backward)?.scan(self.text, span, |offset| {
            starts.insert(offset);
            ControlFlow::Continue(())
        })?;
        Ok(starts)
    }

    /// Where `left` ends and `right` starts in a span that they match together.
    fn boundary(&mut self, left: Part, right: Part, span: Span, shortest: bool) -> Result<usize> {
        let starts = self.starts(right, span.clone())?;
        self.pick(left, Mode::Forward, span, shortest, |offset| starts.contains(offset))?.ok_or_else(lost)
    }

    fn matches_exactly(&mut self, node: NodeId, span: &Span) -> Result<bool> {
        Ok(self.pick(Part::Node(node), Mode::Forward, span.clone(), true, |offset| offset == span.end)?.is_some())
    }

    /// Sets the groups within a node that is known to match exactly this span.
    fn divide(&mut self, node: NodeId, span: Span) -> Result<()> {
        let tree = self.tree;
        let traits = tree.nodes[node].traits;
        if !traits.captures {
            return Ok(());
        }
        fiber::recurse(|| match &tree.nodes[node].kind {
            Kind::Group { index, body } => {
                self.groups[*index] = Some(span.clone());
                self.divide(*body, span)
            }
            Kind::Sequence(parts) => self.divide_sequence(node, parts, span),
            Kind::Alternation(branches) => {
                for &branch in branches {
                    if self.matches_exactly(branch, &span)? {
                        return self.divide(branch, span);
                    }
                }
                Err(lost())
            }
            Kind::Repeat(repeat) if repeat.min == 0 => self.divide_optional(*repeat, span),
            Kind::Repeat(repeat) => {
                // Groups capture in the last round; the earlier rounds claim their share as one part.
                let (earlier, last) = (Part::Repeat(repeat.rest()), Part::Node(repeat.body));
                let start = self.boundary(earlier, last, span.clone(), traits.prefers_shortest())?;
                self.divide(repeat.body, start..span.end)
            }
            Kind::Character(_)
            | Kind::Set(_)
            | Kind::Assertion(_)
            | Kind::BackReference { .. }
            | Kind::LookAround { .. } => Ok(()),
        })
    }

    fn divide_sequence(&mut self, sequence: NodeId, parts: &[NodeId], mut span: Span) -> Result<()> {
        let needed = parts.iter().rposition(|&part| self.tree.nodes[part].traits.captures).map_or(0, |last| last + 1);
        for (number, &part) in parts.iter().enumerate().take(needed) {
            let mut end = span.end;
            if number + 1 < parts.len() {
                let shortest = self.tree.nodes[part].traits.prefers_shortest();
                end = self.boundary(Part::Node(part), Part::Tail(sequence, number + 1), span.clone(), shortest)?;
            }
            self.divide(part, span.start..end)?;
            span.start = end;
        }
        Ok(())
    }

    /// A repetition that allows zero rounds: each round takes what its body prefers, but at least one character.
    fn divide_optional(&mut self, mut repeat: Repeat, mut span: Span) -> Result<()> {
        let body = repeat.body;
        let shortest = self.tree.nodes[body].traits.prefers_shortest();
        if span.is_empty() {
            let one_empty_round = !shortest && self.matches_exactly(body, &span)?;
            return if one_empty_round { self.divide(body, span) } else { Ok(()) };
        }
        repeat = repeat.rest();
        let mut starts = self.starts(Part::Repeat(repeat), span.clone())?;
        loop {
            let from = span.start;
            let accept = |offset: usize| offset > from && starts.contains(offset);
            let end = self.pick(Part::Node(body), Mode::Forward, span.clone(), shortest, accept)?.ok_or_else(lost)?;
            if end == span.end {
                return self.divide(body, span);
            }
            span.start = end;
            if repeat.max.is_some() {
                repeat = repeat.rest();
                starts = self.starts(Part::Repeat(repeat), span.clone())?;
            }
        }
    }
}
