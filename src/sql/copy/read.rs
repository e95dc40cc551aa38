//! Rows out of a stream of bytes.

use super::{bad, binary, csv, encoding, line_end::LineEnd, text};
use crate::{
    base::{
        limits::{ROW_BYTES_MAX, TABLE_COLUMNS_MAX},
        sqlstate::SqlState,
    },
    error::{Error, Result},
    sql::utility::{CopyFormat, CopyOptions},
};
use std::ops::Range;

/// Buffers that have grown beyond this for a long row are cut back after it.
const LONG_BYTES: usize = 1 << 20;
/// Fields of a row that are recorded. A row with more is wrong for any table, and this many show it.
const FIELDS_MAX: usize = 2 * TABLE_COLUMNS_MAX;

/// The fields of one row, decoded but not yet typed; reused from row to row.
#[derive(Debug, Default)]
pub struct Fields {
    pub(super) bytes: Vec<u8>,
    /// Start and end of each field in `bytes`; `None` for NULL.
    pub(super) spans: Vec<Option<(usize, usize)>>,
    /// The numbers of the fields that ask for their default. They are NULL in `spans`.
    pub defaults: Vec<usize>,
}

impl Fields {
    /// Number of fields.
    pub fn len(&self) -> usize {
        self.spans.len()
    }

    /// Whether there is no field.
    pub fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    /// The bytes of a field; `None` for NULL.
    pub fn get(&self, field: usize) -> Option<&[u8]> {
        self.spans[field].map(|(start, end)| &self.bytes[start..end])
    }

    pub(super) fn clear(&mut self) {
        self.bytes.clear();
        self.spans.clear();
        self.defaults.clear();
    }

    /// Empties it, and gives back the memory of a long row.
    pub fn release(&mut self) {
        self.clear();
        self.bytes.shrink_to(LONG_BYTES);
    }

    /// Ends the field that began at `start`.
    pub(super) fn push(&mut self, start: usize) {
        self.push_span(Some((start, self.bytes.len())));
    }

    /// Ends a field that stands for a default, if its text as it was written is the one of that option.
    pub(super) fn push_if_default(&mut self, written: &[u8], options: &CopyOptions) -> bool {
        let is_default = options.default.as_ref().is_some_and(|default| default.as_bytes() == written);
        if is_default && self.spans.len() < FIELDS_MAX {
            self.defaults.push(self.spans.len());
            self.push_null();
        }
        is_default
    }

    pub(super) fn push_null(&mut self) {
        self.push_span(None);
    }

    fn push_span(&mut self, span: Option<(usize, usize)>) {
        if self.spans.len() < FIELDS_MAX {
            self.spans.push(span);
        }
    }
}

/// What a format found at the start of the bytes it was shown.
pub(super) enum Found {
    /// A row that took so many bytes.
    Row(usize),
    /// Something that is no row took so many bytes (a header).
    Skip(usize),
    /// The end mark. In the text formats, whatever follows is ignored.
    End,
    /// The row is not complete.
    More,
}

/// Takes chunks, gives rows.
pub struct Reader {
    options: CopyOptions,
    pending: Vec<u8>,
    /// Bytes of `pending` that are used up.
    used: usize,
    /// Where the row read last lies in `pending`, with its line end.
    row: Range<usize>,
    /// Where the search for the end of the unfinished row goes on, after `used`: so that a long row is not searched anew
    /// with every chunk.
    searched: usize,
    /// A long unfinished row is not parsed again before it has so many bytes, or that would take quadratic time.
    retry_bytes: usize,
    /// A row that is not finished at this length is refused.
    line_bytes_max: usize,
    /// What ends lines; `None` before the first one.
    line_end: Option<LineEnd>,
    /// From here on there is no carriage return in `pending`, so that a newline is all that ends plain lines.
    newlines_from: usize,
    /// Rows and other lines seen, for error messages.
    line: u64,
    header_pending: bool,
    ended: bool,
    /// The error for a byte that could not be converted. It is raised after the rows before it, so that it names its line.
    undecodable: Option<Error>,
}

impl Reader {
    /// A reader of one stream.
    pub fn new(options: CopyOptions) -> Reader {
        let header_pending = options.header || options.format == CopyFormat::Binary;
        Reader {
            options,
            pending: Vec::new(),
            used: 0,
            row: 0..0,
            searched: 0,
            retry_bytes: 0,
            line_bytes_max: line_bytes_max(ROW_BYTES_MAX),
            line_end: None,
            newlines_from: 0,
            line: 0,
            header_pending,
            ended: false,
            undecodable: None,
        }
    }

