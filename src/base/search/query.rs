//! `tsquery`: lexemes combined by operators.
//!
//! A value is stored as big-endian numbers and bytes, with an operator before its right and then its left operand:
//!
//! ```text
//! count: u32, bytes of the terms: u32, node × count
//! node = 0, phrase, !distance: u16  |  1, or  |  2, and  |  3, not  |  4, term, checksum: u32, lexeme, 0, prefix << 4 | weights
//! ```
//!
//! Only the first byte of a node names its kind. The counts and the checksum make the bytes sort as PostgreSQL sorts the values, except
//! that distances count before operands, and that weights and prefixes count at all.

use super::{check_lexeme, too_large};
use crate::{
    base::{fiber, sqlstate::SqlState},
    error::{Error, Result},
};
use std::borrow::Cow;

/// Terms and operators of one query. This also bounds the depth of the recursions over it.
pub const NODES_MAX: usize = 32_767;
/// The greatest N of `<N>`.
pub const DISTANCE_MAX: u16 = 16_384;
/// Bytes of all terms of one query.
const TERM_BYTES_MAX: usize = (1 << 20) - 1;

/// A lexeme to search for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Term<'a> {
    pub text: Cow<'a, str>,
    /// It stands for all lexemes that begin with the text.
    pub is_prefix: bool,
    /// A bit for each weight that matches; 0 for any.
    pub weights: u8,
}

impl Term<'_> {
    pub fn takes_weight(&self, weight: u8) -> bool {
        self.weights == 0 || self.weights & (1 << weight) != 0
    }

    /// Whether it stands for a lexeme, whatever the weights.
    pub fn covers(&self, lexeme: &str) -> bool {
        if self.is_prefix { lexeme.starts_with(&*self.text) } else { lexeme == self.text }
    }
}

/// An operator with two operands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operator {
    And,
    Or,
    /// The right operand follows the left one at this distance.
    Phrase(u16),
}

impl Operator {
    /// `<distance>`.
    pub fn phrase(distance: i64) -> Result<Operator> {
        u16::try_from(distance).ok().filter(|it| *it <= DISTANCE_MAX).map(Operator::Phrase).ok_or_else(|| {
            let message = format!("distance in phrase operator must be an integer from 0 to {DISTANCE_MAX}");
            Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
        })
    }

    /// A greater one binds more tightly.
    pub fn precedence(self) -> u8 {
        match self {
            Operator::Or => 1,
            Operator::And => 2,
            Operator::Phrase(_) => 3,
        }
    }
}

/// A part of a query. Operands are indexes into [`Query::nodes`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Node<'a> {
    Term(Term<'a>),
    Not(usize),
    Binary(Operator, usize, usize),
}

/// A query as a tree. One without nodes matches nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Query<'a> {
    nodes: Vec<Node<'a>>,
}

impl<'a> Query<'a> {
    /// In postfix order: an operator follows its operands.
    pub fn nodes(&self) -> &[Node<'a>] {
        &self.nodes
    }

    /// The index of the last node.
    pub fn root(&self) -> Option<usize> {
        self.nodes.len().checked_sub(1)
    }

    /// The terms from left to right, with their indexes.
    pub fn terms(&self) -> impl DoubleEndedIterator<Item = (usize, &Term<'a>)> {
        self.nodes
            .iter()
            .enumerate()
            .filter_map(|(at, node)| if let Node::Term(it) = node { Some((at, it)) } else { None })
    }

