//! The syntax tree of a regular expression, with the greediness that PostgreSQL derives for each node.

use super::bracket::Set;
use crate::base::fiber;
use regex_syntax::hir::Look;

/// The position of a node in [`Tree::nodes`].
pub(super) type NodeId = usize;

pub(super) struct Tree {
    pub nodes: Vec<Node>,
    pub root: NodeId,
    /// The number of capturing groups.
    pub groups: usize,
    /// No automaton can match it, for example because it has a back reference or look-around.
    pub needs_backtracking: bool,
    /// See [`Options::unicode`](super::options::Options::unicode).
    pub unicode: bool,
}

impl Tree {
    /// How many ranges of characters an automaton for a node has, in which counted repetitions are written out.
    pub fn ranges(&self, node: NodeId) -> usize {
        fiber::charge(10);
        let inner = |node: &NodeId| fiber::recurse(|| self.ranges(*node));
        match &self.nodes[node].kind {
            Kind::Set(set) => set.0.ranges().len(),
            Kind::Character(_) | Kind::Assertion(_) | Kind::BackReference { .. } => 0,
            Kind::Sequence(parts) | Kind::Alternation(parts) => parts.iter().map(inner).fold(0, usize::saturating_add),
            Kind::Repeat(Repeat { body, min, max }) => inner(body).saturating_mul(max.unwrap_or(*min).max(1) as usize),
            Kind::Group { body, .. } | Kind::LookAround { body, .. } => inner(body),
        }
    }

    /// The most bytes that a node can match.
    pub fn bytes_max(&self, node: NodeId) -> usize {
        fiber::charge(10);
        let inner = |node: &NodeId| fiber::recurse(|| self.bytes_max(*node));
        match &self.nodes[node].kind {
            Kind::Character(_) | Kind::Set(_) => char::MAX.len_utf8(),
            Kind::Assertion(_) | Kind::LookAround { .. } => 0,
            Kind::Sequence(parts) => parts.iter().map(inner).fold(0, usize::saturating_add),
            Kind::Alternation(branches) => branches.iter().map(inner).max().unwrap_or(0),
            Kind::Repeat(Repeat { body, max: Some(max), .. }) => inner(body).saturating_mul(*max as usize),
            Kind::Repeat(_) | Kind::BackReference { .. } => usize::MAX,
            Kind::Group { body, .. } => inner(body),
        }
    }
}

pub(super) struct Node {
    pub kind: Kind,
    pub traits: Traits,
}

pub(super) enum Kind {
    Character(char),
    Set(Set),
    Assertion(Look),
    /// The parts claim their share of a match from left to right.
    Sequence(Vec<NodeId>),
    Alternation(Vec<NodeId>),
    Repeat(Repeat),
    /// A capturing group; `index` counts from 0.
    Group {
        index: usize,
        body: NodeId,
    },
    BackReference {
        index: usize,
        ignores_case: bool,
    },
    LookAround {
        body: NodeId,
        is_behind: bool,
        is_negated: bool,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Repeat {
    pub body: NodeId,
    pub min: u32,
    pub max: Option<u32>,
}

impl Repeat {
    /// What is left to match after one round.
    pub fn rest(self) -> Repeat {
        Repeat { body: self.body, min: self.min.saturating_sub(1), max: self.max.map(|max| max.saturating_sub(1)) }
    }
}

/// Which of its possible matches a node takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Preference {
    Longest,
    Shortest,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Traits {
    /// That of the first quantifier or alternation in the node.
    pub preference: Option<Preference>,
    /// Both preferences occur in the node.
    pub mixed: bool,
    /// The node holds a capturing group.
    pub captures: bool,
}

impl Traits {
    pub fn preferring(preference: Option<Preference>) -> Traits {
        Traits { preference, ..Traits::default() }
    }

    /// The traits of a node made of this part and a later one.
    pub fn then(self, later: Traits) -> Traits {
        let conflict = self.preference.zip(later.preference).is_some_and(|(first, second)| first != second);
        Traits {
            preference: self.preference.or(later.preference),
            mixed: self.mixed || later.mixed || conflict,
            captures: self.captures || later.captures,
        }
    }

    pub fn prefers_shortest(self) -> bool {
        self.preference == Some(Preference::Shortest)
    }
}
