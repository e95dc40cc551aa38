//! The text output and the binary forms of `tsvector` and `tsquery`.

use super::{
    Node, Position, Query, Term, Vector, VectorBuilder,
    query::{NODES_MAX, Operator, QueryBuilder, query_too_large},
    vector::{POSITION_MAX, POSITIONS_MAX, weight_letter},
};
use crate::{
    base::{fiber, sqlstate::SqlState},
    error::{Error, Result},
};

/// Binds more tightly than any [`Operator`].
const NOT_PRECEDENCE: u8 = 4;

fn write_quoted(lexeme: &[u8], out: &mut Vec<u8>) {
    out.push(b'\'');
    for &byte in lexeme {
        out.extend(matches!(byte, b'\'' | b'\\').then_some(byte));
        out.push(byte);
    }
    out.push(b'\'');
}

pub fn write_vector(vector: Vector<'_>, out: &mut Vec<u8>) {
    for (number, lexeme) in vector.lexemes().enumerate() {
        out.extend((number > 0).then_some(b' '));
        write_quoted(lexeme.bytes, out);
        for (number, Position { place, weight }) in lexeme.positions().enumerate() {
            out.push(if number == 0 { b':' } else { b',' });
            out.extend_from_slice(itoa::Buffer::new().format(place).as_bytes());
            out.extend((weight > 0).then_some(weight_letter(weight) as u8));
        }
    }
}

/// What is left to write of a query.
enum Piece {
    /// A node, which needs parentheses if it binds less tightly than this.
    Node(usize, u8),
    Operator(Operator),
    Closing,
}

/// Output functions also run outside of fibers, so this does not recurse.
pub fn write_query(query: &Query<'_>, out: &mut Vec<u8>) {
    let mut pieces = Vec::from_iter(query.root().map(|root| Piece::Node(root, 0)));
    while let Some(piece) = pieces.pop() {
        match piece {
            Piece::Closing => out.extend(b" )"),
            Piece::Operator(Operator::And) => out.extend(b" & "),
            Piece::Operator(Operator::Or) => out.extend(b" | "),
            Piece::Operator(Operator::Phrase(1)) => out.extend(b" <-> "),
            Piece::Operator(Operator::Phrase(distance)) => out.extend(format!(" <{distance}> ").bytes()),
            Piece::Node(at, around) => match query.nodes()[at] {
                Node::Term(ref term) => write_term(term, out),
                Node::Not(operand) => {
                    out.push(b'!');
                    pieces.push(Piece::Node(operand, NOT_PRECEDENCE));
                }
                Node::Binary(operator, left, right) => {
                    let own = operator.precedence();
                    if own < around {
                        out.extend(b"( ");
                        pieces.push(Piece::Closing);
                    }
                    // A phrase is not associative.
                    let right = Piece::Node(right, own + u8::from(matches!(operator, Operator::Phrase(_))));
                    pieces.extend([right, Piece::Operator(operator), Piece::Node(left, own)]);
                }
            },
        }
    }
}

fn write_term(term: &Term<'_>, out: &mut Vec<u8>) {
    write_quoted(term.text.as_bytes(), out);
    out.extend((term.is_prefix || term.weights != 0).then_some(b':'));
    out.extend(term.is_prefix.then_some(b'*'));
    out.extend((0..4).rev().filter(|weight| term.weights & (1 << weight) != 0).map(|it| weight_letter(it) as u8));
}

pub fn send_vector(vector: Vector<'_>, out: &mut Vec<u8>) {
    out.extend((vector.count() as u32).to_be_bytes());
    for lexeme in vector.lexemes() {
        out.extend(lexeme.bytes.iter().chain(&[0]));
        out.extend((lexeme.positions().len() as u16).to_be_bytes());
        out.extend(lexeme.positions().flat_map(|it| (u16::from(it.weight) << 14 | it.place).to_be_bytes()));
    }
}

