//! The text of a dump, and where it goes.

#![cfg_attr(not(test), expect(clippy::disallowed_methods, reason = "writes the output of a command"))]

use crate::{
    Error, Result,
    base::dump_step::WARNING_PREFIX,
    cli::{complain, progress},
};
use indicatif::{ProgressBar, ProgressStyle};
use std::{
    fs::File,
    io::{self, BufWriter, IsTerminal, Write},
    path::{Path, PathBuf},
};
use tempfile::TempPath;

/// psql fails if its input ends within `\if`, wherever that was cut.
const HEADER: &str = "\\set ON_ERROR_STOP on\n\\if true\n\
    -- A dump of distdb. Restore it with psql into an empty database. It is complete only if it ends with \\endif.\n\n\
    SET client_min_messages = warning;\n";
const TRAILER: &str = "\n-- The dump is complete.\n\\endif\n";
const BUFFER_BYTES: usize = 256 << 10;

/// A dump that is being written.
pub struct Script {
    out: BufWriter<Box<dyn Write>>,
    /// The file that is being written, which only its owner can read, and its final name.
    file: Option<(File, TempPath, PathBuf)>,
    is_in_copy: bool,
    bytes: usize,
    bar: ProgressBar,
}

impl Script {
    /// Without a path, or with `-`, it goes to standard output.
    pub fn open(path: Option<PathBuf>) -> Result<Script> {
        let path = path.filter(|path| path != Path::new("-"));
        let bar =
            if path.is_none() && io::stdout().is_terminal() { ProgressBar::hidden() } else { ProgressBar::new(0) };
        if let Ok(style) = ProgressStyle::with_template("dumping [{bar:30}] {pos} of {len} tables, {elapsed} {msg}") {
            bar.set_style(style.progress_chars("=> "));
        }
        let (mut out, mut file): (Box<dyn Write>, _) = (Box::new(io::stdout()), None);
        if let Some(path) = path {
            let path = path.canonicalize().unwrap_or(path);
            let failed = |cause| Error::io(format!("cannot write {}", path.display()), cause);
            // A rename would replace a pipe or a device.
            if path.exists() && !path.is_file() {
                out = Box::new(File::create(&path).map_err(failed)?);
            } else {
                let made = tempfile::Builder::new().prefix("dump-").suffix(".partial").tempfile_in(folder_of(&path));
                let (open, partial) = made.map_err(failed)?.into_parts();
                out = Box::new(open.try_clone().map_err(failed)?);
                file = Some((open, partial, path));
            }
        }
        let mut script =
            Script { out: BufWriter::with_capacity(BUFFER_BYTES, out), file, is_in_copy: false, bytes: 0, bar };
        script.write(HEADER)?;
        Ok(script)
    }

    pub fn expect_tables(&self, count: usize) {
        self.bar.set_length(count as u64);
    }

    pub fn write(&mut self, text: impl AsRef<[u8]>) -> Result<()> {
        let (text, before) = (text.as_ref(), self.bytes);
        self.bytes += text.len();
        if self.bytes / BUFFER_BYTES != before / BUFFER_BYTES {
            self.bar.set_message(progress::bytes(self.bytes as u64));
        }
        self.out.write_all(text).map_err(unwritten)
    }

    pub fn statement(&mut self, text: &str) -> Result<()> {
        self.end_copy()?;
        let gap = if text.starts_with("CREATE") || text.starts_with("COPY") { "\n" } else { "" };
        self.write(format!("{gap}{text};\n"))
    }

    /// Writes COPY data, after the statement that takes it unless that is still open.
    pub fn copy_data(&mut self, statement: &str, data: &[u8]) -> Result<()> {
        if !self.is_in_copy {
            self.statement(statement)?;
            self.is_in_copy = true;
        }
        self.write(data)
    }

    pub fn end_table(&mut self) -> Result<()> {
        self.bar.inc(1);
        self.end_copy()
    }

    fn end_copy(&mut self) -> Result<()> {
        if std::mem::take(&mut self.is_in_copy) { self.write("\\.\n") } else { Ok(()) }
    }

    /// Tells the user, and the reader of the dump.
    pub fn warn(&mut self, text: &str) -> Result<()> {
        // A line break in a name would end the comment.
        let text = text.replace(char::is_control, " ");
        self.bar.suspend(|| complain(&format!("warning: {text}\n")));
        self.write(format!("{WARNING_PREFIX}{text}\n"))
    }

    /// Marks the dump as complete and gives the file its name, unless the outcome is an error.
    pub fn finish(mut self, outcome: Result<()>) -> Result<()> {
        self.bar.finish_and_clear();
        outcome?;
        self.out.write_all(TRAILER.as_bytes()).and_then(|()| self.out.flush()).map_err(unwritten)?;
        let Some((file, partial, path)) = self.file else { return Ok(()) };
        file.sync_all().map_err(unwritten)?;
        partial.persist(&path).map_err(|failure| unwritten(failure.error))?;
        File::open(folder_of(&path)).and_then(|folder| folder.sync_all()).map_err(unwritten)
    }
}

fn folder_of(path: &Path) -> &Path {
    path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn unwritten(cause: io::Error) -> Error {
    Error::io("cannot write the dump", cause)
}
