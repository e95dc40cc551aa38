//! Compiles parts of a syntax tree to lazy DFAs and steps them one byte at a time, so that a long search can yield.

use super::{
    too_complex,
    tree::{Kind, NodeId, Repeat, Tree},
};
use crate::{
    base::{
        fiber,
        limits::{REGEX_DFA_BYTES_MAX, REGEX_NFA_BYTES_MAX},
    },
    error::{Error, Result},
};
use regex_automata::{
    Anchored, MatchKind,
    hybrid::dfa::{Cache, DFA},
    nfa::thompson::{self, WhichCaptures},
    util::start,
};
use regex_syntax::hir::{Class, Dot, Hir, Look, Repetition};
use std::ops::{ControlFlow, Range};

/// A part of a pattern that has an automaton of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Part {
    Node(NodeId),
    /// A sequence without so many of its first parts.
    Tail(NodeId, usize),
    Repeat(Repeat),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Mode {
    /// Finds the ends of matches that start anywhere. The last one reported belongs to a match with the leftmost start.
    Search,
    /// Finds the ends of all matches that start at the start of the span.
    Forward,
    /// Finds the starts of all matches that end at the end of the span.
    Backward,
}

pub(super) struct Automaton {
    dfa: DFA,
    cache: Cache,
    mode: Mode,
    /// Any byte may need a new DFA state, which takes time in proportion to the NFA.
    units_per_byte: usize,
}

impl Automaton {
    pub fn new(tree: &Tree, part: Part, mode: Mode) -> Result<Automaton> {
        let mut hir = translate(tree, part);
        if mode == Mode::Search && !hir.properties().look_set_prefix().contains(Look::Start) {
            // The crate's own prefix skips bytes, and would let an empty match split a character.
            hir = Hir::concat(vec![repetition(Hir::dot(Dot::AnyChar), 0, None), hir]);
        }
        let config = thompson::Config::new()
            .reverse(mode == Mode::Backward)
            .which_captures(WhichCaptures::None)
            .nfa_size_limit(Some(REGEX_NFA_BYTES_MAX));
        let nfa = fiber::recurse(|| thompson::Compiler::new().configure(config).build_from_hir(&hir).map_err(Box::new))
            .map_err(|cause| too_complex().with_cause(cause))?;
        let states = nfa.states().len();
        fiber::charge(20_000 + 200 * states);
        let config = DFA::config()
            .match_kind(if mode == Mode::Search { MatchKind::LeftmostFirst } else { MatchKind::All })
            .cache_capacity(REGEX_DFA_BYTES_MAX)
            .skip_cache_capacity_check(true);
        let dfa =
            DFA::builder().configure(config).build_from_nfa(nfa).map_err(|cause| too_complex().with_cause(cause))?;
        Ok(Automaton { cache: dfa.create_cache(), dfa, mode, units_per_byte: 3 + states / 8 })
    }

    /// The memory that the automaton may come to take.
    pub fn bytes(&self) -> usize {
        self.dfa.get_nfa().memory_usage() + self.cache.memory_usage() + REGEX_DFA_BYTES_MAX
    }

    /// Reports the offsets that the mode looks for, nearest first. Assertions see the text outside the span.
    pub fn scan(
        &mut self,
        text: &str,
        span: Range<usize>,
        mut found: impl FnMut(usize) -> ControlFlow<()>,
    ) -> Result<()> {
        let bytes = text.as_bytes();
        let before = span.start.checked_sub(1).map(|at| bytes[at]);
        let after = bytes.get(span.end).copied();
        let inside = bytes[span.clone()].iter().copied();
        match self.mode {
            Mode::Backward => self.run(after, inside.rev(), before, |length| found(span.end - length)),
            Mode::Search | Mode::Forward => self.run(before, inside, after, |length| found(span.start + length)),
        }
    }

    /// Reports the lengths of matches. The DFA signals a match one byte late, so it is also given the byte that follows.
    fn run(
        &mut self,
        preceding: Option<u8>,
        bytes: impl ExactSizeIterator<Item = u8>,
        following: Option<u8>,
        mut found: impl FnMut(usize) -> ControlFlow<()>,
    ) -> Result<()> {
        let Automaton { dfa, cache, units_per_byte, .. } = self;
        let total = bytes.len();
        fiber::charge(30 + *units_per_byte);
        let config = start::Config::new().anchored(Anchored::Yes).look_behind(preceding);
        let mut state = dfa.start_state(cache, &config).map_err(gave_up)?;
        for (length, byte) in bytes.enumerate() {
            fiber::charge(*units_per_byte);
            state = dfa.next_state(cache, state, byte).map_err(gave_up)?;
            if state.is_tagged() && (state.is_dead() || (state.is_match() && found(length).is_break())) {
                return Ok(());
            }
        }
        let last = match following {
            Some(byte) => dfa.next_state(cache, state, byte),
            None => dfa.next_eoi_state(cache, state),
        };
        if last.map_err(gave_up)?.is_match() {
            let _ = found(total);
        }
        Ok(())
    }
}

/// The DFAs are configured never to give up.
fn gave_up(cause: impl std::fmt::Display) -> Error {
    Error::internal(format!("a regular expression search failed: {cause}"))
}

/// Lazy, so that a search stops early. The other modes report every match, whatever the quantifiers prefer.
fn repetition(body: Hir, min: u32, max: Option<u32>) -> Hir {
    Hir::repetition(Repetition { min, max, greedy: false, sub: Box::new(body) })
}

fn translate(tree: &Tree, part: Part) -> Hir {
    fiber::charge(200);
    let inner = |part: Part| fiber::recurse(|| translate(tree, part));
    let each = |nodes: &[NodeId]| -> Vec<Hir> { nodes.iter().map(|&node| inner(Part::Node(node))).collect() };
    let (node, skipped) = match part {
        Part::Node(node) => (node, 0),
        Part::Tail(node, skipped) => (node, skipped),
        Part::Repeat(Repeat { body, min, max }) => return repetition(inner(Part::Node(body)), min, max),
    };
    match &tree.nodes[node].kind {
        Kind::Character(character) => Hir::literal(character.encode_utf8(&mut [0; 4]).as_bytes()),
        Kind::Set(set) => Hir::class(Class::Unicode(set.0.clone())),
        Kind::Assertion(look) => Hir::look(*look),
        Kind::Sequence(parts) => Hir::concat(each(&parts[skipped..])),
        Kind::Alternation(branches) => Hir::alternation(each(branches)),
        Kind::Repeat(repeat) => inner(Part::Repeat(*repeat)),
        // A pattern with these gets no automaton.
        Kind::BackReference { .. } | Kind::LookAround { .. } => Hir::fail(),
        Kind::Group { index: _, body } => inner(Part::Node(*body)),
    }
}
