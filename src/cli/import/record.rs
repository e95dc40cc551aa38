//! One row of the file, as text fields in a buffer that is reused.

use std::ops::Range;

/// How a field was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Syntax {
    Bare,
    Quoted,
    /// A JSON string, without its quotes and escapes.
    JsonString,
    /// The source text of a JSON number, boolean, array or object.
    JsonValue,
    /// JSON's `null`, or a key or field that is absent.
    Missing,
}

#[derive(Clone, Copy)]
pub struct Field<'a> {
    pub text: &'a str,
    pub syntax: Syntax,
}

#[derive(Clone, Default)]
pub struct Record {
    /// The line that the record starts on.
    pub line: u64,
    pub text: String,
    pub fields: Vec<(Range<usize>, Syntax)>,
}

impl Record {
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

    /// Whether it is an empty line or a row of bare separators. A lone `""` is a value.
    pub fn is_blank(&self) -> bool {
        self.texts().all(str::is_empty) && !matches!(self.fields[..], [(_, Syntax::Quoted)])
    }
}
