//! The input file: yields its lines as UTF-8, with a progress bar.

#![cfg_attr(not(test), expect(clippy::disallowed_methods, reason = "reads the user's file"))]

use super::{at_line, options::Options, refusal};
use crate::{
    Error, Result,
    base::limits::ROW_BYTES_MAX,
    cli::{complain, progress},
};
use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};
use flate2::read::MultiGzDecoder;
use indicatif::ProgressBar;
use std::{
    fs::File,
    io::{self, Read, Seek},
    ops::RangeInclusive,
    os::unix::fs::FileExt,
    path::Path,
};

const CHUNK_BYTES: usize = 64 << 10;
/// Bytes take two hexadecimal digits in a file.
pub const RECORD_BYTES_MAX: usize = 2 * ROW_BYTES_MAX;
pub const ENCODING_HINT: &str =
    "Name the file's encoding, such as --encoding windows-1252 for Excel's CSV in Western countries, or utf-16le.";
const GZIP: &[u8] = b"\x1F\x8B";
/// Files that are not text, by their first bytes, with what to do.
const SIGNATURES: [(&[u8], &str, &str); 8] = [
    (b"PK\x03\x04", "a ZIP archive or a workbook", "Unpack it, or save the sheet as CSV."),
    (b"\xD0\xCF\x11\xE0", "an Excel workbook", "Save the sheet as CSV."),
    (GZIP, "compressed twice", "Unpack it on the way: zcat FILE | distdb import - --table TABLE"),
    (b"\x28\xB5\x2F\xFD", "compressed with zstd", "Unpack it on the way: zstdcat FILE | distdb import - --table TABLE"),
    (b"\xFD7zXZ", "compressed with xz", "Unpack it on the way: xzcat FILE | distdb import - --table TABLE"),
    (b"PAR1\x15", "a Parquet file", "Convert it to CSV or JSON Lines."),
    (b"\xFF\xFE\0\0", "in UTF-32", "Convert it with iconv -f UTF-32 -t UTF-8."),
    (b"\0\0\xFE\xFF", "in UTF-32", "Convert it with iconv -f UTF-32 -t UTF-8."),
];

/// A file that can be read many times.
pub struct Source {
    file: File,
    /// Unless the file has a byte order mark.
    encoding: &'static Encoding,
    skipped: Vec<RangeInclusive<u64>>,
    bar: ProgressBar,
}

impl Source {
    pub fn open(path: &Path, options: &Options) -> Result<Source> {
        let file = open_seekable(path).map_err(unreadable)?;
        let bar = progress::bar("reading");
        bar.set_length(file.metadata().map_err(unreadable)?.len());
        let encoding = options.encoding.unwrap_or(UTF_8);
        let mut source = Source { file, encoding, skipped: options.skip_lines.clone(), bar };
        if source.chunk(0)?.starts_with(GZIP) {
            let hint = "Check the file with gzip -t, and the free space in $TMPDIR.";
            source.decompress().map_err(|cause| refusal(format!("cannot decompress the file: {cause}"), hint))?;
        }
        let start = source.chunk(0)?;
        if start.get(257..).is_some_and(|rest| rest.starts_with(b"ustar")) && start.contains(&0) {
            return Err(refusal("the file is a tar archive", "Unpack it, and import each of its files."));
        }
        if let Some((_, what, hint)) = SIGNATURES.iter().find(|(signature, ..)| start.starts_with(signature)) {
            return Err(refusal(format!("the file is {what}"), *hint));
        }
        Ok(source)
    }

    /// Replaces the file with a temporary one. This also verifies the checksum before any row is loaded.
    fn decompress(&mut self) -> io::Result<()> {
        let mut plain = tempfile::tempfile()?;
        self.bar.set_message("decompressing");
        self.file.rewind()?;
        let length = io::copy(&mut MultiGzDecoder::new(self.bar.wrap_read(&self.file)), &mut plain)?;
        self.bar.set_length(length);
        self.file = plain;
        Ok(())
    }

    /// Prints a message above the progress bar.
    pub fn report(&self, message: &str) {
        self.bar.suspend(|| complain(message));
    }

