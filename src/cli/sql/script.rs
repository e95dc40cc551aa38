//! A source of lines: a file, standard input, or text from the command line or the line editor.

#![cfg_attr(not(test), expect(clippy::disallowed_methods, reason = "reads the user's scripts"))]

use crate::{
    Error, Result,
    base::{limits::ROW_BYTES_MAX, sqlstate::SqlState},
};
use std::{
    fs::File,
    io::{self, BufRead, BufReader, Cursor, Read},
    path::Path,
};

/// A line may be a row of COPY data, in which bytes take two hexadecimal digits.
const LINE_BYTES_MAX: u64 = 2 * ROW_BYTES_MAX as u64;

/// Input that is read a line at a time, so that its size is not limited by memory.
pub struct Script {
    /// The name in error messages. `None` for text that the user has just typed.
    pub name: Option<String>,
    /// The number of the line read last.
    pub line: u64,
    /// Whether the data of `COPY … FROM STDIN` follows the statement here, rather than on standard input.
    pub has_copy_data: bool,
    /// The number of `\if` that still lack their `\endif`.
    pub open_blocks: u64,
    reader: Box<dyn BufRead>,
}

impl Script {
    /// Opens a file; `-` is standard input.
    pub fn open(path: &Path) -> Result<Script> {
        if path == Path::new("-") {
            return Ok(Script {
                name: Some("stdin".into()),
                line: 0,
                open_blocks: 0,
                has_copy_data: true,
                reader: Box::new(StandardInput::default()),
            });
        }
        let name = path.display().to_string();
        let file = File::open(path).map_err(|cause| Error::io(format_args!("cannot open {name}"), cause))?;
        Ok(Script {
            name: Some(name),
            line: 0,
            open_blocks: 0,
            has_copy_data: true,
            reader: Box::new(BufReader::new(file)),
        })
    }

    pub fn from_text(text: String) -> Script {
        let has_copy_data = text.lines().any(|line| line == "\\.");
        Script { name: None, line: 0, open_blocks: 0, has_copy_data, reader: Box::new(Cursor::new(text)) }
    }

    /// The next line with its line end, or `None` at the end.
    pub fn next_bytes(&mut self) -> Result<Option<Vec<u8>>> {
        let mut line = Vec::new();
        self.line += 1;
        let read = self.reader.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line);
        match read.map_err(|cause| Error::io("cannot read the input", cause))? as u64 {
            0 => Ok(None),
            LINE_BYTES_MAX => Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "the line is too long")),
            _ => Ok(Some(line)),
        }
    }

    /// The next line as text, without a byte order mark.
    pub fn next_text(&mut self) -> Result<Option<String>> {
        let Some(bytes) = self.next_bytes()? else { return Ok(None) };
        match String::from_utf8(bytes).ok().filter(|text| !text.contains('\0')) {
            Some(text) if self.line == 1 => Ok(Some(text.trim_start_matches('\u{feff}').into())),
            Some(text) => Ok(Some(text)),
            None => Err(Error::new(SqlState::CHARACTER_NOT_IN_REPERTOIRE, "the script is not UTF-8 text")
                .with_hint("Save it as UTF-8, or convert it with iconv.")),
        }
    }
}

/// Standard input, locked only while a line is read: several scripts may have it open.
#[derive(Default)]
struct StandardInput {
    line: Cursor<Vec<u8>>,
}

impl Read for StandardInput {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        self.fill_buf()?;
        self.line.read(out)
    }
}

impl BufRead for StandardInput {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.line.fill_buf()?.is_empty() {
            self.line = Cursor::default();
            io::stdin().lock().take(LINE_BYTES_MAX).read_until(b'\n', self.line.get_mut())?;
        }
        self.line.fill_buf()
    }

    fn consume(&mut self, length: usize) {
        self.line.consume(length);
    }
}