    /// The same for a node that stores only shorter rows.
    pub fn with_row_bytes_max(self, row_bytes_max: usize) -> Reader {
        Reader { line_bytes_max: line_bytes_max(row_bytes_max), ..self }
    }

    /// Bytes that were fed and are not used yet.
    pub fn pending_bytes(&self) -> usize {
        self.pending.len() - self.used
    }

    /// Number of the line or row that was read last, from 1.
    pub fn line(&self) -> u64 {
        self.line
    }

    /// The row that was read last as it came, if the format is one of lines. It is gone with the next chunk.
    pub fn row(&self) -> Option<&[u8]> {
        let row = self.pending.get(self.row.clone()).filter(|row| !row.is_empty())?;
        let row = row.strip_suffix(b"\n").unwrap_or(row);
        (self.options.format != CopyFormat::Binary).then(|| row.strip_suffix(b"\r").unwrap_or(row))
    }

    /// Takes a chunk. Call `next_row` until it gives `false` before the next one.
    pub fn feed(&mut self, chunk: &[u8]) -> Result<()> {
        if self.ended {
            let is_wrong = self.options.format == CopyFormat::Binary && !chunk.is_empty();
            return if is_wrong { Err(binary::behind_trailer()) } else { Ok(()) };
        }
        if self.undecodable.is_some() {
            return Ok(());
        }
        let (decoded, undecodable) = self.options.encoding.decode(chunk);
        let chunk = &*decoded;
        self.undecodable = undecodable;
        if self.used > 0 {
            self.pending.drain(..self.used);
            if self.used > LONG_BYTES {
                self.pending.shrink_to(LONG_BYTES.max(chunk.len()));
            }
            self.newlines_from = self.newlines_from.saturating_sub(self.used);
            self.used = 0;
            self.row = 0..0;
        }
        if let Some(found) = memchr::memrchr(b'\r', chunk) {
            self.newlines_from = self.pending.len() + found + 1;
        }
        if self.pending.len() > LONG_BYTES && self.pending.capacity() < self.line_bytes_max {
            // Pages take memory only once they are written, whereas growing in steps leaves a copy behind each time.
            self.pending.reserve_exact(self.line_bytes_max + LONG_BYTES);
        }
        self.pending.extend_from_slice(chunk);
        Ok(())
    }

    /// The next complete row; `false` if there is none yet.
    pub fn next_row(&mut self, fields: &mut Fields) -> Result<bool> {
        self.take(fields, false)
    }

    /// The stream has ended: gives the row that has no line end, if there is one; `false` when all is read.
    pub fn finish(&mut self, fields: &mut Fields) -> Result<bool> {
        self.take(fields, true)
    }

    /// What is at the start of the unused bytes.
    fn find(&mut self, fields: &mut Fields, last: bool) -> Result<Found> {
        let rest = &self.pending[self.used..];
        let (options, line_end, searched) = (&self.options, &mut self.line_end, &mut self.searched);
        if self.line == 0 && options.format != CopyFormat::Binary {
            encoding::check_start(rest)?;
        }
        let found = match options.format {
            CopyFormat::Text => text::read(rest, options, line_end, searched, last, fields),
            CopyFormat::Csv => csv::read(rest, options, line_end, searched, last, fields),
            CopyFormat::Binary => binary::read(rest, self.header_pending, last, self.line_bytes_max, fields),
        };
        // A wrong encoding also looks like a wrong format, and is the better explanation.
        let line = match &found {
            _ if options.format == CopyFormat::Binary => 0,
            Ok(Found::Row(length)) => *length,
            Err(_) => memchr::memchr2(b'\n', b'\r', rest).unwrap_or(0),
            Ok(_) => 0,
        };
        encoding::checked_text(&rest[..line])?;
        if matches!(found, Ok(Found::More)) && rest.len() > LONG_BYTES {
            if rest.len() > self.line_bytes_max {
                return Err(too_long(self.line_bytes_max));
            }
            self.retry_bytes = self.line_bytes_max.min(rest.len() + rest.len() / 4);
        }
        found
    }