    /// Reads from the start. `activity` labels the progress bar.
    pub fn lines(&self, activity: &'static str) -> Lines<'_> {
        self.bar.set_message(activity);
        self.bar.reset();
        let (source, decoder, text) = (self, self.encoding.new_decoder(), String::new());
        Lines { source, decoder, offset: 0, text, used: 0, end: None, number: 0, is_mid_line: false, transcript: None }
    }

    fn chunk(&self, offset: u64) -> Result<Vec<u8>> {
        let mut chunk = vec![0; CHUNK_BYTES];
        let length = self.file.read_at(&mut chunk, offset).map_err(unreadable)?;
        chunk.truncate(length);
        Ok(chunk)
    }
}

impl Drop for Source {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}

/// A pipe is copied to a temporary file first.
fn open_seekable(path: &Path) -> io::Result<File> {
    let mut stream: Box<dyn Read> = Box::new(io::stdin());
    if path != Path::new("-") {
        let file = File::open(path)?;
        if file.metadata()?.is_file() {
            return Ok(file);
        }
        stream = Box::new(file);
    }
    let mut copy = tempfile::tempfile()?;
    io::copy(&mut stream, &mut copy)?;
    Ok(copy)
}

fn unreadable(cause: io::Error) -> Error {
    Error::io("cannot read the file", cause)
}

#[derive(Clone, Copy)]
enum End {
    Complete,
    /// The next bytes are not valid in the encoding.
    Malformed,
}

/// One pass over the file. Lines end with LF, CR LF or CR, in any mix.
pub struct Lines<'a> {
    source: &'a Source,
    decoder: Decoder,
    offset: u64,
    /// Decoded text, of which `used` bytes have been returned.
    text: String,
    used: usize,
    /// Set when no more text will be decoded.
    end: Option<End>,
    /// The number of the line returned last.
    pub number: u64,
    is_mid_line: bool,
    /// If set, every line that is returned is appended to it.
    pub transcript: Option<String>,
}

impl Lines<'_> {
    /// Puts the next line, with its line end, into `line`. Returns `false` at the end of the file.
    pub fn next(&mut self, line: &mut String) -> Result<bool> {
        self.read(line, usize::MAX)
    }

    /// The same, but a long line comes in several pieces, so that it may have any length.
    pub fn next_piece(&mut self, piece: &mut String) -> Result<bool> {
        self.read(piece, CHUNK_BYTES)
    }

    fn next_number(&self) -> u64 {
        self.number + u64::from(!self.is_mid_line)
    }

    fn read(&mut self, line: &mut String, piece_bytes: usize) -> Result<bool> {
        loop {
            let length = self.next_length(piece_bytes)?;
            if length == 0 {
                return Ok(false);
            }
            self.used += length;
            self.number = self.next_number();
            self.is_mid_line = !self.text[..self.used].ends_with(['\n', '\r']);
            if !self.source.skipped.iter().any(|range| range.contains(&self.number)) {
                line.clear();
                line.push_str(&self.text[self.used - length..self.used]);
                if let Some(transcript) = &mut self.transcript {
                    transcript.push_str(line);
                }
                return Ok(true);
            }
        }
    }

    fn next_length(&mut self, piece_bytes: usize) -> Result<usize> {
        let mut searched = 0;
        loop {
            let rest = &self.text.as_bytes()[self.used..];
            searched += memchr::memchr2(b'\n', b'\r', &rest[searched..]).unwrap_or(rest.len() - searched);
            match (&rest[searched..], self.end) {
                ([b'\r', b'\n', ..], _) => return Ok(searched + 2),
                ([], None) if searched >= piece_bytes => return Ok(searched),
                // A line feed may follow in the next chunk.
                ([] | [b'\r'], None) if searched <= RECORD_BYTES_MAX => self.decode()?,
                ([] | [b'\r'], None) => {
                    return Err(at_line(self.next_number(), "the line is too long", "A row may have at most 64 MiB."));
                }
                ([], Some(End::Complete)) => return Ok(searched),
                ([], Some(End::Malformed)) => {
                    let message = format!("the text is not valid {}", self.decoder.encoding().name());
                    return Err(at_line(self.next_number(), message, ENCODING_HINT));
                }
                _ => return Ok(searched + 1),
            }
        }
    }

    fn decode(&mut self) -> Result<()> {
        self.text.drain(..std::mem::take(&mut self.used));
        let chunk = self.source.chunk(self.offset)?;
        // No encoding takes more than three bytes of UTF-8 for one of its own.
        self.text.reserve(3 * chunk.len() + 16);
        let (result, read) =
            self.decoder.decode_to_string_without_replacement(&chunk, &mut self.text, chunk.is_empty());
        self.offset += read as u64;
        self.source.bar.set_position(self.offset);
        self.end = match result {
            DecoderResult::Malformed(..) => Some(End::Malformed),
            _ => chunk.is_empty().then_some(End::Complete),
        };
        Ok(())
    }
}