    /// Reads the bytes of a `tsquery` value.
    pub fn decode(bytes: &'a [u8]) -> Result<Query<'a>> {
        let read = || {
            let (mut rest, mut nodes) = (bytes.get(8..)?, Vec::new());
            while let Some(kind) = rest.split_off_first() {
                fiber::charge(30);
                nodes.push(decode_node(*kind, &mut rest).filter(|_| nodes.len() < NODES_MAX)?);
            }
            Query::from_prefix(nodes)
        };
        read().ok_or_else(|| Error::corrupt("a tsquery value is malformed"))
    }

    /// Links nodes that are in the stored order. `None` unless they form one tree.
    pub(super) fn from_prefix(mut nodes: Vec<Node<'a>>) -> Option<Query<'a>> {
        nodes.reverse();
        let mut operands = Vec::new();
        for (at, node) in nodes.iter_mut().enumerate() {
            match node {
                Node::Term(_) => {}
                Node::Not(operand) => *operand = operands.pop()?,
                Node::Binary(_, left, right) => (*right, *left) = (operands.pop()?, operands.pop()?),
            }
            operands.push(at);
        }
        (operands.len() <= 1).then_some(Query { nodes })
    }

    /// The bytes of the value.
    pub fn encode(&self) -> Vec<u8> {
        let term_bytes: usize = self.terms().map(|(_, term)| term.text.len() + 1).sum();
        let mut out = [self.nodes.len(), term_bytes].map(|number| (number as u32).to_be_bytes()).concat();
        self.nodes.iter().rev().for_each(|node| encode_node(node, &mut out));
        out
    }

    /// `self operator other`. An empty operand is left out.
    pub fn combined(&self, operator: Operator, other: &Query<'a>) -> Result<Query<'a>> {
        let mut builder = QueryBuilder::default();
        builder.query(self)?;
        builder.query(other)?;
        builder.binary(operator)?;
        Ok(builder.finish())
    }

    /// `!! self`.
    pub fn negated(&self) -> Result<Query<'a>> {
        let mut builder = QueryBuilder::default();
        builder.query(self)?;
        builder.not()?;
        Ok(builder.finish())
    }

    /// The part without negations that every match satisfies; empty if there is none.
    pub fn positive_part(&self) -> Result<Query<'a>> {
        let mut is_kept = Vec::with_capacity(self.nodes.len());
        for node in &self.nodes {
            is_kept.push(match *node {
                Node::Term(_) => true,
                Node::Not(_) => false,
                Node::Binary(Operator::Or, left, right) => is_kept[left] && is_kept[right],
                Node::Binary(_, left, right) => is_kept[left] || is_kept[right],
            });
        }
        for (at, node) in self.nodes.iter().enumerate().rev() {
            match *node {
                Node::Not(operand) => is_kept[operand] = false,
                Node::Binary(_, left, right) if !is_kept[at] => (is_kept[left], is_kept[right]) = (false, false),
                _ => {}
            }
        }
        let mut builder = QueryBuilder::default();
        for (node, _) in self.nodes.iter().zip(&is_kept).filter(|(_, is_kept)| **is_kept) {
            match *node {
                Node::Term(ref term) => builder.term(term.clone())?,
                Node::Binary(operator, left, right) if is_kept[left] && is_kept[right] => builder.binary(operator)?,
                _ => {}
            }
        }
        Ok(builder.finish())
    }
}

fn decode_node<'a>(kind: u8, rest: &mut &'a [u8]) -> Option<Node<'a>> {
    let operator = match kind {
        0 => Operator::Phrase(!u16::from_be_bytes(*rest.split_off(..2)?.first_chunk()?)),
        1 => Operator::Or,
        2 => Operator::And,
        3 => return Some(Node::Not(0)),
        _ => {
            rest.split_off(..4)?;
            let length = rest.iter().position(|byte| *byte == 0)?;
            let text = std::str::from_utf8(rest.split_off(..length)?).ok()?.into();
            let flags = rest.split_off(..2)?[1];
            return Some(Node::Term(Term { text, is_prefix: flags >> 4 != 0, weights: flags & 0xF }));
        }
    };
    Some(Node::Binary(operator, 0, 0))
}

pub(super) fn encode_node(node: &Node<'_>, out: &mut Vec<u8>) {
    match node {
        Node::Binary(Operator::Phrase(distance), ..) => out.extend([0].into_iter().chain((!distance).to_be_bytes())),
        Node::Binary(Operator::Or, ..) => out.push(1),
        Node::Binary(Operator::And, ..) => out.push(2),
        Node::Not(_) => out.push(3),
        Node::Term(term) => {
            fiber::charge(50 + 10 * term.text.len());
            out.push(4);
            // Descending, as a signed number.
            out.extend((checksum(&term.text) ^ (u32::MAX >> 1)).to_be_bytes());
            out.extend_from_slice(term.text.as_bytes());
            out.extend([0, u8::from(term.is_prefix) << 4 | term.weights]);
        }
    }
}

