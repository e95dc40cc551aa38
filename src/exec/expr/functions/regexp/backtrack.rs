//! Matches patterns with back references or look-around, which no DFA can, by trying their alternatives one after the other.

use super::{
    too_complex,
    tree::{Kind, NodeId, Repeat, Tree},
};
use crate::{
    base::{fiber, types::simple_lower, unicode},
    error::Result,
};
use regex_syntax::hir::Look;
use std::ops::Range;

/// Most steps of one search, beyond a few for each byte of the text: some patterns take exponential time.
const STEPS_MAX: usize = 20_000_000;
const STEPS_PER_BYTE: usize = 100;
/// Most parts of a match that are open at once. Each takes stack.
const DEPTH_MAX: usize = 20_000;

type Span = Range<usize>;
pub(super) type Groups = Vec<Option<Span>>;
/// What has to match next, from an offset on. True ends the search.
type Rest<'r, 'a> = &'r mut dyn FnMut(&mut Backtracker<'a>, usize) -> Result<bool>;

/// The first match that starts at `from` or later, with its groups. Of those that start there it is the longest or the shortest,
/// as the pattern prefers, unless `takes_any`.
pub(super) fn find(tree: &Tree, text: &str, from: usize, takes_any: bool) -> Result<Option<(Span, Groups)>> {
    let steps_left = STEPS_MAX + STEPS_PER_BYTE * text.len();
    let mut matcher = Backtracker { tree, text, groups: vec![None; tree.groups], steps_left, depth: 0 };
    let shortest = tree.nodes[tree.root].traits.prefers_shortest();
    for start in (from..=text.len()).filter(|start| text.is_char_boundary(*start)) {
        let mut best: Option<(Span, Groups)> = None;
        matcher.node(tree.root, start, &mut |matcher, end| {
            if best.as_ref().is_none_or(|(known, _)| if shortest { end < known.end } else { end > known.end }) {
                best = Some((start..end, matcher.groups.clone()));
            }
            Ok(takes_any || end == if shortest { start } else { text.len() })
        })?;
        if best.is_some() {
            return Ok(best);
        }
    }
    Ok(None)
}

struct Backtracker<'a> {
    tree: &'a Tree,
    text: &'a str,
    groups: Groups,
    steps_left: usize,
    depth: usize,
}

impl<'a> Backtracker<'a> {
    fn count_step(&mut self) -> Result<()> {
        fiber::charge(20);
        self.steps_left = self.steps_left.checked_sub(1).filter(|_| self.depth < DEPTH_MAX).ok_or_else(too_complex)?;
        Ok(())
    }

    fn node(&mut self, node: NodeId, at: usize, rest: Rest<'_, 'a>) -> Result<bool> {
        self.count_step()?;
        self.depth += 1;
        let is_done = fiber::recurse(|| self.try_node(node, at, rest));
        self.depth -= 1;
        is_done
    }

    fn try_node(&mut self, node: NodeId, at: usize, rest: Rest<'_, 'a>) -> Result<bool> {
        let tree = self.tree;
        match &tree.nodes[node].kind {
            Kind::Character(_) | Kind::Set(_) => {
                self.after_character(node, at).map_or(Ok(false), |end| rest(self, end))
            }
            Kind::Assertion(look) => Ok(self.holds(*look, at) && rest(self, at)?),
            Kind::Sequence(parts) => self.sequence(parts, at, rest),
            Kind::Alternation(branches) => {
                for branch in branches {
                    if self.node(*branch, at, rest)? {
                        return Ok(true);
                    }
                }
                Ok(false)
            }
            Kind::Repeat(repeat) => self.repeat(*repeat, tree.nodes[node].traits.prefers_shortest(), at, rest),
            Kind::Group { index, body } => self.node(*body, at, &mut |matcher, end| {
                let before = matcher.groups[*index].replace(at..end);
                let is_done = rest(matcher, end)?;
                matcher.groups[*index] = before;
                Ok(is_done)
            }),
            Kind::BackReference { index, ignores_case } => {
                let Some(wanted) = self.groups[*index].clone().map(|group| &self.text[group]) else { return Ok(false) };
                fiber::charge(wanted.len());
                let folded =
                    |letter: char| if tree.unicode { simple_lower(letter) } else { letter.to_ascii_lowercase() };
                let is_same = |next: &str| {
                    next == wanted || *ignores_case && next.chars().map(folded).eq(wanted.chars().map(folded))
                };
                let end = at + wanted.len();
                Ok(self.text.get(at..end).is_some_and(is_same) && rest(self, end)?)
            }
            Kind::LookAround { body, is_behind, is_negated } => {
                Ok(self.looks_around(*body, *is_behind, at)? != *is_negated && rest(self, at)?)
            }
        }
    }

