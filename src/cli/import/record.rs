//! One row of the file, as text fields in a buffer that is reused.

use super::reworded;
use crate::Error;
use std::ops::Range;

/// How a field was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Syntax {
    Bare,
    /// In quotes, or in COPY's text format.
    Quoted,
    /// A JSON string, without its quotes and escapes.
    JsonString,
    /// The source text of a JSON number, boolean, array or object.
    JsonValue,
    /// JSON's `null`, or `\N` in COPY's text format.
    Null,
    /// A key or field that is absent.
    Missing,
}

#[derive(Clone, Copy)]
pub struct Field<'a> {
    pub text: &'a str,
    pub syntax: Syntax,
}

/// Where a record starts.
#[derive(Clone, Copy)]
pub struct Place {
    pub line: u64,
    /// Its number in a JSON array, whose elements may share a line.
    pub element: Option<u64>,
}

impl Place {
    pub fn describe(self) -> String {
        format!("line {}{}", self.line, self.element.map_or(String::new(), |number| format!(", element {number}")))
    }

    /// The error with this place in its message, and with a hint.
    pub fn locate(self, error: &Error, column: Option<&str>) -> Error {
        let column = column.map_or(String::new(), |column| format!(", column {column}"));
        let located = reworded(error, error.state(), &format!("{}{column}: {}", self.describe(), error.message()));
        match (error.hint(), self.element) {
            (hint, Some(_)) if hint.is_none_or(|hint| hint.contains("--skip-lines")) => {
                located.with_hint("Correct the element, or set it aside with --rejects FILE.")
            }
            (None, _) => located.with_hint(format!(
                "Correct the line, or leave it out with --skip-lines {}. See also --null, --rejects and --on-conflict.",
                self.line
            )),
            _ => located,
        }
    }
}

#[derive(Default)]
pub struct Record {
    /// The line that the record starts on.
    pub line: u64,
    /// See [`Place::element`].
    pub element: Option<u64>,
    /// Why a line or element is not a JSON object.
    pub fault: Option<Error>,
    pub text: String,
    pub fields: Vec<(Range<usize>, Syntax)>,
}

impl Record {
    pub fn place(&self) -> Place {
        Place { line: self.line, element: self.element }
    }

    pub fn start(&mut self, line: u64) {
        self.line = line;
        self.text.clear();
        self.fields.clear();
    }

    pub fn field(&self, position: usize) -> Field<'_> {
        let (range, syntax) = self.fields.get(position).cloned().unwrap_or((0..0, Syntax::Missing));
        Field { text: &self.text[range], syntax }
    }

    /// The fields without the white space around them.
    pub fn texts(&self) -> impl Iterator<Item = &str> {
        self.fields.iter().map(|(range, _)| self.text[range.clone()].trim())
    }

    /// The number of fields that are not empty.
    pub fn filled(&self) -> usize {
        self.texts().filter(|text| !text.is_empty()).count()
    }

    /// The number of fields up to the last one that is not empty.
    pub fn extent(&self) -> usize {
        self.texts().zip(1..).filter(|(text, _)| !text.is_empty()).last().map_or(0, |(_, count)| count)
    }

    /// Whether a field without quotes has white space around it.
    pub fn is_padded(&self) -> bool {
        self.fields
            .iter()
            .zip(self.texts())
            .any(|((all, syntax), text)| *syntax == Syntax::Bare && all.len() > text.len())
    }

    /// Whether it is an empty line or a row of bare separators. A lone `""` is a value.
    pub fn is_blank(&self) -> bool {
        self.texts().all(str::is_empty) && !matches!(self.fields[..], [(_, Syntax::Quoted)])
    }
}