pub fn send_query(query: &Query<'_>, out: &mut Vec<u8>) {
    out.extend((query.nodes().len() as u32).to_be_bytes());
    for node in query.nodes().iter().rev() {
        match node {
            Node::Term(term) => {
                out.extend([1, term.weights, term.is_prefix.into()].into_iter().chain(term.text.bytes()).chain([0]));
            }
            Node::Not(_) => out.extend([2, 1]),
            Node::Binary(Operator::And, ..) => out.extend([2, 2]),
            Node::Binary(Operator::Or, ..) => out.extend([2, 3]),
            Node::Binary(Operator::Phrase(distance), ..) => {
                out.extend([2, 4].into_iter().chain(distance.to_be_bytes()))
            }
        }
    }
}

/// The unread bytes of a value from a client.
struct Input<'a> {
    rest: &'a [u8],
    type_name: &'static str,
}

impl<'a> Input<'a> {
    fn malformed(&self) -> Error {
        let message = format!("incorrect binary data format for type {}", self.type_name);
        Error::new(SqlState::INVALID_BINARY_REPRESENTATION, message)
    }

    fn require(&self, holds: bool) -> Result<()> {
        if holds { Ok(()) } else { Err(self.malformed()) }
    }

    fn bytes<const N: usize>(&mut self) -> Result<[u8; N]> {
        fiber::charge(10);
        let (bytes, rest) = self.rest.split_first_chunk().ok_or_else(|| self.malformed())?;
        self.rest = rest;
        Ok(*bytes)
    }

    /// An empty lexeme would have a text that cannot be read back.
    fn lexeme(&mut self) -> Result<&'a str> {
        let length =
            self.rest.iter().position(|byte| *byte == 0).filter(|it| *it > 0).ok_or_else(|| self.malformed())?;
        let text = std::str::from_utf8(&self.rest[..length]).map_err(|_| self.malformed())?;
        self.rest = &self.rest[length + 1..];
        Ok(text)
    }
}

/// The stored bytes of a `tsvector` from its binary form.
pub fn receive_vector(bytes: &[u8]) -> Result<Vec<u8>> {
    let (mut input, mut builder) = (Input { rest: bytes, type_name: "tsvector" }, VectorBuilder::default());
    for _ in 0..u32::from_be_bytes(input.bytes()?) {
        let (lexeme, count) = (input.lexeme()?, u16::from_be_bytes(input.bytes()?));
        input.require(usize::from(count) <= POSITIONS_MAX)?;
        builder.add(lexeme, None)?;
        let mut last = 0;
        for _ in 0..count {
            let packed = u16::from_be_bytes(input.bytes()?);
            let position = Position { place: packed & POSITION_MAX, weight: (packed >> 14) as u8 };
            input.require(position.place > last)?;
            last = position.place;
            builder.add(lexeme, Some(position))?;
        }
    }
    input.require(input.rest.is_empty())?;
    builder.finish()
}

/// The stored bytes of a `tsquery` from its binary form.
pub fn receive_query(bytes: &[u8]) -> Result<Vec<u8>> {
    let (mut input, mut nodes) = (Input { rest: bytes, type_name: "tsquery" }, Vec::new());
    for _ in 0..u32::from_be_bytes(input.bytes()?) {
        nodes.push(match input.bytes()? {
            _ if nodes.len() == NODES_MAX => return Err(query_too_large()),
            [1, weights @ 0..16] => {
                let is_prefix = input.bytes()? != [0];
                Node::Term(Term { text: input.lexeme()?.into(), is_prefix, weights })
            }
            [2, 1] => Node::Not(0),
            [2, 2] => Node::Binary(Operator::And, 0, 0),
            [2, 3] => Node::Binary(Operator::Or, 0, 0),
            [2, 4] => Node::Binary(Operator::phrase(i16::from_be_bytes(input.bytes()?).into())?, 0, 0),
            _ => return Err(input.malformed()),
        });
    }
    input.require(input.rest.is_empty())?;
    // The builder checks the sizes of the terms.
    let mut builder = QueryBuilder::default();
    builder.query(&Query::from_prefix(nodes).ok_or_else(|| input.malformed())?)?;
    Ok(builder.finish().encode())
}