    fn sequence(&mut self, parts: &[NodeId], at: usize, rest: Rest<'_, 'a>) -> Result<bool> {
        match parts {
            [] => rest(self, at),
            [first, others @ ..] => self.node(*first, at, &mut |matcher, end| matcher.sequence(others, end, rest)),
        }
    }

    fn repeat(&mut self, repeat: Repeat, is_lazy: bool, at: usize, rest: Rest<'_, 'a>) -> Result<bool> {
        if matches!(self.tree.nodes[repeat.body].kind, Kind::Character(_) | Kind::Set(_)) {
            return self.repeat_character(repeat, is_lazy, at, rest);
        }
        let may_end = repeat.min == 0;
        if may_end && is_lazy && rest(self, at)? {
            return Ok(true);
        }
        // An optional round that matches nothing is the last one.
        let mut next_round = |matcher: &mut Backtracker<'a>, end: usize| match end == at && may_end {
            true => rest(matcher, end),
            false => matcher.repeat(repeat.rest(), is_lazy, end, rest),
        };
        if repeat.max != Some(0) && self.node(repeat.body, at, &mut next_round)? {
            return Ok(true);
        }
        Ok(may_end && !is_lazy && rest(self, at)?)
    }

    /// The same without recursion, so that `.*` matches a text of any length.
    fn repeat_character(&mut self, repeat: Repeat, is_lazy: bool, at: usize, rest: Rest<'_, 'a>) -> Result<bool> {
        let ends = std::iter::successors(Some(at), |end| self.after_character(repeat.body, *end));
        let mut ends = ends.take(repeat.max.map_or(usize::MAX, |max| max as usize + 1)).skip(repeat.min as usize);
        let Some(first) = ends.next() else { return Ok(false) };
        let last = ends.inspect(|_| fiber::charge(10)).last().unwrap_or(first);
        for distance in 0..=last - first {
            self.count_step()?;
            let end = if is_lazy { first + distance } else { last - distance };
            if self.text.is_char_boundary(end) && rest(self, end)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn after_character(&self, node: NodeId, at: usize) -> Option<usize> {
        let next = self.text[at..].chars().next()?;
        let is_match = match &self.tree.nodes[node].kind {
            Kind::Character(wanted) => next == *wanted,
            Kind::Set(set) => set.contains(next),
            _ => false,
        };
        is_match.then(|| at + next.len_utf8())
    }

    fn looks_around(&mut self, body: NodeId, is_behind: bool, at: usize) -> Result<bool> {
        let first = if is_behind { at.saturating_sub(self.tree.bytes_max(body)) } else { at };
        for start in (first..=at).rev() {
            if self.text.is_char_boundary(start) && self.node(body, start, &mut |_, end| Ok(!is_behind || end == at))? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn holds(&self, look: Look, at: usize) -> bool {
        let (before, after) = (self.text[..at].chars().next_back(), self.text[at..].chars().next());
        let is_word = |next: Option<char>| {
            next.is_some_and(|it| {
                it.is_ascii_alphanumeric() || it == '_' || self.tree.unicode && unicode::is_alphabetic(it)
            })
        };
        match look {
            Look::Start => before.is_none(),
            Look::End => after.is_none(),
            Look::StartLF => before.is_none_or(|it| it == '\n'),
            Look::EndLF => after.is_none_or(|it| it == '\n'),
            Look::WordStartAscii => !is_word(before) && is_word(after),
            Look::WordEndAscii => is_word(before) && !is_word(after),
            Look::WordAsciiNegate => is_word(before) == is_word(after),
            _ => is_word(before) != is_word(after),
        }
    }
}
