//! The client's side of COPY: data in a script, and `\copy` from or to a local file.

#![cfg_attr(not(test), expect(clippy::disallowed_methods, reason = "reads and writes the user's files"))]

use super::{
    command::{path, usage},
    script::Script,
    shell::{Outcome, Shell},
};
use crate::{Error, Result, base::sqlstate::SqlState, cli::complain};
use std::{
    fs::File,
    io::{self, BufWriter, IsTerminal, Read, Write},
    path::{Path, PathBuf},
};

const CHUNK_BYTES: usize = 256 << 10;
const USAGE: &str = "\\copy TABLE [(COLUMNS)] FROM|TO 'FILE' [OPTIONS], or \\copy (QUERY) TO 'FILE' [OPTIONS]";

/// The local file of a `\copy`.
pub enum CopyFile {
    Source(File),
    /// Created when the first data arrives, so that a misspelt table does not empty an existing file.
    Destination(PathBuf, Option<BufWriter<File>>),
}

impl CopyFile {
    pub fn write(&mut self, data: &[u8]) -> io::Result<()> {
        match self {
            CopyFile::Source(_) => Ok(()),
            CopyFile::Destination(_, Some(file)) => file.write_all(data),
            CopyFile::Destination(path, file) => {
                let created = crate::env::private::options().write(true).create(true).truncate(true).open(path)?;
                file.insert(BufWriter::new(created)).write_all(data)
            }
        }
    }

    /// Completes the file, also if there were no rows.
    pub fn finish(&mut self) -> io::Result<()> {
        self.write(&[])?;
        if let CopyFile::Destination(_, Some(file)) = self { file.flush() } else { Ok(()) }
    }
}

/// Runs `\copy` as a COPY from STDIN or to STDOUT.
pub fn run(shell: &mut Shell, arguments: &str, script: &mut Script) -> Outcome {
    let (table, is_from, name, options) = parse(arguments).ok_or_else(|| usage(USAGE))?;
    let stream = if is_from { "STDIN" } else { "STDOUT" };
    let path = path(name);
    let file = match is_from {
        _ if name.eq_ignore_ascii_case(stream) => None,
        true => {
            let cannot_open = |cause| Error::io(format_args!("cannot open {}", path.display()), cause);
            Some(CopyFile::Source(File::open(&path).map_err(cannot_open)?))
        }
        false => Some(CopyFile::Destination(path, None)),
    };
    shell.execute(&format!("COPY {table} {stream} {options}"), script, file)
}

/// The text up to and including FROM or TO, whether it is FROM, the file name as written, and the options.
fn parse(arguments: &str) -> Option<(&str, bool, &str, &str)> {
    let (mut rest, mut depth) = (arguments, 0);
    let is_from = loop {
        let (word, after) = token(rest)?;
        rest = after;
        match word.to_ascii_lowercase().as_str() {
            "(" => depth += 1,
            ")" => depth -= 1,
            "from" if depth == 0 => break true,
            "to" if depth == 0 => break false,
            _ => {}
        }
    };
    let (name, options) = token(rest).filter(|(name, _)| !name.eq_ignore_ascii_case("program"))?;
    Some((&arguments[..arguments.len() - rest.len()], is_from, name, options))
}

/// Splits off a parenthesis or a word. Quotes protect spaces and parentheses.
fn token(text: &str) -> Option<(&str, &str)> {
    let text = text.trim_start();
    let mut quote = None;
    let end = text.find(|character: char| {
        match quote {
            None if matches!(character, '\'' | '"') => quote = Some(character),
            Some(open) if open == character => quote = None,
            _ => {}
        }
        quote.is_none() && (character.is_whitespace() || matches!(character, '(' | ')'))
    });
    (!text.is_empty() && quote.is_none()).then(|| text.split_at(end.map_or(text.len(), |end| end.max(1))))
}

/// Sends the data that the node waits for. Returns the error that made this client abort the COPY, if any.
pub fn send(shell: &mut Shell, script: &mut Script, file: Option<CopyFile>) -> Result<Option<Error>> {
    let sent = match file {
        Some(CopyFile::Source(file)) => send_file(shell, file),
        _ if script.has_copy_data => send_lines(shell, script),
        _ => {
            if io::stdin().is_terminal() {
                complain("Enter the rows, then \\. on a line of its own.\n");
            }
            Script::open(Path::new("-")).and_then(|mut input| send_lines(shell, &mut input))
        }
    };
    let failure = match sent {
        Err(error) if shell.connection.is_lost() => return Err(error),
        Ok(()) if shell.is_interrupted() => Some(Error::new(SqlState::QUERY_CANCELED, "COPY was cancelled")),
        sent => sent.err(),
    };
    shell.connection.copy_end(failure.as_ref().map(Error::message))?;
    Ok(failure)
}

fn send_file(shell: &mut Shell, mut file: File) -> Result<()> {
    let mut chunk = vec![0; CHUNK_BYTES];
    loop {
        let length = file.read(&mut chunk).map_err(|cause| Error::io("cannot read the file", cause))?;
        if length == 0 || shell.is_interrupted() || !shell.connection.copy_data(&chunk[..length])? {
            return Ok(());
        }
    }
}

/// Sends the lines up to `\.`. They are read even after the node has refused one, so that no data is run as SQL.
fn send_lines(shell: &mut Shell, script: &mut Script) -> Result<()> {
    let (mut chunk, mut is_wanted) = (Vec::new(), true);
    loop {
        let line = script.next_bytes()?.filter(|line| !is_end_mark(line) && !shell.is_interrupted());
        chunk.extend_from_slice(line.as_deref().unwrap_or_default());
        if line.is_none() || chunk.len() >= CHUNK_BYTES {
            for part in chunk.chunks(CHUNK_BYTES) {
                is_wanted = is_wanted && shell.connection.copy_data(part)?;
            }
            chunk.clear();
        }
        if line.is_none() {
            return Ok(());
        }
    }
}

/// Passes over the data of a COPY in a script that the node refused before it asked for any.
pub fn skip_data(sql: &str, script: &mut Script) -> Result<()> {
    let is_copy = sql.get(..4).is_some_and(|word| word.eq_ignore_ascii_case("copy"));
    let reads_script = matches!(parse(sql), Some((_, true, name, _)) if name.eq_ignore_ascii_case("stdin"));
    if is_copy && reads_script && script.has_copy_data {
        while script.next_bytes()?.is_some_and(|line| !is_end_mark(&line)) {}
    }
    Ok(())
}

fn is_end_mark(line: &[u8]) -> bool {
    matches!(line, b"\\." | b"\\.\n" | b"\\.\r\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_name_is_found() {
        assert_eq!(parse("t(a) FROM 'it''s to.csv' csv"), Some(("t(a) FROM", true, "'it''s to.csv'", " csv")));
        assert_eq!(parse("(SELECT ')' FROM t) to x"), Some(("(SELECT ')' FROM t) to", false, "x", "")));
        assert_eq!((parse("t from"), parse("t from 'a"), parse("t from program 'ls'")), (None, None, None));
    }
}
