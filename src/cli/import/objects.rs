//! Cuts JSON Lines, or one JSON array of any size, into the texts of its objects. [`super::json`] checks each of them.

use super::{
    at_line,
    record::Place,
    source::{Lines, RECORD_BYTES_MAX},
};
use crate::{Error, Result};

/// One pass over the objects of a file.
#[derive(Default)]
pub struct Objects {
    /// A part of a line, of which `used` bytes have been read.
    piece: String,
    used: usize,
    elements: u64,
}

impl Objects {
    /// Puts the next object into `text`, as one line. `None` at the end of the file.
    pub fn next(&mut self, is_array: bool, lines: &mut Lines, text: &mut String) -> Result<Option<Place>> {
        if is_array {
            return self.next_element(lines, text);
        }
        while lines.next(text)? {
            if !text.trim().is_empty() {
                return Ok(Some(Place { line: lines.number, element: None }));
            }
        }
        Ok(None)
    }

    fn next_element(&mut self, lines: &mut Lines, text: &mut String) -> Result<Option<Place>> {
        let sign = self.peek(lines)?;
        self.used += 1;
        match (sign, self.elements) {
            (Some(b'['), 0) | (Some(b','), 1..) => {}
            (_, 0) => return Err(malformed(lines.number, "the file does not start with [")),
            _ if self.peek(lines)?.is_none() => return Ok(None),
            _ => return Err(malformed(lines.number, "there is text after the array")),
        }
        self.elements += 1;
        if self.peek(lines)? == Some(b']') {
            // The array is empty, or has a comma after its last element.
            return self.next_element(lines, text);
        }
        let place = Place { line: lines.number, element: Some(self.elements) };
        self.read_element(lines, text)?;
        Ok(Some(place))
    }

    /// Moves to the next byte that is not white space.
    fn peek(&mut self, lines: &mut Lines) -> Result<Option<u8>> {
        loop {
            match self.piece.as_bytes().get(self.used).copied() {
                Some(byte) if byte.is_ascii_whitespace() => self.used += 1,
                None if lines.next_piece(&mut self.piece)? => self.used = 0,
                found => return Ok(found),
            }
        }
    }

    /// Reads up to the comma or bracket that follows the element.
    fn read_element(&mut self, lines: &mut Lines, text: &mut String) -> Result<()> {
        let (first_line, mut depth, mut is_string, mut is_escaped) = (lines.number, 0_usize, false, false);
        text.clear();
        loop {
            for (offset, character) in self.piece[self.used..].char_indices() {
                let is_line_end = matches!(character, '\n' | '\r');
                match character {
                    _ if is_line_end && is_string => return Err(malformed(lines.number, "a string is not closed")),
                    _ if is_escaped => is_escaped = false,
                    '"' => is_string = !is_string,
                    _ if is_string => is_escaped = character == '\\',
                    ',' | ']' if depth == 0 => {
                        self.used += offset;
                        return Ok(());
                    }
                    '[' | '{' => depth += 1,
                    ']' | '}' => depth = depth.saturating_sub(1),
                    _ => {}
                }
                text.push(if is_line_end { ' ' } else { character });
            }
            if text.len() > RECORD_BYTES_MAX {
                return Err(at_line(first_line, "the element is too long", "A row may have at most 64 MiB."));
            }
            if !lines.next_piece(&mut self.piece)? {
                return Err(malformed(first_line, "the array is never closed"));
            }
            self.used = 0;
        }
    }
}

fn malformed(line: u64, cause: &str) -> Error {
    at_line(
        line,
        format!("invalid JSON: {cause}"),
        "The file must be one complete array, or have one object per line. --skip-lines leaves other lines out.",
    )
}
