//! `tsvector`: sorted lexemes with their positions.
//!
//! A value is stored as big-endian numbers and bytes:
//!
//! ```text
//! size: u32, count: u32, entry × count, offset of each entry: u32 × count
//! entry = 0, lexeme, 0, !count: u16, !position: u16 × count  |  1, lexeme, 0
//! ```
//!
//! `size` is what PostgreSQL takes for the value. It comes first, and numbers are inverted, so that the bytes sort as the values do
//! there. The offsets let a search find a lexeme without decoding the others.

use super::{check_lexeme, too_large};
use crate::{
    base::{fiber, reservation::Reservation},
    error::Result,
};
use std::collections::BTreeMap;

/// Later words all have this position.
pub const POSITION_MAX: u16 = 16_383;
/// Positions of one lexeme.
pub const POSITIONS_MAX: usize = 256;
/// Bytes of the lexemes and positions of one value.
const SIZE_MAX: usize = (1 << 20) - 1;
/// What a lexeme takes in a [`VectorBuilder`] besides its text.
const ENTRY_BYTES: usize = 80;
const HEADER_BYTES: usize = 8;

/// The place of a word in its document, counted from 1, and its weight from 0 for D to 3 for A.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    pub place: u16,
    pub weight: u8,
}

impl Position {
    pub fn new(place: usize, weight: u8) -> Position {
        Position { place: place.min(POSITION_MAX.into()) as u16, weight }
    }
}

/// The weight that a letter of either case stands for.
pub fn weight_of(letter: char) -> Option<u8> {
    "DCBA".find(letter.to_ascii_uppercase()).map(|weight| weight as u8)
}

pub fn weight_letter(weight: u8) -> char {
    char::from(b'D' - (weight & 3))
}

/// A value, read in place. Malformed bytes give wrong lexemes, but no panic.
#[derive(Clone, Copy)]
pub struct Vector<'a> {
    entries: &'a [u8],
    offsets: &'a [[u8; 4]],
}

/// A lexeme of a [`Vector`].
#[derive(Clone, Copy, Default)]
pub struct Lexeme<'a> {
    /// UTF-8.
    pub bytes: &'a [u8],
    positions: &'a [[u8; 2]],
}

impl<'a> Lexeme<'a> {
    pub fn text(self) -> &'a str {
        std::str::from_utf8(self.bytes).unwrap_or_default()
    }

    pub fn has_positions(self) -> bool {
        !self.positions.is_empty()
    }

    /// In ascending order.
    pub fn positions(self) -> impl ExactSizeIterator<Item = Position> + Clone + use<'a> {
        self.positions.iter().map(|bytes| {
            let packed = !u16::from_be_bytes(*bytes);
            Position { place: packed >> 2, weight: (packed & 3) as u8 }
        })
    }
}

impl<'a> Vector<'a> {
    /// Reads the bytes of a `tsvector` value.
    pub fn new(bytes: &'a [u8]) -> Vector<'a> {
        let read = || {
            let (header, rest) = bytes.split_at_checked(HEADER_BYTES)?;
            let count = u32::from_be_bytes(*header.last_chunk()?) as usize;
            let (entries, offsets) = rest.split_at(rest.len().checked_sub(4 * count)?);
            Some(Vector { entries, offsets: offsets.as_chunks().0 })
        };
        read().unwrap_or(Vector { entries: &[], offsets: &[] })
    }

    /// The number of lexemes.
    pub fn count(self) -> usize {
        self.offsets.len()
    }

    fn entry(self, offset: [u8; 4]) -> Lexeme<'a> {
        let read = || {
            let (is_stripped, rest) = self.entries.get(u32::from_be_bytes(offset) as usize..)?.split_first()?;
            let (bytes, rest) = rest.split_at(rest.iter().position(|byte| *byte == 0)?);
            if *is_stripped == 1 {
                return Some(Lexeme { bytes, positions: &[] });
            }
            let (count, positions) = rest[1..].as_chunks().0.split_first()?;
            Some(Lexeme { bytes, positions: positions.get(..usize::from(!u16::from_be_bytes(*count)))? })
        };
        read().unwrap_or_default()
    }