/// The variant of CRC-32 by which PostgreSQL orders terms: the reflected polynomial, shifted the other way.
fn checksum(text: &str) -> u32 {
    let remainder = |byte: u32| (0..8).fold(byte, |bits, _| (bits >> 1) ^ ((bits & 1) * 0xEDB8_8320));
    !text.bytes().fold(u32::MAX, |sum, byte| remainder((sum >> 24) ^ u32::from(byte)) ^ (sum << 8))
}

/// An operand on the stack of a [`QueryBuilder`].
#[derive(Clone, Copy, Default)]
struct Operand {
    /// `None` if it has only stop words.
    node: Option<usize>,
    /// The distances that dropped stop words took up at its start and its end. Without a node, both are its whole width.
    before: u16,
    after: u16,
}

/// Builds a query in postfix order. Stop words vanish with their operators, and widen the phrases around them.
#[derive(Default)]
pub struct QueryBuilder<'a> {
    nodes: Vec<Node<'a>>,
    operands: Vec<Operand>,
    term_bytes: usize,
}

impl<'a> QueryBuilder<'a> {
    fn push(&mut self, node: Node<'a>) -> Result<Option<usize>> {
        fiber::charge(50);
        self.nodes.push(node);
        self.check_size().map(|()| Some(self.nodes.len() - 1))
    }

    fn check_size(&self) -> Result<()> {
        if self.nodes.len().max(self.operands.len()) <= NODES_MAX && self.term_bytes <= TERM_BYTES_MAX {
            return Ok(());
        }
        Err(query_too_large())
    }

    pub fn term(&mut self, term: Term<'a>) -> Result<()> {
        check_lexeme(&term.text)?;
        self.term_bytes += term.text.len() + 1;
        let node = self.push(Node::Term(term))?;
        self.operands.push(Operand { node, ..Operand::default() });
        Ok(())
    }

    pub fn stop_word(&mut self) -> Result<()> {
        self.operands.push(Operand::default());
        self.check_size()
    }

    /// Adds a whole query as one operand.
    pub fn query(&mut self, query: &Query<'a>) -> Result<()> {
        if query.nodes.is_empty() {
            return self.stop_word();
        }
        query.nodes.iter().try_for_each(|node| match node {
            Node::Term(term) => self.term(term.clone()),
            Node::Not(_) => self.not(),
            Node::Binary(operator, ..) => self.binary(*operator),
        })
    }

    /// Negates the last operand.
    pub fn not(&mut self) -> Result<()> {
        let mut operand = self.operands.pop().unwrap_or_default();
        if let Some(node) = operand.node {
            operand.node = self.push(Node::Not(node))?;
        }
        self.operands.push(operand);
        Ok(())
    }

    /// Combines the last two operands.
    pub fn binary(&mut self, operator: Operator) -> Result<()> {
        let (right, left) = (self.operands.pop().unwrap_or_default(), self.operands.pop().unwrap_or_default());
        let gap = match operator {
            Operator::Phrase(distance) => Some((left.after + distance + right.before).min(DISTANCE_MAX)),
            _ => None,
        };
        let combined = match (left.node, right.node, gap) {
            (Some(first), Some(second), Some(gap)) => {
                let node = self.push(Node::Binary(Operator::Phrase(gap), first, second))?;
                Operand { node, before: left.before, after: right.after }
            }
            (Some(first), Some(second), None) => {
                Operand { node: self.push(Node::Binary(operator, first, second))?, ..Operand::default() }
            }
            (None, None, _) => {
                let width = gap.unwrap_or(left.before.max(right.before));
                Operand { node: None, before: width, after: width }
            }
            (None, Some(_), Some(gap)) => Operand { before: gap, ..right },
            (Some(_), None, Some(gap)) => Operand { after: gap, ..left },
            (None, Some(_), None) => right,
            (Some(_), None, None) => left,
        };
        self.operands.push(combined);
        Ok(())
    }

    /// The caller has left at most one operand.
    pub fn finish(self) -> Query<'a> {
        debug_assert!(self.operands.len() <= 1, "an operator is missing");
        Query { nodes: self.nodes }
    }
}

pub(super) fn query_too_large() -> Error {
    too_large("tsquery is too large", &format!("Use at most {NODES_MAX} words and operators, of 1 MiB together."))
}