    fn take(&mut self, fields: &mut Fields, last: bool) -> Result<bool> {
        if self.take_decoded(fields, last && self.undecodable.is_none())? {
            return Ok(true);
        }
        let Some(error) = self.undecodable.take().filter(|_| !self.ended) else { return Ok(false) };
        (self.line, self.row) = (self.line + 1, 0..0);
        Err(error)
    }

    fn take_decoded(&mut self, fields: &mut Fields, last: bool) -> Result<bool> {
        loop {
            let is_empty = self.pending_bytes() == 0 && !(last && self.header_pending);
            if self.ended || is_empty || (!last && self.pending_bytes() < self.retry_bytes) {
                return Ok(false);
            }
            fields.clear();
            if self.retry_bytes > 0 {
                fields.bytes.reserve_exact(self.line_bytes_max + LONG_BYTES);
            }
            self.row = 0..0;
            let found = self.find(fields, last);
            // A row that is wrong is counted: errors name its line.
            self.line += u64::from(!matches!(found, Ok(Found::More)));
            match found? {
                Found::Row(length) => {
                    let row = self.used..self.used + length;
                    if self.options.format == CopyFormat::Csv && length > 1 {
                        // A row of several lines counts as its last one.
                        self.line += memchr::memchr_iter(b'\n', &self.pending[row.start..row.end - 1]).count() as u64;
                    }
                    self.row = row;
                    self.advance(length);
                    if self.header_pending && self.options.format != CopyFormat::Binary {
                        self.header_pending = false;
                        check_header(&self.options, fields)?;
                        continue;
                    }
                    return Ok(true);
                }
                Found::Skip(length) => {
                    self.advance(length);
                    self.header_pending = false;
                    self.line -= 1;
                }
                Found::End => self.ended = true,
                Found::More if last => return Err(bad("unexpected EOF in COPY data")),
                Found::More => return Ok(false),
            }
        }
    }

    /// The next line without its end, if it is complete and means what it says: no escape, quote or zero byte in it. Take
    /// anything else with [`Reader::next_row`].
    #[inline]
    pub fn plain_line(&mut self) -> Option<&[u8]> {
        let has_newlines = matches!(self.line_end, None | Some(LineEnd::Newline)) && self.used >= self.newlines_from;
        if self.ended || self.header_pending || self.searched > 0 || !has_newlines {
            return None;
        }
        let special = if self.options.format == CopyFormat::Text { b'\\' } else { self.options.quote };
        let rest = &self.pending[self.used..];
        let length = memchr::memchr3(b'\n', special, 0, rest)?;
        // The end mark of csv is not plain.
        if rest[length] != b'\n' || rest.starts_with(b"\\.") {
            return None;
        }
        self.line_end = Some(LineEnd::Newline);
        let start = self.used;
        self.used += length + 1;
        self.line += 1;
        Some(&self.pending[start..start + length])
    }

    /// Takes back the line that was just given.
    pub fn put_line_back(&mut self, length: usize) {
        self.used -= length + 1;
        self.line -= 1;
    }

    fn advance(&mut self, length: usize) {
        self.used += length;
        (self.searched, self.retry_bytes) = (0, 0);
    }
}

/// A row may be twice as long in the stream as it is stored: bytea comes in hexadecimal, and special characters are escaped.
fn line_bytes_max(row_bytes_max: usize) -> usize {
    2 * row_bytes_max
}

pub(super) fn too_long(line_bytes_max: usize) -> Error {
    Error::new(
        SqlState::PROGRAM_LIMIT_EXCEEDED,
        format!("row is too big: more than {line_bytes_max} bytes of COPY data"),
    )
    .with_hint("Check that the format is right and every quote is closed, or split the value over several rows.")
}

/// Compares the fields of a header with the names that it must consist of, if there are any.
fn check_header(options: &CopyOptions, fields: &Fields) -> Result<()> {
    let names = &options.header_names;
    if names.is_empty() {
        return Ok(());
    }
    let (found, expected) = (fields.len(), names.len());
    if found != expected {
        return Err(bad(format!("wrong number of fields in header line: got {found}, expected {expected}")));
    }
    for (number, name) in names.iter().enumerate() {
        let found = match fields.get(number) {
            Some(field) if field == name.as_bytes() => continue,
            Some(field) => format!("\"{}\"", String::from_utf8_lossy(field)),
            None => format!("null value (\"{}\")", options.null),
        };
        let message =
            format!("column name mismatch in header line field {}: got {found}, expected \"{name}\"", number + 1);
        return Err(bad(message));
    }
    Ok(())
}