    /// All lexemes, in the order of their bytes.
    pub fn lexemes(self) -> impl Iterator<Item = Lexeme<'a>> {
        self.offsets.iter().map(move |offset| self.entry(*offset))
    }

    /// The lexeme that equals a text, or those that begin with it.
    pub fn find<'t>(self, text: &'t str, is_prefix: bool) -> impl Iterator<Item = Lexeme<'a>> + use<'a, 't> {
        let text = text.as_bytes();
        fiber::charge(100 + text.len());
        let first = self.offsets.partition_point(|offset| self.entry(*offset).bytes < text);
        let later = self.offsets[first..].iter().map(move |offset| self.entry(*offset));
        later.take_while(move |lexeme| {
            fiber::charge(20 + text.len() + 4 * lexeme.positions.len());
            if is_prefix { lexeme.bytes.starts_with(text) } else { lexeme.bytes == text }
        })
    }

    /// The value with the lexemes for which `change` gives positions, which may be none.
    pub fn changed(self, mut change: impl FnMut(Lexeme<'a>) -> Option<Vec<Position>>) -> Result<Vec<u8>> {
        encode(self.lexemes().filter_map(|lexeme| Some((lexeme.bytes, change(lexeme)?))))
    }

    /// `self || other`: the positions of `other` follow the last one of `self`.
    pub fn concatenated(self, other: Vector<'_>) -> Result<Vec<u8>> {
        let last = self.lexemes().filter_map(|lexeme| lexeme.positions().last()).map(|it| it.place).max();
        let mut all: BTreeMap<&[u8], Vec<Position>> =
            self.lexemes().map(|lexeme| (lexeme.bytes, lexeme.positions().collect())).collect();
        for lexeme in other.lexemes() {
            fiber::charge(200);
            let positions = all.entry(lexeme.bytes).or_default();
            for Position { place, weight } in lexeme.positions() {
                if positions.len() < POSITIONS_MAX && positions.last().is_none_or(|it| it.place < POSITION_MAX) {
                    positions.push(Position::new(usize::from(place + last.unwrap_or(0)), weight));
                }
            }
        }
        encode(all.into_iter())
    }
}

/// The bytes of a value, from sorted lexemes with sorted positions.
fn encode<'t>(lexemes: impl Iterator<Item = (&'t [u8], Vec<Position>)>) -> Result<Vec<u8>> {
    let (mut out, mut offsets, mut size) = (vec![0; HEADER_BYTES], Vec::new(), 0_usize);
    for (bytes, positions) in lexemes {
        fiber::charge(50 + bytes.len() + 4 * positions.len());
        offsets.extend(((out.len() - HEADER_BYTES) as u32).to_be_bytes());
        out.push(positions.is_empty().into());
        out.extend_from_slice(bytes);
        out.push(0);
        size += bytes.len();
        if !positions.is_empty() {
            size = size.next_multiple_of(2) + 2 + 2 * positions.len();
            out.extend((!(positions.len() as u16)).to_be_bytes());
            out.extend(positions.iter().flat_map(|it| (!(it.place << 2 | u16::from(it.weight))).to_be_bytes()));
        }
        check_size(size)?;
    }
    out[..4].copy_from_slice(&((HEADER_BYTES + offsets.len() + size) as u32).to_be_bytes());
    out[4..HEADER_BYTES].copy_from_slice(&(offsets.len() as u32 / 4).to_be_bytes());
    out.append(&mut offsets);
    Ok(out)
}

fn check_size(size: usize) -> Result<()> {
    if size <= SIZE_MAX {
        return Ok(());
    }
    let message = format!("string is too long for tsvector (more than {SIZE_MAX} bytes)");
    Err(too_large(message, "Split the document, or use a part of it."))
}

/// Collects lexemes and positions in any order. It fails as soon as they are too many, which bounds its memory.
pub struct VectorBuilder {
    lexemes: BTreeMap<Box<str>, Vec<Position>>,
    positions_max: usize,
    /// At most the size of the value.
    size: usize,
    memory: Reservation,
}

impl Default for VectorBuilder {
    fn default() -> VectorBuilder {
        VectorBuilder::keeping(POSITIONS_MAX)
    }
}

impl VectorBuilder {
    /// A builder that keeps so many of the first positions of each lexeme.
    pub fn keeping(positions_max: usize) -> VectorBuilder {
        VectorBuilder { lexemes: BTreeMap::new(), positions_max, size: 0, memory: Reservation::default() }
    }

    /// Of equal places, the greater weight stays. The text has no zero byte.
    pub fn add(&mut self, text: &str, position: Option<Position>) -> Result<()> {
        fiber::charge(200 + text.len());
        let Some(positions) = self.lexemes.get_mut(text) else {
            check_lexeme(text)?;
            self.memory.grow(ENTRY_BYTES + text.len())?;
            self.size += text.len() + 4 * usize::from(position.is_some());
            self.lexemes.insert(text.into(), position.into_iter().collect());
            return check_size(self.size);
        };
        let Some(position) = position else { return Ok(()) };
        match positions.binary_search_by_key(&position.place, |it| it.place) {
            Ok(same) => positions[same] = positions[same].max(position),
            Err(later) if later < self.positions_max => {
                self.size += 2 * usize::from(positions.len() < self.positions_max);
                positions.truncate(self.positions_max - 1);
                positions.insert(later, position);
            }
            Err(_) => {}
        }
        check_size(self.size)
    }

    /// The bytes of the value.
    pub fn finish(mut self) -> Result<Vec<u8>> {
        encode(self.lexemes.iter_mut().map(|(text, positions)| (text.as_bytes(), std::mem::take(positions))))
    }
}
